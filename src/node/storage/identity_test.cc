// SPDX-License-Identifier: Apache-2.0
// Tests of the identity file: its encoding, and how corruption is handled.
#include "node/storage/storage.h"

#include <gtest/gtest.h>

#include "base/codec.h"
#include "base/crc.h"
#include "programs/sim/world/disk.h"
#include "programs/sim/world/world.h"
#include "wal/faulty_disk_test.h"
#include "wal/manual_loop_test.h"

namespace quorate::node {
namespace {

const Identity kIdentity{77, NodeId(3), 12, 5, true, {GroupId(0), GroupId(700)}, 5};

TEST(identity, round_trips_and_every_damaged_byte_is_detected) {
  const std::string bytes = encode(kIdentity);
  ASSERT_TRUE(decode_identity(bytes).ok());
  EXPECT_EQ(*decode_identity(bytes), kIdentity);
  for (size_t i = 0; i < bytes.size() * 8; ++i) {
    std::string bad = bytes;
    bad[i / 8] = static_cast<char>(bad[i / 8] ^ (1 << (i % 8)));
    EXPECT_FALSE(decode_identity(bad).ok()) << i;
  }
}

TEST(identity, a_directory_of_an_earlier_build_is_refused_with_advice) {
  std::string bytes;
  Writer writer(bytes);
  writer.u32(0x51524944);
  writer.u8(1);
  writer.u64(77);
  writer.id(NodeId(3));
  writer.varint(12);
  writer.boolean(true);
  writer.varint(0);
  writer.u32(crc32c(bytes));
  EXPECT_NE(decode_identity(bytes).status().message().find("keep using"), std::string::npos);
}

TEST(identity, a_format_level_below_that_of_the_previous_release_is_refused) {
  Identity identity = kIdentity;
  for (identity.level = 0; identity.level <= kPreviousReleaseLevel; ++identity.level) {
    const bool is_supported = identity.level == 0 || identity.level == kPreviousReleaseLevel;
    EXPECT_EQ(decode_identity(encode(identity)).status(),
              is_supported ? Status() : old_level_error(identity.level));
  }
}

TEST(identity, a_flipped_bit_is_repaired_from_the_second_copy) {
  sim::World world(5);
  sim::DiskImage image(world);
  sim::Disk disk(image, world.begin_incarnation());
  EXPECT_FALSE(load_identity(disk)->has_value()) << "a new directory";
  ASSERT_TRUE(store_identity(disk, kIdentity).ok());
  for (int i = 0; i < 50; ++i) {
    ASSERT_NE(image.flip_bit("identity"), "");
    const Result<std::optional<Identity>> loaded = load_identity(disk);
    ASSERT_TRUE(loaded.ok()) << loaded.status().to_string();
    EXPECT_EQ(**loaded, kIdentity);
  }
}

TEST(identity, damage_to_both_copies_is_reported_and_not_mistaken_for_a_new_directory) {
  sim::World world(6);
  sim::DiskImage image(world);
  sim::Disk disk(image, world.begin_incarnation());
  ASSERT_TRUE(store_identity(disk, kIdentity).ok());
  for (int i = 0; i < 50; ++i) {
    (void)image.flip_bit("identity");
  }
  EXPECT_EQ(load_identity(disk).status().code(), Code::kCorrupted);
}

TEST(identity, a_bad_sector_in_either_copy_is_repaired_from_the_other) {
  wal::ManualLoop loop;
  for (const char* const name : {"identity", "identity.copy"}) {
    wal::FaultyDisk disk(loop);
    ASSERT_TRUE(store_identity(disk, kIdentity).ok());
    disk.node(name).bad_sectors.insert(0);
    const Result<std::optional<Identity>> loaded = load_identity(disk);
    ASSERT_TRUE(loaded.ok()) << name << ": " << loaded.status().to_string();
    EXPECT_EQ(**loaded, kIdentity);
    EXPECT_TRUE(disk.node(name).bad_sectors.empty()) << name << " was not written again";
  }
}

// A later start may succeed, but the exit code for corruption would say that it cannot.
TEST(identity, a_bad_sector_and_a_damaged_copy_are_reported_as_a_failure_of_the_disk) {
  wal::ManualLoop loop;
  for (const auto& [bad, damaged] :
       {std::pair("identity", "identity.copy"), std::pair("identity.copy", "identity")}) {
    wal::FaultyDisk disk(loop);
    ASSERT_TRUE(store_identity(disk, kIdentity).ok());
    disk.node(bad).bad_sectors.insert(0);
    disk.flip(damaged, 9, 3);
    EXPECT_EQ(load_identity(disk).status().code(), Code::kUnavailable) << bad;
  }
}

}  // namespace
}  // namespace quorate::node
