// SPDX-License-Identifier: Apache-2.0
// catch_as_status() runs a function and converts DuckDB's exceptions into a Status. Exceptions must
// not propagate to code outside programs/stream/kernel.
#pragma once

#include <utility>

#include "base/status.h"
#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

// Memory and I/O errors may go away on a retry or on another machine. Any other error is caused by
// the query or its data, and is permanent.
[[nodiscard]] inline Code code_of(const duckdb::ErrorData& error) {
  switch (error.Type()) {
    case duckdb::ExceptionType::OUT_OF_MEMORY: return Code::kResourceExhausted;
    case duckdb::ExceptionType::IO: return Code::kUnavailable;
    default: return Code::kInvalidArgument;
  }
}

// Returns true if the error may be specific to this machine, such as a missing file or extension.
[[nodiscard]] inline bool is_machine_specific(const duckdb::ErrorData& error) {
  switch (error.Type()) {
    case duckdb::ExceptionType::IO:
    case duckdb::ExceptionType::HTTP:
    case duckdb::ExceptionType::NETWORK:
    case duckdb::ExceptionType::CONNECTION:
    case duckdb::ExceptionType::PERMISSION:
    case duckdb::ExceptionType::OUT_OF_MEMORY:
    case duckdb::ExceptionType::MISSING_EXTENSION:
    case duckdb::ExceptionType::AUTOLOAD: return true;
    default: return false;
  }
}

template <class Function>
[[nodiscard]] Status catch_as_status(Function&& function) {
  try {
    std::forward<Function>(function)();
    return Status::success();
  } catch (const std::exception& error) {
    const duckdb::ErrorData data(error);
    if (data.Type() == duckdb::ExceptionType::OUT_OF_MEMORY) {
      return out_of_memory_error();
    }
    return Status(code_of(data), data.RawMessage());
  }
}

}  // namespace quorate::stream::kernel
