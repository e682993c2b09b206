// SPDX-License-Identifier: Apache-2.0
// Request and Response: HTTP as a handler sees it. The handler responds through a Responder, now or
// later.
//
// A Request lives as long as any of its Responders. Only the first response is sent. If all copies
// of a Responder are destroyed before a response is sent, the client gets an internal error.
// Responding after the client has disconnected is harmless. Everything runs on the server's event
// loop.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/caller.h"
#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"

namespace quorate::http {

enum class Method : uint8_t { kGet, kHead, kPut, kPost, kDelete, kOptions, kOther };
[[nodiscard]] std::string_view name_of(Method method);

struct Request {
  Method method = Method::kOther;
  std::string_view target;                                             // as it was sent
  std::vector<std::pair<std::string_view, std::string_view>> headers;  // names as they were sent
  std::vector<std::pair<std::string, std::string>> query;              // decoded
  // The decoded parameters of the path, such as {key}.
  std::vector<std::pair<std::string_view, std::string>> path_parameters;
  std::string_view body;
  std::string_view peer;
  CallerRef caller;  // the authenticated client; null has all rights

  // Returns the first header with that name, ignoring case.
  [[nodiscard]] std::optional<std::string_view> header(std::string_view name) const;
  [[nodiscard]] std::optional<std::string_view> query_value(std::string_view name) const;
  // Returns a parameter of the path. REQUIRES: the route's pattern has a parameter of this name.
  [[nodiscard]] const std::string& path_parameter(std::string_view name) const;
};

struct Response {
  int status = 200;
  std::string_view content_type = "application/json";  // must outlive the response
  std::string body = {};
  std::vector<std::pair<std::string_view, std::string>> headers = {};  // names are literals
  bool is_encoded = false;  // the body is already compressed, and Content-Encoding is set
  std::optional<GroupId> timed_out_group = {};  // set if a group has not served the request in time
};

// Returns {"error":{"code","message","retry","details"}} with the HTTP status for the code.
// `details` is a JSON object or empty.
[[nodiscard]] Response error_response(const Status& status, std::string_view details = {});

// A response body that is sent in pieces, with an unknown total length: chunked data or server-sent
// events.
class BodyStream {
 public:
  virtual ~BodyStream() = default;
  // Returns false, and closes the stream, if the client has disconnected or more than
  // limits::kHttpStreamBytesMax are still unsent. A single piece may have any size.
  virtual bool write(std::string_view bytes) = 0;
  virtual void finish() = 0;
  [[nodiscard]] virtual bool is_connected() const = 0;
  [[nodiscard]] virtual size_t queued_bytes() const = 0;
  // Calls `wake` once, when the client may have read something or has disconnected. `wake` must
  // only schedule work. Returns false, and never calls `wake`, if there are no unsent bytes.
  [[nodiscard]] virtual bool notify_on_progress(UniqueFunction<void()> wake) = 0;
};

// Formats one event of text/event-stream. `id` and `event` may be empty, and must not contain line
// feeds.
[[nodiscard]] std::string sse_event(std::string_view event, std::string_view id,
                                    std::string_view data);

class Exchange;

class Responder {
 public:
  explicit Responder(std::shared_ptr<Exchange> exchange) : exchange_(std::move(exchange)) {}

  [[nodiscard]] const Request& request() const;
  void send(Response response) const;
  void fail(const Status& status, std::string_view details = {}) const;
  // Registers a cancellation callback for a request that may wait for a long time. `callback` runs
  // when the client closes or half-closes the connection. It also runs when the server stops, and
  // should then send a response. `callback` runs at most once, and never after a response was sent.
  void on_disconnect(UniqueFunction<void()> callback) const;
  // Sends the head of `response` at once, and its body, if any, as the first piece. `callback` runs
  // at most once, if the client disconnects before finish().
  [[nodiscard]] std::shared_ptr<BodyStream> stream(Response response,
                                                   UniqueFunction<void()> callback) const;

 private:
  std::shared_ptr<Exchange> exchange_;
};

// Exchange: a request and the destination of its response, shared by its Responders. Only the
// server creates exchanges; handlers see Request and Responder.

class Exchange {
 public:
  virtual ~Exchange() = default;
  [[nodiscard]] virtual const Request& request() const = 0;
  // Only the first response is sent.
  virtual void send(Response response) = 0;
  virtual void on_disconnect(UniqueFunction<void()> callback) = 0;
  [[nodiscard]] virtual std::shared_ptr<BodyStream> stream(Response response,
                                                           UniqueFunction<void()> callback) = 0;
};

}  // namespace quorate::http
