// SPDX-License-Identifier: Apache-2.0
// Poller: reports which client connections are ready, with one system call for all of them.
//
// Asio tries to read a socket again after every read, because it does not know that the socket is
// empty. With one command per read, that wastes a system call and an asynchronous operation for
// each command. So client connections are in a separate epoll set, which is nested in the epoll
// set of the event loop. The set is edge-triggered, and a read that does not fill its buffer has
// emptied the socket. A command and its response then cost one read and one write.
//
// A client may have sent hundreds of commands at once. So the poller serves only a few clients per
// callback of the event loop. Between these callbacks, the loop can handle timers and messages from
// other nodes.
//
// All calls must be made on one thread. A watched object must remove itself before it closes its
// descriptor.
#pragma once

#include <sys/epoll.h>

#include <array>
#include <boost/asio/io_context.hpp>
#include <cstdint>
#include <deque>
#include <memory>
#include <vector>

#include "base/status.h"
#include "listener/stream.h"

namespace quorate::listener {

class Poller : public std::enable_shared_from_this<Poller> {
 public:
  class Pollable {
   public:
    // `events` has the epoll flags, or is zero if the call results from schedule_ready(). The
    // object may destroy itself during the call.
    virtual void on_ready(uint32_t events) = 0;
    // This call results from schedule_slow_call(), and may destroy the object too.
    virtual void on_slow_call() = 0;

   protected:
    ~Pollable() = default;
  };
  using Token = uint64_t;

  [[nodiscard]] static Result<std::shared_ptr<Poller>> open(boost::asio::io_context& loop);
  ~Poller();
  Poller(const Poller&) = delete;
  Poller& operator=(const Poller&) = delete;

  // Watches for reading, writing and the peer's close, edge-triggered. Returns kNone on failure.
  [[nodiscard]] Token add(int descriptor, Pollable& pollable);
  void remove(Token token, int descriptor);
  // Schedules a call of on_ready() with no events, unless the object is removed before then.
  void schedule_ready(Token token);
  // Like schedule_ready(), for a call that may take milliseconds. Only one of them runs per
  // callback of the event loop, so that hundreds of uploads do not delay the small requests of
  // other clients.
  void schedule_slow_call(Token token);
  // Schedules the completion callback of a read or write. It never runs inside this call.
  void post_completion(Stream::Done done, const IoError& error, size_t size);

  static constexpr Token kNone = UINT64_MAX;
  // One handler of the event loop serves this many clients, and then lets other handlers run. Each
  // message of a write's replication may have to wait for two such handlers.
  static constexpr size_t kClientsPerHandler = 8;

 private:
  // The maximum number of events per epoll_wait(). The next call returns the remaining ones.
  static constexpr size_t kEventsMax = 128;
  struct Reactor;
  struct Completion {
    Stream::Done done;
    IoError error;
    size_t size;
  };
  // The callbacks that post_completion() and schedule_ready() have scheduled. One handler on the
  // event loop runs them. That handler owns the batch, so the batch is freed even if the loop is
  // destroyed first.
  struct DeferredCallbacks {
    std::vector<Completion> completions;
    std::vector<Token> ready_tokens;
    size_t next_completion = 0;
    size_t next_ready_token = 0;
  };
  // A slot for one watched object. Slots are reused, so `generation` is a generation number, which
  // each Token includes. A late event for an earlier object has an old generation, and is ignored.
  struct PollSlot {
    Pollable* pollable = nullptr;
    uint32_t generation = 0;
  };

  Poller(boost::asio::io_context& loop, int descriptor);
  void await_events();
  void poll_events();
  void dispatch_events();
  [[nodiscard]] DeferredCallbacks& current_batch();
  void post(std::unique_ptr<DeferredCallbacks> batch);
  void run(std::unique_ptr<DeferredCallbacks> batch);
  void post_slow_call();
  [[nodiscard]] Pollable* find(Token token) const;

  boost::asio::io_context& loop_;
  std::unique_ptr<Reactor> reactor_;
  std::vector<PollSlot> slots_;
  std::vector<uint32_t> free_slots_;
  std::array<epoll_event, kEventsMax> events_;
  size_t events_count_ = 0;
  size_t next_event_ = 0;
  DeferredCallbacks* batch_ = nullptr;  // posted, but not yet run
  // From schedule_slow_call(); a handler is posted unless this is empty.
  std::deque<Token> slow_calls_;
};

}  // namespace quorate::listener
