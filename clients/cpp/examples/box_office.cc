// SPDX-License-Identifier: Apache-2.0
// A box office: no seat is sold twice, whichever server sells it. A display watches the sales, and
// resumes its watch at another server without missing a sale.
//   box_office [DIRECTORY]
#include "clients/cpp/examples/example.h"

using quorate::Change;
using quorate::Database;
using quorate::TxnResult;
using quorate::Watch;

namespace {

// Returns false if the seat is already sold. The sales counter is updated in the same transaction.
// The idempotency key identifies this sale, so a retry gets the same result.
bool sell(Database& shows, const std::string& show, const std::string& seat,
          const std::string& buyer) {
  const quorate::Txn sale = {.compares = {{.key = "seat:" + seat}},  // must not exist
                             .then = {{"SET", "seat:" + seat, buyer}, {"INCR", "sold"}}};
  return example::value_or_exit(
             shows.txn(sale, {.idempotency_key = show + "/" + seat + "/" + buyer}), "sell")
      .held;
}

}  // namespace

int main(int count, char** arguments) {
  const example::Cluster cluster = example::open_cluster(count, arguments);
  // The keyspace has a single partition. So a transaction may use any of its keys, and a watch sees
  // all changes in order.
  const std::string show = example::unique_name("hamlet");
  example::value_or_exit(cluster.front()->create_keyspace(show), "create a keyspace");
  const auto first_node =
      example::value_or_exit(cluster.front()->keyspace(show), "open the keyspace");
  const auto last_node =
      example::value_or_exit(cluster.back()->keyspace(show), "open it on another node");

  std::unique_ptr<Watch> display =
      example::value_or_exit(first_node->watch({.prefix = "seat:"}), "watch");
  example::check(sell(*first_node, show, "12A", "ada"), "the first buyer gets the seat");
  example::check(sell(*first_node, show, "12A", "ada"), "a retry gets the same response");
  example::check(!sell(*last_node, show, "12A", "eve"), "a sold seat cannot be sold again");
  example::check(sell(*last_node, show, "12B", "eve"), "another seat can be sold");
  example::check(example::value_or_exit(first_node->get("sold"), "get the counter").value == "2",
                 "two seats were sold");

  const Change first = example::value_or_exit(display->next().wait(), "read the watch");
  example::check(first.key == "seat:12A" && first.value == "ada",
                 "the watch reports the first sale");
  display = example::value_or_exit(last_node->watch({.prefix = "seat:", .after = first.cursor}),
                                   "resume the watch on another node");
  example::check(example::value_or_exit(display->next().wait(), "read the watch").value == "eve",
                 "the resumed watch reports the second sale");

  // A refund: the seat is released only if it still belongs to this buyer.
  example::check(!last_node->delete_key("seat:12A", {.if_value = "eve"}).ok(),
                 "only the buyer can return a seat");
  example::check(
      example::value_or_exit(last_node->delete_key("seat:12B", {.if_value = "eve"}), "refund"),
      "the seat is free again");
  example::value_or_exit(cluster.front()->delete_keyspace(show), "drop the keyspace");
  std::cout << "box office: ok\n";
  return 0;
}
