// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/backup.h"

// quorate backup: creates, verifies and restores backups of a running cluster. A backup is either a
// single file, or an archive: a directory with base backups and the log of all later changes.
#include <unistd.h>

#include <boost/json/serialize.hpp>
#include <filesystem>

#include "base/format.h"
#include "base/text.h"
#include "programs/backup/archiver.h"
#include "programs/backup/backup_job.h"
#include "programs/backup/plan.h"
#include "programs/backup/restore.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"
#include "programs/system/stop_signal.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;

// Runs the command `kRun`, but rejects a URL as its argument, because the command would mistake it
// for a file name.
template <ExitCode (*kRun)(CommandContext&)>
ExitCode require_local_path(CommandContext& context) {
  const std::string& path = context.arguments().words[0];
  if (path.contains("://")) {
    return context.usage_error(
        str_format("'{}' is not a local path. Use - and a pipe, for example: quorate backup - | "
                   "aws s3 cp - s3://bucket/monday.qb",
                   path));
  }
  return kRun(context);
}

// ---- create, follow -----------------------------------------------------------------------------

struct BackupSummary {
  uint64_t at_ms = 0;
  uint64_t bytes = 0;
  std::vector<std::string> unchecked_nodes;
};

Result<HaltedGroupCutoffs> read_cutoffs(const Arguments& arguments) {
  HaltedGroupCutoffs cutoffs;
  for (const std::string& text : split_list(arguments.value("--before").value_or(""))) {
    const std::optional<state::CommandId> command = state::CommandId::parse(text);
    if (!command.has_value() || !cutoffs.emplace(command->group.value(), *command).second) {
      return Status(
          Code::kInvalidArgument,
          "--before needs one command for each halted group, such as 1-57-0 or 1-57-0,4-90-2");
    }
  }
  return cutoffs;
}

// A backup reads each group from one replica, and gets kNotFound if that replica is removed or its
// node restarts. It then starts again, unless a pipe has already received a part.
Result<BackupSummary> write_backup(CommandContext& context, const std::string& path,
                                   const BackupJob::Options& options) {
  constexpr int kAttemptsMax = 3;
  for (int attempt = 1;; ++attempt) {
    Result<BlockWriter> file = BlockWriter::create(path, BlockWriter::Mode::kPublishOnFinish);
    RETURN_IF_ERROR(file);
    const bool may_start_again = !file->is_pipe() && attempt < kAttemptsMax;
    ProgressReporter progress(&context.io());
    BackupJob job(context, std::move(*file), options, progress);
    Result<bool> is_complete = false;
    while (is_complete.ok() && !*is_complete) {
      is_complete = job.step();
    }
    if (is_complete.ok()) {
      return BackupSummary{job.at_ms(), job.bytes(), job.unchecked_nodes()};
    }
    if (is_complete.status().code() != Code::kNotFound || !may_start_again) {
      return is_complete.status();
    }
  }
}

ExitCode create(CommandContext& command_context) {
  const std::string& path = command_context.arguments().words[0];
  const bool is_survivor = command_context.arguments().has("--survivor");
  client::Options options = command_context.client_options();
  if (is_survivor && options.nodes.size() != 1) {
    return command_context.usage_error(
        "--survivor backs up a single node; name it with --node HOST:PORT");
  }
  const Result<HaltedGroupCutoffs> cutoffs = read_cutoffs(command_context.arguments());
  if (!cutoffs.ok()) {
    return command_context.usage_error(cutoffs.status().message());
  }
  if (path == "-" && command_context.io().out_is_terminal) {
    return command_context.usage_error(
        "standard output is a terminal; redirect it, or name a file");
  }
  if (std::error_code ignored; path != "-" && std::filesystem::is_regular_file(path, ignored) &&
                               !command_context.arguments().has("--force")) {
    return command_context.fail(Status(
        Code::kAlreadyExists, path + " exists; choose another name, or add --force to replace it"));
  }
  // With --survivor, use only the named node. A failover could reach a node whose replicas are
  // older or empty.
  if (is_survivor) {
    options.discovery = nullptr;
  }
  ConsoleIo io = command_context.io();
  if (path == "-" || path == "/dev/stdout") {
    io.out = io.error;
  }
  CommandContext context(command_context.arguments(), options, "backup help create", io);
  // Survive a closed output pipe, so that the nodes can still be told to release their snapshots.
  system::ignore_broken_pipes();
  const Result<BackupSummary> written =
      write_backup(context, path, {.is_survivor = is_survivor, .cutoffs = *cutoffs});
  if (!written.ok()) {
    const Status& status = written.status();
    const bool may_lack_majority = !is_survivor && info_of(status.code()).retry != RetrySafety::kNo;
    return context.fail(
        may_lack_majority ? status.with_message(
                                status.message() +
                                "; try again. Only if a majority is lost for good, use --survivor")
                          : status);
  }
  // Notify the cluster that a backup was made, so that it can update its metric for the time of the
  // last backup. A failure of this call is ignored, because the backup itself is complete.
  if (!is_survivor && cutoffs->empty()) {
    (void)context.call({.method = "POST", .target = "/cluster/backups"});
  }
  const json::object summary_json = {{"bytes", written->bytes}, {"as_of_ms", written->at_ms}};
  if (context.json()) {
    context.print(json::serialize(summary_json) + "\n");
  } else {
    context.print(
        str_format("ok, {}, as of {}\n", format_size(written->bytes), format_time(written->at_ms)));
  }
  for (const auto& [group, command] : *cutoffs) {
    io.error(
        str_format("The backup lacks command {} and all later commands of group {}, even if they "
                   "were acknowledged.\n",
                   command.text(), group));
  }
  for (const std::string& node : written->unchecked_nodes) {
    io.error(
        str_format("Node {} was not asked, and may have applied more. If you can, start it and "
                   "repeat the backup.\n",
                   node));
  }
  return ExitCode::kDone;
}

Result<Archiver::Options> read_follow_options(const Arguments& arguments) {
  const Result<Duration> base_interval =
      parse_duration_flag(arguments.value("--base-every").value_or("24h"), "--base-every");
  const Result<Duration> retention =
      parse_duration_flag(arguments.value("--keep").value_or("0s"), "--keep");
  RETURN_IF_ERROR(base_interval);
  RETURN_IF_ERROR(retention);
  if (arguments.words[0] == "-") {
    return Status(Code::kInvalidArgument, "an archive is a directory, so it cannot go to a pipe");
  }
  if (*base_interval < Duration::seconds(1)) {
    return Status(Code::kInvalidArgument, "--base-every must be at least 1s");
  }
  return Archiver::Options{.directory = arguments.words[0],
                           .base_interval_ms = static_cast<uint64_t>(base_interval->millis()),
                           .retention_ms = static_cast<uint64_t>(retention->millis()),
                           .exit_when_caught_up = arguments.has("--once")};
}

// Runs the archiver. The first signal only sets a flag, so that the archiver can finish its
// current step and sync its files before it exits.
ExitCode follow(CommandContext& context) {
  const Result<Archiver::Options> options = read_follow_options(context.arguments());
  if (!options.ok()) {
    return context.usage_error(options.status().message());
  }
  const system::GracefulStop stop;
  Archiver archiver(context, *options);
  const Status status = archiver.run(stop);
  if (!status.ok()) {
    return context.fail(status);
  }
  return ExitCode::kDone;
}

ExitCode forget(CommandContext& context) {
  const std::string& name = context.arguments().words[0];
  const Result<client::HttpResponse> response = context.call(
      {.method = "DELETE", .target = "/cluster/backup/archives/" + percent_encode(name)});
  if (response.status().code() == Code::kNotFound) {
    return context.fail(response.status().with_message(
        str_format("unknown archive '{}'. To find an archive's name, see the file 'archived' in "
                   "its directory, or the metric quorate_archive_lag_seconds",
                   name)));
  }
  return print_response(context, response, [](const json::object&) { return "ok\n"; });
}

// ---- verify -------------------------------------------------------------------------------------

void print_range(CommandContext& context, uint64_t from_ms, uint64_t to_ms) {
  const json::object summary_json = {{"from_ms", from_ms}, {"to_ms", to_ms}};
  if (context.json()) {
    context.print(json::serialize(summary_json) + "\n");
  } else if (from_ms == to_ms) {
    context.print(str_format("intact, as of {}\n", format_time(from_ms)));
  } else {
    context.print(str_format("intact from {} to {}\n", format_time(from_ms), format_time(to_ms)));
  }
}

// Verifies each base backup, and the log from there to the next base backup. Prints the time ranges
// that can be restored.
Status verify_archive(CommandContext& context, const std::string& path,
                      ProgressReporter& progress) {
  const Result<Archive> archive = Archive::open(path);
  RETURN_IF_ERROR(archive);
  Status problem;
  if (archive->base_paths.empty()) {
    problem = Status(Code::kNotFound, "no base backup found in " + path);
  }
  std::map<uint64_t, RestorePlan> plans;
  for (const auto& [number, base] : archive->base_paths) {
    Result<RestorePlan> plan =
        RestorePlan::from_base_backup(base, RestorePlan::BodyReadMode::kVerify, progress);
    if (problem.ok()) {
      problem = plan.status();
    }
    if (plan.ok()) {
      plans.emplace(number, std::move(*plan));
    }
  }
  uint64_t from_ms = 0;
  for (auto at = plans.begin(); at != plans.end(); ++at) {
    RestorePlan& plan = at->second;
    if (from_ms == 0) {
      from_ms = plan.as_of_ms();
    }
    const bool is_last = std::next(at) == plans.end();
    std::optional<uint64_t> until_ms;
    if (!is_last) {
      until_ms = std::next(at)->second.as_of_ms();
    }
    const Status status = plan.add_archive_logs(*archive, at->first, until_ms,
                                                RestorePlan::BodyReadMode::kVerify, progress);
    // The log should reach the next base backup without a gap. kPreconditionFailed does not mean
    // that entries were lost, only that the archiver has not yet copied the log up to the time of
    // the next base backup.
    const bool is_log_valid = status.ok() || status.code() == Code::kPreconditionFailed;
    if (!is_log_valid && problem.ok()) {
      problem = status;
    }
    if (is_last || !status.ok()) {
      progress.clear();
      print_range(context, std::exchange(from_ms, 0), plan.as_of_ms());
    }
  }
  return problem;
}

ExitCode verify(CommandContext& context) {
  const std::string& path = context.arguments().words[0];
  ProgressReporter progress(&context.io());
  std::error_code ignored;
  if (std::filesystem::is_directory(path, ignored)) {
    const Status status = verify_archive(context, path, progress);
    progress.clear();
    if (!status.ok()) {
      return context.fail(status);
    }
    return ExitCode::kDone;
  }
  const Result<RestorePlan> plan =
      RestorePlan::from_base_backup(path, RestorePlan::BodyReadMode::kVerify, progress);
  progress.clear();
  if (!plan.ok()) {
    return context.fail(plan.status());
  }
  print_range(context, plan->as_of_ms(), plan->as_of_ms());
  return ExitCode::kDone;
}

// ---- the command table --------------------------------------------------------------------------

constexpr FlagSpec kCreateFlags[] = {
    {"--force", "", "replace FILE if it exists"},
    {"--survivor", "", "copy the data of one node after a majority was lost for good"},
    {"--before", "NUMBER,...", "save a halted group as it was before this command"}};
constexpr FlagSpec kFollowFlags[] = {
    {"--once", "", "exit when the archive is up to date"},
    {"--base-every", "TIME", "how often to start a new base backup (default: 24h)"},
    {"--keep", "TIME", "retention period, such as 7d; older data is deleted"}};
constexpr FlagSpec kRestoreFlags[] = {
    {"--at", "TIME|REVISION", "restore an archive to this point in time (default: the latest)"},
    {"--keyspace", "NAME", "restore only this keyspace"},
    {"--missing", "", "restore only the missing keys of one keyspace, in all its databases"},
    {"--prefix", "PREFIX", "restore only missing keys with this prefix"},
    {"--shift-ttls", "", "restore keys and messages with the TTL they had left at backup time"},
    {"--no-queues", "", "leave out the queues"},
    {"--force", "", "restore into a non-empty cluster, overwriting its values"},
    {"--dry-run", "", "change nothing, and print what would be written and overwritten"}};

const Command kCommands[] = {
    {"create", "FILE|-", "Write the whole state of a running cluster to one file.",
     "The backup has every write that was acknowledged before the time that it prints. The file "
     "is\n"
     "compressed, and appears when it is complete. With -, it goes to standard output.\n"
     "If FILE has a dot or a slash, you can leave out 'create'. Examples:\n"
     "  quorate backup monday.qb\n"
     "  quorate backup - | tee monday.qb | quorate backup verify -\n"
     "If a majority of the nodes was lost for good, save the data of a surviving node:\n"
     "  quorate backup rescue.qb --survivor --node 10.0.0.1:8001\n"
     "If a group is halted at a command that can be neither retried nor skipped, give its number\n"
     "as in --before 1-57-0. The backup then lacks that command and the group's later ones.",
     kCreateFlags, 1, 1, require_local_path<create>},
    {"follow", "DIR", "Keep an archive: a backup, and the log of every change since then.",
     "You can restore any time since the first backup: quorate restore DIR --at TIME. While no\n"
     "archiver runs, the cluster keeps the log for it, up to storage.backup_log_max. Examples:\n"
     "  quorate backup follow /var/backups/quorate --keep 7d\n"
     "  quorate backup follow /var/backups/quorate --once    # from cron",
     kFollowFlags, 1, 1, require_local_path<follow>},
    {"forget",
     "ARCHIVE",
     "Stop keeping the log for an archive that is no longer updated.",
     "'quorate backup follow' prints the name of its archive, and 'quorate cluster status' names\n"
     "lagging archives. This command does not touch the archive's files. Example:\n"
     "  quorate backup forget 5f0c2a91b7d3",
     {},
     1,
     1,
     forget},
    {"verify",
     "FILE|DIR|-",
     "Check every checksum of a backup or an archive, and that nothing is missing.",
     "It prints which time ranges can be restored, and fails if an archive has a gap. Examples:\n"
     "  quorate backup verify monday.qb\n  quorate backup verify /var/backups/quorate",
     {},
     1,
     1,
     require_local_path<verify>},
};

const Command kRestoreCommand = {
    "restore",
    "FILE|DIR|-",
    "Restore an empty cluster from a backup, or to a point in time.",
    "The cluster can have any number of nodes. Existing users and tokens are not changed. Stream\n"
    "jobs do not run until you call 'quorate stream resume'. With -, the backup is read from\n"
    "standard input into a temporary file in $TMPDIR or /var/tmp. Examples:\n"
    "  quorate restore monday.qb --node 10.0.0.1:8001\n"
    "  quorate restore /var/backups/quorate --at 2026-01-31T10:00:00Z\n"
    "  quorate restore /var/backups/quorate --at 3:120 --keyspace orders\n"
    "To recover deleted keys in a cluster that is in use, and keep later writes:\n"
    "  quorate restore /var/backups/quorate --at 2026-01-31T10:00:00Z --missing\n"
    "  quorate restore /var/backups/quorate --at 2026-01-31T10:00:00Z --prefix user:7\n"
    "To undo the first FLUSHALL after a time (likewise flushdb: and drop:), as 'quorate cluster\n"
    "events' recommends:\n"
    "  quorate restore DIR --missing --keyspace shop --at flushall:2026-01-31T10:00:00Z",
    kRestoreFlags,
    1,
    1,
    require_local_path<restore>};

}  // namespace

std::span<const Command> backup_commands() { return kCommands; }

std::span<const FlagSpec> restore_flags() { return kRestoreFlags; }

ExitCode backup_main(const std::vector<std::string>& words, ConsoleIo& io) {
  constexpr std::string_view kIntro =
      "Backups of a running cluster: one file with checksums, or an archive of every change.";
  // "quorate backup FILE" is short for "quorate backup create FILE". In the short form, FILE must
  // be "-", or contain a dot or a slash. Any other word is more likely a misspelt command.
  const auto is_command = [](const std::string& word) {
    return word != "-" && (word.starts_with("-") || word.find_first_of("./") == std::string::npos);
  };
  if (!words.empty() && words[0] == "restore") {
    io.error("quorate: no such command: backup restore; did you mean quorate restore?\n");
    return ExitCode::kUsage;
  }
  if (words.empty() || is_command(words[0])) {
    return run_command("backup", kIntro, kCommands, words, io);
  }
  std::vector<std::string> full_words = {"create"};
  full_words.append_range(words);
  return run_command("backup", kIntro, kCommands, full_words, io);
}

ExitCode restore_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_standalone_command(kRestoreCommand, words, io);
}

}  // namespace quorate::cli
