// SPDX-License-Identifier: Apache-2.0
// Hooks: checks that a verb defines exactly the optional methods that it lists in Verb::hooks.
//
// Generic code must ask kHooksOf<V> instead of probing for a method, because a probe silently
// ignores a method with a misspelled name or a wrong signature. The build also runs
// tools/tidy/hooks.py, which finds a misspelled method that is not listed either.
#pragma once

#include <vector>

#include "verb/rules.h"

namespace quorate::verb {

template <class V>
constexpr Hooks defined_hooks() {
  Hooks hooks;
  hooks.need = requires(const V& verb, int& needs) { verb.need(needs); };
  hooks.rights = requires(const V& verb) { verb.rights(); };
  hooks.error = HasError<V>;
  hooks.may_grow = requires(const V& verb) { verb.may_grow(); };
  hooks.advance = requires(V verb, typename V::Answer total) { verb.advance(total, total); };
  hooks.merge = requires(const V& verb, std::vector<typename V::Answer> all) { verb.merge(all); };
  hooks.is_empty = requires(typename V::Answer answer) { V::is_empty(answer); };
  hooks.subject = requires(const V& verb) { verb.subject(); };
  hooks.items_max = requires(const V& verb) { verb.items_max(); };
  hooks.on_empty = requires(V verb) { verb.on_empty(); };
  hooks.is_consume_only = requires(const V& verb) { verb.is_consume_only(); };
  hooks.is_at_most_once = requires(const V& verb) { verb.is_at_most_once(); };
  hooks.undo = requires(const V& verb, typename V::Answer answer) { verb.undo(answer); };
  hooks.epoch = requires(const V& verb) { verb.epoch(); };
  return hooks;
}

template <class V>
concept ListsItsHooks = defined_hooks<V>() == verb_of<V>().hooks;

// Using this constant does not compile if V's list is wrong.
template <ListsItsHooks V>
inline constexpr Hooks kHooksOf = verb_of<V>().hooks;

}  // namespace quorate::verb
