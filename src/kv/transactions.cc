// SPDX-License-Identifier: Apache-2.0
// The conditions that guard a command: the compares of a transaction, and fences. The mark of a
// fence is a record beside the keys that it guards, one per lock and keyspace. So it is part of
// snapshot and digest, and expires like other records.
#include "base/limits.h"
#include "kv/key_commands.h"

namespace quorate::kv {
namespace {

template <class T>
bool relates(Compare::Relation relation, const T& left, const T& right) {
  switch (relation) {
    case Compare::Relation::kEqual: return left == right;
    case Compare::Relation::kNotEqual: return left != right;
    case Compare::Relation::kLess: return left < right;
    case Compare::Relation::kGreater: return left > right;
  }
  return false;
}

std::string mark_key(KeyspaceId keyspace, const Fence& fence) {
  return std::string(TableKey(keyspace, RecordKind::kSpace, kMark + mark_name(fence)).view());
}

}  // namespace

// ---- compares -----------------------------------------------------------------------------------

bool holds(const Keys& keys, const Compare& compare, KeyspaceId keyspace, Stamp at) {
  const KeyRecord record = keys.read(keyspace, compare.key, at);
  const Item& item = record.item;
  switch (compare.what) {
    case Compare::What::kVersion: return relates(compare.relation, item.version, compare.number);
    case Compare::What::kCreated:
      return relates(compare.relation, item.created.value(), compare.number);
    case Compare::What::kModified:
      return relates(compare.relation, item.modified.value(), compare.number);
    case Compare::What::kEnds: return relates(compare.relation, item.ends(), compare.number);
    case Compare::What::kValue: break;
  }
  std::string unpacked;
  return item.found() && !item.is_collection()
             ? relates(compare.relation, opened(record, unpacked).value, compare.value)
             : compare.relation == Compare::Relation::kNotEqual;
}

// ---- fences -------------------------------------------------------------------------------------

Status pass_fence(Keys& keys, KeyspaceId keyspace, const Fence& fence, Stamp at) {
  RETURN_IF_ERROR(keys.spaces().check_lives(keyspace));
  const std::string key = mark_key(keyspace, fence);
  const Table::Place place = keys.table().locate(key);
  const FenceMark before = place.found() ? mark_of(keys.table().record(place)) : FenceMark{};
  const Result<FenceMark> after = pass(fence, before, at);
  RETURN_IF_ERROR(after);
  if (*after == before) {
    return Status::success();
  }
  if (!place.found() && keys.table().bytes() + key.size() > limits::kKvBytesMax) {
    return group_is_full();
  }
  keys.put_expiring(place, encode_mark(*after), place.found() ? before.end : Stamp::never(),
                    after->end);
  return Status::success();
}

}  // namespace quorate::kv
