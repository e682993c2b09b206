// SPDX-License-Identifier: Apache-2.0
// The io_uring engine. It writes each file in batches, in one of two ways.
//
// If a batch is a single synced write of whole blocks, it goes through the ring as one direct
// write, which bypasses the page cache (see DirectIoWriter).
//
// Any other batch is written with plain system calls, and only its sync goes through the ring. A
// buffered write just copies memory for a few microseconds, so a kernel worker would gain nothing.
// A plain system call also reports errors at once.
//
// A sync that is expected to be short is a blocking system call (see InlineSyncPolicy).
// docs/decisions/disk.md has the measurements.
#include <fcntl.h>
#include <liburing.h>
#include <sys/eventfd.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <boost/asio/buffer.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <cerrno>
#include <utility>

#include "base/assert.h"
#include "os/file.h"
#include "os/inline_sync_policy.h"

namespace quorate::os {
namespace {

namespace asio = boost::asio;

// The size of the ring. Each file that is being written has at most one sync in flight, and there
// are only a handful of such files.
constexpr unsigned kRingEntries = 64;

// Makes the file's current batch of writes durable with a blocking system call, without io_uring.
// As in an io_uring completion, the result is a negative errno on failure.
int sync_here(const FileState& file) {
  if (!file.is_direct_write) {
    return ::fdatasync(file.descriptor) == 0 ? 0 : -errno;
  }
  const std::string_view bytes = file.past.bytes();
  const iovec vector{const_cast<char*>(bytes.data()), bytes.size()};
  const ssize_t written = ::pwritev2(file.past.descriptor(), &vector, 1,
                                     static_cast<off_t>(file.past.offset()), RWF_DSYNC);
  if (written >= 0) {
    return static_cast<int>(written);
  }
  return -errno;
}

class UringEngine final : public IoEngine, public std::enable_shared_from_this<UringEngine> {
 public:
  UringEngine(Loop& loop, int completions, bool in_loop)
      : loop_(loop), in_loop_(in_loop), completions_(loop.context(), completions) {}
  ~UringEngine() override {
    if (ring_ready_) {
      close();
      ::io_uring_queue_exit(&ring_);
    }
  }

  [[nodiscard]] Status prepare();

  void schedule(const std::shared_ptr<FileState>& file) override {
    if (closed_ || file->syncing || std::exchange(file->scheduled, true)) {
      return;
    }
    scheduled_.push_back(file);
    defer_run();
  }
  void close() override;

 private:
  using Files = std::vector<std::shared_ptr<FileState>>;

  void defer_run();
  void run();
  // Starts the file's next batch of writes. `alone` is true if no other file waits for the disk;
  // only then may the sync block the loop.
  void start(const std::shared_ptr<FileState>& file, bool alone);
  void sync_in_loop(const std::shared_ptr<FileState>& file);
  void sync_by_ring(const std::shared_ptr<FileState>& file);
  void note_direct_write(const std::shared_ptr<FileState>& file);
  void submit();
  // Moves what the kernel has completed from in_flight_ to finished_.
  void collect();
  void complete(FileState& file, int result);
  // Runs the callbacks of all finished batches, and schedules writes that were queued meanwhile.
  void answer();
  void listen();
  void wait_for_writes();

  Loop& loop_;
  const bool in_loop_;
  InlineSyncPolicy pace_;
  asio::posix::stream_descriptor completions_;
  uint64_t completion_count_ = 0;
  io_uring ring_{};
  bool ring_ready_ = false;
  bool closed_ = false;
  bool deferred_ = false;
  bool unsubmitted_ = false;
  Files scheduled_;
  Files in_flight_;
  Files finished_;
  std::weak_ptr<FileState> last_direct_;
};

Status UringEngine::prepare() {
  const int rc = ::io_uring_queue_init(kRingEntries, &ring_, 0);
  if (rc < 0) {
    return failure_of("io_uring", -rc);
  }
  ring_ready_ = true;
  const int registered = ::io_uring_register_eventfd(&ring_, completions_.native_handle());
  if (registered < 0) {
    return failure_of("io_uring eventfd", -registered);
  }
  listen();
  return {};
}

void UringEngine::listen() {
  // The handler holds the engine weakly: it must not keep the ring of a closed disk alive.
  completions_.async_read_some(
      asio::buffer(&completion_count_, sizeof(completion_count_)),
      [this, weak = weak_from_this()](boost::system::error_code error, size_t) {
        const std::shared_ptr<UringEngine> self = weak.lock();
        if (error || self == nullptr || closed_) {
          return;
        }
        collect();
        answer();
        if (!closed_) {
          listen();
        }
      });
}

void UringEngine::defer_run() {
  if (std::exchange(deferred_, true)) {
    return;
  }
  loop_.defer(Loop::Phase::kSubmit, [weak = weak_from_this()] {
    if (const std::shared_ptr<UringEngine> self = weak.lock(); self != nullptr) {
      self->run();
    }
  });
}

void UringEngine::run() {
  deferred_ = false;
  Files files;
  files.swap(scheduled_);
  for (const std::shared_ptr<FileState>& file : files) {
    file->scheduled = false;
    start(file, files.size() == 1 && in_flight_.empty());
  }
  submit();
  answer();
}

void UringEngine::start(const std::shared_ptr<FileState>& file, bool alone) {
  if (closed_ || !file->open || file->queued.empty()) {
    return;
  }
  const size_t bytes = count(*file);
  if (file->lay_batch()) {
    note_direct_write(file);
  } else if (!file->write_batch()) {
    finished_.push_back(file);
    return;
  }
  ++counters_.syncs;
  file->sync_began = loop_.clock().now();
  file->small = InlineSyncPolicy::small(bytes);
  // A short sync is cheaper as a blocking call than through the ring (see InlineSyncPolicy). But do
  // not block while network messages wait to be sent, because the sync would delay them.
  if (in_loop_ && alone && pace_.may_block(bytes) && !loop_.awaits(Loop::Phase::kSend)) {
    sync_in_loop(file);
  } else {
    sync_by_ring(file);
  }
}

// Records that `file` has started a direct write. If the previous direct write went to another
// file, the log has moved to a new segment, so the previous file's aligned buffer is freed.
void UringEngine::note_direct_write(const std::shared_ptr<FileState>& file) {
  ++counters_.past_cache;
  const std::shared_ptr<FileState> before = last_direct_.lock();
  if (before != file) {
    if (before != nullptr && !before->is_direct_write) {
      before->past.release();
    }
    last_direct_ = file;
  }
}

void UringEngine::sync_in_loop(const std::shared_ptr<FileState>& file) {
  ++counters_.syncs_in_loop;
  int result = 0;
  loop_.run_unlocked([&] { result = sync_here(*file); });
  complete(*file, result);
  finished_.push_back(file);
}

void UringEngine::sync_by_ring(const std::shared_ptr<FileState>& file) {
  io_uring_sqe* entry = ::io_uring_get_sqe(&ring_);
  if (entry == nullptr) {
    submit();
    entry = ::io_uring_get_sqe(&ring_);
  }
  if (entry == nullptr) {
    // The ring is full, and the kernel accepts no submissions right now. This is so rare that a
    // blocking sync is acceptable.
    sync_in_loop(file);
    return;
  }
  if (file->is_direct_write) {
    const std::string_view bytes = file->past.bytes();
    ::io_uring_prep_write(entry, file->past.descriptor(), bytes.data(),
                          static_cast<unsigned>(bytes.size()), file->past.offset());
    entry->rw_flags = RWF_DSYNC;
  } else {
    ::io_uring_prep_fsync(entry, file->descriptor, IORING_FSYNC_DATASYNC);
  }
  ::io_uring_sqe_set_data(entry, file.get());
  file->syncing = true;
  in_flight_.push_back(file);
  unsubmitted_ = true;
}

void UringEngine::submit() {
  if (!unsubmitted_) {
    return;
  }
  if (::io_uring_submit(&ring_) >= 0) {
    unsubmitted_ = ::io_uring_sq_ready(&ring_) > 0;
  }
  if (unsubmitted_) {
    defer_run();  // the kernel is short of memory for now; the entries wait in the ring
  }
}

void UringEngine::collect() {
  io_uring_cqe* entry = nullptr;
  while (::io_uring_peek_cqe(&ring_, &entry) == 0) {
    const auto* target = static_cast<FileState*>(::io_uring_cqe_get_data(entry));
    const int result = entry->res;
    ::io_uring_cqe_seen(&ring_, entry);
    size_t place = 0;
    while (place < in_flight_.size() && in_flight_[place].get() != target) {
      ++place;
    }
    ASSERT(place < in_flight_.size(), "io_uring completed a request that is not in flight");
    complete(*in_flight_[place], result);
    finished_.push_back(std::move(in_flight_[place]));
    in_flight_[place] = std::move(in_flight_.back());
    in_flight_.pop_back();
  }
}

void UringEngine::complete(FileState& file, int result) {
  if (result == -EINTR || result == -EAGAIN) {
    result = sync_here(file);
  }
  const Duration took = loop_.clock().now() - file.sync_began;
  counters_.syncs_took.record(took);
  if (file.small) {
    pace_.took(took);
  }
  if (file.is_direct_write) {
    file.finish_sync(file.finish_direct_write(result));
  } else {
    if (result >= 0) {
      file.finish_sync(Status());
    } else {
      file.finish_sync(failure_of("sync " + file.path, -result));
    }
  }
}

void UringEngine::answer() {
  // A callback may destroy the Disk, which owns this engine. This reference keeps the engine alive
  // until the function returns.
  const std::shared_ptr<UringEngine> self = shared_from_this();
  Files files;
  files.swap(finished_);
  for (const std::shared_ptr<FileState>& file : files) {
    if (closed_) {
      return;
    }
    counters_.failures += file->run_callbacks();
    if (!file->queued.empty()) {
      schedule(file);
    }
  }
}

// Waits for the direct writes in flight. The kernel reads from our buffer until such a write
// completes. If the memory were freed earlier, garbage could be written into a disk block that also
// holds older, durable data.
void UringEngine::wait_for_writes() {
  const auto is_direct_write = [](const std::shared_ptr<FileState>& file) {
    return file->is_direct_write;
  };
  const size_t unsubmitted = ::io_uring_sq_ready(&ring_);
  while (in_flight_.size() > unsubmitted &&
         std::any_of(in_flight_.begin(), in_flight_.end(), is_direct_write)) {
    io_uring_cqe* entry = nullptr;
    const int rc = ::io_uring_wait_cqe(&ring_, &entry);
    ASSERT(rc == 0 || rc == -EINTR, "io_uring_wait_cqe() failed");
    collect();
  }
}

void UringEngine::close() {
  if (std::exchange(closed_, true)) {
    return;
  }
  scheduled_.clear();
  wait_for_writes();
  in_flight_.clear();
  finished_.clear();
  boost::system::error_code ignored;
  completions_.close(ignored);
}

}  // namespace

Result<std::shared_ptr<IoEngine>> make_uring_engine(Loop& loop, bool in_loop) {
  const int completions = ::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
  if (completions < 0) {
    return failure_of("eventfd", errno);
  }
  const auto engine = std::make_shared<UringEngine>(loop, completions, in_loop);
  RETURN_IF_ERROR(engine->prepare());
  return std::shared_ptr<IoEngine>(engine);
}

}  // namespace quorate::os
