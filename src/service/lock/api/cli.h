// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate lock".
#pragma once

#include <chrono>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "cli/typed.h"
#include "service/lock/answers.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> lock_commands();
[[nodiscard]] ExitCode lock_main(const std::vector<std::string>& words, ConsoleIo& io);

// The pause before a blocking lock request is sent again after its connection was lost.
inline constexpr std::chrono::milliseconds kPauseBetweenWaits(50);

[[nodiscard]] ExitCode lock_list(CommandContext& session);
[[nodiscard]] ExitCode lock_info(CommandContext& session);
[[nodiscard]] ExitCode lock_owner(CommandContext& session);
[[nodiscard]] ExitCode lock_watch(CommandContext& session);

[[nodiscard]] ExitCode lock_acquire(CommandContext& session);
[[nodiscard]] ExitCode lock_upgrade(CommandContext& session);
[[nodiscard]] ExitCode lock_downgrade(CommandContext& session);
[[nodiscard]] ExitCode lock_release(CommandContext& session);

// `quorate lock run`: runs a command while holding a lock. Implemented in cli_run.cc.
[[nodiscard]] ExitCode lock_run(CommandContext& session);

// Returns the --domain flag, if given, which selects the namespace of the locks. Every lock request
// must forward it to the server.
[[nodiscard]] inline client::ExtraFields domain_of(const CommandContext& session) {
  return passed(session, {"--domain"});
}
// items_of() returns the locks to acquire: one per name, in the mode that --shared or --permits
// selects. The items point into `names`. Fails with kInvalidArgument if the flags are invalid.
using Names = std::span<const std::string>;
using LockItems = std::vector<service::lock::Acquire::Item>;
[[nodiscard]] Result<LockItems> items_of(const CommandContext& session, Names names);
// Describes the holders of the lock for a message, such as "ci-42" or "ci-42 and 2 more". Returns
// an empty string if the lock is free or its holders cannot be determined.
[[nodiscard]] std::string holders_of(CommandContext& session, std::string_view name);
// Reports a failed acquire like CommandContext::fail(). If a lock was not free, the message also
// names its holders. A timeout or a deadlock gives ExitCode::kRefused.
[[nodiscard]] ExitCode fail_to_take(CommandContext& session, const Status& status, Names names);
// Returns a unique owner name for this process: host name, process id and a random suffix.
[[nodiscard]] std::string new_owner();

}  // namespace quorate::cli
