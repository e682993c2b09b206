// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/flink_gateway.h"

#include <algorithm>
#include <boost/json/object.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <chrono>
#include <thread>

#include "programs/stream/worker/flink_words.h"

namespace quorate::stream::flink {

namespace json = boost::json;

namespace {

constexpr auto kPoll = std::chrono::milliseconds(100);

std::string text_at(const json::object& object, std::string_view name) {
  const json::value* const value = object.if_contains(name);
  return value != nullptr && value->is_string() ? std::string(value->get_string()) : "";
}

// The last cause stands at the end of a long trace; the first line of each is enough.
std::string cause_in(const std::string& text) {
  const size_t last = text.rfind("Caused by: ");
  const size_t begin = last == std::string::npos ? 0 : last + 11;
  return text.substr(begin, text.find("\\n", begin) - begin);
}

}  // namespace

Result<std::unique_ptr<Gateway>> Gateway::open(const std::string& url,
                                               const std::map<std::string, std::string>& settings) {
  constexpr std::string_view kHttp = "http://";
  constexpr std::string_view kHttps = "https://";
  const bool is_tls = url.starts_with(kHttps);
  if (!is_tls && !url.starts_with(kHttp)) {
    return Status(Code::kInvalidArgument, "the SQL gateway must be a URL: http://flink:8083");
  }
  std::string node = url.substr(is_tls ? kHttps.size() : kHttp.size());
  node.resize(std::min(node.find('/'), node.size()));
  auto gateway = std::unique_ptr<Gateway>(new Gateway({.nodes = {node}, .tls = is_tls}));
  json::object properties;
  for (const auto& [name, value] : settings) {
    properties[name] = value;
  }
  const auto session = gateway->call("POST", "/v1/sessions", {{"properties", properties}});
  RETURN_IF_ERROR(session);
  gateway->session_ = text_at(*session, "sessionHandle");
  return gateway;
}

Gateway::~Gateway() {
  if (!session_.empty()) {
    (void)call("DELETE", "/v1/sessions/" + session_);
  }
}

Result<json::object> Gateway::call(const std::string& method, const std::string& path,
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
    return Status(Code::kUnavailable, "Flink: " + path + " returned no JSON");
  }
  return std::move(value.as_object());
}

Result<json::object> Gateway::run(const std::string& statement, Code refusal) {
  const std::string session = "/v1/sessions/" + session_;
  const auto begun = call("POST", session + "/statements", {{"statement", statement}});
  RETURN_IF_ERROR(begun);
  const std::string operation = session + "/operations/" + text_at(*begun, "operationHandle");
  while (true) {
    const auto status = call("GET", operation + "/status");
    RETURN_IF_ERROR(status);
    const std::string state = text_at(*status, "status");
    if (state != "INITIALIZED" && state != "PENDING" && state != "RUNNING") {
      auto result = call("GET", operation + "/result/0");  // of a failure, the error
      return result.ok() || state != "ERROR"
                 ? std::move(result)
                 : Result<json::object>(Status(refusal, result.status().message()));
    }
    std::this_thread::sleep_for(kPoll);
  }
}

Result<std::string> Gateway::submit(const std::vector<std::string>& statements) {
  std::string job;
  for (const std::string& statement : statements) {
    const auto result = run(statement, Code::kInvalidArgument);
    if (!result.ok()) {
      return result.status().saying(result.status().message() + "\nin: " + statement);
    }
    job = text_at(*result, "jobID");
  }
  return job.empty() ? Result<std::string>(Status(Code::kUnavailable, "Flink has started no job"))
                     : Result<std::string>(job);
}

Result<std::vector<FlinkJob>> Gateway::jobs() {
  const auto result = run("SHOW JOBS");
  RETURN_IF_ERROR(result);
  boost::system::error_code error;
  const json::value all(*result);
  const json::value* const rows = all.find_pointer("/results/data", error);
  std::vector<std::pair<std::string, FlinkJob>> found;  // by the time of their start
  for (size_t i = 0; rows != nullptr && rows->is_array() && i < rows->get_array().size(); ++i) {
    const json::value* const fields = rows->get_array()[i].find_pointer("/fields", error);
    if (fields == nullptr || !fields->is_array() || fields->get_array().size() < 4) {
      continue;
    }
    std::vector<std::string> texts;
    for (const json::value& field : fields->get_array()) {
      texts.push_back(field.is_string() ? std::string(field.get_string()) : json::serialize(field));
    }
    found.emplace_back(texts[3], FlinkJob{texts[0], texts[1], texts[2]});
  }
  std::stable_sort(found.begin(), found.end(),
                   [](const auto& a, const auto& b) { return a.first > b.first; });
  std::vector<FlinkJob> jobs;
  for (auto& [begun, job] : found) {
    jobs.push_back(std::move(job));
  }
  return jobs;
}

Status Gateway::stop(const std::string& id) {
  const Status saved = run("STOP JOB " + literal(id) + " WITH SAVEPOINT").status();
  return saved.ok() ? saved : run("STOP JOB " + literal(id)).status();
}

}  // namespace quorate::stream::flink
