// SPDX-License-Identifier: Apache-2.0
#include "base/format.h"
#include "kv/frontend/http.h"

#include <algorithm>
#include <boost/json/value_to.hpp>
#include <map>
#include <memory>
#include <optional>

#include "base/when_all.h"
#include "http/json.h"
#include "http/routes.h"
#include "kv/frontend/http_arguments.h"

namespace quorate::http {

namespace {

struct KeyspaceHandlers {
  kv::Keyspaces& keyspaces;
  kv::Api& api;
};

// ---- answers ------------------------------------------------------------------------------------

std::string_view stage_name(kv::KeyspaceSettings::LifecycleStage stage) {
  switch (stage) {
    case kv::KeyspaceSettings::LifecycleStage::kPropagating: return "settling";
    case kv::KeyspaceSettings::LifecycleStage::kReady: return "ready";
    case kv::KeyspaceSettings::LifecycleStage::kDropping: return "dropping";
  }
  return "ready";
}

void write_quota(std::string_view name, uint64_t quota, JsonWriter& json) {
  if (quota == 0) {
    json.key(name).null();
  } else {
    json.field(name, quota);
  }
}

// Writes the fields of a keyspace into a JSON object that the caller has opened.
void write_keyspace(const kv::Keyspace& keyspace, JsonWriter& json) {
  json.field("name", std::string_view(keyspace.name)).field("id", keyspace.id.value());
  if (kv::db_of(keyspace.id) != 0) {
    json.field("database", uint64_t{kv::db_of(keyspace.id)});
  }
  json.field("state", stage_name(keyspace.settings.stage));
  json.field("revision", keyspace.settings.revision);
  if (keyspace.partitions.empty()) {
    json.key("partitions").null();  // the default keyspace is spread over all groups
  } else {
    json.field("partitions", keyspace.partitions.size());
  }
  write_quota("keys_max", keyspace.settings.keys_max, json);
  write_quota("bytes_max", keyspace.settings.bytes_max, json);
  write_quota("compress_above", keyspace.settings.compress_above, json);
  json.field("volatile", keyspace.settings.is_volatile);
  json.field("local_reads", keyspace.settings.has_local_reads);
}

kv::Keyspaces::Done<kv::Keyspace> respond_with_keyspace(const Responder& responder) {
  return [responder](const Status& status, const kv::Keyspace& keyspace) {
    if (!status.ok()) {
      responder.fail(status);
      return;
    }
    send_object(responder, [&](JsonWriter& json) { write_keyspace(keyspace, json); });
  };
}

// ---- rows ---------------------------------------------------------------------------------------

// Reads an optional setting from the body. A missing field leaves `setting` unset, which keeps the
// setting. A null becomes 0, which removes a quota or turns compression off.
Status read_optional_setting(const boost::json::object& body, std::string_view name,
                             std::optional<uint64_t>& setting) {
  const Result<std::optional<uint64_t>> number = number_field(body, name);
  RETURN_IF_ERROR(number);
  if (body.contains({name.data(), name.size()})) {
    setting = number->value_or(0);
  }
  return Status::success();
}

Status read_optional_flag(const boost::json::object& body, std::string_view name,
                          std::optional<bool>& setting) {
  const boost::json::value* const value = body.if_contains({name.data(), name.size()});
  if (value == nullptr) {
    return Status::success();
  }
  if (!value->is_bool()) {
    return Status(Code::kInvalidArgument, str_format("'{}' must be true or false", name));
  }
  setting = value->get_bool();
  return Status::success();
}

Status read_settings_update(const boost::json::object& body,
                            kv::Keyspaces::SettingsUpdate& requested) {
  RETURN_IF_ERROR(read_optional_setting(body, "keys_max", requested.keys_max));
  RETURN_IF_ERROR(read_optional_setting(body, "bytes_max", requested.bytes_max));
  RETURN_IF_ERROR(read_optional_flag(body, "volatile", requested.is_volatile));
  RETURN_IF_ERROR(read_optional_flag(body, "local_reads", requested.has_local_reads));
  return read_optional_setting(body, "compress_above", requested.compress_above);
}

Status read_groups(const boost::json::object& body, std::vector<GroupId>& groups) {
  const boost::json::value* const list = body.if_contains("groups");
  const auto numbers =
      boost::json::try_value_to<std::vector<uint32_t>>(list ? *list : boost::json::array());
  if (!numbers) {
    return Status(Code::kInvalidArgument, "'groups' must be a list of numbers of groups");
  }
  groups = std::vector<GroupId>(numbers->begin(), numbers->end());
  return Status::success();
}

Status create(const KeyspaceHandlers& handlers, const Request& request,
              const Responder& responder) {
  FirstErrorCollector errors;
  const kv::WriteOptions options = errors(read_write_options(request));
  const boost::json::object body =
      errors(read_body(request, {"name", "partitions", "keys_max", "bytes_max", "compress_above",
                                 "volatile", "local_reads", "groups"}));
  kv::Keyspaces::CreateRequest create_request;
  create_request.name = errors(text_field(body, "name")).value_or("");
  RETURN_IF_ERROR(errors.status());
  RETURN_IF_ERROR(read_groups(body, create_request.groups));
  const uint64_t partitions = errors(number_field(body, "partitions"))
                                  .value_or(std::max<size_t>(create_request.groups.size(), 1));
  RETURN_IF_ERROR(errors.status());
  if (partitions > UINT32_MAX) {
    return Status(Code::kInvalidArgument, "'partitions' is too large");
  }
  RETURN_IF_ERROR(read_settings_update(body, create_request.requested));
  create_request.partitions = static_cast<uint32_t>(partitions);
  create_request.key = options.key;
  handlers.keyspaces.create(create_request, respond_with_keyspace(responder));
  return Status::success();
}

Status update(const KeyspaceHandlers& handlers, const Request& request,
              const Responder& responder) {
  const Result<boost::json::object> body =
      read_body(request, {"keys_max", "bytes_max", "compress_above", "volatile", "local_reads"});
  RETURN_IF_ERROR(body);
  kv::Keyspaces::SettingsUpdate requested;
  RETURN_IF_ERROR(read_settings_update(*body, requested));
  handlers.keyspaces.update(request.path_parameter("name"), requested,
                            respond_with_keyspace(responder));
  return Status::success();
}

Status drop(const KeyspaceHandlers& handlers, const Request& request, const Responder& responder) {
  handlers.keyspaces.drop(request.path_parameter("name"),
                          [responder](const Status& status, const kv::Keyspace&) {
                            if (status.ok()) {
                              responder.send({.body = "{}\n"});
                            } else {
                              responder.fail(status);
                            }
                          });
  return Status::success();
}

Status describe(const KeyspaceHandlers& handlers, const Request& request,
                const Responder& responder) {
  const Result<kv::ReadOptions> options = read_read_options(request);
  RETURN_IF_ERROR(options);
  handlers.keyspaces.find(
      request.path_parameter("name"), [&api = handlers.api, options = *options, responder](
                                          const Status& status, const kv::Keyspace& keyspace) {
        if (!status.ok()) {
          responder.fail(status);
          return;
        }
        api.set_partitions(kv::parent_keyspace(keyspace.id), keyspace.partitions);
        api.stats({.keyspace = keyspace.id}, options,
                  [keyspace, responder](const Result<kv::KeyspaceUsage>& usage,
                                        const state::AnswerOrigin&) {
                    if (!usage.ok()) {
                      responder.fail(usage.status());
                      return;
                    }
                    send_object(responder, [&](JsonWriter& json) {
                      write_keyspace(keyspace, json);
                      json.field("keys", usage->keys).field("bytes", usage->bytes);
                      json.field("saved_bytes", usage->saved_bytes);
                    });
                  });
      });
  return Status::success();
}

// One partition of a keyspace, with all its Redis databases, as the leader of its group reports it.
struct PartitionUsage {
  GroupId group;
  bool is_size_known = false;  // the caller may read the keyspace, and the leader has responded
  NodeId leader = {};
  uint64_t keys = 0;
  uint64_t bytes = 0;
};

void write_placement(const std::vector<PartitionUsage>& partitions, JsonWriter& json) {
  json.key("placement").begin_array();
  for (const PartitionUsage& partition : partitions) {
    json.begin_object().field("group", partition.group.value());
    json.field("leader", partition.leader.value());
    if (partition.is_size_known) {
      json.field("keys", partition.keys).field("bytes", partition.bytes);
    }
    json.end_object();
  }
  json.end_array();
}

// One page of the list of keyspaces, while it is being assembled.
struct KeyspaceListing {
  Responder responder;
  bool shows_placement = false;
  kv::Keyspaces::KeyspacePage page = {};
  std::string last_name = {};  // the last name that came from the catalogue
  std::map<std::string, std::vector<PartitionUsage>> placements = {};  // by name
};

void send_listing(KeyspaceListing& listing) {
  std::ranges::sort(listing.page.keyspaces, {}, &kv::Keyspace::name);
  send_object(listing.responder, [&](JsonWriter& json) {
    json.key("keyspaces").begin_array();
    for (const kv::Keyspace& keyspace : listing.page.keyspaces) {
      json.begin_object();
      write_keyspace(keyspace, json);
      if (listing.shows_placement) {
        write_placement(listing.placements.at(keyspace.name), json);
      }
      json.end_object();
    }
    json.end_array();
    if (listing.page.more) {
      json.field("after", std::string_view(listing.last_name));
    }
  });
}

// Asks the leaders, so that every node returns the same figures. A Redis database is measured by
// itself, and a keyspace with all its databases.
void add_placement(kv::Api& api, const kv::Keyspace& keyspace, WhenAll<KeyspaceListing>& all) {
  api.set_partitions(keyspace.id, keyspace.partitions);
  const Caller* const caller = all.total().responder.request().caller.get();
  const bool may_read = kv::permit(caller, kv::Stats{keyspace.id}).ok();
  const redis::DbIndex databases = kv::db_of(keyspace.id) == 0 ? redis::kDatabaseCount : 1;
  const std::vector<GroupId> groups = api.groups_of(keyspace.id, {});
  std::vector<PartitionUsage>& partitions = all.total().placements[keyspace.name];
  partitions.reserve(groups.size());  // the callbacks refer to its elements
  for (const GroupId group : groups) {
    PartitionUsage& partition = partitions.emplace_back(state::raft_group_of(group), may_read);
    const auto collect = [&partition](KeyspaceListing&, const Result<kv::KeyspaceUsage>& usage,
                                      const state::AnswerOrigin& origin) {
      partition.is_size_known = partition.is_size_known && usage.ok();
      if (usage.ok()) {
        partition.leader = origin.node;
        partition.keys += usage->keys;
        partition.bytes += usage->bytes;
      }
    };
    for (redis::DbIndex db = 0; db < databases; ++db) {
      api.stats_of(group, {kv::keyspace_of(keyspace.id, db)}, {.timeout = Duration::seconds(1)},
                   all.add(collect));
    }
  }
}

void finish_listing(kv::Api& api, KeyspaceListing& listing) {
  if (!listing.shows_placement) {
    return send_listing(listing);
  }
  WhenAll<KeyspaceListing> all(std::move(listing));
  for (const kv::Keyspace& keyspace : all.total().page.keyspaces) {
    add_placement(api, keyspace, all);
  }
  all.then(send_listing);
}

// The Redis databases are listed like keyspaces, as "db1" to "db15". Adds those that have keys and
// whose names fall into this page. Their keys are counted with eventual consistency, so that
// listing works even if data groups have no leader.
void add_databases(kv::Api& api, const std::string& after, KeyspaceListing listing) {
  const kv::ReadOptions options{.mode = {state::Consistency::kEventual, {}},
                                .timeout = Duration::seconds(1)};
  WhenAll<KeyspaceListing> all(std::move(listing));
  for (redis::DbIndex db = 1; db < redis::kDatabaseCount; ++db) {
    const kv::Keyspace keyspace{
        .name = kv::name_of_database(db),
        .id = kv::keyspace_of({}, db),
        .settings = {.stage = kv::KeyspaceSettings::LifecycleStage::kReady}};
    if (keyspace.name <= after ||
        (all.total().page.more && keyspace.name > all.total().last_name)) {
      continue;
    }
    api.stats({.keyspace = keyspace.id}, options,
              all.add([keyspace](KeyspaceListing& total, const Result<kv::KeyspaceUsage>& usage,
                                 const state::AnswerOrigin&) {
                if (usage.ok() && usage->keys > 0) {
                  total.page.keyspaces.push_back(keyspace);
                }
              }));
  }
  all.then([&api](KeyspaceListing& total) { finish_listing(api, total); });
}

Status list(const KeyspaceHandlers& handlers, const Request& request, const Responder& responder) {
  const Result<uint64_t> limit =
      parse_number(request.query_value("limit").value_or("100"), "limit");
  RETURN_IF_ERROR(limit);
  const Result<state::ReadMode> mode = parse_read_mode(request);
  RETURN_IF_ERROR(mode);
  const Result<bool> shows_placement = read_flag(request, "placement");
  RETURN_IF_ERROR(shows_placement);
  const std::string after(request.query_value("after").value_or(""));
  handlers.keyspaces.list(
      after, static_cast<uint32_t>(std::min<uint64_t>(*limit, UINT32_MAX)),
      [&api = handlers.api, after, responder, shows_placement = *shows_placement](
          const Status& status, const kv::Keyspaces::KeyspacePage& found) {
        if (!status.ok()) {
          return responder.fail(status);
        }
        const std::string last_name = found.keyspaces.empty() ? after : found.keyspaces.back().name;
        add_databases(api, after, {responder, shows_placement, found, last_name});
      },
      *mode);
  return Status::success();
}

// ---- changed keys -------------------------------------------------------------------------------

// Writes the changes of keys in one keyspace. A page has those of all keyspaces of its group.
void write_changed_keys(const kv::ChangeFeedPage& page, kv::KeyspaceId keyspace, JsonWriter& json) {
  using enum kv::Change::Kind;
  json.field("after", page.resume_after.value()).field("revision", page.revision.value());
  json.key("changes").begin_array();
  for (const auto& [database, change] : page.entries) {
    if (kv::parent_keyspace(database) == keyspace &&
        (change.kind <= kTouch || change.kind == kFlush)) {
      const bool is_new = change.version == 1 || change.count == 0;
      json.begin_object().field("database", uint64_t{kv::db_of(database)});
      write_bytes("key", change.key, json);
      json.field("new", change.kind == kPut && is_new).end_object();
    }
  }
  json.end_array();
}

Status list_changed_keys(const KeyspaceHandlers& handlers, const Request& request,
                         const Responder& responder) {
  FirstErrorCollector errors;
  const bool has_position = request.query_value("after").has_value();
  const Revision after(errors(parse_number(request.query_value("after").value_or("0"), "after")));
  const uint64_t partition =
      errors(parse_number(request.query_value("partition").value_or("0"), "partition"));
  RETURN_IF_ERROR(errors.status());
  const auto read = [=, &api = handlers.api, caller = request.caller](const Status& status,
                                                                      kv::KeyspaceId id) {
    if (const Status error = status.ok() ? kv::permit(caller.get(), kv::Stats{id}) : status;
        !error.ok()) {
      return responder.fail(error);
    }
    const std::vector<GroupId> groups = api.groups_of(id, {});
    if (partition >= groups.size()) {
      return responder.fail(Status(Code::kInvalidArgument, "the keyspace has no such partition"));
    }
    const auto respond = [=](const Result<kv::ChangeFeedPage>& page, const state::AnswerOrigin&) {
      if (!page.ok()) {
        return responder.fail(page.status());
      }
      send_object(responder, [&](JsonWriter& json) {
        write_changed_keys(*page, kv::parent_keyspace(id), json.field("partitions", groups.size()));
      });
    };
    if (has_position) {
      return api.read_change_feed(groups[partition], {after}, {}, respond);
    }
    api.stats_of(groups[partition], {}, {},
                 [respond](const Result<kv::KeyspaceUsage>& usage, const auto& origin) {
                   if (!usage.ok()) {
                     return respond(usage.status(), origin);
                   }
                   respond(kv::ChangeFeedPage{{}, usage->revision, usage->revision}, origin);
                 });
  };
  handlers.keyspaces.resolve(request.path_parameter("name"), read);
  return Status::success();
}

// ---- the table ----------------------------------------------------------------------------------

constexpr ParameterDoc kNameParameters[] = {
    {"name", ParameterLocation::kPath, "string", "The keyspace."}};
constexpr ParameterDoc kCreateParameters[] = {
    {"Idempotency-Key", ParameterLocation::kHeader, "string",
     "Makes retries safe: a request with the same key is executed "
     "once, and gets the same response."}};
constexpr ParameterDoc kListParameters[] = {
    {"after", ParameterLocation::kQuery, "string", "List only names that sort after this name."},
    {"limit", ParameterLocation::kQuery, "integer", "Maximum number of results. Default: 100."},
    {"consistency", ParameterLocation::kQuery, "string",
     "linearizable (default), follower, bounded, eventual."},
    {"bound", ParameterLocation::kQuery, "string",
     "Maximum staleness for consistency=bounded, such as 100ms."},
    {"placement", ParameterLocation::kQuery, "boolean",
     "Add the group, leader, keys and bytes of each partition, with all its Redis databases."}};
constexpr ParameterDoc kChangedKeysParameters[] = {
    kNameParameters[0],
    {"partition", ParameterLocation::kQuery, "integer", "Counted from 0, which is the default."},
    {"after", ParameterLocation::kQuery, "integer", "From the last response. Default: now."}};
constexpr std::string_view kKeyspaceExample =
    R"({"name":"orders","id":3,"state":"ready","revision":1,"partitions":1,"keys_max":1000000,)"
    R"("bytes_max":null,"compress_above":1024,"volatile":false,"local_reads":false})";

constexpr RouteDefinition<const KeyspaceHandlers> kKeyspaceRoutes[] = {
    {{Method::kGet, "/v1/keyspaces", "Keys and values",
      "List all keyspaces, sorted by name. The list includes the default keyspace, and the Redis "
      "databases db1 to db15 if they have keys. Pass 'after' to get the next page.",
      kListParameters, BodyKind::kNone, "", R"({"keyspaces":[]})"},
     list},
    {{Method::kPost, "/v1/keyspaces", "Keys and values",
      "Create a keyspace. With one partition, all keys are in one group, so revisions are totally "
      "ordered and a transaction can use any keys. More partitions give more throughput. A quota "
      "is divided among the groups of the keyspace. Values of at least compress_above bytes "
      "(default: null) are compressed if that saves at least one eighth of their size. Set "
      "compress_above to null to turn compression off. A volatile keyspace has its keys only in "
      "the memory of its leader, and starts empty after a failover; this cannot be changed later. "
      "With local_reads, every node serves repeated reads of single keys from its coherent cache, "
      "and writes wait for those copies. Unless 'groups' names them, the keyspace gets the groups "
      "with the fewest keyspaces, and then the least data.",
      kCreateParameters, BodyKind::kJson, R"({"name":"orders","partitions":1,"keys_max":1000000})",
      kKeyspaceExample, RouteAccess::kAdmin,
      R"({"bytes_max":1073741824,"compress_above":null,"volatile":false,"local_reads":false,)"
      R"("groups":[2]})"},
     create},
    {{Method::kGet, "/v1/keyspaces/{name}", "Keys and values", "Show a keyspace and its size.",
      kNameParameters, BodyKind::kNone, "",
      R"({"name":"orders","id":3,"state":"ready","revision":1,"partitions":1,"keys_max":1000000,)"
      R"("bytes_max":null,"compress_above":1024,"volatile":false,"local_reads":false,"keys":12,)"
      R"("bytes":48000,"saved_bytes":21000})"},
     describe},
    {only_for(
         verb::Audience::kOwnPrograms,
         {Method::kGet, "/v1/keyspaces/{name}/changes", "Keys and values",
          "List the keys that have changed in one partition, in all Redis databases. Import and "
          "export "
          "use this. More follow while 'after' is below 'revision'. An empty key stands for all "
          "keys. "
          "'new' is false if a collection keeps earlier elements. If the history is too short, the "
          "error is precondition_failed.",
          kChangedKeysParameters, BodyKind::kNone, "",
          R"({"partitions":1,"after":8,"revision":8,)"
          R"("changes":[{"database":0,"key":"a","new":true}]})"}),
     list_changed_keys},
    {{Method::kPut, "/v1/keyspaces/{name}", "Keys and values",
      "Change the quotas, the compression threshold or local_reads of a keyspace. An omitted "
      "setting is unchanged, and null removes a setting. Lowering a quota deletes nothing, and "
      "existing values are not recompressed. If volatile is given, it must have its current value.",
      kNameParameters, BodyKind::kJson, R"({"bytes_max":1073741824})", kKeyspaceExample,
      RouteAccess::kAdmin,
      R"({"keys_max":null,"bytes_max":null,"compress_above":null,"local_reads":false,)"
      R"("volatile":false})"},
     update},
    {{Method::kDelete, "/v1/keyspaces/{name}", "Keys and values",
      "Drop a keyspace. Writes are rejected immediately, and the keys are deleted in the "
      "background. The request is safe to retry if its outcome is unknown.",
      kNameParameters, BodyKind::kNone, "", "{}", RouteAccess::kAdmin},
     drop},
};

}  // namespace

void bind_keyspaces(kv::Keyspaces& keyspaces, kv::Api& api, Router& router) {
  add_routes(kKeyspaceRoutes,
             std::make_shared<const KeyspaceHandlers>(KeyspaceHandlers{keyspaces, api}),
             state::ServiceId::kKv, router);
}

}  // namespace quorate::http
