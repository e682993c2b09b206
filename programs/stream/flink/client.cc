// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/client.h"

#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <chrono>
#include <set>
#include <thread>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"

namespace quorate::stream::flink {
namespace {

namespace json = boost::json;

constexpr auto kOperationPollInterval = std::chrono::milliseconds(100);
// The classes in java/ depend on internals of this release (java/Executor.java).
constexpr std::string_view kFlinkRelease = "2.3.";
// The metric of a partition has the name SOURCE.split.TOPIC-NUMBER.watermark.currentWatermark.
constexpr std::string_view kSplitInfix = ".split.";
constexpr std::string_view kSplitWatermarkSuffix = ".watermark.currentWatermark";
// The partitions of a healthy topic may be this far apart in event time.
constexpr uint64_t kPartitionSkewMillisMax = 30'000;
// A later watermark stands for the end of the input.
constexpr uint64_t kWatermarkMillisMax = 1'000'000'000'000'000;

// Returns the value at a JSON pointer, or null.
json::value value_at(const json::value& root, const std::string& pointer) {
  boost::system::error_code error;
  const json::value* const found = root.find_pointer(pointer, error);
  if (found == nullptr) {
    return nullptr;
  }
  return *found;
}

std::string text_at(const json::value& root, const std::string& pointer,
                    const std::string& fallback = "") {
  const json::value value = value_at(root, pointer);
  if (!value.is_string()) {
    return fallback;
  }
  return std::string(value.get_string());
}

uint64_t count_at(const json::value& root, const std::string& pointer) {
  boost::system::error_code ignored;  // any value but a number counts as 0
  return static_cast<uint64_t>(
      std::clamp(value_at(root, pointer).to_number<double>(ignored), 0.0, 1e18));
}

json::array list_at(const json::value& root, const std::string& pointer) {
  json::value value = value_at(root, pointer);
  if (!value.is_array()) {
    return {};
  }
  return std::move(value.get_array());
}

// Returns the root cause in a Java stack trace.
std::string root_cause(std::string text) {
  for (const std::string_view marker : {"Caused by: ", "quorate.flink.Failure: "}) {
    if (const size_t found = text.rfind(marker); found != std::string::npos) {
      text.erase(0, found + marker.size());
    }
  }
  // The stack trace of an HTTP error is still escaped as JSON.
  text.resize(std::min({text.find("\n\tat "), text.find("\\n\\tat "), text.size()}));
  return text.substr(0, text.find_last_not_of('\n') + 1);
}

bool is_http_url(std::string_view url) {
  return url.starts_with("http://") || url.starts_with("https://");
}

client::Options endpoint_of(const std::string& url) {
  const size_t host = url.find("//") + 2;
  return {.nodes = {url.substr(host, url.find('/', host) - host)}, .tls = url.starts_with("https")};
}

// Returns the URL of the job manager according to the settings of a session.
std::string job_manager_url_of(const json::value& session, const std::string& gateway) {
  std::string host = text_at(session, "/properties/rest.address",
                             text_at(session, "/properties/jobmanager.rpc.address", "localhost"));
  if (host == "localhost" || host == "127.0.0.1" || host == "0.0.0.0") {
    host = endpoint_of(gateway).nodes.front();
  }
  Address address = parse_address(host, 0).value_or(Address{host});
  (void)parse_whole_number(text_at(session, "/properties/rest.port", "8081"), address.port);
  const bool is_tls = text_at(session, "/properties/security.ssl.rest.enabled") == "true";
  return (is_tls ? "https://" : "http://") + address.text();
}

Result<json::value> call_api(client::HttpClient& http, const std::string& method,
                             const std::string& path, const json::object& body = {}) {
  const auto response = http.call({.method = method,
                                   .target = path,
                                   .body = body.empty() ? "" : json::serialize(body),
                                   .headers = {{"Content-Type", "application/json"}},
                                   .idempotent = method == "GET"});
  if (!response.ok()) {
    return Status(Code::kUnavailable, "Flink: " + root_cause(response.status().message()));
  }
  boost::system::error_code error;
  json::value value = json::parse(response->body, error);
  if (error) {
    return Status(Code::kUnavailable, str_format("Flink: {} did not return JSON", path));
  }
  return value;
}

// A window join has leftNumLateRecordsDropped and rightNumLateRecordsDropped.
bool counts_late_rows(std::string_view metric) { return metric.ends_with("LateRecordsDropped"); }

// Returns the field to which a metric of an operator is added, or null.
uint64_t* total_for_metric(std::string_view metric, FlinkMetrics& totals) {
  if (metric.ends_with(".skipped")) {
    return &totals.skipped_lines;
  }
  if (counts_late_rows(metric)) {
    return &totals.late_rows;
  }
  if (!metric.starts_with("Source__")) {
    return nullptr;
  }
  if (metric.ends_with(".numRecordsInPerSecond")) {
    return &totals.rows_per_second;
  }
  return metric.ends_with(".pendingRecords") ? &totals.lag : nullptr;
}

}  // namespace

Result<RunnerOptions> RunnerOptions::parse(std::string_view text) {
  RunnerOptions options;
  bool is_valid = text.starts_with("flink=");
  for (std::string_view rest = text; !rest.empty();) {
    const std::string_view option = rest.substr(0, rest.find(','));
    const std::string_view value = option.substr(option.find('=') + 1);
    if (option.starts_with("flink=") && is_http_url(value) && options.gateway.empty()) {
      options.gateway = value;
    } else if (option.starts_with("web=") && is_http_url(value)) {
      options.job_manager_url = value.substr(0, value.find_last_not_of('/') + 1);
    } else if (option.starts_with("checkpoint=") && !value.empty()) {
      options.checkpoint = value;
    } else if (option == "state=rocksdb") {
      options.state_backend = value;
    } else {
      is_valid = false;
    }
    rest.remove_prefix(std::min(option.size() + 1, rest.size()));
  }
  if (!is_valid) {
    return Status(
        Code::kInvalidArgument,
        str_format("there is no runner '{}'. Write flink=http://GATEWAY:8083, optionally followed "
                   "by ,state=rocksdb or ,web=http://JOBMANAGER:8081 or ,checkpoint=PATH",
                   text));
  }
  return options;
}

FlinkClient::FlinkClient(const std::string& gateway) : gateway_(endpoint_of(gateway)) {}

Result<std::unique_ptr<FlinkClient>> FlinkClient::connect(const RunnerOptions& runner) {
  std::unique_ptr<FlinkClient> flink(new FlinkClient(runner.gateway));
  const auto session = flink->open_session({});
  if (!session.ok()) {
    return Status(
        session.status().code(),
        session.status().message() +
            "\nThe URL of --runner must be that of Flink's SQL gateway, whose usual port is 8083");
  }
  const auto settings = call_api(flink->gateway_, "GET", *session);
  (void)call_api(flink->gateway_, "DELETE", *session);
  RETURN_IF_ERROR(settings);
  flink->job_manager_url_ = runner.job_manager_url.empty()
                                ? job_manager_url_of(*settings, runner.gateway)
                                : runner.job_manager_url;
  flink->job_manager_ = std::make_unique<client::HttpClient>(endpoint_of(flink->job_manager_url_));
  flink->gateway_settings_ = *settings;
  return flink;
}

std::string FlinkClient::gateway_setting(const std::string& name,
                                         const std::string& fallback) const {
  return text_at(gateway_settings_, "/properties/" + name, fallback);
}

std::string FlinkClient::checkpoint_folder(const std::string& id) const {
  const std::string root = gateway_setting("execution.checkpointing.dir");
  if (root.empty()) {
    return "";
  }
  return str_format("{}/{}/", trim_end(root, "/"), id);
}

Status FlinkClient::check_version() {
  const auto gateway = call_api(gateway_, "GET", "/v1/info");
  RETURN_IF_ERROR(gateway);
  const auto job_manager = call_api(*job_manager_, "GET", "/config");
  RETURN_IF_ERROR(job_manager);
  for (const std::string& version :
       {text_at(*gateway, "/version"), text_at(*job_manager, "/flink-version")}) {
    if (!version.starts_with(kFlinkRelease)) {
      return Status(
          Code::kPreconditionFailed,
          str_format("this release of Quorate needs Flink {}x, but the cluster runs Flink {}",
                     kFlinkRelease, version));
    }
  }
  return Status::success();
}

Result<std::string> FlinkClient::open_session(const Settings& settings) {
  json::object properties;
  for (const auto& [name, value] : settings) {
    properties[name] = value;
  }
  const auto session = call_api(gateway_, "POST", "/v1/sessions", {{"properties", properties}});
  RETURN_IF_ERROR(session);
  return "/v1/sessions/" + text_at(*session, "/sessionHandle");
}

Result<std::string> FlinkClient::submit(const std::vector<std::string>& statements,
                                        Settings settings) {
  RETURN_IF_ERROR(check_version());
  settings["execution.target"] = "quorate";
  settings["quorate.target"] = gateway_setting("execution.target", "remote");
  const auto session = open_session(settings);
  RETURN_IF_ERROR(session);
  Result<json::value> result = json::value();
  for (size_t i = 0; i < statements.size() && result.ok(); ++i) {
    result = run(*session, statements[i]);
  }
  (void)call_api(gateway_, "DELETE", *session);
  for (const char* const symptom : {"ClassNotFoundException: quorate.", "identifier 'quorate"}) {
    if (result.status().message().contains(symptom)) {
      return Status(Code::kPreconditionFailed,
                    "Flink lacks quorate-flink.jar, or has that of another release of Quorate. "
                    "Build it from the worker's release, and restart Flink");
    }
  }
  RETURN_IF_ERROR(result);  // the error must not quote the statement, which may have a password
  const std::string id = text_at(*result, "/jobID");
  if (id.empty()) {
    return Status(Code::kUnavailable, "Flink did not return a job id");
  }
  return id;
}

Result<json::value> FlinkClient::run(const std::string& session, const std::string& statement) {
  const auto submitted =
      call_api(gateway_, "POST", session + "/statements", {{"statement", statement}});
  RETURN_IF_ERROR(submitted);
  const std::string operation =
      str_format("{}/operations/{}", session, text_at(*submitted, "/operationHandle"));
  while (true) {
    const auto status = call_api(gateway_, "GET", operation + "/status");
    RETURN_IF_ERROR(status);
    const std::string state = text_at(*status, "/status");
    if (state != "INITIALIZED" && state != "PENDING" && state != "RUNNING") {
      // If the operation has failed, this request returns its error.
      auto result = call_api(gateway_, "GET", operation + "/result/0");
      if (!result.ok() && state == "ERROR") {
        return Status(Code::kInvalidArgument, result.status().message());
      }
      return result;
    }
    std::this_thread::sleep_for(kOperationPollInterval);
  }
}

Status FlinkClient::stop(const std::string& id) {
  const std::string directory = gateway_setting("execution.checkpointing.savepoint-dir",
                                                gateway_setting("execution.checkpointing.dir"));
  if (directory.empty()) {
    return cancel(id);
  }
  // Requests with the same trigger id share one savepoint.
  auto result = call_api(*job_manager_, "POST", str_format("/jobs/{}/stop", id),
                         {{"targetDirectory", directory}, {"triggerId", id}});
  while (result.ok() && text_at(*result, "/status/id") != "COMPLETED") {
    std::this_thread::sleep_for(kOperationPollInterval);
    result = call_api(*job_manager_, "GET", str_format("/jobs/{}/savepoints/{}", id, id));
  }
  if (!result.ok() || text_at(*result, "/operation/location").empty()) {
    return cancel(id);
  }
  return Status::success();
}

Status FlinkClient::cancel(const std::string& id) {
  return call_api(*job_manager_, "PATCH", str_format("/jobs/{}?mode=cancel", id)).status();
}

Status FlinkClient::wait_for_fresh_responses() {
  const auto config = call_api(*job_manager_, "GET", "/config");
  RETURN_IF_ERROR(config);
  std::this_thread::sleep_for(std::chrono::milliseconds(count_at(*config, "/refresh-interval")));
  return Status::success();
}

Result<std::vector<FlinkJobStatus>> FlinkClient::jobs() {
  const auto overview = call_api(*job_manager_, "GET", "/jobs/overview");
  RETURN_IF_ERROR(overview);
  std::vector<FlinkJobStatus> jobs;
  for (const json::value& job : list_at(*overview, "/jobs")) {
    jobs.push_back({text_at(job, "/jid"), text_at(job, "/name"), text_at(job, "/state"),
                    count_at(job, "/tasks/scheduled") > 0});
  }
  return jobs;
}

Result<FlinkCheckpoint> FlinkClient::last_checkpoint(const std::string& id) {
  const auto checkpoints = call_api(*job_manager_, "GET", str_format("/jobs/{}/checkpoints", id));
  RETURN_IF_ERROR(checkpoints);
  // Any other savepoint commits no output, so the last checkpoint is still valid after it.
  const bool is_final =
      text_at(*checkpoints, "/latest/savepoint/checkpoint_type") == "SYNC_SAVEPOINT" &&
      count_at(*checkpoints, "/latest/savepoint/id") >
          count_at(*checkpoints, "/latest/completed/id");
  const json::value last =
      value_at(*checkpoints, is_final ? "/latest/savepoint" : "/latest/completed");
  return FlinkCheckpoint{.number = count_at(last, "/id"),
                         .path = text_at(last, "/external_path"),
                         .bytes = count_at(last, "/state_size"),
                         .duration_ms = count_at(last, "/end_to_end_duration"),
                         .begun_at_ms = count_at(last, "/trigger_timestamp"),
                         .is_final_savepoint = is_final};
}

Result<FlinkError> FlinkClient::last_error(const std::string& id) {
  const auto errors =
      call_api(*job_manager_, "GET", str_format("/jobs/{}/exceptions?maxExceptions=1", id));
  RETURN_IF_ERROR(errors);
  return FlinkError{root_cause(text_at(*errors, "/exceptionHistory/entries/0/stacktrace")),
                    count_at(*errors, "/exceptionHistory/entries/0/timestamp")};
}

Result<uint64_t> FlinkClient::consecutive_failures(const std::string& id, uint64_t recovery_ms) {
  const auto errors = call_api(*job_manager_, "GET", str_format("/jobs/{}/exceptions", id));
  RETURN_IF_ERROR(errors);
  const json::array entries = list_at(*errors, "/exceptionHistory/entries");  // the newest first
  const auto recovery =
      std::ranges::adjacent_find(entries, [recovery_ms](const auto& later, const auto& earlier) {
        return count_at(later, "/timestamp") > count_at(earlier, "/timestamp") + recovery_ms;
      });
  return std::min<uint64_t>(entries.size(), static_cast<uint64_t>(recovery - entries.begin()) + 1);
}

// All values are milliseconds, and 0 if there is no watermark yet.
struct FlinkClient::Watermarks {
  std::set<uint64_t> of_tasks;  // those that have an input from another task
  std::map<std::string, std::set<std::pair<uint64_t, std::string>>> of_partitions;  // by source

  // A job whose tasks all are sources has no step that waits for a partition.
  [[nodiscard]] uint64_t lowest() const {
    std::set<uint64_t> candidates = of_tasks;
    for (const auto& [source, partitions] : of_partitions) {
      if (of_tasks.empty()) {
        candidates.insert(partitions.rbegin()->first);
      }
    }
    const auto found = candidates.upper_bound(0);
    return found == candidates.end() || *found > kWatermarkMillisMax ? 0 : *found;
  }

  // The watermark of a task has passed a partition that is idle.
  [[nodiscard]] std::string slow_partition() const {
    for (const auto& [source, partitions] : of_partitions) {
      const auto& [watermark, name] = *partitions.begin();
      if (of_tasks.contains(watermark) &&
          partitions.rbegin()->first > watermark + kPartitionSkewMillisMax) {
        return name;
      }
    }
    return "";
  }
};

Result<FlinkMetrics> FlinkClient::metrics(const std::string& id) {
  const auto job = call_api(*job_manager_, "GET", "/jobs/" + id);
  RETURN_IF_ERROR(job);
  FlinkMetrics totals;
  Watermarks watermarks;
  for (const json::value& vertex : list_at(*job, "/vertices")) {
    // Unlike the metrics of its operators, this count is exact once a task has ended.
    if (text_at(vertex, "/name").starts_with("Source: ")) {
      totals.rows += count_at(vertex, "/metrics/read-records");
    }
    RETURN_IF_ERROR(add_metrics(str_format("/jobs/{}/vertices/{}", id, text_at(vertex, "/id")),
                                totals, watermarks));
  }
  totals.watermark_ms = totals.lacks_watermark ? 0 : watermarks.lowest();
  totals.slow_partition = totals.has_timed_step ? watermarks.slow_partition() : "";
  return totals;
}

Status FlinkClient::add_metrics(const std::string& vertex, FlinkMetrics& metrics,
                                Watermarks& watermarks) {
  const std::string path = vertex + "/subtasks/metrics";
  const auto read = [&](const std::string& aggregate, const std::string& name) -> Result<uint64_t> {
    const auto value =
        call_api(*job_manager_, "GET",
                 str_format("{}?agg={}&get={}", path, aggregate, percent_encode(name)));
    RETURN_IF_ERROR(value);
    return count_at(*value, "/0/" + aggregate);
  };
  const auto available = call_api(*job_manager_, "GET", path);
  RETURN_IF_ERROR(available);
  bool has_timed_step = false;
  bool lacks_watermark = false;
  for (const json::value& metric : list_at(*available, "")) {
    const std::string name = text_at(metric, "/id");
    has_timed_step |= counts_late_rows(name);
    if (uint64_t* const total = total_for_metric(name, metrics)) {
      const auto sum = read("sum", name);
      RETURN_IF_ERROR(sum);
      *total += *sum;
    } else if (name == "currentInputWatermark") {
      const auto lowest = read("min", name);
      RETURN_IF_ERROR(lowest);
      watermarks.of_tasks.insert(*lowest);
      lacks_watermark = *lowest == 0;
    } else if (const size_t split = name.find(kSplitInfix);
               split != name.npos && name.ends_with(kSplitWatermarkSuffix)) {
      const auto watermark = read("max", name);
      RETURN_IF_ERROR(watermark);
      const size_t begin = split + kSplitInfix.size();
      watermarks.of_partitions[name.substr(0, split)].emplace(
          *watermark, name.substr(begin, name.size() - kSplitWatermarkSuffix.size() - begin));
    }
  }
  metrics.has_timed_step |= has_timed_step;
  metrics.lacks_watermark |= has_timed_step && lacks_watermark;
  return Status::success();
}

std::string FlinkClient::web_ui_url(const FlinkJobStatus& job) const {
  return str_format("{}/#/job/{}{}/overview", job_manager_url_,
                    job.has_ended() ? "completed/" : "running/", job.id);
}

}  // namespace quorate::stream::flink
