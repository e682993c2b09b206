// SPDX-License-Identifier: Apache-2.0
// Cache workload: clients read and write Zipf-distributed keys. A stale read fails the run.
#pragma once

#include <algorithm>
#include <cstdlib>
#include <functional>
#include <list>
#include <string>
#include <unordered_map>
#include <vector>

#include "bench/common/closed_loop.h"
#include "bench/common/http.h"
#include "bench/common/link.h"
#include "bench/common/report.h"
#include "bench/common/zipf.h"

namespace quorate::bench {

inline constexpr uint32_t kCacheClients = 200;
inline constexpr size_t kCachedKeys = 10'000;
inline constexpr size_t kCacheLines = 1'000;
inline constexpr uint64_t kReadsPercent = 80;
inline constexpr size_t kPaddingBytes = 100;

inline LoadGenerator::ResponseParseStatus parse_http_response(std::string_view answer,
                                                              std::string_view& body) {
  if (http_size(answer) == 0) {
    return LoadGenerator::ResponseParseStatus::kPart;
  }
  const bool is_found = answer.starts_with("HTTP/1.1 200");
  body = is_found ? http_body(answer) : std::string_view();
  if (is_found || answer.starts_with("HTTP/1.1 404")) {
    return LoadGenerator::ResponseParseStatus::kWhole;
  }
  return LoadGenerator::ResponseParseStatus::kWrong;
}

// An LRU cache whose fills and invalidations take no time, as a baseline for hit rates.
class IdealLru {
 public:
  // Returns true on a hit.
  bool read(size_t key) {
    const bool is_hit = positions_.contains(key);
    invalidate(key);
    positions_[key] = order_.insert(order_.end(), key);
    if (order_.size() > kCacheLines) {
      invalidate(order_.front());
    }
    return is_hit;
  }
  void invalidate(size_t key) {
    if (const auto position = positions_.extract(key)) {
      order_.erase(position.mapped());
    }
  }

 private:
  std::list<size_t> order_;  // the least recently read key comes first
  std::unordered_map<size_t, std::list<size_t>::iterator> positions_;
};

// A read/write workload that detects stale reads. Writes are numbered, and each value starts with
// the number of its write. A read that returns the value of write A is stale if some write B of
// that key started after A was acknowledged, and B was acknowledged before the read was sent.
class CacheLoad final : public LoadGenerator {
 public:
  explicit CacheLoad(size_t keys)
      : read_keys_(keys),
        written_keys_(keys),
        replaced_(keys),
        acknowledged_(1),
        asked_(kCacheClients) {}

  // Starts another run with this share of reads. It resets the latencies, but keeps the history of
  // the writes, which the check for stale reads needs.
  void begin(uint64_t reads_percent) {
    reads_percent_ = reads_percent;
    reads = writes = Histogram();
  }

  void set_skews(double read_skew, double write_skew) {
    read_keys_ = Zipf(replaced_.size(), read_skew);
    written_keys_ = Zipf(replaced_.size(), write_skew);
  }

  // Reads back every key that was written. The run fails if a value is missing or stale.
  WorkloadEvidence find_written(const std::vector<uint16_t>& ports) {
    for (size_t key = 0; key < replaced_.size(); ++key) {
      if (replaced_[key] != 0) {
        unread_.push_back(key);
      }
    }
    const uint64_t written = unread_.size();
    reads_percent_ = 100;
    found_ = 0;
    run_closed_loop(ports, 10, {written}, *this);
    return {"keys read back, none stale", found_, written};
  }

  std::string_view next(size_t client) override {
    PendingRequest& question = asked_[client];
    question.reads = prng_.bernoulli(reads_percent_, 100);
    if (unread_.empty()) {
      question.key = (question.reads ? read_keys_ : written_keys_).draw(prng_);
    } else {
      question.key = unread_.back();
      unread_.pop_back();
    }
    if (on_request) {
      on_request(client, question.key, question.reads);
    }
    question.begun = ++now_;
    question.replaced = replaced_[question.key];
    question.sent = Time::now();
    const std::string key = "key-" + std::to_string(question.key);
    if (question.reads) {
      request_ = http_request("GET", "/v1/caches/default/" + key);
      return request_;
    }
    question.write = acknowledged_.size();
    acknowledged_.push_back(0);
    std::string value = std::to_string(question.write) + " ";
    value.resize(kPaddingBytes, '.');
    request_ = http_request("PUT", "/v1/caches/default/" + key, value);
    return request_;
  }

  ResponseParseStatus read_response(size_t client, std::string_view answer) override {
    std::string_view body;
    const ResponseParseStatus heard = parse_http_response(answer, body);
    if (heard != ResponseParseStatus::kWhole) {
      return heard;
    }
    PendingRequest& question = asked_[client];
    (question.reads ? reads : writes).record(nanos_between(question.sent, Time::now()));
    ++now_;
    if (question.reads) {
      const size_t write = std::strtoull(std::string(body.substr(0, 20)).c_str(), nullptr, 10);
      // `is_known` is false if the read returned no value, or a value from an earlier workload.
      // Such a read is stale if this workload has already written the key. Even an evicted key must
      // return a value, because a cache miss loads it from the backing keyspace.
      const bool is_known = write != 0 && write < acknowledged_.size();
      const bool is_stale =
          is_known ? acknowledged_[write] != 0 && acknowledged_[write] < question.replaced
                   : question.replaced != 0;
      require(!is_stale, "a read was stale");
      if (is_known) {
        ++found_;
      }
    } else {
      acknowledged_[question.write] = now_;
      replaced_[question.key] = std::max(replaced_[question.key], question.begun);
    }
    return heard;
  }

  Histogram reads;  // latencies in nanoseconds
  Histogram writes;
  std::function<void(size_t client, size_t key, bool is_read)> on_request;  // optional

 private:
  struct PendingRequest {
    size_t key = 0;
    bool reads = false;
    uint64_t begun = 0;
    uint64_t replaced = 0;  // replaced_[key] when the request was sent
    size_t write = 0;
    Time::time_point sent = {};
  };

  uint64_t reads_percent_ = 0;
  Zipf read_keys_;
  Zipf written_keys_;
  Prng prng_{7};
  uint64_t now_ = 0;                    // logical clock; ticks at each request and response
  std::vector<uint64_t> replaced_;      // per key: the latest start of any acknowledged write
  std::vector<uint64_t> acknowledged_;  // per write: when it was acknowledged; 0 if not yet
  std::vector<PendingRequest> asked_;
  std::vector<size_t> unread_;  // keys that find_written() has yet to read
  uint64_t found_ = 0;
  std::string request_;
};

}  // namespace quorate::bench
