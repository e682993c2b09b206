// SPDX-License-Identifier: Apache-2.0
// FlinkClient: a client of the two REST APIs of Apache Flink. It submits jobs to the SQL gateway,
// and monitors and stops them through the job manager.
#pragma once

#include <boost/json/value.hpp>

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "clients/http/http_client.h"

namespace quorate::stream::flink {

// The value of `--runner`: flink=URL[,state=rocksdb][,web=URL][,checkpoint=PATH].
struct RunnerOptions {
  std::string gateway;
  // The URL of the job manager; empty: as in the gateway's configuration.
  std::string job_manager_url;
  std::string state_backend;  // the state backend; empty: Flink's default
  std::string checkpoint;     // the state to continue from, if the job has lost its path

  [[nodiscard]] static Result<RunnerOptions> parse(std::string_view text);
};

struct FlinkJobStatus {
  std::string id;
  std::string name;
  std::string state;             // RUNNING, FINISHED, FAILED, CANCELED and others
  bool waits_for_slots = false;  // Flink calls such a job RUNNING
  [[nodiscard]] bool has_ended() const {
    return state == "FINISHED" || state == "FAILED" || state == "CANCELED";
  }
};

struct FlinkCheckpoint {
  uint64_t number = 0;  // 0 if the job has not completed a checkpoint
  std::string path = {};
  uint64_t bytes = 0;
  uint64_t duration_ms = 0;
  uint64_t begun_at_ms = 0;
  bool is_final_savepoint = false;  // the job was stopped with this savepoint
};

struct FlinkError {
  std::string root_cause;  // empty if the job has never failed
  uint64_t at_ms = 0;
};

// Flink resets these counts whenever it restarts the job.
struct FlinkMetrics {
  uint64_t rows = 0;
  uint64_t rows_per_second = 0;
  uint64_t lag = 0;
  uint64_t skipped_lines = 0;
  uint64_t late_rows = 0;        // rows that Flink has aggregated in advance count as one
  bool has_timed_step = false;   // a step runs by event time
  bool lacks_watermark = false;  // such a step has not received a watermark yet
  uint64_t watermark_ms = 0;     // the lowest one; 0: unknown
  // A partition whose watermark is far behind the others of its topic, and holds back a step.
  std::string slow_partition = {};
};

class FlinkClient {
 public:
  using Settings = std::map<std::string, std::string>;

  [[nodiscard]] static Result<std::unique_ptr<FlinkClient>> connect(const RunnerOptions& runner);

  // Runs the statements, the last of which starts a job, and returns the job's id. Fails with
  // kInvalidArgument if Flink rejects a statement. After any other error, the job may have started.
  [[nodiscard]] Result<std::string> submit(const std::vector<std::string>& statements,
                                           Settings settings);
  // Stops the job with a savepoint. If that fails, it cancels the job, which keeps its last
  // checkpoint. The job ends shortly after the call. Several processes may stop the same job.
  [[nodiscard]] Status stop(const std::string& id);
  [[nodiscard]] Status cancel(const std::string& id);
  // Flink caches the checkpoints and errors of a job for a few seconds. This waits until all
  // responses that it has cached so far have expired.
  [[nodiscard]] Status wait_for_fresh_responses();

  // Returns all jobs that Flink knows. By default, it forgets a job an hour after its end.
  [[nodiscard]] Result<std::vector<FlinkJobStatus>> jobs();
  [[nodiscard]] Result<FlinkCheckpoint> last_checkpoint(const std::string& id);
  [[nodiscard]] Result<FlinkError> last_error(const std::string& id);
  // Returns how often the job has failed since it last ran for `recovery_ms`. Flink remembers 16.
  [[nodiscard]] Result<uint64_t> consecutive_failures(const std::string& id, uint64_t recovery_ms);
  [[nodiscard]] Result<FlinkMetrics> metrics(const std::string& id);
  [[nodiscard]] std::string web_ui_url(const FlinkJobStatus& job) const;
  // Returns the folder of the job's checkpoints, or "" if Flink keeps them in memory.
  [[nodiscard]] std::string checkpoint_folder(const std::string& id) const;

 private:
  explicit FlinkClient(const std::string& gateway);
  // Returns the path of a new session of the gateway, which the caller must delete.
  [[nodiscard]] Result<std::string> open_session(const Settings& settings);
  [[nodiscard]] Result<boost::json::value> run(const std::string& session,
                                               const std::string& statement);
  [[nodiscard]] Status check_version();
  [[nodiscard]] std::string gateway_setting(const std::string& name,
                                            const std::string& fallback = "") const;
  struct Watermarks;
  [[nodiscard]] Status add_metrics(const std::string& vertex, FlinkMetrics& metrics,
                                   Watermarks& watermarks);

  client::HttpClient gateway_;
  std::unique_ptr<client::HttpClient> job_manager_;
  std::string job_manager_url_;
  boost::json::value gateway_settings_;
};

}  // namespace quorate::stream::flink
