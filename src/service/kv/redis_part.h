// SPDX-License-Identifier: Apache-2.0
// RedisPart: what the machine needs for the commands of Redis, besides keys: undoing a command or a
// trial, sweeping the rows of removed collections, holds, listeners, and eviction. RedisStore: one
// keyspace as those commands see it.
//
//   chore  = garbage or hold
//   garbage: its name is 'g' and the prefix of rows that belong to no key; it has no bytes
//   hold:    its name is 'h' and the connection; end stamp, keyspace varint, db u8, holder bytes,
//            the command that puts back what was popped
//
//   1. The rows of each id belong to one key, or are garbage.
//   2. The journal has the table's changes since the outermost mark; without a mark it is empty.
//   3. All members but the interpreter and the times of use follow from the table.
#pragma once

#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "redis/interpreter.h"
#include "service/kv/state.h"
#include "state/journal.h"

namespace quorate::service::kv {

// True for the table key of a row that belongs to a running node, and so in no backup.
[[nodiscard]] bool is_subscription(std::string_view table_key);

class State::RedisPart {
 public:
  using MakeInterpreter = std::unique_ptr<redis::Interpreter> (*)();
  RedisPart(State& state, MakeInterpreter make) : state_(state), make_interpreter_(make) {}

  // ---- commands: redis_run.cc -------------------------------------------------------------------
  [[nodiscard]] Answer run(const Run& command, const Moment& moment);
  [[nodiscard]] Answer look(const Run& query, Stamp now);
  void begin_trial();
  void try_out(std::string_view bytes, const Moment& moment, Tried& tried);
  void end_trial(Breath* breath);
  [[nodiscard]] bool is_trying() const { return is_trying_; }

  // The changes since begin() are kept by end(), or undone. These calls may be nested.
  void begin();
  void end();
  // For a short command, which must not pause.
  void undo_at_once() {
    breath_ = nullptr;
    undo();
  }

  // ---- chores: redis_chores.cc ------------------------------------------------------------------
  // The head of a key, without its fields; that of a string has no rows.
  [[nodiscard]] static redis::Head head_of(const KeyRecord& record);
  void drop_rows(const redis::Head& head);
  void drop_shelves(KeyspaceId keyspace);
  [[nodiscard]] uint64_t sweep(uint64_t most);
  void release(std::string_view holder, bool gives_back, const Moment& moment);
  [[nodiscard]] uint64_t forget(uint64_t listener);
  [[nodiscard]] uint64_t subscriptions_of(uint64_t listener) const;
  [[nodiscard]] Stamp next_due() const;
  [[nodiscard]] DueStep due_step(Stamp now, const Heard& heard) const;

  // Notifications for the changes that no command of Redis has made.
  void notify(redis::Event event, std::string_view name, const Spot& spot) {
    if (!listeners_.empty()) {
      publish(event, name, spot);
    }
  }
  // Before: the spot still shows what was there before.
  void notify_put(const Spot& spot, bool sets_end) {
    if (!listeners_.empty()) {
      publish_put(spot, sets_end);
    }
  }

  // True if the leader may make room in a keyspace with this usage.
  [[nodiscard]] bool may_evict(KeyspaceId keyspace, const Amount& used) const;
  void note_use(std::string_view table_key, Stamp now) {
    if (!used_at_.empty()) {
      used_at_[slot_of_use(table_key)] = tick_of(now);
    }
  }

  // See State::derive().
  [[nodiscard]] bool derive(std::string_view key, std::string_view record, int64_t sign);
  void clear();
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const;

 private:
  friend class RedisStore;
  struct Mark {
    size_t journal;
    Revision revision;
    History::Mark history;
  };

  void undo();
  // Fails if an atomic Run has met a limit; the caller undoes it.
  [[nodiscard]] Result<Ran> perform(const Run& run, redis::Session& session);
  [[nodiscard]] bool conditions_hold(const Run& run, Stamp now) const;
  [[nodiscard]] redis::Outcome step(redis::Session& session, redis::Reply& reply);
  [[nodiscard]] Answer replay(const Run& effects, const Moment& moment);
  void run_quietly(redis::Session& session, std::string_view commands);

  // These keep the derived members up to date.
  void put(const Table::Place& place, std::string_view record);
  void erase(const Table::Place& place);
  void put(std::string_view key, std::string_view record) {
    put(state_.table_.locate(key), record);
  }
  void erase(std::string_view key) { erase(state_.table_.locate(key)); }
  // Returns true if none is left.
  bool erase_rows(std::string_view prefix, uint64_t& left);
  void hold(const Run& run, redis::Db db, std::string_view command);
  void publish(redis::Event event, std::string_view name, const Spot& spot);
  void publish_put(const Spot& spot, bool sets_end);

  [[nodiscard]] bool is_over_quota(KeyspaceId keyspace, const Amount& used) const;
  [[nodiscard]] std::string choose_victims(KeyspaceId home, Stamp now) const;
  [[nodiscard]] size_t slot_of_use(std::string_view table_key) const;
  [[nodiscard]] static uint32_t tick_of(Stamp now) {
    return static_cast<uint32_t>(now.millis() / 4);
  }

  State& state_;
  const MakeInterpreter make_interpreter_;
  std::unique_ptr<redis::Interpreter> interpreter_;

  Journal journal_;
  std::vector<Mark> marks_;
  Breath* breath_ = nullptr;  // of the command at hand
  bool is_trying_ = false;
  bool is_holding_ = false;  // the command at hand
  std::vector<std::string_view> words_;
  std::string replies_;
  std::string again_;
  std::string effects_;  // of the tried command at hand ...
  uint64_t digest_ = 0;  // ... and the state that it met
  std::string copied_;   // a value that may have been a view of the table
  std::string unpacked_;

  uint64_t garbage_ = 0;
  Due holds_;
  std::map<uint64_t, std::set<std::string, std::less<>>> listeners_;  // the keys of their rows
  std::map<uint64_t, Stamp> subscribed_at_;     // of each of them: a subscription is a sign of life
  std::map<KeyspaceId, std::string> policies_;  // of the keyspaces that evict
  std::vector<uint32_t> used_at_;               // by the hash of a key; empty if no keyspace evicts
};

class State::RedisStore final : public redis::Store {
 public:
  // A store without `run` holds nothing, and has no quota.
  RedisStore(State& state, KeyspaceId home, Stamp now, const Run* run = nullptr)
      : state_(state), part_(*state.redis_), home_(home), now_(now), run_(run) {}

  [[nodiscard]] redis::Key find(redis::Address at, bool with_value) const override;
  [[nodiscard]] const Table& table() const override { return state_.table_; }
  [[nodiscard]] std::string keys_prefix(redis::Db db) const override;
  [[nodiscard]] uint32_t keyspace() const override { return home_.value(); }
  [[nodiscard]] uint64_t revision() const override { return state_.revision_.value(); }
  [[nodiscard]] bool has_listeners() const override { return !part_.listeners_.empty(); }

  [[nodiscard]] Status put(redis::Address at, const redis::Key& key) override;
  void remove(redis::Address at, bool keeps_rows) override;
  void expire(redis::Address at, Stamp expires) override;
  void put_row(const Table::Place& place, std::string_view value) override;
  void erase_row(const Table::Place& place) override;
  void emit(std::string_view channel, std::string_view message, bool is_sharded) override;
  void hold(redis::Db db, std::string_view command) override;
  void begin() override;
  [[nodiscard]] Status commit() override;
  void undo() override {
    --depth_;
    part_.undo();
  }

 private:
  // A spot that keeps its name when the table changes.
  struct OwnSpot : Spot {
    OwnSpot(RedisStore& store, redis::Address at);
  };

  [[nodiscard]] bool has_quota() const {
    return run_ != nullptr && (state_.has_quota_ || run_->must_not_grow);
  }
  [[nodiscard]] Status check_growth() const;

  State& state_;
  RedisPart& part_;
  const KeyspaceId home_;
  const Stamp now_;
  const Run* const run_;
  size_t depth_ = 0;    // of the changes that have begun
  Amount used_before_;  // the outermost one; only if has_quota()
  uint64_t table_bytes_before_ = 0;
};

}  // namespace quorate::service::kv
