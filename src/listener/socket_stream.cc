// SPDX-License-Identifier: Apache-2.0
#include "listener/socket_stream.h"

#include <boost/asio/error.hpp>

#include <utility>

#include "base/assert.h"
#include "login/tls.h"

namespace quorate::listener {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

// A write yields after one full TLS record, because a single callback of the loop may start the
// writes to thousands of subscribers.
constexpr size_t kTlsBytesPerYield = 16 * 1024;

std::string peer_of(const tcp::socket& socket) {
  IoError error;
  const tcp::endpoint endpoint = socket.remote_endpoint(error);
  if (error) {
    return "unknown";
  }
  const std::string address = endpoint.address().to_string();
  const bool is_ipv6 = endpoint.address().is_v6();
  return (is_ipv6 ? "[" + address + "]" : address) + ":" + std::to_string(endpoint.port());
}

}  // namespace

SocketStream::SocketStream(std::shared_ptr<Poller> poller, tcp::socket socket,
                           std::shared_ptr<asio::ssl::context> tls)
    : peer_(peer_of(socket)), is_encrypted_(tls != nullptr) {
  IoError ignored;  // attach() fails for an invalid descriptor
  socket_ = Socket::adopt(socket.release(ignored), std::move(tls));
  attach(std::move(poller));
}

// ---- events -------------------------------------------------------------------------------------

void SocketStream::on_ready(uint32_t events) {
  is_ready_call_scheduled_ = is_ready_call_scheduled_ && events != 0;
  socket_->on_events(events);
  if (is_metered()) {
    return queue_metered_io();
  }
  if (is_upload(read_buffer_)) {
    schedule_read();
  }
  perform_io(!is_upload(read_buffer_));
}

void SocketStream::on_slow_call() {
  is_slow_call_scheduled_ = false;
  perform_io(true);
}

// A stream has only one such call pending, so that it cannot fill a batch of the poller.
void SocketStream::schedule_ready_call() {
  if (!std::exchange(is_ready_call_scheduled_, true)) {
    poller_->schedule_ready(token_);
  }
}

// A callback may detach or destroy the stream, so no member is used after the first one has run.
void SocketStream::perform_io(bool may_read) {
  Done on_read;
  Socket::Transfer received;
  if (may_read && can_read()) {
    received = receive();
    if (received.is_blocked) {
      schedule_read();
    } else {
      on_read = std::move(read_callback_);
    }
  }
  if (can_write()) {
    send();
    if (const std::optional<IoError> result = std::exchange(write_result_, std::nullopt)) {
      std::exchange(write_callback_, nullptr)(*result, written_);
    }
  }
  if (on_read) {
    on_read(received.error, received.size);
  }
}

// ---- before the login ---------------------------------------------------------------------------

void SocketStream::set_ticket(const std::shared_ptr<login::Ticket>& ticket) {
  if (is_encrypted_) {
    metering_ = std::make_unique<Metering>();
    metering_->ticket = ticket;
  }
}

bool SocketStream::is_metered() const {
  return metering_ != nullptr && metering_->ticket->is_pending();
}

void SocketStream::queue_metered_io() {
  if (metering_->has_queued_step || !(can_read() || can_write())) {
    return;
  }
  metering_->has_queued_step = true;
  metering_->ticket->run(metering_->lifetime.guard([this] {
    metering_->has_queued_step = false;
    perform_io(true);
  }));
}

void SocketStream::handshake(UniqueFunction<void(const IoError&)> done) {
  Done on_done = [done = std::move(done)](const IoError& error, size_t) mutable { done(error); };
  if (!is_encrypted_) {
    return poller_->post_completion(std::move(on_done), {}, 0);
  }
  stage_ = Stage::kAwaitingClientHello;
  read_some({}, std::move(on_done));
}

// ---- reading ------------------------------------------------------------------------------------

void SocketStream::read_some(asio::mutable_buffer buffer, Done done) {
  ASSERT(!read_callback_, "a read is already in progress");
  read_callback_ = std::move(done);
  if (token_ == Poller::kNone) {
    return abort_operations();
  }
  read_buffer_ = buffer;
  schedule_read();
}

void SocketStream::schedule_read() {
  if (!can_read()) {
    return;
  }
  if (is_metered()) {
    queue_metered_io();
  } else if (!is_upload(read_buffer_)) {
    schedule_ready_call();
  } else if (!std::exchange(is_slow_call_scheduled_, true)) {
    poller_->schedule_slow_call(token_);
  }
}

Socket::Transfer SocketStream::receive() {
  if (stage_ == Stage::kOpen) {
    return socket_->receive(read_buffer_);
  }
  if (std::exchange(stage_, Stage::kHandshake) == Stage::kAwaitingClientHello) {
    // The client may have given up while its first step was waiting.
    if (is_closed_by_peer(descriptor())) {
      return {.error = asio::error::connection_aborted};
    }
    if (is_metered()) {
      metering_->ticket->charge_memory(login::kHandshakeBytes);
    }
  }
  const Socket::Transfer result = socket_->handshake();
  if (!result.is_blocked) {
    stage_ = Stage::kOpen;
  }
  return result;
}

// ---- writing ------------------------------------------------------------------------------------

void SocketStream::write(std::vector<asio::const_buffer> pieces, Done done) {
  ASSERT(!write_callback_, "a write is already in progress");
  write_callback_ = std::move(done);
  if (token_ == Poller::kNone) {
    return abort_operations();
  }
  write_buffers_ = std::move(pieces);
  next_buffer_ = written_ = 0;
  skip_sent(0);
  send();
  if (write_result_.has_value()) {
    schedule_ready_call();
  }
}

// TLS cannot take back a record that the socket has only partly accepted, so it needs write().
size_t SocketStream::try_write(asio::const_buffer bytes) {
  ASSERT(!write_callback_, "a write is already in progress");
  if (socket_ == nullptr || is_encrypted_) {
    return 0;
  }
  return socket_->send({&bytes, 1}).size;
}

void SocketStream::send() {
  const size_t written_before = written_;
  while (!write_result_.has_value()) {
    if (is_encrypted_ && written_ - written_before >= kTlsBytesPerYield) {
      return schedule_ready_call();
    }
    const Socket::Transfer sent = socket_->send(std::span(write_buffers_).subspan(next_buffer_));
    if (sent.is_blocked) {
      return;
    }
    if (sent.error) {
      write_result_ = sent.error;
      return;
    }
    skip_sent(sent.size);
  }
}

// Also skips empty pieces, and ends the write after the last piece.
void SocketStream::skip_sent(size_t size) {
  written_ += size;
  while (next_buffer_ < write_buffers_.size() && size >= write_buffers_[next_buffer_].size()) {
    size -= write_buffers_[next_buffer_++].size();
  }
  if (next_buffer_ == write_buffers_.size()) {
    write_result_ = IoError();
  } else {
    write_buffers_[next_buffer_] += size;
  }
}

void SocketStream::shutdown_write() {
  if (socket_ != nullptr) {
    socket_->shutdown_write();
  }
}

// ---- moving and closing -------------------------------------------------------------------------

void SocketStream::detach(UniqueFunction<Done(Done)> wrap) {
  ASSERT(socket_ != nullptr);
  stop_polling();
  poller_.reset();
  for (Done* const pending : {&read_callback_, &write_callback_}) {
    if (*pending) {
      *pending = wrap(std::move(*pending));
    }
  }
}

void SocketStream::attach(std::shared_ptr<Poller> poller) {
  poller_ = std::move(poller);
  token_ = poller_->add(descriptor(), *this);
  if (token_ == Poller::kNone) {
    abort_operations();
  } else if (can_read() || can_write()) {
    schedule_ready_call();
  }
}

void SocketStream::close() {
  stop_polling();
  socket_.reset();
  abort_operations();
}

// Cancels all calls that the poller or the ticket has scheduled.
void SocketStream::stop_polling() {
  if (token_ != Poller::kNone) {
    poller_->remove(std::exchange(token_, Poller::kNone), descriptor());
  }
  is_ready_call_scheduled_ = is_slow_call_scheduled_ = false;
  metering_.reset();
}

void SocketStream::abort_operations() {
  for (Done* const pending : {&write_callback_, &read_callback_}) {
    if (*pending) {
      poller_->post_completion(std::move(*pending), asio::error::operation_aborted, 0);
    }
  }
}

}  // namespace quorate::listener
