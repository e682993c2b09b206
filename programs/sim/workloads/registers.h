// SPDX-License-Identifier: Apache-2.0
// Registers: random clients on the RegisterMachine, through the node's Proposer, as an edge would.
//
//   run     each client does one operation at a time on a random register, by a random node. Most
//           writes leave their retries to that node (kOwnSession), as those of Redis clients do.
//           Others carry an idempotency key: whatever is not known to have failed is sent again,
//           by another node, until it is answered or the client gives up. A few carry nothing, and
//           are never sent twice.
//   finish  every register is read once more, when the cluster has healed.
//   check   per register: linearizable, with unknown outcomes. Bounded reads are part of it, their
//           start moved back by their bound. Eventual reads: a value that was written, and per node
//           process an applied index that never goes back.
//
// Even registers hold values that are written once only; odd ones are counters.
#pragma once

#include <map>
#include <string>
#include <tuple>
#include <vector>

#include "programs/sim/world/cluster.h"
#include "programs/sim/world/linearizable.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class Registers final : public Workload {
 public:
  explicit Registers(Cluster& cluster);

  void start() override;
  // Reads every register once; done() when all have their answer.
  void finish();
  [[nodiscard]] bool idle() override;
  [[nodiscard]] std::string unfinished() override;
  // "" or the story of the first violation.
  [[nodiscard]] std::string check();
  [[nodiscard]] uint64_t operations() const { return operations_; }
  [[nodiscard]] uint64_t unknown() const { return unknown_; }
  [[nodiscard]] uint64_t undecided() const { return undecided_; }
  [[nodiscard]] uint64_t answered() const { return answered_; }

 private:
  enum class Stage : uint8_t { kResting, kBusy };
  // How the group recognises the retry of a write.
  enum class Dedup : uint8_t { kNone, kSlot, kKey };
  struct Client {
    uint32_t number = 0;
    Stage stage = Stage::kResting;
    NodeId node;  // asked last
    // The present operation.
    uint64_t operation = 0;  // grows: answers to earlier ones are not heard
    uint64_t attempt = 0;    // grows: nor those to earlier attempts
    Operation op;
    uint32_t key = 0;
    state::ReadMode mode;
    bool is_cached = false;  // reads through the node's memory
    Dedup dedup = Dedup::kNone;
    bool final_read = false;
    Instant give_up;
    std::string body;
  };

  // Identifies the attempt to which an answer belongs.
  struct Asked {
    uint64_t attempt = 0;
    NodeId node;
  };

  [[nodiscard]] GroupId group_of(uint32_t key) const {
    return GroupId(1 + key % static_cast<uint32_t>(cluster_.plan().groups));
  }
  void rest(Client& client);
  void begin(Client& client);
  void choose_write(Client& client);
  void choose_read(Client& client);
  void launch(Client& client);
  void attempt(Client& client);
  void send(Client& client, node::Node& node);
  void retry(Client& client);
  void on_answer(Client& client, const Asked& asked, const Status& status, std::string_view answer,
                 const state::Origin& origin);
  void on_failure(Client& client, const Status& status);
  void on_value(Client& client, NodeId asked, std::string_view answer, const state::Origin& origin);
  void conclude(Client& client, bool known);
  void check_eventual(const Client& client, NodeId asked, const state::Origin& origin);

  std::vector<Client> clients_;
  std::vector<std::vector<Operation>> histories_;  // by register
  std::map<int64_t, Instant> written_;             // when the write of a value began
  // The key is the process, the group, and the number of its replica there.
  std::map<std::tuple<LifeId, GroupId, uint64_t>, Index> seen_index_;
  std::vector<uint32_t> to_read_;  // registers left to finish()
  std::string padding_;
  int64_t next_value_ = 1;
  bool finishing_ = false;
  uint64_t operations_ = 0;
  uint64_t answered_ = 0;
  uint64_t unknown_ = 0;
  uint64_t undecided_ = 0;
};

}  // namespace quorate::sim
