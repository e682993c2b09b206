// SPDX-License-Identifier: Apache-2.0
#include "redis/wire/reply.h"

#include <algorithm>
#include <charconv>

#include "base/text.h"

namespace quorate::redis {
namespace {

constexpr int kResp3 = 3;
// Each error counts as this many bytes towards the size limit of a reply. All replicas must compute
// the same size, but error texts may differ between releases.
constexpr size_t kErrorWeight = 64;

}  // namespace

void Reply::head(char kind, size_t size) {
  char text[24];
  text[0] = kind;
  char* end = std::to_chars(text + 1, text + sizeof(text) - 2, size).ptr;
  *end++ = '\r';
  *end++ = '\n';
  append({text, end});
}

void Reply::append(std::string_view bytes) {
  weight_ += bytes.size();
  out_.append(bytes);
}

void Reply::return_to(Savepoint mark) {
  out_.resize(mark.bytes);
  weight_ = mark.weight;
}

void Reply::array_since(Savepoint mark, size_t size) {
  const auto end = static_cast<std::ptrdiff_t>(out_.size());
  array(size);
  std::rotate(out_.begin() + static_cast<std::ptrdiff_t>(mark.bytes), out_.begin() + end,
              out_.end());
}

void Reply::simple(std::string_view text) {
  out_ += '+';
  append(text);
  append("\r\n");
  ++weight_;
}

void Reply::error(std::string_view text) {
  weight_ += kErrorWeight;
  out_ += '-';
  const size_t begin = out_.size();
  out_.append(text);
  std::replace_if(
      out_.begin() + static_cast<std::ptrdiff_t>(begin), out_.end(),
      [](char c) { return c == '\r' || c == '\n'; }, ' ');
  out_.append("\r\n");
}

void Reply::integer(int64_t value) {
  char text[24];
  text[0] = ':';
  char* end = std::to_chars(text + 1, text + sizeof(text) - 2, value).ptr;
  *end++ = '\r';
  *end++ = '\n';
  append({text, end});
}

void Reply::bulk(std::string_view bytes) {
  weight_ += bytes.size();
  if (!is_full()) {
    head('$', bytes.size());
    append_part(bytes, out_);
    append("\r\n");
  }
}

void Reply::null() { append(protocol_ == kResp3 ? "_\r\n" : "$-1\r\n"); }

void Reply::null_array() { append(protocol_ == kResp3 ? "_\r\n" : "*-1\r\n"); }

void Reply::boolean(bool value) {
  if (protocol_ == kResp3) {
    append(value ? "#t\r\n" : "#f\r\n");
  } else {
    integer(value ? 1 : 0);
  }
}

void Reply::number(std::string_view digits) {
  if (protocol_ == kResp3) {
    append(",");
    append(digits);
    append("\r\n");
  } else {
    bulk(digits);
  }
}

void Reply::verbatim(std::string_view text) {
  if (protocol_ != kResp3) {
    bulk(text);
    return;
  }
  head('=', text.size() + 4);
  append("txt:");
  append(text);
  append("\r\n");
}

void Reply::map(size_t pairs) {
  if (protocol_ == kResp3) {
    head('%', pairs);
  } else {
    head('*', pairs * 2);
  }
}

void Reply::push(size_t size) { head(protocol_ == kResp3 ? '>' : '*', size); }

void Reply::set(size_t size) { head(protocol_ == kResp3 ? '~' : '*', size); }

}  // namespace quorate::redis
