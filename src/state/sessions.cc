// SPDX-License-Identifier: Apache-2.0
#include "state/sessions.h"

#include <algorithm>
#include <bit>
#include <cstring>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "state/registry.h"

namespace quorate::state {
namespace {

constexpr char kSessionTag = 's';
constexpr char kSlotTag = 'a';
constexpr char kIdempotencyKeyTag = 'k';
constexpr std::string_view kEvictedUntilKey = "f";
constexpr std::string_view kClockJumpKey = "t";
constexpr std::string_view kRestoreKey = "r";
constexpr uint8_t kExpireTag = 0;  // the other commands of the node are in restore.h
constexpr uint8_t kAnswerTooLong = 0;
constexpr uint8_t kAnswerStored = 1;

constexpr int64_t kAgeUnitMillis = 100;
constexpr int64_t kAgeMax = (1 << 24) - 1;
// The number of stored answers that are evicted at once when there are too many. Each eviction
// round also records up to which time answers are lost (kEvictedUntilKey). That write costs as much
// as evicting several answers, so evictions are batched.
constexpr int kEvictionBatchSize = 16;

// Builds a table key in a fixed buffer. Each command needs several keys, so they must not allocate.
class RecordKeyBuilder {
 public:
  explicit RecordKeyBuilder(char tag) { bytes_[0] = tag; }
  RecordKeyBuilder& big_endian(uint64_t value) {
    const uint64_t word = std::byteswap(value);
    return raw({reinterpret_cast<const char*>(&word), sizeof(word)});
  }
  RecordKeyBuilder& raw(std::string_view bytes) {
    ASSERT(bytes.size() <= sizeof(bytes_) - size_);
    std::memcpy(bytes_ + size_, bytes.data(), bytes.size());
    size_ += bytes.size();
    return *this;
  }
  operator std::string_view() const { return {bytes_, size_}; }  // NOLINT: implicit by design

 private:
  size_t size_ = 1;
  char bytes_[1 + 2 * sizeof(uint64_t)];
};

uint64_t big_endian_at(std::string_view bytes, size_t offset) {
  uint64_t word = 0;
  ASSERT(bytes.size() >= offset + sizeof(word));
  std::memcpy(&word, bytes.data() + offset, sizeof(word));
  return std::byteswap(word);
}

RecordKeyBuilder session_key(SessionId id) {
  return RecordKeyBuilder(kSessionTag).big_endian(id.value());
}

RecordKeyBuilder slot_key(SessionId id, uint32_t slot) {
  return RecordKeyBuilder(kSlotTag).big_endian(id.value()).big_endian(slot);
}

RecordKeyBuilder idempotency_record_key(const IdempotencyKey& key) {
  constexpr std::string_view kNoAge("\0\0\0", IdempotencyKey::kAgeBytes);
  return RecordKeyBuilder(kIdempotencyKeyTag).raw(key.name()).raw(kNoAge);
}

// Returns true if the answer is a temporary refusal, such as a full queue: the command had no
// effect, and the same request may succeed later.
bool is_temporary_refusal(std::string_view answer) {
  const Code code = code_of(answer);
  return info_of(code).retry == RetrySafety::kSafe || code == Code::kQuotaExceeded;
}

Sessions::DedupVerdict refuse(Code code, std::string message) {
  return {Sessions::DedupAction::kRefuse, Status(code, std::move(message))};
}

// Handles a retry whose idempotency key is known: appends the stored answer, or refuses the retry
// if the answer was too long to be stored.
Sessions::DedupVerdict replay_answer(Reader stored, std::string& answer) {
  if (stored.u8() == kAnswerTooLong) {
    return refuse(Code::kUnknownOutcome,
                  "the request was already executed, but its response was too long to be stored");
  }
  answer.append(stored.rest());
  return {Sessions::DedupAction::kReplay, Status::success()};
}

}  // namespace

std::string encode(const ExpireSessions& command) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kExpireTag);
  writer.stamp(command.through);
  writer.varint(command.records_max);
  return bytes;
}

IdempotencyKey scoped_key(std::initializer_list<std::string_view> scope, std::string_view name) {
  std::string bytes;
  Writer writer(bytes);
  for (const std::string_view part : scope) {
    writer.bytes(part);
  }
  writer.raw(name);
  return IdempotencyKey::of(bytes);
}

Duration age_of(const IdempotencyKey& key) {
  int64_t age = 0;
  std::memcpy(&age, key.age().data(), IdempotencyKey::kAgeBytes);
  return Duration::millis(age * kAgeUnitMillis);
}

IdempotencyKey key_for_retry(const IdempotencyKey& key, Duration retry_age) {
  const Duration largest_age = std::max(retry_age, age_of(key) - Duration::millis(kAgeUnitMillis));
  const int64_t age = std::clamp<int64_t>(largest_age.millis() / kAgeUnitMillis + 1, 1, kAgeMax);
  std::string bytes(key.name());
  bytes.append(reinterpret_cast<const char*>(&age), IdempotencyKey::kAgeBytes);
  return IdempotencyKey::from_bytes(bytes);
}

void Sessions::on_new_leader(const ApplyContext& context) {
  if (leader_since_ == Stamp()) {
    leader_since_ = context.at;
    store_clock_jumps();
  }
}

ApplyContext Sessions::predicted_context(const ApplyContext& context) const {
  const bool has_clock_jump = leader_since_ != Stamp() && !MUTANT(leaps_count_as_time);
  return {context.at, context.index + token_floor_,
          has_clock_jump ? clock_jumps_ + (context.at - leader_since_) : clock_jumps_, nullptr,
          token_floor_};
}

// Records that the group was restored from a backup. A new leader's clock may differ from the old
// leader's. `clock_jumps_` sums up these jumps, so that they do not count as elapsed time. A state
// machine must never see the sum decrease, so keep the larger of the current sum and the backup's.
void Sessions::record_restore(uint64_t id, const Sessions& restored, Stamp at) {
  clock_jumps_ = std::max(clock_jumps_, restored.clock_jumps_);
  store_clock_jumps();
  token_floor_ = std::max(token_floor_, static_cast<uint64_t>(at.micros()));
  FixedBufferWriter<2 * sizeof(uint64_t)> record;
  record.u64(token_floor_);
  record.u64(id);
  table_.put(kRestoreKey, record.view());
}

bool Sessions::was_restored_by(uint64_t id) const {
  const auto record = table_.find(kRestoreKey);
  return record.has_value() && Reader(record->substr(sizeof(uint64_t))).u64() == id;
}

void Sessions::count_clock_jump(Stamp at) {
  clock_jumps_ = predicted_context({at, {}}).clock_jumps;
  leader_since_ = Stamp();
  store_clock_jumps();
}

void Sessions::store_clock_jumps() {
  FixedBufferWriter<2 * sizeof(uint64_t)> record;
  record.u64(static_cast<uint64_t>(clock_jumps_.micros()));
  record.u64(static_cast<uint64_t>(leader_since_.micros()));
  table_.put(kClockJumpKey, record.view());
}

bool Sessions::would_run(const BatchCommand& command, const ApplyContext& context) const {
  std::string answer;
  return admit(command, context, answer).action == DedupAction::kRun;
}

Sessions::DedupVerdict Sessions::admit(const BatchCommand& command, const ApplyContext& context,
                                       std::string& answer) const {
  ASSERT(!command.session.none() || !command.key.none());
  if (!command.session.none()) {
    DedupVerdict verdict = admit_slot(command, answer);
    if (verdict.action != DedupAction::kRun || command.key.none()) {
      return verdict;
    }
  }
  return admit_key(command, context, answer);
}

Sessions::DedupVerdict Sessions::admit_slot(const BatchCommand& command,
                                            std::string& answer) const {
  const SessionSlot session_slot = SessionSlot::of(command.sequence);
  const auto record = table_.find(slot_key(command.session, session_slot.slot));
  if (!record.has_value() || Reader(*record).varint() < session_slot.generation ||
      MUTANT(repeats_are_run_again)) {
    return {};
  }
  if (!slot_answers_.find(command.session, session_slot, answer)) {
    return refuse(Code::kUnknownOutcome,
                  "the request was already executed, but its response is not stored");
  }
  return {DedupAction::kReplay, Status::success()};
}

Sessions::DedupVerdict Sessions::admit_key(const BatchCommand& command, const ApplyContext& context,
                                           std::string& answer) const {
  const auto stored = table_.find(idempotency_record_key(command.key));
  if (!stored.has_value()) {
    const Duration age = age_of(command.key);
    if (age == Duration() ||
        !may_have_evicted(context.time_without_jumps() - age, context.time_without_jumps())) {
      return DedupVerdict{};
    }
    return DedupVerdict{DedupAction::kRefuse, Status(Reason::kOutsideDedupWindow)};
  }
  Reader reader(*stored);
  reader.stamp();
  // A different request under the same idempotency key is a client error, not a retry.
  if (reader.u64() != fingerprint_of(command)) {
    return refuse(Code::kInvalidArgument, "this idempotency key was used for another request");
  }
  return replay_answer(reader, answer);
}

// A retry with an unknown idempotency key may only be executed if its first attempt, at time
// `sent_at`, would still be remembered. Returns true if it might not be, because answers of that
// age have expired or were evicted.
bool Sessions::may_have_evicted(Stamp sent_at, Stamp now) const {
  const auto evicted_record = table_.find(kEvictedUntilKey);
  return sent_at <= now - Duration::millis(limits::kIdempotencyKeyTtlMillis) ||
         (evicted_record.has_value() && sent_at <= Reader(*evicted_record).stamp());
}

void Sessions::store_answer(const BatchCommand& command, const ApplyContext& context,
                            std::string_view answer) {
  // If a node may resend this command (it has a session), record every outcome, even a temporary
  // error such as a full queue. Otherwise a delayed duplicate could be executed after the client
  // was told that the command had failed.
  if (!command.session.none()) {
    store_in_slot(command, context, answer);
  }
  if (!command.key.none() && !is_temporary_refusal(answer)) {
    std::string storage;
    store_by_key(command, context, without_error_messages(answer, storage));
  }
  enforce_size_limits(context.time_without_jumps());
}

void Sessions::store_in_slot(const BatchCommand& command, const ApplyContext& context,
                             std::string_view answer) {
  const SessionSlot session_slot = SessionSlot::of(command.sequence);
  renew(command.session, context.time_without_jumps());
  FixedBufferWriter<16> record;
  record.varint(session_slot.generation);
  table_.put(slot_key(command.session, session_slot.slot), record.view());
  slot_answers_.put(command.session, session_slot, answer);
}

void Sessions::store_by_key(const BatchCommand& command, const ApplyContext& context,
                            std::string_view answer) {
  const bool fits = answer.size() <= limits::kSessionResponseBytesMax;
  const Stamp due =
      context.time_without_jumps() + Duration::millis(limits::kIdempotencyKeyTtlMillis);
  FixedBufferWriter<32> head;
  head.u64(static_cast<uint64_t>(due.micros()));
  head.u64(fingerprint_of(command));
  head.u8(fits ? kAnswerStored : kAnswerTooLong);
  const RecordKeyBuilder key = idempotency_record_key(command.key);
  const Table::LookupHint hint = table_.locate(key);
  ASSERT(!hint.found(), "a result is already stored for this idempotency key");
  table_.put(hint, {head.view(), fits ? answer : std::string_view()});
  key_expiries_.add(due, key);
}

// Enforces the limits on stored answers by dropping the oldest before they expire. If there are
// more than kIdempotencyKeysMax answers, they are dropped once they are kAnswerRetentionMillisMin
// old. If the table is larger than kSessionBytesMax, answers are dropped regardless of their age.
// If the table is still too large without any answers, sessions are closed.
void Sessions::enforce_size_limits(Stamp now) {
  constexpr Duration kEarlyEvictionWindow =
      Duration::millis(limits::kIdempotencyKeyTtlMillis - kAnswerRetentionMillisMin);
  if (key_expiries_.size() > limits::kIdempotencyKeysMax &&
      key_expiries_.next() <= now + kEarlyEvictionWindow) {
    evict_oldest_keys();
  }
  while (table_.bytes() > limits::kSessionBytesMax && first_due() != Stamp::never()) {
    if (key_expiries_.empty()) {
      close_oldest_session();
    } else {
      evict_oldest_keys();
    }
  }
}

// Evicts the oldest answers stored under idempotency keys. The execution time of the newest evicted
// command is saved under kEvictedUntilKey, for may_have_evicted(). REQUIRES: key_expiries_ is not
// empty.
void Sessions::evict_oldest_keys() {
  Stamp evicted_until;
  for (int count = 0; count < kEvictionBatchSize && !key_expiries_.empty(); ++count) {
    evicted_until = key_expiries_.next() - Duration::millis(limits::kIdempotencyKeyTtlMillis);
    remove_first_key();
  }
  FixedBufferWriter<sizeof(uint64_t)> record;
  record.u64(static_cast<uint64_t>(evicted_until.micros()));
  table_.put(kEvictedUntilKey, record.view());
}

void Sessions::apply(std::string_view body, const ApplyContext& context, std::string& answer) {
  Reader reader(body);
  const bool is_known = reader.u8() == kExpireTag;
  ExpireSessions command;
  command.through = reader.stamp();
  command.records_max = reader.varint();
  if (!is_known || !reader.done()) {
    encode_status(Status(Code::kInvalidArgument, "cannot decode an internal command of the node"),
                  answer);
    return;
  }
  expire(command, context);
  encode_status(Status::success(), answer);
}

// A session's expiry is set an eighth of the TTL later than necessary. A busy session then needs to
// be moved in the expiry queue only occasionally, not with each command.
void Sessions::renew(SessionId id, Stamp now) {
  constexpr Duration kTtl = Duration::millis(limits::kSessionTtlMillisMax);
  const RecordKeyBuilder key = session_key(id);
  if (const auto record = table_.find(key); record.has_value()) {
    const Stamp old_expiry = Reader(*record).stamp();
    if (old_expiry >= now + kTtl) {
      return;
    }
    leases_.remove(old_expiry, key);
  }
  while (leases_.size() >= limits::kSessionsMax) {
    close_oldest_session();
  }
  const Stamp end = now + kTtl + kTtl / 8;
  FixedBufferWriter<sizeof(uint64_t)> record;
  record.u64(static_cast<uint64_t>(end.micros()));
  table_.put(key, record.view());
  leases_.add(end, key);
}

void Sessions::expire(const ExpireSessions& command, const ApplyContext& context) {
  const Stamp through = std::min(command.through, context.at) - context.clock_jumps;
  const uint64_t max = std::min<uint64_t>(command.records_max, limits::kExpireItemsMax);
  for (uint64_t removed = 0; removed < max && first_due() <= through;) {
    if (key_expiries_.next() <= leases_.next()) {
      remove_first_key();
      ++removed;
    } else {
      removed += close_oldest_session();
    }
  }
}

// Removes the session that expires first, and the records that deduplicate its commands (slots).
// Returns the number of removed records.
size_t Sessions::close_oldest_session() {
  const size_t before = table_.size();
  const SessionId id(big_endian_at(leases_.first_item(), 1));
  leases_.remove_first();
  table_.erase(session_key(id));
  slot_answers_.erase(id);
  const RecordKeyBuilder begin = slot_key(id, 0);
  const std::string_view prefix = std::string_view(begin).substr(0, 1 + sizeof(uint64_t));
  while (true) {
    const Table::Cursor slot = table_.at_or_after(begin);
    if (!slot.valid() || !slot.key().starts_with(prefix)) {
      break;
    }
    table_.erase(std::string(slot.key()));
  }
  return before - table_.size();
}

void Sessions::remove_first_key() {
  const std::string key(key_expiries_.first_item());
  key_expiries_.remove_first();
  const bool existed = table_.erase(key);
  ASSERT(existed);
}

std::string Sessions::due_command(Stamp now) const {
  return encode(ExpireSessions{now, limits::kExpireItemsMax});
}

bool Sessions::is_open(SessionId id) const { return table_.find(session_key(id)).has_value(); }

void Sessions::restore_begin() {
  table_.restore_begin();
  leases_.clear();
  key_expiries_.clear();
  slot_answers_ = {};
  clock_jumps_ = {};
  leader_since_ = {};
  token_floor_ = 0;
}

Status Sessions::restore_piece(std::string_view piece) { return table_.restore_piece(piece, this); }

Status Sessions::restore_end() { return table_.restore_end(); }

// Validates one record of a snapshot and adds it to the expiry queues. The record may be corrupt,
// because the snapshot's digest is verified only after all records have been read.
bool Sessions::on_restored(std::string_view key, std::string_view record) {
  constexpr size_t kIdBytes = sizeof(uint64_t);
  Reader reader(record);
  if (key.size() == 1 + kIdBytes && key.front() == kSessionTag) {
    const Stamp end = reader.stamp();
    if (!reader.done() || end == Stamp::never()) {
      return false;
    }
    leases_.add(end, key);
    return true;
  }
  if (key.size() == 1 + IdempotencyKey::kBytes && key.front() == kIdempotencyKeyTag) {
    const Stamp due = reader.stamp();
    reader.u64();
    reader.u8();
    if (!reader.ok() || due == Stamp::never()) {
      return false;
    }
    key_expiries_.add(due, key);
    return true;
  }
  if (key == kClockJumpKey) {
    clock_jumps_ = Duration::micros(static_cast<int64_t>(reader.u64()));
    leader_since_ = reader.stamp();
    return reader.done();
  }
  if (key == kRestoreKey) {
    token_floor_ = reader.u64();
    reader.u64();
    return reader.done();
  }
  const bool is_slot = key.size() == 1 + 2 * kIdBytes && key.front() == kSlotTag;
  return (is_slot && !record.empty()) ||
         (key == kEvictedUntilKey && record.size() == sizeof(uint64_t));
}

void Sessions::check_invariants() const {
  table_.check_invariants();
  leases_.check_invariants();
  key_expiries_.check_invariants();
  size_t sessions = 0;
  size_t key_count = 0;
  ASSERT(clock_jumps_ >= Duration());
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    Reader reader(at.record());
    if (at.key().front() == kSessionTag) {
      ASSERT(leases_.contains(reader.stamp(), at.key()));
      ++sessions;
    } else if (at.key().front() == kIdempotencyKeyTag) {
      ASSERT(key_expiries_.contains(reader.stamp(), at.key()));
      ++key_count;
    } else if (at.key().front() == kSlotTag) {
      ASSERT(is_open(SessionId(big_endian_at(at.key(), 1))));
    }
  }
  ASSERT(sessions == leases_.size() && key_count == key_expiries_.size());
}

// ---- SlotAnswerCache ----------------------------------------------------------------------------

void SlotAnswerCache::put(SessionId session, const SessionSlot& session_slot,
                          std::string_view answer) {
  constexpr size_t kReusedBytesMax = 256;
  std::vector<CachedAnswer>& slots = sessions_[session];
  if (slots.size() <= session_slot.slot) {
    slots.resize(session_slot.slot + 1);
  }
  CachedAnswer& stored = slots[session_slot.slot];
  bytes_ = bytes_ - stored.answer.size() + answer.size();
  if (stored.answer.capacity() > kReusedBytesMax) {
    std::string().swap(stored.answer);
  }
  stored.answer = answer;
  stored.generation = session_slot.generation;
  stored.position = total_bytes_written_;
  total_bytes_written_ += answer.size();
  if (bytes_ > limits::kSessionBytesMax) {
    drop_older_half();
  }
}

void SlotAnswerCache::drop_older_half() {
  for (auto& [session, slots] : sessions_) {
    for (CachedAnswer& stored : slots) {
      if (total_bytes_written_ - stored.position > limits::kSessionBytesMax / 2) {
        bytes_ -= stored.answer.size();
        std::string().swap(stored.answer);
      }
    }
  }
}

void SlotAnswerCache::erase(SessionId session) {
  if (const auto removed_node = sessions_.extract(session)) {
    for (const CachedAnswer& stored : removed_node.mapped()) {
      bytes_ -= stored.answer.size();
    }
  }
}

bool SlotAnswerCache::find(SessionId session, const SessionSlot& session_slot,
                           std::string& answer) const {
  const auto at = sessions_.find(session);
  if (at == sessions_.end() || session_slot.slot >= at->second.size()) {
    return false;
  }
  const CachedAnswer& stored = at->second[session_slot.slot];
  if (stored.generation != session_slot.generation || stored.answer.empty()) {
    return false;
  }
  answer.append(stored.answer);
  return true;
}

}  // namespace quorate::state
