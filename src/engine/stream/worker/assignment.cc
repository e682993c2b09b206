// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/worker/assignment.h"

#include <algorithm>
#include <cstdlib>

#include "base/codec.h"

namespace quorate::stream {
namespace {

constexpr size_t kErrorBytesMax = 4 << 10;

std::string environment(const char* name) {
  const char* const value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// Both ways, so that no field is forgotten in one of them.
template <class Text, class Number, class It>
void each_field(It& it, const Text& text, const Number& number) {
  text(it.worker.nodes);
  text(it.worker.name);
  text(it.worker.pool);
  text(it.worker.checkpoints);
  text(it.worker.python);
  number(it.worker.memory_bytes);
  text(it.worker.tls_authority);
  text(it.worker.tls_certificate);
  text(it.worker.tls_key);
  text(it.job);
  number(it.token);
  number(it.attempt);
  number(it.submitted_at_ms);
  text(it.script);
  number(it.interval_ms);
  number(it.parallel);
  text(it.runner);
  number(it.number);
  text(it.place);
  text(it.state);
}

}  // namespace

std::string to_bytes(const Assignment& assignment) {
  std::string bytes;
  Writer writer(bytes);
  each_field(
      assignment, [&](const std::string& text) { writer.bytes(text); },
      [&](uint64_t number) { writer.varint(number); });
  return bytes;
}

Result<Assignment> read_assignment(std::string_view bytes) {
  Reader reader(bytes);
  Assignment assignment;
  each_field(
      assignment, [&](std::string& text) { text = reader.bytes(); },
      [&](uint64_t& number) { number = reader.varint(); });
  if (!reader.done()) {
    return Status(Code::kCorrupted, "these bytes are no assignment");
  }
  return assignment;
}

Reply field_of(const Reply& map, std::string_view name) {
  for (size_t at = 0; at + 1 < map.items.size(); at += 2) {
    if (map.items[at].text == name) {
      return map.items[at + 1];
    }
  }
  return {};
}

Assignment assignment_of(const Reply& job, const WorkerOptions& worker) {
  const auto number = [&job](std::string_view name) {
    return static_cast<uint64_t>(field_of(job, name).integer);
  };
  return {.worker = worker,
          .job = field_of(job, "job").text,
          .token = number("token"),
          .attempt = number("attempt"),
          .submitted_at_ms = number("submitted_at_ms"),
          .script = field_of(job, "script").text,
          .interval_ms = number("interval_ms"),
          .parallel = number("parallel"),
          .runner = field_of(job, "runner").text,
          .number = number("number"),
          .place = field_of(job, "place").text,
          .state = field_of(job, "state").text};
}

Result<std::unique_ptr<Client>> connect(const WorkerOptions& worker, const std::string& keyspace) {
  ClientOptions options{.nodes = {},
                        .keyspace = keyspace,
                        .token = environment("QUORATE_TOKEN"),
                        .user = environment("QUORATE_USER"),
                        .password = environment("QUORATE_PASSWORD"),
                        .tls = !worker.tls_authority.empty(),
                        .tls_authority = worker.tls_authority,
                        .tls_certificate = worker.tls_certificate,
                        .tls_key = worker.tls_key};
  for (size_t begin = 0; begin <= worker.nodes.size();) {
    const size_t end = std::min(worker.nodes.find(',', begin), worker.nodes.size());
    options.nodes.push_back(worker.nodes.substr(begin, end - begin));
    begin = end + 1;
  }
  return Client::connect(options);
}

// The heartbeat of the worker, which says what it should run.
Status check_assignment(Client& client, const Assignment& assignment) {
  const auto jobs =
      client.command({"STREAM.BEAT", assignment.worker.name, "POOL", assignment.worker.pool})
          .wait();
  if (!jobs.ok() && jobs.status().code() != Code::kNotFound) {
    return jobs.status();
  }
  const bool is_ours =
      jobs.ok() &&
      std::any_of(jobs->items.begin(), jobs->items.end(), [&assignment](const Reply& job) {
        return static_cast<uint64_t>(field_of(job, "token").integer) == assignment.token;
      });
  return is_ours ? Status::success()
                 : Status(Code::kLeaseLost, "another worker has the job, or it has ended");
}

Fence fence_of(const Assignment& assignment) {
  return {.lock = "stream/" + assignment.worker.pool + "/" + assignment.job,
          .token = assignment.token};
}

Status under_fence(const Status& status) {
  return status.code() == Code::kPreconditionFailed ? Status(Code::kLeaseLost, status.message())
                                                    : status;
}

Status end_assignment(Client& client, const Assignment& assignment, std::string_view outcome,
                      std::string_view error) {
  return client
      .command({"STREAM.END", assignment.worker.name, assignment.job,
                std::to_string(assignment.token), "POOL", assignment.worker.pool, "OUTCOME",
                std::string(outcome), "ERROR", std::string(error.substr(0, kErrorBytesMax))})
      .wait();
}

}  // namespace quorate::stream
