// SPDX-License-Identifier: Apache-2.0
// bench cache: 200 clients that read and write keys through the caches of three nodes, by HTTP and
// by the Redis protocol. A read is stale if its value was replaced before the client asked.
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <string>
#include <vector>

#include "base/hash.h"
#include "base/histogram.h"
#include "base/prng.h"
#include "bench/closed_loop.h"
#include "bench/host.h"
#include "bench/http.h"
#include "bench/kv.h"
#include "bench/link.h"
#include "bench/peers.h"
#include "bench/zipf.h"

namespace quorate::bench {
namespace {

constexpr uint16_t kCachePorts = 17'900;
constexpr uint32_t kNodes = 3;
constexpr uint32_t kCacheClients = 200;
constexpr size_t kCachedKeys = 10'000;
constexpr uint64_t kReadsPercent = 80;
constexpr size_t kPaddingBytes = 100;

enum class Speech { kHttp, kResp };

Conversation::Heard hear_http(std::string_view answer, std::string_view& body) {
  const size_t end = answer.find("\r\n\r\n");
  const size_t length = answer.find("Content-Length: ");
  if (end == std::string_view::npos || length == std::string_view::npos) {
    return Conversation::Heard::kPart;
  }
  const size_t size = std::strtoul(answer.data() + length + 16, nullptr, 10);
  if (answer.size() < end + 4 + size) {
    return Conversation::Heard::kPart;
  }
  body = answer.substr(end + 4, size);
  const bool is_found = answer.substr(9, 3) == "200";
  body = is_found ? body : std::string_view();
  return is_found || answer.substr(9, 3) == "404" ? Conversation::Heard::kWhole
                                                  : Conversation::Heard::kWrong;
}

// Each write has a number, which stands at the front of its value. A value is stale for a reader if
// another write began after its own had been acknowledged, and was acknowledged before the reader
// asked.
class Mixed final : public Conversation {
 public:
  Mixed(Speech speech, size_t keys)
      : speech_(speech), zipf_(keys), replaced_(keys), acknowledged_(1), asked_(kCacheClients) {}

  // Begins another run over the same keys, whose values stay known.
  void begin(uint64_t reads_percent) {
    reads_percent_ = reads_percent;
    reads = writes = Histogram();
  }

  std::string_view next(size_t client) override {
    Question& question = asked_[client];
    question.key = zipf_.draw(prng_);
    question.reads = prng_.chance(reads_percent_, 100);
    question.begun = ++now_;
    question.replaced = replaced_[question.key];
    question.sent = std::chrono::steady_clock::now();
    // Each protocol has its own keys: the numbers of the other one's writes mean nothing here.
    const std::string key =
        (speech_ == Speech::kResp ? "resp-" : "key-") + std::to_string(question.key);
    if (question.reads) {
      request_ = speech_ == Speech::kResp
                     ? "*3\r\n" + bulk("CACHE.GET") + bulk("default") + bulk(key)
                     : "GET /v1/caches/default/" + key + " HTTP/1.1\r\nHost: bench\r\n\r\n";
      return request_;
    }
    question.write = acknowledged_.size();
    acknowledged_.push_back(0);
    std::string value = std::to_string(question.write) + " ";
    value.resize(kPaddingBytes, '.');
    request_ =
        speech_ == Speech::kResp
            ? "*4\r\n" + bulk("CACHE.PUT") + bulk("default") + bulk(key) + bulk(value)
            : "PUT /v1/caches/default/" + key +
                  " HTTP/1.1\r\nHost: bench\r\nContent-Length: " + std::to_string(value.size()) +
                  "\r\n\r\n" + value;
    return request_;
  }

  Heard hear(size_t client, std::string_view answer) override {
    std::string_view body;
    const Heard heard =
        speech_ == Speech::kResp ? hear_resp(answer, body) : hear_http(answer, body);
    if (heard != Heard::kWhole) {
      return heard;
    }
    Question& question = asked_[client];
    const auto took = std::chrono::steady_clock::now() - question.sent;
    const auto nanos = std::chrono::duration_cast<std::chrono::nanoseconds>(took).count();
    (question.reads ? reads : writes).record(static_cast<uint64_t>(nanos));
    ++now_;
    if (question.reads) {
      const size_t write = std::strtoull(std::string(body.substr(0, 20)).c_str(), nullptr, 10);
      // Nothing deletes a key, and what no cache has is read from the keyspace. So a response
      // without a value, or with one of an earlier load, comes only before the first write.
      const bool is_known = write != 0 && write < acknowledged_.size();
      const bool is_stale =
          is_known ? acknowledged_[write] != 0 && acknowledged_[write] < question.replaced
                   : question.replaced != 0;
      stale += is_stale ? 1 : 0;
    } else {
      acknowledged_[question.write] = now_;
      replaced_[question.key] = std::max(replaced_[question.key], question.begun);
    }
    return heard;
  }

  Histogram reads;  // ns
  Histogram writes;
  uint64_t stale = 0;

 private:
  struct Question {
    size_t key = 0;
    bool reads = false;
    uint64_t begun = 0;
    uint64_t replaced = 0;  // of the key, when this was sent
    size_t write = 0;
    std::chrono::steady_clock::time_point sent = {};
  };

  static Heard hear_resp(std::string_view answer, std::string_view& body) {
    const size_t line = answer.find("\r\n");
    if (line == std::string_view::npos) {
      return Heard::kPart;
    }
    if (answer[0] != '$') {
      return answer[0] == '+' || answer[0] == '_' ? Heard::kWhole : Heard::kWrong;
    }
    const long size = std::strtol(answer.data() + 1, nullptr, 10);
    if (size >= 0 && answer.size() < line + 4 + static_cast<size_t>(size)) {
      return Heard::kPart;
    }
    body = size < 0 ? std::string_view() : answer.substr(line + 2, static_cast<size_t>(size));
    return Heard::kWhole;
  }

  const Speech speech_;
  uint64_t reads_percent_ = 0;
  const Zipf zipf_;
  Prng prng_{7};
  uint64_t now_ = 0;                    // counts what happens
  std::vector<uint64_t> replaced_;      // of each key: when the last acknowledged write began
  std::vector<uint64_t> acknowledged_;  // of each write: when; 0: not yet
  std::vector<Question> asked_;
  std::string request_;
};

double micros_at(const Histogram& histogram, uint32_t part) {
  return static_cast<double>(histogram.quantile(part)) / 1e3;
}

class CacheBench {
 public:
  CacheBench(Report& report, const Arguments& arguments, const std::string& directory)
      : report_(report),
        quick_(arguments.quick),
        arguments_(arguments),
        directory_(directory),
        store_(directory + "/nodes", kCachePorts, kNodes) {
    (void)store_.port();  // once it has settled
  }

  void run() {
    configure();
    mixed({"cache_http", "HTTP", 25'000, quick_ ? 60'000u : 1'000'000u}, Speech::kHttp);
    mixed({"cache_resp", "by RESP", 60'000, quick_ ? 150'000u : 3'000'000u}, Speech::kResp);
    one_client();
    if (arguments_.wants("cache_hit_rate")) {
      const uint16_t leader = store_.leader_of("key-0");
      measure_hit_rates(report_, store_,
                        static_cast<uint16_t>(kCachePorts + (leader == kCachePorts + 1 ? 2 : 1)),
                        quick_);
    }
    if (arguments_.wants("cache_embedded")) {
      measure_embedded_hits(report_, directory_ + "/embedded", quick_);
    }
  }

 private:
  struct Title {
    const char* id;
    const char* what;
    double bar;
    uint64_t operations;
  };

  [[nodiscard]] static std::vector<uint16_t> ports(Speech speech) {
    std::vector<uint16_t> ports;
    for (uint32_t node = 1; node <= kNodes; ++node) {
      ports.push_back(
          static_cast<uint16_t>(kCachePorts + (speech == Speech::kHttp ? 100 : 0) + node));
    }
    return ports;
  }

  // Each node keeps at most 1,000 values, because the figures to compare with were measured so.
  void configure() {
    class Configuration final : public Conversation {
     public:
      std::string_view next(size_t) override {
        return "*4\r\n$9\r\nCACHE.SET\r\n$7\r\ndefault\r\n$7\r\nENTRIES\r\n$4\r\n1000\r\n";
      }
      Heard hear(size_t, std::string_view answer) override {
        return answer[0] == '+' ? Heard::kWhole : Heard::kWrong;
      }
    } configuration;
    if (closed_loop_per_second({ports(Speech::kResp)[0]}, 1, 1, configuration) == 0) {
      std::fprintf(stderr, "bench: the limit of the caches could not be set\n");
      std::_Exit(1);
    }
  }

  void mixed(const Title& title, Speech speech) {
    if (!arguments_.wants(title.id)) {
      return;
    }
    Mixed load(speech, kCachedKeys);
    load.begin(50);
    (void)closed_loop_per_second(ports(speech), kCacheClients, title.operations / 4, load);
    load.begin(kReadsPercent);
    const double nodes_before = store_.cpu_seconds();
    const double load_before = cpu_seconds_of(getpid());
    const double rate =
        closed_loop_per_second(ports(speech), kCacheClients, title.operations, load);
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
        {std::string(title.id) + "_ops", what, rate, "ops/s", title.bar, Better::kHigher, note});
    report_.add({std::string(title.id) + "_stale", what + ": stale reads",
                 static_cast<double>(load.stale), "", 0, Better::kLower, ""});
  }

  // One client asks a node that does not lead its keys: first for one key again and again, then for
  // keys that nobody has read.
  void one_client() {
    if (!arguments_.wants("cache_hit_p50") && !arguments_.wants("cache_miss_p50")) {
      return;
    }
    const uint16_t leader = store_.leader_of("key-0");
    const uint16_t other =
        static_cast<uint16_t>(leader == kCachePorts + 1 ? kCachePorts + 2 : kCachePorts + 1);
    const auto http = static_cast<uint16_t>(other + 100);
    Mixed hits(Speech::kHttp, 1);
    (void)closed_loop_per_second({http}, 1, 1, hits);  // writes the key
    hits.begin(100);
    (void)closed_loop_per_second({http}, 1, quick_ ? 5'000 : 50'000, hits);
    report_.add({"cache_hit_p50", "hit p50 by HTTP, one client",
                 micros_at(hits.reads, 500'000) / 1e3, "ms", 0.3, Better::kLower,
                 "at a node that does not lead the key"});
    const uint64_t keys = quick_ ? 2'000 : 20'000;
    Misses misses(store_, other);
    const bool are_there =
        closed_loop_per_second({leader}, 1, keys / Misses::kTogether, misses) > 0;
    misses.begin_reads();
    const bool are_read = are_there && closed_loop_per_second({http}, 1, keys, misses) > 0;
    report_.add({"cache_miss_p50", "miss p50 (keyspace) by HTTP, one client",
                 are_read ? micros_at(misses.took, 500'000) / 1e3 : NAN, "ms", 1.5, Better::kLower,
                 "the first read of a key that another node leads"});
  }

  // Writes keys, and then reads each of them for the first time.
  class Misses final : public Conversation {
   public:
    Misses(const QuorateStore& store, uint16_t port)
        : leaders_(store.ports_by_slot()), port_(port) {}
    void begin_reads() {
      reads_ = true;
      number_ = 0;
    }
    std::string_view next(size_t) override {
      if (!reads_) {
        request_ = "*" + std::to_string(2 + 2 * kTogether) + "\r\n" + bulk("CACHE.PUTMANY") +
                   bulk("default");
        for (uint64_t key = 0; key < kTogether; ++key) {
          request_ += bulk(next_key()) + bulk(std::string(kPaddingBytes, '.'));
        }
        return request_;
      }
      request_ = http_request("GET", "/v1/caches/default/" + next_key());
      sent_ = std::chrono::steady_clock::now();
      return request_;
    }
    Heard hear(size_t, std::string_view answer) override {
      if (!reads_) {
        return answer[0] != ':'        ? Heard::kWrong
               : answer.back() == '\n' ? Heard::kWhole
                                       : Heard::kPart;
      }
      std::string_view body;
      const Heard heard = hear_http(answer, body);
      if (heard != Heard::kWhole) {
        return heard;
      }
      const auto nanos = std::chrono::duration_cast<std::chrono::nanoseconds>(
                             std::chrono::steady_clock::now() - sent_)
                             .count();
      took.record(static_cast<uint64_t>(nanos));
      return body.empty() ? Heard::kWrong : heard;
    }
    static constexpr uint64_t kTogether = 100;  // keys in a write
    Histogram took;

   private:
    std::string next_key() {
      std::string key;
      do {
        key = "new-" + std::to_string(++number_);
      } while (leaders_[slot_of(key)] == port_);
      return key;
    }

    const std::vector<uint16_t> leaders_;
    const uint16_t port_;
    bool reads_ = false;
    uint64_t number_ = 0;
    std::string request_;
    std::chrono::steady_clock::time_point sent_;
  };

  Report& report_;
  const bool quick_;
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
