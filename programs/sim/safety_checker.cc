// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/safety_checker.h"

#include <algorithm>

#include "base/format.h"
#include "base/hash.h"
#include "rpc/frame.h"

namespace quorate::sim {
namespace {

std::string replica_label(NodeId id, GroupId group) {
  return str_format("node {} group {}: ", id, group);
}

bool is_vote_or_ack(const Buffer& bytes) {
  const auto kind = bytes.empty() ? uint8_t{0} : static_cast<uint8_t>(bytes.view().front());
  return kind == raft::VoteAnswer::kKind || kind == raft::AppendAnswer::kKind;
}

}  // namespace

std::string RaftPromises::record(NodeId from, NodeId to, std::string_view frame) {
  rpc::FrameReader reader(Buffer::copy(frame));
  rpc::FrameItem item;
  while (reader.next(item)) {
    if (item.kind != rpc::ItemKind::kRaft || !is_vote_or_ack(item.bytes)) {
      continue;
    }
    Result<raft::Message> message = raft::decode_message(item.bytes);
    if (message.ok()) {
      message->to = to;
      const std::string broken_promise = record(from, item.group, *message);
      if (!broken_promise.empty()) {
        return broken_promise;
      }
    }
  }
  return "";
}

std::string RaftPromises::record(NodeId from, GroupId group, const raft::Message& message) {
  const auto* const vote = message.as<raft::VoteAnswer>();
  const auto* const ack = message.as<raft::AppendAnswer>();
  if ((vote == nullptr || vote->refused) && (ack == nullptr || ack->refused)) {
    return "";
  }
  VoteAndAck& promise = promises_[{from, group}];
  if (vote != nullptr) {
    if (message.term == promise.vote_term && message.to != promise.candidate) {
      return str_format("{}votes for node {} in term {}, but already voted for node {}",
                        replica_label(from, group), message.to, message.term, promise.candidate);
    }
    if (message.term > promise.vote_term) {
      promise.vote_term = message.term;
      promise.candidate = message.to;
    }
    return "";
  }
  if (message.term > promise.ack_term) {
    promise.ack_term = message.term;
    promise.acked_index = ack->matched;
  } else if (message.term == promise.ack_term) {
    promise.acked_index = std::max(promise.acked_index, ack->matched);
  }
  return "";
}

std::string RaftPromises::check(NodeId id, GroupId group, const raft::Node& raft) const {
  const auto found = promises_.find({id, group});
  if (found == promises_.end()) {
    return "";
  }
  const VoteAndAck& promise = found->second;
  const bool voted = raft.term() == promise.vote_term && raft.vote() == promise.candidate;
  if (raft.term() < promise.vote_term || (raft.term() == promise.vote_term && !voted)) {
    return str_format("{}was restarted and has forgotten its vote in term {}",
                      replica_label(id, group), promise.vote_term);
  }
  if (raft.term() == promise.ack_term && raft.last_index() < promise.acked_index) {
    return str_format("{}was restarted and has entries only up to {}, but had acknowledged {}",
                      replica_label(id, group), raft.last_index(), promise.acked_index);
  }
  return "";
}

namespace {

// The number of state digests kept per group. A replica that lags further behind is compared only
// at the end of the simulation.
constexpr size_t kDigestsMax = 4096;
// Leader completeness is checked for at most this many of the newest committed entries.
constexpr uint64_t kLeaderCheckEntriesMax = 2000;

std::string text(Index index) { return std::to_string(index.value()); }
std::string text(Term term) { return std::to_string(term.value()); }

uint64_t hash_of(const raft::Entry& entry) {
  const uint64_t header_hash = mix64(entry.index.value() ^ mix64(entry.term.value())) ^
                               static_cast<uint64_t>(entry.timestamp.micros()) ^
                               static_cast<uint64_t>(entry.kind);
  return hash64(entry.payload.view(), header_hash) | 1;
}

const char* name_of(raft::Role role) {
  switch (role) {
    case raft::Role::kFollower: return "follower";
    case raft::Role::kPreCandidate: return "pre-candidate";
    case raft::Role::kCandidate: return "candidate";
    case raft::Role::kLeader: return "leader";
  }
  return "?";
}

}  // namespace

SafetyChecker::SafetyChecker(Cluster& cluster) : cluster_(cluster), world_(cluster.world()) {
  cluster_.network().set_tap([this](NodeId from, NodeId to, std::string_view frame) {
    std::string broken_promise;
    if (cluster_.is_alive(from)) {
      broken_promise = promises_.record(from, to, frame);
    }
    if (!broken_promise.empty()) {
      record_violation(from, broken_promise);
    }
  });
}

void SafetyChecker::observe(NodeId id) {
  node::Node* const node = cluster_.node(id);
  if (node == nullptr || !violation_.empty()) {
    return;
  }
  check_decodable(id, *node);
  const IncarnationId incarnation = cluster_.incarnation(id);
  if (observed_replicas_.size() <= id.value()) {
    observed_replicas_.resize(id.value() + 1);
  }
  std::vector<ObservedReplica>& replicas = observed_replicas_[id.value()];
  replicas.resize(cluster_.plan().groups + 1);
  for (uint32_t g = 0; g <= cluster_.plan().groups; ++g) {
    const node::Group* const group = node->group(GroupId(g));
    if (group == nullptr) {
      promises_.forget(id, GroupId(g));
      continue;
    }
    ObservedReplica& observed = replicas[g];
    const uint64_t replica_incarnation = cluster_.replica_incarnation(id, GroupId(g));
    if (observed.incarnation != incarnation ||
        observed.replica_incarnation != replica_incarnation) {
      observed = ObservedReplica{};
      observed.incarnation = incarnation;
      observed.replica_incarnation = replica_incarnation;
      check_new_replica(id, *group);
    }
    if (observed.change_count != group->raft().change_count() ||
        observed.applied != group->applied()) {
      observed.change_count = group->raft().change_count();
      group->raft().check_invariants();
      observe(id, *group, observed);
    }
  }
}

// A leader refuses a command that it cannot decode, which would hide the bug that has produced the
// command. A node that has run the newer release is exempt, because it may have been downgraded.
void SafetyChecker::check_decodable(NodeId id, const node::Node& node) {
  const auto& failures = node.background_failures().by_task;
  if (const auto found = failures.find("undecodable_command");
      found != failures.end() && !cluster_.has_run_newer_release(id)) {
    record_violation(id, str_format("node {}: {}", id, found->second.last_error.to_string()));
  }
}

// Checks that a restarted or newly created replica still remembers the vote that it cast, and still
// has the entries that it acknowledged.
void SafetyChecker::check_new_replica(NodeId id, const node::Group& group) {
  if (group.raft().is_suspect()) {
    promises_.forget(id, group.id());  // the replica knows that its disk was lost
  }
  const std::string broken_promise = promises_.check(id, group.id(), group.raft());
  if (!broken_promise.empty() && !cluster_.is_damaged(id)) {
    record_violation(id, broken_promise);
  }
}

void SafetyChecker::observe(NodeId id, const node::Group& group, ObservedReplica& observed) {
  const raft::Node& raft = group.raft();
  if (raft.term() < observed.term) {
    report_violation(id, group, "the term went back from " + text(observed.term));
  }
  if (raft.role() != observed.role || raft.term() != observed.term) {
    check_role(id, group, observed);
  }
  if (raft.has_holes() != observed.has_holes) {
    world_.count(observed.has_holes ? "hole_repaired" : "hole_found");
    observed.has_holes = raft.has_holes();
  }
  if (raft.is_quiet() != observed.is_quiescent) {
    world_.count(observed.is_quiescent ? "group_woken" : "group_quiet");
    observed.is_quiescent = raft.is_quiet();
  }
  const Term last_term = raft.term_at(raft.last_index());
  if (raft.last_index() != observed.last_index || last_term != observed.last_term) {
    observed.last_index = raft.last_index();
    observed.last_term = last_term;
    check_config(id, group, observed);
  }
  if (raft.commit() != observed.commit) {
    check_commit(id, group, observed);
  }
  if (group.applied() != observed.applied) {
    check_digest(id, group, observed);
  }
}

void SafetyChecker::check_role(NodeId id, const node::Group& group, ObservedReplica& observed) {
  const raft::Node& raft = group.raft();
  if (world_.tracing()) {
    world_.trace(id, str_format("group {} {} in term {}, last {}, commit {}", group.id(),
                                name_of(raft.role()), text(raft.term()), text(raft.last_index()),
                                text(raft.commit())));
  }
  const bool became_leader = raft.role() == raft::Role::kLeader &&
                             (observed.role != raft::Role::kLeader || observed.term != raft.term());
  observed.role = raft.role();
  observed.term = raft.term();
  if (!became_leader) {
    return;
  }
  GroupObservations& history = histories_[group.id()];
  if (!history.leaders.empty()) {
    world_.count("leader_change");
  }
  const auto [it, inserted] = history.leaders.emplace(raft.term(), id);
  if (!inserted && it->second != id) {
    report_violation(
        id, group,
        str_format("leads in term {}, and so did node {}", text(raft.term()), it->second));
  }
  check_leader_completeness(id, group, history);
  check_leases(id, group);
}

// No node may lead while the leader of an earlier term has a lease, because the old leader would
// still serve reads.
void SafetyChecker::check_leases(NodeId id, const node::Group& group) {
  for (const NodeId other : cluster_.ids()) {
    const node::Group* peer = nullptr;
    if (other != id && cluster_.is_alive(other)) {
      peer = cluster_.node(other)->group(group.id());
    }
    if (peer != nullptr && peer->raft().term() < group.raft().term() &&
        peer->raft().lease_read_index(cluster_.clock(other).monotonic_now()).has_value()) {
      report_violation(
          id, group,
          str_format("leads in term {} while the lease of node {} in term {} is still valid",
                     text(group.raft().term()), other, text(peer->raft().term())));
    }
  }
}

void SafetyChecker::check_leader_completeness(NodeId id, const node::Group& group,
                                              const GroupObservations& history) {
  const raft::Node& raft = group.raft();
  uint64_t last_committed_index = history.entries.empty() ? 0 : history.entries.size() - 1;
  while (last_committed_index > 0 &&
         history.entries[last_committed_index].commit_term >= raft.term()) {
    --last_committed_index;
  }
  if (raft.last_index().value() < last_committed_index) {
    report_violation(
        id, group,
        str_format("was elected with a log that ends at index {}, but index {} is committed",
                   text(raft.last_index()), last_committed_index));
    return;
  }
  const uint64_t first = std::max<uint64_t>({1, raft.first_index().value(),
                                             last_committed_index > kLeaderCheckEntriesMax
                                                 ? last_committed_index - kLeaderCheckEntriesMax
                                                 : 1});
  for (uint64_t i = first; i <= last_committed_index; ++i) {
    const Term committed_term = history.entries[i].term;
    if (!committed_term.none() && raft.term_at(Index(i)) != committed_term) {
      report_violation(
          id, group,
          str_format("was elected with entry {} of term {}, but that of term {} is committed", i,
                     text(raft.term_at(Index(i))), text(committed_term)));
      return;
    }
  }
}

void SafetyChecker::check_commit(NodeId id, const node::Group& group, ObservedReplica& observed) {
  const raft::Node& raft = group.raft();
  if (raft.commit() < observed.commit) {
    report_violation(id, group, "the commit index went back from " + text(observed.commit));
  }
  std::vector<CommittedEntry>& entries = histories_[group.id()].entries;
  const uint64_t last = raft.commit().value();
  if (entries.size() <= last) {
    entries.resize(last + 1);
  }
  const uint64_t first = std::max(observed.commit.next().value(), raft.first_index().value());
  for (uint64_t i = std::max<uint64_t>(first, 1); i <= last; ++i) {
    CommittedEntry& committed_entry = entries[i];
    const Term term = raft.term_at(Index(i));
    const raft::Entry* const entry = raft.entry_at(Index(i));
    const uint64_t hash = entry == nullptr ? 0 : hash_of(*entry);
    if (!committed_entry.term.none() && committed_entry.term != term) {
      report_violation(
          id, group,
          str_format("committed entry {} of term {}, but node {} committed that of term {}", i,
                     text(term), committed_entry.first_seen_node, text(committed_entry.term)));
      return;
    }
    if (committed_entry.hash != 0 && hash != 0 && committed_entry.hash != hash) {
      report_violation(
          id, group,
          str_format("entry {} differs from that of node {} although their terms are equal", i,
                     committed_entry.first_seen_node));
      return;
    }
    if (committed_entry.term.none()) {
      committed_entry.term = term;
      committed_entry.commit_term = raft.term();
      committed_entry.first_seen_node = id;
    }
    if (committed_entry.hash == 0) {
      committed_entry.hash = hash;
    }
  }
  observed.commit = raft.commit();
}

// Checks that the replica uses the newest membership configuration in its log, even an uncommitted
// one. Raft requires this so that any two majorities overlap. The rule is checked directly, because
// breaking it has visible effects only after a rare sequence of restarts and elections.
void SafetyChecker::check_config(NodeId id, const node::Group& group, ObservedReplica& observed) {
  const raft::Node& raft = group.raft();
  for (Index i = observed.last_index; i > observed.commit; i = Index(i.value() - 1)) {
    const raft::Entry* const entry = raft.entry_at(i);
    if (entry == nullptr || entry->kind != raft::EntryKind::kConfig) {
      continue;
    }
    if (raft.config_index() < i) {
      report_violation(
          id, group,
          str_format("uses the configuration of entry {}, but its log has a newer one at {}",
                     text(raft.config_index()), text(i)));
    }
    return;
  }
}

void SafetyChecker::check_digest(NodeId id, const node::Group& group, ObservedReplica& observed) {
  if (observed.applied > group.applied()) {
    report_violation(id, group, "the applied index went back from " + text(observed.applied));
  }
  observed.applied = group.applied();
  if (group.state().is_halted() && !cluster_.has_run_newer_release(id)) {
    report_violation(id, group, "is halted, although this node never ran a newer release");
  }
  if (group.state().is_halted()) {
    return;  // a halted replica may lack a snapshot that a newer release wrote
  }
  if (!group.state().is_between_entries()) {
    return;
  }
  const auto compare = [&](std::map<Index, uint64_t>& values, uint64_t value, const char* what) {
    if (values.emplace(group.applied(), value).first->second != value) {
      report_violation(id, group,
                       str_format("has {} that differs from a peer's at applied index {}", what,
                                  text(group.applied())));
    }
    if (values.size() > kDigestsMax) {
      values.erase(values.begin());
    }
  };
  GroupObservations& history = histories_[group.id()];
  compare(history.digests, group.machine().digest(), "a state digest");
  if (const std::optional<uint64_t> steps = group.machine().steps_of(group.applied())) {
    compare(history.work_steps_by_index, *steps, "a step count");
  }
}

std::string SafetyChecker::describe_replicas(GroupId id) const {
  std::string description;
  for (const NodeId peer : cluster_.ids()) {
    const node::Node* const node = cluster_.node(peer);
    const node::Group* const group = node == nullptr ? nullptr : node->group(id);
    if (group != nullptr) {
      description += "; " + group->raft().describe();
    }
  }
  return description;
}

std::string SafetyChecker::find_divergence() {
  for (uint32_t g = 0; g <= cluster_.plan().groups; ++g) {
    const GroupId id(g);
    const NodeId leader = cluster_.leader_of(id);
    if (leader.none()) {
      return str_format("group {} has no leader{}", g, describe_replicas(id));
    }
    const node::Group& leader_group = *cluster_.node(leader)->group(id);
    const raft::Config& config = leader_group.raft().config();
    if (config.joint()) {
      return str_format("group {} is still in joint consensus", g);
    }
    if (std::count(config.voters.begin(), config.voters.end(), leader) == 0) {
      return str_format("group {} has a leader that is not a voter", g);
    }
    for (const NodeId peer : cluster_.ids()) {
      const bool member = std::count(config.voters.begin(), config.voters.end(), peer) +
                              std::count(config.learners.begin(), config.learners.end(), peer) >
                          0;
      if (!member || cluster_.refused_to_start(peer)) {
        continue;
      }
      node::Node* const node = cluster_.node(peer);
      const node::Group* const group = node == nullptr ? nullptr : node->group(id);
      const std::string label = str_format("node {} group {}", peer, g);
      if (group == nullptr) {
        return label + " is not running";
      }
      if (group->applied() != leader_group.raft().last_index() || group->raft().has_holes()) {
        return str_format("{} applied {} of {}{}{}", label, text(group->applied()),
                          text(leader_group.raft().last_index()),
                          group->raft().has_holes() ? ", with lost entries" : "",
                          describe_replicas(id));
      }
      if (group->machine().digest() != leader_group.machine().digest()) {
        return label + " has a state digest that differs from its leader's";
      }
    }
  }
  if (cluster_.plan().automatic_placement == 0) {
    return "";
  }
  return cluster_.find_placement_problem();
}

uint64_t SafetyChecker::committed_entries() const {
  uint64_t sum = 0;
  for (const auto& [group, history] : histories_) {
    if (!history.entries.empty()) {
      sum += history.entries.size() - 1;
    }
  }
  return sum;
}

void SafetyChecker::report_violation(NodeId id, const node::Group& group, const std::string& what) {
  record_violation(id, str_format("node {} group {}: {}", id, group.id(), what));
}

void SafetyChecker::record_violation(NodeId id, const std::string& what) {
  if (violation_.empty()) {
    violation_ = what;
    world_.trace(id, "BREACH " + violation_);
    world_.stop();
  }
}

}  // namespace quorate::sim
