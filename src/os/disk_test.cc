// SPDX-License-Identifier: Apache-2.0
#include "os/disk.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <optional>
#include <string>
#include <thread>
#include <vector>

namespace quorate::os {
namespace {

using EngineKind = Disk::EngineKind;
using env::OpenMode;
using env::SyncMode;

class DiskTest : public ::testing::TestWithParam<EngineKind> {
 protected:
  void SetUp() override {
    std::string pattern = ::testing::TempDir() + "/quorate-disk-XXXXXX";
    ASSERT_NE(::mkdtemp(pattern.data()), nullptr);
    root_ = pattern;
    disk_ = open_disk(root_);
  }
  void TearDown() override {
    disk_.reset();
    std::filesystem::remove_all(root_);
  }

  std::unique_ptr<Disk> open_disk(const std::string& root) {
    Result<std::unique_ptr<Disk>> disk = Disk::open(loop_, root, Disk::Options{GetParam()});
    EXPECT_TRUE(disk.ok()) << disk.status().to_string();
    return std::move(disk).value();
  }

  std::unique_ptr<env::File> open_file(const std::string& path) {
    Result<std::unique_ptr<env::File>> file = disk_->open(path, OpenMode::kCreate);
    EXPECT_TRUE(file.ok()) << file.status().to_string();
    return std::move(file).value();
  }

  // Runs the loop until `done` returns true, for at most 20 seconds.
  template <class Done>
  void turn_until(Done done) {
    const Instant limit = loop_.clock().now() + Duration::seconds(20);
    while (!done() && loop_.clock().now() < limit) {
      loop_.turn();
    }
    EXPECT_TRUE(done());
  }

  static std::string content(env::File& file) {
    std::string bytes(file.size().value(), '\0');
    EXPECT_EQ(file.read(0, bytes).value(), bytes.size());
    return bytes;
  }

  Loop loop_;
  std::string root_;
  std::unique_ptr<Disk> disk_;
};

TEST_P(DiskTest, a_write_completes_in_the_loop_and_never_inside_the_call) {
  const std::unique_ptr<env::File> file = open_file("log");
  bool done = false;
  const std::string bytes = "hello";
  file->write(3, {bytes, " ", "world"}, SyncMode::kData, [&](Status status) {
    EXPECT_TRUE(status.ok()) << status.to_string();
    done = true;
  });
  EXPECT_FALSE(done);
  turn_until([&] { return done; });
  EXPECT_EQ(content(*file), std::string(3, '\0') + "hello world");
}

TEST_P(DiskTest, callbacks_of_a_file_come_in_the_order_of_submission) {
  const std::unique_ptr<env::File> file = open_file("log");
  std::vector<int> order;
  std::function<void(int)> submit = [&](int i) {
    file->write(static_cast<uint64_t>(i), {"x"}, i % 3 == 0 ? SyncMode::kData : SyncMode::kNone,
                [&, i](Status status) {
                  EXPECT_TRUE(status.ok());
                  order.push_back(i);
                  if (i < 100) {
                    submit(i + 100);
                  }
                });
  };
  for (int i = 0; i < 100; ++i) {
    submit(i);
  }
  turn_until([&] { return order.size() == 200; });
  std::vector<int> expected;
  for (int i = 0; i < 200; ++i) {
    expected.push_back(i);
  }
  EXPECT_EQ(order, expected);
}

TEST_P(DiskTest, writes_of_one_loop_iteration_share_one_sync) {
  const std::unique_ptr<env::File> file = open_file("log");
  int done = 0;
  for (int i = 0; i < 50; ++i) {
    file->write(static_cast<uint64_t>(i), {"x"}, SyncMode::kData, [&](Status) { ++done; });
  }
  turn_until([&] { return done == 50; });
  EXPECT_EQ(disk_->counters().writes, 50u);
  EXPECT_EQ(disk_->counters().bytes, 50u);
  EXPECT_EQ(disk_->counters().syncs, 1u);
}

TEST_P(DiskTest, many_files_are_written_in_one_loop_iteration) {
  std::vector<std::unique_ptr<env::File>> files;
  size_t done = 0;
  for (int i = 0; i < 100; ++i) {
    files.push_back(open_file("file-" + std::to_string(i)));
    files.back()->write(0, {"content"}, SyncMode::kData, [&](Status status) {
      EXPECT_TRUE(status.ok());
      ++done;
    });
  }
  turn_until([&] { return done == files.size(); });
  for (const std::unique_ptr<env::File>& file : files) {
    EXPECT_EQ(content(*file), "content");
  }
}

TEST_P(DiskTest, a_write_of_very_many_pieces_arrives_whole) {
  const std::unique_ptr<env::File> file = open_file("log");
  const std::vector<std::string> source(5000, "piece.");
  const std::vector<std::string_view> pieces(source.begin(), source.end());
  bool done = false;
  file->write(0, pieces, SyncMode::kNone, [&](Status status) { done = status.ok(); });
  turn_until([&] { return done; });
  EXPECT_EQ(content(*file).size(), 30'000u);
}

TEST_P(DiskTest, a_closed_file_never_calls_back) {
  std::unique_ptr<env::File> file = open_file("log");
  const std::unique_ptr<env::File> other = open_file("other");
  file->write(0, {"queued"}, SyncMode::kData, [](Status) { FAIL() << "the file is gone"; });
  if (GetParam() != EngineKind::kBlocking) {
    loop_.turn();  // the sync is in flight when the file is closed
  }
  bool done = false;
  other->write(0, {"x"}, SyncMode::kData, [&](Status) { done = true; });
  file.reset();
  turn_until([&] { return done; });
}

TEST_P(DiskTest, a_callback_may_close_its_own_file_and_the_disk) {
  std::unique_ptr<env::File> file = open_file("log");
  int calls = 0;
  for (int i = 0; i < 2; ++i) {
    file->write(0, {"x"}, SyncMode::kData, [&](Status) {
      ++calls;
      file.reset();
      disk_.reset();
    });
  }
  turn_until([&] { return calls > 0; });
  loop_.turn();
  EXPECT_EQ(calls, 1);
}

TEST_P(DiskTest, a_file_that_outlives_its_disk_never_calls_back) {
  const std::unique_ptr<env::File> file = open_file("log");
  file->write(0, {"x"}, SyncMode::kData, [](Status) { FAIL() << "the disk is gone"; });
  disk_.reset();
  file->write(0, {"x"}, SyncMode::kData, [](Status) { FAIL() << "the disk is gone"; });
  for (int i = 0; i < 10; ++i) {
    loop_.turn();
  }
}

TEST_P(DiskTest, a_failed_write_says_why_and_its_neighbours_succeed) {
  Result<std::unique_ptr<env::File>> reader = disk_->open("log", OpenMode::kCreate);
  ASSERT_TRUE(reader.ok());
  reader = disk_->open("log", OpenMode::kRead);
  ASSERT_TRUE(reader.ok());
  const std::unique_ptr<env::File> file = open_file("good");
  std::vector<Code> codes;
  (*reader)->write(0, {"x"}, SyncMode::kData, [&](Status status) {
    EXPECT_NE(status.message().find("Bad file descriptor"), std::string::npos);
    codes.push_back(status.code());
  });
  file->write(0, {"x"}, SyncMode::kData, [&](Status status) { codes.push_back(status.code()); });
  turn_until([&] { return codes.size() == 2; });
  EXPECT_EQ(codes[0] == Code::kOk, codes[1] != Code::kOk);
  EXPECT_EQ(disk_->counters().failures, 1u);
}

TEST_P(DiskTest, a_full_file_system_is_resource_exhausted) {
  const std::string mount = root_ + "/tiny";
  ASSERT_EQ(::mkdir(mount.c_str(), 0755), 0);
  if (::mount("tmpfs", mount.c_str(), "tmpfs", 0, "size=64k") != 0) {
    GTEST_SKIP() << "mounting a tmpfs needs root";
  }
  const std::string big(256 * 1024, 'x');
  {
    const std::unique_ptr<env::File> file = open_file("tiny/log");
    EXPECT_EQ(file->write_blocking(0, big).code(), Code::kResourceExhausted);
    std::vector<Code> codes;
    file->write(0, {big}, SyncMode::kData, [&](Status status) { codes.push_back(status.code()); });
    file->write(0, {"small"}, SyncMode::kData,
                [&](Status status) { codes.push_back(status.code()); });
    turn_until([&] { return codes.size() == 2; });
    EXPECT_EQ(codes, (std::vector<Code>{Code::kResourceExhausted, Code::kOk}));
  }
  EXPECT_EQ(::umount(mount.c_str()), 0);
}

TEST_P(DiskTest, without_free_descriptors_only_opening_fails) {
  // UBSan needs a pipe when it first checks a dynamic type, so another disk shows it the types.
  bool has_ended = false;
  disk_->rename_durably("missing", "other", [&](const Status&) { has_ended = true; });
  turn_until([&] { return has_ended; });
  disk_.reset();
  disk_ = open_disk(root_);

  ASSERT_TRUE(disk_->make_directory("wal").ok());
  const std::unique_ptr<env::File> file = open_file("wal/old");
  rlimit before{};
  ASSERT_EQ(::getrlimit(RLIMIT_NOFILE, &before), 0);
  const rlimit exhausted{3, before.rlim_max};
  ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &exhausted), 0);
  const Status opened = disk_->open("wal/other", OpenMode::kCreate).status();
  const Status root_synced = disk_->sync_directory("");
  std::optional<Status> renamed;
  disk_->rename_durably("wal/old", "wal/new", [&](const Status& status) { renamed = status; });
  turn_until([&] { return renamed.has_value(); });
  ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &before), 0);
  EXPECT_EQ(opened.reason(), Reason::kOutOfDescriptors);
  EXPECT_TRUE(root_synced.ok());
  EXPECT_TRUE(renamed == Status::success());
  EXPECT_EQ(disk_->list("wal").value(), std::vector<std::string>{"new"});
}

// Counts this process's open descriptors of unlinked files.
int nameless() {
  int count = 0;
  std::error_code error;
  for (const auto& entry : std::filesystem::directory_iterator("/proc/self/fd", error)) {
    const std::string target = std::filesystem::read_symlink(entry.path(), error).string();
    count += target.ends_with("/large (deleted)") ? 1 : 0;
  }
  return count;
}

TEST_P(DiskTest, a_large_file_is_unlinked_at_once_and_its_space_is_freed_soon) {
  const std::string bytes(3 * 1024 * 1024, 'x');
  std::unique_ptr<env::File> file = open_file("large");
  bool written = false;
  file->write(0, {bytes}, SyncMode::kData, [&](const Status& status) { written = status.ok(); });
  turn_until([&] { return written; });
  file.reset();
  for (int round = 0; round < 2; ++round) {
    EXPECT_EQ(disk_->remove("large").ok(), round == 0);
    EXPECT_EQ(disk_->open("large", OpenMode::kRead).status().code(), Code::kNotFound);
  }
  turn_until([] { return nameless() == 0; });
}

uint64_t size_of(int descriptor) {
  struct stat info{};
  EXPECT_EQ(::fstat(descriptor, &info), 0);
  return static_cast<uint64_t>(info.st_size);
}

TEST_P(DiskTest, the_space_of_a_large_file_is_freed_incrementally) {
  constexpr uint64_t kBytes = 3 * 1024 * 1024;
  ASSERT_TRUE(open_file("large")->write_blocking(0, std::string(kBytes, 'x')).ok());
  ASSERT_TRUE(disk_->remove("large").ok());
  int held = -1;
  for (int fd = 0; fd < 1'000 && held < 0; ++fd) {
    std::error_code error;
    const std::filesystem::path link = "/proc/self/fd/" + std::to_string(fd);
    const std::string target = std::filesystem::read_symlink(link, error).string();
    held = target.ends_with("/large (deleted)") ? ::dup(fd) : -1;
  }
  ASSERT_GE(held, 0);
  uint64_t before = kBytes;
  turn_until([&] {
    const uint64_t now = size_of(held);
    EXPECT_LE(before - now, 1024u * 1024) << "all at once is what the disk stands still for";
    before = now;
    return nameless() == 1;  // only the test's own descriptor is left
  });
  EXPECT_LE(before, 512u * 1024);
  ::close(held);
}

TEST_P(DiskTest, a_removed_file_is_not_truncated_while_it_is_open_or_hard_linked) {
  const std::string bytes(3 * 1024 * 1024, 'x');
  for (const char* name : {"read", "linked"}) {
    ASSERT_TRUE(open_file(name)->write_blocking(0, bytes).ok());
  }
  const auto reader = disk_->open("read", OpenMode::kRead);
  ASSERT_EQ(::link((root_ + "/linked").c_str(), (root_ + "/other").c_str()), 0);
  ASSERT_TRUE(disk_->remove("read").ok());
  ASSERT_TRUE(disk_->remove("linked").ok());
  const Instant end = loop_.clock().now() + Duration::millis(30);
  turn_until([&] { return loop_.clock().now() >= end; });
  EXPECT_TRUE(content(**reader) == bytes);
  EXPECT_TRUE(content(*disk_->open("other", OpenMode::kRead).value()) == bytes);
}

TEST_P(DiskTest, closing_the_disk_frees_the_remaining_space_of_removed_files) {
  for (const char* name : {"a/large", "b/large"}) {
    ASSERT_TRUE(disk_->make_directory(std::string(name, 1)).ok());
    ASSERT_TRUE(open_file(name)->write_blocking(0, std::string(2'000'000, 'x')).ok());
    ASSERT_TRUE(disk_->remove(name).ok());
  }
  EXPECT_EQ(nameless(), 2);
  disk_.reset();
  EXPECT_EQ(nameless(), 0);
}

TEST_P(DiskTest, a_durable_rename_runs_in_the_background_and_completes_on_the_loop) {
  ASSERT_TRUE(disk_->make_directory("in").ok());
  ASSERT_TRUE(open_file("in/old")->write_blocking(0, "x").ok());
  std::vector<Code> answers;
  const auto keep = [&answers](const Status& status) { answers.push_back(status.code()); };
  disk_->rename_durably("in/old", "in/new", keep);
  disk_->rename_durably("in/old", "in/newer", keep);
  disk_->rename_durably("in/new", "../out", keep);
  EXPECT_TRUE(answers.empty()) << "never inside the call";
  turn_until([&] { return answers.size() == 3; });
  EXPECT_EQ(answers, (std::vector<Code>{Code::kOk, Code::kNotFound, Code::kInvalidArgument}));
  EXPECT_EQ(disk_->list("in").value(), std::vector<std::string>{"new"});
}

TEST_P(DiskTest, a_locked_directory_is_refused_until_its_first_user_closes_it) {
  const Result<std::unique_ptr<Disk>> second = Disk::open(loop_, root_);
  ASSERT_FALSE(second.ok());
  EXPECT_EQ(second.status().code(), Code::kUnavailable);
  disk_.reset();
  EXPECT_TRUE(Disk::open(loop_, root_).ok());
}

TEST_P(DiskTest, a_killed_process_leaves_no_lock_behind) {
  disk_.reset();
  int ready[2];
  ASSERT_EQ(::pipe(ready), 0);
  const pid_t child = ::fork();
  if (child == 0) {
    const int lock = ::open((root_ + "/lock").c_str(), O_RDWR | O_CREAT, 0644);
    Loop loop;
    const Result<std::unique_ptr<Disk>> disk = Disk::open(loop, root_, {EngineKind::kBlocking});
    const char byte = disk.ok() && lock >= 0 ? 'y' : 'n';
    if (::write(ready[1], &byte, 1) == 1) {
      ::pause();
    }
    ::_exit(1);
  }
  char byte = 0;
  ASSERT_EQ(::read(ready[0], &byte, 1), 1);
  EXPECT_EQ(byte, 'y');
  EXPECT_EQ(Disk::open(loop_, root_).status().code(), Code::kUnavailable);
  ASSERT_EQ(::kill(child, SIGKILL), 0);
  ASSERT_EQ(::waitpid(child, nullptr, 0), child);
  EXPECT_TRUE(Disk::open(loop_, root_).ok());
  ::close(ready[0]);
  ::close(ready[1]);
}

TEST_P(DiskTest, files_can_be_created_listed_renamed_and_removed) {
  ASSERT_TRUE(disk_->make_directory("wal").ok());
  ASSERT_TRUE(disk_->make_directory("wal").ok());
  for (const char* name : {"wal/b", "wal/a"}) {
    ASSERT_TRUE(open_file(name)->write_blocking(0, name).ok());
  }
  ASSERT_TRUE(disk_->sync_directory("wal").ok());
  EXPECT_EQ(disk_->list("wal").value(), (std::vector<std::string>{"a", "b"}));
  ASSERT_TRUE(disk_->rename("wal/b", "wal/a").ok());
  EXPECT_EQ(disk_->list("wal").value(), (std::vector<std::string>{"a"}));
  EXPECT_EQ(content(*disk_->open("wal/a", OpenMode::kRead).value()), "wal/b");
  EXPECT_EQ(disk_->list("").value(), (std::vector<std::string>{"wal"})) << "without the lock";
  EXPECT_TRUE(disk_->sync_directory("").ok());
  ASSERT_TRUE(disk_->remove("wal/a").ok());
  EXPECT_EQ(disk_->remove("wal/a").code(), Code::kNotFound);
  ASSERT_TRUE(disk_->remove("wal").ok());
  EXPECT_EQ(disk_->list("wal").status().code(), Code::kNotFound);
}

TEST_P(DiskTest, reads_stop_at_the_end_and_missing_files_are_not_found) {
  EXPECT_EQ(disk_->open("none", OpenMode::kRead).status().code(), Code::kNotFound);
  EXPECT_EQ(disk_->open("none", OpenMode::kWrite).status().code(), Code::kNotFound);
  const std::unique_ptr<env::File> file = open_file("some");
  ASSERT_TRUE(file->write_blocking(0, "0123456789").ok());
  ASSERT_TRUE(file->truncate(8).ok());
  ASSERT_TRUE(file->sync_blocking().ok());
  char out[16];
  EXPECT_EQ(file->read(5, out).value(), 3u);
  EXPECT_EQ(std::string(out, 3), "567");
  EXPECT_EQ(file->read(8, out).value(), 0u);
  EXPECT_EQ(file->size().value(), 8u);
}

TEST_P(DiskTest, no_path_leaves_the_root) {
  for (const char* path : {"/etc/passwd", "../x", "a/../../x", ".."}) {
    EXPECT_EQ(disk_->open(path, OpenMode::kCreate).status().code(), Code::kInvalidArgument) << path;
    EXPECT_EQ(disk_->list(path).status().code(), Code::kInvalidArgument) << path;
    EXPECT_EQ(disk_->remove(path).code(), Code::kInvalidArgument) << path;
    EXPECT_EQ(disk_->make_directory(path).code(), Code::kInvalidArgument) << path;
    EXPECT_EQ(disk_->rename("a", path).code(), Code::kInvalidArgument) << path;
  }
}

TEST_P(DiskTest, zero_filling_runs_in_the_background_and_completes_on_the_loop) {
  const std::unique_ptr<env::File> file = open_file("ahead");
  ASSERT_TRUE(file->write_blocking(0, std::string(20'000, 'x')).ok());
  int done = 0;
  const auto count = [&done](Status status) {
    EXPECT_TRUE(status.ok()) << status.to_string();
    ++done;
  };
  file->write_zeros(0, env::File::kBlockBytes, SyncMode::kNone, count);
  file->write_zeros(8192, 100, SyncMode::kData, count);  // less than a block: through the cache
  EXPECT_EQ(done, 0) << "never inside the call";
  turn_until([&] { return done == 2; });
  std::string expected(20'000, 'x');
  expected.replace(0, 4096, 4096, '\0');
  expected.replace(8192, 100, 100, '\0');
  EXPECT_EQ(content(*file), expected);
}

TEST_P(DiskTest, zero_filling_does_not_call_back_after_the_file_is_closed) {
  std::unique_ptr<env::File> file = open_file("ahead");
  bool heard = false;
  file->write_zeros(0, env::File::kBlockBytes, SyncMode::kData, [&heard](Status) { heard = true; });
  file.reset();
  disk_.reset();  // waits for the thread
  loop_.turn();
  EXPECT_FALSE(heard);
}

TEST_P(DiskTest, a_background_write_stores_all_bytes_and_completes_on_the_loop) {
  const std::unique_ptr<env::File> file = open_file("aside");
  std::string expected(env::File::kBlockBytes, 'h');
  ASSERT_TRUE(file->write_blocking(0, expected).ok());
  int done = 0;
  const auto count = [&done](Status status) {
    EXPECT_TRUE(status.ok()) << status.to_string();
    ++done;
  };
  for (const size_t blocks : {1, 0, 77, 32}) {
    std::string bytes(blocks * env::File::kBlockBytes, '\0');
    for (size_t i = 0; i < bytes.size(); ++i) {
      bytes[i] = static_cast<char>((i * 31 + blocks) >> (i % 3));
    }
    const int before = done;
    file->write_background(expected.size(), bytes, blocks == 1 ? SyncMode::kNone : SyncMode::kData,
                           count);
    EXPECT_EQ(done, before) << "never inside the call";
    turn_until([&] { return done == before + 1; });
    expected += bytes;
  }
  file->write(expected.size(), {"the end"}, SyncMode::kData, count);
  turn_until([&] { return done == 5; });
  EXPECT_TRUE(content(*file) == expected + "the end");
}

TEST_P(DiskTest, discarding_blocks_frees_their_space) {
  constexpr size_t kPage = env::File::kBlockBytes;
  const std::unique_ptr<env::File> file = open_file("holes");
  ASSERT_TRUE(file->write_blocking(0, std::string(64 * kPage, 'x')).ok());
  ASSERT_TRUE(file->sync_blocking().ok());
  file->discard(16 * kPage, 32 * kPage);
  bool done = false;  // set by a job queued after the discard
  file->write_background(64 * kPage, "", SyncMode::kData, [&done](const Status&) { done = true; });
  turn_until([&] { return done; });
  struct stat status{};
  ASSERT_EQ(::stat((root_ + "/holes").c_str(), &status), 0);
  EXPECT_LE(static_cast<size_t>(status.st_blocks) * 512, 40 * kPage);
  EXPECT_EQ(content(*file).substr(0, 16 * kPage), std::string(16 * kPage, 'x'));
  EXPECT_EQ(file->size().value(), 64 * kPage);
}

TEST_P(DiskTest, a_background_write_does_not_call_back_after_the_file_is_closed) {
  std::unique_ptr<env::File> file = open_file("aside");
  bool heard = false;
  file->write_background(0, std::string(env::File::kBlockBytes, 'x'), SyncMode::kData,
                         [&heard](Status) { heard = true; });
  file.reset();
  disk_.reset();  // waits for the thread
  loop_.turn();
  EXPECT_FALSE(heard);
}

TEST_P(DiskTest, a_failed_synced_background_write_fails_all_later_writes) {
  if (::access("/dev/full", W_OK) != 0) {
    GTEST_SKIP() << "no /dev/full here";
  }
  std::filesystem::create_symlink("/dev/full", root_ + "/full");
  const std::unique_ptr<env::File> file = open_file("full");
  std::vector<Status> answers;
  const auto keep = [&answers](Status status) { answers.push_back(std::move(status)); };
  file->write_background(0, std::string(env::File::kBlockBytes, 'x'), SyncMode::kData, keep);
  turn_until([&] { return answers.size() == 1; });
  EXPECT_FALSE(answers[0].ok());
  file->write_background(0, "", SyncMode::kData, keep);
  file->write(0, {""}, SyncMode::kData, keep);
  turn_until([&] { return answers.size() == 3; });
  EXPECT_FALSE(answers[1].ok());
  EXPECT_FALSE(answers[2].ok());
}

TEST_P(DiskTest, a_long_series_of_small_syncs_completes_with_the_right_contents) {
  const std::unique_ptr<env::File> file = open_file("log");
  const std::string block(512, 'b');
  uint64_t done = 0;
  std::function<void()> next = [&] {
    file->write(done * block.size(), {block}, SyncMode::kData, [&](Status status) {
      EXPECT_TRUE(status.ok());
      if (++done < 200) {
        next();
      }
    });
  };
  next();
  turn_until([&] { return done == 200; });
  EXPECT_EQ(content(*file), std::string(200 * 512, 'b'));
  EXPECT_EQ(disk_->counters().syncs, 200u);
  if (GetParam() == EngineKind::kUringAll) {
    EXPECT_EQ(disk_->counters().syncs_in_loop, 0u);
  }
}

TEST_P(DiskTest, every_sync_and_no_other_operation_reports_its_latency) {
  const std::unique_ptr<env::File> file = open_file("log");
  for (const SyncMode sync : {SyncMode::kData, SyncMode::kNone, SyncMode::kData}) {
    bool done = false;
    file->write(0, {"bytes"}, sync, [&](Status) { done = true; });
    turn_until([&] { return done; });
  }
  EXPECT_EQ(disk_->counters().sync_latency.count(), 2u);
  EXPECT_GT(disk_->counters().sync_latency.min(), 0u);
  EXPECT_LT(disk_->counters().sync_latency.max(), 60'000'000'000u);
}

TEST_P(DiskTest, the_time_of_a_sync_excludes_the_wait_for_a_busy_loop) {
  if (GetParam() == EngineKind::kBlocking) {
    GTEST_SKIP() << "its callbacks run right after the sync";
  }
  const std::unique_ptr<env::File> file = open_file("log");
  bool done = false;
  file->write(0, {"bytes"}, SyncMode::kData, [&](Status) { done = true; });
  const Instant began = loop_.clock().now();
  loop_.turn();
  // The loop is away for much longer than this machine takes for another sync of the file.
  ASSERT_TRUE(file->sync_blocking().ok());
  const Duration away = (loop_.clock().now() - began) * 2 + Duration::millis(100);
  std::this_thread::sleep_for(std::chrono::microseconds(away.micros()));
  turn_until([&] { return done; });
  EXPECT_LT(file->last_sync_time(), away);
}

// The response may depend on the receivers' work too, so their frames must not wait for the disk.
TEST_P(DiskTest, disk_writes_overlap_with_the_send_phase_of_the_loop) {
  if (GetParam() == EngineKind::kBlocking) {
    GTEST_SKIP() << "it has nothing beside the loop";
  }
  const std::unique_ptr<env::File> file = open_file("log");
  // Sync until the disk has proven fast enough to be synced in the loop, if it ever does.
  for (int i = 0; i < 300 && disk_->counters().syncs_in_loop < 5; ++i) {
    bool done = false;
    file->write(0, {"x"}, SyncMode::kData, [&](Status) { done = true; });
    turn_until([&] { return done; });
  }
  const uint64_t before = disk_->counters().syncs_in_loop;
  for (int i = 0; i < 20; ++i) {
    const uint64_t syncs = disk_->counters().syncs;
    bool done = false;
    file->write(0, {"x"}, SyncMode::kData, [&](Status) { done = true; });
    loop_.defer(Loop::Phase::kSend, [&] {
      EXPECT_EQ(disk_->counters().syncs, syncs + 1) << "it has not begun";
      EXPECT_FALSE(done) << "the frame waited for it";
    });
    loop_.turn();
    turn_until([&] { return done; });
  }
  EXPECT_EQ(disk_->counters().syncs_in_loop, before);
}

std::string engine_name(const ::testing::TestParamInfo<EngineKind>& info) {
  const char* names[] = {"plain", "uring", "uring_all"};
  return names[static_cast<int>(info.param)];
}

INSTANTIATE_TEST_SUITE_P(Engines, DiskTest,
                         ::testing::Values(EngineKind::kBlocking, EngineKind::kUring,
                                           EngineKind::kUringAll),
                         engine_name);

}  // namespace
}  // namespace quorate::os
