// SPDX-License-Identifier: Apache-2.0
// End-to-end tests of jobs that read and write files, run as `quorate stream run` runs them.
#include "programs/stream/job/job.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <filesystem>
#include <fstream>
#include <thread>

#include "programs/stream/connectors/kafka/mock_brokers.h"
#include "programs/stream/jobs_test.h"

namespace quorate::stream {
namespace {

namespace fs = std::filesystem;

TEST_F(Jobs, several_queries_write_into_one_file) {
  std::vector<std::string> lines;
  std::vector<std::string> expected;
  for (int i = 0; i < 5'000; ++i) {
    lines.push_back("{\"n\":" + std::to_string(i) + "}");
    expected.push_back("{\"m\":" + std::to_string(i) + "}");
    expected.push_back("{\"m\":" + std::to_string(-i - 1) + "}");
  }
  std::sort(expected.begin(), expected.end());
  write("numbers", lines);
  const std::string script = table("numbers", "n BIGINT") + table("halves", "m BIGINT") +
                             "INSERT INTO halves SELECT n FROM numbers;"
                             "INSERT INTO halves SELECT -n - 1 FROM numbers;";
  for (const bool with_checkpoints : {false, true}) {
    const Status status = run(script, with_checkpoints);
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("halves"), expected);
  }
  const Status again = run(script, true);
  ASSERT_TRUE(again.ok()) << again.message();
  EXPECT_EQ(read("halves"), expected) << "a restart changes nothing";
}

TEST_F(Jobs, an_infinite_timestamp_does_not_end_the_input) {
  write("visits", {R"({"n":1,"seen":"2026-01-01 00:00:01"})", R"({"n":2,"seen":"infinity"})",
                   R"({"n":3,"seen":"-infinity"})", R"({"n":4,"seen":"2026-01-01 00:00:02"})"});
  std::vector<std::string> more;
  for (int i = 0; i < 5'000; ++i) {
    more.push_back(R"({"n":5,"seen":"2026-01-01 00:00:03"})");
  }
  std::ofstream file(path("visits"), std::ios::app);
  for (const std::string& line : more) {
    file << line << "\n";
  }
  file.close();
  const std::string source =
      table("visits", "n BIGINT, seen TIMESTAMP", ", watermark = 'seen - INTERVAL 1 SECOND'");
  Status status = run(source + table("counted", "n BIGINT") +
                      "INSERT INTO counted SELECT count(*) FROM "
                      "tumble(visits, seen, INTERVAL 1 MINUTE) GROUP BY window_end;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("counted"), std::vector<std::string>{"{\"n\":5002}"});
  EXPECT_EQ(notes_, std::vector<std::string>{
                        "2 rows are in no window, because their event time is NULL or infinite"});
  status = run(source + table("copy", "n BIGINT") + "INSERT INTO copy SELECT n FROM visits;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("copy").size(), 5'004u);
}

TEST_F(Jobs, a_timestamp_in_the_far_future_does_not_advance_the_watermark) {
  write("visits", {R"({"seen":"2026-01-01 00:00:01"})", R"({"seen":"2999-01-01 00:00:00"})",
                   R"({"seen":"2026-01-01 00:00:02"})", R"({"seen":"2026-01-01 00:00:15"})",
                   R"({"seen":"2026-01-01 00:00:03"})"});
  const std::string rest = table("counted", "n BIGINT") +
                           "INSERT INTO counted SELECT count(*) FROM "
                           "tumble(visits, seen, INTERVAL 10 SECOND) GROUP BY window_end;";
  Status status = run(table("visits", "seen TIMESTAMP", ", watermark = 'seen'") + rest);
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("counted"), (std::vector<std::string>{"{\"n\":1}", "{\"n\":1}", "{\"n\":2}"}));
  EXPECT_EQ(notes_, std::vector<std::string>{"1 rows came after their window was closed"});
  status =
      run(table("visits", "seen TIMESTAMP", ", watermark = 'seen', ahead = '9999 years'") + rest);
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(notes_, std::vector<std::string>{"3 rows came after their window was closed"});
}

TEST_F(Jobs, rows_without_an_event_time_are_left_out_of_windows_and_reported) {
  write("visits", {R"({"seen":"2026-01-01 00:00:01"})", R"({"time":"2026-01-01 00:00:02"})"});
  const std::string begin =
      table("visits", "seen TIMESTAMP", ", watermark = 'seen'") + table("result", "n BIGINT");
  for (const std::string query :
       {"SELECT count(*) FROM tumble(visits, seen, INTERVAL 1 SECOND) GROUP BY window_end",
        "SELECT row_number() OVER (PARTITION BY window_end) "
        "FROM tumble(visits, seen, INTERVAL 1 SECOND)"}) {
    const Status status = run(begin + "INSERT INTO result " + query);
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("result"), std::vector<std::string>{"{\"n\":1}"});
    EXPECT_EQ(notes_, std::vector<std::string>{
                          "1 rows are in no window, because their event time is NULL or infinite"});
  }
}

TEST_F(Jobs, a_window_over_a_session_window_closes_only_at_the_end_of_the_input) {
  write("visits",
        {R"({"n":1,"seen":"2026-01-01 00:00:01"})", R"({"n":1,"seen":"2026-01-01 00:00:02"})",
         R"({"n":2,"seen":"2026-01-01 00:00:15"})", R"({"n":2,"seen":"2026-01-01 00:00:30"})"});
  const Status status = run(table("visits", "n BIGINT, seen TIMESTAMP", ", watermark = 'seen'") +
                            table("counted", "n BIGINT") +
                            "CREATE VIEW sessions AS SELECT seen, window_end AS ended FROM "
                            "session(visits, seen, INTERVAL 20 SECOND, n);"
                            "INSERT INTO counted SELECT count(ended) FROM "
                            "tumble(sessions, seen, INTERVAL 10 SECOND) GROUP BY window_end;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(notes_, std::vector<std::string>());
  EXPECT_EQ(read("counted"), (std::vector<std::string>{"{\"n\":1}", "{\"n\":1}", "{\"n\":2}"}));
}

TEST_F(Jobs, a_line_with_invalid_utf8_is_skipped) {
  write("names", {"name", "plain", "\xff\xfe broken",
                  "Gr\xc3\xbc\xc3\x9f"
                  "e"});
  const Status status = run(table("names", "name VARCHAR", ", format = 'csv', on_error = 'skip'") +
                            table("loud", "name VARCHAR") +
                            "INSERT INTO loud SELECT upper(reverse(name)) FROM names;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("loud"),
            (std::vector<std::string>{"{\"name\":\"EẞÜRG\"}", "{\"name\":\"NIALP\"}"}));
  EXPECT_EQ(notes_, std::vector<std::string>{"1 line of names could not be read"});
}

TEST_F(Jobs, a_column_that_is_missing_from_every_line_is_reported) {
  const std::string script = table("visits", "user_id BIGINT, name VARCHAR, n DECIMAL(9, 2)") +
                             table("copy", "user_id BIGINT, name VARCHAR") +
                             "INSERT INTO copy SELECT user_id, name FROM visits";
  const std::string more = script + " WHERE n IS NULL OR n > 0";  // DuckDB reads that column
  const std::vector<std::string> expected = {
      "the column user_id of visits is always NULL, because no line has such a field"};
  write("visits", {R"({"userId":1,"name":"a","n":1})", R"({"userId":2,"NAME":"b"})"});
  for (const std::string& one : {script, more}) {
    ASSERT_TRUE(run(one).ok());
    EXPECT_EQ(notes_, expected);
  }
  write("visits", {R"({"userId":1,"name":"a","n":1})", R"({"user_id":null,"name":"b","n":1})"});
  for (const std::string& one : {script, more}) {
    ASSERT_TRUE(run(one).ok());
    EXPECT_EQ(notes_, std::vector<std::string>());
  }
}

TEST_F(Jobs, a_file_may_begin_with_a_byte_order_mark) {
  const std::string mark = "\xef\xbb\xbf";
  for (const std::string format : {"json", "csv"}) {
    write("visits", format == "csv" ? std::vector<std::string>{mark + "n", "1"}
                                    : std::vector<std::string>{mark + R"({"n":1})"});
    const Status status = run(table("visits", "n BIGINT", ", format = '" + format + "'") +
                              table("copy", "n BIGINT") + "INSERT INTO copy FROM visits");
    EXPECT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("copy"), std::vector<std::string>{R"({"n":1})"});
  }
}

TEST_F(Jobs, a_query_can_use_a_field_of_a_struct) {
  write("visits", {R"({"n":1,"place":{"city":"Rome","zip":7}})"});
  for (const std::string query :
       {"SELECT place.city, n FROM visits", "SELECT place.city, n FROM visits WHERE place.zip = 7",
        "SELECT place.city, sum(n) FROM visits GROUP BY ALL"}) {
    const Status status =
        run(table("visits", "n BIGINT, place STRUCT(city VARCHAR, zip BIGINT)") +
            table("cities", "city VARCHAR, n BIGINT") + "INSERT INTO cities " + query);
    EXPECT_TRUE(status.ok()) << query << ": " << status.message();
    EXPECT_EQ(read("cities"), std::vector<std::string>{R"({"city":"Rome","n":1})"}) << query;
  }
}

TEST_F(Jobs, event_time_can_be_a_number) {
  const std::pair<std::string, std::string> rows[] = {
      {"json', timestamps = 'ms", R"({"n":1,"seen":1767225601500})"},
      {"json', timestamps = 'ms", R"({"n":1,"seen":1767225601500,"more":{"a":"\u00e9"}})"},
      {"json', timestamps = 'us", R"({"n":1,"seen":"1767225601500000"})"},
      {"json', timestamps = 'zoned", R"({"n":1,"seen":"2026-01-01T02:00:01.5+02:00"})"},
      {"json', timestamps = 's", R"({"n":1,"seen":1767225601.999999})"},
      {"json', timestamps = 'ms", R"({"n":1,"seen":"1767225601999.25"})"},
      {"csv', header = 'false', timestamps = 's", "1,1767225601"}};
  for (const auto& [options, line] : rows) {
    write("visits", {line});
    const Status status = run(table("visits", "n BIGINT, seen TIMESTAMP",
                                    ", watermark = 'seen', format = '" + options + "'") +
                              table("counts", "ended TIMESTAMP, n BIGINT") +
                              "INSERT INTO counts SELECT window_end, count(*) FROM "
                              "tumble(visits, seen, INTERVAL 1 SECOND) GROUP BY ALL");
    EXPECT_TRUE(status.ok()) << options << ": " << status.message();
    EXPECT_EQ(read("counts"), std::vector<std::string>{R"({"ended":"2026-01-01 00:00:02","n":1})"})
        << line;
  }
  write("visits", {R"({"n":1,"seen":1767225601500})"});
  const Status status =
      run(table("visits", "n BIGINT, seen TIMESTAMP") + "SELECT seen FROM visits");
  EXPECT_NE(status.message().find("set the option timestamps = 'ms'"), std::string::npos)
      << status.message();
}

// A join compares the event time with the watermark to drop old rows.
TEST_F(Jobs, the_event_time_must_be_a_timestamp) {
  write("visits", {R"({"ms":1767225600000})"});
  const Status status = run(
      table("visits", "ms BIGINT", ", watermark = 'make_timestamp(ms * 1000)', keep = '1 day'") +
      "SELECT * FROM visits a JOIN visits b ON a.ms = b.ms;");
  EXPECT_EQ(status.code(), Code::kInvalidArgument);
  EXPECT_NE(status.message().find("must be a TIMESTAMP"), std::string::npos) << status.message();
}

TEST_F(Jobs, a_job_does_not_resume_if_its_output_file_has_lost_rows) {
  write("numbers", {R"({"n":1})", R"({"n":2})"});
  const std::string script = table("numbers", "n BIGINT") + table("copy", "n BIGINT") +
                             "INSERT INTO copy SELECT n FROM numbers;";
  ASSERT_TRUE(run(script, true).ok());
  ASSERT_EQ(read("copy").size(), 2u);
  fs::remove(path("copy"));
  const Status status = run(script, true);
  EXPECT_FALSE(status.ok()) << "the checkpoint goes on behind rows that are gone";
  EXPECT_EQ(read("copy"), std::vector<std::string>());
}

// A checkpoint store that kills its job after a given number of checkpoints.
class Dying final : public CheckpointStorage {
 public:
  Dying(std::unique_ptr<CheckpointStorage> store, int left, int& joined)
      : store_(std::move(store)), left_(left), joined_(joined) {}
  Result<std::optional<StoredCheckpoint>> newest() override { return store_->newest(); }
  Result<std::string> read(const std::string& name) const override { return store_->read(name); }
  Status write(const CheckpointName& name, std::string_view bytes) override {
    ++joined_;
    return store_->write(name, bytes);
  }
  Status commit(const StoredCheckpoint& checkpoint) override {
    return --left_ < 0 ? Status(Code::kUnavailable, "killed") : store_->commit(checkpoint);
  }

 private:
  const std::unique_ptr<CheckpointStorage> store_;
  int left_;
  int& joined_;
};

// Each of 300,000 groups has rows in all parts of the input, two DISTINCT values, and a long text.
TEST_F(Jobs, the_checkpoint_files_of_a_large_state_are_merged_while_the_job_runs) {
  const std::string script =
      "CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', rows = 3000000, "
      "values = 'n'); " +
      table("total", "keys BIGINT, n BIGINT, least BIGINT, others BIGINT, texts BIGINT") +
      "INSERT INTO total SELECT count(*), sum(n), min(n), sum(others), sum(text::BIGINT) FROM "
      "(SELECT n * 7919 % 300000 AS id, count(*) AS n, count(DISTINCT n // 1500000) AS others, "
      "max(lpad(n::VARCHAR, 40, '0')) AS text FROM numbers GROUP BY id);";
  int joined = 0;
  Status status;
  for (int attempt = 0; attempt < 100; ++attempt) {
    const auto job = Job::make({{{"job.sql", script}}, OutputMode::kLines});
    ASSERT_TRUE(job.ok()) << job.status().message();
    auto store = open_checkpoints(path("state"));
    ASSERT_TRUE(store.ok()) << store.status().message();
    (*job)->enable_checkpoints(std::make_unique<Dying>(std::move(*store), 8 + attempt, joined),
                               std::chrono::milliseconds(20));
    status = (*job)->run();
    if (status.message() != "killed") {
      break;
    }
  }
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("total"),
            std::vector<std::string>{
                R"({"keys":300000,"n":3000000,"least":10,"others":600000,"texts":)" +
                std::to_string(uint64_t{300'000} * (2'700'000 + 2'999'999) / 2) + "}"});
  EXPECT_GT(joined, 0);
}

// Each second has 100,000 rows of 90,000 groups, which a window of three seconds merges in steps.
TEST_F(Jobs, large_windows_give_the_same_results_after_a_restart_with_more_threads) {
  const std::string script =
      "CREATE TABLE numbers (id BIGINT, made TIMESTAMP) WITH (connector = 'generator', "
      "rows = 500000, watermark = 'made', "
      "values = 'n * 7919 % 90000, make_timestamp(1767225600000000 + n * 10)'); " +
      table("windows", "ended VARCHAR, keys BIGINT, n BIGINT") +
      "INSERT INTO windows SELECT strftime(window_end, '%S'), count(*), sum(n)::BIGINT FROM "
      "(SELECT id, window_end, count(*) AS n FROM hop(numbers, made, INTERVAL 1 SECOND, "
      "INTERVAL 3 SECOND) GROUP BY ALL) GROUP BY window_end;";
  std::vector<std::string> expected;
  for (const int rows : {1, 2, 3, 3, 3, 2, 1}) {
    expected.push_back(R"({"ended":"0)" + std::to_string(expected.size() + 1) +
                       R"(","keys":90000,"n":)" + std::to_string(rows) + "00000}");
  }
  for (const size_t threads : {1, 2}) {
    const Status status = run(script, false, threads);
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("windows"), expected) << threads;
  }
  int joined = 0;
  const auto run_until_killed = [&](int checkpoints, size_t threads) {
    const auto job = Job::make({{{"job.sql", script}}, OutputMode::kLines});
    RETURN_IF_ERROR(job);
    auto store = open_checkpoints(path("state"));
    RETURN_IF_ERROR(store);
    (*job)->set_reader_count(threads);
    (*job)->enable_checkpoints(std::make_unique<Dying>(std::move(*store), checkpoints, joined),
                               std::chrono::milliseconds(5));
    return (*job)->run();
  };
  fs::remove(path("windows"));
  Status status(Code::kUnavailable, "killed");
  for (int attempt = 0; attempt < 100 && status.message() == "killed"; ++attempt) {
    status = run_until_killed(2 + attempt, 1);
  }
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("windows"), expected);
  // A window that was closing in a single-threaded job must close after a restart with more
  // threads.
  for (int checkpoints = 3; checkpoints < 8; ++checkpoints) {
    fs::remove(path("windows"));
    fs::remove_all(path("state"));
    (void)run_until_killed(checkpoints, 1);
    status = run_until_killed(1'000, 2);
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("windows"), expected) << checkpoints;
  }
}

// A pipe can be read only once.
TEST_F(Jobs, an_ordinary_table_can_be_filled_from_a_pipe) {
  for (const std::string begin :
       {"CREATE TABLE names AS ",
        "CREATE TABLE names (n BIGINT, name VARCHAR); INSERT INTO Names "}) {
    fs::remove(path("copy"));
    int ends[2];
    ASSERT_EQ(::pipe(ends), 0);
    const std::string lines = "n,name\n1,one\n2,two\n3,three\n";
    ASSERT_EQ(::write(ends[1], lines.data(), lines.size()), static_cast<ssize_t>(lines.size()));
    ::close(ends[1]);
    const Status status =
        run(begin + "FROM read_csv('/dev/fd/" + std::to_string(ends[0]) + "');" +
            table("copy", "n BIGINT, name VARCHAR") + "INSERT INTO Copy FROM names;");
    ::close(ends[0]);
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("copy"),
              (std::vector<std::string>{R"({"n":1,"name":"one"})", R"({"n":2,"name":"two"})",
                                        R"({"n":3,"name":"three"})"}));
  }
}

TEST_F(Jobs, a_checkpoint_of_another_version_of_duckdb_is_refused) {
  write("numbers", {R"({"n":1})"});
  const std::string script = table("numbers", "n BIGINT") + table("total", "n BIGINT") +
                             "INSERT INTO total SELECT sum(n)::BIGINT FROM numbers;";
  ASSERT_TRUE(run(script, true).ok());
  const std::string version = kernel::engine_version();
  const std::string other(version.size(), 'x');
  for (const auto& file : fs::directory_iterator(path("state"))) {
    auto bytes = read_checkpoint_file(file.path());
    if (const size_t place = bytes.ok() ? bytes->find(version) : std::string::npos;
        place != std::string::npos) {
      bytes->replace(place, version.size(), other);
      ASSERT_TRUE(write_checkpoint_file(file.path(), *bytes).ok());
    }
  }
  const Status status = run(script, true);
  EXPECT_EQ(status.code(), Code::kPreconditionFailed);
  EXPECT_TRUE(status.message().starts_with("the checkpoint was written with DuckDB " + other +
                                           ", and this engine has " + version))
      << status.message();
}

TEST_F(Jobs, a_missing_file_of_a_checkpoint_is_named) {
  write("numbers", {R"({"n":1})"});
  const std::string script = table("numbers", "n BIGINT") + table("copy", "n BIGINT") +
                             "INSERT INTO copy SELECT n FROM numbers;";
  ASSERT_TRUE(run(script, true).ok());
  for (const auto& file : fs::directory_iterator(path("state"))) {
    if (file.path().filename() != "lock") {
      fs::remove(file.path());
      fs::create_symlink("missing", file.path());
    }
  }
  const Status status = run(script, true);
  EXPECT_EQ(status.code(), Code::kUnavailable) << "the disk may come back";
  EXPECT_NE(status.message().find("No such file"), std::string::npos) << status.message();
  EXPECT_NE(status.message().find("or remove "), std::string::npos) << status.message();
}

// Stops an unbounded job after it has read the given number of rows, or after ten seconds.
class Enough final : public CheckpointStorage {
 public:
  explicit Enough(uint64_t rows) : rows_(rows) {}
  Result<std::optional<StoredCheckpoint>> newest() override {
    return std::optional<StoredCheckpoint>();
  }
  Status commit(const StoredCheckpoint& checkpoint) override {
    return checkpoint.rows >= rows_          ? Status(Code::kAlreadyExists, "enough")
           : checkpoint.name.number >= 1'000 ? Status(Code::kTimeout, "too few rows")
                                             : Status::success();
  }

 private:
  const uint64_t rows_;
};

TEST_F(Jobs, an_empty_kafka_topic_does_not_block_a_union_with_another_topic) {
  kafka::MockBrokers brokers;
  const std::string options = "WITH (connector = 'kafka', brokers = '" + brokers.address() + "'";
  for (const std::string topic : {"empty", "full", "out"}) {
    brokers.create_topic(topic, 1);
  }
  Status status = run("CREATE TABLE \"full\" (n BIGINT) " + options + ");" +
                      "CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', values = 'n',"
                      "rows = 5); INSERT INTO \"full\" SELECT n FROM numbers;");
  ASSERT_TRUE(status.ok()) << status.message();
  const auto job =
      Job::make({{{"job.sql", "CREATE TABLE \"empty\" (n BIGINT) " + options +
                                  "); CREATE TABLE \"full\" (n BIGINT) " + options +
                                  "); CREATE TABLE \"out\" (n BIGINT) " + options +
                                  "); INSERT INTO \"out\" SELECT n FROM \"empty\" UNION ALL "
                                  "SELECT n FROM \"full\";"}},
                 OutputMode::kLines});
  ASSERT_TRUE(job.ok()) << job.status().message();
  (*job)->enable_checkpoints(std::make_unique<Enough>(5), std::chrono::milliseconds(10));
  status = (*job)->run();
  EXPECT_EQ(status.message(), "enough");
}

TEST_F(Jobs, each_row_reaches_the_topic_once_whichever_thread_read_it) {
  for (const size_t threads : {1, 2}) {
    kafka::MockBrokers brokers;
    brokers.create_topic("out", 1);
    const auto out = [&brokers](const std::string& options) {
      return "CREATE TABLE \"out\" (n BIGINT) WITH (connector = 'kafka', brokers = '" +
             brokers.address() + "'" + options + "); ";
    };
    Status status =
        run(out("") +
                "CREATE TABLE numbers (n BIGINT) WITH (connector = 'generator', "
                "values = 'n', rows = 5000); INSERT INTO \"out\" SELECT n FROM numbers;",
            true, threads);
    ASSERT_TRUE(status.ok()) << status.message();
    fs::remove_all(path("state"));
    status = run(out(", stop = 'latest'") + table("found", "n BIGINT") +
                 "INSERT INTO found SELECT n FROM \"out\";");
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("found").size(), 5'000u) << threads;
  }
}

// Keeps the newest checkpoint in memory.
class Kept final : public CheckpointStorage {
 public:
  explicit Kept(StoredCheckpoint& newest) : newest_(newest) {}
  Result<std::optional<StoredCheckpoint>> newest() override {
    return newest_.name.number == 0 ? std::nullopt : std::optional(newest_);
  }
  Status commit(const StoredCheckpoint& checkpoint) override {
    newest_ = checkpoint;
    return Status::success();
  }

 private:
  StoredCheckpoint& newest_;
};

// A fake cluster whose only table ends once a position is released, or after ten seconds.
class Releasing final : public ClusterConnector {
 public:
  Result<kernel::ExternalFunctions::Values> look_up(const std::string&,
                                                    const std::vector<std::string>&) override {
    return Status(Code::kUnavailable, "there are no keys");
  }
  Result<std::unique_ptr<Sink>> open_sink(kernel::Engine&, const kernel::ConnectorTable&,
                                          const std::vector<kernel::ColumnSpec>&) override {
    return Status(Code::kInvalidArgument, "nothing is written here");
  }
  Result<std::unique_ptr<Source>> open_source(kernel::Engine&,
                                              const kernel::ConnectorTable&) override {
    return std::unique_ptr<Source>(std::make_unique<Words>(released_));
  }
  [[nodiscard]] bool is_released() const { return released_; }

 private:
  class Words final : public Source {
   public:
    explicit Words(std::atomic<bool>& released) : released_(released) {}
    Result<bool> read(const kernel::BatchVisitor&) override {
      std::this_thread::sleep_for(std::chrono::milliseconds(1));
      return !released_ && ++reads_ < 10'000;
    }
    Result<std::string> position() const override { return std::string("here"); }
    Status resume(std::string_view) override { return Status::success(); }
    Status release(std::string_view position) override {
      released_ = position == "here";
      return Status::success();
    }

   private:
    std::atomic<bool>& released_;
    int reads_ = 0;
  };

  std::atomic<bool> released_ = false;
};

// Otherwise a queue would keep all messages, and the job would stop reading from it.
TEST_F(Jobs, readers_release_consumed_input_if_there_are_no_checkpoints) {
  Releasing cluster;
  const auto job = Job::make(
      {{{"job.sql", "CREATE TABLE words (word VARCHAR) WITH (connector = 'queue'); FROM words;"}},
       OutputMode::kDiscard,
       &cluster});
  ASSERT_TRUE(job.ok()) << job.status().message();
  (*job)->set_reader_count(2);
  const Status status = (*job)->run();
  EXPECT_TRUE(status.ok()) << status.message();
  EXPECT_TRUE(cluster.is_released());
}

TEST_F(Jobs, a_query_without_a_source_runs_once) {
  kafka::MockBrokers brokers;
  brokers.create_topic("out", 1);
  const std::string script =
      "CREATE TABLE \"out\" (n BIGINT) WITH (connector = 'kafka', brokers = '" + brokers.address() +
      "'); INSERT INTO \"out\" VALUES (4711);";
  StoredCheckpoint checkpoint;
  for (const bool is_first : {true, false}) {
    const auto job = Job::make({{{"job.sql", script}}, OutputMode::kLines});
    ASSERT_TRUE(job.ok()) << job.status().message();
    (*job)->enable_checkpoints(std::make_unique<Kept>(checkpoint), std::chrono::milliseconds(10));
    const Status status = (*job)->run();
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(checkpoint.bytes.contains("{\"n\":4711}"), is_first);
  }
}

}  // namespace
}  // namespace quorate::stream
