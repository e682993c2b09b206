// SPDX-License-Identifier: Apache-2.0
#include "base/format.h"

namespace quorate::format_internal {

std::string format_arguments(std::string_view pattern, std::format_args arguments) {
  return std::vformat(pattern, arguments);
}

}  // namespace quorate::format_internal
