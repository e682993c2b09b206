// SPDX-License-Identifier: Apache-2.0
// Tests of the tables that a job's queries use.
#include "programs/stream/jobs_test.h"

namespace quorate::stream {
namespace {

TEST_F(Jobs, a_table_in_another_schema_is_not_treated_as_a_stream) {
  write("numbers", {R"({"n":1})"});
  const Status status = run(table("numbers", "n BIGINT") + table("all_of_them", "n BIGINT") +
                            "CREATE SCHEMA side; CREATE TABLE side.numbers AS SELECT 5 AS n;"
                            "CREATE TABLE IF NOT EXISTS numbers (m BIGINT) "
                            "WITH (connector = 'stdin');"
                            "INSERT INTO side.numbers SELECT 6;"
                            "INSERT INTO all_of_them SELECT n FROM side.numbers;"
                            "INSERT INTO all_of_them SELECT n FROM numbers;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("all_of_them"),
            (std::vector<std::string>{R"({"n":1})", R"({"n":5})", R"({"n":6})"}));
}

TEST_F(Jobs, a_table_name_does_not_collide_with_internal_names) {
  write("numbers", {R"({"n":1})", R"({"n":2})"});
  const Status status =
      run(table("numbers", "n BIGINT") + table("joined", "n BIGINT, to_n BIGINT") +
          "CREATE TABLE edge AS SELECT 1 AS n, 7 AS to_n;"
          "INSERT INTO joined SELECT n, to_n FROM numbers JOIN edge USING (n);"
          "INSERT INTO joined FROM edge;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("joined"),
            (std::vector<std::string>{R"({"n":1,"to_n":7})", R"({"n":1,"to_n":7})"}));
}

TEST_F(Jobs, an_output_file_cannot_be_shared_with_another_table) {
  const std::string in = table("numbers", "n BIGINT");
  const std::string copy = "INSERT INTO copy SELECT n FROM numbers;";
  const std::string stdin = " (n BIGINT) WITH (connector = 'stdin');";
  const std::pair<std::string, std::string> rows[] = {
      {in + "INSERT INTO numbers SELECT n + 1 FROM numbers;", "which table numbers writes"},
      {in + "CREATE TABLE copy (n BIGINT) WITH (connector = 'file', path = '" + path("./numbers") +
           "');" + copy,
       "which table copy writes"},
      {in + table("copy", "n BIGINT") + copy + "SELECT n FROM copy;", "which table copy writes"},
      {"CREATE TABLE a" + stdin + "CREATE TABLE b" + stdin + "SELECT n FROM a; SELECT n FROM b;",
       "table b reads standard input, which table a reads"}};
  for (const auto& [script, error] : rows) {
    write("numbers", {R"({"n":1})"});
    const Status status = run(script);
    EXPECT_NE(status.message().find(error), std::string::npos) << script << status.message();
    EXPECT_EQ(read("numbers"), std::vector<std::string>{R"({"n":1})"});
  }
  const Status status = run(in + table("copy", "n BIGINT") + copy + copy);
  EXPECT_TRUE(status.ok()) << status.message();
}

TEST_F(Jobs, a_stream_cannot_be_defined_twice) {
  const std::string numbers = "TABLE numbers (n BIGINT) WITH (connector = 'stdin');";
  const Status status = run("CREATE " + numbers + "CREATE OR REPLACE " + numbers);
  EXPECT_NE(status.message().find("table numbers already exists"), std::string::npos)
      << status.message();
}

TEST_F(Jobs, a_count_query_that_reads_no_column_counts_all_rows) {
  write("numbers", {R"({"n":1})", R"({"n":2})"});
  const Status status = run(table("numbers", "n BIGINT") + table("total", "n BIGINT") +
                            "INSERT INTO total SELECT count(*) FROM numbers;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("total"), std::vector<std::string>{R"({"n":2})"});
}

TEST_F(Jobs, the_output_of_describe_can_be_queried_as_a_table) {
  const std::string tables =
      table("visits", "n BIGINT, seen TIMESTAMP") + table("columns", "column_name VARCHAR");
  for (const std::string described :
       {"(DESCRIBE visits)", "(SHOW visits)", "(DESCRIBE SELECT 1 AS n, 2 AS seen)"}) {
    write("visits", {});
    const Status status =
        run(tables + "INSERT INTO columns SELECT column_name FROM " + described + ";");
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("columns"),
              (std::vector<std::string>{R"({"column_name":"n"})", R"({"column_name":"seen"})"}));
  }
}

TEST_F(Jobs, sql_pivot_works_on_a_non_streaming_table) {
  const Status status =
      run(table("sums", "a BIGINT, b BIGINT") +
          "CREATE TABLE side AS FROM (VALUES ('a', 1), ('b', 2), ('a', 3)) s(k, n);"
          "INSERT INTO sums PIVOT side ON k USING sum(n)::BIGINT;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("sums"), std::vector<std::string>{R"({"a":4,"b":2})"});
}

TEST_F(Jobs, a_query_that_calls_now_can_resume_after_a_restart) {
  write("numbers", {R"({"n":1})"});
  const std::string script = table("numbers", "n BIGINT") + table("total", "n BIGINT") +
                             "INSERT INTO total SELECT least(max(n + epoch(now())), 1)::BIGINT "
                             "FROM numbers;";
  for (int attempt = 0; attempt < 2; ++attempt) {
    const Status status = run(script, true);
    ASSERT_TRUE(status.ok()) << status.message();
    EXPECT_EQ(read("total"), std::vector<std::string>{R"({"n":1})"});
  }
}

TEST_F(Jobs, sql_date_and_time_functions_use_the_configured_time_zone) {
  write("numbers", {R"({"n":1})"});
  const Status status =
      run("SET TimeZone = 'Pacific/Kiritimati';" + table("numbers", "n BIGINT") +
          table("times", "today BOOLEAN, time BOOLEAN, age BOOLEAN") +
          "INSERT INTO times SELECT today() = now()::DATE, "
          "localtimestamp = now()::TIMESTAMP AND localtime = localtimestamp::TIME, "
          "age(today()::TIMESTAMPTZ) = INTERVAL 0 DAY FROM numbers WHERE n = 1;");
  ASSERT_TRUE(status.ok()) << status.message();
  EXPECT_EQ(read("times"), std::vector<std::string>{R"({"today":true,"time":true,"age":true})"});
}

}  // namespace
}  // namespace quorate::stream
