// SPDX-License-Identifier: Apache-2.0
// A transaction of a Database, by the words and the answers of KV.TXN, so that it may do whatever
// one of a Client may (docs/decisions/redis.md).
#include "clients/cpp/command.h"
#include "clients/cpp/reply.h"
#include "clients/embedded/host.h"
#include "clients/embedded/options.h"
#include "resp/txn_words.h"

namespace quorate {

using resp::TxnWords;

namespace {

Result<TxnDone> done_of(const kv::Ran& ran) {
  std::string bytes;
  resp::Reply reply(bytes, 2);
  TxnWords::write(ran, reply);
  wire::ReplyParser parser;
  wire::Parsed parsed = Reply{};
  std::string_view rest = bytes;
  const bool is_whole = parser.parse(rest, parsed) == wire::ReplyParser::Step::kReply;
  ASSERT(is_whole && rest.empty(), "a reply is whole");
  return parsed.ok() ? wire::as_txn_done(std::move(*parsed)) : Result<TxnDone>(parsed.status());
}

// Returns the slot of a key, if all keys are in one group.
Result<uint16_t> slot_of_keys(const kv::Api& api, kv::KeyspaceId keyspace, const TxnWords& words) {
  redis::KeyUses uses;
  for (const TxnWords::Step& step : words.steps()) {
    step.command->add_keys(step.arguments, uses);
  }
  const uint16_t slot = uses.empty() ? 0 : slot_of(uses.front().key);
  for (const redis::KeyUse& use : uses) {
    if (api.group_of(keyspace, use.key) != api.group_of_slot(keyspace, slot)) {
      return Status(Code::kInvalidArgument, "the keys live in several groups: give them one {tag}");
    }
  }
  return slot;
}

}  // namespace

void Database::txn_async(Txn txn, WriteOptions options, Done<TxnDone> done) {
  state_->run<TxnDone>(
      std::move(done), [txn = std::move(txn), options = std::move(options)](
                           kv::Api& api, kv::KeyspaceId keyspace, Done<TxnDone> tell) {
        wire::Command command = {"KV.TXN"};
        command.add(txn);
        TxnWords words;
        const std::string error = words.read(resp::Arguments(command.words()).subspan(1));
        const Result<uint16_t> slot = slot_of_keys(api, keyspace, words);
        if (!error.empty() || !slot.ok()) {
          tell(error.empty() ? slot.status() : wire::status_of_error(error));
          return;
        }
        kv::Run run = words.run();
        run.keyspace = kv::parent_keyspace(keyspace);
        run.db = kv::db_of(keyspace);
        run.access = api.access_of(nullptr, keyspace, *slot, false);
        api.run(api.group_of_slot(keyspace, *slot), run, write_options(options),
                [tell = std::move(tell)](const Result<kv::Ran>& ran, const state::Origin&) mutable {
                  tell(ran.ok() ? done_of(*ran) : Result<TxnDone>(ran.status()));
                });
      });
}

}  // namespace quorate
