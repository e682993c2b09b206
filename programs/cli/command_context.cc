// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/command_context.h"

#include <sys/ioctl.h>
#include <unistd.h>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <cstdlib>
#include <cstring>
#include <iostream>
#include <thread>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "clients/http/node_discovery.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_commands.h"
#include "programs/system/files.h"

namespace quorate::cli {
namespace {

// If a command is still retrying after this time, it prints the reason for the delay.
constexpr Duration kRetryWarningDelay = Duration::seconds(1);

constexpr FlagSpec kCommonFlags[] = {
    {"--node", "HOST:PORT,...",
     "HTTP addresses or URLs of the cluster; the first node that responds "
     "is used (default: $QUORATE_NODES, or 127.0.0.1:8001)"},
    {"--timeout", "DURATION",
     "time limit for the command and its retries, in addition to --wait (default: 10s)"},
    {"--json", "", "print JSON"},
    {"--tls", "", "use TLS"},
    {"--tls-authority", "FILE",
     "PEM file of the CA that signed the nodes' certificates (default: $QUORATE_TLS_AUTHORITY)"},
    {"--tls-certificate", "FILE", "PEM file of your certificate, if the nodes require one"},
    {"--tls-key", "FILE", "PEM file of your certificate's private key"},
    {"--token", "TOKEN",
     "access token, or @FILE to read it from a file (default: $QUORATE_TOKEN); to log in with a "
     "password, set QUORATE_USER and QUORATE_PASSWORD"},
    {"--help", "", "show this help"},
};

std::string get_env(const char* name) {
  const char* value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// Returns the token itself or, if the text is "@FILE", the first line of that file.
Result<std::string> read_token(const std::string& text) {
  if (!text.starts_with("@")) {
    return text;
  }
  Result<system::LineReader> lines = system::LineReader::open(text.substr(1));
  std::string line;
  const Result<bool> has_line = lines.ok() ? lines->next(line) : Result<bool>(lines.status());
  if (!has_line.ok() || line.empty()) {
    const std::string no_token_message = text.substr(1) + " holds no token";
    return Status(Code::kInvalidArgument,
                  "--token: " + (has_line.ok() ? no_token_message : has_line.status().message()));
  }
  return line;
}

Status read_tls(const Arguments& arguments, client::Options& options) {
  const std::pair<std::string_view, std::string*> files[] = {
      {"--tls-authority", &options.tls_authority},
      {"--tls-certificate", &options.tls_certificate},
      {"--tls-key", &options.tls_key}};
  for (const auto& [flag, path] : files) {
    const bool has_env_fallback = flag == "--tls-authority";
    *path =
        arguments.value(flag).value_or(has_env_fallback ? get_env("QUORATE_TLS_AUTHORITY") : "");
    Status readable;
    if (!path->empty()) {
      readable = system::check_readable(*path);
    }
    if (!readable.ok()) {
      return readable.with_message(str_format("{}: {}", flag, readable.message()));
    }
  }
  options.tls = arguments.has("--tls") || !options.tls_authority.empty();
  return Status::success();
}

std::string group_help(std::string_view group, std::string_view intro,
                       std::span<const Command> commands) {
  std::string text = str_format("{}\nUsage: quorate {} COMMAND [ARGUMENTS] [FLAGS]\n\n",
                                wrapped_paragraphs(intro), group);
  for (const Command& command : commands) {
    std::string left_column = str_format("  {} {}", command.name, command.usage);
    text += format_help_entry(std::move(left_column), command.summary, 28);
  }
  text += "\nFlags of every command:\n" + describe_flags(kCommonFlags);
  return str_format(
      "{}\n{}\n'quorate help {} COMMAND' explains a command.\n", text,
      wrapped("Exit codes: 0 success; 1 rejected or not found; 2 usage error; 3 unavailable, "
              "nothing was done; 4 outcome unknown, it may have been done."),
      group);
}

// Returns a command's name, preceded by its command group if it has one, such as "kv put".
std::string full_name(std::string_view group, const Command& command) {
  if (group.empty()) {
    return std::string(command.name);
  }
  return str_format("{} {}", group, command.name);
}

std::string command_help(std::string_view group, const Command& command) {
  std::string text = "quorate " + full_name(group, command);
  if (!command.usage.empty()) {
    text += " ";
  }
  text += str_format("{}\n\n{}", command.usage, wrapped(command.summary));
  if (!command.help.empty()) {
    text += "\n" + wrapped_paragraphs(command.help);
  }
  if (!command.flags.empty()) {
    text += "\nFlags:\n" + describe_flags(command.flags);
  }
  return str_format("{}\nFlags of every command:\n{}", text, describe_flags(kCommonFlags));
}

std::string json_of_error(const Status& status) {
  boost::json::object error = {{"code", std::string(info_of(status.code()).name)},
                               {"message", status.message()}};
  if (status.reason() != Reason::kNone) {
    error["reason"] = std::string(info_of(status.reason()).name);
  }
  return boost::json::serialize(boost::json::object{{"error", error}}) + "\n";
}

// Finds --json even in a command line that cannot be parsed.
bool asks_for_json(const std::vector<std::string>& words) {
  return std::ranges::find(words, "--json") < std::ranges::find(words, "--");
}

// Reports a usage error. With --json it is also printed as JSON to standard output, where a program
// expects all errors.
ExitCode report_usage_error(std::string_view text, std::string_view help_topic, bool json,
                            ConsoleIo& io) {
  if (json) {
    io.out(json_of_error(Status(Code::kInvalidArgument, std::string(text))));
  }
  io.error(str_format("quorate: {}\nSee: quorate {}\n", text, help_topic));
  return ExitCode::kUsage;
}

// Words that users know from 0.3.0 or from other tools, each with a command that they may mean. The
// first command that the group has is suggested. It is never run, because the guess may be wrong.
constexpr std::pair<std::string_view, std::string_view> kSuggestions[] = {
    {"rm,remove,drop", "delete-region"},
    {"rm,remove,drop,del,delete", "delete-node"},
    {"rm,remove,drop,del,revoke", "delete"},
    {"drop-index", "delete-index"},
    {"ls", "list"},
    {"ls,list,keys", "scan"},
    {"status,show", "info"},
    {"ls,list,info,show", "status"},
    {"set,change,create", "configure"},
    {"set", "put"},
    {"add,create", "add-node"},
    {"add", "create"},
    {"create", "add"},
    {"replace", "replace-node"},
    {"replication", "set-replication"},
    {"leaders", "set-leader-zones"},
    {"tests", "history"},
    {"unlock", "release"},
    {"send", "produce"},
    {"receive", "consume"}};

const Command* find_command(std::string_view name, std::span<const Command> commands) {
  const auto found = std::ranges::find(commands, name, &Command::name);
  return found == commands.end() ? nullptr : &*found;
}

// Returns a retry callback that prints, once, what the command is waiting for. It prints after
// kRetryWarningDelay, or at once if all addresses refuse the connection, because then waiting
// rarely helps.
std::function<void(const Status&, Duration)> retry_reporter(const client::Options& options,
                                                            ConsoleIo& io) {
  return [&io, has_warned = false, refused = size_t{0}, nodes = options.nodes.size(),
          timeout = options.timeout](const Status& last_error, Duration elapsed) mutable {
    if (last_error.reason() == Reason::kCannotConnect) {
      ++refused;
    }
    if (!has_warned && (elapsed >= kRetryWarningDelay || refused >= nodes)) {
      io.error(str_format("waiting for up to {}: {}\n",
                          format_duration(static_cast<uint64_t>(timeout.millis())),
                          last_error.message()));
      has_warned = true;
    }
  };
}

// Returns an error message if the command's first argument is a required name, such as KEY, and the
// user passed an empty string for it. Otherwise returns an empty string.
std::string empty_name_error(const Command& command, const std::vector<std::string>& words) {
  const std::string_view usage = command.usage;
  std::string name(usage.substr(0, usage.find_first_not_of("ABCDEFGHIJKLMNOPQRSTUVWXYZ")));
  if (name.empty() || words.empty() || !words.front().empty()) {
    return "";
  }
  for (char& letter : name) {
    letter = static_cast<char>(letter - 'A' + 'a');
  }
  const bool has_vowel = std::string_view("aeiou").contains(name.front());
  return str_format("{}{} must not be empty", has_vowel ? "an " : "a ", name);
}

ExitCode parse_and_run(std::string_view group, const Command& command,
                       const std::vector<std::string>& words, ConsoleIo& io) {
  const std::string help_topic = "help " + full_name(group, command);
  const bool json = asks_for_json(words);
  Result<Arguments> arguments = parse_arguments(words, command.flags, kCommonFlags);
  if (arguments.ok() && arguments->has("--help")) {
    io.out(command_help(group, command));
    return ExitCode::kDone;
  }
  if (!arguments.ok()) {
    return report_usage_error(arguments.status().message(), help_topic, json, io);
  }
  const std::vector<std::string>& positional = arguments->words;
  if (positional.size() < command.words_min || positional.size() > command.words_max) {
    std::string message = "an argument is missing";
    if (positional.size() >= command.words_min) {
      message = "unexpected argument: " + positional[command.words_max];
    }
    return report_usage_error(
        str_format("{}\nusage: quorate {} {}", message, full_name(group, command), command.usage),
        help_topic, json, io);
  }
  const std::string name_error = empty_name_error(command, positional);
  if (!name_error.empty()) {
    return report_usage_error(name_error, help_topic, json, io);
  }
  Result<client::Options> options = read_client_options(*arguments);
  if (!options.ok()) {
    return report_usage_error(options.status().message(), help_topic, json, io);
  }
  options->on_retry = retry_reporter(*options, io);
  CommandContext context(std::move(*arguments), *options, help_topic, io);
  if (command.verb != nullptr) {
    return run_verb(*command.verb, context);
  }
  return command.run(context);
}

// Advice for errors that new users often meet.
std::string_view hint_for(const Status& status) {
  if (status.reason() == Reason::kCannotConnect) {
    return "\nIs a node running there? 'quorate dev' starts a cluster; --node selects another "
           "address.";
  }
  if (status.reason() == Reason::kNoCredentials) {
    return "\nUse --token @FILE, or set QUORATE_TOKEN.";
  }
  // Most of the texts that are searched for below come from OpenSSL. If OpenSSL changes them, the
  // error is still shown, only without the advice.
  constexpr std::string_view kHostMismatchHint =
      "\nThe node's certificate does not name this host: create it again with "
      "'quorate certs node NUMBER --hosts HOST'.";
  constexpr std::pair<std::string_view, std::string_view> kHints[] = {
      {"not for HTTP", "\nBy default, a node serves HTTP on port 8001."},
      {"certificate has expired",
       "\nThe node needs a new certificate: run 'quorate certs' on the host with ca.key."},
      {"hostname mismatch", kHostMismatchHint},
      {"address mismatch", kHostMismatchHint},
      {"certificate verify failed",
       "\nSpecify the CA that signed the nodes' certificates: --tls-authority FILE"},
      {"wrong version number",
       "\nThis port does not use TLS: leave out --tls and --tls-authority, and unset "
       "QUORATE_TLS_AUTHORITY."},
      {"may not call open on '",
       "\nYou also need access to the lock owner's name: choose one with --owner NAME."}};
  for (const auto& [pattern, hint] : kHints) {
    if (status.message().contains(pattern)) {
      return hint;
    }
  }
  return {};
}

}  // namespace

std::string_view intended_command(std::string_view word, std::span<const Command> commands) {
  if (const Command* const command = find_command(word, commands)) {
    return command->name;
  }
  for (const auto& [words, name] : kSuggestions) {
    if (std::ranges::count(split_list(words), word) != 0 &&
        find_command(name, commands) != nullptr) {
      return name;
    }
  }
  return {};
}

Result<client::Options> read_client_options(const Arguments& arguments) {
  client::Options options;
  const std::string nodes = arguments.value("--node").value_or(get_env("QUORATE_NODES"));
  if (!nodes.empty()) {
    options.nodes = split_list(nodes);
  }
  if (const auto text = arguments.value("--timeout")) {
    const Result<Duration> timeout =
        parse_duration_flag(*text, "--timeout", {.min = Duration::millis(1)});
    RETURN_IF_ERROR(timeout);
    options.timeout = *timeout;
  }
  RETURN_IF_ERROR(read_tls(arguments, options));
  if (const Status status = client::resolve_node_urls(options); !status.ok()) {
    const std::string source = arguments.has("--node") ? "--node" : "QUORATE_NODES";
    return status.with_message(str_format("{}: {}", source, status.message()));
  }
  const Result<std::string> token =
      read_token(arguments.value("--token").value_or(get_env("QUORATE_TOKEN")));
  RETURN_IF_ERROR(token);
  options.token = *token;
  options.user = get_env("QUORATE_USER");
  options.password = get_env("QUORATE_PASSWORD");
  options.discovery = std::make_shared<client::NodeDiscovery>();
  return options;
}

ExitCode exit_code_of(Code code) {
  switch (code) {
    case Code::kOk: return ExitCode::kDone;
    case Code::kUnknownOutcome: return ExitCode::kUnknownOutcome;
    case Code::kUnavailable:
    case Code::kTimeout:
    case Code::kNotLeader:
    case Code::kResourceExhausted: return ExitCode::kUnavailable;
    default: return ExitCode::kRefused;
  }
}

bool RetryTimer::wait() const {
  std::this_thread::sleep_for(std::chrono::milliseconds(100));
  return std::chrono::steady_clock::now() < end_;
}

CommandContext::CommandContext(Arguments arguments, client::Options options, std::string help_topic,
                               ConsoleIo& io)
    : arguments_(std::move(arguments)),
      options_(options),
      client_(std::move(options)),
      help_topic_(std::move(help_topic)),
      io_(io) {}

CommandContext::~CommandContext() = default;

Result<client::HttpResponse> CommandContext::call(client::HttpRequest request) {
  request.idempotent = true;
  return client_.call(request);
}

Result<client::HttpResponse> CommandContext::write(client::HttpRequest request) {
  request.headers.emplace_back("Idempotency-Key", client::new_idempotency_key());
  request.idempotent = true;
  return client_.call(request);
}

client::HttpClient CommandContext::blocking_client(Duration wait) const {
  client::Options options = options_;
  options.timeout = wait + options.timeout;
  options.attempt_timeout = wait + options.attempt_timeout;
  options.on_retry = retry_reporter(options, io_);
  return client::HttpClient(std::move(options));
}

Status CommandContext::stream(const client::HttpRequest& request, Duration idle_timeout,
                              const client::OnChunk& on_chunk) {
  return client_.stream(request, idle_timeout, on_chunk);
}

ExitCode CommandContext::usage_error(std::string_view text) {
  return report_usage_error(text, help_topic_, json(), io_);
}

ExitCode CommandContext::fail_input(const Status& status) {
  if (status.code() == Code::kInvalidArgument) {
    return usage_error(status.message());
  }
  return fail(status);
}

void CommandContext::report_partial_progress(std::string_view verb, uint64_t count) {
  if (count > 0) {
    io_.error(str_format("{} {} before the error\n", verb, count));
  }
}

ExitCode CommandContext::fail(const Status& status) {
  if (json()) {
    io_.out(json_of_error(status));
  } else {
    io_.error(str_format("quorate: {}{}\n", status.to_string(), hint_for(status)));
  }
  return exit_code_of(status.code());
}

ExitCode run_command(std::string_view group, std::string_view intro,
                     std::span<const Command> commands, const std::vector<std::string>& words,
                     ConsoleIo& io) {
  const bool wants_help =
      !words.empty() && (words[0] == "help" || words[0] == "--help" || words[0] == "-h");
  if (words.empty() || (wants_help && words.size() == 1)) {
    (words.empty() ? io.error : io.out)(group_help(group, intro, commands));
    return words.empty() ? ExitCode::kUsage : ExitCode::kDone;
  }
  const std::string& name = words[wants_help ? 1 : 0];
  const Command* command = find_command(name, commands);
  if (command == nullptr) {
    std::vector<std::string_view> known;
    for (const Command& candidate : commands) {
      known.push_back(candidate.name);
    }
    std::string_view suggestion = intended_command(name, commands);
    if (suggestion.empty()) {
      suggestion = closest_match(name, known);
    }
    return report_usage_error(
        str_format("no such command: {} {}{}", group, name,
                   suggestion.empty() ? "" : str_format("; did you mean {}?", suggestion)),
        "help " + std::string(group), asks_for_json(words), io);
  }
  if (wants_help) {
    io.out(command_help(group, *command));
    return ExitCode::kDone;
  }
  return parse_and_run(group, *command, {words.begin() + 1, words.end()}, io);
}

ExitCode run_standalone_command(const Command& command, const std::vector<std::string>& words,
                                ConsoleIo& io) {
  const bool wants_help = !words.empty() && (words[0] == "help" || words[0] == "-h");
  if (wants_help) {
    io.out(command_help("", command));
    return ExitCode::kDone;
  }
  return parse_and_run("", command, words, io);
}

std::span<const FlagSpec> common_flags() { return kCommonFlags; }

boost::json::value parse_json(std::string_view text) {
  boost::system::error_code error;
  boost::json::value value = boost::json::parse({text.data(), text.size()}, error);
  if (error) {
    return boost::json::value();
  }
  return value;
}

ConsoleIo standard_io() {
  ConsoleIo io;
  // A failed write, for example to a full disk, ends the command, so that it does not look
  // successful.
  io.out = [](std::string_view text) {
    if (!std::cout.write(text.data(), static_cast<std::streamsize>(text.size())).flush()) {
      std::cerr << "quorate: cannot write to standard output: " << std::strerror(errno) << "\n";
      std::exit(static_cast<int>(ExitCode::kRefused));
    }
  };
  io.error = [](std::string_view text) {
    std::cerr.write(text.data(), static_cast<std::streamsize>(text.size())).flush();
  };
  io.read_input = [] {
    if (isatty(STDIN_FILENO) == 1) {  // without this hint, the command would seem to hang
      std::cerr << "reading standard input; press Ctrl-D to finish\n";
    }
    return system::read_file("-");
  };
  io.out_is_terminal = isatty(STDOUT_FILENO) == 1;
  io.out_width = [] {
    winsize size{};
    const bool has_width = ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 0;
    return has_width ? size.ws_col : SIZE_MAX;
  };
  return io;
}

}  // namespace quorate::cli
