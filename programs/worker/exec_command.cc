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

#include "base/format.h"
#include "base/status.h"
#include "base/text.h"
#include "programs/runner/process_pool.h"
#include "programs/system/descriptor.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"
#include "programs/worker/commands.h"
#include "programs/worker/live_output_reader.h"
#include "programs/worker/payload.h"
#include "programs/worker/task_client.h"
#include "programs/worker/terminal.h"

namespace quorate::worker {

// The maximum size of the input that --stdin forwards. The input is sent inside the task, together
// with the command and its environment, and the size of a task is limited.
inline constexpr size_t kStdinBytesMax = size_t{128} * 1024;

// Reads standard input until EOF. Fails if it is larger than kStdinBytesMax.
Result<std::string> read_stdin() {
  std::string input(kStdinBytesMax + 1, '\0');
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
bool has_unread_stdin() {
  struct stat stdin_stat = {};
  struct stat parent_stdin_stat = {};
  const std::string path = str_format("/proc/{}/fd/0", getppid());
  if (fstat(STDIN_FILENO, &stdin_stat) != 0 || stat(path.c_str(), &parent_stdin_stat) != 0 ||
      (stdin_stat.st_dev == parent_stdin_stat.st_dev &&
       stdin_stat.st_ino == parent_stdin_stat.st_ino)) {
    return false;
  }
  int pending_bytes = 0;
  if (S_ISREG(stdin_stat.st_mode)) {
    return stdin_stat.st_size > lseek(STDIN_FILENO, 0, SEEK_CUR);
  }
  return S_ISFIFO(stdin_stat.st_mode) && ioctl(STDIN_FILENO, FIONREAD, &pending_bytes) == 0 &&
         pending_bytes > 0;
}

namespace {

using runner::ProcessPool;
using runner::TaskUpdate;

constexpr int kExitTimedOut = 124;  // as in timeout(1)
constexpr int kExitNotRun = 125;    // the command did not run, or its outcome is unknown
// The cluster keeps the record of a finished command for this long.
constexpr Duration kCommandRetention = Duration::seconds(600);
constexpr Duration kCommandPollTimeout = Duration::seconds(5);
constexpr Duration kOutageMax = Duration::seconds(60);  // longest cluster outage that is tolerated
// After waiting this long for a worker, the client prints what it is waiting for.
constexpr Duration kWaitMessageDelay = Duration::seconds(1);
constexpr Duration kShortPollTimeout = Duration::millis(10);
// After submitting the command, the client first waits this long for it to end, ignoring other
// state changes. A short command then needs only one poll.
constexpr Duration kFirstPollTimeout = Duration::millis(30);
// This process sends a keep-alive every kCommandKeepAliveInterval. If none arrives for this long,
// for example because the process was killed, the cluster cancels the command.
constexpr Duration kCommandKeepAliveTimeout = Duration::seconds(300);
constexpr Duration kCommandKeepAliveInterval = Duration::seconds(60);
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
  std::string secret_key;
  std::optional<Duration> wait_timeout;  // maximum time to wait for a worker
};

// A thread that handles signals and sends keep-alives, without which the cluster would cancel the
// command. The first signal cancels the command; a second signal exits this process immediately.
class KeepAliveThread {
 public:
  KeepAliveThread(const client::Options& options, const NewRun& run)
      : run_(run), thread_([this, options] { watch(options); }) {}
  ~KeepAliveThread() {
    is_stopping_ = true;
    signals_.interrupt_wait();
    thread_.join();
  }
  KeepAliveThread(const KeepAliveThread&) = delete;
  KeepAliveThread& operator=(const KeepAliveThread&) = delete;

  [[nodiscard]] int signal() const { return signal_; }
  // Cancels the command because the reader of our output has closed the pipe.
  void stop_for_broken_pipe() {
    has_broken_pipe_ = true;
    signals_.interrupt_wait();
  }

 private:
  void cancel(client::Options options) {
    options.timeout = kCancelCommandTimeout;
    const Status status = TaskClient(options).cancel(run_, "interrupted");
    if (!status.ok() && status.code() != Code::kNotFound) {
      constexpr std::string_view kCancelFailedMessage =
          "quorate: the cluster does not respond; it will cancel the command itself\n";
      (void)system::write_all(STDERR_FILENO, kCancelFailedMessage);
      _exit(system::kExitBySignal + signal_);
    }
  }

  void watch(const client::Options& options) {
    TaskClient client(options);
    const Instant started_at = ProcessPool::now();
    while (!is_stopping_) {
      int number =
          signals_.wait(kCommandKeepAliveInterval).value_or(system::ReceivedSignal()).number;
      if (has_broken_pipe_.exchange(false)) {
        number = SIGHUP;
      }
      if (is_stopping_) {
        return;
      }
      if (number > 0 && signal_ != 0) {
        _exit(system::kExitBySignal + number);
      }
      if (number > 0) {
        signal_ = number;
        cancel(options);
      } else if (run_.time_limit != Duration()) {
        // Keep-alive: moves the deadline of the run to kCommandKeepAliveTimeout from now.
        (void)client
            .set_time_limit(run_, ProcessPool::now() - started_at + kCommandKeepAliveTimeout)
            .ok();
      }
    }
  }

  const NewRun& run_;
  const system::StopSignal signals_;
  std::atomic<int> signal_ = 0;
  std::atomic<bool> has_broken_pipe_ = false;
  std::atomic<bool> is_stopping_ = false;
  std::thread thread_;
};

// Submits the command and follows it until it ends. run() returns the exit code.
class RemoteExecution {
 public:
  RemoteExecution(cli::CommandContext& context, const RemoteTask& remote)
      : context_(context),
        remote_(remote),
        client_(context.client_options()),
        keep_alive_(context.client_options(), remote.run),
        live_output_(
            remote.secret_key, true, [this](runner::StdStreamKind stream, std::string_view bytes) {
              if (!system::write_all(
                      stream == runner::StdStreamKind::kStdout ? STDOUT_FILENO : STDERR_FILENO,
                      bytes)) {
                keep_alive_.stop_for_broken_pipe();
              }
            }) {}

  int run() {
    const Status submitted = submit();
    if (submitted.code() == Code::kUnknownOutcome) {
      (void)client_.cancel(remote_.run, "the client received no response to its submission").ok();
      if (keep_alive_.signal() != 0) {
        return system::kExitBySignal + keep_alive_.signal();
      }
      return fail("the outcome is unknown, so the command may still run: " + submitted.message());
    }
    if (!submitted.ok()) {
      return fail(submitted.message());
    }
    // A signal arrived during the submission. The watcher's cancel request may have reached the
    // cluster before the command did, so cancel again.
    if (keep_alive_.signal() != 0) {
      (void)client_.cancel(remote_.run, "interrupted").ok();
    }
    return poll_until_ended();
  }

 private:
  using ReadStatus = LiveOutputReader::ReadStatus;

  int poll_until_ended() {
    Instant last_response_at = started_at_;
    for (uint64_t cursor = 0;;) {
      // This thread alternates between polling the cluster for the command's state and reading
      // output from the worker. A long poll would delay the output, so polls are short while output
      // may arrive.
      const bool is_running = latest_update_.state == TaskUpdate::State::kRunning;
      const bool is_reading = is_running && (attempt_ != latest_update_.attempt_id || can_read());
      const bool is_first_poll = !std::exchange(has_polled_, true);
      const Duration poll_timeout =
          is_running ? kCommandPollTimeout
                     : std::min(has_explained_wait_ ? kCommandPollTimeout : kWaitMessageDelay,
                                remaining_wait());
      const Result<RunEvents> events =
          is_first_poll
              ? client_.ended_task_events(remote_.run, cursor, kFirstPollTimeout)
              : client_.events(remote_.run, cursor, is_reading ? kShortPollTimeout : poll_timeout);
      if (!events.ok()) {
        const bool is_transient = info_of(events.status().code()).retry != RetrySafety::kNo;
        if (keep_alive_.signal() != 0) {
          return system::kExitBySignal + keep_alive_.signal();
        }
        if (!is_transient || ProcessPool::now() - last_response_at > kOutageMax) {
          return fail(events.status().message());
        }
        continue;  // the command keeps running during the outage
      }
      last_response_at = ProcessPool::now();
      cursor = events->cursor;
      for (size_t at = 0; at < events->tasks.size(); ++at) {
        latest_update_ = events->tasks[at];
        worker_address_ = events->addresses[at];
      }
      if (latest_update_.state == TaskUpdate::State::kEnded || events->has_ended) {
        return finish();
      }
      if (latest_update_.state == TaskUpdate::State::kRunning) {
        // Connect to the worker for live output only after a poll has returned no state change. A
        // short command has usually finished by then, and finish() fetches any output that it
        // wrote.
        if (events->tasks.empty()) {
          copy_output();
        }
      } else if (remaining_wait() == Duration()) {
        (void)client_.cancel(remote_.run, "timed out waiting for a worker").ok();
        const Result<runner::TaskUpdate> task_details = client_.task_details(remote_.run, 1);
        return fail(
            task_details.ok() && !task_details->worker.empty()
                ? task_details->worker +
                      " started the command too late. It was cancelled, but may have partly run"
                : "no worker became available in time; see 'quorate workers list'");
      } else if (ProcessPool::now() - started_at_ >= kWaitMessageDelay &&
                 !std::exchange(has_explained_wait_, true)) {
        explain_wait();
      }
    }
  }

  // Submits the command, and retries if the outcome is unknown. A retry cannot run the command
  // twice: it is always submitted as task 1 of the same run, so the cluster ignores a duplicate.
  [[nodiscard]] Status submit() {
    for (;;) {
      Status status = client_.submit(remote_.run, 1, {remote_.task}, true);
      if (status.code() != Code::kUnknownOutcome || keep_alive_.signal() != 0 ||
          ProcessPool::now() - started_at_ > kOutageMax) {
        return status;
      }
    }
  }

  void print_message(const std::string& text) {
    context_.io().error(str_format("quorate: {}\n", text));
  }

  int fail(const std::string& text) {
    print_message(text);
    return kExitNotRun;
  }

  // Returns how much of the --wait timeout remains. Without --wait, or once a worker has started
  // the command, there is no timeout, and the function returns a large constant.
  [[nodiscard]] Duration remaining_wait() const {
    if (remote_.wait_timeout && latest_update_.attempt_id.empty()) {
      return std::max(Duration(), started_at_ + *remote_.wait_timeout - ProcessPool::now());
    }
    return kCommandKeepAliveTimeout;
  }

  void explain_wait() {
    const Result<std::vector<runner::WorkerState>> workers = client_.workers(remote_.run.pool);
    const std::string pool = "the pool " + remote_.run.pool;
    if (workers.ok() && workers->empty()) {
      print_message(str_format("waiting: {} has no worker; 'quorate worker' starts one", pool));
    } else {
      print_message(str_format(
          "waiting for a worker in {} with enough free resources; see 'quorate workers list'",
          pool));
    }
  }

  [[nodiscard]] bool can_read() const {
    return read_status_ != ReadStatus::kComplete && read_status_ != ReadStatus::kUnreachable;
  }

  void copy_output() {
    if (attempt_ != latest_update_.attempt_id) {
      if (!attempt_.empty()) {
        print_message("the worker was lost; the command runs again on " + latest_update_.worker);
      }
      attempt_ = latest_update_.attempt_id;
      read_status_ = worker_address_.empty() ? ReadStatus::kUnreachable : ReadStatus::kNoOutput;
    }
    if (can_read()) {
      read_status_ = live_output_.read(worker_address_, attempt_);
    }
  }

  // Prints the output that the worker did not deliver, using the cluster's copy. That copy lacks
  // the middle of a long output and does not distinguish stdout from stderr.
  void print_remaining_output() {
    const uint64_t printed_bytes = live_output_.delivered_bytes(latest_update_.attempt_id);
    if (printed_bytes >= latest_update_.output_size) {
      return;
    }
    const Result<runner::TaskUpdate> details = client_.task_details(remote_.run, 1);
    const RemainingOutput rest =
        remaining_output(details.ok() && details->report ? details->report->output : std::string(),
                         latest_update_.output_size, printed_bytes);
    (void)system::write_all(STDOUT_FILENO, rest.text);
    if (rest.missing_bytes > 0 || !details.ok()) {
      print_message(str_format(
          "{} of the output are missing: {} did not deliver them",
          details.ok() ? str_format("{} bytes", rest.missing_bytes) : std::string("The last bytes"),
          latest_update_.worker));
    }
  }

  int finish() {
    // Fetch any output that was not streamed yet: the command may have ended before we saw it run.
    if (latest_update_.output_size > 0) {
      uint64_t printed_bytes = 0;
      // The worker disconnects us if we read too slowly, for example because our stdout is a pager.
      // The worker still has the output, so keep reconnecting as long as we receive more of it.
      do {
        printed_bytes = live_output_.delivered_bytes(latest_update_.attempt_id);
        copy_output();
      } while (read_status_ == ReadStatus::kTimedOut &&
               live_output_.delivered_bytes(latest_update_.attempt_id) > printed_bytes);
      print_remaining_output();
    }
    if (!latest_update_.report) {
      if (keep_alive_.signal() == 0) {
        return fail("the command was cancelled");
      }
      return system::kExitBySignal + keep_alive_.signal();
    }
    if (has_unread_stdin()) {
      print_message("standard input was not forwarded to the command; use --stdin to forward it");
    }
    const runner::AttemptReport& report = *latest_update_.report;
    std::string worker_suffix;
    if (!latest_update_.worker.empty()) {
      worker_suffix = str_format(" (on {})", latest_update_.worker);
    }
    switch (report.outcome) {
      case runner::Outcome::kTimedOut:
        print_message(report.message + worker_suffix);
        return kExitTimedOut;
      case runner::Outcome::kLost: return fail(report.message + worker_suffix);
      default: break;
    }
    if (report.message.starts_with(runner::kCannotRunPrefix) || report.exit_code == 0) {
      const bool has_failed = is_failure(report.outcome);
      if (has_failed) {
        print_message(report.message + worker_suffix);
      }
      if (has_failed && report.exit_code == 0) {
        return kExitNotRun;
      }
      return static_cast<int>(report.exit_code);
    }
    return static_cast<int>(report.exit_code);
  }

  cli::CommandContext& context_;
  const RemoteTask& remote_;
  TaskClient client_;
  const Instant started_at_ = ProcessPool::now();
  KeepAliveThread keep_alive_;
  LiveOutputReader live_output_;
  TaskUpdate latest_update_;
  std::string worker_address_;                      // address of the task's worker
  std::string attempt_;                             // the attempt whose output is being read
  ReadStatus read_status_ = ReadStatus::kNoOutput;  // result of the last read
  bool has_polled_ = false;
  bool has_explained_wait_ = false;
};

Result<RemoteTask> parse_remote_task(const cli::Arguments& arguments) {
  RemoteTask remote;
  const Result<ResourceAmounts> needs =
      parse_resource_amounts(arguments.value("--needs").value_or(""), "--needs");
  RETURN_IF_ERROR(needs);
  remote.secret_key = client::new_idempotency_key();
  remote.run.name = "exec-" + client::new_idempotency_key().substr(0, 16);
  remote.run.pool = arguments.value("--pool").value_or("default");
  remote.run.retention = kCommandRetention;
  remote.run.time_limit = kCommandKeepAliveTimeout;
  RunPayload run_payload;
  std::error_code error;
  const std::string current_dir = std::filesystem::current_path(error).string();
  run_payload.folder =
      std::filesystem::weakly_canonical(arguments.value("--dir").value_or(current_dir), error)
          .string();
  run_payload.environment = environment_to_send(arguments.value("--env").value_or("all"));
  run_payload.secret_key = remote.secret_key;
  TaskPayload payload;
  payload.command.argv = arguments.words;
  payload.separates_stderr = true;
  for (const std::string& word : payload.command.argv) {
    if (!is_utf8(word)) {
      return Status(Code::kInvalidArgument, "the command must be valid UTF-8");
    }
  }
  if (arguments.has("--stdin")) {
    Result<std::string> input = read_stdin();
    RETURN_IF_ERROR(input);
    payload.command.input = std::move(*input);
  }
  remote.run.run_payload = to_json(run_payload);
  remote.task.name = payload.command.argv.front();
  remote.task.payload = to_json(payload);
  remote.task.cpu = needs->cpu;
  remote.task.memory = needs->memory;
  remote.task.slots = needs->slots;
  remote.task.labels = split_list(arguments.value("--labels").value_or(""));
  if (const auto text = arguments.value("--time-limit")) {
    const Result<Duration> limit =
        cli::parse_duration_flag(*text, "--time-limit", kTaskDurationLimits);
    RETURN_IF_ERROR(limit);
    remote.task.time_limit = *limit;
  }
  if (const auto text = arguments.value("--wait")) {
    const Result<Duration> wait = cli::parse_duration_flag(*text, "--wait");
    RETURN_IF_ERROR(wait);
    remote.wait_timeout = *wait;
  }
  return remote;
}

cli::ExitCode run_exec(cli::CommandContext& context) {
  const Result<RemoteTask> remote = parse_remote_task(context.arguments());
  if (!remote.ok()) {
    (void)context.usage_error(remote.status().message());
    return static_cast<cli::ExitCode>(kExitNotRun);
  }
  return static_cast<cli::ExitCode>(RemoteExecution(context, *remote).run());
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
  const ExitCode exit = run_standalone_command(kCommand, words, io);
  return exit;
}

}  // namespace quorate::cli
