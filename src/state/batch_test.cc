// SPDX-License-Identifier: Apache-2.0
#include "state/batch.h"

#include <gtest/gtest.h>

#include <string>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::state {
namespace {

TEST(batch, commands_round_trip_through_a_batch) {
  BatchWriter writer;
  const IdempotencyKey key = IdempotencyKey::of("order-17");
  writer.add({.service = ServiceId::kKv, .body = "plain"});
  writer.add({.service = ServiceId::kLock, .session = SessionId(300), .sequence = 7, .body = ""});
  writer.add({.service = ServiceId::kNode, .session = SessionId(1), .key = key, .body = "both"});
  EXPECT_EQ(writer.count(), 3u);
  const std::string payload = writer.build();
  EXPECT_TRUE(writer.empty());
  BatchReader reader(payload);
  BatchCommand command;
  ASSERT_TRUE(reader.next(command));
  EXPECT_EQ(command.service, ServiceId::kKv);
  EXPECT_EQ(command.body, "plain");
  EXPECT_TRUE(command.session.none());
  ASSERT_TRUE(reader.next(command));
  EXPECT_EQ(command.session, SessionId(300));
  EXPECT_EQ(command.sequence, 7u);
  ASSERT_TRUE(reader.next(command));
  EXPECT_EQ(command.key, key);
  EXPECT_FALSE(reader.next(command));
  EXPECT_TRUE(reader.ok());
}

TEST(batch, arbitrary_bytes_are_handled_safely) {
  Prng prng(testing::seed(1));
  for (int round = 0; round < 20'000; ++round) {
    std::string payload(prng.below(60), 0);
    for (char& byte : payload) {
      byte = static_cast<char>(prng.below(prng.bernoulli(1, 2) ? 4 : 256));
    }
    BatchReader reader(payload);
    BatchCommand command;
    size_t bytes = 0;
    while (reader.next(command)) {
      bytes += 1 + command.body.size();
    }
    EXPECT_LE(bytes, payload.size());
  }
}

}  // namespace
}  // namespace quorate::state
