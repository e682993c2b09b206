// SPDX-License-Identifier: Apache-2.0
// The commands, queries and answers of the meta group, and their encoding (docs/formats/meta.md).
//
// The position of a type in its variant is its tag in the log and on the wire, so only append to
// the variants. Every struct lists its fields once (verb/rules.h).
#pragma once

#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/status.h"
#include "meta/types.h"

namespace quorate::meta {

struct NodeSpec {
  NodeId id;
  Addresses addresses;
  uint32_t weight = kWeightDefault;

  bool operator==(const NodeSpec&) const = default;
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("addresses", self.addresses);
    io("weight", self.weight);
  }
};

// ---- commands -----------------------------------------------------------------------------------

// Creates the cluster. Repeating it with the same cluster id changes nothing; a different id is
// rejected.
struct Bootstrap {
  Settings settings;
  uint32_t groups = 12;
  std::vector<NodeSpec> nodes;

  bool operator==(const Bootstrap&) const = default;
  static void fields(auto& self, auto& io) {
    io("settings", self.settings);
    io("groups", self.groups);
    io("nodes", self.nodes);
  }
};

// Adds a node in the state kJoining. If `node.id` is zero, the next unused id is assigned. A retry
// is safe: while the node is joining, the same Raft address gets the same id again.
struct AddNode {
  NodeSpec node;
  NodeId replaces;

  bool operator==(const AddNode&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("replaces", self.replaces);
  }
};

// A joining node sends this command once it finds itself in its local copy of the cluster map,
// which proves that its replica of the meta group has caught up. The node is then assigned its
// share of the data replicas.
struct ActivateNode {
  NodeId node;

  bool operator==(const ActivateNode&) const = default;
  static void fields(auto& self, auto& io) { io("node", self.node); }
};

struct SetNodeAddresses {
  NodeId node;
  Addresses addresses;

  bool operator==(const SetNodeAddresses&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("addresses", self.addresses);
  }
};

struct SetNodeWeight {
  NodeId node;
  uint32_t weight = kWeightDefault;

  bool operator==(const SetNodeWeight&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("weight", self.weight);
  }
};

// Moves all replicas off the node. It is refused if fewer nodes than the replication factor would
// be left.
struct DrainNode {
  NodeId node;
  bool then_remove = false;

  bool operator==(const DrainNode&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("then_remove", self.then_remove);
  }
};

// Cancels the drain of a node.
struct ResumeNode {
  NodeId node;

  bool operator==(const ResumeNode&) const = default;
  static void fields(auto& self, auto& io) { io("node", self.node); }
};

// Removes a node from the cluster. The node must not hold a replica of any data group, and must not
// be a voter of the meta group. `force` skips these checks, for a machine that is permanently lost.
struct RemoveNode {
  NodeId node;
  bool force = false;

  bool operator==(const RemoveNode&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("force", self.force);
  }
};

// Moves all replicas of the node `source` to the node `target`, and then removes `source` from the
// cluster. The replicas of other nodes stay where they are.
struct ReplaceNode {
  NodeId source;
  NodeId target;

  bool operator==(const ReplaceNode&) const = default;
  static void fields(auto& self, auto& io) {
    io("source", self.source);
    io("target", self.target);
  }
};

// Marks a node as dead or alive. It is sent by the meta group's leader, which gets heartbeats from
// every node. A dead node keeps its replicas, but is no longer a preferred leader. If the node was
// evicted (see EvictNode), marking it alive gives it a share of the replicas again.
struct SetNodeDead {
  NodeId node;
  bool dead = false;

  bool operator==(const SetNodeDead&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("dead", self.dead);
  }
};

struct SetReplication {
  uint32_t replication = 3;

  bool operator==(const SetReplication&) const = default;
  static void fields(auto& self, auto& io) { io("replication", self.replication); }
};

struct GroupReport {
  GroupId group;
  ReportedMembership reported;

  bool operator==(const GroupReport&) const = default;
  static void fields(auto& self, auto& io) {
    io("group", self.group);
    io("reported", self.reported);
  }
};

// Reports the current leader and members of groups. A node batches the reports for the groups that
// it leads into one command. Outdated reports are ignored.
struct ReportGroups {
  std::vector<GroupReport> reports;

  bool operator==(const ReportGroups&) const = default;
  static void fields(auto& self, auto& io) { io("reports", self.reports); }
};

// Recomputes the target placement of replicas and leaders. This also happens automatically whenever
// the set of nodes changes.
struct Rebalance {
  bool operator==(const Rebalance&) const = default;
  static void fields(auto&, auto&) {}
};

struct CreateObject {
  ServiceId kind = {};
  std::string name;
  uint32_t partitions = 1;
  std::string options;

  bool operator==(const CreateObject&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
    io("partitions", self.partitions);
    io("options", self.options);
  }
};

struct DeleteObject {
  ServiceId kind = {};
  std::string name;

  bool operator==(const DeleteObject&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
  }
};

// Creates or updates a user or token. If the hash of the secret is empty, the stored hash is kept.
// The hash of an existing token cannot be changed.
struct PutPrincipal {
  Principal principal;

  bool operator==(const PutPrincipal&) const = default;
  static void fields(auto& self, auto& io) { io("principal", self.principal); }
};

struct DeletePrincipal {
  PrincipalKind kind = PrincipalKind::kUser;
  std::string name;

  bool operator==(const DeletePrincipal&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
  }
};

// Changes the options of an object, or removes it, but only if it still has the given `id` and the
// `expected_options` options (compare-and-swap). This guards against concurrent changes by other
// clients, and against a new object that has reused the name.
struct ChangeObject {
  ServiceId kind = {};
  std::string name;
  uint64_t id = 0;
  std::string expected_options;
  std::string options;
  bool remove = false;

  bool operator==(const ChangeObject&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
    io("id", self.id);
    io("expected", self.expected_options);
    io("options", self.options);
    io("remove", self.remove);
  }
};

// Sent by a node whose configured zone or host differs from that in the cluster map.
struct SetNodeLocation {
  NodeId node;
  NodeLocation location;

  bool operator==(const SetNodeLocation&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("site", self.location);
  }
};

// Sets the zones in which leaders should preferably run (Settings::leader_zones). Each of these
// zones must contain a node.
struct SetLeaderZones {
  std::vector<std::string> zones;

  bool operator==(const SetLeaderZones&) const = default;
  static void fields(auto& self, auto& io) { io("zones", self.zones); }
};

// Recreates the replicas of a dead node on other nodes. The meta group's leader sends this command
// when the node has been dead for a long time. See may_evict() in topology.h for when the command
// is refused.
struct EvictNode {
  NodeId node;

  bool operator==(const EvictNode&) const = default;
  static void fields(auto& self, auto& io) { io("node", self.node); }
};

// Creates a keyspace in those of the `candidates` that have the fewest keyspaces, and then the
// least data. The machine counts the keyspaces itself, so that simultaneous creations spread.
struct CreateKeyspace {
  struct Candidate {
    GroupId group;
    uint64_t size = 0;  // in any unit

    bool operator==(const Candidate&) const = default;
    static void fields(auto& self, auto& io) {
      io("group", self.group);
      io("size", self.size);
    }
  };
  CreateObject object;
  uint32_t default_partitions = 0;    // the default keyspace is in the groups from 1 to this one
  std::vector<Candidate> candidates;  // sorted by group

  bool operator==(const CreateKeyspace&) const = default;
  static void fields(auto& self, auto& io) {
    io("object", self.object);
    io("default_partitions", self.default_partitions);
    io("candidates", self.candidates);
  }
};

// Makes `node` the preferred leader of the group whenever it is a live voter. Zero removes the pin.
struct PinLeader {
  GroupId group;
  NodeId node;

  bool operator==(const PinLeader&) const = default;
  static void fields(auto& self, auto& io) {
    io("group", self.group);
    io("node", self.node);
  }
};

// Sent by the leader of a data group whose use differs from that in the cluster map.
struct ReportGroupUse {
  GroupId group;
  GroupUse use;

  bool operator==(const ReportGroupUse&) const = default;
  static void fields(auto& self, auto& io) {
    io("group", self.group);
    io("use", self.use);
  }
};

// Removes tokens that have expired. The meta group's leader sends it.
struct ExpireTokens {
  bool operator==(const ExpireTokens&) const = default;
  static void fields(auto&, auto&) {}
};

struct LeaderMove {
  GroupId group;
  NodeId source;
  NodeId target;

  bool operator==(const LeaderMove&) const = default;
  static void fields(auto& self, auto& io) {
    io("group", self.group);
    io("source", self.source);
    io("target", self.target);
  }
};

// Changes preferred leaders to balance the load (load_balancer.h). A move is ignored if `source` is
// no longer the preferred leader, or if may_lead_for_load() forbids it. A move lasts until it
// breaks such a rule, or until the placement chooses another leader for the group, as for a new
// node.
struct MoveLeaders {
  std::vector<LeaderMove> moves;

  bool operator==(const MoveLeaders&) const = default;
  static void fields(auto& self, auto& io) { io("moves", self.moves); }
};

using Command =
    std::variant<Bootstrap, AddNode, ActivateNode, SetNodeAddresses, SetNodeWeight, DrainNode,
                 ResumeNode, RemoveNode, ReplaceNode, SetNodeDead, SetReplication, ReportGroups,
                 Rebalance, CreateObject, DeleteObject, PutPrincipal, DeletePrincipal, ChangeObject,
                 SetNodeLocation, SetLeaderZones, EvictNode, CreateKeyspace, PinLeader,
                 ReportGroupUse, ExpireTokens, MoveLeaders>;

// This format level adds CreateKeyspace and the commands after it, and lets tokens expire.
inline constexpr uint8_t kLevel4 = 4;
// This format level adds MoveLeaders, and lets a grant deny rights::kScripting.
inline constexpr uint8_t kLevel6 = 6;
// Returns the format level that the command needs.
[[nodiscard]] uint8_t level_of(const Command& command);

[[nodiscard]] std::string encode_command(const Command& command);
// Fails with kCorrupted if the bytes are not exactly one command.
[[nodiscard]] Result<Command> decode_command(std::string_view bytes);

}  // namespace quorate::meta

namespace quorate::verb {
template <>
inline constexpr uint8_t kFirstTag<meta::Command> = 1;
}  // namespace quorate::verb

namespace quorate::meta {

// ---- queries ------------------------------------------------------------------------------------

// Returns the whole cluster map, or only MapUnchanged if its generation (version) still equals
// `known_generation`.
struct GetMap {
  uint64_t known_generation = 0;

  bool operator==(const GetMap&) const = default;
  static void fields(auto& self, auto& io) { io("known_generation", self.known_generation); }
};

struct GetObject {
  ServiceId kind = {};
  std::string name;

  bool operator==(const GetObject&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
  }
};

// Lists the objects whose names come after `after`, in name order.
struct ListObjects {
  ServiceId kind = {};
  std::string after;
  uint32_t limit = 100;

  bool operator==(const ListObjects&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("after", self.after);
    io("limit", self.limit);
  }
};

struct GetPrincipal {
  PrincipalKind kind = PrincipalKind::kUser;
  std::string name;

  bool operator==(const GetPrincipal&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("name", self.name);
  }
};

struct ListPrincipals {
  PrincipalKind kind = PrincipalKind::kUser;
  std::string after;
  uint32_t limit = 100;

  bool operator==(const ListPrincipals&) const = default;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("after", self.after);
    io("limit", self.limit);
  }
};

using Query = std::variant<GetMap, GetObject, ListObjects, GetPrincipal, ListPrincipals>;

// ---- answers ------------------------------------------------------------------------------------

struct EmptyResult {
  uint64_t generation = 0;

  bool operator==(const EmptyResult&) const = default;
  static void fields(auto& self, auto& io) { io("generation", self.generation); }
};

struct AddNodeResult {
  NodeId node;
  uint64_t cluster_id = 0;
  uint64_t generation = 0;

  bool operator==(const AddNodeResult&) const = default;
  static void fields(auto& self, auto& io) {
    io("node", self.node);
    io("cluster_id", self.cluster_id);
    io("generation", self.generation);
  }
};

// The answer to a command that may change the placement: how many replicas and leaderships have to
// move.
struct PlacementResult {
  uint64_t replicas_moved = 0;
  uint64_t leaders_moved = 0;
  uint64_t generation = 0;

  bool operator==(const PlacementResult&) const = default;
  static void fields(auto& self, auto& io) {
    io("replicas_moved", self.replicas_moved);
    io("leaders_moved", self.leaders_moved);
    io("generation", self.generation);
  }
};

struct ObjectFound {
  CatalogObject object;

  bool operator==(const ObjectFound&) const = default;
  static void fields(auto& self, auto& io) { io("object", self.object); }
};

struct ObjectList {
  std::vector<CatalogObject> objects;
  bool more = false;

  bool operator==(const ObjectList&) const = default;
  static void fields(auto& self, auto& io) {
    io("objects", self.objects);
    io("more", self.more);
  }
};

struct PrincipalFound {
  Principal principal;

  bool operator==(const PrincipalFound&) const = default;
  static void fields(auto& self, auto& io) { io("principal", self.principal); }
};

struct PrincipalList {
  std::vector<Principal> principals;
  bool more = false;

  bool operator==(const PrincipalList&) const = default;
  static void fields(auto& self, auto& io) {
    io("principals", self.principals);
    io("more", self.more);
  }
};

struct MapUnchanged {
  uint64_t generation = 0;

  bool operator==(const MapUnchanged&) const = default;
  static void fields(auto& self, auto& io) { io("generation", self.generation); }
};

struct MapFound {
  ClusterMap map;

  bool operator==(const MapFound&) const = default;
  static void fields(auto& self, auto& io) { io("map", self.map); }
};

using Success = std::variant<EmptyResult, AddNodeResult, PlacementResult, ObjectFound, ObjectList,
                             PrincipalFound, PrincipalList, MapUnchanged, MapFound>;

// The result of any command or query: a Success, or the error with which the request was rejected.
using Answer = Result<Success>;

[[nodiscard]] std::string encode_query(const Query& query);
[[nodiscard]] Result<Query> decode_query(std::string_view bytes);
// Writes the status, as every service does (registry.h), and then the result if the status is ok.
void encode_answer(const Answer& answer, std::string& out);
// Fails with kCorrupted if the bytes cannot be decoded.
[[nodiscard]] Answer decode_answer(std::string_view bytes);

}  // namespace quorate::meta

namespace quorate::verb {
template <>
inline constexpr uint8_t kFirstTag<meta::Query> = 1;
template <>
inline constexpr uint8_t kFirstTag<meta::Success> = 1;
}  // namespace quorate::verb
