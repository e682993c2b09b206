// SPDX-License-Identifier: Apache-2.0
#include "service/task/record.h"

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::service::task {
namespace {

bool is_name_of_record(std::string_view name, size_t max) {
  return !name.empty() && name.size() <= max;
}

bool parse_task_key(Reader& reader, ParsedTableKey& parts) {
  parts.run = RunNumber(__builtin_bswap64(reader.u64()));
  parts.task = TaskNumber(__builtin_bswap32(reader.u32()));
  const uint8_t part = reader.u8();
  if (!reader.ok() || part > static_cast<uint8_t>(TaskRecordKind::kAttemptRecord)) {
    return false;
  }
  parts.part = static_cast<TaskRecordKind>(part);
  if (parts.part == TaskRecordKind::kAttemptRecord) {
    parts.token = Sequence(__builtin_bswap64(reader.u64()));
  }
  return reader.done() && !parts.run.none() && !parts.task.none();
}

}  // namespace

std::string totals_key() { return std::string(1, static_cast<char>(RecordKind::kTotals)); }

std::string worker_key(std::string_view pool, std::string_view name) {
  std::string key(1, static_cast<char>(RecordKind::kWorker));
  Writer writer(key);
  writer.bytes(pool);
  writer.raw(name);
  return key;
}

std::string run_key(RecordKind kind, RunNumber run) {
  std::string key(1, static_cast<char>(kind));
  Writer(key).u64(__builtin_bswap64(run.value()));
  return key;
}

std::string unfit_key(RunNumber run, std::string_view worker) {
  return run_key(RecordKind::kUnfit, run).append(worker);
}

std::string task_key(RunNumber run, TaskNumber task, TaskRecordKind part) {
  std::string key(1, static_cast<char>(RecordKind::kTask));
  Writer writer(key);
  writer.u64(__builtin_bswap64(run.value()));
  writer.u32(__builtin_bswap32(task.value()));
  writer.u8(static_cast<uint8_t>(part));
  return key;
}

std::string try_key(const AttemptId& attempt) {
  std::string key = task_key(attempt.run, attempt.task, TaskRecordKind::kAttemptRecord);
  Writer(key).u64(__builtin_bswap64(attempt.token.value()));
  return key;
}

std::string test_key(std::string_view pool, std::string_view suite, std::string_view name) {
  std::string key(1, static_cast<char>(RecordKind::kTest));
  Writer writer(key);
  writer.bytes(pool);
  writer.bytes(suite);
  writer.raw(name);
  return key;
}

void erase_all(Table& table, const std::string& prefix) {
  for (Table::Cursor at = table.at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at = table.at_or_after(prefix)) {
    table.erase(std::string(at.key()));
  }
}

bool parse_key(std::string_view key, ParsedTableKey& parts) {
  Reader reader(key);
  const uint8_t kind = reader.u8();
  if (!reader.ok() || kind > static_cast<uint8_t>(RecordKind::kTest)) {
    return false;
  }
  parts.kind = static_cast<RecordKind>(kind);
  switch (parts.kind) {
    case RecordKind::kTotals: return reader.done();
    case RecordKind::kTask: return parse_task_key(reader, parts);
    case RecordKind::kWorker:
    case RecordKind::kTest:
      parts.pool = reader.bytes();
      if (parts.kind == RecordKind::kTest) {
        parts.suite = reader.bytes();
      } else {
        parts.suite = std::string_view();
      }
      parts.name = reader.rest();
      return reader.done() && is_name_of_record(parts.pool, limits::kNameBytesMax) &&
             is_name_of_record(parts.name, limits::kTaskNameBytesMax) &&
             parts.suite.empty() == (parts.kind == RecordKind::kWorker);
    case RecordKind::kRun:
    case RecordKind::kShared:
    case RecordKind::kUnfit:
      parts.run = RunNumber(__builtin_bswap64(reader.u64()));
      parts.name = reader.rest();
      return reader.done() && !parts.run.none() &&
             parts.name.empty() == (parts.kind != RecordKind::kUnfit);
  }
  return false;
}

}  // namespace quorate::service::task
