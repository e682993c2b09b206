// SPDX-License-Identifier: Apache-2.0
// Session: executes the commands of one connection, whereas the Connection only parses them and
// sends the replies. The Server's SessionFactory creates one for each connection.
#pragma once

#include <cstdint>
#include <memory>

#include "base/function.h"
#include "resp/protocol/parser.h"

namespace quorate::resp {

class Connection;

class Session {
 public:
  enum class AcceptResult : uint8_t {
    kAccepted,  // the command has been answered, or its reply slot is reserved
    kDeferred,  // nothing was done; the command is offered again when a reply is finished
  };
  virtual ~Session() = default;
  // Handles one command. The arguments are only valid during the call. The session may postpone the
  // command (kDeferred) only while another command is in flight, because that command's completion
  // triggers the retry.
  [[nodiscard]] virtual AcceptResult accept_command(Arguments arguments) = 0;
  // Called instead of accept_command() if the connection has refused a command for its size.
  virtual void on_oversized_command(std::string_view /*error*/) {}
  // Called when the connection has no more commands to offer for now. The session should then send
  // the commands that it has batched. Returns true if it has sent any, and so may accept more.
  [[nodiscard]] virtual bool flush_batches() { return false; }
  // Called, possibly several times, when no more commands will be read: the client has
  // disconnected, or the server stops. Commands that wait for an event must end now.
  virtual void on_disconnect() {}
  // Called about once a second while commands are in flight.
  virtual void on_sweep() {}
  // Called for every error reply. `command` is the name of the failed command, or empty if the
  // reply is not counted in any command's statistics (CommandStats). `text` begins with the error
  // code.
  virtual void on_error(std::string_view /*command*/, std::string_view /*text*/) {}
  // True if the only command in flight is blocked and may stay so for a long time, for example
  // because it waits for a lock.
  [[nodiscard]] virtual bool is_waiting() const { return false; }
};

// Creates the session for a connection. The connection owns the session, so the session must not
// hold an owning reference to the connection.
using SessionFactory = UniqueFunction<std::unique_ptr<Session>(Connection&)>;

}  // namespace quorate::resp
