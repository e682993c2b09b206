// SPDX-License-Identifier: Apache-2.0
// Budget: limits what one port spends on connections that have not logged in.
//
// Each such connection has a Ticket, and passes all its work to Ticket::run(), in steps. The budget
// charges the processor time of a step to the port and to the source address, and delays further
// steps while either has used up its share. Addresses take turns.
//
//   silent --first step is queued--> waiting --it runs--> active --> logged in, or closed
//
// A login refunds all that its connection was charged. So the shares can be small, and yet
// thousands of clients can log in quickly through one load balancer. Such a storm does not delay
// Raft, because only a few steps run in each turn of the loop.
//
// Password checks have a separate share of the port. While it is used up, only the addresses that
// have sent wrong passwords wait for it, and health checks and logins from all others go ahead.
//
// Memory is charged as time. An active connection logs in or is closed within Options::timeout, so
// the limit on the rate also limits the total.
//
// Thread rule: everything runs on the loop's thread.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/timer.h"

namespace quorate::login {

// Returns the processor time of the calling thread. Unlike the wall time, it does not grow while a
// busy machine runs other programs.
[[nodiscard]] Duration thread_cpu_time();

// A token bucket that allows work for 1/`inverse_share` of the time, and `burst` at once.
class TimeShare {
 public:
  constexpr TimeShare(int64_t inverse_share, Duration burst)
      : inverse_share_(inverse_share), burst_(burst) {}

  void charge(Instant now, Duration cost) {
    full_at_ = std::max(full_at_, now) + cost * inverse_share_;
  }
  void refund(Duration cost) { full_at_ = full_at_ - cost * inverse_share_; }

  [[nodiscard]] Instant available_at() const { return full_at_ - burst_ * inverse_share_; }
  [[nodiscard]] bool is_full(Instant now) const { return full_at_ <= now; }

 private:
  int64_t inverse_share_;
  Duration burst_;
  Instant full_at_;
};

// The connections that a port has closed or delayed, for the log.
struct DropReport {
  uint64_t refused = 0;  // the port was full
  uint64_t evicted = 0;  // closed to make room for a new connection
  uint64_t timed_out = 0;
  uint64_t throttled = 0;  // steps after which an address had used up its share
  std::string last_address;
};

class Ticket;

class Budget {
 public:
  struct Options {
    size_t connections_max = 8'192;  // a few KiB each, until they become active
    // The limit on being silent, and again on being active. Waiting is not the client's doing.
    Duration timeout = Duration::seconds(10);
    std::function<Duration()> cpu_time = thread_cpu_time;
  };

  // The clock and the timer must outlive the budget.
  Budget(const env::Clock& clock, env::Timer& timer, Options options);
  // REQUIRES: no ticket is pending.
  ~Budget();
  Budget(const Budget&) = delete;
  Budget& operator=(const Budget&) = delete;

  // Registers a new connection from `peer` ("address:port"), and displaces another if there are too
  // many. `close` is called if the new one is displaced or times out while its ticket is pending.
  [[nodiscard]] std::shared_ptr<Ticket> admit(std::string_view peer, UniqueFunction<void()> close);
  // Closes a connection of the address that has the most: the oldest of those that have made the
  // least progress. REQUIRES: pending() > 0.
  void evict_one();
  // Runs `accept`, and returns how long the port must pause before it accepts more connections.
  // Accepting has a separate share, because the source address is only known afterwards.
  [[nodiscard]] Duration meter_accepts(UniqueFunction<void()> accept);
  // Increments a counter of the report.
  void record_drop(uint64_t DropReport::* counter, std::string_view peer);
  // Returns what has been counted since the last call, if anything.
  [[nodiscard]] std::optional<DropReport> take_report() { return std::exchange(report_, {}); }

  [[nodiscard]] size_t pending() const { return pending_; }
  [[nodiscard]] Duration timeout() const { return options_.timeout; }

 private:
  friend class Ticket;
  enum class Stage : uint8_t { kAwaitingInput, kWaiting, kActive };
  struct Source;
  using Schedule = std::multimap<Instant, Source*>;
  struct Source {
    TimeShare share;
    uint64_t id;
    std::map<std::pair<Stage, uint64_t>, std::shared_ptr<Ticket>> tickets = {};  // by stage and id
    // The active tickets that have steps to run, divided by what they have cost so far.
    std::deque<Ticket*> cheap_tickets = {};
    std::deque<Ticket*> costly_tickets = {};
    std::optional<Schedule::iterator> schedule_entry = {};  // set if a ticket has steps to run
    // The times at which the port's share of password checks has paid for the last check of this
    // address, and for the one before. No step runs before the earlier time. So a single mistyped
    // password delays nobody.
    Instant last_check_paid_at = {};
    Instant blocked_until = {};

    [[nodiscard]] std::pair<int64_t, uint64_t> rank() const { return {-std::ssize(tickets), id}; }
    [[nodiscard]] Ticket* next_ticket(Instant now) const;
  };

  [[nodiscard]] Source& source_of(std::string_view peer);
  void set_stage(Ticket& ticket, Stage stage);
  void drop(Ticket& ticket, uint64_t DropReport::* counter);
  void remove(Ticket& ticket);
  void enqueue(Ticket& ticket);
  void charge(Ticket& ticket, Duration cost);
  void charge_password_check(Ticket& ticket);
  void refund(Ticket& ticket);
  void reschedule(Source& source);
  [[nodiscard]] Instant next_step_at() const;
  void arm_timer();
  void run_slice();
  void run_steps(Source& source);

  const env::Clock& clock_;
  env::Timer& timer_;
  const Options options_;
  TimeShare port_share_;
  TimeShare accept_share_;
  TimeShare password_share_;
  std::map<std::string, Source> sources_;  // by network_of()
  // The most tickets first.
  std::map<std::pair<int64_t, uint64_t>, Source*> sources_by_ticket_count_;
  Schedule schedule_;             // when each source may run a step
  size_t cleanup_threshold_ = 0;  // unused sources are removed when there are this many sources
  size_t pending_ = 0;
  uint64_t last_id_ = 0;
  env::TimerId slice_timer_ = env::TimerId::kNone;
  Instant slice_at_ = Instant::never();  // when slice_timer_ is due
  std::optional<DropReport> report_;
};

// A ticket is pending until on_authenticated() or release(). After that, it may outlive its budget.
class Ticket : public std::enable_shared_from_this<Ticket> {
 public:
  // Queues `step`. It also runs if the connection is closed meanwhile, and must then skip its work.
  // REQUIRES: is_pending().
  void run(UniqueFunction<void()> step);
  // These do nothing unless the ticket is pending.
  void charge_memory(size_t bytes);
  void charge_password_check();
  void on_authenticated();
  void release();

  [[nodiscard]] bool is_pending() const { return budget_ != nullptr; }

 private:
  friend class Budget;

  Budget* budget_ = nullptr;
  Budget::Source* source_ = nullptr;
  std::string peer_;
  uint64_t id_ = 0;
  Budget::Stage stage_ = Budget::Stage::kAwaitingInput;
  Instant stage_since_;
  env::TimerId timeout_ = env::TimerId::kNone;
  Duration charged_;                // to its address
  Duration charged_to_port_;        // the part of charged_ that is not for passwords
  Duration charged_for_passwords_;  // to the port's share of password checks
  bool has_logged_in_ = false;
  UniqueFunction<void()> close_;
  std::vector<UniqueFunction<void()>> steps_;
};

}  // namespace quorate::login
