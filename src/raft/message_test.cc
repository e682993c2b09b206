// SPDX-License-Identifier: Apache-2.0
// Tests of the message codec: round trips, sizes and arbitrary bytes.
#include "raft/message.h"

#include <gtest/gtest.h>

#include <utility>
#include <vector>

#include "base/limits.h"
#include "base/prng.h"
#include "base/text.h"
#include "raft/config_change.h"
#include "testing/seed.h"

namespace quorate::raft {
namespace {

uint64_t any_number(Prng& random) { return random.next() >> (2 + random.below(62)); }

std::vector<NodeId> some_nodes(Prng& random, uint32_t from) {
  std::vector<NodeId> nodes;
  for (uint32_t i = 0; i < random.below(4); ++i) {
    nodes.push_back(NodeId(from + i));
  }
  return nodes;
}

Entries some_entries(Prng& random) {
  Entries entries;
  Index index(1 + any_number(random) / 2);
  Term term(1 + any_number(random) / 2);
  for (uint64_t i = random.below(5); i > 0; --i) {
    term = term + random.below(2);
    entries.push_back({index, term, static_cast<EntryKind>(random.below(3)),
                       Stamp::from_micros(static_cast<int64_t>(random.next())),
                       Buffer::adopt(std::string(random.below(300), 'p'))});
    ++index;
  }
  return entries;
}

SnapshotChunk any_piece(Prng& random) {
  SnapshotChunk piece;
  piece.snapshot = {Index(any_number(random)), Term(any_number(random)), Config()};
  piece.snapshot.config.voters = some_nodes(random, 1);
  piece.snapshot.config.learners = some_nodes(random, 10);
  piece.offset = any_number(random);
  piece.data = Buffer::adopt(std::string(random.below(1000), 'd'));
  piece.last = random.bernoulli(1, 2);
  piece.checksum = static_cast<uint32_t>(random.next());
  return piece;
}

Message::Body any_body(Prng& random) {
  const auto number = [&] { return random.bernoulli(1, 2) ? any_number(random) : 0; };
  const auto index = [&] { return Index(number()); };
  const auto term = [&] { return Term(number()); };
  const auto yes = [&] { return random.bernoulli(1, 2); };
  const auto priority = [&] { return static_cast<int>(random.next()); };
  switch (random.below(15)) {
    case 0: return PreVoteRequest{index(), term()};
    case 1: return PreVoteAnswer{yes()};
    case 2: return VoteRequest{index(), term(), yes()};
    case 3: return VoteAnswer{yes()};
    case 4: return Append{index(), term(), index(), number(), some_entries(random)};
    case 5:
      return yes() ? AppendAnswer{.matched = index(), .round = number(), .suspect = yes()}
                   : AppendAnswer{.refused = true,
                                  .previous = index(),
                                  .hint = index(),
                                  .hint_term = term(),
                                  .round = number(),
                                  .suspect = yes()};
    case 6: return Heartbeat{index(), term(), number(), number(), priority(), yes()};
    case 7: return HeartbeatAnswer{index(), index(), index(), number(), priority(), yes(), yes()};
    case 8: return ReadIndexRequest{number(), yes()};
    case 9: return ReadIndexAnswer{number(), index(), index(), yes()};
    case 10: return TimeoutNow();
    case 11: return InstallSnapshot{Boxed(any_piece(random))};
    case 12: return SnapshotAnswer{index(), number(), yes(), yes(), yes()};
    case 13: return RepairRequest{index(), index()};
    default: return RepairAnswer{some_entries(random)};
  }
}

Message any_message(Prng& random) {
  return {NodeId(), NodeId(), Term(random.bernoulli(1, 2) ? any_number(random) : 0),
          any_body(random)};
}

TEST(message_codec, every_message_round_trips) {
  Prng random(quorate::testing::seed(1));
  for (int i = 0; i < 20'000; ++i) {
    const Message message = any_message(random);
    std::string bytes;
    encode(message, bytes);
    const Result<Message> decoded = decode_message(Buffer::adopt(bytes));
    ASSERT_TRUE(decoded.ok()) << decoded.status().to_string();
    EXPECT_EQ(message, *decoded);
  }
}

// Nodes of different releases talk to each other, so these bytes must not change.
TEST(message_codec, the_encoding_of_every_message_type_is_stable_across_releases) {
  const Entry entry{Index(8), Term(3), EntryKind::kCommand, Stamp::from_micros(5),
                    Buffer::copy("set")};
  SnapshotChunk piece{{Index(7), Term(3), Config()}, 300, Buffer::copy("image"), true, 77};
  piece.snapshot.config.voters = {NodeId(1), NodeId(2)};
  const std::pair<Message::Body, const char*> rows[] = {
      {PreVoteRequest{Index(7), Term(3)}, "0107040703"},
      {PreVoteAnswer{true}, "02810204"},
      {VoteRequest{Index(7), Term(3), true}, "038704040703"},
      {VoteAnswer{true}, "04810204"},
      {Append{Index(7), Term(3), Index(6), 90, {entry}}, "05cf08040703065a010801030a03736574"},
      {AppendAnswer{.matched = Index(8), .round = 90, .suspect = true}, "06c30404085a"},
      {AppendAnswer{.refused = true,
                    .previous = Index(7),
                    .hint = Index(5),
                    .hint_term = Term(2),
                    .round = 90},
       "06f302040705025a"},
      {Heartbeat{Index(6), Term(3), 90, 80, -2, true}, "07cf05045003065a03"},
      {HeartbeatAnswer{Index(8), Index(6), Index(7), 90, 1, true, true}, "08db07040806075a02"},
      {ReadIndexRequest{11, true}, "09c104040b"},
      {ReadIndexAnswer{11, Index(7), Index(6), true}, "0acb020407060b"},
      {TimeoutNow(), "0b0104"},
      {InstallSnapshot{Boxed(piece)}, "0cc135044dac02070302010200000005696d616765"},
      {SnapshotAnswer{Index(7), 300, true, true, true}, "0dc307040701ac02"},
      {RepairRequest{Index(7), Index(8)}, "0e13040708"},
      {RepairAnswer{{entry}}, "0f810804010801030a03736574"},
  };
  for (const auto& [body, expected] : rows) {
    std::string bytes;
    encode({NodeId(), NodeId(), Term(4), body}, bytes);
    EXPECT_EQ(hex(bytes), expected);
  }
}

// Earlier builds sent some fields that the message's kind does not use.
TEST(message_codec, a_field_that_the_message_type_does_not_use_is_skipped) {
  const std::string_view refusal("\x02\x83\x02\x04\x07", 5);  // a pre-vote-answer with an index
  const Result<Message> decoded = decode_message(Buffer::copy(refusal));
  ASSERT_TRUE(decoded.ok());
  EXPECT_EQ(*decoded, (Message{NodeId(), NodeId(), Term(4), PreVoteAnswer{true}}));
}

// The two most common messages have a faster codec. It must produce the same bytes as the general
// codec and accept no others.
TEST(message_codec, the_fast_path_encodes_the_same_bytes_as_the_general_path) {
  Prng random(quorate::testing::seed(4));
  for (int i = 0; i < 5'000; ++i) {
    const auto maybe = [&]() { return random.bernoulli(1, 2) ? any_number(random) : 0; };
    SingleAppend append{Term(1 + any_number(random)),
                        Index(maybe()),
                        Term(maybe()),
                        Index(maybe()),
                        maybe(),
                        Stamp(),
                        Buffer::adopt(std::string(1 + random.below(300), 'p'))};
    append.timestamp = Stamp::from_micros(static_cast<int64_t>(random.next()));
    std::string bytes;
    encode(to_message(append), bytes);
    MessageHeaderBuffer head;
    encode_header(append, head);
    EXPECT_EQ(std::string(head.view()) + std::string(append.payload.view()), bytes);
    SingleAppend decoded;
    const Buffer frame = Buffer::adopt(bytes);
    ASSERT_TRUE(decode(frame.view(), frame, decoded));
    EXPECT_EQ(to_message(append), to_message(decoded));

    const AppendAck answer{append.term, append.previous, append.round};
    bytes.clear();
    encode(to_message(answer), bytes);
    MessageHeaderBuffer whole;
    encode(answer, whole);
    EXPECT_EQ(whole.view(), bytes);
    AppendAck understood;
    ASSERT_TRUE(decode(bytes, understood));
    EXPECT_EQ(to_message(answer), to_message(understood));
  }
}

TEST(message_codec, a_heartbeat_is_small_and_an_entry_costs_little_beside_its_payload) {
  const Heartbeat heartbeat{Index(100'000), Term(), 1'700'000'000'000'000, 0, 0, false};
  std::string bytes;
  encode({NodeId(), NodeId(), Term(7), heartbeat}, bytes);
  EXPECT_LE(bytes.size(), 16u);

  Append append{Index(100'000), Term(7), Index(100'000), heartbeat.round, {}};
  append.entries.push_back({Index(100'001), Term(7), EntryKind::kCommand,
                            Stamp::from_micros(1'700'000'000'000'000), Buffer::copy("0123456789")});
  bytes.clear();
  encode({NodeId(), NodeId(), Term(7), std::move(append)}, bytes);
  EXPECT_LE(bytes.size(), 10u + 40u);
}

TEST(message_codec, payloads_are_slices_of_the_frame) {
  Append append;
  append.entries.push_back(
      {Index(1), Term(1), EntryKind::kCommand, Stamp(), Buffer::copy("payload")});
  std::string bytes;
  encode({NodeId(), NodeId(), Term(1), std::move(append)}, bytes);
  const Buffer frame = Buffer::adopt(bytes);
  const Result<Message> decoded = decode_message(frame);
  ASSERT_TRUE(decoded.ok());
  const char* at = decoded->as<Append>()->entries.front().payload.view().data();
  EXPECT_GE(at, frame.view().data());
  EXPECT_LT(at, frame.view().data() + frame.size());
}

TEST(message_codec, a_frame_cut_anywhere_is_refused) {
  Prng random(quorate::testing::seed(2));
  for (int i = 0; i < 300; ++i) {
    std::string bytes;
    encode(any_message(random), bytes);
    for (size_t size = 0; size < bytes.size(); ++size) {
      EXPECT_FALSE(decode_message(Buffer::copy(bytes.substr(0, size))).ok());
    }
    EXPECT_FALSE(decode_message(Buffer::copy(bytes + "x")).ok());
  }
}

TEST(message_codec, arbitrary_bytes_cause_no_crash_and_no_excessive_allocation) {
  Prng random(quorate::testing::seed(3));
  for (int i = 0; i < 200'000; ++i) {
    std::string bytes;
    if (random.bernoulli(1, 2)) {
      encode(any_message(random), bytes);
      for (uint64_t flips = 1 + random.below(4); flips > 0 && !bytes.empty(); --flips) {
        bytes[random.below(bytes.size())] = static_cast<char>(random.next());
      }
    } else {
      for (uint64_t size = random.below(64); size > 0; --size) {
        bytes.push_back(static_cast<char>(random.next()));
      }
    }
    const size_t size = bytes.size();
    const Buffer frame = Buffer::adopt(std::move(bytes));
    const Result<Message> decoded = decode_message(frame);
    SingleAppend append;
    if (decode(frame.view(), frame, append)) {
      ASSERT_TRUE(decoded.ok());
      EXPECT_EQ(to_message(append), *decoded);
    }
    AppendAck answer;
    if (decode(frame.view(), answer)) {
      ASSERT_TRUE(decoded.ok());
      EXPECT_EQ(to_message(answer), *decoded);
    }
    if (decoded.ok()) {
      if (const auto* const carrying = decoded->as<Append>()) {
        EXPECT_LE(carrying->entries.size(), size / 3);
        EXPECT_LE(carrying->entries.size(), limits::kAppendEntriesMax);
      }
      // If the bytes decode, the message must survive a round trip.
      std::string again;
      encode(*decoded, again);
      const Result<Message> twice = decode_message(Buffer::adopt(again));
      ASSERT_TRUE(twice.ok());
      EXPECT_EQ(*decoded, *twice);
    }
  }
}

TEST(message_codec, too_many_entries_are_refused) {
  Append append;
  for (uint64_t i = 1; i <= limits::kAppendEntriesMax + 1; ++i) {
    append.entries.push_back({Index(i), Term(1), EntryKind::kNoop, Stamp(), Buffer()});
  }
  std::string bytes;
  encode({NodeId(), NodeId(), Term(1), std::move(append)}, bytes);
  EXPECT_FALSE(decode_message(Buffer::adopt(bytes)).ok());
}

TEST(config_codec, changes_and_configurations_round_trip_and_garbage_is_refused) {
  ConfigChange change;
  change.joint = true;
  change.changes = {{ChangeKind::kAddVoter, NodeId(4)}, {ChangeKind::kRemove, NodeId(1)}};
  Config result;
  result.voters = {NodeId(2), NodeId(4)};
  result.outgoing = {NodeId(1), NodeId(2)};
  const std::string plain = encode(change);
  const std::string stated = encode(change, result);
  EXPECT_EQ(*decode_config_change(plain), change);
  EXPECT_EQ(decode_config_result(plain), std::nullopt);
  EXPECT_EQ(*decode_config_change(stated), change);
  EXPECT_EQ(decode_config_result(stated), result);
  EXPECT_FALSE(decode_config_change("").ok());
  EXPECT_FALSE(decode_config_change(stated + "x").ok());
  EXPECT_FALSE(decode_config_change(std::string("\x00\x01\x09\x01", 4)).ok());
  Prng random(quorate::testing::seed(4));
  for (int i = 0; i < 20'000; ++i) {
    std::string bytes = stated;
    bytes[random.below(bytes.size())] = static_cast<char>(random.next());
    const Result<ConfigChange> decoded = decode_config_change(bytes);
    EXPECT_TRUE(!decoded.ok() || decoded->changes.size() < 20);
  }
}

// ---- the list of entries ------------------------------------------------------------------------

// Counts its live instances.
struct Counted {
  explicit Counted(int value_in) : value(value_in) { ++living; }
  Counted(const Counted& other) : value(other.value) { ++living; }
  Counted(Counted&& other) noexcept : value(std::exchange(other.value, -1)) { ++living; }
  Counted& operator=(const Counted&) = default;
  Counted& operator=(Counted&& other) noexcept {
    value = std::exchange(other.value, -1);
    return *this;
  }
  ~Counted() { --living; }
  bool operator==(const Counted&) const = default;
  int value;
  static inline int living = 0;
};

std::vector<int> values_of(const SmallVector<Counted, 2>& few) {
  std::vector<int> values;
  for (const Counted& each : few) {
    values.push_back(each.value);
  }
  return values;
}

TEST(small_vector, stores_elements_inline_and_on_the_heap) {
  {
    SmallVector<Counted, 2> few;
    EXPECT_TRUE(few.empty());
    for (int i = 0; i < 9; ++i) {
      few.emplace_back(i);
      EXPECT_EQ(few.size(), static_cast<size_t>(i) + 1);
      EXPECT_EQ(few.front().value, 0);
      EXPECT_EQ(few.back().value, i);
    }
    EXPECT_EQ(values_of(few), (std::vector<int>{0, 1, 2, 3, 4, 5, 6, 7, 8}));
    few.truncate(20);
    EXPECT_EQ(few.size(), 9u);
    few.truncate(1);
    EXPECT_EQ(values_of(few), (std::vector<int>{0}));
    few.clear();
    EXPECT_TRUE(few.empty());
    EXPECT_GE(few.capacity(), 9u);
  }
  EXPECT_EQ(Counted::living, 0);
}

TEST(small_vector, removes_elements_at_both_ends_and_shrinks_back_to_inline_storage) {
  {
    SmallVector<Counted, 2> few;
    for (int i = 0; i < 7; ++i) {
      few.emplace_back(i);
    }
    few.drop_front(0);
    few.drop_front(2);
    few.pop_back();
    EXPECT_EQ(values_of(few), (std::vector<int>{2, 3, 4, 5}));
    few.shrink_to_fit();
    EXPECT_GE(few.capacity(), 4u) << "they do not fit inside";
    few.drop_front(2);
    few.shrink_to_fit();
    EXPECT_EQ(few.capacity(), 2u);
    EXPECT_EQ(values_of(few), (std::vector<int>{4, 5}));
    EXPECT_EQ(Counted::living, 2);
    few.drop_front(2);
    EXPECT_TRUE(few.empty());
  }
  EXPECT_EQ(Counted::living, 0);
}

TEST(small_vector, is_copied_and_moved_whole_whatever_its_size) {
  for (int count = 0; count < 6; ++count) {
    for (int before = 0; before < 6; ++before) {
      SmallVector<Counted, 2> source;
      std::vector<int> expected;
      for (int i = 0; i < count; ++i) {
        source.emplace_back(i);
        expected.push_back(i);
      }
      SmallVector<Counted, 2> target;
      for (int i = 0; i < before; ++i) {
        target.emplace_back(100 + i);
      }
      const SmallVector<Counted, 2> copied = source;
      EXPECT_EQ(values_of(copied), expected);
      EXPECT_TRUE(copied == source);
      target = copied;
      EXPECT_EQ(values_of(target), expected);
      target.emplace_back(9);
      EXPECT_FALSE(target == copied);
      target = std::move(source);
      EXPECT_EQ(values_of(target), expected);
      EXPECT_TRUE(source.empty());  // and can be reused
      source.emplace_back(5);
      const SmallVector<Counted, 2> moved = std::move(target);
      EXPECT_EQ(values_of(moved), expected);
      EXPECT_EQ(values_of(source), (std::vector<int>{5}));
    }
  }
  EXPECT_EQ(Counted::living, 0);
}

}  // namespace
}  // namespace quorate::raft
