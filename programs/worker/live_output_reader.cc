// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/live_output_reader.h"

#include <algorithm>

#include "base/text.h"
#include "programs/worker/psk_stream.h"

namespace quorate::worker {
namespace {

constexpr size_t kHeadBytes = 5;
constexpr Duration kOutputSilenceMax = Duration::seconds(3);
constexpr std::string_view kCutBegin = "\n[... ";
constexpr std::string_view kCutEnd = " bytes left out ...]\n";

// Finds the marker "[... N bytes left out ...]" that replaces the middle of a long output. The task
// may have printed similar lines itself. For the real marker, N plus the size of the text around
// the marker equals `size`, the size of the original output. If the output was truncated twice, no
// marker passes this check, and the first marker is returned.
std::string_view find_cut(std::string_view kept, uint64_t size) {
  std::string_view first;
  for (size_t at = kept.find(kCutBegin); at < kept.size(); at = kept.find(kCutBegin, at + 1)) {
    const size_t number = at + kCutBegin.size();
    const size_t end = kept.find(kCutEnd, number);
    uint64_t missing = 0;
    if (end < kept.size() && read_whole(kept.substr(number, end - number), missing)) {
      const std::string_view line = kept.substr(at, end + kCutEnd.size() - at);
      if (kept.size() - line.size() + missing == size) {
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

RemainingOutput rest_of_output(std::string_view kept, uint64_t size, uint64_t from) {
  std::string_view cut;
  if (kept.size() != size) {
    cut = find_cut(kept, size);
  }
  if (cut.empty()) {
    return {std::string(kept.substr(std::min<uint64_t>(from, kept.size())))};
  }
  const std::string_view head = kept.substr(0, static_cast<size_t>(cut.data() - kept.data()));
  std::string_view tail = kept.substr(head.size() + cut.size());
  const uint64_t tail_begin = size - std::min<uint64_t>(size, tail.size());
  RemainingOutput rest = {std::string(head.substr(std::min<uint64_t>(from, head.size())))};
  from = std::max<uint64_t>(from, head.size());
  if (from < tail_begin) {
    rest.missing = tail_begin - from;
    rest.text.append(kCutBegin).append(std::to_string(rest.missing)).append(kCutEnd);
  } else {
    tail.remove_prefix(std::min<uint64_t>(from - tail_begin, tail.size()));
  }
  rest.text += tail;
  return rest;
}

void OutputDemuxer::add(std::string_view bytes, const runner::OnOutput& on_output) {
  while (!bytes.empty()) {
    if (left_ > 0) {
      const std::string_view part = bytes.substr(0, std::min<uint64_t>(left_, bytes.size()));
      on_output(stream_, part);
      left_ -= part.size();
      bytes.remove_prefix(part.size());
      continue;
    }
    const size_t missing = std::min(kHeadBytes - head_.size(), bytes.size());
    head_.append(bytes.substr(0, missing));
    bytes.remove_prefix(missing);
    if (head_.size() == kHeadBytes) {
      stream_ = head_[0] == '\2' ? runner::StdStreamKind::kErrors : runner::StdStreamKind::kOutput;
      for (size_t at = kHeadBytes; at > 1; --at) {
        left_ = (left_ << 8U) | static_cast<uint8_t>(head_[at - 1]);
      }
      head_.clear();
    }
  }
}

LiveOutputReader::ReadStatus LiveOutputReader::read(const std::string& address,
                                                    const std::string& attempt) {
  if (attempt != attempt_) {
    attempt_ = attempt;
    position_ = size_ = 0;
    frames_ = {};
  }
  const Result<PskStream> worker =
      PskStream::connect(address, run_of(attempt), key_, kOutputSilenceMax);
  // kNotFound means that the worker is up but does not know the run's key. It forgets the key when
  // it removes the run's output.
  if (!worker.ok()) {
    if (worker.status().code() == Code::kNotFound) {
      return ReadStatus::kNotThere;
    }
    return ReadStatus::kUnreachable;
  }
  if (!worker->send("output " + attempt + " " + std::to_string(position_))) {
    return ReadStatus::kSilent;
  }
  const Result<std::string> answer = worker->receive();
  if (!answer.ok() || *answer != "ok") {
    if (!answer.ok()) {
      return ReadStatus::kSilent;
    }
    return ReadStatus::kNotThere;
  }
  while (true) {
    const Result<std::string> piece = worker->receive();
    if (!piece.ok()) {
      return ReadStatus::kSilent;
    }
    if (piece->empty()) {
      return ReadStatus::kWhole;
    }
    position_ += piece->size();
    if (has_frames_) {
      frames_.add(*piece, on_output_);
    } else {
      on_output_(runner::StdStreamKind::kOutput, *piece);
    }
  }
}

}  // namespace quorate::worker
