// SPDX-License-Identifier: Apache-2.0
// bench embedded: the calls of an embedded node, in clusters of 1, 3, 5 and 7 nodes that share this
// process. It uses only the installed headers, so any program can get these figures.
//
// Each cluster size is measured with and without syncing the log. The report includes the latency
// of one sync, which is the lower bound for a synced write, and the rates of many concurrent
// callers. docs/reports/originals.md compares the results with published ones.
#include <algorithm>
#include <chrono>
#include <ctime>
#include <filesystem>
#include <functional>
#include <future>
#include <random>
#include <thread>

#include "base/format.h"
#include "bench/common/bare.h"
#include "bench/common/benches.h"
#include "quorate/database.h"

namespace quorate::bench {
namespace {

constexpr Duration kSessionTtl = Duration::seconds(1'800);
constexpr GetOptions kEventualGet = {.consistency = ReadConsistency::kEventual};
constexpr GetOptions kBoundedGet = {.consistency = ReadConsistency::kBounded,
                                    .bound = Duration::millis(100)};
constexpr size_t kRateKeys = 100'000;
// A new cluster balances its leaders within this time.
constexpr std::chrono::seconds kLeaderBalancingTime(5);

const std::string kEmbeddedValue(100, 'v');

std::string numbered_key(size_t number) { return "key:" + std::to_string(number); }

template <class T>
T unwrap_or_exit(Result<T> result) {
  if (!result.ok()) {
    fail("a call failed: " + result.status().to_string());
  }
  return std::move(*result);
}

bool has_stored_value(Result<Entry> entry) {
  return unwrap_or_exit(std::move(entry)).value == kEmbeddedValue;
}

// One stall of the machine determines the p99.9 of a short window, so a tail latency is the median
// of many windows.
double median_of_windows(const Arguments& arguments, const std::function<double()>& measure) {
  std::vector<double> windows(arguments.by_mode(15U, 15, 1));
  std::ranges::generate(windows, measure);
  return median(windows);
}

// Keeps asynchronous calls in flight for some time. Each completion starts the next call, so all
// calls are started on the node's thread.
class ConcurrentCallers {
 public:
  using Completion = std::function<void()>;
  using Call = std::function<void(const Completion& completed)>;

  ConcurrentCallers(size_t callers, Call call) : callers_(callers), call_(std::move(call)) {}

  // Returns the rate of items, per second and per second of processor time.
  std::vector<NamedValue> run(Database& node, Time::duration time, size_t items_per_call) {
    std::future<void> finished = finished_.get_future();
    const std::clock_t cpu_begin = std::clock();
    const Time::time_point begin = Time::now();
    end_ = begin + time;
    node.get_async("leader", {}, [this](const Result<Entry>&) {
      for (size_t caller = 0; caller < callers_; ++caller) {
        start_call();
      }
    });
    finished.wait();
    const auto items = static_cast<double>(completions_ * items_per_call);
    const double cpu_seconds = static_cast<double>(std::clock() - cpu_begin) / CLOCKS_PER_SEC;
    return {{"rate", items / seconds_between(begin, Time::now()), "/s"},
            {"per_cpu", items / cpu_seconds, "/cpu-s"}};
  }
  [[nodiscard]] size_t completions() const { return completions_; }

 private:
  void start_call() {
    call_([this] {
      ++completions_;
      if (Time::now() < end_) {
        start_call();
      } else if (--callers_ == 0) {
        std::exchange(finished_, {}).set_value();  // run()'s caller may now destroy this object
      }
    });
  }

  size_t callers_;
  const Call call_;
  size_t completions_ = 0;
  Time::time_point end_;
  std::promise<void> finished_;
};

// Starts one cluster, and measures it.
class EmbeddedBench {
 public:
  EmbeddedBench(Report& report, const Arguments& arguments, std::string id,
                const DatabaseOptions& options, uint32_t nodes)
      : report_(report),
        arguments_(arguments),
        id_(std::move(id)),
        key_count_(arguments.by_mode(5'000, 1'000, 10)),
        session_count_(arguments.by_mode(10'000, 10'000, 10)),
        load_time_(arguments.by_mode(5'000, 1'000, 10)),
        nodes_(unwrap_or_exit(Database::open_cluster(options, nodes))) {
    for (const auto& node : nodes_) {
      require(node->wait_ready(Duration::seconds(kTimeoutSeconds)).ok(), "a node is not ready");
    }
    if (!arguments.smoke_test) {
      std::this_thread::sleep_for(nodes == 1 ? std::chrono::seconds(1) : kLeaderBalancingTime);
    }
    unwrap_or_exit(nodes_[0]->put("leader", ""));
    find_leader();
  }

  void measure_latencies() {
    add_latency("put", [&](Key key) { return leader().put(key, kEmbeddedValue).ok(); });
    add_latency("get", [&](Key key) { return has_stored_value(leader().get(key)); });
    add_latency("touch", [&](Key key) { return unwrap_or_exit(leader().touch(key, kSessionTtl)); });
    add_latency("delete", [&](Key key) { return unwrap_or_exit(leader().delete_key(key)); });
  }

  void measure_applications() {
    const RateLimit limit = {.burst = 10, .tokens = 10, .period = Duration::seconds(60)};
    add_latency("follower_put", [&](Key key) { return follower().put(key, kEmbeddedValue).ok(); });
    add_latency("put_ttl", [&](Key key) {
      return leader().put(key, kEmbeddedValue, {.ttl = kSessionTtl}).ok();
    });
    add_latency("rate_limit",
                [&](Key key) { return unwrap_or_exit(leader().rate_limit(key, limit)).allowed; });
    store_keys(session_count_);
    add_session_rate();
    add_put_rate("batch1", 1, 1);
    add_put_rate("batch100", 1, 100);
  }

  void measure_tail() {
    store_keys(session_count_);
    uint64_t calls = 0;
    uint64_t completed = 0;
    const double p999_us = median_of_windows(arguments_, [&] {
      const Histogram latency = run_session_window(calls);
      completed += latency.count();
      return 1e3 * quantile_millis(latency, 999'000);
    });
    add_row("sessions", "10,000 sessions, 20,000 calls a second", {{"p999", p999_us, "us"}},
            {"sessions found or stored", completed, calls});
  }

  void measure_rates() {
    add_put_rate("single", arguments_.by_mode(4'096, 4'096, 4), 1);
    add_put_rate("bulk", arguments_.by_mode(16, 16, 2), 500);
  }

  void measure_reads() {
    store_keys(key_count_);
    add_reads("idle");
    const std::jthread writer = start_writer();
    add_reads("writing");
  }

  // A plain get at a follower, in a keyspace with local reads.
  void measure_local_reads() {
    unwrap_or_exit(leader().configure_keyspace("default", {.local_reads = true}));
    store_keys(key_count_);
    const BlockingCall get = [&](Key key) { return has_stored_value(follower().get(key)); };
    for (size_t number = 0; number < key_count_; ++number) {
      require(get(numbered_key(number)), "a follower has read a wrong value");
    }
    add_latency("follower_idle_get", get, load_time_ / 5);
    const std::jthread writer = start_writer();
    add_latency("follower_writing_get", get, load_time_ / 5);
  }

 private:
  using Key = const std::string&;
  using BlockingCall = std::function<bool(Key key)>;  // returns true for the expected result

  Database& leader() { return *nodes_[leader_]; }
  Database& follower() { return *nodes_[(leader_ + 1) % nodes_.size()]; }

  // Only a leader with a lease knows that its replica is not stale. The first read renews the
  // lease.
  void find_leader() {
    for (;; leader_ = (leader_ + 1) % nodes_.size()) {
      unwrap_or_exit(leader().get("leader"));
      const Result<Entry> local = leader().get("leader", kEventualGet);
      if (local.ok() && local->staleness == Duration()) {
        return;
      }
    }
  }

  // Returns when all replicas have the keys.
  void store_keys(size_t count) {
    Pairs pairs;
    for (size_t number = 0; number < count; ++number) {
      pairs.emplace_back(numbered_key(number), kEmbeddedValue);
      if (pairs.size() == 500 || number + 1 == count) {
        unwrap_or_exit(leader().put_many(std::exchange(pairs, {}), {.ttl = kSessionTtl}));
      }
    }
    for (const auto& node : nodes_) {
      unwrap_or_exit(node->get("leader", {.consistency = ReadConsistency::kFollower}));
    }
  }

  // The writer overwrites the keys that are being read, one after the other without a pause.
  std::jthread start_writer() {
    return std::jthread([this, &node = leader()](const std::stop_token& stop) {
      for (size_t number = 0; !stop.stop_requested(); ++number) {
        unwrap_or_exit(node.put(numbered_key(number % key_count_), kEmbeddedValue));
      }
    });
  }

  void add_reads(const std::string& load) {
    add_reads_at(leader(), "leader_" + load);
    if (nodes_.size() > 1) {
      add_reads_at(follower(), "follower_" + load);
    }
  }

  void add_reads_at(Database& node, const std::string& prefix) {
    const std::unique_ptr<Cache> cache = unwrap_or_exit(node.cache());
    const auto add = [&](const char* name, const BlockingCall& read) {
      add_latency(prefix + "_" + name, read, load_time_ / 5);
    };
    add("get", [&](Key key) { return has_stored_value(node.get(key)); });
    add("future", [&](Key key) { return has_stored_value(node.get_future(key).wait()); });
    add("eventual", [&](Key key) { return has_stored_value(node.get(key, kEventualGet)); });
    add("bounded", [&](Key key) { return has_stored_value(node.get(key, kBoundedGet)); });
    for (size_t number = 0; number < key_count_; ++number) {
      unwrap_or_exit(cache->get(numbered_key(number)));
    }
    add("cached", [&](Key key) { return unwrap_or_exit(cache->get(key)) == kEmbeddedValue; });
  }

  // Makes the call for each key, and goes on until `duration_min` has passed.
  void add_latency(const std::string& name, const BlockingCall& call,
                   Time::duration duration_min = {}) {
    Histogram latency;
    uint64_t successes = 0;
    const Time::time_point end = Time::now() + duration_min;
    while (latency.count() < key_count_ || Time::now() < end) {
      const std::string key = numbered_key(latency.count() % key_count_);
      const Time::time_point begin = Time::now();
      if (call(key)) {
        ++successes;
      }
      latency.record(nanos_between(begin, Time::now()));
    }
    const size_t leader_before = leader_;
    find_leader();
    require(leader_ == leader_before || arguments_.smoke_test, "the leader changed during " + name);
    add_row(name, "one caller",
            {{"p50", 1e3 * quantile_millis(latency, 500'000), "us"},
             {"mean", 1e3 * mean_millis(latency), "us"},
             {"p99", 1e3 * quantile_millis(latency, 990'000), "us"}},
            {"expected results", successes, latency.count()});
  }

  // A call that starts late counts from when it was due. Adds the started calls to `total`.
  Histogram run_session_window(uint64_t& total) {
    constexpr std::chrono::microseconds kInterval(50);
    const auto calls = static_cast<uint64_t>(2 * load_time_ / kInterval);
    std::minstd_rand prng(1);
    Histogram latency;  // used on the node's thread until `finished` is set
    std::promise<void> finished;
    const std::future<void> all_finished = finished.get_future();
    Time::time_point due = Time::now();
    for (size_t call = 0; call < calls; ++call, due += kInterval) {
      std::this_thread::sleep_until(due);
      use_session(call % session_count_, prng, [&, due] {
        latency.record(nanos_between(due, Time::now()));
        if (latency.count() == calls) {
          std::exchange(finished, {}).set_value();
        }
      });
    }
    all_finished.wait();
    total += calls;
    return latency;
  }

  // Reads or, in 30 % of the calls, writes a session. Fails the run if the session is missing.
  void use_session(size_t number, std::minstd_rand& prng,
                   const ConcurrentCallers::Completion& completed) {
    const auto done = [completed](auto result) {
      unwrap_or_exit(std::move(result));
      completed();
    };
    if (prng() % 100 < 30) {
      leader().put_async(numbered_key(number), kEmbeddedValue, {.ttl = kSessionTtl}, done);
    } else {
      leader().get_async(numbered_key(number), {}, done);
    }
  }

  void add_session_rate() {
    std::minstd_rand prng(1);
    size_t next = 0;
    ConcurrentCallers callers(128, [&](const ConcurrentCallers::Completion& completed) {
      use_session(next++ % session_count_, prng, completed);
    });
    const std::vector<NamedValue> rates = callers.run(leader(), 2 * load_time_, 1);
    add_row("sessions", "10,000 sessions, 128 callers, 30 % writes", rates,
            {"sessions found or stored", callers.completions(), next});
  }

  // The value names the load, so that a key of an earlier load cannot pass the check.
  void add_put_rate(const std::string& name, size_t caller_count, size_t batch) {
    const std::string value = name + std::string(16 - name.size(), '.');
    std::minstd_rand prng(1);
    ConcurrentCallers callers(caller_count, [&](const ConcurrentCallers::Completion& completed) {
      const auto done = [completed](auto result) {
        unwrap_or_exit(std::move(result));
        completed();
      };
      if (batch == 1) {
        return leader().put_async(numbered_key(prng() % kRateKeys), value, {}, done);
      }
      Pairs pairs(batch);
      std::ranges::generate(pairs,
                            [&] { return std::pair(numbered_key(prng() % kRateKeys), value); });
      leader().put_many_async(std::move(pairs), {}, done);
    });
    const std::vector<NamedValue> rates = callers.run(leader(), load_time_, batch);
    const size_t samples = std::min(key_count_, callers.completions() * batch);
    std::minstd_rand replay(1);
    uint64_t found = 0;
    for (size_t sample = 0; sample < samples; ++sample) {
      if (unwrap_or_exit(leader().get(numbered_key(replay() % kRateKeys))).value == value) {
        ++found;
      }
    }
    add_row(name, str_format("{} in flight, in batches of {}", caller_count, batch), rates,
            {"keys read back", found, samples});
  }

  void add_row(const std::string& name, const std::string& description,
               const std::vector<NamedValue>& values, const WorkloadEvidence& evidence) {
    report_.add_values(id_ + "_" + name, description, values, evidence);
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string id_;
  const size_t key_count_;
  const size_t session_count_;
  const std::chrono::milliseconds load_time_;
  const std::vector<std::unique_ptr<Database>> nodes_;
  size_t leader_ = 0;
};

// `mode` is "reads", "local", "synced" or "unsynced"; the last two may have the prefix "tail_".
// Reads get a cluster of their own, because writes are slower once other nodes cache their keys.
void measure_embedded_cluster(Report& report, const Arguments& arguments,
                              const std::string& directory, const std::string& mode,
                              uint32_t nodes) {
  DatabaseOptions options = {.directory = directory};
  options.settings["cluster.replication"] = std::to_string(nodes);
  if (mode.ends_with("unsynced")) {
    options.settings["storage.sync"] = "never";
  }
  if (arguments.smoke_test) {  // saves processor time, and prevents elections on a busy machine
    options.settings.insert({{"storage.segment_bytes", "1MiB"},
                             {"cluster.groups", "1"},
                             {"consensus.election_timeout_min", "1500ms"},
                             {"consensus.election_timeout_max", "2s"}});
  }
  EmbeddedBench bench(report, arguments, mode + "_" + std::to_string(nodes), options, nodes);
  if (mode == "reads") {
    return bench.measure_reads();
  }
  if (mode == "local") {
    return bench.measure_local_reads();
  }
  if (mode.starts_with("tail_")) {
    return bench.measure_tail();
  }
  bench.measure_latencies();
  if (nodes == 3) {
    bench.measure_applications();
  }
  bench.measure_rates();
}

void measure_embedded(Report& report, const Arguments& arguments, const std::string& directory) {
  report.print_header();
  if (arguments.wants("bare")) {
    const double sync_us = measure_bare_sync(directory, arguments.by_mode(5'000, 1'000, 5)).p50_us;
    report.add_values("bare", "a write and fdatasync of 4 KiB, p50", {{"sync", sync_us, "us"}},
                      {"measurements without an error", sync_us > 0 ? 1U : 0U, 1});
  }
  if (arguments.wants("tail_bare")) {
    const double p999_us = median_of_windows(arguments, [&] {
      return measure_bare_sync(directory, arguments.by_mode(10'000, 3'000, 5)).p999_us;
    });
    report.add_values("tail_bare", "a write and fdatasync of 4 KiB", {{"p999", p999_us, "us"}},
                      {"measurements without an error", p999_us > 0 ? 1U : 0U, 1});
  }
  for (const std::string mode :
       {"reads", "local", "synced", "unsynced", "tail_synced", "tail_unsynced"}) {
    const bool has_three_nodes = mode == "local" || mode.starts_with("tail_");
    const uint32_t nodes_max = mode == "reads" || has_three_nodes || arguments.smoke_test ? 3 : 7;
    for (uint32_t nodes = has_three_nodes ? 3 : 1; nodes <= nodes_max; nodes += 2) {
      if (arguments.wants(mode + "_" + std::to_string(nodes))) {
        measure_embedded_cluster(report, arguments, directory + "/cluster", mode, nodes);
        std::filesystem::remove_all(directory + "/cluster");
      }
    }
  }
}

}  // namespace

int run_embedded(const Arguments& arguments) {
  return run_bench(arguments,
                   "the callers and all nodes are threads of this process; each node has a replica",
                   [&arguments](Report& report, const std::string& directory) {
                     measure_embedded(report, arguments, directory);
                   });
}

}  // namespace quorate::bench
