// SPDX-License-Identifier: Apache-2.0
// bench embedded: the latency of put, get, delete and touch for one caller on the thread of a node
// (Database::run_on_loop), in clusters of 1, 3, 5 and 7 nodes that share the machine's cores. A
// blocking call of Database from another thread would take two thread switches longer.
//
// Each cluster size is measured with and without syncing the log. The report includes the latency
// of one sync, which is the lower bound for a synced write, and the rates of many concurrent
// callers. docs/originals.md compares the results with published ones.
//
// This file also contains the part of `bench kv` that measures reads on a follower.
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <filesystem>
#include <functional>
#include <unordered_map>

#include "base/prng.h"
#include "bench/common/bare.h"
#include "bench/common/benches.h"
#include "bench/common/link.h"
#include "bench/common/load.h"
#include "bench/common/resp_load.h"
#include "kv/api.h"

namespace quorate::bench {
namespace {

constexpr Duration kSessionTtl = Duration::seconds(1'800);

void require_ok(const Status& status) {
  if (!status.ok()) {
    fail("a request failed: " + status.to_string());
  }
}

// Simulates concurrent callers on the node's event loop. Each caller sends its next request when
// the previous request has completed.
class ConcurrentCallers {
 public:
  using Answered = std::function<void(const Status& status, uint64_t keys)>;
  using Ask = std::function<void(kv::Api& api, std::string_view key, const Answered& answered)>;

  struct LoadSpec {
    size_t requests;
    size_t keys;  // requests use the keys in turn
    size_t callers = 1;
  };
  struct CallMeasurement {
    Histogram took;     // latencies in nanoseconds
    uint64_t keys = 0;  // keys found, according to the responses

    [[nodiscard]] double micros_at(uint32_t ppm) const { return 1e3 * millis_at(took, ppm); }
    [[nodiscard]] WorkloadEvidence proof() const { return {"keys found", keys, took.count()}; }
  };

  explicit ConcurrentCallers(InProcessHost& host) : host_(host), api_(*host.node) {}

  CallMeasurement run(const LoadSpec& plan, const Ask& ask) {
    plan_ = plan;
    asked_ = {};
    sent_ = 0;
    ask_ = &ask;
    while (sent_ < std::min(plan.callers, plan.requests)) {
      next();
    }
    host_.loop.run();
    return asked_;
  }

 private:
  // Schedules the next request on the event loop. Sending it directly could recurse without limit,
  // because a request may call its callback before it returns.
  void next() {
    host_.loop.defer([this, number = sent_++] {
      const std::string key = "key:" + std::to_string(number % plan_.keys);
      const Time::time_point begin = Time::now();
      (*ask_)(api_, key, [this, begin](const Status& status, uint64_t keys) {
        asked_.took.record(nanos_between(begin, Time::now()));
        require_ok(status);
        asked_.keys += keys;
        if (sent_ < plan_.requests) {
          next();
        } else if (asked_.took.count() == plan_.requests) {
          host_.loop.stop();
        }
      });
    });
  }

  InProcessHost& host_;
  kv::Api api_;
  LoadSpec plan_ = {};
  const Ask* ask_ = nullptr;
  size_t sent_ = 0;
  CallMeasurement asked_;
};

template <class T>
auto answer_to(const ConcurrentCallers::Answered& answered) {
  return [answered](const Result<T>& answer, const state::AnswerOrigin&) {
    if constexpr (requires { answer->count; }) {
      answered(answer.status(), answer.ok() ? answer->count : 0);
    } else if constexpr (requires { answer->allowed; }) {
      answered(answer.status(), answer.ok() && answer->allowed ? 1 : 0);
    } else {
      answered(answer.status(), 1);  // this operation fails on a missing key, so it found one
    }
  };
}

const std::string kEmbeddedValue(100, 'v');

void ask_put(kv::Api& api, std::string_view key, const ConcurrentCallers::Answered& answered) {
  api.write(kv::Put{.key = key, .value = kEmbeddedValue}, {}, answer_to<kv::PutResult>(answered));
}

void ask_put_with_ttl(kv::Api& api, std::string_view key,
                      const ConcurrentCallers::Answered& answered) {
  api.write(
      kv::Put{
          .key = key, .value = kEmbeddedValue, .lifetime = kv::Expiration::lasting(kSessionTtl)},
      {}, answer_to<kv::PutResult>(answered));
}

void ask_get(kv::Api& api, std::string_view key, const ConcurrentCallers::Answered& answered) {
  api.get({.key = key}, {}, answer_to<kv::GetResult>(answered));
}

void ask_touch(kv::Api& api, std::string_view key, const ConcurrentCallers::Answered& answered) {
  api.write(kv::Touch{.key = key, .lifetime = kv::Expiration::lasting(kSessionTtl)}, {},
            answer_to<kv::TouchResult>(answered));
}

void ask_delete(kv::Api& api, std::string_view key, const ConcurrentCallers::Answered& answered) {
  api.write(kv::Delete{.key = key}, {}, answer_to<kv::DeleteResult>(answered));
}

void ask_rate_limit(kv::Api& api, std::string_view key,
                    const ConcurrentCallers::Answered& answered) {
  api.write(kv::RateLimit{.name = key, .burst = 10, .tokens = 10, .period = Duration::seconds(60)},
            {}, answer_to<kv::RateLimitResult>(answered));
}

// Starts one cluster, and measures it.
class EmbeddedBench {
 public:
  EmbeddedBench(Report& report, const Arguments& arguments, std::string id,
                const HostOptions& options)
      : report_(report),
        arguments_(arguments),
        id_(std::move(id)),
        cluster_(options, options.members),
        caller_(cluster_.host()) {}

  void measure_latencies() {
    const size_t requests = arguments_.sized(5'000, 1'000, 10);
    const auto run = [&](const ConcurrentCallers::Ask& ask) {
      return caller_.run({requests, requests}, ask);
    };
    ConcurrentCallers::CallMeasurement put = run(ask_put);
    const ConcurrentCallers::CallMeasurement get = run(ask_get);
    put.keys = get.keys;
    add_latency("put", put);
    add_latency("get", get);
    add_latency("touch", run(ask_touch));
    add_latency("delete", run(ask_delete));
  }

  void measure_rates() {
    add_rate("single", "4,096 callers put one key each",
             {.clients = arguments_.sized(4'096U, 4'096, 4), .value_bytes = 16});
    add_rate("bulk", "16 callers put 500 keys each",
             {.clients = arguments_.sized(16U, 16, 2), .value_bytes = 16, .batch = 500});
  }

  void measure_applications() {
    const size_t requests = arguments_.sized(5'000, 500, 10);
    add_latency("put_ttl", caller_.run({requests, requests}, ask_put_with_ttl));
    add_latency("rate_limit", caller_.run({requests, requests}, ask_rate_limit));
    measure_sessions();
    add_rate("batch1", "one caller puts one key", {.value_bytes = 16});
    add_rate("batch100", "one caller puts 100 keys", {.value_bytes = 16, .batch = 100});
  }

 private:
  void measure_sessions() {
    constexpr size_t kCallers = 128;
    const size_t sessions = arguments_.sized(10'000, 10'000, 10);
    const size_t requests = sessions * arguments_.sized(200, 50, 2);
    caller_.run({sessions, sessions, kCallers}, ask_put_with_ttl);
    Prng prng(1);
    const double cpu = cluster_.cpu_seconds();
    const Time::time_point begin = Time::now();
    const ConcurrentCallers::CallMeasurement asked = caller_.run(
        {requests, sessions, kCallers},
        [&prng](kv::Api& api, std::string_view key, const ConcurrentCallers::Answered& answered) {
          const auto ask = prng.bernoulli(30, 100) ? ask_put_with_ttl : ask_get;
          ask(api, key, answered);
        });
    const auto count = static_cast<double>(requests);
    report_.add_values(id_ + "_sessions", "10,000 sessions, 128 callers, 30 % writes",
                       {{"rate", count / seconds_between(begin, Time::now()), "/s"},
                        {"per_cpu", count / (cluster_.cpu_seconds() - cpu), "/cpu-s"},
                        {"p999", asked.micros_at(999'000), "us"}},
                       asked.proof());
  }

  void add_latency(const std::string& name, const ConcurrentCallers::CallMeasurement& asked) {
    report_.add_values(
        id_ + "_" + name, "one caller",
        {{"p50", asked.micros_at(500'000), "us"}, {"p99", asked.micros_at(990'000), "us"}},
        asked.proof());
  }

  void add_rate(const std::string& name, const char* what, const LoadOptions& options) {
    const LoadResult result =
        run_load(cluster_, options, Duration::millis(arguments_.sized(5'000, 1'000, 10)));
    report_.add_values(
        id_ + "_" + name, what,
        {{"rate", result.per_second(), "/s"},
         {"per_cpu", static_cast<double>(result.items) / result.cpu_seconds, "/cpu-s"}},
        *result.proof);
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string id_;
  LeaderHostedCluster cluster_;
  ConcurrentCallers caller_;
};

// Measures two baselines that do not involve Quorate: an insert into a hash table, and a synced
// disk write.
void measure_bare_writes(Report& report, const Arguments& arguments, const std::string& directory) {
  constexpr uint64_t kKeys = 10'000;
  std::unordered_map<std::string, std::string> table;
  const Time::time_point begin = Time::now();
  for (uint64_t key = 0; key < kKeys; ++key) {
    table["key:" + std::to_string(key)] = kEmbeddedValue;
  }
  report.add_values("bare", "a put into a std::unordered_map, mean",
                    {{"table", micros_since(begin) / kKeys, "us"}},
                    {"keys found", table.size(), kKeys});
  const double sync = measure_bare_sync(directory, arguments.sized(5'000, 1'000, 5)).p50_us;
  report.add_values("bare", "a write and fdatasync of 4 KiB, p50", {{"sync", sync, "us"}},
                    {"measurements without an error", sync > 0 ? 1U : 0U, 1});
}

void measure_embedded_sizes(Report& report, const Arguments& arguments,
                            const std::string& directory, bool syncs) {
  for (const uint32_t nodes : {1U, 3U, 5U, 7U}) {
    const std::string id = (syncs ? "synced_" : "unsynced_") + std::to_string(nodes);
    if (!arguments.wants(id) || (arguments.smallest && nodes > 3)) {
      continue;
    }
    const std::string own = directory + "/" + id;
    {
      EmbeddedBench bench(report, arguments, id,
                          {.members = nodes,
                           .port = take_ports(),
                           .directory = own,
                           .is_smallest = arguments.smallest,
                           .syncs = syncs});
      bench.measure_latencies();
      if (nodes == 3) {
        bench.measure_applications();
      }
      bench.measure_rates();
    }
    // Delete the files now, so that the kernel does not write their dirty pages to disk during the
    // next measurement.
    std::filesystem::remove_all(own);
  }
}

// ---- reads on a follower ------------------------------------------------------------------------
//
// These measurements time reads by an application that embeds a follower, on that node's thread.
// The other two nodes are separate processes, and one of them leads every group.
//
// An eventual read uses the local replica, however stale it is. A bounded read uses the local
// replica if that is known to lag the leader by at most kBound. If not, the read contacts the
// leader, after which bounded reads are local again for a while. Reads at the consistency level
// `follower` always wait for the leader, and are not measured.

constexpr uint32_t kLeader = 2;
constexpr size_t kKeysAtOnce = 500;
// Reads are timed in batches ("runs") of this size, because one read is faster than reading the
// clock.
constexpr size_t kReadsOfRun = 100;
constexpr Duration kBound = Duration::millis(100);

HostOptions options_of(HostOptions options, uint32_t node) {
  options.id = node;
  options.priority = node == kLeader ? 10 : 0;
  options.prefer = node == kLeader ? 0 : kLeader;
  return options;
}

class FollowerReadBench {
 public:
  FollowerReadBench(const Arguments& arguments, const HostOptions& options)
      : runs_(arguments.sized(5'000, 5'000, 5)),
        leader_(options_of(options, kLeader)),
        other_(options_of(options, 3)),
        host_(options_of(options, 1)),
        api_(*host_.node) {
    const size_t keys = arguments.sized(10'000, 10'000, kKeysAtOnce);
    for (size_t number = 0; number < keys; ++number) {
      keys_.push_back("key:" + digits_of(number * 7'919 % keys));
    }
  }

  // Waits until this node is a follower in every group. Then stores the keys, and waits until they
  // are replicated to this node.
  void prepare() {
    host_.await("the node to become a follower", [this] { return follows(); });
    store();
    host_.await("the node to have all keys", [this] { return has_all(); });
  }

  // Returns the median time per read over many batches of reads. Each batch takes one iteration of
  // the event loop, so that the node can handle Raft messages in between. Batches in which a read
  // had to ask the leader are included.
  [[nodiscard]] double median_micros(state::ReadMode mode) {
    took_.clear();
    here_ = answered_ = 0;
    host_.loop.defer([this, mode] { run(mode); });
    host_.loop.run();
    host_.await("the reads", [this] { return answered_ == runs_ * kReadsOfRun; });
    require(std::ranges::none_of(host_.node->group_ids(),
                                 [this](GroupId id) { return host_.node->group(id)->leads(); }),
            "the node became a leader while follower reads were being measured");
    std::ranges::sort(took_);
    return took_[runs_ / 2];
  }
  [[nodiscard]] WorkloadEvidence proof() const {
    return {"keys found", answered_, runs_ * kReadsOfRun};
  }
  [[nodiscard]] std::string note() const {
    char text[120];
    std::snprintf(text, sizeof(text), "%zu keys, 3 nodes; %.2f%% served locally without waiting",
                  keys_.size(),
                  100.0 * static_cast<double>(here_) / static_cast<double>(answered_));
    return text;
  }

 private:
  [[nodiscard]] bool follows() {
    node::Node& node = *host_.node;
    bool all = !node.bootstrapper().is_pending() && node.group_ids().size() >= node.groups();
    for (const GroupId id : node.group_ids()) {
      if (node.group(id)->raft().leader() != NodeId(kLeader)) {
        all = false;
        if (node.group(id)->leads()) {
          (void)node.group(id)->transfer(NodeId(kLeader));
        }
      }
    }
    return all;
  }

  void store() {
    const std::string value(100, 'v');
    for (size_t begin = 0; begin < keys_.size(); begin += kKeysAtOnce) {
      for (size_t at = begin; at < begin + kKeysAtOnce; ++at) {
        api_.write(kv::Put{.key = keys_[at], .value = value}, {},
                   [this](const Result<kv::PutResult>& written, const state::AnswerOrigin&) {
                     require_ok(written.status());
                     ++stored_;
                   });
      }
      host_.await("the writes", [&] { return stored_ == begin + kKeysAtOnce; });
    }
  }

  [[nodiscard]] bool has_all() {
    size_t found = 0;
    for (const std::string& key : keys_) {
      api_.get({.key = key}, {.mode = {state::Consistency::kEventual, {}}},
               [&found](const Result<kv::GetResult>& result, const state::AnswerOrigin&) {
                 if (result.ok()) {
                   ++found;
                 }
               });
    }
    return found == keys_.size();
  }

  void run(state::ReadMode mode) {
    const kv::ReadOptions options{.mode = mode};
    const size_t first = took_.size() * kReadsOfRun;
    in_run_ = true;
    const Time::time_point begin = Time::now();
    for (size_t read = first; read < first + kReadsOfRun; ++read) {
      api_.get({.key = keys_[read % keys_.size()]}, options,
               [this](const Result<kv::GetResult>& found, const state::AnswerOrigin& origin) {
                 require_ok(found.status());
                 ++answered_;
                 if (in_run_ && origin.node == NodeId(1)) {
                   ++here_;
                 }
               });
    }
    took_.push_back(micros_since(begin) / kReadsOfRun);
    in_run_ = false;
    if (took_.size() < runs_) {
      host_.loop.defer([this, mode] { run(mode); });
    } else {
      host_.loop.stop();
    }
  }

  const size_t runs_;
  NodeProcess leader_;
  NodeProcess other_;
  InProcessHost host_;
  kv::Api api_;
  std::vector<std::string> keys_;
  std::vector<double> took_;
  size_t stored_ = 0;
  size_t answered_ = 0;
  size_t here_ = 0;
  bool in_run_ = false;
};

}  // namespace

void run_kv_reads(Report& report, const Arguments& arguments, const std::string& directory) {
  const bool eventual = arguments.wants("kv_eventual_read");
  const bool bounded = arguments.wants("kv_bounded_read");
  if (!eventual && !bounded) {
    return;
  }
  FollowerReadBench reads(
      arguments,
      {.port = take_ports(), .directory = directory + "/reads", .is_smallest = arguments.smallest});
  reads.prepare();
  const auto add = [&](const char* id, const char* what, state::ReadMode mode) {
    const double micros = reads.median_micros(mode);
    report.add({id, what, micros, "us", 1, BetterDirection::kLower, reads.note()}, reads.proof());
  };
  if (eventual) {
    add("kv_eventual_read", "eventual read on a follower's thread, p50",
        {state::Consistency::kEventual, {}});
  }
  if (bounded) {
    add("kv_bounded_read", "bounded read (100 ms) on a follower's thread, p50",
        {state::Consistency::kBounded, kBound});
  }
}

int run_embedded(const Arguments& arguments) {
  return run_bench(
      arguments,
      "callers run on the leader's thread; the other nodes are processes on this machine",
      [&arguments](Report& report, const std::string& directory) {
        report.header();
        if (arguments.wants("bare")) {
          measure_bare_writes(report, arguments, directory);
        }
        for (const bool syncs : {true, false}) {
          measure_embedded_sizes(report, arguments, directory, syncs);
        }
      });
}

}  // namespace quorate::bench
