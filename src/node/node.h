// SPDX-License-Identifier: Apache-2.0
// Node: all Raft groups of one process, on one event loop. Its components own the state; the node
// connects them, and decides the order in which things happen. One iteration of the loop is called
// a "turn".
//
//   frames, proposals, disk completions, timers       mark groups dirty (TurnScheduler)
//   turn():  process_pending() of each dirty group    step Raft, collect its output
//            send_and_flush()                         one frame per peer (PeerOutboxes); then one
//                                                     write and one sync for all groups (Storage)
//            apply_committed() of each dirty group    apply and respond (no peer waits for this)
//   on_flushed(): on_persisted() of each flushed      acknowledgements go out, commits advance
//                 group
//   tick(), send_heartbeats()                         timeouts (Ticker); heartbeats (Peers)
//
// Invariants:
//   1. messages that depend on durability leave only after the flush that covers them
//      (FlushWaitQueue).
//   2. after a failed flush nothing is acknowledged any more: the node stops (failure()). It also
//      stops if it cannot read a snapshot during installation, which leaves partial state behind.
//   3. only TurnScheduler and Ticker keep pointers to groups across turns. Replicas::destroy()
//      removes them.
#pragma once

#include <array>
#include <bitset>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "node/cache/node_cache.h"
#include "node/replica/bootstrapper.h"
#include "node/replica/group.h"
#include "node/replica/replicas.h"
#include "node/replica/turn_scheduler.h"
#include "node/request/request_dispatcher.h"
#include "node/runtime/context.h"
#include "node/runtime/peers.h"
#include "node/runtime/ticker.h"
#include "node/storage/storage.h"
#include "state/proposer.h"

namespace quorate::meta {
class State;
}  // namespace quorate::meta

namespace quorate::node {

class Node final : public state::Proposer,
                   public env::NetHandler,
                   private TurnScheduler::Delegate,
                   private Replicas::Delegate {
 public:
  // Blocks while it reads the data directory and rebuilds every state machine.
  [[nodiscard]] static Result<std::unique_ptr<Node>> open(const Environment& environment,
                                                          const Options& options);
  ~Node() override;
  // Fails the requests that wait in this node's replicas. Afterwards the node may only be
  // destroyed. The destructor calls this too; call it earlier if the requests' callbacks use
  // objects that are destroyed before the node.
  void shut_down();

  // ---- state::Proposer --------------------------------------------------------------------------
  void propose(const state::Command& command, state::Done done) override;
  void query(const state::Query& query, state::Done done) override {
    dispatcher_.query(query, std::move(done));
  }
  void heartbeat(const state::Query& heartbeat, state::Done done) override {
    dispatcher_.read(ForwardKind::kHeartbeat, heartbeat, std::move(done));
  }
  void add_listener(state::AppliedListener& listener) override { listeners_.add(listener); }
  void remove_listener(state::AppliedListener& listener) override { listeners_.remove(listener); }
  [[nodiscard]] state::ObservedGroup observe(GroupId id, state::ServiceId service) override {
    return dispatcher_.observe(id, service);
  }
  void report_retry(std::string_view work, const Status& status) override {
    context_.background_failures.record(work, status);
  }
  [[nodiscard]] state::LocalReadView read_local(GroupId id, state::ServiceId service,
                                                state::ReadMode mode) override {
    return dispatcher_.read_local(id, service, mode);
  }
  [[nodiscard]] state::LocalReadView read_if_leader(GroupId id, state::ServiceId service) override;
  [[nodiscard]] uint8_t active_level() const override {
    return std::max(context_.active_level, state::kBaselineLevel);
  }
  [[nodiscard]] bool is_clock_skewed() const override {
    if (is_clock_skewed_.has_value()) {
      return *is_clock_skewed_;
    }
    return is_cluster_time_skewed(detect_timestamp_skew());
  }
  [[nodiscard]] Duration round_trip() const override { return peers_.round_trip_times().max_rtt(); }
  [[nodiscard]] bool is_short_of_memory(state::ServiceId service) const override {
    return (short_of_memory_ | short_of_disk_)[static_cast<size_t>(service)];
  }
  [[nodiscard]] Status memory_shortage_error(state::ServiceId service) const override {
    if (short_of_disk_[static_cast<size_t>(service)]) {
      return Status(Reason::kDiskFull);
    }
    const Status& error = shortage_errors_[static_cast<size_t>(service)];
    return error.ok() ? Status(Reason::kOutOfMemory) : error;
  }
  [[nodiscard]] bool has_memory_reserve() const override {
    return has_memory_reserve_ && short_of_disk_.none();
  }
  [[nodiscard]] Status check_room_for_producers() const override { return producer_error_; }
  [[nodiscard]] uint32_t groups() const override { return identity().groups; }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override;

  // Tells the node that the cluster has finalized an upgrade to the format `level`. The node then
  // accepts commands of that level, even if its replica of the meta group has not applied the
  // upgrade yet.
  void activate_level(uint8_t level) {
    context_.active_level = std::max(context_.active_level, level);
  }

  // When memory or disk space is short, these functions select the services that must stop growing.
  // Such a service rejects commands that would enlarge its state.
  using ServiceSet = std::bitset<state::kServicesMax>;
  void set_short_of_memory(ServiceSet services) { short_of_memory_ = services; }
  // Sets the result of memory_shortage_error(). Success restores the general error.
  void set_shortage_error(state::ServiceId service, Status error) {
    shortage_errors_[static_cast<size_t>(service)] = std::move(error);
  }
  void set_memory_reserve(bool has_reserve) { has_memory_reserve_ = has_reserve; }
  // Sets the result of check_room_for_producers().
  void set_producer_error(Status error) { producer_error_ = std::move(error); }
  void set_short_of_disk(ServiceSet services) { short_of_disk_ = services; }
  // Tells the peers whether this node's own memory is short.
  void report_memory_pressure(const HeartbeatReport::MemoryPressure& memory) {
    peers_.own_report().memory = memory;
  }
  // Tells the peers whether this node's own disk is nearly full.
  void report_short_of_disk(bool is_short) { peers_.own_report().is_short_of_disk = is_short; }
  void report_has_location(bool has_location) { peers_.own_report().has_location = has_location; }

  // Returns the groups whose volatile partitions this node has found empty since the last call,
  // because it has become their leader.
  [[nodiscard]] std::set<GroupId> take_emptied_groups() {
    return std::exchange(context_.emptied_groups, {});
  }

  // ---- other nodes ------------------------------------------------------------------------------
  void on_frame(NodeId from, std::string_view frame) override;
  void on_link_state_change(NodeId peer, bool up) override;
  void set_peer(NodeId peer, const std::string& address);
  // Removes a peer permanently.
  void remove_peer(NodeId peer);

  // ---- parts ------------------------------------------------------------------------------------
  [[nodiscard]] Replicas& replicas() { return replicas_; }
  [[nodiscard]] const Replicas& replicas() const { return replicas_; }
  [[nodiscard]] RequestDispatcher& dispatcher() { return dispatcher_; }
  [[nodiscard]] ApplyListeners& listeners() { return listeners_; }
  [[nodiscard]] const Peers& peers() const { return peers_; }
  [[nodiscard]] const Bootstrapper& bootstrapper() const { return bootstrapper_; }
  [[nodiscard]] const Storage& storage() const { return storage_; }
  [[nodiscard]] Storage& storage() { return storage_; }
  // Returns the interface for reads that may be served from this node's cache.
  [[nodiscard]] CacheProtocol& cache() const { return cache_protocol_; }
  // Returns the clock with which this node timestamps log entries. The expiry times that clients
  // see or set refer to this clock.
  [[nodiscard]] const ClusterClock& clock() const { return context_.clock; }

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] NodeId id() const { return options_.id; }
  [[nodiscard]] const Identity& identity() const { return storage_.identity(); }
  [[nodiscard]] const Options& options() const { return options_; }
  [[nodiscard]] const Status& failure() const { return storage_.failure(); }
  // How long the flush in progress has taken; zero if there is none.
  [[nodiscard]] Duration flush_age() const { return flushes_.age(context_.clock.now()); }
  [[nodiscard]] const Counters& counters() const { return context_.counters; }
  [[nodiscard]] const WriteStalls& write_stalls() const { return context_.write_stalls; }
  [[nodiscard]] const BackgroundFailures& background_failures() const {
    return context_.background_failures;
  }
  [[nodiscard]] const TimedOutRequests& timed_out_requests() const {
    return context_.timed_out_requests;
  }
  // Null if this node holds no replica of the group.
  [[nodiscard]] Group* group(GroupId id) { return replicas_.find(id); }
  [[nodiscard]] const Group* group(GroupId id) const { return replicas_.find(id); }
  [[nodiscard]] std::vector<GroupId> group_ids() const { return replicas_.ids(); }
  // Gives access to a local state machine without any consistency guarantee, for the node's own
  // statistics. It must not serve reads of clients.
  [[nodiscard]] state::LocalReadView peek(GroupId id, state::ServiceId service);
  // Returns the state of this node's replica of the meta group. It is null until that replica has
  // applied the entry that founded the cluster.
  [[nodiscard]] const meta::State* meta_state() const;

 private:
  Node(const Environment& environment, Options settings);

  // The implementation of Replicas::Delegate.
  std::unique_ptr<Group> make_group(GroupId id, uint64_t replica_serial,
                                    const raft::Options& options,
                                    InitialReplicaState state) override;
  void on_role_changed(GroupId id) override;
  void on_destroyed(GroupId id, std::vector<WaitingRead> reads) override;
  void on_bootstrapped_late(GroupId id) override { listeners_.note_role_changed(id); }

  void turn() override;
  bool send_and_flush() override;
  void send_queued();
  void on_flushed(const Status& status, bool has_groups);
  void complete_flush(bool has_groups);
  void acknowledge_flush();
  void tick();
  [[nodiscard]] Duration typical_flush_time() const;
  void send_heartbeats();
  void measure_loads();
  void check_clock_skew();
  [[nodiscard]] HeartbeatReport::TimestampSkew detect_timestamp_skew() const;
  [[nodiscard]] bool is_cluster_time_skewed(HeartbeatReport::TimestampSkew own_skew) const;
  void on_frame_item(NodeId from, const rpc::FrameItem& item);
  void on_group_count_changed();
  [[nodiscard]] uint8_t meta_level() const;

  env::Net& net_;
  const Options options_;
  Context context_;
  Storage storage_;  // outlives the groups, whose snapshots may be open
  Replicas replicas_;
  Bootstrapper bootstrapper_;
  PeerOutboxes outboxes_;
  Peers peers_;
  Ticker ticker_;
  FlushWaitQueue flushes_;
  FlushLatencies flush_latencies_;
  FlushLatencies sync_latencies_;      // the disk's part of flush_latencies_
  Duration sync_time_at_flush_start_;  // wal::Stats::sync_time when the last flush began
  ApplyListeners listeners_;
  TurnScheduler scheduler_;
  RequestDispatcher dispatcher_;
  NodeCache cache_;
  CacheProtocol& cache_protocol_;  // owned by cache_
  ServiceSet short_of_memory_;
  ServiceSet short_of_disk_;
  std::array<Status, state::kServicesMax> shortage_errors_;
  Status producer_error_;
  bool has_memory_reserve_ = true;
  // True if the cluster's time is considered wrong, so that absolute expiry times must be rejected.
  // The value is refreshed with each heartbeat, so that a write can check it without reading a
  // clock. Empty while the node is starting.
  std::optional<bool> is_clock_skewed_;
  Instant skew_check_at_;
  Instant loads_measured_at_ = context_.now;
  bool has_restarted_ = false;  // the data directory belonged to a cluster at the start
  std::vector<rpc::FrameItem> frame_items_;  // scratch space for the frame being read
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
