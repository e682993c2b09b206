// SPDX-License-Identifier: Apache-2.0
// Assets: the files of the web page (web/dist), as they are compiled into the program.
#pragma once

#include <span>
#include <string_view>

namespace quorate::http {

struct Asset {
  std::string_view name;
  std::string_view bytes;
};

[[nodiscard]] std::span<const Asset> assets();

}  // namespace quorate::http
