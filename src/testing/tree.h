// SPDX-License-Identifier: Apache-2.0
// Finds the files of this repository, for tests that read some of them.
//
// Only one source file contains the absolute path. All others compile identically in every clone,
// so ccache can share them between clones.
#pragma once

#include <string>
#include <string_view>

namespace quorate::testing {

// Resolves `path` relative to the repository root. An absolute path is returned unchanged.
std::string repository_path(std::string_view path);

}  // namespace quorate::testing
