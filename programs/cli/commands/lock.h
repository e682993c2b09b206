// SPDX-License-Identifier: Apache-2.0
// The commands of "quorate lock".
#pragma once

#include <chrono>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/cli/verb_call.h"
#include "service/lock/answers.h"

namespace quorate::cli {

[[nodiscard]] std::span<const Command> lock_commands();
[[nodiscard]] ExitCode lock_main(const std::vector<std::string>& words, ConsoleIo& io);

// The pause before a blocking lock request is sent again after its connection was lost.
inline constexpr std::chrono::milliseconds kWaitRetryDelay(50);

[[nodiscard]] ExitCode lock_list(CommandContext& context);
[[nodiscard]] ExitCode lock_info(CommandContext& context);
[[nodiscard]] ExitCode lock_owner(CommandContext& context);
[[nodiscard]] ExitCode lock_watch(CommandContext& context);

[[nodiscard]] ExitCode lock_acquire(CommandContext& context);
[[nodiscard]] ExitCode lock_upgrade(CommandContext& context);
[[nodiscard]] ExitCode lock_downgrade(CommandContext& context);
[[nodiscard]] ExitCode lock_release(CommandContext& context);

// `quorate lock run`: runs a command while holding a lock. Implemented in lock_run.cc.
[[nodiscard]] ExitCode lock_run(CommandContext& context);

// Returns the --domain flag, if given, which selects the namespace of the locks. Every lock request
// must forward it to the server.
[[nodiscard]] inline client::ExtraFields domain_field(const CommandContext& context) {
  return fields_from_flags(context, {"--domain"});
}
// lock_items_of() returns the locks to acquire: one per name, in the mode that --shared or
// --permits selects. The items point into `names`. Fails with kInvalidArgument if the flags are
// invalid.
using Names = std::span<const std::string>;
using LockItems = std::vector<service::lock::Acquire::Item>;
[[nodiscard]] Result<LockItems> lock_items_of(const CommandContext& context, Names names);
// Describes the holders of the lock for a message, such as "ci-42" or "ci-42 and 2 more". Returns
// an empty string if the lock is free or its holders cannot be determined.
[[nodiscard]] std::string describe_holders(CommandContext& context, std::string_view name);
// Reports a failed acquire like CommandContext::fail(). If a lock was not free, the message also
// names its holders. A timeout or a deadlock gives ExitCode::kRefused.
[[nodiscard]] ExitCode report_acquire_failure(CommandContext& context, const Status& status,
                                              Names names);
// Returns a unique owner name for this process: host name, process id and a random suffix.
[[nodiscard]] std::string new_owner_name();

}  // namespace quorate::cli
