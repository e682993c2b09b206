// SPDX-License-Identifier: Apache-2.0
// Expiry: converts the different forms of Redis's expiry times to a Lifetime.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "edge/resp/parser.h"
#include "service/kv/commands.h"

namespace quorate::edge::resp {

enum class TimeUnit : uint8_t { kSeconds, kMillis };
enum class TimeBase : uint8_t { kFromNow, kSinceEpoch };

struct TimeForm {
  TimeUnit unit = TimeUnit::kSeconds;
  TimeBase base = TimeBase::kFromNow;
};

// Parses "EX", "PX", "EXAT" or "PXAT", in any case.
[[nodiscard]] bool parse_time_word(std::string_view word, TimeForm& form);

// Converts the number; returns false if it is out of range. A time that is not in the future means
// that the key expires at once, which is how Redis deletes by EXPIRE.
[[nodiscard]] bool lifetime_of(int64_t number, TimeForm form, service::kv::Lifetime& lifetime);

// Parses EX, PX, EXAT or PXAT at `at` with its number, and moves `at` to the number. Returns false
// if there is none.
[[nodiscard]] bool parse_end(Arguments arguments, size_t& at, service::kv::Lifetime& lifetime,
                             std::string& error);

[[nodiscard]] std::string invalid_expire_time(std::string_view command);

}  // namespace quorate::edge::resp
