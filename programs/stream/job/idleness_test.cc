// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/idleness.h"

#include <gtest/gtest.h>

namespace quorate::stream {
namespace {

class IdleTablesTest : public testing::Test {
 protected:
  using Times = std::map<std::string, kernel::Time>;
  static constexpr std::chrono::seconds kIdleTimeout{2};

  // Only the table `quiet` has the option idle.
  void plan(const std::string& queries) {
    std::string script;
    for (const std::string name : {"quiet", "busy", "other"}) {
      script += "CREATE TABLE " + name + " (t TIMESTAMP) WITH (connector = 'kafka', " +
                (name == "quiet" ? "idle = 2, " : "") + "watermark = 't');";
    }
    const auto engine = kernel::Engine::open();
    const auto statements = (*engine)->read("job.sql", script + queries);
    ASSERT_TRUE(statements.ok()) << statements.status().message();
    tables_ = IdleTables(*statements);
  }
  static InputWatermark idle(kernel::Time time) { return {time, true, kIdleTimeout}; }
  static InputWatermark active(kernel::Time time) { return {time, false, kIdleTimeout}; }
  Times advance(InputWatermark quiet, InputWatermark busy, InputWatermark other = active(1)) {
    return tables_.advance({{"quiet", quiet}, {"busy", busy}, {"other", other}}, now_);
  }

  IdleTables tables_;
  std::chrono::steady_clock::time_point now_{std::chrono::hours(1)};
};

TEST_F(IdleTablesTest, an_idle_table_follows_only_the_tables_with_which_a_query_combines_it) {
  plan("CREATE MATERIALIZED VIEW v AS FROM quiet; FROM v UNION ALL FROM busy; FROM other");
  EXPECT_EQ(advance(active(5), active(9)), Times());
  EXPECT_EQ(advance(idle(5), active(9)), (Times{{"quiet", 9}}));
  EXPECT_EQ(advance(idle(9), active(7), active(99)), Times());
  EXPECT_EQ(advance(idle(9), active(kernel::kEndOfTime)), Times());
}

TEST_F(IdleTablesTest, a_table_without_the_option_idle_keeps_its_watermark) {
  plan("FROM quiet UNION ALL FROM busy");
  EXPECT_EQ(advance(active(9), idle(5)), Times());
}

TEST_F(IdleTablesTest, an_idle_table_gets_time_to_resume_when_a_pause_of_all_tables_ends) {
  plan("FROM quiet UNION ALL FROM busy");
  EXPECT_EQ(advance(idle(5), idle(9)), (Times{{"quiet", 9}}));
  now_ += std::chrono::minutes(1);
  EXPECT_EQ(advance(idle(9), active(50)), Times());
  now_ += kIdleTimeout;
  EXPECT_EQ(advance(idle(9), active(50)), (Times{{"quiet", 50}}));
}

}  // namespace
}  // namespace quorate::stream
