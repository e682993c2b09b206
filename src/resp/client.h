// SPDX-License-Identifier: Apache-2.0
// Client: the state of a connection for its commands: its name, its MULTI, its WATCH, and the order
// of its commands.
//
// A pipeline behaves as if its commands ran one after the other, though many are in flight:
//   1. Redis's commands on keys keep their order in the lane of their group (pipeline.h);
//   2. of the others, reads wait for earlier writes and writes for earlier reads, and all the rest
//      waits for everything before it (running_). A write to a leader elsewhere may have to be sent
//      twice, so it waits while one to a slot of its keys is on its way there (forwarded_).
//
// If access is controlled, a client always has a caller, which has no rights until AUTH or HELLO.
// No command runs on credentials that were last checked more than a second ago, so that deleting or
// changing a user also affects open connections.
//
// The keyspace in use is also looked up again each second: one that was dropped and created again
// with the same name has another number.
//
// Writes to different groups may become visible in any order, as in Redis Cluster.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/hash.h"
#include "resp/context.h"
#include "resp/pipeline.h"
#include "resp/protocol/connection.h"
#include "resp/protocol/session.h"

namespace quorate::resp {

class Client final : public Session {
 public:
  using Answered = UniqueFunction<void(const Status&, std::string_view reply)>;

  Client(Context& context, Connection& connection);

  [[nodiscard]] Taken take_command(Arguments arguments) override;
  [[nodiscard]] bool send_gathered() override;
  void on_gone() override;

  // ---- for the rows ---------------------------------------------------------------------------
  [[nodiscard]] Context& context() { return context_; }
  [[nodiscard]] Connection& connection() { return connection_; }

  [[nodiscard]] Taken once(Arguments arguments);
  [[nodiscard]] Taken fence(Arguments arguments);
  [[nodiscard]] Taken read_at_level(Arguments arguments);
  void multi(Reply& reply);
  void discard(Reply& reply);
  void exec(Ticket ticket);
  void watch(Arguments keys, Ticket ticket);
  void unwatch();
  void reset();
  // A command waits, perhaps for long. `give_up` answers it if the peer disconnects before.
  void begin_wait(UniqueFunction<void()> give_up) { give_up_ = std::move(give_up); }
  void end_wait() { give_up_ = nullptr; }
  [[nodiscard]] bool is_waiting() const { return give_up_ || is_blocked(); }
  // Logs the client in; if the credentials are invalid, nothing changes.
  void admit(const listener::Credentials& credentials, UniqueFunction<void(const Status&)> done);
  [[nodiscard]] const Caller* caller() const { return caller_.get(); }
  // For the audit log: the present command was refused for lack of rights.
  void note_refusal() const { audit(last_command(), "403"); }
  void audit(std::string_view action, std::string_view outcome) const;
  // Checks the credentials again once per second. A changed password takes some time to check.
  void admit_again(Instant now);
  // Calls `then` as soon as the rights are up to date, which is usually at once.
  void with_present_rights(UniqueFunction<void()> then);
  // True if the client is not logged in, or its user was deleted.
  [[nodiscard]] bool is_nobody() const;
  // From now on all commands on keys use this keyspace, if it exists.
  void use(const std::string& keyspace, UniqueFunction<void(const Status&)> done);
  [[nodiscard]] kv::KeyspaceId keyspace() const { return keyspace_; }
  void select(Arguments arguments, Reply& reply);
  [[nodiscard]] redis::Db db() const { return db_; }
  // The keyspace of the selected database.
  [[nodiscard]] kv::KeyspaceId database() const { return kv::keyspace_of(keyspace_, db_); }
  // True if the user has these rights for the key, and so for all keys that begin with it.
  [[nodiscard]] bool may(uint8_t rights, std::string_view key) const;

  // ---- Redis's commands on keys: data.cc ------------------------------------------------------
  // These run a command of the machine, in each group of the keyspace or in the first. They check
  // no rights. REQUIRES: nothing else is in flight.
  void run_everywhere(Arguments words, Answered done);
  void ask(Arguments words, Answered done);
  // The error if the client may not run the command now, or nothing.
  [[nodiscard]] std::string command_error(const redis::Command& command, Arguments arguments);
  // Adds the keys of a command, which are in uses() afterwards; false if they are in another group.
  [[nodiscard]] bool add_route(const redis::Command& command, Arguments arguments, Route& route);
  [[nodiscard]] const redis::KeyUses& uses() const { return uses_; }
  // Registers the keys of a command for CLIENT TRACKING if the command may read them. The command
  // must get its ticket in this turn of the loop.
  void track_reads(const redis::Command& command, const redis::KeyUses& uses);
  [[nodiscard]] Pipeline& pipeline_of(GroupId group);
  // Sends a Run with the options of the present command. REQUIRES: nothing else is in flight.
  void start(GroupId group, Batch batch, Batch::Done done);
  // Ends a command with its failure or its reply. Without an answer, a plain one closes the
  // connection.
  void finish(Ticket ticket, const Status& status, bool is_plain,
              UniqueFunction<void(Reply&)> write);

  [[nodiscard]] bool is_blocked() const { return blocked_ != nullptr && blocked_->is_waiting(); }
  // REQUIRES: is_blocked().
  void unblock(bool with_error);
  void end_blocking() { blocked_.reset(); }
  [[nodiscard]] uint64_t id() const { return id_; }
  // A name for the hold of a pop: this connection in the whole cluster, and a new number.
  [[nodiscard]] std::string next_pop_id();
  // A pop replaces the hold of the one before it in the same series.
  uint64_t pop_series = 0;
  uint64_t last_pop_end = 0;  // in the output of the connection
  bool pops_at_once = false;  // its last blocking command did not wait
  bool is_tracking = false;
  size_t subscriptions = 0;

  // ---- for rows that send by themselves (Pipelined) -------------------------------------------
  // The assumed size of an answer if nothing is known about it.
  static constexpr size_t kUnknownBytes = 64 * 1024;
  // Returns the place of the answer, or nothing if earlier commands have to end first.
  [[nodiscard]] std::optional<Ticket> begin_read(size_t expected = kUnknownBytes);
  // The same for a write of these keys, whose values have so many bytes.
  [[nodiscard]] std::optional<Ticket> begin_write(kv::KeyspaceId keyspace, Arguments keys,
                                                  size_t bytes = 0);
  // Returns the place for a command that waits for all others, and that the next ones wait for.
  [[nodiscard]] std::optional<Ticket> begin_alone();
  // The options of the present command, valid until it is taken.
  [[nodiscard]] kv::WriteOptions write_options() const {
    return {.key = once_, .fence = fence_, .caller = caller()};
  }
  [[nodiscard]] kv::ReadOptions read_options() const {  // likewise
    return {.mode = mode_, .caller = caller()};
  }
  // Answers with the error in a command.
  Taken refuse(std::string_view error);

  // The flags and words of CLIENT LIST.
  std::string name;
  std::string library_name;
  std::string library_version;
  bool read_only = false;
  bool no_evict = false;
  bool no_touch = false;

  uint64_t watch_id = 0;  // of KV.WATCH; 0: none
  void end_watch();
  [[nodiscard]] int64_t queued() const;  // -1: no MULTI
  [[nodiscard]] size_t watched() const { return watches_ == nullptr ? 0 : watches_->keys.size(); }
  [[nodiscard]] std::string_view last_command() const;
  [[nodiscard]] uint64_t commands() const { return commands_; }

 private:
  enum class Running : uint8_t { kPipelines, kReads, kWrites, kAlone };

  // A command of a MULTI; its arguments are views of the Multi's own bytes.
  struct Queued {
    const Table::Entry* entry;
    std::vector<std::string_view> arguments;
    bool is_in_machine;
  };
  struct Multi {
    explicit Multi(listener::ByteShare taken) : share(std::move(taken)) {}

    listener::ByteShare share;
    std::deque<std::string> bytes;
    std::vector<Queued> commands;
    size_t size = 0;
    bool broken = false;       // a command could not be queued: EXEC refuses
    size_t cluster_reads = 0;  // commands that look at the whole cluster
  };
  struct Watched {
    redis::Db db;
    std::string key;
    Revision modified;  // zero: it was absent
    uint64_t ends;      // kv::Item::ends()
    Revision since;     // of the group, when the key was absent
  };
  struct Watches {
    explicit Watches(listener::ByteShare taken) : share(std::move(taken)) {}

    listener::ByteShare share;
    std::vector<Watched> keys;
    size_t size = 0;
  };
  struct Exec;  // one MULTI on its way

  [[nodiscard]] std::string_view access_error(const Table::Entry& entry);
  void set_caller(CallerRef caller);  // null: none
  [[nodiscard]] bool must_wait_for_rights();
  void find_keyspace_again();
  [[nodiscard]] Table::Entry* find(Arguments arguments, std::string& error);
  // Writes a reply behind those of the commands that are still in flight.
  template <class Write>
  void write_in_order(Write&& write) {
    const auto counted = [&](Reply& reply) {
      const size_t begin = reply.out().size();
      write(reply);
      const bool is_error = reply.out().size() > begin && reply.out()[begin] == '-';
      if (taken_ != nullptr && is_error) {
        ++taken_->stats.failed;
      }
    };
    if (connection_.in_flight() == 0) {
      Reply reply = connection_.reply();
      counted(reply);
    } else {
      connection_.finish(connection_.begin(nullptr), counted);
    }
  }
  void queue(Table::Entry& entry, Arguments arguments);
  [[nodiscard]] Taken run_or_start(Table::Entry& entry, Arguments arguments);

  [[nodiscard]] static std::string dropped_error();

  // data.cc
  [[nodiscard]] Taken run_on_keys(Table::Entry& entry, Arguments arguments);
  [[nodiscard]] bool read_here(Table::Entry& entry, Arguments arguments, GroupId group);
  [[nodiscard]] Taken run_alone(Table::Entry& entry, Arguments arguments, Route route);
  void run_in(const std::vector<GroupId>& groups, Arguments words, Answered done);
  void stop_speculations(Ticket ticket);

  // transaction.cc
  void add_watches(std::span<const Watched> keys, Reply& reply);
  [[nodiscard]] std::string plan_exec(Exec& exec, Batch& batch, Route& route);
  void write_exec(const Exec& exec, const kv::Ran& ran);

  Context& context_;
  Connection& connection_;
  const uint64_t id_;  // random
  uint64_t pops_ = 0;
  bool is_gone_ = false;                  // so its commands must not wait
  Table::Entry* taken_ = nullptr;         // the command that is being begun; else null
  const Table::Entry* latest_ = nullptr;  // of CLIENT LIST: begun, queued or refused
  Table::Entry* last_ = nullptr;          // found last by its name, which often comes again
  std::string last_name_;
  uint64_t commands_ = 0;
  Running running_ = Running::kAlone;
  redis::KeyUses uses_;  // of the current command; kept for its capacity
  std::vector<std::unique_ptr<Pipeline>> pipelines_;
  std::shared_ptr<Blocked> blocked_;
  std::set<uint16_t> forwarded_;  // slots with a write on its way to another node
  state::CommandKey once_;        // of the current command; none unless ONCE stands before it
  verb::Fence fence_;             // likewise, of FENCE
  state::ReadMode mode_;          // likewise, of READ
  CallerRef caller_;
  listener::Credentials credentials_;  // that were admitted
  Instant admitted_at_;
  bool is_being_admitted_ = false;
  std::vector<UniqueFunction<void()>> once_admitted_;
  uint64_t logins_ = 0;        // and resets
  std::string keyspace_name_;  // empty: the default one
  kv::KeyspaceId keyspace_;
  redis::Db db_ = 0;
  bool is_dropped_ = false;  // the keyspace
  Instant keyspace_found_at_;
  std::unique_ptr<Multi> multi_;
  std::unique_ptr<Watches> watches_;  // null before the first WATCH
  UniqueFunction<void()> give_up_;    // of the command that waits; it holds the connection
};

}  // namespace quorate::resp
