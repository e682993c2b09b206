// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/amounts.h"

#include <algorithm>
#include <utility>

#include "base/text.h"

namespace quorate::cli {
namespace {

Status wrong_amount(std::string_view flag, std::string_view expected) {
  return Status(Code::kInvalidArgument, std::string(flag) + " must be " + std::string(expected));
}

}  // namespace

Result<uint64_t> read_bytes(std::string_view text, std::string_view flag) {
  constexpr std::pair<std::string_view, uint64_t> kUnits[] = {
      {"k", uint64_t{1} << 10U}, {"m", uint64_t{1} << 20U}, {"g", uint64_t{1} << 30U}};
  uint64_t unit = 1;
  for (const auto& [suffix, size] : kUnits) {
    if (text.ends_with(suffix)) {
      text.remove_suffix(suffix.size());
      unit = size;
      break;
    }
  }
  uint64_t count = 0;
  if (!read_whole(text, count) || count > static_cast<uint64_t>(INT64_MAX) / unit) {
    return wrong_amount(flag, "a size such as 512m or 16g");
  }
  return count * unit;
}

std::vector<std::string> read_names(std::string_view text) {
  std::vector<std::string> names;
  while (!text.empty()) {
    const size_t end = std::min(text.find(','), text.size());
    if (end > 0) {
      names.emplace_back(text.substr(0, end));
    }
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return names;
}

Result<Amounts> read_amounts(std::string_view text, std::string_view flag) {
  Amounts amounts;
  for (const std::string& each : read_names(text)) {
    const size_t equals = std::min(each.find('='), each.size());
    const std::string name = each.substr(0, equals);
    const std::string value = equals == each.size() ? "1" : each.substr(equals + 1);
    if (name == "memory" || name == "mem") {
      const Result<uint64_t> bytes = read_bytes(value, flag);
      RETURN_IF_ERROR(bytes);
      amounts.memory = *bytes;
      continue;
    }
    uint64_t count = 0;
    if (name.empty() || !read_whole(std::string_view(value), count) || count == 0) {
      return wrong_amount(flag, "a list such as cpu=2,memory=4g,gpu=1");
    }
    (name == "cpu" ? amounts.cpu : amounts.slots[name]) = count;
  }
  return amounts;
}

}  // namespace quorate::cli
