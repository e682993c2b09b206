// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/cluster_tables.h"

#include <chrono>
#include <map>
#include <optional>
#include <random>
#include <span>
#include <thread>
#include <utility>

#include "base/codec.h"
#include "base/text.h"
#include "programs/stream/connectors/csv.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/worker/queue_source.h"

namespace quorate::stream {
namespace {

using Clock = std::chrono::steady_clock;

// This many writes are sent before waiting for their responses, so that Raft can batch them.
constexpr size_t kWritesAtOnce = 4'096;
// Limits the keys per request, since each value in the response may be large.
constexpr size_t kLookupsAtOnce = 256;
constexpr auto kPauseWhileFull = std::chrono::milliseconds(100);
// If a keyspace stays full for this long, the attempt ends, so that the cluster shows why the job
// is waiting.
constexpr auto kKeyedTimeout = std::chrono::seconds(5);

// Returns true if a write was rejected because the keyspace or queue has reached its quota, or
// because a node is short of memory.
bool is_full(Code code) { return code == Code::kResourceExhausted || code == Code::kQuotaExceeded; }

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
    std::vector<Item> refused;
    Status refusal;
    Status status;
    for (size_t i = 0; i < calls.size(); ++i) {
      const Status result = calls[i].wait();
      if (is_full(result.code())) {
        refusal = result;
        refused.push_back(std::move(items[i]));
      } else {
        status = status.ok() ? under_fence(result) : status;
      }
    }
    RETURN_IF_ERROR(status);
    items = std::move(refused);
    if (!items.empty()) {
      if (Clock::now() - begin >= timeout) {
        return Status(Code::kQuotaExceeded, refusal.message());
      }
      std::this_thread::sleep_for(kPauseWhileFull);
    }
  }
  return Status::success();
}

// KeySink writes each row as a key of the cluster. Of the rows between two checkpoints, only the
// last one for each key is written, so writing them again after a restart gives the same result.
class KeySink final : public Sink {
 public:
  KeySink(Client& client, const Fence& fence, std::string table, kernel::Chain encode, Duration ttl)
      : client_(client),
        fence_(fence),
        table_(std::move(table)),
        encode_(std::move(encode)),
        ttl_(ttl) {}

  Status push(size_t, Batch& batch) override {
    return encode_.push(batch, [this](Batch& rows) {
      std::vector<std::string_view> keys;
      rows.each_text(0, [&keys](std::string_view key) { keys.push_back(key); });
      auto key = keys.begin();
      Status status;
      rows.each_text(1, [&](std::string_view value) {
        if (key->empty()) {
          status = Status(Code::kInvalidArgument, "the key of a row is NULL or empty");
        } else {
          bytes_ += key->size() + value.size();
          rows_.insert_or_assign(std::string(*key), std::string(value));
        }
        ++key;
      });
      return status;
    });
  }

  Status flush() override {
    if (is_held_ || rows_.empty()) {
      return Status::success();
    }
    const auto sealed = seal();
    RETURN_IF_ERROR(sealed);
    return put_out(*sealed);
  }

  void hold() override { is_held_ = true; }
  size_t held_bytes() const override { return bytes_; }

  Result<std::string> seal() override {
    std::string sealed;
    Writer writer(sealed);
    for (const auto& [key, value] : rows_) {
      writer.bytes(key);
      writer.bytes(value);
    }
    rows_.clear();
    bytes_ = 0;
    return sealed;
  }

  Status absorb(std::string_view sealed) override {
    for (Reader reader(sealed); reader.left() > 0;) {
      const std::string_view key = reader.bytes();
      const std::string_view value = reader.bytes();
      bytes_ += key.size() + value.size();
      rows_.insert_or_assign(std::string(key), std::string(value));
    }
    return Status::success();
  }

  Status put_out(std::string_view sealed) override {
    std::vector<Row> rows;
    for (Reader reader(sealed); reader.left() > 0;) {
      const std::string_view key = reader.bytes();
      rows.emplace_back(key, reader.bytes());
      if (rows.size() == kWritesAtOnce) {
        RETURN_IF_ERROR(write(std::exchange(rows, {})));
      }
    }
    return write(std::move(rows));
  }

 private:
  using Row = std::pair<std::string_view, std::string_view>;

  // Writes the rows. If the keyspace stays full, a job on a worker fails after kKeyedTimeout, and
  // its next attempt writes the rows again. A local job (no fence) is not restarted, so it waits
  // forever.
  Status write(std::vector<Row> rows) {
    const Fence* const fence = fence_.token == 0 ? nullptr : &fence_;
    const auto send = [&](const Row& row) {
      const auto& [key, value] = row;
      // The encoding prefixes each value with "=". An empty `value` therefore means NULL, which
      // deletes the key, while "=" is the empty string.
      return value.empty() ? client_.remove(key, fence)
                           : client_.set(key, value.substr(1), {.ttl = ttl_, .fence = fence});
    };
    const Status status =
        send_items(std::move(rows), send,
                   fence == nullptr ? Clock::duration::max() : Clock::duration(kKeyedTimeout));
    return status.code() == Code::kQuotaExceeded
               ? status.saying("the keys of table " + table_ + " have no room: " +
                               status.message() + ". The job continues when there is room")
               : status;
  }

  Client& client_;
  const Fence fence_;
  const std::string table_;
  const kernel::Chain encode_;
  const Duration ttl_;
  std::map<std::string, std::string> rows_;  // since the last barrier
  size_t bytes_ = 0;
  bool is_held_ = false;
};

Result<std::unique_ptr<Sink>> open_keys(Client& client, const Fence& fence, kernel::Engine& engine,
                                        const kernel::Table& table,
                                        const std::vector<kernel::Column>& columns) {
  uint32_t seconds = 0;
  const std::string ttl = option(table, "ttl");
  if (!ttl.empty() && (!read_whole(ttl, seconds) || seconds == 0)) {
    return Status(Code::kInvalidArgument,
                  "table " + table.name + ": the option ttl must be a number of seconds");
  }
  auto encode =
      engine.compile(columns, "SELECT (" + key_expression(table) + ")::VARCHAR, '=' || (" +
                                  value_expression(table, columns) + ")::VARCHAR FROM edge");
  RETURN_IF_ERROR(encode);
  return std::unique_ptr<Sink>(std::make_unique<KeySink>(
      client, fence, table.name, std::move(*encode), Duration::seconds(seconds)));
}

// Sends rows to a queue. Each row has a sequence number, its "place", and the queue deduplicates by
// it for a week (QUEUE.APPEND). So a later attempt may resend the rows of a checkpoint, and a stale
// attempt does no harm.
//
//   place:  0 ...        4,096 ...     8,192 ...          262,144 ...
//   slot:   0            1             2                  0
//
// The places are dealt out to 64 slots in blocks of 4,096, which spreads the rows over the queue's
// partitions: each slot has its own writer name, and all rows of a writer go to one partition. The
// slot depends only on the place, so a resent row reaches the partition that can deduplicate it.
class QueueWriter {
 public:
  QueueWriter(Client& client, std::string queue, bool is_csv)
      : client_(client), queue_(std::move(queue)), is_csv_(is_csv) {}

  // Sends rows without deduplication. After a failure, some may be delivered twice.
  Status send(std::string_view text) const {
    std::vector<std::string> rows = rows_of(text);
    for (size_t begin = 0; begin < rows.size(); begin += kWritesAtOnce) {
      std::vector<std::vector<std::string>> commands;
      for (size_t row = begin; row < std::min(rows.size(), begin + kWritesAtOnce); ++row) {
        commands.push_back({"QUEUE.PRODUCE", queue_, std::move(rows[row])});
      }
      RETURN_IF_ERROR(send_items(
          std::move(commands),
          [this](const std::vector<std::string>& words) { return client_.write(words); },
          Clock::duration::max()));
    }
    return Status::success();
  }

  Status put(uint64_t place, std::string_view text) const {
    const std::vector<std::string> rows = rows_of(text);
    for (size_t begin = 0; begin < rows.size();) {
      const size_t end = end_of_batch(rows, begin, place + begin);
      RETURN_IF_ERROR(append(rows, begin, end, place + begin));
      begin = end;
    }
    return Status::success();
  }

  [[nodiscard]] uint64_t count(std::string_view text) const {
    uint64_t rows = 0;
    for (size_t begin = 0; begin < text.size(); begin = end_of(text, begin) + 1) {
      ++rows;
    }
    return rows;
  }

  // Returns a random first sequence number ("place") for this process. Writer names are derived
  // from it, so the queue does not mistake this process's rows for duplicates of another process's
  // rows.
  static uint64_t begin_of_places() {
    std::random_device random;
    return ((uint64_t{random()} << 32) + random()) / kPlacesPerWriter * kPlacesPerWriter;
  }

 private:
  static constexpr uint64_t kPlacesPerWriter = 1 << 24;
  static constexpr uint64_t kPlacesAtOnce = 4'096;
  static constexpr uint64_t kWriterSlots = 64;
  static constexpr size_t kBatchBytes = 1 << 20;

  [[nodiscard]] std::vector<std::string> rows_of(std::string_view text) const {
    std::vector<std::string> rows;
    for (size_t begin = 0; begin < text.size();) {
      const size_t end = end_of(text, begin);
      rows.emplace_back(text.substr(begin, end - begin));
      begin = end + 1;
    }
    return rows;
  }

  [[nodiscard]] size_t end_of(std::string_view text, size_t begin) const {
    return is_csv_ ? end_of_csv_row(text, begin) : text.find('\n', begin);
  }

  static size_t end_of_batch(const std::vector<std::string>& rows, size_t begin, uint64_t place) {
    const uint64_t max = kPlacesAtOnce - place % kPlacesAtOnce;
    size_t end = begin;
    for (size_t bytes = 0; end < rows.size() && end - begin < max && bytes < kBatchBytes; ++end) {
      bytes += rows[end].size();
    }
    return end;
  }

  static std::string writer_of(uint64_t place) {
    return "stream/" + std::to_string(place / kPlacesPerWriter) + "/" +
           std::to_string(place / kPlacesAtOnce % kWriterSlots);
  }

  // Appends the rows [begin, end). If the queue has no room for all of them, they are sent one by
  // one.
  Status append(const std::vector<std::string>& rows, size_t begin, size_t end,
                uint64_t place) const {
    const auto from = rows.begin() + static_cast<std::ptrdiff_t>(begin);
    std::vector<std::string> words = {"QUEUE.APPEND", queue_, writer_of(place),
                                      std::to_string(place % kPlacesPerWriter + 1)};
    words.insert(words.end(), from, rows.begin() + static_cast<std::ptrdiff_t>(end));
    Status status = client_.write(words).wait().status();
    while (is_full(status.code()) && end - begin == 1) {
      std::this_thread::sleep_for(kPauseWhileFull);
      status = client_.write(words).wait().status();
    }
    if (!is_full(status.code())) {
      return status;
    }
    for (size_t row = begin; row < end; ++row) {
      RETURN_IF_ERROR(append(rows, row, row + 1, place + row - begin));
    }
    return Status::success();
  }

  Client& client_;
  const std::string queue_;
  const bool is_csv_;
};

Result<std::unique_ptr<Sink>> open_queue(Client& client, kernel::Engine& engine,
                                         const kernel::Table& table,
                                         const std::vector<kernel::Column>& columns) {
  const std::string queue = option(table, "queue").empty() ? table.name : option(table, "queue");
  const bool is_csv = option(table, "format") == "csv";
  const QueueWriter writer(client, queue, is_csv);
  return make_line_sink(
      engine, columns, is_csv, false,
      {.write = [writer](std::string_view text) { return writer.send(text); },
       .put = [writer](uint64_t place, std::string_view text) { return writer.put(place, text); },
       .begin = QueueWriter::begin_of_places(),
       .count = [writer](std::string_view text) { return writer.count(text); }});
}

}  // namespace

ClusterTables::ClusterTables(Client& client, const Assignment& assignment)
    : client_(client),
      cluster_(assignment.worker),
      assignment_(&assignment),
      fence_(fence_of(assignment)) {}

std::optional<Attempt> ClusterTables::attempt() {
  if (assignment_ == nullptr) {
    return std::nullopt;
  }
  return Attempt{.name = fence_.lock + " " + std::to_string(fence_.token),
                 .check = [this] { return check_assignment(client_, *assignment_); }};
}

Result<std::unique_ptr<Sink>> ClusterTables::open_sink(kernel::Engine& engine,
                                                       const kernel::Table& table,
                                                       const std::vector<kernel::Column>& columns) {
  if (option(table, "connector") == "queue") {
    return open_queue(client_, engine, table, columns);
  }
  const auto client = client_of(option(table, "keyspace"));
  RETURN_IF_ERROR(client);
  return open_keys(**client, fence_, engine, table, columns);
}

// Returns the client for a keyspace, and connects on first use; a connection is bound to one
// keyspace. The job's fencing token works in all keyspaces, because every Raft group remembers the
// tokens of its writes.
Result<Client*> ClusterTables::client_of(const std::string& keyspace) {
  if (keyspace.empty()) {
    return &client_;
  }
  const std::lock_guard guard(mutex_);
  if (!keyspaces_.contains(keyspace)) {
    auto client = connect(cluster_, keyspace);
    RETURN_IF_ERROR(client);
    // Check the keyspace now. A wrong name would otherwise fail only when the first rows are
    // written.
    if (const Status status = (*client)->command({"PING"}).wait().status(); !status.ok()) {
      return status.saying("keyspace " + keyspace + ": " + status.message());
    }
    keyspaces_[keyspace] = std::move(*client);
  }
  return keyspaces_[keyspace].get();
}

Result<kernel::Outside::Values> ClusterTables::look_up(const std::string& keyspace,
                                                       const std::vector<std::string>& keys) {
  const auto client = client_of(keyspace);
  RETURN_IF_ERROR(client);
  std::vector<Pending<std::vector<std::optional<Entry>>>> calls;
  for (size_t begin = 0; begin < keys.size(); begin += kLookupsAtOnce) {
    const auto some = std::span(keys).subspan(begin, std::min(kLookupsAtOnce, keys.size() - begin));
    calls.push_back((*client)->get_many({some.begin(), some.end()}));
  }
  kernel::Outside::Values values;
  for (auto& call : calls) {
    const auto entries = call.wait();
    if (!entries.ok()) {
      return entries.status().saying("get_key(): " + entries.status().message());
    }
    for (const std::optional<Entry>& entry : *entries) {
      if (entry && entry->is_collection()) {
        return Status(Code::kInvalidArgument,
                      "get_key(): the key " + as_text(keys[values.size()]) + " holds a " +
                          entry->type + ", and only strings can be read. Store it as JSON");
      }
      values.push_back(entry ? std::optional(as_text(entry->value)) : std::nullopt);
    }
  }
  return values;
}

Result<std::unique_ptr<Source>> ClusterTables::open_source(kernel::Engine& engine,
                                                           const kernel::Table& table) {
  if (option(table, "connector") == "queue") {
    return open_queue_source(client_, engine, table, assignment_);
  }
  return Status(Code::kInvalidArgument, "table " + table.name + " has the connector '" +
                                            option(table, "connector") +
                                            "', which cannot be used as a source");
}

}  // namespace quorate::stream
