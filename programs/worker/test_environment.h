// SPDX-License-Identifier: Apache-2.0
// Decides which environment variables a test on a cluster gets from the client, and which from its
// worker. The cluster stores what the client sends, and the environment of a CI job has secrets.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace quorate::worker {

struct TestEnvironment {
  std::vector<std::string> variables;  // "NAME=value"
  bool has_home = false;               // HOME is among them
  bool is_complete = false;            // no variable was withheld that the user could send
};

// Returns true for the name of a variable, or for a prefix followed by "*".
[[nodiscard]] bool is_variable_pattern(std::string_view pattern);

// Returns the standard variables of this process, and those that match one of `patterns`. The
// pattern "all" matches every variable that is not specific to this host.
[[nodiscard]] TestEnvironment select_test_environment(const std::vector<std::string>& patterns);

// Returns true if the variable describes the account, the caches or the network of a worker.
[[nodiscard]] bool is_worker_variable(std::string_view name);

// Sets HOME to `fallback` and creates that directory, unless HOME is a writable directory already.
// REQUIRES: this process has no other thread.
void ensure_writable_home(const std::string& fallback);

}  // namespace quorate::worker
