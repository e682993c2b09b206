// SPDX-License-Identifier: Apache-2.0
#include "verb/hooks.h"

#include <gtest/gtest.h>

#include "verb/check.h"

namespace quorate::verb {
namespace {

struct ListsHook {
  static constexpr Verb kVerb = {.name = "take", .text = {}, .hooks = {.items_max = true}};
};
struct CorrectHook : ListsHook {
  uint64_t items_max() const { return 2; }
};
struct MisspelledHook : ListsHook {
  uint64_t item_max() const { return 2; }
};
struct NonConstHook : ListsHook {
  uint64_t items_max() { return 2; }
};
struct UnlistedHook {
  uint64_t items_max() const { return 2; }
};

// Every Api takes a verb as Validated<V>.
template <class V>
constexpr bool kCanBeCalled = requires { typename Validated<V>; };

TEST(Hooks, a_verb_compiles_only_if_it_defines_exactly_the_hooks_that_it_lists) {
  static_assert(kCanBeCalled<CorrectHook> && kHooksOf<CorrectHook>.items_max);
  static_assert(!kCanBeCalled<MisspelledHook>);
  static_assert(!kCanBeCalled<NonConstHook>);
  static_assert(!kCanBeCalled<UnlistedHook>);
}

}  // namespace
}  // namespace quorate::verb
