// SPDX-License-Identifier: Apache-2.0
#include "bench/common/prober.h"

#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <deque>

#include "bench/common/link.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

// The real-time priority of the watchdog threads that detect when the machine is suspended (see
// Standstills). It is higher than the prober's priority, so that the prober cannot delay them.
constexpr int kRank = 2;
// The interval at which the watchdog threads wake up. It must not be much shorter, because a
// hypervisor may busy-wait through short sleeps and charge that time to the virtual machine. With
// an interval of 200 us, the core would appear permanently busy and be throttled.
constexpr Duration kSleep = Duration::millis(1);
// If a watchdog thread wakes up late by more than this, the machine is assumed to have been
// suspended. A normal wakeup on an idle core is about 30 us late.
constexpr Duration kLate = Duration::micros(300);

bool stay_on(unsigned core) {
  cpu_set_t cores;
  CPU_ZERO(&cores);
  CPU_SET(core, &cores);
  return pthread_setaffinity_np(pthread_self(), sizeof(cores), &cores) == 0;
}

}  // namespace

bool take_rank(int rank) {
  sched_param wanted{};
  wanted.sched_priority = rank;
  return pthread_setschedparam(pthread_self(), SCHED_FIFO, &wanted) == 0;
}

Standstills::Standstills() {
  for (unsigned core = 0; core < std::thread::hardware_concurrency(); ++core) {
    threads_.emplace_back([this, core] { watch(core); });
  }
}

Standstills::~Standstills() { stop(); }

void Standstills::watch(unsigned core) {
  if (!stay_on(core) || !take_rank(kRank)) {
    watched_ = false;
    return;
  }
  while (!ends_) {
    const Instant due = clock_.now() + kSleep;
    std::this_thread::sleep_for(std::chrono::nanoseconds(kSleep.nanos()));
    const Instant now = clock_.now();
    if (now - due > kLate) {
      const std::lock_guard lock(mutex_);
      spans_.push_back({due, now});
    }
  }
}

void Standstills::stop() {
  ends_ = true;
  for (std::thread& thread : threads_) {
    thread.join();
  }
  threads_.clear();
  std::sort(spans_.begin(), spans_.end(),
            [](const Span& a, const Span& b) { return a.begin < b.begin; });
  std::vector<Span> merged;
  for (const Span& span : spans_) {
    if (merged.empty() || merged.back().end < span.begin) {
      merged.push_back(span);
    } else {
      merged.back().end = std::max(merged.back().end, span.end);
    }
  }
  spans_ = std::move(merged);
}

Duration Standstills::within(Instant begin, Instant end) const {
  Duration total;
  auto at = std::lower_bound(spans_.begin(), spans_.end(), begin,
                             [](const Span& span, Instant when) { return span.end < when; });
  for (; at != spans_.end() && at->begin < end; ++at) {
    total = total + (std::min(at->end, end) - std::max(at->begin, begin));
  }
  return total;
}

namespace {

constexpr size_t kProbeValueBytes = 100;
// A probe without a response within this time has failed.
constexpr Duration kProbeTimeout = Duration::seconds(kTimeoutSeconds);

}  // namespace

struct Prober::Link {
  Link(uint16_t port, std::string asks, Duration pause, Instant begin)
      : descriptor(connect_to(port)), request(std::move(asks)), distance(pause), next(begin) {}
  ~Link() { close(descriptor); }
  Link(const Link&) = delete;
  Link& operator=(const Link&) = delete;

  const int descriptor;
  const std::string request;
  const Duration distance;
  Instant next;
  bool writes = false;
  std::deque<Instant> waiting;  // due times of the requests in flight
  std::string answer;
};

Prober::Prober(uint16_t port, Rates rates) : port_(port), rates_(rates) {
  RedisClient(port).ask({"SET", "probe", std::string(kProbeValueBytes, 'p')});
  thread_ = std::thread([this] { run(); });
}

Prober::~Prober() { stop(); }

void Prober::stop() {
  ends_ = true;
  if (thread_.joinable()) {
    thread_.join();
  }
}

void Prober::run() {
  // Use a real-time priority, so that the prober does not compete for a core with the server and
  // the load generator. This mimics a real client, which runs on another machine.
  (void)take_rank(1);
  const std::string value(kProbeValueBytes, 'p');
  const Instant begin = clock_.now();
  Link writes(port_, command_of({"SET", "probe", value}),
              Duration::nanos(1'000'000'000 / rates_.writes_per_second), begin);
  Link reads(port_, command_of({"GET", "probe"}),
             Duration::nanos(1'000'000'000 / rates_.reads_per_second), begin);
  writes.writes = true;
  std::array<Link*, 2> links = {&writes, &reads};
  Instant end = Instant::never();
  const auto is_waited_for = [&links] {
    return std::any_of(links.begin(), links.end(),
                       [](const Link* link) { return !link->waiting.empty(); });
  };
  while (!ends_ || (is_waited_for() && clock_.now() < end)) {
    const Instant now = clock_.now();
    Instant wake = now + Duration::millis(10);
    std::array<pollfd, 2> asked{};
    for (size_t at = 0; at < links.size(); ++at) {
      if (!ends_) {
        ask_due(*links[at], now);
        wake = std::min(wake, links[at]->next);
      }
      asked[at] = {links[at]->descriptor, POLLIN, 0};
    }
    if (ends_ && end == Instant::never()) {
      end = now + kProbeTimeout;
    }
    const int64_t nanos = std::max<int64_t>((wake - clock_.now()).nanos(), 0);
    const timespec timeout{nanos / 1'000'000'000, nanos % 1'000'000'000};
    if (ppoll(asked.data(), asked.size(), &timeout, nullptr) > 0) {
      for (size_t at = 0; at < links.size(); ++at) {
        if (asked[at].revents != 0) {
          hear(*links[at]);
        }
      }
    }
  }
  require(!is_waited_for(), "a latency probe timed out waiting for a response");
}

void Prober::ask_due(Link& link, Instant now) {
  std::string requests;
  for (; link.next <= now; link.next = link.next + link.distance) {
    requests += link.request;
    link.waiting.push_back(link.next);
  }
  require(send_all(link.descriptor, requests), "a probe has lost its connection");
}

// Reads responses and records their latencies. A write must return "+OK", and a read a bulk string
// of 100 bytes.
void Prober::hear(Link& link) {
  require(read_more(link.descriptor, link.answer), "a probe has lost its connection");
  const Instant now = clock_.now();
  size_t at = 0;
  while (const size_t whole = resp_size(std::string_view(link.answer).substr(at))) {
    if (link.answer.compare(at, 3, link.writes ? "+OK" : "$10") != 0) {
      fail("a latency probe got an unexpected response: " + link.answer.substr(at));
    }
    probes_.push_back({link.waiting.front(), now - link.waiting.front(), link.writes});
    link.waiting.pop_front();
    at += whole;
  }
  link.answer.erase(0, at);
}

Seen Prober::seen(Instant begin, Instant end, const Standstills* standstills) const {
  Seen seen;
  std::vector<Duration> all;
  for (const Probe& probe : probes_) {
    // Include every probe that overlaps the interval, even if it was due before `begin`.
    if (probe.due < end && probe.due + probe.took >= begin) {
      const Duration took =
          standstills == nullptr
              ? probe.took
              : probe.took - standstills->within(probe.due, probe.due + probe.took);
      Duration& longest = probe.writes ? seen.longest_write : seen.longest_read;
      longest = std::max(longest, took);
      all.push_back(took);
    }
  }
  std::sort(all.begin(), all.end());
  seen.probes = all.size();
  seen.p999 = all.empty() ? Duration() : all[(all.size() - 1) * 999 / 1'000];
  return seen;
}

}  // namespace quorate::bench
