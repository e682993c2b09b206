// SPDX-License-Identifier: Apache-2.0
#include "programs/dev/local_nodes.h"

#include "base/format.h"

namespace quorate::server {

std::string LocalNodes::data_directory(int node) const {
  return str_format("{}/node{}", directory, node);
}

std::vector<std::string> LocalNodes::server_flags(int node) const {
  std::string members;
  for (int member = 1; member <= count; ++member) {
    members += str_format("{}{}={},http={}", member == 1 ? "" : ",", member,
                          loopback_address(raft_port(member)), loopback_address(http_port(member)));
  }
  return {"--node",          std::to_string(node),
          "--data",          data_directory(node),
          "--http-listen",   loopback_address(http_port(node)),
          "--resp-listen",   loopback_address(redis_port(node)),
          "--raft-listen",   loopback_address(raft_port(node)),
          "--cluster-nodes", members};
}

std::string loopback_address(int port) { return str_format("127.0.0.1:{}", port); }

system::Program server_program(const std::vector<std::string>& flags) {
  system::Program program = {.argv = {"quorate", "server"}, .path = "/proc/self/exe"};
  program.argv.append_range(flags);
  return program;
}

}  // namespace quorate::server
