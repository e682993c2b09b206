// SPDX-License-Identifier: Apache-2.0
// Loop: the event loop of a node. It implements env::Timer and shares its Asio context with the
// protocol frontends, so that one thread handles all sockets, disk completions, timers and posts.
//
// The phases of one iteration, called a turn:
//
//   input        ready sockets and descriptors (for a bounded time), due timers, posts
//   step         the callbacks that env::Timer::defer() has queued so far
//   submit       asynchronous disk work, in one submission
//   send         the frames queued in this turn, with one system call per peer
//   disk         blocking disk work: one write and one sync
//   yield        if env::Timer::request_yield() was called
//   wait         if nothing is due: polls for Options::spin_time, and then sleeps in the kernel
//
// This order holds no matter in which order the work was queued. As a result, the disk works while
// frames are sent, no frame waits for a blocking sync, and all writes of a turn share one sync.
//
// Thread rule: run(), turn() and every callback run on one thread. post(), stop() and
// try_run_inline() may be called on any thread.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <initializer_list>
#include <memory>
#include <mutex>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/function.h"
#include "base/time.h"
#include "env/timer.h"
#include "os/clock.h"
#include "os/loop_mutex.h"

namespace boost::asio {
class io_context;
}

namespace quorate::os {

// TimerQueue: the timers of one loop, earliest first. Ties fire in the order they were added.
//
// It is a four-ary heap. The callbacks are in a separate table of slots, so a heap element has only
// 24 bytes and is cheap to move. Each slot stores its timer's position in the heap, for cancel().
// Adding, cancelling and taking a timer cost O(log n) and need no allocation per timer.
//
// Invariants:
//   1. heap_[slots_[s].place].slot == s for every slot in use.
//   2. A TimerId names a slot and its generation; a slot's generation grows when it is freed, so an
//      old id never cancels a new timer.

class TimerQueue {
 public:
  using Callback = env::Timer::Callback;

  env::TimerId add(Instant when, Callback callback) {
    const uint32_t slot = allocate_slot();
    slots_[slot].callback = std::move(callback);
    heap_.push_back(Key{when, ++last_sequence_, slot});
    sift_up(heap_.size() - 1);
    return env::TimerId{uint64_t{slots_[slot].generation} << 32 | slot};
  }

  // Removes a timer. Returns false if it has already fired or was cancelled before.
  bool cancel(env::TimerId id) {
    const auto slot = static_cast<uint32_t>(static_cast<uint64_t>(id));
    const auto generation = static_cast<uint32_t>(static_cast<uint64_t>(id) >> 32);
    if (slot >= slots_.size() || slots_[slot].generation != generation) {
      return false;
    }
    const Callback dropped = std::move(slots_[slot].callback);
    erase(slots_[slot].heap_index);
    free_slot(slot);
    return true;
  }

  // Removes the earliest timer and returns its callback, or an empty callback if no timer is due.
  [[nodiscard]] Callback take_due(Instant now) {
    if (heap_.empty() || heap_.front().when > now) {
      return {};
    }
    const uint32_t slot = heap_.front().slot;
    Callback callback = std::move(slots_[slot].callback);
    erase(0);
    free_slot(slot);
    return callback;
  }

  [[nodiscard]] Instant next() const {
    if (heap_.empty()) {
      return Instant::never();
    }
    return heap_.front().when;
  }
  [[nodiscard]] size_t size() const { return heap_.size(); }

 private:
  struct Key {
    Instant when;
    uint64_t sequence;
    uint32_t slot;
    bool operator<(const Key& other) const {
      if (when != other.when) {
        return when < other.when;
      }
      return sequence < other.sequence;
    }
  };
  struct Slot {
    Callback callback;
    uint32_t generation = 1;  // never 0, so that no id equals TimerId::kNone
    uint32_t heap_index = 0;
  };

  uint32_t allocate_slot() {
    if (free_slots_.empty()) {
      slots_.emplace_back();
      return static_cast<uint32_t>(slots_.size() - 1);
    }
    const uint32_t slot = free_slots_.back();
    free_slots_.pop_back();
    return slot;
  }

  void free_slot(uint32_t slot) {
    uint32_t& generation = slots_[slot].generation;
    generation = generation == UINT32_MAX ? 1 : generation + 1;
    free_slots_.push_back(slot);
  }

  void put(size_t index, const Key& key) {
    heap_[index] = key;
    slots_[key.slot].heap_index = static_cast<uint32_t>(index);
  }

  void sift_up(size_t index) {
    const Key key = heap_[index];
    while (index > 0 && key < heap_[(index - 1) / 4]) {
      put(index, heap_[(index - 1) / 4]);
      index = (index - 1) / 4;
    }
    put(index, key);
  }

  void sift_down(size_t index) {
    const Key key = heap_[index];
    while (true) {
      const size_t first = index * 4 + 1;
      if (first >= heap_.size()) {
        break;
      }
      size_t smallest = first;
      for (size_t child = first + 1; child < first + 4 && child < heap_.size(); ++child) {
        if (heap_[child] < heap_[smallest]) {
          smallest = child;
        }
      }
      if (!(heap_[smallest] < key)) {
        break;
      }
      put(index, heap_[smallest]);
      index = smallest;
    }
    put(index, key);
  }

  void erase(size_t index) {
    ASSERT(index < heap_.size());
    const Key last = heap_.back();
    heap_.pop_back();
    if (index == heap_.size()) {
      return;
    }
    put(index, last);
    sift_down(index);
    sift_up(slots_[last.slot].heap_index);
  }

  std::vector<Key> heap_;
  std::vector<Slot> slots_;
  std::vector<uint32_t> free_slots_;
  uint64_t last_sequence_ = 0;
};

class Loop final : public env::Timer {
 public:
  enum class Phase : uint8_t { kStep, kSubmit, kSend, kDisk };

  using InstallReactor = void (*)(boost::asio::io_context& context, Loop& loop);

  struct Options {
    // How long to busy-poll before sleeping in the kernel. Polling avoids the wake-up, which costs
    // tens of microseconds on a virtual machine. A polling loop yields its CPU to waiting threads.
    // Only one loop per process polls at a time. A loop polls less often if it keeps finding no
    // input.
    Duration spin_time = {};
    // If set, the loop is shared: other threads may call try_run_inline(). The function must give
    // the new context a reactor that waits inside run_unlocked(). A shared loop must be created,
    // run and destroyed on one thread.
    InstallReactor install_reactor = nullptr;
  };

  struct Counters {
    uint64_t turns = 0;
    uint64_t waits = 0;     // turns that ended asleep in the kernel
    uint64_t spins = 0;     // turns that ended by polling
    uint64_t yields = 0;    // CPU yields requested by request_yield()
    uint64_t handlers = 0;  // handlers run for sockets and other descriptors
    uint64_t timers = 0;
    uint64_t wakes = 0;  // how often post() had to wake the sleeping loop
    // The time that the loop has spent working, as a measure of its load. Blocking disk writes are
    // not counted, because their duration does not grow with the load.
    Duration busy_time;
  };

  Loop() : Loop(Options{}) {}
  explicit Loop(Options options);
  ~Loop() override;
  Loop(const Loop&) = delete;
  Loop& operator=(const Loop&) = delete;

  // Runs the loop until stop(). May be called again afterwards.
  void run();
  // Runs one iteration without waiting for input. For tests, and for programs with a loop of their
  // own.
  void turn();
  // Makes run() return after the current iteration.
  void stop();

  env::TimerId start(Instant when, Callback callback) override;
  void cancel(env::TimerId id) override;
  void defer(Callback callback) override { defer(Phase::kStep, std::move(callback)); }
  void request_yield() override { yield_requested_ = true; }
  void post(Callback callback) override;
  // Like defer() above, but runs the callback in the given phase of the iteration.
  void defer(Phase phase, Callback callback) {
    deferred_[static_cast<size_t>(phase)].push_back(std::move(callback));
  }
  // True if any callback is queued for the given phase.
  [[nodiscard]] bool has_deferred(Phase phase) const {
    return !deferred_[static_cast<size_t>(phase)].empty();
  }

  // Runs `action` on the calling thread, with the same exclusive access to the loop's objects that
  // a callback has. Does nothing if the loop is busy. `action` must be short, and must not use
  // sockets or files. REQUIRES: the loop is shared.
  template <class Action>
  void try_run_inline(Action action) {
    ASSERT(is_shared());
    const std::unique_lock lock(objects_mutex_, std::try_to_lock);
    if (!lock.owns_lock()) {
      return;
    }
    const bool was_idle = is_idle();
    const Instant next_timer = timers_.next();
    action();
    if (was_idle && (!is_idle() || timers_.next() < next_timer)) {
      post([] {});  // a sleeping loop would not notice its new work
    }
  }
  // Runs a system call, during which other threads can use try_run_inline(). REQUIRES: no code
  // above the layer `os` is in the middle of a callback.
  template <class SystemCall>
  void run_unlocked(SystemCall call) {
    unlock_objects();
    call();
    lock_objects();
  }

  // Returns true if this iteration has used up its time for input, or if the loop has not started.
  // A long-running input handler checks this regularly. On true, the handler stops and posts its
  // remaining work to context().
  [[nodiscard]] bool is_input_budget_spent() const { return clock_.now() >= input_deadline_; }
  // Each iteration has a time budget for client input. This extends that budget by `time`, which
  // the caller has spent on frames from other nodes and not on clients.
  void extend_client_budget(Duration time) { client_deadline_ = client_deadline_ + time; }

  [[nodiscard]] boost::asio::io_context& context();
  [[nodiscard]] const Clock& clock() const { return clock_; }
  [[nodiscard]] const Counters& counters() const { return counters_; }
  [[nodiscard]] size_t timers() const { return timers_.size(); }

 private:
  struct Reactor;

  [[nodiscard]] bool is_shared() const { return options_.install_reactor != nullptr; }
  void lock_objects() {
    if (is_shared()) {
      objects_mutex_.lock_for_loop();
    }
  }
  void unlock_objects() {
    if (is_shared()) {
      objects_mutex_.unlock_for_loop();
    }
  }
  void poll_input(Instant begin);
  void fire_timers();
  void run_posts();
  void run_phase(Phase phase);
  [[nodiscard]] bool is_idle() const;
  // Blocks until there is input, a timer is due or a callback is posted.
  void wait();
  [[nodiscard]] bool spin();
  void yield_if_requested();
  [[nodiscard]] bool yield();
  [[nodiscard]] bool worth_spinning();
  void arm_alarm();
  void listen_for_wake();
  void listen_for_alarm();
  [[nodiscard]] bool anything_posted();

  const Options options_;
  const Clock clock_;
  std::unique_ptr<Reactor> reactor_;
  TimerQueue timers_;
  // The time for which the kernel's timer is set. It may be earlier than the first timer in
  // timers_, but is never later while the loop sleeps.
  Instant alarm_ = Instant::never();
  Instant client_deadline_;
  Instant input_deadline_;
  Duration non_input_time_;  // the duration of the last iteration, without its input phase
  std::array<std::vector<Callback>, 4> deferred_;
  std::vector<Callback> running_;  // the callbacks being run; reused for its capacity
  Counters counters_;
  int spin_score_;
  uint32_t spins_skipped_ = 0;
  bool yield_requested_ = false;
  uint32_t yields_to_skip_ = 0;
  bool stop_ = false;
  LoopMutex objects_mutex_;  // used only if the loop is shared

  std::mutex mutex_;  // guards the members below, which other threads access
  std::vector<Callback> posted_;
  uint64_t wakes_ = 0;
  bool asleep_ = false;  // true if the next post() must wake the loop
};

// SignalWatcher: delivers POSIX signals as ordinary callbacks on an event loop, so the callbacks
// need not be async-signal-safe. A process must have at most one SignalWatcher object for each
// signal number.

class SignalWatcher {
 public:
  using Callback = UniqueFunction<void(int signal)>;

  // Calls back for each of `signals` (SIGTERM, SIGINT) until destroyed.
  SignalWatcher(Loop& loop, std::initializer_list<int> signals, Callback callback);
  ~SignalWatcher();

 private:
  struct SignalWaiter;
  std::shared_ptr<SignalWaiter> waiter_;
};

// Makes a write to a closed socket return an error, without changing the signal handlers of the
// process. It applies to the calling thread, and to the threads that it starts afterwards.
void block_sigpipe_in_this_thread();

}  // namespace quorate::os
