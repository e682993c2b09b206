// SPDX-License-Identifier: Apache-2.0
// StateLog: knows which checkpoints hold the state of a job.
//
//   file of 4    [the whole state      ]
//   file of 6    [changes][changes]
//   newest, 9    [changes][changes][changes]     and the names of these two files
//
// A checkpoint repeats the changes since the last of these files, until they are large enough for a
// file of their own. When all changes together are as large as the whole state was, the job joins
// its files into one, while checkpoints go on:
//
//   file of 6    [the whole state      ]
//   newest, 15   [changes][changes]
//
// So what a checkpoint writes depends on what has changed, not on how large the state is. A small
// state needs no files: each checkpoint has all of it.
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
  // Says what the next checkpoint must save.
  [[nodiscard]] kernel::Scope next() const;
  // Adds what the checkpoint of this name has saved. Returns the bytes that belong into it, and
  // completes the name.
  [[nodiscard]] std::string add(kernel::Scope scope, std::string state, CheckpointName& name);

  // True if a restart would read more changes than state.
  [[nodiscard]] bool is_long() const { return changed_bytes_ >= whole_bytes_; }
  [[nodiscard]] std::vector<CheckpointName> files() const;
  // `whole` has as many bytes of state, and says the same as the files up to that of its number. It
  // takes their place, unless they are not in use any more.
  void replace(const CheckpointName& whole, size_t bytes);
  // Appends the states that a file holds itself. `bytes`: as add() returned them for it.
  [[nodiscard]] static Status read_states(std::string_view bytes, std::vector<std::string>& states);
  // Returns the bytes of a checkpoint whose state needs no other file, as add() does.
  [[nodiscard]] static std::string whole(std::string_view state);

  // Returns the states that make up that of a checkpoint, the whole one first. `bytes`: as add()
  // returned them for it. `read`: gives those of another checkpoint, by the name of its file.
  using Read = std::function<Result<std::string>(const std::string& name)>;
  [[nodiscard]] Result<std::vector<std::string>> restore(std::string_view bytes,
                                                         const CheckpointName& name,
                                                         const Read& read);

 private:
  struct File {
    CheckpointName name;
    size_t bytes = 0;  // of the states that it holds itself
  };
  void end_file(const CheckpointName& name);

  std::vector<File> files_;
  std::vector<std::string> states_;  // that are in none of them
  size_t states_bytes_ = 0;
  size_t whole_bytes_ = 0;  // 0: there is no state yet
  size_t changed_bytes_ = 0;
};

}  // namespace quorate::stream
