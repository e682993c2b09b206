// SPDX-License-Identifier: Apache-2.0
#include "service/cache/frontend/redis_link.h"

#include <boost/asio/buffer.hpp>
#include <boost/asio/connect.hpp>
#include <boost/asio/write.hpp>

#include <optional>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"

namespace quorate::server {
namespace {

constexpr int64_t kReplyBytesMax = 512LL * 1024 * 1024;  // the maximum size of a Redis string
constexpr int64_t kReplyItemsMax = 1'000;

std::optional<std::string_view> consume_line(std::string_view& bytes) {
  const size_t end = bytes.find("\r\n");
  if (end == std::string_view::npos) {
    return std::nullopt;
  }
  const std::string_view line = bytes.substr(0, end);
  bytes.remove_prefix(end + 2);
  return line;
}

// Parses an item that is not an array.
ParseStatus consume_item(char kind, std::string_view text, std::string_view& bytes,
                         RedisReply& reply) {
  if (kind == '+' || kind == '-' || kind == ':') {
    reply.items.emplace_back(text);
    return ParseStatus::kComplete;
  }
  int64_t size = 0;
  if (kind != '$' || !parse_whole_number(text, size) || size > kReplyBytesMax) {
    return ParseStatus::kMalformed;
  }
  if (size < 0) {
    reply.items.emplace_back();
    return ParseStatus::kComplete;
  }
  const auto length = static_cast<size_t>(size);
  if (bytes.size() < length + 2) {
    return ParseStatus::kIncomplete;
  }
  reply.items.emplace_back(bytes.substr(0, length));
  bytes.remove_prefix(length + 2);
  return ParseStatus::kComplete;
}

}  // namespace

ParseStatus consume_reply(std::string_view& bytes, RedisReply& reply) {
  reply = {};
  std::string_view rest = bytes;
  int64_t items_left = 1;
  for (bool is_first = true; items_left > 0; --items_left) {
    const std::optional<std::string_view> line = consume_line(rest);
    if (!line.has_value()) {
      return ParseStatus::kIncomplete;
    }
    if (line->empty()) {
      return ParseStatus::kMalformed;
    }
    if (is_first && line->front() == '*') {
      if (!parse_whole_number(line->substr(1), items_left) || items_left > kReplyItemsMax) {
        return ParseStatus::kMalformed;
      }
      // The array header is not an item, so compensate for the --left at the end of this iteration.
      ++items_left;
    } else {
      reply.is_error = is_first && line->front() == '-';
      const ParseStatus parse_status = consume_item(line->front(), line->substr(1), rest, reply);
      if (parse_status != ParseStatus::kComplete) {
        return parse_status;
      }
    }
    is_first = false;
  }
  bytes = rest;
  return ParseStatus::kComplete;
}

void write_command(const std::vector<std::string_view>& arguments, std::string& out) {
  out += '*' + std::to_string(arguments.size()) + "\r\n";
  for (const std::string_view word : arguments) {
    out += '$' + std::to_string(word.size()) + "\r\n";
    out += word;
    out += "\r\n";
  }
}

namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

constexpr Duration kCallTimeout = Duration::seconds(2);
constexpr Duration kTimeoutCheckInterval = Duration::millis(250);
constexpr Duration kConnectPause = Duration::millis(500);

}  // namespace

Status RedisLink::unreachable_error() const {
  return {Code::kUnavailable, str_format("the Redis server at {} cannot be reached: {}",
                                         address_.to_redacted_string(), last_error_)};
}

Status RedisLink::check_ready() const {
  if (state_ != State::kUp && !last_error_.empty()) {
    return unreachable_error();
  }
  return Status();
}

void RedisLink::call(const std::vector<std::string_view>& arguments, Done done) {
  if (const Status status = check_ready(); !status.ok()) {
    done(status, {});
    return;
  }
  if (pending_calls_.size() >= limits::kPendingRequestsMax) {
    done(Status(Code::kResourceExhausted, "too many requests to the Redis server are pending"), {});
    return;
  }
  write_command(arguments, queued_output_);
  pending_calls_.push_back({std::move(done), environment_.clock.now() + kCallTimeout});
  arm_timeout_timer();
  if (state_ == State::kIdle) {
    connect();
  } else {
    maybe_send();
  }
}

void RedisLink::close() {
  fail("this node is stopping");
  state_ = State::kClosed;
}

// ---- the connection -----------------------------------------------------------------------------

void RedisLink::connect() {
  state_ = State::kConnecting;
  const auto resolver = std::make_shared<tcp::resolver>(environment_.io);
  const auto is_stale = [self = shared_from_this(), generation = ++generation_] {
    return self->generation_ != generation;
  };
  // The connection attempt needs its own timeout, because the kernel would keep trying for minutes.
  // The timeouts of pending calls do not suffice, because no calls are accepted during a reconnect.
  environment_.timer.start(environment_.clock.now() + kCallTimeout, [weak = weak_from_this(),
                                                                     generation = generation_] {
    const auto self = weak.lock();
    if (self != nullptr && self->generation_ == generation && self->state_ == State::kConnecting) {
      self->fail("it does not respond");
    }
  });
  resolver->async_resolve(
      address_.host, std::to_string(address_.port),
      [this, resolver, is_stale](const boost::system::error_code& error,
                                 const tcp::resolver::results_type& found) {
        if (is_stale()) {
          return;
        }
        if (error) {
          return fail(error.message());
        }
        asio::async_connect(
            socket_, found,
            [this, is_stale](const boost::system::error_code& connect_error, const tcp::endpoint&) {
              if (is_stale()) {
                return;
              }
              if (connect_error) {
                fail(connect_error.message());
              } else {
                log_in();
              }
            });
      });
}

// Sends AUTH and SELECT. Queued calls are held back until the server has accepted both, so that a
// failed SELECT cannot make them run against the wrong database.
void RedisLink::log_in() {
  boost::system::error_code ignored;
  socket_.set_option(tcp::no_delay(true), ignored);
  const std::string database = std::to_string(address_.database);
  write_command({"SELECT", database}, output_in_flight_);
  expect_login_reply([](RedisLink& self) { self.on_logged_in(); });
  if (!address_.password.empty()) {
    std::vector<std::string_view> arguments = {"AUTH"};
    if (!address_.user.empty()) {
      arguments.push_back(address_.user);
    }
    arguments.push_back(address_.password);
    std::string command;
    write_command(arguments, command);
    output_in_flight_.insert(0, command);
    expect_login_reply([](RedisLink&) {});
  }
  send();
  read();
}

// Registers `on_reply` as the handler for the reply to a login command (AUTH or SELECT). That reply
// arrives before the replies to all queued calls. An error reply closes the connection.
void RedisLink::expect_login_reply(void (*on_reply)(RedisLink&)) {
  pending_calls_.push_front(
      {[weak = weak_from_this(), on_reply](const Status& status, const RedisReply& reply) {
         const auto self = weak.lock();
         if (status.ok() && self != nullptr) {
           if (reply.is_error) {
             self->fail(reply.items.front());
           } else {
             on_reply(*self);
           }
         }
       },
       environment_.clock.now() + kCallTimeout});
}

void RedisLink::on_logged_in() {
  state_ = State::kUp;
  up_since_ = environment_.clock.now();
  last_error_.clear();
  maybe_send();
}

void RedisLink::maybe_send() {
  if (state_ == State::kUp && output_in_flight_.empty() && !queued_output_.empty()) {
    output_in_flight_.swap(queued_output_);
    send();
  }
}

void RedisLink::send() {
  asio::async_write(socket_, asio::buffer(output_in_flight_),
                    [self = shared_from_this(), generation = generation_](
                        const boost::system::error_code& error, size_t) {
                      if (self->generation_ != generation) {
                        return;
                      }
                      self->output_in_flight_.clear();
                      if (error) {
                        self->fail(error.message());
                      } else {
                        self->maybe_send();
                      }
                    });
}

void RedisLink::read() {
  socket_.async_read_some(asio::buffer(read_buffer_),
                          [self = shared_from_this(), generation = generation_](
                              const boost::system::error_code& error, size_t size) {
                            if (self->generation_ != generation) {
                              return;
                            }
                            if (error) {
                              self->fail(error.message());
                            } else {
                              self->on_bytes(size);
                            }
                          });
}

void RedisLink::on_bytes(size_t size) {
  const auto self = shared_from_this();  // a callback may release the last other reference
  received_.append(read_buffer_.data(), size);
  std::string bytes = std::exchange(received_, {});
  std::string_view rest = bytes;
  const uint64_t generation = generation_;
  RedisReply reply;
  ParseStatus parse_status = ParseStatus::kIncomplete;
  while (generation == generation_ &&
         (parse_status = consume_reply(rest, reply)) == ParseStatus::kComplete) {
    if (pending_calls_.empty()) {
      return fail("it sent a response without a request");
    }
    Done done = std::move(pending_calls_.front().done);
    pending_calls_.pop_front();
    done(Status(), reply);
  }
  if (generation != generation_) {
    return;
  }
  if (parse_status == ParseStatus::kMalformed) {
    return fail("it does not speak the Redis protocol");
  }
  // A long reply arrives in many pieces. The buffer is moved, because copying it for each piece
  // would block the loop.
  if (rest.size() == bytes.size()) {
    received_ = std::move(bytes);
  } else {
    received_.assign(rest);
  }
  read();
}

// ---- failures -----------------------------------------------------------------------------------

// Checks periodically whether the oldest call has timed out, because a server that hangs does not
// close its connections.
void RedisLink::arm_timeout_timer() {
  if (is_timer_armed_) {
    return;
  }
  is_timer_armed_ = true;
  environment_.timer.start(
      environment_.clock.now() + kTimeoutCheckInterval, [weak = weak_from_this()] {
        const auto self = weak.lock();
        if (self == nullptr) {
          return;
        }
        self->is_timer_armed_ = false;
        if (!self->pending_calls_.empty()) {
          if (self->pending_calls_.front().deadline <= self->environment_.clock.now()) {
            self->fail("it does not respond");
          } else {
            self->arm_timeout_timer();
          }
        }
      });
}

void RedisLink::fail(const std::string& reason) {
  if (state_ == State::kClosed) {
    return;
  }
  const bool was_up = state_ == State::kUp;
  // Reconnect immediately only if the connection had worked for a while. If the server rejects the
  // password or has too many clients, every new connection fails at once, and reconnecting without
  // a pause would be a busy loop.
  const bool was_stable = was_up && environment_.clock.now() - up_since_ >= kConnectPause;
  ++generation_;
  state_ = State::kIdle;
  last_error_ = reason;
  boost::system::error_code ignored;
  socket_.close(ignored);
  socket_ = tcp::socket(environment_.io);
  queued_output_.clear();
  output_in_flight_.clear();
  received_.clear();
  const Status status = unreachable_error();
  const Status outcome = was_up ? Status(Code::kUnknownOutcome, status.message()) : status;
  environment_.timer.start(
      environment_.clock.now() + (was_stable ? Duration() : kConnectPause),
      [weak = weak_from_this(), generation = generation_] {
        const auto self = weak.lock();
        if (self != nullptr && self->generation_ == generation && self->state_ == State::kIdle) {
          self->connect();
        }
      });
  for (Call& call : std::exchange(pending_calls_, {})) {
    call.done(outcome, {});
  }
}

}  // namespace quorate::server
