// SPDX-License-Identifier: Apache-2.0
// The tables and macros for Status and Result (quorate/status.h), which are the return types of
// every function that may fail. Exceptions must not propagate out of the source folder that throws
// them.
//
// There are three kinds of failure: a command error (deterministic and replicated), an environment
// error (disk, network or time; the node retries or reports it), and a broken invariant (ASSERT).
// Status carries the first two. One table defines for each code whether a retry is safe, and how
// HTTP, the Redis protocol and the docs present it.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/assert.h"
#include "quorate/status.h"

namespace quorate {

struct StatusCodeInfo {
  Code code;
  std::string_view name;  // as it appears in JSON and in the docs
  RetrySafety retry;
  int http_status;               // HTTP status
  std::string_view resp_prefix;  // first word of a RESP error
  std::string_view description;  // one sentence for the docs
};

struct ErrorReasonInfo {
  Reason reason;
  std::string_view name;     // as clients see it
  Code code;                 // the code of Status(reason)
  std::string_view message;  // the message of Status(reason)
};

// These tables have one row for each Code or Reason, in the order of the enum values.
[[nodiscard]] std::span<const StatusCodeInfo> code_table();
[[nodiscard]] const StatusCodeInfo& info_of(Code code);
[[nodiscard]] std::optional<Code> code_from_number(uint64_t number);
[[nodiscard]] std::span<const ErrorReasonInfo> reason_table();
[[nodiscard]] const ErrorReasonInfo& info_of(Reason reason);
// Returns kNone for an unknown name: a newer node may know more reasons than its client.
[[nodiscard]] Reason reason_from_name(std::string_view name);
[[nodiscard]] std::string_view name_of(RetrySafety retry);

// For RETURN_IF_ERROR. The copy is not inline, so that the macro's thousands of uses stay small.
[[nodiscard, gnu::cold]] Status copy_error(const Status& error);
template <class T>
[[nodiscard]] Status copy_error(const Result<T>& result) {
  return copy_error(result.status());
}

}  // namespace quorate

// Evaluates a Status or a Result. If it is an error, returns it from the enclosing function.
// The expression must not return a reference into a temporary.
#define RETURN_IF_ERROR(expression)                                         \
  do {                                                                      \
    if (const auto& checked_ = (expression); !checked_.ok()) [[unlikely]] { \
      return ::quorate::copy_error(checked_);                               \
    }                                                                       \
  } while (false)
