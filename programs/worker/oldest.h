// SPDX-License-Identifier: Apache-2.0
// Folders with a limited size, from which the oldest files are removed.
#pragma once

#include <cstdint>
#include <set>
#include <string>

namespace quorate::worker {

// Removes the files of a folder that were not changed for the longest time, until the others have
// at most `bytes_max` together. Files stay if their name, up to a dot, is in `used`.
void remove_oldest(const std::string& folder, uint64_t bytes_max,
                   const std::set<std::string>& used = {});

}  // namespace quorate::worker
