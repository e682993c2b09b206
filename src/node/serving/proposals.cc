// SPDX-License-Identifier: Apache-2.0
#include "node/serving/proposals.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/assert.h"

namespace quorate::node {
namespace {

const Status kOverwrittenError(Code::kUnavailable,
                               "not applied: another leader overwrote the log entry");
const Status kLogTruncatedError(Code::kUnknownOutcome,
                                "the leader changed twice before the entry was committed");
const Status kSnapshotGapError(Code::kUnknownOutcome,
                               "a snapshot replaced the log before the result was known");
const Status kCommitTimeoutError(Code::kUnknownOutcome, "no response from the group in time");
const Status kProposeTimeoutError(Code::kTimeout, "the command could not be proposed in time");
const Status kRunawayScriptError(
    Code::kResourceExhausted,
    "another call of this script or command has just hit the time limit; try again",
    Reason::kOverloaded);
const Status kHaltError(Code::kUnknownOutcome, "the replica halted before the result was known");
const Status kShutdownError(Code::kUnknownOutcome,
                            "the replica was shut down before the result was known");

// Emptied vectors are kept for reuse, to save allocations. These limits on their number and
// capacity keep a single burst of commands from occupying memory for ever.
constexpr size_t kSpareVectorsMax = 8;
constexpr size_t kSpareCapacityMax = 65'536;
// Splitting a batch copies it and blocks the event loop meanwhile, so one call of
// reorder() splits at most this many bytes.
constexpr size_t kSplitBytesMax = 2 * Proposals::kBatchBytesMax;

}  // namespace

void Proposals::add(const state::Command& command, state::Done&& done, Instant deadline,
                    std::optional<FairnessKey> sender) {
  const bool is_speculative = sender.has_value();
  const bool is_own_session = command.session == state::kOwnSession;
  if (!has_batch()) {
    timed_out_script_.reset();  // no other call was waiting for it
  }
  append({command.service, is_own_session ? SessionId() : command.session, command.sequence,
          command.key, command.body, command.level},
         is_speculative);
  open_commands_.emplace_back(command, std::move(done), deadline, sender);
  ++pending_;
}

inline void Proposals::append(const state::BatchCommand& command, bool is_speculative) {
  const size_t bytes = state::BatchWriter::kHeaderBytesMax + command.body.size();
  if (!open_commands_.empty() && open_batch_.bytes() + bytes > kBatchBytesMax) {
    closed_batches_.push_back(close_batch());
  }
  open_batch_.add(command);
  if (open_commands_.capacity() == 0 && !spare_vectors_.empty()) {
    open_commands_ = std::move(spare_vectors_.back());
    spare_vectors_.pop_back();
  }
  open_is_speculative_ = open_is_speculative_ || is_speculative;
}

void Proposals::reopen_batch() {
  ASSERT(open_commands_.empty() && !closed_batches_.empty());
  Batch batch = std::move(closed_batches_.back());
  closed_batches_.pop_back();
  state::BatchReader reader(batch.payload.view());
  state::BatchCommand command;
  for (size_t ordinal = 0; reader.next(command); ++ordinal) {
    append(command, batch.commands[ordinal].is_speculative());
    open_commands_.push_back(std::move(batch.commands[ordinal]));
  }
}

Proposals::Batch Proposals::close_batch() {
  ASSERT(!open_commands_.empty(), "a batch must not be empty");
  ASSERT(open_batch_.count() == open_commands_.size(),
         "responses are matched to callers by position");
  Batch batch{Buffer::adopt(open_batch_.build()), std::move(open_commands_),
              std::exchange(open_is_speculative_, false)};
  open_commands_.clear();
  return batch;
}

const Buffer& Proposals::next_batch() {
  ASSERT(has_batch());
  if (closed_batches_.empty()) {
    closed_batches_.push_back(close_batch());
  }
  return closed_batches_.front().payload;
}

template <class Key, class KeyOf>
std::map<Key, Proposals::Batch> Proposals::partition(Batch batch, const KeyOf& key_of) {
  std::map<Key, Batch> parts;
  std::map<Key, state::BatchWriter> writers;
  state::BatchReader reader(batch.payload.view());
  state::BatchCommand command;
  for (size_t ordinal = 0; reader.next(command); ++ordinal) {
    PendingCommand& pending = batch.commands[ordinal];
    const Key key = key_of(ordinal, pending);
    writers[key].add(command);
    Batch& part = parts[key];
    part.is_speculative = part.is_speculative || pending.is_speculative();
    part.commands.push_back(std::move(pending));
  }
  for (auto& [key, part] : parts) {
    part.payload = Buffer::adopt(writers[key].build());
  }
  return parts;
}

template <class ShouldExtract>
Proposals::Batch Proposals::extract_commands_if(Batch& batch, const ShouldExtract& should_extract) {
  std::map<bool, Batch> parts = partition<bool>(std::move(batch), should_extract);
  batch = std::move(parts[false]);
  return std::move(parts[true]);
}

void Proposals::split_next_batch(size_t count) {
  ASSERT(!closed_batches_.empty());
  ASSERT(count > 0);
  if (count < closed_batches_.front().commands.size()) {
    Batch rest = extract_commands_if(
        closed_batches_.front(),
        [count](size_t ordinal, const PendingCommand&) { return ordinal >= count; });
    closed_batches_.insert(closed_batches_.begin() + 1, std::move(rest));
  }
}

void Proposals::charge_next_batch(std::span<const Duration> times) {
  ASSERT(!closed_batches_.empty());
  const std::vector<PendingCommand>& commands = closed_batches_.front().commands;
  ASSERT(times.size() <= commands.size());
  for (size_t ordinal = 0; ordinal < times.size(); ++ordinal) {
    if (const std::optional<FairnessKey>& sender = commands[ordinal].sender) {
      fair_queue_.charge(*sender, times[ordinal]);
      const bool is_identified = sender->script != FairnessKey().script;
      if (is_identified && times[ordinal] >= Duration::millis(limits::kSpeculationMillisMax)) {
        timed_out_script_ = sender->script;
      }
    }
  }
}

// A batch that remains mixed has the lowest rank of its commands, so the commands that are not
// speculative keep their order.
bool Proposals::reorder(CommandQueueKind preferred_kind) {
  if (!open_is_speculative_ && std::ranges::none_of(closed_batches_, &Batch::is_speculative)) {
    timed_out_script_.reset();
    return true;
  }
  if (!open_commands_.empty()) {
    closed_batches_.push_back(close_batch());
  }
  std::multimap<Rank, Batch> sorted;  // equal ranks stay in the order of insertion
  size_t split_bytes = 0;
  for (Batch& batch : std::exchange(closed_batches_, {})) {
    const auto [lowest, highest] = ranks_of(batch);
    if (lowest == highest || (split_bytes += batch.payload.size()) > kSplitBytesMax) {
      sorted.emplace(lowest, std::move(batch));
      continue;
    }
    const auto by_rank = [this](size_t, const PendingCommand& pending) { return rank_of(pending); };
    sorted.merge(partition<Rank>(std::move(batch), by_rank));
  }
  for (auto& [rank, batch] : sorted) {
    closed_batches_.push_back(std::move(batch));
  }
  ++next_batch_version_;
  if (split_bytes > kSplitBytesMax) {
    return false;
  }
  if (preferred_kind == CommandQueueKind::kScripts) {
    move_writes_to_back();
  }
  if (timed_out_script_.has_value()) {
    refuse_script_calls(*std::exchange(timed_out_script_, {}));
  }
  return true;
}

// Later commands join the last batch of writes, so that all share one entry and its work limit.
void Proposals::move_writes_to_back() {
  std::ranges::rotate(closed_batches_,
                      std::ranges::find_if(closed_batches_, &Batch::is_speculative));
  if (!closed_batches_.back().is_speculative) {
    reopen_batch();
  }
}

// A slow script has a rank of its own, so after sorting it shares no batch with other commands.
void Proposals::refuse_script_calls(uint32_t script) {
  const auto calls_script = [script](const PendingCommand& pending) {
    return pending.is_speculative() && pending.sender->script == script;
  };
  std::vector<PendingCommand> refused;
  for (Batch& batch : closed_batches_) {
    if (std::ranges::all_of(batch.commands, calls_script)) {
      std::ranges::move(std::exchange(batch.commands, {}), std::back_inserter(refused));
    }
  }
  std::erase_if(closed_batches_, [](const Batch& batch) { return batch.commands.empty(); });
  fail(refused, kRunawayScriptError);
}

Proposals::Rank Proposals::rank_of(const PendingCommand& pending) const {
  if (!pending.is_speculative()) {
    return std::nullopt;
  }
  return Rank(fair_queue_.rank_of(*pending.sender));
}

std::pair<Proposals::Rank, Proposals::Rank> Proposals::ranks_of(const Batch& batch) const {
  Rank lowest = rank_of(batch.commands.front());
  Rank highest = lowest;
  for (const PendingCommand& pending : batch.commands) {
    const Rank rank = rank_of(pending);
    lowest = std::min(lowest, rank);
    highest = std::max(highest, rank);
  }
  return {lowest, highest};
}

Buffer Proposals::take_batch() {
  ASSERT(has_batch() && taken_commands_.empty());
  ++next_batch_version_;
  Batch batch;
  if (closed_batches_.empty()) {
    batch = close_batch();
  } else {
    batch = std::move(closed_batches_.front());
    closed_batches_.erase(closed_batches_.begin());
  }
  taken_commands_ = std::move(batch.commands);
  taken_payload_ = std::move(batch.payload);
  return taken_payload_;
}

void Proposals::on_proposed(Index index, Term term) {
  ASSERT(!taken_commands_.empty());
  InflightBatch batch{index, term, std::exchange(taken_payload_, {}), std::move(taken_commands_)};
  taken_commands_.clear();
  // A proposal is normally retried if another leader overwrites its entry. Disable that for pending
  // proposals of earlier terms: a retry would be logged after this entry, out of order.
  if (!inflight_.empty() && inflight_.front().term < term) {
    mark_overtaken();
  }
  for (const PendingCommand& pending : batch.commands) {
    batch.earliest_deadline = std::min(batch.earliest_deadline, pending.deadline);
  }
  // If earlier proposals of this node are at or after `index`, another leader has truncated them,
  // and this node has since been elected again. They may survive in a third node's log and still be
  // committed (Figure 8 of the Raft paper), so their outcome is unknown.
  std::vector<PendingCommand> truncated_commands;
  while (!inflight_.empty() && inflight_.back().index >= index) {
    ASSERT(inflight_.back().term < term, "a leader must not reuse a log index within its term");
    std::vector<PendingCommand>& commands = inflight_.back().commands;
    std::move(commands.begin(), commands.end(), std::back_inserter(truncated_commands));
    inflight_.pop_back();
  }
  inflight_.push_back(std::move(batch));
  fail(truncated_commands, kLogTruncatedError);
}

void Proposals::on_refused(const Status& status) {
  ASSERT(!taken_commands_.empty() && !status.ok());
  std::vector<PendingCommand> commands = std::move(taken_commands_);
  taken_commands_.clear();
  taken_payload_ = Buffer();
  fail(commands, status);
}

void Proposals::reroute(Reroute on_reroute) {
  std::vector<Batch> batches = std::exchange(closed_batches_, {});
  if (!open_commands_.empty()) {
    batches.push_back(close_batch());
  }
  for (Batch& batch : batches) {
    reroute(std::move(batch), on_reroute);
  }
}

void Proposals::reroute_next_batch(Reroute on_reroute) {
  ASSERT(!closed_batches_.empty());
  Batch batch = std::move(closed_batches_.front());
  closed_batches_.erase(closed_batches_.begin());
  reroute(std::move(batch), on_reroute);
}

void Proposals::reroute(Batch batch, Reroute& on_reroute) {
  state::BatchReader reader(batch.payload.view());
  state::BatchCommand command;
  for (PendingCommand& pending : batch.commands) {
    const bool has_command = reader.next(command);
    ASSERT(has_command && pending.done,
           "each pending command must be in the batch and have a callback");
    reroute(command, pending, on_reroute);
  }
}

void Proposals::reroute(const state::BatchCommand& command, PendingCommand& pending,
                        Reroute& reroute) {
  ASSERT(pending_ > 0);
  --pending_;
  reroute({.group = group_,
           .service = command.service,
           .session = pending.is_own_session ? state::kOwnSession : command.session,
           .sequence = command.sequence,
           .body = command.body,
           .key = command.key,
           .level = command.level,
           .origin_node = pending.origin_node},
          std::move(pending.done), pending.deadline);
}

void Proposals::displace_all() {
  ASSERT(displaced_.empty());
  displaced_.swap(inflight_);
}

void Proposals::reroute_displaced(Reroute on_reroute) {
  std::vector<InflightBatch> inflight = std::move(displaced_);
  displaced_.clear();
  for (; !inflight.empty(); inflight.pop_back()) {
    reroute(inflight.back(), on_reroute);
    fail(inflight.back().commands, kOverwrittenError);
  }
}

void Proposals::reroute(InflightBatch& batch, Reroute& on_reroute) {
  std::vector<state::BatchCommand> commands;
  state::BatchReader reader(batch.payload.view());
  for (state::BatchCommand command; reader.next(command);) {
    commands.push_back(command);
  }
  ASSERT(commands.size() == batch.commands.size(),
         "the batch must contain exactly the pending commands");
  for (size_t i = commands.size(); i-- > 0;) {
    PendingCommand& pending = batch.commands[i];
    if (pending.done && (pending.is_own_session || !batch.overtaken)) {
      reroute(commands[i], pending, on_reroute);
    }
  }
}

bool Proposals::has_unresolved() const {
  return std::ranges::any_of(inflight_, [](const InflightBatch& batch) {
    return !batch.overtaken && batch.earliest_deadline != Instant::never();
  });
}

void Proposals::mark_overtaken() {
  for (InflightBatch& batch : inflight_) {
    batch.overtaken = true;
  }
}

bool Proposals::begin_apply(Index index, Term term) {
  ASSERT(displaced_.empty(),
         "overwritten proposals must be handled before the next entry is applied");
  while (!inflight_.empty() && inflight_.front().index <= index) {
    InflightBatch batch = std::move(inflight_.front());
    inflight_.erase(inflight_.begin());
    if (batch.index == index && batch.term == term) {
      ASSERT(applying_commands_.empty());
      applying_commands_ = std::move(batch.commands);
      return true;
    }
    displaced_.push_back(std::move(batch));
  }
  // Terms in a log never decrease. Once an entry of a newer term is committed, our proposals of
  // older terms at higher indexes can never be committed.
  while (!inflight_.empty() && inflight_.front().term < term) {
    displaced_.push_back(std::move(inflight_.front()));
    inflight_.erase(inflight_.begin());
  }
  return false;
}

void Proposals::answer(size_t ordinal, const Status& status, std::string_view answer,
                       const state::AnswerOrigin& origin) {
  ASSERT(ordinal < applying_commands_.size());
  state::Done done = std::move(applying_commands_[ordinal].done);
  if (done) {
    ASSERT(pending_ > 0);
    --pending_;
    done(status, answer, origin);
  }
}

void Proposals::end_apply() {
  // Commands are left without a response only if the replica has halted in their entry.
  for (PendingCommand& pending : applying_commands_) {
    if (pending.done) {
      ASSERT(pending_ > 0);
      --pending_;
      std::move(pending.done)(kHaltError, {}, state::AnswerOrigin{group_, {}, {}, node_});
    }
  }
  applying_commands_.clear();
  if (spare_vectors_.size() < kSpareVectorsMax &&
      applying_commands_.capacity() <= kSpareCapacityMax) {
    spare_vectors_.push_back(std::move(applying_commands_));
  }
  applying_commands_ = std::vector<PendingCommand>();
}

void Proposals::on_snapshot_restored(Index index) {
  fail(applying_commands_, kSnapshotGapError);
  while (!inflight_.empty() && inflight_.front().index <= index) {
    InflightBatch batch = std::move(inflight_.front());
    inflight_.erase(inflight_.begin());
    fail(batch.commands, kSnapshotGapError);
  }
}

Duration Proposals::fail_expired(Instant now, bool is_speculating) {
  Duration longest_timeout;
  for (size_t i = 0; i < inflight_.size(); ++i) {
    if (inflight_[i].earliest_deadline <= now) {
      longest_timeout =
          std::max(longest_timeout, fail_expired(inflight_[i], now, kCommitTimeoutError));
    }
  }
  return std::max(longest_timeout, fail_expired_unproposed(now, is_speculating));
}

// Fails the timed-out commands that were never proposed, and keeps the other commands of their
// batches. A batch may wait for seconds behind a script, so its commands can time out one by one.
Duration Proposals::fail_expired_unproposed(Instant now, bool is_speculating) {
  const auto is_expired = [now](const PendingCommand& pending) { return pending.deadline <= now; };
  const bool splits_open_batch = std::ranges::any_of(open_commands_, is_expired);
  if (splits_open_batch) {
    closed_batches_.push_back(close_batch());
  }
  std::vector<PendingCommand> expired;
  for (size_t i = is_speculating ? 1 : 0; i < closed_batches_.size(); ++i) {
    if (std::any_of(closed_batches_[i].commands.begin(), closed_batches_[i].commands.end(),
                    is_expired)) {
      Batch expired_batch = extract_commands_if(
          closed_batches_[i],
          [&](size_t, const PendingCommand& command) { return is_expired(command); });
      std::move(expired_batch.commands.begin(), expired_batch.commands.end(),
                std::back_inserter(expired));
      if (i == 0) {
        ++next_batch_version_;
      }
    }
  }
  // Later commands must still join the open batch. Otherwise a client with short timeouts would
  // give each slow command an entry of its own, and so a work limit of its own.
  if (splits_open_batch && !closed_batches_.back().commands.empty()) {
    reopen_batch();
  }
  std::erase_if(closed_batches_, [](const Batch& batch) { return batch.commands.empty(); });
  Duration longest_timeout;
  for (const PendingCommand& pending : expired) {
    longest_timeout = std::max(longest_timeout, pending.timeout);
  }
  fail(expired, kProposeTimeoutError);
  return longest_timeout;
}

Duration Proposals::fail_expired(InflightBatch& batch, Instant now, const Status& status) {
  Duration longest_timeout;
  std::vector<state::Done> expired;
  batch.earliest_deadline = Instant::never();
  for (PendingCommand& pending : batch.commands) {
    if (!pending.done) {
      continue;
    }
    if (pending.deadline <= now) {
      longest_timeout = std::max(longest_timeout, pending.timeout);
      expired.push_back(std::move(pending.done));
      pending.done.reset();
    } else {
      batch.earliest_deadline = std::min(batch.earliest_deadline, pending.deadline);
    }
  }
  ASSERT(pending_ >= expired.size());
  pending_ -= expired.size();
  for (state::Done& done : expired) {
    done(status, {}, state::AnswerOrigin{group_, {}, {}, node_});
  }
  return longest_timeout;
}

void Proposals::fail(std::vector<PendingCommand>& commands, const Status& status) {
  // Move the commands out first, because the callbacks may add new ones.
  std::vector<PendingCommand> failed = std::move(commands);
  commands.clear();
  for (PendingCommand& pending : failed) {
    if (pending.done) {
      ASSERT(pending_ > 0);
      --pending_;
      pending.done(status, {}, state::AnswerOrigin{group_, {}, {}, node_});
    }
  }
}

void Proposals::fail_all() {
  fail(applying_commands_, kShutdownError);
  while (!inflight_.empty()) {
    InflightBatch batch = std::move(inflight_.front());
    inflight_.erase(inflight_.begin());
    fail(batch.commands, kShutdownError);
  }
  while (has_batch()) {
    (void)take_batch();
    on_refused(Status(Code::kUnavailable, "the replica was shut down"));
  }
}

}  // namespace quorate::node
