// SPDX-License-Identifier: Apache-2.0
#include "verb/permit.h"

#include <gtest/gtest.h>

#include "kv/verbs/commands.h"

namespace quorate::kv {
namespace {

constexpr uint8_t kKv = static_cast<uint8_t>(ServiceId::kKv);

// Any verb that writes, whether it is a Command or a TranslatedRequest.
using Write = std::variant<Put, PutMany, DeleteRange, RateLimit, ExpireDue, CreateIndex, DropIndex,
                           SetCompression, Delete, Touch, Increment, Append, SetRange, DeleteMany,
                           TouchMany, Txn>;

Caller with(uint8_t bits) { return {"ada", {{kKv, false, 0, "a/", bits}}}; }

// The table lists the rights that each command needs on the keys under "a/".
TEST(kv_permissions, each_command_needs_its_rights) {
  const std::string_view in = "a/1";
  const WriteCondition is_value = {WriteCondition::Kind::kValue, 0, "x"};
  const struct {
    const char* what;
    Write command;
    uint8_t needs;
  } kRows[] = {
      {"put", Put{.key = in}, rights::kWrite},
      {"put and tell", Put{.key = in, .with_previous = true}, rights::kRead | rights::kWrite},
      {"put if value", Put{.key = in, .condition = is_value}, rights::kRead | rights::kWrite},
      {"delete", Delete{.key = in}, rights::kWrite},
      {"delete and tell", Delete{.key = in, .with_previous = true}, rights::kRead | rights::kWrite},
      {"touch", Touch{.key = in}, rights::kWrite},
      {"increment", Increment{.key = in}, rights::kRead | rights::kWrite},
      {"append", Append{.key = in}, rights::kWrite},
      {"set range", SetRange{.key = in}, rights::kWrite},
      {"put many", PutMany{.items = {{.key = in}, {.key = "a/2"}}}, rights::kWrite},
      {"delete many", DeleteMany{.keys = {in}}, rights::kWrite},
      {"touch many", TouchMany{.keys = {in}}, rights::kWrite},
      {"delete range", DeleteRange{.range = {"a/", "a0"}}, rights::kWrite},
      {"txn that reads", Txn{.then = {Get{.key = in}}}, rights::kRead},
      {"txn that compares", Txn{.compares = {{.key = in}}, .otherwise = {Delete{.key = in}}},
       rights::kRead | rights::kWrite},
      {"rate limit", RateLimit{.name = in}, rights::kWrite},
  };
  for (const auto& row : kRows) {
    for (uint8_t bits = 0; bits <= rights::kAll; ++bits) {
      const Caller caller = with(bits);
      EXPECT_EQ(permit(&caller, row.command).ok(), (bits & row.needs) == row.needs)
          << row.what << " with " << int{bits};
    }
  }
}

TEST(kv_permissions, each_query_needs_read_permission) {
  const Query kRows[] = {Get{.key = "a/1"}, GetMany{.keys = {"a/1", "a/2"}},
                         Scan{.range = {"a/", "a0"}}, Changes{.prefix = "a/b"}};
  const Caller reader = with(rights::kRead);
  const Caller writer = with(rights::kWrite);
  for (const Query& query : kRows) {
    EXPECT_TRUE(permit(&reader, query).ok());
    EXPECT_EQ(permit(&writer, query).code(), Code::kPermissionDenied);
  }
}

TEST(kv_permissions, one_forbidden_key_refuses_the_whole_command) {
  const Caller caller = with(rights::kAll);
  const Write kCommands[] = {
      Put{.key = "b"},
      Put{.keyspace = KeyspaceId(1), .key = "a/1"},
      PutMany{.items = {{.key = "a/1"}, {.key = "b"}}},
      DeleteMany{.keys = {"a/1", "b"}},
      DeleteRange{.range = {"a/", "b"}},
      DeleteRange{},
      Txn{.then = {Put{.key = "a/1"}, Put{.key = "b"}}},
      Txn{.compares = {{.key = "b"}}},
      ExpireDue{},
      CreateIndex{.index = "i", .path = "a"},
      DropIndex{.index = "i"},
      SetCompression{.revision = 1},
  };
  for (const Write& command : kCommands) {
    EXPECT_EQ(permit(&caller, command).code(), Code::kPermissionDenied) << command.index();
  }
  const Query kQueries[] = {
      GetMany{.keys = {"a/1", "b"}}, Scan{}, Changes{}, Stats{}, Find{.index = "i"}, Indexes{}};
  for (const Query& query : kQueries) {
    EXPECT_EQ(permit(&caller, query).code(), Code::kPermissionDenied) << query.index();
  }
}

TEST(kv_permissions, an_index_needs_rights_on_the_whole_keyspace) {
  const Caller reader("ada", {{kKv, false, 0, "", rights::kRead}});
  EXPECT_TRUE(permit(&reader, Query(Find{.index = "i"})).ok());
  EXPECT_FALSE(permit(&reader, Command(CreateIndex{.index = "i", .path = "a"})).ok());
  const Caller admin("bob", {{kKv, false, 0, "", rights::kAdmin}});
  EXPECT_TRUE(permit(&admin, Command(CreateIndex{.index = "i", .path = "a"})).ok());
  EXPECT_TRUE(permit(&admin, Command(DropIndex{.index = "i"})).ok());
  EXPECT_FALSE(permit(&admin, Query(Find{.index = "i"})).ok());
}

TEST(kv_permissions, a_request_without_a_caller_is_not_restricted) {
  EXPECT_TRUE(permit(nullptr, Put{.key = "b"}).ok());
  EXPECT_TRUE(permit(nullptr, Stats{}).ok());
}

}  // namespace
}  // namespace quorate::kv
