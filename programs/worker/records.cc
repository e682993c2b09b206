// SPDX-License-Identifier: Apache-2.0
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <span>

#include "cli/client/json_bytes.h"
#include "programs/runner/fields.h"
#include "programs/worker/packed.h"
#include "programs/worker/payload.h"

namespace quorate::tasks {

namespace json = boost::json;
using client::get_bytes;
using client::put_bytes;
using runner::number_of;

namespace {

// This is the first line if anything was left out.
constexpr std::string_view kPartial = "partial\n";
constexpr size_t kShortTextBytes = 500;
constexpr size_t kExplainedMax = 20;  // failures that keep short texts in any case

json::object attempt_object(const runner::Attempt& attempt, size_t text_bytes_max) {
  const runner::Report& report = attempt.report;
  json::object object = {{"outcome", static_cast<uint32_t>(report.outcome)},
                         {"micros", report.duration.micros()},
                         {"started", (attempt.started - Instant()).micros()},
                         {"slot", attempt.slot}};
  const std::pair<const char*, std::string_view> texts[] = {{"message", report.message},
                                                            {"detail", report.detail},
                                                            {"output", report.output},
                                                            {"place", report.place}};
  for (const auto& [name, text] : texts) {
    if (!text.empty()) {
      put_bytes(object, name, text.substr(0, text_bytes_max));
    }
  }
  return object;
}

runner::Attempt read_attempt(const json::object& object) {
  runner::Attempt attempt;
  const auto outcome = static_cast<size_t>(std::max(0.0, number_of(object, "outcome")));
  attempt.report.outcome = outcome < runner::kOutcomes ? static_cast<runner::Outcome>(outcome)
                                                       : runner::Outcome::kFailed;
  attempt.report.duration = Duration::micros(static_cast<int64_t>(number_of(object, "micros")));
  attempt.report.message = get_bytes(object, "message");
  attempt.report.detail = get_bytes(object, "detail");
  attempt.report.output = get_bytes(object, "output");
  attempt.report.place = get_bytes(object, "place");
  attempt.slot = static_cast<uint32_t>(std::max(0.0, number_of(object, "slot")));
  attempt.started =
      Instant() + Duration::micros(static_cast<int64_t>(number_of(object, "started")));
  return attempt;
}

std::string lines_of(std::span<const runner::Record> records, size_t text_bytes_max) {
  std::string text;
  for (const runner::Record& record : records) {
    json::array attempts;
    for (const runner::Attempt& attempt : record.attempts) {
      attempts.push_back(attempt_object(attempt, text_bytes_max));
    }
    json::object object = {{"done", record.is_done}, {"attempts", std::move(attempts)}};
    put_bytes(object, "name", record.name);
    text += json::serialize(object) + "\n";
  }
  return text;
}

bool is_bad(const runner::Record& record) { return !record.is_done || record.has_failed(); }

void drop_long_texts(std::vector<runner::Record>& records) {
  size_t failures = 0;
  for (runner::Record& record : records) {
    if (is_bad(record) && ++failures <= kExplainedMax) {
      continue;
    }
    for (runner::Attempt& attempt : record.attempts) {
      attempt.report.message = attempt.report.detail = attempt.report.output = "";
      attempt.report.place.clear();
    }
  }
}

// Makes one record that stands for all of these.
runner::Record summary_of(std::span<const runner::Record> records) {
  runner::Record summary = {records.front().name.substr(0, kShortTextBytes) + " and " +
                                std::to_string(records.size() - 1) + " more tests",
                            std::vector<runner::Attempt>(1), true};
  if (std::any_of(records.begin(), records.end(), is_bad)) {
    summary.attempts[0].report.outcome = runner::Outcome::kFailed;
  }
  return summary;
}

}  // namespace

// Outcomes matter more than texts, and failures more than successes.
std::string pack_records(std::vector<runner::Record> records, std::string* whole) {
  std::string lines = lines_of(records, SIZE_MAX);
  std::optional<std::string> packed = pack_whole(lines);
  if (packed) {
    return *packed;
  }
  if (whole != nullptr) {
    *whole = std::move(lines);
  }
  for (size_t max = kPackedBytesMax / 8; !packed && max >= kShortTextBytes; max /= 4) {
    packed = pack_whole(std::string(kPartial) + lines_of(records, max));
  }
  drop_long_texts(records);
  packed = packed ? packed : pack_whole(std::string(kPartial) + lines_of(records, kShortTextBytes));
  std::stable_partition(records.begin(), records.end(), is_bad);
  const std::span<const runner::Record> all = records;
  for (size_t count = all.size() * 3 / 4; !packed; count = count * 3 / 4) {
    packed = pack_whole(std::string(kPartial) + lines_of(all.first(count), kShortTextBytes) +
                        lines_of(std::vector{summary_of(all.subspan(count))}, kShortTextBytes));
  }
  return *packed;
}

bool is_partial(std::string_view packed) { return unpack(packed).starts_with(kPartial); }

std::vector<runner::Record> unpack_records(std::string_view packed) {
  const std::string lines = unpack(packed);
  std::string_view text = lines;
  std::vector<runner::Record> records;
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    boost::system::error_code error;
    const json::value value = json::parse({text.data(), end}, error);
    text.remove_prefix(std::min(end + 1, text.size()));
    if (error || !value.is_object()) {
      continue;
    }
    runner::Record& record = records.emplace_back();
    record.name = get_bytes(value.get_object(), "name");
    for (const json::value& each : runner::array_of(value.get_object(), "attempts")) {
      if (each.is_object()) {
        record.attempts.push_back(read_attempt(each.get_object()));
      }
    }
    record.is_done = runner::truth_of(value.get_object(), "done") && !record.attempts.empty();
  }
  return records;
}

}  // namespace quorate::tasks
