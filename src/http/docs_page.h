// SPDX-License-Identifier: Apache-2.0
// Generates the API documentation from the route table, and serves it as /openapi.json for programs
// and /docs for people. Both pages are self-contained.
#pragma once

#include <string>
#include <string_view>

#include "http/router.h"

namespace quorate::http {

[[nodiscard]] std::string openapi_document(const Router& router, std::string_view version);
[[nodiscard]] std::string docs_page(const Router& router, std::string_view version);

// Adds the routes /openapi.json and /docs. Call this last, because they document only the routes
// that the router already has.
void bind_docs(Router& router, std::string_view version);

}  // namespace quorate::http
