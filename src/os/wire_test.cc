// SPDX-License-Identifier: Apache-2.0
#include "os/wire.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstring>
#include <string>
#include <vector>

#include "base/limits.h"
#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::os {
namespace {

using ParseStatus = FrameBuffer::ParseStatus;

std::string random_bytes(Prng& prng, size_t size) {
  std::string bytes(size, '\0');
  for (char& byte : bytes) {
    byte = static_cast<char>(prng.below(256));
  }
  return bytes;
}

std::string framed(std::string_view bytes) {
  const FrameHeader header = frame_header(bytes);
  return std::string(header.data(), header.size()) + std::string(bytes);
}

// Copies as many bytes as fit into the buffer, and returns their number.
size_t feed(FrameBuffer& buffer, std::string_view bytes) {
  const std::span<char> space = buffer.writable_space();
  const size_t size = std::min(space.size(), bytes.size());
  std::copy_n(bytes.begin(), size, space.begin());
  buffer.commit_write(size);
  return size;
}

TEST(Wire, the_encoding_matches_the_documented_format) {
  EXPECT_EQ(encode(Hello{1, 0x1122334455667788, 0x99, NodeId(7), NodeId(8)}),
            std::string("QRTE\x01\x00\x00\x00"
                        "\x88\x77\x66\x55\x44\x33\x22\x11"
                        "\x99\x00\x00\x00\x00\x00\x00\x00"
                        "\x07\x00\x00\x00\x08\x00\x00\x00"
                        "\xf2\x1f\xaa\x9e",
                        36));
  EXPECT_EQ(framed("hello"), std::string("\x05\x00\x00\x00\xa1\xb1\x17\x4e"
                                         "hello",
                                         13));
}

TEST(Wire, a_hello_round_trips_and_any_flipped_bit_is_detected) {
  const Hello hello{3, 0x1122334455667788, 0x99aabbccddeeff00, NodeId(7), NodeId(8)};
  const std::string bytes = encode(hello);
  ASSERT_EQ(bytes.size(), kHelloBytes);
  EXPECT_EQ(decode_hello(bytes + "frames follow"), hello);
  for (size_t bit = 0; bit < bytes.size() * 8; ++bit) {
    std::string damaged = bytes;
    damaged[bit / 8] = static_cast<char>(damaged[bit / 8] ^ (1 << bit % 8));
    EXPECT_FALSE(decode_hello(damaged).has_value()) << bit;
  }
}

TEST(Wire, a_handshake_rejection_round_trips_with_the_address_of_the_duplicate_process) {
  const Hello hello{3, 1, 2, NodeId(7), NodeId(8), "[2001:db8::1]:7000"};
  const std::string bytes = encode(hello);
  EXPECT_EQ(hello_bytes(bytes), bytes.size());
  EXPECT_EQ(decode_hello(bytes + "frames follow"), hello);
  for (size_t size = kHelloBytes; size < bytes.size(); ++size) {
    EXPECT_FALSE(decode_hello(bytes.substr(0, size)).has_value()) << size;
  }
}

TEST(Wire, an_invalid_hello_is_detected_from_its_first_bytes) {
  const std::string bytes = encode(Hello{1, 2, 3, NodeId(7), NodeId(8)});
  for (size_t size = 0; size <= bytes.size(); ++size) {
    EXPECT_TRUE(may_be_hello(bytes.substr(0, size)));
  }
  EXPECT_FALSE(may_be_hello("GET"));
  EXPECT_FALSE(may_be_hello("QRTX"));
}

TEST(Wire, frames_come_out_whole_and_in_order_however_the_stream_is_cut) {
  Prng prng(testing::seed(3));
  for (int round = 0; round < 40; ++round) {
    std::vector<std::string> sent;
    std::string stream;
    for (uint64_t n = prng.below(30); n > 0; --n) {
      const size_t size_max = prng.bernoulli(1, 10) ? 900'000 : 3'000;
      sent.push_back(random_bytes(prng, 1 + prng.below(size_max)));
      stream += framed(sent.back());
      if (prng.bernoulli(1, 3)) {
        stream += framed("");  // a keepalive is not delivered as a frame
      }
    }
    FrameBuffer buffer;
    std::vector<std::string> received;
    const size_t cut_max = prng.bernoulli(1, 2) ? 50'000 : 1'000'000;
    for (size_t at = 0; at < stream.size();) {
      at += feed(buffer, std::string_view(stream).substr(at, 1 + prng.below(cut_max)));
      std::string_view frame;
      while (buffer.next(frame) == ParseStatus::kFrame) {
        received.emplace_back(frame);
      }
    }
    EXPECT_EQ(received, sent);
  }
}

TEST(Wire, any_flipped_bit_of_a_frame_is_detected) {
  const std::string bytes = framed("some payload");
  for (size_t bit = 0; bit < bytes.size() * 8; ++bit) {
    std::string damaged = bytes;
    damaged[bit / 8] = static_cast<char>(damaged[bit / 8] ^ (1 << bit % 8));
    FrameBuffer buffer;
    feed(buffer, damaged);
    std::string_view frame;
    EXPECT_NE(buffer.next(frame), ParseStatus::kFrame) << bit;
  }
}

TEST(Wire, a_declared_frame_size_allocates_nothing_and_is_refused_above_the_limit) {
  FrameBuffer buffer;
  std::string header = framed(std::string(limits::kFrameBytesMax, 'x')).substr(0, 8);
  feed(buffer, header);
  std::string_view frame;
  EXPECT_EQ(buffer.next(frame), ParseStatus::kNeedMoreData);
  EXPECT_LT(buffer.writable_space().size(), 1024u * 1024u);
  FrameBuffer other;
  const auto size = static_cast<uint32_t>(limits::kFrameBytesMax + 1);
  std::memcpy(header.data(), &size, sizeof(size));
  feed(other, header);
  EXPECT_EQ(other.next(frame), ParseStatus::kOversized);
}

TEST(Wire, a_frame_of_maximum_size_is_parsed_and_its_buffer_is_freed) {
  const std::string stream = framed(std::string(limits::kFrameBytesMax, 'x'));
  FrameBuffer buffer;
  std::string_view frame;
  for (size_t at = 0; at < stream.size();) {
    ASSERT_EQ(buffer.next(frame), ParseStatus::kNeedMoreData);
    at += feed(buffer, std::string_view(stream).substr(at));
  }
  ASSERT_EQ(buffer.next(frame), ParseStatus::kFrame);
  EXPECT_EQ(frame.size(), limits::kFrameBytesMax);
  EXPECT_LT(buffer.writable_space().size(), limits::kFrameBytesMax) << "the memory is given back";
}

std::string framed_as(FragmentKind piece, std::string_view bytes) {
  const FrameHeader header = frame_header(bytes, piece);
  return std::string(header.data(), header.size()) + std::string(bytes);
}

TEST(Wire, fragmented_frames_are_reassembled_with_other_frames_between_them) {
  FrameBuffer buffer;
  const std::string stream = framed_as(FragmentKind::kPart, "long") + framed("word") +
                             framed_as(FragmentKind::kPart, " and") + framed({}) +
                             framed_as(FragmentKind::kLastPart, " longer") +
                             framed_as(FragmentKind::kLastPart, "next") + framed("end");
  std::vector<std::string> frames;
  for (const char byte : stream) {
    ASSERT_EQ(feed(buffer, {&byte, 1}), 1u);
    std::string_view frame;
    ParseStatus step = ParseStatus::kFrame;
    while ((step = buffer.next(frame)) == ParseStatus::kFrame) {
      frames.emplace_back(frame);
    }
    ASSERT_EQ(step, ParseStatus::kNeedMoreData);
  }
  EXPECT_EQ(frames, (std::vector<std::string>{"word", "long and longer", "next", "end"}));
}

TEST(Wire, fragments_whose_total_size_exceeds_the_limit_are_refused) {
  FrameBuffer buffer;
  const std::string part = framed_as(FragmentKind::kPart, std::string(1024 * 1024, 'x'));
  size_t parts = 0;
  std::string_view frame;
  ParseStatus step = ParseStatus::kNeedMoreData;
  for (; step == ParseStatus::kNeedMoreData && parts < 100; ++parts) {
    for (size_t at = 0; at < part.size() && step == ParseStatus::kNeedMoreData;) {
      at += feed(buffer, std::string_view(part).substr(at));
      step = buffer.next(frame);
    }
  }
  EXPECT_EQ(step, ParseStatus::kOversized);
  EXPECT_EQ(parts, limits::kFrameBytesMax / (1024 * 1024) + 1);
  FrameBuffer other;
  feed(other, std::string("\0\0\0\x40\0\0\0\0", 8));
  EXPECT_EQ(other.next(frame), ParseStatus::kOversized) << "the last part, and none";
}

TEST(Wire, arbitrary_bytes_are_handled_safely) {
  Prng prng(testing::seed(4));
  for (int round = 0; round < 2'000; ++round) {
    FrameBuffer buffer;
    std::string_view frame;
    ParseStatus step = ParseStatus::kNeedMoreData;
    for (int i = 0; i < 10 && step == ParseStatus::kNeedMoreData; ++i) {
      std::string bytes = random_bytes(prng, prng.below(40));
      std::fill(bytes.begin(), bytes.begin() + static_cast<long>(bytes.size() / 2), '\0');
      feed(buffer, bytes);
      step = buffer.next(frame);
    }
  }
}

}  // namespace
}  // namespace quorate::os
