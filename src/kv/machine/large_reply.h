// SPDX-License-Identifier: Apache-2.0
// The state machine's part in a read whose reply does not fit into a frame between nodes. The
// leader builds such a reply during a speculative execution, and leaves it in its node's
// LargeReplyStore. The answer carries only an id. resp/client/large_replies.h describes the whole
// path.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

#include "redis/wire/reply.h"
#include "state/machine.h"

namespace quorate::kv {

// The store is local to a node, so only a speculative execution may use it.
class LargeReplyStore {
 public:
  virtual ~LargeReplyStore() = default;
  // Never returns zero.
  [[nodiscard]] virtual uint64_t new_id() = 0;
  // Sets the memory that is reserved for a reply. If the node has no room, it releases the reply's
  // memory and returns false.
  [[nodiscard]] virtual bool reserve(uint64_t id, size_t bytes) = 0;
  // Keeps a reply until it is fetched. REQUIRES: reserve() has just succeeded for its size.
  virtual void put(uint64_t id, std::string bytes) = 0;
  virtual void erase(uint64_t id) = 0;
};

// Raises the limit of a ReplyWriter. While the reply grows, it reserves memory for it, and yields
// to the event loop.
class LargeReplyBuilder final : private redis::ReplyWriter::GrowthObserver {
 public:
  // `yielder` may be null.
  LargeReplyBuilder(LargeReplyStore& store, redis::ReplyWriter& reply, state::Yielder* yielder);
  ~LargeReplyBuilder();
  LargeReplyBuilder(const LargeReplyBuilder&) = delete;
  LargeReplyBuilder& operator=(const LargeReplyBuilder&) = delete;

  // Moves the reply to the store, and returns its id. Returns zero if the reply is small enough for
  // an answer, or if lacks_memory().
  [[nodiscard]] uint64_t finish();
  [[nodiscard]] bool lacks_memory() const { return lacks_memory_; }

 private:
  bool allow_growth(size_t bytes) override;

  LargeReplyStore& store_;
  redis::ReplyWriter& reply_;
  state::Yielder* const yielder_;
  uint64_t id_;  // zero once the store owns the reply
  bool lacks_memory_ = false;
};

}  // namespace quorate::kv
