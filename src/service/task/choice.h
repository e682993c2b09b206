// SPDX-License-Identifier: Apache-2.0
// Choice: which task a worker gets next, which others share its process, and the response that
// carries them. These functions only read the book.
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
  bool is_fresh = false;  // it never failed, so it may share a batch
};

struct NewLeases {
  std::vector<Attempt> tasks = {};
  uint64_t last = 0;  // number of the newest lease among them
};

// The task that this worker should run next, if there is one: of the first run in the order, and
// now and then of any run.
[[nodiscard]] std::optional<Choice> choose(const Book& book, const Worker& worker);
// True if choose() would find a task.
[[nodiscard]] bool has_work(const Book& book, const Worker& worker);
// The chosen task and later ones that may share a process with it; at most `max` together.
[[nodiscard]] std::vector<TaskNumber> batch_of(const Book& book, const Choice& choice, size_t max);

// The bytes of a task in a response, with what its run shares unless that is in `runs` already.
[[nodiscard]] size_t leased_bytes(const Book& book, const Attempt& attempt,
                                  std::set<RunNumber>& runs);
// The attempts of a worker behind its lease `after` that still count, as many as one response can
// carry.
[[nodiscard]] NewLeases leased_after(const Book& book, const Worker& worker, Sequence after);
// The response views the table.
[[nodiscard]] Taken taken_of(const Book& book, const NewLeases& leases);

}  // namespace quorate::service::task
