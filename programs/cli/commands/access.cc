// SPDX-License-Identifier: Apache-2.0
// quorate user and quorate token: manage access rights.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <boost/json/serialize.hpp>

#include "base/caller.h"
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "meta/grant_parser.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;
using client::HttpResponse;

// ---- grants -------------------------------------------------------------------------------------

Result<json::object> grant_to_json(std::string_view text, const std::string& scope) {
  const Result<meta::Grant> parsed = meta::parse_grant(text, scope);
  if (!parsed.ok()) {
    return parsed.status().with_message("--grant: " + parsed.status().message());
  }
  json::object grant;
  if (parsed->service != state::ServiceId::kNode) {
    grant["service"] = verb::kNamesOf<state::ServiceId>[static_cast<size_t>(parsed->service)];
  }
  if (!scope.empty()) {
    grant["scope"] = scope;
  }
  grant["prefix"] = parsed->prefix;
  json::array& names = grant["rights"].emplace_array();
  for (const auto& [name, bit] :
       {std::pair("read", rights::kRead), std::pair("write", rights::kWrite),
        std::pair("admin", rights::kAdmin)}) {
    if ((parsed->rights & bit) != 0) {
      names.emplace_back(name);
    }
  }
  return grant;
}

Result<json::array> grants_of(const Arguments& arguments) {
  json::array grants;
  const std::string scope = arguments.value("--keyspace").value_or("");
  const std::vector<std::string> denied = split_list(arguments.value("--deny").value_or(""));
  if (!denied.empty() && !arguments.has("--grant")) {
    return Status(Code::kInvalidArgument, "--deny needs --grant");
  }
  for (const std::string& text : split_list(arguments.value("--grant").value_or(""))) {
    Result<json::object> grant = grant_to_json(text, scope);
    RETURN_IF_ERROR(grant);
    if (!denied.empty()) {
      (*grant)["deny"] = json::array(denied.begin(), denied.end());
    }
    grants.push_back(*grant);
  }
  return grants;
}

std::string format_grant(const json::object& grant) {
  std::string out = join(get_list(grant, "rights"), "+", [](const json::value& right) {
    return right.is_string() ? std::string(right.get_string()) : json::serialize(right);
  });
  const std::string service = get_bytes(grant, "service");
  const std::string scope = get_bytes(grant, "scope");
  const std::string prefix = get_bytes(grant, "prefix");
  out += " of " + (service.empty() ? "all" : service);
  if (!scope.empty()) {
    out += " in " + scope;
  }
  if (!prefix.empty()) {
    out += str_format(" under '{}'", prefix);
  }
  for (const json::value& category : get_list(grant, "deny")) {
    out += ", denied: " + json::serialize(category);
  }
  return out;
}

// ---- commands -----------------------------------------------------------------------------------

ExitCode print_result(CommandContext& context, const Result<HttpResponse>& response,
                      const std::string& success_text) {
  if (!response.ok()) {
    return context.fail(response.status());
  }
  context.print(context.json() ? response->body : success_text + "\n");
  return ExitCode::kDone;
}

Result<json::array> fetch_principals(CommandContext& context, std::string_view kind) {
  std::string after;
  json::array principals;
  while (true) {
    client::HttpRequest request;
    request.target =
        str_format("/access/{}{}", kind, after.empty() ? "" : "?after=" + percent_encode(after));
    const Result<HttpResponse> response = context.call(request);
    RETURN_IF_ERROR(response);
    const json::object page = response_object(response);
    const json::array& names = get_list(page, kind);
    principals.insert(principals.end(), names.begin(), names.end());
    if (names.empty() || !get_flag(page, "more")) {
      return principals;
    }
    after = std::string(principals.back().as_object()["name"].as_string());
  }
}

ExitCode list_principals(CommandContext& context, std::string_view kind) {
  const Result<json::array> principals = fetch_principals(context, kind);
  if (!principals.ok()) {
    return context.fail(principals.status());
  }
  if (context.json()) {
    context.print(json::serialize(*principals) + "\n");
    return ExitCode::kDone;
  }
  for (const json::value& principal : *principals) {
    const json::object& object = principal.as_object();
    std::string line = std::string(object.at("name").as_string());
    if (const uint64_t expires_at_ms = get_number(object, "expires_at_ms"); expires_at_ms != 0) {
      line += "  until " + format_utc(static_cast<int64_t>(expires_at_ms / 1'000));
    }
    for (const json::value& grant : object.at("grants").as_array()) {
      line += "\n    " + format_grant(grant.as_object());
    }
    context.print(line + "\n");
  }
  return ExitCode::kDone;
}

ExitCode remove_principal(CommandContext& context, std::string_view kind) {
  client::HttpRequest request;
  const std::string& name = context.arguments().words[0];
  request.method = "DELETE";
  request.target = str_format("/access/{}/{}", kind, percent_encode(name));
  return print_result(context, context.write(request), "removed " + name);
}

// Like print_result(), for a new user or token.
ExitCode print_created(CommandContext& context, const Result<HttpResponse>& response,
                       const std::string& success_text) {
  if (response.ok()) {
    const Result<HttpResponse> self = context.call({.target = "/access/self"});
    if (self.ok() && !get_flag(response_object(self), "controlled")) {
      context.io().error(
          "quorate: warning: access control is off, so everyone has all permissions without "
          "logging in; set access.control = true on every node\n");
    }
  }
  return print_result(context, response, success_text);
}

ExitCode list_users(CommandContext& context) { return list_principals(context, "users"); }
ExitCode list_tokens(CommandContext& context) { return list_principals(context, "tokens"); }
ExitCode remove_user(CommandContext& context) { return remove_principal(context, "users"); }
ExitCode remove_token(CommandContext& context) { return remove_principal(context, "tokens"); }

Status check_user_is_new(CommandContext& context, const std::string& name) {
  const Result<json::array> users = fetch_principals(context, "users");
  RETURN_IF_ERROR(users);
  const auto has_name = [&name](const json::value& user) {
    return get_bytes(user.as_object(), "name") == name;
  };
  if (std::ranges::any_of(*users, has_name)) {
    return Status(Code::kAlreadyExists,
                  str_format("the user '{}' exists; to replace its grants, add --replace", name));
  }
  return Status::success();
}

ExitCode put_user(CommandContext& context) {
  const Result<json::array> grants = grants_of(context.arguments());
  if (!grants.ok()) {
    context.fail(grants.status());
    return ExitCode::kUsage;
  }
  json::object body = {{"grants", *grants}};
  if (context.arguments().has("--password-stdin")) {
    Result<std::string> password = context.io().read_input();
    if (!password.ok()) {
      return context.fail(password.status());
    }
    password->erase(std::min(password->find('\n'), password->size()));
    body["password"] = *password;
  }
  client::HttpRequest request;
  const std::string& name = context.arguments().words[0];
  if (!context.arguments().has("--replace")) {
    if (const Status status = check_user_is_new(context, name); !status.ok()) {
      return context.fail(status);
    }
  }
  request.method = "PUT";
  request.target = "/access/users/" + percent_encode(name);
  request.body = json::serialize(body);
  return print_created(context, context.write(request), "ok");
}

ExitCode create_token(CommandContext& context) {
  const Result<json::array> grants = grants_of(context.arguments());
  if (!grants.ok()) {
    context.fail(grants.status());
    return ExitCode::kUsage;
  }
  json::object body = {{"name", context.arguments().words[0]}, {"grants", *grants}};
  if (const auto ttl = context.arguments().value("--ttl")) {
    body["ttl"] = *ttl;
  }
  client::HttpRequest request;
  request.method = "POST";
  request.target = "/access/tokens";
  request.body = json::serialize(body);
  // The request is not retried. If the first attempt had created the token, a second one would be
  // refused, and could not return the secret.
  const Result<HttpResponse> response = context.call_once(request);
  return print_created(context, response, get_bytes(response_object(response), "token"));
}

ExitCode show_self(CommandContext& context) {
  client::HttpRequest request;
  request.target = "/access/self";
  const Result<HttpResponse> response = context.call(request);
  if (!response.ok() || context.json()) {
    return print_result(context, response, "");
  }
  const std::string name = get_bytes(response_object(response), "name");
  if (name.empty()) {
    context.print("this cluster does not control access: everyone has all permissions\n");
  } else {
    context.print(name + "\n");
  }
  return ExitCode::kDone;
}

// ---- the tables ---------------------------------------------------------------------------------

constexpr FlagSpec kScopeFlag = {
    "--keyspace", "NAME",
    "limit the grants to this keyspace ('*' for all); Redis AUTH selects this keyspace"};
constexpr FlagSpec kDenyFlag = {"--deny", "CATEGORY,...",
                                "'dangerous' forbids FLUSHALL, KEYS and similar commands; "
                                "'scripting' forbids Lua scripts and functions"};

FlagSpec grant_flag() {
  static const std::string kText =
      "ROLE, ROLE:PREFIX or ROLE:SERVICE:PREFIX (ROLE::PREFIX if the prefix has a colon); roles: "
      "reader, writer, admin; services: " +
      meta::known_services();
  return {"--grant", "GRANT,...", kText};
}

}  // namespace

std::span<const Command> user_commands() {
  static const FlagSpec kFlags[] = {
      {"--password-stdin", "", "read the password from standard input"},
      {"--replace", "", "change the user if it exists"},
      grant_flag(),
      kScopeFlag,
      kDenyFlag};
  static const Command kCommands[] = {
      {"add", "NAME", "Create a user.",
       "With --replace, the new grants replace those of an existing user, and its password "
       "changes\n"
       "only with --password-stdin.\n"
       "  quorate user add ada --password-stdin --grant writer:kv:app/ < password\n"
       "  quorate user add ops --grant admin --password-stdin < password",
       kFlags, 1, 1, put_user},
      {"list", "", "List users and their permissions.", "", {}, 0, 0, list_users},
      {"delete",
       "NAME",
       "Delete a user.",
       "Example:\n  quorate user delete ada",
       {},
       1,
       1,
       remove_user},
      {"whoami",
       "",
       "Show the user or token that you are logged in with.",
       "",
       {},
       0,
       0,
       show_self},
  };
  return kCommands;
}

std::span<const Command> token_commands() {
  static const FlagSpec kFlags[] = {
      {"--ttl", "DURATION", "lifetime of the token, such as 12h or 30d (default: no expiry)"},
      grant_flag(),
      kScopeFlag,
      kDenyFlag};
  static const Command kCommands[] = {
      {"create", "NAME", "Create a token and print it. It cannot be shown again.",
       "  quorate token create ci --grant writer:kv:ci/ --ttl 30d\n"
       "  QUORATE_TOKEN=qt_ci_... quorate kv put ci/build 7",
       kFlags, 1, 1, create_token},
      {"list", "", "List tokens and their permissions.", "", {}, 0, 0, list_tokens},
      {"delete",
       "NAME",
       "Revoke a token.",
       "Example:\n  quorate token delete ci",
       {},
       1,
       1,
       remove_token},
  };
  return kCommands;
}

ExitCode user_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("user", "Manage users. Requires access.control = true.", user_commands(),
                     words, io);
}

ExitCode token_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("token", "Manage tokens for programs. Requires access.control = true.",
                     token_commands(), words, io);
}

}  // namespace quorate::cli
