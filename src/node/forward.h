// SPDX-License-Identifier: Apache-2.0
// Forward: requests that another node must answer, and how they are retried if it cannot.
//
// Any node accepts any request. A request whose group is led elsewhere is forwarded to the leader,
// in one hop: a node that does not lead answers kNotLeader with the leader that it knows, and the
// sender tries there. While no leader is known, the request is parked and retried until its
// deadline.
//
// Commands of one group keep their order across all that. A command that must be retried waits in
// its group's line, and later commands for the group queue up behind it. The first one is tried
// alone; when a leader has accepted it, the others follow at once, in their order. If no answer
// comes for long (the leader was suspended), its outcome is unknown, and the next one is tried.
// This happens sooner if it was sent on a guess and another node leads. If nobody took it after
// all, it ends as kUnavailable, because it would take effect after those that have passed it.
//
//   start()       no line of the group    attempt
//                 a line                  behind its last
//                 an outcome is open      into a line, which waits for it
//   take_back()   it is in no log         into the line; its first is tried
//   refused       no leader, a link down  into the line; tried again in a while
//
// An outcome is open if this node led the group and does not know yet whether its last proposals
// are committed: another leader's entry may displace them, and then they return to the head of the
// line. Once a later command has left the node, they may not return any more.
//
// If the link broke after a command was sent, the command may have been carried out. Without a
// key it then ends as kUnknownOutcome. With a key it is sent again, since the group answers a
// repeat from its table; the repeat says how old the command may be. From then on, a refusal only
// says that the repeat did nothing, so the caller gets kUnknownOutcome. The caller gets the refusal
// itself if the command was never in doubt. Commands in the session of a node are repeated only by
// that node (repeater.h).
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "node/context.h"
#include "state/batch.h"
#include "state/proposer.h"
#include "state/registry.h"

namespace quorate::node {

enum class ForwardKind : uint8_t {
  kCommand = 1,
  kQuery = 2,
  kHeartbeat = 3,
  kFetch = 5,         // a linearizable query whose answer the sender may cache (cache_gate.h)
  kHomeRead = 6,      // the same of a value that lives in the leader's memory (home_calls.h)
  kChange = 7,        // of such a value
  kNotification = 8,  // the group has applied an entry (requests.h); for a node, and never repeated
};

// A request on its way. It owns its bytes, because it may have to be sent again.
struct Forwarded {
  ForwardKind kind = ForwardKind::kCommand;
  GroupId group;
  state::ServiceId service = {};
  SessionId session;
  uint64_t sequence = 0;
  state::CommandKey key;
  uint8_t level = 0;  // as of state::Command
  state::ReadMode mode;
  std::string body;
  // Not on the wire; the remaining time is.
  Instant deadline;
  NodeId asked_by;  // which node sent it; none: this one
  state::Done done;
  uint32_t attempts = 0;
  Instant sent_at;        // the last attempt that went to another node
  uint64_t probe = 0;     // not zero: it is, or was, the first of its line, and tried alone
  bool in_doubt = false;  // it may have been done already; `done` knows
};

// These make a request that can travel. It has a copy of the bytes.
[[nodiscard]] std::unique_ptr<Forwarded> to_forward(const state::Command& command, Instant deadline,
                                                    state::Done done);
[[nodiscard]] std::unique_ptr<Forwarded> to_forward(ForwardKind kind, const state::Query& query,
                                                    Instant deadline, state::Done done);
// The command of a request, with views into it.
[[nodiscard]] state::Command command_of(const Forwarded& request, Instant now);

struct ForwardAnswer {
  Status status;
  NodeId leader;  // with kNotLeader: where to try; may be zero
  state::Origin origin;
  std::string_view answer;  // a slice of what was decoded
};

[[nodiscard]] std::string encode_request(const Forwarded& request, Duration left);
[[nodiscard]] Result<Forwarded> decode_request(std::string_view bytes, Instant now);
[[nodiscard]] std::string encode_answer(const ForwardAnswer& answer);
[[nodiscard]] Result<ForwardAnswer> decode_answer(std::string_view bytes);

// A question about the node itself (Requests::ask) travels as a request without a group.
[[nodiscard]] std::string encode_question(std::string_view question);
// Returns nothing if the bytes are a request for a group, or damaged.
[[nodiscard]] std::optional<std::string_view> decode_question(std::string_view bytes);

// The services of the node that the forwarder uses.
class ForwardRoutes {
 public:
  virtual ~ForwardRoutes() = default;
  // Serves the request on this node if it can; false leaves it untouched.
  [[nodiscard]] virtual bool serve_here(Forwarded& request) = 0;
  // See above. The node calls overtake() when a later command leaves it.
  [[nodiscard]] virtual bool outcome_open(GroupId group) = 0;
  virtual void overtake(GroupId group) = 0;
  // The node that probably leads the group; zero if none is known.
  [[nodiscard]] virtual NodeId leader_of(GroupId group) = 0;
  [[nodiscard]] virtual bool peer_alive(NodeId) const { return true; }
  [[nodiscard]] virtual Duration round_trip() const { return {}; }
  // A live holder of the group that is much nearer than its leader; zero if there is none.
  [[nodiscard]] virtual NodeId nearer_holder_of(GroupId) { return {}; }
  // Nodes that hold the group, for the case that no leader is known.
  [[nodiscard]] virtual std::vector<NodeId> holders_of(GroupId group) = 0;
  // Sends the request and calls back once: with the answer's bytes, with kUnavailable if it was
  // never sent, or with kUnknownOutcome if it was sent and no answer came.
  virtual void call(NodeId target, std::string request, Duration timeout,
                    UniqueFunction<void(const Status&, std::string_view)> done) = 0;
  [[nodiscard]] virtual Instant now() const = 0;
};

// Chooses the node to which a request goes.
class Targets {
 public:
  Targets(ForwardRoutes& routes, NodeId self) : routes_(routes), self_(self) {}

  // The leader, or a guess that changes with the request's attempts; zero if there is no other
  // node.
  [[nodiscard]] NodeId of(const Forwarded& request);
  // The node `asked` does not lead the group, and has named `leader`, which may be zero.
  void learn(GroupId group, NodeId asked, NodeId leader);
  void forget(GroupId group) { hints_.erase(group); }

 private:
  ForwardRoutes& routes_;
  const NodeId self_;
  // The leaders that kNotLeader answers named, of groups that this node does not hold.
  std::unordered_map<GroupId, NodeId> hints_;
};

class Forwarder {
 public:
  Forwarder(ForwardRoutes& routes, NodeId self)
      : routes_(routes), self_(self), targets_(routes, self) {}
  ~Forwarder() { *alive_ = false; }
  Forwarder(const Forwarder&) = delete;
  Forwarder& operator=(const Forwarder&) = delete;

  void start(std::unique_ptr<Forwarded> request);
  // Returns a command that this node accepted as leader and did not bring into a log. It goes
  // before all later ones of its group. If `first` is true, it goes before all that wait, until
  // go_on().
  void take_back(std::unique_ptr<Forwarded> request, bool first);
  // No outcome is open any more, so the line of the group continues.
  void go_on(GroupId group) { try_first(group); }
  // True while commands of the group wait here, so that a new one has to stand behind them.
  [[nodiscard]] bool has_line(GroupId group) const { return lines_.contains(group); }
  // A leader was elected or lost: the next tick retries.
  void leader_changed() { retry_at_ = Instant(); }
  // Ends all requests that wait here.
  void refuse_all(const Status& status);
  // Retries the parked requests and ends those whose deadline has passed.
  void tick(Instant now);
  [[nodiscard]] size_t parked() const { return parked_.size() + in_lines_; }
  [[nodiscard]] uint64_t sent() const { return sent_; }

 private:
  using Requests = std::deque<std::unique_ptr<Forwarded>>;
  struct Line {
    Requests waiting;
    uint64_t probe = 0;  // of the first one, which is out; zero: it is not
    NodeId guessed;      // who has it, if it was not known to lead
    Instant probed_at;
    Instant held_since = Instant::never();  // for an outcome that is open
  };
  enum class AttemptResult : uint8_t { kTaken, kSent, kNobody };

  // kNobody leaves the request as it is.
  [[nodiscard]] AttemptResult attempt_once(std::unique_ptr<Forwarded>& request);
  void attempt(std::unique_ptr<Forwarded> request);
  void answered(std::unique_ptr<Forwarded> request, NodeId target, const Status& status,
                std::string_view bytes);
  void park(std::unique_ptr<Forwarded> request);
  void stand_in_line(std::unique_ptr<Forwarded> request, bool first);
  void try_first(GroupId group);
  [[nodiscard]] bool holds(GroupId group, Line& line);
  void follow(GroupId group);
  void end_late(Requests& requests, Instant now);
  void maintain_line(GroupId group, Instant now);
  // How long the first request of a line may wait for an answer.
  [[nodiscard]] Duration retry_timeout(GroupId group, const Line& line);
  [[nodiscard]] bool is_probe(const Forwarded& request) const;
  // True if the request was on trial. It is not any more, and the group's line exists.
  [[nodiscard]] bool end_probe(const Forwarded& request);
  void end(Forwarded& request, const Status& status);

  ForwardRoutes& routes_;
  const NodeId self_;
  Targets targets_;
  Requests parked_;                // queries
  std::map<GroupId, Line> lines_;  // commands; a line is never empty unless its first is out
  size_t in_lines_ = 0;
  uint64_t probes_ = 0;
  std::set<uint64_t> passed_;  // trials without an answer, which the rest of their line has passed
  Instant retry_at_;
  uint64_t sent_ = 0;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

// Repeater: forwards the commands with kOwnSession, and repeats each until it is applied exactly
// once. A client of this node notices the loss of a leader only as a pause.
//
//   start() --> a slot (state/slots.h) --> sent --> answered: the slot is free
//                       ^                    |
//                       +---- waits <--------+-- refused: nothing was done
//                                            +-- in doubt: the link broke, the node is silent, or
//                                                another one leads
//
// Only the answer to the last attempt counts. No other node passes such a command on, and commands
// keep no order, so there is no line as in forward.h. A command ends with kUnknownOutcome
//   - if it is in doubt at its deadline;
//   - if the group has applied it, but the leader came by a snapshot and lacks the answer;
//   - if it is a tried one and has lost two leaders: it may be what ends their processes.

class Repeater {
 public:
  struct Self {
    NodeId node;
    SessionId session;  // differs between any two runs of any nodes
  };

  // The references must outlive it.
  Repeater(ForwardRoutes& routes, const state::Registry& registry, Counters& counters, Self self)
      : routes_(routes),
        registry_(registry),
        counters_(counters),
        self_(self),
        targets_(routes, self.node) {}
  ~Repeater() { *alive_ = false; }
  Repeater(const Repeater&) = delete;
  Repeater& operator=(const Repeater&) = delete;

  void start(std::unique_ptr<Forwarded> request);
  // A leader was elected or lost: the next tick looks at all commands.
  void leader_changed() { next_check_at_ = Instant(); }
  void tick(Instant now);
  // Ends the commands that have not been sent.
  void refuse_waiting(const Status& status);

  [[nodiscard]] bool is_idle() const { return free_.size() == slots_.size(); }

 private:
  struct Slot {
    std::unique_ptr<Forwarded> request;  // null: the slot is free
    state::Done done;
    uint64_t generation = 0;
    uint64_t attempt = 0;  // whose answer counts; zero: it waits to be sent
    NodeId target;
    uint32_t leaders_lost = 0;
  };

  void send(uint32_t number);
  void on_reply(uint32_t number, const Status& status, std::string_view bytes);
  void on_answer(uint32_t number, const ForwardAnswer& answer);
  // The attempt is given up, and may have been applied.
  void doubt(uint32_t number, bool is_target_lost);
  void refuse(uint32_t number, const Status& status);
  void end(uint32_t number, const ForwardAnswer& answer);

  ForwardRoutes& routes_;
  const state::Registry& registry_;
  Counters& counters_;
  const Self self_;
  Targets targets_;
  std::vector<Slot> slots_;
  std::vector<uint32_t> free_;  // the last one is taken first, so that groups see few slots
  uint64_t attempts_ = 0;
  Instant next_check_at_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::node
