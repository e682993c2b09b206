// SPDX-License-Identifier: Apache-2.0
// Tests of properties that hold for any history of the machine.
#include <gtest/gtest.h>

#include <memory>

#include "base/limits.h"
#include "base/prng.h"
#include "meta/image_testing.h"
#include "meta/state.h"
#include "state/registry.h"
#include "testing/seed.h"

namespace quorate::meta {
namespace {

Command random_command(Prng& prng) {
  const auto node = [&] { return NodeId(static_cast<uint32_t>(prng.below(12))); };
  const auto name = [&] { return std::string(prng.below(4), 'a'); };
  const auto group = [&] { return GroupId(static_cast<uint32_t>(prng.below(7))); };
  switch (prng.below(23)) {
    case 20: return PinLeader{group(), node()};
    case 21: return ReportGroupUse{group(), {prng.bernoulli(1, 2), node()}};
    case 22:
      return CreateKeyspace{{ServiceId::kKv, "o" + std::to_string(prng.below(40)), 1, "x"},
                            1,
                            {{group()}, {group()}}};
    case 16:
    case 17: return SetNodeLocation{node(), {name(), name()}};
    case 18: return SetLeaderZones{std::vector(prng.below(3), name())};
    case 19: return EvictNode{node()};
    case 0:
    case 1: {
      NodeSpec spec;
      spec.id = prng.bernoulli(1, 2) ? NodeId() : node();
      spec.addresses.raft = "h" + std::to_string(prng.below(14)) + ":900";
      return AddNode{spec, prng.bernoulli(1, 3) ? node() : NodeId()};
    }
    case 2:
    case 3: return ActivateNode{node()};
    case 4: return SetNodeWeight{node(), static_cast<uint32_t>(prng.below(4) * 50)};
    case 5: return DrainNode{node(), prng.bernoulli(1, 2)};
    case 6: return ResumeNode{node()};
    case 7: return RemoveNode{node(), prng.bernoulli(1, 3)};
    case 8: return ReplaceNode{node(), node()};
    case 9: return SetNodeDead{node(), prng.bernoulli(1, 2)};
    case 10: return SetReplication{static_cast<uint32_t>(prng.below(7))};
    case 11: return Rebalance{};
    case 12: {
      GroupReport report{GroupId(static_cast<uint32_t>(prng.below(6))),
                         {Term(prng.below(20)), node(), Index(prng.below(40)), {}}};
      for (uint32_t voter = 1; voter < 10; ++voter) {
        if (prng.bernoulli(1, 3)) {
          report.reported.members.voters.emplace_back(voter);
        }
      }
      return ReportGroups{{report}};
    }
    case 13:
      return CreateObject{ServiceId::kKv, "o" + std::to_string(prng.below(40)),
                          static_cast<uint32_t>(prng.below(9)), "x"};
    case 14:
      return prng.bernoulli(1, 2)
                 ? Command(DeleteObject{ServiceId::kKv, "o" + std::to_string(prng.below(40))})
                 : Command(ChangeObject{ServiceId::kKv, "o" + std::to_string(prng.below(40)),
                                        prng.below(60), "x", "x", prng.bernoulli(1, 4)});
    default: {
      Principal principal;
      principal.name = "u" + std::to_string(prng.below(9));
      principal.hash = prng.bernoulli(1, 2) ? "h" : "";
      principal.grants = {{ServiceId::kNode, "", static_cast<uint8_t>(prng.below(9))}};
      return PutPrincipal{principal};
    }
  }
}

Bootstrap small_cluster() {
  Bootstrap bootstrap;
  bootstrap.settings.cluster_id = 77;
  bootstrap.groups = 5;
  for (uint32_t node = 1; node <= 3; ++node) {
    NodeSpec spec;
    spec.id = NodeId(node);
    spec.addresses.raft = "h" + std::to_string(node) + ":900";
    bootstrap.nodes.push_back(spec);
  }
  return bootstrap;
}

TEST(meta, replicas_of_any_history_agree_and_keep_the_invariants) {
  for (uint64_t seed = 1; seed <= 40; ++seed) {
    Prng prng(testing::seed(seed));
    State first;
    State second;
    for (State* state : {&first, &second}) {
      ASSERT_TRUE(state->apply(small_cluster(), {Stamp(), Index(1)}).ok());
    }
    for (uint64_t index = 2; index < 300; ++index) {
      const Command command = random_command(prng);
      const uint64_t digest = first.digest();
      const Answer answer = first.apply(command, {Stamp(), Index(index)});
      first.check_invariants();
      if (!answer.ok()) {
        ASSERT_EQ(first.digest(), digest) << "a refusal changes nothing";
      }
      (void)second.apply(command, {Stamp(), Index(index)});
      ASSERT_EQ(first.digest(), second.digest()) << seed << " " << index;
      if (index % 50 == 0) {  // restore the second replica from a snapshot
        ASSERT_TRUE(copy_via_snapshot(first, second, index).ok());
        ASSERT_EQ(first.digest(), second.digest());
      }
    }
  }
}

TEST(meta, a_snapshot_is_unaffected_by_later_writes) {
  State state;
  ASSERT_TRUE(state.apply(small_cluster(), {Stamp(), Index(1)}).ok());
  for (int i = 0; i < 100; ++i) {
    ASSERT_TRUE(state
                    .apply(CreateObject{ServiceId::kKv, "o" + std::to_string(i), 1, ""},
                           {Stamp(), Index(2)})
                    .ok());
  }
  const uint64_t digest = state.digest();
  const auto source = state.freeze();
  std::string image;
  Prng prng(testing::seed(3));
  while (source->next(40, image)) {
    (void)state.apply(random_command(prng), {Stamp(), Index(3)});
  }
  State copy;
  copy.restore_begin();
  ASSERT_TRUE(copy.restore_piece(image).ok());
  ASSERT_TRUE(copy.restore_end().ok());
  EXPECT_EQ(copy.digest(), digest);
  EXPECT_NE(state.digest(), digest);
}

TEST(meta, a_snapshot_with_correct_checksums_but_an_invalid_record_is_refused) {
  const auto drain = [](const auto& source) {
    std::string image;
    while (source->next(1000, image)) {
    }
    return image;
  };
  State state;
  const std::string empty = drain(state.freeze());
  const size_t header_bytes = sizeof(uint32_t) + sizeof(uint64_t) + Reader(empty).u32();
  state::Table table;
  table.put("o1name", "not an object");
  state.restore_begin();
  ASSERT_TRUE(state.restore_piece(drain(table.freeze(empty.substr(0, header_bytes)))).ok());
  EXPECT_TRUE(state.restore_end().message().ends_with("an invalid record"));
}

TEST(meta, a_damaged_or_truncated_snapshot_is_refused_and_leaves_an_empty_state) {
  State state;
  ASSERT_TRUE(state.apply(small_cluster(), {Stamp(), Index(1)}).ok());
  ASSERT_TRUE(state.apply(CreateObject{ServiceId::kKv, "o", 1, "x"}, {Stamp(), Index(2)}).ok());
  std::string image;
  const auto source = state.freeze();
  while (source->next(1000, image)) {
  }
  const auto restores = [](const std::string& bytes) {
    State copy;
    copy.restore_begin();
    Status status = copy.restore_piece(bytes);
    status = status.ok() ? copy.restore_end() : status;
    EXPECT_TRUE(status.ok() || copy.digest() == State().digest());
    return status.ok();
  };
  EXPECT_TRUE(restores(image));
  for (size_t size = 0; size < image.size(); ++size) {
    EXPECT_FALSE(restores(image.substr(0, size))) << size;
  }
  for (size_t at = 0; at < image.size(); ++at) {
    std::string damaged = image;
    damaged[at] = static_cast<char>(damaged[at] ^ 0x10);
    EXPECT_FALSE(restores(damaged)) << at;
  }
  EXPECT_FALSE(restores(image + "x"));
}

TEST(meta, the_catalogue_and_the_lists_are_bounded) {
  State state;
  ASSERT_TRUE(state.apply(small_cluster(), {Stamp(), Index(1)}).ok());
  const std::string too_long(limits::kNameBytesMax + 1, 'x');
  const std::string far_too_long(100'000, 'x');
  for (const std::string& name : {std::string(), too_long, far_too_long}) {
    EXPECT_FALSE(state.apply(CreateObject{ServiceId::kKv, name, 1, ""}, {}).ok());
    EXPECT_FALSE(state.apply(DeleteObject{ServiceId::kKv, name}, {}).ok());
    EXPECT_FALSE(state.query(GetObject{ServiceId::kKv, name}, Stamp()).ok());
    EXPECT_TRUE(state.query(ListObjects{ServiceId::kKv, name, 10}, Stamp()).ok());
  }
  Bootstrap other = small_cluster();
  other.settings.cluster_id = 78;
  EXPECT_EQ(state.apply(other, {}).status().code(), Code::kAlreadyExists);
}

TEST(meta, identifiers_of_removed_nodes_are_never_given_again_even_when_forgotten) {
  State state;
  ASSERT_TRUE(state.apply(small_cluster(), {Stamp(), Index(1)}).ok());
  for (uint32_t round = 0; round < 3 * limits::kNodesMax; ++round) {
    NodeSpec spec;
    spec.addresses.raft = "x:" + std::to_string(round);
    const Answer answer = state.apply(AddNode{spec, NodeId()}, {});
    ASSERT_TRUE(answer.ok());
    ASSERT_EQ(std::get<AddNodeResult>(*answer).node, NodeId(4 + round));
    ASSERT_TRUE(state.apply(RemoveNode{NodeId(4 + round), false}, {}).ok());
  }
  EXPECT_LE(state.map().nodes.size(), 2 * limits::kNodesMax);
  EXPECT_EQ(state.map().node(NodeId(4)), nullptr) << "forgotten";
  NodeSpec again;
  again.id = NodeId(4);
  again.addresses.raft = "y:1";
  EXPECT_EQ(state.apply(AddNode{again, NodeId()}, {}).status().code(), Code::kAlreadyExists);
  state.check_invariants();
}

TEST(meta, the_type_erased_machine_accepts_and_returns_encoded_bytes) {
  const auto hosted = make_machine_adapter<State>();
  std::string answer;
  EXPECT_TRUE(hosted->apply(encode_command(small_cluster()), {Stamp(), Index(1)}, &answer));
  EXPECT_TRUE(decode_answer(answer).ok());
  answer.clear();
  EXPECT_FALSE(hosted->apply("rubbish", {Stamp(), Index(2)}, &answer));
  EXPECT_EQ(answer, "");
  answer.clear();
  hosted->query(encode_query(GetMap{}), Stamp(), answer);
  EXPECT_EQ(std::get<MapFound>(*decode_answer(answer)).map,
            machine_cast<State>(hosted.get())->map());
}

}  // namespace
}  // namespace quorate::meta
