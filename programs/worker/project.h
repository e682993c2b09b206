// SPDX-License-Identifier: Apache-2.0
// Project: what the files around the current folder say about its tests.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "programs/worker/payload.h"
#include "programs/worker/project_files.h"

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
