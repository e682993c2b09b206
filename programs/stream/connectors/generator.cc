// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/generator.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <cstdint>
#include <ctime>
#include <limits>
#include <string>
#include <string_view>
#include <thread>

#include "base/codec.h"
#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/table_query.h"
#include "programs/stream/kernel/batch.h"

namespace quorate::stream {

// Generates the events of the Nexmark benchmark with a SQL query over a counter. Every 50 events
// consist of one person, three auctions and 46 bids. Proportions, hot keys and prices follow the
// benchmark, but strings are shorter, and hashes of the counter are used as random numbers.
struct NexmarkGenerator {
  std::string query;             // SQL over the table `edge`, whose column n is the counter
  int64_t cycle_offset = 0;      // position of the first event of this kind in each cycle of 50
  int64_t events_per_cycle = 0;  // events of this kind in each cycle

  // Returns how many of the first `events` events are of this kind.
  [[nodiscard]] int64_t rows_in(int64_t events) const;
};

// Returns the query that generates one kind of Nexmark event. `kind` is "person", "auction" or
// "bid". `events_per_second` determines the spacing of the timestamps, and counts the events of all
// three kinds together.
[[nodiscard]] NexmarkGenerator nexmark_events(std::string_view kind, int64_t events_per_second);

namespace {

// SQL that defines u1 to u8 as independent pseudo-random numbers in [0, 2^31), by hashing n.
constexpr std::string_view kRandomColumnsSql =
    "(hash(n, 1) >> 33)::BIGINT AS u1, (hash(n, 2) >> 33)::BIGINT AS u2, (hash(n, 3) >> "
    "33)::BIGINT AS u3, "
    "(hash(n, 4) >> 33)::BIGINT AS u4, (hash(n, 5) >> 33)::BIGINT AS u5, (hash(n, 6) >> "
    "33)::BIGINT AS u6, "
    "(hash(n, 7) >> 33)::BIGINT AS u7, (hash(n, 8) >> 33)::BIGINT AS u8";

constexpr std::string_view kPersonSql = R"(
SELECT 1000 + n AS id,
  ['Peter', 'Paul', 'Luke', 'John', 'Saul', 'Vicky', 'Kate', 'Julie', 'Sarah', 'Deiter', 'Walter']
    [1 + u1 % 11] || ' ' ||
  ['Shultz', 'Abrams', 'Spencer', 'White', 'Bartels', 'Walton', 'Smith', 'Jones', 'Noris']
    [1 + u2 % 9] AS name,
  'p' || n || '@example.com' AS email_address,
  lpad((u3 % 10000)::VARCHAR, 4, '0') || ' ' || lpad((u4 % 10000)::VARCHAR, 4, '0') AS credit_card,
  ['Phoenix', 'Los Angeles', 'San Francisco', 'Boise', 'Portland', 'Bend', 'Redmond', 'Seattle',
   'Kent', 'Cheyenne'][1 + u5 % 10] AS city,
  ['AZ', 'CA', 'ID', 'OR', 'WA', 'WY'][1 + u6 % 6] AS state,
  date_time, md5(n::VARCHAR) AS extra)";

constexpr std::string_view kAuctionSql = R"(
SELECT 1000 + n AS id, 'item ' || u1 % 1000 AS item_name, md5((n + 1)::VARCHAR) AS description,
  round(100 * 10 ** (6 * u2 / 2147483648))::BIGINT AS initial_bid,
  initial_bid + round(100 * 10 ** (6 * u3 / 2147483648))::BIGINT AS reserve,
  date_time,
  date_time + to_microseconds(1000 + (u4 / 2147483648 * 2 * 1666 * step)::BIGINT) AS expires,
  1000 + CASE WHEN u5 % 4 > 0 THEN cycle // 100 * 100
              ELSE greatest(cycle - u6 % 1000, 0) END AS seller,
  10 + u7 % 5 AS category, md5(n::VARCHAR) AS extra)";

constexpr std::string_view kBidSql = R"(
SELECT 1000 + CASE WHEN u1 % 2 > 0 THEN (3 * cycle + 2) // 100 * 100
                   ELSE greatest(3 * cycle + 2 - u2 % 100, 0) END AS auction,
  1000 + CASE WHEN u3 % 4 > 0 THEN cycle // 100 * 100 + 1
              ELSE greatest(cycle - u4 % 1000, 0) END AS bidder,
  round(100 * 10 ** (6 * u5 / 2147483648))::BIGINT AS price,
  CASE WHEN u6 % 2 > 0 THEN ['Google', 'Facebook', 'Baidu', 'Apple'][1 + u7 % 4]
       ELSE 'channel-' || u7 % 10000 END AS channel,
  'https://www.nexmark.com/' || ['abo', 'bidu', 'ecco', 'fisk'][1 + u7 % 4] ||
    '/item.htm?query=1' || CASE WHEN u6 % 2 = 0 AND u8 % 10 > 0
                                THEN '&channel_id=' || u7 % 10000 ELSE '' END AS url,
  date_time, md5(n::VARCHAR) AS extra)";

}  // namespace

int64_t NexmarkGenerator::rows_in(int64_t events) const {
  return events / 50 * events_per_cycle +
         std::clamp<int64_t>(events % 50 - cycle_offset, 0, events_per_cycle);
}

NexmarkGenerator nexmark_events(std::string_view kind, int64_t events_per_second) {
  NexmarkGenerator events;
  std::string_view columns = kBidSql;
  events.cycle_offset = 4;
  events.events_per_cycle = 46;
  if (kind == "person") {
    columns = kPersonSql;
    events.cycle_offset = 0;
    events.events_per_cycle = 1;
  } else if (kind == "auction") {
    columns = kAuctionSql;
    events.cycle_offset = 1;
    events.events_per_cycle = 3;
  }
  const std::string events_per_cycle_sql = std::to_string(events.events_per_cycle);
  const std::string rate = std::to_string(events_per_second);
  events.query = str_format(
      "{} FROM (SELECT n, n // {} AS cycle, 1000000.0 / {} AS step, "
      "make_timestamp(1767225600000000 + (n // {} * 50 + {} + n % {}) * 1000000 // {}) AS "
      "date_time, {} FROM edge)",
      columns, events_per_cycle_sql, rate, events_per_cycle_sql, events.cycle_offset,
      events_per_cycle_sql, rate, kRandomColumnsSql);
  return events;
}

namespace {

// The counter values are dealt out in blocks to a fixed number of partitions ("stripes"). Progress
// is saved per stripe, so a job can resume with a different number of reader threads:
//
//   |0 1|2 3|4 5|...|126 127|128 129|...      blocks of two numbers
//     0   1   2       63      0               their stripes
constexpr size_t kStripes = 64;

// Returns the CPU time of this thread.
std::chrono::nanoseconds thread_cpu_time() {
  timespec time = {};
  (void)::clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec);
}

class GeneratorSource final : public Source {
 public:
  // `query` computes the rows from a counter, which it reads as the column n of the table `edge`.
  // The source ends after `rows` rows. `rate` is in rows per second; 0 means unlimited.
  GeneratorSource(kernel::Engine& engine, kernel::ConnectorTable table, std::string query,
                  int64_t rows, int64_t rate)
      : engine_(engine),
        table_(std::move(table)),
        query_(std::move(query)),
        rows_(rows),
        rate_(rate),
        // Rows are emitted in blocks of about one millisecond's worth, so that a low rate gives a
        // steady flow instead of rare bursts of full batches.
        block_size_(rate == 0 ? static_cast<int64_t>(kernel::kBatchRowsMax)
                              : std::clamp<int64_t>(rate / 1'000, 1, kernel::kBatchRowsMax)) {}

  bool assign(const ReaderAssignment& assignment) override {
    assignment_ = assignment;
    return true;
  }

  Result<bool> read(const kernel::BatchVisitor& visit) override {
    if (!is_compiled_) {
      RETURN_IF_ERROR(compile());
    }
    const Clock::time_point due_at = next_row_due_at();
    std::this_thread::sleep_until(due_at);
    const size_t stripe = next_stripe();
    const int64_t first = stripe == kStripes ? rows_ : next_counter_value(stripe);
    if (first >= rows_) {
      return false;
    }
    const int64_t count =
        std::min({rows_ - first, block_size_ - stripe_progress_[stripe] % block_size_,
                  static_cast<int64_t>(rows_max())});
    kernel::Batch numbers = numbers_.batch(first, static_cast<size_t>(count));
    stripe_progress_[stripe] += count;
    generated_ += count;
    const std::chrono::nanoseconds begin = thread_cpu_time();
    std::chrono::nanoseconds downstream_time = {};  // CPU time of the downstream operators
    RETURN_IF_ERROR(chain_.push(numbers, [&](kernel::Batch& rows) {
      const std::chrono::nanoseconds cpu_begin = thread_cpu_time();
      Status status = visit(rows);
      downstream_time += thread_cpu_time() - cpu_begin;
      return status;
    }));
    stats_.cpu_time += thread_cpu_time() - begin - downstream_time;
    // All rows of the batch are recorded with the latency of its first row, which has waited
    // longest.
    if (rate_ > 0) {
      const std::chrono::nanoseconds latency = Clock::now() - due_at;
      stats_.latencies.record_many(static_cast<uint64_t>(latency.count()),
                                   static_cast<uint64_t>(count));
    }
    return true;
  }

  bool is_ready() const override { return Clock::now() >= next_row_due_at(); }

  const GeneratorStats* generator_stats() const override { return &stats_; }

  // Returns the state to checkpoint. Row numbers are dealt out to partitions in blocks (see
  // kStripes), so the state is the block size and each partition's progress. A job that resumes
  // with a different rate must keep the old block size, or numbers would change partitions.
  Result<std::string> position() const override {
    std::string bytes;
    Writer writer(bytes);
    writer.varint(static_cast<uint64_t>(block_size_));
    for (size_t stripe = 0; stripe < kStripes; ++stripe) {
      writer.varint(assignment_.owns(stripe) ? static_cast<uint64_t>(stripe_progress_[stripe]) : 0);
    }
    return bytes;
  }

  Status resume(std::string_view position) override {
    Reader reader(position);
    block_size_ =
        static_cast<int64_t>(std::clamp<uint64_t>(reader.varint(), 1, kernel::kBatchRowsMax));
    for (int64_t& progress : stripe_progress_) {
      progress = std::max(progress, static_cast<int64_t>(reader.varint()));
    }
    if (!reader.done()) {
      return Status(Code::kCorrupted, "the position of a generator is damaged");
    }
    return Status::success();
  }

 private:
  using Clock = std::chrono::steady_clock;

  // Compiles lazily, because the used columns are only known once all queries are planned.
  Status compile() {
    const std::vector<bool> is_required = required_columns(engine_, table_);
    std::vector<std::string> values;
    for (const kernel::ColumnSpec& column : without_computed(table_).columns) {
      values.push_back(is_required[values.size()] ? stream::sql_identifier(column.name) : "");
    }
    auto chain =
        engine_.compile({{"n", "BIGINT"}},
                        table_query(table_, "(" + conversion_query(table_, values, query_) + ")"));
    RETURN_IF_ERROR(chain);
    chain_ = std::move(*chain);
    started_at_ = Clock::now();
    is_compiled_ = true;
    return Status::success();
  }

  // Returns when the next row is due.
  [[nodiscard]] Clock::time_point next_row_due_at() const {
    if (rate_ == 0) {
      return started_at_;
    }
    return started_at_ + std::chrono::microseconds(generated_ * 1'000'000 *
                                                   static_cast<int64_t>(assignment_.count) / rate_);
  }

  [[nodiscard]] int64_t next_counter_value(size_t stripe) const {
    const int64_t round = stripe_progress_[stripe] / block_size_;
    const int64_t block = round * int64_t{kStripes} + static_cast<int64_t>(stripe);
    return block * block_size_ + stripe_progress_[stripe] % block_size_;
  }
  // Among the stripes (partitions of the counter) that this reader owns, returns the one that is
  // furthest behind. Returns kStripes if the reader owns none.
  [[nodiscard]] size_t next_stripe() const {
    size_t next = kStripes;
    for (size_t stripe = 0; stripe < kStripes; ++stripe) {
      if (assignment_.owns(stripe) &&
          (next == kStripes || next_counter_value(stripe) < next_counter_value(next))) {
        next = stripe;
      }
    }
    return next;
  }

  kernel::Engine& engine_;
  const kernel::ConnectorTable table_;
  const std::string query_;
  const int64_t rows_;
  const int64_t rate_;
  int64_t block_size_;
  ReaderAssignment assignment_;
  // How many numbers each stripe has generated.
  std::array<int64_t, kStripes> stripe_progress_ = {};
  kernel::SequenceBatchBuilder numbers_;
  kernel::FilterProjectChain chain_;
  int64_t generated_ = 0;  // rows generated by this instance
  GeneratorStats stats_;
  bool is_compiled_ = false;
  Clock::time_point started_at_;
};

Result<int64_t> numeric_option(const kernel::ConnectorTable& table, std::string_view name,
                               int64_t fallback) {
  const std::string text = option(table, name);
  int64_t value = fallback;
  if (!text.empty() && (!parse_whole_number(text, value) || value < 0)) {
    return Status(
        Code::kInvalidArgument,
        str_format("table {}: the option {} must be a number, not '{}'", table.name, name, text));
  }
  return value;
}

Result<std::unique_ptr<Source>> make_generator_source(kernel::Engine& engine,
                                                      const kernel::ConnectorTable& table,
                                                      std::string query, int64_t rows) {
  const auto rate = numeric_option(table, "rows_per_second", 0);
  RETURN_IF_ERROR(rate);
  return std::unique_ptr<Source>(
      std::make_unique<GeneratorSource>(engine, table, std::move(query), rows, *rate));
}

}  // namespace

Result<std::unique_ptr<Source>> open_generator(kernel::Engine& engine,
                                               const kernel::ConnectorTable& table) {
  const auto rows = numeric_option(table, "rows", std::numeric_limits<int64_t>::max());
  RETURN_IF_ERROR(rows);
  return make_generator_source(engine, table, generator_query(table), *rows);
}

Result<std::unique_ptr<Source>> open_nexmark(kernel::Engine& engine,
                                             const kernel::ConnectorTable& table) {
  const auto events = numeric_option(table, "events", std::numeric_limits<int64_t>::max() / 100);
  RETURN_IF_ERROR(events);
  const auto rate = numeric_option(table, "events_per_second", 10'000);
  RETURN_IF_ERROR(rate);
  const NexmarkGenerator nexmark =
      nexmark_events(option(table, "kind"), std::max<int64_t>(*rate, 1));
  return make_generator_source(engine, table, "(" + nexmark.query + ")", nexmark.rows_in(*events));
}

}  // namespace quorate::stream
