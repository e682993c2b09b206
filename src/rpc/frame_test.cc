// SPDX-License-Identifier: Apache-2.0
#include "rpc/frame.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/limits.h"
#include "base/prng.h"
#include "rpc/heartbeat.h"
#include "testing/seed.h"

namespace quorate::rpc {
namespace {

struct Sample {
  ItemKind kind;
  GroupId group;
  std::string bytes;
};

void append(std::string& frame, const Sample& sample) {
  const size_t place = begin_item(frame, sample.kind, sample.group);
  frame.append(sample.bytes);
  end_item(frame, place);
}

std::string random_bytes(Prng& prng, size_t size) {
  std::string bytes;
  for (size_t i = 0; i < size; ++i) {
    bytes.push_back(static_cast<char>(prng.below(256)));
  }
  return bytes;
}

TEST(Frame, the_encoding_of_an_item_matches_the_documented_format) {
  std::string frame;
  begin_frame(frame);
  append(frame, {ItemKind::kRequest, GroupId(300), "hi"});
  EXPECT_EQ(frame, std::string("\x01"          // version
                               "\x02\xac\x02"  // kind, group
                               "\x02\x00\x00\x00hi",
                               10));
}

TEST(Frame, items_round_trip) {
  Prng prng(testing::seed(1));
  for (int round = 0; round < 300; ++round) {
    std::vector<Sample> samples(prng.below(20));
    std::string frame;
    begin_frame(frame);
    for (Sample& sample : samples) {
      sample = {static_cast<ItemKind>(prng.below(256)),
                GroupId(static_cast<uint32_t>(prng.next() >> prng.between(32, 63))),
                random_bytes(prng, prng.below(300))};
      if (prng.bernoulli(1, 2)) {
        append(frame, sample);
      } else {
        const std::string_view bytes = sample.bytes;
        const size_t cut = prng.below(bytes.size() + 1);
        append_item(frame, sample.kind, sample.group, bytes.substr(0, cut), bytes.substr(cut));
      }
    }
    FrameReader reader(Buffer::adopt(frame));
    FrameItem item;
    for (const Sample& sample : samples) {
      ASSERT_TRUE(reader.next(item));
      EXPECT_EQ(item.kind, sample.kind);
      EXPECT_EQ(item.group, sample.group);
      EXPECT_EQ(item.bytes.view(), sample.bytes);
    }
    EXPECT_FALSE(reader.next(item));
    EXPECT_TRUE(reader.ok());
  }
}

TEST(Frame, items_share_the_frame_and_outlive_the_reader) {
  std::string frame;
  begin_frame(frame);
  append(frame, {ItemKind::kRaft, GroupId(1), "payload"});
  FrameItem item;
  {
    FrameReader reader(Buffer::adopt(std::move(frame)));
    ASSERT_TRUE(reader.next(item));
  }
  EXPECT_EQ(item.bytes.view(), "payload");
}

TEST(Frame, a_short_item_does_not_keep_a_long_frame_alive) {
  std::string frame;
  begin_frame(frame);
  append(frame, {ItemKind::kRaft, GroupId(1), "short"});
  append(frame, {ItemKind::kRaft, GroupId(2), std::string(4 * limits::kFrameBytesTarget, 'x')});
  const Buffer whole = Buffer::adopt(std::move(frame));
  const auto is_slice = [&whole](const FrameItem& item) {
    const char* const begin = item.bytes.view().data();
    return begin >= whole.view().data() && begin < whole.view().data() + whole.size();
  };
  FrameReader reader(whole);
  FrameItem item;
  ASSERT_TRUE(reader.next(item));
  EXPECT_EQ(item.bytes.view(), "short");
  EXPECT_FALSE(is_slice(item));
  ASSERT_TRUE(reader.next(item));
  EXPECT_EQ(item.bytes.size(), 4 * limits::kFrameBytesTarget);
  EXPECT_TRUE(is_slice(item));
}

TEST(Frame, a_truncated_frame_yields_its_complete_items_and_then_an_error) {
  std::string frame;
  begin_frame(frame);
  append(frame, {ItemKind::kRaft, GroupId(1), "first"});
  const size_t second = frame.size();
  append(frame, {ItemKind::kRaft, GroupId(2), "second"});
  for (size_t cut = 0; cut <= frame.size(); ++cut) {
    FrameReader reader(Buffer::copy(frame.substr(0, cut)));
    FrameItem item;
    size_t items = 0;
    while (reader.next(item)) {
      ++items;
    }
    EXPECT_EQ(items, cut == frame.size() ? 2u : cut >= second ? 1u : 0u) << cut;
    EXPECT_EQ(reader.ok(), cut == 1 || cut == second || cut == frame.size()) << cut;
  }
}

TEST(Frame, another_version_is_not_read) {
  FrameReader reader(Buffer::copy("\x02\x01\x01\x00\x00\x00\x00"));
  FrameItem item;
  EXPECT_FALSE(reader.next(item));
  EXPECT_FALSE(reader.ok());
}

TEST(Frame, arbitrary_bytes_cause_no_out_of_bounds_read) {
  Prng prng(testing::seed(2));
  for (int round = 0; round < 20'000; ++round) {
    std::string bytes = random_bytes(prng, prng.below(60));
    if (!bytes.empty() && prng.bernoulli(9, 10)) {
      bytes[0] = static_cast<char>(kFrameVersion);
    }
    if (bytes.size() > 6 && prng.bernoulli(1, 2)) {
      bytes.replace(3, 3, 3, '\0');  // random sizes would rarely be valid
    }
    const size_t size = bytes.size();
    FrameReader reader(Buffer::adopt(std::move(bytes)));
    FrameItem item;
    size_t total = 0;
    while (reader.next(item)) {
      total += item.bytes.size() + 6;
    }
    EXPECT_LE(total, size);
    EXPECT_FALSE(reader.next(item));
  }
}

// ---- liveness ----

Instant at(int64_t ms) { return Instant::from_nanos(ms * 1'000'000); }

std::string beat(uint64_t incarnation, uint8_t level = 0) {
  std::string bytes;
  LivenessTracker(Duration(), incarnation, level).write_heartbeat(bytes);
  return bytes;
}

TEST(Liveness, a_peer_is_alive_from_its_first_heartbeat_until_the_timeout_after_its_last) {
  const NodeId peer(2);
  LivenessTracker liveness(Duration::millis(100), 1, 0);
  EXPECT_FALSE(liveness.is_alive(peer, at(0)));
  struct Row {
    int64_t ms;
    uint64_t incarnation;  // 0: no heartbeat
    LivenessChange heard;
    bool alive;
    size_t lost;
  };
  const Row rows[] = {
      {10, 7, LivenessChange::kBecameAlive, true, 0},
      {60, 7, LivenessChange::kStillAlive, true, 0},
      {160, 0, LivenessChange::kStillAlive, true, 0},
      {161, 0, LivenessChange::kStillAlive, false, 1},
      {170, 0, LivenessChange::kStillAlive, false, 0},
      {180, 7, LivenessChange::kBecameAlive, true, 0},
      {281, 7, LivenessChange::kBecameAlive, true, 0},
      {290, 8, LivenessChange::kRestarted, true, 0},
      {500, 0, LivenessChange::kStillAlive, false, 1},
      {510, 9, LivenessChange::kRestarted, true, 0},
  };
  for (const Row& row : rows) {
    if (row.incarnation != 0) {
      EXPECT_EQ(liveness.on_heartbeat(peer, beat(row.incarnation), at(row.ms)), row.heard)
          << row.ms;
    }
    EXPECT_EQ(liveness.is_alive(peer, at(row.ms)), row.alive) << row.ms;
    EXPECT_EQ(liveness.take_timed_out(at(row.ms)).size(), row.lost) << row.ms;
  }
}

TEST(Liveness, a_malformed_heartbeat_is_ignored) {
  LivenessTracker liveness(Duration::millis(100), 1, 0);
  EXPECT_EQ(liveness.on_heartbeat(NodeId(2), "short", at(0)), LivenessChange::kMalformed);
  EXPECT_FALSE(liveness.is_alive(NodeId(2), at(0)));
  EXPECT_EQ(liveness.on_heartbeat(NodeId(2), beat(5) + "more of a later version", at(0)),
            LivenessChange::kBecameAlive);
}

TEST(Liveness, a_peer_keeps_the_format_level_that_it_reported_last) {
  const NodeId peer(2);
  LivenessTracker liveness(Duration::millis(100), 1, 5);
  EXPECT_EQ(liveness.level_of(peer), 0);
  EXPECT_EQ(liveness.on_heartbeat(peer, beat(7, 3), at(0)), LivenessChange::kBecameAlive);
  EXPECT_EQ(liveness.take_timed_out(at(500)).size(), 1u);
  EXPECT_EQ(liveness.level_of(peer), 3);
  EXPECT_EQ(liveness.on_heartbeat(peer, beat(8, 2), at(600)), LivenessChange::kRestarted);
  EXPECT_EQ(liveness.level_of(peer), 2) << "it was started with an older release";
}

TEST(Liveness, a_forgotten_peer_is_not_reported_as_lost) {
  LivenessTracker liveness(Duration::millis(100), 1, 0);
  EXPECT_EQ(liveness.on_heartbeat(NodeId(2), beat(5), at(0)), LivenessChange::kBecameAlive);
  EXPECT_EQ(liveness.on_heartbeat(NodeId(3), beat(5), at(0)), LivenessChange::kBecameAlive);
  liveness.remove_peer(NodeId(2));
  EXPECT_EQ(liveness.take_timed_out(at(1000)), (std::vector<NodeId>{NodeId(3)}));
}

}  // namespace
}  // namespace quorate::rpc
