// SPDX-License-Identifier: Apache-2.0
// StartupFiles: validates what a server needs at startup besides its configuration: the TLS files,
// the root token and the data directory.
#pragma once

#include <optional>
#include <string>

#include "base/ids.h"
#include "base/status.h"

namespace quorate::server {

// Reads the root token, a local secret with all rights. Returns an empty string if `path` is empty.
// Fails if other users can read the file, or if the token is too short.
[[nodiscard]] Result<std::string> read_root_token(const std::string& path);

struct StartupFiles {
  std::string data_directory;       // the directory
  std::string ca_certificate = {};  // PEM files, all three or none
  std::string certificate = {};
  std::string key = {};
  // The path of the root token file. It is nullopt if access control is off, and an empty string if
  // access control is on but no file is configured.
  std::optional<std::string> root_token_file = {};
  NodeId node = NodeId(1);  // the certificate must name this node
};

// Checks that the certificate and key are acceptable to other nodes, that the root token file is
// readable only by its owner, and that the data directory is writable. Reports all problems, one
// per line, and changes nothing.
[[nodiscard]] Status check_files(const StartupFiles& files);
// Checks that other nodes would accept this node's TLS certificate. A starting server treats a
// failure of this check only as a warning.
[[nodiscard]] Status check_peers_accept_certificate(const StartupFiles& files);

}  // namespace quorate::server
