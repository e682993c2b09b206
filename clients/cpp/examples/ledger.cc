// SPDX-License-Identifier: Apache-2.0
// Transfers money between accounts while nodes fail. Each transfer is one transaction, which is
// applied exactly once even if it is retried. A watch reports every transfer once, in order.
//   ledger DIRECTORY [SECONDS HOST:PORT ...]
#include <quorate/client.h>
#include <quorate/database.h>

#include <algorithm>
#include <atomic>
#include <thread>

#include "clients/cpp/examples/example.h"

using quorate::Client;
using quorate::Pending;
using quorate::Result;
using quorate::Task;

namespace {

constexpr int kAccounts = 8;
constexpr int64_t kInitialBalance = 1'000;
constexpr int kTransferThreads = 16;

// Keys with the same {tag} are in one group, so one transaction can change several of them.
struct Ledger {
  Client& client;
  std::string tag = "{" + example::unique_name("ledger") + "}";
  std::atomic<bool> is_closing = false;

  [[nodiscard]] std::string account(int number) const {
    return tag + "account" + std::to_string(number % kAccounts);
  }
  [[nodiscard]] std::string counter_key() const { return tag + "moves"; }
};

// Transfers one coin at a time until the ledger closes. Returns the number of transfers.
Task<int64_t> run_transfers(Ledger& ledger, int number) {
  int64_t transfers = 0;
  for (int source = number; !ledger.is_closing; ++source) {
    const quorate::Txn transfer = {.then = {{"DECR", ledger.account(source)},
                                            {"INCR", ledger.account(source + number + 1)},
                                            {"INCR", ledger.counter_key()}}};
    const auto result = co_await ledger.client.txn(transfer);
    example::check(result.ok(), "every transfer completes, even if a node dies");
    ++transfers;
  }
  co_return transfers;
}

// Watches the transfer counter until it is deleted, and checks that no value is skipped. Returns
// the number of transfers.
Task<int64_t> watch_transfers(quorate::Watch& watch) {
  for (int64_t number = 1;; ++number) {
    const Result<quorate::Change> change = co_await watch.next();
    if (!change.ok() ||
        (change->kind == quorate::Change::Kind::kPut && change->value != std::to_string(number))) {
      std::cerr << "expected transfer " << number
                << ", but got: " << (change.ok() ? change->value : change.status().to_string())
                << "\n";
      std::exit(1);
    }
    if (change->kind == quorate::Change::Kind::kDelete) {
      co_return number - 1;
    }
  }
}

int64_t total_balance(Ledger& ledger) {
  quorate::Keys keys;
  for (int number = 0; number < kAccounts; ++number) {
    keys.push_back(ledger.account(number));
  }
  int64_t sum = 0;
  for (const auto& entry :
       example::value_or_exit(ledger.client.get_many(keys).wait(), "get_many")) {
    sum += std::stoll(entry->value);
  }
  return sum;
}

}  // namespace

int main(int count, char** arguments) {
  std::unique_ptr<quorate::Database> embedded_node;
  std::vector<std::string> nodes(arguments + std::min(count, 3), arguments + count);
  if (nodes.empty()) {
    embedded_node = example::value_or_exit(
        quorate::Database::open({.directory = count > 1 ? arguments[1] : "example-data",
                                 .settings = {{"resp.listen", "127.0.0.1:0"}}}),
        "open");
    example::check(embedded_node->wait_ready(30s).ok(), "the node becomes ready");
    nodes = {"127.0.0.1:" + std::to_string(embedded_node->resp_port())};
  }
  const auto client =
      example::value_or_exit(Client::connect({.nodes = nodes, .timeout = 60s}), "connect");
  Ledger ledger{*client};
  quorate::Pairs accounts;
  for (int number = 0; number < kAccounts; ++number) {
    accounts.emplace_back(ledger.account(number), std::to_string(kInitialBalance));
  }
  example::value_or_exit(client->put_many(accounts, {.if_absent = true}).wait(), "put_many");
  const auto watch =
      example::value_or_exit(client->watch({.prefix = ledger.counter_key()}).wait(), "watch");

  Pending<int64_t> watched_transfers = watch_transfers(*watch).start();
  std::vector<Pending<int64_t>> workers;
  for (int number = 0; number < kTransferThreads; ++number) {
    workers.push_back(run_transfers(ledger, number).start());
  }
  std::this_thread::sleep_for(std::chrono::seconds(count > 2 ? std::stoi(arguments[2]) : 1));
  ledger.is_closing = true;
  int64_t transfers = 0;
  for (Pending<int64_t>& worker : workers) {
    transfers += example::value_or_exit(worker.wait(), "a clerk");
  }
  const std::string counter_value =
      example::value_or_exit(client->get(ledger.counter_key()).wait(), "entry").value;
  example::check(counter_value == std::to_string(transfers), "each transfer was applied once");
  example::check(total_balance(ledger) == kAccounts * kInitialBalance,
                 "the total number of coins is unchanged");
  example::value_or_exit(client->delete_key(ledger.counter_key()).wait(), "remove");
  example::check(example::value_or_exit(watched_transfers.wait(), "the listener") == transfers,
                 "the watch reported each transfer once");
  std::cout << "ledger: ok, " << transfers << " moves\n";
  return 0;
}
