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

#include "clients/cpp/remote/link.h"
#include "clients/cpp/remote/router.h"
#include "quorate/client.h"

namespace quorate {

class Client::Core final : public wire::Link::Owner {
 public:
  Core(const ClientOptions& options, std::vector<wire::Address> seeds,
       const wire::Link::Settings& settings);
  ~Core() override;
  Core(const Core&) = delete;
  Core& operator=(const Core&) = delete;

  // May be called on any thread.
  void submit(wire::RequestRef request);
  // For streams: resume() when the reader has room again, drop() when it wants no more.
  void resume(const wire::RequestRef& request);
  void drop(const wire::RequestRef& request);
  // A unique id for a call.
  [[nodiscard]] std::string next_id();
  [[nodiscard]] Duration timeout() const { return options_.timeout; }
  [[nodiscard]] std::vector<wire::Address> nodes();
  // For calls about all keys with a prefix. A keyspace may have a single leader, which any slot
  // finds; in the default one, each node leads a part.
  [[nodiscard]] int slot_of_all(std::string_view prefix) const;

 private:
  using Again = wire::Request::Again;

  void on_reply(const wire::RequestRef& request, wire::Parsed reply) override;
  void on_lost(wire::Link& link, std::vector<wire::RequestRef> requests, const Status& why,
               bool refused) override;

  void take_new();
  void send(const wire::RequestRef& request);
  void retry(const wire::RequestRef& request, const Status& why);
  void end(const wire::RequestRef& request, wire::Parsed result);
  [[nodiscard]] size_t node_for(const wire::Request& request);
  [[nodiscard]] std::shared_ptr<wire::Link> link_to(size_t node, const wire::Link::Settings& how);
  // Sends the request over a connection of its own: for a stream, or a call that waits at the node.
  void send_alone(const wire::RequestRef& request);
  void end_alone(wire::Request& request);
  void flush();
  void sweep();
  void ask_for_slots();

  const ClientOptions options_;
  const wire::Link::Settings settings_;
  boost::asio::io_context loop_{1};
  boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work_;
  boost::asio::steady_timer timer_;
  wire::Router router_;                                 // its nodes change under mutex_
  std::vector<std::shared_ptr<wire::Link>> links_;      // by the numbers of router_
  std::vector<std::shared_ptr<wire::Link>> own_links_;  // of single requests
  std::list<wire::RequestRef> under_way_;
  std::vector<wire::RequestRef> resting_;  // until their next try
  wire::Time slots_asked_;
  bool asking_for_slots_ = false;

  std::mutex mutex_;
  std::vector<wire::RequestRef> new_;  // under mutex_
  std::string id_prefix_;
  std::atomic<uint64_t> last_id_ = 0;
  std::thread thread_;
};

}  // namespace quorate
