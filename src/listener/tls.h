// SPDX-License-Identifier: Apache-2.0
// Tls: the certificate that a listener shows and the authority whose clients it lets in.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "base/status.h"

namespace boost::asio::ssl {
class context;
}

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
