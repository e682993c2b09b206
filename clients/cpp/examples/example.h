// SPDX-License-Identifier: Apache-2.0
// Shared parts of the examples: three replicas in one process, and error handling.
#pragma once

#include <quorate/database.h>

#include <chrono>
#include <cstdlib>
#include <iostream>
#include <memory>
#include <string>
#include <vector>

using namespace std::chrono_literals;

namespace example {

using Cluster = std::vector<std::unique_ptr<quorate::Database>>;

// Returns the value of `result`. On an error, prints `what` and the error, and exits.
template <class T>
T value_or_exit(quorate::Result<T> result, const char* what) {
  if (!result.ok()) {
    std::cerr << what << ": " << result.status().to_string() << "\n";
    std::exit(1);
  }
  return std::move(*result);
}

inline void check(bool condition, const char* what) {
  if (!condition) {
    std::cerr << "check failed: " << what << "\n";
    std::exit(1);
  }
}

// Appends the current time to the name, so that it does not collide with data that an earlier run
// left in the directory.
inline std::string unique_name(const std::string& name) {
  return name + "-" + std::to_string(std::chrono::system_clock::now().time_since_epoch().count());
}

inline Cluster open_cluster(int count, char** arguments) {
  const std::string directory = count > 1 ? arguments[1] : "example-data";
  Cluster cluster =
      value_or_exit(quorate::Database::open_cluster({.directory = directory}, 3), "open");
  for (const auto& node : cluster) {
    const quorate::Status ready = node->wait_ready(30s);
    check(ready.ok(), "every node becomes ready");
  }
  return cluster;
}

}  // namespace example
