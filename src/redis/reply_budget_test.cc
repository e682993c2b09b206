// SPDX-License-Identifier: Apache-2.0
#include "redis/reply_budget.h"

#include <gtest/gtest.h>

#include "redis/harness_test.h"

namespace quorate::redis {
namespace {

class Backlog : public ::testing::Test {
 protected:
  static constexpr size_t kElementBytes = 1'000'000;

  // Runs the command `count` times, each with another large element as its last argument.
  void fill(std::vector<std::string> words, int count = 17) {
    harness_.checks_invariants = false;
    words.emplace_back();
    for (int number = 0; number < count; ++number) {
      words.back().assign(kElementBytes, static_cast<char>('a' + number));
      ASSERT_FALSE(harness_.run(words).starts_with('-'));
    }
  }
  // Returns the first letter of each large element in the reply, which must be well-formed.
  std::string letters_of(std::string_view line) {
    (void)harness_(line);
    std::string letters;
    std::string_view reply = harness_.last.replies;
    int missing = 1;
    for (ReplyElement element; consume_element(reply, element); --missing) {
      if (element.kind == '*') {
        missing += std::stoi(std::string(element.text));
      } else if (element.text.size() == kElementBytes) {
        letters += element.text.front();
      }
    }
    EXPECT_EQ(missing, 0) << line;
    return letters;
  }

  Harness harness_;
};

TEST_F(Backlog, list_pops_return_the_elements_that_fit) {
  fill({"rpush", "l"}, 26);
  EXPECT_EQ(letters_of("blmpop 0 1 l right count 100"), "zyxwvuts");
  EXPECT_EQ(letters_of("lmpop 1 l left count 100"), "abcdefghijklmn");
  EXPECT_EQ(letters_of("lpop l 100"), "opqr");
}

TEST_F(Backlog, replicas_remove_the_same_members_as_the_script_on_the_leader) {
  fill({"zadd", "z", "0"});
  EXPECT_EQ(harness_.run({"eval", "return #redis.call('zpopmin', 'z', 100)", "0"}), ":28\r\n");
  EXPECT_EQ(letters_of("zmpop 1 z min count 100"), "opq");
}

TEST_F(Backlog, spop_of_a_whole_set_keeps_the_members_that_do_not_fit) {
  fill({"sadd", "s"});
  EXPECT_EQ(letters_of("spop s 100").size(), 14u);
  EXPECT_EQ(letters_of("spop s 100").size(), 3u);
}

TEST_F(Backlog, stream_consumers_get_the_entries_that_fit) {
  fill({"xadd", "x", "1-*", "f"});
  fill({"xadd", "y", "1-*", "f"}, 1);
  EXPECT_EQ(harness_("xgroup create x g 0") + harness_("xgroup create y g 0"), "+OK+OK");
  EXPECT_TRUE(harness_("xrange x - + count 100").starts_with("-TOOLARGE"));
  EXPECT_EQ(letters_of("xread count 100 streams x 0"), "abcdefghijklmno");
  EXPECT_EQ(letters_of("xreadgroup group g c count 100 streams x y > >"), "abcdefghijklma");
  EXPECT_EQ(letters_of("xreadgroup group g c count 100 streams x y > >"), "nopq");
  EXPECT_EQ(letters_of("xreadgroup group g c streams x y 0 0"), "abcdefghijklma");
  EXPECT_TRUE(harness_("xautoclaim x g d 0 0").starts_with("*3 1-14 *14 "));
  EXPECT_EQ(harness_("xpending x g"), "*4 :17 1-0 1-16 *2 *2 c 3 *2 d 14");
  std::string claim = "xclaim x g e 0";
  for (int number = 16; number >= 0; --number) {
    claim += " 1-" + std::to_string(number);
  }
  EXPECT_EQ(letters_of(claim), "qponmlkjihgfed");
  EXPECT_EQ(harness_("xpending x g"), "*4 :17 1-0 1-16 *2 *2 d 3 *2 e 14");
  EXPECT_EQ(letters_of("xreadgroup group g f claim 0 streams x >"), "abcdefghijklmn");
  EXPECT_EQ(letters_of("xreadgroup group g f claim 0 streams x >"), "opqabcdefghijk");
}

TEST_F(Backlog, a_stream_whose_first_entry_does_not_fit_is_omitted_instead_of_empty) {
  const std::string value(limits::kValueBytesMax - 100, 'v');
  for (const std::string key : {"x", "y"}) {
    harness_("xadd " + key + " 1 f " + value);
    harness_("xgroup create " + key + " g 0");
    harness_("xreadgroup group g c streams " + key + " >");
  }
  harness_("xreadgroup group g c streams x y 0 0");
  EXPECT_TRUE(harness_.last.replies.starts_with("*1\r\n"));
}

TEST(reply_budget, only_the_first_element_of_a_part_may_use_the_reserved_bytes) {
  ReplyBudget budget(100);
  budget.begin_part(30);
  EXPECT_TRUE(budget.try_add(40) && budget.try_add(30));
  EXPECT_FALSE(budget.try_add(1));
  budget.begin_part(20);
  EXPECT_TRUE(budget.try_add(30));
  budget.begin_part(0);
  EXPECT_FALSE(budget.try_add(1));
}

}  // namespace
}  // namespace quorate::redis
