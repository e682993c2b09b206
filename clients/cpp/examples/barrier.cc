// SPDX-License-Identifier: Apache-2.0
// Waits at a barrier until all parties have arrived, and prints this party's number. Without an
// address, it starts its own node and is the only party.
//   barrier DIRECTORY [RESP-HOST:PORT NAME PARTIES]
#include <quorate/client.h>
#include <quorate/locks.h>

#include "clients/cpp/examples/example.h"

using quorate::Client;

int main(int count, char** arguments) {
  std::unique_ptr<quorate::Database> embedded_node;
  std::string address = count > 4 ? arguments[2] : "";
  const std::string name = count > 4 ? arguments[3] : example::unique_name("start");
  const uint32_t parties =
      count > 4 ? static_cast<uint32_t>(std::strtoul(arguments[4], nullptr, 10)) : 1;
  if (address.empty()) {
    embedded_node = example::value_or_exit(
        quorate::Database::open({.directory = count > 1 ? arguments[1] : "example-data",
                                 .settings = {{"resp.listen", "127.0.0.1:0"}}}),
        "open");
    example::check(embedded_node->wait_ready(30s).ok(), "the node becomes ready");
    address = "127.0.0.1:" + std::to_string(embedded_node->resp_port());
  }
  const auto client = example::value_or_exit(Client::connect({.nodes = {address}}), "connect");
  quorate::Barrier barrier(*client, name, parties);
  std::cout << example::value_or_exit(barrier.wait(60s), "barrier") << "\n";
  return 0;
}
