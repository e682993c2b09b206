// SPDX-License-Identifier: Apache-2.0
#include "service/stream/record.h"

#include <bit>

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::service::stream {

std::string totals_key() { return std::string(1, static_cast<char>(RecordKind::kTotals)); }

std::string key_of(RecordKind kind, const PoolScopedName& scoped_name) {
  std::string key(1, static_cast<char>(kind));
  Writer writer(key);
  writer.bytes(scoped_name.pool);
  writer.raw(scoped_name.name);
  return key;
}

std::string savepoint_prefix(const PoolScopedName& job) {
  std::string key(1, static_cast<char>(RecordKind::kSavepoint));
  Writer writer(key);
  writer.bytes(job.pool);
  writer.bytes(job.name);
  return key;
}

std::string savepoint_key(const PoolScopedName& job, uint64_t number) {
  std::string key = savepoint_prefix(job);
  Writer(key).u64(std::byteswap(number));
  return key;
}

bool parse_key(std::string_view key, ParsedTableKey& parsed_key) {
  Reader reader(key);
  const uint8_t kind = reader.u8();
  if (!reader.ok() || kind > static_cast<uint8_t>(RecordKind::kReport)) {
    return false;
  }
  parsed_key.kind = static_cast<RecordKind>(kind);
  if (parsed_key.kind == RecordKind::kTotals) {
    return reader.done();
  }
  parsed_key.scoped_name.pool = reader.bytes();
  if (parsed_key.kind == RecordKind::kSavepoint) {
    parsed_key.scoped_name.name = reader.bytes();
    parsed_key.number = std::byteswap(reader.u64());
  } else {
    parsed_key.scoped_name.name = reader.rest();
  }
  const auto is_name = [](std::string_view name) {
    return !name.empty() && name.size() <= limits::kNameBytesMax;
  };
  return reader.done() && is_name(parsed_key.scoped_name.pool) &&
         is_name(parsed_key.scoped_name.name);
}

}  // namespace quorate::service::stream
