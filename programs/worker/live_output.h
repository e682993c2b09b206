// SPDX-License-Identifier: Apache-2.0
// LiveOutput: what a task writes, read from its worker while it runs.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "programs/runner/monitor.h"

namespace quorate::tasks {

// Separates the pieces of a task whose standard error is a stream of its own. Each piece has a head
// of five bytes: the stream, and the size with its lowest byte first.
class Frames {
 public:
  // `bytes` may end anywhere.
  void add(std::string_view bytes, const runner::OnOutput& on_output);

 private:
  std::string head_;   // not yet complete
  uint64_t left_ = 0;  // of the current piece
  runner::Stream stream_ = runner::Stream::kOutput;
};

class LiveOutput {
 public:
  // `key`: what the client has put into Shared::key. `has_frames`: as in Payload::separates_errors.
  LiveOutput(std::string key, bool has_frames, runner::OnOutput on_output)
      : key_(std::move(key)),
        has_frames_(has_frames),
        on_output_([this, on_output = std::move(on_output)](auto stream, std::string_view bytes) {
          size_ += bytes.size();
          on_output(stream, bytes);
        }) {}
  LiveOutput(const LiveOutput&) = delete;
  LiveOutput& operator=(const LiveOutput&) = delete;

  enum class Read : uint8_t {
    kWhole,        // the task has ended, and all of its output was read
    kSilent,       // nothing came for some seconds; the caller looks whether the task still runs
    kNotThere,     // the task has not written anything yet, or its output was removed
    kUnreachable,  // the worker does not respond
  };
  // Reads on where the last call for the same attempt ended.
  [[nodiscard]] Read read(const std::string& address, const std::string& attempt);
  // How many bytes of this attempt `on_output` has got.
  [[nodiscard]] uint64_t size(const std::string& attempt) const {
    return attempt == attempt_ ? size_ : 0;
  }

 private:
  const std::string key_;
  const bool has_frames_;
  const runner::OnOutput on_output_;
  std::string attempt_;
  uint64_t position_ = 0;  // in the file of the worker, which has heads
  uint64_t size_ = 0;
  Frames frames_;
};

// The part of an output from byte `from` on, as far as the cluster has it.
struct Rest {
  std::string text;      // a line says where bytes are missing
  uint64_t missing = 0;  // bytes
};
// `kept`: what the cluster has of `size` bytes, which is the beginning and the end if it is long.
[[nodiscard]] Rest rest_of_output(std::string_view kept, uint64_t size, uint64_t from);

}  // namespace quorate::tasks
