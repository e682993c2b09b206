// SPDX-License-Identifier: Apache-2.0
#include "verb/check.h"

#include <array>
#include <string>

#include "base/format.h"

namespace quorate::verb {
namespace {

struct DisplayUnit {
  uint64_t size;
  std::string_view name;
};
constexpr std::array<DisplayUnit, 5> kDurationUnits = {
    {{86'400'000, "d"}, {3'600'000, "h"}, {60'000, "m"}, {1'000, "s"}, {1, "ms"}}};
constexpr std::array<DisplayUnit, 3> kByteUnits = {
    {{1u << 20, " MiB"}, {1u << 10, " KiB"}, {1, " bytes"}}};

// Formats the value in the largest unit that needs no fraction.
template <size_t kCount>
std::string format_in_units(uint64_t value, const std::array<DisplayUnit, kCount>& units) {
  for (const DisplayUnit& unit : units) {
    if (value >= unit.size && value % unit.size == 0) {
      return std::to_string(value / unit.size) + std::string(unit.name);
    }
  }
  return std::to_string(value) + std::string(units.back().name);
}

std::string format_amount(uint64_t value, LimitUnit unit) {
  switch (unit) {
    case LimitUnit::kNumber: return std::to_string(value);
    case LimitUnit::kBytes: return format_in_units(value, kByteUnits);
    case LimitUnit::kItems: return std::to_string(value) + (value == 1 ? " item" : " items");
    case LimitUnit::kMillis: return format_in_units(value, kDurationUnits);
  }
  return {};
}

// Finds the first field that violates its rule, and builds the error message. This class must
// accept exactly the same values as the fast check, LimitChecker in check.h.
class Validator final : public ConstVisitor {
 public:
  void visit(std::string_view name, ConstValueRef value, const Rule& rule) override {
    const size_t parent_path_size = path_.size();
    path_.append(path_.empty() || name.empty() ? "" : ".").append(name);
    check_value(value, rule);
    path_.resize(parent_path_size);
  }

  [[nodiscard]] const Status& status() const { return status_; }

 private:
  void check_value(ConstValueRef value, const Rule& rule);
  void check_struct(ConstValueRef value);
  void check_list(ConstValueSpan items, const Rule& rule);
  template <class T>
  void check_size(const T& value, const Rule& rule, LimitUnit unit) {
    if (!is_within_limits(value, rule)) {
      status_ = limit_violation_error(path_, magnitude_of(value), rule, unit);
    }
  }

  std::string path_;  // the path of the current field, such as "tasks[3].name"
  Status status_;
};

void Validator::check_value(ConstValueRef value, const Rule& rule) {
  if (!status_.ok()) {
    return;
  }
  const ConstTypeInfo& type = *value.type;
  if (type.fields != nullptr) {
    return check_struct(value);
  }
  switch (type.kind) {
    case ValueKind::kText: return check_size(value.as<std::string_view>(), rule, LimitUnit::kBytes);
    case ValueKind::kNumber: return check_size(value.number(), rule, LimitUnit::kNumber);
    case ValueKind::kSigned: return check_size(value.as<int64_t>(), rule, LimitUnit::kNumber);
    case ValueKind::kDuration: return check_size(value.as<Duration>(), rule, LimitUnit::kMillis);
    case ValueKind::kList:
    case ValueKind::kPairs: return check_list(type.items(value.address), rule);
    case ValueKind::kVariant: return check_value(type.items(value.address).first, kAnyValue);
    case ValueKind::kOptional:
      if (const ConstValueSpan content = type.items(value.address); content.size != 0) {
        check_value(content.first, rule);
      }
      return;
    default: return;  // the other kinds have no size
  }
}

void Validator::check_struct(ConstValueRef value) {
  value.type->fields(value.address, *this);
  // A struct's error() method checks conditions across fields, and assumes that each field is valid
  // by itself. So call it only if no violation has been found.
  if (status_.ok() && value.type->error != nullptr) {
    if (const FieldError error = value.type->error(value.address); error.code != Code::kOk) {
      status_ = Status(error.code, std::string(error.text));
    }
  }
}

void Validator::check_list(ConstValueSpan items, const Rule& rule) {
  check_size(uint64_t{items.size}, rule, LimitUnit::kItems);
  const size_t parent_path_size = path_.size();
  for (size_t at = 0; at < items.size && status_.ok(); ++at) {
    path_.append("[").append(std::to_string(at)).append("]");
    check_value(items[at], item_rule_of(rule));
    path_.resize(parent_path_size);
  }
}

}  // namespace

bool equals_ignoring_case(std::string_view left, std::string_view right) {
  const auto lower = [](char c) {
    return c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
  };
  return std::equal(left.begin(), left.end(), right.begin(), right.end(),
                    [lower](char one, char other) { return lower(one) == lower(other); });
}

Status limit_violation_error(std::string_view field, uint64_t value, const Rule& rule,
                             LimitUnit unit) {
  const bool has_size = unit == LimitUnit::kBytes || unit == LimitUnit::kItems;
  const std::string message_prefix = str_format("'{}' must ", field);
  if (has_size) {
    if (value > rule.max) {
      return Status(Code::kTooLarge,
                    str_format("{}have at most {}", message_prefix, format_amount(rule.max, unit)));
    }
    return Status(
        Code::kInvalidArgument,
        message_prefix +
            (rule.min == 1 ? "not be empty" : "have at least " + format_amount(rule.min, unit)));
  }
  const uint64_t max =
      unit == LimitUnit::kMillis ? std::min<uint64_t>(rule.max, limits::kTtlMillisMax) : rule.max;
  std::string range;
  if (max == UINT64_MAX) {
    range = "at least " + format_amount(rule.min, unit);
  } else if (rule.min == 0 && unit == LimitUnit::kMillis) {
    range = "at most " + format_amount(max, unit);
  } else {
    range = str_format("from {} to {}", format_amount(rule.min, unit), format_amount(max, unit));
  }
  if (rule.allows_zero) {
    range += ", or 0";
  }
  return Status(Code::kInvalidArgument, str_format("{}be {}", message_prefix, range));
}

Status explain_violation(ConstValueRef verb) {
  Validator validator;
  validator.visit("", verb, kAnyValue);
  ASSERT(!validator.status().ok(), "the fast check rejected a request that the validator accepts");
  return validator.status();
}

bool is_valid(ConstValueRef value, const Rule& rule) {
  Validator validator;
  validator.visit("", value, rule);
  return validator.status().ok();
}

}  // namespace quorate::verb
