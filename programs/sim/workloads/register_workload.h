// SPDX-License-Identifier: Apache-2.0
// RegisterWorkload: the main workload, which runs in every simulation. Random clients read and
// write registers through random nodes. In even-numbered registers, every write stores a unique
// value. Odd-numbered registers are counters.
//
// Most registers are Redis keys. Their clients send RESP bytes to the real connection code: single
// commands, pipelines, MULTI, WATCH, ONCE, and READ at each consistency level. The remaining
// registers are stored in the RegisterMachine, and are accessed through the node's Proposer. These
// registers test what Redis clients cannot: commands of a newer release, commands without
// deduplication, and the log index at which a read was served.
//
// The checks:
//   - The history of each register is linearizable. A bounded read counts as if it had started
//     earlier by its staleness bound. When the cluster has healed, every register is read again.
//   - An eventual read returns a value that was written. Within one process, it never sees an older
//     state than an earlier read did.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <tuple>
#include <vector>

#include "programs/sim/workloads/redis_connection.h"
#include "programs/sim/world/linearizable.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class RegisterWorkload final : public Workload {
 public:
  explicit RegisterWorkload(Cluster& cluster);

  void start() override;
  // Reads every register once; idle() is true when all reads have been answered.
  void start_final_reads();
  [[nodiscard]] bool idle() override { return requests_.empty(); }
  [[nodiscard]] std::string describe_unfinished() override;
  // Checks the recorded reads and writes for consistency. Returns the first violation, or "".
  [[nodiscard]] std::string check();
  [[nodiscard]] uint64_t operations() const { return operations_; }
  [[nodiscard]] uint64_t unknown_outcomes() const { return unknown_outcomes_; }
  [[nodiscard]] uint64_t undecided_histories() const { return undecided_histories_; }
  [[nodiscard]] uint64_t completed_operations() const { return completed_operations_; }

 private:
  using Args = RedisConnection::Args;
  // Determines who retries a write whose outcome is unknown, and how the Raft group deduplicates
  // the retry.
  enum class DedupMode : uint8_t {
    kSession,  // the node retries it under its session id; the client does not
    kKey,      // the client retries it on another node, with the same idempotency key
    kNone,     // nobody retries it once it may have been applied
  };
  struct Client {
    uint32_t number = 0;
    NodeId node;  // the node that the client uses; if unset, a random one is chosen
    std::shared_ptr<RedisConnection> connection;
    size_t pending_requests = 0;  // requests that must end before the client pauses
    int64_t pipeline_depth = 1;   // scales the next pause; equals the number of requests just sent
  };
  struct Request {
    uint64_t id = 0;
    Client* client = nullptr;
    uint32_t key = 0;
    HistoryOperation op;
    state::ReadMode mode;
    DedupMode dedup = DedupMode::kSession;
    bool is_cached = false;       // a read through the node's cache
    bool is_transaction = false;  // a write in MULTI; a compare-and-swap also uses WATCH
    bool is_awaited = false;      // the client still waits for it; see Client::pending_requests
    Instant give_up_at = Instant::never();
    uint64_t attempt = 0;
  };
  // Identifies the attempt to which a response belongs. Only the latest attempt counts.
  struct AttemptId {
    uint64_t request = 0;
    uint64_t number = 0;
    NodeId node;
  };

  void schedule_next(Client& client);
  void begin_operation(Client& client);
  Request& add_request(Client& client, uint32_t key);
  void choose_read(Request& request);
  void choose_write(Request& request, bool is_unpipelined);
  void attempt(Request& request);
  void retry(Request& request);
  void on_timeout(Request& request);

  void send_to_node(const Request& request, const AttemptId& attempt);
  void read_cached(const Request& request, const AttemptId& attempt);
  void send_to_redis(const Request& request, const AttemptId& attempt);
  void watch_and_swap(const Request& request, const AttemptId& attempt);
  [[nodiscard]] Args command_of(const Request& request) const;
  void on_reply(const AttemptId& attempt, const RedisReply* reply);

  void on_failure(Request& request, const Status& status);
  void on_result(Request& request, bool ok, int64_t value);
  void check_monotonic(const Request& request, NodeId queried_node,
                       const state::AnswerOrigin& origin);
  void end_with_unknown_outcome(Request& request);
  [[nodiscard]] std::string check_write_latency() const;
  void end(Request& request);
  void release_client(Request& request);

  // Returns the request to which the attempt belongs, or null if the request has ended or has been
  // retried since.
  [[nodiscard]] Request* find(const AttemptId& attempt);
  [[nodiscard]] bool is_in_redis(uint32_t key) const;
  [[nodiscard]] GroupId group_of(uint32_t key) const {
    return GroupId(1 + key % static_cast<uint32_t>(cluster_.plan().groups));
  }
  [[nodiscard]] std::string padding_of(uint64_t number) const;
  [[nodiscard]] std::string text_of(int64_t value) const;

  std::vector<Client> clients_;
  std::map<uint64_t, Request> requests_;                  // those that have not ended, by id
  std::vector<std::string> key_names_;                    // the key of each register in Redis
  std::vector<std::vector<HistoryOperation>> histories_;  // by register
  // The highest log index at which a replica has served an eventual read. Later reads must not see
  // a lower index. The key is (process, group, incarnation of the replica from
  // Cluster::replica_incarnation()).
  std::map<std::tuple<IncarnationId, GroupId, uint64_t>, Index> seen_index_;
  // For each unique value, the register that it was written to.
  std::vector<uint32_t> register_by_value_;
  uint64_t operations_ = 0;
  uint64_t completed_operations_ = 0;
  uint64_t unknown_outcomes_ = 0;
  uint64_t undecided_histories_ = 0;
};

}  // namespace quorate::sim
