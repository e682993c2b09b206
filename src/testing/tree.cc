// SPDX-License-Identifier: Apache-2.0
#include "testing/tree.h"

#include <filesystem>

namespace quorate::testing {

std::string repository_path(std::string_view path) {
  return (std::filesystem::path(QUORATE_TREE) / path).string();
}

}  // namespace quorate::testing
