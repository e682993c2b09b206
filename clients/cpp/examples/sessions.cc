// SPDX-License-Identifier: Apache-2.0
// Sessions of a web service. A session is created at login, extended by each request, and expires
// when it is idle. A logout takes effect on all servers at once.
//   sessions [DIRECTORY]
#include <thread>

#include "clients/cpp/examples/example.h"

using quorate::Database;
using quorate::Duration;

namespace {

class Sessions {
 public:
  Sessions(Database& database, Duration ttl) : database_(database), ttl_(ttl) {}

  // Returns false if a session with this id exists. Ids are random, so the caller picks another.
  bool create(const std::string& id, const std::string& user) {
    const auto result = database_.put(key(id), user, {.ttl = ttl_, .if_absent = true});
    return result.ok();
  }
  // Returns the user, or an empty string if there is no such session. Extends the TTL.
  std::string user_of(const std::string& id) {
    const auto entry = database_.get(key(id));
    if (!entry.ok()) {
      return "";
    }
    example::value_or_exit(database_.touch(key(id), ttl_), "keep alive");
    return entry->value;
  }
  void end(const std::string& id) { example::value_or_exit(database_.delete_key(key(id)), "end"); }

 private:
  static std::string key(const std::string& id) { return "session:" + id; }

  Database& database_;
  const Duration ttl_;
};

}  // namespace

int main(int count, char** arguments) {
  const example::Cluster cluster = example::open_cluster(count, arguments);
  const Duration ttl = 3s;  // a real service would use half an hour
  Sessions first_node(*cluster.front(), ttl);
  Sessions last_node(*cluster.back(), ttl);

  const std::string first = example::unique_name("8f3a");
  example::check(first_node.create(first, "ada"), "a session is created");
  example::check(!last_node.create(first, "eve"), "an existing session cannot be overwritten");
  for (int request = 0; request < 5; ++request) {
    std::this_thread::sleep_for(std::chrono::milliseconds(750));
    example::check(last_node.user_of(first) == "ada", "an active session does not expire");
  }
  std::this_thread::sleep_for(std::chrono::milliseconds(3500));
  example::check(first_node.user_of(first).empty(), "an idle session expires");

  const std::string second = example::unique_name("77b0");
  example::check(first_node.create(second, "bob"), "a second session is created");
  first_node.end(second);
  example::check(last_node.user_of(second).empty(), "a logout is visible on other nodes");
  std::cout << "sessions: ok\n";
  return 0;
}
