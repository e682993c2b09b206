// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/assignment.h"

#include <algorithm>
#include <cstdlib>

#include "verb/bytes.h"

namespace quorate::stream {
namespace {

std::string getenv_or_empty(const char* name) {
  const char* const value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// Sends a command that is safe to repeat. The client itself does not retry a command that it has
// sent to a silent node, but it avoids that node from then on.
template <class V>
client::ResponseOrError<V> call_idempotent(Client& client, const V& verb) {
  constexpr int kAttemptsMax = 3;
  for (int attempts = 1;; ++attempts) {
    auto response = send_request(client, verb).wait();
    if (response.status().code() != Code::kUnknownOutcome || attempts == kAttemptsMax) {
      return response;
    }
  }
}

}  // namespace

std::string to_bytes(const Assignment& assignment) { return verb::encode_record(assignment); }

Result<Assignment> read_assignment(std::string_view bytes) {
  Assignment assignment;
  if (!verb::read_value(bytes, assignment)) {
    return Status(Code::kCorrupted, "cannot decode the job assignment");
  }
  return assignment;
}

Assignment assignment_of(const verbs::Assignment& job, const WorkerOptions& worker) {
  return {.worker = worker,
          .job = std::string(job.job),
          .token = job.token.value(),
          .attempt = job.attempt,
          .submitted_at_ms = static_cast<uint64_t>(job.submitted_at.millis()),
          .script = std::string(job.script),
          .interval_ms = static_cast<uint64_t>(job.interval.millis()),
          .parallelism = job.parallelism,
          .runner = std::string(job.runner),
          .checkpoint_number = job.checkpoint.number,
          .checkpoint_path = std::string(job.checkpoint.location),
          .checkpoint_bytes = std::string(job.checkpoint.state),
          .drop_state = std::string(job.drop_state)};
}

Result<std::unique_ptr<Client>> connect(const WorkerOptions& worker, const std::string& keyspace) {
  const auto unless_empty = [](const std::string& text) {
    return text.empty() ? std::nullopt : std::optional(text);
  };
  ClientOptions options{.nodes = {},
                        .keyspace = unless_empty(keyspace),
                        .token = getenv_or_empty("QUORATE_TOKEN"),
                        .user = getenv_or_empty("QUORATE_USER"),
                        .password = getenv_or_empty("QUORATE_PASSWORD"),
                        .tls_authority = unless_empty(worker.tls_authority)};
  if (options.tls_authority) {
    options.tls_certificate = unless_empty(worker.tls_certificate);
    options.tls_key = unless_empty(worker.tls_key);
  }
  for (size_t begin = 0; begin <= worker.nodes.size();) {
    const size_t end = std::min(worker.nodes.find(',', begin), worker.nodes.size());
    options.nodes.push_back(worker.nodes.substr(begin, end - begin));
    begin = end + 1;
  }
  return Client::connect(options);
}

// Checks that the job is still assigned to this worker, by sending the worker's heartbeat. The
// response lists the worker's jobs.
Result<bool> is_job_stopping(Client& client, const Assignment& assignment) {
  const auto response =
      call_idempotent(client, verbs::Heartbeat{assignment.worker.name, assignment.worker.pool});
  if (!response.ok() && response.status().code() != Code::kNotFound) {
    return response.status();
  }
  for (size_t i = 0; response.ok() && i < response->jobs.size(); ++i) {
    if (response->jobs[i].token == Token(assignment.token)) {
      return response->jobs[i].is_stopping;
    }
  }
  return Status(Code::kLeaseLost, "the job has ended or was moved to another worker");
}

Status check_assignment(Client& client, const Assignment& assignment) {
  return is_job_stopping(client, assignment).status();
}

Fence fence_of(const Assignment& assignment) {
  return {.lock = "stream/" + assignment.worker.pool + "/" + assignment.job,
          .token = assignment.token};
}

Status map_fence_error(const Status& status) {
  const bool is_fenced =
      status.code() == Code::kPreconditionFailed && status.reason() != Reason::kWrongType;
  if (is_fenced) {
    return Status(Code::kLeaseLost, status.message());
  }
  return status;
}

Status end_assignment(Client& client, const Assignment& assignment, verbs::AttemptOutcome outcome,
                      std::string_view error, bool is_refused) {
  const verbs::EndAttempt end = {.worker = assignment.worker.name,
                                 .pool = assignment.worker.pool,
                                 .job = assignment.job,
                                 .token = Token(assignment.token),
                                 .outcome = outcome,
                                 .error = error.substr(0, limits::kStreamErrorBytesMax),
                                 .is_refused = is_refused};
  return call_idempotent(client, end);
}

}  // namespace quorate::stream
