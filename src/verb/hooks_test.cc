// SPDX-License-Identifier: Apache-2.0
#include "verb/hooks.h"

#include <gtest/gtest.h>

#include "verb/check.h"

namespace quorate::verb {
namespace {

struct ListsDemand {
  static constexpr Verb kVerb = {.name = "take", .text = {}, .hooks = {.demand = true}};
};
struct CorrectDemand : ListsDemand {
  uint64_t demand() const { return 2; }
};
struct MisspelledDemand : ListsDemand {
  uint64_t demands() const { return 2; }
};
struct NonConstDemand : ListsDemand {
  uint64_t demand() { return 2; }
};
struct UnlistedDemand {
  uint64_t demand() const { return 2; }
};

// Every Api takes a verb as Validated<V>.
template <class V>
constexpr bool kCanBeCalled = requires {
  typename Validated<V>;
};

TEST(Hooks, a_verb_compiles_only_if_it_defines_exactly_the_hooks_that_it_lists) {
  static_assert(kCanBeCalled<CorrectDemand> && kHooksOf<CorrectDemand>.demand);
  static_assert(!kCanBeCalled<MisspelledDemand>);
  static_assert(!kCanBeCalled<NonConstDemand>);
  static_assert(!kCanBeCalled<UnlistedDemand>);
}

}  // namespace
}  // namespace quorate::verb
