// SPDX-License-Identifier: Apache-2.0
// Tests of the check that no token is granted twice. Each case is a sequence of grants.
#include "programs/sim/workloads/lock_workload.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <sstream>
#include <string>
#include <vector>

namespace quorate::sim {
namespace {

namespace lock = service::lock;

// Replays a sequence of events and returns the verdict on the last grant. Events are separated by
// ";", happen one second apart, and use domain 2. An event is one of:
//   OWNER TOKEN LOCK...   a grant; the prefix "r:" marks a shared lock, "p:" permits
//   OWNER lost SECONDS    a request sent SECONDS ago reports that the owner's lease is lost
TokenUniquenessChecker::GrantKind tell(const std::string& explanation) {
  TokenUniquenessChecker given;
  TokenUniquenessChecker::GrantKind last = TokenUniquenessChecker::GrantKind::kNew;
  Instant now;
  std::istringstream lines(explanation);
  for (std::string line; std::getline(lines, line, ';');) {
    now = now + Duration::seconds(1);
    std::istringstream words(line);
    std::string owner, token;
    words >> owner >> token;
    if (token == "lost") {
      int64_t ago = 0;
      words >> ago;
      given.record_lease_loss(owner, 2, now - Duration::seconds(ago));
      continue;
    }
    std::vector<std::string> names;
    for (std::string name; words >> name;) {
      names.push_back(name);
    }
    lock::Acquire request{.owner = {lock::DomainId(2), owner}};
    for (const std::string& name : names) {
      const bool is_plain = name.size() < 2 || name[1] != ':';
      request.items.push_back({.name = std::string_view(name).substr(is_plain ? 0 : 2),
                               .mode = is_plain         ? lock::Mode::kExclusive
                                       : name[0] == 'r' ? lock::Mode::kShared
                                                        : lock::Mode::kPermits});
    }
    last = given.record_grant(GroupId(1), request, Token(std::stoull(token)), now);
  }
  return last;
}

struct GivenRow {
  const char* name;
  const char* explanation;
  TokenUniquenessChecker::GrantKind kind;
};

constexpr TokenUniquenessChecker::GrantKind kNew = TokenUniquenessChecker::GrantKind::kNew;
constexpr TokenUniquenessChecker::GrantKind kReentered =
    TokenUniquenessChecker::GrantKind::kReentered;
constexpr TokenUniquenessChecker::GrantKind kDuplicateToken =
    TokenUniquenessChecker::GrantKind::kDuplicateToken;

const GivenRow kGivenRows[] = {
    {"each has its own", "a 1 x; b 2 x; a 3 y", kNew},
    {"what was given earlier may be heard later", "a 2 x; b 1 x", kNew},
    // Regression test for seed 700454 of the plan locks. An owner believed that its lease was lost,
    // acquired another lock, and then re-entered the first, which it had held all along.
    {"an owner enters what it has", "a 67 x; a 72 y; a 67 r:x", kReentered},
    {"it does so again and again", "a 1 x; a 1 x; a 1 x", kReentered},
    {"it enters what it has shared with others", "a 1 r:x; b 2 r:x; a 1 r:x", kReentered},
    {"it enters one of two", "a 1 x y; a 1 y", kReentered},
    {"it enters two with two tokens", "a 1 x; a 2 y; a 2 x y", kReentered},
    {"what it had is told with another one, and keeps its token", "a 1 x; a 2 x y; a 1 x",
     kReentered},
    {"others may have another lock", "a 1 x; b 2 y; a 1 x", kReentered},
    {"after it was told that it is lost", "a 1 x; a lost 1; a 1 x", kDuplicateToken},
    {"what it was told after the question is not lost", "a 1 x; a lost 2; a 1 x", kReentered},
    {"a loss of somebody else", "a 1 x; b lost 0; a 1 x", kReentered},
    {"to another owner", "a 1 x; b 1 x", kDuplicateToken},
    {"to another owner that shares it", "a 1 r:x; b 1 r:x", kDuplicateToken},
    {"for another lock", "a 1 x; a 1 y", kDuplicateToken},
    {"for another lock too", "a 1 x; a 1 x y", kDuplicateToken},
    {"for one with a greater token", "a 1 x; a 2 y; a 1 x y", kDuplicateToken},
    {"for another owner's lock too", "a 2 x; b 1 y; a 2 x y", kDuplicateToken},
    {"permits are added to those that it has", "a 1 p:x; a 1 p:x", kReentered},
    {"somebody had it meanwhile", "a 1 x; b 2 x; a 1 x", kDuplicateToken},
    {"somebody shared it meanwhile", "a 1 x; b 2 r:x; a 1 x", kDuplicateToken},
    {"somebody had meanwhile what was shared", "a 1 r:x; b 2 x; a 1 r:x", kDuplicateToken},
    {"somebody had it, and others share it since", "a 1 r:x; b 2 x; c 3 r:x; a 1 r:x",
     kDuplicateToken},
    {"somebody had it, who heard of it earlier", "b 2 x; a 1 x; a 1 x", kDuplicateToken},
    {"somebody had one of two", "a 1 x; a 2 y; b 3 x; a 2 x y", kDuplicateToken},
    {"after an upgrade", "a 1 r:x; a 2 x; a 1 r:x", kDuplicateToken},
};

TEST(token_checker, tokens_are_classified_as_new_reentered_or_granted_twice) {
  for (const GivenRow& row : kGivenRows) {
    EXPECT_EQ(tell(row.explanation), row.kind) << row.name;
  }
}

TEST(token_checker, a_lock_counts_as_reentered_only_if_its_owner_held_it_continuously) {
  const auto explanation = [](bool is_lost, bool is_taken) {
    TokenUniquenessChecker given;
    lock::Acquire request{.owner = {lock::DomainId(2), "a"}, .items = {{.name = "x"}}};
    EXPECT_EQ(given.record_grant(GroupId(1), request, Token(1), Instant()), kNew);
    if (is_lost) {
      given.record_lease_loss("a", 2, Instant());
    }
    if (is_taken) {
      const lock::Acquire other{.owner = {lock::DomainId(2), "b"}, .items = {{.name = "x"}}};
      EXPECT_EQ(given.record_grant(GroupId(1), other, Token(2), Instant()), kNew);
    }
    request.items.push_back({.name = "y"});
    EXPECT_EQ(given.record_grant(GroupId(1), request, Token(3), Instant()), kNew);
    EXPECT_FALSE(given.was_reentrant(request, request.items[1], Token(3)));
    return given.was_reentrant(request, request.items[0], Token(3));
  };
  EXPECT_TRUE(explanation(false, false));
  EXPECT_FALSE(explanation(true, false));
  EXPECT_FALSE(explanation(false, true));
}

TEST(token_checker, fencing_tokens_are_tracked_separately_per_raft_group) {
  TokenUniquenessChecker given;
  const lock::Acquire request{.owner = {lock::DomainId(1), "a"}, .items = {{.name = "x"}}};
  EXPECT_EQ(given.record_grant(GroupId(1), request, Token(1), Instant()), kNew);
  EXPECT_EQ(given.record_grant(GroupId(2), request, Token(1), Instant()), kNew);
}

}  // namespace
}  // namespace quorate::sim
