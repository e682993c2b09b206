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
//
// A completion has no timestamp, and on a busy loop its event waits behind those of the sockets. So
// a timer also polls for completions, and a sync is timed only until it was last seen unfinished.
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
// The interval at which the engine polls for completions while a sync is in flight. It is also the
// most that a busy loop can add to the measured time of a sync.
constexpr Duration kPollInterval = Duration::millis(5);

// Makes the file's current batch of writes durable with a blocking system call, without io_uring.
// As in an io_uring completion, the result is a negative errno on failure.
int sync_blocking(const FileState& file) {
  if (!file.is_direct_write) {
    return ::fdatasync(file.descriptor) == 0 ? 0 : -errno;
  }
  const std::string_view bytes = file.direct_writer.bytes();
  const iovec vector{const_cast<char*>(bytes.data()), bytes.size()};
  const ssize_t written = ::pwritev2(file.direct_writer.descriptor(), &vector, 1,
                                     static_cast<off_t>(file.direct_writer.offset()), RWF_DSYNC);
  if (written >= 0) {
    return static_cast<int>(written);
  }
  return -errno;
}

class UringEngine final : public IoEngine, public std::enable_shared_from_this<UringEngine> {
 public:
  UringEngine(Loop& loop, int completion_fd, bool allow_inline_sync)
      : loop_(loop),
        allow_inline_sync_(allow_inline_sync),
        completion_eventfd_(loop.context(), completion_fd) {}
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
    defer_batch_start();
  }
  void close() override;

 private:
  using Files = std::vector<std::shared_ptr<FileState>>;

  void defer_batch_start();
  void start_scheduled_batches();
  // Starts the file's next batch of writes. `is_only_file` is true if no other file waits for the
  // disk; only then may the sync block the loop.
  void start_batch(const std::shared_ptr<FileState>& file, bool is_only_file);
  void sync_inline(const std::shared_ptr<FileState>& file);
  void submit_sync(const std::shared_ptr<FileState>& file);
  void note_direct_write(const std::shared_ptr<FileState>& file);
  void submit();
  // Moves what the kernel has completed from in_flight_ to finished_.
  void reap_completions();
  void complete_sync(FileState& file, int result);
  // Runs the callbacks of all finished batches, and schedules writes that were queued meanwhile.
  void run_callbacks();
  void await_completions();
  void arm_poll_timer();
  void poll_completions();
  void wait_for_writes();

  Loop& loop_;
  const bool allow_inline_sync_;
  InlineSyncPolicy inline_sync_policy_;
  asio::posix::stream_descriptor completion_eventfd_;
  uint64_t eventfd_read_buffer_ = 0;
  io_uring ring_{};
  bool ring_ready_ = false;
  bool closed_ = false;
  bool is_start_deferred_ = false;
  bool has_unsubmitted_ = false;
  env::TimerId poll_timer_ = env::TimerId::kNone;
  Files scheduled_;
  Files in_flight_;
  Files finished_;
  std::weak_ptr<FileState> last_direct_file_;
};

Status UringEngine::prepare() {
  const int rc = ::io_uring_queue_init(kRingEntries, &ring_, 0);
  if (rc < 0) {
    return errno_status("io_uring", -rc);
  }
  ring_ready_ = true;
  const int register_result =
      ::io_uring_register_eventfd(&ring_, completion_eventfd_.native_handle());
  if (register_result < 0) {
    return errno_status("io_uring eventfd", -register_result);
  }
  await_completions();
  return {};
}

void UringEngine::await_completions() {
  // The handler holds the engine weakly: it must not keep the ring of a closed disk alive.
  completion_eventfd_.async_read_some(
      asio::buffer(&eventfd_read_buffer_, sizeof(eventfd_read_buffer_)),
      [this, weak = weak_from_this()](boost::system::error_code error, size_t) {
        const std::shared_ptr<UringEngine> self = weak.lock();
        if (error || self == nullptr || closed_) {
          return;
        }
        reap_completions();
        run_callbacks();
        if (!closed_) {
          await_completions();
        }
      });
}

// The timer is not cancelled when a sync ends, so that fast syncs share one.
void UringEngine::arm_poll_timer() {
  if (poll_timer_ != env::TimerId::kNone || in_flight_.empty()) {
    return;
  }
  poll_timer_ = loop_.start(loop_.clock().now() + kPollInterval, [this] {
    poll_timer_ = env::TimerId::kNone;
    poll_completions();
  });
}

void UringEngine::poll_completions() {
  if (in_flight_.empty()) {
    return;
  }
  const Instant now = loop_.clock().now();
  if (eventfd_t count = 0; ::eventfd_read(completion_eventfd_.native_handle(), &count) == 0) {
    reap_completions();
  }
  for (const std::shared_ptr<FileState>& file : in_flight_) {
    file->sync_last_pending_at = now;
  }
  arm_poll_timer();
  run_callbacks();
}

void UringEngine::defer_batch_start() {
  if (std::exchange(is_start_deferred_, true)) {
    return;
  }
  loop_.defer(Loop::Phase::kSubmit, [weak = weak_from_this()] {
    if (const std::shared_ptr<UringEngine> self = weak.lock(); self != nullptr) {
      self->start_scheduled_batches();
    }
  });
}

void UringEngine::start_scheduled_batches() {
  is_start_deferred_ = false;
  Files files;
  files.swap(scheduled_);
  for (const std::shared_ptr<FileState>& file : files) {
    file->scheduled = false;
    start_batch(file, files.size() == 1 && in_flight_.empty());
  }
  submit();
  arm_poll_timer();
  run_callbacks();
}

void UringEngine::start_batch(const std::shared_ptr<FileState>& file, bool is_only_file) {
  if (closed_ || !file->open || file->queued.empty()) {
    return;
  }
  const size_t bytes = count_queued_writes(*file);
  if (file->prepare_direct_batch()) {
    note_direct_write(file);
  } else if (!file->write_batch()) {
    finished_.push_back(file);
    return;
  }
  ++counters_.syncs;
  file->sync_started_at = file->sync_last_pending_at = loop_.clock().now();
  file->is_small_batch = InlineSyncPolicy::is_small_batch(bytes);
  // A short sync is cheaper as a blocking call than through the ring (see InlineSyncPolicy). But do
  // not block while network messages wait to be sent, because the sync would delay them.
  if (allow_inline_sync_ && is_only_file && inline_sync_policy_.may_block(bytes) &&
      !loop_.has_deferred(Loop::Phase::kSend)) {
    sync_inline(file);
  } else {
    submit_sync(file);
  }
}

// Records that `file` has started a direct write. If the previous direct write went to another
// file, the log has moved to a new segment, so the previous file's aligned buffer is freed.
void UringEngine::note_direct_write(const std::shared_ptr<FileState>& file) {
  ++counters_.direct_writes;
  const std::shared_ptr<FileState> previous_file = last_direct_file_.lock();
  if (previous_file != file) {
    if (previous_file != nullptr && !previous_file->is_direct_write) {
      previous_file->direct_writer.release();
    }
    last_direct_file_ = file;
  }
}

void UringEngine::sync_inline(const std::shared_ptr<FileState>& file) {
  ++counters_.syncs_in_loop;
  int result = 0;
  loop_.run_unlocked([&] { result = sync_blocking(*file); });
  file->sync_last_pending_at = loop_.clock().now();
  complete_sync(*file, result);
  finished_.push_back(file);
}

void UringEngine::submit_sync(const std::shared_ptr<FileState>& file) {
  io_uring_sqe* entry = ::io_uring_get_sqe(&ring_);
  if (entry == nullptr) {
    submit();
    entry = ::io_uring_get_sqe(&ring_);
  }
  if (entry == nullptr) {
    // The ring is full, and the kernel accepts no submissions right now. This is so rare that a
    // blocking sync is acceptable.
    sync_inline(file);
    return;
  }
  if (file->is_direct_write) {
    const std::string_view bytes = file->direct_writer.bytes();
    ::io_uring_prep_write(entry, file->direct_writer.descriptor(), bytes.data(),
                          static_cast<unsigned>(bytes.size()), file->direct_writer.offset());
    entry->rw_flags = RWF_DSYNC;
  } else {
    ::io_uring_prep_fsync(entry, file->descriptor, IORING_FSYNC_DATASYNC);
  }
  ::io_uring_sqe_set_data(entry, file.get());
  file->syncing = true;
  in_flight_.push_back(file);
  has_unsubmitted_ = true;
}

void UringEngine::submit() {
  if (!has_unsubmitted_) {
    return;
  }
  if (::io_uring_submit(&ring_) >= 0) {
    has_unsubmitted_ = ::io_uring_sq_ready(&ring_) > 0;
  }
  if (has_unsubmitted_) {
    defer_batch_start();  // the kernel is short of memory for now; the entries wait in the ring
  }
}

void UringEngine::reap_completions() {
  io_uring_cqe* entry = nullptr;
  while (::io_uring_peek_cqe(&ring_, &entry) == 0) {
    const auto* target = static_cast<FileState*>(::io_uring_cqe_get_data(entry));
    const int result = entry->res;
    ::io_uring_cqe_seen(&ring_, entry);
    size_t index = 0;
    while (index < in_flight_.size() && in_flight_[index].get() != target) {
      ++index;
    }
    ASSERT(index < in_flight_.size(), "io_uring completed a request that is not in flight");
    complete_sync(*in_flight_[index], result);
    finished_.push_back(std::move(in_flight_[index]));
    in_flight_[index] = std::move(in_flight_.back());
    in_flight_.pop_back();
  }
}

void UringEngine::complete_sync(FileState& file, int result) {
  if (result == -EINTR || result == -EAGAIN) {
    result = sync_blocking(file);
  }
  const Instant end_time = std::min(loop_.clock().now(), file.sync_last_pending_at + kPollInterval);
  file.sync_duration = end_time - file.sync_started_at;
  counters_.sync_latency.record(file.sync_duration);
  if (file.is_small_batch) {
    inline_sync_policy_.record_sync_time(file.sync_duration);
  }
  if (file.is_direct_write) {
    file.finish_sync(file.finish_direct_write(result));
  } else {
    if (result >= 0) {
      file.finish_sync(Status());
    } else {
      file.finish_sync(errno_status("sync " + file.path, -result));
    }
  }
}

void UringEngine::run_callbacks() {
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
  while (in_flight_.size() > unsubmitted && std::ranges::any_of(in_flight_, is_direct_write)) {
    io_uring_cqe* entry = nullptr;
    const int rc = ::io_uring_wait_cqe(&ring_, &entry);
    ASSERT(rc == 0 || rc == -EINTR, "io_uring_wait_cqe() failed");
    reap_completions();
  }
}

void UringEngine::close() {
  if (std::exchange(closed_, true)) {
    return;
  }
  loop_.cancel(poll_timer_);
  scheduled_.clear();
  wait_for_writes();
  in_flight_.clear();
  finished_.clear();
  boost::system::error_code ignored;
  completion_eventfd_.close(ignored);
}

}  // namespace

Result<std::shared_ptr<IoEngine>> make_uring_engine(Loop& loop, bool allow_inline_sync) {
  const int completion_fd = ::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
  if (completion_fd < 0) {
    return errno_status("eventfd", errno);
  }
  const auto engine = std::make_shared<UringEngine>(loop, completion_fd, allow_inline_sync);
  RETURN_IF_ERROR(engine->prepare());
  return std::shared_ptr<IoEngine>(engine);
}

}  // namespace quorate::os
