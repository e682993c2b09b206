// SPDX-License-Identifier: Apache-2.0
// The subcommands of "quorate stream". They manage the cluster's jobs, partly through generated
// commands (verb_commands.h), and run SQL on the local machine. SQL is run by a separate program,
// quorate-stream, so that the server need not link the SQL engine.
#include "programs/cli/commands/stream.h"

#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <filesystem>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "programs/cli/commands.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/external_program.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_call.h"
#include "programs/cli/verb_commands.h"
#include "programs/system/descriptor.h"
#include "programs/system/files.h"
#include "programs/system/subprocess.h"
#include "service/stream/frontend/describe.h"
#include "service/stream/job_verbs.h"

namespace quorate::cli {

namespace jobs = service::stream;

namespace {

constexpr std::string_view kEngineCommands[] = {"run",   "explain", "validate",
                                                "bench", "export",  "worker"};

constexpr ExternalProgram kEngine = {"quorate-stream", "the stream engine", "./dev build stream",
                                     "quorate-stream"};

struct SqlScript {
  std::string name;
  std::string text;
};

// Returns what the check needs to know of the cluster, as inputs whose names begin with "--". The
// worker checks whatever is missing here, for example for lack of a right.
Result<std::vector<SqlScript>> cluster_facts(CommandContext& context, uint64_t savepoint) {
  std::vector<SqlScript> facts;
  const Status listed = for_each_keyspace(context, [&facts](const boost::json::object& keyspace) {
    if (get_flag(keyspace, "volatile")) {
      facts.push_back({"--volatile", get_bytes(keyspace, "name")});
    }
  });
  if (exit_code_of(listed.code()) == ExitCode::kUnavailable) {
    return listed;
  }
  if (const auto from = context.arguments().value("--from")) {
    for (const char* const flag : {"--drop-state", "--keep-state"}) {
      if (const auto steps = context.arguments().value(flag)) {
        facts.push_back({flag, *steps});
      }
    }
    const auto checkpoint =
        call_verb(context, jobs::GetState{.job = *from, .savepoint = savepoint}, {"--pool"});
    facts.push_back({"--from", std::string(checkpoint.ok() ? checkpoint->state : "")});
  }
  return facts;
}

// Runs quorate-stream to check the scripts; it prints any errors. Returns false only if it found
// errors. If the check cannot run, for example because the program is not installed, returns true.
bool validate_scripts(const std::vector<SqlScript>& scripts,
                      const std::optional<std::string>& runner) {
  system::Program engine = {
      .argv = {std::string(kEngine.name), runner ? "check-flink" : "check-scripts"}};
  std::string texts;
  for (const SqlScript& script : scripts) {
    engine.argv.insert(engine.argv.end(), {script.name, std::to_string(script.text.size())});
    texts += script.text;
  }
  if (runner) {
    engine.argv.push_back(*runner);
  }
  if (const std::string path = system::sibling_program(kEngine.name);
      ::access(path.c_str(), X_OK) == 0) {
    engine.path = path;
  }
  const Result<system::Descriptor> input = system::make_input_file(texts);
  if (!input.ok()) {
    return true;
  }
  const auto process = system::Subprocess::start(engine, {.input = input->get()});
  return !process.ok() || process->wait().code != static_cast<int>(ExitCode::kRefused);
}

// Checks the scripts by themselves, which needs no cluster, and then against the cluster.
ExitCode check_submission(CommandContext& context, std::vector<SqlScript> scripts,
                          uint64_t savepoint) {
  const std::optional<std::string> runner = context.arguments().value("--runner");
  if (!validate_scripts(scripts, runner)) {
    context.io().error("Nothing was submitted. Fix the error, or skip the check: --no-check\n");
    return ExitCode::kRefused;
  }
  const Result<std::vector<SqlScript>> facts = cluster_facts(context, savepoint);
  if (!facts.ok()) {
    return context.fail(facts.status());
  }
  scripts.insert(scripts.end(), facts->begin(), facts->end());
  if (!facts->empty() && !validate_scripts(scripts, runner)) {
    context.io().error("Nothing was submitted.\n");
    return ExitCode::kRefused;
  }
  return ExitCode::kDone;
}

// A placeholder handler for commands that quorate-stream runs. They are in kStreamCommands only so
// that the help lists them.
ExitCode engine_command_stub(CommandContext& context) {
  return context.usage_error("this command is run by the program quorate-stream");
}

std::string pool_of(const CommandContext& context) {
  return context.arguments().value("--pool").value_or(std::string(jobs::Info().pool));
}

void warn_if_no_worker(CommandContext& context, const std::string& name) {
  const std::string pool = pool_of(context);
  const auto page = call_verb(context, jobs::ListWorkers{pool});
  const auto is_free = [&pool](const jobs::WorkerPage::Summary& worker) {
    return worker.pool == pool && worker.jobs < worker.slots;
  };
  if (!page.ok() || std::ranges::any_of(page->workers, is_free)) {
    return;
  }
  // The job itself may have taken the last slot.
  const auto job = call_verb(context, jobs::Info{name, pool});
  if (job.ok() && job->job_status.attempt == 0) {
    context.io().error(
        str_format("The job waits, because no worker of its pool has a free slot. Start one: "
                   "quorate stream worker --pool {}\n",
                   escape_for_terminal(pool)));
  }
}

// Sends a request about the job of the command line. If it is in another pool, the error says so.
template <class V>
client::ResponseOrError<V> call_for_job(CommandContext& context, const V& verb) {
  const std::string_view name = verb.job;
  const auto answer = call_verb(context, verb, {"--pool"});
  if (answer.status().code() != Code::kNotFound) {
    return answer;
  }
  std::string message =
      str_format("{} in the pool {}", answer.status().message(), pool_of(context));
  const auto page = call_verb(context, jobs::List{name});
  for (size_t i = 0; page.ok() && i < page->jobs.size(); ++i) {
    if (page->jobs[i].name == name) {
      message += "; try --pool " + std::string(page->jobs[i].pool);
    }
  }
  return answer.status().with_message(message);
}

ExitCode submit(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  std::vector<SqlScript> scripts;
  std::string script;
  for (const std::string& path : arguments.words) {
    const Result<std::string> text = system::read_file(path);
    if (!text.ok()) {
      return context.fail_input(text.status());
    }
    scripts.push_back({path, *text});
    script += *text + "\n";
  }
  const std::string name = arguments.value("--name").value_or(
      std::filesystem::path(arguments.words.front()).stem().string());
  jobs::Submit verb = {.job = name, .script = script};
  for (const auto& [flag, field] :
       {std::pair("--failures-max", &verb.failures_max), std::pair("--savepoint", &verb.savepoint),
        std::pair("--parallel", &verb.parallelism)}) {
    if (const auto value = arguments.value(flag)) {
      const Result<uint64_t> number = parse_unsigned_flag(*value, flag);
      if (!number.ok()) {
        return context.usage_error(number.status().message());
      }
      *field = *number;
    }
  }
  if (!arguments.has("--no-check")) {
    if (const ExitCode code = check_submission(context, scripts, verb.savepoint);
        code != ExitCode::kDone) {
      return code;
    }
  }
  const auto answer =
      call_verb(context, verb,
                {"--pool", "--interval", "--from", "--runner", "--drop-state", "--keep-state"});
  if (answer.ok() && answer->created) {
    warn_if_no_worker(context, name);
  }
  return print_response(context, answer, [&name](const jobs::SubmitResult& response) {
    return name + (response.created ? " submitted\n" : " already exists\n");
  });
}

ExitCode resume(CommandContext& context) {
  const std::string& name = context.arguments().words[0];
  const auto job = call_for_job(context, jobs::Info{name});
  if (!job.ok()) {
    return context.fail(job.status());
  }
  const Result<uint64_t> parallel = parse_unsigned_flag(
      context.arguments().value("--parallel").value_or(std::to_string(job->parallelism)),
      "--parallel");
  if (!parallel.ok()) {
    return context.usage_error(parallel.status().message());
  }
  const jobs::Submit resubmit = {
      .job = name,
      .script = job->script,
      .pool = job->pool,
      .interval = job->interval,
      .failures_max = job->failures_max,
      // With `from`, the submission would restart a job that has not ended.
      .from_job = job->progress.checkpoint != 0 && !is_active(job->job_status.state)
                      ? name
                      : std::string_view(),
      .parallelism = *parallel,
      .runner = job->runner};
  return print_response(context, call_verb(context, resubmit),
                        [&name](const jobs::SubmitResult& response) {
                          return name + (response.created ? " submitted\n" : " has not ended\n");
                        });
}

// Returns what a stopping job waits for.
std::string stop_blocker(const jobs::JobDetails& job) {
  if (job.job_status.resume_at != Stamp()) {
    return "another try to stop it in Flink";
  }
  if (job.job_status.worker.empty()) {
    return str_format("a worker of the pool {} to stop it in Flink", escape_for_terminal(job.pool));
  }
  return "Flink to stop it with a savepoint";
}

// Says what the job waits for, whenever that changes.
ExitCode wait_until_stopped(CommandContext& context, const std::string& name, Duration wait) {
  const RetryTimer timer(wait);
  for (std::string reported;;) {
    const auto job = call_for_job(context, jobs::Info{name});
    if (!job.ok() || job->job_status.state != jobs::JobState::kStopping) {
      return print_response(context, job, [](const jobs::JobDetails& ended) {
        return enum_name(ended.job_status.state) + "\n";
      });
    }
    if (const std::string blocker = stop_blocker(*job);
        std::exchange(reported, blocker) != blocker) {
      context.io().error(str_format("The job waits for {}.\n", blocker));
    }
    if (!timer.wait()) {
      const std::string error(job->job_status.error);
      return context.fail(Status(
          Code::kTimeout, "the job is still stopping. If Flink is gone for good, add --force" +
                              (error.empty() ? "" : ". Its last error: " + error)));
    }
  }
}

ExitCode cancel_job(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const Result<Duration> wait =
      parse_duration_flag(arguments.value("--wait").value_or("2m"), "--wait");
  if (!wait.ok()) {
    return context.usage_error(wait.status().message());
  }
  const auto answer = call_for_job(
      context, jobs::Cancel{.job = arguments.words[0], .is_forced = arguments.has("--force")});
  if (answer.ok() && answer->state == jobs::JobState::kStopping) {
    return wait_until_stopped(context, arguments.words[0], *wait);
  }
  return print_response(context, answer,
                        [](const jobs::JobEndResult& job) { return enum_name(job.state) + "\n"; });
}

ExitCode list_jobs(CommandContext& context) {
  std::string prefix;
  if (!context.arguments().words.empty()) {
    prefix = context.arguments().words[0];
  }
  return print_response(
      context, call_verb(context, jobs::List{prefix}), [](const jobs::JobPage& page) {
        std::vector<std::vector<std::string>> rows = {
            {"NAME", "STATE", "WORKER", "ROWS", "CHECKPOINT", "FAILURES", "ERROR"}};
        for (const auto& [name, pool, job_status, progress, health] : page.jobs) {
          std::string error(job_status.error.substr(0, job_status.error.find('\n')));
          if (error.size() < job_status.error.size()) {
            error += " See: quorate stream status " + escape_for_terminal(name);
            if (pool != jobs::Info().pool) {
              error += " --pool " + escape_for_terminal(pool);
            }
          }
          if (!health.stalled_on.empty()) {
            error = "stalled: it waits for " + escape_for_terminal(health.stalled_on);
          }
          rows.push_back({escape_for_terminal(name), enum_name(job_status.state),
                          escape_for_terminal(job_status.worker), std::to_string(progress.rows),
                          std::to_string(progress.checkpoint), std::to_string(job_status.failures),
                          error});
        }
        return table(rows, 2);
      });
}

constexpr FlagSpec kJobSubmitFlags[] = {
    {"--name", "NAME", "name of the job (default: the name of the file)"},
    {"--pool", "POOL", "the worker pool of the job (default: 'default')"},
    {"--interval", "DURATION", "time between two checkpoints (default: 200ms)"},
    {"--failures-max", "N", "give up after this many consecutive failures (default: 10)"},
    {"--from", "JOB", "start with the state of this job; under the same name, replace it"},
    {"--drop-state", "STEP,...", "with --from: these steps and sources may lose their state"},
    {"--keep-state", "STEP,...",
     "with --from: a rewrite of these steps' keys or tables is harmless"},
    {"--savepoint", "N", "with --from: the savepoint to start from (default: the last checkpoint)"},
    {"--parallel", "N", "threads that read the sources (default: 1)"},
    {"--runner", "flink=URL", "run the job in Apache Flink; add ,state=rocksdb for state on disk"},
    {"--no-check", "", "do not validate the script locally before submitting it"}};

constexpr FlagSpec kJobStatusFlags[] = {
    {"--pool", "POOL", "the worker pool of the job (default: 'default')"}};
constexpr FlagSpec kJobCancelFlags[] = {
    {"--pool", "POOL", "the worker pool of the job (default: 'default')"},
    {"--wait", "DURATION", "how long to wait until a job in Flink has stopped (default: 2m)"},
    {"--force", "", "end a job in Flink at once; for a Flink that will not come back"}};
constexpr FlagSpec kResumeFlags[] = {
    {"--pool", "POOL", "the worker pool of the job (default: 'default')"},
    {"--parallel", "N", "threads that read the sources (default: as before)"}};
constexpr FlagSpec kWorkersFlags[] = {
    {"--pool", "PREFIX", "only pools whose names begin with this prefix"}};

const Command kStreamCommands[] = {
    {"run",
     "[OPTIONS] SCRIPT...",
     "Run SQL on this host, until its input ends.",
     "",
     {},
     0,
     0,
     engine_command_stub},
    {"explain",
     "SCRIPT...",
     "Show the steps of each query, and what they wait for.",
     "",
     {},
     0,
     0,
     engine_command_stub},
    {"validate",
     "SCRIPT...",
     "Check that queries can run indefinitely.",
     "",
     {},
     0,
     0,
     engine_command_stub},
    {"bench",
     "[OPTIONS] SCRIPT...",
     "Measure how fast a script runs.",
     "",
     {},
     0,
     0,
     engine_command_stub},
    {"export",
     "[OPTIONS] JOB",
     "Write the state of a job into Parquet files.",
     "",
     {},
     0,
     0,
     engine_command_stub},
    {"worker",
     "[OPTIONS]",
     "Run jobs of the cluster on this host.",
     "",
     {},
     0,
     0,
     engine_command_stub},
    {"submit", "SCRIPT...", "Run SQL in the cluster.",
     "The job runs until its input ends or you cancel the job. If its worker fails,\n"
     "another worker takes over.\n"
     "Examples:\n  quorate stream submit clicks.sql\n"
     "  quorate stream submit tables.sql q5.sql --name q5 --interval 1s",
     kJobSubmitFlags, 1, 100, submit},
    {"list",
     "[PREFIX]",
     "List jobs with their states, workers and errors.",
     "Example:\n  quorate stream list",
     {},
     0,
     1,
     list_jobs},
    {"status", "JOB", "Show the state, progress and errors of a job.",
     "Lists the steps of the job's queries, which 'quorate stream explain' describes.\n"
     "The column BUSY is the load of each thread.\n"
     "Example:\n  quorate stream status clicks",
     kJobStatusFlags, 1, 1, stream_status},
    {"cancel", "JOB", "End a job. Its last checkpoint stays until the job is removed.",
     "The job may still call its Python functions for a few seconds after the command has\n"
     "returned, but it completes no further checkpoint.\n"
     "For a job in Flink, the command waits until the savepoint is recorded.\n"
     "Example:\n  quorate stream cancel clicks",
     kJobCancelFlags, 1, 1, cancel_job},
    {"resume", "JOB", "Restart a job that has ended, from its last checkpoint.",
     "A job without a checkpoint, such as one that was restored from a backup, runs from the\n"
     "beginning.\nExample:\n  quorate stream resume clicks",
     kResumeFlags, 1, 1, resume},
    {"workers", "", "List the stream workers and their job slots.",
     "Example:\n  quorate stream workers", kWorkersFlags, 0, 0, stream_workers},
};

}  // namespace

std::span<const Command> stream_commands() {
  static const std::vector<Command> kAll =
      verb_commands(service::describe_stream(), kStreamCommands);
  return kAll;
}

ExitCode stream_main(const std::vector<std::string>& words, ConsoleIo& io) {
  const auto is_help = [](const std::string& word) {
    return word == "help" || word == "--help" || word == "-h";
  };
  const bool wants_help = std::ranges::any_of(words, is_help);
  // The index of the subcommand in `words`: normally 0, but 1 after "help", as in "help run".
  const size_t command_index = !words.empty() && is_help(words.front()) ? 1 : 0;
  const bool is_for_engine = words.size() > command_index &&
                             std::find(std::begin(kEngineCommands), std::end(kEngineCommands),
                                       words[command_index]) != std::end(kEngineCommands);
  if (is_for_engine) {
    return exec_program(kEngine, wants_help ? std::vector<std::string>{"help"} : words, io);
  }
  return run_command("stream", "SQL over events as they arrive.", stream_commands(), words, io);
}

// ---- the status of jobs and workers -------------------------------------------------------------

namespace jobs = service::stream;
using std::to_string;

namespace {

// The event time is zero before the first row, and Stamp::never() after the source has ended.
bool is_valid_event_time(Stamp event_time) {
  return event_time != Stamp() && event_time != Stamp::never();
}

using ReceivedJob = DecodedResponse<jobs::JobDetails>;

std::string distance_to_clock(const ReceivedJob& job, Stamp time, std::string_view preposition) {
  // The node's clock is known only if the response has a time in the past.
  if (job.body->now == Stamp() || job.time_until(time) == Duration()) {
    return format_duration(job.age_of(time)) + " behind";
  }
  return str_format("{} ahead{}", format_duration(job.time_until(time)), preposition);
}

std::string format_list(const std::vector<uint64_t>& numbers, std::string_view unit = {}) {
  return join(numbers, ", ",
              [&](const uint64_t number) { return to_string(number) + std::string(unit); });
}

// Escapes a text for the terminal, but keeps its line breaks, because the error message for a
// script has several lines.
std::string escape_lines(std::string_view text) {
  std::string lines;
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    lines += escape_for_terminal(text.substr(0, end)) + "\n";
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return lines;
}

std::string describe_progress(const ReceivedJob& job) {
  const jobs::Progress& progress = job.progress;
  const jobs::JobLoadMetrics& load = progress.load;
  // The rate and the lag are shown only for a running job, because they are outdated otherwise.
  const bool is_running = job.job_status.state == jobs::JobState::kRunning;
  std::string text =
      str_format("read {} rows{}", to_string(progress.rows),
                 is_running ? str_format(", {} per second; {} unread rows in the sources\n",
                                         to_string(progress.rows_per_second), to_string(load.lag))
                            : "\n");
  if (load.late_rows + load.skipped_lines > 0) {
    text += str_format(
        "dropped: rows that were late or have no event time: {}, lines that could not be read: "
        "{}\n",
        to_string(load.late_rows), to_string(load.skipped_lines));
  }
  if (const jobs::JobHealth& health = job.health; health.latency_p99 != Duration()) {
    text +=
        str_format("latency of records: p50 {} ms, p95 {} ms, p99 {} ms\n",
                   to_string(health.latency_p50.millis()), to_string(health.latency_p95.millis()),
                   to_string(health.latency_p99.millis()));
  }
  if (is_running && is_valid_event_time(progress.event_time)) {
    text += str_format(
        "event time is {} the clock{}\n", distance_to_clock(job, progress.event_time, " of"),
        load.slowest_source.empty() ? ""
                                    : ", because of " + escape_for_terminal(load.slowest_source));
  }
  if (progress.checkpoint_at != Stamp()) {
    text += str_format("checkpoint {} completed {} ago: {} bytes\n", to_string(progress.checkpoint),
                       format_duration(job.age_of(progress.checkpoint_at)),
                       to_string(progress.state_bytes));
  }
  if (!job.report.url.empty()) {
    text += str_format("in Flink: {}\n", escape_for_terminal(job.report.url));
  }
  return text + (job.savepoints.empty()
                     ? ""
                     : str_format("savepoints: {}\n", format_list(job.savepoints)));
}

std::string describe_steps(const jobs::JobReport& report) {
  std::vector<std::vector<std::string>> rows = {
      {"STEP", "NAME", "INPUTS", "ROWS/S", "BUSY", "HOT KEY"}};
  for (const jobs::JobReport::StepReport& step : report.steps) {
    const std::string key(step.hot_key);
    rows.push_back({to_string(rows.size() - 1),
                    std::string(step.name.substr(0, step.name.find('\n'))),
                    format_list(step.inputs), to_string(step.rows_per_second),
                    format_list(step.busy_percent, "%"),
                    key.empty() ? "" : str_format("{} ({}%)", key, to_string(step.hot_share))});
  }
  if (rows.size() <= 1) {
    return "";
  }
  return "\n" + table(rows);
}

std::string describe_partitions(const ReceivedJob& job) {
  std::vector<std::vector<std::string>> rows = {{"PARTITION", "ROWS TO READ", "EVENT TIME"}};
  for (const auto& [name, event_time, lag] : job.report.partitions) {
    rows.push_back({std::string(name), to_string(lag),
                    is_valid_event_time(event_time) ? distance_to_clock(job, event_time, "") : ""});
  }
  if (rows.size() <= 1) {
    return "";
  }
  return "\n" + table(rows, 1);
}

std::string describe_job(const ReceivedJob& job) {
  const jobs::JobStatus& job_status = job.job_status;
  const bool needs_worker =
      job_status.state == jobs::JobState::kWaiting && job_status.error.empty();
  const bool is_running = job_status.state == jobs::JobState::kRunning;
  std::string stall;
  if (!job.health.stalled_on.empty()) {
    stall = str_format("stalled: it waits for {}\n", escape_for_terminal(job.health.stalled_on));
  }
  if (job_status.state == jobs::JobState::kStopping) {
    stall = str_format("it waits for {}\n", stop_blocker(job));
  }
  return str_format(
      "{}: {}{}, attempt {}{}\n{}{}{}{}{}", escape_for_terminal(job.name),
      enum_name(job_status.state),
      job_status.worker.empty() ? "" : " on " + escape_for_terminal(job_status.worker),
      to_string(job_status.attempt),
      job_status.failures == 0
          ? ""
          : str_format(", failures in a row: {}", to_string(job_status.failures)),
      stall, escape_lines(job_status.error),
      needs_worker ? "no worker of its pool has a free slot; see 'quorate stream workers'\n" : "",
      describe_progress(job),
      is_running ? describe_steps(job.report) + describe_partitions(job) : "");
}

}  // namespace

ExitCode stream_status(CommandContext& context) {
  return print_response(context, call_for_job(context, jobs::Info{context.arguments().words[0]}),
                        describe_job);
}

ExitCode stream_workers(CommandContext& context) {
  return print_response(
      context, call_verb(context, jobs::ListWorkers{}, {"--pool"}),
      [](const jobs::WorkerPage& page) {
        std::vector<std::vector<std::string>> rows = {{"NAME", "POOL", "JOBS", "SLOTS"}};
        for (const jobs::WorkerPage::Summary& worker : page.workers) {
          rows.push_back({std::string(worker.name), std::string(worker.pool),
                          to_string(worker.jobs), to_string(worker.slots)});
        }
        return table(rows, 2);
      });
}

}  // namespace quorate::cli
