// SPDX-License-Identifier: Apache-2.0
// The scheduling policy: which task a worker gets next, and which other tasks join its batch. Also
// builds the response that carries them. These functions only read the book.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <vector>

#include "service/task/book.h"
#include "service/task/verbs.h"

namespace quorate::service::task {

struct Choice {
  RunNumber run = {};
  TaskNumber task = {};
  const Shape* shape = nullptr;
  bool is_fresh = false;  // this is its first attempt, so it may share a batch
};

struct NewLeases {
  std::vector<Attempt> tasks = {};
  uint64_t last = 0;  // number of the newest lease among them
};

// Returns the task that the worker should run next, if any. It normally comes from the first run in
// Pool::order that has a fitting task, and occasionally from a random run.
[[nodiscard]] std::optional<Choice> choose(const Book& book, const Worker& worker);
// True if choose() would find a task.
[[nodiscard]] bool has_work(const Book& book, const Worker& worker);
// Returns the chosen task and later tasks that may share its process, at most `max` in total.
[[nodiscard]] std::vector<TaskNumber> batch_of(const Book& book, const Choice& choice, size_t max);

// Returns the size of a task in a response. It includes the shared data of the task's run unless
// the run is already in `runs`, and adds the run to `runs`.
[[nodiscard]] size_t leased_bytes(const Book& book, const Attempt& attempt,
                                  std::set<RunNumber>& runs);
// Returns the worker's valid attempts with a lease number above `after`, as many as fit into one
// response.
[[nodiscard]] NewLeases leased_after(const Book& book, const Worker& worker, Sequence after);
// The result contains views into the table.
[[nodiscard]] Taken taken_of(const Book& book, const NewLeases& leases);

}  // namespace quorate::service::task
