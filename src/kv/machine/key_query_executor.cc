// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/key_query_executor.h"

#include <algorithm>
#include <functional>
#include <optional>

#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "kv/verbs/index_key.h"
#include "redis/command.h"

namespace quorate::kv {
namespace {

constexpr size_t kItemOverheadBytes = 32;     // estimated size of an item's numeric fields
constexpr size_t kDecompressedValuesMax = 1;  // earlier decompressed values that get() keeps valid

// No client sees this error, because the query is repeated; see AnyMachine::try_query().
Status check_read_limit(const Table& table) {
  return table.is_read_limit_reached() ? Status(Reason::kOverloaded) : Status();
}

KeyRecord record_at(const Table::Cursor& at, bool with_value) {
  return with_value ? key_record_of(at.record()) : key_head_of(at.head());
}

// Collects the table keys of the values that fit into one response.
class ValueKeys {
 public:
  ValueKeys(const Table& table, KeyspaceId keyspace, uint64_t bytes_max)
      : table_(table), keyspace_(keyspace), bytes_max_(bytes_max) {}

  void add(std::string_view name) {
    if (bytes_ >= bytes_max_ || name.size() > limits::kKeyBytesMax) {
      return;
    }
    const TableKey key(keyspace_, RecordKind::kKey, name);
    if (const Table::LookupHint hint = table_.locate(key.view()); hint.found()) {
      bytes_ += table_.record_bytes(hint);
      keys_.emplace_back(key.view());
    }
  }
  [[nodiscard]] std::vector<std::string> take_keys() { return std::move(keys_); }

 private:
  const Table& table_;
  const KeyspaceId keyspace_;
  const uint64_t bytes_max_;
  uint64_t bytes_ = 0;
  std::vector<std::string> keys_;
};

}  // namespace

Item KeyQueryExecutor::to_item(const KeyRecord& record, bool with_value) const {
  if (!with_value) {
    Item item = record.item;
    item.value = {};
    return item;
  }
  if (record.is_compressed) {
    return item_with_value(record, decompressed_.emplace_back());
  }
  return record.item;
}

Item KeyQueryExecutor::get(KeyspaceId keyspace, std::string_view key, Stamp now) const {
  while (decompressed_.size() > kDecompressedValuesMax) {
    decompressed_.pop_front();
  }
  return to_item(keys_.read(keyspace, key, now), true);
}

Item KeyQueryExecutor::get_keeping_earlier_values(const Get& query, Stamp now) const {
  return to_item(keys_.read(query.keyspace, query.key, now, query.with_value), query.with_value);
}

Answer KeyQueryExecutor::answer(const Get& query, Stamp now) const {
  const Item item = get_keeping_earlier_values(query, now);
  if (query.with_value && item.is_collection()) {
    return Status(Reason::kWrongType);
  }
  if (!item.found()) {
    return Status(Reason::kNoSuchKey);
  }
  return GetResult{item};
}

Answer KeyQueryExecutor::answer(const GetMany& query, Stamp now) const {
  GetManyResult answer;
  answer.items.reserve(query.keys.size());
  size_t bytes = 0;
  for (const std::string_view key : query.keys) {
    RETURN_IF_ERROR(check_read_limit(keys_.table()));
    const KeyRecord record = keys_.read(query.keyspace, key, now, query.with_values);
    bytes += (query.with_values && !record.item.is_collection() ? record.item.value_bytes : 0) +
             kItemOverheadBytes;
    if (bytes > limits::kRequestBytesMax) {
      return Status(Code::kTooLarge, "the response would be too large; ask for fewer keys");
    }
    answer.items.push_back(to_item(record, query.with_values));
  }
  return answer;
}

Answer KeyQueryExecutor::answer(const Scan& scan, Stamp now) const {
  const TableKey begin(scan.keyspace, RecordKind::kKey, scan.range.begin);
  const TableKey end(scan.keyspace, RecordKind::kKey, scan.range.end);
  std::string range_storage;
  if (scan.range.end.empty()) {
    range_storage = prefix_end(begin.prefix());
  }
  const std::string_view limit_key = scan.range.end.empty() ? range_storage : end.view();
  const uint64_t items_max = effective_limit(scan.limit, limits::kScanItemsMax);
  const uint64_t bytes_max = effective_limit(scan.bytes_max, limits::kScanBytesMax);
  ScanPage page;
  page.revision = revision();
  if (keys_.keyspaces().usage(scan.keyspace).keys == 0) {
    return page;  // the table may still have millions of flushed keys
  }
  // The client wants one random key. A pick may hit an expired key, which is rare, so try a few
  // times before falling back to an ordinary scan.
  constexpr uint64_t kRandomKeyAttemptsMax = 16;
  for (uint64_t attempt = 0; scan.random_key_seed != 0 && attempt < kRandomKeyAttemptsMax;
       ++attempt) {
    const Table::Cursor random_entry =
        keys_.table().random_between(begin.view(), limit_key, scan.random_key_seed + attempt);
    const KeyRecord record =
        random_entry.valid() ? record_at(random_entry, scan.with_values) : KeyRecord();
    if (record.item.found() && keys_.is_live(scan.keyspace, record.item, now)) {
      page.items.push_back(to_item(record, scan.with_values));
      page.items.back().key = random_entry.key().substr(begin.prefix().size());
      return page;
    }
  }
  size_t bytes = 0;
  size_t scanned = 0;
  Table::Cursor at =
      scan.backwards ? keys_.table().before(limit_key) : keys_.table().at_or_after(begin.view());
  while (at.valid() && at.key() >= begin.view() && at.key() < limit_key) {
    if (page.items.size() == items_max || bytes >= bytes_max || scanned == limits::kScanItemsMax) {
      return page;
    }
    ++scanned;
    page.resume = at.key().substr(begin.prefix().size());
    RETURN_IF_ERROR(check_read_limit(keys_.table()));
    const KeyRecord record = record_at(at, scan.with_values);
    if (keys_.is_live(scan.keyspace, record.item, now)) {
      Item item = to_item(record, scan.with_values);
      item.key = page.resume;
      bytes += item.key.size() + item.value.size() + kItemOverheadBytes;
      page.items.push_back(item);
    }
    if (scan.backwards) {
      at.previous();
    } else {
      at.next();
    }
  }
  page.resume = {};
  return page;
}

// A group keeps only its recent key changes (`source`). Checks that a client can resume reading
// them after the revision `after` without missing any.
Status KeyQueryExecutor::check_resume_revision(const ChangeHistory& source, Revision after) const {
  if (after < source.begin()) {
    return Status(Code::kPreconditionFailed,
                  str_format("compacted: the history begins after revision {}", source.begin()));
  }
  if (after > revision()) {
    return Status(Code::kInvalidArgument, "the group has not reached that revision");
  }
  return Status::success();
}

Answer KeyQueryExecutor::answer(const Changes& query, Stamp) const {
  RETURN_IF_ERROR(check_resume_revision(history(), MUTANT(watch_ignores_compaction)
                                                       ? std::max(query.after, history().begin())
                                                       : query.after));
  ChangeList list;
  history().read(query, list, decompressed_);
  if (MUTANT(watch_skips_what_is_left)) {
    list.resume_after = revision();
  }
  list.revision = revision();
  list.is_dropped = list.resume_after == revision() && is_dropped(query.keyspace);
  return list;
}

Answer KeyQueryExecutor::answer(const ReadChangeFeed& query, Stamp) const {
  const ChangeHistory& source =
      query.only_messages ? keys_.sequencer().pubsub_history() : history();
  RETURN_IF_ERROR(check_resume_revision(source, query.after));
  const uint64_t max = effective_limit(query.limit, limits::kScanItemsMax);
  ChangeFeedPage feed_page{.resume_after = query.after, .revision = revision()};
  PageBudget budget(query.bytes_max);
  const bool is_complete = source.visit(query.after, [&](const ChangeHistory::Entry& entry) {
    Change change = entry.change;
    if (!change.is_pubsub()) {
      change.value = std::string_view();
    }
    change.previous = {};
    change.had_previous = false;
    if (feed_page.entries.size() == max ||
        !budget.try_reserve(change.key.size() + change.value.size() + kItemOverheadBytes)) {
      return false;
    }
    feed_page.resume_after = change.revision;
    feed_page.entries.push_back({entry.keyspace, change});
    return true;
  });
  if (is_complete) {
    feed_page.resume_after = revision();
  }
  return feed_page;
}

bool KeyQueryExecutor::is_dropped(KeyspaceId keyspace) const {
  return !keyspace.none() &&
         keys_.keyspaces().record(keyspace).drop_state == KeyspaceRecord::DropState::kRemoved;
}

Answer KeyQueryExecutor::answer(const Stats& query, Stamp) const {
  KeyspaceUsage usage = keys_.keyspaces().usage(query.keyspace);
  usage.revision = revision();
  usage.history_begin = history().begin();
  return usage;
}

// ---- indexes ------------------------------------------------------------------------------------

Answer KeyQueryExecutor::answer(const Indexes& query, Stamp) const {
  IndexList list;
  for (const SecondaryIndexes::Index& index : keys_.indexes().indexes_of(query.keyspace)) {
    list.indexes.push_back({.name = index.name,
                            .path = index.record.path,
                            .unique = index.record.unique,
                            .stage = index.record.stage,
                            .entries = index.entry_count,
                            .cursor = index.record.cursor});
  }
  return list;
}

Answer KeyQueryExecutor::answer(const Find& query, Stamp now) const {
  const auto index = keys_.indexes().find_ready(query.keyspace, query.index);
  RETURN_IF_ERROR(index);
  const std::string prefix = index_entry_prefix(query.keyspace, (*index)->record.number);
  std::string begin = prefix + std::string(query.begin);
  std::string end = query.end.empty() ? prefix_end(prefix) : prefix + std::string(query.end);
  if (!query.after.empty()) {
    (query.backwards ? end : begin) = prefix + std::string(query.after);
  }
  const uint64_t items_max = effective_limit(query.limit, limits::kScanItemsMax);
  const uint64_t bytes_max = effective_limit(query.bytes_max, limits::kScanBytesMax);
  FindResult result;
  result.revision = revision();
  size_t bytes = 0;
  size_t scanned = 0;
  Table::Cursor at = query.backwards ? keys_.table().before(end) : keys_.table().at_or_after(begin);
  if (!query.after.empty() && !query.backwards && at.valid() && at.key() == begin) {
    at.next();
  }
  while (at.valid() && at.key() >= begin && at.key() < end) {
    if (result.hits.size() == items_max || bytes >= bytes_max || scanned == limits::kScanItemsMax) {
      return result;
    }
    ++scanned;
    result.resume = at.key().substr(prefix.size());
    IndexHit hit{.sort_key = result.resume, .item = {}};
    const std::string_view key = hit.sort_key.substr(ordered_size(hit.sort_key));
    RETURN_IF_ERROR(check_read_limit(keys_.table()));
    const KeyRecord record = keys_.read(query.keyspace, key, now, query.with_values);
    if (record.item.found()) {
      hit.item = to_item(record, query.with_values);
      bytes += hit.sort_key.size() + hit.item.value.size();
      result.hits.push_back(hit);
    }
    if (query.backwards) {
      at.previous();
    } else {
      at.next();
    }
  }
  result.resume = {};
  return result;
}

// ---- cold values --------------------------------------------------------------------------------

// A wrong prediction only costs time, so any argument of a Redis command counts as a key. The
// limit allows for the records' headers, which are not in a response.
std::vector<std::string> KeyQueryExecutor::table_keys_read_by(const Query& query, Stamp now) const {
  constexpr uint64_t kBytesMax = 2 * limits::kRequestBytesMax;
  const Table& table = keys_.table();
  if (const auto* const get = std::get_if<GetMany>(&query)) {
    ValueKeys keys(table, get->keyspace, kBytesMax);
    std::ranges::for_each(get->keys, std::bind_front(&ValueKeys::add, &keys));
    return keys.take_keys();
  }
  if (const auto* const batch = std::get_if<RedisBatch>(&query);
      batch != nullptr && batch->db < redis::kDatabaseCount) {
    ValueKeys keys(table, keyspace_of(batch->keyspace, batch->db), kBytesMax);
    Reader reader(batch->commands);
    for (std::vector<std::string_view> words; redis::read_command(reader, words);) {
      std::ranges::for_each(words, std::bind_front(&ValueKeys::add, &keys));
    }
    return keys.take_keys();
  }
  if (const auto* const scan = std::get_if<Scan>(&query)) {
    Scan without_values = *scan;
    without_values.with_values = false;
    ValueKeys keys(table, scan->keyspace,
                   2 * effective_limit(scan->bytes_max, limits::kScanBytesMax));
    const Answer found = answer(without_values, now);
    if (const auto* const page = std::get_if<ScanPage>(&found)) {
      for (const Item& item : page->items) {
        keys.add(item.key);
      }
    }
    return keys.take_keys();
  }
  if (const auto* const find = std::get_if<Find>(&query)) {
    Find without_values = *find;
    without_values.with_values = false;
    ValueKeys keys(table, find->keyspace,
                   2 * effective_limit(find->bytes_max, limits::kScanBytesMax));
    const Answer found = answer(without_values, now);
    if (const auto* const result = std::get_if<FindResult>(&found)) {
      for (const IndexHit& hit : result->hits) {
        keys.add(hit.sort_key.substr(ordered_size(hit.sort_key)));
      }
    }
    return keys.take_keys();
  }
  return {};
}

}  // namespace quorate::kv
