// SPDX-License-Identifier: Apache-2.0
#include "clients/http/connection.h"

#include <algorithm>
#include <boost/asio/connect.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/post.hpp>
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

#include "base/format.h"
#include "base/limits.h"
#include "base/parse.h"
#include "base/text.h"
#include "clients/http/tls.h"

namespace quorate::client {
namespace {

namespace asio = boost::asio;
namespace beast = boost::beast;
namespace http = beast::http;
using asio::ip::tcp;

using Error = boost::system::error_code;

// The value of the Authorization header; empty for none.
std::string authorization_header(const Options& options) {
  if (!options.token.empty()) {
    return "Bearer " + options.token;
  }
  if (options.user.empty()) {
    return "";
  }
  return "Basic " + base64_encode(str_format("{}:{}", options.user, options.password));
}

// Returns the bytes of the HTTP request: its header and its body.
std::string make_request(const HttpRequest& http_request, const std::string& node,
                         const std::string& credentials) {
  http::request<http::string_body> request;
  request.method_string(http_request.method);
  request.target(http_request.target);
  request.version(11);
  request.set(http::field::host, node);
  request.set(http::field::user_agent, "quorate-cpp");
  if (!credentials.empty()) {
    request.set(http::field::authorization, credentials);
  }
  for (const auto& [name, value] : http_request.headers) {
    request.set(name, value);
  }
  request.body() = http_request.body;
  request.prepare_payload();
  std::string bytes = str_format("{} {} HTTP/1.1\r\n", http_request.method, http_request.target);
  for (const auto& field : request) {
    bytes.append(field.name_string()).append(": ").append(field.value()).append("\r\n");
  }
  return str_format("{}\r\n{}", bytes, request.body());
}

HttpResponse to_response(http::response<http::string_body> response, const std::string& node) {
  HttpResponse http_response;
  http_response.status = response.result_int();
  for (const auto& field : response) {
    http_response.headers.emplace_back(std::string(field.name_string()),
                                       std::string(field.value()));
  }
  http_response.body = std::move(response.body());
  http_response.node = node;
  return http_response;
}

// True if the error is a TLS alert saying that the client's certificate is missing or was rejected.
bool is_certificate_rejection(const Error& error) {
  if (error.category() != asio::error::get_ssl_category()) {
    return false;
  }
  const int alert =
      ERR_GET_REASON(static_cast<unsigned long>(error.value())) - SSL_AD_REASON_OFFSET;
  return (alert >= SSL_AD_BAD_CERTIFICATE && alert <= SSL_AD_CERTIFICATE_UNKNOWN) ||
         alert == SSL_AD_HANDSHAKE_FAILURE || alert == SSL_AD_UNKNOWN_CA ||
         alert == SSL_AD_ACCESS_DENIED || alert == SSL_AD_CERTIFICATE_REQUIRED;
}

bool is_timeout(const Error& error) {
  return error == asio::error::timed_out || error == beast::error::timeout;
}

// How often a waiting attempt checks whether it should be aborted.
constexpr std::chrono::milliseconds kCancelCheckInterval(100);
// The connect timeout of a call that may block for long (HttpRequest::is_blocking).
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

  [[nodiscard]] bool is_reusable() const override { return connected_; }

  void abort() override {
    asio::post(loop_, [this] { beast::get_lowest_layer(stream_).close(); });
  }

  [[nodiscard]] SendOutcome attempt(const HttpRequest& request, Duration timeout,
                                    const OnChunk* on_chunk) override {
    SendOutcome outcome;
    timeout_ = timeout;
    const auto deadline =
        std::chrono::steady_clock::now() + std::chrono::nanoseconds(timeout.nanos());
    beast::get_lowest_layer(stream_).expires_at(deadline);
    if (!connected_) {
      // A blocking call has a long timeout, so use a shorter one for connecting. A machine that is
      // down does not respond at all, and the connect would otherwise use up the whole timeout.
      const auto connect_deadline = std::chrono::steady_clock::now() + kConnectTimeout;
      if (const Error error =
              open(request.is_blocking ? std::min(deadline, connect_deadline) : deadline)) {
        const bool is_tls = error.category() == asio::error::get_ssl_category();
        outcome.has_timed_out = is_timeout(error);
        outcome.permanent_error = is_tls ? Code::kUnauthenticated : Code::kOk;
        if (is_tls) {
          outcome.error_message = str_format("TLS: {}{}", error.message(), tls_failure_reason());
        } else {
          outcome.error_message = "cannot connect: " + error.message();
        }
        return outcome;
      }
      connected_ = true;
      beast::get_lowest_layer(stream_).expires_at(deadline);
    }
    outcome.progress = SendProgress::kConnected;
    exchange(request, outcome, on_chunk);
    connected_ = outcome.progress == SendProgress::kAnswered && keep_alive_;
    return outcome;
  }

 protected:
  // Starts an asynchronous operation, and runs the event loop until the operation completes, or
  // until the function given to set_keep_waiting() returns false.
  template <class Start>
  Error wait(Start start) {
    Error result = asio::error::would_block;
    start(SaveErrorHandler{&result});
    loop_.restart();
    while (loop_.run_for(kCancelCheckInterval), result == asio::error::would_block) {
      if (keep_waiting_ && !keep_waiting_()) {
        loop_.poll();  // the operation may have completed during that call
        if (result != asio::error::would_block) {
          return result;
        }
        beast::get_lowest_layer(stream_).close();
        loop_.run();
        return asio::error::timed_out;
      }
    }
    return result;
  }

  virtual Error handshake() { return {}; }
  [[nodiscard]] virtual std::string tls_failure_reason() { return {}; }

  asio::io_context loop_;
  const std::string node_;
  const std::string credentials_;
  Stream stream_;

 private:
  using Parser = http::response_parser<http::string_body>;

  Error open(std::chrono::steady_clock::time_point deadline) {
    const std::optional<Address> address = parse_address(node_);
    Error error = asio::error::invalid_argument;
    if (!address.has_value()) {
      return error;
    }
    tcp::resolver resolver(loop_);
    const auto found = resolver.resolve(address->host, std::to_string(address->port), error);
    if (error) {
      return error;
    }
    auto& tcp_layer = beast::get_lowest_layer(stream_);
    tcp_layer.expires_at(deadline);
    error = wait([&](SaveErrorHandler done) { tcp_layer.async_connect(found, done); });
    if (error) {
      return error;
    }
    tcp_layer.socket().set_option(tcp::no_delay(true), error);
    return handshake();
  }

  void exchange(const HttpRequest& http_request, SendOutcome& outcome, const OnChunk* on_chunk) {
    const std::string request = make_request(http_request, node_, credentials_);
    // Once the first byte is sent, the node may have acted on the request.
    outcome.progress = SendProgress::kSent;
    Error error = wait(
        [&](SaveErrorHandler done) { asio::async_write(stream_, asio::buffer(request), done); });
    Parser parser;
    parser.body_limit(limits::kRequestBytesMax * 4);
    parser.skip(http_request.method == "HEAD");
    // Read the response even after a failed write. The server may have rejected a large body, and
    // responded before it was sent completely.
    const Error read_error =
        on_chunk == nullptr ? read_all(parser) : read_chunks(parser, *on_chunk);
    if (read_error) {
      if (!error || is_certificate_rejection(read_error)) {
        error = read_error;
      }
      if (is_certificate_rejection(error)) {
        // In TLS 1.3 a client may write before it learns that the server rejects its certificate.
        // The server has not read the request, so it counts as not sent.
        outcome.progress = SendProgress::kConnected;
        outcome.permanent_error = Code::kUnauthenticated;
        outcome.error_message = "TLS: " + error.message();
        return;
      }
      if (read_error == http::error::bad_version && is_redis_error()) {
        outcome.progress = SendProgress::kConnected;
        outcome.permanent_error = Code::kInvalidArgument;
        outcome.error_message = "this port is for Redis clients, not for HTTP";
        return;
      }
      outcome.has_timed_out = is_timeout(error) || is_timeout(read_error);
      outcome.error_message = "the connection was lost: " + error.message();
      return;
    }
    keep_alive_ = !error && parser.keep_alive();
    outcome.progress = SendProgress::kAnswered;
    outcome.response = to_response(parser.release(), node_);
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

  Error read_all(Parser& parser) {
    Error error;
    while (!error && !parser.is_done()) {
      error = wait([&](SaveErrorHandler done) { read_some(parser, done); });
    }
    return error;
  }

  Error read_chunks(Parser& parser, const OnChunk& on_chunk) {
    parser.body_limit(boost::none);
    while (!parser.is_done()) {
      beast::get_lowest_layer(stream_).expires_after(std::chrono::nanoseconds(timeout_.nanos()));
      const Error error = wait([&](SaveErrorHandler done) { read_some(parser, done); });
      std::string& body = parser.get().body();
      const bool is_success = parser.is_header_done() && parser.get().result_int() < 400;
      if (is_success && !body.empty() && !on_chunk(std::exchange(body, {}))) {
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

using TcpConnection = SocketConnection<beast::tcp_stream>;

class TlsConnection final : public SocketConnection<asio::ssl::stream<beast::tcp_stream>> {
 public:
  TlsConnection(const std::string& node, std::string credentials,
                std::shared_ptr<asio::ssl::context> context)
      : SocketConnection(node, std::move(credentials), *context), context_(std::move(context)) {}

 private:
  Error handshake() override {
    if (!expect_host(stream_.native_handle(), parse_address(node_)->host)) {
      return asio::error::invalid_argument;
    }
    return wait([this](SaveErrorHandler done) {
      stream_.async_handshake(asio::ssl::stream_base::client, done);
    });
  }

  [[nodiscard]] std::string tls_failure_reason() override {
    return verify_failure_reason(stream_.native_handle());
  }

  std::shared_ptr<asio::ssl::context> context_;
};

class FailedConnection final : public Connection {
 public:
  explicit FailedConnection(std::string problem) : error_message_(std::move(problem)) {}
  [[nodiscard]] SendOutcome attempt(const HttpRequest&, Duration, const OnChunk*) override {
    SendOutcome outcome;
    outcome.error_message = error_message_;
    return outcome;
  }
  void abort() override {}
  [[nodiscard]] bool is_reusable() const override { return false; }

 private:
  std::string error_message_;
};

}  // namespace

std::unique_ptr<Connection> make_connection(const Options& options, const std::string& node) {
  if (!options.tls) {
    return std::make_unique<TcpConnection>(node, authorization_header(options));
  }
  const Result<std::shared_ptr<asio::ssl::context>> context = make_tls_context(options);
  if (!context.ok()) {
    return std::make_unique<FailedConnection>(context.status().message());
  }
  return std::make_unique<TlsConnection>(node, authorization_header(options), *context);
}

}  // namespace quorate::client
