// SPDX-License-Identifier: Apache-2.0
// The queries of workers, which are in no log: the heartbeat, and the leases that were pushed.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "service/task/worker_verbs.h"

namespace quorate::service::task {

// A query that is in no log and that only the leader answers: it remembers in memory that the
// worker is alive.
struct Beat {
  using Answer = Beaten;
  static constexpr bool kIsHeartbeat = true;
  static constexpr Verb kVerb = {
      .name = "beat",
      .text =
          "Say that a worker is alive. stop: attempts that no longer count, whose processes it "
          "must end. not_found or lease_lost: it must register again.",
      .rights = kToWork,
      .http = "POST /v1/workers/{worker...}/beat",
      .reply = "stop"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  std::vector<Attempt> held = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
    io("instance", self.instance, kInstance);
    io("held", self.held, kHeld);
  }
  bool operator==(const Beat&) const = default;
};

// The leases of a worker are numbered, so a lost response is no loss: the worker asks for the same
// ones again.
struct Next {
  using Answer = Taken;
  static constexpr Verb kVerb = {
      .name = "next",
      .text =
          "Get the tasks that were leased to a worker since its take with `push`, or wait for one.",
      .rights = kToWork,
      .http = "POST /v1/workers/{worker...}/next",
      .reply = "tasks"};
  static constexpr Rule kAfter = {.text = "`last` of the newest response to take or next.",
                                  .example = "0"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  Sequence after = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
    io("instance", self.instance, kInstance);
    io("after", self.after, kAfter);
  }
  [[nodiscard]] std::string subject() const { return subject_of(kLeases, pool, worker, after); }
  [[nodiscard]] static bool is_empty(const Taken& answer) { return answer.tasks.empty(); }
  bool operator==(const Next&) const = default;
};

}  // namespace quorate::service::task
