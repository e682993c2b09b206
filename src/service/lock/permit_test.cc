// SPDX-License-Identifier: Apache-2.0
#include "verb/permit.h"

#include <gtest/gtest.h>

#include "service/lock/answers.h"
#include "state/machine.h"

namespace quorate::service::lock {
namespace {

constexpr uint8_t kLock = static_cast<uint8_t>(ServiceId::kLock);
constexpr OwnerRef kIn = {{}, "a/me"};

Caller with(uint8_t bits) { return {"ada", {{kLock, false, 0, "a/", bits}}}; }

// The table lists the right that each command needs on the names under "a/".
TEST(lock_permissions, each_command_needs_its_right) {
  const struct {
    const char* what;
    Command command;
    uint8_t needs;
  } kRows[] = {
      {"open", OpenOwner{kIn, Duration::seconds(5)}, rights::kWrite},
      {"renew", Renew{kIn}, rights::kWrite},
      {"close", CloseOwner{kIn}, rights::kWrite},
      {"acquire", Acquire{.owner = kIn, .items = {{.name = "a/x"}}}, rights::kWrite},
      {"upgrade", Upgrade{.owner = kIn, .name = "a/x"}, rights::kWrite},
      {"downgrade", Downgrade{kIn, "a/x"}, rights::kWrite},
      {"release", Release{.owner = kIn, .name = "a/x"}, rights::kWrite},
      {"cancel", Cancel{.owner = kIn}, rights::kWrite},
      {"break", Break{.name = "a/x"}, rights::kAdmin},
  };
  for (const auto& row : kRows) {
    const Caller enough = with(row.needs);
    const Caller without = with(static_cast<uint8_t>(rights::kAll & ~row.needs));
    EXPECT_TRUE(permit(&enough, ServiceId::kLock, row.command).ok()) << row.what;
    EXPECT_EQ(permit(&without, ServiceId::kLock, row.command).code(), Code::kPermissionDenied)
        << row.what;
    EXPECT_TRUE(permit(nullptr, ServiceId::kLock, row.command).ok()) << row.what;
  }
}

TEST(lock_permissions, owners_and_locks_of_other_users_are_not_accessible) {
  const Caller ada = with(rights::kAll);
  const OwnerRef other = {{}, "b/you"};
  const OwnerRef elsewhere = {DomainId(7), "a/me"};
  const Command kRows[] = {
      OpenOwner{other, Duration::seconds(5)},
      CloseOwner{other},
      Cancel{.owner = other},
      CloseOwner{elsewhere},
      Acquire{.owner = other, .items = {{.name = "a/x"}}},
      Acquire{.owner = kIn, .items = {{.name = "a/x"}, {.name = "b/x"}}},
      Release{.owner = other, .name = "a/x"},
      Release{.owner = kIn, .name = "b/x"},
      Break{.name = "b/x"},
      ExpireDue{},
  };
  for (const Command& command : kRows) {
    EXPECT_EQ(permit(&ada, ServiceId::kLock, command).code(), Code::kPermissionDenied)
        << command.index();
  }
}

TEST(lock_permissions, queries_need_the_right_to_read_all_that_they_may_show) {
  const Caller reader = with(rights::kRead);
  const Caller writer = with(rights::kWrite);
  const Query kAllowed[] = {GetWait{kIn}, Info{{}, "a/x"}, List{.prefix = "a/"},
                            GetOwner{.owner = kIn}};
  for (const Query& query : kAllowed) {
    EXPECT_TRUE(permit(&reader, ServiceId::kLock, query).ok()) << query.index();
    EXPECT_EQ(permit(&writer, ServiceId::kLock, query).code(), Code::kPermissionDenied)
        << query.index();
  }
  const Query kRefused[] = {Info{{}, "b/x"}, List{.prefix = "a"}, List{}, List{.prefix = "\xff"}};
  for (const Query& query : kRefused) {
    EXPECT_EQ(permit(&reader, ServiceId::kLock, query).code(), Code::kPermissionDenied)
        << query.index();
  }
  EXPECT_TRUE(permit(&writer, ServiceId::kLock, Stats{}).ok());
}

}  // namespace
}  // namespace quorate::service::lock
