// SPDX-License-Identifier: Apache-2.0
// Connection: the HTTP server's connection to one client. Only src/http uses it. Its states are:
//
//   idle -> head -> body -> handling -> idle ...      streaming -> idle
//              \-> admitting -> body (authenticates the sender before a large body is read)
//
// After any error, the server sends the error response and closes the connection.
#pragma once

#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <memory>
#include <optional>
#include <string>

#include "http/message.h"
#include "http/server.h"
#include "listener/connection.h"

namespace quorate::http {

class SocketExchange;

class Connection final : public listener::Connection {
 public:
  using Message = boost::beast::http::request<boost::beast::http::string_body>;

  Connection(std::shared_ptr<Server::SharedState> shared, std::unique_ptr<listener::Stream> stream,
             AcceptInfo accept_info);

  // ---- for SocketExchange and SocketBodyStream --------------------------------------------------
  // Returns false if the connection has been closed instead.
  [[nodiscard]] bool send_response(const SocketExchange& exchange, Response response);
  void watch_for_disconnect(UniqueFunction<void()> on_disconnect);
  bool begin_stream(SocketExchange& exchange, Response response,
                    UniqueFunction<void()> on_disconnect);
  bool write_stream(std::string_view bytes);
  void finish_stream();
  [[nodiscard]] bool is_streaming() const { return is_in_state(State::kStreaming); }

 private:
  using Parser = boost::beast::http::request_parser<boost::beast::http::string_body>;
  enum class State : uint8_t { kIdle, kHead, kAuthenticating, kBody, kHandling, kStreaming };
  enum class BodyFraming : uint8_t { kContentLength, kChunked, kUntilClose };

  [[nodiscard]] std::shared_ptr<Connection> self() {
    return std::static_pointer_cast<Connection>(shared_from_this());
  }
  [[nodiscard]] bool is_in_state(State state) const { return is_open() && state_ == state; }
  void enter_state(State state, Duration timeout);

  [[nodiscard]] bool is_idle() const override {
    return state_ == State::kIdle && output_bytes() == 0;
  }
  [[nodiscard]] bool needs_login() const override;
  void on_open() override;
  void refuse(RejectReason reason) override;
  [[nodiscard]] bool is_ready_for_request() const override;
  [[nodiscard]] bool process_next_request() override;
  [[nodiscard]] bool wants_input() const override;
  [[nodiscard]] bool has_partial_request() const override { return state_ != State::kIdle; }
  void on_input_end() override;
  void check_timeouts(Instant now) override;
  void on_drain() override;
  void on_closed() override { notify_disconnect(); }
  [[nodiscard]] InputBufferSizes input_buffer_sizes() override;
  [[nodiscard]] size_t request_bytes() const override { return parsed_bytes_; }

  [[nodiscard]] bool parse();
  void begin_head();
  [[nodiscard]] bool check_parse_error(const boost::system::error_code& error);
  [[nodiscard]] bool on_head_complete();
  [[nodiscard]] bool begin_body();
  [[nodiscard]] bool has_large_body() const;
  void dispatch();
  void route(const std::shared_ptr<SocketExchange>& exchange);
  // authenticate_and_handle() and handle() are static because a request (an exchange) may outlive
  // its connection, and even the server.
  static void authenticate_and_handle(const std::weak_ptr<Server::SharedState>& server,
                                      const std::shared_ptr<SocketExchange>& exchange);
  static void handle(const std::weak_ptr<Server::SharedState>& server,
                     const std::shared_ptr<SocketExchange>& exchange);

  // These check the sender of a request, and are defined in admission.cc.
  [[nodiscard]] static bool is_cross_site(const Request& request);
  void start_authentication(const std::shared_ptr<SocketExchange>& exchange);
  void handle_without_auth(const std::shared_ptr<SocketExchange>& exchange);
  void authenticate_before_body();
  void recheck_rights(Instant now);
  void end_recheck(SocketExchange& exchange, const Result<CallerRef>& auth_result);
  void reject_unauthenticated(const Status& status);
  static void run_and_audit(const std::shared_ptr<Server::SharedState>& shared,
                            const std::shared_ptr<SocketExchange>& exchange);
  static void audit_response(const Server::SharedState& shared, const SocketExchange& exchange,
                             int status);

  void notify_disconnect();
  [[nodiscard]] size_t input_buffer_max() const;
  void append_head(const Response& response, bool keep_alive, BodyFraming framing);
  void append_chunk(std::string_view bytes);
  void finish_response(bool keep_alive);
  void fail(int status, Code code, std::string text);
  void fail(Response response);

  std::shared_ptr<Server::SharedState> shared_;
  State state_ = State::kIdle;
  std::optional<Parser> parser_;
  size_t parsed_bytes_ = 0;  // the bytes of the current request that the parser has consumed
  bool head_seen_ = false;

  // Called if the client disconnects during a stream, or during a request that may wait for long.
  UniqueFunction<void()> on_disconnect_;
  Instant ping_at_ = Instant::never();
  bool stream_chunked_ = false;
  bool stream_keep_alive_ = false;
  bool stream_is_sse_ = false;

  // With access control: the last request that needed credentials, and when to check them again.
  // While such a check is running, recheck_at_ is its deadline.
  std::weak_ptr<SocketExchange> authenticated_exchange_;
  Instant recheck_at_ = Instant::never();
  bool is_rechecking_ = false;
};

}  // namespace quorate::http
