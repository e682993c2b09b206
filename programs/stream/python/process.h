// SPDX-License-Identifier: Apache-2.0
// PythonProcess: a child process that runs one function of a script, batch by batch.
//
// It has a socket as descriptor 3. Each message is its length as u64, then its bytes. The first one
// describes the function in JSON, and each later one has arguments (kernel/functions.h).
//
//   response:  1, and a traceback; or
//              0, calls that failed u32, the length u32 of the first one's traceback, that, a
//              result
#pragma once

#include <chrono>
#include <mutex>
#include <string>
#include <string_view>
#include <utility>

#include "programs/stream/kernel/functions.h"

namespace quorate::stream {

extern const char* const kFunctionProgram;  // quorate_function.py

class PythonProcess {
 public:
  // Names the option that is unknown, or has a value that it cannot have.
  [[nodiscard]] static Status check(const kernel::PythonFunction& function);

  // `program`: the interpreter. Empty: Python is not allowed here, and all calls say so.
  PythonProcess(std::string program, kernel::PythonFunction function);
  ~PythonProcess() { stop(); }
  PythonProcess(const PythonProcess&) = delete;
  PythonProcess& operator=(const PythonProcess&) = delete;

  // Runs the source of the function, unless that was done. The child ends with the calling thread.
  [[nodiscard]] Status start();

  struct Answer {
    std::string result = {};
    uint64_t failures = 0;  // calls that gave NULL because of on_error = 'skip'
    std::string traceback = {};
  };
  // An exception is invalid_argument, since it will come again. A crash or a hang is unavailable.
  [[nodiscard]] Result<Answer> call(std::string_view arguments);

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status spawn();
  [[nodiscard]] Result<Answer> exchange(std::string_view request, std::chrono::seconds timeout);
  // Sends or receives all of these bytes. `event` is POLLOUT or POLLIN.
  [[nodiscard]] Status transfer(char* bytes, size_t size, short event, Clock::time_point deadline);
  // Returns how the child has ended, as waitpid() does.
  int stop();
  [[nodiscard]] Status failure(Code code, const std::string& text) const;

  const std::string program_;
  const kernel::PythonFunction function_;
  std::chrono::seconds timeout_;
  std::recursive_mutex mutex_;  // a script can give DuckDB more threads
  int child_ = 0;               // 0: there is none
  int socket_ = -1;
};

}  // namespace quorate::stream
