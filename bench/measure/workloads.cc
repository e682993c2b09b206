// SPDX-License-Identifier: Apache-2.0
#include "bench/measure/workloads.h"

#include <algorithm>
#include <chrono>
#include <cmath>
#include <thread>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "bench/common/key_load.h"
#include "bench/common/lock_load.h"
#include "bench/common/queue_load.h"
#include "bench/common/stream_load.h"
#include "bench/common/task_load.h"
#include "bench/measure/results.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"

namespace quorate::bench {
namespace {

constexpr uint32_t kUsualQueues = 10;
constexpr size_t kPreloadBytesMax = 256 << 10;  // of one request
constexpr auto kSetUpPollInterval = std::chrono::milliseconds(50);

Route route_of(const WorkloadContext& context, Route usual = Route::kLeader) {
  return context.settings.route.value_or(usual);
}

LoadPlan plan_of(const WorkloadContext& context, const LoadTarget& target, std::string step = {}) {
  return {.target = target,
          .seconds = context.settings.seconds,
          .per_second = context.settings.per_second,
          .warm_up_seconds = context.settings.warm_up_seconds,
          .is_interrupted = context.is_interrupted,
          .on_progress = [&context, step](const LoadProgress& progress) {
            context.on_progress(step, progress);
          }};
}

boost::json::object settings_of(uint32_t clients, Route route) {
  return {{"clients", clients}, {"route", kRouteNames[static_cast<size_t>(route)]}};
}

bool should_continue(const WorkloadContext& context, const WorkloadResult& result) {
  return !context.is_interrupted() && std::ranges::all_of(result.steps, &LoadStats::has_passed);
}

// Returns the groups over which --partitions spreads the objects, or none without that flag.
Result<std::vector<uint32_t>> partition_groups(const WorkloadContext& context) {
  const uint32_t count = context.settings.partitions.value_or(0);
  if (count != kAllGroups && count > context.cluster.data_groups().size()) {
    return Status(Code::kInvalidArgument, str_format("--partitions: the cluster has only {} groups",
                                                     context.cluster.data_groups().size()));
  }
  return context.cluster.choose_groups(count);
}

// Returns `count` numbers such that the names `prefix` + number fall on `groups` in turn.
std::vector<uint32_t> numbers_in_groups(const WorkloadContext& context, const std::string& prefix,
                                        const std::vector<uint32_t>& groups, size_t count) {
  const std::vector<uint32_t>& all = context.cluster.data_groups();
  std::vector<uint32_t> numbers;
  for (uint32_t number = 0; numbers.size() < count; ++number) {
    const uint16_t slot = slot_of(prefix + std::to_string(number));
    if (all[partition_of_slot(slot, static_cast<uint32_t>(all.size()))] ==
        groups[numbers.size() % groups.size()]) {
      numbers.push_back(number);
    }
  }
  return numbers;
}

// ---- keys and the cache -------------------------------------------------------------------------

Status create_keyspace(const WorkloadContext& context, const std::string& name) {
  const Result<std::vector<uint32_t>> groups = partition_groups(context);
  RETURN_IF_ERROR(groups);
  boost::json::object keyspace = {{"name", name}};
  if (!groups->empty()) {
    keyspace["partitions"] = groups->size();
    keyspace["groups"] = boost::json::array(groups->begin(), groups->end());
  }
  RETURN_IF_ERROR(call_json(context.http, "POST /v1/keyspaces", keyspace));
  return Status::success();
}

// Returns the group of each partition of a keyspace.
Result<std::vector<uint32_t>> keyspace_groups(const WorkloadContext& context,
                                              const std::string& name) {
  const Result<boost::json::object> page = call_json(
      context.http, "GET /v1/keyspaces?placement=true&after=" + name.substr(0, name.size() - 1));
  RETURN_IF_ERROR(page);
  std::vector<uint32_t> groups;
  for (const boost::json::value& keyspace : cli::get_list(*page, "keyspaces")) {
    if (cli::get_bytes(keyspace.as_object(), "name") != name) {
      continue;
    }
    for (const boost::json::value& partition : cli::get_list(keyspace.as_object(), "placement")) {
      groups.push_back(partition.at("group").to_number<uint32_t>());
    }
  }
  if (groups.empty()) {
    return Status(Code::kUnavailable, str_format("the keyspace {} is not ready", name));
  }
  return groups;
}

KeyLoadOptions key_options(const WorkloadContext& context, KeyLoadOptions options) {
  options.key_prefix = context.objects.key_prefix();
  options.clients = context.settings.clients.value_or(options.clients);
  options.value_bytes = context.settings.value_bytes.value_or(options.value_bytes);
  const auto keys_max = static_cast<uint32_t>(kStoredBytesMax / options.value_bytes);
  options.keys = context.settings.objects.value_or(std::min(options.keys, keys_max));
  return options;
}

// Returns the target of the load, and sets the number of partitions in `options`.
Result<LoadTarget> keyspace_target(const WorkloadContext& context, KeyLoadOptions& options,
                                   Route route) {
  const Result<std::vector<uint32_t>> groups = keyspace_groups(context, options.keyspace);
  RETURN_IF_ERROR(groups);
  options.partitions = static_cast<uint32_t>(groups->size());
  Result<LoadTarget> target = context.cluster.target(options.protocol, route, *groups);
  RETURN_IF_ERROR(target);
  target->login.push_back({"KV.USE", options.keyspace});
  return target;
}

Status store_initial_values(const WorkloadContext& context, const KeyLoadOptions& options,
                            KeyLoad& load) {
  const size_t batch = std::min<size_t>(500, kPreloadBytesMax / options.value_bytes);
  for (size_t key = 0; key < options.keys;) {
    boost::json::array items;
    for (; key < options.keys && items.size() < batch; ++key) {
      items.push_back({{"key", load.key_name(key)}, {"value", load.initial_value(key)}});
    }
    RETURN_IF_ERROR(call_json(context.http, "POST /v1/kv:put_many?keyspace=" + options.keyspace,
                              {{"items", std::move(items)}}));
  }
  return Status::success();
}

WorkloadResult describe_keys(const KeyLoadOptions& options, Route route, std::string_view action) {
  WorkloadResult result = {
      str_format("{} {} {} keys of {} bytes.", cli::pluralize(options.clients, "client"), action,
                 grouped_digits(options.keys), options.value_bytes),
      settings_of(options.clients, route)};
  result.settings.insert({{"objects", options.keys}, {"size", options.value_bytes}});
  return result;
}

// Adds the result of reading all written keys back to the last step.
void check_written_keys(KeyLoad& load, const LoadTarget& target, WorkloadResult& result) {
  if (result.steps.empty() || !result.steps.back().has_passed()) {
    return;
  }
  LoadStats& last = result.steps.back();
  const LoadStats read_back = load.read_back({target});
  last.checks.append_range(read_back.checks);
  last.errors += read_back.errors;
  const bool has_reads = last.operations[KeyLoad::kRead].latency.count() > 0;
  if (last.has_passed()) {
    last.checks.push_back({true, has_reads
                                     ? "no read was stale, and no write was lost"
                                     : "the written keys were read back, and no write was lost"});
  }
}

Result<WorkloadResult> measure_keys(const WorkloadContext& context) {
  KeyLoadOptions options =
      key_options(context, {.protocol = LoadProtocol::kResp, .clients = 50, .skew = 0});
  if (context.settings.partitions) {
    options.keyspace = context.objects.keyspace();
    RETURN_IF_ERROR(context.objects.claim(ObjectKind::kKeyspace));
    RETURN_IF_ERROR(create_keyspace(context, options.keyspace));
  } else {
    RETURN_IF_ERROR(context.objects.claim(ObjectKind::kKeys));
  }
  const Result<LoadTarget> target = keyspace_target(context, options, route_of(context));
  RETURN_IF_ERROR(target);
  KeyLoad load(options);
  RETURN_IF_ERROR(store_initial_values(context, options, load));
  WorkloadResult result = describe_keys(options, route_of(context), "used SET and GET on");
  for (const auto& [step, reads_percent] : {std::pair("put", 0U), std::pair("get", 100U)}) {
    if (context.settings.wants_step(step) && should_continue(context, result)) {
      result.steps.push_back(load.run(plan_of(context, *target, step), reads_percent));
    }
  }
  check_written_keys(load, *target, result);
  return result;
}

// Returns the share of all reads so far that their node has served from its own memory.
std::optional<double> hit_percent(const WorkloadContext& context) {
  const Result<boost::json::object> region =
      call_json(context.http, "GET /v1/caches/" + context.objects.region());
  if (!region.ok()) {
    return std::nullopt;
  }
  uint64_t hits = 0;
  uint64_t misses = 0;
  for (const boost::json::value& node : cli::get_list(*region, "nodes")) {
    hits += cli::get_number(node.as_object(), "hits");
    misses += cli::get_number(node.as_object(), "misses");
  }
  if (hits + misses == 0) {
    return std::nullopt;
  }
  return 100.0 * static_cast<double>(hits) / static_cast<double>(hits + misses);
}

Result<WorkloadResult> measure_cache(const WorkloadContext& context) {
  KeyLoadOptions options = key_options(context, {.keyspace = context.objects.region()});
  RETURN_IF_ERROR(context.objects.claim(ObjectKind::kRegion));
  RETURN_IF_ERROR(create_keyspace(context, options.keyspace));
  RETURN_IF_ERROR(call_json(context.http, "PUT /v1/caches/" + options.keyspace,
                            {{"entries_max", kCacheCapacity}, {"eviction", "lru"}}));
  const Route route = route_of(context, Route::kAny);
  const Result<LoadTarget> target = keyspace_target(context, options, route);
  RETURN_IF_ERROR(target);
  KeyLoad load(options);
  RETURN_IF_ERROR(store_initial_values(context, options, load));
  WorkloadResult result = describe_keys(options, route, "read and wrote");
  result.description += " 80 % of the requests were reads, and each node cached 1,000 keys.";
  result.rate_operations = {"read", "write"};
  result.steps.push_back(load.run(plan_of(context, *target), kCacheReadsPercent));
  if (const std::optional<double> percent = hit_percent(context)) {
    result.steps.back().counters.push_back({"hit_percent", *percent, "%"});
  }
  check_written_keys(load, *target, result);
  return result;
}

// ---- locks and queues ---------------------------------------------------------------------------

Result<WorkloadResult> measure_locks(const WorkloadContext& context) {
  const Result<std::vector<uint32_t>> groups = partition_groups(context);
  RETURN_IF_ERROR(groups);
  const Result<LoadTarget> target =
      context.cluster.target(LoadProtocol::kHttp, route_of(context), context.cluster.data_groups());
  RETURN_IF_ERROR(target);
  LockLoadOptions options = {.plan = plan_of(context, *target),
                             .protocol = LoadProtocol::kHttp,
                             .name = context.objects.lock_prefix()};
  options.clients = context.settings.clients.value_or(options.clients);
  options.resources = context.settings.objects.value_or(options.resources);
  if (!groups->empty()) {
    options.domains = numbers_in_groups(context, "", *groups, groups->size());
  }
  for (const uint32_t domain : options.domains) {
    RETURN_IF_ERROR(context.objects.claim(ObjectKind::kLocks, std::to_string(domain)));
  }
  WorkloadResult result = {
      str_format("{} acquired and released {}. 60 % of the requests were for a shared lock.",
                 cli::pluralize(options.clients, "client"),
                 cli::pluralize(options.resources, "lock")),
      settings_of(options.clients, route_of(context)),
      {run_lock_load(options)},
      {"acquire", "release"}};
  result.settings["objects"] = options.resources;
  return result;
}

bool are_queues_empty(client::HttpClient& http, const std::vector<std::string>& queues) {
  return std::ranges::all_of(queues, [&http](const std::string& queue) {
    const Result<boost::json::object> counts = call_json(http, "GET /v1/queues/" + queue);
    if (!counts.ok()) {
      return counts.status().code() == Code::kNotFound;
    }
    return cli::get_number(*counts, "waiting") + cli::get_number(*counts, "in_flight") == 0;
  });
}

Result<std::vector<std::string>> create_queues(const WorkloadContext& context, uint32_t count) {
  const Result<std::vector<uint32_t>> groups = partition_groups(context);
  RETURN_IF_ERROR(groups);
  std::vector<std::string> queues = numbered_queues(context.objects.name(), count);
  if (!groups->empty()) {
    const std::string prefix = context.objects.name() + "-";
    std::ranges::transform(numbers_in_groups(context, prefix, *groups, count), queues.begin(),
                           [&prefix](uint32_t number) { return prefix + std::to_string(number); });
  }
  RETURN_IF_ERROR(context.objects.claim(ObjectKind::kQueues));
  for (const std::string& queue : queues) {
    RETURN_IF_ERROR(call_json(context.http, "PUT /v1/queues/" + queue, {{"deliveries_max", 0}}));
  }
  return queues;
}

Result<WorkloadResult> measure_queues(const WorkloadContext& context) {
  const uint32_t clients = context.settings.queue_clients();
  const uint32_t producers = context.settings.queue_producers();
  const uint32_t count = context.settings.objects.value_or(std::min(producers, kUsualQueues));
  const uint32_t bytes = context.settings.value_bytes.value_or(1'024);
  const Result<LoadTarget> target =
      context.cluster.target(LoadProtocol::kHttp, route_of(context), context.cluster.data_groups());
  RETURN_IF_ERROR(target);
  const Result<std::vector<std::string>> queues = create_queues(context, count);
  RETURN_IF_ERROR(queues);
  if (!context.settings.objects && count < kUsualQueues) {
    context.say(str_format("Each queue needs a producer, so {} clients use {} instead of {}.",
                           clients, cli::pluralize(count, "queue"), kUsualQueues));
  }
  const QueueLoadOptions options = {
      .plan = plan_of(context, *target),
      .make_protocol = [bytes] { return make_combined_http_protocol(bytes); },
      .queues = *queues,
      .spreads_clients = true,
      .producers = producers,
      .consumers = clients - producers,
      .lease_seconds = static_cast<uint32_t>(std::ceil(target->timeout_seconds)),
      .backlog_max = kStoredBytesMax / std::max(bytes, 1'024U),
      .is_drained = [&] { return are_queues_empty(context.http, *queues); }};
  WorkloadResult result = {str_format("{} and {} used {} with messages of {} bytes.",
                                      cli::pluralize(producers, "producer"),
                                      cli::pluralize(options.consumers, "consumer"),
                                      cli::pluralize(count, "queue"), bytes),
                           settings_of(clients, route_of(context)),
                           {run_queue_load(options)},
                           {"deliver"}};
  result.settings.insert({{"objects", count}, {"size", bytes}});
  return result;
}

// ---- tasks and streams --------------------------------------------------------------------------

Result<WorkloadResult> measure_tasks(const WorkloadContext& context) {
  const Result<LoadTarget> target =
      context.cluster.target(LoadProtocol::kHttp, route_of(context), context.cluster.data_groups());
  RETURN_IF_ERROR(target);
  RETURN_IF_ERROR(context.objects.claim(ObjectKind::kTasks));
  TaskLoadOptions options = {.pool = context.objects.name(),
                             .consistency = context.settings.consistency};
  options.clients = context.settings.clients.value_or(options.clients);
  options.queried_tasks = context.settings.objects.value_or(options.queried_tasks);
  WorkloadResult result = {
      str_format(
          "{} registered workers, submitted tasks, updated the status of workers, and queried "
          "single tasks with the consistency '{}'.",
          cli::pluralize(options.clients, "client"), options.consistency),
      settings_of(options.clients, route_of(context))};
  result.settings.insert(
      {{"objects", options.queried_tasks}, {"consistency", options.consistency}});
  TaskLoad load(options);
  for (size_t at = 0; at < std::size(kTaskOperationNames); ++at) {
    const char* const step = kTaskOperationNames[at];
    if (context.settings.wants_step(step) && should_continue(context, result)) {
      result.steps.push_back(
          load.run(plan_of(context, *target, step), static_cast<TaskOperation>(at)));
    }
  }
  return result;
}

// A worker that has just started, or has lost its lease, gets a moment to register.
Status check_stream_workers(const WorkloadContext& context, double wait_seconds) {
  const std::string& pool = context.settings.stream_pool;
  const auto has_free_slot = [](const boost::json::value& worker) {
    return cli::get_number(worker.as_object(), "jobs") <
           cli::get_number(worker.as_object(), "slots");
  };
  const Time::time_point begin = Time::now();
  do {
    const Result<boost::json::object> list =
        call_json(context.http, "GET /v1/stream-workers?pool=" + percent_encode(pool));
    RETURN_IF_ERROR(list);
    if (std::ranges::any_of(cli::get_list(*list, "workers"), has_free_slot)) {
      return Status::success();
    }
    std::this_thread::sleep_for(kSetUpPollInterval);
  } while (!context.is_interrupted() && seconds_between(begin, Time::now()) < wait_seconds);
  return {Code::kPreconditionFailed,
          str_format("the pool '{}' has no stream worker with a free slot; start one with "
                     "'quorate stream worker'",
                     pool)};
}

// Submits the job, and waits until a marker has passed through it.
Status start_stream_job(const WorkloadContext& context, const StreamLoadOptions& options) {
  const std::string job = "/v1/jobs/" + options.name;
  const std::string& pool = context.settings.stream_pool;
  const Result<client::HttpResponse> appended = context.http.call(
      {.method = "POST",
       .target = "/v1/redis?keyspace=default",
       .body = str_format("XADD {} * number {}", options.input_key(), kStreamStartMarker),
       .idempotent = true});
  RETURN_IF_ERROR(appended);
  if (appended->body.starts_with('-')) {
    return {Code::kPreconditionFailed, std::string(trim(appended->body, "-\r\n"))};
  }
  RETURN_IF_ERROR(call_json(context.http, "POST " + job + "/submit",
                            {{"script", options.script()}, {"pool", pool}}));
  const Time::time_point begin = Time::now();
  while (!call_json(context.http, "GET /v1/kv/" + options.output_key()).ok()) {
    const Result<boost::json::object> status =
        call_json(context.http, "GET " + job + "?pool=" + percent_encode(pool));
    RETURN_IF_ERROR(status);
    if (cli::get_number(*status, "failures") > 0 || cli::get_bytes(*status, "state") == "failed") {
      return {Code::kPreconditionFailed,
              "the stream worker cannot run the job: " + cli::get_bytes(*status, "error")};
    }
    if (context.is_interrupted() ||
        seconds_between(begin, Time::now()) > 3 * options.plan.target.timeout_seconds) {
      return {Code::kPreconditionFailed, "no stream worker has started the job"};
    }
    std::this_thread::sleep_for(kSetUpPollInterval);
  }
  return Status::success();
}

Result<WorkloadResult> measure_streams(const WorkloadContext& context) {
  const Result<std::vector<uint32_t>> groups = keyspace_groups(context, "default");
  RETURN_IF_ERROR(groups);
  Result<LoadTarget> target =
      context.cluster.target(LoadProtocol::kResp, route_of(context), *groups);
  RETURN_IF_ERROR(target);
  RETURN_IF_ERROR(check_stream_workers(context, target->timeout_seconds / 5));
  target->login.push_back({"KV.USE", "default"});
  StreamLoadOptions options = {plan_of(context, *target), context.objects.name()};
  options.producers = context.settings.clients.value_or(options.producers);
  options.record_bytes = context.settings.value_bytes.value_or(options.record_bytes);
  RETURN_IF_ERROR(context.objects.claim(ObjectKind::kStreamJob));
  RETURN_IF_ERROR(start_stream_job(context, options));
  WorkloadResult result = {
      str_format(
          "{} appended records of {} bytes to a Redis stream. An SQL job filtered and mapped "
          "them, and wrote each result exactly once to another stream.",
          cli::pluralize(options.producers, "client"), options.record_bytes),
      settings_of(options.producers, route_of(context)),
      {run_stream_load(options)},
      {"process"}};
  result.settings["size"] = options.record_bytes;
  return result;
}

}  // namespace

std::span<const Workload> workloads() {
  static constexpr Workload kWorkloads[] = {
      {"keys", measure_keys},   {"locks", measure_locks}, {"queues", measure_queues},
      {"cache", measure_cache}, {"tasks", measure_tasks}, {"streams", measure_streams}};
  return kWorkloads;
}

std::string required_grants(std::string_view load, const MeasureSettings& settings) {
  if (load == "cache" || (load == "keys" && settings.partitions)) {
    return "the grant admin";
  }
  if (load == "streams") {
    return "the grants writer:stream: and writer:kv:";
  }
  if (load == "locks") {
    return str_format("the grant writer:lock:{}{}", settings.prefix,
                      settings.partitions ? " with --keyspace '*'" : "");
  }
  if (load == "keys") {
    return "the grant writer:kv:" + settings.prefix;
  }
  return str_format("the grant admin:{}:{}", load == "queues" ? "queue" : "task", settings.prefix);
}

}  // namespace quorate::bench
