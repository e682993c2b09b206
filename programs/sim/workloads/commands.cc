// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/commands.h"

#include <memory>
#include <utility>

#include "base/text.h"
#include "kv/state.h"
#include "redis/command.h"
#include "redis/wire/part.h"
#include "state/slots.h"

namespace quorate::sim {
namespace {

using KvRun = kv::Run;

enum class Shape : uint8_t { kList, kHash, kSet };
constexpr uint32_t kShapes = 3;
constexpr uint32_t kNumberKeys = 2 * kShapes;
constexpr int64_t kListStep = 100;
constexpr int64_t kSetMembers = 70;
constexpr Duration kRunTimeout = Duration::seconds(4);
constexpr Duration kAuditEvery = Duration::seconds(1);
// Half the time after which the group gives a held job back.
constexpr Duration kUnackedForCertain = Duration::seconds(5);

// The field is negative while the script runs. The member that the last script drew must be the one
// that its replicas have removed.
constexpr char kAddingScript[] = R"(
  local sum = (redis.call('HGET', KEYS[1], 'n') or 0) + 1
  redis.call('HSET', KEYS[1], 'n', -1)
  local drawn, pool = redis.call('HGET', KEYS[1], 'drawn'), KEYS[1] .. ':pool'
  if drawn and redis.call('SISMEMBER', pool, drawn) == 1 then return -2 end
  redis.call('SADD', pool, 'a', 'b', 'c', 'd')
  for i = 1, 100 do redis.call('HEXISTS', KEYS[1], i) end
  redis.call('HSET', KEYS[1], 'n', sum, 'drawn', redis.call('SPOP', pool))
  redis.call('PEXPIRE', KEYS[1], 86400000 + math.random(1000))
  return sum)";
constexpr char kReadingScript[] = "return redis.call('HGET', KEYS[1], 'n')";

Shape shape_of(uint32_t key) { return static_cast<Shape>(key % kShapes); }
std::string number_key(uint32_t key) { return "number" + std::to_string(key); }

std::string encoded(const std::vector<std::vector<std::string>>& commands) {
  std::string bytes;
  for (const std::vector<std::string>& words : commands) {
    redis::append_command(std::vector<std::string_view>(words.begin(), words.end()), bytes);
  }
  return bytes;
}

redis::Part first_part(std::string_view& reply) {
  redis::Part part;
  return redis::take_part(reply, part) ? part : redis::Part();
}

// Returns -1 if the text does not begin with a number.
int64_t leading_number(std::string_view text) {
  int64_t number = 0;
  return read_whole(text.substr(0, text.find(':')), number) ? number : -1;
}

}  // namespace

Commands::Commands(Cluster& cluster)
    : Workload(cluster, cluster.plan().redis_clients), histories_(kNumberKeys) {}

void Commands::start() {
  for (uint32_t client = 1; client <= cluster_.plan().redis_clients; ++client) {
    rest(client);
  }
  if (cluster_.plan().redis_clients != 0) {
    audit();
  }
}

void Commands::rest(uint32_t client) {
  world_.after(pause(), [this, client] {
    const uint64_t choice = prng_.below(100);
    if (stopped_ && jobs_open_.empty()) {
      return;
    }
    if (stopped_ || choice < 15) {
      pop(client);
    } else if (choice < 25) {
      push(client);
    } else if (choice < 27) {
      trespass(client);
    } else {
      operate(client, static_cast<uint32_t>(prng_.below(kNumberKeys)));
    }
  });
}

// ---- numbers ------------------------------------------------------------------------------------

void Commands::operate(uint32_t client, uint32_t key) {
  Operation operation;
  operation.client = client;
  operation.start = world_.now();
  Request request = reading(key);
  if (!prng_.bernoulli(cluster_.plan().reads_percent, 100)) {
    request = change(key, operation);
  } else if (shape_of(key) == Shape::kHash && prng_.bernoulli(2, 3)) {
    request =
        run_of(key, {{"EVAL_RO", kReadingScript, "1", number_key(key)}}, {.is_speculative = true});
  }
  send(request, [this, client, key, operation, request](const Outcome& first) {
    record(key, operation, first);
    if (!first.is_done || request.key.none()) {
      return rest(client);
    }
    send(request, [this, client, first](const Outcome& again) {
      world_.count("redis_repeated_by_key", again.is_done ? 1 : 0);
      if (again.is_done && again.last != first.last) {
        complain("a script replied " + first.last + ", and " + again.last + " with the same key");
      }
      rest(client);
    });
  });
}

Commands::Request Commands::change(uint32_t key, Operation& operation) {
  const std::string name = number_key(key);
  operation.kind = OpKind::kAdd;
  operation.argument = 1;
  if (shape_of(key) == Shape::kHash) {
    if (prng_.bernoulli(1, 3)) {
      return run_of(key, {{"HINCRBY", name, "n", "1"}});
    }
    Request request = run_of(key, {{"EVAL", kAddingScript, "1", name}}, {.is_speculative = true});
    if (prng_.bernoulli(1, 5)) {
      request.key = state::CommandKey::of("script " + std::to_string(++numbers_));
    }
    return request;
  }
  if (shape_of(key) == Shape::kSet) {
    operation.kind = OpKind::kWrite;
    operation.argument = ++numbers_;
    Words add = {"SADD", name + ":next"};
    for (int64_t member = 0; member < kSetMembers; ++member) {
      add.push_back(std::to_string(operation.argument) + ":" + std::to_string(member));
    }
    return run_of(key, {add, {"RENAME", name + ":next", name}}, {.kind = KvRun::Kind::kAtomic});
  }
  if (prng_.bernoulli(1, 4)) {
    operation.kind = OpKind::kDelete;
    return run_of(key, {{"DEL", name}});
  }
  Words push = {"RPUSH", name};
  push.resize(push.size() + kListStep, "x");
  return run_of(key, {push});
}

Commands::Request Commands::reading(uint32_t key) const {
  const std::string name = number_key(key);
  const Words reads[kShapes] = {{"LLEN", name}, {"HGET", name, "n"}, {"SMEMBERS", name}};
  const std::string commands = encoded({reads[key % kShapes]});
  Request request{group_of(key), {}, true};
  kv::encode(kv::Query(KvRun{.commands = commands}), request.body);
  return request;
}

void Commands::record(uint32_t key, Operation operation, const Outcome& outcome) {
  operation.end = world_.now();
  operation.unknown = outcome.is_unknown;
  if (outcome.is_done && operation.kind == OpKind::kDelete) {
    operation.ok = outcome.last == ":1\r\n";
  } else if (outcome.is_done && operation.kind != OpKind::kWrite) {
    operation.result = value_in(key, outcome.last);
  }
  if (outcome.is_done || outcome.is_unknown) {
    histories_[key].push_back(operation);
  }
}

int64_t Commands::value_in(uint32_t key, std::string_view reply) {
  const std::string whole(reply.substr(0, 200));
  const redis::Part head = first_part(reply);
  if (head.kind == '_' || head.text == "0") {
    return kAbsent;
  }
  int64_t value = leading_number(head.text);
  if (shape_of(key) == Shape::kList) {
    value = value % kListStep == 0 ? value / kListStep : -1;
  } else if (shape_of(key) == Shape::kSet) {
    value = head.number == kSetMembers ? leading_number(first_part(reply).text) : -1;
    for (int64_t member = 1; member < kSetMembers; ++member) {
      value = leading_number(first_part(reply).text) == value ? value : -1;
    }
  }
  if (value < 0) {
    complain(number_key(key) + " was seen in a state that no command leaves: " + whole);
  }
  return value;
}

// Clients seldom come in the few microseconds of a pause, so this reader waits for one.
void Commands::after_event(NodeId id) {
  if (cluster_.plan().redis_clients == 0) {
    return;
  }
  const auto key = static_cast<uint32_t>(prng_.below(kNumberKeys));
  node::Node& node = *cluster_.node(id);
  const node::Group* const group = node.group(group_of(key));
  if (group == nullptr || !group->state().is_occupied() || cluster_.is_paused(id)) {
    return;
  }
  world_.count("redis_read_in_pause");
  const Request request = reading(key);
  node.query(
      {request.group, state::ServiceId::kKv, {state::Consistency::kEventual, {}}, request.body},
      [this, key](const Status& status, std::string_view answer, const state::Origin&) {
        if (const Outcome outcome = outcome_of(status, answer); outcome.is_done) {
          (void)value_in(key, outcome.last);
        }
      });
}

void Commands::trespass(uint32_t client) {
  const KvRun limited{
      .is_speculative = true,
      .access = {.user = "guest", .is_limited = true, .grants = {{"guest", UINT8_MAX}}}};
  const Words script = {"EVAL", "return redis.pcall('GET', 'secret')", "1", "guest"};
  send(run_of(0, {script}, limited), [this, client](const Outcome& outcome) {
    if (outcome.is_done && !outcome.last.starts_with('-')) {
      complain("a script read a key without the right: " + outcome.last);
    }
    rest(client);
  });
}

// A trial must also restore what the machine derives from its rows.
void Commands::audit() {
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    if (const NodeId leader = cluster_.leader_of(GroupId(number)); !leader.none()) {
      cluster_.node(leader)->group(GroupId(number))->machine().check_invariants();
    }
  }
  if (!stopped_) {
    world_.after(kAuditEvery, [this] { audit(); });
  }
}

std::string Commands::check() {
  for (uint32_t key = 0; key < kNumberKeys; ++key) {
    const Verdict verdict = check_linearizable(histories_[key]);
    if (verdict.kind != Verdict::Kind::kLinearizable) {
      return number_key(key) + ": " + verdict.story;
    }
  }
  return "";
}

// ---- jobs ---------------------------------------------------------------------------------------

void Commands::push(uint32_t client) {
  const int64_t job = ++numbers_;
  send(run_of(0, {{"RPUSH", "jobs", std::to_string(job)}}),
       [this, client, job](const Outcome& outcome) {
         if (outcome.is_done && !jobs_taken_.contains(job)) {
           jobs_open_.insert(job);
         }
         rest(client);
       });
}

// Each pop comes from a new connection, so none ends the hold of an earlier one.
void Commands::pop(uint32_t client) {
  const std::string pop_id = std::to_string(++numbers_);
  const KvRun blocking{.kind = KvRun::Kind::kBlocking, .pop_id = pop_id};
  send(run_of(0, {{"BLPOP", "jobs", "1"}}, blocking),
       [this, client, pop_id, begun = world_.now()](const Outcome& outcome) {
         std::string_view reply = outcome.last;
         if (first_part(reply).kind != '*') {
           return rest(client);
         }
         (void)first_part(reply);
         release(client, pop_id, leading_number(first_part(reply).text), begun);
       });
}

// The client has taken the job, or has left before the reply.
void Commands::release(uint32_t client, const std::string& pop_id, int64_t job, Instant popped) {
  if (jobs_released_.contains(job)) {
    complain("job " + std::to_string(job) + " was popped again after its release");
  }
  const bool has_left = !stopped_ && prng_.bernoulli(1, 5);
  world_.count(has_left ? "redis_job_given_back" : "redis_job_taken");
  if (!has_left) {
    jobs_open_.erase(job);
    jobs_taken_.insert(job);
  }
  Request request{group_of(0), {}};
  kv::encode(kv::Command(kv::Release{{pop_id}, has_left}), request.body);
  send(request, [this, client, job, has_left, popped](const Outcome& outcome) {
    if (outcome.is_done && !has_left && world_.now() - popped < kUnackedForCertain) {
      jobs_released_.insert(job);
    }
    rest(client);
  });
}

std::string Commands::unfinished() {
  return jobs_open_.empty() ? "a command has no end" : "job " + std::to_string(*jobs_open_.begin());
}

// ---- requests -----------------------------------------------------------------------------------

GroupId Commands::group_of(uint32_t key) const {
  return GroupId(1 + key % static_cast<uint32_t>(cluster_.plan().groups));
}

Commands::Request Commands::run_of(uint32_t key, const std::vector<Words>& commands,
                                   KvRun run) const {
  const std::string bytes = encoded(commands);
  run.commands = bytes;
  run.seed = static_cast<uint64_t>(world_.now().nanos());
  Request request{group_of(key), {}};
  kv::encode(kv::Command(run), request.body);
  return request;
}

// The request is an event of the node's process: a paused one answers late, a dead one never.
void Commands::send(const Request& request, Then then) {
  const NodeId id = cluster_.any_entry_node(prng_);
  if (!cluster_.running(id)) {
    return then({});
  }
  ++under_way_;
  const auto end = [this, once = std::make_shared<Then>(std::move(then))](const Outcome& outcome) {
    if (*once != nullptr) {
      --under_way_;
      std::exchange(*once, nullptr)(outcome);
    }
  };
  world_.after(kRunTimeout * 2, [end] { end({.is_unknown = true}); });
  world_.after(cluster_.life(id), Duration(), [this, id, request, end] {
    const auto done = [this, id, end](const Status& status, std::string_view answer,
                                      const state::Origin&) {
      const Outcome outcome =
          cluster_.speaks(id) ? outcome_of(status, answer) : Outcome{.is_unknown = true};
      world_.after(Duration(), [end, outcome] { end(outcome); });
    };
    constexpr state::ServiceId kKv = state::ServiceId::kKv;
    node::Node& node = *cluster_.node(id);
    request.is_query ? node.query({request.group, kKv, {}, request.body, kRunTimeout}, done)
                     : node.propose({request.group, kKv, state::kOwnSession, 0, request.body,
                                     kRunTimeout, request.key},
                                    done);
  });
}

Commands::Outcome Commands::outcome_of(const Status& status, std::string_view answer) {
  const kv::Answer said = status.ok() ? kv::decode_answer(answer) : status;
  if (const auto* const ran = std::get_if<kv::Ran>(&said); ran != nullptr && !ran->sizes.empty()) {
    world_.count("redis_run");
    return {true, false, std::string(ran->replies.substr(ran->replies.size() - ran->sizes.back()))};
  }
  const auto* const refusal = std::get_if<Status>(&said);
  if (refusal == nullptr) {
    return {.is_done = true};
  }
  const bool is_unknown = refusal->code() == Code::kUnknownOutcome;
  if (!is_unknown && refusal->code() != Code::kUnavailable && refusal->code() != Code::kTimeout) {
    complain("a command of Redis was refused: " + refusal->to_string());
  }
  world_.count(is_unknown ? "redis_unknown" : "redis_refused");
  return {.is_unknown = is_unknown};
}

}  // namespace quorate::sim
