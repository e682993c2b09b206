// SPDX-License-Identifier: Apache-2.0
#include "clients/http/http_client.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <chrono>
#include <map>
#include <optional>
#include <random>
#include <thread>

#include "base/format.h"
#include "base/parse.h"
#include "base/prng.h"
#include "clients/http/avoided_nodes.h"
#include "clients/http/connection.h"
#include "clients/http/lease_clock.h"
#include "clients/http/node_discovery.h"

namespace quorate::client {

// A paused node, or a host without power, leaves its connections open. So an attempt that gets no
// response checks the health of its node. It is aborted if that node fails a check which another
// node passes. A node that is only slow with this request passes, and if all nodes are overloaded,
// no other node does.
struct HealthCheckPolicy {
  Duration interval;  // before the first check, and between checks
  int failures_max;   // consecutive failed checks, after which the client asks another node
  // The attempt has no short timeout, so it also ends after kSilentChecksMax.
  bool is_long_running;
};

namespace {

namespace json = boost::json;

constexpr Duration kInitialRetryBackoff = Duration::millis(20);
constexpr Duration kRetryBackoffMax = Duration::millis(500);
// Between attempts, the client sleeps in slices of this length, and checks for cancellation
// (HttpRequest::is_cancelled) after each.
constexpr Duration kBackoffSleepSlice = Duration::millis(50);
constexpr Duration kHealthCheckTimeout = Duration::seconds(1);
// A blocking call or a stream leaves a node that has not responded to this many health checks.
constexpr int kSilentChecksMax = 3;
constexpr std::string_view kTimeoutHeader = "Quorate-Timeout";
constexpr std::string_view kClusterIdHeader = "Quorate-Cluster";

enum class NodeHealth : uint8_t {
  kReady,
  kUnready,  // it cannot serve, for example because it is cut off from the other nodes
  kSilent,
  kUnknown,  // any other response, such as that of a draining node
};

constexpr Duration kCallCheckInterval = Duration::millis(500);
constexpr Duration kWaitCheckInterval = Duration::seconds(2);
constexpr HealthCheckPolicy kStreamCheckPolicy = {kWaitCheckInterval, 1, true};

Instant now() {
  return Instant::from_nanos(std::chrono::steady_clock::now().time_since_epoch().count());
}

uint64_t random_bits() {
  static std::random_device device;
  return (uint64_t{device()} << 32) | device();
}

bool equals_ignoring_case(std::string_view a, std::string_view b) {
  const auto lower = [](char c) {
    return c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
  };
  return std::equal(a.begin(), a.end(), b.begin(), b.end(),
                    [&](char x, char y) { return lower(x) == lower(y); });
}

// Converts an error response to a Status. If the body has no error object, for example because a
// proxy sent it, the HTTP status decides the code.
Status status_of(const HttpResponse& response) {
  boost::system::error_code error;
  const json::value body = json::parse(response.body, error);
  const json::value* found = error ? nullptr : body.find_pointer("/error", error);
  if (found != nullptr && found->is_object()) {
    const json::object& fields = found->get_object();
    const json::value* name = fields.if_contains("code");
    const json::value* message = fields.if_contains("message");
    const json::value* reason = fields.if_contains("reason");
    for (const StatusCodeInfo& info : code_table()) {
      if (name != nullptr && name->is_string() && info.code != Code::kOk &&
          std::string_view(name->get_string()) == info.name) {
        return Status(
            info.code,
            message != nullptr && message->is_string() ? std::string(message->get_string())
                                                       : std::string(info.description),
            reason != nullptr && reason->is_string() ? reason_from_name(reason->get_string())
                                                     : Reason::kNone);
      }
    }
  }
  std::string text = str_format("HTTP {} from {}", response.status, response.node);
  const bool is_html = response.body.starts_with('<');
  if (!response.body.empty() && !is_html) {
    text += ": " + response.body;
  }
  return Status(response.status >= 500 ? Code::kUnavailable : Code::kInvalidArgument, text);
}

bool is_read_only_request(const HttpRequest& request) {
  return request.is_read_only || request.method == "GET" || request.method == "HEAD";
}

bool has_header(const HttpRequest& request, std::string_view name) {
  return std::ranges::any_of(request.headers, [name](const auto& header) {
    return equals_ignoring_case(header.first, name);
  });
}

bool has_timeout_header(const HttpRequest& request) {
  return request.is_blocking || request.target.contains("timeout=") ||
         has_header(request, kTimeoutHeader);
}

// One failed check is enough only if the caller cannot notice a retry. Other calls could get an
// unknown outcome, or lose their place among the waiters of a lock.
HealthCheckPolicy check_policy_of(const HttpRequest& request) {
  const bool is_deduplicated = !request.is_blocking && has_header(request, "Idempotency-Key");
  const bool is_retry_harmless =
      request.idempotent && (is_read_only_request(request) || is_deduplicated);
  return {.interval = request.is_blocking ? kWaitCheckInterval : kCallCheckInterval,
          .failures_max = is_retry_harmless ? 1 : kSilentChecksMax,
          .is_long_running = request.is_blocking};
}

void set_header(std::string_view name, std::string value, HttpRequest& request) {
  const auto at = std::ranges::find_if(request.headers,
                                       [name](const auto& header) { return header.first == name; });
  if (at == request.headers.end()) {
    request.headers.emplace_back(name, std::move(value));
  } else {
    at->second = std::move(value);
  }
}

// Sets the server-side timeout slightly below the client's timeout for this attempt
// (`attempt_timeout`). The node's error, which explains the failure, then arrives before the client
// gives up.
void set_timeout_header(Duration attempt_timeout, HttpRequest& request) {
  const Duration timeout = attempt_timeout - std::min(attempt_timeout / 5, Duration::millis(500));
  set_header(kTimeoutHeader, str_format("{}ms", std::max<int64_t>(timeout.millis(), 1)), request);
}

// Sets the header with the time since the idempotency key was first used. If the cluster no longer
// remembers keys of that age, it rejects the retry instead of possibly executing it twice. `age` is
// the key's age at the time `call_started_at`, when this call began.
void set_age_header(Duration age, LeaseClock::time_point call_started_at, HttpRequest& request) {
  const Duration elapsed = Duration::nanos((LeaseClock::now() - call_started_at).count());
  set_header("Idempotency-Age", std::to_string((age + elapsed).millis()), request);
}

bool is_cancelled(const HttpRequest& request) {
  return request.is_cancelled && request.is_cancelled();
}

// Returns the error to report after the last attempt has failed with `last_error`. The code becomes
// kUnknownOutcome if an earlier attempt may have taken effect (`maybe_applied`). A non-retryable
// error stays unchanged: all attempts share one idempotency key, so the error applies to all of
// them.
Status final_error(bool maybe_applied, const Status& last_error) {
  const bool is_final = info_of(last_error.code()).retry == RetrySafety::kNo;
  if (maybe_applied && !is_final) {
    return Status(Code::kUnknownOutcome, last_error.message());
  }
  return last_error;
}

SendOutcome send_check(Connection& to_node, const std::string& cluster_id, Duration timeout) {
  HttpRequest request = {.target = "/readyz"};
  set_header(kClusterIdHeader, cluster_id, request);
  return to_node.attempt(request, timeout);
}

NodeHealth check_health(Connection& to_node, const std::string& cluster_id, Duration timeout) {
  const SendOutcome outcome = send_check(to_node, cluster_id, timeout);
  if (outcome.progress != SendProgress::kAnswered) {
    return NodeHealth::kSilent;
  }
  if (outcome.response.status == 200) {
    return NodeHealth::kReady;
  }
  return outcome.response.status == 503 ? NodeHealth::kUnready : NodeHealth::kUnknown;
}

AvoidedNodes::Check first_check_of(Options options, std::string cluster_id) {
  options.discovery = nullptr;  // a thread must not own the object that joins it
  return [options, cluster_id](const std::string& node,
                               const std::stop_token& stop) -> std::optional<std::string> {
    const std::unique_ptr<Connection> connection = make_connection(options, node);
    const std::stop_callback on_stop(stop, [&connection] { connection->abort(); });
    const SendOutcome outcome = send_check(*connection, cluster_id, kHealthCheckTimeout);
    if (outcome.progress != SendProgress::kAnswered) {
      return std::nullopt;
    }
    return std::string(outcome.response.header(kClusterIdHeader).value_or(""));
  };
}

}  // namespace

std::optional<std::string_view> HttpResponse::header(std::string_view name) const {
  for (const auto& [header_name, value] : headers) {
    if (equals_ignoring_case(header_name, name)) {
      return value;
    }
  }
  return std::nullopt;
}

struct HttpClient::State {
  explicit State(Options client_options)
      : options(std::move(client_options)), prng(random_bits()) {}

  void begin_call() {
    next_backoff = kInitialRetryBackoff;
    was_wait_interrupted = false;
    choose_first_node();
    move_to_leader();
  }

  void choose_first_node() {
    permanent_errors.clear();
    if (options.nodes.size() > 1 && !std::exchange(has_awaited_first_node, true)) {
      const Duration timeout = options.timeout / 4;
      avoided_nodes().await_first_node(
          options.nodes, first_check_of(options, cluster_pin().expected_id()),
          std::chrono::nanoseconds(timeout.nanos()),
          [this](const std::string& chosen, const std::string& cluster_id) {
            cluster_pin().record(options, chosen, cluster_id);
          });
    }
    // The node may have failed in an earlier call, or for another client of this program.
    if (avoided_nodes().contains(node) && has_usable_node()) {
      use_node(nodes_by_preference().front());
    }
  }

  // Returns the error of an attempt without a response. An error such as a wrong certificate may
  // concern only one address, so it is final only once all configured addresses have given one.
  Status record_failure(const SendOutcome& outcome) {
    std::string message = str_format("{}: {}", node, outcome.error_message);
    if (outcome.permanent_error != Code::kOk) {
      permanent_errors[node] = message;
      const bool is_final = std::ranges::all_of(
          options.nodes, [this](const auto& other) { return permanent_errors.contains(other); });
      return Status(is_final ? outcome.permanent_error : Code::kUnavailable, message);
    }
    permanent_errors.erase(node);
    if (!permanent_errors.empty()) {
      message += "; " + permanent_errors.begin()->second;
    }
    return Status(
        Code::kUnavailable, message,
        outcome.progress == SendProgress::kNotConnected ? Reason::kCannotConnect : Reason::kNone);
  }

  SendOutcome attempt(const HttpRequest& request, Duration timeout) {
    if (!connection || node != connected_to) {
      connection = make_connection(options, node);
      connected_to = node;
    }
    begin_health_checks(check_policy_of(request), now() + timeout);
    const auto keep_waiting = [this, &request] {
      return !(request.is_blocking && is_cancelled(request)) && should_keep_waiting();
    };
    connection->set_keep_waiting(keep_waiting);
    const bool reused = connection->is_reusable();
    SendOutcome outcome = connection->attempt(request, timeout);
    // If a reused connection fails, the server has probably closed it while it was idle. An
    // idempotent request is then repeated at once on a new connection. Other requests are not
    // repeated, because they might be executed twice.
    const bool lost = outcome.progress != SendProgress::kAnswered;
    if (lost) {
      connection.reset();
    }
    if (lost && reused && request.idempotent && !outcome.has_timed_out) {
      connection = make_connection(options, node);
      connection->set_keep_waiting(keep_waiting);
      const SendProgress before = outcome.progress;
      outcome = connection->attempt(request, timeout);
      // The request on the old connection may have taken effect, even if this retry cannot connect.
      outcome.progress = std::max(outcome.progress, before);
    }
    check_connection.reset();
    if (connection && !connection->is_reusable()) {
      connection.reset();
    }
    record_cluster_id(outcome);
    record_leader(outcome);
    if (outcome.progress != SendProgress::kAnswered && !is_cancelled(request)) {
      avoided_nodes().add(node);
    } else if (outcome.progress == SendProgress::kAnswered && outcome.response.status < 400) {
      avoided_nodes().remove(node);
      discover_nodes();
    }
    return outcome;
  }

  ClusterIdPin& cluster_pin() {
    if (options.discovery == nullptr) {
      return default_cluster_pin;
    }
    return options.discovery->cluster_pin;
  }
  AvoidedNodes& avoided_nodes() {
    if (options.discovery == nullptr) {
      return default_avoided_nodes;
    }
    return options.discovery->avoided_nodes;
  }
  void set_cluster_header(HttpRequest& request) {
    set_header(kClusterIdHeader, cluster_pin().expected_id(), request);
  }
  void record_cluster_id(const SendOutcome& outcome) {
    cluster_pin().record(options, node, outcome.response.header(kClusterIdHeader).value_or(""));
  }

  void record_leader(const SendOutcome& outcome) {
    if (options.discovery == nullptr || outcome.progress != SendProgress::kAnswered) {
      return;
    }
    if (outcome.response.status < 400) {
      options.discovery->leader_tracker.record(options, outcome.response);
    } else if (outcome.response.status >= 500) {
      options.discovery->leader_tracker.forget(node);
    }
  }

  void move_to_leader() {
    if (options.discovery == nullptr) {
      return;
    }
    if (std::string leader = options.discovery->leader_tracker.address(); !leader.empty()) {
      node = std::move(leader);
    }
  }

  // Returns true if a configured node other than the current one could take the call.
  [[nodiscard]] bool has_alternatives() const {
    return options.nodes.size() > 1 || node != options.nodes.front();
  }
  [[nodiscard]] bool has_usable_node() {
    return !avoided_nodes().contains(options.nodes[nodes_by_preference().front()]);
  }

  void begin_health_checks(const HealthCheckPolicy& policy, Instant deadline) {
    check_policy = policy;
    attempt_deadline = deadline;
    check_at = now() + policy.interval;
    check_connection.reset();
    failed_checks = silent_checks = 0;
    replacement.reset();
  }

  // Returns false if the attempt should leave its node; see HealthCheckPolicy.
  bool should_keep_waiting() {
    if (now() < check_at || !(has_alternatives() || check_policy.is_long_running)) {
      return true;
    }
    if (now() + kHealthCheckTimeout > attempt_deadline) {
      return true;  // the check would prolong the attempt, which may be the renewal of a lease
    }
    if (check_connection == nullptr || !check_connection->is_reusable()) {
      check_connection = make_connection(options, node);
    }
    const NodeHealth health =
        check_health(*check_connection, cluster_pin().expected_id(), kHealthCheckTimeout);
    const bool has_failed = health == NodeHealth::kSilent || health == NodeHealth::kUnready;
    failed_checks = has_failed ? failed_checks + 1 : 0;
    silent_checks = health == NodeHealth::kSilent ? silent_checks + 1 : 0;
    replacement.reset();
    if (has_alternatives() && failed_checks >= check_policy.failures_max) {
      find_replacement(static_cast<size_t>(failed_checks - check_policy.failures_max));
    } else if (!has_failed && check_policy.is_long_running) {
      discover_nodes();  // the call may wait for long, so keep the list of nodes current
    }
    check_at = now() + check_policy.interval;
    return !replacement.has_value() &&
           !(check_policy.is_long_running && silent_checks >= kSilentChecksMax);
  }

  // Checks a configured node, and stops avoiding it if it is ready.
  bool is_ready(size_t index, Duration timeout) {
    const std::string& address = options.nodes[index];
    if (check_health(*make_connection(options, address), cluster_pin().expected_id(), timeout) !=
        NodeHealth::kReady) {
      return false;
    }
    avoided_nodes().remove(address);
    return true;
  }

  // Sets `replacement` if another node is ready. Each `round` checks only one, because the response
  // of the attempt is not read meanwhile.
  void find_replacement(size_t round) {
    std::vector<size_t> others = nodes_by_preference();
    std::erase_if(others, [this](size_t index) { return options.nodes[index] == node; });
    const Duration timeout = std::min(now() + kHealthCheckTimeout, attempt_deadline) - now();
    if (!others.empty() && timeout > Duration() &&
        is_ready(others[round % others.size()], timeout)) {
      replacement = others[round % others.size()];
    }
  }

  // Returns the indexes of the configured nodes. They begin after the current one, and the avoided
  // nodes come last.
  std::vector<size_t> nodes_by_preference() {
    std::vector<size_t> preferred;
    std::vector<size_t> avoided;
    for (size_t step = 1; step <= options.nodes.size(); ++step) {
      const size_t index = (node_index + step) % options.nodes.size();
      (avoided_nodes().contains(options.nodes[index]) ? avoided : preferred).push_back(index);
    }
    preferred.append_range(avoided);
    return preferred;
  }

  void use_node(size_t index) {
    node_index = index;
    node = options.nodes[index];
  }

  // Checks whether one of the avoided nodes is back. That may take long, so it is only for calls
  // that the other nodes do not serve.
  void check_avoided_node(Instant deadline) {
    const Duration timeout =
        std::min({kHealthCheckTimeout, options.attempt_timeout, (deadline - now()) / 4});
    for (size_t index = 0; index < options.nodes.size() && timeout > Duration(); ++index) {
      if (options.nodes[index] != node && avoided_nodes().claim_check(options.nodes[index])) {
        is_ready(index, timeout);
        return;
      }
    }
  }

  void discover_nodes() {
    if (options.discovery != nullptr) {
      options.discovery->refresh(options, node);
    }
  }

  void switch_node(const HttpResponse* response) {
    if (node == options.nodes[node_index]) {
      unresponsive_nodes = response == nullptr ? unresponsive_nodes + 1 : 0;
    }
    const auto hint = response != nullptr ? response->header("Quorate-Leader") : std::nullopt;
    if (hint && !hint->empty() && *hint != node && may_use_discovered_nodes(options) &&
        !avoided_nodes().contains(std::string(*hint))) {
      node = std::string(*hint);
      return;
    }
    if (replacement.has_value()) {
      return use_node(*replacement);
    }
    use_node(nodes_by_preference().front());
    if (options.discovery != nullptr && unresponsive_nodes >= options.nodes.size() &&
        may_use_discovered_nodes(options)) {
      const std::string discovered_node = options.discovery->probe_next_node(options);
      if (!discovered_node.empty()) {
        node = discovered_node;
      }
    }
  }

  void prepare_retry(const SendOutcome& outcome, int attempts, Instant deadline) {
    if (attempts > 1 && !replacement.has_value()) {
      check_avoided_node(deadline);
    }
    switch_node(outcome.progress == SendProgress::kAnswered ? &outcome.response : nullptr);
  }

  // Sleeps for the backoff with jitter, so that clients do not retry in lockstep. Returns true if
  // there is time for another attempt. If all attempts of a write were rejected (`was_rejected`),
  // the client stops retrying a little before the deadline. An attempt with so little time could
  // time out, which would turn a definite failure into an unknown outcome.
  [[nodiscard]] bool back_off(const HttpRequest& request, Instant deadline, bool was_rejected) {
    if (was_rejected && !is_read_only_request(request)) {
      deadline = deadline - std::min(options.timeout / 5, kRetryBackoffMax);
    }
    const Duration max = std::max(std::min(next_backoff, deadline - now()), Duration());
    next_backoff = std::min(next_backoff * 2, kRetryBackoffMax);
    const int64_t half = max.nanos() / 2;
    const Instant end = now() + Duration::nanos(half + prng.between(0, half));
    for (Duration left = end - now(); left > Duration() && !is_cancelled(request);
         left = end - now()) {
      std::this_thread::sleep_for(
          std::chrono::nanoseconds(std::min(left, kBackoffSleepSlice).nanos()));
    }
    return now() < deadline;
  }

  const Options options;
  Prng prng;
  ClusterIdPin default_cluster_pin;
  AvoidedNodes default_avoided_nodes;
  size_t node_index = 0;          // in options.nodes
  size_t unresponsive_nodes = 0;  // consecutive nodes of options.nodes that did not respond
  std::string node;
  std::string connected_to;
  std::unique_ptr<Connection> connection;
  bool was_wait_interrupted = false;  // see HttpClient::was_wait_interrupted()
  Duration next_backoff = kInitialRetryBackoff;
  bool has_awaited_first_node = false;
  std::map<std::string, std::string> permanent_errors;  // their messages in this call, by address

  // ---- the health checks of the current attempt
  HealthCheckPolicy check_policy = {};
  Instant attempt_deadline;
  Instant check_at;
  std::unique_ptr<Connection> check_connection;
  int failed_checks = 0;              // consecutive checks that found the node silent or unready
  int silent_checks = 0;              // consecutive checks without a response
  std::optional<size_t> replacement;  // a node of options.nodes that has passed a check instead
};

HttpClient::HttpClient(Options options) : state_(std::make_unique<State>(std::move(options))) {
  if (!state_->options.nodes.empty()) {
    state_->node = state_->options.nodes[0];
  }
}

HttpClient::~HttpClient() = default;

bool HttpClient::was_wait_interrupted() const { return state_->was_wait_interrupted; }

Result<HttpResponse> HttpClient::call(const HttpRequest& request) {
  if (state_->options.nodes.empty()) {
    return Status(Code::kInvalidArgument, "no node is given");
  }
  const Instant started_at = now();
  const Instant deadline = started_at + state_->options.timeout;
  const LeaseClock::time_point call_started_at = LeaseClock::now();
  state_->begin_call();
  Status last_error;
  HttpRequest attempt_request = request;  // the call with the headers of this attempt
  bool maybe_applied = false;             // an attempt of this write may have taken effect
  bool is_error_from_node = false;        // `last_error` came from a node, not from the connection
  bool reached_node = false;              // a node has responded to an earlier attempt
  for (int attempts = 1;; ++attempts) {
    // If an attempt may have taken effect, the cluster must reject retries too old to deduplicate.
    if (maybe_applied || request.idempotency_key_age > Duration() ||
        (request.is_blocking && attempts > 1)) {
      set_age_header(request.idempotency_key_age, call_started_at, attempt_request);
    }
    const Duration timeout = std::min(state_->options.attempt_timeout, deadline - now());
    if (!has_timeout_header(request)) {
      set_timeout_header(timeout, attempt_request);
    }
    state_->set_cluster_header(attempt_request);
    SendOutcome outcome = state_->attempt(attempt_request, timeout);
    bool may_retry = request.idempotent || outcome.progress < SendProgress::kSent;
    if (outcome.progress == SendProgress::kAnswered) {
      outcome.response.attempts = attempts;
      if (outcome.response.status < 400) {
        return std::move(outcome.response);
      }
      last_error = status_of(outcome.response);
      is_error_from_node = last_error.code() != Code::kNotLeader;
      state_->was_wait_interrupted = reached_node && is_wait_cancelled(last_error);
      const bool ends_wait =
          last_error.code() == Code::kTimeout || last_error.code() == Code::kDeadlock;
      if (last_error.reason() == Reason::kOutsideDedupWindow || state_->was_wait_interrupted ||
          (request.is_blocking && ends_wait)) {
        return last_error;
      }
      const RetrySafety retry = info_of(last_error.code()).retry;
      maybe_applied |= retry == RetrySafety::kWithIdempotencyKey;
      may_retry = retry == RetrySafety::kSafe ||
                  (retry == RetrySafety::kWithIdempotencyKey && request.idempotent);
    } else {
      maybe_applied |= outcome.progress == SendProgress::kSent && !is_read_only_request(request);
      const Status failure = state_->record_failure(outcome);
      if (failure.code() != Code::kUnavailable) {
        return final_error(maybe_applied, failure);
      }
      // An earlier error from a node is more informative than this connection error.
      if (!is_error_from_node) {
        last_error = failure;
      }
    }
    if (!may_retry) {
      return final_error(maybe_applied, last_error);
    }
    if (state_->options.on_retry) {
      state_->options.on_retry(last_error, now() - started_at);
    }
    reached_node |= outcome.progress >= SendProgress::kSent;
    state_->prepare_retry(outcome, attempts, deadline);
    if (!state_->back_off(request, deadline, is_error_from_node && !maybe_applied) ||
        is_cancelled(request)) {
      return final_error(maybe_applied, last_error);
    }
  }
}

Status HttpClient::stream(const HttpRequest& request, Duration idle_timeout,
                          const OnChunk& on_chunk) {
  Status last_error(Code::kInvalidArgument, "no node is given");
  state_->choose_first_node();
  for (size_t attempts = 0; attempts < state_->options.nodes.size(); ++attempts) {
    bool caller_stopped = false;
    bool has_begun = false;
    const OnChunk forward_chunk = [&](std::string chunk) {
      has_begun = true;
      caller_stopped = !on_chunk(std::move(chunk));
      if (!caller_stopped) {
        state_->discover_nodes();
      }
      return !caller_stopped;
    };
    const std::string target_node = state_->node;
    const std::unique_ptr<Connection> connection = make_connection(state_->options, target_node);
    HttpRequest attempt_request = request;
    state_->set_cluster_header(attempt_request);
    state_->begin_health_checks(kStreamCheckPolicy, Instant::never());
    // A single address without discovery may belong to another kind of server, such as S3.
    if (state_->options.nodes.size() > 1 || state_->options.discovery != nullptr) {
      connection->set_keep_waiting([this] { return state_->should_keep_waiting(); });
    }
    const SendOutcome outcome = connection->attempt(attempt_request, idle_timeout, &forward_chunk);
    state_->record_cluster_id(outcome);
    if (caller_stopped) {
      return Status::success();
    }
    if (outcome.progress == SendProgress::kAnswered) {
      if (outcome.response.status < 400) {
        last_error = Status::success();
      } else {
        last_error = status_of(outcome.response);
      }
    } else {
      last_error = state_->record_failure(outcome);
      state_->avoided_nodes().add(target_node);
    }
    if (!last_error.ok() && info_of(last_error.code()).retry == RetrySafety::kNo) {
      return last_error;
    }
    state_->switch_node(nullptr);  // a node ends a stream only if it cannot continue
    if (has_begun || last_error.ok()) {
      return last_error;
    }
  }
  return last_error;
}

std::string new_idempotency_key() {
  return str_format("{:016x}{:016x}", random_bits(), random_bits());
}

Status resolve_node_urls(Options& options) {
  bool has_plain_url = false;
  for (std::string& node : options.nodes) {
    std::string_view text = node;
    std::optional<uint16_t> default_port;
    if (const bool is_tls = text.starts_with("https://"); is_tls || text.starts_with("http://")) {
      (is_tls ? options.tls : has_plain_url) = true;
      default_port = is_tls ? 443 : 80;
      text.remove_prefix(text.find("//") + 2);
      text.remove_suffix(text.ends_with('/') ? 1 : 0);
    }
    if (text.contains('@')) {  // the error must not quote a password
      return Status(Code::kInvalidArgument, "give an HTTP address without a user or password");
    }
    const std::optional<Address> address = parse_address(text, default_port);
    if (!address.has_value()) {
      return Status(
          Code::kInvalidArgument,
          str_format("'{}' is not HOST:PORT, http://HOST:PORT or https://HOST:PORT", node));
    }
    node = address->text();
  }
  if (has_plain_url && options.tls) {
    return Status(Code::kInvalidArgument, "TLS is on, so a URL must begin with https://");
  }
  return Status::success();
}

}  // namespace quorate::client
