// SPDX-License-Identifier: Apache-2.0
#include "coherence/messages.h"

#include <gtest/gtest.h>

#include "base/prng.h"
#include "coherence/state.h"
#include "testing/seed.h"

namespace quorate::coherence {
namespace {

const Message kMessages[] = {
    LeaseRequest{Instant::from_nanos(12'345)},
    LeaseGrant{Instant::from_nanos(12'345), 77, Duration::millis(150)},
    Invalidation{9, GroupId(300), false, {LineId(1), LineId(~uint64_t{0})}},
    Invalidation{10, GroupId(1), true, {}},
    InvalidationAck{9, GroupId(300)},
    Invalidation{11, GroupId(1), false, {LineId(1)}, true},
    InvalidationAck{11, GroupId(1), {LineId(1)}},
    AppliedNotification{11, GroupId(1), Index(4'000), 77},
};

TEST(cache_messages, every_message_round_trips) {
  for (const Message& message : kMessages) {
    std::string bytes;
    encode(message, bytes);
    const Result<Message> decoded = decode_message(bytes);
    ASSERT_TRUE(decoded.ok()) << decoded.status().to_string();
    EXPECT_EQ(*decoded, message);
    for (size_t size = 0; size < bytes.size(); ++size) {
      EXPECT_FALSE(decode_message(std::string_view(bytes).substr(0, size)).ok());
    }
    EXPECT_FALSE(decode_message(bytes + "x").ok());
    ++bytes.front();
    EXPECT_FALSE(decode_message(bytes).ok()) << "a later version";
  }
}

TEST(cache_messages, the_cache_fill_header_precedes_the_response) {
  const FillHeader fills[] = {
      {},
      {true, 5, Duration::millis(20), Duration::millis(150)},
      {true, 5, Duration::seconds(1), Duration(), 12, true, Stamp::from_millis(3)}};
  for (const FillHeader& fill : fills) {
    std::string bytes;
    encode(fill, bytes);
    bytes += "the answer";
    std::string_view rest = bytes;
    const Result<FillHeader> taken = consume_fill_header(rest);
    ASSERT_TRUE(taken.ok());
    EXPECT_EQ(*taken, fill);
    EXPECT_EQ(rest, "the answer");
  }
}

TEST(cache_messages, arbitrary_bytes_are_refused_or_read) {
  Prng prng(testing::seed(7));
  for (int round = 0; round < 20'000; ++round) {
    std::string bytes(prng.below(40), '\0');
    for (char& byte : bytes) {
      byte = static_cast<char>(prng.below(round % 2 == 0 ? 4 : 256));
    }
    (void)decode_message(bytes);
    std::string_view rest = bytes;
    (void)consume_fill_header(rest);
  }
}

TEST(cache_state, the_maximum_cache_lease_duration_is_restored_from_a_snapshot) {
  State state;
  for (const int64_t millis : {150, 300, 100}) {
    const Result<State::Command> command =
        State::decode_command(State::encode_command({Duration::millis(millis)}));
    ASSERT_TRUE(command.ok());
    (void)state.apply(*command, {});
  }
  EXPECT_EQ(state.lease(), Duration::millis(300));
  std::string image;
  while (state.freeze()->next(100, image)) {
  }
  State restored;
  restored.restore_begin();
  for (const char byte : image) {
    ASSERT_TRUE(restored.restore_piece({&byte, 1}).ok());
  }
  ASSERT_TRUE(restored.restore_end().ok());
  EXPECT_EQ(restored.lease(), Duration::millis(300));
  EXPECT_EQ(restored.digest(), state.digest());
  restored.restore_begin();
  EXPECT_FALSE(restored.restore_end().ok()) << "half an image is none";
}

}  // namespace
}  // namespace quorate::coherence
