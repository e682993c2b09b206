// SPDX-License-Identifier: Apache-2.0
// Tests that a node takes snapshots under load, and slows writers down if they fall behind.
#include "node/replica/snapshots.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <functional>
#include <string>

#include "node/one_node_test.h"
#include "node/storage/storage.h"

namespace quorate::node {
namespace {

class LoadedNode : public OneNode {
 protected:
  LoadedNode() {
    options_.groups = 1;
    options_.snapshot_log_bytes = 16 * 1024;
  }
  void start_and_lead() {
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  }
  [[nodiscard]] uint64_t log_bytes() const { return node_->storage().wal().bytes_of(kGroup); }
};

TEST_F(LoadedNode, a_group_with_steady_writes_takes_snapshots) {
  options_.snapshot_log_percent = 0;
  start_and_lead();
  const std::string value(500, 'v');
  for (int count = 0; count < 200; ++count) {
    // The writes come between two ticks of the node, and more often than those of an idle group.
    world_.run_until(world_.now() + Duration::millis(1));
    kv_->write(kv::Put{.key = "key", .value = value}, {}, [](const auto&, const auto&) {});
    world_.run_until(world_.now() + Duration::millis(9));
  }
  EXPECT_GT(node_->counters().snapshots_taken, 2u);
}

TEST_F(LoadedNode, many_small_entries_cause_a_snapshot_in_proportion_to_the_state) {
  options_.snapshot_log_bytes = 64 * 1024 * 1024;
  options_.snapshot_log_entries = 300;
  start_and_lead();
  const auto snapshots_after_writes = [this](int count) {
    for (; count > 0; --count) {
      kv_->write(kv::Put{.key = "key", .value = "v"}, {}, [](auto&&...) {});
      world_.run_until(world_.now() + Duration::millis(10));
    }
    return node_->counters().snapshots_taken;
  };
  EXPECT_EQ(snapshots_after_writes(1'000), 3u);
  EXPECT_TRUE(put("large", std::string(4 * 1024 * 1024, 'v')).ok());
  EXPECT_EQ(snapshots_after_writes(1'000), 3u);
}

TEST_F(LoadedNode, idle_groups_that_start_with_many_small_entries_all_take_a_snapshot) {
  options_.groups = 3;
  options_.snapshot_log_bytes = 64 * 1024 * 1024;
  options_.raft.quiet_after = Duration::millis(50);
  start_and_lead();
  for (int key = 0; key < 600; ++key) {
    kv_->write(kv::Put{.key = std::to_string(key), .value = "v"}, {}, [](auto&&...) {});
    world_.run_until(world_.now() + Duration::millis(10));
  }
  stop();
  options_.snapshot_log_entries = 100;
  image_.set_parameters({.write_min = Duration::millis(200), .write_max = Duration::millis(200)});
  ASSERT_TRUE(start().ok());
  run_for(Duration::seconds(20));
  for (uint32_t id = 1; id <= options_.groups; ++id) {
    EXPECT_GT(node_->storage().wal().compacted(GroupId(id)), Index(100)) << id;
  }
}

TEST_F(LoadedNode, the_groups_of_a_node_share_one_limit_on_replay_time) {
  options_.groups = 2;
  start_and_lead();
  // The simulated clock stands still while a command is applied.
  const auto snapshots_after_applying = [this](GroupId id, int seconds) {
    const_cast<GroupState&>(node_->group(id)->state()).add_replay_time(Duration::seconds(seconds));
    for (int key = 0; key < 20; ++key) {
      EXPECT_TRUE(put(std::to_string(key), "v").ok());
    }
    run_for(Duration::seconds(1));
    return node_->counters().snapshots_taken;
  };
  EXPECT_EQ(snapshots_after_applying(GroupId(1), 5), 0u);
  EXPECT_EQ(snapshots_after_applying(GroupId(2), 5), 1u);
  EXPECT_EQ(snapshots_after_applying(GroupId(2), 2), 1u);
}

TEST_F(LoadedNode, the_log_is_kept_for_a_reader_up_to_a_limit) {
  options_.snapshot_log_percent = 0;
  start_and_lead();
  LogRetention& retention = node_->storage().retention();
  wal::Wal& wal = node_->storage().wal();
  const auto write_and_take_snapshots = [&] {
    const uint64_t before = node_->counters().snapshots_taken;
    for (int count = 0; count < 200; ++count) {
      kv_->write(kv::Put{.key = "key", .value = std::string(500, 'v')}, {}, [](auto&&...) {});
      world_.run_until(world_.now() + Duration::millis(10));
    }
    // The retained log must not count as a reason for further snapshots.
    EXPECT_GT(node_->counters().snapshots_taken, before + 2);
    EXPECT_LT(node_->counters().snapshots_taken, before + 10);
  };
  const auto set_reader = [&](uint64_t position, uint64_t bytes_max) {
    return retention.set_readers({{kGroup, Index(position)}}, bytes_max, world_.now());
  };
  EXPECT_TRUE(set_reader(1, UINT64_MAX).empty());
  write_and_take_snapshots();
  EXPECT_TRUE(wal.read(kGroup, Index(2), Index(2), 1).ok());
  EXPECT_GT(retention.retained_bytes(), 50'000u);

  EXPECT_TRUE(set_reader(100, UINT64_MAX).empty());
  EXPECT_GT(wal.compacted(kGroup), Index(1));
  EXPECT_LE(wal.compacted(kGroup), Index(100));

  EXPECT_TRUE(set_reader(100, 1'000).empty()) << "a running archiver gets a grace period";
  world_.run_until(world_.now() + Duration::seconds(3));
  EXPECT_EQ(set_reader(100, 1'000), std::vector{kGroup});
  write_and_take_snapshots();
  EXPECT_GT(retention.retained_bytes(), 0u) << "the reported position may be outdated";
  world_.run_until(world_.now() + Duration::seconds(3));
  EXPECT_TRUE(set_reader(100, UINT64_MAX).empty());
  EXPECT_EQ(retention.retained_bytes(), 0u) << "the reader has a gap anyway";
}

TEST_F(LoadedNode, writers_are_slowed_down_so_that_the_log_stays_bounded) {
  // Each write takes 10 ms. A snapshot is written in steps of 20 pieces, which are still small, and
  // the log in large batches.
  image_.set_parameters({.write_min = Duration::millis(10), .write_max = Duration::millis(10)});
  options_.snapshot_step_bytes = 16 * 1024 / 20;
  options_.wal.segment_bytes = 8 * 1024 * 1024;
  start_and_lead();
  const std::string value(1'000, 'v');
  uint64_t sent = 0;
  uint64_t written = 0;
  bool is_over = false;
  const std::function<void()> write_next = [&] {
    const std::string key = std::to_string(sent++ % 4'000);
    kv_->write(kv::Put{.key = key, .value = value}, {}, [&](const auto& result, const auto&) {
      written += result.ok() ? 1 : 0;
      if (!is_over) {
        write_next();
      }
    });
  };
  for (int writer = 0; writer < 200; ++writer) {
    write_next();
  }
  uint64_t longest_log = 0;
  EXPECT_TRUE(run_until(Duration::seconds(60), [&] {
    longest_log = std::max(longest_log, log_bytes() == UINT64_MAX ? 0 : log_bytes());
    return node_->counters().throttled_micros > 3'000'000;
  }));
  EXPECT_GT(node_->write_stalls().total(WriteStallReason::kSnapshotBacklog).millis(), 0);
  is_over = true;
  EXPECT_TRUE(run_until(Duration::seconds(5), [&] { return written == sent; }));
  EXPECT_LT(longest_log, 3 * node_->group(kGroup)->machine().memory_bytes());
  EXPECT_TRUE(run_until(Duration::seconds(30), [this] {
    return node_->peers().report_of(NodeId(1)).write_rate_max == 0;
  }));
  stop();
}

TEST_F(LoadedNode, a_snapshot_on_a_disk_with_latency_is_written_in_large_steps) {
  constexpr Duration kLatency = Duration::millis(10);
  constexpr int kPieces = 200;
  image_.set_parameters({.write_min = kLatency, .write_max = kLatency});
  options_.snapshot_log_bytes = 64 * 1024 * 1024;
  options_.snapshot_step_bytes = 4 * 1024;
  start_and_lead();
  const std::string value(options_.snapshot_step_bytes, 'v');
  for (int key = 0; key < kPieces; ++key) {
    kv_->write(kv::Put{.key = std::to_string(key), .value = value}, {}, [](auto&&...) {});
    world_.run_until(world_.now() + kLatency);
  }
  world_.run_until(world_.now() + Duration::seconds(1));
  ASSERT_TRUE(node_->group(kGroup)->start_snapshot());
  EXPECT_TRUE(
      run_until(kLatency * kPieces / 4, [this] { return !node_->storage().is_snapshotting(); }));
  EXPECT_EQ(node_->counters().snapshots_taken, 1u);
  stop();
}

TEST_F(LoadedNode, only_an_awaited_snapshot_is_written_at_full_speed) {
  image_.set_parameters({.write_min = Duration::millis(1), .write_max = Duration::millis(1)});
  options_.snapshot_log_bytes = 64 * 1024 * 1024;
  options_.snapshot_step_bytes = 4 * 1024;
  start_and_lead();
  const auto time_snapshot = [this](bool is_awaited) {
    for (int key = 0; key < 1'000; ++key) {
      kv_->write(kv::Put{.key = std::to_string(key), .value = std::string(500, 'v')}, {},
                 [](auto&&...) {});
      world_.run_until(world_.now() + Duration::micros(100));
    }
    world_.run_until(world_.now() + Duration::seconds(1));
    const Instant begin = world_.now();
    EXPECT_TRUE(node_->group(kGroup)->start_snapshot());
    if (is_awaited) {
      node_->storage().expedite_snapshot();
    }
    EXPECT_TRUE(
        run_until(Duration::seconds(5), [this] { return !node_->storage().is_snapshotting(); }));
    return world_.now() - begin;
  };
  const Duration awaited = time_snapshot(true);
  const Duration routine = time_snapshot(false);
  EXPECT_LT(awaited.micros() * 5, routine.micros());
}

TEST(SnapshotBacklog, groups_with_overdue_snapshots_are_throttled_to_half_the_snapshot_rate) {
  SnapshotWriteThrottle backlog;
  const Instant now = Instant() + Duration::seconds(10);
  backlog.on_snapshot_begun(now - Duration::seconds(2));
  backlog.on_snapshot_written(8'000, now);
  EXPECT_EQ(backlog.write_rate_max(now), 0u);
  backlog.set_behind(GroupId(1), true);
  EXPECT_EQ(backlog.write_rate_max(now), 2'000u);
  backlog.set_behind(GroupId(2), true);
  EXPECT_EQ(backlog.write_rate_max(now), 1'000u);
  EXPECT_EQ(backlog.write_rate_max(now + SnapshotWriteThrottle::kSnapshotStallTimeout), 0u);
}

}  // namespace
}  // namespace quorate::node
