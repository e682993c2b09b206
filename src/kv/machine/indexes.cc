// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/indexes.h"

#include <algorithm>
#include <array>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "kv/verbs/index_key.h"
#include "kv/verbs/json_field.h"

namespace quorate::kv {
namespace {

using Stage = IndexStage;

// An index is built a limited number of steps at a time. Each key counts as one step, plus one step
// per kBytesPerStep bytes of its value.
constexpr uint64_t kBytesPerStep = 1'024;

// True if writes must keep the entries of the index up to date.
bool needs_updates(Stage stage) {
  return (stage == Stage::kBuilding && !MUTANT(index_builds_without_writers)) ||
         stage == Stage::kReady;
}

bool needs_background_work(Stage stage) {
  return stage == Stage::kBuilding || stage == Stage::kClearing || stage == Stage::kDropping;
}

// Extracts the indexed field from the JSON `value`, and returns it in the order-preserving encoding
// of ordered.h. Returns an empty string if there is nothing to index.
std::string encode_indexed_field(const IndexRecord& index, std::string_view value) {
  std::string encoded;
  (void)append_ordered(find_field(value, index.path), encoded);
  return encoded;
}

struct IndexedValues {
  std::array<std::string, limits::kKvIndexesMax> encoded;  // encode_indexed_field() for each index
  // An index that cannot hold its value, because that is too long or the document is too deep.
  const SecondaryIndexes::Index* over_limit_index = nullptr;
};

bool is_maintained(const IndexRecord& index) { return needs_updates(index.stage); }
bool enforces_uniqueness(const IndexRecord& index) {
  return index.unique && needs_updates(index.stage);
}

// Parses `value` once for all indexes for which `is_wanted` is true. The others get an empty
// string.
IndexedValues indexed_values(std::span<const SecondaryIndexes::Index> indexes,
                             bool (*is_wanted)(const IndexRecord&), std::string_view value,
                             state::Yielder* yielder) {
  std::array<JsonField, limits::kKvIndexesMax> fields;
  size_t count = 0;
  for (size_t at = 0; at < indexes.size(); ++at) {
    if (is_wanted(indexes[at].record)) {
      fields[at].path = indexes[at].record.path;
      count = at + 1;
    }
  }
  IndexedValues values;
  if (!find_fields(value, std::span(fields).first(count))) {
    values.over_limit_index = &indexes[count - 1];
  }
  for (size_t at = 0; at < count; ++at) {
    // Indexes may share a path, and encoding a number with millions of digits is slow.
    const auto first_with_same_path = static_cast<size_t>(
        std::ranges::find(fields, fields[at].path, &JsonField::path) - fields.begin());
    if (first_with_same_path < at) {
      values.encoded[at] = values.encoded[first_with_same_path];
    } else if (fields[at].value.kind != JsonScalar::Kind::kNone &&
               !append_ordered(fields[at].value, values.encoded[at])) {
      values.over_limit_index = &indexes[at];
    }
  }
  if (yielder != nullptr && value.size() >= SecondaryIndexes::kLargeDocumentBytes) {
    (void)yielder->maybe_yield();
  }
  return values;
}

Status unique_violation_error(std::string_view name) {
  return Status(Code::kAlreadyExists,
                str_format("another key has this value, and the index '{}' is unique", name),
                Reason::kNotUnique);
}

Status not_indexable_error(std::string_view name) {
  static_assert(limits::kKvIndexedBytesMax == 512 && limits::kJsonDepthMax == 32);
  return Status(
      Code::kTooLarge,
      str_format("the unique index '{}' cannot check this document; the limits are 509 bytes for a "
                 "text, 500 digits and an exponent of 30000 for a number, and 32 levels of nesting",
                 name));
}

// Returns the smallest index number that is unused in the keyspace. An index that is being dropped
// keeps its number until its entries are gone.
uint16_t unused_index_number(std::span<const SecondaryIndexes::Index> indexes) {
  for (uint16_t number = 0;; ++number) {
    if (std::ranges::none_of(indexes,
                             [number](const auto& it) { return it.record.number == number; })) {
      return number;
    }
  }
}

}  // namespace

std::span<const SecondaryIndexes::Index> SecondaryIndexes::indexes_of(KeyspaceId keyspace) const {
  const auto found = indexes_.find(keyspace);
  if (found == indexes_.end()) {
    return std::span<const Index>();
  }
  return found->second;
}

std::span<SecondaryIndexes::Index> SecondaryIndexes::mutable_indexes_of(KeyspaceId keyspace) {
  const auto found = indexes_.find(keyspace);
  if (found == indexes_.end()) {
    return std::span<Index>();
  }
  return found->second;
}

const SecondaryIndexes::Index* SecondaryIndexes::find(KeyspaceId keyspace,
                                                      std::string_view name) const {
  const std::span<const Index> all = indexes_of(keyspace);
  const auto found = std::ranges::find(all, name, &Index::name);
  if (found == all.end()) {
    return nullptr;
  }
  return &*found;
}

Result<const SecondaryIndexes::Index*> SecondaryIndexes::find_ready(KeyspaceId keyspace,
                                                                    std::string_view name) const {
  const Index* const index = find(keyspace, name);
  if (index == nullptr || index->record.stage == Stage::kDropping) {
    return Status(Code::kNotFound, "there is no such index");
  }
  if (index->record.stage == Stage::kBuilding) {
    return Status(Code::kPreconditionFailed, "the index is being built");
  }
  if (index->record.stage != Stage::kReady) {
    return Status(Code::kPreconditionFailed,
                  "the index has failed: a value is not unique, or is too large to be checked");
  }
  return index;
}

std::vector<KeyspaceId> SecondaryIndexes::keyspaces() const {
  std::vector<KeyspaceId> all;
  for (const auto& [keyspace, indexes] : indexes_) {
    all.push_back(keyspace);
  }
  return all;
}

// ---- maintenance on writes ----------------------------------------------------------------------

uint64_t SecondaryIndexes::plan_updates(KeyspaceId keyspace, std::string_view key,
                                        std::string_view before, std::string_view after) {
  ASSERT(planned_updates_.empty());
  const std::span<Index> indexes = mutable_indexes_of(keyspace);
  const IndexedValues old_values = indexed_values(indexes, is_maintained, before, yielder_);
  const IndexedValues new_values = indexed_values(indexes, is_maintained, after, yielder_);
  uint64_t work = 0;
  for (size_t at = 0; at < indexes.size(); ++at) {
    Index& index = indexes[at];
    if (!needs_updates(index.record.stage)) {
      continue;
    }
    work += before.size() + after.size();
    const std::string& old_encoded = old_values.encoded[at];
    const std::string& new_encoded = new_values.encoded[at];
    if (old_encoded == new_encoded) {
      continue;
    }
    const std::string prefix = index_entry_prefix(keyspace, index.record.number);
    if (!old_encoded.empty() && !MUTANT(index_keeps_old_entries)) {
      planned_updates_.push_back({&index, (prefix + old_encoded).append(key), false});
    }
    if (!new_encoded.empty()) {
      planned_updates_.push_back({&index, (prefix + new_encoded).append(key), true});
    }
  }
  return work;
}

void SecondaryIndexes::charge(std::string_view entry) const {
  constexpr uint64_t kEntryWork = 128;
  work_ += kEntryWork + entry.size();
}

void SecondaryIndexes::write_planned_updates() {
  for (const PlannedUpdate& change : planned_updates_) {
    charge(change.entry);
    if (change.is_insert) {
      change_cost_.charge_insert(change.entry.size(), 0);
      add_entry(*change.index, change.entry);
    } else if (table_.erase(change.entry)) {
      change_cost_.charge_erase(change.entry.size(), 0);
      --change.index->entry_count;
    }
  }
  planned_updates_.clear();
}

void SecondaryIndexes::add_entry(Index& index, const std::string& entry) {
  const Table::LookupHint hint = table_.locate(entry);
  if (!hint.found()) {
    table_.put(hint, {});
    ++index.entry_count;
  }
}

// Returns true if a key other than `key` already has a given indexed value. Expired keys are
// ignored. `prefix` identifies the index and the value: it consists of the index's
// index_entry_prefix() and the encoded value.
bool SecondaryIndexes::is_value_taken(KeyspaceId keyspace, const std::string& prefix,
                                      std::string_view key, Stamp at) const {
  for (Table::Cursor entry = table_.at_or_after(prefix);
       entry.valid() && entry.key().starts_with(prefix); entry.next()) {
    charge(entry.key());
    const std::string_view other = entry.key().substr(prefix.size());
    if (other != key && other.size() <= limits::kKeyBytesMax &&
        live_head(table_, {keyspace, RecordKind::kKey, other}, at).item.found()) {
      return true;
    }
  }
  return false;
}

Status SecondaryIndexes::check_unique(KeyspaceId keyspace, std::string_view key,
                                      std::string_view value, Stamp at) const {
  const std::span<const Index> indexes = indexes_of(keyspace);
  const IndexedValues values = indexed_values(indexes, enforces_uniqueness, value, yielder_);
  if (values.over_limit_index != nullptr) {
    return not_indexable_error(values.over_limit_index->name);
  }
  for (size_t position = 0; position < indexes.size(); ++position) {
    const Index& index = indexes[position];
    const std::string& encoded = values.encoded[position];
    if (!encoded.empty() && !MUTANT(index_lets_twins_in) &&
        is_value_taken(keyspace, index_entry_prefix(keyspace, index.record.number) + encoded, key,
                       at)) {
      return unique_violation_error(index.name);
    }
  }
  return Status::success();
}

// Checks the batch against the unique indexes. Each item's indexed value must differ from the
// values of other existing keys, and from those of the other items in the batch.
Status SecondaryIndexes::check_unique(const PutMany& command, const ApplyContext& context) const {
  const std::span<const Index> indexes = indexes_of(command.keyspace);
  if (std::ranges::none_of(indexes, enforces_uniqueness, &Index::record) ||
      MUTANT(unique_ignores_batches)) {
    return Status::success();
  }
  std::vector<std::map<std::string, std::string_view>> keys_by_value(indexes.size());
  for (const PutMany::Item& item : command.items) {
    const IndexedValues values = indexed_values(indexes, enforces_uniqueness, item.value, yielder_);
    if (values.over_limit_index != nullptr) {
      return not_indexable_error(values.over_limit_index->name);
    }
    for (size_t position = 0; position < indexes.size(); ++position) {
      const std::string& encoded = values.encoded[position];
      if (encoded.empty()) {
        continue;
      }
      const std::string prefix =
          index_entry_prefix(command.keyspace, indexes[position].record.number) + encoded;
      const auto [owner, is_new] = keys_by_value[position].try_emplace(encoded, item.key);
      // Look each value up only once, because thousands of expired keys may have it.
      if (is_new ? is_value_taken(command.keyspace, prefix, item.key, context.at)
                 : owner->second != item.key) {
        return unique_violation_error(indexes[position].name);
      }
    }
    if (context.yielder != nullptr) {
      (void)context.yielder->maybe_yield();
    }
  }
  return Status::success();
}

// ---- create, drop -------------------------------------------------------------------------------

Result<bool> SecondaryIndexes::create(const CreateIndex& command, bool has_keys) {
  if (const Index* const index = find(command.keyspace, command.index)) {
    if (index->record.stage == Stage::kClearing || index->record.stage == Stage::kFailed) {
      return Status(Code::kPreconditionFailed,
                    "the build of this index has failed; drop the index, and then create it again");
    }
    if (index->record.path == command.path && index->record.unique == command.unique &&
        index->record.stage != Stage::kDropping) {
      return false;
    }
    return Status(Code::kAlreadyExists,
                  "there is another index of that name, or it is still being dropped");
  }
  std::vector<Index>& all = indexes_[command.keyspace];
  if (all.size() == limits::kKvIndexesMax) {
    return Status(Code::kQuotaExceeded,
                  str_format("a keyspace has at most {} indexes", limits::kKvIndexesMax));
  }
  Index index;
  index.name = command.index;
  index.record.number = unused_index_number(all);
  index.record.unique = command.unique;
  index.record.path = command.path;
  index.record.stage = has_keys ? Stage::kBuilding : Stage::kReady;
  put_definition(command.keyspace, index);
  const auto position = std::ranges::upper_bound(all, index.name, {}, &Index::name);
  all.insert(position, std::move(index));
  return true;
}

bool SecondaryIndexes::drop(const DropIndex& command) {
  for (Index& index : mutable_indexes_of(command.keyspace)) {
    if (index.name == command.index && index.record.stage != Stage::kDropping) {
      index.record.stage = Stage::kDropping;
      put_definition(command.keyspace, index);
      return true;
    }
  }
  return false;
}

void SecondaryIndexes::drop_all(KeyspaceId keyspace) {
  for (Index& index : mutable_indexes_of(keyspace)) {
    index.record.stage = Stage::kDropping;  // writes no longer maintain its entries
    put_definition(keyspace, index);
  }
}

void SecondaryIndexes::erase_index(KeyspaceId keyspace, std::string_view table_key) {
  const auto found = indexes_.find(keyspace);
  if (found == indexes_.end()) {
    return;
  }
  std::erase_if(found->second, [&](const Index& it) {
    return index_definition_key(keyspace, it.name) == table_key;
  });
  if (found->second.empty()) {
    indexes_.erase(found);
  }
}

void SecondaryIndexes::put_definition(KeyspaceId keyspace, const Index& index) {
  table_.put(index_definition_key(keyspace, index.name), encode_index(index.record));
}

// ---- incremental build and removal --------------------------------------------------------------

// Continues building and dropping the keyspace's indexes, within a budget of `steps_left` steps.
// Returns true if no work remains. If the build of a unique index refuses a value, the entries
// built so far are removed, and the index remains in the stage kFailed.
bool SecondaryIndexes::run_background_work(KeyspaceId keyspace, Stamp at, uint64_t& steps_left) {
  for (size_t position = 0; position < indexes_of(keyspace).size();) {
    Index& index = mutable_indexes_of(keyspace)[position];
    if (index.record.stage == Stage::kBuilding && !build(keyspace, index, at, steps_left)) {
      return false;
    }
    const bool is_dropping = index.record.stage == Stage::kDropping;
    if ((is_dropping || index.record.stage == Stage::kClearing) &&
        !clear_entries(keyspace, index, steps_left)) {
      return false;
    }
    if (is_dropping) {
      const std::string key = index_definition_key(keyspace, index.name);
      const bool existed = table_.erase(key);
      ASSERT(existed);
      erase_index(keyspace, key);
    } else {
      ++position;
    }
  }
  return true;
}

// Continues building the index, starting after the last key processed (record.cursor). Returns true
// once the build has ended: the index is ready, or a unique index has refused a value.
bool SecondaryIndexes::build(KeyspaceId keyspace, Index& index, Stamp at, uint64_t& steps_left) {
  const std::string prefix = index_entry_prefix(keyspace, index.record.number);
  const TableKey begin(keyspace, RecordKind::kKey, {});
  while (steps_left > 0) {
    const TableKey cursor_key(keyspace, RecordKind::kKey, index.record.cursor);
    Table::Cursor next = table_.at_or_after(cursor_key.view());
    if (next.valid() && next.key() == cursor_key.view()) {
      next.next();
    }
    if (!next.valid() || !next.key().starts_with(begin.prefix())) {
      index.record.stage = Stage::kReady;
      index.record.cursor.clear();
      break;
    }
    index.record.cursor = next.key().substr(begin.prefix().size());
    std::string decompressed;
    if (next.head().cold_bytes != 0 && yielder_ != nullptr) {
      (void)yielder_->maybe_yield();
    }
    const Item item = item_with_value(key_record_of(next.record()), decompressed);
    steps_left -= std::min(steps_left, 1 + item.value_bytes / kBytesPerStep);
    const IndexedValues values =
        indexed_values({&index, 1}, [](const IndexRecord&) { return true; }, item.value, yielder_);
    const std::string& encoded = values.encoded.front();
    if (index.record.unique && item.expires > at &&
        (encoded.empty() ? values.over_limit_index != nullptr
                         : is_value_taken(keyspace, prefix + encoded, index.record.cursor, at))) {
      index.record.stage = Stage::kClearing;
      break;
    }
    if (!encoded.empty()) {
      add_entry(index, prefix + encoded + index.record.cursor);
    }
  }
  put_definition(keyspace, index);
  return index.record.stage != Stage::kBuilding;
}

// Removes the entries of a dropped or failed index. Returns true once none is left.
bool SecondaryIndexes::clear_entries(KeyspaceId keyspace, Index& index, uint64_t& steps_left) {
  const std::string prefix = index_entry_prefix(keyspace, index.record.number);
  for (; index.entry_count > 0; --steps_left) {
    if (steps_left == 0) {
      return false;
    }
    const Table::Cursor first = table_.at_or_after(prefix);
    ASSERT(first.valid() && first.key().starts_with(prefix));
    const std::string entry(first.key());
    const bool existed = table_.erase(entry);
    ASSERT(existed);
    --index.entry_count;
  }
  if (index.record.stage == Stage::kClearing) {
    index.record.stage = Stage::kFailed;  // the cursor names the key with the refused value
    put_definition(keyspace, index);
  }
  return true;
}

bool SecondaryIndexes::has_background_work(KeyspaceId keyspace) const {
  return std::ranges::any_of(indexes_of(keyspace), [](const Index& index) {
    return needs_background_work(index.record.stage);
  });
}

// ---- restore, invariants ------------------------------------------------------------------------

bool SecondaryIndexes::update_derived_state(const TableKeyParts& parts, std::string_view record,
                                            int64_t sign) {
  if (parts.name.front() == kIndexDefinitionTag) {
    Index index;
    index.name = parts.name.substr(1);
    if (!parse_index(record, index.record) ||
        indexes_of(parts.keyspace).size() == limits::kKvIndexesMax) {
      return false;
    }
    indexes_[parts.keyspace].push_back(std::move(index));
    return true;
  }
  // This record is an index entry. A restore reads records in key order, and index definitions sort
  // before entries, so the entry's index is already known.
  IndexEntryKey entry;
  if (!parse_index_entry(parts.name, entry) || !record.empty() ||
      ordered_size(entry.position) == 0) {
    return false;
  }
  for (Index& index : mutable_indexes_of(parts.keyspace)) {
    if (index.record.number == entry.number) {
      index.entry_count += static_cast<uint64_t>(sign);
      return true;
    }
  }
  return false;
}

void SecondaryIndexes::check_invariants(KeyspaceId keyspace) const {
  const TableKey begin(keyspace, RecordKind::kKey, {});
  for (const Index& index : indexes_of(keyspace)) {
    const std::string prefix = index_entry_prefix(keyspace, index.record.number);
    std::set<std::string> expected;
    std::set<std::string> required;  // entries that the build must already have added
    for (Table::Cursor at = table_.at_or_after(begin.view());
         at.valid() && at.key().starts_with(begin.prefix()); at.next()) {
      std::string decompressed;
      const std::string_view key = at.key().substr(begin.prefix().size());
      const std::string encoded = encode_indexed_field(
          index.record, item_with_value(key_record_of(at.record()), decompressed).value);
      if (!encoded.empty() && needs_updates(index.record.stage)) {
        expected.insert(prefix + encoded + std::string(key));
        if (index.record.stage == Stage::kReady || key <= index.record.cursor) {
          required.insert(prefix + encoded + std::string(key));
        }
      }
    }
    uint64_t entries = 0;
    for (Table::Cursor at = table_.at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
         at.next()) {
      ASSERT(!needs_updates(index.record.stage) || expected.contains(std::string(at.key())));
      required.erase(std::string(at.key()));
      ++entries;
    }
    ASSERT(required.empty());
    ASSERT(entries == index.entry_count);
    ASSERT(index.record.stage != Stage::kFailed || entries == 0);
  }
}

}  // namespace quorate::kv
