// SPDX-License-Identifier: Apache-2.0
// State: the state machine of the meta group. It consists of the Topology (nodes, groups and
// placement) and a table of named objects, users and tokens. A key of that table consists of "o"
// for an object or "p" for a principal (a user or token), then the kind as one byte, then the name.
//
// Snapshot image: header length u32, hash of the header u64, header (format version, map, last
// object id, leader rules, leaders by count), and then the image of the table.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "meta/commands.h"
#include "meta/topology.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/table.h"

namespace quorate::meta {

class State {
 public:
  using Command = meta::Command;
  using Query = meta::Query;
  using Answer = meta::Answer;
  static Result<Command> decode_command(std::string_view bytes) {
    return meta::decode_command(bytes);
  }
  static Result<Query> decode_query(std::string_view bytes) { return meta::decode_query(bytes); }
  static void encode_answer(const Answer& answer, std::string& out) {
    meta::encode_answer(answer, out);
  }

  Answer apply(const Command& command, const ApplyContext& context);
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // Only tokens expire. They may stay stored for a while, so the code that authenticates a client
  // checks the expiry too.
  [[nodiscard]] Stamp next_due() const {
    return token_expiries_.empty() ? Stamp::never() : token_expiries_.begin()->first;
  }
  [[nodiscard]] std::string due_command(Stamp now) const {
    return next_due() <= now ? encode_command(ExpireTokens()) : "";
  }
  [[nodiscard]] state::ExpiryDecision expiry_decision(Stamp now,
                                                      const state::HeartbeatView&) const {
    return {.command = due_command(now), .level = level_of(ExpireTokens())};
  }

  // Starts a snapshot. The topology is encoded immediately, which takes tens of microseconds per
  // hundred groups. The table is encoded incrementally, and may be modified in the meantime. Only
  // one SnapshotSource may exist at a time. Destroy it before you destroy this State or call
  // restore_begin().
  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  void restore_begin();
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();

  // These two functions are used to restore a backup. is_in_use() returns true if the cluster
  // already has objects such as keyspaces or queues. import_missing_from() copies missing objects
  // and users from the backup. Both ignore the node settings (objects of ServiceId::kNode), which
  // belong to the running cluster.
  [[nodiscard]] bool is_in_use() const;
  void import_missing_from(const State& restored, bool only_users);
  // Sets the creation time of all objects of a kind. This bypasses the log, so it may only be used
  // to prepare a backup for a restore.
  void set_creation_times(ServiceId kind, Stamp at);

  [[nodiscard]] uint64_t digest() const;
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] uint64_t steps() const { return table_.steps() + topology_work_steps_; }
  [[nodiscard]] size_t memory_bytes() const;

  // These functions read the local replica's state directly, without a Query.
  [[nodiscard]] const ClusterMap& map() const { return topology_.map(); }
  [[nodiscard]] std::optional<CatalogObject> object(ServiceId kind, std::string_view name) const;
  // Returns all objects of a kind, in the order of their names.
  [[nodiscard]] std::vector<CatalogObject> objects(ServiceId kind) const;
  // Returns the number of keyspaces with a partition in this data group. A keyspace that is in all
  // groups does not count, because it loads them equally. See CreateKeyspace::default_partitions.
  [[nodiscard]] uint32_t keyspace_count(GroupId group, uint32_t default_partitions) const;
  // The id of the newest object. The objects of all kinds share one sequence of ids.
  [[nodiscard]] uint64_t object_id_last() const { return object_id_last_; }
  [[nodiscard]] std::optional<Principal> principal(PrincipalKind kind, std::string_view name) const;
  [[nodiscard]] size_t principal_count() const { return principal_count_; }

 private:
  template <class C>
  Answer handle(const C& command, Stamp now) {
    if constexpr (!std::same_as<C, ReportGroups>) {  // the others may plan the whole map again
      topology_work_steps_ += map().groups.size() * (map().nodes.size() + 8);
    }
    return topology_.apply(command, now);
  }
  Answer handle(const CreateObject& command, Stamp now);
  Answer handle(const CreateKeyspace& command, Stamp now);
  Answer handle(const DeleteObject& command, Stamp now);
  Answer handle(const ChangeObject& command, Stamp now);
  Answer handle(const PutPrincipal& command, Stamp now);
  Answer handle(const DeletePrincipal& command, Stamp now);
  Answer handle(const ExpireTokens& command, Stamp now);
  [[nodiscard]] Answer handle(const GetMap& query) const;
  [[nodiscard]] Answer handle(const GetObject& query) const;
  [[nodiscard]] Answer handle(const ListObjects& query) const;
  [[nodiscard]] Answer handle(const GetPrincipal& query) const;
  [[nodiscard]] Answer handle(const ListPrincipals& query) const;

  // These two keep principal_count_ and token_expiries_ equal to the table.
  void index_principal(const Principal& principal);
  void unindex_principal(const Principal& principal);
  void index_record(std::string_view key, std::string_view record);
  Answer create(const CreateObject& command, std::vector<GroupId> partitions, Stamp now);
  Answer erase(ServiceId kind, const std::string& name);
  void count_keyspace(const CatalogObject& object, int32_t change);

  [[nodiscard]] std::string encode_header() const;
  [[nodiscard]] Status try_parse_header();
  void clear();

  struct RestoreState {
    std::string pending;  // buffers pieces until the header is complete
    bool has_header = false;
  };

  Topology topology_;
  Table table_;
  size_t object_count_ = 0;  // the counts and the index of expiries are derived from table_
  size_t principal_count_ = 0;
  std::set<std::pair<Stamp, std::string>> token_expiries_;  // with the name of each token
  std::map<GroupId, int32_t> keyspace_counts_;
  uint64_t object_id_last_ = 0;
  uint64_t topology_work_steps_ = 0;
  RestoreState restore_;
};

static_assert(Machine<State>);

}  // namespace quorate::meta
