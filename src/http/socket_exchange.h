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
                 std::string_view peer, listener::ByteReservation share, Instant begun);
  ~SocketExchange() override;

  [[nodiscard]] const Request& request() const override { return request_; }
  void send(Response response) override;
  void on_gone(UniqueFunction<void()> gone) override;
  [[nodiscard]] std::shared_ptr<BodyStream> stream(Response response,
                                                   UniqueFunction<void()> gone) override;

  void note_login();
  void set_match(Router::Route* route, RequestTarget target, Router::Match match);
  // REQUIRES: set_match() was called.
  [[nodiscard]] Status resolve_headers() { return http::resolve_headers(route_->text, request_); }
  // Decompresses the body according to its Content-Encoding, one piece per call. Returns nullopt
  // until that is done, and then the result: kTooLarge if the body has more than `bytes_max` bytes,
  // kResourceExhausted if the server has no memory for it, or kInvalidArgument if the coding is
  // unknown or the body does not match it.
  [[nodiscard]] std::optional<Status> decode_body(size_t bytes_max);
  void set_caller(CallerRef caller) { request_.caller = std::move(caller); }
  // True if handling the body may keep the loop busy for milliseconds.
  [[nodiscard]] bool is_long_work() const;
  [[nodiscard]] Router::Route* route() const { return route_; }
  [[nodiscard]] Instant begun() const { return begun_; }
  // True if the request waits on purpose, for example for a lock.
  [[nodiscard]] bool is_blocking() const { return is_blocking_; }
  [[nodiscard]] bool keep_alive() const { return message_.keep_alive(); }
  [[nodiscard]] bool old_version() const { return message_.version() < 11; }

 private:
  std::weak_ptr<Connection> connection_;
  Connection::Message message_;
  Request request_;
  std::string peer_;
  listener::ByteReservation share_;  // counts the message against the server's memory limit
  Instant begun_;
  std::unique_ptr<Decompressor> decompressor_;  // set while the body is being decompressed
  Router::Route* route_ = nullptr;
  bool answered_ = false;
  bool is_blocking_ = false;
};

}  // namespace quorate::http
