// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/operator.h"

#include <algorithm>

#include "base/format.h"

namespace quorate::stream {
namespace {

// A job reports its load per operator and per key. These reports are stored in the Raft log, so the
// keys and names in them are truncated to this length.
constexpr size_t kTextBytesMax = 200;

}  // namespace

std::string truncated(std::string text) {
  if (text.size() > kTextBytesMax) {
    size_t end = kTextBytesMax;
    while ((static_cast<unsigned char>(text[end]) & 0xC0) == 0x80) {
      --end;
    }
    text.resize(end);
  }
  return text;
}

void HotKeyCounter::add(const std::string& key, uint64_t rows) {
  total_ += rows;
  if (const auto found = rows_by_key_.find(key); found != rows_by_key_.end()) {
    found->second += rows;
  } else if (rows_by_key_.size() < kKeysMax) {
    rows_by_key_.emplace(key, rows);
  }
}

void HotKeyCounter::add(const HotKeyCounter& other) {
  uint64_t counted = 0;
  for (const auto& [key, rows] : other.rows_by_key_) {
    add(key, rows);
    counted += rows;
  }
  // Rows are counted per key for at most kKeysMax keys. The rows of any further keys appear only in
  // `other`'s total, so add them to this total.
  total_ += other.total_ - counted;
}

HotKeyCounter::HotKey HotKeyCounter::hottest() const {
  if (total_ < kSampledRowsMin) {
    return {};
  }
  const auto hottest = std::max_element(
      rows_by_key_.begin(), rows_by_key_.end(),
      [](const auto& left, const auto& right) { return left.second < right.second; });
  return {hottest->first, hottest->second * 100 / total_};
}

Status Operator::advance_watermark(size_t input, Time time) {
  input_watermarks_[input] = std::max(input_watermarks_[input], time);
  const Time min_watermark = *std::ranges::min_element(input_watermarks_);
  if (min_watermark <= current_watermark_) {
    return Status::success();
  }
  current_watermark_ = min_watermark;
  return run_timed([this] {
    RETURN_IF_ERROR(on_watermark(current_watermark_));
    return emit_watermark(output_watermark());
  });
}

Status Operator::emit_pending_output() {
  return run_timed([this] {
    RETURN_IF_ERROR(on_emit_pending_output());
    return emit_watermark(current_watermark_);
  });
}

Status Operator::emit_watermark(Time time) {
  const auto begin = std::chrono::steady_clock::now();
  for (const auto& [next, input] : downstream_) {
    if (!has_pending_output()) {
      RETURN_IF_ERROR(next->advance_watermark(input, time));
    }
  }
  stats_.time -= std::chrono::steady_clock::now() - begin;
  return Status::success();
}

Status Operator::emit_window_end(Time end) {
  const auto begin = std::chrono::steady_clock::now();
  for (const auto& [next, input] : downstream_) {
    RETURN_IF_ERROR(next->run_timed([&, op = next] { return op->end_window(end); }));
  }
  stats_.time -= std::chrono::steady_clock::now() - begin;
  return Status::success();
}

void Operator::save_watermarks(Writer& writer) const {
  for (const Time time : input_watermarks_) {
    writer.u64(static_cast<uint64_t>(time));
  }
  writer.u64(static_cast<uint64_t>(current_watermark_));
  writer.varint(late_rows_);
  writer.varint(null_time_rows_);
}

void Operator::restore_watermarks(Reader& reader) {
  for (Time& time : input_watermarks_) {
    time = std::max(time, static_cast<Time>(reader.u64()));
  }
  current_watermark_ = std::max(current_watermark_, static_cast<Time>(reader.u64()));
  late_rows_ += reader.varint();
  null_time_rows_ += reader.varint();
}

Status Operator::receive(size_t input, Batch& batch, bool is_late) {
  stats_.rows += batch.rows();
  is_input_late_ = is_late;
  Status status = run_timed([&] { return push(input, batch); });
  is_input_late_ = false;
  return status;
}

Status Operator::emit(Batch& batch) {
  const auto begin = std::chrono::steady_clock::now();
  for (const auto& [next, input] : downstream_) {
    RETURN_IF_ERROR(next->receive(input, batch, is_input_late_));
  }
  // This operator's busy time is being measured around this call (see run_timed()). Subtract the
  // time that the downstream operators took.
  stats_.time -= std::chrono::steady_clock::now() - begin;
  return Status::success();
}

Status duplicate_key_error(std::string_view key) {
  return Status(Code::kInvalidArgument,
                str_format("two rows of the result have the key '{}'. Give the table a PRIMARY KEY "
                           "that is unique for each row",
                           truncated(std::string(key))));
}

size_t bytes_of(const std::vector<kernel::RowBuffer>& inputs) {
  size_t bytes = 0;
  for (const kernel::RowBuffer& rows : inputs) {
    bytes += rows.bytes();
  }
  return bytes;
}

Result<std::string> compact_row_snapshots(const kernel::WindowQuery& query, size_t input,
                                          const kernel::SnapshotChain& chain) {
  std::vector<kernel::RowBuffer> rows = query.make_inputs();
  if (input >= rows.size()) {
    return Status(Code::kCorrupted, "the state of a query is damaged");
  }
  RETURN_IF_ERROR(rows[input].import(chain));
  const auto snapshot = rows[input].snapshot(SnapshotScope::kAll);
  RETURN_IF_ERROR(snapshot);
  return (*snapshot)();
}

}  // namespace quorate::stream
