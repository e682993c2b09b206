// SPDX-License-Identifier: Apache-2.0
#include "clients/embedded/host.h"

#include <atomic>
#include <mutex>
#include <optional>
#include <utility>
#include "clients/cpp/changes.h"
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
  return Change::Kind::kExpire;
}

// A watch on the local node. The application shares ownership, so the watch may outlive the node.
class LocalWatch final : public Watch::State {
 public:
  LocalWatch(std::string_view after, os::Loop& loop) : State(after), loop_(loop) {}
  void leave() override { has_left_ = true; }
  [[nodiscard]] bool has_left() const { return has_left_; }

  // Changes wait in a bounded queue until the application reads them. `wake` is posted to the
  // node's event loop when that queue has room again. Clear it before the loop is destroyed.
  void set_wake(UniqueFunction<void()> wake) {
    const std::lock_guard lock(wake_mutex_);
    wake_ = std::move(wake);
  }
  void on_room() override {
    const std::lock_guard lock(wake_mutex_);
    if (wake_) {
      loop_.post(std::exchange(wake_, nullptr));
    }
  }

 private:
  os::Loop& loop_;
  std::atomic<bool> has_left_ = false;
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
    if (!watch_->has_left()) {
      watch_->end_with(Status(Code::kUnavailable, "the node has stopped"));
    }
  }

  [[nodiscard]] bool has_left() const override { return watch_->has_left(); }
  // Returns true if the watch's queue can accept more changes. The queue triggers the callback from
  // notify_on_room() only while its "full" flag is set, and takes_more() may clear that flag. So
  // this function triggers the callback itself, to avoid a lost wake-up.
  [[nodiscard]] bool has_room() const override {
    const bool has_room = watch_->takes_more();
    if (has_room) {
      watch_->on_room();
    }
    return has_room;
  }
  [[nodiscard]] bool notify_on_room(UniqueFunction<void()> wake) override {
    watch_->set_wake(std::move(wake));
    (void)has_room();  // the reader may have caught up before `wake` was set
    return true;
  }

  void on_start() override {
    watch_->move_to(cursor());
    std::exchange(done_, nullptr)(std::make_unique<Watch>(watch_));
  }
  void on_change(GroupId, const kv::Change& each) override {
    Change change;
    change.kind = kind_of(each.kind);
    change.key = each.key;
    change.value = each.value;
    change.value_omitted = each.value_omitted;
    change.type = redis::name_of(each.type);
    change.count = each.count;
    change.version = each.version;
    change.revision = each.revision.value();
    change.cursor = cursor();
    if (each.had_previous) {
      change.previous = each.previous;
    }
    watch_->deliver(std::move(change));
  }
  void on_page(size_t) override { watch_->move_to(cursor()); }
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
  Result<kv::Watches::WatchSpec> spec = watches_.admit(nullptr, keyspace, prefix, cursor);
  if (!spec.ok()) {
    return done(spec.status());
  }
  const auto watch = std::make_shared<LocalWatch>(after, loop_);
  watches_.start(std::move(*spec), std::make_shared<LocalWatchSink>(watch, std::move(done)));
}

Host::Host(server::Config config, Sink sink)
    : config_(std::move(config)),
      log_(
          clock_, config_.log_level, sink ? std::move(sink) : [](std::string_view) {}) {}

Result<std::shared_ptr<Host>> Host::start(server::Config config, Sink sink, bool http) {
  std::shared_ptr<Host> host(new Host(std::move(config), std::move(sink)));
  std::promise<Status> promise;
  std::future<Status> opened = promise.get_future();
  host->thread_ = std::thread([raw = host.get(), http, promise = std::move(promise)]() mutable {
    raw->run(http, std::move(promise));
  });
  RETURN_IF_ERROR(opened.get());
  return host;
}

// All objects of the node are created, used and destroyed on this thread.
void Host::run(bool http, std::promise<Status> opened) {
  os::ignore_broken_pipes();
  server::NodeRuntime::Options options;
  options.http = http;
  options.shares_loop = true;
  options.shared_cache = &line_lock_;
  Result<std::unique_ptr<server::NodeRuntime>> made =
      server::NodeRuntime::open(config_, log_, options);
  if (!made.ok()) {
    opened.set_value(made.status());
    return;
  }
  LocalWatches watches((*made)->kv(), (*made)->loop());
  watches_ = &watches;
  assembly_ = made->get();
  opened.set_value(Status::success());
  assembly_->run();
}

Host::~Host() {
  if (assembly_ != nullptr) {
    post([assembly = assembly_] { assembly->stop(); });
  }
  thread_.join();
}

}  // namespace quorate
