// SPDX-License-Identifier: Apache-2.0
// QueueProtocol: encodes the requests and decodes the responses of one queue client. There is one
// subclass per protocol, so that the same workload can run against all compared servers.
//
// Each message starts with its number, so that the workload can detect losses and duplicates.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::bench {

// The wait of a consume: longer than any pause in a bench, and below the servers' limits.
inline constexpr int kLongPollSeconds = 20;

struct MessageRange {
  uint64_t first = 0;  // number of its first message
  uint32_t count = 1;
};

struct ReceiveRequest {
  uint32_t limit = 1;
  uint32_t lease_seconds = 30;
};

struct ReceivedMessage {
  std::string receipt;
  uint64_t number = 0;
};

enum class RequestKind : uint8_t { kSend, kConsume, kAcknowledge };

class QueueProtocol {
 public:
  // `bytes` is the size of each message.
  explicit QueueProtocol(size_t bytes) : message_bytes_(bytes) {}
  virtual ~QueueProtocol() = default;
  QueueProtocol(const QueueProtocol&) = delete;
  QueueProtocol& operator=(const QueueProtocol&) = delete;

  struct OpenOptions {
    std::string_view queue;  // must not need escaping
    bool is_producer = false;
    uint32_t limit = 1;  // maximum number of messages per consume
  };
  // Performs the protocol's handshake on a new connection, and blocks until it is done. Returns
  // false if the server does not respond as expected.
  [[nodiscard]] virtual bool open(int descriptor, const OpenOptions& options) {
    (void)descriptor, (void)options;
    return true;
  }

  // The next three functions append a request to `out`. If `use_dedup_ids` is true, send() gives
  // the messages deduplication IDs, in the protocols that implement this (HTTP and RESP).
  virtual void send(std::string_view queue, const MessageRange& batch, bool use_dedup_ids,
                    std::string& out) = 0;
  virtual void consume(std::string_view queue, const ReceiveRequest& request, std::string& out) = 0;
  virtual void acknowledge(std::string_view queue, const std::vector<ReceivedMessage>& messages,
                           std::string& out) = 0;

  // Returns the size of the response at the front of `received`, or zero if it is incomplete.
  [[nodiscard]] virtual size_t response_size(RequestKind kind, std::string_view received) = 0;
  [[nodiscard]] virtual bool is_success(std::string_view response) const = 0;
  // Returns the messages in a response to consume().
  [[nodiscard]] virtual std::vector<ReceivedMessage> parse_messages(
      std::string_view response) const = 0;
  // True if a client may send the next request before the previous response has arrived.
  [[nodiscard]] virtual bool supports_pipelining() const = 0;
  [[nodiscard]] virtual bool is_http() const { return false; }
  // Returns false if the server sends no response to an acknowledgement.
  [[nodiscard]] virtual bool confirms_acks() const { return true; }
  // Returns true if acknowledge() sends nothing, and the next consume() carries the receipts.
  [[nodiscard]] virtual bool acks_with_consume() const { return false; }

 protected:
  void add_body(uint64_t number, std::string& out) const;
  // Each message body starts with "m=" and the message's number. Returns the first such number in
  // `text`, or UINT64_MAX if there is none.
  [[nodiscard]] static uint64_t find_message_number(std::string_view text);

  const size_t message_bytes_;
};

using QueueProtocolFactory = std::function<std::unique_ptr<QueueProtocol>()>;
[[nodiscard]] std::unique_ptr<QueueProtocol> make_http_protocol(size_t bytes);
// Like make_http_protocol(), but a consumer acknowledges with its next consume.
[[nodiscard]] std::unique_ptr<QueueProtocol> make_combined_http_protocol(size_t bytes);
[[nodiscard]] std::unique_ptr<QueueProtocol> make_resp_protocol(size_t bytes);
// RabbitMQ: quorum queues, whose messages are confirmed when they are on the disks of a majority.
[[nodiscard]] std::unique_ptr<QueueProtocol> make_amqp_protocol(size_t bytes);
// NATS JetStream: one stream with three replicas for each queue.
[[nodiscard]] std::unique_ptr<QueueProtocol> make_nats_protocol(size_t bytes);

}  // namespace quorate::bench
