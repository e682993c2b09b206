// SPDX-License-Identifier: Apache-2.0
#include "server/console/sampler.h"

#include <algorithm>
#include <utility>

#include "os/process.h"
#include "server/console/services.h"

namespace quorate::server {
namespace {

// The element whose `member` is `value`; made if there is none.
template <class Row, class Value>
Row& row_of(std::vector<Row>& rows, Value Row::*member, Value value) {
  const auto found =
      std::find_if(rows.begin(), rows.end(), [&](const Row& row) { return row.*member == value; });
  if (found != rows.end()) {
    return *found;
  }
  Row& row = rows.emplace_back();
  row.*member = value;
  return row;
}

}  // namespace

Sampler::Sampler(const Parts& parts)
    : parts_(parts), started_(parts.clock.wall()), meter_(parts.metrics, parts.router) {
  sample_.node = parts.node.id();
}

void Sampler::collect() {
  sample_ = {};
  sample_.node = parts_.node.id();
  sample_.version = parts_.version;
  sample_.started = started_;
  sample_.services = meter_.collect(parts_.clock.now());
  sample_process();
  sample_services();
  sample_lags();
  sample_.round_trips_ms.clear();
  for (const NodeId peer : parts_.node.peers().all()) {
    const std::optional<Duration> trip = parts_.node.peers().distances().measured(peer);
    if (trip.has_value() && parts_.node.peers().is_alive(peer)) {
      sample_.round_trips_ms[peer] = static_cast<uint64_t>(trip->millis());
    }
  }
}

void Sampler::sample_process() {
  const os::ProcessUsage usage = os::process_usage();
  const Duration cpu = usage.user + usage.system;
  const Instant now = parts_.clock.now();
  if (sampled_at_ != Instant() && now > sampled_at_) {
    const int64_t permille = (cpu - cpu_).micros() * 1'000 / (now - sampled_at_).micros();
    sample_.cpu_permille = static_cast<uint32_t>(std::clamp<int64_t>(permille, 0, INT32_MAX));
  }
  cpu_ = cpu;
  sampled_at_ = now;
  sample_.memory_bytes = usage.resident_bytes;
  syncs_.add_sample(parts_.disk.counters().syncs_took);
  sample_.sync = Duration::nanos(static_cast<int64_t>(syncs_.recent().quantile(990'000)));
}

void Sampler::sample_services() {
  LedGroups led = inspect_led_groups(parts_.node);
  incidents_ = std::move(led.incidents);
  for (auto& [service, counts] : led.counts) {
    row_of(sample_.services, &ServiceSample::service, service).counts = std::move(counts);
  }
}

void Sampler::sample_lags() {
  parts_.lag.each([this](GroupId group, NodeId follower, Duration behind) {
    LagSample& lag = row_of(sample_.lags, &LagSample::follower, follower);
    lag.behind = std::max(lag.behind, behind);
    lag.groups.push_back(group);
  });
}

}  // namespace quorate::server
