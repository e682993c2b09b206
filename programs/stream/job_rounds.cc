// SPDX-License-Identifier: Apache-2.0
// The part of a job that deals with results that update: their sinks and their rounds
// (operators/rounds.h). The check of its memory comes with these rounds.
#include <algorithm>

#include "programs/stream/job.h"
#include "programs/stream/updates.h"

namespace quorate::stream {
namespace {

// Rounds follow each other like this while the source has rows all the time. With checkpoints, rows
// leave only with those, and each has a round before it.
constexpr auto kUpdatePause = std::chrono::milliseconds(100);
constexpr auto kUpdatePauseWithCheckpoints = std::chrono::seconds(1);
// A slow round makes the next one wait, so that it has more rows for its cost.
constexpr int kRestPerUpdate = 2;
constexpr auto kMemoryPause = std::chrono::milliseconds(50);

std::string_view advice_for(const kernel::Node& node) {
  switch (node.kind) {
    case kernel::Node::Kind::kJoin:
      return node.is_interval ? "Join rows that are closer in time"
                              : "Join rows that are close in time with BETWEEN, or give its tables "
                                "the option keep";
    case kernel::Node::Kind::kSession: return "Use a shorter gap";
    case kernel::Node::Kind::kAggregate:
    case kernel::Node::Kind::kQuery: return "Use shorter windows, or fewer groups";
    default: return "Let idle keys expire with the option state_ttl of its tables";
  }
}

std::string megabytes(uint64_t bytes) { return std::to_string(bytes / 1'000'000) + " MB"; }

}  // namespace

// A query whose rows update must have its table alone: it would delete the rows of others.
Status Job::prepare(kernel::Statement& statement) const {
  const bool is_updating = statement.plan.is_updating();
  const auto& columns = statement.plan.columns;
  if (is_updating && std::any_of(columns.begin(), columns.end() - 1, [](const auto& column) {
        return column.name == kernel::kDeleted;
      })) {
    return Status(Code::kInvalidArgument,
                  "the rows of this query change, so none of its columns can be named _deleted");
  }
  if (statement.target.empty()) {
    return Status::success();
  }
  for (const kernel::Statement& other : statements_) {
    if (other.target == statement.target && other.kind == statement.kind &&
        (is_updating || other.plan.is_updating())) {
      return Status(Code::kInvalidArgument,
                    "another query writes into " + other.target +
                        ", and the rows of one of them change. Combine them by UNION ALL");
    }
  }
  const kernel::Table& target = tables_.at(statement.target);
  return is_updating ? prepare_updates(*engine_, target, statement.plan)
                     : prepare_final_rows(*engine_, target, statement.plan);
}

Status Job::update(bool is_seen) {
  RETURN_IF_ERROR(check_memory());
  const auto begin = std::chrono::steady_clock::now();
  const auto rest = begin - updated_;
  const bool is_full = std::any_of(running_.begin(), running_.end(),
                                   [](const Running& one) { return one.graph->is_full(); });
  const bool has_rested = rest >= kRestPerUpdate * update_took_;
  const bool is_due = rest >= (barriers_ ? kUpdatePauseWithCheckpoints : kUpdatePause);
  // Without checkpoints, the job is about to wait for rows, perhaps for ever.
  if (!is_full && !(is_seen && !barriers_) && !(has_rested && (is_seen || is_due))) {
    return Status::success();
  }
  for (const Running& one : running_) {
    RETURN_IF_ERROR(one.at(one.graph->update()));
  }
  updated_ = std::chrono::steady_clock::now();
  update_took_ = updated_ - begin;
  return Status::success();
}

bool Job::is_done() const {
  return std::all_of(running_.begin(), running_.end(), [](const Running& one) {
    return one.graph->is_done() || !one.graph->has_source();
  });
}

// DuckDB counts only a part of the state, and moves some of it to disk instead of failing.
Status Job::check_memory() {
  const auto now = std::chrono::steady_clock::now();
  if (now - memory_checked_ < kMemoryPause) {
    return Status::success();
  }
  memory_checked_ = now;
  uint64_t all = 0;
  for (const Running& one : running_) {
    for (const size_t bytes : one.graph->bytes()) {
      all += bytes;
    }
  }
  return all > engine_->memory_limit() ? kernel::no_memory() : Status::success();
}

Status Job::blame_memory(const Status& status) const {
  if (status.code() != Code::kResourceExhausted) {
    return status;
  }
  const Running* query = nullptr;
  const kernel::Node* node = nullptr;
  size_t max = 0;
  for (const Running& one : running_) {
    const std::vector<size_t> bytes = one.graph->bytes();
    if (const auto largest = std::max_element(bytes.begin(), bytes.end()); *largest > max) {
      max = *largest;
      query = &one;
      node = &one.plan->nodes[static_cast<size_t>(largest - bytes.begin())];
    }
  }
  if (query == nullptr || status.reason() != Reason::kShortOfMemory) {
    return status;
  }
  return query->at(status.saying(
      kernel::no_memory().message() + " of " + megabytes(engine_->memory_limit()) + ". The step '" +
      shortened(node->text.substr(0, node->text.find('\n'))) + "' keeps the most, " +
      megabytes(max) + ". " + std::string(advice_for(*node)) + ", or raise the limit"));
}

}  // namespace quorate::stream
