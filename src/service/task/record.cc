// SPDX-License-Identifier: Apache-2.0
#include "service/task/record.h"

#include <bit>

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::service::task {
namespace {

bool is_valid_name(std::string_view name, size_t max) {
  return !name.empty() && name.size() <= max;
}

bool parse_task_key(Reader& reader, ParsedTableKey& parsed_key) {
  parsed_key.run = RunNumber(std::byteswap(reader.u64()));
  parsed_key.task = TaskNumber(std::byteswap(reader.u32()));
  const uint8_t kind_byte = reader.u8();
  if (!reader.ok() || kind_byte > static_cast<uint8_t>(TaskRecordKind::kAttemptRecord)) {
    return false;
  }
  parsed_key.task_record_kind = static_cast<TaskRecordKind>(kind_byte);
  if (parsed_key.task_record_kind == TaskRecordKind::kAttemptRecord) {
    parsed_key.token = Sequence(std::byteswap(reader.u64()));
  }
  return reader.done() && !parsed_key.run.none() && !parsed_key.task.none();
}

std::string key_in_pool(RecordKind kind, std::string_view pool, std::string_view name) {
  std::string key(1, static_cast<char>(kind));
  Writer writer(key);
  writer.bytes(pool);
  writer.raw(name);
  return key;
}

}  // namespace

std::string totals_key() { return std::string(1, static_cast<char>(RecordKind::kTotals)); }

std::string worker_key(std::string_view pool, std::string_view name) {
  return key_in_pool(RecordKind::kWorker, pool, name);
}

std::string retained_lock_key(std::string_view pool, std::string_view name) {
  return key_in_pool(RecordKind::kRetainedLock, pool, name);
}

std::string run_key(RecordKind kind, RunNumber run) {
  std::string key(1, static_cast<char>(kind));
  Writer(key).u64(std::byteswap(run.value()));
  return key;
}

std::string unfit_worker_key(RunNumber run, std::string_view worker) {
  return run_key(RecordKind::kUnfitWorker, run).append(worker);
}

std::string task_key(RunNumber run, TaskNumber task, TaskRecordKind kind) {
  std::string key(1, static_cast<char>(RecordKind::kTask));
  Writer writer(key);
  writer.u64(std::byteswap(run.value()));
  writer.u32(std::byteswap(task.value()));
  writer.u8(static_cast<uint8_t>(kind));
  return key;
}

std::string attempt_key(const AttemptId& attempt) {
  std::string key = task_key(attempt.run, attempt.task, TaskRecordKind::kAttemptRecord);
  Writer(key).u64(std::byteswap(attempt.token.value()));
  return key;
}

std::string test_key(std::string_view pool, std::string_view suite, std::string_view name) {
  std::string key(1, static_cast<char>(RecordKind::kTestHistory));
  Writer writer(key);
  writer.bytes(pool);
  writer.bytes(suite);
  writer.raw(name);
  return key;
}

void erase_prefix(Table& table, const std::string& prefix) {
  for (Table::Cursor cursor = table.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor = table.at_or_after(prefix)) {
    table.erase(std::string(cursor.key()));
  }
}

bool parse_key(std::string_view key, ParsedTableKey& parsed_key) {
  Reader reader(key);
  const uint8_t kind = reader.u8();
  if (!reader.ok() || kind > static_cast<uint8_t>(RecordKind::kRetainedLock)) {
    return false;
  }
  parsed_key.kind = static_cast<RecordKind>(kind);
  switch (parsed_key.kind) {
    case RecordKind::kTotals: return reader.done();
    case RecordKind::kTask: return parse_task_key(reader, parsed_key);
    case RecordKind::kWorker:
    case RecordKind::kRetainedLock:
    case RecordKind::kTestHistory:
      parsed_key.pool = reader.bytes();
      if (parsed_key.kind == RecordKind::kTestHistory) {
        parsed_key.suite = reader.bytes();
      } else {
        parsed_key.suite = std::string_view();
      }
      parsed_key.name = reader.rest();
      return reader.done() && is_valid_name(parsed_key.pool, limits::kNameBytesMax) &&
             is_valid_name(parsed_key.name, limits::kTaskNameBytesMax) &&
             parsed_key.suite.empty() == (parsed_key.kind != RecordKind::kTestHistory);
    case RecordKind::kRun:
    case RecordKind::kSharedData:
    case RecordKind::kUnfitWorker:
      parsed_key.run = RunNumber(std::byteswap(reader.u64()));
      parsed_key.name = reader.rest();
      return reader.done() && !parsed_key.run.none() &&
             parsed_key.name.empty() == (parsed_key.kind != RecordKind::kUnfitWorker);
  }
  return false;
}

}  // namespace quorate::service::task
