// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/updating.h"

#include <algorithm>
#include <map>
#include <numeric>
#include <span>
#include <utility>

#include "programs/stream/kernel/batch.h"

namespace quorate::stream {
namespace {

// Indexes into stored_, the stored state of a RunningTotalsOperator. stored_[kGroupStore] has two
// records per group: the last result (prefix kResultRecordTag) and the aggregate state (prefix
// kStateRecordTag).
constexpr size_t kGroupStore = 0;
// stored_[kDistinctValueStore] has the values that DISTINCT aggregates have seen. Each record
// consists of the hash of the group, the index of the function, and the group's key with the value.
constexpr size_t kDistinctValueStore = 1;
constexpr char kResultRecordTag = 'r';
constexpr char kStateRecordTag = 's';
constexpr SavedState::Key kDeltaSection = {2, 0};
// A round (micro-batch) starts early once this many groups have new rows. This keeps the hash table
// of these groups from growing much larger than the CPU caches.
constexpr size_t kDeltaGroupsMax = 262'144;
// A group's sums can be updated incrementally, with one query over the added rows and one over the
// removed rows. That is done only if the group's stored rows have at least this size. For a smaller
// group, a single query over all its rows is faster.
constexpr size_t kIncrementalBytesMin = 65'536;

void append_tagged(char tag, std::string_view bytes, std::string& records) {
  Writer(records).varint(1 + bytes.size());
  records.append(1, tag).append(bytes);
}

void collect_tagged_records(char tag, std::string_view records,
                            std::vector<std::string_view>& list) {
  for_each_record(records, [&](std::string_view record) {
    if (record.starts_with(tag)) {
      list.push_back(record.substr(1));
    }
  });
}

bool has_record(std::string_view records, std::string_view prefix, std::string_view rest) {
  bool found = false;
  for_each_record(records, [&](std::string_view record) {
    found |= record.starts_with(prefix) && record.substr(prefix.size()) == rest;
  });
  return found;
}

// Returns the row of an UpsertOperator record, which consists of a length-prefixed key and the row.
std::string_view row_after_key(std::string_view record) {
  Reader reader(record);
  (void)reader.bytes();
  return reader.rest();
}

Status export_records(const KeyedRecordStore& store, const kernel::RowCodec& codec,
                      const Operator::ExportRowsCallback& visit) {
  std::vector<std::string_view> rows;
  for (const auto& [hash, partition] : store.all()) {
    append_record_views(partition.records, rows);
  }
  return codec.decode(rows, visit);
}

}  // namespace

Status RunningTotalsOperator::push(size_t, Batch& batch) {
  sampler_.sample(batch.rows(), [&](size_t row) {
    if (std::string key = kernel::format_key(*node_.aggregation, batch, row); !key.empty()) {
      record_sampled_key(std::move(key));
    }
  });
  buffered_rows_ += batch.rows();
  return delta_.push(batch);
}

bool RunningTotalsOperator::is_full() const { return delta_.group_count() >= kDeltaGroupsMax; }

Status RunningTotalsOperator::process_round() {
  if (buffered_rows_ > 0 || (node_.is_global && stored_[kGroupStore].empty())) {
    Status status;
    kernel::GroupByState delta =
        std::exchange(delta_, kernel::GroupByState(node_.aggregation, delta_.group_count()));
    RETURN_IF_ERROR(delta.finish_partial(
        [&](size_t function, const Batch& rows) {
          return new_distinct_rows(function, rows, status);
        },
        [this](Batch& states) { return merge_partial_states(states); }));
    RETURN_IF_ERROR(status);
  }
  return expire();
}

// Records the values of a DISTINCT aggregate, and returns the rows whose value is new for its
// group.
std::vector<uint32_t> RunningTotalsOperator::new_distinct_rows(size_t function, const Batch& values,
                                                               Status& status) {
  std::vector<size_t> columns(values.columns());
  std::iota(columns.begin(), columns.end(), 0);
  const std::vector<uint64_t> groups = kernel::hash_leading_columns(values, node_.keys.size());
  const std::vector<uint64_t> hashes = kernel::hash_leading_columns(values, columns.size());
  stored_[kDistinctValueStore].prefetch(hashes);
  std::vector<uint32_t> rows;
  const Status encode_status =
      kernel::encode_keys(values, columns, [&](size_t row, std::string_view key) {
        std::string prefix;
        Writer(prefix).u64(groups[row]);
        Writer(prefix).varint(function);
        if (!has_record(stored_[kDistinctValueStore].find(hashes[row]), prefix, key)) {
          std::string record;
          Writer(record).bytes(prefix.append(key));
          stored_[kDistinctValueStore].append(hashes[row], record, current_watermark());
          rows.push_back(static_cast<uint32_t>(row));
        }
      });
  if (status.ok()) {
    status = encode_status;
  }
  return rows;
}

// `states` holds the partial aggregates of newly arrived rows, by group. Merges them into the
// stored aggregates, and emits the results that have changed.
Status RunningTotalsOperator::merge_partial_states(Batch& states) {
  const std::vector<uint64_t> keys = kernel::hash_leading_columns(states, node_.keys.size());
  stored_[kGroupStore].prefetch(keys);
  HashIndex index;
  size_t count = 0;
  Rows old_rows;
  for (const uint64_t hash : keys) {
    if (index.insert(hash, count) == count) {
      GroupBucket& group = groups_[count++];
      group.hash = hash;
      group.before = stored_[kGroupStore].find(hash);
      group.after.clear();
      collect_tagged_records(kStateRecordTag, group.before, old_rows);
    }
  }
  const std::span groups(groups_.data(), count);
  const auto store_rows = [&](char tag, Batch& rows) {
    const std::vector<uint64_t> hashes = kernel::hash_leading_columns(rows, node_.keys.size());
    std::vector<uint32_t> changed;
    Status status = node_.codecs[tag == kResultRecordTag ? 0 : 1].encode(
        rows, [&](size_t row, std::string_view bytes) {
          GroupBucket& group = groups[index.find(hashes[row])];
          append_tagged(tag, bytes, group.after);
          if (tag == kResultRecordTag && !has_record(group.before, {&tag, 1}, bytes)) {
            changed.push_back(static_cast<uint32_t>(row));
          }
        });
    RETURN_IF_ERROR(status);
    kernel::select_rows(rows, std::move(changed), [&](Batch& subset) {
      status = kernel::with_flag(subset, false, [this](Batch& result) { return emit(result); });
    });
    return status;
  };
  const auto produce_states = [&](const kernel::BatchVisitor& visit) {
    RETURN_IF_ERROR(node_.codecs[1].decode(old_rows, visit));
    return visit(states);
  };
  RETURN_IF_ERROR(kernel::merge_states(
      *node_.aggregation, produce_states,
      [&](Batch& rows) { return store_rows(kResultRecordTag, rows); },
      [&](Batch& rows) { return store_rows(kStateRecordTag, rows); }));
  // Retract the previous results of the changed groups. With upserts that is unnecessary, because
  // the new result overwrites the row with the same key.
  old_rows.clear();
  for (const GroupBucket& group : groups.first(node_.emits_upserts ? 0 : count)) {
    for_each_record(group.before, [&](std::string_view record) {
      if (record.starts_with(kResultRecordTag) && !has_record(group.after, "", record)) {
        old_rows.push_back(record.substr(1));
      }
    });
  }
  RETURN_IF_ERROR(emit_rows(node_.codecs[0], old_rows, true));
  for (const GroupBucket& group : groups) {
    stored_[kGroupStore].replace(group.hash, group.after, current_watermark());
  }
  return Status::success();
}

Status RunningTotalsOperator::expire() {
  const std::vector<uint64_t> hashes = expired_keys(kGroupStore, node_.ttls[0]);
  if (hashes.empty()) {
    return Status::success();
  }
  Rows results;
  for (const uint64_t hash : hashes) {
    collect_tagged_records(kResultRecordTag, stored_[kGroupStore].find(hash), results);
  }
  RETURN_IF_ERROR(emit_rows(node_.codecs[0], results, true));
  for (const uint64_t hash : hashes) {
    stored_[kGroupStore].replace(hash, {}, current_watermark());
  }
  // Also drop the DISTINCT values of the expired groups.
  std::vector<std::pair<uint64_t, std::string>> orphans;
  for (const auto& [hash, values] : stored_[kDistinctValueStore].all()) {
    for_each_record(values.records, [&, key = hash](std::string_view record) {
      if (stored_[kGroupStore].find(Reader(record).u64()).empty()) {
        Writer(orphans.emplace_back(key, "").second).bytes(record);
      }
    });
  }
  for (auto& [hash, record] : orphans) {
    RETURN_IF_ERROR(apply_delta({{}, std::move(record)}, hash, stored_[kDistinctValueStore]));
  }
  return Status::success();
}

Result<SavedState> RunningTotalsOperator::save(SnapshotScope scope) {
  auto state = MiniBatchOperator::save(scope);
  if (state.ok() && buffered_rows_ > 0) {
    state->sections[kDeltaSection] = delta_.snapshot(scope);
  }
  return state;
}

Status RunningTotalsOperator::restore(const RestoredState& state) {
  if (const auto delta_section = state.sections.find(kDeltaSection);
      delta_section != state.sections.end()) {
    RETURN_IF_ERROR(delta_.import(delta_section->second));
    ++buffered_rows_;
  }
  return MiniBatchOperator::restore(state);
}

Result<std::string> RunningTotalsOperator::compact_snapshots(
    const SavedState::Key& section, const kernel::SnapshotChain& chain) const {
  if (section != kDeltaSection) {
    return MiniBatchOperator::compact_snapshots(section, chain);
  }
  kernel::GroupByState groups(node_.aggregation);
  RETURN_IF_ERROR(groups.import(chain));
  return groups.snapshot(SnapshotScope::kAll)();
}

Status RunningTotalsOperator::export_rows(size_t, const ExportRowsCallback& visit) {
  Rows results;
  for (const auto& [hash, partition] : stored_[kGroupStore].all()) {
    collect_tagged_records(kResultRecordTag, partition.records, results);
  }
  return node_.codecs[0].decode(results, visit);
}

void RunningTotalsOperator::clear() {
  MiniBatchOperator::clear();
  delta_ = kernel::GroupByState(node_.aggregation);
}

// Processes one micro-batch (round): updates the result of each changed partition, which is the set
// of rows with the same key. If node_.keeps_result_only is set, as for a top-n over append-only
// input, earlier input rows are not stored. The new result is then computed from the previous
// result and the new rows. Result rows can serve as input because they begin with all input
// columns.
Status KeyRecomputeOperator::process_round() {
  // A clause without keys, such as an aggregate without GROUP BY, may have a result even without
  // input. Its only partition (hash 0) is therefore always computed in the first round.
  std::vector<uint64_t> hashes(is_first_round_ && node_.is_global && node_.is_updating ? 1 : 0, 0);
  std::vector<KeyedRecordStore::KeyRecordsList> pending;
  std::map<uint64_t, KeyDelta> large_groups;
  Rows extra_rows;
  std::string unseen;
  for (size_t input = 0; input < pending_.size(); ++input) {
    for (const auto& [hash, rows] : pending.emplace_back(pending_[input].drain())) {
      if (node_.keeps_result_only) {
        hashes.push_back(hash);
        collect_tagged_records('+', rows.records, extra_rows);
        continue;
      }
      KeyDelta changes = split_changes(rows.records);
      if (node_.step.is_auxiliary) {
        add_unseen_rows(hash, changes, unseen);
      }
      if (should_adjust_sums(hash, changes)) {
        large_groups[hash] = std::move(changes);
        continue;
      }
      hashes.push_back(hash);
      RETURN_IF_ERROR(apply_delta(changes, hash, stored_[input]));
      for (size_t other = 0; other < pending_.size(); ++other) {
        // Restart the key's TTL in every input, so that all rows with this key expire together.
        stored_[other].append(hash, {}, current_watermark());
      }
    }
  }
  RETURN_IF_ERROR(retract_results_of(unseen));
  RETURN_IF_ERROR(adjust_groups(large_groups, hashes));
  RETURN_IF_ERROR(recompute(hashes, extra_rows));
  hashes.clear();
  RowDelta removed;
  for (size_t input = 0; input < pending_.size(); ++input) {
    for (const uint64_t hash : expired_keys(input, node_.ttls[input])) {
      if (node_.keeps_result_only) {
        for_each_record(stored_[0].find(hash),
                        [&removed](std::string_view row) { removed.add(row, -1); });
      } else {
        hashes.push_back(hash);
      }
      stored_[input].replace(hash, {}, current_watermark());
    }
  }
  RETURN_IF_ERROR(emit_rows(removed));
  return recompute(hashes, {});
}

void KeyRecomputeOperator::add_unseen_rows(uint64_t hash, KeyDelta& changes,
                                           std::string& unseen) const {
  if (changes.removed.empty()) {
    return;
  }
  RowDelta balance;
  for_each_record(stored_[0].find(hash), [&](std::string_view row) { balance.add(row, 1); });
  for_each_record(changes.added, [&](std::string_view row) { balance.add(row, 1); });
  for_each_record(changes.removed, [&](std::string_view row) { balance.add(row, -1); });
  for (const std::string_view row : balance.rows(true)) {
    Writer(changes.added).bytes(row);
    Writer(unseen).bytes(row);
  }
}

Status KeyRecomputeOperator::retract_results_of(std::string_view records) {
  if (records.empty()) {
    return Status::success();
  }
  Rows rows;
  append_record_views(records, rows);
  RowDelta results;
  RETURN_IF_ERROR(
      for_each_result({rows}, [&](uint64_t, std::string_view row) { results.add(row, -1); }));
  return emit_rows(results);
}

Status KeyRecomputeOperator::recompute(const std::vector<uint64_t>& hashes,
                                       const Rows& extra_rows) {
  if (hashes.empty()) {
    return Status::success();
  }
  std::unordered_map<uint64_t, std::string> results;
  std::vector<Rows> inputs(pending_.size());
  RowDelta difference;
  for (const uint64_t hash : hashes) {
    if (!results.try_emplace(hash).second) {
      continue;
    }
    for (size_t input = 0; input < inputs.size(); ++input) {
      append_record_views(stored_[input].find(hash), inputs[input]);
    }
    for_each_record(stored_.back().find(hash),
                    [&](std::string_view row) { difference.add(row, -1); });
  }
  inputs[0].insert(inputs[0].end(), extra_rows.begin(), extra_rows.end());
  RETURN_IF_ERROR(for_each_result(inputs, [&](uint64_t hash, std::string_view row) {
    Writer(results[hash]).bytes(row);
    difference.add(row, 1);
  }));
  for (const auto& [hash, records] : results) {
    stored_.back().replace(hash, records, current_watermark());
  }
  return emit_rows(difference);
}

Status KeyRecomputeOperator::for_each_result(const std::vector<Rows>& inputs,
                                             const ResultRowVisitor& visit) {
  return run_query(inputs, [&](Batch& rows) {
    std::vector<uint64_t> keys;
    if (node_.result_hash_column) {
      keys = kernel::uint64_column_values(rows, *node_.result_hash_column);
    } else {
      keys = std::vector<uint64_t>(rows.rows());
    }
    return node_.result_codec.encode(
        rows, [&](size_t row, std::string_view bytes) { visit(keys[row], bytes); });
  });
}

// Returns true if the group's sums should be updated incrementally instead of recomputed. An
// incremental update leaves removed rows in memory as garbage. Once garbage would make up a third
// of the group's bytes, the group is recomputed, which frees the garbage. So an incremental update
// never removes a group's last row. The first round (micro-batch) always recomputes.
bool KeyRecomputeOperator::should_adjust_sums(uint64_t hash, const KeyDelta& changes) const {
  if (node_.sum_columns.empty() || is_first_round_) {
    return false;
  }
  const size_t bytes = stored_[0].find(hash).size();
  return bytes >= kIncrementalBytesMin &&
         stored_[0].tombstone_bytes(hash) + changes.removed.size() < bytes / 3;
}

Status KeyRecomputeOperator::adjust_groups(const std::map<uint64_t, KeyDelta>& groups,
                                           std::vector<uint64_t>& hashes_to_recompute) {
  RowDelta input;
  for (const auto& [hash, changes] : groups) {
    for_each_record(changes.added, [&](std::string_view row) { input.add(row, 1); });
    for_each_record(changes.removed, [&](std::string_view row) { input.add(row, -1); });
  }
  std::unordered_map<uint64_t, KeyDelta> results;
  for (const bool are_removed : {false, true}) {
    if (const Rows rows = input.rows(are_removed); !rows.empty()) {
      RETURN_IF_ERROR(for_each_result({rows}, [&](uint64_t hash, std::string_view row) {
        Writer(are_removed ? results[hash].removed : results[hash].added).bytes(row);
      }));
    }
  }
  RowDelta output;
  for (const auto& [hash, changes] : groups) {
    kernel::AggregateDelta change;
    append_record_views(stored_.back().find(hash), change.before);
    append_record_views(results[hash].added, change.added);
    append_record_views(results[hash].removed, change.removed);
    const auto row = kernel::adjust_sums(node_.result_codec, node_.sum_columns, change);
    RETURN_IF_ERROR(row);
    RETURN_IF_ERROR(apply_delta(changes, hash, stored_[0], !row->empty()));
    if (row->empty()) {
      hashes_to_recompute.push_back(hash);
      continue;
    }
    output.add(change.before.front(), -1);
    output.add(*row, 1);
    std::string record;
    Writer(record).bytes(*row);
    stored_.back().replace(hash, record, current_watermark());
  }
  if (groups.empty()) {
    return Status::success();
  }
  return emit_rows(output);
}

Status KeyRecomputeOperator::export_rows(size_t input, const ExportRowsCallback& visit) {
  return export_records(stored_[input], node_.codecs[input], visit);
}

Status UpdatingJoinOperator::process_round() {
  ChangesByKey keys;
  for (const size_t side : {0, 1}) {
    for (const auto& [hash, rows] : pending_[side].drain()) {
      keys[hash].sides[side] = split_changes(rows.records);
    }
  }
  for (const size_t side : {0, 1}) {
    std::vector<uint64_t> idle = expired_keys(side, node_.ttls[side]);
    // Rows of idle keys expire (state TTL). Keep a key that has just got a new row on either side.
    std::erase_if(idle, [&keys](uint64_t hash) {
      const auto key = keys.find(hash);
      return key != keys.end() &&
             !(key->second.sides[0].added + key->second.sides[1].added).empty();
    });
    for (const uint64_t hash : idle) {
      keys[hash].sides[side].removed = stored_[side].find(hash);
    }
  }
  RowDelta difference;
  RETURN_IF_ERROR(add_join_to_delta(keys, false, difference));
  for (const auto& [hash, key] : keys) {
    // apply_delta() restarts the key's TTL even on an unchanged side of the join, so that the key's
    // rows on both sides expire together.
    for (const size_t side : {0, 1}) {
      RETURN_IF_ERROR(apply_delta(key.sides[side], hash, stored_[side]));
    }
  }
  RETURN_IF_ERROR(add_join_to_delta(keys, true, difference));
  return emit_rows(difference);
}

Status UpdatingJoinOperator::add_join_to_delta(const ChangesByKey& keys, bool is_after_change,
                                               RowDelta& difference) {
  std::vector<Rows> inputs(2);
  for (const auto& [hash, key] : keys) {
    for (const size_t side : {0, 1}) {
      const KeyDelta& changes = key.sides[side];
      const bool joins_delta_only = node_.is_linear[side] && !key.has_changed(1 - side);
      const std::string_view changed = is_after_change ? changes.added : changes.removed;
      append_record_views(joins_delta_only ? changed : stored_[side].find(hash), inputs[side]);
    }
  }
  if (inputs[0].empty() && inputs[1].empty()) {
    return Status::success();
  }
  return run_query(inputs, [&](Batch& rows) {
    return node_.result_codec.encode(
        rows, [&](size_t, std::string_view row) { difference.add(row, is_after_change ? 1 : -1); });
  });
}

Status UpdatingJoinOperator::export_rows(size_t input, const ExportRowsCallback& visit) {
  return export_records(stored_[input], node_.codecs[input], visit);
}

// Buffers each input row for the next micro-batch (round), encoded as its length-prefixed key
// followed by the row. For a deletion, only the key is buffered.
Status UpsertOperator::push(size_t, Batch& batch) {
  const std::vector<uint64_t> hashes =
      kernel::uint64_column_values(batch, node_.result_codec.columns());
  const std::vector<bool> are_deleted =
      kernel::bool_column_values(batch, node_.result_codec.columns() + 1);
  std::vector<std::string> keys(batch.rows());
  RETURN_IF_ERROR(kernel::encode_keys(
      batch, node_.keys, [&](size_t row, std::string_view key) { Writer(keys[row]).bytes(key); }));
  return node_.result_codec.encode(batch, [&](size_t row, std::string_view bytes) {
    buffer_row(0, hashes[row], keys[row], are_deleted[row] ? "" : bytes);
  });
}

Status UpsertOperator::process_round() {
  RowDelta difference;
  const auto add_to_difference = [&difference](std::string_view records, int64_t sign) {
    for_each_record(records,
                    [&](std::string_view record) { difference.add(row_after_key(record), sign); });
  };
  for (const auto& [hash, rows] : pending_[0].drain()) {
    std::map<std::string_view, std::string_view> newest;  // records by key
    for (const std::string_view records : {stored_[0].find(hash), std::string_view(rows.records)}) {
      for_each_record(
          records, [&newest](std::string_view record) { newest[Reader(record).bytes()] = record; });
    }
    std::string records;
    for (const auto& [key, record] : newest) {
      if (!row_after_key(record).empty()) {
        Writer(records).bytes(record);
      }
    }
    add_to_difference(stored_[0].find(hash), -1);
    add_to_difference(records, 1);
    stored_[0].replace(hash, records, current_watermark());
  }
  for (const uint64_t hash : expired_keys(0, node_.ttls[0])) {
    add_to_difference(stored_[0].find(hash), -1);
    stored_[0].replace(hash, {}, current_watermark());
  }
  return emit_rows(difference);
}

Status UpsertOperator::export_rows(size_t, const ExportRowsCallback& visit) {
  Rows rows;
  for (const auto& [hash, partition] : stored_[0].all()) {
    for_each_record(partition.records,
                    [&rows](std::string_view record) { rows.push_back(row_after_key(record)); });
  }
  return node_.result_codec.decode(rows, visit);
}

Status ChangelogOperator::push(size_t, Batch& batch) {
  const std::vector<bool> retractions =
      kernel::bool_column_values(batch, node_.result_codec.columns());
  return node_.result_codec.encode(batch, [&](size_t row, std::string_view bytes) {
    buffer_row(0, 0, retractions[row] ? "-" : "+", bytes);
  });
}

Status ChangelogOperator::process_round() {
  RowDelta difference;
  for_each_record(pending_[0].find(0), [&difference](std::string_view record) {
    difference.add(record.substr(1), record.starts_with('-') ? -1 : 1);
  });
  (void)pending_[0].drain();
  if (!node_.sink_key) {
    return emit_rows(difference);
  }
  const Rows removed = difference.rows(true);
  const Rows added = difference.rows(false);
  // `retracted_keys` maps each retracted key to its hash and to the index of its row in `removed`.
  // A new row with such a key is an update. The keys that remain afterwards are deletions.
  std::unordered_map<std::string, std::pair<uint64_t, size_t>> retracted_keys;
  RETURN_IF_ERROR(for_each_key(removed, [&](size_t row, uint64_t hash, const std::string& key) {
    retracted_keys[key] = {hash, row};
    return Status::success();
  }));
  RETURN_IF_ERROR(for_each_key(added, [&](size_t, uint64_t hash, const std::string& key) {
    const std::string_view text = Reader(key).bytes();
    const bool is_update = retracted_keys.erase(key) > 0;
    if (!has_record(stored_[0].find(hash), "", text)) {
      stored_[0].append(hash, key, current_watermark());
    } else if (!is_update) {
      return duplicate_key_error(text);
    }
    return Status::success();
  }));
  Rows deleted;
  for (const auto& [key, location] : retracted_keys) {
    // After an edit, the key may be older than this operator.
    if (has_record(stored_[0].find(location.first), "", Reader(key).bytes())) {
      RETURN_IF_ERROR(apply_delta({{}, key}, location.first, stored_[0]));
    }
    deleted.push_back(removed[location.second]);
  }
  RETURN_IF_ERROR(emit_rows(node_.result_codec, deleted, true));
  return emit_rows(node_.result_codec, added, false);
}

Status ChangelogOperator::for_each_key(const Rows& rows, const RowKeyVisitor& visit) const {
  size_t row = 0;
  return node_.result_codec.decode(rows, [&](Batch& batch) {
    return node_.sink_key->push(batch, [&](Batch& keys) {
      const std::vector<uint64_t> hashes = kernel::hashes(keys, 0);
      auto hash = hashes.begin();
      Status status;
      keys.for_each_text(0, [&](std::string_view key) {
        std::string record;
        Writer(record).bytes(key);
        if (status.ok()) {
          status = visit(row++, *hash++, record);
        }
      });
      return status;
    });
  });
}

}  // namespace quorate::stream
