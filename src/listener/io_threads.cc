// SPDX-License-Identifier: Apache-2.0
#include "listener/io_threads.h"

#include <pthread.h>
#include <boost/asio/error.hpp>
#include <boost/asio/post.hpp>

#include <algorithm>
#include <ctime>
#include <deque>
#include <string>
#include <thread>
#include <utility>

#include "base/assert.h"
#include "env/thread.h"
#include "listener/poller.h"
#include "listener/socket_stream.h"

namespace quorate::listener {

namespace asio = boost::asio;

// The event loop handles this many completions, and then lets other handlers run. It makes no
// system calls for them, so the number is larger than Poller::kClientsPerHandler.
constexpr size_t kCompletionsPerHandler = 32;

// Carries tasks in order from the thread of `source` to the thread of `target`. The asio::post() in
// flush() is the only point at which the two threads synchronize. The number of tasks is bounded,
// because a stream has at most one read and one write in progress.
class Mailbox {
 public:
  using Task = UniqueFunction<void()>;

  Mailbox(asio::io_context& source, asio::io_context& target, size_t max_batch_size)
      : source_(source), target_(target), max_batch_size_(max_batch_size) {}

  // The batch is sent after the handlers that are ready now, which may add to it.
  void send(Task task) {
    if (outgoing_.empty()) {
      outgoing_.reserve(max_batch_size_);
      asio::post(source_, [this] { flush(); });
    }
    outgoing_.push_back(std::move(task));
  }
  void flush() {
    if (!outgoing_.empty()) {
      asio::post(target_, [this, batch = std::exchange(outgoing_, {})]() mutable {
        receive(std::move(batch));
      });
    }
  }

 private:
  void receive(std::vector<Task> batch) {
    if (incoming_.empty()) {
      asio::post(target_, [this] { run_batch(); });
    }
    incoming_.push_back(std::move(batch));
  }
  // Only one such handler is queued at a time, so that no backlog delays timers and Raft messages.
  void run_batch() {
    for (size_t left = max_batch_size_; left > 0 && !incoming_.empty(); --left) {
      std::exchange(incoming_.front()[next_task_], nullptr)();
      if (++next_task_ == incoming_.front().size()) {
        incoming_.pop_front();
        next_task_ = 0;
      }
    }
    if (!incoming_.empty()) {
      asio::post(target_, [this] { run_batch(); });
    }
  }

  asio::io_context& source_;
  asio::io_context& target_;
  const size_t max_batch_size_;
  // The two threads write to separate cache lines.
  alignas(64) std::vector<Task> outgoing_;              // belongs to the source's thread
  alignas(64) std::deque<std::vector<Task>> incoming_;  // belongs to the target's thread
  size_t next_task_ = 0;                                // in the first incoming batch
};

namespace {

// Returns a callback for an I/O thread, which sends `done` and its arguments back to the loop.
auto relay_through(Mailbox& mailbox, Stream::Done done) {
  return [&mailbox, boxed_done = std::make_unique<Stream::Done>(std::move(done))](
             const IoError& error, size_t size) mutable {
    mailbox.send([callback = std::move(boxed_done), error, size] { (*callback)(error, size); });
  };
}

}  // namespace

struct IoThreads::Worker {
  explicit Worker(asio::io_context& node_loop) : loop(node_loop) {}

  void start(const std::string& name) {
    // The poller never runs out of work.
    thread = env::start_thread_without_signals([this] { context.run(); });
    (void)pthread_setname_np(thread.native_handle(), name.c_str());
  }

  asio::io_context& loop;
  asio::io_context context{1};
  std::shared_ptr<Poller> poller;  // belongs to the I/O thread
  size_t streams = 0;              // belongs to the loop's thread
  // A client has up to two operations in a batch.
  Mailbox operations{loop, context, 2 * kCompletionsPerHandler};
  Mailbox completions{context, loop, kCompletionsPerHandler};
  Mailbox upload_completions{context, loop, 1};
  std::thread thread;
};

// While worker_ is set, only the tasks that are sent to the worker may dereference stream_. They
// can use a raw pointer, because the task that destroys the stream is sent last.
class IoThreads::ProxyStream final : public Stream {
 public:
  ProxyStream(IoThreads& threads, std::unique_ptr<SocketStream> stream)
      : threads_(threads),
        peer_(stream->peer()),
        is_encrypted_(stream->is_encrypted()),
        descriptor_(stream->descriptor()),
        stream_(std::move(stream)) {}
  ~ProxyStream() override { close(); }

  void set_ticket(const std::shared_ptr<login::Ticket>& ticket) override {
    ASSERT(worker_ == nullptr);
    stream_->set_ticket(ticket);
  }
  void handshake(UniqueFunction<void(const IoError&)> done) override {
    ASSERT(worker_ == nullptr);
    stream_->handshake(std::move(done));
  }
  void on_authenticated() override;
  void read_some(asio::mutable_buffer buffer, Done done) override;
  void write(std::vector<asio::const_buffer> pieces, Done done) override;
  [[nodiscard]] size_t try_write(asio::const_buffer bytes) override {
    return worker_ == nullptr ? stream_->try_write(bytes) : 0;
  }
  void shutdown_write() override;
  void close() override;
  [[nodiscard]] bool is_peer_closed() override {
    return is_closed() || is_closed_by_peer(descriptor_);
  }
  [[nodiscard]] size_t unacknowledged_bytes() override { return socket_unacked_bytes(descriptor_); }
  [[nodiscard]] bool is_encrypted() const override { return is_encrypted_; }
  [[nodiscard]] std::string peer() const override { return peer_; }

 private:
  [[nodiscard]] bool is_closed() const { return descriptor_ < 0; }
  void abort_operation(Done done) {
    asio::post(worker_->loop,
               [done = std::move(done)]() mutable { done(asio::error::operation_aborted, 0); });
  }

  IoThreads& threads_;
  const std::string peer_;
  const bool is_encrypted_;
  int descriptor_;
  std::unique_ptr<SocketStream> stream_;
  Worker* worker_ = nullptr;
};

void IoThreads::ProxyStream::on_authenticated() {
  if (worker_ != nullptr || is_closed()) {
    return;
  }
  worker_ = std::ranges::min_element(threads_.workers_, {}, &Worker::streams)->get();
  ++worker_->streams;
  stream_->detach(
      [this](Done done) -> Done { return relay_through(worker_->completions, std::move(done)); });
  worker_->operations.send(
      [stream = stream_.get(), worker = worker_] { stream->attach(worker->poller); });
}

void IoThreads::ProxyStream::read_some(asio::mutable_buffer buffer, Done done) {
  if (worker_ == nullptr) {
    return stream_->read_some(buffer, std::move(done));
  }
  if (is_closed()) {
    return abort_operation(std::move(done));
  }
  const bool is_upload = SocketStream::is_upload(buffer);
  Mailbox& mailbox = is_upload ? worker_->upload_completions : worker_->completions;
  worker_->operations.send(
      [stream = stream_.get(), buffer, relay = relay_through(mailbox, std::move(done))]() mutable {
        stream->read_some(buffer, std::move(relay));
      });
}

void IoThreads::ProxyStream::write(std::vector<asio::const_buffer> pieces, Done done) {
  if (worker_ == nullptr) {
    return stream_->write(std::move(pieces), std::move(done));
  }
  if (is_closed()) {
    return abort_operation(std::move(done));
  }
  worker_->operations.send(
      [stream = stream_.get(), pieces = std::move(pieces),
       relay = relay_through(worker_->completions, std::move(done))]() mutable {
        stream->write(std::move(pieces), std::move(relay));
      });
}

void IoThreads::ProxyStream::shutdown_write() {
  if (worker_ == nullptr) {
    stream_->shutdown_write();
  } else if (!is_closed()) {
    worker_->operations.send([stream = stream_.get()] { stream->shutdown_write(); });
  }
}

void IoThreads::ProxyStream::close() {
  if (is_closed()) {
    return;
  }
  descriptor_ = -1;
  if (worker_ == nullptr) {
    return stream_->close();
  }
  --worker_->streams;
  worker_->operations.send([stream = std::move(stream_)]() mutable { stream.reset(); });
}

IoThreads::IoThreads() = default;

Result<std::unique_ptr<IoThreads>> IoThreads::start(asio::io_context& loop, size_t count) {
  std::unique_ptr<IoThreads> threads(new IoThreads());
  for (size_t number = 0; number < count; ++number) {
    auto worker = std::make_unique<Worker>(loop);
    Result<std::shared_ptr<Poller>> poller = Poller::open(worker->context);
    RETURN_IF_ERROR(poller);
    worker->poller = std::move(*poller);
    worker->start("quorate-io-" + std::to_string(number));
    threads->workers_.push_back(std::move(worker));
  }
  return threads;
}

// The callbacks that a stopped thread still holds are destroyed with workers_, on this thread.
IoThreads::~IoThreads() {
  for (const std::unique_ptr<Worker>& worker : workers_) {
    ASSERT(worker->streams == 0, "streams must be closed before their thread is stopped");
    worker->operations.send([&context = worker->context] { context.stop(); });
    worker->operations.flush();
    worker->thread.join();
  }
}

std::unique_ptr<Stream> IoThreads::wrap(std::unique_ptr<SocketStream> stream) {
  if (workers_.empty()) {
    return stream;
  }
  return std::make_unique<ProxyStream>(*this, std::move(stream));
}

void IoThreads::flush() {
  for (const std::unique_ptr<Worker>& worker : workers_) {
    worker->operations.flush();
  }
}

std::vector<Duration> IoThreads::cpu_times() const {
  std::vector<Duration> times;
  for (const std::unique_ptr<Worker>& worker : workers_) {
    timespec time{};
    if (clockid_t id; pthread_getcpuclockid(worker->thread.native_handle(), &id) == 0) {
      (void)::clock_gettime(id, &time);
    }
    times.push_back(Duration::seconds(time.tv_sec) + Duration::nanos(time.tv_nsec));
  }
  return times;
}

}  // namespace quorate::listener
