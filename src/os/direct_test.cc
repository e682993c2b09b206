// SPDX-License-Identifier: Apache-2.0
// Tests of direct writes, which bypass the page cache, mixed with all other kinds of writes.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <filesystem>
#include <string>

#include "base/prng.h"
#include "os/disk.h"
#include "os/file.h"
#include "testing/seed.h"

namespace quorate::os {
namespace {

using EngineKind = Disk::EngineKind;
using env::OpenMode;
using env::SyncMode;

constexpr size_t kBlock = env::File::kBlockBytes;

class DirectIoTest : public ::testing::TestWithParam<EngineKind> {
 protected:
  void SetUp() override {
    std::string pattern = ::testing::TempDir() + "/quorate-past-XXXXXX";
    ASSERT_NE(::mkdtemp(pattern.data()), nullptr);
    root_ = pattern;
    open();
    const int direct = ::open((root_ + "/log").c_str(), O_WRONLY | O_DIRECT);
    allows_direct_ = direct >= 0 && GetParam() != EngineKind::kBlocking;
    ::close(direct);
  }
  void TearDown() override {
    file_.reset();
    disk_.reset();
    std::filesystem::remove_all(root_);
  }

  void open() {
    Result<std::unique_ptr<Disk>> disk = Disk::open(loop_, root_, Disk::Options{GetParam()});
    ASSERT_TRUE(disk.ok()) << disk.status().to_string();
    disk_ = std::move(disk).value();
    file_ = disk_->open("log", OpenMode::kCreate).value();
  }

  void write(uint64_t offset, const std::string& bytes, SyncMode sync) {
    bool done = false;
    file_->write(offset, {bytes}, sync, [&done](const Status& status) {
      EXPECT_TRUE(status.ok()) << status.to_string();
      done = true;
    });
    const Instant limit = loop_.clock().now() + Duration::seconds(20);
    while (!done && loop_.clock().now() < limit) {
      loop_.turn();
    }
    ASSERT_TRUE(done);
  }

  std::string content() {
    std::string bytes(file_->size().value(), '\0');
    EXPECT_EQ(file_->read(0, bytes).value(), bytes.size());
    return bytes;
  }

  // Makes a synced write through the page cache, which leaves no unsynced data.
  void prefill(size_t size) { write(0, std::string(size, '.'), SyncMode::kData); }

  Loop loop_;
  std::string root_;
  bool allows_direct_ = false;
  std::unique_ptr<Disk> disk_;
  std::unique_ptr<env::File> file_;
};

TEST_P(DirectIoTest, direct_and_buffered_writes_can_be_mixed) {
  constexpr size_t kSize = 64 * kBlock;
  Prng prng(testing::seed(11));
  std::string model(kSize, '.');
  prefill(kSize);
  size_t end = 0;
  for (int i = 0; i < 400; ++i) {
    // Most writes continue where the last one ended, as in a log.
    const size_t begin = prng.below(4) == 0 ? prng.below(kSize - kBlock) : end;
    end = begin + 1 + prng.below(3 * kBlock);
    if (end + kBlock > kSize) {
      end = 0;
      continue;
    }
    std::string bytes(end - begin, static_cast<char>('a' + i % 26));
    if (prng.below(8) != 0) {
      bytes.append((kBlock - end % kBlock) % kBlock, '\0');
    }
    const uint64_t how = prng.below(12);
    if (how == 0) {
      ASSERT_TRUE(file_->write_blocking(begin, bytes).ok());
      ASSERT_TRUE(prng.below(2) == 0 || file_->sync_blocking().ok());
    } else {
      write(begin, bytes, how == 1 ? SyncMode::kNone : SyncMode::kData);
    }
    model.replace(begin, bytes.size(), bytes);
    ASSERT_EQ(content(), model) << "after write " << i;
  }
  if (allows_direct_) {
    EXPECT_GT(disk_->counters().direct_writes, 100u);
  }
}

TEST_P(DirectIoTest, a_read_sees_a_write_that_is_under_way) {
  prefill(4 * kBlock);
  const std::string bytes(2 * kBlock - 100, 'x');
  bool done = false;
  file_->write(100, {bytes}, SyncMode::kData, [&done](const Status&) { done = true; });
  loop_.turn();
  const std::string expected = std::string(100, '.') + bytes + std::string(2 * kBlock, '.');
  EXPECT_EQ(content(), expected);
  char part[8];
  EXPECT_EQ(file_->read(2 * kBlock - 4, part).value(), sizeof(part));
  EXPECT_EQ(std::string(part, sizeof(part)), "xxxx....");
  while (!done) {
    loop_.turn();
  }
  EXPECT_EQ(content(), expected);
}

TEST_P(DirectIoTest, a_write_in_flight_completes_when_the_disk_is_closed) {
  prefill(40 * kBlock);
  for (int round = 0; round < 20; ++round) {
    const std::string bytes(30 * kBlock - 7, static_cast<char>('a' + round));
    file_->write(7, {bytes}, SyncMode::kData, [](const Status&) {});
    loop_.turn();
    file_.reset();
    disk_.reset();
    const std::string others(1024 * 1024, '!');  // may reuse the freed write buffer
    open();
    EXPECT_EQ(content().substr(0, 7 + bytes.size()), std::string(7, '.') + bytes);
    prefill(40 * kBlock);
  }
}

// A write that syncs only its own data would not cover earlier unsynced writes.
TEST_P(DirectIoTest, direct_io_is_not_used_while_buffered_writes_are_unsynced) {
  prefill(4 * kBlock);
  const std::string block(kBlock, 'b');
  write(0, block, SyncMode::kNone);
  const uint64_t before = disk_->counters().direct_writes;
  write(kBlock, block, SyncMode::kData);
  EXPECT_EQ(disk_->counters().direct_writes, before);
  write(2 * kBlock, block, SyncMode::kData);
  EXPECT_EQ(disk_->counters().direct_writes, before + (allows_direct_ ? 1 : 0));
  ASSERT_TRUE(file_->write_blocking(0, "now").ok());
  write(3 * kBlock, block, SyncMode::kData);
  EXPECT_EQ(disk_->counters().direct_writes, before + (allows_direct_ ? 1 : 0));
}

std::string direct_engine_name(const ::testing::TestParamInfo<EngineKind>& info) {
  const char* names[] = {"plain", "uring", "uring_all"};
  return names[static_cast<int>(info.param)];
}

INSTANTIATE_TEST_SUITE_P(Engines, DirectIoTest,
                         ::testing::Values(EngineKind::kBlocking, EngineKind::kUring,
                                           EngineKind::kUringAll),
                         direct_engine_name);

// Tests of system call results that a healthy disk never produces.
class DirectIoErrorTest : public ::testing::Test {
 protected:
  void SetUp() override {
    char pattern[] = "/tmp/quorate-laid-XXXXXX";
    file_ = std::make_shared<FileState>(::mkstemp(pattern), "log");
    path_ = pattern;
    file_->unsynced = false;
  }
  void TearDown() override { ::unlink(path_.c_str()); }

  [[nodiscard]] bool lay() {
    file_->queued.push_back({0, {block_}, SyncMode::kData, nullptr, Status()});
    const bool is_direct_write = file_->prepare_direct_batch();
    file_->running.clear();
    file_->queued.clear();
    return is_direct_write;
  }
  [[nodiscard]] std::string content() const {
    std::string bytes(2 * kBlock, '\0');
    bytes.resize(static_cast<size_t>(::pread(file_->descriptor, bytes.data(), bytes.size(), 0)));
    return bytes;
  }

  const std::string block_ = std::string(kBlock, 'b');
  std::shared_ptr<FileState> file_;
  std::string path_;
};

TEST_F(DirectIoErrorTest, a_short_direct_write_is_repeated_through_the_page_cache) {
  for (const int result : {0, 512, -ENOMEM}) {
    ASSERT_TRUE(lay());
    ASSERT_EQ(::ftruncate(file_->descriptor, 0), 0);
    EXPECT_TRUE(file_->finish_direct_write(result).ok());
    EXPECT_EQ(content(), block_) << result;
  }
}

TEST_F(DirectIoErrorTest, direct_io_is_disabled_once_the_device_refuses_it) {
  ASSERT_TRUE(lay());
  EXPECT_TRUE(file_->finish_direct_write(-EINVAL).ok());
  EXPECT_EQ(content(), block_);
  EXPECT_FALSE(lay());
}

TEST_F(DirectIoErrorTest, a_write_that_the_device_failed_is_not_retried) {
  ASSERT_TRUE(lay());
  EXPECT_FALSE(file_->finish_direct_write(-EIO).ok());
  EXPECT_EQ(content(), "");
}

TEST_F(DirectIoErrorTest, a_read_during_a_direct_write_is_served_from_the_write_buffer) {
  ASSERT_EQ(::pwrite(file_->descriptor, "on the disk", 11, 0), 11);
  File reader(file_, nullptr, {});
  std::string out(2 * kBlock, '\0');
  ASSERT_TRUE(lay());
  EXPECT_EQ(reader.read(0, out).value(), kBlock);
  EXPECT_EQ(out.substr(0, kBlock), block_);
  EXPECT_EQ(reader.read(kBlock - 3, std::span<char>(out).first(8)).value(), 3u);
  EXPECT_EQ(reader.read(kBlock, out).value(), 0u);
  EXPECT_TRUE(file_->finish_direct_write(static_cast<int>(kBlock)).ok());
  EXPECT_EQ(reader.read(0, out).value(), 11u);
}

TEST_F(DirectIoErrorTest, direct_writes_work_again_after_the_buffer_was_released) {
  ASSERT_TRUE(lay());
  EXPECT_TRUE(file_->finish_direct_write(static_cast<int>(kBlock)).ok());
  file_->direct_writer.release();
  EXPECT_TRUE(file_->direct_writer.bytes().empty());
  EXPECT_TRUE(lay());
  EXPECT_EQ(file_->direct_writer.bytes(), block_);
}

}  // namespace
}  // namespace quorate::os
