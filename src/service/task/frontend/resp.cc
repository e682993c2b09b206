// SPDX-License-Identifier: Apache-2.0
// The Redis commands TASK.* that cannot be generated, because their requests contain lists of
// structs. Each command carries a single task or result; a client uses pipelining to send many.
#include "service/task/frontend/protocols.h"

#include <string_view>
#include <utility>
#include <vector>

#include "resp/client/reply_target.h"
#include "resp/commands/verb_commands.h"
#include "resp/protocol/argument_field_source.h"
#include "service/task/state.h"

namespace quorate::resp {
namespace {

namespace task = service::task;

// `.min = 1` only marks the payload as required, which makes it a positional argument after the
// task's name. The payload may still be empty.
constexpr verb::Rule kPayloadArgument = {.min = 1, .text = "Input for the worker."};

// One task and its run: the fields of task::Submit that a Redis command can express.
struct SubmitArguments {
  task::Submit submit = {};
  task::Submit::Task item = {};
  static void fields(auto& self, auto& io) {
    using Fields = task::Submit::Task;
    io("run", self.submit.run, task::kRunName);
    io("name", self.item.name, Fields::kName);
    io("payload", self.item.payload, kPayloadArgument);
    io("pool", self.submit.pool, task::kPool);
    io("last", self.submit.seals_run, task::Submit::kSealsRun);
    io("family", self.item.family, Fields::kFamily);
    io("cpu", self.item.cpu, Fields::kCpu);
    io("memory", self.item.memory, Fields::kMemory);
    io("lock", self.item.locks, Fields::kLocks);
    io("label", self.item.labels, Fields::kLabels);
    io("alone", self.item.is_exclusive, Fields::kExclusive);
    io("after", self.item.after, Fields::kAfter);
    io("expected", self.item.expected_duration, Fields::kExpectedDuration);
    io("time_limit", self.item.time_limit, Fields::kTimeLimit);
    io("retries", self.item.retries, Fields::kTaskRetries);
  }
};

struct ReportArguments {
  task::TaskResult result = {};
  std::string_view pool = verb::kDefaultPool;
  static void fields(auto& self, auto& io) {
    io("", self.result);
    io("pool", self.pool, verb::kWorkerPool);
  }
};

struct RegisterArguments {
  task::Register worker = {};
  static void fields(auto& self, auto& io) {
    using Fields = task::Register;
    io("worker", self.worker.worker, task::kWorkerName);
    io("pool", self.worker.pool, verb::kWorkerPool);
    io("cpu", self.worker.cpu, Fields::kCpu);
    io("memory", self.worker.memory, Fields::kMemory);
    io("label", self.worker.labels, Fields::kLabels);
    io("lease", self.worker.lease, Fields::kLease);
  }
};

// Calls the task service, and lets `write_reply` turn a successful result into the Redis reply.
template <class Verb, class Write>
void call_and_reply(Client& client, ReplyTicket ticket, const Verb& verb, Write write_reply) {
  client.context().api_of<task::State>().call(
      verb, call_options(client),
      [target = reply_target_of(client, ticket), write_reply](
          const Result<typename Verb::Answer>& answer, const state::AnswerOrigin& origin) {
        target.report_if_timed_out(answer, origin, RequestKind::kService);
        target.finish([&](ReplyWriter& reply) {
          if (answer.ok()) {
            write_reply(*answer, reply);
          } else {
            write_status_error(answer.status(), reply);
          }
        });
      });
}

// TASK.SUBMIT run name payload [options]
void start_submit(Client& client, Arguments arguments, ReplyTicket ticket) {
  SubmitArguments parsed;
  if (const Status status = parse_arguments(arguments.subspan(1), parsed); !status.ok()) {
    return reply_target_of(client, ticket).fail(status);
  }
  parsed.submit.tasks = {parsed.item};
  call_and_reply(client, ticket, parsed.submit,
                 [](const task::SubmitResult& submitted, ReplyWriter& reply) {
                   reply.integer(static_cast<int64_t>(submitted.first_position));
                 });
}

// TASK.REPORT attempt verdict [options]
void start_report(Client& client, Arguments arguments, ReplyTicket ticket) {
  std::vector<std::string_view> named_arguments = {"attempt", arguments[1], "verdict",
                                                   arguments[2]};
  named_arguments.insert(named_arguments.end(), arguments.begin() + 3, arguments.end());
  ReportArguments parsed;
  if (const Status status = parse_arguments(named_arguments, parsed); !status.ok()) {
    return reply_target_of(client, ticket).fail(status);
  }
  const task::Report report{parsed.pool, {parsed.result}};
  call_and_reply(client, ticket, report,
                 [](const task::ReportResult& reported, ReplyWriter& reply) {
                   reply.bulk(verb::kNamesOf<task::ResultDisposition>[static_cast<size_t>(
                       reported.dispositions.front())]);
                 });
}

// TASK.REGISTER worker [options]
void start_register(Client& client, Arguments arguments, ReplyTicket ticket) {
  RegisterArguments parsed;
  if (const Status status = parse_arguments(arguments.subspan(1), parsed); !status.ok()) {
    return reply_target_of(client, ticket).fail(status);
  }
  call_and_reply(client, ticket, parsed.worker,
                 [](const task::RegisterResult& registered, ReplyWriter& reply) {
                   reply.integer(static_cast<int64_t>(registered.instance.value()));
                 });
}

constexpr std::string_view kSinceVersion = "7.0.15";
constexpr uint32_t kWriteCommandFlags = kWrite | kNoScript | kNoMulti | kAcceptsOnce | kNoInline;

constexpr CommandSpec kTaskCommands[] = {
    {"task.submit", -4, kWriteCommandFlags, 1, 1, 1, "task", kSinceVersion,
     "Adds a task to a run. Returns its position in the run. Options: POOL, LAST, FAMILY, CPU, "
     "MEMORY, LOCK, LABEL, ALONE, AFTER, EXPECTED, TIME_LIMIT, RETRIES.",
     start_submit},
    {"task.report", -3, kWriteCommandFlags, 1, 1, 1, "task", kSinceVersion,
     "Reports how an attempt ended, such as passed, failed or skipped. Returns what the cluster "
     "did with the result, such as 'counted', or 'superseded' if it came too late. "
     "Options: DURATION, CODE, MESSAGE, OUTPUT, VALUE, FINAL, POOL.",
     start_report},
    {"task.register", -2, kWriteCommandFlags, 1, 1, 1, "task", kSinceVersion,
     "Registers a worker. Returns a number that identifies this worker process. "
     "Options: POOL, CPU, MEMORY, LABEL, LEASE.",
     start_register},
};

}  // namespace

std::span<const CommandSpec> task_resp_commands() { return kTaskCommands; }

}  // namespace quorate::resp
