// SPDX-License-Identifier: Apache-2.0
#include "os/tls.h"

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <string>

#include "base/limits.h"

namespace quorate::os {

namespace ssl = boost::asio::ssl;

namespace {

bool names_node(X509* certificate, NodeId node) {
  const auto names = [certificate](uint32_t number) {
    const std::string name = "node-" + std::to_string(number);
    return ::X509_check_host(certificate, name.data(), name.size(),
                             X509_CHECK_FLAG_ALWAYS_CHECK_SUBJECT | X509_CHECK_FLAG_NO_WILDCARDS,
                             nullptr) == 1;
  };
  // All processes of a machine have the certificate of the first.
  return names(node.value()) ||
         (node.value() / limits::kProcessNumberStep < limits::kProcessesMax &&
          names(node.value() % limits::kProcessNumberStep));
}

}  // namespace

Result<std::shared_ptr<ssl::context>> make_tls(const TlsFiles& files) {
  const auto context = std::make_shared<ssl::context>(ssl::context::tls);
  SSL_CTX_set_min_proto_version(context->native_handle(), TLS1_3_VERSION);
  // Links last long: resuming a session saves nothing and would skip the check of the certificate.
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
