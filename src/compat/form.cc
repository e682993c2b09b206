// SPDX-License-Identifier: Apache-2.0
#include "compat/form.h"

#include <string>

namespace quorate::compat {
namespace {

constexpr std::string_view kFormContentType = "multipart/form-data";

// Returns the value of a parameter in a header, or an empty string. It may be quoted, and other
// parameters may follow it. `prefix` is its name with the equals sign.
std::string_view parameter_of(std::string_view header, std::string_view prefix) {
  const size_t at = header.find(prefix);
  if (at == std::string_view::npos) {
    return {};
  }
  const std::string_view value = header.substr(at + prefix.size());
  if (value.starts_with('"')) {
    return value.substr(1, value.find('"', 1) - 1);
  }
  return value.substr(0, value.find_first_of("; \r"));
}

}  // namespace

Result<Form> parse_form(std::string_view content_type, std::string_view body) {
  if (!content_type.starts_with(kFormContentType)) {
    return Form{body};
  }
  const Status malformed(Code::kInvalidArgument, "the form must contain exactly one file");
  const std::string_view boundary = parameter_of(content_type, "boundary=");
  const std::string delimiter = "--" + std::string(boundary);
  size_t begin = body.find(delimiter);
  if (boundary.empty() || begin == std::string_view::npos) {
    return malformed;
  }
  Form form;
  size_t files = 0;
  for (begin += delimiter.size(); !body.substr(begin).starts_with("--");) {
    const size_t headers_end = body.find("\r\n\r\n", begin);
    if (headers_end == std::string_view::npos) {
      return malformed;
    }
    const size_t end = body.find("\r\n" + delimiter, headers_end + 4);
    if (end == std::string_view::npos) {
      return malformed;
    }
    const std::string_view headers = body.substr(begin, headers_end - begin);
    const std::string_view content = body.substr(headers_end + 4, end - headers_end - 4);
    if (!headers.contains("filename=")) {
      form.fields[parameter_of(headers, " name=")] = content;
    } else {
      form.file = content;
      ++files;
    }
    begin = end + 2 + delimiter.size();
  }
  if (files != 1) {
    return malformed;
  }
  return form;
}

}  // namespace quorate::compat
