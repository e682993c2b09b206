// SPDX-License-Identifier: Apache-2.0
// Tests of finding the deadlocked owners, given the holders and waiters of each lock.
#include "programs/sim/workloads/deadlock_oracle.h"

#include <gtest/gtest.h>

#include <set>
#include <sstream>
#include <string>

namespace quorate::sim {
namespace {

namespace lock = service::lock;

// Parses locks of the form "DOMAIN NAME HOLDER... | WAITER...", separated by ";". An owner may have
// a prefix: "r:" for shared mode, "u:" for an upgrade, or "2:" if it holds or wants two of the
// three permits.
DeadlockOracle read(const std::string& explanation) {
  DeadlockOracle waits;
  std::vector<std::string> owners;
  owners.reserve(100);  // the locks hold views into these strings
  std::istringstream lines(explanation);
  for (std::string line; std::getline(lines, line, ';');) {
    std::istringstream words(line);
    uint32_t domain = 0;
    std::string name;
    words >> domain >> name;
    lock::LockDetails shown;
    bool is_queue = false;
    for (std::string word; words >> word;) {
      if (word == "|") {
        is_queue = true;
        continue;
      }
      const char kind = word[1] == ':' ? word[0] : 'x';
      const uint64_t permits = kind >= '1' && kind <= '3' ? static_cast<uint64_t>(kind - '0') : 0;
      const lock::Mode mode = permits != 0  ? lock::Mode::kPermits
                              : kind == 'r' ? lock::Mode::kShared
                                            : lock::Mode::kExclusive;
      shown.limit = permits != 0 ? 3 : 0;
      owners.push_back(kind == 'x' ? word : word.substr(2));
      if (is_queue) {
        shown.waiters.push_back(
            {.owner = owners.back(), .mode = mode, .permits = permits, .is_upgrade = kind == 'u'});
      } else {
        shown.holders.push_back({.owner = owners.back(), .mode = mode, .count = permits});
      }
    }
    shown.holder_count = shown.holders.size();
    shown.waiter_count = shown.waiters.size();
    waits.add({domain, name}, shown);
  }
  return waits;
}

std::string text_of(const std::set<std::string>& names) {
  std::string text;
  for (const std::string& name : names) {
    text += (text.empty() ? "" : " ") + name;
  }
  return text;
}

struct WaitsRow {
  const char* title;
  const char* explanation;
  const char* stuck;
  const char* in_cycles;
};

constexpr WaitsRow kWaitsRows[] = {
    {"a chain ends", "1 a x | y; 1 b y | z", "", ""},
    {"two in a circle, and one behind", "1 a x | y; 2 b y | x; 1 c y | z", "x y z", "x y"},
    {"the second of two holders closes it", "1 a r:w r:x | y; 2 b y | x", "x y", "x y"},
    {"readers share", "1 a r:x | r:y; 2 b r:y | r:x", "", ""},
    {"a reader waits for the writer before it", "1 a r:x | w r:y; 2 b y | x", "w x y", "w x y"},
    {"two upgrades of one lock", "1 a r:x r:y | u:x u:y", "x y", "x y"},
    {"one upgrade goes before all who wait", "1 a r:x r:y | u:x z", "", ""},
    {"who enters once more waits for the other lock alone", "1 a x | x y; 1 b z | x", "", ""},
    {"enough permits come back", "1 s 1:x 2:z | 2:y; 2 b y | x", "", ""},
    {"too few permits come back", "1 s 2:x 1:z | 2:y; 2 b y | x", "x y", "x y"},
    {"its own permits are in its way", "1 s 2:x | 2:x", "x", "x"},
};

TEST(wait_checker, finds_the_owners_that_are_blocked_forever) {
  for (const WaitsRow& row : kWaitsRows) {
    EXPECT_EQ(text_of(read(row.explanation).stuck_owners()), row.stuck) << row.title;
    EXPECT_EQ(text_of(read(row.explanation).owners_in_cycles()), row.in_cycles) << row.title;
  }
}

TEST(wait_checker, finds_the_owners_that_wait_for_a_free_lock) {
  EXPECT_TRUE(read("1 a x | y; 1 b r:x | r:y w").unblocked_waiters().empty());
  EXPECT_EQ(read("1 a | y").unblocked_waiters(), (std::set<DeadlockOracle::OwnerKey>{{"y", 1}}));
  EXPECT_EQ(read("1 a r:x | r:y").unblocked_waiters(),
            (std::set<DeadlockOracle::OwnerKey>{{"y", 1}}));
}

TEST(wait_checker, adding_a_lock_request_that_closes_a_cycle_reports_a_deadlock) {
  DeadlockOracle waits = read("1 a x; 1 b y | x");
  EXPECT_TRUE(waits.stuck_owners().empty());
  waits.add_hypothetical_wait({.owner = {lock::DomainId(1), "y"}, .items = {{.name = "a"}}}, false);
  EXPECT_EQ(text_of(waits.stuck_owners()), "x y");
}

}  // namespace
}  // namespace quorate::sim
