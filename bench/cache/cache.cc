// SPDX-License-Identifier: Apache-2.0
// bench cache: 200 clients read and write keys through the caches of three nodes, over HTTP and
// RESP. A read is stale if its value was overwritten before the client sent the request. A stale
// read fails the run.
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <string>
#include <thread>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/histogram.h"
#include "base/prng.h"
#include "bench/common/benches.h"
#include "bench/common/cache_load.h"
#include "bench/common/closed_loop.h"
#include "bench/common/http.h"
#include "bench/common/link.h"
#include "bench/common/peers.h"
#include "bench/common/zipf.h"
#include "coherence/region.h"
#include "quorate/database.h"

namespace quorate::bench {
namespace {

constexpr size_t kRatedKeys = 10'000;
constexpr size_t kRatedEntries = 1'000;

// A standalone model of a cache with the same eviction policy as a node. The hit rate of the real
// cache is compared with the hit rate of this model.
class Policy {
 public:
  explicit Policy(coherence::Eviction eviction)
      : region_({.entries_max = kRatedEntries, .eviction = eviction}) {}

  bool read(uint64_t key) {
    if (const auto found = lines_.find(key); found != lines_.end()) {
      region_.was_read(found->second);
      return true;
    }
    coherence::Line& line = lines_[key];
    line.id = coherence::LineId(key);
    line.region = &region_;
    region_.added(line);
    while (coherence::Line* const victim = region_.victim()) {
      region_.removing(*victim);
      lines_.erase(victim->id.value());
    }
    return false;
  }

 private:
  coherence::Region region_;
  std::unordered_map<uint64_t, coherence::Line> lines_;
};

std::string rated_key(const std::string& prefix, uint64_t number) {
  return prefix + "-" + std::to_string(number);
}

// Sends Zipf-distributed reads to a node, and feeds the same keys to a simulated cache (Policy), so
// that the two hit rates can be compared.
class Reads final : public Conversation {
 public:
  Reads(coherence::Eviction eviction, std::string prefix, size_t keys)
      : prefix_(std::move(prefix)), policy_(eviction), zipf_(keys) {}

  std::string_view next(size_t) override {
    const size_t key = zipf_.draw(prng_);
    hits += policy_.read(key) ? 1 : 0;
    request_ = command_of({"CACHE.GET", "default", rated_key(prefix_, key)});
    return request_;
  }
  Heard hear(size_t, std::string_view answer) override {
    if (resp_size(answer) == 0) {
      return Heard::kPart;
    }
    found += answer == bulk(prefix_) ? 1 : 0;
    return answer[0] == '$' ? Heard::kWhole : Heard::kWrong;
  }

  uint64_t found = 0;
  uint64_t hits = 0;  // reads that were hits in the simulated cache

 private:
  const std::string prefix_;
  Policy policy_;
  const Zipf zipf_;
  Prng prng_{11};
  std::string request_;
};

// Returns the hit count that the node itself reports.
uint64_t hits_of(uint16_t port) {
  const std::string all =
      http_ask(QuorateStore::http_of(port), http_request("GET", "/v1/caches/default"));
  const size_t at = all.find("\"node\":" + std::to_string(port % 10) + ",");
  return json_number(all.substr(std::min(at, all.size())), "hits");
}

}  // namespace

void measure_hit_rates(Report& report, const Arguments& arguments, const QuorateStore& store) {
  const uint64_t requests = arguments.sized(400'000, 30'000, 60);
  const uint64_t keys = arguments.sized(kRatedKeys, kRatedKeys, 100);
  const uint16_t port = store.other_than(store.leader());
  for (const auto& [eviction, name, id] :
       {std::tuple(coherence::Eviction::kLru, "lru", "cache_hit_rate_loss_lru"),
        std::tuple(coherence::Eviction::kS3Fifo, "s3-fifo", "cache_hit_rate_loss")}) {
    const std::string prefix = name;
    RedisClient client(port);
    client.ask({"CACHE.SET", "default", "ENTRIES", "1000", "EVICTION", name});
    client.ask_many(keys, [&prefix](uint64_t key) {
      return Words{"SET", rated_key(prefix, key), prefix};
    });
    Reads load(eviction, prefix, keys);
    run_closed_loop({port}, 1, {requests / 3}, load);  // warm up the cache
    const uint64_t before = hits_of(port);
    load.found = load.hits = 0;
    run_closed_loop({port}, 1, {requests}, load);
    const double percent = 100 / static_cast<double>(requests);
    const double theory = static_cast<double>(load.hits) * percent;
    const double measured = static_cast<double>(hits_of(port) - before) * percent;
    char note[80];
    std::snprintf(note, sizeof(note), "measured %.1f %%, simulated %.1f %%", measured, theory);
    report.add({id,
                std::string("hit rate shortfall vs. simulated ") + name +
                    ", 1,000 of 10,000 keys, Zipf 0.99",
                theory - measured, "points", 1, Better::kLower, note},
               {"reads that found their value", load.found, requests});
  }
}

void measure_embedded_hits(Report& report, const Arguments& arguments,
                           const std::string& directory) {
  constexpr int kTogether = 20;  // reads per timing; reading the clock costs a fifth of a hit
  // A newly started node allows no caching until any leases of an earlier leader have expired.
  constexpr auto kOldLeases = std::chrono::seconds(6);
  DatabaseOptions options = {.directory = directory};
  if (arguments.smallest) {
    options.settings = {{"storage.segment_bytes", "1MiB"}, {"loop.spin", "0s"}};
  }
  const auto database = Database::open(options);
  require(database.ok() && (*database)->wait_ready(Duration::seconds(kTimeoutSeconds)).ok(),
          "the embedded node did not start");
  const auto cache = (*database)->cache();
  require(cache.ok() && (*cache)->put("user-7", std::string(100, 'v')).ok(), "a write failed");
  if (!arguments.smallest) {
    std::this_thread::sleep_for(kOldLeases);
  }
  Histogram took;
  const uint64_t rounds = arguments.sized(200'000, 20'000, 2);
  uint64_t found = 0;
  for (uint64_t round = 0; round < rounds; ++round) {
    const Time::time_point begin = Time::now();
    for (int read = 0; read < kTogether; ++read) {
      const auto value = (*cache)->get("user-7");
      found += value.ok() && value->has_value() ? 1 : 0;
    }
    took.record(nanos_between(begin, Time::now()) / kTogether);
  }
  report.add({"cache_embedded_p50", "hit p50 in a program with an embedded node",
              static_cast<double>(took.quantile(500'000)) / 1e3, "us", 0.5, Better::kLower,
              "100-byte values, read on an application thread"},
             {"reads that found their value", found, rounds * kTogether});
}

namespace {

constexpr uint32_t kNodes = 3;

double micros_at(const Histogram& histogram, uint32_t part) {
  return static_cast<double>(histogram.quantile(part)) / 1e3;
}

class CacheBench {
 public:
  CacheBench(Report& report, const Arguments& arguments, const std::string& directory)
      : report_(report),
        arguments_(arguments),
        directory_(directory),
        store_(arguments, directory + "/nodes", kNodes) {}

  void run() {
    // Limit each node to 1,000 cached values, to match the published benchmark that we compare
    // with.
    RedisClient(store_.leader()).ask({"CACHE.SET", "default", "ENTRIES", "1000"});
    mixed({"cache_http", "HTTP", 25'000, arguments_.sized(1'000'000U, 60'000, 800)}, Speech::kHttp);
    mixed({"cache_resp", "by RESP", 60'000, arguments_.sized(3'000'000U, 150'000, 800)},
          Speech::kResp);
    one_client();
    if (arguments_.wants("cache_hit_rate")) {
      measure_hit_rates(report_, arguments_, store_);
    }
    if (arguments_.wants("cache_embedded")) {
      measure_embedded_hits(report_, arguments_, directory_ + "/embedded");
    }
  }

 private:
  struct Title {
    const char* id;
    const char* what;
    double bar;
    uint64_t operations;
  };

  [[nodiscard]] std::vector<uint16_t> ports(Speech speech) const {
    return speech == Speech::kHttp ? store_.http_ports() : store_.ports();
  }

  void mixed(const Title& title, Speech speech) {
    if (!arguments_.wants(title.id)) {
      return;
    }
    CacheLoad load(speech, kCachedKeys);
    load.begin(50);
    run_closed_loop(ports(speech), kCacheClients, {title.operations / 4}, load);
    load.begin(kReadsPercent);
    const double nodes_before = store_.cpu_seconds();
    const double load_before = cpu_seconds_of(getpid());
    const double rate =
        run_closed_loop(ports(speech), kCacheClients, {title.operations}, load).per_second();
    const auto per_operation = [&title](double seconds) {
      return seconds * 1e6 / static_cast<double>(title.operations);
    };
    char note[240];
    std::snprintf(note, sizeof(note),
                  "read p50 %.0f p99 %.0f us; write p50 %.0f p99 %.0f us; processor time per "
                  "request: nodes %.1f us, load %.1f us",
                  micros_at(load.reads, 500'000), micros_at(load.reads, 990'000),
                  micros_at(load.writes, 500'000), micros_at(load.writes, 990'000),
                  per_operation(store_.cpu_seconds() - nodes_before),
                  per_operation(cpu_seconds_of(getpid()) - load_before));
    const std::string what = std::string(
                                 "80/20, 10,000 keys, Zipf 0.99, 1,000 entries per node, 200 "
                                 "clients, ") +
                             title.what;
    report_.add(
        {std::string(title.id) + "_ops", what, rate, "ops/s", title.bar, Better::kHigher, note},
        load.find_written(ports(speech)));
  }

  // Measures the latency of cache hits and misses. One client reads at a node that is not the
  // leader for its keys: first one key repeatedly (hits), then keys that were never read (misses).
  void one_client() {
    if (!arguments_.wants("cache_hit_p50") && !arguments_.wants("cache_miss_p50")) {
      return;
    }
    const uint16_t http = QuorateStore::http_of(store_.other_than(store_.leader()));
    CacheLoad hits(Speech::kHttp, 1);
    run_closed_loop({http}, 1, {1}, hits);  // writes the key
    hits.begin(100);
    const Ran hit = run_closed_loop({http}, 1, {arguments_.sized(50'000U, 5'000, 20)}, hits);
    report_.add({"cache_hit_p50", "hit p50 by HTTP, one client", millis_at(hit.took, 500'000), "ms",
                 0.3, Better::kLower, "at a node that is not the key's leader"},
                hits.find_written({http}));
    const uint64_t keys = arguments_.sized(20'000, 2'000, 20);
    const auto key_of = [](uint64_t number) { return "new-" + std::to_string(number); };
    RedisClient(store_.leader()).ask_many(keys, [&key_of](uint64_t number) {
      return Words{"SET", key_of(number), std::string(kPaddingBytes, '.')};
    });
    uint64_t asked = 0;
    HttpConversation misses(
        1, [&](size_t) { return http_request("GET", "/v1/caches/default/" + key_of(asked++)); });
    const Ran missed = run_closed_loop({http}, 1, {keys}, misses);  // a 404 fails the run
    report_.add({"cache_miss_p50", "miss p50 (keyspace) by HTTP, one client",
                 millis_at(missed.took, 500'000), "ms", 1.5, Better::kLower,
                 "the first read of a key whose leader is another node"},
                {"keys read back", missed.operations, keys});
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string directory_;
  const QuorateStore store_;
};

}  // namespace

int run_cache(const Arguments& arguments) {
  return run_bench(arguments, "three nodes and the load share this machine",
                   [&arguments](Report& report, const std::string& directory) {
                     report.header();
                     CacheBench(report, arguments, directory).run();
                   });
}

}  // namespace quorate::bench
