// SPDX-License-Identifier: Apache-2.0
// The web page of the console: / and all of /ui/. It has no privileges: everything that it shows
// and does uses the public API, with the token of its user.
//
//   /                    the page; the browser asks every time whether it has changed
//   /ui/{view...}        the same page: the view is for its script to show
//   /ui/assets/{name}    scripts, styles and fonts; their names change with their content
#pragma once

#include <string>

#include "http/router.h"

namespace quorate::http {

// `directory`: read the files from there at each request, for work on the page; empty: those that
// are compiled in.
void bind_page(Router& router, const std::string& directory);

}  // namespace quorate::http
