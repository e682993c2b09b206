// SPDX-License-Identifier: Apache-2.0
#include "node/serving/read_path.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, an_eventual_read_is_served_at_once_and_a_read_index_read_later) {
  const auto read = [this] {
    return WaitingRead{state::ServiceId::kKv, state::encode_ready_query({}), noted(), clock_->now(),
                       Instant::never()};
  };
  group().read_path().queue_for_read_index(read());
  group().read_path().add(read(), {state::Consistency::kEventual, {}});
  EXPECT_EQ(outcomes_, "+");
  group().wake(clock_->now());
  run_for(Duration::millis(100));
  EXPECT_EQ(outcomes_, "++");
}

// The key "k" expires in 100 ms, and each sync of the disk takes 300 ms.
class ExpiringKeyTest : public OneLeader {
 protected:
  void SetUp() override {
    OneLeader::SetUp();
    write(put_of("k", kv::Expiration::with_ttl(Duration::millis(100))));
    run_for(Duration::millis(20));
    sim::DiskParameters slow;
    slow.sync_min = slow.sync_max = Duration::millis(300);
    image_.set_parameters(slow);
  }
  void write(const std::string& body) {
    node_->propose({kv_->group_of("k"), state::ServiceId::kKv, {}, 0, body}, noted());
  }
};

TEST_F(ExpiringKeyTest, a_read_does_not_report_an_expiry_that_a_write_in_flight_prevents) {
  kv_->write(kv::Touch{.key = "k", .expiration = kv::Expiration::with_ttl(Duration::seconds(60))},
             {}, [](const auto&, const auto&) {});
  run_for(Duration::millis(150));
  ASSERT_EQ(outcomes_, "+");
  EXPECT_EQ(get("k"), "v");
}

TEST_F(ExpiringKeyTest, a_read_reports_an_expiry_on_time_while_other_writes_are_in_flight) {
  for (int count = 0; count < 10; ++count) {
    write(put_of("{k}other"));
    run_for(Duration::millis(10));
  }
  EXPECT_TRUE(get("k").starts_with("not_found"));
}

TEST_F(ExpiringKeyTest, a_read_that_accepts_stale_data_does_not_wait_for_the_log) {
  run_for(Duration::millis(100));
  Code code = Code::kOk;
  kv_->get({.key = "k"}, {.mode = {state::Consistency::kEventual, {}}},
           [&](const auto& found, const auto&) { code = found.status().code(); });
  EXPECT_EQ(code, Code::kNotFound);
}

}  // namespace
}  // namespace quorate::node
