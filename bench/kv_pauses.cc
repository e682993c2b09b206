// SPDX-License-Identifier: Apache-2.0
// One node, a process with its own log, and a client that reads and writes at even distances over
// connections of its own. A pause is the longest wait of a probe beyond the longest of a time of
// equal length in which everything else was the same, for disks and schedulers have pauses too.
// Writes wait for the disk, reads do not; both are told, and the worse one is judged.
//
// The longest of some thousand waits is mostly chance: on a virtual machine, two seconds without a
// snapshot differ from the previous two by several milliseconds. So several snapshots are measured,
// each compared with the seconds before it, and the medians count: a pause that half of the
// snapshots have is seen in full. The time in which the machine itself was suspended
// (standstills.h) is subtracted from every wait, with and without a snapshot.
#include "bench/kv.h"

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

#include "bench/peers.h"
#include "bench/prober.h"
#include "os/clock.h"

namespace quorate::bench {
namespace {

namespace fs = std::filesystem;

constexpr uint16_t kPortOfExpiry = 17'900;
constexpr uint16_t kPortOfSnapshot = 17'920;
constexpr size_t kKeysOfPauses = 1'000'000;
constexpr size_t kLoaders = 2;
// All keys end within this time, which leaves a second of the ten for those that are late.
constexpr Duration kEndsWithin = Duration::seconds(9);
// The time after the first key in which all are stored and the node at rest is measured.
constexpr Duration kStoredWithin = Duration::seconds(30);
// The first of them may be gone in the moment in which it is due.
constexpr Duration kCountedBefore = Duration::millis(200);
// Writes beside a snapshot: they make the log grow, which is what it is made for.
constexpr size_t kWritesAtOnce = 100;
constexpr Duration kWritesPause = Duration::millis(2);
constexpr Duration kSnapshotsWithin = Duration::seconds(45);

// Snapshots of so many keys, far enough apart that as much time lies before each as it takes.
struct SnapshotPlan {
  size_t keys;
  size_t snapshots;
  const char* log_bytes;     // one for each so much, in place of as much as the state
  Duration settles;          // after the keys were stored, until what that left behind is done
  Duration released_within;  // what it replaces, an older one and a part of the log, goes after it
};
constexpr SnapshotPlan kSnapshots = {kKeysOfPauses, 7, "36MiB", Duration::seconds(4),
                                     Duration::seconds(1)};
constexpr SnapshotPlan kQuickSnapshots = {150'000, 3, "8MiB", Duration::millis(500),
                                          Duration::millis(250)};

std::string pause_key(size_t number) {
  char key[32];
  std::snprintf(key, sizeof(key), "key:%012zu", number);
  return key;
}

bool store_all(uint16_t port, size_t keys, const std::function<std::string(size_t)>& command) {
  std::vector<std::thread> loaders;
  std::vector<char> well(kLoaders, 0);
  for (size_t n = 0; n < kLoaders; ++n) {
    loaders.emplace_back([&, n] {
      well[n] = store_many(port, keys * n / kLoaders, keys * (n + 1) / kLoaders, command) ? 1 : 0;
    });
  }
  for (std::thread& loader : loaders) {
    loader.join();
  }
  return std::count(well.begin(), well.end(), 1) == static_cast<long>(kLoaders);
}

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

// The longest wait of `with` beyond that of `without`, for reads or writes, whichever is worse.
double pause_ms(const Seen& with, const Seen& without) {
  return std::max({millis_of_pause(with.longest_read - without.longest_read),
                   millis_of_pause(with.longest_write - without.longest_write), 0.0});
}

// ---- a million keys end within ten seconds ------------------------------------------------------

class ExpiryPause {
 public:
  ExpiryPause(Report& report, const Arguments& arguments, const std::string& directory)
      : report_(report), arguments_(arguments), node_(directory, kPortOfExpiry, 1) {}

  void run() {
    const Instant begin = clock_.now();
    const Instant first_end = begin + kStoredWithin;
    const int64_t first_end_ms = (clock_.wall() + kStoredWithin).millis();
    const bool stored = store_all(node_.port(), kKeysOfPauses, [first_end_ms](size_t number) {
      const auto later = static_cast<int64_t>(number) * kEndsWithin.millis() / kKeysOfPauses;
      return command_of({"SET", pause_key(number), std::string(100, 'v'), "PXAT",
                         std::to_string(first_end_ms + later)});
    });
    const Instant all_stored = clock_.now();
    if (!stored || all_stored + kEndsWithin > first_end) {
      fail("the keys were not stored in time");
      return;
    }
    Prober prober(node_.port(), {});
    sleep_for(first_end - kCountedBefore - clock_.now());
    const int64_t before = keys();
    const std::optional<Instant> gone = wait_until_gone(first_end);
    prober.stop();
    if (before < static_cast<int64_t>(kKeysOfPauses)) {
      fail("some keys were not there before the first was due");
      return;
    }
    if (!gone || prober.failed() > 0) {
      fail(gone ? "probes failed" : "keys were left");
      return;
    }
    tell(prober.seen(first_end - kEndsWithin, first_end), prober.seen(first_end, *gone),
         *gone - first_end);
  }

 private:
  [[nodiscard]] int64_t keys() const { return ask_number(node_.port(), command_of({"DBSIZE"})); }

  // Only what was probed and what made the node ready is left.
  std::optional<Instant> wait_until_gone(Instant first_end) const {
    while (clock_.now() < first_end + kEndsWithin * 2) {
      sleep_for(Duration::millis(50));
      if (keys() <= 2) {
        return clock_.now();
      }
    }
    return std::nullopt;
  }

  void fail(const char* why) {
    report_.add({"kv_expiry_pause", "a million keys end: pause seen by a client", 9'999, "ms", 5,
                 Better::kLower, why});
  }

  void tell(const Seen& before, const Seen& during, Duration took) {
    if (arguments_.wants("kv_expiry_seen")) {
      char note[120];
      std::snprintf(note, sizeof(note), "%zu keys due within %.1f s were gone after %.2f s",
                    kKeysOfPauses, millis_of_pause(kEndsWithin) / 1e3, millis_of_pause(took) / 1e3);
      report_.add({"kv_expiry_seen", "a million keys end on one node: rate seen by a client",
                   static_cast<double>(kKeysOfPauses) / (millis_of_pause(took) / 1e3), "keys/s",
                   100'000, Better::kHigher, note});
    }
    if (arguments_.wants("kv_expiry_pause")) {
      report_.add({"kv_expiry_pause", "a million keys end: pause seen by a client",
                   pause_ms(during, before), "ms", 5, Better::kLower,
                   told("while they end", during) + "; " + told("before", before)});
    }
  }

  Report& report_;
  const Arguments& arguments_;
  const os::Clock clock_;
  const QuorateStore node_;
};

// ---- a snapshot ---------------------------------------------------------------

// A writer that makes the log grow until snapshots have been made.
class SnapshotPause {
 public:
  SnapshotPause(Report& report, const SnapshotPlan& plan, const std::string& directory)
      : report_(report),
        plan_(plan),
        snapshots_(directory + "/1/snapshots"),
        node_(directory, kPortOfSnapshot, 1,
              {"--cluster-groups", "1", "--storage-snapshot-log-bytes", plan.log_bytes,
               "--storage-snapshot-state-percent", "0"}) {}

  void run() {
    standstills_.emplace();
    if (!store_all(node_.port(), plan_.keys, [this](size_t at) { return put_of(at); })) {
      fail("the keys were not stored");
      return;
    }
    std::atomic<bool> ends = false;
    std::atomic<size_t> written = 0;
    std::thread writer([&] { write_on(ends, written); });
    Prober prober(node_.port(), {});
    const std::vector<Span> made = watch_snapshots();
    ends = true;
    writer.join();
    prober.stop();
    standstills_->stop();
    if (made.empty() || prober.failed() > 0) {
      fail("no snapshot was made, or probes failed");
      return;
    }
    tell(prober, made, written);
  }

 private:
  struct Span {
    Instant begin;
    Instant end;
  };

  [[nodiscard]] std::string put_of(size_t number) const {
    return command_of({"SET", pause_key(number % plan_.keys), std::string(100, 'v')});
  }

  void write_on(const std::atomic<bool>& ends, std::atomic<size_t>& written) const {
    Instant next = clock_.now();
    for (size_t number = 0; !ends; number += kWritesAtOnce) {
      // Keys all over the table, so that many have to be set aside for the image.
      const bool well = store_many(node_.port(), number, number + kWritesAtOnce,
                                   [this](size_t at) { return put_of(at * 7'919); });
      written += well ? kWritesAtOnce : 0;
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

  // Returns the snapshots that began during this call; the name of the file shows that one is being
  // made.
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

  void fail(const char* why) {
    report_.add({"kv_snapshot_pause", kWhat, 9'999, "ms", 1, Better::kLower, why});
  }

  // The middle of each of `seen`.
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

  // Compares all snapshots with the times before them, without what `standstills` explain.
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

  void tell(const Prober& prober, const std::vector<Span>& made, size_t written) {
    const Standstills* const standstills = standstills_->watched() ? &*standstills_ : nullptr;
    Duration took;
    for (const Span& span : made) {
      took = took + (span.end - span.begin);
    }
    const auto [during, before] = compare(prober, made, standstills);
    const auto [during_raw, before_raw] = compare(prober, made, nullptr);
    char note[240];
    std::snprintf(note, sizeof(note),
                  "%zu keys; medians of %zu, %.2f s each, beside %zu SETs that were written "
                  "meanwhile; %.2f ms with what the machine stood still; ",
                  plan_.keys, made.size(),
                  millis_of_pause(took) / 1e3 / static_cast<double>(made.size()), written,
                  pause_ms(during_raw, before_raw));
    report_.add({"kv_snapshot_pause", kWhat, pause_ms(during, before), "ms", 1, Better::kLower,
                 note + told("while it is made", during) + "; " + told("before", before)});
  }

  static constexpr const char* kWhat = "a snapshot is made: pause seen by a client";

  Report& report_;
  const SnapshotPlan plan_;
  const os::Clock clock_;
  const fs::path snapshots_;
  const QuorateStore node_;
  std::optional<Standstills> standstills_;  // watched while it runs
};

}  // namespace

std::function<void()> begin_kv_pauses(Report& report, const Arguments& arguments,
                                      const std::string& directory) {
  const bool is_short = arguments.quick && arguments.only.empty();
  const bool with_expiry =
      !is_short && (arguments.wants("kv_expiry_pause") || arguments.wants("kv_expiry_seen"));
  std::shared_ptr<SnapshotPause> snapshot;
  if (arguments.wants("kv_snapshot_pause")) {
    snapshot = std::make_shared<SnapshotPause>(
        report, arguments.quick ? kQuickSnapshots : kSnapshots, directory + "/snapshot");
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
