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
using quorate::Duration;
using quorate::LockSession;

namespace {

std::unique_ptr<LockSession> session_at(const std::string& address) {
  return example::must(LockSession::connect({.nodes = {address}}, {.lease = Duration::seconds(10)}),
                       "session");
}

// Each worker passes its fencing token with the write, so the cluster rejects a former lock
// holder's write once a newer holder has written.
void take_turns(const std::string& address, Client& client) {
  const std::string name = example::fresh("report");
  std::vector<std::thread> workers;
  for (int n = 0; n < 4; ++n) {
    workers.emplace_back([&] {
      const auto session = session_at(address);
      for (int turn = 0; turn < 5; ++turn) {
        const auto held = example::must(session->acquire(name), "acquire");
        const quorate::Fence fence = held.fence();
        example::must(client.increment(name + "/turns", 1, &fence).wait(), "write");
      }
    });
  }
  for (std::thread& worker : workers) {
    worker.join();
  }
  const auto turns = example::must(client.get(name + "/turns").wait(), "get");
  example::check(turns == "20", "all 20 turns under the lock were counted");
}

void at_most_two(const std::string& address) {
  const std::string name = example::fresh("slots");
  std::atomic<int> inside = 0;
  std::vector<std::thread> workers;
  for (int n = 0; n < 4; ++n) {
    workers.emplace_back([&] {
      const auto session = session_at(address);
      const auto slot = example::must(quorate::Semaphore(*session, name, 2).acquire(), "slot");
      example::check(++inside <= 2, "the semaphore has at most two holders");
      --inside;
    });
  }
  for (std::thread& worker : workers) {
    worker.join();
  }
}

void one_leads(const std::string& address) {
  const std::string name = example::fresh("scheduler");
  const auto first = session_at(address);
  const auto second = session_at(address);
  quorate::Election one(*first, name);
  quorate::Election two(*second, name);
  const uint64_t term = example::must(one.campaign(), "campaign");
  example::check(two.leader()->first == first->owner(), "another session sees the leader");
  one.resign();
  example::check(example::must(two.campaign(), "campaign") > term, "the term increases");
}

}  // namespace

int main(int count, char** arguments) {
  std::unique_ptr<quorate::Database> own;
  std::string address = count > 2 ? arguments[2] : "";
  if (address.empty()) {
    own = example::must(
        quorate::Database::open({.directory = count > 1 ? arguments[1] : "example-data",
                                 .settings = {{"resp.listen", "127.0.0.1:0"}}}),
        "open");
    example::check(own->wait_ready(Duration::seconds(30)).ok(), "the node becomes ready");
    address = "127.0.0.1:" + std::to_string(own->resp_port());
  }
  const auto client = example::must(Client::connect({.nodes = {address}}), "connect");
  take_turns(address, *client);
  at_most_two(address);
  one_leads(address);
  std::cout << "remote locks: ok\n";
  return 0;
}
