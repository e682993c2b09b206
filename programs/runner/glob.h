// SPDX-License-Identifier: Apache-2.0
// Glob: patterns for the files below a folder.
//
// "*", "?" and "[set]" match within a name, and the name "**" matches any number of folders. A
// pattern that matches a folder also matches everything in it.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace quorate::runner {

// Returns whether the pattern is relative and cannot lead out of its folder.
[[nodiscard]] bool is_inner_glob(std::string_view pattern);
// `path` must be relative to the folder of the pattern.
[[nodiscard]] bool matches_glob(std::string_view pattern, std::string_view path);
// Returns the matching regular files, sorted and relative to the folder. It follows no link.
[[nodiscard]] std::vector<std::string> expand_glob(const std::string& folder,
                                                   std::string_view pattern);

}  // namespace quorate::runner
