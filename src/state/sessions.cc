// SPDX-License-Identifier: Apache-2.0
#include "state/sessions.h"

#include <algorithm>
#include <cstring>
#include <optional>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "state/registry.h"
#include "state/stand_in.h"

namespace quorate::service {
namespace {

constexpr std::string_view kCounterKey = "c";
constexpr char kSessionTag = 's';
constexpr char kAnswerTag = 'a';
constexpr char kKeyedTag = 'k';
constexpr std::string_view kForgottenKey = "f";
constexpr std::string_view kLeapKey = "t";
constexpr uint8_t kTooLong = 0;
constexpr uint8_t kKept = 1;

constexpr int64_t kAgeUnitMillis = 100;
constexpr int64_t kAgeMax = (1 << 24) - 1;
// The number of keyed answers that are removed at once, because recording that they were forgotten
// costs as much as removing many.
constexpr int kForgottenAtOnce = 16;

// A key of the table, built in place, because each command needs several.
class RecordKey {
 public:
  explicit RecordKey(char tag) { bytes_[0] = tag; }
  RecordKey& big_endian(uint64_t value) {
    const uint64_t word = __builtin_bswap64(value);
    return raw({reinterpret_cast<const char*>(&word), sizeof(word)});
  }
  RecordKey& raw(std::string_view bytes) {
    ASSERT(bytes.size() <= sizeof(bytes_) - size_);
    std::memcpy(bytes_ + size_, bytes.data(), bytes.size());
    size_ += bytes.size();
    return *this;
  }
  operator std::string_view() const { return {bytes_, size_}; }  // NOLINT: that is what it is

 private:
  size_t size_ = 1;
  char bytes_[1 + 2 * sizeof(uint64_t)];
};

uint64_t big_endian_at(std::string_view bytes, size_t offset) {
  uint64_t word = 0;
  ASSERT(bytes.size() >= offset + sizeof(word));
  std::memcpy(&word, bytes.data() + offset, sizeof(word));
  return __builtin_bswap64(word);
}

RecordKey session_key(SessionId id) { return RecordKey(kSessionTag).big_endian(id.value()); }

RecordKey answer_key(SessionId id, uint64_t sequence) {
  return RecordKey(kAnswerTag).big_endian(id.value()).big_endian(sequence);
}

RecordKey keyed_key(const CommandKey& key) {
  constexpr std::string_view kNoAge("\0\0\0", CommandKey::kAgeBytes);
  return RecordKey(kKeyedTag).raw(key.name()).raw(kNoAge);
}

// Returns zero if the request does not say that it is repeated.
Duration age_of(const CommandKey& key) {
  int64_t age = 0;
  std::memcpy(&age, key.age().data(), CommandKey::kAgeBytes);
  return Duration::millis(age * kAgeUnitMillis);
}

uint64_t floor_of(uint64_t highest) {
  return highest > limits::kSessionAnswersMax ? highest - limits::kSessionAnswersMax : 0;
}

// True if nothing was done, and the same request may succeed later.
bool is_for_now(std::string_view answer) {
  const Code code = code_of(answer);
  return row_of(code).retry == Retry::kSafe || code == Code::kQuotaExceeded;
}

Sessions::Verdict refuse(Code code, std::string message) {
  return {Sessions::Gate::kRefuse, Status(code, std::move(message))};
}

// Returns the stored answer, if there is one.
Sessions::Verdict repeat(Reader kept, std::string& answer) {
  if (kept.u8() == kTooLong) {
    return refuse(Code::kUnknownOutcome,
                  "this was done before, but its response was too long to be kept");
  }
  answer.append(kept.rest());
  return {Sessions::Gate::kRepeat, Status::success()};
}

}  // namespace

CommandKey scoped_key(std::initializer_list<std::string_view> scope, std::string_view name) {
  std::string bytes;
  Writer writer(bytes);
  for (const std::string_view part : scope) {
    writer.bytes(part);
  }
  writer.raw(name);
  return CommandKey::of(bytes);
}

CommandKey repeated(const CommandKey& key, Duration since) {
  const Duration oldest = std::max(since, age_of(key) - Duration::millis(kAgeUnitMillis));
  const int64_t age = std::clamp<int64_t>(oldest.millis() / kAgeUnitMillis + 1, 1, kAgeMax);
  std::string bytes(key.name());
  bytes.append(reinterpret_cast<const char*>(&age), CommandKey::kAgeBytes);
  return CommandKey::from_bytes(bytes);
}

void Sessions::on_new_leader(const Moment& moment) {
  if (leader_since_ == Stamp()) {
    leader_since_ = moment.at;
    store_leap();
  }
}

Moment Sessions::foreseen(const Moment& moment) const {
  const bool leaps = leader_since_ != Stamp() && !MUTANT(leaps_count_as_time);
  return {moment.at, moment.index, leaps ? leapt_ + (moment.at - leader_since_) : leapt_};
}

void Sessions::count_leap(Stamp at) {
  leapt_ = foreseen({at, {}}).leapt;
  leader_since_ = Stamp();
  store_leap();
}

void Sessions::store_leap() {
  ShortWriter<2 * sizeof(uint64_t)> record;
  record.u64(static_cast<uint64_t>(leapt_.micros()));
  record.u64(static_cast<uint64_t>(leader_since_.micros()));
  table_.put(kLeapKey, record.view());
}

Sessions::Verdict Sessions::admit(const BatchCommand& command, const Moment& moment,
                                  std::string& answer) {
  Session session;
  const bool is_open = is_of_client(command.session) && load(command.session, session);
  if (is_open && command.sequence != 0) {
    renew(command.session, session, moment.measured());
  }
  return judge(command, is_open ? &session : nullptr, moment, answer);
}

bool Sessions::would_run(const BatchCommand& command, const Moment& moment) const {
  Session session;
  const bool is_open = is_of_client(command.session) && load(command.session, session);
  std::string answer;
  return judge(command, is_open ? &session : nullptr, moment, answer).gate == Gate::kRun;
}

Sessions::Verdict Sessions::judge(const BatchCommand& command, const Session* session,
                                  const Moment& moment, std::string& answer) const {
  ASSERT(!command.session.none() || !command.key.none());
  if (!command.session.none()) {
    Verdict verdict = is_of_node(command.session) ? admit_slot(command, answer)
                                                  : admit_session(command, session, answer);
    if (verdict.gate != Gate::kRun || command.key.none()) {
      return verdict;
    }
  }
  return admit_key(command, moment, answer);
}

Sessions::Verdict Sessions::admit_slot(const BatchCommand& command, std::string& answer) const {
  const SlotUse use = SlotUse::of(command.sequence);
  const auto record = table_.find(answer_key(command.session, 1 + use.slot));
  if (!record.has_value() || Reader(*record).varint() < use.generation ||
      MUTANT(repeats_are_run_again)) {
    return {};
  }
  if (!slot_answers_.find(command.session, use, answer)) {
    return refuse(Code::kUnknownOutcome, "this was done before, but its response is not kept");
  }
  return {Gate::kRepeat, Status::success()};
}

Sessions::Verdict Sessions::admit_session(const BatchCommand& command, const Session* session,
                                          std::string& answer) const {
  if (session == nullptr) {
    return refuse(Code::kLeaseLost, "the session has expired or was never opened here");
  }
  if (command.sequence == 0) {
    return refuse(Code::kInvalidArgument, "sequences of a session begin at 1");
  }
  if (command.sequence > session->highest) {
    return {};  // none has come so far, so there is no answer to look for
  }
  if (command.sequence <= floor_of(session->highest)) {
    return refuse(Code::kUnknownOutcome, "so old a sequence that its answer is no longer kept");
  }
  const auto kept = table_.find(answer_key(command.session, command.sequence));
  return kept.has_value() ? repeat(Reader(*kept), answer) : Verdict{};
}

Sessions::Verdict Sessions::admit_key(const BatchCommand& command, const Moment& moment,
                                      std::string& answer) const {
  const auto kept = table_.find(keyed_key(command.key));
  if (!kept.has_value()) {
    const Duration age = age_of(command.key);
    return age == Duration() || !may_have_forgotten(moment.measured() - age, moment.measured())
               ? Verdict{}
               : Verdict{Gate::kRefuse, Status(Reason::kForgotten)};
  }
  Reader reader(*kept);
  reader.stamp();
  // The same key with another request is an error of the client, not a retry.
  if (reader.u64() != fingerprint_of(command)) {
    return refuse(Code::kInvalidArgument, "this idempotency key was used for another request");
  }
  return repeat(reader, answer);
}

// True if a command that was done at `sent` or later may have no answer here any more.
bool Sessions::may_have_forgotten(Stamp sent, Stamp now) const {
  const auto forgotten = table_.find(kForgottenKey);
  return sent <= now - Duration::millis(limits::kKeyedAnswerMillis) ||
         (forgotten.has_value() && sent <= Reader(*forgotten).stamp());
}

void Sessions::keep(const BatchCommand& command, const Moment& moment, std::string_view answer) {
  // A node has only one outcome for each use of a slot, so a late copy must not get another one.
  if (is_of_node(command.session)) {
    keep_in_slot(command, moment, answer);
  }
  if (!is_for_now(answer)) {
    std::string room;
    if (is_of_client(command.session)) {
      keep_in_session(command, without_words(answer, room));
    }
    if (!command.key.none()) {
      keep_by_key(command, moment, without_words(answer, room));
    }
  }
  make_room(moment.measured());
}

// The highest sequence of such a session is its highest slot plus one, so close() finds them all.
void Sessions::keep_in_slot(const BatchCommand& command, const Moment& moment,
                            std::string_view answer) {
  const SlotUse use = SlotUse::of(command.sequence);
  Session session;
  if (load(command.session, session)) {
    renew(command.session, session, moment.measured());
  } else {
    session = add_session(command.session, Duration::millis(limits::kSessionTtlMillisMax), moment);
  }
  if (session.highest <= use.slot) {
    session.highest = 1 + use.slot;
    const RecordKey own = session_key(command.session);
    store(table_.locate(own), session);
  }
  ShortWriter<16> record;
  record.varint(use.generation);
  table_.put(answer_key(command.session, 1 + use.slot), record.view());
  slot_answers_.keep(command.session, use, answer);
}

void Sessions::keep_in_session(const BatchCommand& command, std::string_view answer) {
  const RecordKey own = session_key(command.session);
  const Table::Place place = table_.locate(own);
  if (!place.found()) {
    return;  // the command has closed its own session
  }
  Session session = session_of(table_.record(place));
  const uint64_t floor = floor_of(session.highest);
  ASSERT(command.sequence > floor);
  if (command.sequence > session.highest) {
    session.highest = command.sequence;
    store(place, session);
    forget_answers(command.session, floor, floor_of(session.highest));
  }
  const bool fits = answer.size() <= limits::kSessionAnswerBytesMax;
  const char mark = fits ? kKept : kTooLong;
  const RecordKey key = answer_key(command.session, command.sequence);
  table_.put(table_.locate(key), {{&mark, 1}, fits ? answer : std::string_view()});
}

void Sessions::keep_by_key(const BatchCommand& command, const Moment& moment,
                           std::string_view answer) {
  const bool fits = answer.size() <= limits::kSessionAnswerBytesMax;
  const Stamp due = moment.measured() + Duration::millis(limits::kKeyedAnswerMillis);
  ShortWriter<32> head;
  head.u64(static_cast<uint64_t>(due.micros()));
  head.u64(fingerprint_of(command));
  head.u8(fits ? kKept : kTooLong);
  const RecordKey key = keyed_key(command.key);
  const Table::Place place = table_.locate(key);
  ASSERT(!place.found(), "admit() gave its answer instead");
  table_.put(place, {head.view(), fits ? answer : std::string_view()});
  keyed_.add(due, key);
}

// Removes the answers that are due first, even before their time. Sessions are only closed if that
// is not enough.
void Sessions::make_room(Stamp now) {
  constexpr Duration kAheadOfTime =
      Duration::millis(limits::kKeyedAnswerMillis - kKeyedAnswerMillisMin);
  if (keyed_.size() > limits::kKeyedAnswersMax && keyed_.next() <= now + kAheadOfTime) {
    forget_oldest_keys();
  }
  while (table_.bytes() > limits::kSessionBytesMax && first_due() != Stamp::never()) {
    if (keyed_.empty()) {
      close_first_due();
    } else {
      forget_oldest_keys();
    }
  }
}

// Before: there are keyed answers.
void Sessions::forget_oldest_keys() {
  Stamp done;
  for (int count = 0; count < kForgottenAtOnce && !keyed_.empty(); ++count) {
    done = keyed_.next() - Duration::millis(limits::kKeyedAnswerMillis);
    remove_first_key();
  }
  ShortWriter<sizeof(uint64_t)> record;
  record.u64(static_cast<uint64_t>(done.micros()));
  table_.put(kForgottenKey, record.view());
}

void Sessions::apply(std::string_view body, const Moment& moment, std::string& answer) {
  const Result<NodeCommand> decoded = decode_node_command(body);
  if (!decoded.ok()) {
    encode_status(decoded.status(), answer);
    return;
  }
  Status status;
  std::optional<SessionLease> lease;
  if (const auto* open_command = std::get_if<OpenSession>(&*decoded)) {
    status = open(*open_command, moment, lease.emplace());
  } else if (const auto* touch_command = std::get_if<TouchSession>(&*decoded)) {
    status = touch(touch_command->id, moment, lease.emplace());
  } else if (const auto* close_command = std::get_if<CloseSession>(&*decoded)) {
    close(close_command->id);
  } else if (const auto* expire_command = std::get_if<ExpireSessions>(&*decoded)) {
    expire(*expire_command, moment);
  }
  encode_status(status, answer);
  if (status.ok() && lease.has_value()) {
    encode_lease(*lease, answer);
  }
}

Status Sessions::open(const OpenSession& command, const Moment& moment, SessionLease& lease) {
  if (command.ttl.millis() < limits::kSessionTtlMillisMin) {
    return Status(Code::kInvalidArgument, "a session must live for at least a second");
  }
  const SessionId id = next_id();
  lease = {id, add_session(id, command.ttl, moment).end + moment.leapt};
  return Status::success();
}

Sessions::Session Sessions::add_session(SessionId id, Duration ttl, const Moment& moment) {
  while (open_count() >= limits::kSessionsMax) {
    close_first_due();
  }
  const Session session{.ttl_millis = ttl.millis(), .end = moment.measured() + ttl + ttl / 8};
  const RecordKey key = session_key(id);
  store(table_.locate(key), session);
  leases_.add(session.end, key);
  return session;
}

Status Sessions::touch(SessionId id, const Moment& moment, SessionLease& lease) {
  Session session;
  if (!load(id, session)) {
    return Status(Code::kLeaseLost, "the session has expired or was never opened here");
  }
  renew(id, session, moment.measured());
  lease = {id, session.end + moment.leapt};
  return Status::success();
}

// The lease is an eighth longer than requested, so that a busy session does not move in the order
// of expiry with each command.
void Sessions::renew(SessionId id, Session& session, Stamp at) {
  const Duration ttl = Duration::millis(session.ttl_millis);
  if (session.end >= at + ttl) {
    return;
  }
  const RecordKey key = session_key(id);
  leases_.remove(session.end, key);
  session.end = at + ttl + ttl / 8;
  leases_.add(session.end, key);
  store(table_.locate(key), session);
}

void Sessions::close(SessionId id) {
  Session session;
  if (!load(id, session)) {
    return;
  }
  const RecordKey key = session_key(id);
  forget_answers(id, floor_of(session.highest), session.highest);
  slot_answers_.forget(id);
  leases_.remove(session.end, key);
  table_.erase(key);
}

void Sessions::expire(const ExpireSessions& command, const Moment& moment) {
  const Stamp through = std::min(command.through, moment.at) - moment.leapt;
  const uint64_t most = std::min<uint64_t>(command.records_max, limits::kExpireItemsMax);
  for (uint64_t removed = 0; removed < most && first_due() <= through;) {
    if (keyed_.next() <= leases_.next()) {
      remove_first_key();
      ++removed;
    } else {
      removed += close_first_due();
    }
  }
}

// Returns the number of removed records.
size_t Sessions::close_first_due() {
  const size_t before = table_.size();
  close(SessionId(big_endian_at(leases_.first_item(), 1)));
  return before - table_.size();
}

void Sessions::remove_first_key() {
  const std::string key(keyed_.first_item());
  keyed_.remove_first();
  const bool was_there = table_.erase(key);
  ASSERT(was_there);
}

std::string Sessions::due_command(Stamp now) const {
  return encode(ExpireSessions{now, limits::kExpireItemsMax});
}

// Removes the answers to the sequences in (after, through]. Before: there is none for a smaller
// one.
void Sessions::forget_answers(SessionId id, uint64_t after, uint64_t through) {
  if (through <= after + 1) {
    // Usually sequences grow by one, and then no scan is needed.
    if (through > after) {
      table_.erase(answer_key(id, through));
    }
    return;
  }
  const RecordKey begin = answer_key(id, 0);
  const std::string_view prefix = std::string_view(begin).substr(0, 1 + sizeof(uint64_t));
  while (true) {
    const Table::Cursor first = table_.at_or_after(begin);
    if (!first.valid() || !first.key().starts_with(prefix) ||
        big_endian_at(first.key(), prefix.size()) > through) {
      return;
    }
    table_.erase(std::string(first.key()));
  }
}

bool Sessions::is_open(SessionId id) const { return table_.find(session_key(id)).has_value(); }

bool Sessions::load(SessionId id, Session& session) const {
  const auto record = table_.find(session_key(id));
  if (record.has_value()) {
    session = session_of(*record);
  }
  return record.has_value();
}

Sessions::Session Sessions::session_of(std::string_view record) {
  Reader reader(record);
  Session session;
  session.ttl_millis = static_cast<int64_t>(reader.varint());
  session.end = reader.stamp();
  session.highest = reader.varint();
  ASSERT(reader.done());
  return session;
}

void Sessions::store(const Table::Place& place, const Session& session) {
  ShortWriter<32> record;
  record.varint(static_cast<uint64_t>(session.ttl_millis));
  record.u64(static_cast<uint64_t>(session.end.micros()));
  record.varint(session.highest);
  table_.put(place, {record.view(), {}});
}

// An id is never reused, even after the session is closed: a late command of a closed session must
// not be applied in a new one.
SessionId Sessions::next_id() {
  const auto record = table_.find(kCounterKey);
  const uint64_t last = record.has_value() ? Reader(*record).u64() : 0;
  std::string bytes;
  Writer(bytes).u64(last + 1);
  table_.put(kCounterKey, bytes);
  return SessionId(last + 1);
}

void Sessions::restore_begin() {
  table_.restore_begin();
  leases_.clear();
  keyed_.clear();
  slot_answers_ = {};
  leapt_ = {};
  leader_since_ = {};
}

Status Sessions::restore_piece(std::string_view piece) { return table_.restore_piece(piece, this); }

Status Sessions::restore_end() { return table_.restore_end(); }

// The bytes are not verified yet, so they may have any contents.
bool Sessions::on_restored(std::string_view key, std::string_view record) {
  constexpr size_t kIdBytes = sizeof(uint64_t);
  Reader reader(record);
  if (key.size() == 1 + kIdBytes && key.front() == kSessionTag) {
    reader.varint();
    const Stamp end = reader.stamp();
    reader.varint();
    if (!reader.done() || end == Stamp::never()) {
      return false;
    }
    leases_.add(end, key);
    return true;
  }
  if (key.size() == 1 + CommandKey::kBytes && key.front() == kKeyedTag) {
    const Stamp due = reader.stamp();
    reader.u64();
    reader.u8();
    if (!reader.ok() || due == Stamp::never()) {
      return false;
    }
    keyed_.add(due, key);
    return true;
  }
  if (key == kLeapKey) {
    leapt_ = Duration::micros(static_cast<int64_t>(reader.u64()));
    leader_since_ = reader.stamp();
    return reader.done();
  }
  const bool is_answer = key.size() == 1 + 2 * kIdBytes && key.front() == kAnswerTag;
  return (is_answer && !record.empty()) ||
         ((key == kCounterKey || key == kForgottenKey) && record.size() == sizeof(uint64_t));
}

void Sessions::check_invariants() const {
  table_.check_invariants();
  leases_.check_invariants();
  keyed_.check_invariants();
  size_t sessions = 0;
  size_t keyed = 0;
  ASSERT(leapt_ >= Duration());
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    Reader reader(at.record());
    if (at.key().front() == kSessionTag) {
      reader.varint();
      ASSERT(leases_.contains(reader.stamp(), at.key()));
      ++sessions;
    } else if (at.key().front() == kKeyedTag) {
      ASSERT(keyed_.contains(reader.stamp(), at.key()));
      ++keyed;
    } else if (at.key().front() == kAnswerTag) {
      Session session;
      const SessionId id(big_endian_at(at.key(), 1));
      ASSERT(load(id, session));
      const uint64_t sequence = big_endian_at(at.key(), 1 + sizeof(uint64_t));
      ASSERT(sequence > floor_of(session.highest) || is_of_node(id));
      ASSERT(sequence <= session.highest);
    }
  }
  ASSERT(sessions == leases_.size() && keyed == keyed_.size());
}

}  // namespace quorate::service
