// SPDX-License-Identifier: Apache-2.0
// Commands on keys. Transactions, queries, keyspaces and buckets, indexes, and snapshots are in
// state_txn.cc, state_query.cc, state_space.cc, state_index.cc and state_image.cc.
#include "service/kv/state.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/kv/packed.h"
#include "service/kv/redis_part.h"
#include "state/decimal.h"

namespace quorate::service::kv {
namespace {

Status check_condition(const Condition& condition, const Item& item) {
  switch (condition.kind) {
    case Condition::Kind::kNone: break;
    case Condition::Kind::kAbsent:
      return item.found() ? Status(Code::kAlreadyExists, "the key exists") : Status();
    case Condition::Kind::kPresent:
      return item.found() ? Status() : Status(Code::kNotFound, "no such key");
    case Condition::Kind::kVersion:
      return item.version == condition.number
                 ? Status()
                 : Status(Code::kPreconditionFailed, "the key has another version");
    case Condition::Kind::kModified:
      return item.modified.value() == condition.number
                 ? Status()
                 : Status(Code::kPreconditionFailed, "the key was changed at another revision");
    case Condition::Kind::kValue:
      return item.found() && !item.is_collection() && item.value == condition.value
                 ? Status()
                 : Status(Code::kPreconditionFailed, "the key has another value");
  }
  return {};
}

bool touch_applies(Touch::When when, Stamp before, Stamp after) {
  switch (when) {
    case Touch::When::kAlways: return true;
    case Touch::When::kIfForever: return before == Stamp::never();
    case Touch::When::kIfEnding: return before != Stamp::never();
    case Touch::When::kIfLater: return after > before;
    case Touch::When::kIfSooner: return after < before;
    case Touch::When::kIfEndingSooner: return before != Stamp::never() && after < before;
  }
  return false;
}

}  // namespace

State::State(const Options& options)
    : table_(options.hash_seed),
      history_(options.history_bytes_max),
      redis_(std::make_unique<RedisPart>(*this, options.make_interpreter)),
      tend_items_(options.tend_items) {}

State::~State() = default;

// Reads of the group wait until an entry is applied completely, so its commands share a limit of
// work. A command that is refused here may be repeated at once.
Status State::begin(const Moment& moment) {
  if (moment.index != entry_) {
    entry_ = moment.index;
    work_ = 0;
    history_.begin_entry();
  }
  if (work_ >= limits::kKvEntryWorkBytesMax) {
    return Status(Code::kResourceExhausted, kBusy);
  }
  if (!kept_.empty()) {
    kept_.clear();
    kept_bytes_ = 0;
  }
  at_ = moment.at;
  history_.begin_command();
  return Status::success();
}

Answer State::apply(const Command& command, const Moment& moment) {
  RETURN_IF_ERROR(begin(moment));
  RETURN_IF_ERROR(check_work(command, moment.at));
  return std::visit([&](const auto& fields) { return run(fields, moment); }, command);
}

// A Put is applied without the variants of all commands, because creating, moving and destroying
// those costs as much as the table.
bool State::apply_quickly(std::string_view bytes, const Moment& moment, std::string* answer) {
  Put put;
  if (!decode(bytes, put)) {
    return false;
  }
  Written written;
  Status refusal = begin(moment);
  if (refusal.ok()) {
    refusal = this->put(put, moment, written);
  }
  if (answer != nullptr) {
    refusal.ok() ? kv::encode(written, *answer) : encode_status(refusal, *answer);
  }
  return true;
}

void State::look(Spot& spot, Stamp at) {
  find(spot, at);
  open(spot);
}

// An expired key is removed first, so that the following write finds nothing.
void State::find(Spot& spot, Stamp at) {
  if (has_quota_ && due_.next() <= at) {
    make_room(spot.keyspace, at);
  }
  spot.place = table_.locate(spot.key.view());
  if (!spot.place.found()) {
    return;
  }
  read(spot);
  if (spot.item.expires <= at && !MUTANT(ended_keys_are_found)) {
    remove(spot, Change::Kind::kExpire);
  }
}

// Before: there is a record at the spot's place.
void State::read(Spot& spot) {
  const bool is_record = parse_key_record(table_.record(spot.place), spot);
  ASSERT(is_record);
}

void State::open(Spot& spot) {
  if (spot.is_packed && spot.unpacked.empty()) {
    work_ += spot.item.value_bytes;
    spot.item = opened(spot, spot.unpacked);
  }
}

Item State::opened(const KeyRecord& record, std::string& unpacked) {
  Item item = record.item;
  if (record.is_packed) {
    unpacked.clear();
    const bool is_whole = unpack(record.stored, static_cast<size_t>(item.value_bytes), unpacked);
    ASSERT(is_whole, "write() has packed it");
    item.value = unpacked;
  }
  return item;
}

// Returns true if the value should be compressed; then packed_ holds the result.
bool State::packs(KeyspaceId keyspace, std::string_view value) {
  const auto space = spaces_.find(keyspace);
  const uint64_t above = space == spaces_.end() ? limits::kKvCompressAboveDefault
                                                : space->second.record.compress_above;
  if (above == 0 || value.size() < above || value.size() > limits::kKvCompressBytesMax) {
    return false;
  }
  work_ += kPackingWork * value.size();
  return pack(value, packed_);
}

void State::record(const History::Entry& entry) {
  if (!redis_->is_trying()) {
    history_.append(entry);
  }
}

// Before: `value` does not point into the table. The spot has the previous state of the key.
Written State::write(Spot& spot, std::string_view value, Stamp expires, redis::Type type) {
  const Item& before = spot.item;
  const bool is_string = type == redis::Type::kString;
  redis::Head head;
  const bool is_valid = is_string || redis::parse_head(value, head);
  ASSERT(is_valid);
  const redis::Head old_head = RedisPart::head_of(spot);
  news_ += !is_string && (type == redis::Type::kStream || type != before.type) ? 1 : 0;
  ++revision_;
  work_ += value.size() + spot.stored.size() / kRemovedPerWork;
  const uint64_t version = before.version + 1;
  const bool is_packed = is_string && packs(spot.keyspace, value);
  const std::string_view stored = is_packed ? packed_ : value;
  record({.keyspace = spot.keyspace,
          .change = {.kind = Change::Kind::kPut,
                     .revision = revision_,
                     .key = spot.name,
                     .value = stored,
                     .version = version,
                     .previous = before.is_collection() ? std::string_view() : spot.stored,
                     .had_previous = before.found() && !before.is_collection(),
                     .type = type},
          .packed = {is_packed ? value.size() : 0, spot.is_packed ? before.value_bytes : 0},
          .at = at_,
          .expires = expires});
  set_due(spot.key.view(), before.expires, expires);
  const auto grown = static_cast<int64_t>(value.size() + head.bytes - before.value_bytes);
  const auto saved = static_cast<int64_t>(value.size() - stored.size()) - spot.saved();
  const int64_t ending = has_end(expires) - has_end(before.expires);
  if (before.found()) {
    count(spot.keyspace, {0, grown, saved, ending});
  } else {
    count(spot.keyspace, {1, grown + static_cast<int64_t>(spot.name.size()), saved, ending});
  }
  KeyHeader header(before.found() ? before.created : revision_, revision_, version, expires);
  if (is_packed) {
    header.set_packed(value.size());
  }
  header.set_type(type);
  plan_entries(spot, is_string ? value : std::string_view());
  table_.put(spot.place, {header.view(), stored});
  keep_entries();
  if (old_head.id != head.id) {
    redis_->drop_rows(old_head);
  }
  redis_->note_use(spot.key.view(), at_);
  return {.revision = revision_, .version = version, .value_bytes = value.size(), .previous = {}};
}

// After: the spot is empty.
void State::remove(Spot& spot, Change::Kind kind, bool keeps_rows) {
  ASSERT(spot.place.found());
  const redis::Head head = RedisPart::head_of(spot);
  const bool was_string = !spot.item.is_collection();
  news_ += spot.item.type == redis::Type::kStream ? 1 : 0;
  ++revision_;
  work_ += spot.stored.size() / kRemovedPerWork;
  record({.keyspace = spot.keyspace,
          .change = {.kind = kind,
                     .revision = revision_,
                     .key = spot.name,
                     .previous = was_string ? spot.stored : std::string_view(),
                     .had_previous = was_string},
          .packed = {0, spot.is_packed ? spot.item.value_bytes : 0},
          .at = at_});
  set_due(spot.key.view(), spot.item.expires, Stamp::never());
  count(spot.keyspace, {-1, -static_cast<int64_t>(spot.name.size() + spot.item.value_bytes),
                        -spot.saved(), -has_end(spot.item.expires)});
  plan_entries(spot, std::nullopt);
  table_.erase(spot.place);
  keep_entries();
  if (!keeps_rows || MUTANT(rows_are_swept_early)) {
    redis_->drop_rows(head);
  }
  if (kind == Change::Kind::kExpire) {
    redis_->notify(redis::Event::kExpired, "expired", spot);
  }
  spot.item = {};
  spot.stored = {};
  spot.is_packed = false;
  spot.unpacked.clear();
  spot.place = table_.locate(spot.key.view());
}

bool State::touch(Spot& spot, Stamp expires, Touch::When when) {
  const Item& item = spot.item;
  if (!touch_applies(when, item.expires, expires)) {
    return false;
  }
  if (expires <= at_) {
    remove(spot, Change::Kind::kExpire);  // now, so that nobody counts it any more
    return true;
  }
  if (item.expires == expires) {
    return expires != Stamp::never();  // nothing to persist is not a success
  }
  work_ += spot.stored.size();
  scratch_.assign(spot.stored);
  set_due(spot.key.view(), item.expires, expires);
  count(spot.keyspace, {.expiring = has_end(expires) - has_end(item.expires)});
  KeyHeader header(item.created, item.modified, item.version, expires);
  if (spot.is_packed) {
    header.set_packed(item.value_bytes);
  }
  header.set_type(item.type);
  table_.put(spot.place, {header.view(), scratch_});
  note(spot.keyspace, {.kind = Change::Kind::kTouch, .key = spot.name, .version = item.version},
       expires);
  return true;
}

void State::note(KeyspaceId keyspace, Change change, Stamp expires) {
  change.revision = ++revision_;
  record({.keyspace = keyspace, .change = change, .at = at_, .expires = expires});
}

void State::set_due(std::string_view table_key, Stamp before, Stamp after) {
  if (before == after) {
    return;
  }
  if (before != Stamp::never()) {
    due_.remove(before, table_key);
  }
  if (after != Stamp::never()) {
    due_.add(after, table_key);
  }
}

// Counts what the operations of a command answer together.
Status State::take_room(size_t bytes) {
  if (kept_bytes_ + bytes > limits::kRequestBytesMax / 2) {
    return Status(Code::kTooLarge, "the response would be too large; ask for fewer keys");
  }
  kept_bytes_ += bytes;
  return Status::success();
}

// Makes a copy that stays valid while the rest of the command makes changes.
Status State::keep_item(Item item, Item& kept) {
  RETURN_IF_ERROR(take_room(item.value.size()));
  item.value = kept_.emplace_back(item.value);
  kept = item;
  return Status::success();
}

Answer State::run(const Put& command, const Moment& moment) {
  Written written;
  RETURN_IF_ERROR(put(command, moment, written));
  return written;
}

Status State::put(const Put& command, const Moment& moment, Written& written) {
  Spot spot(command.keyspace, command.key);
  find(spot, moment.at);
  if (command.with_previous && spot.item.is_collection()) {
    return wrong_kind();
  }
  if (command.with_previous || command.condition.kind == Condition::Kind::kValue) {
    open(spot);
  }
  RETURN_IF_ERROR(check_condition(command.condition, spot.item));
  RETURN_IF_ERROR(check_write(spot, command.value, moment.at));
  Item previous;
  if (command.with_previous && spot.item.found()) {
    RETURN_IF_ERROR(keep_item(spot.item, previous));
  }
  written = write(spot, command.value, command.lifetime.end(moment.at, spot.item.expires));
  written.previous = previous;
  redis_->notify_put(spot, command.lifetime.kind() >= Lifetime::Kind::kFor);
  return Status::success();
}

Answer State::run(const Delete& command, const Moment& moment) {
  Spot spot(command.keyspace, command.key);
  find(spot, moment.at);
  if (command.with_previous && spot.item.is_collection()) {
    return wrong_kind();
  }
  if (command.with_previous || command.condition.kind == Condition::Kind::kValue) {
    open(spot);
  }
  RETURN_IF_ERROR(check_condition(command.condition, spot.item));
  Removed removed;
  if (spot.item.found()) {
    if (command.with_previous) {
      RETURN_IF_ERROR(keep_item(spot.item, removed.previous));
    }
    remove(spot, Change::Kind::kDelete);
    redis_->notify(redis::Event::kGeneric, "del", spot);
    removed.count = 1;
  }
  removed.revision = revision_;
  return removed;
}

Answer State::run(const Touch& command, const Moment& moment) {
  Spot spot(command.keyspace, command.key);
  find(spot, moment.at);
  if (!spot.item.found()) {
    return Status(Code::kNotFound, "no such key");
  }
  const Stamp expires = command.lifetime.end(moment.at, spot.item.expires);
  const bool is_new = touch(spot, expires, command.when);
  return Touched{.count = is_new ? 1u : 0u, .expires = is_new ? expires : spot.item.expires};
}

Answer State::run(const Increment& command, const Moment& moment) {
  Spot spot(command.keyspace, command.key);
  RETURN_IF_ERROR(look_for_string(spot, moment.at));
  int64_t value = 0;
  if (spot.item.found() && !parse_whole(spot.item.value, value)) {
    return Status(Code::kPreconditionFailed, "value is not an integer or out of range");
  }
  if (__builtin_add_overflow(value, command.delta, &value)) {
    return Status(Code::kPreconditionFailed, "increment or decrement would overflow");
  }
  char text[24];
  const auto end = std::to_chars(text, text + sizeof(text), value).ptr;
  const std::string_view digits(text, static_cast<size_t>(end - text));
  RETURN_IF_ERROR(check_write(spot, digits, moment.at));
  const Stamp expires = command.lifetime.end(moment.at, spot.item.expires);
  const Written written = write(spot, digits, expires);
  return Counted{.value = value, .revision = written.revision, .version = written.version};
}

Status State::look_for_string(Spot& spot, Stamp at) {
  look(spot, at);
  return spot.item.is_collection() ? wrong_kind() : Status::success();
}

Answer State::write_grown(Spot& spot, Stamp at) {
  RETURN_IF_ERROR(check_write(spot, scratch_, at));
  return write(spot, scratch_, spot.item.expires);
}

// Before: check_many() has accepted the item.
Written State::write(KeyspaceId keyspace, const PutMany::Item& item, Stamp at) {
  Spot spot(keyspace, item.key);
  find(spot, at);
  const Written written = write(spot, item.value, item.lifetime.end(at, spot.item.expires));
  redis_->notify_put(spot, item.lifetime.kind() >= Lifetime::Kind::kFor);
  return written;
}

Answer State::run(const PutMany& command, const Moment& moment) {
  RETURN_IF_ERROR(check_many(command, moment.at));
  // Each key is in memory that no other one has touched, so several are prefetched at a time.
  constexpr size_t kFar = 8;
  constexpr size_t kNear = 4;
  std::array<uint64_t, kFar> hashes{};
  const size_t count = command.items.size() - (MUTANT(batch_drops_its_last_item) ? 1 : 0);
  for (size_t at = 0, begun = 0; at < count; ++at) {
    for (; begun < std::min(count, at + kFar); ++begun) {
      const TableKey key(command.keyspace, RecordKind::kKey, command.items[begun].key);
      hashes[begun % kFar] = table_.prefetch(key.view());
    }
    if (at + kNear < begun) {
      table_.prefetch_entry(hashes[(at + kNear) % kFar]);
    }
    (void)write(command.keyspace, command.items[at], moment.at);
  }
  return Stored{.count = command.items.size(), .revision = revision_};
}

Answer State::run(const DeleteMany& command, const Moment& moment) {
  Removed removed;
  for (const std::string_view key : command.keys) {
    Spot spot(command.keyspace, key);
    find(spot, moment.at);
    if (spot.item.found()) {
      remove(spot, Change::Kind::kDelete);
      redis_->notify(redis::Event::kGeneric, "del", spot);
      ++removed.count;
    }
  }
  removed.revision = revision_;
  return removed;
}

Answer State::run(const TouchMany& command, const Moment& moment) {
  Touched touched;
  for (const std::string_view key : command.keys) {
    Spot spot(command.keyspace, key);
    find(spot, moment.at);
    if (spot.item.found()) {
      const Stamp expires = command.lifetime.end(moment.at, spot.item.expires);
      touched.count += touch(spot, expires, Touch::When::kAlways) ? 1 : 0;
      touched.expires = expires;
    }
  }
  return touched;
}

Answer State::run(const DeleteRange& command, const Moment& moment) {
  const uint64_t most = bounded(command.limit, limits::kBatchItemsMax);
  const TableKey begin(command.keyspace, RecordKind::kKey, command.range.begin);
  Removed removed;
  for (uint64_t passed = 0;; ++passed) {
    const Table::Cursor first = table_.at_or_after(begin.view());
    if (!first.valid() || !first.key().starts_with(begin.prefix())) {
      break;
    }
    const std::string name(first.key().substr(begin.prefix().size()));
    if (!command.range.end.empty() && name >= command.range.end) {
      break;
    }
    if (passed == most || work_ >= limits::kKvWorkBytesMax) {
      removed.more = true;
      break;
    }
    Spot spot(command.keyspace, name);
    find(spot, moment.at);
    if (spot.item.found()) {
      remove(spot, Change::Kind::kDelete);
      ++removed.count;
    }
  }
  removed.revision = revision_;
  return removed;
}

}  // namespace quorate::service::kv
