// SPDX-License-Identifier: Apache-2.0
#include "bench/kv.h"

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <thread>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/histogram.h"
#include "bench/closed_loop.h"
#include "bench/link.h"
#include "bench/peers.h"
#include "bench/zipf.h"
#include "clients/cpp/http_client.h"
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

// This load reads keys that other nodes lead. The policy sees the same reads.
class Reads final : public Conversation {
 public:
  Reads(const QuorateStore& store, uint16_t port, coherence::Eviction eviction, std::string prefix)
      : leaders_(store.ports_by_slot()),
        port_(port),
        prefix_(std::move(prefix)),
        policy_(eviction),
        zipf_(kRatedKeys) {}

  std::string_view next(size_t) override {
    size_t key = 0;
    std::string name;
    do {
      key = zipf_.draw(prng_);
      name = prefix_ + std::to_string(key);
    } while (leaders_[slot_of(name)] == port_);
    ++reads;
    hits += policy_.read(key) ? 1 : 0;
    request_ = "*3\r\n" + bulk("CACHE.GET") + bulk("default") + bulk(name);
    return request_;
  }
  Heard hear(size_t, std::string_view answer) override {
    const bool is_whole = answer.ends_with("\r\n");
    return !is_whole                              ? Heard::kPart
           : answer[0] == '$' || answer[0] == '_' ? Heard::kWhole
                                                  : Heard::kWrong;
  }

  uint64_t reads = 0;
  uint64_t hits = 0;  // of the policy

 private:
  const std::vector<uint16_t> leaders_;
  const uint16_t port_;
  const std::string prefix_;
  Policy policy_;
  const Zipf zipf_;
  Prng prng_{11};
  std::string request_;
};

class Setting final : public Conversation {
 public:
  explicit Setting(std::string_view eviction)
      : request_("*6\r\n" + bulk("CACHE.SET") + bulk("default") + bulk("ENTRIES") + bulk("1000") +
                 bulk("EVICTION") + bulk(eviction)) {}
  std::string_view next(size_t) override { return request_; }
  Heard hear(size_t, std::string_view answer) override {
    return answer[0] == '+' ? Heard::kWhole : Heard::kWrong;
  }

 private:
  const std::string request_;
};

struct Counted {
  double hits = 0;
  double misses = 0;
};

// These are the node's own counts.
Counted counts_of(uint16_t port) {
  client::HttpClient http({.nodes = {"127.0.0.1:" + std::to_string(port + 100)}});
  const Result<client::Answer> answer =
      http.call({.target = "/v1/caches/default", .idempotent = true});
  const uint32_t node = port % 100;
  const std::string text = answer.ok() ? answer->body : "";
  const size_t at = text.find("\"node\":" + std::to_string(node) + ",");
  const auto number = [&](const std::string& name) {
    const size_t found = text.find("\"" + name + "\":", at);
    return found == std::string::npos
               ? 0.0
               : std::strtod(text.c_str() + found + name.size() + 3, nullptr);
  };
  return at == std::string::npos ? Counted() : Counted{number("hits"), number("misses")};
}

}  // namespace

void measure_hit_rates(Report& report, const QuorateStore& store, uint16_t port, bool quick) {
  const uint64_t requests = quick ? 30'000 : 400'000;
  for (const auto& [eviction, name, id] :
       {std::tuple(coherence::Eviction::kLru, "lru", "cache_hit_rate_lru"),
        std::tuple(coherence::Eviction::kS3Fifo, "s3-fifo", "cache_hit_rate")}) {
    Setting setting(name);
    (void)closed_loop_per_second({port}, 1, 1, setting);
    Reads load(store, port, eviction, std::string(name) + "-");
    (void)closed_loop_per_second({port}, 1, requests / 3, load);  // until the memory is full
    const Counted before = counts_of(port);
    load.reads = 0;
    load.hits = 0;
    (void)closed_loop_per_second({port}, 1, requests, load);
    const Counted after = counts_of(port);
    const double hits = after.hits - before.hits;
    const double all = hits + after.misses - before.misses;
    const double theory = 100 * static_cast<double>(load.hits) /
                          static_cast<double>(std::max<uint64_t>(load.reads, 1));
    char note[80];
    std::snprintf(note, sizeof(note), "the policy alone, for the same reads: %.1f %%", theory);
    report.add({id, std::string("hit rate of ") + name + ", 1,000 of 10,000 keys, Zipf 0.99",
                all == 0 ? 0 : 100 * hits / all, "%", theory - 1, Better::kHigher, note});
  }
}

void measure_embedded_hits(Report& report, const std::string& directory, bool quick) {
  constexpr int kTogether = 20;  // a look at the clock takes a fifth of a hit
  // A node that was just started lets nobody cache values until the leases that an earlier leader
  // may have given have ended.
  constexpr auto kOldLeases = std::chrono::seconds(6);
  const auto fail = [&report](const char* why) {
    report.skip("cache_embedded_p50", "hit p50 embedded, in a program that is a node", why);
  };
  const auto database = Database::open({.directory = directory});
  if (!database.ok() || !(*database)->wait_ready(Duration::seconds(10)).ok()) {
    return fail("the node did not start");
  }
  const auto cache = (*database)->cache();
  if (!cache.ok() || !(*cache)->put("user-7", std::string(100, 'v')).ok()) {
    return fail("a write failed");
  }
  std::this_thread::sleep_for(kOldLeases);
  Histogram took;
  for (int round = 0; round < (quick ? 20'000 : 200'000); ++round) {
    const auto begin = std::chrono::steady_clock::now();
    for (int read = 0; read < kTogether; ++read) {
      if (!(*cache)->get("user-7").ok()) {
        return fail("a read failed");
      }
    }
    const auto nanos = std::chrono::duration_cast<std::chrono::nanoseconds>(
        std::chrono::steady_clock::now() - begin);
    took.record(static_cast<uint64_t>(nanos.count()) / kTogether);
  }
  report.add({"cache_embedded_p50", "hit p50 embedded, in a program that is a node",
              static_cast<double>(took.quantile(500'000)) / 1e3, "us", 0.5, Better::kLower,
              "100 bytes, on a thread of the program"});
}

}  // namespace quorate::bench
