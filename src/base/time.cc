// SPDX-License-Identifier: Apache-2.0
#include "base/time.h"

#include <ctime>

namespace quorate {

std::string format_utc(int64_t seconds, const char* pattern) {
  const std::time_t time = seconds;
  std::tm parts{};
  if (::gmtime_r(&time, &parts) == nullptr) {
    return {};
  }
  char text[64];
  return {text, std::strftime(text, sizeof(text), pattern, &parts)};
}

}  // namespace quorate
