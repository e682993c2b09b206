// SPDX-License-Identifier: Apache-2.0
// The files that the tests of a project need on another machine.
#pragma once

#include <string>
#include <vector>

#include "engine/worker/bundle.h"

namespace quorate::tasks {

// A hidden file in the current folder. A worker that sees it has the same files.
class Marker {
 public:
  Marker();
  ~Marker();
  Marker(const Marker&) = delete;
  Marker& operator=(const Marker&) = delete;
  // Empty if the folder cannot be written: then workers that do not have the files fail the tests.
  [[nodiscard]] const std::string& path() const { return path_; }

 private:
  std::string path_;
};

// The files below the current folder that git does not ignore, or all if it is no work tree; and
// these programs; and, if `build_tree` is not empty, what a build has left there, without its
// object files. If `root` is a folder of the work tree above the current one, the list begins
// there. Files and folders with a name in `left_out` are not listed.
[[nodiscard]] Result<Bundle> list_project(const std::string& build_tree,
                                          const std::vector<std::string>& programs,
                                          const std::string& root = "",
                                          const std::vector<std::string>& left_out = {});

// One file as list_project() has it. Without a link and a digest if it is gone.
[[nodiscard]] BundleFile describe(const std::string& path);

}  // namespace quorate::tasks
