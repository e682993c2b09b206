// SPDX-License-Identifier: Apache-2.0
#include "os/loop.h"

#include <sched.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>
#include <unistd.h>
#include <boost/asio/buffer.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/signal_set.hpp>

#include <algorithm>
#include <atomic>
#include <csignal>
#include <utility>

#include "base/assert.h"

namespace quorate::os {
namespace {

namespace asio = boost::asio;

// These constants limit how long one iteration of the loop reads input. Reading for too long delays
// Raft, and followers start an election if their leader is silent for 150 ms. Reading too briefly
// gives small batches, which are expensive with thousands of groups. As a compromise, client input
// gets as much time as the rest of the previous iteration took, but at least kClientInputTimeMin.
// All input together, including frames from peers, is limited to kInputTimeMax.
constexpr int kHandlersPerTurn = 512;
constexpr Duration kClientInputTimeMin = Duration::millis(5);
constexpr Duration kInputTimeMax = Duration::millis(60);
// Local reads are answered in the input phase, so busy readers use up all of its time. If work
// waits for the step phase, such as a write or a follower's read index, this replaces
// kClientInputTimeMin.
constexpr Duration kStepDelayMin = Duration::micros(100);
// The initial and maximum value of spin_score_, a score of how useful busy-polling has been. The
// score rises by one when polling finds work, and falls by one when it does not.
constexpr int kSpinScoreMax = 8;
// If busy-polling keeps finding no work, the loop tries it only once in this many waits.
constexpr uint32_t kSpinRetryWaits = 64;

// If sched_yield() takes longer than this, the loop assumes that it shares its processor with a
// CPU-bound thread, and that further yields would be just as slow. Normally a yield returns within
// microseconds, after a kernel thread or another node has run briefly.
constexpr Duration kSlowYieldThreshold = Duration::millis(1);
// After a yield that took longer than kSlowYieldThreshold, the loop skips this many opportunities
// to yield or busy-poll, because next to a CPU-bound thread each yield costs a whole time slice.
constexpr uint32_t kYieldsToSkip = 1024;

// Returns the flag that a thread must hold while it busy-polls. Only one thread per process may
// busy-poll at a time, because polling occupies a processor that other threads may need.
std::atomic_flag& spin_permit() {
  static std::atomic_flag permit;
  return permit;
}

int check_descriptor(int descriptor) {
  ASSERT(descriptor >= 0, "cannot create a file descriptor for the event loop");
  return descriptor;
}

// The reactor must be installed before the first descriptor is created, which would install Asio's.
asio::io_context& with_reactor(asio::io_context& context, Loop& loop,
                               Loop::InstallReactor install) {
  if (install != nullptr) {
    install(context, loop);
  }
  return context;
}

}  // namespace

struct Loop::Reactor {
  explicit Reactor(Loop& loop)
      : wake(with_reactor(context, loop, loop.options_.install_reactor),
             check_descriptor(::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC))) {}

  // The argument 1 is Asio's concurrency hint: only one thread runs this context. Other threads may
  // still post to it.
  asio::io_context context{1};
  asio::posix::stream_descriptor wake;
  asio::posix::stream_descriptor alarm{
      context, check_descriptor(::timerfd_create(kInstantClock, TFD_NONBLOCK | TFD_CLOEXEC))};
  uint64_t wake_count = 0;
  uint64_t alarm_count = 0;
};

Loop::Loop(Options options)
    : options_(options), reactor_(std::make_unique<Reactor>(*this)), spin_score_(kSpinScoreMax) {
  lock_objects();
  listen_for_wake();
  listen_for_alarm();
}

Loop::~Loop() { unlock_objects(); }

asio::io_context& Loop::context() { return reactor_->context; }

void Loop::run() {
  reactor_->context.restart();
  while (true) {
    turn();
    if (std::exchange(stop_, false)) {
      return;
    }
    if (is_idle()) {
      wait();
    }
  }
}

void Loop::stop() {
  // Set the flag through post(), which also wakes the loop if it is sleeping.
  post([this] { stop_ = true; });
}

void Loop::turn() {
  ++counters_.turns;
  const Instant begin = clock_.now();
  poll_input(begin);
  const Instant input_done_at = clock_.now();
  fire_timers();
  run_posts();
  run_phase(Phase::kStep);
  run_phase(Phase::kSubmit);
  run_phase(Phase::kSend);
  const Instant sent_at = clock_.now();
  counters_.busy_time = counters_.busy_time + (sent_at - begin);
  const bool has_disk_work = has_deferred(Phase::kDisk);
  run_phase(Phase::kDisk);
  non_input_time_ = (has_disk_work ? clock_.now() : sent_at) - input_done_at;
  yield_if_requested();
}

void Loop::poll_input(Instant begin) {
  input_deadline_ = begin + kInputTimeMax;
  const Duration client_time = std::clamp(non_input_time_, kClientInputTimeMin, kInputTimeMax);
  client_deadline_ = begin + client_time;  // frames from peers extend it
  const Duration time_ceded_to_step_phase =
      client_time - std::clamp(non_input_time_, kStepDelayMin, kInputTimeMax);
  for (int i = 0; i < kHandlersPerTurn && reactor_->context.poll_one() > 0; ++i) {
    ++counters_.handlers;
    const Instant now = clock_.now();
    if (now >= std::min(client_deadline_, input_deadline_) ||
        (now + time_ceded_to_step_phase >= client_deadline_ && has_deferred(Phase::kStep))) {
      break;
    }
  }
}

void Loop::fire_timers() {
  if (timers_.size() == 0) {
    return;
  }
  const Instant now = clock_.now();
  // Fire at most as many timers as exist now. Otherwise a callback that keeps starting timers that
  // are already due would keep this loop running for ever.
  for (size_t left = timers_.size(); left > 0; --left) {
    Callback callback = timers_.take_due(now);
    if (!callback) {
      return;
    }
    ++counters_.timers;
    callback();
  }
}

void Loop::run_posts() {
  {
    const std::lock_guard lock(mutex_);
    counters_.wakes = wakes_;
    if (posted_.empty()) {
      return;
    }
    running_.swap(posted_);
  }
  for (Callback& callback : running_) {
    callback();
  }
  running_.clear();
}

void Loop::run_phase(Phase phase) {
  std::vector<Callback>& deferred = deferred_[static_cast<size_t>(phase)];
  if (deferred.empty()) {
    return;
  }
  running_.swap(deferred);
  for (Callback& callback : running_) {
    callback();
  }
  running_.clear();
}

void Loop::yield_if_requested() {
  if (!std::exchange(yield_requested_, false)) {
    return;
  }
  if (yields_to_skip_ > 0) {
    --yields_to_skip_;
    return;
  }
  ++counters_.yields;
  (void)yield();
}

// Yields the processor to other threads. Returns false if the yield took kSlowYieldThreshold or
// longer. After such a slow yield, an idle loop should sleep instead of yielding again: the
// scheduler gives the processor back sooner to a thread that wakes from sleep.
bool Loop::yield() {
  const Instant begin = clock_.now();
  run_unlocked(::sched_yield);
  if (clock_.now() - begin < kSlowYieldThreshold) {
    return true;
  }
  yields_to_skip_ = kYieldsToSkip;
  return false;
}

bool Loop::is_idle() const {
  for (const std::vector<Callback>& deferred : deferred_) {
    if (!deferred.empty()) {
      return false;
    }
  }
  return true;
}

void Loop::wait() {
  if (options_.spin_time > Duration() && worth_spinning() && spin()) {
    return;
  }
  arm_alarm();
  {
    // Checking posted_ and setting asleep_ under one lock prevents a lost wake-up.
    const std::lock_guard lock(mutex_);
    if (!posted_.empty()) {
      return;
    }
    asleep_ = true;
  }
  ++counters_.waits;
  counters_.handlers += reactor_->context.run_one();
  const std::lock_guard lock(mutex_);
  asleep_ = false;
}

bool Loop::worth_spinning() {
  if (yields_to_skip_ > 0) {
    --yields_to_skip_;
    return false;
  }
  if (spin_score_ > 0) {
    return true;
  }
  if (++spins_skipped_ < kSpinRetryWaits) {
    return false;
  }
  spins_skipped_ = 0;
  return true;
}

bool Loop::spin() {
  if (spin_permit().test_and_set(std::memory_order_acquire)) {
    return false;
  }
  ++counters_.spins;
  const Instant end = std::min(clock_.now() + options_.spin_time, timers_.next());
  bool found = false;
  do {
    const size_t handlers = reactor_->context.poll_one();
    counters_.handlers += handlers;
    found = handlers > 0 || anything_posted();
  } while (!found && yield() && clock_.now() < end);
  spin_permit().clear(std::memory_order_release);
  if (found) {
    spin_score_ = std::min(spin_score_ + 1, kSpinScoreMax);
  } else {
    spin_score_ = std::max(spin_score_ - 1, 0);
  }
  // The loop must stay awake if polling found work or if a timer is due.
  return found || timers_.next() <= end;
}

bool Loop::anything_posted() {
  const std::lock_guard lock(mutex_);
  return !posted_.empty();
}

env::TimerId Loop::start(Instant when, Callback callback) {
  return timers_.add(when, std::move(callback));
}

void Loop::cancel(env::TimerId id) { timers_.cancel(id); }

void Loop::post(Callback callback) {
  bool wake = false;
  {
    const std::lock_guard lock(mutex_);
    posted_.push_back(std::move(callback));
    wake = std::exchange(asleep_, false);
    if (wake) {
      ++wakes_;
    }
  }
  if (wake) {
    const uint64_t one = 1;
    const ssize_t written = ::write(reactor_->wake.native_handle(), &one, sizeof(one));
    ASSERT(written == sizeof(one), "cannot write to the eventfd that wakes the loop");
  }
}

// Makes sure that the kernel timer (the alarm) fires no later than the loop's next timer is due. An
// alarm that is set too early, because a timer was cancelled, is left alone and set again after it
// fires. So starting and cancelling timers usually costs no system call.
void Loop::arm_alarm() {
  const Instant next = timers_.next();
  if (next >= alarm_) {
    return;
  }
  alarm_ = next;
  const int64_t nanos = std::max<int64_t>(next.nanos(), 1);  // zero would disable the timer
  itimerspec setting{};
  setting.it_value.tv_sec = nanos / 1'000'000'000;
  setting.it_value.tv_nsec = nanos % 1'000'000'000;
  const int rc =
      ::timerfd_settime(reactor_->alarm.native_handle(), TFD_TIMER_ABSTIME, &setting, nullptr);
  ASSERT(rc == 0, "timerfd_settime() failed");
}

void Loop::listen_for_wake() {
  reactor_->wake.async_read_some(asio::buffer(&reactor_->wake_count, sizeof(uint64_t)),
                                 [this](boost::system::error_code error, size_t) {
                                   if (!error) {
                                     listen_for_wake();
                                   }
                                 });
}

void Loop::listen_for_alarm() {
  reactor_->alarm.async_read_some(asio::buffer(&reactor_->alarm_count, sizeof(uint64_t)),
                                  [this](boost::system::error_code error, size_t) {
                                    if (!error) {
                                      alarm_ = Instant::never();
                                      listen_for_alarm();
                                    }
                                  });
}

struct SignalWatcher::SignalWaiter : std::enable_shared_from_this<SignalWaiter> {
  SignalWaiter(Loop& loop, Callback call) : set(loop.context()), callback(std::move(call)) {}

  void wait() {
    set.async_wait([self = shared_from_this()](boost::system::error_code error, int signal) {
      if (error || !self->active) {
        return;
      }
      self->callback(signal);
      if (self->active) {
        self->wait();
      }
    });
  }

  boost::asio::signal_set set;
  Callback callback;
  bool active = true;
};

SignalWatcher::SignalWatcher(Loop& loop, std::initializer_list<int> signals, Callback callback)
    : waiter_(std::make_shared<SignalWaiter>(loop, std::move(callback))) {
  for (const int signal : signals) {
    waiter_->set.add(signal);
  }
  waiter_->wait();
}

SignalWatcher::~SignalWatcher() {
  waiter_->active = false;
  waiter_->set.cancel();
}

void block_sigpipe_in_this_thread() {
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGPIPE);
  pthread_sigmask(SIG_BLOCK, &signals, nullptr);
}

}  // namespace quorate::os
