// SPDX-License-Identifier: Apache-2.0
#include "server/console/sample.h"

#include <algorithm>

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::server {
namespace {

constexpr uint8_t kSampleVersion = 4;

void encode_histogram(const Histogram& histogram, Writer& writer) {
  if (histogram.count() == 0) {
    return writer.varint(0);
  }
  size_t buckets = 0;
  histogram.for_each_bucket([&buckets](uint64_t, uint64_t) { ++buckets; });
  writer.varint(buckets);
  uint64_t previous_value = 0;
  histogram.for_each_bucket([&](uint64_t value, uint64_t count) {
    writer.varint(value - previous_value);
    writer.varint(count);
    previous_value = value;
  });
}

void decode_histogram(Reader& reader, Histogram& histogram) {
  uint64_t value = 0;
  for (uint64_t remaining = reader.count(2); remaining > 0; --remaining) {
    value += reader.varint();
    histogram.record_many(value, reader.varint());
  }
}

void encode_service(const ServiceSample& sample, Writer& writer) {
  writer.u8(static_cast<uint8_t>(sample.service));
  writer.varint(sample.requests);
  encode_histogram(sample.latency, writer);
  writer.varint(sample.counts.size());
  for (const auto& [name, count] : sample.counts) {
    writer.bytes(name);
    writer.varint(count);
  }
}

void decode_service(Reader& reader, ServiceSample& sample) {
  const uint8_t service = reader.u8();
  if (service >= state::kServicesMax) {
    reader.fail();
  }
  sample.service = static_cast<state::ServiceId>(service);
  sample.requests = reader.varint();
  decode_histogram(reader, sample.latency);
  for (uint64_t remaining = reader.count(2); remaining > 0; --remaining) {
    std::string name(reader.bytes());
    sample.counts.emplace_back(std::move(name), reader.varint());
  }
}

void encode_lag(const LagSample& lag, Writer& writer) {
  writer.id(lag.follower);
  writer.varint(static_cast<uint64_t>(lag.lag.millis()));
  writer.varint(lag.groups.size());
  for (const GroupId group : lag.groups) {
    writer.id(group);
  }
}

void decode_lag(Reader& reader, LagSample& lag) {
  lag.follower = reader.id<NodeId>();
  lag.lag = Duration::millis(static_cast<int64_t>(std::min<uint64_t>(reader.varint(), INT32_MAX)));
  for (uint64_t remaining = reader.count(1); remaining > 0; --remaining) {
    lag.groups.push_back(reader.id<GroupId>());
  }
}

}  // namespace

std::string encode(const SampleRequest& request) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kSampleRequestTag);
  writer.stamp(request.started_at);
  writer.varint(request.last_event);
  return bytes;
}

Result<SampleRequest> decode_sample_request(std::string_view bytes) {
  Reader reader(bytes);
  const bool has_expected_kind = reader.u8() == kSampleRequestTag;
  SampleRequest request;
  request.started_at = reader.stamp();
  request.last_event = reader.varint();
  if (!has_expected_kind || !reader.done()) {
    return Status(Code::kCorrupted, "cannot decode a request for live data");
  }
  return request;
}

std::string encode(const NodeSample& sample) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kSampleVersion);
  writer.id(sample.node);
  writer.bytes(sample.version);
  writer.stamp(sample.started_at);
  writer.varint(sample.cpu_permille);
  writer.varint(sample.memory_bytes);
  writer.varint(static_cast<uint64_t>(sample.sync_p99.micros()));
  writer.bytes(sample.unready_reason);
  writer.varint(sample.warnings.size());
  for (const std::string& warning : sample.warnings) {
    writer.bytes(warning);
  }
  writer.varint(sample.services.size());
  for (const ServiceSample& service : sample.services) {
    encode_service(service, writer);
  }
  writer.varint(sample.lags.size());
  for (const LagSample& lag : sample.lags) {
    encode_lag(lag, writer);
  }
  writer.varint(sample.round_trips_ms.size());
  for (const auto& [peer, millis] : sample.round_trips_ms) {
    writer.id(peer);
    writer.varint(millis);
  }
  writer.varint(sample.events.size());
  for (const ClusterEvent& event : sample.events) {
    encode(event, writer);
  }
  return bytes;
}

Result<NodeSample> decode_sample(std::string_view bytes) {
  Reader reader(bytes);
  const bool version_known = reader.u8() == kSampleVersion;
  NodeSample sample;
  sample.node = reader.id<NodeId>();
  sample.version = std::string(reader.bytes());
  sample.started_at = reader.stamp();
  sample.cpu_permille = static_cast<uint32_t>(std::min<uint64_t>(reader.varint(), UINT32_MAX));
  sample.memory_bytes = reader.varint();
  sample.sync_p99 =
      Duration::micros(static_cast<int64_t>(std::min<uint64_t>(reader.varint(), INT32_MAX)));
  sample.unready_reason = std::string(reader.bytes());
  for (uint64_t remaining = reader.count(1); remaining > 0; --remaining) {
    sample.warnings.emplace_back(reader.bytes());
  }
  for (uint64_t remaining = reader.count(4); remaining > 0; --remaining) {
    decode_service(reader, sample.services.emplace_back());
  }
  for (uint64_t remaining = reader.count(3); remaining > 0; --remaining) {
    decode_lag(reader, sample.lags.emplace_back());
  }
  for (uint64_t remaining = reader.count(2); remaining > 0; --remaining) {
    const auto peer = reader.id<NodeId>();
    sample.round_trips_ms[peer] = reader.varint();
  }
  for (uint64_t remaining = reader.count(16); remaining > 0 && reader.ok(); --remaining) {
    sample.events.push_back(decode_event(reader));
  }
  if (!version_known || !reader.done()) {
    return Status(Code::kCorrupted, "cannot decode the console metrics of another node");
  }
  return sample;
}

}  // namespace quorate::server
