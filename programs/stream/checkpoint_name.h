// SPDX-License-Identifier: Apache-2.0
// CheckpointName: the name of a checkpoint's file. It says which other files the checkpoint needs,
// so that nobody has to read it before old files are deleted.
//
//   12-9          attempt 12, checkpoint 9, which needs no other file
//   12-9-4        its state begins in the file of checkpoint 4
//   12-6-4-part   likewise, and later checkpoints need this file
//   12-6-part     the same state, after all files from 4 to 6 were joined
//
// On a single machine, where a job has one attempt at a time, `checkpoint` stands for its number.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::stream {

struct CheckpointName {
  uint64_t attempt = 0;
  uint64_t number = 0;
  uint64_t first = 0;  // the checkpoint whose file begins the state; 0: this one
  bool is_part = false;

  [[nodiscard]] std::string text() const;
  [[nodiscard]] static std::optional<CheckpointName> parse(std::string_view text);
  bool operator==(const CheckpointName&) const = default;
};

// Returns the files that none of the `kept` ones needs, for an attempt that may delete them. It
// knows nothing of later attempts, so it leaves their files alone.
[[nodiscard]] std::vector<std::string> needless_files(const std::vector<std::string>& files,
                                                      const std::vector<std::string>& kept,
                                                      uint64_t attempt);

}  // namespace quorate::stream
