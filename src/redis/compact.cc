// SPDX-License-Identifier: Apache-2.0
#include "redis/compact.h"

#include <algorithm>
#include <charconv>

#include "redis/member_collection.h"
#include "state/decimal.h"

namespace quorate::redis::compact {
namespace {

// Returns the varint that begins an encoded member. Only an integer in canonical form ("7", but not
// "07" or "+7") is stored as a number, so that decoding restores the exact bytes.
uint64_t header_of(std::string_view member) {
  constexpr int64_t kIntegerLimit = int64_t{1} << 62;
  int64_t number = 0;
  // The test of the first byte only saves time: most texts begin with a letter.
  if (member.empty() || member.front() > '9' || !state::parse_int64(member, number) ||
      number < -kIntegerLimit || number >= kIntegerLimit) {
    return member.size() * 2;
  }
  const auto zigzag = static_cast<uint64_t>(number < 0 ? -2 * (number + 1) + 1 : 2 * number);
  return zigzag * 2 + 1;
}

}  // namespace

bool MemberIterator::next() {
  offset_ = encoded_members_.size() - reader_.remaining();
  header_ = reader_.varint();
  text_ = reader_.raw(is_integer() ? 0 : header_ / 2);
  score_ = reader_.raw(score_bytes_);
  return reader_.ok();
}

bool MemberIterator::find(std::string_view member) {
  const uint64_t header = header_of(member);
  while (next()) {
    if (header_ == header && (is_integer() || text_ == member)) {
      return true;
    }
  }
  return false;
}

std::string_view MemberIterator::member() {
  if (!is_integer()) {
    return text_;
  }
  const auto magnitude = static_cast<int64_t>(header_ / 4);
  const int64_t number = (header_ / 2) % 2 == 0 ? magnitude : -magnitude - 1;
  return {digits_, std::to_chars(digits_, std::end(digits_), number).ptr};
}

void append(std::string& encoded_members, std::string_view member) {
  const uint64_t header = header_of(member);
  Writer(encoded_members).varint(header);
  if (header % 2 == 0) {
    encoded_members.append(member);
  }
}

void insert(std::string& encoded_members, std::string_view member, std::string_view score) {
  size_t offset = encoded_members.size();
  for (MemberIterator at(encoded_members, score.size()); !score.empty() && at.next();) {
    const int order = at.score().compare(score);
    if (order > 0 || (order == 0 && at.member() > member)) {
      offset = at.offset();
      break;
    }
  }
  std::string encoded;
  append(encoded, member);
  encoded_members.insert(offset, encoded.append(score));
}

DecodedRows::DecodedRows(std::string_view encoded_members, size_t score_bytes, Order order) {
  const size_t value_bytes = order == Order::kByMember ? score_bytes : 0;
  std::vector<size_t> ends;
  ends.reserve(kCountMax);
  bytes_.reserve(2 * encoded_members.size());
  for (MemberIterator at(encoded_members, score_bytes); at.next(); ends.push_back(bytes_.size())) {
    if (order == Order::kByMember) {
      append_member_row(at.member(), bytes_);
      bytes_.append(at.score());
    } else {
      bytes_.append(at.score()).append(at.member());
    }
  }
  // Create the string_views only now, because appending may have reallocated bytes_.
  rows_.reserve(ends.size());
  const std::string_view all = bytes_;
  size_t begin = 0;
  for (const size_t end : ends) {
    rows_.push_back(
        {all.substr(begin, end - begin - value_bytes), all.substr(end - value_bytes, value_bytes)});
    begin = end;
  }
  if (order == Order::kByMember) {
    std::ranges::sort(rows_, {}, &Row::name);
  }
}

size_t DecodedRows::rank(std::string_view name) const {
  return static_cast<size_t>(std::ranges::lower_bound(rows_, name, {}, &Row::name) - rows_.begin());
}

}  // namespace quorate::redis::compact
