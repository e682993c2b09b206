// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/keyed_function.h"

#include "base/assert.h"

namespace quorate::stream {
namespace {

enum class KeyedRequest : uint8_t { kRestore = 0, kProcess = 1 };

}  // namespace

Status KeyedFunctionOperator::process_round() {
  std::string ready;
  if (current_watermark() > output_watermark_) {
    for (const auto& [hash, rows] : pending_[0].drain()) {
      ASSERT(hash == 0, "the rows of all keys are sorted together");
      ready = take_ready(hash, rows.records);
    }
  }
  // The copies of this operator in reader threads have neither rows nor state, and start no
  // process.
  if (!call_ && !(ready.empty() && stored_[0].empty())) {
    RETURN_IF_ERROR(start());
  }
  const auto begin = std::chrono::steady_clock::now();
  Rows rows;
  append_row_views(ready, rows);
  size_t rows_left = rows.size();
  const auto process_batch = [&](Batch& batch) {
    rows_left -= batch.rows();
    const auto arguments = kernel::encode_arguments(batch, batch.columns() - 1);
    RETURN_IF_ERROR(arguments);
    return process(*arguments, rows_left == 0 ? current_watermark() : batch.times(0).back());
  };
  RETURN_IF_ERROR(node_.codecs[0].decode(rows, process_batch));
  if (next_timer_at_ < current_watermark()) {
    RETURN_IF_ERROR(process({}, current_watermark()));
  }
  per_row_time_ = std::chrono::steady_clock::now() - begin;
  return Status::success();
}

Status KeyedFunctionOperator::start() {
  call_ = node_.function_factory();
  std::string request;
  Writer writer(request);
  writer.u8(static_cast<uint8_t>(KeyedRequest::kRestore));
  for (const auto& [id, entry] : stored_[0].all()) {
    writer.u64(id);
    writer.u32(static_cast<uint32_t>(entry.records.size()));
    writer.raw(entry.records);
  }
  RETURN_IF_ERROR(send_request(request));
  // The response cannot tell when keys expire, because only the next request has the TTL.
  next_timer_at_ = kernel::kBeginOfTime;
  return Status::success();
}

Status KeyedFunctionOperator::process(std::string_view arguments, Time until) {
  std::string request;
  Writer writer(request);
  writer.u8(static_cast<uint8_t>(KeyedRequest::kProcess));
  writer.u64(static_cast<uint64_t>(until));
  writer.u64(static_cast<uint64_t>(node_.ttls[0]));
  writer.raw(arguments);
  return send_request(request);
}

Status KeyedFunctionOperator::send_request(std::string_view request) {
  const auto response = call_(request);
  RETURN_IF_ERROR(response);
  Reader reader(*response);
  next_timer_at_ = static_cast<Time>(reader.u64());
  for (uint32_t left = reader.u32(); left > 0 && reader.ok(); --left) {
    const uint64_t id = reader.u64();
    stored_[0].replace(id, reader.raw(reader.u32()), current_watermark());
  }
  if (!reader.ok()) {
    return Status(Code::kUnavailable, "cannot decode the state of a Python function");
  }
  return kernel::decode_results(node_.result_codec, reader.rest(),
                                [this](Batch& rows) { return emit(rows); });
}

}  // namespace quorate::stream
