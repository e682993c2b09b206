// SPDX-License-Identifier: Apache-2.0
// StateLog: tracks which checkpoint files together hold the state of a job.
//
//   file of 4    [the whole state      ]
//   file of 6    [changes][changes]
//   newest, 9    [changes][changes][changes]     and the names of these two files
//
// A checkpoint repeats all changes since the last of these files, until they are large enough for a
// file of their own. When the changes add up to the size of the full state, the job compacts its
// files into one, while checkpoints continue:
//
//   file of 6    [the whole state      ]
//   newest, 15   [changes][changes]
//
// So the size of a checkpoint depends on the amount of change, not on the size of the state. A
// small state needs no files, because each checkpoint contains all of it.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/checkpoints.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream {

class StateLog {
 public:
  // Returns whether the next checkpoint must be full or incremental.
  [[nodiscard]] kernel::Scope next() const;
  // Records the state that a checkpoint has saved. Returns the bytes to store in the checkpoint,
  // and fills in the dependencies in `name`.
  [[nodiscard]] std::string add(kernel::Scope scope, std::string state, CheckpointName& name);

  // Returns true if the changes are at least as large as the full state, so that compaction is
  // worthwhile.
  [[nodiscard]] bool is_long() const { return changed_bytes_ >= whole_bytes_; }
  [[nodiscard]] std::vector<CheckpointName> files() const;
  // Records a finished compaction: the file `whole`, with `bytes` bytes of state, replaces all
  // files up to its number. Does nothing if a newer full checkpoint has already made them obsolete.
  void replace(const CheckpointName& whole, size_t bytes);
  // Appends to `states` the full or incremental states that one checkpoint file contains. `bytes`
  // is what add() returned for that checkpoint.
  [[nodiscard]] static Status read_states(std::string_view bytes, std::vector<std::string>& states);
  // Appends the full state `state` to `bytes`, encoded as by add(), and returns the result.
  [[nodiscard]] static std::string whole(std::string_view state, std::string bytes = {});

  // Returns the states that make up a checkpoint, starting with the full one. `bytes` is what add()
  // returned for it. `read` returns these bytes for another checkpoint, given its file name.
  using Read = std::function<Result<std::string>(const std::string& name)>;
  [[nodiscard]] Result<std::vector<std::string>> restore(std::string_view bytes,
                                                         const CheckpointName& name,
                                                         const Read& read);

 private:
  struct File {
    CheckpointName name;
    size_t bytes = 0;  // size of the states in this file
  };
  void end_file(const CheckpointName& name);

  std::vector<File> files_;
  // The states that each new checkpoint repeats, because no file in files_ contains them yet.
  std::vector<std::string> states_;
  size_t states_bytes_ = 0;
  size_t whole_bytes_ = 0;  // size of the last full state; 0: there is none yet
  size_t changed_bytes_ = 0;
};

}  // namespace quorate::stream
