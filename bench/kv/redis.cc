// SPDX-License-Identifier: Apache-2.0
// bench redis: Redis commands at the leader of three nodes, compared with one Redis server that
// syncs each write. That Redis has no replica, so its durability guarantee is weaker.
//
// The three nodes and the load share the machine, so the ratios vary between machines. If Quorate's
// SET is slower than Redis's, the targets for all other commands are lowered by the same factor.
#include <algorithm>
#include <atomic>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <filesystem>
#include <list>
#include <memory>
#include <thread>

#include "bench/common/benches.h"
#include "bench/common/resp_load.h"

namespace quorate::bench {
namespace {

// A rate limiter that permits ARGV[2] calls in any window of ARGV[3] seconds. Its list holds the
// times of the most recent calls.
constexpr const char* kLimiter = R"(
local now, limit, window = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local oldest = redis.call('LINDEX', KEYS[1], limit - 1)
if oldest and tonumber(oldest) > now - window then return 0 end
redis.call('LPUSH', KEYS[1], now)
redis.call('LTRIM', KEYS[1], 0, limit - 1)
redis.call('EXPIRE', KEYS[1], window)
return 1)";
constexpr const char* kCounter = R"(
redis.call('SET', KEYS[1], 'changed')
for i = 1, tonumber(ARGV[1]) do
  if i % 1000 == 0 then redis.call('GET', KEYS[1]) end
end
return 1)";

// Returns the 16-byte collection element with the given number.
std::string element_of(uint64_t number) { return "elem" + digits_of(number); }

struct Collection {
  const char* name;  // also used as its key
  const char* add;
  const char* count;
  double bytes_bar;
};
constexpr Collection kList = {"list", "RPUSH", "LLEN", 75};
constexpr Collection kSet = {"set", "SADD", "SCARD", 60};
constexpr Collection kHash = {"hash", "HSET", "HLEN", 80};
constexpr Collection kSorted = {"zset", "ZADD", "ZCARD", 135};
constexpr Collection kStream = {"stream", "XADD", "XLEN", 85};

Proof count_elements(uint16_t port, const Collection& type, uint64_t expected) {
  return {std::string("elements in the ") + type.name,
          RedisClient(port).ask_number({type.count, type.name}), expected};
}

// Fills the collection with `elements` elements and verifies their count. Each element has 16
// bytes; in a hash, the field and the value have 16 bytes each.
Proof fill(uint16_t port, const Collection& type, uint64_t elements) {
  const uint64_t each = &type == &kStream ? 1 : 100;
  RedisClient(port).ask_many(elements / each, [&type, each](uint64_t command) {
    Words words = {type.add, type.name};
    for (uint64_t number = command * each; number < (command + 1) * each; ++number) {
      if (&type == &kStream) {
        words.insert(words.end(), {"*", "f"});
      } else if (&type == &kSorted) {
        words.push_back(std::to_string(number));
      } else if (&type == &kHash) {
        words.push_back(element_of(number));
      }
      words.push_back(element_of(number));
    }
    return words;
  });
  return count_elements(port, type, elements);
}

// ---- the loads ----------------------------------------------------------------------------------

Workload adding(const Collection& type, Words words, std::string response) {
  return {std::move(words), std::move(response), [&type](uint16_t port) -> Check {
            return [&type, port](uint64_t added) { return count_elements(port, type, added); };
          }};
}

Workload getting(uint64_t keys) {
  const std::string value(100, 'x');
  const Words get = {"GET", "key:" + kNumber};
  const auto prepare = [=](uint16_t port) {
    RedisClient(port).ask_many(keys, [&value](uint64_t number) {
      return Words{"SET", "key:" + digits_of(number), value};
    });
    return read_back(port, get, bulk(value), keys);
  };
  return {get, bulk(value), prepare, keys};
}

Workload popping(uint64_t pops_max) {
  const uint64_t elements = pops_max + 100;
  const auto prepare = [elements](uint16_t port) -> Check {
    fill(port, kList, elements);
    return [=](uint64_t popped) { return count_elements(port, kList, elements - popped); };
  };
  return {{"LPOP", kList.name}, "$16\r\nelem", prepare, kAllNumbers, pops_max};
}

Workload changing_fields(uint64_t fields) {
  const std::string value(16, 'n');
  const auto prepare = [=](uint16_t port) {
    fill(port, kHash, fields);
    return read_back(port, {"HGET", kHash.name, "elem" + kNumber}, bulk(value), fields);
  };
  return {{"HSET", kHash.name, "elem" + kNumber, value}, ":0", prepare, fields};
}

Workload ranging(uint64_t members) {
  const auto prepare = [members](uint16_t port) -> Check {
    fill(port, kSorted, members);
    return [=](uint64_t) { return count_elements(port, kSorted, members); };
  };
  const uint64_t first = members / 2;
  return {{"ZRANGE", kSorted.name, std::to_string(first), std::to_string(first + 9)},
          "*10\r\n" + bulk(element_of(first)),
          prepare};
}

// Returns a workload that calls the rate limiter script. No user reaches the limit, so every call
// adds one list element, and the check can count the calls by the lengths of the lists.
Workload limiting(uint16_t ours) {
  constexpr uint64_t kUsers = 1'000;
  constexpr uint64_t kLimit = 1'000;
  const auto prepare = [](uint16_t port) -> Check {
    RedisClient(port).ask({"SCRIPT", "LOAD", kLimiter});
    return [port](uint64_t calls) {
      RedisClient client(port);
      uint64_t found = 0;
      for (uint64_t user = 0; user < kUsers; ++user) {
        found += client.ask_number({"LLEN", "user:" + digits_of(user)});
      }
      return Proof("calls recorded by the rate limiter", found, calls);
    };
  };
  const std::string sha = RedisClient(ours).ask({"SCRIPT", "LOAD", kLimiter}).substr(5, 40);
  return {{"EVALSHA", sha, "1", "user:" + kNumber, "1700000000", std::to_string(kLimit), "3600"},
          ":1",
          prepare,
          kUsers,
          kUsers * kLimit};
}

class Subscriber {
 public:
  explicit Subscriber(uint16_t port) : port_(port), client_(port) {
    client_.ask({"SUBSCRIBE", "news"});
    thread_ = std::thread([this] {
      while (!client_.hear().ends_with(bulk("end"))) {
        ++received_;
      }
    });
  }
  Proof finish(uint64_t published) {
    RedisClient(port_).ask({"PUBLISH", "news", "end"});
    thread_.join();
    return {"messages received", received_, published};
  }

 private:
  const uint16_t port_;
  RedisClient client_;
  uint64_t received_ = 0;
  std::thread thread_;
};

Workload publishing() {
  return {{"PUBLISH", "news", "elem" + kNumber}, ":", [](uint16_t port) -> Check {
            const auto subscriber = std::make_shared<Subscriber>(port);
            return [subscriber](uint64_t published) { return subscriber->finish(published); };
          }};
}

// Returns the longest latency of `command`, in milliseconds, while `action` runs. The command is
// sent once before, repeatedly during the action, and once afterwards.
double longest_wait(uint16_t port, const std::function<void(RedisClient&)>& command,
                    const std::function<void()>& action) {
  RedisClient client(port);
  command(client);
  std::atomic<bool> is_over = false;
  double longest_us = 0;
  std::thread asker([&] {
    for (bool is_last = false; !is_last;) {
      is_last = is_over;
      const Time::time_point begin = Time::now();
      command(client);
      longest_us = std::max(longest_us, micros_since(begin));
      std::this_thread::sleep_for(std::chrono::microseconds(300));
    }
  });
  action();
  is_over = true;
  asker.join();
  return longest_us / 1e3;
}

// Estimates the longest iteration of the server's event loop while `action` runs, in milliseconds.
// It uses the longest latency of PING, which waits for nothing but the event loop.
double longest_turn(uint16_t port, const std::function<void()>& action) {
  return longest_wait(
      port, [](RedisClient& client) { client.ask({"PING"}); }, action);
}

// ---- the rows -----------------------------------------------------------------------------------

class RedisBench {
 public:
  RedisBench(Report& report, const Arguments& arguments, const std::string& directory)
      : report_(report),
        arguments_(arguments),
        directory_(directory),
        three_(std::make_unique<QuorateStore>(arguments, directory + "/three", 3)),
        redis_(RedisStore::start(directory + "/redis")) {}

  void run() {
    waiting_clients();
    commands(1);
    commands(16);
    compare({"evalsha", "EVALSHA of a moving-window limiter", 0.5}, limiting(three_->leader()));
    compare({"publish", "PUBLISH to one subscriber (Redis does not sync it)", 0.3}, publishing());
    failover();
    three_.reset();
    long_script();
    memory();
    long_delete();
  }

 private:
  struct Title {
    std::string id;
    std::string what;
    double must;
  };

  void commands(uint32_t pipeline) {
    const auto measure = [&](Title title, Workload workload) {
      if (pipeline > 1) {
        title = {"p16_" + title.id, title.what + ", pipelines of 16", 0.4};
      }
      workload.pipeline = pipeline;
      compare(title, workload);
    };
    const std::string element = "elem" + kNumber;
    const uint64_t keys = arguments_.sized(100'000, 10'000, 1'000);
    const uint64_t fields = arguments_.sized(1'000'000, 100'000, 1'000);
    measure({"set", "SET of 100 B", -HUGE_VAL}, set_workload());
    measure({"get", "GET of 100 B, linearizable", -HUGE_VAL}, getting(keys));
    measure({"lpush", "LPUSH", 0.8}, adding(kList, {"LPUSH", kList.name, element}, ":"));
    measure({"lpop", "LPOP", 0.8}, popping(pipeline > 1 ? fields : 3 * keys));
    measure({"sadd", "SADD", 0.8}, adding(kSet, {"SADD", kSet.name, element}, ":1"));
    measure({"xadd", "XADD", 0.8}, adding(kStream, {"XADD", kStream.name, "*", "f", element}, "$"));
    measure({"hset", "HSET in " + std::to_string(fields) + " fields", 0.8},
            changing_fields(fields));
    measure({"zadd", "ZADD", 0.7}, adding(kSorted, {"ZADD", kSorted.name, kNumber, element}, ":1"));
    measure({"zrange", "ZRANGE of 10", 0.7}, ranging(keys));
  }

  void compare(const Title& title, const Workload& workload) {
    if (!arguments_.wants(title.id)) {
      return;
    }
    Row row = {title.id, title.what, 0, "", title.must, Better::kHigher, ""};
    if (std::isfinite(title.must)) {
      if (set_ratio_ == 0) {
        (void)measure_ratio("set", set_workload());
      }
      const double factor = std::min(set_ratio_, 1.0);
      char note[40];
      std::snprintf(note, sizeof(note), "target %.1f x %.2f", title.must, factor);
      row.bar *= factor;
      row.note = note;
    }
    add_ratio(report_, std::move(row), measure_ratio(title.id, workload));
  }

  std::vector<Measured> measure_ratio(const std::string& id, const Workload& workload) {
    std::vector<Measured> measured = beside_redis(arguments_, *three_, redis_.get(), workload);
    if (id == "set") {
      set_ratio_ = measured.front().per_second / measured.back().per_second;
    }
    return measured;
  }

  // Checks that waiting clients cause no Raft log entries. Half of the clients block in BLPOP and
  // half subscribe to a channel, spread over all nodes.
  void waiting_clients() {
    if (!arguments_.wants("waiting_entries")) {
      return;
    }
    const size_t count = arguments_.sized(1'000, 1'000, 12);
    const uint16_t leader = three_->leader();
    constexpr const char* kApplied = "quorate_node_entries_applied_total";
    const double at_first = three_->metric(leader, kApplied);
    std::list<RedisClient> clients;
    for (size_t at = 0; at < count; ++at) {
      RedisClient& client = clients.emplace_back(three_->ports()[at % 3]);
      if (at % 2 == 0) {
        client.ask({"SUBSCRIBE", digits_of(at)});
      } else {
        client.send(command_of({"BLPOP", digits_of(at), "0"}));
      }
    }
    // A BLPOP may write a log entry before it blocks. So start counting entries only after the
    // clients have had time to block.
    const std::chrono::milliseconds time(arguments_.sized(2'000, 1'000, 20));
    std::this_thread::sleep_for(time / 2);
    const double before = three_->metric(leader, kApplied);
    std::this_thread::sleep_for(time);
    const double entries = three_->metric(leader, kApplied) - before;
    RedisClient(leader).ask_many(count, [](uint64_t at) {
      return Words{at % 2 == 0 ? "PUBLISH" : "LPUSH", digits_of(at), "wake"};
    });
    uint64_t woken = 0;
    for (RedisClient& client : clients) {
      woken += client.hear().ends_with(bulk("wake")) ? 1 : 0;
    }
    report_.add({"waiting_entries",
                 "log entries while " + std::to_string(count) + " clients block or subscribe",
                 entries, "", 0, Better::kLower,
                 "in " + std::to_string(time.count()) + " ms; " +
                     std::to_string(std::lround(before - at_first)) + " more during client setup"},
                {"clients woken afterwards", woken, count});
  }

  // Kills the leader, and measures the longest pause for a client of a follower. That client must
  // see no error, and each of its commands must be applied exactly once.
  void failover() {
    if (!arguments_.wants("failover_pause")) {
      return;
    }
    std::vector<double> pauses;
    std::string each = "each:";
    uint64_t sent = 0;
    const auto count = [&sent](RedisClient& client) {
      client.ask({"INCR", "counter"});
      ++sent;
    };
    for (int left = arguments_.sized(3, 1, 1); left > 0; --left) {
      const uint16_t leader = three_->leader();
      pauses.push_back(
          longest_wait(three_->other_than(leader), count, [&] { three_->kill_node(leader); }));
      each += " " + std::to_string(std::lround(pauses.back()));
      three_->start_node(leader);
    }
    report_.add(
        {"failover_pause", "leader killed: longest pause of a client of another node",
         std::ranges::max(pauses), "ms", 1'000, Better::kLower, each + " ms"},
        {"increments", RedisClient(three_->leader()).ask_number({"INCRBY", "counter", "0"}), sent});
  }

  // Returns a single-node cluster, and starts it if necessary. The measurements below use it so
  // that no other node competes for the CPU.
  QuorateStore& one() {
    if (one_ == nullptr) {
      one_ = std::make_unique<QuorateStore>(arguments_, directory_ + "/one", 1);
    }
    return *one_;
  }

  // Measures how long a slow script blocks other clients. In a full run the script is endless, and
  // the node must abort it after 5 s and roll it back. With --quick it is short enough to finish.
  void long_script() {
    if (!arguments_.wants("turn_script")) {
      return;
    }
    RedisClient client(one().leader());
    client.ask({"SET", "script", "undone"});
    const std::string steps = arguments_.sized("1e15", "1e7", "1e4");
    const Time::time_point begin = Time::now();
    std::string response;
    const double longest = longest_turn(one().leader(), [&] {
      response = client.try_ask({"EVAL", kCounter, "1", "script", steps});
    });
    const int64_t took_ms = std::lround(micros_since(begin) / 1e3);
    require(arguments_.quick ? response == ":1\r\n" : response.starts_with("-") && took_ms > 4'900,
            "the script returned an unexpected response: " + response);
    const bool is_right =
        client.ask({"GET", "script"}) == bulk(arguments_.quick ? "changed" : "undone");
    report_.add({"turn_script", "longest wait of a PING during a script, 1 node", longest, "ms", 20,
                 Better::kLower, "the script ran for " + std::to_string(took_ms) + " ms"},
                {"keys with the expected value after the script", is_right ? 1U : 0U, 1});
  }

  // Measures the memory per element of each collection type, on a new node each time. It waits
  // until the node is idle, because a snapshot in progress keeps old data alive. The result is
  // based on the size of the state machine. The process's RSS includes log buffers, so it is
  // reported only as a remark beside the result.
  void memory() {
    const uint64_t elements = arguments_.sized(1'000'000, 50'000, 1'000);
    for (const Collection* const type : {&kList, &kSet, &kHash, &kSorted, &kStream}) {
      const std::string id = std::string("bytes_") + type->name;
      if (!arguments_.wants(id)) {
        continue;
      }
      one_.reset();
      std::filesystem::remove_all(directory_ + "/one");
      const double state = state_bytes();
      const double resident = one().resident_mb();
      const Proof proof = fill(one().leader(), *type, elements);
      one().wait_until_idle();
      const auto count = static_cast<double>(elements);
      const double each = (state_bytes() - state) / count;
      std::string note =
          "resident " +
          std::to_string(std::lround((one().resident_mb() - resident) * (1 << 20) / count)) + " B";
      if (redis_ != nullptr) {
        RedisClient client(redis_->leader());
        client.ask({"FLUSHALL"});
        fill(redis_->leader(), *type, elements);
        const uint64_t bytes = client.ask_number({"MEMORY", "USAGE", type->name, "SAMPLES", "0"});
        note += "; Redis " + std::to_string(bytes / elements) + " B";
      }
      report_.add({id, std::string("memory per 16 B element of a ") + type->name, each, "B",
                   type->bytes_bar, Better::kLower, note},
                  proof);
    }
  }

  // Returns the memory of the node's state machines. It sleeps first, because the node updates this
  // metric only every few milliseconds.
  double state_bytes() {
    std::this_thread::sleep_for(std::chrono::milliseconds(30));
    return one().metric(one().leader(), "quorate_state_bytes");
  }

  // Measures how long deleting a huge set blocks other clients. DEL returns immediately and the
  // node frees the members afterwards, so the measurement lasts until the memory is freed.
  void long_delete() {
    if (!arguments_.wants("turn_del")) {
      return;
    }
    const uint64_t members = arguments_.sized(10'000'000, 200'000, 1'000);
    const uint16_t port = one().leader();
    RedisClient client(port);
    client.ask({"FLUSHALL"});
    const Proof proof = fill(port, kSet, members);
    if (!arguments_.quick) {
      one().wait_until_idle();
    }
    const double full = state_bytes();
    const Time::time_point begin = Time::now();
    const double longest = longest_turn(port, [&] {
      require(client.ask_number({"DEL", kSet.name}) == 1, "DEL did not find the set");
      if (!arguments_.smallest) {
        wait_for("the memory of the set to be freed", [&] { return state_bytes() < full / 2; });
        one().wait_until_idle();
      }
    });
    require(client.ask_number({"SCARD", kSet.name}) == 0, "the set has members after DEL");
    report_.add(
        {"turn_del",
         "longest wait of a PING during DEL of " + std::to_string(members) + " members, 1 node",
         longest, "ms", 20, Better::kLower,
         "the node was idle after " + std::to_string(std::lround(micros_since(begin) / 1e3)) +
             " ms"},
        proof);
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string directory_;
  std::unique_ptr<QuorateStore> three_;
  std::unique_ptr<QuorateStore> one_;
  const std::unique_ptr<RedisStore> redis_;  // null if Redis is not installed
  double set_ratio_ = 0;                     // our SET rate over that of Redis; 0 until measured
};

}  // namespace

int run_redis(const Arguments& arguments) {
  return run_bench(arguments,
                   "50 clients alternate between the leader of three nodes and one Redis with\n"
                   "appendfsync always; all on this machine. If SET is slower than in Redis,\n"
                   "the targets for the other commands are lowered by the same factor",
                   [&arguments](Report& report, const std::string& directory) {
                     report.fact("redis", RedisStore::version());
                     report.header();
                     RedisBench(report, arguments, directory).run();
                   });
}

}  // namespace quorate::bench
