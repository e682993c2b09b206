// SPDX-License-Identifier: Apache-2.0
// The work that the commands of Redis leave to the leader: rows of removed collections, holds that
// were not released, subscriptions of dead nodes, and keys beyond a quota.
#include <algorithm>
#include <tuple>
#include <utility>

#include "base/hash.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "redis/collection.h"
#include "redis/messages.h"
#include "service/kv/redis_part.h"

namespace quorate::service::kv {
namespace {

constexpr char kGarbage[] = {static_cast<char>(RecordKind::kChore), 'g', 0};
constexpr char kHold[] = {static_cast<char>(RecordKind::kChore), 'h', 0};
// The rows of a smaller collection are erased with its key.
constexpr uint64_t kRowsErasedAtOnce = 16;
// A holder is a connection, and the number of its pop.
constexpr size_t kConnectionBytes = 16;
constexpr Duration kHoldTime = Duration::seconds(10);
// The leader compares so many keys for each that it evicts.
constexpr uint64_t kSamples = 5;
constexpr size_t kUseSlots = 1 << 20;
constexpr size_t kShelfAt = 2 + sizeof(uint32_t);

struct Hold {
  Stamp end;
  KeyspaceId keyspace;
  redis::Db db = 0;
  std::string_view holder;
  std::string_view command;
};

bool parse_hold(std::string_view record, Hold& hold) {
  Reader reader(record);
  hold = {reader.stamp(), reader.id<KeyspaceId>(), reader.u8(), reader.bytes(), reader.rest()};
  return reader.ok() && hold.end != Stamp::never() && hold.keyspace.value() <= kBeforeDatabases &&
         hold.db < (hold.keyspace.none() ? redis::kDatabases : 1);
}

std::string hold_key(std::string_view holder) {
  return kHold + std::string(holder.substr(0, kConnectionBytes));
}

bool is_on_shelf(std::string_view key, redis::Shelf shelf) {
  return key.size() > kShelfAt && key[0] == redis::kRowMark && key[1] == 0 &&
         key[kShelfAt] == static_cast<char>(shelf);
}

std::string subject_of(uint64_t listener) { return std::to_string(listener); }

}  // namespace

bool is_subscription(std::string_view table_key) {
  return is_on_shelf(table_key, redis::Shelf::kSubscriptions);
}

// ---- the machine's side -------------------------------------------------------------------------

Answer State::run(const Release& command, const Moment& moment) {
  const uint64_t work = table_.work();
  for (const std::string_view holder : command.holders) {
    redis_->release(holder, command.gives_back, moment);
  }
  paused_work_ += table_.work() - work;
  return Settled{command.holders.size()};
}

Answer State::run(const Sweep& command, const Moment&) {
  return Settled{redis_->sweep(std::min<uint64_t>(command.limit, limits::kExpireItemsMax))};
}

Answer State::run(const Forget& command, const Moment&) {
  return Settled{redis_->forget(command.listener)};
}

// A key that was written since the leader chose it goes, too: a cache may lose any key.
Answer State::run(const Evict& command, const Moment& moment) {
  Settled settled;
  for (const std::string_view key : command.keys) {
    Spot spot(command.keyspace, key);
    find(spot, moment.at);
    const KeyspaceId home = home_of(command.keyspace);
    if (spot.item.found() && redis_->may_evict(home, {.expiring = has_end(spot.item.expires)})) {
      remove(spot, Change::Kind::kDelete);
      redis_->notify(redis::Event::kEvicted, "evicted", spot);
      ++settled.steps;
    }
  }
  return settled;
}

Answer State::answer(const Listen& query, Stamp) const {
  return Settled{redis_->subscriptions_of(query.listener)};
}

void State::subjects(const Query& query, std::vector<std::string>& out) const {
  if (const auto* const listen = std::get_if<Listen>(&query)) {
    if (redis_->subscriptions_of(listen->listener) > 0) {
      out.push_back(subject_of(listen->listener));
    }
  }
}

bool State::has_subject(std::string_view subject) const {
  uint64_t listener = 0;
  return read_whole(subject, listener) && redis_->subscriptions_of(listener) > 0;
}

// ---- records ------------------------------------------------------------------------------------

void State::RedisPart::put(const Table::Place& place, std::string_view record) {
  Table& table = state_.table_;
  const std::string_view key = place.key();
  const bool is_valid =
      (!place.found() || derive(key, table.record(place), -1)) && derive(key, record, 1);
  ASSERT(is_valid);
  table.put(place, {record, {}});
}

void State::RedisPart::erase(const Table::Place& place) {
  Table& table = state_.table_;
  const bool is_valid = derive(place.key(), table.record(place), -1);
  ASSERT(is_valid);
  table.erase(place);
}

bool State::RedisPart::derive(std::string_view key, std::string_view record, int64_t sign) {
  if (key.starts_with(kGarbage)) {
    garbage_ += static_cast<uint64_t>(sign);
    return key.size() > 4 && key[2] == redis::kRowMark;
  }
  if (key.front() != redis::kRowMark) {
    Hold hold;
    if (!parse_hold(record, hold) || key != hold_key(hold.holder)) {
      return false;
    }
    sign > 0 ? holds_.add(hold.end, key) : holds_.remove(hold.end, key);
  } else if (is_subscription(key)) {
    if (key.size() < kShelfAt + sizeof(uint64_t)) {
      return false;
    }
    const auto rows = listeners_.try_emplace(redis::listener_of(key)).first;
    sign > 0 ? (void)rows->second.emplace(key) : (void)rows->second.erase(rows->second.find(key));
    if (sign > 0) {
      subscribed_at_[rows->first] = state_.at_;
    } else if (rows->second.empty()) {
      subscribed_at_.erase(rows->first);
      listeners_.erase(rows);
    }
  } else if (is_on_shelf(key, redis::Shelf::kSettings) &&
             key.substr(kShelfAt + 1) == redis::kPolicySetting && record != "noeviction") {
    const KeyspaceId keyspace(
        static_cast<uint32_t>(redis::read_big_endian(key.substr(2), sizeof(uint32_t))));
    sign > 0 ? (void)policies_.emplace(keyspace, record) : (void)policies_.erase(keyspace);
    used_at_.resize(sign > 0 ? kUseSlots : used_at_.size());
  }
  return true;
}

void State::RedisPart::clear() {
  ASSERT(marks_.empty(), "no command or trial is under way");
  garbage_ = 0;
  holds_.clear();
  listeners_.clear();
  subscribed_at_.clear();
  policies_.clear();
}

// ---- garbage ------------------------------------------------------------------------------------

redis::Head State::RedisPart::head_of(const KeyRecord& record) {
  redis::Head head;
  const bool is_valid = !record.item.is_collection() || redis::parse_head(record.stored, head);
  ASSERT(is_valid);
  head.fields = {};
  return head;
}

void State::RedisPart::drop_rows(const redis::Head& head) {
  if (head.id == 0) {
    return;
  }
  const std::string prefix = redis::rows_prefix(head.id);
  if (uint64_t left = kRowsErasedAtOnce; !erase_rows(prefix, left)) {
    put(kGarbage + prefix, {});
  }
}

void State::RedisPart::drop_shelves(KeyspaceId keyspace) {
  const std::string prefix = redis::shelves_prefix(keyspace.value());
  if (uint64_t none = 0; !erase_rows(prefix, none)) {
    put(kGarbage + prefix, {});
  }
}

bool State::RedisPart::erase_rows(std::string_view prefix, uint64_t& left) {
  for (std::string key;;) {
    const Table::Cursor first = state_.table_.at_or_after(prefix);
    if (!first.valid() || !first.key().starts_with(prefix)) {
      return true;
    }
    if (left == 0) {
      return false;
    }
    left -= std::min<uint64_t>(left, 1 + (first.key().size() + first.record().size()) / 8'192);
    erase(key.assign(first.key()));
  }
}

uint64_t State::RedisPart::sweep(uint64_t most) {
  uint64_t left = most;
  while (garbage_ > 0 && left > 0) {
    const std::string key(state_.table_.at_or_after(kGarbage).key());
    if (erase_rows(std::string_view(key).substr(2), left)) {
      erase(key);
      left -= left > 0 ? 1 : 0;
    }
  }
  return most - left;
}

// ---- holds --------------------------------------------------------------------------------------

void State::RedisPart::hold(const Run& run, redis::Db db, std::string_view command) {
  if (redis::setting_of(RedisStore(state_, run.keyspace, {}), redis::kPopsSetting) == "once") {
    return;
  }
  std::string record;
  Writer writer(record);
  writer.stamp(Lifetime::lasting(kHoldTime).end(state_.at_, {}));
  writer.id(run.keyspace);
  writer.u8(db);
  writer.bytes(run.holder);
  writer.raw(command);
  put(hold_key(run.holder), record);
  is_holding_ = true;
}

// An element is lost if its key has got another type meanwhile, as it would have been in the list.
void State::RedisPart::release(std::string_view holder, bool gives_back, const Moment& moment) {
  const std::string key = hold_key(holder);
  const std::string record(state_.table_.find(key).value_or(""));
  Hold hold;
  if (!parse_hold(record, hold) || hold.holder != holder) {
    return;
  }
  erase(key);
  const bool is_dropped = state_.check_room(hold.keyspace, 0, 0).code() == Code::kNotFound;
  if (gives_back && !is_dropped && !MUTANT(holds_are_not_given_back)) {
    breath_ = moment.breath;
    RedisStore store(state_, hold.keyspace, moment.at);
    const redis::Access access;
    redis::Session session{.view = store,
                           .store = &store,
                           .access = access,
                           .now = moment.at,
                           .db = hold.db,
                           .breath = moment.breath};
    run_quietly(session, hold.command);
  }
}

// ---- listeners ----------------------------------------------------------------------------------

uint64_t State::RedisPart::subscriptions_of(uint64_t listener) const {
  const auto found = listeners_.find(listener);
  return found == listeners_.end() ? 0 : found->second.size();
}

uint64_t State::RedisPart::forget(uint64_t listener) {
  const uint64_t count = std::min<uint64_t>(subscriptions_of(listener), limits::kExpireItemsMax);
  for (uint64_t done = 0; done < count; ++done) {
    erase(std::string(*listeners_.at(listener).begin()));
  }
  if (count > 0) {
    ++state_.news_;
    state_.note({}, {.kind = Change::Kind::kForgotten, .version = listener});
  }
  return count;
}

void State::RedisPart::publish(redis::Event event, std::string_view name, const Spot& spot) {
  RedisStore store(state_, home_of(spot.keyspace), state_.at_);
  (void)redis::notify(store, event, name, {db_of(spot.keyspace), spot.name});
}

void State::RedisPart::publish_put(const Spot& spot, bool sets_end) {
  if (!spot.item.found()) {
    publish(redis::Event::kNew, "new", spot);
  }
  publish(redis::Event::kString, "set", spot);
  if (sets_end) {
    publish(redis::Event::kGeneric, "expire", spot);
  }
}

// ---- eviction -----------------------------------------------------------------------------------

bool State::RedisPart::may_evict(KeyspaceId keyspace, const Amount& used) const {
  const auto policy = policies_.find(keyspace);
  return policy != policies_.end() && (policy->second.starts_with("allkeys") || used.expiring > 0);
}

bool State::RedisPart::is_over_quota(KeyspaceId keyspace, const Amount& used) const {
  const Usage quota = state_.usage(keyspace);
  return (quota.keys_max > 0 && static_cast<uint64_t>(used.keys) > quota.keys_max) ||
         (quota.bytes_max > 0 && static_cast<uint64_t>(used.bytes) > quota.bytes_max);
}

size_t State::RedisPart::slot_of_use(std::string_view table_key) const {
  return hash64(table_key) % used_at_.size();
}

// Takes the database of a random key, and the worst of some samples from it. The choice is not
// state: only this replica knows which keys it has served.
std::string State::RedisPart::choose_victims(KeyspaceId home, Stamp now) const {
  const std::string& policy = policies_.at(home);
  const bool is_volatile = policy.starts_with("volatile");
  Amount used = state_.against_quota(home);
  uint64_t chance = mix64(state_.revision_.value() + static_cast<uint64_t>(now.micros()));
  Evict evict{home};
  uint64_t place = chance % static_cast<uint64_t>(is_volatile ? used.expiring : used.keys);
  for (redis::Db db = 0;; evict.keyspace = keyspace_of(home, ++db)) {
    const Usage usage = state_.usage(evict.keyspace);
    if (place < (is_volatile ? usage.expiring : usage.keys)) {
      break;
    }
    place -= is_volatile ? usage.expiring : usage.keys;
  }
  const TableKey begin(evict.keyspace, RecordKind::kKey, {});
  const std::string end = prefix_end(begin.view());
  // If few keys expire, a sample may have none.
  for (size_t left = limits::kExpireItemsMax; left > 0 && is_over_quota(home, used); --left) {
    std::tuple<int64_t, std::string_view, uint64_t> worst{INT64_MAX, {}, 0};
    for (uint64_t sample = 0; sample < kSamples; ++sample) {
      const Table::Cursor any = state_.table_.any_between(begin.view(), end, ++chance);
      const Item item = key_record_of(any.record()).item;
      const std::string_view name = any.key().substr(begin.view().size());
      const int64_t age = static_cast<uint32_t>(tick_of(now) - used_at_[slot_of_use(any.key())]);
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

Stamp State::RedisPart::next_due() const {
  const auto evicts = [this](const auto& policy) {
    const Amount used = state_.against_quota(policy.first);
    return may_evict(policy.first, used) && is_over_quota(policy.first, used);
  };
  const bool has_work = garbage_ > 0 || !listeners_.empty() ||
                        std::any_of(policies_.begin(), policies_.end(), evicts);
  return has_work ? Stamp() : holds_.next();
}

DueStep State::RedisPart::due_step(Stamp now, const Heard& heard) const {
  DueStep step{.pause = std::min(holds_.next(), now + kListenerSilenceMax) - now};
  Release release{.gives_back = true};
  (void)holds_.walk(now, [&](Stamp, std::string_view key) {
    Hold hold;
    (void)parse_hold(*state_.table_.find(key), hold);
    release.holders.push_back(hold.holder);
    return release.holders.size() < limits::kExpireItemsMax;
  });
  if (!release.holders.empty()) {
    kv::encode(Command(std::move(release)), step.command);
    return step;
  }
  for (const auto& [listener, at] : subscribed_at_) {
    const Duration silence = heard.silence_of(ServiceId::kKv, subject_of(listener));
    const Duration left = kListenerSilenceMax - std::min(silence, now - at);
    if (left <= Duration()) {
      kv::encode(Command(Forget{listener}), step.command);
      return step;
    }
    step.pause = std::min(step.pause, left);
  }
  for (const auto& [keyspace, policy] : policies_) {
    const Amount used = state_.against_quota(keyspace);
    if (step.command.empty() && may_evict(keyspace, used) && is_over_quota(keyspace, used)) {
      step = {choose_victims(keyspace, now), Duration::millis(20)};
    }
  }
  if (step.command.empty() && garbage_ > 0) {
    kv::encode(Command(Sweep{state_.tend_items_}), step.command);
  }
  return step;
}

// ---- invariants ---------------------------------------------------------------------------------

void State::RedisPart::check_invariants() const {
  ASSERT(marks_.empty() && journal_.size() == 0);
  holds_.check_invariants();
  const Table& table = state_.table_;
  std::set<std::string> owned;
  std::set<std::string> with_rows;
  uint64_t garbage = 0;
  uint64_t holds = 0;
  for (Table::Cursor at = table.first(); at.valid(); at.next()) {
    const RecordKind kind = parts_of(at.key()).kind;
    if (kind == RecordKind::kKey) {
      const redis::Head head = head_of(key_record_of(at.record()));
      const bool is_new = head.id == 0 || owned.insert(redis::rows_prefix(head.id)).second;
      ASSERT(is_new, "two keys have the same rows");
    } else if (kind == RecordKind::kRow && at.key()[1] != 0) {
      with_rows.emplace(at.key().substr(0, 2 + static_cast<uint8_t>(at.key()[1])));
    } else if (at.key().starts_with(kGarbage)) {
      const bool is_new = owned.emplace(at.key().substr(2)).second;
      ASSERT(is_new, "the rows of a key are garbage");
      ++garbage;
    } else if (kind == RecordKind::kChore) {
      ++holds;
    }
  }
  ASSERT(std::includes(owned.begin(), owned.end(), with_rows.begin(), with_rows.end()),
         "rows belong to no key");
  ASSERT(garbage == garbage_ && holds == holds_.size());
}

size_t State::RedisPart::memory_bytes() const {
  return holds_.memory_bytes() + replies_.capacity() + effects_.capacity() + copied_.capacity() +
         used_at_.capacity() * sizeof(uint32_t);
}

}  // namespace quorate::service::kv
