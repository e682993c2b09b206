// SPDX-License-Identifier: Apache-2.0
#include "server/console/redis_prompt.h"

#include <algorithm>
#include <boost/asio/error.hpp>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/lifetime.h"
#include "base/text.h"
#include "http/arguments.h"
#include "http/credentials.h"
#include "listener/stream.h"
#include "redis/command.h"
#include "redis/wire/reply_element.h"
#include "resp/frontend.h"
#include "resp/protocol/parser.h"

namespace quorate::server {
namespace {

// The HTTP response is buffered as a whole. The limit exceeds that for the reply to a write, so
// only a read can fail because of it.
constexpr size_t kPromptReplyBytesMax = limits::kRedisReplyBytesMax + 1024 * 1024;

constexpr http::ParameterDoc kPromptParameters[] = {
    {"keyspace", http::ParameterLocation::kQuery, "string",
     "The keyspace or database, such as db3. Default: the one that the user has after AUTH."}};
constexpr http::RouteDoc kPromptRoute = {
    .method = http::Method::kPost,
    .pattern = "/v1/redis",
    .group = "Console",
    .summary =
        "Run one Redis command, with the checks and the audit log of the Redis port. The body is "
        "one line, quoted as in redis-cli. The response is the reply in RESP2, and has status 200 "
        "even if that is an error. Commands that need a lasting connection are refused.",
    .parameters = kPromptParameters,
    .body = http::BodyKind::kRaw,
    .body_example = "SET greeting hello",
    .response_example = "+OK",
    .may_block = true};

// These commands change only the state of their connection, or make it receive messages.
constexpr std::string_view kConnectionCommands[] = {
    "asking",          "auth",         "client|caching", "client|no-evict",
    "client|no-touch", "client|reply", "client|setinfo", "client|setname",
    "client|tracking", "discard",      "exec",           "hello",
    "kv.unwatch",      "kv.watch",     "monitor",        "multi",
    "psubscribe",      "punsubscribe", "quit",           "readonly",
    "readwrite",       "reset",        "ssubscribe",     "subscribe",
    "sunsubscribe",    "unsubscribe",  "unwatch",        "watch"};

// A blocking pop is refused too: it needs its connection to confirm that the element has arrived.
Status check_allowed_in_prompt(const resp::CommandTable::Entry& entry, resp::Arguments words) {
  std::string name = upper_case(entry.name);
  std::ranges::replace(name, '|', ' ');
  if (entry.name == "select" || entry.name == "kv.use") {
    return http::invalid_argument_error(name +
                                        " needs a lasting connection; choose the keyspace instead");
  }
  const bool blocks = entry.spec->action.execution_kind == resp::ExecutionKind::kBlocking &&
                      (entry.spec->group != "stream" || redis::has_option(words, 1, "block"));
  if (blocks || std::ranges::count(kConnectionCommands, entry.name) != 0) {
    return http::invalid_argument_error(name + " needs a lasting connection; use a Redis client");
  }
  return Status::success();
}

std::string encode_resp_array(resp::Arguments words) {
  std::string bytes;
  redis::ReplyWriter writer(bytes, 2);
  writer.array(words.size());
  for (const std::string_view word : words) {
    writer.bulk(word);
  }
  return bytes;
}

// Returns the commands that give a new connection the user and the keyspace of the request.
Result<std::deque<std::string>> setup_commands(const http::Request& request) {
  using Words = std::vector<std::string_view>;
  std::deque<std::string> commands;
  if (request.caller != nullptr) {
    const Result<listener::Credentials> login = http::read_credentials(request);
    RETURN_IF_ERROR(login);
    Words words = {"AUTH", login->user, login->secret};
    if (login->user.empty()) {
      words = {"AUTH", login->secret};
    }
    commands.push_back(encode_resp_array(words));
  }
  if (const auto keyspace = request.query_value("keyspace")) {
    commands.push_back(encode_resp_array(Words{"KV.USE", *keyspace}));
  }
  return commands;
}

// The Redis port's end of the in-process connection. Reading from it yields the commands, one at a
// time. The first error reply, or else the reply to the last command, becomes the HTTP response.
// After that, reading yields the end of the input, and the port closes the connection.
//
// The connection owns this stream, and the callbacks that it passes in keep the connection alive.
class PromptStream final : public listener::Stream {
 public:
  PromptStream(env::Timer& timer, const http::Responder& responder,
               std::deque<std::string> commands)
      : timer_(timer),
        responder_(responder),
        peer_(responder.request().peer),
        commands_(std::move(commands)) {
    send_next_command();
    responder.on_disconnect(lifetime_.guard([this] { close(); }));
  }

  void handshake(UniqueFunction<void(const listener::IoError&)> done) override {
    timer_.post([done = std::move(done)]() mutable { done({}); });
  }

  void read_some(boost::asio::mutable_buffer into, Done done) override {
    read_buffer_ = into;
    on_read_ = std::move(done);
    complete_read();
  }

  void write(std::vector<boost::asio::const_buffer> pieces, Done done) override {
    if (!responder_.has_value()) {
      timer_.post([done = std::move(done)]() mutable { done(boost::asio::error::broken_pipe, 0); });
      return;
    }
    for (const boost::asio::const_buffer& piece : pieces) {
      reply_.append(static_cast<const char*>(piece.data()), piece.size());
    }
    timer_.post([done = std::move(done), size = boost::asio::buffer_size(pieces)]() mutable {
      done({}, size);
    });
    handle_reply_bytes();
  }

  void shutdown_write() override { close(); }

  void close() override {
    if (!commands_.empty()) {
      return respond(http::error_response(
          Status(Code::kUnavailable, "the Redis connection was closed before the command ran")));
    }
    respond(http::error_response(Status(
        Code::kUnknownOutcome, "the command has got no reply, but it may have been executed")));
  }

  [[nodiscard]] bool is_peer_closed() override { return !responder_.has_value(); }
  [[nodiscard]] size_t unacknowledged_bytes() override { return 0; }
  [[nodiscard]] std::string peer() const override { return peer_; }

 private:
  void send_next_command() {
    input_ = std::move(commands_.front());
    commands_.pop_front();
    reply_.clear();
    parsed_bytes_ = 0;
    missing_elements_ = 1;
    complete_read();
  }

  void complete_read() {
    if (!on_read_ || (responder_.has_value() && input_.empty())) {
      return;
    }
    listener::IoError error;
    size_t size = 0;
    if (responder_.has_value()) {
      size = boost::asio::buffer_copy(read_buffer_, boost::asio::buffer(input_));
      input_.erase(0, size);
    } else {
      error = boost::asio::error::eof;
    }
    timer_.post(
        [done = std::exchange(on_read_, nullptr), error, size]() mutable { done(error, size); });
  }

  void handle_reply_bytes() {
    if (reply_.size() > kPromptReplyBytesMax) {
      return respond(http::error_response(
          Status(Code::kTooLarge, "the reply has more than 16 MiB; use a Redis client")));
    }
    std::string_view rest = std::string_view(reply_).substr(parsed_bytes_);
    for (redis::ReplyElement element;
         missing_elements_ > 0 && redis::consume_element(rest, element);) {
      missing_elements_ += (element.kind == '*' ? element.number : 0) - 1;
    }
    parsed_bytes_ = reply_.size() - rest.size();
    if (missing_elements_ > 0) {
      return;
    }
    if (!commands_.empty() && !reply_.starts_with('-')) {
      return send_next_command();
    }
    reply_.resize(parsed_bytes_);
    respond({.content_type = "application/octet-stream", .body = std::move(reply_)});
  }

  // Only the first call has an effect.
  void respond(http::Response response) {
    const std::optional<http::Responder> responder = std::exchange(responder_, std::nullopt);
    if (responder.has_value()) {
      complete_read();
      responder->send(std::move(response));
    }
  }

  env::Timer& timer_;
  std::optional<http::Responder> responder_;  // empty after the response
  const std::string peer_;
  std::deque<std::string> commands_;  // those after the current one
  std::string input_;                 // the unread part of the current command
  boost::asio::mutable_buffer read_buffer_;
  Done on_read_;  // set while a read waits for input
  std::string reply_;
  size_t parsed_bytes_ = 0;  // the prefix of reply_ that consists of complete elements
  int64_t missing_elements_ = 0;
  ObjectLifetime lifetime_;
};

}  // namespace

void RedisPrompt::bind(http::Router& router) {
  router.add(kPromptRoute, [this](const http::Request& request, const http::Responder& responder) {
    auto start = [this, responder](const Status& resolve_status, const auto&... /*id*/) {
      const Status status =
          resolve_status.ok() ? start_command(responder.request(), responder) : resolve_status;
      if (!status.ok()) {
        responder.fail(status);
      }
    };
    // As in the other routes, an unknown keyspace is an error of the HTTP request.
    const std::optional<std::string_view> keyspace = request.query_value("keyspace");
    if (keyspace.has_value() && frontend_ != nullptr) {
      frontend_->context().keyspaces.resolve(std::string(*keyspace), std::move(start));
    } else {
      start(Status::success());
    }
  });
}

Status RedisPrompt::start_command(const http::Request& request, const http::Responder& responder) {
  RETURN_IF_ERROR(http::check_query(request, kPromptParameters));
  if (frontend_ == nullptr) {
    return Status(Code::kPreconditionFailed, "this node has no Redis port (resp.listen)");
  }
  if (request.body.size() >= limits::kRespInlineBytesMax) {
    return Status(Code::kTooLarge, "the command must have less than 64 KiB; use a Redis client");
  }
  // The leading space makes the parser read a line of words, even if the body begins with '*'.
  const std::string line = str_format(" {}\n", request.body);
  resp::Parser parser;
  const resp::Parser::Outcome outcome = parser.next(line);
  if (outcome == resp::Parser::Outcome::kError) {
    return http::invalid_argument_error(parser.error());
  }
  if (outcome != resp::Parser::Outcome::kCommand ||
      line.find_first_not_of("\r\n", parser.consumed()) != std::string::npos) {
    return http::invalid_argument_error("the body must be one line with a Redis command");
  }
  if (const auto* const entry = frontend_->context().table.find_by_arguments(parser.arguments())) {
    RETURN_IF_ERROR(check_allowed_in_prompt(*entry, parser.arguments()));
  }
  Result<std::deque<std::string>> commands = setup_commands(request);
  RETURN_IF_ERROR(commands);
  commands->push_back(encode_resp_array(parser.arguments()));
  frontend_->server().adopt(std::make_unique<PromptStream>(timer_, responder, std::move(*commands)),
                            port_);
  return Status::success();
}

}  // namespace quorate::server
