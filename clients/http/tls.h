// SPDX-License-Identifier: Apache-2.0
// Client-side TLS, for both HTTP and Redis connections.
#pragma once

#include <boost/asio/ip/address.hpp>
#include <boost/asio/ssl/context.hpp>
#include <memory>
#include <string>

#include "base/status.h"

namespace quorate::client {

// Creates a client's TLS context from the PEM files that `options` names. Fails if one cannot be
// read.
template <class AnyOptions>
[[nodiscard]] Result<std::shared_ptr<boost::asio::ssl::context>> make_tls_context(
    const AnyOptions& options) {
  namespace ssl = boost::asio::ssl;
  auto context = std::make_shared<ssl::context>(ssl::context::tls_client);
  boost::system::error_code error;
  context->set_verify_mode(ssl::verify_peer, error);
  if (options.tls_authority.empty()) {
    context->set_default_verify_paths(error);
  } else {
    context->load_verify_file(options.tls_authority, error);
  }
  if (!error && !options.tls_certificate.empty()) {
    context->use_certificate_chain_file(options.tls_certificate, error);
  }
  if (!error && !options.tls_key.empty()) {
    context->use_private_key_file(options.tls_key, ssl::context::pem, error);
  }
  if (error) {
    return Status(Code::kInvalidArgument, "TLS: " + error.message());
  }
  return context;
}

// Makes the handshake verify that the server's certificate is for `host`. A host name is also sent
// as SNI; an IP address is not, because SNI does not allow it. Returns false on failure.
[[nodiscard]] inline bool expect_host(SSL* tls, std::string host) {
  boost::system::error_code parse_error;
  (void)boost::asio::ip::make_address(host, parse_error);
  if (!parse_error) {
    return X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(tls), host.c_str()) == 1;
  }
  return SSL_ctrl(tls, SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name, host.data()) == 1 &&
         SSL_set1_host(tls, host.c_str()) == 1;
}

// Returns ": REASON" if a handshake failed to verify the certificate, for appending to an error
// message. Returns an empty string if the node's certificate was not the problem.
[[nodiscard]] inline std::string verify_failure_reason(const SSL* tls) {
  const long code = SSL_get_verify_result(tls);
  if (code == X509_V_OK) {
    return "";
  }
  return std::string(": ") + X509_verify_cert_error_string(code);
}

}  // namespace quorate::client
