// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/backup_job.h"

#include <algorithm>
#include <set>
#include <thread>

#include "base/format.h"

namespace quorate::cli {

Result<FileHeader> fetch_position(CommandContext& context, bool is_survivor,
                                  const HaltedGroupCutoffs& cutoffs) {
  UrlBuilder url("/cluster/backup/position");
  if (is_survivor) {
    url.add("survivor", "true");
  }
  std::string cutoff_list;
  for (const auto& [group, command] : cutoffs) {
    if (!cutoff_list.empty()) {
      cutoff_list += ",";
    }
    cutoff_list += command.text();
  }
  if (!cutoff_list.empty()) {
    url.add("before", cutoff_list);
  }
  const Result<client::HttpResponse> response = context.call({.target = url.text()});
  RETURN_IF_ERROR(response);
  const boost::json::object body = response_object(response);
  FileHeader header{.cluster = get_bytes(body, "cluster"),
                    .partitions = get_number(body, "partitions"),
                    .position = ClusterLogPosition::from_json(body)};
  if (header.position.indexes.empty()) {
    return Status(Code::kInternal, "the response does not contain the cluster's log indexes");
  }
  for (const boost::json::value& node : get_list(body, "unchecked")) {
    header.position.unchecked_nodes.push_back(boost::json::serialize(node));
  }
  return header;
}

Result<LogPage> fetch_log_page(CommandContext& context, UrlBuilder url, uint32_t group,
                               uint64_t after, uint64_t through) {
  url.add("after", std::to_string(after)).add("through", std::to_string(through));
  Result<client::HttpResponse> response = context.call({.target = url.text()});
  RETURN_IF_ERROR(response);
  const Result<std::vector<LogEntry>> entries = decode_entries(response->body);
  RETURN_IF_ERROR(entries);
  const auto count = static_cast<uint32_t>(entries->size());
  return LogPage{{BlockKind::kLog, group, after + 1, count, std::move(response->body)},
                 entries->back().timestamp};
}

// Asks the nodes to release the backup's snapshots. Errors are ignored, because a node releases
// idle snapshots after a timeout anyway.
BackupJob::~BackupJob() {
  client::Options options = context_.client_options();
  options.timeout = std::min(options.timeout, Duration::seconds(1));
  client::HttpClient http(options);
  for (const uint64_t node : std::set<uint64_t>(snapshot_nodes_.begin(), snapshot_nodes_.end())) {
    UrlBuilder url("/cluster/backup/close");
    url.add("backup", std::to_string(id_)).add("node", std::to_string(node));
    if (node != 0) {
      (void)http.call({.method = "POST", .target = url.text(), .idempotent = true});
    }
  }
}

Result<bool> BackupJob::step() {
  if (phase_ != Phase::kStart && group_ < snapshot_nodes_.size()) {
    keep_alive();
    if (phase_ == Phase::kOpen) {
      RETURN_IF_ERROR(open_snapshot());
    } else if (phase_ == Phase::kLog) {
      RETURN_IF_ERROR(copy_log());
    } else {
      RETURN_IF_ERROR(copy_snapshot());
    }
    return false;
  }
  group_ = 0;
  if (phase_ == Phase::kStart) {
    const Result<FileHeader> cluster =
        fetch_position(context_, options_.is_survivor, options_.cutoffs);
    RETURN_IF_ERROR(cluster);
    snapshot_nodes_.resize(cluster->position.indexes.size());
    phase_ = Phase::kOpen;
  } else if (phase_ == Phase::kOpen) {
    RETURN_IF_ERROR(pin_log_position());
    progress_.begin("copying the log");
    phase_ = Phase::kLog;
  } else if (phase_ == Phase::kLog) {
    uint64_t bytes = 0;
    for (const FileHeader::SnapshotExtent& snapshot : header_.snapshots) {
      bytes += snapshot.bytes;
    }
    progress_.begin("copying snapshots", bytes);
    phase_ = Phase::kSnapshots;
  } else {
    RETURN_IF_ERROR(file_.finish());
    return true;
  }
  return false;
}

// Keeps the backup's snapshots open on nodes that are not currently being read. A node releases its
// snapshots after ten idle minutes, so this function reads a little of the node's log once a
// minute. Repeating the "open" request would be wrong, because a restarted node would open a
// different snapshot. Errors are ignored: they will recur when that node's groups are copied.
void BackupJob::keep_alive() {
  const auto now = std::chrono::steady_clock::now();
  if (now - last_keep_alive_ < std::chrono::minutes(1)) {
    return;
  }
  last_keep_alive_ = now;
  std::set<uint64_t> pinged_nodes = {0, snapshot_nodes_[group_]};
  for (uint32_t group = phase_ == Phase::kSnapshots ? group_ : 0; group < snapshot_nodes_.size();
       ++group) {
    if (pinged_nodes.insert(snapshot_nodes_[group]).second) {
      (void)fetch_log_page(context_, group_url("log", group), group, 0, 1);
    }
  }
}

UrlBuilder BackupJob::group_url(std::string_view step, uint32_t group) const {
  UrlBuilder url("/cluster/backup/" + std::string(step));
  url.add("backup", std::to_string(id_)).add("group", std::to_string(group));
  url.add("node", std::to_string(snapshot_nodes_[group]));
  if (options_.cutoffs.contains(group)) {
    url.add("before", options_.cutoffs.at(group).text());
  }
  if (options_.is_survivor) {
    return url.add("survivor", "true");
  }
  return url;
}

Status BackupJob::open_snapshot() {
  constexpr uint64_t kPauseMillisMax = 50;
  const UrlBuilder url = group_url("open", group_);
  const Result<client::HttpResponse> response =
      context_.call({.method = "POST", .target = url.text()});
  RETURN_IF_ERROR(response);
  const boost::json::object opened = response_object(response);
  snapshot_nodes_[group_] = get_number(opened, "node");
  progress_.begin(str_format("taking snapshot {} of {}", group_ + 1, snapshot_nodes_.size()));
  progress_.add(get_number(opened, "bytes"));
  if (get_flag(opened, "ready")) {
    header_.snapshots.push_back({get_number(opened, "index"), get_number(opened, "bytes")});
    next_group();
  } else {
    std::this_thread::sleep_for(
        std::chrono::milliseconds(std::min(++group_progress_, kPauseMillisMax)));
  }
  return Status::success();
}

Status BackupJob::pin_log_position() {
  Result<FileHeader> cluster = fetch_position(context_, options_.is_survivor, options_.cutoffs);
  RETURN_IF_ERROR(cluster);
  cluster->snapshots = std::move(header_.snapshots);
  cluster->timeline = options_.timeline;
  header_ = std::move(*cluster);
  if (header_.position.indexes.size() != snapshot_nodes_.size()) {
    return Status(Code::kPreconditionFailed, "a different cluster responded during the backup");
  }
  for (size_t group = 0; group < snapshot_nodes_.size(); ++group) {
    uint64_t& index = header_.position.indexes[group];
    index = std::max(index, header_.snapshots[group].index);
  }
  return file_.write_header(header_);
}

Status BackupJob::copy_log() {
  const uint64_t after = header_.snapshots[group_].index + group_progress_;
  const uint64_t through = header_.position.indexes[group_];
  if (after == through) {
    next_group();
    return Status::success();
  }
  const Result<LogPage> page =
      fetch_log_page(context_, group_url("log", group_), group_, after, through);
  RETURN_IF_ERROR(page);
  group_progress_ += page->block.count;
  progress_.add(page->block.body.size());
  return file_.write(page->block);
}

Status BackupJob::copy_snapshot() {
  if (group_progress_ == header_.snapshots[group_].bytes) {
    next_group();
    return Status::success();
  }
  Result<client::HttpResponse> chunk = context_.call(
      {.target =
           group_url("snapshot", group_).add("offset", std::to_string(group_progress_)).text()});
  RETURN_IF_ERROR(chunk);
  const auto bytes = static_cast<uint32_t>(chunk->body.size());
  if (bytes == 0 || bytes > header_.snapshots[group_].bytes - group_progress_) {
    return Status(Code::kInternal,
                  "a snapshot's size differs from the size that its node reported");
  }
  progress_.add(bytes);
  return file_.write({BlockKind::kSnapshot, group_,
                      std::exchange(group_progress_, group_progress_ + bytes), bytes,
                      std::move(chunk->body)});
}

}  // namespace quorate::cli
