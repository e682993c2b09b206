// SPDX-License-Identifier: Apache-2.0
// Locks with embedded nodes: mutual exclusion, leader election, a barrier, and a late write that is
// rejected because of its old fencing token.
//   locks [DIRECTORY]
#include <quorate/locks.h>

#include <atomic>
#include <future>
#include <thread>

#include "clients/cpp/examples/example.h"

using quorate::Database;
using quorate::LockGuard;
using quorate::LockSession;

namespace {

std::unique_ptr<LockSession> session_at(Database& database) {
  return example::value_or_exit(LockSession::open(database, {.lease = 10s}), "session");
}

// Twelve threads on three nodes increment a shared number. The lock prevents lost updates.
void show_mutual_exclusion(const example::Cluster& cluster) {
  const std::string name = example::unique_name("stock");
  std::atomic<uint64_t> number = 0;  // read and written in two steps, as a file would be
  std::vector<std::thread> workers;
  for (size_t n = 0; n < 12; ++n) {
    workers.emplace_back([&, n] {
      const auto session = session_at(*cluster[n % cluster.size()]);
      uint64_t last_token = 0;
      for (int round = 0; round < 5; ++round) {
        const LockGuard held = example::value_or_exit(session->acquire(name), "acquire");
        example::check(held.token() > last_token, "fencing tokens increase");
        last_token = held.token();
        const uint64_t value = number;
        std::this_thread::yield();
        number = value + 1;
      }
    });
  }
  for (std::thread& worker : workers) {
    worker.join();
  }
  example::check(number == 60, "no addition was lost");
  std::cout << "locks: " << number << " additions under a lock\n";
}

void show_leader_election(const example::Cluster& cluster) {
  const std::string name = example::unique_name("leader");
  const auto first = session_at(*cluster[0]);
  quorate::Election first_candidate(*first, name);
  const uint64_t term = example::value_or_exit(first_candidate.campaign(), "campaign");
  std::promise<void> leader_observed;
  std::thread successor([&] {
    const auto second = session_at(*cluster[1]);
    quorate::Election second_candidate(*second, name);
    example::check(second_candidate.leader()->owner == first->owner(),
                   "another session sees the leader");
    leader_observed.set_value();
    example::check(example::value_or_exit(second_candidate.campaign(), "campaign") > term,
                   "the term increases");
    example::check(second_candidate.is_leader(), "the successor leads");
  });
  leader_observed.get_future().wait();
  std::this_thread::sleep_for(std::chrono::milliseconds(50));  // let the successor queue up
  first_candidate.resign();
  successor.join();
}

void show_barrier(const example::Cluster& cluster) {
  const std::string name = example::unique_name("barrier");
  std::atomic<int> arrived = 0;
  std::vector<std::thread> parties;
  for (const auto& node : cluster) {
    parties.emplace_back([&arrived, &node, &name] {
      quorate::Barrier barrier(*node, name, 3);
      ++arrived;
      example::value_or_exit(barrier.wait(30s), "barrier");
      example::check(arrived == 3, "no party passes the barrier before all have arrived");
    });
  }
  for (std::thread& party : parties) {
    party.join();
  }
}

// The resource that a lock guards. It rejects a token that is smaller than one it has seen.
class Store {
 public:
  bool write(uint64_t token) {
    if (token < newest_token_) {
      return false;
    }
    newest_token_ = token;
    return true;
  }

 private:
  uint64_t newest_token_ = 0;
};

void show_fencing(const example::Cluster& cluster) {
  const std::string name = example::unique_name("report");
  Store store;
  uint64_t old_token = 0;
  {
    const auto session = session_at(*cluster[0]);
    const LockGuard held = example::value_or_exit(session->acquire(name), "acquire");
    old_token = held.token();
    example::check(store.write(old_token), "the holder writes");
  }
  const auto session = session_at(*cluster[2]);
  const LockGuard held = example::value_or_exit(session->acquire(name), "acquire");
  example::check(store.write(held.token()), "the next holder writes");
  example::check(!store.write(old_token), "a stale holder is rejected");
}

}  // namespace

int main(int count, char** arguments) {
  const example::Cluster cluster = example::open_cluster(count, arguments);
  show_mutual_exclusion(cluster);
  show_leader_election(cluster);
  show_barrier(cluster);
  show_fencing(cluster);
  std::cout << "locks: ok\n";
  return 0;
}
