// SPDX-License-Identifier: Apache-2.0
// quorate exec: one command on some worker, as if it ran here.
//
// The command is a run of its own with one task. Its output comes directly from the worker while it
// runs. If the worker cannot be reached from here, the beginning and the end of the output come
// from the cluster afterwards.
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <filesystem>
#include <string>
#include <thread>

#include "base/status.h"
#include "base/text.h"
#include "programs/runner/machine.h"
#include "programs/worker/calls.h"
#include "programs/worker/commands.h"
#include "programs/worker/live_output.h"
#include "programs/worker/payload.h"
#include "programs/worker/terminal.h"

namespace quorate::cli {

// The standard input of `quorate exec`, which travels to the worker with the command.

// The command, its variables and this must fit into one task.
inline constexpr size_t kGivenInputMax = size_t{128} * 1024;

// Reads standard input to its end. Refuses more than kGivenInputMax bytes.
[[nodiscard]] Result<std::string> read_given_input();

// True if the caller has given this process an input that nobody has read: `date | quorate exec`.
// An input that the calling process uses too, such as a list that a shell reads in a loop, was not
// given to this one.
[[nodiscard]] bool has_unread_input();

Result<std::string> read_given_input() {
  std::string input(kGivenInputMax + 1, '\0');
  size_t size = 0;
  while (size < input.size()) {
    const ssize_t count = read(STDIN_FILENO, input.data() + size, input.size() - size);
    if (count == 0) {
      input.resize(size);
      return input;
    }
    if (count < 0 && errno != EINTR) {
      return Status(Code::kInvalidArgument,
                    std::string("cannot read standard input: ") + std::strerror(errno));
    }
    size += count > 0 ? static_cast<size_t>(count) : 0;
  }
  return Status(Code::kInvalidArgument,
                "--stdin passes at most 128 KiB: put the input into a file that the worker sees");
}

bool has_unread_input() {
  struct stat own = {};
  struct stat callers = {};
  const std::string path = "/proc/" + std::to_string(getppid()) + "/fd/0";
  if (fstat(STDIN_FILENO, &own) != 0 || stat(path.c_str(), &callers) != 0 ||
      (own.st_dev == callers.st_dev && own.st_ino == callers.st_ino)) {
    return false;
  }
  int waiting = 0;
  return S_ISREG(own.st_mode)
             ? own.st_size > lseek(STDIN_FILENO, 0, SEEK_CUR)
             : S_ISFIFO(own.st_mode) && ioctl(STDIN_FILENO, FIONREAD, &waiting) == 0 && waiting > 0;
}

namespace {

using runner::Machine;
using runner::TaskUpdate;

constexpr int kTimedOut = 124;  // as timeout(1) says it
constexpr int kNotRun = 125;    // the command did not run, or nobody knows how it ended
constexpr int kBySignal = 128;
constexpr Duration kKeepCommand = Duration::seconds(600);  // the run, after its end
constexpr Duration kWaitForCommand = Duration::seconds(5);
constexpr Duration kOutageMax = Duration::seconds(60);  // of the cluster
// After this time without a worker, the command says what it waits for.
constexpr Duration kSilence = Duration::seconds(1);
constexpr Duration kShortPoll = Duration::millis(10);
// A command that ends so soon needs no news but that of its end.
constexpr Duration kShort = Duration::millis(30);
// The cluster cancels the command if its client has been gone for so long.
constexpr Duration kClusterAbsenceMax = Duration::seconds(300);
constexpr Duration kRenewCommand = Duration::seconds(60);
// A cluster that does not respond for so long is not told that the command is cancelled.
constexpr Duration kCancelCommandTimeout = Duration::seconds(1);

constexpr Flag kExecFlags[] = {
    {"--needs", "NAME=N,...", "what the command needs, such as cpu=2,memory=4g,gpu=1"},
    {"--pool", "POOL", "whose workers may run it (default)"},
    {"--labels", "NAME,...", "only a worker that has all of these"},
    {"--time-limit", "DURATION", "end it so long after it has begun on a worker"},
    {"--wait", "DURATION", "wait at most so long for a worker (without a limit)"},
    {"--stdin", "", "pass the standard input, up to its end; at most 128 KiB"},
    {"--dir", "DIRECTORY", "where it runs (here)"},
    {"--env", "all|none|NAME,...", "which variables of this environment it gets (all)"}};

constexpr std::string_view kExecHelp =
    R"(It runs in the same directory as here, so the worker must see the same files, for example
through a shared directory. The exit code is that of the command; 124: it reached its time limit;
125: it did not run, or nobody knows. If its worker is lost, it runs again on another one.

Examples:
  quorate exec -- make check
  quorate exec --wait 1m --time-limit 10m -- make check
  date | quorate exec --stdin -- cat
  quorate exec --needs cpu=4,gpu=1 -- ./train.sh
  cmake -DCMAKE_CROSSCOMPILING_EMULATOR="quorate;exec;--" ..     # ctest -j 20 uses all workers
  ls *.wav | xargs -P 20 -I {} quorate exec -- flac {})";

struct Remote {
  tasks::NewRun run;
  tasks::NewTask task;
  std::string key;
  std::optional<Duration> wait;  // for a worker
};

// Waits for signals beside the conversation about the command. The first one cancels the command;
// the second one ends this process at once.
class Watcher {
 public:
  Watcher(const client::Options& options, const tasks::NewRun& run) : run_(run) {
    sigemptyset(&awaited_);
    for (const int number : {SIGINT, SIGTERM, SIGHUP, SIGPIPE}) {
      sigaddset(&awaited_, number);
    }
    sigprocmask(SIG_BLOCK, &awaited_, nullptr);
    thread_ = std::thread([this, options] { watch(options); });
  }
  ~Watcher() {
    ends_ = true;
    // It sleeps in sigtimedwait(); a signal of our own wakes it.
    pthread_kill(thread_.native_handle(), SIGPIPE);
    thread_.join();
  }
  Watcher(const Watcher&) = delete;
  Watcher& operator=(const Watcher&) = delete;

  [[nodiscard]] int signal() const { return signal_; }
  // The reader of the output has gone.
  void stop_for_broken_pipe() { pthread_kill(thread_.native_handle(), SIGHUP); }

 private:
  void cancel(client::Options options) {
    options.timeout = kCancelCommandTimeout;
    const Status status = tasks::Calls(options).cancel(run_, "interrupted");
    if (!status.ok() && status.code() != Code::kNotFound) {
      constexpr std::string_view kWhy =
          "quorate: the cluster does not respond; it will cancel the command itself\n";
      (void)write_all(STDERR_FILENO, kWhy);
      _exit(kBySignal + signal_);
    }
  }

  void watch(const client::Options& options) {
    tasks::Calls calls(options);
    const Instant began = Machine::now();
    const timespec pause = {kRenewCommand.millis() / 1'000, 0};
    while (!ends_) {
      const int number = sigtimedwait(&awaited_, nullptr, &pause);
      if (ends_) {
        return;
      }
      if (number > 0 && signal_ != 0) {
        _exit(kBySignal + number);
      }
      if (number > 0) {
        signal_ = number;
        cancel(options);
      } else if (run_.time_limit != Duration()) {
        (void)calls.limit(run_, Machine::now() - began + kClusterAbsenceMax).ok();
      }
    }
  }

  const tasks::NewRun& run_;
  sigset_t awaited_ = {};
  std::atomic<int> signal_ = 0;
  std::atomic<bool> ends_ = false;
  std::thread thread_;
};

class Conversation {
 public:
  Conversation(Session& session, const Remote& remote)
      : session_(session),
        remote_(remote),
        calls_(session.client_options()),
        watcher_(session.client_options(), remote.run),
        live_(remote.key, true, [this](runner::Stream stream, std::string_view bytes) {
          if (!write_all(stream == runner::Stream::kOutput ? STDOUT_FILENO : STDERR_FILENO,
                         bytes)) {
            watcher_.stop_for_broken_pipe();
          }
        }) {}

  int go() {
    const Status submitted = submit();
    if (submitted.code() == Code::kUnknownOutcome) {
      (void)calls_.cancel(remote_.run, "its client had no response").ok();
      return watcher_.signal() != 0
                 ? kBySignal + watcher_.signal()
                 : fail("the command may run all the same: " + submitted.message());
    }
    if (!submitted.ok()) {
      return fail(submitted.message());
    }
    if (watcher_.signal() != 0) {  // it came before there was a run
      (void)calls_.cancel(remote_.run, "interrupted").ok();
    }
    Instant heard_at = began_;
    for (uint64_t after = 0;;) {
      // While there is output to read, the cluster is only asked whether the command still runs.
      const bool is_running = newest_.state == TaskUpdate::State::kRunning;
      const bool is_reading = is_running && (attempt_ != newest_.attempt || can_read());
      const bool is_first = !std::exchange(has_asked_, true);
      const Duration pause =
          is_running ? kWaitForCommand : std::min(has_said_ ? kWaitForCommand : kSilence, left());
      const Result<tasks::RunEvents> events =
          is_first ? calls_.ends(remote_.run, after, kShort)
                   : calls_.events(remote_.run, after, is_reading ? kShortPoll : pause);
      if (!events.ok()) {
        const bool may_pass = row_of(events.status().code()).retry != Retry::kNo;
        if (watcher_.signal() != 0) {
          return kBySignal + watcher_.signal();
        }
        if (!may_pass || Machine::now() - heard_at > kOutageMax) {
          return fail(events.status().message());
        }
        continue;  // the command goes on meanwhile
      }
      heard_at = Machine::now();
      after = events->last;
      for (size_t at = 0; at < events->tasks.size(); ++at) {
        newest_ = events->tasks[at];
        address_ = events->addresses[at];
      }
      if (newest_.state == TaskUpdate::State::kEnded || events->has_ended) {
        return end();
      }
      if (newest_.state == TaskUpdate::State::kRunning) {
        // A command that has just begun may end before a connection to its worker is worth it.
        if (events->tasks.empty()) {
          copy_output();
        }
      } else if (left() == Duration()) {
        (void)calls_.cancel(remote_.run, "no worker in time").ok();
        const Result<runner::TaskUpdate> last = calls_.details(remote_.run, 1);
        return fail(
            last.ok() && !last->worker.empty()
                ? last->worker +
                      " began the command too late. It was cancelled, but may have done a part"
                : "no worker could run it in time; 'quorate workers ls' shows them");
      } else if (Machine::now() - began_ >= kSilence && !std::exchange(has_said_, true)) {
        say_what_is_missing();
      }
    }
  }

 private:
  using Read = tasks::LiveOutput::Read;

  // A node may have the command although its response did not come. The task has its place in the
  // run, so it counts once.
  [[nodiscard]] Status submit() {
    for (;;) {
      Status status = calls_.submit(remote_.run, 1, {remote_.task}, true);
      if (status.code() != Code::kUnknownOutcome || watcher_.signal() != 0 ||
          Machine::now() - began_ > kOutageMax) {
        return status;
      }
    }
  }

  void say(const std::string& text) { session_.io().error("quorate: " + text + "\n"); }

  int fail(const std::string& text) {
    say(text);
    return kNotRun;
  }

  // How long the command may still wait for its first worker.
  [[nodiscard]] Duration left() const {
    return remote_.wait && newest_.attempt.empty()
               ? std::max(Duration(), began_ + *remote_.wait - Machine::now())
               : kClusterAbsenceMax;
  }

  void say_what_is_missing() {
    const Result<std::vector<runner::WorkerState>> workers = calls_.workers(remote_.run.pool);
    const std::string pool = "the pool " + remote_.run.pool;
    say(workers.ok() && workers->empty()
            ? "waiting: " + pool + " has no worker; 'quorate worker' starts one"
            : "waiting for a worker of " + pool + " with room for it; see 'quorate workers ls'");
  }

  [[nodiscard]] bool can_read() const {
    return read_ != Read::kWhole && read_ != Read::kUnreachable;
  }

  void copy_output() {
    if (attempt_ != newest_.attempt) {
      if (!attempt_.empty()) {
        say("the worker was lost; the command runs again on " + newest_.worker);
      }
      attempt_ = newest_.attempt;
      read_ = address_.empty() ? Read::kUnreachable : Read::kNotThere;
    }
    if (can_read()) {
      read_ = live_.read(address_, attempt_);
    }
  }

  // The cluster has what the worker did not deliver, except for the middle of long outputs. It does
  // not know which bytes are of the standard error.
  void print_rest() {
    const uint64_t shown = live_.size(newest_.attempt);
    if (shown >= newest_.output_size) {
      return;
    }
    const Result<runner::TaskUpdate> details = calls_.details(remote_.run, 1);
    const tasks::Rest rest = tasks::rest_of_output(
        details.ok() && details->report ? details->report->output : std::string(),
        newest_.output_size, shown);
    (void)write_all(STDOUT_FILENO, rest.text);
    if (rest.missing > 0 || !details.ok()) {
      say((details.ok() ? std::to_string(rest.missing) + " bytes" : std::string("The last bytes")) +
          " of the output are missing: " + newest_.worker + " did not deliver them");
    }
  }

  int end() {
    if (newest_.output_size > 0) {  // it may have ended before we saw it run
      uint64_t shown = 0;
      do {  // the worker hangs up if a pager reads nothing for long, but it still has the rest
        shown = live_.size(newest_.attempt);
        copy_output();
      } while (read_ == Read::kSilent && live_.size(newest_.attempt) > shown);
      print_rest();
    }
    if (!newest_.report) {
      return watcher_.signal() != 0 ? kBySignal + watcher_.signal()
                                    : fail("the command was cancelled");
    }
    if (has_unread_input()) {
      say("the command did not get the standard input; --stdin passes it");
    }
    const runner::Report& report = *newest_.report;
    const std::string where = newest_.worker.empty() ? "" : " (on " + newest_.worker + ")";
    switch (report.outcome) {
      case runner::Outcome::kTimedOut: say(report.message + where); return kTimedOut;
      case runner::Outcome::kLost: return fail(report.message + where);
      default: break;
    }
    if (report.message.starts_with(runner::kCannotRun) || report.code == 0) {
      const bool has_failed = is_failure(report.outcome);
      if (has_failed) {
        say(report.message + where);
      }
      return has_failed && report.code == 0 ? kNotRun : static_cast<int>(report.code);
    }
    return static_cast<int>(report.code);
  }

  Session& session_;
  const Remote& remote_;
  tasks::Calls calls_;
  const Instant began_ = Machine::now();
  Watcher watcher_;
  tasks::LiveOutput live_;
  TaskUpdate newest_;
  std::string address_;          // of its worker
  std::string attempt_;          // whose output was read
  Read read_ = Read::kNotThere;  // how far its output was read
  bool has_asked_ = false;
  bool has_said_ = false;
};

Result<Remote> remote_of(const Arguments& arguments) {
  Remote remote;
  const Result<Amounts> needs = read_amounts(arguments.value("--needs").value_or(""), "--needs");
  RETURN_IF_ERROR(needs);
  remote.key = client::new_idempotency_key();
  remote.run.name = "exec-" + remote.key.substr(0, 16);
  remote.run.pool = arguments.value("--pool").value_or("default");
  remote.run.keep = kKeepCommand;
  remote.run.time_limit = kClusterAbsenceMax;
  tasks::Shared shared;
  std::error_code error;
  const std::string here = std::filesystem::current_path(error).string();
  shared.folder =
      std::filesystem::weakly_canonical(arguments.value("--dir").value_or(here), error).string();
  shared.environment = tasks::environment_to_send(arguments.value("--env").value_or("all"));
  shared.key = remote.key;
  tasks::Payload payload;
  payload.command.words = arguments.words;
  payload.separates_errors = true;
  for (const std::string& word : payload.command.words) {
    if (!is_utf8(word)) {
      return Status(Code::kInvalidArgument, "the command must be valid UTF-8");
    }
  }
  if (arguments.has("--stdin")) {
    Result<std::string> input = read_given_input();
    RETURN_IF_ERROR(input);
    payload.command.input = std::move(*input);
  }
  remote.run.shared = to_json(shared);
  remote.task.name = payload.command.words.front();
  remote.task.payload = to_json(payload);
  remote.task.cpu = needs->cpu;
  remote.task.memory = needs->memory;
  remote.task.slots = needs->slots;
  remote.task.labels = read_names(arguments.value("--labels").value_or(""));
  if (const auto text = arguments.value("--time-limit")) {
    const Result<Duration> limit = parse_span(*text, "--time-limit", kTaskSpan);
    RETURN_IF_ERROR(limit);
    remote.task.time_limit = *limit;
  }
  if (const auto text = arguments.value("--wait")) {
    const Result<Duration> wait = parse_span(*text, "--wait");
    RETURN_IF_ERROR(wait);
    remote.wait = *wait;
  }
  return remote;
}

Exit run_exec(Session& session) {
  const Result<Remote> remote = remote_of(session.arguments());
  if (!remote.ok()) {
    (void)session.usage_error(remote.status().message());
    return static_cast<Exit>(kNotRun);
  }
  return static_cast<Exit>(Conversation(session, *remote).go());
}

}  // namespace

std::span<const Flag> exec_flags() { return kExecFlags; }

Exit exec_main(const std::vector<std::string>& words, Io& io) {
  static constexpr Command kCommand = {"exec",
                                       "[FLAGS] -- COMMAND...",
                                       "Run a command on some worker of a cluster.",
                                       kExecHelp,
                                       kExecFlags,
                                       1,
                                       SIZE_MAX,
                                       run_exec};
  const Exit exit = run_single(kCommand, words, io);
  return exit;
}

}  // namespace quorate::cli
