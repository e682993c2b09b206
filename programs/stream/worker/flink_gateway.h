// SPDX-License-Identifier: Apache-2.0
// Gateway: the SQL gateway of an Apache Flink cluster, by its REST API, version 1.
//
//   POST /v1/sessions                              a session, which remembers tables
//   POST /v1/sessions/S/statements                 an operation, which runs a statement
//   GET  /v1/sessions/S/operations/O/status        until it is FINISHED
//   GET  /v1/sessions/S/operations/O/result/0      its rows; of an INSERT, the id of the job
#pragma once

#include <boost/json/array.hpp>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "cli/client/http_client.h"

namespace quorate::stream::flink {

struct FlinkJob {
  std::string id;
  std::string name;
  std::string state;  // RUNNING, FINISHED, FAILED, CANCELED and others
  [[nodiscard]] bool has_ended() const {
    return state == "FINISHED" || state == "FAILED" || state == "CANCELED";
  }
};

class Gateway {
 public:
  // The settings apply to all jobs that begin here.
  [[nodiscard]] static Result<std::unique_ptr<Gateway>> open(
      const std::string& url, const std::map<std::string, std::string>& settings);
  ~Gateway();

  // Runs the statements, of which the last one starts a job, and returns its id. Invalid_argument
  // if Flink refuses one. After any other error the job may have started.
  [[nodiscard]] Result<std::string> submit(const std::vector<std::string>& statements);
  // Returns all jobs that Flink knows, the newest first.
  [[nodiscard]] Result<std::vector<FlinkJob>> jobs();
  // Ends the job, and keeps its state in Flink if that has a directory for savepoints.
  [[nodiscard]] Status stop(const std::string& id);

 private:
  explicit Gateway(client::Options options) : http_(std::move(options)) {}
  [[nodiscard]] Result<boost::json::object> call(const std::string& method, const std::string& path,
                                                 const boost::json::object& body = {});
  // The result of a statement, once it is there. `refusal`: the code if Flink cannot run it.
  [[nodiscard]] Result<boost::json::object> run(const std::string& statement,
                                                Code refusal = Code::kUnavailable);

  client::HttpClient http_;
  std::string session_;
};

}  // namespace quorate::stream::flink
