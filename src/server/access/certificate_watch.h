// SPDX-License-Identifier: Apache-2.0
// CertificateWatch: detects that the certificate, its key or the CA certificate has changed on
// disk.
//
// It polls stat() instead of using inotify, because stat() follows symbolic links. Kubernetes and
// certbot renew a certificate by replacing a link, and never write the file that was loaded.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/time.h"

namespace quorate::server {

class CertificateWatch {
 public:
  // Construct the watch before loading the files, or a change between the two steps is missed.
  explicit CertificateWatch(std::vector<std::string> paths);

  // Returns true if the files should be loaded now. Should be called about once a second.
  [[nodiscard]] bool poll(Instant now);
  // Schedules another attempt to load the files. It may succeed even though they have not changed,
  // for example if the certificate was not valid yet.
  void retry_later(Instant now);

 private:
  [[nodiscard]] std::string fingerprint() const;

  const std::vector<std::string> paths_;
  std::string loaded_fingerprint_;    // the fingerprint at the last attempt to load the files
  std::string previous_fingerprint_;  // the fingerprint at the last poll
  std::optional<Instant> retry_at_;
};

}  // namespace quorate::server
