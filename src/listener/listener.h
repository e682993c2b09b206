// SPDX-License-Identifier: Apache-2.0
// Listener: a bound port that passes on each accepted connection as a Stream.
//
// If accepting fails, for example because the process is out of descriptors, it retries after a
// short pause. The Listener does not limit the number of connections. That is left to the HTTP or
// Redis server, which can send an error that its clients understand.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>

#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "base/function.h"
#include "base/status.h"
#include "base/time.h"
#include "env/timer.h"
#include "listener/stream.h"

namespace boost::asio::ssl {
class context;
}  // namespace boost::asio::ssl

namespace quorate::listener {

struct TlsFiles {
  std::string certificate;  // PEM, with its chain
  std::string key;          // PEM
  // A PEM file with CA certificates. If set, each client must present a certificate signed by one
  // of these CAs.
  std::string client_ca_file;
};

// The TLS configuration, which listeners share. It allows TLS 1.2 and later.
class TlsServerContext {
 public:
  // Reads the files. An error message names the file and the problem.
  [[nodiscard]] static Result<std::shared_ptr<TlsServerContext>> load(const TlsFiles& files);

  // Reads the files again; only new connections use the result. After a failure, the old
  // configuration stays in use.
  [[nodiscard]] Status reload();
  [[nodiscard]] const std::shared_ptr<boost::asio::ssl::context>& context() const {
    return context_;
  }

 private:
  explicit TlsServerContext(TlsFiles files) : files_(std::move(files)) {}

  const TlsFiles files_;
  std::shared_ptr<boost::asio::ssl::context> context_;
};

}  // namespace quorate::listener

namespace quorate::listener {

class IoThreads;

struct ListenOptions {
  std::string address = "127.0.0.1";            // numeric, or "localhost"
  uint16_t port = 0;                            // 0: any free port
  std::shared_ptr<const TlsServerContext> tls;  // null: plaintext
  // Allows other processes to listen on the same port (SO_REUSEPORT). The kernel then distributes
  // the connections among them.
  bool reuse_port = false;
  // Limits the connections that have not logged in, unless it is null. It must outlive the server,
  // and be the same for all its addresses.
  login::Budget* login_budget = nullptr;
  // Serves the sockets of clients that have logged in, unless it is null. The same rules apply.
  IoThreads* io_threads = nullptr;
};

// Checks that no socket listens at the address in `options`, not even one with SO_REUSEPORT.
[[nodiscard]] Status check_port_free(const ListenOptions& options);

class Listener {
 public:
  using AcceptCallback = UniqueFunction<void(std::unique_ptr<Stream>)>;

  // Binds the port at once, and fails if it is in use. `loop` must outlive the Listener.
  [[nodiscard]] static Result<std::unique_ptr<Listener>> open(boost::asio::io_context& loop,
                                                              const ListenOptions& options,
                                                              AcceptCallback accept_callback);
  ~Listener();
  Listener(const Listener&) = delete;
  Listener& operator=(const Listener&) = delete;

  [[nodiscard]] uint16_t port() const;
  // Stops accepting. The callback is not called again.
  void stop();

 private:
  struct State;
  explicit Listener(std::shared_ptr<State> state) : state_(std::move(state)) {}

  std::shared_ptr<State> state_;
};

// The event loop on which a server runs its deferred work and its timeout checks. Normally this
// class wraps the Asio io_context that also handles the server's sockets. In the simulator it wraps
// an env::Timer. There the server has no sockets, and the simulator hands it each connection as a
// Stream.
class EventLoop {
 public:
  // The argument must outlive this object.
  EventLoop(boost::asio::io_context& context) : context_(&context) {}  // NOLINT: the usual loop
  explicit EventLoop(env::Timer& timer) : timer_(&timer) {}

  // Runs the callback soon, but not inside this call.
  template <class Callback>
  void post(Callback&& callback) {
    if (context_ != nullptr) {
      boost::asio::post(*context_, std::forward<Callback>(callback));
    } else {
      timer_->post(std::forward<Callback>(callback));
    }
  }
  // Runs the callback at `now + delay`. REQUIRES: no other alarm is pending.
  void set_alarm(Instant now, Duration delay, UniqueFunction<void()> callback);
  // Cancels the pending alarm. Its callback may still run if it was already due.
  void cancel_alarm();
  [[nodiscard]] Result<std::unique_ptr<Listener>> listen(const ListenOptions& options,
                                                         Listener::AcceptCallback accept_callback);

 private:
  boost::asio::io_context* context_ = nullptr;  // exactly one of these two is set
  env::Timer* timer_ = nullptr;
  std::shared_ptr<boost::asio::steady_timer> alarm_;
  env::TimerId alarm_id_ = env::TimerId::kNone;
};

}  // namespace quorate::listener
