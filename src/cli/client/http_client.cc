// SPDX-License-Identifier: Apache-2.0
#include "cli/client/http_client.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <chrono>
#include <map>
#include <optional>
#include <random>
#include <thread>

#include "base/prng.h"
#include "cli/client/connection.h"
#include "cli/client/lease_clock.h"
#include "cli/client/node_discovery.h"

namespace quorate::client {
namespace {

namespace json = boost::json;

constexpr Duration kPauseFirst = Duration::millis(20);
constexpr Duration kPauseMax = Duration::millis(500);
// Between attempts, the client sleeps in slices of this length, and checks for cancellation
// (HttpRequest::is_over) after each.
constexpr Duration kPausePiece = Duration::millis(50);
// During a blocking call, the client checks at this interval that the node is still alive.
constexpr Duration kBetweenProbes = Duration::seconds(2);
// The timeout of one liveness check (probe) during a blocking call. The client abandons the node
// after kSilencesMax consecutive timeouts.
constexpr Duration kProbeTimeout = Duration::seconds(1);
constexpr int kSilencesMax = 3;
constexpr std::string_view kTimeoutHeader = "Quorate-Timeout";
constexpr std::string_view kIdentityHeader = "Quorate-Cluster";

Instant now() {
  return Instant::from_nanos(std::chrono::steady_clock::now().time_since_epoch().count());
}

uint64_t random_bits() {
  static std::random_device device;
  return (uint64_t{device()} << 32) | device();
}

bool same_name(std::string_view a, std::string_view b) {
  const auto lower = [](char c) {
    return c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
  };
  return std::equal(a.begin(), a.end(), b.begin(), b.end(),
                    [&](char x, char y) { return lower(x) == lower(y); });
}

// Converts an error response to a Status. If the body has no error object, for example because a
// proxy sent it, the HTTP status decides the code.
Status status_of(const HttpResponse& answer) {
  boost::system::error_code error;
  const json::value body = json::parse(answer.body, error);
  const json::value* found = error ? nullptr : body.find_pointer("/error", error);
  if (found != nullptr && found->is_object()) {
    const json::object& fields = found->get_object();
    const json::value* name = fields.if_contains("code");
    const json::value* message = fields.if_contains("message");
    const json::value* reason = fields.if_contains("reason");
    for (const StatusCodeInfo& row : code_table()) {
      if (name != nullptr && name->is_string() && row.code != Code::kOk &&
          std::string_view(name->get_string()) == row.name) {
        return Status(row.code,
                      message != nullptr && message->is_string()
                          ? std::string(message->get_string())
                          : std::string(row.meaning),
                      reason != nullptr && reason->is_string() ? reason_named(reason->get_string())
                                                               : Reason::kNone);
      }
    }
  }
  std::string text = "HTTP " + std::to_string(answer.status) + " from " + answer.node;
  const bool is_page = answer.body.starts_with('<');
  if (!answer.body.empty() && !is_page) {
    text += ": " + answer.body;
  }
  return Status(answer.status >= 500 ? Code::kUnavailable : Code::kInvalidArgument, text);
}

bool changes_nothing(const HttpRequest& call) {
  return call.reads || call.method == "GET" || call.method == "HEAD";
}

bool has_timeout_header(const HttpRequest& call) {
  return call.waits || call.target.find("timeout=") != std::string::npos ||
         std::any_of(call.headers.begin(), call.headers.end(),
                     [](const auto& header) { return same_name(header.first, kTimeoutHeader); });
}

void set_header(std::string_view name, std::string value, HttpRequest& call) {
  const auto at = std::find_if(call.headers.begin(), call.headers.end(),
                               [name](const auto& header) { return header.first == name; });
  if (at == call.headers.end()) {
    call.headers.emplace_back(name, std::move(value));
  } else {
    at->second = std::move(value);
  }
}

// Sets the server-side timeout slightly below the client's timeout for this attempt (`of_try`). The
// node's error, which explains the failure, then arrives before the client gives up.
void set_timeout_header(Duration of_try, HttpRequest& call) {
  const Duration timeout = of_try - std::min(of_try / 5, Duration::millis(500));
  set_header(kTimeoutHeader, std::to_string(std::max<int64_t>(timeout.millis(), 1)) + "ms", call);
}

// Sets the header with the time since the idempotency key was first used. If the cluster no longer
// remembers keys of that age, it rejects the retry instead of possibly executing it twice. `age` is
// the key's age at the time `first`, when this call began.
void set_age(Duration age, LeaseClock::time_point first, HttpRequest& call) {
  const Duration since = Duration::nanos((LeaseClock::now() - first).count());
  set_header("Idempotency-Age", std::to_string((age + since).millis()), call);
}

bool is_over(const HttpRequest& call) { return call.is_over && call.is_over(); }

// Returns the error to report after the last attempt has failed with `last`. The code becomes
// kUnknownOutcome if an earlier attempt may have taken effect (`maybe_done`). A non-retryable error
// stays unchanged: all attempts share one idempotency key, so the error applies to all of them.
Status unknown_if(bool maybe_done, const Status& last) {
  const bool decided = row_of(last.code()).retry == RetrySafety::kNo;
  if (maybe_done && !decided) {
    return Status(Code::kUnknownOutcome, last.message());
  }
  return last;
}

Status failure_of(const SendOutcome& attempt, const std::string& node) {
  if (attempt.refusal != Code::kOk) {
    return Status(attempt.refusal, node + ": " + attempt.problem);
  }
  return Status(Code::kUnavailable, node + ": " + attempt.problem,
                attempt.reached == SendProgress::kNothing ? Reason::kCannotConnect : Reason::kNone);
}

}  // namespace

std::optional<std::string_view> HttpResponse::header(std::string_view name) const {
  for (const auto& [header_name, value] : headers) {
    if (same_name(header_name, name)) {
      return value;
    }
  }
  return std::nullopt;
}

struct HttpClient::State {
  explicit State(Options given) : options(std::move(given)), prng(random_bits()) {}

  SendOutcome attempt(const HttpRequest& call, Duration timeout) {
    if (!connection || node != connected_to) {
      connection = make_connection(options, node);
      connected_to = node;
    }
    probed_at = now();
    const auto keep_waiting = [this, &call] { return !is_over(call) && should_keep_waiting(); };
    connection->set_keep_waiting(keep_waiting);
    const bool reused = connection->usable();
    SendOutcome attempt = connection->attempt(call, timeout);
    // If a reused connection fails, the server has probably closed it while it was idle. An
    // idempotent request is then repeated at once on a new connection. Other requests are not
    // repeated, because they might be executed twice.
    const bool lost = attempt.reached != SendProgress::kAnswered;
    if (lost) {
      connection.reset();
    }
    if (lost && reused && call.idempotent && !attempt.wait_aborted) {
      connection = make_connection(options, node);
      connection->set_keep_waiting(keep_waiting);
      const SendProgress before = attempt.reached;
      attempt = connection->attempt(call, timeout);
      // The request on the old connection may have taken effect, even if this retry cannot connect.
      attempt.reached = std::max(attempt.reached, before);
    }
    probe.reset();
    if (connection && !connection->usable()) {
      connection.reset();
    }
    learn_identity(attempt);
    if (attempt.reached == SendProgress::kAnswered && attempt.answer.status < 400) {
      learn_nodes();
    }
    return attempt;
  }

  ClusterIdPin& identity() {
    if (options.others == nullptr) {
      return own_identity;
    }
    return options.others->identity;
  }
  void name_cluster(HttpRequest& call) { set_header(kIdentityHeader, identity().wanted(), call); }
  void learn_identity(const SendOutcome& attempt) {
    identity().learn(options, node, attempt.answer.header(kIdentityHeader).value_or(""));
  }

  // Returns false if the node of a waiting call seems to be dead. A suspended node, or a machine
  // that failed suddenly, leaves its connections open, so this probes the node on a second
  // connection.
  bool should_keep_waiting() {
    if (now() - probed_at < kBetweenProbes) {
      return true;
    }
    if (probe == nullptr) {
      probe = make_connection(options, node);
      silences = 0;
    }
    if (probe->attempt({.target = "/healthz"}, kProbeTimeout).reached == SendProgress::kAnswered) {
      silences = 0;
      learn_nodes();  // the call may wait for long, so keep the list of nodes current
    } else if (++silences == kSilencesMax) {
      return false;
    }
    probed_at = now();
    return true;
  }

  // Returns true if the client may connect to addresses that it learned from the cluster. In the
  // client's network, such an address may belong to an unrelated server. So a client with a
  // password or token uses these addresses only with TLS, which authenticates the server.
  [[nodiscard]] bool may_go_anywhere() const {
    return options.tls || (options.token.empty() && options.user.empty());
  }

  void learn_nodes() {
    if (options.others != nullptr) {
      options.others->learn(options, node);
    }
  }

  void go_elsewhere(const HttpResponse* answer) {
    if (node == options.nodes[position]) {
      silent_nodes = answer == nullptr ? silent_nodes + 1 : 0;
    }
    const auto hint = answer != nullptr ? answer->header("Quorate-Leader") : std::nullopt;
    if (hint && !hint->empty() && *hint != node && may_go_anywhere()) {
      node = std::string(*hint);
      return;
    }
    position = (position + 1) % options.nodes.size();
    node = options.nodes[position];
    if (options.others != nullptr && silent_nodes >= options.nodes.size() && may_go_anywhere()) {
      const std::string other = options.others->next(options);
      if (!other.empty()) {
        node = other;
      }
    }
  }

  // Sleeps for the backoff with jitter, so that clients do not retry in lockstep. Returns true if
  // there is time for another attempt. If all attempts of a write were rejected (`was_refused`),
  // the client stops retrying a little before the deadline. An attempt with so little time could
  // time out, which would turn a definite failure into an unknown outcome.
  [[nodiscard]] bool pause(const HttpRequest& call, Instant deadline, bool was_refused) {
    if (was_refused && !changes_nothing(call)) {
      deadline = deadline - std::min(options.timeout / 5, kPauseMax);
    }
    const Duration max = std::max(std::min(next_pause, deadline - now()), Duration());
    next_pause = std::min(next_pause * 2, kPauseMax);
    const int64_t half = max.nanos() / 2;
    const Instant end = now() + Duration::nanos(half + prng.between(0, half));
    for (Duration left = end - now(); left > Duration() && !is_over(call); left = end - now()) {
      std::this_thread::sleep_for(std::chrono::nanoseconds(std::min(left, kPausePiece).nanos()));
    }
    return now() < deadline;
  }

  const Options options;
  Prng prng;
  ClusterIdPin own_identity;
  size_t position = 0;      // in options.nodes
  size_t silent_nodes = 0;  // consecutive nodes of options.nodes that did not respond
  std::string node;
  std::string connected_to;
  std::unique_ptr<Connection> connection;
  std::unique_ptr<Connection> probe;  // to the node of a waiting call
  bool is_wait_cut = false;           // see HttpClient::is_wait_cut()
  int silences = 0;                   // consecutive probes without a response
  Instant probed_at;
  Duration next_pause = kPauseFirst;
};

HttpClient::HttpClient(Options options) : state_(std::make_unique<State>(std::move(options))) {
  if (!state_->options.nodes.empty()) {
    state_->node = state_->options.nodes[0];
  }
}

HttpClient::~HttpClient() = default;

bool HttpClient::is_wait_cut() const { return state_->is_wait_cut; }

Result<HttpResponse> HttpClient::call(const HttpRequest& call) {
  if (state_->options.nodes.empty()) {
    return Status(Code::kInvalidArgument, "no node is given");
  }
  const Instant deadline = now() + state_->options.timeout;
  state_->next_pause = kPauseFirst;
  Status last;
  const Instant begun = now();
  HttpRequest sent = call;    // the call with the headers of this attempt
  bool maybe_done = false;    // an attempt of this write may have taken effect
  bool is_from_node = false;  // `last` came from a node, not from the connection
  bool was_heard = false;     // a node has responded to an earlier attempt
  state_->is_wait_cut = false;
  const LeaseClock::time_point first = LeaseClock::now();
  for (int tries = 1;; ++tries) {
    // The Idempotency-Age header lets the cluster reject retries that are too old to deduplicate.
    // That protection is needed only if an earlier attempt may have taken effect.
    if (maybe_done || call.age > Duration() || (call.waits && tries > 1)) {
      set_age(call.age, first, sent);
    }
    const std::string asked = state_->node;
    const Duration timeout = std::min(state_->options.try_timeout, deadline - now());
    if (!has_timeout_header(call)) {
      set_timeout_header(timeout, sent);
    }
    state_->name_cluster(sent);
    SendOutcome attempt = state_->attempt(sent, timeout);
    bool repeat = call.idempotent || attempt.reached < SendProgress::kSent;
    if (attempt.reached == SendProgress::kAnswered) {
      attempt.answer.tries = tries;
      if (attempt.answer.status < 400) {
        return std::move(attempt.answer);
      }
      last = status_of(attempt.answer);
      is_from_node = last.code() != Code::kNotLeader;
      state_->is_wait_cut = was_heard && is_wait_given_up(last);
      if (last.reason() == Reason::kForgotten || state_->is_wait_cut) {
        return last;
      }
      const RetrySafety retry = row_of(last.code()).retry;
      if (call.waits && (last.code() == Code::kTimeout || last.code() == Code::kDeadlock)) {
        return last;
      }
      maybe_done |= retry == RetrySafety::kWithKey;
      repeat = retry == RetrySafety::kSafe || (retry == RetrySafety::kWithKey && call.idempotent);
    } else {
      maybe_done |= attempt.reached == SendProgress::kSent && !changes_nothing(call);
      if (attempt.refusal != Code::kOk) {
        return unknown_if(maybe_done, failure_of(attempt, asked));
      }
      // If a node has responded to an earlier attempt with an error, keep that error. It is more
      // informative than this connection error.
      if (!is_from_node) {
        last = failure_of(attempt, asked);
      }
    }
    if (!repeat) {
      return unknown_if(maybe_done, last);
    }
    if (state_->options.on_retry) {
      state_->options.on_retry(last, now() - begun);
    }
    was_heard |= attempt.reached >= SendProgress::kSent;
    state_->go_elsewhere(attempt.reached == SendProgress::kAnswered ? &attempt.answer : nullptr);
    if (!state_->pause(call, deadline, is_from_node && !maybe_done) || is_over(call)) {
      return unknown_if(maybe_done, last);
    }
  }
}

Status HttpClient::stream(const HttpRequest& call, Duration silence, const OnChunk& piece) {
  Status last(Code::kInvalidArgument, "no node is given");
  for (size_t tries = 0; tries < state_->options.nodes.size(); ++tries) {
    bool is_enough = false;
    bool has_begun = false;
    const OnChunk pass = [&](std::string part) {
      has_begun = true;
      is_enough = !piece(std::move(part));
      if (!is_enough) {
        state_->learn_nodes();
      }
      return !is_enough;
    };
    const std::string asked = state_->node;
    const std::unique_ptr<Connection> connection = make_connection(state_->options, asked);
    HttpRequest sent = call;
    state_->name_cluster(sent);
    const SendOutcome attempt = connection->attempt(sent, silence, &pass);
    state_->learn_identity(attempt);
    if (is_enough) {
      return Status::success();
    }
    if (attempt.reached == SendProgress::kAnswered) {
      if (attempt.answer.status < 400) {
        last = Status::success();
      } else {
        last = status_of(attempt.answer);
      }
    } else {
      last = failure_of(attempt, asked);
    }
    if (last.ok() || row_of(last.code()).retry == RetrySafety::kNo) {
      return last;
    }
    state_->go_elsewhere(nullptr);
    if (has_begun) {
      return last;
    }
  }
  return last;
}

std::string new_idempotency_key() {
  static constexpr char kHex[] = "0123456789abcdef";
  std::string key;
  for (int word = 0; word < 2; ++word) {
    const uint64_t bits = random_bits();
    for (int shift = 60; shift >= 0; shift -= 4) {
      key += kHex[(bits >> shift) & 15];
    }
  }
  return key;
}

}  // namespace quorate::client
