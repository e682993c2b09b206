// SPDX-License-Identifier: Apache-2.0
// Check: the limits of a verb, from the rules of its fields. The Api checks before it proposes, so
// that a bad request never enters the log; a replica checks what it decodes by the same function,
// so that all replicas refuse alike.
//
// The first pass only compares numbers; it is inlined, so that the rules are constants there. Only
// if it fails does a second pass find out what to say: "'messages[2].priority' must be from 0 to
// 9".
//
// Texts and lists over their maximum are kTooLarge, everything else is kInvalidArgument. A struct
// whose fields depend on each other has a method `FieldError error() const`.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>
#include <variant>

#include "base/limits.h"
#include "verb/rules.h"

namespace quorate::verb {

// The unit in which min and max of a rule count.
enum class Measure : uint8_t { kNumber, kBytes, kItems, kMillis };

// "'priority' must be from 0 to 9", with the code.
[[nodiscard]] Status refusal_of(std::string_view field, uint64_t value, const Rule& rule,
                                Measure measure);

// Compares letters of either case.
[[nodiscard]] bool is_same_word(std::string_view left, std::string_view right);

template <class T>
constexpr Measure measure_of() {
  return std::same_as<T, std::string_view> ? Measure::kBytes
         : std::same_as<T, Duration>       ? Measure::kMillis
         : kIsList<T>                      ? Measure::kItems
                                           : Measure::kNumber;
}

// The size of a value as its rule counts it. What lasts longer than kTtlMillisMax, or less than
// nothing, is over every limit.
template <class T>
[[gnu::always_inline]] constexpr uint64_t size_of(const T& value) {
  if constexpr (std::same_as<T, std::string_view> || kIsList<T>) {
    return value.size();
  } else if constexpr (std::same_as<T, Duration>) {
    const bool is_sane = value >= Duration() && value <= Duration::millis(limits::kTtlMillisMax);
    return is_sane ? static_cast<uint64_t>(value.millis()) : UINT64_MAX;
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
[[gnu::always_inline]] constexpr bool is_within(const T& value, const Rule& rule) {
  if constexpr (std::same_as<T, Stamp> || std::same_as<T, bool> || std::is_enum_v<T>) {
    return true;
  } else {
    const uint64_t size = size_of(value);
    return (size >= rule.min && size <= upper_limit<T>(rule)) || (rule.or_zero && value == T());
  }
}

// The first pass.
class Fits {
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
      const Rule& each = rule.each == nullptr ? kAnyValue : *rule.each;
      return is_within(value, rule) &&
             std::all_of(value.begin(), value.end(),
                         [&each](const auto& item) { return fits(item, each); });
    } else if constexpr (kIsVariant<T>) {
      return std::visit([](const auto& chosen) { return fits(chosen, kAnyValue); }, value);
    } else if constexpr (requires(Fits & io) { T::fields(value, io); }) {
      Fits inner;
      T::fields(value, inner);
      if constexpr (HasError<T>) {
        return inner.ok && value.error().code == Code::kOk;
      }
      return inner.ok;
    } else {
      return is_within(value, rule);
    }
  }

  bool ok = true;
};

// The second pass: the first field that violates its rule. All work with strings is in check.cc,
// because the templates are compiled for each field of each verb.
class Explain {
 public:
  template <class T>
  void operator()(std::string_view name, const T& value, const Rule& rule = kAnyValue) {
    const size_t outer = enter_field(name);
    check_value(value, rule);
    leave(outer);
  }

  [[nodiscard]] const Status& status() const { return status_; }

 private:
  template <class T>
  void check_value(const T& value, const Rule& rule) {
    if constexpr (kIsOptional<T>) {
      if (value.has_value()) {
        check_value(*value, rule);
      }
    } else if constexpr (kIsVariant<T>) {
      std::visit([this](const auto& chosen) { check_value(chosen, kAnyValue); }, value);
    } else if constexpr (requires(Explain & io) { T::fields(value, io); }) {
      T::fields(value, *this);
      if constexpr (HasError<T>) {
        if (status_.ok()) {  // error() may rely on the limits of the fields
          refuse(value.error());
        }
      }
    } else if (!is_within(value, rule)) {
      refuse(size_of(value), rule, measure_of<T>());
    } else if constexpr (kIsList<T>) {
      for (size_t at = 0; at < value.size() && status_.ok(); ++at) {
        const size_t outer = enter_item(at);
        check_value(value[at], rule.each == nullptr ? kAnyValue : *rule.each);
        leave(outer);
      }
    }
  }

  // Both extend the path, and return its former size for leave().
  [[nodiscard]] size_t enter_field(std::string_view name);
  [[nodiscard]] size_t enter_item(size_t at);
  void leave(size_t outer);
  // The first refusal stays.
  void refuse(uint64_t size, const Rule& rule, Measure measure);
  void refuse(const FieldError& error);

  std::string path_;  // "tasks[3].name"
  Status status_;
};

// Checks a verb, or a variant of them.
template <class T>
[[nodiscard]] Status check(const T& verb) {
  if (Fits::fits(verb, kAnyValue)) [[likely]] {
    return Status::success();
  }
  Explain explain;
  explain("", verb);
  ASSERT(!explain.status().ok(), "both passes go by the same rules");
  return explain.status();
}

// Checked: a view of a verb that is within its limits. Only of() makes one. Code that routes a
// request, or looks something up for it, takes this type, and so cannot run before the check.
template <class V>
class Checked {
 public:
  // The verb must outlive the result.
  [[nodiscard]] static Result<Checked> of(const V& verb) {
    RETURN_IF_ERROR(check(verb));
    return Checked(verb);
  }
  static Result<Checked> of(const V&&) = delete;

  const V& operator*() const { return *verb_; }
  const V* operator->() const { return verb_; }

 private:
  explicit Checked(const V& verb) : verb_(&verb) {}

  const V* verb_;
};

}  // namespace quorate::verb
