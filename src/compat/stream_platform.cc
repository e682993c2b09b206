// SPDX-License-Identifier: Apache-2.0
// The routes of the stream processing platform. Its jobs are those of the default pool, and its
// task managers are that pool's stream workers.
#include <algorithm>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "compat/form.h"
#include "compat/route.h"

namespace quorate::compat {
namespace stream_platform {
namespace {

std::string_view status_of(stream::JobState state, uint64_t failures = 0) {
  switch (state) {
    case stream::JobState::kWaiting: return failures > 0 ? "FAILING" : "CREATED";
    case stream::JobState::kRunning: return "RUNNING";
    case stream::JobState::kFinished: return "FINISHED";
    case stream::JobState::kFailed: return "FAILED";
    case stream::JobState::kStopping:
    case stream::JobState::kCancelled: break;
  }
  return "CANCELED";
}

void write_job(std::string_view name, const stream::JobStatus& status, JsonWriter& json) {
  json.field("job_id", json_name(name)).field("job_name", json_name(name));
  json.field("status", status_of(status.state, status.failures));
  for (const auto& [field, time] :
       {std::pair("start_time", status.started_at), std::pair("end_time", status.ended_at)}) {
    if (time == Stamp()) {
      json.key(field).null();
    } else {
      json.field(field, time.millis());
    }
  }
  if (!status.error.empty()) {
    http::write_bytes("error", status.error, json);
  }
}

// Returns a callback that responds with a JSON array, whose items `write(page, json)` adds.
template <class Write>
auto respond_with_array(const Call& call, Write write) {
  return [call, write](const auto& page, const AnswerOrigin& origin) {
    if (!page.ok()) {
      return call.fail(page.status(), origin);
    }
    std::string text;
    JsonWriter json(text);
    write(*page, json.begin_array());
    json.end_array();
    send_json(call.responder, std::string(text));
  };
}

// ---- commands -----------------------------------------------------------------------------------

// The id is a hash of the script, so submitting a script twice creates one job.
std::string job_id_for_script(std::string_view script) {
  return str_format("job-{:016x}", hash64(script));
}

// The oldest protocol of pickle is text. It ends with the opcode ".", which no SQL does.
bool is_sql_text(std::string_view file) {
  const bool is_text_pickle =
      file.ends_with('.') && (file.starts_with('(') || file.starts_with("ccopy_reg\n"));
  return is_utf8(file) && !file.contains('\0') && !is_text_pickle;
}

Status submit(const Call& call) {
  Result<Form> form =
      parse_form(call.request().header("content-type").value_or(""), call.request().body);
  RETURN_IF_ERROR(form);
  if (!is_sql_text(form->file)) {
    return http::invalid_argument_error(
        "the job file must be SQL in UTF-8, and cannot be a pickle: build the job with the Python "
        "package quorate, and upload the text of job.sql()");
  }
  for (const std::string_view name : {"name", "runner"}) {
    if (const std::optional<std::string_view> value = call.request().query_value(name)) {
      form->fields[name] = *value;
    }
  }
  const std::string id(form->fields.contains("name") ? std::string(form->fields["name"])
                                                     : job_id_for_script(form->file));
  const stream::Submit command{.job = id, .script = form->file, .runner = form->fields["runner"]};
  form->fields.erase("name");
  if (form->fields.size() > 1) {
    return http::invalid_argument_error("besides the file, a form may have 'name' and 'runner'");
  }
  const auto write = [id = json_name(id)](const stream::SubmitResult& result, JsonWriter& json) {
    json.field("job_id", id).field("id", id).field("created", result.created);
    if (result.created) {
      json.field("status", "CREATED");
    }
  };
  call.backend.jobs.call(command, call.options(), call.respond_with(write));
  return Status::success();
}

void cancel_job(const Call& call, std::optional<uint64_t> savepoint) {
  const auto write = [call, savepoint](const stream::JobEndResult& result, JsonWriter& json) {
    json.field("job_id", json_name(call.path_parameter("id")))
        .field("status", status_of(result.state));
    if (savepoint.has_value()) {
      json.field("checkpoint_id", *savepoint);
    }
  };
  call.backend.jobs.call(stream::Cancel{.job = call.path_parameter("id")}, call.options(),
                         call.respond_with(write));
}

Status cancel(const Call& call) {
  const Result<bool> with_savepoint = http::read_flag(call.request(), "with_savepoint");
  RETURN_IF_ERROR(with_savepoint);
  if (!*with_savepoint) {
    cancel_job(call, std::nullopt);
    return Status::success();
  }
  call.backend.jobs.call(
      stream::Savepoint{.job = call.path_parameter("id")}, call.options(),
      [call](const Result<stream::SavepointResult>& result, const AnswerOrigin& origin) {
        if (!result.ok()) {
          return call.fail(result.status(), origin);
        }
        cancel_job(call, result->savepoint);
      });
  return Status::success();
}

Status take_savepoint(const Call& call) {
  call.backend.jobs.call(
      stream::Savepoint{.job = call.path_parameter("id")}, call.options(),
      call.respond_with([](const stream::SavepointResult& result, JsonWriter& json) {
        json.field("checkpoint_id", result.savepoint);
      }));
  return Status::success();
}

// ---- queries ------------------------------------------------------------------------------------

template <void (*kWrite)(const stream::JobDetails& job, JsonWriter& json)>
Status show_job(const Call& call) {
  call.backend.jobs.call(stream::Info{.job = call.path_parameter("id")}, call.options(),
                         call.respond_with(kWrite));
  return Status::success();
}

void write_status(const stream::JobDetails& job, JsonWriter& json) {
  write_job(job.name, job.job_status, json);
  json.field("parallelism", job.parallelism);
}

void write_metrics(const stream::JobDetails& job, JsonWriter& json) {
  const stream::Progress& progress = job.progress;
  json.field("job_id", json_name(job.name)).field("throughput", progress.rows_per_second);
  for (const auto& [field, latency] : {std::pair("latency_p50", job.health.latency_p50),
                                       std::pair("latency_p95", job.health.latency_p95),
                                       std::pair("latency_p99", job.health.latency_p99)}) {
    write_double(field, static_cast<double>(latency.micros()) / 1e3, json);
  }
  write_double("backpressure", static_cast<double>(progress.load.blocked_percent) / 100, json);
  json.field("records_processed", progress.rows)
      .field("checkpoints_completed", progress.checkpoint);
  write_double("last_checkpoint_duration",
               static_cast<double>(progress.load.checkpoint_time.micros()) / 1e3, json);
}

// A job keeps only its newest checkpoint. Its savepoints are numbered separately.
void write_checkpoints(const stream::JobDetails& job, JsonWriter& json) {
  const stream::Progress& progress = job.progress;
  if (progress.checkpoint == 0) {
    json.key("latest_checkpoint_id").null().key("checkpoints").begin_array();
  } else {
    json.field("latest_checkpoint_id", progress.checkpoint).key("checkpoints").begin_array();
    json.begin_object().field("checkpoint_id", progress.checkpoint).field("status", "COMPLETED");
    json.field("timestamp", progress.checkpoint_at.millis()).end_object();
  }
  json.end_array().key("savepoints").begin_array();
  for (const uint64_t savepoint : job.savepoints) {
    json.number(savepoint);
  }
  json.end_array();
}

Status list_jobs(const Call& call) {
  const auto write = [](const stream::JobPage& page, JsonWriter& json) {
    for (const stream::JobPage::Summary& job : page.jobs) {
      if (job.pool == verb::kDefaultPool) {
        write_job(job.name, job.job_status, json.begin_object());
        json.end_object();
      }
    }
  };
  call.backend.jobs.call(stream::List{}, call.options(), respond_with_array(call, write));
  return Status::success();
}

uint64_t free_slots(const stream::WorkerPage::Summary& worker) {
  return worker.slots - std::min(worker.slots, worker.jobs);
}

// A worker whose lease has expired is removed, so all listed workers are active.
Status list_workers(const Call& call) {
  const auto write = [](const stream::WorkerPage& page, JsonWriter& json) {
    for (const stream::WorkerPage::Summary& worker : page.workers) {
      json.begin_object()
          .field("task_manager_id", json_name(worker.name))
          .field("status", "ACTIVE");
      json.field("total_slots", worker.slots).field("available_slots", free_slots(worker));
      json.end_object();
    }
  };
  call.backend.jobs.call(stream::ListWorkers{verb::kDefaultPool}, call.options(),
                         respond_with_array(call, write));
  return Status::success();
}

void write_worker_totals(const Result<stream::WorkerPage>& page, JsonWriter& json) {
  if (!page.ok()) {
    return;
  }
  uint64_t slots = 0;
  uint64_t available = 0;
  for (const stream::WorkerPage::Summary& worker : page->workers) {
    slots += worker.slots;
    available += free_slots(worker);
  }
  json.field("total_task_managers", page->workers.size());
  json.field("active_task_managers", page->workers.size());
  json.field("total_slots", slots).field("available_slots", available);
  write_double(
      "utilization",
      static_cast<double>(slots - available) / static_cast<double>(std::max<uint64_t>(slots, 1)),
      json);
}

void write_job_totals(const Result<stream::JobPage>& page, JsonWriter& json) {
  if (!page.ok()) {
    return;
  }
  uint64_t total = 0;
  uint64_t running = 0;
  for (const stream::JobPage::Summary& job : page->jobs) {
    if (job.pool == verb::kDefaultPool) {
      ++total;
      running += job.job_status.state == stream::JobState::kRunning ? 1 : 0;
    }
  }
  json.field("total_jobs", total).field("running_jobs", running);
}

constexpr ParameterDoc kIdParameter = {"id", ParameterLocation::kPath, "string",
                                       "Name of the job."};
constexpr ParameterDoc kJobParameters[] = {kIdParameter, http::kTimeoutParameter};
constexpr ParameterDoc kSubmitParameters[] = {
    {"name", ParameterLocation::kQuery, "string",
     "Name of the job. Default: derived from the script. May also be a field of the form."},
    {"runner", ParameterLocation::kQuery, "string",
     "The engine, as for POST /v1/jobs/NAME/submit. May also be a field of the form."},
    http::kTimeoutParameter};
constexpr ParameterDoc kCancelParameters[] = {
    kIdParameter,
    {"with_savepoint", ParameterLocation::kQuery, "boolean", "Take a savepoint first."},
    http::kTimeoutParameter};

constexpr Route kRoutes[] = {
    {{Method::kPost, "/jobs/submit", "",
      "Run the SQL in the body, or in an uploaded form file, as a job of the default pool. If the "
      "SQL is invalid, the job fails, and its status has the error.",
      kSubmitParameters, BodyKind::kRaw, "CREATE TABLE ...",
      R"({"job_id":"clicks","id":"clicks","created":true,"status":"CREATED"})"},
     submit,
     ServiceId::kStream},
    {{Method::kGet, "/jobs", "", "List the jobs of the default pool.", kReadParameters,
      BodyKind::kNone, "", R"([{"job_id":"clicks","job_name":"clicks","status":"RUNNING"}])"},
     list_jobs,
     ServiceId::kStream},
    {{Method::kGet, "/jobs/{id}/status", "", "Show the status of a job.", kJobParameters,
      BodyKind::kNone, "",
      R"({"job_id":"clicks","job_name":"clicks","status":"RUNNING","parallelism":1})"},
     show_job<write_status>,
     ServiceId::kStream},
    {{Method::kGet, "/jobs/{id}/metrics", "",
      "Show the throughput, the latency in milliseconds and the checkpoints of a job.",
      kJobParameters, BodyKind::kNone, "",
      R"({"job_id":"clicks","throughput":1000,"latency_p50":120.5,"latency_p95":210.5,)"
      R"("latency_p99":230.5,"backpressure":0.1,"records_processed":52000,)"
      R"("checkpoints_completed":7,"last_checkpoint_duration":2.5})"},
     show_job<write_metrics>,
     ServiceId::kStream},
    {{.method = Method::kGet,
      .pattern = "/jobs/{id}/checkpoints",
      .summary = "List the newest checkpoint of a job, and its savepoints.",
      .parameters = kJobParameters,
      .response_example = R"({"latest_checkpoint_id":7,"checkpoints":[{"checkpoint_id":7,)"
                          R"("status":"COMPLETED","timestamp":1700000000000}],"savepoints":[52]})",
      .response_extra_fields = R"({"latest_checkpoint_id":null})"},
     show_job<write_checkpoints>,
     ServiceId::kStream},
    {{Method::kPost, "/jobs/{id}/savepoint", "",
      "Keep the newest checkpoint as a savepoint. `checkpoint_id` is the number of the savepoint.",
      kJobParameters, BodyKind::kNone, "", R"({"checkpoint_id":7})"},
     take_savepoint,
     ServiceId::kStream},
    {{Method::kPost, "/jobs/{id}/cancel", "", "Stop a job.", kCancelParameters, BodyKind::kNone, "",
      R"({"job_id":"clicks","status":"CANCELED"})"},
     cancel,
     ServiceId::kStream},
    {{Method::kGet, "/taskmanagers", "", "List the stream workers of the default pool.",
      kReadParameters, BodyKind::kNone, "",
      R"([{"task_manager_id":"w-1","status":"ACTIVE","total_slots":4,"available_slots":3}])"},
     list_workers,
     ServiceId::kStream},
};

void write_error(std::string_view message, JsonWriter& json) { json.field("detail", message); }

}  // namespace
}  // namespace stream_platform

const LegacySystem kStreamPlatform{"Compatibility: stream processing platform",
                                   stream_platform::kRoutes, stream_platform::write_error};

void add_job_totals(const Call& call, MergedObject& object) {
  call.backend.jobs.call(stream::ListWorkers{verb::kDefaultPool}, call.local_read_options(),
                         object.add(stream_platform::write_worker_totals));
  call.backend.jobs.call(stream::List{}, call.local_read_options(),
                         object.add(stream_platform::write_job_totals));
}

}  // namespace quorate::compat
