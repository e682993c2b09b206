// SPDX-License-Identifier: Apache-2.0
// Waits at a barrier until all parties have arrived, and prints this party's number. Without an
// address, it starts its own node and is the only party.
//   barrier DIRECTORY [RESP-HOST:PORT NAME PARTIES]
#include <quorate/client.h>
#include <quorate/locks.h>

#include "clients/cpp/examples/example.h"

using quorate::Client;
using quorate::Duration;

int main(int count, char** arguments) {
  std::unique_ptr<quorate::Database> own;
  std::string address = count > 4 ? arguments[2] : "";
  const std::string name = count > 4 ? arguments[3] : example::fresh("start");
  const uint32_t parties =
      count > 4 ? static_cast<uint32_t>(std::strtoul(arguments[4], nullptr, 10)) : 1;
  if (address.empty()) {
    own = example::must(
        quorate::Database::open({.directory = count > 1 ? arguments[1] : "example-data",
                                 .settings = {{"resp.listen", "127.0.0.1:0"}}}),
        "open");
    example::check(own->wait_ready(Duration::seconds(30)).ok(), "the node becomes ready");
    address = "127.0.0.1:" + std::to_string(own->resp_port());
  }
  const auto client = example::must(Client::connect({.nodes = {address}}), "connect");
  quorate::Barrier barrier(*client, name, parties);
  std::cout << example::must(barrier.wait(Duration::seconds(60)), "barrier") << "\n";
  return 0;
}
