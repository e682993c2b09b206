// SPDX-License-Identifier: Apache-2.0
#include "bench/common/queue_protocol.h"

#include <sys/socket.h>
#include <sys/time.h>

#include <algorithm>
#include <array>
#include <charconv>
#include <cstdlib>
#include <utility>

#include "base/format.h"
#include "bench/common/http.h"
#include "bench/common/link.h"

namespace quorate::bench {
namespace {

constexpr std::string_view kNumberPrefix = "m=";
constexpr size_t kNumberDigits = 12;
constexpr std::string_view kRespLineEnd = "\r\n";

uint64_t parse_leading_number(std::string_view text) {
  uint64_t number = 0;
  (void)std::from_chars(text.data(), text.data() + text.size(), number);
  return number;
}

class HttpQueueProtocol final : public QueueProtocol {
 public:
  HttpQueueProtocol(size_t bytes, bool acks_with_consume)
      : QueueProtocol(bytes), acks_with_consume_(acks_with_consume) {}

  void send(std::string_view queue, const MessageRange& batch, bool use_dedup_ids,
            std::string& out) override {
    std::string body = R"({"messages":[{"body":")";
    add_body(batch.first, body);
    if (use_dedup_ids) {
      body += R"(","id":")" + std::to_string(batch.first);
    }
    post(std::string(queue) + "/produce", body + R"("}]})", out);
  }
  void consume(std::string_view queue, const ReceiveRequest& request, std::string& out) override {
    post(std::string(queue) + "/consume",
         R"({"limit":)" + std::to_string(request.limit) + R"(,"lease":")" +
             std::to_string(request.lease_seconds) + R"(s","wait":")" +
             std::to_string(kLongPollSeconds) + R"(s")" + std::exchange(ack_field_, {}) + "}",
         out);
  }
  void acknowledge(std::string_view queue, const std::vector<ReceivedMessage>& messages,
                   std::string& out) override {
    std::string list;
    for (const ReceivedMessage& message : messages) {
      list += (&message == messages.data() ? "\"" : ",\"") + message.receipt + "\"";
    }
    if (acks_with_consume_) {
      ack_field_ = R"(,"ack":[)" + list + "]";
    } else {
      post(std::string(queue) + "/ack", R"({"receipts":[)" + list + "]}", out);
    }
  }

  [[nodiscard]] size_t response_size(RequestKind, std::string_view received) override {
    return http_response_size(received);
  }

  [[nodiscard]] bool is_success(std::string_view response) const override {
    return response.starts_with("HTTP/1.1 2");
  }
  [[nodiscard]] std::vector<ReceivedMessage> parse_messages(
      std::string_view response) const override {
    constexpr std::string_view kReceipt = R"("receipt":")";
    std::vector<ReceivedMessage> messages;
    for (size_t at = response.find(kReceipt); at != std::string_view::npos;
         at = response.find(kReceipt, at + message_bytes_)) {
      at += kReceipt.size();
      messages.push_back({std::string(response.substr(at, response.find('"', at) - at)),
                          find_message_number(response.substr(at))});
    }
    return messages;
  }
  [[nodiscard]] bool supports_pipelining() const override { return false; }
  [[nodiscard]] bool is_http() const override { return true; }
  [[nodiscard]] bool acks_with_consume() const override { return acks_with_consume_; }

 private:
  static void post(const std::string& path, std::string_view body, std::string& out) {
    out += http_request("POST", "/v1/queues/" + path, body);
  }

  const bool acks_with_consume_;
  std::string ack_field_;  // for the next consume
};

class RespQueueProtocol final : public QueueProtocol {
 public:
  using QueueProtocol::QueueProtocol;

  void send(std::string_view queue, const MessageRange& batch, bool use_dedup_ids,
            std::string& out) override {
    begin_command(batch.count == 1 ? "QUEUE.PRODUCE" : "QUEUE.PRODUCEMANY", queue,
                  batch.count + (use_dedup_ids ? 2 : 0), out);
    for (uint32_t n = 0; n < batch.count; ++n) {
      out += "$" + std::to_string(message_bytes_) + "\r\n";
      add_body(batch.first + n, out);
      out += kRespLineEnd;
    }
    if (use_dedup_ids) {
      out += encode_bulk("ID") + encode_bulk(std::to_string(batch.first));
    }
  }
  void consume(std::string_view queue, const ReceiveRequest& request, std::string& out) override {
    begin_command("QUEUE.CONSUME", queue, 6, out);
    out += encode_bulk("COUNT") + encode_bulk(std::to_string(request.limit)) +
           encode_bulk("LEASE") + encode_bulk(std::to_string(request.lease_seconds * 1'000)) +
           encode_bulk("WAIT") + encode_bulk(std::to_string(kLongPollSeconds * 1'000));
  }
  void acknowledge(std::string_view queue, const std::vector<ReceivedMessage>& messages,
                   std::string& out) override {
    begin_command("QUEUE.ACK", queue, messages.size(), out);
    for (const ReceivedMessage& message : messages) {
      out += encode_bulk(message.receipt);
    }
  }

  [[nodiscard]] size_t response_size(RequestKind, std::string_view received) override {
    return resp_response_size(received);
  }
  [[nodiscard]] bool is_success(std::string_view response) const override {
    return response[0] != '-';
  }
  [[nodiscard]] std::vector<ReceivedMessage> parse_messages(
      std::string_view response) const override {
    constexpr std::string_view kReceipt = "\r\nreceipt\r\n$";
    std::vector<ReceivedMessage> messages;
    for (size_t at = response.find(kReceipt); at != std::string_view::npos;
         at = response.find(kReceipt, at + message_bytes_)) {
      at += kReceipt.size();
      const uint64_t size = parse_leading_number(response.substr(at));
      at = response.find(kRespLineEnd, at) + kRespLineEnd.size();
      messages.push_back(
          {std::string(response.substr(at, size)), find_message_number(response.substr(at))});
    }
    return messages;
  }
  [[nodiscard]] bool supports_pipelining() const override { return true; }

 private:
  static void begin_command(std::string_view command, std::string_view queue,
                            size_t extra_arguments, std::string& out) {
    out += "*" + std::to_string(2 + extra_arguments) + "\r\n" + encode_bulk(command) +
           encode_bulk(queue);
  }
};

}  // namespace

void QueueProtocol::add_body(uint64_t number, std::string& out) const {
  const std::string digits = std::to_string(number);
  const size_t begin = out.size();
  out += kNumberPrefix;
  out.append(kNumberDigits - std::min(kNumberDigits, digits.size()), '0');
  out += digits;
  out.append(message_bytes_ - std::min(message_bytes_, out.size() - begin), 'x');
}

uint64_t QueueProtocol::find_message_number(std::string_view text) {
  const size_t at = text.find(kNumberPrefix);
  if (at == std::string_view::npos) {
    return UINT64_MAX;
  }
  return parse_leading_number(text.substr(at + kNumberPrefix.size()));
}

std::unique_ptr<QueueProtocol> make_http_protocol(size_t bytes) {
  return std::make_unique<HttpQueueProtocol>(bytes, false);
}
std::unique_ptr<QueueProtocol> make_combined_http_protocol(size_t bytes) {
  return std::make_unique<HttpQueueProtocol>(bytes, true);
}
std::unique_ptr<QueueProtocol> make_resp_protocol(size_t bytes) {
  return std::make_unique<RespQueueProtocol>(bytes);
}

// The subset of AMQP 0-9-1 that is needed to benchmark RabbitMQ's quorum queues. Numbers are
// big-endian.
//
//   frame   = type u8, channel u16, size u32, payload, 0xCE
//   method  = class u16, method u16, arguments          (type 1)
//   header  = class u16, 0 u16, size of the body u64, flags u16, properties       (type 2)
namespace {

constexpr size_t kAmqpHeaderBytes = 7;
constexpr char kMethodFrame = 1;
constexpr char kHeaderFrame = 2;
constexpr char kBodyFrame = 3;
constexpr char kFrameEnd = '\xCE';

// Each AMQP method is identified by its class id in the upper 16 bits and its method id in the
// lower.
constexpr uint64_t kStart = 10 << 16 | 10;
constexpr uint64_t kStartOk = 10 << 16 | 11;
constexpr uint64_t kTune = 10 << 16 | 30;
constexpr uint64_t kTuneOk = 10 << 16 | 31;
constexpr uint64_t kOpen = 10 << 16 | 40;
constexpr uint64_t kOpenOk = 10 << 16 | 41;
constexpr uint64_t kChannelOpen = 20 << 16 | 10;
constexpr uint64_t kChannelOpenOk = 20 << 16 | 11;
constexpr uint64_t kDeclare = 50 << 16 | 10;
constexpr uint64_t kDeclareOk = 50 << 16 | 11;
constexpr uint64_t kQos = 60 << 16 | 10;
constexpr uint64_t kQosOk = 60 << 16 | 11;
constexpr uint64_t kConsume = 60 << 16 | 20;
constexpr uint64_t kConsumeOk = 60 << 16 | 21;
constexpr uint64_t kPublish = 60 << 16 | 40;
constexpr uint64_t kDeliver = 60 << 16 | 60;
constexpr uint64_t kAck = 60 << 16 | 80;
constexpr uint64_t kConfirm = 85 << 16 | 10;
constexpr uint64_t kConfirmOk = 85 << 16 | 11;

std::string big_endian(uint64_t value, size_t bytes) {
  std::string text(bytes, '\0');
  for (size_t at = bytes; at > 0; value >>= 8) {
    text[--at] = static_cast<char>(value & 0xFF);
  }
  return text;
}
uint64_t read_number(std::string_view text, size_t at, size_t bytes) {
  uint64_t value = 0;
  for (const char byte : text.substr(std::min(at, text.size()), bytes)) {
    value = value << 8 | static_cast<uint8_t>(byte);
  }
  return value;
}
std::string short_string(std::string_view text) {
  return big_endian(text.size(), 1) + std::string(text);
}
std::string long_string(std::string_view text) {
  return big_endian(text.size(), 4) + std::string(text);
}

void add_frame(char type, uint16_t channel, std::string_view payload, std::string& out) {
  out += type;
  out += big_endian(channel, 2) + big_endian(payload.size(), 4);
  out += payload;
  out += kFrameEnd;
}
std::string method_frame(uint16_t channel, uint64_t method_id, const std::string& arguments) {
  std::string frame;
  add_frame(kMethodFrame, channel, big_endian(method_id, 4) + arguments, frame);
  return frame;
}

struct AmqpFrame {
  char type = 0;
  std::string_view payload = {};
  size_t size = 0;  // zero if the frame is incomplete
  [[nodiscard]] bool is_method(uint64_t method_id) const {
    return type == kMethodFrame && read_number(payload, 0, 4) == method_id;
  }
};
AmqpFrame parse_amqp_frame(std::string_view text) {
  const size_t size = kAmqpHeaderBytes + read_number(text, 3, 4) + 1;
  if (text.size() < kAmqpHeaderBytes || text.size() < size) {
    return AmqpFrame();
  }
  return AmqpFrame{text[0], text.substr(kAmqpHeaderBytes, size - kAmqpHeaderBytes - 1), size};
}

class AmqpQueueProtocol final : public QueueProtocol {
 public:
  using QueueProtocol::QueueProtocol;

  bool open(int descriptor, const OpenOptions& options) override {
    batch_last_tag_ = 0;
    const std::string empty_table(4, '\0');  // an empty table
    const std::string declare_arguments =
        big_endian(0, 2) + short_string(options.queue) + big_endian(2, 1) +
        long_string(short_string("x-queue-type") + "S" + long_string("quorum"));
    const bool is_open =
        send_all(descriptor, std::string_view("AMQP\0\0\x09\x01", 8)) &&
        read_response(descriptor, kStart) &&
        call(descriptor, kTune,
             method_frame(0, kStartOk,
                          empty_table + short_string("PLAIN") +
                              long_string(std::string_view("\0guest\0guest", 12)) +
                              short_string("en_US"))) &&
        call(descriptor, kOpenOk,
             method_frame(0, kTuneOk,
                          big_endian(2'047, 2) + big_endian(131'072, 4) + big_endian(0, 2)) +
                 method_frame(0, kOpen, short_string("/") + short_string("") + big_endian(0, 1))) &&
        call(descriptor, kChannelOpenOk, method_frame(1, kChannelOpen, short_string(""))) &&
        call(descriptor, kDeclareOk, method_frame(1, kDeclare, declare_arguments));
    if (!is_open || options.is_producer) {
      return is_open && call(descriptor, kConfirmOk, method_frame(1, kConfirm, big_endian(0, 1)));
    }
    return call(descriptor, kQosOk,
                method_frame(1, kQos,
                             big_endian(0, 4) + big_endian(options.limit, 2) + big_endian(0, 1))) &&
           call(descriptor, kConsumeOk,
                method_frame(1, kConsume,
                             big_endian(0, 2) + short_string(options.queue) + short_string("") +
                                 big_endian(0, 1) + empty_table));
  }

  void send(std::string_view queue, const MessageRange& batch, bool, std::string& out) override {
    constexpr uint64_t kHasDeliveryMode = 0x1000;
    constexpr uint64_t kPersistent = 2;
    const std::string publish = method_frame(
        1, kPublish, big_endian(0, 2) + short_string("") + short_string(queue) + big_endian(0, 1));
    const std::string header = big_endian(60, 2) + big_endian(0, 2) +
                               big_endian(message_bytes_, 8) + big_endian(kHasDeliveryMode, 2) +
                               big_endian(kPersistent, 1);
    std::string body;
    for (uint32_t n = 0; n < batch.count; ++n) {
      out += publish;
      add_frame(kHeaderFrame, 1, header, out);
      body.clear();
      add_body(batch.first + n, body);
      add_frame(kBodyFrame, 1, body, out);
    }
    batch_first_tag_ = batch_last_tag_ + 1;
    batch_last_tag_ += batch.count;
  }
  // An AMQP broker pushes messages to its consumers, so there is no request to send.
  void consume(std::string_view, const ReceiveRequest&, std::string&) override {}
  void acknowledge(std::string_view, const std::vector<ReceivedMessage>& messages,
                   std::string& out) override {
    constexpr uint64_t kAckMultiple = 1;
    out += method_frame(1, kAck, messages.back().receipt + big_endian(kAckMultiple, 1));
  }

  size_t response_size(RequestKind kind, std::string_view received) override {
    if (kind == RequestKind::kSend) {
      return confirms_size(received);
    }
    return deliveries_size(received);
  }
  [[nodiscard]] bool is_success(std::string_view response) const override {
    const AmqpFrame first = parse_amqp_frame(response);
    return first.is_method(kAck) || first.is_method(kDeliver);
  }
  [[nodiscard]] std::vector<ReceivedMessage> parse_messages(
      std::string_view response) const override {
    std::vector<ReceivedMessage> messages;
    for (AmqpFrame frame = parse_amqp_frame(response); frame.size > 0;
         frame = parse_amqp_frame(response)) {
      if (frame.is_method(kDeliver)) {
        // Offset of the delivery tag.
        const size_t tag_offset = 5 + read_number(frame.payload, 4, 1);
        messages.push_back({std::string(frame.payload.substr(tag_offset, 8)), UINT64_MAX});
      } else if (frame.type == kBodyFrame && !messages.empty()) {
        messages.back().number = find_message_number(frame.payload);
      }
      response.remove_prefix(frame.size);
    }
    return messages;
  }
  [[nodiscard]] bool supports_pipelining() const override { return true; }
  [[nodiscard]] bool confirms_acks() const override { return false; }

 private:
  // Reads exactly one frame, and returns true if it carries the AMQP method whose id is
  // `method_id`.
  static bool read_response(int descriptor, uint64_t method_id) {
    std::string frame(kAmqpHeaderBytes, '\0');
    if (recv(descriptor, frame.data(), kAmqpHeaderBytes, MSG_WAITALL) != kAmqpHeaderBytes) {
      return false;
    }
    const size_t rest = read_number(frame, 3, 4) + 1;
    frame.resize(kAmqpHeaderBytes + rest);
    return recv(descriptor, frame.data() + kAmqpHeaderBytes, rest, MSG_WAITALL) ==
               static_cast<ssize_t>(rest) &&
           parse_amqp_frame(frame).is_method(method_id);
  }
  static bool call(int descriptor, uint64_t expected_method, const std::string& frames) {
    return send_all(descriptor, frames) && read_response(descriptor, expected_method);
  }

  // Returns the size in bytes of the publisher confirms for the last batch, or 0 if some are still
  // missing. They arrive in any order, and each confirms one message or all messages up to its tag.
  [[nodiscard]] size_t confirms_size(std::string_view received) const {
    std::vector<bool> is_confirmed(batch_last_tag_ - batch_first_tag_ + 1);
    size_t size = 0;
    for (AmqpFrame frame = parse_amqp_frame(received); frame.size > 0;
         frame = parse_amqp_frame(received.substr(size))) {
      size += frame.size;
      if (!frame.is_method(kAck)) {
        return size;  // an unexpected frame, which is_success() will reject
      }
      const uint64_t tag = read_number(frame.payload, 4, 8);
      const bool is_multiple = read_number(frame.payload, 12, 1) != 0;
      for (uint64_t confirmed_tag = is_multiple ? batch_first_tag_ : tag;
           confirmed_tag >= batch_first_tag_ && confirmed_tag <= tag; ++confirmed_tag) {
        is_confirmed[confirmed_tag - batch_first_tag_] = true;
      }
      if (std::ranges::all_of(is_confirmed, [](bool confirmed) { return confirmed; })) {
        return size;
      }
    }
    return 0;
  }
  // Returns the size of the complete deliveries at the front of `received`, or 0 if there is none.
  [[nodiscard]] size_t deliveries_size(std::string_view received) const {
    size_t size = 0;
    size_t complete_size = 0;
    for (AmqpFrame frame = parse_amqp_frame(received); frame.size > 0;
         frame = parse_amqp_frame(received.substr(size))) {
      size += frame.size;
      if (frame.type == kBodyFrame || (frame.type == kMethodFrame && !frame.is_method(kDeliver))) {
        complete_size = size;
      }
    }
    return complete_size;
  }

  // Delivery tags of the last batch: batch_first_tag_..batch_last_tag_.
  uint64_t batch_first_tag_ = 0;
  uint64_t batch_last_tag_ = 0;
};

}  // namespace

std::unique_ptr<QueueProtocol> make_amqp_protocol(size_t bytes) {
  return std::make_unique<AmqpQueueProtocol>(bytes);
}

// The subset of the NATS protocol that is needed to benchmark JetStream. A request is a message
// with a reply subject.
//
//   client  PUB subject [reply] size\r\nbody\r\n
//   server  MSG subject sid [reply] size\r\nbody\r\n, HMSG ... size-of-headers size\r\n...
namespace {

constexpr std::string_view kNatsLineEnd = "\r\n";
constexpr std::string_view kConsumer = "bench";
constexpr const char* kWaitNanos = "20000000000";

std::string publish(const std::string& subject, std::string_view reply, std::string_view body) {
  std::string text = str_format("PUB {} ", subject);
  text.append(reply).append(reply.empty() ? "" : " ");
  return text.append(std::to_string(body.size()))
      .append(kNatsLineEnd)
      .append(body)
      .append(kNatsLineEnd);
}

struct NatsFrame {
  std::string_view head = {};
  std::string_view body = {};
  size_t size = 0;  // zero if the event is incomplete
  [[nodiscard]] bool is_message() const { return head.starts_with("MSG "); }
};
NatsFrame parse_nats_frame(std::string_view text) {
  const size_t end = text.find(kNatsLineEnd);
  if (end == std::string_view::npos) {
    return {};
  }
  NatsFrame frame{text.substr(0, end), {}, end + kNatsLineEnd.size()};
  if (frame.head.starts_with("MSG ") || frame.head.starts_with("HMSG ")) {
    size_t size = 0;
    const size_t last = frame.head.rfind(' ') + 1;
    (void)std::from_chars(frame.head.data() + last, frame.head.data() + end, size);
    if (text.size() < frame.size + size + kNatsLineEnd.size()) {
      return {};
    }
    frame.body = text.substr(frame.size, size);
    frame.size += size + kNatsLineEnd.size();
  }
  return frame;
}

class NatsQueueProtocol final : public QueueProtocol {
 public:
  using QueueProtocol::QueueProtocol;

  bool open(int descriptor, const OpenOptions& options) override {
    // The servers do not answer at all until they have a leader for JetStream.
    constexpr timeval kNatsTimeout = {2, 0};
    (void)setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &kNatsTimeout, sizeof(kNatsTimeout));
    outstanding_ = 0;
    const std::string queue(options.queue);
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
    return send_all(descriptor, hello) && read_response(descriptor, "PONG") &&
           call(descriptor, "$JS.API.STREAM.CREATE." + queue, stream) &&
           call(descriptor,
                "$JS.API.CONSUMER.DURABLE.CREATE." + queue + "." + std::string(kConsumer),
                consumer);
  }

  void send(std::string_view queue, const MessageRange& batch, bool, std::string& out) override {
    std::string body;
    for (uint32_t n = 0; n < batch.count; ++n) {
      body.clear();
      add_body(batch.first + n, body);
      out += publish(std::string(queue), inbox_, body);
    }
    last_batch_count_ = batch.count;
  }
  // A JetStream pull request stays open until it has delivered all the messages that it asked for,
  // or expires. A new request is sent only when the previous one has ended.
  void consume(std::string_view queue, const ReceiveRequest& request, std::string& out) override {
    if (outstanding_ == 0) {
      outstanding_ = request.limit;
      out += publish(
          "$JS.API.CONSUMER.MSG.NEXT." + std::string(queue) + "." + std::string(kConsumer), inbox_,
          R"({"batch":)" + std::to_string(request.limit) + R"(,"expires":)" + kWaitNanos + "}");
    }
  }
  void acknowledge(std::string_view, const std::vector<ReceivedMessage>& messages,
                   std::string& out) override {
    for (const ReceivedMessage& message : messages) {
      out += publish(message.receipt, "", "");
    }
  }

  size_t response_size(RequestKind kind, std::string_view received) override {
    size_t size = 0;
    uint32_t count = 0;
    bool has_ended = false;  // the pull request has expired
    const uint32_t max = kind == RequestKind::kSend ? last_batch_count_ : UINT32_MAX;
    for (NatsFrame frame = parse_nats_frame(received); frame.size > 0 && count < max;
         frame = parse_nats_frame(received.substr(size))) {
      size += frame.size;
      if (frame.is_message()) {
        ++count;
      }
      has_ended = has_ended || frame.head.starts_with("HMSG ");
    }
    if (kind == RequestKind::kSend) {
      return count == max ? size : 0;
    }
    outstanding_ = has_ended ? 0 : outstanding_ - std::min(outstanding_, count);
    return count > 0 || has_ended ? size : 0;
  }
  [[nodiscard]] bool is_success(std::string_view response) const override {
    return !response.contains("\"error\"") && !response.starts_with("-ERR");
  }
  [[nodiscard]] std::vector<ReceivedMessage> parse_messages(
      std::string_view response) const override {
    std::vector<ReceivedMessage> messages;
    for (NatsFrame frame = parse_nats_frame(response); frame.size > 0;
         frame = parse_nats_frame(response)) {
      // The head of a delivery is "MSG subject sid reply size", and acks go to `reply`. A late
      // response to the handshake has no such subject.
      if (frame.is_message() && frame.head.contains(" $JS.ACK")) {
        const size_t end = frame.head.rfind(' ');
        const size_t begin = frame.head.rfind(' ', end - 1) + 1;
        messages.push_back(
            {std::string(frame.head.substr(begin, end - begin)), find_message_number(frame.body)});
      }
      response.remove_prefix(frame.size);
    }
    return messages;
  }
  [[nodiscard]] bool supports_pipelining() const override { return true; }
  [[nodiscard]] bool confirms_acks() const override { return false; }

 private:
  // Reads from the socket until `text` has arrived. Use it only during the handshake: it discards
  // everything that it reads, so it would lose messages later on.
  static bool read_response(int descriptor, std::string_view text) {
    std::string received;
    while (!received.contains(text) || !received.ends_with(kNatsLineEnd)) {
      if (!read_more(descriptor, received)) {
        return false;
      }
    }
    return !received.contains("\"error\"");
  }
  bool call(int descriptor, const std::string& subject, const std::string& body) const {
    return send_all(descriptor, publish(subject, inbox_, body)) &&
           read_response(descriptor, "io.nats.jetstream.api");
  }

  std::string inbox_;
  uint32_t last_batch_count_ = 0;  // messages in the last batch
  uint32_t outstanding_ = 0;       // messages outstanding for the last pull request
};

}  // namespace

std::unique_ptr<QueueProtocol> make_nats_protocol(size_t bytes) {
  return std::make_unique<NatsQueueProtocol>(bytes);
}

}  // namespace quorate::bench
