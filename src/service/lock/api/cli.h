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
[[nodiscard]] Exit lock_main(const std::vector<std::string>& words, Io& io);

// The pause before a wait that a node has cancelled starts again.
inline constexpr std::chrono::milliseconds kPauseBetweenWaits(50);

[[nodiscard]] Exit lock_list(Session& session);
[[nodiscard]] Exit lock_info(Session& session);
[[nodiscard]] Exit lock_owner(Session& session);
[[nodiscard]] Exit lock_watch(Session& session);

[[nodiscard]] Exit lock_acquire(Session& session);
[[nodiscard]] Exit lock_upgrade(Session& session);
[[nodiscard]] Exit lock_downgrade(Session& session);
[[nodiscard]] Exit lock_release(Session& session);

// cli_run.cc
[[nodiscard]] Exit lock_run(Session& session);

// Returns the flag --domain, which must be passed with every request about locks.
[[nodiscard]] inline client::Texts domain_of(const Session& session) {
  return passed(session, {"--domain"});
}
// The locks to acquire, as the flags say, with views of the names. kInvalidArgument for flags that
// exclude each other.
using Names = std::span<const std::string>;
using LockItems = std::vector<service::lock::Acquire::Item>;
[[nodiscard]] Result<LockItems> items_of(const Session& session, Names names);
// Returns "ci-42" or "ci-42 and 2 more": the holders of the lock; empty if there are none, or if
// they are unknown.
[[nodiscard]] std::string holders_of(Session& session, std::string_view name);
// Fails like Session::fail(). If the lock was not free, that is a refusal, and the message says who
// holds it.
[[nodiscard]] Exit fail_to_take(Session& session, const Status& status, Names names);
// A unique name for this process.
[[nodiscard]] std::string new_owner();

}  // namespace quorate::cli
