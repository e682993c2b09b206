// SPDX-License-Identifier: Apache-2.0
#include "os/file.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <vector>

namespace quorate::os {
namespace {

using env::SyncMode;

// A network block device may serve the same read shortly afterwards, so the error must be
// retryable. Otherwise recovery would drop data that only this node may have.
TEST(FileState, a_failed_read_may_be_repeated) {
  EXPECT_EQ(errno_status("read", EIO).code(), Code::kUnavailable);
  EXPECT_EQ(errno_status("read", ETIMEDOUT).code(), Code::kUnavailable);
}

// A healthy disk cannot be made to fail a sync, so the test injects the failure into FileState.
TEST(FileState, after_a_failed_sync_no_later_write_succeeds) {
  char pattern[] = "/tmp/quorate-file-XXXXXX";
  FileState file(::mkstemp(pattern), "log");
  std::vector<Code> codes;
  const auto queue = [&](SyncMode sync) {
    file.queued.push_back({0, {"x"}, sync, [&](Status s) { codes.push_back(s.code()); }, Status()});
  };
  queue(SyncMode::kNone);
  queue(SyncMode::kData);
  EXPECT_TRUE(file.write_batch());
  file.finish_sync(errno_status("sync", EIO));
  EXPECT_EQ(file.run_callbacks(), 1u);
  queue(SyncMode::kData);
  EXPECT_FALSE(file.write_batch());
  EXPECT_EQ(file.run_callbacks(), 1u);
  EXPECT_EQ(codes, (std::vector<Code>{Code::kOk, Code::kUnavailable, Code::kUnavailable}));
  ::unlink(pattern);
}

}  // namespace
}  // namespace quorate::os
