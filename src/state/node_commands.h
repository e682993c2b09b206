// SPDX-License-Identifier: Apache-2.0
// The commands that a group applies itself, and not one of its services: those about sessions.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"

namespace quorate::service {

// The commands of ServiceId::kNode. The numbers are in the log.
struct Noop {};  // 0
struct OpenSession {
  Duration ttl;
};  // 1, answers SessionLease
struct TouchSession {
  SessionId id;
};  // 2, answers SessionLease
struct CloseSession {
  SessionId id;
};  // 3, answers ok, also if it is gone already
struct ExpireSessions {
  Stamp through;
  uint64_t records_max = 0;
};  // 4, answers ok
using NodeCommand = std::variant<Noop, OpenSession, TouchSession, CloseSession, ExpireSessions>;

struct SessionLease {
  SessionId id;
  Stamp end;
};

[[nodiscard]] std::string encode(const NodeCommand& command);
[[nodiscard]] Result<NodeCommand> decode_node_command(std::string_view bytes);
// Decodes the answer to OpenSession or TouchSession.
[[nodiscard]] Result<SessionLease> decode_session_lease(std::string_view answer);
// Appends what follows the status in that answer.
void encode_lease(const SessionLease& lease, std::string& answer);

}  // namespace quorate::service
