// SPDX-License-Identifier: Apache-2.0
// For tests of commands: real machines of two groups without consensus, behind a real server with
// connections that have no socket.
#pragma once

#include <array>
#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "http/testing.h"
#include "kv/api/http.h"
#include "kv/founded_test.h"
#include "kv/state.h"
#include "listener/testing.h"
#include "meta/state.h"
#include "resp/frontend.h"
#include "resp/protocol/testing.h"
#include "server/all_frontends.h"
#include "server/all_services.h"
#include "service/cache/caches.h"
#include "service/lock/api.h"
#include "service/lock/state.h"
#include "service/queue/state.h"
#include "service/stream/api/describe.h"
#include "service/task/state.h"
#include "state/listeners_test.h"

namespace quorate::resp {

// Applies what is proposed at once, or when the test says so.
class TwoGroups final : public state::NotifyingProposer, public Topology {
 public:
  explicit TwoGroups(const TestClock& clock)
      : clock_(clock), machines_(registry(), kv::kTestGroups) {
    kv::found(machines_, clock.wall());
  }

  void propose(const state::Command& command, state::Done done) override {
    ++proposals;
    held_.push_back({command, std::string(command.body), {}, std::move(done)});
    run();
  }
  void query(const state::Query& query, state::Done done) override {
    ++queries;
    held_.push_back({{}, std::string(query.body), query, std::move(done)});
    run();
  }
  state::LocalRead read_here(GroupId group, state::ServiceId service,
                             state::ReadMode mode) override {
    const bool is_copy_enough =
        mode.consistency == state::Consistency::kEventual ||
        (mode.consistency == state::Consistency::kBounded && mode.bound >= kStaleness);
    if (!led && !is_copy_enough) {
      return {};
    }
    return {machines_.of(group).service(service),
            clock_.wall(),
            {group, machines_.index(), led ? Duration() : kStaleness, NodeId(1)}};
  }
  [[nodiscard]] uint32_t groups() const override { return kv::kTestGroups; }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return kv::test_group_of_slot(slot);
  }

  [[nodiscard]] ClusterView view() override {
    ClusterView view;
    view.self = NodeId(1);
    view.cluster_id = 0xabc;
    view.epoch = 7;
    view.nodes = {{NodeId(1), "10.0.0.1", 7001, 9001, true},
                  {NodeId(2), "10.0.0.2", 7002, 9002, true},
                  {NodeId(3), "10.0.0.3", 7003, 9003, false}};
    view.slots = {{0, 8191, NodeId(1), {NodeId(2), NodeId(3)}, group_of_slot(0)},
                  {8192,
                   16383,
                   leaderless ? NodeId() : NodeId(2),
                   {NodeId(1), NodeId(3)},
                   group_of_slot(8192)}};
    return view;
  }
  [[nodiscard]] bool leads(GroupId) override { return led; }

  // Does `count` of what waits, from the front or the back.
  void release(size_t count, bool from_back = false) {
    for (; count > 0 && !held_.empty(); --count) {
      Held held = std::move(from_back ? held_.back() : held_.front());
      from_back ? held_.pop_back() : held_.pop_front();
      serve(held);
    }
  }
  [[nodiscard]] size_t held() const { return held_.size(); }

  static constexpr Duration kStaleness = Duration::millis(3);  // of this node where it follows

  Status weather;           // what every question gets instead of an answer
  bool led = true;          // by this node
  bool holds = false;       // what comes waits for release()
  bool leaderless = false;  // the second group
  size_t proposals = 0;
  size_t queries = 0;

 private:
  struct Held {
    state::Command command;
    std::string body;
    std::optional<state::Query> query;
    state::Done done;
  };

  void run() {
    if (!holds) {
      release(1, true);
    }
  }
  void serve(Held& held) {
    state::Machines::Said said{weather, {}};
    const GroupId group = held.query ? held.query->group : held.command.group;
    if (weather.ok() && held.query) {
      held.query->body = held.body;
      said = machines_.query(*held.query, clock_.wall());
    } else if (weather.ok()) {
      held.command.body = held.body;
      said = machines_.apply(held.command, clock_.wall());
    }
    held.done(said.status, said.answer, {group, machines_.index(), {}, NodeId(1)});
  }
  static state::Registry registry() {
    state::Registry registry;
    server::add_all(registry, nullptr);
    return registry;
  }

  const TestClock& clock_;
  state::Machines machines_;
  std::deque<Held> held_;
};

[[nodiscard]] inline std::string command_of(const std::vector<std::string>& words) {
  std::string bytes = "*" + std::to_string(words.size()) + "\r\n";
  for (const std::string& word : words) {
    bytes += "$" + std::to_string(word.size()) + "\r\n" + word + "\r\n";
  }
  return bytes;
}

// A frontend, and its peers.
struct Rig {
  TestPeer& peer(const std::string& name) {
    std::unique_ptr<TestPeer>& made = peers[name];
    if (made == nullptr) {
      made = std::make_unique<TestPeer>(loop, face.server());
    }
    return *made;
  }
  std::string ask(std::string_view line) { return peer("a").ask(std::string(line) + "\r\n"); }
  // The same services over HTTP.
  http::Router& router() {
    if (routes.routes().empty()) {
      http::bind_kv({kv, keyspaces, clock, timer}, routes);
      http::bind_keyspaces(keyspaces, kv, routes);
      server::bind_services({services, clock, timer}, routes);
    }
    return routes;
  }

  boost::asio::io_context loop;
  TestClock clock;
  TwoGroups groups{clock};
  listener::HandTimer timer;
  kv::Api kv{groups};
  kv::Keyspaces keyspaces{kv, groups};
  service::lock::Api locks{groups};
  verb::Api<service::queue::State> queues{groups};
  verb::Api<service::task::State> tasks{groups};
  service::cache::Caches caches{groups};
  const std::array<verb::AnyApi, 5> services = {verb::AnyApi(locks), verb::AnyApi(queues),
                                                verb::AnyApi(tasks), verb::AnyApi(caches),
                                                service::describe_stream().make_api(groups)};
  Metrics metrics;
  Frontend face{
      {loop, clock, timer, kv, keyspaces, services, groups, server::all_commands(), &metrics},
      {.server = {}, .version = "1.2.3", .process = 77, .process_stats = [] {
         return ProcessStats{uint64_t{3} << 19, Duration::millis(1'500), Duration::micros(20)};
       }}};
  http::Router routes;
  std::map<std::string, std::unique_ptr<TestPeer>> peers;
};

}  // namespace quorate::resp
