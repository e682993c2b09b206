// SPDX-License-Identifier: Apache-2.0
// Implements Redis stream commands such as XADD, XTRIM, XRANGE, XGROUP and XINFO. The commands for
// consumers, such as XREAD and XACK, are in deliveries.cc.
#include <algorithm>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/format.h"
#include "redis/families.h"
#include "redis/ordered/stream.h"

namespace quorate::redis::ordered {
namespace {

void save_stream_and_notify(Call& call, Stream& stream, std::string_view event) {
  stream.save_changes();
  call.notify(KeyspaceEventClass::kStream, event, stream.key());
}

// ---- references from consumer groups ------------------------------------------------------------

// Says how a deletion treats an entry that consumer groups still need.
enum class ReferencePolicy : uint8_t {
  kKeep,    // KEEPREF: the entry is deleted, but stays pending
  kDelete,  // DELREF: the entry is also removed from all pending lists
  kAcked,   // ACKED: the entry stays until every group has read and acknowledged it
};

std::optional<ReferencePolicy> parse_reference_policy(std::string_view word) {
  if (equals_ignore_case(word, "keepref")) {
    return ReferencePolicy::kKeep;
  }
  if (equals_ignore_case(word, "delref")) {
    return ReferencePolicy::kDelete;
  }
  if (equals_ignore_case(word, "acked")) {
    return ReferencePolicy::kAcked;
  }
  return std::nullopt;
}

// Opens the consumer groups that a deletion with this policy must consider.
struct ReferringGroups {
  ReferringGroups(Call& call, Stream& stream, ReferencePolicy policy) {
    constexpr uint64_t kGroupBytes = 512;  // with its cursor in a PendingListMerger
    if (policy == ReferencePolicy::kKeep) {
      return;
    }
    for (CollectionRows::Cursor at = stream.groups.first(); at.valid(); at.next()) {
      call.charge_memory(kGroupBytes + 3 * at.name().size());
      min_last_delivered_id =
          std::min(min_last_delivered_id, consumer_groups.emplace_back(stream, at.name()).last_id);
    }
  }

  std::vector<ConsumerGroup> consumer_groups;
  EntryId min_last_delivered_id = kLargestId;  // the lowest last delivered id
};

// Merges the pending lists of all groups, so that a trim need not search each group for each entry.
// REQUIRES: the ids of successive calls ascend.
class PendingListMerger {
 public:
  explicit PendingListMerger(std::span<const ConsumerGroup> groups) : groups_(groups) {
    for (const ConsumerGroup& group : groups) {
      queue_.emplace(kSmallestId, cursors_.size());
      cursors_.push_back(group.pending.first());
    }
  }

  [[nodiscard]] bool is_pending(EntryId id);
  void acknowledge_in_all_groups(EntryId id) {
    while (is_pending(id)) {
      const size_t group = queue_.begin()->second;
      groups_[group].acknowledge(id);
      cursors_[group].next();
    }
  }

 private:
  const std::span<const ConsumerGroup> groups_;
  std::vector<CollectionRows::Cursor> cursors_;
  // The groups, sorted by a lower bound of their next pending id.
  std::set<std::pair<EntryId, size_t>> queue_;
};

// The group that has the entry stays first in the queue. So a run of entries that are pending in
// many groups moves only one cursor.
bool PendingListMerger::is_pending(EntryId id) {
  const std::string row = id.row_name();
  while (!queue_.empty() && queue_.begin()->first <= id) {
    const size_t group = queue_.begin()->second;
    CollectionRows::Cursor& at = cursors_[group];
    if (at.valid() && at.name() < row) {
      at.next();  // usually enough, and cheaper than a search
    }
    if (at.valid() && at.name() < row) {
      at = groups_[group].pending.at_or_after(row);
    }
    if (at.valid() && at.name() == row) {
      return true;
    }
    queue_.erase(queue_.begin());
    if (at.valid()) {
      queue_.emplace(EntryId::from_row_name(at.name()), group);
    }
  }
  return false;
}

// ---- entries ------------------------------------------------------------------------------------

// The trimming options of XADD and XTRIM. With "~", Redis only removes whole blocks of entries. We
// trim exactly, so that the result does not depend on our encoding; "~" only limits how many
// entries one command removes.
class TrimOptions {
 public:
  // Parses MAXLEN, MINID, LIMIT or a ReferencePolicy at argument `at`, and advances `at` past it.
  // Returns false if no such option begins there.
  bool read(const Call& call, size_t& at);
  void check(bool is_required) const;
  // Returns the number of removed entries.
  uint64_t run(Call& call, Stream& stream) const;

 private:
  static constexpr uint64_t kApproximateTrimLimit = 10'000;

  uint64_t run_with_policy(Call& call, Stream& stream, uint64_t max) const;
  [[nodiscard]] bool is_by_id() const { return min_id_ != kSmallestId; }
  [[nodiscard]] bool may_stop_early() const { return is_approximate_ && limit_ != 0; }

  bool has_strategy_ = false;
  bool is_approximate_ = false;
  uint64_t count_max_ = UINT64_MAX;
  EntryId min_id_;
  std::optional<uint64_t> limit_;  // 0: none
  std::optional<ReferencePolicy> policy_;
};

bool TrimOptions::read(const Call& call, size_t& at) {
  if (call.context.level >= kLevel2.number() && at < call.size() && !policy_.has_value()) {
    policy_ = parse_reference_policy(call[at]);
    if (policy_.has_value()) {
      ++at;
      return true;
    }
  }
  const bool by_count = call.is_keyword(at, "maxlen");
  if (at + 1 >= call.size() ||
      !(by_count || call.is_keyword(at, "minid") || call.is_keyword(at, "limit"))) {
    return false;
  }
  if (call.is_keyword(at++, "limit")) {
    Call::require(call.integer(at) >= 0, "ERR The LIMIT argument must be >= 0.");
    limit_ = static_cast<uint64_t>(call.integer(at++));
    return true;
  }
  Call::require(!has_strategy_,
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
  has_strategy_ = true;
  if (at + 1 < call.size() && (call[at] == "~" || call[at] == "=")) {
    is_approximate_ = call[at++] == "~";
  }
  if (by_count) {
    Call::require(call.integer(at) >= 0, "ERR The MAXLEN argument must be >= 0.");
    count_max_ = static_cast<uint64_t>(call.integer(at++));
  } else {
    min_id_ = parse_id(call[at++]);
  }
  return true;
}

void TrimOptions::check(bool is_required) const {
  Call::require(has_strategy_ || limit_.value_or(0) == 0,
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
  Call::require(has_strategy_ || !is_required,
                "ERR syntax error, XTRIM must be called with a trimming strategy");
  Call::require(is_approximate_ || !limit_.has_value(),
                "ERR syntax error, LIMIT cannot be used without the special ~ option");
}

uint64_t TrimOptions::run(Call& call, Stream& stream) const {
  uint64_t max = is_by_id() ? stream.count : stream.count - std::min(stream.count, count_max_);
  if (may_stop_early()) {
    max = std::min(max, limit_.value_or(kApproximateTrimLimit));
  }
  if (max > 0 && policy_.value_or(ReferencePolicy::kKeep) != ReferencePolicy::kKeep) {
    return run_with_policy(call, stream, max);
  }
  return stream.trim(max, is_by_id() ? std::optional(min_id_) : std::nullopt);
}

uint64_t TrimOptions::run_with_policy(Call& call, Stream& stream, uint64_t max) const {
  using Decision = CollectionRows::FilterDecision;
  const ReferringGroups groups(call, stream, *policy_);
  PendingListMerger pending(groups.consumer_groups);
  const IncrementalWorkBudget work_budget(call);
  uint64_t removed = 0;
  stream.erase_filtered([&](EntryId id) {
    if (removed == max || (is_by_id() && id >= min_id_) ||
        (may_stop_early() && work_budget.is_exhausted())) {
      return Decision::kStop;
    }
    if (policy_ == ReferencePolicy::kDelete) {
      pending.acknowledge_in_all_groups(id);
    } else if (id > groups.min_last_delivered_id) {
      return Decision::kStop;
    } else if (pending.is_pending(id)) {
      return Decision::kKeep;
    }
    ++removed;
    return Decision::kErase;
  });
  return removed;
}

// Returns the format level of the options of XADD or XTRIM. It stops at the id of XADD, because a
// field may have the name of an option.
uint8_t trim_options_format_level(Arguments arguments) {
  for (size_t at = 2; at < arguments.size(); ++at) {
    const std::string_view word = arguments[at];
    if (parse_reference_policy(word).has_value()) {
      return kLevel2.number();
    }
    if (equals_ignore_case(word, "maxlen") || equals_ignore_case(word, "minid") ||
        equals_ignore_case(word, "limit")) {
      if (++at < arguments.size() && (arguments[at] == "~" || arguments[at] == "=")) {
        ++at;
      }
    } else if (!equals_ignore_case(word, "nomkstream")) {
      break;
    }
  }
  return kLevel1.number();
}

void xadd(Call& call) {
  TrimOptions trim;
  bool creates_stream = true;
  size_t at = 2;
  for (bool is_option = true; is_option;) {
    for (; call.is_keyword(at, "nomkstream"); ++at) {
      creates_stream = false;
    }
    is_option = trim.read(call, at);
  }
  // The id is "*" (generate all of it), "5-*" (generate the sequence number), or given in full.
  const std::string_view text = at < call.size() ? call[at] : "*";
  const bool has_millis = text != "*";
  const bool has_sequence =
      has_millis && !(text.ends_with("-*") && text.find('-') == text.size() - 2);
  EntryId id = has_millis ? parse_id(text.substr(0, text.size() - (has_sequence ? 0 : 2)))
                          : EntryId{static_cast<uint64_t>(call.now().millis()), 0};
  trim.check(false);
  if (at + 2 >= call.size() || (call.size() - at) % 2 == 0) {
    Call::fail(wrong_arity_error(call.command.name));
  }
  Call::require(!has_sequence || id != kSmallestId,
                "ERR The ID specified in XADD must be greater than 0-0");
  Stream stream(call, call[1]);
  if (!stream.found() && !creates_stream) {
    return call.reply.null();
  }
  Call::require(stream.last_id != kLargestId,
                "ERR The stream has exhausted the last possible ID, unable to add more items");
  if (!has_millis || (!has_sequence && id.millis == stream.last_id.next().millis)) {
    id = std::max(id, stream.last_id.next());
  }
  Call::require(id > stream.last_id,
                "ERR The ID specified in XADD is equal or smaller than the target stream top item");
  stream.add(id, call.arguments.subspan(at + 1));
  const uint64_t trimmed = trim.run(call, stream);
  save_stream_and_notify(call, stream, "xadd");
  if (trimmed > 0) {
    call.notify(KeyspaceEventClass::kStream, "xtrim", stream.key());
  }
  call.reply.bulk(id.text());
}

void xtrim(Call& call) {
  TrimOptions trim;
  for (size_t at = 2; at < call.size();) {
    Call::require(trim.read(call, at), kSyntaxError);
  }
  trim.check(true);
  Stream stream(call, call[1]);
  const uint64_t count = trim.run(call, stream);
  if (count > 0) {
    save_stream_and_notify(call, stream, "xtrim");
  }
  write_count(call, count);
}

void xdel(Call& call) {
  Stream stream(call, call[1]);
  const uint64_t count_before = stream.count;
  for (size_t at = 2; stream.found() && at < call.size(); ++at) {
    stream.erase(parse_id(call[at]));
  }
  if (stream.count != count_before) {
    save_stream_and_notify(call, stream, "xdel");
  }
  write_count(call, count_before - stream.count);
}

// The arguments "[KEEPREF | DELREF | ACKED] IDS count id ..." of XDELEX and XACKDEL.
struct DeletionArguments {
  ReferencePolicy policy;
  Arguments ids;
};

DeletionArguments read_deletion_arguments(const Call& call, size_t at) {
  std::optional<ReferencePolicy> policy;
  Arguments ids;
  while (at < call.size()) {
    if (call.is_keyword(at, "ids")) {
      const uint64_t count =
          parse_at_least(call, at + 1, 1, "ERR Number of IDs must be a positive integer");
      at += 2;
      Call::require(count <= call.size() - at,
                    "ERR The `numids` parameter must match the number of arguments");
      ids = call.arguments.subspan(at, count);
      at += count;
    } else {
      Call::require(!policy.has_value(), kSyntaxError);
      policy = parse_reference_policy(call[at++]);
      Call::require(policy.has_value(), kSyntaxError);
    }
  }
  return {policy.value_or(ReferencePolicy::kKeep), ids};
}

// The reply of XDELEX and XACKDEL for one id.
enum class DeletionResult : int8_t { kNotFound = -1, kDeleted = 1, kStillReferenced = 2 };

DeletionResult delete_entry(Stream& stream, EntryId id, ReferencePolicy policy,
                            const ReferringGroups& groups) {
  if (policy == ReferencePolicy::kAcked && id > groups.min_last_delivered_id) {
    return DeletionResult::kStillReferenced;
  }
  for (const ConsumerGroup& group : groups.consumer_groups) {
    if (policy == ReferencePolicy::kDelete) {
      group.acknowledge(id);
    } else if (group.find(id).has_value()) {
      return DeletionResult::kStillReferenced;
    }
  }
  return stream.erase(id) ? DeletionResult::kDeleted : DeletionResult::kNotFound;
}

// Runs XDELEX, or XACKDEL if `ack_group` is not null.
void delete_entries(Call& call, Stream& stream, const DeletionArguments& arguments,
                    const ConsumerGroup* ack_group) {
  call.reply.array(arguments.ids.size());
  if (!stream.found() || (ack_group != nullptr && !ack_group->found())) {
    for (size_t left = arguments.ids.size(); left > 0; --left) {
      call.maybe_yield();
      call.reply.integer(static_cast<int64_t>(DeletionResult::kNotFound));
    }
    return;
  }
  const ReferringGroups groups(call, stream, arguments.policy);
  const uint64_t count_before = stream.count;
  for (const std::string_view text : arguments.ids) {
    call.maybe_yield();
    const EntryId id = parse_id(text);
    DeletionResult result = DeletionResult::kNotFound;
    if (ack_group == nullptr) {
      result = delete_entry(stream, id, arguments.policy, groups);
    } else if (ack_group->acknowledge(id)) {
      // An acknowledged entry counts as deleted even if it had been deleted before.
      result =
          std::max(delete_entry(stream, id, arguments.policy, groups), DeletionResult::kDeleted);
    }
    call.reply.integer(static_cast<int64_t>(result));
  }
  stream.save_changes();
  if (stream.count != count_before) {
    call.notify(KeyspaceEventClass::kStream, "xdel", stream.key());
  }
}

void xdelex(Call& call) {
  Stream stream(call, call[1]);
  delete_entries(call, stream, read_deletion_arguments(call, 2), nullptr);
}

void xackdel(Call& call) {
  call.count_next_lookups(1);
  Stream stream(call, call[1]);
  const ConsumerGroup group(stream, call[2]);
  delete_entries(call, stream, read_deletion_arguments(call, 3), &group);
}

// After a lower last ID, XADD can give other contents to old IDs. So the stream starts again at
// version 1, and a client that follows its changes knows that it must read all entries again.
void store_as_new_key(Call& call, DbKey db_key) {
  constexpr FormatLevel kLevel{5};
  if (call.context.level < kLevel.number()) {
    return;
  }
  KeyEntry key = call.find(db_key, true);
  const std::string header(key.value);  // the removal invalidates the view
  key.value = header;
  call.store().remove(db_key, /*keeps_rows=*/true);
  call.require_ok(call.store().put(db_key, key));  // Call::put() would send a notification
}

void xsetid(Call& call) {
  const EntryId id = parse_id(call[2]);
  std::optional<uint64_t> entries_added;
  EntryId max_deleted_id;
  for (size_t at = 3; at < call.size(); at += 2) {
    if (call.is_keyword(at, "entriesadded")) {
      Call::require(call.integer(at + 1) >= 0, "ERR entries_added must be positive");
      entries_added = static_cast<uint64_t>(call.integer(at + 1));
    } else {
      Call::require(call.is_keyword(at, "maxdeletedid"), kSyntaxError);
      max_deleted_id = parse_id(call[at + 1]);
      Call::require(
          max_deleted_id <= id,
          "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id");
    }
  }
  Stream stream(call, call[1]);
  Call::require(stream.found(), kNoSuchKey);
  Call::require(id >= stream.max_deleted_id,
                "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
  Call::require(id >= stream.id_at_side(SequenceSide::kLast),
                "ERR The ID specified in XSETID is smaller than the target stream top item");
  Call::require(
      entries_added.value_or(stream.count) >= stream.count,
      "ERR The entries_added specified in XSETID is smaller than the target stream length");
  if (id < stream.last_id && stream.count > 0) {
    store_as_new_key(call, call.db_key(stream.key()));
  }
  stream.last_id = id;
  stream.entries_added = entries_added.value_or(stream.entries_added);
  if (max_deleted_id != kSmallestId) {
    stream.max_deleted_id = max_deleted_id;
  }
  save_stream_and_notify(call, stream, "xsetid");
  call.reply.ok();
}

void xlen(Call& call) { write_count(call, Stream(call, call[1]).count); }

template <SequenceSide kFrom>
void xrange(Call& call) {
  const EntryId first =
      parse_range_bound(call[kFrom == SequenceSide::kFirst ? 2 : 3], SequenceSide::kFirst);
  const EntryId last =
      parse_range_bound(call[kFrom == SequenceSide::kFirst ? 3 : 2], SequenceSide::kLast);
  int64_t max = INT64_MAX;
  for (size_t at = 4; at < call.size(); at += 2) {
    Call::require(call.is_keyword(at, "count"), kSyntaxError);
    max = call.integer(at + 1);
  }
  const Stream stream(call, call[1]);
  if (max <= 0 && stream.found()) {
    return call.reply.null_array();
  }
  stream.write_entries(first, last, static_cast<uint64_t>(max), kFrom);
}

// ---- XGROUP -------------------------------------------------------------------------------------

void require_syntax(const Call& call, bool condition) {
  if (!condition) {
    Call::fail(
        str_format("ERR unknown subcommand or wrong number of arguments for {}. Try {} HELP.",
                   in_quotes(call[1]), upper_case(call[0])));
  }
}

void require_group(const Call& call, const ConsumerGroup& group) {
  if (!group.found()) {
    Call::fail(str_format("NOGROUP No such consumer group {} for key name {}", in_quotes(call[3]),
                          in_quotes(call[2])));
  }
}

// Opens the stream and the consumer group that are named in the arguments of a subcommand such as
// XGROUP SETID.
struct ConsumerGroupLookup {
  enum MustExist : uint8_t { kNothing, kStream, kGroup };

  ConsumerGroupLookup(Call& call, MustExist must_exist)
      : stream(call, call[2]), group(stream, call[3]) {
    Call::require(must_exist == kNothing || stream.found(),
                  "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you "
                  "may want to use the MKSTREAM option to create an empty stream automatically.");
    if (must_exist == kGroup) {
      require_group(call, group);
    }
  }

  Stream stream;
  ConsumerGroup group;
};

// From this level on, ENTRIESREAD is at most the number of added entries, and no lag is negative.
constexpr FormatLevel kCappedLagLevel{6};

// XGROUP CREATE and XGROUP SETID.
template <bool kCreates>
void xgroup_create_or_setid(Call& call) {
  ConsumerGroupLookup::MustExist must_exist =
      kCreates ? ConsumerGroupLookup::kStream : ConsumerGroupLookup::kGroup;
  int64_t entries_read = -1;
  for (size_t at = 5; at < call.size(); ++at) {
    if (kCreates && call.is_keyword(at, "mkstream")) {
      must_exist = ConsumerGroupLookup::kNothing;
    } else {
      require_syntax(call, call.is_keyword(at, "entriesread") && at + 1 < call.size());
      entries_read = call.integer(++at);
      Call::require(entries_read >= -1, "ERR value for ENTRIESREAD must be positive or -1");
    }
  }
  auto [stream, group] = ConsumerGroupLookup(call, must_exist);
  require_syntax(call, call.size() <= 8);
  if (call[4] == "$") {
    group.last_id = stream.last_id;
  } else if (kCreates) {
    group.last_id = parse_id(call[4]);
  } else {
    group.last_id = parse_id_or_min_max(call[4]);
  }
  group.entries_read = entries_read < 0 ? Stream::kUnknown : static_cast<uint64_t>(entries_read);
  if (entries_read >= 0 && call.context.level >= kCappedLagLevel.number()) {
    group.entries_read = std::min(group.entries_read, stream.entries_added);
  }
  Call::require(!kCreates || !group.found(), "BUSYGROUP Consumer Group name already exists");
  group.save();
  save_stream_and_notify(call, stream, kCreates ? "xgroup-create" : "xgroup-setid");
  call.reply.ok();
}

void xgroup_destroy(Call& call) {
  auto [stream, group] = ConsumerGroupLookup(call, ConsumerGroupLookup::kStream);
  if (group.found()) {
    group.destroy();
    save_stream_and_notify(call, stream, "xgroup-destroy");
  }
  call.reply.integer(group.found() ? 1 : 0);
}

void xgroup_createconsumer(Call& call) {
  auto [stream, group] = ConsumerGroupLookup(call, ConsumerGroupLookup::kGroup);
  const bool is_new = !group.consumers.find(call[4]).has_value();
  if (is_new) {
    group.touch_consumer(call[4], false);
    stream.save_changes();
  }
  call.reply.integer(is_new ? 1 : 0);
}

void xgroup_delconsumer(Call& call) {
  auto [stream, group] = ConsumerGroupLookup(call, ConsumerGroupLookup::kGroup);
  if (!group.consumers.find(call[4]).has_value()) {
    return call.reply.integer(0);
  }
  write_count(call, group.remove_consumer(call[4]));
  save_stream_and_notify(call, stream, "xgroup-delconsumer");
}

// ---- XINFO --------------------------------------------------------------------------------------

// Writes an array to the reply, by calling `write` for each of the first `max` records in `rows`.
void write_rows(Call& call, const CollectionRows& rows, uint64_t max, const auto& write) {
  const uint64_t count = std::min(rows.size(), max);
  call.reply.array(count);
  for_each_row(rows, SequenceSide::kFirst, {0, count}, write);
}

void write_group_offsets_and_lag(Call& call, const ConsumerGroup& group) {
  call.reply.field("last-delivered-id", group.last_id.text());
  call.reply.bulk("entries-read");
  if (group.entries_read == Stream::kUnknown) {
    call.reply.null();
  } else {
    write_count(call, group.entries_read);
  }
  call.reply.bulk("lag");
  std::optional<uint64_t> lag = group.lag();
  // A group can still count more entries than were added: after XSETID, or if ENTRIESREAD was too
  // large for its last ID.
  if (lag > uint64_t{INT64_MAX} && call.context.level >= kCappedLagLevel.number()) {
    lag = 0;
  }
  if (lag.has_value()) {
    write_count(call, *lag);
  } else {
    call.reply.null();
  }
}

// Writes the fields "pel-count" and "pending" of XINFO STREAM FULL, for a whole group or for one of
// its consumers.
void write_pending(Call& call, const ConsumerGroup& group, std::optional<std::string_view> consumer,
                   uint64_t max) {
  const CollectionRows rows = consumer.has_value() ? group.pending_of(*consumer) : group.pending;
  call.reply.field("pel-count", rows.size());
  call.reply.bulk("pending");
  write_rows(call, rows, max, [&](const CollectionRows::Cursor& at) {
    const EntryId id = EntryId::from_row_name(at.name());
    const PendingEntry pending = group.find(id).value();
    call.reply.array(consumer.has_value() ? 3 : 4);
    call.reply.bulk(id.text());
    if (!consumer.has_value()) {
      call.reply.bulk(pending.consumer);
    }
    call.reply.integer(pending.delivered_millis);
    write_count(call, pending.deliveries);
  });
}

void write_full_group(Call& call, Stream& stream, std::string_view name, uint64_t max) {
  const ConsumerGroup group(stream, name);
  call.reply.map(7);
  call.reply.field("name", name);
  write_group_offsets_and_lag(call, group);
  write_pending(call, group, std::nullopt, max);
  call.reply.bulk("consumers");
  write_rows(call, group.consumers, UINT64_MAX, [&](const CollectionRows::Cursor& at) {
    const ConsumerTimes times = ConsumerTimes::from_row_value(at.value());
    call.reply.map(5);
    call.reply.field("name", at.name());
    call.reply.field("seen-time", times.seen_millis);
    call.reply.field("active-time", times.active_millis);
    write_pending(call, group, at.name(), max);
  });
}

void xinfo_stream(Call& call) {
  constexpr int64_t kXinfoDefaultCount = 10;
  Stream stream(call, call[2]);
  Call::require(stream.found(), kNoSuchKey);
  const bool is_full = call.is_keyword(3, "full");
  const bool has_count = is_full && call.is_keyword(4, "count");
  size_t expected_words = 3;
  if (has_count) {
    expected_words = 6;
  } else if (is_full) {
    expected_words = 4;
  }
  require_syntax(call, call.size() == expected_words);
  const int64_t count = has_count ? call.integer(5) : kXinfoDefaultCount;
  const uint64_t max =
      count == 0 ? UINT64_MAX : static_cast<uint64_t>(count < 0 ? kXinfoDefaultCount : count);
  ReplyWriter& reply = call.reply;
  reply.map(is_full ? 9 : 10);
  reply.field("length", stream.count);
  // We have no radix tree, but clients expect these fields. Redis stores 100 entries per tree key.
  reply.field("radix-tree-keys", (stream.count + 99) / 100);
  reply.field("radix-tree-nodes", (stream.count + 99) / 100 + 1);
  reply.field("last-generated-id", stream.last_id.text());
  reply.field("max-deleted-entry-id", stream.max_deleted_id.text());
  reply.field("entries-added", stream.entries_added);
  reply.field("recorded-first-entry-id", stream.id_at_side(SequenceSide::kFirst).text());
  if (is_full) {
    reply.bulk("entries");
    stream.write_entries(kSmallestId, kLargestId, max);
    reply.bulk("groups");
    return write_rows(call, stream.groups, UINT64_MAX, [&](const CollectionRows::Cursor& at) {
      write_full_group(call, stream, at.name(), max);
    });
  }
  reply.field("groups", stream.groups.size());
  for (const SequenceSide end : {SequenceSide::kFirst, SequenceSide::kLast}) {
    reply.bulk(end == SequenceSide::kFirst ? "first-entry" : "last-entry");
    if (!stream.write_entry(stream.id_at_side(end))) {
      reply.null();
    }
  }
}

void xinfo_groups(Call& call) {
  Stream stream(call, call[2]);
  Call::require(stream.found(), kNoSuchKey);
  write_rows(call, stream.groups, UINT64_MAX, [&](const CollectionRows::Cursor& at) {
    const ConsumerGroup group(stream, at.name());
    call.reply.map(6);
    call.reply.field("name", at.name());
    call.reply.field("consumers", group.consumers.size());
    call.reply.field("pending", group.pending.size());
    write_group_offsets_and_lag(call, group);
  });
}

void xinfo_consumers(Call& call) {
  Stream stream(call, call[2]);
  Call::require(stream.found(), kNoSuchKey);
  const ConsumerGroup group(stream, call[3]);
  require_group(call, group);
  const auto millis_since = [&call](int64_t time) {
    return time == ConsumerTimes::kNever ? time : std::max<int64_t>(call.now().millis() - time, 0);
  };
  write_rows(call, group.consumers, UINT64_MAX, [&](const CollectionRows::Cursor& at) {
    const ConsumerTimes times = ConsumerTimes::from_row_value(at.value());
    call.reply.map(4);
    call.reply.field("name", at.name());
    call.reply.field("pending", group.pending_of(at.name()).size());
    call.reply.field("idle", millis_since(times.seen_millis));
    call.reply.field("inactive", millis_since(times.active_millis));
  });
}

void stream_help(Call& call) {
  write_help_reply(call, upper_case(call[0]), find_command(call[0])->subcommands);
}

constexpr KeyPositions kKeyOfSubcommand = {2, 2, 1};
constexpr KeyPositions kXreadKeys = {.find_keys = xread_keys};

constexpr Command kXgroupCommands[] = {
    {"create", -5, kWriteDenyOom | kBlindWrite, kKeyOfSubcommand, "stream", "5.0.0", kLevel1,
     "Creates a group of consumers.", xgroup_create_or_setid<true>},
    {"setid", -5, kWrite | kBlindWrite, kKeyOfSubcommand, "stream", "5.0.0", kLevel1,
     "Sets the last delivered id of a group.", xgroup_create_or_setid<false>},
    {"destroy", 4, kWrite | kBlindWrite, kKeyOfSubcommand, "stream", "5.0.0", kLevel1,
     "Removes a group.", xgroup_destroy},
    {"createconsumer", 5, kWriteDenyOom | kBlindWrite, kKeyOfSubcommand, "stream", "6.2.0", kLevel1,
     "Adds a consumer to a group.", xgroup_createconsumer},
    {"delconsumer", 5, kWrite | kBlindWrite, kKeyOfSubcommand, "stream", "5.0.0", kLevel1,
     "Removes a consumer and its pending entries.", xgroup_delconsumer},
    {"help", 2, kLoading | kStale, kNoKey, "stream", "5.0.0", kLevel1, "Prints this help.",
     stream_help},
};

constexpr Command kXinfoCommands[] = {
    {"stream", -3, kReadOnly, kKeyOfSubcommand, "stream", "5.0.0", kLevel1, "Describes a stream.",
     xinfo_stream},
    {"groups", 3, kReadOnly, kKeyOfSubcommand, "stream", "5.0.0", kLevel1,
     "Lists the groups of a stream.", xinfo_groups},
    {"consumers", 4, kReadOnly, kKeyOfSubcommand, "stream", "5.0.0", kLevel1,
     "Lists the consumers of a group.", xinfo_consumers},
    {"help", 2, kLoading | kStale, kNoKey, "stream", "5.0.0", kLevel1, "Prints this help.",
     stream_help},
};

constexpr Command kStreamCommands[] = {
    {"xadd", -5, kWriteDenyOomFast | kBlindWrite, kOneKey, "stream", "5.0.0",
     kLevel1.with_option_levels(trim_options_format_level), "Appends an entry to a stream.", xadd},
    {"xtrim", -4, kWrite | kBlindWrite, kOneKey, "stream", "5.0.0",
     kLevel1.with_option_levels(trim_options_format_level),
     "Removes the oldest entries of a stream.", xtrim},
    {"xdel", -3, kWrite | kFast | kBlindWrite, kOneKey, "stream", "5.0.0", kLevel1,
     "Removes entries from a stream by their IDs.", xdel},
    {"xdelex", -5, kWrite | kFast | kBlindWrite, kOneKey, "stream", "8.2.0", kLevel2,
     "Removes entries from a stream, with a policy for those that groups still need.", xdelex},
    {"xackdel", -6, kWrite | kFast | kBlindWrite, kOneKey, "stream", "8.2.0", kLevel2,
     "Acknowledges entries for a consumer group, and removes them from the stream.", xackdel},
    {"xsetid", -3, kWriteDenyOomFast | kBlindWrite, kOneKey, "stream", "5.0.0", kLevel1,
     "Sets the last generated ID of a stream.", xsetid},
    {"xlen", 2, kReadFast, kOneKey, "stream", "5.0.0", kLevel1,
     "Returns the number of entries in a stream.", xlen},
    {"xrange", -4, kReadOnly, kOneKey, "stream", "5.0.0", kLevel1,
     "Returns the stream entries in a range of IDs.", xrange<SequenceSide::kFirst>},
    {"xrevrange", -4, kReadOnly, kOneKey, "stream", "5.0.0", kLevel1,
     "Returns the stream entries in a range of IDs, newest first.", xrange<SequenceSide::kLast>},
    {"xread", -4, kReadOnly | kBlocking, kXreadKeys, "stream", "5.0.0", kLevel1,
     "Returns the stream entries after the given IDs. Can block until there are any.", xread},
    {"xreadgroup", -7, kWrite | kBlocking, kXreadKeys.using_memory_reserve(), "stream", "5.0.0",
     kLevel1.with_option_levels(xreadgroup_level),
     "Reads stream entries as a member of a consumer group. Can block until there are any.", xread},
    {"xack", -4, kWrite | kFast | kBlindWrite, kOneKey, "stream", "5.0.0", kLevel1,
     "Acknowledges entries, which removes them from a consumer group's pending list.", xack},
    {"xpending", -3, kReadOnly, kOneKey, "stream", "5.0.0", kLevel1,
     "Lists the entries that a consumer group has received but not acknowledged.", xpending},
    {"xclaim", -6, kWrite | kFast, kOneKey.using_memory_reserve(), "stream", "5.0.0", kLevel1,
     "Transfers the ownership of pending stream entries to a consumer.", xclaim},
    {"xautoclaim", -6, kWrite | kFast, kOneKey.using_memory_reserve(), "stream", "6.2.0", kLevel1,
     "Finds pending stream entries that have been idle, and transfers them to a consumer.",
     xautoclaim},
    {"xgroup", -2, 0, kNoKey, "stream", "5.0.0", kLevel1,
     "Manages the consumer groups of a stream.", nullptr, kXgroupCommands},
    {"xinfo", -2, 0, kNoKey, "stream", "5.0.0", kLevel1,
     "Describes a stream, its groups or their consumers.", nullptr, kXinfoCommands},
};

}  // namespace
}  // namespace quorate::redis::ordered

std::span<const quorate::redis::Command> quorate::redis::stream_commands() {
  return ordered::kStreamCommands;
}
