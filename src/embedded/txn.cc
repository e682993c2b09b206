// SPDX-License-Identifier: Apache-2.0
// A transaction of a Database, by the words and the answers of KV.TXN, so that it may do whatever
// one of a Client may (docs/decisions/redis.md).
#include "clients/cpp/remote/command.h"
#include "clients/cpp/remote/reply.h"
#include "embedded/host.h"
#include "embedded/options.h"
#include "service/kv/edge/resp/txn_words.h"

namespace quorate {

namespace kv = service::kv;
using edge::resp::TxnWords;

namespace {

Result<TxnDone> done_of(const TxnWords& words, const kv::TxnDone& done, Stamp now) {
  std::string bytes;
  edge::resp::Reply reply(bytes, 2);
  words.tell(done, now, reply);
  wire::ReplyParser parser;
  wire::Parsed parsed = Reply{};
  std::string_view rest = bytes;
  const bool is_whole = parser.take(rest, parsed) == wire::ReplyParser::Step::kReply;
  ASSERT(is_whole && rest.empty(), "a reply is whole");
  return parsed.ok() ? wire::as_txn_done(std::move(*parsed)) : Result<TxnDone>(parsed.status());
}

}  // namespace

void Database::txn_async(Txn txn, WriteOptions options, Done<TxnDone> done) {
  state_->run<TxnDone>(
      std::move(done),
      [host = state_->host.get(), txn = std::move(txn), options = std::move(options)](
          kv::Api& api, kv::KeyspaceId keyspace, Done<TxnDone> tell) {
        const env::Clock& clock = host->assembly().node().clock();
        wire::Command command = {"KV.TXN"};
        command.add(txn);
        const auto words = std::make_shared<TxnWords>();
        const std::string error =
            words->read(edge::resp::Arguments(command.words()).subspan(1),
                        {host->commands(), keyspace, static_cast<uint64_t>(clock.wall().micros())});
        if (!error.empty()) {
          tell(wire::status_of_error(error));
          return;
        }
        api.txn(words->command(), write_options(options),
                [words, &clock, tell = std::move(tell)](const Status& status, const kv::TxnDone& it,
                                                        const service::Origin&) mutable {
                  tell(status.ok() ? done_of(*words, it, clock.wall()) : Result<TxnDone>(status));
                });
      });
}

}  // namespace quorate
