// SPDX-License-Identifier: Apache-2.0
// Locks with a remote cluster: mutual exclusion, a semaphore, and leader election. If HOST:PORT is
// omitted, this program starts its own node.
//   remote_locks DIRECTORY [HOST:PORT]
#include <quorate/client.h>
#include <quorate/locks.h>

#include <atomic>
#include <thread>

#include "clients/cpp/examples/example.h"

using quorate::Client;
using quorate::LockSession;

namespace {

std::unique_ptr<LockSession> session_at(const std::string& address) {
  return example::value_or_exit(LockSession::connect({.nodes = {address}}, {.lease = 10s}),
                                "session");
}

// Each worker passes its fencing token with the write, so the cluster rejects a former lock
// holder's write once a newer holder has written.
void show_mutual_exclusion(const std::string& address, Client& client) {
  const std::string name = example::unique_name("report");
  std::vector<std::thread> workers;
  for (int n = 0; n < 4; ++n) {
    workers.emplace_back([&] {
      const auto session = session_at(address);
      for (int round = 0; round < 5; ++round) {
        const auto held = example::value_or_exit(session->acquire(name), "acquire");
        example::value_or_exit(client.increment(name + "/turns", 1, {.fence = held.fence()}).wait(),
                               "write");
      }
    });
  }
  for (std::thread& worker : workers) {
    worker.join();
  }
  const auto counter = example::value_or_exit(client.get(name + "/turns").wait(), "get");
  example::check(counter.value == "20", "all 20 turns under the lock were counted");
}

void show_semaphore(const std::string& address) {
  const std::string name = example::unique_name("slots");
  std::atomic<int> holders = 0;
  std::vector<std::thread> workers;
  for (int n = 0; n < 4; ++n) {
    workers.emplace_back([&] {
      const auto session = session_at(address);
      const auto slot =
          example::value_or_exit(quorate::Semaphore(*session, name, 2).acquire(), "slot");
      example::check(++holders <= 2, "the semaphore has at most two holders");
      --holders;
    });
  }
  for (std::thread& worker : workers) {
    worker.join();
  }
}

void show_leader_election(const std::string& address) {
  const std::string name = example::unique_name("scheduler");
  const auto first = session_at(address);
  const auto second = session_at(address);
  quorate::Election first_candidate(*first, name);
  quorate::Election second_candidate(*second, name);
  const uint64_t term = example::value_or_exit(first_candidate.campaign(), "campaign");
  example::check(second_candidate.leader()->owner == first->owner(),
                 "another session sees the leader");
  first_candidate.resign();
  example::check(example::value_or_exit(second_candidate.campaign(), "campaign") > term,
                 "the term increases");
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
  show_mutual_exclusion(address, *client);
  show_semaphore(address);
  show_leader_election(address);
  std::cout << "remote locks: ok\n";
  return 0;
}
