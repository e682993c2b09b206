// SPDX-License-Identifier: Apache-2.0
// The part of `bench kv` that measures a single replica with a million keys and 100-byte values.
//
// The state machine is driven as a node drives it, one command or snapshot chunk at a time, so the
// longest step is the longest time for which it blocks the event loop. Everything runs on one
// thread without disk and network; bench core includes those.
#include <time.h>

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <memory>
#include <vector>

#include "bench/common/benches.h"
#include "bench/common/resp_load.h"
#include "kv/state.h"
#include "node/options.h"

namespace quorate::bench {
namespace {

constexpr size_t kKeyBytes = 16;
constexpr size_t kStateValueBytes = 100;
constexpr Stamp kBegin = Stamp::from_millis(1'000'000'000);

// Records the wall time of each step, and the longest CPU time of any step. Unlike wall time, CPU
// time does not grow when other programs compete for the core.
class Steps {
 public:
  template <class F>
  void time(F&& step) {
    const Time::time_point begin = Time::now();
    const double own_begin = own_micros();
    step();
    longest_own_ = std::max(longest_own_, own_micros() - own_begin);
    took_.push_back(micros_since(begin));
  }
  [[nodiscard]] double longest() {
    std::sort(took_.begin(), took_.end());
    return took_.empty() ? 0 : took_.back();
  }
  [[nodiscard]] double p999() {
    std::sort(took_.begin(), took_.end());
    return took_.empty() ? 0 : took_[took_.size() * 999 / 1'000];
  }
  [[nodiscard]] std::string note() {
    char text[96];
    std::snprintf(text, sizeof(text), "%zu steps, p99.9 %.0f us, longest CPU time %.0f us",
                  took_.size(), p999(), longest_own_);
    return text;
  }

 private:
  static double own_micros() {
    timespec now{};
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return static_cast<double>(now.tv_sec) * 1e6 + static_cast<double>(now.tv_nsec) / 1e3;
  }

  std::vector<double> took_;
  double longest_own_ = 0;
};

class StateBench {
 public:
  StateBench(Report& report, const Arguments& arguments)
      : report_(report),
        arguments_(arguments),
        keys_(arguments.sized(1'000'000, 1'000'000, 2'000)),
        ending_(arguments.sized(1'000'000, 300'000, 2'000)),
        value_(kStateValueBytes, 'v') {}

  void run() {
    memory_and_snapshot();
    expiry();
  }

 private:
  [[nodiscard]] static std::string key_of(size_t number) { return "key:" + digits_of(number); }

  void put(kv::State& state, size_t number, kv::Lifetime lifetime) {
    const std::string key = key_of(number);
    (void)state.apply(kv::Command(kv::Put{.key = key, .value = value_, .lifetime = lifetime}),
                      {kBegin, Index(++index_)});
  }

  // Counts the keys that are still stored, including expired keys that were not removed yet. To see
  // those too, it reads with the timestamp kBegin, which is before all expiry times.
  [[nodiscard]] uint64_t count_found(const kv::State& state, size_t keys) const {
    uint64_t found = 0;
    for (size_t number = 0; number < keys; ++number) {
      found += state.get({}, key_of(number), kBegin).found() ? 1 : 0;
    }
    return found;
  }

  void memory_and_snapshot() {
    if (!arguments_.wants("kv_overhead") && !arguments_.wants("kv_snapshot")) {
      return;
    }
    kv::State state;
    for (size_t number = 0; number < keys_; ++number) {
      put(state, number, {});
    }
    const auto held = static_cast<double>(state.memory_bytes() - state.history().memory_bytes());
    const double above =
        held / static_cast<double>(keys_) - static_cast<double>(kKeyBytes + kStateValueBytes);
    if (arguments_.wants("kv_overhead")) {
      report_.add({"kv_overhead", "memory overhead per key, with values of 100 bytes", above, "B",
                   60, Better::kLower, ""},
                  {"keys read back", count_found(state, keys_), keys_});
    }
    if (arguments_.wants("kv_snapshot")) {
      snapshot(state);
    }
  }

  // Produces a snapshot chunk by chunk, and reports the longest step. Between two chunks it writes
  // four scattered keys, so that the snapshot has to preserve many old values.
  void snapshot(kv::State& state) {
    const size_t chunk_bytes = node::Options().snapshot_step_bytes;
    Steps steps;
    std::unique_ptr<state::SnapshotSource> source;
    steps.time([&] { source = state.freeze(); });
    uint64_t image_bytes = 0;
    std::string chunk;
    size_t next = 0;
    for (bool more = true; more;) {
      chunk.clear();
      steps.time([&] { more = source->next(chunk_bytes, chunk); });
      image_bytes += chunk.size();
      for (int write = 0; write < 4; ++write) {
        next = (next + 7'919) % keys_;
        steps.time([&] { put(state, next, {}); });
      }
    }
    steps.time([&] { source.reset(); });
    char note[160];
    std::snprintf(note, sizeof(note), "%zu keys, %.0f MB, %s", keys_,
                  static_cast<double>(image_bytes) / 1e6, steps.note().c_str());
    report_.add(
        {"kv_snapshot", "longest step of one replica while a snapshot is made and keys are written",
         steps.longest() / 1'000, "ms", 1, Better::kLower, note},
        {"keys read back", count_found(state, keys_), keys_});
  }

  // Measures the removal of keys that all expire within ten seconds. It applies the expiry commands
  // that a leader would propose, one after the other, until no key is left.
  void expiry() {
    if (!arguments_.wants("kv_expiry") && !arguments_.wants("kv_expiry_step")) {
      return;
    }
    kv::State state;
    for (size_t number = 0; number < ending_; ++number) {
      const auto end = static_cast<int64_t>(number * 10'000'000 / ending_);
      put(state, number, kv::Lifetime::lasting(Duration::seconds(10) + Duration::micros(end)));
    }
    const uint64_t before = count_found(state, ending_);
    const Stamp last = kBegin + Duration::seconds(20);
    Steps steps;
    const Time::time_point begin = Time::now();
    while (state.next_due() <= last) {
      steps.time([&] {
        const Result<kv::Command> command = kv::decode_command(state.due_command(last));
        (void)state.apply(*command, {last, Index(++index_)});
      });
    }
    const double seconds = micros_since(begin) / 1e6;
    const Proof proof("keys removed", before - count_found(state, ending_), ending_);
    char note[160];
    std::snprintf(note, sizeof(note), "%zu keys in %.2f s, %s", ending_, seconds,
                  steps.note().c_str());
    if (arguments_.wants("kv_expiry")) {
      report_.add(
          {"kv_expiry", "expiry rate of keys that all expire within 10 s",
           static_cast<double>(ending_) / seconds, "keys/s", 100'000, Better::kHigher, note},
          proof);
    }
    if (arguments_.wants("kv_expiry_step")) {
      report_.add({"kv_expiry_step", "longest step of a mass expiry", steps.longest() / 1'000, "ms",
                   5, Better::kLower, note},
                  proof);
    }
  }

  Report& report_;
  const Arguments& arguments_;
  const size_t keys_;
  const size_t ending_;
  const std::string value_;
  uint64_t index_ = 0;
};

}  // namespace

void run_kv_state(Report& report, const Arguments& arguments) {
  StateBench(report, arguments).run();
}

}  // namespace quorate::bench
