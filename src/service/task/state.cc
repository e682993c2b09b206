// SPDX-License-Identifier: Apache-2.0
#include "service/task/state.h"

#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::service::task {

Answer State::apply(const Command& command, const ApplyContext& context) {
  runs_.begin();
  Answer answer = std::visit([&](const auto& verb) { return run(verb, context); }, command);
  book_.save(suites_.hand());
  return answer;
}

// Any command may bring a task or make room for one, so it ends with a push.
template <class V>
Answer State::run(const V& command, const ApplyContext& context) {
  Answer answer;
  if constexpr (requires { runs_.run(command, context); }) {
    answer = runs_.run(command, context);
  } else {
    answer = dispatcher_.run(command, context);
  }
  if (!std::holds_alternative<Status>(answer)) {
    dispatcher_.push(command.pool, context);
  }
  return answer;
}

Answer State::run(const Take& command, const ApplyContext& context) {
  const Result<NewLeases> leases = dispatcher_.lease_tasks(command, context);
  RETURN_IF_ERROR(leases);
  book_.save(suites_.hand());  // before the answer, which views the table
  return taken_of(book_, *leases);
}

// ---- time ---------------------------------------------------------------------------------------

Answer State::run(const RunDue& command, const ApplyContext& context) {
  const Stamp through = std::min(command.through, context.at);
  const RenewedLeases renewed(command.heard);
  Ran ran;
  for (; ran.count < command.limit && runs_.has_steps() && due_.next() <= through; ++ran.count) {
    dispatcher_.push(run_first_due(renewed, context), context);
  }
  return ran;
}

std::string State::run_first_due(const RenewedLeases& renewed, const ApplyContext& context) {
  const std::string key(due_.first_item());
  KeyParts parts;
  const bool is_key = parse_key(key, parts);
  ASSERT(is_key);
  if (parts.kind == Kind::kWorker) {
    dispatcher_.run_due(*book_.find_worker(parts.pool, parts.name), renewed, context);
    return std::string(parts.pool);
  }
  Run& run = *book_.find_run(parts.run);
  std::string pool(run.pool->name);  // a copy: the pool may go with its last run
  if (parts.kind == Kind::kRun) {
    runs_.pass_deadline(run, context);
    return pool;
  }
  if (parts.kind == Kind::kTask) {
    tasks_.run_due(run, parts.task, context);
  }
  runs_.work(run, context);
  return pool;
}

std::string State::due_command(Stamp now) const {
  std::string command;
  (void)write_verb<Command>(RunDue{.through = now, .limit = limits::kExpireItemsMax}, command);
  return command;
}

DueStep State::due_step(Stamp now, const Heard& heard) const {
  const auto lease_of = [this](std::string_view item) {
    KeyParts parts;
    (void)parse_key(item, parts);
    return parts.kind == Kind::kWorker
               ? std::optional(book_.find_worker(parts.pool, parts.name)->record->lease)
               : std::nullopt;
  };
  return step_beside_workers<Command>(
      due_, RunDue{.through = now, .limit = limits::kExpireItemsMax}, kService, heard, lease_of);
}

void State::subjects(const Query& query, std::vector<std::string>& out) const {
  if (const Beat* const beat = std::get_if<Beat>(&query)) {
    const Worker* const worker = book_.find_worker(beat->pool, beat->worker);
    if (worker != nullptr &&
        (beat->instance.none() || beat->instance == worker->record->instance)) {
      out.push_back(worker_key(beat->pool, beat->worker));
    }
  }
}

bool State::has_subject(std::string_view subject) const { return table_.find(subject).has_value(); }

// ---- snapshots and invariants ------------------------------------------------------------------

void State::restore_begin() {
  table_.restore_begin();
  due_.clear();
  book_.clear();
  suites_.clear();
}

Status State::restore_end() {
  RETURN_IF_ERROR(table_.restore_end());
  runs_.schedule_all();
  return Status::success();
}

// Entries come in the order of their keys: workers before runs, runs before tasks, and the course
// of a task after its definition.
bool State::on_restored(std::string_view key, std::string_view record) {
  KeyParts parts;
  if (!parse_key(key, parts)) {
    return false;
  }
  switch (parts.kind) {
    case Kind::kTotals: {
      Totals totals;
      const bool is_valid = read_value(record, totals);
      book_.restore(totals);
      suites_.restore_hand(totals.hand);
      return is_valid;
    }
    case Kind::kWorker: return dispatcher_.restore(parts, record);
    case Kind::kRun:
    case Kind::kShared:
    case Kind::kUnfit: return book_.restore(parts, record);
    case Kind::kTask: return tasks_.restore(parts, record);
    case Kind::kTest: return suites_.restore(record);
  }
  return false;
}

// The derived data must be the same as that computed from the table: a replica that begins with a
// snapshot must make the same decisions as the others.
void State::check_invariants() const {
  table_.check_invariants();
  due_.check_invariants();
  book_.check_invariants();
  State fresh;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    fresh.table_.put(at.key(), at.record());
    const bool is_sane = fresh.on_restored(at.key(), at.record());
    ASSERT(is_sane);
  }
  fresh.runs_.schedule_all();
  ASSERT(fresh.book_.describe() == book_.describe(), "the book does not follow from the table");
  ASSERT(fresh.due_.size() == due_.size() && fresh.due_.next() == due_.next());
  ASSERT(fresh.suites_.size() == suites_.size() && fresh.suites_.hand() == suites_.hand());
}

size_t State::memory_bytes() const {
  return table_.memory_bytes() + due_.memory_bytes() + book_.memory_bytes();
}

}  // namespace quorate::service::task
