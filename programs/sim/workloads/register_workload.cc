// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/register_workload.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "kv/client/api.h"
#include "programs/sim/world/register_machine.h"
#include "service/cache/kv_rule.h"
#include "state/slots.h"

namespace quorate::sim {
namespace {

// The client's timeout, in thousandths of the node's timeout (SimulationPlan::attempt_timeout). It
// is longer, so that the node normally times out first.
constexpr int64_t kClientTimeoutPerMille = 1250;
constexpr Duration kRetryTimeout = Duration::seconds(8);
constexpr Duration kStalenessBounds[] = {Duration::millis(50), Duration::millis(300),
                                         Duration::seconds(2)};
// The tolerance for clock error when checking the staleness of a bounded read, in thousandths of
// the bound.
constexpr int64_t kBoundSlackPerMille = 100;

bool is_counter(uint32_t key) { return key % 2 == 1; }

int64_t register_value(const RedisReply& reply) {
  if (reply.kind == '_') {
    return kAbsent;
  }
  return leading_number(reply.text);
}

RedisConnection::Args read_prefix(const state::ReadMode& mode) {
  switch (mode.consistency) {
    case state::Consistency::kLinearizable: break;
    case state::Consistency::kFollower: return {"READ", "FOLLOWER"};
    case state::Consistency::kBounded:
      return {"READ", "BOUNDED", std::to_string(mode.staleness_bound.millis())};
    case state::Consistency::kEventual: return {"READ", "EVENTUAL"};
  }
  return {};
}

}  // namespace

RegisterWorkload::RegisterWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().clients),
      clients_(cluster.plan().clients),
      histories_(cluster.plan().keys) {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i + 1;
  }
  for (uint32_t key = 0; key < histories_.size(); ++key) {
    key_names_.push_back(
        key_in_group(cluster.plan(), group_of(key), "register" + std::to_string(key)));
  }
}

// Returns true if the register is stored as a Redis key, and false if it is stored in the test
// state machine RegisterMachine. A simulated rolling upgrade needs a command that the older release
// lacks, and uses RegisterMachine's "add" for that. So in such a simulation, all counters are
// stored in RegisterMachine.
bool RegisterWorkload::is_in_redis(uint32_t key) const {
  if (!cluster_.has_services()) {
    return false;
  }
  if (cluster_.plan().mixed_releases != 0) {
    return !is_counter(key);
  }
  return key % 8 < 6;
}

// ---- choosing operations ------------------------------------------------------------------------

void RegisterWorkload::start() {
  for (Client& client : clients_) {
    schedule_next(client);
  }
}

void RegisterWorkload::schedule_next(Client& client) {
  Duration pause = think_time() * client.pipeline_depth;
  // All clients pause together at the beginning of each period, so that groups become idle and stop
  // their heartbeats.
  const Duration period = Duration::seconds(8);
  const int64_t period_offset = (world_.now() - Instant()).nanos() % period.nanos();
  const int64_t idle_nanos =
      period.nanos() / 100 * static_cast<int64_t>(cluster_.plan().idle_percent);
  if (period_offset < idle_nanos) {
    pause = pause + Duration::nanos(idle_nanos - period_offset);
  }
  world_.schedule_after(pause, [this, &client] { begin_operation(client); });
}

// Starts one request, or a short pipeline of requests. The client then pauses in proportion to the
// number of requests, so that the average load stays the same.
void RegisterWorkload::begin_operation(Client& client) {
  if (stopped_) {
    return;
  }
  if (prng_.bernoulli(1, 8)) {
    client.node = NodeId();
  }
  client.pipeline_depth = prng_.bernoulli(1, 8) ? prng_.between(2, 4) : 1;
  for (int64_t count = 0; count < client.pipeline_depth; ++count) {
    Request& request = add_request(client, static_cast<uint32_t>(prng_.below(histories_.size())));
    request.is_awaited = true;
    request.give_up_at = world_.now() + kRetryTimeout;
    ++client.pending_requests;
    if (prng_.bernoulli(cluster_.plan().reads_percent, 100)) {
      choose_read(request);
    } else {
      choose_write(request, client.pipeline_depth == 1);
    }
    attempt(request);
  }
}

RegisterWorkload::Request& RegisterWorkload::add_request(Client& client, uint32_t key) {
  Request& request = requests_[++operations_];
  request.id = operations_;
  request.client = &client;
  request.key = key;
  request.op.client = client.number;
  request.op.start = world_.now();
  return request;
}

void RegisterWorkload::choose_read(Request& request) {
  if (is_in_redis(request.key) && prng_.bernoulli(cluster_.plan().cached_percent, 100)) {
    request.is_cached = true;
    return;
  }
  const uint64_t draw = prng_.below(10);
  if (draw < 5) {
    request.mode.consistency = state::Consistency::kLinearizable;
  } else if (draw < 8) {
    request.mode.consistency = state::Consistency::kFollower;
  } else if (draw < 9) {
    request.mode.consistency = state::Consistency::kBounded;
    request.mode.staleness_bound = kStalenessBounds[prng_.below(std::size(kStalenessBounds))];
  } else {
    request.mode.consistency = state::Consistency::kEventual;
  }
}

// Chooses a random write. A transaction is chosen only if the write is not part of a pipeline
// (`is_unpipelined`), because the EXEC of one request would cancel the WATCH of another.
void RegisterWorkload::choose_write(Request& request, bool is_unpipelined) {
  const uint64_t choice = prng_.below(4);
  if (choice == 0) {
    request.dedup = DedupMode::kKey;
  } else if (choice == 1 && is_in_redis(request.key)) {
    request.is_transaction = is_unpipelined;
  } else if (choice == 1) {
    request.dedup = DedupMode::kNone;
  }
  HistoryOperation& op = request.op;
  const uint64_t draw = prng_.below(10);
  if (draw == 9) {
    op.kind = OpKind::kDelete;
    return;
  }
  if (is_counter(request.key)) {
    op.kind = OpKind::kAdd;
    op.argument = 1;
    return;
  }
  register_by_value_.push_back(request.key);
  op.argument = static_cast<int64_t>(register_by_value_.size());
  op.kind = draw < 5 ? OpKind::kWrite : OpKind::kCas;
  // Let a compare-and-swap usually expect the last known value, so that it often succeeds.
  const std::vector<HistoryOperation>& history = histories_[request.key];
  if (op.kind == OpKind::kCas) {
    const bool expects_absent =
        history.empty() || history.back().kind == OpKind::kDelete || prng_.bernoulli(1, 10);
    if (expects_absent) {
      op.expected = kAbsent;
    } else if (history.back().kind == OpKind::kRead) {
      op.expected = history.back().result;
    } else {
      op.expected = history.back().argument;
    }
  }
}

// Returns padding, which makes logs and snapshots realistically large. It depends only on `number`,
// because a retry must send the same bytes.
std::string RegisterWorkload::padding_of(uint64_t number) const {
  return std::string(mix64(number) % (2 * cluster_.plan().value_bytes + 1), 'p');
}

std::string RegisterWorkload::text_of(int64_t value) const {
  return std::to_string(value) + ":" + padding_of(static_cast<uint64_t>(value));
}

// ---- attempts -----------------------------------------------------------------------------------

void RegisterWorkload::attempt(Request& request) {
  Client& client = *request.client;
  if (client.node.none()) {
    client.node = cluster_.random_entry_node(prng_);
  }
  if (!cluster_.is_alive(client.node)) {
    return retry(request);
  }
  const AttemptId attempt{request.id, ++request.attempt, client.node};
  world_.schedule_after(cluster_.plan().attempt_timeout * kClientTimeoutPerMille / 1000,
                        [this, attempt] {
                          if (Request* const pending = find(attempt)) {
                            on_timeout(*pending);
                          }
                        });
  if (is_in_redis(request.key) && !request.is_cached) {
    return send_to_redis(request, attempt);
  }
  // Run the call inside the node's simulated process, so that it is delayed if the node is paused,
  // and dropped if the node dies.
  world_.schedule_after(cluster_.incarnation(client.node), Duration(), [this, attempt] {
    const Request* const current = find(attempt);
    if (current != nullptr && current->is_cached) {
      read_cached(*current, attempt);
    } else if (current != nullptr) {
      send_to_node(*current, attempt);
    }
  });
}

RegisterWorkload::Request* RegisterWorkload::find(const AttemptId& attempt) {
  const auto found = requests_.find(attempt.request);
  const bool is_current = found != requests_.end() && found->second.attempt == attempt.number;
  return is_current ? &found->second : nullptr;
}

void RegisterWorkload::retry(Request& request) {
  request.client->node = NodeId();
  const AttemptId retry_id{request.id, ++request.attempt, NodeId()};
  world_.schedule_after(Duration::nanos(prng_.between(1'000'000, 60'000'000)), [this, retry_id] {
    Request& retried = *find(retry_id);
    if (world_.now() >= retried.give_up_at) {
      end_with_unknown_outcome(retried);
    } else {
      attempt(retried);
    }
  });
}

// Handles a client timeout. A node keeps retrying a Redis command for much longer than the client
// waits. The client continues on a new connection, but usually keeps the old one open, because a
// late reply gives the linearizability check more information than an unknown outcome.
void RegisterWorkload::on_timeout(Request& request) {
  Client& client = *request.client;
  if (const std::shared_ptr<RedisConnection> old = std::move(client.connection)) {
    if (prng_.bernoulli(1, 8)) {
      old->reset();
    } else {
      old->close_when_idle();
    }
  }
  if (is_in_redis(request.key) && request.op.kind != OpKind::kRead &&
      request.dedup == DedupMode::kSession) {
    client.node = NodeId();
    release_client(request);
  } else {
    on_failure(request, Status(Code::kUnknownOutcome, "no response"));
  }
}

// ---- through the node's Proposer ----------------------------------------------------------------

void RegisterWorkload::send_to_node(const Request& request, const AttemptId& attempt) {
  const auto done = [this, attempt](const Status& status, std::string_view bytes,
                                    const state::AnswerOrigin& origin) {
    Request* const current = find(attempt);
    if (current == nullptr || !cluster_.is_alive(attempt.node)) {
      return;
    }
    if (!status.ok()) {
      return on_failure(*current, status);
    }
    const Result<RegisterAnswer> answer = decode_register_answer(bytes);
    if (!answer.ok()) {
      return report_violation("cannot decode the response of a register: " +
                              answer.status().to_string());
    }
    check_monotonic(*current, attempt.node, origin);
    on_result(*current, answer->ok, answer->value);
  };
  const HistoryOperation& op = request.op;
  std::string padding;
  if (op.kind != OpKind::kRead) {
    padding = padding_of(request.id);
  }
  const std::string body =
      encode(RegisterCommand{op.kind, request.key, op.argument, op.expected, padding});
  node::Node& node = *cluster_.node(attempt.node);
  const SimulationPlan& plan = cluster_.plan();
  if (op.kind == OpKind::kRead) {
    return node.query(
        {group_of(request.key), kRegisterServiceId, request.mode, body, plan.attempt_timeout},
        done);
  }
  state::Command command;
  command.group = group_of(request.key);
  command.service = kRegisterServiceId;
  if (request.dedup == DedupMode::kSession) {
    command.session = state::kOwnSession;
  } else if (request.dedup == DedupMode::kKey) {
    command.key = state::IdempotencyKey::of(std::to_string(request.id));
  }
  command.body = body;
  command.timeout = plan.attempt_timeout;
  command.level =
      plan.mixed_releases != 0 && op.kind == OpKind::kAdd ? Cluster::kNewerFormatLevel : 0;
  node.propose(command, done);
}

void RegisterWorkload::read_cached(const Request& request, const AttemptId& attempt) {
  const auto done = [this, attempt](const Status& status, std::string_view bytes,
                                    const state::AnswerOrigin&) {
    Request* const current = find(attempt);
    if (current == nullptr || !cluster_.is_alive(attempt.node)) {
      return;
    }
    const Result<kv::GetResult> found = kv::result_of<kv::GetResult>(status, bytes);
    if (found.ok()) {
      on_result(*current, true, leading_number(found->item.value));
    } else if (found.status().code() == Code::kNotFound) {
      on_result(*current, false, kAbsent);
    } else {
      on_failure(*current, found.status());
    }
  };
  const std::string& name = key_names_[request.key];
  std::string body;
  kv::encode(kv::Get{.key = name}, body);
  const state::Query query{
      group_of(request.key), state::ServiceId::kKv, {}, body, cluster_.plan().attempt_timeout};
  coherence::NodeCacheApi& cache = cluster_.node(attempt.node)->cache();
  cache.set_region(0, {.entries_max = cluster_.plan().cache_capacity});  // lost in a restart
  cache.read({query, service::cache::cache_line_of({}, name)}, done);
}

// ---- through a Redis connection -----------------------------------------------------------------

void RegisterWorkload::send_to_redis(const Request& request, const AttemptId& attempt) {
  std::shared_ptr<RedisConnection>& connection = request.client->connection;
  if (connection == nullptr || !connection->is_open() || connection->node() != attempt.node) {
    if (connection != nullptr) {
      connection->close_when_idle();
    }
    connection = RedisConnection::open(cluster_, attempt.node, prng_, {});
  }
  auto done = [this, attempt](const RedisReply* reply) { on_reply(attempt, reply); };
  if (!request.is_transaction) {
    connection->send(command_of(request), done);
  } else if (request.op.kind == OpKind::kCas) {
    watch_and_swap(request, attempt);
  } else {
    const Args padding_command = {"SET", key_names_[request.key] + ":padding",
                                  padding_of(request.id)};
    connection->send_all({{"MULTI"}, command_of(request), padding_command, {"EXEC"}}, done);
  }
}

RegisterWorkload::Args RegisterWorkload::command_of(const Request& request) const {
  const HistoryOperation& op = request.op;
  const std::string& name = key_names_[request.key];
  Args args = read_prefix(request.mode);
  if (request.dedup == DedupMode::kKey) {
    args = {"ONCE", std::to_string(request.id)};
  }
  const auto with_prefix = [&args](const Args& suffix) {
    args.append_range(suffix);
    return std::move(args);
  };
  switch (op.kind) {
    case OpKind::kRead: return with_prefix({"GET", name});
    case OpKind::kWrite: return with_prefix({"SET", name, text_of(op.argument)});
    case OpKind::kDelete: return with_prefix({"DEL", name});
    case OpKind::kAdd: return with_prefix({"INCR", name});
    case OpKind::kCas: break;
  }
  if (op.expected == kAbsent) {
    return with_prefix({"SET", name, text_of(op.argument), "NX"});
  }
  return with_prefix({"KV.PUT", name, text_of(op.argument), "IFVALUE", text_of(op.expected)});
}

void RegisterWorkload::watch_and_swap(const Request& request, const AttemptId& attempt) {
  RedisConnection& connection = *request.client->connection;
  const std::string& name = key_names_[request.key];
  connection.send({"WATCH", name}, [&connection](const RedisReply* reply) {
    if (reply != nullptr && reply->kind == '-') {
      connection.reset();
    }
  });
  connection.send({"GET", name}, [this, attempt, &connection, &name](const RedisReply* reply) {
    Request& current = *find(attempt);
    if (!status_of(reply).ok()) {
      if (reply != nullptr) {
        connection.reset();  // ends the WATCH
      }
      on_failure(current, Status(Code::kUnavailable, "the transaction was not sent"));
    } else if (register_value(*reply) != current.op.expected) {
      connection.send({"UNWATCH"}, [](const RedisReply*) {});
      on_result(current, false, 0);
    } else {
      connection.send_all({{"MULTI"}, {"SET", name, text_of(current.op.argument)}, {"EXEC"}},
                          [this, attempt](const RedisReply* exec) { on_reply(attempt, exec); });
    }
  });
}

void RegisterWorkload::on_reply(const AttemptId& attempt, const RedisReply* reply) {
  Request* const request = find(attempt);
  if (request == nullptr) {
    return;
  }
  const OpKind kind = request->op.kind;
  const Status status = status_of(reply);
  if (kind == OpKind::kCas &&
      (status.code() == Code::kPreconditionFailed || status.code() == Code::kNotFound)) {
    return on_result(*request, false, 0);
  }
  if (!status.ok() && info_of(status.code()).retry == RetrySafety::kNo) {
    return report_violation(
        str_format("a command on {} was refused: {}", key_names_[request->key], reply->text));
  }
  if (!status.ok()) {
    return on_failure(*request, status);
  }
  if (request->is_transaction && reply->elements.empty()) {
    // EXEC was aborted because the key was written since WATCH, perhaps with the same value. That
    // says nothing about the value, so the operation is left out of the history.
    world_.count("redis_exec_aborted");
    ++completed_operations_;
    return end(*request);
  }
  const RedisReply& result = request->is_transaction ? reply->elements.front() : *reply;
  world_.count(kind == OpKind::kRead ? "redis_register_read" : "redis_register_written");
  const bool ok = kind == OpKind::kDelete ? result.number == 1 : result.kind != '_';
  on_result(*request, ok, register_value(result));
}

// ---- outcomes -----------------------------------------------------------------------------------

void RegisterWorkload::on_failure(Request& request, const Status& status) {
  if (world_.tracing()) {
    world_.trace(NodeId(), str_format("key {} {}: {}", request.key, format_operation(request.op),
                                      status.to_string()));
  }
  const RetrySafety retry_safety = info_of(status.code()).retry;
  if (request.op.kind == OpKind::kRead ||
      (retry_safety == RetrySafety::kSafe && request.is_awaited)) {
    return retry(request);
  }
  if (retry_safety == RetrySafety::kSafe) {
    return end(request);  // the write had no effect, and its client no longer waits
  }
  if (retry_safety == RetrySafety::kWithIdempotencyKey && request.dedup == DedupMode::kKey) {
    world_.count("retried_by_key");
    return retry(request);
  }
  if (status.code() == Code::kPreconditionFailed) {
    world_.count("refused_by_release");
    if (request.attempt == 1) {
      return end(request);  // the write had no effect; an earlier attempt might have had one
    }
  }
  end_with_unknown_outcome(request);
}

void RegisterWorkload::on_result(Request& request, bool ok, int64_t value) {
  HistoryOperation& op = request.op;
  op.ok = ok;
  op.result = value;
  op.end = world_.now();
  ++completed_operations_;
  if (world_.tracing()) {
    world_.trace(NodeId(), str_format("key {} {}", request.key, format_operation(op)));
  }
  if (request.mode.consistency == state::Consistency::kEventual) {
    world_.count("eventual_read");
    const auto value_index = static_cast<uint64_t>(value) - 1;
    const bool was_written =
        value_index < register_by_value_.size() && register_by_value_[value_index] == request.key;
    if (!is_counter(request.key) && value != kAbsent && !was_written) {
      report_violation("an eventual read saw a value that nobody wrote: " + format_operation(op));
    }
    return end(request);
  }
  if (request.mode.consistency == state::Consistency::kBounded) {
    const int64_t bound =
        request.mode.staleness_bound.nanos() / 1000 * (1000 + kBoundSlackPerMille);
    op.start = Instant::from_nanos(std::max<int64_t>(0, op.start.nanos() - bound));
    world_.count("bounded_read");
  }
  histories_[request.key].push_back(op);
  end(request);
}

void RegisterWorkload::check_monotonic(const Request& request, NodeId queried_node,
                                       const state::AnswerOrigin& origin) {
  if (request.mode.consistency != state::Consistency::kEventual || origin.node != queried_node) {
    return;
  }
  const GroupId group = group_of(request.key);
  Index& seen = seen_index_[{cluster_.incarnation(queried_node), group,
                             cluster_.replica_incarnation(queried_node, group)}];
  if (origin.index < seen) {
    report_violation("eventual reads of one process went back in time: " +
                     format_operation(request.op));
  }
  seen = origin.index;
}

void RegisterWorkload::end_with_unknown_outcome(Request& request) {
  if (request.op.kind != OpKind::kRead) {
    ++unknown_outcomes_;
    world_.count("unknown_outcome");
    request.op.outcome_unknown = true;
    request.op.end = world_.now();
    histories_[request.key].push_back(request.op);
  }
  end(request);
}

void RegisterWorkload::end(Request& request) {
  release_client(request);
  requests_.erase(uint64_t{request.id});
}

void RegisterWorkload::release_client(Request& request) {
  if (std::exchange(request.is_awaited, false) && --request.client->pending_requests == 0) {
    schedule_next(*request.client);
  }
}

// ---- the end of a run ---------------------------------------------------------------------------

void RegisterWorkload::start_final_reads() {
  stopped_ = true;
  for (uint32_t key = 0; key < histories_.size(); ++key) {
    attempt(add_request(clients_[key % clients_.size()], key));
  }
}

std::string RegisterWorkload::describe_unfinished() {
  const Request& request = requests_.begin()->second;
  return str_format("register {} still waits for {}", request.key, format_operation(request.op));
}

std::string RegisterWorkload::check() {
  while (!requests_.empty()) {
    end_with_unknown_outcome(requests_.begin()->second);
  }
  for (uint32_t key = 0; key < histories_.size(); ++key) {
    const LinearizabilityResult verdict = check_linearizable(histories_[key]);
    if (verdict.kind == LinearizabilityResult::Kind::kViolated) {
      return str_format("register {} of group {}: {}", key, group_of(key), verdict.explanation);
    }
    if (verdict.kind == LinearizabilityResult::Kind::kUndecided) {
      ++undecided_histories_;
    }
  }
  return check_write_latency();
}

std::string RegisterWorkload::check_write_latency() const {
  // The first leaders have been elected by then.
  const Instant warmup_end = Instant() + Duration::seconds(2);
  const Duration limit = cluster_.plan().write_p99_max;
  size_t writes = 0;
  size_t slow_writes = 0;
  for (const std::vector<HistoryOperation>& history : histories_) {
    for (const HistoryOperation& op : history) {
      if (op.kind != OpKind::kRead && op.start >= warmup_end) {
        ++writes;
        slow_writes += op.end - op.start > limit ? 1 : 0;
      }
    }
  }
  if (limit == Duration() || slow_writes * 100 <= writes) {
    return "";
  }
  return str_format("{} of {} writes took more than {} ms", slow_writes, writes, limit.millis());
}

}  // namespace quorate::sim
