// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/kafka/source.h"

#include <algorithm>
#include <chrono>
#include <future>
#include <iostream>
#include <map>
#include <span>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/decoder.h"
#include "programs/stream/connectors/kafka/client.h"
#include "programs/stream/connectors/kafka/consumer_group.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream::kafka {
namespace {

using kernel::Time;
using Clock = std::chrono::steady_clock;

// The maximum wait for a message in read(). The wait blocks the job's thread, so it must be short,
// or an idle topic would delay checkpoints.
constexpr int kMessageWaitMillis = 20;
// The timeout for requests that block the job's thread.
constexpr int kRequestTimeoutMillis = 200;
// The timeout of the background request that checks whether a broker is reachable. Its response
// queues behind a fetch request, which a broker holds for half a second if it has no messages.
constexpr int kProbeTimeoutMillis = 2'000;
constexpr auto kDiscoveryInterval = std::chrono::seconds(30);
constexpr auto kMissingTopicInterval = std::chrono::milliseconds(500);
constexpr auto kBrokerProbeInterval = std::chrono::milliseconds(500);
// During a backlog, the brokers are also probed whenever the job has read about a sixth of
// librdkafka's prefetch queue, which holds 100,000 messages or 64 MiB.
constexpr size_t kBytesBetweenProbes = 10 << 20;
constexpr size_t kCountedBytesPerMessageMin = (64 << 20) / 100'000;
constexpr uint32_t kIdleSeconds = 5;
constexpr int64_t kNoStopOffset = -1;

// A batch of messages from librdkafka, which are released on destruction.
class MessageBatch {
 public:
  explicit MessageBatch(size_t count_max) : messages_(count_max) {}
  MessageBatch(const MessageBatch&) = delete;
  MessageBatch& operator=(const MessageBatch&) = delete;
  ~MessageBatch() {
    for (const rd_kafka_message_t* message : messages()) {
      rd_kafka_message_destroy(const_cast<rd_kafka_message_t*>(message));
    }
  }

  // Waits for the first message, and then takes those that are already available.
  void read(rd_kafka_queue_t* queue) {
    rd_kafka_message_t* const first = rd_kafka_consume_queue(queue, kMessageWaitMillis);
    if (first == nullptr) {
      return;
    }
    messages_[count_++] = first;
    if (messages_.size() == 1) {
      return;
    }
    const ssize_t fetched =
        rd_kafka_consume_batch_queue(queue, 0, messages_.data() + 1, messages_.size() - 1);
    count_ += static_cast<size_t>(std::max<ssize_t>(fetched, 0));
  }
  [[nodiscard]] std::span<const rd_kafka_message_t* const> messages() const {
    return {messages_.data(), count_};
  }

 private:
  std::vector<rd_kafka_message_t*> messages_;
  size_t count_ = 0;
};

std::optional<Time> time_of(const rd_kafka_message_t& message) {
  const int64_t millis = rd_kafka_message_timestamp(&message, nullptr);
  if (millis < 0 || millis >= kernel::kEndOfTime / 1'000) {
    return std::nullopt;
  }
  return millis * 1'000;
}

MessageMetadata metadata_of(const rd_kafka_message_t& source) {
  const auto optional_view = [](const void* bytes, size_t size) {
    return bytes == nullptr
               ? std::nullopt
               : std::optional(std::string_view(static_cast<const char*>(bytes), size));
  };
  MessageMetadata message{.key = optional_view(source.key, source.key_len),
                          .time = time_of(source),
                          .partition = source.partition,
                          .offset = source.offset};
  rd_kafka_headers_t* headers = nullptr;
  if (rd_kafka_message_headers(&source, &headers) == RD_KAFKA_RESP_ERR_NO_ERROR) {
    const char* name = nullptr;
    const void* value = nullptr;
    size_t size = 0;
    for (size_t i = 0; rd_kafka_header_get_all(headers, i, &name, &value, &size) == 0; ++i) {
      message.headers[name] = optional_view(value, size);
    }
  }
  return message;
}

struct PartitionProgress {
  int64_t next_offset = RD_KAFKA_OFFSET_BEGINNING;  // the offset of the next message
  int64_t stop_offset = kNoStopOffset;              // the offset at which reading stops
  Time watermark = kernel::kBeginOfTime;            // the latest watermark
  bool is_at_end = false;                           // the reader has caught up with the partition
  Clock::time_point idle_since = Clock::now();      // when the idle timeout last started

  [[nodiscard]] bool is_finished() const {
    return stop_offset != kNoStopOffset && next_offset >= stop_offset;
  }
};

class KafkaSource final : public Source {
 public:
  KafkaSource(kernel::Engine& engine, kernel::ConnectorTable table, ClientHandle client)
      : engine_(engine),
        table_(std::move(table)),
        client_(std::move(client)),
        topic_(rd_kafka_topic_new(client_.get(), topic_of(table_).c_str(), nullptr)),
        queue_(rd_kafka_queue_new(client_.get())) {}
  ~KafkaSource() override {
    for (const auto& [id, partition] : partitions_) {
      if (decoder_) {
        (void)rd_kafka_consume_stop(topic_.get(), id);
      }
    }
  }

  Status open() {
    uint32_t idle_seconds = kIdleSeconds;
    if (const std::string text = option(table_, "idle");
        !text.empty() && !parse_whole_number(text, idle_seconds)) {
      return Status(
          Code::kInvalidArgument,
          str_format("table {}: the option 'idle' must be a number of seconds", table_.name));
    }
    idle_timeout_ = std::chrono::seconds(idle_seconds);
    is_bounded_ = option(table_, "stop") == "latest";
    const auto settings = user_settings(table_);
    RETURN_IF_ERROR(settings);
    if (std::ranges::count(*settings, "group.id", &Setting::first) > 0) {
      group_.emplace(client_.get(), topic_of(table_));
    } else if (starts_at_group()) {
      return Status(Code::kInvalidArgument,
                    "start = 'group' needs a consumer group: settings = 'group.id=NAME'");
    }
    const Status discovery = discover_partitions(kTimeoutMillis);
    // A producer may create the topic later. Its partitions are then read from the beginning.
    if (is_topic_missing_ && !is_bounded_) {
      std::cerr << str_format(
          "quorate stream: waiting for the topic {}, which does not exist yet\n", topic_of(table_));
      return Status::success();
    }
    RETURN_IF_ERROR(discovery);
    return init_offsets();
  }

  Result<bool> read(const kernel::BatchVisitor& visit) override {
    RETURN_IF_ERROR(start());
    if (Clock::now() >= next_discovery_at_) {
      // Transient errors are ignored, since discovery runs again later.
      const Status discovery = discover_partitions(kRequestTimeoutMillis);
      if (discovery.code() == Code::kInvalidArgument) {
        return discovery;
      }
    }
    probe_brokers();
    if (group_) {
      group_->poll();
    }
    // The source ends only if it has stop offsets. Otherwise more messages or partitions may come.
    if (is_bounded_ && std::ranges::all_of(partitions_, [](const auto& entry) {
          return entry.second.is_finished();
        })) {
      return false;
    }
    MessageBatch messages(rows_max());
    messages.read(queue_.get());
    for (auto rest = messages.messages(); !rest.empty();) {
      const auto consumed = consume_messages(rest, visit);
      RETURN_IF_ERROR(consumed);
      rest = rest.subspan(*consumed);
    }
    return true;
  }

  bool assign(const ReaderAssignment& assignment) override {
    assignment_ = assignment;
    std::erase_if(partitions_, [this](const auto& entry) { return !is_assigned(entry.first); });
    return true;
  }

  // Before the first read(), the source always reports ready, because only read() starts fetching.
  bool is_ready() const override { return !decoder_ || rd_kafka_queue_length(queue_.get()) > 0; }
  bool is_idle() const override {
    return std::ranges::none_of(partitions_, [this](const auto& entry) {
      return !entry.second.is_finished() && !is_partition_idle(entry.second);
    });
  }
  // The lag includes messages behind an open transaction, which the probe does not count.
  Time caught_up_at() const override {
    const bool has_read_all = std::ranges::all_of(partitions_, [this](const auto& entry) {
      const auto end = probed_ends_.find(entry.first);
      return end != probed_ends_.end() && entry.second.next_offset >= end->second;
    });
    return has_read_all && !is_ready() && !is_blocked() ? probed_ends_at_ : kernel::kBeginOfTime;
  }
  std::chrono::seconds idle_timeout() const override {
    return partitions_.empty() ? std::chrono::seconds(0) : idle_timeout_;
  }
  uint64_t lag() const override {
    uint64_t lag = 0;
    for (const auto& [id, partition] : partitions_) {
      lag += lag_of(id, partition);
    }
    return lag;
  }
  bool is_blocked() const override {
    const bool is_unreachable = !partitions_.empty() && probe_failed_at_ > probe_succeeded_at_;
    return is_unreachable || lag() > 0;
  }
  std::vector<PartitionWatermark> partitions() const override {
    std::vector<PartitionWatermark> active;
    if (is_topic_missing_) {
      active.push_back({str_format("waits until the topic {} exists", topic_of(table_))});
    }
    for (const auto& [id, partition] : partitions_) {
      if (!partition.is_finished() && !is_partition_idle(partition)) {
        active.push_back({std::to_string(id), partition.watermark, lag_of(id, partition)});
      }
    }
    return active;
  }
  std::vector<std::string> missing_columns() const override {
    if (!decoder_) {
      return {};
    }
    return decoder_->missing_columns();
  }
  std::vector<SkippedLine> take_skipped() override {
    if (!decoder_) {
      return {};
    }
    return decoder_->take_skipped();
  }
  uint64_t skipped_count() const override {
    return restored_skipped_count_ + (decoder_ ? decoder_->skipped_lines() : 0);
  }

  // Returns the lowest watermark of all partitions, ignoring idle ones. If all are idle, it returns
  // the highest.
  Time watermark_limit() const override {
    Time limit = kernel::kEndOfTime;
    Time latest = kernel::kBeginOfTime;
    for (const auto& [id, partition] : partitions_) {
      latest = std::max(latest, partition.watermark);
      if (!partition.is_finished() && !is_partition_idle(partition)) {
        limit = std::min(limit, partition.watermark);
      }
    }
    return limit == kernel::kEndOfTime ? latest : limit;
  }

  Result<std::string> position() const override {
    std::string bytes;
    Writer writer(bytes);
    writer.varint(skipped_count());
    writer.varint(partitions_.size());
    for (const auto& [id, partition] : partitions_) {
      writer.varint(static_cast<uint64_t>(id));
      writer.u64(static_cast<uint64_t>(partition.next_offset));
      writer.u64(static_cast<uint64_t>(partition.stop_offset));
      writer.u64(static_cast<uint64_t>(partition.watermark));
    }
    return bytes;
  }

  // Continues from the offsets that a checkpoint has saved in `position`. A partition without a
  // saved offset is new, and is read from the beginning.
  Status resume(std::string_view position) override {
    ASSERT(!decoder_, "a source is resumed before its first read");
    if (!std::exchange(is_resumed_, true)) {
      for (auto& [id, partition] : partitions_) {
        partition.next_offset = RD_KAFKA_OFFSET_BEGINNING;
      }
    }
    const auto saved = read_position(position);
    RETURN_IF_ERROR(saved);
    // All reader threads get all saved positions, so only thread 0 restores the count of skipped
    // messages, or it would be multiplied.
    if (assignment_.index == 0) {
      restored_skipped_count_ += saved->skipped;
    }
    for (const auto& [id, partition] : saved->partitions) {
      partitions_.insert_or_assign(id, partition);
    }
    return Status::success();
  }

  // A misspelled group must not make a job read the whole topic again.
  Status check_start() const override {
    if (starts_at_group() && !is_resumed_ && !has_start_offset_) {
      return Status(Code::kInvalidArgument,
                    str_format("start = 'group', but the consumer group has no offset in the topic "
                               "{}. Check the setting group.id, or use another start",
                               topic_of(table_)));
    }
    return Status::success();
  }

  Status release(std::string_view position) override {
    if (!group_) {
      return Status::success();
    }
    const auto saved = read_position(position);
    RETURN_IF_ERROR(saved);
    for (const auto& [id, partition] : saved->partitions) {
      if (partition.next_offset >= 0) {
        group_->set_offset(id, partition.next_offset);
      }
    }
    return Status::success();
  }

  [[nodiscard]] std::map<int32_t, int64_t> next_offsets() const {
    Offsets offsets;
    for (const auto& [id, partition] : partitions_) {
      offsets[id] = partition.next_offset;
    }
    return offsets;
  }

 private:
  using Offsets = std::map<int32_t, int64_t>;  // by partition
  struct SavedPosition {
    uint64_t skipped = 0;                             // the number of malformed messages
    std::map<int32_t, PartitionProgress> partitions;  // only those of this reader thread
  };

  Result<SavedPosition> read_position(std::string_view position) const {
    Reader reader(position);
    SavedPosition saved{reader.varint(), {}};
    for (size_t left = reader.count(25); left > 0; --left) {
      const auto id = static_cast<int32_t>(reader.varint());
      PartitionProgress partition;
      partition.next_offset = static_cast<int64_t>(reader.u64());
      partition.stop_offset = static_cast<int64_t>(reader.u64());
      partition.watermark = static_cast<Time>(reader.u64());
      if (is_assigned(id)) {
        saved.partitions.emplace(id, partition);
      }
    }
    if (!reader.done()) {
      return Status(Code::kCorrupted,
                    str_format("the position in topic {} is damaged", topic_of(table_)));
    }
    return saved;
  }

  [[nodiscard]] bool is_assigned(int32_t partition) const {
    return assignment_.owns(static_cast<uint64_t>(partition));
  }
  // Returns the number of unread messages in a partition. It uses the end offset that the broker
  // reported with the last fetch, and so makes no request.
  [[nodiscard]] uint64_t lag_of(int32_t id, const PartitionProgress& partition) const {
    int64_t first = 0;
    int64_t end = 0;
    const bool is_known =
        rd_kafka_get_watermark_offsets(client_.get(), topic_of(table_).c_str(), id, &first, &end) ==
        RD_KAFKA_RESP_ERR_NO_ERROR;
    if (!is_known || partition.next_offset < 0 || partition.is_finished() ||
        end <= partition.next_offset) {
      return 0;
    }
    return static_cast<uint64_t>(end - partition.next_offset);
  }
  // Returns true if the partition is idle, and so should no longer hold back the watermark. A
  // partition is idle if no message has arrived for the duration idle_timeout_ although the brokers
  // were reachable.
  [[nodiscard]] bool is_partition_idle(const PartitionProgress& partition) const {
    return partition.is_at_end &&
           probe_succeeded_at_ - std::max(partition.idle_since, probe_failed_at_) > idle_timeout_;
  }

  // Creates the decoder and starts fetching. This is postponed until the first read(), because the
  // columns to decode are known only after all queries have been planned.
  Status start() {
    if (decoder_) {
      return Status::success();
    }
    auto decoder = RowDecoder::make(engine_, table_, "", saved_watermark());
    RETURN_IF_ERROR(decoder);
    decoder_ = std::move(*decoder);
    for (const auto& [id, partition] : partitions_) {
      RETURN_IF_ERROR(start_consuming(id, partition));
    }
    return Status::success();
  }

  Status start_consuming(int32_t id, const PartitionProgress& partition) {
    if (rd_kafka_consume_start_queue(topic_.get(), id, partition.next_offset, queue_.get()) != 0) {
      return last_failure();
    }
    return Status::success();
  }

  Status last_failure() const {
    const rd_kafka_resp_err_t error = rd_kafka_last_error();
    return kafka_error(table_, error, rd_kafka_err2str(error));
  }

  // Asks the brokers for the topic's partitions and adds the new ones. This is repeated
  // periodically, because a topic may get more partitions at any time.
  Status discover_partitions(int timeout) {
    next_discovery_at_ = Clock::now() + kMissingTopicInterval;
    const rd_kafka_metadata_t* found = nullptr;
    rd_kafka_resp_err_t error = rd_kafka_metadata(client_.get(), 0, topic_.get(), &found, timeout);
    if (error != RD_KAFKA_RESP_ERR_NO_ERROR) {
      if (!is_topic_missing_) {
        next_discovery_at_ += kDiscoveryInterval;
      }
      return kafka_error(table_, error,
                         str_format("no broker of {} responds ({})", option(table_, "brokers"),
                                    rd_kafka_err2str(error)));
    }
    const std::unique_ptr<const rd_kafka_metadata_t, HandleDeleter<rd_kafka_metadata_destroy>>
        metadata(found);
    const rd_kafka_metadata_topic_t& topic = metadata->topics[0];
    if (topic.err != RD_KAFKA_RESP_ERR_NO_ERROR) {
      is_topic_missing_ = is_topic_missing_ || topic.err == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
      return kafka_error(table_, topic.err, rd_kafka_err2str(topic.err));
    }
    is_topic_missing_ = false;
    next_discovery_at_ += kDiscoveryInterval;
    for (int i = 0; i < topic.partition_cnt; ++i) {
      const int32_t id = topic.partitions[i].id;
      if (partitions_.contains(id) || !is_assigned(id) || (decoder_ && is_bounded_)) {
        continue;
      }
      if (decoder_) {
        RETURN_IF_ERROR(start_consuming(id, PartitionProgress()));
      }
      partitions_.emplace(id, PartitionProgress());
    }
    return Status::success();
  }

  // Sets the start and stop offsets for a job without a checkpoint.
  Status init_offsets() {
    const auto first = query_offsets(all_partitions_at(RD_KAFKA_OFFSET_BEGINNING), kTimeoutMillis);
    RETURN_IF_ERROR(first);
    const auto end = query_offsets(all_partitions_at(RD_KAFKA_OFFSET_END), kTimeoutMillis);
    RETURN_IF_ERROR(end);
    auto start = option(table_, "start") == "latest" ? end : first;
    if (table_.start_time) {
      start = query_offsets(all_partitions_at(*table_.start_time / 1'000), kTimeoutMillis);
    } else if (starts_at_group()) {
      start = query_group_offsets();
    }
    RETURN_IF_ERROR(start);
    for (auto& [id, partition] : partitions_) {
      // A partition may have no message since the start time, or no offset in the group.
      const int64_t fallback = (table_.start_time ? end : first)->at(id);
      partition.next_offset = start->at(id) < 0 ? fallback : start->at(id);
      partition.stop_offset = is_bounded_ ? end->at(id) : kNoStopOffset;
      has_start_offset_ = has_start_offset_ || start->at(id) >= 0;
    }
    return Status::success();
  }

  [[nodiscard]] bool starts_at_group() const { return option(table_, "start") == "group"; }

  [[nodiscard]] PartitionListHandle all_partitions_at(int64_t offset) const {
    Offsets offsets;
    for (const auto& [id, partition] : partitions_) {
      offsets[id] = offset;
    }
    return make_offset_list(topic_of(table_), offsets);
  }

  // Asks the leaders for the offsets at a time, or at either end. The function
  // rd_kafka_query_watermark_offsets() has been seen to block for minutes despite its timeout.
  Result<Offsets> query_offsets(const PartitionListHandle& list, int timeout) const {
    return offsets_of(rd_kafka_offsets_for_times(client_.get(), list.get(), timeout), *list);
  }
  Result<Offsets> query_group_offsets() const {
    const PartitionListHandle list = all_partitions_at(RD_KAFKA_OFFSET_INVALID);
    return offsets_of(rd_kafka_committed(client_.get(), list.get(), kTimeoutMillis), *list);
  }
  Result<Offsets> offsets_of(rd_kafka_resp_err_t error,
                             const rd_kafka_topic_partition_list_t& list) const {
    RETURN_IF_ERROR(check_offset_list(table_, error, list));
    Offsets offsets;
    for (int i = 0; i < list.cnt; ++i) {
      offsets[list.elems[i].partition] = list.elems[i].offset;
    }
    return offsets;
  }

  // Checks on a background thread whether the brokers are reachable, to distinguish an idle
  // partition from an outage. During an outage, the watermark must not advance, because messages
  // are only delayed.
  //
  // The request also wakes librdkafka's threads. They stop fetching when the prefetch queue is
  // full, and would otherwise look at it again only after a second, long after it has run empty.
  void probe_brokers() {
    const Clock::time_point now = Clock::now();
    if (probe_result_.valid() &&
        probe_result_.wait_for(std::chrono::seconds(0)) == std::future_status::ready) {
      if (auto ends = probe_result_.get(); ends.ok()) {
        probed_ends_ = std::move(*ends);
        probed_ends_at_ = probe_sent_time_;
        probe_succeeded_at_ = probe_sent_at_;
      } else {
        probe_failed_at_ = now;
      }
    }
    const bool is_due =
        now >= probe_sent_at_ + kBrokerProbeInterval || bytes_since_probe_ >= kBytesBetweenProbes;
    if (partitions_.empty() || probe_result_.valid() || !is_due) {
      return;
    }
    probe_sent_at_ = now;
    probe_sent_time_ = clock_time();
    bytes_since_probe_ = 0;
    probe_result_ =
        std::async(std::launch::async, [this, list = all_partitions_at(RD_KAFKA_OFFSET_END)] {
          return query_offsets(list, kProbeTimeoutMillis);
        });
  }

  // Decodes the leading run of consecutive messages from one partition. Returns how many messages
  // it consumed.
  Result<size_t> consume_messages(std::span<const rd_kafka_message_t* const> messages,
                                  const kernel::BatchVisitor& visit) {
    const rd_kafka_message_t& first = *messages.front();
    PartitionProgress& partition = partitions_.at(first.partition);
    if (first.err != RD_KAFKA_RESP_ERR_NO_ERROR) {
      RETURN_IF_ERROR(on_error(first, partition));
      return 1;
    }
    lines_.clear();
    messages_.clear();
    for (const rd_kafka_message_t* message : messages) {
      const bool is_consecutive =
          message->err == RD_KAFKA_RESP_ERR_NO_ERROR && message->partition == first.partition &&
          message->offset == first.offset + static_cast<int64_t>(lines_.size());
      const bool is_row = message->len > 0 || table_.is_changelog || decoder_->is_verbatim();
      if (!is_consecutive || !is_row || partition.is_finished()) {
        break;
      }
      lines_.emplace_back(static_cast<const char*>(message->payload), message->len);
      if (decoder_->needs_metadata()) {
        messages_.push_back(metadata_of(*message));
      }
      partition.next_offset = message->offset + 1;
      bytes_since_probe_ += std::max(message->len, kCountedBytesPerMessageMin);
    }
    // After a pause of the whole topic, the other partitions are about to get messages too. If they
    // stayed idle, the first one would advance the watermark alone, and make their rows late.
    if (is_partition_idle(partition) && is_idle()) {
      for (auto& [id, other] : partitions_) {
        other.idle_since = Clock::now();
      }
    }
    partition.idle_since = Clock::now();
    partition.is_at_end = false;
    // Skip the first message if it yields no row. That happens past the stop offset, and for a
    // tombstone in a table of JSON that is not a changelog.
    if (lines_.empty()) {
      partition.next_offset = std::max(partition.next_offset, first.offset + 1);
      return 1;
    }
    record_send_time(time_of(first));
    RETURN_IF_ERROR(decoder_->push(
        lines_, topic_of(table_) + "[" + std::to_string(first.partition) + "]",
        static_cast<uint64_t>(first.offset),
        [&](kernel::Batch& rows) {
          for (const Time time : rows.times(table_.columns.size())) {
            partition.watermark = std::max(partition.watermark, time);
          }
          return visit(rows);
        },
        messages_));
    return lines_.size();
  }

  Status on_error(const rd_kafka_message_t& message, PartitionProgress& partition) const {
    switch (message.err) {
      case RD_KAFKA_RESP_ERR__PARTITION_EOF:
        // Advance to the end offset, past any transaction markers that follow the last message.
        partition.next_offset = std::max(partition.next_offset, message.offset);
        partition.is_at_end = true;
        return Status::success();
      case RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET:
      case RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE:
        return out_of_range_error(message.partition, partition.next_offset);
      default: return kafka_error(table_, message.err, rd_kafka_message_errstr(&message));
    }
  }

  // This librdkafka does not report the id of a topic, so only the offsets show that it is new.
  Status out_of_range_error(int32_t id, int64_t offset) const {
    const auto ends = query_offsets(make_offset_list(topic_of(table_), {{id, RD_KAFKA_OFFSET_END}}),
                                    kTimeoutMillis);
    RETURN_IF_ERROR(ends);
    const std::string name = topic_of(table_) + "[" + std::to_string(id) + "]";
    if (offset > ends->at(id)) {
      return {Code::kNotFound,
              str_format("table {}: the job has read {} up to offset {}, but it ends at {}. The "
                         "topic was created again, or has lost messages",
                         table_.name, name, offset, ends->at(id))};
    }
    return {Code::kNotFound, str_format("table {}: the broker has deleted messages of {} that were "
                                        "not read yet, from offset {} on",
                                        table_.name, name, offset)};
  }

  kernel::Engine& engine_;
  const kernel::ConnectorTable table_;
  const ClientHandle client_;
  const TopicHandle topic_;
  const QueueHandle queue_;             // receives the messages of all partitions
  std::optional<ConsumerGroup> group_;  // set if there is a setting group.id
  ReaderAssignment assignment_;
  bool is_resumed_ = false;
  bool has_start_offset_ = false;  // the option `start` has found an offset in some partition
  std::map<int32_t, PartitionProgress> partitions_;
  std::unique_ptr<RowDecoder> decoder_;  // null until the first read()
  std::vector<std::string_view> lines_;
  std::vector<MessageMetadata> messages_;  // metadata for lines_
  std::chrono::seconds idle_timeout_ = {};
  bool is_bounded_ = false;
  bool is_topic_missing_ = false;        // the brokers do not know the topic
  Clock::time_point next_discovery_at_;  // when to look for new partitions
  size_t bytes_since_probe_ = 0;
  Clock::time_point probe_sent_at_;                   // when the last probe was sent
  Clock::time_point probe_succeeded_at_;              // when the last successful probe was sent
  Clock::time_point probe_failed_at_ = Clock::now();  // when a probe last failed
  uint64_t restored_skipped_count_ = 0;               // lines skipped before the restart
  Time probe_sent_time_ = 0;                          // probe_sent_at_ by the wall clock
  Offsets probed_ends_;                               // the result of the last successful probe
  Time probed_ends_at_ = kernel::kBeginOfTime;
  // Declared last, because its thread uses the other members.
  std::future<Result<Offsets>> probe_result_;
};

Result<std::unique_ptr<KafkaSource>> open_topic(kernel::Engine& engine,
                                                const kernel::ConnectorTable& table) {
  auto client = connect(table, RD_KAFKA_CONSUMER,
                        {{"enable.partition.eof", "true"},
                         {"auto.offset.reset", "error"},
                         {"isolation.level", "read_committed"}});
  RETURN_IF_ERROR(client);
  auto source = std::make_unique<KafkaSource>(engine, table, std::move(*client));
  RETURN_IF_ERROR(source->open());
  return source;
}

}  // namespace

Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                            const kernel::ConnectorTable& table) {
  auto source = open_topic(engine, table);
  RETURN_IF_ERROR(source);
  return std::unique_ptr<Source>(std::move(*source));
}

Result<std::map<int32_t, int64_t>> find_start_offsets(kernel::Engine& engine,
                                                      const kernel::ConnectorTable& table) {
  const auto source = open_topic(engine, table);
  RETURN_IF_ERROR(source);
  RETURN_IF_ERROR((*source)->check_start());
  return (*source)->next_offsets();
}

}  // namespace quorate::stream::kafka
