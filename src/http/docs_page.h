// SPDX-License-Identifier: Apache-2.0
// Serves the documentation in the route table: /openapi.json for programs and /docs for people. The
// pages need no other files.
#pragma once

#include <string>
#include <string_view>

#include "http/router.h"

namespace quorate::http {

[[nodiscard]] std::string openapi_document(const Router& router, std::string_view version);
[[nodiscard]] std::string docs_page(const Router& router, std::string_view version);

// Adds both pages. Call it last, because they show only the routes that were added before.
void bind_docs(Router& router, std::string_view version);

}  // namespace quorate::http
