// SPDX-License-Identifier: Apache-2.0
// Project: detects the test tool and the setup command of the project in the current directory, and
// lists the files that its tests need on another machine.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/worker/file_manifest.h"
#include "programs/worker/payload.h"

namespace quorate::worker {

// A temporary hidden file in the current directory. A worker that can see it shares the client's
// filesystem and needs no upload.
class SharedFolderProbe {
 public:
  SharedFolderProbe();
  ~SharedFolderProbe();
  SharedFolderProbe(const SharedFolderProbe&) = delete;
  SharedFolderProbe& operator=(const SharedFolderProbe&) = delete;
  // Returns the path of the marker file, or "" if the directory is not writable. Without a marker,
  // workers assume that they share the client's filesystem, and request no upload.
  [[nodiscard]] const std::string& path() const { return path_; }

 private:
  std::string path_;
};

// The user's choice of which git-ignored files to send, from quorate-test.json.
struct IgnoredFilePolicy {
  std::string folder;  // the directory to which the globs below are relative
  std::vector<std::string> to_send;
  std::vector<std::string> to_omit;
};

struct ProjectListOptions {
  std::string build_tree;                   // if set, this tree is sent too, without object files
  std::vector<std::string> required_files;  // files to send even if git ignores them
  // The project's top directory. If it is a parent of the current directory and inside a git work
  // tree, all files below it are listed, not only those below the current directory.
  std::string root;
  // Names of directories that the setup command creates on workers, such as "node_modules". Such a
  // directory is not sent unless git tracks files in it.
  std::vector<std::string> generated_folders;
  // The directory in which the setup command runs. Only its direct children with a name in
  // `generated_folders` are assumed to be output of that command. A deeper directory with such a
  // name may hold user files.
  std::string setup_folder;
  IgnoredFilePolicy ignored;
  std::vector<std::string> test_files;  // always sent
  // Git-ignored files are sent if their path contains one of these fragments, such as "/tests/".
  std::vector<std::string_view> test_path_fragments;
};

// Lists the files to send to workers: those below the current directory that git does not ignore
// (all of them if there is no git repository), plus those that `options` adds. Fails with
// kInvalidArgument if the tests may need a file that would not be sent.
[[nodiscard]] Result<FileManifest> list_project(const ProjectListOptions& options);

// Describes one file for the list that is sent to workers (FileManifest). If the file no longer
// exists, the fields `link_target` and `digest` are both empty.
[[nodiscard]] ManifestFile make_manifest_file(const std::string& path);

struct Project {
  std::string root;    // top directory of the files that workers need
  SetupCommand setup;  // from quorate-test.json, or from a lock file
  IgnoredFilePolicy ignored = {};
};

// Returns the list `field` of the nearest quorate-test.json, such as "env". It is empty if there is
// no such file or field.
[[nodiscard]] Result<std::vector<std::string>> find_project_list(std::string_view field);

// Finds the project's root, setup command and quorate-test.json for the test tool `tool`. It
// searches the current directory and its parents, up to the top of the git repository.
[[nodiscard]] Result<Project> find_project(const std::string& tool);

// Returns the arguments of `quorate test` that run all tests in the current directory, or an empty
// list if no project is found. Fails if the project seems to use several test tools, such as pytest
// and jest. Also fails if its `npm test` script does more than call jest or vitest.
[[nodiscard]] Result<std::vector<std::string>> detect_test_command();

}  // namespace quorate::worker
