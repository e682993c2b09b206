// SPDX-License-Identifier: Apache-2.0
// The data of the meta group: nodes, groups and the location of their replicas, named objects,
// users.
//
// Each group has four placement fields. Rebalancing makes `reported` equal to `desired_voters`.
//   initial_members   the founding members: the configuration at index 0 of its log
//   desired_voters    the nodes that should have its replicas; computed by placement.h
//   reported          the nodes that have its replicas, as last reported by the group's leader
//   preferred_leader  the node that should lead the group, so that leaders and load are spread
#pragma once

#include <array>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "state/machine.h"
#include "verb/rules.h"

namespace quorate::meta {

inline constexpr GroupId kMetaGroup{};

// A node goes through joining -> active -> draining -> removed; draining may go back to active. Its
// id is never reused. A removed node stays in the map for a long time, so that it can be told of
// its removal if it connects again.
enum class NodeState : uint8_t {
  kJoining = 1,   // a learner of the meta group; gets data replicas after ActivateNode
  kActive = 2,    // has its share of replicas
  kDraining = 3,  // its replicas move away; it still receives the meta group's log
  kRemoved = 4,   // no longer a member
};

enum class PrincipalKind : uint8_t { kUser = 1, kToken = 2 };

// Bits of Grant::rights.
inline constexpr uint8_t kRightRead = 1;
inline constexpr uint8_t kRightWrite = 2;
inline constexpr uint8_t kRightAdmin = 4;
inline constexpr uint8_t kRightsAll = kRightRead | kRightWrite | kRightAdmin;

struct Addresses {
  std::string raft;  // host:port of the node-to-node protocol; required
  std::string http;
  std::string resp;

  bool operator==(const Addresses&) const = default;
  static void fields(auto& self, auto& io) {
    io("raft", self.raft);
    io("http", self.http);
    io("resp", self.resp);
  }
};

// The location of a node. Nodes in the same zone, or on the same host in that zone, may fail
// together, so a group's replicas are spread over different ones. An empty string means unknown.
struct NodeLocation {
  std::string zone = {};
  std::string host = {};

  auto operator<=>(const NodeLocation&) const = default;
  static void fields(auto& self, auto& io) {
    io("zone", self.zone);
    io("host", self.host);
  }
};

inline constexpr uint32_t kWeightDefault = 100;
inline constexpr uint32_t kWeightMax = 10'000;

struct Node {
  NodeId id;
  Addresses addresses;
  NodeLocation location;
  uint32_t weight = kWeightDefault;  // the node's relative share of replicas and leaders; 0: none
  NodeState state = NodeState::kJoining;
  // The meta group's leader has had no heartbeat from the node for a long time.
  bool dead = false;
  // The node is draining, and is removed once its replicas have moved.
  bool remove_after_drain = false;
  // The node is draining because it was dead for too long; it becomes active again if it returns.
  bool evicted = false;
  NodeId replaces;  // the node whose replicas this one takes over when it becomes active
  Stamp changed_at;

  bool operator==(const Node&) const = default;
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("addresses", self.addresses);
    io("site", self.location);
    io("weight", self.weight);
    io("state", self.state);
    io("dead", self.dead);
    io("leaving", self.remove_after_drain);
    io("evicted", self.evicted);
    io("replaces", self.replaces);
    io("changed_at", self.changed_at);
  }
};

// A group's Raft membership, as its leader knows it. Each list is sorted by node id.
struct Members {
  std::vector<NodeId> voters;
  std::vector<NodeId> outgoing;  // the old voters during joint consensus; otherwise empty
  std::vector<NodeId> learners;

  bool operator==(const Members&) const = default;
  static void fields(auto& self, auto& io) {
    io("voters", self.voters);
    io("outgoing", self.outgoing);
    io("learners", self.learners);
  }
};

// Each group's leader reports its term and Raft membership to the meta group. This is the last such
// report. The term is zero if there has been none yet.
struct ReportedMembership {
  Term term;  // the term of the newest leader that has reported
  NodeId leader;
  // The log index of the Raft configuration in `members`. A new report from a leader replaces
  // `members` only if its configuration has a larger index.
  Index config_index;
  Members members;

  bool operator==(const ReportedMembership&) const = default;
  static void fields(auto& self, auto& io) {
    io("term", self.term);
    io("leader", self.leader);
    io("config_index", self.config_index);
    io("members", self.members);
  }
};

// The last report of a group's leader on what the group holds.
struct GroupUse {
  bool has_keyspace = false;  // see State::keyspace_count()
  NodeId volatile_leader;     // the leader, if it has volatile keys

  bool operator==(const GroupUse&) const = default;
  static void fields(auto& self, auto& io) {
    io("has_keyspace", self.has_keyspace);
    io("volatile_leader", self.volatile_leader);
  }
};

// The inputs to the choice of a group's preferred leader, in addition to its voters.
struct LeaderRule {
  GroupUse use;
  NodeId pinned;  // the operator's choice

  bool operator==(const LeaderRule&) const = default;
  static void fields(auto& self, auto& io) {
    io("use", self.use);
    io("pinned", self.pinned);
  }
};

struct Group {
  GroupId id;
  uint32_t slot_begin = 0;  // owns the hash slots [begin, end); the meta group owns none
  uint32_t slot_end = 0;
  std::vector<NodeId> initial_members;  // the members with which the group was founded; sorted
  std::vector<NodeId> desired_voters;   // the nodes that should be its voters; sorted
  std::vector<NodeId> learners;         // the wanted learners; in the meta group, all non-voters
  NodeId preferred_leader;              // the node that should lead it; zero: no preference
  uint64_t epoch = 0;                   // grows when wanted, learners or preferred change
  ReportedMembership reported;
  LeaderRule leader_rule;  // not in fields(), whose encoding is frozen; see State::encode_header()
  // Zero, unless load has moved the preferred leader (MoveLeaders). It is then the node that would
  // lead if only the number of leaders counted. It is not in fields() either.
  NodeId leader_by_count = {};

  bool operator==(const Group&) const = default;
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("slot_begin", self.slot_begin);
    io("slot_end", self.slot_end);
    io("birth", self.initial_members);
    io("wanted", self.desired_voters);
    io("learners", self.learners);
    io("preferred", self.preferred_leader);
    io("epoch", self.epoch);
    io("reported", self.reported);
  }
};

struct Settings {
  uint64_t cluster_id = 0;       // zero: not bootstrapped
  uint32_t replication = 3;      // a group has this many replicas, or as many as there are nodes
  uint32_t meta_voters_max = 5;  // further nodes are learners of the meta group
  // Chosen at random by the founding node. It tells clusters apart even if they have the same
  // cluster_id, which is a setting with a fixed default.
  uint64_t cluster_nonce = 0;
  std::vector<std::string> leader_zones = {};  // preferred zones for leaders, best first

  bool operator==(const Settings&) const = default;
  static void fields(auto& self, auto& io) {
    io("cluster_id", self.cluster_id);
    io("replication", self.replication);
    io("meta_voters_max", self.meta_voters_max);
    io("identity", self.cluster_nonce);
    io("leader_zones", self.leader_zones);
  }
};

// The cluster map: everything that routing and placement need. Each node reads it from its own
// replica of the meta group, so its copy may lag slightly.
struct ClusterMap {
  Settings settings;
  uint64_t generation = 0;    // grows with each change of the meta group's state
  NodeId max_pruned_node_id;  // the highest id of the removed nodes that were dropped from `nodes`
  std::vector<Node> nodes;    // sorted by id
  std::vector<Group> groups;  // position = id; the meta group is the first

  [[nodiscard]] const Node* node(NodeId id) const;
  [[nodiscard]] Node* node(NodeId id);
  [[nodiscard]] const Group* group(GroupId id) const;
  [[nodiscard]] Group* group(GroupId id);
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const;

  bool operator==(const ClusterMap&) const = default;
  static void fields(auto& self, auto& io) {
    io("settings", self.settings);
    io("generation", self.generation);
    io("ids_spent", self.max_pruned_node_id);
    io("nodes", self.nodes);
    io("groups", self.groups);
  }
};

// A named object: a keyspace, a lock domain, a queue, a cache region, a stream job.
struct CatalogObject {
  ServiceId kind = {};
  std::string name;
  uint64_t id = 0;                  // never reused
  std::vector<GroupId> partitions;  // the group of each partition, in order
  std::string options;              // in the service's own encoding
  Stamp created_at;

  bool operator==(const CatalogObject&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
    io("id", self.id);
    io("partitions", self.partitions);
    io("options", self.options);
    io("created_at", self.created_at);
  }
};

struct Grant {
  ServiceId service = ServiceId::kNode;  // kNode: every service
  std::string prefix;                    // the grant covers names with this prefix; empty: all
  uint8_t rights = 0;
  std::string scope = {};  // the name of an object such as a keyspace; "*": all; empty: the default
  uint8_t denied_categories = 0;  // request categories that are forbidden; see Caller::Grant

  bool operator==(const Grant&) const = default;
  static void fields(auto& self, auto& io) {
    io("service", self.service);
    io("prefix", self.prefix);
    io("rights", self.rights);
    io("scope", self.scope);
    io("denied", self.denied_categories);
  }
};

// A user or a token, with its permissions. Only a hash of the secret is stored.
struct Principal {
  PrincipalKind kind = PrincipalKind::kUser;
  std::string name;
  std::string hash;
  std::vector<Grant> grants;
  Stamp expires_at = Stamp::never();

  bool operator==(const Principal&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
    io("hash", self.hash);
    io("grants", self.grants);
    io("expires_at", self.expires_at);
  }
};

// Returns true if the node is a voter, an outgoing voter or a learner.
[[nodiscard]] bool is_member(const Members& members, NodeId node);
[[nodiscard]] bool contains(const std::vector<NodeId>& nodes, NodeId node);
[[nodiscard]] std::string_view name_of(NodeState state);
[[nodiscard]] std::string_view name_of(ServiceId service);

}  // namespace quorate::meta

// The names of the enumerations' values, indexed by value. An empty name marks a number that is not
// a valid value.
namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<meta::NodeState> = {
    "", "joining", "active", "draining", "removed"};
template <>
inline constexpr std::array<std::string_view, 3> kNamesOf<meta::PrincipalKind> = {"", "user",
                                                                                  "token"};
template <>
inline constexpr std::array<std::string_view, 8> kNamesOf<ServiceId> = {
    "node", "kv", "lock", "queue", "cache", "task", "stream", "meta"};
// The names of the client-facing services. An access grant may refer only to these.
inline constexpr std::span<const std::string_view> kClientServices =
    std::span(kNamesOf<ServiceId>).subspan(1, kNamesOf<ServiceId>.size() - 2);
}  // namespace quorate::verb
