// SPDX-License-Identifier: Apache-2.0
#include "node/snapshots.h"

#include <algorithm>

#include "base/codec.h"
#include "base/mutant.h"
#include "node/group.h"
#include "node/storage.h"
#include "node/turns.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

constexpr size_t kStampBytes = 8;
constexpr int kRestoreAttempts = 3;

// A witness only learns where the log continues. Beside its log it stores the state of a machine
// that has applied nothing, so that a restart finds a snapshot like any other.
Buffer image_of(service::GroupMachine& machine, Stamp stamp) {
  constexpr size_t kPieceBytes = 4096;
  std::string image;
  Writer(image).stamp(stamp);
  const auto source = machine.freeze();
  while (source->next(kPieceBytes, image)) {
  }
  return Buffer::take(std::move(image));
}

}  // namespace

wal::SnapshotInfo info_of(GroupId group, const raft::SnapshotMeta& meta) {
  std::string header;
  Writer writer(header);
  raft::encode(meta.config, writer);
  return {group, meta.index, meta.term, std::move(header), 0};
}

Result<raft::SnapshotMeta> meta_of(const wal::SnapshotInfo& info) {
  Reader reader(info.header);
  raft::Config config = raft::decode_config(reader);
  if (!reader.done()) {
    return Status(Code::kCorrupted, "the configuration in a snapshot's header cannot be read");
  }
  return raft::SnapshotMeta{info.index, info.term, std::move(config)};
}

// ---- taking -------------------------------------------------------------------------------------

SnapshotTaker::~SnapshotTaker() {
  *alive_ = false;
  stop();
}

void SnapshotTaker::start() {
  // In the middle of an entry, the machine is ahead of the index that the snapshot would have.
  if (busy() || !group_.is_between_entries() || group_.applied_.none() ||
      !group_.shell_.storage.begin_snapshot()) {
    return;
  }
  Index last = group_.applied_;
  if (MUTANT(apply_twice_after_snapshot) && last > group_.raft_.first_index()) {
    last = last.previous();
  }
  meta_ = {last, group_.raft_.term_at(last), group_.raft_.config_at(last)};
  Result<std::unique_ptr<wal::SnapshotWriter>> writer =
      group_.shell_.storage.snapshots().create(info_of(group_.id_, meta_));
  if (!writer.ok()) {
    failed(writer.status());
    group_.shell_.storage.end_snapshot();
    return;
  }
  writer_ = std::move(*writer);
  source_ = group_.machine_->freeze();
  group_.applying_ = Duration();
  chunk_.clear();
  Writer(chunk_).stamp(group_.stamp_);
  step();
}

// No client waits for a snapshot, but clients wait for the processor and the disk. So after each
// piece the snapshot pauses for as long as the piece took.
void SnapshotTaker::step() {
  const Instant begin = group_.shell_.clock.now();
  const bool more = source_->next(group_.shell_.options.snapshot_step_bytes, chunk_);
  writer_->write(chunk_, [this, alive = alive_, run = run_, more, begin](Status status) {
    if (!*alive || run != run_) {
      return;
    }
    chunk_.clear();
    if (!status.ok()) {
      failed(status);
      stop();
    } else if (more) {
      const Instant now = group_.shell_.clock.now();
      group_.shell_.timer.start(now + (now - begin), [this, alive, run] {
        if (*alive && run == run_) {
          step();
        }
      });
    } else {
      writer_->finish([this, alive, run](Status finish_status) {
        if (*alive && run == run_) {
          finished(finish_status);
        }
      });
    }
  });
}

void SnapshotTaker::finished(Status status) {
  const raft::SnapshotMeta meta = meta_;
  stop();
  if (!status.ok()) {
    return failed(status);
  }
  ++group_.shell_.counters.snapshots_taken;
  releasable_ = meta;
  state_bytes_ = group_.state_bytes();
  group_.sender_.drop_idle();
  group_.shell_.storage.snapshots().prune(group_.id_);
  group_.shell_.turns.mark_dirty(group_);
}

// The log stays as it is; the next attempt comes with its next growth. The disk may be full.
void SnapshotTaker::failed(const Status& status) {
  group_.shell_.retries.note("snapshot", status);
  group_.shell_.storage.wal().give_back_spares();
}

void SnapshotTaker::stop() {
  if (source_ == nullptr) {
    return;
  }
  source_.reset();
  writer_.reset();
  ++run_;
  group_.shell_.storage.end_snapshot();
}

void SnapshotTaker::release_log() {
  if (!releasable_.has_value()) {
    return;
  }
  if (group_.leads() && is_log_needed()) {
    return;
  }
  if (releasable_->index >= group_.raft_.first_index()) {
    group_.shell_.storage.wal().compact(group_.id_, releasable_->index, releasable_->term);
    group_.raft_.on_compacted(*releasable_);
  }
  releasable_.reset();
}

// A follower that is behind should get entries, not a whole snapshot, and one that gets a snapshot
// needs the log behind it. When that transfer begins, the log may be as long as the state. It grows
// by less than that during the transfer, and again while the follower gets it, if the link is
// faster than the writers. If it is not, the follower must not hold the log for ever.
bool SnapshotTaker::is_log_needed() const {
  constexpr uint64_t kStatesKept = 3;
  const bool is_behind = std::ranges::any_of(group_.raft_.peers(), [this](const auto& peer) {
    return peer.active && peer.match < releasable_->index;
  });
  return is_behind &&
         group_.shell_.storage.wal().bytes_of(group_.id_) <
             kStatesKept * std::max(group_.shell_.options.snapshot_log_bytes, state_bytes_);
}

// ---- sending ------------------------------------------------------------------------------------

void SnapshotSender::serve(const raft::SnapshotRead& read, Instant now) {
  std::unique_ptr<wal::SnapshotReader>& reader = readers_[read.peer];
  const bool wrong = reader != nullptr && !read.index.none() && reader->info().index != read.index;
  if (reader == nullptr || wrong || (read.index.none() && read.offset == 0)) {
    Result<std::unique_ptr<wal::SnapshotReader>> newest =
        group_.shell_.storage.snapshots().newest(group_.id_);
    const bool usable = newest.ok() && (read.index.none() || (*newest)->info().index == read.index);
    if (!usable) {
      readers_.erase(read.peer);
      if (!newest.ok()) {
        group_.taker_.start();
      }
      group_.raft_.on_snapshot_read_failed(read.peer, now);
      return;
    }
    reader = std::move(*newest);
    ++group_.shell_.counters.snapshots_sent;
  }
  const Result<raft::SnapshotMeta> meta = meta_of(reader->info());
  Result<std::string> piece = reader->read(read.offset, read.bytes_max);
  if (!meta.ok() || !piece.ok()) {
    group_.shell_.retries.note("snapshot_read", meta.ok() ? piece.status() : meta.status());
    readers_.erase(read.peer);
    group_.raft_.on_snapshot_read_failed(read.peer, now);
    return;
  }
  const uint64_t end = read.offset + piece->size();
  const bool last = end >= reader->info().bytes;
  const uint32_t checksum = last ? reader->info().crc : 0;
  group_.raft_.on_snapshot_read(
      read.peer, {*meta, read.offset, Buffer::take(std::move(*piece)), last, checksum}, now);
  if (last) {
    readers_.erase(read.peer);
  }
}

void SnapshotSender::drop_idle() {
  const std::vector<raft::PeerView> peers = group_.raft_.peers();
  std::erase_if(readers_, [&peers](const auto& reader) {
    return std::none_of(peers.begin(), peers.end(), [&reader](const raft::PeerView& peer) {
      return peer.node == reader.first && peer.snapshotting;
    });
  });
}

// ---- installing ---------------------------------------------------------------------------------

SnapshotInstaller::~SnapshotInstaller() { *alive_ = false; }

void SnapshotInstaller::store(raft::SnapshotWrite&& write) {
  if (busy()) {
    return;  // the leader asks again; this replica already has a whole snapshot in hand
  }
  if (goes_on(write)) {
    return;
  }
  if (group_.witness_) {
    group_.taker_.abandon();
    write.data = image_of(*group_.machine_, group_.stamp_);
    write.checksum = 0;
  }
  finishing_ = write.last;
  storing_ = true;
  const wal::SnapshotInfo info = info_of(group_.id_, write.snapshot);
  const Buffer data = write.data;
  group_.shell_.storage.snapshots().receive(
      info, write.offset, data.view(),
      [this, alive = alive_, write = std::move(write)](const Status& status) {
        if (*alive) {
          stored(write, status);
        }
      });
}

// The part of the snapshot that an earlier process had received is still there.
bool SnapshotInstaller::goes_on(const raft::SnapshotWrite& first) {
  const raft::SnapshotMeta& meta = first.snapshot;
  if (first.offset != 0 || first.last || storing_) {
    return false;
  }
  const uint64_t there =
      group_.shell_.storage.snapshots().received(group_.id_, meta.index, meta.term);
  if (there <= first.data.size()) {
    return false;
  }
  group_.raft_.on_snapshot_written(meta, there, group_.shell_.clock.now());
  return true;
}

void SnapshotInstaller::stored(const raft::SnapshotWrite& write, const Status& status) {
  storing_ = false;
  const raft::SnapshotMeta& meta = write.snapshot;
  if (!status.ok()) {
    group_.shell_.storage.wal().give_back_spares();
  }
  const uint64_t next =
      group_.shell_.storage.snapshots().received(group_.id_, meta.index, meta.term);
  const bool whole = write.last && status.ok();
  if (whole) {
    finish_store(write);
    return;
  }
  finishing_ = false;
  const Instant now = group_.shell_.clock.now();
  if (write.last || (!status.ok() && next == 0)) {
    group_.raft_.on_snapshot_failed(meta, now);
  } else {
    group_.raft_.on_snapshot_written(meta, next, now);
  }
  group_.shell_.turns.mark_dirty(group_);
}

void SnapshotInstaller::finish_store(const raft::SnapshotWrite& last) {
  wal::SnapshotInfo info = info_of(group_.id_, last.snapshot);
  info.crc = last.checksum;
  group_.shell_.storage.snapshots().receive_finish(
      info, [this, alive = alive_, meta = last.snapshot](const Status& status) {
        if (!*alive) {
          return;
        }
        finishing_ = false;
        if (!status.ok() || !begin_restore(meta)) {
          group_.raft_.on_snapshot_failed(meta, group_.shell_.clock.now());
          group_.shell_.turns.mark_dirty(group_);
        }
      });
}

bool SnapshotInstaller::begin_restore(const raft::SnapshotMeta& meta) {
  Result<std::unique_ptr<wal::SnapshotReader>> reader =
      group_.shell_.storage.snapshots().newest(group_.id_);
  if (!reader.ok() || (*reader)->info().index != meta.index) {
    return false;
  }
  group_.stop_work();
  group_.taker_.abandon();
  meta_ = meta;
  reader_ = std::move(*reader);
  offset_ = 0;
  stamp_bytes_.clear();
  group_.machine_->restore_begin();
  step();
  return true;
}

void SnapshotInstaller::step() {
  Result<std::string> piece = reader_->read(offset_, group_.shell_.options.snapshot_step_bytes);
  if (!piece.ok()) {
    // The file may have been replaced under its name by an equal one. Then that one is read, from
    // its start.
    if (++attempts_ < kRestoreAttempts && begin_restore(meta_)) {
      return;
    }
    group_.shell_.storage.fail(Status(piece.status().code(),
                                      "a snapshot that is being installed cannot be "
                                      "read: " +
                                          piece.status().message()));
    return;
  }
  if (piece->empty()) {
    finish(group_.machine_->restore_end());
    return;
  }
  offset_ += piece->size();
  std::string_view rest = *piece;
  if (stamp_bytes_.size() < kStampBytes) {
    const size_t take = std::min(kStampBytes - stamp_bytes_.size(), rest.size());
    stamp_bytes_.append(rest.substr(0, take));
    rest.remove_prefix(take);
  }
  const Status taken = group_.machine_->restore_piece(rest);
  if (!taken.ok()) {
    finish(taken);
    return;
  }
  group_.shell_.timer.defer([this, alive = alive_] {
    if (*alive && busy()) {
      step();
    }
  });
}

// Complete files were verified before, so a snapshot that the machine cannot load is of a newer
// release. The log after it is stored all the same.
void SnapshotInstaller::finish(const Status& restored) {
  ASSERT(stamp_bytes_.size() == kStampBytes, "the snapshot ends before its stamp");
  reader_.reset();
  group_.shell_.storage.snapshots().prune(group_.id_);
  attempts_ = 0;
  const Instant now = group_.shell_.clock.now();
  group_.stamp_ = Reader(stamp_bytes_).stamp();
  group_.time_.learn(group_.stamp_, now);
  group_.applied_ = meta_.index;
  group_.applying_ = Duration();
  group_.due_known_ = false;
  group_.commit_ = std::max(group_.commit_, meta_.index);
  group_.proposals_.jumped_over(meta_.index);
  group_.shell_.storage.wal().compact(group_.id_, meta_.index, meta_.term);
  group_.raft_.on_snapshot_installed(meta_, now);
  if (restored.ok()) {
    ++group_.shell_.counters.snapshots_installed;
  } else {
    group_.halt("snapshot " + std::to_string(meta_.index.value()) + ": " + restored.message());
  }
  group_.shell_.turns.mark_dirty(group_);
}

}  // namespace quorate::node
