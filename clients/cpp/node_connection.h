// SPDX-License-Identifier: Apache-2.0
// NodeConnection: a pipelined connection to one node. All requests that were added before flush()
// are written together, and the replies arrive in the same order.
//
// A link connects when it has something to send. If the connection breaks, or a reply is
// outstanding for too long, the link returns all its requests to its owner. The link can be used
// again immediately.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/ssl/context.hpp>
#include <boost/asio/ssl/stream.hpp>

#include <chrono>
#include <cstdint>
#include <deque>
#include <list>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/function.h"
#include "clients/cpp/reply.h"
#include "clients/http/lease_clock.h"

namespace quorate::wire {

using Time = std::chrono::steady_clock::time_point;
[[nodiscard]] inline Time now() { return std::chrono::steady_clock::now(); }

class NodeConnection;

// The receiver for a request with many replies, such as a watch. It has a dedicated connection.
class PushReceiver {
 public:
  virtual ~PushReceiver() = default;
  virtual void on_event(Reply event) = 0;
  // Backpressure: if this returns false, the connection is not read until ClientCore::resume().
  [[nodiscard]] virtual bool has_capacity() = 0;
  // Returns the command that starts the stream. After a reconnect, the returned command resumes the
  // stream where it was interrupted.
  [[nodiscard]] virtual std::string command() = 0;
};

// Request: one call of a client, including the state of its retries.
struct Request {
  enum class RetryPolicy : uint8_t {
    kIdempotent,    // safe to retry: a read, or a write with an idempotency key
    kIfNotApplied,  // retry only if the last attempt is known to have had no effect
    kNever,         // a probe, which only its own node can respond to
  };

  std::string bytes;
  // The offset in `bytes` just after the prefix "ONCE id", which carries the idempotency key. A
  // retry inserts "AGE ms" here, the time since the first attempt. Zero if the request has no
  // idempotency key.
  size_t age_offset = 0;
  size_t word_count = 0;  // number of arguments in `bytes`; a retry needs it to add AGE
  int slot = -1;          // hash slot of its key; -1: any node
  RetryPolicy retry_policy = RetryPolicy::kIdempotent;
  bool is_write = false;
  Time deadline;
  UniqueFunction<void(ParsedReply)> done;  // called once with the result, and empty afterwards
  std::shared_ptr<PushReceiver> stream;    // set for a watch; `done` then reports only its end
  // How long the command may block at the node. No other request uses the connection meanwhile.
  std::chrono::milliseconds block_time{};
  // A read timeout for this request: the connection is dropped if the node sends nothing for this
  // long. It can shorten the connection's timeout (Settings::read_timeout), but cannot extend it.
  std::chrono::nanoseconds read_timeout = std::chrono::nanoseconds::max();
  // If set, decides whether an error is retried, in place of the default rule in core.cc.
  bool (*is_retryable)(const Status& error) = nullptr;
  // The dedicated connection holds no state after the reply, so a later call may use it.
  bool reuses_connection = false;

  // ---- batching (batching.h)
  // Requests with equal heads may be merged into one command that begins with these words.
  std::vector<std::string> batch_prefix;
  std::string batch_part;       // the encoded words that this request adds to that command
  size_t batch_word_count = 0;  // their number
  bool is_merged = false;

  // ---- the state of its attempts
  int attempts = 0;
  size_t node = 0;  // the node of the last attempt
  // The time at which the request was first sent, or zero. The cluster remembers idempotency keys
  // only for a limited time, so a retry reports the request's age (the AGE argument). LeaseClock
  // keeps running while the machine is suspended.
  client::LeaseClock::time_point first_sent_at;
  bool may_have_executed = false;    // some attempt may have been executed
  bool has_unknown_outcome = false;  // an earlier attempt has an unknown outcome
  Time retry_at;
  Time next_probe_at;  // When to ping the node next, during a long blocking call.
  // Its position in ClientCore::in_flight_.
  std::list<std::shared_ptr<Request>>::iterator in_flight_position;
  std::shared_ptr<NodeConnection> connection;  // its dedicated connection, if any
};
using RequestRef = std::shared_ptr<Request>;

class NodeConnection : public std::enable_shared_from_this<NodeConnection> {
 public:
  struct Settings {
    std::shared_ptr<boost::asio::ssl::context> tls;  // null: no TLS
    std::string handshake;          // the commands that authenticate and select the keyspace
    size_t handshake_commands = 0;  // the number of those commands
    std::chrono::nanoseconds read_timeout{};
  };
  class ReplyHandler {
   public:
    virtual ~ReplyHandler() = default;
    virtual void on_reply(const RequestRef& request, ParsedReply reply) = 0;
    // `is_permanent` is true for a permanent failure, such as wrong credentials.
    virtual void on_connection_lost(NodeConnection& connection, std::vector<RequestRef> requests,
                                    const Status& status, bool is_permanent) = 0;
  };

  // `handler` must call close() on this NodeConnection before `handler` is destroyed.
  NodeConnection(boost::asio::io_context& loop, std::string host, std::string port,
                 const Settings& settings, ReplyHandler& handler);

  void add(RequestRef request);
  void flush();
  // Closes the connection and drops all requests without notifying the owner.
  void close();
  // Resumes reading from the socket after backpressure from a watch has paused it.
  void resume();
  // Fails the connection if the node has been silent for too long.
  void check_timeout(Time time);
  // Restarts the read timeout. Called when a reply on another connection shows that the same node
  // is alive.
  void reset_read_timeout();

  // Returns true if a request has no reply yet.
  [[nodiscard]] bool is_busy() const { return !unsent_.empty() || !awaiting_reply_.empty(); }
  // Returns true if a reply has been due since `time`, and the node has sent nothing.
  [[nodiscard]] bool is_silent_since(Time time) const;

 private:
  enum class State : uint8_t { kIdle, kConnecting, kHandshaking, kOpen };
  using Stream = boost::asio::ssl::stream<boost::asio::ip::tcp::socket&>;
  using Error = boost::system::error_code;

  // A socket and its buffers. Asynchronous reads and writes share ownership of this object, so it
  // stays valid until they complete, even if the NodeConnection has dropped the connection.
  struct BufferedSocket {
    explicit BufferedSocket(boost::asio::io_context& loop) : resolver(loop), socket(loop) {}
    boost::asio::ip::tcp::resolver resolver;
    boost::asio::ip::tcp::socket socket;
    std::optional<Stream> tls;
    std::string out;  // the bytes that are being written
    std::string in;
    size_t in_used = 0;
  };

  template <class Action>
  void with_stream(Action action) {
    if (socket_->tls.has_value()) {
      action(*socket_->tls);
    } else {
      action(socket_->socket);
    }
  }
  // Wraps an I/O completion handler. The handler is skipped if the NodeConnection has dropped or
  // replaced the socket since the operation began.
  template <class Handler>
  [[nodiscard]] auto guard_handler(Handler handler);

  void connect();
  void on_connected();
  void send_handshake();
  void write();
  void read();
  void parse_replies();
  [[nodiscard]] bool is_receiver_full() const;
  // Drops the connection, and hands all requests back through ReplyHandler::on_connection_lost().
  // If `code` is not retryable, the failure is reported as permanent.
  void fail(const std::string& problem, Code code = Code::kUnavailable);
  void reset_connection();

  boost::asio::io_context& loop_;
  const std::string host_;
  const std::string port_;
  const Settings settings_;
  ReplyHandler* handler_;
  State state_ = State::kIdle;
  std::shared_ptr<BufferedSocket> socket_;  // null while there is no connection
  std::deque<RequestRef> unsent_;           // not written yet
  // The requests that have been sent and await replies, in order. A null entry is a placeholder for
  // a handshake command (AUTH or KV.USE).
  std::deque<RequestRef> awaiting_reply_;
  bool writing_ = false;
  bool is_read_paused_ = false;  // reading is paused because a stream has no room
  ReplyParser parser_;
  Time last_activity_;  // when the node last responded, or when the wait for it began
  // The current read timeout: the connection is dropped if the node sends nothing for this long.
  // Each request can lower it (Request::read_timeout), until the connection is idle again.
  std::chrono::nanoseconds read_timeout_{};
};

}  // namespace quorate::wire
