// SPDX-License-Identifier: Apache-2.0
#include "service/cache/api/redis_link.h"

#include <boost/asio/buffer.hpp>
#include <boost/asio/connect.hpp>
#include <boost/asio/write.hpp>

#include <optional>
#include <utility>

#include "base/limits.h"
#include "base/text.h"

namespace quorate::server {
namespace {

constexpr int64_t kReplyBytesMax = 512LL * 1024 * 1024;  // the maximum size of a Redis string
constexpr int64_t kReplyItemsMax = 1'000;

std::optional<std::string_view> take_line(std::string_view& bytes) {
  const size_t end = bytes.find("\r\n");
  if (end == std::string_view::npos) {
    return std::nullopt;
  }
  const std::string_view line = bytes.substr(0, end);
  bytes.remove_prefix(end + 2);
  return line;
}

// Parses an item that is not an array.
ParseStatus take_item(char kind, std::string_view text, std::string_view& bytes,
                      RedisReply& reply) {
  if (kind == '+' || kind == '-' || kind == ':') {
    reply.items.emplace_back(text);
    return ParseStatus::kWhole;
  }
  int64_t size = 0;
  if (kind != '$' || !read_whole(text, size) || size > kReplyBytesMax) {
    return ParseStatus::kWrong;
  }
  if (size < 0) {
    reply.items.emplace_back();
    return ParseStatus::kWhole;
  }
  const auto length = static_cast<size_t>(size);
  if (bytes.size() < length + 2) {
    return ParseStatus::kPart;
  }
  reply.items.emplace_back(bytes.substr(0, length));
  bytes.remove_prefix(length + 2);
  return ParseStatus::kWhole;
}

}  // namespace

ParseStatus take_reply(std::string_view& bytes, RedisReply& reply) {
  reply = {};
  std::string_view rest = bytes;
  int64_t left = 1;
  for (bool is_first = true; left > 0; --left) {
    const std::optional<std::string_view> line = take_line(rest);
    if (!line.has_value()) {
      return ParseStatus::kPart;
    }
    if (line->empty()) {
      return ParseStatus::kWrong;
    }
    if (is_first && line->front() == '*') {
      if (!read_whole(line->substr(1), left) || left > kReplyItemsMax) {
        return ParseStatus::kWrong;
      }
      // The array header is not an item, so compensate for the --left at the end of this iteration.
      ++left;
    } else {
      reply.is_error = is_first && line->front() == '-';
      const ParseStatus taken = take_item(line->front(), line->substr(1), rest, reply);
      if (taken != ParseStatus::kWhole) {
        return taken;
      }
    }
    is_first = false;
  }
  bytes = rest;
  return ParseStatus::kWhole;
}

void write_command(const std::vector<std::string_view>& words, std::string& out) {
  out += '*' + std::to_string(words.size()) + "\r\n";
  for (const std::string_view word : words) {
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

Status RedisLink::unreachable() const {
  return {Code::kUnavailable,
          "the Redis server at " + address_.shown() + " cannot be reached: " + problem_};
}

Status RedisLink::ready() const {
  if (state_ != State::kUp && !problem_.empty()) {
    return unreachable();
  }
  return Status();
}

void RedisLink::call(const std::vector<std::string_view>& words, Done done) {
  if (const Status status = ready(); !status.ok()) {
    done(status, {});
    return;
  }
  if (calls_.size() >= limits::kPendingRequestsMax) {
    done(Status(Code::kResourceExhausted, "too many requests to the Redis server are pending"), {});
    return;
  }
  write_command(words, unsent_);
  calls_.push_back({std::move(done), world_.clock.now() + kCallTimeout});
  watch();
  if (state_ == State::kIdle) {
    connect();
  } else {
    write();
  }
}

void RedisLink::close() {
  fail("this node is stopping");
  state_ = State::kClosed;
}

// ---- the connection -----------------------------------------------------------------------------

void RedisLink::connect() {
  state_ = State::kConnecting;
  const auto resolver = std::make_shared<tcp::resolver>(world_.io);
  const auto is_old = [self = shared_from_this(), connection = ++connection_] {
    return self->connection_ != connection;
  };
  // The connection attempt needs its own timeout, because the kernel would keep trying for minutes.
  // The timeouts of pending calls do not suffice, because no calls are accepted during a reconnect.
  world_.timer.start(world_.clock.now() + kCallTimeout, [weak = weak_from_this(),
                                                         connection = connection_] {
    const auto self = weak.lock();
    if (self != nullptr && self->connection_ == connection && self->state_ == State::kConnecting) {
      self->fail("it does not respond");
    }
  });
  resolver->async_resolve(
      address_.host, std::to_string(address_.port),
      [this, resolver, is_old](const boost::system::error_code& error,
                               const tcp::resolver::results_type& found) {
        if (is_old()) {
          return;
        }
        if (error) {
          return fail(error.message());
        }
        asio::async_connect(
            socket_, found,
            [this, is_old](const boost::system::error_code& refused, const tcp::endpoint&) {
              if (is_old()) {
                return;
              }
              if (refused) {
                fail(refused.message());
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
  write_command({"SELECT", database}, sending_);
  expect([](RedisLink& self) { self.begin(); });
  if (!address_.password.empty()) {
    std::vector<std::string_view> words = {"AUTH"};
    if (!address_.user.empty()) {
      words.push_back(address_.user);
    }
    words.push_back(address_.password);
    std::string command;
    write_command(words, command);
    sending_.insert(0, command);
    expect([](RedisLink&) {});
  }
  send();
  read();
}

// Registers `then` as the handler for the reply to a login command (AUTH or SELECT). That reply
// arrives before the replies to all queued calls. An error reply closes the connection.
void RedisLink::expect(void (*then)(RedisLink&)) {
  calls_.push_front(
      {[weak = weak_from_this(), then](const Status& status, const RedisReply& reply) {
         const auto self = weak.lock();
         if (status.ok() && self != nullptr) {
           if (reply.is_error) {
             self->fail(reply.items.front());
           } else {
             then(*self);
           }
         }
       },
       world_.clock.now() + kCallTimeout});
}

void RedisLink::begin() {
  state_ = State::kUp;
  up_since_ = world_.clock.now();
  problem_.clear();
  write();
}

void RedisLink::write() {
  if (state_ == State::kUp && sending_.empty() && !unsent_.empty()) {
    sending_.swap(unsent_);
    send();
  }
}

void RedisLink::send() {
  asio::async_write(socket_, asio::buffer(sending_),
                    [self = shared_from_this(), connection = connection_](
                        const boost::system::error_code& error, size_t) {
                      if (self->connection_ != connection) {
                        return;
                      }
                      self->sending_.clear();
                      if (error) {
                        self->fail(error.message());
                      } else {
                        self->write();
                      }
                    });
}

void RedisLink::read() {
  socket_.async_read_some(asio::buffer(piece_),
                          [self = shared_from_this(), connection = connection_](
                              const boost::system::error_code& error, size_t size) {
                            if (self->connection_ != connection) {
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
  received_.append(piece_.data(), size);
  std::string bytes = std::exchange(received_, {});
  std::string_view rest = bytes;
  const uint64_t connection = connection_;
  RedisReply reply;
  ParseStatus taken = ParseStatus::kPart;
  while (connection == connection_ && (taken = take_reply(rest, reply)) == ParseStatus::kWhole) {
    if (calls_.empty()) {
      return fail("it sent a response without a request");
    }
    Done done = std::move(calls_.front().done);
    calls_.pop_front();
    done(Status(), reply);
  }
  if (connection != connection_) {
    return;
  }
  if (taken == ParseStatus::kWrong) {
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
void RedisLink::watch() {
  if (is_watched_) {
    return;
  }
  is_watched_ = true;
  world_.timer.start(world_.clock.now() + kTimeoutCheckInterval, [weak = weak_from_this()] {
    const auto self = weak.lock();
    if (self == nullptr) {
      return;
    }
    self->is_watched_ = false;
    if (!self->calls_.empty()) {
      if (self->calls_.front().deadline <= self->world_.clock.now()) {
        self->fail("it does not respond");
      } else {
        self->watch();
      }
    }
  });
}

void RedisLink::fail(const std::string& why) {
  if (state_ == State::kClosed) {
    return;
  }
  const bool was_up = state_ == State::kUp;
  // Reconnect immediately only if the connection had worked for a while. If the server rejects the
  // password or has too many clients, every new connection fails at once, and reconnecting without
  // a pause would be a busy loop.
  const bool was_good = was_up && world_.clock.now() - up_since_ >= kConnectPause;
  ++connection_;
  state_ = State::kIdle;
  problem_ = why;
  boost::system::error_code ignored;
  socket_.close(ignored);
  socket_ = tcp::socket(world_.io);
  unsent_.clear();
  sending_.clear();
  received_.clear();
  const Status status = unreachable();
  const Status outcome = was_up ? Status(Code::kUnknownOutcome, status.message()) : status;
  world_.timer.start(
      world_.clock.now() + (was_good ? Duration() : kConnectPause),
      [weak = weak_from_this(), connection = connection_] {
        const auto self = weak.lock();
        if (self != nullptr && self->connection_ == connection && self->state_ == State::kIdle) {
          self->connect();
        }
      });
  for (Call& call : std::exchange(calls_, {})) {
    call.done(outcome, {});
  }
}

}  // namespace quorate::server
