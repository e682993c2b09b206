// SPDX-License-Identifier: Apache-2.0
// The work that the commands of Redis leave to the leader: rows of removed collections, holds that
// were not released, subscriptions of dead nodes, and keys beyond a quota.
#include <algorithm>
#include <tuple>
#include <utility>

#include "base/mutant.h"
#include "base/prng.h"
#include "kv/redis_part.h"
#include "redis/messages.h"

namespace quorate::kv {
namespace {

constexpr Duration kUnackedPopTimeout = Duration::seconds(10);
// The leader compares so many keys for each that it evicts.
constexpr uint64_t kSamples = 5;

}  // namespace

Answer RedisPart::run(const Sweep& command, const ApplyContext&) {
  return Settled{rows_.sweep(std::min<uint64_t>(command.limit, limits::kExpireItemsMax))};
}

// ---- holds --------------------------------------------------------------------------------------

void RedisPart::add_unacked_pop(const Run& run, redis::Db db, std::string_view command) {
  if (redis::setting_of(RedisStore(*this, run.keyspace, {}), redis::kPopsSetting) == "once") {
    return;
  }
  const Stamp end = Lifetime::lasting(kUnackedPopTimeout).end(log_.at(), {});
  rows_.add_unacked_pop({end, run.keyspace, db, run.pop_id, command});
  has_unacked_pop_ = true;
}

Answer RedisPart::run(const Release& command, const ApplyContext& context) {
  std::string record;
  for (const std::string_view pop_id : command.pop_ids) {
    if (command.gives_back && is_entry_full()) {
      break;  // the leader gives the other holds back when they expire
    }
    Rows::UnackedPop unacked;
    if (rows_.remove_unacked_pop(pop_id, record, unacked) && command.gives_back &&
        !MUTANT(holds_are_not_given_back)) {
      give_back(unacked, context);
    }
  }
  return Settled{command.pop_ids.size()};
}

// An element is lost if its key has got another type meanwhile, as it would have been in the list.
// A quota does not stop it.
void RedisPart::give_back(const Rows::UnackedPop& unacked, const ApplyContext& context) {
  if (keys_.spaces().check_room(unacked.keyspace, 0, 0).code() == Code::kNotFound) {
    return;  // the keyspace was dropped
  }
  yielder_ = context.yielder;
  RedisStore store(*this, unacked.keyspace, context.at);
  const redis::Access access;
  redis::Session session{.view = store,
                         .store = &store,
                         .access = access,
                         .now = context.at,
                         .db = unacked.db,
                         .yielder = context.yielder};
  run_quietly(session, unacked.command);
}

// ---- listeners ----------------------------------------------------------------------------------

Answer RedisPart::run(const Forget& command, const ApplyContext&) {
  const uint64_t count = rows_.unsubscribe(command.listener);
  if (count > 0) {
    log_.bump_wake_count();
    log_.note({}, {.kind = Change::Kind::kForgotten, .version = command.listener});
  }
  return Settled{count};
}

uint64_t RedisPart::publish(redis::Event event, std::string_view name, const KeyHandle& handle) {
  RedisStore store(*this, parent_keyspace(handle.keyspace), log_.at());
  uint64_t steps = 0;
  redis::notify(store, event, name, {db_of(handle.keyspace), handle.name},
                [&steps](uint64_t more) { steps += more; });
  return steps;
}

// ---- eviction -----------------------------------------------------------------------------------

// A key that was written since the leader chose it goes, too: a cache may lose any key.
Answer RedisPart::run(const Evict& command, const ApplyContext& context) {
  Settled settled;
  for (const std::string_view key : command.keys) {
    KeyHandle handle(command.keyspace, key);
    keys_.find(handle, context.at);
    const KeyspaceId parent = parent_keyspace(command.keyspace);
    if (handle.item.found() &&
        rows_.eviction().may_evict(parent, handle.item.expires == Stamp::never() ? 0 : 1)) {
      keys_.remove(handle, Change::Kind::kDelete);
      keys_.notify(redis::Event::kEvicted, "evicted", handle);
      ++settled.steps;
    }
  }
  return settled;
}

bool RedisPart::must_evict(KeyspaceId parent) const {
  const Amount used = keys_.spaces().against_quota(parent);
  return rows_.eviction().may_evict(parent, used.expiring) &&
         keys_.spaces().is_over_quota(parent, used);
}

// Takes the database of a random key, and the worst of some samples from it. The choice is not
// state: only this replica knows which keys it has served.
std::string RedisPart::choose_victims(KeyspaceId parent, Stamp now) const {
  const std::string& policy = rows_.eviction().policies().at(parent);
  const bool is_volatile = policy.starts_with("volatile");
  Amount used = keys_.spaces().against_quota(parent);
  uint64_t random = mix64(log_.revision().value() + static_cast<uint64_t>(now.micros()));
  Evict evict{parent};
  uint64_t place = random % static_cast<uint64_t>(is_volatile ? used.expiring : used.keys);
  for (redis::Db db = 0;; evict.keyspace = keyspace_of(parent, ++db)) {
    const Usage usage = keys_.spaces().usage(evict.keyspace);
    if (place < (is_volatile ? usage.expiring : usage.keys)) {
      break;
    }
    place -= is_volatile ? usage.expiring : usage.keys;
  }
  const TableKey begin(evict.keyspace, RecordKind::kKey, {});
  const std::string end = prefix_end(begin.view());
  // If few keys expire, a sample may have none.
  for (size_t left = limits::kExpireItemsMax;
       left > 0 && keys_.spaces().is_over_quota(parent, used); --left) {
    std::tuple<int64_t, std::string_view, uint64_t> worst{INT64_MAX, {}, 0};
    for (uint64_t sample = 0; sample < kSamples; ++sample) {
      const Table::Cursor any = keys_.table().any_between(begin.view(), end, ++random);
      const Item item = key_record_of(any.record()).item;
      const std::string_view name = any.key().substr(begin.view().size());
      const int64_t age = rows_.eviction().age_of(any.key(), now);
      if ((!is_volatile || item.expires != Stamp::never()) &&
          std::find(evict.keys.begin(), evict.keys.end(), name) == evict.keys.end()) {
        const int64_t worth = policy.ends_with("lru")   ? -age
                              : policy.ends_with("ttl") ? item.expires.micros()
                                                        : static_cast<int64_t>(sample);
        worst = std::min(worst, {worth, name, name.size() + item.value_bytes});
      }
    }
    if (const auto [worth, name, bytes] = worst; !name.empty()) {
      evict.keys.push_back(name);
      used.keys -= 1;
      used.bytes -= static_cast<int64_t>(bytes);
    }
  }
  std::string bytes;
  if (!evict.keys.empty()) {
    kv::encode(Command(std::move(evict)), bytes);
  }
  return bytes;
}

// ---- what is due --------------------------------------------------------------------------------

// Only the leader's heartbeats tell when a listener is due, so due_step() is asked while one
// exists.
Stamp RedisPart::next_due() const {
  const bool has_work = rows_.has_garbage() || !rows_.listeners().empty() ||
                        std::ranges::any_of(rows_.eviction().policies(), [this](const auto& it) {
                          return must_evict(it.first);
                        });
  return has_work ? Stamp() : rows_.next_pop_expiry();
}

DueStep RedisPart::due_step(Stamp now, const Heard& heard, uint64_t sweep_items) const {
  DueStep step{.pause = std::min(rows_.next_pop_expiry(), now + kListenerSilenceMax) - now};
  Release release{.pop_ids = rows_.expired_pop_ids(now), .gives_back = true};
  if (!release.pop_ids.empty()) {
    kv::encode(Command(std::move(release)), step.command);
    return step;
  }
  for (const auto& [listener, known] : rows_.listeners()) {
    const Duration silence = heard.silence_of(ServiceId::kKv, std::to_string(listener));
    const Duration left = kListenerSilenceMax - std::min(silence, now - known.subscribed_at);
    if (left <= Duration()) {
      kv::encode(Command(Forget{listener}), step.command);
      return step;
    }
    step.pause = std::min(step.pause, left);
  }
  for (const auto& [keyspace, policy] : rows_.eviction().policies()) {
    if (step.command.empty() && must_evict(keyspace)) {
      step = {choose_victims(keyspace, now), Duration::millis(20)};
    }
  }
  if (step.command.empty() && rows_.has_garbage()) {
    kv::encode(Command(Sweep{sweep_items}), step.command);
  }
  return step;
}

}  // namespace quorate::kv
