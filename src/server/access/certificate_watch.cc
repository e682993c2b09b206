// SPDX-License-Identifier: Apache-2.0
#include "server/access/certificate_watch.h"

#include <sys/stat.h>

#include <utility>

#include "base/format.h"

namespace quorate::server {
namespace {

// The interval between attempts to load a certificate that has failed to load. It is long because
// each failure logs a warning.
constexpr Duration kCertificateRetryInterval = Duration::seconds(60);

}  // namespace

CertificateWatch::CertificateWatch(std::vector<std::string> paths)
    : paths_(std::move(paths)),
      loaded_fingerprint_(fingerprint()),
      previous_fingerprint_(loaded_fingerprint_) {}

bool CertificateWatch::poll(Instant now) {
  // Wait until the files have stayed unchanged for two polls. A certificate and its key are
  // replaced one after the other, and loading them in between would log a warning that they do not
  // match.
  const std::string current = fingerprint();
  if (std::exchange(previous_fingerprint_, current) != current) {
    return false;
  }
  if (current == loaded_fingerprint_ && (!retry_at_.has_value() || now < *retry_at_)) {
    return false;
  }
  loaded_fingerprint_ = current;
  retry_at_.reset();
  return true;
}

void CertificateWatch::retry_later(Instant now) { retry_at_ = now + kCertificateRetryInterval; }

// Returns a summary of the files' metadata, which differs after any change. It uses ctime, because
// a copy can preserve mtime. ctime also reveals a chown or chmod that makes a file readable.
std::string CertificateWatch::fingerprint() const {
  std::string text;
  for (const std::string& path : paths_) {
    struct stat file{};
    if (::stat(path.c_str(), &file) == 0) {
      text += str_format("{} {} {} {}", file.st_ino, file.st_size, file.st_ctim.tv_sec,
                         file.st_ctim.tv_nsec);
    }
    text += '\n';
  }
  return text;
}

}  // namespace quorate::server
