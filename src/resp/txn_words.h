// SPDX-License-Identifier: Apache-2.0
// TxnWords: parses the arguments of KV.TXN into a Run, and encodes its reply. It needs no
// connection, so an embedded node uses it, too.
#pragma once

#include <string>
#include <vector>

#include "resp/command.h"

namespace quorate::resp {

class TxnWords {
 public:
  struct Step {
    const redis::Command* command;
    std::vector<std::string_view> arguments;
  };

  TxnWords() = default;
  TxnWords(const TxnWords&) = delete;
  TxnWords& operator=(const TxnWords&) = delete;

  // [IF ...] ... THEN n command ... [ELSE n command ...]. Returns the text of an error, or nothing.
  // It keeps a copy of the words.
  [[nodiscard]] std::string read(Arguments words);

  // The commands of both branches, and a GET for each comparison. They determine the required
  // rights and the group.
  [[nodiscard]] const std::vector<Step>& steps() const { return steps_; }
  // The views in the Run are valid as long as this object exists.
  [[nodiscard]] kv::Run run() const;
  static void write(const kv::Ran& ran, Reply& reply);

 private:
  [[nodiscard]] std::string read_command(Arguments words, size_t& at);

  std::vector<std::string> words_;
  std::vector<Step> steps_;
  std::vector<kv::Compare> compares_;
  std::string then_;
  std::string otherwise_;
  bool is_speculative_ = false;
};

}  // namespace quorate::resp
