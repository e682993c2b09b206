// SPDX-License-Identifier: Apache-2.0
// SocketExchange: a request that came over a Connection. It owns the parsed message, into which the
// Request's views point. Internal to the folder.
#pragma once

#include <memory>

#include "http/connection.h"
#include "http/encoding.h"

namespace quorate::http {

class SocketExchange final : public Exchange, public std::enable_shared_from_this<SocketExchange> {
 public:
  SocketExchange(const std::shared_ptr<Connection>& connection, Connection::Message message,
                 std::string_view peer, listener::ByteReservation reservation, Instant started_at);
  ~SocketExchange() override;

  [[nodiscard]] const Request& request() const override { return request_; }
  void send(Response response) override;
  void on_disconnect(UniqueFunction<void()> callback) override;
  [[nodiscard]] std::shared_ptr<BodyStream> stream(Response response,
                                                   UniqueFunction<void()> callback) override;

  // The callback gets the status of a response that cannot be sent, because the client has gone.
  using OnUnsent = UniqueFunction<void(const SocketExchange& exchange, int status)>;
  void on_unsent_response(OnUnsent callback) { on_unsent_ = std::move(callback); }
  // Marks a destructive request whose sender has the right to destroy data, and that is about to
  // run.
  void set_may_destroy() { may_destroy_ = true; }
  [[nodiscard]] bool may_destroy() const { return may_destroy_; }
  void mark_authenticated();
  void set_match(Router::Route* route, RequestTarget target, Router::Match match);
  // REQUIRES: set_match() was called.
  [[nodiscard]] Status resolve_headers() { return http::resolve_headers(route_->doc, request_); }
  // Decompresses the body according to its Content-Encoding, one piece per call. Returns nullopt
  // until that is done, and then the result: kTooLarge if the body has more than `bytes_max` bytes,
  // kResourceExhausted if the server has no memory for it, or kInvalidArgument if the coding is
  // unknown or the body does not match it.
  [[nodiscard]] std::optional<Status> decode_body(size_t bytes_max);
  void set_caller(CallerRef caller) { request_.caller = std::move(caller); }
  // True if handling the body may keep the loop busy for milliseconds.
  [[nodiscard]] bool has_expensive_body() const;
  [[nodiscard]] Router::Route* route() const { return route_; }
  [[nodiscard]] Instant start_time() const { return started_at_; }
  // True if the request waits on purpose, for example for a lock.
  [[nodiscard]] bool is_blocking() const { return is_blocking_; }
  [[nodiscard]] bool keep_alive() const { return message_.keep_alive(); }
  [[nodiscard]] bool is_http_1_0() const { return message_.version() < 11; }

 private:
  std::weak_ptr<Connection> connection_;
  Connection::Message message_;
  Request request_;
  std::string peer_;
  listener::ByteReservation reservation_;  // counts the message against the server's memory limit
  Instant started_at_;
  std::unique_ptr<Decompressor> decompressor_;  // set while the body is being decompressed
  Router::Route* route_ = nullptr;
  OnUnsent on_unsent_;
  bool has_responded_ = false;
  bool is_blocking_ = false;
  bool may_destroy_ = false;
};

}  // namespace quorate::http
