// SPDX-License-Identifier: Apache-2.0
// quorate worker: parses the flags, and chooses the worker's name and state directory.
#include <sys/file.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <mutex>

#include "base/format.h"
#include "base/text.h"
#include "clients/http/http_client.h"
#include "programs/runner/ctest.h"
#include "programs/runner/processors.h"
#include "programs/system/descriptor.h"
#include "programs/system/files.h"
#include "programs/worker/commands.h"
#include "programs/worker/task_client.h"
#include "programs/worker/worker.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;

constexpr cli::FlagSpec kWorkerFlags[] = {
    {"--pool", "POOL", "the pool to join (default: 'default')"},
    {"--name", "NAME", "name of the worker (default: the host name)"},
    {"--cpu", "N", "CPUs available to tasks (default: all)"},
    {"--memory", "SIZE", "memory for tasks, such as 16g (default: all)"},
    {"--slots", "NAME=N,...", "other resources that tasks may require, such as gpu=2"},
    {"--labels", "NAME,...", "labels that tasks may require; name, OS and architecture are added"},
    {"--resource-spec-file", "FILE", "resources for CTest's RESOURCE_GROUPS; adds to --slots"},
    {"--dir", "DIRECTORY",
     "directory for results and output (default: ~/.local/state/quorate/workers)"},
    {"--keep-output", "SIZE", "disk space for the complete output of tasks (default: 1g)"},
    {"--listen", "HOST:PORT", "address that serves task output (default: any free port)"},
    {"--lease", "DURATION",
     "the cluster reassigns this worker's tasks after this long without a heartbeat (default: "
     "10s)"}};

constexpr std::string_view kWorkerHelp =
    R"(It runs the tasks that 'quorate exec', 'quorate test' and other clients submit, each in its
own process group. After SIGTERM or Ctrl-C, it takes no more tasks and exits when its tasks have
ended. A second signal kills them, and they run elsewhere.

Examples:
  quorate worker
  quorate worker --node build-1:8001 --pool gpu --slots gpu=2 --labels cuda12)";

// Locks a state directory. Returns kAlreadyExists if another worker is using it.
Result<system::Descriptor> lock_folder(const fs::path& folder) {
  std::error_code error;
  fs::create_directories(folder, error);
  fs::permissions(folder, fs::perms::owner_all, error);
  const fs::path path = folder / "lock";
  system::Descriptor file(::open(path.c_str(), O_CREAT | O_RDWR | O_CLOEXEC, 0600));
  if (!file.is_open()) {
    return Status(Code::kUnavailable,
                  str_format("cannot write {}: {}", path.string(), std::strerror(errno)));
  }
  if (flock(file.get(), LOCK_EX | LOCK_NB) != 0) {
    return Status(Code::kAlreadyExists, str_format("a worker uses {} already", folder.string()));
  }
  return file;
}

// Chooses a worker name whose state directory is not locked by another worker. The default is the
// host name, with a suffix if necessary: the second worker on host build-3 is called build-3-2.
Result<system::Descriptor> choose_name_and_lock_folder(const cli::Arguments& arguments,
                                                       WorkerOptions& options) {
  const fs::path workers_dir =
      arguments.value("--dir").value_or(system::state_folder() + "/workers");
  const std::optional<std::string> name_flag = arguments.value("--name");
  const std::string base_name = name_flag.value_or(runner::host_name());
  for (int number = 1;; ++number) {
    options.offer.name = base_name + (number == 1 ? "" : str_format("-{}", number));
    options.folder = fs::absolute(workers_dir / options.offer.name).string();
    Result<system::Descriptor> lock = lock_folder(options.folder);
    if (lock.ok() || name_flag || lock.status().code() != Code::kAlreadyExists) {
      return lock;
    }
  }
}

Status read_size_flags(const cli::Arguments& arguments, WorkerOptions& options) {
  const std::pair<std::string_view, uint64_t*> sizes[] = {
      {"--memory", &options.offer.memory}, {"--keep-output", &options.output_bytes_max}};
  for (const auto& [flag, size] : sizes) {
    if (const auto text = arguments.value(flag)) {
      const Result<uint64_t> bytes = parse_byte_size(*text, flag);
      RETURN_IF_ERROR(bytes);
      *size = *bytes;
    }
  }
  if (const auto text = arguments.value("--lease")) {
    const Result<Duration> lease = cli::parse_duration_flag(*text, "--lease", kTaskDurationLimits);
    RETURN_IF_ERROR(lease);
    options.offer.lease = *lease;
  }
  return Status::success();
}

// Reads --slots and --resource-spec-file. "--slots gpu=2" creates two resources of type gpu, with
// the IDs 0 and 1, each of which one test can use at a time.
Status read_slots(const cli::Arguments& arguments, WorkerOptions& options) {
  const Result<ResourceAmounts> amounts =
      parse_resource_amounts(arguments.value("--slots").value_or(""), "--slots");
  RETURN_IF_ERROR(amounts);
  for (const auto& [name, count] : amounts->slots) {
    for (uint64_t id = 0; id < count; ++id) {
      options.resources.add(name, std::to_string(id), 1);
    }
  }
  if (const auto path = arguments.value("--resource-spec-file")) {
    const Result<std::string> text = runner::read_text_file(*path);
    RETURN_IF_ERROR(text);
    const Status status = runner::read_resources(*text, options.resources);
    if (!status.ok()) {
      return status.with_message(str_format("{}: {}", *path, status.message()));
    }
  }
  for (const auto& [type, total] : options.resources.totals()) {
    options.offer.slots[type] = total;
  }
  return Status::success();
}

Result<WorkerOptions> worker_options(const cli::CommandContext& context) {
  const cli::Arguments& arguments = context.arguments();
  WorkerOptions options;
  options.client = context.client_options();
  options.client.on_retry = {};  // Link logs an outage once, not for each call
  options.offer.pool = arguments.value("--pool").value_or("default");
  options.offer.cpu = runner::usable_cpu_count();
  if (const auto text = arguments.value("--cpu")) {
    const Result<ResourceAmounts> cpu = parse_resource_amounts("cpu=" + *text, "--cpu");
    RETURN_IF_ERROR(cpu);
    options.offer.cpu = cpu->cpu;
  }
  options.offer.memory =
      static_cast<uint64_t>(sysconf(_SC_PHYS_PAGES)) * static_cast<uint64_t>(sysconf(_SC_PAGESIZE));
  RETURN_IF_ERROR(read_size_flags(arguments, options));
  RETURN_IF_ERROR(read_slots(arguments, options));
  options.listen_address = arguments.value("--listen").value_or("");
  return options;
}

void add_labels(const cli::Arguments& arguments, WorkerOffer& offer) {
  utsname system = {};
  offer.labels = split_list(arguments.value("--labels").value_or(""));
  offer.labels.push_back(offer.name);
  offer.labels.emplace_back(verbs::kCommandWorkerLabel);
  if (uname(&system) == 0) {
    offer.labels.emplace_back("linux");
    offer.labels.emplace_back(system.machine);
  }
}

cli::ExitCode run_worker_command(cli::CommandContext& context) {
  Result<WorkerOptions> options = worker_options(context);
  if (!options.ok()) {
    return context.usage_error(options.status().message());
  }
  const Result<system::Descriptor> lock =
      choose_name_and_lock_folder(context.arguments(), *options);
  if (!lock.ok()) {
    return context.fail(lock.status());
  }
  add_labels(context.arguments(), options->offer);
  std::mutex mutex;
  options->log = [&](const std::string& line) {
    const std::lock_guard guard(mutex);
    context.io().error(str_format("quorate worker {}: {}\n", options->offer.name, line));
  };
  options->log(str_format("pool {}, {}{}, cluster at {}", options->offer.pool, options->offer.cpu,
                          options->offer.cpu == 1 ? " CPU" : " CPUs",
                          options->client.nodes.front()));
  const Status status = run_worker(*options);
  if (!status.ok()) {
    return context.fail(status);
  }
  return cli::ExitCode::kDone;
}

}  // namespace

}  // namespace quorate::worker

namespace quorate::cli {

std::span<const FlagSpec> worker_flags() { return worker::kWorkerFlags; }

ExitCode worker_main(const std::vector<std::string>& words, ConsoleIo& io) {
  client::hide_environment_secrets();
  static constexpr Command kCommand = {"worker",
                                       "",
                                       "Run tasks of a cluster on this host.",
                                       worker::kWorkerHelp,
                                       worker::kWorkerFlags,
                                       0,
                                       0,
                                       worker::run_worker_command};
  return run_standalone_command(kCommand, words, io);
}

}  // namespace quorate::cli
