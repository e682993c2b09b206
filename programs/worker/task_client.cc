// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/task_client.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "clients/http/node_discovery.h"
#include "programs/worker/payload.h"
#include "programs/worker/result_text.h"
#include "service/task/verbs.h"

namespace quorate::worker {

using runner::TaskUpdate;
using verbs::Sequence;
using verbs::Verdict;

namespace {

// After this time without a response, the client tries the next node.
constexpr Duration kAttemptTimeout = Duration::seconds(3);
// The timeout of a long poll is the time that the server may wait, plus this margin.
constexpr Duration kLongPollTimeoutMargin = Duration::seconds(5);
constexpr uint64_t kPageItems = 10'000;
constexpr size_t kReasonBytesMax = 200;

// runner::Outcome lists the same cases in the same order as Verdict::kPassed to Verdict::kLost.
// Verdict also has kNone at 0, so the two functions below convert by adding or subtracting one.
static_assert(static_cast<size_t>(Verdict::kLost) == runner::kOutcomeCount);
Verdict verdict_of(runner::Outcome outcome) {
  return static_cast<Verdict>(static_cast<uint8_t>(outcome) + 1);
}
std::optional<runner::Outcome> outcome_of(Verdict verdict) {
  if (verdict == Verdict::kNone || verdict > Verdict::kLost) {
    return std::nullopt;
  }
  return static_cast<runner::Outcome>(static_cast<uint8_t>(verdict) - 1);
}

// Rounds a very short duration up to 1 ms. The API uses whole milliseconds, and would interpret
// zero as "unknown".
Duration round_up_to_1ms(Duration duration) {
  if (duration == Duration()) {
    return duration;
  }
  return std::max(duration, Duration::millis(1));
}

std::optional<Duration> nullopt_if_zero(Duration duration) {
  if (duration == Duration()) {
    return std::nullopt;
  }
  return duration;
}

// Parses an attempt ID. An invalid ID, as from a corrupt line of the worker's journal, yields the
// attempt 0-0-0. That is harmless, because the cluster has no such attempt.
verbs::AttemptId parse_attempt_id(const std::string& word) {
  const Result<verbs::AttemptId> attempt = verbs::AttemptId::parse(word);
  if (!attempt.ok()) {
    return verbs::AttemptId();
  }
  return *attempt;
}

std::vector<verbs::AttemptId> parse_attempt_ids(const std::vector<std::string>& words) {
  std::vector<verbs::AttemptId> attempts;
  std::ranges::transform(words, std::back_inserter(attempts), parse_attempt_id);
  return attempts;
}

std::string format_attempt_id(const verbs::AttemptId& attempt) {
  if (attempt == verbs::AttemptId()) {
    return "";
  }
  return text_of(attempt);
}

std::vector<verbs::ResourceAmount> to_api_slots(const NamedResourceCounts& slots) {
  std::vector<verbs::ResourceAmount> all;
  for (const auto& [name, count] : slots) {
    all.push_back({name, count});
  }
  return all;
}

verbs::Submit::Task to_api_task(const NewTask& task) {
  verbs::Submit::Task api_task = {.name = task.name,
                                  .payload = task.payload,
                                  .family = task.family,
                                  .cpu = task.cpu,
                                  .memory = task.memory,
                                  .slots = to_api_slots(task.slots),
                                  .locks = {task.locks.begin(), task.locks.end()},
                                  .labels = {task.labels.begin(), task.labels.end()},
                                  .is_exclusive = task.is_exclusive,
                                  .expected_duration = round_up_to_1ms(task.expected_duration),
                                  .time_limit = round_up_to_1ms(task.time_limit),
                                  .retries = task.retries};
  for (const runner::TaskPosition other : task.dependencies) {
    api_task.after.emplace_back(other);
  }
  return api_task;
}

// True if the tasks of the run come from the routes of the test coordinator. Their payload is the
// whole request, with any fields. A run of `quorate exec` or `quorate test` has shared data.
bool has_coordinator_tasks(const verbs::LeaseResult::Run& run) {
  const std::string_view name = run.name.substr(0, run.name.find(verbs::kRetryInfix));
  return run.shared_data.empty() &&
         (name == verbs::kRollingRun || name.starts_with(verbs::kClosedRunPrefix));
}

Result<LeasedTasks> leases_of(const Result<client::DecodedResponse<verbs::LeaseResult>>& response) {
  RETURN_IF_ERROR(response);
  LeasedTasks leased = {
      .leases = {}, .run_payloads = {}, .cursor = response->last_lease_sequence.value()};
  for (const verbs::LeasedTask& lease : response->tasks) {
    const auto run =
        std::ranges::find(response->runs, lease.attempt.run, &verbs::LeaseResult::Run::run);
    std::string payload(lease.payload);
    if (run != response->runs.end() && has_coordinator_tasks(*run)) {
      payload = keep_public_fields(payload);
    }
    leased.leases.push_back({text_of(lease.attempt), std::string(lease.name), std::move(payload),
                             lease.tries, lease.time_limit, lease.has_locks});
  }
  for (const verbs::LeaseResult::Run& run : response->runs) {
    leased.run_payloads[std::to_string(run.run.value())] = run.shared_data;
  }
  return leased;
}

// Returns nullopt if the attempt has no result because it was cancelled or is still running.
std::optional<runner::AttemptReport> report_from(const verbs::TaskResult& result) {
  const std::optional<runner::Outcome> outcome = outcome_of(result.verdict);
  if (!outcome && result.verdict != Verdict::kNotRun) {
    return std::nullopt;
  }
  runner::AttemptReport report;
  report.outcome = outcome.value_or(runner::Outcome::kFailed);
  report.duration = result.duration;
  report.exit_code = static_cast<uint32_t>(result.exit_code);
  parse_message(result.message, report);
  if (result.verdict == Verdict::kNotRun && report.message.empty()) {
    report.message = "not run, because a task that it depends on has failed";
  } else if (result.verdict == Verdict::kLost && report.message.empty()) {
    report.message = "every worker that ran this task died or became unreachable";
  }
  report.output = unpack(result.output);
  return report;
}

client::Options with_timeouts(client::Options options, Duration attempt_timeout) {
  options.attempt_timeout = attempt_timeout;
  return options;
}

}  // namespace

verbs::TaskResult to_api_result(const TaskResult& result) {
  return {.attempt = parse_attempt_id(result.attempt),
          .verdict = verdict_of(result.outcome),
          .duration = round_up_to_1ms(result.duration),
          .exit_code = std::min<uint32_t>(result.exit_code, UINT8_MAX),
          .message = result.message,
          .output = result.output,
          .output_size = result.output_size};
}

TaskResult from_api_result(const verbs::TaskResult& result) {
  return {.attempt = format_attempt_id(result.attempt),
          .outcome = outcome_of(result.verdict).value_or(runner::Outcome::kLost),
          .duration = result.duration,
          .exit_code = static_cast<uint32_t>(result.exit_code),
          .message = std::string(result.message),
          .output = std::string(result.output),
          .output_size = result.output_size};
}

TaskUpdate to_task_update(const verbs::TaskView& task) {
  TaskUpdate update;
  update.task = task.task.value();
  update.name = task.name;
  if (task.state == verbs::TaskState::kRunning) {
    update.state = TaskUpdate::State::kRunning;
  } else if (task.state == verbs::TaskState::kEnded) {
    update.state = TaskUpdate::State::kEnded;
  } else {
    update.state = TaskUpdate::State::kWaiting;
  }
  update.worker = task.worker;
  update.attempt_id = format_attempt_id(task.result.attempt);
  update.is_flaky = task.flaky;
  update.output_size = task.result.output_size;
  if (update.state == TaskUpdate::State::kEnded) {
    update.report = report_from(task.result);
  }
  for (const verbs::AttemptView& other : task.other_attempts) {
    const std::optional<runner::AttemptReport> report = report_from(other.result);
    // Keep only the earlier attempts in which the test itself failed. The test is not to blame if
    // its worker was lost, or if the result arrived too late to count (`superseded`).
    if (report && is_failure(report->outcome) && report->outcome != runner::Outcome::kLost &&
        !other.superseded) {
      update.failures.push_back({*report, 0, Instant() - (task.started_at - other.started_at),
                                 std::string(other.worker),
                                 format_attempt_id(other.result.attempt)});
    }
  }
  return update;
}

TaskClient::TaskClient(const client::Options& options, std::function<bool()> should_abort)
    : options_(options),
      client_(with_timeouts(options, kAttemptTimeout)),
      should_abort_(std::move(should_abort)) {
  // A program works with one pool, whose tasks are all in one group.
  if (options.discovery != nullptr) {
    options.discovery->leader_tracker.enable();
  }
}

// Sends a request to the task service. By default, the request may be retried, because the service
// detects duplicates. The requests LeaseTasks and Register are not idempotent, so their callers
// override that default with `request`.
template <class V>
client::ResponseOrError<V> TaskClient::call(const V& verb, client::HttpRequest request) {
  request.is_cancelled = should_abort_;
  return client::call_verb(client_, verb, std::move(request));
}

// Sends `verb` as a long poll, on a separate connection whose timeouts are longer than `wait`.
template <class V>
client::ResponseOrError<V> TaskClient::long_poll(const V& verb, Duration wait) {
  if (!long_poll_client_ || long_poll_wait_max_ < wait) {
    client::Options options = with_timeouts(options_, wait + kLongPollTimeoutMargin);
    options.timeout = wait + kLongPollTimeoutMargin * 2;
    long_poll_client_ = std::make_unique<client::HttpClient>(std::move(options));
    long_poll_wait_max_ = wait;
  }
  const client::HttpRequest request = {
      .idempotent = true, .is_read_only = true, .is_blocking = true, .is_cancelled = should_abort_};
  return client::call_verb(*long_poll_client_, verb, request, client::wait_field(wait));
}

Result<uint64_t> TaskClient::register_worker(const WorkerOffer& offer) {
  const auto response = call(verbs::Register{.worker = offer.name,
                                             .pool = offer.pool,
                                             .cpu = offer.cpu,
                                             .memory = offer.memory,
                                             .slots = to_api_slots(offer.slots),
                                             .labels = {offer.labels.begin(), offer.labels.end()},
                                             .lease = offer.lease,
                                             .address = offer.address},
                             client::with_idempotency_key());
  RETURN_IF_ERROR(response);
  return response->instance.value();
}

Result<LeasedTasks> TaskClient::lease_tasks(const WorkerOffer& offer, uint64_t instance,
                                            uint64_t request_number,
                                            const std::vector<std::string>& held_attempts,
                                            LeaseMode mode) {
  // This many tasks fit into one response, even with the largest payloads.
  constexpr uint64_t kTasksMax = 256;
  return leases_of(call(verbs::LeaseTasks{.worker = offer.name,
                                          .pool = offer.pool,
                                          .instance = Sequence(instance),
                                          .request_number = request_number,
                                          .limit = mode == LeaseMode::kNone ? 0 : kTasksMax,
                                          .held_attempts = parse_attempt_ids(held_attempts),
                                          .push = mode == LeaseMode::kAll},
                        {.idempotent = false}));
}

Result<LeasedTasks> TaskClient::fetch_assigned(const WorkerOffer& offer, uint64_t instance,
                                               uint64_t cursor, Duration wait) {
  return leases_of(this->long_poll(
      verbs::FetchAssigned{offer.name, offer.pool, Sequence(instance), Sequence(cursor)}, wait));
}

Result<verbs::HeartbeatResult> TaskClient::send_heartbeat(
    const WorkerOffer& offer, uint64_t instance, const std::vector<std::string>& held_attempts) {
  const auto response = call(verbs::Heartbeat{offer.name, offer.pool, Sequence(instance),
                                              parse_attempt_ids(held_attempts)});
  RETURN_IF_ERROR(response);
  return verbs::HeartbeatResult(*response);
}

Status TaskClient::report(const std::string& pool, const std::vector<TaskResult>& results) {
  verbs::Report report = {.pool = pool};
  std::ranges::transform(results, std::back_inserter(report.results), to_api_result);
  return call(report);
}

Status TaskClient::return_attempts(const std::string& pool,
                                   const std::vector<std::string>& attempts,
                                   const std::string& unfit_reason) {
  std::string_view reason = std::string_view(unfit_reason).substr(0, kReasonBytesMax);
  for (int cuts = 0; cuts < 3 && !is_utf8(reason); ++cuts) {
    reason.remove_suffix(1);  // the cut may have split a UTF-8 character
  }
  return call(verbs::ReturnTasks{
      .pool = pool,
      .attempts = parse_attempt_ids(attempts),
      .refuses_runs = !unfit_reason.empty(),
      .reason = is_utf8(reason) ? reason : "the worker's error message is not valid UTF-8"});
}

Status TaskClient::leave(const WorkerOffer& offer) {
  return call(verbs::Leave{offer.name, offer.pool});
}

Status TaskClient::submit(const NewRun& run, uint64_t first_position,
                          const std::vector<NewTask>& tasks, bool is_last) {
  verbs::Submit submit = {.run = run.name,
                          .pool = run.pool,
                          .first_position = first_position,
                          .seals_run = is_last,
                          .settings = {.failures_max = run.failures_max,
                                       .time_limit = nullopt_if_zero(run.time_limit),
                                       .retries = run.retries,
                                       .retention = nullopt_if_zero(run.retention),
                                       .suite = run.suite,
                                       .shared_data = run.run_payload}};
  std::ranges::transform(tasks, std::back_inserter(submit.tasks), to_api_task);
  return call(submit);
}

Status TaskClient::set_time_limit(const NewRun& run, Duration time_limit) {
  return call(verbs::Configure{run.name, run.pool, {.time_limit = time_limit}});
}

Status TaskClient::cancel(const NewRun& run, const std::string& reason) {
  return call(verbs::Cancel{.run = run.name, .pool = run.pool, .reason = reason});
}

Result<RunEvents> TaskClient::events(const NewRun& run, uint64_t cursor, Duration wait) {
  return poll_events(run, false, cursor, wait);
}

Result<RunEvents> TaskClient::ended_task_events(const NewRun& run, uint64_t cursor, Duration wait) {
  return poll_events(run, true, cursor, wait);
}

Result<RunEvents> TaskClient::poll_events(const NewRun& run, bool only_ended, uint64_t cursor,
                                          Duration wait) {
  const auto page =
      this->long_poll(verbs::ListEvents{run.name, run.pool, Sequence(cursor), only_ended}, wait);
  RETURN_IF_ERROR(page);
  RunEvents events = {.tasks = {}, .addresses = {}, .cursor = cursor, .has_ended = page->ended};
  for (const verbs::TaskView& task : page->tasks) {
    events.tasks.push_back(to_task_update(task));
    events.addresses.emplace_back(task.address);
    events.cursor = std::max(events.cursor, task.sequence.value());
  }
  return events;
}

Result<client::DecodedResponse<verbs::TaskView>> TaskClient::get_task(const NewRun& run,
                                                                      runner::TaskPosition task) {
  const auto page = call(verbs::ListResults{
      .run = run.name, .pool = run.pool, .details = true, .after = task - 1, .limit = 1});
  RETURN_IF_ERROR(page);
  if (page->tasks.empty()) {
    return Status(Code::kNotFound, str_format("the run has no task {}", task));
  }
  return client::DecodedResponse<verbs::TaskView>{page->tasks.front(), page->body};
}

Result<TaskUpdate> TaskClient::task_details(const NewRun& run, runner::TaskPosition task) {
  const auto found = get_task(run, task);
  RETURN_IF_ERROR(found);
  return to_task_update(*found);
}

Result<std::string> TaskClient::address_of_output(const NewRun& run, runner::TaskPosition task) {
  const auto found = get_task(run, task);
  RETURN_IF_ERROR(found);
  return std::string(found->address);
}

Result<std::vector<runner::WorkerState>> TaskClient::workers(
    const std::string& pool, const std::vector<std::string>& labels) {
  const auto page = call(verbs::ListWorkers{.pool = pool, .limit = kPageItems});
  RETURN_IF_ERROR(page);
  std::vector<runner::WorkerState> workers;
  for (const verbs::WorkerView& each : page->workers) {
    const auto has_label = [&each](std::string_view label) {
      return std::ranges::contains(each.labels, label);
    };
    if (!std::ranges::all_of(labels, has_label)) {
      continue;
    }
    runner::WorkerState& worker = workers.emplace_back();
    worker.name = each.name;
    worker.slots = static_cast<uint32_t>(each.cpu);
    worker.busy_slots = static_cast<uint32_t>(each.cpu_used);
    worker.address = each.address;
  }
  return workers;
}

Result<client::DecodedResponse<verbs::RunView>> TaskClient::run_info(const NewRun& run) {
  return call(verbs::Info{run.name, run.pool});
}

Result<verbs::AuditPage> TaskClient::audit(const NewRun& run) {
  verbs::AuditPage all;
  do {
    const uint64_t cursor = all.tasks.empty() ? 0 : all.tasks.back().task.value();
    const auto page = call(verbs::Audit{run.name, run.pool, cursor, kPageItems});
    RETURN_IF_ERROR(page);
    all.tasks.append_range(page->tasks);
    all = {page->state, page->submitted, page->ended, std::move(all.tasks),
           page->more && !page->tasks.empty()};
  } while (all.more);
  return all;
}

Status TaskClient::history(const std::string& pool, const std::string& suite, bool only_flaky,
                           const TestHistoryVisitor& visitor) {
  std::string after;
  do {  // The loop follows the cursor `next`, because an empty page need not be the last one.
    const auto page = call(verbs::History{suite, pool, only_flaky, after, kPageItems});
    RETURN_IF_ERROR(page);
    std::ranges::for_each(page->tests, visitor);
    after = page->next;
  } while (!after.empty());
  return Status::success();
}

namespace {

Status amount_error(std::string_view flag, std::string_view expected) {
  return Status(Code::kInvalidArgument, str_format("{} must be {}", flag, expected));
}

}  // namespace

Result<uint64_t> parse_byte_size(std::string_view text, std::string_view flag) {
  const std::optional<uint64_t> bytes = parse_size(text);
  if (!bytes.has_value()) {
    return amount_error(flag, "a size such as 512m or 16g");
  }
  return *bytes;
}

Result<ResourceAmounts> parse_resource_amounts(std::string_view text, std::string_view flag) {
  ResourceAmounts amounts;
  for (const std::string& each : split_list(text)) {
    const size_t equals = std::min(each.find('='), each.size());
    const std::string name = each.substr(0, equals);
    const std::string value = equals == each.size() ? "1" : each.substr(equals + 1);
    if (name == "memory" || name == "mem") {
      const Result<uint64_t> bytes = parse_byte_size(value, flag);
      RETURN_IF_ERROR(bytes);
      amounts.memory = *bytes;
      continue;
    }
    uint64_t count = 0;
    if (name.empty() || !parse_whole_number(std::string_view(value), count) || count == 0) {
      return amount_error(flag, "a list such as cpu=2,memory=4g,gpu=1");
    }
    (name == "cpu" ? amounts.cpu : amounts.slots[name]) = count;
  }
  return amounts;
}

}  // namespace quorate::worker
