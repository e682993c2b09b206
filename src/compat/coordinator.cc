// SPDX-License-Identifier: Apache-2.0
// The routes of the Distributed Testing Framework's coordinator. Its tasks go into
// task::kRollingRun of the default pool, with the whole request as their payload. A worker keeps
// unknown fields as attributes.
#include <algorithm>
#include <charconv>
#include <cmath>
#include <random>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "compat/route.h"

namespace quorate::compat {
namespace coordinator {
namespace {

namespace json = boost::json;

constexpr Duration kWorkerLease = Duration::seconds(60);
constexpr double kBytesPerGigabyte = 1 << 30;
// A number such as cuda_compute becomes a resource with this suffix, in thousandths.
constexpr std::string_view kMilliSuffix = "_milli";
constexpr double kResourceAmountMax = 1e6;

// The resources of a worker, or the needs of a task. The views point into the request and
// `slot_name_storage`.
struct Resources {
  // A worker's number is rounded down, and a task's up, so that no match is due to rounding.
  void add(std::string_view name, double value, bool is_requirement) {
    constexpr double kTolerance = 1e-6;  // 8.6 * 1000 is not exactly 8600
    const double scaled = value * (name == "memory_gb" ? kBytesPerGigabyte : 1e3);
    const auto amount = static_cast<uint64_t>(std::max(
        is_requirement ? std::ceil(scaled - kTolerance) : std::floor(scaled + kTolerance), 0.0));
    if (name == "memory_gb") {
      memory = std::max(memory, amount);
    } else if (amount > 0) {
      slots.push_back({slot_name_storage.emplace_back(name).append(kMilliSuffix), amount});
    }
  }
  Status add_labels(const json::value& list, std::string_view field) {
    const Result<std::vector<std::string_view>> strings = strings_of(&list, field);
    RETURN_IF_ERROR(strings);
    labels.insert(labels.end(), strings->begin(), strings->end());
    return Status::success();
  }

  std::vector<std::string_view> labels;
  uint64_t memory = 0;
  std::vector<task::ResourceAmount> slots;
  http::DecodedBytesArena slot_name_storage;
};

// The framework's workers send some numbers as strings.
std::optional<double> number_of(const json::value* value) {
  double number = 0;
  if (value != nullptr && value->is_number()) {
    number = value->to_number<double>();
  } else if (value == nullptr || !value->is_string() ||
             std::from_chars(value->get_string().begin(), value->get_string().end(), number).ptr !=
                 value->get_string().end()) {
    return std::nullopt;
  }
  return std::isfinite(number) ? std::optional(number) : std::nullopt;
}

// ---- workers ------------------------------------------------------------------------------------

Status read_capabilities(const json::value& capabilities, Resources& resources) {
  if (!capabilities.is_object()) {
    return resources.add_labels(capabilities, "capabilities");
  }
  for (const auto& [key, value] : capabilities.get_object()) {
    std::string_view name = key;
    const json::value* number = &value;
    if (name == "hardware") {
      RETURN_IF_ERROR(resources.add_labels(value, name));
    } else if (name == "memory" && value.is_object()) {
      name = "memory_gb";
      number = value.get_object().if_contains("total_gb");
    } else if (name == "gpu" && value.is_object() &&
               !capabilities.get_object().contains("cuda_compute")) {
      name = "cuda_compute";
      number = value.get_object().if_contains(name);
    }
    resources.add(name, std::min(number_of(number).value_or(0), kResourceAmountMax), false);
  }
  return Status::success();
}

// A string is stored without its quotes, and any other value as JSON.
std::vector<task::WorkerAttribute> attributes_of(const JsonBody& body) {
  std::vector<task::WorkerAttribute> attributes;
  for (const auto& [key, value] : body.fields()) {
    const std::string_view name = key;
    if (name != "worker_id" && name != "status" && !(name == "capabilities" && value.is_array())) {
      attributes.push_back(
          {name, value.is_string() ? std::string_view(value.get_string()) : *body.raw(name)});
    }
  }
  return attributes;
}

auto respond_with_id(const Call& call, std::string_view field, std::string_view id) {
  return call.respond_with([field, id = json_name(id)](const auto&, JsonWriter& json) {
    json.field("success", true).field(field, id).field("id", id);
  });
}

Status register_worker(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body));
  const std::string_view id = errors(body.nonempty_string("worker_id"));
  const std::string status = errors(http::text_field(body.fields(), "status")).value_or("");
  RETURN_IF_ERROR(errors.status());
  Resources resources;
  resources.memory = 1;  // zero would mean that any task fits
  if (const json::value* const capabilities = body.fields().if_contains("capabilities")) {
    RETURN_IF_ERROR(read_capabilities(*capabilities, resources));
  }
  call.backend.tasks.call(task::Register{.worker = id,
                                         .memory = resources.memory,
                                         .slots = resources.slots,
                                         .labels = resources.labels,
                                         .lease = kWorkerLease,
                                         .status = status,
                                         .attributes = attributes_of(body)},
                          call.options(), respond_with_id(call, "worker_id", id));
  return Status::success();
}

Status update_worker(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body));
  const std::string_view id = errors(body.nonempty_string("worker_id"));
  const std::optional<std::string> status = errors(http::text_field(body.fields(), "status"));
  RETURN_IF_ERROR(errors.status());
  if (body.fields().contains("capabilities")) {
    return http::invalid_argument_error(
        "a status update cannot change 'capabilities': register the worker again");
  }
  call.backend.tasks.call(
      task::UpdateStatus{.worker = id, .status = status, .attributes = attributes_of(body)},
      call.options(), respond_with_id(call, "worker_id", id));
  return Status::success();
}

void write_labels(std::string_view field, const task::WorkerView& worker, JsonWriter& json) {
  json.key(field).begin_array();
  for (const std::string_view label : worker.labels) {
    json.text(json_name(label));
  }
  json.end_array();
}

std::string_view status_of(const task::WorkerView& worker) {
  if (worker.draining) {
    return "draining";
  }
  const std::string_view activity = worker.running > 0 ? "running" : "idle";
  return worker.status.empty() ? activity : worker.status;
}

void write_worker(const task::WorkerView& worker, JsonWriter& json) {
  json.begin_object().field("worker_id", json_name(worker.name));
  json.field("status", json_name(status_of(worker)));
  const auto has_attribute = [&](std::string_view name) {
    return std::ranges::count(worker.attributes, name, &task::WorkerAttribute::name) > 0;
  };
  for (const auto& [name, value] : worker.attributes) {
    if (name != "worker_id" && name != "status" && name != "capabilities_summary") {
      write_value(name, value, json);
    }
    if (name == "host" && !has_attribute("hostname")) {
      json.field("hostname", json_name(value));
    }
  }
  if (!has_attribute("capabilities")) {
    write_labels("capabilities", worker, json);
  }
  write_labels("hardware", worker, json.key("capabilities_summary").begin_object());
  if (worker.memory > 1) {
    write_double("memory_gb", static_cast<double>(worker.memory) / kBytesPerGigabyte, json);
  }
  json.end_object().end_object();
}

constexpr task::ListWorkers kAllWorkers{.pool = verb::kDefaultPool, .limit = limits::kScanItemsMax};

// The original returns a field for each worker, but its monitor reads the list.
Status list_workers(const Call& call) {
  const auto write = [](const task::WorkerPage& page, JsonWriter& json) {
    json.key("workers").begin_array();
    for (const task::WorkerView& worker : page.workers) {
      write_worker(worker, json);
    }
    json.end_array();
    for (const task::WorkerView& worker : page.workers) {
      if (worker.name != "workers" && worker.name != "more") {
        write_worker(worker, json.key(json_name(worker.name)));
      }
    }
    if (page.more) {
      json.field("more", true);
    }
  };
  call.backend.tasks.call(kAllWorkers, call.options(), call.respond_with(write));
  return Status::success();
}

Status drain_worker(const Call& call) {
  call.backend.tasks.call(task::Drain{.worker = call.path_parameter("id")}, call.options(),
                          call.respond_with([](const task::DrainResult& drained, JsonWriter& json) {
                            json.field("status", "ok").field("running", drained.running);
                          }));
  return Status::success();
}

// ---- tasks --------------------------------------------------------------------------------------

// Any other requirement is refused, because the task could run on a worker that does not meet it.
Status read_requirements(const JsonBody& body, std::string_view field, Resources& resources) {
  const json::value* const requirements = body.fields().if_contains(field);
  if (requirements == nullptr) {
    return Status::success();
  }
  if (!requirements->is_object()) {
    return http::invalid_argument_error(str_format("'{}' must be an object", field));
  }
  for (const auto& [key, value] : requirements->get_object()) {
    const std::string_view name = key;
    if (name == "hardware" || name == "capabilities") {
      RETURN_IF_ERROR(resources.add_labels(value, name));
    } else if (name.starts_with("min_") &&
               number_of(&value).value_or(HUGE_VAL) <= kResourceAmountMax) {
      resources.add(name.substr(4), *number_of(&value), true);
    } else {
      return http::invalid_argument_error(
          str_format("cannot match the requirement '{}': use 'hardware', 'capabilities', or a "
                     "number up to a million such as 'min_memory_gb'",
                     name));
    }
  }
  return Status::success();
}

// A retry with an idempotency key must get the same id.
std::string new_task_id(const http::Request& request) {
  std::string seed(request.header("Idempotency-Key").value_or(""));
  if (seed.empty()) {
    std::random_device random;
    for (int part = 0; part < 4; ++part) {
      seed += std::to_string(random());
    }
  }
  seed += request.caller == nullptr ? "" : "\n" + request.caller->name();
  return str_format("{:016x}{:016x}", hash64(seed), hash64(seed + "\n"));
}

// Other kinds of values can only have a meaning for the framework's own workers.
bool has_command(const JsonBody& body) {
  const json::value* const command = body.fields().if_contains("command");
  return command != nullptr && (command->is_string() || command->is_array());
}

Status submit_task(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body));
  const std::string id = body.fields().contains("task_id")
                             ? std::string(errors(body.nonempty_string("task_id")))
                             : new_task_id(call.request());
  // The framework's tools default to 1.
  const uint64_t priority = errors(http::number_field(body.fields(), "priority")).value_or(1);
  RETURN_IF_ERROR(errors.status());
  if (body.fields().empty()) {
    return http::invalid_argument_error("the body must describe a task");
  }
  Resources requirements;
  RETURN_IF_ERROR(read_requirements(body, "requirements", requirements));
  RETURN_IF_ERROR(read_requirements(body, "worker_requirements", requirements));
  call.backend.tasks.call(task::Submit{.run = task::kRollingRun,
                                       .tasks = {{.name = id,
                                                  .payload = call.request().body,
                                                  .memory = requirements.memory,
                                                  .slots = requirements.slots,
                                                  .labels = requirements.labels,
                                                  .priority = priority,
                                                  .needs_custom_worker = !has_command(body)}},
                                       .is_rolling = true},
                          call.options(), respond_with_id(call, "task_id", id));
  return Status::success();
}

std::string_view status_of(const task::TaskView& task) {
  if (task.state != task::TaskState::kEnded) {
    return task.state == task::TaskState::kRunning ? "running" : "pending";
  }
  if (task.result.verdict == task::Verdict::kCancelled) {
    return "cancelled";
  }
  return is_success(task.result.verdict) ? "completed" : "failed";
}

// Writes the state of a task, and then copies the fields with which it was submitted. A list reuses
// the memory of `members`.
void write_task(const task::TaskView& task, std::vector<JsonMember>& members, JsonWriter& json) {
  static constexpr std::string_view kReservedFields[] = {
      "task_id", "status", "worker_id", "started", "execution_time_seconds",
      "result",  "error",  "why",       "created", "ended"};
  json.field("task_id", json_name(task.name)).field("status", status_of(task));
  if (!task.worker.empty()) {
    json.field("worker_id", json_name(task.worker)).field("started", iso_time(task.started_at));
  }
  for (const auto& [name, time] :
       {std::pair("created", task.created_at), std::pair("ended", task.ended_at)}) {
    if (time != Stamp()) {
      json.field(name, iso_time(time));
    }
  }
  if (task.result.duration > Duration()) {
    write_double("execution_time_seconds", static_cast<double>(task.result.duration.nanos()) / 1e9,
                 json);
  }
  if (!task.result.value.empty()) {
    write_value("result", task.result.value, json);
  }
  for (const auto& [name, text] : {std::pair("error", task.result.message),
                                   std::pair("why", std::string_view(task.wait_reason.text))}) {
    if (!text.empty()) {
      http::write_bytes(name, text, json);
    }
  }
  split_object(task.payload, members);
  for (const JsonMember& member : members) {
    if (!member.has_name_in(kReservedFields)) {
      json.raw(member.text);
    }
  }
}

size_t estimated_json_bytes(const task::TaskPage& page) {
  constexpr size_t kStateBytes = 200;  // the usual size of the fields before the payload
  size_t bytes = 0;
  for (const task::TaskView& task : page.tasks) {
    bytes += kStateBytes + task.payload.size();
  }
  return bytes;
}

// One request for a list of tasks. It reads pages until it has enough tasks, because a page of a
// large run may have no match.
struct TaskListing {
  void read_page(const std::shared_ptr<TaskListing>& self) {
    call.backend.tasks.call(query, options, [self](const auto& page, const AnswerOrigin& origin) {
      if (!page.ok() && page.status().code() != Code::kNotFound) {
        return self->call.fail(page.status(), origin);
      }
      // The first task creates the run.
      const task::TaskPage empty;
      if (self->append_page(page.ok() ? *page : empty)) {
        self->options.caller = self->call.options().caller;
        self->read_page(self);
      }
    });
  }
  // Returns true if another page is needed, and otherwise responds.
  bool append_page(const task::TaskPage& page) {
    bool has_more = page.more;
    body.reserve(body.size() + estimated_json_bytes(page));
    for (const task::TaskView& task : page.tasks) {
      if (tasks_left == 0) {
        has_more = true;
        break;
      }
      query.after = task.task.value();
      if (statuses.empty() || std::ranges::count(statuses, status_of(task)) > 0) {
        write_task(task, members, json.begin_object());
        json.end_object();
        --tasks_left;
      }
    }
    if (page.more && tasks_left > 0) {
      query.after = page.next;
      if (body.size() < limits::kScanBytesMax && --pages_left > 0) {
        return true;
      }
    }
    json.end_array().field("more", has_more).field("next", query.after).end_object();
    send_json(call.responder, std::move(body));
    return false;
  }

  Call call;
  verb::CallOptions options;
  std::vector<std::string_view> statuses;  // empty for all tasks
  task::ListResults query;
  uint64_t tasks_left;
  int pages_left = 100;  // a local replica answers at once, so this also limits the recursion
  std::vector<JsonMember> members = {};
  std::string body = {};
  JsonWriter json{body};
};

Result<verb::CallOptions> read_query_options(const Call& call) {
  const Result<state::ReadMode> mode = http::parse_read_mode(call.request());
  RETURN_IF_ERROR(mode);
  verb::CallOptions options = call.options();
  options.mode = *mode;
  return options;
}

// Responds with those tasks of `query` that have one of the statuses, as the list `field`.
Status send_tasks(const Call& call, std::string_view field, task::ListResults query,
                  std::vector<std::string_view> statuses) {
  http::FirstErrorCollector errors;
  const auto query_number = [&](std::string_view name) {
    return errors(http::parse_number(call.request().query_value(name).value_or("0"), name));
  };
  query.run = task::kRollingRun;
  query.after = query_number("after");
  query.limit = task::page_size_for(query_number("limit"));
  query.payloads = true;
  const verb::CallOptions options = errors(read_query_options(call));
  RETURN_IF_ERROR(errors.status());
  const auto listing =
      std::make_shared<TaskListing>(call, options, std::move(statuses), query, query.limit);
  listing->json.begin_object().key(field).begin_array();
  listing->read_page(listing);
  return Status::success();
}

using Filter = task::ListResults::StateFilter;

Status list_tasks(const Call& call) {
  constexpr std::pair<std::string_view, Filter> kFilters[] = {{"pending", Filter::kWaiting},
                                                              {"running", Filter::kRunning},
                                                              {"completed", Filter::kEnded},
                                                              {"failed", Filter::kFailed},
                                                              {"cancelled", Filter::kEnded}};
  const std::string_view status = call.request().query_value("status").value_or("all");
  if (status == "all") {
    return send_tasks(call, "tasks", {}, {});
  }
  const auto* const filter = std::ranges::find(kFilters, status, [](auto& it) { return it.first; });
  if (filter == std::end(kFilters)) {
    return http::invalid_argument_error(
        "'status' must be all, pending, running, completed, failed or cancelled");
  }
  return send_tasks(call, "tasks", {.state_filter = filter->second}, {filter->first});
}

Status list_results(const Call& call) {
  return send_tasks(call, "results", {.state_filter = Filter::kEnded, .details = true},
                    {"completed", "failed"});
}

Status get_task(const Call& call) {
  const Result<verb::CallOptions> options = read_query_options(call);
  RETURN_IF_ERROR(options);
  if (call.path_parameter("id").empty()) {
    return http::invalid_argument_error("the id of the task must not be empty");
  }
  call.backend.tasks.call(task::ListResults{.run = task::kRollingRun,
                                            .details = true,
                                            .payloads = true,
                                            .name = call.path_parameter("id")},
                          *options,
                          call.respond_with([](const task::TaskPage& page, JsonWriter& json) {
                            std::vector<JsonMember> members;
                            write_task(page.tasks.front(), members, json);
                          }));
  return Status::success();
}

Status cancel_task(const Call& call) {
  // Without a name, the command would cancel the whole run.
  if (call.path_parameter("id").empty()) {
    return http::invalid_argument_error("the id of the task must not be empty");
  }
  const auto respond = respond_with_id(call, "task_id", call.path_parameter("id"));
  call.backend.tasks.call(
      task::Cancel{.run = task::kRollingRun, .name = call.path_parameter("id")}, call.options(),
      [call, respond](const Result<task::CancelResult>& cancelled, const AnswerOrigin& origin) {
        if (cancelled.ok() && cancelled->count == 0) {
          return call.fail(Status(Code::kPreconditionFailed, "the task has already ended"), origin);
        }
        respond(cancelled, origin);
      });
  return Status::success();
}

// ---- the coordinator ----------------------------------------------------------------------------

void write_worker_totals(const Result<task::WorkerPage>& page, JsonWriter& json) {
  if (page.ok() && !page->more) {
    const auto idle = static_cast<size_t>(
        std::ranges::count(page->workers, uint64_t{0}, &task::WorkerView::running));
    json.key("workers").begin_object().field("total", page->workers.size());
    json.field("active", page->workers.size() - idle).field("idle", idle).end_object();
  }
}

// The counts of a run by the statuses of status_of().
struct TaskTotals {
  explicit TaskTotals(const task::TaskCounts& counts)
      : all(counts.unfinished() + counts.ended()),
        pending(counts.blocked + counts.waiting),
        completed(counts.passed + counts.skipped),
        failed(counts.failed + counts.lost + counts.not_run) {}

  uint64_t all;
  uint64_t pending;
  uint64_t completed;
  uint64_t failed;
};

void write_task_totals(const Result<task::RunView>& run, JsonWriter& json) {
  if (run.ok() || run.status().code() == Code::kNotFound) {
    const task::TaskCounts counts = run.ok() ? run->counts : task::TaskCounts();
    const TaskTotals totals(counts);
    json.key("tasks").begin_object().field("total", totals.all);
    json.field("pending", totals.pending).field("running", counts.running);
    json.field("completed", totals.completed).field("cancelled", counts.cancelled);
    json.field("failed", totals.failed).end_object();
  }
}

// The original counts only idle workers as active.
void write_statistics(const TaskTotals& tasks, const task::WorkerPage& page, JsonWriter& json) {
  json.field("tasks_pending", tasks.pending).field("tasks_completed", tasks.completed);
  json.field("tasks_failed", tasks.failed).field("tasks_created", tasks.all);
  if (!page.more) {
    json.field("workers_active", std::ranges::count_if(page.workers, [](const auto& worker) {
                 return status_of(worker) == "idle";
               }));
  }
}

void write_system_metrics(const TaskTotals& tasks, const task::WorkerPage& page, JsonWriter& json) {
  json.key("workers").begin_array();
  for (const task::WorkerView& worker : page.workers) {
    json.begin_object().field("id", json_name(worker.name));
    for (const auto& [name, value] : worker.attributes) {
      if (name == "hardware_metrics") {
        write_value(name, value, json);
      }
    }
    json.end_object();
  }
  json.end_array().field("more", page.more).key("coordinator").begin_object();
  json.field("queue_length", tasks.pending).end_object();
}

// Unlike /status, these routes fail without a quorum: their clients take a missing count for zero.
template <auto kWrite>
Status get_totals(const Call& call) {
  const auto on_run = [call](const Result<task::RunView>& run, const AnswerOrigin& origin) {
    if (!run.ok() && run.status().code() != Code::kNotFound) {
      return call.fail(run.status(), origin);
    }
    const TaskTotals tasks(run.ok() ? run->counts : task::TaskCounts());
    call.backend.tasks.call(kAllWorkers, call.options(),
                            call.respond_with([tasks](const auto& page, JsonWriter& json) {
                              kWrite(tasks, page, json);
                            }));
  };
  call.backend.tasks.call(task::Info{task::kRollingRun}, call.options(), on_run);
  return Status::success();
}

Status get_status(const Call& call) {
  const http::ClusterStatus cluster = call.backend.admin.status();
  const auto object = std::make_shared<MergedObject>();
  object->json().field("status", "running").field("version", cluster.version);
  object->json().field("uptime", cluster.uptime.millis() / 1'000);
  call.backend.tasks.call(kAllWorkers, call.local_read_options(), object->add(write_worker_totals));
  call.backend.tasks.call(task::Info{task::kRollingRun}, call.local_read_options(),
                          object->add(write_task_totals));
  object->finish([call](std::string_view text) { send_json(call.responder, std::string(text)); });
  return Status::success();
}

constexpr ParameterDoc kIdParameter = {"id", ParameterLocation::kPath, "string",
                                       "The task_id of the task."};
constexpr ParameterDoc kListTasksParameters[] = {
    {"status", ParameterLocation::kQuery, "string",
     "all (default), pending, running, completed, failed or cancelled."},
    {"after", ParameterLocation::kQuery, "integer", "If `more` was true: the value of `next`."},
    {"limit", ParameterLocation::kQuery, "integer", task::kPageLimit.text},
    http::kConsistencyParameter,
    http::kStalenessBoundParameter,
    http::kTimeoutParameter};
constexpr ParameterDoc kDrainParameters[] = {
    {"id", ParameterLocation::kPath, "string", "The worker_id of the worker."},
    http::kIdempotencyKeyParameter,
    http::kTimeoutParameter};
constexpr ParameterDoc kReadTaskParameters[] = {kIdParameter, http::kConsistencyParameter,
                                                http::kStalenessBoundParameter,
                                                http::kTimeoutParameter};
constexpr ParameterDoc kWriteTaskParameters[] = {kIdParameter, http::kIdempotencyKeyParameter,
                                                 http::kTimeoutParameter};
constexpr std::string_view kWorkerResponseExample =
    R"({"success":true,"worker_id":"gpu-1","id":"gpu-1"})";
constexpr std::string_view kWorkersExample =
    R"({"workers":[{"worker_id":"gpu-1","status":"idle"}]})";
constexpr std::string_view kTaskResponseExample =
    R"({"success":true,"task_id":"task-1","id":"task-1"})";

constexpr Route kRoutes[] = {
    {{Method::kPost, "/api/workers/register", "",
      "Register a worker. `capabilities` is a list of labels, or an object with the labels in "
      "`hardware` and with numbers such as `memory_gb`.",
      kWriteParameters, BodyKind::kRaw,
      R"({"worker_id":"gpu-1","capabilities":{"hardware":["cuda"],"memory_gb":16}})",
      kWorkerResponseExample},
     register_worker,
     ServiceId::kTask},
    {{Method::kPost, "/api/workers/status", "",
      "Store the status of a worker. It is removed after 60 s without a request.", kWriteParameters,
      BodyKind::kRaw, R"({"worker_id":"gpu-1","status":"running"})", kWorkerResponseExample},
     update_worker,
     ServiceId::kTask},
    {{Method::kGet, "/api/workers", "",
      "List up to 10,000 workers of the default pool, in `workers` and in a field for each id.",
      kReadParameters, BodyKind::kNone, "", kWorkersExample},
     list_workers,
     ServiceId::kTask},
    {{Method::kGet, "/workers", "", "Like GET /api/workers.", kReadParameters, BodyKind::kNone, "",
      kWorkersExample},
     list_workers,
     ServiceId::kTask},
    {{Method::kPost, "/workers/{id...}/drain", "",
      "Give a worker no new tasks. `running` counts those that it still has.", kDrainParameters,
      BodyKind::kRaw, "{}", R"({"status":"ok","running":0})"},
     drain_worker,
     ServiceId::kTask},
    {{Method::kPost, "/api/tasks", "",
      "Add a task to the run 'tasks'. A larger `priority` runs first (default: 1). Without a "
      "`task_id`, the task gets a new one. `quorate worker` runs only tasks with a `command`.",
      kWriteParameters, BodyKind::kRaw,
      R"({"type":"test","priority":5,"requirements":{"hardware":["cuda"],"min_memory_gb":8}})",
      kTaskResponseExample},
     submit_task,
     ServiceId::kTask},
    {{Method::kPost, "/api/tasks/submit", "", "Like POST /api/tasks.", kWriteParameters,
      BodyKind::kRaw, R"({"task_id":"task-1","type":"benchmark"})", kTaskResponseExample},
     submit_task,
     ServiceId::kTask},
    {{Method::kGet, "/api/tasks", "", "List tasks, with the fields of their submissions.",
      kListTasksParameters, BodyKind::kNone, "",
      R"({"tasks":[{"task_id":"task-1","status":"pending"}],"more":false,"next":1})"},
     list_tasks,
     ServiceId::kTask},
    {{Method::kGet, "/api/tasks/{id...}", "", "Show one task, with its result.",
      kReadTaskParameters, BodyKind::kNone, "", R"({"task_id":"task-1","status":"pending"})"},
     get_task,
     ServiceId::kTask},
    {{Method::kPost, "/api/tasks/{id...}/cancel", "", "Cancel a task that has not ended.",
      kWriteTaskParameters, BodyKind::kRaw, "{}", kTaskResponseExample},
     cancel_task,
     ServiceId::kTask},
    {{Method::kGet, "/task_results", "", "List the completed and failed tasks, with their results.",
      std::span(kListTasksParameters).subspan(1), BodyKind::kNone, "",
      R"({"results":[{"task_id":"task-1","status":"completed"}],"more":false,"next":1})"},
     list_results,
     ServiceId::kTask},
    {{Method::kGet, "/statistics", "", "Count the tasks, and the idle workers as `workers_active`.",
      kReadParameters, BodyKind::kNone, "",
      R"({"tasks_pending":1,"tasks_completed":2,"tasks_failed":0,"tasks_created":3,)"
      R"("workers_active":1})"},
     get_totals<write_statistics>,
     ServiceId::kTask},
    {{Method::kGet, "/system_metrics", "",
      "Show the `hardware_metrics` that each worker has last sent, and count the pending tasks.",
      kReadParameters, BodyKind::kNone, "",
      R"({"workers":[{"id":"gpu-1"}],"more":false,"coordinator":{"queue_length":1}})"},
     get_totals<write_system_metrics>,
     ServiceId::kTask},
    {{Method::kGet,
      "/status",
      "",
      "Count the workers and tasks, as this node sees them.",
      {},
      BodyKind::kNone,
      "",
      R"({"status":"running","version":"0.5.0","uptime":60,"workers":{"total":1,"active":0,)"
      R"("idle":1},"tasks":{"total":1,"pending":1,"running":0,"completed":0,"failed":0}})"},
     get_status,
     ServiceId::kNode},
};

}  // namespace
}  // namespace coordinator

const LegacySystem kCoordinator{"Compatibility: Distributed Testing Framework",
                                coordinator::kRoutes};

}  // namespace quorate::compat
