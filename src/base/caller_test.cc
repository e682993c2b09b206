// SPDX-License-Identifier: Apache-2.0
#include "base/caller.h"

#include <gtest/gtest.h>

namespace quorate {
namespace {

using namespace std::string_view_literals;

constexpr uint8_t kKv = 1;
constexpr uint8_t kQueue = 3;

Caller ada() {
  return {"ada",
          {{kKv, false, 0, "app/", rights::kRead | rights::kWrite},
           {kKv, false, 0, "app/secret/", rights::kAdmin},
           {kKv, false, 7, "", rights::kRead},
           {kQueue, true, 0, "mail", rights::kWrite},
           {kKv, false, 0, "\xff\xff", rights::kRead}}};
}

TEST(caller, a_grant_applies_to_the_names_with_its_prefix_in_its_scope) {
  const struct {
    uint8_t wanted;
    Caller::AccessScope scope;
    std::string_view name;
    bool allowed;
  } kRows[] = {
      {rights::kRead, {kKv, 0}, "app/1", true},
      {rights::kRead | rights::kWrite, {kKv, 0}, "app/", true},
      {rights::kRead, {kKv, 0}, "app", false},
      {rights::kRead, {kKv, 0}, "", false},
      {rights::kAdmin, {kKv, 0}, "app/1", false},
      {rights::kAll, {kKv, 0}, "app/secret/1", true},
      {rights::kRead, {kKv, 7}, "anything", true},
      {rights::kWrite, {kKv, 7}, "app/1", false},
      {rights::kRead, {kKv, 8}, "app/1", false},
      {rights::kWrite, {kQueue, 99}, "mail-in", true},
      {rights::kRead, {kQueue, 99}, "mail-in", false},
  };
  for (const auto& row : kRows) {
    EXPECT_EQ(ada().is_allowed(row.wanted, row.scope, row.name), row.allowed)
        << int{row.wanted} << " of " << row.name;
  }
}

TEST(caller, a_range_is_allowed_only_if_every_name_in_it_is_allowed) {
  const struct {
    std::string_view begin;
    std::string_view end;
    bool allowed;
  } kRows[] = {
      {"app/", "app0", true}, {"app/a", "app/b", true}, {"app/", "app1", false},
      {"app/", "", false},    {"app", "app0", false},   {"", "", false},
      {"b", "c", false},      {"\xff\xff", "", true},   {"\xff\xff\x01", "\xff\xff\x02", true},
      {"\xff", "", false},
  };
  for (const auto& row : kRows) {
    EXPECT_EQ(ada().is_range_allowed(rights::kRead, {kKv, 0}, row.begin, row.end), row.allowed)
        << row.begin << " to " << row.end;
  }
  EXPECT_TRUE(ada().is_range_allowed(rights::kRead, {kKv, 7}, "", ""));
}

TEST(caller, a_permission_counts_as_retained_only_if_a_new_one_fully_covers_it) {
  const auto keeps = [](Caller::Grant grant) {
    return Caller("ada", {grant})
        .has_all_grants_of(Caller("ada", {{kKv, false, 7, "ab", rights::kRead}}));
  };
  EXPECT_TRUE(keeps({kKv, false, 7, "ab", rights::kRead}));
  EXPECT_TRUE(keeps({Caller::kEveryService, true, 0, "a", rights::kAll}));
  EXPECT_FALSE(keeps({kQueue, false, 7, "ab", rights::kRead}));
  EXPECT_FALSE(keeps({kKv, false, 8, "ab", rights::kRead}));
  EXPECT_FALSE(keeps({kKv, false, 7, "abc", rights::kRead}));
  EXPECT_FALSE(keeps({kKv, false, 7, "ab", rights::kWrite}));
  EXPECT_FALSE(keeps({kKv, false, 7, "ab", rights::kRead, rights::kDangerous}));
}

TEST(caller, only_a_writer_of_keys_or_an_admin_may_destroy_or_configure) {
  const auto may = [](Caller::Grant grant) {
    return Caller("ada", {grant}).may_destroy_or_configure();
  };
  EXPECT_TRUE(may({kKv, false, 7, "a", rights::kWrite}));
  EXPECT_TRUE(may({Caller::kEveryService, true, 0, "", rights::kWrite}));
  EXPECT_TRUE(may({kQueue, false, 0, "a", rights::kAdmin}));
  EXPECT_FALSE(may({kQueue, false, 0, "", rights::kWrite}));
  EXPECT_FALSE(may({kKv, true, 0, "", rights::kRead}));
  EXPECT_FALSE(may({kKv, true, 0, "", rights::kWrite, rights::kDangerous}));
}

TEST(caller, a_cluster_admin_needs_admin_rights_for_every_service_and_name) {
  EXPECT_FALSE(ada().is_cluster_admin());
  EXPECT_FALSE(Caller("bob", {{0, true, 0, "x", rights::kAll}}).is_cluster_admin());
  EXPECT_FALSE(Caller("bob", {{kKv, true, 0, "", rights::kAll}}).is_cluster_admin());
  EXPECT_FALSE(Caller("bob", {{0, true, 0, "", rights::kWrite}}).is_cluster_admin());
  EXPECT_TRUE(Caller("root", {{0, true, 0, "", rights::kAll}}).is_cluster_admin());
}

}  // namespace
}  // namespace quorate
