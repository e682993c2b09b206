// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/live_output_reader.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "programs/worker/psk_stream.h"

namespace quorate::worker {
namespace {

constexpr size_t kFrameHeaderBytes = 5;
constexpr Duration kOutputIdleTimeout = Duration::seconds(3);
constexpr std::string_view kTruncationPrefix = "\n[... ";
constexpr std::string_view kTruncationSuffix = " bytes left out ...]\n";

// Finds the marker "[... N bytes left out ...]" that replaces the middle of a long output. The task
// may have printed similar lines itself. For the real marker, N plus the size of the text around
// the marker equals `size`, the size of the original output. If the output was truncated twice, no
// marker passes this check, and the first marker is returned.
std::string_view find_truncation_marker(std::string_view stored_output, uint64_t size) {
  std::string_view first;
  for (size_t at = stored_output.find(kTruncationPrefix); at < stored_output.size();
       at = stored_output.find(kTruncationPrefix, at + 1)) {
    const size_t number_offset = at + kTruncationPrefix.size();
    const size_t end = stored_output.find(kTruncationSuffix, number_offset);
    uint64_t missing = 0;
    if (end < stored_output.size() &&
        parse_whole_number(stored_output.substr(number_offset, end - number_offset), missing)) {
      const std::string_view line = stored_output.substr(at, end + kTruncationSuffix.size() - at);
      if (stored_output.size() - line.size() + missing == size) {
        return line;
      }
      if (first.empty()) {
        first = line;
      }
    }
  }
  return first;
}

}  // namespace

RemainingOutput remaining_output(std::string_view stored_output, uint64_t size, uint64_t from) {
  std::string_view marker;
  if (stored_output.size() != size) {
    marker = find_truncation_marker(stored_output, size);
  }
  if (marker.empty()) {
    return {std::string(stored_output.substr(std::min<uint64_t>(from, stored_output.size())))};
  }
  const std::string_view head =
      stored_output.substr(0, static_cast<size_t>(marker.data() - stored_output.data()));
  std::string_view tail = stored_output.substr(head.size() + marker.size());
  const uint64_t tail_begin = size - std::min<uint64_t>(size, tail.size());
  RemainingOutput rest = {std::string(head.substr(std::min<uint64_t>(from, head.size())))};
  from = std::max<uint64_t>(from, head.size());
  if (from < tail_begin) {
    rest.missing_bytes = tail_begin - from;
    rest.text.append(kTruncationPrefix)
        .append(std::to_string(rest.missing_bytes))
        .append(kTruncationSuffix);
  } else {
    tail.remove_prefix(std::min<uint64_t>(from - tail_begin, tail.size()));
  }
  rest.text += tail;
  return rest;
}

void OutputDemuxer::feed(std::string_view bytes, const runner::OnOutput& on_output) {
  while (!bytes.empty()) {
    if (frame_bytes_left_ > 0) {
      const std::string_view part =
          bytes.substr(0, std::min<uint64_t>(frame_bytes_left_, bytes.size()));
      on_output(stream_, part);
      frame_bytes_left_ -= part.size();
      bytes.remove_prefix(part.size());
      continue;
    }
    const size_t missing = std::min(kFrameHeaderBytes - header_.size(), bytes.size());
    header_.append(bytes.substr(0, missing));
    bytes.remove_prefix(missing);
    if (header_.size() == kFrameHeaderBytes) {
      stream_ =
          header_[0] == '\2' ? runner::StdStreamKind::kStderr : runner::StdStreamKind::kStdout;
      for (size_t at = kFrameHeaderBytes; at > 1; --at) {
        frame_bytes_left_ = (frame_bytes_left_ << 8U) | static_cast<uint8_t>(header_[at - 1]);
      }
      header_.clear();
    }
  }
}

LiveOutputReader::ReadStatus LiveOutputReader::read(const std::string& address,
                                                    const std::string& attempt) {
  if (attempt != attempt_) {
    attempt_ = attempt;
    position_ = delivered_bytes_ = 0;
    demuxer_ = {};
  }
  const Result<PskStream> worker =
      PskStream::connect(address, run_number_of(attempt), secret_key_, kOutputIdleTimeout);
  // kNotFound means that the worker is up but does not know the run's key. It forgets the key when
  // it removes the run's output.
  if (!worker.ok()) {
    if (worker.status().code() == Code::kNotFound) {
      return ReadStatus::kNoOutput;
    }
    return ReadStatus::kUnreachable;
  }
  if (!worker->send(str_format("output {} {}", attempt, position_))) {
    return ReadStatus::kTimedOut;
  }
  const Result<std::string> response = worker->receive();
  if (!response.ok() || *response != "ok") {
    if (!response.ok()) {
      return ReadStatus::kTimedOut;
    }
    return ReadStatus::kNoOutput;
  }
  while (true) {
    const Result<std::string> chunk = worker->receive();
    if (!chunk.ok()) {
      return ReadStatus::kTimedOut;
    }
    if (chunk->empty()) {
      return ReadStatus::kComplete;
    }
    position_ += chunk->size();
    if (has_frames_) {
      demuxer_.feed(*chunk, on_output_);
    } else {
      on_output_(runner::StdStreamKind::kStdout, *chunk);
    }
  }
}

}  // namespace quorate::worker
