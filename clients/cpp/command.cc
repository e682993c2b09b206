// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/command.h"

#include "clients/cpp/core.h"

namespace quorate::wire {
namespace {

std::string_view name_of(Txn::Compare::Property property) {
  switch (property) {
    case Txn::Compare::Property::kVersion: return "VERSION";
    case Txn::Compare::Property::kCreated: return "CREATED";
    case Txn::Compare::Property::kModified: return "REVISION";
    case Txn::Compare::Property::kValue: return "VALUE";
  }
  return "VERSION";
}

std::string_view name_of(Txn::Compare::Relation relation) {
  switch (relation) {
    case Txn::Compare::Relation::kEqual: return "=";
    case Txn::Compare::Relation::kNotEqual: return "!=";
    case Txn::Compare::Relation::kLess: return "<";
    case Txn::Compare::Relation::kGreater: return ">";
  }
  return "=";
}

}  // namespace

void CommandBuilder::add(const Txn& txn) {
  for (const Txn::Compare& compare : txn.compares) {
    add("IF", compare.key);
    add(name_of(compare.property), name_of(compare.relation));
    if (compare.property == Txn::Compare::Property::kValue) {
      add(compare.value);
    } else {
      add_number(compare.number);
    }
  }
  add_branch("THEN", txn.then);
  add_branch("ELSE", txn.otherwise);
}

void CommandBuilder::add_branch(std::string_view branch,
                                const std::vector<Txn::Command>& commands) {
  for (const Txn::Command& command : commands) {
    add(branch, command.size());
    for (const std::string& word : command) {
      add(word);
    }
  }
}

Result<TxnResult> as_txn_result(Reply reply) {
  if (reply.items.size() != 3) {
    return unexpected_reply(reply);
  }
  return TxnResult{reply.items[0].integer != 0, static_cast<uint64_t>(reply.items[1].integer),
                   std::move(reply.items[2].items)};
}

}  // namespace quorate::wire
