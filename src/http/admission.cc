// SPDX-License-Identifier: Apache-2.0
// The part of a Connection that authenticates and authorizes the sender of a request.
#include <utility>

#include "http/arguments.h"
#include "http/connection.h"
#include "http/credentials.h"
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
bool Connection::is_of_another_site(const Request& request) {
  const bool is_get = request.method == Method::kGet;
  if (const auto site = request.header("Sec-Fetch-Site")) {
    return *site != "same-origin" && (*site != "none" || is_get);
  }
  const auto origin = request.header("Origin");
  if (!origin.has_value()) {
    const std::string_view agent = request.header("User-Agent").value_or("");
    return is_get && agent.starts_with("Mozilla/") &&
           agent.find("PowerShell/") == std::string_view::npos;
  }
  const size_t scheme = origin->find("://");
  return scheme == std::string_view::npos ||
         !boost::beast::iequals(boost::beast::string_view(origin->substr(scheme + 3)),
                                boost::beast::string_view(request.header("Host").value_or("")));
}

namespace {

Result<listener::Credentials> shown_in(std::string_view authorization) {
  Result<listener::Credentials> credentials = read_credentials(authorization);
  if (credentials.ok() && credentials->none()) {
    return Status(Reason::kNoCredentials);
  }
  return credentials;
}

Response refusal(const Status& status) {
  Response response = error_response(status);
  if (status.code() == Code::kUnauthenticated) {
    response.headers.emplace_back("WWW-Authenticate", "Bearer, Basic realm=\"quorate\"");
  }
  return response;
}

std::string action_of(std::string_view method, std::string_view target) {
  return std::string(method).append(" ").append(target.substr(0, target.find('?')));
}

std::string destruction_of(const Request& request) {
  const auto keyspace = argument(request, "keyspace", "Quorate-Keyspace");
  return action_of(name_of(request.method), request.target) +
         (keyspace ? " " + std::string(*keyspace) : "");
}

// True for requests that change the cluster itself, or the settings of an object. The audit log
// records them.
bool changes_cluster(const SocketExchange& exchange) {
  const Router::Route* const route = exchange.route();
  return route != nullptr &&
         (route->text.access == RouteAccess::kAdmin || route->text.administers) &&
         !route->text.reads && !route->text.is_routine && exchange.request().method != Method::kGet;
}

// Returns an error if the node's present state does not allow an administrative request, or one
// that bypasses the checks of node::RequestDispatcher.
Status check_administration(const listener::Authenticator& gate, const SocketExchange& exchange) {
  const bool changes = changes_cluster(exchange);
  const RouteDoc& route = exchange.route()->text;
  if (changes || route.access == RouteAccess::kAdmin || route.exports) {
    RETURN_IF_ERROR(gate.may_trust(*exchange.request().caller));
  }
  if (!changes) {
    return Status::success();
  }
  return gate.may_change();
}

}  // namespace

// Authenticates the client before a large body is read, so that an unauthenticated client cannot
// make the node buffer it. The credentials are checked again when the body has arrived, because the
// rights at that time are the ones that count.
void Connection::admit_sender() {
  enter(State::kAdmitting, shared_->options.body_timeout);
  const auto shown = parser_->get()[boost::beast::http::field::authorization];
  const Result<listener::Credentials> credentials = shown_in({shown.data(), shown.size()});
  if (!credentials.ok()) {
    turn_away(credentials.status());
    return;
  }
  shared_->options.gate->admit(*credentials, peer(),
                               [self = self()](const Result<CallerRef>& caller) {
                                 if (!self->is(State::kAdmitting)) {
                                   return;
                                 }
                                 if (!caller.ok()) {
                                   return self->turn_away(caller.status());
                                 }
                                 self->note_login();
                                 if (self->begin_body()) {
                                   self->advance();
                                 }
                               });
}

void Connection::turn_away(const Status& status) {
  Response response = refusal(status);
  const auto& head = parser_->get();
  shared_->options.gate->note("", peer(), action_of(head.method_string(), head.target()),
                              std::to_string(response.status));
  fail(std::move(response));
}

void Connection::enter_gate(const std::shared_ptr<SocketExchange>& exchange) {
  if (shared_->options.gate == nullptr) {
    enter_open(exchange);
  } else {
    admitted_ = exchange;
    recheck_at_ = exchange->begun() + listener::Authenticator::kRecheckInterval;
    is_rechecking_ = false;
    admit(shared_, exchange);
  }
}

// A stream, a long poll or a throttled read can last far longer than the rights of its client.
void Connection::recheck_rights(Instant now) {
  const std::shared_ptr<SocketExchange> exchange = admitted_.lock();
  if (exchange == nullptr || exchange->request().caller == nullptr) {
    return;
  }
  if (std::exchange(is_rechecking_, true)) {
    return close();
  }
  recheck_at_ = now + listener::Authenticator::kRecheckTimeout;
  shared_->options.gate->admit(*shown_in(exchange->request().header("Authorization").value()),
                               /*peer=*/"",
                               [self = self(), exchange](const Result<CallerRef>& checked) {
                                 if (self->admitted_.lock() == exchange) {
                                   self->end_recheck(*exchange, checked);
                                 }
                               });
}

void Connection::end_recheck(SocketExchange& exchange, const Result<CallerRef>& checked) {
  is_rechecking_ = false;
  recheck_at_ = shared_->now() + listener::Authenticator::kRecheckInterval;
  // If this node cannot read the list of users right now, the client keeps its old rights.
  const Code code = checked.status().code();
  if (code == Code::kUnavailable || !(is(State::kHandling) || is(State::kStreaming))) {
    return;
  }
  if (code == Code::kResourceExhausted) {
    return close();  // the node was too busy to check the password
  }
  const Caller& earlier = *exchange.request().caller;
  const CallerRef caller =
      checked.ok() ? *checked
                   : std::make_shared<const Caller>(earlier.name(), std::vector<Caller::Grant>());
  if (is(State::kStreaming)) {
    exchange.set_caller(caller);  // a stream checks the rights for its events itself
  } else if (!caller->keeps_grants_of(earlier)) {
    // Even a wait may take effect: a lock can be granted just before the cancellation arrives.
    UniqueFunction<void()> cancel = std::exchange(gone_, nullptr);
    exchange.send(error_response(
        Status(Code::kUnknownOutcome, "the user's rights have changed during the request")));
    if (cancel) {
      cancel();
    }
  }
}

// A request is admitted again after each wait in a queue, because its token may have been revoked
// meanwhile. REQUIRES: the server exists.
void Connection::admit(const std::weak_ptr<Server::SharedState>& server,
                       const std::shared_ptr<SocketExchange>& exchange) {
  const Result<listener::Credentials> credentials =
      shown_in(exchange->request().header("Authorization").value_or(""));
  if (!credentials.ok()) {
    exchange->send(refusal(credentials.status()));
    return;
  }
  listener::Authenticator* const gate = server.lock()->options.gate;
  gate->admit(
      *credentials, exchange->request().peer, [exchange, gate, server](Result<CallerRef> caller) {
        if (!caller.ok()) {
          exchange->send(refusal(caller.status()));
          return;
        }
        const bool was_queued = exchange->request().caller != nullptr;
        exchange->set_caller(*caller);
        exchange->note_login();
        if (const auto shared = server.lock();
            shared && !was_queued && shared->must_queue(*exchange)) {
          shared->queue_request(exchange, [server, exchange] { admit(server, exchange); });
          return;
        }
        Router::Route& route = *exchange->route();
        if (route.text.access == RouteAccess::kAdmin && !(*caller)->administers()) {
          exchange->send(
              refusal(Status(Code::kPermissionDenied,
                             (*caller)->name() + " is not an administrator of this cluster")));
          return;
        }
        if (const Status status = check_administration(*gate, *exchange); !status.ok()) {
          exchange->send(refusal(status));
          return;
        }
        handle(server, exchange);
      });
}

void Connection::enter_open(const std::shared_ptr<SocketExchange>& exchange) {
  const std::optional<HostAllowlist>& hosts = shared_->options.hosts;
  const std::string_view host = exchange->request().header("Host").value_or("");
  if (hosts.has_value() && !hosts->takes(host)) {
    exchange->send(error_response(Status(
        Code::kPermissionDenied,
        "access control is off, and this node does not accept the host name '" + std::string(host) +
            "' (protection against DNS rebinding); use its IP address, or add the name to "
            "http.hosts")));
    return;
  }
  if (shared_->must_queue(*exchange)) {
    shared_->queue_request(
        exchange, [server = std::weak_ptr(shared_), exchange] { handle(server, exchange); });
  } else {
    handle(shared_, exchange);
  }
}

// A destructive request is written to the audit log before it runs, because it may take effect even
// if this node never learns the outcome.
void Connection::note_if_destructive(listener::Authenticator* gate,
                                     const SocketExchange& exchange) {
  const Request& request = exchange.request();
  if (request.caller != nullptr && exchange.route()->text.destroys) {
    gate->note(request.caller->name(), request.peer, destruction_of(request), "asked");
  }
}

void Connection::note(const SocketExchange& exchange, int status) {
  const bool turned_away = status == 401 || status == 403;
  if (shared_->options.gate == nullptr || !(turned_away || changes_cluster(exchange))) {
    return;
  }
  const Request& request = exchange.request();
  const CallerRef& caller = request.caller;
  shared_->options.gate->note(caller == nullptr ? "" : caller->name(), request.peer,
                              action_of(name_of(request.method), request.target),
                              std::to_string(status));
}

}  // namespace quorate::http
