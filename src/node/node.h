// SPDX-License-Identifier: Apache-2.0
// Node: all groups of one process on one loop.
//
// One turn of the loop (gather, step, collect, send, sync, apply, answer):
//
//   frames, proposals, disk completions, timers       mark groups dirty
//   turn():  work() of each dirty group               step raft, collect Readys
//            outbox.flush()                           one frame per peer, before our own disk write
//            wal.flush()                              one write and one sync for all groups
//            settle() of each dirty group             apply, answer; behind what others wait for
//   flushed: on_persisted() of each group in it       acknowledgements go out, commits advance
//
// If hundreds of groups have something to do at once, they are handled in blocks: each block goes
// through all of this before the next one begins (advance(), docs/decisions/many-groups.md).
//
// There is no batching window. A batch is whatever arrived while the last sync ran and, if rounds
// of replication are short, while the last round ran (rounds.h).
//
// Invariants:
//   1. messages that depend on durability leave only after the flush that covers them
//      (when_persisted).
//   2. after a failed flush nothing is acknowledged any more: the node stops (failure()). It also
//      stops when a snapshot that is being installed cannot be read: its machine is incomplete.
//   3. groups are never looked up through a pointer kept across turns, except in lists that
//      destroy_group() cleans.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "coherence/front.h"
#include "env/clock.h"
#include "env/disk.h"
#include "env/net.h"
#include "env/timer.h"
#include "meta/commands.h"
#include "node/clock_file.h"
#include "node/counters.h"
#include "node/entrance.h"
#include "node/forward.h"
#include "node/group.h"
#include "node/identity.h"
#include "node/options.h"
#include "node/ports.h"
#include "node/repeater.h"
#include "node/rounds.h"
#include "node/shell.h"
#include "node/views.h"
#include "rpc/calls.h"
#include "rpc/distances.h"
#include "rpc/heartbeat.h"
#include "rpc/outbox.h"
#include "state/proposer.h"
#include "state/registry.h"
#include "wal/snapshot_store.h"
#include "wal/wal.h"

namespace quorate::node {

// The environment of a node. All of it must outlive the node.
struct World {
  env::Clock& clock;
  env::Timer& timer;
  env::Disk& disk;
  env::Net& net;
  const service::Registry& registry;
};

class Node final : public service::Proposer,
                   public env::NetHandler,
                   private Shell,
                   private ForwardRoutes {
 public:
  // Blocks while it reads the data directory and rebuilds every machine.
  [[nodiscard]] static Result<std::unique_ptr<Node>> open(const World& world,
                                                          const Options& options);
  ~Node() override;
  Node(const Node&) = delete;
  Node& operator=(const Node&) = delete;

  // ---- service::Proposer ------------------------------------------------------------------------
  void propose(const service::Command& command, service::Done done) override;
  void query(const service::Query& query, service::Done done) override;
  void heartbeat(const service::Query& beat, service::Done done) override;
  void add_listener(service::AppliedListener& listener) override;
  void remove_listener(service::AppliedListener& listener) override {
    std::erase(listeners_, &listener);
  }
  void note_retry(std::string_view work, const Status& status) override {
    Shell::retries.note(work, status);
  }
  [[nodiscard]] service::LocalRead read_here(GroupId group, service::ServiceId service,
                                             service::ReadMode mode) override;
  [[nodiscard]] service::LocalRead read_if_leader(GroupId id, service::ServiceId service) override;
  [[nodiscard]] Duration round_trip() const override { return distances_.farthest(); }
  [[nodiscard]] uint32_t groups() const override { return identity_.groups; }
  // Registers a function that is called whenever the node learns from its cluster how many groups
  // and partitions that has. `owner` names it for forget_size().
  void on_size(const void* owner, UniqueFunction<void()> changed);
  void forget_size(const void* owner) { size_listeners_.erase(owner); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override;

  // ---- env::NetHandler --------------------------------------------------------------------------
  void on_frame(NodeId from, std::string_view frame) override;
  void on_link(NodeId peer, bool up) override;

  // ---- replicas: what placement asks for -------------------------------------------------------
  // Creates empty replicas that wait for a leader to send them the log. Existing ones are left
  // alone. Each call waits for the disk, so create many groups by one call.
  void create_groups(std::span<const GroupId> ids);
  void create_group(GroupId id) { create_groups({&id, 1}); }
  // Removes the replica and all of its files.
  void destroy_group(GroupId id);
  [[nodiscard]] Group* group(GroupId id);
  [[nodiscard]] const Group* group(GroupId id) const;
  // See Group::look.
  [[nodiscard]] service::LocalRead look(GroupId group, service::ServiceId service);
  [[nodiscard]] std::vector<GroupId> group_ids() const;
  void set_peer(NodeId peer, const std::string& address);
  // Removes a peer for good. If it still connects, it is told that it was removed.
  void remove_peer(NodeId peer);
  // True if another node has said that this one was removed from the cluster.
  [[nodiscard]] bool removed() const { return removed_; }
  [[nodiscard]] bool peer_alive(NodeId peer) const override;
  [[nodiscard]] const std::vector<NodeId>& peers() const { return peers_; }
  [[nodiscard]] const rpc::Distances& distances() const { return distances_; }

  // ---- questions about a node ------------------------------------------------------------------
  // A question to another node itself, and not to a group. The caller defines the meaning of the
  // bytes. `done` is called once, never inside the call, with kUnavailable if the peer has no
  // handler for questions.
  using Told = UniqueFunction<void(const Status&, std::string_view answer)>;
  void ask(NodeId peer, std::string_view question, Duration timeout, Told done);
  void set_answerer(UniqueFunction<std::string(std::string_view question)> answerer) {
    answerer_ = std::move(answerer);
  }

  // ---- the whole --------------------------------------------------------------------------------
  [[nodiscard]] NodeId id() const { return options_.id; }
  [[nodiscard]] const Identity& identity() const { return identity_; }
  [[nodiscard]] const Counters& counters() const { return Shell::counters; }
  [[nodiscard]] const Retries& retries() const { return Shell::retries; }
  // Reads that go through this node's cache.
  [[nodiscard]] coherence::Front& cache() const;
  // The clock with which this node stamps entries. Expiry times that clients see or set refer to
  // it.
  [[nodiscard]] const env::Clock& clock() const { return Shell::clock; }
  // The difference between the machine's wall clock and the time with which this node stamps
  // entries.
  [[nodiscard]] Duration clock_behind() const { return Shell::clock.behind(); }
  [[nodiscard]] wal::Stats wal_stats() const { return wal_->stats(); }
  [[nodiscard]] const std::vector<std::string>& recovery_notes() const { return notes_; }
  [[nodiscard]] const Status& failure() const { return failure_; }
  // A new cluster is founded when all of its nodes are there; until then there are no groups.
  [[nodiscard]] bool founding() const { return founding_; }
  // Groups whose replica here is halted (Group::is_halted()), with the reason.
  [[nodiscard]] const std::map<GroupId, std::string>& halted() const { return halted_groups_; }
  // The founding nodes that this node still waits for.
  [[nodiscard]] std::vector<NodeId> awaited() const;
  // Transfers the leadership of every group that this node leads to a live peer, if there is one.
  void give_up_leadership();
  [[nodiscard]] size_t led_groups() const;
  // Groups here without a known leader, and since when; the instant is zero if they never had one.
  [[nodiscard]] const std::map<GroupId, Instant>& leaderless() const { return leaderless_; }
  // Groups whose replica here was replaced because it held committed entries that the group's
  // leader lacks. They are listed until the replica has caught up, and for ten seconds at least.
  // See on_diverged().
  [[nodiscard]] std::vector<GroupId> replaced() const;
  // Called after each turn in which the role, leader or configuration of a group changed, and
  // whenever group 0 applied something.
  void set_observer(UniqueFunction<void(GroupId)> observer) { observer_ = std::move(observer); }
  // Returns the nodes that hold a group which this node does not hold. Placement knows them from
  // group 0.
  void set_routes(UniqueFunction<std::vector<NodeId>(GroupId)> routes) {
    routes_ = std::move(routes);
  }
  // The first command for group 0, if this node was to found the cluster.
  [[nodiscard]] std::optional<service::meta::Bootstrap> first_map() const;
  // For tests and simulation: aborts if an invariant of any replica does not hold.
  void check_invariants() const;

 private:
  struct Waiting {
    GroupId group;
    uint64_t birth;  // which replica of that group, should it have been replaced
    raft::PersistPoint point;
    size_t messages = 0;  // the next so many of those that wait are its
    NodeId leader;        // that gets the answer; none: there is none
    raft::Acknowledgement answer;
  };
  // The groups and messages that wait for one flush.
  struct Persisting {
    std::vector<Waiting> groups;
    std::vector<raft::Message> messages;
    void clear() {
      groups.clear();
      messages.clear();
    }
  };
  struct Active {
    Group* group;
    Instant next;  // not to be looked at before
  };
  struct Slot {
    std::unique_ptr<Group> group;
    uint64_t birth = 0;
    NodeId leader = {};  // the last one that was known
  };

  Node(const World& world, Options settings);

  // recovery.cc
  [[nodiscard]] Status recover();
  [[nodiscard]] Status load_groups(std::vector<wal::RecoveredGroup> recovered);
  [[nodiscard]] Status load_group(const wal::RecoveredGroup& recovered,
                                  const wal::SnapshotInfo* snapshot);
  [[nodiscard]] Status restore_machine(GroupId id, service::GroupMachine& machine, Stamp& stamp);
  // Fails if there is no other node to ask and the log has lost groups without knowing which.
  [[nodiscard]] Status begin_founding(bool groups_unknown);
  void on_founding(NodeId from, std::string_view bytes);
  void write_founding(std::string& out) const;
  [[nodiscard]] bool agree_on_size(bool has_groups, uint32_t groups, uint32_t partitions);
  // True if the first entries of the groups here are durable.
  [[nodiscard]] bool has_founded() const;
  // While this is true, no replica here takes part in anything.
  [[nodiscard]] bool awaits_founders() const;
  void begin_to_live();
  // Writes once, and only if something changes.
  [[nodiscard]] Status set_suspects(std::span<const GroupId> ids, bool suspect);
  void trust_recovered();
  void found_groups();
  void found_group(GroupId id, const std::vector<NodeId>& voters, NodeId leader);
  void tell_link(NodeId peer, bool up);
  [[nodiscard]] rpc::Outbox& lane_to(NodeId peer);
  void send_out();
  [[nodiscard]] bool is_linked(NodeId peer) const;
  [[nodiscard]] raft::Options raft_options(GroupId id) const;
  Group& add_group(GroupId id, ReplicaState state);
  [[nodiscard]] std::unique_ptr<service::GroupMachine> new_machine(GroupId id) const;
  // The services that caching_ uses; see turn.cc.
  class Ports;
  [[nodiscard]] std::unique_ptr<CachingPorts> make_ports();
  [[nodiscard]] std::unique_ptr<Caching> make_caching(uint64_t incarnation);
  // Like serve_here(), for a value that lives in this node's memory.
  [[nodiscard]] bool serve_at_home(Forwarded& request);

  // The mode in which the replica here serves a read: see Options::minority_reads.
  [[nodiscard]] service::ReadMode mode_of(GroupId group, service::ServiceId service,
                                          service::ReadMode asked) const;

  // peers.cc
  void send_heartbeats();
  void find_partners();
  void note_partner(NodeId peer);
  [[nodiscard]] bool is_partner(NodeId peer) const;
  void add_heartbeat(rpc::Outbox& lane, NodeId peer);
  void on_heartbeat(NodeId from, std::string_view bytes);
  void on_timing(NodeId from, std::string_view bytes);
  void retime(Group& group);
  void on_peer_changed(NodeId peer);

  // Shell
  Caching& caching() override { return *caching_; }
  wal::Wal& wal() override { return *wal_; }
  wal::SnapshotStore& snapshots() override { return *snapshots_; }
  void send(GroupId group, const raft::Message& message) override;
  void send(GroupId group, const raft::SingleAppend& append,
            const raft::Receivers& followers) override;
  void mark_dirty(Group& group) override;
  void when_persisted(Group& group, const raft::PersistPoint& point,
                      std::vector<raft::Message>& after) override;
  void when_persisted(Group& group, const raft::PersistPoint& point, NodeId leader,
                      const raft::Acknowledgement& answer) override;
  [[nodiscard]] bool hold(Group& group) override;
  [[nodiscard]] Term term_led(GroupId group) const override;
  void propose_here(const service::Command& command, Instant deadline) override;
  void hand_on(GroupId group, WaitingRead read) override;
  void take_back(GroupId group, const service::BatchCommand& command, service::Done done,
                 TakenBack how) override;
  void outcome_known(GroupId group) override { forwarder_.go_on(group); }
  [[nodiscard]] uint64_t join_round() override { return rounds_.join(); }
  void leave_round(uint64_t round) override { rounds_.leave(round); }
  [[nodiscard]] uint8_t level_of(const raft::Config& members) const override;
  void on_halted(GroupId group, const std::string& why) override { halted_groups_[group] = why; }
  void on_group_changed(Group& group) override;
  void on_diverged(Group& group) override;
  void replace_diverged();
  [[nodiscard]] bool begin_snapshot() override;
  void end_snapshot() override { snapshotting_ = false; }
  void fail(const Status& status) override;

  // ForwardRoutes
  [[nodiscard]] bool serve_here(Forwarded& request) override;
  [[nodiscard]] bool outcome_open(GroupId group) override;
  void overtake(GroupId group) override;
  [[nodiscard]] NodeId leader_of(GroupId group) override;
  [[nodiscard]] std::vector<NodeId> holders_of(GroupId group) override;
  [[nodiscard]] NodeId nearer_holder_of(GroupId group) override;
  void call(NodeId target, std::string request, Duration timeout,
            UniqueFunction<void(const Status&, std::string_view)> done) override;
  [[nodiscard]] Instant now() const override { return Shell::clock.now(); }

  void schedule_turn();
  void turn();
  void advance(bool crowded);
  void work(size_t begin, size_t end);
  void settle();
  void go_on();
  void await_tick(Group& group);
  void flush();
  void flushed(const Status& status, bool has_groups);
  void acknowledge(const Waiting& waiting);
  void release_held();
  void activate(Group& group);
  void deactivate(Group& group);
  void tick();
  void arm_tick();
  void beat();
  void tell_observer();
  void tell_listeners();
  void forward(std::unique_ptr<Forwarded> command);
  // Forwards it when the entrance lets it pass: to this node, if it still leads by then.
  void forward_in_turn(std::unique_ptr<Forwarded> command);
  void forward_read(ForwardKind kind, const service::Query& query, service::Done done);
  void on_item(NodeId from, const rpc::Item& item);
  void on_raft_message(NodeId from, GroupId group, const Buffer& bytes);
  void on_state_mark(NodeId from, GroupId group, std::string_view bytes);
  void send_state_marks();
  void on_call(NodeId from, std::string_view request, rpc::Calls::Answer answer);
  World world_;
  const Options options_;
  Identity identity_;
  ClockFile clock_file_;
  std::unique_ptr<wal::Wal> wal_;
  std::unique_ptr<wal::SnapshotStore> snapshots_;
  std::vector<std::string> notes_;
  std::vector<Slot> slots_;  // by group number
  uint64_t births_ = 0;
  // Groups that were removed for good, each with the birth that was removed. They may still be
  // marked as suspect.
  std::vector<std::pair<GroupId, uint64_t>> gone_;
  std::vector<Group*> dirty_;      // get their work() in the next turn
  std::vector<Group*> turning_;    // whose turn it is now; null where destroyed meanwhile
  std::vector<Group*> settling_;   // likewise, of those that have something to settle
  std::vector<Group*> again_;      // likewise, of those that go on at once
  std::vector<Active> active_;     // get ticks
  std::vector<Group*> held_;       // their proposals wait for a flush or a round to end
  std::vector<GroupId> changed_;   // told to the observer after the turn
  std::vector<GroupId> diverged_;  // replaced at the begin of the next turn
  std::map<GroupId, Instant> leaderless_;
  std::map<GroupId, Instant> replaced_;  // when last
  std::map<GroupId, std::string> halted_groups_;
  std::vector<service::AppliedListener*> listeners_;
  std::map<const void*, UniqueFunction<void()>> size_listeners_;
  std::vector<GroupId> applied_;  // told to the listeners after the turn
  std::vector<NodeId> peers_;
  std::vector<NodeId> linked_;    // of whom the net has said that there is a link
  std::vector<NodeId> former_;    // removed from the cluster
  std::vector<rpc::Item> items_;  // scratch: of the frame at hand
  rpc::Outbox outbox_;
  rpc::Outbox words_;  // leave first, where much waits to
  rpc::Calls calls_;
  rpc::Liveness liveness_;
  rpc::Distances distances_;
  std::map<NodeId, Instant> partners_;  // that expect frequent heartbeats, and until when
  Forwarder forwarder_;
  Repeater repeater_;
  Entrance entrance_;
  const std::unique_ptr<CachingPorts> ports_;
  const std::unique_ptr<Caching> caching_;

  Persisting waiting_;  // for the next flush
  Persisting in_flush_;
  std::vector<NodeId> ready_founders_;      // have said that they are as far as this node
  bool founding_ = false;                   // this node waits for all of the others
  bool size_is_final_ = false;              // a node that has groups has said how many
  std::optional<Instant> founds_alone_at_;  // if nobody has said by then that the cluster lives
  bool lived_ = false;                      // the replicas here may have taken part in elections
  bool removed_ = false;                    // this node, from the cluster
  std::optional<Instant> flush_began_;      // the one under way
  bool turn_scheduled_ = false;
  bool crowded_ = false;  // advance() works on a crowd
  bool snapshotting_ = false;
  Status failure_;
  Instant now_;  // as of the last event; good for deadlines, not for leases
  Instant beat_at_;
  Instant greet_all_at_;  // when those that are no partners get a heartbeat
  Instant find_partners_at_;
  Instant marks_at_;  // when the state marks are due again
  Instant ticked_at_;
  Instant tick_at_;          // when the next one is due
  bool stall_seen_ = false;  // at the last tick, which was therefore put off
  env::TimerId tick_timer_ = env::TimerId::kNone;
  env::TimerId hold_timer_ = env::TimerId::kNone;
  Rounds rounds_;
  UniqueFunction<void(GroupId)> observer_;
  UniqueFunction<std::vector<NodeId>(GroupId)> routes_;
  UniqueFunction<std::string(std::string_view)> answerer_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::node
