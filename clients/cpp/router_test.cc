// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/router.h"

#include <gtest/gtest.h>

namespace quorate::wire {
namespace {

const std::vector<Address> kSeeds = {{"a", 1}, {"b", 2}};

Reply integer(int64_t number) {
  Reply reply;
  reply.kind = Reply::Kind::kInteger;
  reply.integer = number;
  return reply;
}

Reply text(std::string words) {
  Reply reply;
  reply.kind = Reply::Kind::kText;
  reply.text = std::move(words);
  return reply;
}

Reply array(std::vector<Reply> items) {
  Reply reply;
  reply.kind = Reply::Kind::kArray;
  reply.items = std::move(items);
  return reply;
}

Reply range(int64_t first, int64_t last, const std::string& host, int64_t port) {
  return array({integer(first), integer(last), array({text(host), integer(port)})});
}

void pass_checks(Router& router) {
  for (size_t node = 0; node < router.nodes().size(); ++node) {
    router.restore(node);
  }
}

TEST(wire_router, a_call_goes_to_the_node_that_leads_its_slot) {
  Router router(kSeeds);
  ASSERT_TRUE(router.update_slots(array({range(0, 9, "b", 2), range(10, 16383, "c", 3)})));
  ASSERT_EQ(router.nodes().size(), 3u);
  pass_checks(router);
  EXPECT_EQ(router.pick_node(0, 0), 1u);
  EXPECT_EQ(router.pick_node(9, 0), 1u);
  EXPECT_EQ(router.pick_node(10, 0), 2u);
  EXPECT_EQ(router.pick_node(16383, 0), 2u);
  ASSERT_TRUE(router.update_slots(array({range(0, 16383, "a", 1)})));
  EXPECT_EQ(router.pick_node(9, 0), 0u);
  EXPECT_EQ(router.nodes().size(), 3u);
}

TEST(wire_router, queues_and_keys_have_separate_slot_maps) {
  Router router(kSeeds);
  ASSERT_TRUE(router.update_slots(array({range(0, 9, "b", 2), range(10, 16383, "c", 3)}),
                                  kFirstObjectSlot));
  ASSERT_TRUE(router.update_slots(array({range(0, 16383, "a", 1)})));
  pass_checks(router);
  EXPECT_EQ(router.pick_node(16383, 0), 0u);
  EXPECT_EQ(router.pick_node(kFirstObjectSlot, 0), 1u);
  EXPECT_EQ(router.pick_node(kFirstObjectSlot + 16383, 0), 2u);
}

TEST(wire_router, retries_and_calls_without_a_key_go_to_the_nodes_round_robin) {
  Router router(kSeeds);
  ASSERT_TRUE(router.update_slots(array({range(0, 16383, "b", 2)})));
  EXPECT_NE(router.pick_node(5, 1), router.pick_node(5, 2));
  EXPECT_NE(router.pick_node(-1, 0), router.pick_node(-1, 0));
}

TEST(wire_router, a_discovered_node_gets_no_call_before_it_has_passed_a_check) {
  Router router({{"balancer", 1}});
  ASSERT_TRUE(router.update_slots(array({range(0, 16383, "c", 3)})));
  for (const size_t failed : {size_t{1}, size_t{0}}) {
    router.avoid(failed);
    for (int attempts = 0; attempts < 3; ++attempts) {
      EXPECT_EQ(router.pick_node(5, attempts), 0u);
      EXPECT_EQ(router.pick_node(-1, attempts), 0u);
    }
  }
  router.restore(1);
  EXPECT_EQ(router.pick_node(5, 0), 1u);
}

TEST(wire_router, without_discovery_a_call_goes_to_its_leader_only_if_that_is_a_seed) {
  Router router(kSeeds, Router::Discovery::kNever);
  ASSERT_TRUE(router.update_slots(array({range(0, 9, "b", 2), range(10, 16383, "c", 3)})));
  pass_checks(router);
  EXPECT_EQ(router.nodes(), kSeeds);
  EXPECT_EQ(router.pick_node(9, 0), 1u);
  EXPECT_EQ(router.pick_node(10, 0), 0u);
}

TEST(wire_router, a_router_may_stay_at_a_load_balancer_until_that_fails) {
  Router router({{"a", 1}}, Router::Discovery::kUnlessBalanced);
  ASSERT_TRUE(router.update_slots(array({range(0, 16383, "c", 3)})));
  pass_checks(router);
  EXPECT_EQ(router.pick_node(10, 0), 0u);
  router.avoid(0);
  EXPECT_EQ(router.pick_node(10, 0), 1u);
  router.restore(0);
  ASSERT_TRUE(router.update_slots(array({range(0, 9, "a", 1), range(10, 16383, "c", 3)})));
  EXPECT_EQ(router.pick_node(10, 0), 1u) << "the seed is a node";
}

TEST(wire_router, calls_wait_until_one_seed_has_passed_a_check_or_all_have_failed) {
  EXPECT_FALSE(Router({{"a", 1}}).awaits_first_node());
  for (const bool second_passes : {true, false}) {
    Router router(kSeeds);
    router.avoid(0);
    EXPECT_TRUE(router.awaits_first_node());
    if (second_passes) {
      router.restore(1);
    } else {
      router.avoid(1);
    }
    EXPECT_FALSE(router.awaits_first_node());
  }
}

TEST(wire_router, a_failover_visits_the_followers_too_and_lasts_until_the_next_map) {
  Router router(kSeeds);
  Reply line = range(0, 16383, "c", 3);
  line.items.push_back(array({text("d"), integer(4)}));  // a node that leads no slots
  ASSERT_TRUE(router.update_slots(array({line})));
  pass_checks(router);
  std::vector<size_t> visited;
  for (int failures = 0; failures < 4; ++failures) {
    visited.push_back(router.pick_node(5, 0));
    router.fail_over_from(visited.back());
    router.fail_over_from(visited.back());  // a second call failed on the same node
  }
  EXPECT_EQ(visited, (std::vector<size_t>{2, 3, 0, 1}));
  router.fail_over_from(2);
  ASSERT_TRUE(router.update_slots(array({line})));
  EXPECT_EQ(router.pick_node(5, 0), 2u);
}

TEST(wire_router, an_avoided_node_gets_no_call_unless_all_nodes_are_avoided) {
  Router router(kSeeds);
  pass_checks(router);
  router.avoid(0);
  EXPECT_EQ(router.pick_node(5, 0), 1u);
  ASSERT_TRUE(router.update_slots(array({range(0, 16383, "a", 1)})));
  for (int attempts = 0; attempts < 3; ++attempts) {
    EXPECT_EQ(router.pick_node(5, attempts), 1u);
    EXPECT_EQ(router.pick_node(-1, attempts), 1u);
    router.fail_over_from(1);
  }
  router.avoid(1);
  EXPECT_EQ(router.pick_node(5, 0), 0u);
  router.restore(1);
  EXPECT_EQ(router.pick_node(5, 0), 1u);
}

TEST(wire_router, the_calls_for_an_avoided_leader_all_go_to_one_node) {
  Router router(kSeeds);
  ASSERT_TRUE(router.update_slots(array({range(0, 16383, "c", 3)})));
  pass_checks(router);
  router.avoid(2);
  for (int calls = 0; calls < 3; ++calls) {
    EXPECT_EQ(router.pick_node(5, 0), 0u);
  }
}

TEST(wire_router, the_first_seed_is_used_while_the_slot_map_is_unknown) {
  Router router(kSeeds);
  EXPECT_EQ(router.pick_node(-1, 0), 0u);
  EXPECT_EQ(router.pick_node(5, 0), 0u);
  ASSERT_TRUE(router.update_slots(array({range(0, 9, "", 7)})));
  EXPECT_LT(router.pick_node(5, 0), 2u) << "a node that is found nowhere";
}

TEST(wire_router, a_malformed_slot_map_is_ignored) {
  const Reply kRows[] = {
      Reply{},
      text("OK"),
      array({}),
      array({integer(1)}),
      array({array({integer(0), integer(16384), array({text("c"), integer(3)})})}),
      array({array({integer(-1), integer(5), array({text("c"), integer(3)})})}),
      array({array({integer(0), integer(5)})}),
      array({array({integer(0), integer(5), array({text("c")})})}),
      array({range(0, 5, "c", 70000)}),
      array({range(0, 5, "c", 3), integer(7)}),
  };
  for (const Reply& row : kRows) {
    Router router(kSeeds);
    EXPECT_FALSE(router.update_slots(row));
    EXPECT_EQ(router.nodes(), kSeeds);
  }
}

}  // namespace
}  // namespace quorate::wire
