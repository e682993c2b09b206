// SPDX-License-Identifier: Apache-2.0
#include "programs/system/files.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <filesystem>

namespace quorate::system {
namespace {

class CliFilesTest : public ::testing::Test {
 protected:
  CliFilesTest() : path_(::testing::TempDir() + "files-" + std::to_string(::getpid())) {}
  ~CliFilesTest() override { std::filesystem::remove(path_); }

  void store(std::string_view bytes) const {
    const Result<File> file = create_file(path_);
    ASSERT_TRUE(file.ok());
    ASSERT_TRUE(write_file(file->get(), bytes, path_).ok());
  }
  // Returns the lines of the file, each followed by "|".
  [[nodiscard]] std::string lines() const {
    Result<LineReader> lines = LineReader::open(path_);
    std::string all;
    for (std::string line; lines->next(line).value();) {
      all += line + "|";
    }
    return all;
  }

  const std::string path_;
};

TEST_F(CliFilesTest, a_written_file_is_read_back) {
  const std::string bytes = std::string(200'000, 'x') + '\0' + "end";
  store(bytes);
  EXPECT_EQ(*read_file(path_), bytes);
  store("");
  EXPECT_EQ(*read_file(path_), "");
}

TEST_F(CliFilesTest, lines_are_read_with_and_without_a_final_newline) {
  store("one\n\nthree\n");
  EXPECT_EQ(lines(), "one||three|");
  store("one\ntwo");
  EXPECT_EQ(lines(), "one|two|");
}

TEST_F(CliFilesTest, reading_a_directory_is_an_error) {
  const std::string directory = ::testing::TempDir();
  EXPECT_EQ(read_file(directory).status().code(), Code::kNotFound);
  EXPECT_EQ(check_readable(directory).code(), Code::kNotFound);
  EXPECT_EQ(create_file(directory).status().code(), Code::kInvalidArgument);
  Result<LineReader> lines = LineReader::open(directory);
  std::string line;
  EXPECT_EQ(lines->next(line).status().code(), Code::kNotFound);
  EXPECT_EQ(check_readable(path_).message(),
            "cannot read " + path_ + ": No such file or directory");
}

TEST_F(CliFilesTest, a_full_disk_is_an_environment_error) {
  const Result<File> file = create_file("/dev/full");
  ASSERT_TRUE(file.ok());
  const std::string much(1'000'000, 'x');
  EXPECT_EQ(write_file(file->get(), much, "/dev/full").code(), Code::kUnavailable);
}

}  // namespace
}  // namespace quorate::system
