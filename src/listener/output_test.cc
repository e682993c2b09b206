// SPDX-License-Identifier: Apache-2.0
#include "listener/connection.h"

#include <gtest/gtest.h>

#include <algorithm>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::listener {
namespace {

std::string text_of(const std::vector<boost::asio::const_buffer>& buffers) {
  std::string text;
  for (const boost::asio::const_buffer& buffer : buffers) {
    text.append(static_cast<const char*>(buffer.data()), buffer.size());
  }
  return text;
}

TEST(output, short_responses_share_a_buffer_and_long_ones_are_not_copied) {
  OutputBuffer output;
  output.appendable_tail() += "one ";
  output.add("two");
  EXPECT_TRUE(output.is_single_chunk());
  EXPECT_EQ(text_of({output.first_unsent()}), "one two");
  std::string body(100'000, 'x');
  const char* const at = body.data();
  output.add(std::move(body));
  const std::vector<boost::asio::const_buffer> buffers = output.begin_write();
  ASSERT_EQ(buffers.size(), 2u);
  EXPECT_EQ(buffers[1].data(), at);
}

TEST(output, a_write_gets_a_bounded_chunk_whose_address_stays_stable) {
  OutputBuffer output;
  output.appendable_tail() = "short";
  const std::vector<boost::asio::const_buffer> small = output.begin_write();
  for (int i = 0; i < 100; ++i) {
    output.add(std::string(10'000, 'x'));
    output.appendable_tail() += "y";
  }
  EXPECT_EQ(text_of(small), "short");
  output.discard_unsent();
  EXPECT_EQ(text_of(small), "short");
  output.on_sent(5);
  EXPECT_EQ(output.bytes(), 0u);
  output.add(std::string(5'000'000, 'x'));
  EXPECT_LT(output.first_unsent().size(), 1'000'000u);
  EXPECT_LT(text_of(output.begin_write()).size(), 1'000'000u);
}

TEST(output, all_bytes_are_sent_once_and_in_order_however_the_writes_are_split) {
  Prng random(testing::seed(1));
  OutputBuffer output;
  std::string expected;
  std::string sent;
  for (int step = 0; step < 20'000; ++step) {
    std::string text(random.bernoulli(1, 50) ? random.below(400'000) : random.below(100),
                     static_cast<char>('a' + step % 26));
    expected += text;
    if (random.bernoulli(1, 2)) {
      output.add(std::move(text));
    } else {
      output.appendable_tail() += text;
    }
    while (output.bytes() > 0 && random.bernoulli(2, 3)) {
      const std::string next = output.is_single_chunk() && random.bernoulli(1, 2)
                                   ? text_of({output.first_unsent()})
                                   : text_of(output.begin_write());
      const size_t size = random.bernoulli(1, 2) ? next.size() : random.below(next.size() + 1);
      sent += next.substr(0, size);
      output.on_sent(size);
    }
    ASSERT_EQ(output.bytes(), expected.size() - sent.size());
  }
  EXPECT_TRUE(expected.starts_with(sent));
  EXPECT_GT(sent.size(), expected.size() / 2);
}

}  // namespace
}  // namespace quorate::listener
