// SPDX-License-Identifier: Apache-2.0
#include "bench/common/resp_load.h"

#include <algorithm>
#include <cstdio>
#include <utility>

#include "base/format.h"

namespace quorate::bench {
namespace {

constexpr uint64_t kReadBackMax = 20'000;

// Returns the next number of a scrambled sequence below `distinct_numbers`, which is a power of
// ten. The step is coprime to ten, so the sequence visits every number before it repeats.
uint64_t next_scrambled(uint64_t number, uint64_t distinct_numbers) {
  constexpr uint64_t kStep = 618'033'988'749;
  return (number + kStep) % distinct_numbers;
}

// Overwrites a kNumberPlaceholder placeholder with `number`. Patching a request is cheaper than
// building a new one, which matters because the load generator shares the CPUs with the servers.
void write_digits(uint64_t number, char* digits) {
  for (size_t at = kNumberPlaceholder.size(); at > 0; number /= 10) {
    digits[--at] = static_cast<char>('0' + number % 10);
  }
}

class RespLoadGenerator final : public LoadGenerator {
 public:
  explicit RespLoadGenerator(const RespWorkload& workload) : workload_(workload) {
    for (uint32_t left = workload.pipeline; left > 0; --left) {
      request_ += encode_command(workload.words);
    }
    for (size_t at = request_.find(kNumberPlaceholder); at != std::string::npos;
         at = request_.find(kNumberPlaceholder, at + kNumberPlaceholder.size())) {
      placeholder_offsets_.push_back(at);
    }
  }

  std::string_view next(size_t) override {
    for (const size_t offset : placeholder_offsets_) {
      write_digits(number_, &request_[offset]);
      number_ = next_scrambled(number_, workload_.distinct_numbers);
    }
    return request_;
  }
  ResponseParseStatus read_response(size_t, std::string_view response) override {
    for (uint32_t left = workload_.pipeline; left > 0; --left) {
      const size_t size = resp_response_size(response);
      if (size == 0) {
        return ResponseParseStatus::kIncomplete;
      }
      if (!response.starts_with(workload_.expected_prefix)) {
        fail(str_format("{} got an unexpected response: {}", workload_.words[0],
                        response.substr(0, size)));
      }
      response.remove_prefix(size);
    }
    return response.empty() ? ResponseParseStatus::kComplete : ResponseParseStatus::kError;
  }

 private:
  const RespWorkload workload_;
  std::string request_;
  std::vector<size_t> placeholder_offsets_;
  uint64_t number_ = 0;
};

struct RoundResult {
  LoadRunResult result;
  double cpu_seconds = 0;
};

RoundResult run_round(const Arguments& arguments, const ComparedServer& server) {
  const uint64_t operations = arguments.smoke_test ? server.clients : UINT64_MAX;
  const uint16_t port = server.store->leader();
  const double before = server.store->cpu_seconds();
  LoadRunResult result = run_closed_loop(
      {port}, server.clients, {operations, arguments.quick ? 0.25 : 0.7}, *server.generator);
  return {std::move(result), server.store->cpu_seconds() - before};
}

Measurement median_of(std::vector<RoundResult> results, const ComparedServer& server) {
  uint64_t requests = 0;
  for (const RoundResult& round_result : results) {
    requests += round_result.result.operations * server.pipeline;
  }
  std::ranges::sort(results, {}, [](const RoundResult& round_result) {
    return round_result.result.per_second();
  });
  const auto& [result, cpu_seconds] = results[results.size() / 2];
  return {result.per_second() * server.pipeline, quantile_millis(result.latency, 500'000),
          quantile_millis(result.latency, 990'000),
          cpu_seconds * 1e6 / static_cast<double>(result.operations * server.pipeline),
          server.verify(requests)};
}

}  // namespace

std::vector<Measurement> measure_alternately(const Arguments& arguments,
                                             std::vector<ComparedServer> servers) {
  const uint64_t rounds = arguments.quick ? 1 : 3;
  std::vector<std::vector<RoundResult>> results(servers.size());
  for (uint64_t round = 0; round < rounds; ++round) {
    for (size_t at = 0; at < servers.size(); ++at) {
      // Wait until all servers are idle, so that the background work of one (a snapshot, or freeing
      // memory) does not slow down the one that is measured next.
      for (size_t other = 0; other < servers.size() && !arguments.quick; ++other) {
        servers[other].store->wait_until_idle();
      }
      results[at].push_back(run_round(arguments, servers[at]));
    }
  }
  std::vector<Measurement> measured;
  for (size_t at = 0; at < servers.size(); ++at) {
    measured.push_back(median_of(std::move(results[at]), servers[at]));
  }
  return measured;
}

void add_ratio(Report& report, ReportRow row, const std::vector<Measurement>& measured) {
  const Measurement& quorate_result = measured.front();
  const Measurement& peer_result = measured.back();
  char note[160];
  if (measured.size() == 1) {
    std::snprintf(note, sizeof(note), "the server to compare with is not in PATH; Quorate: %.0f/s",
                  quorate_result.per_second);
    return report.skip(row.id, row.description, note);
  }
  std::snprintf(note, sizeof(note),
                "%.0f/s against %.0f/s; p50 %.2f and %.2f ms; server CPU %.1f and %.1f us/op",
                quorate_result.per_second, peer_result.per_second, quorate_result.p50_ms,
                peer_result.p50_ms, quorate_result.cpu_us, peer_result.cpu_us);
  row.value = quorate_result.per_second / peer_result.per_second;
  row.unit = "x";
  if (!row.note.empty()) {
    row.note += "; ";
  }
  row.note += std::string(note);
  row.metrics = {{"per_second", quorate_result.per_second},
                 {"cpu_us", quorate_result.cpu_us},
                 {"peer_per_second", peer_result.per_second},
                 {"peer_cpu_us", peer_result.cpu_us}};
  report.add(std::move(row), quorate_result.evidence);
}

std::string padded_digits(uint64_t number) {
  std::string digits = kNumberPlaceholder;
  write_digits(number, digits.data());
  return digits;
}

ComparedServer prepare_server(const StoreUnderTest& store, const RespWorkload& workload) {
  RedisClient(store.leader()).call({"FLUSHALL"});
  return {&store, std::make_unique<RespLoadGenerator>(workload), workload.prepare(store.leader()),
          workload.clients, workload.pipeline};
}

std::vector<Measurement> compare_with_redis(const Arguments& arguments,
                                            const StoreUnderTest& quorate_store,
                                            const StoreUnderTest* redis,
                                            const RespWorkload& workload) {
  std::vector<ComparedServer> servers;
  servers.push_back(prepare_server(quorate_store, workload));
  if (redis != nullptr) {
    servers.push_back(prepare_server(*redis, workload));
  }
  return measure_alternately(arguments, std::move(servers));
}

VerifyStored make_read_back(uint16_t port, Words words, std::string response,
                            uint64_t distinct_numbers) {
  return [=](uint64_t requests) {
    const uint64_t count = std::min({requests, distinct_numbers, kReadBackMax});
    uint64_t number = 0;
    const auto command = [&](uint64_t) {
      Words numbered = words;
      write_digits(number, &numbered.back()[numbered.back().find(kNumberPlaceholder)]);
      number = next_scrambled(number, distinct_numbers);
      return numbered;
    };
    return WorkloadEvidence("values read back",
                            RedisClient(port).call_pipelined(count, command, response), count);
  };
}

RespWorkload set_workload() {
  constexpr uint64_t kSetKeys = 100'000;
  const std::string value(100, 'x');
  const auto prepare = [value](uint16_t port) {
    return make_read_back(port, {"GET", "key:" + kNumberPlaceholder}, encode_bulk(value), kSetKeys);
  };
  return {{"SET", "key:" + kNumberPlaceholder, value}, "+OK", prepare, kSetKeys};
}

}  // namespace quorate::bench
