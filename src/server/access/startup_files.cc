// SPDX-License-Identifier: Apache-2.0
#include "server/access/startup_files.h"

#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>

#include "base/format.h"
#include "listener/listener.h"
#include "os/link.h"
#include "server/access/certificates.h"

namespace quorate::server {
namespace {

constexpr size_t kTokenBytesMin = 32;
constexpr size_t kTokenBytesMax = 1024;

}  // namespace

Result<std::string> read_root_token(const std::string& path) {
  if (path.empty()) {
    return std::string();
  }
  const auto make_error = [&path](const std::string& what) {
    return Status(Code::kInvalidArgument, str_format("access.root_token_file: {} {}", path, what));
  };
  std::ifstream file(path);
  struct stat file_stat{};
  if (!file || ::stat(path.c_str(), &file_stat) != 0) {
    return make_error("cannot be read");
  }
  if (S_ISDIR(file_stat.st_mode)) {
    return make_error("is a directory");
  }
  if ((file_stat.st_mode & (S_IRWXG | S_IRWXO)) != 0) {
    return make_error("is accessible to other users: restrict it with chmod 600");
  }
  std::string token;
  std::getline(file, token);
  if (token.size() < kTokenBytesMin || token.size() > kTokenBytesMax) {
    return make_error("must hold a line of 32 to 1024 characters");
  }
  return token;
}

namespace {

// Checks that the data directory is writable. If it does not exist yet, checks its nearest existing
// ancestor.
Status check_directory(const std::string& data_directory) {
  std::error_code error;
  std::filesystem::path path = std::filesystem::absolute(data_directory, error);
  while (!std::filesystem::exists(path, error) && path.has_relative_path()) {
    path = path.parent_path();
  }
  const auto make_error = [&](const std::string& what) {
    return Status(Code::kInvalidArgument, str_format("data: {} {}", path.string(), what));
  };
  if (!std::filesystem::is_directory(path, error)) {
    return make_error("is not a directory");
  }
  if (::access(path.c_str(), W_OK | X_OK) != 0) {
    return make_error("cannot be written");
  }
  return Status::success();
}

}  // namespace

Status check_peers_accept_certificate(const StartupFiles& files) {
  const auto context = os::make_tls_context({files.ca_certificate, files.certificate, files.key});
  Status status;
  if (context.ok()) {
    status = os::check_own_certificate(**context, files.node);
  }
  if (!status.ok()) {
    return status.with_message(str_format("other nodes refuse the certificate {}, because {}",
                                          files.certificate, status.message()));
  }
  return status;
}

Status check_files(const StartupFiles& files) {
  std::string problems;
  const auto collect = [&problems](const Status& status, const std::string& prefix) {
    if (!status.ok()) {
      if (!problems.empty()) {
        problems += "\n";
      }
      problems += prefix + status.message();
    }
  };
  collect(check_directory(files.data_directory), "");
  if (!files.certificate.empty()) {
    const Status peer_tls =
        os::make_tls_context({files.ca_certificate, files.certificate, files.key}).status();
    collect(peer_tls, "tls: ");
    const Result<int64_t> days = days_left(files.certificate);
    collect(days.ok() && *days < 0
                ? Status(Code::kInvalidArgument,
                         files.certificate + " has expired: other nodes and clients refuse it")
                : check_peers_accept_certificate(files),
            "tls: ");
    if (peer_tls.ok()) {
      collect(listener::TlsServerContext::load({files.certificate, files.key, files.ca_certificate})
                  .status(),
              "tls: ");
    }
  }
  if (files.root_token_file.has_value()) {
    collect(read_root_token(*files.root_token_file).status(), "");
  }
  if (!problems.empty()) {
    return Status(Code::kInvalidArgument, problems);
  }
  return Status::success();
}

}  // namespace quorate::server
