// SPDX-License-Identifier: Apache-2.0
#include "wal/segments.h"

#include <algorithm>
#include <charconv>
#include <cstdio>
#include <utility>

#include "base/assert.h"
#include "base/format.h"

namespace quorate::wal {
namespace {

constexpr std::string_view kSegmentPrefix = "segment-";
constexpr std::string_view kSparePrefix = "spare-";
constexpr std::string_view kNewestPrefix = "newest-";
constexpr std::string_view kPreallocatingSuffix = ".new";
// Writing to a sparse file is slow, so the files for future segments ("spares") are filled with
// zeros in advance, in pieces of this size. A piece takes less time than two small flushes, so a
// flush that has to wait for it is not delayed much.
constexpr size_t kPreallocationChunkBytes = env::File::kZeroBytesMax;
// On a disk with latency, such pieces cannot keep up with a busy log. Preallocation then writes as
// many at once as it lags behind, up to this number.
constexpr size_t kCatchUpChunksMax = 16;
// Preallocation syncs the file each time it has written this many bytes. Otherwise the zeros would
// collect in the device's write cache, and the log's next sync would have to wait for all of them.
constexpr size_t kUnsyncedBytesMax = 8 * kPreallocationChunkBytes;
// Preallocation waits this long between two writes of zeros, so that it does not saturate the disk
// and slow down the log's own writes.
constexpr Duration kPreallocationPause = Duration::millis(1);
// How often schedule_preallocation() checks whether to resume preallocating a spare segment file.
// Preallocation is suspended while the log is busy, unless the spare will be needed soon.
constexpr Duration kIdleCheckInterval = Duration::millis(8);

// Parses a file name that consists of `prefix` and a number. Returns the number, or 0 for any other
// name.
uint32_t parse_file_number(std::string_view name, std::string_view prefix) {
  if (!name.starts_with(prefix)) {
    return 0;
  }
  name.remove_prefix(prefix.size());
  uint32_t number = 0;
  const auto [end, error] = std::from_chars(name.data(), name.data() + name.size(), number);
  if (error == std::errc() && end == name.data() + name.size()) {
    return number;
  }
  return 0;
}

// Returns how much of the next spare must be preallocated by now, so that it is ready in time.
uint64_t scheduled_preallocation_bytes(const Segment& newest) {
  return uint64_t{newest.end} + newest.end / 4;
}

std::string spare_name(uint32_t number) {
  return std::string(kSparePrefix) + std::to_string(number);
}

}  // namespace

std::string segment_name(uint32_t number) { return str_format("{}{:010}", kSegmentPrefix, number); }

uint32_t segment_number(const std::string& name) { return parse_file_number(name, kSegmentPrefix); }

uint32_t newest_marker_number(const std::string& name) {
  return parse_file_number(name, kNewestPrefix);
}

Segments::Segments(env::Disk& disk, env::Clock& clock, env::Timer& timer, const Options& options)
    : disk_(disk), clock_(clock), timer_(timer), options_(options) {}

Segments::~Segments() { timer_.cancel(prealloc_timer_); }

std::string Segments::path(const std::string& name) const {
  return options_.directory + "/" + name;
}

void Segments::adopt_spares(const std::vector<std::string>& names) {
  target_file_count_ = segments_.size() + std::min(names.size(), options_.rewrite_after_segments);
  for (const std::string& name : names) {
    const uint32_t number = parse_file_number(name, kSparePrefix);
    if (number != 0 && spares_.size() < target_spare_count()) {
      spares_.push_back(number);
      next_spare_ = std::max(next_spare_, number + 1);
    } else if (name.starts_with(kSparePrefix)) {
      // This spare file was only partly preallocated, or there are enough spares already. If the
      // removal fails, only space is wasted.
      (void)disk_.remove(path(name));
    }
  }
}

Status Segments::begin(uint32_t number, uint64_t first_batch) {
  const std::string target = path(segment_name(number));
  if (!spares_.empty() && !is_spare_taken_) {
    RETURN_IF_ERROR(disk_.rename(path(spare_name(spares_.back())), target));
    spares_.pop_back();
    is_spare_taken_ = true;
  }
  auto file = disk_.open(target, env::OpenMode::kCreate);
  RETURN_IF_ERROR(file);
  is_spare_taken_ = false;
  Segment segment;
  segment.number = number;
  segment.file = std::move(file).value();
  segment.first_batch = first_batch;
  const auto size = segment.file->size();
  RETURN_IF_ERROR(size);
  segment.size = segment.preallocated_bytes =
      static_cast<uint32_t>(std::min<uint64_t>(*size, UINT32_MAX));
  RETURN_IF_ERROR(disk_.sync_directory(options_.directory));
  segments_.push_back(std::move(segment));
  preallocate_spare();
  return Status::success();
}

Status Segments::extend_newest(uint64_t bytes) {
  Segment& segment = newest();
  if (segment.size < bytes) {
    RETURN_IF_ERROR(segment.file->truncate(bytes));
    RETURN_IF_ERROR(segment.file->sync_blocking());
    segment.size = static_cast<uint32_t>(bytes);
  }
  return Status::success();
}

Status Segments::update_newest_marker() {
  const uint32_t number = newest().number;
  if (newest_marker_number_ == number) {
    return Status::success();
  }
  const std::string prefix = path(std::string(kNewestPrefix));
  const std::string target = prefix + std::to_string(number);
  if (newest_marker_number_ == 0) {
    RETURN_IF_ERROR(disk_.open(target, env::OpenMode::kCreate).status());
  } else {
    RETURN_IF_ERROR(disk_.rename(prefix + std::to_string(newest_marker_number_), target));
  }
  newest_marker_number_ = number;
  return disk_.sync_directory(options_.directory);
}

size_t Segments::target_spare_count() const {
  if (options_.spare_segments == 0) {
    return 0;
  }
  const size_t spares_needed =
      target_file_count_ > segments_.size() ? target_file_count_ - segments_.size() : 0;
  return std::max(options_.spare_segments, spares_needed);
}

void Segments::free_before(uint32_t number) {
  // Close the most recently preallocated file, because it may be removed below. To avoid a stall,
  // the Disk frees a removed file's space in small steps, which works only if the file is closed.
  last_prealloc_file_.reset();
  if (segments_.size() > 1 && segments_.front().number < number) {
    target_file_count_ = std::max(segments_.size() + 2, target_file_count_) - 1;
  }
  while (segments_.size() > 1 && segments_.front().number < number) {
    Segment segment = std::move(segments_.front());
    segments_.pop_front();
    ASSERT(segment.pinning_groups == nullptr, "a segment is freed while a group needs it");
    const std::string source = path(segment_name(segment.number));
    // Reusing the file for a future segment (as a "spare") saves preallocating one. Do so only if
    // its allocated part has about the normal segment size.
    const uint64_t size = std::max<uint64_t>(segment.preallocated_bytes, segment.end);
    const bool has_normal_size = size <= options_.segment_bytes &&
                                 size >= options_.segment_bytes - options_.segment_bytes / 4;
    segment.file.reset();
    // A failure to remove or rename the file only wastes space. Recovery ignores the file, because
    // the log has durably recorded that all segments before `number` are unneeded.
    if (spares_.size() >= target_spare_count() || !has_normal_size) {
      (void)disk_.remove(source);
    } else if (disk_.rename(source, path(spare_name(next_spare_))).ok()) {
      spares_.push_back(next_spare_++);
    }
  }
}

void Segments::remove_excess_spares() {
  target_file_count_ = 0;
  while (spares_.size() > target_spare_count()) {
    (void)disk_.remove(path(spare_name(spares_.back())));
    spares_.pop_back();
  }
}

void Segments::preallocate_spare() {
  if (prealloc_file_ != nullptr || spares_.size() >= options_.spare_segments) {
    return;
  }
  prealloc_number_ = next_spare_++;
  const std::string name = path(spare_name(prealloc_number_)) + std::string(kPreallocatingSuffix);
  auto file = disk_.open(name, env::OpenMode::kCreate);
  if (!file.ok()) {
    return;  // without a spare, the next segment is a new file, which is only slower
  }
  prealloc_file_ = std::move(file).value();
  prealloc_offset_ = 0;
  // Setting the file size first makes the writes three times faster. An error is ignored here,
  // because the writes will report its cause.
  (void)prealloc_file_->truncate(options_.segment_bytes);
  schedule_preallocation();
}

// Schedules the next write of zeros into the spare file that is being preallocated. These writes
// delay the log's flushes, so they are suspended while the log is busy. There are two exceptions:
// 1. The spare might not be finished in time: no other spare is ready, and its zeroed part is less
//    than 1.25 times the used part of the newest segment.
// 2. The log is already writing to space that is not preallocated. That slows the log down more
//    than the writes of zeros do.
void Segments::schedule_preallocation() {
  if (spares_.size() >= options_.spare_segments) {
    abort_spare();  // enough freed segments have become spares in the meantime
    return;
  }
  const Segment& newest = segments_.back();
  const bool log_is_busy = std::exchange(last_seen_end_, newest.end) != newest.end;
  const bool is_on_schedule =
      !spares_.empty() || prealloc_offset_ >= scheduled_preallocation_bytes(newest);
  const bool can_wait = log_is_busy && newest.end <= newest.preallocated_bytes && is_on_schedule;
  prealloc_timer_ = timer_.start(
      clock_.now() + (can_wait ? kIdleCheckInterval : kPreallocationPause), [this, can_wait] {
        if (can_wait) {
          schedule_preallocation();
        } else {
          preallocate_chunk();
        }
      });
}

void Segments::preallocate_chunk() {
  const uint64_t scheduled = spares_.empty() ? scheduled_preallocation_bytes(segments_.back()) : 0;
  const uint64_t lag = scheduled - std::min<uint64_t>(scheduled, prealloc_offset_);
  const uint64_t chunks =
      std::clamp<uint64_t>(lag / kPreallocationChunkBytes, 1, kCatchUpChunksMax);
  const uint64_t left = options_.segment_bytes - prealloc_offset_;
  auto bytes = static_cast<size_t>(std::min(left, chunks * kPreallocationChunkBytes));
  if (bytes > kPreallocationChunkBytes) {
    bytes -= bytes % kPreallocationChunkBytes;
  }
  const bool should_sync =
      bytes == left || prealloc_offset_ % kUnsyncedBytesMax + bytes >= kUnsyncedBytesMax;
  const env::SyncMode sync = should_sync ? env::SyncMode::kData : env::SyncMode::kNone;
  auto on_written = [this, bytes](Status status) {
    prealloc_offset_ += bytes;
    if (!status.ok()) {
      abort_spare();
    } else if (prealloc_offset_ >= options_.segment_bytes) {
      finish_spare();
    } else {
      schedule_preallocation();
    }
  };
  if (bytes <= kPreallocationChunkBytes) {
    prealloc_file_->write_zeros(prealloc_offset_, bytes, sync, on_written);
  } else {
    prealloc_file_->write_background(prealloc_offset_, std::string(bytes, '\0'), sync, on_written);
  }
}

void Segments::finish_spare() {
  const std::string spare_path = path(spare_name(prealloc_number_));
  if (spares_.size() >= options_.spare_segments ||
      !disk_.rename(spare_path + std::string(kPreallocatingSuffix), spare_path).ok()) {
    abort_spare();
    return;
  }
  last_prealloc_file_ = std::move(prealloc_file_);
  spares_.push_back(prealloc_number_);
  preallocate_spare();
}

void Segments::abort_spare() {
  // Delete the partly preallocated file. A new one is begun when the next segment starts.
  last_prealloc_file_ = std::move(prealloc_file_);
  (void)disk_.remove(path(spare_name(prealloc_number_)) + std::string(kPreallocatingSuffix));
}

Segment* Segments::find_by_batch(uint64_t batch) {
  for (size_t i = segments_.size(); i > 0; --i) {
    Segment& segment = segments_[i - 1];
    if (batch >= segment.first_batch) {
      if (batch - segment.first_batch < segment.batch_layouts.size()) {
        return &segment;
      }
      return nullptr;
    }
  }
  return nullptr;
}

Segment* Segments::find_by_number(uint32_t number) {
  if (segments_.empty() || number < segments_.front().number) {
    return nullptr;
  }
  for (Segment& segment : segments_) {
    if (segment.number == number) {
      return &segment;
    }
  }
  return nullptr;
}

}  // namespace quorate::wal
