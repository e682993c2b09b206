// SPDX-License-Identifier: Apache-2.0
// bench kv: the key-value store over RESP, compared with Redis and etcd on the same machine in the
// same run. All servers and the load share the machine's cores. See valkey.py for the throughput of
// three nodes compared with Valkey.
#include <pthread.h>
#include <sched.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <cstdio>
#include <memory>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "base/histogram.h"
#include "base/prng.h"
#include "base/time.h"
#include "bench/common/bare.h"
#include "bench/common/benches.h"
#include "bench/common/etcd.h"
#include "bench/common/link.h"
#include "bench/common/report.h"
#include "bench/common/resp_load.h"
#include "os/clock.h"

namespace quorate::bench {

// A session-store workload: one connection per session, which reads and refreshes its key.
struct SessionLoadOptions {
  uint32_t sessions = 10'000;
  uint32_t reads_percent = 70;  // the other requests rewrite the session
  uint32_t ttl_s = 1'800;
  Duration duration = Duration::seconds(5);    // how long each rate is kept up
  std::vector<uint32_t> rates = {3'000};       // requests per second, tried in order
  Duration p999_max = Duration::seconds(100);  // try no higher rate once p99.9 exceeds this
};

struct SessionResult {
  uint32_t per_second = 0;
  Histogram latency;       // latency in nanoseconds, from when the request was due
  Histogram read_latency;  // like `latency`, but only of reads
};

// An open-loop load: requests are due at fixed intervals. Returns one result for each rate tried.
[[nodiscard]] std::vector<SessionResult> run_sessions(uint16_t port,
                                                      const SessionLoadOptions& load);
[[nodiscard]] WorkloadEvidence verify_sessions(uint16_t port, const SessionLoadOptions& load);

namespace {

// A request without a response within this time has failed.
constexpr Duration kSessionTimeout = Duration::seconds(kTimeoutSeconds);
constexpr size_t kSessionValueBytes = 100;
// Limits concurrent initial writes, so that the server's listen backlog does not overflow.
constexpr size_t kInitialWritesInFlightMax = 64;

std::string session_key(uint64_t number) { return "session:" + std::to_string(number); }

class SessionStoreClients {
 public:
  SessionStoreClients(uint16_t port, const SessionLoadOptions& load)
      : load_(load), epoll_fd_(epoll_create1(EPOLL_CLOEXEC)), sessions_(load.sessions) {
    const std::string value(kSessionValueBytes, 's');
    for (size_t n = 0; n < sessions_.size(); ++n) {
      const std::string key = session_key(n);
      sessions_[n].descriptor = connect_to(port);
      sessions_[n].get_request = "*2\r\n" + encode_bulk("GET") + encode_bulk(key);
      sessions_[n].set_request = "*5\r\n" + encode_bulk("SET") + encode_bulk(key) +
                                 encode_bulk(value) + encode_bulk("EX") +
                                 encode_bulk(std::to_string(load.ttl_s));
      epoll_event event{};
      event.events = EPOLLIN;
      event.data.u64 = n;
      require(epoll_ctl(epoll_fd_, EPOLL_CTL_ADD, sessions_[n].descriptor, &event) == 0,
              "a session cannot connect");
    }
  }
  ~SessionStoreClients() {
    for (const Session& session : sessions_) {
      close(session.descriptor);
    }
    close(epoll_fd_);
  }
  SessionStoreClients(const SessionStoreClients&) = delete;
  SessionStoreClients& operator=(const SessionStoreClients&) = delete;

  std::vector<SessionResult> run() {
    std::vector<SessionResult> results;
    create_sessions();
    for (const uint32_t rate : load_.rates) {
      result_ = {};
      result_.per_second = rate;
      send_at_rate();
      results.push_back(result_);
      const auto p999 = static_cast<int64_t>(result_.latency.quantile(999'000));
      if (p999 > load_.p999_max.nanos()) {
        break;
      }
    }
    return results;
  }

 private:
  struct Session {
    int descriptor = -1;
    std::string get_request;
    std::string set_request;
    std::string response;  // a partial response
    Instant due;
    bool is_in_flight = false;
    bool is_write = false;
  };

  // Writes each session once. These writes are not measured.
  void create_sessions() {
    for (Session& session : sessions_) {
      wait_for_in_flight_at_most(kInitialWritesInFlightMax - 1);
      send_request(session, false, clock_.now());
    }
    wait_for_in_flight_at_most(0);
  }

  void wait_for_in_flight_at_most(size_t in_flight) {
    const Instant end = clock_.now() + kSessionTimeout;
    while (in_flight_ > in_flight) {
      require(clock_.now() < end, "a session timed out waiting for a response");
      poll_responses(clock_.now() + Duration::millis(10));
    }
  }

  void send_at_rate() {
    const Duration interval = Duration::nanos(1'000'000'000 / result_.per_second);
    const Instant begin = clock_.now();
    Instant due = begin;
    while (due < begin + load_.duration) {
      for (; due <= clock_.now() && due < begin + load_.duration; due = due + interval) {
        send_request(pick_idle_session(), prng_.below(100) < load_.reads_percent, due);
      }
      poll_responses(due);
    }
    wait_for_in_flight_at_most(0);
  }

  // Returns a random session that has no request in flight. If more than half are busy, this first
  // waits for responses, and the delay counts towards the latency of the next request.
  Session& pick_idle_session() {
    wait_for_in_flight_at_most(sessions_.size() / 2);
    while (true) {
      Session& session = sessions_[prng_.below(sessions_.size())];
      if (!session.is_in_flight) {
        return session;
      }
    }
  }

  void send_request(Session& session, bool is_read, Instant due) {
    const std::string& request = is_read ? session.get_request : session.set_request;
    session.due = due;
    session.is_write = !is_read;
    session.is_in_flight = true;
    ++in_flight_;
    require(send_all(session.descriptor, request), "a session has lost its connection");
  }

  void poll_responses(Instant until) {
    std::array<epoll_event, 256> events;
    const int64_t nanos = std::max<int64_t>((until - clock_.now()).nanos(), 0);
    const timespec timeout{nanos / 1'000'000'000, nanos % 1'000'000'000};
    const int count = epoll_pwait2(epoll_fd_, events.data(), events.size(), &timeout, nullptr);
    for (int at = 0; at < count; ++at) {
      read_response(sessions_[events[static_cast<size_t>(at)].data.u64]);
    }
  }

  void read_response(Session& session) {
    require(read_more(session.descriptor, session.response), "a session has lost its connection");
    if (resp_response_size(session.response) == 0) {
      return;
    }
    if (!session.response.starts_with(session.is_write ? "+OK" : "$100")) {
      fail("a session got an unexpected response: " + session.response);
    }
    session.is_in_flight = false;
    --in_flight_;
    const Duration latency = clock_.now() - session.due;
    result_.latency.record(latency);
    if (!session.is_write) {
      result_.read_latency.record(latency);
    }
    session.response.clear();
  }

  const SessionLoadOptions load_;
  const os::Clock clock_;
  const int epoll_fd_;
  std::vector<Session> sessions_;
  Prng prng_{7};
  size_t in_flight_ = 0;
  SessionResult result_;
};

}  // namespace

std::vector<SessionResult> run_sessions(uint16_t port, const SessionLoadOptions& load) {
  std::vector<SessionResult> results;
  // Run the clients on a separate thread. The clients use real-time scheduling, and servers started
  // later would inherit that setting from the main thread.
  std::thread client([&] {
    // Use a real-time priority, so that the clients do not compete with the servers for a core.
    // Real clients would run on other machines. Without the permission, the priority stays normal.
    sched_param priority{};
    priority.sched_priority = 1;
    (void)pthread_setschedparam(pthread_self(), SCHED_FIFO, &priority);
    results = SessionStoreClients(port, load).run();
  });
  client.join();
  return results;
}

WorkloadEvidence verify_sessions(uint16_t port, const SessionLoadOptions& load) {
  const auto get = [](uint64_t number) { return Words{"GET", session_key(number)}; };
  return {"sessions read back", RedisClient(port).call_pipelined(load.sessions, get, "$100"),
          load.sessions};
}

namespace {

constexpr uint32_t kBatchKeys = 500;

class KvBench {
 public:
  KvBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report), arguments_(arguments), directory_(std::move(directory)) {
    const auto wants_any = [&arguments](std::initializer_list<const char*> ids) {
      return std::ranges::any_of(ids, [&arguments](const char* id) { return arguments.wants(id); });
    };
    if (wants_any({"set50_1", "setp16_1", "put_many_x"})) {
      one_node_ = std::make_unique<QuorateStore>(arguments, directory_ + "/one", 1);
    }
    if (wants_any({"set1_p50_3", "etcd_put64_x", "sessions_"})) {
      // The low HTTP limit leaves the file descriptors to the 10,000 Redis connections.
      three_nodes_ = std::make_unique<QuorateStore>(arguments, directory_ + "/three", 3,
                                                    Words{"--http-connections-max", "1000"});
    }
  }

  void run() {
    redis_ = RedisStore::start(directory_ + "/redis");
    measure_one_node("set50_1", "SET, 50 connections, 1 node", 1);
    measure_one_node("setp16_1", "SET, 50 connections, pipeline 16, 1 node", 16);
    measure_put_many();
    one_node_.reset();
    measure_one_connection();
    redis_.reset();
    compare_with_etcd();
    measure_sessions();
    three_nodes_.reset();
  }

 private:
  void measure_one_node(const char* id, const char* description, uint32_t pipeline) {
    if (arguments_.wants(id)) {
      RespWorkload workload = set_workload();
      workload.pipeline = pipeline;
      add_ratio(report_, {id, description, 0, "", 1, BetterDirection::kHigher, ""},
                compare_with_redis(arguments_, *one_node_, redis_.get(), workload));
    }
  }

  void measure_one_connection() {
    constexpr const char* kDescription = "SET, one connection, 3 nodes, p50";
    if (!arguments_.wants("set1_p50_3")) {
      return;
    }
    if (redis_ == nullptr) {
      return report_.skip("set1_p50_3", kDescription, "redis-server is not in PATH");
    }
    RespWorkload workload = set_workload();
    workload.clients = 1;
    const std::vector<Measurement> results =
        compare_with_redis(arguments_, *three_nodes_, redis_.get(), workload);
    char note[120];
    std::snprintf(note, sizeof(note), "p50 %.3f ms (Redis %.3f), p99 %.3f ms (Redis %.3f)",
                  results[0].p50_ms, results[1].p50_ms, results[0].p99_ms, results[1].p99_ms);
    report_.add({"set1_p50_3", kDescription, results[0].p50_ms / results[1].p50_ms, "x", 2,
                 BetterDirection::kLower, note},
                results[0].evidence);
  }

  void measure_put_many() {
    if (!arguments_.wants("put_many_x")) {
      return;
    }
    RespWorkload single = set_workload();
    single.clients = 1;
    RespWorkload many = single;
    many.words = {"MSET"};
    for (uint32_t n = 0; n < kBatchKeys; ++n) {
      many.words.insert(many.words.end(), single.words.begin() + 1, single.words.end());
    }
    const Measurement single_result =
        compare_with_redis(arguments_, *one_node_, nullptr, single).front();
    const Measurement batch = compare_with_redis(arguments_, *one_node_, nullptr, many).front();
    char note[120];
    std::snprintf(note, sizeof(note), "MSET %.0f keys/s, SET %.0f keys/s",
                  batch.per_second * kBatchKeys, single_result.per_second);
    report_.add({"put_many_x", "keys/s of 500-key MSET relative to SET, one connection, 1 node",
                 batch.per_second * kBatchKeys / single_result.per_second, "x", 20,
                 BetterDirection::kHigher, note},
                batch.evidence);
  }

  // Compares write throughput with etcd. Clients connect to the leader of each system and use its
  // native protocol: gRPC for etcd, RESP for Quorate.
  void compare_with_etcd() {
    if (!arguments_.wants("etcd_put64_x")) {
      return;
    }
    RespWorkload workload = set_workload();
    workload.clients = 64;
    std::vector<ComparedServer> servers;
    servers.push_back(prepare_server(*three_nodes_, workload));
    std::unique_ptr<EtcdStore> etcd;
    if (!find_program("etcd").empty()) {
      etcd = std::make_unique<EtcdStore>(directory_ + "/etcd");
      servers.push_back(etcd_puts(*etcd, workload.clients));
    }
    add_ratio(
        report_,
        {"etcd_put64_x", "puts of 100 B from 64 clients, 3 nodes, against 3 etcd nodes (gRPC)", 0,
         "", 3, BetterDirection::kHigher, ""},
        measure_alternately(arguments_, std::move(servers)));
  }

  // Measures tail latency at fixed request rates, because latency under saturation says little. The
  // load runs at 3,000 requests per second and, in a full run, at higher rates until p99.9 exceeds
  // the target. 30 % of the requests are writes, so the disk's tail latency dominates at any rate.
  // For comparison, the note in the report also gives the tail latency of the hardware alone, from
  // measure_bare_replication().
  void measure_sessions() {
    constexpr double kTargetMs = 5;
    const bool wants_rates =
        arguments_.wants("sessions_per_s") && arguments_.by_mode(true, false, true);
    if (!arguments_.wants("sessions_p999_ms") && !wants_rates) {
      return;
    }
    SessionLoadOptions load;
    load.duration = Duration::millis(arguments_.by_mode(10'000, 4'000, 100));
    load.p999_max = Duration::micros(static_cast<int64_t>(kTargetMs * 1'000));
    if (arguments_.smoke_test) {
      load.sessions = 50;
      load.rates = {200};
    } else if (wants_rates) {
      load.rates = {3'000, 4'000, 5'000, 6'000, 8'000, 10'000, 12'000, 16'000};
    }
    const std::vector<SessionResult> results = run_sessions(three_nodes_->leader(), load);
    const WorkloadEvidence evidence = verify_sessions(three_nodes_->leader(), load);
    const SessionResult& base_result = results.front();
    const LatencyPercentiles bare_replication =
        measure_bare_replication(directory_, arguments_.by_mode(5'000, 1'500, 5));
    char note[320];
    std::snprintf(note, sizeof(note),
                  "%u/s evenly spaced, %u%% reads, TTL %u s; p50 %.2f ms, p99 %.2f ms; p99.9 of "
                  "reads %.2f ms; baseline quorum write: p99 %.2f ms, p99.9 %.2f ms",
                  base_result.per_second, load.reads_percent, load.ttl_s,
                  quantile_millis(base_result.latency, 500'000),
                  quantile_millis(base_result.latency, 990'000),
                  quantile_millis(base_result.read_latency, 999'000), bare_replication.p99_us / 1e3,
                  bare_replication.p999_us / 1e3);
    report_.add({"sessions_p999_ms", "10,000 sessions with a connection each, 3 nodes, p99.9",
                 quantile_millis(base_result.latency, 999'000), "ms", kTargetMs,
                 BetterDirection::kLower, note},
                evidence);
    if (!wants_rates) {
      return;
    }
    double highest_passing_rate = 0;
    std::string rates_note;
    for (const SessionResult& result : results) {
      if (quantile_millis(result.latency, 999'000) <= kTargetMs) {
        highest_passing_rate = result.per_second;
      }
      std::snprintf(note, sizeof(note), "%s%u/s %.2f ms", rates_note.empty() ? "" : ", ",
                    result.per_second, quantile_millis(result.latency, 999'000));
      rates_note += note;
    }
    report_.add({"sessions_per_s", "highest tested request rate with p99.9 of at most 5 ms",
                 highest_passing_rate, "/s", 3'000, BetterDirection::kHigher, rates_note},
                evidence);
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string directory_;
  std::unique_ptr<RedisStore> redis_;
  std::unique_ptr<QuorateStore> one_node_;
  std::unique_ptr<QuorateStore> three_nodes_;
};

}  // namespace

int run_kv(const Arguments& arguments) {
  return run_bench(
      arguments,
      "the load generator and all servers, each with its own log, share this machine;\n"
      "values have 100 B; Redis syncs each write, as Quorate does",
      [&arguments](Report& report, const std::string& directory) {
        report.add_property("redis", RedisStore::version());
        report.add_property("etcd", EtcdStore::version());
        report.print_header();
        // Start the servers first, so that they can elect and balance their leaders
        // during the measurements that do not need them.
        KvBench bench(report, arguments, directory);
        bench.run();
      });
}

}  // namespace quorate::bench
