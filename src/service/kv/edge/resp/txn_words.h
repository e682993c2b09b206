// SPDX-License-Identifier: Apache-2.0
// TxnWords: the words of a KV.TXN as a transaction of the store, and its answer as a reply. For
// that it needs the table of commands, and no connection.
#pragma once

#include <string>
#include <vector>

#include "service/kv/edge/resp/command.h"
#include "service/kv/edge/resp/table.h"

namespace quorate::edge::resp {

class TxnWords {
 public:
  struct Scope {
    Table& table;
    service::kv::KeyspaceId keyspace = {};
    uint64_t chance = 0;  // differs from transaction to transaction
  };

  // [IF ...] ... THEN n command ... [ELSE n command ...]. The text of an error, or nothing. Once.
  [[nodiscard]] std::string read(Arguments words, const Scope& scope);

  // Both are good as long as the words are.
  [[nodiscard]] service::kv::Txn command() const;
  [[nodiscard]] Ops touched() const;  // an operation for each key, those of compares too
  // This may also be called later.
  void tell(const service::kv::TxnDone& done, Stamp now, Reply& reply) const;

 private:
  [[nodiscard]] std::string read_compare(Arguments words, size_t& at);
  [[nodiscard]] std::string read_command(Arguments words, size_t& at, const Scope& scope);

  service::kv::KeyspaceId keyspace_;
  std::vector<service::kv::Compare> compares_;
  Ops then_;
  Ops otherwise_;
  std::vector<Part> then_parts_;
  std::vector<Part> otherwise_parts_;
};

}  // namespace quorate::edge::resp
