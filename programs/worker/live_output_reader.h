// SPDX-License-Identifier: Apache-2.0
// LiveOutputReader: streams the output of a running task from its worker.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "programs/runner/monitor.h"

namespace quorate::worker {

// Splits a task's output back into stdout and stderr. The output consists of frames with a 5-byte
// header: one byte that identifies the stream, and the size as 4 little-endian bytes.
class OutputDemuxer {
 public:
  // Parses the next chunk of output. The chunk may end in the middle of a frame.
  void feed(std::string_view bytes, const runner::OnOutput& on_output);

 private:
  std::string header_;             // the part of a header received so far
  uint64_t frame_bytes_left_ = 0;  // bytes remaining in the current frame
  runner::StdStreamKind stream_ = runner::StdStreamKind::kStdout;
};

class LiveOutputReader {
 public:
  // `key` is the run's secret (RunPayload::secret_key), which authenticates the connection to the
  // worker. `has_frames` says that the output is split into stdout and stderr frames, and must
  // equal TaskPayload::separates_stderr of the task.
  LiveOutputReader(std::string key, bool has_frames, runner::OnOutput on_output)
      : secret_key_(std::move(key)),
        has_frames_(has_frames),
        on_output_([this, on_output = std::move(on_output)](auto stream, std::string_view bytes) {
          delivered_bytes_ += bytes.size();
          on_output(stream, bytes);
        }) {}
  LiveOutputReader(const LiveOutputReader&) = delete;
  LiveOutputReader& operator=(const LiveOutputReader&) = delete;

  enum class ReadStatus : uint8_t {
    kComplete,     // the task has ended, and all of its output was read
    kTimedOut,     // timed out; the caller should check whether the task still runs
    kNoOutput,     // the task has not written anything yet, or its output was removed
    kUnreachable,  // the worker does not respond
  };
  // Continues reading where the last call for the same attempt stopped.
  [[nodiscard]] ReadStatus read(const std::string& address, const std::string& attempt);
  // Returns how many bytes of the attempt's output have been passed to `on_output`.
  [[nodiscard]] uint64_t delivered_bytes(const std::string& attempt) const {
    return attempt == attempt_ ? delivered_bytes_ : 0;
  }

 private:
  const std::string secret_key_;
  const bool has_frames_;
  const runner::OnOutput on_output_;
  std::string attempt_;
  uint64_t position_ = 0;  // offset in the worker's file, including frame headers
  uint64_t delivered_bytes_ = 0;
  OutputDemuxer demuxer_;
};

// A task's output from a given offset on. It comes from the copy that the cluster stores,
// which omits the middle of a long output.
struct RemainingOutput {
  std::string text;            // contains a marker line where bytes are missing
  uint64_t missing_bytes = 0;  // number of bytes that the cluster's copy lacks
};
// Returns a task's output from byte `from` on. `stored_output` is the cluster's copy, in which a
// marker line replaces the middle of a long output. `size` is the size of the original output.
[[nodiscard]] RemainingOutput remaining_output(std::string_view stored_output, uint64_t size,
                                               uint64_t from);

}  // namespace quorate::worker
