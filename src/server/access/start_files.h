// SPDX-License-Identifier: Apache-2.0
// StartFiles: what a start of a server reads and writes besides its configuration, looked at
// beforehand.
#pragma once

#include <optional>
#include <string>

#include "base/ids.h"
#include "base/status.h"

namespace quorate::server {

// The root token: a secret of the machine's own, in a file that only its owner may read.

// Empty if no file is named. Refuses a file that others may read, and a token that is too short.
[[nodiscard]] Result<std::string> read_root_token(const std::string& path);

struct StartFiles {
  std::string data;            // the directory
  std::string authority = {};  // PEM files, all three or none
  std::string certificate = {};
  std::string key = {};
  std::optional<std::string> root_token = {};  // if access is controlled; may be empty
  NodeId node = NodeId(1);                     // that the certificate must name
};

// A certificate that other nodes accept, with its key; a root token that only its owner may read; a
// directory that can be written. All problems at once, one per line. Changes nothing.
[[nodiscard]] Status check_files(const StartFiles& files);
// Checks only that other nodes accept the certificate. A node starts without that, and warns.
[[nodiscard]] Status check_acceptance(const StartFiles& files);

}  // namespace quorate::server
