// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/backup_job.h"

#include <algorithm>
#include <set>
#include <thread>

namespace quorate::cli {

Result<FileHeader> ask_position(CommandContext& session, bool is_survivor,
                                const HaltedGroupCutoffs& cutoffs) {
  UrlBuilder target("/cluster/backup/position");
  if (is_survivor) {
    target.add("survivor", "true");
  }
  std::string halted;
  for (const auto& [group, command] : cutoffs) {
    if (!halted.empty()) {
      halted += ",";
    }
    halted += command.text();
  }
  if (!halted.empty()) {
    target.add("before", halted);
  }
  const Result<client::HttpResponse> answer = session.call({.target = target.text()});
  RETURN_IF_ERROR(answer);
  const boost::json::object body = object_of(answer);
  FileHeader header{.cluster = get_bytes(body, "cluster"),
                    .partitions = get_number(body, "partitions"),
                    .position = ClusterLogPosition::from_json(body)};
  if (header.position.indexes.empty()) {
    return Status(Code::kInternal, "the response does not contain the cluster's log indexes");
  }
  for (const boost::json::value& node : get_list(body, "unchecked")) {
    header.position.unchecked.push_back(boost::json::serialize(node));
  }
  return header;
}

Result<LogPage> ask_log(CommandContext& session, UrlBuilder target, uint32_t group, uint64_t after,
                        uint64_t through) {
  target.add("after", std::to_string(after)).add("through", std::to_string(through));
  Result<client::HttpResponse> answer = session.call({.target = target.text()});
  RETURN_IF_ERROR(answer);
  const Result<std::vector<LogEntry>> entries = decode_entries(answer->body);
  RETURN_IF_ERROR(entries);
  const auto count = static_cast<uint32_t>(entries->size());
  return LogPage{{BlockKind::kLog, group, after + 1, count, std::move(answer->body)},
                 entries->back().at};
}

// Asks the nodes to release the backup's snapshots. Errors are ignored, because a node releases
// idle snapshots after a timeout anyway.
BackupJob::~BackupJob() {
  client::Options options = session_.client_options();
  options.timeout = std::min(options.timeout, Duration::seconds(1));
  client::HttpClient http(options);
  for (const uint64_t node : std::set<uint64_t>(nodes_.begin(), nodes_.end())) {
    UrlBuilder target("/cluster/backup/close");
    target.add("backup", std::to_string(id_)).add("node", std::to_string(node));
    if (node != 0) {
      (void)http.call({.method = "POST", .target = target.text(), .idempotent = true});
    }
  }
}

Result<bool> BackupJob::step() {
  if (phase_ != Phase::kStart && group_ < nodes_.size()) {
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
        ask_position(session_, options_.is_survivor, options_.cutoffs);
    RETURN_IF_ERROR(cluster);
    nodes_.resize(cluster->position.indexes.size());
    phase_ = Phase::kOpen;
  } else if (phase_ == Phase::kOpen) {
    RETURN_IF_ERROR(fix_position());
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
  if (now - kept_alive_at_ < std::chrono::minutes(1)) {
    return;
  }
  kept_alive_at_ = now;
  std::set<uint64_t> asked = {0, nodes_[group_]};
  for (uint32_t group = phase_ == Phase::kSnapshots ? group_ : 0; group < nodes_.size(); ++group) {
    if (asked.insert(nodes_[group]).second) {
      (void)ask_log(session_, target_of_group("log", group), group, 0, 1);
    }
  }
}

UrlBuilder BackupJob::target_of_group(std::string_view step, uint32_t group) const {
  UrlBuilder target("/cluster/backup/" + std::string(step));
  target.add("backup", std::to_string(id_)).add("group", std::to_string(group));
  target.add("node", std::to_string(nodes_[group]));
  if (options_.cutoffs.contains(group)) {
    target.add("before", options_.cutoffs.at(group).text());
  }
  if (options_.is_survivor) {
    return target.add("survivor", "true");
  }
  return target;
}

Status BackupJob::open_snapshot() {
  constexpr uint64_t kPauseMillisMax = 50;
  const UrlBuilder target = target_of_group("open", group_);
  const Result<client::HttpResponse> answer =
      session_.call({.method = "POST", .target = target.text()});
  RETURN_IF_ERROR(answer);
  const boost::json::object opened = object_of(answer);
  nodes_[group_] = get_number(opened, "node");
  progress_.begin("taking snapshot " + std::to_string(group_ + 1) + " of " +
                  std::to_string(nodes_.size()));
  progress_.add(get_number(opened, "bytes"));
  if (get_flag(opened, "ready")) {
    header_.snapshots.push_back({get_number(opened, "index"), get_number(opened, "bytes")});
    next_group();
  } else {
    std::this_thread::sleep_for(std::chrono::milliseconds(std::min(++copied_, kPauseMillisMax)));
  }
  return Status::success();
}

Status BackupJob::fix_position() {
  Result<FileHeader> cluster = ask_position(session_, options_.is_survivor, options_.cutoffs);
  RETURN_IF_ERROR(cluster);
  cluster->snapshots = std::move(header_.snapshots);
  cluster->timeline = options_.timeline;
  header_ = std::move(*cluster);
  if (header_.position.indexes.size() != nodes_.size()) {
    return Status(Code::kPreconditionFailed, "a different cluster responded during the backup");
  }
  for (size_t group = 0; group < nodes_.size(); ++group) {
    uint64_t& index = header_.position.indexes[group];
    index = std::max(index, header_.snapshots[group].index);
  }
  return file_.write_header(header_);
}

Status BackupJob::copy_log() {
  const uint64_t after = header_.snapshots[group_].index + copied_;
  const uint64_t through = header_.position.indexes[group_];
  if (after == through) {
    next_group();
    return Status::success();
  }
  const Result<LogPage> page =
      ask_log(session_, target_of_group("log", group_), group_, after, through);
  RETURN_IF_ERROR(page);
  copied_ += page->block.count;
  progress_.add(page->block.body.size());
  return file_.write(page->block);
}

Status BackupJob::copy_snapshot() {
  if (copied_ == header_.snapshots[group_].bytes) {
    next_group();
    return Status::success();
  }
  Result<client::HttpResponse> piece = session_.call(
      {.target =
           target_of_group("snapshot", group_).add("offset", std::to_string(copied_)).text()});
  RETURN_IF_ERROR(piece);
  const auto bytes = static_cast<uint32_t>(piece->body.size());
  if (bytes == 0 || bytes > header_.snapshots[group_].bytes - copied_) {
    return Status(Code::kInternal,
                  "a snapshot's size differs from the size that its node reported");
  }
  progress_.add(bytes);
  return file_.write({BlockKind::kSnapshot, group_, std::exchange(copied_, copied_ + bytes), bytes,
                      std::move(piece->body)});
}

}  // namespace quorate::cli
