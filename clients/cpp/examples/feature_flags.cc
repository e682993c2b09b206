// SPDX-License-Identifier: Apache-2.0
// Feature flags. Requests read them from the local replica, without any network traffic. Operators
// change them with compare-and-swap, so that none overwrites another's change.
//   feature_flags [DIRECTORY]
#include <thread>

#include "clients/cpp/examples/example.h"

using quorate::Database;

namespace {

class Flags {
 public:
  explicit Flags(Database& database) : database_(database) {}

  // The fast check for request handlers. It reads the local replica, which may be slightly stale.
  bool is_on(const std::string& name) {
    const auto entry =
        database_.get("flag:" + name, {.consistency = quorate::ReadConsistency::kEventual});
    return entry.ok() && entry->value == "on";
  }
  struct ObservedFlag {
    bool on = false;
    uint64_t modified = 0;  // 0 if the flag does not exist
  };
  // For operators: reads the latest value and the revision of its last change.
  ObservedFlag get_latest(const std::string& name) {
    const auto entry = database_.get("flag:" + name);
    if (!entry.ok()) {
      return ObservedFlag{};
    }
    return ObservedFlag{entry->value == "on", entry->modified};
  }
  // Returns false if another client has changed the flag since it was read.
  bool set(const std::string& name, bool on, const ObservedFlag& observed) {
    return database_.put("flag:" + name, on ? "on" : "off", {.if_modified = observed.modified})
        .ok();
  }

 private:
  Database& database_;
};

}  // namespace

int main(int count, char** arguments) {
  const example::Cluster cluster = example::open_cluster(count, arguments);
  Flags first_node(*cluster.front());
  Flags last_node(*cluster.back());

  example::check(!last_node.is_on("new-checkout"), "a flag that was never set is off");
  const Flags::ObservedFlag observed = first_node.get_latest("new-checkout");
  example::check(first_node.set("new-checkout", true, observed), "turned on");
  example::check(!last_node.set("new-checkout", false, observed),
                 "a write based on a stale read is rejected");
  example::check(last_node.get_latest("new-checkout").on,
                 "a linearizable read sees the write at once");
  for (int tries = 0; !last_node.is_on("new-checkout"); ++tries) {
    example::check(tries < 10'000, "the local copy is updated soon");
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  example::check(last_node.set("new-checkout", false, last_node.get_latest("new-checkout")),
                 "turned off");
  std::cout << "feature flags: ok\n";
  return 0;
}
