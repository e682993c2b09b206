// SPDX-License-Identifier: Apache-2.0
#include "kv/key_queries.h"

#include <algorithm>
#include <optional>
#include <set>
#include <tuple>

#include "base/limits.h"
#include "base/mutant.h"
#include "kv/ordered.h"

namespace quorate::kv {
namespace {

constexpr size_t kItemOverheadBytes = 32;  // estimated size of an item's numeric fields
constexpr size_t kUnpackedMax = 1;         // earlier decompressed values that get() keeps valid

bool is_of_row(const Change& change) {
  return change.kind == Change::Kind::kRow || change.kind == Change::Kind::kUnrow;
}

// Removes the parts of a change that the reader of a Trail query does not need, and returns false
// if the whole change is to be skipped. The feed for a node's Redis clients needs neither values
// nor collection elements (rows). A backup archive does not need Pub/Sub messages and
// subscriptions, but gets empty placeholders for them, so that its revisions have no gaps.
bool trim_for(const Trail& query, History::Entry& entry) {
  Change& change = entry.change;
  const bool is_row = is_of_row(change);
  const bool is_message = change.kind >= Change::Kind::kMessage;
  if (query.is_feed && !is_message) {
    change.value = {};
    entry.packed.value = 0;
  } else if (!query.is_feed && (is_message || (is_row && is_subscription(change.key)))) {
    change = {.kind = Change::Kind::kMessage, .revision = change.revision};
  }
  return !query.is_feed || !is_row;
}

Dumped::Entry dumped_row(std::string_view key, std::optional<std::string_view> value) {
  return {.key = key,
          .item = {.value = value.value_or(""), .version = value.has_value() ? 1u : 0u},
          .is_row = true};
}

}  // namespace

Item KeyQueries::shown(const KeyRecord& record, bool with_value) const {
  if (!with_value) {
    Item item = record.item;
    item.value = {};
    return item;
  }
  return record.is_packed ? opened(record, unpacked_.emplace_back()) : record.item;
}

Item KeyQueries::dumped_item(const KeyRecord& record) const {
  Item item = shown(record, true);
  item.value = item.is_collection() ? record.stored : item.value;
  return item;
}

Item KeyQueries::get(KeyspaceId keyspace, std::string_view key, Stamp now) const {
  while (unpacked_.size() > kUnpackedMax) {
    unpacked_.pop_front();
  }
  return shown(keys_.read(keyspace, key, now), true);
}

Item KeyQueries::get_more(const Get& query, Stamp now) const {
  return shown(keys_.read(query.keyspace, query.key, now), query.with_value);
}

Answer KeyQueries::answer(const Get& query, Stamp now) const {
  const Item item = get_more(query, now);
  if (query.with_value && item.is_collection()) {
    return Status(Reason::kWrongType);
  }
  return item.found() ? Answer(Found{item}) : Status(Reason::kNoSuchKey);
}

Answer KeyQueries::answer(const GetMany& query, Stamp now) const {
  Items answer;
  answer.items.reserve(query.keys.size());
  size_t bytes = 0;
  for (const std::string_view key : query.keys) {
    const KeyRecord record = keys_.read(query.keyspace, key, now);
    bytes += (query.with_values && !record.item.is_collection() ? record.item.value_bytes : 0) +
             kItemOverheadBytes;
    if (bytes > limits::kRequestBytesMax) {
      return Status(Code::kTooLarge, "the response would be too large; ask for fewer keys");
    }
    answer.items.push_back(shown(record, query.with_values));
  }
  return answer;
}

Answer KeyQueries::answer(const Scan& scan, Stamp now) const {
  const TableKey begin(scan.keyspace, RecordKind::kKey, scan.range.begin);
  const TableKey end(scan.keyspace, RecordKind::kKey, scan.range.end);
  const std::string behind = scan.range.end.empty() ? prefix_end(begin.prefix()) : "";
  const std::string_view limit_key = scan.range.end.empty() ? behind : end.view();
  const uint64_t items_max = bounded(scan.limit, limits::kScanItemsMax);
  const uint64_t bytes_max = bounded(scan.bytes_max, limits::kScanBytesMax);
  Page page;
  page.revision = revision();
  // The client wants one random key. A pick may hit an expired key, which is rare, so try a few
  // times before falling back to an ordinary scan.
  constexpr uint64_t kTries = 16;
  for (uint64_t attempted = 0; scan.random != 0 && attempted < kTries; ++attempted) {
    const Table::Cursor any =
        keys_.table().any_between(begin.view(), limit_key, scan.random + attempted);
    const KeyRecord record = any.valid() ? key_record_of(any.record()) : KeyRecord();
    if (record.item.found() && !has_expired(record.item, now)) {
      page.items.push_back(shown(record, scan.with_values));
      page.items.back().key = any.key().substr(begin.prefix().size());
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
    const KeyRecord record = key_record_of(at.record());
    if (!has_expired(record.item, now)) {
      Item item = shown(record, scan.with_values);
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

// Checks that the history has all changes after a revision.
Status KeyQueries::check_position(const History& source, Revision after) const {
  if (after < source.begin()) {
    return Status(Code::kPreconditionFailed, "compacted: the history begins after revision " +
                                                 std::to_string(source.begin().value()));
  }
  return after > revision()
             ? Status(Code::kInvalidArgument, "the group has not reached that revision")
             : Status::success();
}

Answer KeyQueries::answer(const Changes& query, Stamp) const {
  RETURN_IF_ERROR(check_position(history(), MUTANT(watch_ignores_compaction)
                                                ? std::max(query.after, history().begin())
                                                : query.after));
  ChangeList list;
  history().read(query, list, unpacked_);
  list.through = MUTANT(watch_skips_what_is_left) ? revision() : list.through;
  list.revision = revision();
  list.is_dropped = list.through == revision() && is_removed(query.keyspace);
  return list;
}

Answer KeyQueries::answer(const Trail& query, Stamp now) const {
  const History& source = query.only_messages ? keys_.log().messages() : history();
  RETURN_IF_ERROR(check_position(source, query.after));
  const uint64_t max = bounded(query.limit, limits::kScanItemsMax);
  Trailed trailed{.through = query.after, .revision = revision(), .at = now};
  PageRoom room(query.bytes_max);
  source.visit(query.after, [&](History::Entry& entry) {
    if (!trailed.entries.empty()) {
      trailed.entries.back().has_more = !entry.begins;
    }
    if (trailed.entries.size() == max) {
      return false;
    }
    if (!trim_for(query, entry)) {
      trailed.through = entry.change.revision;
      return true;
    }
    History::open(entry, unpacked_);
    if (!room.try_reserve(entry.change.key.size() + entry.change.value.size() +
                          kItemOverheadBytes)) {
      return false;
    }
    entry.change.previous = {};
    entry.change.had_previous = false;
    trailed.through = entry.change.revision;
    trailed.entries.push_back({entry.keyspace, entry.change, entry.at, entry.expires});
    return true;
  });
  if (trailed.through >= source.end()) {
    trailed.through = revision();
  }
  return trailed;
}

// Adds each key and row that has changed after the revision dumped.since, with its current value,
// and advances dumped.since. Returns false if the page was full before all changes were added.
bool KeyQueries::dump_changes(Stamp now, uint64_t bytes_max, Dumped& dumped) const {
  std::set<std::tuple<bool, KeyspaceId, std::string_view>> seen;
  PageRoom room(bytes_max);
  bool fitted = true;
  history().visit(dumped.since, [&](const History::Entry& entry) {
    const Change& change = entry.change;
    const bool is_row = is_of_row(change);
    const bool is_wanted =
        is_row ? !is_subscription(change.key) : change.kind <= Change::Kind::kTouch;
    if (is_wanted && seen.emplace(is_row, entry.keyspace, change.key).second) {
      const Dumped::Entry present =
          is_row ? dumped_row(change.key, keys_.table().find(change.key))
                 : Dumped::Entry{entry.keyspace, change.key,
                                 dumped_item(keys_.read(entry.keyspace, change.key, now))};
      fitted = room.try_reserve(change.key.size() + present.item.value.size() + kItemOverheadBytes);
      if (!fitted) {
        return false;
      }
      dumped.entries.push_back(present);
    }
    dumped.since = change.revision;
    return true;
  });
  return fitted;
}

// Each page has the changes since the previous page, followed by the next keys. So all pages
// together give the state at the revision of the last page, although writes continue meanwhile.
Answer KeyQueries::answer(const Dump& query, Stamp now) const {
  Dumped dumped;
  dumped.after = query.after;
  dumped.is_done = query.is_done;
  dumped.revision = revision();
  dumped.since = query.is_behind ? query.since : revision();
  dumped.at = now;
  if (dumped.since < history().begin() || dumped.since > revision()) {
    return Status(Code::kPreconditionFailed,
                  "compacted: the history no longer holds all changes since the previous page");
  }
  if (!dump_changes(now, query.bytes_max, dumped) || query.is_done) {
    return dumped;
  }
  // The keys get a size limit of their own, so that the dump advances even if there are many
  // changes.
  PageRoom room(query.bytes_max);
  size_t scanned = 0;
  Table::Cursor at =
      query.is_behind ? keys_.table().at_or_after(query.after) : keys_.table().first();
  if (query.is_behind && at.valid() && at.key() == query.after) {
    at.next();
  }
  for (; at.valid() && scanned < limits::kScanItemsMax; at.next()) {
    ++scanned;
    const TableKeyParts parts = parts_of(at.key());
    const KeyRecord record =
        parts.kind == RecordKind::kKey ? key_record_of(at.record()) : KeyRecord();
    const bool is_row = parts.kind == RecordKind::kRow && !is_subscription(at.key());
    if (is_row || (record.item.found() && !has_expired(record.item, now))) {
      const Dumped::Entry entry =
          is_row ? dumped_row(at.key(), at.record())
                 : Dumped::Entry{parts.keyspace, parts.name, dumped_item(record)};
      if (!room.try_reserve(entry.key.size() + entry.item.value.size() + kItemOverheadBytes)) {
        break;
      }
      dumped.entries.push_back(entry);
    }
    dumped.after = at.key();
  }
  dumped.is_done = !at.valid();
  return dumped;
}

bool KeyQueries::is_removed(KeyspaceId keyspace) const {
  return !keyspace.none() && keys_.spaces().record(keyspace).fate == SpaceRecord::Fate::kRemoved;
}

Answer KeyQueries::answer(const Stats& query, Stamp) const {
  Usage usage = keys_.spaces().usage(query.keyspace);
  usage.revision = revision();
  usage.history_begin = history().begin();
  return usage;
}

// ---- indexes ------------------------------------------------------------------------------------

Answer KeyQueries::answer(const Indexes& query, Stamp) const {
  IndexList list;
  for (const SecondaryIndexes::Index& index : keys_.indexes().of(query.keyspace)) {
    list.indexes.push_back({.name = index.name,
                            .path = index.record.path,
                            .unique = index.record.unique,
                            .stage = index.record.stage,
                            .entries = index.entries,
                            .cursor = index.record.cursor});
  }
  return list;
}

Answer KeyQueries::answer(const Find& query, Stamp now) const {
  const auto index = keys_.indexes().find_ready(query.keyspace, query.index);
  RETURN_IF_ERROR(index);
  const std::string prefix = entry_prefix(query.keyspace, (*index)->record.number);
  std::string begin = prefix + std::string(query.begin);
  std::string end = query.end.empty() ? prefix_end(prefix) : prefix + std::string(query.end);
  if (!query.after.empty()) {
    (query.backwards ? end : begin) = prefix + std::string(query.after);
  }
  const uint64_t items_max = bounded(query.limit, limits::kScanItemsMax);
  const uint64_t bytes_max = bounded(query.bytes_max, limits::kScanBytesMax);
  Hits hits;
  hits.revision = revision();
  size_t bytes = 0;
  size_t scanned = 0;
  Table::Cursor at = query.backwards ? keys_.table().before(end) : keys_.table().at_or_after(begin);
  if (!query.after.empty() && !query.backwards && at.valid() && at.key() == begin) {
    at.next();
  }
  while (at.valid() && at.key() >= begin && at.key() < end) {
    if (hits.hits.size() == items_max || bytes >= bytes_max || scanned == limits::kScanItemsMax) {
      return hits;
    }
    ++scanned;
    hits.resume = at.key().substr(prefix.size());
    Hit hit{.place = hits.resume, .item = {}};
    const std::string_view key = hit.place.substr(ordered_size(hit.place));
    const KeyRecord record = keys_.read(query.keyspace, key, now);
    if (record.item.found()) {
      hit.item = shown(record, query.with_values);
      bytes += hit.place.size() + hit.item.value.size();
      hits.hits.push_back(hit);
    }
    if (query.backwards) {
      at.previous();
    } else {
      at.next();
    }
  }
  hits.resume = {};
  return hits;
}

}  // namespace quorate::kv
