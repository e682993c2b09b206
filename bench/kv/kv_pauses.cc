// SPDX-License-Identifier: Apache-2.0
// Measures how long mass expiry and snapshots stall the clients of one node, using a Prober. The
// pause is the longest probe latency during the event, minus the longest one in a baseline interval
// before it, because disks and schedulers cause delays too. This is computed for reads and for
// writes, and the worse of the two is the result.
//
// The maximum of a few thousand latencies is mostly noise: on a virtual machine, two consecutive
// intervals without a snapshot differ by several milliseconds. Several snapshots are therefore
// measured, each against the interval before it, and the medians are compared. The median still
// shows the full length of any pause that occurs in at least half of the snapshots. The time during
// which the machine itself was suspended (Standstills in prober.h) is subtracted from every
// latency.
#include "bench/common/benches.h"

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <filesystem>
#include <functional>
#include <memory>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "bench/common/prober.h"
#include "bench/common/resp_load.h"
#include "os/clock.h"

namespace quorate::bench {
namespace {

namespace fs = std::filesystem;

constexpr size_t kKeysOfPauses = 1'000'000;

struct ExpiryPlan {
  size_t keys;
  Duration ends_within;    // all keys expire within this time
  Duration stored_within;  // time to store the keys and measure the baseline
};
// The target is that all keys are removed within ten seconds. Their expiry times are spread over
// only nine seconds, which leaves the node one second to remove the last keys.
constexpr ExpiryPlan kExpiry = {kKeysOfPauses, Duration::seconds(9), Duration::seconds(30)};
constexpr ExpiryPlan kSmallestExpiry = {1'000, Duration::millis(100), Duration::millis(500)};
// The keys are counted this long before the first one expires.
constexpr Duration kCountedBefore = Duration::millis(200);
// A background writer sends kWritesAtOnce SETs every kWritesPause. This grows the log, which
// triggers snapshots.
constexpr size_t kWritesAtOnce = 100;
constexpr Duration kWritesPause = Duration::millis(2);
constexpr Duration kSnapshotsWithin = Duration::seconds(kTimeoutSeconds);

// The parameters of the snapshot measurement. Snapshots must be far enough apart that each is
// preceded by an equally long interval without one, which serves as its baseline.
struct SnapshotPlan {
  size_t keys;
  size_t snapshots;
  const char* log_bytes;     // log growth that triggers a snapshot
  Duration settles;          // snapshots within this time after loading are not measured
  Duration released_within;  // added to each snapshot, to cover deleting the old one and the log
};
constexpr SnapshotPlan kSnapshots = {kKeysOfPauses, 7, "36MiB", Duration::seconds(4),
                                     Duration::seconds(1)};
constexpr SnapshotPlan kQuickSnapshots = {150'000, 3, "8MiB", Duration::millis(500),
                                          Duration::millis(250)};
constexpr SnapshotPlan kSmallestSnapshots = {20'000, 1, "1MiB", {}, Duration::millis(10)};

std::string pause_key(size_t number) { return "key:" + digits_of(number); }

// Returns the number of keys, not counting the one that the Prober writes.
uint64_t count_keys(uint16_t port) { return RedisClient(port).ask_number({"DBSIZE"}) - 1; }

void sleep_for(Duration time) {
  std::this_thread::sleep_for(std::chrono::nanoseconds(std::max<int64_t>(time.nanos(), 0)));
}

double millis_of_pause(Duration time) { return static_cast<double>(time.nanos()) / 1e6; }

std::string told(const char* when, const Seen& seen) {
  char text[160];
  std::snprintf(text, sizeof(text),
                "%s: longest read %.2f ms, write %.2f ms, p99.9 %.2f ms of %zu probes", when,
                millis_of_pause(seen.longest_read), millis_of_pause(seen.longest_write),
                millis_of_pause(seen.p999), seen.probes);
  return text;
}

// Returns the pause in milliseconds: the longest latency in `with` minus the longest latency in the
// baseline `without`. Reads and writes are compared separately, and the larger pause is returned.
double pause_ms(const Seen& with, const Seen& without) {
  return std::max({millis_of_pause(with.longest_read - without.longest_read),
                   millis_of_pause(with.longest_write - without.longest_write), 0.0});
}

// ---- a million keys expire within ten seconds ---------------------------------------------------

class ExpiryPause {
 public:
  ExpiryPause(Report& report, const Arguments& arguments, const std::string& directory)
      : report_(report),
        arguments_(arguments),
        plan_(arguments.smallest ? kSmallestExpiry : kExpiry),
        node_(arguments, directory, 1) {}

  void run() {
    for (Duration time = plan_.stored_within; !measure(time); time = time * 2) {
      require(time < Duration::seconds(kTimeoutSeconds), "the keys were not stored in time");
    }
  }

 private:
  // Returns false if the machine was too slow to store and count all keys before they began to
  // expire.
  bool measure(Duration stored_within) {
    const uint16_t port = node_.leader();
    const Instant first_end = clock_.now() + stored_within;
    const int64_t first_end_ms = (clock_.wall() + stored_within).millis();
    RedisClient(port).ask_many(plan_.keys, [&](uint64_t number) {
      const auto later = static_cast<int64_t>(number * plan_.ends_within.millis() / plan_.keys);
      return Words{"SET", pause_key(number), std::string(100, 'v'), "PXAT",
                   std::to_string(first_end_ms + later)};
    });
    if (clock_.now() + plan_.ends_within > first_end) {
      return false;
    }
    Prober prober(port, {});
    sleep_for(first_end - kCountedBefore - clock_.now());
    const uint64_t before = count_keys(port);
    if (clock_.now() + kCountedBefore / 2 > first_end) {
      return false;
    }
    const Proof proof("keys before the first expiry, and none afterwards", before, plan_.keys);
    wait_for("the keys to expire", [port] {
      sleep_for(Duration::millis(50));
      return count_keys(port) == 0;
    });
    const Instant gone = clock_.now();
    prober.stop();
    tell(prober.seen(first_end - plan_.ends_within, first_end), prober.seen(first_end, gone),
         gone - first_end, proof);
    return true;
  }

  void tell(const Seen& before, const Seen& during, Duration took, const Proof& proof) {
    if (arguments_.wants("kv_expiry_seen")) {
      char note[120];
      std::snprintf(note, sizeof(note), "%zu keys expiring within %.1f s were gone after %.2f s",
                    plan_.keys, millis_of_pause(plan_.ends_within) / 1e3,
                    millis_of_pause(took) / 1e3);
      report_.add({"kv_expiry_seen", "a million keys expire on one node: rate seen by a client",
                   static_cast<double>(plan_.keys) / (millis_of_pause(took) / 1e3), "keys/s",
                   100'000, Better::kHigher, note},
                  proof);
    }
    if (arguments_.wants("kv_expiry_pause")) {
      report_.add({"kv_expiry_pause", "a million keys expire: pause seen by a client",
                   pause_ms(during, before), "ms", 5, Better::kLower,
                   told("during expiry", during) + "; " + told("before", before)},
                  proof);
    }
  }

  Report& report_;
  const Arguments& arguments_;
  const ExpiryPlan plan_;
  const os::Clock clock_;
  const QuorateStore node_;
};

// ---- a snapshot ---------------------------------------------------------------

// Writes continuously to trigger snapshots, and measures the pauses that they cause.
class SnapshotPause {
 public:
  SnapshotPause(Report& report, const Arguments& arguments, const std::string& directory)
      : report_(report),
        plan_(arguments.sized(kSnapshots, kQuickSnapshots, kSmallestSnapshots)),
        snapshots_(directory + "/1/snapshots"),
        node_(arguments, directory, 1,
              {"--cluster-groups", "1", "--storage-snapshot-log-bytes", plan_.log_bytes,
               "--storage-snapshot-state-percent", "0"}) {}

  void run() {
    standstills_.emplace();
    RedisClient(node_.leader()).ask_many(plan_.keys, [this](uint64_t at) { return put_of(at); });
    std::atomic<bool> ends = false;
    std::atomic<size_t> written = 0;
    std::thread writer([&] { write_on(ends, written); });
    Prober prober(node_.leader(), {});
    const std::vector<Span> made = watch_snapshots();
    ends = true;
    writer.join();
    prober.stop();
    standstills_->stop();
    require(!made.empty(), "no snapshot was made");
    tell(prober, made, written, {"keys", count_keys(node_.leader()), plan_.keys});
  }

 private:
  struct Span {
    Instant begin;
    Instant end;
  };

  [[nodiscard]] Words put_of(size_t number) const {
    return {"SET", pause_key(number % plan_.keys), std::string(100, 'v')};
  }

  void write_on(const std::atomic<bool>& ends, std::atomic<size_t>& written) const {
    RedisClient client(node_.leader());
    Instant next = clock_.now();
    for (size_t number = 0; !ends; number += kWritesAtOnce) {
      // Scatter the writes over all keys, so that a snapshot in progress has to preserve many old
      // values.
      client.ask_many(kWritesAtOnce, [&](uint64_t at) { return put_of((number + at) * 7'919); });
      written += kWritesAtOnce;
      next = next + kWritesPause;
      sleep_for(next - clock_.now());
    }
  }

  [[nodiscard]] bool is_being_made() const {
    std::error_code error;
    for (const fs::directory_entry& entry : fs::directory_iterator(snapshots_, error)) {
      if (entry.path().extension() == ".new") {
        return true;
      }
    }
    return false;
  }

  // Returns the start and end time of each snapshot that started during this call. A snapshot in
  // progress is recognized by its ".new" file.
  [[nodiscard]] std::vector<Span> watch_snapshots() const {
    const Instant begin = clock_.now();
    std::vector<Span> made;
    std::optional<Instant> since;
    bool idle = false;
    while (made.size() < plan_.snapshots && clock_.now() < begin + kSnapshotsWithin) {
      const bool now_made = is_being_made();
      const Instant now = clock_.now();
      if (now_made && idle && !since) {
        since = now;
      } else if (!now_made && since) {
        made.push_back({*since, now + plan_.released_within});
        since.reset();
      }
      idle = idle || (!now_made && now > begin + plan_.settles);
      sleep_for(Duration::millis(2));
    }
    sleep_for(plan_.released_within * 2);
    return made;
  }

  // Combines several measurements into one. Each latency field of the result is the median of that
  // field over all measurements.
  static Seen middle_of(const std::vector<Seen>& seen) {
    const auto middle = [&seen](Duration Seen::*part) {
      std::vector<Duration> parts;
      for (const Seen& each : seen) {
        parts.push_back(each.*part);
      }
      std::sort(parts.begin(), parts.end());
      return (parts[(parts.size() - 1) / 2] + parts[parts.size() / 2]) / 2;
    };
    Seen result = seen.front();
    result.longest_read = middle(&Seen::longest_read);
    result.longest_write = middle(&Seen::longest_write);
    result.p999 = middle(&Seen::p999);
    return result;
  }

  // Returns the latencies during a snapshot (first), and in an equally long interval just before it
  // (second). Each value is the median over all snapshots in `made`. If `standstills` is given, the
  // latencies exclude the time for which the machine was suspended.
  static std::pair<Seen, Seen> compare(const Prober& prober, const std::vector<Span>& made,
                                       const Standstills* standstills) {
    std::vector<Seen> with;
    std::vector<Seen> without;
    for (const Span& span : made) {
      const Duration length = span.end - span.begin;
      with.push_back(prober.seen(span.begin, span.end, standstills));
      without.push_back(prober.seen(span.begin - length, span.begin, standstills));
    }
    return {middle_of(with), middle_of(without)};
  }

  void tell(const Prober& prober, const std::vector<Span>& made, size_t written,
            const Proof& proof) {
    const Standstills* const standstills = standstills_->watched() ? &*standstills_ : nullptr;
    Duration took;
    for (const Span& span : made) {
      took = took + (span.end - span.begin);
    }
    const auto [during, before] = compare(prober, made, standstills);
    const auto [during_raw, before_raw] = compare(prober, made, nullptr);
    char note[240];
    std::snprintf(note, sizeof(note),
                  "%zu keys; medians of %zu snapshots, %.2f s each, with %zu concurrent SETs; %.2f "
                  "ms including machine stalls; ",
                  plan_.keys, made.size(),
                  millis_of_pause(took) / 1e3 / static_cast<double>(made.size()), written,
                  pause_ms(during_raw, before_raw));
    report_.add({"kv_snapshot_pause", kWhat, pause_ms(during, before), "ms", 1, Better::kLower,
                 note + told("during a snapshot", during) + "; " + told("before", before)},
                proof);
  }

  static constexpr const char* kWhat = "pause seen by a client during a snapshot";

  Report& report_;
  const SnapshotPlan plan_;
  const os::Clock clock_;
  const fs::path snapshots_;
  const QuorateStore node_;
  std::optional<Standstills> standstills_;  // set while run() measures
};

}  // namespace

std::function<void()> begin_kv_pauses(Report& report, const Arguments& arguments,
                                      const std::string& directory) {
  const bool is_short = arguments.quick && !arguments.smallest && arguments.only.empty();
  const bool with_expiry =
      !is_short && (arguments.wants("kv_expiry_pause") || arguments.wants("kv_expiry_seen"));
  std::shared_ptr<SnapshotPause> snapshot;
  if (arguments.wants("kv_snapshot_pause")) {
    snapshot = std::make_shared<SnapshotPause>(report, arguments, directory + "/snapshot");
  }
  return [&report, &arguments, directory, with_expiry, snapshot] {
    if (with_expiry) {
      ExpiryPause(report, arguments, directory + "/expiry").run();
    }
    if (snapshot != nullptr) {
      snapshot->run();
    }
  };
}

}  // namespace quorate::bench
