// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/checkpoint/checkpoint_chain.h"

#include <algorithm>
#include <utility>

#include "base/codec.h"

namespace quorate::stream {
namespace {

// An incremental checkpoint needs the contents of the earlier ones. A checkpoint larger than this
// is kept as a file, which later checkpoints refer to. The contents of a smaller checkpoint are
// copied into the next one. A small state thus needs no files, and a cluster can store it in the
// Raft log.
constexpr size_t kInlinedBytesMax = 256 << 10;
// Once the state is spread over this many incremental checkpoint files, a full checkpoint is
// forced, because a restart must read all of them. The limit is reached only if compaction keeps
// failing.
constexpr size_t kFilesMax = 1024;
// Compaction merges incremental checkpoint files into one. A state up to this size is simply saved
// in full again instead, which takes only milliseconds.
constexpr size_t kRewrittenBytesMax = 8 << 20;

}  // namespace

kernel::SnapshotScope CheckpointChain::next_scope() const {
  // If files_ is empty, there is no earlier file that an incremental checkpoint could refer to. It
  // would have to repeat the last checkpoint and add the changes, so a full checkpoint is smaller.
  const bool has_no_base_file = files_.empty();
  const bool should_rewrite = needs_compaction() && full_state_bytes_ <= kRewrittenBytesMax;
  if (has_no_base_file || should_rewrite || files_.size() >= kFilesMax) {
    return kernel::SnapshotScope::kAll;
  }
  return kernel::SnapshotScope::kChanges;
}

std::string CheckpointChain::add(kernel::SnapshotScope scope, std::string state,
                                 CheckpointName& name) {
  if (scope == kernel::SnapshotScope::kAll) {
    *this = CheckpointChain();
  }
  (scope == kernel::SnapshotScope::kAll ? full_state_bytes_ : incremental_bytes_) += state.size();
  states_bytes_ += state.size();
  states_.push_back(std::move(state));
  name.base_number = files_.empty() ? 0 : files_.front().name.number;
  name.is_chain_file = states_bytes_ > kInlinedBytesMax;

  std::string bytes;
  bytes.reserve(states_bytes_ + (files_.size() + states_.size()) * 64);
  Writer writer(bytes);
  writer.varint(files_.size());
  for (const File& file : files_) {
    writer.bytes(file.name.text());
  }
  writer.varint(states_.size());
  for (const std::string& saved_state : states_) {
    writer.bytes(saved_state);
  }
  record_file_if_kept(name);
  return bytes;
}

void CheckpointChain::record_file_if_kept(const CheckpointName& name) {
  if (name.is_chain_file) {
    files_.push_back({name, states_bytes_});
    states_.clear();
    states_bytes_ = 0;
  }
}

std::vector<CheckpointName> CheckpointChain::files() const {
  std::vector<CheckpointName> names;
  for (const File& file : files_) {
    names.push_back(file.name);
  }
  return names;
}

void CheckpointChain::record_compaction(const CheckpointName& compacted, size_t bytes) {
  const auto last = std::ranges::find_if(
      files_, [&compacted](const File& file) { return file.name.number == compacted.number; });
  if (last == files_.end()) {
    return;
  }
  files_.erase(files_.begin(), last);
  files_.front() = {compacted, bytes};
  full_state_bytes_ = bytes;
  incremental_bytes_ = states_bytes_;
  for (size_t i = 1; i < files_.size(); ++i) {
    incremental_bytes_ += files_[i].bytes;
  }
}

std::string CheckpointChain::encode_full_state(std::string_view state, std::string bytes) {
  bytes.reserve(bytes.size() + state.size() + 32);
  Writer writer(bytes);
  writer.varint(0);
  writer.varint(1);
  writer.bytes(state);
  return bytes;
}

Status CheckpointChain::read_states(std::string_view bytes, std::vector<std::string>& states) {
  Reader reader(bytes);
  for (uint64_t names_left = reader.count(1); names_left > 0; --names_left) {
    (void)reader.bytes();
  }
  for (uint64_t left = reader.count(1); left > 0; --left) {
    states.emplace_back(reader.bytes());
  }
  if (!reader.done()) {
    return Status(Code::kCorrupted, "the state of a checkpoint is damaged");
  }
  return Status::success();
}

Result<std::vector<std::string>> CheckpointChain::restore(std::string_view bytes,
                                                          const CheckpointName& name,
                                                          const FileReader& read) {
  *this = CheckpointChain();
  std::vector<std::string> states;
  const auto add_states = [&states](std::string_view encoded, size_t& size) {
    const size_t before = states.size();
    RETURN_IF_ERROR(read_states(encoded, states));
    for (size_t i = before; i < states.size(); ++i) {
      size += states[i].size();
    }
    return Status::success();
  };
  Reader reader(bytes);
  for (uint64_t left = reader.count(1); left > 0; --left) {
    const std::string text(reader.bytes());
    const auto file = CheckpointName::parse(text);
    if (!file) {
      return Status(Code::kCorrupted, "a checkpoint refers to an invalid file name: " + text);
    }
    files_.push_back({*file});
    const auto file_bytes = read(text);
    RETURN_IF_ERROR(file_bytes);
    RETURN_IF_ERROR(add_states(*file_bytes, files_.back().bytes));
  }
  const size_t states_in_files = states.size();
  RETURN_IF_ERROR(add_states(bytes, states_bytes_));
  for (size_t i = 0; i < states.size(); ++i) {
    (i == 0 ? full_state_bytes_ : incremental_bytes_) += states[i].size();
  }
  states_.assign(states.begin() + static_cast<std::ptrdiff_t>(states_in_files), states.end());
  record_file_if_kept(name);
  return states;
}

}  // namespace quorate::stream
