// SPDX-License-Identifier: Apache-2.0
// A rate limit that several servers share. Each server checks it before serving a request, and
// together they never exceed it.
//   rate_limits [DIRECTORY]
#include <atomic>
#include <thread>

#include "clients/cpp/examples/example.h"

using quorate::Database;
using quorate::Duration;

int main(int count, char** arguments) {
  const example::Cluster cluster = example::open_cluster(count, arguments);
  // A burst of twenty requests, then one per hour.
  const quorate::RateLimit limit = {.burst = 20, .tokens = 1, .period = 3600s};

  const std::string user = example::unique_name("user:7");
  std::atomic<int> served = 0;
  std::atomic<int> refused = 0;
  std::vector<std::thread> servers;
  for (size_t n = 0; n < 12; ++n) {
    servers.emplace_back([&, n] {
      Database& database = *cluster[n % cluster.size()];
      for (int request = 0; request < 10; ++request) {
        const quorate::RateLimitResult result =
            example::value_or_exit(database.rate_limit(user, limit), "rate limit");
        ++(result.allowed ? served : refused);
        example::check(result.allowed || result.retry_after > Duration(),
                       "a rejected call returns the time to retry");
      }
    });
  }
  for (std::thread& server : servers) {
    server.join();
  }
  std::cout << "rate limits: " << served << " served, " << refused << " refused\n";
  example::check(served == 20 && refused == 100, "exactly the burst size is allowed");

  const int64_t hits =
      example::value_or_exit(cluster[0]->increment(user + ":hits", served), "count");
  example::check(hits == 20, "counted");
  std::cout << "rate limits: ok\n";
  return 0;
}
