// SPDX-License-Identifier: Apache-2.0
#include "http/bind_access.h"

#include <algorithm>
#include <boost/json/array.hpp>
#include <string>

#include "base/caller.h"
#include "base/format.h"
#include "http/json.h"
#include "http/routes.h"

namespace quorate::http {
namespace {

namespace json = boost::json;
using AccessKind = AccessAdmin::Kind;

constexpr rights::Name kRights[] = {
    {"read", rights::kRead}, {"write", rights::kWrite}, {"admin", rights::kAdmin}};

// ---- reading ------------------------------------------------------------------------------------

// Parses the name of a service in a grant. An empty name means all services, which is stored as
// ServiceId::kNode.
Result<state::ServiceId> read_service(const std::string& name) {
  if (name.empty()) {
    return state::ServiceId::kNode;
  }
  std::string known_names;
  for (const std::string_view& entry : verb::kClientServices) {
    if (entry == name) {
      // kClientServices is a view into the table kNamesOf<ServiceId>, so the index of `entry` in
      // that table is its ServiceId.
      return static_cast<state::ServiceId>(&entry - verb::kNamesOf<state::ServiceId>.data());
    }
    known_names.append(known_names.empty() ? "" : ", ").append(entry);
  }
  return invalid_argument_error(
      str_format("'service' must be one of {}, or be left out", known_names));
}

// Converts a JSON list of names to a bit mask. Returns nullopt if the value is not a list, or if it
// has a name that is not in `names`.
std::optional<uint8_t> parse_permission_bits(const json::value& list,
                                             std::span<const rights::Name> names) {
  if (!list.is_array()) {
    return std::nullopt;
  }
  uint8_t bits = 0;
  for (const json::value& value : list.get_array()) {
    const auto match = std::ranges::find_if(names, [&value](const rights::Name& entry) {
      return value.is_string() && std::string_view(value.get_string()) == entry.name;
    });
    if (match == names.end()) {
      return std::nullopt;
    }
    bits |= match->bit;
  }
  return bits;
}

Result<uint8_t> read_rights(const json::object& object) {
  const json::value* const list = object.if_contains("rights");
  const uint8_t bits = list == nullptr ? 0 : parse_permission_bits(*list, kRights).value_or(0);
  if (bits == 0) {
    return invalid_argument_error(
        "'rights' must be a list with one or more of 'read', 'write' and 'admin'");
  }
  return bits;
}

Result<uint8_t> read_denied_categories(const json::object& object) {
  const json::value* const list = object.if_contains("deny");
  const std::optional<uint8_t> bits =
      list == nullptr ? uint8_t{0} : parse_permission_bits(*list, rights::kCategoryNames);
  if (!bits.has_value()) {
    return invalid_argument_error(rights::kUnknownCategoryError);
  }
  return *bits;
}

Result<meta::Grant> read_grant(const json::value& value) {
  if (!value.is_object()) {
    return invalid_argument_error("a grant must be an object");
  }
  const json::object& object = value.get_object();
  RETURN_IF_ERROR(check_fields(object, {"service", "scope", "prefix", "rights", "deny"}));
  FirstErrorCollector errors;
  const std::string service = errors(text_field(object, "service")).value_or("");
  meta::Grant grant;
  grant.scope = errors(text_field(object, "scope")).value_or("");
  grant.prefix = errors(text_field(object, "prefix")).value_or("");
  grant.rights = errors(read_rights(object));
  grant.denied_categories = errors(read_denied_categories(object));
  grant.service = errors(read_service(service));
  RETURN_IF_ERROR(errors.status());
  if (service.empty() && !grant.scope.empty() && grant.scope != "*") {
    return invalid_argument_error("a grant with a 'scope' must also name its 'service'");
  }
  return grant;
}

Result<AccessAdmin::Grants> read_grants(const json::object& object) {
  AccessAdmin::Grants grants;
  const json::value* list = object.if_contains("grants");
  if (list == nullptr) {
    return grants;
  }
  if (!list->is_array()) {
    return invalid_argument_error("'grants' must be a list");
  }
  for (const json::value& value : list->get_array()) {
    const Result<meta::Grant> grant = read_grant(value);
    RETURN_IF_ERROR(grant);
    grants.push_back(*grant);
  }
  return grants;
}

// ---- writing ------------------------------------------------------------------------------------

void write_permission_names(std::string_view field, uint8_t bits,
                            std::span<const rights::Name> names, JsonWriter& json) {
  json.key(field).begin_array();
  for (const rights::Name& entry : names) {
    if ((bits & entry.bit) != 0) {
      json.text(entry.name);
    }
  }
  json.end_array();
}

void write_grant(const meta::Grant& grant, JsonWriter& json) {
  json.begin_object();
  if (grant.service != state::ServiceId::kNode) {
    json.field("service", verb::kNamesOf<state::ServiceId>[static_cast<size_t>(grant.service)]);
  }
  if (!grant.scope.empty()) {
    json.field("scope", grant.scope);
  }
  json.field("prefix", grant.prefix);
  write_permission_names("rights", grant.rights, kRights, json);
  if (grant.denied_categories != 0) {
    write_permission_names("deny", grant.denied_categories, rights::kCategoryNames, json);
  }
  json.end_object();
}

void write_principal(const meta::Principal& principal, JsonWriter& json) {
  json.begin_object().field("name", principal.name);
  json.key("grants").begin_array();
  for (const meta::Grant& grant : principal.grants) {
    write_grant(grant, json);
  }
  json.end_array();
  if (principal.expires_at != Stamp::never()) {
    json.field("expires_at_ms", principal.expires_at.millis());
  }
  json.end_object();
}

UniqueFunction<void(Status)> status_responder(const Responder& responder) {
  return [responder](const Status& status) {
    if (status.ok()) {
      responder.send({.body = "{}\n"});
    } else {
      responder.fail(status);
    }
  };
}

// ---- handlers -----------------------------------------------------------------------------------

template <AccessKind kind>
Status list(AccessAdmin& access, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const state::ReadMode mode = errors(parse_read_mode(request));
  RETURN_IF_ERROR(errors.status());
  access.list(kind, std::string(request.query_value("after").value_or("")), mode,
              [responder](const Result<PrincipalPage>& page) {
                if (!page.ok()) {
                  responder.fail(page.status());
                  return;
                }
                send_object(responder, [&](JsonWriter& json) {
                  json.key(kind == AccessKind::kUser ? "users" : "tokens").begin_array();
                  for (const meta::Principal& principal : page->principals) {
                    write_principal(principal, json);
                  }
                  json.end_array().field("more", page->more);
                });
              });
  return Status::success();
}

template <AccessKind kind>
Status remove(AccessAdmin& access, const Request& request, const Responder& responder) {
  access.remove(kind, request.path_parameter("name"), status_responder(responder));
  return Status::success();
}

Status put_user(AccessAdmin& access, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const json::object body = errors(read_body(request, {"password", "grants"}));
  const std::string password = errors(text_field(body, "password")).value_or("");
  const AccessAdmin::Grants grants = errors(read_grants(body));
  RETURN_IF_ERROR(errors.status());
  access.put_user(request.path_parameter("name"), password, grants, status_responder(responder));
  return Status::success();
}

Status create_token(AccessAdmin& access, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const json::object body = errors(read_body(request, {"name", "grants", "ttl"}));
  const std::string name = errors(text_field(body, "name")).value_or("");
  const std::optional<Duration> ttl = errors(duration_field(body, "ttl"));
  const AccessAdmin::Grants grants = errors(read_grants(body));
  RETURN_IF_ERROR(errors.status());
  if (ttl == Duration()) {
    return invalid_argument_error(
        "'ttl' must be at least 1ms; omit 'ttl' for a token that never expires");
  }
  access.create_token(
      name, grants, ttl.value_or(Duration()), [responder](const Result<std::string>& token) {
        if (!token.ok()) {
          responder.fail(token.status());
          return;
        }
        send_object(responder, [&](JsonWriter& json) { json.field("token", *token); });
      });
  return Status::success();
}

Status get_audit_head(AccessAdmin& access, const Request&, const Responder& responder) {
  const AuditChainHead head = access.audit_chain_head();
  send_object(responder, [&](JsonWriter& json) {
    json.field("on", head.enabled).field("lines", head.line_count).field("chain", head.chain_hash);
  });
  return Status::success();
}

// Writes the field "may", which lists the caller's rights in the service. A right is listed if it
// covers all names that begin with the query parameter `prefix`.
void write_rights(const Request& request, state::ServiceId id, JsonWriter& json) {
  const std::string prefix(request.query_value("prefix").value_or(""));
  const Caller::AccessScope scope = {.service = static_cast<uint8_t>(id)};
  json.key("may").begin_array();
  for (const rights::Name& right : kRights) {
    if (request.caller == nullptr || request.caller->is_allowed(right.bit, scope, prefix)) {
      json.text(right.name);
    }
  }
  json.end_array();
}

// Handles GET /access/self. If access control is off, nobody is logged in: request.caller is null.
Status who_am_i(AccessAdmin&, const Request& request, const Responder& responder) {
  const std::string service_name(request.query_value("service").value_or(""));
  const Result<state::ServiceId> id = read_service(service_name);
  RETURN_IF_ERROR(id);
  send_object(responder, [&](JsonWriter& json) {
    json.field("controlled", request.caller != nullptr);
    if (request.caller != nullptr) {
      json.field("name", request.caller->name());
      json.field("administers", request.caller->is_cluster_admin());
    }
    json.key("services").begin_array();
    for (const std::string_view name : verb::kClientServices) {
      json.text(name);
    }
    json.end_array();
    if (!service_name.empty()) {
      write_rights(request, *id, json);
    }
  });
  return Status::success();
}

// ---- the route table ----------------------------------------------------------------------------

constexpr ParameterDoc kNameParameters[] = {
    {"name", ParameterLocation::kPath, "string", "Name of the user or token."}};
constexpr ParameterDoc kPageParameters[] = {
    {"after", ParameterLocation::kQuery, "string", "The last name of the previous page."},
    {"consistency", ParameterLocation::kQuery, "string",
     "linearizable (default), follower, bounded, eventual."},
    {"bound", ParameterLocation::kQuery, "string",
     "With consistency=bounded: how stale the list may be."}};
constexpr ParameterDoc kRightsParameters[] = {
    {"service", ParameterLocation::kQuery, "string",
     "Also return the caller's permissions in this service, in the field \"may\"."},
    {"prefix", ParameterLocation::kQuery, "string",
     "Return the permissions for names with this prefix. Default: all names."}};
constexpr std::string_view kUserExample =
    R"({"password":"...","grants":[{"service":"kv","prefix":"app/","rights":["read","write"],)"
    R"("deny":["dangerous"]}]})";
constexpr std::string_view kUsersExample =
    R"({"users":[{"name":"ada","grants":[{"service":"kv","prefix":"app/",)"
    R"("rights":["read","write"]}]}],"more":false})";
constexpr std::string_view kTokensExample =
    R"({"tokens":[{"name":"ci","grants":[{"prefix":"","rights":["read"]}],)"
    R"("expires_at_ms":1700000000000}],"more":false})";
constexpr std::string_view kEmptyResponseExample = "{}";

constexpr RouteDefinition<AccessAdmin> kAccessRoutes[] = {
    {{.method = Method::kGet,
      .pattern = "/access/self",
      .group = "Access",
      .summary =
          "Show the authenticated user or token, and list the services for which permissions can "
          "be granted.",
      .parameters = kRightsParameters,
      .response_example = R"({"controlled":true,"name":"ada","administers":false,)"
                          R"("services":["kv","lock","queue"]})"},
     who_am_i},
    {{.method = Method::kGet,
      .pattern = "/access/users",
      .group = "Access",
      .summary = "List users and their permissions, one page at a time.",
      .parameters = kPageParameters,
      .response_example = kUsersExample,
      .access = RouteAccess::kAdmin},
     list<AccessKind::kUser>},
    {{.method = Method::kPut,
      .pattern = "/access/users/{name}",
      .group = "Access",
      .summary = "Create or change a user. Without a password, the old password is kept.",
      .parameters = kNameParameters,
      .body = BodyKind::kJson,
      .body_example = kUserExample,
      .response_example = kEmptyResponseExample,
      .access = RouteAccess::kAdmin},
     put_user},
    {{.method = Method::kDelete,
      .pattern = "/access/users/{name}",
      .group = "Access",
      .summary = "Remove a user. The user's requests are rejected from now on.",
      .parameters = kNameParameters,
      .response_example = kEmptyResponseExample,
      .access = RouteAccess::kAdmin},
     remove<AccessKind::kUser>},
    {{.method = Method::kGet,
      .pattern = "/access/tokens",
      .group = "Access",
      .summary =
          "List tokens and their permissions, one page at a time. The secrets are not returned.",
      .parameters = kPageParameters,
      .response_example = kTokensExample,
      .access = RouteAccess::kAdmin},
     list<AccessKind::kToken>},
    {{.method = Method::kPost,
      .pattern = "/access/tokens",
      .group = "Access",
      .summary = "Create an API token. It is returned only once, in this response. Clients send it "
                 "in the header 'Authorization: Bearer TOKEN'.",
      .body = BodyKind::kJson,
      .body_example = R"({"name":"ci","ttl":"30d","grants":[{"rights":["read"]}]})",
      .response_example = R"({"token":"qt_ci_..."})",
      .access = RouteAccess::kAdmin},
     create_token},
    {{.method = Method::kDelete,
      .pattern = "/access/tokens/{name}",
      .group = "Access",
      .summary = "Revoke a token.",
      .parameters = kNameParameters,
      .response_example = kEmptyResponseExample,
      .access = RouteAccess::kAdmin},
     remove<AccessKind::kToken>},
    {{.method = Method::kGet,
      .pattern = "/access/audit",
      .group = "Access",
      .summary = "Show the line count and the latest chain hash of this node's audit log. Store "
                 "the hash elsewhere to detect a truncation later.",
      .response_example = R"({"on":true,"lines":12,"chain":"9f86d0..."})",
      .access = RouteAccess::kAdmin},
     get_audit_head},
};

}  // namespace

void bind_access(AccessAdmin& access, Router& router) {
  add_routes(kAccessRoutes, &access, state::ServiceId::kNode, router);
}

}  // namespace quorate::http
