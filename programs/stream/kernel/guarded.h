// SPDX-License-Identifier: Apache-2.0
// No exception leaves this folder: guarded() runs a function, and turns what DuckDB throws in it
// into a Status.
#pragma once

#include <utility>

#include "base/status.h"
#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

// Memory and disks may have room later, or on another machine. All else is a mistake in the query
// or in its data, and stays one.
[[nodiscard]] inline Code code_of(const duckdb::ErrorData& error) {
  switch (error.Type()) {
    case duckdb::ExceptionType::OUT_OF_MEMORY: return Code::kResourceExhausted;
    case duckdb::ExceptionType::IO: return Code::kUnavailable;
    default: return Code::kInvalidArgument;
  }
}

// Another machine may have the file or the extension that is missing here.
[[nodiscard]] inline bool is_of_this_machine(const duckdb::ErrorData& error) {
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
[[nodiscard]] Status guarded(Function&& function) {
  try {
    std::forward<Function>(function)();
    return Status::success();
  } catch (const std::exception& error) {
    const duckdb::ErrorData data(error);
    return data.Type() == duckdb::ExceptionType::OUT_OF_MEMORY
               ? no_memory()
               : Status(code_of(data), data.RawMessage());
  }
}

}  // namespace quorate::stream::kernel
