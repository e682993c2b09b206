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

// Indexes into kept_, the stored state of a RunningTotalsOperator. kept_[kGroups] has two records
// per group: the last result (prefix kResultMark) and the aggregate state (prefix kStateMark).
constexpr size_t kGroups = 0;
// kept_[kValues] has the values that DISTINCT aggregates have seen. Each record consists of the
// hash of the group, the index of the function, and the group's key with the value.
constexpr size_t kValues = 1;
constexpr char kResultMark = 'r';
constexpr char kStateMark = 's';
constexpr SavedState::Key kFreshGroups = {2, 0};
// A round (micro-batch) starts early once this many groups have new rows. This keeps the hash table
// of these groups from growing much larger than the CPU caches.
constexpr size_t kFreshGroupsMax = 262'144;
// A group's sums can be updated incrementally, with one query over the added rows and one over the
// removed rows. That is done only if the group's stored rows have at least this size. For a smaller
// group, a single query over all its rows is faster.
constexpr size_t kAdjustedBytesMin = 65'536;

void add_marked(char mark, std::string_view bytes, std::string& records) {
  Writer(records).varint(1 + bytes.size());
  records.append(1, mark).append(bytes);
}

void list_marked(char mark, std::string_view records, std::vector<std::string_view>& list) {
  each_record(records, [&](std::string_view record) {
    if (record.starts_with(mark)) {
      list.push_back(record.substr(1));
    }
  });
}

bool has_record(std::string_view records, std::string_view head, std::string_view rest) {
  bool found = false;
  each_record(records, [&](std::string_view record) {
    found |= record.starts_with(head) && record.substr(head.size()) == rest;
  });
  return found;
}

// Returns the row of an UpsertOperator record, which consists of a length-prefixed key and the row.
std::string_view behind_key(std::string_view record) {
  Reader reader(record);
  (void)reader.bytes();
  return reader.rest();
}

Status show_records(const KeyedRecordStore& kept, const kernel::RowCodec& format,
                    const Operator::ShowRows& visit) {
  std::vector<std::string_view> rows;
  for (const auto& [hash, partition] : kept.all()) {
    list_records(partition.records, rows);
  }
  return format.decode(rows, visit);
}

}  // namespace

Status RunningTotalsOperator::push(size_t, Batch& batch) {
  sample_.choose(batch.rows(), [&](size_t row) {
    if (std::string key = kernel::key_of(*node_.aggregation, batch, row); !key.empty()) {
      note_key(std::move(key));
    }
  });
  arrived_ += batch.rows();
  return fresh_.push(batch);
}

bool RunningTotalsOperator::is_full() const { return fresh_.groups() >= kFreshGroupsMax; }

Status RunningTotalsOperator::round() {
  if (arrived_ > 0 || (node_.is_one_group && kept_[kGroups].empty())) {
    Status status;
    kernel::GroupByState fresh =
        std::exchange(fresh_, kernel::GroupByState(node_.aggregation, fresh_.groups()));
    RETURN_IF_ERROR(fresh.drain(
        [&](size_t function, const Batch& rows) { return new_values(function, rows, status); },
        [this](Batch& states) { return add(states); }));
    RETURN_IF_ERROR(status);
  }
  return expire();
}

// Records the values of a DISTINCT aggregate, and returns the rows whose value is new for its
// group.
std::vector<uint32_t> RunningTotalsOperator::new_values(size_t function, const Batch& values,
                                                        Status& status) {
  std::vector<size_t> columns(values.columns());
  std::iota(columns.begin(), columns.end(), 0);
  const std::vector<uint64_t> groups = kernel::hashes_of_first(values, node_.keys.size());
  const std::vector<uint64_t> hashes = kernel::hashes_of_first(values, columns.size());
  kept_[kValues].prefetch(hashes);
  std::vector<uint32_t> rows;
  const Status encoded =
      kernel::encode_keys(values, columns, [&](size_t row, std::string_view key) {
        std::string head;
        Writer(head).u64(groups[row]);
        Writer(head).varint(function);
        if (!has_record(kept_[kValues].find(hashes[row]), head, key)) {
          std::string record;
          Writer(record).bytes(head.append(key));
          kept_[kValues].append(hashes[row], record, now());
          rows.push_back(static_cast<uint32_t>(row));
        }
      });
  if (status.ok()) {
    status = encoded;
  }
  return rows;
}

// `states` holds the partial aggregates of newly arrived rows, by group. Merges them into the
// stored aggregates, and emits the results that have changed.
Status RunningTotalsOperator::add(Batch& states) {
  const std::vector<uint64_t> keys = kernel::hashes_of_first(states, node_.keys.size());
  kept_[kGroups].prefetch(keys);
  HashIndex index;
  size_t count = 0;
  Rows old;
  for (const uint64_t hash : keys) {
    if (index.insert(hash, count) == count) {
      GroupBucket& group = groups_[count++];
      group.hash = hash;
      group.before = kept_[kGroups].find(hash);
      group.after.clear();
      list_marked(kStateMark, group.before, old);
    }
  }
  const std::span groups(groups_.data(), count);
  const auto note = [&](char mark, Batch& rows) {
    const std::vector<uint64_t> hashes = kernel::hashes_of_first(rows, node_.keys.size());
    std::vector<uint32_t> changed;
    Status status = node_.formats[mark == kResultMark ? 0 : 1].encode(
        rows, [&](size_t row, std::string_view bytes) {
          GroupBucket& group = groups[index.find(hashes[row])];
          add_marked(mark, bytes, group.after);
          if (mark == kResultMark && !has_record(group.before, {&mark, 1}, bytes)) {
            changed.push_back(static_cast<uint32_t>(row));
          }
        });
    RETURN_IF_ERROR(status);
    kernel::pick(rows, std::move(changed), [&](Batch& some) {
      status = kernel::with_flag(some, false, [this](Batch& result) { return emit(result); });
    });
    return status;
  };
  const auto old_then_new = [&](const kernel::BatchVisitor& visit) {
    RETURN_IF_ERROR(node_.formats[1].decode(old, visit));
    return visit(states);
  };
  RETURN_IF_ERROR(kernel::merge_states(
      *node_.aggregation, old_then_new, [&](Batch& rows) { return note(kResultMark, rows); },
      [&](Batch& rows) { return note(kStateMark, rows); }));
  // Retract the previous results of the changed groups. With upserts that is unnecessary, because
  // the new result overwrites the row with the same key.
  old.clear();
  for (const GroupBucket& group : groups.first(node_.gives_upserts ? 0 : count)) {
    each_record(group.before, [&](std::string_view record) {
      if (record.starts_with(kResultMark) && !has_record(group.after, "", record)) {
        old.push_back(record.substr(1));
      }
    });
  }
  RETURN_IF_ERROR(give(node_.formats[0], old, true));
  for (const GroupBucket& group : groups) {
    kept_[kGroups].replace(group.hash, group.after, now());
  }
  return Status::success();
}

Status RunningTotalsOperator::expire() {
  const std::vector<uint64_t> hashes = expired(kGroups, node_.ttls[0]);
  if (hashes.empty()) {
    return Status::success();
  }
  Rows results;
  for (const uint64_t hash : hashes) {
    list_marked(kResultMark, kept_[kGroups].find(hash), results);
  }
  RETURN_IF_ERROR(give(node_.formats[0], results, true));
  for (const uint64_t hash : hashes) {
    kept_[kGroups].replace(hash, {}, now());
  }
  // Also drop the DISTINCT values of the expired groups.
  std::vector<std::pair<uint64_t, std::string>> orphans;
  for (const auto& [hash, values] : kept_[kValues].all()) {
    each_record(values.records, [&, key = hash](std::string_view record) {
      if (kept_[kGroups].find(Reader(record).u64()).empty()) {
        Writer(orphans.emplace_back(key, "").second).bytes(record);
      }
    });
  }
  for (auto& [hash, record] : orphans) {
    RETURN_IF_ERROR(apply({{}, std::move(record)}, hash, kept_[kValues]));
  }
  return Status::success();
}

Result<SavedState> RunningTotalsOperator::save(SnapshotScope scope) {
  auto state = MiniBatchOperator::save(scope);
  if (state.ok() && arrived_ > 0) {
    state->sections[kFreshGroups] = fresh_.snapshot(scope);
  }
  return state;
}

Status RunningTotalsOperator::restore(const RestoredState& state) {
  if (const auto fresh = state.sections.find(kFreshGroups); fresh != state.sections.end()) {
    RETURN_IF_ERROR(fresh_.import(fresh->second));
    ++arrived_;
  }
  return MiniBatchOperator::restore(state);
}

Result<std::string> RunningTotalsOperator::join_pieces(const SavedState::Key& section,
                                                       const kernel::SnapshotChain& pieces) const {
  if (section != kFreshGroups) {
    return MiniBatchOperator::join_pieces(section, pieces);
  }
  kernel::GroupByState groups(node_.aggregation);
  RETURN_IF_ERROR(groups.import(pieces));
  return groups.snapshot(SnapshotScope::kAll)();
}

Status RunningTotalsOperator::show(size_t, const ShowRows& visit) {
  Rows results;
  for (const auto& [hash, partition] : kept_[kGroups].all()) {
    list_marked(kResultMark, partition.records, results);
  }
  return node_.formats[0].decode(results, visit);
}

void RunningTotalsOperator::clear() {
  MiniBatchOperator::clear();
  fresh_ = kernel::GroupByState(node_.aggregation);
}

// Processes one micro-batch (round): updates the result of each changed partition, which is the set
// of rows with the same key. If node_.keeps_result_only is set, as for a top-n over append-only
// input, earlier input rows are not stored. The new result is then computed from the previous
// result and the new rows. Result rows can serve as input because they begin with all input
// columns.
Status KeyRecomputeOperator::round() {
  // A clause without keys, such as an aggregate without GROUP BY, may have a result even without
  // input. Its only partition (hash 0) is therefore always computed in the first round.
  std::vector<uint64_t> hashes(is_first_ && node_.is_one_group && node_.is_updating ? 1 : 0, 0);
  std::vector<KeyedRecordStore::List> waiting;
  std::map<uint64_t, KeyDelta> large;
  Rows further;
  for (size_t input = 0; input < waiting_.size(); ++input) {
    for (const auto& [hash, rows] : waiting.emplace_back(waiting_[input].drain())) {
      if (node_.keeps_result_only) {
        hashes.push_back(hash);
        list_marked('+', rows.records, further);
        continue;
      }
      KeyDelta changes = changes_in(rows.records);
      if (should_adjust(hash, changes)) {
        large[hash] = std::move(changes);
        continue;
      }
      hashes.push_back(hash);
      RETURN_IF_ERROR(apply(changes, hash, kept_[input]));
      for (size_t other = 0; other < waiting_.size(); ++other) {
        // Restart the key's TTL in every input, so that all rows with this key expire together.
        kept_[other].append(hash, {}, now());
      }
    }
  }
  RETURN_IF_ERROR(adjust(large, hashes));
  RETURN_IF_ERROR(compute(hashes, further));
  hashes.clear();
  RowDelta gone;
  for (size_t input = 0; input < waiting_.size(); ++input) {
    for (const uint64_t hash : expired(input, node_.ttls[input])) {
      if (node_.keeps_result_only) {
        each_record(kept_[0].find(hash), [&gone](std::string_view row) { gone.add(row, -1); });
      } else {
        hashes.push_back(hash);
      }
      kept_[input].replace(hash, {}, now());
    }
  }
  RETURN_IF_ERROR(give(gone));
  return compute(hashes, {});
}

Status KeyRecomputeOperator::compute(const std::vector<uint64_t>& hashes, const Rows& further) {
  if (hashes.empty()) {
    return Status::success();
  }
  std::unordered_map<uint64_t, std::string> results;
  std::vector<Rows> inputs(waiting_.size());
  RowDelta difference;
  for (const uint64_t hash : hashes) {
    if (!results.try_emplace(hash).second) {
      continue;
    }
    for (size_t input = 0; input < inputs.size(); ++input) {
      list_records(kept_[input].find(hash), inputs[input]);
    }
    each_record(kept_.back().find(hash), [&](std::string_view row) { difference.add(row, -1); });
  }
  inputs[0].insert(inputs[0].end(), further.begin(), further.end());
  RETURN_IF_ERROR(each_result(inputs, [&](uint64_t hash, std::string_view row) {
    Writer(results[hash]).bytes(row);
    difference.add(row, 1);
  }));
  for (const auto& [hash, records] : results) {
    kept_.back().replace(hash, records, now());
  }
  return give(difference);
}

Status KeyRecomputeOperator::each_result(const std::vector<Rows>& inputs, const EachResult& visit) {
  return run(inputs, [&](Batch& rows) {
    std::vector<uint64_t> keys;
    if (node_.result_key) {
      keys = kernel::numbers_in(rows, *node_.result_key);
    } else {
      keys = std::vector<uint64_t>(rows.rows());
    }
    return node_.result.encode(
        rows, [&](size_t row, std::string_view bytes) { visit(keys[row], bytes); });
  });
}

// Returns true if the group's sums should be updated incrementally instead of recomputed. An
// incremental update leaves removed rows in memory as garbage. Once garbage would make up a third
// of the group's bytes, the group is recomputed, which frees the garbage. So an incremental update
// never removes a group's last row. The first round (micro-batch) always recomputes.
bool KeyRecomputeOperator::should_adjust(uint64_t hash, const KeyDelta& changes) const {
  if (node_.sums.empty() || is_first_) {
    return false;
  }
  const size_t bytes = kept_[0].find(hash).size();
  return bytes >= kAdjustedBytesMin &&
         kept_[0].garbage_bytes(hash) + changes.removed.size() < bytes / 3;
}

Status KeyRecomputeOperator::adjust(const std::map<uint64_t, KeyDelta>& groups,
                                    std::vector<uint64_t>& stale) {
  RowDelta input;
  for (const auto& [hash, changes] : groups) {
    each_record(changes.added, [&](std::string_view row) { input.add(row, 1); });
    each_record(changes.removed, [&](std::string_view row) { input.add(row, -1); });
  }
  std::unordered_map<uint64_t, KeyDelta> results;
  for (const bool are_removed : {false, true}) {
    if (const Rows rows = input.rows(are_removed); !rows.empty()) {
      RETURN_IF_ERROR(each_result({rows}, [&](uint64_t hash, std::string_view row) {
        Writer(are_removed ? results[hash].removed : results[hash].added).bytes(row);
      }));
    }
  }
  RowDelta output;
  for (const auto& [hash, changes] : groups) {
    kernel::AggregateDelta change;
    list_records(kept_.back().find(hash), change.before);
    list_records(results[hash].added, change.added);
    list_records(results[hash].removed, change.removed);
    const auto row = kernel::adjust_sums(node_.result, node_.sums, change);
    RETURN_IF_ERROR(row);
    RETURN_IF_ERROR(apply(changes, hash, kept_[0], !row->empty()));
    if (row->empty()) {
      stale.push_back(hash);
      continue;
    }
    output.add(change.before.front(), -1);
    output.add(*row, 1);
    std::string record;
    Writer(record).bytes(*row);
    kept_.back().replace(hash, record, now());
  }
  if (groups.empty()) {
    return Status::success();
  }
  return give(output);
}

Status KeyRecomputeOperator::show(size_t input, const ShowRows& visit) {
  return show_records(kept_[input], node_.formats[input], visit);
}

Status UpdatingJoinOperator::round() {
  Keys keys;
  for (const size_t side : {0, 1}) {
    for (const auto& [hash, rows] : waiting_[side].drain()) {
      keys[hash].sides[side] = changes_in(rows.records);
    }
  }
  for (const size_t side : {0, 1}) {
    std::vector<uint64_t> idle = expired(side, node_.ttls[side]);
    // Rows of idle keys expire (state TTL). Keep a key that has just got a new row on either side.
    std::erase_if(idle, [&keys](uint64_t hash) {
      const auto key = keys.find(hash);
      return key != keys.end() &&
             !(key->second.sides[0].added + key->second.sides[1].added).empty();
    });
    for (const uint64_t hash : idle) {
      keys[hash].sides[side].removed = kept_[side].find(hash);
    }
  }
  RowDelta difference;
  RETURN_IF_ERROR(add_join(keys, false, difference));
  for (const auto& [hash, key] : keys) {
    // apply() restarts the key's TTL even on an unchanged side of the join, so that the key's rows
    // on both sides expire together.
    for (const size_t side : {0, 1}) {
      RETURN_IF_ERROR(apply(key.sides[side], hash, kept_[side]));
    }
  }
  RETURN_IF_ERROR(add_join(keys, true, difference));
  return give(difference);
}

Status UpdatingJoinOperator::add_join(const Keys& keys, bool is_after, RowDelta& difference) {
  std::vector<Rows> inputs(2);
  for (const auto& [hash, key] : keys) {
    for (const size_t side : {0, 1}) {
      const KeyDelta& changes = key.sides[side];
      const bool is_alone = node_.is_linear[side] && !key.has_changed(1 - side);
      const std::string_view changed = is_after ? changes.added : changes.removed;
      list_records(is_alone ? changed : kept_[side].find(hash), inputs[side]);
    }
  }
  if (inputs[0].empty() && inputs[1].empty()) {
    return Status::success();
  }
  return run(inputs, [&](Batch& rows) {
    return node_.result.encode(
        rows, [&](size_t, std::string_view row) { difference.add(row, is_after ? 1 : -1); });
  });
}

Status UpdatingJoinOperator::show(size_t input, const ShowRows& visit) {
  return show_records(kept_[input], node_.formats[input], visit);
}

// Buffers each input row for the next micro-batch (round), encoded as its length-prefixed key
// followed by the row. For a deletion, only the key is buffered.
Status UpsertOperator::push(size_t, Batch& batch) {
  const std::vector<uint64_t> hashes = kernel::numbers_in(batch, node_.result.columns());
  const std::vector<bool> are_deleted = kernel::flags_in(batch, node_.result.columns() + 1);
  std::vector<std::string> keys(batch.rows());
  RETURN_IF_ERROR(kernel::encode_keys(
      batch, node_.keys, [&](size_t row, std::string_view key) { Writer(keys[row]).bytes(key); }));
  return node_.result.encode(batch, [&](size_t row, std::string_view bytes) {
    wait(0, hashes[row], keys[row], are_deleted[row] ? "" : bytes);
  });
}

Status UpsertOperator::round() {
  RowDelta difference;
  const auto count = [&difference](std::string_view records, int64_t sign) {
    each_record(records,
                [&](std::string_view record) { difference.add(behind_key(record), sign); });
  };
  for (const auto& [hash, rows] : waiting_[0].drain()) {
    std::map<std::string_view, std::string_view> newest;  // records by key
    for (const std::string_view records : {kept_[0].find(hash), std::string_view(rows.records)}) {
      each_record(records,
                  [&newest](std::string_view record) { newest[Reader(record).bytes()] = record; });
    }
    std::string records;
    for (const auto& [key, record] : newest) {
      if (!behind_key(record).empty()) {
        Writer(records).bytes(record);
      }
    }
    count(kept_[0].find(hash), -1);
    count(records, 1);
    kept_[0].replace(hash, records, now());
  }
  for (const uint64_t hash : expired(0, node_.ttls[0])) {
    count(kept_[0].find(hash), -1);
    kept_[0].replace(hash, {}, now());
  }
  return give(difference);
}

Status UpsertOperator::show(size_t, const ShowRows& visit) {
  Rows rows;
  for (const auto& [hash, partition] : kept_[0].all()) {
    each_record(partition.records,
                [&rows](std::string_view record) { rows.push_back(behind_key(record)); });
  }
  return node_.result.decode(rows, visit);
}

Status ChangelogOperator::push(size_t, Batch& batch) {
  const std::vector<bool> are_taken_back = kernel::flags_in(batch, node_.result.columns());
  return node_.result.encode(batch, [&](size_t row, std::string_view bytes) {
    wait(0, 0, are_taken_back[row] ? "-" : "+", bytes);
  });
}

Status ChangelogOperator::round() {
  RowDelta difference;
  each_record(waiting_[0].find(0), [&difference](std::string_view record) {
    difference.add(record.substr(1), record.starts_with('-') ? -1 : 1);
  });
  (void)waiting_[0].drain();
  if (!node_.sink_key) {
    return give(difference);
  }
  const Rows gone = difference.rows(true);
  const Rows added = difference.rows(false);
  // `freed` maps each retracted key to its hash and to the index of its row in `gone`. A new row
  // with such a key is an update. The keys that remain afterwards are deletions.
  std::unordered_map<std::string, std::pair<uint64_t, size_t>> freed;
  RETURN_IF_ERROR(each_key(gone, [&](size_t row, uint64_t hash, const std::string& key) {
    freed[key] = {hash, row};
    return Status::success();
  }));
  RETURN_IF_ERROR(each_key(added, [&](size_t, uint64_t hash, const std::string& key) {
    const std::string_view text = Reader(key).bytes();
    if (freed.erase(key) > 0) {
      return Status::success();
    }
    if (has_record(kept_[0].find(hash), "", text)) {
      return duplicate_key(text);
    }
    kept_[0].append(hash, key, now());
    return Status::success();
  }));
  Rows deleted;
  for (const auto& [key, place] : freed) {
    RETURN_IF_ERROR(apply({{}, key}, place.first, kept_[0]));
    deleted.push_back(gone[place.second]);
  }
  RETURN_IF_ERROR(give(node_.result, deleted, true));
  return give(node_.result, added, false);
}

Status ChangelogOperator::each_key(const Rows& rows, const EachKey& visit) const {
  size_t row = 0;
  return node_.result.decode(rows, [&](Batch& batch) {
    return node_.sink_key->push(batch, [&](Batch& keys) {
      const std::vector<uint64_t> hashes = kernel::hashes(keys, 0);
      auto hash = hashes.begin();
      Status status;
      keys.each_text(0, [&](std::string_view key) {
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
