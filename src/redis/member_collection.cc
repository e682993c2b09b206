// SPDX-License-Identifier: Apache-2.0
#include "redis/member_collection.h"

#include <algorithm>
#include <map>
#include <numeric>
#include <utility>

#include "base/hash.h"
#include "base/limits.h"

namespace quorate::redis {
namespace {

constexpr uint64_t kListpackEntriesMax = 128;
// The maximum `count` argument of commands such as SRANDMEMBER. Each element takes at least six
// bytes in RESP, so a larger count would exceed the size limit of a reply.
constexpr uint64_t kRandomCountMax = limits::kRedisReplyBytesMax / 6;

void append_member_hash(std::string_view member, std::string& out) {
  append_big_endian(hash64(member), out, sizeof(uint32_t));
}

}  // namespace

std::string member_row(std::string_view member) {
  std::string row;
  row.reserve(sizeof(uint32_t) + member.size());
  append_member_row(member, row);
  return row;
}

void append_member_row(std::string_view member, std::string& out) {
  append_member_hash(member, out);
  out.append(member);
}

compact::MemberIterator MemberCollection::iterate_compact() const {
  call().maybe_yield(1 + count / 8);
  return {header_payload, score_bytes()};
}

std::optional<std::string_view> MemberCollection::find(std::string_view member) const {
  if (has_rows()) {
    return members.find(member_row(member));
  }
  compact::MemberIterator at = iterate_compact();
  if (!at.find(member)) {
    return std::nullopt;
  }
  return at.score();
}

void MemberCollection::put(std::string_view member, std::string_view score,
                           std::optional<std::string_view> old_score) {
  if (old_score.has_value() && has_rows()) {
    score_index.erase(std::string(*old_score).append(member));
    return put_rows(member, score);
  }
  if (old_score.has_value()) {
    erase(member, *old_score);
  }
  if (has_rows()) {
    ++count;
    put_rows(member, score);
  } else if (!try_add_compact(member, score)) {
    MemberLoader loader(*this);
    loader.add(member, score);
    loader.flush();
  }
}

bool MemberCollection::try_add_compact(std::string_view member, std::string_view score) {
  if (has_rows() || count >= compact::kCountMax ||
      header_payload.size() + member.size() + score.size() >= compact::kBytesMax) {
    return false;
  }
  ++count;
  invalidate_decoded_rows();
  call().maybe_yield(2 + count / 8);
  compact::insert(header_payload, member, score);
  return true;
}

void MemberCollection::put_rows(std::string_view member, std::string_view score) const {
  members.put(member_row(member), score);
  if (!score.empty()) {
    score_index.put(std::string(score).append(member), {});
  }
}

void MemberCollection::erase(std::string_view member, std::string_view score) {
  if (has_rows()) {
    members.erase(member_row(member));
    if (!score.empty()) {
      score_index.erase(std::string(score).append(member));
    }
  } else if (compact::MemberIterator at = iterate_compact(); at.find(member)) {
    header_payload.erase(at.offset(), at.size());
    invalidate_decoded_rows();
  }
  --count;
}

void MemberLoader::add(std::string_view member, std::string_view score) {
  if (set_.try_add_compact(member, score)) {
    return;
  }
  if (!set_.has_rows()) {
    set_.invalidate_decoded_rows();
    const std::string encoded = std::exchange(set_.header_payload, {});
    for (compact::MemberIterator at(encoded, set_.score_bytes()); at.next();) {
      add_rows(at.member(), at.score());
    }
  }
  ++set_.count;
  add_rows(member, score);
}

void MemberLoader::add_rows(std::string_view member, std::string_view score) {
  std::string hash;
  append_member_hash(member, hash);
  members_.add({hash, member}, score);
  if (!score.empty()) {
    score_index_.add({score, member}, {});
  }
}

void MemberLoader::flush() {
  members_.flush();
  score_index_.flush();
}

GlobPattern::GlobPattern(Call& call, std::string_view text)
    : call_(&call), pattern_bytes_(text.size()) {
  if (text != "*") {
    glob_ = Glob::compile(text);
    Call::require(glob_.has_value(), kPatternTooLong);
    call.maybe_yield(steps_to_compile(pattern_bytes_));
  }
}

bool GlobPattern::matches(std::string_view name) const {
  call_->maybe_yield(steps_to_match(pattern_bytes_, name.size()));
  return !glob_.has_value() || glob_->matches(name);
}

// Redis parses a cursor with strtoul(), which accepts a sign and an empty string.
uint64_t parse_scan_cursor(const Call& call, size_t at) {
  std::string_view text = call[at];
  const bool is_negative = text.size() > 1 && text.front() == '-';
  text.remove_prefix(is_negative || (text.size() > 1 && text.front() == '+') ? 1 : 0);
  uint64_t cursor = 0;
  Call::require(text.empty() || parse_whole_number(text, cursor), "ERR invalid cursor");
  return is_negative ? -cursor : cursor;
}

ScanOptions parse_scan_options(Call& call, size_t at, bool has_type) {
  ScanOptions options{GlobPattern(call, "*")};
  for (; at < call.size(); at += 2) {
    if (call.is_keyword(at, "count")) {
      const int64_t count = call.integer(at + 1);
      Call::require(count > 0, kSyntaxError);
      options.count = static_cast<uint64_t>(count);
    } else if (call.is_keyword(at, "match")) {
      options.pattern = GlobPattern(call, call[at + 1]);
      options.prefix = literal_prefix(call[at + 1]);
    } else if (call.command.name == "hscan" && call.is_keyword(at, "novalues")) {
      --at;  // this option has no value
    } else {
      Call::require(has_type && call.is_keyword(at, "type"), kSyntaxError);
      options.type = call[at + 1];
    }
  }
  return options;
}

bool fits_in_listpack(Collection& collection) {
  bool fits = collection.count <= kListpackEntriesMax;
  for (CollectionRows::Cursor at = collection.rows(kMemberTag).first(); fits && at.valid();
       at.next()) {
    fits = std::max(member_of(at.name()).size(), at.value().size()) <= kListpackValueBytesMax;
  }
  return fits;
}

void scan_members(Call& call, Collection& collection, const ScanReplyCallback& write) {
  const uint64_t cursor = parse_scan_cursor(call, 2);
  const ScanOptions options = parse_scan_options(call, collection.found() ? 3 : call.size(), false);
  const bool is_set = call.command.name == "sscan";  // Redis 7.0 never stores a set as a listpack
  const uint64_t page_size =
      !is_set && fits_in_listpack(collection) ? kListpackEntriesMax : options.count;
  const CollectionRows rows = collection.rows(kMemberTag);
  std::string begin;
  append_big_endian(cursor, begin, sizeof(uint32_t));
  // The reply begins with the next cursor, so find the end of the page first. The cursor is a
  // member's hash, so a page must not end between two members with the same hash.
  const uint64_t first = rows.rank(begin);
  const CollectionRows::Cursor last =
      rows.at_rank(first + std::min(page_size, collection.count + 1) - 1);
  const bool has_more = last.valid() && first + page_size < collection.count;
  const uint64_t end = has_more ? read_big_endian(last.name(), sizeof(uint32_t)) + 1 : 1ull << 32;
  call.reply.array(2);
  call.reply.bulk(std::to_string(static_cast<uint32_t>(end)));
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  size_t count = 0;
  for (CollectionRows::Cursor at = rows.at_rank(first);
       at.valid() && read_big_endian(at.name(), sizeof(uint32_t)) < end; at.next()) {
    if (options.pattern.matches(member_of(at.name()))) {
      count += write(member_of(at.name()), at.value());
    }
  }
  call.reply.insert_array_header(savepoint, count);
}

std::vector<uint64_t> random_ranks(Call& call, uint64_t size, int64_t count) {
  const uint64_t sample_size =
      count < 0 ? -static_cast<uint64_t>(count) : std::min(static_cast<uint64_t>(count), size);
  Call::require(size == 0 || sample_size <= kRandomCountMax,
                "TOOLARGE the response would be too large; ask for less");
  std::vector<uint64_t> ranks(size == 0 ? 0 : sample_size);
  if (count >= 0 && sample_size == size) {
    std::iota(ranks.begin(), ranks.end(), 0);
    return ranks;
  }
  // A partial Fisher-Yates shuffle. The map only stores the positions that were swapped.
  std::map<uint64_t, uint64_t> swapped;
  for (uint64_t at = 0; at < ranks.size(); ++at) {
    call.maybe_yield(count < 0 ? 1 : 8);
    if (count < 0) {
      ranks[at] = call.random() % size;
      continue;
    }
    const uint64_t other = at + call.random() % (size - at);
    const uint64_t current = swapped.try_emplace(at, at).first->second;
    ranks[at] = std::exchange(swapped.try_emplace(other, other).first->second, current);
    swapped.erase(at);
  }
  return ranks;
}

}  // namespace quorate::redis
