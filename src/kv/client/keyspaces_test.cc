// SPDX-License-Identifier: Apache-2.0
// Tests of keyspaces on a cluster with four groups and a catalogue.
#include "kv/client/keyspaces.h"

#include <gtest/gtest.h>

#include <set>
#include <string>

#include "kv/cluster_test.h"

namespace quorate::kv {
namespace {

using LifecycleStage = KeyspaceSettings::LifecycleStage;

TEST(keyspace_settings, a_later_version_is_refused) {
  std::string bytes = encode(KeyspaceSettings{.is_volatile = true});
  EXPECT_TRUE(decode_settings(bytes).ok());
  ++bytes.front();
  EXPECT_FALSE(decode_settings(bytes).ok());
}

TEST(keyspace_settings, only_settings_with_a_flag_need_version_3) {
  EXPECT_EQ(encode(KeyspaceSettings()).front(), 2);
  for (const KeyspaceSettings& settings :
       {KeyspaceSettings{.is_volatile = true}, KeyspaceSettings{.has_local_reads = true}}) {
    std::string bytes = encode(settings);
    EXPECT_EQ(bytes.front(), 3);
    EXPECT_EQ(*decode_settings(bytes), settings);
    bytes.back() = 4;
    EXPECT_FALSE(decode_settings(bytes).ok()) << "a durable keyspace with a backing store";
    bytes.back() = 17;
    EXPECT_FALSE(decode_settings(bytes).ok()) << "an unknown flag";
  }
}

class KeyspacesTest : public ::testing::TestWithParam<bool> {
 protected:
  KeyspacesTest() { cluster.reads_here = GetParam(); }

  auto note() {
    return [this](const Status& status, const Keyspace& keyspace) {
      last_status = status;
      last = keyspace;
    };
  }
  Status create(const std::string& name, uint32_t partitions = 1,
                Keyspaces::SettingsUpdate requested = {}) {
    keyspaces.create({.name = name, .partitions = partitions, .requested = requested}, note());
    return last_status;
  }
  KeyspaceId resolve(const std::string& name) {
    KeyspaceId number(999);
    keyspaces.resolve(name, [&](const Status& status, KeyspaceId id) {
      last_status = status;
      number = id;
    });
    return number;
  }
  Status put(KeyspaceId keyspace, const std::string& key, const std::string& value = "v") {
    Status put;
    api.write(Put{.keyspace = keyspace, .key = key, .value = value}, {},
              [&](const Result<PutResult>& written, const AnswerOrigin& origin) {
                put = written.status();
                groups.insert(origin.group);
              });
    return put;
  }
  std::string names(const std::string& after = "", uint32_t limit = 100) {
    std::string text;
    keyspaces.list(after, limit, [&](const Status& status, const Keyspaces::KeyspacePage& list) {
      last_status = status;
      for (const Keyspace& keyspace : list.keyspaces) {
        text += keyspace.name + " ";
      }
      text += list.more ? "..." : "";
    });
    return text;
  }

  Cluster cluster;
  Api api{cluster};
  Keyspaces keyspaces{api, cluster};
  Status last_status;
  Keyspace last;
  std::set<GroupId> groups;
};

TEST_P(KeyspacesTest, a_new_keyspace_gets_the_group_with_the_fewest_keyspaces_and_the_least_data) {
  for (uint32_t group = 1; group <= kGroups; ++group) {
    ASSERT_TRUE(create("k" + std::to_string(group)).ok());
    EXPECT_EQ(last.partitions, std::vector{GroupId(group)});
    ASSERT_TRUE(put(last.id, "a", std::string(group == 3 ? 1 : 1'000'000, 'x')).ok());
  }
  ASSERT_TRUE(create("small").ok());
  EXPECT_EQ(last.partitions, std::vector{GroupId(3)});
  ASSERT_TRUE(create("three", 3).ok());
  EXPECT_EQ(last.partitions, (std::vector{GroupId(1), GroupId(2), GroupId(4)}));
}

TEST_P(KeyspacesTest, a_retried_creation_succeeds_although_the_sizes_have_changed) {
  const Keyspaces::CreateRequest request{.name = "shop", .key = IdempotencyKey::of("once")};
  keyspaces.create(request, note());
  ASSERT_TRUE(put(last.id, "a", std::string(1'000'000, 'x')).ok());
  keyspaces.create(request, note());
  EXPECT_TRUE(last_status.ok()) << last_status.to_string();
}

TEST_P(KeyspacesTest, each_partition_of_a_keyspace_is_in_a_different_group) {
  ASSERT_TRUE(create("one").ok()) << last_status.to_string();
  EXPECT_EQ(last.settings.stage, LifecycleStage::kReady);
  ASSERT_TRUE(create("four", 4).ok());
  for (const auto& [name, expected] : {std::pair("one", 1u), std::pair("four", 4u)}) {
    const KeyspaceId id = resolve(name);
    groups.clear();
    for (int number = 0; number < 40; ++number) {
      EXPECT_TRUE(put(id, "k" + std::to_string(number)).ok());
    }
    EXPECT_EQ(groups.size(), expected) << name;
    EXPECT_EQ(api.groups_of(id, {}).size(), expected);
  }
  EXPECT_EQ(resolve("default"), KeyspaceId());
}

TEST_P(KeyspacesTest, the_same_key_has_a_separate_value_in_each_keyspace) {
  ASSERT_TRUE(create("a").ok());
  ASSERT_TRUE(create("b").ok());
  ASSERT_TRUE(put(resolve("a"), "k", "1").ok());
  ASSERT_TRUE(put(resolve("b"), "k", "2").ok());
  api.get({.keyspace = resolve("a"), .key = "k"}, {},
          [](const Result<GetResult>& found, const AnswerOrigin&) {
            EXPECT_EQ(found->item.value, "1");
          });
  api.get({.key = "k"}, {}, [](const Result<GetResult>& found, const AnswerOrigin&) {
    EXPECT_EQ(found.status().code(), Code::kNotFound);
  });
}

TEST_P(KeyspacesTest, a_quota_is_divided_among_the_partitions_and_can_be_changed) {
  ASSERT_TRUE(create("small", 2, {.keys_max = 10, .bytes_max = {}}).ok());
  const KeyspaceId id = resolve("small");
  size_t stored = 0;
  for (int number = 0; number < 100; ++number) {
    stored += put(id, "k" + std::to_string(number)).ok() ? 1 : 0;
  }
  EXPECT_EQ(stored, 10u);
  keyspaces.update("small", {.keys_max = 20, .bytes_max = {}}, note());
  EXPECT_TRUE(last_status.ok());
  EXPECT_EQ(last.settings.revision, 2u);
  for (int number = 0; number < 100; ++number) {
    stored += put(id, "n" + std::to_string(number)).ok() ? 1 : 0;
  }
  EXPECT_EQ(stored, 20u);
  keyspaces.update("default", {.keys_max = 4, .bytes_max = {}}, note());
  EXPECT_TRUE(last_status.ok()) << last_status.to_string();
  stored = 0;
  for (int number = 0; number < 100; ++number) {
    stored += put({}, "d" + std::to_string(number)).ok() ? 1 : 0;
  }
  EXPECT_EQ(stored, 4u);
}

TEST_P(KeyspacesTest, dropping_a_keyspace_deletes_its_keys_and_frees_its_name) {
  ASSERT_TRUE(create("a").ok());
  const KeyspaceId old = resolve("a");
  ASSERT_TRUE(put(old, "k").ok());
  keyspaces.drop("a", note());
  EXPECT_TRUE(last_status.ok());
  (void)resolve("a");
  EXPECT_EQ(last_status.code(), Code::kNotFound);
  EXPECT_EQ(put(old, "k").code(), Code::kNotFound) << "a write that was under way";
  ASSERT_TRUE(create("a").ok());
  EXPECT_NE(resolve("a"), old);
  keyspaces.drop("nobody", note());
  EXPECT_EQ(last_status.code(), Code::kNotFound);
  keyspaces.drop("default", note());
  EXPECT_EQ(last_status.code(), Code::kInvalidArgument);
}

TEST_P(KeyspacesTest, a_later_call_completes_an_interrupted_create_or_drop) {
  cluster.injected_error[GroupId(2)] = Status(Code::kUnavailable, "no leader");
  EXPECT_EQ(create("a", 4, {.keys_max = 4, .bytes_max = {}}).code(), Code::kUnavailable);
  (void)resolve("a");
  EXPECT_EQ(last_status.code(), Code::kUnavailable) << "no write before its quota";
  cluster.injected_error.clear();
  const KeyspaceId id = resolve("a");
  EXPECT_TRUE(last_status.ok());
  size_t stored = 0;
  for (int number = 0; number < 100; ++number) {
    stored += put(id, "k" + std::to_string(number)).ok() ? 1 : 0;
  }
  EXPECT_EQ(stored, 4u);
  cluster.injected_error[GroupId(3)] = Status(Code::kUnavailable, "no leader");
  keyspaces.drop("a", note());
  EXPECT_EQ(last_status.code(), Code::kUnavailable);
  cluster.injected_error.clear();
  (void)resolve("a");
  EXPECT_EQ(last_status.code(), Code::kNotFound) << "it is being dropped";
  keyspaces.drop("a", note());
  EXPECT_TRUE(last_status.ok()) << last_status.to_string();
  EXPECT_TRUE(create("a").ok()) << last_status.to_string();
}

TEST_P(KeyspacesTest, the_list_is_sorted_and_includes_the_default_keyspace) {
  EXPECT_EQ(names(), "default ");
  for (const char* name : {"zebra", "ant", "cow"}) {
    ASSERT_TRUE(create(name).ok());
  }
  EXPECT_EQ(names(), "ant cow default zebra ");
  EXPECT_EQ(names("cow"), "default zebra ");
  EXPECT_EQ(names("", 2), "ant cow ...");
  keyspaces.update("default", {.keys_max = 4, .bytes_max = {}}, note());
  EXPECT_EQ(names(), "ant cow default zebra ");
}

TEST_P(KeyspacesTest, wrong_names_and_partitions_are_refused) {
  for (const char* name : {"", "a/b", "a b", "\xff"}) {
    EXPECT_EQ(create(name).code(), Code::kInvalidArgument) << name;
  }
  EXPECT_EQ(create("a", 0).code(), Code::kInvalidArgument);
  EXPECT_EQ(create("a", 5).code(), Code::kInvalidArgument);
  EXPECT_EQ(create("default").code(), Code::kAlreadyExists);
  EXPECT_TRUE(create("a").ok());
  EXPECT_EQ(create("a").code(), Code::kAlreadyExists);
}

INSTANTIATE_TEST_SUITE_P(catalogue, KeyspacesTest, ::testing::Values(true, false),
                         [](const auto& row) { return row.param ? "here" : "elsewhere"; });

}  // namespace
}  // namespace quorate::kv
