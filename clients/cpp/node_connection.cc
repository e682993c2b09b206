// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/node_connection.h"

#include <algorithm>
#include <boost/asio/connect.hpp>
#include <boost/asio/ssl/error.hpp>
#include <boost/asio/write.hpp>

#include "clients/http/tls.h"

namespace quorate::wire {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

constexpr size_t kReadBytes = 64u << 10;
// Commands are batched into one socket write until the batch reaches this size.
constexpr size_t kWriteBytesMax = 1u << 20;

// Appends the request's command to `out`. A retried write also gets "AGE ms", the time since its
// first attempt. The cluster remembers idempotency keys only for a limited time, so it rejects a
// retry that is too old rather than risk applying the write twice.
void append_attempt(Request& request, std::string& out) {
  const client::LeaseClock::time_point time = client::LeaseClock::now();
  const bool is_first = request.first_sent_at == client::LeaseClock::time_point();
  if (is_first) {
    request.first_sent_at = time;
  }
  if (is_first || request.age_offset == 0) {
    out += request.bytes;
    return;
  }
  const std::string age = std::to_string(
      std::chrono::duration_cast<std::chrono::milliseconds>(time - request.first_sent_at).count());
  const size_t first_word = request.bytes.find('$');
  append_array_header(request.word_count + 2, out);
  out.append(request.bytes, first_word, request.age_offset - first_word);
  append_words({"AGE", age}, out);
  out.append(request.bytes, request.age_offset);
}

}  // namespace

NodeConnection::NodeConnection(asio::io_context& loop, std::string host, std::string port,
                               const Settings& settings, ReplyHandler& handler)
    : loop_(loop),
      host_(std::move(host)),
      port_(std::move(port)),
      settings_(settings),
      handler_(&handler) {}

template <class Handler>
auto NodeConnection::guard_handler(Handler handler) {
  return [self = shared_from_this(), socket = socket_, handler = std::move(handler)]<class... More>(
             const Error& error, More&&... more) mutable
    requires std::is_invocable_v<Handler&, const Error&, More&&...>
  {
    if (self->socket_ == socket) {
      handler(error, more...);
    }
  };
}

void NodeConnection::add(RequestRef request) {
  read_timeout_ =
      std::min(is_busy() ? read_timeout_ : settings_.read_timeout, request->read_timeout);
  unsent_.push_back(std::move(request));
}

void NodeConnection::flush() {
  if (unsent_.empty()) {
    return;
  }
  if (state_ == State::kIdle) {
    connect();
  } else if (state_ == State::kOpen && !writing_) {
    write();
  }
}

void NodeConnection::close() {
  handler_ = nullptr;
  reset_connection();
  unsent_.clear();
  awaiting_reply_.clear();
}

void NodeConnection::check_timeout(Time time) {
  if (is_silent_since(time - read_timeout_)) {
    fail("the node does not respond");
  }
}

bool NodeConnection::is_silent_since(Time time) const {
  const bool expects_reply = state_ == State::kConnecting || !awaiting_reply_.empty() || writing_;
  return state_ != State::kIdle && expects_reply && !is_read_paused_ && last_activity_ < time;
}

void NodeConnection::reset_read_timeout() {
  if (state_ == State::kOpen) {
    last_activity_ = now();
  }
}

void NodeConnection::connect() {
  state_ = State::kConnecting;
  socket_ = std::make_shared<BufferedSocket>(loop_);
  last_activity_ = now();
  socket_->resolver.async_resolve(
      host_, port_,
      guard_handler([this](const Error& error, const tcp::resolver::results_type& found) {
        if (error) {
          return fail("no such host: " + error.message());
        }
        asio::async_connect(socket_->socket, found,
                            guard_handler([this](const Error& connect_error, const tcp::endpoint&) {
                              if (connect_error) {
                                fail("cannot connect: " + connect_error.message());
                              } else {
                                on_connected();
                              }
                            }));
      }));
}

void NodeConnection::on_connected() {
  Error ignored;
  socket_->socket.set_option(tcp::no_delay(true), ignored);
  if (settings_.tls == nullptr) {
    return send_handshake();
  }
  socket_->tls.emplace(socket_->socket, *settings_.tls);
  if (!client::expect_host(socket_->tls->native_handle(), host_)) {
    return fail("TLS: invalid host name for certificate verification", Code::kUnauthenticated);
  }
  socket_->tls->async_handshake(
      asio::ssl::stream_base::client, guard_handler([this](const Error& error) {
        // A TLS error, such as a rejected certificate, is not retried.
        const bool is_tls_error = error.category() == asio::error::get_ssl_category();
        const Code code = is_tls_error ? Code::kUnauthenticated : Code::kUnavailable;
        if (error) {
          fail("TLS: " + error.message() +
                   client::verify_failure_reason(socket_->tls->native_handle()),
               code);
        } else {
          send_handshake();
        }
      }));
}

// Sends AUTH and KV.USE. Requests are held back until these have succeeded, so that none is
// executed with the wrong identity or keyspace.
void NodeConnection::send_handshake() {
  read();
  state_ = settings_.handshake_commands == 0 ? State::kOpen : State::kHandshaking;
  socket_->out = settings_.handshake;
  awaiting_reply_.assign(settings_.handshake_commands, nullptr);
  write();
}

void NodeConnection::write() {
  if (awaiting_reply_.empty()) {
    last_activity_ = now();
  }
  while (state_ == State::kOpen && !unsent_.empty() && socket_->out.size() < kWriteBytesMax) {
    RequestRef request = std::move(unsent_.front());
    unsent_.pop_front();
    if (!request->done) {
      continue;  // the call has already timed out
    }
    append_attempt(*request, socket_->out);
    request->may_have_executed = true;
    awaiting_reply_.push_back(std::move(request));
  }
  if (socket_->out.empty()) {
    return;
  }
  writing_ = true;
  with_stream([this](auto& stream) {
    asio::async_write(stream, asio::buffer(socket_->out),
                      guard_handler([this](const Error& error, size_t) {
                        writing_ = false;
                        socket_->out.clear();
                        if (error) {
                          fail("the connection broke: " + error.message());
                        } else {
                          flush();
                        }
                      }));
  });
}

void NodeConnection::read() {
  if (socket_->in.size() - socket_->in_used < kReadBytes / 2) {
    socket_->in.resize(std::max(socket_->in.size() * 2, kReadBytes));
  }
  with_stream([this](auto& stream) {
    stream.async_read_some(
        asio::buffer(socket_->in.data() + socket_->in_used, socket_->in.size() - socket_->in_used),
        guard_handler([this](const Error& error, size_t bytes) {
          if (error) {
            return fail("the connection broke: " + error.message());
          }
          socket_->in_used += bytes;
          last_activity_ = now();
          parse_replies();
        }));
  });
}

void NodeConnection::parse_replies() {
  const std::shared_ptr<BufferedSocket> socket = socket_;
  std::string_view unparsed(socket->in.data(), socket->in_used);
  while (!unparsed.empty()) {
    ParsedReply reply = Reply{};
    const ReplyParser::ParseStatus parse_status = parser_.parse(unparsed, reply);
    if (parse_status == ReplyParser::ParseStatus::kIncomplete) {
      break;
    }
    if (parse_status == ReplyParser::ParseStatus::kMalformed || awaiting_reply_.empty()) {
      return fail("the response is not in the Redis protocol");
    }
    const RequestRef request = awaiting_reply_.front();
    if (request == nullptr || request->stream == nullptr || !reply.ok()) {
      awaiting_reply_.pop_front();  // a watch gets many replies, so it stays until one is an error
    }
    if (request != nullptr) {
      handler_->on_reply(request, std::move(reply));
    } else if (!reply.ok()) {
      return fail(reply.status().message(), reply.status().code());
    } else if (awaiting_reply_.empty()) {
      state_ = State::kOpen;
      flush();
    }
    // The callback may have closed this link.
    if (socket_ != socket) {
      return;
    }
  }
  // Keep the unparsed bytes, which are the beginning of the next reply.
  std::copy(unparsed.begin(), unparsed.end(), socket->in.begin());
  socket->in_used = unparsed.size();
  is_read_paused_ = is_receiver_full();
  if (!is_read_paused_) {
    read();
  }
}

bool NodeConnection::is_receiver_full() const {
  const Request* const first = awaiting_reply_.empty() ? nullptr : awaiting_reply_.front().get();
  return first != nullptr && first->stream != nullptr && !first->stream->has_capacity();
}

void NodeConnection::resume() {
  if (is_read_paused_ && !is_receiver_full()) {
    is_read_paused_ = false;
    last_activity_ = now();
    read();
  }
}

void NodeConnection::reset_connection() {
  if (socket_ != nullptr) {
    Error ignored;
    socket_->resolver.cancel();
    socket_->socket.close(ignored);
    socket_.reset();
  }
  state_ = State::kIdle;
  parser_ = {};
  writing_ = false;
  is_read_paused_ = false;
}

void NodeConnection::fail(const std::string& problem, Code code) {
  reset_connection();
  std::vector<RequestRef> lost;
  for (std::deque<RequestRef>* const queue : {&awaiting_reply_, &unsent_}) {
    for (RequestRef& request : *queue) {
      if (request != nullptr) {
        lost.push_back(std::move(request));
      }
    }
    queue->clear();
  }
  handler_->on_connection_lost(*this, std::move(lost),
                               Status(code, host_ + ":" + port_ + ": " + problem),
                               info_of(code).retry == RetrySafety::kNo);
}

}  // namespace quorate::wire
