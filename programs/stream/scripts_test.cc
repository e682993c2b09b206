// SPDX-License-Identifier: Apache-2.0
// Tests of which scripts the engine accepts or rejects, and of the positions in its errors.
#include <gtest/gtest.h>

#include "programs/stream/query_instance_test.h"

namespace quorate::stream {
namespace {

// These statements run while the script is loaded, when the stream has no rows yet.
TEST(Scripts, only_queries_may_read_a_stream) {
  for (const std::string statement :
       {"CREATE TABLE copy AS SELECT * FROM bid", "CREATE TABLE copy AS FROM prices",
        "CREATE TABLE copy WITH (connector = 'stdout') AS FROM bid",
        "CREATE TABLE copy AS SELECT 1 WHERE EXISTS (FROM bid_late)", "COPY bid TO '/dev/null'",
        "COPY (SELECT max(price) FROM bid) TO '/dev/null'",
        "COPY bid FROM '/dev/null' (AUTO_DETECT false)", "INSERT INTO side SELECT price FROM bid",
        "UPDATE side SET n = (SELECT count(*) FROM bid)", "DELETE FROM side USING bid",
        "DELETE FROM bid", "UPDATE bid SET price = 0",
        "MERGE INTO side USING bid ON n = price WHEN MATCHED THEN DELETE",
        "PIVOT bid ON channel USING sum(price)", "FROM (PIVOT bid ON channel USING sum(price))",
        "SET VARIABLE most = (SELECT max(price) FROM bid)", "PREPARE all_of_them AS FROM bid"}) {
    auto engine = kernel::Engine::open();
    ASSERT_TRUE(engine.ok());
    const auto read = [&](const std::string& script) {
      return (*engine)->read("job.sql", script).status();
    };
    const Status usable = read(std::string(kBid) +
                               "CREATE VIEW prices AS SELECT price FROM bid;"
                               "CREATE MACRO dear(p) AS TABLE FROM bid WHERE price > p;"
                               "CREATE TABLE side AS SELECT 1 AS n; COPY side TO '/dev/null';"
                               "UPDATE side SET n = 2;");
    ASSERT_TRUE(usable.ok()) << usable.message();
    const Status status = read("SELECT 1;\n" + statement + ";");
    EXPECT_EQ(status.code(), Code::kInvalidArgument) << statement;
    EXPECT_TRUE(status.message().starts_with("job.sql:2:1: bid")) << status.message();
    EXPECT_NE(status.message().find(" is a stream"), std::string::npos) << status.message();
    EXPECT_NE(status.message().find("\n  ^"), std::string::npos) << status.message();
  }
}

TEST(Scripts, a_table_that_a_query_reads_cannot_be_dropped_or_altered) {
  const std::pair<std::string, std::string> rows[] = {
      {"DROP TABLE bid", "table bid cannot be dropped"},
      {"ALTER TABLE bid RENAME TO old", "table bid cannot be dropped, altered"},
      {"CREATE OR REPLACE TABLE main.bid AS SELECT 1 AS n", "table bid cannot be"},
      {"CREATE TABLE side AS SELECT 1 AS n; FROM side; DROP TABLE side", "table side cannot be"},
      {"ATTACH ':memory:' AS other; CREATE TABLE other.side AS SELECT 1 AS n;"
       "SELECT price FROM bid JOIN other.side ON n = price; DETACH other",
       "other"},
      {"CREATE SCHEMA s; CREATE TABLE s.bid (n BIGINT) WITH (connector = 'stdin')",
       "table bid: a stream must be in the default schema"},
      {"INSERT INTO bid_late FROM bid", "bid_late gets the late rows"},
      {"CREATE TABLE t (a BIGINT, b AS (a + 1)) WITH (connector = 'stdout');"
       "INSERT INTO t SELECT price, 1 FROM bid",
       "table t has computed columns"},
      {"CREATE TABLE a_late (n BIGINT); CREATE TABLE a (t TIMESTAMP) "
       "WITH (connector = 'stdin', watermark = 't')",
       "Table with name \"a_late\" already exists"}};
  for (const auto& [statement, error] : rows) {
    auto engine = kernel::Engine::open();
    ASSERT_TRUE(engine.ok());
    const Status status = (*engine)->read("job.sql", std::string(kBid) + statement).status();
    EXPECT_NE(status.message().find(error), std::string::npos) << statement << status.message();
  }
}

TEST(Scripts, a_clause_that_would_be_ignored_is_refused) {
  const std::string file = testing::TempDir() + "/quorate-numbers.csv";
  const std::pair<std::string, std::string> rows[] = {
      {"CREATE TABLE t (n BIGINT NOT NULL) WITH (connector = 'stdin')", "no other constraints"},
      {"CREATE TABLE t WITH (connector = 'stdout') AS SELECT 1 AS n", "declare its columns"},
      {"INSERT INTO bid FROM bid RETURNING price", "a query cannot change tables"},
      {"WITH t AS (DELETE FROM side RETURNING n) FROM t", "a query cannot change tables"},
      {"INSERT INTO side SELECT 2 RETURNING n", "rows of this statement would be lost"},
      {"PREPARE p AS SELECT 1; EXECUTE p", "rows of this statement would be lost"},
      {"SELECT price + $1 FROM bid", "must not contain parameters"},
      {"COPY side TO '" + file + "'; FROM '" + file + "'", "cannot read this file directly"}};
  for (const auto& [statement, error] : rows) {
    auto engine = kernel::Engine::open();
    ASSERT_TRUE(engine.ok());
    const Status status =
        (*engine)
            ->read("job.sql", std::string(kBid) + "CREATE TABLE side AS SELECT 1 AS n;" + statement)
            .status();
    EXPECT_NE(status.message().find(error), std::string::npos) << statement << status.message();
  }
}

TEST(Scripts, a_query_cannot_use_a_sequence) {
  for (const std::string query : {"SELECT\n  nextval('ids') FROM bid", "SELECT\n  nextval('ids')",
                                  "SELECT max(price) FROM bid GROUP BY\n  currval('ids')",
                                  "SELECT price FROM bid WHERE price >\n  nextval('ids') + 1"}) {
    auto engine = kernel::Engine::open();
    ASSERT_TRUE(engine.ok());
    const std::string text =
        (*engine)
            ->read("job.sql", std::string(kBid) + "CREATE SEQUENCE ids;" +
                                  "CREATE TABLE side AS SELECT nextval('ids') AS id;\n" + query)
            .status()
            .message();
    EXPECT_TRUE(text.starts_with("job.sql:3:3: a query cannot use a sequence")) << text;
  }
}

TEST(Scripts, error_positions_are_counted_in_characters) {
  auto engine = kernel::Engine::open();
  ASSERT_TRUE(engine.ok());
  const auto error = [&](const std::string& script) {
    return (*engine)->read("job.sql", script).status().message();
  };
  EXPECT_TRUE(error("SELECT 'größe' || nosuch").starts_with("job.sql:1:19: "));
  EXPECT_TRUE(error("SELECT 1;\nCREATE TABLE t (seen TIMESTAMP) "
                    "WITH (connector = 'stdin', watermark = 'seen -')")
                  .starts_with("job.sql:2:1: the option watermark of table t: "));
}

TEST(Scripts, a_query_that_reads_the_clock_is_marked_as_not_repeatable) {
  const auto objections = [](const std::string& query) {
    auto engine = kernel::Engine::open();
    EXPECT_TRUE(engine.ok());
    const auto read = (*engine)->read("job.sql", std::string(kBid) + query);
    EXPECT_TRUE(read.ok()) << read.status().message();
    return read.ok() ? read->back().plan.nondeterministic_expressions.size() : 0;
  };
  for (const std::string clock :
       {"now()", "current_timestamp", "current_date", "today()", "current_time", "localtimestamp",
        "transaction_timestamp()", "random()", "age(date_time)", "date_trunc('day', now())",
        "list_transform([1], lambda x: epoch(now()) + x)"}) {
    EXPECT_EQ(objections("SELECT price, " + clock + " FROM bid"), 1u) << clock;
  }
  EXPECT_EQ(objections("SELECT price FROM bid WHERE date_time < now()"), 1u);
  EXPECT_EQ(objections("SELECT max(price) FROM bid GROUP BY today()"), 1u);
  EXPECT_EQ(objections("SELECT a.price FROM bid a JOIN bid b ON a.price = b.price + year(now())"),
            1u);
  EXPECT_EQ(objections("SELECT year(date_time::TIMESTAMPTZ), current_schema() FROM bid"), 0u)
      << "they depend on settings, which the script repeats";
}

TEST(Scripts, the_clock_is_read_when_rows_are_processed) {
  QueryInstance query(
      "SELECT age(date_time - INTERVAL 30 YEAR) > INTERVAL 1 YEAR AS old, "
      "list_transform([price], lambda x: year(now()) > 2000 + x) AS past, "
      "age('infinity'::TIMESTAMP) AS never FROM bid");
  query.push({bid(1, 5, 0)});
  EXPECT_EQ(query.finish(), std::vector<std::string>{R"({"old":true,"past":[true],"never":null})"});
  for (const std::string clock : {"now()", "localtimestamp"}) {
    QueryInstance times("SELECT epoch_us(" + clock + ") AS time FROM bid");
    times.push({bid(1, 5, 0)});
    const auto first = times.output();
    times.push({bid(1, 5, 0)});
    EXPECT_NE(times.output(), first) << clock;
  }
}

TEST(Scripts, an_error_is_shown_once_with_its_position) {
  for (const std::string statement :
       {"CREATE TABLE a (b BIGINT,\n  c nosuch) WITH (connector = 'stdin');",
        "CREATE TABLE a (b BIGINT,\n  c nosuch);", "CREATE TABLE a AS SELECT\n    nosuch;"}) {
    for (const std::string before : {"", "SELECT 1;\n"}) {
      auto engine = kernel::Engine::open();
      ASSERT_TRUE(engine.ok());
      const std::string text = (*engine)->read("job.sql", before + statement).status().message();
      const std::string place = before.empty() ? "job.sql:2:5: " : "job.sql:3:5: ";
      EXPECT_TRUE(text.starts_with(place)) << text;
      EXPECT_EQ(text.find("LINE"), std::string::npos) << text;
      EXPECT_TRUE(text.ends_with("\n      ^")) << text;
    }
  }
}

}  // namespace
}  // namespace quorate::stream
