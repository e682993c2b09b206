// SPDX-License-Identifier: Apache-2.0
// CheckpointedMessages: remembers the queue messages whose rows are already part of a completed
// checkpoint, so that a redelivery does not produce those rows again. The queue may redeliver such
// a message if a process received it just before dying.
//
// Such a message is redelivered within two minutes, and can be forgotten after that. Only time
// spent reading the queue counts towards these two minutes, because the job cannot see a redelivery
// while it is, for example, waiting for a sink.
#pragma once

#include <algorithm>
#include <chrono>
#include <map>
#include <string>

namespace quorate::stream {

class CheckpointedMessages {
 public:
  using Clock = std::chrono::steady_clock;

  // Must be called before each attempt to receive messages.
  void record_read(Clock::time_point now) {
    reading_time_ += std::min<Clock::duration>(now - last_read_at_, kReadGapMax);
    last_read_at_ = now;
  }
  // Does nothing if the message is already known.
  void add(const std::string& message, const std::string& receipt) {
    messages_.try_emplace(message, CheckpointedReceipt{receipt, reading_time_});
  }
  void remove(const std::string& message) { messages_.erase(message); }
  // Drops the messages that can no longer be redelivered.
  void evict_expired() {
    std::erase_if(messages_, [this](const auto& entry) {
      return reading_time_ - entry.second.added_at > kDedupRetention;
    });
  }

  [[nodiscard]] bool contains(const std::string& message) const {
    return messages_.contains(message);
  }
  [[nodiscard]] size_t size() const { return messages_.size(); }
  template <class Visitor>
  void for_each_receipt(const Visitor& visit) const {
    for (const auto& [message, checkpointed] : messages_) {
      visit(checkpointed.receipt);
    }
  }

 private:
  static constexpr auto kDedupRetention = std::chrono::minutes(2);
  // The most that one call of record_read() adds to the time spent reading. A longer gap between
  // calls means that the job was busy elsewhere, and could not have seen a redelivery.
  static constexpr auto kReadGapMax = std::chrono::seconds(1);

  struct CheckpointedReceipt {
    std::string receipt;
    Clock::duration added_at;  // value of reading_time_ when it was added
  };

  std::map<std::string, CheckpointedReceipt> messages_;
  Clock::duration reading_time_ = {};
  Clock::time_point last_read_at_;
};

}  // namespace quorate::stream
