// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/python/process.h"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstring>

#include "base/assert.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

// The default time limit for one Python function call. Loading the function and its imports always
// gets at least this long, even if the user sets a shorter timeout.
constexpr std::chrono::seconds kFunctionTimeout(60);
constexpr uint64_t kResponseBytesMax = 1 << 30;
// Each concurrent call needs a thread, and a batch has rows for only a few rounds of this many.
constexpr size_t kConcurrencyMax = 1'000;

// Returns the environment variables that Python needs. Others are withheld, as they may be secrets.
system::Environment child_environment() {
  constexpr std::string_view kAllowedPrefixes[] = {
      "PATH=", "HOME=", "LANG=", "LC_", "TZ=", "TMPDIR=", "PYTHON", "LD_LIBRARY_PATH="};
  system::Environment variables = system::inherited_environment();
  std::erase_if(variables, [&kAllowedPrefixes](const auto& variable) {
    return std::ranges::none_of(kAllowedPrefixes,
                                [name = variable.first + "="](std::string_view prefix) {
                                  return name.starts_with(prefix);
                                });
  });
  return variables;
}

std::string label_of(const kernel::PythonFunction& function) {
  const std::string step = function.option("step");
  return step.empty() ? "the function " + function.name : "the step " + step;
}

std::chrono::seconds timeout_of(const kernel::PythonFunction& function) {
  uint32_t seconds = 0;
  if (!parse_whole_number(function.option("timeout"), seconds)) {
    return kFunctionTimeout;
  }
  return std::chrono::seconds(seconds);
}

bool is_valid_option(const std::string& name, const std::string& value) {
  uint32_t number = 0;
  const bool is_positive = parse_whole_number(value, number) && number > 0;
  return (name == "on_error" && (value == "fail" || value == "skip" || value == "return")) ||
         ((name == "batch" || name == "keyed") && (value == "true" || value == "false")) ||
         ((name == "step" || name == "key") && is_utf8(value)) ||
         (name == "timeout" && is_positive) ||
         (name == "concurrency" && is_positive && number <= kConcurrencyMax);
}

// Returns the index of the parameter that the option `key` names, or else the number of parameters.
size_t key_parameter_of(const kernel::PythonFunction& function) {
  const auto found = std::ranges::find(function.parameters, lower_case(function.option("key")));
  return static_cast<size_t>(found - function.parameters.begin());
}

// Returns an error message for options that do not work together, or "".
std::string find_option_conflict(const kernel::PythonFunction& function) {
  const bool is_concurrent = function.options.contains("concurrency");
  if (is_concurrent + function.is_keyed() + (function.option("batch") == "true") > 1) {
    return "only one of the options batch, concurrency and keyed can be used";
  }
  if (function.options.contains("key") &&
      (!is_concurrent || key_parameter_of(function) == function.parameters.size())) {
    return "the option key must name a parameter, and needs the option concurrency";
  }
  if (function.option("on_error") != "return") {
    return "";
  }
  if (function.is_keyed() || !function.signature.starts_with(R"([["STRUCT",{"value":)") ||
      !function.signature.contains(R"(,"error":["VARCHAR"]}])")) {
    return "on_error = 'return' needs RETURNS STRUCT(value TYPE, error VARCHAR), and a function "
           "that is not keyed";
  }
  return "";
}

}  // namespace

std::string definition_json(const kernel::PythonFunction& function) {
  const auto json_bool = [](bool value) { return value ? "true" : "false"; };
  const std::string key =
      function.options.contains("key") ? std::to_string(key_parameter_of(function)) : "null";
  return "{\"name\":" + json_string(function.name) + ",\"signature\":" + function.signature +
         ",\"label\":" + json_string(label_of(function)) +
         ",\"source\":" + json_string(function.source) +
         ",\"script\":" + json_string(escape_if_binary(function.script)) +
         ",\"line\":" + std::to_string(function.line) +
         ",\"timeout\":" + std::to_string(timeout_of(function).count()) +
         ",\"on_error\":" + json_string(function.option("on_error")) +
         ",\"concurrency\":" + std::to_string(concurrency_of(function)) + ",\"key\":" + key +
         ",\"is_keyed\":" + json_bool(function.is_keyed()) +
         ",\"is_step\":" + json_bool(function.options.contains("step")) +
         ",\"takes_lists\":" + json_bool(function.option("batch") == "true") + "}";
}

size_t concurrency_of(const kernel::PythonFunction& function) {
  size_t concurrency = 0;
  return parse_whole_number(function.option("concurrency"), concurrency) ? concurrency : 1;
}

Status PythonProcess::check_function(const kernel::PythonFunction& function) {
  for (const auto& [name, value] : function.options) {
    if (!is_valid_option(name, value)) {
      return Status(Code::kInvalidArgument,
                    str_format("invalid option {} = '{}'. The options are on_error ('fail', 'skip' "
                               "or 'return'), batch and keyed (true or false), concurrency (1 to "
                               "{}), key (a parameter), and timeout (a number of seconds)",
                               name, value, kConcurrencyMax));
    }
  }
  if (const std::string conflict = find_option_conflict(function); !conflict.empty()) {
    return Status(Code::kInvalidArgument, conflict);
  }
  if (!is_utf8(function.source)) {
    return Status(Code::kInvalidArgument, "the source is not UTF-8");
  }
  return Status::success();
}

PythonProcess::PythonProcess(std::string interpreter, kernel::PythonFunction function,
                             Activity& activity)
    : interpreter_(std::move(interpreter)),
      function_(std::move(function)),
      step_(activity.add_step(label_of(function_))),
      timeout_(timeout_of(function_)) {}

Status PythonProcess::start() {
  const std::lock_guard lock(mutex_);
  if (child_.pid() != 0) {
    return Status::success();
  }
  if (interpreter_.empty()) {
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

Result<PythonProcess::Response> PythonProcess::call(std::string_view arguments) {
  const std::lock_guard lock(mutex_);
  ASSERT(child_.pid() != 0);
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
  Result<system::Subprocess> child =
      system::Subprocess::start({{interpreter_, "-uc", kFunctionRunnerSource}, child_environment()},
                                {.input = system::kDevNull,
                                 .output = STDERR_FILENO,
                                 .channel_fd = sockets->child.get(),
                                 .has_own_process_group = true});
  if (!child.ok()) {
    return make_error(Code::kUnavailable,
                      str_format("cannot start {}: {}", interpreter_, child.status().message()));
  }
  child_ = std::move(*child);
  socket_ = std::move(sockets->parent);
  return Status::success();
}

Result<PythonProcess::Response> PythonProcess::exchange(std::string_view request,
                                                        std::chrono::seconds timeout) {
  const auto response = step_.run([&] { return await_response(request, timeout); });
  RETURN_IF_ERROR(response);
  Reader reader(*response);
  if (reader.u8() != 0) {
    return make_error(Code::kInvalidArgument, "has failed:\n" + escape_if_binary(reader.rest()));
  }
  Response decoded{.failures = reader.u32()};
  decoded.traceback = escape_if_binary(reader.raw(reader.u32()));
  decoded.result = reader.rest();
  return decoded;
}

Result<std::string> PythonProcess::await_response(std::string_view request,
                                                  std::chrono::seconds timeout) {
  std::string bytes;
  Writer(bytes).u64(request.size());
  bytes += request;
  RETURN_IF_ERROR(transfer(bytes.data(), bytes.size(), POLLOUT, Clock::now() + timeout));
  uint64_t size = 0;
  while (size == 0) {
    step_.record_progress();
    RETURN_IF_ERROR(transfer(bytes.data(), sizeof(size), POLLIN, Clock::now() + timeout));
    size = Reader(bytes).u64();
  }
  if (size > kResponseBytesMax) {
    stop();
    return make_error(Code::kTooLarge, "has returned more than 1 GiB for one batch");
  }
  bytes.resize(size);
  RETURN_IF_ERROR(transfer(bytes.data(), bytes.size(), POLLIN, Clock::now() + timeout));
  return bytes;
}

Status PythonProcess::transfer(char* bytes, size_t size, short event, Clock::time_point deadline) {
  while (size > 0) {
    if (Clock::now() >= deadline) {
      stop();
      return make_error(Code::kUnavailable,
                        str_format("has not returned in time, so its process was killed. If one "
                                   "call needs more than {} s, raise the option timeout",
                                   timeout_.count()));
    }
    pollfd poll_fd{socket_.get(), event, 0};
    (void)::poll(&poll_fd, 1, 100);
    const ssize_t transferred =
        event == POLLIN ? ::recv(socket_.get(), bytes, size, MSG_DONTWAIT)
                        : ::send(socket_.get(), bytes, size, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (transferred == 0 || (transferred < 0 && errno != EAGAIN && errno != EINTR)) {
      const system::ExitStatus status = stop();
      return make_error(
          Code::kUnavailable,
          status.signal != 0
              ? str_format("has crashed: its process died of signal {}", status.signal)
              : str_format("exited with code {}", status.code));
    }
    bytes += std::max<ssize_t>(transferred, 0);
    size -= static_cast<size_t>(std::max<ssize_t>(transferred, 0));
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
  return Status(code, str_format("{} {}", label_of(function_), text));
}

}  // namespace quorate::stream
