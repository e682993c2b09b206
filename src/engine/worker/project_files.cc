// SPDX-License-Identifier: Apache-2.0
#include "engine/worker/project_files.h"

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <set>

#include "clients/cpp/http_client.h"
#include "engine/runner/found.h"

namespace quorate::tasks {
namespace {

namespace fs = std::filesystem;

constexpr uint64_t kBytesMax = uint64_t{8} << 30U;
constexpr std::string_view kMarker = ".quorate-";  // of clients that run now

bool is_part_of_build(const fs::path& path) {
  const std::string extension = path.extension().string();
  return extension != ".o" && extension != ".a" && extension != ".obj";
}

// Other programs may remove files and folders meanwhile: those are left out. After any other error,
// files would be missing that the tests need.
Status add_tree(const fs::path& folder, bool is_build, std::set<std::string>& paths) {
  std::error_code error;
  fs::directory_iterator at(folder, fs::directory_options::skip_permission_denied, error);
  for (; !error && at != fs::directory_iterator(); at.increment(error)) {
    const std::string name = at->path().filename().string();
    std::error_code gone;
    const bool is_folder = at->is_directory(gone) && !at->is_symlink(gone);
    if (!is_folder && (!is_build || is_part_of_build(at->path()))) {
      paths.insert(at->path().string());
    } else if (is_folder && name != ".git" && !(is_build && name == "CMakeFiles")) {
      RETURN_IF_ERROR(add_tree(at->path(), is_build, paths));
    }
  }
  return !error || error == std::errc::no_such_file_or_directory
             ? Status()
             : Status(Code::kUnavailable,
                      "cannot list the files of " + folder.string() + ": " + error.message());
}

// Empty if the folder is no work tree of git.
std::set<std::string> files_of_git(const fs::path& folder) {
  runner::Command command;
  command.words = {
      "sh", "-c", "exec git -C \"$0\" ls-files --cached --others --exclude-standard -z 2>/dev/null",
      folder.string()};
  const Result<runner::Captured> listed = runner::capture(command);
  std::set<std::string> paths;
  if (!listed.ok() || listed->ending.exit_code != 0) {
    return paths;
  }
  const std::string& names = listed->output;
  for (size_t at = 0; at < names.size();) {
    const size_t end = std::min(names.find('\0', at), names.size());
    const fs::path path = folder / names.substr(at, end - at);
    paths.insert(path.string());
    std::error_code error;
    if (!fs::is_symlink(path, error) && fs::exists(path / ".git", error)) {  // a submodule
      paths.merge(files_of_git(path));
    }
    at = end + 1;
  }
  return paths;
}

}  // namespace

Marker::Marker() {
  std::error_code error;
  const fs::path path =
      fs::current_path(error) / (std::string(kMarker) + client::new_idempotency_key());
  if (std::ofstream(path)) {
    path_ = path.string();
  }
}

Marker::~Marker() {
  std::error_code error;
  fs::remove(path_, error);
}

BundleFile describe(const std::string& path) {
  std::error_code error;
  BundleFile file;
  file.path = path;
  if (fs::is_symlink(path, error)) {
    file.link = fs::read_symlink(path, error).string();
    return file;
  }
  const uintmax_t size = fs::file_size(path, error);
  if (error) {
    return file;  // its size would be the largest number
  }
  file.size = size;
  file.is_executable =
      (fs::status(path, error).permissions() & fs::perms::owner_exec) != fs::perms::none;
  file.digest = digest_of_file(path, size);  // a log may grow meanwhile
  return file;
}

Result<Bundle> list_project(const std::string& build_tree, const std::vector<std::string>& programs,
                            const std::string& root, const std::vector<std::string>& left_out) {
  std::error_code error;
  const fs::path here = fs::current_path(error);
  std::set<std::string> paths;
  if (!root.empty() && here.string().starts_with(root + "/")) {
    paths = files_of_git(root);
  }
  const fs::path top = paths.empty() ? here : fs::path(root);
  if (paths.empty()) {
    paths = files_of_git(here);
  }
  if (paths.empty()) {
    RETURN_IF_ERROR(add_tree(here, false, paths));
  }
  for (const std::string& program : programs) {
    paths.insert((here / program).lexically_normal().string());
  }
  Bundle bundle;
  bundle.roots = {top.string()};
  if (!build_tree.empty()) {
    const fs::path build = fs::weakly_canonical(build_tree, error);
    RETURN_IF_ERROR(add_tree(build, true, paths));
    if (!build.string().starts_with(here.string() + "/") && build != here) {
      bundle.roots.push_back(build.string());
    }
  }
  uint64_t bytes = 0;
  for (const std::string& path : paths) {
    const bool is_outside =
        std::none_of(bundle.roots.begin(), bundle.roots.end(),
                     [&path](const std::string& each) { return path.starts_with(each + "/"); });
    const bool is_marker = fs::path(path).filename().string().starts_with(kMarker);
    const bool is_left_out = std::any_of(left_out.begin(), left_out.end(), [&](const auto& name) {
      return (path + "/").find("/" + name + "/", top.string().size()) != std::string::npos;
    });
    if (is_outside || is_marker || is_left_out ||
        !(fs::is_symlink(path, error) || fs::is_regular_file(path, error))) {
      continue;  // git also lists files that were deleted, and folders of submodules
    }
    BundleFile file = describe(path);
    bytes += file.size;
    if (bytes > kBytesMax) {
      return Status(Code::kTooLarge, "the project has more than 8 GiB of files");
    }
    if (!file.link.empty() || !file.digest.empty()) {
      bundle.files.push_back(std::move(file));
    }
  }
  return bundle;
}

}  // namespace quorate::tasks
