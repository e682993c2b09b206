// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/key_command_executor.h"

#include <algorithm>
#include <array>
#include <map>
#include <set>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/text.h"
#include "redis/messages.h"

namespace quorate::kv {

// ---- one key ------------------------------------------------------------------------------------

Answer KeyCommandExecutor::run(const Put& command, const ApplyContext& context) {
  PutResult put_result;
  RETURN_IF_ERROR(put(command, context, put_result));
  return put_result;
}

Status KeyCommandExecutor::put(const Put& command, const ApplyContext& context,
                               PutResult& put_result) {
  KeyHandle handle(command.keyspace, command.key);
  RETURN_IF_ERROR(
      find_and_check_condition(handle, command.condition, command.with_previous, context.at));
  RETURN_IF_ERROR(keys_.check_write(handle, command.value, context.at));
  if (command.with_previous && handle.item.found()) {
    put_result.previous = handle.item;
    put_result.previous.value = previous_value_.assign(handle.item.value);
  }
  // Compute the write's revision before the write. Afterwards the group's revision may be higher,
  // because each keyspace notification increments it too.
  put_result.revision = revision().next();
  put_result.version = handle.item.version + 1;
  put_result.value_bytes = command.value.size();
  write(handle, command.value, command.expiration, context.at);
  return Status::success();
}

// Finds a key for a conditional write. A compressed value is only decompressed if it is needed.
inline Status KeyCommandExecutor::find_and_check_condition(KeyHandle& handle,
                                                           const WriteCondition& condition,
                                                           bool with_previous, Stamp at) {
  keys_.find(handle, at);
  if (with_previous && handle.item.is_collection()) {
    return Status(Reason::kWrongType);
  }
  if (with_previous || condition.kind == WriteCondition::Kind::kValue) {
    keys_.load_value(handle);
  }
  if (condition.kind == WriteCondition::Kind::kNone) {
    return Status::success();
  }
  return condition.check(handle.item.as_redis_key());
}

// Writes the key, and sends the same keyspace notifications as a Redis SET.
inline void KeyCommandExecutor::write(KeyHandle& handle, std::string_view value,
                                      const Expiration& expiration, Stamp at) {
  keys_.write(handle, value, expiration.expiry_time(at, handle.item.expires));
  if (!keys_.has_subscribers()) {
    return;
  }
  if (!handle.item.found()) {
    keys_.notify(redis::KeyspaceEventClass::kNew, "new", handle);
  }
  keys_.notify(redis::KeyspaceEventClass::kString, "set", handle);
  if (expiration.kind() >= Expiration::Kind::kRelativeTtl) {
    keys_.notify(redis::KeyspaceEventClass::kGeneric, "expire", handle);
  }
}

// ---- many keys ----------------------------------------------------------------------------------

Answer KeyCommandExecutor::run(const PutMany& command, const ApplyContext& context) {
  RETURN_IF_ERROR(check_work(command, context.at));
  RETURN_IF_ERROR(check_put_many(command, context));
  // Looking up a key misses the CPU cache twice. So prefetch the hash slot of the key that is
  // kFarPrefetchGap items ahead, and the table entry of the key that is kNearPrefetchGap items
  // ahead.
  constexpr size_t kFarPrefetchGap = 8;
  constexpr size_t kNearPrefetchGap = 4;
  std::array<uint64_t, kFarPrefetchGap> hashes{};
  const size_t count = command.items.size() - (MUTANT(batch_drops_its_last_item) ? 1 : 0);
  for (size_t at = 0, prefetched = 0; at < count; ++at) {
    for (; prefetched < std::min(count, at + kFarPrefetchGap); ++prefetched) {
      const TableKey key(command.keyspace, RecordKind::kKey, command.items[prefetched].key);
      hashes[prefetched % kFarPrefetchGap] = keys_.table().prefetch(key.view());
    }
    if (at + kNearPrefetchGap < prefetched) {
      keys_.table().prefetch_entry(hashes[(at + kNearPrefetchGap) % kFarPrefetchGap]);
    }
    const PutMany::Item& item = command.items[at];
    KeyHandle handle(command.keyspace, item.key);
    find_item(handle, context);
    write(handle, item.value, item.expiration, context.at);
  }
  return PutManyResult{.count = command.items.size(), .revision = revision()};
}

// The batch is applied all or nothing, so every item is checked before the first is written. A key
// that occurs twice in the batch counts once against the quota, with its last value.
Status KeyCommandExecutor::check_put_many(const PutMany& command, const ApplyContext& context) {
  uint64_t keys = 0;
  int64_t bytes = 0;
  const bool has_quota = keys_.keyspaces().has_quota(command.keyspace);
  const bool is_far_below_size_limit =
      nominal_bytes(keys_.table()) + limits::kRequestBytesMax <= kNominalBytesMax;
  // The size check may count every key as new, which saves a lookup per key. Lookups are only
  // needed if if_all_absent is set, the keyspace has a quota, or the table is nearly full.
  const bool needs_lookup = command.if_all_absent || has_quota || !is_far_below_size_limit;
  std::set<std::string_view> seen;
  for (size_t item_index = command.items.size(); item_index > 0; --item_index) {
    const PutMany::Item& item = command.items[item_index - 1];
    if (has_quota && !seen.insert(item.key).second) {
      continue;
    }
    ++keys;
    bytes += static_cast<int64_t>(item.key.size() + item.value.size());
    if (!needs_lookup) {
      continue;
    }
    KeyHandle handle(command.keyspace, item.key);
    find_item(handle, context);
    if (!handle.item.found()) {
      continue;
    }
    if (command.if_all_absent) {
      return Status(Code::kAlreadyExists, "one of the keys exists");
    }
    --keys;
    bytes -= static_cast<int64_t>(item.key.size() + handle.item.value_bytes);
  }
  RETURN_IF_ERROR(keys_.check_quota(command.keyspace, keys, bytes, context.at));
  return keys_.indexes().check_unique(command, context);
}

// Finds one of the many keys of a command. Such a command cannot be aborted, but it yields if its
// keys are expensive: each may have 16 index entries, and in a keyspace with a quota, each lookup
// may remove a thousand expired keys.
void KeyCommandExecutor::find_item(KeyHandle& handle, const ApplyContext& context) {
  if (context.yielder != nullptr &&
      (!keys_.indexes().empty() ||
       (keys_.next_expiry() <= context.at && keys_.keyspaces().has_quota(handle.keyspace)))) {
    (void)context.yielder->maybe_yield();
  }
  if (keys_.is_work_limit_reached()) {
    keys_.find_without_cleanup(handle, context.at);
  } else {
    keys_.find(handle, context.at);
  }
}

// Refuses a batch that would block the event loop for too long. A PutMany cannot be rolled back
// halfway, so its work is estimated in advance. Usually the request size
// limit already bounds the work. The estimate is only needed if indexes must parse the values, or
// if the batch may overwrite a lot of data.
Status KeyCommandExecutor::check_work(const PutMany& command, Stamp at) const {
  const uint64_t parsing_work_per_byte =
      kIndexingWorkPerByte * keys_.indexes().indexes_of(command.keyspace).size();
  const uint64_t replaced_bytes_max =
      std::min<uint64_t>(keys_.table().bytes(), command.items.size() * limits::kValueBytesMax);
  if (command.items.size() <= 1 ||
      (parsing_work_per_byte == 0 &&
       replaced_bytes_max / kRemovedBytesPerWork <= limits::kKvWorkBytesMax / 2)) {
    return Status::success();
  }
  static_assert(kLargeValueWorkPerByte == 1 + kCompressWorkPerByte,
                "a large value must cost as much as a compressed one");
  constexpr uint64_t kLargeItemBytes = 1024;
  uint64_t work = 0;
  std::map<std::string_view, uint64_t> sizes;  // a key may occur more than once
  for (const PutMany::Item& item : command.items) {
    const auto [size, is_first] = sizes.try_emplace(item.key);
    if (is_first) {
      size->second = keys_.read(command.keyspace, item.key, at, false).logical_bytes;
    }
    const uint64_t bytes = item.value.size();
    work += bytes * (bytes >= kLargeItemBytes ? kLargeValueWorkPerByte : 1) +
            size->second / kRemovedBytesPerWork + parsing_work_per_byte * (size->second + bytes);
    size->second = bytes;
  }
  if (work > limits::kKvWorkBytesMax) {
    return Status(Code::kTooLarge,
                  "the command would write or copy too much at once; do it in several steps");
  }
  if (keys_.work() + work > limits::kKvEntryWorkBytesMax) {
    return Status(Reason::kOverloaded);
  }
  return Status::success();
}

namespace {

// Copies the names of the first few keys from `begin` on, in descending order, and prefetches their
// hash buckets. A removal invalidates every cursor, so this saves a search for each key.
void read_and_prefetch_keys(const Table& table, const TableKey& begin,
                            std::vector<std::string>& names) {
  constexpr size_t kPrefetchKeysMax = 16;
  for (Table::Cursor at = table.at_or_after(begin.view());
       names.size() < kPrefetchKeysMax && at.valid() && at.key().starts_with(begin.prefix());
       at.next()) {
    (void)table.prefetch(at.key());
    names.emplace_back(at.key().substr(begin.prefix().size()));
  }
  std::ranges::reverse(names);
}

}  // namespace

Answer KeyCommandExecutor::run(const DeleteRange& command, const ApplyContext& context) {
  const uint64_t max = effective_limit(command.limit, limits::kBatchItemsMax);
  const TableKey begin(command.keyspace, RecordKind::kKey, command.range.begin);
  DeleteResult removed;
  std::vector<std::string> names;
  for (uint64_t visited = 0;; ++visited, names.pop_back()) {
    if (names.empty()) {
      read_and_prefetch_keys(keys_.table(), begin, names);
    }
    if (names.empty()) {
      break;
    }
    const std::string& name = names.back();
    if (!command.range.end.empty() && name >= command.range.end) {
      break;
    }
    if (visited == max || keys_.is_work_limit_reached()) {
      removed.more = true;
      break;
    }
    keys_.charge_bulk_removal();
    // The lookup removes a key that has expired, and such a key does not count as deleted.
    KeyHandle handle(command.keyspace, name);
    find_item(handle, context);
    if (handle.item.found()) {
      keys_.remove(handle, Change::Kind::kDelete);
      if (!command.is_flush) {
        keys_.notify(redis::KeyspaceEventClass::kGeneric, "del", handle);
      }
      ++removed.count;
    }
  }
  const std::string_view end = removed.more ? std::string_view(names.back()) : command.range.end;
  keys_.drop_unacked_pops(command.keyspace, {command.range.begin, end});
  removed.revision = revision();
  return removed;
}

Answer KeyCommandExecutor::run(const ExpireDue& command, const ApplyContext& context) {
  const Stamp through = std::min(command.cutoff_time, context.at);
  const uint64_t max = std::min<uint64_t>(command.limit, limits::kExpireItemsMax);
  ExpireResult expired;
  uint64_t requeued = 0;
  while (expired.count < max && expired.count + requeued < limits::kExpireItemsMax &&
         keys_.next_expiry() != Stamp::never() && !keys_.is_work_limit_reached() &&
         (keys_.next_expiry() <= through || MUTANT(ttl_ignores_stamp_order))) {
    if (keys_.expire_earliest()) {
      ++expired.count;
    } else {
      ++requeued;
    }
    if (context.yielder != nullptr && !keys_.indexes().empty()) {
      (void)context.yielder->maybe_yield();  // an index has to parse the removed value
    }
  }
  return expired;
}

// The functions below check preconditions: the comparisons of a transaction, and fencing tokens.
// For each lock and keyspace, a table record (the fence mark) stores the largest token seen so far.
// Like a key, this record is included in snapshots and in the digest, and can expire.
namespace {

template <class T>
bool relation_holds(Compare::Relation relation, const T& left, const T& right) {
  switch (relation) {
    case Compare::Relation::kEqual: return left == right;
    case Compare::Relation::kNotEqual: return left != right;
    case Compare::Relation::kLess: return left < right;
    case Compare::Relation::kGreater: return left > right;
  }
  return false;
}

std::string fence_watermark_key(KeyspaceId keyspace, const Fence& fence) {
  return std::string(
      TableKey(keyspace, RecordKind::kKeyspaceMeta, kFenceTag + watermark_name(fence)).view());
}

}  // namespace

// ---- compares -----------------------------------------------------------------------------------

bool compare_holds(const KeyStore& keys, const Compare& compare, KeyspaceId keyspace, Stamp at) {
  const KeyRecord record =
      keys.read(keyspace, compare.key, at, compare.property == Compare::Property::kValue);
  const Item& item = record.item;
  switch (compare.property) {
    case Compare::Property::kVersion:
      return relation_holds(compare.relation, item.version, compare.number);
    case Compare::Property::kCreated:
      return relation_holds(compare.relation, item.created.value(), compare.number);
    case Compare::Property::kModified:
      return relation_holds(compare.relation, item.modified.value(), compare.number);
    case Compare::Property::kExpiryTime:
      return relation_holds(compare.relation, item.expiry_micros(), compare.number);
    case Compare::Property::kValue: break;
  }
  std::string decompressed;
  if (item.found() && !item.is_collection()) {
    return relation_holds(compare.relation, item_with_value(record, decompressed).value,
                          compare.value);
  }
  return compare.relation == Compare::Relation::kNotEqual;
}

// ---- fences -------------------------------------------------------------------------------------

namespace {

// The fences of write-back caches belong to the cluster, so the setting does not apply to them.
Duration fence_lifetime(const KeyStore& keys, KeyspaceId keyspace, const Fence& fence) {
  const std::string key = redis::meta_rows_prefix(parent_keyspace(keyspace).value()) +
                          static_cast<char>(redis::MetaRowKind::kSettings) +
                          std::string(redis::kFenceTtlSetting);
  uint32_t seconds = 0;
  if (fence.domain == kCacheFenceDomain ||
      !parse_whole_number(keys.table().find(key).value_or(""), seconds)) {
    return kFenceLifetimeDefault;
  }
  return Duration::seconds(seconds);
}

// From this format level on, a fence covers all databases of a keyspace, and is recorded in
// database 0. Before, some commands recorded it in their own database. Those records remain until
// they expire.
constexpr uint8_t kKeyspaceFenceLevel = 5;

Status check_fences_of_databases(const KeyStore& keys, KeyspaceId parent, const Fence& fence,
                                 const ApplyContext& context) {
  for (redis::DbIndex db = 1; db < redis::kDatabaseCount; ++db) {
    if (const auto record =
            keys.table().find(fence_watermark_key(keyspace_of(parent, db), fence))) {
      RETURN_IF_ERROR(check_fence(fence, watermark_of(*record), context, kFenceLifetimeDefault));
    }
  }
  return Status::success();
}

}  // namespace

Status check_and_record_fence(KeyStore& keys, KeyspaceId keyspace, const Fence& fence,
                              const ApplyContext& context) {
  RETURN_IF_ERROR(keys.keyspaces().check_not_dropped(keyspace));
  if (context.level >= kKeyspaceFenceLevel) {
    keyspace = parent_keyspace(keyspace);
    RETURN_IF_ERROR(check_fences_of_databases(keys, keyspace, fence, context));
  }
  const std::string key = fence_watermark_key(keyspace, fence);
  const Table::LookupHint hint = keys.table().locate(key);
  const FenceWatermark before =
      hint.found() ? watermark_of(keys.table().record(hint)) : FenceWatermark{};
  const Result<FenceWatermark> after =
      check_fence(fence, before, context, fence_lifetime(keys, keyspace, fence));
  RETURN_IF_ERROR(after);
  if (*after == before) {
    return Status::success();
  }
  if (!hint.found() && nominal_bytes(keys.table()) + key.size() > kNominalBytesMax) {
    return group_full_error();
  }
  keys.put_expiring_record(hint, encode_watermark(*after),
                           hint.found() ? before.expires_at : Stamp::never(), after->expires_at);
  return Status::success();
}

Answer KeyCommandExecutor::run(const ResetFence& command, const ApplyContext& context) {
  RETURN_IF_ERROR(keys_.keyspaces().check_not_dropped(command.keyspace));
  const verb::DomainId domain(static_cast<uint32_t>(command.domain));
  AdminResult result;
  for (redis::DbIndex db = 0; db < redis::kDatabaseCount; ++db) {
    const KeyspaceId database = keyspace_of(parent_keyspace(command.keyspace), db);
    const std::string key = fence_watermark_key(database, {domain, command.lock});
    if ((database == command.keyspace || context.level >= kKeyspaceFenceLevel) &&
        keys_.table().locate(key).found()) {
      keys_.erase(key, Change::Kind::kDelete);
      result.steps = 1;
    }
  }
  return result;
}

// ---- token buckets ------------------------------------------------------------------------------
// The token buckets of rate limits use integer arithmetic. They count in millionths of a token, and
// carry the rounding remainder of each refill over to the next. So a bucket refills at exactly the
// same rate, no matter how often it is used. A denied request changes nothing, so each refill
// covers the time since the last allowed request.
namespace {

using Uint128 = unsigned __int128;
constexpr uint64_t kMicrotokensPerToken = 1'000'000;
constexpr int64_t kWaitMicrosMax = limits::kTtlMillisMax * 1'000;
// The expiry time of a bucket's record is rounded up to a whole second. It then rarely changes, so
// a busy bucket does not have to be moved in the expiry queue with each request.
constexpr int64_t kExpiryRoundingMicros = 1'000'000;

uint64_t period_of(const RateLimit& command) {
  ASSERT(command.period.micros() > 0);
  return static_cast<uint64_t>(command.period.micros());
}

void refill(TokenBucket& bucket, const RateLimit& command, Stamp at) {
  const uint64_t capacity = command.burst * kMicrotokensPerToken;
  const uint64_t period = period_of(command);
  const Duration elapsed = std::max(at - bucket.filled_at, Duration());
  const Uint128 remainder = bucket.remainder < period ? bucket.remainder : 0;
  const Uint128 scaled_refill =
      static_cast<Uint128>(elapsed.micros()) * (command.tokens * kMicrotokensPerToken) + remainder;
  const Uint128 sum = bucket.micro_tokens + scaled_refill / period;
  bucket.filled_at = std::max(at, bucket.filled_at);
  bucket.micro_tokens = static_cast<uint64_t>(std::min<Uint128>(sum, capacity));
  bucket.remainder = sum >= capacity ? 0 : static_cast<uint64_t>(scaled_refill % period);
}

// The time until the bucket holds `micro_tokens`, rounded up.
Duration time_until_tokens(const TokenBucket& bucket, const RateLimit& command,
                           uint64_t micro_tokens) {
  if (bucket.micro_tokens >= micro_tokens) {
    return {};
  }
  const Uint128 deficit =
      static_cast<Uint128>(micro_tokens - bucket.micro_tokens) * period_of(command) -
      bucket.remainder;
  const Uint128 scaled_refill_rate = command.tokens * kMicrotokensPerToken;
  const Uint128 micros = (deficit + scaled_refill_rate - 1) / scaled_refill_rate;
  return Duration::micros(static_cast<int64_t>(std::min<Uint128>(micros, kWaitMicrosMax)));
}

Stamp round_up_expiry(Stamp end) {
  return Stamp::from_micros((end.micros() / kExpiryRoundingMicros + 1) * kExpiryRoundingMicros);
}

}  // namespace

Answer take_tokens(KeyStore& keys, const RateLimit& command, Stamp at) {
  RETURN_IF_ERROR(keys.keyspaces().check_quota(command.keyspace, 0, 0));
  const TableKey key(command.keyspace, RecordKind::kBucket, command.name);
  const Table::LookupHint hint = keys.table().locate(key.view());
  if (!hint.found()) {
    RETURN_IF_ERROR(keys.keyspaces().check_quota_for_bucket(key.view()));
  }
  const TokenBucket before = hint.found() ? bucket_of(keys.table().record(hint)) : TokenBucket{};
  TokenBucket bucket = before;
  if (hint.found()) {
    refill(bucket, command, at);
  } else {
    bucket = {Stamp::never(), at, command.burst * kMicrotokensPerToken, 0};
  }
  RateLimitResult result;
  const uint64_t cost = command.cost * kMicrotokensPerToken;
  result.allowed = bucket.micro_tokens >= cost;
  if (result.allowed) {
    bucket.micro_tokens -= cost;
  }
  result.tokens_left = bucket.micro_tokens / kMicrotokensPerToken;
  result.retry_after = result.allowed ? Duration() : time_until_tokens(bucket, command, cost);
  result.full_after = time_until_tokens(bucket, command, command.burst * kMicrotokensPerToken);
  if (!result.allowed || cost == 0 || MUTANT(bucket_forgets)) {
    return result;
  }
  // A missing record counts as a full bucket, so the record can expire when the bucket is full.
  bucket.expires_at = round_up_expiry(at + result.full_after);
  keys.put_expiring_record(hint, encode_bucket(bucket),
                           hint.found() ? before.expires_at : Stamp::never(), bucket.expires_at);
  return result;
}

}  // namespace quorate::kv
