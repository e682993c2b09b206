// SPDX-License-Identifier: Apache-2.0
// bench queue: measures sending, delivering and acknowledging messages over HTTP and RESP. All
// servers and the load generator share the machine's cores.
#include <algorithm>
#include <atomic>
#include <cmath>
#include <cstdio>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/format.h"
#include "bench/common/benches.h"
#include "bench/common/http.h"
#include "bench/common/peers.h"
#include "bench/common/queue_load.h"
#include "quorate/queue.h"

namespace quorate::bench {
namespace {

constexpr uint32_t kQueueNodes = 3;
constexpr size_t kBodyBytes = 1'024;
constexpr uint32_t kBatchSize = 32;
constexpr uint32_t kP50Ppm = 500'000;
constexpr uint32_t kP99Ppm = 990'000;

// The producers and consumers of a load as coroutines, which share one C++ client and use it as
// docs/reference/cpp-client.md shows.
class ClientQueueLoad {
 public:
  QueueLoadResult run(const QuorateStore& store, const QueueLoadOptions& options) {
    const auto client =
        Client::connect({.nodes = {"127.0.0.1:" + std::to_string(store.leader())}}).value();
    const auto queue_of = [&](uint32_t number) {
      return Queue(*client, options.queues[number % options.queues.size()]);
    };
    for (uint32_t number = 0; number < options.consumers; ++number) {
      (void)consume(queue_of(number)).start();
    }
    std::vector<Pending<bool>> producers;
    for (uint32_t number = 0; number < options.producers; ++number) {
      producers.push_back(produce(queue_of(number), options.plan.seconds).start());
    }
    for (Pending<bool>& producer : producers) {
      require(producer.wait().value(), "a message was not accepted");
    }
    wait_for("the acknowledgement of all messages", drained_check(store, options.queues));
    require(received_ == sent_, "a message was delivered twice or damaged");
    QueueLoadResult result;
    result.sent = result.delivered = sent_;
    return result;
  }

 private:
  Task<bool> produce(Queue queue, double seconds) {
    do {
      const Result<uint64_t> id = co_await queue.produce(body_);
      if (!id.ok()) {
        co_return false;
      }
      ++sent_;
    } while (seconds_between(started_at_, Time::now()) < seconds);
    co_return true;
  }
  // Runs until the client is closed.
  Task<bool> consume(Queue queue) {
    Queue::Messages batch;
    const ConsumeOptions consume_options = {
        .limit = kBatchSize, .wait = Duration::seconds(1), .ack = &batch};
    while (true) {
      Result<Queue::Messages> received = co_await queue.consume(consume_options);
      if (!received.ok()) {
        co_return false;
      }
      batch = std::move(*received);
      received_ += static_cast<uint64_t>(std::ranges::count(batch, body_, &QueueMessage::body));
    }
  }

  const std::string body_ = std::string(kBodyBytes, 'x');
  const Time::time_point started_at_ = Time::now();
  std::atomic<uint64_t> sent_ = 0;
  std::atomic<uint64_t> received_ = 0;
};

class QueueBench {
 public:
  QueueBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report),
        quick_(arguments.quick),
        arguments_(arguments),
        directory_(std::move(directory)) {}

  void run() {
    store_ = std::make_unique<QuorateStore>(arguments_, directory_ + "/three", kQueueNodes);
    (void)store_->leader();  // waits until the cluster has started and balanced its leaders
    measure_http();
    measure_batches();
    measure_cpu_time();
    measure_fixed_rate();
    compare_with_rabbitmq();
    compare_with_nats();
    measure_node_kill();
    store_.reset();
    measure_backlog_memory();
  }

 private:
  [[nodiscard]] bool is_short_run() const { return quick_ && arguments_.only_ids.empty(); }

  // Clients connect to all nodes over HTTP, as if through a load balancer.
  [[nodiscard]] QueueLoadOptions http_options() {
    QueueLoadOptions options;
    options.make_protocol = [] { return make_http_protocol(kBodyBytes); };
    options.queues = numbered_queues("run" + std::to_string(++runs_));
    options.plan = loopback_plan(store_->http_ports(), arguments_.by_mode(20.0, 2.5, 0.05));
    return options;
  }
  // Clients connect over RESP directly to the leader of their queue, as Redis Cluster clients do.
  [[nodiscard]] QueueLoadOptions resp_options() {
    QueueLoadOptions options = http_options();
    options.make_protocol = [] { return make_resp_protocol(kBodyBytes); };
    options.plan.target.nodes.clear();
    for (const std::string& queue : options.queues) {
      options.plan.target.nodes.push_back({"127.0.0.1", store_->leader_of_name(queue)});
    }
    return options;
  }

  QueueLoadResult run_without_faults(const QueueLoadOptions& options) {
    const double before = store_->cpu_seconds();
    QueueLoadResult result = run_queue_load(options);
    server_cpu_us_ = (store_->cpu_seconds() - before) * 1e6 /
                     static_cast<double>(std::max<uint64_t>(result.delivered, 1));
    return result;
  }

  void measure_http() {
    if (arguments_.wants("queue_http")) {
      const QueueLoadResult result = run_without_faults(http_options());
      report_.add({"queue_http",
                   "50 producers, 100 consumers, 10 queues, 1 KB, HTTP: messages sent, delivered "
                   "and acknowledged",
                   result.per_second(), "/s", 10'000, BetterDirection::kHigher, summary_of(result)},
                  result.evidence());
    }
  }
  void measure_batches() {
    if (arguments_.wants("queue_resp")) {
      QueueLoadOptions options = resp_options();
      options.batch = kBatchSize;
      const QueueLoadResult result = run_without_faults(options);
      report_.add({"queue_resp32", "the same by RESP, in batches of up to 32", result.per_second(),
                   "/s", 50'000, BetterDirection::kHigher, summary_of(result)},
                  result.evidence());
    }
  }
  [[nodiscard]] std::string summary_of(const QueueLoadResult& result) const {
    char text[200];
    std::snprintf(text, sizeof(text),
                  "send p50 %.2f p99 %.2f ms; from send to consumer p50 %.2f p99 %.2f ms; servers' "
                  "CPU %.0f us per message",
                  quantile_millis(result.latency_of(QueueLoadResult::kEnqueue), kP50Ppm),
                  quantile_millis(result.latency_of(QueueLoadResult::kEnqueue), kP99Ppm),
                  quantile_millis(result.latency_of(QueueLoadResult::kDeliver), kP50Ppm),
                  quantile_millis(result.latency_of(QueueLoadResult::kDeliver), kP99Ppm),
                  server_cpu_us_);
    return text;
  }

  // Compares ways to use a queue with the plainest: three HTTP requests for a message, to any node.
  // With --against, another program serves that baseline. The loads take turns, so that a change in
  // the speed of the machine affects all of them.
  void measure_cpu_time() {
    if (!arguments_.wants("queue_cpu")) {
      return;
    }
    std::optional<QuorateStore> baseline_store;
    if (!arguments_.baseline_program.empty()) {
      Arguments baseline_arguments = arguments_;
      baseline_arguments.server_program = arguments_.baseline_program;
      (void)baseline_store.emplace(baseline_arguments, directory_ + "/other", kQueueNodes).leader();
    }
    CostRow base = {ConsumeMode::kSeparateAck, "base", "three HTTP requests to any node", HUGE_VAL};
    CostRow rows[] = {{ConsumeMode::kCombinedAck, "any", "consume carries the ack, any node", 0.65},
                      {ConsumeMode::kCombinedAckAtLeader, "leader",
                       "consume carries the ack, at the leader", 0.65},
                      {ConsumeMode::kCppClient, "client", "one shared C++ client", 0.35}};
    for (uint32_t run = 0; run < arguments_.runs; ++run) {
      measure_cost(baseline_store ? *baseline_store : *store_, base);
      for (CostRow& row : rows) {
        measure_cost(*store_, row);
      }
    }
    report_cost(base, base);
    for (const CostRow& row : rows) {
      report_cost(row, base);
    }
  }
  enum class ConsumeMode : uint8_t { kSeparateAck, kCombinedAck, kCombinedAckAtLeader, kCppClient };
  struct CostRow {
    ConsumeMode consume_mode;
    std::string id;
    std::string description;
    double target;
    // The CPU time of all nodes for a message, in each run.
    std::vector<double> cpu_us_per_run = {};
    uint64_t sent = 0;
    uint64_t delivered = 0;
  };
  void measure_cost(const QuorateStore& store, CostRow& row) {
    QueueLoadOptions options =
        row.consume_mode == ConsumeMode::kCombinedAckAtLeader ? resp_options() : http_options();
    options.plan.seconds = arguments_.by_mode(5.0, 1, 0.05);
    options.is_drained = drained_check(store, options.queues);
    if (row.consume_mode == ConsumeMode::kCombinedAckAtLeader) {
      for (Address& node : options.plan.target.nodes) {
        node.port = QuorateStore::http_port_of(node.port);
      }
    } else {
      options.plan = loopback_plan(store.http_ports(), options.plan.seconds);
    }
    if (row.consume_mode != ConsumeMode::kSeparateAck) {
      options.make_protocol = [] { return make_combined_http_protocol(kBodyBytes); };
    }
    const double before = store.cpu_seconds();
    const QueueLoadResult result = row.consume_mode == ConsumeMode::kCppClient
                                       ? ClientQueueLoad().run(store, options)
                                       : run_queue_load(options);
    row.cpu_us_per_run.push_back((store.cpu_seconds() - before) * 1e6 /
                                 static_cast<double>(result.sent));
    row.sent += result.sent;
    row.delivered += result.delivered;
  }
  void report_cost(const CostRow& row, const CostRow& base) {
    report_.add(
        {"queue_cpu_" + row.id, "CPU time of all nodes for a message: " + row.description,
         median(row.cpu_us_per_run) / median(base.cpu_us_per_run), "x", row.target,
         BetterDirection::kLower, str_format("{} us", std::lround(median(row.cpu_us_per_run)))},
        {"messages delivered", row.delivered, row.sent});
  }

  // Measures latencies at a fixed rate, in two runs. In the first, the queues have a backlog, which
  // gives the latencies of enqueue and dequeue. In the second, consumers wait on empty queues,
  // which gives the time from enqueue to delivery.
  void measure_fixed_rate() {
    constexpr double kRate = 1'000;
    if (!arguments_.wants("queue_p50")) {
      return;
    }
    QueueLoadOptions options = http_options();
    options.plan.per_second = kRate;
    options.plan.seconds = arguments_.by_mode(10.0, 2, 0.05);
    options.backlog = arguments_.by_mode(500, 500, 150);
    const QueueLoadResult with_backlog = run_without_faults(options);
    options.queues = http_options().queues;
    options.backlog = 0;
    const QueueLoadResult without_backlog = run_without_faults(options);
    const WorkloadEvidence evidence("messages delivered",
                                    with_backlog.delivered + without_backlog.delivered,
                                    with_backlog.sent + without_backlog.sent);
    const auto add = [&](const char* id, const char* description, const Histogram& latency,
                         double target) {
      char note[60];
      std::snprintf(note, sizeof(note), "p99 %.2f ms", quantile_millis(latency, kP99Ppm));
      report_.add({id, description, quantile_millis(latency, kP50Ppm), "ms", target,
                   BetterDirection::kLower, note},
                  evidence);
    };
    add("queue_p50_send", "enqueue p50 at 1,000/s, HTTP",
        with_backlog.latency_of(QueueLoadResult::kEnqueue), 1);
    add("queue_p50_take", "dequeue p50 at 1,000/s, HTTP, from a non-empty queue",
        with_backlog.latency_of(QueueLoadResult::kDequeue), 1);
    add("queue_p50_way", "from enqueue to a waiting consumer, p50 at 1,000/s, HTTP",
        without_backlog.latency_of(QueueLoadResult::kDeliver), 2);
  }

  // RabbitMQ and NATS get the same batched workload, each over its own protocol. Like Quorate, they
  // confirm a message only after a majority has synced it. They are slow to start, so --quick skips
  // them unless --only selects them.
  static constexpr const char* kTooSlowSkipReason =
      "too slow for --quick; select it with --only to run it";
  void compare_with_rabbitmq() {
    if (!arguments_.wants("queue_rabbitmq")) {
      return;
    }
    if (is_short_run() || RabbitCluster::find_server_script().empty()) {
      return report_.skip("queue_rabbitmq_x", "against RabbitMQ quorum queues, same run",
                          is_short_run() ? kTooSlowSkipReason : "apt-get install rabbitmq-server");
    }
    const RabbitCluster rabbitmq(directory_ + "/rabbitmq");
    compare_with({"queue_rabbitmq_x", "RabbitMQ quorum queues"}, rabbitmq,
                 [] { return make_amqp_protocol(kBodyBytes); });
  }
  void compare_with_nats() {
    if (!arguments_.wants("queue_nats")) {
      return;
    }
    if (is_short_run() || find_program("nats-server").empty()) {
      return report_.skip("queue_nats_x", "against NATS JetStream, same run",
                          is_short_run()
                              ? kTooSlowSkipReason
                              : "go install github.com/nats-io/nats-server/v2@latest, and "
                                "have it in PATH");
    }
    const NatsCluster servers(directory_ + "/nats");
    compare_with({"queue_nats_x", "NATS JetStream"}, servers,
                 [] { return make_nats_protocol(kBodyBytes); });
  }
  struct RowTitle {
    const char* id;
    const char* description;
  };
  void compare_with(const RowTitle& title, const BrokerCluster& broker,
                    const QueueProtocolFactory& make_protocol) {
    broker.wait_until_ready(make_protocol, title.description);
    QueueLoadOptions load = resp_options();
    load.batch = kBatchSize;
    const QueueLoadResult quorate_result = run_queue_load(load);
    load.make_protocol = make_protocol;
    load.plan = loopback_plan(broker.ports(), load.plan.seconds);
    const QueueLoadResult broker_result = run_queue_load(load);
    char note[200];
    std::snprintf(note, sizeof(note),
                  "%.0f/s against %.0f/s; send p50 %.2f against %.2f ms; theirs: %s",
                  quorate_result.per_second(), broker_result.per_second(),
                  quantile_millis(quorate_result.latency_of(QueueLoadResult::kEnqueue), kP50Ppm),
                  quantile_millis(broker_result.latency_of(QueueLoadResult::kEnqueue), kP50Ppm),
                  broker_result.evidence().text().c_str());
    report_.add(
        {title.id, str_format("against {}, same run, in batches of up to 32", title.description),
         quorate_result.per_second() / broker_result.per_second(), "x", 1.5,
         BetterDirection::kHigher, note},
        quorate_result.evidence());
  }

  // Kills the leader of one queue under load, and measures the longest pause in deliveries.
  // Messages that were consumed but not yet acknowledged are redelivered, which is expected.
  // Producers retry each message whose outcome is unknown.
  void measure_node_kill() {
    if (!arguments_.wants("queue_killed")) {
      return;
    }
    QueueLoadOptions options = http_options();
    options.use_dedup_ids = true;
    options.lease_seconds = arguments_.by_mode(2, 2, 1);
    options.plan.seconds = arguments_.by_mode(8.0, 3, 0.1);
    const uint16_t leader = store_->leader_of_name(options.queues.front());
    options.is_drained = drained_check(*store_, options.queues);
    options.plan.inject_fault = [this, leader] { store_->kill_node(leader); };
    const QueueLoadResult result = run_queue_load(options);
    char note[160];
    std::snprintf(note, sizeof(note), "%llu messages; %llu delivered again; %llu requests failed",
                  static_cast<unsigned long long>(result.sent),
                  static_cast<unsigned long long>(result.duplicates),
                  static_cast<unsigned long long>(result.errors + result.unknown_outcomes));
    report_.add({"queue_killed_gap",
                 "one node killed: recovery (the longest that any one queue delivered nothing)",
                 result.longest_pause_ms, "ms", 1'000, BetterDirection::kLower, note},
                result.evidence());
  }

  // Measures the memory per waiting message. Beyond a limit, the node moves message bodies to
  // files. Memory then grows only by the metadata of each message, plus occasional jumps of a few
  // megabytes for a snapshot. The two samples are 1.5 million messages apart, so that those jumps
  // matter little.
  void measure_backlog_memory() {
    if (!arguments_.wants("queue_waiting")) {
      return;
    }
    if (is_short_run() && !arguments_.smoke_test) {
      return report_.skip("queue_waiting_10m", "a node with ten million messages of 1 KB",
                          kTooSlowSkipReason);
    }
    const uint32_t initial_messages = arguments_.by_mode(500'000, 500'000, 256);
    const uint32_t messages = 4 * initial_messages;
    constexpr uint32_t kProjectedMessages = 10'000'000;
    const QuorateStore store(arguments_, directory_ + "/waiting", 1);
    QueueLoadOptions options;
    options.make_protocol = [] { return make_resp_protocol(kBodyBytes); };
    options.plan = loopback_plan({store.leader()}, 0);
    options.queues = numbered_queues("bench", 1);
    options.producers = options.consumers = 4;
    options.batch = 256;
    double resident[2] = {};
    options.backlog = initial_messages;
    options.enqueue_only = true;
    uint64_t sent = run_queue_load(options).sent;
    resident[0] = store.resident_mb();
    options.backlog = messages - initial_messages;
    sent += run_queue_load(options).sent;
    resident[1] = store.resident_mb();
    const WorkloadEvidence evidence(
        "messages that wait", json_number(store.http_get("/v1/queues/bench-0"), "waiting"), sent);
    constexpr double kMebibyte = 1024 * 1024;
    const double bytes_per_message =
        (resident[1] - resident[0]) * kMebibyte / (messages - initial_messages);
    const double projected_mb =
        resident[1] + (kProjectedMessages - messages) * bytes_per_message / kMebibyte;
    char note[160];
    std::snprintf(note, sizeof(note),
                  "%.0f MB with 500,000 messages, %.0f MB with 2,000,000; extrapolated: %.0f MB "
                  "with 10,000,000",
                  resident[0], resident[1], projected_mb);
    report_.add({"queue_waiting", "memory per queued 1 KB message on one node", bytes_per_message,
                 "B", 70, BetterDirection::kLower, note},
                evidence);
    report_.add({"queue_waiting_10m", "extrapolated: a node with ten million messages",
                 projected_mb, "MB", 1'000, BetterDirection::kLower, ""},
                evidence);
  }

  Report& report_;
  const bool quick_;
  const Arguments& arguments_;
  const std::string directory_;
  std::unique_ptr<QuorateStore> store_;
  uint32_t runs_ = 0;
  double server_cpu_us_ = 0;  // the servers' CPU time per message in the last run_without_faults()
};

}  // namespace

int run_queue(const Arguments& arguments) {
  return run_bench(arguments,
                   "the load generator and all servers, each with its own log, share this machine",
                   [&arguments](Report& report, const std::string& directory) {
                     report.print_header();
                     QueueBench(report, arguments, directory).run();
                   });
}

}  // namespace quorate::bench
