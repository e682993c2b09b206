// SPDX-License-Identifier: Apache-2.0
// Tests of a node that receives snapshots, from changing leaders and across its own crashes.
#include <gtest/gtest.h>

#include <algorithm>

#include "base/crc.h"
#include "meta/commands.h"
#include "meta/state.h"
#include "node/one_node_test.h"
#include "node/placement.h"
#include "state/group_machine.h"
#include "state/sessions.h"

namespace quorate::node {
namespace {

// An empty replica on this node, and snapshots of a fixed state as node 2 would send them.
class SnapshotReceiveTest : public OneNode {
 protected:
  // Enough sessions in group 1 to make its image a few hundred kilobytes long.
  static constexpr uint64_t kEntries = 5'000;

  SnapshotReceiveTest() : machine_(registry_, kGroup) {
    const std::string body = state::encode(state::ExpireSessions{});
    for (uint64_t i = 1; i <= kEntries; ++i) {
      state::BatchWriter batch;
      batch.add({.service = state::ServiceId::kNode, .session = SessionId(i), .body = body});
      EXPECT_TRUE(machine_.apply(batch.build(), {Stamp::from_micros(1), Index(i)}, nullptr).ok());
    }
  }

  // The piece boundaries of an image depend on the pace at which it was written.
  std::string image(state::GroupMachine& machine, size_t piece) {
    std::string bytes;
    Writer(bytes).stamp(Stamp::from_micros(1));
    const auto source = machine.freeze();
    while (source->next(piece, bytes)) {
    }
    return bytes;
  }
  void replace(GroupId id) {
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
    node_->replicas().destroy(id);
    node_->replicas().create(id);
  }
  void send(GroupId id, const std::string& bytes, size_t begin, size_t end, uint64_t index) {
    raft::SnapshotChunk piece;
    piece.snapshot.index = Index(index);
    piece.snapshot.term = Term(5);
    piece.snapshot.config.voters = {NodeId(2), NodeId(3)};
    piece.offset = begin;
    piece.data = Buffer::copy(std::string_view(bytes).substr(begin, end - begin));
    piece.last = end == bytes.size();
    piece.checksum = piece.last ? crc32c(bytes) : 0;
    node_->group(id)->step(
        {NodeId(2), NodeId(1), Term(5), raft::InstallSnapshot{raft::Boxed(std::move(piece))}},
        clock_->now());
  }
  std::vector<std::string> snapshots_of(GroupId id) {
    std::vector<std::string> names = disk_->list("snapshots").value();
    std::erase_if(names, [&](const std::string& name) {
      return !name.starts_with("snapshot-" + std::to_string(id.value()) + "-");
    });
    return names;
  }

  state::GroupMachine machine_;
};

TEST_F(SnapshotReceiveTest, a_snapshot_begun_by_one_leader_and_ended_by_the_next_is_sent_again) {
  replace(kGroup);
  const std::string one = image(machine_, 1'000);
  const std::string other = image(machine_, 30'000);
  ASSERT_NE(one, other);
  constexpr size_t kHalf = 100'000;
  send(kGroup, one, 0, kHalf, kEntries);
  run_for(Duration::millis(50));
  send(kGroup, other, kHalf, other.size(), kEntries);
  run_for(Duration::millis(50));
  EXPECT_EQ(node_->counters().snapshots_installed, 0u);
  send(kGroup, other, 0, kHalf, kEntries);
  run_for(Duration::millis(50));
  send(kGroup, other, kHalf, other.size(), kEntries);
  run_for(Duration::millis(50));
  EXPECT_EQ(node_->counters().snapshots_installed, 1u);
  EXPECT_EQ(node_->group(kGroup)->machine().digest(), machine_.digest());
}

TEST_F(SnapshotReceiveTest, listeners_are_notified_when_a_replica_is_replaced_by_a_snapshot) {
  struct Counter final : state::AppliedListener {
    void on_applied(GroupId group, const state::GroupChanges& changes) override {
      calls += group == kGroup && changes.affects_all_of(state::ServiceId::kKv) ? 1 : 0;
    }
    size_t calls = 0;
  } counter;
  replace(kGroup);
  run_for(Duration::millis(50));
  node_->add_listener(counter);
  const std::string bytes = image(machine_, 1'000);
  send(kGroup, bytes, 0, bytes.size(), kEntries);
  run_for(Duration::millis(50));
  EXPECT_EQ(node_->counters().snapshots_installed, 1u);
  EXPECT_EQ(counter.calls, 1u);
  node_->remove_listener(counter);
}

TEST_F(SnapshotReceiveTest, a_snapshot_transfer_resumes_after_a_restart) {
  replace(kGroup);
  const std::string bytes = image(machine_, 1'000);
  constexpr size_t kBlock = 64 * 1024;
  send(kGroup, bytes, 0, kBlock + 1'000, kEntries);
  run_for(Duration::millis(50));
  stop();
  ASSERT_TRUE(start().ok());
  node_->replicas().create(kGroup);
  send(kGroup, bytes, 0, 1'000, kEntries);
  run_for(Duration::millis(50));
  send(kGroup, bytes, kBlock, bytes.size(), kEntries);
  run_for(Duration::millis(50));
  EXPECT_EQ(node_->counters().snapshots_installed, 1u);
  EXPECT_EQ(node_->group(kGroup)->machine().digest(), machine_.digest());
}

// The replica's log comes from a leader whose entries were never committed.
TEST_F(SnapshotReceiveTest, a_crash_while_a_snapshot_replaces_the_log_leaves_none_of_the_log) {
  options_.snapshot_step_bytes = 1'000;
  replace(kGroup);
  raft::Append append;
  for (uint64_t i = 1; i <= kEntries + 10; ++i) {
    append.entries.push_back({Index(i), Term(1), raft::EntryKind::kNoop, Stamp(), Buffer()});
  }
  node_->group(kGroup)->step({NodeId(3), NodeId(1), Term(1), std::move(append)}, clock_->now());
  run_for(Duration::millis(50));
  ASSERT_EQ(node_->group(kGroup)->raft().last_index(), Index(kEntries + 10));
  const std::string bytes = image(machine_, 1'000);
  send(kGroup, bytes, 0, bytes.size(), kEntries);
  const auto is_whole = [&] {
    const std::vector<std::string> names = snapshots_of(kGroup);
    return names.size() == 1 && !names.front().ends_with(".part");
  };
  while (!is_whole()) {
    ASSERT_TRUE(world_.step());
  }
  ASSERT_EQ(node_->counters().snapshots_installed, 0u);
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_EQ(node_->group(kGroup)->raft().last_index(), Index(kEntries));
  run_for(Duration::millis(50));
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_EQ(node_->group(kGroup)->raft().last_index(), Index(kEntries));
}

TEST_F(SnapshotReceiveTest, only_the_newest_received_snapshot_is_kept) {
  replace(kGroup);
  const std::string bytes = image(machine_, 1'000);
  for (uint64_t index = kEntries; index < kEntries + 3; ++index) {
    send(kGroup, bytes, 0, bytes.size(), index);
    run_for(Duration::millis(50));
    ASSERT_EQ(node_->group(kGroup)->applied(), Index(index));
    EXPECT_EQ(snapshots_of(kGroup).size(), 1u);
  }
}

TEST_F(SnapshotReceiveTest,
       a_snapshot_of_a_newer_release_halts_the_replica_until_that_release_runs) {
  constexpr uint8_t kNewer = state::kFormatLevel + 1;
  use_release(kNewer);
  state::GroupMachine newer(registry_, kGroup);
  state::BatchWriter batch;
  const std::string body = state::encode(state::ExpireSessions{});
  batch.add({.service = state::ServiceId::kNode, .body = body, .level = kNewer});
  ASSERT_TRUE(newer.apply(batch.build(), {Stamp::from_micros(1), Index(1)}, nullptr).ok());
  use_release(state::kFormatLevel);
  replace(kGroup);
  const std::string bytes = image(newer, 1'000);
  send(kGroup, bytes, 0, bytes.size(), 1);
  run_for(Duration::millis(50));
  const std::string why = "snapshot 1: it needs format level " + std::to_string(kNewer) +
                          ", and this release knows level " + std::to_string(state::kFormatLevel) +
                          "; start the node with the release that the other nodes run";
  ASSERT_TRUE(node_->replicas().halted().contains(kGroup));
  EXPECT_EQ(node_->replicas().halted().at(kGroup), why);
  EXPECT_EQ(node_->counters().snapshots_installed, 0u);
  EXPECT_EQ(node_->group(kGroup)->raft().last_index(), Index(1)) << "it goes on to store the log";
  stop();

  use_release(state::kFormatLevel);
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(node_->replicas().halted().contains(kGroup));
  EXPECT_EQ(node_->replicas().halted().at(kGroup), why);
  stop();

  use_release(kNewer);
  ASSERT_TRUE(start().ok());
  EXPECT_TRUE(node_->replicas().halted().empty());
  EXPECT_EQ(node_->group(kGroup)->machine().digest(), newer.digest());
}

// While only half of the users are loaded, a valid user could be rejected as unknown.
TEST_F(SnapshotReceiveTest, placement_never_exposes_partly_restored_cluster_metadata) {
  constexpr GroupId kMeta(0);
  options_.snapshot_step_bytes = 100;
  replace(kMeta);
  PlacementDriver placement(*node_, *clock_, *timer_, {});
  state::GroupMachine machine(registry_, kMeta);
  meta::Principal last;
  std::vector<meta::Command> commands = {*node_->bootstrapper().bootstrap_command()};
  for (int i = 0; i < 20; ++i) {
    last.name = "user" + std::to_string(10 + i);
    last.hash = "a hash";
    commands.emplace_back(meta::PutPrincipal{last});
  }
  for (size_t i = 0; i < commands.size(); ++i) {
    state::BatchWriter batch;
    const std::string body = meta::encode_command(commands[i]);
    batch.add({.service = state::ServiceId::kMeta, .body = body});
    ASSERT_TRUE(machine.apply(batch.build(), {Stamp::from_micros(1), Index(i + 1)}, nullptr).ok());
  }
  const std::string bytes = image(machine, 1'000);
  send(kMeta, bytes, 0, bytes.size(), commands.size());
  const Instant end = world_.now() + Duration::millis(50);
  while (world_.now() < end && world_.step()) {
    const meta::State* const state = placement.state();
    ASSERT_TRUE(state == nullptr || state->principal(last.kind, last.name).has_value());
  }
  EXPECT_NE(placement.state(), nullptr);
}

}  // namespace
}  // namespace quorate::node
