// SPDX-License-Identifier: Apache-2.0
// TxnArgumentParser: parses the arguments of KV.TXN into an atomic batch of Redis commands (a
// kv::RedisBatch), and encodes the reply. It needs no connection, so an embedded node uses it too.
#pragma once

#include <string>
#include <vector>

#include "resp/commands/command_spec.h"

namespace quorate::resp {

class TxnArgumentParser {
 public:
  struct TxnCommand {
    const redis::Command* command;
    std::vector<std::string_view> arguments;
  };

  TxnArgumentParser() = default;
  TxnArgumentParser(const TxnArgumentParser&) = delete;
  TxnArgumentParser& operator=(const TxnArgumentParser&) = delete;

  // Parses "[IF ...] ... THEN n command ... [ELSE n command ...]", where n is the number of words
  // in the command, and keeps a copy of the words. Returns an error text, or an empty string.
  [[nodiscard]] std::string parse(Arguments words);

  // The commands after THEN and ELSE, and a GET for each IF comparison. The caller uses them to
  // check the client's permissions and to find the Raft group that holds the keys.
  [[nodiscard]] const std::vector<TxnCommand>& steps() const { return steps_; }
  // Returns the parsed transaction. The result points into this object and must not outlive it.
  [[nodiscard]] kv::RedisBatch to_batch() const;
  static void write_reply(const kv::RedisBatchResult& result, ReplyWriter& reply);

 private:
  [[nodiscard]] std::string read_command(Arguments words, size_t& at);

  std::vector<std::string> words_;
  std::vector<TxnCommand> steps_;
  std::vector<kv::Compare> compares_;
  std::string then_commands_;
  std::string else_commands_;
  bool is_speculative_ = false;
};

}  // namespace quorate::resp
