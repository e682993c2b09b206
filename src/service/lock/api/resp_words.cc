// SPDX-License-Identifier: Apache-2.0
#include "service/lock/api/resp_words.h"

#include "base/text.h"

namespace quorate::resp {

namespace lock = service::lock;

namespace {

void write_wait(const lock::WaitStatus& wait, Reply& reply) {
  const bool is_deadlock = wait.state == lock::WaitState::kDeadlock;
  reply.map(is_deadlock ? 5 : 4);
  reply.field("state", lock::name_of(wait.state));
  reply.field("ticket", wait.ticket.value());
  reply.field("token", wait.token.value());
  reply.field("ahead", wait.ahead);
  if (is_deadlock) {
    reply.field("cycle", wait.cycle);
  }
}

// "COUNT n", by its name; takes both words from the front.
bool take_number(Arguments& words, std::string_view name, uint64_t& number) {
  if (words.size() < 2 || !is_word(words[0], name) || !read_whole(words[1], number)) {
    return false;
  }
  words = words.subspan(2);
  return true;
}

}  // namespace

bool read_mode(std::string_view word, lock::Mode& mode) {
  for (size_t at = 0; at < verb::kNamesOf<lock::Mode>.size(); ++at) {
    if (is_word(word, verb::kNamesOf<lock::Mode>[at])) {
      mode = static_cast<lock::Mode>(at);
      return true;
    }
  }
  return false;
}

bool take_item(Arguments& words, lock::Acquire::Item& item) {
  if (words.size() < 2 || !read_mode(words[1], item.mode)) {
    return false;
  }
  item.name = words[0];
  words = words.subspan(2);
  if (item.mode != lock::Mode::kPermits) {
    return true;
  }
  if (!take_number(words, "count", item.permits)) {
    item.permits = 1;
  }
  return take_number(words, "limit", item.limit);
}

void write_owner(const lock::OwnerDetails& details, Reply& reply) {
  reply.map(6);
  reply.field("lease_ms", details.lease.millis());
  reply.field("lease_end_ms", details.wait.lease_end.millis());
  reply.field("broken", details.broken);
  reply.field("held_count", details.held_count);
  reply.bulk("held");
  reply.array(details.held.size());
  for (const lock::Held& held : details.held) {
    reply.map(4);
    reply.field("name", held.name);
    reply.field("mode", lock::name_of(held.mode));
    reply.field("count", held.count);
    reply.field("token", held.token.value());
  }
  reply.bulk("wait");
  write_wait(details.wait, reply);
}

}  // namespace quorate::resp
