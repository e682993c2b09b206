// SPDX-License-Identifier: Apache-2.0
// The parts of os::Disk: an open file with its write queue, the engine that executes the queues,
// and a background thread.
//
// write() only queues. Later in the same iteration of the event loop, the engine takes all queued
// writes of a file as one batch: every piece is written, one fdatasync covers the batch if any of
// its writes asks for a sync, and then the callbacks run in order. While a batch is in progress (in
// io_uring), the file collects the next one, so a batch is whatever arrived while the last sync
// ran.
//
// Invariants:
//   1. One batch of a file is under way at a time; its callbacks run before the next one starts.
//   2. A callback runs only from the loop, never inside write(), and never after close().
//   3. A direct write (O_DIRECT) syncs only itself. So it is the only write of its batch, and is
//      used only if all earlier writes of the file are synced.
//   4. After a failed fdatasync the kernel has forgotten which pages were dirty, so a later success
//      would prove nothing. The file is permanently broken, and every later write fails.
#pragma once

#include <condition_variable>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <memory>
#include <mutex>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "base/function.h"
#include "base/histogram.h"
#include "base/lifetime.h"
#include "env/disk.h"
#include "os/loop.h"

namespace quorate::os {

// Converts errno to a Status that names the action; a full disk or quota is kResourceExhausted.
// EMFILE and ENFILE have that code too, and Reason::kOutOfDescriptors.
[[nodiscard]] Status errno_status(std::string_view action, int error);

// Writes all pieces at `offset`, and retries after short writes and EINTR. Blocks.
[[nodiscard]] Status write_all(int descriptor, uint64_t offset,
                               const std::vector<std::string_view>& pieces);

// Writes one file's synced data with direct I/O, bypassing the page cache.
//
// A buffered write with a sync makes the kernel search for the file's dirty pages. It also occupies
// a kernel worker thread until the data is written and the device is flushed. A direct write
// (O_DIRECT, RWF_DSYNC) is already on its way to the device when the system call returns. It must
// consist of whole blocks in aligned memory, so the bytes are copied ("laid out") into a buffer:
//
//   file      | block        | block        | block        |
//   old data  | ........ end |
//   write                | offset .................... end |
//   laid out  | head     | bytes                           |
//
// The head is the part of the first block before `offset`. It is remembered from the previous write
// or read from the file, and is rewritten unchanged, just as the page cache would rewrite it. A
// write that does not end at the end of a block goes through the page cache.
class DirectIoWriter {
 public:
  ~DirectIoWriter();
  DirectIoWriter() = default;
  DirectIoWriter(const DirectIoWriter&) = delete;
  DirectIoWriter& operator=(const DirectIoWriter&) = delete;

  // The maximum size of a direct write. For longer writes, direct I/O brings no gain.
  static constexpr uint64_t kBytesMax = 1024 * 1024;

  // Prepares a direct write, by copying the bytes into the aligned buffer. Returns false if they
  // cannot be written with direct I/O. `file` is the file's ordinary descriptor.
  [[nodiscard]] bool prepare_write(int file, uint64_t offset,
                                   const std::vector<std::string_view>& pieces);
  // The descriptor, bytes and file offset for the write that prepare_write() has prepared. They are
  // valid until the next call of a non-const function.
  [[nodiscard]] int descriptor() const { return descriptor_; }
  [[nodiscard]] std::string_view bytes() const { return {buffer_.get(), size_}; }
  [[nodiscard]] uint64_t offset() const { return offset_; }
  // Lets a read see a direct write that is still in flight. The caller has read `filled` bytes at
  // `offset` from the file into `out`. This function copies the overlapping part of the write into
  // `out`, and returns the new number of valid bytes there.
  [[nodiscard]] size_t overlay_pending_write(uint64_t offset, std::span<char> out,
                                             size_t filled) const;
  // A direct write must cover whole blocks, so the last block written is cached for the next write.
  // This invalidates that copy. Call it after a buffered write, a truncation or a similar change.
  void invalidate_last_block() { has_last_block_ = false; }
  // Frees the buffer and closes the O_DIRECT descriptor. The next direct write recreates both.
  void release();
  // Disables direct I/O for good, because the file system or the device rejects it.
  void disable();

 private:
  struct FreeDeleter {
    void operator()(char* buffer) const { std::free(buffer); }
  };
  using Memory = std::unique_ptr<char, FreeDeleter>;

  [[nodiscard]] bool open(int file);
  [[nodiscard]] bool reserve_buffer(uint64_t bytes);
  [[nodiscard]] bool load_partial_first_block(int file, uint64_t block, uint64_t bytes);

  static constexpr int kNotOpenedYet = -1;
  static constexpr int kDirectIoUnavailable = -2;
  int descriptor_ = kNotOpenedYet;
  Memory buffer_;
  uint64_t capacity_ = 0;
  uint64_t offset_ = 0;
  size_t size_ = 0;  // the size of the write that prepare_write() last prepared; whole blocks
  bool has_last_block_ = false;  // the buffer's last block matches the file
};

// The state that a file and the engine share. It outlives the File while the engine holds it.
struct FileState {
  struct QueuedWrite {
    uint64_t offset;
    std::vector<std::string_view> pieces;
    env::SyncMode sync;
    env::File::WriteDone done;
    Status status;
  };

  FileState(int fd, std::string name) : descriptor(fd), path(std::move(name)) {}
  ~FileState();
  FileState(const FileState&) = delete;
  FileState& operator=(const FileState&) = delete;

  // Starts a batch: moves the writes from `queued` to `running`, and writes their data to the page
  // cache. Returns true if the batch needs a sync.
  [[nodiscard]] bool write_batch();
  // Like write_batch(), but prepares a direct write: moves `queued` to `running`, and copies the
  // data into the aligned buffer (`direct_writer`). Returns false, and starts nothing, if direct
  // I/O is not possible.
  [[nodiscard]] bool prepare_direct_batch();
  // Completes a direct write, given the kernel's result: the number of bytes written, or a negative
  // errno. An incomplete or rejected write is repeated through the page cache and synced. Returns
  // success if the data is durable.
  [[nodiscard]] Status finish_direct_write(int result);
  // Records the result of the batch's sync. A failure makes the file permanently broken.
  void finish_sync(const Status& status);
  // Runs the callbacks of the batch in order; they may write to the file and close it. Returns the
  // number of writes that failed.
  size_t run_callbacks();

  const int descriptor;
  const std::string path;
  // The O_DIRECT descriptor and the aligned buffer for write_zeros() and write_background(). Only
  // the background thread (BackgroundThread) uses them.
  int direct_fd = kNotOpenedYet;
  std::unique_ptr<char, void (*)(void*)> aligned_buffer{nullptr, std::free};
  size_t aligned_buffer_bytes = 0;
  size_t background_chunk_bytes = 0;  // the size limit of the next request; zero before the first
  static constexpr int kNotOpenedYet = -1;
  static constexpr int kDirectIoUnavailable = -2;  // direct I/O is not available for this file
  std::vector<QueuedWrite> queued;
  std::vector<QueuedWrite> running;
  // The buffer for direct writes, which bypass the page cache.
  DirectIoWriter direct_writer;
  // True while `running` is a direct write from the buffer `direct_writer`.
  bool is_direct_write = false;
  bool unsynced = true;  // earlier writes, even of another process, may be unsynced
  Status sync_error;
  bool open = true;        // false once the File is destroyed; callbacks no longer run then
  bool scheduled = false;  // the engine will start the queued writes in this iteration of the loop
  bool syncing = false;    // a sync of `running` is in flight
  // The running batch is small, so its sync time is reported to InlineSyncPolicy.
  bool is_small_batch = false;
  Instant sync_started_at;
  Instant sync_last_pending_at;  // the last time when the sync was known to be unfinished
  Duration sync_duration;        // see env::File::last_sync_time()
};

class IoEngine {
 public:
  struct Counters {
    uint64_t writes = 0;
    uint64_t bytes = 0;
    uint64_t syncs = 0;
    uint64_t syncs_in_loop = 0;  // syncs that blocked the loop
    uint64_t direct_writes = 0;  // syncs that were direct writes
    uint64_t failures = 0;
    Histogram sync_latency;  // see env::File::last_sync_time()
  };

  virtual ~IoEngine() = default;
  // Tells the engine that the file has queued writes. Calling this twice does no harm.
  virtual void schedule(const std::shared_ptr<FileState>& file) = 0;
  // The Disk is being destroyed: no callback runs from here on, even if Files remain.
  virtual void close() = 0;

  [[nodiscard]] const Counters& counters() const { return counters_; }

 protected:
  // Adds the file's queued writes to the counters, and returns their total size.
  size_t count_queued_writes(const FileState& file);

  Counters counters_;
};

// Creates an engine that uses pwritev and fdatasync at the end of each iteration of the event loop.
// Every sync blocks the loop.
[[nodiscard]] std::shared_ptr<IoEngine> make_blocking_engine(Loop& loop);
// Creates an engine that syncs asynchronously through io_uring. It uses direct writes where
// possible, and otherwise pwritev followed by an asynchronous fdatasync. If `allow_inline_sync` is
// true, syncs that are expected to be short (see InlineSyncPolicy) run synchronously on the event
// loop instead.
[[nodiscard]] Result<std::shared_ptr<IoEngine>> make_uring_engine(Loop& loop,
                                                                  bool allow_inline_sync);

// A background thread for disk work that would block the loop and that no client waits for:
// preallocating files, writing and renaming snapshots, and freeing large files. Jobs run one at a
// time, in order. The first job starts the thread. The destructor waits for the jobs, but their
// `done` callbacks then never run.
class BackgroundThread {
 public:
  using Job = UniqueFunction<Status()>;
  using Done = UniqueFunction<void(Status)>;

  explicit BackgroundThread(Loop& loop) : loop_(loop) {}
  ~BackgroundThread();
  BackgroundThread(const BackgroundThread&) = delete;
  BackgroundThread& operator=(const BackgroundThread&) = delete;

  // Queues `job` for the background thread. Must be called on the event loop's thread, where `done`
  // later runs with the job's result.
  void run(Job job, Done done);

 private:
  struct Task {
    Job job;
    Done done;
  };

  void worker_loop();
  void run_task(Task& task);

  Loop& loop_;
  ObjectLifetime lifetime_;
  std::thread thread_;
  std::mutex mutex_;  // guards the members below
  std::condition_variable wake_;
  std::vector<Task> tasks_;
  bool is_stopping_ = false;
};

class File final : public env::File {
 public:
  File(std::shared_ptr<FileState> state, std::shared_ptr<IoEngine> engine,
       std::weak_ptr<BackgroundThread> background_thread)
      : state_(std::move(state)),
        engine_(std::move(engine)),
        background_thread_(std::move(background_thread)) {}
  ~File() override;

  [[nodiscard]] Result<uint64_t> size() override;
  // A read does not see data from write() calls that are still waiting in the queue.
  [[nodiscard]] Result<size_t> read(uint64_t offset, std::span<char> out) override;
  void write(uint64_t offset, std::vector<std::string_view> pieces, env::SyncMode sync,
             WriteDone done) override;
  [[nodiscard]] std::optional<Duration> last_sync_time() const override {
    return state_->sync_duration;
  }
  // These run on the background thread (BackgroundThread), with direct I/O if the file system
  // supports it.
  void write_zeros(uint64_t offset, size_t bytes, env::SyncMode sync, WriteDone done) override;
  void write_background(uint64_t offset, std::string bytes, env::SyncMode sync,
                        WriteDone done) override;
  void discard(uint64_t offset, uint64_t bytes) override;
  [[nodiscard]] Result<std::unique_ptr<env::Mapping>> map(uint64_t bytes) override;
  [[nodiscard]] Status write_blocking(uint64_t offset, std::string_view bytes) override;
  [[nodiscard]] Status sync_blocking() override;
  [[nodiscard]] Status truncate(uint64_t size) override;

 private:
  const std::shared_ptr<FileState> state_;
  const std::shared_ptr<IoEngine> engine_;
  const std::weak_ptr<BackgroundThread> background_thread_;
};

}  // namespace quorate::os
