// SPDX-License-Identifier: Apache-2.0
// State: the key-value machine of one group.
//
// All keys and buckets are in one Table (record.h), so that snapshot and digest cover all of them;
// records that expire are also in a Due. Besides the table there is one number, the revision. It
// grows by one with each change of a key's value or expiry, of a row, of a keyspace's settings and
// of its indexes, and with each message. The commands of Redis run in a part of their own
// (redis_part.h).
//
//   1. An expired key counts as missing: reads skip it, and a write removes it first (with a change
//      of its own), so that nothing depends on when the leader's expiry command comes.
//   2. due_ holds exactly the (expiry, table key) of all records that expire.
//   3. A refusal changes nothing, except that it may remove an expired key and update a fence.
//   4. No answer is larger than a request may be.
//   5. A ready index has an entry for each key that has a value for it, and no other entries.
//   6. No write makes a keyspace larger than its quota, unless it evicts keys, and none changes a
//      dropped one.
//   7. No command costs more work than limits::kKvWorkBytesMax, and those of one entry of the log
//      little more than kKvEntryWorkBytesMax together: further ones are refused and change nothing.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "service/kv/answers.h"
#include "service/kv/commands.h"
#include "service/kv/history.h"
#include "service/kv/record.h"
#include "state/due.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/table.h"
#include "verb/machine_verbs.h"

namespace quorate::service::kv {

class State : public MachineVerbs<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  struct Options {
    uint64_t hash_seed = 0;  // of the table; see Table
    size_t history_bytes_max = limits::kKvHistoryBytesMax;
    // The size of one step that builds, clears or drops, when the leader requests it.
    uint64_t tend_items = limits::kExpireItemsMax;
    // Called at the first script that this replica tries. Without it, scripts are refused.
    std::unique_ptr<redis::Interpreter> (*make_interpreter)() = nullptr;
  };
  State() : State(Options{}) {}
  explicit State(const Options& options);
  ~State() override;

  // Before: the command passed check(). The answer's views are good until the next apply().
  [[nodiscard]] Answer apply(const Command& command, const Moment& moment);
  // Decodes, applies and encodes a Put, which is the most frequent command. See Quick in
  // registry.h.
  [[nodiscard]] bool apply_quickly(std::string_view bytes, const Moment& moment,
                                   std::string* answer);
  // See Hosted.
  [[nodiscard]] static Effort effort_of(std::string_view command);
  void begin_trial();
  void try_out(std::string_view command, const Moment& moment, Tried& tried);
  void end_trial(Breath* breath);
  void prefetch_self(int step) const;
  // For commands on one key.
  [[nodiscard]] uint64_t prefetch(std::string_view bytes) const;
  void prefetch_more(uint64_t hint) const { table_.prefetch_entry(hint); }
  // Before: the query passed check().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // The hot path of reads, without a variant. found() is false if the key does not exist. A
  // compressed value is decompressed, and then stays valid for at least one more call.
  [[nodiscard]] Item get(KeyspaceId keyspace, std::string_view key, Stamp now) const;
  // For a query that reads several keys: values that were decompressed before stay valid until the
  // next get() or query(). Leaves out the value if the query does not ask for it.
  [[nodiscard]] Item get_more(const Get& query, Stamp now) const;
  // Runs one command of Redis as a read, in the keyspace and with the rights of `run`.
  [[nodiscard]] redis::Outcome read(const Run& run, redis::Arguments words, Stamp now,
                                    redis::Reply& reply) const;

  [[nodiscard]] Revision revision() const { return revision_; }
  [[nodiscard]] const History& history() const { return history_; }
  // The usage of one keyspace: the same as the answer to Stats, without the values of the whole
  // group.
  [[nodiscard]] Usage usage(KeyspaceId keyspace) const;
  // The number of keys and bytes in all keyspaces.
  [[nodiscard]] Usage usage() const;
  // True if the keyspace was dropped and its last key is gone.
  [[nodiscard]] bool is_removed(KeyspaceId keyspace) const;

  // At most the year 2262, or never, so that the time from now until then fits into a Duration.
  [[nodiscard]] Stamp next_due() const;
  [[nodiscard]] DueStep due_step(Stamp now, const Heard& heard) const;
  [[nodiscard]] std::string due_command(Stamp now) const;
  // The subjects of heartbeats are listeners.
  void subjects(const Query& query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_subject(std::string_view subject) const;
  // Grows with each message, and each change that a blocked client may wait for.
  [[nodiscard]] uint64_t news() const { return news_; }

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece) {
    return table_.restore_piece(piece, this);
  }
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t digest() const;
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work() - paused_work_; }
  [[nodiscard]] size_t memory_bytes() const;

 private:
  // A key and its record; an expired key has none. A compressed value is empty until open().
  struct Spot : KeyRecord {
    Spot(KeyspaceId space, std::string_view called)
        : keyspace(space), name(called), key(space, RecordKind::kKey, called) {}
    Spot(const Spot&) = delete;
    Spot& operator=(const Spot&) = delete;
    KeyspaceId keyspace;
    std::string_view name;
    TableKey key;
    Table::Place place;
    std::string unpacked;
  };
  // Counts keys and values. A compressed value counts with its original size; `saved` is the
  // difference.
  struct Amount {
    int64_t keys = 0;
    int64_t bytes = 0;
    int64_t saved = 0;
    int64_t expiring = 0;
  };
  struct Index {
    std::string name;
    IndexRecord record;
    uint64_t entries = 0;  // derived
  };
  struct Space {
    uint64_t keys = 0;  // derived
    uint64_t bytes = 0;
    uint64_t saved = 0;
    uint64_t expiring = 0;  // keys with an end
    SpaceRecord record;
    bool has_record = false;
    std::vector<Index> indexes = {};  // in order of names
  };
  // An index entry that is added or removed together with a change of its key.
  struct IndexChange {
    Index* index;
    std::string entry;
    bool adds;
  };
  // A search for other keys with a value: entries with this prefix, except that of one key.
  struct Taken {
    KeyspaceId keyspace;
    std::string prefix;
    std::string_view key;
  };

  class Plan;
  class RedisPart;
  class RedisStore;
  // The cost of a byte relative to one that is copied: if it is compressed; if a command of many
  // writes stores it in a value that is too large for that (table and history allocate new memory);
  // if an index parses it for its field. kRemovedPerWork is the number of removed bytes that cost
  // as much as a copied one.
  static constexpr uint64_t kPackingWork = 3;
  static constexpr uint64_t kLargeWork = 4;
  static constexpr uint64_t kIndexingWork = 2;
  static constexpr uint64_t kRemovedPerWork = 8;

  [[nodiscard]] Status begin(const Moment& moment);
  [[nodiscard]] uint64_t plan_work(const Command& command, Stamp at) const;
  [[nodiscard]] Status check_work(const Command& command, Stamp at) const;
  [[nodiscard]] Status put(const Put& command, const Moment& moment, Written& written);
  Answer run(const Put& command, const Moment& moment);
  Answer run(const Delete& command, const Moment& moment);
  Answer run(const Touch& command, const Moment& moment);
  Answer run(const Increment& command, const Moment& moment);
  template <class Op>
  Answer run_growing(const Op& command, const Moment& moment);
  Answer run(const Append& command, const Moment& moment) { return run_growing(command, moment); }
  Answer run(const SetRange& command, const Moment& moment) { return run_growing(command, moment); }
  Answer run(const PutMany& command, const Moment& moment);
  Answer run(const DeleteMany& command, const Moment& moment);
  Answer run(const TouchMany& command, const Moment& moment);
  Answer run(const DeleteRange& command, const Moment& moment);
  Answer run(const Txn& command, const Moment& moment);
  Answer run(const RateLimit& command, const Moment& moment);
  Answer run(const ExpireDue& command, const Moment& moment);
  Answer run(const SetKeyspace& command, const Moment& moment);
  Answer run(const DropKeyspace& command, const Moment& moment);
  Answer run(const Tend& command, const Moment& moment);
  Answer run(const SetCompression& command, const Moment& moment);
  Answer run(const CreateIndex& command, const Moment& moment);
  Answer run(const DropIndex& command, const Moment& moment);
  Answer run(const Fenced& command, const Moment& moment);
  Answer run(const Get& query, const Moment& moment);
  Answer run(const Run& command, const Moment& moment);
  Answer run(const Release& command, const Moment& moment);
  Answer run(const Sweep& command, const Moment& moment);
  Answer run(const Forget& command, const Moment& moment);
  Answer run(const Evict& command, const Moment& moment);

  Answer answer(const Get& query, Stamp now) const;
  Answer answer(const GetMany& query, Stamp now) const;
  Answer answer(const Scan& query, Stamp now) const;
  Answer answer(const Changes& query, Stamp now) const;
  Answer answer(const Stats& query, Stamp now) const;
  Answer answer(const Dump& query, Stamp now) const;
  Answer answer(const Find& query, Stamp now) const;
  Answer answer(const Indexes& query, Stamp now) const;
  Answer answer(const Run& query, Stamp now) const;
  Answer answer(const Listen& query, Stamp now) const;
  Answer answer(const Trail& query, Stamp now) const;
  [[nodiscard]] bool dump_changes(Stamp now, uint64_t bytes_max, Dumped& dumped) const;

  // look() includes the value; find() is for callers that do not need it, or not always.
  void look(Spot& spot, Stamp at);
  void find(Spot& spot, Stamp at);
  [[nodiscard]] Status look_for_string(Spot& spot, Stamp at);
  void read(Spot& spot);
  void open(Spot& spot);
  [[nodiscard]] static Item opened(const KeyRecord& record, std::string& unpacked);
  [[nodiscard]] KeyRecord find_key(KeyspaceId keyspace, std::string_view key, Stamp now) const;
  // Converts a record for an answer.
  [[nodiscard]] Item shown(const KeyRecord& record, bool with_value) const;
  [[nodiscard]] Item dumped_item(const KeyRecord& record) const;
  // Checks that a keyspace may be written to, and may grow by so many keys and bytes, or may
  // have grown by them.
  [[nodiscard]] Status check_room(KeyspaceId keyspace, uint64_t keys, int64_t bytes,
                                  bool has_grown = false) const;
  [[nodiscard]] Status check_room(const Spot& spot, size_t value_bytes) const;
  // The keys and bytes that count against the quota of a keyspace.
  [[nodiscard]] Amount against_quota(KeyspaceId keyspace) const;
  // Checks the quota and every unique index.
  [[nodiscard]] Status check_write(const Spot& spot, std::string_view value, Stamp at) const;
  [[nodiscard]] Status check_many(const PutMany& command, Stamp at);
  void make_room(KeyspaceId keyspace, Stamp at);
  void find_quotas();
  void put_space(KeyspaceId keyspace, const SpaceRecord& record);
  [[nodiscard]] bool tend_dropped(KeyspaceId keyspace, uint64_t& left);
  [[nodiscard]] bool holds(const Compare& compare, KeyspaceId keyspace, Stamp at) const;
  void run_as_one_change(std::span<const Txn::Op> ops, const Moment& moment,
                         std::vector<OpAnswer>& answers);
  Written write(Spot& spot, std::string_view value, Stamp expires,
                redis::Type type = redis::Type::kString);
  Written write(KeyspaceId keyspace, const PutMany::Item& item, Stamp at);
  Answer write_grown(Spot& spot, Stamp at);  // what stands in scratch_
  [[nodiscard]] bool packs(KeyspaceId keyspace, std::string_view value);
  void remove(Spot& spot, Change::Kind kind, bool keeps_rows = false);
  [[nodiscard]] bool touch(Spot& spot, Stamp expires, Touch::When when);
  [[nodiscard]] Status pass_fence(KeyspaceId keyspace, const Fence& fence, Stamp at);
  // Indexes: state_index.cc.
  [[nodiscard]] Space* indexed_space(KeyspaceId keyspace);
  [[nodiscard]] const Space* indexed_space(KeyspaceId keyspace) const;
  [[nodiscard]] const Index* find_index(KeyspaceId keyspace, std::string_view name) const;
  void plan_entries(Spot& spot, std::optional<std::string_view> value);
  void keep_entries();
  void add_entry(Index& index, const std::string& entry);
  [[nodiscard]] bool is_taken(const Taken& wanted, Stamp at) const;
  [[nodiscard]] Status check_unique(const Spot& spot, std::string_view value, Stamp at) const;
  [[nodiscard]] Status check_unique(const PutMany& command, Stamp at) const;
  [[nodiscard]] static uint16_t free_number(const Space& space);
  void put_index(KeyspaceId keyspace, const Index& index);
  [[nodiscard]] bool tend_indexes(KeyspaceId keyspace, Stamp at, uint64_t& left);
  [[nodiscard]] bool build(KeyspaceId keyspace, Index& index, Stamp at, uint64_t& left);
  [[nodiscard]] bool clear(KeyspaceId keyspace, Index& index, uint64_t& left);
  [[nodiscard]] static bool has_work(const Space& space);
  [[nodiscard]] static Status check_ready(const Index* index);
  [[nodiscard]] bool derive_index(const TableKeyParts& parts, std::string_view record,
                                  int64_t sign);
  void check_indexes(KeyspaceId keyspace, const Space& space) const;
  void find_indexes();
  void forget_if_empty(KeyspaceId keyspace);

  // Records a change that no watcher receives.
  void note(KeyspaceId keyspace, Change change, Stamp expires = Stamp::never());
  // The time at which a record of the table expires.
  [[nodiscard]] static Stamp end_of(std::string_view table_key, std::string_view record);
  void set_due(std::string_view table_key, Stamp before, Stamp after);
  void expire_first();
  [[nodiscard]] Status take_room(size_t bytes);
  [[nodiscard]] Status keep_item(Item item, Item& kept);
  void count(KeyspaceId keyspace, const Amount& grown);
  void record(const History::Entry& entry);
  // Adds what follows from a record to the derived data, or with a sign of -1 takes it away.
  [[nodiscard]] bool derive(std::string_view key, std::string_view record, int64_t sign);
  static int64_t has_end(Stamp expires) { return expires == Stamp::never() ? 0 : 1; }
  bool on_header(std::string_view header) override;
  bool on_restored(std::string_view key, std::string_view record) override;

  Table table_;
  Due due_;
  Revision revision_;
  Stamp at_;              // of the command at hand
  quorate::Index entry_;  // that the command at hand came with
  uint64_t work_ = 0;     // of the commands of that entry so far, in bytes
  History history_;
  std::unique_ptr<RedisPart> redis_;
  uint64_t news_ = 0;
  uint64_t paused_work_ = 0;                // of the table, in commands that may pause
  uint64_t tend_items_;                     // not state: what the command says counts
  std::map<KeyspaceId, Space> spaces_;      // those with keys or a record; derived
  bool has_quota_ = false;                  // some space has; derived
  bool has_indexes_ = false;                // likewise
  std::vector<IndexChange> index_changes_;  // of the write at hand
  std::set<KeyspaceId> tending_;            // those with work left; derived
  std::string scratch_;                     // a value in the making
  std::string packed_;                      // that of the write at hand
  std::deque<std::string> kept_;            // copies that the answer at hand points to
  size_t kept_bytes_ = 0;
  mutable std::deque<std::string> unpacked_;  // values that an answer to a query points to
};

static_assert(Machine<State>);

}  // namespace quorate::service::kv
