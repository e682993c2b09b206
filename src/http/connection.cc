// SPDX-License-Identifier: Apache-2.0
// Requests: parsing, dispatching, timeouts. The responses are in output.cc.
#include "http/connection.h"

#include <algorithm>
#include <functional>
#include <set>

#include "base/assert.h"
#include "base/format.h"
#include "http/encoding.h"
#include "http/shared.h"
#include "http/socket_exchange.h"

namespace quorate::http {
namespace {

namespace beast = boost::beast::http;

// The size of the input buffer: small while the connection is idle, and larger while it reads a
// body.
constexpr size_t kInputBytesIdle = 4 * 1024;
constexpr size_t kInputBytesLargeBody = 64 * 1024;
constexpr size_t kInputBytesSmallBody = 8 * 1024;
// With access control, a body larger than this is only read after its sender has been
// authenticated.
constexpr size_t kUnauthenticatedBodyBytesMax = 16 * 1024;
// When the node shuts down, a client that has begun a request gets this long to finish its headers.
constexpr Duration kShutdownHeaderTimeout = Duration::seconds(1);

constexpr char kInputBufferFullMessage[] =
    "this node has no buffer space left for unfinished requests; try another node, or try later";

std::string format_allow_header(const std::vector<Method>& methods) {
  std::string text;
  for (const Method method : methods) {
    text.append(name_of(method)).append(", ");
  }
  return text + "OPTIONS";
}

// True if the path has an empty segment, as in "/v1/kv/" and "/v1/locks//acquire".
bool has_empty_segment(const RequestTarget& target) {
  return std::ranges::any_of(target.segments,
                             [](std::string_view segment) { return segment.empty(); });
}

// Rejects a request that has a query parameter twice, because it is unclear which value was meant.
Status check_no_duplicate_parameters(const Request& request) {
  std::set<std::string_view> names;
  for (const auto& [name, value] : request.query) {
    if (!names.insert(name).second) {
      return Status(Code::kInvalidArgument,
                    str_format("the query gives '{}' more than once", name));
    }
  }
  return Status::success();
}

Response decoding_error(const Status& status) {
  Response response = error_response(status);
  if (status.code() == Code::kInvalidArgument) {
    response.status = 415;
    response.headers.emplace_back("Accept-Encoding", kAcceptedEncodings);
  }
  return response;
}

// Checks the header Quorate-Cluster. A client sends it to make sure that an address still leads to
// the same cluster as before. The request is refused if the header names a different cluster. It is
// refused too while this node does not know its cluster, because the request would wait and could
// later run in the wrong cluster.
Status check_cluster_identity(const Request& request, const ServerOptions& options) {
  const std::string_view expected_identity = request.header(kClusterHeader).value_or("any");
  std::string local_identity;
  if (expected_identity != "any") {
    local_identity = options.cluster_identity();
  }
  if (expected_identity == "any" || expected_identity == local_identity) {
    return Status::success();
  }
  return Status(
      Code::kUnavailable,
      local_identity.empty()
          ? "this node does not know yet which cluster it belongs to"
          : "this node belongs to another cluster than the one that the client used before");
}

}  // namespace

Connection::Connection(std::shared_ptr<Server::SharedState> shared,
                       std::unique_ptr<listener::Stream> stream, AcceptInfo accept_info)
    : listener::Connection(shared, std::move(stream), accept_info), shared_(std::move(shared)) {}

void Connection::enter_state(State state, Duration timeout) {
  state_ = state;
  set_deadline(shared_->now() + timeout);
}

bool Connection::needs_login() const { return shared_->options.authenticator != nullptr; }

void Connection::on_open() { enter_state(State::kIdle, shared_->options.idle_timeout); }

void Connection::refuse(RejectReason reason) {
  switch (reason) {
    case RejectReason::kTlsExpected:
      return fail(400, Code::kInvalidArgument,
                  "this port speaks TLS: use https:// (quorate: --tls-authority FILE)");
    case RejectReason::kTooManyConnections:
      return fail(503, Code::kResourceExhausted,
                  "this node has too many connections; try another node, or try later");
    case RejectReason::kTooMuchInput:
      return fail(503, Code::kResourceExhausted, kInputBufferFullMessage);
  }
}

bool Connection::is_ready_for_request() const {
  return state_ == State::kIdle || state_ == State::kHead || state_ == State::kBody;
}

// While a handler is busy, the socket is not read. The exception is a handler that has asked to be
// told of a disconnection (on_disconnect_), since only a read can detect that.
bool Connection::wants_input() const {
  return is_ready_for_request() || state_ == State::kStreaming ||
         (state_ == State::kHandling && on_disconnect_);
}

bool Connection::process_next_request() {
  if (!parse()) {
    return false;
  }
  dispatch();
  return true;
}

// Returns true if the parser holds a complete request.
bool Connection::parse() {
  while (!input().empty()) {
    if (state_ == State::kIdle) {
      begin_head();
    }
    boost::system::error_code error;
    const size_t used =
        parser_->put(boost::asio::const_buffer(input().data(), input().size()), error);
    consume(used);
    parsed_bytes_ += used;
    if (!check_parse_error(error) ||
        (parser_->is_header_done() && !head_seen_ && !on_head_complete())) {
      return false;
    }
    if (parser_->is_done()) {
      return true;
    }
    if (used == 0 && input().size() >= input_buffer_max()) {
      fail(431, Code::kTooLarge,
           str_format("a chunk extension or the trailer is over {} bytes", input_buffer_max()));
      return false;
    }
    if (used == 0) {
      return false;
    }
  }
  return false;
}

void Connection::begin_head() {
  enter_state(State::kHead, shared_->options.header_timeout);
  head_seen_ = false;
  parsed_bytes_ = 0;
  parser_.emplace();
  parser_->eager(true);
  parser_->header_limit(static_cast<uint32_t>(shared_->options.header_bytes_max));
  parser_->body_limit(shared_->options.body_bytes_max);
}

// If `error` is a parse error, sends an error response and returns false.
bool Connection::check_parse_error(const boost::system::error_code& error) {
  if (!error || error == beast::error::need_more) {
    return true;
  }
  if (error == beast::error::header_limit) {
    fail(431, Code::kTooLarge,
         str_format("the request line and headers are over {} bytes",
                    shared_->options.header_bytes_max));
  } else if (error == beast::error::body_limit) {
    fail(413, Code::kTooLarge,
         str_format("the body is over {} bytes", shared_->options.body_bytes_max));
  } else {
    fail(400, Code::kInvalidArgument, "this is not HTTP/1.1: " + error.message());
  }
  return false;
}

size_t Connection::input_buffer_max() const {
  return std::max(shared_->options.header_bytes_max + kInputBytesIdle, kInputBytesLargeBody);
}

// Called when the headers are complete. Returns false if parsing must not go on: the request was
// refused, or its sender must be authenticated before the body is read.
bool Connection::on_head_complete() {
  head_seen_ = true;
  const auto& head = parser_->get();
  const auto codings = head[beast::field::transfer_encoding];
  if (!codings.empty() && !boost::beast::iequals(codings, "chunked")) {
    // With an unknown Transfer-Encoding, we cannot tell where the body ends. If it were treated as
    // empty, its bytes would be parsed as the next request (request smuggling).
    fail(501, Code::kInvalidArgument, "Transfer-Encoding must be chunked");
    return false;
  }
  if (parser_->is_done()) {
    return true;
  }
  if (shared_->options.authenticator != nullptr && has_large_body()) {
    authenticate_before_body();
    return is_in_state(State::kBody);
  }
  return begin_body();
}

// Starts to read the body. Returns false, after sending an error, if the server has no memory for
// it.
bool Connection::begin_body() {
  if (parser_->content_length().value_or(0) >
      shared_->input_budget()->available() + listener::ByteBudget::kUncountedBytes) {
    fail(503, Code::kResourceExhausted, kInputBufferFullMessage);
    return false;
  }
  enter_state(State::kBody, shared_->options.body_timeout);
  if (boost::beast::iequals(parser_->get()[beast::field::expect], "100-continue")) {
    output().add("HTTP/1.1 100 Continue\r\n\r\n");
  }
  return true;
}

// True if the request body is larger than kUnauthenticatedBodyBytesMax, or if its length is
// unknown.
bool Connection::has_large_body() const {
  const auto length = parser_->content_length();
  return !length.has_value() || *length > kUnauthenticatedBodyBytesMax;
}

void Connection::dispatch() {
  state_ = State::kHandling;
  set_deadline(Instant::never());  // the handler has timeouts of its own
  authenticated_exchange_.reset();
  auto exchange = std::make_shared<SocketExchange>(self(), parser_->release(), peer(),
                                                   take_input_reservation(), shared_->now());
  parser_.reset();
  parsed_bytes_ = 0;
  const auto& headers = exchange->request().headers;
  const auto host_header_count = std::ranges::count_if(headers, [](const auto& header) {
    return boost::beast::iequals({header.first.data(), header.first.size()}, "host");
  });
  if (host_header_count > 1 || (host_header_count == 0 && !exchange->is_http_1_0())) {
    exchange->send(error_response(Status(
        Code::kInvalidArgument, host_header_count == 0 ? "HTTP/1.1 needs a Host header"
                                                       : "a request must have one Host header")));
    return;
  }
  if (exchange->has_expensive_body()) {
    shared_->queue_work(Server::SharedState::kLargeBodyQueueId,
                        [self = self(), exchange] { self->route(exchange); });
  } else {
    route(exchange);
  }
}

void Connection::route(const std::shared_ptr<SocketExchange>& exchange) {
  const Request& request = exchange->request();
  const auto path = [&] { return std::string(request.target.substr(0, request.target.find('?'))); };
  std::optional<RequestTarget> target = parse_target(request.target);
  if (!target && !(request.method == Method::kOptions && request.target == "*")) {
    exchange->send(
        error_response(Status(Code::kInvalidArgument, "cannot parse the request target")));
    return;
  }
  Router::Match match = target ? shared_->router.find(request.method, *target) : Router::Match();
  const bool is_read = request.method == Method::kGet || request.method == Method::kHead ||
                       request.method == Method::kOptions;
  const bool is_write = !is_read || (match.route != nullptr && match.route->doc.is_mutating_get);
  if (is_write && is_cross_site(request)) {
    exchange->send(error_response(Status(
        Code::kPermissionDenied,
        "requests from a page of another site must not change "
        "data; programs must not send Origin, Sec-Fetch-Site or the User-Agent of a browser")));
    return;
  }
  const bool is_known_path = !match.allowed_methods.empty() || request.target == "*";
  if (match.route == nullptr && target && has_empty_segment(*target)) {
    exchange->send(error_response(Status(
        Code::kInvalidArgument, str_format("a name in the path {} is empty (see /docs)", path()))));
  } else if (match.route == nullptr && !is_known_path) {
    exchange->send(error_response(
        Status(Code::kNotFound, str_format("no such path: {} (see /docs)", path()))));
  } else if (match.route == nullptr) {
    Response response;
    if (request.method == Method::kOptions) {
      response.status = 204;
    } else {
      response = error_response(Status(
          Code::kInvalidArgument, path() + " does not take this method; see the Allow header"));
      response.status = 405;
    }
    response.headers.emplace_back("Allow", format_allow_header(match.allowed_methods));
    exchange->send(std::move(response));
  } else if (match.has_bad_encoding) {
    exchange->send(error_response(Status(
        Code::kInvalidArgument, "a percent sign in a path must be followed by two hex digits")));
  } else if (const Status cluster_check =
                 check_cluster_identity(exchange->request(), shared_->options);
             !cluster_check.ok()) {
    exchange->send(error_response(cluster_check));
  } else {
    Router::Route* found = match.route;
    exchange->set_match(found, std::move(*target), std::move(match));
    if (found->doc.access == RouteAccess::kAnyone) {
      handle(shared_, exchange);
    } else {
      start_authentication(exchange);
    }
  }
}

// Runs the handler, unless the body must first be decompressed in further steps. Each of them may
// wait in a queue for long, and so begins with a new admission. A handler thus always runs right
// after the rights of its caller were checked, and no body is decompressed for a stranger.
void Connection::handle(const std::weak_ptr<Server::SharedState>& server,
                        const std::shared_ptr<SocketExchange>& exchange) {
  const std::shared_ptr<Server::SharedState> shared = server.lock();
  if (shared == nullptr) {
    return;
  }
  const std::optional<Status> decoded = exchange->decode_body(shared->options.body_bytes_max);
  if (!decoded.has_value()) {
    const auto resume = exchange->request().caller != nullptr ? authenticate_and_handle : handle;
    shared->queue_work(Server::SharedState::kLargeBodyQueueId,
                       std::bind_front(resume, server, exchange));
  } else if (!decoded->ok()) {
    exchange->send(decoding_error(*decoded));
  } else if (const Status duplicate_check = check_no_duplicate_parameters(exchange->request());
             !duplicate_check.ok()) {
    exchange->send(error_response(duplicate_check));
  } else if (const Status header_check = exchange->resolve_headers(); !header_check.ok()) {
    exchange->send(error_response(header_check));
  } else {
    run_and_audit(shared, exchange);
  }
}

Connection::InputBufferSizes Connection::input_buffer_sizes() {
  size_t buffer_size = kInputBytesSmallBody;
  if (!is_in_state(State::kBody)) {
    buffer_size = kInputBytesIdle;
  } else if (has_large_body()) {
    buffer_size = kInputBytesLargeBody;
  }
  return {.preferred = buffer_size, .shrink_threshold = buffer_size, .max = input_buffer_max()};
}

// The client will send no more data. Its earlier requests are still answered.
void Connection::on_input_end() {
  if (state_ == State::kHandling && !on_disconnect_) {
    return;  // process_requests() ends the connection after the response
  }
  if (is_ready_for_request() && (!input().empty() || output_bytes() > 0)) {
    process_requests();
  } else {
    close();
  }
}

void Connection::check_timeouts(Instant now) {
  if ((state_ == State::kHandling || state_ == State::kStreaming) && now >= recheck_at_) {
    recheck_rights(now);
  }
  if (is_in_state(State::kStreaming) && now >= ping_at_) {
    ping_at_ = now + shared_->options.stream_ping_interval;
    if (output_bytes() == 0) {  // no ping is needed while output is still pending
      write_stream(": still here\n\n");
    }
    return;
  }
  if (now < deadline() || output_bytes() > 0) {
    return;
  }
  if (state_ == State::kHead || state_ == State::kBody) {
    fail(408, Code::kTimeout, "the request did not arrive in time");
  } else if (state_ == State::kIdle || state_ == State::kAuthenticating) {
    close();
  }
}

// A disconnect is only noticed by reading, so this starts a read.
void Connection::watch_for_disconnect(UniqueFunction<void()> on_disconnect) {
  on_disconnect_ = std::move(on_disconnect);
  read();
}

void Connection::notify_disconnect() {
  if (on_disconnect_) {
    UniqueFunction<void()> on_disconnect = std::move(on_disconnect_);
    on_disconnect_ = nullptr;
    on_disconnect();
  }
}

void Connection::on_drain() {
  if (state_ == State::kStreaming) {
    notify_disconnect();
    if (is_in_state(State::kStreaming)) {
      finish_stream();
    }
  } else if (state_ == State::kHandling && on_disconnect_) {
    notify_disconnect();
    if (is_in_state(State::kHandling)) {
      fail(503, Code::kUnavailable, "this node is stopping; try another node");
    }
  } else if (state_ == State::kHead) {
    // The client has begun a request. Give it a moment to finish, but do not let it delay the
    // shutdown.
    set_deadline(std::min(deadline(), shared_->now() + kShutdownHeaderTimeout));
  } else if (state_ == State::kIdle && input().empty()) {
    stop_accepting_requests();
    flush();
  }
}

}  // namespace quorate::http
