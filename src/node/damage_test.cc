// SPDX-License-Identifier: Apache-2.0
// Tests of a node whose disk loses, corrupts or fails to read data that no other node has.
#include "node/node.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <functional>

#include "node/one_node_test.h"
#include "programs/sim/world/disk.h"

namespace quorate::node {
namespace {

// The next vote overwrites the hard state, which then no longer shows the loss.
TEST_F(OneNode, a_log_that_ends_before_its_commit_index_is_durably_flagged_for_data_loss) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  const raft::Node& raft = node_->group(kGroup)->raft();
  const wal::StoredHardState state{raft.term(), NodeId(1), Index(raft.last_index().value() + 1)};
  stop();
  incarnation_ = world_.begin_incarnation();
  {
    sim::Disk disk(image_, incarnation_);
    sim::Clock clock(clock_model_);
    sim::Timer timer(world_, clock_model_, incarnation_);
    const Result<wal::Wal::OpenResult> opened = wal::Wal::open(disk, clock, timer, options_.wal);
    ASSERT_TRUE(opened.ok());
    opened->wal->append(kGroup, &state, {});
    opened->wal->flush([](const Status& status) { EXPECT_TRUE(status.ok()); });
    world_.run_until(world_.now() + Duration::millis(100));
  }
  ASSERT_TRUE(start().ok());
  EXPECT_TRUE(node_->group(kGroup)->raft().is_suspect());
  EXPECT_EQ(node_->identity().suspect_groups, std::vector<GroupId>{kGroup});
}

TEST_F(OneNode, a_snapshot_replaces_a_damaged_applied_entry_that_no_peer_has) {
  ASSERT_TRUE(start().ok());
  const GroupId id = node_->group_of_slot(slot_of("key"));
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  Group& group = *node_->group(id);
  ASSERT_TRUE(put("key", "a value to look for").ok());
  const Index lost = group.applied();
  for (int i = 0; i < 20; ++i) {
    ASSERT_TRUE(put("key" + std::to_string(i), "another").ok());
  }
  ASSERT_TRUE(damage("a value to look for", 0, 8));
  // A repair request for the entry makes the replica read it from disk.
  group.step({NodeId(2), NodeId(1), Term(), raft::RepairRequest{lost, lost}}, clock_->now());
  ASSERT_TRUE(run_until(Duration::millis(500), [&] { return group.raft().has_holes(); }));
  EXPECT_FALSE(group.is_leader());
  ASSERT_TRUE(run_until(Duration::seconds(5), [&] { return group.is_leader(); }));
  EXPECT_FALSE(group.raft().has_holes());
  EXPECT_GT(node_->counters().snapshots_taken, 0u);
  EXPECT_TRUE(put("key", "written after it").ok());
  cut_power();
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  EXPECT_EQ(get("key"), "written after it");
  EXPECT_EQ(get("key7"), "another");
}

// An old snapshot stays on disk if it was being read when the newer one was written. The leader's
// snapshot may be older still, and must be accepted anyway. A node without peers keeps all files
// instead, because no one could send it the state.
TEST_F(OneNode, a_replica_with_peers_is_discarded_if_there_is_a_gap_between_snapshot_and_log) {
  options_.snapshot_log_bytes = 8 * 1024;
  options_.snapshot_log_percent = 1;
  ASSERT_TRUE(start().ok());
  const GroupId id = node_->group_of_slot(slot_of("key"));
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  const auto newest = [&] {
    const std::string prefix = "snapshot-" + std::to_string(id.value()) + "-";
    std::string name;
    const std::vector<std::string> names = disk_->list("snapshots").value();
    for (const std::string& each : names) {
      name = each.starts_with(prefix) && !each.ends_with(".new") ? each : name;
    }
    return name;
  };
  const auto put_until = [&](const std::function<bool()>& reached) {
    for (int i = 0; i < 500 && !reached(); ++i) {
      EXPECT_TRUE(put("key", std::string(1'000, 'v')).ok());
      run_for(Duration::millis(60));
    }
    return reached();
  };
  ASSERT_TRUE(put_until([&] { return !newest().empty(); }));
  const std::string older = newest();
  std::string bytes(64 * 1024, '\0');
  bytes.resize((*disk_->open("snapshots/" + older, env::OpenMode::kRead))->read(0, bytes).value());
  ASSERT_TRUE(put_until([&] { return newest() != older; }));
  run_for(Duration::millis(200));
  const std::string newer = newest();
  const auto change_newer = [&](std::string text) {
    sim::Disk disk(image_, world_.begin_incarnation());
    const auto file = disk.open("snapshots/" + newer, env::OpenMode::kWrite);
    std::string before(text.size(), '\0');
    EXPECT_TRUE((*file)->read(100, before).ok());
    EXPECT_TRUE((*file)->write_blocking(100, text).ok() && (*file)->sync_blocking().ok());
    return before;
  };
  stop();
  const std::string good = change_newer("rotten");
  EXPECT_EQ(start().code(), Code::kCorrupted);
  stop();
  change_newer(good);
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id) && leads(GroupId(0)); }));
  EXPECT_EQ(get("key"), std::string(1'000, 'v')) << "the start that failed changed nothing";
  const raft::ConfigChange other{.changes = {{raft::ChangeKind::kAddLearner, NodeId(2)}}};
  ASSERT_TRUE(node_->group(GroupId(0))->propose_config(other).ok());
  run_for(Duration::millis(200));
  ASSERT_EQ(newest(), newer);
  stop();
  change_newer("rotten");
  {
    sim::Disk disk(image_, world_.begin_incarnation());
    const auto again = disk.open("snapshots/" + older, env::OpenMode::kCreate);
    ASSERT_TRUE((*again)->write_blocking(0, bytes).ok() && (*again)->sync_blocking().ok());
    ASSERT_TRUE(disk.sync_directory("snapshots").ok());
  }
  ASSERT_TRUE(start().ok());
  const std::vector<std::string>& notes = node_->storage().startup_messages();
  ASSERT_TRUE(std::any_of(notes.begin(), notes.end(), [](const std::string& note) {
    return note.contains("lost its snapshot");
  }));
  const std::vector<std::string> names = disk_->list("snapshots").value();
  EXPECT_EQ(std::count(names.begin(), names.end(), older), 0);
}

TEST_F(OneNode, an_entry_is_readable_again_after_a_temporary_disk_error) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(
      run_until(Duration::seconds(2), [this] { return leads(kGroup) && leads(GroupId(2)); }));
  ASSERT_TRUE(put("key", "value").ok());
  // A new learner that has not copied the groups yet does not have the entry.
  const raft::ConfigChange other{.changes = {{raft::ChangeKind::kAddLearner, NodeId(2)}}};
  for (const GroupId id : {GroupId(0), kGroup, GroupId(2)}) {
    ASSERT_TRUE(node_->group(id)->propose_config(other).ok());
  }
  run_for(Duration::millis(200));
  stop();
  ASSERT_TRUE(start().ok());
  const sim::DiskParameters good = image_.parameters();
  sim::DiskParameters bad = good;
  bad.read_fails_ppm = 1'000'000;
  image_.set_parameters(bad);
  run_for(Duration::seconds(2));
  EXPECT_EQ(node_->failure().code(), Code::kUnavailable) << node_->failure().to_string();
  stop();
  image_.set_parameters(good);
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(
      run_until(Duration::seconds(2), [this] { return leads(kGroup) && leads(GroupId(2)); }));
  EXPECT_EQ(get("key"), "value");
}

// The old entry cannot be rewritten into a newer segment. Without a snapshot of its group, the log
// would grow forever.
TEST_F(OneNode, an_idle_group_with_an_unreadable_entry_takes_a_snapshot) {
  options_.raft.quiet_after = Duration::millis(500);
  options_.snapshot_log_bytes = 512 * 1024;
  options_.snapshot_log_percent = 0;
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(
      run_until(Duration::seconds(2), [this] { return leads(kGroup) && leads(GroupId(2)); }));
  std::string other = "other";
  while (node_->group_of_slot(slot_of(other)) == node_->group_of_slot(slot_of("key"))) {
    other += "r";
  }
  const raft::Node& quiet = node_->group(node_->group_of_slot(slot_of("key")))->raft();
  ASSERT_TRUE(put("key", "value").ok());
  run_for(Duration::seconds(2));
  ASSERT_TRUE(quiet.is_quiet());
  ASSERT_EQ(quiet.first_index(), Index(1));
  sim::DiskParameters bad = image_.parameters();
  bad.read_fails_ppm = 1'000'000;
  image_.set_parameters(bad);
  for (int i = 0; i < 600 && quiet.first_index() == Index(1); ++i) {
    ASSERT_TRUE(put(other, std::string(30'000, 'v')).ok()) << i;
  }
  EXPECT_GT(quiet.first_index(), Index(1));
  EXPECT_TRUE(node_->failure().ok()) << node_->failure().to_string();
}

TEST_F(OneNode, a_node_with_a_damaged_log_and_no_identity_file_refuses_to_start) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  ASSERT_TRUE(put("key", "a value to look for").ok());
  for (int i = 0; i < 20; ++i) {
    ASSERT_TRUE(put("key" + std::to_string(i), "another").ok());
  }
  run_for(Duration::millis(100));
  ASSERT_TRUE(damage("a value to look for", 300, 600));
  stop();
  ASSERT_TRUE(start().ok()) << "a directory that says whose it is";
  stop();
  sim::Disk disk(image_, world_.begin_incarnation());
  ASSERT_TRUE(disk.remove("identity").ok());
  ASSERT_TRUE(disk.remove("identity.copy").ok());
  const Status status = start();
  EXPECT_EQ(status.code(), Code::kCorrupted) << status.to_string();
}

// Corrupts one byte of a value, or whole batches. No other node has a copy.
TEST_F(OneNode, a_node_starts_without_its_damaged_data_if_the_operator_accepts_the_loss) {
  for (const auto& [before, after] : {std::pair<size_t, size_t>{0, 1}, {300, 600}}) {
    ASSERT_TRUE(start().ok());
    const auto leads_all = [this] { return node_->replicas().leader_count() == 3; };
    ASSERT_TRUE(run_until(Duration::seconds(2), leads_all));
    ASSERT_TRUE(put("early", "value").ok());
    for (int i = 0; i < 20; ++i) {
      ASSERT_TRUE(put("key" + std::to_string(i), "another").ok());
    }
    const std::string lost = "a value to look for, " + std::to_string(after);
    ASSERT_TRUE(put("lost", lost).ok());
    for (int i = 0; i < 20; ++i) {
      ASSERT_TRUE(put("key" + std::to_string(i), "newest").ok());
    }
    run_for(Duration::millis(100));
    ASSERT_TRUE(damage(lost, before, after));
    const auto notes = [this] {
      std::string text;
      for (const std::string& note : node_->storage().startup_messages()) {
        text += note + "\n";
      }
      return text;
    };
    for (int i = 0; i < 2; ++i) {
      stop();
      ASSERT_TRUE(start().ok());
      EXPECT_FALSE(run_until(Duration::seconds(3), leads_all));
      EXPECT_NE(notes().find("create an empty file \"accept-loss\""), std::string::npos) << notes();
    }
    stop();
    {
      sim::Disk disk(image_, world_.begin_incarnation());
      ASSERT_TRUE((*disk.open("accept-loss", env::OpenMode::kCreate))->sync_blocking().ok());
      ASSERT_TRUE(disk.sync_directory("").ok());
    }
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), leads_all)) << notes();
    EXPECT_NE(notes().find("continues without"), std::string::npos) << notes();
    EXPECT_EQ(get("early"), "value");
    EXPECT_EQ(get("key19"), "newest");
    EXPECT_NE(get("lost"), lost);
    ASSERT_TRUE(put("lost", "found").ok());
    stop();
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), leads_all)) << "it lasts: " << notes();
    EXPECT_EQ(get("lost"), "found");
    EXPECT_FALSE(disk_->open("accept-loss", env::OpenMode::kRead).ok());
    stop();
  }
}

}  // namespace
}  // namespace quorate::node
