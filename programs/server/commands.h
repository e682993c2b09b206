// SPDX-License-Identifier: Apache-2.0
// The subcommands of `quorate` that run or configure a server. Each takes the arguments after its
// name and returns the exit code.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "server/config/config.h"

namespace quorate::server {

using Args = std::vector<std::string>;

// The exit codes of a server. The service units in deploy/ depend on them.
inline constexpr int kExitStopped = 0;  // stopped on request, or removed from its cluster
inline constexpr int kExitFailed = 1;   // a full disk, a port in use: a restart may help
inline constexpr int kExitUsage = 2;    // invalid settings
// The node does not match its data directory, or the cluster rejects the node. A restart does not
// help; an operator must act.
inline constexpr int kExitRefused = 3;

[[nodiscard]] int server_main(const Args& args);
[[nodiscard]] int dev_main(const Args& args);
[[nodiscard]] int config_main(const Args& args);
[[nodiscard]] int init_main(const Args& args);
[[nodiscard]] int certs_main(const Args& args);
[[nodiscard]] int audit_main(const Args& args);

// True if the arguments ask for help. Those after "--" are not flags, and do not count.
[[nodiscard]] bool has_help_argument(const Args& args);

// Both print the error to standard error, and return the exit code.
int report_failure(const Status& status);
int report_usage_error(const std::string& command, const std::string& text);

// Collects the sources of the configuration: the file named by --config, the environment, and the
// remaining arguments.
[[nodiscard]] Result<ConfigSources> read_config_sources(Args args);

}  // namespace quorate::server
