// SPDX-License-Identifier: Apache-2.0
#include "programs/dev/local_nodes.h"

namespace quorate::server {

std::string LocalNodes::data_directory(int node) const {
  return directory + "/node" + std::to_string(node);
}

std::vector<std::string> LocalNodes::server_flags(int node) const {
  std::string members;
  for (int member = 1; member <= count; ++member) {
    members += (member == 1 ? "" : ",") + std::to_string(member) + "=" +
               loopback_address(raft_port(member)) + ",http=" + loopback_address(http_port(member));
  }
  return {"--node",          std::to_string(node),
          "--data",          data_directory(node),
          "--http-listen",   loopback_address(http_port(node)),
          "--resp-listen",   loopback_address(redis_port(node)),
          "--raft-listen",   loopback_address(raft_port(node)),
          "--cluster-nodes", members};
}

std::string loopback_address(int port) { return "127.0.0.1:" + std::to_string(port); }

system::Program server_program(const std::vector<std::string>& flags) {
  system::Program program = {.argv = {"quorate", "server"}, .path = "/proc/self/exe"};
  program.argv.insert(program.argv.end(), flags.begin(), flags.end());
  return program;
}

}  // namespace quorate::server
