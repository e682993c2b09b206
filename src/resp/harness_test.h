// SPDX-License-Identifier: Apache-2.0
// Test support: a real Frontend with socketless connections, backed by the real state machines of
// two groups without consensus.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "kv/founded_test.h"
#include "kv/machine/state.h"
#include "meta/state.h"
#include "redis/lua/lua.h"
#include "resp/client/client.h"
#include "resp/commands/families.h"
#include "resp/frontend.h"
#include "resp/protocol/testing.h"
#include "state/listeners_test.h"

namespace quorate::resp {

// Serves each request at once, or when the test releases it.
class TwoGroups final : public state::NotifyingProposer, public Topology {
 public:
  TwoGroups(const TestClock& clock, const state::Registry& registry)
      : clock_(clock), machines_(registry, kv::kTestGroups) {
    kv::found(machines_, clock.wall());
  }

  void propose(const state::Command& command, state::Done done) override {
    ++proposals;
    if (full_entries > 0) {
      --full_entries;
      std::string refusal;
      state::encode_status(Status(Reason::kOverloaded), refusal);
      return done(Status(), refusal, {});
    }
    held_.push_back({command, std::string(command.body), {}, std::move(done)});
    run();
  }
  void query(const state::Query& query, state::Done done) override {
    ++queries;
    held_.push_back({{}, std::string(query.body), query, std::move(done)});
    run();
  }
  state::LocalReadView read_local(GroupId group, state::ServiceId service,
                                  state::ReadMode mode) override {
    const bool is_copy_enough =
        mode.consistency == state::Consistency::kEventual ||
        (mode.consistency == state::Consistency::kBounded && mode.staleness_bound >= kStaleness);
    if (!has_replica || (!led && !is_copy_enough)) {
      return {};
    }
    return {machines_.of(group).service(service),
            clock_.wall(),
            {group, machines_.index(), led ? Duration() : kStaleness, NodeId(1)}};
  }
  [[nodiscard]] bool is_short_of_memory(state::ServiceId) const override { return short_of_memory; }
  [[nodiscard]] uint8_t active_level() const override { return level; }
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
  [[nodiscard]] bool is_leader_of(GroupId) override { return led; }

  // Serves `count` of the held requests, starting with the oldest or the newest.
  void release(size_t count, bool from_back = false) {
    for (; count > 0 && !held_.empty(); --count) {
      HeldRequest held = std::move(from_back ? held_.back() : held_.front());
      held_.erase(from_back ? held_.end() - 1 : held_.begin());
      serve(held);
    }
  }
  [[nodiscard]] size_t held() const { return held_.size(); }

  static constexpr Duration kStaleness = Duration::millis(3);  // reported when !led

  Status failure;   // if not ok, the result of every request
  bool led = true;  // this node leads the groups
  bool has_replica = true;
  bool holds = false;       // requests wait for release()
  bool leaderless = false;  // view() shows no leader for the second group
  bool short_of_memory = false;
  uint8_t level = state::kFormatLevel;
  bool is_leader_disk_stalled = false;  // both followers have every entry
  size_t full_entries = 0;              // this many commands find the budget of their entry used up
  size_t proposals = 0;
  size_t queries = 0;

 private:
  struct HeldRequest {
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
  void serve(HeldRequest& held) {
    state::Machines::ApplyResult response{failure, {}};
    const GroupId group = held.query ? held.query->group : held.command.group;
    if (failure.ok() && held.query && held.body.starts_with(state::kReplicationQuery)) {
      state::encode_status(Status(), response.answer);
      Writer writer(response.answer);
      writer.varint(2);
      writer.boolean(!is_leader_disk_stalled);
    } else if (failure.ok() && held.query) {
      held.query->body = held.body;
      response = machines_.query(*held.query, clock_.wall());
    } else if (failure.ok()) {
      held.command.body = held.body;
      response = machines_.apply(held.command, clock_.wall());
    }
    held.done(response.status, response.answer, {group, machines_.index(), {}, NodeId(1)});
  }

  const TestClock& clock_;
  state::Machines machines_;
  std::deque<HeldRequest> held_;
};

class TestTimer final : public env::Timer {
 public:
  explicit TestTimer(const TestClock& clock) : clock_(clock) {}

  env::TimerId start(Instant when, Callback callback) override {
    const auto id = static_cast<env::TimerId>(++last_id_);
    timers_.emplace(id, std::pair(when, std::move(callback)));
    return id;
  }
  void cancel(env::TimerId id) override { timers_.erase(id); }
  void defer(Callback callback) override { start(clock_.now(), std::move(callback)); }
  void post(Callback callback) override { defer(std::move(callback)); }

  // Runs the timers that are due at `now`, in the order of their creation. Returns false if none
  // was due.
  bool fire(Instant now = Instant::never()) {
    std::vector<env::TimerId> due;
    for (const auto& [id, timer] : timers_) {
      if (timer.first <= now) {
        due.push_back(id);
      }
    }
    for (const env::TimerId id : due) {
      if (auto timer = timers_.extract(id)) {
        timer.mapped().second();
      }
    }
    return !due.empty();
  }

 private:
  const TestClock& clock_;
  uint64_t last_id_ = 0;
  std::map<env::TimerId, std::pair<Instant, Callback>> timers_;
};

// Accepts the token "root", and the user "ann" with the password "secret" and the prefix "ann:".
class TestGate final : public listener::Authenticator {
 public:
  void authenticate(const listener::Credentials& credentials, std::string_view,
                    AuthCallback done) override {
    if (waits_) {
      waiting_.emplace_back(credentials, std::move(done));
    } else {
      answer(credentials, done);
    }
  }
  void audit(std::string_view, std::string_view, std::string_view, std::string_view) override {}
  void wait(bool waits) { waits_ = waits; }
  void answer_all() {
    for (auto& [credentials, done] : std::exchange(waiting_, {})) {
      answer(credentials, done);
    }
  }

  bool knows_ann = true;

 private:
  void answer(const listener::Credentials& credentials, AuthCallback& done) const {
    if (credentials.user == "default" && credentials.secret == "root") {
      done(std::make_shared<const Caller>(
          "root", std::vector<Caller::Grant>{{Caller::kEveryService, true, 0, "", rights::kAll}}));
    } else if (knows_ann && credentials.user == "ann" && credentials.secret == "secret") {
      const auto kv = static_cast<uint8_t>(state::ServiceId::kKv);
      done(std::make_shared<const Caller>(
          "ann", std::vector<Caller::Grant>{
                     {kv, false, Caller::kDefaultScope, "ann:", rights::kRead | rights::kWrite}}));
    } else {
      done(Status(Code::kUnauthenticated, "wrong credentials"));
    }
  }

  bool waits_ = false;
  std::vector<std::pair<listener::Credentials, AuthCallback>> waiting_;
};

[[nodiscard]] inline std::string command_of(const std::vector<std::string>& words) {
  std::string bytes = "*" + std::to_string(words.size()) + "\r\n";
  for (const std::string& word : words) {
    bytes += "$" + std::to_string(word.size()) + "\r\n" + word + "\r\n";
  }
  return bytes;
}

// The services of a rig that has only the key-value machine.
struct KvOnlyServices {
  explicit KvOnlyServices(state::Proposer&) {}

  static state::Registry registry() {
    state::Registry registry;
    registry.add(state::ServiceId::kMeta,
                 [] { return state::make_machine_adapter<meta::State>(); });
    registry.add(state::ServiceId::kKv, [] {
      return state::make_machine_adapter<kv::State>(
          kv::State::Options{.make_interpreter = redis::make_lua});
    });
    return registry;
  }
  static CommandTable::Families families() {
    static const std::vector<std::span<const CommandSpec>> kFamilies = core_families();
    return kFamilies;
  }
  void poll(Instant) {}

  std::span<const verb::AnyApi> apis;
};

template <class Services>
struct HarnessOf {
  // Connects on first use.
  TestPeer& peer(const std::string& name) {
    std::unique_ptr<TestPeer>& made = peers[name];
    if (made == nullptr) {
      made = std::make_unique<TestPeer>(loop, frontend.server());
      connections[name] = frontend.server().all_connections().back();
    }
    return *made;
  }
  Client& client(const std::string& name) {
    peer(name);
    return client_of(*connections.at(name).lock());
  }
  // Sends an inline command, and returns the replies that arrive without any timer.
  std::string ask(std::string_view line, const std::string& name = "a") {
    return peer(name).round_trip(std::string(line) + "\r\n");
  }
  // Advances time, and runs the event loop until it is idle.
  void run(Duration time = {}) {
    clock.advance(time);
    do {
      groups.notify();
      loop.restart();
      loop.poll();
    } while (timer.fire(clock.now()));
  }
  Context& context() { return frontend.context(); }

  boost::asio::io_context loop;
  TestClock clock;
  TestGate gate;
  TestTimer timer{clock};
  TwoGroups groups{clock, Services::registry()};
  kv::Api kv{groups};
  kv::Keyspaces keyspaces{kv, groups};
  Services services{groups};
  Metrics metrics;
  Frontend frontend{
      {loop, clock, timer, kv, keyspaces, services.apis, groups, Services::families(), &metrics},
      {.server = {}, .version = "1.2.3", .process_id = 77, .process_stats = [] {
         return ProcessStats{uint64_t{3} << 19, Duration::millis(1'500), Duration::micros(20),
                             uint64_t{1} << 20};
       }}};
  std::map<std::string, std::unique_ptr<TestPeer>> peers;
  std::map<std::string, std::weak_ptr<Connection>> connections;
};

using Harness = HarnessOf<KvOnlyServices>;

}  // namespace quorate::resp
