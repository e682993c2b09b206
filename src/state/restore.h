// SPDX-License-Identifier: Apache-2.0
// RestoreStep: the commands that replace the state of a running group with the image of a backup.
//
// The image goes through the Raft log in pieces, so that every replica gets it in the usual way.
// Each replica loads the pieces into a second, "staged" state machine, while the group keeps
// serving its old state. The last step swaps the two. A client stages all groups before it commits
// any, so a backup that one group rejects changes nothing.
//
//   begin --> load, load, ... load (is_last) --> commit
//                  `--------------------------> cancel, which the leader proposes after a timeout
//
// Every step is idempotent. Snapshots do not contain the backup data that has been loaded so far,
// so a group takes no snapshot during a restore.
//
//   step = kind u8, id u64, offset varint, is_last u8, only_users u8, bytes to the end
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/time.h"

namespace quorate::state {

// The leader cancels a restore if the client sends no further step for this long.
inline constexpr Duration kRestoreTimeout = Duration::seconds(300);

// One step of a restore, logged as a command for ServiceId::kNode. The first byte of the command is
// the Kind. No Kind is 0, because ExpireSessions, another command for that service, begins with 0.
struct RestoreStep {
  enum class Kind : uint8_t { kBegin = 1, kLoad = 2, kCommit = 3, kCancel = 4 };

  Kind kind = Kind::kBegin;
  uint64_t id = 0;       // chosen at random by the client; the same in all steps of a restore
  uint64_t offset = 0;   // for kLoad: the position of `bytes` in the image
  bool is_last = false;  // for kLoad: the image ends after `bytes`
  // For kBegin: if true, only the backup's users and API tokens are restored. Each group keeps its
  // data, and need not be empty. As in a full restore, the kCommit step raises the lower bound for
  // new fencing tokens (ApplyContext::token_floor), so that they exceed those issued before the
  // backup.
  bool only_users = false;
  std::string_view bytes = {};
};

[[nodiscard]] std::string encode(const RestoreStep& step);
// Decodes a command for ServiceId::kNode. Returns nullopt if it is not a RestoreStep.
[[nodiscard]] std::optional<RestoreStep> decode_restore_step(std::string_view command);

}  // namespace quorate::state
