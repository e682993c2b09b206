// SPDX-License-Identifier: Apache-2.0
// Host: runs an embedded node on its own thread. All Databases of that node share it.
//
// Other threads reach the node through post() and try_run_inline(). The node's objects must be used
// only inside the functions that are passed to these.
#pragma once

#include <functional>
#include <future>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <utility>

#include "clients/cpp/event_loop_thread.h"
#include "clients/cpp/options.h"
#include "coherence/lines.h"
#include "kv/client/watches.h"
#include "listener/poll_timer.h"
#include "os/clock.h"
#include "os/loop.h"
#include "quorate/database.h"
#include "quorate/watch.h"
#include "server/logger.h"
#include "server/node_runtime.h"

namespace quorate {

// LocalWatches: the watches of the embedding application, and the timer that drives them. It must
// be used only on the node's thread.
class LocalWatches {
 public:
  using Done = Database::Done<std::unique_ptr<Watch>>;

  // `loop` must have stopped before this object is destroyed. On destruction, the remaining watches
  // end with the error kUnavailable.
  LocalWatches(kv::Api& api, os::Loop& loop)
      : loop_(loop),
        watches_(api),
        timer_(watches_.loop(), loop.clock(), loop, listener::PollTimer::PollMode::kYielding) {}

  // Starts a watch after the cursor `after`, or from now on if that is empty.
  void start(kv::KeyspaceId keyspace, const std::string& prefix, const std::string& after,
             Done done);

 private:
  os::Loop& loop_;
  kv::Watches watches_;
  listener::PollTimer timer_;
};

class Host {
 public:
  using LogSink = std::function<void(std::string_view line)>;

  // Blocks while the data directory is recovered.
  [[nodiscard]] static Result<std::shared_ptr<Host>> start(server::Config config, LogSink log_sink,
                                                           bool serves_http);
  ~Host();
  Host(const Host&) = delete;
  Host& operator=(const Host&) = delete;

  template <class Action>
  void post(Action action) {
    runtime_->loop().post(std::move(action));
  }
  // Runs a read on the calling thread, or does nothing if the node's thread is busy.
  template <class Action>
  void try_run_inline(Action action) {
    runtime_->loop().try_run_inline(std::move(action));
  }

  // Returns the node's components. Any thread may access the port numbers and the event loop.
  // Everything else must be used only through post() or try_run_inline().
  [[nodiscard]] server::NodeRuntime& runtime() { return *runtime_; }
  [[nodiscard]] LocalWatches& watches() { return *watches_; }

 private:
  Host(server::Config config, LogSink log_sink);
  void run(bool serves_http, std::promise<Status> open_status);

  // Protects the node's cache, which application threads read directly on a cache hit. They hold
  // the lock only for one lookup, so a hit does not wait even while the node's thread is busy.
  class HostCacheMutex final : public coherence::CacheMutex {
   public:
    void lock() override { mutex_.lock(); }
    void unlock() override { mutex_.unlock(); }

   private:
    std::mutex mutex_;
  };

  const server::Config config_;
  const os::Clock clock_;
  const server::Logger log_;
  HostCacheMutex cache_mutex_;
  server::NodeRuntime* runtime_ = nullptr;  // runtime_ and watches_ are owned by run(), on thread_
  LocalWatches* watches_ = nullptr;
  std::thread thread_;
};

// Calls `start(done)`, and returns the result that `done` receives. If the node stops and discards
// `done`, the result is kUnknownOutcome.
template <class T, class Start>
Pending<T> start_pending(Start start) {
  using Slot = std::shared_ptr<typename Pending<T>::Slot>;
  struct Callback {
    explicit Callback(Slot result_slot) : slot(std::move(result_slot)) {}
    Callback(Callback&&) noexcept = default;
    ~Callback() {
      if (slot != nullptr) {
        slot->fill(Status(Code::kUnknownOutcome, "the node has stopped"));
      }
    }
    void operator()(Result<T> result) { std::exchange(slot, nullptr)->fill(std::move(result)); }
    Slot slot;
  };
  const auto slot = std::make_shared<typename Pending<T>::Slot>();
  start(Database::Done<T>(Callback(slot)));
  return Pending<T>(slot);
}

// Like start_pending(), but waits for the result. Every blocking call must wait in this way, so
// that it fails in a callback before it has any effect.
template <class T, class Start>
Result<T> start_and_wait(Start start) {
  RETURN_IF_ERROR(wire::check_may_block());
  return start_pending<T>(std::move(start)).wait();
}

struct Database::State {
  std::shared_ptr<Host> host;
  std::string keyspace = {};  // empty for the default keyspace

  // Runs `action(api, keyspace, done)` on the node's thread. If `validity`, the result of checking
  // the call's options, is an error, or if the keyspace cannot be resolved, `done` gets the error
  // instead.
  template <class T, class Action>
  void run(const Status& validity, Done<T> done, Action action) const {
    if (!validity.ok()) {
      return host->post([validity, done = std::move(done)]() mutable { done(validity); });
    }
    host->post([host = host.get(), name = keyspace, done = std::move(done),
                action = std::move(action)]() mutable {
      kv::Api& api = host->runtime().kv();
      if (name.empty()) {
        action(api, kv::KeyspaceId(), std::move(done));
        return;
      }
      host->runtime().keyspaces().resolve(
          name, [&api, done = std::move(done), action = std::move(action)](
                    const Status& status, const kv::KeyspaceId& found) mutable {
            if (status.ok()) {
              action(api, found, std::move(done));
            } else {
              done(status);
            }
          });
    });
  }
  // The blocking form of run().
  template <class T, class Action>
  [[nodiscard]] Result<T> run_blocking(const Status& validity, Action action) const {
    return start_and_wait<T>(
        [&](Done<T> done) { run<T>(validity, std::move(done), std::move(action)); });
  }
};

// Returns a callback for the key-value store. The callback converts the store's result with
// `convert(answer, origin)`, and passes the converted value to `done`.
template <class T, class Convert>
auto adapt_callback(Database::Done<T> done, Convert convert) {
  return [done = std::move(done), convert](const auto& answer,
                                           const state::AnswerOrigin& origin) mutable {
    if (answer.ok()) {
      done(Result<T>(convert(*answer, origin)));
    } else {
      done(Result<T>(answer.status()));
    }
  };
}

}  // namespace quorate
