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
#include "clients/http/connection.h"
#include "clients/http/lease_clock.h"
#include "clients/http/node_discovery.h"

namespace quorate::client {
namespace {

namespace json = boost::json;

constexpr Duration kInitialRetryBackoff = Duration::millis(20);
constexpr Duration kRetryBackoffMax = Duration::millis(500);
// Between attempts, the client sleeps in slices of this length, and checks for cancellation
// (HttpRequest::is_cancelled) after each.
constexpr Duration kBackoffSleepSlice = Duration::millis(50);
// During a blocking call, the client checks at this interval that the node is still alive.
constexpr Duration kLivenessProbeInterval = Duration::seconds(2);
// The timeout of one liveness check (probe) during a blocking call. The client abandons the node
// after kFailedProbesMax consecutive timeouts.
constexpr Duration kProbeTimeout = Duration::seconds(1);
constexpr int kFailedProbesMax = 3;
constexpr std::string_view kTimeoutHeader = "Quorate-Timeout";
constexpr std::string_view kClusterIdHeader = "Quorate-Cluster";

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

bool has_timeout_header(const HttpRequest& request) {
  return request.is_blocking || request.target.contains("timeout=") ||
         std::ranges::any_of(request.headers, [](const auto& header) {
           return equals_ignoring_case(header.first, kTimeoutHeader);
         });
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

Status failure_of(const SendOutcome& outcome, const std::string& node) {
  if (outcome.permanent_error != Code::kOk) {
    return Status(outcome.permanent_error, str_format("{}: {}", node, outcome.error_message));
  }
  return Status(
      Code::kUnavailable, str_format("{}: {}", node, outcome.error_message),
      outcome.progress == SendProgress::kNotConnected ? Reason::kCannotConnect : Reason::kNone);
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

  SendOutcome attempt(const HttpRequest& request, Duration timeout) {
    if (!connection || node != connected_to) {
      connection = make_connection(options, node);
      connected_to = node;
    }
    probed_at = now();
    const auto keep_waiting = [this, &request] {
      return !is_cancelled(request) && should_keep_waiting();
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
    if (lost && reused && request.idempotent && !outcome.wait_aborted) {
      connection = make_connection(options, node);
      connection->set_keep_waiting(keep_waiting);
      const SendProgress before = outcome.progress;
      outcome = connection->attempt(request, timeout);
      // The request on the old connection may have taken effect, even if this retry cannot connect.
      outcome.progress = std::max(outcome.progress, before);
    }
    probe_connection.reset();
    if (connection && !connection->is_reusable()) {
      connection.reset();
    }
    record_cluster_id(outcome);
    if (outcome.progress == SendProgress::kAnswered && outcome.response.status < 400) {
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
  void set_cluster_header(HttpRequest& request) {
    set_header(kClusterIdHeader, cluster_pin().expected_id(), request);
  }
  void record_cluster_id(const SendOutcome& outcome) {
    cluster_pin().record(options, node, outcome.response.header(kClusterIdHeader).value_or(""));
  }

  // Returns false if the node of a waiting call seems to be dead. A suspended node, or a machine
  // that failed suddenly, leaves its connections open, so this probes the node on a second
  // connection.
  bool should_keep_waiting() {
    if (now() - probed_at < kLivenessProbeInterval) {
      return true;
    }
    if (probe_connection == nullptr) {
      probe_connection = make_connection(options, node);
      failed_probes = 0;
    }
    if (probe_connection->attempt({.target = "/healthz"}, kProbeTimeout).progress ==
        SendProgress::kAnswered) {
      failed_probes = 0;
      discover_nodes();  // the call may wait for long, so keep the list of nodes current
    } else if (++failed_probes == kFailedProbesMax) {
      return false;
    }
    probed_at = now();
    return true;
  }

  // Returns true if the client may connect to addresses that it learned from the cluster. In the
  // client's network, such an address may belong to an unrelated server. So a client with a
  // password or token uses these addresses only with TLS, which authenticates the server.
  [[nodiscard]] bool may_use_discovered_nodes() const {
    return options.tls || (options.token.empty() && options.user.empty());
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
    if (hint && !hint->empty() && *hint != node && may_use_discovered_nodes()) {
      node = std::string(*hint);
      return;
    }
    node_index = (node_index + 1) % options.nodes.size();
    node = options.nodes[node_index];
    if (options.discovery != nullptr && unresponsive_nodes >= options.nodes.size() &&
        may_use_discovered_nodes()) {
      const std::string discovered_node = options.discovery->probe_next_node(options);
      if (!discovered_node.empty()) {
        node = discovered_node;
      }
    }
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
  size_t node_index = 0;          // in options.nodes
  size_t unresponsive_nodes = 0;  // consecutive nodes of options.nodes that did not respond
  std::string node;
  std::string connected_to;
  std::unique_ptr<Connection> connection;
  std::unique_ptr<Connection> probe_connection;  // to the node of a waiting call
  bool was_wait_interrupted = false;             // see HttpClient::was_wait_interrupted()
  int failed_probes = 0;                         // consecutive probes without a response
  Instant probed_at;
  Duration next_backoff = kInitialRetryBackoff;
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
  const Instant deadline = now() + state_->options.timeout;
  state_->next_backoff = kInitialRetryBackoff;
  Status last_error;
  const Instant started_at = now();
  HttpRequest attempt_request = request;  // the call with the headers of this attempt
  bool maybe_applied = false;             // an attempt of this write may have taken effect
  bool is_error_from_node = false;        // `last_error` came from a node, not from the connection
  bool reached_node = false;              // a node has responded to an earlier attempt
  state_->was_wait_interrupted = false;
  const LeaseClock::time_point call_started_at = LeaseClock::now();
  for (int attempts = 1;; ++attempts) {
    // If an attempt may have taken effect, the cluster must reject retries too old to deduplicate.
    if (maybe_applied || request.idempotency_key_age > Duration() ||
        (request.is_blocking && attempts > 1)) {
      set_age_header(request.idempotency_key_age, call_started_at, attempt_request);
    }
    const std::string target_node = state_->node;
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
      if (outcome.permanent_error != Code::kOk) {
        return final_error(maybe_applied, failure_of(outcome, target_node));
      }
      // An earlier error from a node is more informative than this connection error.
      if (!is_error_from_node) {
        last_error = failure_of(outcome, target_node);
      }
    }
    if (!may_retry) {
      return final_error(maybe_applied, last_error);
    }
    if (state_->options.on_retry) {
      state_->options.on_retry(last_error, now() - started_at);
    }
    reached_node |= outcome.progress >= SendProgress::kSent;
    state_->switch_node(outcome.progress == SendProgress::kAnswered ? &outcome.response : nullptr);
    if (!state_->back_off(request, deadline, is_error_from_node && !maybe_applied) ||
        is_cancelled(request)) {
      return final_error(maybe_applied, last_error);
    }
  }
}

Status HttpClient::stream(const HttpRequest& request, Duration idle_timeout,
                          const OnChunk& on_chunk) {
  Status last_error(Code::kInvalidArgument, "no node is given");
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
      last_error = failure_of(outcome, target_node);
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
