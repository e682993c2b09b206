// SPDX-License-Identifier: Apache-2.0
// CommandContext: the context in which one CLI command runs. It holds the parsed arguments and a
// client for the cluster, and prints results as text or as JSON.
#pragma once

#include <boost/json/value.hpp>
#include <chrono>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "clients/http/http_client.h"
#include "programs/cli/arguments.h"

namespace quorate::cli {

// The exit codes.
enum class ExitCode : int {
  kDone = 0,
  kRefused = 1,         // not found, a condition does not hold, ...
  kUsage = 2,           // the command line itself is wrong
  kUnavailable = 3,     // no response, and nothing was done
  kUnknownOutcome = 4,  // no response, and the outcome is unknown
};
[[nodiscard]] ExitCode exit_code_of(Code code);

struct ConsoleIo {
  std::function<void(std::string_view)> out;
  std::function<void(std::string_view)> error;
  std::function<Result<std::string>()> read_input;  // all of standard input
  bool out_is_terminal = false;
  std::function<size_t()> out_width = [] { return SIZE_MAX; };  // in characters; it may change
};

// Limits how long a command retries, and pauses between its attempts.
class RetryTimer {
 public:
  explicit RetryTimer(Duration timeout)
      : end_(std::chrono::steady_clock::now() + std::chrono::nanoseconds(timeout.nanos())) {}
  // Pauses before the next attempt. Returns false if the time limit is reached.
  [[nodiscard]] bool wait() const;

 private:
  std::chrono::steady_clock::time_point end_;
};

class CommandContext {
 public:
  // `help_topic` is the help command to suggest after a usage error, such as "help kv put".
  CommandContext(Arguments arguments, client::Options options, std::string help_topic,
                 ConsoleIo& io);
  ~CommandContext();

  [[nodiscard]] const Arguments& arguments() const { return arguments_; }
  [[nodiscard]] bool json() const { return arguments_.has("--json"); }
  [[nodiscard]] ConsoleIo& io() { return io_; }
  void print(std::string_view text) { io_.out(text); }

  [[nodiscard]] Result<client::HttpResponse> call(client::HttpRequest request);
  // Sends a request once, without retries.
  [[nodiscard]] Result<client::HttpResponse> call_once(client::HttpRequest request) {
    return client_.call(request);
  }
  // Sends a write with a new idempotency key, so that it takes effect only once even if it is
  // retried.
  [[nodiscard]] Result<client::HttpResponse> write(client::HttpRequest request);
  // Reads a streaming response; see HttpClient::stream.
  [[nodiscard]] Status stream(const client::HttpRequest& request, Duration idle_timeout,
                              const client::OnChunk& on_chunk);
  // Returns the client's options, for commands that open their own connections.
  [[nodiscard]] const client::Options& client_options() const { return options_; }
  // Returns a client for calls that may block in the cluster for up to `wait`, such as acquiring a
  // lock. Its timeouts are the usual ones plus `wait`.
  [[nodiscard]] client::HttpClient blocking_client(Duration wait) const;
  [[nodiscard]] RetryTimer retry_timer() const { return RetryTimer(options_.timeout); }
  // Prints the error and returns the exit code.
  ExitCode fail(const Status& status);
  // Reports that the command line is wrong, and returns ExitCode::kUsage. Use it before any request
  // is sent.
  ExitCode usage_error(std::string_view text);
  // Reports that the input for a request is invalid (a usage error) or could not be read.
  ExitCode fail_input(const Status& status);
  // Tells the user how far a command with many steps got; call it before fail(). Unless `count` is
  // zero, it prints a line such as "stored 1000 before the error".
  void report_partial_progress(std::string_view verb, uint64_t count);

 private:
  Arguments arguments_;
  const client::Options options_;
  client::HttpClient client_;
  const std::string help_topic_;
  ConsoleIo& io_;
};

struct VerbCommand;

struct Command {
  std::string_view name;
  std::string_view usage;    // after the name: "KEY [VALUE|-]"
  std::string_view summary;  // one line
  std::string_view help;     // the long help, with examples
  std::span<const FlagSpec> flags;
  size_t words_min = 0;
  size_t words_max = 0;
  ExitCode (*run)(CommandContext& context) = nullptr;
  // Set instead of `run` if the command is generated from a service's verb (verb_commands.h).
  const VerbCommand* verb = nullptr;
};

// Runs "quorate GROUP COMMAND ...": finds the command in `commands`, parses its arguments and runs
// it. Also handles "help" and --help.
[[nodiscard]] ExitCode run_command(std::string_view group, std::string_view intro,
                                   std::span<const Command> commands,
                                   const std::vector<std::string>& words, ConsoleIo& io);

// Returns the name of the command for which `word` is the name, a former name or a synonym: "rm"
// gives "delete". The result is for error messages, and empty if there is no such command.
[[nodiscard]] std::string_view intended_command(std::string_view word,
                                                std::span<const Command> commands);

// Runs a top-level command that has no subcommands, such as "quorate top".
[[nodiscard]] ExitCode run_standalone_command(const Command& command,
                                              const std::vector<std::string>& words, ConsoleIo& io);

[[nodiscard]] std::span<const FlagSpec> common_flags();
// Reads the addresses of the cluster and the credentials from the flags or the environment.
[[nodiscard]] Result<client::Options> read_client_options(const Arguments& arguments);
// Parses a body that should be JSON; returns null if it is not.
[[nodiscard]] boost::json::value parse_json(std::string_view text);

}  // namespace quorate::cli
