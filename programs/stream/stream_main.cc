// SPDX-License-Identifier: Apache-2.0
// quorate-stream: runs SQL over streams on this machine.
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <fstream>
#include <iostream>
#include <map>
#include <sstream>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "clients/http/http_client.h"
#include "clients/http/node_discovery.h"
#include "programs/stream/connectors/cluster/cluster_table_connector.h"
#include "programs/stream/flink/client.h"
#include "programs/stream/flink/job.h"
#include "programs/stream/job/job.h"
#include "programs/stream/plan/edit.h"
#include "programs/stream/plan/plan_windows.h"
#include "programs/stream/worker/cluster_checkpoints.h"
#include "programs/stream/worker/run_job.h"
#include "programs/stream/worker/worker.h"
#include "programs/system/crash_report.h"
#include "programs/system/stop_signal.h"

namespace {

using quorate::stream::Job;
using quorate::stream::OutputMode;

constexpr int kExitFailed = 1;
constexpr int kExitUsage = 2;
constexpr uint64_t kMemoryBytesMin = 1 << 20;  // less is probably a number without its unit

constexpr std::string_view kHelp = R"(Runs SQL over streams of events, on this host.

Usage: quorate stream COMMAND [OPTIONS] SCRIPT...     later scripts see the tables of earlier ones

  run       runs until the input ends; prints a table on a terminal, otherwise JSON lines
  explain   shows the steps of each query, and what they wait for
  validate  checks that the queries can run indefinitely and resume after a restart
  bench     like run, but discards the results and reports the throughput
  export    writes the state of a cluster's job to Parquet files: export JOB --to DIRECTORY
  worker    runs the jobs of a cluster on this host, until SIGTERM or SIGINT

Options of run and bench:
  --checkpoints DIRECTORY   save checkpoints there, and resume from the newest one
  --interval MILLISECONDS   time between checkpoints (default: 1000)
  --drop-state STEP,...     these steps and sources may lose their state after an edit
  --keep-state STEP,...     a rewrite of these steps' keys or fixed tables is harmless
  --parallel N              number of threads that read the sources (default: 1)
  --cluster HOST:PORT,...   the Redis ports of the cluster that has the tables
  --python PROGRAM          the interpreter for functions in Python (default: python3)
  --memory SIZE             memory limit for the state, for example 512MB or 4GB

Options of export:
  --to DIRECTORY            output directory (default: the name of the job)
  --savepoint N             savepoint to export (default: the newest checkpoint)
  --cluster, --pool         as for worker

Options of worker:
  --cluster HOST:PORT,...   the Redis ports of the cluster (default: those that the nodes in
                            QUORATE_NODES report, or else 127.0.0.1:7001)
  --slots N                 maximum number of concurrent jobs (default: 1)
  --pool NAME               the pool to take jobs from (default: default)
  --name NAME               a unique name for this worker process (default: HOST-PID)
  --checkpoints PLACE       for state over 256 KiB: a directory that all workers share, or
                            s3://BUCKET/FOLDER, configured by the AWS_* environment variables
                            (default for a cluster on this host: in ~/.local/state/quorate)
  --python PROGRAM          enables Python functions with this interpreter. They run with all
                            permissions of your account (default: disabled)
  --memory SIZE             memory limit per job, for example 4GB; the state may use half
                            (default: 80 % of the host's memory, divided by --slots)

Options of all commands that use a cluster:
  --tls-authority FILE      enables TLS: the CA certificate for verifying the nodes
                            (QUORATE_TLS_AUTHORITY)
  --tls-certificate FILE    your certificate, if the nodes require one
  --tls-key FILE            the private key of that certificate
If the cluster requires authentication, set QUORATE_TOKEN (a token, or @FILE), or QUORATE_USER
and QUORATE_PASSWORD.

Guide: docs/guide/streams.md
)";

int fail(const quorate::Status& status) {
  std::cerr << status.message() << "\n";
  return kExitFailed;
}

void warn_of_no_output(const Job& job) {
  for (const std::string& warning : job.plan().no_output_warnings()) {
    std::cerr << "quorate stream: " << warning << "\n";
  }
}

void warn_of_cross_products(const Job& job) {
  for (const auto& statement : job.plan().statements()) {
    if (std::ranges::any_of(statement.plan.nodes,
                            &quorate::stream::kernel::PlanNode::is_nested_loop)) {
      std::cerr << statement.location
                << ": warning: a join of two streams has no equality, so it compares all pairs of "
                   "rows. Add a condition such as a.id = b.id, or a time interval\n";
    }
  }
}

int run(Job& job) {
  const quorate::Status status = job.run();
  for (const std::string& note : job.dataflow().final_warnings()) {
    std::cerr << "quorate stream: " << note << "\n";
  }
  if (!status.ok()) {
    return fail(status);
  }
  return 0;
}

int explain(Job& job) {
  std::cout << job.plan().explain();
  return 0;
}

int validate(Job& job) {
  const auto problems = quorate::stream::streaming_problems(job.plan().statements());
  for (const std::string& problem : problems) {
    std::cerr << problem << "\n";
  }
  return problems.empty() ? 0 : kExitFailed;
}

int bench(Job& job) {
  const auto begin = std::chrono::steady_clock::now();
  const std::clock_t cpu_begin = std::clock();
  if (const int code = run(job); code != 0) {
    return code;
  }
  const std::chrono::duration<double> wall = std::chrono::steady_clock::now() - begin;
  const double cpu = static_cast<double>(std::clock() - cpu_begin) / CLOCKS_PER_SEC;
  const auto rows = static_cast<double>(job.dataflow().rows_read());
  std::cout << job.dataflow().rows_read() << " rows in " << wall.count() << " s, " << cpu
            << " s of CPU time: " << static_cast<uint64_t>(rows / cpu) << " rows per CPU second\n";
  const auto millis = [](std::chrono::nanoseconds time) {
    return static_cast<double>(time.count()) / 1e6;
  };
  const quorate::stream::GeneratorStats generator_stats = job.dataflow().generator_stats();
  if (const double generator_seconds = millis(generator_stats.cpu_time) / 1e3;
      generator_seconds > 0) {
    std::cout << "generators took " << generator_seconds << " s of it; without them "
              << static_cast<uint64_t>(rows / std::max(cpu - generator_seconds, 1e-3))
              << " rows per CPU second\n";
  }
  if (generator_stats.latencies.count() > 0) {
    const auto quantile = [&](uint32_t ppm) {
      return millis(std::chrono::nanoseconds(generator_stats.latencies.quantile(ppm)));
    };
    std::cout << "from the generator to the sink a row took " << quantile(500'000) << " ms (p50), "
              << quantile(990'000) << " ms (p99), " << quantile(999'000) << " ms (p99.9)\n";
  }
  if (const auto costs = job.checkpoint_costs(); costs.count > 0) {
    std::cout << costs.count << " checkpoints of " << costs.bytes / costs.count
              << " bytes on average, " << costs.bytes_max << " at most; each stopped the job for "
              << millis(costs.pause) / static_cast<double>(costs.count) << " ms on average, "
              << millis(costs.pause_max) << " ms at most, and was complete after "
              << millis(costs.duration) / static_cast<double>(costs.count) << " ms on average, "
              << millis(costs.duration_max) << " ms at most\n";
  }
  return 0;
}

struct Options {
  uint64_t interval_ms = 1000;
  uint64_t parallelism = 1;
  quorate::stream::WorkerOptions worker = {.nodes = ""};
  quorate::stream::ExportOptions export_options = {};
  std::string drop_state = {};
  std::vector<std::string> scripts;
};

// Parses the arguments. Returns an error message, or "" on success.
std::string parse_options(const std::vector<std::string>& args, Options& options) {
  std::string memory;
  std::string keep_state;
  for (size_t i = 0; i < args.size(); ++i) {
    if (!args[i].starts_with("--")) {
      options.scripts.push_back(args[i]);
      continue;
    }
    const std::pair<std::string_view, std::string*> string_options[] = {
        {"--checkpoints", &options.worker.checkpoint_location},
        {"--cluster", &options.worker.nodes},
        {"--python", &options.worker.python},
        {"--memory", &memory},
        {"--drop-state", &options.drop_state},
        {"--keep-state", &keep_state},
        {"--pool", &options.worker.pool},
        {"--to", &options.export_options.directory},
        {"--savepoint", &options.export_options.savepoint},
        {"--name", &options.worker.name},
        {"--tls-authority", &options.worker.tls_authority},
        {"--tls-certificate", &options.worker.tls_certificate},
        {"--tls-key", &options.worker.tls_key}};
    const std::pair<std::string_view, uint64_t*> number_options[] = {
        {"--interval", &options.interval_ms},
        {"--parallel", &options.parallelism},
        {"--slots", &options.worker.slots}};
    const auto has_name = [&](const auto& option) { return option.first == args[i]; };
    const auto string_option =
        std::find_if(std::begin(string_options), std::end(string_options), has_name);
    const auto number_option =
        std::find_if(std::begin(number_options), std::end(number_options), has_name);
    if (string_option == std::end(string_options) && number_option == std::end(number_options)) {
      return "there is no option " + args[i];
    }
    if (i + 1 == args.size()) {
      return args[i] + " needs a value";
    }
    const std::string& value = args[++i];
    if (string_option != std::end(string_options)) {
      *string_option->second = value;
    } else if (!quorate::parse_whole_number(value, *number_option->second) ||
               *number_option->second == 0) {
      return quorate::str_format("{} must be a number above 0, not {}", args[i - 1], value);
    }
  }
  options.drop_state = quorate::service::stream::with_kept_steps(options.drop_state, keep_state);
  if (!options.drop_state.empty() &&
      (options.worker.checkpoint_location.empty() || options.scripts.empty())) {
    return "--drop-state and --keep-state need a script and --checkpoints";
  }
  options.worker.memory_bytes = quorate::parse_size(memory).value_or(0);
  if (memory.empty() || options.worker.memory_bytes >= kMemoryBytesMin) {
    return "";
  }
  return "--memory must be a size of at least 1MB, such as 512MB or 4GB, not " + memory;
}

std::string getenv_or_empty(const char* name) {
  const char* const value = std::getenv(name);
  return value == nullptr ? "" : value;
}

// If QUORATE_TOKEN is @FILE, replaces it by the first line of that file. The processes of jobs
// inherit the result.
quorate::Status load_token_file() {
  const std::string text = getenv_or_empty("QUORATE_TOKEN");
  if (!text.starts_with('@')) {
    return quorate::Status::success();
  }
  std::string token;
  if (!(std::ifstream(text.substr(1)) >> token)) {
    return quorate::Status(quorate::Code::kInvalidArgument,
                           "QUORATE_TOKEN: cannot read a token from " + text.substr(1));
  }
  ::setenv("QUORATE_TOKEN", token.c_str(), 1);
  return quorate::Status::success();
}

// Prepares the credentials, and finds the Redis ports unless --cluster has named them.
quorate::Status resolve_cluster(quorate::stream::WorkerOptions& worker) {
  RETURN_IF_ERROR(load_token_file());
  if (!worker.nodes.empty()) {
    return quorate::Status::success();
  }
  quorate::client::Options http{.nodes = {},
                                .tls = !worker.tls_authority.empty(),
                                .tls_authority = worker.tls_authority,
                                .tls_certificate = worker.tls_certificate,
                                .tls_key = worker.tls_key,
                                .token = getenv_or_empty("QUORATE_TOKEN"),
                                .user = getenv_or_empty("QUORATE_USER"),
                                .password = getenv_or_empty("QUORATE_PASSWORD")};
  std::istringstream list(getenv_or_empty("QUORATE_NODES"));
  for (std::string node; std::getline(list, node, ',');) {
    if (!node.empty()) {
      http.nodes.push_back(node);
    }
  }
  if (http.nodes.empty()) {
    worker.nodes = "127.0.0.1:7001";
    return quorate::Status::success();
  }
  RETURN_IF_ERROR(quorate::client::resolve_node_urls(http));
  const auto addresses = quorate::client::fetch_redis_addresses(http);
  if (!addresses.ok()) {
    return quorate::Status(addresses.status().code(),
                           "QUORATE_NODES: " + addresses.status().message());
  }
  worker.nodes = quorate::join(*addresses, ",");
  return quorate::Status::success();
}

int export_state(Options options) {
  options.export_options.job = options.scripts.front();
  if (options.export_options.directory.empty()) {
    options.export_options.directory = options.export_options.job;
  }
  const quorate::Status status = export_job(options.worker, options.export_options);
  if (!status.ok()) {
    return fail(status);
  }
  return 0;
}

int run_worker(quorate::stream::WorkerOptions options) {
  if (options.name.empty()) {
    char host[256] = {};
    (void)::gethostname(host, sizeof(host) - 1);
    options.name = quorate::str_format("{}-{}", host, ::getpid());
  }
  const quorate::system::GracefulStop stop;
  const auto worker = quorate::stream::Worker::make(options);
  if (!worker.ok()) {
    return fail(worker.status());
  }
  const quorate::Status status = (*worker)->run(stop);
  if (!status.ok()) {
    return fail(status);
  }
  return 0;
}

struct SubcommandEntry {
  std::string_view name;
  int (*run)(Job& job);
};
constexpr SubcommandEntry kCommands[] = {
    {"run", run}, {"explain", explain}, {"validate", validate}, {"bench", bench}};

int run_command(const SubcommandEntry& command, const Options& options) {
  std::vector<quorate::stream::SqlScript> scripts;
  for (const std::string& path : options.scripts) {
    std::ifstream file(path);
    std::stringstream text;
    text << file.rdbuf();
    if (!file) {
      std::cerr << "quorate stream: cannot read " << path << "\n";
      return kExitUsage;
    }
    scripts.push_back({path, text.str()});
  }
  const bool is_terminal = ::isatty(STDOUT_FILENO) == 1 &&
                           options.worker.checkpoint_location.empty() && options.parallelism == 1;
  std::unique_ptr<quorate::Client> client;
  std::unique_ptr<quorate::stream::ClusterTableConnector> table_connector;
  if (!options.worker.nodes.empty()) {
    auto connected = quorate::stream::connect(options.worker);
    if (!connected.ok()) {
      return fail(connected.status());
    }
    client = std::move(*connected);
    table_connector =
        std::make_unique<quorate::stream::ClusterTableConnector>(*client, options.worker);
  }
  const quorate::stream::ResourceLimits resources{
      .python = options.worker.python.empty() ? "python3" : options.worker.python,
      .memory_bytes = options.worker.memory_bytes};
  OutputMode output = OutputMode::kLines;
  if (command.name == "bench") {
    output = OutputMode::kDiscard;
  } else if (command.name == "validate") {
    output = OutputMode::kValidateOnly;
  } else if (is_terminal) {
    output = OutputMode::kTable;
  }
  const auto job =
      Job::make({scripts, output, table_connector.get(), resources, options.drop_state});
  if (!job.ok()) {
    return fail(job.status());
  }
  warn_of_cross_products(**job);
  // Warn about queries that wait for the end of an endless source, and so never emit a row. The
  // warning is not needed on a terminal, where the user sees their preliminary results.
  if (command.name == "run" && !is_terminal) {
    warn_of_no_output(**job);
  }
  (*job)->set_reader_count(options.parallelism);
  if (!options.worker.checkpoint_location.empty()) {
    auto checkpoints = quorate::stream::open_checkpoints(options.worker.checkpoint_location);
    if (!checkpoints.ok()) {
      return fail(checkpoints.status());
    }
    (*job)->enable_checkpoints(std::move(*checkpoints),
                               std::chrono::milliseconds(options.interval_ms));
  }
  return command.run(**job);
}

using ClusterFacts = std::multimap<std::string, std::string>;

quorate::Status check_against_cluster(const quorate::stream::JobPlan& plan,
                                      const ClusterFacts& facts) {
  using namespace quorate::stream;
  for (const auto& [name, value] : facts) {
    for (const kernel::Statement* query : plan.queries()) {
      const auto table = plan.tables().find(query->target);
      if (name == "--volatile" && table != plan.tables().end() &&
          option(table->second, "keyspace") == value) {
        return volatile_sink_error(table->second);
      }
    }
    if (name != "--from" || value.empty() || plan.engine().has_stopped_checking()) {
      continue;
    }
    const auto checkpoint = read_checkpoint(0, "", value);
    RETURN_IF_ERROR(checkpoint);
    // The state of a job in Flink has another format. The cluster refuses to move it.
    if (const auto image = CheckpointImage::read(checkpoint->bytes); image.ok()) {
      RETURN_IF_ERROR(plan_transfer(*image, plan));
    }
  }
  return quorate::Status::success();
}

// Validates scripts for `quorate stream submit`. `args` has the name and the size in bytes of each
// script, optionally followed by the runner. The scripts are read from standard input. Four names
// stand for other inputs: --from is the `state` of a checkpoint, --drop-state and --keep-state are
// the values of those flags, and each --volatile is the name of a volatile keyspace.
int check_scripts(const std::vector<std::string>& args, bool is_for_flink) {
  std::vector<quorate::stream::SqlScript> scripts;
  ClusterFacts facts;
  for (size_t i = 0; i + 1 < args.size(); i += 2) {
    uint64_t size = 0;
    if (!quorate::parse_whole_number(args[i + 1], size)) {
      return kExitUsage;
    }
    std::string text(size, '\0');
    std::cin.read(text.data(), static_cast<std::streamsize>(size));
    if (args[i] == "--from" || args[i] == "--drop-state" || args[i] == "--keep-state" ||
        args[i] == "--volatile") {
      facts.emplace(args[i], std::move(text));
    } else {
      scripts.push_back({args[i], std::move(text)});
    }
  }
  if (args.size() % 2 == 1) {
    if (const auto runner = quorate::stream::flink::RunnerOptions::parse(args.back());
        !runner.ok()) {
      return fail(runner.status());
    }
  }
  const auto fact = [&facts](const std::string& name) {
    return facts.contains(name) ? facts.find(name)->second : "";
  };
  const std::string drop_state =
      quorate::service::stream::with_kept_steps(fact("--drop-state"), fact("--keep-state"));
  if (std::cin && is_for_flink) {
    const quorate::Status status = check_flink_job(scripts, fact("--from"), drop_state);
    if (!status.ok()) {
      return fail(status);
    }
    return 0;
  }
  auto engine = quorate::stream::kernel::Engine::open();
  if (!std::cin || !engine.ok()) {
    return kExitUsage;
  }
  (*engine)->enable_validation_mode();
  const auto job =
      Job::make({.scripts = scripts, .output = OutputMode::kReject, .drop_state = drop_state},
                std::move(*engine));
  if (!job.ok()) {
    return fail(job.status());
  }
  if (const quorate::Status status = check_against_cluster((*job)->plan(), facts); !status.ok()) {
    return fail(status);
  }
  if (facts.empty()) {  // otherwise, this is the second check of the scripts
    warn_of_cross_products(**job);
  }
  return 0;
}

}  // namespace

int main(int count, char** args) {
  quorate::system::install_crash_report();
  quorate::client::hide_environment_secrets();
  if (count == 1 && std::string_view(args[0]) == "run-assigned-job") {
    // A worker starts the process for a job with this word as argv[0].
    return quorate::stream::run_assigned_job();
  }
  const std::vector<std::string> arguments(args + 1, args + count);
  if (!arguments.empty() && (arguments[0] == "check-scripts" || arguments[0] == "check-flink")) {
    return check_scripts({arguments.begin() + 1, arguments.end()}, arguments[0] == "check-flink");
  }
  if ((!arguments.empty() && arguments[0] == "help") ||
      std::ranges::count(arguments, "--help") + std::ranges::count(arguments, "-h") > 0) {
    std::cout << kHelp;
    return 0;
  }
  if (!arguments.empty() && arguments[0] == "--version") {
    std::cout << "quorate-stream " QUORATE_VERSION "\n";
    return 0;
  }
  Options options;
  options.worker.tls_authority = getenv_or_empty("QUORATE_TLS_AUTHORITY");
  std::string error;
  if (!arguments.empty()) {
    error = parse_options({arguments.begin() + 1, arguments.end()}, options);
  }
  if (!error.empty()) {
    std::cerr << "quorate stream: " << error << "\n";
    return kExitUsage;
  }
  const bool is_worker = !arguments.empty() && arguments[0] == "worker" && options.scripts.empty();
  const bool is_export =
      !arguments.empty() && arguments[0] == "export" && options.scripts.size() == 1;
  if (is_worker || is_export || !options.worker.nodes.empty()) {
    if (const quorate::Status status = resolve_cluster(options.worker); !status.ok()) {
      return fail(status);
    }
  }
  if (is_worker) {
    return run_worker(options.worker);
  }
  if (is_export) {
    return export_state(options);
  }
  for (const SubcommandEntry& command : kCommands) {
    if (!options.scripts.empty() && arguments[0] == command.name) {
      return run_command(command, options);
    }
  }
  std::cerr << kHelp;
  return kExitUsage;
}
