// SPDX-License-Identifier: Apache-2.0
// ValueSpiller: decides when the values of one replica move to disk, and which ones.
//
// The tables of a node share one TableSpillBudget. While the node is above its target, the tables
// with the most spillable data spill a little in each tick. If that does not keep up, as in a
// replay, each table also spills before it applies a command, somewhat more than it has grown.
//
// Strings, small hashes and the rows of collections can spill. The record of any other key stays,
// so that LLEN and the ends of a list need no disk. So do the values of a keyspace with an eviction
// policy, because a cache must evict instead.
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

class ValueSpiller final : private state::SpillPolicy {
 public:
  // If `disk` is null, nothing ever spills. REQUIRES: the table is empty.
  ValueSpiller(Table& table, const EvictionState& eviction, const ChangeSequencer& sequencer,
               state::SpillDisk* disk);
  ValueSpiller(const ValueSpiller&) = delete;
  ValueSpiller& operator=(const ValueSpiller&) = delete;
  ~ValueSpiller() override;

  // True if enough values were written for a new report() and a call of keep_up().
  [[nodiscard]] bool is_report_due() const {
    return table_.spill_stats().written_bytes >= report_at_written_bytes_;
  }
  // Adds this replica to the sums of the budget. `memory_bytes` is its memory that eviction cannot
  // free.
  void report(uint64_t memory_bytes) const;
  // Spills if the node is above TableSpillBudget::bytes_max. Invalidates all views into the table.
  void keep_up();
  // True if step() should be called, which spills for a few milliseconds.
  [[nodiscard]] bool wants_step() const;
  void step();
  // Must be called when the table was cleared.
  void clear();

 private:
  struct Usage {
    uint64_t memory_bytes = 0;
    uint64_t spillable_bytes = 0;
  };

  [[nodiscard]] bool is_spillable(std::string_view key, std::string_view record) const override;
  [[nodiscard]] Decision decide(std::string_view key) const override;
  [[nodiscard]] size_t head_bytes(std::string_view key, std::string_view record) const override;

  void spill(uint64_t bytes);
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
  mutable Usage usage_;  // this replica's part of the budget's sums
  // The values of SpillStats::written_bytes at the last keep_up(), and for the next one.
  uint64_t written_at_keep_up_ = 0;
  uint64_t report_at_written_bytes_ = 1;

  // The current round of the table's clock hand, or else the last one.
  bool is_in_round_ = false;
  uint64_t written_at_round_ = 0;
  uint64_t policy_changes_at_round_ = 0;
  // A row does not know its keyspace. So each round begins with a scan of the keyspaces that evict,
  // for the ids of their collections. Newer collections than the scan wait for the next round.
  std::vector<KeyspaceId> databases_to_scan_;
  std::string scan_cursor_;
  Revision scanned_revision_;
  std::set<uint64_t> evicting_collections_;
};

}  // namespace quorate::kv
