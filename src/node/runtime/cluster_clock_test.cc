// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/cluster_clock.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <initializer_list>
#include <string>

#include "node/storage/group_state.h"

namespace quorate::node {
namespace {

constexpr Duration kHour = Duration::seconds(3'600);
constexpr Stamp kTruth = Stamp::from_millis(1'790'000'000'000);

// A machine whose wall clock is off by `off`. Each machine's monotonic clock has its own origin.
class SkewedMachine final : public env::Clock {
 public:
  explicit SkewedMachine(Duration off)
      : off_(off), boot_(Instant::from_nanos(++boots * 77'000'000'001)) {}
  [[nodiscard]] Instant now() const override { return boot_ + passed; }
  [[nodiscard]] Stamp wall() const override { return kTruth + passed + off_; }

  static inline Duration passed;

 private:
  static inline int64_t boots = 0;
  const Duration off_;
  const Instant boot_;
};

struct Member {
  explicit Member(Duration off) : machine(off), clock(machine) {}

  void record_heartbeat(NodeId from, const Member& peer) {
    std::string reading;
    peer.clock.write_reading(reading);
    clock.on_reading(from, reading, machine.now());
  }
  // Returns the error of the time that this member stamps on entries.
  [[nodiscard]] Duration wrong() const { return clock.wall() - (kTruth + SkewedMachine::passed); }

  SkewedMachine machine;
  ClusterClock clock;
};

bool about(Duration is, Duration wanted) {
  return is - wanted < Duration::millis(1) && wanted - is < Duration::millis(1);
}

TEST(cluster_clock, a_starting_node_adopts_the_cluster_time_of_a_peer) {
  for (const Duration off : {kHour, Duration() - kHour * 24, Duration()}) {
    Member leader{Duration()};
    leader.clock.mark_in_use();
    Member late{off};
    EXPECT_TRUE(about(late.wrong(), off));
    late.record_heartbeat(NodeId(1), leader);
    EXPECT_TRUE(about(late.wrong(), Duration()));
    late.clock.mark_in_use();
    EXPECT_TRUE(about(late.wrong(), Duration()));
  }
}

TEST(cluster_clock, one_wrong_clock_is_outvoted_if_no_node_has_a_cluster_time_yet) {
  for (const Duration off : {kHour, Duration() - kHour}) {
    Member wrong{off};
    Member second{Duration::millis(20)};
    Member third{Duration()};
    wrong.record_heartbeat(NodeId(2), second);
    wrong.record_heartbeat(NodeId(3), third);
    wrong.clock.mark_in_use();
    EXPECT_LE(wrong.wrong(), Duration::millis(21));
    EXPECT_GE(wrong.wrong(), Duration::millis(-1));
  }
}

TEST(cluster_clock, nodes_stay_close_together_while_they_slew_towards_the_median) {
  for (const Duration off : {kHour, Duration() - kHour}) {
    Member early{off};
    Member late{off};
    early.clock.mark_in_use();
    late.clock.mark_in_use();
    early.clock.restore_offset(*early.clock.offset_to_save() - off + off / 3'600);
    late.clock.restore_offset(*late.clock.offset_to_save() - off);
    for (int beat = 0; beat < 200; ++beat) {
      SkewedMachine::passed = SkewedMachine::passed + Duration::millis(100);
      early.record_heartbeat(NodeId(2), late);
      late.record_heartbeat(NodeId(1), early);
    }
    const Duration apart = early.wrong() - late.wrong();
    EXPECT_LT(std::max(apart, Duration() - apart), Duration::millis(60));
    EXPECT_GT(std::max(late.wrong(), Duration() - late.wrong()), Duration::seconds(2));
  }
}

TEST(cluster_clock, an_established_cluster_time_never_jumps) {
  Member leader{Duration()};
  leader.clock.mark_in_use();
  Member other{kHour};
  other.clock.mark_in_use();
  leader.record_heartbeat(NodeId(2), other);
  EXPECT_TRUE(about(leader.wrong(), Duration()));
  other.record_heartbeat(NodeId(1), leader);
  EXPECT_TRUE(about(other.wrong(), kHour));
  // With two clocks, the earlier one wins. The other node slews toward it by 1 s every 8 s.
  for (int second = 0; second < 80; ++second) {
    SkewedMachine::passed = SkewedMachine::passed + Duration::seconds(1);
    (void)leader.clock.wall();
    (void)other.clock.wall();
  }
  EXPECT_TRUE(about(leader.wrong(), Duration()));
  EXPECT_TRUE(about(other.wrong(), kHour - Duration::seconds(10)));
}

TEST(cluster_clock, follows_the_system_clock_while_the_clocks_agree) {
  Member one{Duration::millis(90)};
  Member two{Duration()};
  Member three{Duration()};
  one.record_heartbeat(NodeId(2), two);
  one.record_heartbeat(NodeId(3), three);
  one.clock.mark_in_use();
  EXPECT_TRUE(about(one.wrong(), Duration::millis(90)));
}

// The readings arrive late, as if this process had been suspended meanwhile.
TEST(cluster_clock, a_delayed_clock_sample_does_not_set_the_clock_back) {
  Member leader{Duration()};
  leader.clock.mark_in_use();
  Member one{Duration()};
  std::string late;
  leader.clock.write_reading(late);
  SkewedMachine::passed = SkewedMachine::passed + Duration::seconds(2);
  one.clock.on_reading(NodeId(1), late, one.machine.now());
  one.record_heartbeat(NodeId(1), leader);
  EXPECT_TRUE(about(one.wrong(), Duration()));
  one.clock.mark_in_use();
  leader.clock.write_reading(late = "");
  SkewedMachine::passed = SkewedMachine::passed + Duration::seconds(2);
  one.clock.on_reading(NodeId(1), late, one.machine.now());
  one.clock.on_reading(NodeId(2), late, one.machine.now());
  one.clock.on_reading(NodeId(2), late, one.machine.now());
  SkewedMachine::passed = SkewedMachine::passed + Duration::millis(50);
  EXPECT_GE(one.wrong(), Duration::millis(-10));
}

TEST(cluster_clock, ignores_a_peer_that_sends_no_clock_sample) {
  Member one{kHour};
  for (const std::string& bytes : {std::string(), std::string(7, 'x'), std::string(16, '\0')}) {
    one.clock.on_reading(NodeId(2), bytes, one.machine.now());
  }
  one.clock.mark_in_use();
  EXPECT_TRUE(about(one.wrong(), kHour));
}

TEST(group_time, continues_from_the_newest_log_timestamp_until_the_clock_has_caught_up) {
  const Instant begin = Instant::from_nanos(5'000'000'000);
  GroupClock time;
  time.observe(kTruth + kHour, begin);
  EXPECT_EQ(time.time_at(kTruth, begin), kTruth + kHour);
  const auto after = [&](Duration passed) {
    return time.time_at(kTruth + passed, begin + passed) - kTruth;
  };
  EXPECT_EQ(after(Duration::seconds(80)), kHour + Duration::seconds(70));
  EXPECT_EQ(after(kHour * 8), kHour * 8);
  EXPECT_EQ(after(kHour * 9), kHour * 9);
}

// The leader sees each of its own entries again a little after it stamped it.
TEST(group_time, does_not_drift_by_applying_its_own_timestamps) {
  Instant now = Instant::from_nanos(5'000'000'000);
  GroupClock time;
  time.observe(kTruth + kHour, now);
  for (int i = 0; i < 8'000; ++i) {
    const Stamp stamp = time.time_at(kTruth, now);
    now = now + Duration::millis(1);
    time.observe(stamp, now);
  }
  EXPECT_EQ(time.time_at(kTruth, now), kTruth + kHour + Duration::seconds(7));
}

}  // namespace
}  // namespace quorate::node
