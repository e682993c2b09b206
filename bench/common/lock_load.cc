// SPDX-License-Identifier: Apache-2.0
#include "bench/common/lock_load.h"

#include <poll.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <deque>

#include "base/format.h"
#include "base/prng.h"
#include "bench/common/http.h"
#include "bench/common/link.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

constexpr int kWaitMillis = 30'000;
constexpr int kLeaseMillis = 60'000;
constexpr int kPollTimeoutMillis = 5;
constexpr int kEventsMax = 128;
constexpr auto kReconnectPause = std::chrono::milliseconds(20);

bool is_success(LockProtocol protocol, const std::string& response) {
  if (protocol == LockProtocol::kResp) {
    return response[0] == ':';
  }
  return response.compare(0, 12, "HTTP/1.1 200") == 0;
}

// ---- the resource -------------------------------------------------------------------------------

struct LockedResource {
  uint32_t readers = 0;
  uint32_t writers = 0;
  Time::time_point released_at = {};  // time of the last release
};

struct LockClient {
  int descriptor = -1;
  size_t port_index = 0;  // index into the ports
  uint32_t number = 0;
  uint64_t incarnation = 0;  // part of the owner's name; incremented to continue as a new owner
  bool releasing = false;
  bool shared = false;
  bool holds_lock = false;
  uint32_t resource = 0;
  Time::time_point sent_at = {};
  Time::time_point reconnect_at = {};
  std::string received = {};
};

// A scheduled release: worker `number` releases its lock at the time `release_at`. The release is
// skipped if `incarnation` no longer equals LockClient::incarnation, which grows whenever the
// worker takes a new owner name.
struct ScheduledRelease {
  uint32_t number;
  uint64_t incarnation;
  Time::time_point release_at;
};

class LockLoad {
 public:
  explicit LockLoad(const LockLoadOptions& options)
      : options_(options), prng_(options.clients * 7919 + 1), resources_(options.resources) {
    for (uint32_t number = 0; number < options.clients; ++number) {
      LockClient worker;
      worker.number = number;
      worker.port_index = number % options.ports.size();
      workers_.push_back(std::move(worker));
      disconnected_.push_back(number);
    }
    if (options.resource_per_client) {
      resources_.resize(options.clients);
    }
  }

  LockLoadResult run() {
    started_at_ = last_grant_ = Time::now();
    if (options_.inject_fault) {
      run_until(options_.seconds / 4);
      options_.inject_fault();
      fault_at_ = Time::now();
      has_recovered_ = false;
    }
    run_until(options_.seconds);
    result_.seconds = seconds_between(started_at_, Time::now());
    for (LockClient& worker : workers_) {
      disconnect(worker);
    }
    close(epoll_fd_);
    return std::move(result_);
  }

 private:
  void run_until(double seconds) {
    while (seconds_between(started_at_, Time::now()) < seconds || !has_recovered_) {
      require(seconds_between(last_grant_, Time::now()) < kTimeoutSeconds, "no lock is granted");
      poll_once();
    }
  }

  // Errors are expected only after the injected server failure. An earlier error fails the run.
  void require_fault_injected(std::string_view error) const {
    require(fault_at_ != Time::time_point(), error);
  }

  // Runs one iteration of the load generator's event loop. It visits only workers that have
  // something to do, to leave as much CPU time as possible to the servers on the same machine.
  void poll_once() {
    reconnect_all();
    std::array<epoll_event, kEventsMax> events;
    const auto wait = pacer_.send_due(std::chrono::milliseconds(kPollTimeoutMillis),
                                      [this](size_t number, Time::time_point due) {
                                        send_acquire(workers_[number]);
                                        workers_[number].sent_at = due;
                                      });
    const timespec timeout{0, wait.count()};
    const int count = epoll_pwait2(epoll_fd_, events.data(), kEventsMax, &timeout, nullptr);
    for (int at = 0; at < count; ++at) {
      LockClient& worker = workers_[events[static_cast<size_t>(at)].data.u32];
      if (worker.descriptor >= 0) {
        read(worker);
      }
    }
    release_due_locks();
  }

  // Releases the locks whose hold time is over. Even with a hold time of zero, a lock is held until
  // all responses of the current iteration have been read. If it were released immediately, two
  // conflicting grants would never overlap, and could not be detected.
  void release_due_locks() {
    const Time::time_point now = Time::now();
    while (!scheduled_releases_.empty() && scheduled_releases_.front().release_at <= now) {
      const ScheduledRelease scheduled = scheduled_releases_.front();
      scheduled_releases_.pop_front();
      LockClient& worker = workers_[scheduled.number];
      if (worker.holds_lock && worker.incarnation == scheduled.incarnation) {
        release(worker);
      }
    }
  }

  void reconnect_all() {
    std::vector<uint32_t> disconnected;
    disconnected.swap(disconnected_);
    for (const uint32_t number : disconnected) {
      if (Time::now() >= workers_[number].reconnect_at) {
        connect_and_acquire(workers_[number]);
      } else {
        disconnected_.push_back(number);
      }
    }
  }

  void connect_and_acquire(LockClient& worker) {
    worker.descriptor = connect_to(options_.ports[worker.port_index]);
    if (worker.descriptor < 0) {
      require_fault_injected("a client cannot connect");
      switch_port(worker);
      return;
    }
    epoll_event event{};
    event.events = EPOLLIN;
    event.data.u32 = worker.number;
    (void)epoll_ctl(epoll_fd_, EPOLL_CTL_ADD, worker.descriptor, &event);
    ++worker.incarnation;
    worker.received.clear();
    acquire(worker);
  }
  void switch_port(LockClient& worker) {
    worker.port_index = (worker.port_index + 1) % options_.ports.size();
    worker.reconnect_at = Time::now() + kReconnectPause;
    disconnected_.push_back(worker.number);
  }
  // Closes the worker's connection. On the server, the worker keeps its lock until its lease
  // expires. The mutual exclusion check cannot know when that happens, so it stops counting the
  // worker as a holder now.
  void disconnect(LockClient& worker) {
    if (worker.descriptor >= 0) {
      close(worker.descriptor);
      worker.descriptor = -1;
    }
    record_release(worker);
  }

  [[nodiscard]] std::string owner_of(const LockClient& worker) const {
    return options_.name + "-" + std::to_string(worker.number) + "-" +
           std::to_string(worker.incarnation);
  }
  [[nodiscard]] std::string lock_name_of(const LockClient& worker) const {
    return options_.name + "-" + std::to_string(worker.resource);
  }
  [[nodiscard]] std::string domain_of(const LockClient& worker) const {
    if (options_.domains == 1) {
      return "";
    }
    return str_format(" DOMAIN {}", worker.resource % options_.domains);
  }

  void acquire(LockClient& worker) {
    if (options_.per_second > 0) {
      pacer_.add_idle(worker.number);
    } else {
      send_acquire(worker);
    }
  }
  void send_acquire(LockClient& worker) {
    worker.releasing = false;
    worker.shared = prng_.below(100) < options_.shared_percent;
    if (options_.resource_per_client) {
      worker.resource = worker.number;
    } else {
      worker.resource = static_cast<uint32_t>(prng_.below(options_.resources));
    }
    if (options_.protocol == LockProtocol::kResp) {
      send_request(worker,
                   str_format("LOCK.ACQUIRE {}{}{} LEASE {} WAIT {}{}\r\n", lock_name_of(worker),
                              worker.shared ? " SHARED " : " EXCLUSIVE ", owner_of(worker),
                              kLeaseMillis, kWaitMillis, domain_of(worker)));
    } else {
      send_request(worker, http_request("POST", "/v1/locks/" + lock_name_of(worker) + "/acquire",
                                        R"({"owner":")" + owner_of(worker) + R"(","mode":")" +
                                            (worker.shared ? "shared" : "exclusive") +
                                            R"(","wait":"30s","lease":"60s"})"));
    }
  }
  // The worker must stop counting as a holder before it sends the release. Otherwise the grant to
  // the next holder could arrive first, and would look like a violation of mutual exclusion.
  void release(LockClient& worker) {
    record_release(worker);
    resources_[worker.resource].released_at = Time::now();
    worker.releasing = true;
    if (options_.protocol == LockProtocol::kResp) {
      send_request(worker, str_format("LOCK.RELEASE {} {}{}\r\n", lock_name_of(worker),
                                      owner_of(worker), domain_of(worker)));
    } else {
      send_request(worker, http_request("POST", "/v1/locks/" + lock_name_of(worker) + "/release",
                                        R"({"owner":")" + owner_of(worker) + "\"}"));
    }
  }
  void send_request(LockClient& worker, const std::string& bytes) {
    worker.sent_at = Time::now();
    if (!send_all(worker.descriptor, bytes)) {
      on_connection_lost(worker);
    }
  }
  void on_connection_lost(LockClient& worker) {
    require_fault_injected("a client has lost its connection");
    disconnect(worker);
    switch_port(worker);
  }

  void read(LockClient& worker) {
    if (!read_more(worker.descriptor, worker.received)) {
      on_connection_lost(worker);
      return;
    }
    const auto response_size =
        options_.protocol == LockProtocol::kResp ? resp_response_size : http_response_size;
    if (const size_t size = response_size(worker.received); size != 0) {
      const std::string response = worker.received.substr(0, size);
      worker.received.erase(0, size);
      handle_response(worker, response);
    }
  }

  void handle_response(LockClient& worker, const std::string& response) {
    const Time::time_point now = Time::now();
    const uint64_t latency = nanos_between(worker.sent_at, now);
    if (!is_success(options_.protocol, response)) {
      restart_as_new_owner(worker, response);
      return;
    }
    ++result_.operations;
    result_.operation_latency.record(latency);
    if (worker.releasing) {
      result_.release_latency.record(latency);
      acquire(worker);
      return;
    }
    result_.acquire_latency.record(latency);
    record_grant(worker, now);
    scheduled_releases_.push_back({worker.number, worker.incarnation, now + hold_time_});
  }
  // Handles an error response. The worker cannot know whether it now holds the lock, so it starts
  // over under a new owner name, which holds no locks.
  void restart_as_new_owner(LockClient& worker, const std::string& response) {
    require_fault_injected("a client got an unexpected response: " + response);
    ++worker.incarnation;
    record_release(worker);
    acquire(worker);
  }

  void record_grant(LockClient& worker, Time::time_point now) {
    LockedResource& resource = resources_[worker.resource];
    require(resource.writers == 0 && (worker.shared || resource.readers == 0),
            "mutual exclusion was violated: a lock has two conflicting holders");
    has_recovered_ = has_recovered_ || worker.sent_at > fault_at_;
    (worker.shared ? resource.readers : resource.writers) += 1;
    worker.holds_lock = true;
    ++result_.grants;
    result_.longest_gap_ms =
        std::max(result_.longest_gap_ms, seconds_between(last_grant_, now) * 1e3);
    last_grant_ = now;
    if (resource.released_at >
        worker.sent_at) {  // the worker was already waiting at the last release
      result_.handoff_latency.record(nanos_between(resource.released_at, now));
    }
  }
  void record_release(LockClient& worker) {
    if (worker.holds_lock) {
      worker.holds_lock = false;
      LockedResource& resource = resources_[worker.resource];
      (worker.shared ? resource.readers : resource.writers) -= 1;
    }
  }

  const LockLoadOptions options_;
  const Time::duration hold_time_ = std::chrono::milliseconds(options_.hold_ms);
  FixedRatePacer pacer_{options_.per_second / 2};  // paces the acquires, half of all operations
  Prng prng_;
  std::vector<LockedResource> resources_;
  std::vector<LockClient> workers_;
  std::deque<ScheduledRelease> scheduled_releases_;  // the scheduled releases, earliest first
  std::vector<uint32_t> disconnected_;               // workers without a connection
  const int epoll_fd_ = epoll_create1(EPOLL_CLOEXEC);
  LockLoadResult result_;
  Time::time_point started_at_;
  Time::time_point last_grant_;
  Time::time_point fault_at_ = {};
  bool has_recovered_ = false;  // a request sent after the failure was granted
};

}  // namespace

LockLoadResult run_lock_load(const LockLoadOptions& options) { return LockLoad(options).run(); }

std::optional<double> time_deadlock(const std::vector<uint16_t>& ports, uint64_t run,
                                    const std::string& domain) {
  const std::string number = std::to_string(run);
  RedisClient left(ports[run % 3]);
  RedisClient right(ports[(run + 1) % 3]);
  const std::string left_owner = "dead-a-" + number;
  const std::string right_owner = "dead-b-" + number;
  const std::string left_lock = "dead-x-" + number;
  const std::string right_lock = "dead-y-" + number;
  const bool both_acquired =
      left.try_call({"LOCK.ACQUIRE", left_lock, "EXCLUSIVE", left_owner})[0] == ':' &&
      right.try_call({"LOCK.ACQUIRE", right_lock, "EXCLUSIVE", right_owner, "DOMAIN", domain})[0] ==
          ':';
  left.send(encode_command(
      {"LOCK.ACQUIRE", right_lock, "EXCLUSIVE", left_owner, "WAIT", "20000", "DOMAIN", domain}));
  usleep(20'000);
  const Time::time_point started_at = Time::now();
  right.send(
      encode_command({"LOCK.ACQUIRE", left_lock, "EXCLUSIVE", right_owner, "WAIT", "20000"}));
  std::array<pollfd, 2> poll_fds = {
      {{left.descriptor(), POLLIN, 0}, {right.descriptor(), POLLIN, 0}}};
  require(poll(poll_fds.data(), poll_fds.size(), kTimeoutSeconds * 1'000) > 0,
          "both deadlocked clients timed out waiting for a response");
  const bool left_first = poll_fds[0].revents != 0;
  RedisClient& victim = left_first ? left : right;
  const std::string& owner = left_first ? left_owner : right_owner;
  const bool found = victim.try_receive().starts_with("-DEADLOCK");
  const double elapsed_ms = micros_since(started_at) / 1e3;
  (void)victim.try_call({"LOCK.CLOSE", owner});
  (void)victim.try_call({"LOCK.CLOSE", owner, "DOMAIN", domain});
  const bool survivor_acquired = (left_first ? right : left).try_receive()[0] == ':';
  if (both_acquired && found && survivor_acquired) {
    return elapsed_ms;
  }
  return std::nullopt;
}

}  // namespace quorate::bench
