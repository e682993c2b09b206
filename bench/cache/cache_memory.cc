// SPDX-License-Identifier: Apache-2.0
#include "bench/common/benches.h"

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <thread>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/histogram.h"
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

// The eviction policy alone, without a node around it.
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

// The policy sees the same reads as the node.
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
  uint64_t hits = 0;  // of the policy

 private:
  const std::string prefix_;
  Policy policy_;
  const Zipf zipf_;
  Prng prng_{11};
  std::string request_;
};

// This is the node's own count.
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
       {std::tuple(coherence::Eviction::kLru, "lru", "cache_hit_rate_lru"),
        std::tuple(coherence::Eviction::kS3Fifo, "s3-fifo", "cache_hit_rate")}) {
    const std::string prefix = name;
    RedisClient client(port);
    client.ask({"CACHE.SET", "default", "ENTRIES", "1000", "EVICTION", name});
    client.ask_many(keys, [&prefix](uint64_t key) {
      return Words{"SET", rated_key(prefix, key), prefix};
    });
    Reads load(eviction, prefix, keys);
    run_closed_loop({port}, 1, {requests / 3}, load);  // until the memory is full
    const uint64_t before = hits_of(port);
    load.found = load.hits = 0;
    run_closed_loop({port}, 1, {requests}, load);
    const double percent = 100 / static_cast<double>(requests);
    const double theory = static_cast<double>(load.hits) * percent;
    char note[80];
    std::snprintf(note, sizeof(note), "the policy alone, for the same reads: %.1f %%", theory);
    report.add({id, std::string("hit rate of ") + name + ", 1,000 of 10,000 keys, Zipf 0.99",
                static_cast<double>(hits_of(port) - before) * percent, "%", theory - 1,
                Better::kHigher, note},
               {"reads that found their value", load.found, requests});
  }
}

void measure_embedded_hits(Report& report, const Arguments& arguments,
                           const std::string& directory) {
  constexpr int kTogether = 20;  // a look at the clock takes a fifth of a hit
  // A node that was just started lets nobody cache values until the leases that an earlier leader
  // may have given have ended.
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
  report.add({"cache_embedded_p50", "hit p50 embedded, in a program that is a node",
              static_cast<double>(took.quantile(500'000)) / 1e3, "us", 0.5, Better::kLower,
              "100 bytes, on a thread of the program"},
             {"reads that found their value", found, rounds * kTogether});
}

}  // namespace quorate::bench
