// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/step_metrics.h"

#include <gtest/gtest.h>

namespace quorate::stream {
namespace {

using namespace std::chrono_literals;
using Kind = kernel::PlanNode::Kind;

kernel::PlanNode node(Kind kind, std::vector<size_t> inputs, const std::string& text) {
  kernel::PlanNode node;
  node.kind = kind;
  node.inputs = std::move(inputs);
  node.text = text;
  node.table = kind == Kind::kSource ? text : "";
  return node;
}

// bid --> where --> group by --> hot
//  '----> copy
class StepMetricsTest : public testing::Test {
 protected:
  StepMetricsTest() {
    kernel::Plan plan;
    plan.nodes = {node(Kind::kSource, {}, "bid"), node(Kind::kMap, {0}, "columns"),
                  node(Kind::kMap, {1}, "where (price > 100)"), node(Kind::kMap, {2}, "select x"),
                  node(Kind::kAggregate, {3}, "group by x")};
    steps_.add_plan(plan, "hot");
    plan.nodes = {node(Kind::kSource, {}, "bid"), node(Kind::kMap, {0}, "columns")};
    steps_.add_plan(plan, "copy");
  }

  // Returns the work of one thread, which reads and copies bids and groups some of them.
  [[nodiscard]] std::vector<OperatorStats> work() const {
    std::vector<OperatorStats> work = steps_.make_empty_stats();
    steps_.add_read_time("bid", 100ms, work);
    steps_.add_query_stats(0, {{80, 10ms}, {80, 10ms}, {80, 20ms}, {40, 5ms}, {40, 300ms}},
                           {4, 1ms}, work);
    steps_.add_query_stats(1, {{80, 10ms}, {80, 10ms}}, {80, 50ms}, work);
    return work;
  }

  static constexpr StepMetrics::Clock::time_point kBegin = {};
  StepMetrics steps_{kBegin};
};

TEST_F(StepMetricsTest, internal_operators_are_attributed_to_the_preceding_step) {
  const std::vector<StepLoad> loads = steps_.take_load(kBegin + 1s);
  std::vector<std::string> shown;
  for (const StepLoad& load : loads) {
    shown.push_back(load.name);
    for (const size_t input : load.inputs) {
      shown.back() += " <- " + loads[input].name;
    }
  }
  EXPECT_EQ(shown, (std::vector<std::string>{"bid", "where (price > 100) <- bid",
                                             "group by x <- where (price > 100)",
                                             "hot <- group by x", "copy <- bid"}));
}

TEST_F(StepMetricsTest, rows_and_time_are_shown_by_step_and_thread) {
  steps_.record_stats(0, work());
  steps_.record_stats(1, work());
  steps_.record_stats(1, work());
  const std::vector<StepLoad> loads = steps_.take_load(kBegin + 2s);
  ASSERT_EQ(loads.size(), 5u);
  EXPECT_EQ(loads[0].rows_per_second, 120u) << "both queries get the same rows";
  EXPECT_EQ(loads[0].busy_percent, (std::vector<uint64_t>{7, 14}));
  EXPECT_EQ(loads[2].rows_per_second, 60u);
  EXPECT_EQ(loads[2].busy_percent, (std::vector<uint64_t>{15, 30}));
  EXPECT_EQ(loads[4].rows_per_second, 120u);
}

TEST_F(StepMetricsTest, the_hottest_key_across_all_threads_is_shown) {
  HotKeyCounter first;
  first.add("a", 30);
  first.add("b", 20);
  HotKeyCounter second;
  second.add("b", 50);
  for (size_t thread = 0; thread < 2; ++thread) {
    std::vector<OperatorStats> work = steps_.make_empty_stats();
    steps_.add_query_stats(0, {{}, {}, {}, {}, {.keys = thread == 0 ? first : second}}, {}, work);
    steps_.record_stats(thread, work);
  }
  const std::vector<StepLoad> loads = steps_.take_load(kBegin + 1s);
  EXPECT_EQ(loads[2].hot_key, "b");
  EXPECT_EQ(loads[2].hot_key_percent, 70u);
  EXPECT_EQ(loads[1].hot_key, "") << "it does not group";
}

TEST_F(StepMetricsTest, operator_metrics_are_reported_at_most_once_a_second) {
  EXPECT_TRUE(steps_.take_load(kBegin + 999ms).empty());
  EXPECT_FALSE(steps_.take_load(kBegin + 1s).empty());
  EXPECT_TRUE(steps_.take_load(kBegin + 1999ms).empty());
}

TEST(steps, a_long_condition_is_cut_between_characters) {
  std::string text = "where n";
  for (int i = 0; i < 150; ++i) {
    text += "\xC3\xBC";
  }
  kernel::Plan plan;
  plan.nodes = {node(Kind::kSource, {}, "t"), node(Kind::kMap, {0}, text + "!")};
  StepMetrics steps{StepMetrics::Clock::time_point()};
  steps.add_plan(plan, "");
  const std::vector<StepLoad> loads = steps.take_load(StepMetrics::Clock::time_point() + 1s);
  EXPECT_EQ(loads[1].name, text.substr(0, 199));
  EXPECT_EQ(loads[2].name, "output");
}

}  // namespace
}  // namespace quorate::stream
