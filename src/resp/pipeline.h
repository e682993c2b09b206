// SPDX-License-Identifier: Apache-2.0
// Lane: the way of one connection's Redis commands to one group.
//
// It has one Run in flight. The commands that a pipeline adds meanwhile become the next one, so
// they keep their order wherever the leader is. A Run that only reads goes as a query; if the
// machine answers that it must write, or that it takes long, it goes again as a command. A Run that
// was certainly not carried out is repeated until its time is over.
//
// A plain client gets no error for a lost leader, because the workers of many job frameworks end at
// one. If the outcome stays unknown, its connection is closed, as it would be by a Redis that
// fails.
#pragma once

#include <string>
#include <vector>

#include "kv/api.h"
#include "redis/command.h"
#include "resp/protocol/connection.h"

namespace quorate::resp {

class Client;

// The commands of one Run.
struct Batch {
  using Done = UniqueFunction<void(const Status&, const kv::Ran&)>;

  void add(const redis::Command& command, Arguments arguments);

  std::string commands = {};
  uint16_t slot = 0;  // of a key; it names the partition
  bool writes = false;
  bool has_speculative = false;
  // A pipeline has the place of each reply, ...
  std::vector<Ticket> tickets = {};
  // ... and others have a callback, which keeps alive what `run` and `options` have views of.
  Done done = {};
  kv::Run run = {};  // its kind, conditions and holder
  kv::WriteOptions options = {};
  state::ReadMode mode = {};
};

class Pipeline {
 public:
  Pipeline(Client& client, GroupId group) : client_(client), group_(group) {}

  [[nodiscard]] GroupId group() const { return group_; }
  [[nodiscard]] bool is_idle() const { return !is_busy_ && next_.tickets.empty(); }
  // True if a command of a pipeline may join the next Run.
  [[nodiscard]] bool has_room(uint16_t slot, const redis::Command& command, size_t bytes) const;
  void add(const redis::Command& command, Arguments arguments, uint16_t slot, Ticket ticket);
  // Sends the next Run of the pipeline unless one is in flight; returns true if it did.
  bool flush();
  // Sends a Run that is not part of a pipeline, after those that were started before it.
  void start(Batch batch);

 private:
  void send();
  [[nodiscard]] bool send_as_put(const kv::WriteOptions& options);
  void send_later(Duration pause);
  void on_answer(const Status& status, const kv::Ran& ran);
  void on_failure(const Status& status);
  void deliver(const kv::Ran& ran);
  void end(const Status& status, const kv::Ran& ran);

  Client& client_;
  const GroupId group_;
  Batch next_;
  Batch sent_;
  std::vector<Batch> started_;  // while another one was in flight
  bool is_busy_ = false;
  int64_t retries_ = 0;
  Instant deadline_;
};

// True if the cluster gave no answer to a Run, whether or not it was carried out.
[[nodiscard]] bool is_unanswered(const Status& status);

}  // namespace quorate::resp
