// SPDX-License-Identifier: Apache-2.0
// PythonProcess: a child process that runs one function of a script, batch by batch.
//
// The child has a socket as descriptor 3. Each message is a u64 length followed by the bytes. The
// first request describes the function in JSON. Each later one has a batch of arguments
// (kernel/functions.h).
//
// The first byte of a response says whether the whole batch failed:
//   failure:  1, traceback
//   success:  0, number of failed calls u32, traceback length u32, traceback of the first failed
//             call, result
//
// While the child works on a batch, it sends an empty message now and then if calls have returned.
// The timeout starts again with each message, so it does not depend on the size of a batch.
#pragma once

#include <chrono>
#include <mutex>
#include <string>
#include <string_view>
#include <utility>

#include "programs/stream/kernel/functions.h"
#include "programs/stream/metrics/stall_detector.h"
#include "programs/system/descriptor.h"
#include "programs/system/subprocess.h"

namespace quorate::stream {

extern const char* const kFunctionRunnerSource;  // quorate_function.py

// Returns the JSON from which that program loads the function.
[[nodiscard]] std::string definition_json(const kernel::PythonFunction& function);

// Returns how many calls of the function may run at once. REQUIRES: its options are valid.
[[nodiscard]] size_t concurrency_of(const kernel::PythonFunction& function);

class PythonProcess {
 public:
  // Fails if an option of the function is unknown or has an invalid value.
  [[nodiscard]] static Status check_function(const kernel::PythonFunction& function);

  // `interpreter` is the interpreter. If it is empty, Python is not allowed, and all calls fail.
  // The process records its work in `activity`, which must outlive it.
  PythonProcess(std::string interpreter, kernel::PythonFunction function, Activity& activity);
  PythonProcess(const PythonProcess&) = delete;
  PythonProcess& operator=(const PythonProcess&) = delete;

  // Starts the child process and loads the function. Does nothing if the child is already running.
  // The child dies when the calling thread exits.
  [[nodiscard]] Status start();

  struct Response {
    std::string result = {};
    uint64_t failures = 0;  // calls that returned NULL because of on_error = 'skip'
    std::string traceback = {};
  };
  // A Python exception is reported as kInvalidArgument, since a retry would raise it again. A crash
  // or a timeout is kUnavailable. REQUIRES: start() has succeeded since the last such error.
  [[nodiscard]] Result<Response> call(std::string_view arguments);

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status spawn();
  [[nodiscard]] Result<Response> exchange(std::string_view request, std::chrono::seconds timeout);
  // Sends the request, and returns the next message that is not empty.
  [[nodiscard]] Result<std::string> await_response(std::string_view request,
                                                   std::chrono::seconds timeout);
  // Sends or receives all of these bytes. `event` is POLLOUT or POLLIN.
  [[nodiscard]] Status transfer(char* bytes, size_t size, short event, Clock::time_point deadline);
  // Kills the child, and returns its exit status.
  system::ExitStatus stop();
  [[nodiscard]] Status make_error(Code code, const std::string& text) const;

  const std::string interpreter_;
  const kernel::PythonFunction function_;
  const Activity::Step step_;
  const std::chrono::seconds timeout_;
  // Serializes the calls of the Python function. They normally come from one thread, but a SQL
  // script can configure DuckDB to use several.
  std::recursive_mutex mutex_;
  system::Descriptor socket_;
  system::Subprocess child_;
};

}  // namespace quorate::stream
