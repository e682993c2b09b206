// SPDX-License-Identifier: Apache-2.0
// The answers to workers, and the results that they report.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/limits.h"
#include "base/time.h"
#include "service/task/limits.h"
#include "service/task/names.h"
#include "verb/rules.h"
#include "verb/workers.h"

namespace quorate::service::task {

inline constexpr Rule kShownIfSet = {.omit_default = true};
inline constexpr Rule kNeedName = {.min = 1, .max = limits::kNameBytesMax};

// {"name": "gpu", "count": 2}
struct Slots {
  static constexpr Rule kCount = {.min = 1, .max = 1'000'000'000, .example = "1"};
  std::string_view name = {};
  uint64_t count = 1;
  static void fields(auto& self, auto& io) {
    io("name", self.name, kNeedName);
    io("count", self.count, kCount);
  }
  bool operator==(const Slots&) const = default;
};

struct Registered {
  Sequence instance = {};  // to be named in take and beat
  static void fields(auto& self, auto& io) { io("instance", self.instance); }
  bool operator==(const Registered&) const = default;
};

struct Lease {
  Attempt attempt = {};
  std::string_view name = {};
  std::string_view payload = {};
  uint64_t tries = 0;        // attempts before this one
  Duration time_limit = {};  // zero: none
  static void fields(auto& self, auto& io) {
    io("attempt", self.attempt);
    io("name", self.name);
    io("payload", self.payload);
    io("tries", self.tries);
    io("time_limit", self.time_limit, kShownIfSet);
  }
  bool operator==(const Lease&) const = default;
};

// Tasks whose attempts have the same run and token are a batch: the worker may run them one after
// the other in one process.
struct Taken {
  struct Run {
    RunNumber run = {};  // the first number of an attempt's word
    std::string_view name = {};
    std::string_view shared = {};
    static void fields(auto& self, auto& io) {
      io("run", self.run);
      io("name", self.name);
      io("shared", self.shared);
    }
    bool operator==(const Run&) const = default;
  };
  std::vector<Lease> tasks = {};
  std::vector<Run> runs = {};  // of these tasks, each once
  Sequence last = {};          // number of the worker's newest lease, if it has Take::push
  static void fields(auto& self, auto& io) {
    io("tasks", self.tasks);
    io("runs", self.runs);
    io("last", self.last);
  }
  bool operator==(const Taken&) const = default;
};

struct Returned {
  uint64_t count = 0;
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const Returned&) const = default;
};

// How an attempt ended: in Report, and in what is shown of a task.
struct TaskResult {
  static constexpr Rule kAttempt = {.text = "The attempt, as take returned it.",
                                    .example = R"("3-17-4711")",
                                    .omit_default = true};
  static constexpr Rule kVerdict = {
      .text =
          "passed, skipped, expected_failure, unexpected_pass, failed, crashed, timed_out, "
          "or lost if the worker could not run it to its end.",
      .example = R"("passed")"};
  static constexpr Rule kDuration = {
      .text = "How long it ran.", .example = R"("12ms")", .omit_default = true};
  static constexpr Rule kCode = {.max = 255,
                                 .text = "Its exit code; 128 and the number of a signal.",
                                 .example = "0",
                                 .omit_default = true};
  static constexpr Rule kMessage = {.max = limits::kTaskMessageBytesMax,
                                    .text = "Why it failed or was skipped.",
                                    .example = R"("expected 1 leader, found 2")",
                                    .omit_default = true};
  static constexpr Rule kOutput = {
      .max = limits::kTaskOutputBytesMax,
      .text = "Head and tail of its output, packed as the worker and its readers agree.",
      .omit_default = true};
  static constexpr Rule kOutputSize = {.text = "Bytes of the whole output, which the worker keeps.",
                                       .example = "0",
                                       .omit_default = true};
  static constexpr Rule kValue = {
      .max = limits::kTaskValueBytesMax,
      .text = "What it returned or raised, encoded as the worker and its clients agree.",
      .omit_default = true};
  static constexpr Rule kFinal = {
      .text = "It has failed in a way that no repetition can cure, so there is none (no).",
      .example = "false",
      .omit_default = true};

  Attempt attempt = {};
  Verdict verdict = Verdict::kNone;
  Duration duration = {};
  uint64_t code = 0;
  std::string_view message = {};
  std::string_view output = {};
  uint64_t output_size = 0;
  std::string_view value = {};
  bool is_final = false;
  static void fields(auto& self, auto& io) {
    io("attempt", self.attempt, kAttempt);
    io("verdict", self.verdict, kVerdict);
    io("duration", self.duration, kDuration);
    io("code", self.code, kCode);
    io("message", self.message, kMessage);
    io("output", self.output, kOutput);
    io("output_size", self.output_size, kOutputSize);
    io("value", self.value, kValue);
    io("final", self.is_final, kFinal);
  }
  [[nodiscard]] FieldError error() const {
    return verdict != Verdict::kNone && verdict < Verdict::kCancelled
               ? FieldError()
               : FieldError{
                     Code::kInvalidArgument,
                     "'verdict' of a result must be from passed to lost, as it is documented"};
  }
  bool operator==(const TaskResult&) const = default;
};

struct Reported {
  std::vector<Fate> fates = {};
  static void fields(auto& self, auto& io) { io("fates", self.fates); }
  bool operator==(const Reported&) const = default;
};

struct Drained {
  uint64_t running = 0;
  static void fields(auto& self, auto& io) { io("running", self.running); }
  bool operator==(const Drained&) const = default;
};

struct Left {
  uint64_t running = 0;  // tasks that it had
  static void fields(auto& self, auto& io) { io("running", self.running); }
  bool operator==(const Left&) const = default;
};

struct Beaten {
  std::vector<Attempt> stop = {};
  bool draining = false;
  static void fields(auto& self, auto& io) {
    io("stop", self.stop);
    io("draining", self.draining);
  }
  bool operator==(const Beaten&) const = default;
};

}  // namespace quorate::service::task
