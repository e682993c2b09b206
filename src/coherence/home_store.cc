// SPDX-License-Identifier: Apache-2.0
#include "coherence/home_store.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "state/routing.h"

namespace quorate::coherence {
namespace {

constexpr uint64_t kTtlMicrosMax = uint64_t{100} * 365 * 86'400 * 1'000'000;

}  // namespace

void encode(const HomeRequest& request, std::string& out) {
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(request.verb));
  writer.varint(request.region);
  writer.varint(request.epoch);
  writer.bytes(request.key);
  if (!request.is_write()) {
    return;
  }
  writer.bytes(request.value);
  writer.varint(static_cast<uint64_t>(request.ttl.micros()));
  writer.u8(static_cast<uint8_t>(request.condition));
  writer.varint(request.expected_version);
  writer.boolean(request.wait_if_claimed);
  writer.bytes(request.write_back_region);
  writer.varint(request.region_options.entries_max);
  writer.varint(request.region_options.bytes_max);
  writer.u8(static_cast<uint8_t>(request.region_options.eviction));
  writer.raw(request.write_id.key.view());
  writer.varint(request.write_id.fingerprint);
  writer.varint(request.write_id.item);
  if (request.write_id.age != Duration()) {
    writer.varint(static_cast<uint64_t>(request.write_id.age.micros()));
  }
}

Result<HomeRequest> decode_home_request(std::string_view bytes) {
  Reader reader(bytes);
  HomeRequest request;
  const uint8_t verb = reader.u8();
  request.verb = static_cast<HomeRequest::Verb>(verb);
  request.region = static_cast<uint32_t>(reader.varint());
  request.epoch = reader.varint();
  request.key = reader.bytes();
  bool is_valid = verb <= static_cast<uint8_t>(HomeRequest::Verb::kDrain) &&
                  request.key.size() <= limits::kKeyBytesMax;
  if (request.is_write()) {
    request.value = reader.bytes();
    const uint64_t ttl = reader.varint();
    const uint8_t condition = reader.u8();
    request.expected_version = reader.varint();
    request.wait_if_claimed = reader.u8() != 0;
    request.write_back_region = reader.bytes();
    request.region_options.entries_max = reader.varint();
    request.region_options.bytes_max = reader.varint();
    const uint8_t eviction = reader.u8();
    const std::string_view idempotency_key = reader.raw(state::IdempotencyKey::kBytes);
    if (reader.ok()) {
      request.write_id.key = state::IdempotencyKey::from_bytes(idempotency_key);
    }
    request.write_id.fingerprint = reader.varint();
    request.write_id.item = reader.varint();
    const uint64_t age = reader.remaining() > 0 ? reader.varint() : 0;
    request.write_id.age = Duration::micros(static_cast<int64_t>(std::min(age, kTtlMicrosMax)));
    request.condition = static_cast<HomeRequest::Condition>(condition);
    request.region_options.eviction = static_cast<EvictionPolicy>(eviction);
    request.ttl = Duration::micros(static_cast<int64_t>(ttl % (kTtlMicrosMax + 1)));
    is_valid = is_valid && ttl <= kTtlMicrosMax && condition <= 2 && eviction <= 1;
  }
  if (!reader.done() || !is_valid) {
    return Status(Code::kCorrupted, "cannot decode a request to the home node of a cached key");
  }
  return request;
}

void encode(const HomeAnswer& answer, std::string& out) {
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(answer.state));
  writer.boolean(answer.succeeded);
  writer.varint(answer.version);
  writer.varint(answer.removed_count);
  writer.stamp(answer.expires_at);
  writer.raw(answer.value);
}

Result<HomeAnswer> decode_home_answer(std::string_view bytes) {
  Reader reader(bytes);
  HomeAnswer answer;
  const uint8_t state = reader.u8();
  answer.state = static_cast<HomeAnswer::KeyState>(state);
  answer.succeeded = reader.u8() != 0;
  answer.version = reader.varint();
  answer.removed_count = reader.varint();
  answer.expires_at = reader.stamp();
  answer.value = reader.rest();
  if (!reader.ok() || state > static_cast<uint8_t>(HomeAnswer::KeyState::kDuplicate)) {
    return Status(Code::kCorrupted, "cannot decode the response of the home node of a cached key");
  }
  return answer;
}

namespace {

using KeyState = HomeAnswer::KeyState;
using RequestVerb = HomeRequest::Verb;

// The maximum number of values that one kRemovePrefix or kDrain request removes. The limit keeps
// the request from blocking the event loop for long.
constexpr uint64_t kPrefixRemovalsMax = 10'000;

// Dirty values, which are not in the backing store yet, exist only in the leader's memory. So the
// leader saves them before it transfers the leadership. Once at most this many are left, it blocks
// new writes to write-back regions, so that it can finish. Saving the rest takes only milliseconds.
constexpr uint64_t kTransferWriteBlockThreshold = 500;

constexpr Duration kFinishedWriteTtl = Duration::millis(limits::kIdempotencyKeyTtlMillis);

}  // namespace

LineId line_of_key(uint32_t region, std::string_view key) { return LineId(hash64(key, region)); }

// ---- groups -------------------------------------------------------------------------------------

void HomeStore::begin_leadership(GroupId group, uint64_t first_version, Stamp now) {
  end_leadership(group);
  groups_.emplace(group, Group{.next_version = first_version, .dedup_window_start = now});
}

void HomeStore::end_leadership(GroupId id) {
  const auto found = groups_.find(id);
  if (found == groups_.end()) {
    return;
  }
  set_transferring(id, false);
  for (auto& [region, keys] : found->second.regions) {
    for (auto& [key, item] : keys) {
      remove_from_region(*item);
      if (item->is_dirty) {
        orphaned_writes_.push_back(to_dirty_value(*item));
      }
    }
  }
  groups_.erase(found);
}

void HomeStore::set_transferring(GroupId id, bool is_transferring) {
  const auto found = groups_.find(id);
  if (found != groups_.end() && found->second.is_transferring != is_transferring) {
    found->second.is_transferring = is_transferring;
    transferring_groups_ += is_transferring ? 1 : -1;
  }
}

bool HomeStore::is_transferring(GroupId id) const {
  return transferring_groups_ != 0 && groups_.contains(id) && groups_.at(id).is_transferring;
}

uint64_t HomeStore::unsaved_count(GroupId id) const {
  const auto found = groups_.find(id);
  if (found == groups_.end()) {
    return 0;
  }
  return found->second.unsaved_count;
}

// ---- reads --------------------------------------------------------------------------------------

const HomeStore::Item* HomeStore::find(GroupId id, const HomeRequest& request) const {
  const auto group = groups_.find(id);
  ASSERT(group != groups_.end(), "this node must be the home node (leader) of the group");
  const auto keys = group->second.regions.find(request.region);
  if (keys == group->second.regions.end()) {
    return nullptr;
  }
  const auto item = keys->second.find(request.key);
  if (item == keys->second.end()) {
    return nullptr;
  }
  return item->second.get();
}

HomeAnswer HomeStore::answer_of(const Item* item, Stamp now) {
  if (item == nullptr) {
    return {};
  }
  if (item->has_value(now)) {
    return {.state = KeyState::kValue,
            .version = item->version,
            .expires_at = item->expires_at,
            .value = item->answer};
  }
  const bool is_claimed = item->is_claimed(now);
  // If a dirty item has no value, the key was deleted or has expired, and the backing store does
  // not reflect that yet. Report the key as absent rather than unknown, so that the caller does not
  // load the outdated value from the store.
  if (item->is_dirty) {
    return {.state = KeyState::kAbsent};
  }
  if (!is_claimed) {
    return {};
  }
  if (item->state == KeyState::kAbsent) {
    return HomeAnswer{.state = KeyState::kAbsent, .expires_at = item->claimed_until};
  }
  return HomeAnswer{.state = KeyState::kClaimed};
}

HomeAnswer HomeStore::get(GroupId group, const HomeRequest& request, Stamp now) {
  // The cast is needed because a read updates the item's position in the eviction order.
  auto* const item = const_cast<Item*>(find(group, request));
  if (item != nullptr && !item->is_dirty) {
    usage_of(request.region).clean_items.on_hit(*item);
  }
  return answer_of(item, now);
}

void HomeStore::mark_shared(GroupId group, const HomeRequest& request) {
  auto* const item = const_cast<Item*>(find(group, request));
  if (item != nullptr && !std::exchange(item->is_shared, true) && !item->is_dirty) {
    ++usage_of(request.region).shared_count;
  }
}

// ---- changes ------------------------------------------------------------------------------------

HomeStore::WriteReadiness HomeStore::write_readiness(GroupId group, const HomeRequest& request,
                                                     Stamp now) const {
  const Item* const item = find(group, request);
  if (find_finished_write(group, request, now) != nullptr) {
    return WriteReadiness::kRefused;
  }
  const bool is_claimed = item != nullptr && item->is_claimed(now);
  // A claim is a lock on a key, for which other claims normally wait. But a client that fetches a
  // missing value itself (kLoad) may hold its claim for a long time. So no request waits for such a
  // claim, and a write to the key breaks it.
  const bool is_loading = is_claimed && item->state == KeyState::kAbsent;
  const auto busy_result =
      request.wait_if_claimed ? WriteReadiness::kBusy : WriteReadiness::kRefused;
  switch (request.verb) {
    case RequestVerb::kGet:
    case RequestVerb::kRemovePrefix: return WriteReadiness::kReady;
    case RequestVerb::kDrain: {
      const auto& unsaved = groups_.at(group).unsaved_by_region;
      const auto found = unsaved.find(request.region);
      const bool has_unsaved = found != unsaved.end() && found->second != 0;
      if (has_unsaved && request.wait_if_claimed) {
        return WriteReadiness::kBusy;
      }
      return WriteReadiness::kReady;
    }
    case RequestVerb::kClaim:
    case RequestVerb::kLoad:
      if (is_loading || (item != nullptr && item->has_value(now))) {
        return WriteReadiness::kRefused;
      }
      return is_claimed ? busy_result : WriteReadiness::kReady;
    case RequestVerb::kForceClaim: {
      const bool is_claim_owner = is_claimed &&
                                  request.condition == HomeRequest::Condition::kVersion &&
                                  request.expected_version == item->claim_token;
      if (is_claimed && !is_claim_owner && !is_loading) {
        return busy_result;
      }
      if (condition_holds(request, item, now)) {
        return WriteReadiness::kReady;
      }
      return WriteReadiness::kRefused;
    }
    case RequestVerb::kPut:
    case RequestVerb::kRemove:
    case RequestVerb::kRestore: break;
  }
  if (!condition_holds(request, item, now)) {
    return WriteReadiness::kRefused;
  }
  const Group& group_state = groups_.at(group);
  if (request.is_dirty() && group_state.is_transferring &&
      group_state.unsaved_count <= kTransferWriteBlockThreshold) {
    return WriteReadiness::kBusy;
  }
  const auto usage = region_usage_.find(request.region);
  if (!request.is_dirty() || (item != nullptr && item->is_dirty) || usage == region_usage_.end()) {
    return WriteReadiness::kReady;
  }
  // This write would add a dirty key, which must later be saved to the backing store. Reject it
  // while the store refuses values. Removals are accepted, because they may free space there.
  if (usage->second.refused_count != 0 && request.verb == RequestVerb::kPut) {
    return WriteReadiness::kBackingStoreRejecting;
  }
  const bool is_full = usage->second.dirty_count >= request.region_options.entries_max ||
                       usage->second.dirty_bytes >= request.region_options.bytes_max;
  return is_full ? WriteReadiness::kBusy : WriteReadiness::kReady;
}

// Returns the error with which the request must be rejected, or success. The error is never
// kUnavailable, because that code would make the forwarding node retry the request.
Status HomeStore::check_request(GroupId group, const HomeRequest& request, RegionEpoch region_epoch,
                                Stamp now) const {
  const RegionEpoch request_epoch{request.epoch, request.verb == RequestVerb::kDrain
                                                     ? RegionEpoch::RegionStage::kClosing
                                                     : RegionEpoch::RegionStage::kOpen};
  if (region_epoch != request_epoch) {
    return Status(Code::kPreconditionFailed, std::string(info_of(Reason::kSettingsChanged).message),
                  Reason::kSettingsChanged);
  }
  if (reuses_idempotency_key(group, request.write_id, now)) {
    return Status(Code::kInvalidArgument, "this idempotency key was used for another request");
  }
  if (may_be_duplicate(group, request, now)) {
    return Status(Code::kUnknownOutcome,
                  "the leader cannot tell whether an earlier attempt of this write was applied",
                  Reason::kOutsideDedupWindow);
  }
  if (request.is_dirty() &&
      write_readiness(group, request, now) == WriteReadiness::kBackingStoreRejecting) {
    return Status(Code::kPreconditionFailed,
                  "the region accepts no new values while it cannot save earlier ones to its "
                  "backing store: " +
                      region_usage_.at(request.region).refusal_message);
  }
  return Status::success();
}

bool HomeStore::condition_holds(const HomeRequest& request, const Item* item, Stamp now) {
  using Condition = HomeRequest::Condition;
  const bool has_value = item != nullptr && item->has_value(now);
  const bool is_claimed = item != nullptr && item->is_claimed(now);
  switch (request.condition) {
    case Condition::kNone: return true;
    case Condition::kAbsent: return !has_value && !is_claimed;
    case Condition::kVersion:
      return (has_value && item->version == request.expected_version) ||
             (is_claimed && item->claim_token == request.expected_version);
  }
  return false;
}

HomeAnswer HomeStore::apply(GroupId group, const HomeRequest& request, Stamp now) {
  if (request.is_prefix_removal()) {
    return remove_prefix(group, request, now);
  }
  if (const FinishedWrite* const finished_write = find_finished_write(group, request, now)) {
    return {.state = KeyState::kDuplicate,
            .succeeded = true,
            .version = finished_write->version,
            .removed_count = finished_write->removed_count};
  }
  if (write_readiness(group, request, now) != WriteReadiness::kReady) {
    return answer_of(find(group, request), now);
  }
  RegionUsage& usage = usage_of(request.region);
  usage.clean_items.set_options(request.region_options);
  Item& item = find_or_add_item(group, request);
  const uint64_t removed = item.has_value(now) || item.is_value_hidden ? 1 : 0;
  remove_from_region(item);
  item.is_shared = false;
  const uint64_t version = groups_.at(group).next_version++;
  update_item(item, request, version, now);
  HomeAnswer answer;
  const bool is_unused = item.state == KeyState::kUnknown && item.claim_token == 0;
  if (is_unused) {
    groups_.at(group).regions.at(request.region).erase(request.key);
  } else {
    add_to_region(item);
    answer = answer_of(&item, now);
    answer.value = {};
    evict_to_fit(usage);
  }
  answer.succeeded = true;
  answer.version = version;
  answer.removed_count = removed;
  record_finished_write(group, request, answer, now);
  return answer;
}

const HomeStore::FinishedWrite* HomeStore::find_finished_write(GroupId id,
                                                               const HomeRequest& request,
                                                               Stamp now) const {
  const auto& finished = groups_.at(id).finished_writes;
  const auto found = request.write_id.key.none() ? finished.end() : finished.find(request.write_id);
  const bool is_known =
      found != finished.end() && now < found->second.finished_at + kFinishedWriteTtl;
  if (!is_known || found->second.is_in_doubt) {
    return nullptr;
  }
  return &found->second;
}

bool HomeStore::reuses_idempotency_key(GroupId id, const WriteId& write, Stamp now) const {
  if (write.key.none() || !has_group(id)) {
    return false;
  }
  const auto& finished = groups_.at(id).finished_writes;
  const auto first = finished.lower_bound({.key = write.key});
  return first != finished.end() && first->first.key == write.key &&
         first->first.fingerprint != write.fingerprint &&
         now < first->second.finished_at + kFinishedWriteTtl;
}

// Returns true if the request is a retry, and this node cannot tell whether the first attempt was
// applied. Writes are remembered only in the leader's memory, and only for a few minutes, so this
// happens after a failover, for example. Such a retry must be rejected, because repeating the write
// could overwrite a newer value.
bool HomeStore::may_be_duplicate(GroupId id, const HomeRequest& request, Stamp now) const {
  const WriteId& write = request.write_id;
  if (write.age == Duration() || !has_group(id) ||
      find_finished_write(id, request, now) != nullptr) {
    return false;
  }
  // Two kinds of retry need not be rejected. A compare-and-swap that still finds its expected
  // version (`version`) was not applied before, because versions never repeat. A retry that must
  // wait (kBusy) is judged later, because its first attempt may finish during the wait.
  if ((request.condition == HomeRequest::Condition::kVersion &&
       condition_holds(request, find(id, request), now)) ||
      write_readiness(id, request, now) == WriteReadiness::kBusy) {
    return false;
  }
  const Group& group = groups_.at(id);
  return group.finished_writes.contains(write) || now - write.age <= group.dedup_window_start;
}

// Records the result of a write that has an idempotency key, so that retries can be deduplicated.
// Requests that only lock a key are not recorded, except kForceClaim. Its sender goes on to write
// to the backing store, and this node may never learn the outcome. So a kForceClaim is recorded as
// "in doubt".
void HomeStore::record_finished_write(GroupId id, const HomeRequest& request,
                                      const HomeAnswer& answer, Stamp now) {
  const bool is_in_doubt = request.verb == RequestVerb::kForceClaim;
  if (request.write_id.key.none() || (request.is_claim() && !is_in_doubt)) {
    return;
  }
  Group& group = groups_.at(id);
  while (!group.finish_order.empty() &&
         (group.finish_order.size() >= limits::kIdempotencyKeysMax ||
          group.finished_writes.at(group.finish_order.front()).finished_at + kFinishedWriteTtl <=
              now)) {
    const auto oldest = group.finished_writes.extract(group.finish_order.front());
    group.dedup_window_start = std::max(group.dedup_window_start, oldest.mapped().finished_at);
    group.finish_order.pop_front();
  }
  const FinishedWrite write{answer.version, answer.removed_count, now, is_in_doubt};
  if (group.finished_writes.insert_or_assign(request.write_id, write).second) {
    group.finish_order.push_back(request.write_id);
  }
}

// Applies the request to the item. REQUIRES: remove_from_region() was called for the item, because
// the region's size counters and eviction order depend on the item's value and state.
void HomeStore::update_item(Item& item, const HomeRequest& request, uint64_t version, Stamp now) {
  if (request.is_claim()) {
    item.claim_token = version;
    item.claimed_until = now + request.ttl;
    if (!item.is_dirty) {
      item.is_value_hidden = request.verb == RequestVerb::kForceClaim && item.has_value(now);
      item.state = request.verb == RequestVerb::kLoad ? KeyState::kAbsent : KeyState::kUnknown;
      if (!item.is_value_hidden) {
        item.answer = std::string();
      }
    }
    return;
  }
  const bool is_claim_owner = request.condition == HomeRequest::Condition::kVersion &&
                              request.expected_version == item.claim_token && item.claim_token != 0;
  item.claim_token = 0;
  const bool is_restored =
      std::exchange(item.is_value_hidden, false) && request.verb == RequestVerb::kRestore;
  if (request.verb == RequestVerb::kRestore ||
      (request.verb == RequestVerb::kRemove && is_claim_owner)) {
    // The request only unlocks the key. kForceClaim hides the cached value while its sender writes
    // to the backing store; kRestore makes that value visible again.
    if (!item.is_dirty) {
      item.state = is_restored ? KeyState::kValue : KeyState::kUnknown;
    }
    return;
  }
  item.version = version;
  if (request.ttl == Duration()) {
    item.expires_at = Stamp::never();
  } else {
    item.expires_at = now + request.ttl;
  }
  item.answer = request.verb == RequestVerb::kPut ? request.value : std::string_view();
  if (request.verb == RequestVerb::kPut) {
    item.state = KeyState::kValue;
  } else if (request.is_dirty()) {
    item.state = KeyState::kAbsent;
  } else {
    item.state = KeyState::kUnknown;
  }
  if (request.is_dirty() && !item.is_dirty) {
    item.dirty_since = now;
    item.epoch = request.epoch;
    RegionUsage& usage = usage_of(item.region_id);
    usage.name = request.write_back_region;
    usage.epoch = std::max(usage.epoch, request.epoch);
  }
  item.is_dirty = item.is_dirty || request.is_dirty();
}

HomeAnswer HomeStore::remove_prefix(GroupId group, const HomeRequest& request, Stamp now) {
  const auto found = groups_.at(group).regions.find(request.region);
  HomeAnswer answer{.succeeded = true};
  if (found == groups_.at(group).regions.end()) {
    return answer;
  }
  Keys& keys = found->second;
  for (auto at = keys.lower_bound(request.key);
       at != keys.end() && at->first.starts_with(request.key);) {
    if (answer.removed_count == kPrefixRemovalsMax) {
      answer.succeeded = false;
      break;
    }
    Item& item = *at->second;
    if (item.is_dirty && request.verb == RequestVerb::kRemovePrefix) {
      ++at;
      continue;
    }
    if (item.is_dirty) {
      ++lost_writes_;
    }
    if (item.has_value(now)) {
      ++answer.removed_count;
    }
    remove_from_region(item);
    at = keys.erase(at);
  }
  return answer;
}

HomeStore::Item& HomeStore::find_or_add_item(GroupId group, const HomeRequest& request) {
  Keys& keys = groups_.at(group).regions[request.region];
  if (const auto found = keys.find(request.key); found != keys.end()) {
    return *found->second;
  }
  auto item = std::make_unique<Item>();
  item->id = line_of_key(request.region, request.key);
  item->query = request.key;
  item->group = group;
  item->region_id = request.region;
  add_to_region(*item);
  const std::string_view key = item->key();
  return *keys.emplace(key, std::move(item)).first->second;
}

// ---- accounting and eviction --------------------------------------------------------------------

void HomeStore::add_to_region(Item& item) {
  ++entry_count_;
  RegionUsage& usage = usage_of(item.region_id);
  if (!item.is_dirty) {
    usage.clean_items.on_insert(item);
    if (item.is_shared) {
      ++usage.shared_count;
    }
    return;
  }
  ++dirty_count_;
  ++groups_.at(item.group).unsaved_count;
  ++groups_.at(item.group).unsaved_by_region[item.region_id];
  ++usage.dirty_count;
  if (item.is_refused) {
    ++usage.refused_count;
  }
  usage.dirty_bytes += item.bytes();
  if (item.save_attempt == 0) {
    usage.dirty_queue.push(item);
  }
}

// Removes the item from its region's counts and from its eviction or dirty queue. Must be called
// before the item's value or state changes, and before it is erased.
void HomeStore::remove_from_region(Item& item) {
  --entry_count_;
  RegionUsage& usage = usage_of(item.region_id);
  if (!item.is_dirty) {
    usage.clean_items.on_remove(item);
    if (item.is_shared) {
      --usage.shared_count;
    }
    return;
  }
  --dirty_count_;
  --groups_.at(item.group).unsaved_count;
  --groups_.at(item.group).unsaved_by_region[item.region_id];
  --usage.dirty_count;
  if (item.is_refused) {
    --usage.refused_count;
  }
  usage.dirty_bytes -= item.bytes();
  if (item.save_attempt == 0) {
    usage.dirty_queue.remove(item);
  }
}

// Evicts values until the region is within its limits. Values that still have to be saved to the
// backing store are never evicted. Other nodes need no invalidation, because their cached copies
// are still up to date.
void HomeStore::evict_to_fit(RegionUsage& usage) {
  while (CacheLine* const victim = usage.clean_items.next_victim()) {
    ++usage.clean_items.counts.evictions;
    erase(static_cast<Item&>(*victim));
  }
  while (MUTANT(cache_evicts_unsaved_values) && usage.dirty_queue.count() > 1) {
    erase(static_cast<Item&>(*usage.dirty_queue.oldest()));
  }
}

void HomeStore::erase(Item& item) {
  remove_from_region(item);
  groups_.at(item.group).regions.at(item.region_id).erase(item.key());
}

// ---- write-back ---------------------------------------------------------------------------------

HomeStore::DirtyValue HomeStore::to_dirty_value(Item& item) {
  item.save_attempt = groups_.at(item.group).next_version++;
  return {.group = item.group,
          .region = item.region_id,
          .region_name = usage_of(item.region_id).name,
          .key = std::string(item.key()),
          .version = item.version,
          .attempt = item.save_attempt,
          .is_removal = item.state != KeyState::kValue,
          .value = item.answer,
          .expires_at = item.expires_at,
          .epoch = item.epoch};
}

std::vector<HomeStore::DirtyRegion> HomeStore::unsaved_regions() const {
  std::vector<DirtyRegion> regions;
  for (const auto& [region_id, usage] : region_usage_) {
    if (usage.dirty_count != 0) {
      regions.push_back({region_id, usage.name, usage.epoch});
    }
  }
  return regions;
}

std::vector<HomeStore::DirtyValue> HomeStore::take_unsaved(uint32_t region, Stamp dirty_before,
                                                           size_t max) {
  std::vector<DirtyValue> writes;
  const auto usage = region_usage_.find(region);
  while (usage != region_usage_.end() && writes.size() < max &&
         usage->second.dirty_queue.oldest() != nullptr) {
    Item& item = static_cast<Item&>(*usage->second.dirty_queue.oldest());
    if (item.dirty_since > dirty_before && transferring_groups_ == 0) {
      break;
    }
    usage->second.dirty_queue.remove(item);
    writes.push_back(to_dirty_value(item));
  }
  return writes;
}

void HomeStore::on_save_result(const DirtyValue& write, WriteBackOutcome outcome,
                               std::string_view error_message) {
  if (!groups_.contains(write.group)) {
    return;
  }
  const HomeRequest request{.region = write.region, .key = write.key};
  auto* const item = const_cast<Item*>(find(write.group, request));
  if (item == nullptr || item->save_attempt != write.attempt) {
    return;  // this node lost the group's leadership during the save
  }
  remove_from_region(*item);
  item->save_attempt = 0;
  // The item stays dirty if it was written again during the save.
  item->is_dirty = outcome != WriteBackOutcome::kSaved || item->version != write.version;
  item->is_refused = outcome == WriteBackOutcome::kRefused;
  if (item->is_refused) {
    usage_of(write.region).refusal_message = error_message;
  }
  if (!item->is_dirty && item->state == KeyState::kAbsent && item->claim_token == 0) {
    groups_.at(write.group).regions.at(write.region).erase(item->key());
    return;
  }
  add_to_region(*item);
  evict_to_fit(usage_of(write.region));
}

void HomeStore::add_stats(std::map<uint32_t, RegionStats>& stats) const {
  for (const auto& [region, usage] : region_usage_) {
    const RegionStats clean_stats = usage.clean_items.stats();
    RegionStats& sum = stats[region];
    sum.entries += clean_stats.entries + usage.dirty_count;
    sum.bytes += clean_stats.bytes + usage.dirty_bytes;
    sum.evictions += clean_stats.evictions;
    sum.modified += usage.dirty_count;
    sum.shared += usage.shared_count;
    sum.exclusive += clean_stats.entries - usage.shared_count;
  }
}

}  // namespace quorate::coherence
