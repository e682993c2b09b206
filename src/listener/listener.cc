// SPDX-License-Identifier: Apache-2.0
#include "listener/listener.h"

#include <netinet/tcp.h>
#include <sys/socket.h>
#include <boost/asio/ssl/context.hpp>
#include <boost/asio/steady_timer.hpp>

#include <chrono>
#include <limits>

#include "base/assert.h"
#include "base/format.h"
#include "listener/io_threads.h"
#include "listener/poller.h"
#include "listener/socket_stream.h"
#include "login/tls.h"

namespace quorate::listener {

namespace ssl = boost::asio::ssl;

Result<std::shared_ptr<TlsServerContext>> TlsServerContext::load(const TlsFiles& files) {
  std::shared_ptr<TlsServerContext> tls(new TlsServerContext(files));
  RETURN_IF_ERROR(tls->reload());
  return tls;
}

Status TlsServerContext::reload() {
  if (files_.key.empty()) {
    return Status(Code::kInvalidArgument, "a TLS certificate needs its key file");
  }
  auto context = std::make_shared<ssl::context>(ssl::context::tls_server);
  boost::system::error_code error;
  const auto file_error = [&error](const std::string& file) {
    return Status(Code::kInvalidArgument, "TLS: " + file + ": " + error.message());
  };
  context->set_options(
      ssl::context::default_workarounds | ssl::context::no_tlsv1 | ssl::context::no_tlsv1_1, error);
  RETURN_IF_ERROR(login::allow_only_cheap_key_exchanges(context->native_handle()));
  context->use_certificate_chain_file(files_.certificate, error);
  if (error) {
    return file_error(files_.certificate);
  }
  context->use_private_key_file(files_.key, ssl::context::pem, error);
  if (error) {
    return file_error(files_.key);
  }
  if (!files_.client_ca_file.empty()) {
    context->load_verify_file(files_.client_ca_file, error);
    if (error) {
      return file_error(files_.client_ca_file);
    }
    context->set_verify_mode(ssl::verify_peer | ssl::verify_fail_if_no_peer_cert, error);
    // Without this, OpenSSL fails the handshake of a client that tries to resume a session.
    constexpr unsigned char kSessionContext[] = "quorate";
    ::SSL_CTX_set_session_id_context(context->native_handle(), kSessionContext,
                                     sizeof(kSessionContext));
  }
  context_ = std::move(context);
  return Status::success();
}

namespace asio = boost::asio;
using asio::ip::tcp;

namespace {

constexpr Duration kPauseAfterError = Duration::millis(50);
// The backlog for listen(). The kernel reduces it to net.core.somaxconn, so this asks for the
// maximum. When a node fails, all of its clients connect to another one at once. A client that
// finds the backlog full only tries again after one second, then three, then seven.
constexpr int kListenBacklog = std::numeric_limits<int>::max();

// Turns on TCP keepalive, to detect clients whose machine has died. A dead machine does not close
// its connections. An idle timeout would not do, because a live client may wait a whole day for a
// lock or a message.
void enable_keepalive(tcp::socket& socket) {
  constexpr struct {
    int level;
    int name;
    int value;
  } kOptions[] = {{SOL_SOCKET, SO_KEEPALIVE, 1},
                  {IPPROTO_TCP, TCP_KEEPIDLE, 15},
                  {IPPROTO_TCP, TCP_KEEPINTVL, 5},
                  {IPPROTO_TCP, TCP_KEEPCNT, 3}};
  for (const auto& option : kOptions) {
    (void)::setsockopt(socket.native_handle(), option.level, option.name, &option.value,
                       sizeof(option.value));
  }
}

Result<tcp::endpoint> endpoint_of(const ListenOptions& options) {
  const std::string text = options.address == "localhost" ? "127.0.0.1" : options.address;
  IoError error;
  const asio::ip::address address = asio::ip::make_address(text, error);
  if (error) {
    return Status(Code::kInvalidArgument,
                  str_format("cannot listen on '{}': it must be an IP address", options.address));
  }
  return tcp::endpoint(address, options.port);
}

Status bind(tcp::acceptor& acceptor, const tcp::endpoint& endpoint, bool reuse_port) {
  IoError error;
  acceptor.open(endpoint.protocol(), error);
  if (!error) {
    acceptor.set_option(tcp::acceptor::reuse_address(true), error);
  }
  if (!error && reuse_port) {
    const int enable = 1;  // if setting it fails, the second process reports that when it binds
    ::setsockopt(acceptor.native_handle(), SOL_SOCKET, SO_REUSEPORT, &enable, sizeof(enable));
  }
  if (!error) {
    acceptor.bind(endpoint, error);
  }
  if (!error) {
    acceptor.listen(kListenBacklog, error);
  }
  if (error) {
    return Status(Code::kUnavailable,
                  str_format("cannot listen on {}:{}: {}", endpoint.address().to_string(),
                             endpoint.port(), error.message()));
  }
  return Status::success();
}

}  // namespace

// Shared with the pending accept, whose callback may run after the Listener was destroyed.
struct Listener::State : std::enable_shared_from_this<State> {
  State(asio::io_context& loop, AcceptCallback on_accepted)
      : acceptor(loop), timer(loop), accept_callback(std::move(on_accepted)) {}

  void accept() {
    acceptor.async_accept([self = shared_from_this()](const IoError& error, tcp::socket socket) {
      self->on_accept(error, std::move(socket));
    });
  }

  void on_accept(const IoError& error, tcp::socket socket) {
    if (!acceptor.is_open()) {
      return;
    }
    if (error) {
      accept_after(kPauseAfterError);
    } else if (tls && login_budget != nullptr) {
      accept_after(login_budget->meter_accepts([&] { accept_batch(std::move(socket)); }));
    } else {
      accept_batch(std::move(socket));
      accept_after(Duration());
    }
  }

  // A busy loop runs on_accept() only every few milliseconds. With one connection each time, a
  // health check would wait for seconds behind a burst of new connections.
  void accept_batch(tcp::socket first) {
    constexpr int kAcceptBatchMax = 32;
    start_stream(std::move(first));
    IoError failure;
    acceptor.non_blocking(true, failure);
    for (int count = 1; count < kAcceptBatchMax && !failure; ++count) {
      if (tcp::socket next = acceptor.accept(failure); !failure) {
        start_stream(std::move(next));
      }
    }
  }

  void start_stream(tcp::socket socket) {
    IoError ignored;
    socket.set_option(tcp::no_delay(true), ignored);
    enable_keepalive(socket);
    auto stream =
        std::make_unique<SocketStream>(poller, std::move(socket), tls ? tls->context() : nullptr);
    if (io_threads == nullptr) {
      accept_callback(std::move(stream));
    } else {
      accept_callback(io_threads->wrap(std::move(stream)));
    }
  }

  void accept_after(Duration pause) {
    if (!acceptor.is_open()) {
      return;  // the callback has stopped us
    }
    if (pause == Duration()) {
      return accept();
    }
    timer.expires_after(std::chrono::nanoseconds(pause.nanos()));
    timer.async_wait([self = shared_from_this()](const IoError&) {
      if (self->acceptor.is_open()) {
        self->accept();
      }
    });
  }

  tcp::acceptor acceptor;
  asio::steady_timer timer;
  std::shared_ptr<const TlsServerContext> tls;  // null: plaintext
  std::shared_ptr<Poller> poller;
  login::Budget* login_budget = nullptr;
  IoThreads* io_threads = nullptr;
  AcceptCallback accept_callback;
  uint16_t port = 0;
};

Status check_port_free(const ListenOptions& options) {
  const Result<tcp::endpoint> endpoint = endpoint_of(options);
  RETURN_IF_ERROR(endpoint);
  asio::io_context loop;
  tcp::acceptor acceptor(loop);
  return bind(acceptor, *endpoint, false);
}

Result<std::unique_ptr<Listener>> Listener::open(asio::io_context& loop,
                                                 const ListenOptions& options,
                                                 AcceptCallback accept_callback) {
  const Result<tcp::endpoint> endpoint = endpoint_of(options);
  RETURN_IF_ERROR(endpoint);
  auto state = std::make_shared<State>(loop, std::move(accept_callback));
  state->tls = options.tls;
  state->login_budget = options.login_budget;
  state->io_threads = options.io_threads;
  Result<std::shared_ptr<Poller>> poller = Poller::open(loop);
  RETURN_IF_ERROR(poller);
  state->poller = std::move(*poller);
  RETURN_IF_ERROR(bind(state->acceptor, *endpoint, options.reuse_port));
  state->port = state->acceptor.local_endpoint().port();
  state->accept();
  return std::unique_ptr<Listener>(new Listener(std::move(state)));
}

Listener::~Listener() { stop(); }

uint16_t Listener::port() const { return state_->port; }

void Listener::stop() {
  IoError ignored;
  state_->acceptor.close(ignored);
  state_->timer.cancel();
}

void EventLoop::set_alarm(Instant now, Duration delay, UniqueFunction<void()> callback) {
  if (context_ == nullptr) {
    alarm_id_ = timer_->start(now + delay, std::move(callback));
    return;
  }
  if (alarm_ == nullptr) {
    alarm_ = std::make_shared<asio::steady_timer>(*context_);
  }
  alarm_->expires_after(std::chrono::nanoseconds(delay.nanos()));
  alarm_->async_wait([callback = std::move(callback)](const IoError& error) mutable {
    if (!error) {
      callback();
    }
  });
}

void EventLoop::cancel_alarm() {
  if (context_ == nullptr) {
    timer_->cancel(alarm_id_);
  }
  alarm_.reset();
}

Result<std::unique_ptr<Listener>> EventLoop::listen(const ListenOptions& options,
                                                    Listener::AcceptCallback accept_callback) {
  ASSERT(context_ != nullptr, "listen() requires an event loop with an Asio context");
  return Listener::open(*context_, options, std::move(accept_callback));
}

}  // namespace quorate::listener
