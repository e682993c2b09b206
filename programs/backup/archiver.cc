// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/archiver.h"

#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <filesystem>
#include <thread>

#include "base/format.h"
#include "base/text.h"
#include "programs/backup/plan.h"
#include "programs/cli/requests.h"
#include "server/logger.h"

namespace quorate::cli {
namespace {

constexpr std::chrono::milliseconds kTargetFetchInterval{500};
constexpr std::chrono::milliseconds kSyncInterval{400};
constexpr std::chrono::seconds kReportInterval{10};
constexpr std::chrono::milliseconds kRetryPause{500};
// The archiver alternates between copying the log and copying a base backup, in time slices of this
// length, so that neither starves the other.
constexpr std::chrono::milliseconds kCopyTimeSlice{100};
// A new log file is started at this size. Finished files never change, so incremental copies of the
// archive can skip them.
constexpr uint64_t kLogFileBytesMax = 64ull * 1024 * 1024;

}  // namespace

Status Archiver::run(const system::GracefulStop& stop) {
  RETURN_IF_ERROR(open());
  bool is_waiting = false;
  while (!stop.is_requested()) {
    const Result<bool> is_idle = run_round();
    if (!is_idle.ok()) {
      roll_back();
      if (options_.exit_when_caught_up ||
          info_of(is_idle.status().code()).retry == RetrySafety::kNo) {
        return is_idle.status();
      }
      if (!std::exchange(is_waiting, true)) {
        log_event("waiting", is_idle.status().to_string());
      }
      std::this_thread::sleep_for(kRetryPause);
    } else if (*is_idle && options_.exit_when_caught_up) {
      break;
    } else if (*is_idle) {
      if (is_waiting && archive_.saved_status->position.at_ms == written_status_.position.at_ms) {
        is_waiting = false;
        log_event("following", "the archive is up to date again");
      }
      std::this_thread::sleep_until(fetch_target_at_);
    }
  }
  base_job_.reset();
  if (needs_new_timeline_) {
    return gap_error_;
  }
  RETURN_IF_ERROR(sync());
  RETURN_IF_ERROR(report_progress());
  RETURN_IF_ERROR(prune());
  if (newest_base_at_ms_ != 0) {
    log_event("archived",
              "up to " + format_time(std::max(written_status_.position.at_ms, newest_base_at_ms_)));
  }
  if (options_.exit_when_caught_up) {
    return gap_error_;
  }
  return Status::success();
}

Status Archiver::open() {
  std::error_code error;
  std::filesystem::create_directories(options_.directory, error);
  Result<system::File> lock = system::create_file(options_.directory + "/lock");
  RETURN_IF_ERROR(lock);
  lock_ = std::move(*lock);
  if (::flock(::fileno(lock_.get()), LOCK_EX | LOCK_NB) != 0) {
    return Status(Code::kAlreadyExists, "another archiver is writing to " + options_.directory);
  }
  for (std::filesystem::directory_iterator at(options_.directory, error), end; !error && at != end;
       at.increment(error)) {
    if (at->path().filename().string().starts_with("base-") && at->path().extension() == ".part") {
      (void)std::remove(at->path().c_str());  // an earlier archiver was killed during a backup
    }
  }
  Result<Archive> archive = Archive::open(options_.directory);
  RETURN_IF_ERROR(archive);
  archive_ = std::move(*archive);
  written_status_ = archive_.saved_status.value_or(ArchiveStatus());
  needs_new_timeline_ = !archive_.saved_status.has_value();
  return check_files();
}

// Checks that the newest base backup and the log files after it are complete, without reading their
// data. If anything is missing or damaged, a new base backup is scheduled.
Status Archiver::check_files() {
  if (archive_.base_paths.empty()) {
    return Status::success();
  }
  const auto& [number, path] = *archive_.base_paths.rbegin();
  Result<RestorePlan> plan =
      RestorePlan::from_base_backup(path, RestorePlan::BodyReadMode::kSkip, silent_progress_);
  if (plan.status().code() == Code::kPreconditionFailed) {
    return plan.status();
  }
  if (!plan.ok()) {
    damaged_base_number_ = number;
    log_event("damaged", plan.status().message() + ". Starting a new base backup");
    return Status::success();
  }
  written_status_.cluster = plan->header().cluster;
  if (archive_.saved_status.has_value() && plan->header().timeline != written_status_.timeline) {
    // The archive has a gap after its newest base backup. An earlier archiver process has already
    // reported that gap, but was stopped before it finished a new base backup. Do not report it
    // again.
    return Status::success();
  }
  newest_base_at_ms_ = plan->header().position.at_ms;
  if (const Status status = plan->add_archive_logs(
          archive_, number, {}, RestorePlan::BodyReadMode::kSkip, silent_progress_);
      !status.ok()) {
    record_gap(status.message());
  }
  return Status::success();
}

Result<bool> Archiver::run_round() {
  const bool is_done =
      options_.exit_when_caught_up && position_mark_count_ > 0 && !needs_new_timeline_;
  if (!target_.has_value() && !is_done &&
      (needs_new_timeline_ || Clock::now() >= fetch_target_at_)) {
    RETURN_IF_ERROR(fetch_target_position());
  }
  RETURN_IF_ERROR(copy_log());
  if (needs_new_timeline_) {
    return false;
  }
  if (Clock::now() >= sync_at_) {
    RETURN_IF_ERROR(sync());
  }
  if (Clock::now() >= report_at_) {
    RETURN_IF_ERROR(report_progress());
    RETURN_IF_ERROR(prune());
  }
  RETURN_IF_ERROR(copy_base());
  return !target_.has_value() && base_job_ == nullptr && newest_base_at_ms_ != 0 &&
         position_mark_count_ > 0;
}

// ---- the log ------------------------------------------------------------------------------------

Status Archiver::fetch_target_position() {
  fetch_target_at_ = Clock::now() + kTargetFetchInterval;
  const Result<FileHeader> cluster = fetch_position(context_);
  RETURN_IF_ERROR(cluster);
  if (!written_status_.cluster.empty() && written_status_.cluster != cluster->cluster) {
    return Status(Code::kPreconditionFailed,
                  options_.directory +
                      " is the archive of another cluster. A restored cluster needs a new archive");
  }
  if (!needs_new_timeline_ && !std::ranges::equal(written_status_.position.indexes,
                                                  cluster->position.indexes, std::less_equal())) {
    record_gap("the cluster has lost writes that the archive contains");
  }
  if (needs_new_timeline_) {
    RETURN_IF_ERROR(begin_timeline(*cluster));
  }
  target_ = cluster->position;
  return Status::success();
}

Status Archiver::begin_timeline(const FileHeader& cluster) {
  constexpr size_t kNameBytes = 12;
  RETURN_IF_ERROR(sync());
  log_.reset();
  base_job_.reset();
  newest_base_at_ms_ = 0;
  position_mark_count_ = 0;
  ArchiveStatus new_status{
      .cluster = cluster.cluster,
      .name = written_status_.name,
      .timeline = random_id(),
      .last_gap_at_ms = gap_error_.ok() ? written_status_.last_gap_at_ms : cluster.position.at_ms,
      .position = cluster.position,
      .entry_timestamps = std::vector<uint64_t>(cluster.position.indexes.size())};
  if (new_status.name.empty()) {
    new_status.name = client::new_idempotency_key().substr(0, kNameBytes);
  }
  RETURN_IF_ERROR(archive_.save(new_status));
  written_status_ = new_status;
  needs_new_timeline_ = false;
  RETURN_IF_ERROR(report_progress());
  log_event("archive",
            "the cluster keeps its log for this archive, under the name " + written_status_.name);
  return Status::success();
}

// Handles missing log entries by starting a new timeline (a series of files without a gap). The gap
// is not reported if the old timeline has no base backup, because such a timeline could not be
// restored anyway.
void Archiver::record_gap(const std::string& reason) {
  if (newest_base_at_ms_ != 0 || damaged_base_number_ != 0) {
    gap_error_ = Status(Code::kCorrupted, reason);
    log_event("gap", reason + ". Starting a new base backup");
  }
  needs_new_timeline_ = true;
  target_.reset();
}

Status Archiver::copy_log() {
  const Clock::time_point round_deadline = Clock::now() + kCopyTimeSlice;
  while (target_.has_value() && Clock::now() < round_deadline) {
    bool is_target_reached = true;
    for (uint32_t group = 0; group < target_->indexes.size(); ++group) {
      uint64_t& index = written_status_.position.indexes[group];
      if (index >= target_->indexes[group]) {
        continue;
      }
      UrlBuilder url("/cluster/backup/log");
      url.add("group", std::to_string(group));
      url.add("stamp", std::to_string(written_status_.entry_timestamps[group]));
      const Result<LogPage> page =
          fetch_log_page(context_, url, group, index, target_->indexes[group]);
      if (page.status().code() == Code::kPreconditionFailed ||
          page.status().code() == Code::kCorrupted) {
        record_gap(str_format("the archive has a gap after {}: {}",
                              format_time(written_status_.position.at_ms),
                              page.status().message()));
        return Status::success();
      }
      RETURN_IF_ERROR(page);
      RETURN_IF_ERROR(write(page->block));
      index += page->block.count;
      written_status_.entry_timestamps[group] =
          static_cast<uint64_t>(page->last_timestamp.micros());
      is_target_reached = is_target_reached && index >= target_->indexes[group];
    }
    if (is_target_reached) {
      RETURN_IF_ERROR(write(
          {.kind = BlockKind::kPositionMark, .body = boost::json::serialize(target_->to_json())}));
      written_status_.position.at_ms = std::max(written_status_.position.at_ms, target_->at_ms);
      target_.reset();
      ++position_mark_count_;
    }
  }
  return Status::success();
}

Status Archiver::write(const Block& block) {
  if (!log_.has_value()) {
    Result<BlockWriter> file =
        BlockWriter::create(archive_.new_log_path(), BlockWriter::Mode::kWriteInPlace);
    RETURN_IF_ERROR(file);
    log_.emplace(std::move(*file));
    RETURN_IF_ERROR(log_->write_header(
        {.cluster = written_status_.cluster, .timeline = written_status_.timeline}));
  }
  return log_->write(block);
}

Status Archiver::sync() {
  sync_at_ = Clock::now() + kSyncInterval;
  if (!log_.has_value()) {
    return Status::success();
  }
  RETURN_IF_ERROR(log_->sync());
  RETURN_IF_ERROR(archive_.save(written_status_));
  if (log_->bytes() >= kLogFileBytesMax) {
    log_.reset();
  }
  return Status::success();
}

Status Archiver::report_progress() {
  boost::json::object body = archive_.saved_status->position.to_json();
  body["gap_ms"] = archive_.saved_status->last_gap_at_ms;
  const Result<client::HttpResponse> response =
      context_.call({.method = "PUT",
                     .target = "/cluster/backup/archives/" + percent_encode(written_status_.name),
                     .body = boost::json::serialize(body)});
  // These two errors mean that a retry of this request raced with the original. They can be
  // ignored, because the archiver reports its progress to the cluster periodically.
  const Code code = response.status().code();
  if (code == Code::kPreconditionFailed || code == Code::kAlreadyExists) {
    return Status::success();
  }
  if (response.ok()) {
    report_at_ = Clock::now() + kReportInterval;
  }
  return response.status();
}

// After a failed write or sync, the end of the file cannot be trusted. So the next file repeats
// everything since the last sync.
void Archiver::roll_back() {
  log_.reset();
  base_job_.reset();
  target_.reset();
  position_mark_count_ = 0;
  written_status_ = archive_.saved_status.value_or(written_status_);
}

// ---- base backups -------------------------------------------------------------------------------

Status Archiver::copy_base() {
  const bool is_due = newest_base_at_ms_ == 0 || written_status_.position.at_ms >=
                                                     newest_base_at_ms_ + options_.base_interval_ms;
  if (base_job_ == nullptr && is_due) {
    RETURN_IF_ERROR(sync());
    log_.reset();
    base_path_ = archive_.new_base_path();
    Result<BlockWriter> file = BlockWriter::create(base_path_, BlockWriter::Mode::kPublishOnFinish);
    RETURN_IF_ERROR(file);
    base_job_ = std::make_unique<BackupJob>(
        context_, std::move(*file), BackupJob::Options{.timeline = written_status_.timeline},
        silent_progress_);
  }
  for (const auto round_deadline = Clock::now() + kCopyTimeSlice;
       base_job_ != nullptr && Clock::now() < round_deadline;) {
    const Result<bool> is_complete = base_job_->step();
    const Code code = is_complete.status().code();
    if (code == Code::kNotFound || code == Code::kPreconditionFailed || code == Code::kCorrupted) {
      // A node no longer has a snapshot or log entries that this base backup needs. Return a
      // retryable error, because the next attempt starts from a new snapshot.
      return Status(Code::kUnavailable, is_complete.status().message());
    }
    RETURN_IF_ERROR(is_complete);
    if (*is_complete) {
      newest_base_at_ms_ = base_job_->at_ms();
      log_event("base", str_format("{}, {}, as of {}", base_path_, format_size(base_job_->bytes()),
                                   format_time(newest_base_at_ms_)));
      base_job_.reset();
    }
  }
  return Status::success();
}

// Deletes the files that are not needed for the retention period (--keep). It keeps the newest base
// backup from before the retention period, and all later files. The oldest files are deleted first,
// so that an interruption leaves no gap.
Status Archiver::prune() {
  if (options_.retention_ms == 0 || written_status_.position.at_ms < options_.retention_ms) {
    return Status::success();
  }
  Result<Archive> files = Archive::open(options_.directory);
  RETURN_IF_ERROR(files);
  uint64_t first_kept = 0;
  for (const auto& [number, path] : files->base_paths) {
    const Result<BlockReader> base = BlockReader::open(path);
    if (base.ok() &&
        base->header().position.at_ms <= written_status_.position.at_ms - options_.retention_ms) {
      first_kept = number;
    }
  }
  // Verify the oldest base backup that will remain. If it is damaged, nothing is deleted, because a
  // restore then needs an older base backup.
  if (first_kept != 0 && first_kept != files->base_paths.begin()->first &&
      first_kept != damaged_base_number_) {
    const Result<RestorePlan> plan = RestorePlan::from_base_backup(
        files->base_paths[first_kept], RestorePlan::BodyReadMode::kVerify, silent_progress_);
    if (!plan.ok()) {
      damaged_base_number_ = first_kept;
      log_event("damaged", plan.status().message() + ". Keeping the older files");
    }
  }
  if (first_kept == damaged_base_number_) {
    return Status::success();
  }
  files->base_paths.merge(files->log_paths);
  for (const auto& [number, path] : files->base_paths) {
    if (number < first_kept && std::remove(path.c_str()) != 0) {
      return system::write_error(path);
    }
  }
  return Status::success();
}

void Archiver::log_event(const std::string& event, const std::string& text) {
  const boost::json::object line = {{"event", event}, {"text", text}};
  if (server::is_journal(STDOUT_FILENO)) {
    const bool is_warning = event == "waiting" || event == "damaged" || event == "gap";
    context_.print(is_warning ? "<4>" : "<6>");
  }
  context_.print(
      (context_.json() ? boost::json::serialize(line) : str_format("{}: {}", event, text)) + "\n");
}

}  // namespace quorate::cli
