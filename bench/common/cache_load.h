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
inline constexpr size_t kCacheCapacity = 1'000;
inline constexpr uint64_t kReadsPercent = 80;
inline constexpr size_t kCacheValueBytes = 100;

inline LoadGenerator::ResponseParseStatus parse_http_response(std::string_view response,
                                                              std::string_view& body) {
  if (http_response_size(response) == 0) {
    return LoadGenerator::ResponseParseStatus::kIncomplete;
  }
  const bool is_found = response.starts_with("HTTP/1.1 200");
  body = is_found ? http_body(response) : std::string_view();
  if (is_found || response.starts_with("HTTP/1.1 404")) {
    return LoadGenerator::ResponseParseStatus::kComplete;
  }
  return LoadGenerator::ResponseParseStatus::kError;
}

// An LRU cache whose fills and invalidations take no time, as a baseline for hit rates.
class IdealLru {
 public:
  // Returns true on a hit.
  bool read(size_t key) {
    const bool is_hit = positions_.contains(key);
    invalidate(key);
    positions_[key] = order_.insert(order_.end(), key);
    if (order_.size() > kCacheCapacity) {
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
        superseded_before_(keys),
        write_acked_at_(1),
        pending_(kCacheClients) {}

  // Starts another run with this share of reads. It resets the latencies, but keeps the history of
  // the writes, which the check for stale reads needs.
  void start_run(uint64_t reads_percent) {
    reads_percent_ = reads_percent;
    read_latency = write_latency = Histogram();
  }

  void set_skews(double read_skew, double write_skew) {
    read_keys_ = Zipf(superseded_before_.size(), read_skew);
    written_keys_ = Zipf(superseded_before_.size(), write_skew);
  }

  // Reads back every key that was written. The run fails if a value is missing or stale.
  WorkloadEvidence verify_written(const std::vector<uint16_t>& ports) {
    for (size_t key = 0; key < superseded_before_.size(); ++key) {
      if (superseded_before_[key] != 0) {
        keys_to_verify_.push_back(key);
      }
    }
    const uint64_t written = keys_to_verify_.size();
    reads_percent_ = 100;
    found_ = 0;
    run_closed_loop(ports, 10, {written}, *this);
    return {"keys read back, none stale", found_, written};
  }

  std::string_view next(size_t client) override {
    PendingRequest& pending = pending_[client];
    pending.is_read = prng_.bernoulli(reads_percent_, 100);
    if (keys_to_verify_.empty()) {
      pending.key = (pending.is_read ? read_keys_ : written_keys_).sample(prng_);
    } else {
      pending.key = keys_to_verify_.back();
      keys_to_verify_.pop_back();
    }
    if (on_request) {
      on_request(client, pending.key, pending.is_read);
    }
    pending.start_sequence = ++logical_clock_;
    pending.superseded_before = superseded_before_[pending.key];
    pending.sent_at = Time::now();
    const std::string key = "key-" + std::to_string(pending.key);
    if (pending.is_read) {
      request_ = http_request("GET", "/v1/caches/default/" + key);
      return request_;
    }
    pending.write_number = write_acked_at_.size();
    write_acked_at_.push_back(0);
    std::string value = std::to_string(pending.write_number) + " ";
    value.resize(kCacheValueBytes, '.');
    request_ = http_request("PUT", "/v1/caches/default/" + key, value);
    return request_;
  }

  ResponseParseStatus read_response(size_t client, std::string_view response) override {
    std::string_view body;
    const ResponseParseStatus status = parse_http_response(response, body);
    if (status != ResponseParseStatus::kComplete) {
      return status;
    }
    PendingRequest& pending = pending_[client];
    (pending.is_read ? read_latency : write_latency)
        .record(nanos_between(pending.sent_at, Time::now()));
    ++logical_clock_;
    if (pending.is_read) {
      const size_t write_number =
          std::strtoull(std::string(body.substr(0, 20)).c_str(), nullptr, 10);
      // `is_known` is false if the read returned no value, or a value from an earlier workload.
      // Such a read is stale if this workload has already written the key. Even an evicted key must
      // return a value, because a cache miss loads it from the backing keyspace.
      const bool is_known = write_number != 0 && write_number < write_acked_at_.size();
      const bool is_stale = is_known ? write_acked_at_[write_number] != 0 &&
                                           write_acked_at_[write_number] < pending.superseded_before
                                     : pending.superseded_before != 0;
      require(!is_stale, "a read was stale");
      if (is_known) {
        ++found_;
      }
    } else {
      write_acked_at_[pending.write_number] = logical_clock_;
      superseded_before_[pending.key] =
          std::max(superseded_before_[pending.key], pending.start_sequence);
    }
    return status;
  }

  Histogram read_latency;  // latencies in nanoseconds
  Histogram write_latency;
  std::function<void(size_t client, size_t key, bool is_read)> on_request;  // optional

 private:
  struct PendingRequest {
    size_t key = 0;
    bool is_read = false;
    uint64_t start_sequence = 0;
    uint64_t superseded_before = 0;  // superseded_before_[key] when the request was sent
    size_t write_number = 0;
    Time::time_point sent_at = {};
  };

  uint64_t reads_percent_ = 0;
  Zipf read_keys_;
  Zipf written_keys_;
  Prng prng_{7};
  uint64_t logical_clock_ = 0;               // logical clock; ticks at each request and response
  std::vector<uint64_t> superseded_before_;  // per key: the latest start of any acknowledged write
  std::vector<uint64_t> write_acked_at_;     // per write: when it was acknowledged; 0 if not yet
  std::vector<PendingRequest> pending_;
  std::vector<size_t> keys_to_verify_;  // keys that verify_written() has yet to read
  uint64_t found_ = 0;
  std::string request_;
};

}  // namespace quorate::bench
