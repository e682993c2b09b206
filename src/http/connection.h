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
             AcceptInfo origin);

  // ---- for SocketExchange and SocketBodyStream --------------------------------------------------
  void answer(const SocketExchange& exchange, Response response);
  void watch_client(UniqueFunction<void()> gone);
  bool begin_stream(SocketExchange& exchange, Response response, UniqueFunction<void()> gone);
  bool write_stream(std::string_view bytes);
  void finish_stream();
  [[nodiscard]] bool streaming() const { return is(State::kStreaming); }

 private:
  using Parser = boost::beast::http::request_parser<boost::beast::http::string_body>;
  enum class State : uint8_t { kIdle, kHead, kAdmitting, kBody, kHandling, kStreaming };
  enum class BodyFraming : uint8_t { kKnown, kChunked, kUntilClose };

  [[nodiscard]] std::shared_ptr<Connection> self() {
    return std::static_pointer_cast<Connection>(shared_from_this());
  }
  [[nodiscard]] bool is(State state) const { return is_open() && state_ == state; }
  void enter(State state, Duration allowed);

  [[nodiscard]] bool is_idle() const override {
    return state_ == State::kIdle && output_bytes() == 0;
  }
  [[nodiscard]] bool needs_login() const override;
  void on_open() override;
  void refuse(RejectReason why) override;
  [[nodiscard]] bool may_take() const override;
  [[nodiscard]] bool take_next() override;
  [[nodiscard]] bool wants_input() const override;
  [[nodiscard]] bool is_within_request() const override { return state_ != State::kIdle; }
  void on_input_end() override;
  void check_time(Instant now) override;
  void on_drain() override;
  void on_closed() override { tell_gone(); }
  [[nodiscard]] InputBufferSizes plan_room() override;
  [[nodiscard]] size_t request_bytes() const override { return taken_bytes_; }

  [[nodiscard]] bool parse();
  void begin_head();
  [[nodiscard]] bool check(const boost::system::error_code& error);
  [[nodiscard]] bool after_head();
  [[nodiscard]] bool begin_body();
  [[nodiscard]] bool is_large() const;
  void dispatch();
  void route(const std::shared_ptr<SocketExchange>& exchange);
  // admit() and handle() are static because a request (an exchange) may outlive its connection, and
  // even the server.
  static void admit(const std::weak_ptr<Server::SharedState>& server,
                    const std::shared_ptr<SocketExchange>& exchange);
  static void handle(const std::weak_ptr<Server::SharedState>& server,
                     const std::shared_ptr<SocketExchange>& exchange);

  // These check the sender of a request, and are defined in admission.cc.
  [[nodiscard]] static bool is_of_another_site(const Request& request);
  void enter_gate(const std::shared_ptr<SocketExchange>& exchange);
  void enter_open(const std::shared_ptr<SocketExchange>& exchange);
  void admit_sender();
  void recheck_rights(Instant now);
  void end_recheck(SocketExchange& exchange, const Result<CallerRef>& checked);
  void turn_away(const Status& status);
  static void note_if_destructive(listener::Authenticator* gate, const SocketExchange& exchange);
  void note(const SocketExchange& exchange, int status);

  void tell_gone();
  [[nodiscard]] size_t room_max() const;
  void append_head(const Response& response, bool keep_alive, BodyFraming length);
  void append_chunk(std::string_view bytes);
  void end_answer(bool keep_alive);
  void fail(int status, Code code, std::string text);
  void fail(Response response);

  std::shared_ptr<Server::SharedState> shared_;
  State state_ = State::kIdle;
  std::optional<Parser> parser_;
  size_t taken_bytes_ = 0;  // the bytes of the current request that the parser has consumed
  bool head_seen_ = false;

  // Called if the client disconnects during a stream, or during a request that may wait for long.
  UniqueFunction<void()> gone_;
  Instant ping_at_ = Instant::never();
  bool stream_chunked_ = false;
  bool stream_keep_alive_ = false;
  bool stream_events_ = false;

  // With access control: the last request that needed credentials, and when to check them again.
  // While such a check is running, recheck_at_ is its deadline.
  std::weak_ptr<SocketExchange> admitted_;
  Instant recheck_at_ = Instant::never();
  bool is_rechecking_ = false;
};

}  // namespace quorate::http
