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

PeerLink::PeerLink(LinkOptions setup, Socket socket, bool dialled)
    : setup_(std::move(setup)),
      owner_(&setup_.owner),
      socket_(std::move(socket)),
      resolver_(setup_.loop.context()),
      dialled_(dialled) {}

// The destructor only frees memory, because the link is already closed. It may run as late as the
// destruction of the event loop's context.
PeerLink::~PeerLink() = default;

void PeerLink::dial(const std::string& host, uint16_t port, NodeId peer) {
  peer_ = peer;
  start_deadline(setup_.connect_timeout);
  // Skip the resolver for a numeric address, because resolving needs a thread and a DNS query.
  error_code not_numeric;
  const asio::ip::address address = asio::ip::make_address(host, not_numeric);
  if (!not_numeric) {
    connect({asio::ip::tcp::endpoint(address, port)});
    return;
  }
  using Found = asio::ip::tcp::resolver::results_type;
  resolver_.async_resolve(host, std::to_string(port),
                          [self = shared_from_this()](const error_code& error, const Found& found) {
                            if (error) {
                              self->end(CloseReason::kBroken);
                              return;
                            }
                            self->connect(Endpoints(found.begin(), found.end()));
                          });
}

void PeerLink::start_deadline(Duration timeout) {
  setup_.loop.cancel(deadline_);
  deadline_ = setup_.loop.start(setup_.loop.clock().now() + timeout, [weak = weak_from_this()] {
    if (const auto link = weak.lock(); link != nullptr) {
      link->end(CloseReason::kTimeout);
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
        if (error) {
          self->end(CloseReason::kBroken);
        } else if (self->state_ != State::kClosed) {
          self->start_deadline(self->setup_.hello_timeout);
          self->connected();
        }
      });
}

void PeerLink::accept(login::Budget& logins) {
  ticket_ = logins.admit(address(), [this] { end(CloseReason::kTimeout); });
  metered_.set_ticket(ticket_);
  connected();
}

void PeerLink::connected() {
  error_code ignored;
  socket_.set_option(asio::ip::tcp::no_delay(true), ignored);
  // Limit the unsent data in the kernel. Frames then wait in our own queue, where an urgent one can
  // still overtake them.
  ::setsockopt(socket_.native_handle(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kUnsentBytesMax,
               sizeof(kUnsentBytesMax));
  if (setup_.tls == nullptr) {
    begin();
  } else if (dialled_) {
    handshake();
  } else {
    metered_.await_input([self = shared_from_this()](const error_code& error) {
      if (error) {
        return self->end(CloseReason::kBroken);
      }
      self->handshake();
    });
  }
}

void PeerLink::handshake() {
  tls_.emplace(metered_, *setup_.tls);
  tls_->async_handshake(dialled_ ? asio::ssl::stream_base::client : asio::ssl::stream_base::server,
                        [self = shared_from_this()](const error_code& error) {
                          if (!error) {
                            self->begin();
                            return;
                          }
                          // Only an error from the TLS library counts as a TLS failure. If the
                          // other side merely closed the connection, nothing is known about its
                          // certificate.
                          const bool refused = error.category() == asio::error::get_ssl_category();
                          self->end(refused ? CloseReason::kTls : CloseReason::kBroken);
                        });
}

void PeerLink::begin() {
  if (state_ == State::kClosed) {
    return;
  }
  state_ = State::kGreeting;
  // The dialling node sends its identity first. The accepting node verifies it before replying.
  if (dialled_) {
    greet();
  }
  read();
}

void PeerLink::greet(const std::string& other) {
  Hello hello = setup_.hello;
  hello.other = other.substr(0, kHelloOtherBytesMax);
  queue(OutgoingFrame{{}, 0, Buffer::adopt(encode(hello))});
  flush();
}

void PeerLink::read() {
  if (state_ == State::kClosed) {
    return;
  }
  const std::span<char> space = received_.space();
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
    end(CloseReason::kBroken);
    return;
  }
  heard_ = true;
  setup_.counters.bytes_received += size;
  received_.filled(size);
  if (state_ == State::kUp || take_hello()) {
    take_frames();
  } else {
    read();
  }
}

bool PeerLink::take_hello() {
  if (!may_be_hello(received_.waiting())) {
    end(CloseReason::kRefused);
    return false;
  }
  const size_t waiting = received_.waiting().size();
  if (waiting < kHelloBytes || waiting < hello_bytes(received_.waiting())) {
    return false;
  }
  const std::optional<Hello> hello = decode_hello(received_.waiting());
  if (!hello.has_value()) {
    end(CloseReason::kRefused);
    return false;
  }
  received_.consume(hello_bytes(received_.waiting()));
  if (ticket_ != nullptr) {
    ticket_->log_in();
  }
  const std::optional<CloseReason> refusal = owner_->on_hello(*this, *hello);
  if (state_ == State::kClosed) {
    return false;  // a callback in on_hello() closed this link
  }
  if (!dialled_ && refusal != CloseReason::kDuplicateId) {
    greet();  // reply even when refusing, so that the dialling side sees the mismatch too
  }
  if (refusal.has_value()) {
    end(*refusal);
    return false;
  }
  state_ = State::kUp;
  peer_ = hello->from;
  process_ = hello->process;
  setup_.loop.cancel(std::exchange(deadline_, env::TimerId::kNone));
  owner_->on_up(*this);
  return true;
}

void PeerLink::take_frames() {
  const Instant begin = setup_.loop.clock().now();
  give_out_frames();
  setup_.loop.took_for_peers(setup_.loop.clock().now() - begin);
}

// Delivers the complete frames in the receive buffer to the link's owner, then continues reading.
void PeerLink::give_out_frames() {
  std::string_view frame;
  while (state_ == State::kUp) {
    switch (received_.next(frame)) {
      case FrameBuffer::ParseStatus::kFrame: owner_->on_frame(*this, frame); break;
      case FrameBuffer::ParseStatus::kMore: read(); return;
      case FrameBuffer::ParseStatus::kOversized: end(CloseReason::kOversized); return;
      case FrameBuffer::ParseStatus::kCorrupt: end(CloseReason::kCorrupt); return;
    }
    // If the event loop has used up its time for input, handle the remaining frames in its next
    // iteration.
    if (received_.holds_more() && setup_.loop.took_enough()) {
      asio::post(setup_.loop.context(), [self = shared_from_this()] { self->take_frames(); });
      return;
    }
  }
}

std::string PeerLink::address() const {
  error_code ignored;
  const asio::ip::tcp::endpoint end = socket_.remote_endpoint(ignored);
  const std::string host = end.address().to_string();
  return (end.address().is_v6() ? "[" + host + "]" : host) + ":" + std::to_string(end.port());
}

bool PeerLink::is_certified_as(NodeId node) {
  return !tls_.has_value() || certificate_names(tls_->native_handle(), node);
}

void PeerLink::push(std::string frame, SendPriority order) {
  ASSERT(state_ == State::kUp);
  const Buffer whole = Buffer::adopt(std::move(frame));
  if (whole.size() <= kPartBytes || order == SendPriority::kFirst) {
    queue(OutgoingFrame{frame_header(whole.view()), kFrameHeaderBytes, whole, order});
    return;
  }
  for (size_t at = 0; at < whole.size(); at += kPartBytes) {
    const Buffer part = whole.slice(at, std::min(kPartBytes, whole.size() - at));
    const FragmentKind piece =
        at + part.size() < whole.size() ? FragmentKind::kPart : FragmentKind::kLastPart;
    queue(OutgoingFrame{frame_header(part.view(), piece), kFrameHeaderBytes, part, order});
  }
}

void PeerLink::queue(OutgoingFrame outgoing) {
  has_sent_ = true;
  queued_bytes_ += outgoing.size();
  auto place = outgoing_.end();
  if (outgoing.order == SendPriority::kFirst) {
    // Insert the urgent frame before the first ordinary frame, but never before the handshake
    // message (hello) or before a frame that is partly sent.
    place = std::find_if(outgoing_.begin(), outgoing_.end(), [this](const OutgoingFrame& other) {
      const bool begun = &other == &outgoing_.front() && sent_of_first_ > 0;
      return other.order == SendPriority::kInTurn && other.header_bytes > 0 && !begun;
    });
  }
  outgoing_.insert(place, std::move(outgoing));
}

void PeerLink::flush() {
  if (tls_.has_value()) {
    flush_tls();
  } else {
    flush_plain();
  }
}

void PeerLink::flush_plain() {
  while (!outgoing_.empty() && !writing_ && state_ != State::kClosed) {
    std::array<iovec, kVectorsPerWrite> vectors;
    size_t count = 0;
    size_t skip = sent_of_first_;
    const auto add = [&](std::string_view bytes) {
      const size_t skipped = std::min(skip, bytes.size());
      skip -= skipped;
      if (bytes.size() > skipped) {
        vectors[count++] = {const_cast<char*>(bytes.data()) + skipped, bytes.size() - skipped};
      }
    };
    for (auto next = outgoing_.begin(); next != outgoing_.end() && count + 2 <= vectors.size();
         ++next) {
      add({next->header.data(), next->header_bytes});
      add(next->body.view());
    }
    msghdr message{};
    message.msg_iov = vectors.data();
    message.msg_iovlen = count;
    const ssize_t size = ::sendmsg(socket_.native_handle(), &message, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (size >= 0) {
      sent(static_cast<size_t>(size));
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
                        self->end(CloseReason::kBroken);
                        return;
                      }
                      ++self->setup_.counters.writes;
                      self->setup_.counters.bytes_sent += size;
                      self->queued_bytes_ -= size;
                      self->flush();
                    });
}

void PeerLink::sent(size_t size) {
  ++setup_.counters.writes;
  setup_.counters.bytes_sent += size;
  queued_bytes_ -= size;
  sent_of_first_ += size;
  while (!outgoing_.empty() && sent_of_first_ >= outgoing_.front().size()) {
    sent_of_first_ -= outgoing_.front().size();
    outgoing_.pop_front();
  }
}

void PeerLink::tick(int silent_ticks_max) {
  if (state_ != State::kUp) {
    return;
  }
  if (std::exchange(heard_, false)) {
    silent_ticks_ = 0;
    proven_ = true;
  } else if (++silent_ticks_ >= silent_ticks_max) {
    end(CloseReason::kSilent);
    return;
  }
  if (!std::exchange(has_sent_, false) && outgoing_.empty()) {
    queue(OutgoingFrame{frame_header({}), kFrameHeaderBytes, {}});
    flush();
    has_sent_ = false;
  }
}

void PeerLink::close() {
  owner_ = nullptr;
  shut();
}

void PeerLink::end(CloseReason reason) {
  if (state_ == State::kClosed) {
    return;
  }
  const auto self = shared_from_this();
  shut();
  if (LinkDelegate* const owner = std::exchange(owner_, nullptr); owner != nullptr) {
    owner->on_closed(*this, reason);
  }
}

void PeerLink::shut() {
  state_ = State::kClosed;
  setup_.loop.cancel(std::exchange(deadline_, env::TimerId::kNone));
  if (ticket_ != nullptr) {
    ticket_->release();
  }
  resolver_.cancel();
  error_code ignored;
  socket_.close(ignored);
  outgoing_.clear();
  queued_bytes_ = 0;
  sent_of_first_ = 0;
}

namespace ssl = boost::asio::ssl;

namespace {

bool names_node(X509* certificate, NodeId node) {
  const auto names = [certificate](uint32_t number) {
    const std::string name = "node-" + std::to_string(number);
    return ::X509_check_host(certificate, name.data(), name.size(),
                             X509_CHECK_FLAG_ALWAYS_CHECK_SUBJECT | X509_CHECK_FLAG_NO_WILDCARDS,
                             nullptr) == 1;
  };
  // A machine may run several server processes, with node numbers such as 7, 1007 and 2007. They
  // all use the certificate of node 7.
  return names(node.value()) || names(node.value() % limits::kProcessNumberStep);
}

}  // namespace

Result<std::shared_ptr<ssl::context>> make_tls(const TlsFiles& files) {
  const auto context = std::make_shared<ssl::context>(ssl::context::tls);
  SSL_CTX_set_min_proto_version(context->native_handle(), TLS1_3_VERSION);
  RETURN_IF_ERROR(login::allow_only_cheap_key_exchanges(context->native_handle()));
  // Links are long-lived, so session resumption saves nothing, and it would skip the certificate
  // check.
  SSL_CTX_set_session_cache_mode(context->native_handle(), SSL_SESS_CACHE_OFF);
  SSL_CTX_set_num_tickets(context->native_handle(), 0);
  boost::system::error_code error;
  const auto failed = [&error](const std::string& what, const std::string& file) {
    return Status(Code::kInvalidArgument, what + " " + file + ": " + error.message());
  };
  context->set_verify_mode(ssl::verify_peer | ssl::verify_fail_if_no_peer_cert, error);
  if (!error) {
    context->load_verify_file(files.authority, error);
  }
  if (error) {
    return failed("certificate authority", files.authority);
  }
  context->use_certificate_chain_file(files.certificate, error);
  if (error) {
    return failed("certificate", files.certificate);
  }
  context->use_private_key_file(files.key, ssl::context::pem, error);
  if (error) {
    return failed("private key", files.key);
  }
  return context;
}

bool certificate_names(SSL* connection, NodeId node) {
  X509* const certificate = ::SSL_get0_peer_certificate(connection);
  return certificate != nullptr && names_node(certificate, node);
}

Status check_own_certificate(ssl::context& context, NodeId node) {
  SSL_CTX* const native = context.native_handle();
  X509* const certificate = ::SSL_CTX_get0_certificate(native);
  if (!names_node(certificate, node)) {
    return Status(Code::kInvalidArgument, "it does not name node-" + std::to_string(node.value()));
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
