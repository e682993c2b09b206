// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/queue_source.h"

#include <algorithm>
#include <chrono>
#include <map>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/cluster/checkpointed_messages.h"
#include "programs/stream/connectors/decoder.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream {
namespace {

using Clock = std::chrono::steady_clock;

// The messages of a killed process are redelivered after this time.
constexpr Duration kMessageLease = Duration::seconds(3);
constexpr auto kExtendInterval = std::chrono::seconds(1);
// After a restart, the source waits this long for the unacknowledged messages of the previous
// process to be redelivered. The time must be longer than kMessageLease.
constexpr auto kRedeliveryTimeout = std::chrono::seconds(4);
// The longest time that read() waits for a message. It is short so that an idle queue does not
// block checkpoints.
constexpr Duration kReceiveWait = Duration::millis(20);
// After read() has found the queue empty, is_ready() is false for this long, and the job prefers
// its other sources. The limit ensures that the queue is still polled while those are busy.
constexpr auto kRetryInterval = std::chrono::milliseconds(100);
// A new queue reports an error until all of its partitions have been created. The source asks this
// many times before it gives up.
constexpr int kNewQueueAttemptsMax = 50;
// How often the source asks the cluster whether this process still owns the job. Reads of a
// partitioned queue cannot carry a fencing token, so a replaced process must stop by itself. The
// interval is well below the one second that the cluster waits before it restarts the job.
constexpr auto kOwnershipCheckInterval = std::chrono::milliseconds(200);
// How often the source checks for empty partitions. An empty partition holds back the watermark for
// one to two intervals. The delay is deliberate: a producer's batch reaches the partitions at
// different times, and the watermark must not overtake the messages that arrive last.
constexpr auto kEmptyCheckInterval = std::chrono::milliseconds(500);
// The limit for unacknowledged messages. A checkpoint lists them all, and must fit into a log entry
// of 256 KiB.
constexpr size_t kHeldMessagesMax = 50'000;

MessageMetadata metadata_of(const QueueMessage& source, size_t partition) {
  MessageMetadata message{.time = source.produced_at_ms * 1'000,
                          .partition = static_cast<int64_t>(partition),
                          .offset = static_cast<int64_t>(source.id)};
  if (!source.key.empty()) {
    message.key = source.key;
  }
  for (const auto& [name, value] : source.headers) {
    message.headers[name] = value;
  }
  return message;
}

class QueueSource final : public Source {
 public:
  QueueSource(Client& client, kernel::Engine& engine, kernel::ConnectorTable table,
              const Assignment* assignment, RenewLockCallback renew_lock)
      : client_(client),
        engine_(engine),
        table_(std::move(table)),
        queue_(client, name_in_cluster(table_)),
        renew_lock_(std::move(renew_lock)),
        assignment_(assignment),
        fence_(assignment == nullptr ? Fence() : fence_of(*assignment)),
        expects_redeliveries_(assignment != nullptr && assignment->attempt > 1) {}

  // Finds out whether the queue is partitioned, and whether another consumer, such as an earlier
  // submission of this job, has unacknowledged messages. Those will be redelivered, and the
  // watermark must wait for them. `own_unacked_count` is the number of unacknowledged messages that
  // this source has received. The first call must precede all other methods.
  Status refresh_queue_info(size_t own_unacked_count) {
    auto partitions = queue_.partitions().wait();
    for (int tries = 1;
         tries < kNewQueueAttemptsMax && partitions.status().code() == Code::kPreconditionFailed;
         ++tries) {
      std::this_thread::sleep_for(kRetryInterval);
      partitions = queue_.partitions().wait();
    }
    if (partitions.status().code() == Code::kNotFound) {
      return Status::success();  // the queue does not exist yet
    }
    RETURN_IF_ERROR(partitions);
    is_partitioned_ = partitions->size() > 1;
    if (is_partitioned_ && partitions->size() != watermarks_.size()) {
      watermarks_.assign(partitions->size(), kernel::kBeginOfTime);
    }
    uint64_t in_flight = 0;
    for (const QueuePartition& partition : *partitions) {
      in_flight += partition.in_flight;
    }
    expects_redeliveries_ = expects_redeliveries_ || in_flight > own_unacked_count;
    return Status::success();
  }

  Result<bool> read(const kernel::BatchVisitor& visit) override {
    if (!decoder_) {
      auto decoder = RowDecoder::make(engine_, table_, "", saved_watermark());
      RETURN_IF_ERROR(decoder);
      decoder_ = std::move(*decoder);
    }
    RETURN_IF_ERROR(check_job_ownership());
    RETURN_IF_ERROR(renew_lock_(false));
    RETURN_IF_ERROR(extend_leases());
    advance_empty_partitions();
    const Duration wait = is_ready() ? Duration() : kReceiveWait;
    is_ready_ = false;
    last_read_at_ = Clock::now();
    // Backpressure: receive nothing more until a completed checkpoint lets us acknowledge messages.
    if (unacknowledged_.size() >= kHeldMessagesMax) {
      std::this_thread::sleep_for(std::chrono::milliseconds(1));
      return true;
    }
    const auto messages = receive(wait);
    RETURN_IF_ERROR(messages);
    is_ready_ = !messages->empty();
    struct NewMessages {
      std::vector<std::string_view> bodies;
      std::vector<MessageMetadata> messages;
    };
    std::map<size_t, NewMessages> new_messages;  // by partition
    Messages duplicates;
    for (const QueueMessage& message : *messages) {
      const std::string id = message_id_of(message.receipt);
      // A redelivered message produces no row. If a complete checkpoint already covers it, it is
      // acknowledged again. If it is still waiting for a checkpoint, only its receipt is updated.
      if (checkpointed_.contains(id)) {
        duplicates.push_back({.receipt = message.receipt});
      } else if (unacknowledged_.insert_or_assign(id, message.receipt).second) {
        record_send_time(message.produced_at_ms * 1'000);
        const size_t partition = message.id % watermarks_.size();
        new_messages[partition].bodies.emplace_back(message.body);
        new_messages[partition].messages.push_back(metadata_of(message, partition));
      }
    }
    RETURN_IF_ERROR(acknowledge(duplicates));
    for (const auto& entry : new_messages) {
      RETURN_IF_ERROR(decoder_->push(
          entry.second.bodies, queue_.name(), 0,
          [&](kernel::Batch& rows) { return track_watermarks(entry.first, rows, visit); },
          entry.second.messages));
    }
    if (!has_checkpoints_) {
      RETURN_IF_ERROR(acknowledge(*messages));
    }
    return true;
  }

  bool is_ready() const override {
    return is_ready_ || Clock::now() - last_read_at_ > kRetryInterval;
  }
  // Holds the watermark back until the unacknowledged messages of an earlier process have been
  // redelivered. They are older than the messages read meanwhile, and would otherwise be late.
  // After that, the watermark follows the slowest partition.
  kernel::Time watermark_limit() const override {
    if (redelivery_deadline_ && Clock::now() >= *redelivery_deadline_) {
      return *std::ranges::min_element(watermarks_);
    }
    return kernel::kBeginOfTime;
  }
  kernel::Time caught_up_at() const override { return caught_up_at_; }
  std::vector<SkippedLine> take_skipped() override {
    if (!decoder_) {
      return {};
    }
    return decoder_->take_skipped();
  }
  uint64_t skipped_count() const override {
    return restored_skipped_count_ + (decoder_ ? decoder_->skipped_lines() : 0);
  }

  // A queue has no offsets, so the position is a list of receipts. It covers all messages that the
  // job has processed and that may still be redelivered.
  Result<std::string> position() const override {
    has_checkpoints_ = true;
    std::string bytes;
    Writer writer(bytes);
    writer.varint(skipped_count());
    writer.varint(unacknowledged_.size() + checkpointed_.size());
    for (const auto& [id, receipt] : unacknowledged_) {
      writer.bytes(receipt);
    }
    checkpointed_.for_each_receipt(
        [&writer](const std::string& receipt) { writer.bytes(receipt); });
    return bytes;
  }

  Status resume(std::string_view position) override {
    expects_redeliveries_ = true;
    restored_skipped_count_ += Reader(position).varint();
    return for_each_receipt(position, [this](std::string_view receipt) {
      unacknowledged_.insert_or_assign(message_id_of(receipt), std::string(receipt));
    });
  }

  Status release(std::string_view position) override {
    Messages to_acknowledge;
    RETURN_IF_ERROR(for_each_receipt(position, [&](std::string_view receipt) {
      if (const auto found = unacknowledged_.find(message_id_of(receipt));
          found != unacknowledged_.end()) {
        // Use the receipt from unacknowledged_, which is newer than the checkpoint's if the message
        // was redelivered.
        to_acknowledge.push_back({.receipt = found->second});
      }
    }));
    checkpointed_.evict_expired();
    return acknowledge(to_acknowledge);
  }

 private:
  using Messages = Queue::Messages;

  [[nodiscard]] std::optional<Fence> fence() const {
    if (is_partitioned_ || fence_.token == 0) {
      return std::nullopt;
    }
    return fence_;
  }

  Result<Messages> receive(Duration wait) {
    checkpointed_.record_read(last_read_at_);
    auto messages =
        queue_
            .consume({.limit = rows_max(), .lease = kMessageLease, .wait = wait, .fence = fence()})
            .wait();
    if (messages.status().code() == Code::kInvalidArgument && fence().has_value()) {
      RETURN_IF_ERROR(refresh_queue_info(0));
      // Reads carry the job's fencing token, but a partitioned queue rejects tokens. If the queue
      // has been partitioned since the last check, return no messages; the next read omits the
      // token.
      return is_partitioned_ ? Messages() : messages;
    }
    RETURN_IF_ERROR(map_fence_error(messages));
    if (!redelivery_deadline_) {
      // This was the first read. After a restart, the job's previous process may have kept reading
      // until this read's fencing token locked it out. So check again whether that process holds
      // messages that will be redelivered.
      RETURN_IF_ERROR(refresh_queue_info(messages->size()));
      redelivery_deadline_ =
          Clock::now() + (expects_redeliveries_ ? kRedeliveryTimeout : Clock::duration());
    } else if (!has_received_ && !messages->empty()) {
      // These are the first messages. The queue may not have existed at the last check, so check
      // again whether it is partitioned.
      RETURN_IF_ERROR(refresh_queue_info(messages->size()));
    }
    // The job holds a lock on the queue (QueueReaderLock). Each renewal also turns off the queue's
    // limit on deliveries per message, since restarts cause redeliveries. The queue may not have
    // existed at the last renewal, so renew again when the first messages arrive.
    if (!has_received_ && !messages->empty()) {
      RETURN_IF_ERROR(renew_lock_(true));
    }
    has_received_ = has_received_ || !messages->empty();
    return messages;
  }

  Status check_job_ownership() {
    if (!is_partitioned_ || assignment_ == nullptr || Clock::now() < next_job_check_at_) {
      return Status::success();
    }
    RETURN_IF_ERROR(check_assignment(client_, *assignment_));
    next_job_check_at_ = Clock::now() + kOwnershipCheckInterval;
    return Status::success();
  }

  // Advances the watermarks of empty partitions, so that they do not stall the job. The source
  // periodically queries the message counts, without blocking its reads. A partition that is empty
  // now has delivered everything that was sent before the previous query. Its watermark therefore
  // advances to the highest watermark that any partition had then. A partition without a leader
  // does not respond, and keeps its watermark.
  void advance_empty_partitions() {
    if (partitions_query_ && partitions_query_->ready()) {
      const auto partitions = partitions_query_->wait();
      partitions_query_.reset();
      for (size_t i = 0; partitions.ok() && i < std::min(partitions->size(), watermarks_.size());
           ++i) {
        if ((*partitions)[i].waiting == 0) {
          watermarks_[i] = std::max(watermarks_[i], max_watermark_at_query_);
        }
      }
      const auto is_empty = [](const QueuePartition& part) { return part.waiting == 0; };
      if (partitions.ok() && partitions->size() >= watermarks_.size() &&
          std::ranges::all_of(*partitions, is_empty)) {
        caught_up_at_ = queried_at_;
      }
      max_watermark_at_query_ = *std::ranges::max_element(watermarks_);
      next_query_at_ = Clock::now() + kEmptyCheckInterval;
    }
    if ((is_partitioned_ || table_.follows_clock) && !partitions_query_ &&
        !table_.event_time.empty() && Clock::now() >= next_query_at_) {
      const bool has_redeliveries = !redelivery_deadline_ || Clock::now() < *redelivery_deadline_;
      queried_at_ = has_redeliveries ? kernel::kBeginOfTime : clock_time();
      partitions_query_.emplace(queue_.partitions());
    }
  }

  Status track_watermarks(size_t partition, kernel::Batch& rows,
                          const kernel::BatchVisitor& visit) {
    for (const kernel::Time watermark : rows.times(table_.columns.size())) {
      watermarks_[partition] = std::max(watermarks_[partition], watermark);
    }
    return visit(rows);
  }

  // Returns an ID of the message that stays the same when it is redelivered. A receipt names the
  // queue, the message and the delivery, so the last part is dropped.
  static std::string message_id_of(std::string_view receipt) {
    return std::string(receipt.substr(0, receipt.rfind('-')));
  }

  template <class Visitor>
  static Status for_each_receipt(std::string_view position, const Visitor& visit) {
    Reader reader(position);
    (void)reader.varint();
    for (size_t left = reader.count(1); left > 0; --left) {
      visit(reader.bytes());
    }
    if (!reader.done()) {
      return Status(Code::kCorrupted, "the position in a queue is damaged");
    }
    return Status::success();
  }

  // Acknowledges messages. This fails for a stale receipt: an earlier process of the job has either
  // acknowledged the message already, or received it again, with a new receipt, just before dying.
  // In the second case the message will be redelivered. So messages whose acknowledgement may have
  // failed are kept in checkpointed_, and read() produces no second row for them.
  Status acknowledge(const Messages& messages) {
    for (size_t begin = 0; begin < messages.size(); begin += kernel::kBatchRowsMax) {
      const auto first = messages.begin() + static_cast<ptrdiff_t>(begin);
      const Messages chunk(first, first + static_cast<ptrdiff_t>(std::min(
                                              kernel::kBatchRowsMax, messages.size() - begin)));
      const Result<uint64_t> acked = queue_.ack(chunk, {.fence = fence()}).wait();
      if (!acked.ok() && acked.status().code() != Code::kLeaseLost) {
        return map_fence_error(acked);
      }
      const bool all_acked = acked.ok() && *acked == chunk.size();
      for (const QueueMessage& message : chunk) {
        const std::string id = message_id_of(message.receipt);
        unacknowledged_.erase(id);
        if (all_acked) {
          checkpointed_.remove(id);
        } else {
          checkpointed_.add(id, message.receipt);
        }
      }
    }
    return Status::success();
  }

  // Extends the leases of the messages that wait for a checkpoint, so that they are not
  // redelivered.
  Status extend_leases() {
    const auto now = Clock::now();
    if (unacknowledged_.empty() || now < extend_at_) {
      return Status::success();
    }
    extend_at_ = now + kExtendInterval;
    Messages messages;
    for (auto found = unacknowledged_.begin(); found != unacknowledged_.end();) {
      messages.push_back({.receipt = found->second});
      if (++found == unacknowledged_.end() || messages.size() == kernel::kBatchRowsMax) {
        const Status status =
            queue_.extend(messages, kMessageLease, {.fence = fence()}).wait().status();
        if (!status.ok() && status.code() != Code::kLeaseLost) {
          return map_fence_error(status);
        }
        messages.clear();
      }
    }
    return Status::success();
  }

  Client& client_;
  kernel::Engine& engine_;
  const kernel::ConnectorTable table_;
  Queue queue_;
  const RenewLockCallback renew_lock_;
  const Assignment* const assignment_;
  const Fence fence_;
  bool is_partitioned_ = false;          // the queue has several partitions
  Clock::time_point next_job_check_at_;  // when check_job_ownership() next asks the cluster
  bool expects_redeliveries_;  // another process may hold messages that will be redelivered
  std::unique_ptr<RowDecoder> decoder_;
  // A message is only acknowledged once a completed checkpoint covers it. Maps the id of each
  // processed message that still waits for that to the receipt of its latest delivery.
  std::map<std::string, std::string> unacknowledged_;
  CheckpointedMessages checkpointed_;
  Clock::time_point extend_at_;
  // The latest watermark of each partition. A message's partition is its id modulo the number of
  // partitions.
  std::vector<kernel::Time> watermarks_ = {kernel::kBeginOfTime};
  // The pending request for the number of messages in each partition.
  std::optional<Pending<std::vector<QueuePartition>>> partitions_query_;
  Clock::time_point next_query_at_;
  kernel::Time max_watermark_at_query_ = kernel::kBeginOfTime;
  kernel::Time queried_at_ = kernel::kBeginOfTime;
  kernel::Time caught_up_at_ = kernel::kBeginOfTime;
  bool has_received_ = false;  // a message has been received

  // After a restart, the queue redelivers the messages that the job's earlier processes did not
  // acknowledge. All are back by this time. Unset before the first receive().
  std::optional<Clock::time_point> redelivery_deadline_;
  bool is_ready_ = true;  // the last read() found messages
  Clock::time_point last_read_at_;
  // True if the job takes checkpoints. The first call of position() sets this flag. While it is
  // false, messages are acknowledged as soon as they are read.
  mutable bool has_checkpoints_ = false;
  uint64_t restored_skipped_count_ = 0;  // lines skipped before the restart
};

}  // namespace

Result<std::unique_ptr<Source>> open_queue_source(Client& client, kernel::Engine& engine,
                                                  const kernel::ConnectorTable& table,
                                                  const Assignment* assignment,
                                                  RenewLockCallback renew_lock) {
  auto source =
      std::make_unique<QueueSource>(client, engine, table, assignment, std::move(renew_lock));
  RETURN_IF_ERROR(source->refresh_queue_info(0));
  return std::unique_ptr<Source>(std::move(source));
}

}  // namespace quorate::stream
