// SPDX-License-Identifier: Apache-2.0
#include "service/stream/frontend/http_form.h"

#include <string>

namespace quorate::http {
namespace {

constexpr std::string_view kForm = "multipart/form-data";
constexpr std::string_view kBoundary = "boundary=";

// Extracts the boundary parameter from a Content-Type. The boundary may be quoted, and other
// parameters may follow it.
std::string_view boundary_of(std::string_view content_type) {
  const size_t at = content_type.find(kBoundary);
  if (at == std::string_view::npos) {
    return {};
  }
  const std::string_view value = content_type.substr(at + kBoundary.size());
  if (value.starts_with('"')) {
    return value.substr(1, value.find('"', 1) - 1);
  }
  return value.substr(0, value.find_first_of("; "));
}

}  // namespace

Result<std::string_view> extract_form_file(std::string_view content_type, std::string_view body) {
  if (!content_type.starts_with(kForm)) {
    return body;
  }
  const std::string_view boundary = boundary_of(content_type);
  const std::string delimiter = "--" + std::string(boundary);
  size_t begin = boundary.empty() ? std::string_view::npos : body.find(delimiter);
  while (begin != std::string_view::npos) {
    begin += delimiter.size();
    const size_t headers_end = body.find("\r\n\r\n", begin);
    const size_t end = body.find("\r\n" + delimiter, headers_end);
    if (headers_end == std::string_view::npos || end == std::string_view::npos) {
      break;
    }
    if (body.substr(begin, headers_end - begin).find("filename=") != std::string_view::npos) {
      return body.substr(headers_end + 4, end - headers_end - 4);
    }
    begin = end + 2;
  }
  return Status(Code::kInvalidArgument, "the form must contain a file");
}

}  // namespace quorate::http
