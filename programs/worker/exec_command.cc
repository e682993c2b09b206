// SPDX-License-Identifier: Apache-2.0
// quorate exec: runs one command on a worker as if it ran locally.
//
// The command is submitted as a run with a single task. Its output is streamed directly from the
// worker. If the worker is not reachable from here, the beginning and the end of the output are
// fetched from the cluster afterwards.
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
#include "programs/runner/process_pool.h"
#include "programs/worker/commands.h"
#include "programs/worker/live_output_reader.h"
#include "programs/worker/payload.h"
#include "programs/worker/task_client.h"
#include "programs/worker/terminal.h"

namespace quorate::worker {

// The maximum size of the input that --stdin forwards. The input is sent inside the task, together
// with the command and its environment, and the size of a task is limited.
inline constexpr size_t kGivenInputMax = size_t{128} * 1024;

// Reads standard input until EOF. Fails if it is larger than kGivenInputMax.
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
    if (count > 0) {
      size += static_cast<size_t>(count);
    }
  }
  return Status(
      Code::kInvalidArgument,
      "--stdin forwards at most 128 KiB; put larger input in a file that the worker can read");
}

// Returns true if the user has piped or redirected data into this process, as in
// `date | quorate exec`, and the data is unread. The caller then warns that --stdin is missing.
// Returns false if stdin was merely inherited from the parent, as inside a `while read` loop.
bool has_unread_input() {
  struct stat own = {};
  struct stat callers = {};
  const std::string path = "/proc/" + std::to_string(getppid()) + "/fd/0";
  if (fstat(STDIN_FILENO, &own) != 0 || stat(path.c_str(), &callers) != 0 ||
      (own.st_dev == callers.st_dev && own.st_ino == callers.st_ino)) {
    return false;
  }
  int waiting = 0;
  if (S_ISREG(own.st_mode)) {
    return own.st_size > lseek(STDIN_FILENO, 0, SEEK_CUR);
  }
  return S_ISFIFO(own.st_mode) && ioctl(STDIN_FILENO, FIONREAD, &waiting) == 0 && waiting > 0;
}

namespace {

using runner::ProcessPool;
using runner::TaskUpdate;

constexpr int kTimedOut = 124;  // as in timeout(1)
constexpr int kNotRun = 125;    // the command did not run, or its outcome is unknown
constexpr int kBySignal = 128;
// The cluster keeps the record of a finished command for this long.
constexpr Duration kKeepCommand = Duration::seconds(600);
constexpr Duration kWaitForCommand = Duration::seconds(5);
constexpr Duration kOutageMax = Duration::seconds(60);  // longest cluster outage that is tolerated
// After waiting this long for a worker, the client prints what it is waiting for.
constexpr Duration kSilence = Duration::seconds(1);
constexpr Duration kShortPoll = Duration::millis(10);
// After submitting the command, the client first waits this long for it to end, ignoring other
// state changes. A short command then needs only one poll.
constexpr Duration kShort = Duration::millis(30);
// This process sends a keep-alive every kRenewCommand. If none arrives for this long, for example
// because the process was killed, the cluster cancels the command.
constexpr Duration kClusterAbsenceMax = Duration::seconds(300);
constexpr Duration kRenewCommand = Duration::seconds(60);
// Timeout for the request that cancels the command.
constexpr Duration kCancelCommandTimeout = Duration::seconds(1);

constexpr cli::FlagSpec kExecFlags[] = {
    {"--needs", "NAME=N,...", "required resources, such as cpu=2,memory=4g,gpu=1"},
    {"--pool", "POOL", "the worker pool to run in (default: 'default')"},
    {"--labels", "NAME,...", "run only on a worker with all of these labels"},
    {"--time-limit", "DURATION", "stop the command after it has run for this long"},
    {"--wait", "DURATION", "maximum time to wait for a worker (default: no limit)"},
    {"--stdin", "", "forward standard input; at most 128 KiB"},
    {"--dir", "DIRECTORY", "working directory (default: the current one)"},
    {"--env", "all|none|NAME,...", "environment variables to forward (default: all)"}};

constexpr std::string_view kExecHelp =
    R"(It runs in the same directory as here, so the worker must see the same files, for example
through a shared directory. The exit code is the command's; 124: it reached its time limit; 125: it
did not run, or its outcome is unknown. If its worker is lost, it runs again on another one.

Examples:
  quorate exec -- make check
  quorate exec --wait 1m --time-limit 10m -- make check
  date | quorate exec --stdin -- cat
  quorate exec --needs cpu=4,gpu=1 -- ./train.sh
  cmake -DCMAKE_CROSSCOMPILING_EMULATOR="quorate;exec;--" ..     # ctest -j 20 uses all workers
  ls *.wav | xargs -P 20 -I {} quorate exec -- flac {})";

struct RemoteTask {
  NewRun run;
  NewTask task;
  std::string key;
  std::optional<Duration> wait;  // maximum time to wait for a worker
};

// A thread that handles signals and sends keep-alives, without which the cluster would cancel the
// command. The first signal cancels the command; a second signal exits this process immediately.
class KeepAliveThread {
 public:
  KeepAliveThread(const client::Options& options, const NewRun& run) : run_(run) {
    sigemptyset(&awaited_);
    for (const int number : {SIGINT, SIGTERM, SIGHUP, SIGPIPE}) {
      sigaddset(&awaited_, number);
    }
    sigprocmask(SIG_BLOCK, &awaited_, nullptr);
    thread_ = std::thread([this, options] { watch(options); });
  }
  ~KeepAliveThread() {
    ends_ = true;
    // The thread sleeps in sigtimedwait(), so a signal is needed to wake it.
    pthread_kill(thread_.native_handle(), SIGPIPE);
    thread_.join();
  }
  KeepAliveThread(const KeepAliveThread&) = delete;
  KeepAliveThread& operator=(const KeepAliveThread&) = delete;

  [[nodiscard]] int signal() const { return signal_; }
  // Cancels the command because the reader of our output has closed the pipe.
  void stop_for_broken_pipe() { pthread_kill(thread_.native_handle(), SIGHUP); }

 private:
  void cancel(client::Options options) {
    options.timeout = kCancelCommandTimeout;
    const Status status = TaskClient(options).cancel(run_, "interrupted");
    if (!status.ok() && status.code() != Code::kNotFound) {
      constexpr std::string_view kWhy =
          "quorate: the cluster does not respond; it will cancel the command itself\n";
      (void)write_all(STDERR_FILENO, kWhy);
      _exit(kBySignal + signal_);
    }
  }

  void watch(const client::Options& options) {
    TaskClient calls(options);
    const Instant began = ProcessPool::now();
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
        // Keep-alive: moves the deadline of the run to kClusterAbsenceMax from now.
        (void)calls.limit(run_, ProcessPool::now() - began + kClusterAbsenceMax).ok();
      }
    }
  }

  const NewRun& run_;
  sigset_t awaited_ = {};
  std::atomic<int> signal_ = 0;
  std::atomic<bool> ends_ = false;
  std::thread thread_;
};

// Submits the command and follows it until it ends. go() returns the exit code.
class RemoteExecution {
 public:
  RemoteExecution(cli::CommandContext& session, const RemoteTask& remote)
      : session_(session),
        remote_(remote),
        calls_(session.client_options()),
        watcher_(session.client_options(), remote.run),
        live_(remote.key, true, [this](runner::StdStreamKind stream, std::string_view bytes) {
          if (!write_all(stream == runner::StdStreamKind::kOutput ? STDOUT_FILENO : STDERR_FILENO,
                         bytes)) {
            watcher_.stop_for_broken_pipe();
          }
        }) {}

  int go() {
    const Status submitted = submit();
    if (submitted.code() == Code::kUnknownOutcome) {
      (void)calls_.cancel(remote_.run, "the client received no response to its submission").ok();
      return watcher_.signal() != 0
                 ? kBySignal + watcher_.signal()
                 : fail("the outcome is unknown, so the command may still run: " +
                        submitted.message());
    }
    if (!submitted.ok()) {
      return fail(submitted.message());
    }
    // A signal arrived during the submission. The watcher's cancel request may have reached the
    // cluster before the command did, so cancel again.
    if (watcher_.signal() != 0) {
      (void)calls_.cancel(remote_.run, "interrupted").ok();
    }
    Instant heard_at = began_;
    for (uint64_t after = 0;;) {
      // This thread alternates between polling the cluster for the command's state and reading
      // output from the worker. A long poll would delay the output, so polls are short while output
      // may arrive.
      const bool is_running = newest_.state == TaskUpdate::State::kRunning;
      const bool is_reading = is_running && (attempt_ != newest_.attempt || can_read());
      const bool is_first = !std::exchange(has_asked_, true);
      const Duration pause =
          is_running ? kWaitForCommand : std::min(has_said_ ? kWaitForCommand : kSilence, left());
      const Result<RunEvents> events =
          is_first ? calls_.ends(remote_.run, after, kShort)
                   : calls_.events(remote_.run, after, is_reading ? kShortPoll : pause);
      if (!events.ok()) {
        const bool may_pass = row_of(events.status().code()).retry != RetrySafety::kNo;
        if (watcher_.signal() != 0) {
          return kBySignal + watcher_.signal();
        }
        if (!may_pass || ProcessPool::now() - heard_at > kOutageMax) {
          return fail(events.status().message());
        }
        continue;  // the command keeps running during the outage
      }
      heard_at = ProcessPool::now();
      after = events->last;
      for (size_t at = 0; at < events->tasks.size(); ++at) {
        newest_ = events->tasks[at];
        address_ = events->addresses[at];
      }
      if (newest_.state == TaskUpdate::State::kEnded || events->has_ended) {
        return end();
      }
      if (newest_.state == TaskUpdate::State::kRunning) {
        // Connect to the worker for live output only after a poll has returned no state change. A
        // short command has usually finished by then, and end() fetches any output that it wrote.
        if (events->tasks.empty()) {
          copy_output();
        }
      } else if (left() == Duration()) {
        (void)calls_.cancel(remote_.run, "timed out waiting for a worker").ok();
        const Result<runner::TaskUpdate> last = calls_.details(remote_.run, 1);
        return fail(
            last.ok() && !last->worker.empty()
                ? last->worker +
                      " started the command too late. It was cancelled, but may have partly run"
                : "no worker became available in time; see 'quorate workers ls'");
      } else if (ProcessPool::now() - began_ >= kSilence && !std::exchange(has_said_, true)) {
        say_what_is_missing();
      }
    }
  }

 private:
  using ReadStatus = LiveOutputReader::ReadStatus;

  // Submits the command, and retries if the outcome is unknown. A retry cannot run the command
  // twice: it is always submitted as task 1 of the same run, so the cluster ignores a duplicate.
  [[nodiscard]] Status submit() {
    for (;;) {
      Status status = calls_.submit(remote_.run, 1, {remote_.task}, true);
      if (status.code() != Code::kUnknownOutcome || watcher_.signal() != 0 ||
          ProcessPool::now() - began_ > kOutageMax) {
        return status;
      }
    }
  }

  void say(const std::string& text) { session_.io().error("quorate: " + text + "\n"); }

  int fail(const std::string& text) {
    say(text);
    return kNotRun;
  }

  // Returns how much of the --wait timeout remains. Without --wait, or once a worker has started
  // the command, there is no timeout, and the function returns a large constant.
  [[nodiscard]] Duration left() const {
    if (remote_.wait && newest_.attempt.empty()) {
      return std::max(Duration(), began_ + *remote_.wait - ProcessPool::now());
    }
    return kClusterAbsenceMax;
  }

  void say_what_is_missing() {
    const Result<std::vector<runner::WorkerState>> workers = calls_.workers(remote_.run.pool);
    const std::string pool = "the pool " + remote_.run.pool;
    if (workers.ok() && workers->empty()) {
      say("waiting: " + pool + " has no worker; 'quorate worker' starts one");
    } else {
      say("waiting for a worker in " + pool +
          " with enough free resources; see 'quorate workers ls'");
    }
  }

  [[nodiscard]] bool can_read() const {
    return read_ != ReadStatus::kWhole && read_ != ReadStatus::kUnreachable;
  }

  void copy_output() {
    if (attempt_ != newest_.attempt) {
      if (!attempt_.empty()) {
        say("the worker was lost; the command runs again on " + newest_.worker);
      }
      attempt_ = newest_.attempt;
      read_ = address_.empty() ? ReadStatus::kUnreachable : ReadStatus::kNotThere;
    }
    if (can_read()) {
      read_ = live_.read(address_, attempt_);
    }
  }

  // Prints the output that the worker did not deliver, using the cluster's copy. That copy lacks
  // the middle of a long output and does not distinguish stdout from stderr.
  void print_rest() {
    const uint64_t shown = live_.size(newest_.attempt);
    if (shown >= newest_.output_size) {
      return;
    }
    const Result<runner::TaskUpdate> details = calls_.details(remote_.run, 1);
    const RemainingOutput rest =
        rest_of_output(details.ok() && details->report ? details->report->output : std::string(),
                       newest_.output_size, shown);
    (void)write_all(STDOUT_FILENO, rest.text);
    if (rest.missing > 0 || !details.ok()) {
      say((details.ok() ? std::to_string(rest.missing) + " bytes" : std::string("The last bytes")) +
          " of the output are missing: " + newest_.worker + " did not deliver them");
    }
  }

  int end() {
    // Fetch any output that was not streamed yet: the command may have ended before we saw it run.
    if (newest_.output_size > 0) {
      uint64_t shown = 0;
      // The worker disconnects us if we read too slowly, for example because our stdout is a pager.
      // The worker still has the output, so keep reconnecting as long as we receive more of it.
      do {
        shown = live_.size(newest_.attempt);
        copy_output();
      } while (read_ == ReadStatus::kSilent && live_.size(newest_.attempt) > shown);
      print_rest();
    }
    if (!newest_.report) {
      if (watcher_.signal() == 0) {
        return fail("the command was cancelled");
      }
      return kBySignal + watcher_.signal();
    }
    if (has_unread_input()) {
      say("standard input was not forwarded to the command; use --stdin to forward it");
    }
    const runner::AttemptReport& report = *newest_.report;
    std::string where;
    if (!newest_.worker.empty()) {
      where = " (on " + newest_.worker + ")";
    }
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
      if (has_failed && report.code == 0) {
        return kNotRun;
      }
      return static_cast<int>(report.code);
    }
    return static_cast<int>(report.code);
  }

  cli::CommandContext& session_;
  const RemoteTask& remote_;
  TaskClient calls_;
  const Instant began_ = ProcessPool::now();
  KeepAliveThread watcher_;
  LiveOutputReader live_;
  TaskUpdate newest_;
  std::string address_;                      // address of the task's worker
  std::string attempt_;                      // the attempt whose output is being read
  ReadStatus read_ = ReadStatus::kNotThere;  // result of the last read
  bool has_asked_ = false;
  bool has_said_ = false;
};

Result<RemoteTask> remote_of(const cli::Arguments& arguments) {
  RemoteTask remote;
  const Result<ResourceAmounts> needs =
      read_amounts(arguments.value("--needs").value_or(""), "--needs");
  RETURN_IF_ERROR(needs);
  remote.key = client::new_idempotency_key();
  remote.run.name = "exec-" + remote.key.substr(0, 16);
  remote.run.pool = arguments.value("--pool").value_or("default");
  remote.run.keep = kKeepCommand;
  remote.run.time_limit = kClusterAbsenceMax;
  RunPayload shared;
  std::error_code error;
  const std::string here = std::filesystem::current_path(error).string();
  shared.folder =
      std::filesystem::weakly_canonical(arguments.value("--dir").value_or(here), error).string();
  shared.environment = environment_to_send(arguments.value("--env").value_or("all"));
  shared.key = remote.key;
  TaskPayload payload;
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
    const Result<Duration> limit = cli::parse_span(*text, "--time-limit", kTaskSpan);
    RETURN_IF_ERROR(limit);
    remote.task.time_limit = *limit;
  }
  if (const auto text = arguments.value("--wait")) {
    const Result<Duration> wait = cli::parse_span(*text, "--wait");
    RETURN_IF_ERROR(wait);
    remote.wait = *wait;
  }
  return remote;
}

cli::ExitCode run_exec(cli::CommandContext& session) {
  const Result<RemoteTask> remote = remote_of(session.arguments());
  if (!remote.ok()) {
    (void)session.usage_error(remote.status().message());
    return static_cast<cli::ExitCode>(kNotRun);
  }
  return static_cast<cli::ExitCode>(RemoteExecution(session, *remote).go());
}

}  // namespace

}  // namespace quorate::worker

namespace quorate::cli {

std::span<const FlagSpec> exec_flags() { return worker::kExecFlags; }

ExitCode exec_main(const std::vector<std::string>& words, ConsoleIo& io) {
  static constexpr Command kCommand = {"exec",
                                       "[FLAGS] -- COMMAND...",
                                       "Run a command on some worker of a cluster.",
                                       worker::kExecHelp,
                                       worker::kExecFlags,
                                       1,
                                       SIZE_MAX,
                                       worker::run_exec};
  const ExitCode exit = run_single(kCommand, words, io);
  return exit;
}

}  // namespace quorate::cli
