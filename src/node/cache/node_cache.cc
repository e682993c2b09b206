// SPDX-License-Identifier: Apache-2.0
#include "node/cache/node_cache.h"

#include <array>
#include <string>
#include <utility>

#include "coherence/state.h"
#include "node/replica/replicas.h"
#include "node/request/request_dispatcher.h"
#include "node/runtime/peers.h"
#include "state/batch.h"

namespace quorate::node {
namespace {

// Before it grants cache leases, a leader records their length in the log; see mark_log(). That
// command may be lost, so it is proposed again after this time.
constexpr Duration kMarkTimeout = Duration::seconds(1);

constexpr auto kLogged = coherence::CacheHome::ValueKind::kLogged;

const coherence::State* marks_of(const state::GroupMachine& machine) {
  return state::typed<coherence::State>(machine.service(coherence::State::kService));
}

class GroupCacheGate final : public CacheGate {
 public:
  GroupCacheGate(Context& context, CacheProtocol& caching, Group& group)
      : context_(context), caching_(caching), group_(group) {}

  bool is_guarded() const override;
  bool may_pass(EntrySource source, std::string_view payload, Instant now) override;
  void passed(EntrySource source, const Result<Index>& index) override;
  void on_applied() override;
  bool take_waiting() override { return std::exchange(term_.is_waited_for, false); }
  void write_fill(const WaitingRead& read, Stamp time, std::string& answer) override;
  void forbid_caching(WaitingRead& read) override;
  bool is_caching_on() const override { return caching_.is_on(); }
  void serve_from_memory(HomeCall call) override { caching_.handle_call(std::move(call)); }
  void restart(Instant now) override;
  void close(Instant now) override { caching_.restart(group_.id(), Term(), now); }
  Result<bool> prepare_transfer(NodeId target, Instant now) override;
  void on_transfer() override;
  void tick(Instant now) override;
  bool wants_ticks() const override { return caching_.store().is_handed_over(group_.id()); }
  bool is_blocking() const override { return term_.is_waited_for || handover_.is_saving(); }

  // Other nodes may still serve cached values under leases from earlier leaders. Returns true once
  // this leader knows when those leases expire.
  [[nodiscard]] bool know_earlier_leaders();
  // Returns true if this leader can now allow other nodes to cache the group's responses. REQUIRES:
  // this replica is the leader and holds a valid Raft leader lease.
  [[nodiscard]] bool may_be_kept(Instant now);

 private:
  struct PendingInvalidation {
    // Before an entry is proposed, the cached values that it changes must be invalidated. `is_open`
    // is true once that invalidation has started, and `ticket` identifies it.
    bool is_open = false;
    uint64_t ticket = 0;
  };
  // The state of one term of leadership.
  struct TermState {
    bool is_known = false;       // true once the expiry of earlier leaders' cache leases is known
    bool is_waited_for = false;  // may_pass() has blocked an entry; see take_waiting()
    Instant leads_since;
    Instant marked_at;  // when the length of the cache lease was last proposed to the log
    Index unwatched;    // entries through this index were proposed without invalidating caches
    std::array<PendingInvalidation, 2> admissions;
  };

  [[nodiscard]] coherence::TouchedLines touched_by(std::string_view payload) const;
  void mark_log(Instant now);

  Context& context_;
  CacheProtocol& caching_;
  Group& group_;
  TermState term_;
  PreTransferFlush handover_;
};

void GroupCacheGate::restart(Instant now) {
  handover_.end();
  caching_.restart(group_.id(), group_.leads() ? group_.raft().term() : Term(), now);
  term_ = TermState();
  // Record when this node became the leader. An earlier leader may have granted cache leases until
  // the election ended, but not later. So all old cache leases expire within one lease duration
  // from now.
  term_.leads_since = group_.leads() ? context_.clock.now() : Instant();
}

// Returns true if entries must be checked with may_pass() before they are proposed. A new leader
// checks all entries until it knows whether earlier leaders granted cache leases. Such leases may
// exist even if caching is off on this node.
bool GroupCacheGate::is_guarded() const {
  return !term_.is_known || caching_.home().watches(group_.id());
}

bool GroupCacheGate::may_pass(EntrySource source, std::string_view payload, Instant now) {
  coherence::CacheHome& home = caching_.home();
  bool passes = know_earlier_leaders();
  if (passes && home.watches(group_.id())) {
    PendingInvalidation& admission = term_.admissions[static_cast<size_t>(source)];
    if (!admission.is_open) {
      admission = {true, home.begin_write(group_.id(), touched_by(payload), now, kLogged)};
    }
    passes = home.may_propose(group_.id(), admission.ticket, now);
  }
  term_.is_waited_for = term_.is_waited_for || !passes;
  return passes;
}

coherence::TouchedLines GroupCacheGate::touched_by(std::string_view payload) const {
  coherence::TouchedLines touched;
  state::BatchReader reader(payload);
  for (state::BatchCommand command; reader.next(command);) {
    const std::string_view body = state::without_stand_in(state::without_routing(command.body));
    context_.options.cache.rules.add_touched(command.service, body, touched);
  }
  return touched;
}

void GroupCacheGate::passed(EntrySource source, const Result<Index>& index) {
  const PendingInvalidation admission =
      std::exchange(term_.admissions[static_cast<size_t>(source)], {});
  if (admission.is_open) {
    coherence::CacheHome& home = caching_.home();
    if (index.ok()) {
      home.proposed(group_.id(), admission.ticket, *index);
    } else {
      home.withdraw(group_.id(), admission.ticket);
      (void)caching_.send_notifications(group_.id(), group_.applied());
    }
  }
}

void GroupCacheGate::on_applied() {
  if (group_.leads() && caching_.home().watches(group_.id()) &&
      caching_.send_notifications(group_.id(), group_.applied())) {
    // Readers on the followers may be waiting for their replicas to apply the same entries.
    group_.log().raft().tell_commit(context_.now);
  }
  caching_.resume_refreshes(group_.id());
}

// The group's log records the longest duration of any cache lease granted so far. A new leader's
// copy of this value is up to date once the leader has applied an entry of its own term.
bool GroupCacheGate::know_earlier_leaders() {
  if (term_.is_known) {
    return true;
  }
  if (group_.raft().term_at(group_.applied()) != group_.raft().term()) {
    return false;
  }
  term_.is_known = true;
  const coherence::State* const marks = marks_of(group_.machine());
  if (marks != nullptr && marks->lease() > Duration()) {
    caching_.home().begin(group_.id(), term_.leads_since + marks->lease());
    term_.unwatched = group_.applied();
  }
  return true;
}

bool GroupCacheGate::may_be_kept(Instant now) {
  const coherence::State* const marks = marks_of(group_.machine());
  if (!know_earlier_leaders() || marks == nullptr) {
    return false;
  }
  // The length of the cache lease must be in the log before the first lease is granted, so that the
  // next leader knows how long to wait before it accepts writes.
  if (marks->lease() < caching_.lease()) {
    mark_log(now);
    return false;
  }
  if (!caching_.home().watches(group_.id())) {
    caching_.home().begin(group_.id(), Instant());
    // Only from now on do the group's writes invalidate caches. Entries that are already in the log
    // will not, so nothing may be cached until they are applied.
    term_.unwatched = group_.raft().last_index();
  }
  return group_.applied() >= term_.unwatched;
}

void GroupCacheGate::mark_log(Instant now) {
  if (now - term_.marked_at < kMarkTimeout && term_.marked_at != Instant()) {
    return;
  }
  term_.marked_at = now;
  const std::string mark = coherence::State::encode_command({caching_.lease()});
  state::Command command;
  command.group = group_.id();
  command.service = coherence::State::kService;
  command.body = mark;
  const auto ignore = [](const Status&, std::string_view, const state::AnswerOrigin&) {};
  group_.writes().add(command, ignore, now + kMarkTimeout);
}

void GroupCacheGate::write_fill(const WaitingRead& read, Stamp time, std::string& answer) {
  const Instant now = context_.clock.now();
  coherence::FillHeader fill;
  const state::AnyMachine* const machine = group_.machine().service(read.service);
  std::string_view query = read.body;
  // The response may be cached only if this node holds a valid Raft leader lease. Also, the sender
  // must have routed the query by the region's current settings (state/routing.h).
  if (group_.machine().is_current(state::take_routing(query)) && caching_.may_keep(read.keeper) &&
      machine != nullptr && group_.raft().lease_read(now).has_value()) {
    const std::optional<coherence::CacheableResponse> cacheable =
        context_.options.cache.rules.cacheable(read.service, *machine, query, time);
    if (cacheable.has_value() && may_be_kept(now)) {
      fill = caching_.fill(group_.id(), *cacheable, read.keeper, kLogged);
      fill.time = time;
    }
  }
  coherence::encode(fill, answer);
}

void GroupCacheGate::forbid_caching(WaitingRead& read) {
  if (!read.keeper.none()) {
    read.done = CacheProtocol::without_keeping(std::move(read.done));
  }
}

Result<bool> GroupCacheGate::prepare_transfer(NodeId target, Instant now) {
  const PreTransferFlush::FlushState step =
      handover_.begin(caching_.store(), group_.id(), target, now);
  if (step == PreTransferFlush::FlushState::kRefused) {
    return Status(Code::kUnavailable, "cached values cannot be written back to their store now");
  }
  return step == PreTransferFlush::FlushState::kReady;
}

void GroupCacheGate::on_transfer() {
  handover_.end();
  caching_.store().hand_over(group_.id(), true);
}

void GroupCacheGate::tick(Instant now) {
  coherence::HomeStore& store = caching_.store();
  if (!store.is_handed_over(group_.id())) {
    return;
  }
  if (const NodeId transferee = handover_.tick(store, group_.id(), now); !transferee.none()) {
    (void)group_.transfer_at_once(transferee);
  }
  // During a leadership transfer and its preparation, write-back caches accept no new dirty values.
  // If the transfer has failed, this call lets them accept dirty values again.
  store.hand_over(group_.id(), handover_.is_saving() || group_.raft().transferring());
}

// The cast is safe because every gate comes from NodeCache::make_gate().
GroupCacheGate& gate_of(Group& group) { return static_cast<GroupCacheGate&>(group.cache_gate()); }

CacheProtocol::Settings caching_settings(const Options& options, const state::Registry& registry,
                                         uint64_t incarnation) {
  const bool is_on = options.raft.lease_reads && !options.cache.rules.empty() &&
                     registry.has(coherence::State::kService);
  return {options.id, options.raft.lease,  options.raft.heartbeat_interval, incarnation,
          is_on,      options.cache.shared};
}

}  // namespace

NodeCache::NodeCache(Context& context, const Dependencies& deps, state::Proposer& proposer,
                     const state::Registry& registry, uint64_t incarnation)
    : context_(context),
      deps_(deps),
      caching_(*this, proposer, caching_settings(context.options, registry, incarnation)) {}

std::unique_ptr<CacheGate> NodeCache::make_gate(Group& group) {
  return std::make_unique<GroupCacheGate>(context_, caching_, group);
}

bool NodeCache::is_certain(GroupId id) {
  Group* const here = deps_.replicas.find(id);
  if (here == nullptr || !here->leads() || !deps_.failure.ok()) {
    return false;
  }
  // An idle (quiet) group sends no heartbeats, so it must be woken up to renew the leader's lease.
  if (here->raft().quiet()) {
    here->wake(now());
  }
  return here->raft().lease_read(now()).has_value();
}

void NodeCache::send(NodeId peer, const coherence::Message& message) {
  deps_.outboxes.fastest_to(peer).add(
      peer, GroupId(), rpc::ItemKind::kCache,
      [&message](std::string& out) { coherence::encode(message, out); });
  deps_.turns.schedule();
}

void NodeCache::fetch(const state::Query& query, state::Done done) {
  const bool is_at_home = query.service == coherence::State::kService;
  deps_.requests.read(is_at_home ? ForwardKind::kHomeRead : ForwardKind::kFetch, query,
                      std::move(done));
}

void NodeCache::change(const state::Query& request, state::Done done) {
  deps_.requests.read(ForwardKind::kChange, request, std::move(done));
}

void NodeCache::go_on(GroupId id) {
  if (Group* const here = deps_.replicas.find(id); here != nullptr) {
    here->go_on();
  }
}

bool NodeCache::leads(GroupId id) const {
  const Group* const here = deps_.replicas.find(id);
  return here != nullptr && here->leads();
}

std::optional<Index> NodeCache::applied(GroupId id) const {
  const Group* const here = deps_.replicas.find(id);
  if (here == nullptr || !here->state().is_whole() || !deps_.failure.ok()) {
    return std::nullopt;
  }
  return here->applied();
}

std::optional<coherence::CacheHolder::ReplicaResponse> NodeCache::read_replica(
    const state::Query& query) const {
  const Group& here = *deps_.replicas.find(query.group);
  // The two indexes differ if the caller is the callback of a command that is being applied.
  if (!here.state().is_between_entries() || here.applied() != here.raft().applied()) {
    return std::nullopt;
  }
  const state::AnyMachine* const machine = here.machine().service(query.service);
  std::string_view body = query.body;
  if (machine == nullptr || !here.machine().is_current(state::take_routing(body))) {
    return std::nullopt;
  }
  // Use the time of the log: by this node's clock, a key could expire earlier than on the leader.
  const Stamp time = here.state().stamp();
  const std::optional<coherence::CacheableResponse> cacheable =
      context_.options.cache.rules.cacheable(query.service, *machine, body, time);
  if (!cacheable.has_value()) {
    return std::nullopt;
  }
  coherence::CacheHolder::ReplicaResponse response{{}, here.applied(), time + cacheable->left};
  machine->query(body, time, response.answer);
  return response;
}

bool NodeCache::knows_earlier_leaders(GroupId id) {
  Group* const here = deps_.replicas.find(id);
  return here != nullptr && gate_of(*here).know_earlier_leaders();
}

bool NodeCache::may_be_kept(GroupId id) {
  Group* const here = deps_.replicas.find(id);
  return here != nullptr && gate_of(*here).may_be_kept(now());
}

coherence::RegionEpoch NodeCache::place_of(GroupId id, uint32_t region) const {
  const state::AnyMachine* const machine =
      deps_.replicas.find(id)->machine().service(coherence::State::kService);
  return state::typed<coherence::State>(machine)->place_of(region);
}

}  // namespace quorate::node
