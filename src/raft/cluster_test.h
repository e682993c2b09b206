// SPDX-License-Identifier: Apache-2.0
// Cluster: the replicas of one group in memory, with their disks and the messages between them, for
// transcripts and the randomized test. It does exactly what an owner must do with a Ready. Each
// replica's disk has two copies: what was written, and what would survive a crash.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/prng.h"
#include "raft/node.h"

namespace quorate::raft::testing {

struct Disk {
  HardState state;
  SnapshotMeta snapshot;
  std::string image;              // the snapshot's bytes
  std::map<uint64_t, Entry> log;  // includes lost entries, whose terms are known
  std::set<uint64_t> lost;
  bool suspect = false;
  SnapshotMeta incoming;  // the snapshot being received
  std::string incoming_bytes;

  void write(const Entries& entries);
  void compact(Index through);
  [[nodiscard]] RestoredState restored() const;
};

// State and entries that are not synced yet, and the messages that must wait for them.
struct UnsyncedWrite {
  std::optional<HardState> state;
  Entries entries;
  std::vector<Message> after;
  PersistPoint point;
};

// The replicated state machine: a list of words.
struct Machine {
  Index applied;
  Stamp at;
  std::string words;
  void apply(const Entry& entry);
  [[nodiscard]] std::string image() const;
  void restore(const std::string& image);
};

struct Replica {
  Options options;
  Config initial;
  std::unique_ptr<Node> node;  // null while crashed
  Disk written;
  Disk durable;
  std::deque<UnsyncedWrite> unsynced;
  std::deque<std::function<void()>> io;  // snapshot work that the owner has not yet done
  Machine machine;
  Index apply_limit;  // the machine may apply up to this index
  std::set<uint64_t> waiting_reads;
  std::vector<ReadIndexResult> reads;  // waiting for the machine to reach their index
  Role role = Role::kFollower;
  Term term;
  uint64_t restarts = 0;
};

class Cluster {
 public:
  Instant now = Instant::from_nanos(1'000'000'000);
  bool auto_persist = true;
  bool auto_io = true;
  std::set<uint32_t> slow;  // replicas that ignore auto_persist
  std::set<uint32_t> lazy;  // replicas whose machines apply nothing
  bool trace = false;
  bool check = true;
  bool singly = false;   // use the single-append fast path where possible
  uint64_t singles = 0;  // appends that took the fast path
  std::map<uint32_t, Replica> replicas;
  std::deque<Message> network;
  std::set<std::pair<uint32_t, uint32_t>> cuts;  // from, to
  std::vector<std::string> events;
  // Called for each entry as a machine applies it, and for each served read.
  std::function<void(uint32_t, const Entry&)> on_apply;
  std::function<void(uint32_t, const ReadIndexResult&)> on_read;

  Replica& add(const Options& options, const Config& config);
  [[nodiscard]] Replica& at(uint32_t id);
  [[nodiscard]] Node& node(uint32_t id);
  void start(uint32_t id);
  void crash(uint32_t id);
  // Applies entries up to the index from the last Ready, as far as they can be read.
  void apply(uint32_t id);
  void propose(uint32_t id, Buffer payload);
  // Processes the replica's Readys until it has none left.
  void drain(uint32_t id);
  bool persist_one(uint32_t id);
  void persist(uint32_t id);
  bool io_one(uint32_t id);
  // Delivers a message to its receiver, encoding and decoding it on the way.
  void deliver(Message message);
  // Delivers all messages and those that they cause, until there are none.
  void run_until_idle();
  void tick(uint32_t id);
  // Advances time and ticks the replicas that are due. If `talking`, delivers messages at once.
  void advance(Duration span, bool talking);
  // Takes a snapshot of the machine's current state, but compacts the log only through `index`.
  void take_snapshot(uint32_t id, Index index);
  void say(const std::string& event) { events.push_back(event); }
  [[nodiscard]] uint32_t leader() const;  // the leader with the highest term, or 0

 private:
  [[nodiscard]] bool propose_single(uint32_t id, const Buffer& payload);
  [[nodiscard]] bool deliver_single(const Message& message, const Buffer& bytes);
  void handle(uint32_t id, Ready ready);
  void serve_log(uint32_t id, const LogReadRequest& read);
  void serve_snapshot(uint32_t id, const SnapshotReadRequest& read);
  void store_piece(uint32_t id, const SnapshotWriteRequest& piece);
  void install(uint32_t id, const SnapshotMeta& meta);
  void note_role(uint32_t id);
  void release_reads(uint32_t id);
};

[[nodiscard]] std::string render(const Message& message);
// Activates the mutant that QUORATE_MUTANT names, in a build that has mutants.
void choose_mutant();

}  // namespace quorate::raft::testing
