// SPDX-License-Identifier: Apache-2.0
// Form: a file that `curl -F` or a browser sends, as multipart/form-data (RFC 7578).
//
//   --BOUNDARY CRLF headers CRLF CRLF content CRLF --BOUNDARY ... --BOUNDARY--
#pragma once

#include <string_view>

#include "base/status.h"

namespace quorate::http {

// Returns the first file of the form, or the whole body if it is not multipart/form-data.
[[nodiscard]] Result<std::string_view> extract_form_file(std::string_view content_type,
                                                         std::string_view body);

}  // namespace quorate::http
