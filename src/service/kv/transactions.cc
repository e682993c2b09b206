// SPDX-License-Identifier: Apache-2.0
// Commands that contain others: transactions (compares, then operations, applied atomically), and
// commands with a fence. The mark of a fence is a record beside the keys that it guards, one per
// lock and keyspace. So it is part of snapshot and digest, and expires like other records.
#include <algorithm>
#include <map>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/kv/key_commands.h"

namespace quorate::service::kv {
namespace {

template <class T>
bool relates(Compare::Relation relation, const T& left, const T& right) {
  switch (relation) {
    case Compare::Relation::kEqual: return left == right;
    case Compare::Relation::kNotEqual: return left != right;
    case Compare::Relation::kLess: return left < right;
    case Compare::Relation::kGreater: return left > right;
  }
  return false;
}

OpAnswer narrow(Answer answer) {
  OpAnswer narrowed;
  std::visit(
      [&narrowed](auto&& fields) {
        using T = std::decay_t<decltype(fields)>;
        if constexpr (std::is_constructible_v<OpAnswer, T>) {
          narrowed = std::move(fields);
        } else {
          ASSERT(false, "no operation of a transaction answers so");
        }
      },
      std::move(answer));
  return narrowed;
}

// The number of consecutive appends and set_ranges of one key from this operation on.
size_t count_growing(std::span<const Txn::Op> ops) {
  const auto key_of = [](const Txn::Op& op) {
    const auto* const append = std::get_if<Append>(&op);
    const auto* const range = std::get_if<SetRange>(&op);
    return append != nullptr ? append->key : range != nullptr ? range->key : std::string_view();
  };
  const std::string_view key = key_of(ops.front());
  const auto end = std::find_if(ops.begin(), ops.end(), [&](const auto& op) {
    return key.empty() || key_of(op) != key;  // no key is empty
  });
  return static_cast<size_t>(end - ops.begin());
}

Status grow(const Append& command, std::string& value) {
  if (command.value.size() > limits::kValueBytesMax - value.size()) {
    return Status(Code::kTooLarge, "the value would be over its limit");
  }
  value.append(command.value);
  return Status::success();
}

Status grow(const SetRange& command, std::string& value) {
  const size_t end = static_cast<size_t>(command.offset) + command.value.size();
  ASSERT(end <= limits::kValueBytesMax);
  if (value.size() < end) {
    value.resize(end, '\0');
  }
  value.replace(static_cast<size_t>(command.offset), command.value.size(), command.value);
  return Status::success();
}

Status grow(const Txn::Op& op, std::string& value) {
  const auto* const append = std::get_if<Append>(&op);
  return append != nullptr ? grow(*append, value) : grow(std::get<SetRange>(op), value);
}

std::string mark_key(KeyspaceId keyspace, const Fence& fence) {
  return std::string(TableKey(keyspace, RecordKind::kSpace, kMark + mark_name(fence)).view());
}

// ---- the work of a command ----------------------------------------------------------------------

// An upper limit for the work of a command's operations. It uses the present sizes of their keys
// and tracks how the operations change them. The result is never less than the work that Keys
// will count.
class Plan {
 public:
  Plan(const Keys& keys, KeyspaceId keyspace, Stamp now)
      : keys_(keys),
        keyspace_(keyspace),
        now_(now),
        parses_(kIndexingWork * keys.indexes().of(keyspace).size()) {}

  void add(const Compare& compare) {
    if (compare.what == Compare::What::kValue) {
      read(compare.key);
    }
  }
  void add(const Get& op) {
    if (op.with_value) {
      read(op.key);
    }
  }
  void add(const Put& op) {
    if (op.with_previous || op.condition.kind >= Condition::Kind::kValue) {
      read(op.key);
    }
    write(op.key, op.value.size());
  }
  void add(const Delete& op) {
    read(op.key);
    write(op.key, 0);
  }
  void add(const Touch& op) {
    read(op.key);
    work_ += size_of(op.key);
  }
  void add(const Increment& op) { rewrite_number(op.key); }
  void add(const Append& op) { grow(op.key, size_of(op.key) + op.value.size()); }
  void add(const SetRange& op) {
    grow(op.key, std::max(size_of(op.key), op.offset + op.value.size()));
  }
  void add(const std::vector<Txn::Op>& ops) {
    for (const Txn::Op& op : ops) {
      std::visit([this](const auto& fields) { add(fields); }, op);
    }
  }
  void add(const Txn& txn) {
    for (const Compare& compare : txn.compares) {
      add(compare);
    }
    add(txn.then);
    add(txn.otherwise);
  }
  void add(const PutMany& many) {
    for (const PutMany::Item& item : many.items) {
      write(item.key, item.value.size());
    }
  }
  void add(const DeleteMany& many) {
    for (const std::string_view key : many.keys) {
      add(Delete{.key = key});
    }
  }
  void add(const TouchMany& many) {
    for (const std::string_view key : many.keys) {
      add(Touch{.key = key});
    }
  }

  [[nodiscard]] uint64_t work() const { return work_; }

  // An upper limit for the result of add(), whatever the keys contain, so that it needs no look at
  // the table.
  static uint64_t most_of(const Put& op) { return kReplacedMost + kLargeWork * op.value.size(); }
  static uint64_t most_of(const Touch&) { return kReadMost + limits::kValueBytesMax; }
  template <class Op>
  static uint64_t most_of(const Op&) {
    constexpr bool kWritesLittle = std::is_same_v<Op, Delete> || std::is_same_v<Op, Increment>;
    return std::is_same_v<Op, Get> ? kReadMost
           : kWritesLittle         ? kReplacedMost
                                   : kReplacedMost + kLargeWork * limits::kValueBytesMax;
  }
  static uint64_t most_of(const std::vector<Txn::Op>& ops) {
    uint64_t most = 0;
    for (const Txn::Op& op : ops) {
      most += std::visit([](const auto& fields) { return most_of(fields); }, op);
    }
    return most;
  }
  static uint64_t most_of(const Txn& txn) {
    return txn.compares.size() * kReadMost + most_of(txn.then) + most_of(txn.otherwise);
  }
  static uint64_t most_of(const PutMany& many) {
    uint64_t most = 0;
    for (const PutMany::Item& item : many.items) {
      most += kReplacedMost + kLargeWork * item.value.size();
    }
    return most;
  }
  static uint64_t most_of(const DeleteMany& many) { return many.keys.size() * kReplacedMost; }
  static uint64_t most_of(const TouchMany& many) { return many.keys.size() * most_of(Touch()); }

 private:
  static constexpr uint64_t kNumberBytesMax = 32;
  static constexpr uint64_t kReadMost = limits::kKvCompressBytesMax;
  static constexpr uint64_t kReplacedMost =
      kReadMost + kNumberBytesMax + limits::kValueBytesMax / kRemovedPerWork;

  uint64_t& size_of(std::string_view key) {
    const auto [size, is_new] = sizes_.try_emplace(key);
    if (is_new) {
      const KeyRecord record = keys_.read(keyspace_, key, now_);
      size->second = record.item.is_collection() ? record.stored.size() : record.item.value_bytes;
    }
    return size->second;
  }
  // Only a compressed value is copied when it is read.
  void read(std::string_view key) {
    const uint64_t size = size_of(key);
    work_ += size <= limits::kKvCompressBytesMax ? size : 0;
    grown_ = {};
  }
  void write(std::string_view key, uint64_t bytes) {
    static_assert(kLargeWork == 1 + kPackingWork, "a value may be packed, or is too large for it");
    write(key, bytes, bytes >= limits::kKvCompressAboveDefault ? kLargeWork : 1);
  }
  void write(std::string_view key, uint64_t bytes, uint64_t work_per_byte) {
    uint64_t& size = size_of(key);
    work_ += bytes * work_per_byte + size / kRemovedPerWork;
    work_ += parses_ * (size + bytes);
    size = std::max(size, bytes);  // the write may yet be refused
    grown_ = {};
  }
  // Consecutive operations on one key are one change.
  void grow(std::string_view key, uint64_t bytes) {
    if (grown_ == key) {
      work_ += bytes - size_of(key);  // it never shrinks
      size_of(key) = bytes;
      return;
    }
    read(key);
    write(key, bytes);
    grown_ = key;
  }
  void rewrite_number(std::string_view key) {
    read(key);
    work_ += kNumberBytesMax;
    grown_ = {};
  }

  const Keys& keys_;
  const KeyspaceId keyspace_;
  const Stamp now_;
  const uint64_t parses_;  // per byte, for all indexes
  uint64_t work_ = 0;
  std::map<std::string_view, uint64_t> sizes_;
  std::string_view grown_;  // the key of the operation before, if that was an append or set_range
};

uint64_t plan_work(const Keys& keys, const Command& command, Stamp at) {
  const auto reckon = [&](const auto& fields) -> uint64_t {
    if constexpr (requires(Plan any) { any.add(fields); }) {
      Plan plan(keys, fields.keyspace, at);
      plan.add(fields);
      return plan.work();
    }
    return 0;
  };
  const auto* const fenced = std::get_if<Fenced>(&command);
  return fenced != nullptr ? std::visit(reckon, fenced->op) : std::visit(reckon, command);
}

}  // namespace

// The size of nearly all commands shows that they cannot exceed the limit. The same holds for
// commands that replace or remove values if the whole group is small.
Status check_work(const Keys& keys, const Command& command, Stamp at) {
  const bool has_indexes = !keys.indexes().empty();
  const bool is_small = keys.table().bytes() / kRemovedPerWork <= limits::kKvWorkBytesMax / 2;
  const auto is_little = [&](const auto& fields) {
    using T = std::decay_t<decltype(fields)>;
    size_t values = 0;
    if constexpr (std::is_same_v<T, Txn>) {
      values = fields.compares.size() + fields.then.size() + fields.otherwise.size();
    } else if constexpr (std::is_same_v<T, PutMany>) {
      values = has_indexes || !is_small ? fields.items.size() : 0;
    } else if constexpr (std::is_same_v<T, DeleteMany>) {
      values = has_indexes || !is_small ? fields.keys.size() : 0;
    } else if constexpr (std::is_same_v<T, TouchMany>) {
      values = fields.keys.size();
    } else {
      return true;
    }
    return values <= 1 || (!has_indexes && Plan::most_of(fields) <= limits::kKvWorkBytesMax);
  };
  const auto* const fenced = std::get_if<Fenced>(&command);
  if (fenced != nullptr ? std::visit(is_little, fenced->op) : std::visit(is_little, command)) {
    return Status::success();
  }
  const uint64_t work = plan_work(keys, command, at);
  if (work > limits::kKvWorkBytesMax) {
    return Status(Code::kTooLarge,
                  "the command would write or copy too much at once; do it in "
                  "several steps");
  }
  return keys.work() + work > limits::kKvEntryWorkBytesMax ? Status(Reason::kOverloaded)
                                                           : Status::success();
}

// ---- transactions -------------------------------------------------------------------------------

bool holds(const Keys& keys, const Compare& compare, KeyspaceId keyspace, Stamp at) {
  const KeyRecord record = keys.read(keyspace, compare.key, at);
  const Item& item = record.item;
  switch (compare.what) {
    case Compare::What::kVersion: return relates(compare.relation, item.version, compare.number);
    case Compare::What::kCreated:
      return relates(compare.relation, item.created.value(), compare.number);
    case Compare::What::kModified:
      return relates(compare.relation, item.modified.value(), compare.number);
    case Compare::What::kEnds: return relates(compare.relation, item.ends(), compare.number);
    case Compare::What::kValue: break;
  }
  std::string unpacked;
  return item.found() && !item.is_collection()
             ? relates(compare.relation, opened(record, unpacked).value, compare.value)
             : compare.relation == Compare::Relation::kNotEqual;
}

template <class Op>
Answer KeyCommands::run_growing(const Op& command, const Moment& moment) {
  Spot spot(command.keyspace, command.key);
  RETURN_IF_ERROR(find_string(spot, moment.at));
  grown_.assign(spot.item.value);
  RETURN_IF_ERROR(grow(command, grown_));
  return write_grown(spot, moment.at);
}
template Answer KeyCommands::run_growing(const Append& command, const Moment& moment);
template Answer KeyCommands::run_growing(const SetRange& command, const Moment& moment);

// A large value is copied only once, however many small pieces a transaction adds to it:
// consecutive operations are one change with one revision, and succeed or fail together if a quota
// or an index refuses it.
void KeyCommands::run_as_one_change(std::span<const Txn::Op> ops, const Moment& moment,
                                    std::vector<OpAnswer>& answers) {
  const auto [keyspace, key] =
      std::visit([](const auto& op) { return std::pair(op.keyspace, op.key); }, ops.front());
  Spot spot(keyspace, key);
  const Status refusal = find_string(spot, moment.at);
  grown_.assign(refusal.ok() ? spot.item.value : std::string_view());
  const size_t first = answers.size();
  bool has_changed = false;
  for (const Txn::Op& op : ops) {
    const Status status = refusal.ok() ? grow(op, grown_) : refusal;
    has_changed = has_changed || status.ok();
    answers.push_back(status.ok() ? OpAnswer(Written{.value_bytes = grown_.size()})
                                  : OpAnswer(status));
  }
  if (!has_changed) {
    return;
  }
  const Answer answer = write_grown(spot, moment.at);
  for (size_t at = first; at < answers.size(); ++at) {
    Written* const written = std::get_if<Written>(&answers[at]);
    if (written == nullptr) {
      continue;
    }
    if (const Written* const all = std::get_if<Written>(&answer)) {
      written->revision = all->revision;
      written->version = all->version;
    } else {
      answers[at] = std::get<Status>(answer);
    }
  }
}

Answer KeyCommands::run(const Txn& command, const Moment& moment) {
  TxnDone done;
  done.held = std::all_of(command.compares.begin(), command.compares.end(), [&](const auto& it) {
    return holds(keys_, it, command.keyspace, moment.at);
  });
  const std::vector<Txn::Op>& ops = done.held ? command.then : command.otherwise;
  done.answers.reserve(ops.size());
  // A client cannot foresee a quota. If only its put were refused, a move would lose the value.
  // The size of the group is such a quota; one command cannot add more than a few times its work.
  const bool may_fill = keys_.table().bytes() + 8 * limits::kKvWorkBytesMax > limits::kKvBytesMax;
  const bool may_be_undone = (keys_.spaces().has_any_quota() || may_fill) && ops.size() > 1;
  if (may_be_undone) {
    undo_.begin();
  }
  for (size_t at = 0; at < ops.size();) {
    if (const size_t growing = count_growing({ops.data() + at, ops.size() - at}); growing > 1) {
      run_as_one_change({ops.data() + at, growing}, moment, done.answers);
      at += growing;
    } else {
      done.answers.push_back(
          narrow(std::visit([&](const auto& fields) { return run(fields, moment); }, ops[at++])));
    }
  }
  if (may_be_undone) {
    for (const OpAnswer& each : done.answers) {
      const Status* const error = std::get_if<Status>(&each);
      if (error != nullptr && error->code() == Code::kQuotaExceeded) {
        undo_.undo(nullptr);  // a short command must not pause
        return error->saying(error->message() + "; the transaction was undone");
      }
    }
    undo_.end();
  }
  done.revision = revision();
  return done;
}

// This read may come between the writes of a transaction.
Answer KeyCommands::run(const Get& query, const Moment& moment) {
  const KeyRecord record = keys_.read(query.keyspace, query.key, moment.at);
  if (!record.item.found()) {
    return Status(Reason::kNoSuchKey);
  }
  if (query.with_value && record.item.is_collection()) {
    return Status(Reason::kWrongType);
  }
  std::string unpacked;
  Item item = query.with_value ? opened(record, unpacked) : record.item;
  if (!query.with_value) {
    item.value = {};
  }
  Found found;
  RETURN_IF_ERROR(keep_item(item, found.item));
  return found;
}

// ---- fences -------------------------------------------------------------------------------------

Status pass_fence(Keys& keys, KeyspaceId keyspace, const Fence& fence, Stamp at) {
  RETURN_IF_ERROR(keys.spaces().check_lives(keyspace));
  const std::string key = mark_key(keyspace, fence);
  const Table::Place place = keys.table().locate(key);
  const FenceMark before = place.found() ? mark_of(keys.table().record(place)) : FenceMark{};
  const Result<FenceMark> after = pass(fence, before, at);
  RETURN_IF_ERROR(after);
  if (*after == before) {
    return Status::success();
  }
  if (!place.found() && keys.table().bytes() + key.size() > limits::kKvBytesMax) {
    return group_is_full();
  }
  keys.put_expiring(place, encode_mark(*after), place.found() ? before.end : Stamp::never(),
                    after->end);
  return Status::success();
}

}  // namespace quorate::service::kv
