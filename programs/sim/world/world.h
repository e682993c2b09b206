// SPDX-License-Identifier: Apache-2.0
// World: the discrete-event scheduler of the simulator. It runs one queue of events on one thread,
// ordered by simulated time and then by sequence number.
//
// Everything that happens in a simulation is an event of this queue, and every random choice
// derives from the world's seed. So a run is a function of its seed. A hash of all events, and of
// the bytes that nodes send and write, verifies that: two runs of one seed must end with the same
// hash.
//
// An Incarnation is one run of a process. Each event belongs either to a process or to the world
// itself. When a process ends, its pending events are dropped. While a process is paused (SIGSTOP),
// its clock keeps running and its events are queued. They all run, in order, when it resumes.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/prng.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/timer.h"

namespace quorate::sim {

// Formats a duration as "1.234567s", for timelines and reports.
[[nodiscard]] std::string format_sim_time(Duration duration);

// Identifies one run of a process, from its start to its death. Zero is used for the simulator's
// own events, which belong to no process.
using IncarnationId = StrongInteger<struct IncarnationTag, uint32_t>;

class World {
 public:
  using Action = UniqueFunction<void()>;

  explicit World(uint64_t seed);
  World(const World&) = delete;
  World& operator=(const World&) = delete;

  // ---- events -----------------------------------------------------------------------------------
  void schedule_at(Instant when, Action action) {
    schedule_at(IncarnationId(), when, std::move(action));
  }
  void schedule_at(IncarnationId incarnation, Instant when, Action action);
  void schedule_after(Duration delay, Action action) {
    schedule_at(now_ + delay, std::move(action));
  }
  void schedule_after(IncarnationId incarnation, Duration delay, Action action) {
    schedule_at(incarnation, now_ + delay, std::move(action));
  }
  // Runs the next event; false if there is none.
  bool step();
  // Runs all events up to `when` and advances the simulated time to `when`. Returns early if stop()
  // is called.
  void run_until(Instant when);
  // Makes run_until() return after the current event.
  void stop() { stopped_ = true; }
  [[nodiscard]] bool stopped() const { return stopped_; }
  // Sets a hook that is called after each event, with the process to which the event belonged.
  void set_after_event(UniqueFunction<void(IncarnationId)> hook) { after_event_ = std::move(hook); }

  // ---- processes --------------------------------------------------------------------------------
  [[nodiscard]] IncarnationId begin_incarnation();
  void end_incarnation(IncarnationId incarnation);
  void pause(IncarnationId incarnation);
  void resume(IncarnationId incarnation);
  [[nodiscard]] bool alive(IncarnationId incarnation) const;
  [[nodiscard]] bool paused(IncarnationId incarnation) const;

  // ---- random numbers, hash and counters --------------------------------------------------------
  [[nodiscard]] Prng fork_prng() { return prng_.fork(); }
  Prng& prng() { return prng_; }
  // Returns a random duration, uniform in [low, high], from the world's own generator.
  [[nodiscard]] Duration random_between(Duration low, Duration high);
  void mix_into_hash(uint64_t value) { hash_ = mix64(hash_ ^ value); }
  [[nodiscard]] uint64_t hash() const { return hash_; }
  [[nodiscard]] uint64_t events() const { return events_; }
  [[nodiscard]] Instant now() const { return now_; }
  // Increments the coverage counter of a rare code path. A test scenario (SimulationPlan) fails if
  // a counter in its must_reach list stays zero.
  void count(std::string_view counter_name, uint64_t times = 1);
  [[nodiscard]] const std::map<std::string, uint64_t, std::less<>>& counts() const {
    return counts_;
  }

  // ---- timeline ---------------------------------------------------------------------------------
  void set_tracing(bool enabled) { is_tracing_ = enabled; }
  [[nodiscard]] bool tracing() const { return is_tracing_; }
  // Prints a line of the timeline if tracing is on. `node` is zero for events that belong to no
  // node. Callers should build `message` only if tracing() is true.
  void trace(NodeId node, const std::string& message);

 private:
  struct Event {
    IncarnationId incarnation;
    Action action;
  };
  struct EventQueueKey {
    Instant when;
    uint64_t number;
    uint32_t slot;
    // The order is reversed, because the standard heap has its largest element first.
    bool operator<(const EventQueueKey& other) const {
      if (when != other.when) {
        return when > other.when;
      }
      return number > other.number;
    }
  };
  struct Incarnation {
    bool alive = true;
    bool paused = false;
    std::vector<Action> deferred_actions;
  };

  void run(IncarnationId incarnation, Action action);

  Instant now_;
  uint64_t last_event_number_ = 0;
  uint64_t events_ = 0;
  uint64_t hash_;
  bool stopped_ = false;
  Prng prng_;
  std::vector<EventQueueKey> heap_;
  std::vector<Event> slots_;
  std::vector<uint32_t> free_slots_;
  std::vector<Incarnation> incarnations_;
  UniqueFunction<void(IncarnationId)> after_event_;
  std::map<std::string, uint64_t, std::less<>> counts_;
  bool is_tracing_ = false;
};

// The virtual clock and timer of one process.
//
// DriftingClock simulates the clocks of a machine. The monotonic clock runs a little fast or slow;
// this drift is given in parts per million and may change over time. The wall clock can jump. A
// node uses these clocks through Clock and Timer. Timer deadlines refer to the node's own monotonic
// clock.
//
// Timer::defer() runs its callback after a random delay of up to kDeferDelayMax, so that different
// seeds group the inputs into different iterations of the event loop.

inline constexpr Duration kDeferDelayMax = Duration::micros(40);

class DriftingClock {
 public:
  explicit DriftingClock(World& world) : world_(world) {}

  // Simulates a reboot: the monotonic clock restarts at a random value.
  void boot(Prng& prng);
  void set_drift(int64_t parts_per_million);
  // Makes the wall clock jump. The monotonic clock is unaffected.
  void jump(Duration offset) { wall_offset_ = wall_offset_ + offset; }

  [[nodiscard]] Instant monotonic_now() const;
  [[nodiscard]] Stamp wall() const;
  // Converts `when` from this machine's monotonic clock to global simulated time. Returns the
  // current time if `when` is in the past.
  [[nodiscard]] Instant world_time_of(Instant when) const;
  [[nodiscard]] int64_t drift() const { return drift_ppm_; }

 private:
  World& world_;
  Instant base_world_;
  Instant base_local_;
  int64_t drift_ppm_ = 0;
  Duration wall_offset_;
};

// Simulated time stands still during an event, but real time does not. So each reading of this
// clock is later than the previous one, which exposes code that uses an outdated reading.
class Clock : public env::Clock {
 public:
  static constexpr Duration kReadTime = Duration::micros(1);

  explicit Clock(const DriftingClock& clock) : clock_(clock) {}
  [[nodiscard]] Instant now() const override;
  [[nodiscard]] Stamp wall() const override { return clock_.wall(); }

 private:
  const DriftingClock& clock_;
  mutable Instant last_reading_;
};

class Timer : public env::Timer {
 public:
  Timer(World& world, const DriftingClock& clock, IncarnationId incarnation)
      : world_(world), clock_(clock), incarnation_(incarnation), prng_(world.fork_prng()) {}

  env::TimerId start(Instant when, Callback callback) override;
  void cancel(env::TimerId id) override;
  void defer(Callback callback) override;
  void post(Callback callback) override;

 private:
  struct PendingTimer {
    Instant when;
    Callback callback;
  };

  void arm(uint64_t id, Instant when);
  void fire(uint64_t id);
  void run_deferred();

  World& world_;
  const DriftingClock& clock_;
  IncarnationId incarnation_;
  Prng prng_;
  uint64_t next_id_ = 1;
  std::map<uint64_t, PendingTimer> timers_;
  std::vector<Callback> deferred_;
  bool is_deferred_scheduled_ = false;
};

}  // namespace quorate::sim
