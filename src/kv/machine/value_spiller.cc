// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/value_spiller.h"

#include <algorithm>
#include <utility>

#include "redis/collection.h"

namespace quorate::kv {
namespace {

// A background step spills at most this much, which takes a few milliseconds.
constexpr uint64_t kSpillStepBytes = 2 * 1024 * 1024;
// A background step waits while this much is being written, because further writes would soon
// block.
constexpr uint64_t kSpillWritingBytesMax = 4 * 1024 * 1024;
// A report costs as much as a small write, so it waits for the size of this many small records.
constexpr uint64_t kRecordsPerReport = 128;
// Values that cannot spill also cause a report, so that they displace those that can.
constexpr uint64_t kTableBytesPerReport = 256 * 1024;
// A smaller table does not track the use of its values, which would cost more memory than it saves.
constexpr uint64_t kTrackedSpillableBytesMin = 1024 * 1024;
// If a round has found only values in frequent use, the next one waits for this many epochs.
constexpr uint16_t kIdleRoundEpochs = 8;
constexpr size_t kScannedKeysPerStep = 16 * 1024;

RecordKind kind_of(std::string_view table_key) {
  return static_cast<RecordKind>(table_key.front() & ((1 << kKindBits) - 1));
}

}  // namespace

ValueSpiller::ValueSpiller(Table& table, const EvictionState& eviction,
                           const ChangeSequencer& sequencer, state::SpillDisk* disk)
    : table_(table),
      eviction_(eviction),
      sequencer_(sequencer),
      budget_(disk == nullptr ? nullptr : &disk->table_budget()) {
  if (disk != nullptr) {
    table.enable_spilling(*disk, *this);
    budget_->tables.push_back(this);
  }
}

ValueSpiller::~ValueSpiller() {
  set_usage({});
  if (budget_ != nullptr) {
    std::erase(budget_->tables, static_cast<state::SpillableTable*>(this));
  }
}

void ValueSpiller::report(uint64_t memory_bytes, uint64_t evictable_bytes) const {
  set_usage({memory_bytes, evictable_bytes, std::min(memory_bytes, spillable_bytes())});
}

void ValueSpiller::set_usage(const Usage& usage) const {
  if (budget_ == nullptr) {
    return;
  }
  const Usage before = std::exchange(usage_, usage);
  budget_->memory_bytes += usage.memory_bytes - before.memory_bytes;
  budget_->evictable_bytes += usage.evictable_bytes - before.evictable_bytes;
  budget_->spillable_bytes += usage.spillable_bytes - before.spillable_bytes;
  budget_->spillable_tables += std::min<uint64_t>(usage.spillable_bytes, 1);
  budget_->spillable_tables -= std::min<uint64_t>(before.spillable_bytes, 1);
}

// The amount is bounded by the growth, so that a lowered limit does not stall the event loop.
void ValueSpiller::keep_up() {
  const uint64_t written = table_.spill_stats().written_bytes;
  const uint64_t growth = written - std::exchange(written_at_keep_up_, written);
  report_at_written_bytes_ = written + kRecordsPerReport * budget_->record_bytes_min;
  report_at_table_bytes_ = table_.bytes() + kTableBytesPerReport;
  track_use_if_near_target();
  const uint64_t excess = excess_over(budget_->bytes_max);
  if (excess == 0 || (usage_.spillable_bytes == 0 && !should_recount_kept_bytes())) {
    return;
  }
  spill(std::min(excess, 2 * growth + kSpillStepBytes), Table::SpillScope::kAccepted);
}

void ValueSpiller::make_room_for_restore() {
  if (budget_ == nullptr) {
    return;
  }
  const uint64_t bytes = budget_->memory_bytes + budget_->evictable_bytes;
  budget_->make_room_for_loading(bytes - std::min(bytes, budget_->blocks.writing_bytes));
}

// The clock hand may be anywhere, so it needs up to two rounds to pass every record.
uint64_t ValueSpiller::force_spill(uint64_t bytes) {
  if (!is_loading_) {
    return 0;
  }
  const uint64_t before = table_.spill_stats().spillable_bytes;
  const auto spilled = [&] { return before - table_.spill_stats().spillable_bytes; };
  for (int rounds = 0; rounds < 2 && spilled() < bytes && before - spilled() >= round_bytes_min() &&
                       !budget_->blocks.has_failed_write;) {
    if (table_.spill(bytes - spilled(), Table::SpillScope::kAll)) {
      ++rounds;
      is_in_round_ = false;
    }
  }
  // The owner of a table that is not in use may not report again soon.
  Usage usage = usage_;
  const uint64_t unevictable = std::min(spilled(), usage.memory_bytes);
  usage.memory_bytes -= unevictable;
  usage.evictable_bytes -= std::min(spilled() - unevictable, usage.evictable_bytes);
  report(usage.memory_bytes, usage.evictable_bytes);
  return spilled();
}

// Tracking begins before the first value spills, so that the first round already spares the others.
void ValueSpiller::track_use_if_near_target() {
  if (budget_->memory_bytes > budget_->target_bytes / 2 &&
      table_.spill_stats().spillable_bytes >= kTrackedSpillableBytesMin) {
    table_.track_use();
  }
}

// A small, busy table would otherwise lose all its values, while a large, idle one keeps its own.
bool ValueSpiller::wants_step() const {
  if (budget_ == nullptr || excess_over(budget_->target_bytes) == 0) {
    return false;
  }
  // Halfway to the limit, the larger tables evidently have only values in frequent use.
  const bool is_urgent = excess_over(budget_->target_bytes / 2 + budget_->bytes_max / 2) > 0 &&
                         budget_->target_bytes < budget_->bytes_max;
  const bool has_its_share =
      usage_.spillable_bytes > 0 &&
      (is_urgent || usage_.spillable_bytes * budget_->spillable_tables >= budget_->spillable_bytes);
  const bool may_find_values = has_idle_values() || excess_over(budget_->bytes_max) > 0;
  return (has_its_share && may_find_values) || should_recount_kept_bytes();
}

bool ValueSpiller::has_idle_values() const {
  return usage_.spillable_bytes >= table_.spill_stats().frequent_bytes + round_bytes_min() ||
         table_.spill_stats().frequent_bytes == 0 ||
         static_cast<uint16_t>(budget_->epoch - epoch_at_round_end_) >= kIdleRoundEpochs ||
         is_in_round_;
}

void ValueSpiller::step() {
  track_use_if_near_target();
  if (budget_->blocks.writing_bytes < kSpillWritingBytesMax) {
    const bool is_full = excess_over(budget_->bytes_max) > 0;
    spill(std::min(excess_over(budget_->target_bytes), kSpillStepBytes),
          is_full ? Table::SpillScope::kAccepted : Table::SpillScope::kIdle);
  }
}

void ValueSpiller::reload() { table_.reload(kSpillStepBytes); }

void ValueSpiller::begin_restore() {
  is_loading_ = budget_ != nullptr;
  is_in_round_ = false;
  databases_to_scan_.clear();
  evicting_collections_.clear();
  report_at_table_bytes_ = UINT64_MAX;
  report_at_written_bytes_ = table_.spill_stats().written_bytes + 1;
  report(0, 0);
}

// While the disk fails, spilling would only move the values to other memory. One record is enough
// to try the disk again.
void ValueSpiller::spill(uint64_t bytes, Table::SpillScope scope) {
  if (const state::SpillBudget& blocks = budget_->blocks; blocks.has_failed_write) {
    if (blocks.bytes < blocks.retry_bytes) {
      return;
    }
    bytes = 1;
  }
  if (!is_in_round_) {
    begin_round();
  }
  find_evicting_collections();
  if (databases_to_scan_.empty() && table_.spill(bytes, scope)) {
    is_in_round_ = false;
    epoch_at_round_end_ = budget_->epoch;
    evicting_collections_.clear();
  }
}

void ValueSpiller::begin_round() {
  is_in_round_ = true;
  written_at_round_ = table_.spill_stats().written_bytes;
  policy_changes_at_round_ = eviction_.policy_changes();
  scanned_revision_ = sequencer_.revision();
  scan_cursor_.clear();
  databases_to_scan_.clear();
  evicting_collections_.clear();
  for (const auto& [parent, policy] : eviction_.policies()) {
    for (redis::DbIndex db = 0; db < redis::kDatabaseCount; ++db) {
      databases_to_scan_.push_back(keyspace_of(parent, db));
    }
  }
}

void ValueSpiller::find_evicting_collections() {
  for (size_t steps = 0; !databases_to_scan_.empty(); databases_to_scan_.pop_back()) {
    const TableKey begin(databases_to_scan_.back(), RecordKind::kKey,
                         std::exchange(scan_cursor_, {}));
    for (Table::Cursor at = table_.at_or_after(begin.view());
         at.valid() && at.key().starts_with(begin.prefix()); at.next()) {
      if (++steps > kScannedKeysPerStep) {
        scan_cursor_ = at.key().substr(begin.prefix().size());
        return;
      }
      const KeyRecord record = key_head_of(at.head());
      if (record.collection_id != 0 && is_evictable(databases_to_scan_.back(), record)) {
        evicting_collections_.insert(record.collection_id);
      }
    }
  }
}

bool ValueSpiller::is_spillable(std::string_view key, std::string_view record) const {
  if (kind_of(key) != RecordKind::kKey) {
    return is_element_row(key);
  }
  const auto type =
      static_cast<redis::Type>(record.front() >> KeyHeader::kTypeShift & KeyHeader::kTypeMask);
  return type == redis::Type::kString || type == redis::Type::kHash;
}

// The policies volatile-* evict only keys that have a TTL.
bool ValueSpiller::is_evictable(KeyspaceId database, const KeyRecord& record) const {
  return eviction_.may_evict(parent_keyspace(database),
                             record.item.expires == Stamp::never() ? 0 : 1);
}

ValueSpiller::Decision ValueSpiller::decide(std::string_view key, std::string_view record) const {
  if (eviction_.policies().empty()) {
    return Decision::kSpill;
  }
  if (kind_of(key) == RecordKind::kKey) {
    const bool evicts = is_evictable(parts_of(key).keyspace, key_record_of(record));
    return evicts ? Decision::kKeep : Decision::kSpill;
  }
  const uint64_t id = redis::read_big_endian(key.substr(2), static_cast<uint8_t>(key[1]));
  if (id > scanned_revision_.value() || eviction_.policy_changes() != policy_changes_at_round_) {
    return Decision::kUndecided;
  }
  return evicting_collections_.contains(id) ? Decision::kKeep : Decision::kSpill;
}

size_t ValueSpiller::head_bytes(std::string_view key, std::string_view record) const {
  return kind_of(key) == RecordKind::kKey ? key_head_bytes(record) : 0;
}

// Blocks that are being written will soon be free.
uint64_t ValueSpiller::excess_over(uint64_t bytes_max) const {
  const uint64_t bytes =
      budget_->memory_bytes - std::min(budget_->memory_bytes, budget_->blocks.writing_bytes);
  return bytes - std::min(bytes, bytes_max);
}

// A round visits all large entries, so it is only worth its cost for 1/64 of the table's memory.
// The result is 1 for a small table.
uint64_t ValueSpiller::round_bytes_min() const {
  constexpr uint64_t kSmallTableBytes = 1024 * 1024;
  return 1 + table_.used_bytes() / kSmallTableBytes * (kSmallTableBytes / 64);
}

uint64_t ValueSpiller::spillable_bytes() const {
  const Table::SpillStats& stats = table_.spill_stats();
  const uint64_t kept = eviction_.policies().empty() ? 0 : stats.kept_bytes;
  const uint64_t bytes = stats.spillable_bytes - std::min(stats.spillable_bytes, kept);
  return bytes >= round_bytes_min() ? bytes : 0;
}

// The bytes that the last round has kept may have been evicted since, to make room for a backlog.
bool ValueSpiller::should_recount_kept_bytes() const {
  const Table::SpillStats& stats = table_.spill_stats();
  return stats.kept_bytes != 0 &&
         (is_in_round_ || eviction_.policy_changes() != policy_changes_at_round_ ||
          stats.written_bytes - written_at_round_ >= round_bytes_min());
}

}  // namespace quorate::kv
