// SPDX-License-Identifier: Apache-2.0
// Tests of the status that begins every encoded answer.
#include "state/registry.h"

#include <gtest/gtest.h>

namespace quorate::state {
namespace {

TEST(encoded_status, a_stored_error_drops_its_message_and_keeps_its_reason) {
  for (const ErrorReasonInfo& row : reason_table().subspan(1)) {
    const Status refusal = Status(row.reason).with_message("words of this release");
    std::string answer;
    encode_status(refusal, answer);
    answer += "rest";
    Reader whole(answer);
    EXPECT_EQ(decode_status(whole), refusal);
    EXPECT_EQ(code_of(answer), row.code);
    std::string room;
    Reader kept(without_error_messages(answer, room));
    EXPECT_EQ(room.find("words"), std::string::npos);
    EXPECT_EQ(decode_status(kept), Status(row.reason));
    EXPECT_EQ(kept.rest(), "rest");
  }
}

TEST(encoded_status, each_status_has_one_encoding_and_other_bytes_are_refused) {
  for (int first = 1; first < 256; ++first) {
    for (int second = 0; second < 256; ++second) {
      const std::string bytes = {static_cast<char>(first), static_cast<char>(second), 1, 'x'};
      Reader reader(bytes);
      const Status status = decode_status(reader);
      std::string again;
      encode_status(status, again);
      EXPECT_TRUE(first < 128 || status.code() == Code::kCorrupted || again == bytes) << first;
    }
  }
}

}  // namespace
}  // namespace quorate::state
