// SPDX-License-Identifier: Apache-2.0
// State: the queue machine of one group.
//
// All that there is to keep stands in a Table (record.h): messages, how far each has come, ids that
// came before, marks of fences. Beside it stands what is derived: whose turn it is (book.h), and
// when what is due.
//
//   1. The invariants of book.h hold after each command.
//   2. A message is in flight for one consumer at most, and of one key one message at most.
//   3. A receipt is good from a delivery until the message is delivered again, given back, done
//      with or dead; also after its lease, as long as nobody else has got the message.
//   4. due_ holds exactly: the end of each delay and lease; when a living message that is not in
//      flight expires; when an id or a mark may be forgotten.
//   5. A refusal changes nothing, but that a fence was passed.
//   6. A body of more than kInlineBytesMax is in the spill, under the place that the record of
//      its message has; it is nobody else's.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "service/queue/answers.h"
#include "service/queue/book.h"
#include "service/queue/record.h"
#include "service/queue/spread.h"
#include "service/queue/verbs.h"
#include "state/due.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/spill.h"
#include "state/table.h"
#include "verb/machine_verbs.h"

namespace quorate::service::queue {

class State : public MachineVerbs<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  static constexpr ServiceId kService = ServiceId::kQueue;
  static constexpr ServiceName kName = {"queue", "queues", "Queues",
                                        "send messages between programs"};
  using Fenced = queue::Fenced;
  // The calls about a queue with partitions go there (verb/call.h).
  template <class Api>
  using Spread = queue::Spread<Api>;
  using Misplaced = Repartitioned;
  using Stats = queue::Stats;

  struct Options {
    uint64_t hash_seed = 0;  // of the table; see Table
    // Takes long bodies when memory is short; null: they stay there. It outlives the machine.
    SpillDisk* disk = nullptr;
    uint64_t spill_block_bytes = Spill::kBlockBytes;  // the same at all replicas
    uint64_t bytes_max = limits::kQueueBytesMax;      // of the table; likewise
  };
  State() : State(Options{}) {}
  explicit State(const Options& options)
      : table_(options.hash_seed),
        spill_(options.spill_block_bytes),
        bytes_max_(options.bytes_max) {
    if (options.disk != nullptr) {
      spill_.use(*options.disk);
    }
  }

  // REQUIRES: the command passed check(). The views of the answer are valid until the next apply().
  [[nodiscard]] Answer apply(const Command& command, const ApplyContext& context);
  // REQUIRES: the query passed check(). The answer's views are valid until the next apply().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // The number of the queue of that name, as this group knows it; 1 if there is none.
  [[nodiscard]] uint64_t partitions_of(std::string_view queue) const;
  // How many messages consumers would get now who wait for this (awaited()).
  [[nodiscard]] uint64_t ready(std::string_view subject) const;

  // Grows when there is a message for clients that waited while there was none, or when the number
  // of partitions of a queue changes. It belongs to this process and is not part of the state.
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }

  [[nodiscard]] Stamp next_due() const { return due_.next(); }
  [[nodiscard]] std::string due_command(Stamp now) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] size_t memory_bytes() const;

 private:
  Answer run(const Configure& command, const ApplyContext& context);
  Answer run(const Produce& command, const ApplyContext& context);
  Answer run(const Consume& command, const ApplyContext& context);
  Answer run(const Ack& command, const ApplyContext& context);
  Answer run(const Nack& command, const ApplyContext& context);
  Answer run(const Extend& command, const ApplyContext& context);
  Answer run(const Purge& command, const ApplyContext& context);
  Answer run(const Redrive& command, const ApplyContext& context);
  Answer run(const Drop& command, const ApplyContext& context);
  Answer run(const Fenced& command, const ApplyContext& context);
  Answer run(const RunDue& command, const ApplyContext& context);
  Answer run(const Restore& command, const ApplyContext& context);
  Answer run(const Partitioned& command, const ApplyContext& context);
  Answer run(const Append& command, const ApplyContext& context);
  // Calls settle(message, course) for each message whose receipt is good.
  template <class Action>
  Answer settle_all(std::string_view queue, const std::vector<Receipt>& receipts, Action action);

  Answer answer(const Info& query) const;
  Answer answer(const List& query) const;
  Answer answer(const Peek& query) const;
  Answer answer(const Stats& query) const;
  Answer answer(const Copy& query) const;
  Answer answer(const Partitions& query) const;

  // Null if there is no such queue.
  [[nodiscard]] Queue* find(std::string_view name);
  [[nodiscard]] const Queue* find(std::string_view name) const;
  // Null also if it is being removed.
  [[nodiscard]] const Queue* find_staying(std::string_view name) const;
  // Makes it if it is not there; null if there are as many as there may be.
  [[nodiscard]] Queue* find_or_make(std::string_view name);
  [[nodiscard]] Status become_partition(Queue& queue, const Partitioned& command);
  void touch(Queue& queue);
  void save_touched();

  // state_message.cc: one message, from its place in the queue to its end.
  [[nodiscard]] Stored message_of(const Queue& queue, MessageId id) const;
  [[nodiscard]] Course course_of(const Queue& queue, MessageId id) const;
  [[nodiscard]] MessageId add(Queue& queue, Stored message, const Course& course);
  void enter(Queue& queue, MessageId id, const Stored& message, const Course& course);
  void leave(Queue& queue, MessageId id, const Stored& message, const Course& course);
  void take_turn(Queue& queue, MessageId id, const Stored& message);
  void stand_in_line(Queue& queue, MessageId id, std::string_view key);
  void leave_line(Queue& queue, MessageId id, std::string_view key);
  void change(Queue& queue, MessageId id, const Course& course);
  // REQUIRES: `message` and `before` are as the table has them.
  void change(Queue& queue, MessageId id, const Stored& message, const Course& before,
              const Course& course);
  void remove(Queue& queue, MessageId id) { remove(queue, id, course_of(queue, id)); }
  void remove(Queue& queue, MessageId id, const Course& course) {
    remove_body(take_out(queue, id, course));
  }
  // The body stays where it is spilled: there.
  Spilled take_out(Queue& queue, MessageId id, const Course& course);
  // The record of a dead message, which goes.
  [[nodiscard]] std::string take_out_dead(Queue& queue, MessageId id);
  // A long body goes into the spill, and its place into the message.
  void store_body(Stored& message);
  void remove_body(const Spilled& body);
  // Reads what is spilled of it.
  void fetch(Stored& message) const;
  // The same as view_of(), of a message that may be spilled.
  [[nodiscard]] MessageView view(MessageId id, Stored message, const Course& course) const;
  [[nodiscard]] Status check_room(size_t bytes) const;
  void bury(Queue& queue, MessageId id, Stamp at);
  void give_back(Queue& queue, MessageId id, const Course& course, Stamp at);
  void run_first_due(const ApplyContext& context);

  struct Load {
    uint64_t messages = 0;
    uint64_t bytes = 0;
  };
  [[nodiscard]] Load load_of(const Queue* queue, const Produce& produce,
                             const ApplyContext& context) const;
  [[nodiscard]] Status make_room(Queue& queue, const Load& load);
  [[nodiscard]] Produced::Place add_message(Queue& queue, const Produce::Message& message,
                                            const ApplyContext& context);
  [[nodiscard]] MessageId known(const Queue& queue, std::string_view id,
                                const ApplyContext& context) const;
  void remember(const Queue& queue, std::string_view id, const DedupRecord& dedup);
  [[nodiscard]] FenceMark mark_of_writer(const Queue& queue, std::string_view writer,
                                         Stamp at) const;
  [[nodiscard]] std::optional<Course> course_by(const Queue* queue, const Receipt& receipt) const;
  [[nodiscard]] Status check_mark(const Queue* queue, const Fenced& command) const;
  [[nodiscard]] Status pass_fence(const Queue& queue, const Fence& fence, Stamp at);
  // state_copy.cc
  void put_back(Queue& queue, const Restore::Message& message, Stamp at);
  // False if there are more than a page has room for.
  [[nodiscard]] bool copy_messages(const Queue& queue, MessageId after, Copied& page) const;
  [[nodiscard]] bool copy_ids(const Queue& queue, std::string_view after, Copied& page) const;
  // At most kExpireItemsMax of a part, up to `through`, which is set if it is none.
  [[nodiscard]] std::vector<MessageId> first_of(const Queue& queue, Kind kind, MessageId& through,
                                                bool& more) const;

  bool on_restored(std::string_view key, std::string_view record) override;
  [[nodiscard]] Status restore_entry(std::string_view entry, const Spilled& body,
                                     std::string_view bytes);
  [[nodiscard]] bool restore_queue(std::string_view name, std::string_view record);
  [[nodiscard]] bool restore_message(const KeyParts& parts, std::string_view record);
  void check_queue(const Queue& queue) const;

  Table table_;
  Spill spill_;                   // bodies
  const uint64_t bytes_max_;      // Options::bytes_max
  uint64_t spill_end_ = 0;        // behind the last of them; as the table has it
  std::string restoring_;         // of an image: an entry that is cut off
  bool has_new_numbers_ = false;  // the table has older ones
  uint64_t spilled_bytes_ = 0;    // derived
  Due due_;                       // derived, as all below; items are keys of table_
  Queues queues_;
  std::map<QueueNumber, Queue*> numbers_;
  QueueNumber last_number_ = {};  // as the table has it
  size_t partitioned_ = 0;        // queues that have several partitions
  uint64_t wake_count_ = 0;
  std::vector<Queue*> touched_;  // by the command at hand
};

static_assert(Machine<State>);

}  // namespace quorate::service::queue
