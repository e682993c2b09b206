// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/checkpoint/checkpoint_chain.h"

#include <gtest/gtest.h>

#include <map>
#include <numeric>

namespace quorate::stream {
namespace {

using kernel::SnapshotScope;

constexpr size_t kLarge = 1 << 20;

// The checkpoints of a fake job whose state is a list of strings.
class Log {
 public:
  // Takes a checkpoint with `changed` bytes of changes. Returns the number of bytes written.
  size_t save(size_t changed) {
    const SnapshotScope scope = log_.next_scope();
    if (scope == SnapshotScope::kAll) {
      state_.clear();
    }
    state_.emplace_back(scope == SnapshotScope::kAll ? whole_ : changed,
                        static_cast<char>('a' + number_ % 26));
    name_ = {.attempt = 7, .number = ++number_};
    bytes_ = log_.add(scope, state_.back(), name_);
    files_[name_.text()] = bytes_;
    return bytes_.size();
  }
  // Merges all files into one of the given size.
  void join(size_t bytes) {
    ASSERT_TRUE(log_.needs_compaction());
    CheckpointName whole = log_.files().back();
    whole.base_number = 0;
    state_ = {std::string(bytes, 'J')};
    files_[whole.text()] = CheckpointChain::encode_full_state(state_.front());
    log_.record_compaction(whole, bytes);
  }
  // Deletes the files that the newest checkpoint does not need.
  void clean() {
    std::vector<std::string> names;
    for (const auto& [name, bytes] : files_) {
      names.push_back(name);
    }
    for (const std::string& name : obsolete_files(names, {name_.text()}, 7)) {
      files_.erase(name);
    }
  }
  // Simulates a restart from the newest checkpoint.
  void restart() {
    const auto states = log_.restore(bytes_, name_, [this](const std::string& name) {
      return files_.contains(name) ? Result<std::string>(files_.at(name))
                                   : Result<std::string>(Status(Code::kNotFound, name));
    });
    ASSERT_TRUE(states.ok()) << states.status().message();
    EXPECT_EQ(*states, state_);
  }
  void set_whole(size_t bytes) { whole_ = bytes; }
  [[nodiscard]] size_t files() const { return files_.size(); }

 private:
  CheckpointChain log_;
  std::vector<std::string> state_;  // the state that a restart must restore
  std::map<std::string, std::string> files_;
  CheckpointName name_;
  std::string bytes_;
  uint64_t number_ = 0;
  size_t whole_ = kLarge;
};

TEST(StateLog, the_state_can_be_restored_after_each_incremental_checkpoint) {
  Log log;
  size_t written = 0;
  constexpr size_t kChanged = 20'000;
  for (int i = 0; i < 300; ++i) {
    written += log.save(kChanged);
    log.clean();
    log.restart();
    EXPECT_LE(log.files(), 1 + kLarge / (256 << 10) + 2);
  }
  EXPECT_LT(written / 300, 10 * kChanged);
}

TEST(StateLog, a_merged_file_replaces_its_input_files) {
  Log log;
  log.set_whole(9 * kLarge);
  for (int i = 0; i < 11; ++i) {
    log.save(kLarge);
  }
  log.join(10 * kLarge);
  log.save(kLarge);
  log.clean();
  EXPECT_EQ(log.files(), 2u);
  log.restart();
  EXPECT_LT(log.save(kLarge), 2 * kLarge) << "what was joined is not written again";
}

TEST(StateLog, a_checkpoint_of_a_small_state_uses_a_single_file) {
  Log log;
  log.set_whole(5'000);
  for (int i = 0; i < 20; ++i) {
    EXPECT_LT(log.save(5'000), 5'100u);
    log.clean();
    EXPECT_EQ(log.files(), 1u);
    log.restart();
  }
}

TEST(CheckpointName, round_trips_through_text) {
  for (const CheckpointName& name :
       {CheckpointName{0, 3, 0, false}, CheckpointName{0, 3, 2, true},
        CheckpointName{12, 9, 0, true}, CheckpointName{12, 9, 4, false}}) {
    EXPECT_EQ(CheckpointName::parse(name.text()), name) << name.text();
  }
  for (const char* text : {"", "lock", "12", "12-", "12-9-4-2", "12-9.draft", "12-x"}) {
    EXPECT_FALSE(CheckpointName::parse(text)) << text;
  }
}

TEST(CheckpointName, files_stay_while_a_checkpoint_or_savepoint_needs_them) {
  EXPECT_EQ(obsolete_files({"12-4-part", "12-6-4-part", "12-6-part", "12-7-6-part", "12-8-6"},
                           {"12-8-6"}, 12),
            (std::vector<std::string>{"12-4-part", "12-6-4-part"}))
      << "6 was joined";
  const std::vector<std::string> files = {
      "12-4-part",   "12-5-4",      "12-6-4-part", "12-7-4",          "13-8-4",
      "13-9-part",   "13-10-9",     "12-8.draft",  "13-9-part.draft", "14-9-4",
      "14-10.draft", "12-3-1-part", "other"};
  EXPECT_EQ(obsolete_files(files, {"13-10-9", "12-7-4"}, 13),
            (std::vector<std::string>{"12-5-4", "13-8-4", "12-8.draft", "12-3-1-part"}));
  EXPECT_EQ(obsolete_files(files, {"13-10-9"}, 13),
            (std::vector<std::string>{"12-4-part", "12-5-4", "12-6-4-part", "12-7-4", "13-8-4",
                                      "12-8.draft", "12-3-1-part"}));
}

}  // namespace
}  // namespace quorate::stream
