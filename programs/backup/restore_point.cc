// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/restore_point.h"

#include <array>
#include <charconv>
#include <chrono>

#include "base/format.h"
#include "base/time.h"

namespace quorate::cli {
namespace {

using std::chrono::milliseconds;

Status invalid_restore_point() {
  return Status(Code::kInvalidArgument,
                "--at takes a time such as 2026-01-31T10:00:00Z or @1764000000, a revision, a "
                "cursor such as 3:120,4:7, or flushall:TIME, flushdb:TIME or drop:TIME");
}

// Parses a decimal number and removes it from the front of `text`. Returns false if there are no
// digits, or if the number does not fit into 64 bits.
bool consume_number(std::string_view& text, uint64_t& number) {
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc()) {
    return false;
  }
  text.remove_prefix(static_cast<size_t>(end - text.data()));
  return true;
}

// Like consume_number(), but reads exactly `digits` digits, and rejects a value above `max`.
bool consume_digits(std::string_view& text, size_t digits, uint64_t max, uint64_t& number) {
  std::string_view field = text.substr(0, digits);
  if (field.size() < digits || !consume_number(field, number) || !field.empty() || number > max) {
    return false;
  }
  text.remove_prefix(digits);
  return true;
}

bool consume_one_of(std::string_view& text, std::string_view allowed) {
  if (text.empty() || !allowed.contains(text.front())) {
    return false;
  }
  text.remove_prefix(1);
  return true;
}

// Parses an optional fraction of a second, such as ".250". Digits after the third are ignored.
bool consume_fraction(std::string_view& text, uint64_t& millis) {
  millis = 0;
  if (!consume_one_of(text, ".")) {
    return true;
  }
  uint64_t unit = 100;
  size_t digits = 0;
  while (!text.empty() && text.front() >= '0' && text.front() <= '9') {
    millis += unit * static_cast<uint64_t>(text.front() - '0');
    unit /= 10;
    ++digits;
    text.remove_prefix(1);
  }
  return digits > 0;
}

// Parses a time zone, "Z" or an offset such as "+01:00", into minutes east of UTC.
bool consume_time_zone(std::string_view& text, int64_t& minutes) {
  if (consume_one_of(text, "Zz")) {
    minutes = 0;
    return true;
  }
  const bool is_west = text.starts_with("-");
  uint64_t hours = 0;
  uint64_t offset_minutes = 0;
  if (!consume_one_of(text, "+-") || !consume_digits(text, 2, 23, hours) ||
      !consume_one_of(text, ":") || !consume_digits(text, 2, 59, offset_minutes)) {
    return false;
  }
  minutes = static_cast<int64_t>(hours * 60 + offset_minutes) * (is_west ? -1 : 1);
  return true;
}

std::optional<uint64_t> parse_date(std::string_view text) {
  uint64_t year = 0, month = 0, day = 0, hour = 0, minute = 0, second = 0, millis = 0;
  int64_t zone = 0;
  const bool is_time = consume_digits(text, 4, 9'999, year) && consume_one_of(text, "-") &&
                       consume_digits(text, 2, 12, month) && consume_one_of(text, "-") &&
                       consume_digits(text, 2, 31, day) && consume_one_of(text, "Tt ") &&
                       consume_digits(text, 2, 23, hour) && consume_one_of(text, ":") &&
                       consume_digits(text, 2, 59, minute) && consume_one_of(text, ":") &&
                       consume_digits(text, 2, 60, second) && consume_fraction(text, millis) &&
                       consume_time_zone(text, zone) && text.empty();
  const std::chrono::year_month_day date{std::chrono::year(static_cast<int>(year)),
                                         std::chrono::month(static_cast<unsigned>(month)),
                                         std::chrono::day(static_cast<unsigned>(day))};
  if (!is_time || !date.ok() || year < 1970) {
    return std::nullopt;
  }
  const auto at = std::chrono::sys_days(date).time_since_epoch() + std::chrono::hours(hour) +
                  std::chrono::minutes(static_cast<int64_t>(minute) - zone) +
                  std::chrono::seconds(second) + milliseconds(millis);
  const int64_t at_ms = std::chrono::duration_cast<milliseconds>(at).count();
  if (at_ms < 0) {
    return std::nullopt;
  }
  return static_cast<uint64_t>(at_ms);
}

std::optional<uint64_t> parse_seconds(std::string_view text) {
  uint64_t seconds = 0, millis = 0;
  const bool is_time = consume_number(text, seconds) && consume_fraction(text, millis) &&
                       text.empty() && seconds < UINT64_MAX / 1'000 - 1;
  if (!is_time) {
    return std::nullopt;
  }
  return seconds * 1'000 + millis;
}

// Parses the cursor of a watch, such as "3:120,4:7" (GROUP:REVISION pairs), or a single revision. A
// cursor may begin with a keyspace and a slash; that prefix is ignored.
bool parse_cursor(std::string_view text, std::map<uint64_t, uint64_t>& revisions) {
  text.remove_prefix(text.find('/') + 1);
  uint64_t group = 0;
  uint64_t revision = 0;
  if (!text.contains(':')) {
    const bool is_number = consume_number(text, revision) && text.empty();
    revisions[0] = revision;
    return is_number;
  }
  do {
    if (!consume_number(text, group) || !consume_one_of(text, ":") ||
        !consume_number(text, revision) || group == 0 ||
        !revisions.emplace(group, revision).second) {
      return false;
    }
  } while (consume_one_of(text, ","));
  return text.empty();
}

}  // namespace

Result<RestorePoint> parse_restore_point(std::string_view text) {
  using enum RestorePoint::Deletion;
  RestorePoint point;
  for (const RestorePoint::Deletion deletion : {kFlushAll, kFlushDb, kDrop}) {
    if (const std::string prefix = name_of(deletion) + ":";
        !point.before.has_value() && text.starts_with(prefix)) {
      point.before = deletion;
      text.remove_prefix(prefix.size());
    }
  }
  if (text.starts_with("@")) {
    point.at_ms = parse_seconds(text.substr(1));
  } else if (text.contains('-')) {
    point.at_ms = parse_date(text);
  } else if (point.before.has_value() || !parse_cursor(text, point.revisions)) {
    return invalid_restore_point();
  }
  if (point.is_newest()) {
    return invalid_restore_point();
  }
  return point;
}

std::string name_of(RestorePoint::Deletion deletion) {
  constexpr const char* kNames[] = {"flushall", "flushdb", "drop"};
  return kNames[static_cast<size_t>(deletion)];
}

std::string format_time(uint64_t at_ms) {
  return str_format("{}.{:03}Z", format_utc(static_cast<int64_t>(at_ms / 1'000), "%FT%T"),
                    at_ms % 1'000);
}

}  // namespace quorate::cli
