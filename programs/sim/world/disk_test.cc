// SPDX-License-Identifier: Apache-2.0
// Tests of which data a simulated disk keeps and which it loses.
#include "programs/sim/world/disk.h"

#include <gtest/gtest.h>

#include <set>

namespace quorate::sim {
namespace {

class disk : public ::testing::Test {
 protected:
  std::unique_ptr<env::File> make(const std::string& path) {
    auto file = files.open(path, env::OpenMode::kCreate);
    EXPECT_TRUE(file.ok());
    return std::move(file).value();
  }
  std::string read(const std::string& path) {
    auto file = files.open(path, env::OpenMode::kRead);
    if (!file.ok()) {
      return "<none>";
    }
    std::string out((*file)->size().value(), ' ');
    EXPECT_TRUE((*file)->read(0, out).ok());
    return out;
  }
  void run() { world.run_until(world.now() + Duration::seconds(1)); }

  World world{11};
  DiskImage image{world};
  IncarnationId incarnation = world.begin_incarnation();
  Disk files{image, incarnation};
};

TEST_F(disk, a_synced_file_with_a_synced_name_survives_every_crash) {
  auto file = make("a");
  ASSERT_TRUE(file->write_blocking(0, "hello").ok());
  ASSERT_TRUE(file->sync_blocking().ok());
  ASSERT_TRUE(files.sync_directory("").ok());
  for (int i = 0; i < 50; ++i) {
    image.crash();
    ASSERT_EQ(read("a"), "hello");
  }
}

TEST_F(disk, an_unsynced_write_is_kept_lost_or_torn) {
  std::set<std::string> seen;
  for (int i = 0; i < 300; ++i) {
    image.wipe();
    auto file = make("a");
    ASSERT_TRUE(file->sync_blocking().ok());
    ASSERT_TRUE(files.sync_directory("").ok());
    ASSERT_TRUE(file->write_blocking(0, "ab").ok());
    image.crash();
    seen.insert(read("a"));
  }
  EXPECT_TRUE(seen.contains("ab") && seen.contains("") && seen.contains("a"));
}

TEST_F(disk, a_name_without_a_synced_directory_may_be_lost) {
  int lost = 0;
  for (int i = 0; i < 100; ++i) {
    image.wipe();
    auto file = make("a");
    ASSERT_TRUE(file->write_blocking(0, "x").ok());
    ASSERT_TRUE(file->sync_blocking().ok());
    image.crash();
    lost += read("a") == "<none>" ? 1 : 0;
  }
  EXPECT_GT(lost, 10);
  EXPECT_LT(lost, 90);
}

TEST_F(disk, a_completed_durable_rename_survives_a_crash) {
  std::set<std::string> seen;
  for (int64_t micros = 0; micros < 1'000; micros += 20) {
    image.wipe();
    {
      auto file = make("old");
      ASSERT_TRUE(file->write_blocking(0, "x").ok());
      ASSERT_TRUE(file->sync_blocking().ok());
      ASSERT_TRUE(files.sync_directory("").ok());
    }
    bool done = false;
    files.rename_durably("old", "new", [&done](const Status& status) { done = status.ok(); });
    EXPECT_FALSE(done);
    world.run_until(world.now() + Duration::micros(micros));
    image.crash();
    const bool renamed = read("new") == "x";
    EXPECT_NE(read("old") == "x", renamed) << "one of both";
    EXPECT_TRUE(renamed || !done);
    seen.insert(done ? "done" : renamed ? "renamed" : "old");
    image.wipe();
    run();
  }
  EXPECT_EQ(seen.size(), 3u);
}

TEST_F(disk, a_rename_is_all_or_nothing) {
  for (int i = 0; i < 100; ++i) {
    image.wipe();
    for (const char* name : {"old", "new"}) {
      auto file = make(name);
      ASSERT_TRUE(file->write_blocking(0, name).ok());
      ASSERT_TRUE(file->sync_blocking().ok());
    }
    ASSERT_TRUE(files.sync_directory("").ok());
    ASSERT_TRUE(files.rename("new", "old").ok());
    image.crash();
    if (read("new") == "<none>") {
      ASSERT_EQ(read("old"), "new");
    } else {
      ASSERT_EQ(read("old"), "old");
    }
  }
}

TEST_F(disk, asynchronous_writes_complete_in_order_and_a_sync_covers_those_before_it) {
  auto file = make("a");
  ASSERT_TRUE(files.sync_directory("").ok());
  std::string order;
  file->write(0, {"ab", "cd"}, env::SyncMode::kNone, [&](const Status&) { order += '1'; });
  file->write(4, {"ef"}, env::SyncMode::kData, [&](const Status&) { order += '2'; });
  EXPECT_EQ(order, "");
  run();
  EXPECT_EQ(order, "12");
  image.crash();
  EXPECT_EQ(read("a"), "abcdef");
}

TEST_F(disk, the_callbacks_of_a_destroyed_file_never_run) {
  auto file = make("a");
  file->write(0, {"ab"}, env::SyncMode::kData, [](const Status&) { FAIL(); });
  file.reset();
  run();
}

TEST_F(disk, a_later_sync_does_not_make_the_writes_of_a_failed_sync_durable) {
  int lost = 0;
  for (int i = 0; i < 60; ++i) {
    image.wipe();
    image.set_parameters({});
    auto file = make("a");
    ASSERT_TRUE(files.sync_directory("").ok());
    ASSERT_TRUE(file->write_blocking(0, "xy").ok());
    DiskParameters failing;
    failing.sync_fails_ppm = 1'000'000;
    image.set_parameters(failing);
    EXPECT_FALSE(file->sync_blocking().ok());
    image.set_parameters({});
    EXPECT_TRUE(file->sync_blocking().ok());
    image.crash();
    lost += read("a") != "xy" ? 1 : 0;
  }
  EXPECT_GT(lost, 10);
}

TEST_F(disk, a_full_disk_refuses_appends_but_accepts_overwrites) {
  DiskParameters small;
  small.capacity_bytes = 10;
  image.set_parameters(small);
  auto file = make("a");
  EXPECT_TRUE(file->write_blocking(0, "0123456789").ok());
  EXPECT_EQ(file->write_blocking(5, "0123456789").code(), Code::kResourceExhausted);
  EXPECT_TRUE(file->write_blocking(0, "9876543210").ok());
  ASSERT_TRUE(files.remove("a").ok());
  EXPECT_TRUE(make("b")->write_blocking(0, "0123456789").ok());
}

TEST_F(disk, a_scheduled_disk_freeze_fails_all_operations_from_the_chosen_one_on) {
  auto file = make("a");
  ASSERT_TRUE(files.sync_directory("").ok());
  ASSERT_TRUE(file->write_blocking(0, "old").ok());
  ASSERT_TRUE(file->sync_blocking().ok());
  image.schedule_power_cut(2);
  EXPECT_TRUE(file->write_blocking(0, "new").ok());
  EXPECT_FALSE(file->sync_blocking().ok());
  EXPECT_TRUE(image.frozen());
  EXPECT_FALSE(files.rename("a", "b").ok());
  file.reset();
  image.crash();
  EXPECT_FALSE(image.frozen());
  EXPECT_EQ(read("b"), "<none>");
  EXPECT_EQ(read("a").size(), 3u);
}

TEST_F(disk, bit_rot_flips_one_synced_bit) {
  EXPECT_EQ(image.flip_bit(""), "");
  ASSERT_TRUE(files.make_directory("wal").ok());
  auto file = make("wal/x");
  ASSERT_TRUE(file->write_blocking(0, "abc").ok());
  ASSERT_TRUE(file->sync_blocking().ok());
  EXPECT_EQ(image.flip_bit(""), "") << "a file without a durable name is not rotted";
  ASSERT_TRUE(files.sync_directory("wal").ok());
  EXPECT_NE(image.flip_bit("wal"), "");
  EXPECT_NE(read("wal/x"), "abc");
}

TEST_F(disk, injected_corruption_spares_the_recently_synced_bytes) {
  ASSERT_TRUE(files.make_directory("wal").ok());
  auto file = make("wal/x");
  ASSERT_TRUE(files.sync_directory("wal").ok());
  const std::string piece(64, 'a');
  for (uint64_t i = 0; i < 16; ++i) {
    ASSERT_TRUE(file->write_blocking(i * 64, piece).ok());
    ASSERT_TRUE(file->sync_blocking().ok());
  }
  EXPECT_EQ(image.overwrite_with_garbage("wal"), "");
  ASSERT_TRUE(file->write_blocking(16 * 64, piece).ok());
  ASSERT_TRUE(file->sync_blocking().ok());
  while (image.overwrite_with_garbage("wal").empty()) {
  }
  EXPECT_NE(read("wal/x").substr(0, 64), piece);
  EXPECT_EQ(read("wal/x").substr(64), std::string(16 * 64, 'a'));
}

}  // namespace
}  // namespace quorate::sim
