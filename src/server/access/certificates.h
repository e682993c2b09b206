// SPDX-License-Identifier: Apache-2.0
// Certificates: the cluster's own certificate authority and the certificates that it signs, as PEM
// files:
//
//   ca.pem, ca.key             the authority; the key need not be on any node
//   node-N.pem, node-N.key     a node, as TLS server and client; valid for "node-N" and its hosts
//   client-NAME.pem, .key      a client
//
// Keys use the curve P-256 and are readable only by their owner. Existing files are never
// overwritten.
#pragma once

#include <sys/types.h>

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"

namespace quorate::server {

inline constexpr int kCaValidityDays = 3650;
inline constexpr int kCertificateDays = 825;

// Creates and syncs a file. Fails if it exists.
[[nodiscard]] Status write_new_file(const std::string& path, std::string_view content, mode_t mode);
// Checks that `host` can appear in a certificate. It must be an IP address, or a DNS name that may
// begin with "*.".
[[nodiscard]] Status check_host(const std::string& host);

// Creates `directory` and the certificate authority in it, unless they exist.
[[nodiscard]] Status ensure_authority(const std::string& directory);

struct CertificateSpec {
  std::string file;                // without the extension: "node-1"
  std::string name;                // the common name, also one of the hosts
  std::vector<std::string> hosts;  // DNS names and addresses
  bool is_server = false;          // if false, valid only as a client
};
[[nodiscard]] Status make_certificate(const std::string& directory, const CertificateSpec& request);

// Returns a summary such as "node-1  localhost 127.0.0.1  until 2028-03-01".
[[nodiscard]] Result<std::string> describe_certificate(const std::string& file);
// True if the certificate in `file` is valid for the host name or IP address `host`.
[[nodiscard]] Result<bool> is_valid_for(const std::string& file, const std::string& host);
[[nodiscard]] Result<Stamp> certificate_expiry(const std::string& file);
// The days until the certificate expires; negative if it has expired.
[[nodiscard]] Result<int64_t> days_left(const std::string& file);

}  // namespace quorate::server
