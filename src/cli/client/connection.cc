// SPDX-License-Identifier: Apache-2.0
#include "cli/client/connection.h"

#include <algorithm>
#include <boost/asio/connect.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/ssl/context.hpp>
#include <boost/asio/ssl/error.hpp>
#include <boost/asio/ssl/stream.hpp>
#include <boost/asio/write.hpp>
#include <boost/beast/core/flat_buffer.hpp>
#include <boost/beast/core/tcp_stream.hpp>
#include <boost/beast/http/read.hpp>
#include <boost/beast/http/string_body.hpp>
#include <boost/beast/version.hpp>
#include <chrono>

#include "base/limits.h"
#include "base/text.h"
#include "cli/client/tls.h"

namespace quorate::client {
namespace {

namespace asio = boost::asio;
namespace beast = boost::beast;
namespace http = beast::http;
using asio::ip::tcp;

using Error = boost::system::error_code;

// Returns the host of "host:port". It removes the brackets of an IPv6 address, which the resolver
// does not accept: "[::1]:8001" gives "::1".
std::string host_of(const std::string& node) {
  const std::string host = node.substr(0, node.rfind(':'));
  if (host.size() > 2 && host.front() == '[' && host.back() == ']') {
    return host.substr(1, host.size() - 2);
  }
  return host;
}

// The value of the Authorization header; empty for none.
std::string credentials_of(const Options& options) {
  if (!options.token.empty()) {
    return "Bearer " + options.token;
  }
  if (options.user.empty()) {
    return "";
  }
  return "Basic " + base64_encode(options.user + ":" + options.password);
}

// Returns the bytes of the HTTP request: its header and its body.
std::string make_request(const HttpRequest& call, const std::string& node,
                         const std::string& credentials) {
  http::request<http::string_body> request;
  request.method_string(call.method);
  request.target(call.target);
  request.version(11);
  request.set(http::field::host, node);
  request.set(http::field::user_agent, "quorate-cpp");
  if (!credentials.empty()) {
    request.set(http::field::authorization, credentials);
  }
  for (const auto& [name, value] : call.headers) {
    request.set(name, value);
  }
  request.body() = call.body;
  request.prepare_payload();
  std::string bytes = call.method + " " + call.target + " HTTP/1.1\r\n";
  for (const auto& field : request) {
    bytes.append(field.name_string()).append(": ").append(field.value()).append("\r\n");
  }
  return bytes + "\r\n" + request.body();
}

HttpResponse take_answer(http::response<http::string_body> response, const std::string& node) {
  HttpResponse answer;
  answer.status = response.result_int();
  for (const auto& field : response) {
    answer.headers.emplace_back(std::string(field.name_string()), std::string(field.value()));
  }
  answer.body = std::move(response.body());
  answer.node = node;
  return answer;
}

// True if the error is a TLS alert saying that the client's certificate is missing or was rejected.
bool refuses_certificate(const Error& error) {
  if (error.category() != asio::error::get_ssl_category()) {
    return false;
  }
  const int alert =
      ERR_GET_REASON(static_cast<unsigned long>(error.value())) - SSL_AD_REASON_OFFSET;
  return (alert >= SSL_AD_BAD_CERTIFICATE && alert <= SSL_AD_CERTIFICATE_UNKNOWN) ||
         alert == SSL_AD_HANDSHAKE_FAILURE || alert == SSL_AD_UNKNOWN_CA ||
         alert == SSL_AD_ACCESS_DENIED || alert == SSL_AD_CERTIFICATE_REQUIRED;
}

// How often a blocking call checks whether it should be cancelled.
constexpr std::chrono::milliseconds kCancelCheckInterval(100);
// The connect timeout of a call that may block for long (HttpRequest::waits).
constexpr std::chrono::seconds kConnectTimeout(5);

// The completion handler that stores the result of an asynchronous operation. All operations share
// this one type, because every additional handler type would instantiate the Asio and Beast
// templates again.
struct SaveErrorHandler {
  template <class... More>
  void operator()(const Error& error, More&&...) const {
    *result = error;
  }
  Error* result;
};

// `Stream` is beast::tcp_stream, or the TLS stream over one.
template <class Stream>
class SocketConnection : public Connection {
 public:
  template <class... Args>
  SocketConnection(std::string node, std::string credentials, Args&&... args)
      : node_(std::move(node)),
        credentials_(std::move(credentials)),
        stream_(loop_, std::forward<Args>(args)...) {}

  [[nodiscard]] bool usable() const override { return connected_; }

  [[nodiscard]] SendOutcome attempt(const HttpRequest& call, Duration timeout,
                                    const OnChunk* piece) override {
    SendOutcome attempt;
    timeout_ = timeout;
    const auto deadline =
        std::chrono::steady_clock::now() + std::chrono::nanoseconds(timeout.nanos());
    beast::get_lowest_layer(stream_).expires_at(deadline);
    if (!connected_) {
      // A blocking call has a long timeout, so use a shorter one for connecting. A machine that is
      // down does not respond at all, and the connect would otherwise use up the whole timeout.
      const auto connect_deadline = std::chrono::steady_clock::now() + kConnectTimeout;
      if (const Error error = open(call.waits ? std::min(deadline, connect_deadline) : deadline)) {
        const bool is_tls = error.category() == asio::error::get_ssl_category();
        attempt.refusal = is_tls ? Code::kUnauthenticated : Code::kOk;
        if (is_tls) {
          attempt.problem = "TLS: " + error.message() + verdict();
        } else {
          attempt.problem = "cannot connect: " + error.message();
        }
        return attempt;
      }
      connected_ = true;
      beast::get_lowest_layer(stream_).expires_at(deadline);
    }
    attempt.reached = SendProgress::kConnected;
    exchange(call, attempt, piece);
    connected_ = attempt.reached == SendProgress::kAnswered && keep_alive_;
    return attempt;
  }

 protected:
  // Starts an asynchronous operation, and runs the event loop until the operation completes.
  template <class Start>
  Error wait(Start start) {
    Error result = asio::error::would_block;
    start(SaveErrorHandler{&result});
    loop_.restart();
    loop_.run();
    return result;
  }
  // Like wait(), but periodically calls the function given to set_keep_waiting(), and aborts the
  // operation if that function returns false.
  template <class Start>
  Error wait_while_wanted(Start start) {
    Error result = asio::error::would_block;
    start(SaveErrorHandler{&result});
    loop_.restart();
    while (loop_.run_for(kCancelCheckInterval), result == asio::error::would_block) {
      if (!keep_waiting_()) {
        beast::get_lowest_layer(stream_).cancel();
        loop_.run();
        if (result) {
          return Error(asio::error::timed_out);
        }
        return result;
      }
    }
    return result;
  }

  virtual Error handshake() { return {}; }
  [[nodiscard]] virtual std::string verdict() { return {}; }

  asio::io_context loop_;
  const std::string node_;
  const std::string credentials_;
  Stream stream_;

 private:
  using Parser = http::response_parser<http::string_body>;

  Error open(std::chrono::steady_clock::time_point deadline) {
    const size_t colon = node_.rfind(':');
    Error error = asio::error::invalid_argument;
    if (colon == std::string::npos) {
      return error;
    }
    tcp::resolver resolver(loop_);
    const auto found = resolver.resolve(host_of(node_), node_.substr(colon + 1), error);
    if (error) {
      return error;
    }
    auto& lowest = beast::get_lowest_layer(stream_);
    lowest.expires_at(deadline);
    error = wait([&](SaveErrorHandler done) { lowest.async_connect(found, done); });
    if (error) {
      return error;
    }
    lowest.socket().set_option(tcp::no_delay(true), error);
    return handshake();
  }

  void exchange(const HttpRequest& call, SendOutcome& attempt, const OnChunk* piece) {
    const std::string request = make_request(call, node_, credentials_);
    // Once the first byte is sent, the node may have acted on the request.
    attempt.reached = SendProgress::kSent;
    Error error = wait(
        [&](SaveErrorHandler done) { asio::async_write(stream_, asio::buffer(request), done); });
    Parser parser;
    parser.body_limit(limits::kRequestBytesMax * 4);
    parser.skip(call.method == "HEAD");
    // Read the response even after a failed write. The server may have rejected a large body, and
    // responded before it was sent completely.
    const Error failed = piece == nullptr ? read_all(parser, call) : read_pieces(parser, *piece);
    if (failed) {
      if (!error || refuses_certificate(failed)) {
        error = failed;
      }
      if (refuses_certificate(error)) {
        // In TLS 1.3 a client may write before it learns that the server rejects its certificate.
        // The server has not read the request, so it counts as not sent.
        attempt.reached = SendProgress::kConnected;
        attempt.refusal = Code::kUnauthenticated;
        attempt.problem = "TLS: " + error.message();
        return;
      }
      if (failed == http::error::bad_version && is_redis_error()) {
        attempt.reached = SendProgress::kConnected;
        attempt.refusal = Code::kInvalidArgument;
        attempt.problem = "this port is for Redis clients, not for HTTP";
        return;
      }
      attempt.wait_aborted = call.waits && failed == asio::error::timed_out;
      attempt.problem = "the connection was lost: " + error.message();
      return;
    }
    keep_alive_ = !error && parser.keep_alive();
    attempt.reached = SendProgress::kAnswered;
    attempt.answer = take_answer(parser.release(), node_);
  }

  // Returns true if the response begins with '-', like the "-ERR" with which a Redis port rejects
  // an HTTP request.
  [[nodiscard]] bool is_redis_error() const {
    return buffer_.size() > 0 && *static_cast<const char*>(buffer_.data().data()) == '-';
  }

  void read_some(Parser& parser, SaveErrorHandler done) {
    // Beast sizes each read by the buffer's free capacity, which may mean only 512 bytes. A larger
    // buffer needs fewer reads.
    constexpr size_t kReadBytes = 64 * 1024;
    buffer_.reserve(kReadBytes);
    http::async_read_some(stream_, buffer_, parser, done);
  }

  Error read_all(Parser& parser, const HttpRequest& call) {
    const auto read = [&](SaveErrorHandler done) { read_some(parser, done); };
    Error error;
    while (!error && !parser.is_done()) {
      if (call.waits && keep_waiting_) {
        error = wait_while_wanted(read);
      } else {
        error = wait(read);
      }
    }
    return error;
  }

  Error read_pieces(Parser& parser, const OnChunk& piece) {
    parser.body_limit(boost::none);
    while (!parser.is_done()) {
      beast::get_lowest_layer(stream_).expires_after(std::chrono::nanoseconds(timeout_.nanos()));
      const Error error = wait([&](SaveErrorHandler done) { read_some(parser, done); });
      std::string& body = parser.get().body();
      const bool is_good = parser.is_header_done() && parser.get().result_int() < 400;
      if (is_good && !body.empty() && !piece(std::exchange(body, {}))) {
        return asio::error::operation_aborted;
      }
      if (error) {
        return error;
      }
    }
    return {};
  }

  beast::flat_buffer buffer_;
  Duration timeout_;
  bool connected_ = false;
  bool keep_alive_ = false;
};

using Plain = SocketConnection<beast::tcp_stream>;

class TlsConnection final : public SocketConnection<asio::ssl::stream<beast::tcp_stream>> {
 public:
  TlsConnection(const std::string& node, std::string credentials,
                std::shared_ptr<asio::ssl::context> context)
      : SocketConnection(node, std::move(credentials), *context), context_(std::move(context)) {}

 private:
  Error handshake() override {
    if (!expect_host(stream_.native_handle(), host_of(node_))) {
      return asio::error::invalid_argument;
    }
    return wait([this](SaveErrorHandler done) {
      stream_.async_handshake(asio::ssl::stream_base::client, done);
    });
  }

  [[nodiscard]] std::string verdict() override { return verdict_on(stream_.native_handle()); }

  std::shared_ptr<asio::ssl::context> context_;
};

class FailedConnection final : public Connection {
 public:
  explicit FailedConnection(std::string problem) : problem_(std::move(problem)) {}
  [[nodiscard]] SendOutcome attempt(const HttpRequest&, Duration, const OnChunk*) override {
    SendOutcome attempt;
    attempt.problem = problem_;
    return attempt;
  }
  [[nodiscard]] bool usable() const override { return false; }

 private:
  std::string problem_;
};

}  // namespace

std::unique_ptr<Connection> make_connection(const Options& options, const std::string& node) {
  if (!options.tls) {
    return std::make_unique<Plain>(node, credentials_of(options));
  }
  const Result<std::shared_ptr<asio::ssl::context>> context = make_tls(options);
  if (!context.ok()) {
    return std::make_unique<FailedConnection>(context.status().message());
  }
  return std::make_unique<TlsConnection>(node, credentials_of(options), *context);
}

}  // namespace quorate::client
