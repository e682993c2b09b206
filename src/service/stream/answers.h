// SPDX-License-Identifier: Apache-2.0
// The answers of the stream service. Their encoding and their JSON are derived from fields()
// (verb/rules.h).
//
// Inside the machine, the views of an answer point into it; after decoding, into the given bytes.
#pragma once

#include <cstdint>
#include <string_view>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "service/stream/course.h"
#include "service/stream/names.h"
#include "service/stream/report.h"
#include "verb/rules.h"
#include "verb/workers.h"

namespace quorate::service::stream {

struct Submitted {
  bool created = false;  // false: this very job was there already
  static void fields(auto& self, auto& io) { io("created", self.created); }
  bool operator==(const Submitted&) const = default;
};

struct Ended {
  JobState state = JobState::kCancelled;
  static void fields(auto& self, auto& io) { io("state", self.state); }
  bool operator==(const Ended&) const = default;
};

struct Removed {
  static void fields(auto&, auto&) {}
  struct Shown {
    bool removed = true;
    static void fields(auto& self, auto& io) { io("removed", self.removed); }
  };
  [[nodiscard]] Shown shown() const { return {}; }
  bool operator==(const Removed&) const = default;
};

struct Rescaled {
  uint64_t parallel = 0;
  static void fields(auto& self, auto& io) { io("parallel", self.parallel); }
  bool operator==(const Rescaled&) const = default;
};

struct Saved {
  uint64_t savepoint = 0;
  static void fields(auto& self, auto& io) { io("savepoint", self.savepoint); }
  bool operator==(const Saved&) const = default;
};

// A complete checkpoint. It contains the state, or the place where the state is.
struct Checkpoint {
  static constexpr Rule kOwner = {.internal = true};
  uint64_t number = 0;  // 0: there is none
  std::string_view place = {};
  std::string_view state = {};
  // The job whose workers wrote the file and delete it; empty: the job that has this checkpoint.
  std::string_view owner = {};
  static void fields(auto& self, auto& io) {
    io("number", self.number);
    io("place", self.place, kOmitted);
    io("state", self.state, kOmitted);
    io("owner", self.owner, kOwner);
  }
  bool operator==(const Checkpoint&) const = default;
};

// A job that a worker has to run.
struct Assignment {
  std::string_view job = {};
  Token token = {};  // the index of the entry that gave it: a later attempt has a larger one
  uint64_t attempt = 0;
  std::string_view script = {};
  Duration interval = {};
  uint64_t parallel = 1;
  std::string_view runner = {};
  Checkpoint checkpoint = {};
  Stamp submitted_at = {};  // tells this job from earlier ones of its name
  static void fields(auto& self, auto& io) {
    io("job", self.job);
    io("token", self.token);
    io("attempt", self.attempt);
    io("script", self.script);
    io("interval", self.interval);
    io("parallel", self.parallel);
    io("runner", self.runner, kOmitted);
    io("checkpoint", self.checkpoint);
    io("submitted_at", self.submitted_at);
  }
  bool operator==(const Assignment&) const = default;
};

struct Taken {
  std::vector<Assignment> jobs = {};  // at most one
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const Taken&) const = default;
};

struct Completed {
  std::vector<std::string_view> keep = {};  // places that are still needed; others may be deleted
  static void fields(auto& self, auto& io) { io("keep", self.keep); }
  bool operator==(const Completed&) const = default;
};

struct Left {
  uint64_t jobs = 0;
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const Left&) const = default;
};

// The jobs that a worker should be running. It must stop all others, and return those that it does
// not have.
struct Beaten {
  struct Job {
    std::string_view name = {};
    Token token = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("token", self.token);
    }
    bool operator==(const Job&) const = default;
  };
  std::vector<Job> jobs = {};
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const Beaten&) const = default;
};

struct JobDetails {
  std::string_view name = {};
  std::string_view pool = {};
  Course course = {};
  Progress progress = {};
  std::vector<uint64_t> savepoints = {};
  Duration interval = {};
  uint64_t parallel = 1;
  std::string_view runner = {};
  std::string_view script = {};
  Report report = {};
  uint64_t failures_max = 0;
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("pool", self.pool);
    Course::fields(self.course, io);
    Progress::fields(self.progress, io);
    io("savepoints", self.savepoints);
    io("interval", self.interval);
    io("parallel", self.parallel);
    io("runner", self.runner, kOmitted);
    io("script", self.script);
    io("", self.report);
    io("failures_max", self.failures_max);
  }
  bool operator==(const JobDetails&) const = default;
};

struct JobPage {
  struct Summary {
    std::string_view name = {};
    std::string_view pool = {};
    Course course = {};
    Progress progress = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("pool", self.pool);
      Course::fields(self.course, io);
      Progress::fields(self.progress, io);
    }
    bool operator==(const Summary&) const = default;
  };
  std::vector<Summary> jobs = {};
  static void fields(auto& self, auto& io) { io("jobs", self.jobs); }
  bool operator==(const JobPage&) const = default;
};

struct WorkerPage {
  struct Summary {
    std::string_view name = {};
    std::string_view pool = {};
    uint64_t slots = 0;
    uint64_t jobs = 0;  // that it has
    Stamp joined_at = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("pool", self.pool);
      io("slots", self.slots);
      io("jobs", self.jobs);
      io("joined_at", self.joined_at);
    }
    bool operator==(const Summary&) const = default;
  };
  std::vector<Summary> workers = {};
  static void fields(auto& self, auto& io) { io("workers", self.workers); }
  bool operator==(const WorkerPage&) const = default;
};

// Counts events of the group since it was created. Stored in the table in this form.
struct Totals {
  static constexpr Rule kCheckpoints = {
      .text = "Checkpoints completed.", .metric = "checkpoints", .counter = true};
  static constexpr Rule kFailures = {
      .text = "Attempts that failed.", .metric = "failures", .counter = true};
  static constexpr Rule kWorkersLost = {
      .text = "Workers that fell silent.", .metric = "workers_lost", .counter = true};
  uint64_t checkpoints = 0;
  uint64_t failures = 0;
  uint64_t workers_lost = 0;
  static void fields(auto& self, auto& io) {
    io("checkpoints", self.checkpoints, kCheckpoints);
    io("failures", self.failures, kFailures);
    io("workers_lost", self.workers_lost, kWorkersLost);
  }
  bool operator==(const Totals&) const = default;
};

// Sums over the whole group, for metrics.
struct Usage {
  static constexpr Rule kWaiting = {.text = "Jobs that wait for a worker.",
                                    .metric = "waiting_jobs"};
  static constexpr Rule kRunning = {.text = "Jobs that run.", .metric = "running_jobs"};
  static constexpr Rule kFailed = {.text = "Jobs that failed and are not restarted.",
                                   .metric = "failed_jobs"};
  static constexpr Rule kSlots = {.text = "Jobs that the workers can run.", .metric = "slots"};
  static constexpr Rule kSlow = {
      .text = "Running jobs that are busy all the time and still behind, or wait for their sinks.",
      .metric = "slow_jobs"};
  uint64_t waiting = 0;
  uint64_t running = 0;
  uint64_t failed = 0;
  uint64_t slots = 0;
  Totals totals = {};
  uint64_t slow = 0;
  static void fields(auto& self, auto& io) {
    io("waiting", self.waiting, kWaiting);
    io("running", self.running, kRunning);
    io("failed", self.failed, kFailed);
    io("slots", self.slots, kSlots);
    Totals::fields(self.totals, io);
    io("slow", self.slow, kSlow);
  }
  bool operator==(const Usage&) const = default;
};

// The bytes of an answer contain its position here, so alternatives may only be added at the end.
using Answer = std::variant<Status, Submitted, Ended, Removed, Saved, Taken, Completed, Left, Ran,
                            JobDetails, JobPage, WorkerPage, Beaten, Usage, Rescaled, Checkpoint>;

}  // namespace quorate::service::stream
