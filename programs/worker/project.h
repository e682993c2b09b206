// SPDX-License-Identifier: Apache-2.0
// Project: what the files around the current folder say about its tests.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/worker/bundle.h"
#include "programs/worker/payload.h"

namespace quorate::tasks {

// The files that the tests of a project need on another machine.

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

// The user's decision about files that git ignores.
struct IgnoredFiles {
  std::string folder;  // the globs are relative to it
  std::vector<std::string> to_send;
  std::vector<std::string> to_omit;
};

struct ProjectParts {
  std::string build_tree;  // if not empty: what a build has left there, without its object files
  std::vector<std::string> needed;  // files, which git may ignore
  // If this folder of the work tree is above the current one, the list begins there.
  std::string root;
  // Names of what the workers make. It is not sent, unless git tracks a file in it.
  std::vector<std::string> left_out;
  std::string setup_folder;  // deeper down, such a name may also be that of the user's own files
  IgnoredFiles ignored;
  std::vector<std::string> test_files;       // sent in any case
  std::vector<std::string_view> test_paths;  // the same; see runner::Adapter
};

// The files below the current folder that git does not ignore, or all if it is no work tree, and
// these parts. Fails with kInvalidArgument if a worker might find fewer tests in them than we do.
[[nodiscard]] Result<Bundle> list_project(const ProjectParts& parts);

// One file as list_project() has it. Without a link and a digest if it is gone.
[[nodiscard]] BundleFile describe(const std::string& path);

}  // namespace quorate::tasks

namespace quorate::cli {

struct Project {
  std::string root;    // workers need the files from this folder on
  tasks::Setup setup;  // from quorate-test.json, or from a lock file
  tasks::IgnoredFiles ignored = {};
};

// Looks at the current folder and those above it, up to the top of its git repository.
[[nodiscard]] Result<Project> find_project(const std::string& tool);

// Returns the words after "quorate test" that run all tests of the current folder, or nothing if it
// has no project. Fails if it has several, or if any command of ours would leave out a check.
[[nodiscard]] Result<std::vector<std::string>> recognise_project();

}  // namespace quorate::cli
