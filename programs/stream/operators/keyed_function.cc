// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/keyed_function.h"

#include <algorithm>

#include "base/hash.h"

namespace quorate::stream {
namespace {

enum class KeyedRequest : uint8_t { kUpgrade = 0, kProcess = 1, kLoad = 2 };
constexpr uint8_t kMissingKeysResponse = 0;

// Indexes into stored_. Each record of the last two begins with part_prefix().
constexpr size_t kEntriesOfOldReleases = 0;
constexpr size_t kHeads = 1;
constexpr size_t kLaterParts = 2;

std::string part_prefix(std::string_view id, uint32_t number) {
  std::string prefix;
  Writer(prefix).bytes(id);
  Writer(prefix).varint(number);
  return prefix;
}

std::string_view find_part(const KeyedRecordStore& store, std::string_view id, uint32_t number) {
  const std::string prefix = part_prefix(id, number);
  std::string_view found;
  for_each_record(store.find(hash64(id, number)), [&](std::string_view record) {
    if (record.starts_with(prefix)) {
      found = record.substr(prefix.size());
    }
  });
  return found;
}

// Empty `bytes` delete the part.
void put_part(KeyedRecordStore& store, std::string_view id, uint32_t number,
              std::string_view bytes) {
  const uint64_t hash = hash64(id, number);
  const std::string prefix = part_prefix(id, number);
  std::string records;
  for_each_record(store.find(hash), [&](std::string_view record) {
    if (!record.starts_with(prefix)) {
      Writer(records).bytes(record);
    }
  });
  if (!bytes.empty()) {
    Writer(records).varint(prefix.size() + bytes.size());
    records.append(prefix).append(bytes);
  }
  store.replace(hash, records, 0);
}

template <class Texts>
void write_list(const Texts& texts, Writer& writer) {
  writer.u32(static_cast<uint32_t>(texts.size()));
  for (const std::string_view text : texts) {
    writer.u32(static_cast<uint32_t>(text.size()));
  }
  for (const std::string_view text : texts) {
    writer.raw(text);
  }
}

}  // namespace

// The copies of this operator in reader threads have neither rows nor state, and start no process.
Status KeyedFunctionOperator::process_round() {
  if (is_first_round_) {
    rebuild_schedule();
    RETURN_IF_ERROR(upgrade_state());
  }
  const std::string ready = take_ready();
  const auto begin = std::chrono::steady_clock::now();
  Rows records;
  append_record_views(ready, records);
  std::span<const std::string_view> rest(records);
  while (!rest.empty() || (!schedule_.empty() && schedule_.top().first < current_watermark())) {
    const Result<size_t> count = process_some(rest);
    RETURN_IF_ERROR(count);
    rest = rest.subspan(*count);
  }
  if (schedule_.size() > 2 * stored_[kHeads].all().size() + kernel::kBatchRowsMax) {
    rebuild_schedule();
  }
  per_row_time_ = std::chrono::steady_clock::now() - begin;
  return Status::success();
}

Result<size_t> KeyedFunctionOperator::process_some(std::span<const std::string_view> records) {
  size_t count = std::min(records.size(), kernel::kBatchRowsMax);
  Time until = count == records.size() ? current_watermark() : time_of(records[count]);
  const std::vector<uint64_t> due = take_due(until);
  // More timers may be due, and the rows after them must wait.
  while (due.size() == kernel::kBatchRowsMax && count > 0 && time_of(records[count - 1]) >= until) {
    --count;
  }
  const bool is_last = count == records.size() && current_watermark() == kernel::kEndOfTime;
  RETURN_IF_ERROR(call_function(records.first(count), due, until, is_last));
  for (const uint64_t hash : due) {
    const size_t first = expired_ids_.size();
    for (const KeyHead& head : heads_at(hash)) {
      if (!head.has_timer && due_time(head) < until) {
        expired_ids_.emplace_back(head.id);
      }
    }
    for (size_t i = first; i < expired_ids_.size(); ++i) {
      erase_key(expired_ids_[i]);
    }
    schedule(hash);
  }
  return count;
}

Status KeyedFunctionOperator::call_function(std::span<const std::string_view> records,
                                            const std::vector<uint64_t>& due, Time until,
                                            bool is_last) {
  std::vector<std::string_view> due_ids;
  for (const uint64_t hash : due) {
    for (const KeyHead& head : heads_at(hash)) {
      if (head.has_timer && head.time < until) {
        due_ids.push_back(head.id);
      }
    }
  }
  if (records.empty() && due_ids.empty() && expired_ids_.empty()) {
    return Status::success();
  }
  std::string request;
  Writer writer(request);
  writer.u8(static_cast<uint8_t>(KeyedRequest::kProcess));
  writer.u64(static_cast<uint64_t>(until));
  writer.u64(static_cast<uint64_t>(node_.ttls[0]));
  writer.boolean(is_last);
  write_list(std::exchange(expired_ids_, {}), writer);
  write_list(due_ids, writer);
  Rows rows;
  for (const std::string_view record : records) {
    rows.push_back(record.substr(sizeof(Time)));
  }
  const auto write_arguments = [&](Batch& batch) {
    const auto arguments = kernel::encode_arguments(batch, batch.columns() - 1);
    RETURN_IF_ERROR(arguments);
    writer.raw(*arguments);
    return Status::success();
  };
  RETURN_IF_ERROR(node_.codecs[0].decode(rows, write_arguments));
  return exchange(request);
}

Status KeyedFunctionOperator::upgrade_state() {
  if (stored_[kEntriesOfOldReleases].empty()) {
    return Status::success();
  }
  std::string request(1, static_cast<char>(KeyedRequest::kUpgrade));
  std::vector<std::string> entries;
  for (auto& [id, entry] : stored_[kEntriesOfOldReleases].drain()) {
    entries.push_back(std::move(entry.records));
  }
  Writer writer(request);
  write_list(std::exchange(entries, {}), writer);
  return exchange(request);
}

Status KeyedFunctionOperator::exchange(std::string_view request) {
  if (!call_) {
    call_ = node_.function_factory();
  }
  const auto response = call_(request);
  RETURN_IF_ERROR(response);
  Reader reader(*response);
  std::string load_request;
  if (reader.u8() == kMissingKeysResponse) {
    load_request = load_keys(reader);
  } else {
    const uint32_t count = reader.u32();
    (void)reader.raw(sizeof(uint32_t) * count);
    for (uint32_t i = 0; i < count && reader.ok(); ++i) {
      save_key(reader);
    }
  }
  const bool was_load = request.front() == static_cast<char>(KeyedRequest::kLoad);
  if (!reader.ok() || (was_load && !load_request.empty())) {
    return Status(Code::kUnavailable, "cannot decode the state of a Python function");
  }
  if (!load_request.empty()) {
    return exchange(load_request);
  }
  return kernel::decode_results(node_.result_codec, reader.rest(),
                                [this](Batch& rows) { return emit(rows); });
}

std::string KeyedFunctionOperator::load_keys(Reader& missing) const {
  std::string request(1, static_cast<char>(KeyedRequest::kLoad));
  Writer writer(request);
  std::vector<std::string_view> parts;
  for (Reader lengths(missing.raw(sizeof(uint32_t) * missing.u32())); lengths.remaining() > 0;) {
    const KeyHead head = find_head(missing.raw(lengths.u32()));
    writer.u32(head.part_count);
    for (uint32_t number = 0; number < head.part_count; ++number) {
      parts.push_back(number == 0 ? head.first_part
                                  : find_part(stored_[kLaterParts], head.id, number));
    }
  }
  write_list(parts, writer);
  return request;
}

void KeyedFunctionOperator::save_key(Reader& saved) {
  KeyHead head;
  head.id = saved.raw(saved.u32());
  head.has_timer = saved.boolean();
  head.time = static_cast<Time>(saved.u64());
  head.part_count = saved.u32();
  for (uint32_t left = saved.u32(); left > 0 && saved.ok(); --left) {
    const uint32_t number = saved.u32();
    const std::string_view bytes = saved.raw(saved.u32());
    if (number == 0) {
      head.first_part = bytes;
    } else {
      put_part(stored_[kLaterParts], head.id, number, bytes);
    }
  }
  if (head.part_count == 0) {
    return erase_key(std::string(head.id));
  }
  if (due_time(head) < due_time(find_head(head.id))) {
    schedule_.emplace(due_time(head), hash64(head.id));
  }
  std::string record;
  Writer writer(record);
  writer.boolean(head.has_timer);
  writer.u64(static_cast<uint64_t>(head.time));
  writer.varint(head.part_count);
  writer.raw(head.first_part);
  put_part(stored_[kHeads], head.id, 0, record);
}

void KeyedFunctionOperator::erase_key(const std::string& id) {
  for (uint32_t count = find_head(id).part_count; count > 0; --count) {
    put_part(stored_[count == 1 ? kHeads : kLaterParts], id, count - 1, {});
  }
}

std::vector<uint64_t> KeyedFunctionOperator::take_due(Time& until) {
  std::vector<uint64_t> hashes;
  Time first_time = 0;
  while (!schedule_.empty() && schedule_.top().first < until) {
    const auto [time, hash] = schedule_.top();
    if (hashes.size() == kernel::kBatchRowsMax) {
      until = std::max(time, first_time + 1);
      break;
    }
    schedule_.pop();
    if (due_time_at(hash) > time) {
      schedule(hash);
    } else if (hashes.empty() || hashes.back() != hash) {
      if (hashes.empty()) {
        first_time = time;
      }
      hashes.push_back(hash);
    }
  }
  return hashes;
}

void KeyedFunctionOperator::schedule(uint64_t hash) {
  if (const Time time = due_time_at(hash); time != kernel::kEndOfTime) {
    schedule_.emplace(time, hash);
  }
}

void KeyedFunctionOperator::rebuild_schedule() {
  schedule_ = {};
  for (const auto& [hash, heads] : stored_[kHeads].all()) {
    schedule(hash);
  }
}

std::vector<KeyedFunctionOperator::KeyHead> KeyedFunctionOperator::heads_at(uint64_t hash) const {
  std::vector<KeyHead> heads;
  for_each_record(stored_[kHeads].find(hash), [&heads](std::string_view record) {
    Reader reader(record);
    const std::string_view id = reader.bytes();
    (void)reader.varint();
    heads.push_back({id, reader.boolean(), static_cast<Time>(reader.u64()),
                     static_cast<uint32_t>(reader.varint()), reader.rest()});
  });
  return heads;
}

KeyedFunctionOperator::KeyHead KeyedFunctionOperator::find_head(std::string_view id) const {
  const std::vector<KeyHead> heads = heads_at(hash64(id));
  const auto found = std::ranges::find(heads, id, &KeyHead::id);
  return found == heads.end() ? KeyHead() : *found;
}

Time KeyedFunctionOperator::due_time(const KeyHead& head) const {
  if (head.has_timer) {
    return head.time;
  }
  return head.part_count == 0 || node_.ttls[0] == 0 ? kernel::kEndOfTime
                                                    : head.time + node_.ttls[0];
}

Time KeyedFunctionOperator::due_time_at(uint64_t hash) const {
  Time time = kernel::kEndOfTime;
  for (const KeyHead& head : heads_at(hash)) {
    time = std::min(time, due_time(head));
  }
  return time;
}

}  // namespace quorate::stream
