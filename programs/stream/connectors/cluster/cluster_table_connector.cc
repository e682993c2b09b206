// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/cluster_table_connector.h"

#include <chrono>
#include <map>
#include <optional>
#include <random>
#include <span>
#include <thread>
#include <utility>

#include "base/codec.h"
#include "base/format.h"
#include "base/text.h"
#include "clients/cpp/reply.h"
#include "programs/stream/connectors/cluster/queue_reader_lock.h"
#include "programs/stream/connectors/cluster/queue_source.h"
#include "programs/stream/connectors/cluster/redis_source.h"
#include "programs/stream/connectors/csv.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream {
namespace {

using Clock = std::chrono::steady_clock;

// This many writes are sent before waiting for their responses, so that Raft can batch them.
constexpr size_t kWritesInFlightMax = 4'096;
// Limits the keys per request, since each value in the response may be large.
constexpr size_t kLookupKeysPerRequest = 256;
constexpr auto kPauseWhileFull = std::chrono::milliseconds(100);
// If writes are rejected for this long because the keyspace is full, the job's process fails and is
// restarted. That makes the reason for the stall visible in the job's status.
constexpr auto kKeyspaceFullTimeout = std::chrono::seconds(5);

// Returns true if a write was rejected because the keyspace or queue has reached its quota, or
// because a node is short of memory.
bool is_capacity_error(Code code) {
  return code == Code::kResourceExhausted || code == Code::kQuotaExceeded;
}

template <class T>
Status status_of(const Result<T>& result) {
  return result.status();
}

// A transaction reports success even if one of its commands fails, so the results of the commands
// must be checked too.
Status status_of(const Result<TxnResult>& result) {
  for (size_t i = 0; result.ok() && i < result->answers.size(); ++i) {
    if (result->answers[i].kind == Reply::Kind::kError) {
      return wire::status_of_error(result->answers[i].text);
    }
  }
  return result.status();
}

// Sends all items with `send` and waits for the responses. Items that are rejected because the
// destination is full are retried until `timeout`, which slows the job down instead of failing it.
template <class Item, class Send>
Status send_items(std::vector<Item> items, const Send& send, Clock::duration timeout) {
  const auto begin = Clock::now();
  while (!items.empty()) {
    std::vector<decltype(send(items.front()))> calls;
    for (const Item& item : items) {
      calls.push_back(send(item));
    }
    std::vector<Item> rejected;
    Status rejection;
    Status status;
    for (size_t i = 0; i < calls.size(); ++i) {
      const Status result = status_of(calls[i].wait());
      if (is_capacity_error(result.code())) {
        rejection = result;
        rejected.push_back(std::move(items[i]));
      } else {
        if (status.ok()) {
          status = map_fence_error(result);
        }
      }
    }
    RETURN_IF_ERROR(status);
    items = std::move(rejected);
    if (!items.empty()) {
      if (Clock::now() - begin >= timeout) {
        return Status(Code::kQuotaExceeded, rejection.message());
      }
      std::this_thread::sleep_for(kPauseWhileFull);
    }
  }
  return Status::success();
}

// Splits a sink's buffered output, which is already formatted as text, into its rows.
std::vector<std::string_view> split_rows(std::string_view text, LineFormat format) {
  std::vector<std::string_view> rows;
  if (format == LineFormat::kFramed) {
    for (Reader reader(text); reader.remaining() > 0;) {
      rows.push_back(reader.bytes());
    }
    return rows;
  }
  for (size_t begin = 0; begin < text.size();) {
    const size_t end =
        format == LineFormat::kCsv ? end_of_csv_row(text, begin) : text.find('\n', begin);
    rows.push_back(text.substr(begin, end - begin));
    begin = end + 1;
  }
  return rows;
}

// RedisKeySink writes each row as a Redis string, a hash or a member of a sorted set. Each
// checkpoint holds only the last row for each key or member, so writing its rows again after a
// restart gives the same result.
class RedisKeySink final : public Sink {
 public:
  enum class Type : uint8_t { kString, kHash, kSortedSet };
  // `encoder` converts a row to a list of strings: the key, the member (for a sorted set), and the
  // values. Members and values start with a marker byte, which distinguishes the empty string from
  // NULL. A row whose values are all NULL is a deletion. For a hash, each value is preceded by its
  // field name, because a row saved in a checkpoint may be written after the job has resumed with
  // different columns.
  struct RowEncoding {
    Type type = Type::kString;
    kernel::FilterProjectChain encoder = {};
    Duration ttl = {};
    std::string prefix = {};  // the job has claimed only the keys with this prefix
  };

  RedisKeySink(Client& client, const Fence& fence, std::string table, RowEncoding encoding)
      : client_(client), fence_(fence), table_(std::move(table)), encoding_(std::move(encoding)) {}

  Status push(size_t, Batch& batch) override {
    return encoding_.encoder.push(batch, [this](Batch& rows) { return add(rows); });
  }

  Status flush() override {
    if (is_buffering_ || rows_.empty()) {
      return Status::success();
    }
    const auto sealed = seal();
    RETURN_IF_ERROR(sealed);
    return commit(*sealed);
  }

  void buffer_until_checkpoint() override { is_buffering_ = true; }
  size_t buffered_bytes() const override { return bytes_; }

  Result<std::string> seal() override {
    std::string sealed;
    Writer writer(sealed);
    for (const auto& [name, values] : rows_) {
      writer.bytes(name);
      writer.bytes(values);
    }
    rows_.clear();
    bytes_ = 0;
    return sealed;
  }

  Status append_sealed(std::string_view sealed) override {
    for (Reader reader(sealed); reader.remaining() > 0;) {
      const std::string_view name = reader.bytes();
      buffer_row(std::string(name), std::string(reader.bytes()));
    }
    return Status::success();
  }

  Status commit(std::string_view sealed) override {
    std::vector<Row> rows;
    for (Reader reader(sealed); reader.remaining() > 0;) {
      const std::string_view name = reader.bytes();
      rows.emplace_back(name, reader.bytes());
      if (rows.size() == kWritesInFlightMax) {
        RETURN_IF_ERROR(write(std::exchange(rows, {})));
      }
    }
    return write(std::move(rows));
  }

 private:
  // A row's identity (its key, plus the member for a sorted set) and its values. Both are sequences
  // of length-prefixed strings.
  using Row = std::pair<std::string_view, std::string_view>;

  Status add(Batch& texts) {
    std::vector<std::pair<std::string, std::string>> rows(texts.rows());
    const size_t identity_columns = encoding_.type == Type::kSortedSet ? 2 : 1;
    bool has_identity = true;
    for (size_t column = 0; column < texts.columns(); ++column) {
      auto row = rows.begin();
      texts.for_each_text(column, [&](std::string_view text) {
        has_identity = has_identity && (column >= identity_columns || !text.empty());
        Writer(column < identity_columns ? row->first : row->second).bytes(text);
        ++row;
      });
    }
    if (!has_identity) {
      return Status(Code::kInvalidArgument,
                    str_format("the key of a row is NULL or empty{}. Exclude such rows with WHERE",
                               identity_columns == 1 ? "" : ", or its member is NULL"));
    }
    for (auto& [name, values] : rows) {
      if (!Reader(name).bytes().starts_with(encoding_.prefix)) {
        return Status(Code::kInvalidArgument,
                      str_format("each key must begin with {}, the prefix in the option 'key'",
                                 sql_literal(encoding_.prefix)));
      }
      buffer_row(std::move(name), std::move(values));
    }
    return Status::success();
  }

  void buffer_row(std::string name, std::string values) {
    bytes_ += name.size() + values.size();
    rows_.insert_or_assign(std::move(name), std::move(values));
  }

  [[nodiscard]] WriteOptions write_options() const {
    if (fence_.token == 0) {
      return {};
    }
    return {.fence = fence_};
  }

  Pending<Reply> write_string(const Row& row) const {
    const std::string key(Reader(row.first).bytes());
    const std::string_view value = Reader(row.second).bytes();
    if (value.empty()) {
      return client_.write({"DEL", key}, 1, write_options());
    }
    std::vector<std::string> command = {"SET", key, std::string(value.substr(1))};
    if (encoding_.ttl != Duration()) {
      command.insert(command.end(), {"PX", std::to_string(encoding_.ttl.millis())});
    }
    return client_.write(command, 1, write_options());
  }

  // Replaces the whole hash atomically, so that no reader sees a mix of old and new fields.
  Pending<TxnResult> write_hash(const Row& row) const {
    const std::string key(Reader(row.first).bytes());
    Txn::Command hset_command = {"HSET", key};
    for (Reader values(row.second); values.remaining() > 0;) {
      const std::string field(values.bytes());
      if (const std::string_view value = values.bytes(); !value.empty()) {
        hset_command.insert(hset_command.end(), {field, std::string(value.substr(1))});
      }
    }
    Txn txn;
    txn.then.push_back({"DEL", key});
    if (hset_command.size() > 2) {
      txn.then.push_back(std::move(hset_command));
    }
    if (encoding_.ttl != Duration()) {
      txn.then.push_back({"PEXPIRE", key, std::to_string(encoding_.ttl.millis())});
    }
    return client_.txn(txn, write_options());
  }

  Pending<Reply> write_member(const Row& row) const {
    Reader name(row.first);
    const std::string key(name.bytes());
    const std::string member(name.bytes().substr(1));
    const std::string_view score = Reader(row.second).bytes();
    if (score.empty()) {
      return client_.write({"ZREM", key, member}, 1, write_options());
    }
    return client_.write({"ZADD", key, std::string(score.substr(1)), member}, 1, write_options());
  }

  // Writes the rows, and retries while the keyspace is full. A job on a worker gives up after
  // kKeyspaceFullTimeout, is restarted, and writes the rows again. A local job (no fence)
  // would not be restarted, so it retries forever.
  Status write(std::vector<Row> rows) {
    const auto send_with = [&](auto function) {
      return send_items(
          std::move(rows), [&](const Row& row) { return (this->*function)(row); },
          fence_.token == 0 ? Clock::duration::max() : Clock::duration(kKeyspaceFullTimeout));
    };
    Status status;
    if (encoding_.type == Type::kString) {
      status = send_with(&RedisKeySink::write_string);
    } else if (encoding_.type == Type::kHash) {
      status = send_with(&RedisKeySink::write_hash);
    } else {
      status = send_with(&RedisKeySink::write_member);
    }
    if (status.code() == Code::kQuotaExceeded) {
      return status.with_message(
          str_format("the keyspace of table {} is full: {}. The job continues when there is room",
                     table_, status.message()));
    }
    return status;
  }

  Client& client_;
  const Fence fence_;
  const std::string table_;
  const RowEncoding encoding_;
  std::map<std::string, std::string> rows_;  // the rows buffered since the last checkpoint
  size_t bytes_ = 0;
  bool is_buffering_ = false;
};

// Returns SQL that casts the score to DOUBLE, as a sorted set stores it. The SQL fails for NaN, and
// for integers and decimals from 2^53 on, which could be rounded. NaN must be caught before the row
// is checkpointed: ZADD rejects it, so the saved row would fail the job again after every restart.
std::string exact_score(const std::string& score) {
  return str_format(
      "CASE WHEN isnan({}::DOUBLE) THEN error('a score must not be NaN') WHEN abs({}::DOUBLE) >= "
      "9007199254740992 AND typeof({}) NOT IN ('DOUBLE', 'FLOAT') THEN error('the score ' || {} || "
      "' is too large to be stored exactly') ELSE {}::DOUBLE END",
      score, score, score, score, score);
}

// Returns the SELECT list that converts a row to the strings that RedisKeySink writes (see
// RowEncoding::encoder). Also sets `encoding.type` to the Redis type that the table's connector
// writes.
std::string encoding_select_list(const kernel::ConnectorTable& table,
                                 const std::vector<kernel::ColumnSpec>& columns,
                                 RedisKeySink::RowEncoding& encoding) {
  const auto tag_not_null = [](const std::string& value) {
    return ", '=' || (" + value + ")::VARCHAR";
  };
  const auto unless_deleted = [&](const std::string& value) {
    return tag_not_null(
        columns.back().is_retraction_flag
            ? str_format("CASE WHEN NOT {} THEN {} END", kernel::kDeletedColumn, value)
            : value);
  };
  const std::string connector = option(table, "connector");
  if (connector == "sorted_set") {
    encoding.type = RedisKeySink::Type::kSortedSet;
    const SortedSetExpressions set = sorted_set_expressions(table);
    return set.key + tag_not_null(set.member) + unless_deleted(exact_score(set.score));
  }
  std::string list = "(" + key_expression(table) + ")::VARCHAR";
  if (connector == "keys") {
    return list + tag_not_null(value_expression(table, columns));
  }
  encoding.type = RedisKeySink::Type::kHash;
  for (const kernel::ColumnSpec& column : table.columns) {
    list += ", " + sql_literal(column.name) + unless_deleted(field_text(column));
  }
  return list;
}

// Fails if the keyspace of a sorted set evicts keys. After an eviction, later writes would recreate
// the set with only the changed members, so it would be silently incomplete. Strings and hashes
// need no such check, because an evicted one is simply missing.
Status check_no_eviction(Client& client, const kernel::ConnectorTable& table) {
  const auto policy = client.read({"CONFIG", "GET", "maxmemory-policy"}).wait();
  if (policy.ok() && !policy->items.empty() && policy->items.back().text.starts_with("allkeys")) {
    return Status(Code::kInvalidArgument,
                  str_format("table {}: its keyspace evicts keys, so the sorted set could lose "
                             "members. Set the option 'keyspace' to a keyspace without eviction",
                             table.name));
  }
  if (policy.status().code() != Code::kPermissionDenied) {
    return policy.status();
  }
  return Status::success();
}

Result<std::unique_ptr<Sink>> open_key_sink(Client& client, const Fence& fence,
                                            kernel::Engine& engine,
                                            const kernel::ConnectorTable& table,
                                            const std::vector<kernel::ColumnSpec>& columns) {
  uint32_t seconds = 0;
  const std::string ttl = option(table, "ttl");
  if (!ttl.empty() && (!parse_whole_number(ttl, seconds) || seconds == 0)) {
    return Status(Code::kInvalidArgument,
                  str_format("table {}: the option ttl must be a number of seconds", table.name));
  }
  RedisKeySink::RowEncoding encoding{.ttl = Duration::seconds(seconds)};
  auto encoder = engine.compile(
      columns, str_format("SELECT {} FROM edge", encoding_select_list(table, columns, encoding)));
  RETURN_IF_ERROR(encoder);
  encoding.encoder = std::move(*encoder);
  if (columns.back().is_retraction_flag) {
    encoding.prefix = key_range_of(table).prefix;
    if (encoding.type == RedisKeySink::Type::kSortedSet) {
      RETURN_IF_ERROR(check_no_eviction(client, table));
    }
  }
  return std::unique_ptr<Sink>(
      std::make_unique<RedisKeySink>(client, fence, table.name, std::move(encoding)));
}

constexpr uint64_t kSequencesPerWriter = 1 << 24;
constexpr uint64_t kSequencesPerBlock = 4'096;
constexpr size_t kBatchBytes = 1 << 20;
// How long the sink relies on a queue to deduplicate resent rows. The queue remembers the sequence
// numbers of each sender (its "writer name") for seven days; one day is subtracted as a margin for
// clock skew.
constexpr kernel::Time kQueueRetention = kernel::Time{6} * 86'400 * 1'000'000;

// Output rows get consecutive sequence numbers ("places"), by which the destination drops resent
// rows. Returns a random first number for this process, so that its rows are not mistaken for
// duplicates of another process's rows.
uint64_t random_first_sequence() {
  std::random_device random;
  return ((uint64_t{random()} << 32) + random()) / kSequencesPerWriter * kSequencesPerWriter;
}

// Returns the index after the last row of the batch that starts at rows[begin]. `sequence` is the
// sequence number of that first row. A batch stays within one block of kSequencesPerBlock sequence
// numbers, because the next block may go to another partition of the queue (see QueueWriter).
size_t end_of_batch(const std::vector<std::string_view>& rows, size_t begin, uint64_t sequence) {
  const uint64_t rows_max = kSequencesPerBlock - sequence % kSequencesPerBlock;
  size_t end = begin;
  for (size_t bytes = 0; end < rows.size() && end - begin < rows_max && bytes < kBatchBytes;
       ++end) {
    bytes += rows[end].size();
  }
  return end;
}

// Sends rows to a queue. Each row has a sequence number, its "place". For a week, the queue uses
// these numbers to drop duplicates (QUEUE.APPEND). So a restarted job may resend the rows of a
// checkpoint, and an old process of the job that is still running does no harm.
//
//   place:  0 ...        4,096 ...     8,192 ...          262,144 ...
//   slot:   0            1             2                  0
//
// The queue puts all rows with the same writer name into one partition. To spread the rows over the
// partitions, this class rotates through 64 writer names ("slots"), switching every 4,096 rows. The
// name depends only on the sequence number, so a resent row reaches the partition that can
// deduplicate it.
class QueueWriter {
 public:
  QueueWriter(Client& client, std::string queue, LineFormat format)
      : client_(client), queue_(std::move(queue)), format_(format) {}

  // Sends rows without deduplication. After a failure, some may be delivered twice.
  Status send(std::string_view text) const {
    const std::vector<std::string_view> rows = split_rows(text, format_);
    for (size_t begin = 0; begin < rows.size(); begin += kWritesInFlightMax) {
      std::vector<std::vector<std::string>> commands;
      for (size_t row = begin; row < std::min(rows.size(), begin + kWritesInFlightMax); ++row) {
        commands.push_back({"QUEUE.PRODUCE", queue_, std::string(rows[row])});
      }
      RETURN_IF_ERROR(send_items(
          std::move(commands),
          [this](const std::vector<std::string>& args) { return client_.write(args); },
          Clock::duration::max()));
    }
    return Status::success();
  }

  Status put(uint64_t sequence, std::string_view text) const {
    const std::vector<std::string_view> rows = split_rows(text, format_);
    for (size_t begin = 0; begin < rows.size();) {
      const size_t end = end_of_batch(rows, begin, sequence + begin);
      RETURN_IF_ERROR(append(rows, begin, end, sequence + begin));
      begin = end;
    }
    return Status::success();
  }

 private:
  static constexpr uint64_t kWriterSlots = 64;

  static std::string writer_id_of(uint64_t sequence) {
    return "stream/" + std::to_string(sequence / kSequencesPerWriter) + "/" +
           std::to_string(sequence / kSequencesPerBlock % kWriterSlots);
  }

  // Appends the rows [begin, end). If the queue has no room for all of them, they are sent one by
  // one.
  Status append(const std::vector<std::string_view>& rows, size_t begin, size_t end,
                uint64_t sequence) const {
    const auto from = rows.begin() + static_cast<std::ptrdiff_t>(begin);
    std::vector<std::string> args = {"QUEUE.APPEND", queue_, writer_id_of(sequence),
                                     std::to_string(sequence % kSequencesPerWriter + 1)};
    args.insert(args.end(), from, rows.begin() + static_cast<std::ptrdiff_t>(end));
    Status status = client_.write(args).wait().status();
    while (is_capacity_error(status.code()) && end - begin == 1) {
      std::this_thread::sleep_for(kPauseWhileFull);
      status = client_.write(args).wait().status();
    }
    if (!is_capacity_error(status.code())) {
      return status;
    }
    for (size_t row = begin; row < end; ++row) {
      RETURN_IF_ERROR(append(rows, row, row + 1, sequence + row - begin));
    }
    return Status::success();
  }

  Client& client_;
  const std::string queue_;
  const LineFormat format_;
};

Result<std::unique_ptr<Sink>> open_queue_sink(Client& client, kernel::Engine& engine,
                                              const kernel::ConnectorTable& table,
                                              const std::vector<kernel::ColumnSpec>& columns) {
  const LineFormat format =
      has_verbatim_format(table) ? LineFormat::kFramed : line_format_of(table, false);
  const QueueWriter writer(client, name_in_cluster(table), format);
  return make_line_sink(
      engine, columns, format,
      {.write = [writer](std::string_view text) { return writer.send(text); },
       .put = [writer](uint64_t sequence,
                       std::string_view text) { return writer.put(sequence, text); },
       .start_position = random_first_sequence(),
       .count_positions =
           [format](std::string_view text) { return split_rows(text, format).size(); },
       .dedup_retention = kQueueRetention});
}

// The next two Lua scripts deduplicate appends to a Redis stream. Rows are numbered, and a "writer"
// is one range of these numbers (see RedisStreamWriter). The scripts keep one counter per writer in
// the hash KEYS[2]. Each value has the sequence number of the writer's next row, followed by the
// time at which the counter was created.
//
// This script creates the counter ARGV[1] with the initial value ARGV[2], unless it exists. Every
// restart of a job adds a counter, so the oldest is deleted once the hash has 1,000 of them.
constexpr const char* kCreateCounterScript = R"lua(-- quorate stream job
if redis.call('HEXISTS', KEYS[2], ARGV[1]) == 1 then return 0 end
if redis.call('HLEN', KEYS[2]) >= 1000 then
  local all, oldest, since = redis.call('HGETALL', KEYS[2]), nil, math.huge
  for i = 1, #all, 2 do
    local created = tonumber(string.match(all[i + 1], ' (%d+)$')) or 0
    if created < since then oldest, since = all[i], created end
  end
  redis.call('HDEL', KEYS[2], oldest)
end
return redis.call('HSET', KEYS[2], ARGV[1], ARGV[2] .. ' ' .. redis.call('TIME')[1])
)lua";

// This script appends entries to a Redis stream without duplicates. For each writer (a range of row
// numbers), a counter in the hash KEYS[2] has the next expected sequence number. Entries with a
// lower number are skipped. ARGV has the writer, the first sequence number, the stream's MAXLEN,
// and then each entry as a JSON array.
//
// A failing script is not rolled back, so the counter is updated on errors too. It is also written
// before the first XADD, so that a worker without permission to write it fails before appending
// anything.
constexpr const char* kAppendScript = R"lua(-- quorate stream job
local counted, created = string.match(redis.call('HGET', KEYS[2], ARGV[1]) or '', '^(%d+)(.*)$')
local place, done = tonumber(ARGV[2]), tonumber(counted)
if not done or done < place then return redis.error_reply('ERR the counter is lost') end
local function count() redis.call('HSET', KEYS[2], ARGV[1], math.max(place, done) .. created) end
count()
for at = 4, #ARGV do
  local id = place < done or redis.pcall('XADD', KEYS[1], '*', unpack(cjson.decode(ARGV[at])))
  if type(id) == 'table' then count() return id end
  place = place + 1
end
count()
return ARGV[3] == '' or redis.call('XTRIM', KEYS[1], 'MAXLEN', ARGV[3])
)lua";

// Appends rows to a Redis stream exactly once. Each row has a sequence number (its "place"). Each
// range of kSequencesPerWriter numbers is called a "writer", and each process of the job starts in
// a range of its own. A separate Redis hash counts the appended rows of each writer. So a resent
// row is dropped, even if other programs append to the same stream.
//
// No fencing token is needed. A stale process can send only rows of a completed checkpoint, and the
// process that replaces it sends those rows with the same sequence numbers.
//
// A writer's counter is created before the first checkpoint with that writer's rows is stored. So a
// missing counter always means that it was deleted or evicted, never that nothing was written yet.
class RedisStreamWriter {
 public:
  RedisStreamWriter(Client& client, const kernel::ConnectorTable& table, std::string counters_key)
      : client_(client),
        key_(name_in_cluster(table)),
        counters_key_(std::move(counters_key)),
        length_max_(option(table, "maxlen")) {}

  // Creates the deduplication counters that put() will need for the rows in `text`. `sequence` is
  // the sequence number of the first row. REQUIRES: this process has written all of its earlier
  // rows.
  Status reserve(uint64_t sequence, std::string_view text) const {
    for (uint64_t rows_left = split_rows(text, LineFormat::kJson).size(); rows_left > 0;) {
      RETURN_IF_ERROR(send(script_command(kCreateCounterScript, sequence)));
      const uint64_t rows =
          std::min(rows_left, kSequencesPerWriter - sequence % kSequencesPerWriter);
      sequence += rows;
      rows_left -= rows;
    }
    return Status::success();
  }

  Status put(uint64_t sequence, std::string_view text) const {
    const std::vector<std::string_view> rows = split_rows(text, LineFormat::kJson);
    for (size_t row = 0; row < rows.size();) {
      const uint64_t first = sequence + row;
      std::vector<std::string> args = script_command(kAppendScript, first);
      args.push_back(length_max_);
      for (const size_t end = end_of_batch(rows, row, first); row < end; ++row) {
        args.emplace_back(rows[row]);
      }
      const Status status = send(args);
      if (!status.message().contains("the counter is lost")) {
        RETURN_IF_ERROR(status);
      } else {
        return lost_counter_error(first);
      }
    }
    return Status::success();
  }

 private:
  [[nodiscard]] std::vector<std::string> script_command(const char* script,
                                                        uint64_t sequence) const {
    return {"EVAL",
            script,
            "2",
            key_,
            counters_key_,
            std::to_string(sequence / kSequencesPerWriter),
            std::to_string(sequence % kSequencesPerWriter)};
  }

  Status send(const std::vector<std::string>& args) const {
    return send_items(
        std::vector{&args}, [this](const auto* command) { return client_.write(*command, 3); },
        Clock::duration::max());
  }

  [[nodiscard]] Status lost_counter_error(uint64_t sequence) const {
    const std::string set_command =
        str_format("HSET {} {}", counters_key_, sequence / kSequencesPerWriter);
    return Status(
        Code::kPreconditionFailed,
        str_format("the job cannot tell whether the stream {} has the rows of its last checkpoint, "
                   "because the deduplication counter was deleted or evicted. Before you resume "
                   "the job, run `{} {}` to write these rows, or `{} {}` to skip them",
                   key_, set_command, sequence % kSequencesPerWriter, set_command,
                   kSequencesPerWriter));
  }

  Client& client_;
  const std::string key_;
  const std::string counters_key_;
  const std::string length_max_;  // empty: no limit
};

// Returns the key of the hash with the stream's deduplication counters. It must be in the same hash
// slot as the stream, so it gets the same hash tag.
Result<std::string> counters_key_of(const std::string& stream) {
  const size_t open = stream.find('{');
  const size_t close = stream.find('}', open);
  if (close != std::string::npos && close > open + 1) {
    return stream + ":written";
  }
  if (stream.contains('}')) {
    return Status(Code::kInvalidArgument,
                  "a stream name may contain '}' only as part of a hash tag");
  }
  return "{" + stream + "}:written";
}

Result<std::unique_ptr<Sink>> open_redis_stream_sink(
    Client& client, kernel::Engine& engine, const kernel::ConnectorTable& table,
    const std::vector<kernel::ColumnSpec>& columns) {
  const auto counters_key = counters_key_of(name_in_cluster(table));
  RETURN_IF_ERROR(counters_key);
  const RedisStreamWriter writer(client, table, *counters_key);
  const uint64_t begin = random_first_sequence();
  return make_field_sink(
      engine, columns,
      {.write =
           [writer, next = begin](std::string_view text) mutable {
             const uint64_t sequence =
                 std::exchange(next, next + split_rows(text, LineFormat::kJson).size());
             RETURN_IF_ERROR(writer.reserve(sequence, text));
             return writer.put(sequence, text);
           },
       .put = [writer](uint64_t sequence,
                       std::string_view text) { return writer.put(sequence, text); },
       .reserve = [writer](uint64_t at, std::string_view text) { return writer.reserve(at, text); },
       .start_position = begin,
       .count_positions =
           [](std::string_view text) { return split_rows(text, LineFormat::kJson).size(); }});
}

}  // namespace

ClusterTableConnector::ClusterTableConnector(Client& client, const Assignment& assignment)
    : client_(client),
      options_(assignment.worker),
      assignment_(&assignment),
      fence_(fence_of(assignment)) {}

std::optional<JobAttempt> ClusterTableConnector::attempt() {
  if (assignment_ == nullptr) {
    return std::nullopt;
  }
  return JobAttempt{.name = fence_.lock + " " + std::to_string(fence_.token),
                    .submission = fence_.lock + " " + std::to_string(assignment_->submitted_at_ms),
                    .check_lease = [this] { return check_assignment(client_, *assignment_); }};
}

Status ClusterTableConnector::check_table_versions(const std::vector<kernel::Statement>& statements,
                                                   std::string_view saved, bool accepts_edits) {
  RETURN_IF_ERROR(version_guard_.open(statements, saved, accepts_edits));
  return version_guard_.publish();
}

std::string ClusterTableConnector::save_table_versions(const std::vector<std::string>& tables) {
  for (const std::string& table : tables) {
    version_guard_.choose_next_mark(table);
  }
  return version_guard_.save();
}

Result<std::unique_ptr<Sink>> ClusterTableConnector::open_sink(
    kernel::Engine& engine, const kernel::ConnectorTable& table,
    const std::vector<kernel::ColumnSpec>& columns) {
  if (option(table, "connector") == "queue") {
    return open_queue_sink(client_, engine, table, columns);
  }
  const auto client = client_of(option(table, "keyspace"));
  RETURN_IF_ERROR(client);
  if (const auto info = (*client)->read({"INFO", "persistence"}).wait();
      assignment_ != nullptr && info.ok() && info->text.contains("volatile_keyspace:1")) {
    return volatile_sink_error(table);
  }
  if (has_keyed_rows(table)) {
    return open_key_sink(**client, fence_, engine, table, columns);
  }
  return open_redis_stream_sink(**client, engine, table, columns);
}

// Returns the client for a keyspace, and connects on first use. Each keyspace needs its own
// connection. All connections can use the job's one fencing token, because each Raft group checks
// the token by itself, against the largest token that the group has seen.
Result<Client*> ClusterTableConnector::client_of(const std::string& keyspace) {
  if (keyspace.empty()) {
    return &client_;
  }
  const std::lock_guard lock(mutex_);
  if (!keyspace_clients_.contains(keyspace)) {
    auto client = connect(options_, keyspace);
    RETURN_IF_ERROR(client);
    // Check the keyspace now. A wrong name would otherwise fail only when the first rows are
    // written.
    if (const Status status = (*client)->read({"PING"}, 0).wait().status(); !status.ok()) {
      return status.with_message(str_format("keyspace {}: {}", keyspace, status.message()));
    }
    keyspace_clients_[keyspace] = std::move(*client);
  }
  return keyspace_clients_[keyspace].get();
}

Result<kernel::ExternalFunctions::Values> ClusterTableConnector::look_up(
    const std::string& keyspace, const std::vector<std::string>& keys) {
  const auto client = client_of(keyspace);
  RETURN_IF_ERROR(client);
  std::vector<Pending<std::vector<std::optional<Entry>>>> calls;
  for (size_t begin = 0; begin < keys.size(); begin += kLookupKeysPerRequest) {
    const auto batch_keys =
        std::span(keys).subspan(begin, std::min(kLookupKeysPerRequest, keys.size() - begin));
    calls.push_back((*client)->get_many({batch_keys.begin(), batch_keys.end()}));
  }
  kernel::ExternalFunctions::Values values;
  for (auto& call : calls) {
    const auto entries = call.wait();
    if (!entries.ok()) {
      return entries.status().with_message("get_key(): " + entries.status().message());
    }
    for (const std::optional<Entry>& entry : *entries) {
      if (entry && entry->is_collection()) {
        return Status(
            Code::kInvalidArgument,
            str_format(
                "get_key(): the key {} holds a {}, and only strings can be read. Store it as JSON",
                escape_if_binary(keys[values.size()]), entry->type));
      }
      values.push_back(entry ? std::optional(escape_if_binary(entry->value)) : std::nullopt);
    }
  }
  return values;
}

Result<std::unique_ptr<Source>> ClusterTableConnector::open_source(
    kernel::Engine& engine, const kernel::ConnectorTable& table) {
  if (option(table, "connector") == "queue") {
    const auto reader_lock =
        std::make_shared<QueueReaderLock>(client_, name_in_cluster(table), assignment_);
    return open_queue_source(client_, engine, table, assignment_, [reader_lock](bool force) {
      return reader_lock->acquire_or_renew(force);
    });
  }
  const auto client = client_of(option(table, "keyspace"));
  RETURN_IF_ERROR(client);
  return open_redis_source(**client, engine, table);
}

}  // namespace quorate::stream
