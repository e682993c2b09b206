// SPDX-License-Identifier: Apache-2.0
#include "clients/embedded/host.h"

#include <atomic>
#include <mutex>
#include <optional>
#include <utility>

#include "clients/cpp/changes.h"
#include "clients/embedded/unlocking_reactor.h"
#include "os/loop.h"

namespace quorate {

namespace {

Change::Kind kind_of(kv::Change::Kind kind) {
  if (kind == kv::Change::Kind::kPut) {
    return Change::Kind::kPut;
  }
  if (kind == kv::Change::Kind::kDelete) {
    return Change::Kind::kDelete;
  }
  if (kind == kv::Change::Kind::kFlush) {
    return Change::Kind::kFlush;
  }
  return Change::Kind::kExpire;
}

// A watch on the local node. The application shares ownership, so the watch may outlive the node.
class LocalWatch final : public Watch::State {
 public:
  LocalWatch(std::string_view after, os::Loop& loop) : State(after), loop_(loop) {}
  void cancel() override { is_cancelled_ = true; }
  [[nodiscard]] bool is_cancelled() const { return is_cancelled_; }

  // Changes wait in a bounded queue until the application reads them. `wake` is posted to the
  // node's event loop when that queue has room again. Clear it before the loop is destroyed.
  void set_wake(UniqueFunction<void()> wake) {
    const std::lock_guard lock(wake_mutex_);
    wake_ = std::move(wake);
  }
  void on_space_available() override {
    const std::lock_guard lock(wake_mutex_);
    if (wake_) {
      loop_.post(std::exchange(wake_, nullptr));
    }
  }

 private:
  os::Loop& loop_;
  std::atomic<bool> is_cancelled_ = false;
  std::mutex wake_mutex_;
  UniqueFunction<void()> wake_;
};

class LocalWatchSink final : public kv::Watches::Sink {
 public:
  LocalWatchSink(std::shared_ptr<LocalWatch> watch, LocalWatches::Done done)
      : watch_(std::move(watch)), done_(std::move(done)) {}
  // Notifies the application that the node has stopped. A watch that has already ended keeps its
  // earlier status.
  ~LocalWatchSink() override {
    watch_->set_wake(nullptr);
    if (!watch_->is_cancelled()) {
      watch_->end_with(Status(Code::kUnavailable, "the node has stopped"));
    }
  }

  [[nodiscard]] bool is_disconnected() const override { return watch_->is_cancelled(); }
  // Returns true if the watch's queue can accept more changes. The queue triggers the callback from
  // notify_when_writable() only while its "full" flag is set, and can_accept_more() may clear that
  // flag. So this function triggers the callback itself, to avoid a lost wake-up.
  [[nodiscard]] bool is_writable() const override {
    const bool has_room = watch_->can_accept_more();
    if (has_room) {
      watch_->on_space_available();
    }
    return has_room;
  }
  [[nodiscard]] bool notify_when_writable(UniqueFunction<void()> wake) override {
    watch_->set_wake(std::move(wake));
    (void)is_writable();  // the reader may have caught up before `wake` was set
    return true;
  }

  void on_start() override {
    watch_->advance_cursor(cursor());
    std::exchange(done_, nullptr)(std::make_unique<Watch>(watch_));
  }
  void on_change(GroupId, const kv::Change& kv_change) override {
    Change change;
    change.kind = kind_of(kv_change.kind);
    change.key = kv_change.key;
    change.value = kv_change.value;
    change.value_omitted = kv_change.value_omitted;
    change.type = redis::name_of(kv_change.type);
    change.count = kv_change.count;
    change.version = kv_change.version;
    change.revision = kv_change.revision.value();
    change.cursor = cursor();
    if (kv_change.had_previous) {
      change.previous = kv_change.previous;
    }
    watch_->deliver(std::move(change));
  }
  void on_page(size_t) override { watch_->advance_cursor(cursor()); }
  void on_end(const Status& status) override {
    if (done_) {
      std::exchange(done_, nullptr)(status);
    }
    watch_->end_with(status);
  }

 private:
  const std::shared_ptr<LocalWatch> watch_;
  LocalWatches::Done done_;  // null once the watch has started
};

}  // namespace

void LocalWatches::start(kv::KeyspaceId keyspace, const std::string& prefix,
                         const std::string& after, Done done) {
  const auto cursor = after.empty() ? std::nullopt : std::optional<std::string_view>(after);
  Result<kv::Watches::WatchSpec> spec =
      watches_.validate_request(nullptr, keyspace, prefix, cursor);
  if (!spec.ok()) {
    return done(spec.status());
  }
  const auto watch = std::make_shared<LocalWatch>(after, loop_);
  watches_.start(std::move(*spec), std::make_shared<LocalWatchSink>(watch, std::move(done)));
}

Host::Host(server::Config config, LogSink log_sink)
    : config_(std::move(config)),
      log_(clock_, config_.log_level, log_sink ? std::move(log_sink) : [](std::string_view) {}) {}

Result<std::shared_ptr<Host>> Host::start(server::Config config, LogSink log_sink,
                                          bool serves_http) {
  std::shared_ptr<Host> host(new Host(std::move(config), std::move(log_sink)));
  std::promise<Status> promise;
  std::future<Status> open_status = promise.get_future();
  host->thread_ =
      std::thread([raw = host.get(), serves_http, promise = std::move(promise)]() mutable {
        raw->run(serves_http, std::move(promise));
      });
  RETURN_IF_ERROR(open_status.get());
  return host;
}

// All objects of the node are created, used and destroyed on this thread.
void Host::run(bool serves_http, std::promise<Status> open_status) {
  os::block_sigpipe_in_this_thread();
  wire::mark_event_loop_thread();
  server::NodeRuntime::Options options;
  options.http = serves_http;
  options.install_reactor = install_unlocking_reactor;
  options.cache_mutex = &cache_mutex_;
  Result<std::unique_ptr<server::NodeRuntime>> runtime =
      server::NodeRuntime::open(config_, log_, options);
  if (!runtime.ok()) {
    open_status.set_value(runtime.status());
    return;
  }
  LocalWatches watches((*runtime)->kv(), (*runtime)->loop());
  watches_ = &watches;
  runtime_ = runtime->get();
  open_status.set_value(Status::success());
  runtime_->run();
}

Host::~Host() {
  ASSERT(thread_.get_id() != std::this_thread::get_id(),
         "a Database must not be destroyed in one of its callbacks");
  if (runtime_ != nullptr) {
    post([runtime = runtime_] { runtime->stop(); });
  }
  thread_.join();
}

}  // namespace quorate
