// SPDX-License-Identifier: Apache-2.0
// RedisWorkload: Redis clients that send long commands, scripts, transactions and pipelines.
//
// The checker models each key as one number. The number is stored in a deliberately expensive way,
// so that commands run long enough to yield to the event loop. The table shows the key's type, how
// the number is stored, and the commands used:
//
//   list    its length in hundreds          RPUSH, DEL, LLEN
//   hash    a field                         HINCRBY, HGET, scripts that add and that only read
//   set     the prefix of all its members   a transaction that builds and renames it, SMEMBERS
//
// The checks:
//   - The history of each key is linearizable, so no retry counts twice. The loss of a volatile
//     partition counts as a deletion.
//   - No read sees a command that is half done, or a script that has run but is not yet logged.
//   - A script that is repeated with ONCE has the same reply, and no script exceeds its rights.
//   - The commands of a pipeline take effect once and in their order, in all groups. A refused
//     transaction among them has no effect, and does not affect the others.
//   - A command without ONCE gets no error when a leader is lost.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "programs/sim/workloads/redis_keyspace.h"
#include "programs/sim/world/linearizable.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class RedisWorkload final : public Workload {
 public:
  RedisWorkload(Cluster& cluster, RedisKeyspace& keyspace);

  void start() override;
  void after_event(NodeId id) override;
  [[nodiscard]] bool idle() override { return idle_clients_ == clients_.size(); }
  [[nodiscard]] std::string describe_unfinished() override { return "a command has no reply"; }
  // Returns a description of a history that is not linearizable, or "".
  [[nodiscard]] std::string check();

 private:
  using Args = RedisConnection::Args;
  struct Client {
    uint32_t number = 0;
    std::shared_ptr<RedisConnection> connection;
  };

  void schedule_next(Client& client);
  void begin_operation(Client& client);
  // Replaces the client's connection. Returns false if the chosen node is not running.
  [[nodiscard]] bool connect(Client& client, std::string_view user = "admin");
  void run_operation(Client& client, uint32_t key);
  [[nodiscard]] std::vector<Args> write_commands(uint32_t key, HistoryOperation& operation);
  [[nodiscard]] Args read_command(uint32_t key) const;
  void repeat_idempotent(Client& client, const Args& command, const std::string& first_reply);
  void record(uint32_t key, HistoryOperation operation, const RedisReply* reply);
  [[nodiscard]] int64_t value_from_reply(uint32_t key, const RedisReply& reply);
  void send_pipeline(Client& client);
  void attempt_forbidden_access(Client& client);
  void check_machine_invariants();

  // Returns null unless the node has a replica of the key's partition.
  [[nodiscard]] const node::GroupState* state_of(NodeId id, uint32_t key);
  [[nodiscard]] std::string name_in_group(uint32_t key, std::string_view name) const;

  RedisKeyspace& keyspace_;
  std::vector<Client> clients_;
  size_t idle_clients_ = 0;
  std::vector<std::string> key_names_;                    // by key
  std::vector<std::vector<HistoryOperation>> histories_;  // by key
  int64_t unique_counter_ = 0;                            // a counter for unique values and names
};

}  // namespace quorate::sim
