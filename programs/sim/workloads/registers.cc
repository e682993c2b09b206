// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/registers.h"

#include <algorithm>

#include "programs/sim/world/register_machine.h"
#include "state/slots.h"

namespace quorate::sim {
namespace {

constexpr state::ServiceId kService = kRegisters;
// The node's own timeout comes first; this one is for nodes that died or are suspended.
constexpr int64_t kTimeoutPerMille = 1250;
constexpr Duration kGiveUpAfter = Duration::seconds(8);
constexpr Duration kBounds[] = {Duration::millis(50), Duration::millis(300), Duration::seconds(2)};
// The error of the clocks that measure a bound, in per mille.
constexpr int64_t kBoundSlackPerMille = 100;

bool is_counter(uint32_t key) { return key % 2 == 1; }

}  // namespace

Registers::Registers(Cluster& cluster)
    : Workload(cluster, cluster.plan().clients),
      clients_(cluster.plan().clients),
      histories_(cluster.plan().keys),
      padding_(cluster.plan().value_bytes * 2, 'p') {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i + 1;
  }
}

void Registers::start() {
  for (Client& client : clients_) {
    rest(client);
  }
}

void Registers::rest(Client& client) {
  client.stage = Stage::kResting;
  Duration rest = pause();
  const Duration period = Duration::seconds(8);
  const int64_t into = (world_.now() - Instant()).nanos() % period.nanos();
  const int64_t idle = period.nanos() / 100 * static_cast<int64_t>(cluster_.plan().idle_percent);
  if (into < idle && !finishing_) {
    rest = rest + Duration::nanos(idle - into);
  }
  world_.after(rest, [this, &client, operation = client.operation] {
    if (client.operation == operation && client.stage == Stage::kResting) {
      begin(client);
    }
  });
}

void Registers::begin(Client& client) {
  ++client.operation;
  client.final_read = finishing_;
  client.op = Operation{};
  client.op.client = client.number;
  client.mode = {};
  client.is_cached = false;
  if (finishing_) {
    if (to_read_.empty()) {
      return;
    }
    client.key = to_read_.back();
    to_read_.pop_back();
  } else if (stopped_) {
    return;
  } else {
    client.key = static_cast<uint32_t>(prng_.below(cluster_.plan().keys));
    if (prng_.bernoulli(cluster_.plan().reads_percent, 100)) {
      choose_read(client);
    } else {
      choose_write(client);
    }
  }
  launch(client);
}

void Registers::choose_read(Client& client) {
  const uint64_t cached_percent = cluster_.plan().cached_percent;
  if (cached_percent != 0 && prng_.bernoulli(cached_percent, 100)) {
    client.is_cached = true;
    return;
  }
  const uint64_t draw = prng_.below(10);
  if (draw < 5) {
    client.mode.consistency = state::Consistency::kLinearizable;
  } else if (draw < 8) {
    client.mode.consistency = state::Consistency::kFollower;
  } else if (draw < 9) {
    client.mode.consistency = state::Consistency::kBounded;
    client.mode.bound = kBounds[prng_.below(std::size(kBounds))];
  } else {
    client.mode.consistency = state::Consistency::kEventual;
  }
}

void Registers::choose_write(Client& client) {
  Operation& op = client.op;
  const uint64_t way = prng_.below(16);
  client.dedup = way < 11 ? Dedup::kSlot : way < 15 ? Dedup::kKey : Dedup::kNone;
  op.argument = next_value_++;
  const uint64_t draw = prng_.below(10);
  if (is_counter(client.key)) {
    op.kind = draw < 9 ? OpKind::kAdd : OpKind::kDelete;
    op.argument = 1;
    return;
  }
  written_[op.argument] = world_.now();
  if (draw < 5) {
    op.kind = OpKind::kWrite;
  } else if (draw < 9) {
    op.kind = OpKind::kCas;
    // A recent value, as far as this workload knows.
    const std::vector<Operation>& past = histories_[client.key];
    op.expected = past.empty() || prng_.bernoulli(1, 10) ? kAbsent
                  : past.back().kind == OpKind::kRead    ? past.back().result
                                                         : past.back().argument;
  } else {
    op.kind = OpKind::kDelete;
  }
}

void Registers::launch(Client& client) {
  ++operations_;
  client.stage = Stage::kBusy;
  client.op.start = world_.now();
  client.give_up = world_.now() + kGiveUpAfter;
  RegisterCommand command;
  command.kind = client.op.kind;
  command.key = client.key;
  command.argument = client.op.argument;
  command.expected = client.op.expected;
  if (client.op.kind != OpKind::kRead) {
    command.padding = std::string_view(padding_).substr(0, prng_.below(padding_.size() + 1));
  }
  client.body = encode(command);
  attempt(client);
}

// Sends the request as an event of that node's process: a paused node answers late, a dead one
// never.
void Registers::attempt(Client& client) {
  const uint64_t number = ++client.attempt;
  if (client.node.none() || !cluster_.running(client.node) || prng_.bernoulli(1, 8)) {
    client.node = cluster_.any_entry_node(prng_);
  }
  if (!cluster_.running(client.node)) {
    retry(client);
    return;
  }
  world_.after(cluster_.life(client.node), Duration(), [this, &client, number] {
    if (client.attempt == number && cluster_.speaks(client.node)) {
      send(client, *cluster_.node(client.node));
    }
  });
  world_.after(cluster_.plan().attempt * kTimeoutPerMille / 1000, [this, &client, number] {
    if (client.attempt == number) {
      on_failure(client, Status(Code::kUnknownOutcome, "no answer"));
    }
  });
}

void Registers::retry(Client& client) {
  ++client.attempt;
  client.node = NodeId();
  const uint64_t operation = client.operation;
  world_.after(Duration::nanos(prng_.between(1'000'000, 60'000'000)), [this, &client, operation] {
    if (client.operation == operation && client.stage != Stage::kResting) {
      if (world_.now() >= client.give_up && !client.final_read) {
        conclude(client, false);
      } else {
        attempt(client);
      }
    }
  });
}

void Registers::send(Client& client, node::Node& node) {
  const Asked asked{client.attempt, client.node};
  const auto done = [this, &client, asked](const Status& status, std::string_view answer,
                                           const state::Origin& origin) {
    on_answer(client, asked, status, answer, origin);
  };
  const GroupId group = group_of(client.key);
  if (client.op.kind == OpKind::kRead) {
    state::Query query;
    query.group = group;
    query.service = kService;
    query.mode = client.mode;
    query.body = client.body;
    query.timeout = cluster_.plan().attempt;
    if (client.is_cached) {
      node.cache().read({query, line_of(client.key)}, done);
    } else {
      node.query(query, done);
    }
    return;
  }
  state::Command command;
  command.group = group;
  command.service = kService;
  if (client.dedup == Dedup::kSlot) {
    command.session = state::kOwnSession;
  } else if (client.dedup == Dedup::kKey) {
    command.key = state::CommandKey::of(std::to_string(client.number) + "/" +
                                        std::to_string(client.operation));
  }
  command.body = client.body;
  command.timeout = cluster_.plan().attempt;
  // Only the newer release supports additions.
  const bool is_new = cluster_.plan().releases != 0 && client.op.kind == OpKind::kAdd;
  command.level = is_new ? Cluster::kNewerLevel : 0;
  node.propose(command, done);
}

void Registers::on_answer(Client& client, const Asked& asked, const Status& status,
                          std::string_view answer, const state::Origin& origin) {
  if (client.attempt != asked.attempt || !cluster_.speaks(asked.node)) {
    return;
  }
  if (status.ok()) {
    on_value(client, asked.node, answer, origin);
  } else {
    on_failure(client, status);
  }
}

void Registers::on_failure(Client& client, const Status& status) {
  const Retry advice = row_of(status.code()).retry;
  if (world_.tracing()) {
    world_.trace(NodeId(), "c" + std::to_string(client.number) + " n" +
                               std::to_string(client.node.value()) + ": " + status.to_string());
  }
  if (advice == Retry::kSafe || client.op.kind == OpKind::kRead) {
    retry(client);
    return;
  }
  if (status.code() == Code::kPreconditionFailed) {
    world_.count("refused_by_release");
  }
  if (advice == Retry::kWithKey && client.dedup == Dedup::kKey) {
    world_.count("retried_by_key");
    retry(client);
    return;
  }
  conclude(client, false);
}

void Registers::on_value(Client& client, NodeId asked, std::string_view bytes,
                         const state::Origin& origin) {
  const Result<RegisterAnswer> answer = decode_register_answer(bytes);
  if (!answer.ok()) {
    complain("c" + std::to_string(client.number) +
             " got a strange answer: " + answer.status().to_string());
    return;
  }
  client.op.ok = answer->ok;
  client.op.result = answer->value;
  ++answered_;
  if (world_.tracing()) {
    client.op.end = world_.now();
    world_.trace(asked, "key " + std::to_string(client.key) + " " + show(client.op));
  }
  if (client.mode.consistency == state::Consistency::kEventual) {
    check_eventual(client, asked, origin);
    rest(client);
    return;
  }
  if (client.mode.consistency == state::Consistency::kBounded) {
    const int64_t bound = client.mode.bound.nanos() / 1000 * (1000 + kBoundSlackPerMille);
    client.op.start = Instant::from_nanos(std::max<int64_t>(0, client.op.start.nanos() - bound));
    world_.count("bounded_read");
  }
  conclude(client, true);
}

void Registers::conclude(Client& client, bool known) {
  ++client.attempt;
  client.op.unknown = !known;
  client.op.end = world_.now();
  if (!known && client.op.kind == OpKind::kRead) {
    rest(client);
    return;
  }
  if (!known) {
    ++unknown_;
    world_.count("unknown_outcome");
  }
  histories_[client.key].push_back(client.op);
  rest(client);
}

void Registers::check_eventual(const Client& client, NodeId asked, const state::Origin& origin) {
  world_.count("eventual_read");
  if (!is_counter(client.key) && client.op.result != kAbsent) {
    const auto it = written_.find(client.op.result);
    if (it == written_.end()) {
      complain("an eventual read saw a value that nobody wrote: " + show(client.op));
    }
  }
  const GroupId group = group_of(client.key);
  if (origin.node == asked) {
    Index& seen = seen_index_[{cluster_.life(asked), group, cluster_.birth(asked, group)}];
    if (origin.index < seen) {
      complain("eventual reads of one process went back in time: " + show(client.op));
    }
    seen = origin.index;
  }
}

void Registers::finish() {
  stopped_ = true;
  finishing_ = true;
  for (uint32_t key = 0; key < cluster_.plan().keys; ++key) {
    to_read_.push_back(key);
  }
  for (Client& client : clients_) {
    // A client that rests for good is woken; a busy one notices by itself.
    if (client.stage == Stage::kResting) {
      begin(client);
    }
  }
}

bool Registers::idle() {
  return to_read_.empty() && std::all_of(clients_.begin(), clients_.end(), [](const Client& c) {
           return c.stage == Stage::kResting;
         });
}

std::string Registers::unfinished() {
  for (const Client& client : clients_) {
    if (client.stage != Stage::kResting) {
      return "c" + std::to_string(client.number) + " still waits, register " +
             std::to_string(client.key) + ": " + show(client.op);
    }
  }
  return "";
}

std::string Registers::check() {
  // A client that still waits has an operation with an unknown outcome.
  for (Client& client : clients_) {
    if (client.stage == Stage::kBusy && client.op.kind != OpKind::kRead) {
      client.op.unknown = true;
      histories_[client.key].push_back(client.op);
      client.stage = Stage::kResting;
    }
  }
  for (uint32_t key = 0; key < histories_.size(); ++key) {
    const Verdict verdict = check_linearizable(histories_[key]);
    if (verdict.kind == Verdict::Kind::kViolated) {
      return "register " + std::to_string(key) + " of group " +
             std::to_string(group_of(key).value()) + ": " + verdict.story;
    }
    undecided_ += verdict.kind == Verdict::Kind::kUndecided ? 1 : 0;
  }
  return "";
}

}  // namespace quorate::sim
