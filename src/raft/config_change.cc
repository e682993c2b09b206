// SPDX-License-Identifier: Apache-2.0
#include "raft/config_change.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/limits.h"

namespace quorate::raft {
namespace {

void insert(std::vector<NodeId>& sorted, NodeId node) {
  const auto at = std::lower_bound(sorted.begin(), sorted.end(), node);
  if (at == sorted.end() || *at != node) {
    sorted.insert(at, node);
  }
}

void erase(std::vector<NodeId>& sorted, NodeId node) { std::erase(sorted, node); }

std::vector<NodeId> intersection(const std::vector<NodeId>& a, const std::vector<NodeId>& b) {
  std::vector<NodeId> intersection_nodes;
  std::set_intersection(a.begin(), a.end(), b.begin(), b.end(),
                        std::back_inserter(intersection_nodes));
  return intersection_nodes;
}

std::vector<NodeId> set_union_of(const std::vector<NodeId>& a, const std::vector<NodeId>& b) {
  std::vector<NodeId> union_nodes;
  std::set_union(a.begin(), a.end(), b.begin(), b.end(), std::back_inserter(union_nodes));
  return union_nodes;
}

size_t symmetric_difference_size(const std::vector<NodeId>& a, const std::vector<NodeId>& b) {
  std::vector<NodeId> difference_nodes;
  std::set_symmetric_difference(a.begin(), a.end(), b.begin(), b.end(),
                                std::back_inserter(difference_nodes));
  return difference_nodes.size();
}

bool sorted_distinct(const std::vector<NodeId>& nodes) {
  return std::adjacent_find(nodes.begin(), nodes.end(),
                            [](NodeId a, NodeId b) { return a >= b; }) == nodes.end() &&
         (nodes.empty() || !nodes.front().none());
}

// Ends a joint configuration. Voters that the change demoted had to keep voting during the joint
// phase, so they become learners only now.
Result<Config> leave_joint(const Config& config) {
  if (!config.joint()) {
    return Status(Code::kPreconditionFailed, "the configuration is not joint");
  }
  Config next = config;
  next.outgoing.clear();
  for (const NodeId node : next.learners_next) {
    insert(next.learners, node);
  }
  next.learners_next.clear();
  return next;
}

Status add_voter(Config& next, const MemberChange& change) {
  if (contains(next.voters, change.node)) {
    return Status(Code::kAlreadyExists, "the node is already a voter");
  }
  insert(next.voters, change.node);
  erase(next.learners, change.node);
  return Status::success();
}

Status add_learner(Config& next, const MemberChange& change) {
  if (contains(next.learners, change.node)) {
    return Status(Code::kAlreadyExists, "the node is already a learner");
  }
  erase(next.voters, change.node);
  insert(next.learners, change.node);
  return Status::success();
}

Status remove(Config& next, const MemberChange& change) {
  if (!contains(next.voters, change.node) && !contains(next.learners, change.node)) {
    return Status(Code::kNotFound, "the node is not a member");
  }
  erase(next.voters, change.node);
  erase(next.learners, change.node);
  return Status::success();
}

Status apply_member_change(Config& next, const MemberChange& change) {
  if (change.node.none()) {
    return Status(Code::kInvalidArgument, "a change must name a node");
  }
  switch (change.kind) {
    case ChangeKind::kAddVoter: return add_voter(next, change);
    case ChangeKind::kAddLearner: return add_learner(next, change);
    case ChangeKind::kRemove: return remove(next, change);
  }
  return Status(Code::kInvalidArgument, "unknown kind of change");
}

// The limit on the number of changes is just enough to replace every replica, with one addition and
// one removal each. A node may appear only once, so that the order of the changes does not matter.
Status check_changes(const ConfigChange& change) {
  if (change.changes.size() > 2 * limits::kReplicasMax) {
    return Status(Code::kTooLarge, "too many changes at once");
  }
  for (size_t i = 0; i < change.changes.size(); ++i) {
    for (size_t j = 0; j < i; ++j) {
      if (change.changes[i].node == change.changes[j].node) {
        return Status(Code::kInvalidArgument, "a membership change must not name a node twice");
      }
    }
  }
  return Status::success();
}

Status check_result(const Config& next) {
  if (next.voters.empty()) {
    return Status(Code::kInvalidArgument, "a group must have at least one voter");
  }
  if (!is_well_formed(next)) {
    return Status(Code::kTooLarge, "too many replicas");
  }
  return Status::success();
}

// Turns `next` into a joint configuration. All voters of `old` keep voting until the joint phase
// ends, even those that are being demoted to learners.
void make_joint(const Config& old, Config& next) {
  next.outgoing = old.voters;
  next.learners_next = intersection(next.learners, old.voters);
  for (const NodeId node : next.learners_next) {
    erase(next.learners, node);
  }
}

// ---- bytes: docs/formats/raft.md ----------------------------------------------------------------

void encode_nodes(const std::vector<NodeId>& nodes, Writer& out) {
  out.varint(nodes.size());
  for (const NodeId node : nodes) {
    out.id(node);
  }
}

std::vector<NodeId> decode_nodes(Reader& in) {
  std::vector<NodeId> nodes;
  const uint64_t count = in.count(1);
  if (count > limits::kNodesMax) {
    in.fail();
    return nodes;
  }
  for (uint64_t i = 0; i < count; ++i) {
    nodes.push_back(in.id<NodeId>());
  }
  return nodes;
}

ConfigChange read_change(Reader& in) {
  ConfigChange change;
  change.joint = in.boolean();
  // Each encoded change takes at least two bytes, which limits how large a valid count can be.
  const uint64_t count = in.count(2);
  if (count > 2 * limits::kReplicasMax) {
    in.fail();
    return change;
  }
  for (uint64_t i = 0; i < count; ++i) {
    const uint8_t kind = in.u8();
    if (kind < static_cast<uint8_t>(ChangeKind::kAddVoter) ||
        kind > static_cast<uint8_t>(ChangeKind::kRemove)) {
      in.fail();
    }
    const auto node = in.id<NodeId>();
    change.changes.push_back({static_cast<ChangeKind>(kind), node});
  }
  return change;
}

}  // namespace

bool contains(const std::vector<NodeId>& sorted, NodeId node) {
  return std::ranges::contains(sorted, node);
}

bool is_voter(const Config& config, NodeId node) {
  return contains(config.voters, node) || contains(config.outgoing, node);
}

bool is_member(const Config& config, NodeId node) {
  return is_voter(config, node) || contains(config.learners, node);
}

std::vector<NodeId> members(const Config& config) {
  return set_union_of(set_union_of(config.voters, config.outgoing), config.learners);
}

bool is_well_formed(const Config& config) {
  for (const std::vector<NodeId>* nodes :
       {&config.voters, &config.outgoing, &config.learners, &config.learners_next}) {
    // Learners have a higher limit, because every node of the cluster is a member of the meta
    // group, and those that do not vote are learners.
    const size_t max = nodes == &config.learners ? limits::kNodesMax : limits::kReplicasMax;
    if (nodes->size() > max || !sorted_distinct(*nodes)) {
      return false;
    }
  }
  const auto is_voting = [&config](NodeId node) { return is_voter(config, node); };
  return std::ranges::none_of(config.learners, is_voting) &&
         std::includes(config.outgoing.begin(), config.outgoing.end(), config.learners_next.begin(),
                       config.learners_next.end());
}

Result<Config> apply_change(const Config& config, const ConfigChange& change) {
  // An empty change means "leave the joint configuration".
  if (change.changes.empty()) {
    return leave_joint(config);
  }
  if (config.joint()) {
    return Status(Code::kPreconditionFailed, "another membership change is in progress");
  }
  RETURN_IF_ERROR(check_changes(change));
  Config next = config;
  for (const MemberChange& member_change : change.changes) {
    RETURN_IF_ERROR(apply_member_change(next, member_change));
  }
  // If at most one voter is added or removed, every old majority overlaps every new majority. A
  // larger change needs a joint configuration, which requires both majorities.
  const bool joint = change.joint || symmetric_difference_size(config.voters, next.voters) > 1;
  const Status status = check_result(next);
  if (!status.ok()) {
    return status;
  }
  if (joint) {
    make_joint(config, next);
    ASSERT(is_well_formed(next), "joining two valid configurations must give a valid one");
  }
  return next;
}

void encode(const Config& config, Writer& out) {
  encode_nodes(config.voters, out);
  encode_nodes(config.outgoing, out);
  encode_nodes(config.learners, out);
  encode_nodes(config.learners_next, out);
}

Config decode_config(Reader& in) {
  Config config;
  config.voters = decode_nodes(in);
  config.outgoing = decode_nodes(in);
  config.learners = decode_nodes(in);
  config.learners_next = decode_nodes(in);
  if (!is_well_formed(config)) {
    in.fail();
    return {};
  }
  return config;
}

std::string encode(const ConfigChange& change) {
  std::string bytes;
  Writer out(bytes);
  out.boolean(change.joint);
  out.varint(change.changes.size());
  for (const MemberChange& member_change : change.changes) {
    out.u8(static_cast<uint8_t>(member_change.kind));
    out.id(member_change.node);
  }
  return bytes;
}

std::string encode(const ConfigChange& change, const Config& result) {
  std::string bytes = encode(change);
  Writer out(bytes);
  encode(result, out);
  return bytes;
}

Result<ConfigChange> decode_config_change(std::string_view bytes) {
  Reader in(bytes);
  const ConfigChange change = read_change(in);
  if (in.remaining() > 0) {
    // In the payload, the change is followed by the resulting configuration. That part is decoded
    // here only to validate it; decode_config_result() returns it.
    (void)decode_config(in);
  }
  if (!in.done()) {
    return Status(Code::kCorrupted, "cannot decode the configuration change");
  }
  return change;
}

std::optional<Config> decode_config_result(std::string_view bytes) {
  Reader in(bytes);
  (void)read_change(in);
  if (in.remaining() == 0) {
    return std::nullopt;
  }
  Config config = decode_config(in);
  if (!in.done()) {
    return std::nullopt;
  }
  return config;
}

ConfigHistory::ConfigHistory(Index base, Config config) { reset(base, std::move(config)); }

void ConfigHistory::reset(Index base, Config config) {
  entries_.clear();
  entries_.push_back(ConfigEntry{base, {}, std::move(config), true});
}

// Recomputes the configurations in entries_ from position `first` on, by applying each change to
// the configuration before it. An invalid change leaves the configuration as it was. An element is
// skipped if its log entry contained the resulting configuration (`is_config_from_entry`).
void ConfigHistory::replay(size_t first) {
  ASSERT(first > 0 && first <= entries_.size());
  for (size_t i = first; i < entries_.size(); ++i) {
    if (entries_[i].is_config_from_entry) {
      continue;
    }
    Result<Config> next = apply_change(entries_[i - 1].config, entries_[i].change);
    if (next.ok()) {
      entries_[i].config = *std::move(next);
    } else {
      entries_[i].config = entries_[i - 1].config;
    }
  }
}

void ConfigHistory::add(const Entry& entry) {
  ASSERT(entry.kind == EntryKind::kConfig && entry.index > entries_.front().index);
  Result<ConfigChange> change = decode_config_change(entry.payload.view());
  if (!change.ok()) {
    return;
  }
  const auto at = std::ranges::find_if(
      entries_, [&](const ConfigEntry& config_entry) { return config_entry.index >= entry.index; });
  // If the entry was lost on disk and has been fetched again from a peer, its configuration may
  // still be in the list.
  if (at != entries_.end() && at->index == entry.index) {
    return;
  }
  std::optional<Config> result = decode_config_result(entry.payload.view());
  const bool is_config_from_entry = result.has_value();
  const auto added =
      entries_.insert(at, ConfigEntry{entry.index, *std::move(change),
                                      std::move(result).value_or(Config()), is_config_from_entry});
  replay(static_cast<size_t>(added - entries_.begin()));
}

bool ConfigHistory::truncate(Index last) {
  const size_t old_size = entries_.size();
  while (entries_.size() > 1 && entries_.back().index > last) {
    entries_.pop_back();
  }
  return entries_.size() != old_size;
}

void ConfigHistory::compact(Index base) {
  // Keep the newest configuration at or before `base`, because it is the snapshot's configuration.
  size_t first_kept = 0;
  while (first_kept + 1 < entries_.size() && entries_[first_kept + 1].index <= base) {
    ++first_kept;
  }
  entries_.erase(entries_.begin(), entries_.begin() + static_cast<std::ptrdiff_t>(first_kept));
}

void ConfigHistory::rebase(Index base, Config config) {
  compact(base);
  entries_.front() = ConfigEntry{base, {}, std::move(config), true};
  if (entries_.size() > 1) {
    replay(1);
  }
}

const Config& ConfigHistory::at(Index index) const {
  size_t i = entries_.size() - 1;
  while (i > 0 && entries_[i].index > index) {
    --i;
  }
  return entries_[i].config;
}

}  // namespace quorate::raft
