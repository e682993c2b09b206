// SPDX-License-Identifier: Apache-2.0
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include "clients/cpp/json_bytes.h"
#include "engine/runner/fields.h"
#include "engine/worker/packed.h"
#include "engine/worker/payload.h"

namespace quorate::tasks {

namespace json = boost::json;
using client::get_bytes;
using client::put_bytes;
using runner::number_of;

namespace {

json::object attempt_object(const runner::Attempt& attempt, bool with_texts) {
  const runner::Report& report = attempt.report;
  json::object object = {{"outcome", static_cast<uint32_t>(report.outcome)},
                         {"micros", report.duration.micros()},
                         {"started", (attempt.started - Instant()).micros()},
                         {"slot", attempt.slot}};
  if (with_texts) {
    put_bytes(object, "message", report.message);
    put_bytes(object, "detail", report.detail);
    put_bytes(object, "output", report.output);
    put_bytes(object, "place", report.place);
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

std::string lines_of(const std::vector<runner::Record>& records, size_t count, bool with_texts) {
  std::string text;
  for (size_t at = 0; at < count; ++at) {
    const runner::Record& record = records[at];
    json::array attempts;
    for (const runner::Attempt& attempt : record.attempts) {
      attempts.push_back(attempt_object(attempt, with_texts));
    }
    json::object object = {{"done", record.is_done}, {"attempts", std::move(attempts)}};
    put_bytes(object, "name", record.name);
    text += json::serialize(object) + "\n";
  }
  return text;
}

}  // namespace

// Outcomes matter more than texts. If even the outcomes do not fit, the client sees that the last
// tests have no result, and can run them again.
std::string pack_records(const std::vector<runner::Record>& records) {
  std::optional<std::string> packed = pack_whole(lines_of(records, records.size(), true));
  for (size_t most = kPackedBytesMax; !packed && most > 0; most /= 8) {
    std::vector<runner::Record> shorter = records;
    for (runner::Record& record : shorter) {
      for (runner::Attempt& attempt : record.attempts) {
        attempt.report.output.resize(std::min(attempt.report.output.size(), most));
      }
    }
    packed = pack_whole(lines_of(shorter, shorter.size(), true));
  }
  for (size_t count = records.size(); !packed; count /= 2) {
    packed = pack_whole(lines_of(records, count, false));
  }
  return *packed;
}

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
