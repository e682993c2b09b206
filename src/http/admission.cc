// SPDX-License-Identifier: Apache-2.0
// The part of a Connection that authenticates and authorizes the sender of a request.
#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "http/arguments.h"
#include "http/connection.h"
#include "http/credentials.h"
#include "http/json_fields.h"
#include "http/shared.h"
#include "http/socket_exchange.h"

namespace quorate::http {

// Protects against cross-site request forgery. Any web page can make a browser send requests to a
// node. They would succeed if the browser has stored credentials, or if the node runs on localhost
// without access control. Browsers identify the page's site in Origin and Sec-Fetch-Site, which
// other clients do not send. Only writes are rejected, because the page cannot see the response to
// a read.
//
// A browser's GET counts as foreign unless it proves otherwise. An image or a link to a plain HTTP
// address sends neither header, and a page's prefetch reports the site "none".
bool Connection::is_cross_site(const Request& request) {
  const bool is_get = request.method == Method::kGet;
  if (const auto fetch_site = request.header("Sec-Fetch-Site")) {
    return *fetch_site != "same-origin" && (*fetch_site != "none" || is_get);
  }
  const auto origin = request.header("Origin");
  if (!origin.has_value()) {
    const std::string_view agent = request.header("User-Agent").value_or("");
    return is_get && agent.starts_with("Mozilla/") && !agent.contains("PowerShell/");
  }
  const size_t scheme_end = origin->find("://");
  return scheme_end == std::string_view::npos ||
         !boost::beast::iequals(boost::beast::string_view(origin->substr(scheme_end + 3)),
                                boost::beast::string_view(request.header("Host").value_or("")));
}

namespace {

Result<listener::Credentials> require_credentials(Result<listener::Credentials> credentials) {
  if (credentials.ok() && credentials->empty()) {
    return Status(Reason::kNoCredentials);
  }
  return credentials;
}

Response auth_error_response(const Status& status) {
  Response response = error_response(status);
  if (status.code() == Code::kUnauthenticated) {
    response.headers.emplace_back("WWW-Authenticate", "Bearer, Basic realm=\"quorate\"");
  }
  return response;
}

std::string audit_action(std::string_view method, std::string_view target) {
  return std::string(method).append(" ").append(target.substr(0, target.find('?')));
}

// The keyspace is not resolved yet. Its name is cut before the first byte that JSON would escape,
// so that an invalid name takes no more of the log than a valid one.
std::string destructive_audit_action(const Request& request) {
  std::string action = audit_action(name_of(request.method), request.target);
  if (const auto keyspace = query_or_header(request, "keyspace", "Quorate-Keyspace")) {
    const std::string_view name = keyspace->substr(0, limits::kNameBytesMax);
    const auto is_escaped = [](char c) { return c < ' ' || c > '~' || c == '"' || c == '\\'; };
    action.append(" ").append(name.begin(), std::ranges::find_if(name, is_escaped));
  }
  return action;
}

// Returns the outcome for the audit log of an administrative request. Its status alone does not
// tell whether it belongs with the changes or with the rejected requests.
std::string outcome_of_change(const Caller* caller, int status) {
  const auto has_admin_right = [](const Caller::Grant& grant) {
    return (grant.rights & rights::kAdmin) != 0;
  };
  const bool is_admin = caller != nullptr && std::ranges::any_of(caller->grants(), has_admin_right);
  const bool is_server_failure = listener::is_server_failure(status);
  if (is_server_failure && !is_admin && listener::may_have_run(status)) {
    return "refused";  // it has failed before the rights were checked
  }
  if (is_server_failure && is_admin && !listener::may_have_run(status)) {
    return "requested";  // a change with several steps may have completed some of them
  }
  return std::to_string(status);
}

// True for requests that change the cluster itself, or the settings of an object. The audit log
// records them.
bool changes_cluster(const SocketExchange& exchange) {
  const Router::Route* const route = exchange.route();
  return route != nullptr &&
         (route->doc.access == RouteAccess::kAdmin || route->doc.is_administrative) &&
         !route->doc.is_read_only_post && !route->doc.skips_audit &&
         exchange.request().method != Method::kGet;
}

// True for requests that drop or purge an object, or delete a range of keys.
bool deletes_data(const SocketExchange& exchange) {
  if (exchange.route() == nullptr) {
    return false;
  }
  const std::string_view pattern = exchange.route()->doc.pattern;
  return pattern == "/v1/kv:delete_range" ||
         (exchange.request().method == Method::kDelete && pattern.starts_with("/v1/") &&
          changes_cluster(exchange));
}

// Adds the range of a request for /v1/kv:delete_range.
void describe_range(const Request& request, listener::Deletion& deletion) {
  JsonFieldSource source(request, JsonFieldSource::FieldLocation::kBody);
  for (const std::string_view name : {"prefix", "start", "end"}) {
    if (const std::optional<std::string_view> key = source.text({name})) {
      deletion.action +=
          str_format(" {}={}", name, percent_encode(key->substr(0, limits::kNameBytesMax)));
    }
  }
  const std::optional<std::string_view> prefix = source.text({"prefix"});
  const bool has_limit = source.number({"limit"}).value_or(0) != 0;
  if (!has_limit && (prefix.has_value() || source.flag({"all"}).value_or(false))) {
    deletion.kind = listener::Deletion::Kind::kPrefix;
    deletion.prefix = prefix.value_or("");
    deletion.keyspace =
        query_or_header(request, "keyspace", "Quorate-Keyspace").value_or("default");
  }
}

// REQUIRES: deletes_data(exchange).
listener::Deletion deletion_of(const SocketExchange& exchange) {
  const Request& request = exchange.request();
  const std::string_view pattern = exchange.route()->doc.pattern;
  listener::Deletion deletion{.action = destructive_audit_action(request),
                              .started_at = exchange.start_time()};
  if (pattern == "/v1/keyspaces/{name}") {
    deletion.kind = listener::Deletion::Kind::kDropKeyspace;
    deletion.keyspace = request.path_parameter("name");
  } else if (pattern == "/v1/kv:delete_range") {
    describe_range(request, deletion);
  }
  return deletion;
}

// Returns an error if the node's present state does not allow an administrative request, or one
// that bypasses the checks of node::RequestDispatcher.
Status check_admin_allowed(const listener::Authenticator& authenticator,
                           const SocketExchange& exchange) {
  const bool is_cluster_change = changes_cluster(exchange);
  const RouteDoc& route = exchange.route()->doc;
  if (is_cluster_change || route.access == RouteAccess::kAdmin || route.exports_data) {
    RETURN_IF_ERROR(authenticator.check_rights_current(*exchange.request().caller));
  }
  if (!is_cluster_change) {
    return Status::success();
  }
  return authenticator.check_config_change_allowed();
}

}  // namespace

// Authenticates the client before a large body is read, so that an unauthenticated client cannot
// make the node buffer it. The credentials are checked again when the body has arrived, because the
// rights at that time are the ones that count.
void Connection::authenticate_before_body() {
  enter_state(State::kAuthenticating, shared_->options.body_timeout);
  const auto authorization = parser_->get()[boost::beast::http::field::authorization];
  const auto api_key = parser_->get()["X-API-Key"];
  const Result<listener::Credentials> credentials = require_credentials(read_credentials(
      {authorization.data(), authorization.size()}, {api_key.data(), api_key.size()}));
  if (!credentials.ok()) {
    reject_unauthenticated(credentials.status());
    return;
  }
  shared_->options.authenticator->authenticate(
      *credentials, peer(), [self = self()](const Result<CallerRef>& caller) {
        if (!self->is_in_state(State::kAuthenticating)) {
          return;
        }
        if (!caller.ok()) {
          return self->reject_unauthenticated(caller.status());
        }
        self->on_authenticated();
        if (self->begin_body()) {
          self->process_requests();
        }
      });
}

void Connection::reject_unauthenticated(const Status& status) {
  Response response = auth_error_response(status);
  const auto& head = parser_->get();
  shared_->options.authenticator->audit("", peer(),
                                        audit_action(head.method_string(), head.target()),
                                        std::to_string(response.status));
  fail(std::move(response));
}

void Connection::start_authentication(const std::shared_ptr<SocketExchange>& exchange) {
  if (shared_->options.authenticator == nullptr) {
    handle_without_auth(exchange);
  } else {
    authenticated_exchange_ = exchange;
    recheck_at_ = exchange->start_time() + listener::Authenticator::kRecheckInterval;
    is_rechecking_ = false;
    authenticate_and_handle(shared_, exchange);
  }
}

// A stream, a long poll or a throttled read can last far longer than the rights of its client.
void Connection::recheck_rights(Instant now) {
  const std::shared_ptr<SocketExchange> exchange = authenticated_exchange_.lock();
  if (exchange == nullptr || exchange->request().caller == nullptr) {
    return;
  }
  if (std::exchange(is_rechecking_, true)) {
    return close();
  }
  recheck_at_ = now + listener::Authenticator::kRecheckTimeout;
  shared_->options.authenticator->authenticate(
      *read_credentials(exchange->request()),
      /*peer=*/"", [self = self(), exchange](const Result<CallerRef>& auth_result) {
        if (self->authenticated_exchange_.lock() == exchange) {
          self->end_recheck(*exchange, auth_result);
        }
      });
}

void Connection::end_recheck(SocketExchange& exchange, const Result<CallerRef>& auth_result) {
  is_rechecking_ = false;
  recheck_at_ = shared_->now() + listener::Authenticator::kRecheckInterval;
  // If this node cannot read the list of users right now, the client keeps its old rights.
  const Code code = auth_result.status().code();
  if (code == Code::kUnavailable ||
      !(is_in_state(State::kHandling) || is_in_state(State::kStreaming))) {
    return;
  }
  if (code == Code::kResourceExhausted) {
    return close();  // the node was too busy to check the password
  }
  const Caller& previous_caller = *exchange.request().caller;
  const CallerRef caller =
      auth_result.ok()
          ? *auth_result
          : std::make_shared<const Caller>(previous_caller.name(), std::vector<Caller::Grant>());
  if (is_in_state(State::kStreaming)) {
    exchange.set_caller(caller);  // a stream checks the rights for its events itself
  } else if (!caller->has_all_grants_of(previous_caller)) {
    // Even a wait may take effect: a lock can be granted just before the cancellation arrives.
    UniqueFunction<void()> cancel = std::exchange(on_disconnect_, nullptr);
    exchange.send(error_response(
        Status(Code::kUnknownOutcome, "the user's permissions have changed during the request")));
    if (cancel) {
      cancel();
    }
  }
}

// A request is admitted again after each wait in a queue, because its token may have been revoked
// meanwhile. REQUIRES: the server exists.
void Connection::authenticate_and_handle(const std::weak_ptr<Server::SharedState>& server,
                                         const std::shared_ptr<SocketExchange>& exchange) {
  const Result<listener::Credentials> credentials =
      require_credentials(read_credentials(exchange->request()));
  if (!credentials.ok()) {
    exchange->send(auth_error_response(credentials.status()));
    return;
  }
  listener::Authenticator* const authenticator = server.lock()->options.authenticator;
  authenticator->authenticate(
      *credentials, exchange->request().peer,
      [exchange, authenticator, server](Result<CallerRef> caller) {
        if (!caller.ok()) {
          exchange->send(auth_error_response(caller.status()));
          return;
        }
        const bool was_queued = exchange->request().caller != nullptr;
        exchange->set_caller(*caller);
        exchange->mark_authenticated();
        if (const auto shared = server.lock();
            shared && !was_queued && shared->must_queue(*exchange)) {
          shared->queue_request(exchange,
                                [server, exchange] { authenticate_and_handle(server, exchange); });
          return;
        }
        Router::Route& route = *exchange->route();
        if (route.doc.access == RouteAccess::kAdmin && !(*caller)->is_cluster_admin()) {
          exchange->send(auth_error_response(
              Status(Code::kPermissionDenied,
                     (*caller)->name() + " is not an administrator of this cluster")));
          return;
        }
        if (const Status status = check_admin_allowed(*authenticator, *exchange); !status.ok()) {
          exchange->send(auth_error_response(status));
          return;
        }
        handle(server, exchange);
      });
}

void Connection::handle_without_auth(const std::shared_ptr<SocketExchange>& exchange) {
  const std::optional<HostAllowlist>& hosts = shared_->options.host_allowlist;
  const std::string_view host = exchange->request().header("Host").value_or("");
  if (hosts.has_value() && !hosts->allows(host)) {
    exchange->send(error_response(Status(
        Code::kPermissionDenied,
        str_format(
            "access control is off, and this node does not accept the host name '{}' (protection "
            "against DNS rebinding); use its IP address, or add the name to http.hosts",
            host))));
    return;
  }
  if (shared_->must_queue(*exchange)) {
    shared_->queue_request(
        exchange, [server = std::weak_ptr(shared_), exchange] { handle(server, exchange); });
  } else {
    handle(shared_, exchange);
  }
}

// A destructive request is also logged before it runs, because it can take effect even if this node
// never learns the outcome.
void Connection::run_and_audit(const std::shared_ptr<Server::SharedState>& shared,
                               const std::shared_ptr<SocketExchange>& exchange) {
  const Request& request = exchange->request();
  if (request.caller != nullptr && exchange->route()->doc.is_destructive &&
      request.caller->may_destroy_or_configure()) {
    exchange->set_may_destroy();
    shared->options.authenticator->audit(request.caller->name(), request.peer,
                                         destructive_audit_action(request), "started");
  }
  if (exchange->may_destroy() || (request.caller != nullptr && changes_cluster(*exchange))) {
    // The client must not be able to avoid the line by closing its connection.
    exchange->on_unsent_response(
        [server = std::weak_ptr(shared)](const SocketExchange& unsent, int status) {
          if (const auto alive = server.lock(); alive != nullptr && !alive->is_server_destroyed) {
            audit_response(*alive, unsent, status);
          }
        });
  }
  shared->run_handler(exchange);
}

void Connection::audit_response(const Server::SharedState& shared, const SocketExchange& exchange,
                                int status) {
  const Request& request = exchange.request();
  const bool may_have_run = listener::may_have_run(status);
  if (deletes_data(exchange) && may_have_run && shared.options.on_deletion) {
    shared.options.on_deletion(request.caller.get(), request.peer, deletion_of(exchange));
  }
  listener::Authenticator* const authenticator = shared.options.authenticator;
  if (authenticator == nullptr) {
    return;
  }
  const CallerRef& caller = request.caller;
  const RouteDoc* const route =
      caller != nullptr && exchange.route() != nullptr ? &exchange.route()->doc : nullptr;
  const bool is_destructive = route != nullptr && route->is_destructive;
  // Export and import use a destructive route, but need no right to its destructive commands.
  const bool is_harmless_copy = is_destructive && !caller->may_destroy_or_configure();
  if (exchange.may_destroy() && (may_have_run || listener::is_server_failure(status))) {
    authenticator->audit(caller->name(), request.peer, destructive_audit_action(request),
                         "requested");
  } else if (status == 401 || status == 403 || changes_cluster(exchange) ||
             (is_destructive && !may_have_run)) {
    authenticator->audit(caller == nullptr ? "" : caller->name(), request.peer,
                         audit_action(name_of(request.method), request.target),
                         changes_cluster(exchange) ? outcome_of_change(caller.get(), status)
                                                   : std::to_string(status));
  } else if (status < 300 && route != nullptr && (route->serves_backup || is_harmless_copy)) {
    // Any token can copy nothing, so its lines must not multiply with its addresses.
    authenticator->audit(caller->name(), route->serves_backup ? request.peer : "",
                         audit_action(name_of(request.method), route->pattern), "served");
  }
}

}  // namespace quorate::http
