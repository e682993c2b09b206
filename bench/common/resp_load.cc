// SPDX-License-Identifier: Apache-2.0
#include "bench/common/resp_load.h"

#include <algorithm>
#include <cstdio>
#include <utility>

namespace quorate::bench {
namespace {

constexpr uint64_t kReadBackMax = 20'000;

// Returns the next number of a scrambled sequence below `numbers`, which is a power of ten. The
// step is coprime to ten, so the sequence visits every number before it repeats.
uint64_t number_after(uint64_t number, uint64_t numbers) {
  constexpr uint64_t kStep = 618'033'988'749;
  return (number + kStep) % numbers;
}

// Overwrites a kNumber placeholder with `number`. Patching a request is cheaper than building a new
// one, which matters because the load generator shares the CPUs with the servers.
void write_digits(uint64_t number, char* digits) {
  for (size_t at = kNumber.size(); at > 0; number /= 10) {
    digits[--at] = static_cast<char>('0' + number % 10);
  }
}

class RespLoadGenerator final : public LoadGenerator {
 public:
  explicit RespLoadGenerator(const RespWorkload& workload) : workload_(workload) {
    for (uint32_t left = workload.pipeline; left > 0; --left) {
      request_ += command_of(workload.words);
    }
    for (size_t at = request_.find(kNumber); at != std::string::npos;
         at = request_.find(kNumber, at + kNumber.size())) {
      places_.push_back(at);
    }
  }

  std::string_view next(size_t) override {
    for (const size_t place : places_) {
      write_digits(number_, &request_[place]);
      number_ = number_after(number_, workload_.numbers);
    }
    return request_;
  }
  ResponseParseStatus read_response(size_t, std::string_view answer) override {
    for (uint32_t left = workload_.pipeline; left > 0; --left) {
      const size_t size = resp_size(answer);
      if (size == 0) {
        return ResponseParseStatus::kPart;
      }
      if (!answer.starts_with(workload_.response)) {
        fail(workload_.words[0] +
             " got an unexpected response: " + std::string(answer.substr(0, size)));
      }
      answer.remove_prefix(size);
    }
    return answer.empty() ? ResponseParseStatus::kWhole : ResponseParseStatus::kWrong;
  }

 private:
  const RespWorkload workload_;
  std::string request_;
  std::vector<size_t> places_;
  uint64_t number_ = 0;
};

struct RoundResult {
  LoadRunResult ran;
  double cpu_seconds = 0;
};

RoundResult take_turn(const Arguments& arguments, const ComparedServer& contender) {
  const uint64_t operations = arguments.smallest ? contender.clients : UINT64_MAX;
  const uint16_t port = contender.store->leader();
  const double before = contender.store->cpu_seconds();
  LoadRunResult ran =
      run_closed_loop({port}, contender.clients, {operations, arguments.quick ? 0.25 : 0.7},
                      *contender.conversation);
  return {std::move(ran), contender.store->cpu_seconds() - before};
}

Measurement median_of(std::vector<RoundResult> turns, const ComparedServer& contender) {
  uint64_t requests = 0;
  for (const RoundResult& turn : turns) {
    requests += turn.ran.operations * contender.pipeline;
  }
  std::ranges::sort(turns, {}, [](const RoundResult& turn) { return turn.ran.per_second(); });
  const auto& [ran, cpu_seconds] = turns[turns.size() / 2];
  return {ran.per_second() * contender.pipeline, millis_at(ran.took, 500'000),
          millis_at(ran.took, 990'000),
          cpu_seconds * 1e6 / static_cast<double>(ran.operations * contender.pipeline),
          contender.check(requests)};
}

}  // namespace

std::vector<Measurement> by_turns(const Arguments& arguments, std::vector<ComparedServer> sides) {
  const uint64_t rounds = arguments.quick ? 1 : 3;
  std::vector<std::vector<RoundResult>> turns(sides.size());
  for (uint64_t round = 0; round < rounds; ++round) {
    for (size_t at = 0; at < sides.size(); ++at) {
      // Wait until all servers are idle, so that the background work of one (a snapshot, or freeing
      // memory) does not slow down the one that is measured next.
      for (size_t other = 0; other < sides.size() && !arguments.quick; ++other) {
        sides[other].store->wait_until_idle();
      }
      turns[at].push_back(take_turn(arguments, sides[at]));
    }
  }
  std::vector<Measurement> measured;
  for (size_t at = 0; at < sides.size(); ++at) {
    measured.push_back(median_of(std::move(turns[at]), sides[at]));
  }
  return measured;
}

void add_ratio(Report& report, ReportRow row, const std::vector<Measurement>& measured) {
  const Measurement& ours = measured.front();
  const Measurement& theirs = measured.back();
  char note[160];
  if (measured.size() == 1) {
    std::snprintf(note, sizeof(note), "the server to compare with is not in PATH; Quorate: %.0f/s",
                  ours.per_second);
    return report.skip(row.id, row.what, note);
  }
  std::snprintf(note, sizeof(note),
                "%.0f/s against %.0f/s; p50 %.2f and %.2f ms; server CPU %.1f and %.1f us/op",
                ours.per_second, theirs.per_second, ours.p50_ms, theirs.p50_ms, ours.cpu_us,
                theirs.cpu_us);
  row.value = ours.per_second / theirs.per_second;
  row.unit = "x";
  if (!row.note.empty()) {
    row.note += "; ";
  }
  row.note += std::string(note);
  row.metrics = {{"per_second", ours.per_second},
                 {"cpu_us", ours.cpu_us},
                 {"peer_per_second", theirs.per_second},
                 {"peer_cpu_us", theirs.cpu_us}};
  report.add(std::move(row), ours.proof);
}

std::string digits_of(uint64_t number) {
  std::string digits = kNumber;
  write_digits(number, digits.data());
  return digits;
}

ComparedServer side_of(const StoreUnderTest& store, const RespWorkload& workload) {
  RedisClient(store.leader()).ask({"FLUSHALL"});
  return {&store, std::make_unique<RespLoadGenerator>(workload), workload.prepare(store.leader()),
          workload.clients, workload.pipeline};
}

std::vector<Measurement> beside_redis(const Arguments& arguments, const StoreUnderTest& ours,
                                      const StoreUnderTest* redis, const RespWorkload& workload) {
  std::vector<ComparedServer> sides;
  sides.push_back(side_of(ours, workload));
  if (redis != nullptr) {
    sides.push_back(side_of(*redis, workload));
  }
  return by_turns(arguments, std::move(sides));
}

VerifyStored read_back(uint16_t port, Words words, std::string response, uint64_t numbers) {
  return [=](uint64_t requests) {
    const uint64_t count = std::min({requests, numbers, kReadBackMax});
    uint64_t number = 0;
    const auto command = [&](uint64_t) {
      Words numbered = words;
      write_digits(number, &numbered.back()[numbered.back().find(kNumber)]);
      number = number_after(number, numbers);
      return numbered;
    };
    return WorkloadEvidence("values read back",
                            RedisClient(port).ask_many(count, command, response), count);
  };
}

RespWorkload set_workload() {
  constexpr uint64_t kSetKeys = 100'000;
  const std::string value(100, 'x');
  const auto prepare = [value](uint16_t port) {
    return read_back(port, {"GET", "key:" + kNumber}, bulk(value), kSetKeys);
  };
  return {{"SET", "key:" + kNumber, value}, "+OK", prepare, kSetKeys};
}

}  // namespace quorate::bench
