// SPDX-License-Identifier: Apache-2.0
// The protocol of NATS, as much of it as the load on JetStream needs. A request is a message that
// names a subject for its answer.
//
//   client  PUB subject [reply] size\r\nbody\r\n
//   server  MSG subject sid [reply] size\r\nbody\r\n, HMSG ... size-of-headers size\r\n...
#include <sys/socket.h>
#include <sys/time.h>

#include <algorithm>
#include <charconv>

#include "bench/common/link.h"
#include "bench/common/queue_wire.h"

namespace quorate::bench {
namespace {

constexpr std::string_view kNatsLineEnd = "\r\n";
constexpr std::string_view kConsumer = "bench";
constexpr const char* kWaitNanos = "20000000000";

std::string publish(const std::string& subject, std::string_view reply, std::string_view body) {
  std::string text = "PUB " + subject + " ";
  text.append(reply).append(reply.empty() ? "" : " ");
  return text.append(std::to_string(body.size()))
      .append(kNatsLineEnd)
      .append(body)
      .append(kNatsLineEnd);
}

struct Event {
  std::string_view head = {};
  std::string_view body = {};
  size_t size = 0;  // zero: a part is missing
  [[nodiscard]] bool is_message() const { return head.starts_with("MSG "); }
};
Event event_at(std::string_view text) {
  const size_t end = text.find(kNatsLineEnd);
  if (end == std::string_view::npos) {
    return {};
  }
  Event event{text.substr(0, end), {}, end + kNatsLineEnd.size()};
  if (event.head.starts_with("MSG ") || event.head.starts_with("HMSG ")) {
    size_t size = 0;
    const size_t last = event.head.rfind(' ') + 1;
    (void)std::from_chars(event.head.data() + last, event.head.data() + end, size);
    if (text.size() < event.size + size + kNatsLineEnd.size()) {
      return {};
    }
    event.body = text.substr(event.size, size);
    event.size += size + kNatsLineEnd.size();
  }
  return event;
}

class NatsWire final : public QueueWire {
 public:
  using QueueWire::QueueWire;

  bool open(int descriptor, const Opening& opening) override {
    // The servers do not answer at all until they have a leader for JetStream.
    constexpr timeval kNatsTimeout = {2, 0};
    (void)setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &kNatsTimeout, sizeof(kNatsTimeout));
    asked_ = 0;
    const std::string queue(opening.queue);
    inbox_ = "_INBOX." + queue + "." + std::to_string(descriptor) + "." +
             std::to_string(reinterpret_cast<uintptr_t>(this));
    const std::string hello = R"(CONNECT {"verbose":false,"pedantic":false,"lang":"c",)"
                              R"("version":"1","protocol":1,"headers":true})"
                              "\r\nPING\r\nSUB " +
                              inbox_ + " 1\r\n";
    const std::string stream = R"({"name":")" + queue + R"(","subjects":[")" + queue +
                               R"("],"storage":"file","num_replicas":3,"retention":"workqueue"})";
    const std::string consumer =
        R"({"stream_name":")" + queue + R"(","config":{"durable_name":")" + std::string(kConsumer) +
        R"(","ack_policy":"explicit","deliver_policy":"all","ack_wait":30000000000,)"
        R"("max_ack_pending":100000}})";
    return send_all(descriptor, hello) && hear(descriptor, "PONG") &&
           ask(descriptor, "$JS.API.STREAM.CREATE." + queue, stream) &&
           ask(descriptor,
               "$JS.API.CONSUMER.DURABLE.CREATE." + queue + "." + std::string(kConsumer), consumer);
  }

  void send(std::string_view queue, const Batch& batch, bool, std::string& out) override {
    std::string body;
    for (uint32_t n = 0; n < batch.count; ++n) {
      body.clear();
      add_body(batch.first + n, body);
      out += publish(std::string(queue), inbox_, body);
    }
    sent_ = batch.count;
  }
  // A request stays until as many messages have come as it wants, so a new one waits for that.
  void consume(std::string_view queue, const Take& consume, std::string& out) override {
    if (asked_ == 0) {
      asked_ = consume.limit;
      out += publish(
          "$JS.API.CONSUMER.MSG.NEXT." + std::string(queue) + "." + std::string(kConsumer), inbox_,
          R"({"batch":)" + std::to_string(consume.limit) + R"(,"expires":)" + kWaitNanos + "}");
    }
  }
  void acknowledge(std::string_view, const std::vector<Taken>& taken, std::string& out) override {
    for (const Taken& message : taken) {
      out += publish(message.receipt, "", "");
    }
  }

  size_t whole(Asked asked, std::string_view heard) override {
    size_t size = 0;
    uint32_t count = 0;
    bool has_ended = false;  // the request: its time is over
    const uint32_t max = asked == Asked::kSend ? sent_ : UINT32_MAX;
    for (Event event = event_at(heard); event.size > 0 && count < max;
         event = event_at(heard.substr(size))) {
      size += event.size;
      count += event.is_message() ? 1 : 0;
      has_ended = has_ended || event.head.starts_with("HMSG ");
    }
    if (asked == Asked::kSend) {
      return count == max ? size : 0;
    }
    asked_ = has_ended ? 0 : asked_ - std::min(asked_, count);
    return count > 0 || has_ended ? size : 0;
  }
  [[nodiscard]] bool is_good(std::string_view answer) const override {
    return answer.find("\"error\"") == std::string_view::npos && !answer.starts_with("-ERR");
  }
  [[nodiscard]] std::vector<Taken> taken(std::string_view answer) const override {
    std::vector<Taken> all;
    for (Event event = event_at(answer); event.size > 0; event = event_at(answer)) {
      if (event.is_message()) {  // subject, number of the subscription, reply, size
        const size_t end = event.head.rfind(' ');
        const size_t begin = event.head.rfind(' ', end - 1) + 1;
        all.push_back({std::string(event.head.substr(begin, end - begin)), number_in(event.body)});
      }
      answer.remove_prefix(event.size);
    }
    return all;
  }
  [[nodiscard]] bool pipelines() const override { return true; }
  [[nodiscard]] bool answers_settle() const override { return false; }

 private:
  // Reads events until one has the text; a few hundred bytes, of which nothing follows.
  static bool hear(int descriptor, std::string_view text) {
    std::string heard;
    while (heard.find(text) == std::string::npos || !heard.ends_with(kNatsLineEnd)) {
      if (!read_more(descriptor, heard)) {
        return false;
      }
    }
    return heard.find("\"error\"") == std::string::npos;
  }
  bool ask(int descriptor, const std::string& subject, const std::string& body) const {
    return send_all(descriptor, publish(subject, inbox_, body)) &&
           hear(descriptor, "io.nats.jetstream.api");
  }

  std::string inbox_;
  uint32_t sent_ = 0;   // in the last batch
  uint32_t asked_ = 0;  // messages that may still come to the last request
};

}  // namespace

std::unique_ptr<QueueWire> nats_wire(size_t bytes) { return std::make_unique<NatsWire>(bytes); }

}  // namespace quorate::bench
