// SPDX-License-Identifier: Apache-2.0
// ReplyWriter: encodes responses in RESP2 or RESP3. It does no I/O.
//
// RESP3 types that RESP2 lacks are converted as in Redis: a map becomes an array of twice the size,
// a null the null bulk string, a boolean an integer, and a double a bulk string. An array or map
// announces its size, and exactly that many elements must follow.
#pragma once

#include <concepts>
#include <cstdint>
#include <string>
#include <string_view>

namespace quorate::redis {

class ReplyWriter {
 public:
  // Supervises the growth of a reply that may become very large.
  class GrowthObserver {
   public:
    // Called after every few hundred KiB, before the reply grows to about `bytes`. If it returns
    // false, the reply is full.
    [[nodiscard]] virtual bool allow_growth(size_t bytes) = 0;

   protected:
    ~GrowthObserver() = default;
  };

  // Appends to `out`. `charged_bytes_max` limits the size of the reply (see charged_bytes()). Bulk
  // strings beyond the limit are left out, so the caller must check is_full() and discard such a
  // reply.
  ReplyWriter(std::string& out, int protocol, size_t charged_bytes_max = SIZE_MAX)
      : out_(out), protocol_(protocol), charged_bytes_max_(charged_bytes_max) {}

  // Changes the size limit. `observer` may be null.
  void set_limit(size_t charged_bytes_max, GrowthObserver* observer);

  void ok() { append("+OK\r\n"); }
  // A simple string, which must not contain line breaks.
  void simple(std::string_view text);
  // An error such as "ERR something is wrong". Line breaks are replaced by spaces.
  void error(std::string_view text);
  void integer(int64_t value);
  void bulk(std::string_view bytes);
  void null();
  void null_array();
  void boolean(bool value);
  // A double, already formatted as text.
  void number(std::string_view digits);
  // A verbatim string: text for people to read, such as the reply of INFO.
  void verbatim(std::string_view text);
  void array(size_t size) { write_header('*', size); }
  void map(size_t pairs);
  void set(size_t size);
  // Writes one name and value of a map.
  void field(std::string_view name, std::string_view value) {
    bulk(name);
    bulk(value);
  }
  void field(std::string_view name, std::integral auto value) {
    bulk(name);
    integer(static_cast<int64_t>(value));
  }
  // An out-of-band push message. In RESP2 it is an array.
  void push(size_t size);

  // A saved position in the reply. roll_back_to() discards everything that was written after it.
  struct Savepoint {
    size_t bytes;
    size_t charged_bytes;
  };
  [[nodiscard]] Savepoint savepoint() const { return {out_.size(), charged_bytes_}; }
  void roll_back_to(Savepoint savepoint);
  // Inserts an array header at `savepoint`, for the `size` elements that were written after it.
  void insert_array_header(Savepoint savepoint, size_t size);
  void insert_set_header(Savepoint savepoint, size_t size);
  // The approximate size of the reply so far, in bytes. It decides whether a command fails with
  // TOOLARGE, so all replicas must compute the same value. Error texts may differ between releases,
  // so each error counts as a fixed number of bytes.
  [[nodiscard]] size_t charged_bytes() const { return charged_bytes_; }
  [[nodiscard]] size_t charged_bytes_max() const { return charged_bytes_max_; }
  // True if the reply is over its limit, and so incomplete.
  [[nodiscard]] bool is_full() const { return charged_bytes_ > charged_bytes_max_; }

  [[nodiscard]] int protocol() const { return protocol_; }
  [[nodiscard]] std::string& out() { return out_; }

 private:
  void write_header(char kind, size_t size);
  void append(std::string_view bytes);

  std::string& out_;
  const int protocol_;
  size_t charged_bytes_max_;
  size_t charged_bytes_ = 0;
  GrowthObserver* observer_ = nullptr;
  size_t observed_bytes_ = 0;  // at the last call of the observer
};

}  // namespace quorate::redis
