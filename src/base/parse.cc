// SPDX-License-Identifier: Apache-2.0
#include "base/parse.h"

#include <algorithm>

#include "base/text.h"

namespace quorate {
namespace {

struct Quantity {
  uint64_t count = 0;
  std::string_view unit;
};

std::optional<Quantity> split_quantity(std::string_view text, bool allows_underscores) {
  const size_t end = std::min(
      text.find_first_not_of(allows_underscores ? "0123456789_" : "0123456789"), text.size());
  std::string digits(text.substr(0, end));
  std::erase(digits, '_');
  Quantity quantity = {.unit = text.substr(end)};
  if (!parse_whole_number(digits, quantity.count)) {
    return std::nullopt;
  }
  return quantity;
}

}  // namespace

std::optional<uint64_t> parse_size(std::string_view text) {
  const std::optional<Quantity> size = split_quantity(text, /*allows_underscores=*/true);
  if (!size.has_value()) {
    return std::nullopt;
  }
  const std::string unit = lower_case(size->unit);
  size_t shift = 0;
  if (!unit.empty() && unit != "b") {
    const size_t power = std::string_view("kmgt").find(unit.front());
    const std::string rest = unit.substr(1);
    if (power == std::string_view::npos || (!rest.empty() && rest != "b" && rest != "ib")) {
      return std::nullopt;
    }
    shift = 10 * (power + 1);
  }
  if (size->count > uint64_t{INT64_MAX} >> shift) {
    return std::nullopt;
  }
  return size->count << shift;
}

std::optional<Duration> parse_duration(std::string_view text, DurationSyntax syntax) {
  const bool is_setting = syntax == DurationSyntax::kSetting;
  const std::pair<std::string_view, Duration> units[] = {
      {is_setting ? "us" : "", is_setting ? Duration::micros(1) : Duration::seconds(1)},
      {"ms", Duration::millis(1)},
      {"s", Duration::seconds(1)},
      {"m", Duration::seconds(60)},
      {"h", Duration::seconds(3'600)},
      {"d", Duration::seconds(86'400)}};
  const std::optional<Quantity> time = split_quantity(text, is_setting);
  for (const auto& [name, unit] : units) {
    if (!time.has_value() || time->unit != name) {
      continue;
    }
    if (time->count > static_cast<uint64_t>(INT64_MAX / unit.nanos())) {
      return kDurationOverflow;
    }
    return unit * static_cast<int64_t>(time->count);
  }
  return std::nullopt;
}

std::optional<Address> parse_address(std::string_view text, std::optional<uint16_t> default_port) {
  std::string_view host = text;
  uint16_t port = default_port.value_or(0);
  if (const size_t colon = text.rfind(':'); colon != text.npos && !text.ends_with(']')) {
    host = text.substr(0, colon);
    if (!parse_whole_number(text.substr(colon + 1), port)) {
      return std::nullopt;
    }
  } else if (!default_port.has_value()) {
    return std::nullopt;
  }
  if (host.starts_with('[') && host.ends_with(']')) {
    host = host.substr(1, host.size() - 2);
  }
  const auto is_invalid = [](unsigned char c) { return c <= ' ' || c == 0x7f || c == '/'; };
  if (host.empty() || std::ranges::any_of(host, is_invalid)) {
    return std::nullopt;
  }
  return Address{std::string(host), port};
}

std::string Address::text() const {
  const bool needs_brackets = host.contains(':');
  return (needs_brackets ? "[" + host + "]" : host) + ":" + std::to_string(port);
}

bool Address::is_loopback() const {
  const bool is_numeric = host.find_first_not_of("0123456789.") == std::string::npos;
  return host == "localhost" || host == "::1" || (is_numeric && host.starts_with("127."));
}

}  // namespace quorate
