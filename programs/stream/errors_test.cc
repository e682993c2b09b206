// SPDX-License-Identifier: Apache-2.0
// Tests that a job's error names the table or the query that failed.
#include "programs/stream/jobs_test.h"

namespace quorate::stream {
namespace {

class JobErrors : public Jobs {
 protected:
  // Runs the script on two fixed rows and returns the job's error.
  [[nodiscard]] std::string error(const std::string& script, size_t threads = 1) {
    write("visits", {R"({"n":1,"name":"one","seen":"2026-01-01 00:00:01"})",
                     R"({"n":2,"name":"two","seen":"2026-01-01 00:00:21"})"});
    const std::string visits =
        table("visits", "n BIGINT, name VARCHAR, seen TIMESTAMP", ", watermark = 'seen'");
    return run(visits + table("out", "n BIGINT") + "\n" + script, false, threads).message();
  }
};

TEST_F(JobErrors, the_error_of_a_query_gives_its_position_in_the_script) {
  for (const std::string query :
       {"INSERT INTO out SELECT name::BIGINT FROM visits;",
        "INSERT INTO out SELECT max(name::BIGINT) FROM visits;",
        "INSERT INTO out SELECT max(name)::BIGINT FROM tumble(visits, seen, INTERVAL 10 SECOND) "
        "GROUP BY window_end;",
        "INSERT INTO out SELECT a.name::BIGINT FROM visits a JOIN visits b USING (n);",
        "SELECT name::BIGINT AS n FROM visits_late UNION ALL SELECT name::BIGINT FROM visits;",
        "SELECT name::BIGINT FROM (SELECT 'one' AS name);"}) {
    for (const size_t threads : {size_t{1}, size_t{2}}) {
      const std::string text = error("SELECT 1;\n  " + query, threads);
      EXPECT_TRUE(text.starts_with("job.sql:3:3: ")) << query << "\n" << text;
      EXPECT_NE(text.find("Could not convert"), std::string::npos) << text;
    }
  }
}

TEST_F(JobErrors, the_error_of_a_table_names_the_table) {
  write("numbers", {R"({"n":1})", R"({"n":"much"})"});
  EXPECT_TRUE(error(table("numbers", "n BIGINT") + "INSERT INTO out FROM numbers;")
                  .starts_with("table numbers: " + path("numbers") + ":2: "));
  EXPECT_TRUE(error("CREATE TABLE lost (n BIGINT) WITH (connector = 'file', path = '/nowhere/at');"
                    "INSERT INTO lost SELECT n FROM visits;")
                  .starts_with("table lost: /nowhere/at: "));
  EXPECT_TRUE(error("CREATE TABLE device (n BIGINT) WITH (connector = 'file', path = '/dev/full');"
                    "INSERT INTO device SELECT n FROM visits;")
                  .starts_with("table device: /dev/full: "));
}

TEST_F(JobErrors, an_event_time_with_a_time_zone_is_refused) {
  const std::string text = error(
      "CREATE TABLE t (a TIMESTAMPTZ) WITH (connector = 'stdin', watermark = 'a');"
      "SELECT count(*) FROM tumble(t, a, INTERVAL 1 HOUR) GROUP BY window_end;");
  EXPECT_TRUE(
      text.starts_with("job.sql:2:1: the event time of table t must be a TIMESTAMP, but a "
                       "is a TIMESTAMP WITH TIME ZONE"))
      << text;
}

TEST_F(JobErrors, syntax_of_another_sql_dialect_gets_a_hint) {
  const std::pair<std::string, std::string> rows[] = {
      {"CREATE TABLE t (a TIMESTAMP(3), WATERMARK FOR a AS a - INTERVAL '5' SECOND)",
       "watermark ="},
      {"CREATE TABLE t (a BIGINT, PRIMARY KEY (a) NOT ENFORCED) WITH ('connector' = 'kafka')",
       "Leave NOT ENFORCED out"},
      {"SELECT count(*) FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(a), INTERVAL '1' HOUR))",
       "FROM tumble("},
      {"SELECT count(*) FROM tumble(TABLE t, DESCRIPTOR(a), INTERVAL '1' HOUR)", "FROM tumble("},
      {"SELECT count(*) FROM t GROUP BY a EMIT CHANGES", "Leave EMIT out"},
      {"WITH c AS CHANGELOG FROM t SELECT * FROM c", "a sink without a key"},
      {"SELECT * FROM a UNION ALL CORRESPONDING SELECT * FROM b", "the common columns"},
      {"SELECT min(a) OVER (ORDER BY a SESSION WITH GAP '1 hour') FROM t", "FROM session("},
      {"CREATE TABLE t (a TIMESTAMP AS proctime())", "AS (_arrival)"},
      {"create stream t (a BIGINT) with (kafka_topic = 't')", "CREATE TABLE"},
      {"CREATE SOURCE t FROM KAFKA CONNECTION k (TOPIC 't')", "CREATE TABLE"}};
  for (const auto& [statement, hint] : rows) {
    const std::string text = error(statement + ";");
    const size_t last = text.rfind('\n') + 1;
    EXPECT_NE(text.find(hint, last), std::string::npos) << text;
  }
  EXPECT_TRUE(error("SELEC 1").ends_with("^"));
}

TEST_F(JobErrors, invalid_connector_options_are_refused_before_the_job_runs) {
  const std::pair<std::string, std::string> rows[] = {
      {"'generator', values = 'm, 1'", "the option values: Referenced column \"m\" not found"},
      {"'generator', values = 'n'", "the option values: table \"t\" has 1 columns available but 2"},
      {"'generator', values = 'n, n'", "the option values: Unimplemented type for cast"},
      {"'generator', values = 'n, n', rows = 'all'", "the option rows must be a number, not 'all'"},
      {"'stdin', watermark = 'seen - 5'", "the option watermark: "},
      {"'keys', key = 'nosuch'", "the option key: Referenced column \"nosuch\" not found"},
      {"'kafka', brokers = 'b', value = 'n +'", "the option value: "}};
  for (const auto& [options, text] : rows) {
    const auto job = Job::make(
        {{{"job.sql",
           "\nCREATE TABLE t (n BIGINT, seen TIMESTAMP) WITH (connector = " + options + ");"}},
         OutputMode::kReject});
    EXPECT_TRUE(job.status().message().starts_with("job.sql:2:1: table t: " + text))
        << options << "\n"
        << job.status().message();
  }
}

}  // namespace
}  // namespace quorate::stream
