// SPDX-License-Identifier: Apache-2.0
// AnyVerb: generates verbs from their declarations, so that a new verb or field is fuzzed
// automatically.
//
// A few input bytes can request a list of the maximum length. All its items are then generated from
// the same choices, and differ only by their position. This finds commands whose cost is the
// product of two limits.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "base/limits.h"
#include "test/fuzz/input_test.h"
#include "verb/check.h"

namespace quorate::fuzz {

class AnyVerb {
 public:
  AnyVerb(Input& input, Stamp now) : input_(input), now_(now) {}

  // The result holds views into this object.
  template <class Variant>
  [[nodiscard]] Variant make() {
    Variant verb;
    fill(verb, verb::kAnyValue);
    return verb;
  }

  template <class T>
  void operator()(std::string_view, T& value, const verb::Rule& rule = verb::kAnyValue) {
    // A zero byte selects the default, so that a field with an ordinary value costs one byte.
    const size_t position = input_.position();
    if (input_.byte() == 0 && verb::LimitChecker::fits(value, rule) && !std::is_class_v<T>) {
      return;
    }
    input_.go_back(position);
    fill(value, rule);
  }

 private:
  static constexpr size_t kLongListMax = 4'096;

  template <class T>
  void fill(T& value, const verb::Rule& rule) {
    fields_left_ -= fields_left_ == 0 ? 0 : 1;
    if constexpr (std::same_as<T, std::string_view> || std::same_as<T, std::string>) {
      value = text(rule);
    } else if constexpr (std::same_as<T, bool>) {
      value = input_.flag();
    } else if constexpr (std::is_enum_v<T>) {
      constexpr size_t kNames = verb::kNamesOf<T>.size();
      value = static_cast<T>(input_.below(kNames == 0 ? 8 : kNames));
    } else if constexpr (std::integral<T>) {
      value = static_cast<T>(number(rule));
    } else if constexpr (verb::kIsId<T>) {
      value = T(static_cast<decltype(value.value())>(number(rule)));
    } else if constexpr (std::same_as<T, Duration>) {
      value = Duration::millis(
          static_cast<int64_t>(std::min<uint64_t>(input_.number(rule), limits::kTtlMillisMax + 1)));
    } else if constexpr (std::same_as<T, Stamp>) {
      const uint8_t choice = input_.byte();
      value = choice == 0xff ? Stamp::never()
              : choice == 0  ? Stamp()
                             : now_ + Duration::millis(100 * (choice - 16));
    } else if constexpr (verb::kIsOptional<T>) {
      if (input_.flag()) {
        fill(value.emplace(), rule);
      } else {
        value.reset();
      }
    } else if constexpr (verb::kIsList<T>) {
      fill_list(value, rule);
    } else if constexpr (verb::kIsVariant<T>) {
      choose(value, input_.below(std::variant_size_v<T>),
             std::make_index_sequence<std::variant_size_v<T>>());
    } else {
      T::fields(value, *this);
    }
  }

  template <class Variant, size_t... kAt>
  void choose(Variant& value, size_t chosen, std::index_sequence<kAt...>) {
    ((chosen == kAt ? fill(value.template emplace<kAt>(), verb::kAnyValue) : void()), ...);
  }

  template <class List>
  void fill_list(List& value, const verb::Rule& rule) {
    using Items = std::vector<std::remove_const_t<typename List::value_type>>;
    const auto items = std::make_shared<Items>();
    const verb::Rule& each = rule.item_rule == nullptr ? verb::kAnyValue : *rule.item_rule;
    const uint8_t choice = input_.byte();
    const bool is_long = choice >= 0xf8;
    const size_t count = is_long ? std::min<uint64_t>(rule.max, kLongListMax >> (0xff - choice))
                                 : std::min<uint64_t>(rule.min + choice % 4, rule.max);
    const size_t begin = input_.position();
    const uint64_t outer = offset_;
    for (size_t at = 0; at < count && fields_left_ != 0; ++at) {
      if (is_long) {
        input_.go_back(begin);
        offset_ = at;
      }
      fill(items->emplace_back(), each);
    }
    offset_ = outer;
    if constexpr (std::same_as<List, Items>) {
      value = std::move(*items);
    } else {
      value = *items;
      lists_.push_back(items);
    }
  }

  // In a long list, a value increases with the item's position if the next input byte is odd.
  [[nodiscard]] bool counts() { return offset_ != kNoList && input_.flag(); }
  [[nodiscard]] uint64_t number(const verb::Rule& rule) {
    const uint64_t chosen = input_.number(rule);
    return counts() ? chosen + offset_ : chosen;
  }
  [[nodiscard]] const std::string& text(const verb::Rule& rule) {
    std::string& chosen = texts_.emplace_back(input_.text(rule));
    fields_left_ -= std::min(fields_left_, chosen.size() / 64);
    return counts() ? chosen.append(std::to_string(offset_)) : chosen;
  }

  static constexpr uint64_t kNoList = UINT64_MAX;

  Input& input_;
  const Stamp now_;
  uint64_t offset_ = kNoList;     // the position in the innermost long list
  size_t fields_left_ = 100'000;  // about the size of the largest request
  std::deque<std::string> texts_;
  std::vector<std::shared_ptr<void>> lists_;
};

}  // namespace quorate::fuzz
