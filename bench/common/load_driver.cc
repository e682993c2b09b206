// SPDX-License-Identifier: Apache-2.0
#include "bench/common/load_driver.h"

#include <sys/epoll.h>

#include <algorithm>
#include <array>
#include <cmath>
#include <ctime>
#include <fstream>
#include <span>

#include "base/format.h"
#include "base/text.h"
#include "bench/common/http.h"
#include "bench/common/link.h"

namespace quorate::bench {
namespace {

constexpr double kRetryPauseSeconds = 0.02;
constexpr double kAvoidNodeSeconds = 1;
constexpr double kDeadlineCheckSeconds = 0.02;
// The run is given up after this many request timeouts without progress. That is long enough for a
// request to fail at a silent node, and for a lease to expire.
constexpr double kStallTimeouts = 4;
constexpr double kTimelinePoints = 100;
constexpr double kTimelineIntervalSecondsMin = 0.1;
// A small batch lets the servers work on some requests while the next ones are prepared.
constexpr size_t kEventsPerPollMax = 128;

Time::time_point plus_seconds(Time::time_point time, double seconds) {
  return time + std::chrono::nanoseconds(std::llround(seconds * 1e9));
}

double thread_cpu_seconds() {
  timespec time = {};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_nsec) / 1e9;
}

// Returns how long this thread has waited for a CPU, or 0 if the kernel does not count that.
double thread_run_delay_seconds() {
  double running_nanos = 0;
  double waiting_nanos = 0;
  std::ifstream("/proc/thread-self/schedstat") >> running_nanos >> waiting_nanos;
  return waiting_nanos / 1e9;
}

// Returns the text of an error response, without the headers of HTTP.
std::string error_text_of(std::string_view response) {
  if (response.starts_with("HTTP/")) {
    return str_format("{} {}", response.substr(9, 3), trim(http_body(response)));
  }
  return std::string(trim(response, "-\r\n"));
}

}  // namespace

// ---- LoadClient ---------------------------------------------------------------------------------

LoadClient::LoadClient(LoadDriver& driver, size_t home_node, ClientDialect dialect)
    : driver_(driver),
      home_node_(home_node),
      dialect_(std::move(dialect)),
      connections_(driver.nodes_.size()),
      node_(home_node) {}

Async<std::optional<std::string_view>> LoadClient::call(LoadRequest request) {
  // A request that has not been sent goes to the next node. Callers do not repeat every request,
  // and without its acknowledgement, a message would return whenever a dead node is tried again.
  for (size_t attempts = 1;; ++attempts) {
    select_node(request);
    if ((connections_[node_] != nullptr && connection().is_open()) || co_await connect()) {
      break;
    }
    co_await recover(connection().close_reason(), false);
    if (attempts == connections_.size() || request.bytes.empty()) {
      co_return std::nullopt;
    }
  }
  set_deadline(request.wait_seconds);
  send(request.bytes);
  if (!co_await read_responses(request.responses)) {
    co_await recover(connection().close_reason(), !request.is_read_only);
    co_return std::nullopt;
  }
  if (const std::string_view error = find_error(request.accepts_not_found); !error.empty()) {
    // A part of a pipeline may have succeeded.
    const bool is_unknown =
        error.starts_with("-UNKNOWN") || error.contains("unknown_outcome") || request.responses > 1;
    if (dialect_.response_size) {
      connection().close({});  // the responses to earlier requests may still follow
    }
    co_await recover(error_text_of(error), is_unknown && !request.is_read_only);
    co_return std::nullopt;
  }
  failures_ = 0;
  co_return response_;
}

Async<std::string_view> LoadClient::call_until_ok(LoadRequest request) {
  while (true) {
    if (const std::optional<std::string_view> response = co_await call(request)) {
      co_return *response;
    }
  }
}

// Opens the connections that the client will need, so that no handshake is measured.
Async<> LoadClient::connect_in_advance() {
  for (size_t node = 0; node < connections_.size(); ++node) {
    if ((node == home_node_ || driver_.plan_.target.leader_of) && !driver_.is_down(node)) {
      node_ = node;
      if (!co_await connect()) {
        co_await recover(connection().close_reason(), false);
      }
    }
  }
  node_ = home_node_;
  failures_ = 0;
}

Async<bool> LoadClient::connect() {
  driver_.retired_connections_.push_back(std::move(connections_[node_]));
  connections_[node_] = std::make_unique<LoadConnection>(
      driver_.nodes_[node_].address, driver_.plan_.target.tls.get(), driver_.epoll_.get());
  connection().on_change = [this, node = node_] {
    if (node == node_ && waiting_) {
      std::exchange(waiting_, {}).resume();
    }
  };
  set_deadline(0);
  while (!connection().is_open() && !connection().is_closed()) {
    co_await Change{{}, *this};
  }
  if (connection().is_open() && dialect_.handshake) {
    connection().run_blocking(dialect_.handshake);
  }
  if (!connection().is_open()) {
    co_return false;
  }
  co_return co_await log_in();
}

// A node soon closes a connection that has not logged in, so HTTP clients send a request too.
Async<bool> LoadClient::log_in() {
  const LoadTarget& target = driver_.plan_.target;
  uint32_t requests = 0;
  if (driver_.protocol_ == LoadProtocol::kResp) {
    for (const Words& command : target.login) {
      send(encode_command(command));
      ++requests;
    }
  } else if (!target.authorization.empty() || target.tls != nullptr) {
    send(http_request("GET", "/access/self"));
    ++requests;
  }
  if (!co_await read_responses(requests)) {
    co_return false;
  }
  if (const std::string_view error = find_error(false); !error.empty()) {
    connection().close(error_text_of(error));
  }
  co_return connection().is_open();
}

Async<bool> LoadClient::read_responses(uint32_t count) {
  std::string& received = connection().received;
  size_t size = 0;
  while (count > 0) {
    if (const size_t next = response_size(std::string_view(received).substr(size)); next != 0) {
      size += next;
      --count;
    } else if (connection().is_closed()) {
      co_return false;
    } else {
      co_await Change{{}, *this};
    }
  }
  response_.assign(received, 0, size);
  received.erase(0, size);
  co_return true;
}

Async<> LoadClient::recover(std::string error, bool is_outcome_unknown) {
  LoadDriver::Node& node = driver_.nodes_[node_];
  driver_.count_failure(str_format("{}: {}", node.address.name.text(), error), is_outcome_unknown);
  if (!connection().close_reason().empty()) {
    node.avoided_until = plus_seconds(Time::now(), kAvoidNodeSeconds);
  }
  ++failures_;
  co_await driver_.sleep_for(kRetryPauseSeconds);
}

void LoadClient::select_node(const LoadRequest& request) {
  if (request.bytes.empty() && failures_ == 0) {
    return;
  }
  size_t preferred = home_node_;
  if (const auto& leader_of = driver_.plan_.target.leader_of; leader_of && request.slot) {
    preferred = leader_of(*request.slot).value_or(home_node_);
  }
  const Time::time_point now = Time::now();
  for (size_t skipped = 0; skipped <= connections_.size(); ++skipped) {
    node_ = (preferred + failures_ + skipped) % connections_.size();
    if (driver_.nodes_[node_].avoided_until <= now && !driver_.is_down(node_)) {
      return;
    }
  }
}

void LoadClient::send(std::string_view bytes) {
  if (!connection().is_open()) {
    return;
  }
  if (driver_.protocol_ == LoadProtocol::kResp) {
    return connection().send(bytes);
  }
  replace_host_header(bytes, driver_.nodes_[node_].http_headers, request_);
  connection().send(request_);
}

void LoadClient::set_deadline(double wait_seconds) {
  deadline_ = plus_seconds(Time::now(), wait_seconds + driver_.plan_.target.timeout_seconds);
}

void LoadClient::check_deadline(Time::time_point now) {
  if (waiting_ && (now > deadline_ || driver_.is_down(node_))) {
    connection().close("no response");
    std::exchange(waiting_, {}).resume();
  }
}

std::string_view LoadClient::find_error(bool accepts_not_found) const {
  const std::string_view all = response_;
  if (all.empty()) {
    return {};
  }
  if (dialect_.is_success) {
    return dialect_.is_success(all) ? std::string_view() : all;
  }
  if (driver_.protocol_ == LoadProtocol::kHttp) {
    const bool is_ok =
        all.starts_with("HTTP/1.1 2") || (accepts_not_found && all.starts_with("HTTP/1.1 404"));
    return is_ok ? std::string_view() : all;
  }
  for (std::string_view rest = all; !rest.empty(); rest.remove_prefix(resp_response_size(rest))) {
    if (rest.starts_with('-')) {
      return rest.substr(0, resp_response_size(rest));
    }
  }
  return {};
}

size_t LoadClient::response_size(std::string_view received) const {
  if (dialect_.response_size) {
    return dialect_.response_size(received);
  }
  return driver_.protocol_ == LoadProtocol::kHttp ? http_response_size(received)
                                                  : resp_response_size(received);
}

// ---- LoadDriver ---------------------------------------------------------------------------------

LoadDriver::LoadDriver(LoadPlan plan, LoadProtocol protocol,
                       const std::vector<std::string>& operations, size_t objects)
    : plan_(std::move(plan)),
      protocol_(protocol),
      epoll_(epoll_create1(EPOLL_CLOEXEC)),
      objects_(objects),
      interval_latencies_(operations.size()) {
  for (const Address& address : plan_.target.nodes) {
    std::string headers = "Host: " + address.text();
    if (!plan_.target.authorization.empty()) {
      headers += "\r\nAuthorization: " + plan_.target.authorization;
    }
    nodes_.push_back({ResolvedAddress(address), std::move(headers)});
  }
  for (const std::string& name : operations) {
    stats_.operations.push_back({name});
  }
}

LoadDriver::~LoadDriver() = default;

LoadClient& LoadDriver::add_client(size_t home_node, ClientDialect dialect) {
  return clients_.emplace_back(*this, home_node % nodes_.size(), std::move(dialect));
}

void LoadDriver::spawn(Async<> coroutine) {
  coroutines_.push_back(run_to_end(std::move(coroutine)));
}

void LoadDriver::spawn_background(Async<> coroutine) {
  coroutines_.push_back(std::move(coroutine));
}

Async<> LoadDriver::run_to_end(Async<> coroutine) {
  ++unfinished_;
  co_await coroutine;
  --unfinished_;
}

LoadStats LoadDriver::run() {
  if (!connect_clients()) {
    stats_.begin = Time::now();
    add_check(false, "cannot connect to " + stats_.first_error);
    return stats_;
  }
  enter_phase(LoadPhase::kWarmingUp);
  started_at_ = progress_at_ = Time::now();
  advance_phase(started_at_);
  for (Async<>& coroutine : coroutines_) {
    coroutine.start();
  }
  while (unfinished_ > 0 && !is_stalled(Time::now())) {
    poll();
    advance_phase(Time::now());
  }
  if (unfinished_ > 0) {
    const double seconds = seconds_between(progress_at_, Time::now());
    stats_.longest_pause_ms = std::max(stats_.longest_pause_ms, seconds * 1e3);
    add_check(false, str_format("the work could not be checked: nothing was completed for {:.0f} s",
                                seconds));
  }
  end_measurement(Time::now());
  return stats_;
}

// Returns false if no client has reached any node.
bool LoadDriver::connect_clients() {
  std::deque<Async<>> connecting;
  for (LoadClient& client : clients_) {
    connecting.emplace_back(run_to_end(client.connect_in_advance())).start();
  }
  while (unfinished_ > 0) {
    poll();
  }
  const auto is_connected = [](const LoadClient& client) {
    return std::ranges::any_of(client.connections_,
                               [](const auto& each) { return each != nullptr && each->is_open(); });
  };
  return stats_.errors == 0 || std::ranges::any_of(clients_, is_connected);
}

void LoadDriver::poll() {
  retired_connections_.clear();
  const Time::time_point before = Time::now();
  Time::time_point wake_at = next_deadline_check_;
  if (!timers_.empty()) {
    wake_at = std::min(wake_at, timers_.begin()->first);
  }
  std::array<epoll_event, kEventsPerPollMax> events;
  const timespec timeout = {0, static_cast<long>(nanos_between(before, wake_at))};
  const int count = epoll_pwait2(epoll_.get(), events.data(), events.size(), &timeout, nullptr);
  for (const epoll_event& event :
       std::span(events).first(static_cast<size_t>(std::max(count, 0)))) {
    auto& connection = *static_cast<LoadConnection*>(event.data.ptr);
    connection.handle_events(event.events);
    connection.on_change();
  }
  const Time::time_point now = Time::now();
  while (!timers_.empty() && timers_.begin()->first <= now) {
    timers_.extract(timers_.begin()).mapped().resume();
  }
  if (now >= next_deadline_check_) {
    next_deadline_check_ = plus_seconds(now, kDeadlineCheckSeconds);
    for (LoadClient& client : clients_) {
      client.check_deadline(now);
    }
  }
}

void LoadDriver::enter_phase(LoadPhase phase) {
  phase_ = phase;
  if (plan_.on_progress) {
    plan_.on_progress({phase});
  }
}

void LoadDriver::advance_phase(Time::time_point now) {
  const bool must_end = has_failed() || (plan_.is_interrupted && plan_.is_interrupted());
  if (phase_ == LoadPhase::kWarmingUp &&
      (must_end || seconds_between(started_at_, now) >= plan_.warm_up_seconds)) {
    begin_measurement(now);
  }
  if (phase_ != LoadPhase::kMeasuring) {
    return;
  }
  const double interval = std::max(plan_.seconds / kTimelinePoints, kTimelineIntervalSecondsMin);
  if (seconds_between(interval_begin_, now) >= interval) {
    add_timeline_point(now);
  }
  if (plan_.inject_fault && !fault_at_ && stats_.count() > 0 &&
      seconds_between(stats_.begin, now) >= plan_.seconds / 4) {
    plan_.inject_fault();
    fault_at_ = Time::now();
  }
  if (must_end || is_measurement_complete(now)) {
    end_measurement(now);
    for (const auto& [time, sleeper] : std::exchange(timers_, {})) {
      sleeper.resume();
    }
  }
}

// On a slow host, a short measurement lasts until there is something to report.
bool LoadDriver::is_measurement_complete(Time::time_point now) const {
  if (plan_.operations_max != UINT64_MAX || seconds_between(stats_.begin, now) < plan_.seconds) {
    return false;
  }
  if (plan_.inject_fault) {
    return std::ranges::all_of(objects_, &ObjectProgress::has_recovered);
  }
  if (plan_.is_strict) {  // a benchmark divides by the count of each operation
    return !std::ranges::contains(stats_.operations, uint64_t{0}, &OperationStats::count);
  }
  return stats_.count() > 0;
}

void LoadDriver::begin_measurement(Time::time_point now) {
  stats_.begin = interval_begin_ = now;
  stats_.cpu_seconds = thread_cpu_seconds();
  run_delay_seconds_ = thread_run_delay_seconds();
  enter_phase(LoadPhase::kMeasuring);
}

void LoadDriver::end_measurement(Time::time_point now) {
  if (phase_ != LoadPhase::kMeasuring) {
    return;
  }
  enter_phase(LoadPhase::kEnded);
  stats_.seconds = seconds_between(stats_.begin, now);
  stats_.cpu_seconds = thread_cpu_seconds() - stats_.cpu_seconds;
  if (stats_.seconds > 0) {
    stats_.busy_share =
        (stats_.cpu_seconds + thread_run_delay_seconds() - run_delay_seconds_) / stats_.seconds;
  }
}

void LoadDriver::add_timeline_point(Time::time_point now) {
  const double interval = seconds_between(std::exchange(interval_begin_, now), now);
  LoadProgress progress = {.seconds = seconds_between(stats_.begin, now),
                           .failures = stats_.errors + stats_.unknown_outcomes};
  for (size_t at = 0; at < interval_latencies_.size(); ++at) {
    Histogram& latency = interval_latencies_[at];
    const double per_second = static_cast<double>(latency.count()) / interval;
    stats_.operations[at].timeline.push_back({progress.seconds, per_second,
                                              quantile_millis(latency, 500'000),
                                              quantile_millis(latency, 990'000)});
    progress.per_second += per_second;
    latency.clear();
  }
  if (plan_.on_progress) {
    plan_.on_progress(progress);
  }
}

// An outage does not end a measurement before its time, because the cluster may come back.
bool LoadDriver::is_stalled(Time::time_point now) const {
  Time::time_point planned_end = plus_seconds(started_at_, plan_.warm_up_seconds + plan_.seconds);
  if (has_ended()) {
    planned_end = plus_seconds(stats_.begin, stats_.seconds);
  }
  return seconds_between(std::max(progress_at_, planned_end), now) >
         kStallTimeouts * plan_.target.timeout_seconds;
}

Async<std::optional<Time::time_point>> LoadDriver::next_turn(Pacer& pacer) {
  if (has_ended() || has_failed() || turns_ == plan_.operations_max) {
    co_return std::nullopt;
  }
  ++turns_;
  if (pacer.per_second == 0) {
    co_return Time::now();
  }
  const Time::time_point due =
      plus_seconds(started_at_, static_cast<double>(pacer.turns++) / pacer.per_second);
  if (due > Time::now()) {
    co_await Sleep{{}, *this, due};
  }
  if (has_ended()) {
    co_return std::nullopt;
  }
  co_return due;
}

LoadDriver::Sleep LoadDriver::sleep_for(double seconds) {
  return {{}, *this, plus_seconds(Time::now(), seconds)};
}

void LoadDriver::record(size_t operation, Time::time_point due, size_t object) {
  const Time::time_point now = progress_at_ = Time::now();
  ObjectProgress& progress = objects_[object];
  const Time::time_point pause_begin = std::max(std::exchange(progress.completed_at, now), due);
  progress.has_recovered = progress.has_recovered || (fault_at_ && due > *fault_at_);
  if (phase_ == LoadPhase::kWarmingUp) {
    return;
  }
  // After the end, there is no other work that could interrupt the wait for a last operation.
  if (!has_ended() || seconds_between(stats_.begin, pause_begin) < stats_.seconds) {
    stats_.longest_pause_ms =
        std::max(stats_.longest_pause_ms, seconds_between(pause_begin, now) * 1e3);
  }
  const uint64_t latency = nanos_between(due, now);
  stats_.operations[operation].latency.record(latency);
  if (phase_ == LoadPhase::kMeasuring) {
    ++stats_.operations[operation].count;
    interval_latencies_[operation].record(latency);
  }
}

void LoadDriver::add_check(bool has_passed, std::string text) {
  require(has_passed || !plan_.is_strict, text);
  if (!has_failed()) {
    stats_.checks.push_back({has_passed, std::move(text)});
  }
}

void LoadDriver::count_failure(std::string error, bool is_outcome_unknown) {
  require(!plan_.is_strict || fault_at_.has_value(), "a request has failed: " + error);
  ++(is_outcome_unknown ? stats_.unknown_outcomes : stats_.errors);
  if (stats_.first_error.empty()) {
    stats_.first_error = std::move(error);
  }
}

bool LoadDriver::is_down(size_t node) const {
  return plan_.target.is_down && plan_.target.is_down(node);
}

}  // namespace quorate::bench
