// SPDX-License-Identifier: Apache-2.0
#include "service/kv/edge/resp/expiry.h"

#include "base/limits.h"
#include "service/kv/edge/resp/command.h"

namespace quorate::edge::resp {

using service::kv::Lifetime;

bool parse_time_word(std::string_view word, TimeForm& form) {
  struct Known {
    std::string_view word;
    TimeForm form;
  };
  static constexpr Known kKnown[] = {
      {"ex", {TimeUnit::kSeconds, TimeBase::kFromNow}},
      {"px", {TimeUnit::kMillis, TimeBase::kFromNow}},
      {"exat", {TimeUnit::kSeconds, TimeBase::kSinceEpoch}},
      {"pxat", {TimeUnit::kMillis, TimeBase::kSinceEpoch}},
  };
  for (const Known& known : kKnown) {
    if (is_word(word, known.word)) {
      form = known.form;
      return true;
    }
  }
  return false;
}

bool lifetime_of(int64_t number, TimeForm form, Lifetime& lifetime) {
  int64_t micros = 0;
  const int64_t factor = form.unit == TimeUnit::kSeconds ? 1'000'000 : 1'000;
  const bool is_beyond = __builtin_mul_overflow(number, factor, &micros);
  // Redis counts in milliseconds, so that only seconds can lie too far in the past.
  const bool is_counted = form.unit == TimeUnit::kMillis || number >= INT64_MIN / 1'000;
  const bool is_past = number <= 0 && is_counted;
  if (is_beyond && !is_past) {
    return false;
  }
  if (is_past) {
    lifetime = Lifetime::until(Stamp::from_micros(0));
    return true;
  }
  if (form.base == TimeBase::kFromNow) {
    lifetime = Lifetime::lasting(Duration::micros(micros));
    return micros <= limits::kTtlMillisMax * 1'000;
  }
  lifetime = Lifetime::until(Stamp::from_micros(micros));
  return micros <= Lifetime::kUntilMicrosMax;
}

bool parse_end(Arguments arguments, size_t& at, Lifetime& lifetime, std::string& error) {
  TimeForm form;
  if (!parse_time_word(arguments[at], form)) {
    return false;
  }
  int64_t number = 0;
  if (at + 1 == arguments.size()) {
    error = kSyntaxError;
  } else if (!parse_integer(arguments[++at], number)) {
    error = kNotAnInteger;
  } else if (number <= 0 || !lifetime_of(number, form, lifetime)) {
    error = invalid_expire_time(lower_case(arguments[0]));
  }
  return true;
}

std::string invalid_expire_time(std::string_view command) {
  return "ERR invalid expire time in '" + std::string(command) + "' command";
}

}  // namespace quorate::edge::resp
