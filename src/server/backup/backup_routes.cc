// SPDX-License-Identifier: Apache-2.0
// The HTTP routes that `quorate backup` and `quorate restore` call. The class Backups does the
// work.
#include <algorithm>
#include <sstream>
#include <utility>

#include "base/codec.h"
#include "base/format.h"
#include "http/routes.h"
#include "server/backup/backups.h"

namespace quorate::server {
namespace {

using http::ParameterLocation;
using http::Request;
using http::Responder;
using ReadKind = Backups::ReadRequest::Kind;
using StepKind = state::RestoreStep::Kind;

// A restore sends the state of a group in pieces of at most this size. Applying a larger piece
// would block the event loop of every replica for too long.
constexpr size_t kRestorePieceBytesMax = 1024 * 1024;

// Reads a query parameter that is a number up to `max`. A missing one is zero.
Result<uint64_t> number_parameter(const Request& request, std::string_view name,
                                  uint64_t max = INT64_MAX) {
  const Result<uint64_t> number = http::parse_number(request.query_value(name).value_or("0"), name);
  if (number.ok() && *number > max) {
    return http::invalid_argument_error(str_format("'{}' must be at most {}", name, max));
  }
  return number;
}

Result<GroupId> group_parameter(const Backups& backups, const Request& request) {
  const Result<uint64_t> number = number_parameter(request, "group", backups.node().groups());
  RETURN_IF_ERROR(number);
  return GroupId(static_cast<uint32_t>(*number));
}

Result<Backups::Cutoffs> cutoffs_parameter(const Backups& backups, const Request& request) {
  Backups::Cutoffs cutoffs;
  std::istringstream list(std::string(request.query_value("before").value_or("")));
  for (std::string item; std::getline(list, item, ',');) {
    const std::optional<node::CommandId> command = node::CommandId::parse(item);
    if (!command.has_value() || !cutoffs.emplace(command->group, *command).second) {
      return http::invalid_argument_error(
          "'before' needs one command for each halted group, such as 1-57-0");
    }
    if (command->group.value() > backups.node().groups()) {
      return http::invalid_argument_error(str_format("there is no group {}", command->group));
    }
  }
  return cutoffs;
}

Backups::Done respond_when_done(const Responder& responder) {
  return [responder](const Status& status) {
    if (status.ok()) {
      http::send_object(responder, [](http::JsonWriter&) {});
    } else {
      responder.fail(status);
    }
  };
}

Status get_position(Backups& backups, const Request& request, const Responder& responder) {
  const Result<bool> is_survivor = http::read_flag(request, "survivor");
  RETURN_IF_ERROR(is_survivor);
  const Result<Backups::Cutoffs> cutoffs = cutoffs_parameter(backups, request);
  RETURN_IF_ERROR(cutoffs);
  backups.find_position(
      *is_survivor, *cutoffs, [&backups, responder](Result<Backups::ClusterLogPosition> position) {
        if (!position.ok()) {
          return responder.fail(position.status());
        }
        http::send_object(responder, [&](http::JsonWriter& json) {
          json.field("cluster", std::to_string(backups.cluster_id()));
          json.field("partitions", backups.node().identity().partitions);
          json.field("at_ms", position->timestamp.millis()).key("indexes").begin_array();
          for (const Index index : position->indexes) {
            json.number(index.value());
          }
          json.end_array().key("unchecked").begin_array();
          for (const NodeId node : position->unchecked_nodes) {
            json.number(node.value());
          }
          json.end_array();
        });
      });
  return Status::success();
}

void send_read_result(ReadKind kind, std::string bytes, const Responder& responder) {
  if (kind == ReadKind::kSnapshot || kind == ReadKind::kLog) {
    return responder.send({.content_type = "application/octet-stream", .body = std::move(bytes)});
  }
  http::send_object(responder, [&](http::JsonWriter& json) {
    if (Reader reader(bytes); kind == ReadKind::kOpen) {
      json.field("ready", reader.boolean());
      json.field("node", reader.varint());
      json.field("index", reader.varint());
      json.field("bytes", reader.varint());
    }
  });
}

template <ReadKind kKind>
Status read_backup(Backups& backups, const Request& request, const Responder& responder) {
  http::FirstErrorCollector errors;
  Backups::ReadRequest read_request{
      .kind = kKind,
      .group = errors(group_parameter(backups, request)),
      .backup_id = errors(number_parameter(request, "backup")),
      .from = errors(number_parameter(request, kKind == ReadKind::kLog ? "after" : "offset")),
      .through = Index(errors(number_parameter(request, "through"))),
      .expected_timestamp =
          Stamp::from_micros(static_cast<int64_t>(errors(number_parameter(request, "stamp")))),
      .is_survivor = errors(http::read_flag(request, "survivor"))};
  const NodeId node(static_cast<uint32_t>(errors(number_parameter(request, "node", UINT32_MAX))));
  if (const Backups::Cutoffs cutoffs = errors(cutoffs_parameter(backups, request));
      cutoffs.contains(read_request.group)) {
    read_request.cutoff = cutoffs.at(read_request.group);
  }
  RETURN_IF_ERROR(errors.status());
  if (kKind == ReadKind::kLog ? read_request.through.value() <= read_request.from
                              : read_request.backup_id == 0) {
    return http::invalid_argument_error(kKind == ReadKind::kLog
                                            ? "'through' must be greater than 'after'"
                                            : "'backup' must be a positive number");
  }
  backups.read(read_request, node, [responder](Result<std::string> bytes) {
    if (bytes.ok()) {
      send_read_result(kKind, std::move(*bytes), responder);
    } else {
      responder.fail(bytes.status());
    }
  });
  return Status::success();
}

Status put_archive(Backups& backups, const Request& request, const Responder& responder) {
  http::FirstErrorCollector errors;
  const auto body = errors(http::read_body(request, {"at_ms", "gap_ms", "indexes"}));
  const auto stamp_of = [&](std::string_view name) {
    const uint64_t millis = errors(http::number_field(body, name)).value_or(0);
    return Stamp::from_millis(static_cast<int64_t>(std::min<uint64_t>(millis, INT64_MAX / 2'000)));
  };
  Backups::ArchiveProgress archive{{stamp_of("at_ms")}, stamp_of("gap_ms")};
  RETURN_IF_ERROR(errors.status());
  const boost::json::value* const list = body.if_contains("indexes");
  const auto is_index = [](const auto& item) { return item.is_int64() && item.get_int64() >= 0; };
  if (list == nullptr || !list->is_array() || !std::ranges::all_of(list->get_array(), is_index) ||
      list->get_array().size() > backups.node().groups() + 1) {
    return http::invalid_argument_error("'indexes' must be a list with a log index for each group");
  }
  for (const boost::json::value& index : list->get_array()) {
    archive.position.indexes.emplace_back(static_cast<uint64_t>(index.get_int64()));
  }
  backups.store_archive(request.path_parameter("archive"), archive, respond_when_done(responder));
  return Status::success();
}

Status delete_archive(Backups& backups, const Request& request, const Responder& responder) {
  backups.remove_archive(request.path_parameter("archive"), respond_when_done(responder));
  return Status::success();
}

Status get_revision(Backups& backups, const Request& request, const Responder& responder) {
  const Result<GroupId> group = group_parameter(backups, request);
  RETURN_IF_ERROR(group);
  backups.find_revision(*group, [responder](Result<Revision> revision) {
    if (!revision.ok()) {
      return responder.fail(revision.status());
    }
    http::send_object(responder,
                      [&](http::JsonWriter& json) { json.field("revision", revision->value()); });
  });
  return Status::success();
}

Status check_empty(Backups& backups, const Request& request, const Responder& responder) {
  http::FirstErrorCollector errors;
  const Backups::ReadRequest read{.kind = ReadKind::kCheckEmpty,
                                  .group = errors(group_parameter(backups, request)),
                                  .through = Index(errors(number_parameter(request, "through")))};
  RETURN_IF_ERROR(errors.status());
  backups.read(read, NodeId(), [responder](Result<std::string> bytes) {
    if (!bytes.ok()) {
      return responder.fail(bytes.status());
    }
    http::send_object(
        responder, [&](http::JsonWriter& json) { json.field("empty", Reader(*bytes).boolean()); });
  });
  return Status::success();
}

template <StepKind kKind>
Status restore_step(Backups& backups, const Request& request, const Responder& responder) {
  http::FirstErrorCollector errors;
  const GroupId group = errors(group_parameter(backups, request));
  const auto level =
      static_cast<uint8_t>(errors(number_parameter(request, "level", state::kFormatLevel)));
  const state::RestoreStep step{.kind = kKind,
                                .id = errors(number_parameter(request, "restore")),
                                .offset = errors(number_parameter(request, "offset")),
                                .is_last = errors(http::read_flag(request, "last")),
                                .only_users = errors(http::read_flag(request, "only_users")),
                                .bytes = request.body};
  RETURN_IF_ERROR(errors.status());
  if (step.id == 0) {
    return http::invalid_argument_error("'restore' must be a positive number");
  }
  if (step.bytes.size() > (kKind == StepKind::kLoad ? kRestorePieceBytesMax : 0)) {
    return Status(Code::kTooLarge,
                  "only /cluster/restore/load accepts a body, and it must not exceed 1 MiB");
  }
  backups.restore(group, step, level, respond_when_done(responder));
  return Status::success();
}

// ---- the route table ----------------------------------------------------------------------------

constexpr http::ParameterDoc kGroupParameter = {"group", ParameterLocation::kQuery, "integer",
                                                "The Raft group. Default: 0."};
constexpr http::ParameterDoc kBackupParameter = {"backup", ParameterLocation::kQuery, "integer",
                                                 "A random number that identifies the backup."};
constexpr http::ParameterDoc kNodeParameter = {"node", ParameterLocation::kQuery, "integer",
                                               "The node that has opened the snapshot."};
constexpr http::ParameterDoc kSurvivorParameter = {
    "survivor", ParameterLocation::kQuery, "boolean",
    "Read only this node's files; no quorum is needed."};
constexpr http::ParameterDoc kOffsetParameter = {"offset", ParameterLocation::kQuery, "integer",
                                                 "The offset of the first byte. Default: 0."};
constexpr http::ParameterDoc kRestoreParameter = {"restore", ParameterLocation::kQuery, "integer",
                                                  "A random number that identifies the restore."};
constexpr http::ParameterDoc kCutoffsParameter = {
    "before", ParameterLocation::kQuery, "string",
    "For halted groups, the commands before which the backup ends, such as `1-57-0,4-90-2`."};
constexpr http::ParameterDoc kPositionParameters[] = {kSurvivorParameter, kCutoffsParameter};
constexpr http::ParameterDoc kOpenParameters[] = {kBackupParameter, kGroupParameter, kNodeParameter,
                                                  kSurvivorParameter, kCutoffsParameter};
constexpr http::ParameterDoc kSnapshotParameters[] = {kBackupParameter,  kGroupParameter,
                                                      kNodeParameter,    kSurvivorParameter,
                                                      kCutoffsParameter, kOffsetParameter};
constexpr http::ParameterDoc kLogParameters[] = {
    kBackupParameter,
    kGroupParameter,
    kNodeParameter,
    kSurvivorParameter,
    kCutoffsParameter,
    {"after", ParameterLocation::kQuery, "integer",
     "The index of the last entry that the client has."},
    {"through", ParameterLocation::kQuery, "integer", "The index of the last entry to return."},
    {"stamp", ParameterLocation::kQuery, "integer",
     "Expected timestamp of entry `after`, to verify the log."}};
constexpr http::ParameterDoc kArchiveParameters[] = {
    {"archive", ParameterLocation::kPath, "string", "The name of the archive."}};
constexpr http::ParameterDoc kRevisionParameters[] = {kGroupParameter};
constexpr http::ParameterDoc kCheckParameters[] = {
    kGroupParameter,
    {"through", ParameterLocation::kQuery, "integer",
     "The index of a log entry that the replica must have applied. Default: 0."}};
constexpr http::ParameterDoc kStepParameters[] = {kRestoreParameter, kGroupParameter};
constexpr http::ParameterDoc kBeginParameters[] = {
    kRestoreParameter,
    kGroupParameter,
    {"only_users", ParameterLocation::kQuery, "boolean",
     "Keep the data; only restore users and API tokens, and advance the fencing tokens."}};
constexpr http::ParameterDoc kLoadParameters[] = {
    kRestoreParameter,
    kGroupParameter,
    kOffsetParameter,
    {"last", ParameterLocation::kQuery, "boolean", "True if this is the last piece of the image."},
    {"level", ParameterLocation::kQuery, "integer",
     "The format level of the image being restored. Default: 0."}};

constexpr http::RouteDoc backup_route(http::Method method, std::string_view pattern,
                                      std::string_view summary,
                                      std::span<const http::ParameterDoc> parameters,
                                      std::string_view response_example = "{}") {
  return {.method = method,
          .pattern = pattern,
          .group = "Backups",
          .summary = summary,
          .parameters = parameters,
          .response_example = response_example,
          .access = http::RouteAccess::kAdmin,
          .returns_raw_value = response_example.empty(),
          .audience = verb::Audience::kOwnPrograms};
}
constexpr http::RouteDoc without_audit(http::RouteDoc doc,
                                       http::BodyKind body = http::BodyKind::kNone,
                                       std::string_view body_example = {}) {
  doc.skips_audit = true;
  doc.body = body;
  doc.body_example = body_example;
  return doc;
}
constexpr http::RouteDoc as_backup_source(http::RouteDoc doc) {
  doc.serves_backup = true;
  return without_audit(doc);
}

using http::Method;
constexpr http::RouteDefinition<Backups> kBackupRoutes[] = {
    {backup_route(Method::kGet, "/cluster/backup/position",
                  "Get a log index for each group. Together they cover every write that was "
                  "acknowledged before the returned time. `unchecked` lists the nodes that could "
                  "not be asked about `before`.",
                  kPositionParameters,
                  R"({"cluster":"7","partitions":1,"at_ms":1700000000000,"indexes":[9,4],)"
                  R"("unchecked":[]})"),
     get_position},
    {as_backup_source(backup_route(
         Method::kPost, "/cluster/backup/open",
         "Take a snapshot of a group for a backup, and retain the snapshot and all later log "
         "entries. Repeat the request, passing the returned `node`, until `ready` is true. Until "
         "then, `bytes` is the progress of the snapshot that the node is writing.",
         kOpenParameters, R"({"ready":true,"node":1,"index":4,"bytes":120})")),
     read_backup<ReadKind::kOpen>},
    {as_backup_source(backup_route(Method::kGet, "/cluster/backup/snapshot",
                                   "Read a piece of an open snapshot.", kSnapshotParameters, "")),
     read_backup<ReadKind::kSnapshot>},
    {as_backup_source(backup_route(
         Method::kGet, "/cluster/backup/log",
         "Read some committed log entries of a group. precondition_failed means that the "
         "cluster no longer has them.",
         kLogParameters, "")),
     read_backup<ReadKind::kLog>},
    {backup_route(Method::kPost, "/cluster/backup/close",
                  "Release the snapshots that a node keeps for a backup.", kOpenParameters),
     read_backup<ReadKind::kClose>},
    {without_audit(
         backup_route(Method::kPut, "/cluster/backup/archives/{archive}",
                      "Record the log position that a backup archive has copied. All nodes "
                      "retain the entries after that position.",
                      kArchiveParameters),
         http::BodyKind::kJson, R"({"at_ms":1700000000000,"gap_ms":0,"indexes":[9,4]})"),
     put_archive},
    {backup_route(Method::kDelete, "/cluster/backup/archives/{archive}",
                  "Stop retaining log entries for a backup archive.", kArchiveParameters),
     delete_archive},
    {backup_route(Method::kGet, "/cluster/restore/revision",
                  "Get the current revision of a group. The state that is restored into the group "
                  "must have a higher revision.",
                  kRevisionParameters, R"({"revision":12})"),
     get_revision},
    {backup_route(Method::kGet, "/cluster/restore/check",
                  "Tell whether a group is empty, without disturbing a restore in progress.",
                  kCheckParameters, R"({"empty":true})"),
     check_empty},
    {backup_route(Method::kPost, "/cluster/restore/begin",
                  "Prepare a group to receive an image (its serialized state from a backup). Fails "
                  "with already_exists if the group is not empty.",
                  kBeginParameters),
     restore_step<StepKind::kBegin>},
    {without_audit(
         backup_route(Method::kPost, "/cluster/restore/load",
                      "Upload the next piece of a group's backed-up state.", kLoadParameters),
         http::BodyKind::kRaw),
     restore_step<StepKind::kLoad>},
    {backup_route(Method::kPost, "/cluster/restore/commit",
                  "Finish restoring an empty group: replace its state with the uploaded backup.",
                  kStepParameters),
     restore_step<StepKind::kCommit>},
    {backup_route(Method::kPost, "/cluster/restore/cancel",
                  "Cancel the restore of a group, and discard the uploaded data.", kStepParameters),
     restore_step<StepKind::kCancel>},
};

}  // namespace

void bind_backups(Backups& backups, http::Router& router) {
  http::add_routes(kBackupRoutes, &backups, state::ServiceId::kNode, router);
}

}  // namespace quorate::server
