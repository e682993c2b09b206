// SPDX-License-Identifier: Apache-2.0
// The compact encoding of a small set or sorted set. Like a listpack in Redis, it stores all
// members in the key's own value (Collection::header_payload), instead of in separate table
// records.
//
//   fields = per member: the member, and in a sorted set its score (8 bytes, see Score::bytes())
//   member = (length * 2) varint, bytes; or for an integer (its zigzag encoding * 2 + 1) varint
//
// A sorted set is ordered by score and member, and a set by the time of insertion. The blocks of a
// list use the encoding of a set.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/codec.h"

namespace quorate::redis::compact {

// The limits of the compact encoding. Each change rewrites all members, so a set that exceeds
// either limit is converted to separate table records (rows) for its members.
inline constexpr uint64_t kCountMax = 128;
inline constexpr size_t kBytesMax = 2 * 1024;

// Iterates over encoded members. The views that it returns are valid until `encoded_members`
// changes or the iterator moves.
class MemberIterator {
 public:
  // `score_bytes` is the size of the score after each member: 0 for a plain set.
  MemberIterator(std::string_view encoded_members, size_t score_bytes)
      : encoded_members_(encoded_members), reader_(encoded_members), score_bytes_(score_bytes) {}

  // Moves to the next member; the first call moves to the first member. Returns false at the end.
  [[nodiscard]] bool next();
  // Advances to `member`. Returns false if it is not among the remaining members.
  [[nodiscard]] bool find(std::string_view member);

  [[nodiscard]] std::string_view member();
  // True if the member is stored as an integer. member() then points to text in a buffer of the
  // iterator, instead of into `encoded_members`.
  [[nodiscard]] bool is_integer() const { return header_ % 2 == 1; }
  [[nodiscard]] std::string_view score() const { return score_; }
  // The byte range of `encoded_members` that the current member and its score occupy.
  [[nodiscard]] size_t offset() const { return offset_; }
  [[nodiscard]] size_t size() const {
    return encoded_members_.size() - reader_.remaining() - offset_;
  }

 private:
  const std::string_view encoded_members_;
  Reader reader_;
  const size_t score_bytes_;
  size_t offset_ = 0;
  uint64_t header_ = 0;
  std::string_view text_;
  std::string_view score_;
  char digits_[20];
};

// Appends one encoded member, without a score.
void append(std::string& encoded_members, std::string_view member);
// Adds a member to the encoded set `encoded_members`. `score` is empty unless the set is a sorted
// set. REQUIRES: the set does not contain the member yet.
void insert(std::string& encoded_members, std::string_view member, std::string_view score);

// A copy of a compact set, decoded into sorted records (rows) like those of a large set. Commands
// that iterate or need ranks read this copy through redis::CollectionRows, so the same code works
// for both encodings.
class DecodedRows {
 public:
  enum class Order : uint8_t { kByMember, kByScore };
  DecodedRows(std::string_view encoded_members, size_t score_bytes, Order order);
  DecodedRows(const DecodedRows&) = delete;
  DecodedRows& operator=(const DecodedRows&) = delete;

  struct Row {
    std::string_view name;
    std::string_view value;
  };
  [[nodiscard]] const std::vector<Row>& rows() const { return rows_; }
  // Returns the number of rows that sort before `name`.
  [[nodiscard]] size_t rank(std::string_view name) const;
  // Returns the size of this object, as charged to the command's memory budget. It does not use
  // sizeof or capacities, so that all replicas compute the same number.
  [[nodiscard]] size_t bytes() const { return bytes_.size() + 32 * rows_.size(); }

 private:
  std::string bytes_;
  std::vector<Row> rows_;
};

}  // namespace quorate::redis::compact
