// SPDX-License-Identifier: Apache-2.0
#include "bench/measure/measure_command.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <iostream>

#include "base/format.h"
#include "base/text.h"
#include "bench/common/peers.h"
#include "bench/measure/results.h"
#include "programs/cli/bench_help.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/system/files.h"
#include "programs/system/stop_signal.h"

namespace quorate::bench {
namespace {

using cli::ExitCode;

// The exit code with which a shell reports Ctrl-C.
constexpr auto kInterrupted = static_cast<ExitCode>(system::kExitBySignal + SIGINT);

constexpr std::string_view kInterruptedReason = "the run was interrupted";

// Benchmarks that compare runs need the same names each time. Users must not choose one, because
// the run removes all objects with its name.
constexpr cli::FlagSpec kFixedNameFlag = {"--developer-name", "NAME",
                                          "the name of the run's objects"};

// Shows the progress on standard error: in a terminal as one line that changes, and otherwise as
// one line for each step. With --json, a program can also see when each step begins and ends.
class ProgressPrinter {
 public:
  ProgressPrinter(cli::CommandContext& command, double seconds)
      : io_(command.io()), shows_all_phases_(command.json()), seconds_(seconds) {}

  void show(std::string_view load, std::string_view step, const LoadProgress& progress) {
    const std::string title = step.empty() ? std::string(load) : str_format("{} ({})", load, step);
    if (progress.phase != LoadPhase::kMeasuring) {
      const bool has_ended = progress.phase == LoadPhase::kEnded;
      return print((has_ended ? "checking " : "warming up ") + title, shows_all_phases_);
    }
    if (progress.seconds == 0) {
      return print(str_format("measuring {} for {} s", title, seconds_), true);
    }
    std::string line = str_format("{}: {:.0f} of {} s, {} operations a second", title,
                                  progress.seconds, seconds_, grouped_digits(progress.per_second));
    if (progress.failures > 0) {
      line += ", " + cli::pluralize(progress.failures, "failed request");
    }
    print(line, false);
  }
  // The space keeps the line blank in a recording that ignores escape sequences.
  void clear() { print(" \r", false); }

 private:
  void print(const std::string& line, bool is_logged) {
    if (is_terminal_) {
      io_.error("\r\x1b[K" + line);
    } else if (is_logged) {
      io_.error(line + "\n");
    }
  }

  cli::ConsoleIo& io_;
  const bool shows_all_phases_;
  const double seconds_;
  const bool is_terminal_ = isatty(STDERR_FILENO) == 1;
};

Status remove_abandoned(OwnedObjects& objects, cli::ConsoleIo& io) {
  const char* const what = objects.directory().empty() ? "objects" : "files";
  if (const Status status = objects.remove_all(); !status.ok()) {
    io.error(str_format("quorate: cannot remove the {} of the run {}: {}\n", what, objects.name(),
                        status.to_string()));
    return status;
  }
  io.error(str_format("removed the {} of the run {}\n", what, objects.name()));
  return Status::success();
}

class MeasureCommand {
 public:
  MeasureCommand(cli::CommandContext& command, std::string_view load, MeasureSettings settings)
      : command_(command),
        load_(load),
        settings_(std::move(settings)),
        progress_(command, settings_.seconds) {}

  ExitCode run() {
    Result<system::AtomicFileWriter> report = system::AtomicFileWriter();
    if (!settings_.report_path.empty()) {
      report = system::AtomicFileWriter::open(settings_.report_path);
    }
    if (!report.ok()) {
      return command_.fail_input(report.status());
    }
    raise_open_file_limit();
    offer_removal(OwnedObjects::find_abandoned(http_, kThisHost));
    Status status = settings_.cluster_sizes.empty() ? measure_given() : measure_local_clusters();
    if (has_measured_) {
      const Status written = publish(*report);
      if (status.ok()) {
        status = written;
      }
    } else if (is_interrupted()) {
      say(describe_interruption(runs_, settings_.seconds));
    } else {
      command_.io().error(left_out_text(runs_));
    }
    if (!status.ok() && has_measured_) {
      command_.io().error(str_format("quorate: {}\n", status.to_string()));
    } else if (!status.ok() && !is_interrupted()) {
      return command_.fail(status);
    }
    if (!has_passed_) {
      return ExitCode::kRefused;
    }
    return is_interrupted() ? kInterrupted : cli::exit_code_of(status.code());
  }

 private:
  [[nodiscard]] bool is_interrupted() const { return stop_ && stop_->is_requested(); }
  void say(const std::string& text) { command_.io().error(cli::wrapped(text)); }

  Status measure_given() {
    const Result<boost::json::object> status = call_json(http_, "GET /cluster/status");
    RETURN_IF_ERROR(status);
    const std::string identity = cli::get_bytes(*status, "cluster");
    offer_removal(OwnedObjects::find_abandoned(http_, identity));
    stop_.emplace();
    say(
        str_format("This load will slow the cluster's other clients. It uses only objects whose "
                   "names begin with {}, and removes them at the end.",
                   settings_.name));
    return measure(command_.client_options(), *status, identity);
  }

  void offer_removal(std::vector<OwnedObjects> abandoned) {
    for (OwnedObjects& objects : abandoned) {
      const std::string directory = objects.directory();
      const std::string finding =
          str_format("The run {} was killed or could not clean up, and has left its {}.",
                     objects.name(), directory.empty() ? "objects" : "files in " + directory);
      if (isatty(STDIN_FILENO) != 1 || tcgetpgrp(STDIN_FILENO) != getpgrp()) {
        say(finding + " To remove them, run: quorate bench clean");
        continue;
      }
      command_.io().error(finding + " Remove them? [y/N] ");
      std::string reply;
      if (std::getline(std::cin, reply) && (reply.starts_with('y') || reply.starts_with('Y'))) {
        std::ignore = remove_abandoned(objects, command_.io());
      }
    }
  }

  Status measure_local_clusters() {
    stop_.emplace();
    // These variables describe the user's cluster, which a stream worker must not join.
    for (const char* name : {"QUORATE_NODES", "QUORATE_TLS_AUTHORITY", "QUORATE_TOKEN",
                             "QUORATE_USER", "QUORATE_PASSWORD"}) {
      unsetenv(name);
    }
    std::error_code error;
    const std::string directory = (std::filesystem::absolute(settings_.directory, error) /
                                   ("quorate-bench-" + client::new_idempotency_key().substr(0, 8)))
                                      .lexically_normal();
    OwnedObjects files(http_, kThisHost, settings_.name, settings_.stream_pool);
    RETURN_IF_ERROR(files.claim(ObjectKind::kDirectory, directory));
    if (!std::filesystem::create_directories(directory, error)) {
      std::ignore = files.remove_all();
      return {Code::kInvalidArgument,
              str_format("cannot create {}: {}", directory, error.message())};
    }
    say("All nodes and the load share this host, so more nodes have no more CPUs or disks.");
    Status status;
    for (const uint32_t nodes : settings_.cluster_sizes) {
      if (status.ok() && has_passed_ && !is_interrupted()) {
        status = measure_local_cluster(nodes, directory + "/cluster");
        std::filesystem::remove_all(directory + "/cluster", error);
      }
    }
    const Status removed = files.remove_all();
    return status.ok() ? removed : status;
  }

  Status measure_local_cluster(uint32_t nodes, const std::string& directory) {
    say(str_format("starting a cluster of {}", cli::pluralize(nodes, "node")));
    Arguments quiet;
    quiet.is_quiet = true;
    const QuorateStore store(quiet, directory, nodes);
    const uint16_t leader = store.leader();
    client::Options options = {.nodes = {}, .timeout = command_.client_options().timeout};
    for (const uint16_t port : store.http_ports()) {
      options.nodes.push_back(Address{"127.0.0.1", port}.text());
    }
    client::HttpClient http(options);
    std::optional<ChildProcess> worker;
    if (load_ == "streams" || load_ == "all") {
      worker.emplace(
          Words{quorate_program(), "stream", "worker", "--cluster",
                Address{"127.0.0.1", leader}.text(), "--checkpoints", directory + "/checkpoints"},
          directory + "/worker.log");
      wait_for("the stream worker", [&] {
        return worker->has_exited() || store.http_get("/v1/stream-workers").contains("\"slots\"");
      });
    }
    const Result<boost::json::object> status = call_json(http, "GET /cluster/status");
    RETURN_IF_ERROR(status);
    return measure(options, *status, "");
  }

  // Runs the loads against one cluster. `identity` is empty for a temporary one.
  Status measure(const client::Options& options, const boost::json::object& cluster_status,
                 const std::string& identity) {
    ClusterMonitor cluster(options);
    RETURN_IF_ERROR(cluster.start(cluster_status));
    report_unreachable(cli::get_list(cluster.description(), "nodes"), options.nodes);
    client::HttpClient http(cluster.client_options());
    OwnedObjects objects(http, identity, settings_.name, settings_.stream_pool);
    runs_.push_back({{"cluster", cluster.description()},
                     {"loads", boost::json::array()},
                     {"left_out", boost::json::array()}});
    for (const Workload& workload : workloads()) {
      if (load_ != "all" && load_ != workload.name) {
        continue;
      }
      if (is_interrupted()) {
        leave_out(workload, kInterruptedReason);
        continue;
      }
      const Status measured = measure_load(
          workload, {settings_, http, cluster, objects, [this] { return is_interrupted(); },
                     [&](std::string_view step, const LoadProgress& progress) {
                       progress_.show(workload.name, step, progress);
                     },
                     [this](const std::string& sentence) { say(sentence); }});
      if (const Status removed = objects.remove_all(); !removed.ok()) {
        return removed.with_message(
            str_format("{}\nThe objects of {} are left. To remove them, run: quorate bench clean",
                       removed.message(), settings_.name));
      }
      RETURN_IF_ERROR(measured);
    }
    return has_measured_ ? Status::success()
                         : Status(Code::kPreconditionFailed, "no load could run");
  }

  void report_unreachable(const boost::json::array& nodes, const std::vector<std::string>& given) {
    for (const boost::json::value& value : nodes) {
      const boost::json::object& node = value.as_object();
      if (cli::get_flag(node, "reachable")) {
        continue;
      }
      const std::string address = cli::get_bytes(node, "address");
      std::string name = str_format("Node {}", cli::get_number(node, "id"));
      if (!address.empty()) {
        name += str_format(" ({})", cli::escape_for_terminal(address));
      }
      if (!cli::get_flag(node, "alive") || std::ranges::contains(given, address)) {
        say(name + " does not respond.");
      } else if (settings_.route != Route::kGiven) {
        say(name + " is not reached directly. If it is running, list it in --node.");
      }
    }
  }

  Status measure_load(const Workload& workload, const WorkloadContext& context) {
    const Result<WorkloadResult> result = workload.run(context);
    progress_.clear();
    if (result.ok() && !result->steps.empty()) {
      has_measured_ = true;
      has_passed_ = has_passed_ && std::ranges::all_of(result->steps, &LoadStats::has_passed);
      runs_.back().at("loads").as_array().push_back(load_to_json(workload.name, *result, context));
      return Status::success();
    }
    if (result.ok() || is_interrupted()) {
      leave_out(workload, kInterruptedReason);
      return Status::success();
    }
    const Status& error = result.status();
    const bool is_denied = error.code() == Code::kPermissionDenied;
    const std::string needs = "needs " + required_grants(workload.name, settings_);
    if (load_ == "all" && (is_denied || error.code() == Code::kPreconditionFailed)) {
      leave_out(workload, is_denied ? "it " + needs : std::string(error.message()));
      return Status::success();
    }
    if (is_denied) {
      return error.with_message(str_format("the load {} {}; 'quorate help bench' lists the grants",
                                           workload.name, needs));
    }
    return error;
  }

  void leave_out(const Workload& workload, std::string_view reason) {
    runs_.back().at("left_out").as_array().push_back({{"name", workload.name}, {"reason", reason}});
  }

  Status publish(system::AtomicFileWriter& report) {
    const boost::json::object results = {
        {"passed", has_passed_},
        {"interrupted", is_interrupted()},
        {"interruption", is_interrupted() ? describe_interruption(runs_, settings_.seconds) : ""},
        {"version", QUORATE_VERSION},
        {"name", settings_.name},
        {"load", load_},
        {"started_at_ms", started_at_.time_since_epoch() / std::chrono::milliseconds(1)},
        {"settings", describe_settings()},
        {"generator", describe_host()},
        {"runs", runs_}};
    command_.print(command_.json() ? json_text(results) + "\n" : summary_text(results));
    if (settings_.report_path.empty()) {
      return Status::success();
    }
    RETURN_IF_ERROR(report.write(report_html(results)));
    RETURN_IF_ERROR(report.finish());
    command_.io().error(str_format("The report is in {}.\n", settings_.report_path));
    return Status::success();
  }

  [[nodiscard]] boost::json::object describe_settings() const {
    return {{"seconds", settings_.seconds},
            {"warm_up_seconds", settings_.warm_up_seconds},
            {"rate", settings_.per_second},
            {"partitions", command_.arguments().value("--partitions").value_or("")},
            {"temporary_clusters", !settings_.cluster_sizes.empty()}};
  }

  [[nodiscard]] static boost::json::object describe_host() {
    const HostFacts host = read_host_facts();
    return {{"host", host.name},
            {"cpu", host.cpu_model},
            {"cores", host.cores},
            {"memory_gib", rounded_for_json(host.memory_gib)},
            {"kernel", host.kernel}};
  }

  cli::CommandContext& command_;
  const std::string_view load_;
  const MeasureSettings settings_;
  const std::chrono::system_clock::time_point started_at_ = std::chrono::system_clock::now();
  client::HttpClient http_ =
      client::HttpClient(command_.client_options());  // for the given cluster
  ProgressPrinter progress_;
  std::optional<system::GracefulStop> stop_;  // until it exists, Ctrl-C ends the process
  boost::json::array runs_;
  bool has_measured_ = false;
  bool has_passed_ = true;
};

// A run whose objects cannot be removed does not keep those of the others.
ExitCode run_clean(cli::CommandContext& command) {
  client::HttpClient http(command.client_options());
  boost::json::array names;
  Status last_error;
  const auto clean = [&](const std::string& cluster) {
    for (OwnedObjects& objects : OwnedObjects::find_abandoned(http, cluster)) {
      if (const Status removed = remove_abandoned(objects, command.io()); removed.ok()) {
        names.emplace_back(objects.name());
      } else {
        last_error = removed;
      }
    }
  };
  clean(kThisHost);
  const Result<boost::json::object> status = call_json(http, "GET /cluster/status");
  if (!status.ok()) {
    return command.fail(status.status());
  }
  clean(cli::get_bytes(*status, "cluster"));
  if (command.json()) {
    command.print(json_text({{"removed", names}}) + "\n");
  } else if (names.empty() && last_error.ok()) {
    command.print("no run has left any objects\n");
  }
  return cli::exit_code_of(last_error.code());
}

bool has_flag(std::span<const cli::FlagSpec> flags, std::string_view name) {
  return std::ranges::contains(flags, name, &cli::FlagSpec::name);
}

// Adds the flags among `words` that the help of a command does not list. Those of other loads are
// parsed only to be refused by name, because the parser would take them for typing errors.
std::vector<cli::FlagSpec> parsed_flags(const cli::Command& command,
                                        const std::vector<std::string>& words) {
  std::vector<cli::FlagSpec> flags(std::from_range, command.flags);
  std::vector<cli::FlagSpec> others = {kFixedNameFlag};
  for (const cli::Command& other : cli::kBenchCommands) {
    others.append_range(other.flags);
  }
  for (const cli::FlagSpec& flag : others) {
    if (std::ranges::contains(words, flag.name) && !has_flag(flags, flag.name)) {
      flags.push_back(flag);
    }
  }
  return flags;
}

// Runs the command with this index in kBenchCommands.
template <size_t kIndex>
ExitCode run_bench_command(cli::CommandContext& command) {
  constexpr std::string_view kName = cli::kBenchCommands[kIndex].name;
  for (const cli::Command& other : cli::kBenchCommands) {
    for (const cli::FlagSpec& flag : other.flags) {
      if (command.arguments().has(flag.name) &&
          !has_flag(cli::kBenchCommands[kIndex].flags, flag.name)) {
        return command.usage_error(str_format("{} does not apply to {}", flag.name, kName));
      }
    }
  }
  if (kName == "clean") {
    return run_clean(command);
  }
  Result<MeasureSettings> settings = read_settings(kName, command.arguments());
  if (!settings.ok()) {
    return command.usage_error(settings.status().message());
  }
  return MeasureCommand(command, kName, std::move(*settings)).run();
}

}  // namespace

int measure_main(const std::vector<std::string>& words) {
  constexpr size_t kCount = std::size(cli::kBenchCommands);
  std::vector<cli::Command> commands(std::from_range, cli::kBenchCommands);
  [&]<size_t... kIndex>(std::index_sequence<kIndex...>) {
    ((commands[kIndex].run = run_bench_command<kIndex>), ...);
  }(std::make_index_sequence<kCount>());
  std::array<std::vector<cli::FlagSpec>, kCount> flags;
  for (size_t at = 0; at < kCount; ++at) {
    flags[at] = parsed_flags(commands[at], words);
    commands[at].flags = flags[at];
  }
  cli::ConsoleIo io = cli::standard_io();
  const ExitCode code = cli::run_command("bench", cli::kBenchIntro, commands, words, io);
  if (code == kInterrupted) {
    system::exit_by_signal(SIGINT);
  }
  return static_cast<int>(code);
}

}  // namespace quorate::bench
