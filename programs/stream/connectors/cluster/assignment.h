// SPDX-License-Identifier: Apache-2.0
// Assignment: describes a job that the cluster has given to this worker. The worker sends it to the
// child process that runs the job. This file also has the cluster commands that both processes use.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "clients/cpp/verbs.h"
#include "quorate/client.h"
#include "service/stream/verbs.h"

namespace quorate::stream {

namespace verbs = service::stream;

template <class V>
[[nodiscard]] wire::PendingCall<V> send_request(Client& client, const V& verb, Duration wait = {}) {
  return wire::PendingCall<V>(client, "stream", verb, wait);
}

struct WorkerOptions {
  std::string nodes = "127.0.0.1:7001";  // host:port of RESP, separated by commas
  std::string name = {};                 // unique for each worker process
  std::string pool = "default";
  uint64_t slots = 1;
  std::string checkpoint_location = {};  // shared directory or S3 URL; empty: none
  std::string python = {};               // Python interpreter; empty: Python functions are disabled
  uint64_t memory_bytes = 0;             // limit for each job; 0: a share of the machine
  // Paths of PEM files. Setting the CA certificate (tls_authority) enables TLS. The other two are
  // for clusters that require client certificates.
  std::string tls_authority = {};
  std::string tls_certificate = {};
  std::string tls_key = {};
  static void fields(auto& self, auto& io) {
    io("nodes", self.nodes);
    io("name", self.name);
    io("pool", self.pool);
    io("slots", self.slots);
    io("checkpoints", self.checkpoint_location);
    io("python", self.python);
    io("memory_bytes", self.memory_bytes);
    io("tls_authority", self.tls_authority);
    io("tls_certificate", self.tls_certificate);
    io("tls_key", self.tls_key);
  }
  bool operator==(const WorkerOptions&) const = default;
};

struct Assignment {
  WorkerOptions worker = {};
  std::string job = {};
  uint64_t token = 0;
  uint64_t attempt = 0;
  uint64_t submitted_at_ms = 0;  // distinguishes this job from earlier ones with the same name
  std::string script = {};
  uint64_t interval_ms = 0;
  uint64_t parallelism = 1;
  std::string runner = {};
  // The number of the checkpoint to resume from, or 0 if there is none. A small checkpoint is in
  // `checkpoint_bytes`; for a large one, `checkpoint_path` is the path of its file.
  uint64_t checkpoint_number = 0;
  std::string checkpoint_path = {};
  std::string checkpoint_bytes = {};
  std::string drop_state = {};

  // Returns true if the job has work to finish when it loses the assignment: to stop its run in
  // Flink, or to commit the offsets of its last rows, from which another consumer may continue.
  [[nodiscard]] bool stops_gracefully() const {
    return !runner.empty() || script.contains("group.id");
  }
  static void fields(auto& self, auto& io) {
    io("worker", self.worker);
    io("job", self.job);
    io("token", self.token);
    io("attempt", self.attempt);
    io("submitted_at_ms", self.submitted_at_ms);
    io("script", self.script);
    io("interval_ms", self.interval_ms);
    io("parallel", self.parallelism);
    io("runner", self.runner);
    io("number", self.checkpoint_number);
    io("place", self.checkpoint_path);
    io("state", self.checkpoint_bytes);
    io("drop_state", self.drop_state);
  }
};

[[nodiscard]] std::string to_bytes(const Assignment& assignment);
[[nodiscard]] Result<Assignment> read_assignment(std::string_view bytes);
[[nodiscard]] Assignment assignment_of(const verbs::Assignment& job, const WorkerOptions& worker);

// Connects with the credentials in QUORATE_TOKEN, or in QUORATE_USER and QUORATE_PASSWORD. An empty
// `keyspace` selects the default keyspace.
[[nodiscard]] Result<std::unique_ptr<Client>> connect(const WorkerOptions& worker,
                                                      const std::string& keyspace = {});

// Fails with kLeaseLost if the job has ended, or if the cluster has reassigned the job.
[[nodiscard]] Status check_assignment(Client& client, const Assignment& assignment);
// Returns true if the job was cancelled, and must be stopped in Flink. Fails as check_assignment().
[[nodiscard]] Result<bool> is_job_stopping(Client& client, const Assignment& assignment);

// Returns the fencing token that this attempt attaches to its reads and writes in the cluster. Each
// new attempt of a job gets a higher token. Once the cluster has seen a higher token, it rejects
// the requests of older attempts.
[[nodiscard]] Fence fence_of(const Assignment& assignment);
// Converts the error for a request with an outdated fencing token to kLeaseLost. Any other status
// is returned unchanged.
[[nodiscard]] Status map_fence_error(const Status& status);

// Tells the cluster how the attempt ended. `is_refused`: the edit of the script is the cause.
[[nodiscard]] Status end_assignment(Client& client, const Assignment& assignment,
                                    verbs::AttemptOutcome outcome, std::string_view error,
                                    bool is_refused = false);

}  // namespace quorate::stream
