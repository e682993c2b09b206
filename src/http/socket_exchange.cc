// SPDX-License-Identifier: Apache-2.0
#include "http/socket_exchange.h"

#include "base/limits.h"
#include "http/encoding.h"
#include "listener/authenticator.h"

namespace quorate::http {
namespace {

namespace beast = boost::beast::http;

std::string_view to_string_view(boost::beast::string_view text) {
  return {text.data(), text.size()};
}

Method method_of(beast::verb verb) {
  switch (verb) {
    case beast::verb::get: return Method::kGet;
    case beast::verb::head: return Method::kHead;
    case beast::verb::put: return Method::kPut;
    case beast::verb::post: return Method::kPost;
    case beast::verb::delete_: return Method::kDelete;
    case beast::verb::options: return Method::kOptions;
    default: return Method::kOther;
  }
}

class SocketBodyStream final : public BodyStream {
 public:
  explicit SocketBodyStream(std::weak_ptr<Connection> connection)
      : connection_(std::move(connection)) {}
  ~SocketBodyStream() override { finish(); }

  bool write(std::string_view bytes) override {
    const std::shared_ptr<Connection> connection = streaming_connection();
    return connection && connection->write_stream(bytes);
  }
  void finish() override {
    if (const std::shared_ptr<Connection> connection = streaming_connection()) {
      connection_.reset();
      connection->finish_stream();
    }
  }
  [[nodiscard]] bool is_connected() const override { return streaming_connection() != nullptr; }
  [[nodiscard]] size_t queued_bytes() const override {
    const std::shared_ptr<Connection> connection = streaming_connection();
    if (!connection) {
      return 0;
    }
    // If the server as a whole has no memory for another large piece, report this stream as full,
    // so that its writer pauses.
    if (connection->try_make_room_for(limits::kRequestBytesMax)) {
      return connection->output_bytes();
    }
    return limits::kHttpStreamBytesMax;
  }
  [[nodiscard]] bool notify_on_progress(UniqueFunction<void()> wake) override {
    const std::shared_ptr<Connection> connection = streaming_connection();
    if (!connection || connection->output_bytes() == 0) {
      return false;
    }
    connection->notify_on_progress(std::move(wake));
    return true;
  }

 private:
  // Returns the connection if it is still streaming this response, and otherwise null. finish()
  // resets connection_, so that the stream of a later request is not mistaken for this stream.
  [[nodiscard]] std::shared_ptr<Connection> streaming_connection() const {
    std::shared_ptr<Connection> connection = connection_.lock();
    return connection && connection->is_streaming() ? connection : nullptr;
  }

  std::weak_ptr<Connection> connection_;
};

}  // namespace

SocketExchange::SocketExchange(const std::shared_ptr<Connection>& connection,
                               Connection::Message message, std::string_view peer,
                               listener::ByteReservation reservation, Instant started_at)
    : connection_(connection),
      message_(std::move(message)),
      peer_(peer),
      reservation_(std::move(reservation)),
      started_at_(started_at) {
  request_.method = method_of(message_.method());
  request_.target = to_string_view(message_.target());
  request_.headers.reserve(8);  // one allocation for the requests of most programs
  for (const auto& field : message_) {
    request_.headers.emplace_back(to_string_view(field.name_string()),
                                  to_string_view(field.value()));
  }
  request_.body = message_.body();
  request_.peer = peer_;
}

SocketExchange::~SocketExchange() {
  if (!has_responded_) {
    send(error_response(Status(Code::kInternal, "the request was dropped without a response")));
  }
}

void SocketExchange::mark_authenticated() {
  if (const std::shared_ptr<Connection> connection = connection_.lock()) {
    connection->on_authenticated();
  }
}

void SocketExchange::set_match(Router::Route* route, RequestTarget target, Router::Match match) {
  route_ = route;
  request_.query = std::move(target.query);
  request_.path_parameters = std::move(match.parameters);
}

std::optional<Status> SocketExchange::decode_body(size_t bytes_max) {
  if (route_->doc.access == RouteAccess::kAnyone) {
    return Status::success();  // open pages ignore the body, which may be a decompression bomb
  }
  if (decompressor_ == nullptr) {
    const std::optional<ContentEncoding> encoding =
        parse_content_encoding(request_.header("Content-Encoding").value_or("identity"));
    if (encoding == ContentEncoding::kIdentity) {
      return Status::success();
    }
    if (!encoding.has_value()) {
      return Status(Code::kInvalidArgument, "Content-Encoding must be gzip or zstd");
    }
    decompressor_ = std::make_unique<Decompressor>(*encoding, message_.body(), bytes_max);
  }
  const bool is_finished = decompressor_->step();
  if (!reservation_.try_reserve(message_.body().size() + decompressor_->size())) {
    return Status(Code::kResourceExhausted,
                  "this node has no buffer space left to decompress the body; try later");
  }
  if (!is_finished) {
    return std::nullopt;
  }
  Result<std::string> body = decompressor_->release_body();
  decompressor_.reset();
  RETURN_IF_ERROR(body);
  message_.body() = std::move(*body);
  request_.body = message_.body();
  return Status::success();
}

bool SocketExchange::has_expensive_body() const {
  constexpr size_t kLargeBodyBytes = 64 * 1024;
  return request_.body.size() >= kLargeBodyBytes ||
         (!request_.body.empty() && request_.header("Content-Encoding").has_value());
}

void SocketExchange::send(Response response) {
  if (has_responded_) {
    return;
  }
  has_responded_ = true;
  const int status = response.status;
  const std::shared_ptr<Connection> connection = connection_.lock();
  const bool is_sent =
      connection != nullptr && connection->send_response(*this, std::move(response));
  if (!is_sent && on_unsent_) {
    on_unsent_(*this, status);
  }
}

void SocketExchange::on_disconnect(UniqueFunction<void()> callback) {
  is_blocking_ = true;
  const std::shared_ptr<Connection> connection = connection_.lock();
  if (!has_responded_ && connection) {
    connection->watch_for_disconnect(std::move(callback));
  }
}

std::shared_ptr<BodyStream> SocketExchange::stream(Response response,
                                                   UniqueFunction<void()> callback) {
  std::shared_ptr<Connection> connection;
  if (!has_responded_) {
    connection = connection_.lock();
  }
  has_responded_ = true;
  if (!connection || !connection->begin_stream(*this, std::move(response), std::move(callback))) {
    return std::make_shared<SocketBodyStream>(std::weak_ptr<Connection>());
  }
  return std::make_shared<SocketBodyStream>(connection_);
}

}  // namespace quorate::http
