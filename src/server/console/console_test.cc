// SPDX-License-Identifier: Apache-2.0
// Tests of the path from the nodes' metrics to the values on the console page: the meter, the
// encoded samples, the cluster view and its history.
#include <gtest/gtest.h>

#include "base/prng.h"
#include "server/console/cluster_metrics_view.h"
#include "server/console/sample.h"
#include "server/console/sampler.h"
#include "testing/seed.h"

namespace quorate::server {
namespace {

using state::ServiceId;

Instant instant_at(int64_t seconds) { return Instant() + Duration::seconds(1'000 + seconds); }

TEST(meter, commands_are_classified_by_service_and_by_whether_they_block) {
  EXPECT_EQ(classify_command("get")->service, ServiceId::kKv);
  EXPECT_EQ(classify_command("lock.release")->service, ServiceId::kLock);
  EXPECT_FALSE(classify_command("lock.release")->is_blocking);
  for (const char* const each :
       {"lock.acquire", "lock.acquiremany", "lock.upgrade", "queue.consume", "stream.take",
        "task.take", "task.events", "brpop"}) {
    EXPECT_TRUE(classify_command(each)->is_blocking) << each;
  }
  EXPECT_FALSE(classify_command("ping").has_value());
  EXPECT_FALSE(classify_command("client|list").has_value());
}

TEST(meter, reports_requests_per_second_and_the_latency_of_the_last_ten_seconds) {
  Metrics metrics;
  const auto latency_of = [&metrics](const Labels& labels) -> Histogram& {
    return metrics.histogram("quorate_http_request_seconds", "", MetricUnit::kNanos, labels);
  };
  Histogram& gets = latency_of({{"route", "GET /a"}, {"service", "kv"}, {"kind", "read"}});
  Histogram& waits = latency_of({{"route", "POST /b"}, {"service", "lock"}, {"kind", "blocking"}});
  Histogram& others = latency_of({{"route", "GET /cluster/status"}});
  gets.record_many(9'000'000, 1'000);
  others.record_many(9'000'000, 1'000);
  TrafficMeter meter(metrics);
  EXPECT_EQ(meter.collect(instant_at(0))[0].requests, 0u) << "there is nothing to compare with";
  gets.record_many(1'000'000, 300);
  waits.record(Duration::seconds(20));
  const std::vector<ServiceSample> samples = meter.collect(instant_at(2));
  ASSERT_EQ(samples.size(), 2u);
  EXPECT_EQ(samples[0].requests, 150u);
  EXPECT_EQ(samples[0].latency.count(), 300u) << "without those before";
  EXPECT_NEAR(static_cast<double>(samples[0].latency.quantile(990'000)), 1e6, 4e4);
  EXPECT_EQ(samples[1].latency.count(), 0u) << "a wait says nothing about the server";
  for (int64_t second = 3; second < 13; ++second) {
    (void)meter.collect(instant_at(second));
  }
  EXPECT_EQ(meter.collect(instant_at(13))[0].latency.count(), 0u);
}

NodeSample sample_of(uint32_t node, uint64_t requests, uint64_t nanos) {
  NodeSample sample;
  sample.node = NodeId(node);
  sample.version = "1.2.3";
  sample.started_at = Stamp::from_millis(1'700'000'000'000);
  sample.cpu_permille = 314;
  sample.memory_bytes = 5 << 20;
  sample.sync_p99 = Duration::micros(700);
  ServiceSample& keys = sample.services.emplace_back();
  keys.service = ServiceId::kKv;
  keys.requests = requests;
  keys.latency.record_many(nanos, requests);
  keys.counts = {{"keys", 10 * node}};
  return sample;
}

TEST(sample, round_trips_and_damaged_bytes_are_refused) {
  NodeSample sample = sample_of(2, 500, 2'000'000);
  sample.lags = {{NodeId(3), Duration::millis(1'500), {GroupId(1), GroupId(7)}}};
  sample.events = {{.number = 4,
                    .node = NodeId(2),
                    .at = Stamp::from_millis(5),
                    .severity = ClusterEvent::Severity::kWarning,
                    .kind = "dead",
                    .title = "title",
                    .detail = "detail",
                    .service = ServiceId::kQueue,
                    .name = "mails"}};
  const std::string bytes = encode(sample);
  const Result<NodeSample> back = decode_sample(bytes);
  ASSERT_TRUE(back.ok());
  EXPECT_EQ(back->version, "1.2.3");
  EXPECT_EQ(back->sync_p99, Duration::micros(700));
  EXPECT_EQ(back->services[0].counts, sample.services[0].counts);
  EXPECT_NEAR(static_cast<double>(back->services[0].latency.quantile(500'000)), 2e6, 7e4);
  EXPECT_EQ(back->lags[0].groups, sample.lags[0].groups);
  EXPECT_EQ(back->events, sample.events);
  for (size_t size = 0; size < bytes.size(); ++size) {
    EXPECT_FALSE(decode_sample(bytes.substr(0, size)).ok());
  }
  EXPECT_FALSE(decode_sample("\x7f" + bytes.substr(1)).ok()) << "a later version";
  Prng prng(testing::seed(7));
  for (int round = 0; round < 2'000; ++round) {
    std::string damaged = bytes;
    damaged[prng.below(damaged.size())] = static_cast<char>(prng.below(256));
    (void)decode_sample(damaged);
    (void)decode_sample_request(damaged);
  }
}

TEST(cluster_view, sums_the_samples_of_all_nodes) {
  http::ClusterStatus status;
  status.node = NodeId(1);
  for (uint32_t id = 1; id <= 3; ++id) {
    http::NodeStatus node;
    node.id = NodeId(id);
    node.alive = id != 3;
    status.nodes.push_back(node);
    http::GroupStatus group;
    group.id = GroupId(id - 1);
    group.leader = id == 3 ? NodeId() : NodeId(1);
    group.voters = {NodeId(1), NodeId(2)};
    status.groups.push_back(group);
  }
  ClusterMetricsView view;
  NodeSample first = sample_of(1, 900, 1'000'000);
  first.lags = {{NodeId(2), Duration::millis(1'500), {GroupId(1)}}};
  view.add_sample(std::move(first), instant_at(0));
  view.add_sample(sample_of(2, 100, 8'000'000), instant_at(0));
  ConsoleValues values = view.values(status);
  EXPECT_EQ(values["services.keys.rate"], "1000");
  EXPECT_EQ(values["services.keys.keys"], "30");
  EXPECT_EQ(values["services.locks.p99"], "null") << "nothing was measured";
  EXPECT_NEAR(std::stod(values["all.p50"]), 1'000, 40);
  EXPECT_NEAR(std::stod(values["all.p99"]), 8'000, 300);
  EXPECT_EQ(values["leaderless_groups"], "[2]");
  EXPECT_EQ(values["nodes.1.cells"], "\"LLn\"");
  EXPECT_EQ(values["nodes.2.cells"], "\"fbn\"");
  EXPECT_EQ(values["nodes.3.cells"], "\"...\"");
  EXPECT_EQ(values["nodes.2.lag"], "1500");
  EXPECT_EQ(values["nodes.3.cpu"], "null") << "unknown is not zero";
  view.add_sample(sample_of(2, 100, 8'000'000), instant_at(5));
  view.remove_stale_samples(instant_at(5));
  EXPECT_EQ(view.values(status)["services.keys.rate"], "100") << "node 1 was not heard for long";
}

TEST(cluster_view, counts_each_cache_read_once_although_nodes_restart_or_miss_a_sample) {
  ClusterMetricsView view;
  const auto add = [&view](uint32_t node, int64_t started_at, uint64_t hits) {
    NodeSample sample = sample_of(node, 0, 1);
    sample.started_at = Stamp::from_millis(started_at);
    sample.services.push_back({ServiceId::kCache, 0, {}, {{"hits", hits}, {"misses", 7}}});
    view.add_sample(std::move(sample), instant_at(0));
  };
  const auto end_second = [&view] {
    view.end_second();
    return view.traffic()[static_cast<size_t>(ServiceId::kCache)].hits;
  };
  add(1, 1, 1'000);
  add(2, 1, 10);
  EXPECT_EQ(end_second(), TrafficPoint::kNone);
  add(1, 1, 1'005);
  add(2, 1, 12);
  EXPECT_EQ(end_second(), 7u);
  add(1, 1, 1'006);
  add(2, 2, 100);
  EXPECT_EQ(end_second(), 1u);
}

TEST(cluster_view, the_dashboard_aggregates_many_raft_groups_into_a_bounded_number_of_cells) {
  http::ClusterStatus status;
  status.nodes.emplace_back().id = NodeId(1);
  for (uint32_t id = 0; id < 1'000; ++id) {
    http::GroupStatus group;
    group.id = GroupId(id);
    group.leader = id == 500 ? NodeId() : NodeId(id % 4 == 0 ? 1 : 2);
    group.voters = {NodeId(1), NodeId(2)};
    status.groups.push_back(group);
  }
  const std::string cells = ClusterMetricsView().values(status)["nodes.1.cells"];
  EXPECT_EQ(cells.size(), ClusterMetricsView::kCellsMax + 2);
  EXPECT_EQ(std::count(cells.begin(), cells.end(), 'n'), 1);
  EXPECT_EQ(cells.find('n'), 61u) << "the worst of a cell is shown";
  EXPECT_EQ(cells[1], '3') << "node 1 leads 3 of the first 9 groups";
}

std::string text_of(const TrafficHistory& history, int64_t after) {
  std::string text;
  http::JsonWriter json(text);
  history.write({{ServiceId::kKv, "keys"}}, after, json);
  return text;
}

TEST(history, keeps_samples_per_second_and_per_minute_including_gaps) {
  TrafficHistory history;
  const auto add = [&history](int64_t second, uint32_t requests, uint32_t p99) {
    TrafficPoints points;
    points[static_cast<size_t>(ServiceId::kKv)] = {requests, p99};
    history.add(second, points);
  };
  add(118, 10, 5);
  add(119, 20, TrafficPoint::kNone);
  add(122, 30, 7);
  EXPECT_EQ(text_of(history, 0),
            R"({"seconds":{"step":1,"end":122,"services":{"keys":{"rate":[10,20,null,null,30],)"
            R"("p99":[5,null,null,null,7]}}},)"
            R"("minutes":{"step":60,"end":60,"services":{"keys":{"rate":[15],"p99":[5]}}}})");
  EXPECT_NE(text_of(history, 119).find(R"("rate":[30])"), std::string::npos);
  for (int64_t second = 123; second < 2'000; ++second) {
    add(second, 1, 1);
  }
  const std::string text = text_of(history, 0);
  const std::string rates = text.substr(0, text.find("p99"));
  EXPECT_EQ(std::count(rates.begin(), rates.end(), '1') - 2,
            int64_t{TrafficHistory::kSecondPointsMax})
      << "besides the step and the end";
}

TEST(event_log, keeps_the_last_thousand_events_in_time_order) {
  EventLog log;
  for (int64_t n = 0; n < 1'500; ++n) {
    (void)log.add({.title = std::to_string(n)}, NodeId(1), Stamp::from_millis(2 * n));
  }
  ClusterEvent late = {.number = 1, .node = NodeId(2), .at = Stamp::from_millis(2'001)};
  log.insert(late);
  ASSERT_EQ(log.events().size(), EventLog::kEventsMax);
  EXPECT_EQ(log.events().back().number, 1'500u);
  const auto place = std::find(log.events().begin(), log.events().end(), late);
  ASSERT_NE(place, log.events().end());
  EXPECT_EQ(std::prev(place)->title, "1000");
}

}  // namespace
}  // namespace quorate::server
