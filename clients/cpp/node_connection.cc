// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/node_connection.h"

#include <algorithm>
#include <boost/asio/connect.hpp>
#include <boost/asio/ssl/error.hpp>
#include <boost/asio/write.hpp>

#include "cli/client/tls.h"

namespace quorate::wire {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

constexpr size_t kReadBytes = 64u << 10;
// Commands are batched into one socket write until the batch reaches this size.
constexpr size_t kWriteBytesMax = 1u << 20;
constexpr auto kRest = std::chrono::milliseconds(100);

// Appends the request's command to `out`. A retried write also gets "AGE ms", the time since its
// first attempt. The cluster remembers idempotency keys only for a limited time, so it rejects a
// retry that is too old rather than risk applying the write twice.
void append_attempt(Request& request, std::string& out) {
  const client::LeaseClock::time_point time = client::LeaseClock::now();
  const bool is_first = request.begun == client::LeaseClock::time_point();
  if (is_first) {
    request.begun = time;
  }
  if (is_first || request.behind_id == 0) {
    out += request.bytes;
    return;
  }
  const std::string age = std::to_string(
      std::chrono::duration_cast<std::chrono::milliseconds>(time - request.begun).count());
  const size_t first_word = request.bytes.find('$');
  append_head(request.words + 2, out);
  out.append(request.bytes, first_word, request.behind_id - first_word);
  append_words({"AGE", age}, out);
  out.append(request.bytes, request.behind_id);
}

}  // namespace

NodeConnection::NodeConnection(asio::io_context& loop, std::string host, std::string port,
                               const Settings& settings, ReplyHandler& owner)
    : loop_(loop),
      host_(std::move(host)),
      port_(std::move(port)),
      settings_(settings),
      owner_(&owner) {}

template <class Then>
auto NodeConnection::guarded(Then then) {
  return [ self = shared_from_this(), wire = wire_, then = std::move(then) ]<class... More>(
      const Error& error,
      More&&... more) mutable requires std::is_invocable_v<Then&, const Error&, More&&...> {
    if (self->wire_ == wire) {
      then(error, more...);
    }
  };
}

void NodeConnection::add(RequestRef request) {
  const bool is_idle = waiting_.empty() && owed_.empty();
  silence_max_ = std::min(is_idle ? settings_.silence_max : silence_max_, request->silence_max);
  waiting_.push_back(std::move(request));
}

void NodeConnection::flush() {
  if (waiting_.empty()) {
    return;
  }
  if (state_ == State::kIdle) {
    connect();
  } else if (state_ == State::kOpen && !writing_) {
    write();
  }
}

void NodeConnection::close() {
  owner_ = nullptr;
  forget_connection();
  waiting_.clear();
  owed_.clear();
}

void NodeConnection::check(Time time) {
  const bool owes = state_ == State::kConnecting || !owed_.empty() || writing_;
  if (state_ != State::kIdle && owes && !is_read_paused_ && time - heard_ > silence_max_) {
    fail("the node does not respond");
  }
}

void NodeConnection::note_alive() {
  if (state_ == State::kOpen) {
    heard_ = now();
  }
}

void NodeConnection::connect() {
  state_ = State::kConnecting;
  wire_ = std::make_shared<BufferedSocket>(loop_);
  heard_ = now();
  wire_->resolver.async_resolve(
      host_, port_, guarded([this](const Error& error, const tcp::resolver::results_type& found) {
        if (error) {
          return fail("no such host: " + error.message());
        }
        asio::async_connect(wire_->socket, found,
                            guarded([this](const Error& problem, const tcp::endpoint&) {
                              if (problem) {
                                fail("cannot connect: " + problem.message());
                              } else {
                                on_connected();
                              }
                            }));
      }));
}

void NodeConnection::on_connected() {
  Error ignored;
  wire_->socket.set_option(tcp::no_delay(true), ignored);
  if (settings_.tls == nullptr) {
    return greet();
  }
  wire_->tls.emplace(wire_->socket, *settings_.tls);
  if (!client::expect_host(wire_->tls->native_handle(), host_)) {
    return fail("TLS: invalid host name for certificate verification", Code::kUnauthenticated);
  }
  wire_->tls->async_handshake(
      asio::ssl::stream_base::client, guarded([this](const Error& error) {
        // A TLS error, such as a rejected certificate, is not retried.
        const bool refused = error.category() == asio::error::get_ssl_category();
        const Code code = refused ? Code::kUnauthenticated : Code::kUnavailable;
        if (error) {
          fail("TLS: " + error.message() + client::verdict_on(wire_->tls->native_handle()), code);
        } else {
          greet();
        }
      }));
}

// Sends AUTH and KV.USE. Requests are held back until these have succeeded, so that none is
// executed with the wrong identity or keyspace.
void NodeConnection::greet() {
  read();
  state_ = settings_.greetings == 0 ? State::kOpen : State::kGreeting;
  wire_->out = settings_.greeting;
  owed_.assign(settings_.greetings, nullptr);
  write();
}

void NodeConnection::write() {
  if (owed_.empty()) {
    heard_ = now();
  }
  while (state_ == State::kOpen && !waiting_.empty() && wire_->out.size() < kWriteBytesMax) {
    RequestRef request = std::move(waiting_.front());
    waiting_.pop_front();
    if (!request->done) {
      continue;  // the call has already timed out
    }
    append_attempt(*request, wire_->out);
    request->reached = true;
    owed_.push_back(std::move(request));
  }
  if (wire_->out.empty()) {
    return;
  }
  writing_ = true;
  with_stream([this](auto& stream) {
    asio::async_write(stream, asio::buffer(wire_->out), guarded([this](const Error& error, size_t) {
                        writing_ = false;
                        wire_->out.clear();
                        if (error) {
                          fail("the connection broke: " + error.message());
                        } else {
                          flush();
                        }
                      }));
  });
}

void NodeConnection::read() {
  if (wire_->in.size() - wire_->in_used < kReadBytes / 2) {
    wire_->in.resize(std::max(wire_->in.size() * 2, kReadBytes));
  }
  with_stream([this](auto& stream) {
    stream.async_read_some(
        asio::buffer(wire_->in.data() + wire_->in_used, wire_->in.size() - wire_->in_used),
        guarded([this](const Error& error, size_t bytes) {
          if (error) {
            return fail("the connection broke: " + error.message());
          }
          wire_->in_used += bytes;
          heard_ = now();
          take_replies();
        }));
  });
}

void NodeConnection::take_replies() {
  const std::shared_ptr<BufferedSocket> wire = wire_;
  std::string_view left(wire->in.data(), wire->in_used);
  while (!left.empty()) {
    ParsedReply reply = Reply{};
    const ReplyParser::ParseStatus step = parser_.parse(left, reply);
    if (step == ReplyParser::ParseStatus::kMore) {
      break;
    }
    if (step == ReplyParser::ParseStatus::kBroken || owed_.empty()) {
      return fail("the response is not in the Redis protocol");
    }
    const RequestRef request = owed_.front();
    if (request == nullptr || request->stream == nullptr || !reply.ok()) {
      owed_.pop_front();  // a watch gets many replies, so it stays until one is an error
    }
    if (request != nullptr) {
      owner_->on_reply(request, std::move(reply));
    } else if (!reply.ok()) {
      return fail(reply.status().message(), reply.status().code());
    } else if (owed_.empty()) {
      state_ = State::kOpen;
      flush();
    }
    // The callback may have closed this link.
    if (wire_ != wire) {
      return;
    }
  }
  // Keep the unparsed bytes, which are the beginning of the next reply.
  std::copy(left.begin(), left.end(), wire->in.begin());
  wire->in_used = left.size();
  is_read_paused_ = is_full();
  if (!is_read_paused_) {
    read();
  }
}

bool NodeConnection::is_full() const {
  const Request* const first = owed_.empty() ? nullptr : owed_.front().get();
  return first != nullptr && first->stream != nullptr && !first->stream->has_room();
}

void NodeConnection::resume() {
  if (is_read_paused_ && !is_full()) {
    is_read_paused_ = false;
    heard_ = now();
    read();
  }
}

void NodeConnection::forget_connection() {
  if (wire_ != nullptr) {
    Error ignored;
    wire_->resolver.cancel();
    wire_->socket.close(ignored);
    wire_.reset();
  }
  state_ = State::kIdle;
  parser_ = {};
  writing_ = false;
  is_read_paused_ = false;
}

void NodeConnection::fail(const std::string& problem, Code code) {
  forget_connection();
  rests_until_ = now() + kRest;
  std::vector<RequestRef> lost;
  for (std::deque<RequestRef>* const queue : {&owed_, &waiting_}) {
    for (RequestRef& request : *queue) {
      if (request != nullptr) {
        lost.push_back(std::move(request));
      }
    }
    queue->clear();
  }
  owner_->on_lost(*this, std::move(lost), Status(code, host_ + ":" + port_ + ": " + problem),
                  row_of(code).retry == RetrySafety::kNo);
}

}  // namespace quorate::wire
