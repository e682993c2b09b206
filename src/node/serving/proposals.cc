// SPDX-License-Identifier: Apache-2.0
#include "node/serving/proposals.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/assert.h"
#include "state/slots.h"

namespace quorate::node {
namespace {

const Status kDisplaced(Code::kUnavailable, "not applied: another leader overwrote the log entry");
const Status kCutOff(Code::kUnknownOutcome,
                     "the leader changed twice before the entry was committed");
const Status kJumped(Code::kUnknownOutcome,
                     "a snapshot replaced the log before the result was known");
const Status kProposedLate(Code::kUnknownOutcome, "no response from the group in time");
const Status kLateUnstarted(Code::kTimeout, "the command could not be proposed in time");
const Status kEndless(
    Code::kResourceExhausted,
    "another call of this script or command has just hit the time limit; try again",
    Reason::kOverloaded);
const Status kGone(Code::kUnknownOutcome, "the replica was shut down before the result was known");

// Emptied vectors are kept for reuse, to save allocations. These limits on their number and
// capacity keep a single burst of commands from occupying memory for ever.
constexpr size_t kSpareVectors = 8;
constexpr size_t kSpareCapacityMax = 65'536;
// Splitting a batch copies it and blocks the event loop meanwhile, so one call of
// reorder() splits at most this many bytes.
constexpr size_t kSplitBytesMax = 32 * 1024 * 1024;

}  // namespace

void Proposals::add(const state::Command& command, state::Done&& done, Instant deadline,
                    std::optional<FairnessKey> sender) {
  const bool is_speculative = sender.has_value();
  const bool is_own = command.session == state::kOwnSession;
  if (!has_batch()) {
    endless_script_.reset();  // no other call was waiting for it
  }
  append({command.service, is_own ? SessionId() : command.session, command.sequence, command.key,
          command.body, command.level},
         is_speculative);
  open_.emplace_back(std::move(done), deadline, is_speculative ? Duration() : command.timeout,
                     sender, is_own);
  ++pending_;
}

inline void Proposals::append(const state::BatchCommand& command, bool is_speculative) {
  const size_t bytes = state::BatchWriter::kHeaderBytesMax + command.body.size();
  if (!open_.empty() && batch_.bytes() + bytes > limits::kRequestBytesMax) {
    full_.push_back(close_batch());
  }
  batch_.add(command);
  if (open_.capacity() == 0 && !spare_.empty()) {
    open_ = std::move(spare_.back());
    spare_.pop_back();
  }
  open_is_speculative_ = open_is_speculative_ || is_speculative;
}

void Proposals::reopen_batch() {
  ASSERT(open_.empty() && !full_.empty());
  Batch batch = std::move(full_.back());
  full_.pop_back();
  state::BatchReader reader(batch.payload.view());
  state::BatchCommand command;
  for (size_t ordinal = 0; reader.next(command); ++ordinal) {
    append(command, batch.commands[ordinal].is_speculative());
    open_.push_back(std::move(batch.commands[ordinal]));
  }
}

Proposals::Batch Proposals::close_batch() {
  ASSERT(!open_.empty(), "a batch must not be empty");
  ASSERT(batch_.count() == open_.size(), "responses are matched to callers by position");
  Batch batch{Buffer::adopt(batch_.build()), std::move(open_),
              std::exchange(open_is_speculative_, false)};
  open_.clear();
  return batch;
}

const Buffer& Proposals::next_batch() {
  ASSERT(has_batch());
  if (full_.empty()) {
    full_.push_back(close_batch());
  }
  return full_.front().payload;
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

template <class Leaves>
Proposals::Batch Proposals::split(Batch& batch, const Leaves& leaves) {
  std::map<bool, Batch> parts = partition<bool>(std::move(batch), leaves);
  batch = std::move(parts[false]);
  return std::move(parts[true]);
}

void Proposals::cut_next(size_t count) {
  ASSERT(!full_.empty());
  ASSERT(count > 0);
  if (count < full_.front().commands.size()) {
    Batch rest = split(full_.front(),
                       [count](size_t ordinal, const PendingCommand&) { return ordinal >= count; });
    full_.insert(full_.begin() + 1, std::move(rest));
  }
}

void Proposals::charge_next(std::span<const Duration> times) {
  ASSERT(!full_.empty());
  const std::vector<PendingCommand>& commands = full_.front().commands;
  ASSERT(times.size() <= commands.size());
  for (size_t ordinal = 0; ordinal < times.size(); ++ordinal) {
    if (const std::optional<FairnessKey>& sender = commands[ordinal].sender) {
      fair_queue_.charge(*sender, times[ordinal]);
      const bool is_identified = sender->script != FairnessKey().script;
      if (is_identified && times[ordinal] >= Duration::millis(limits::kSpeculationMillisMax)) {
        endless_script_ = sender->script;
      }
    }
  }
}

// A batch that remains mixed has the lowest rank of its commands, so the commands that are not
// speculative keep their order.
bool Proposals::reorder(CommandQueueKind first) {
  if (!open_is_speculative_ && std::ranges::none_of(full_, &Batch::is_speculative)) {
    endless_script_.reset();
    return true;
  }
  if (!open_.empty()) {
    full_.push_back(close_batch());
  }
  std::multimap<Rank, Batch> sorted;  // equal ranks stay in the order of insertion
  size_t split_bytes = 0;
  for (Batch& batch : std::exchange(full_, {})) {
    const auto [lowest, highest] = ranks_of(batch);
    if (lowest == highest || (split_bytes += batch.payload.size()) > kSplitBytesMax) {
      sorted.emplace(lowest, std::move(batch));
      continue;
    }
    const auto by_rank = [this](size_t, const PendingCommand& pending) { return rank_of(pending); };
    sorted.merge(partition<Rank>(std::move(batch), by_rank));
  }
  for (auto& [rank, batch] : sorted) {
    full_.push_back(std::move(batch));
  }
  ++batches_taken_;
  if (split_bytes > kSplitBytesMax) {
    return false;
  }
  if (first == CommandQueueKind::kScripts) {
    move_writes_to_back();
  }
  if (endless_script_.has_value()) {
    refuse_calls_of(*std::exchange(endless_script_, {}));
  }
  return true;
}

// Later commands join the last batch of writes, so that all share one entry and its work limit.
void Proposals::move_writes_to_back() {
  std::ranges::rotate(full_, std::ranges::find_if(full_, &Batch::is_speculative));
  if (!full_.back().is_speculative) {
    reopen_batch();
  }
}

// A slow script has a rank of its own, so after sorting it shares no batch with other commands.
void Proposals::refuse_calls_of(uint32_t script) {
  const auto calls_it = [script](const PendingCommand& pending) {
    return pending.is_speculative() && pending.sender->script == script;
  };
  std::vector<PendingCommand> refused;
  for (Batch& batch : full_) {
    if (std::ranges::all_of(batch.commands, calls_it)) {
      std::ranges::move(std::exchange(batch.commands, {}), std::back_inserter(refused));
    }
  }
  std::erase_if(full_, [](const Batch& batch) { return batch.commands.empty(); });
  fail(refused, kEndless);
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
  ASSERT(has_batch() && taken_.empty());
  ++batches_taken_;
  Batch batch;
  if (full_.empty()) {
    batch = close_batch();
  } else {
    batch = std::move(full_.front());
    full_.erase(full_.begin());
  }
  taken_ = std::move(batch.commands);
  taken_payload_ = std::move(batch.payload);
  return taken_payload_;
}

void Proposals::proposed(Index index, Term term) {
  ASSERT(!taken_.empty());
  InflightBatch flight{index, term, std::exchange(taken_payload_, {}), std::move(taken_)};
  taken_.clear();
  // A proposal is normally retried if another leader overwrites its entry. Disable that for pending
  // proposals of earlier terms: a retry would be logged after this entry, out of order.
  if (!flights_.empty() && flights_.front().term < term) {
    overtake();
  }
  for (const PendingCommand& pending : flight.commands) {
    flight.earliest = std::min(flight.earliest, pending.deadline);
  }
  // If earlier proposals of this node are at or after `index`, another leader has truncated them,
  // and this node has since been elected again. They may survive in a third node's log and still be
  // committed (Figure 8 of the Raft paper), so their outcome is unknown.
  std::vector<PendingCommand> cut_off;
  while (!flights_.empty() && flights_.back().index >= index) {
    ASSERT(flights_.back().term < term, "a leader must not reuse a log index within its term");
    std::vector<PendingCommand>& commands = flights_.back().commands;
    std::move(commands.begin(), commands.end(), std::back_inserter(cut_off));
    flights_.pop_back();
  }
  flights_.push_back(std::move(flight));
  fail(cut_off, kCutOff);
}

void Proposals::refused(const Status& status) {
  ASSERT(!taken_.empty() && !status.ok());
  std::vector<PendingCommand> commands = std::move(taken_);
  taken_.clear();
  taken_payload_ = Buffer();
  fail(commands, status);
}

void Proposals::give_back(Reroute take_back) {
  std::vector<Batch> batches = std::exchange(full_, {});
  if (!open_.empty()) {
    batches.push_back(close_batch());
  }
  for (Batch& batch : batches) {
    give_back(std::move(batch), take_back);
  }
}

void Proposals::give_back_next(Reroute take_back) {
  ASSERT(!full_.empty());
  Batch batch = std::move(full_.front());
  full_.erase(full_.begin());
  give_back(std::move(batch), take_back);
}

void Proposals::give_back(Batch batch, Reroute& take_back) {
  state::BatchReader reader(batch.payload.view());
  state::BatchCommand command;
  for (PendingCommand& pending : batch.commands) {
    const bool is_there = reader.next(command);
    ASSERT(is_there && pending.done,
           "each pending command must be in the batch and have a callback");
    give_back(command, pending, take_back);
  }
}

void Proposals::give_back(state::BatchCommand command, PendingCommand& pending,
                          Reroute& take_back) {
  ASSERT(pending_ > 0);
  --pending_;
  if (pending.is_own) {
    command.session = state::kOwnSession;
  }
  take_back(command, std::move(pending.done), pending.deadline);
}

void Proposals::give_back_displaced(Reroute take_back) {
  std::vector<InflightBatch> flights = std::move(displaced_);
  displaced_.clear();
  for (; !flights.empty(); flights.pop_back()) {
    give_back(flights.back(), take_back);
    fail(flights.back().commands, kDisplaced);
  }
}

void Proposals::give_back(InflightBatch& flight, Reroute& take_back) {
  std::vector<state::BatchCommand> commands;
  state::BatchReader reader(flight.payload.view());
  for (state::BatchCommand command; reader.next(command);) {
    commands.push_back(command);
  }
  ASSERT(commands.size() == flight.commands.size(),
         "the batch must contain exactly the pending commands");
  for (size_t i = commands.size(); i-- > 0;) {
    PendingCommand& pending = flight.commands[i];
    if (pending.done && (pending.is_own || !flight.overtaken)) {
      give_back(commands[i], pending, take_back);
    }
  }
}

bool Proposals::outcome_open() const {
  return std::any_of(flights_.begin(), flights_.end(), [](const InflightBatch& flight) {
    return !flight.overtaken && flight.earliest != Instant::never();
  });
}

void Proposals::overtake() {
  for (InflightBatch& flight : flights_) {
    flight.overtaken = true;
  }
}

bool Proposals::begin_apply(Index index, Term term) {
  ASSERT(displaced_.empty(),
         "overwritten proposals must be handled before the next entry is applied");
  while (!flights_.empty() && flights_.front().index <= index) {
    InflightBatch flight = std::move(flights_.front());
    flights_.erase(flights_.begin());
    if (flight.index == index && flight.term == term) {
      ASSERT(applying_.empty());
      applying_ = std::move(flight.commands);
      return true;
    }
    displaced_.push_back(std::move(flight));
  }
  // Terms in a log never decrease. Once an entry of a newer term is committed, our proposals of
  // older terms at higher indexes can never be committed.
  while (!flights_.empty() && flights_.front().term < term) {
    displaced_.push_back(std::move(flights_.front()));
    flights_.erase(flights_.begin());
  }
  return false;
}

void Proposals::answer(size_t ordinal, const Status& status, std::string_view answer,
                       const state::AnswerOrigin& origin) {
  ASSERT(ordinal < applying_.size());
  state::Done done = std::move(applying_[ordinal].done);
  if (done) {
    ASSERT(pending_ > 0);
    --pending_;
    done(status, answer, origin);
  }
}

void Proposals::finish() {
  // Commands are left without a response only if the payload could not be decoded.
  for (PendingCommand& pending : applying_) {
    if (pending.done) {
      ASSERT(pending_ > 0);
      --pending_;
      std::move(pending.done)(Status(Code::kInternal, "the batch could not be read"), {},
                              state::AnswerOrigin{group_, {}, {}, node_});
    }
  }
  applying_.clear();
  if (spare_.size() < kSpareVectors && applying_.capacity() <= kSpareCapacityMax) {
    spare_.push_back(std::move(applying_));
  }
  applying_ = std::vector<PendingCommand>();
}

void Proposals::jumped_over(Index index) {
  fail(applying_, kJumped);
  while (!flights_.empty() && flights_.front().index <= index) {
    InflightBatch flight = std::move(flights_.front());
    flights_.erase(flights_.begin());
    fail(flight.commands, kJumped);
  }
}

Duration Proposals::sweep(Instant now, bool is_speculating) {
  Duration longest;
  for (size_t i = 0; i < flights_.size(); ++i) {
    if (flights_[i].earliest <= now) {
      longest = std::max(longest, sweep(flights_[i], now, kProposedLate));
    }
  }
  return std::max(longest, sweep_batches(now, is_speculating));
}

// Fails the timed-out commands that were never proposed, and keeps the other commands of their
// batches. A batch may wait for seconds behind a script, so its commands can time out one by one.
Duration Proposals::sweep_batches(Instant now, bool is_speculating) {
  const auto is_late = [now](const PendingCommand& pending) { return pending.deadline <= now; };
  const bool splits_open_batch = std::any_of(open_.begin(), open_.end(), is_late);
  if (splits_open_batch) {
    full_.push_back(close_batch());
  }
  std::vector<PendingCommand> late;
  for (size_t i = is_speculating ? 1 : 0; i < full_.size(); ++i) {
    if (std::any_of(full_[i].commands.begin(), full_[i].commands.end(), is_late)) {
      Batch gone = split(full_[i], [&](size_t, const PendingCommand& one) { return is_late(one); });
      std::move(gone.commands.begin(), gone.commands.end(), std::back_inserter(late));
      if (i == 0) {
        ++batches_taken_;
      }
    }
  }
  // Later commands must still join the open batch. Otherwise a client with short timeouts would
  // give each slow command an entry of its own, and so a work limit of its own.
  if (splits_open_batch && !full_.back().commands.empty()) {
    reopen_batch();
  }
  std::erase_if(full_, [](const Batch& batch) { return batch.commands.empty(); });
  Duration longest;
  for (const PendingCommand& pending : late) {
    longest = std::max(longest, pending.wait);
  }
  fail(late, kLateUnstarted);
  return longest;
}

Duration Proposals::sweep(InflightBatch& flight, Instant now, const Status& status) {
  Duration longest;
  std::vector<state::Done> late;
  flight.earliest = Instant::never();
  for (PendingCommand& pending : flight.commands) {
    if (!pending.done) {
      continue;
    }
    if (pending.deadline <= now) {
      longest = std::max(longest, pending.wait);
      late.push_back(std::move(pending.done));
      pending.done.reset();
    } else {
      flight.earliest = std::min(flight.earliest, pending.deadline);
    }
  }
  ASSERT(pending_ >= late.size());
  pending_ -= late.size();
  for (state::Done& done : late) {
    done(status, {}, state::AnswerOrigin{group_, {}, {}, node_});
  }
  return longest;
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

void Proposals::abandon() {
  fail(applying_, kGone);
  while (!flights_.empty()) {
    InflightBatch flight = std::move(flights_.front());
    flights_.erase(flights_.begin());
    fail(flight.commands, kGone);
  }
  while (has_batch()) {
    (void)take_batch();
    refused(Status(Code::kUnavailable, "the replica was shut down"));
  }
}

}  // namespace quorate::node
