// SPDX-License-Identifier: Apache-2.0
#include "node/request/request_dispatcher.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(OneLeader, a_command_for_a_group_without_a_leader_waits_until_its_deadline) {
  node_->replicas().destroy(kGroup);
  propose(kGroup, noted(), Duration::millis(200));
  run_for(Duration::millis(100));
  EXPECT_FALSE(node_->dispatcher().is_idle());
  EXPECT_EQ(node_->counters().forwarded, 1u);
  run_for(Duration::millis(200));
  EXPECT_EQ(outcomes_, "-");
  EXPECT_TRUE(node_->dispatcher().is_idle());
}

TEST_F(OneLeader, client_requests_are_refused_while_permissions_may_be_outdated) {
  node_->dispatcher().serve_clients_until(Instant());
  const std::string body = state::encode_ready_query({});
  state::Query query{kGroup, state::ServiceId::kKv, {}, body};
  propose(kGroup, noted(), Duration::seconds(1));
  node_->query(query, noted());
  node_->heartbeat(query, noted());
  EXPECT_EQ(outcomes_, "---");
  query.is_internal = true;
  node_->query(query, noted());
  run_for(Duration::millis(200));
  EXPECT_EQ(outcomes_, "---+");
}

// The cache computes TTLs from this time.
TEST_F(OneLeader, a_replica_that_cannot_be_read_still_reports_the_time_of_its_group) {
  node_->dispatcher().serve_clients_until(Instant());
  const state::LocalReadView read = node_->read_local(kGroup, state::ServiceId::kKv, {});
  EXPECT_EQ(read.machine, nullptr);
  EXPECT_GT(read.now, Stamp());
}

}  // namespace
}  // namespace quorate::node
