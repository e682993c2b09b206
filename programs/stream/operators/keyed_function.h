// SPDX-License-Identifier: Apache-2.0
// KeyedFunctionOperator: calls a Python function that has state and timers for each key. It passes
// the rows in the order of their event time, so the result does not depend on batch boundaries.
//
// The operator owns the state, and knows when each key is due. The function's process only caches
// keys: it asks for those that it lacks, and saves each key that a request has used. It names each
// key with an id. A key consists of numbered parts, whose bytes only the process understands. A
// small key has only part 0. A large one has a part for each entry, so that few are saved again.
//
//   process:  1, until i64, TTL i64, is_last u8, the ids to forget, the ids that have a timer
//             before `until`, arguments if there are rows. The response is `missing` or `done`
//   missing:  0, ids, and for each the index u32 of a row with that key (-1: none). `load` follows
//   load:     2, for each missing key the number u32 of its parts (0: it is new), all these parts
//   done:     1, the number u32 of saved keys, a row index for each, these keys, result batches
//   key:      the id; has_timer u8; time i64 of its first timer, or else of its last call; the
//             number u32 of its parts (0: delete it); the number u32 of changed parts, and for
//             each its number u32 and bytes. The id and the bytes each begin with a length u32
//   upgrade:  0, the entries that 0.2.0 stored, as a list. The response is `done`
//
// A list of ids or parts is a count u32, a length u32 for each, and then all bytes.
// kernel/functions.h describes arguments and result batches. flink/java/KeyedOperator.java speaks
// the same protocol, and finds the key group of an id by the index of its row.
#pragma once

#include <functional>
#include <queue>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/stream/operators/ordered.h"

namespace quorate::stream {

class KeyedFunctionOperator final : public EventTimeOperator {
 public:
  explicit KeyedFunctionOperator(const kernel::PlanNode& node) : EventTimeOperator(node, 3) {}
  [[nodiscard]] size_t bytes() const override {
    return EventTimeOperator::bytes() + schedule_.size() * sizeof(ScheduleEntry);
  }

 private:
  // A record of stored_[kHeads]. A default value stands for a key without state.
  struct KeyHead {
    std::string_view id = {};
    bool has_timer = false;
    Time time = 0;
    uint32_t part_count = 0;
    std::string_view first_part = {};
  };
  using ScheduleEntry = std::pair<Time, uint64_t>;  // a time, and the hash of an id

  [[nodiscard]] Status process_round() override;
  // Processes the first rows and the timers among them. Returns the number of those rows.
  [[nodiscard]] Result<size_t> process_some(std::span<const std::string_view> records);
  [[nodiscard]] Status call_function(std::span<const std::string_view> records,
                                     const std::vector<uint64_t>& due, Time until, bool is_last);
  [[nodiscard]] Status upgrade_state();
  // Sends the request and the keys that it needs, stores the saved keys, and emits the results.
  [[nodiscard]] Status exchange(std::string_view request);
  [[nodiscard]] std::string load_keys(Reader& missing) const;
  void save_key(Reader& saved);
  void erase_key(const std::string& id);

  // Removes the hashes that are due before `until` from the schedule. If there are too many, it
  // takes only the first ones, and lowers `until` to match.
  [[nodiscard]] std::vector<uint64_t> take_due(Time& until);
  void schedule(uint64_t hash);
  void rebuild_schedule();
  [[nodiscard]] std::vector<KeyHead> heads_at(uint64_t hash) const;
  [[nodiscard]] KeyHead find_head(std::string_view id) const;
  // Returns when the key's first timer fires, or else when the key expires.
  [[nodiscard]] Time due_time(const KeyHead& head) const;
  [[nodiscard]] Time due_time_at(uint64_t hash) const;

  kernel::ExternalFunctions::Call call_;  // empty until the first request
  // Each key that is ever due has an entry at or before that time. Other entries are outdated.
  std::priority_queue<ScheduleEntry, std::vector<ScheduleEntry>, std::greater<>> schedule_;
  std::vector<std::string> expired_ids_;  // the process may still have these keys
};

}  // namespace quorate::stream
