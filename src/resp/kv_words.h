// SPDX-License-Identifier: Apache-2.0
// KvWords: the options of the KV commands for pages, watches and buckets, and functions that write
// the answers. Internal to the folder. The options of commands on keys are in redis/versioned.h.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "kv/api.h"
#include "resp/command.h"
#include "resp/place.h"

namespace quorate::resp {

struct KvWords {
  // The options that a command supports; any other one is a syntax error.
  enum Word : uint32_t {
    kBare = 1u << 0,    // NOVALUE
    kPage = 1u << 1,    // COUNT n, REV, AFTER place
    kKeys = 1u << 2,    // PREFIX key, FROM key, BELOW key
    kValues = 1u << 3,  // EQUALS value, FROM value, ABOVE value, TO value, BELOW value
    kCost = 1u << 4,    // COST n
    kAfter = 1u << 5,   // PREFIX key, AFTER cursor
  };

  bool is_bare = false;
  bool backwards = false;
  uint64_t count = 0;
  uint64_t cost = 1;
  std::optional<std::string_view> after = {};
  std::optional<std::string_view> prefix = {};
  kv::ValueRange range = {};

  // Reads the options from `at` on in a whole command. Returns the text of an error, or nothing.
  [[nodiscard]] std::string read(Arguments arguments, size_t at, uint32_t known);

 private:
  [[nodiscard]] bool read_flag(std::string_view word, uint32_t known);
  [[nodiscard]] bool read_text(std::string_view word, std::string_view text, uint32_t known);
  [[nodiscard]] bool read_number(std::string_view word, std::string_view text, uint32_t known,
                                 std::string& error);
};

// The maximum staleness of a read in milliseconds; -1 if it is unknown.
[[nodiscard]] int64_t staleness_millis(const state::Origin& origin);
// Writes the cursor of the next page (empty after the last one) and the items. The caller adds the
// staleness.
template <class Items, class ItemOf>
void write_item_page(std::string_view resume, const Items& items, bool with_values, ItemOf item_of,
                     Reply& reply) {
  reply.array(3);
  reply.bulk(resume);
  reply.array(items.size());
  for (const auto& each : items) {
    const kv::Item item = item_of(each);
    redis::write_kv_item(item.key, item.as_redis_key(), with_values, 0, reply);
  }
}

// Returns the callback that ends a pipelined command: it writes the reply or the error.
template <class Write>
auto finish_with(Client& client, Ticket ticket, Write write_reply) {
  return [place = place_of(client, ticket), write_reply](const auto& answer,
                                                         const state::Origin& origin) {
    place.finish([&](Reply& reply) {
      if (!answer.ok()) {
        write_refusal(answer.status(), reply);
      } else if constexpr (requires { write_reply(*answer, origin, reply); }) {
        write_reply(*answer, origin, reply);
      } else {
        write_reply(*answer, reply);
      }
    });
  };
}

}  // namespace quorate::resp
