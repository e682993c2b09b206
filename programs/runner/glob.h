// SPDX-License-Identifier: Apache-2.0
// Glob: patterns for the files below a directory.
//
// "*", "?" and "[set]" match within one path component, and the component "**" matches any number
// of directories. A pattern that matches a directory also matches everything in it.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace quorate::runner {

// Returns true if the pattern is relative and cannot escape from its directory.
[[nodiscard]] bool is_confined_glob(std::string_view pattern);
// Returns true if `path` matches `pattern`. Both must be relative to the same directory.
[[nodiscard]] bool matches_glob(std::string_view pattern, std::string_view path);
// Returns the matching regular files, sorted and relative to `folder`. Does not follow symlinks.
[[nodiscard]] std::vector<std::string> expand_glob(const std::string& folder,
                                                   std::string_view pattern);

}  // namespace quorate::runner
