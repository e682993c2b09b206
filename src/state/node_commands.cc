// SPDX-License-Identifier: Apache-2.0
#include "state/node_commands.h"

#include <algorithm>

#include "base/codec.h"
#include "base/limits.h"
#include "state/registry.h"

namespace quorate::service {

std::string encode(const NodeCommand& command) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(static_cast<uint8_t>(command.index()));
  if (const auto* open = std::get_if<OpenSession>(&command)) {
    writer.varint(static_cast<uint64_t>(std::max<int64_t>(open->ttl.millis(), 0)));
  } else if (const auto* touch = std::get_if<TouchSession>(&command)) {
    writer.id(touch->id);
  } else if (const auto* close = std::get_if<CloseSession>(&command)) {
    writer.id(close->id);
  } else if (const auto* expire = std::get_if<ExpireSessions>(&command)) {
    writer.stamp(expire->through);
    writer.varint(expire->records_max);
  }
  return bytes;
}

Result<NodeCommand> decode_node_command(std::string_view bytes) {
  Reader reader(bytes);
  NodeCommand command;
  switch (reader.u8()) {
    case 0: break;
    case 1: {
      const uint64_t millis = reader.varint();
      const auto most = static_cast<uint64_t>(limits::kSessionTtlMillisMax);
      command = OpenSession{Duration::millis(static_cast<int64_t>(std::min(millis, most)))};
      break;
    }
    case 2: command = TouchSession{reader.id<SessionId>()}; break;
    case 3: command = CloseSession{reader.id<SessionId>()}; break;
    case 4: {
      const Stamp through = reader.stamp();
      command = ExpireSessions{through, reader.varint()};
      break;
    }
    default: reader.fail(); break;
  }
  if (!reader.done()) {
    return Status(Code::kInvalidArgument, "not a command of the node");
  }
  return command;
}

Result<SessionLease> decode_session_lease(std::string_view answer) {
  Reader reader(answer);
  RETURN_IF_ERROR(decode_status(reader));
  SessionLease lease;
  lease.id = reader.id<SessionId>();
  lease.end = reader.stamp();
  if (!reader.done()) {
    return Status(Code::kCorrupted, "not an answer about a session");
  }
  return lease;
}

void encode_lease(const SessionLease& lease, std::string& answer) {
  Writer writer(answer);
  writer.id(lease.id);
  writer.stamp(lease.end);
}

}  // namespace quorate::service
