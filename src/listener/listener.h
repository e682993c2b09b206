// SPDX-License-Identifier: Apache-2.0
// Listener: a bound port that passes on each accepted connection as a Stream.
//
// It never gives up: if the process is out of descriptors, or a peer has disappeared during the
// handshake of TCP, it waits a moment and continues. The protocol limits the number of connections,
// because only the protocol can send an error that its clients understand.
#pragma once

#include <boost/asio/io_context.hpp>

#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "base/function.h"
#include "base/status.h"
#include "listener/stream.h"

namespace boost::asio::ssl {

// Tls: the certificate that a listener shows and the authority whose clients it lets in.
class context;
}  // namespace boost::asio::ssl

namespace quorate::listener {

struct TlsFiles {
  std::string certificate;       // PEM, with its chain
  std::string key;               // PEM
  std::string client_authority;  // PEM; if set, a client must show a certificate signed by it
};

// Listeners share it. TLS 1.2 and later.
class Tls {
 public:
  // Fails with what is wrong with which file.
  [[nodiscard]] static Result<std::shared_ptr<Tls>> load(const TlsFiles& files);

  // Reads the files again, for new connections. After a failure nothing has changed.
  [[nodiscard]] Status reload();
  [[nodiscard]] const std::shared_ptr<boost::asio::ssl::context>& context() const {
    return context_;
  }

 private:
  explicit Tls(TlsFiles files) : files_(std::move(files)) {}

  const TlsFiles files_;
  std::shared_ptr<boost::asio::ssl::context> context_;
};

}  // namespace quorate::listener

namespace quorate::listener {

struct ListenOptions {
  std::string address = "127.0.0.1";  // numeric, or "localhost"
  uint16_t port = 0;                  // 0: any free one
  std::shared_ptr<const Tls> tls;     // null: in the clear
  bool is_shared = false;             // with other processes; the kernel spreads the connections
};

// Fails if something listens at that address, even if it would share it.
[[nodiscard]] Status check_free(const ListenOptions& options);

class Listener {
 public:
  using Accepted = UniqueFunction<void(std::unique_ptr<Stream>)>;

  // Binds at once, so that a taken port is an error here and now. `loop` must outlive it.
  [[nodiscard]] static Result<std::unique_ptr<Listener>> open(boost::asio::io_context& loop,
                                                              const ListenOptions& options,
                                                              Accepted accepted);
  ~Listener();
  Listener(const Listener&) = delete;
  Listener& operator=(const Listener&) = delete;

  [[nodiscard]] uint16_t port() const;
  // No connection is handed over after this.
  void stop();

 private:
  struct State;
  explicit Listener(std::shared_ptr<State> state) : state_(std::move(state)) {}

  std::shared_ptr<State> state_;
};

}  // namespace quorate::listener
