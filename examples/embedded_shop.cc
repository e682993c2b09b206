// SPDX-License-Identifier: Apache-2.0
// Example: stores user sessions, a feature flag and a rate limiter in a Quorate node that is
// embedded in this program. Install the library (docs/reference/embedding.md), and then run:
//   c++ -std=c++23 embedded_shop.cc $(pkg-config --cflags --libs quorate) && ./a.out [DIRECTORY]
#include <quorate/database.h>

#include <cstdlib>
#include <iostream>
#include <string>
#include <utility>

using namespace std::chrono_literals;

using quorate::Duration;

namespace {

void check(bool condition, const std::string& what) {
  if (!condition) {
    std::cerr << "failed: " << what << "\n";
    std::exit(1);
  }
}

template <class T>
T value_or_exit(quorate::Result<T> result, const std::string& what) {
  check(result.ok(), what + ": " + result.status().to_string());
  return std::move(*result);
}

constexpr Duration kSessionTtl = 1'800s;
constexpr quorate::RateLimit kLimit = {.burst = 2, .tokens = 1, .period = 3'600s};

// Handles one request to a web shop.
std::string checkout(quorate::Database& database, const std::string& session) {
  const auto found = database.get(session);
  if (found.status().code() == quorate::Code::kNotFound) {
    return "please log in";
  }
  const std::string user = value_or_exit(found, "read the session").value;
  value_or_exit(database.touch(session, kSessionTtl), "extend the session");
  if (!value_or_exit(database.rate_limit(session, kLimit), "take a token").allowed) {
    return "too many requests";
  }
  const bool is_new =
      value_or_exit(database.get("flag:new-checkout"), "read the flag").value == "on";
  return (is_new ? "new checkout for " : "old checkout for ") + user;
}

}  // namespace

int main(int count, char** arguments) {
  const std::string directory = count > 1 ? arguments[1] : "example-data";
  const auto database = value_or_exit(quorate::Database::open({.directory = directory}), "open");
  check(database->wait_ready(60s).ok(), "the node becomes ready");
  const int64_t number = value_or_exit(database->increment("sessions"), "number the session");
  const std::string session = "session:" + std::to_string(number);
  const auto expect = [&](const char* expected) {
    const std::string response = checkout(*database, session);
    std::cout << response << "\n";
    check(response == expected, expected);
  };

  value_or_exit(database->put("flag:new-checkout", "off"), "create the flag");
  value_or_exit(database->put(session, "ada", {.ttl = kSessionTtl}), "log in");
  expect("old checkout for ada");
  value_or_exit(database->put("flag:new-checkout", "on"), "turn the flag on");
  expect("new checkout for ada");
  expect("too many requests");
  value_or_exit(database->delete_key(session), "log out");
  expect("please log in");
  return 0;
}
