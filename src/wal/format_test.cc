// SPDX-License-Identifier: Apache-2.0
// Tests of the file format: round trips, rejection of altered bytes, and version 1's golden files.
#include "wal/format.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <fstream>
#include <sstream>

#include "base/crc.h"
#include "base/prng.h"
#include "testing/seed.h"
#include "testing/tree.h"
#include "wal/log_fixture_test.h"
#include "wal/segments.h"
#include "wal/snapshot_store.h"

namespace quorate::wal {
namespace {

BatchHeader some_header() {
  BatchHeader header;
  header.log_id = 0x1122334455667788;
  header.number = 42;
  header.durable_batch = 41;
  header.segment = 7;
  header.oldest_segment = 5;
  header.segment_file_bytes = 65536;
  header.directory_bytes = 100;
  header.payload_bytes = 1000;
  header.items = 3;
  header.live_batch_count = 17;
  return header;
}

DirectoryItem some_item(Prng& prng, ItemKind kind) {
  DirectoryItem item;
  item.kind = kind;
  item.tail_suspect = prng.bernoulli(1, 2);
  item.group = GroupId(static_cast<uint32_t>(prng.next()));
  item.incarnation = static_cast<uint16_t>(prng.next());
  item.previous_item_distance = prng.next() >> prng.below(64);
  if (item.has_state()) {
    item.state = {Term(prng.next()), NodeId(static_cast<uint32_t>(prng.next())),
                  Index(prng.next())};
  }
  if (kind == ItemKind::kBounds) {
    item.compacted = Index(prng.next());
    item.compacted_term = Term(prng.next());
  }
  if (kind == ItemKind::kState || kind == ItemKind::kBounds || kind == ItemKind::kMissing) {
    item.last_term = Term(prng.next());
  }
  if (kind == ItemKind::kState || kind == ItemKind::kBounds) {
    item.last = Index(prng.next());
  }
  if (kind == ItemKind::kMissing) {
    item.first = Index(prng.next());
    item.count = prng.next();
  }
  if (item.has_records()) {
    item.first = Index(prng.next());
    item.previous_term = Term(prng.next());
    auto offset = static_cast<uint32_t>(prng.below(1000));
    item.count = 1 + prng.below(kItemRecordsMax);
    for (uint64_t i = 0; i < item.count; ++i) {
      EntryDescriptor record{Term(prng.next()),
                             static_cast<uint8_t>(prng.next()),
                             Stamp::from_micros(static_cast<int64_t>(prng.next())),
                             static_cast<uint32_t>(prng.below(1000)),
                             static_cast<uint32_t>(prng.next()),
                             offset};
      offset += record.bytes;
      item.records.push_back(record);
    }
  }
  return item;
}

constexpr ItemKind kKinds[] = {ItemKind::kAppend, ItemKind::kPut,     ItemKind::kState,
                               ItemKind::kBounds, ItemKind::kMissing, ItemKind::kRemove};

TEST(wal_format, a_header_round_trips_and_any_altered_header_is_refused) {
  const BatchHeader header = some_header();
  for (const HeaderCopy side : {HeaderCopy::kHead, HeaderCopy::kTail}) {
    const std::string bytes = encode_header(header, side);
    EXPECT_EQ(decode_header(bytes, side), header);
    EXPECT_EQ(
        decode_header(bytes, side == HeaderCopy::kHead ? HeaderCopy::kTail : HeaderCopy::kHead),
        std::nullopt);
    for (size_t bit = 0; bit < bytes.size() * 8; ++bit) {
      std::string flipped = bytes;
      flipped[bit / 8] = static_cast<char>(flipped[bit / 8] ^ (1 << (bit % 8)));
      EXPECT_EQ(decode_header(flipped, side), std::nullopt) << bit;
    }
    for (size_t size = 0; size < bytes.size(); ++size) {
      EXPECT_EQ(decode_header(std::string_view(bytes).substr(0, size), side), std::nullopt);
    }
  }
}

TEST(wal_format, items_of_every_kind_round_trip) {
  Prng prng(testing::seed(1));
  DirectoryItem read;
  for (int i = 0; i < 600; ++i) {
    const DirectoryItem item = some_item(prng, kKinds[i % 6]);
    std::string bytes;
    encode_item(item, 99, bytes);
    ASSERT_EQ(decode_item(bytes, 99, read), bytes.size());
    EXPECT_EQ(read, item);
    EXPECT_EQ(decode_item(bytes, 98, read), 0u) << "an item of another batch";
  }
}

TEST(wal_format, any_altered_item_is_refused) {
  Prng prng(testing::seed(2));
  DirectoryItem read;
  for (const ItemKind kind : kKinds) {
    DirectoryItem item = some_item(prng, kind);
    if (item.has_records()) {
      item.records.resize(2);
    }
    std::string bytes;
    encode_item(item, 7, bytes);
    for (size_t bit = 0; bit < bytes.size() * 8; ++bit) {
      std::string flipped = bytes;
      flipped[bit / 8] = static_cast<char>(flipped[bit / 8] ^ (1 << (bit % 8)));
      EXPECT_EQ(decode_item(flipped, 7, read), 0u);
    }
  }
}

TEST(wal_format, arbitrary_bytes_are_handled_safely) {
  Prng prng(testing::seed(3));
  DirectoryItem read;
  for (int i = 0; i < 20'000; ++i) {
    SegmentContents segment;
    segment.number = 1;
    segment.bytes.resize(prng.below(300));
    for (char& byte : segment.bytes) {
      byte = prng.bernoulli(1, 2) ? '\xff' : static_cast<char>(prng.next());
    }
    (void)decode_item(segment.bytes, 1, read);
    (void)next_batch(segment, 0, 0);
  }
}

TEST(wal_format, one_flipped_bit_is_distinguished_from_a_torn_write) {
  std::string bytes(5000, 'x');
  const uint32_t crc = crc32c(bytes);
  EXPECT_FALSE(is_single_bit_error(bytes, crc));
  for (const size_t bit : {size_t{0}, size_t{7}, size_t{20'000}, size_t{39'999}}) {
    std::string flipped = bytes;
    flipped[bit / 8] = static_cast<char>(flipped[bit / 8] ^ (1 << (bit % 8)));
    EXPECT_TRUE(is_single_bit_error(flipped, crc)) << bit;
  }
  std::string torn = bytes;
  torn.replace(4096, 904, 904, '\0');
  EXPECT_FALSE(is_single_bit_error(torn, crc));
}

// ---- the golden files ---------------------------------------------------------------------------

std::string golden_path(const std::string& name) {
  return testing::repository_path(QUORATE_TESTDATA "/golden_v1/" + name);
}

std::string golden(const std::string& name, const std::string& bytes) {
  if (std::getenv("QUORATE_REWRITE") != nullptr) {
    std::ofstream(golden_path(name), std::ios::binary) << bytes;
  }
  std::ifstream in(golden_path(name), std::ios::binary);
  std::ostringstream out;
  out << in.rdbuf();
  return out.str();
}

void write_story(LogFixture& log) {
  log.append(1, 1, {"one", "two", "three"});
  log.state(1, {Term(1), NodeId(2), Index(2)});
  log.append(2, 1, {"uno"});
  EXPECT_TRUE(log.flush().ok());
  log.append(1, 3, {"THREE"}, 2);
  log.wal->compact(GroupId(1), Index(1), Term(1));
  log.append(2, 2, {std::string(40, 'z')});
  log.append(3, 1, {"tri"});
  EXPECT_TRUE(log.flush().ok());
  log.wal->remove_group(GroupId(3));
  EXPECT_TRUE(log.flush().ok());
}

TEST(wal_format, the_encoding_of_version_1_is_stable) {
  LogFixture log;
  write_story(log);
  const std::string bytes = log.disk.node("wal/" + segment_name(1)).bytes;
  EXPECT_TRUE(bytes == golden(segment_name(1), bytes))
      << "the bytes on disk have changed: a new version, or a mistake";
}

// The ".shallow" file was written before headers had a depth field.
TEST(wal_format, the_golden_logs_are_read) {
  for (const std::string& name : {segment_name(1), segment_name(1) + ".shallow"}) {
    SCOPED_TRACE(name);
    LogFixture log;
    log.crash(CrashEffect::kLose);
    std::ifstream in(golden_path(name), std::ios::binary);
    std::ostringstream bytes;
    bytes << in.rdbuf();
    log.disk.restore({{"wal/" + segment_name(1), bytes.str()}});
    log.open();
    ASSERT_TRUE(log.opened.ok());
    EXPECT_EQ(log.notes, "");
    ASSERT_EQ(log.groups.size(), 2u);
    EXPECT_EQ(log.groups[0].state, (StoredHardState{Term(1), NodeId(2), Index(2)}));
    EXPECT_EQ(log.groups[0].compacted, Index(1));
    EXPECT_EQ(log.contents(1), "2:two 3:THREE");
    EXPECT_EQ(log.contents(2), "1:uno 2:z*40");
  }
}

TEST(wal_format, the_encoding_of_a_snapshot_is_stable) {
  SnapshotInfo info{GroupId(1), Index(10), Term(2), "config", 0};
  std::string bytes = encode_snapshot_head(info);
  const std::string body = "the state of a machine";
  encode_block(body, 0, checksum_seed(info), bytes);
  info.bytes = body.size();
  bytes += encode_snapshot_footer(info, crc32c(body));
  EXPECT_TRUE(bytes == golden("snapshot-1-10-2", bytes));
}

}  // namespace
}  // namespace quorate::wal
