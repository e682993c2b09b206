// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/cluster_copy.h"

#include <algorithm>
#include <boost/json/serialize.hpp>

#include "cli/requests.h"
#include "kv/api/cli_upload.h"
#include "kv/keyspaces.h"
#include "programs/quorate/backup/restore_point.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

namespace {

// The maximum number of attempts to copy one group. An attempt fails if the group changes faster
// than it can be read.
constexpr int kTriesOfGroup = 5;

}  // namespace

Result<json::object> ask(Session& session, client::Call call) {
  call.reads = true;
  if (session.arguments().has("--survivor")) {
    call.headers.emplace_back("Quorate-Consistency", "eventual");
  }
  const Result<Answer> answer = session.call(std::move(call));
  RETURN_IF_ERROR(answer);
  json::value body = parse_json(answer->body);
  if (!body.is_object()) {
    return Status(Code::kInternal, "the response is not a JSON object");
  }
  return std::move(body.get_object());
}

Result<ClusterShape> shape_of(Session& session) {
  // Do not use ask() here: with --survivor it adds a consistency header, which this route rejects.
  const Result<Answer> answer = session.call({.target = "/cluster/status", .reads = true});
  RETURN_IF_ERROR(answer);
  const json::object status = object_of(answer);
  if (!status.contains("groups")) {
    return Status(Code::kInternal, "the response is not the status of a cluster");
  }
  const size_t groups = get_list(status, "groups").size();
  return ClusterShape{get_bytes(status, "cluster"), std::max<size_t>(groups, 1) - 1};
}

Result<std::vector<json::object>> keyspaces_of(Session& session) {
  std::vector<json::object> found;
  std::string after;
  do {
    const Result<json::object> page =
        ask(session, {.target = Target("/v1/keyspaces").add("after", after).text()});
    RETURN_IF_ERROR(page);
    for (const json::value& each : get_list(*page, "keyspaces")) {
      if (each.is_object() && !each.get_object().contains("database")) {
        found.push_back(each.get_object());
      }
    }
    after = get_bytes(*page, "after");
  } while (!after.empty());
  return found;
}

Result<std::vector<json::object>> indexes_of(Session& session, const std::string& keyspace) {
  const Result<json::object> list =
      ask(session, {.target = Target("/v1/kv:indexes").add("keyspace", keyspace).text()});
  RETURN_IF_ERROR(list);
  std::vector<json::object> found;
  for (const json::value& each : get_list(*list, "indexes")) {
    const std::string state = each.is_object() ? get_bytes(each.get_object(), "state") : "failed";
    if (state == "building" || state == "ready") {
      found.push_back(each.get_object());
    }
  }
  return found;
}

Status ClusterCopy::write(BlockKind kind, const json::object& body) {
  return file_.write(kind, json::serialize(body));
}

Result<bool> ClusterCopy::step() {
  if (in_group_) {
    RETURN_IF_ERROR(copy_page());
    return false;
  }
  if (group_ < shape_.groups) {
    RETURN_IF_ERROR(begin_group());
    return false;
  }
  const Result<bool> has_queues = queues_.step(file_);
  RETURN_IF_ERROR(has_queues);
  if (!*has_queues) {
    return false;
  }
  RETURN_IF_ERROR(finish());
  return true;
}

Status ClusterCopy::begin_group() {
  if (group_ == 0) {
    RETURN_IF_ERROR(
        write(BlockKind::kHeader,
              {{"format", kBackupFormat}, {"cluster", shape_.cluster}, {"groups", shape_.groups}}));
  }
  ++group_;
  tries_ = 0;
  in_group_ = true;
  cursor_.clear();
  return write(BlockKind::kGroup, {{"group", group_}});
}

// Each page also carries the changes since the previous page, which the group takes from its
// limited history. If the history no longer has them all, the copy of the group starts over.
Status ClusterCopy::copy_page() {
  json::object query = {{"group", group_}};
  if (!cursor_.empty()) {
    query["cursor"] = cursor_;
  }
  const Result<json::object> page =
      ask(session_, {.method = "POST", .target = "/v1/kv:dump", .body = json::serialize(query)});
  if (page.status().code() == Code::kPreconditionFailed && ++tries_ < kTriesOfGroup) {
    cursor_.clear();
    return write(BlockKind::kGroup, {{"group", group_}});
  }
  RETURN_IF_ERROR(page);
  return take_page(*page);
}

Status ClusterCopy::take_page(const json::object& page) {
  const json::array& list = get_list(page, "entries");
  if (!list.empty()) {
    RETURN_IF_ERROR(write(BlockKind::kPage, {{"group", group_}, {"entries", list}}));
  }
  entries_ += list.size();
  cursor_ = get_bytes(page, "cursor");
  if (!get_flag(page, "complete")) {
    return Status::success();
  }
  const Copied copied{get_number(page, "revision"), get_number(page, "at_ms")};
  complete_[group_] = copied;
  end_ms_ = std::max(end_ms_, copied.at_ms);
  in_group_ = false;
  return write(BlockKind::kComplete,
               {{"group", group_}, {"revision", copied.revision}, {"at_ms", copied.at_ms}});
}

// Advances end_ms_ to the current time of the cluster, which a request for a group's changes
// returns. That request fails if the group's history no longer reaches back to its copy, so this
// asks the group that was copied last. If it fails anyway, the local clock is used.
Status ClusterCopy::take_time() {
  if (complete_.empty()) {
    return Status::success();
  }
  const json::object query = {
      {"group", group_}, {"after", complete_.at(group_).revision}, {"limit", 1}};
  const Result<json::object> trail =
      ask(session_, {.method = "POST", .target = "/v1/kv:trail", .body = json::serialize(query)});
  if (trail.status().code() == Code::kPreconditionFailed) {
    end_ms_ = std::max(end_ms_, now_millis());
    return Status::success();
  }
  RETURN_IF_ERROR(trail);
  end_ms_ = std::max(end_ms_, get_number(*trail, "at_ms"));
  return Status::success();
}

// Writes the definitions of keyspaces and indexes and the settings, and ends the file. They are
// read last, so they reflect every change up to now. In an archive, such a change may also be in
// the files of changes; applying it twice is harmless.
Status ClusterCopy::finish() {
  Result<std::vector<json::object>> keyspaces = keyspaces_of(session_);
  RETURN_IF_ERROR(keyspaces);
  // keyspaces_of() omits the Redis databases 1 to 15, but they can have indexes too.
  for (redis::Db db = 1; db < redis::kDatabases; ++db) {
    keyspaces->push_back({{"name", kv::name_of_database(db)},
                          {"id", kv::keyspace_of({}, db).value()},
                          {"database", db}});
  }
  std::vector<Block> blocks;
  for (const json::object& keyspace : *keyspaces) {
    if (get_bytes(keyspace, "state") == "dropping") {
      continue;
    }
    const Result<std::vector<json::object>> indexes =
        indexes_of(session_, get_bytes(keyspace, "name"));
    if (indexes.status().code() == Code::kNotFound) {
      continue;  // the keyspace was dropped after it was listed
    }
    RETURN_IF_ERROR(indexes);
    if (!keyspace.contains("database")) {
      blocks.push_back({BlockKind::kKeyspace, json::serialize(keyspace)});
    }
    for (json::object index : *indexes) {
      index["keyspace"] = get_number(keyspace, "id");
      blocks.push_back({BlockKind::kIndex, json::serialize(index)});
    }
  }
  const Result<std::vector<Block>> settings = copy_settings(session_);
  RETURN_IF_ERROR(settings);
  blocks.insert(blocks.end(), settings->begin(), settings->end());
  RETURN_IF_ERROR(take_time());
  for (const Block& block : blocks) {
    RETURN_IF_ERROR(file_.write(block.kind, block.body));
    settings_.add(block.kind);
  }
  RETURN_IF_ERROR(write(BlockKind::kEnd, {{"entries", entries_}, {"at_ms", end_ms_}}));
  return file_.finish();
}

}  // namespace quorate::cli
