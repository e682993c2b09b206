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
  [[nodiscard]] size_t queued_bytes() const override { return queued + bytes.size(); }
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
  size_t queued = 0;
  bool is_open = true;

 private:
  UniqueFunction<void()> wake_;
};

class RecordingExchange final : public Exchange {
 public:
  [[nodiscard]] const Request& request() const override { return the_request; }
  void send(Response response) override {
    if (!answered) {
      answered = true;
      answer = std::move(response);
      gone_ = nullptr;
    }
  }
  void on_disconnect(UniqueFunction<void()> gone) override {
    if (!answered) {
      gone_ = std::move(gone);
    }
  }
  // Simulates a client that disconnects.
  void leave() {
    UniqueFunction<void()> gone = std::move(gone_);
    gone_ = nullptr;
    if (gone) {
      gone();
    }
  }
  [[nodiscard]] std::shared_ptr<BodyStream> stream(Response head, UniqueFunction<void()>) override {
    send(std::move(head));
    caught = std::make_shared<RecordingStream>();
    return caught;
  }

  Request the_request;
  std::string target;
  std::string body;
  bool answered = false;
  Response answer;
  std::shared_ptr<RecordingStream> caught;

 private:
  UniqueFunction<void()> gone_;
};

using TestHeaders = std::vector<std::pair<std::string_view, std::string_view>>;

// Routes a request and runs its handler. The returned exchange receives the response, which may
// come later.
[[nodiscard]] inline std::shared_ptr<RecordingExchange> begin(Router& router, Method method,
                                                              std::string target,
                                                              std::string body = {},
                                                              TestHeaders headers = {}) {
  auto exchange = std::make_shared<RecordingExchange>();
  exchange->target = std::move(target);
  exchange->body = std::move(body);
  Request& request = exchange->the_request;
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

// Like begin(), but returns the response. Its status is 0 unless the handler responds at once.
[[nodiscard]] inline Response ask(Router& router, Method method, std::string target,
                                  std::string body = {}, TestHeaders headers = {}) {
  const auto exchange =
      begin(router, method, std::move(target), std::move(body), std::move(headers));
  if (exchange->answered) {
    return exchange->answer;
  }
  return Response{.status = 0};
}

}  // namespace quorate::http
