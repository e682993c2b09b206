// SPDX-License-Identifier: Apache-2.0
// SocketStream: a Stream that reads and writes its Socket whenever a Poller reports it as ready.
//
// If a write and a read have both ended, the write's callback runs first. So a connection knows
// that a response was sent before it sees the client's reaction to that response.
#pragma once

#include <boost/asio/ip/tcp.hpp>

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/lifetime.h"
#include "listener/poller.h"
#include "listener/socket.h"
#include "listener/stream.h"

namespace quorate::listener {

class SocketStream final : public Stream, private Poller::Pollable {
 public:
  // Without `tls`, the stream carries plaintext.
  SocketStream(std::shared_ptr<Poller> poller, boost::asio::ip::tcp::socket socket,
               std::shared_ptr<boost::asio::ssl::context> tls);
  ~SocketStream() override { close(); }

  void set_ticket(const std::shared_ptr<login::Ticket>& ticket) override;
  void handshake(UniqueFunction<void(const IoError&)> done) override;
  void read_some(boost::asio::mutable_buffer buffer, Done done) override;
  void write(std::vector<boost::asio::const_buffer> pieces, Done done) override;
  [[nodiscard]] size_t try_write(boost::asio::const_buffer bytes) override;
  void shutdown_write() override;
  void close() override;

  // Leaves the poller and drops the ticket, so that the stream can move to another thread. The
  // callback of each operation in progress is replaced by `wrap(callback)`. The next call must be
  // attach(). REQUIRES: the stream is not closed.
  void detach(UniqueFunction<Done(Done)> wrap);
  // Resumes the operations in progress. If the poller cannot watch the socket, all operations fail.
  void attach(std::shared_ptr<Poller> poller);

  [[nodiscard]] bool is_peer_closed() override {
    return socket_ == nullptr || socket_->has_hung_up();
  }
  // With TLS this counts encrypted bytes, which are an upper bound on the plaintext.
  [[nodiscard]] size_t unacknowledged_bytes() override {
    return socket_unacked_bytes(descriptor());
  }
  [[nodiscard]] bool is_encrypted() const override { return is_encrypted_; }
  [[nodiscard]] std::string peer() const override { return peer_; }
  // The descriptor stays open until close(), and is negative afterwards.
  [[nodiscard]] int descriptor() const { return socket_ == nullptr ? -1 : socket_->descriptor(); }

  // A read into a large buffer belongs to an upload, and its callback may copy megabytes.
  [[nodiscard]] static bool is_upload(boost::asio::mutable_buffer buffer) {
    return buffer.size() > 16 * 1024;
  }

 private:
  enum class Stage : uint8_t { kAwaitingClientHello, kHandshake, kOpen };
  struct Metering {
    std::shared_ptr<login::Ticket> ticket;
    bool has_queued_step = false;
    ObjectLifetime lifetime;  // guards that step
  };

  void on_ready(uint32_t events) override;
  void on_slow_call() override;
  void schedule_ready_call();
  void schedule_read();
  void queue_metered_io();
  void perform_io(bool may_read);
  [[nodiscard]] Socket::Transfer receive();
  void send();
  void skip_sent(size_t size);
  void stop_polling();
  void abort_operations();
  [[nodiscard]] bool is_metered() const;
  [[nodiscard]] bool can_read() const { return read_callback_ && socket_->can_receive(); }
  [[nodiscard]] bool can_write() const {
    return write_callback_ && (write_result_.has_value() || socket_->can_send());
  }

  const std::string peer_;
  const bool is_encrypted_;
  std::unique_ptr<Socket> socket_;  // null after close()
  std::shared_ptr<Poller> poller_;
  Poller::Token token_ = Poller::kNone;
  std::unique_ptr<Metering> metering_;
  Stage stage_ = Stage::kOpen;
  bool is_ready_call_scheduled_ = false;
  bool is_slow_call_scheduled_ = false;

  Done read_callback_;  // also used for the handshake
  boost::asio::mutable_buffer read_buffer_;
  Done write_callback_;
  std::vector<boost::asio::const_buffer> write_buffers_;
  size_t next_buffer_ = 0;  // the first piece that is not completely written
  size_t written_ = 0;
  std::optional<IoError> write_result_;  // set when the write has ended
};

}  // namespace quorate::listener
