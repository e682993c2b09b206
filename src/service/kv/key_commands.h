// SPDX-License-Identifier: Apache-2.0
// KeyCommands: the commands on keys, alone, in batches and in transactions; and the buckets, fences
// and limits of work that go with them. It owns the copies that its answers point to.
//
//   1. A refusal changes nothing, except that it may remove an expired key and update a fence.
//   2. No answer is larger than a request may be.
#pragma once

#include <deque>
#include <span>
#include <string>
#include <vector>

#include "base/status.h"
#include "service/kv/answers.h"
#include "service/kv/commands.h"
#include "service/kv/keys.h"
#include "service/kv/undo.h"

namespace quorate::service::kv {

class KeyCommands {
 public:
  KeyCommands(Keys& keys, Undo& undo) : keys_(keys), undo_(undo) {}

  // Ends the validity of the answers so far.
  void begin() {
    if (!kept_.empty()) {
      kept_.clear();
      kept_bytes_ = 0;
    }
  }
  // The same as run(), without the variant. Before: `written` is empty.
  [[nodiscard]] Status put(const Put& command, const Moment& moment, Written& written);
  Answer run(const Put& command, const Moment& moment);
  Answer run(const Delete& command, const Moment& moment);
  Answer run(const Touch& command, const Moment& moment);
  Answer run(const Increment& command, const Moment& moment);
  Answer run(const Append& command, const Moment& moment) { return run_growing(command, moment); }
  Answer run(const SetRange& command, const Moment& moment) { return run_growing(command, moment); }
  Answer run(const PutMany& command, const Moment& moment);
  Answer run(const DeleteMany& command, const Moment& moment);
  Answer run(const TouchMany& command, const Moment& moment);
  Answer run(const DeleteRange& command, const Moment& moment);
  Answer run(const ExpireDue& command, const Moment& moment);
  Answer run(const Txn& command, const Moment& moment);

  [[nodiscard]] size_t memory_bytes() const { return grown_.capacity() + kept_bytes_; }

 private:
  Answer run(const Get& query, const Moment& moment);
  template <class Op>
  Answer run_growing(const Op& command, const Moment& moment);
  void run_as_one_change(std::span<const Txn::Op> ops, const Moment& moment,
                         std::vector<OpAnswer>& answers);
  [[nodiscard]] Status find_if(Spot& spot, const Condition& condition, bool with_previous,
                               Stamp at);
  [[nodiscard]] Status find_string(Spot& spot, Stamp at);
  [[nodiscard]] Status check_many(const PutMany& command, Stamp at);
  void write(Spot& spot, std::string_view value, const Lifetime& lifetime, Stamp at);
  Answer write_grown(Spot& spot, Stamp at);
  void remove(Spot& spot);
  [[nodiscard]] Status keep_item(Item item, Item& kept);
  [[nodiscard]] Revision revision() const { return keys_.log().revision(); }

  Keys& keys_;
  Undo& undo_;
  std::string grown_;             // the value that an append or a set_range makes
  std::deque<std::string> kept_;  // copies that the current answer points to
  size_t kept_bytes_ = 0;
};

// Refuses a command that would cost more than limits::kKvWorkBytesMax, or more than its entry has
// left.
[[nodiscard]] Status check_work(const Keys& keys, const Command& command, Stamp at);
[[nodiscard]] bool holds(const Keys& keys, const Compare& compare, KeyspaceId keyspace, Stamp at);
// Records the token of a fence, or refuses it because a later one was there.
[[nodiscard]] Status pass_fence(Keys& keys, KeyspaceId keyspace, const Fence& fence, Stamp at);
[[nodiscard]] Answer take_tokens(Keys& keys, const RateLimit& command, Stamp at);

}  // namespace quorate::service::kv
