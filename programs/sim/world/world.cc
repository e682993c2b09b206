// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/world.h"

#include <algorithm>
#include <cstdio>

#include "base/format.h"

namespace quorate::sim {

std::string format_sim_time(Duration duration) {
  return str_format("{}.{:06}s", duration.micros() / 1'000'000, duration.micros() % 1'000'000);
}

World::World(uint64_t seed)
    : now_(Instant::from_nanos(0)), hash_(mix64(seed)), prng_(seed), incarnations_(1) {}

void World::schedule_at(IncarnationId incarnation, Instant when, Action action) {
  ASSERT(when >= now_, "an event cannot be in the past");
  uint32_t slot = 0;
  if (free_slots_.empty()) {
    slot = static_cast<uint32_t>(slots_.size());
    slots_.push_back({incarnation, std::move(action)});
  } else {
    slot = free_slots_.back();
    free_slots_.pop_back();
    slots_[slot] = {incarnation, std::move(action)};
  }
  heap_.push_back({when, ++last_event_number_, slot});
  std::push_heap(heap_.begin(), heap_.end());
}

bool World::step() {
  if (heap_.empty()) {
    return false;
  }
  std::pop_heap(heap_.begin(), heap_.end());
  const EventQueueKey queue_key = heap_.back();
  heap_.pop_back();
  Event event = std::move(slots_[queue_key.slot]);
  free_slots_.push_back(queue_key.slot);
  ASSERT(queue_key.when >= now_);
  now_ = queue_key.when;
  Incarnation& incarnation = incarnations_[event.incarnation.value()];
  if (!incarnation.alive) {
    return true;
  }
  if (incarnation.paused) {
    incarnation.deferred_actions.push_back(std::move(event.action));
    return true;
  }
  mix_into_hash(static_cast<uint64_t>(now_.nanos()) ^ (queue_key.number << 40));
  run(event.incarnation, std::move(event.action));
  return true;
}

void World::run(IncarnationId incarnation, Action action) {
  ++events_;
  action();
  if (after_event_) {
    after_event_(incarnation);
  }
}

void World::run_until(Instant when) {
  stopped_ = false;
  while (!stopped_ && !heap_.empty() && heap_.front().when <= when) {
    step();
  }
  if (!stopped_) {
    now_ = std::max(now_, when);
  }
}

IncarnationId World::begin_incarnation() {
  incarnations_.emplace_back();
  return IncarnationId(static_cast<uint32_t>(incarnations_.size() - 1));
}

void World::end_incarnation(IncarnationId incarnation) {
  ASSERT(!incarnation.none() && incarnations_[incarnation.value()].alive);
  incarnations_[incarnation.value()].alive = false;
  incarnations_[incarnation.value()].deferred_actions.clear();
}

void World::pause(IncarnationId incarnation) {
  ASSERT(!incarnation.none() && alive(incarnation));
  incarnations_[incarnation.value()].paused = true;
}

void World::resume(IncarnationId incarnation) {
  Incarnation& entry = incarnations_[incarnation.value()];
  if (!entry.alive || !entry.paused) {
    return;
  }
  entry.paused = false;
  std::vector<Action> waiting = std::move(entry.deferred_actions);
  entry.deferred_actions.clear();
  for (Action& action : waiting) {
    schedule_at(incarnation, now_, std::move(action));
  }
}

bool World::alive(IncarnationId incarnation) const {
  return incarnations_[incarnation.value()].alive;
}
bool World::paused(IncarnationId incarnation) const {
  return incarnations_[incarnation.value()].paused;
}

Duration World::random_between(Duration low, Duration high) {
  return Duration::nanos(prng_.between(low.nanos(), high.nanos()));
}

void World::count(std::string_view counter_name, uint64_t times) {
  const auto it = counts_.find(counter_name);
  if (it == counts_.end()) {
    counts_.emplace(std::string(counter_name), times);
  } else {
    it->second += times;
  }
}

void World::trace(NodeId node, const std::string& message) {
  const std::string line = format_sim_time(now_ - Instant()) +
                           (node.none() ? " world " : str_format(" n{} ", node)) + message;
  if (is_tracing_) {
    std::puts(line.c_str());
  }
}

namespace {

// The wall clock starts at 2026-01-01T00:00:00Z. Any plausible date would do.
constexpr int64_t kWallMicrosAtStart = 1'767'225'600'000'000;
constexpr __int128 kMillion = 1'000'000;

}  // namespace

void DriftingClock::boot(Prng& prng) {
  base_world_ = world_.now();
  base_local_ = Instant::from_nanos(prng.between(1'000'000'000, 1'000'000'000'000'000));
}

void DriftingClock::set_drift(int64_t parts_per_million) {
  ASSERT(parts_per_million > -500'000 && parts_per_million < 500'000);
  base_local_ = monotonic_now();
  base_world_ = world_.now();
  drift_ppm_ = parts_per_million;
}

Instant DriftingClock::monotonic_now() const {
  const __int128 elapsed = (world_.now() - base_world_).nanos();
  return base_local_ +
         Duration::nanos(static_cast<int64_t>(elapsed * (kMillion + drift_ppm_) / kMillion));
}

Stamp DriftingClock::wall() const {
  return Stamp::from_micros(kWallMicrosAtStart) + (world_.now() - Instant()) + wall_offset_;
}

Instant DriftingClock::world_time_of(Instant when) const {
  const int64_t wait = (when - monotonic_now()).nanos();
  if (wait <= 0) {
    return world_.now();
  }
  const __int128 scaled = static_cast<__int128>(wait) * kMillion / (kMillion + drift_ppm_);
  return world_.now() + Duration::nanos(static_cast<int64_t>(scaled) + 1);
}

Instant Clock::now() const {
  last_reading_ = std::max(clock_.monotonic_now(), last_reading_ + kReadTime);
  return last_reading_;
}

env::TimerId Timer::start(Instant when, Callback callback) {
  const uint64_t id = next_id_++;
  timers_.emplace(id, PendingTimer{when, std::move(callback)});
  arm(id, when);
  return static_cast<env::TimerId>(id);
}

void Timer::arm(uint64_t id, Instant when) {
  if (when == Instant::never()) {
    return;
  }
  world_.schedule_at(incarnation_, clock_.world_time_of(when), [this, id] { fire(id); });
}

void Timer::fire(uint64_t id) {
  const auto it = timers_.find(id);
  if (it == timers_.end()) {
    return;
  }
  // The simulator varies the speed of a node's clock. If the clock has slowed down since the timer
  // was started, the timer is not due yet.
  if (clock_.monotonic_now() < it->second.when) {
    arm(id, it->second.when);
    return;
  }
  Callback callback = std::move(it->second.callback);
  timers_.erase(it);
  callback();
}

void Timer::cancel(env::TimerId id) { timers_.erase(static_cast<uint64_t>(id)); }

void Timer::defer(Callback callback) {
  deferred_.push_back(std::move(callback));
  if (!is_deferred_scheduled_) {
    is_deferred_scheduled_ = true;
    const Duration delay = Duration::nanos(prng_.between(0, kDeferDelayMax.nanos()));
    world_.schedule_after(incarnation_, delay, [this] { run_deferred(); });
  }
}

void Timer::run_deferred() {
  is_deferred_scheduled_ = false;
  std::vector<Callback> callbacks = std::move(deferred_);
  deferred_.clear();
  for (Callback& callback : callbacks) {
    callback();
  }
}

void Timer::post(Callback callback) {
  const uint64_t id = next_id_++;
  timers_.emplace(id, PendingTimer{clock_.monotonic_now(), std::move(callback)});
  world_.schedule_after(incarnation_, Duration(), [this, id] { fire(id); });
}

}  // namespace quorate::sim
