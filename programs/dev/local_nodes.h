// SPDX-License-Identifier: Apache-2.0
// LocalNodes: the ports, directories and command lines of a cluster on this machine, as
// `quorate dev` and `quorate tour` run it. Nodes count from 1.
#pragma once

#include <string>
#include <vector>

#include "programs/system/subprocess.h"

namespace quorate::server {

struct LocalNodes {
  int count = 3;
  int port_offset = 0;
  std::string directory = {};

  [[nodiscard]] int redis_port(int node) const { return 7000 + port_offset + node; }
  [[nodiscard]] int http_port(int node) const { return 8000 + port_offset + node; }
  [[nodiscard]] int raft_port(int node) const { return 9000 + port_offset + node; }
  [[nodiscard]] std::string data_directory(int node) const;
  // Returns the flags of `quorate server` for the node.
  [[nodiscard]] std::vector<std::string> server_flags(int node) const;
};

// Returns "127.0.0.1:PORT".
[[nodiscard]] std::string loopback_address(int port);
// Returns the program that runs this binary as `quorate server FLAGS`.
[[nodiscard]] system::Program server_program(const std::vector<std::string>& flags);

}  // namespace quorate::server
