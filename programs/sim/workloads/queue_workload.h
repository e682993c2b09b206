// SPDX-License-Identifier: Apache-2.0
// QueueWorkload: the workload for the queue service. Producers and consumers send random requests
// to random nodes.
//
// A producer resends a message with the same deduplication id until it gets a response. A consumer
// waits for messages and keeps them for a while. It then acknowledges them, returns them, extends
// their lease, or dies. Some requests carry a fencing token. There are three queues. The first
// redelivers without limit. The second dead-letters a message after three deliveries, until an
// operator redrives it. The third has two partitions. The checks are:
//
//   no loss     an accepted message is delivered until it is acknowledged
//   once        an acknowledged message is never delivered again, and a resend adds no duplicate
//   order       messages of one key are delivered one after the other, as they were accepted
//   receipts    a receipt is rejected once the message has been delivered again
//   fences      a consumer cannot acknowledge once a later token of its lock has been used
//
// Responses arrive in any order, so the checks order them by the log index at which they were
// produced.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "service/queue/state.h"

namespace quorate::sim {

using QueueFrontend = VerbFrontend<service::queue::State>;

class QueueWorkload final : public Workload {
 public:
  explicit QueueWorkload(Cluster& cluster);

  void start() override;
  [[nodiscard]] bool idle() override { return client_count_ == 0 || describe_unfinished().empty(); }
  [[nodiscard]] std::string describe_unfinished() override;

 private:
  struct TrackedMessage {
    uint64_t number = 0;
    size_t queue = 0;
    std::string key = {};
    // The id that the queue assigned; unset until a client sees it.
    service::queue::MessageId id = {};
    bool is_accepted = false;  // the queue has confirmed the message to its producer
    Index ack_index = {};      // log index of the successful Ack; zero if none is known
    // The newest delivery that a consumer has seen.
    service::queue::DeliveryNumber last_delivery = {};
    Index last_delivery_index = {};
    // The delivery number in the receipt of the successful Ack.
    service::queue::DeliveryNumber acked_delivery = {};
  };
  struct LeasedMessage {
    uint64_t message = 0;
    service::queue::Receipt receipt;
    Token token;  // the consumer's fencing token; unset if it used no fence
  };
  struct FenceUsage {
    // The largest fencing token of a Consume at each log index.
    std::map<Index, Token> max_token_by_index;
  };

  void produce(uint32_t client);
  void send(uint64_t number, NodeId node);
  void consume(uint32_t client);
  void on_consumed(uint32_t client, size_t queue, Token token,
                   const Result<service::queue::ConsumeResult>& delivered,
                   const state::AnswerOrigin& origin);
  void check_delivery(TrackedMessage& message, const service::queue::MessageView& view,
                      Index log_index);
  void check_order(const TrackedMessage& message);
  void ack_or_nack(const LeasedMessage& leased);
  void acknowledge(const LeasedMessage& leased);
  void on_acknowledged(const LeasedMessage& leased, Index log_index);
  void redrive();
  // Returns the number of messages left in the queue, according to the most up-to-date replicas.
  [[nodiscard]] uint64_t messages_left_in(std::string_view queue);

  const uint64_t client_count_;
  std::map<uint64_t, TrackedMessage> messages_;
  std::set<uint64_t> unacknowledged_;  // the messages for which no Ack has been sent yet
  std::vector<FenceUsage> fences_;     // one per queue
  Token last_token_;
  uint64_t last_number_ = 0;
  bool has_partitions_ = false;  // the third queue has been configured with its partitions
};

}  // namespace quorate::sim
