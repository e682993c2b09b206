// SPDX-License-Identifier: Apache-2.0
#include "listener/connection_set.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "listener/io_threads.h"
#include "login/budget.h"

namespace quorate::listener {
namespace {

// The maximum number of queued connections that one call of run_queue() serves. A connection waits
// in the queue if its client has sent more requests than may be started at once.
constexpr size_t kConnectionsPerRun = 8;
// A busy connection is not replaced before it has had this long for its request.
constexpr Duration kEvictionAgeMin = Duration::seconds(5);
// The process counts as paused if a sweep is this late.
constexpr Duration kProcessPauseMin = Duration::seconds(2);
// The connections that the kernel has accepted during a pause are read within this time after it.
constexpr Duration kResumptionTime = Duration::seconds(1);

// Returns how often each connection is checked for timeouts: every quarter of the shortest timeout,
// and at least once a second. A timeout is late by at most this interval.
Duration sweep_interval(Duration shortest_timeout) {
  return std::max(std::min(shortest_timeout, Duration::seconds(4)) / 4, Duration::millis(1));
}

}  // namespace

ConnectionSet::ConnectionSet(EventLoop loop, const env::Clock& clock, const Limits& limits)
    : loop_(std::move(loop)),
      clock_(clock),
      limits_(limits),
      input_budget_(std::make_shared<ByteBudget>(limits.input_bytes_max)),
      output_budget_(std::make_shared<ByteBudget>(limits.output_bytes_max)) {}

ConnectionSet::~ConnectionSet() = default;

// ---- opening and closing ------------------------------------------------------------------------

Result<uint16_t> ConnectionSet::listen(const ListenOptions& options) {
  login_budget_ = options.login_budget;
  io_threads_ = options.io_threads;
  auto port = std::make_shared<uint16_t>(0);
  Result<std::unique_ptr<Listener>> listener =
      loop_.listen(options, [self = weak_from_this(), port](std::unique_ptr<Stream> stream) {
        if (const std::shared_ptr<ConnectionSet> connection_set = self.lock()) {
          connection_set->accept(std::move(stream), *port);
        }
      });
  RETURN_IF_ERROR(listener);
  *port = (*listener)->port();
  listeners_.push_back(std::move(*listener));
  return *port;
}

void ConnectionSet::accept(std::unique_ptr<Stream> stream, uint16_t port) {
  const bool is_full = connections_.size() >= limits_.connections_max && !try_evict_connection();
  const uint64_t id = limits_.id_base + ++accepted_count_;
  const std::shared_ptr<Connection> connection =
      make_connection(std::move(stream), Connection::AcceptInfo{.id = id, .port = port});
  connections_.emplace(id, connection);
  sweep_candidates_.emplace(id, connection);
  if (is_full) {
    ++refused_count_;
    if (login_budget_ != nullptr) {
      login_budget_->record_drop(&login::DropReport::refused, connection->peer());
    }
  }
  if (open_gauge_ != nullptr) {
    open_gauge_->set(static_cast<int64_t>(connections_.size()));
  }
  if (Counter* const counter = is_full ? refused_total_ : accepted_total_) {
    counter->add();
  }
  if (is_full) {
    connection->reject();
  } else {
    connection->start();
  }
}

// Closes a connection in favour of a new one, if it can. A few logins in progress are spared, so
// that an operator and a health check do not displace each other.
bool ConnectionSet::try_evict_connection() {
  if (login_budget_ == nullptr) {
    return false;
  }
  if (login_budget_->pending() > limits_.replaceable_connections / 2) {
    login_budget_->evict_one();
    return true;
  }
  Connection* const replaced = find_replaceable();
  if (replaced == nullptr) {
    return false;
  }
  login_budget_->record_drop(&login::DropReport::evicted, replaced->peer());
  replaced->close();
  return true;
}

// Only the newest connections are candidates, so that a leak does not harm established clients.
// Returns the oldest idle candidate, or else the oldest one, which may be a leaked watch.
Connection* ConnectionSet::find_replaceable() const {
  const size_t count = std::min(limits_.replaceable_connections, connections_.size());
  const auto end = connections_.end();
  const auto oldest = std::prev(end, static_cast<std::ptrdiff_t>(count));
  const auto idle =
      std::find_if(oldest, end, [](const auto& entry) { return entry.second->is_idle(); });
  if (idle != end) {
    return idle->second.get();
  }
  if (oldest != end && now() - oldest->second->connected_at() >= kEvictionAgeMin) {
    return oldest->second.get();
  }
  return nullptr;
}

void ConnectionSet::remove(const Connection& connection) {
  sweep_candidates_.erase(connection.id());
  connections_.erase(connection.id());
  if (open_gauge_ != nullptr) {
    open_gauge_->set(static_cast<int64_t>(connections_.size()));
  }
  finish_drain_if_empty();
}

std::vector<std::shared_ptr<Connection>> ConnectionSet::connections() const {
  std::vector<std::shared_ptr<Connection>> copy;
  copy.reserve(connections_.size());
  for (const auto& [id, connection] : connections_) {
    copy.push_back(connection);
  }
  return copy;
}

void ConnectionSet::stop_listening() {
  for (const std::unique_ptr<Listener>& listener : listeners_) {
    listener->stop();
  }
}

void ConnectionSet::drain(UniqueFunction<void()> done) {
  stop_listening();
  draining_ = true;
  on_drained_ = std::move(done);
  for (const std::shared_ptr<Connection>& connection : connections()) {
    connection->drain();
  }
  finish_drain_if_empty();
}

void ConnectionSet::finish_drain_if_empty() {
  if (draining_ && connections_.empty() && on_drained_) {
    loop_.post(std::exchange(on_drained_, nullptr));
  }
}

void ConnectionSet::stop() {
  listeners_.clear();
  stopped_ = true;
  loop_.cancel_alarm();
  draining_ = true;
  on_drained_ = nullptr;
  for (const std::shared_ptr<Connection>& connection : connections()) {
    connection->close();
  }
  // These lists hold references to connections, which in turn refer to this object. The callbacks
  // that would empty the lists may never run now, so break the reference cycle here.
  woken_.clear();
  run_queue_.clear();
}

// ---- timeouts -----------------------------------------------------------------------------------

void ConnectionSet::start_sweeping() {
  const Duration pause =
      sweep_.sweep_delay(sweep_interval(limits_.shortest_timeout), sweep_candidates_.size());
  const Instant now = clock_.now();
  sweep_overdue_at_ = now + pause + kProcessPauseMin;
  loop_.set_alarm(now, pause, [self = weak_from_this()] {
    const std::shared_ptr<ConnectionSet> connection_set = self.lock();
    if (connection_set && !connection_set->stopped_) {
      connection_set->sweep();
      connection_set->start_sweeping();
    }
  });
}

void ConnectionSet::sweep() {
  on_sweep();
  const Instant now = clock_.now();
  if (now >= sweep_overdue_at_) {
    resumption_end_ = now + kResumptionTime;
    for (const std::shared_ptr<Connection>& connection : connections()) {
      connection->close_if_abandoned(now);
    }
  }
  for (const std::shared_ptr<Connection>& connection : sweep_.next(sweep_candidates_)) {
    connection->on_sweep(now);
  }
}

// ---- scheduling connections ---------------------------------------------------------------------

void ConnectionSet::wake(std::shared_ptr<Connection> connection) {
  woken_.push_back(std::move(connection));
  if (woken_.size() > 1) {
    return;
  }
  woken_at_ = clock_.now();
  auto run = [self = weak_from_this()] {
    if (const std::shared_ptr<ConnectionSet> connection_set = self.lock()) {
      connection_set->run_woken();
    }
  };
  if (at_end_of_turn_) {
    at_end_of_turn_(std::move(run));
  } else {
    loop_.post(std::move(run));
  }
}

// Runs the connections that have been woken. A connection that is woken during this call, even by
// itself, runs in a later call.
void ConnectionSet::run_woken() {
  ASSERT(woken_batch_.empty());
  woken_batch_.swap(woken_);
  for (const std::shared_ptr<Connection>& connection : woken_batch_) {
    connection->on_woken();
  }
  woken_batch_.clear();
  if (io_threads_ != nullptr) {
    io_threads_->flush();  // the loop may block on the disk before it runs another handler
  }
}

void ConnectionSet::enqueue(std::shared_ptr<Connection> connection) {
  run_queue_.push_back(std::move(connection));
  schedule_run_queue();
}

void ConnectionSet::schedule_run_queue() {
  if (std::exchange(run_queue_posted_, true)) {
    return;
  }
  loop_.post([self = weak_from_this()] {
    if (const std::shared_ptr<ConnectionSet> connection_set = self.lock()) {
      connection_set->run_queue();
    }
  });
}

// Serves only a few queued connections, and posts a new handler for the rest. The event loop only
// handles timers and Raft messages between handlers, so a long handler would delay those.
void ConnectionSet::run_queue() {
  run_queue_posted_ = false;
  for (size_t left = std::min(run_queue_.size(), kConnectionsPerRun); left > 0; --left) {
    const std::shared_ptr<Connection> connection = std::move(run_queue_.front());
    run_queue_.pop_front();
    connection->on_dequeued();
  }
  if (!run_queue_.empty()) {
    schedule_run_queue();
  }
}

}  // namespace quorate::listener
