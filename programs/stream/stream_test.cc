// SPDX-License-Identifier: Apache-2.0
// Tests of windows, sessions and their state, one batch at a time.
#include <gtest/gtest.h>

#include <algorithm>

#include "programs/stream/kernel/batch.h"
#include "programs/stream/query_instance_test.h"

namespace quorate::stream {
namespace {

TEST(Windows, a_window_closes_when_time_passes_its_end) {
  QueryInstance query(
      "SELECT auction, count(*) AS n FROM tumble(bid, date_time, INTERVAL 10 SECOND) "
      "GROUP BY auction, window_end");
  query.push({bid(1, 5, 0), bid(1, 5, 9), bid(2, 5, 9), bid(1, 5, 10)});
  query.advance(second(9));
  EXPECT_EQ(query.output(), std::vector<std::string>());
  query.advance(second(10));
  EXPECT_EQ(query.output(),
            (std::vector<std::string>{"{\"auction\":1,\"n\":2}", "{\"auction\":2,\"n\":1}"}));
  query.push({bid(1, 5, 3)});
  EXPECT_EQ(query.graph().late_rows(), 1u);
  EXPECT_EQ(query.finish(), std::vector<std::string>{"{\"auction\":1,\"n\":1}"});
}

TEST(Windows, a_late_row_counts_in_the_sliding_windows_that_are_open) {
  QueryInstance query(
      "SELECT strftime(window_start, '%S') AS begin, count(*) AS n "
      "FROM hop(bid, date_time, INTERVAL 5 SECOND, INTERVAL 10 SECOND) GROUP BY window_start");
  query.push({bid(1, 5, 1), bid(1, 5, 6)});
  query.advance(second(10));
  EXPECT_EQ(query.output(),
            (std::vector<std::string>{"{\"begin\":\"05\",\"n\":1}", "{\"begin\":\"10\",\"n\":2}"}));
  query.push({bid(1, 5, 7), bid(1, 5, 2)});
  EXPECT_EQ(query.graph().late_rows(), 1u);
  EXPECT_EQ(query.finish(), std::vector<std::string>{"{\"begin\":\"15\",\"n\":2}"});
}

// The panes of the next window change after an earlier window has merged them.
TEST(Windows, a_late_row_counts_in_each_window_that_is_open) {
  QueryInstance query(
      "SELECT strftime(window_end, '%S') AS ended, list(price) AS prices "
      "FROM hop(bid, date_time, INTERVAL 2 SECOND, INTERVAL 8 SECOND) GROUP BY window_end");
  query.push({bid(1, 10, 3), bid(1, 20, 7), bid(1, 30, 9)});
  query.advance(second(8));
  EXPECT_EQ(query.output().back(), "{\"ended\":\"18\",\"prices\":[10,20]}");
  for (const int price : {31, 32, 33}) {
    query.push({bid(1, price, 9)});
  }
  query.push({bid(1, 15, 5)});  // its pane was empty
  query.push({bid(1, 34, 9)});
  query.push({bid(1, 11, 3)});
  query.advance(second(10));
  EXPECT_EQ(query.output(),
            std::vector<std::string>{"{\"ended\":\"20\",\"prices\":[10,11,15,20,30,31,32,33,34]}"});
}

// Enough groups that a window closes in several steps.
constexpr int kManyGroups = 70'000;

std::vector<std::string> many_bids(int price, int second) {
  std::vector<std::string> lines;
  for (int auction = 0; auction < kManyGroups; ++auction) {
    lines.push_back(bid(auction, price, second));
  }
  return lines;
}

constexpr const char* kListPrices =
    "SELECT auction, strftime(window_end, '%S') AS ended, list(price) AS prices, "
    "count(DISTINCT price) AS kinds "
    "FROM hop(bid, date_time, INTERVAL 2 SECOND, INTERVAL 8 SECOND) GROUP BY auction, window_end";

std::string prices(const std::string& ended, const std::string& list, int kinds) {
  return "{\"auction\":7,\"ended\":\"" + ended + "\",\"prices\":[" + list +
         "],\"kinds\":" + std::to_string(kinds) + "}";
}

// Checks the total number of lines, and returns those of auction 7.
std::vector<std::string> lines_of_seven(const std::vector<std::string>& lines, size_t windows) {
  EXPECT_EQ(lines.size(), windows * kManyGroups);
  std::vector<std::string> found;
  std::copy_if(lines.begin(), lines.end(), std::back_inserter(found),
               [](const std::string& line) { return line.starts_with("{\"auction\":7,"); });
  return found;
}

TEST(Windows, a_sliding_window_with_many_keys_accepts_input_while_it_computes_its_result) {
  QueryInstance query(kListPrices);
  query.push(many_bids(1, 3));
  query.push(many_bids(2, 7));
  query.advance(second(8));
  EXPECT_TRUE(query.graph().has_pending_output());
  EXPECT_TRUE(query.graph().delays_checkpoint());     // another thread sorts the groups
  EXPECT_EQ(query.output().size(), 2 * kManyGroups);  // the two earlier windows
  query.push({bid(7, 3, 8)});
  while (query.graph().has_pending_output()) {
    EXPECT_EQ(query.output().size(), 0u);
    ASSERT_TRUE(query.graph().emit_pending_output().ok());
  }
  EXPECT_EQ(lines_of_seven(query.output(), 1), std::vector<std::string>{prices("18", "1,2", 2)});
}

TEST(Windows, a_large_tumbling_window_accepts_input_while_it_computes_its_result) {
  QueryInstance query(
      "SELECT auction, strftime(window_end, '%S') AS ended, list(price) AS prices, "
      "count(DISTINCT price) AS kinds "
      "FROM tumble(bid, date_time, INTERVAL 10 SECOND) GROUP BY auction, window_end");
  query.push(many_bids(1, 3));
  const auto saved = query.graph().save(SnapshotScope::kChanges);  // moves some of the groups
  ASSERT_TRUE(saved.ok());
  query.push(many_bids(2, 7));
  query.push({bid(7, 3, 11)});
  query.advance(second(10));
  EXPECT_TRUE(query.graph().has_pending_output());
  query.push({bid(7, 3, 12), bid(7, 4, 9)});
  while (query.graph().has_pending_output()) {
    EXPECT_EQ(query.output().size(), 0u);
    ASSERT_TRUE(query.graph().emit_pending_output().ok());
  }
  EXPECT_EQ(lines_of_seven(query.output(), 1), std::vector<std::string>{prices("20", "1,2", 2)});
  EXPECT_EQ(query.graph().late_rows(), 1u);
  EXPECT_EQ(query.finish(), std::vector<std::string>{prices("30", "3,3", 1)});
}

// A checkpoint holds either the groups of a window or its output rows, never both.
TEST(Windows, a_window_that_closes_during_a_checkpoint_is_not_emitted_again_after_a_restore) {
  const std::string count =
      "SELECT auction, strftime(window_end, '%S') AS ended, list(price) AS prices, "
      "count(DISTINCT price) AS kinds "
      "FROM tumble(bid, date_time, INTERVAL 10 SECOND) GROUP BY auction, window_end";
  QueryInstance query(count);
  query.push(many_bids(1, 3));
  const auto first = query.graph().save(SnapshotScope::kAll);
  query.advance(second(10));
  ASSERT_TRUE(query.graph().delays_checkpoint());
  const auto changes = query.graph().save(SnapshotScope::kChanges);
  ASSERT_TRUE(first.ok() && changes.ok());
  EXPECT_FALSE(query.graph().has_pending_output());
  EXPECT_EQ(lines_of_seven(query.output(), 1), std::vector<std::string>{prices("20", "1", 1)});
  QueryInstance other(count);
  ASSERT_TRUE(other.graph().restore({*first, *changes}).ok());
  EXPECT_EQ(other.finish(), std::vector<std::string>());
}

// The row is too late for the closing window, but the following windows must include it.
TEST(Windows, a_row_is_excluded_from_a_closing_window_but_included_in_later_open_ones) {
  QueryInstance query(kListPrices);
  query.push(many_bids(1, 3));
  query.push(many_bids(2, 7));
  query.advance(second(8));
  ASSERT_TRUE(query.graph().has_pending_output());
  (void)query.output();
  query.push({bid(7, 3, 5)});
  EXPECT_FALSE(query.graph().has_pending_output());
  EXPECT_EQ(lines_of_seven(query.output(), 1), std::vector<std::string>{prices("18", "1,2", 2)});
  query.advance(second(10));
  while (query.graph().has_pending_output()) {
    ASSERT_TRUE(query.graph().emit_pending_output().ok());
  }
  EXPECT_EQ(lines_of_seven(query.output(), 1),
            std::vector<std::string>{prices("20", "1,3,2", 2 + 1)});
  EXPECT_EQ(query.graph().late_rows(), 0u);
}

// With a backlog, each window is still closing when the next one becomes due.
TEST(Windows, a_query_downstream_of_a_window_does_not_wait_for_the_next_window) {
  QueryInstance query(
      "SELECT strftime(window_end, '%S') AS ended, auction FROM (SELECT auction, window_end, "
      "count(*) FROM hop(bid, date_time, INTERVAL 2 SECOND, INTERVAL 8 SECOND) GROUP BY ALL) "
      "QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY auction) = 1");
  query.push(many_bids(1, 3));
  query.push(many_bids(2, 7));
  query.advance(second(8));
  ASSERT_TRUE(query.graph().has_pending_output());
  EXPECT_EQ(query.output(), (std::vector<std::string>{"{\"ended\":\"14\",\"auction\":0}",
                                                      "{\"ended\":\"16\",\"auction\":0}"}));
  query.advance(second(10));
  ASSERT_TRUE(query.graph().has_pending_output());
  EXPECT_EQ(query.output(), std::vector<std::string>{"{\"ended\":\"18\",\"auction\":0}"});
}

// Merging so few groups in steps would cost more than merging them at once.
TEST(Windows, a_sliding_window_with_few_keys_emits_its_result_synchronously) {
  QueryInstance query(
      "SELECT auction, count(*) AS n FROM hop(bid, date_time, INTERVAL 1 SECOND, "
      "INTERVAL 45 SECOND) GROUP BY auction, window_end");
  for (int pane = 0; pane < 45; ++pane) {
    std::vector<std::string> lines;
    for (int auction = 0; auction < 2'000; ++auction) {
      lines.push_back(bid(auction, 1, pane));
    }
    query.push(lines);
  }
  query.advance(second(45));
  EXPECT_FALSE(query.graph().has_pending_output());
  EXPECT_EQ(query.output().size(), 45u * 2'000);
}

TEST(Windows, a_join_on_the_maximum_count_of_a_window_filters_out_other_rows_early) {
  const std::string counts =
      "(SELECT auction, count(*) AS n, window_end FROM hop(bid, date_time, INTERVAL 2 SECOND, "
      "INTERVAL 6 SECOND) GROUP BY ALL)";
  const auto join = [&](const std::string& top, const std::string& condition) {
    return "SELECT counts.auction, counts.n, counts.window_end FROM " + counts +
           " AS counts JOIN " + "(SELECT max(n) AS most, window_end FROM " + counts + top +
           " GROUP BY window_end) AS top " + "ON counts.window_end = top.window_end AND " +
           condition;
  };
  const auto run = [](const std::string& text, bool is_greatest) {
    QueryInstance query(text);
    const auto& nodes = query.nodes();
    EXPECT_EQ(std::any_of(
                  nodes.begin(), nodes.end(),
                  [](const kernel::PlanNode& node) { return node.max_filter_column.has_value(); }),
              is_greatest)
        << text;
    for (int i = 0; i < 400; ++i) {
      query.push({bid(i * 7919 % 1009 % 13, i, i / 20)});
      query.advance(second(i / 20));
    }
    return query.finish();
  };
  const auto expected = run(join("", "counts.n + 1 > top.most"), false);
  EXPECT_GT(expected.size(), 12u);
  EXPECT_EQ(run(join("", "counts.n >= top.most"), true), expected);
  EXPECT_EQ(run(join("", "top.most = counts.n"), true), expected);
  // These queries need all rows, so none may be dropped early.
  EXPECT_GT(run(join("", "counts.n <= top.most"), false).size(), expected.size());
  EXPECT_GT(run(join(" WHERE n < 4", "counts.n >= top.most"), false).size(), expected.size());
  EXPECT_GT(
      run(join("", "counts.n >= top.most") + " UNION ALL SELECT * FROM " + counts, false).size(),
      expected.size());
}

TEST(Sessions, a_session_ends_when_its_gap_is_over) {
  QueryInstance query(
      "SELECT auction, count(*) AS n, strftime(window_end, '%S') AS ended "
      "FROM session(bid, date_time, INTERVAL 5 SECOND, auction) GROUP BY auction, window_end");
  query.push({bid(1, 5, 4), bid(1, 5, 0), bid(2, 5, 0), bid(1, 5, 9), bid(1, 5, 15)});
  query.advance(second(6));
  EXPECT_EQ(query.output(), std::vector<std::string>{"{\"auction\":2,\"n\":1,\"ended\":\"15\"}"});
  query.advance(second(15));
  EXPECT_EQ(query.output(), std::vector<std::string>{"{\"auction\":1,\"n\":3,\"ended\":\"24\"}"});
  query.push({bid(2, 5, 1)});
  EXPECT_EQ(query.finish(), std::vector<std::string>{"{\"auction\":1,\"n\":1,\"ended\":\"30\"}"});
  EXPECT_EQ(query.graph().late_rows(), 1u);
}

TEST(Sessions, a_row_that_comes_exactly_one_gap_later_belongs_to_the_session) {
  QueryInstance query(
      "SELECT auction, count(*) AS n FROM session(bid, date_time, INTERVAL 5 SECOND, auction) "
      "GROUP BY auction, window_end");
  query.push({bid(1, 5, 0)});
  query.advance(second(5));
  query.push({bid(1, 5, 5)});
  EXPECT_EQ(query.finish(), std::vector<std::string>{"{\"auction\":1,\"n\":2}"});
}

// The query saves its changes at each barrier. A second instance that is restored at any barrier
// must produce the rest of the output.
TEST(State, a_query_resumes_from_any_checkpoint_barrier) {
  const char* const kQueries[] = {
      "SELECT auction, window_end, sum(price) FROM tumble(bid, date_time, INTERVAL 4 SECOND) "
      "GROUP BY ALL",
      "SELECT auction, window_end, sum(price), count(DISTINCT channel) "
      "FROM hop(bid, date_time, INTERVAL 2 SECOND, INTERVAL 6 SECOND) GROUP BY ALL",
      "SELECT auction, window_end, sum(price) FROM session(bid, date_time, INTERVAL 1 SECOND, "
      "auction) GROUP BY ALL",
      "SELECT price, window_end FROM tumble(bid, date_time, INTERVAL 4 SECOND) "
      "QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY price) < 3",
      "SELECT a.price, b.auction FROM bid a JOIN bid b ON a.price = b.auction",
      "SELECT a.price, b.price FROM bid a ASOF JOIN bid b ON a.auction = b.auction "
      "AND a.date_time > b.date_time"};
  constexpr int kBarriers = 10;
  std::vector<std::vector<std::string>> lines(kBarriers);
  for (int i = 0; i < 1000; ++i) {
    lines[static_cast<size_t>(i / 100)].push_back(bid(i * 7 % 97, i * 7919 % 1009, i / 50));
  }
  for (const char* text : kQueries) {
    QueryInstance whole(text);
    std::vector<std::string> before;  // the output up to the current barrier
    std::vector<std::string> saved;   // the state saved at each barrier
    std::vector<std::vector<std::string>> given;
    for (int i = 0; i < kBarriers; ++i) {
      whole.push(lines[static_cast<size_t>(i)]);
      whole.advance(second(2 * i + 1));
      auto state = whole.graph().save(i == 0 ? SnapshotScope::kAll : SnapshotScope::kChanges);
      ASSERT_TRUE(state.ok()) << text;
      saved.push_back(std::move(*state));
      const auto rows = whole.output();
      before.insert(before.end(), rows.begin(), rows.end());
      given.push_back(before);
    }
    auto expected = whole.finish();
    expected.insert(expected.end(), before.begin(), before.end());
    std::sort(expected.begin(), expected.end());
    EXPECT_GT(expected.size(), 10u) << text;
    for (size_t barrier = 0; barrier < kBarriers; ++barrier) {
      QueryInstance other(text);
      ASSERT_TRUE(other.graph().restore({saved.begin(), saved.begin() + barrier + 1}).ok()) << text;
      for (size_t i = barrier + 1; i < kBarriers; ++i) {
        other.push(lines[i]);
        other.advance(second(2 * static_cast<int>(i) + 1));
      }
      auto found = other.finish();
      found.insert(found.end(), given[barrier].begin(), given[barrier].end());
      std::sort(found.begin(), found.end());
      EXPECT_EQ(found, expected) << text << " from barrier " << barrier;
    }
  }
}

TEST(State, a_window_that_was_closing_closes_after_a_restart) {
  QueryInstance query(kListPrices);
  query.push(many_bids(1, 3));
  const auto first = query.graph().save(SnapshotScope::kAll);
  query.push(many_bids(2, 7));
  query.advance(second(8));
  ASSERT_TRUE(query.graph().has_pending_output());
  ASSERT_TRUE(query.graph().emit_pending_output().ok());
  const auto changes = query.graph().save(SnapshotScope::kChanges);
  ASSERT_TRUE(first.ok() && changes.ok());
  QueryInstance other(kListPrices);
  ASSERT_TRUE(other.graph().restore({*first, *changes}).ok());
  other.push({bid(7, 3, 5)});
  EXPECT_EQ(lines_of_seven(other.output(), 1), std::vector<std::string>{prices("18", "1,2", 2)});
  other.advance(second(10));
  while (other.graph().has_pending_output()) {
    ASSERT_TRUE(other.graph().emit_pending_output().ok());
  }
  EXPECT_EQ(lines_of_seven(other.output(), 1), std::vector<std::string>{prices("20", "1,3,2", 3)});
}

TEST(State, repeated_updates_and_checkpoints_keep_the_aggregation_state_bounded) {
  const QueryInstance query("SELECT auction, count(*) FROM bid GROUP BY auction");
  const auto node = std::find_if(
      query.nodes().begin(), query.nodes().end(),
      [](const kernel::PlanNode& one) { return one.kind == kernel::PlanNode::Kind::kAggregate; });
  ASSERT_NE(node, query.nodes().end());
  kernel::GroupByState pane(node->aggregation, 0, true);
  kernel::SequenceBatchBuilder numbers;
  for (int barrier = 0; barrier < 8; ++barrier) {
    for (int first = 0; first < kManyGroups; first += 2000) {
      kernel::Batch batch = numbers.batch(first, 2000);
      ASSERT_TRUE(pane.push(batch).ok());
    }
    ASSERT_TRUE(pane.snapshot(SnapshotScope::kChanges)().ok());
    EXPECT_LT(pane.rows(), 2 * kManyGroups + kernel::kBatchRowsMax + 1);
  }
}

TEST(State, the_size_of_a_checkpoint_is_proportional_to_the_changes) {
  const char* const kQueries[] = {
      "SELECT price, count(*), max(channel) FROM bid GROUP BY price",
      "SELECT price, window_end, count(*) FROM session(bid, date_time, INTERVAL 40 SECOND, price) "
      "GROUP BY ALL",
      "SELECT a.price, b.auction FROM bid a JOIN bid b ON a.price = b.auction",
      "SELECT price, window_end FROM tumble(bid, date_time, INTERVAL 60 SECOND) "
      "QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY price) < 3"};
  std::vector<std::string> lines;
  for (int i = 0; i < 20'000; ++i) {
    lines.push_back(bid(-1, i, 0));
  }
  for (const char* text : kQueries) {
    QueryInstance query(text);
    query.push(lines);
    query.advance(second(0));
    const auto whole = query.graph().save(SnapshotScope::kChanges);
    const auto nothing = query.graph().save(SnapshotScope::kChanges);
    query.push({lines.begin(), lines.begin() + 200});
    query.advance(second(1));
    const auto changes = query.graph().save(SnapshotScope::kChanges);
    ASSERT_TRUE(whole.ok() && nothing.ok() && changes.ok()) << text;
    EXPECT_GT(whole->size(), 200'000u) << text;
    EXPECT_LT(nothing->size(), 400u) << text;
    EXPECT_LT(changes->size(), whole->size() / 30) << text;
  }
}

// Applies a change log to sorted rows.
void apply_changes(const std::vector<std::string>& changes, std::vector<std::string>& rows) {
  for (const std::string& line : changes) {
    const size_t mark = line.find(",\"_deleted\"");
    if (mark == std::string::npos) {
      rows.push_back(line);
    } else {
      EXPECT_EQ(std::erase(rows, line.substr(0, mark) + "}"), 1u) << line;
    }
  }
  std::sort(rows.begin(), rows.end());
}

// Runs a query that updates its result, and moves it to a new instance while rows are pending.
std::vector<std::string> updated_rows(const std::string& text,
                                      const std::vector<std::string>& lines) {
  QueryInstance before(text, true);
  before.push({lines.begin(), lines.begin() + 1000});
  const auto whole = before.graph().save(SnapshotScope::kAll);
  EXPECT_TRUE(before.graph().flush_mini_batch().ok());
  before.push({lines.begin() + 1000, lines.begin() + 2000});
  const auto changes = before.graph().save(SnapshotScope::kChanges);
  const auto joined = before.graph().compact_states({*whole, *changes});
  QueryInstance after(text, true);
  EXPECT_TRUE(after.graph().restore({*joined}).ok());
  after.push({lines.begin() + 2000, lines.end()});
  std::vector<std::string> rows = before.output();
  EXPECT_FALSE(rows.empty());
  apply_changes(after.finish(), rows);
  return rows;
}

// Sends half of the rows to each of two instances of the query, then merges both states in a third.
void expect_survives(const std::string& aggregates, bool in_groups) {
  std::vector<std::string> lines;
  for (int i = 0; i < 3000; ++i) {
    lines.push_back(bid(i * 7 % 97, (i * 7919) % 1009, i / 100));
  }
  const std::vector<std::string> begin(lines.begin(), lines.begin() + 1500);
  const std::vector<std::string> end(lines.begin() + 1500, lines.end());
  const std::string query = "SELECT auction, " + aggregates + " FROM bid GROUP BY auction";
  QueryInstance whole(query);
  EXPECT_EQ(whole.has(kernel::PlanNode::Kind::kAggregate), in_groups);
  whole.push(begin);
  whole.push(end);
  QueryInstance one(query);
  one.push(begin);
  QueryInstance other(query);
  other.push(end);
  const auto first = one.graph().save(SnapshotScope::kAll);
  const auto second = other.graph().save(SnapshotScope::kAll);
  ASSERT_TRUE(first.ok() && second.ok());
  QueryInstance merged(query);
  ASSERT_TRUE(merged.graph().restore({*first}).ok());
  ASSERT_TRUE(merged.graph().restore({*second}).ok());
  const auto expected = whole.finish();
  EXPECT_EQ(expected.size(), 97u);
  EXPECT_EQ(merged.finish(), expected);
  EXPECT_EQ(updated_rows(query, lines), expected);
  EXPECT_FALSE(
      merged.graph().restore({std::string_view(*first).substr(0, first->size() / 2)}).ok());
}

// This test guards DuckDB upgrades: the state of every supported aggregate must survive being
// serialized and merged with the state of another process.
TEST(State, aggregates_survive_a_barrier_and_a_merge) {
  expect_survives(
      "count(*), count(price) FILTER (WHERE price > 50), sum(price), avg(price), min(channel), "
      "max(channel), arg_max(channel, price), arg_min(price, date_time), first(channel), "
      "any_value(channel), bool_or(price = 3), bool_and(price > 0), bit_xor(price), bit_or(price), "
      "round(product(1 + price / 1000), 3), approx_count_distinct(price), string_agg(channel, ','),"
      "list(price), round(stddev(price), 6), round(skewness(price), 6)",
      true);
}

TEST(State, distinct_aggregates_survive_a_barrier_and_a_merge) {
  expect_survives(
      "count(DISTINCT price), sum(DISTINCT price % 10), count(DISTINCT channel), "
      "count(DISTINCT channel) FILTER (WHERE price > 500), count(*)",
      true);
}

TEST(State, non_mergeable_aggregates_are_restored_from_a_checkpoint) {
  expect_survives(
      "last(price), median(price), quantile_cont(price, 0.9), max(price, 3), "
      "string_agg(channel ORDER BY price), arg_max(channel, price, 2)",
      false);
}

}  // namespace
}  // namespace quorate::stream
