// SPDX-License-Identifier: Apache-2.0
// ValueSpiller: decides when the values of one replica move to disk, and which ones.
//
// The tables of a node share one TableSpillBudget. While the node is above its target, the tables
// with the most spillable data spill a little in each tick. If that does not keep up, as in a
// replay, each table also spills before it applies a command, somewhat more than it has grown.
//
// Strings, small hashes and the rows of collections can spill. The record of any other key stays,
// so that LLEN and the ends of a list need no disk. So do the values that an eviction policy
// covers, because a cache must evict instead. Values in frequent use stay until the node is at its
// limit, and cold values that are read return to memory if there is room.
//
// Nothing here is replicated. The replicas of a group may each have other values on disk.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "kv/machine/change_sequencer.h"
#include "kv/machine/redis_rows.h"
#include "state/spill_disk.h"
#include "state/table.h"

namespace quorate::kv {

class ValueSpiller final : private state::SpillPolicy, private state::SpillableTable {
 public:
  // If `disk` is null, nothing ever spills. REQUIRES: the table is empty.
  ValueSpiller(Table& table, const EvictionState& eviction, const ChangeSequencer& sequencer,
               state::SpillDisk* disk);
  ValueSpiller(const ValueSpiller&) = delete;
  ValueSpiller& operator=(const ValueSpiller&) = delete;
  ~ValueSpiller() override;

  // True if the table has grown enough for a new report() and a call of keep_up().
  [[nodiscard]] bool is_report_due() const {
    return is_loading_ || table_.spill_stats().written_bytes >= report_at_written_bytes_ ||
           table_.bytes() >= report_at_table_bytes_;
  }
  // Adds this replica to the sums of the budget. The arguments are its memory that eviction cannot
  // free, and its memory that eviction can free.
  void report(uint64_t memory_bytes, uint64_t evictable_bytes) const;
  // Spills if the node is above TableSpillBudget::bytes_max. Invalidates all views into the table.
  void keep_up();
  // Spills if the node is above TableSpillBudget::loading_bytes_max. REQUIRES: a restore is in
  // progress, and report() is up to date.
  void make_room_for_restore();
  // True if step() should be called, which spills for a few milliseconds.
  [[nodiscard]] bool wants_step() const;
  void step();
  // Brings back cold values that were read, for a few milliseconds.
  void reload();
  // Must be called when a restore begins, after the table was cleared.
  void begin_restore();
  // Must be called before each command, unless !is_report_due().
  void end_loading() { is_loading_ = false; }

 private:
  struct Usage {
    uint64_t memory_bytes = 0;
    uint64_t evictable_bytes = 0;
    uint64_t spillable_bytes = 0;
  };

  [[nodiscard]] bool is_spillable(std::string_view key, std::string_view record) const override;
  [[nodiscard]] Decision decide(std::string_view key, std::string_view record) const override;
  [[nodiscard]] size_t head_bytes(std::string_view key, std::string_view record) const override;
  uint64_t force_spill(uint64_t bytes) override;

  void spill(uint64_t bytes, Table::SpillScope scope);
  void track_use_if_near_target();
  [[nodiscard]] bool is_evictable(KeyspaceId database, const KeyRecord& record) const;
  [[nodiscard]] bool has_idle_values() const;
  void begin_round();
  void find_evicting_collections();
  void set_usage(const Usage& usage) const;
  [[nodiscard]] uint64_t excess_over(uint64_t bytes_max) const;
  [[nodiscard]] uint64_t round_bytes_min() const;
  [[nodiscard]] uint64_t spillable_bytes() const;
  [[nodiscard]] bool should_recount_kept_bytes() const;

  Table& table_;
  const EvictionState& eviction_;
  const ChangeSequencer& sequencer_;
  state::TableSpillBudget* const budget_;
  bool is_loading_ = false;  // no command has begun since begin_restore()
  mutable Usage usage_;      // this replica's part of the budget's sums
  // The values of SpillStats::written_bytes at the last keep_up(), and for the next one.
  uint64_t written_at_keep_up_ = 0;
  uint64_t report_at_written_bytes_ = 1;
  uint64_t report_at_table_bytes_ = UINT64_MAX;  // the same for Table::bytes()

  // The current round of the table's clock hand, or else the last one.
  bool is_in_round_ = false;
  uint64_t written_at_round_ = 0;
  uint64_t policy_changes_at_round_ = 0;
  uint16_t epoch_at_round_end_ = 0;
  // A row does not know its keyspace. So each round begins with a scan of the keyspaces that evict,
  // for the ids of their collections. Newer collections than the scan wait for the next round.
  std::vector<KeyspaceId> databases_to_scan_;
  std::string scan_cursor_;
  Revision scanned_revision_;
  std::set<uint64_t> evicting_collections_;
};

}  // namespace quorate::kv
