// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/engine/python/process.h"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstring>

#include "base/codec.h"
#include "base/text.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

// The default time limit for a Python function to process one batch of rows. Loading the function
// and its imports always gets at least this long, even if the user sets a shorter timeout.
constexpr std::chrono::seconds kFunctionTimeout(60);
constexpr uint64_t kResponseBytesMax = 1 << 30;

std::string option_of(const kernel::PythonFunction& function, const std::string& name) {
  const auto found = function.options.find(name);
  if (found == function.options.end()) {
    return "";
  }
  return found->second;
}

// Returns the environment variables that Python needs. Others are withheld, as they may be secrets.
system::Environment child_environment() {
  constexpr std::string_view kPassed[] = {"PATH=", "HOME=",   "LANG=",  "LC_",
                                          "TZ=",   "TMPDIR=", "PYTHON", "LD_LIBRARY_PATH="};
  system::Environment variables = system::inherited_environment();
  std::erase_if(variables, [&kPassed](const auto& variable) {
    return std::ranges::none_of(kPassed, [name = variable.first + "="](std::string_view prefix) {
      return name.starts_with(prefix);
    });
  });
  return variables;
}

std::string label_of(const kernel::PythonFunction& function) {
  const std::string step = option_of(function, "step");
  return step.empty() ? "the function " + function.name : "the step " + step;
}

}  // namespace

std::string definition_json(const kernel::PythonFunction& function) {
  return "{\"name\":" + json_string(function.name) + ",\"signature\":" + function.signature +
         ",\"label\":" + json_string(label_of(function)) +
         ",\"source\":" + json_string(function.source) +
         ",\"script\":" + json_string(escape_if_binary(function.script)) +
         ",\"line\":" + std::to_string(function.line) +
         ",\"skips\":" + (option_of(function, "on_error") == "skip" ? "true" : "false") +
         ",\"is_step\":" + (function.options.contains("step") ? "true" : "false") +
         ",\"takes_lists\":" + (option_of(function, "batch") == "true" ? "true" : "false") + "}";
}

Status PythonProcess::check(const kernel::PythonFunction& function) {
  for (const auto& [name, value] : function.options) {
    uint32_t seconds = 0;
    const bool is_valid = (name == "on_error" && (value == "fail" || value == "skip")) ||
                          (name == "batch" && (value == "true" || value == "false")) ||
                          (name == "step" && is_utf8(value)) ||
                          (name == "timeout" && parse_whole_number(value, seconds) && seconds > 0);
    if (!is_valid) {
      return Status(
          Code::kInvalidArgument,
          "invalid option " + name + " = '" + value +
              "'. The options are on_error ('fail' or 'skip'), batch (true or false), and "
              "timeout (a number of seconds)");
    }
  }
  if (!is_utf8(function.source)) {
    return Status(Code::kInvalidArgument, "the source is not UTF-8");
  }
  return Status::success();
}

PythonProcess::PythonProcess(std::string program, kernel::PythonFunction function)
    : program_(std::move(program)), function_(std::move(function)) {
  uint32_t seconds = 0;
  if (parse_whole_number(option_of(function_, "timeout"), seconds)) {
    timeout_ = std::chrono::seconds(seconds);
  } else {
    timeout_ = kFunctionTimeout;
  }
}

Status PythonProcess::start() {
  const std::lock_guard lock(mutex_);
  if (child_.pid() != 0) {
    return Status::success();
  }
  if (program_.empty()) {
    return make_error(
        Code::kPermissionDenied,
        "cannot run, because Python is not allowed here. To allow it, start the worker "
        "with: quorate stream worker --python python3");
  }
  RETURN_IF_ERROR(spawn());
  const auto ready = exchange(definition_json(function_), std::max(timeout_, kFunctionTimeout));
  if (!ready.ok()) {
    stop();
  }
  return ready.status();
}

Result<PythonProcess::Answer> PythonProcess::call(std::string_view arguments) {
  const std::lock_guard lock(mutex_);
  RETURN_IF_ERROR(start());
  return exchange(arguments, timeout_);
}

Status PythonProcess::spawn() {
  Result<system::SocketPair> sockets = system::make_socket_pair();
  if (!sockets.ok()) {
    return make_error(Code::kResourceExhausted, "cannot start: " + sockets.status().message());
  }
  // Keep the child away from standard input and output, which carry the job's rows, and from all
  // other descriptors, such as connections. With its own process group, stop() also kills the
  // processes that it starts.
  Result<system::Subprocess> child = system::Subprocess::start(
      {{program_, "-uc", kFunctionProgram}, child_environment()}, {.input = system::kDevNull,
                                                                   .output = STDERR_FILENO,
                                                                   .channel = sockets->child.get(),
                                                                   .has_own_group = true});
  if (!child.ok()) {
    return make_error(Code::kUnavailable,
                      "cannot start " + program_ + ": " + child.status().message());
  }
  child_ = std::move(*child);
  socket_ = std::move(sockets->parent);
  return Status::success();
}

Result<PythonProcess::Answer> PythonProcess::exchange(std::string_view request,
                                                      std::chrono::seconds timeout) {
  const Clock::time_point deadline = Clock::now() + timeout;
  std::string bytes;
  Writer(bytes).u64(request.size());
  bytes += request;
  RETURN_IF_ERROR(transfer(bytes.data(), bytes.size(), POLLOUT, deadline));
  RETURN_IF_ERROR(transfer(bytes.data(), sizeof(uint64_t), POLLIN, deadline));
  const uint64_t size = Reader(bytes).u64();
  if (size > kResponseBytesMax) {
    stop();
    return make_error(Code::kTooLarge, "has returned more than 1 GiB for one batch");
  }
  bytes.resize(size);
  RETURN_IF_ERROR(transfer(bytes.data(), bytes.size(), POLLIN, deadline));
  Reader reader(bytes);
  if (reader.u8() != 0) {
    return make_error(Code::kInvalidArgument, "has failed:\n" + escape_if_binary(reader.rest()));
  }
  Answer answer{.failures = reader.u32()};
  answer.traceback = escape_if_binary(reader.raw(reader.u32()));
  answer.result = reader.rest();
  return answer;
}

Status PythonProcess::transfer(char* bytes, size_t size, short event, Clock::time_point deadline) {
  while (size > 0) {
    if (Clock::now() >= deadline) {
      stop();
      return make_error(Code::kUnavailable,
                        "has not returned in time, so its process was killed. If a batch of 2,048 "
                        "rows needs more than " +
                            std::to_string(timeout_.count()) + " s, add WITH (timeout = SECONDS)");
    }
    pollfd poll_fd{socket_.get(), event, 0};
    (void)::poll(&poll_fd, 1, 100);
    const ssize_t done = event == POLLIN
                             ? ::recv(socket_.get(), bytes, size, MSG_DONTWAIT)
                             : ::send(socket_.get(), bytes, size, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (done == 0 || (done < 0 && errno != EAGAIN && errno != EINTR)) {
      const system::ExitStatus status = stop();
      return make_error(Code::kUnavailable,
                        status.signal != 0 ? "has crashed: its process died of signal " +
                                                 std::to_string(status.signal)
                                           : "exited with code " + std::to_string(status.code));
    }
    bytes += std::max<ssize_t>(done, 0);
    size -= static_cast<size_t>(std::max<ssize_t>(done, 0));
  }
  return Status::success();
}

system::ExitStatus PythonProcess::stop() {
  if (child_.pid() == 0) {
    return {};
  }
  child_.signal(SIGKILL);
  socket_.close();
  return child_.join();
}

Status PythonProcess::make_error(Code code, const std::string& text) const {
  return Status(code, label_of(function_) + " " + text);
}

}  // namespace quorate::stream
