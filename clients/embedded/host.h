// SPDX-License-Identifier: Apache-2.0
// Host: a node on a thread of its own, shared by all Databases that use it.
//
// Every function here posts to that thread. The objects that an action receives belong to that
// thread.
#pragma once

#include <functional>
#include <future>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <utility>

#include "coherence/exclusion.h"
#include "kv/watches.h"
#include "listener/wait_timer.h"
#include "os/clock.h"
#include "os/loop.h"
#include "quorate/database.h"
#include "quorate/watch.h"
#include "server/assembly.h"
#include "server/log.h"

namespace quorate {

// LocalWatches: what the program that has this node in it watches, and the timer that drives it.
// All on the node's thread.

class LocalWatches {
 public:
  using Done = UniqueFunction<void(Result<std::unique_ptr<Watch>>)>;

  // The loop must have stopped before this is destroyed. The watches then end as unavailable.
  LocalWatches(kv::Api& api, os::Loop& loop)
      : loop_(loop),
        watches_(api),
        timer_(watches_.loop(), loop.clock(), loop, listener::WaitTimer::Pace::kYielding) {}

  // Nothing to begin after: from now on.
  void start(kv::KeyspaceId keyspace, const std::string& prefix, const std::string& after,
             Done done);

 private:
  os::Loop& loop_;
  kv::Watches watches_;
  listener::WaitTimer timer_;
};

class Host {
 public:
  using Sink = std::function<void(std::string_view line)>;

  // Blocks while the data directory is recovered.
  [[nodiscard]] static Result<std::shared_ptr<Host>> start(server::Config config, Sink sink,
                                                           bool http);
  ~Host();
  Host(const Host&) = delete;
  Host& operator=(const Host&) = delete;

  template <class Action>
  void post(Action action) {
    assembly_->loop().post(std::move(action));
  }

  // Ports and loop may be used on any thread, everything else on the node's thread only.
  [[nodiscard]] server::Assembly& assembly() { return *assembly_; }
  [[nodiscard]] LocalWatches& watches() { return *watches_; }

 private:
  Host(server::Config config, Sink sink);
  void run(bool http, std::promise<Status> opened);

  // Protects the node's cached lines; no call holds it for longer than a look-up.
  class LineLock final : public coherence::Exclusion {
   public:
    void begin() override { mutex_.lock(); }
    void end() override { mutex_.unlock(); }

   private:
    std::mutex mutex_;
  };

  const server::Config config_;
  const os::Clock clock_;
  const server::Log log_;
  LineLock line_lock_;
  server::Assembly* assembly_ = nullptr;  // of the thread, as the next; good until it is joined
  LocalWatches* watches_ = nullptr;
  std::thread thread_;
};

struct Database::State {
  std::shared_ptr<Host> host;
  std::string keyspace = {};  // whose keys are meant; empty: the default one

  // Runs `action(api, keyspace, done)` on the node's thread. If there is no keyspace, `done` gets
  // the reason.
  template <class T, class Action>
  void run(Done<T> done, Action action) const {
    host->post([host = host.get(), name = keyspace, done = std::move(done),
                action = std::move(action)]() mutable {
      kv::Api& api = host->assembly().kv();
      if (name.empty()) {
        action(api, kv::KeyspaceId(), std::move(done));
        return;
      }
      host->assembly().keyspaces().resolve(
          name, [&api, done = std::move(done), action = std::move(action)](
                    const Status& status, const kv::KeyspaceId& found) mutable {
            status.ok() ? action(api, found, std::move(done)) : done(status);
          });
    });
  }
  // The same for a caller that blocks.
  template <class T, class Action>
  [[nodiscard]] Result<T> ask(Action action) const {
    std::promise<Result<T>> promise;
    run<T>([&promise](Result<T> result) { promise.set_value(std::move(result)); },
           std::move(action));
    return promise.get_future().get();
  }
};

// Converts an answer of the store by `make(answer, origin)` and passes it on.
template <class T, class Make>
auto told(Database::Done<T> done, Make make) {
  return [done = std::move(done), make](const auto& answer, const state::Origin& origin) mutable {
    done(answer.ok() ? Result<T>(make(*answer, origin)) : Result<T>(answer.status()));
  };
}

}  // namespace quorate
