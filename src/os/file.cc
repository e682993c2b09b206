// SPDX-License-Identifier: Apache-2.0
#include "os/file.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <climits>
#include <cstring>
#include <utility>

#include "base/assert.h"
#include "base/lifetime.h"
#include "env/thread.h"
#include "os/clock.h"
#include "os/mapping.h"

namespace quorate::os {
namespace {

bool is_out_of_descriptors(int error) { return error == EMFILE || error == ENFILE; }

Code errno_to_code(int error) {
  switch (error) {
    case ENOSPC:
    case EDQUOT:
    case EMFILE:
    case ENFILE:
    case ENOMEM:
    case EFBIG: return Code::kResourceExhausted;
    case ENOENT: return Code::kNotFound;
    case EEXIST: return Code::kAlreadyExists;
    case EACCES:
    case EPERM:
    case EROFS: return Code::kPermissionDenied;
    case EINVAL:
    case ENAMETOOLONG:
    case ENOTDIR:
    case EISDIR:
      return Code::kInvalidArgument;
      // These errors may be temporary, so they map to kUnavailable, which makes callers retry a
      // read. A failed sync is never retried, whatever its error code.
    case EIO:
    case ETIMEDOUT: return Code::kUnavailable;
    default: return Code::kInternal;
  }
}

constexpr uint64_t kBlock = env::File::kBlockBytes;
constexpr uint64_t kInitialCapacityBytes = 64 * 1024;
// Background writes (write_background()) reach the device in chunks. A write to the Raft log may
// have to wait for the current chunk, so chunks are as small as they can be at kBackgroundRateMin.
// On a disk with latency, that takes large chunks.
constexpr size_t kBackgroundChunkBytesMin = 128 * 1024;
constexpr size_t kBackgroundChunkBytesMax = 4 * 1024 * 1024;
constexpr int64_t kBackgroundRateMin = 100;  // in bytes per microsecond

// The zeros that preallocation writes. This array is never modified, so it uses no physical memory.
alignas(env::File::kBlockBytes) char zeros[env::File::kZeroBytesMax];

Status sync_file(const FileState& file) {
  if (::fdatasync(file.descriptor) != 0) {
    return errno_status("sync " + file.path, errno);
  }
  return Status();
}

// Writes whole blocks from aligned memory with direct I/O. A buffered write costs five times as
// much CPU, and its sync delays other syncs.
Status write_direct(FileState& file, uint64_t offset, std::string_view blocks) {
  if (file.direct_fd == FileState::kNotOpenedYet) {
    // Reopen the same file with O_DIRECT. Going through /proc works even after a rename.
    const std::string proc_fd_path = "/proc/self/fd/" + std::to_string(file.descriptor);
    const int direct_fd = ::open(proc_fd_path.c_str(), O_WRONLY | O_DIRECT | O_CLOEXEC);
    if (direct_fd >= 0) {
      file.direct_fd = direct_fd;
    } else if (!is_out_of_descriptors(errno)) {
      file.direct_fd = FileState::kDirectIoUnavailable;
    }
  }
  if (file.direct_fd >= 0) {
    const Status status = write_all(file.direct_fd, offset, {blocks});
    if (status.code() != Code::kInvalidArgument) {
      return status;
    }
    ::close(file.direct_fd);  // the device rejected the alignment; use buffered writes
    file.direct_fd = FileState::kDirectIoUnavailable;
  }
  RETURN_IF_ERROR(write_all(file.descriptor, offset, {blocks}));
  return sync_file(file);
}

// Returns the size of the next chunk, after a full chunk of `bytes` has taken `elapsed`.
size_t next_chunk_bytes(size_t bytes, Duration elapsed) {
  const int64_t rate = static_cast<int64_t>(bytes) / std::max<int64_t>(elapsed.micros(), 1);
  if (rate < kBackgroundRateMin) {
    return std::min(bytes * 2, kBackgroundChunkBytesMax);
  }
  if (rate >= 2 * kBackgroundRateMin) {
    return bytes / 2;
  }
  return bytes;
}

// Writes whole blocks from unaligned memory with direct I/O, by copying them through an aligned
// buffer. The data is written in chunks, so that no single write occupies the disk for long.
Status write_direct_in_chunks(FileState& file, uint64_t offset, std::string_view blocks) {
  const Clock clock;
  while (!blocks.empty()) {
    const size_t chunk_bytes = std::max(file.background_chunk_bytes, kBackgroundChunkBytesMin);
    const std::string_view chunk = blocks.substr(0, chunk_bytes);
    if (file.aligned_buffer_bytes < chunk_bytes) {
      file.aligned_buffer.reset(static_cast<char*>(std::aligned_alloc(kBlock, chunk_bytes)));
      file.aligned_buffer_bytes = file.aligned_buffer == nullptr ? 0 : chunk_bytes;
    }
    if (file.aligned_buffer == nullptr) {
      return errno_status("write " + file.path, ENOMEM);
    }
    std::ranges::copy(chunk, file.aligned_buffer.get());
    const Instant started_at = clock.now();
    RETURN_IF_ERROR(write_direct(file, offset, {file.aligned_buffer.get(), chunk.size()}));
    offset += chunk.size();
    blocks.remove_prefix(chunk.size());
    // The last chunk is left out, so a caller with small writes never gets a large buffer.
    if (!blocks.empty()) {
      file.background_chunk_bytes = next_chunk_bytes(chunk_bytes, clock.now() - started_at);
    }
  }
  return {};
}

// Advances the vectors, starting at index `first`, past the `written_bytes` bytes that have been
// written.
void advance_iovecs(std::vector<iovec>& iovecs, size_t& first, size_t written_bytes) {
  while (first < iovecs.size() && written_bytes >= iovecs[first].iov_len) {
    written_bytes -= iovecs[first].iov_len;
    ++first;
  }
  if (first < iovecs.size() && written_bytes > 0) {
    iovecs[first].iov_base = static_cast<char*>(iovecs[first].iov_base) + written_bytes;
    iovecs[first].iov_len -= written_bytes;
  }
}

class BlockingIoEngine final : public IoEngine {
 public:
  explicit BlockingIoEngine(Loop& loop) : loop_(loop) {}

  void schedule(const std::shared_ptr<FileState>& file) override {
    if (lifetime_.has_ended() || std::exchange(file->scheduled, true)) {
      return;
    }
    files_.push_back(file);
    if (!std::exchange(deferred_, true)) {
      loop_.defer(Loop::Phase::kDisk, lifetime_.guard([this] { run(); }));
    }
  }

  void close() override {
    lifetime_.end();
    files_.clear();
  }

 private:
  void run() {
    deferred_ = false;
    const ObjectLifetime::AliveToken alive = lifetime_.observe();
    std::vector<std::shared_ptr<FileState>> files;
    files.swap(files_);
    for (const std::shared_ptr<FileState>& file : files) {
      file->scheduled = false;
      count_queued_writes(*file);
      if (file->open && file->write_batch()) {
        ++counters_.syncs;
        ++counters_.syncs_in_loop;
        const Instant started_at = loop_.clock().now();
        int error = 0;
        loop_.run_unlocked([&] { error = ::fdatasync(file->descriptor) == 0 ? 0 : errno; });
        file->sync_duration = loop_.clock().now() - started_at;
        counters_.sync_latency.record(file->sync_duration);
        if (error == 0) {
          file->finish_sync(Status());
        } else {
          file->finish_sync(errno_status("sync " + file->path, error));
        }
      }
      const size_t failures = file->run_callbacks();
      if (!alive) {
        return;
      }
      counters_.failures += failures;
    }
  }

  Loop& loop_;
  std::vector<std::shared_ptr<FileState>> files_;
  bool deferred_ = false;
  ObjectLifetime lifetime_;  // ends in close()
};

}  // namespace

Status errno_status(std::string_view action, int error) {
  return Status(errno_to_code(error), std::string(action) + ": " + std::strerror(error),
                is_out_of_descriptors(error) ? Reason::kOutOfDescriptors : Reason::kNone);
}

Status write_all(int descriptor, uint64_t offset, const std::vector<std::string_view>& pieces) {
  std::vector<iovec> iovecs;
  iovecs.reserve(pieces.size());
  for (const std::string_view piece : pieces) {
    if (!piece.empty()) {
      iovecs.push_back(iovec{const_cast<char*>(piece.data()), piece.size()});
    }
  }
  size_t first = 0;
  while (first < iovecs.size()) {
    const size_t count = std::min<size_t>(iovecs.size() - first, IOV_MAX);
    const ssize_t written =
        ::pwritev(descriptor, &iovecs[first], static_cast<int>(count), static_cast<off_t>(offset));
    if (written < 0) {
      if (errno == EINTR) {
        continue;
      }
      return errno_status("write", errno);
    }
    if (written == 0) {
      return errno_status("write", EIO);
    }
    offset += static_cast<uint64_t>(written);
    advance_iovecs(iovecs, first, static_cast<size_t>(written));
  }
  return {};
}

FileState::~FileState() {
  ::close(descriptor);
  if (direct_fd >= 0) {
    ::close(direct_fd);
  }
}

size_t IoEngine::count_queued_writes(const FileState& file) {
  size_t bytes = 0;
  for (const FileState::QueuedWrite& write : file.queued) {
    for (const std::string_view piece : write.pieces) {
      bytes += piece.size();
    }
  }
  counters_.writes += file.queued.size();
  counters_.bytes += bytes;
  return bytes;
}

bool FileState::write_batch() {
  ASSERT(running.empty() && !syncing, "the file's previous write batch is still in progress");
  running.swap(queued);
  direct_writer.invalidate_last_block();
  bool sync = false;
  for (QueuedWrite& write : running) {
    if (sync_error.ok()) {
      write.status = write_all(descriptor, write.offset, write.pieces);
    } else {
      write.status = sync_error;
    }
    sync = sync || (write.status.ok() && write.sync == env::SyncMode::kData);
  }
  unsynced = !sync;  // may be cleared before the sync: if that fails, all later writes fail
  return sync;
}

bool FileState::prepare_direct_batch() {
  ASSERT(running.empty() && !syncing, "the file's previous write batch is still in progress");
  if (unsynced || !sync_error.ok() || queued.size() != 1 ||
      queued[0].sync != env::SyncMode::kData ||
      !direct_writer.prepare_write(descriptor, queued[0].offset, queued[0].pieces)) {
    return false;
  }
  running.swap(queued);
  is_direct_write = true;
  return true;
}

// Completes the direct write that prepare_direct_batch() has prepared. `result` is the number of
// bytes written, or -errno. A short or failed write (except for EIO) is repeated as an ordinary
// write with a sync. That uses our own copy of the data (`direct_writer`), because the caller's
// buffers may have been freed if the File was destroyed meanwhile.
Status FileState::finish_direct_write(int result) {
  is_direct_write = false;
  if (result == static_cast<int>(direct_writer.bytes().size())) {
    return {};
  }
  if (result == -EIO) {
    return errno_status("write " + path, EIO);
  }
  RETURN_IF_ERROR(write_all(descriptor, direct_writer.offset(), {direct_writer.bytes()}));
  if (::fdatasync(descriptor) != 0) {
    return errno_status("sync " + path, errno);
  }
  if (result == -EINVAL || result == -EOPNOTSUPP) {
    direct_writer.disable();
  } else {
    direct_writer.invalidate_last_block();
  }
  return {};
}

void FileState::finish_sync(const Status& status) {
  syncing = false;
  if (status.ok()) {
    return;
  }
  sync_error = status;
  for (QueuedWrite& write : running) {
    if (write.status.ok() && write.sync == env::SyncMode::kData) {
      write.status = status;
    }
  }
}

size_t FileState::run_callbacks() {
  ASSERT(!syncing, "callbacks must not run before the sync has completed");
  std::vector<QueuedWrite> finished;
  finished.swap(running);
  size_t failures = 0;
  for (QueuedWrite& write : finished) {
    if (!write.status.ok()) {
      ++failures;
    }
    if (open && write.done) {
      write.done(std::move(write.status));
    }
  }
  finished.clear();
  if (running.empty()) {
    running.swap(finished);  // reuse the vector's capacity
  }
  return failures;
}

std::shared_ptr<IoEngine> make_blocking_engine(Loop& loop) {
  return std::make_shared<BlockingIoEngine>(loop);
}

// ---- direct I/O ---------------------------------------------------------------------------------

DirectIoWriter::~DirectIoWriter() { release(); }

void DirectIoWriter::release() {
  if (descriptor_ >= 0) {
    ::close(descriptor_);
    descriptor_ = kNotOpenedYet;
  }
  buffer_.reset();
  capacity_ = size_ = 0;
  has_last_block_ = false;
}

void DirectIoWriter::disable() {
  release();
  descriptor_ = kDirectIoUnavailable;
}

bool DirectIoWriter::open(int file) {
  if (descriptor_ == kNotOpenedYet) {
    const std::string proc_fd_path = "/proc/self/fd/" + std::to_string(file);
    const int direct_fd = ::open(proc_fd_path.c_str(), O_WRONLY | O_DIRECT | O_CLOEXEC);
    if (direct_fd >= 0) {
      descriptor_ = direct_fd;
    } else if (!is_out_of_descriptors(errno)) {
      descriptor_ = kDirectIoUnavailable;
    }
  }
  return descriptor_ >= 0;
}

bool DirectIoWriter::reserve_buffer(uint64_t bytes) {
  if (bytes <= capacity_) {
    return true;
  }
  uint64_t capacity = std::max(capacity_, kInitialCapacityBytes);
  while (capacity < bytes) {
    capacity *= 2;
  }
  Memory larger(static_cast<char*>(std::aligned_alloc(kBlock, capacity)));
  if (larger == nullptr) {
    return false;
  }
  std::copy_n(buffer_.get(), size_, larger.get());
  buffer_ = std::move(larger);
  capacity_ = capacity;
  return true;
}

bool DirectIoWriter::prepare_write(int file, uint64_t offset,
                                   const std::vector<std::string_view>& pieces) {
  uint64_t bytes = offset % kBlock;
  const uint64_t head = bytes;
  for (const std::string_view piece : pieces) {
    bytes += piece.size();
  }
  if (bytes == head || bytes % kBlock != 0 || bytes > kBytesMax || !open(file) ||
      !reserve_buffer(bytes) || !load_partial_first_block(file, offset - head, head)) {
    return false;
  }
  char* at = buffer_.get() + head;
  for (const std::string_view piece : pieces) {
    at = std::copy(piece.begin(), piece.end(), at);
  }
  offset_ = offset - head;
  size_ = bytes;
  has_last_block_ = true;
  return true;
}

bool DirectIoWriter::load_partial_first_block(int file, uint64_t block, uint64_t bytes) {
  if (bytes == 0) {
    return true;
  }
  if (has_last_block_ && block + kBlock == offset_ + size_) {
    std::memmove(buffer_.get(), buffer_.get() + size_ - kBlock, bytes);
    return true;
  }
  return ::pread(file, buffer_.get(), bytes, static_cast<off_t>(block)) ==
         static_cast<ssize_t>(bytes);
}

size_t DirectIoWriter::overlay_pending_write(uint64_t offset, std::span<char> out,
                                             size_t filled) const {
  const uint64_t begin = std::max(offset, offset_);
  const uint64_t end = std::min(offset + out.size(), offset_ + size_);
  if (begin >= end || begin > offset + filled) {
    return filled;
  }
  std::copy_n(buffer_.get() + (begin - offset_), end - begin, out.data() + (begin - offset));
  return std::max<size_t>(filled, end - offset);
}

// ---- the background thread ----------------------------------------------------------------------

BackgroundThread::~BackgroundThread() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
  }
  wake_.notify_one();
  if (thread_.joinable()) {
    thread_.join();
  }
}

void BackgroundThread::run(Job job, Done done) {
  {
    const std::lock_guard lock(mutex_);
    tasks_.push_back({std::move(job), std::move(done)});
  }
  wake_.notify_one();
  if (!thread_.joinable()) {
    thread_ = env::start_thread_without_signals([this] { worker_loop(); });
  }
}

void BackgroundThread::worker_loop() {
  std::unique_lock lock(mutex_);
  while (!is_stopping_ || !tasks_.empty()) {
    std::vector<Task> batch = std::exchange(tasks_, {});
    lock.unlock();
    for (Task& task : batch) {
      run_task(task);
    }
    batch.clear();
    lock.lock();
    wake_.wait(lock, [this] { return is_stopping_ || !tasks_.empty(); });
  }
}

void BackgroundThread::run_task(Task& task) {
  Status status = task.job();
  if (task.done) {
    loop_.post(lifetime_.guard([done = std::move(task.done), status = std::move(status)]() mutable {
      done(std::move(status));
    }));
  }
}

// ---- a file -------------------------------------------------------------------------------------

File::~File() {
  // There is no need to wait for a sync in flight. The kernel has its own reference to the file,
  // and the I/O engine that runs the sync keeps the FileState alive.
  state_->open = false;
  state_->queued.clear();
}

Result<uint64_t> File::size() {
  struct stat info{};
  if (::fstat(state_->descriptor, &info) != 0) {
    return errno_status("size of " + state_->path, errno);
  }
  return static_cast<uint64_t>(info.st_size);
}

Result<size_t> File::read(uint64_t offset, std::span<char> out) {
  size_t filled = 0;
  while (filled < out.size()) {
    const ssize_t n = ::pread(state_->descriptor, out.data() + filled, out.size() - filled,
                              static_cast<off_t>(offset + filled));
    if (n < 0) {
      if (errno == EINTR) {
        continue;
      }
      return errno_status("read " + state_->path, errno);
    }
    if (n == 0) {
      break;
    }
    filled += static_cast<size_t>(n);
  }
  if (state_->is_direct_write) {
    return state_->direct_writer.overlay_pending_write(offset, out, filled);
  }
  return filled;
}

void File::write(uint64_t offset, std::vector<std::string_view> pieces, env::SyncMode sync,
                 WriteDone done) {
  state_->queued.push_back(
      FileState::QueuedWrite{offset, std::move(pieces), sync, std::move(done), Status()});
  engine_->schedule(state_);
}

void File::write_zeros(uint64_t offset, size_t bytes, env::SyncMode sync, WriteDone done) {
  ASSERT(offset % kBlockBytes == 0 && bytes <= kZeroBytesMax);
  const std::shared_ptr<BackgroundThread> background_thread = background_thread_.lock();
  if (background_thread == nullptr) {
    return;
  }
  background_thread->run(
      [state = state_, offset, bytes, sync] {
        RETURN_IF_ERROR(write_direct(*state, offset, {zeros, bytes}));
        if (sync != env::SyncMode::kData) {
          return Status();
        }
        return sync_file(*state);
      },
      [state = state_, done = std::move(done)](Status status) mutable {
        if (state->open) {
          done(std::move(status));
        }
      });
}

void File::write_background(uint64_t offset, std::string bytes, env::SyncMode sync,
                            WriteDone done) {
  ASSERT(offset % kBlockBytes == 0 && bytes.size() % kBlockBytes == 0);
  const std::shared_ptr<BackgroundThread> background_thread = background_thread_.lock();
  if (background_thread == nullptr) {
    return;
  }
  state_->unsynced = true;
  state_->direct_writer.invalidate_last_block();
  background_thread->run(
      [state = state_, offset, bytes = std::move(bytes), sync, sync_error = state_->sync_error] {
        RETURN_IF_ERROR(sync_error);
        RETURN_IF_ERROR(write_direct_in_chunks(*state, offset, bytes));
        if (sync != env::SyncMode::kData) {
          return Status();
        }
        return sync_file(*state);
      },
      [state = state_, sync, done = std::move(done)](Status status) mutable {
        if (sync == env::SyncMode::kData && state->sync_error.ok()) {
          state->sync_error = status;  // after a failed sync, all later writes must fail
        }
        if (state->open) {
          done(std::move(status));
        }
      });
}

// Punches a hole into the file. If the file system does not support that, the space stays allocated
// until the file is removed.
void File::discard(uint64_t offset, uint64_t bytes) {
  ASSERT(offset % kBlockBytes == 0 && bytes % kBlockBytes == 0);
  if (const std::shared_ptr<BackgroundThread> background_thread = background_thread_.lock()) {
    background_thread->run(
        [state = state_, offset, bytes] {
          (void)::fallocate(state->descriptor, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                            static_cast<off_t>(offset), static_cast<off_t>(bytes));
          return Status();
        },
        [](const Status&) {});
  }
}

Result<std::unique_ptr<env::Mapping>> File::map(uint64_t bytes) {
  return map_file(state_->descriptor, 0, bytes);
}

Status File::write_blocking(uint64_t offset, std::string_view bytes) {
  RETURN_IF_ERROR(state_->sync_error);
  state_->unsynced = true;
  state_->direct_writer.invalidate_last_block();
  return write_all(state_->descriptor, offset, {bytes});
}

Status File::sync_blocking() {
  RETURN_IF_ERROR(state_->sync_error);
  if (::fdatasync(state_->descriptor) != 0) {
    state_->sync_error = errno_status("sync " + state_->path, errno);
  }
  state_->unsynced = false;
  return state_->sync_error;
}

Status File::truncate(uint64_t size) {
  state_->unsynced = true;
  state_->direct_writer.invalidate_last_block();
  if (::ftruncate(state_->descriptor, static_cast<off_t>(size)) != 0) {
    return errno_status("truncate " + state_->path, errno);
  }
  return {};
}

}  // namespace quorate::os
