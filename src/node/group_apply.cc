// SPDX-License-Identifier: Apache-2.0
// Applying: committed entries become state, and their proposers get their answers. The other reads
// of the log are here, too.
//
// Each read from a disk blocks all groups of the node. So a group reads only a little in each turn:
// once for each follower that lags, and once for its machine.
#include <algorithm>
#include <utility>

#include "base/mutant.h"
#include "node/caching.h"
#include "node/group.h"
#include "node/peers.h"
#include "node/replicas.h"
#include "node/requests.h"
#include "node/storage.h"
#include "node/turns.h"

namespace quorate::node {
namespace {

// Peers answer within some round trips if they can.
constexpr Duration kRepairPatience = Duration::seconds(1);

// The limit of one turn counts each entry as so much more than its payload.
constexpr size_t kEntryCost = 512;

// The log that a restart has to replay: about a second's worth, or as much as takes the same time
// as reading the snapshot.
constexpr Duration kReplayTime = Duration::millis(500);
constexpr uint64_t kRestoredPerMilli = 200'000;

// The bytes of a payload that are prefetched. A longer one keeps the processor busy by itself.
constexpr size_t kPayloadAheadBytes = 128;

// An expiry command that some member does not know yet waits until that member is upgraded.
constexpr Duration kUpgradePause = Duration::seconds(1);

// The size of the last image. A machine may keep most of its bytes in files, but an image has them
// all. Zero if there is no image.
uint64_t last_image_bytes(const wal::SnapshotStore& snapshots, GroupId group) {
  for (const wal::SnapshotInfo& info : snapshots.list()) {
    if (info.group == group) {
      return info.bytes;
    }
  }
  return 0;
}

// Passes each command's answer to its caller.
class ToProposers final : public service::AnswerSink {
 public:
  ToProposers(Proposals& proposals, const service::Origin& origin)
      : proposals_(proposals), origin_(origin) {}
  void on_answer(size_t ordinal, const Status& status, std::string_view answer) override {
    ++count_;
    proposals_.answer(ordinal, status, answer, origin_);
  }
  [[nodiscard]] size_t count() const { return count_; }

 private:
  Proposals& proposals_;
  const service::Origin origin_;
  size_t count_ = 0;
};

}  // namespace

void Group::fetch_ahead(int step) {
  if (step == 0) {
    const auto* const begin = static_cast<const char*>(static_cast<const void*>(this));
    const auto* const end = static_cast<const char*>(static_cast<const void*>(&installer_));
    service::fetch_ahead(begin, static_cast<size_t>(end - begin));
    return service::fetch_ahead(end);
  }
  if (step == 1) {
    return raft_.prefetch();
  }
  // The previous steps have fetched the position of the entry, and then the entry itself.
  const raft::Entry* const entry = raft_.entry_at(applied_.next());
  std::string_view payload;
  if (step == kFetchToApply) {
    service::fetch_ahead(entry);
  } else if (entry != nullptr) {
    payload = entry->payload.view();
  }
  if (step == kFetchToApply + 1) {
    service::fetch_ahead(payload.data(), std::min(payload.size(), kPayloadAheadBytes));
  }
  fetch_hint_ = is_occupied() ? 0 : machine_->prefetch(step - kFetchToApply, payload, fetch_hint_);
}

bool Group::apply(Instant now) {
  if (installer_.busy() || halted_ || (trial_ != nullptr && !trial_->is_over())) {
    return false;
  }
  if (witness_) {
    applied_ = commit_;
    raft_.on_applied(applied_);
    return false;
  }
  const Index before = applied_;
  const Instant begun = shell_.clock.now();
  slices_.begin(begun);
  size_t bytes = 0;
  bool has_read = false;
  bool has_more = false;
  while (applied_ < commit_ && !has_more) {
    const bool is_held = !replay_.empty() && replay_.back().index == applied_.next();
    const raft::Entry* const entry = is_held ? nullptr : raft_.entry_at(applied_.next());
    if (entry == nullptr && !is_held) {
      has_more = has_read;
      if (has_read || !read_for_replay(now)) {
        break;
      }
      has_read = true;
    }
    // The callbacks below may call raft again; the entry's payload must not move meanwhile.
    raft::Entry held = entry != nullptr ? *entry : std::move(replay_.back());
    if (entry == nullptr) {
      replay_.pop_back();
    }
    // Reads wait for the end of an entry, and the next one may take many turns, too.
    const bool was_begun = !is_between_entries();
    if (!apply_entry(held)) {
      has_more = !is_between_entries();
      if (has_more) {
        replay_.push_back(std::move(held));  // a paused command has views into it
      }
      break;
    }
    bytes += held.payload.size() + kEntryCost;
    has_more = was_begun || bytes >= shell_.options.apply_step_bytes || !slices_.may_go_on();
  }
  if (applied_ != before || !is_between_entries()) {
    applying_ = applying_ + (shell_.clock.now() - begun);
  }
  if (applied_ != before) {
    due_known_ = false;
    due_again_ = Instant();
    time_.learn(stamp_, now);
    raft_.on_applied(applied_);
    gate_.on_applied();
    go_on();
    tell_news(now);
  }
  if (applied_ >= round_end_) {
    leave_round();
  }
  if (applied_ == commit_) {
    replay_ = {};
  }
  return applied_ < commit_ && has_more;
}

// Clients that wait at another node are notified by the replica there, as soon as it applies this.
void Group::tell_news(Instant now) {
  const uint64_t news = machine_->news();
  if (news != news_) {
    news_ = news;
    raft_.tell_commit(now);
  }
}

bool Group::read_for_replay(Instant now) {
  constexpr size_t kReadBytes = 1024 * 1024;
  ++shell_.counters.log_reads;
  Result<std::vector<wal::Record>> records =
      shell_.storage.wal().read(id_, applied_.next(), commit_, kReadBytes);
  if (!records.ok()) {
    // Raft fetches the entry from a peer, and applying continues from there.
    on_unreadable(applied_.next(), records.status(), now);
    return false;
  }
  replay_.clear();
  for (size_t i = records->size(); i > 0; --i) {
    wal::Record& record = (*records)[i - 1];
    replay_.push_back({record.index, record.term, static_cast<raft::EntryKind>(record.kind),
                       record.at, std::move(record.payload)});
  }
  return !replay_.empty();
}

// A follower that lags asks for the next entries as soon as it has received some.
void Group::answer_log_reads(Instant now) {
  for (const raft::LogRead& read : std::exchange(log_reads_, {})) {
    ++shell_.counters.log_reads;
    raft::Entries entries;
    Result<std::vector<wal::Record>> records =
        shell_.storage.wal().read(id_, read.first, read.last, read.bytes_max);
    if (records.ok()) {
      entries.reserve(records->size());
      for (wal::Record& record : *records) {
        entries.push_back({record.index, record.term, static_cast<raft::EntryKind>(record.kind),
                           record.at, std::move(record.payload)});
      }
    }
    on_unreadable(read.first, records.status(), now);
    raft_.on_log_read(read.peer, read.first, std::move(entries), now);
  }
}

// The bytes were durable and cannot be read any more, so raft asks its peers for them. If there are
// none, the next start reads them again.
void Group::on_unreadable(Index index, const Status& status, Instant now) {
  if (status.code() == Code::kUnavailable) {
    shell_.storage.fail(Status(
        status.code(), "entry " + std::to_string(index.value()) + " of group " +
                           std::to_string(id_.value()) +
                           " cannot be read, and no other node has it: " + status.message()));
  }
  if (status.code() == Code::kCorrupted) {
    ++shell_.counters.holes_found;
    raft_.on_hole({index, index}, now);
  }
}

bool Group::apply_entry(const raft::Entry& entry) {
  ASSERT(entry.index == applied_.next(), "entries are applied in order, each once");
  stamp_ = std::max(stamp_, entry.at);
  applied_ = entry.index;
  const bool ours = is_between_entries() ? proposals_.begin_apply(entry.index, entry.term)
                                         : proposals_.is_applying();
  if (proposals_.has_displaced()) {
    take_back_displaced();
  }
  if (entry.kind == raft::EntryKind::kCommand) {
    if (!apply_commands(entry, ours)) {
      applied_ = entry.index.previous();
      return false;
    }
  } else if (entry.kind == raft::EntryKind::kNoop) {
    machine_->on_new_leader({stamp_, entry.index});
  }
  ++shell_.counters.entries_applied;
  if (due_index_ <= applied_) {
    due_index_ = Index();
  }
  if (state_check_.waits_for(applied_)) {
    compare_state();
  }
  if (ours) {
    proposals_.finish();
    if (!leads() && !proposals_.outcome_open()) {
      shell_.requests.outcome_known(id_);
    }
  }
  return true;
}

// Between two parts of an entry the machine is ahead of applied_: only eventual reads look at it.
bool Group::apply_commands(const raft::Entry& entry, bool is_ours) {
  ToProposers sink(proposals_, origin({}));
  const Status status = machine_->apply_some(entry.payload.view(), {stamp_, entry.index},
                                             is_ours ? &sink : nullptr, &slices_, in_entry_);
  shell_.counters.commands_applied += sink.count();
  if (!status.ok()) {
    applied_ = entry.index.previous();
    halt("entry " + std::to_string(entry.index.value()) + ": " + status.message());
  }
  return status.ok() && is_between_entries();
}

// Every copy of an entry or a snapshot has a checksum. So one that cannot be decoded here was
// written by a newer release. A replica that skipped it would differ from the others for ever.
void Group::halt(const std::string& why) {
  stop_work();
  halted_ = true;
  ++shell_.counters.halts;
  proposals_.finish();
  raft_.retire(shell_.clock.now());
  for (WaitingRead& read : reads_.take_all()) {
    shell_.requests.hand_on(id_, std::move(read));
  }
  shell_.replicas.on_halted(id_, why);
}

std::optional<StateMark> Group::state_mark() {
  if (!leads() || !is_whole() || !is_between_entries() || !state_check_.is_due(applied_)) {
    return std::nullopt;
  }
  return StateMark{raft_.term(), raft_.last_index(), applied_, machine_->digest()};
}

void Group::on_state_mark(const StateMark& mark, NodeId from) {
  if (leads() || witness_ || mark.term != raft_.term() || raft_.leader() != from) {
    return;
  }
  if (!state_check_.expect(mark)) {
    return shell_.replicas.on_diverged(*this);
  }
  compare_state();
}

void Group::compare_state() {
  if (!state_check_.waits_for(applied_) || !is_whole() || !is_between_entries()) {
    return;
  }
  switch (state_check_.judge(machine_->digest())) {
    case StateCheck::Verdict::kEqual: break;
    case StateCheck::Verdict::kOtherHistory: shell_.replicas.on_diverged(*this); break;
    case StateCheck::Verdict::kFault: ++shell_.counters.states_unequal; break;
  }
}

void Group::take_back_displaced() {
  proposals_.give_back_displaced(
      [this](const service::BatchCommand& command, service::Done done, Instant deadline) {
        ++shell_.counters.displaced;
        shell_.requests.take_back(id_, command, std::move(done), {deadline, true});
      });
  shell_.requests.outcome_known(id_);
}

// An entry that is applied but cannot be read any more is still part of the machine, so a snapshot
// can replace the log up to it. Copies from the peers are cheaper, so they are tried first.
bool Group::hole_stays(Instant now) {
  const Index hole = raft_.first_hole();
  if (hole.none() || hole > applied_) {
    hole_seen_ = Instant::never();
    return false;
  }
  hole_seen_ = std::min(hole_seen_, now);
  return now - hole_seen_ >= kRepairPatience;
}

void Group::maybe_snapshot(Instant now) {
  taker_.release_log();
  if (taker_.busy() || installer_.busy() || halted_ || applied_ < commit_) {
    return;
  }
  if (hole_stays(now)) {
    taker_.start();
    return;
  }
  const uint64_t bytes = shell_.storage.wal().bytes_of(id_);
  if (bytes < shell_.options.snapshot_log_bytes && applying_ < kReplayTime) {
    return;  // as nearly always, and without a look at the machine, which is far from the caches
  }
  const uint64_t machine_bytes = state_bytes();
  const bool is_long = bytes >= shell_.options.snapshot_log_bytes &&
                       bytes >= machine_bytes / 100 * shell_.options.snapshot_machine_percent;
  const auto restore_millis = static_cast<int64_t>(machine_bytes / kRestoredPerMilli);
  if (!taker_.holds_log() &&
      (is_long || applying_ >= kReplayTime + Duration::millis(restore_millis))) {
    taker_.start();
  }
}

uint64_t Group::state_bytes() const {
  return std::max<uint64_t>(machine_->memory_bytes(),
                            last_image_bytes(shell_.storage.snapshots(), id_));
}

// ---- handing over -------------------------------------------------------------------------------

Status Group::transfer(NodeId target) {
  const Handover::Step step =
      handover_.begin(shell_.caching.store(), id_, target, shell_.clock.now());
  if (step == Handover::Step::kReady) {
    return transfer_at_once(target);
  }
  shell_.turns.mark_dirty(*this);
  return step == Handover::Step::kSaving
             ? Status()
             : Status(Code::kUnavailable, "cached values cannot be saved now");
}

Status Group::transfer_at_once(NodeId target) {
  handover_.end();
  shell_.caching.store().hand_over(id_, true);
  const Status status = raft_.transfer_leadership(target, shell_.clock.now());
  shell_.turns.mark_dirty(*this);
  return status;
}

void Group::tend_handover(Instant now) {
  coherence::HomeStore& store = shell_.caching.store();
  if (const NodeId heir = handover_.tick(store, id_, now); !heir.none()) {
    (void)transfer_at_once(heir);
  }
  store.hand_over(id_, handover_.is_saving() || raft_.transferring());
}

// ---- what is due --------------------------------------------------------------------------------

void Group::note_due() {
  if (!due_known_) {
    due_known_ = true;
    next_due_ = machine_->next_due();
  }
}

void Group::propose_due(Instant now) {
  if (!due_index_.none() || !leads() || applied_ < commit_ || now < due_again_) {
    return;
  }
  // An entry of a trial must follow the state that it was tried on. While both have work, they take
  // turns.
  if (trial_ != nullptr ||
      (proposals_.next_is_tried() && due_went_first_ && due_payload_.empty())) {
    return;
  }
  // A new leader may not have applied all entries of the previous one. It would expire lock owners
  // that it does not know yet, at once if its clock is far ahead.
  if (raft_.term_at(applied_) != raft_.term() && !MUTANT(ends_what_it_has_not_seen)) {
    return;
  }
  note_due();
  leases_.listen(now);
  const Stamp time = leader_time(now);
  if (!due_payload_.empty()) {
    return pass_due(time, now);
  }
  if (next_due_ > time) {
    return;
  }
  class Known final : public service::Heard {
   public:
    Known(const service::Leases& leases, Instant at) : leases_(leases), at_(at) {}
    [[nodiscard]] Duration silence_of(service::ServiceId service,
                                      std::string_view subject) const override {
      return leases_.silence_of(service, subject, at_);
    }

   private:
    const service::Leases& leases_;
    const Instant at_;
  };
  service::BatchWriter batch;
  Duration pause = machine_->add_due_commands(time, Known(leases_, now), batch);
  const bool is_known =
      batch.level() == 0 || batch.level() <= shell_.peers.level_of(raft_.config());
  if (!is_known) {  // a member of an older release would halt at it
    pause = kUpgradePause;
  }
  if (batch.empty() || !is_known) {
    due_again_ = now + pause;
    return;
  }
  due_payload_ = Buffer::take(batch.take());
  pass_due(time, now);
}

void Group::pass_due(Stamp time, Instant now) {
  if (!gate_.is_guarded() || gate_.may_pass(CacheGate::Lane::kDue, due_payload_.view(), now)) {
    const Result<Index> index =
        raft_.propose(raft::EntryKind::kCommand, time, std::exchange(due_payload_, Buffer()), now);
    gate_.passed(CacheGate::Lane::kDue, index);
    due_index_ = index.ok() ? *index : Index();
    due_went_first_ = true;
  }
}

}  // namespace quorate::node
