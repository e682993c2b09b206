// SPDX-License-Identifier: Apache-2.0
// The web console: / and everything under /ui/. It has no privileges; it uses the public API with
// the token of its user.
//
//   /                    the page; the browser revalidates it every time
//   /ui/{view...}        the same page; its script shows the view
//   /ui/assets/{name}    scripts, styles and fonts; their names change with their content
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "http/router.h"

namespace quorate::http {

// If `directory` is not empty, the files are read from there for every request, which is useful
// while developing the console. Otherwise the embedded files are served.
void bind_console(Router& router, const std::string& directory);

// A file of the console (web/dist) that is embedded in the program.
struct Asset {
  std::string_view name;
  std::string_view bytes;
};

[[nodiscard]] std::span<const Asset> assets();

}  // namespace quorate::http
