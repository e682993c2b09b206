// SPDX-License-Identifier: Apache-2.0
// Form: a file that `curl -F` or a browser sends, as multipart/form-data (RFC 7578).
//
//   --BOUNDARY CRLF headers CRLF CRLF content CRLF --BOUNDARY ... --BOUNDARY--
#pragma once

#include <map>
#include <string_view>

#include "base/status.h"

namespace quorate::compat {

struct Form {
  std::string_view file;
  std::map<std::string_view, std::string_view> fields = {};
};

// A form must have exactly one file. A body that is not multipart/form-data is taken as the file.
[[nodiscard]] Result<Form> parse_form(std::string_view content_type, std::string_view body);

}  // namespace quorate::compat
