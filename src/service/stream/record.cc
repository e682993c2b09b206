// SPDX-License-Identifier: Apache-2.0
#include "service/stream/record.h"

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::service::stream {

std::string totals_key() { return std::string(1, static_cast<char>(RecordKind::kTotals)); }

std::string key_of(RecordKind kind, const PoolScopedName& address) {
  std::string key(1, static_cast<char>(kind));
  Writer writer(key);
  writer.bytes(address.pool);
  writer.raw(address.name);
  return key;
}

std::string savepoints_of(const PoolScopedName& job) {
  std::string key(1, static_cast<char>(RecordKind::kSavepoint));
  Writer writer(key);
  writer.bytes(job.pool);
  writer.bytes(job.name);
  return key;
}

std::string savepoint_key(const PoolScopedName& job, uint64_t number) {
  std::string key = savepoints_of(job);
  Writer(key).u64(__builtin_bswap64(number));
  return key;
}

bool parse_key(std::string_view key, ParsedTableKey& parts) {
  Reader reader(key);
  const uint8_t kind = reader.u8();
  if (!reader.ok() || kind > static_cast<uint8_t>(RecordKind::kReport)) {
    return false;
  }
  parts.kind = static_cast<RecordKind>(kind);
  if (parts.kind == RecordKind::kTotals) {
    return reader.done();
  }
  parts.address.pool = reader.bytes();
  if (parts.kind == RecordKind::kSavepoint) {
    parts.address.name = reader.bytes();
    parts.number = __builtin_bswap64(reader.u64());
  } else {
    parts.address.name = reader.rest();
  }
  const auto is_name = [](std::string_view name) {
    return !name.empty() && name.size() <= limits::kNameBytesMax;
  };
  return reader.done() && is_name(parts.address.pool) && is_name(parts.address.name);
}

}  // namespace quorate::service::stream
