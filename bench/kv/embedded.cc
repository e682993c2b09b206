// SPDX-License-Identifier: Apache-2.0
// bench embedded: the latency of put, get, delete and touch for one caller on the thread of a node
// (Database::run_on_loop), in clusters of 1, 3, 5 and 7 nodes that share the machine's cores. The
// blocking calls of Database add two thread switches to this.
//
// The targets are the published results of Concord, another embedded replicated store, measured on
// a different machine and without syncing each write. Our writes are durable on a majority before
// they return. Such a comparison is only a rough guide. The report includes the latency of one
// sync, which is the lower bound for a write.
//
// This file also has the rows of bench kv for reads on a follower.
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <functional>
#include <limits>

#include "bench/common/bare.h"
#include "bench/common/benches.h"
#include "bench/common/link.h"
#include "bench/common/load.h"
#include "bench/common/resp_load.h"
#include "kv/api.h"

namespace quorate::bench {
namespace {

constexpr double kNothing = std::numeric_limits<double>::infinity();  // no result was published

struct Size {
  uint32_t nodes;
  double put_us;
  double get_us;
  double delete_us;
  double touch_us;
};
constexpr Size kSizes[] = {{1, 190, 35, 180, 200},
                           {3, 780, 35, 750, 800},
                           {5, 1'250, 35, 1'200, 1'300},
                           {7, 1'750, 35, kNothing, kNothing}};

void require_ok(const Status& status) {
  if (!status.ok()) {
    fail("a request failed: " + status.to_string());
  }
}

// Sends requests one at a time, each as soon as the previous one has completed.
class Caller {
 public:
  using Answered = std::function<void(const Status& status, uint64_t keys)>;
  using Ask = std::function<void(kv::Api& api, std::string_view key, const Answered& answered)>;

  Caller(Host& host, size_t requests) : host_(host), api_(*host.node), requests_(requests) {}

  struct Asked {
    std::vector<double> took;  // latencies in microseconds, sorted
    uint64_t keys = 0;         // keys found, according to the responses
  };

  Asked run(const Ask& ask) {
    took_.clear();
    keys_ = 0;
    ask_ = &ask;
    next();
    host_.loop.run();
    std::sort(took_.begin(), took_.end());
    return {took_, keys_};
  }

 private:
  // Schedules the next request on the event loop. Sending it directly could recurse without limit,
  // because a request may call its callback before it returns.
  void next() {
    host_.loop.defer([this] {
      char key[32];
      std::snprintf(key, sizeof(key), "key:%09zu", took_.size());
      const Time::time_point begin = Time::now();
      (*ask_)(api_, key, [this, begin](const Status& status, uint64_t keys) {
        took_.push_back(micros_since(begin));
        require_ok(status);
        keys_ += keys;
        if (took_.size() < requests_) {
          next();
        } else {
          host_.loop.stop();
        }
      });
    });
  }

  Host& host_;
  kv::Api api_;
  const size_t requests_;
  const Ask* ask_ = nullptr;
  std::vector<double> took_;
  uint64_t keys_ = 0;
};

template <class T>
auto answer_to(const Caller::Answered& answered) {
  return [answered](const Result<T>& answer, const state::Origin&) {
    if constexpr (requires { answer->count; }) {
      answered(answer.status(), answer.ok() ? answer->count : 0);
    } else {
      answered(answer.status(), 1);  // this operation fails on a missing key, so it found one
    }
  };
}

class EmbeddedBench {
 public:
  EmbeddedBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report),
        arguments_(arguments),
        requests_(arguments.sized(5'000, 1'000, 10)),
        directory_(std::move(directory)) {}

  void run() {
    for (const Size& size : kSizes) {
      const std::string behind = "_" + std::to_string(size.nodes);
      if (std::ranges::any_of(Words{"put", "get", "touch", "delete"},
                              [&](const auto& verb) { return arguments_.wants(verb + behind); })) {
        measure(size, behind);
      }
    }
  }

 private:
  void measure(const Size& size, const std::string& behind) {
    HostOptions options;
    options.directory = directory_ + "/nodes" + behind;
    options.port = take_ports();
    options.is_smallest = arguments_.smallest;
    Cluster cluster(options, size.nodes);
    Caller caller(cluster.host(), requests_);
    const std::string value(100, 'v');
    const Caller::Asked put =
        caller.run([&](kv::Api& api, std::string_view key, const Caller::Answered& answered) {
          api.write(kv::Put{.key = key, .value = value}, {}, answer_to<kv::Written>(answered));
        });
    const Caller::Asked get =
        caller.run([](kv::Api& api, std::string_view key, const Caller::Answered& answered) {
          api.get({.key = key}, {}, answer_to<kv::Found>(answered));
        });
    row("put", size.nodes, size.put_us, {put.took, get.keys});
    row("get", size.nodes, size.get_us, get);
    row("touch", size.nodes, size.touch_us,
        caller.run([](kv::Api& api, std::string_view key, const Caller::Answered& answered) {
          api.write(
              kv::Touch{.key = key, .lifetime = kv::Lifetime::lasting(Duration::seconds(1'800))},
              {}, answer_to<kv::Touched>(answered));
        }));
    row("delete", size.nodes, size.delete_us,
        caller.run([](kv::Api& api, std::string_view key, const Caller::Answered& answered) {
          api.write(kv::Delete{.key = key}, {}, answer_to<kv::Removed>(answered));
        }));
  }

  void row(const std::string& verb, uint32_t nodes, double bar, const Caller::Asked& asked) {
    const std::string id = verb + "_" + std::to_string(nodes);
    if (!arguments_.wants(id)) {
      return;
    }
    char note[64];
    std::snprintf(note, sizeof(note), "p99 %.1f us", asked.took[requests_ * 99 / 100]);
    report_.add({id, verb + ", nodes: " + std::to_string(nodes), asked.took[requests_ / 2], "us",
                 bar, Better::kLower, note},
                {"keys found", asked.keys, requests_});
  }

  Report& report_;
  const Arguments& arguments_;
  const size_t requests_;
  const std::string directory_;
};

// ---- reads on a follower ------------------------------------------------------------------------
//
// These measurements time reads by an application that embeds a follower, on that node's thread.
// The other two nodes are separate processes, and one of them leads every group.
//
// An eventual read uses the local replica as it is. A bounded read uses the local replica while it
// is provably no more than kBound behind the leader; otherwise the read asks the leader, which
// renews that guarantee. Reads at the consistency level `follower` always wait for the leader, and
// are not measured.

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

class FollowerReads {
 public:
  FollowerReads(const Arguments& arguments, const HostOptions& options)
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

  // Stores the keys, and waits until this node is a follower in every group and has all of them.
  void prepare() {
    host_.await("the node to follow", [this] { return follows(); });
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
            "the node has become a leader");
    std::ranges::sort(took_);
    return took_[runs_ / 2];
  }
  [[nodiscard]] Proof proof() const { return {"keys found", answered_, runs_ * kReadsOfRun}; }
  [[nodiscard]] std::string note() const {
    char text[120];
    std::snprintf(text, sizeof(text), "%zu keys, 3 nodes; %.2f%% answered by this one at once",
                  keys_.size(),
                  100.0 * static_cast<double>(here_) / static_cast<double>(answered_));
    return text;
  }

 private:
  [[nodiscard]] bool follows() {
    node::Node& node = *host_.node;
    bool all = !node.founding().is_pending() && node.group_ids().size() >= node.groups();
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
                   [this](const Result<kv::Written>& written, const state::Origin&) {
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
               [&found](const Result<kv::Found>& result, const state::Origin&) {
                 found += result.ok() ? 1 : 0;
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
               [this](const Result<kv::Found>& found, const state::Origin& origin) {
                 require_ok(found.status());
                 ++answered_;
                 here_ += in_run_ && origin.node == NodeId(1) ? 1 : 0;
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
  Child leader_;
  Child other_;
  Host host_;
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
  FollowerReads reads(
      arguments,
      {.port = take_ports(), .directory = directory + "/reads", .is_smallest = arguments.smallest});
  reads.prepare();
  const auto add = [&](const char* id, const char* what, state::ReadMode mode) {
    const double micros = reads.median_micros(mode);
    report.add({id, what, micros, "us", 1, Better::kLower, reads.note()}, reads.proof());
  };
  if (eventual) {
    add("kv_eventual_read", "eventual read on the thread of a node that follows, p50",
        {state::Consistency::kEventual, {}});
  }
  if (bounded) {
    add("kv_bounded_read", "bounded read (100 ms) on the thread of a node that follows, p50",
        {state::Consistency::kBounded, kBound});
  }
}

int run_embedded(const Arguments& arguments) {
  return run_bench(
      arguments,
      "p50 of one caller on the thread of the node that leads; the other nodes\n"
      "are processes on this machine. Bars: published by Concord, unsynced, on another machine",
      [&arguments](Report& report, const std::string& directory) {
        const Latency sync = measure_bare_sync(directory, arguments.sized(5'000, 500, 5));
        report.fact("fdatasync_p50_us", std::to_string(std::lround(sync.p50_us)));
        report.header();
        EmbeddedBench(report, arguments, directory).run();
      });
}

}  // namespace quorate::bench
