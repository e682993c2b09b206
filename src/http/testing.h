// SPDX-License-Identifier: Apache-2.0
// Test support for HTTP handlers: passes a request to the router without a socket, and captures the
// response.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <utility>

#include "base/limits.h"
#include "http/message.h"
#include "http/router.h"

namespace quorate::http {

// A BodyStream that collects the written bytes for a test. Like a real stream, it closes if too
// many bytes are unread.
class RecordingStream final : public BodyStream {
 public:
  bool write(std::string_view piece) override {
    is_open = is_open && queued_bytes() <= limits::kHttpStreamBytesMax;
    bytes.append(is_open ? piece : std::string_view());
    return is_open;
  }
  void finish() override { is_open = false; }
  [[nodiscard]] bool is_connected() const override { return is_open; }
  [[nodiscard]] size_t queued_bytes() const override { return extra_queued_bytes + bytes.size(); }
  [[nodiscard]] bool notify_on_progress(UniqueFunction<void()> wake) override {
    wake_ = std::move(wake);
    return true;
  }
  // Simulates a client that reads: returns the bytes that were written since the last call.
  std::string read() {
    if (wake_) {
      std::exchange(wake_, nullptr)();
    }
    return std::exchange(bytes, {});
  }

  std::string bytes;
  size_t extra_queued_bytes = 0;
  bool is_open = true;

 private:
  UniqueFunction<void()> wake_;
};

class RecordingExchange final : public Exchange {
 public:
  [[nodiscard]] const Request& request() const override { return stored_request; }
  void send(Response response) override {
    if (!has_responded) {
      has_responded = true;
      sent_response = std::move(response);
      on_disconnect_ = nullptr;
    }
  }
  void on_disconnect(UniqueFunction<void()> callback) override {
    if (!has_responded) {
      on_disconnect_ = std::move(callback);
    }
  }
  // Simulates a client that disconnects.
  void disconnect() {
    UniqueFunction<void()> callback = std::move(on_disconnect_);
    on_disconnect_ = nullptr;
    if (callback) {
      callback();
    }
  }
  [[nodiscard]] std::shared_ptr<BodyStream> stream(Response head, UniqueFunction<void()>) override {
    send(std::move(head));
    body_stream = std::make_shared<RecordingStream>();
    return body_stream;
  }

  Request stored_request;
  std::string target;
  std::string body;
  bool has_responded = false;
  Response sent_response;
  std::shared_ptr<RecordingStream> body_stream;

 private:
  UniqueFunction<void()> on_disconnect_;
};

using TestHeaders = std::vector<std::pair<std::string_view, std::string_view>>;

// Routes a request and runs its handler. The returned exchange receives the response, which may
// come later.
[[nodiscard]] inline std::shared_ptr<RecordingExchange> start_test_request(
    Router& router, Method method, std::string target, std::string body = {},
    TestHeaders headers = {}) {
  auto exchange = std::make_shared<RecordingExchange>();
  exchange->target = std::move(target);
  exchange->body = std::move(body);
  Request& request = exchange->stored_request;
  request.method = method;
  request.target = exchange->target;
  request.body = exchange->body;
  request.headers = std::move(headers);
  std::optional<RequestTarget> parsed = parse_target(request.target);
  if (!parsed) {
    exchange->send(error_response(Status(Code::kInvalidArgument, "target")));
    return exchange;
  }
  Router::Match match = router.find(method, *parsed);
  if (match.route == nullptr) {
    exchange->send(error_response(Status(Code::kNotFound, "path")));
    return exchange;
  }
  request.query = std::move(parsed->query);
  request.path_parameters = std::move(match.parameters);
  if (const Status status = resolve_headers(match.route->doc, request); !status.ok()) {
    exchange->send(error_response(status));
    return exchange;
  }
  match.route->handler(request, Responder(exchange));
  return exchange;
}

// Like start_test_request(), but returns the response. Its status is 0 unless the handler responds
// at once.
[[nodiscard]] inline Response send_test_request(Router& router, Method method, std::string target,
                                                std::string body = {}, TestHeaders headers = {}) {
  const auto exchange =
      start_test_request(router, method, std::move(target), std::move(body), std::move(headers));
  if (exchange->has_responded) {
    return exchange->sent_response;
  }
  return Response{.status = 0};
}

}  // namespace quorate::http
