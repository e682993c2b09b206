// SPDX-License-Identifier: Apache-2.0
// HttpClient: one blocking connection to a cluster over HTTP, by any of its nodes that is up.
//
// A call is retried while that is safe and time is left: if no connection can be made, if the
// answer says retry "safe", and, if the call is idempotent (a read, or it carries an
// Idempotency-Key), also if the answer got lost. The next attempt goes to the node that a
// not_leader answer names, otherwise to the next of the list, after a pause that doubles. If the
// call must not be retried, a lost answer is unknown_outcome, never "failed". A repeated write says
// how old it is, so that a cluster which has forgotten its key refuses it.
//
// One connection is kept open. An HttpClient must not be used by several threads at once.
#pragma once

#include <cstdint>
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

class OtherNodes;

// True if a node has ended a wait for a lock. An owner that was made for the wait ends with it.
[[nodiscard]] inline bool is_wait_given_up(const Status& status) {
  return status.reason() == Reason::kWaitCancelled || status.reason() == Reason::kOwnerEnded;
}

struct Options {
  std::vector<std::string> nodes = {"127.0.0.1:8001"};  // host:port of HTTP
  Duration timeout = Duration::seconds(10);             // of a call with all its tries
  Duration try_timeout = Duration::seconds(5);          // of one try
  bool tls = false;
  std::string tls_authority = {};    // PEM file; empty: those that the system trusts
  std::string tls_certificate = {};  // PEM files, if the server asks for them
  std::string tls_key = {};
  std::string token = {};  // or else, if the cluster controls access:
  std::string user = {};
  std::string password = {};
  // If given: where the nodes of the cluster are that `nodes` does not name. They are used while
  // none of `nodes` responds, but never get a password or token without TLS.
  std::shared_ptr<OtherNodes> others = {};
  // Called before each pause, with the result of the last attempt and the time since the call
  // began.
  std::function<void(const Status& last, Duration since)> on_retry = {};
};

struct Call {
  std::string method = "GET";
  std::string target = "/";
  std::string body = {};
  std::vector<std::pair<std::string, std::string>> headers = {};
  bool idempotent = false;  // it may be sent twice: a read, or with a key
  bool reads = false;       // it changes nothing, though it is a POST
  // If an earlier call had the same key: the time since then.
  Duration age = {};
  // For a lock: a timeout or a deadlock is its result and not an error of the environment. The call
  // may be long, so its node is probed meanwhile; after about 9 s without an answer the connection
  // counts as lost.
  bool waits = false;
  // Called between two attempts, and now and then while the call waits. True ends the call like a
  // timeout.
  std::function<bool()> is_over = {};
};

struct Answer {
  int status = 0;
  std::vector<std::pair<std::string, std::string>> headers;
  std::string body;
  std::string node;  // who answered
  int tries = 1;     // of the call

  [[nodiscard]] std::optional<std::string_view> header(std::string_view name) const;
};

// Receives a part of a body that is still arriving. Returning false ends the stream.
using OnPiece = std::function<bool(std::string piece)>;

class HttpClient {
 public:
  explicit HttpClient(Options options);
  ~HttpClient();
  HttpClient(const HttpClient&) = delete;
  HttpClient& operator=(const HttpClient&) = delete;

  // Returns an answer of 2xx or 3xx, or the error in the server's body, or the error of the
  // connection.
  [[nodiscard]] Result<Answer> call(const Call& call);
  // True if a node gave up the last call's wait for a lock, because the connection broke or the
  // node stopped. Nobody else has cancelled it, so the caller may begin a new wait.
  [[nodiscard]] bool is_wait_cut() const;
  // Reads a body without a known end, from the first node that answers. Succeeds if the body ended
  // or the caller ended it. Never retried: after kUnavailable the caller knows how far it came. The
  // connection counts as lost after a `silence`.
  [[nodiscard]] Status stream(const Call& call, Duration silence, const OnPiece& piece);

 private:
  struct State;
  std::unique_ptr<State> state_;
};

// Returns 128 random bits as hex. They identify one write, so that its repetitions are recognised.
[[nodiscard]] std::string new_idempotency_key();

}  // namespace quorate::client
