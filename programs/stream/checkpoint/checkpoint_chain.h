// SPDX-License-Identifier: Apache-2.0
// CheckpointChain: tracks which checkpoint files together hold the state of a job.
//
//   checkpoint 4 (file)     [the whole state      ]
//   checkpoint 6 (file)     [changes][changes]
//   checkpoint 9 (newest)   [changes][changes][changes]     and the names of files 4 and 6
//
// Only the checkpoints marked "(file)" are needed by later checkpoints. A new checkpoint contains
// all changes since the last such file. Once those changes are large enough, that checkpoint is
// kept as a file too. When the saved changes add up to the size of the full state, the job compacts
// its files into one, while checkpoints continue:
//
//   checkpoint 6 (file)     [the whole state      ]
//   checkpoint 15 (newest)  [changes][changes]
//
// So the size of a checkpoint depends on the amount of change, not on the size of the state. A
// small state needs no files, because each checkpoint contains all of it.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/checkpoint/checkpoint_storage.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream {

class CheckpointChain {
 public:
  // Returns whether the next checkpoint must be full or incremental.
  [[nodiscard]] kernel::SnapshotScope next_scope() const;
  // Records the full or incremental state of a new checkpoint, and returns the bytes to store in
  // that checkpoint. Sets `name.base_number` to the oldest file that the checkpoint depends on.
  // Sets `name.is_chain_file` to true if later checkpoints will depend on this checkpoint's file.
  [[nodiscard]] std::string add(kernel::SnapshotScope scope, std::string state,
                                CheckpointName& name);

  // Returns true if compaction is worthwhile: the incremental changes saved since the last full
  // state add up to at least the size of that state.
  [[nodiscard]] bool needs_compaction() const { return incremental_bytes_ >= full_state_bytes_; }
  [[nodiscard]] std::vector<CheckpointName> files() const;
  // Records a finished compaction. The new file `compacted` holds a full state of size `bytes`, and
  // replaces the files of all checkpoints up to `compacted.number`. Does nothing if a newer full
  // checkpoint has already made those files obsolete.
  void record_compaction(const CheckpointName& compacted, size_t bytes);
  // Appends to `states` the full or incremental states that one checkpoint file contains. `bytes`
  // is what add() returned for that checkpoint.
  [[nodiscard]] static Status read_states(std::string_view bytes, std::vector<std::string>& states);
  // Appends the full state `state` to `bytes`, encoded as by add(), and returns the result.
  [[nodiscard]] static std::string encode_full_state(std::string_view state,
                                                     std::string bytes = {});

  // restore() returns the full state of the checkpoint `name`, followed by its incremental states.
  // `bytes` is the content of that checkpoint, as returned by add(). `read` must return the content
  // of an earlier checkpoint, given its file name.
  using FileReader = std::function<Result<std::string>(const std::string& name)>;
  [[nodiscard]] Result<std::vector<std::string>> restore(std::string_view bytes,
                                                         const CheckpointName& name,
                                                         const FileReader& read);

 private:
  struct File {
    CheckpointName name;
    size_t bytes = 0;  // size of the states in this file
  };
  void record_file_if_kept(const CheckpointName& name);

  std::vector<File> files_;
  // Only some checkpoints are kept as files (files_). These are the states saved since the last
  // such file. Each new incremental checkpoint must contain a copy of them.
  std::vector<std::string> states_;
  size_t states_bytes_ = 0;
  size_t full_state_bytes_ = 0;  // size of the last full state; 0: there is none yet
  size_t incremental_bytes_ = 0;
};

}  // namespace quorate::stream
