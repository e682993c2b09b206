// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/inputs.h"

#include <fcntl.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <utility>

#include "programs/runner/glob.h"
#include "programs/runner/process_pool.h"
#include "programs/worker/output_store.h"
#include "programs/worker/project.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;

// Bind-mounts a directory or a file, including everything mounted below it.
bool show_at(const std::string& from, const std::string& to) {
  return mount(from.c_str(), to.c_str(), nullptr, MS_BIND | MS_REC, nullptr) == 0;
}

// An unprivileged process can mount only inside a new user namespace. The user and group IDs are
// mapped to themselves there.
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
  // Keep our mounts from propagating to the rest of the machine.
  return mount(nullptr, "/", nullptr, MS_REC | MS_PRIVATE, nullptr) == 0;
}

// Makes the file or directory `entry` appear under the same name in the directory `copy`. A
// symbolic link is copied; anything else is bind-mounted.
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
  return show_at(entry, target) || errno == EACCES;  // inaccessible entries are skipped
}

// Bind-mounts place.contents at place.path. If that path does not exist, we may lack the permission
// to create it. The workaround is to mount a writable tmpfs over the nearest existing parent
// directory, with that directory's entries bind-mounted into it, and to create the path there.
bool cover(const MountPoint& mount_point, const std::string& scratch) {
  std::error_code error;
  if (fs::is_directory(mount_point.path, error)) {
    return show_at(mount_point.contents, mount_point.path);
  }
  fs::path parent = fs::path(mount_point.path).parent_path();
  while (!fs::is_directory(parent, error)) {
    parent = parent.parent_path();
  }
  fs::create_directories(scratch, error);
  // Build a writable replacement for `parent`: a tmpfs at `scratch`, into which all entries of
  // `parent` are bind-mounted. `scratch` may itself be inside `parent`, so MS_UNBINDABLE keeps the
  // tmpfs from being mounted into itself.
  if (mount("quorate", scratch.c_str(), "tmpfs", 0, "mode=755") != 0 ||
      mount(nullptr, scratch.c_str(), nullptr, MS_UNBINDABLE, nullptr) != 0) {
    return false;
  }
  for (const fs::directory_entry& entry : fs::directory_iterator(parent, error)) {
    if (!show(entry.path(), scratch)) {
      return false;
    }
  }
  const std::string target = scratch / fs::path(mount_point.path).lexically_relative(parent);
  fs::create_directories(target, error);
  if (!show_at(mount_point.contents, target) || chdir(scratch.c_str()) != 0 ||
      mount(scratch.c_str(), parent.c_str(), nullptr, MS_MOVE, nullptr) != 0) {
    return false;
  }
  // If the tmpfs was mounted over "/", this process still sees the old root until it calls chroot.
  return parent != "/" || chroot(".") == 0;
}

Status not_shown(int error) {
  return Status(Code::kUnavailable, "cannot mount the client's files at their original path: " +
                                        std::string(std::strerror(error)));
}

}  // namespace

// Creates the namespaces in which tasks see the run's files at the client's paths. A child process
// creates the namespaces and the mounts. The child must stay alive until this process has opened
// the namespaces through /proc, so it blocks on the `lifeline` pipe.
Result<std::vector<runner::Descriptor>> make_view(const std::vector<MountPoint>& places,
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
      if (cover(places[at], scratch + "." + std::to_string(at))) {
        error = 0;
      } else if (errno == 0) {
        error = EIO;
      } else {
        error = errno;
      }
    }
    (void)!write(result->write.get(), &error, sizeof(error));
    char byte = 0;
    (void)!read(lifeline->read.get(), &byte, 1);
    _exit(0);
  }
  result->write.close();  // so that read() returns if the child dies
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
    // Skip a namespace that the child shares with us: entering one's own user namespace fails.
    if (is_new) {
      namespaces.push_back(std::move(made));
    }
  }
  lifeline->write.close();
  waitpid(process, nullptr, 0);
  if (error != 0) {
    return not_shown(error);
  }
  return namespaces;
}

std::string own_path(const std::vector<MountPoint>& places, const std::string& path) {
  const std::string normal = fs::path(path).lexically_normal();
  for (const MountPoint& mount_point : places) {
    if (normal == mount_point.path || normal.starts_with(mount_point.path + "/")) {
      return mount_point.contents + normal.substr(mount_point.path.size());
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

namespace {

namespace fs = std::filesystem;
using runner::ProcessPool;

constexpr Duration kUnusedTimeMax = Duration::seconds(600);
constexpr int kChangesMax = 20;
constexpr int kContentMode = 0600;
constexpr size_t kReadPieceBytes = 1024 * 1024;
// verified_ remembers which cached files have been checked against their digests. At this size the
// set is cleared, so the files are checked again on their next use.
constexpr size_t kVerifiedMax = 100'000;

// Returns false and sets errno if the bytes were not written.
bool write_at(const std::string& path, uint64_t offset, std::string_view bytes) {
  const runner::Descriptor file(::open(path.c_str(), O_CREAT | O_WRONLY | O_CLOEXEC, kContentMode));
  ssize_t count = -1;
  if (file.is_open()) {
    count = pwrite(file.get(), bytes.data(), bytes.size(), static_cast<off_t>(offset));
  }
  // A short write does not set errno, so report it as a full disk. After a complete write, the
  // caller ignores errno.
  if (count >= 0) {
    errno = ENOSPC;
  }
  return count == static_cast<ssize_t>(bytes.size());
}

Status wrong(const std::string& what) { return Status(Code::kInvalidArgument, what); }
Status nobody_waits() { return wrong("no task of this run is waiting for files"); }

}  // namespace

UploadedInputs::UploadedInputs(std::string folder, uint64_t bytes_max)
    : contents_(folder + "/contents"), trees_(folder + "/runs"), bytes_max_(bytes_max) {
  std::error_code error;
  // Remove the copies that an earlier worker process left behind; its tasks no longer run.
  fs::remove_all(trees_, error);
  fs::create_directories(contents_, error);
  fs::create_directories(trees_, error);
  remove_oldest(contents_, bytes_max_);
}

std::string UploadedInputs::path_of(std::string_view digest) const {
  return contents_ + "/" + std::string(digest);
}

UploadedInputs::LookupResult UploadedInputs::find(const std::string& run, const std::string& key) {
  const std::lock_guard lock(mutex_);
  const Instant now = ProcessPool::now();
  const auto [place, is_new] = runs_.try_emplace(run);
  RunInputs& found = place->second;
  // Run numbers are unique only within a cluster. If the secret key differs, the stored files
  // belong to another cluster's run with the same number, so discard them.
  if (!is_new && found.key != key) {
    std::error_code error;
    fs::remove_all(tree_of(run), error);
    found = RunInputs();
  }
  if (found.key != key) {
    found.key = key;
    found.heard_at = now;
  }
  found.used_at = now;
  LookupResult result = {found.state,          found.error,  {},
                         now - found.heard_at, found.places, found.is_set_up};
  if (found.state == State::kReady) {
    result.words = words_to_enter(found.namespaces);
  }
  return result;
}

void UploadedInputs::confirm_setup(const std::string& run) {
  const std::lock_guard lock(mutex_);
  if (const auto found = runs_.find(run); found != runs_.end()) {
    found->second.is_set_up = true;
  }
}

void UploadedInputs::forget_unused(const std::set<std::string>& busy) {
  const std::lock_guard lock(mutex_);
  const Instant now = ProcessPool::now();
  for (auto at = runs_.begin(); at != runs_.end();) {
    if (busy.contains(at->first)) {
      at->second.used_at = now;
    }
    if (now - at->second.used_at < kUnusedTimeMax) {
      ++at;
      continue;
    }
    std::error_code error;
    fs::remove_all(tree_of(at->first), error);
    at = runs_.erase(at);
  }
}

std::string UploadedInputs::key_of(const std::string& run) const {
  const std::lock_guard lock(mutex_);
  const auto found = runs_.find(run);
  if (found == runs_.end()) {
    return "";
  }
  return found->second.key;
}

// Returns true if the cache has an intact file with this digest. Cached files are not fsynced, so a
// power failure may truncate them. Each file is therefore hashed again when it is first used after
// a restart.
bool UploadedInputs::has_contents(const std::string& digest) {
  if (verified_.contains(digest)) {
    std::error_code error;
    return fs::exists(path_of(digest), error);
  }
  if (digest_of_file(path_of(digest)) != digest) {
    return false;
  }
  if (verified_.size() >= kVerifiedMax) {
    verified_.clear();
  }
  verified_.insert(digest);
  return true;
}

bool UploadedInputs::is_wanted(const std::string& run) {
  const std::lock_guard lock(mutex_);
  const auto found = runs_.find(run);
  if (found == runs_.end()) {
    return false;
  }
  found->second.used_at = ProcessPool::now();
  return found->second.state == State::kMissing;
}

Result<FileManifest> UploadedInputs::find_made(const std::string& run, const std::string& folder,
                                               const std::vector<std::string>& globs) const {
  std::unique_lock lock(mutex_);
  const auto found = runs_.find(run);
  if (found == runs_.end() || !found->second.sent) {
    return wrong("the worker no longer has the files of the run");
  }
  const std::string own = own_path(found->second.places, folder);
  const std::shared_ptr<const FileManifest> sent = found->second.sent;
  lock.unlock();
  std::map<std::string, std::string> known;
  for (const ManifestFile& file : sent->files) {
    known.emplace(file.path, file.digest);
  }
  FileManifest made = {{folder}, {}};
  for (const std::string& glob : globs) {
    for (const std::string& name : runner::expand_glob(own, glob)) {
      ManifestFile file = describe(own + "/" + name);
      file.path = folder + "/" + name;
      if (!file.digest.empty() && std::exchange(known[file.path], file.digest) != file.digest) {
        made.files.push_back(std::move(file));
      }
    }
  }
  return made;
}

std::string UploadedInputs::read(const std::string& run, const std::string& path,
                                 uint64_t offset) const {
  std::unique_lock lock(mutex_);
  const auto found = runs_.find(run);
  std::string own;
  if (found != runs_.end()) {
    own = own_path(found->second.places, path);
  }
  lock.unlock();
  if (!own.starts_with(tree_of(run) + "/")) {
    return "";
  }
  const runner::Descriptor file(::open(own.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK));
  std::string bytes(kReadPieceBytes, '\0');
  const ssize_t count = pread(file.get(), bytes.data(), bytes.size(), static_cast<off_t>(offset));
  bytes.resize(count > 0 ? static_cast<size_t>(count) : 0);
  return bytes;
}

// Records that the run's client has just sent something, which restarts the upload timeout. Returns
// false if the run is unknown or is not waiting for files.
bool UploadedInputs::note_upload_activity(const std::string& name) {
  const std::lock_guard lock(mutex_);
  const auto found = runs_.find(name);
  if (found == runs_.end() || found->second.state != State::kMissing) {
    return false;
  }
  found->second.heard_at = ProcessPool::now();
  return true;
}

Result<std::vector<std::string>> UploadedInputs::take_list(const std::string& name,
                                                           std::string_view text) {
  Result<FileManifest> bundle = read_bundle(text);
  RETURN_IF_ERROR(bundle);
  const std::lock_guard lock(receiving_);
  std::erase_if(uploads_, [this](const auto& each) { return key_of(each.first).empty(); });
  if (!note_upload_activity(name)) {
    return nobody_waits();
  }
  Upload& upload = uploads_[name];
  upload = {std::move(*bundle), {}};
  for (const ManifestFile& file : upload.bundle.files) {
    if (!file.link.empty()) {
      continue;
    }
    if (has_contents(file.digest)) {
      std::error_code error;
      // Touch the file: the cache evicts by modification time.
      fs::last_write_time(path_of(file.digest), fs::file_time_type::clock::now(), error);
    } else {
      upload.missing[file.digest] = file.size;
    }
  }
  std::vector<std::string> missing;
  for (const auto& [digest, size] : upload.missing) {
    missing.push_back(digest);
  }
  if (missing.empty()) {
    finish(name, upload.bundle);
  }
  return missing;
}

Status UploadedInputs::take_contents(const std::string& name, std::string_view pieces) {
  const std::lock_guard lock(receiving_);
  while (!pieces.empty()) {
    FileChunk chunk;
    if (!note_upload_activity(name) || !uploads_.contains(name)) {
      return nobody_waits();
    }
    if (!take_piece(pieces, chunk)) {
      return wrong("a file chunk must be a line \"DIGEST OFFSET SIZE\" followed by SIZE bytes");
    }
    RETURN_IF_ERROR(store_piece(name, chunk));
  }
  const auto upload = uploads_.find(name);
  if (upload != uploads_.end() && upload->second.missing.empty()) {
    finish(name, upload->second.bundle);
  }
  return Status::success();
}

Status UploadedInputs::store_piece(const std::string& name, const FileChunk& chunk) {
  std::map<std::string, uint64_t>& all = uploads_[name].missing;
  const auto missing = all.find(std::string(chunk.digest));
  if (missing == all.end()) {
    return Status::success();  // this file is already complete, or was never requested
  }
  const std::string part = path_of(chunk.digest) + "." + name;
  std::error_code error;
  if (!write_at(part, chunk.offset, chunk.bytes)) {
    const std::string why = std::strerror(errno);
    fs::remove(part, error);
    uploads_.erase(name);
    const Status full(Code::kUnavailable, "cannot store the files of the run: " + why);
    // Mark the run's files as failed, so that its tasks stop waiting for the upload.
    set_view(name, full);
    return full;
  }
  if (chunk.offset + chunk.bytes.size() < missing->second) {
    return Status::success();
  }
  if (digest_of_file(part) != chunk.digest) {
    fs::remove(part, error);
    return refuse_changed(name, chunk.digest);
  }
  fs::rename(part, path_of(chunk.digest), error);
  all.erase(missing);
  return Status::success();
}

// Rejects an uploaded file that does not match its digest because it changed on the client. The
// client then uploads it again. After kChangesMax mismatches the upload fails for good, so that
// tasks do not wait forever for a file that keeps changing.
Status UploadedInputs::refuse_changed(const std::string& name, std::string_view digest) {
  const std::vector<ManifestFile>& files = uploads_[name].bundle.files;
  const auto file = std::find_if(files.begin(), files.end(),
                                 [&](const auto& each) { return each.digest == digest; });
  const Status changed =
      wrong((file == files.end() ? "a file" : file->path) + " has changed while it was sent");
  bool is_fatal = false;
  {
    const std::lock_guard lock(mutex_);
    const auto run = runs_.find(name);
    is_fatal = run != runs_.end() && ++run->second.changes >= kChangesMax;
  }
  if (is_fatal) {
    set_view(name, changed);
  }
  return changed;
}

// Copies the run's files from the cache into its own directory tree, and creates the mount
// namespace in which they appear at the client's paths.
// REQUIRES: receiving_ is held, and all contents are in the cache.
void UploadedInputs::finish(const std::string& name, const FileManifest& bundle) {
  const Status copied = copy_files(name, bundle);
  std::vector<MountPoint> places;
  for (size_t at = 0; at < bundle.roots.size(); ++at) {
    places.push_back({bundle.roots[at], tree_of(name) + "/" + std::to_string(at)});
  }
  Result<std::vector<runner::Descriptor>> view =
      copied.ok() ? make_view(places, tree_of(name) + "/view")
                  : Result<std::vector<runner::Descriptor>>(copied);
  {
    const std::lock_guard lock(mutex_);
    if (const auto run = runs_.find(name); run != runs_.end()) {
      run->second.places = std::move(places);
      run->second.sent = std::make_shared<const FileManifest>(bundle);
    }
  }
  uploads_.erase(name);
  // Trim the cache, but keep the contents that unfinished uploads of other runs rely on.
  std::set<std::string> used;
  for (const auto& [run, upload] : uploads_) {
    for (const ManifestFile& file : upload.bundle.files) {
      used.insert(file.digest);
    }
  }
  remove_oldest(contents_, bytes_max_, used);
  set_view(name, std::move(view));
}

void UploadedInputs::set_view(const std::string& name,
                              Result<std::vector<runner::Descriptor>> view) {
  const std::lock_guard lock(mutex_);
  const auto run = runs_.find(name);
  if (run != runs_.end()) {
    run->second.state = view.ok() ? State::kReady : State::kFailed;
    run->second.error = view.status().message();
    if (view.ok()) {
      run->second.namespaces = std::move(*view);
    } else {
      run->second.namespaces = std::vector<runner::Descriptor>();
    }
  }
}

Status UploadedInputs::copy_files(const std::string& name, const FileManifest& bundle) const {
  std::error_code error;
  for (size_t at = 0; at < bundle.roots.size() && !error; ++at) {
    fs::create_directories(tree_of(name) + "/" + std::to_string(at), error);
  }
  // Symbolic links are created last. Otherwise a file could be written through a link that points
  // outside this directory tree.
  std::vector<std::pair<std::string, std::string>> links;
  for (auto file = bundle.files.begin(); file != bundle.files.end() && !error; ++file) {
    const auto root = std::find_if(
        bundle.roots.begin(), bundle.roots.end(),
        [&file](const std::string& each) { return file->path.starts_with(each + "/"); });
    const std::string target = tree_of(name) + "/" + std::to_string(root - bundle.roots.begin()) +
                               file->path.substr(root->size());
    fs::create_directories(fs::path(target).parent_path(), error);
    if (!file->link.empty()) {
      links.emplace_back(file->link, target);
    } else if (!error && fs::copy_file(path_of(file->digest), target, error)) {
      fs::permissions(target, fs::perms(file->is_executable ? 0755 : 0644), error);
    }
  }
  for (auto link = links.begin(); link != links.end() && !error; ++link) {
    fs::create_symlink(link->first, link->second, error);
  }
  if (error) {
    return Status(Code::kUnavailable, "cannot copy the files of the run: " + error.message());
  }
  return Status::success();
}

}  // namespace quorate::worker
