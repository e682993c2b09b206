// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/redis_source.h"

#include <algorithm>
#include <chrono>
#include <deque>
#include <thread>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/decoder.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/table_query.h"

namespace quorate::stream {
namespace {

// A stream without new entries is polled at this interval.
constexpr auto kStreamPollInterval = std::chrono::milliseconds(20);

// This script returns the stream's counters and the entries in a range of IDs. It reads both
// atomically; otherwise an XTRIM between the two reads could be mistaken for lost entries.
constexpr const char* kReadScript = R"lua(-- quorate stream job
if redis.call('EXISTS', KEYS[1]) == 0 then return {0, 0, '0-0', {}, 0} end
local info = {}
for _, reply in ipairs({redis.call('XINFO', 'STREAM', KEYS[1]),
                        redis.call('KV.GET', KEYS[1], 'NOVALUE')}) do
  for i = 1, #reply, 2 do info[reply[i]] = reply[i + 1] end
end
return {info['entries-added'], info['length'], info['last-generated-id'],
        redis.call('XRANGE', KEYS[1], '(' .. ARGV[1], ARGV[2], 'COUNT', ARGV[3]), info['created']}
)lua";

struct StreamPage {
  uint64_t entries_added = 0;  // entries that were ever added to the stream
  uint64_t length = 0;         // entries that it has now
  std::string last_id;
  std::vector<Reply> entries;    // each is an id and a list of fields and values
  uint64_t create_revision = 0;  // the revision that created the key; 0 if it is missing
};

// Converts a field of a Redis stream entry to JSON, for a column of the SQL type `type`. The text
// is quoted as a JSON string, unless it is already valid JSON and the column is not a text column.
std::string json_of_field(const std::string& text, const std::string& type) {
  std::deque<std::string> unescaped;
  JsonScanner scanner(text, unescaped);
  const bool is_json = type != "VARCHAR" && !type.starts_with("ENUM") && !text.empty() &&
                       scanner.skip_value() && scanner.is_at_end();
  if (is_json) {
    return text;
  }
  return json_string(text);
}

class RedisStreamSource final : public Source {
 public:
  RedisStreamSource(Client& client, kernel::Engine& engine, kernel::ConnectorTable table)
      : client_(client), engine_(engine), table_(std::move(table)), key_(name_in_cluster(table_)) {
    for (const kernel::ColumnSpec& column : without_computed(table_).columns) {
      column_names_.push_back(column.name);
      column_types_.push_back(column.type);
    }
  }

  // Sets the position for a job without a checkpoint.
  Status open() {
    const auto page = fetch(1);
    RETURN_IF_ERROR(page);
    const bool is_at_end = option(table_, "start") == "latest";
    last_id_ = is_at_end ? page->last_id : "0-0";
    create_revision_ = page->create_revision;
    entries_read_ = is_at_end ? page->entries_added : page->entries_added - page->length;
    starts_at_oldest_ = !is_at_end;
    if (option(table_, "stop") == "latest") {
      stop_count_ = page->entries_added;
      stop_id_ = page->last_id;
    }
    return Status::success();
  }

  Result<bool> read(const kernel::BatchVisitor& visit) override {
    if (!decoder_) {  // the used columns are only known once all queries are planned
      auto decoder = RowDecoder::make(engine_, table_, "", saved_watermark());
      RETURN_IF_ERROR(decoder);
      decoder_ = std::move(*decoder);
    }
    if (entries_read_ >= stop_count_) {
      return false;
    }
    std::this_thread::sleep_until(ready_at_);
    const kernel::Time requested_at = clock_time();
    const auto page = fetch_next();
    RETURN_IF_ERROR(page);
    if (page->entries.empty()) {
      caught_up_at_ = requested_at;
    }
    lag_ = page->entries_added - entries_read_ - page->entries.size();
    ready_at_ = std::chrono::steady_clock::now() + kStreamPollInterval * (lag_ == 0 ? 1 : 0);
    if (!page->entries.empty()) {
      RETURN_IF_ERROR(decode(page->entries, visit));
    }
    return true;
  }

  bool is_ready() const override { return std::chrono::steady_clock::now() >= ready_at_; }
  uint64_t lag() const override { return lag_; }
  kernel::Time caught_up_at() const override { return caught_up_at_; }
  std::vector<std::string> missing_columns() const override {
    if (!decoder_) {
      return {};
    }
    return decoder_->missing_columns();
  }
  std::vector<SkippedLine> take_skipped() override { return std::exchange(skipped_entries_, {}); }
  uint64_t skipped_count() const override {
    return restored_skipped_count_ + (decoder_ ? decoder_->skipped_lines() : 0);
  }

  Result<std::string> position() const override {
    std::string bytes;
    Writer writer(bytes);
    writer.bytes(last_id_);
    writer.varint(entries_read_);
    writer.varint(stop_count_);
    writer.bytes(stop_id_);
    writer.varint(skipped_count());
    writer.varint(create_revision_);
    return bytes;
  }

  Status resume(std::string_view position) override {
    Reader reader(position);
    last_id_ = reader.bytes();
    entries_read_ = reader.varint();
    stop_count_ = reader.varint();
    stop_id_ = reader.bytes();
    starts_at_oldest_ = false;
    restored_skipped_count_ = reader.varint();
    // Early builds did not save it.
    create_revision_ = reader.remaining() > 0 ? reader.varint() : 0;
    if (!reader.done()) {
      return Status(Code::kCorrupted, "the saved position in a stream is damaged");
    }
    return Status::success();
  }

 private:
  Result<StreamPage> fetch(uint64_t count) const {
    auto reply =
        client_
            .read({"EVAL_RO", kReadScript, "1", key_, last_id_, stop_id_, std::to_string(count)}, 3)
            .wait();
    if (!reply.ok()) {
      return reply.status().with_message(
          str_format("the stream {}: {}", key_, reply.status().message()));
    }
    std::vector<Reply>& parts = reply->items;
    if (parts.size() != 5) {
      return Status(Code::kCorrupted, str_format("the stream {}: unexpected response", key_));
    }
    return StreamPage{static_cast<uint64_t>(parts[0].integer),
                      static_cast<uint64_t>(parts[1].integer), std::move(parts[2].text),
                      std::move(parts[3].items), static_cast<uint64_t>(parts[4].integer)};
  }

  // Fetches the next entries. Fails if any entry that the job has not read yet was removed from the
  // stream.
  Result<StreamPage> fetch_next() {
    uint64_t count = std::min<uint64_t>(page_size_, rows_max());
    auto page = fetch(count);
    while (page.status().code() == Code::kTooLarge && count > 1) {
      page_size_ = count /= 2;
      page = fetch(count);
    }
    RETURN_IF_ERROR(page);
    // A new job starts at the oldest entry that exists now. Entries that were trimmed since open()
    // do not count as lost.
    if (std::exchange(starts_at_oldest_, false)) {
      entries_read_ = page->entries_added - page->length;
    }
    const uint64_t fetched_count = page->entries.size();
    if ((create_revision_ != 0 && page->create_revision != create_revision_) ||
        page->entries_added < entries_read_ + fetched_count ||
        page->length < page->entries_added - entries_read_ ||
        (fetched_count < count &&
         entries_read_ + fetched_count < std::min(page->entries_added, stop_count_))) {
      return Status(
          Code::kNotFound,
          str_format(
              "entries of the stream {} after {} were trimmed or deleted before the job read them, "
              "or the stream was replaced. To accept the loss, empty the sinks, and submit the "
              "script under a new name, without --from. The new job reads the remaining entries. "
              "If a sink is a Kafka topic with a key, use a new topic. With `quorate stream run`, "
              "use new sinks and a new checkpoint directory",
              key_, last_id_));
    }
    create_revision_ = page->create_revision;
    return page;
  }

  Status decode(const std::vector<Reply>& entries, const kernel::BatchVisitor& visit) {
    std::vector<std::string> objects;
    std::vector<MessageMetadata> messages;
    for (const Reply& entry : entries) {
      const std::string_view id = entry.items.at(0).text;
      objects.push_back(entry_to_json(entry.items.at(1).items));
      MessageMetadata& message = messages.emplace_back();
      message.key = id;
      message.offset = static_cast<int64_t>(entries_read_++);
      if (int64_t millis = 0; parse_whole_number(id.substr(0, id.find('-')), millis) &&
                              millis < kernel::kEndOfTime / 1'000) {
        message.time = millis * 1'000;
      }
    }
    record_send_time(messages.front().time);
    last_id_ = entries.back().items[0].text;
    const std::vector<std::string_view> lines(objects.begin(), objects.end());
    const Status status = decoder_->push(lines, key_, 0, visit, messages);
    for (SkippedLine& skipped : decoder_->take_skipped()) {
      skipped.location = with_entry_id(skipped.location, escape_if_binary(key_), messages);
      skipped_entries_.push_back(std::move(skipped));
    }
    if (!status.ok()) {
      return status.with_message(with_entry_id(status.message(), key_, messages));
    }
    return status;
  }

  // Errors from parsing a row name its stream entry as KEY:OFFSET, but Redis can look up an entry
  // only by its ID. If `text` begins with such a reference, this replaces the offset with the ID.
  static std::string with_entry_id(std::string text, const std::string& key,
                                   const std::vector<MessageMetadata>& messages) {
    const size_t begin = key.size() + 1;
    const size_t size = text.find(':', begin) - begin;
    uint64_t offset = 0;
    if (!text.starts_with(key + ":") ||
        !parse_whole_number(std::string_view(text).substr(begin, size), offset)) {
      return text;
    }
    offset -= static_cast<uint64_t>(messages.front().offset);
    if (offset < messages.size()) {
      return text.replace(begin, size, *messages[offset].key);
    }
    return text;
  }

  // Converts a stream entry to a JSON object. Fields that match no column of the table are skipped,
  // so binary data in such a field causes no error.
  [[nodiscard]] std::string entry_to_json(const std::vector<Reply>& fields) const {
    std::string object = "{";
    for (size_t i = 0; i + 1 < fields.size(); i += 2) {
      if (const size_t column = find_name(fields[i].text, column_names_).index;
          column != ColumnMatch::kNone) {
        if (object.size() != 1) {
          object += ",";
        }
        object += json_string(fields[i].text) + ":" +
                  json_of_field(fields[i + 1].text, column_types_[column]);
      }
    }
    return object + "}";
  }

  Client& client_;
  kernel::Engine& engine_;
  const kernel::ConnectorTable table_;
  const std::string key_;
  std::vector<std::string> column_names_;  // the names of the columns that are read
  std::vector<std::string> column_types_;
  std::unique_ptr<RowDecoder> decoder_;
  std::vector<SkippedLine> skipped_entries_;
  std::string last_id_ = "0-0";
  uint64_t create_revision_ = 0;      // identifies the stream; 0 until it exists
  uint64_t entries_read_ = 0;         // number of entries ever added, up to last_id_
  uint64_t stop_count_ = UINT64_MAX;  // the value of entries_read_ at which the source ends
  std::string stop_id_ = "+";         // the id of the last entry before stop_count_
  bool starts_at_oldest_ = false;     // the first read() begins with the oldest entry
  // Entries per request; lowered if they are too large.
  uint64_t page_size_ = kernel::kBatchRowsMax;
  uint64_t lag_ = 0;
  kernel::Time caught_up_at_ = kernel::kBeginOfTime;
  uint64_t restored_skipped_count_ = 0;  // entries skipped before the restart
  std::chrono::steady_clock::time_point ready_at_;
};

}  // namespace

Result<std::unique_ptr<Source>> open_redis_source(Client& client, kernel::Engine& engine,
                                                  const kernel::ConnectorTable& table) {
  auto source = std::make_unique<RedisStreamSource>(client, engine, table);
  RETURN_IF_ERROR(source->open());
  return std::unique_ptr<Source>(std::move(source));
}

}  // namespace quorate::stream
