// SPDX-License-Identifier: Apache-2.0
// A client of a remote cluster: sequential calls, pipelined calls, and a coroutine. If HOST:PORT is
// omitted, this program starts its own node.
//   remote DIRECTORY [HOST:PORT]
#include <quorate/client.h>
#include <quorate/database.h>

#include "clients/cpp/examples/example.h"

using quorate::Client;
using quorate::Pending;
using quorate::Task;

namespace {

// Moves one unit from one counter to another, with two calls that block no thread.
Task<int64_t> move_one(Client& client, std::string from, std::string to) {
  const auto from_count = co_await client.increment(from, -1);
  const auto to_count = co_await client.increment(to, 1);
  co_return from_count.ok() && to_count.ok() ? *to_count : -1;
}

}  // namespace

int main(int count, char** arguments) {
  std::unique_ptr<quorate::Database> embedded_node;
  std::string address = count > 2 ? arguments[2] : "";
  if (address.empty()) {
    embedded_node = example::value_or_exit(
        quorate::Database::open({.directory = count > 1 ? arguments[1] : "example-data",
                                 .settings = {{"resp.listen", "127.0.0.1:0"}}}),
        "open");
    example::check(embedded_node->wait_ready(30s).ok(), "the node becomes ready");
    address = "127.0.0.1:" + std::to_string(embedded_node->resp_port());
  }
  const auto client = example::value_or_exit(Client::connect({.nodes = {address}}), "connect");

  const std::string key = example::unique_name("greeting");
  example::value_or_exit(client->put(key, "hello", {.ttl = 60s}).wait(), "put");
  const auto entry = example::value_or_exit(client->get(key).wait(), "get");
  example::check(entry.value == "hello", "get returns the value that was written");
  const auto second = client->put(key, "other", {.if_absent = true}).wait();
  example::check(second.status().code() == quorate::Code::kAlreadyExists,
                 "the condition is checked");

  // Start all calls before waiting for any, so that they share packets and rounds of consensus.
  std::vector<Pending<int64_t>> visits;
  const std::string page = example::unique_name("visits");
  for (int i = 0; i < 1000; ++i) {
    visits.push_back(client->increment(page));
  }
  for (Pending<int64_t>& visit : visits) {
    example::value_or_exit(visit.wait(), "increment");
  }
  const int64_t moved =
      example::value_or_exit(move_one(*client, page, page + "-moved").wait(), "move");
  example::check(moved == 1, "one visit was moved");
  example::check(example::value_or_exit(client->get(page).wait(), "get").value == "999",
                 "each increment was applied once");
  std::cout << "remote: ok\n";
  return 0;
}
