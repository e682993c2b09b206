// SPDX-License-Identifier: Apache-2.0

#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>
#include <sstream>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream {
namespace {

class FileFenceTest : public testing::Test {
 protected:
  FileFenceTest() : path_(testing::TempDir() + "/quorate-file-XXXXXX") {
    ::close(::mkstemp(path_.data()));
    table_.name = "out";
    table_.options = {{"connector", "file"}, {"path", path_}};
  }
  ~FileFenceTest() override {
    std::filesystem::remove(path_);
    std::filesystem::remove(path_ + ".owner");
  }

  // Returns a new attempt, which owns the job until a later attempt is created.
  JobAttempt attempt() {
    const int number = ++newest_;
    return {.name = "job " + std::to_string(number), .check_lease = [this, number] {
              return number == newest_ ? Status::success() : Status(Code::kLeaseLost, "old");
            }};
  }
  [[nodiscard]] std::string text() const {
    std::stringstream text;
    text << std::ifstream(path_).rdbuf();
    return text.str();
  }

  std::string path_;
  kernel::ConnectorTable table_;
  int newest_ = 0;
};

TEST_F(FileFenceTest, a_superseded_job_attempt_cannot_change_the_file) {
  const auto first = open_output(table_, false, attempt());
  ASSERT_TRUE(first.ok()) << first.status().message();
  EXPECT_TRUE(first->put(0, "one\n").ok());
  const JobAttempt slow = attempt();
  const auto last = open_output(table_, true, attempt());
  ASSERT_TRUE(last.ok()) << last.status().message();
  EXPECT_TRUE(last->put(4, "two\n").ok());
  EXPECT_EQ(first->put(0, "one\n").code(), Code::kLeaseLost);
  EXPECT_EQ(open_output(table_, false, slow).status().code(), Code::kLeaseLost);
  EXPECT_EQ(text(), "one\ntwo\n");
  EXPECT_TRUE(last->put(8, "three\n").ok());
}

TEST_F(FileFenceTest, two_jobs_cannot_write_to_one_file) {
  const auto first = open_output(table_, false, attempt());
  ASSERT_TRUE(first.ok()) << first.status().message();
  const auto other = open_output(
      table_, false, JobAttempt{.name = "other", .check_lease = [] { return Status::success(); }});
  ASSERT_TRUE(other.ok()) << other.status().message();
  EXPECT_EQ(first->put(0, "one\n").code(), Code::kPreconditionFailed);
}

}  // namespace
}  // namespace quorate::stream
