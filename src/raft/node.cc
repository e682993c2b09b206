// SPDX-License-Identifier: Apache-2.0
#include "raft/node.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/format.h"
#include "base/shrink.h"
#include "base/text.h"
#include "raft/core.h"
#include "raft/ready.h"

namespace quorate::raft {
namespace {

// Combines lambdas into one visitor for std::visit.
template <class... Functions>
struct Overloaded : Functions... {
  using Functions::operator()...;
};

constexpr Duration kChunkTimeoutMax = Duration::seconds(60);
constexpr uint8_t kChunkDoublingsMax = 4;

std::string to_text(uint64_t value) { return std::to_string(value); }
template <class Tag, class Rep>
std::string to_text(StrongInteger<Tag, Rep> value) {
  return std::to_string(value.value());
}

std::string join_node_ids(const std::vector<NodeId>& nodes) {
  return join(nodes, " ", [](const NodeId node) { return to_text(node); });
}

std::string render(const Config& config) {
  std::string out = "voters {" + join_node_ids(config.voters) + "}";
  const auto append_node_list = [&](const char* name, const std::vector<NodeId>& nodes) {
    if (!nodes.empty()) {
      out += std::string(" ") + name + " {" + join_node_ids(nodes) + "}";
    }
  };
  append_node_list("outgoing", config.outgoing);
  append_node_list("learners", config.learners);
  append_node_list("learners_next", config.learners_next);
  return out;
}

std::string render(const Progress& peer) {
  std::string out = str_format("\n  {}: ", to_text(peer.node));
  switch (peer.state) {
    case ProgressState::kProbe: out += "probe"; break;
    case ProgressState::kReplicate: out += "replicate"; break;
    case ProgressState::kSnapshot: out += "snapshot"; break;
  }
  out += str_format(" match {} next {}", to_text(peer.match), to_text(peer.next));
  if (peer.inflight.messages() > 0) {
    out += " inflight " + to_text(uint64_t{peer.inflight.messages()});
  }
  if (peer.state == ProgressState::kSnapshot) {
    out += " offset " + to_text(peer.snapshot_offset);
  }
  if (peer.is_paused) {
    out += " waiting";
  }
  if (peer.is_reading_log) {
    out += " reading";
  }
  return out;
}

std::string render(const LogHole& hole) {
  return str_format(" hole {}..{}", to_text(hole.first), to_text(hole.last));
}

const char* name_of(const std::variant<Follower, Candidate, Leader>& role) {
  if (std::holds_alternative<Leader>(role)) {
    return "leader";
  }
  const auto* candidate = std::get_if<Candidate>(&role);
  if (candidate == nullptr) {
    return "follower";
  }
  return candidate->is_real_vote ? "candidate" : "pre-candidate";
}

}  // namespace

// ---- terms and dispatch -------------------------------------------------------------------------

Node::Core::Core(const Options& options_in, RestoredState restored, Instant start)
    : term(restored.hard_state.term),
      commit(restored.hard_state.commit),
      applied(restored.snapshot.index),
      commit_reported(applied),
      commit_saved(commit),
      now(start),
      vote(MUTANT(restart_forgets_vote) ? NodeId() : restored.hard_state.vote),
      suspect(restored.tail_suspect),
      suspect_on_disk(restored.tail_suspect),
      log(restored),
      last_leader_contact(start),
      prng(mix64(options_in.seed) ^ mix64(options_in.id.value())),
      highest_priority(std::max(options_in.priority, restored.highest_priority)),
      options(options_in),
      configs(restored.snapshot.index, restored.snapshot.config),
      base_inflight_bytes(options.inflight_bytes_max) {
  set_timing({});
  for (const Entry& entry : restored.configs) {
    if (entry.index > log.base() && entry.index <= log.last()) {
      configs.add(entry);
      newest_timestamp = std::max(newest_timestamp, entry.timestamp);
    }
  }
  // After a restart, a replica refuses to vote for one election timeout, because a leader may still
  // hold a lease that this replica confirmed. A new replica, or one without a saved term, has
  // confirmed no lease. Backdate its last contact with a leader, so that it can vote at once.
  if (term.none() || restored.is_newly_created || MUTANT(restart_forgets_loyalty)) {
    last_leader_contact = start - options.election_timeout_max;
  }
  // A follower numbers its ReadIndex requests. Start at a random number, so that a response from
  // before a restart matches no new request.
  last_read_request_id = mix64(options.seed ^ static_cast<uint64_t>(start.nanos())) >> 16;
  if (log.has_holes()) {
    repair_at = start;
  }
  reset_election_timer();
  if (is_only_voter()) {
    campaign();
  }
}

// Adapts the election timeouts and the limit on unacknowledged bytes to the round-trip time. Slow
// links need longer timeouts: a lost packet stalls a connection for two round trips, and an
// election takes two round trips as well. The random part of the timeout also grows, so that split
// votes stay rare.
void Node::Core::set_timing(const PeerTiming& new_timing) {
  constexpr Duration kRoundTripPerWindow = Duration::millis(20);
  timing = new_timing;
  const Duration round_trip_margin = new_timing.round_trip * 3;
  const Duration spread = options.election_timeout_max - options.election_timeout_min;
  timeout_min = options.election_timeout_min;
  if (round_trip_margin > options.heartbeat_interval) {
    timeout_min = std::max(timeout_min, round_trip_margin + options.heartbeat_interval * 2);
  }
  timeout_max = timeout_min + std::max(spread, round_trip_margin);
  const auto window_factor =
      static_cast<size_t>(1 + new_timing.round_trip.nanos() / kRoundTripPerWindow.nanos());
  options.inflight_bytes_max =
      std::max(base_inflight_bytes,
               std::min(base_inflight_bytes * window_factor, Options().inflight_bytes_max));
}

void Node::Core::advance_time(Instant instant) {
  now = std::max(now, instant);
  ++change_count;
}

void Node::Core::step(Message& message) {
  if (message.from == options.id || message.from.none()) {
    return;
  }
  // Repair messages fetch copies of damaged log entries from peers. They identify entries by index
  // and term, so the sender's own term does not matter.
  const bool is_repair =
      message.as<RepairRequest>() != nullptr || message.as<RepairAnswer>() != nullptr;
  if (is_repair || handle_message_term(message)) {
    step_role(message);
  }
}

// Adopts the message's term if it is newer. Returns true if the message should be processed.
bool Node::Core::handle_message_term(const Message& message) {
  if (message.term == term) {
    return true;
  }
  if (message.term < term) {
    reply_to_stale_term(message);
    return false;
  }
  const auto* const pre_vote_answer = message.as<PreVoteAnswer>();
  if (message.as<PreVoteRequest>() != nullptr ||
      (pre_vote_answer != nullptr && !pre_vote_answer->refused)) {
    return true;  // a pre-vote carries a term that has not begun
  }
  if (const auto* const request = message.as<VoteRequest>()) {
    // A replica that has recently heard from a leader ignores the request and does not adopt its
    // term, so that the candidate cannot depose a working leader.
    if (has_recent_leader() && !request->is_transfer) {
      wake_on_pre_vote(message.from);
      return false;
    }
    become_follower(message.term, NodeId());
    return true;
  }
  const bool is_from_leader = message.as<Append>() != nullptr ||
                              message.as<Heartbeat>() != nullptr ||
                              message.as<InstallSnapshot>() != nullptr;
  // A non-member, such as a removed node, must not make this replica adopt a higher term.
  if (!is_from_leader && !is_member(configs.newest(), message.from)) {
    return false;
  }
  become_follower(message.term, is_from_leader ? message.from : NodeId());
  return pre_vote_answer == nullptr;
}

// Responds to a message of an older term, so that the sender learns this replica's term. If the
// sender is a leader, it then steps down. Without the response, a replica whose term ran ahead
// during a partition would ignore the leader's messages forever, and never rejoin the group.
void Node::Core::reply_to_stale_term(const Message& message) {
  const NodeId to = message.from;
  std::visit(
      Overloaded{
          [&](const Append& append) {
            send(make_message(to, AppendAnswer{.refused = true, .previous = append.previous}));
          },
          [&](const Heartbeat&) { send(make_message(to, HeartbeatAnswer{.suspect = true})); },
          [&](const InstallSnapshot&) { send(make_message(to, SnapshotAnswer{.failed = true})); },
          [&](const PreVoteRequest&) { send(make_message(to, PreVoteAnswer{.refused = true})); },
          [&](const ReadIndexRequest& request) {
            send(make_message(to,
                              ReadIndexAnswer{.request_id = request.request_id, .refused = true}));
          },
          [&](const VoteAnswer&) { note_late_vote(); },
          [](const auto&) {},
      },
      message.body);
}

void Node::Core::step_role(Message& message) {
  const NodeId from = message.from;
  std::visit(Overloaded{
                 [&](const PreVoteRequest& request) { on_pre_vote(message, request); },
                 [&](const PreVoteAnswer& ack) { on_pre_vote_answer(message, ack); },
                 [&](const VoteRequest& request) { on_vote(from, request); },
                 [&](const VoteAnswer& ack) { on_vote_answer(from, ack); },
                 [&](const TimeoutNow&) { on_timeout_now(from); },
                 [&](const ReadIndexRequest& request) { on_read_index(from, request); },
                 [&](const ReadIndexAnswer& ack) { on_read_index_answer(from, ack); },
                 [&](Append& append) {
                   if (accept_leader(from)) {
                     on_append(from, append);
                   }
                 },
                 [&](const Heartbeat& heartbeat) {
                   if (accept_leader(from)) {
                     on_heartbeat(from, heartbeat);
                   }
                 },
                 [&](InstallSnapshot& snapshot) {
                   if (accept_leader(from)) {
                     on_snapshot(from, *snapshot.chunk);
                   }
                 },
                 [&](const AppendAnswer&) { step_leader(message); },
                 [&](const HeartbeatAnswer&) { step_leader(message); },
                 [&](const SnapshotAnswer&) { step_leader(message); },
                 [&](const RepairRequest& request) { on_repair(from, request); },
                 [&](const RepairAnswer& ack) { on_repair_answer(ack); },
             },
             message.body);
}

void Node::Core::set_term(Term new_term) {
  ASSERT(new_term > term, "the term must increase");
  term = new_term;
  vote = NodeId();
  state_dirty = true;
}

void Node::Core::become_follower(Term new_term, NodeId new_leader) {
  ASSERT(new_term >= term);
  leave_role();
  if (new_term > term) {
    set_term(new_term);
  }
  role.emplace<Follower>().leader = new_leader;
  output().role_changed = true;
  reset_election_timer();
}

// Fails the pending reads when the replica changes its role. The caller retries them, and the
// retries go to the new leader.
void Node::Core::leave_role() {
  if (auto* leader = std::get_if<Leader>(&role)) {
    answer_reads(leader->reads.take_all(), false);
  } else if (auto* follower = std::get_if<Follower>(&role)) {
    for (const ForwardedRead& read : follower->reads) {
      output().reads.push_back({read.context, Index(), false});
    }
    follower->reads.clear();
  }
}

void Node::Core::tick() {
  if (now >= repair_at) {
    request_repair();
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
      next = std::min(
          {next, leader->heartbeat_at, leader->commit_broadcast_at, leader->quorum_check_at});
    }
    if (!leader->transfer.target.none()) {
      next = std::min(next, leader->transfer.deadline);
    }
    return next;
  }
  if (const auto* follower = std::get_if<Follower>(&role)) {
    for (const ForwardedRead& read : follower->reads) {
      next = std::min(next, read.deadline);
    }
  }
  if (is_quiet()) {
    return next;
  }
  return std::min(next, election_deadline);
}

// A group stops its heartbeats once it has been idle for Options::quiet_after. Returns a backdated
// value for Leader::last_activity_at that shortens this wait to two heartbeat intervals. Two
// intervals are enough to check that all replicas are up to date. The value is used after an
// election and when an idle group is woken, for example by a reconnect. Such events can wake
// thousands of groups at once, whose heartbeats would delay one another.
Instant Node::Core::backdated_activity_time() const {
  return now - std::max(options.quiet_after - options.heartbeat_interval * 2, Duration());
}

void Node::Core::wake() {
  if (auto* leader = std::get_if<Leader>(&role)) {
    if (leader->quiet) {
      leader->quiet = false;
      leader->last_activity_at = backdated_activity_time();
      for (Progress& peer : leader->peers) {
        peer.last_contact = now;
      }
      begin_heartbeat_round();
      leader->first_round_after_quiet = leader->rounds.newest();
    }
  } else if (is_quiet()) {
    std::get<Follower>(role).quiet = false;
    reset_election_timer();
  }
}

// ---- log and commit, whatever the role ----------------------------------------------------------

void Node::Core::append(Entry entry) {
  newest_timestamp = std::max(newest_timestamp, entry.timestamp);
  if (entry.kind != EntryKind::kConfig) {
    return log.append(std::move(entry));
  }
  log.append(entry);
  if (!MUTANT(config_applied_late)) {
    configs.add(entry);
    on_config_changed();
  }
}

void Node::Core::truncate(Index last_kept) {
  ASSERT(last_kept >= commit || MUTANT(truncate_committed),
         "committed entries must not be truncated");
  log.truncate(last_kept);
  if (!MUTANT(config_survives_truncation) && configs.truncate(last_kept)) {
    on_config_changed();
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
        on_config_changed();
      }
    }
  }
  commit = index;
}

// Frees the caches and buffers of a replica whose group has become idle (quiet). A node may have
// thousands of idle replicas, so their memory adds up.
void Node::Core::release_idle_memory() {
  log.evict(applied, 0);
  shrink_to_fit(pending_repairs);
  if (auto* leader = std::get_if<Leader>(&role)) {
    for (Progress& peer : leader->peers) {
      peer.inflight = Inflight();
    }
  }
  if (!has_ready()) {
    pending_ready.reset();
    may_have_output = false;
  }
}

NodeId Node::Core::known_leader() const {
  if (std::holds_alternative<Leader>(role)) {
    return options.id;
  }
  const auto* follower = std::get_if<Follower>(&role);
  if (follower == nullptr) {
    return NodeId();
  }
  return follower->leader;
}

bool Node::Core::is_quiet() const {
  if (const auto* leader = std::get_if<Leader>(&role)) {
    return leader->quiet;
  }
  const auto* follower = std::get_if<Follower>(&role);
  return follower != nullptr && follower->quiet;
}

// ---- the public interface -----------------------------------------------------------------------

Node::Node(const Options& options, RestoredState restored, Instant now)
    : core_(std::make_unique<Core>(options, reconcile_restored_state(std::move(restored)), now)) {}

Node::~Node() = default;

void Node::step(Message&& message, Instant now) {
  core_->advance_time(now);
  core_->step(message);
}

void Node::tick(Instant now) {
  core_->advance_time(now);
  core_->tick();
}

Result<Index> Node::propose(EntryKind kind, Stamp timestamp, Buffer payload, Instant now) {
  core_->advance_time(now);
  return core_->propose(kind, timestamp, std::move(payload));
}

Result<Index> Node::propose_config(const ConfigChange& change, Stamp timestamp, Instant now) {
  core_->advance_time(now);
  return core_->propose_config(change, timestamp);
}

Status Node::transfer_leadership(NodeId target, Instant now) {
  core_->advance_time(now);
  return core_->transfer_leadership(target);
}

bool Node::is_transferring() const {
  const auto* const leader = std::get_if<Leader>(&core_->role);
  return leader != nullptr && !leader->transfer.target.none();
}

void Node::campaign(Instant now) {
  core_->advance_time(now);
  core_->wake();
  core_->campaign();
}

Status Node::read(uint64_t context, ReadKind kind, Instant now) {
  core_->advance_time(now);
  return core_->read(context, kind);
}

std::optional<Index> Node::lease_read_index(Instant now) const {
  if (!core_->is_lease_valid(now)) {
    return std::nullopt;
  }
  return core_->commit;
}

void Node::broadcast_commit(Instant now) {
  core_->advance_time(now);
  core_->broadcast_commit();
}

void Node::wake(Instant now) {
  core_->advance_time(now);
  core_->wake();
}

void Node::set_timing(const PeerTiming& timing) {
  ++core_->change_count;
  core_->set_timing(timing);
}

Duration Node::round_trip() const { return core_->timing.round_trip; }
bool Node::is_quiet() const { return core_->is_quiet(); }
bool Node::has_ready() const { return core_->has_ready(); }
Ready Node::take_ready() {
  Ready ready;
  take_ready(ready);
  return ready;
}
void Node::take_ready(Ready& ready) {
  ++core_->change_count;
  core_->take_ready(ready);
}
Instant Node::deadline() const { return core_->deadline(); }

bool Node::propose_single(SingleAppend& append, AppendRecipients& followers,
                          ReadyState& ready_state, Instant now) {
  core_->advance_time(now);
  return core_->propose_single(append, followers, ready_state);
}

bool Node::accept_single(const SingleAppend& append, NodeId from, ReadyState& ready_state,
                         Instant now) {
  core_->advance_time(now);
  return core_->accept_single(append, from, ready_state);
}

bool Node::try_handle_ack(const AppendAck& ack, NodeId from, Instant now) {
  core_->advance_time(now);
  return core_->try_handle_ack(ack, from);
}

bool Node::take_commit(Index& commit) {
  ++core_->change_count;
  return core_->take_commit(commit);
}

void Node::on_persisted(const PersistPoint& point, Instant now) {
  core_->advance_time(now);
  core_->on_persisted(point);
}

void Node::on_applied(Index index) {
  ASSERT(index <= core_->commit);
  ++core_->change_count;
  core_->applied = std::max(core_->applied, index);
  core_->evict_cached_entries();
}

void Node::on_log_read(NodeId peer, Index first, Entries entries, Instant now) {
  core_->advance_time(now);
  core_->on_log_read(peer, first, std::move(entries));
}

void Node::on_snapshot_read(NodeId peer, SnapshotChunk chunk, Instant now) {
  core_->advance_time(now);
  core_->on_snapshot_read(peer, std::move(chunk));
}

void Node::on_snapshot_read_failed(NodeId peer, Instant now) {
  core_->advance_time(now);
  core_->on_snapshot_read_failed(peer);
}

void Node::on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next, Instant now) {
  core_->advance_time(now);
  core_->on_snapshot_written(meta, offset_next);
}

void Node::on_snapshot_installed(const SnapshotMeta& meta, Instant now) {
  core_->advance_time(now);
  core_->on_snapshot_installed(meta);
}

void Node::on_snapshot_failed(const SnapshotMeta& meta, Instant now) {
  core_->advance_time(now);
  core_->on_snapshot_failed(meta);
}

void Node::on_link(NodeId peer, bool up, Instant now) {
  core_->advance_time(now);
  core_->on_link(peer, up);
}

void Node::on_hole(const LogHole& hole, Instant now) {
  core_->advance_time(now);
  core_->on_hole(hole);
}

void Node::disable_campaigning(Instant now) {
  core_->advance_time(now);
  core_->disable_campaigning();
}

void Node::enable_campaigning() {
  ++core_->change_count;
  core_->is_campaign_disabled = false;
}

void Node::on_suspect_cleared() {
  ASSERT(!core_->suspect, "a replica that may have lost data must stay marked as suspect on disk");
  ++core_->change_count;
  core_->suspect_on_disk = false;
}

void Node::on_compacted(const SnapshotMeta& meta) {
  ++core_->change_count;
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
  return candidate->is_real_vote ? Role::kCandidate : Role::kPreCandidate;
}

uint64_t Node::change_count() const { return core_->change_count; }
Term Node::term() const { return core_->term; }
NodeId Node::vote() const { return core_->vote; }
NodeId Node::leader() const { return core_->known_leader(); }
Index Node::commit() const { return core_->commit; }
Index Node::applied() const { return core_->applied; }
Index Node::last_index() const { return core_->log.last(); }
Index Node::persisted() const { return core_->log.persisted(); }
Index Node::first_index() const { return core_->log.base().next(); }
Term Node::term_at(Index index) const { return core_->log.term_at(index); }
const Entry* Node::entry_at(Index index) const { return core_->log.find(index); }
const Config& Node::config() const { return core_->configs.newest(); }
const Config& Node::config_at(Index index) const { return core_->configs.at(index); }
Index Node::config_index() const { return core_->configs.newest_index(); }
bool Node::is_suspect() const { return core_->suspect; }
bool Node::has_diverged() const { return core_->diverged; }
std::optional<Message> Node::log_reset_message() const { return core_->log_reset_message(); }
bool Node::is_vote_unreliable() const { return core_->is_vote_unreliable(); }
bool Node::has_holes() const { return core_->log.has_holes(); }
Index Node::first_hole() const {
  if (!core_->log.has_holes()) {
    return Index();
  }
  return core_->log.intact_through().next();
}
void Node::prefetch() const {
  constexpr size_t kCacheLineBytes = 64;
  const auto* const begin = static_cast<const char*>(static_cast<const void*>(core_.get()));
  const auto* const end = static_cast<const char*>(static_cast<const void*>(&core_->configs));
  for (const char* at = begin; at < end; at += kCacheLineBytes) {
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
                     .active = leader->quiet || core_->now - peer.last_contact < core_->timeout_max,
                     .snapshotting = peer.state == ProgressState::kSnapshot,
                     .learner = contains(config().learners, peer.node),
                     .vote_unreliable = peer.vote_unreliable,
                     .applied = peer.applied});
  }
  return views;
}

// ---- outputs ------------------------------------------------------------------------------------

// While the replica processes its inputs, it collects messages and other output in the outbox.
// take_ready() passes that output to the caller as a Ready.

Ready& Node::Core::output() {
  if (pending_ready == nullptr) {
    pending_ready = std::make_unique<Ready>();
  }
  may_have_output = true;
  return *pending_ready;
}

bool Node::Core::is_vote_durable() const {
  return !state_dirty && persisted_ready_number >= hard_state_ready_number;
}

void Node::Core::send(Message&& message) {
  if (is_vote_durable() || MUTANT(vote_before_persist)) {
    output().messages.push_back(std::move(message));
  } else {
    output().after_persist.push_back(std::move(message));
  }
}

bool Node::Core::has_ready() const {
  if (state_dirty || replication_due || log.has_unwritten()) {
    return true;
  }
  if (commit > commit_reported && appliable_index() > commit_reported) {
    return true;
  }
  if (!may_have_output) {
    return false;
  }
  const Ready& ready = *pending_ready;
  return !ready.messages.empty() || !ready.after_persist.empty() || !ready.reads.empty() ||
         !ready.log_reads.empty() || !ready.snapshot_reads.empty() ||
         !ready.snapshot_writes.empty() || ready.role_changed || ready.config_changed;
}

void Ready::clear() {
  hard_state.reset();
  entries.clear();
  messages.clear();
  after_persist.clear();
  persist_through = {};
  commit = Index();
  reads.clear();
  log_reads.clear();
  snapshot_reads.clear();
  snapshot_writes.clear();
  role_changed = false;
  config_changed = false;
}

void Node::Core::take_ready(Ready& ready) {
  if (auto* leader = std::get_if<Leader>(&role)) {
    if (leader->reads.needs_heartbeat_round()) {
      begin_heartbeat_round();
    } else if (appends_replace_heartbeat()) {
      begin_append_round();
    }
    replicate_to_all();
  }
  replication_due = false;
  if (auto* follower = std::get_if<Follower>(&role)) {
    follower->unsent_read_request_id = 0;
  }
  ready.clear();
  if (std::exchange(may_have_output, false)) {
    ready.messages.swap(pending_ready->messages);
    ready.after_persist.swap(pending_ready->after_persist);
    ready.reads.swap(pending_ready->reads);
    ready.log_reads.swap(pending_ready->log_reads);
    ready.snapshot_reads.swap(pending_ready->snapshot_reads);
    ready.snapshot_writes.swap(pending_ready->snapshot_writes);
    ready.role_changed = std::exchange(pending_ready->role_changed, false);
    ready.config_changed = std::exchange(pending_ready->config_changed, false);
  }
  if (is_quiet()) {
    pending_ready.reset();  // an idle (quiet) replica frees its outbox to save memory
  }
  ++ready_number;
  take_persist_work(ready);
  take_ready_state(ready);
}

// Tells the caller how far it may apply the log, and what to pass to on_persisted(). Used both by
// take_ready() and by take_last_entry().
void Node::Core::take_ready_state(ReadyState& ready_state) {
  commit_reported = std::max(commit_reported, appliable_index());
  ready_state.commit = commit_reported;
  ready_state.persist_through = {ready_number, log.submitted(), term};
  evict_cached_entries();
}

// Replaces take_ready() on the fast path, which appends a single entry without building a Ready. It
// copies no entries, because only the newest entry remains to be written, and the caller already
// has that entry.
void Node::Core::take_last_entry(ReadyState& ready_state) {
  ++ready_number;
  log.take_last_entry(ready_number);
  take_hard_state(ready_state);
  take_ready_state(ready_state);
}

bool Node::Core::take_commit(Index& index) {
  if (may_have_output || state_dirty || replication_due || log.has_unwritten()) {
    return false;
  }
  commit_reported = std::max(commit_reported, appliable_index());
  index = commit_reported;
  evict_cached_entries();
  return true;
}

// True if nothing is waiting to be sent or persisted. Only then may an entry take the fast path
// that bypasses Ready (see node.h), because it cannot overtake earlier output.
bool Node::Core::is_fast_path_allowed() const {
  return !may_have_output && !log.has_unwritten() && is_vote_durable() &&
         incoming_snapshot == nullptr;
}

// Shrinks the cache of entries. An applied entry is rarely needed again if every follower has it,
// or if this replica is not the leader. Such entries may fill only 1/16 of the cache, so that new
// entries reuse memory that is still in the CPU cache.
void Node::Core::evict_cached_entries() {
  constexpr size_t kSmallCacheDivisor = 16;
  const size_t max = is_quiet() ? 0 : options.cached_bytes_max;
  if (max > 0 && log.cached_bytes() <= max / kSmallCacheDivisor) {
    return;
  }
  Index fully_replicated = applied;
  if (const auto* leader = std::get_if<Leader>(&role)) {
    for (const Progress& peer : leader->peers) {
      fully_replicated = std::min(fully_replicated, peer.match);
    }
  }
  log.evict(fully_replicated, max / kSmallCacheDivisor);
  // A replica that is replaying its log from disk would otherwise hold everything that the leader
  // sends in the meantime.
  const bool is_replaying = applied.next() < log.first_cached();
  log.evict(is_replaying ? commit : applied, max);
}

// Returns the highest index that may be applied. Applying stops before an unreadable entry, and
// pauses while a snapshot replaces the state machine.
Index Node::Core::appliable_index() const {
  if (incoming_snapshot != nullptr && incoming_snapshot->is_installing) {
    return commit_reported;
  }
  return std::min(commit, log.last_readable_after(commit_reported));
}

// Puts the hard state and the next entries to write into `ready`. Entries that were fetched from
// peers to repair a damaged log are written separately, so some entries may be left for a later
// Ready. The `after_persist` messages are then held back too, because they may acknowledge the
// entries that were left.
void Node::Core::take_persist_work(Ready& ready) {
  log.take_unwritten(ready_number, ready.entries);
  if (state_dirty || !ready.entries.empty()) {
    take_hard_state(ready);
  }
  if (state_dirty) {
    state_dirty = false;
    hard_state_ready_number = ready_number;
  }
  if (log.has_unwritten()) {
    std::swap(output().after_persist, ready.after_persist);
    ready.after_persist.clear();
  }
}

// The commit index is capped at the last durable entry before it is saved. So if recovery finds a
// commit index beyond the end of the log, it knows that entries were lost.
void Node::Core::take_hard_state(ReadyState& ready_state) {
  if (state_dirty || commit != commit_saved) {
    ready_state.hard_state = HardState{term, vote, std::min(commit, log.persisted())};
    commit_saved = ready_state.hard_state->commit;
  }
}

void Node::Core::on_persisted(const PersistPoint& point) {
  ASSERT(point.ready_number <= ready_number);
  if (point.ready_number <= persisted_ready_number) {
    return;
  }
  persisted_ready_number = point.ready_number;
  log.on_persisted(point.ready_number);
  if (may_have_output) {
    // Update the durable index in the queued heartbeat responses. They are sent after the
    // acknowledgements of this write, so an older value would make the leader think that entries
    // were lost.
    for (Message& message : pending_ready->messages) {
      if (auto* const ack = message.as<HeartbeatAnswer>()) {
        ack->durable = log.durable();
      }
    }
  }
  if (auto* candidate = std::get_if<Candidate>(&role)) {
    // The candidate counts its own vote only now that the vote is durable.
    if (candidate->is_real_vote && is_vote_durable()) {
      record_vote(options.id, true);
    }
  } else if (std::holds_alternative<Leader>(role)) {
    release_uncommitted_bytes(std::min(commit, log.persisted()));
    maybe_commit();
  } else {
    maybe_clear_suspect();
  }
}

// ---- membership ---------------------------------------------------------------------------------

// Membership changes and leadership transfer. The leader makes one membership change at a time. A
// change takes effect when its entry is appended. The leader moves from a joint configuration to
// the final one automatically, and steps down if it is no longer a voter.

// A change is refused until the previous one is committed, because two concurrent changes could
// produce two disjoint majorities. It is also refused until the leader has committed an entry of
// its own term, because an uncommitted change of an earlier leader may exist on another node.
Result<Index> Node::Core::propose_config(const ConfigChange& change, Stamp timestamp) {
  RETURN_IF_ERROR(check_can_propose(0));
  if (!has_committed_in_term() || configs.newest_index() > commit) {
    return Status(Code::kUnavailable, "another membership change is not yet committed");
  }
  const Result<Config> next = apply_change(configs.newest(), change);
  RETURN_IF_ERROR(next);
  append_as_leader(EntryKind::kConfig, timestamp, Buffer::adopt(encode(change, *next)));
  return log.last();
}

bool Node::Core::has_committed_in_term() const {
  const auto* leader = std::get_if<Leader>(&role);
  return leader != nullptr && commit >= leader->term_first_index;
}

void Node::Core::on_config_changed() {
  output().config_changed = true;
  if (std::holds_alternative<Leader>(role)) {
    sync_peers();
    update_confirmed_round();
    replication_due = true;
  }
}

// Rebuilds the list of peers from the configuration, and keeps the progress of remaining members.
void Node::Core::sync_peers() {
  Leader& leader = leader_state();
  SmallVector<Progress, 2> peers;
  for (const NodeId node : members(configs.newest())) {
    if (node == options.id) {
      continue;
    }
    if (Progress* existing = find_peer(node); existing != nullptr) {
      peers.push_back(std::move(*existing));
      continue;
    }
    Progress& added = peers.emplace_back();
    added.node = node;
    added.next = log.last().next();
    added.last_contact = now;
  }
  leader.peers = std::move(peers);
  leader.is_simple_quorum = !configs.newest().joint() && is_voter(configs.newest(), options.id);
  for (Progress& peer : leader.peers) {
    peer.is_voter = is_voter(configs.newest(), peer.node);
  }
  leader.quorum_check_at = now;  // the quorum has changed, so check it again
  if (!leader.transfer.target.none() && !is_voter(configs.newest(), leader.transfer.target)) {
    leader.transfer = LeaderTransfer();
  }
}

void Node::Core::leave_joint_when_committed() {
  if (configs.newest().joint() && configs.newest_index() <= commit &&
      leader_state().transfer.target.none()) {
    const ConfigChange leave_change;
    const Result<Config> next = apply_change(configs.newest(), leave_change);
    append_as_leader(EntryKind::kConfig, newest_timestamp,
                     Buffer::adopt(encode(leave_change, *next)));
  }
}

// Before stepping down, the leader tells the members that the change is committed, and sends
// TimeoutNow to the most up-to-date voter so that the group need not wait for an election timeout.
void Node::Core::step_down_if_removed() {
  if (is_voter(configs.newest(), options.id) || configs.newest_index() > commit ||
      MUTANT(removed_leader_stays)) {
    return;
  }
  const Progress* transferee = nullptr;
  for (Progress& peer : leader_state().peers) {
    send_heartbeat(peer, 0, false);
    if (is_voter(configs.newest(), peer.node) &&
        (transferee == nullptr || peer.match > transferee->match)) {
      transferee = &peer;
    }
  }
  if (transferee != nullptr) {
    send_timeout_now(transferee->node);
  }
  become_follower(term, NodeId());
}

Status Node::Core::transfer_leadership(NodeId target) {
  auto* leader = std::get_if<Leader>(&role);
  if (leader == nullptr) {
    return {Code::kNotLeader, "this replica is not the leader"};
  }
  if (target == options.id || target == leader->transfer.target) {
    return Status::success();
  }
  if (!leader->transfer.target.none()) {
    return {Code::kResourceExhausted, "a leadership transfer is in progress"};
  }
  if (!is_voter(configs.newest(), target)) {
    return {Code::kInvalidArgument, "the target is not a voter of this group"};
  }
  wake();
  leader->transfer = {target, now + timeout_max, false};
  leader->last_activity_at = now;
  replication_due = true;
  maybe_send_timeout_now();
  return Status::success();
}

// Sends TimeoutNow once the target of the leadership transfer has the whole log. The target can
// catch up because proposals are refused during a transfer.
void Node::Core::maybe_send_timeout_now() {
  LeaderTransfer& transfer = leader_state().transfer;
  if (transfer.target.none() || transfer.timeout_now_sent) {
    return;
  }
  const Progress* peer = find_peer(transfer.target);
  if (peer != nullptr && peer->match == log.last()) {
    transfer.timeout_now_sent = true;
    send_timeout_now(transfer.target);
  }
}

// TimeoutNow starts an election in which replicas vote even if they have just heard from this
// leader, so the lease no longer rules out another leader. The message may also arrive arbitrarily
// late. The leader therefore gives up its lease for the rest of the term, even if the transfer
// fails.
void Node::Core::send_timeout_now(NodeId target) {
  leader_state().lease_revoked = true;
  send(make_message(target, TimeoutNow()));
}

// ---- snapshots ----------------------------------------------------------------------------------

// Snapshots: a follower whose next entry is compacted away gets the whole state, in chunks. In the
// diagram, "owner" is the code that performs the I/O for a replica.
//
//   leader            owner              follower            owner
//     | read request ->|                    |
//     |<- piece -------|  InstallSnapshot   |
//     |------------------------------------>| write request ->|
//     |                 SnapshotAnswer      |<- written ------|   offset: wanted next
//     |<------------------------------------|                 |
//     |   ... one chunk on its way at a time ...    last ---->|   the machine is replaced
//     |<------------------------- done -----|<- installed ----|
//
// The follower says which offset it needs next, so a transfer can resume after a lost message or a
// restart of either side. Between receiving the last chunk and installing the snapshot, the
// follower neither changes its log nor applies entries. So an append cannot race the installation.
//
// The chunk size adapts to the link. If a chunk takes less than two round trips, latency is the
// bottleneck, and the size is doubled. If bandwidth is the bottleneck, the size is halved, because
// a large chunk delays the appends of other groups.

// ---- leader -------------------------------------------------------------------------------------

void Node::Core::replicate_snapshot(Progress& peer) {
  if (peer.is_paused) {
    return;
  }
  peer.is_paused = true;
  peer.chunk_sent_at = std::min(peer.chunk_sent_at, now);
  output().snapshot_reads.push_back({peer.node, peer.snapshot_index, peer.snapshot_offset,
                                     options.snapshot_chunk_bytes << peer.chunk_doublings});
}

void Node::Core::note_chunk_time(Progress& peer, Duration elapsed) const {
  peer.chunk_timeout = std::min(elapsed * 2, kChunkTimeoutMax);
  if (elapsed < timing.round_trip * 2 && peer.chunk_doublings < kChunkDoublingsMax) {
    ++peer.chunk_doublings;
  } else if (elapsed >= timing.round_trip * 3 && peer.chunk_doublings > 0) {
    --peer.chunk_doublings;
  }
}

// Resends a snapshot chunk whose response has timed out. The cause may be a slow link or a busy
// follower, which resending makes worse. So the timeout is twice the time that the last chunk took,
// and doubles with each retry.
void Node::Core::maybe_resend_chunk(Progress& peer) {
  peer.chunk_timeout = std::max(peer.chunk_timeout, timeout_max);
  const Duration waited = now - peer.chunk_sent_at;
  if (peer.is_paused && waited >= peer.chunk_timeout) {
    peer.is_paused = false;
    peer.chunk_timeout = waited + std::min(waited, kChunkTimeoutMax);
  }
}

void Node::Core::send_snapshot_chunk(Progress& peer, SnapshotChunk chunk) {
  send(make_message(peer.node, InstallSnapshot{Boxed(std::move(chunk))}));
}

void Node::Core::on_snapshot_read(NodeId node, SnapshotChunk chunk) {
  Progress* peer = std::holds_alternative<Leader>(role) ? find_peer(node) : nullptr;
  if (peer == nullptr || peer->state != ProgressState::kSnapshot ||
      chunk.offset != peer->snapshot_offset) {
    return;
  }
  if (chunk.snapshot.index < last_unsendable()) {
    // This snapshot is too old to send: the entries that follow it are compacted or withheld, so
    // the follower could not catch up after installing it.
    return on_snapshot_read_failed(node);
  }
  if (peer->snapshot_index.none()) {
    peer->snapshot_index = chunk.snapshot.index;
  }
  if (peer->snapshot_index != chunk.snapshot.index) {
    peer->become_snapshot();
    replication_due = true;
    return;
  }
  send_snapshot_chunk(*peer, std::move(chunk));
}

// Aborts the snapshot transfer to a follower. After the follower's next heartbeat response, the
// leader probes it again, and starts a new transfer if it still needs a snapshot.
void Node::Core::on_snapshot_read_failed(NodeId node) {
  Progress* peer = std::holds_alternative<Leader>(role) ? find_peer(node) : nullptr;
  if (peer != nullptr && peer->state == ProgressState::kSnapshot) {
    peer->become_probe();
    // The follower may have the withheld entry after all. Without its acknowledgements, this leader
    // might never commit an entry, and so never get a snapshot that is new enough.
    peer->next = std::max(peer->next, leader_state().last_withheld.next());
    peer->is_paused = true;
  }
}

void Node::Core::on_snapshot_answer(Progress& peer, const SnapshotAnswer& ack) {
  if (peer.state != ProgressState::kSnapshot) {
    return;
  }
  if (ack.failed) {
    peer.become_probe();
    peer.is_paused = true;
    return;
  }
  if (ack.installed) {
    if (ack.index > log.last()) {
      return;
    }
    (void)peer.acknowledge(MUTANT(snapshot_index_off) ? ack.index.next() : ack.index);
    peer.become_probe();
    replication_due = true;
    maybe_send_timeout_now();
    return maybe_commit();
  }
  // Ignore duplicate responses, which a resent chunk causes.
  if (ack.index == peer.snapshot_index && ack.offset != peer.snapshot_offset) {
    if (peer.chunk_sent_at <= now) {
      note_chunk_time(peer, now - peer.chunk_sent_at);
    }
    peer.chunk_sent_at = Instant::never();
    peer.snapshot_offset = ack.offset;
    peer.is_paused = false;
    replication_due = true;
  }
}

// ---- follower -----------------------------------------------------------------------------------

void Node::Core::on_snapshot(NodeId from, SnapshotChunk& chunk) {
  const SnapshotMeta& meta = chunk.snapshot;
  if (meta.index.none() || meta.term.none() || meta.term > term || !is_well_formed(meta.config) ||
      (incoming_snapshot != nullptr && incoming_snapshot->is_installing)) {
    return;
  }
  if (diverged) {
    return;
  }
  if (contradicts_committed(meta.index, meta.term)) {
    return distrust_leader(from);
  }
  if (meta.index <= std::min(commit, log.durable())) {
    return answer_snapshot(meta, 0, true);
  }
  if (meta.index <= commit_reported && !has_hole_ahead(meta.index)) {
    // Some entries that the snapshot covers are damaged or not yet durable in this replica's log,
    // but its state machine has already applied them, or soon will. Decline the leader's snapshot:
    // the replica can take a snapshot of its own to replace those entries.
    return on_snapshot_failed(meta);
  }
  if (incoming_snapshot == nullptr || incoming_snapshot->snapshot != meta) {
    if (chunk.offset != 0) {
      return answer_snapshot(meta, 0, false);
    }
    incoming_snapshot = std::make_unique<IncomingSnapshot>();
    incoming_snapshot->snapshot = meta;
  }
  if (incoming_snapshot->writing) {
    return;
  }
  if (chunk.offset != incoming_snapshot->offset) {
    return answer_snapshot(meta, incoming_snapshot->offset, false);
  }
  incoming_snapshot->writing = true;
  incoming_snapshot->is_installing = chunk.last;
  output().snapshot_writes.push_back(std::move(chunk));
}

// Returns true if an unreadable range of entries (a hole) begins after `applied` and at or before
// `last`. The state machine is stuck before such a hole. If the peers have compacted those entries,
// only installing their snapshot gets it past the hole.
bool Node::Core::has_hole_ahead(Index last) const {
  return std::ranges::any_of(
      log.holes(), [&](const LogHole& hole) { return hole.first > applied && hole.first <= last; });
}

void Node::Core::answer_snapshot(const SnapshotMeta& meta, uint64_t offset, bool done) {
  if (known_leader().none() || known_leader() == options.id) {
    return;
  }
  send(make_message(
      known_leader(),
      SnapshotAnswer{
          .index = meta.index, .offset = offset, .installed = done, .suspect = suspect}));
}

void Node::Core::on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next) {
  if (incoming_snapshot == nullptr || incoming_snapshot->snapshot != meta ||
      incoming_snapshot->is_installing) {
    return;
  }
  incoming_snapshot->writing = false;
  incoming_snapshot->offset = offset_next;
  answer_snapshot(meta, offset_next, false);
}

void Node::Core::on_snapshot_installed(const SnapshotMeta& meta) {
  ASSERT(incoming_snapshot != nullptr && incoming_snapshot->is_installing &&
         incoming_snapshot->snapshot == meta);
  ASSERT(meta.index > applied, "an installed snapshot must be ahead of the applied index");
  incoming_snapshot.reset();
  if (log.term_at(meta.index) == meta.term) {
    log.compact(meta.index);  // the later entries are still valid
    configs.rebase(meta.index, meta.config);
  } else {
    log.reset(meta.index, meta.term);
    configs.reset(meta.index, meta.config);
  }
  commit = std::max(commit, meta.index);
  applied = std::max(applied, meta.index);
  commit_reported = std::max(commit_reported, meta.index);
  if (auto* follower = std::get_if<Follower>(&role)) {
    follower->matched = std::max(follower->matched, meta.index);
  }
  on_config_changed();
  maybe_clear_suspect();
  answer_snapshot(meta, 0, true);
}

void Node::Core::on_snapshot_failed(const SnapshotMeta& meta) {
  if (incoming_snapshot != nullptr && incoming_snapshot->snapshot == meta) {
    incoming_snapshot.reset();
  }
  if (known_leader().none() || known_leader() == options.id) {
    return;
  }
  send(make_message(known_leader(),
                    SnapshotAnswer{.index = meta.index, .failed = true, .suspect = suspect}));
}

// Abandons a partial snapshot if the log has caught up with it. This happens when a new leader
// sends entries instead; the remaining chunks will never arrive.
void Node::Core::drop_obsolete_snapshot() {
  if (incoming_snapshot != nullptr && !incoming_snapshot->is_installing &&
      incoming_snapshot->snapshot.index <= std::min(commit, log.durable())) {
    incoming_snapshot.reset();
  }
}

void Node::Core::on_compacted(const SnapshotMeta& meta) {
  ASSERT(meta.index <= std::max(applied, commit_reported), "only applied entries may be compacted");
  if (meta.index <= log.base()) {
    return;
  }
  if (std::holds_alternative<Leader>(role)) {
    release_uncommitted_bytes(meta.index);
  }
  log.compact(meta.index);
  configs.compact(meta.index);
}

// ---- descriptions and invariants ----------------------------------------------------------------

// Renders a replica for transcripts, logs and the dashboard: one line for the replica, and one for
// each peer of a leader.

std::string Node::Core::describe_self() const {
  std::string text =
      str_format("{}: {} term {}", to_text(options.id), name_of(role), to_text(term));
  if (!vote.none()) {
    text += " vote " + to_text(vote);
  }
  if (std::holds_alternative<Follower>(role) && !known_leader().none()) {
    text += " leader " + to_text(known_leader());
  }
  text += str_format(" log {}..{} term {} durable {} commit {} applied {}", to_text(log.base()),
                     to_text(log.last()), to_text(log.last_term()), to_text(log.durable()),
                     to_text(commit), to_text(applied));
  for (const LogHole& hole : log.holes()) {
    text += render(hole);
  }
  if (suspect) {
    text += " suspect";
  }
  if (is_campaign_disabled) {
    text += " retired";
  }
  if (is_quiet()) {
    text += " quiet";
  }
  if (incoming_snapshot != nullptr) {
    text += " receiving";
  }
  text += " " + render(configs.newest());
  return text;
}

std::string Node::describe() const {
  std::string text = core_->describe_self();
  if (const auto* leader = std::get_if<Leader>(&core_->role)) {
    if (!leader->transfer.target.none()) {
      text += " transfer to " + to_text(leader->transfer.target);
    }
    for (const Progress& peer : leader->peers) {
      text += render(peer);
    }
  }
  return text;
}

// ---- invariants ---------------------------------------------------------------------------------

// These invariants are checked after each step in tests and in the simulator. Properties over time
// (terms, votes, committed entries) are asserted where the state changes. Properties across
// replicas (one leader per term, log matching) are checked by the simulator.

namespace {

void check_peer(const Progress& peer, const Log& log) {
  ASSERT(peer.match < peer.next, "a follower's next index must be above its match index");
  ASSERT(peer.next <= log.last().next() && peer.match <= log.last());
  ASSERT(peer.state == ProgressState::kReplicate || peer.inflight.messages() == 0);
}

}  // namespace

void Node::Core::check_invariants() const {
  log.check_invariants();
  ASSERT(is_well_formed(configs.newest()));
  ASSERT(log.base() <= commit && commit <= log.last());
  ASSERT(applied <= commit && commit_reported <= commit);
  ASSERT(configs.newest_index() <= log.last());
  ASSERT(log.last_term() <= term || log.base() == log.last(),
         "the last entry's term must not exceed the current term");
  if (const auto* leader = std::get_if<Leader>(&role)) {
    ASSERT(log.holes().empty() && !suspect, "a replica that may have lost entries must not lead");
    ASSERT(log.term_at(leader->term_first_index) == term || leader->term_first_index <= log.base());
    ASSERT(log.last_term() == term);
    ASSERT(!leader->quiet || commit == log.last());
    for (const Progress& peer : leader->peers) {
      check_peer(peer, log);
    }
  }
  if (const auto* follower = std::get_if<Follower>(&role)) {
    ASSERT(follower->matched <= log.last());
    ASSERT(!follower->quiet || commit == log.last());
  }
  if (const auto* candidate = std::get_if<Candidate>(&role); candidate && candidate->is_real_vote) {
    ASSERT(vote == options.id, "a candidate must have voted for itself");
  }
}

void Node::check_invariants() const { core_->check_invariants(); }

}  // namespace quorate::raft
