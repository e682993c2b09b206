// SPDX-License-Identifier: Apache-2.0
// HttpClient: a blocking HTTP client for a cluster. It connects to any node that is up.
//
// A call is retried until its timeout, in three cases:
// - No connection can be made.
// - The error response marks a retry as "safe".
// - The response was lost, and the call is idempotent (a read, or has an Idempotency-Key).
// For a call that is not idempotent, a lost response is reported as unknown_outcome.
//
// Retries use exponential backoff. If a not_leader error names a node, the retry goes there; other
// retries go to the next node in the list. A retried write states the time since its first attempt,
// so that the cluster can reject a retry that is too old to deduplicate.
//
// With several addresses, the first call of a program waits until one of them has responded to a
// health check, so that no call is sent to an address that was silent from the start.
//
// One connection is kept open. An HttpClient must not be used by several threads at once.
#pragma once

#include <unistd.h>

#include <cstdint>
#include <cstring>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "base/time.h"

namespace quorate::client {

class NodeDiscovery;

// Returns true if the error means that a node has cancelled a pending lock request. That includes
// the error "owner ended": if a lock owner was created just for this request, cancelling the
// request also removes the owner.
[[nodiscard]] inline bool is_wait_cancelled(const Status& status) {
  return status.reason() == Reason::kWaitCancelled || status.reason() == Reason::kOwnerEnded;
}

struct Options {
  std::vector<std::string> nodes = {"127.0.0.1:8001"};  // HTTP addresses, as host:port
  Duration timeout = Duration::seconds(10);             // for a call with all its attempts
  Duration attempt_timeout = Duration::seconds(5);      // for one attempt
  bool tls = false;
  std::string tls_authority = {};    // a PEM file; empty uses the system's authorities
  std::string tls_certificate = {};  // PEM files, if the server asks for them
  std::string tls_key = {};
  std::string token = {};  // with access control: a token, or a user and password
  std::string user = {};
  std::string password = {};
  // If set, `discovery` discovers the nodes that are not listed in `nodes`. The client uses
  // discovered nodes while no listed node responds, but never sends them a password or token
  // without TLS.
  std::shared_ptr<NodeDiscovery> discovery = {};
  // Called before each pause between attempts, with the error of the last attempt and the time
  // since the call began.
  std::function<void(const Status& last_error, Duration elapsed)> on_retry = {};
};

// Replaces each URL in `options.nodes` by its host and port. https:// turns TLS on, so call this
// after setting `options.tls`. Fails if a node is neither HOST:PORT nor such a URL.
[[nodiscard]] Status resolve_node_urls(Options& options);

struct HttpRequest {
  std::string method = "GET";
  std::string target = "/";
  std::string body = {};
  std::vector<std::pair<std::string, std::string>> headers = {};
  // True if the request is safe to send twice, because it only reads or has an Idempotency-Key.
  bool idempotent = false;
  bool is_read_only = false;  // true for a POST that changes nothing
  // If this call repeats an earlier call with the same idempotency key, this is the time since the
  // earlier call began.
  Duration idempotency_key_age = {};
  // True for a call that blocks in the cluster, such as acquiring a lock. A timeout or a deadlock
  // is then the result of the call, and is not retried. The node is probed while the call waits;
  // after about 9 s without a response, the connection counts as lost.
  bool is_blocking = false;
  // Called between attempts, and periodically while the call waits. Returning true ends the call
  // like a timeout.
  std::function<bool()> is_cancelled = {};
};

struct HttpResponse {
  int status = 0;
  std::vector<std::pair<std::string, std::string>> headers;
  std::string body;
  std::string node;  // the node that responded
  int attempts = 1;  // the number of attempts

  [[nodiscard]] std::optional<std::string_view> header(std::string_view name) const;
};

// Receives a part of a body that is still arriving. Returning false ends the stream.
using OnChunk = std::function<bool(std::string chunk)>;

class HttpClient {
 public:
  explicit HttpClient(Options options);
  ~HttpClient();
  HttpClient(const HttpClient&) = delete;
  HttpClient& operator=(const HttpClient&) = delete;

  // Returns the response if its status is 2xx or 3xx. For any other status, fails with the error
  // that the server sent. If there is no response, fails with a connection error.
  [[nodiscard]] Result<HttpResponse> call(const HttpRequest& request);
  // True if the last call was waiting for a lock, and was cancelled only because the connection
  // broke or the node stopped. Nobody cancelled it on purpose, so the caller may request the lock
  // again.
  [[nodiscard]] bool was_wait_interrupted() const;
  // Reads a streaming response from the first node that responds. Succeeds if the server or the
  // caller ends the stream. It is not retried, because only the caller knows where to resume. The
  // connection counts as lost if nothing arrives for `idle_timeout`.
  [[nodiscard]] Status stream(const HttpRequest& request, Duration idle_timeout,
                              const OnChunk& on_chunk);

 private:
  struct State;
  std::unique_ptr<State> state_;
};

// Returns a new idempotency key: 128 random bits in hexadecimal.
[[nodiscard]] std::string new_idempotency_key();

// Hides credentials from untrusted code that this process runs. The kernel exposes the initial
// environment of a process as /proc/PID/environ, which a task or a script could read. This function
// moves passwords and tokens to memory where only getenv() finds them. Call it before other threads
// start.
inline void hide_environment_secrets() {
  for (char** entry = environ; *entry != nullptr; ++entry) {
    char* const visible_entry = *entry;
    *entry = ::strdup(visible_entry);
    ::explicit_bzero(visible_entry, std::strlen(visible_entry));
  }
}

}  // namespace quorate::client
