// SPDX-License-Identifier: Apache-2.0
// Client: the state of a connection for its commands: its name, its MULTI, its WATCH, and the order
// of its commands.
//
// A pipeline behaves as if its commands ran one after the other, though many are in flight:
//   1. reads wait for earlier writes, and writes for earlier reads; all other commands wait for
//      everything before them (running_);
//   2. writes of one group take effect in the order in which its leader receives them. A command to
//      a leader elsewhere may have to be sent twice and so arrive late. Hence a write waits while a
//      write to a slot of its keys is on its way to another node (forwarded_).
//
// If access is controlled, a client has no rights until AUTH or HELLO. Its credentials are checked
// again each second, so that deleting or changing a user also affects open connections.
//
// The keyspace in use is also looked up again each second: one that was dropped and created again
// with the same name has another number.
//
// Writes to different groups may become visible in any order, as in Redis Cluster.
#pragma once

#include <bitset>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/hash.h"
#include "edge/resp/connection.h"
#include "edge/resp/session.h"
#include "service/kv/edge/resp/context.h"

namespace quorate::edge::resp {

class Client final : public Session {
 public:
  Client(Context& context, Connection& connection) : context_(context), connection_(connection) {
    set_caller(nullptr);
  }

  [[nodiscard]] Taken take(Arguments arguments) override;
  [[nodiscard]] bool send_gathered() override;
  void on_gone() override;

  // ---- for the rows ---------------------------------------------------------------------------
  [[nodiscard]] Context& context() { return context_; }
  [[nodiscard]] Connection& connection() { return connection_; }

  void multi(Reply& reply);
  void discard(Reply& reply);
  void exec(Ticket ticket);
  void watch(Arguments keys, Ticket ticket);
  void unwatch();
  void reset();
  // A command waits, perhaps for long. `give_up` answers it if the peer disconnects before.
  void begin_wait(UniqueFunction<void()> give_up) { give_up_ = std::move(give_up); }
  void end_wait() { give_up_ = nullptr; }
  // Logs the client in; if the credentials are invalid, nothing changes.
  void admit(const Credentials& credentials, UniqueFunction<void(const Status&)> done);
  [[nodiscard]] const Caller* caller() const { return caller_.get(); }
  // For the audit log: the present command was refused for lack of rights.
  void note_refusal() const { note_deed(last_command(), "403"); }
  void note_deed(std::string_view deed, std::string_view outcome) const;
  // Checks the credentials again once per second, so that changed rights affect open connections.
  void admit_again(Instant now);
  // True if the client is not logged in, or its user was deleted.
  [[nodiscard]] bool is_nobody() const { return context_.gate != nullptr && caller_ == nullptr; }
  // From now on all commands on keys use this keyspace, if it exists.
  void use(const std::string& keyspace, UniqueFunction<void(const Status&)> done);
  [[nodiscard]] service::kv::KeyspaceId keyspace() const { return keyspace_; }

  // ---- for rows that send by themselves (Flow) ------------------------------------------------
  // The assumed size of an answer if nothing is known about it.
  static constexpr size_t kUnknownBytes = 64 * 1024;
  // The size of the values in the answers of the operations.
  [[nodiscard]] size_t expected_bytes(const Ops& ops) const;
  // Returns the place of the answer, or nothing if earlier commands have to end first.
  [[nodiscard]] std::optional<Ticket> begin_read(size_t expected = kUnknownBytes);
  // `touched` has an operation for each key. `group` is the group of all keys, if it is known.
  [[nodiscard]] std::optional<Ticket> begin_write(const Ops& touched, GroupId group = {},
                                                  size_t expected = 0);
  // The options of the present command, valid until it is taken.
  [[nodiscard]] service::kv::WriteOptions write_options() const {
    return {.key = once_, .fence = fence_, .caller = caller()};
  }
  [[nodiscard]] service::kv::ReadOptions read_options() const {  // likewise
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
  enum class Running : uint8_t { kReads, kWrites, kAlone };
  using Slots = std::bitset<kSlots>;

  // A command of a MULTI; its arguments are views of the Multi's own bytes.
  struct Queued {
    const Table::Entry* entry;
    std::vector<std::string_view> arguments;
  };
  struct Multi {
    explicit Multi(ByteShare taken) : share(std::move(taken)) {}

    ByteShare share;
    std::deque<std::string> bytes;
    std::vector<Queued> commands;
    size_t size = 0;
    bool broken = false;  // a command could not be queued: EXEC refuses
    size_t looks = 0;     // commands that look at the whole cluster
  };
  struct Watched {
    std::string key;
    Revision modified;  // zero: it was absent
    uint64_t ends;      // kv::Item::ends()
  };
  struct Watches {
    explicit Watches(ByteShare taken) : share(std::move(taken)) {}

    ByteShare share;
    std::vector<Watched> keys;
    size_t size = 0;
  };
  struct Exec;  // one MULTI on its way

  [[nodiscard]] std::string_view turned_away(const Table::Entry& entry);
  void set_caller(CallerRef caller);
  void find_keyspace_again();
  [[nodiscard]] Table::Entry* find(Arguments arguments, std::string& error);
  // Writes an answer in the order of replies, whatever is in flight before it.
  template <class Write>
  void answer(Write&& write) {
    const auto counted = [&](Reply& reply) {
      const size_t begin = reply.out().size();
      write(reply);
      const bool is_error = reply.out().size() > begin && reply.out()[begin] == '-';
      if (taken_ != nullptr && is_error) {
        ++taken_->figures.failed;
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
  [[nodiscard]] Taken once(Arguments arguments);
  [[nodiscard]] Taken fence(Arguments arguments);
  [[nodiscard]] Taken at_level(Arguments arguments);
  [[nodiscard]] Taken alone(Table::Entry& entry, Arguments arguments);

  // keyed.cc
  [[nodiscard]] Taken on_keys(Table::Entry& entry, Arguments arguments);
  [[nodiscard]] Taken read(Table::Entry& entry, GroupId group, const Form& form);
  void read_elsewhere(Ticket ticket, const Form& form);
  void send(Ticket ticket, GroupId group, const Form& form);
  void send_spread(Ticket ticket, const Form& form);
  [[nodiscard]] bool may_send(const Ops& touched, GroupId common);
  [[nodiscard]] bool is_on_its_way(const service::kv::Txn::Op& op) const;
  [[nodiscard]] bool follows_writes(std::optional<GroupId> group) const;
  [[nodiscard]] bool may_gather(std::optional<GroupId> group) const;
  [[nodiscard]] Taken gather(const Row& row, Arguments arguments, GroupId group, const Form& form);
  void forget_forwarded();
  [[nodiscard]] std::optional<service::LocalRead> read_here(GroupId group);
  template <class Op>
  [[nodiscard]] service::kv::OpAnswer look(const service::kv::State& state, const Op& query,
                                           Stamp now) const;

  // transaction.cc
  void add_watches(std::span<const std::string> names, const service::kv::Items& items,
                   Reply& reply);
  [[nodiscard]] std::shared_ptr<Exec> build_exec();
  void run_exec(const std::shared_ptr<Exec>& exec, Ticket ticket);
  void tell_exec(const Exec& exec, std::span<const service::kv::OpAnswer> answers, Stamp now);

  // Consecutive writes to a group that is led by another node; they are sent together.
  struct Gathered {
    struct Part {
      Ticket ticket;
      Form form;
      size_t begin;
      size_t count;
    };
    GroupId group = {};
    size_t bytes = 0;
    std::deque<std::string> words = {};  // arguments: the operations are their views
    Ops ops = {};
    std::vector<Part> parts = {};
  };
  struct Sending {
    Gathered all;
    std::vector<std::pair<size_t, size_t>> left;  // ranges of parts; the next one stands last
  };
  void send_parts(const std::shared_ptr<Sending>& sending);
  void tell_parts(std::span<const Gathered::Part> parts, const Status& status,
                  const service::kv::TxnDone& done);

  Context& context_;
  Connection& connection_;
  Gathered gathered_;
  Table::Entry* taken_ = nullptr;         // the command that is being begun; else null
  const Table::Entry* latest_ = nullptr;  // of CLIENT LIST: begun, queued or refused
  Table::Entry* last_ = nullptr;          // found last by its name, which often comes again
  std::string last_name_;
  uint64_t commands_ = 0;
  Running running_ = Running::kAlone;
  Ops ops_;  // of the command at hand; kept for its capacity
  std::vector<service::kv::OpAnswer> answers_;
  std::unique_ptr<Slots> forwarded_;  // slots with a write on its way to another node
  std::vector<uint16_t> forwarded_list_;
  service::CommandKey once_;  // of the command at hand; none unless ONCE stands before it
  service::Fence fence_;      // likewise, of FENCE
  service::ReadMode mode_;    // likewise, of READ
  CallerRef caller_;
  Credentials credentials_;  // that were admitted
  Instant admitted_at_;
  uint64_t logins_ = 0;        // and resets
  std::string keyspace_name_;  // empty: the default one
  service::kv::KeyspaceId keyspace_;
  bool is_dropped_ = false;  // the keyspace
  Instant keyspace_found_at_;
  std::unique_ptr<Multi> multi_;
  std::unique_ptr<Watches> watches_;  // null before the first WATCH
  UniqueFunction<void()> give_up_;    // of the command that waits; it holds the connection
};

void place_in(service::kv::KeyspaceId keyspace, Ops& ops);
[[nodiscard]] GroupId group_of(const service::kv::Api& kv, const service::kv::Txn::Op& op);
// The group of all keys of the operations; nothing if there are several. Before: not empty.
[[nodiscard]] std::optional<GroupId> common_group(const service::kv::Api& kv, const Ops& ops);
// The error in the keys or values of the operations, or nothing.
[[nodiscard]] std::string check(const Ops& ops);
[[nodiscard]] bool reads_only(const Ops& ops);
[[nodiscard]] std::string_view key_of(const service::kv::Txn::Op& op);

}  // namespace quorate::edge::resp
