// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/backup.h"

// quorate backup: saves a running cluster to one file, or continuously to an archive that also has
// every later change of a key. It also verifies and restores both kinds of backup.
#include <algorithm>
#include <boost/json/serialize.hpp>
#include <csignal>
#include <filesystem>

#include "cli/commands.h"
#include "cli/requests.h"
#include "programs/quorate/backup/cluster_copy.h"
#include "programs/quorate/backup/follower.h"
#include "programs/quorate/backup/plan.h"
#include "programs/quorate/backup/restore.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;

// Runs the command `kRun` only if its argument is a local path. Without this check, a URL or "-"
// would silently be used as a file name.
template <Exit (*kRun)(Session&)>
Exit with_local_path(Session& session) {
  const std::string& path = session.arguments().words[0];
  if (path == "-" || path.find("://") != std::string::npos) {
    return session.usage_error("'" + path +
                               "' is not a local path: backups cannot use standard input or "
                               "output, or a URL. Use a file, and copy it with another tool");
  }
  return kRun(session);
}

// ---- create, follow ----------------------------------------------------------------------------

struct Copied {
  uint64_t entries = 0;
  uint64_t queues = 0;
  uint64_t messages = 0;
  SettingsCount settings = {};
};

Result<Copied> copy_all(Session& session, const std::string& path) {
  Result<BackupWriter> file = BackupWriter::open(path);
  RETURN_IF_ERROR(file);
  Result<ClusterShape> shape = shape_of(session);
  RETURN_IF_ERROR(shape);
  ClusterCopy copy(session, std::move(*file), std::move(*shape));
  for (;;) {
    const Result<bool> whole = copy.step();
    RETURN_IF_ERROR(whole);
    if (*whole) {
      return Copied{copy.entries(), copy.queues().queues(), copy.queues().messages(),
                    copy.settings()};
    }
  }
}

// Copies the data of the one node that --node names, after the majority was lost. The client must
// not fail over to another node, whose replicas may be older or empty.
Result<Copied> copy_survivor(Session& session, const std::string& path) {
  client::Options options = session.client_options();
  options.others = nullptr;
  Session survivor(session.arguments(), options, "backup help create", session.io());
  return copy_all(survivor, path);
}

Exit create(Session& session) {
  const std::string& path = session.arguments().words[0];
  const bool is_survivor = session.arguments().has("--survivor");
  if (is_survivor && session.client_options().nodes.size() != 1) {
    return session.usage_error("--survivor copies one node: name it by --node HOST:PORT");
  }
  const Result<Copied> copied =
      is_survivor ? copy_survivor(session, path) : copy_all(session, path);
  if (!copied.ok()) {
    return session.fail(copied.status());
  }
  // Tell the cluster, which reports the time of the last backup as a metric. A failure is ignored,
  // because the backup itself is complete.
  if (!is_survivor) {
    (void)session.call({.method = "POST", .target = "/cluster/backups", .idempotent = true});
  }
  json::object said = {
      {"entries", copied->entries}, {"queues", copied->queues}, {"messages", copied->messages}};
  copied->settings.write(said);
  session.print(session.json() ? json::serialize(said) + "\n"
                               : "ok, " + std::to_string(copied->entries) + " entries" +
                                     describe_queues(copied->queues, copied->messages) +
                                     copied->settings.text() + " in " + path + "\n");
  return Exit::kDone;
}

volatile bool stop_was_asked = false;

Result<Follower::Options> read_follow_options(const Arguments& arguments) {
  const Result<Duration> every =
      parse_span(arguments.value("--base-every").value_or("24h"), "--base-every");
  const Result<Duration> keep = parse_span(arguments.value("--keep").value_or("0s"), "--keep");
  RETURN_IF_ERROR(every);
  RETURN_IF_ERROR(keep);
  return Follower::Options{.directory = arguments.words[0],
                           .base_every_ms = static_cast<uint64_t>(every->millis()),
                           .keep_ms = static_cast<uint64_t>(keep->millis()),
                           .once = arguments.has("--once")};
}

// Runs the archiver. SIGINT and SIGTERM only set a flag, so that the archiver can finish its
// current step and sync its files before it exits.
Exit follow(Session& session) {
  const Result<Follower::Options> options = read_follow_options(session.arguments());
  if (!options.ok()) {
    return session.usage_error(options.status().message());
  }
  for (const int signal : {SIGINT, SIGTERM}) {
    (void)std::signal(signal, [](int) { stop_was_asked = true; });
  }
  Follower follower(session, *options);
  const Status status = follower.run(stop_was_asked);
  return status.ok() ? Exit::kDone : session.fail(status);
}

// ---- verify ------------------------------------------------------------------------------------

Exit verify_file(Session& session, const std::string& path) {
  const Result<Contents> contents = read_contents(path);
  if (!contents.ok()) {
    return session.fail(contents.status());
  }
  json::object said = {
      {"groups", contents->begins.size()},   {"keyspaces", contents->keyspaces.size()},
      {"indexes", contents->indexes.size()}, {"entries", contents->entries},
      {"queues", contents->queues},          {"messages", contents->messages}};
  contents->settings.write(said);
  session.print(session.json() ? json::serialize(said) + "\n"
                               : "whole: " + std::to_string(contents->begins.size()) + " groups, " +
                                     std::to_string(contents->keyspaces.size()) + " keyspaces, " +
                                     std::to_string(contents->indexes.size()) + " indexes, " +
                                     std::to_string(contents->entries) + " entries" +
                                     describe_queues(contents->queues, contents->messages) +
                                     contents->settings.text() + "\n");
  return Exit::kDone;
}

// The result of checking the changes that follow one base backup. Any time from that base up to
// `to_ms` can be restored. `problem` says why the range ends early, if it does.
struct Stretched {
  uint64_t to_ms = 0;
  Status problem;
};

Stretched check_stretch(const std::string& path, uint64_t end) {
  Plan::Wishes wishes{.takes_less = true};
  if (end != 0) {
    wishes.point.at_ms = end;
  }
  const Result<Plan> plan = Plan::make(path, wishes);
  if (!plan.ok()) {
    return {0, plan.status()};
  }
  return {end != 0 && plan->shortfall().ok() ? end : plan->known_ms(), plan->shortfall()};
}

Exit verify_archive(Session& session, const std::string& path) {
  const Result<Archive> archive = Archive::open(path);
  if (!archive.ok()) {
    return session.fail(archive.status());
  }
  std::vector<uint64_t> begins;
  Status problem = archive->bases().empty()
                       ? Status(Code::kNotFound, "no base backup found in " + path)
                       : Status();
  for (const Archive::Base& base : archive->bases()) {
    const Result<Contents> contents = read_contents(base.path);
    problem = contents.ok() ? problem : contents.status();
    if (contents.ok()) {
      begins.push_back(contents->end_ms);
    }
  }
  for (size_t number = 0; number < begins.size(); ++number) {
    const uint64_t end = number + 1 < begins.size() ? begins[number + 1] - 1 : 0;
    const Stretched stretch = check_stretch(path, end);
    problem = stretch.problem.ok() ? problem : stretch.problem;
    if (stretch.to_ms < begins[number]) {
      continue;
    }
    const json::object said = {{"from_ms", begins[number]}, {"to_ms", stretch.to_ms}};
    session.print(session.json() ? json::serialize(said) + "\n"
                                 : "whole from " + time_text(begins[number]) + " to " +
                                       time_text(stretch.to_ms) + "\n");
  }
  return problem.ok() ? Exit::kDone : session.fail(problem);
}

Exit verify(Session& session) {
  const std::string& path = session.arguments().words[0];
  return std::filesystem::is_directory(path) ? verify_archive(session, path)
                                             : verify_file(session, path);
}

// ---- the table ---------------------------------------------------------------------------------

constexpr Flag kCreateFlags[] = {
    {"--survivor", "", "copy the data of one node after a majority was lost for good"}};
constexpr Flag kFollowFlags[] = {
    {"--once", "", "exit when the archive is up to date"},
    {"--base-every", "TIME", "how often to start a new base backup (24h)"},
    {"--keep", "TIME", "remove what is not needed to restore the last TIME"}};
constexpr Flag kRestoreFlags[] = {
    {"--at", "TIME|REVISION", "restore an archive to this point in time (the newest)"},
    {"--keyspace", "NAME", "restore only this keyspace"},
    {"--prefix", "PREFIX", "restore only missing keys with this prefix"},
    {"--shift-ends", "", "restore keys and messages with the TTL that they had left"},
    {"--no-queues", "", "leave out queues; an archive has them as of its last base"},
    {"--force", "", "restore into a non-empty cluster, overwriting its values"}};

const Command kCommands[] = {
    {"create", "FILE", "Write all keys, queues and settings to one file, while the cluster runs.",
     "Each group is copied as it was at one moment. A queue is copied with the messages that were\n"
     "in it during the whole copy. The file appears when it is complete.\n"
     "If FILE has a dot or a slash, you can leave out 'create'. Example:\n"
     "  quorate backup monday.qb\n"
     "If a majority of the nodes was lost for good, save the data of a surviving node:\n"
     "  quorate backup rescue.qb --survivor --node 10.0.0.1:8001",
     kCreateFlags, 1, 1, with_local_path<create>},
    {"follow", "DIR", "Keep an archive: a backup, and every change since then.",
     "You can restore any moment since the first base: quorate restore DIR --at TIME. Stop it "
     "with\n"
     "ctrl-C; when you start it again, it continues where its files end. Examples:\n"
     "  quorate backup follow /var/backups/quorate --keep 7d\n"
     "  quorate backup follow /var/backups/quorate --once    # from cron",
     kFollowFlags, 1, 1, with_local_path<follow>},
    {"verify",
     "FILE|DIR",
     "Check every checksum of a backup or an archive, and that nothing is missing.",
     "For an archive, it also prints which moments can be restored. Examples:\n"
     "  quorate backup verify monday.qb\n  quorate backup verify /var/backups/quorate",
     {},
     1,
     1,
     with_local_path<verify>},
    {"restore", "FILE|DIR", "Restore a backup, or a moment of an archive, into an empty cluster.",
     "The cluster can have any size. Versions and revisions start again at 1. Unacknowledged "
     "messages\n"
     "are delivered again. Existing users, tokens, caches and stream jobs are not changed.\n"
     "Stream jobs do not run until you call 'quorate stream resume'.\n"
     "'quorate restore FILE' is the same. Examples:\n"
     "  quorate restore monday.qb --node 10.0.0.1:8001\n"
     "  quorate restore /var/backups/quorate --at 2026-01-31T10:00:00Z\n"
     "  quorate restore /var/backups/quorate --at 3:120 --keyspace orders\n"
     "To recover deleted keys in a cluster that is in use:\n"
     "  quorate restore /var/backups/quorate --at 2026-01-31T10:00:00Z --prefix user:7",
     kRestoreFlags, 1, 1, with_local_path<restore>},
};

}  // namespace

std::span<const Command> backup_commands() { return kCommands; }

Exit backup_main(const std::vector<std::string>& words, Io& io) {
  constexpr std::string_view kIntro =
      "Backups of a running cluster: one file with checksums, or an archive of every change.";
  // "quorate backup FILE" is short for "quorate backup create FILE", but only if FILE has a dot or
  // a slash. Any other word is more likely a misspelt command.
  const auto is_command = [](const std::string& word) {
    return word.starts_with("-") || word.find_first_of("./") == std::string::npos;
  };
  if (words.empty() || is_command(words[0])) {
    return run_command("backup", kIntro, kCommands, words, io);
  }
  std::vector<std::string> whole = {"create"};
  whole.insert(whole.end(), words.begin(), words.end());
  return run_command("backup", kIntro, kCommands, whole, io);
}

Exit restore_main(const std::vector<std::string>& words, Io& io) {
  std::vector<std::string> whole = {"restore"};
  whole.insert(whole.end(), words.begin(), words.end());
  if (!words.empty() && words[0] == "help") {
    whole = {"help", "restore"};
  }
  return run_command("backup", "", kCommands, whole, io);
}

}  // namespace quorate::cli
