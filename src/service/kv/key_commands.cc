// SPDX-License-Identifier: Apache-2.0
#include "service/kv/key_commands.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <set>

#include "base/limits.h"
#include "base/mutant.h"
#include "state/decimal.h"

namespace quorate::service::kv {
namespace {

Status check_condition(const Condition& condition, const Item& item) {
  switch (condition.kind) {
    case Condition::Kind::kNone: break;
    case Condition::Kind::kAbsent:
      return item.found() ? Status(Code::kAlreadyExists, "the key exists") : Status();
    case Condition::Kind::kPresent: return item.found() ? Status() : Status(Reason::kNoSuchKey);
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

}  // namespace

// ---- one key ------------------------------------------------------------------------------------

Answer KeyCommands::run(const Put& command, const Moment& moment) {
  Written written;
  RETURN_IF_ERROR(put(command, moment, written));
  return written;
}

Status KeyCommands::put(const Put& command, const Moment& moment, Written& written) {
  Spot spot(command.keyspace, command.key);
  RETURN_IF_ERROR(find_if(spot, command.condition, command.with_previous, moment.at));
  RETURN_IF_ERROR(keys_.check_write(spot, command.value, moment.at));
  if (command.with_previous && spot.item.found()) {
    RETURN_IF_ERROR(keep_item(spot.item, written.previous));
  }
  // The revision is read before the write, because its notifications have revisions of their own.
  written.revision = revision().next();
  written.version = spot.item.version + 1;
  written.value_bytes = command.value.size();
  write(spot, command.value, command.lifetime, moment.at);
  return Status::success();
}

// Finds a key for a write with a condition. A compressed value is only opened if it is needed.
inline Status KeyCommands::find_if(Spot& spot, const Condition& condition, bool with_previous,
                                   Stamp at) {
  keys_.find(spot, at);
  if (with_previous && spot.item.is_collection()) {
    return Status(Reason::kWrongType);
  }
  if (with_previous || condition.kind == Condition::Kind::kValue) {
    keys_.open(spot);
  }
  return condition.kind == Condition::Kind::kNone ? Status::success()
                                                  : check_condition(condition, spot.item);
}

// Sends the notifications that a SET of Redis would send.
inline void KeyCommands::write(Spot& spot, std::string_view value, const Lifetime& lifetime,
                               Stamp at) {
  keys_.write(spot, value, lifetime.end(at, spot.item.expires));
  if (!keys_.has_listeners()) {
    return;
  }
  if (!spot.item.found()) {
    keys_.notify(redis::Event::kNew, "new", spot);
  }
  keys_.notify(redis::Event::kString, "set", spot);
  if (lifetime.kind() >= Lifetime::Kind::kFor) {
    keys_.notify(redis::Event::kGeneric, "expire", spot);
  }
}

void KeyCommands::remove(Spot& spot) {
  keys_.remove(spot, Change::Kind::kDelete);
  keys_.notify(redis::Event::kGeneric, "del", spot);
}

// Makes a copy that stays valid while the rest of the command makes changes. The copies of all
// operations of a command have one limit.
Status KeyCommands::keep_item(Item item, Item& kept) {
  if (kept_bytes_ + item.value.size() > limits::kRequestBytesMax / 2) {
    return Status(Code::kTooLarge, "the response would be too large; ask for fewer keys");
  }
  kept_bytes_ += item.value.size();
  item.value = kept_.emplace_back(item.value);
  kept = item;
  return Status::success();
}

Answer KeyCommands::run(const Delete& command, const Moment& moment) {
  Spot spot(command.keyspace, command.key);
  RETURN_IF_ERROR(find_if(spot, command.condition, command.with_previous, moment.at));
  Removed removed;
  if (spot.item.found()) {
    if (command.with_previous) {
      RETURN_IF_ERROR(keep_item(spot.item, removed.previous));
    }
    remove(spot);
    removed.count = 1;
  }
  removed.revision = revision();
  return removed;
}

Answer KeyCommands::run(const Touch& command, const Moment& moment) {
  Spot spot(command.keyspace, command.key);
  keys_.find(spot, moment.at);
  if (!spot.item.found()) {
    return Status(Reason::kNoSuchKey);
  }
  const Stamp expires = command.lifetime.end(moment.at, spot.item.expires);
  const bool is_new = keys_.touch(spot, expires, command.when);
  return Touched{.count = is_new ? 1u : 0u, .expires = is_new ? expires : spot.item.expires};
}

Answer KeyCommands::run(const Increment& command, const Moment& moment) {
  Spot spot(command.keyspace, command.key);
  RETURN_IF_ERROR(find_string(spot, moment.at));
  const Result<int64_t> sum = add_whole(spot.item.found() ? spot.item.value : "0", command.delta);
  RETURN_IF_ERROR(sum);
  const int64_t value = *sum;
  char text[24];
  const auto end = std::to_chars(text, text + sizeof(text), value).ptr;
  const std::string_view digits(text, static_cast<size_t>(end - text));
  RETURN_IF_ERROR(keys_.check_write(spot, digits, moment.at));
  const Stamp expires = command.lifetime.end(moment.at, spot.item.expires);
  keys_.write(spot, digits, expires);
  return Counted{.value = value, .revision = revision(), .version = spot.item.version + 1};
}

Status KeyCommands::find_string(Spot& spot, Stamp at) {
  keys_.find(spot, at);
  keys_.open(spot);
  return spot.item.is_collection() ? Status(Reason::kWrongType) : Status::success();
}

Answer KeyCommands::write_grown(Spot& spot, Stamp at) {
  RETURN_IF_ERROR(keys_.check_write(spot, grown_, at));
  keys_.write(spot, grown_, spot.item.expires);
  return Written{
      .revision = revision(), .version = spot.item.version + 1, .value_bytes = grown_.size()};
}

// ---- many keys ----------------------------------------------------------------------------------

Answer KeyCommands::run(const PutMany& command, const Moment& moment) {
  RETURN_IF_ERROR(check_many(command, moment.at));
  // Each key is in memory that no other one has touched, so several are prefetched at a time.
  constexpr size_t kFar = 8;
  constexpr size_t kNear = 4;
  std::array<uint64_t, kFar> hashes{};
  const size_t count = command.items.size() - (MUTANT(batch_drops_its_last_item) ? 1 : 0);
  for (size_t at = 0, begun = 0; at < count; ++at) {
    for (; begun < std::min(count, at + kFar); ++begun) {
      const TableKey key(command.keyspace, RecordKind::kKey, command.items[begun].key);
      hashes[begun % kFar] = keys_.table().prefetch(key.view());
    }
    if (at + kNear < begun) {
      keys_.table().prefetch_entry(hashes[(at + kNear) % kFar]);
    }
    const PutMany::Item& item = command.items[at];
    Spot spot(command.keyspace, item.key);
    keys_.find(spot, moment.at);
    write(spot, item.value, item.lifetime, moment.at);
  }
  return Stored{.count = command.items.size(), .revision = revision()};
}

// The batch is applied all or nothing, so every item is checked before the first is written. A key
// that occurs twice in the batch counts once against the quota, with its last value.
Status KeyCommands::check_many(const PutMany& command, Stamp at) {
  uint64_t keys = 0;
  int64_t bytes = 0;
  const bool is_limited = keys_.spaces().has_quota(command.keyspace);
  const bool surely_fits = keys_.table().bytes() + limits::kRequestBytesMax <= limits::kKvBytesMax;
  // Without a condition or a limit nearby, all keys count as new, which saves their lookups.
  const bool looks = command.if_all_absent || is_limited || !surely_fits;
  std::set<std::string_view> seen;
  for (size_t at_item = command.items.size(); at_item > 0; --at_item) {
    const PutMany::Item& item = command.items[at_item - 1];
    if (is_limited && !seen.insert(item.key).second) {
      continue;
    }
    ++keys;
    bytes += static_cast<int64_t>(item.key.size() + item.value.size());
    if (!looks) {
      continue;
    }
    Spot spot(command.keyspace, item.key);
    keys_.find(spot, at);
    if (!spot.item.found()) {
      continue;
    }
    if (command.if_all_absent) {
      return Status(Code::kAlreadyExists, "one of the keys exists");
    }
    --keys;
    bytes -= static_cast<int64_t>(item.key.size() + spot.item.value_bytes);
  }
  RETURN_IF_ERROR(keys_.spaces().check_room(command.keyspace, keys, bytes));
  return keys_.indexes().check_unique(command, at);
}

Answer KeyCommands::run(const DeleteMany& command, const Moment& moment) {
  Removed removed;
  for (const std::string_view key : command.keys) {
    Spot spot(command.keyspace, key);
    keys_.find(spot, moment.at);
    if (spot.item.found()) {
      remove(spot);
      ++removed.count;
    }
  }
  removed.revision = revision();
  return removed;
}

Answer KeyCommands::run(const TouchMany& command, const Moment& moment) {
  Touched touched;
  for (const std::string_view key : command.keys) {
    Spot spot(command.keyspace, key);
    keys_.find(spot, moment.at);
    if (spot.item.found()) {
      const Stamp expires = command.lifetime.end(moment.at, spot.item.expires);
      touched.count += keys_.touch(spot, expires, Touch::When::kAlways) ? 1 : 0;
      touched.expires = expires;
    }
  }
  return touched;
}

Answer KeyCommands::run(const DeleteRange& command, const Moment& moment) {
  const uint64_t most = bounded(command.limit, limits::kBatchItemsMax);
  const TableKey begin(command.keyspace, RecordKind::kKey, command.range.begin);
  Removed removed;
  for (uint64_t passed = 0;; ++passed) {
    // Each removal invalidates the cursor. An expired key is removed, too, but does not count.
    const Table::Cursor first = keys_.table().at_or_after(begin.view());
    if (!first.valid() || !first.key().starts_with(begin.prefix())) {
      break;
    }
    const std::string name(first.key().substr(begin.prefix().size()));
    if (!command.range.end.empty() && name >= command.range.end) {
      break;
    }
    if (passed == most || keys_.must_stop()) {
      removed.more = true;
      break;
    }
    Spot spot(command.keyspace, name);
    keys_.find(spot, moment.at);
    if (spot.item.found()) {
      keys_.remove(spot, Change::Kind::kDelete);
      ++removed.count;
    }
  }
  removed.revision = revision();
  return removed;
}

Answer KeyCommands::run(const ExpireDue& command, const Moment& moment) {
  const Stamp through = std::min(command.through, moment.at);
  const uint64_t most = std::min<uint64_t>(command.limit, limits::kExpireItemsMax);
  Expired expired;
  while (expired.count < most && keys_.next_expiry() != Stamp::never() && !keys_.must_stop() &&
         (keys_.next_expiry() <= through || MUTANT(ttl_ignores_stamp_order))) {
    keys_.expire_first();
    ++expired.count;
  }
  return expired;
}

}  // namespace quorate::service::kv
