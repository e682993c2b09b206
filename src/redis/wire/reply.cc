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
constexpr size_t kErrorChargedBytes = 64;
constexpr size_t kObserverIntervalBytes = 256 * 1024;

}  // namespace

void ReplyWriter::set_limit(size_t charged_bytes_max, GrowthObserver* observer) {
  charged_bytes_max_ = charged_bytes_max;
  observer_ = observer;
}

void ReplyWriter::write_header(char kind, size_t size) {
  char text[24];
  text[0] = kind;
  char* end = std::to_chars(text + 1, text + sizeof(text) - 2, size).ptr;
  *end++ = '\r';
  *end++ = '\n';
  append({text, end});
}

void ReplyWriter::append(std::string_view bytes) {
  charged_bytes_ += bytes.size();
  out_.append(bytes);
}

void ReplyWriter::roll_back_to(Savepoint savepoint) {
  out_.resize(savepoint.bytes);
  charged_bytes_ = savepoint.charged_bytes;
}

void ReplyWriter::insert_array_header(Savepoint savepoint, size_t size) {
  const size_t end = out_.size();
  array(size);
  const std::string header = out_.substr(end);
  out_.resize(end);
  out_.insert(savepoint.bytes, header);
}

void ReplyWriter::insert_set_header(Savepoint savepoint, size_t size) {
  insert_array_header(savepoint, size);
  out_[savepoint.bytes] = protocol_ == kResp3 ? '~' : '*';
}

void ReplyWriter::simple(std::string_view text) {
  out_ += '+';
  append(text);
  append("\r\n");
  ++charged_bytes_;
}

void ReplyWriter::error(std::string_view text) {
  charged_bytes_ += kErrorChargedBytes;
  out_ += '-';
  const size_t begin = out_.size();
  out_.append(text);
  std::replace_if(
      out_.begin() + static_cast<std::ptrdiff_t>(begin), out_.end(),
      [](char c) { return c == '\r' || c == '\n'; }, ' ');
  out_.append("\r\n");
}

void ReplyWriter::integer(int64_t value) {
  char text[24];
  text[0] = ':';
  char* end = std::to_chars(text + 1, text + sizeof(text) - 2, value).ptr;
  *end++ = '\r';
  *end++ = '\n';
  append({text, end});
}

void ReplyWriter::bulk(std::string_view bytes) {
  charged_bytes_ += bytes.size();
  if (observer_ != nullptr && charged_bytes_ > observed_bytes_ + kObserverIntervalBytes &&
      !is_full()) {
    observed_bytes_ = charged_bytes_;
    if (!observer_->allow_growth(charged_bytes_)) {
      charged_bytes_max_ = 0;
    }
  }
  if (!is_full()) {
    write_header('$', bytes.size());
    append_with_headroom(bytes, out_);
    append("\r\n");
  }
}

void ReplyWriter::null() { append(protocol_ == kResp3 ? "_\r\n" : "$-1\r\n"); }

void ReplyWriter::null_array() { append(protocol_ == kResp3 ? "_\r\n" : "*-1\r\n"); }

void ReplyWriter::boolean(bool value) {
  if (protocol_ == kResp3) {
    append(value ? "#t\r\n" : "#f\r\n");
  } else {
    integer(value ? 1 : 0);
  }
}

void ReplyWriter::number(std::string_view digits) {
  if (protocol_ == kResp3) {
    append(",");
    append(digits);
    append("\r\n");
  } else {
    bulk(digits);
  }
}

void ReplyWriter::verbatim(std::string_view text) {
  if (protocol_ != kResp3) {
    bulk(text);
    return;
  }
  write_header('=', text.size() + 4);
  append("txt:");
  append(text);
  append("\r\n");
}

void ReplyWriter::map(size_t pairs) {
  if (protocol_ == kResp3) {
    write_header('%', pairs);
  } else {
    write_header('*', pairs * 2);
  }
}

void ReplyWriter::push(size_t size) { write_header(protocol_ == kResp3 ? '>' : '*', size); }

void ReplyWriter::set(size_t size) { write_header(protocol_ == kResp3 ? '~' : '*', size); }

}  // namespace quorate::redis
