// SPDX-License-Identifier: Apache-2.0
#include "raft/node.h"

#include <algorithm>

#include "raft/core.h"

namespace quorate::raft {
namespace {

// Calls the function that takes the type which a variant holds.
template <class... Functions>
struct Overloaded : Functions... {
  using Functions::operator()...;
};
template <class... Functions>
Overloaded(Functions...) -> Overloaded<Functions...>;  // Clang 16 needs it

}  // namespace

// ---- terms and dispatch ------------------------------------------------------------------------

Node::Core::Core(const Options& options_in, Restored restored, Instant start)
    : term(restored.hard_state.term),
      commit(restored.hard_state.commit),
      applied(restored.snapshot.index),
      commit_told(applied),
      commit_saved(commit),
      now(start),
      vote(MUTANT(restart_forgets_vote) ? NodeId() : restored.hard_state.vote),
      suspect(restored.tail_suspect),
      kept_suspect(restored.tail_suspect),
      log(restored),
      contact(start),
      prng(mix64(options_in.seed) ^ mix64(options_in.id.value())),
      greatest_priority(std::max(options_in.priority, restored.greatest_priority)),
      options(options_in),
      configs(restored.snapshot.index, restored.snapshot.config),
      near_window_bytes(options.inflight_bytes_max) {
  set_timing({});
  for (const Entry& entry : restored.configs) {
    if (entry.index > log.base() && entry.index <= log.last()) {
      configs.add(entry);
      stamp = std::max(stamp, entry.at);
    }
  }
  // A term on disk means that this replica may have answered a leader whose lease still runs: it
  // stays loyal for one timeout. Numbers of questions from before the restart must not come again.
  if (term.none() || restored.newborn || MUTANT(restart_forgets_loyalty)) {
    contact = start - options.election_timeout_max;
  }
  asked_number = mix64(options.seed ^ static_cast<uint64_t>(start.nanos())) >> 16;
  if (log.has_holes()) {
    repair_at = start;
  }
  arm_election();
  if (only_voter()) {
    campaign();
  }
}

// A lost packet delays those behind it by two round trips, and an election takes two more. The
// range of the random wait grows alike, so that two replicas still rarely stand at once.
void Node::Core::set_timing(const Timing& told) {
  constexpr Duration kWindowLasts = Duration::millis(20);
  timing = told;
  const Duration trips = told.round_trip * 3;
  const Duration spread = options.election_timeout_max - options.election_timeout_min;
  timeout_min = options.election_timeout_min;
  if (trips > options.heartbeat_interval) {
    timeout_min = std::max(timeout_min, trips + options.heartbeat_interval * 2);
  }
  timeout_max = timeout_min + std::max(spread, trips);
  const auto windows = static_cast<size_t>(1 + told.round_trip.nanos() / kWindowLasts.nanos());
  options.inflight_bytes_max = std::max(
      near_window_bytes, std::min(near_window_bytes * windows, Options().inflight_bytes_max));
}

void Node::Core::note_now(Instant instant) {
  now = std::max(now, instant);
  ++changes;
}

void Node::Core::step(Message& message) {
  if (message.from == options.id || message.from.none()) {
    return;
  }
  // Repair speaks of entries by index and term; the sender's own term does not matter.
  const bool is_repair =
      message.as<RepairRequest>() != nullptr || message.as<RepairAnswer>() != nullptr;
  if (is_repair || settle_term(message)) {
    step_role(message);
  }
}

// True if the message is of the current term, after a newer one was taken over.
bool Node::Core::settle_term(const Message& message) {
  if (message.term == term) {
    return true;
  }
  if (message.term < term) {
    answer_stale(message);
    return false;
  }
  const auto* const answer = message.as<PreVoteAnswer>();
  if (message.as<PreVoteRequest>() != nullptr || (answer != nullptr && !answer->refused)) {
    return true;  // it speaks of a term that has not begun
  }
  if (const auto* const question = message.as<VoteRequest>()) {
    // A replica that hears from a leader ignores this vote, including its term, so that the
    // candidate cannot disturb the leader.
    if (heard_leader() && !question->forced) {
      notice_doubt(message.from);
      return false;
    }
    become_follower(message.term, NodeId());
    return true;
  }
  const bool leads = message.as<Append>() != nullptr || message.as<Heartbeat>() != nullptr ||
                     message.as<Snapshot>() != nullptr;
  // A message from a node that is no member, such as a removed one, must not end a term.
  if (!leads && !is_member(configs.newest(), message.from)) {
    return false;
  }
  become_follower(message.term, leads ? message.from : NodeId());
  return answer == nullptr;
}

// The sender may be a deposed leader or a candidate that was cut off; it learns of the newer term.
// It may also be a leader whose term is behind this replica's; without this it could never be
// followed.
void Node::Core::answer_stale(const Message& message) {
  const NodeId to = message.from;
  std::visit(Overloaded{
                 [&](const Append& append) {
                   send(make(to, AppendAnswer{.refused = true, .previous = append.previous}));
                 },
                 [&](const Heartbeat&) { send(make(to, HeartbeatAnswer{.suspect = true})); },
                 [&](const Snapshot&) { send(make(to, SnapshotAnswer{.failed = true})); },
                 [&](const PreVoteRequest&) { send(make(to, PreVoteAnswer{.refused = true})); },
                 [&](const ReadIndexRequest& question) {
                   send(make(to, ReadIndexAnswer{.number = question.number, .refused = true}));
                 },
                 [&](const VoteAnswer&) { notice_late_vote(); },
                 [](const auto&) {},
             },
             message.body);
}

void Node::Core::step_role(Message& message) {
  const NodeId from = message.from;
  std::visit(
      Overloaded{
          [&](const PreVoteRequest& question) { on_pre_vote(message, question); },
          [&](const PreVoteAnswer& answer) { on_pre_vote_answer(message, answer); },
          [&](const VoteRequest& question) { on_vote(from, question); },
          [&](const VoteAnswer& answer) { on_vote_answer(from, answer); },
          [&](const TimeoutNow&) { on_timeout_now(from); },
          [&](const ReadIndexRequest& question) { on_read_index(from, question); },
          [&](const ReadIndexAnswer& answer) { on_read_index_answer(from, answer); },
          [&](Append& append) { return hear_leader(from) ? on_append(from, append) : void(); },
          [&](const Heartbeat& beat) {
            return hear_leader(from) ? on_heartbeat(from, beat) : void();
          },
          [&](Snapshot& snapshot) {
            return hear_leader(from) ? on_snapshot(from, *snapshot.piece) : void();
          },
          [&](const AppendAnswer&) { step_leader(message); },
          [&](const HeartbeatAnswer&) { step_leader(message); },
          [&](const SnapshotAnswer&) { step_leader(message); },
          [&](const RepairRequest& question) { on_repair(from, question); },
          [&](const RepairAnswer& answer) { on_repair_answer(answer); },
      },
      message.body);
}

void Node::Core::set_term(Term newer) {
  ASSERT(newer > term, "terms never go back");
  term = newer;
  vote = NodeId();
  state_dirty = true;
}

void Node::Core::become_follower(Term at, NodeId new_leader) {
  ASSERT(at >= term);
  leave_role();
  if (at > term) {
    set_term(at);
  }
  role.emplace<Follower>().leader = new_leader;
  out().role_changed = true;
  arm_election();
}

// Reads that wait for this role's proof fail: the caller asks again, and finds the new leader.
void Node::Core::leave_role() {
  if (auto* leader = std::get_if<Leader>(&role)) {
    answer_reads(leader->reads.take_all(), false);
  } else if (auto* follower = std::get_if<Follower>(&role)) {
    for (const AskedRead& read : follower->reads) {
      out().reads.push_back({read.context, Index(), false});
    }
    follower->reads.clear();
  }
}

void Node::Core::tick() {
  if (now >= repair_at) {
    ask_for_repair();
  }
  if (std::holds_alternative<Leader>(role)) {
    return tick_leader();
  }
  expire_reads();
  if (now >= election_deadline && !is_quiet()) {
    campaign();
  }
}

Instant Node::Core::deadline() const {
  Instant next = repair_at;
  if (const auto* leader = std::get_if<Leader>(&role)) {
    if (!leader->quiet) {
      next = std::min({next, leader->heartbeat_at, leader->notice_at, leader->check_at});
    }
    if (!leader->transfer.target.none()) {
      next = std::min(next, leader->transfer.expires);
    }
    return next;
  }
  if (const auto* follower = std::get_if<Follower>(&role)) {
    for (const AskedRead& read : follower->reads) {
      next = std::min(next, read.expires);
    }
  }
  return is_quiet() ? next : std::min(next, election_deadline);
}

// A new leader, or a peer that came back, keeps a quiet group awake only for as long as it takes to
// see that all replicas have everything. If thousands of groups share a node, their heartbeats
// would otherwise delay one another.
Instant Node::Core::busy_for_a_moment() const {
  return now - std::max(options.quiet_after - options.heartbeat_interval * 2, Duration());
}

void Node::Core::wake() {
  if (auto* leader = std::get_if<Leader>(&role)) {
    if (leader->quiet) {
      leader->quiet = false;
      leader->busy_at = busy_for_a_moment();
      for (Progress& peer : leader->peers) {
        peer.heard = now;
      }
      begin_round();
      leader->waking_round = leader->rounds.newest();
    }
  } else if (is_quiet()) {
    std::get<Follower>(role).quiet = false;
    arm_election();
  }
}

// ---- log and commit, whatever the role ---------------------------------------------------------

void Node::Core::append(Entry entry) {
  stamp = std::max(stamp, entry.at);
  if (entry.kind != EntryKind::kConfig) {
    return log.append(std::move(entry));
  }
  log.append(entry);
  if (!MUTANT(config_applied_late)) {
    configs.add(entry);
    config_changed();
  }
}

void Node::Core::truncate(Index keep) {
  ASSERT(keep >= commit || MUTANT(truncate_committed), "a committed entry is never dropped");
  log.truncate(keep);
  if (!MUTANT(config_survives_truncation) && configs.truncate(keep)) {
    config_changed();
  }
}

void Node::Core::commit_to(Index index) {
  ASSERT(index <= log.last());
  if (index <= commit) {
    return;
  }
  if (MUTANT(config_applied_late)) {
    for (Index i = commit.next(); i <= index; ++i) {
      if (const Entry* entry = log.find(i); entry != nullptr && entry->kind == EntryKind::kConfig) {
        configs.add(*entry);
        config_changed();
      }
    }
  }
  commit = index;
}

// A replica that goes quiet frees whatever it can rebuild: a node may have thousands of them.
void Node::Core::rest() {
  log.evict(applied, 0);
  serving.shrink_to_fit();
  if (auto* leader = std::get_if<Leader>(&role)) {
    for (Progress& peer : leader->peers) {
      peer.inflight = Inflight();
    }
  }
  if (!has_ready()) {
    outbox.reset();
    spoken = false;
  }
}

NodeId Node::Core::known_leader() const {
  if (std::holds_alternative<Leader>(role)) {
    return options.id;
  }
  const auto* follower = std::get_if<Follower>(&role);
  return follower == nullptr ? NodeId() : follower->leader;
}

bool Node::Core::is_quiet() const {
  if (const auto* leader = std::get_if<Leader>(&role)) {
    return leader->quiet;
  }
  const auto* follower = std::get_if<Follower>(&role);
  return follower != nullptr && follower->quiet;
}

// ---- the public face ---------------------------------------------------------------------------

Node::Node(const Options& options, Restored restored, Instant now)
    : core_(std::make_unique<Core>(options, mended(std::move(restored)), now)) {}

Node::~Node() = default;

void Node::step(Message&& message, Instant now) {
  core_->note_now(now);
  core_->step(message);
}

void Node::tick(Instant now) {
  core_->note_now(now);
  core_->tick();
}

Result<Index> Node::propose(EntryKind kind, Stamp at, Buffer payload, Instant now) {
  core_->note_now(now);
  return core_->propose(kind, at, std::move(payload));
}

Result<Index> Node::propose_config(const ConfigChange& change, Stamp at, Instant now) {
  core_->note_now(now);
  return core_->propose_config(change, at);
}

Status Node::transfer_leadership(NodeId target, Instant now) {
  core_->note_now(now);
  return core_->transfer_leadership(target);
}

bool Node::transferring() const {
  const auto* const leader = std::get_if<Leader>(&core_->role);
  return leader != nullptr && !leader->transfer.target.none();
}

void Node::campaign(Instant now) {
  core_->note_now(now);
  core_->wake();
  core_->campaign();
}

Status Node::read(uint64_t context, ReadKind kind, Instant now) {
  core_->note_now(now);
  return core_->read(context, kind);
}

std::optional<Index> Node::lease_read(Instant now) const {
  if (!core_->lease_valid(now)) {
    return std::nullopt;
  }
  return core_->commit;
}

void Node::tell_commit(Instant now) {
  core_->note_now(now);
  core_->tell_commit();
}

void Node::wake(Instant now) {
  core_->note_now(now);
  core_->wake();
}

void Node::set_timing(const Timing& timing) {
  ++core_->changes;
  core_->set_timing(timing);
}

Duration Node::round_trip() const { return core_->timing.round_trip; }
bool Node::quiet() const { return core_->is_quiet(); }
bool Node::has_ready() const { return core_->has_ready(); }
Ready Node::take_ready() {
  Ready ready;
  take_ready(ready);
  return ready;
}
void Node::take_ready(Ready& ready) {
  ++core_->changes;
  core_->take_ready(ready);
}
Instant Node::deadline() const { return core_->deadline(); }

bool Node::propose_single(SingleAppend& append, Receivers& followers, Duties& duties, Instant now) {
  core_->note_now(now);
  return core_->propose_single(append, followers, duties);
}

bool Node::accept_single(const SingleAppend& append, NodeId from, Duties& duties, Instant now) {
  core_->note_now(now);
  return core_->accept_single(append, from, duties);
}

bool Node::acknowledged(const Acknowledgement& answer, NodeId from, Instant now) {
  core_->note_now(now);
  return core_->acknowledged(answer, from);
}

bool Node::take_commit(Index& commit) {
  ++core_->changes;
  return core_->take_commit(commit);
}

void Node::on_persisted(const PersistPoint& point, Instant now) {
  core_->note_now(now);
  core_->on_persisted(point);
}

void Node::on_applied(Index index) {
  ASSERT(index <= core_->commit);
  ++core_->changes;
  core_->applied = std::max(core_->applied, index);
  core_->evict();
}

void Node::on_log_read(NodeId peer, Index first, Entries entries, Instant now) {
  core_->note_now(now);
  core_->on_log_read(peer, first, std::move(entries));
}

void Node::on_snapshot_read(NodeId peer, SnapshotPiece piece, Instant now) {
  core_->note_now(now);
  core_->on_snapshot_read(peer, std::move(piece));
}

void Node::on_snapshot_read_failed(NodeId peer, Instant now) {
  core_->note_now(now);
  core_->on_snapshot_read_failed(peer);
}

void Node::on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next, Instant now) {
  core_->note_now(now);
  core_->on_snapshot_written(meta, offset_next);
}

void Node::on_snapshot_installed(const SnapshotMeta& meta, Instant now) {
  core_->note_now(now);
  core_->on_snapshot_installed(meta);
}

void Node::on_snapshot_failed(const SnapshotMeta& meta, Instant now) {
  core_->note_now(now);
  core_->on_snapshot_failed(meta);
}

void Node::on_link(NodeId peer, bool up, Instant now) {
  core_->note_now(now);
  core_->on_link(peer, up);
}

void Node::on_hole(const Hole& hole, Instant now) {
  core_->note_now(now);
  core_->on_hole(hole);
}

void Node::retire(Instant now) {
  core_->note_now(now);
  core_->retire();
}

void Node::on_trusted() {
  ASSERT(!core_->suspect, "who is still suspect must be so after a restart");
  ++core_->changes;
  core_->kept_suspect = false;
}

void Node::on_compacted(const SnapshotMeta& meta) {
  ++core_->changes;
  core_->on_compacted(meta);
}

Role Node::role() const {
  if (std::holds_alternative<Leader>(core_->role)) {
    return Role::kLeader;
  }
  const auto* candidate = std::get_if<Candidate>(&core_->role);
  if (candidate == nullptr) {
    return Role::kFollower;
  }
  return candidate->real ? Role::kCandidate : Role::kPreCandidate;
}

uint64_t Node::changes() const { return core_->changes; }
Term Node::term() const { return core_->term; }
NodeId Node::vote() const { return core_->vote; }
NodeId Node::leader() const { return core_->known_leader(); }
Index Node::commit() const { return core_->commit; }
Index Node::applied() const { return core_->applied; }
Index Node::last_index() const { return core_->log.last(); }
Index Node::first_index() const { return core_->log.base().next(); }
Term Node::term_at(Index index) const { return core_->log.term_at(index); }
const Entry* Node::entry_at(Index index) const { return core_->log.find(index); }
const Config& Node::config() const { return core_->configs.newest(); }
const Config& Node::config_at(Index index) const { return core_->configs.at(index); }
Index Node::config_index() const { return core_->configs.newest_index(); }
bool Node::suspect() const { return core_->suspect; }
bool Node::diverged() const { return core_->diverged; }
std::optional<Message> Node::farewell() const { return core_->farewell(); }
bool Node::doubted() const { return core_->doubted(); }
bool Node::has_holes() const { return core_->log.has_holes(); }
Index Node::first_hole() const {
  return core_->log.has_holes() ? core_->log.whole().next() : Index();
}
void Node::prefetch() const {
  constexpr size_t kLineBytes = 64;
  const auto* const begin = static_cast<const char*>(static_cast<const void*>(core_.get()));
  const auto* const end = static_cast<const char*>(static_cast<const void*>(&core_->configs));
  for (const char* at = begin; at < end; at += kLineBytes) {
    __builtin_prefetch(at);
  }
}

size_t Node::cached_bytes() const { return core_->log.cached_bytes(); }

std::vector<PeerView> Node::peers() const {
  std::vector<PeerView> views;
  const auto* leader = std::get_if<Leader>(&core_->role);
  if (leader == nullptr) {
    return views;
  }
  for (const Progress& peer : leader->peers) {
    views.push_back({.node = peer.node,
                     .match = peer.match,
                     .next = peer.next,
                     .active = leader->quiet || core_->now - peer.heard < core_->timeout_max,
                     .snapshotting = peer.flow == Flow::kSnapshot,
                     .learner = contains(config().learners, peer.node),
                     .doubted = peer.doubted});
  }
  return views;
}

}  // namespace quorate::raft
