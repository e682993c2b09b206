// SPDX-License-Identifier: Apache-2.0
// Tests of which changes become events, and which node records them.
#include "server/console/event_detector.h"

#include <gtest/gtest.h>

namespace quorate::server {
namespace {

using state::ServiceId;

// A cluster of three nodes with one data group, seen from node 1, which leads the meta group.
class EventDetectorTest : public ::testing::Test {
 protected:
  EventDetectorTest() {
    status_.node = NodeId(1);
    status_.version = "1.2.3";
    status_.meta_leader = NodeId(1);
    for (uint32_t id = 1; id <= 3; ++id) {
      http::NodeStatus node;
      node.id = NodeId(id);
      node.state = "active";
      node.alive = true;
      status_.nodes.push_back(node);
    }
    for (uint32_t id = 0; id <= 1; ++id) {
      http::GroupStatus group;
      group.id = GroupId(id);
      group.leader = NodeId(id == 0 ? 1 : 2);
      group.voters = {NodeId(1), NodeId(2), NodeId(3)};
      status_.groups.push_back(group);
    }
  }

  // Advances time by one second, and returns the titles and details of the new events.
  std::vector<std::string> update() {
    now_ = now_ + Duration::seconds(1);
    const std::vector<ClusterEvent> events = watch_.update(
        {.status = status_,
         .lags = lags_,
         .incidents = totals_,
         .list_incidents =
             [this](EventDetector::MachineKey place) { return incidents_[place.second]; },
         .now = now_});
    std::vector<std::string> lines;
    for (const ClusterEvent& event : events) {
      lines.push_back(event.title + (event.detail.empty() ? "" : ": " + event.detail));
    }
    return lines;
  }
  // Skips the first seconds, in which no events about other nodes are reported.
  void warm_up() {
    for (int second = 0; second < 10; ++second) {
      (void)update();
    }
  }

  void set(ServiceId service, uint64_t total, std::vector<verb::IncidentCount> incidents) {
    totals_[{GroupId(1), service}] = total;
    incidents_[service] = std::move(incidents);
  }

  using Lines = std::vector<std::string>;
  EventDetector watch_;
  http::ClusterStatus status_;
  std::map<NodeId, Duration> lags_;
  EventDetector::IncidentTotals totals_;  // of group 1
  std::map<state::ServiceId, std::vector<verb::IncidentCount>> incidents_;
  Instant now_ = Instant() + Duration::seconds(100);
};

TEST_F(EventDetectorTest, the_first_poll_records_the_node_start_and_the_groups_that_it_leads) {
  EXPECT_EQ(update(), (Lines{"Node 1 started: Version 1.2.3", "Node 1 leads group 0"}));
  EXPECT_EQ(update(), Lines());
}

TEST_F(EventDetectorTest, a_new_leader_records_that_it_leads_and_who_led_before) {
  warm_up();
  status_.groups[1].leader = NodeId(1);
  EXPECT_EQ(update(), Lines{"Node 1 leads group 1: Node 2 led it before"});
  status_.groups[1].leader = NodeId(3);
  EXPECT_EQ(update(), Lines()) << "that is for node 3 to record";
}

TEST_F(EventDetectorTest, the_death_of_a_node_and_the_new_leader_of_its_group_are_recorded) {
  warm_up();
  status_.nodes[1].alive = false;
  status_.groups[1].leader = NodeId(1);
  EXPECT_EQ(update(), (Lines{"Node 2 does not respond: It led 1 group",
                             "Node 1 leads group 1: Node 2 does not respond"}));
  status_.nodes[1].alive = true;
  EXPECT_EQ(update(), Lines{"Node 2 responds again"});
}

TEST_F(EventDetectorTest, a_silent_node_is_credited_with_the_groups_that_it_has_just_lost) {
  warm_up();
  status_.groups[1].leader = NodeId(3);
  EXPECT_EQ(update(), Lines());
  status_.nodes[1].alive = false;
  EXPECT_EQ(update(), Lines{"Node 2 does not respond: It led 1 group"});
}

TEST_F(EventDetectorTest, the_death_of_the_meta_leader_is_recorded_by_its_successor) {
  status_.meta_leader = NodeId(3);
  warm_up();
  status_.nodes[2].alive = false;
  EXPECT_EQ(update(), Lines()) << "node 3 still leads the meta group, as far as is known";
  status_.meta_leader = NodeId(1);
  EXPECT_EQ(update(), Lines{"Node 3 does not respond"});
}

TEST_F(EventDetectorTest, an_event_that_the_meta_leader_has_recorded_is_not_recorded_again) {
  status_.meta_leader = NodeId(3);
  warm_up();
  status_.nodes[1].alive = false;
  warm_up();
  status_.meta_leader = NodeId(1);
  EXPECT_EQ(update(), Lines());
}

TEST_F(EventDetectorTest, an_outage_is_recorded_for_a_lost_majority_but_not_for_an_election) {
  warm_up();
  status_.groups[1].leader = NodeId();
  EXPECT_EQ(update(), Lines());
  EXPECT_EQ(update(), Lines());
  status_.nodes[1].alive = status_.nodes[2].alive = false;
  (void)update();
  EXPECT_EQ(update(), Lines{"Group 1 has no leader: 2 of 3 replicas do not respond"});
  EXPECT_EQ(update(), Lines()) << "it is recorded once";
}

TEST_F(EventDetectorTest, a_group_whose_replicas_all_respond_and_elect_nobody_is_reported) {
  warm_up();
  status_.groups[1].leader = NodeId();
  (void)update();
  (void)update();
  (void)update();
  EXPECT_EQ(update(), Lines{"Group 1 has no leader: All 3 replicas respond, but some may be halted "
                            "or have lost data"});
}

TEST_F(EventDetectorTest, joining_leaving_and_removed_nodes_are_recorded) {
  warm_up();
  http::NodeStatus joining = status_.nodes[0];
  joining.id = NodeId(4);
  joining.raft_address = "10.0.0.4:9004";
  status_.nodes.push_back(joining);
  EXPECT_EQ(update(), Lines{"Node 4 joined: 10.0.0.4:9004"});
  status_.nodes[3].state = "draining";
  EXPECT_EQ(update(), Lines{"Node 4 is leaving: Its groups are moved to other nodes"});
  status_.nodes[3].state = "removed";
  EXPECT_EQ(update(), Lines{"Node 4 was removed"});
}

TEST_F(EventDetectorTest, a_node_that_falls_behind_and_catches_up_is_recorded) {
  warm_up();
  lags_[NodeId(3)] = Duration::millis(400);
  EXPECT_EQ(update(), Lines());
  lags_[NodeId(3)] = Duration::millis(1'840);
  EXPECT_EQ(update(), Lines{"Node 3 is falling behind: It lacks entries that are 1.8 s old"});
  EXPECT_EQ(update(), Lines());
  lags_.clear();
  EXPECT_EQ(update(), Lines{"Node 3 has caught up: It was behind for 3.8 s"});
}

TEST_F(EventDetectorTest, deadlocks_and_dead_letters_are_counted_from_the_start_of_leadership) {
  warm_up();
  set(ServiceId::kLock, 7, {{"", 7, "a waits for x of b, b waits for y of a"}});
  set(ServiceId::kQueue, 5, {{"mails", 5, "Delivered too often"}});
  EXPECT_EQ(update(), Lines()) << "the leader before has recorded these";
  set(ServiceId::kLock, 8, {{"", 8, "a waits for x of b, b waits for y of a"}});
  EXPECT_EQ(update(), Lines{"Deadlock resolved: a waits for x of b, b waits for y of a"});
  set(ServiceId::kLock, 10, {{"", 10, ""}});
  EXPECT_EQ(update(), Lines{"2 deadlocks resolved"});
  set(ServiceId::kQueue, 9,
      {{"mails", 8, "Delivered too often"}, {"orders", 1, "Delivered too often"}});
  EXPECT_EQ(update(), (Lines{"3 dead messages in mails: Delivered too often",
                             "1 dead message in orders: Delivered too often"}));
  set(ServiceId::kQueue, 10, {{"mails", 10, "Delivered too often"}});
  EXPECT_EQ(update(), Lines()) << "a queue that loses messages all the time is one event a minute";
  now_ = now_ + Duration::seconds(60);
  EXPECT_EQ(update(), Lines{"2 dead messages in mails: Delivered too often"});
}

TEST_F(EventDetectorTest, a_failed_job_is_recorded_once) {
  set(ServiceId::kStream, 1, {{"old", 1, "failed under another leader"}});
  warm_up();
  set(ServiceId::kStream, 2, {{"old", 1, ""}, {"clicks", 1, "no such column: pge"}});
  EXPECT_EQ(update(), Lines{"Job clicks has failed: no such column: pge"});
  EXPECT_EQ(update(), Lines());
  set(ServiceId::kStream, 1, {{"old", 1, ""}});  // clicks was removed, or submitted again
  EXPECT_EQ(update(), Lines());
}

}  // namespace
}  // namespace quorate::server
