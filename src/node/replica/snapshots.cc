// SPDX-License-Identifier: Apache-2.0
#include "node/replica/snapshots.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/mutant.h"
#include "node/storage/storage.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

constexpr size_t kStampBytes = 8;
constexpr int kRestoreAttempts = 3;

// How long a replica waits for its peers to resend an unreadable entry before it takes a snapshot
// instead. A peer that has the entry sends it within a few round trips.
constexpr Duration kRepairTimeout = Duration::seconds(1);

// A snapshot is also taken to keep restarts short. Replaying a group's log may take
// kExcessReplayTimeMin longer than restoring a snapshot, which is estimated at
// kRestoreBytesPerMilli bytes per millisecond. Beyond that, all groups of a node share
// kSharedReplayTime, because one thread replays them all.
constexpr Duration kExcessReplayTimeMin = Duration::millis(500);
constexpr Duration kSharedReplayTime = Duration::seconds(7);
constexpr uint64_t kRestoreBytesPerMilli = 200'000;

// Single small writes hardly make the log larger, but each is an entry to replay. A group may have
// one entry for this many bytes of state. Replaying them then takes less time than restoring the
// snapshot, and writing the snapshot less than the syncs of those entries did.
constexpr uint64_t kStateBytesPerEntry = 2 * 1024;
// The time that a restart needs to find an entry and read it, in addition to applying it.
constexpr Duration kEntryReadTime = Duration::micros(2);

// Each step of a snapshot waits for the disk and for a turn of the event loop, and on a busy node
// these waits dominate. So an awaited snapshot encodes kAwaitedPieces pieces in a step.
constexpr int64_t kAwaitedPieces = 16;
// On a disk with latency, every snapshot encodes one piece for each kLatencyPerPiece of it, which
// is 250 MB/s with pieces of the default size. A flush of the log that has to wait for such a step
// takes two or three times as long as usual.
constexpr Duration kLatencyPerPiece = Duration::micros(500);
constexpr int64_t kPiecesPerStepMax = 32;
constexpr Duration kStepTimeMax = Duration::millis(5);

}  // namespace

wal::SnapshotInfo to_snapshot_info(GroupId group, const raft::SnapshotMeta& meta) {
  std::string header;
  Writer writer(header);
  raft::encode(meta.config, writer);
  return {group, meta.index, meta.term, std::move(header), 0};
}

Result<raft::SnapshotMeta> to_snapshot_meta(const wal::SnapshotInfo& info) {
  Reader reader(info.header);
  raft::Config config = raft::decode_config(reader);
  if (!reader.done()) {
    return Status(Code::kCorrupted, "the configuration in a snapshot's header cannot be read");
  }
  return raft::SnapshotMeta{info.index, info.term, std::move(config)};
}

// ---- taking -------------------------------------------------------------------------------------

SnapshotTaker::~SnapshotTaker() {
  lifetime_.end();
  stop();
  set_behind(false);
  set_excess_replay_time(Duration());
}

void SnapshotTaker::tick(Instant now) {
  compact_log();
  check_backlog();
  is_queued_ = false;
  if (is_busy() || state_.is_rebuilding() || state_.is_halted() ||
      state_.applied() < log_.commit()) {
    return;
  }
  if (is_requested_ && state_.applied() < log_.raft().first_index()) {
    is_requested_ = false;  // the newest snapshot has the current state
  }
  if (is_hole_overdue(now) || (is_requested_ && !pending_compaction_.has_value())) {
    start();
    return;
  }
  const uint64_t bytes = storage_.retention().live_bytes_of(log_.id());
  const uint64_t entries = state_.applied().next() - log_.raft().first_index();
  const Duration replay_time =
      state_.replay_time() + kEntryReadTime * static_cast<int64_t>(entries);
  if (bytes < context_.options.snapshot_log_bytes &&
      entries < context_.options.snapshot_log_entries && replay_time < kExcessReplayTimeMin) {
    set_excess_replay_time(Duration());
    return;  // the common case; returning here avoids touching the state machine's memory
  }
  const uint64_t machine_bytes = state_.machine().state_bytes();
  const bool is_log_large = bytes >= context_.options.snapshot_log_bytes &&
                            bytes >= machine_bytes / 100 * context_.options.snapshot_log_percent;
  const bool has_many_entries = entries >= std::max(context_.options.snapshot_log_entries,
                                                    machine_bytes / kStateBytesPerEntry);
  const auto restore_millis = static_cast<int64_t>(machine_bytes / kRestoreBytesPerMilli);
  const Duration excess = replay_time - kExcessReplayTimeMin - Duration::millis(restore_millis);
  set_excess_replay_time(std::max(excess, Duration()));
  const bool is_replay_slow =
      excess >= Duration() && context_.excess_replay_time >= kSharedReplayTime;
  // Take no new snapshot while a lagging follower keeps the log from being compacted up to the
  // previous snapshot: a new snapshot would free nothing.
  if (!pending_compaction_.has_value() && (is_log_large || has_many_entries || is_replay_slow)) {
    is_queued_ = storage_.is_snapshotting();
    start();
  }
}

void SnapshotTaker::set_excess_replay_time(Duration excess) {
  context_.excess_replay_time = context_.excess_replay_time - excess_replay_time_ + excess;
  excess_replay_time_ = excess;
}

// Throttles writes if snapshots cannot keep up, that is, if the group's log has grown to twice the
// size that triggers a snapshot. Writes are not throttled if the log is only kept for a lagging
// follower, or if the replica cannot take a snapshot now.
void SnapshotTaker::check_backlog() {
  const Options& options = context_.options;
  const uint64_t bytes = storage_.retention().live_bytes_of(log_.id());
  const uint64_t percent = std::max<uint64_t>(options.snapshot_log_percent, 100);
  if (bytes == UINT64_MAX && !pending_compaction_.has_value() && state_.is_usable()) {
    return;  // the WAL reports no size while an entry is unreadable, so keep the last result
  }
  set_behind(bytes / 2 >= options.snapshot_log_bytes && !pending_compaction_.has_value() &&
             state_.is_usable() && !state_.machine().is_staging() &&
             bytes / 2 >= state_.machine().state_bytes() / 100 * percent);
}

void SnapshotTaker::set_behind(bool is_behind) {
  if (std::exchange(is_behind_, is_behind) != is_behind) {
    storage_.snapshot_throttle().set_behind(log_.id(), is_behind);
  }
}

// Returns true if an applied entry has been unreadable on disk (a hole) for kRepairTimeout. Its
// effects are still in the state machine, so a snapshot can replace the log up to it. Fetching the
// entry from a peer is cheaper, so that is tried first.
bool SnapshotTaker::is_hole_overdue(Instant now) {
  const Index hole = log_.raft().first_hole();
  if (hole.none() || hole > state_.applied()) {
    hole_seen_at_ = Instant::never();
    return false;
  }
  hole_seen_at_ = std::min(hole_seen_at_, now);
  return now - hole_seen_at_ >= kRepairTimeout;
}

void SnapshotTaker::start() {
  // No snapshot starts while an entry is partly applied, because the state would then match no log
  // index.
  if (is_busy() || !state_.is_between_entries() || state_.applied().none() ||
      state_.machine().is_staging() || !storage_.begin_snapshot()) {
    return;
  }
  Index last_index = state_.applied();
  if (MUTANT(apply_twice_after_snapshot) && last_index > log_.raft().first_index()) {
    last_index = last_index.previous();
  }
  meta_ = {last_index, log_.raft().term_at(last_index), log_.raft().config_at(last_index)};
  Result<std::unique_ptr<wal::SnapshotWriter>> writer =
      storage_.snapshots().create(to_snapshot_info(log_.id(), meta_));
  if (!writer.ok()) {
    on_failed(writer.status());
    storage_.end_snapshot();
    return;
  }
  ASSERT(writer_ == nullptr);
  is_requested_ = false;
  writer_ = std::move(*writer);
  source_ = state_.machine().freeze();
  state_.reset_replay_time();
  set_excess_replay_time(Duration());
  storage_.snapshot_throttle().on_snapshot_begun(context_.clock.now());
  chunk_.clear();
  Writer(chunk_).stamp(state_.stamp());
  step();
}

// Encodes the bytes of one step into chunk_. Returns false if they complete the snapshot.
bool SnapshotTaker::fill_chunk() {
  const int64_t pieces =
      std::clamp<int64_t>(storage_.disk_latency().micros() / kLatencyPerPiece.micros(),
                          storage_.is_snapshot_awaited() ? kAwaitedPieces : 1, kPiecesPerStepMax);
  const Instant deadline = context_.clock.now() + kStepTimeMax;
  for (int64_t piece = 0; piece < pieces && context_.clock.now() < deadline; ++piece) {
    if (!source_->next(context_.options.snapshot_step_bytes, chunk_)) {
      return false;
    }
  }
  return true;
}

// Writes the next chunk of the snapshot. To leave CPU and disk time to clients, it then pauses for
// as long as the chunk took, unless the snapshot is awaited or cannot keep up with the log.
void SnapshotTaker::step() {
  ASSERT(is_busy() && storage_.is_snapshotting());
  const Instant begin = context_.clock.now();
  const bool has_more = fill_chunk();
  writer_->write(
      chunk_, lifetime_.guard([this, attempt_id = attempt_id_, has_more, begin](Status status) {
        if (attempt_id != attempt_id_) {
          return;
        }
        if (!status.ok()) {
          on_failed(status);
          return stop();
        }
        const Instant now = context_.clock.now();
        storage_.snapshot_throttle().on_snapshot_written(chunk_.size(), now);
        chunk_.clear();
        if (has_more) {
          Duration pause;
          if (!storage_.is_snapshot_awaited() && !storage_.snapshot_throttle().is_any_behind()) {
            pause = now - begin;
          }
          context_.timer.start(now + pause, lifetime_.guard([this, attempt_id] {
            if (attempt_id == attempt_id_) {
              step();
            }
          }));
        } else {
          writer_->finish(lifetime_.guard([this, attempt_id](Status finish_status) {
            if (attempt_id == attempt_id_) {
              on_finished(finish_status);
            }
          }));
        }
      }));
}

void SnapshotTaker::on_finished(Status status) {
  ASSERT(is_busy());
  const raft::SnapshotMeta meta = meta_;
  stop();
  if (!status.ok()) {
    return on_failed(status);
  }
  ++context_.counters.snapshots_taken;
  pending_compaction_ = meta;
  state_bytes_ = state_.machine().state_bytes();
  sender_.drop_idle();
  storage_.snapshots().prune(log_.id());
  scheduler_.mark_dirty();
}

// Called when a snapshot could not be written. The log is kept, and a later tick tries again. The
// disk may be full, so free the preallocated, unused WAL segments.
void SnapshotTaker::on_failed(const Status& status) {
  context_.background_failures.record("snapshot", status);
  storage_.wal().remove_excess_spares();
}

void SnapshotTaker::stop() {
  if (source_ == nullptr) {
    return;
  }
  source_.reset();
  writer_.reset();
  std::string().swap(chunk_);
  ++attempt_id_;
  storage_.end_snapshot();
}

void SnapshotTaker::compact_log() {
  if (!pending_compaction_.has_value()) {
    return;
  }
  if (log_.is_leader() && is_log_needed_by_follower()) {
    return;
  }
  if (pending_compaction_->index >= log_.raft().first_index()) {
    storage_.retention().release(log_.id(), pending_compaction_->index, pending_compaction_->term);
    log_.raft().on_compacted(*pending_compaction_);
  }
  pending_compaction_.reset();
}

// Returns true if the leader should not yet compact its log up to the new snapshot, because a
// follower is still behind that index. A lagging follower should get entries rather than a
// snapshot, and a follower that is receiving an older snapshot needs the entries after it.
//
// A slow follower must not block compaction for ever, so the log may only grow to three times the
// size of the state. One third is for the log that exists when a snapshot transfer starts, one for
// writes during the transfer, and one for writes while the follower catches up. That is enough if
// the link is faster than the clients write.
bool SnapshotTaker::is_log_needed_by_follower() const {
  constexpr uint64_t kLogRetentionFactor = 3;
  const bool is_behind = std::ranges::any_of(log_.raft().peers(), [this](const auto& peer) {
    return peer.active && peer.match < pending_compaction_->index;
  });
  return is_behind &&
         storage_.retention().live_bytes_of(log_.id()) <
             kLogRetentionFactor * std::max(context_.options.snapshot_log_bytes, state_bytes_);
}

// ---- sending ------------------------------------------------------------------------------------

void SnapshotSender::serve(const raft::SnapshotReadRequest& read, Instant now) {
  std::unique_ptr<wal::SnapshotReader>& reader = readers_[read.peer];
  const bool is_other_snapshot =
      reader != nullptr && !read.index.none() && reader->info().index != read.index;
  if (reader == nullptr || is_other_snapshot || (read.index.none() && read.offset == 0)) {
    Result<std::unique_ptr<wal::SnapshotReader>> newest = storage_.snapshots().newest(log_.id());
    const bool needs_new_snapshot = newest.ok()
                                        ? precedes_skipped_command((*newest)->info().index)
                                        : newest.status().reason() != Reason::kOutOfDescriptors;
    const bool usable = newest.ok() && !needs_new_snapshot &&
                        (read.index.none() || (*newest)->info().index == read.index);
    if (!usable) {
      readers_.erase(read.peer);
      if (needs_new_snapshot) {
        taker_.start();
        storage_.expedite_snapshot();
      }
      log_.raft().on_snapshot_read_failed(read.peer, now);
      return;
    }
    reader = std::move(*newest);
    ++context_.counters.snapshots_sent;
  }
  const Result<raft::SnapshotMeta> meta = to_snapshot_meta(reader->info());
  Result<std::string> piece = reader->read(read.offset, read.bytes_max);
  if (!meta.ok() || !piece.ok()) {
    context_.background_failures.record("snapshot_read",
                                        meta.ok() ? piece.status() : meta.status());
    readers_.erase(read.peer);
    log_.raft().on_snapshot_read_failed(read.peer, now);
    return;
  }
  const uint64_t end = read.offset + piece->size();
  const bool is_last_piece = end >= reader->info().bytes;
  const uint32_t checksum = is_last_piece ? reader->info().crc : 0;
  log_.raft().on_snapshot_read(
      read.peer, {*meta, read.offset, Buffer::adopt(std::move(*piece)), is_last_piece, checksum},
      now);
  if (is_last_piece) {
    readers_.erase(read.peer);
  }
}

// Returns true if this replica has skipped a command since the snapshot. Raft withholds that entry
// from followers, so the snapshot is of no use to them.
bool SnapshotSender::precedes_skipped_command(Index snapshot) const {
  return std::ranges::any_of(context_.skipped_commands, [&](const SkippedCommand& skip) {
    const Index index = skip.command.index;
    return skip.command.group == log_.id() && snapshot < index && index <= state_.applied();
  });
}

void SnapshotSender::drop_idle() {
  const std::vector<raft::PeerView> peers = log_.raft().peers();
  std::erase_if(readers_, [&peers](const auto& reader) {
    return std::ranges::none_of(peers, [&reader](const raft::PeerView& peer) {
      return peer.node == reader.first && peer.snapshotting;
    });
  });
}

// ---- installing ---------------------------------------------------------------------------------

SnapshotInstaller::~SnapshotInstaller() = default;

void SnapshotInstaller::store(raft::SnapshotWriteRequest&& write) {
  if (is_busy()) {
    return;  // a complete snapshot is being installed; the leader will retry
  }
  if (try_resume_transfer(write)) {
    return;
  }
  set_storing_last_piece(write.last);
  is_storing_piece_ = true;
  const wal::SnapshotInfo info = to_snapshot_info(log_.id(), write.snapshot);
  const Buffer data = write.data;
  storage_.snapshots().receive(
      info, write.offset, data.view(),
      lifetime_.guard(
          [this, write = std::move(write)](const Status& status) { on_stored(write, status); }));
}

void SnapshotInstaller::set_storing_last_piece(bool is_storing) {
  is_storing_last_piece_ = is_storing;
  state_.set_rebuilding(is_busy());
}

// Resumes an interrupted transfer: if part of this snapshot is already on disk, tells the leader to
// continue after it, and returns true.
bool SnapshotInstaller::try_resume_transfer(const raft::SnapshotWriteRequest& first_piece) {
  const raft::SnapshotMeta& meta = first_piece.snapshot;
  if (first_piece.offset != 0 || first_piece.last || is_storing_piece_) {
    return false;
  }
  const uint64_t received_bytes =
      storage_.snapshots().received_bytes(log_.id(), meta.index, meta.term);
  if (received_bytes <= first_piece.data.size()) {
    return false;
  }
  log_.raft().on_snapshot_written(meta, received_bytes, context_.clock.now());
  return true;
}

void SnapshotInstaller::on_stored(const raft::SnapshotWriteRequest& write, const Status& status) {
  is_storing_piece_ = false;
  const raft::SnapshotMeta& meta = write.snapshot;
  if (!status.ok()) {
    storage_.wal().remove_excess_spares();
  }
  const uint64_t next_offset =
      storage_.snapshots().received_bytes(log_.id(), meta.index, meta.term);
  const bool is_complete = write.last && status.ok();
  if (is_complete) {
    finish_store(write);
    return;
  }
  set_storing_last_piece(false);
  const Instant now = context_.clock.now();
  if (write.last || (!status.ok() && next_offset == 0)) {
    log_.raft().on_snapshot_failed(meta, now);
  } else {
    log_.raft().on_snapshot_written(meta, next_offset, now);
  }
  scheduler_.mark_dirty();
}

void SnapshotInstaller::finish_store(const raft::SnapshotWriteRequest& last_piece) {
  wal::SnapshotInfo info = to_snapshot_info(log_.id(), last_piece.snapshot);
  info.crc = last_piece.checksum;
  storage_.snapshots().receive_finish(
      info, lifetime_.guard([this, meta = last_piece.snapshot](const Status& status) {
        if (status.ok()) {
          install(meta);
        } else {
          set_storing_last_piece(false);
          log_.raft().on_snapshot_failed(meta, context_.clock.now());
          scheduler_.mark_dirty();
        }
      }));
}

// Starts to restore a snapshot that is complete on disk. If no descriptor is free, it waits for one
// instead of having the leader send the whole snapshot again.
void SnapshotInstaller::install(const raft::SnapshotMeta& meta) {
  set_storing_last_piece(false);
  const Status begin_status = begin_restore(meta);
  if (begin_status.reason() == Reason::kOutOfDescriptors) {
    set_storing_last_piece(true);
    context_.background_failures.record("snapshot_read", begin_status);
    context_.timer.start(context_.clock.now() + env::kOpenRetryPause,
                         lifetime_.guard([this, meta] { install(meta); }));
  } else if (!begin_status.ok()) {
    log_.raft().on_snapshot_failed(meta, context_.clock.now());
    scheduler_.mark_dirty();
  }
}

Status SnapshotInstaller::begin_restore(const raft::SnapshotMeta& meta) {
  Result<std::unique_ptr<wal::SnapshotReader>> reader = storage_.snapshots().newest(log_.id());
  RETURN_IF_ERROR(reader);
  if ((*reader)->info().index != meta.index) {
    return Status(Code::kNotFound, "the received snapshot is not the newest one");
  }
  delegate_.abort_long_command();
  taker_.abort();
  meta_ = meta;
  reader_ = std::move(*reader);
  state_.set_rebuilding(true);
  offset_ = 0;
  stamp_bytes_.clear();
  ASSERT(!state_.has_paused_command() && !taker_.is_busy(), "nothing may still use the old state");
  state_.machine().restore_begin();
  step();
  return Status::success();
}

void SnapshotInstaller::step() {
  ASSERT(reader_ != nullptr);
  ASSERT(state_.is_rebuilding(), "a partly restored machine must not be readable");
  auto next_step = lifetime_.guard([this] {
    if (reader_ != nullptr) {
      step();
    }
  });
  Result<std::string> piece = reader_->read(offset_, context_.options.snapshot_step_bytes);
  if (!piece.ok()) {
    // If the same snapshot was received again, the new copy has replaced the file that is being
    // read. So reopen the file and start over.
    if (++restore_attempts_ < kRestoreAttempts) {
      const Status begin_status = begin_restore(meta_);
      if (begin_status.ok()) {
        return;
      }
      if (begin_status.reason() == Reason::kOutOfDescriptors) {
        --restore_attempts_;  // the file has not been reopened
        context_.background_failures.record("snapshot_read", begin_status);
        context_.timer.start(context_.clock.now() + env::kOpenRetryPause, std::move(next_step));
        return;
      }
    }
    storage_.fail(
        piece.status().with_message("a snapshot that is being installed cannot be "
                                    "read: " +
                                    piece.status().message()));
    return;
  }
  if (piece->empty()) {
    finish(state_.machine().restore_end());
    return;
  }
  offset_ += piece->size();
  std::string_view rest = *piece;
  if (stamp_bytes_.size() < kStampBytes) {
    const size_t stamp_part_bytes = std::min(kStampBytes - stamp_bytes_.size(), rest.size());
    stamp_bytes_.append(rest.substr(0, stamp_part_bytes));
    rest.remove_prefix(stamp_part_bytes);
  }
  const Status piece_status = state_.machine().restore_piece(rest);
  if (!piece_status.ok()) {
    finish(piece_status);
    return;
  }
  context_.timer.defer(std::move(next_step));
}

// Completes the installation of a snapshot. If `restore_status` is an error, the snapshot must come
// from a newer release, because its checksum was correct. In that case the replica halts, but still
// stores the log after the snapshot.
void SnapshotInstaller::finish(const Status& restore_status) {
  // A snapshot that ends within its timestamp has no state, so the machine has rejected it.
  const Stamp stamp = stamp_bytes_.size() == kStampBytes ? Reader(stamp_bytes_).stamp() : Stamp();
  reader_.reset();
  state_.set_rebuilding(is_busy());
  storage_.snapshots().prune(log_.id());
  restore_attempts_ = 0;
  delegate_.on_restored(meta_, stamp, restore_status);
}

}  // namespace quorate::node
