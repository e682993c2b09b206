// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/view.h"

#include <fcntl.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;

// Mounts a folder, or a file, with everything that is mounted below it.
bool show_at(const std::string& from, const std::string& to) {
  return mount(from.c_str(), to.c_str(), nullptr, MS_BIND | MS_REC, nullptr) == 0;
}

// Without root's rights, only a new user namespace gives the right to mount. The user keeps his
// number there.
bool enter_new_namespace() {
  const std::string user = std::to_string(geteuid());
  const std::string group = std::to_string(getegid());
  if (unshare(CLONE_NEWNS) != 0) {
    if (unshare(CLONE_NEWUSER | CLONE_NEWNS) != 0) {
      return false;
    }
    std::ofstream("/proc/self/setgroups") << "deny";
    std::ofstream("/proc/self/uid_map") << user << " " << user << " 1";
    std::ofstream("/proc/self/gid_map") << group << " " << group << " 1";
  }
  return mount(nullptr, "/", nullptr, MS_REC | MS_PRIVATE, nullptr) == 0;
}

// Shows an entry of a folder in a copy of that folder.
bool show(const fs::path& entry, const fs::path& copy) {
  std::error_code error;
  const fs::path target = copy / entry.filename();
  if (fs::is_symlink(entry, error)) {
    fs::copy_symlink(entry, target, error);
    return !error;
  }
  if (fs::is_directory(entry, error)) {
    fs::create_directory(target, error);
  } else {
    std::ofstream file(target);
  }
  return show_at(entry, target) || errno == EACCES;  // what this user may not see is left out
}

// A normal user cannot create a folder anywhere. So the nearest existing parent is covered by a
// copy, in which the path to the folder can be created.
bool cover(const Place& place, const std::string& scratch) {
  std::error_code error;
  if (fs::is_directory(place.path, error)) {
    return show_at(place.contents, place.path);
  }
  fs::path parent = fs::path(place.path).parent_path();
  while (!fs::is_directory(parent, error)) {
    parent = parent.parent_path();
  }
  fs::create_directories(scratch, error);
  if (mount("quorate", scratch.c_str(), "tmpfs", 0, "mode=755") != 0 ||
      mount(nullptr, scratch.c_str(), nullptr, MS_UNBINDABLE, nullptr) != 0) {
    return false;  // unbindable: the copy must not contain itself
  }
  for (const fs::directory_entry& entry : fs::directory_iterator(parent, error)) {
    if (!show(entry.path(), scratch)) {
      return false;
    }
  }
  const std::string target = scratch / fs::path(place.path).lexically_relative(parent);
  fs::create_directories(target, error);
  if (!show_at(place.contents, target) || chdir(scratch.c_str()) != 0 ||
      mount(scratch.c_str(), parent.c_str(), nullptr, MS_MOVE, nullptr) != 0) {
    return false;
  }
  return parent != "/" || chroot(".") == 0;
}

Status not_shown(int error) {
  return Status(Code::kUnavailable, "cannot show the files of the client at their path: " +
                                        std::string(std::strerror(error)));
}

}  // namespace

// A process makes the namespaces, and goes when they have been opened.
Result<std::vector<runner::Descriptor>> make_view(const std::vector<Place>& places,
                                                  const std::string& scratch) {
  Result<runner::Pipe> result = runner::make_pipe();
  RETURN_IF_ERROR(result);
  Result<runner::Pipe> lifeline = runner::make_pipe();
  RETURN_IF_ERROR(lifeline);
  const pid_t process = fork();
  if (process < 0) {
    return not_shown(errno);
  }
  if (process == 0) {
    lifeline->write.close();
    int error = 0;
    if (!enter_new_namespace()) {
      error = errno;
    }
    for (size_t at = 0; at < places.size() && error == 0; ++at) {
      error =
          cover(places[at], scratch + "." + std::to_string(at)) ? 0 : (errno == 0 ? EIO : errno);
    }
    (void)!write(result->write.get(), &error, sizeof(error));
    char byte = 0;
    (void)!read(lifeline->read.get(), &byte, 1);
    _exit(0);
  }
  result->write.close();  // otherwise its end would not be noticed
  int error = EIO;
  (void)!read(result->read.get(), &error, sizeof(error));
  std::vector<runner::Descriptor> namespaces;
  for (const char* const name : {"user", "mnt"}) {
    const std::string path = "/proc/" + std::to_string(process) + "/ns/" + name;
    runner::Descriptor made(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    struct stat there = {};
    struct stat here = {};
    const bool is_new = fstat(made.get(), &there) == 0 &&
                        stat(("/proc/self/ns/" + std::string(name)).c_str(), &here) == 0 &&
                        there.st_ino != here.st_ino;
    if (is_new) {  // a process cannot enter the one that it is in
      namespaces.push_back(std::move(made));
    }
  }
  lifeline->write.close();
  waitpid(process, nullptr, 0);
  return error == 0 ? Result<std::vector<runner::Descriptor>>(std::move(namespaces))
                    : Result<std::vector<runner::Descriptor>>(not_shown(error));
}

std::string own_path(const std::vector<Place>& places, const std::string& path) {
  const std::string normal = fs::path(path).lexically_normal();
  for (const Place& place : places) {
    if (normal == place.path || normal.starts_with(place.path + "/")) {
      return place.contents + normal.substr(place.path.size());
    }
  }
  return path;
}

std::vector<std::string> words_to_enter(const std::vector<runner::Descriptor>& namespaces) {
  const std::string own = "/proc/" + std::to_string(getpid()) + "/fd/";
  std::vector<std::string> words = {"nsenter"};
  if (namespaces.size() > 1) {
    words.insert(words.end(), {"--preserve-credentials",
                               "--user=" + own + std::to_string(namespaces.front().get())});
  }
  words.insert(words.end(), {"--mount=" + own + std::to_string(namespaces.back().get()), "--", "sh",
                             "-c", "cd \"$0\" && exec \"$@\""});
  return words;
}

}  // namespace quorate::worker
