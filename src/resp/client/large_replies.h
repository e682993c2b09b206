// SPDX-License-Identifier: Apache-2.0
// LargeReplies: holds the replies of a node that do not fit into a frame between nodes, and brings
// them to the client's node.
//
//   the client's node                         the leader
//   Pipeline ---- the read -----------------> stops at 15 MiB, and answers kLargeReply
//            ---- the read, speculative ----> builds the reply in time slices; put()
//            <--- the id and the size -------
//   fetch()  ---- id, offset ---------------> read_chunk(), until the last piece frees the reply
//   Connection: sends the buffer as fast as the client reads
//
// The reply comes from one state of the partition, which is free again once the reply is built. The
// client gets its first byte only when its node has the whole reply, so the read can be repeated if
// the leader fails. Each of the two nodes has one copy, which counts against its budget for unsent
// replies.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>

#include "base/function.h"
#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "env/clock.h"
#include "env/timer.h"
#include "kv/machine/large_reply.h"
#include "listener/byte_budget.h"

namespace quorate::resp {

class LargeReplies final : public kv::LargeReplyStore {
 public:
  // Large replies leave this much of the budget to ordinary ones.
  static constexpr size_t kHeadroomBytes = 32 * 1024 * 1024;
  // A reply is dropped if no piece of it is fetched for this long.
  static constexpr Duration kIdleTimeout = Duration::seconds(5);

  struct Location {
    NodeId node;
    uint64_t id = 0;
    size_t bytes = 0;
  };
  // Calls read_chunk() on another node. `done` gets an empty piece if that fails.
  using ReadFromPeer = std::function<void(NodeId, std::string_view request,
                                          UniqueFunction<void(std::string_view chunk)> done)>;
  using FetchCallback = UniqueFunction<void(Result<std::string>)>;

  // `seed` must differ between nodes and restarts, so that an id never refers to another reply.
  LargeReplies(const env::Clock& clock, env::Timer& timer, uint64_t seed,
               ReadFromPeer read_from_peer);
  // Makes replies count against `budget` instead of a budget of their own. `on_budget_exhausted` is
  // called from the event loop after a reply has found no room.
  void share_budget(std::shared_ptr<listener::ByteBudget> budget,
                    UniqueFunction<void()> on_budget_exhausted);

  [[nodiscard]] uint64_t new_id() override { return ++last_id_; }
  [[nodiscard]] bool reserve(uint64_t id, size_t bytes) override;
  void put(uint64_t id, std::string bytes) override;
  void erase(uint64_t id) override { replies_.erase(id); }

  // Removes a reply from the node that has it, and passes it to `done`, which must account for its
  // memory from then on. Fails with kUnavailable if the reply is lost, or with
  // out_of_memory_error().
  void fetch(const Location& location, FetchCallback done);
  // Serves another node's fetch(). The request is an id (u64) and an offset (u64). Returns an empty
  // string if the reply is unknown. A request that reaches the end of the reply removes it.
  [[nodiscard]] std::string read_chunk(std::string_view request);

  [[nodiscard]] static Status out_of_memory_error();

 private:
  struct Reply {
    listener::ByteReservation reservation;
    size_t reserved_bytes = 0;
    std::string bytes = {};
    Instant used_at = {};
  };

  void fetch_next_chunk(const Location& location, uint64_t local_id, FetchCallback done);
  [[nodiscard]] std::string extract(uint64_t id);
  void erase_when_idle(uint64_t id);

  const env::Clock& clock_;
  env::Timer& timer_;
  const ReadFromPeer read_from_peer_;
  std::shared_ptr<listener::ByteBudget> budget_;
  UniqueFunction<void()> on_budget_exhausted_;
  uint64_t last_id_;
  std::map<uint64_t, Reply> replies_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::resp
