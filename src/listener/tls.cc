// SPDX-License-Identifier: Apache-2.0
#include "listener/tls.h"

#include <boost/asio/ssl/context.hpp>

namespace quorate::listener {

namespace ssl = boost::asio::ssl;

Result<std::shared_ptr<Tls>> Tls::load(const TlsFiles& files) {
  std::shared_ptr<Tls> tls(new Tls(files));
  RETURN_IF_ERROR(tls->reload());
  return tls;
}

Status Tls::reload() {
  if (files_.key.empty()) {
    return Status(Code::kInvalidArgument, "a TLS certificate needs its key file");
  }
  auto context = std::make_shared<ssl::context>(ssl::context::tls_server);
  boost::system::error_code error;
  const auto wrong = [&error](const std::string& file) {
    return Status(Code::kInvalidArgument, "TLS: " + file + ": " + error.message());
  };
  context->set_options(
      ssl::context::default_workarounds | ssl::context::no_tlsv1 | ssl::context::no_tlsv1_1, error);
  context->use_certificate_chain_file(files_.certificate, error);
  if (error) {
    return wrong(files_.certificate);
  }
  context->use_private_key_file(files_.key, ssl::context::pem, error);
  if (error) {
    return wrong(files_.key);
  }
  if (!files_.client_authority.empty()) {
    context->load_verify_file(files_.client_authority, error);
    if (error) {
      return wrong(files_.client_authority);
    }
    context->set_verify_mode(ssl::verify_peer | ssl::verify_fail_if_no_peer_cert, error);
  }
  context_ = std::move(context);
  return Status::success();
}

}  // namespace quorate::listener
