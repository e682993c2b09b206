// SPDX-License-Identifier: Apache-2.0
#include "node/cache/node_cache.h"

#include <array>
#include <optional>
#include <string>
#include <utility>

#include "base/mutant.h"
#include "coherence/state.h"
#include "node/replica/replicas.h"
#include "node/request/request_dispatcher.h"
#include "node/runtime/peers.h"
#include "state/batch.h"
#include "state/volatile_group.h"

namespace quorate::node {
namespace {

// Before it grants cache leases, a leader records their length in the log; see
// propose_lease_duration(). That command may be lost, so it is proposed again after this time.
constexpr Duration kLeaseProposalTimeout = Duration::seconds(1);
// A leadership transfer waits this long for the writes of backed keyspaces to be saved.
constexpr Duration kDrainTimeout = Duration::seconds(2);
// The pause after such a timeout. It is long because each attempt blocks the volatile writes.
constexpr Duration kDrainRetryDelay = Duration::seconds(30);

coherence::CacheHome::ValueKind value_kind_of(GroupId id) {
  using ValueKind = coherence::CacheHome::ValueKind;
  return state::is_volatile(id) ? ValueKind::kUnlogged : ValueKind::kLogged;
}

struct GateHost {
  Context& context;
  CacheProtocol& protocol;
  Group& group;
};

const coherence::State* cache_state_of(const state::GroupMachine& machine) {
  return state::machine_cast<coherence::State>(machine.service(coherence::State::kService));
}

// Returns the header for the response to `read` in this state. `may_cache` is called only if
// nothing else forbids caching, because it prepares the group for that.
template <class MayCache>
coherence::FillHeader fill_header_for(const WaitingRead& read, const GroupState& state, Stamp time,
                                      const GateHost& host, const MayCache& may_cache) {
  const state::AnyMachine* const machine = state.machine().service(read.service);
  std::string_view query = read.body;
  // The response may be cached only if this node holds a valid Raft leader lease. Also, the sender
  // must have routed the query by the region's current settings (state/routing.h).
  if (!state.machine().is_routing_current(state::consume_routing(query)) ||
      !host.protocol.may_cache(read.caching_node) || machine == nullptr ||
      !host.group.raft().lease_read_index(host.context.clock.now()).has_value()) {
    return {};
  }
  const std::optional<coherence::CacheableResponse> cacheable =
      host.context.options.cache.rules.cacheable_response_of(read.service, *machine, query, time);
  if (!cacheable.has_value() || !may_cache()) {
    return {};
  }
  const GroupId id = state.origin().group;
  coherence::FillHeader fill =
      host.protocol.make_fill_header(id, *cacheable, read.caching_node, value_kind_of(id));
  fill.group_time = time;
  return fill;
}

// Invalidates the cached values that the entries of one group change, durable or volatile.
class EntryInvalidator {
 public:
  EntryInvalidator(const GateHost& host, GroupId id) : host_(host), id_(id) {}

  // These three are described in WriteGate.
  [[nodiscard]] bool may_propose(EntrySource source, std::string_view payload, Instant now);
  void on_proposed(EntrySource source, const Result<Index>& index, Index applied);
  [[nodiscard]] bool is_tracking() const { return home().is_tracking(id_); }
  // From now on, the group's writes invalidate caches. Entries that are already in the log will
  // not. Returns true once they are applied, so that responses may be cached.
  [[nodiscard]] bool ensure_tracking(Index applied, Index last_index);
  // Called when the leadership has changed, which ends the tracking.
  void reset() {
    tickets_ = {};
    untracked_through_ = Index();
  }

 private:
  [[nodiscard]] coherence::CacheHome& home() const { return host_.protocol.home(); }
  [[nodiscard]] coherence::TouchedLines lines_touched_by(std::string_view payload) const;

  const GateHost host_;
  const GroupId id_;
  // For each EntrySource, the invalidation of the entry that waits to be proposed.
  std::array<std::optional<coherence::CacheHome::Ticket>, 2> tickets_;
  Index untracked_through_;  // entries through this index were proposed without invalidations
};

bool EntryInvalidator::may_propose(EntrySource source, std::string_view payload, Instant now) {
  if (!is_tracking()) {
    return true;
  }
  std::optional<coherence::CacheHome::Ticket>& ticket = tickets_[static_cast<size_t>(source)];
  if (!ticket.has_value()) {
    ticket = home().begin_write(id_, lines_touched_by(payload), now, value_kind_of(id_));
  }
  return home().may_propose(id_, *ticket, now);
}

coherence::TouchedLines EntryInvalidator::lines_touched_by(std::string_view payload) const {
  coherence::TouchedLines touched;
  state::BatchReader reader(payload);
  for (state::BatchCommand command; reader.next(command);) {
    const std::string_view body =
        state::without_substitute_prefix(state::without_routing(command.body));
    host_.context.options.cache.rules.add_touched(command.service, body, touched);
  }
  return touched;
}

void EntryInvalidator::on_proposed(EntrySource source, const Result<Index>& index, Index applied) {
  const auto ticket = std::exchange(tickets_[static_cast<size_t>(source)], std::nullopt);
  if (!ticket.has_value()) {
    return;
  }
  if (index.ok()) {
    home().on_proposed(id_, *ticket, *index);
  } else {
    home().cancel_write(id_, *ticket);
    (void)host_.protocol.send_notifications(id_, applied);
  }
}

bool EntryInvalidator::ensure_tracking(Index applied, Index last_index) {
  if (!is_tracking()) {
    home().begin_leadership(id_, Instant());
    untracked_through_ = last_index;
  }
  return applied >= untracked_through_;
}

class VolatileGroupGate;

class GroupCacheGate final : public CacheGate {
 public:
  GroupCacheGate(Context& context, CacheProtocol& protocol, Group& group)
      : context_(context),
        protocol_(protocol),
        group_(group),
        invalidator_({context, protocol, group}, group.id()) {}

  bool must_check_proposals() const override;
  bool may_propose(EntrySource source, std::string_view payload, Instant now) override;
  void on_proposed(EntrySource source, const Result<Index>& index) override {
    invalidator_.on_proposed(source, index, group_.applied());
  }
  void on_applied() override;
  bool take_blocked_flag() override { return std::exchange(term_state_.has_blocked_entry, false); }
  void write_fill_header(const WaitingRead& read, Stamp time, std::string& answer) override;
  void forbid_caching(WaitingRead& read) override;
  std::unique_ptr<VolatileCacheGate> make_volatile_gate(
      const GroupState& state, std::shared_ptr<state::WriteBuffer> buffer) override;
  void on_leadership_changed(Instant now) override;
  void close(Instant now) override { protocol_.home().end_leadership(group_.id(), now); }
  Result<bool> prepare_transfer(NodeId target, bool is_stopping) override;
  void tick(Instant now) override;
  bool is_blocking() const override {
    return term_state_.has_blocked_entry || !term_state_.transferee.none();
  }

  // Other nodes may still serve cached values under leases from earlier leaders. Returns true once
  // this leader knows when those leases expire.
  [[nodiscard]] bool learn_prior_leases();
  // Returns true if this leader can now allow other nodes to cache the group's responses. REQUIRES:
  // this replica is the leader and holds a valid Raft leader lease.
  [[nodiscard]] bool is_cacheable(Instant now);
  // The first half of is_cacheable(): true once the log has the length of the cache lease.
  [[nodiscard]] bool ensure_lease_duration_logged(Instant now);
  // Makes the next take_blocked_flag() return true.
  void mark_blocked() { term_state_.has_blocked_entry = true; }
  void on_volatile_gate_closed() { volatile_gate_ = nullptr; }

 private:
  // The state of one term of leadership.
  struct TermState {
    // True once the expiry of earlier leaders' cache leases is known.
    bool knows_prior_leases = false;
    bool has_blocked_entry = false;  // may_propose() has blocked an entry; see take_blocked_flag()
    Instant leader_since;
    Instant lease_proposed_at;  // when the length of the cache lease was last proposed to the log
    NodeId transferee;          // the next leader, while the write buffer is being drained
    Instant drain_deadline;
  };

  void propose_lease_duration(Instant now);

  Context& context_;
  CacheProtocol& protocol_;
  Group& group_;
  EntryInvalidator invalidator_;
  TermState term_state_;
  VolatileGroupGate* volatile_gate_ = nullptr;  // until it is closed
  Instant next_drain_at_;
};

void GroupCacheGate::on_leadership_changed(Instant now) {
  protocol_.home().end_leadership(group_.id(), now);
  term_state_ = TermState();
  invalidator_.reset();
  // Record when this node became the leader. An earlier leader may have granted cache leases until
  // the election ended, but not later. So all old cache leases expire within one lease duration
  // from now.
  term_state_.leader_since = group_.is_leader() ? context_.clock.now() : Instant();
}

// Returns true if entries must be checked with may_propose() before they are proposed. A new leader
// checks all entries until it knows whether earlier leaders granted cache leases. Such leases may
// exist even if caching is off on this node.
bool GroupCacheGate::must_check_proposals() const {
  return !term_state_.knows_prior_leases || invalidator_.is_tracking();
}

bool GroupCacheGate::may_propose(EntrySource source, std::string_view payload, Instant now) {
  if (learn_prior_leases() && invalidator_.may_propose(source, payload, now)) {
    return true;
  }
  mark_blocked();
  return false;
}

void GroupCacheGate::on_applied() {
  if (group_.is_leader() && protocol_.home().is_tracking(group_.id()) &&
      protocol_.send_notifications(group_.id(), group_.applied())) {
    // Readers on the followers may be waiting for their replicas to apply the same entries.
    group_.log().raft().broadcast_commit(context_.now);
  }
  protocol_.resume_refreshes(group_.id());
}

// The group's log records the longest duration of any cache lease granted so far. A new leader's
// copy of this value is up to date once the leader has applied an entry of its own term.
bool GroupCacheGate::learn_prior_leases() {
  if (term_state_.knows_prior_leases) {
    return true;
  }
  if (group_.raft().term_at(group_.applied()) != group_.raft().term()) {
    return false;
  }
  term_state_.knows_prior_leases = true;
  const coherence::State* const cache_state = cache_state_of(group_.machine());
  if (cache_state != nullptr && cache_state->lease() > Duration()) {
    protocol_.home().begin_leadership(group_.id(), term_state_.leader_since + cache_state->lease());
  }
  return true;
}

bool GroupCacheGate::ensure_lease_duration_logged(Instant now) {
  const coherence::State* const cache_state = cache_state_of(group_.machine());
  if (!learn_prior_leases() || cache_state == nullptr) {
    return false;
  }
  // The length of the cache lease must be in the log before the first lease is granted, so that the
  // next leader knows how long to wait before it accepts writes.
  if (cache_state->lease() < protocol_.lease()) {
    propose_lease_duration(now);
    return false;
  }
  return true;
}

bool GroupCacheGate::is_cacheable(Instant now) {
  return ensure_lease_duration_logged(now) &&
         invalidator_.ensure_tracking(group_.applied(), group_.raft().last_index());
}

void GroupCacheGate::propose_lease_duration(Instant now) {
  if (now - term_state_.lease_proposed_at < kLeaseProposalTimeout &&
      term_state_.lease_proposed_at != Instant()) {
    return;
  }
  term_state_.lease_proposed_at = now;
  const std::string lease_command = coherence::State::encode_command({protocol_.lease()});
  state::Command command;
  command.group = group_.id();
  command.service = coherence::State::kService;
  command.body = lease_command;
  const auto ignore = [](const Status&, std::string_view, const state::AnswerOrigin&) {};
  group_.write_path().add(command, ignore, now + kLeaseProposalTimeout);
}

void GroupCacheGate::write_fill_header(const WaitingRead& read, Stamp time, std::string& answer) {
  const auto may_cache = [this] { return is_cacheable(context_.clock.now()); };
  coherence::encode(
      fill_header_for(read, group_.state(), time, {context_, protocol_, group_}, may_cache),
      answer);
}

void GroupCacheGate::forbid_caching(WaitingRead& read) {
  if (!read.caching_node.none()) {
    read.done = CacheProtocol::mark_uncacheable(std::move(read.done));
  }
}

// The home tracks a volatile group apart from its Raft group, so that the writes of one never wait
// for the holders of the other. Only the length of the lease is shared, because it is in the log.
class VolatileGroupGate final : public VolatileCacheGate {
 public:
  VolatileGroupGate(const GateHost& host, GroupCacheGate& durable_gate, const GroupState& state,
                    std::shared_ptr<state::WriteBuffer> buffer)
      : host_(host),
        durable_gate_(durable_gate),
        state_(state),
        id_(state.origin().group),
        buffer_(std::move(buffer)),
        invalidator_(host, id_) {}

  bool may_serve(Instant now) override {
    return durable_gate_.learn_prior_leases() && (home().may_serve(host_.group.id(), now) ||
                                                  MUTANT(volatile_leader_ignores_cache_leases));
  }
  bool must_check_proposals() const override {
    return invalidator_.is_tracking() || buffer_->is_draining;
  }
  bool may_propose(EntrySource source, std::string_view payload, Instant now) override;
  void on_proposed(EntrySource source, const Result<Index>& index) override;
  void on_applied() override {
    if (invalidator_.is_tracking()) {
      (void)home().on_applied(id_, state_.applied());
    }
  }
  void close(Instant now) override {
    invalidator_.reset();
    home().end_leadership(id_, now);
    durable_gate_.on_volatile_gate_closed();
    buffer_->is_orphaned = true;
    wake_worker();
  }
  void write_fill_header(const WaitingRead& read, Stamp time, std::string& answer) override;
  void forbid_caching(WaitingRead& read) override { durable_gate_.forbid_caching(read); }

  // While the buffer is draining, its writes are saved at once, and new ones wait.
  void set_draining(bool is_draining) {
    buffer_->is_draining = is_draining;
    wake_worker();
  }
  [[nodiscard]] bool is_drained() const {
    return buffer_->unsaved_count() == 0 &&
           (state_.applied() >= last_index_ || buffer_->backlogs.empty());
  }

 private:
  void wake_worker() const {
    if (buffer_->delegate != nullptr && !buffer_->backlogs.empty()) {
      buffer_->delegate->on_work(true);
    }
  }
  [[nodiscard]] coherence::CacheHome& home() const { return host_.protocol.home(); }

  const GateHost host_;
  GroupCacheGate& durable_gate_;
  const GroupState& state_;
  const GroupId id_;
  const std::shared_ptr<state::WriteBuffer> buffer_;
  EntryInvalidator invalidator_;
  Index last_index_;
};

bool VolatileGroupGate::may_propose(EntrySource source, std::string_view payload, Instant now) {
  if ((!buffer_->is_draining || source != EntrySource::kBatch) &&
      invalidator_.may_propose(source, payload, now)) {
    return true;
  }
  durable_gate_.mark_blocked();
  return false;
}

void VolatileGroupGate::on_proposed(EntrySource source, const Result<Index>& index) {
  if (index.ok()) {
    last_index_ = *index;
  }
  invalidator_.on_proposed(source, index, state_.applied());
}

void VolatileGroupGate::write_fill_header(const WaitingRead& read, Stamp time,
                                          std::string& answer) {
  const auto may_cache = [this] {
    return durable_gate_.ensure_lease_duration_logged(host_.context.clock.now()) &&
           invalidator_.ensure_tracking(state_.applied(), last_index_);
  };
  coherence::encode(fill_header_for(read, state_, time, host_, may_cache), answer);
}

std::unique_ptr<VolatileCacheGate> GroupCacheGate::make_volatile_gate(
    const GroupState& state, std::shared_ptr<state::WriteBuffer> buffer) {
  protocol_.add_write_buffer(buffer);
  auto gate = std::make_unique<VolatileGroupGate>(GateHost{context_, protocol_, group_}, *this,
                                                  state, std::move(buffer));
  volatile_gate_ = gate.get();
  return gate;
}

Result<bool> GroupCacheGate::prepare_transfer(NodeId target, bool is_stopping) {
  if (!term_state_.transferee.none()) {
    return false;
  }
  if (volatile_gate_ == nullptr || volatile_gate_->is_drained() ||
      MUTANT(cache_transfers_skip_the_flush)) {  // [29]
    return true;
  }
  const Instant now = context_.clock.now();
  if (now < next_drain_at_ && !is_stopping) {
    return Status(Code::kUnavailable, "cached values cannot be written back to their store now");
  }
  term_state_.transferee = target;
  term_state_.drain_deadline = now + kDrainTimeout;
  volatile_gate_->set_draining(true);
  return false;
}

// During the transfer itself, the write path accepts no writes anyway.
void GroupCacheGate::tick(Instant now) {
  if (term_state_.transferee.none()) {
    return;
  }
  if (volatile_gate_ == nullptr || volatile_gate_->is_drained()) {
    (void)group_.transfer_without_flush(term_state_.transferee);
  } else if (now >= term_state_.drain_deadline) {
    next_drain_at_ = now + kDrainRetryDelay;
  } else {
    return;
  }
  term_state_.transferee = {};
  if (volatile_gate_ != nullptr) {
    volatile_gate_->set_draining(false);
  }
}

CacheProtocol::Settings caching_settings(const Options& options, const state::Registry& registry,
                                         uint64_t incarnation) {
  const bool is_enabled = options.raft.lease_reads && !options.cache.rules.empty() &&
                          registry.has(coherence::State::kService);
  return {options.id,  options.raft.lease, options.raft.heartbeat_interval,
          incarnation, is_enabled,         options.cache.mutex};
}

}  // namespace

NodeCache::NodeCache(Context& context, const Dependencies& deps, state::Proposer& proposer,
                     const state::Registry& registry, uint64_t incarnation)
    : context_(context),
      deps_(deps),
      protocol_(*this, proposer, caching_settings(context.options, registry, incarnation)) {}

std::unique_ptr<CacheGate> NodeCache::make_gate(Group& group) {
  return std::make_unique<GroupCacheGate>(context_, protocol_, group);
}

bool NodeCache::has_leader_lease(GroupId id) {
  Group* const group = deps_.replicas.find(state::raft_group_of(id));
  if (group == nullptr || !group->is_leader() || !deps_.failure.ok()) {
    return false;
  }
  // An idle (quiet) group sends no heartbeats, so it must be woken up to renew the leader's lease.
  if (group->raft().is_quiet()) {
    group->wake(now());
  }
  return group->raft().lease_read_index(now()).has_value();
}

void NodeCache::send(NodeId peer, const coherence::Message& message) {
  deps_.outboxes.outbox_for_control(peer).add(
      peer, GroupId(), rpc::ItemKind::kCache,
      [&message](std::string& out) { coherence::encode(message, out); });
  deps_.scheduler.schedule();
}

void NodeCache::fetch(const state::Query& query, state::Done done) {
  deps_.requests.read(ForwardKind::kCacheFetch, query, std::move(done));
}

void NodeCache::report_change(GroupId id, const state::ChangeTag& tag) {
  if (const Group* const group = deps_.replicas.find(state::raft_group_of(id)); group != nullptr) {
    const uint32_t service = state::GroupChanges::bit_of(context_.options.volatile_rules->service);
    deps_.scheduler.note_volatile_changed(*group, {.services = service, .tags = {tag}});
    deps_.scheduler.schedule();
  }
}

void NodeCache::retry_blocked_writes(GroupId id) {
  if (Group* const group = deps_.replicas.find(state::raft_group_of(id)); group != nullptr) {
    group->retry_blocked_writes();
  }
}

bool NodeCache::refuses_clients() const { return deps_.requests.refuses_clients(); }

bool NodeCache::is_leader_of(GroupId id) const {
  const Group* const group = deps_.replicas.find(state::raft_group_of(id));
  return group != nullptr && group->is_leader();
}

std::optional<Index> NodeCache::applied_index(GroupId id) const {
  const Group* const group = deps_.replicas.find(id);
  if (group == nullptr || !group->state().is_usable() || !deps_.failure.ok()) {
    return std::nullopt;
  }
  return group->applied();
}

std::optional<coherence::CacheHolder::ReplicaResponse> NodeCache::read_replica(
    const state::Query& query) const {
  const Group& group = *deps_.replicas.find(query.group);
  // The two indexes differ if the caller is the callback of a command that is being applied.
  if (!group.state().is_between_entries() || group.applied() != group.raft().applied()) {
    return std::nullopt;
  }
  const state::AnyMachine* const machine = group.machine().service(query.service);
  std::string_view body = query.body;
  if (machine == nullptr || !group.machine().is_routing_current(state::consume_routing(body))) {
    return std::nullopt;
  }
  // Use the time of the log: by this node's clock, a key could expire earlier than on the leader.
  const Stamp time = group.state().stamp();
  const std::optional<coherence::CacheableResponse> cacheable =
      context_.options.cache.rules.cacheable_response_of(query.service, *machine, body, time);
  if (!cacheable.has_value()) {
    return std::nullopt;
  }
  coherence::CacheHolder::ReplicaResponse response{
      {}, group.applied(), time + cacheable->remaining_ttl};
  machine->query(body, time, response.answer);
  return response;
}

}  // namespace quorate::node
