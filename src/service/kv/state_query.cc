// SPDX-License-Identifier: Apache-2.0
// Queries. A scan reads no more records than a page may hold, including expired ones.
#include <algorithm>
#include <set>
#include <tuple>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/kv/redis_part.h"
#include "service/kv/state.h"

namespace quorate::service::kv {
namespace {

constexpr size_t kItemOverheadBytes = 32;  // numbers of an item in an answer
constexpr size_t kUnpackedMax = 1;         // that get() leaves for who still reads the last

bool has_ended(const Item& item, Stamp now) {
  return item.expires <= now && !MUTANT(ended_keys_are_found);
}

// Takes from a change what the reader of a trail does not need; returns false if that is all. An
// archive gets an empty message in place of messages and subscriptions, so that it sees no gap.
bool trim_for(const Trail& query, History::Entry& entry) {
  Change& change = entry.change;
  const bool is_row = change.kind == Change::Kind::kRow || change.kind == Change::Kind::kUnrow;
  const bool is_message = change.kind >= Change::Kind::kMessage;
  if (query.is_news && !is_message) {
    change.value = {};
    entry.packed.value = 0;
  } else if (!query.is_news && (is_message || (is_row && is_subscription(change.key)))) {
    change = {.kind = Change::Kind::kMessage, .revision = change.revision};
  }
  return !query.is_news || !is_row;
}

Dumped::Entry dumped_row(std::string_view key, std::optional<std::string_view> value) {
  return {.key = key,
          .item = {.value = value.value_or(""), .version = value.has_value() ? 1u : 0u},
          .is_row = true};
}

}  // namespace

KeyRecord State::find_key(KeyspaceId keyspace, std::string_view key, Stamp now) const {
  if (key.size() > limits::kKeyBytesMax) {
    return {};  // no key has such a name, so a lookup is harmless for any input
  }
  const TableKey table_key(keyspace, RecordKind::kKey, key);
  const std::optional<std::string_view> bytes = table_.find(table_key.view());
  if (!bytes.has_value()) {
    return {};
  }
  const KeyRecord record = key_record_of(*bytes);
  redis_->note_use(table_key.view(), now);
  return has_ended(record.item, now) ? KeyRecord() : record;
}

Item State::shown(const KeyRecord& record, bool with_value) const {
  if (!with_value) {
    Item item = record.item;
    item.value = {};
    return item;
  }
  return record.is_packed ? opened(record, unpacked_.emplace_back()) : record.item;
}

Item State::dumped_item(const KeyRecord& record) const {
  Item item = shown(record, true);
  item.value = item.is_collection() ? record.stored : item.value;
  return item;
}

Item State::get(KeyspaceId keyspace, std::string_view key, Stamp now) const {
  while (unpacked_.size() > kUnpackedMax) {
    unpacked_.pop_front();
  }
  return shown(find_key(keyspace, key, now), true);
}

Item State::get_more(const Get& query, Stamp now) const {
  return shown(find_key(query.keyspace, query.key, now), query.with_value);
}

Answer State::query(const Query& query, Stamp now) const {
  unpacked_.clear();
  return std::visit([&](const auto& fields) { return answer(fields, now); }, query);
}

Answer State::answer(const Get& query, Stamp now) const {
  const Item item = shown(find_key(query.keyspace, query.key, now), query.with_value);
  if (query.with_value && item.is_collection()) {
    return wrong_kind();
  }
  return item.found() ? Answer(Found{item}) : Status(Code::kNotFound, "no such key");
}

Answer State::answer(const GetMany& query, Stamp now) const {
  Items answer;
  answer.items.reserve(query.keys.size());
  size_t bytes = 0;
  for (const std::string_view key : query.keys) {
    const KeyRecord record = find_key(query.keyspace, key, now);
    bytes += (query.with_values && !record.item.is_collection() ? record.item.value_bytes : 0) +
             kItemOverheadBytes;
    if (bytes > limits::kRequestBytesMax) {
      return Status(Code::kTooLarge, "the response would be too large; ask for fewer keys");
    }
    answer.items.push_back(shown(record, query.with_values));
  }
  return answer;
}

Answer State::answer(const Scan& scan, Stamp now) const {
  const TableKey begin(scan.keyspace, RecordKind::kKey, scan.range.begin);
  const TableKey end(scan.keyspace, RecordKind::kKey, scan.range.end);
  const std::string behind = scan.range.end.empty() ? prefix_end(begin.prefix()) : "";
  const std::string_view limit_key = scan.range.end.empty() ? behind : end.view();
  const uint64_t items_max = bounded(scan.limit, limits::kScanItemsMax);
  const uint64_t bytes_max = bounded(scan.bytes_max, limits::kScanBytesMax);
  Page page;
  page.revision = revision_;
  // The random key may have expired. Those are few, because they are removed soon.
  constexpr uint64_t kTries = 16;
  for (uint64_t tried = 0; scan.chance != 0 && tried < kTries; ++tried) {
    const Table::Cursor any = table_.any_between(begin.view(), limit_key, scan.chance + tried);
    const KeyRecord record = any.valid() ? key_record_of(any.record()) : KeyRecord();
    if (record.item.found() && !has_ended(record.item, now)) {
      page.items.push_back(shown(record, scan.with_values));
      page.items.back().key = any.key().substr(begin.prefix().size());
      return page;
    }
  }
  size_t bytes = 0;
  size_t looked_at = 0;
  Table::Cursor at = scan.backwards ? table_.before(limit_key) : table_.at_or_after(begin.view());
  while (at.valid() && at.key() >= begin.view() && at.key() < limit_key) {
    if (page.items.size() == items_max || bytes >= bytes_max ||
        looked_at == limits::kScanItemsMax) {
      return page;
    }
    ++looked_at;
    page.resume = at.key().substr(begin.prefix().size());
    const KeyRecord record = key_record_of(at.record());
    if (!has_ended(record.item, now)) {
      Item item = shown(record, scan.with_values);
      item.key = page.resume;
      bytes += item.key.size() + item.value.size() + kItemOverheadBytes;
      page.items.push_back(item);
    }
    scan.backwards ? at.previous() : at.next();
  }
  page.resume = {};
  return page;
}

Answer State::answer(const Changes& query, Stamp) const {
  if (query.after < history_.begin() && !MUTANT(watch_ignores_compaction)) {
    return Status(Code::kPreconditionFailed, "compacted: the history begins after revision " +
                                                 std::to_string(history_.begin().value()));
  }
  if (query.after > revision_) {
    return Status(Code::kInvalidArgument, "the group has not reached that revision");
  }
  ChangeList list;
  history_.read(query, list, unpacked_);
  list.through = MUTANT(watch_skips_what_is_left) ? revision_ : list.through;
  list.revision = revision_;
  list.is_dropped = list.through == revision_ && is_removed(query.keyspace);
  return list;
}

Answer State::answer(const Trail& query, Stamp now) const {
  if (query.after < history_.begin()) {
    return Status(Code::kPreconditionFailed, "compacted: the history begins after revision " +
                                                 std::to_string(history_.begin().value()));
  }
  if (query.after > revision_) {
    return Status(Code::kInvalidArgument, "the group has not reached that revision");
  }
  const uint64_t most = bounded(query.limit, limits::kScanItemsMax);
  Trailed trailed{.through = query.after, .revision = revision_, .at = now};
  PageRoom room(query.bytes_max);
  history_.visit(query.after, [&](History::Entry& entry) {
    if (!trailed.entries.empty()) {
      trailed.entries.back().has_more = !entry.begins;
    }
    if (trailed.entries.size() == most) {
      return false;
    }
    if (!trim_for(query, entry)) {
      trailed.through = entry.change.revision;
      return true;
    }
    History::open(entry, unpacked_);
    if (!room.take(entry.change.key.size() + entry.change.value.size() + kItemOverheadBytes)) {
      return false;
    }
    entry.change.previous = {};
    entry.change.had_previous = false;
    trailed.through = entry.change.revision;
    trailed.entries.push_back({entry.keyspace, entry.change, entry.at, entry.expires});
    return true;
  });
  return trailed;
}

// Adds the changes after dumped.since, with the present values. Returns false if not all of them
// fitted.
bool State::dump_changes(Stamp now, uint64_t bytes_max, Dumped& dumped) const {
  std::set<std::tuple<bool, KeyspaceId, std::string_view>> seen;
  PageRoom room(bytes_max);
  bool fitted = true;
  history_.visit(dumped.since, [&](const History::Entry& entry) {
    const Change& change = entry.change;
    const bool is_row = change.kind == Change::Kind::kRow || change.kind == Change::Kind::kUnrow;
    const bool is_wanted =
        is_row ? !is_subscription(change.key) : change.kind <= Change::Kind::kTouch;
    if (is_wanted && seen.emplace(is_row, entry.keyspace, change.key).second) {
      const Dumped::Entry present =
          is_row ? dumped_row(change.key, table_.find(change.key))
                 : Dumped::Entry{entry.keyspace, change.key,
                                 dumped_item(find_key(entry.keyspace, change.key, now))};
      fitted = room.take(change.key.size() + present.item.value.size() + kItemOverheadBytes);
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

Answer State::answer(const Dump& query, Stamp now) const {
  Dumped dumped;
  dumped.after = query.after;
  dumped.is_done = query.is_done;
  dumped.revision = revision_;
  dumped.since = query.is_behind ? query.since : revision_;
  dumped.at = now;
  if (dumped.since < history_.begin() || dumped.since > revision_) {
    return Status(Code::kPreconditionFailed, "compacted: more was changed than the history holds");
  }
  if (!dump_changes(now, query.bytes_max, dumped) || query.is_done) {
    return dumped;
  }
  PageRoom room(query.bytes_max);  // of its own, so that many changes do not hold up the keys
  size_t looked_at = 0;
  Table::Cursor at = query.is_behind ? table_.at_or_after(query.after) : table_.first();
  if (query.is_behind && at.valid() && at.key() == query.after) {
    at.next();
  }
  for (; at.valid() && looked_at < limits::kScanItemsMax; at.next()) {
    ++looked_at;
    const TableKeyParts parts = parts_of(at.key());
    const KeyRecord record =
        parts.kind == RecordKind::kKey ? key_record_of(at.record()) : KeyRecord();
    const bool is_row = parts.kind == RecordKind::kRow && !is_subscription(at.key());
    if (is_row || (record.item.found() && !has_ended(record.item, now))) {
      const Dumped::Entry entry =
          is_row ? dumped_row(at.key(), at.record())
                 : Dumped::Entry{parts.keyspace, parts.name, dumped_item(record)};
      if (!room.take(entry.key.size() + entry.item.value.size() + kItemOverheadBytes)) {
        break;
      }
      dumped.entries.push_back(entry);
    }
    dumped.after = at.key();
  }
  dumped.is_done = !at.valid();
  return dumped;
}

Usage State::usage(KeyspaceId keyspace) const {
  Usage usage;
  const auto found = spaces_.find(keyspace);
  if (found != spaces_.end()) {
    usage.keys = found->second.keys;
    usage.bytes = found->second.bytes;
    usage.saved_bytes = found->second.saved;
    usage.expiring = found->second.expiring;
    usage.keys_max = found->second.record.keys_max;
    usage.bytes_max = found->second.record.bytes_max;
  }
  return usage;
}

Usage State::usage() const {
  Usage sum;
  for (const auto& [keyspace, space] : spaces_) {
    sum.keys += space.keys;
    sum.bytes += space.bytes;
    sum.saved_bytes += space.saved;
    sum.expiring += space.expiring;
  }
  return sum;
}

bool State::is_removed(KeyspaceId keyspace) const {
  const auto found = keyspace.none() ? spaces_.end() : spaces_.find(keyspace);
  return found != spaces_.end() && found->second.record.fate == SpaceRecord::Fate::kRemoved;
}

Answer State::answer(const Stats& query, Stamp) const {
  Usage usage = this->usage(query.keyspace);
  usage.revision = revision_;
  usage.history_begin = history_.begin();
  return usage;
}

// ---- ahead of apply() ---------------------------------------------------------------------------

void State::prefetch_self(int step) const {
  if (step == 0) {
    fetch_whole(*this);
  } else if (step == 1) {
    table_.prefetch_roots();
    history_.prefetch_block();
    if (!spaces_.empty()) {
      fetch_ahead(&*spaces_.begin());
    }
  } else {
    table_.prefetch_ends();
    history_.prefetch_end();
  }
}

uint64_t State::prefetch(std::string_view bytes) const {
  KeyspaceId keyspace;
  std::string_view key;
  return decode_key(bytes, keyspace, key)
             ? table_.prefetch(TableKey(keyspace, RecordKind::kKey, key).view())
             : 0;
}

}  // namespace quorate::service::kv
