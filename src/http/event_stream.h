// SPDX-License-Identifier: Apache-2.0
// EventStream: sends the events of a watch (verb/watch_loop.h) to an HTTP client. Each event is one
// JSON object: a line (application/x-ndjson), or a server-sent event. A watch that fails after its
// start ends with an "error" event.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "http/arguments.h"
#include "http/message.h"
#include "verb/watch_loop.h"

namespace quorate::http {

inline constexpr Duration kWatchHeartbeatInterval = Duration::seconds(5);

// Sends the events of a watch over HTTP. `Client` is the interface that it implements:
// verb::WatchClient, or a service's subclass of it.
template <class Client>
class EventStream : public Client {
 public:
  EventStream(Responder responder, bool use_sse)
      : responder_(std::move(responder)), use_sse_(use_sse) {}

  void open() { stream_ = responder_.stream(event_stream_head(use_sse_), nullptr); }
  void send(std::string_view type, const std::string& json) {
    write(use_sse_ ? sse_event(type, event_id(), json) : json + "\n");
  }

  [[nodiscard]] bool is_disconnected() const override {
    return stream_ == nullptr || !stream_->is_connected();
  }
  [[nodiscard]] bool is_writable() const override {
    return stream_->is_connected() && stream_->queued_bytes() < Client::kUnsentBytesMax;
  }
  [[nodiscard]] bool notify_when_writable(UniqueFunction<void()> wake) override {
    return stream_->notify_on_progress(std::move(wake));
  }
  // Returns the client's current rights. They are up to date because the connection rechecks the
  // credentials every second while it streams, and stores the result in the request's `caller`.
  [[nodiscard]] Result<const Caller*> caller() override {
    return responder_.request().caller.get();
  }
  void on_end(const Status& status) override { end_with_error(status, ""); }

 protected:
  [[nodiscard]] virtual std::string event_id() const { return {}; }
  virtual void write(std::string text) { (void)stream_->write(text); }
  void end_with_error(const Status& status, std::string_view details) {
    if (stream_ == nullptr) {
      return responder_.fail(status, details);
    }
    std::string body = error_response(status, details).body;
    body.pop_back();  // remove the line feed at its end
    send("error", body);
    if (!this->has_backlog()) {
      stream_->finish();
    }
  }

  const Responder responder_;
  const bool use_sse_;                  // true: server-sent events; false: JSON lines
  std::shared_ptr<BodyStream> stream_;  // null before open()
};

}  // namespace quorate::http
