// SPDX-License-Identifier: Apache-2.0
// Implements XREAD, XREADGROUP, XACK, XPENDING, XCLAIM and XAUTOCLAIM. Idle consumers rarely write
// to the Raft log: a command that finds no entry changes only its consumer's seen-time, and skips
// even that if the seen-time is recent.
#include <algorithm>
#include <string>
#include <vector>

#include "base/format.h"
#include "redis/ordered/stream.h"

namespace quorate::redis::ordered {
namespace {

void require_key_and_group(const ConsumerGroup& group, std::string_view key, std::string_view name,
                           std::string_view context = {}) {
  if (!group.found()) {
    Call::fail(str_format("NOGROUP No such key {} or consumer group {}{}", in_quotes(key),
                          in_quotes(name), context));
  }
}

int64_t idle_millis(const Call& call, const PendingEntry& pending) {
  return std::max<int64_t>(call.now().millis() - pending.delivered_millis, 0);
}

// ---- reading ------------------------------------------------------------------------------------

// XREAD changes nothing, so it may fill the whole reply. It is not shortened as long as it can be
// run again with a higher limit. Nor is it shortened without COUNT in a script or a transaction
// that writes, which may go on to delete the entries that it believes it has read.
ReplyBudget xread_reply_budget(const Call& call, bool has_count) {
  const bool may_precede_write = call.context.store != nullptr &&
                                 call.reply.charged_bytes_max() <= limits::kRedisReplyBytesMax;
  if (call.context.defers_large_reply || (may_precede_write && !has_count)) {
    return ReplyBudget(SIZE_MAX);
  }
  ReplyBudget reply_budget(call.reply.charged_bytes_max());
  reply_budget.deduct(call.reply.charged_bytes() + ReplyBudget::kFramingBytes);
  return reply_budget;
}

// Returns the position after the option of XREAD or XREADGROUP that begins at `at`.
size_t skip_read_option(Arguments arguments, size_t at) {
  if (equals_ignore_case(arguments[at], "group")) {
    return at + 3;
  }
  return at + (equals_ignore_case(arguments[at], "noack") ? 1 : 2);
}

class XreadCommand {
 public:
  explicit XreadCommand(Call& call);
  void run();

 private:
  static constexpr size_t kArrayHeadersBytes = 16;
  static constexpr size_t kIntegerBytesMax = 23;

  size_t read_option(size_t at);
  [[nodiscard]] EntryId read_position(size_t index) const;
  [[nodiscard]] std::vector<size_t> bytes_to_reserve() const;
  [[nodiscard]] size_t first_entry_bytes(std::string_view key, EntryId after) const;
  // These functions append a stream's entries with ids above `after` to the reply. They return
  // false if the stream has nothing new, or if not even one entry fits. The caller must then
  // discard their output, because an empty list would tell the client that it has read everything.
  bool serve(std::string_view key, EntryId after);
  bool serve_group(Stream& stream, EntryId after);
  bool deliver_idle_and_new(const Stream& stream, ConsumerGroup& group);
  bool redeliver_pending(const Stream& stream, const ConsumerGroup& group, EntryId after);
  // These functions append entries without an array header, and return their number.
  uint64_t claim_idle_entries(const Stream& stream, ConsumerGroup& group);
  uint64_t deliver_new(const Stream& stream, ConsumerGroup& group, uint64_t max);
  uint64_t write_entries(const Stream& stream, EntryId after, uint64_t max,
                         const std::function<void(EntryId, bool is_first)>& on_written);
  // Returns false if the entry does not fit. `previous` is null for a new entry.
  bool write_entry(const Stream& stream, const StreamEntry& entry, const PendingEntry* previous);
  void schedule_retry_within(int64_t millis);
  void write_key(std::string_view key);

  Call& call_;
  const bool has_group_ = call_.command.may_change_state();
  ReplyBudget reply_budget_ = ReplyBudget();
  std::optional<std::string_view> group_;
  std::string_view consumer_;
  std::optional<int64_t> timeout_millis_;
  uint64_t count_max_ = UINT64_MAX;
  bool needs_acknowledgements_ = true;
  std::optional<int64_t> idle_millis_min_;  // set by CLAIM
  const IncrementalWorkBudget index_work_budget_{call_};
  std::optional<int64_t> retry_millis_;  // the time until CLAIM may find an entry
  Arguments keys_;
  // For each key, the id after which to read. In XREADGROUP, kLargestId stands for ">".
  std::vector<EntryId> positions_;
};

XreadCommand::XreadCommand(Call& call) : call_(call) {
  size_t at = 1;
  while (!call.is_keyword(at, "streams")) {
    at = read_option(at);
  }
  const size_t remaining_arguments = call.size() - at - 1;
  Call::require(remaining_arguments > 0, kSyntaxError);
  if (remaining_arguments % 2 != 0) {
    Call::fail(str_format(
        "ERR Unbalanced {} list of streams: for each stream key an ID or '{}' must be specified.",
        in_quotes(call.command.name), has_group_ ? '>' : '$'));
  }
  Call::require(!has_group_ || group_.has_value(), "ERR Missing GROUP option for XREADGROUP");
  keys_ = call.arguments.subspan(at + 1, remaining_arguments / 2);
  for (size_t index = 0; index < keys_.size(); ++index) {
    positions_.push_back(read_position(index));
  }
}

// Returns the position of the next option.
size_t XreadCommand::read_option(size_t at) {
  if (call_.is_keyword(at, "block")) {
    timeout_millis_ = parse_millis_timeout(call_, ++at);
  } else if (call_.is_keyword(at, "count")) {
    const int64_t count = call_.integer(++at);
    count_max_ = count > 0 ? static_cast<uint64_t>(count) : UINT64_MAX;
  } else if (call_.is_keyword(at, "group")) {
    group_ = call_[++at];
    consumer_ = call_[++at];
    Call::require(
        has_group_,
        "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.");
  } else if (call_.context.level >= kLevel2.number() && call_.is_keyword(at, "claim")) {
    Call::require(++at < call_.size(), kSyntaxError);
    Call::require(
        has_group_,
        "ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.");
    idle_millis_min_ = call_.integer(at, "ERR min-idle-time is not an integer or out of range");
    Call::require(*idle_millis_min_ >= 0, "ERR min-idle-time must be a positive integer");
  } else {
    Call::require(call_.is_keyword(at, "noack"), kSyntaxError);
    Call::require(
        has_group_,
        "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.");
    needs_acknowledgements_ = false;
  }
  return at + 1;
}

EntryId XreadCommand::read_position(size_t index) const {
  const std::string_view text = call_.arguments.last(keys_.size())[index];
  Stream stream(call_, keys_[index]);
  if (!has_group_) {
    Call::require(text != ">",
                  "ERR The > ID can be specified only when calling XREADGROUP using the GROUP "
                  "<group> <consumer> option.");
    if (call_.is_keyword(call_.size() - keys_.size() + index, "+")) {
      const EntryId newest = stream.id_at_side(SequenceSide::kLast);
      if (newest == kSmallestId) {
        return stream.last_id;
      }
      return newest.previous();
    }
    if (text == "$") {
      return stream.last_id;
    }
    return parse_id(text);
  }
  require_key_and_group(ConsumerGroup(stream, *group_), stream.key(), *group_,
                        " in XREADGROUP with GROUP option");
  Call::require(text != "$",
                "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the "
                "history of this consumer by specifying a proper ID, or use the > ID to get new "
                "messages. The $ ID would just return an empty result set.");
  if (text == ">") {
    return kLargestId;
  }
  return parse_id(text);
}

void XreadCommand::run() {
  ReplyWriter& reply = call_.reply;
  const ReplyWriter::Savepoint savepoint = reply.savepoint();
  if (!has_group_) {
    reply_budget_ = xread_reply_budget(call_, count_max_ != UINT64_MAX);
  }
  const std::vector<size_t> reserved_bytes = bytes_to_reserve();
  size_t served = 0;
  for (size_t index = 0; index < keys_.size(); ++index) {
    reply_budget_.begin_part(index < reserved_bytes.size() ? reserved_bytes[index] : 0);
    const ReplyWriter::Savepoint stream_savepoint = reply.savepoint();
    if (serve(keys_[index], positions_[index])) {
      ++served;
    } else {
      reply.roll_back_to(stream_savepoint);
    }
  }
  if (served > 0) {
    reply.insert_array_header(savepoint, served);
    reply.out()[savepoint.bytes] = reply.protocol() == 2 ? '*' : '%';  // RESP3 has a map here
    return;
  }
  if (timeout_millis_.has_value()) {
    // A blocked command runs again when it is woken. Replace "$" by the current last id, so that
    // the next run does not skip the entries that were added during the wait.
    BlockedResult blocked{.timeout_millis = *timeout_millis_,
                          .retry_millis = static_cast<uint64_t>(retry_millis_.value_or(0))};
    if (!has_group_) {
      blocked.retry_command.assign(call_.arguments.begin(),
                                   call_.arguments.end() - std::ssize(keys_));
      std::ranges::transform(positions_, std::back_inserter(blocked.retry_command), &EntryId::text);
    }
    call_.block(std::move(blocked));
  }
  reply.null_array();
}

// Returns the room that each stream but the last must leave for one entry of every later stream.
// Otherwise a backlog in one stream would starve the later ones.
std::vector<size_t> XreadCommand::bytes_to_reserve() const {
  if (call_.context.level < kLevel3.number() || reply_budget_.bytes_left() == SIZE_MAX) {
    return {};
  }
  const LookupCounters lookups = call_.context.lookups;
  std::vector<size_t> reserved_bytes(keys_.size() - 1);
  size_t sum = 0;
  for (size_t index = keys_.size() - 1; index > 0; --index) {
    if (const size_t bytes = first_entry_bytes(keys_[index], positions_[index]); bytes > 0) {
      sum += bytes + bulk_bytes(keys_[index]) + kArrayHeadersBytes + 2 * kIntegerBytesMax;
    }
    reserved_bytes[index - 1] = sum;
  }
  call_.context.lookups = lookups;  // serve() counts these keys as hits or misses
  return reserved_bytes;
}

// Returns an upper bound for the first entry that serve() will write, or zero if there is none.
size_t XreadCommand::first_entry_bytes(std::string_view key, EntryId after) const {
  Stream stream(call_, key);
  const auto bytes_of_pending = [&stream](const CollectionRows::Cursor& at) -> size_t {
    if (!at.valid()) {
      return 0;
    }
    const EntryId id =
        EntryId::from_row_name(at.name().substr(at.name().size() - EntryId::kRowBytes));
    return stream.reply_bytes_of(id).value_or(StreamEntry::kEmptyEntryReplyBytes);
  };
  size_t bytes = 0;
  if (has_group_) {
    const ConsumerGroup group(stream, *group_);
    if (after != kLargestId) {
      return bytes_of_pending(group.pending_of(consumer_).at_or_after(after.next().row_name()));
    }
    if (idle_millis_min_.has_value()) {
      bytes = bytes_of_pending(group.idle_index().first());
    }
    after = group.last_id;
  }
  if (stream.id_at_side(SequenceSide::kLast) > after) {
    stream.for_each(after.next(), kLargestId, SequenceSide::kFirst, [&](const StreamEntry& entry) {
      bytes = std::max(bytes, entry.reply_bytes());
      return false;
    });
  }
  return bytes;
}

bool XreadCommand::serve(std::string_view key, EntryId after) {
  Stream stream(call_, key);
  if (has_group_) {
    return serve_group(stream, after);
  }
  if (stream.id_at_side(SequenceSide::kLast) <= after) {
    return false;
  }
  write_key(key);
  const ReplyWriter::Savepoint savepoint = call_.reply.savepoint();
  const uint64_t count = write_entries(stream, after, count_max_, [](EntryId, bool) {});
  call_.reply.insert_array_header(savepoint, count);
  return count > 0;
}

bool XreadCommand::serve_group(Stream& stream, EntryId after) {
  ConsumerGroup group(stream, *group_);
  const bool is_served = after == kLargestId ? deliver_idle_and_new(stream, group)
                                             : redeliver_pending(stream, group, after);
  stream.save_changes();
  return is_served;
}

bool XreadCommand::deliver_idle_and_new(const Stream& stream, ConsumerGroup& group) {
  const bool has_new = stream.id_at_side(SequenceSide::kLast) > group.last_id;
  uint64_t count = 0;
  if (has_new || idle_millis_min_.has_value()) {
    write_key(stream.key());
    const ReplyWriter::Savepoint savepoint = call_.reply.savepoint();
    if (idle_millis_min_.has_value()) {
      count = claim_idle_entries(stream, group);
    }
    if (has_new && count < count_max_) {
      count += deliver_new(stream, group, count_max_ - count);
    }
    call_.reply.insert_array_header(savepoint, count);
  }
  if (!has_new && count == 0) {
    group.note_empty_poll(consumer_);
  }
  return count > 0;
}

uint64_t XreadCommand::claim_idle_entries(const Stream& stream, ConsumerGroup& group) {
  if (!group.build_idle_index(index_work_budget_)) {
    schedule_retry_within(1);
  }
  const CollectionRows index = group.idle_index();
  std::optional<EntryId> first_claimed;
  uint64_t count = 0;
  for (CollectionRows::Cursor at = index.first(); at.valid() && count < count_max_; at.next()) {
    const EntryId id =
        EntryId::from_row_name(at.name().substr(at.name().size() - EntryId::kRowBytes));
    if (id == first_claimed) {
      break;  // claimed entries move to the end of the index, where CLAIM 0 meets them again
    }
    const PendingEntry old_pending = group.find(id).value();
    if (const int64_t wait = *idle_millis_min_ - idle_millis(call_, old_pending); wait > 0) {
      schedule_retry_within(wait);
      break;
    }
    bool is_found = false;
    bool fits = false;
    stream.for_each(id, id, SequenceSide::kFirst, [&](const StreamEntry& entry) {
      is_found = true;
      fits = write_entry(stream, entry, &old_pending);
      return false;
    });
    if (fits) {
      if (count++ == 0) {
        first_claimed = id;
        group.touch_consumer(consumer_, true);
      }
      group.assign(id, {std::string(consumer_), call_.now().millis(), old_pending.deliveries + 1});
    } else if (!is_found && !index_work_budget_.is_exhausted()) {
      index.erase(at.name());  // or every later call would have to skip the deleted entry
    } else {
      schedule_retry_within(1);
      break;
    }
  }
  return count;
}

void XreadCommand::schedule_retry_within(int64_t millis) {
  retry_millis_ = std::min(millis, retry_millis_.value_or(millis));
}

void XreadCommand::write_key(std::string_view key) {
  reply_budget_.deduct(bulk_bytes(key) + kArrayHeadersBytes);
  if (call_.reply.protocol() == 2) {
    call_.reply.array(2);
  }
  call_.reply.bulk(key);
}

// With CLAIM, each entry also has its idle time and the number of its earlier deliveries.
bool XreadCommand::write_entry(const Stream& stream, const StreamEntry& entry,
                               const PendingEntry* previous) {
  const size_t extra_elements = idle_millis_min_.has_value() ? 2 : 0;
  if (!reply_budget_.try_add(entry.reply_bytes() + extra_elements * kIntegerBytesMax)) {
    return false;
  }
  stream.write_entry(entry, extra_elements);
  if (extra_elements > 0) {
    call_.reply.integer(previous == nullptr ? 0 : idle_millis(call_, *previous));
    write_count(call_, previous == nullptr ? 0 : previous->deliveries);
  }
  return true;
}

uint64_t XreadCommand::write_entries(
    const Stream& stream, EntryId after, uint64_t max,
    const std::function<void(EntryId, bool is_first)>& on_written) {
  uint64_t count = 0;
  stream.for_each(after.next(), kLargestId, SequenceSide::kFirst, [&](const StreamEntry& entry) {
    if (!write_entry(stream, entry, nullptr)) {
      return false;
    }
    on_written(entry.id, count == 0);
    return ++count < max;
  });
  return count;
}

uint64_t XreadCommand::deliver_new(const Stream& stream, ConsumerGroup& group, uint64_t max) {
  group.touch_consumer(consumer_, needs_acknowledgements_);
  const PendingEntry pending{std::string(consumer_), call_.now().millis()};
  const uint64_t count = write_entries(stream, group.last_id, max, [&](EntryId id, bool is_first) {
    group.advance(id, is_first);
    if (needs_acknowledgements_) {
      group.assign(id, pending);
    }
  });
  group.save();
  return count;
}

bool XreadCommand::redeliver_pending(const Stream& stream, const ConsumerGroup& group,
                                     EntryId after) {
  write_key(stream.key());
  CollectionRows::Cursor at = group.pending_of(consumer_).at_or_after(after.next().row_name());
  if (at.valid() || !group.consumers.find(consumer_).has_value()) {
    group.touch_consumer(consumer_, false);
  } else {
    group.note_empty_poll(consumer_);
  }
  const ReplyWriter::Savepoint savepoint = call_.reply.savepoint();
  uint64_t count = 0;
  for (; at.valid() && count < count_max_; at.next(), ++count) {
    const EntryId id = EntryId::from_row_name(at.name());
    bool is_found = false;
    bool fits = false;
    stream.for_each(id, id, SequenceSide::kFirst, [&](const StreamEntry& entry) {
      is_found = true;
      fits = reply_budget_.try_add(entry.reply_bytes());
      if (fits) {
        stream.write_entry(entry);
      }
      return false;
    });
    if (fits) {
      group.assign(id, {std::string(consumer_), call_.now().millis(),
                        group.find(id).value().deliveries + 1});
    } else if (!is_found && reply_budget_.try_add(StreamEntry::kEmptyEntryReplyBytes)) {
      call_.reply.array(2);
      call_.reply.bulk(id.text());
      call_.reply.null_array();
    } else {
      break;
    }
  }
  call_.reply.insert_array_header(savepoint, count);
  return count > 0 || !at.valid();
}

// ---- pending entries ----------------------------------------------------------------------------

void write_pending_summary(Call& call, const ConsumerGroup& group) {
  ReplyWriter& reply = call.reply;
  reply.array(4);
  write_count(call, group.pending.size());
  for (const SequenceSide end : {SequenceSide::kFirst, SequenceSide::kLast}) {
    const CollectionRows::Cursor at = cursor_at_side(group.pending, end);
    if (at.valid()) {
      reply.bulk(EntryId::from_row_name(at.name()).text());
    } else {
      reply.null();
    }
  }
  const ReplyWriter::Savepoint savepoint = reply.savepoint();
  size_t consumers = 0;
  for (CollectionRows::Cursor at = group.consumers.first(); at.valid(); at.next()) {
    if (const uint64_t count = group.pending_of(at.name()).size(); count > 0) {
      reply.array(2);
      reply.field(at.name(), std::to_string(count));
      ++consumers;
    }
  }
  if (consumers > 0) {
    reply.insert_array_header(savepoint, consumers);
  } else {
    reply.null_array();
  }
}

// The state of an XCLAIM or XAUTOCLAIM, which transfers pending entries to a consumer.
struct XclaimCommand {
  Call& call;
  Stream stream{call, call[1]};
  ConsumerGroup group{stream, call[2]};
  int64_t idle_millis_min = 0;
  int64_t delivered_millis = call.now().millis();
  int64_t deliveries = -1;  // RETRYCOUNT; negative if not given
  bool is_forced = false;
  bool only_ids = false;
  std::vector<EntryId> claimed = {};
  std::vector<EntryId> deleted = {};  // pending entries that no longer exist in the stream
  ReplyBudget reply_budget = ReplyBudget();

  size_t read_option(size_t at, EntryId& last_id);
  // Returns false, and changes nothing, if the entry does not fit into the reply.
  [[nodiscard]] bool claim_entry(EntryId id);
  void save();
  void write(const std::vector<EntryId>& ids, bool with_fields) const;
};

// Reads an option of XCLAIM, and returns the position of the next one.
size_t XclaimCommand::read_option(size_t at, EntryId& last_id) {
  const int64_t now = call.now().millis();
  const bool has_value = at + 1 < call.size();
  if (call.is_keyword(at, "force")) {
    is_forced = true;
  } else if (call.is_keyword(at, "justid")) {
    only_ids = true;
  } else if (has_value && call.is_keyword(at, "idle")) {
    const int64_t idle = call.integer(++at, "ERR Invalid IDLE option argument for XCLAIM");
    delivered_millis = idle >= 0 && idle <= now ? now - idle : now;
  } else if (has_value && call.is_keyword(at, "time")) {
    const int64_t time = call.integer(++at, "ERR Invalid TIME option argument for XCLAIM");
    delivered_millis = time >= 0 && time <= now ? time : now;
  } else if (has_value && call.is_keyword(at, "retrycount")) {
    deliveries = call.integer(++at, "ERR Invalid RETRYCOUNT option argument for XCLAIM");
  } else if (has_value && call.is_keyword(at, "lastid")) {
    last_id = parse_id(call[++at]);
  } else {
    Call::fail("ERR Unrecognized XCLAIM option " + in_quotes(call[at]));
  }
  return at + 1;
}

bool XclaimCommand::claim_entry(EntryId id) {
  const std::optional<size_t> bytes = stream.reply_bytes_of(id);
  if (!bytes.has_value()) {
    const bool fits = reply_budget.try_add(bulk_bytes(id.text()));
    if (fits && group.acknowledge(id)) {
      deleted.push_back(id);
    }
    return fits;
  }
  const std::optional<PendingEntry> old_pending = group.find(id);
  if (old_pending.has_value() ? idle_millis(call, *old_pending) < idle_millis_min : !is_forced) {
    return true;
  }
  if (!reply_budget.try_add(only_ids ? bulk_bytes(id.text()) : *bytes)) {
    return false;
  }
  if (claimed.empty()) {
    group.touch_consumer(call[3], true);
  }
  const uint64_t delivery_count =
      old_pending.value_or(PendingEntry()).deliveries + (only_ids ? 0 : 1);
  group.assign(id, {std::string(call[3]), delivered_millis,
                    deliveries < 0 ? delivery_count : static_cast<uint64_t>(deliveries)});
  claimed.push_back(id);
  return true;
}

void XclaimCommand::save() {
  if (claimed.empty()) {
    group.note_empty_poll(call[3]);
  }
  stream.save_changes();
}

void XclaimCommand::write(const std::vector<EntryId>& ids, bool with_fields) const {
  call.reply.array(ids.size());
  for (const EntryId id : ids) {
    call.maybe_yield();
    if (with_fields) {
      stream.write_entry(id);
    } else {
      call.reply.bulk(id.text());
    }
  }
}

}  // namespace

void xread(Call& call) {
  call.count_next_lookups();  // also for XREADGROUP, which is a write
  XreadCommand(call).run();
}

void xread_keys(Arguments arguments, KeyUses& uses) {
  size_t at = 1;
  while (at < arguments.size() && !equals_ignore_case(arguments[at], "streams")) {
    at = skip_read_option(arguments, at);
  }
  const uint8_t required_rights =
      equals_ignore_case(arguments[0], "xread") ? rights::kRead : kReadWrite;
  for (size_t index = 0; at + 2 * index + 2 < arguments.size(); ++index) {
    uses.push_back({arguments[at + 1 + index], required_rights});
  }
}

uint8_t xreadgroup_level(Arguments arguments) {
  for (size_t at = 1; at < arguments.size() && !equals_ignore_case(arguments[at], "streams");
       at = skip_read_option(arguments, at)) {
    if (equals_ignore_case(arguments[at], "claim")) {
      return kLevel2.number();
    }
  }
  return kLevel1.number();
}

void xack(Call& call) {
  call.count_next_lookups(1);
  Stream stream(call, call[1]);
  const ConsumerGroup group(stream, call[2]);
  uint64_t count = 0;
  for (size_t at = 3; group.found() && at < call.size(); ++at) {
    if (group.acknowledge(parse_id(call[at]))) {
      ++count;
    }
  }
  if (count > 0) {
    stream.save_changes();
  }
  write_count(call, count);
}

void xpending(Call& call) {
  const bool has_range = call.size() > 3;
  Call::require(!has_range || (call.size() >= 6 && call.size() <= 9), kSyntaxError);
  const size_t range_at = call.is_keyword(3, "idle") ? 5 : 3;
  const int64_t idle_millis_min = call.is_keyword(3, "idle") ? call.integer(4) : 0;
  const int64_t max = has_range ? call.integer(range_at + 2) : 0;
  const EntryId first =
      has_range ? parse_range_bound(call[range_at], SequenceSide::kFirst) : kSmallestId;
  const EntryId last =
      has_range ? parse_range_bound(call[range_at + 1], SequenceSide::kLast) : kSmallestId;
  Stream stream(call, call[1]);
  const ConsumerGroup group(stream, call[2]);
  require_key_and_group(group, call[1], call[2]);
  if (!has_range) {
    return write_pending_summary(call, group);
  }
  const CollectionRows rows =
      range_at + 3 < call.size() ? group.pending_of(call[range_at + 3]) : group.pending;
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  int64_t count = 0;
  for (CollectionRows::Cursor at = rows.at_or_after(first.row_name());
       count < max && at.valid() && EntryId::from_row_name(at.name()) <= last; at.next()) {
    const EntryId id = EntryId::from_row_name(at.name());
    if (const PendingEntry pending = group.find(id).value();
        idle_millis(call, pending) >= idle_millis_min) {
      call.reply.array(4);
      call.reply.bulk(id.text());
      call.reply.field(pending.consumer, idle_millis(call, pending));
      write_count(call, pending.deliveries);
      ++count;
    }
  }
  call.reply.insert_array_header(savepoint, static_cast<size_t>(count));
}

void xclaim(Call& call) {
  call.count_next_lookups(1);
  XclaimCommand claim{call};
  require_key_and_group(claim.group, call[1], call[2]);
  claim.idle_millis_min = call.integer(4, "ERR Invalid min-idle-time argument for XCLAIM");
  size_t options_at = 5;
  for (; options_at < call.size() && EntryId::parse(call[options_at]).has_value(); ++options_at) {
    call.maybe_yield();
  }
  EntryId last_id;
  for (size_t at = options_at; at < call.size();) {
    at = claim.read_option(at, last_id);
  }
  if (last_id > claim.group.last_id) {
    claim.group.last_id = last_id;
    claim.group.save();
  }
  for (size_t at = 5; at < options_at; ++at) {
    if (!claim.claim_entry(parse_id(call[at]))) {
      break;
    }
  }
  claim.save();
  claim.write(claim.claimed, !claim.only_ids);
}

void xautoclaim(Call& call) {
  call.count_next_lookups(1);
  constexpr uint64_t kVisitsPerEntry = 10;
  constexpr char kInvalidCountError[] = "ERR COUNT must be > 0";
  const int64_t idle_millis_min =
      call.integer(4, "ERR Invalid min-idle-time argument for XAUTOCLAIM");
  const EntryId first = parse_range_bound(call[5], SequenceSide::kFirst);
  uint64_t max = 100;
  bool only_ids = false;
  for (size_t at = 6; at < call.size(); ++at) {
    if (call.is_keyword(at, "count")) {
      max = parse_at_least(call, ++at, 1, kInvalidCountError);
      Call::require(max <= INT64_MAX / 16, kInvalidCountError);
    } else {
      only_ids = call.is_keyword(at, "justid");
      Call::require(only_ids, kSyntaxError);
    }
  }
  XclaimCommand claim{.call = call, .idle_millis_min = idle_millis_min, .only_ids = only_ids};
  require_key_and_group(claim.group, call[1], call[2]);
  CollectionRows::Cursor at = claim.group.pending.at_or_after(first.row_name());
  for (uint64_t visits = 0; at.valid() && visits < max * kVisitsPerEntry &&
                            claim.claimed.size() + claim.deleted.size() < max;
       ++visits, at.next()) {
    if (!claim.claim_entry(EntryId::from_row_name(at.name()))) {
      break;
    }
  }
  claim.save();
  call.reply.array(3);
  call.reply.bulk((at.valid() ? EntryId::from_row_name(at.name()) : kSmallestId).text());
  claim.write(claim.claimed, !only_ids);
  claim.write(claim.deleted, false);
}

}  // namespace quorate::redis::ordered
