// SPDX-License-Identifier: Apache-2.0
// Core: the thread of a client, its connections, and the attempts of each call.
//
// Calls are queued under a lock, which is only held for a push. The thread takes all queued calls,
// passes each to the connection of its node, and lets each connection write once. A call whose
// attempt failed goes to another node, after pauses that double; a sweep ends the calls that have
// timed out.
#pragma once

#include <atomic>
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/steady_timer.hpp>
#include <list>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "clients/cpp/link.h"
#include "clients/cpp/router.h"
#include "quorate/client.h"

namespace quorate::wire {

class Core final : public Link::Owner {
 public:
  // `stays` is that of the Router. Fails only for invalid options.
  [[nodiscard]] static Result<std::unique_ptr<Core>> open(const ClientOptions& options, bool stays);
  Core(const ClientOptions& options, Router router, const Link::Settings& settings);
  ~Core() override;
  Core(const Core&) = delete;
  Core& operator=(const Core&) = delete;

  // May be called on any thread.
  void submit(RequestRef request);
  // Call resume() when the reader of a stream has room again, and drop() to give a call up.
  void resume(const RequestRef& request);
  void drop(const RequestRef& request);
  // A unique id for a call.
  [[nodiscard]] std::string next_id();
  [[nodiscard]] Duration timeout() const { return options_.timeout; }
  [[nodiscard]] std::vector<Address> nodes();
  // For calls about all keys with a prefix. A keyspace may have a single leader, which any slot
  // finds; in the default one, each node leads a part.
  [[nodiscard]] int slot_of_all(std::string_view prefix) const;

 private:
  using Again = Request::Again;

  void on_reply(const RequestRef& request, Parsed reply) override;
  void on_lost(Link& link, std::vector<RequestRef> requests, const Status& why,
               bool refused) override;

  void take_new();
  void send(const RequestRef& request);
  void retry(const RequestRef& request, const Status& why);
  void end(const RequestRef& request, Parsed result);
  [[nodiscard]] size_t node_for(const Request& request);
  [[nodiscard]] std::shared_ptr<Link> link_to(size_t node, const Link::Settings& how);
  void send_shared(const RequestRef& request);
  // Sends the request over a connection of its own: for a stream, or a call that waits at the node.
  void send_alone(const RequestRef& request);
  void end_alone(Request& request);
  void flush();
  void sweep();
  void probe(Request& wait);
  void ask_for_slots();

  const ClientOptions options_;
  const Link::Settings settings_;
  boost::asio::io_context loop_{1};
  boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work_;
  boost::asio::steady_timer timer_;
  Router router_;                                 // its nodes change under mutex_
  std::vector<std::shared_ptr<Link>> links_;      // by the numbers of router_
  std::vector<std::shared_ptr<Link>> own_links_;  // of single requests
  std::list<RequestRef> under_way_;
  std::vector<RequestRef> resting_;  // until their next try
  bool is_idle_ = true;              // no call was under way at the last sweep
  Time slots_due_;
  bool asking_for_slots_ = false;

  std::mutex mutex_;
  std::vector<RequestRef> new_;  // under mutex_
  std::string id_prefix_;
  std::atomic<uint64_t> last_id_ = 0;
  std::thread thread_;
};

}  // namespace quorate::wire
