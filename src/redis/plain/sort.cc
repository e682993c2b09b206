// SPDX-License-Identifier: Apache-2.0
// SORT and SORT_RO. Texts are compared by their bytes, as in Redis with the locale "C".
#include <algorithm>
#include <bit>
#include <vector>

#include "base/format.h"
#include "redis/families.h"
#include "redis/number/score.h"
#include "redis/ordered/list.h"
#include "redis/plain/hash.h"
#include "redis/plain/set.h"

namespace quorate::redis::plain {
namespace {

// Each Item counts this many bytes against the command's memory budget, in addition to its strings.
// That includes the item's share of the temporary buffer of the sort.
constexpr uint64_t kSortItemBytes = 128;

bool has_star(std::string_view pattern) { return pattern.contains('*'); }

class SortCommand {
 public:
  explicit SortCommand(Call& call) : call_(call) {
    for (size_t at = 2; at < call.size(); ++at) {
      if (call.is_keyword(at, "asc") || call.is_keyword(at, "desc")) {
        descends_ = call.is_keyword(at, "desc");
      } else if (call.is_keyword(at, "alpha")) {
        is_alpha_ = true;
      } else if (call.is_keyword(at, "limit") && at + 2 < call.size()) {
        offset_ = call.integer(++at);
        limit_ = call.integer(++at);
      } else if (call.is_keyword(at, "store") && call.command.may_change_state()) {
        target_ = call[++at];
      } else if (call.is_keyword(at, "by")) {
        by_pattern_ = pattern_at(++at);
        skips_sorting_ = skips_sorting_ || !has_star(*by_pattern_);
      } else {
        Call::require(call.is_keyword(at, "get"), kSyntaxError);
        get_patterns_.push_back(pattern_at(++at));
      }
    }
    if (get_patterns_.empty()) {
      get_patterns_.emplace_back("#");
    }
  }

  void run() {
    const Type type = load();
    if (type == Type::kSet && skips_sorting_ &&
        (target_.has_value() || call_.context.interpreter != nullptr)) {
      skips_sorting_ = false;  // as in Redis, sort the set to get a deterministic order
      is_alpha_ = true;
      by_pattern_.reset();
    }
    if (!skips_sorting_) {
      sort_items();
    } else if (descends_ && type != Type::kSet) {
      std::ranges::reverse(items_);
    }
    const int64_t begin = std::clamp<int64_t>(offset_, 0, std::ssize(items_));
    const int64_t rest = std::ssize(items_) - begin;
    const auto page = std::span(items_).subspan(begin, limit_ < 0 ? rest : std::min(limit_, rest));
    if (target_.has_value()) {
      store(page);
    } else {
      write_reply(page);
    }
  }

 private:
  struct Item {
    std::string element;
    Score number = {};
    std::optional<std::string> text = {};  // with ALPHA and BY

    [[nodiscard]] uint64_t steps_to_compare() const {
      return 1 + (element.size() + (text.has_value() ? text->size() : 0)) / 256;
    }
  };

  // Returns the BY or GET pattern in argument `at`. A pattern with "*" can refer to any key, so
  // permissions and hash slots could not be checked in advance. Such a pattern is therefore only
  // allowed if the client may read all keys, and this Raft group owns all hash slots.
  [[nodiscard]] std::string_view pattern_at(size_t at) const {
    const ClientAccess& access = call_.context.access;
    if (has_star(call_[at]) && !(access.has_all_slots() && access.has_rights(rights::kRead, {}))) {
      Call::fail(str_format(
          "ERR {} option of SORT denied {}", upper_case(call_[at - 1]),
          access.has_all_slots() ? "due to insufficient ACL permissions." : "in Cluster mode."));
    }
    return call_[at];
  }

  std::string_view charge_and_return(std::string_view text) {
    call_.maybe_yield_for_bytes(text.size());
    return text;
  }

  // Loads the elements in their natural order, and returns the key's type.
  Type load() {
    call_.count_next_lookups(1);
    const KeyEntry key = call_.find(call_[1]);
    const Type type = key.found ? key.type : Type::kList;
    Call::require(type == Type::kList || type == Type::kSet || type == Type::kSortedSet,
                  kWrongType);
    call_.charge_memory(key.count * kSortItemBytes);
    items_.reserve(key.count);
    const auto add = [this](std::string_view element) {
      call_.charge_memory(element.size());
      items_.push_back({std::string(charge_and_return(element))});
    };
    if (type == Type::kList) {
      ordered::List list(call_, call_[1]);
      list.for_each({0, list.count}, add);
      return type;
    }
    if (type == Type::kSet) {
      for (const int64_t number : Set(call_, call_[1]).sorted_intset_members()) {
        add(std::to_string(number));
      }
    }
    const MemberCollection source(call_, call_[1], type);
    for (CollectionRows::Cursor at =
             (type == Type::kSet ? source.members : source.score_index).first();
         at.valid() && items_.size() < source.count; at.next()) {
      add(type == Type::kSet ? member_of(at.name()) : at.name().substr(Score::kBytes));
    }
    return type;
  }

  // Resolves a BY or GET pattern. "#" is the element itself. Otherwise the element replaces the
  // star: "a*b" names a string, and "a*b->field" a field of a hash.
  std::optional<std::string> lookup_by_pattern(std::string_view pattern, std::string_view element) {
    const size_t star = charge_and_return(pattern).find('*');
    if (star == std::string_view::npos) {
      if (pattern != "#") {
        return std::nullopt;
      }
      return std::string(charge_and_return(element));
    }
    const size_t arrow = pattern.find("->", star);
    const bool has_field = arrow != std::string_view::npos && arrow + 2 < pattern.size();
    std::string name(has_field ? pattern.substr(0, arrow) : pattern);
    name.replace(star, 1, charge_and_return(element));
    call_.count_next_lookups(1);
    const KeyEntry key = call_.find(call_.db_key(name), true);
    if (!key.found || key.type != (has_field ? Type::kHash : Type::kString)) {
      return std::nullopt;
    }
    if (!has_field) {
      return std::string(charge_and_return(key.value));
    }
    Hash hash(call_, name);
    const OptionalValue value = hash.find(pattern.substr(arrow + 2));
    if (!value.has_value()) {
      return std::nullopt;
    }
    return std::string(charge_and_return(*value));
  }

  void sort_items() {
    uint64_t steps_per_pass = 0;
    for (Item& item : items_) {
      item.text =
          by_pattern_.has_value() ? lookup_by_pattern(*by_pattern_, item.element) : std::nullopt;
      call_.charge_memory(item.text.has_value() ? item.text->size() : 0);
      steps_per_pass += item.steps_to_compare();
      if (!is_alpha_ && (item.text.has_value() || !by_pattern_.has_value())) {
        const std::string& text = item.text.has_value() ? *item.text : item.element;
        call_.maybe_yield(Score::steps_to_parse(text));
        const auto number = Score::parse(text, Score::kSortKey);
        Call::require(number.has_value(), "ERR One or more scores can't be converted into double");
        item.number = *number;
      }
    }
    // Charge the estimated cost of the sort to the command's work budget. Counting comparisons
    // would depend on the standard library, but all replicas must charge the same amount.
    call_.maybe_yield(steps_per_pass * std::bit_width(items_.size()));
    std::ranges::stable_sort(items_, [this](const Item& a, const Item& b) {
      return descends_ ? is_less(b, a) : is_less(a, b);
    });
  }

  [[nodiscard]] bool is_less(const Item& a, const Item& b) const {
    call_.maybe_yield_prepaid(a.steps_to_compare());
    if (is_alpha_ && by_pattern_.has_value()) {
      return a.text < b.text;
    }
    if (a.number == b.number) {
      return a.element < b.element;
    }
    return a.number < b.number;
  }

  void write_reply(std::span<const Item> page) {
    call_.reply.array(page.size() * get_patterns_.size());
    for (const Item& item : page) {
      for (const std::string_view pattern : get_patterns_) {
        write_value(call_.reply, lookup_by_pattern(pattern, item.element));
      }
    }
  }

  void store(std::span<const Item> page) {
    ordered::List list(call_, *target_, Collection::kReplace);
    for (const Item& item : page) {
      for (const std::string_view pattern : get_patterns_) {
        list.push(ordered::SequenceSide::kLast,
                  lookup_by_pattern(pattern, item.element).value_or(""));
      }
    }
    save_result(call_, list, KeyspaceEventClass::kList, "sortstore");
  }

  Call& call_;
  bool descends_ = false;
  bool is_alpha_ = false;
  bool skips_sorting_ = false;
  int64_t offset_ = 0;
  int64_t limit_ = -1;
  std::optional<std::string_view> by_pattern_;
  std::vector<std::string_view> get_patterns_;
  std::optional<std::string_view> target_;
  std::vector<Item> items_;
};

void sort_key(Call& call) { SortCommand(call).run(); }

// Finds the keys of SORT for the permission check. It must skip the operands of options exactly as
// the class SortCommand does, or a client could hide the STORE target from the check.
void keys_of_sort(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[1], rights::kRead});
  std::optional<std::string_view> target;
  for (size_t at = 2; at + 1 < arguments.size(); ++at) {
    const std::string_view word = arguments[at];
    if (equals_ignore_case(word, "store")) {
      target = arguments[++at];
    }
    if (equals_ignore_case(word, "limit")) {
      at += 2;
    } else if (equals_ignore_case(word, "by") || equals_ignore_case(word, "get")) {
      ++at;
    }
  }
  if (target.has_value()) {
    uses.push_back({*target, rights::kWrite});
  }
}

constexpr Command kSortCommands[] = {
    {"sort", -2, kWriteDenyOom | kDangerous, KeyPositions{1, 1, 1, keys_of_sort}, "generic",
     "1.0.0", kLevel1, "Sorts a list, set or sorted set, and returns or stores the result.",
     sort_key},
    {"sort_ro", -2, kReadOnly | kReadsOtherKeys | kDangerous, kOneKey, "generic", "7.0.0", kLevel1,
     "Returns the sorted elements of a list, set or sorted set.", sort_key},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::sort_commands() {
  return plain::kSortCommands;
}
