// SPDX-License-Identifier: Apache-2.0
// BackingClient: the part of a request for a backed keyspace that runs on the client's node. It
// hides the backing store from the cache's verbs, which see an ordinary keyspace:
//
//   a read of an unknown key              has the leader fetch the key, and is repeated
//   a write on condition of existence     is preceded by such a read
//   with write-through, any response      waits until the writes that it reflects are saved
#pragma once

#include <memory>
#include <string>
#include <string_view>

#include "kv/client/keyspaces.h"
#include "state/proposer.h"
#include "verb/waiters.h"

namespace quorate::service::cache {

// Sends a Put of the cache's own, which no limit on memory refuses.
void propose_internal(Proposer& cluster, GroupId group, const kv::Put& put, DoneOf<kv::Put> done);

class BackingClient {
 public:
  BackingClient(Proposer& cluster, const kv::Keyspaces& keyspaces, Waiters& waiters)
      : cluster_(cluster), keyspaces_(keyspaces), waiters_(waiters) {}

  // Returns the callback for the group's response to `get`, which passes the final one to `done`.
  [[nodiscard]] Done complete_read(const state::Query& query, const kv::Get& get, Done done);
  // REQUIRES: the command is for the keys of a volatile group.
  void propose(const state::Command& command, Done done);
  // Calls `done` when the writes of a partition up to `index` are saved, or cannot be saved now.
  void await_save(GroupId group, kv::KeyspaceId keyspace, Index index,
                  UniqueFunction<void(const Status&)> done);

 private:
  struct PendingRead {
    GroupId group;
    kv::KeyspaceId keyspace;
    bool with_value = true;
    Duration timeout;
    Done done;
    std::string key = {};
    int fetch_count = 0;
    bool has_marker = false;  // the next attempt is a read
  };
  using PendingReadRef = std::shared_ptr<PendingRead>;

  void on_read(const PendingReadRef& read, const Status& status, std::string_view answer,
               const AnswerOrigin& origin);
  void request_fetch(uint64_t id, const PendingReadRef& read);
  void read_again(uint64_t id, const PendingReadRef& read);
  [[nodiscard]] Done respond_when_saved(kv::KeyspaceId keyspace, bool is_write, Done done);

  Proposer& cluster_;
  const kv::Keyspaces& keyspaces_;
  Waiters& waiters_;
};

}  // namespace quorate::service::cache
