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
constexpr size_t kTurnsAtOnce = 8;
// A busy connection is not replaced before it has had this long for its request.
constexpr Duration kReplaceableAge = Duration::seconds(5);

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
      input_(std::make_shared<ByteBudget>(limits.input_bytes_max)),
      output_(std::make_shared<ByteBudget>(limits.output_bytes_max)) {}

ConnectionSet::~ConnectionSet() = default;

// ---- opening and closing ------------------------------------------------------------------------

Result<uint16_t> ConnectionSet::listen(const ListenOptions& options) {
  logins_ = options.logins;
  io_threads_ = options.io_threads;
  auto port = std::make_shared<uint16_t>(0);
  Result<std::unique_ptr<Listener>> listener =
      loop_.listen(options, [self = weak_from_this(), port](std::unique_ptr<Stream> stream) {
        if (const std::shared_ptr<ConnectionSet> all = self.lock()) {
          all->accept(std::move(stream), *port);
        }
      });
  RETURN_IF_ERROR(listener);
  *port = (*listener)->port();
  listeners_.push_back(std::move(*listener));
  return *port;
}

void ConnectionSet::accept(std::unique_ptr<Stream> stream, uint16_t port) {
  const bool is_full = connections_.size() >= limits_.connections_max && !free_slot();
  const uint64_t id = limits_.id_base + ++accepted_;
  const std::shared_ptr<Connection> connection =
      make(std::move(stream), Connection::AcceptInfo{.id = id, .port = port});
  connections_.emplace(id, connection);
  if (is_full) {
    ++refused_;
    if (logins_ != nullptr) {
      logins_->count(&login::DropReport::refused, connection->peer());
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
bool ConnectionSet::free_slot() {
  if (logins_ == nullptr) {
    return false;
  }
  if (logins_->pending() > limits_.replaceable_connections / 2) {
    logins_->displace();
    return true;
  }
  Connection* const replaced = find_replaceable();
  if (replaced == nullptr) {
    return false;
  }
  logins_->count(&login::DropReport::displaced, replaced->peer());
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
  if (oldest != end && now() - oldest->second->since() >= kReplaceableAge) {
    return oldest->second.get();
  }
  return nullptr;
}

void ConnectionSet::forget(const Connection& connection) {
  connections_.erase(connection.id());
  if (open_gauge_ != nullptr) {
    open_gauge_->set(static_cast<int64_t>(connections_.size()));
  }
  finish_drain_if_empty();
}

std::vector<std::shared_ptr<Connection>> ConnectionSet::all() const {
  std::vector<std::shared_ptr<Connection>> copy;
  copy.reserve(connections_.size());
  for (const auto& [id, connection] : connections_) {
    copy.push_back(connection);
  }
  return copy;
}

void ConnectionSet::drain(UniqueFunction<void()> done) {
  for (const std::unique_ptr<Listener>& listener : listeners_) {
    listener->stop();
  }
  draining_ = true;
  drained_ = std::move(done);
  for (const std::shared_ptr<Connection>& connection : all()) {
    connection->drain();
  }
  finish_drain_if_empty();
}

void ConnectionSet::finish_drain_if_empty() {
  if (draining_ && connections_.empty() && drained_) {
    loop_.post(std::exchange(drained_, nullptr));
  }
}

void ConnectionSet::stop() {
  listeners_.clear();
  stopped_ = true;
  loop_.cancel_alarm();
  draining_ = true;
  drained_ = nullptr;
  for (const std::shared_ptr<Connection>& connection : all()) {
    connection->close();
  }
  // These lists hold references to connections, which in turn refer to this object. The callbacks
  // that would empty the lists may never run now, so break the reference cycle here.
  woken_.clear();
  waiting_.clear();
}

// ---- timeouts -----------------------------------------------------------------------------------

void ConnectionSet::start_sweeping() {
  const Duration pause =
      sweep_.pause(sweep_interval(limits_.shortest_timeout), connections_.size());
  loop_.set_alarm(clock_.now(), pause, [self = weak_from_this()] {
    const std::shared_ptr<ConnectionSet> all = self.lock();
    if (all && !all->stopped_) {
      all->sweep();
      all->start_sweeping();
    }
  });
}

void ConnectionSet::sweep() {
  on_sweep();
  const Instant now = clock_.now();
  for (const std::shared_ptr<Connection>& connection : sweep_.next(connections_)) {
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
    if (const std::shared_ptr<ConnectionSet> all = self.lock()) {
      all->run_woken();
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
  ASSERT(running_.empty());
  running_.swap(woken_);
  for (const std::shared_ptr<Connection>& connection : running_) {
    connection->on_woken();
  }
  running_.clear();
  if (io_threads_ != nullptr) {
    io_threads_->flush();  // the loop may block on the disk before it runs another handler
  }
}

void ConnectionSet::queue(std::shared_ptr<Connection> connection) {
  waiting_.push_back(std::move(connection));
  post_queue();
}

void ConnectionSet::post_queue() {
  if (std::exchange(waiting_posted_, true)) {
    return;
  }
  loop_.post([self = weak_from_this()] {
    if (const std::shared_ptr<ConnectionSet> all = self.lock()) {
      all->run_queue();
    }
  });
}

// Serves only a few queued connections, and posts a new handler for the rest. The event loop only
// handles timers and Raft messages between handlers, so a long handler would delay those.
void ConnectionSet::run_queue() {
  waiting_posted_ = false;
  for (size_t left = std::min(waiting_.size(), kTurnsAtOnce); left > 0; --left) {
    const std::shared_ptr<Connection> connection = std::move(waiting_.front());
    waiting_.pop_front();
    connection->on_turn();
  }
  if (!waiting_.empty()) {
    post_queue();
  }
}

}  // namespace quorate::listener
