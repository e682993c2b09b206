// SPDX-License-Identifier: Apache-2.0
#include "meta/commands.h"

#include "meta/format.h"

namespace quorate::meta {

std::string encode_command(const Command& command) {
  std::string out;
  encode(command, out);
  return out;
}

Result<Command> decode_command(std::string_view bytes) {
  Command command;
  if (!decode(bytes, command)) {
    return Status(Code::kCorrupted, "not a command of the meta group");
  }
  return command;
}

}  // namespace quorate::meta
