// SPDX-License-Identifier: Apache-2.0
#include "os/link.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <boost/asio/buffer.hpp>
#include <boost/asio/connect.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/ssl/error.hpp>
#include <boost/asio/write.hpp>

#include <algorithm>
#include <array>
#include <cerrno>
#include <string>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"

namespace quorate::os {
namespace {

namespace asio = boost::asio;
using boost::system::error_code;

// The maximum number of iovecs in one sendmsg(). Each frame needs two, and the kernel accepts up to
// 1024.
constexpr size_t kVectorsPerWrite = 128;
// The limit on the unsent bytes in the kernel's socket buffer (TCP_NOTSENT_LOWAT): 10 ms at 100
// Mbit/s.
constexpr int kUnsentBytesMax = 128 * 1024;
// Large frames are split into parts of this size, so that an urgent frame can be sent between two
// parts. One part takes 20 ms at 100 Mbit/s.
constexpr size_t kPartBytes = 256 * 1024;
// One asynchronous TLS write takes at most this many bytes from the queue, but at least one frame
// or part.
constexpr size_t kTlsWriteBytes = 256 * 1024;

}  // namespace

PeerLink::PeerLink(LinkOptions options, Socket socket, bool is_outbound)
    : options_(std::move(options)),
      delegate_(&options_.delegate),
      socket_(std::move(socket)),
      resolver_(options_.loop.context()),
      is_outbound_(is_outbound) {}

// The destructor only frees memory, because the link is already closed. It may run as late as the
// destruction of the event loop's context.
PeerLink::~PeerLink() = default;

void PeerLink::dial(const std::string& host, uint16_t port, NodeId peer) {
  peer_ = peer;
  start_deadline(options_.connect_timeout);
  // Skip the resolver for a numeric address, because resolving needs a thread and a DNS query.
  error_code parse_error;
  const asio::ip::address address = asio::ip::make_address(host, parse_error);
  if (!parse_error) {
    connect({asio::ip::tcp::endpoint(address, port)});
    return;
  }
  using ResolverResults = asio::ip::tcp::resolver::results_type;
  resolver_.async_resolve(
      host, std::to_string(port),
      [self = shared_from_this()](const error_code& error, const ResolverResults& found) {
        if (error) {
          self->close_and_notify(CloseReason::kBroken);
          return;
        }
        self->connect(Endpoints(found.begin(), found.end()));
      });
}

void PeerLink::start_deadline(Duration timeout) {
  options_.loop.cancel(deadline_);
  deadline_ = options_.loop.start(options_.loop.clock().now() + timeout, [weak = weak_from_this()] {
    if (const auto link = weak.lock(); link != nullptr) {
      link->close_and_notify(CloseReason::kTimeout);
    }
  });
}

void PeerLink::connect(const Endpoints& endpoints) {
  if (state_ == State::kClosed) {
    return;
  }
  asio::async_connect(
      socket_, endpoints,
      [self = shared_from_this()](const error_code& error, const asio::ip::tcp::endpoint&) {
        if (error == asio::error::connection_refused) {
          self->close_and_notify(CloseReason::kNoListener);
        } else if (error) {
          self->close_and_notify(CloseReason::kBroken);
        } else if (self->state_ != State::kClosed) {
          self->start_deadline(self->options_.hello_timeout);
          self->on_connected();
        }
      });
}

void PeerLink::accept(login::Budget& login_budget) {
  ticket_ = login_budget.admit(address(), [this] { close_and_notify(CloseReason::kTimeout); });
  metered_socket_.set_ticket(ticket_);
  on_connected();
}

void PeerLink::on_connected() {
  error_code ignored;
  socket_.set_option(asio::ip::tcp::no_delay(true), ignored);
  // Limit the unsent data in the kernel. Frames then wait in our own queue, where an urgent one can
  // still overtake them.
  ::setsockopt(socket_.native_handle(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kUnsentBytesMax,
               sizeof(kUnsentBytesMax));
  if (options_.tls == nullptr) {
    begin_hello_exchange();
  } else if (is_outbound_) {
    handshake();
  } else {
    metered_socket_.await_input([self = shared_from_this()](const error_code& error) {
      if (error) {
        return self->close_and_notify(CloseReason::kBroken);
      }
      self->handshake();
    });
  }
}

void PeerLink::handshake() {
  tls_.emplace(metered_socket_, *options_.tls);
  tls_->async_handshake(
      is_outbound_ ? asio::ssl::stream_base::client : asio::ssl::stream_base::server,
      [self = shared_from_this()](const error_code& error) {
        if (!error) {
          self->begin_hello_exchange();
          return;
        }
        // Only an error from the TLS library counts as a TLS failure. If the
        // other side merely closed the connection, nothing is known about its
        // certificate.
        const bool is_tls_error = error.category() == asio::error::get_ssl_category();
        self->close_and_notify(is_tls_error ? CloseReason::kTls : CloseReason::kBroken);
      });
}

void PeerLink::begin_hello_exchange() {
  if (state_ == State::kClosed) {
    return;
  }
  state_ = State::kHandshaking;
  // The dialling node sends its identity first. The accepting node verifies it before replying.
  if (is_outbound_) {
    send_hello();
  }
  read();
}

void PeerLink::send_hello(const std::string& duplicate_address) {
  Hello hello = options_.hello;
  hello.duplicate_address = duplicate_address.substr(0, kHelloAddressBytesMax);
  queue(OutgoingFrame{{}, 0, Buffer::adopt(encode(hello))});
  flush();
}

void PeerLink::read() {
  if (state_ == State::kClosed) {
    return;
  }
  const std::span<char> space = receive_buffer_.writable_space();
  auto done = [self = shared_from_this()](const error_code& error, size_t size) {
    self->on_read(error, size);
  };
  if (tls_.has_value()) {
    tls_->async_read_some(asio::buffer(space.data(), space.size()), std::move(done));
  } else {
    socket_.async_read_some(asio::buffer(space.data(), space.size()), std::move(done));
  }
}

void PeerLink::on_read(const error_code& error, size_t size) {
  if (state_ == State::kClosed) {
    return;
  }
  if (error) {
    close_and_notify(CloseReason::kBroken);
    return;
  }
  has_received_ = true;
  options_.counters.bytes_received += size;
  receive_buffer_.commit_write(size);
  if (state_ == State::kUp || read_hello()) {
    read_frames();
  } else {
    read();
  }
}

bool PeerLink::read_hello() {
  if (!may_be_hello(receive_buffer_.unread())) {
    close_and_notify(CloseReason::kRefused);
    return false;
  }
  const size_t unread_bytes = receive_buffer_.unread().size();
  if (unread_bytes < kHelloBytes || unread_bytes < hello_bytes(receive_buffer_.unread())) {
    return false;
  }
  const std::optional<Hello> hello = decode_hello(receive_buffer_.unread());
  if (!hello.has_value()) {
    close_and_notify(CloseReason::kRefused);
    return false;
  }
  receive_buffer_.consume(hello_bytes(receive_buffer_.unread()));
  if (ticket_ != nullptr) {
    ticket_->on_authenticated();
  }
  const std::optional<CloseReason> refusal = delegate_->on_hello(*this, *hello);
  if (state_ == State::kClosed) {
    return false;  // a callback in on_hello() closed this link
  }
  if (!is_outbound_ && refusal != CloseReason::kDuplicateId) {
    send_hello();  // reply even when refusing, so that the dialling side sees the mismatch too
  }
  if (refusal.has_value()) {
    close_and_notify(*refusal);
    return false;
  }
  state_ = State::kUp;
  peer_ = hello->from;
  peer_process_id_ = hello->process_id;
  options_.loop.cancel(std::exchange(deadline_, env::TimerId::kNone));
  delegate_->on_up(*this);
  return true;
}

void PeerLink::read_frames() {
  const Instant begin = options_.loop.clock().now();
  deliver_frames();
  options_.loop.extend_client_budget(options_.loop.clock().now() - begin);
}

// Delivers the complete frames in the receive buffer to the link's owner, then continues reading.
void PeerLink::deliver_frames() {
  std::string_view frame;
  while (state_ == State::kUp) {
    switch (receive_buffer_.next(frame)) {
      case FrameBuffer::ParseStatus::kFrame: delegate_->on_frame(*this, frame); break;
      case FrameBuffer::ParseStatus::kNeedMoreData: read(); return;
      case FrameBuffer::ParseStatus::kOversized: close_and_notify(CloseReason::kOversized); return;
      case FrameBuffer::ParseStatus::kCorrupt: close_and_notify(CloseReason::kCorrupt); return;
    }
    // If the event loop has used up its time for input, handle the remaining frames in its next
    // iteration.
    if (receive_buffer_.has_frame_header() && options_.loop.is_input_budget_spent()) {
      asio::post(options_.loop.context(), [self = shared_from_this()] { self->read_frames(); });
      return;
    }
  }
}

std::string PeerLink::address() const {
  error_code ignored;
  const asio::ip::tcp::endpoint endpoint = socket_.remote_endpoint(ignored);
  const std::string host = endpoint.address().to_string();
  return (endpoint.address().is_v6() ? "[" + host + "]" : host) + ":" +
         std::to_string(endpoint.port());
}

bool PeerLink::is_certified_as(NodeId node) {
  return !tls_.has_value() || is_peer_certificate_for(tls_->native_handle(), node);
}

void PeerLink::push(std::string frame, SendPriority priority) {
  ASSERT(state_ == State::kUp);
  const Buffer buffer = Buffer::adopt(std::move(frame));
  if (buffer.size() <= kPartBytes || priority == SendPriority::kUrgent) {
    queue(OutgoingFrame{frame_header(buffer.view()), kFrameHeaderBytes, buffer, priority});
    return;
  }
  for (size_t at = 0; at < buffer.size(); at += kPartBytes) {
    const Buffer part = buffer.slice(at, std::min(kPartBytes, buffer.size() - at));
    const FragmentKind fragment_kind =
        at + part.size() < buffer.size() ? FragmentKind::kPart : FragmentKind::kLastPart;
    queue(
        OutgoingFrame{frame_header(part.view(), fragment_kind), kFrameHeaderBytes, part, priority});
  }
}

void PeerLink::queue(OutgoingFrame outgoing) {
  has_sent_ = true;
  queued_bytes_ += outgoing.size();
  auto position = outgoing_.end();
  if (outgoing.priority == SendPriority::kUrgent) {
    // Insert the urgent frame before the first ordinary frame, but never before the handshake
    // message (hello) or before a frame that is partly sent.
    position = std::ranges::find_if(outgoing_, [this](const OutgoingFrame& other) {
      const bool is_partly_sent = &other == &outgoing_.front() && front_sent_bytes_ > 0;
      return other.priority == SendPriority::kFifoOrder && other.header_bytes > 0 &&
             !is_partly_sent;
    });
  }
  outgoing_.insert(position, std::move(outgoing));
}

void PeerLink::flush() {
  if (tls_.has_value()) {
    flush_tls();
  } else {
    flush_plaintext();
  }
}

void PeerLink::flush_plaintext() {
  while (!outgoing_.empty() && !writing_ && state_ != State::kClosed) {
    std::array<iovec, kVectorsPerWrite> iovecs;
    size_t count = 0;
    size_t skip = front_sent_bytes_;
    const auto add = [&](std::string_view bytes) {
      const size_t skipped = std::min(skip, bytes.size());
      skip -= skipped;
      if (bytes.size() > skipped) {
        iovecs[count++] = {const_cast<char*>(bytes.data()) + skipped, bytes.size() - skipped};
      }
    };
    for (auto next = outgoing_.begin(); next != outgoing_.end() && count + 2 <= iovecs.size();
         ++next) {
      add({next->header.data(), next->header_bytes});
      add(next->body.view());
    }
    msghdr message{};
    message.msg_iov = iovecs.data();
    message.msg_iovlen = count;
    const ssize_t size = ::sendmsg(socket_.native_handle(), &message, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (size >= 0) {
      on_sent(static_cast<size_t>(size));
    } else if (errno == EAGAIN || errno == EWOULDBLOCK) {
      writing_ = true;
      socket_.async_wait(Socket::wait_write, [self = shared_from_this()](const error_code&) {
        self->writing_ = false;
        self->flush();
      });
    } else if (errno != EINTR) {
      // The connection is broken. Closing it here would invoke the owner's callback, which flush()
      // must never do. Instead, the pending read delivers any data already received, and then
      // reports the close.
      error_code ignored;
      socket_.shutdown(Socket::shutdown_both, ignored);
      return;
    }
  }
}

void PeerLink::flush_tls() {
  if (outgoing_.empty() || writing_ || state_ == State::kClosed) {
    return;
  }
  tls_record_.clear();
  while (!outgoing_.empty() &&
         (tls_record_.empty() || tls_record_.size() + outgoing_.front().size() <= kTlsWriteBytes)) {
    const OutgoingFrame& first = outgoing_.front();
    tls_record_.append(first.header.data(), first.header_bytes);
    tls_record_.append(first.body.view());
    outgoing_.pop_front();
  }
  writing_ = true;
  asio::async_write(*tls_, asio::buffer(tls_record_),
                    [self = shared_from_this()](const error_code& error, size_t size) {
                      self->writing_ = false;
                      if (self->state_ == State::kClosed) {
                        return;
                      }
                      if (error) {
                        self->close_and_notify(CloseReason::kBroken);
                        return;
                      }
                      ++self->options_.counters.writes;
                      self->options_.counters.bytes_sent += size;
                      self->queued_bytes_ -= size;
                      self->flush();
                    });
}

void PeerLink::on_sent(size_t size) {
  ++options_.counters.writes;
  options_.counters.bytes_sent += size;
  queued_bytes_ -= size;
  front_sent_bytes_ += size;
  while (!outgoing_.empty() && front_sent_bytes_ >= outgoing_.front().size()) {
    front_sent_bytes_ -= outgoing_.front().size();
    outgoing_.pop_front();
  }
}

void PeerLink::tick(int silent_ticks_max) {
  if (state_ != State::kUp) {
    return;
  }
  if (std::exchange(has_received_, false)) {
    silent_ticks_ = 0;
    is_confirmed_ = true;
  } else if (++silent_ticks_ >= silent_ticks_max) {
    close_and_notify(CloseReason::kIdleTimeout);
    return;
  }
  if (!std::exchange(has_sent_, false) && outgoing_.empty()) {
    queue(OutgoingFrame{frame_header({}), kFrameHeaderBytes, {}});
    flush();
    has_sent_ = false;
  }
}

void PeerLink::close() {
  delegate_ = nullptr;
  close_socket();
}

void PeerLink::close_and_notify(CloseReason reason) {
  if (state_ == State::kClosed) {
    return;
  }
  const auto self = shared_from_this();
  close_socket();
  if (LinkDelegate* const delegate = std::exchange(delegate_, nullptr); delegate != nullptr) {
    delegate->on_closed(*this, reason);
  }
}

void PeerLink::close_socket() {
  state_ = State::kClosed;
  options_.loop.cancel(std::exchange(deadline_, env::TimerId::kNone));
  if (ticket_ != nullptr) {
    ticket_->release();
  }
  resolver_.cancel();
  error_code ignored;
  socket_.close(ignored);
  outgoing_.clear();
  queued_bytes_ = 0;
  front_sent_bytes_ = 0;
}

namespace ssl = boost::asio::ssl;

namespace {

bool is_certificate_for(X509* certificate, NodeId node) {
  const auto is_issued_for = [certificate](uint32_t number) {
    const std::string name = "node-" + std::to_string(number);
    return ::X509_check_host(certificate, name.data(), name.size(),
                             X509_CHECK_FLAG_ALWAYS_CHECK_SUBJECT | X509_CHECK_FLAG_NO_WILDCARDS,
                             nullptr) == 1;
  };
  // A machine may run several server processes, with node numbers such as 7, 1007 and 2007. They
  // all use the certificate of node 7.
  return is_issued_for(node.value()) || is_issued_for(node.value() % limits::kProcessNodeIdStride);
}

}  // namespace

Result<std::shared_ptr<ssl::context>> make_tls_context(const TlsFiles& files) {
  const auto context = std::make_shared<ssl::context>(ssl::context::tls);
  SSL_CTX_set_min_proto_version(context->native_handle(), TLS1_3_VERSION);
  RETURN_IF_ERROR(login::allow_only_cheap_key_exchanges(context->native_handle()));
  // Links are long-lived, so session resumption saves nothing, and it would skip the certificate
  // check.
  SSL_CTX_set_session_cache_mode(context->native_handle(), SSL_SESS_CACHE_OFF);
  SSL_CTX_set_num_tickets(context->native_handle(), 0);
  boost::system::error_code error;
  const auto make_error = [&error](const std::string& file_kind, const std::string& file) {
    return Status(Code::kInvalidArgument, file_kind + " " + file + ": " + error.message());
  };
  context->set_verify_mode(ssl::verify_peer | ssl::verify_fail_if_no_peer_cert, error);
  if (!error) {
    context->load_verify_file(files.ca_file, error);
  }
  if (error) {
    return make_error("certificate authority", files.ca_file);
  }
  context->use_certificate_chain_file(files.certificate, error);
  if (error) {
    return make_error("certificate", files.certificate);
  }
  context->use_private_key_file(files.key, ssl::context::pem, error);
  if (error) {
    return make_error("private key", files.key);
  }
  return context;
}

bool is_peer_certificate_for(SSL* connection, NodeId node) {
  X509* const certificate = ::SSL_get0_peer_certificate(connection);
  return certificate != nullptr && is_certificate_for(certificate, node);
}

Status check_own_certificate(ssl::context& context, NodeId node) {
  SSL_CTX* const native = context.native_handle();
  X509* const certificate = ::SSL_CTX_get0_certificate(native);
  if (!is_certificate_for(certificate, node)) {
    return Status(Code::kInvalidArgument, str_format("it does not name node-{}", node));
  }
  STACK_OF(X509)* chain = nullptr;
  (void)::SSL_CTX_ctrl(native, SSL_CTRL_GET_CHAIN_CERTS, 0, &chain);
  for (const int purpose : {X509_PURPOSE_SSL_SERVER, X509_PURPOSE_SSL_CLIENT}) {
    const std::unique_ptr<X509_STORE_CTX, decltype(&::X509_STORE_CTX_free)> check(
        ::X509_STORE_CTX_new(), ::X509_STORE_CTX_free);
    if (::X509_STORE_CTX_init(check.get(), ::SSL_CTX_get_cert_store(native), certificate, chain) !=
            1 ||
        ::X509_STORE_CTX_set_purpose(check.get(), purpose) != 1 ||
        ::X509_verify_cert(check.get()) != 1) {
      return Status(Code::kInvalidArgument,
                    std::string("it does not verify against the authority: ") +
                        ::X509_verify_cert_error_string(::X509_STORE_CTX_get_error(check.get())));
    }
  }
  return Status::success();
}

}  // namespace quorate::os
