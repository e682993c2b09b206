// SPDX-License-Identifier: Apache-2.0
// An embedded store with three replicas in one process: writes, a key with a TTL, and a read.
//   embedded [DIRECTORY]
#include <quorate/database.h>

#include <iostream>

using namespace std::chrono_literals;

int main(int count, char** arguments) {
  const std::string directory = count > 1 ? arguments[1] : "example-data";
  auto cluster = quorate::Database::open_cluster({.directory = directory}, 3);
  if (!cluster.ok()) {
    std::cerr << cluster.status().to_string() << "\n";
    return 1;
  }
  quorate::Database& database = *cluster->front();
  if (const quorate::Status status = database.wait_ready(20s); !status.ok()) {
    std::cerr << status.to_string() << "\n";
    return 1;
  }

  const auto written = database.put("greeting", "hello");
  const auto session = database.put("session:42", "anna", {.ttl = 1800s});
  const auto many = database.put_many({{"a", "1"}, {"b", "2"}, {"c", "3"}});
  for (const quorate::Status& status : {written.status(), session.status(), many.status()}) {
    if (!status.ok()) {
      std::cerr << status.to_string() << "\n";
      return 1;
    }
  }
  // Reads are linearizable on every replica, so this other replica sees the write above.
  const auto entry = cluster->back()->get("greeting");
  std::cout << "greeting = " << (entry.ok() ? entry->value : entry.status().to_string()) << "\n";
  if (entry.ok() && entry->value == "hello") {
    return 0;
  }
  return 1;
}
