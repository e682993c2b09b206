// SPDX-License-Identifier: Apache-2.0
// Tests of one whole node on a simulated machine: restarts, upgrades and founding a cluster.
#include "node/node.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <functional>

#include "base/prng.h"
#include "node/one_node_test.h"
#include "programs/sim/world/disk.h"
#include "programs/sim/world/net.h"
#include "rpc/frame.h"
#include "testing/seed.h"

namespace quorate::node {
namespace {

using Suspects = std::vector<GroupId>;

TEST_F(OneNode, a_replica_keeps_its_data_loss_flag_until_its_removal_is_durable) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  node_->replicas().destroy(kGroup);
  run_for(Duration::millis(100));
  node_->replicas().create(kGroup);
  run_for(Duration::millis(100));
  ASSERT_EQ(node_->identity().suspect_groups, Suspects{kGroup});
  node_->replicas().destroy(kGroup);
  cut_power();
  ASSERT_TRUE(start().ok());
  EXPECT_EQ(node_->identity().suspect_groups, Suspects{kGroup});
}

TEST_F(OneNode, removing_a_replica_clears_its_data_loss_flag_unless_it_was_recreated) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  node_->replicas().destroy(kGroup);
  node_->replicas().create(kGroup);
  run_for(Duration::millis(100));
  EXPECT_EQ(node_->identity().suspect_groups, Suspects{kGroup});
  node_->replicas().destroy(kGroup);
  run_for(Duration::millis(100));
  EXPECT_EQ(node_->identity().suspect_groups, Suspects{});
}

TEST_F(OneNode, creating_many_replicas_needs_no_more_disk_syncs_than_creating_one) {
  options_.groups = 40;
  ASSERT_TRUE(start().ok());
  const std::vector<GroupId> all = node_->group_ids();
  const auto syncs_of = [this](const std::function<void()>& work) {
    const uint64_t before = image_.stats().syncs;
    work();
    return image_.stats().syncs - before;
  };
  const auto destroy_all = [&] {
    for (const GroupId id : all) {
      node_->replicas().destroy(id);
    }
    run_for(Duration::millis(200));
  };
  destroy_all();
  const uint64_t for_one = syncs_of([&] { node_->replicas().create(all.front()); });
  EXPECT_EQ(syncs_of([&] { node_->replicas().create(all); }), for_one);
  EXPECT_EQ(node_->identity().suspect_groups, all);
  EXPECT_LT(syncs_of(destroy_all), all.size());
  EXPECT_EQ(node_->identity().suspect_groups, Suspects{});
}

// The window between syncing the removal and clearing the suspect mark is small. The test simulates
// a crash in it by writing the mark back into the identity file.
TEST_F(OneNode, the_data_loss_flag_of_a_removed_replica_is_cleared_after_a_restart) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  node_->replicas().destroy(kGroup);
  run_for(Duration::millis(100));
  ASSERT_EQ(node_->identity().suspect_groups, Suspects{});
  Identity marked = node_->identity();
  marked.suspect_groups = {kGroup};
  ASSERT_TRUE(store_identity(*disk_, marked).ok());
  cut_power();
  ASSERT_TRUE(start().ok());
  ASSERT_EQ(node_->identity().suspect_groups, Suspects{kGroup});
  run_for(Duration::millis(200));
  EXPECT_EQ(node_->identity().suspect_groups, Suspects{});
}

TEST_F(OneNode, a_replica_halts_at_an_entry_of_a_newer_release_and_resumes_after_the_upgrade) {
  constexpr uint8_t kNewer = state::kFormatLevel + 1;
  use_release(kNewer);
  ASSERT_TRUE(start().ok());
  const GroupId id = node_->group_of_slot(slot_of("key"));
  const GroupId other(3 - id.value());
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  ASSERT_TRUE(put("key", "before").ok());
  ASSERT_TRUE(put_at_level(kNewer, "key", "by the newer release").ok());
  ASSERT_TRUE(put("{key}2", "after it").ok());
  stop();

  use_release(state::kFormatLevel);
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(5), [&] { return leads(other); }));
  run_for(Duration::seconds(2));
  EXPECT_TRUE(node_->replicas().halted().at(id).ends_with("the release that the other nodes run"));
  EXPECT_EQ(node_->replicas().halted().size(), 1u) << "the other group goes on";
  EXPECT_FALSE(leads(id));
  EXPECT_EQ(get("key"), "no answer") << "what stood there before the entry is out of date";
  stop();

  use_release(kNewer);
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  EXPECT_EQ(get("key"), "by the newer release");
}

// A release of the machine that does not know the records in the snapshot.
class OtherRecords : public kv::State {
 public:
  static Status restore_piece(std::string_view) {
    return Status(Code::kCorrupted, "a record is unknown");
  }
};

TEST_F(OneNode, startup_reports_an_unsupported_record_version_and_keeps_the_files) {
  options_.snapshot_log_bytes = 8 * 1024;
  options_.snapshot_log_percent = 1;
  options_.program_version = "0.7.12";
  ASSERT_TRUE(start().ok());
  for (int i = 0; i < 500 && node_->counters().snapshots_taken == 0; ++i) {
    ASSERT_TRUE(put("key", std::string(1'000, 'v')).ok());
  }
  run_for(Duration::seconds(1));
  stop();

  registry_ = state::Registry();
  registry_.add(state::ServiceId::kMeta, [] { return state::make_machine_adapter<meta::State>(); });
  registry_.add(state::ServiceId::kKv, [] { return state::make_machine_adapter<OtherRecords>(); });
  options_.program_version = "0.8";
  for (int tries = 0; tries < 2; ++tries) {
    const Status refused = start();
    EXPECT_EQ(refused.code(), Code::kCorrupted);
    EXPECT_NE(refused.message().find("was written by version 0.7.12 and this version cannot read "
                                     "it (a record is unknown)"),
              std::string::npos)
        << refused.message();
    stop();
  }

  use_release(state::kFormatLevel);
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(
      run_until(Duration::seconds(2), [this] { return leads(kGroup) && leads(GroupId(2)); }));
  EXPECT_EQ(get("key"), std::string(1'000, 'v'));
}

TEST_F(OneNode, a_command_above_the_active_format_level_is_refused) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(
      run_until(Duration::seconds(2), [this] { return leads(kGroup) && leads(GroupId(2)); }));
  const Status refused = put_at_level(state::kFormatLevel + 1, "key", "value");
  EXPECT_EQ(refused.code(), Code::kPreconditionFailed) << refused.to_string();
  EXPECT_TRUE(put("key", "value").ok());
}

// While this machine has exactly one key, a command is due that only the newer release supports.
class Alarm : public kv::State {
 public:
  [[nodiscard]] Stamp next_due() const {
    return usage().keys == 1 ? Stamp::from_micros(1) : Stamp::never();
  }
  [[nodiscard]] state::ExpiryDecision expiry_decision(Stamp, const state::HeartbeatView&) const {
    state::ExpiryDecision step;
    kv::encode(kv::Put{.key = "alarm", .value = "rang"}, step.command);
    return step;
  }
  static uint8_t level_of(std::string_view) { return state::kFormatLevel + 1; }
};

TEST_F(OneNode, a_background_command_waits_until_its_format_level_is_active) {
  const auto run_release = [this](uint8_t level) {
    registry_ = state::Registry(level);
    registry_.add(state::ServiceId::kMeta,
                  [] { return state::make_machine_adapter<meta::State>(); });
    registry_.add(state::ServiceId::kKv, [] { return state::make_machine_adapter<Alarm>(); });
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(
        run_until(Duration::seconds(2), [this] { return leads(kGroup) && leads(GroupId(2)); }));
  };
  run_release(state::kFormatLevel);
  ASSERT_TRUE(put("{alarm}", "set").ok());  // in the group of "alarm"
  run_for(Duration::seconds(3));
  EXPECT_TRUE(node_->replicas().halted().empty());
  EXPECT_NE(get("alarm"), "rang");
  stop();
  run_release(state::kFormatLevel + 1);
  run_for(Duration::seconds(3));
  EXPECT_EQ(get("alarm"), "rang");
}

// The first flush of a new node must also rewrite the identity file.
TEST_F(OneNode, a_new_node_waits_for_a_free_descriptor) {
  ASSERT_TRUE(start().ok());
  ASSERT_FALSE(node_->identity().is_established);
  image_.set_parameters({.out_of_descriptors_ppm = 1'000'000});
  EXPECT_FALSE(run_until(Duration::seconds(1), [&] { return node_->identity().is_established; }));
  EXPECT_TRUE(node_->failure().ok());
  EXPECT_TRUE(node_->storage().is_flush_postponed());
  image_.set_parameters({});
  run_for(Duration::seconds(2));
  EXPECT_TRUE(put("key", "value").ok());
  EXPECT_FALSE(node_->storage().is_flush_postponed());
  cut_power();
  ASSERT_TRUE(start().ok());
  run_for(Duration::seconds(2));
  EXPECT_EQ(get("key"), "value");
}

// The log keeps the files of freed segments as spares, but a full disk needs that space.
TEST_F(OneNode, spare_log_files_make_room_for_a_snapshot_on_a_full_disk) {
  options_.snapshot_log_bytes = 2 * 1024 * 1024;
  Prng prng(testing::seed(1));
  std::string noise(20'000, ' ');  // incompressible
  std::generate(noise.begin(), noise.end(), [&] { return static_cast<char>(prng.below(256)); });
  const auto put_until_snapshot = [&] {
    const uint64_t before = node_->counters().snapshots_taken;
    for (int i = 0; i < 400 && node_->counters().snapshots_taken == before; ++i) {
      EXPECT_TRUE(put("{one}" + std::to_string(i % 40), noise).ok());
    }
    return node_->counters().snapshots_taken > before;
  };
  const auto spares = [&] {
    const std::vector<std::string> names = disk_->list("wal").value();
    return std::count_if(names.begin(), names.end(),
                         [](const std::string& name) { return name.starts_with("spare-"); });
  };
  ASSERT_TRUE(start().ok());
  const GroupId id = node_->group_of_slot(slot_of("{one}"));
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  ASSERT_TRUE(put_until_snapshot());
  run_for(Duration::seconds(3));
  stop();
  options_.snapshot_log_bytes = 64 * 1024;
  options_.snapshot_log_percent = 1;
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  ASSERT_GT(spares(), 5);
  sim::DiskParameters full = image_.parameters();
  full.capacity_bytes = image_.bytes() + 100'000;
  image_.set_parameters(full);
  EXPECT_TRUE(put_until_snapshot());
  EXPECT_GT(image_.stats().disk_full_errors, 0u);
}

TEST_F(OneNode, every_item_of_a_frame_is_processed_however_many_there_are) {
  ASSERT_TRUE(start().ok());
  const raft::Message message{NodeId(), NodeId(), Term(1), raft::HeartbeatAnswer()};
  for (const uint64_t count : {1, 31, 32, 255, 256, 257, 512, 600}) {
    std::string frame;
    rpc::begin_frame(frame);
    for (uint64_t i = 0; i < count; ++i) {
      const size_t place = rpc::begin_item(frame, rpc::ItemKind::kRaft, kGroup);
      raft::encode(message, frame);
      rpc::end_item(frame, place);
    }
    const uint64_t before = node_->counters().messages_received;
    node_->on_frame(NodeId(2), frame);
    EXPECT_EQ(node_->counters().messages_received - before, count);
  }
}

TEST_F(OneNode, entries_that_stay_in_memory_are_bounded_for_all_groups_together) {
  options_.groups = 63;
  options_.wal.segment_bytes = 4 * 1024 * 1024;
  options_.raft.cached_bytes_max = raft::Options().cached_bytes_max;
  ASSERT_TRUE(start().ok());
  const GroupId id = node_->group_of_slot(slot_of("key"));
  ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(id); }));
  for (int i = 0; i < 50; ++i) {
    ASSERT_TRUE(put("key", std::string(1'000, 'v')).ok());
  }
  const size_t cached = node_->group(id)->raft().cached_bytes();
  EXPECT_GT(cached, 1'000u);
  // No follower needs any of the entries.
  EXPECT_LE(cached, limits::kEntryCacheBytesMax / 64 / 16);
}

TEST_F(OneNode, a_node_that_leads_its_groups_does_not_yield_the_cpu) {
  for (const size_t crowd : {1, 128}) {
    options_.block_processing_threshold = crowd;
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(
        run_until(Duration::seconds(2), [&] { return node_->replicas().leader_count() == 3; }));
    run_for(Duration::millis(100));
    const size_t before = timer_->times_given_way;
    EXPECT_TRUE(put("key", "value").ok());
    EXPECT_EQ(timer_->times_given_way, before);
    stop();
  }
}

TEST_F(OneNode, leads_at_once_after_a_restart) {
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  ASSERT_TRUE(put("key", "value").ok());
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_TRUE(run_until(Duration::millis(50), [this] { return leads(kGroup); }));
  EXPECT_EQ(get("key"), "value");
}

// Power failed after the founding entries reached the log, but before the identity recorded that.
TEST_F(OneNode, a_node_with_an_interrupted_bootstrap_asks_its_peers_before_it_starts_replicas) {
  ASSERT_TRUE(start().ok());
  stop();
  sim::Disk disk(image_, world_.begin_incarnation());
  Identity identity = *load_identity(disk).value();
  identity.is_established = false;
  ASSERT_TRUE(store_identity(disk, identity).ok());
  options_.initial_members.push_back({NodeId(2), sim::Network::address_of(NodeId(2)), "", ""});
  ASSERT_TRUE(start().ok());
  run_for(Duration::seconds(2));
  EXPECT_TRUE(node_->bootstrapper().is_pending());
  EXPECT_EQ(node_->group(kGroup), nullptr) << "it would lead alone, and pass for a living cluster";
}

// Until the number of groups is known, the node could forward a key to the wrong group.
TEST_F(OneNode, requests_wait_until_the_number_of_groups_is_known_and_are_then_refused) {
  options_.initial_members.push_back({NodeId(2), sim::Network::address_of(NodeId(2)), "", ""});
  ASSERT_TRUE(start().ok());
  std::vector<std::string> seen;
  node_->listeners().add_group_count_listener(
      this, [&] { seen.push_back(std::to_string(node_->groups()) + " groups"); });
  kv_->get({.key = "key"}, {},
           [&](const auto& result, const auto&) { seen.push_back(result.status().to_string()); });
  kv::Put put;
  put.key = "key";
  kv_->write(put, {},
             [&](const auto& result, const auto&) { seen.push_back(result.status().to_string()); });
  run_for(Duration::millis(200));
  EXPECT_EQ(seen, std::vector<std::string>());
  receive_bootstrap(true, 3, 5);
  const std::string refusal =
      "unavailable: this node has just learned the cluster's number of groups; retry";
  EXPECT_EQ(seen, (std::vector<std::string>{"5 groups", refusal, refusal}))
      << "a request that had been sent to node 2 would be answered for the wrong group";
  node_->listeners().remove_group_count_listener(this);
}

// Nodes that joined this node's former cluster still know its address.
TEST_F(OneNode, a_single_initial_member_waits_for_peers_before_it_bootstraps_again) {
  options_.single_node_bootstrap_delay = Duration::seconds(2);
  ASSERT_TRUE(start().ok());
  run_for(Duration::millis(1'900));
  EXPECT_TRUE(node_->bootstrapper().is_pending());
  EXPECT_EQ(node_->group(kGroup), nullptr);
  receive_bootstrap(false, 2, 2);
  EXPECT_TRUE(node_->bootstrapper().is_pending()) << "somebody else who begins knows nothing";
  EXPECT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
}

TEST_F(OneNode, a_single_initial_member_does_not_bootstrap_if_its_cluster_contacts_it) {
  options_.single_node_bootstrap_delay = Duration::seconds(2);
  ASSERT_TRUE(start().ok());
  receive_bootstrap(true, 2, 2);
  EXPECT_FALSE(node_->bootstrapper().is_pending());
  run_for(Duration::seconds(5));
  EXPECT_EQ(node_->group(kGroup), nullptr);
}

// The node is configured with 2 groups. If it used that number, it would map a queue to a different
// group than its peers do.
TEST_F(OneNode, a_joining_node_adopts_the_raft_group_count_of_the_existing_cluster) {
  options_.initial_members.push_back({NodeId(2), sim::Network::address_of(NodeId(2)), "", ""});
  ASSERT_TRUE(start().ok());
  receive_bootstrap(true, 1, kSlots + 1);
  receive_bootstrap(true, 6, 5);
  EXPECT_EQ(node_->groups(), 2u) << "what makes no sense is ignored";
  receive_bootstrap(true, 3, 5);
  EXPECT_FALSE(node_->bootstrapper().is_pending());
  EXPECT_EQ(node_->groups(), 5u);
  EXPECT_EQ(node_->identity().partitions, 3u);
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_EQ(node_->groups(), 5u) << "the directory remembers";
}

}  // namespace
}  // namespace quorate::node
