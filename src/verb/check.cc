// SPDX-License-Identifier: Apache-2.0
#include "verb/check.h"

#include <array>

namespace quorate::verb {
namespace {

struct Unit {
  uint64_t size;
  std::string_view name;
};
constexpr std::array<Unit, 5> kSpans = {
    {{86'400'000, "d"}, {3'600'000, "h"}, {60'000, "m"}, {1'000, "s"}, {1, "ms"}}};
constexpr std::array<Unit, 3> kSizes = {{{1u << 20, " MiB"}, {1u << 10, " KiB"}, {1, " bytes"}}};

// In the largest unit that needs no fraction.
template <size_t kCount>
std::string in_units(uint64_t value, const std::array<Unit, kCount>& units) {
  for (const Unit& unit : units) {
    if (value >= unit.size && value % unit.size == 0) {
      return std::to_string(value / unit.size) + std::string(unit.name);
    }
  }
  return std::to_string(value) + std::string(units.back().name);
}

std::string shown_amount(uint64_t value, Measure measure) {
  switch (measure) {
    case Measure::kNumber: return std::to_string(value);
    case Measure::kBytes: return in_units(value, kSizes);
    case Measure::kItems: return std::to_string(value) + (value == 1 ? " item" : " items");
    case Measure::kMillis: return in_units(value, kSpans);
  }
  return {};
}

}  // namespace

bool is_same_word(std::string_view left, std::string_view right) {
  const auto lower = [](char c) {
    return c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
  };
  return std::equal(left.begin(), left.end(), right.begin(), right.end(),
                    [lower](char one, char other) { return lower(one) == lower(other); });
}

Status refusal_of(std::string_view field, uint64_t value, const Rule& rule, Measure measure) {
  const bool has_size = measure == Measure::kBytes || measure == Measure::kItems;
  const std::string must = "'" + std::string(field) + "' must ";
  if (has_size) {
    if (value > rule.max) {
      return Status(Code::kTooLarge, must + "have at most " + shown_amount(rule.max, measure));
    }
    return Status(Code::kInvalidArgument,
                  must + (rule.min == 1 ? "not be empty"
                                        : "have at least " + shown_amount(rule.min, measure)));
  }
  const uint64_t max =
      measure == Measure::kMillis ? std::min<uint64_t>(rule.max, limits::kTtlMillisMax) : rule.max;
  std::string range =
      max == UINT64_MAX ? "at least " + shown_amount(rule.min, measure)
      : rule.min == 0 && measure == Measure::kMillis
          ? "at most " + shown_amount(max, measure)
          : "from " + shown_amount(rule.min, measure) + " to " + shown_amount(max, measure);
  range += rule.or_zero ? ", or 0" : "";
  return Status(Code::kInvalidArgument, must + "be " + range);
}

size_t Explain::enter_field(std::string_view name) {
  const size_t outer = path_.size();
  path_.append(path_.empty() || name.empty() ? "" : ".").append(name);
  return outer;
}

size_t Explain::enter_item(size_t at) {
  const size_t outer = path_.size();
  path_.append("[").append(std::to_string(at)).append("]");
  return outer;
}

void Explain::leave(size_t outer) { path_.resize(outer); }

void Explain::refuse(uint64_t size, const Rule& rule, Measure measure) {
  if (status_.ok()) {
    status_ = refusal_of(path_, size, rule, measure);
  }
}

void Explain::refuse(const FieldError& error) {
  if (error.code != Code::kOk) {
    status_ = Status(error.code, std::string(error.text));
  }
}

}  // namespace quorate::verb
