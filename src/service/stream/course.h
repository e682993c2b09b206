// SPDX-License-Identifier: Apache-2.0
// The progress and the state of a job, in the form that answers and records share.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "service/stream/limits.h"
#include "service/stream/names.h"
#include "verb/rules.h"

namespace quorate::service::stream {

inline constexpr Rule kOmitted = {.omit_default = true};

// A table that a job reads.
struct SourceRows {
  static constexpr Rule kTable = {.min = 1, .max = limits::kStreamScriptBytesMax};
  std::string_view name = {};
  uint64_t rows = 0;
  static void fields(auto& self, auto& io) {
    io("name", self.name, kTable);
    io("rows", self.rows);
  }
  bool operator==(const SourceRows&) const = default;
};

// The figures that a worker reports about a job with each checkpoint.
struct Load {
  static constexpr Rule kLag = {.text = "Rows that the sources hold and the job has not read.",
                                .example = "0"};
  static constexpr Rule kBusy = {
      .max = 100, .text = "Processor time, in percent of the job's threads.", .example = "40"};
  static constexpr Rule kBlocked = {
      .max = 100,
      .text = "Percent of the time in which the job waited for its sinks and checkpoints.",
      .example = "2"};
  static constexpr Rule kTook = {.text = "How long the checkpoint before this one took.",
                                 .example = R"("12ms")"};
  static constexpr Rule kSlowest = {
      .max = limits::kStreamScriptBytesMax,
      .text = "The table whose event time is furthest behind. Windows wait for it.",
      .example = R"("visits")",
      .omit_default = true};
  static constexpr Rule kSources = {.max = limits::kStreamSourcesMax,
                                    .text =
                                        "The tables that the job reads, and how many rows of "
                                        "each so far.",
                                    .example = R"([{"name":"visits","rows":1000}])",
                                    .word = "source",
                                    .omit_default = true};
  static constexpr Rule kLate = {
      .text = "Rows in no window: it had closed before they came, or their event time is NULL.",
      .example = "0"};
  static constexpr Rule kSkipped = {.text = "Lines that could not be read, and were skipped.",
                                    .example = "0"};
  uint64_t lag = 0;
  uint64_t busy = 0;
  uint64_t blocked = 0;
  Duration checkpoint_time = {};
  std::string_view slowest = {};
  std::vector<SourceRows> sources = {};
  uint64_t late = 0;
  uint64_t skipped = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("lag", self.lag, kLag);
    io("busy", self.busy, kBusy);
    io("blocked", self.blocked, kBlocked);
    io("checkpoint_time", self.checkpoint_time, kTook);
    io("slowest", self.slowest, kSlowest);
    io("sources", self.sources, kSources);
    io("late", self.late, kLate);
    io("skipped", self.skipped, kSkipped);
  }
  bool operator==(const Load&) const = default;
};

// True if a job is too slow for its sources: it is busy and still behind, or its sinks delay it.
[[nodiscard]] constexpr bool is_slow(const Load& load) {
  return (load.busy >= 90 && load.lag > 0) || load.blocked >= 50;
}

// The progress of a job. It is stored in this form, so fields may only be appended.
struct Progress {
  static constexpr Rule kCheckpointAt = {.age = "checkpoint_age", .omit_default = true};
  static constexpr Rule kEventTime = {.age = "event_time_lag", .omit_default = true};

  uint64_t checkpoint = 0;       // the number of the newest complete one
  uint64_t state_bytes = 0;      // of that
  Stamp checkpoint_at = {};      // when it was complete
  uint64_t rows = 0;             // read, up to there
  Stamp event_time = {};         // of the source that is furthest behind; zero: there is none
  uint64_t rows_per_second = 0;  // between the last two checkpoints
  Load load = {};
  static void fields(auto& self, auto& io) {
    io("checkpoint", self.checkpoint);
    io("state_bytes", self.state_bytes);
    io("checkpoint_at", self.checkpoint_at, kCheckpointAt);
    io("rows", self.rows);
    io("event_time", self.event_time, kEventTime);
    io("rows_per_second", self.rows_per_second);
    Load::fields(self.load, io);
  }
  bool operator==(const Progress&) const = default;
};

// The state of a job, stored in the same way.
struct Course {
  JobState state = JobState::kWaiting;
  uint64_t attempt = 0;  // how often it was given to a worker
  Token token = {};      // of the running attempt
  std::string_view worker = {};
  uint64_t failures = 0;        // in a row
  std::string_view error = {};  // of the last one
  Stamp submitted_at = {};
  Stamp started_at = {};
  Stamp ended_at = {};
  Stamp resume_at = {};  // the end of the pause after a failure
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("attempt", self.attempt);
    io("token", self.token, kOmitted);
    io("worker", self.worker, kOmitted);
    io("failures", self.failures);
    io("error", self.error, kOmitted);
    io("submitted_at", self.submitted_at);
    io("started_at", self.started_at, kOmitted);
    io("ended_at", self.ended_at, kOmitted);
    io("resume_at", self.resume_at, kOmitted);
  }
  bool operator==(const Course&) const = default;
};

}  // namespace quorate::service::stream
