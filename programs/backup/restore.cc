// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/restore.h"

#include <sys/stat.h>
#include <unistd.h>

#include <boost/json/serialize.hpp>

#include "base/format.h"
#include "base/text.h"
#include "kv/client/keyspaces.h"
#include "kv/machine/state.h"
#include "meta/format.h"
#include "meta/state.h"
#include "programs/backup/backup_job.h"
#include "programs/backup/logical_restore.h"
#include "programs/backup/temporary_files.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "service/stream/state.h"
#include "verb/bytes.h"

namespace quorate::cli {
namespace {

// Sends the image (the serialized state) of each group to the cluster. The cluster
// stages the images, and activates them only in commit().
class SnapshotUploader {
 public:
  SnapshotUploader(CommandContext& context, ProgressReporter& progress)
      : context_(context), progress_(progress) {
    progress_.on_progress = [this] { keep_alive(); };
  }
  // Tells the groups to discard any state that was uploaded but not committed. If that request
  // fails, they discard the state after a timeout.
  ~SnapshotUploader() {
    progress_.on_progress = nullptr;
    for (const auto& [group, uploaded] : groups_) {
      if (!send(step_url("cancel", group)).ok() && !is_reachable_) {
        break;
      }
    }
  }
  SnapshotUploader(const SnapshotUploader&) = delete;
  SnapshotUploader& operator=(const SnapshotUploader&) = delete;

  // Fails with kAlreadyExists if the group is not empty.
  Status begin(uint32_t group, bool only_users) {
    UrlBuilder url = step_url("begin", group);
    RETURN_IF_ERROR(send(only_users ? url.add("only_users", "true") : url));
    groups_[group] = {};
    return Status::success();
  }

  Status upload_image(uint32_t group, state::GroupMachine& machine) {
    constexpr size_t kPieceBytes = 1024 * 1024;
    progress_.begin(str_format("sending group {}", group));
    groups_[group].format_level = machine.level();
    const std::unique_ptr<state::SnapshotSource> image = machine.freeze();
    std::string bytes;
    for (bool has_more = true; has_more || !bytes.empty();) {
      while (has_more && bytes.size() < kPieceBytes) {
        has_more = image->next(kPieceBytes - bytes.size(), bytes);
      }
      std::string chunk = bytes.substr(0, kPieceBytes);
      bytes.erase(0, chunk.size());
      progress_.add(chunk.size());
      RETURN_IF_ERROR(upload_chunk(group, std::move(chunk), !has_more && bytes.empty()));
    }
    return Status::success();
  }

  // Makes each group switch to the state that was uploaded to it. Before any group switches, this
  // checks that no client has written to a group during the upload: it sends each group an empty
  // chunk, which is rejected after such a write. The meta group switches last, because its state
  // makes the keyspaces visible.
  Status commit() {
    for (const auto& [group, uploaded] : groups_) {
      RETURN_IF_ERROR(upload_chunk(group, {}, false));
    }
    while (!groups_.empty()) {
      const uint32_t group = groups_.rbegin()->first;
      if (const Status status = send(step_url("commit", group)); !status.ok()) {
        // Report an unknown outcome, because some groups may already have committed their images.
        return Status(Code::kUnknownOutcome,
                      str_format("{}; the cluster may have a part of the backup. Restore into an "
                                 "empty cluster again",
                                 status.message()));
      }
      groups_.erase(group);
    }
    return Status::success();
  }

 private:
  struct UploadedImage {
    uint64_t bytes = 0;
    uint8_t format_level = 0;
  };

  [[nodiscard]] UrlBuilder step_url(const std::string& step, uint32_t group) const {
    UrlBuilder url("/cluster/restore/" + step);
    return url.add("restore", std::to_string(id_)).add("group", std::to_string(group));
  }
  Status send(const UrlBuilder& url, std::string body = {}) {
    const Status status = context_
                              .call({.method = "POST",
                                     .target = url.text(),
                                     .body = std::move(body),
                                     .headers = {{"Content-Type", "application/octet-stream"}}})
                              .status();
    is_reachable_ = info_of(status.code()).retry == RetrySafety::kNo;
    return status;
  }
  Status upload_chunk(uint32_t group, std::string chunk, bool is_last) {
    UploadedImage& uploaded = groups_.at(group);
    UrlBuilder url = step_url("load", group);
    url.add("offset", std::to_string(uploaded.bytes))
        .add("level", std::to_string(uploaded.format_level));
    const bool is_first = uploaded.bytes == 0;
    uploaded.bytes += chunk.size();
    const Status status = send(is_last ? url.add("last", "true") : url, std::move(chunk));
    if (status.code() == Code::kInvalidArgument && uploaded.format_level > state::kBaselineLevel &&
        is_first) {
      return status.with_message(
          str_format("the backup has format level {}, which the cluster does not support; upgrade "
                     "the cluster first",
                     uploaded.format_level));
    }
    return status;
  }
  // Periodically sends an empty chunk to each group, so that the upload of its state does not time
  // out. Errors are ignored, because the group's next real request reports them.
  void keep_alive() {
    const auto now = std::chrono::steady_clock::now();
    if (now - last_keep_alive_ >= std::chrono::nanoseconds(state::kRestoreTimeout.nanos() / 10)) {
      last_keep_alive_ = now;
      for (const auto& [group, uploaded] : groups_) {
        (void)upload_chunk(group, {}, false);
      }
    }
  }

  CommandContext& context_;
  ProgressReporter& progress_;
  const uint64_t id_ = random_id();
  // The groups whose restore has begun but is not committed.
  std::map<uint32_t, UploadedImage> groups_;
  std::chrono::steady_clock::time_point last_keep_alive_ = std::chrono::steady_clock::now();
  bool is_reachable_ = true;
};

// Cancels the stream jobs in a group from the backup, and returns their number. Restored jobs must
// not start automatically, because their output topics and files have changed since the backup, or
// belong to another cluster.
uint64_t cancel_jobs(RebuiltState& group) {
  namespace stream = service::stream;
  const stream::Answer answer =
      group.service<stream::State>(state::ServiceId::kStream).query(stream::List(), group.stamp);
  std::vector<std::string> commands;
  for (const stream::JobPage::Summary& job : std::get<stream::JobPage>(answer).jobs) {
    verb::write_value(stream::Command(stream::Cancel{job.name, job.pool}), commands.emplace_back());
  }
  for (const std::string& command : commands) {
    (void)group.apply(state::ServiceId::kStream, command, group.stamp);
  }
  return commands.size();
}

// Raises the revision of `group`, which comes from the backup, far above the revision of the live
// group that it will replace. Even an empty cluster may have had writes, and may have watchers,
// subscribers and blocked clients. These clients must never see the revision decrease. The jump
// also tells them that they have missed changes.
Status raise_revision(CommandContext& context, uint32_t number, RebuiltState& group) {
  // Skip many revisions, so that the live group cannot catch up during the restore. Even while it
  // stays empty, every PUBLISH raises its revision.
  constexpr uint64_t kRevisionsSkipped = 100'000'000;
  const Result<client::HttpResponse> response =
      context.call({.target = str_format("/cluster/restore/revision?group={}", number)});
  RETURN_IF_ERROR(response);
  // Until its first command, a group shares one empty state machine with all other groups. Apply a
  // no-op, so that the group has its own machine before it is modified.
  std::string noop_command;
  kv::encode(kv::Command(kv::SweepDeleted{.limit = 0}), noop_command);
  (void)group.apply(state::ServiceId::kKv, noop_command, group.stamp);
  const_cast<kv::State&>(group.service<kv::State>(state::ServiceId::kKv))
      .raise_revision(
          Revision(get_number(response_object(response), "revision") + kRevisionsSkipped));
  return Status::success();
}

// The names of the fences in a Redis server contain the creation time of their region. With new
// times, the restored cluster does not fence off the original, which may still be running.
void rename_cache_fences(RebuiltState& group) {
  const_cast<meta::State&>(group.service<meta::State>(state::ServiceId::kMeta))
      .set_creation_times(state::ServiceId::kCache,
                          Stamp::from_millis(static_cast<int64_t>(now_millis())));
}

// Removes all users and tokens from the backup's metadata. This is used when restoring into the
// cluster that the backup came from. Any user or token missing there has been revoked since the
// backup, and must not come back.
void remove_principals(RebuiltState& group) {
  const auto& catalogue = group.service<meta::State>(state::ServiceId::kMeta);
  for (const auto kind : {meta::PrincipalKind::kUser, meta::PrincipalKind::kToken}) {
    for (meta::PrincipalList page{{}, true}; page.more;) {
      page = std::get<meta::PrincipalList>(
          *catalogue.query(meta::ListPrincipals{kind, ""}, group.stamp));
      for (const meta::Principal& principal : page.principals) {
        std::string command;
        meta::encode(meta::Command(meta::DeletePrincipal{kind, principal.name}), command);
        (void)group.apply(state::ServiceId::kMeta, command, group.stamp);
        ASSERT(!catalogue.principal(kind, principal.name).has_value());
      }
    }
  }
}

// Counts the restored keys of an uploaded group. The cluster will immediately delete keys and
// fields whose TTL has passed. To get the same count, this first applies those expiry commands to
// the local copy.
void count_keys(RebuiltState& group, ProgressReporter& progress, RestoreCounts& restored) {
  const auto& kv_state = group.service<kv::State>(state::ServiceId::kKv);
  // due_command() rotates between kinds of background work, based on the microseconds of `now`. At
  // a whole millisecond it prefers expiry to cleanup. This loop needs that: it stops when a
  // repeated command changes nothing, so a cleanup command could end it while expired keys remain.
  const Stamp now =
      Stamp::from_millis(std::max(group.stamp.millis() + 1, static_cast<int64_t>(now_millis())));
  for (std::string previous; kv_state.next_due() <= now;) {
    const std::string bytes = kv_state.due_command(now);
    const uint64_t digest = kv_state.digest();
    const uint64_t count = kv_state.usage().keys;
    (void)group.apply(state::ServiceId::kKv, bytes, now);
    const kv::Command command = *kv::decode_command(bytes);
    if (std::holds_alternative<kv::ExpireDue>(command) ||
        std::holds_alternative<kv::RedisBatch>(command)) {
      restored.expired += count - kv_state.usage().keys;
    }
    if (std::exchange(previous, bytes) == bytes && kv_state.digest() == digest) {
      break;
    }
    progress.add(0);  // triggers SnapshotUploader::keep_alive()
  }
  restored.keys += kv_state.usage().keys;
}

// Installs the complete state (image) of each group. Fails with kAlreadyExists if the cluster is
// not empty.
Status install_group_images(CommandContext& context, const RestorePlan& plan,
                            const LogicalRestoreOptions& options, ProgressReporter& progress,
                            RestoreCounts& restored) {
  SnapshotUploader uploader(context, progress);
  for (uint32_t group = 0; group < plan.groups(); ++group) {
    RETURN_IF_ERROR(uploader.begin(group, false));
  }
  for (uint32_t group = 0; group < plan.groups(); ++group) {
    Result<RebuiltState> rebuilt = plan.rebuild(group, progress);
    RETURN_IF_ERROR(rebuilt);
    if (group != 0) {
      list_queues(*rebuilt, restored.queues);
      restored.jobs += cancel_jobs(*rebuilt);
      RETURN_IF_ERROR(raise_revision(context, group, *rebuilt));
    } else {
      rename_cache_fences(*rebuilt);
      if (options.is_same_cluster) {
        remove_principals(*rebuilt);
      }
    }
    RETURN_IF_ERROR(uploader.upload_image(group, *rebuilt->machine));
    if (group != 0) {
      count_keys(*rebuilt, progress, restored);
    }
  }
  return uploader.commit();
}

// Fails with kAlreadyExists if one of the groups from 1 through `last` is not empty. Like any
// beginning of a restore, this aborts a restore that is in progress.
Status check_groups_empty(CommandContext& context, uint32_t last, ProgressReporter& progress) {
  SnapshotUploader uploader(context, progress);
  for (uint32_t group = 1; group <= last; ++group) {
    RETURN_IF_ERROR(uploader.begin(group, false));
  }
  return Status::success();
}

// Like check_groups_empty() for the groups from `first` on, but only reads.
Status predict_groups_empty(CommandContext& context, uint32_t first) {
  const Result<FileHeader> cluster = fetch_position(context);
  RETURN_IF_ERROR(cluster);
  for (uint32_t group = first; group < cluster->position.indexes.size(); ++group) {
    UrlBuilder url("/cluster/restore/check");
    url.add("group", std::to_string(group))
        .add("through", std::to_string(cluster->position.indexes[group]));
    const Result<client::HttpResponse> response = context.call({.target = url.text()});
    RETURN_IF_ERROR(response);
    if (!get_flag(response_object(response), "empty")) {
      return Status(Code::kAlreadyExists, "the cluster is not empty");
    }
  }
  return Status::success();
}

// Prepares a restore that writes the keys one by one instead of replacing each group's state. Makes
// the target cluster issue larger fencing tokens than the original cluster did. Also restores the
// user accounts, but only if the whole backup is restored and the target is not the original
// cluster.
Status prepare_logical_restore(CommandContext& context, const RestorePlan& plan,
                               const LogicalRestoreOptions& options, ProgressReporter& progress) {
  if (options.is_dry_run || options.is_only_missing) {
    return Status::success();
  }
  SnapshotUploader uploader(context, progress);
  const bool restores_users = !options.is_same_cluster && !options.keyspace.has_value();
  for (uint32_t group = restores_users ? 0 : 1; group <= options.target_groups; ++group) {
    Result<RebuiltState> rebuilt = group == 0 ? plan.rebuild(group, progress) : RebuiltState(group);
    RETURN_IF_ERROR(rebuilt);
    RETURN_IF_ERROR(uploader.begin(group, true));
    RETURN_IF_ERROR(uploader.upload_image(group, *rebuilt->machine));
  }
  return uploader.commit();
}

Status not_empty_error(const std::string& what) {
  return Status(Code::kPreconditionFailed,
                what +
                    " is not empty. Use --missing to bring back only the keys that a keyspace "
                    "lacks, or some of them with --prefix. --force would overwrite newer values; "
                    "add --dry-run to see which");
}

Status check_empty(CommandContext& context, const std::string& keyspace) {
  const Result<client::HttpResponse> existing =
      context.call({.target = "/v1/keyspaces/" + percent_encode(keyspace)});
  if (existing.status().code() == Code::kNotFound) {
    return Status::success();
  }
  RETURN_IF_ERROR(existing);
  if (get_number(response_object(existing), "keys") != 0) {
    return not_empty_error("the keyspace");
  }
  return Status::success();
}

// Returns why the backup must be restored key by key, or an empty string if the state of each group
// can be installed as a whole.
std::string logical_restore_reason(const FileHeader& backup, const LogicalRestoreOptions& options) {
  if (backup.position.indexes.size() != options.target_groups + 1 ||
      backup.partitions != options.target_partitions) {
    return str_format(
        "the backup has cluster.groups = {} and cluster.partitions = {}, unlike this cluster",
        backup.position.indexes.size() - 1, backup.partitions);
  }
  if (options.shifts_ttls) {
    return "--shift-ttls was given";
  }
  if (options.includes_queues) {
    return "";
  }
  return "--no-queues was given";
}

Status restore_all(CommandContext& context, const RestorePlan& plan,
                   const LogicalRestoreOptions& options, ProgressReporter& progress,
                   RestoreCounts& restored) {
  std::string reason = logical_restore_reason(plan.header(), options);
  const bool installs_images = reason.empty() && !options.is_dry_run;
  Status status;
  if (installs_images) {
    status = install_group_images(context, plan, options, progress, restored);
  } else if (options.is_dry_run) {
    status = predict_groups_empty(context, reason.empty() ? 0 : 1);
  } else {
    status = check_groups_empty(context, options.target_groups, progress);
  }
  if (!status.ok()) {
    restored = {};
  }
  if (status.code() == Code::kAlreadyExists) {
    if (!options.is_forced) {
      return not_empty_error("the cluster");
    }
    reason = "the cluster is not empty";
  } else if (!status.ok() || installs_images) {
    return status;
  }
  RETURN_IF_ERROR(prepare_logical_restore(context, plan, options, progress));
  progress.clear();
  if (!reason.empty()) {
    context.io().error(
        str_format("quorate: {}, so the data is copied key by key, without versions, locks, "
                   "fences, rate limits, tasks and the checkpoints of stream jobs\n",
                   reason));
  }
  return copy_into_cluster(context, plan, options, progress, restored);
}

// An archive ends with its cluster. If the source had one, the new cluster must warn until it has
// its own (Backups::kMissingArchive). A failure is only reported, because the data is restored.
void mark_archive_missing(CommandContext& context, const RestorePlan& plan,
                          ProgressReporter& progress) {
  const Result<RebuiltState> meta = plan.rebuild(0, progress);
  progress.clear();
  if (!meta.ok() ||
      std::ranges::none_of(
          meta->service<meta::State>(state::ServiceId::kMeta).objects(state::ServiceId::kNode),
          [](const meta::CatalogObject& object) { return object.name.starts_with("archive/"); })) {
    return;
  }
  context.io().error(
      "quorate: the old cluster had an archive. For point-in-time recovery, this one needs an "
      "archiver with a new directory\n");
  const Status status = context
                            .call({.method = "PUT",
                                   .target = "/cluster/backup/archives/missing",
                                   .body = R"({"indexes":[]})",
                                   .idempotent = true})
                            .status();
  if (!status.ok() && status.code() != Code::kAlreadyExists) {
    context.io().error(
        str_format("quorate: the cluster will not warn of that: {}\n", status.message()));
  }
}

Status execute_plan(CommandContext& context, const RestorePlan& plan, LogicalRestoreOptions options,
                    ProgressReporter& progress, RestoreCounts& restored) {
  constexpr uint64_t kClockSkewMillisMax = 1'000;
  const Result<FileHeader> cluster = fetch_position(context);
  RETURN_IF_ERROR(cluster);
  if (cluster->position.at_ms + kClockSkewMillisMax < plan.as_of_ms()) {
    return Status(Code::kPreconditionFailed,
                  str_format("the clock of the cluster shows {}, which is before the time of the "
                             "backup, {}; check the system clocks of the nodes",
                             format_time(cluster->position.at_ms), format_time(plan.as_of_ms())));
  }
  options.target_groups = static_cast<uint32_t>(cluster->position.indexes.size() - 1);
  options.is_same_cluster = cluster->cluster == plan.header().cluster;
  options.target_partitions = cluster->partitions;
  if (!options.keyspace.has_value()) {
    RETURN_IF_ERROR(restore_all(context, plan, options, progress, restored));
    if (!options.is_same_cluster && !options.is_dry_run) {
      mark_archive_missing(context, plan, progress);
    }
    return Status::success();
  }
  if (!options.keeps_existing && !options.is_forced) {
    for (const std::string& database : selected_databases(options)) {
      RETURN_IF_ERROR(check_empty(context, database));
    }
  }
  if (!options.is_same_cluster) {
    RETURN_IF_ERROR(prepare_logical_restore(context, plan, options, progress));
  }
  RETURN_IF_ERROR(copy_into_cluster(context, plan, options, progress, restored));
  const bool has_found_keys =
      restored.keys + restored.skipped_existing + restored.expired + restored.failed > 0;
  if (has_found_keys || restored.has_settings) {
    return Status::success();
  }
  const std::string problem = options.prefix.has_value()
                                  ? str_format("no key began with '{}'", *options.prefix)
                                  : "no key existed";
  return Status(Code::kNotFound,
                str_format("{} at the restore point in keyspace {}; use --keyspace to select "
                           "another one, such as db1, or --at for another time",
                           problem, *options.keyspace));
}

// A restore reads its input twice, so a pipe is first copied into a temporary file. Returns a
// path by which it can be opened.
Result<std::string> spool(const std::string& path, system::File& copy, ProgressReporter& progress) {
  struct stat file_stat{};
  if (path != "-" && (::stat(path.c_str(), &file_stat) != 0 || !S_ISFIFO(file_stat.st_mode))) {
    return path;
  }
  Result<system::File> created = create_temporary_file();
  RETURN_IF_ERROR(created);
  copy = std::move(*created);
  const std::string name = temporary_directory();
  const system::File input(path == "-" ? ::fdopen(::dup(STDIN_FILENO), "rb")
                                       : std::fopen(path.c_str(), "rb"));
  progress.begin("reading the backup");
  std::string buffer(1024 * 1024, '\0');
  while (input != nullptr && std::feof(input.get()) == 0 && std::ferror(input.get()) == 0) {
    const size_t bytes = std::fread(buffer.data(), 1, buffer.size(), input.get());
    RETURN_IF_ERROR(system::write_file(copy.get(), {buffer.data(), bytes}, name));
    progress.add(bytes);
  }
  if (std::fflush(copy.get()) != 0) {
    return system::write_error(name);
  }
  return str_format("/dev/fd/{}", ::fileno(copy.get()));
}

// Returns the lines before the summary.
std::string details_of(const LogicalRestoreOptions& options, const RestoreCounts& restored) {
  std::string text;
  for (const auto& [database, key] : restored.existing) {
    text += str_format("{}{} {}\n", options.keeps_existing ? "keep " : "overwrite ", database,
                       escape_for_terminal(key));
  }
  if (!options.is_dry_run) {
    return text;
  }
  for (const auto& [database, count] : restored.keys_by_database) {
    text += str_format("write {}{}{}\n", count, count == 1 ? " key to " : " keys to ", database);
  }
  for (const std::string& queue : restored.queues) {
    text += str_format("add the messages of the queue {}\n", escape_for_terminal(queue));
  }
  if (restored.has_settings) {
    text += "write the settings, indexes, scripts and functions of the keyspaces\n";
  }
  return text;
}

boost::json::object summary_json_of(const RestorePlan& plan, const LogicalRestoreOptions& options,
                                    const RestoreCounts& restored) {
  boost::json::object summary = {{"stored", restored.keys},     {"kept", restored.skipped_existing},
                                 {"expired", restored.expired}, {"queues", restored.queues.size()},
                                 {"jobs", restored.jobs},       {"as_of_ms", plan.as_of_ms()}};
  if (options.keyspace.has_value()) {
    summary["keyspace"] = *options.keyspace;
  }
  if (!restored.warnings.empty()) {
    summary["warnings"] = boost::json::array(restored.warnings.begin(), restored.warnings.end());
  }
  if (options.is_forced) {
    summary["overwritten"] = restored.overwritten;
  }
  if (options.is_only_missing || options.is_dry_run) {
    summary["dry_run"] = options.is_dry_run;
    boost::json::array& existing = summary["existing"].emplace_array();
    for (const auto& [database, key] : restored.existing) {
      boost::json::object item = {{"keyspace", database}};
      put_bytes(item, "key", key);
      existing.push_back(std::move(item));
    }
  }
  return summary;
}

std::string summary_of(const RestorePlan& plan, const LogicalRestoreOptions& options,
                       const RestoreCounts& restored) {
  std::string text =
      str_format("{}{}{} stored", details_of(options, restored),
                 options.is_dry_run ? "dry run, nothing changed: " : "ok, ", restored.keys);
  const auto add = [&text](uint64_t count, const char* what) {
    if (count != 0) {
      text += str_format(", {}{}", count, what);
    }
  };
  add(restored.overwritten, " of them overwritten");
  add(restored.skipped_existing, " kept with the current value");
  add(restored.expired, " expired since the backup (see --shift-ttls)");
  add(restored.queues.size(), restored.queues.size() == 1 ? " queue" : " queues");
  add(restored.jobs, restored.jobs == 1 ? " stream job" : " stream jobs");
  if (options.keyspace.has_value()) {
    text += ", in keyspace " + *options.keyspace;
  }
  text += str_format(", as of {}\n", format_time(plan.as_of_ms()));
  if (restored.jobs == 0 || options.is_dry_run) {
    return text;
  }
  return text + "Stream jobs do not run until you call 'quorate stream resume JOB'.\n";
}

}  // namespace

ExitCode restore(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  LogicalRestoreOptions options{.keyspace = arguments.value("--keyspace"),
                                .prefix = arguments.value("--prefix"),
                                .is_keyspace_implied = !arguments.has("--keyspace"),
                                .is_only_missing = arguments.has("--missing"),
                                .is_forced = arguments.has("--force"),
                                .is_dry_run = arguments.has("--dry-run"),
                                .shifts_ttls = arguments.has("--shift-ttls"),
                                .includes_queues = !arguments.has("--no-queues")};
  const std::string keyspace = options.keyspace.value_or(std::string(kv::kDefaultKeyspace));
  if (options.is_only_missing && options.is_forced) {
    return context.usage_error("--missing keeps existing keys, so it cannot be used with --force");
  }
  if (options.prefix.has_value() || options.is_only_missing) {
    options.keyspace = keyspace;
    options.keeps_existing = !options.is_forced;
  }
  const Result<RestorePoint> point =
      arguments.has("--at") ? parse_restore_point(*arguments.value("--at")) : RestorePoint();
  if (!point.ok()) {
    return context.usage_error(point.status().message());
  }
  if (point->before.has_value() && options.is_keyspace_implied) {
    return context.usage_error(
        str_format("--at {}:TIME needs --keyspace", name_of(*point->before)));
  }
  options.is_one_database = point->before == RestorePoint::Deletion::kFlushDb;
  ProgressReporter progress(&context.io());
  system::File spooled;
  const Result<std::string> path = spool(arguments.words[0], spooled, progress);
  const Result<RestorePlan> plan = path.ok() ? RestorePlan::make(*path, *point, keyspace, progress)
                                             : Result<RestorePlan>(path.status());
  RestoreCounts restored;
  Status status =
      plan.ok() ? execute_plan(context, *plan, options, progress, restored) : plan.status();
  progress.clear();
  if (plan.ok()) {
    restored.warnings.insert(plan->warnings().begin(), plan->warnings().end());
  }
  for (const std::string& warning : restored.warnings) {
    context.io().error(str_format("warning: {}\n", warning));
  }
  if (status.ok() && restored.failed != 0) {
    status = Status(Code::kPreconditionFailed,
                    str_format("{}{} could not be restored (all others were); first failure: {}",
                               restored.failed, restored.failed == 1 ? " key" : " keys",
                               restored.first_failure));
  }
  if (!status.ok()) {
    context.report_partial_progress("stored", options.is_dry_run ? 0 : restored.keys);
    return context.fail(status);
  }
  context.print(context.json()
                    ? boost::json::serialize(summary_json_of(*plan, options, restored)) + "\n"
                    : summary_of(*plan, options, restored));
  return ExitCode::kDone;
}

}  // namespace quorate::cli
