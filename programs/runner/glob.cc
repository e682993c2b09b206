// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/glob.h"

#include <fnmatch.h>

#include <algorithm>
#include <filesystem>
#include <span>

namespace quorate::runner {
namespace {

// The result of matching a path. kMaybeBelow means that the path itself does not match, but a file
// below it might. The values are in ascending order, so that std::max() picks the best result.
enum class GlobMatch : uint8_t { kNo, kMaybeBelow, kYes };

std::vector<std::string> split_path(std::string_view path) {
  std::vector<std::string> names;
  for (const std::filesystem::path& name : std::filesystem::path(path)) {
    if (!name.empty() && name != ".") {
      names.push_back(name.string());
    }
  }
  return names;
}

GlobMatch match(std::span<const std::string> pattern, std::span<const std::string> path) {
  if (pattern.empty() || path.empty()) {
    return pattern.empty() ? GlobMatch::kYes : GlobMatch::kMaybeBelow;
  }
  if (pattern.front() == "**") {
    return std::max(match(pattern.subspan(1), path), match(pattern, path.subspan(1)));
  }
  if (fnmatch(pattern.front().c_str(), path.front().c_str(), 0) == 0) {
    return match(pattern.subspan(1), path.subspan(1));
  }
  return GlobMatch::kNo;
}

}  // namespace

bool is_confined_glob(std::string_view pattern) {
  const std::vector<std::string> names = split_path(pattern);
  return !names.empty() && names.front() != "/" && !std::ranges::contains(names, "..");
}

bool matches_glob(std::string_view pattern, std::string_view path) {
  return match(split_path(pattern), split_path(path)) == GlobMatch::kYes;
}

std::vector<std::string> expand_glob(const std::string& folder, std::string_view pattern) {
  namespace fs = std::filesystem;
  const std::vector<std::string> pattern_components = split_path(pattern);
  std::vector<std::string> files;
  for (std::vector<fs::path> pending_dirs = {""}; !pending_dirs.empty();) {
    const fs::path relative_dir = pending_dirs.back();
    pending_dirs.pop_back();
    std::error_code error;
    fs::directory_iterator at(fs::path(folder.empty() ? "." : folder) / relative_dir, error);
    for (; !error && at != fs::directory_iterator(); at.increment(error)) {
      const fs::path path = relative_dir / at->path().filename();
      const GlobMatch found = match(pattern_components, split_path(path.string()));
      std::error_code ignored_error;
      const fs::file_type type =
          found == GlobMatch::kNo ? fs::file_type::none : at->symlink_status(ignored_error).type();
      if (type == fs::file_type::directory) {
        pending_dirs.push_back(path);
      } else if (type == fs::file_type::regular && found == GlobMatch::kYes) {
        files.push_back(path.string());
      }
    }
  }
  std::ranges::sort(files);
  return files;
}

}  // namespace quorate::runner
