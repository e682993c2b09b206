// SPDX-License-Identifier: Apache-2.0
// Tests that no damage to a backup file goes unnoticed.
#include "programs/backup/backup_file.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>

#include "programs/backup/plan.h"

namespace quorate::cli {
namespace {

class BackupFile : public ::testing::Test {
 protected:
  ~BackupFile() override { std::filesystem::remove(path_); }

  // Returns a backup of two groups, with the given blocks.
  std::string backup_with(const std::vector<Block>& blocks) {
    Result<BlockWriter> file = BlockWriter::create(path_, BlockWriter::Mode::kPublishOnFinish);
    EXPECT_TRUE(file->write_header({"7", 1, 0, {5, {0, 4}}, {{0, 0}, {2, 6}}}).ok());
    for (const Block& block : blocks) {
      EXPECT_TRUE(file->write(block).ok());
    }
    EXPECT_FALSE(std::filesystem::exists(path_));
    EXPECT_TRUE(file->finish().ok());
    const std::string bytes = *system::read_file(path_);
    std::filesystem::remove(path_);
    return bytes;
  }
  bool is_accepted(const std::string& bytes) {
    std::ofstream(path_, std::ios::binary) << bytes;
    ProgressReporter silent;
    const bool is_ok =
        RestorePlan::from_base_backup(path_, RestorePlan::BodyReadMode::kVerify, silent).ok();
    std::filesystem::remove(path_);
    return is_ok;
  }

  const std::string path_ =
      std::filesystem::temp_directory_path() / ("quorate-backup-" + std::to_string(::getpid()));
  const std::vector<Block> blocks_ = {{BlockKind::kLog, 1, 3, 1, "third"},
                                      {BlockKind::kLog, 1, 4, 1, "fourth"},
                                      {BlockKind::kSnapshot, 1, 0, 3, "abc"},
                                      {BlockKind::kSnapshot, 1, 3, 3, "def"}};
};

TEST_F(BackupFile, a_file_with_any_changed_byte_or_a_wrong_length_is_refused) {
  std::string bytes = backup_with(blocks_);
  ASSERT_TRUE(is_accepted(bytes));
  EXPECT_FALSE(is_accepted(bytes + bytes));
  for (size_t at = 0; at < bytes.size(); ++at) {
    EXPECT_FALSE(is_accepted(bytes.substr(0, at))) << at;
    bytes[at] ^= 4;
    EXPECT_FALSE(is_accepted(bytes)) << at;
    bytes[at] ^= 4;
  }
}

TEST_F(BackupFile, a_missing_block_is_refused) {
  for (size_t at = 0; at < blocks_.size(); ++at) {
    std::vector<Block> fewer = blocks_;
    fewer.erase(fewer.begin() + static_cast<ptrdiff_t>(at));
    EXPECT_FALSE(is_accepted(backup_with(fewer))) << at;
  }
}

TEST_F(BackupFile, blocks_of_another_backup_are_refused) {
  const std::string first = backup_with(blocks_);
  const std::string second = backup_with(blocks_);
  EXPECT_FALSE(is_accepted(first.substr(0, first.size() / 2) + second.substr(first.size() / 2)));
}

}  // namespace
}  // namespace quorate::cli
