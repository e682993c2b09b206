// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/flink_job.h"

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <csignal>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "base/status.h"
#include "base/text.h"
#include "cli/client/http_client.h"
#include "programs/stream/kernel/flink_text.h"
#include "programs/stream/worker/cluster_checkpoints.h"
#include "programs/stream/worker/flink_translate.h"
#include "programs/stream/worker/table_version_guard.h"

namespace quorate::stream::flink {

// FlinkGateway: a client of Apache Flink's SQL gateway, using version 1 of its REST API.
//
//   POST /v1/sessions                              a session, which remembers tables
//   POST /v1/sessions/S/statements                 an operation, which runs a statement
//   GET  /v1/sessions/S/operations/O/status        until it is FINISHED
//   GET  /v1/sessions/S/operations/O/result/0      its rows, or the job ID for an INSERT

struct FlinkJobStatus {
  std::string id;
  std::string name;
  std::string state;  // RUNNING, FINISHED, FAILED, CANCELED and others
  [[nodiscard]] bool has_ended() const {
    return state == "FINISHED" || state == "FAILED" || state == "CANCELED";
  }
};

class FlinkGateway {
 public:
  // The settings apply to all jobs that are submitted through this session.
  [[nodiscard]] static Result<std::unique_ptr<FlinkGateway>> open(
      const std::string& url, const std::map<std::string, std::string>& settings);
  ~FlinkGateway();

  // Runs the statements, the last of which starts a job, and returns the job's id. Fails with
  // kInvalidArgument if Flink rejects a statement. After any other error, the job may have started.
  [[nodiscard]] Result<std::string> submit(const std::vector<std::string>& statements);
  // Returns all jobs that Flink knows, the newest first.
  [[nodiscard]] Result<std::vector<FlinkJobStatus>> jobs();
  // Stops the job, with a savepoint if Flink has a savepoint directory.
  [[nodiscard]] Status stop(const std::string& id);

 private:
  explicit FlinkGateway(client::Options options) : http_(std::move(options)) {}
  [[nodiscard]] Result<boost::json::object> call(const std::string& method, const std::string& path,
                                                 const boost::json::object& body = {});
  // Runs a statement and waits for its result. `refusal` is the error code to use if Flink cannot
  // run it.
  [[nodiscard]] Result<boost::json::object> run(const std::string& statement,
                                                Code refusal = Code::kUnavailable);

  client::HttpClient http_;
  std::string session_;
};

namespace json = boost::json;

namespace {

constexpr auto kPoll = std::chrono::milliseconds(100);

std::string text_at(const json::object& object, std::string_view name) {
  const json::value* const value = object.if_contains(name);
  if (value == nullptr || !value->is_string()) {
    return "";
  }
  return std::string(value->get_string());
}

// Extracts the root cause from a Java stack trace: the first line of the last "Caused by".
std::string cause_in(const std::string& text) {
  const size_t last = text.rfind("Caused by: ");
  const size_t begin = last == std::string::npos ? 0 : last + 11;
  return text.substr(begin, text.find("\\n", begin) - begin);
}

}  // namespace

Result<std::unique_ptr<FlinkGateway>> FlinkGateway::open(
    const std::string& url, const std::map<std::string, std::string>& settings) {
  constexpr std::string_view kHttp = "http://";
  constexpr std::string_view kHttps = "https://";
  const bool is_tls = url.starts_with(kHttps);
  if (!is_tls && !url.starts_with(kHttp)) {
    return Status(Code::kInvalidArgument, "the SQL gateway must be a URL like http://flink:8083");
  }
  std::string node = url.substr(is_tls ? kHttps.size() : kHttp.size());
  node.resize(std::min(node.find('/'), node.size()));
  auto gateway = std::unique_ptr<FlinkGateway>(new FlinkGateway({.nodes = {node}, .tls = is_tls}));
  json::object properties;
  for (const auto& [name, value] : settings) {
    properties[name] = value;
  }
  const auto session = gateway->call("POST", "/v1/sessions", {{"properties", properties}});
  RETURN_IF_ERROR(session);
  gateway->session_ = text_at(*session, "sessionHandle");
  return gateway;
}

FlinkGateway::~FlinkGateway() {
  if (!session_.empty()) {
    (void)call("DELETE", "/v1/sessions/" + session_);
  }
}

Result<json::object> FlinkGateway::call(const std::string& method, const std::string& path,
                                        const json::object& body) {
  const bool has_body = method == "POST";
  const auto answer = http_.call({.method = method,
                                  .target = path,
                                  .body = has_body ? json::serialize(body) : "",
                                  .headers = {{"Content-Type", "application/json"}}});
  if (!answer.ok()) {
    return answer.status().saying("Flink: " + cause_in(answer.status().message()));
  }
  boost::system::error_code error;
  json::value value = json::parse(answer->body, error);
  if (error || !value.is_object()) {
    return Status(Code::kUnavailable, "Flink: " + path + " did not return a JSON object");
  }
  return std::move(value.as_object());
}

Result<json::object> FlinkGateway::run(const std::string& statement, Code refusal) {
  const std::string session = "/v1/sessions/" + session_;
  const auto begun = call("POST", session + "/statements", {{"statement", statement}});
  RETURN_IF_ERROR(begun);
  const std::string operation = session + "/operations/" + text_at(*begun, "operationHandle");
  while (true) {
    const auto status = call("GET", operation + "/status");
    RETURN_IF_ERROR(status);
    const std::string state = text_at(*status, "status");
    if (state != "INITIALIZED" && state != "PENDING" && state != "RUNNING") {
      // If the operation has failed, this request returns its error.
      auto result = call("GET", operation + "/result/0");
      if (!result.ok() && state == "ERROR") {
        return Status(refusal, result.status().message());
      }
      return result;
    }
    std::this_thread::sleep_for(kPoll);
  }
}

Result<std::string> FlinkGateway::submit(const std::vector<std::string>& statements) {
  std::string job;
  for (const std::string& statement : statements) {
    const auto result = run(statement, Code::kInvalidArgument);
    RETURN_IF_ERROR(result);  // the error must not quote the statement, which may have a password
    job = text_at(*result, "jobID");
  }
  if (job.empty()) {
    return Status(Code::kUnavailable, "Flink did not return a job id");
  }
  return job;
}

Result<std::vector<FlinkJobStatus>> FlinkGateway::jobs() {
  const auto result = run("SHOW JOBS");
  RETURN_IF_ERROR(result);
  boost::system::error_code error;
  const json::value all(*result);
  const json::value* const rows = all.find_pointer("/results/data", error);
  std::vector<std::pair<std::string, FlinkJobStatus>> found;  // {start time, job}
  for (size_t i = 0; rows != nullptr && rows->is_array() && i < rows->get_array().size(); ++i) {
    const json::value* const fields = rows->get_array()[i].find_pointer("/fields", error);
    if (fields == nullptr || !fields->is_array() || fields->get_array().size() < 4) {
      continue;
    }
    std::vector<std::string> texts;
    for (const json::value& field : fields->get_array()) {
      texts.push_back(field.is_string() ? std::string(field.get_string()) : json::serialize(field));
    }
    found.emplace_back(texts[3], FlinkJobStatus{texts[0], texts[1], texts[2]});
  }
  std::stable_sort(found.begin(), found.end(),
                   [](const auto& a, const auto& b) { return a.first > b.first; });
  std::vector<FlinkJobStatus> jobs;
  for (auto& [begun, job] : found) {
    jobs.push_back(std::move(job));
  }
  return jobs;
}

Status FlinkGateway::stop(const std::string& id) {
  const Status saved = run("STOP JOB " + kernel::flink_string(id) + " WITH SAVEPOINT").status();
  if (!saved.ok()) {
    return run("STOP JOB " + kernel::flink_string(id)).status();
  }
  return saved;
}

}  // namespace quorate::stream::flink

namespace quorate::stream {
namespace {

constexpr std::string_view kFlink = "flink=";
constexpr auto kStatusPollInterval = std::chrono::milliseconds(500);
// The minimum checkpoint interval, since Flink's checkpoints cost more than ours.
constexpr uint64_t kIntervalMillisMin = 1'000;

std::atomic<bool> is_unwanted = false;

// Returns the job's name in Flink: "quorate/pool/job@1797994830335". The number is the submission
// time.
std::string name_of(const Assignment& assignment) {
  return "quorate/" + assignment.worker.pool + "/" + assignment.job + "@" +
         std::to_string(assignment.submitted_at_ms);
}

// Returns true if `name` belongs to an earlier submission of the same job.
bool is_earlier(const std::string& name, const Assignment& assignment) {
  const std::string ours = name_of(assignment);
  const size_t size = ours.rfind('@') + 1;
  uint64_t submitted_at = 0;
  return name.compare(0, size, ours, 0, size) == 0 &&
         read_whole(std::string_view(name).substr(size), submitted_at) &&
         submitted_at < assignment.submitted_at_ms;
}

using OpenGateway = Result<std::unique_ptr<flink::FlinkGateway>>;

OpenGateway open(const Assignment& assignment) {
  return flink::FlinkGateway::open(
      assignment.runner.substr(kFlink.size()),
      {{"pipeline.name", name_of(assignment)},
       {"parallelism.default", std::to_string(assignment.parallel)},
       {"table.local-time-zone", "UTC"},
       {"execution.checkpointing.interval",
        std::to_string(std::max(assignment.interval_ms, kIntervalMillisMin)) + " ms"}});
}

// Returns the settings that limit how often Flink restarts a failing job. By default, Flink
// restarts it forever, and the gateway keeps reporting it as running.
std::vector<std::string> restart_settings(uint64_t failures_max) {
  const std::string delay = "restart-strategy.exponential-delay.";
  return {flink::setting("restart-strategy.type", failures_max == 0 ? "none" : "exponential-delay"),
          flink::setting(delay + "attempts-before-reset-backoff",
                         std::to_string(std::min<uint64_t>(failures_max, INT32_MAX))),
          flink::setting(delay + "backoff-multiplier", "2"),
          // Flink resets its failure count after this long without a failure. The time must exceed
          // the five minutes for which a restarted job may wait for task slots.
          flink::setting(delay + "reset-backoff-threshold", "10 min"),
          // Keep the last checkpoint of a failed job. With this value, Flink deletes the checkpoint
          // when the job is cancelled, but not when it fails.
          flink::setting("execution.checkpointing.externalized-checkpoint-retention",
                         "DELETE_ON_CANCELLATION")};
}

// Submits the job to Flink and returns Flink's ID for it. If Flink already has the job, because a
// previous attempt died before recording the ID, that job is reused. If the user has resubmitted
// the job, the earlier submission is stopped first. Flink may still be running that submission if
// no worker was alive to stop it.
Result<std::string> start(Client& client, flink::FlinkGateway& gateway,
                          const Assignment& assignment) {
  const auto jobs = gateway.jobs();
  RETURN_IF_ERROR(jobs);
  for (const flink::FlinkJobStatus& job : *jobs) {
    if (is_earlier(job.name, assignment) && !job.has_ended()) {
      RETURN_IF_ERROR(gateway.stop(job.id));
    }
  }
  TableVersionGuard marks([&client](const std::string&) { return Result<Client*>(&client); },
                          &assignment);
  std::vector<std::string> sinks;
  const auto translated = flink::translate({{assignment.job, assignment.script}},
                                           assignment.worker.pool + "/" + assignment.job,
                                           [&](const std::vector<kernel::Statement>& all) {
                                             for (const kernel::Statement& statement : all) {
                                               sinks.push_back(statement.target);
                                             }
                                             return marks.open(all, "");
                                           });
  RETURN_IF_ERROR(translated);
  const auto known = std::ranges::find(*jobs, name_of(assignment), &flink::FlinkJobStatus::name);
  Result<std::string> id = known == jobs->end() ? std::string() : known->id;
  if (id->empty()) {
    RETURN_IF_ERROR(marks.publish());  // a job in Flink always starts without state
    const auto submitted = ask(client, verbs::Info{assignment.job, assignment.worker.pool}).wait();
    RETURN_IF_ERROR(submitted);
    std::vector<std::string> statements = restart_settings(submitted->failures_max);
    statements.insert(statements.end(), translated->begin(), translated->end());
    id = gateway.submit(statements);
    RETURN_IF_ERROR(id);
  }
  // Give each sink table a new version ("mark", see table_version_guard.h) to record that this job
  // writes to it. The version is the submission time, which a restart does not change. This step
  // comes last, so that the sinks do not count as written if Flink rejects the script.
  for (const std::string& sink : sinks) {
    marks.advance(sink, assignment.submitted_at_ms);
  }
  const Status marked = marks.publish();
  if (marked.code() == Code::kPreconditionFailed) {  // another job has started at the same time
    RETURN_IF_ERROR(gateway.stop(*id));
  }
  RETURN_IF_ERROR(marked);
  return id;
}

// Polls the job until it has ended or this process is told to stop.
//
// If Flink's SQL gateway is down, the job itself keeps running, so this function waits until the
// gateway is up again. An error would count as a failure of the job, and after several failures the
// cluster would give up on a job that is still running. A restarted gateway has lost the session,
// so a new one is opened.
Status follow(OpenGateway& gateway, const std::string& id, const Assignment& assignment) {
  for (; !is_unwanted; std::this_thread::sleep_for(kStatusPollInterval)) {
    const auto jobs = gateway.ok() ? (*gateway)->jobs()
                                   : Result<std::vector<flink::FlinkJobStatus>>(gateway.status());
    if (row_of(jobs.status().code()).retry != RetrySafety::kNo) {
      if (auto again = open(assignment); again.ok()) {
        gateway = std::move(again);
      }
      continue;
    }
    RETURN_IF_ERROR(jobs);
    const auto job = std::find_if(jobs->begin(), jobs->end(),
                                  [&id](const flink::FlinkJobStatus& one) { return one.id == id; });
    if (job == jobs->end()) {
      return Status(Code::kNotFound, "Flink does not know the job " + id + " any more");
    }
    if (job->has_ended()) {
      if (job->state != "FINISHED") {
        return Status(Code::kInvalidArgument, "the job " + id + " is " + job->state +
                                                  " in Flink. See Flink's logs for details");
      }
      return Status::success();
    }
    // Stop duplicates of the job. A worker that had the job earlier may still have submitted it to
    // Flink after start() found no such job there.
    for (const flink::FlinkJobStatus& other : *jobs) {
      if (other.name == job->name && other.id != id && !other.has_ended()) {
        RETURN_IF_ERROR((*gateway)->stop(other.id));
      }
    }
  }
  return Status::success();
}

// Called after SIGTERM. Stops the Flink job if the user has cancelled, removed or resubmitted the
// job. If the job has only moved to another worker, the Flink job keeps running.
Status leave(Client& client, flink::FlinkGateway& gateway, const std::string& id,
             const Assignment& assignment) {
  const auto job = ask(client, verbs::Info{assignment.job, assignment.worker.pool}).wait();
  if (!job.ok() && job.status().code() != Code::kNotFound) {
    return job.status();
  }
  const bool is_followed =
      job.ok() && is_active(job->job_status.state) &&
      static_cast<uint64_t>(job->job_status.submitted_at.millis()) == assignment.submitted_at_ms;
  if (!is_followed) {
    RETURN_IF_ERROR(gateway.stop(id));
  }
  return Status(Code::kLeaseLost, "the job is no longer assigned to this worker");
}

}  // namespace

Status follow_in_flink(Client& client, const Assignment& assignment) {
  if (!assignment.runner.starts_with(kFlink)) {
    return Status(Code::kInvalidArgument,
                  "there is no runner '" + assignment.runner + "'; use flink=URL");
  }
  std::signal(SIGTERM, [](int) { is_unwanted = true; });
  OpenGateway gateway = open(assignment);
  // Flink keeps the job's state, so our checkpoint is only the text "FLINK_ID NAME". Use that ID
  // only if NAME is this job's name, because a user can submit a job with the checkpoint of another
  // job.
  const std::string owner = " " + name_of(assignment);
  Result<std::string> id = assignment.state;
  if (id->ends_with(owner)) {
    id->resize(id->size() - owner.size());
  } else {
    RETURN_IF_ERROR(gateway);
    id = start(client, **gateway, assignment);
    RETURN_IF_ERROR(id);
    const Status report_status =
        cluster_checkpoints(client, assignment)
            ->complete({.name = {.number = assignment.number + 1}, .bytes = *id + owner});
    is_unwanted = is_unwanted || report_status.code() == Code::kLeaseLost;
    if (!is_unwanted) {
      RETURN_IF_ERROR(report_status);
    }
  }
  const Status status = follow(gateway, *id, assignment);
  if (!is_unwanted) {
    return status;
  }
  RETURN_IF_ERROR(gateway);
  return leave(client, **gateway, *id, assignment);
}

}  // namespace quorate::stream
