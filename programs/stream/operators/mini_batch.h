// SPDX-License-Identifier: Apache-2.0
// MiniBatchOperator: buffers rows, and processes them together in a round (a micro-batch).
//
// A query that can revise its earlier output emits a stream of insertions and retractions. The
// operators of a graph run their rounds in topological order. After that, the result reflects
// exactly the input so far. The order of rows within a round has no meaning.
//
// An operator with append-only output also starts a round itself when the watermark advances. It
// does not pass the watermark downstream while it has buffered rows.
//
// A job may read its sources on several threads, each with a copy of the operators (reader_pool.h).
// Such a copy only buffers rows. The main job collects them with the copy's state, and processes
// them.
#pragma once

#include <chrono>
#include <functional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/keyed_record_store.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

// The net change of a multiset of rows. Insertions and retractions of equal rows cancel
// out.
class RowDelta {
 public:
  void add(std::string_view row, int64_t count);
  // Returns the retracted or the inserted rows, in the order in which they were first added. The
  // views are valid until the next add().
  [[nodiscard]] std::vector<std::string_view> rows(bool are_retractions) const;

 private:
  struct Entry {
    size_t offset = 0;  // in bytes_
    size_t size = 0;
    int64_t count = 0;
  };
  [[nodiscard]] std::string_view row_of(const Entry& entry) const {
    return std::string_view(bytes_).substr(entry.offset, entry.size);
  }

  std::string bytes_;  // the distinct rows
  std::vector<Entry> entries_;
  HashIndex index_;
};

class MiniBatchOperator : public Operator {
 public:
  // Buffers a batch. The default implementation expects the columns of node_.formats[input], the
  // last of which is the hash of the key. One extra BOOLEAN column must follow, which is true for a
  // retraction.
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status flush_mini_batch() override;
  [[nodiscard]] Status flush_deferred() override {
    if (node_.is_updating) {
      return Status::success();
    }
    return flush_mini_batch();
  }
  [[nodiscard]] bool is_full() const override;
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;
  [[nodiscard]] Result<std::string> compact_snapshots(
      const SavedState::Key& section, const kernel::SnapshotChain& chain) const override;
  [[nodiscard]] size_t bytes() const override;
  void clear() override;

 protected:
  // The inserted and the retracted rows of one key. Each string is a list of length-prefixed rows.
  struct KeyDelta {
    std::string added;
    std::string removed;
  };
  using Rows = std::vector<std::string_view>;

  // `node` is the operator's node in the query plan, and must outlive the operator.
  MiniBatchOperator(const kernel::PlanNode& node, size_t store_count)
      : Operator(node.inputs.size()),
        node_(node),
        pending_(node.inputs.size()),
        stored_(store_count) {}

  [[nodiscard]] virtual Status process_round() = 0;

  // Buffers an encoded row under the hash of its key, until the next round (micro-batch). `prefix`
  // is stored in front of the row, for example "+" for an insertion and "-" for a retraction.
  void buffer_row(size_t input, uint64_t hash, std::string_view prefix, std::string_view row);
  // Splits buffered rows into insertions and retractions by their first byte ("+" or "-").
  [[nodiscard]] static KeyDelta split_changes(std::string_view records);
  [[nodiscard]] Status apply_delta(const KeyDelta& changes, uint64_t hash, KeyedRecordStore& store,
                                   bool removes_lazily = false);
  // Returns the key hashes in a state store that have not changed for `ttl` of event time. Finding
  // them takes a full scan, so that is done only a few times per TTL; other calls return nothing.
  [[nodiscard]] std::vector<uint64_t> expired_keys(size_t state_store_index, Time ttl);
  // Runs this operator's query. inputs[i] holds the rows of input i.
  [[nodiscard]] Status run_query(const std::vector<Rows>& inputs,
                                 const kernel::BatchVisitor& visit);
  [[nodiscard]] Status emit_rows(const kernel::RowCodec& codec, const Rows& rows,
                                 bool are_retractions);
  [[nodiscard]] Status emit_rows(const RowDelta& difference);

  const kernel::PlanNode& node_;
  std::vector<KeyedRecordStore> pending_;  // for each input, the rows buffered for the next round
  std::vector<KeyedRecordStore> stored_;
  size_t buffered_rows_ = 0;  // rows since the last round
  // The number of rows, stored and new, that the last round passed to the query.
  size_t rows_last_round_ = 0;
  bool is_first_round_ = true;                    // no round has run in this process yet
  Time output_watermark_ = kernel::kBeginOfTime;  // watermark at the last round
  // The part of the last round that larger rounds would not save, and that causes no pause.
  std::chrono::nanoseconds per_row_time_ = {};

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status on_watermark(Time time) override;
  [[nodiscard]] Time output_watermark() const override {
    return node_.is_updating ? current_watermark() : output_watermark_;
  }
  [[nodiscard]] Status run_mini_batch();

  Clock::time_point next_round_at_;
  // For each table of stored rows in stored_, the event time of the last scan for expired keys.
  std::unordered_map<size_t, Time> last_sweep_;
  std::string record_buffer_;
};

}  // namespace quorate::stream
