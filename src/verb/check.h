// SPDX-License-Identifier: Apache-2.0
// Check: validates a command or query (a "verb") against the rules of its fields. The Api checks a
// verb before it proposes it, so that an invalid request never enters the log. A replica checks
// what it decodes with the same function, so that all replicas reject the same commands.
//
// Validation has two passes. The first only compares numbers, and is inlined so that the rules
// become constants. If it finds a violation, a second pass over the field tables builds the
// message, for example "'messages[2].priority' must be from 0 to 9".
//
// A text or list above its maximum is kTooLarge; any other violation is kInvalidArgument. A struct
// whose fields depend on each other has a method `FieldError error() const`.
#pragma once

#include <algorithm>
#include <string_view>
#include <variant>

#include "base/limits.h"
#include "verb/field_table.h"
#include "verb/hooks.h"
#include "verb/rules.h"

namespace quorate::verb {

// The unit of Rule::min and Rule::max.
enum class LimitUnit : uint8_t { kNumber, kBytes, kItems, kMillis };

// Returns the error for a value outside its rule, such as "'priority' must be from 0 to 9".
[[nodiscard]] Status limit_violation_error(std::string_view field, uint64_t value, const Rule& rule,
                                           LimitUnit unit);

// Compares two strings, ignoring the case of ASCII letters.
[[nodiscard]] bool equals_ignoring_case(std::string_view left, std::string_view right);

// Returns the number to compare with Rule::min and Rule::max, such as the length of a string. For a
// duration that is negative or longer than kTtlMillisMax, the result exceeds every limit.
template <class T>
[[gnu::always_inline]] constexpr uint64_t magnitude_of(const T& value) {
  if constexpr (std::same_as<T, std::string_view> || kIsList<T>) {
    return value.size();
  } else if constexpr (std::same_as<T, Duration>) {
    const bool is_in_range =
        value >= Duration() && value <= Duration::millis(limits::kTtlMillisMax);
    if (is_in_range) {
      return static_cast<uint64_t>(value.millis());
    }
    return UINT64_MAX;
  } else if constexpr (kIsId<T>) {
    return value.value();
  } else if constexpr (NumberValue<T>) {
    return value;
  } else {
    return 0;
  }
}

template <class T>
[[gnu::always_inline]] constexpr uint64_t upper_limit(const Rule& rule) {
  return std::same_as<T, Duration> ? std::min<uint64_t>(rule.max, limits::kTtlMillisMax) : rule.max;
}

template <class T>
[[gnu::always_inline]] constexpr bool is_within_limits(const T& value, const Rule& rule) {
  if constexpr (std::same_as<T, Stamp> || std::same_as<T, bool> || std::is_enum_v<T>) {
    return true;
  } else {
    const uint64_t size = magnitude_of(value);
    return (size >= rule.min && size <= upper_limit<T>(rule)) || (rule.allows_zero && value == T());
  }
}

// The first, fast pass of check(): a visitor that only finds out whether all fields are within
// their limits.
class LimitChecker {
 public:
  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view, const T& value,
                                         const Rule& rule = kAnyValue) {
    ok = ok && fits(value, rule);
  }

  template <class T>
  [[gnu::always_inline]] static bool fits(const T& value, const Rule& rule) {
    if constexpr (kIsOptional<T>) {
      return !value.has_value() || fits(*value, rule);
    } else if constexpr (kIsList<T>) {
      if (!is_within_limits(value, rule)) {
        return false;
      }
      for (const auto& item : value) {
        if (!fits(item, item_rule_of(rule))) {
          return false;
        }
      }
      return true;
    } else if constexpr (kIsVariant<T>) {
      return std::visit([](const auto& active) { return fits(active, kAnyValue); }, value);
    } else if constexpr (requires(LimitChecker& io) { T::fields(value, io); }) {
      LimitChecker inner;
      T::fields(value, inner);
      if constexpr (HasError<T>) {
        return inner.ok && value.error().code == Code::kOk;
      }
      return inner.ok;
    } else {
      return is_within_limits(value, rule);
    }
  }

  bool ok = true;
};

// The second, slow pass of check(): returns an error that describes the first field that violates
// its rule. REQUIRES: LimitChecker has found a violation.
[[nodiscard]] Status explain_violation(ConstValueRef verb);
// Returns true if the value satisfies the rule, like LimitChecker::fits(), but for a value whose
// type is only known at run time.
[[nodiscard]] bool is_valid(ConstValueRef value, const Rule& rule);

// Validates the fields of a command or query. T may also be a variant of commands or queries.
template <class T>
[[nodiscard]] Status check(const T& verb) {
  if (LimitChecker::fits(verb, kAnyValue)) [[likely]] {
    return Status::success();
  }
  return explain_violation(const_value_of(verb));
}

// A reference to a verb that has passed check(). Only of() creates one. Code that routes a
// request takes this type, so it cannot run before the check.
template <ListsItsHooks V>
class Validated {
 public:
  // Validates the command or query `verb`, which must outlive the result.
  [[nodiscard]] static Result<Validated> of(const V& verb) {
    RETURN_IF_ERROR(check(verb));
    return Validated(verb);
  }
  static Result<Validated> of(const V&&) = delete;

  const V& operator*() const { return *verb_; }
  const V* operator->() const { return verb_; }

 private:
  explicit Validated(const V& verb) : verb_(&verb) {}

  const V* verb_;
};

}  // namespace quorate::verb
