// SPDX-License-Identifier: Apache-2.0
#include "base/text.h"
#include "programs/runner/plan/result.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

std::string utf8(std::string_view text) {
  std::string valid(text);
  if (!is_utf8(valid)) {
    for (char& byte : valid) {
      byte = static_cast<uint8_t>(byte) < 0x80 ? byte : '?';
    }
  }
  return valid;
}

}  // namespace

std::string json_string(std::string_view text) {
  constexpr std::string_view kHex = "0123456789abcdef";
  std::string quoted = "\"";
  for (const char c : utf8(text)) {
    const auto byte = static_cast<uint8_t>(c);
    if (c == '"' || c == '\\') {
      quoted += '\\';
      quoted += c;
    } else if (c == '\n') {
      quoted += "\\n";
    } else if (byte < 0x20) {
      quoted.append("\\u00").append(1, kHex[byte / 16]).append(1, kHex[byte % 16]);
    } else {
      quoted += c;
    }
  }
  return quoted + "\"";
}

std::string json_lines(const RunFacts& facts, const std::vector<Record>& records) {
  std::string text;
  for (const Record& record : records) {
    if (!record.is_done) {
      text += "{\"run\":" + json_string(facts.id) + ",\"test\":" + json_string(record.name) +
              ",\"outcome\":\"not run\"}\n";
      continue;
    }
    const Attempt& last = record.attempts.back();
    const Report& report = last.report;
    const bool ran = last.started != Instant();
    text += "{\"run\":" + json_string(facts.id) + ",\"test\":" + json_string(record.name) +
            ",\"outcome\":" + json_string(name_of(report.outcome)) +
            ",\"flaky\":" + (record.is_flaky() ? "true" : "false") +
            ",\"attempts\":" + std::to_string(record.attempts.size()) +
            ",\"seconds\":" + in_seconds(report.duration) +
            ",\"started\":" + in_seconds(ran ? last.started - facts.began : Duration()) +
            ",\"slot\":" + std::to_string(last.slot + 1) +
            (last.worker.empty() ? "" : ",\"worker\":" + json_string(last.worker)) +
            (last.attempt.empty() ? "" : ",\"attempt\":" + json_string(last.attempt)) +
            ",\"place\":" + json_string(report.place) +
            ",\"message\":" + json_string(plain_text(report.message)) +
            ",\"detail\":" + json_string(plain_text(report.detail)) +
            ",\"output\":" + json_string(plain_text(report.output)) + "}\n";
  }
  return text;
}

}  // namespace quorate::runner
