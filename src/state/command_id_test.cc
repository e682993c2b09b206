// SPDX-License-Identifier: Apache-2.0
#include "state/command_id.h"

#include <gtest/gtest.h>

namespace quorate::state {
namespace {

TEST(command_id, a_command_id_is_parsed_only_in_its_canonical_form) {
  EXPECT_EQ(CommandId::parse("0-57-3"), (CommandId{GroupId(0), Index(57), 3}));
  for (const char* text : {"", "1", "1-57", "1-57-", "1-57-0-", "1-0-0", "01-57-0", "1.57.0",
                           "-1-57-0", "4294967296-57-0", "1-57-0.txt"}) {
    EXPECT_FALSE(CommandId::parse(text).has_value()) << text;
  }
}

}  // namespace
}  // namespace quorate::state
