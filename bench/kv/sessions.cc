// SPDX-License-Identifier: Apache-2.0
#include "bench/kv/sessions.h"

#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <string_view>
#include <thread>

#include "base/prng.h"
#include "bench/common/link.h"
#include "bench/common/prober.h"
#include "bench/common/standstills.h"
#include "os/clock.h"

namespace quorate::bench {
namespace {

// A request without an answer by then has failed.
constexpr Duration kSessionTimeout = Duration::seconds(kTimeoutSeconds);
constexpr size_t kSessionValueBytes = 100;
// Sessions that are begun at once, so that no backlog of a listener overflows.
constexpr size_t kBeginAtOnce = 64;

std::string session_key(uint64_t number) { return "session:" + std::to_string(number); }

class Sessions {
 public:
  Sessions(uint16_t port, const SessionLoad& load)
      : load_(load), set_(epoll_create1(EPOLL_CLOEXEC)), all_(load.sessions) {
    const std::string value(kSessionValueBytes, 's');
    for (size_t n = 0; n < all_.size(); ++n) {
      const std::string key = session_key(n);
      all_[n].descriptor = connect_to(port);
      all_[n].get = "*2\r\n" + bulk("GET") + bulk(key);
      all_[n].set = "*5\r\n" + bulk("SET") + bulk(key) + bulk(value) + bulk("EX") +
                    bulk(std::to_string(load.lifetime_s));
      epoll_event event{};
      event.events = EPOLLIN;
      event.data.u64 = n;
      require(epoll_ctl(set_, EPOLL_CTL_ADD, all_[n].descriptor, &event) == 0,
              "a session cannot connect");
    }
  }
  ~Sessions() {
    for (const Session& session : all_) {
      close(session.descriptor);
    }
    close(set_);
  }
  Sessions(const Sessions&) = delete;
  Sessions& operator=(const Sessions&) = delete;

  std::vector<SessionResult> run() {
    std::vector<SessionResult> results;
    begin_all();
    for (const uint32_t rate : load_.rates) {
      result_ = {};
      result_.per_second = rate;
      asked_.clear();
      asked_.reserve(rate * static_cast<size_t>(load_.lasts.micros() / 1'000'000 + 1));
      Standstills standstills;
      keep_rate();
      standstills.stop();
      count(standstills);
      results.push_back(result_);
      const auto p999 = static_cast<int64_t>(result_.seconds.quantile(999'000));
      if (p999 > load_.p999_max.nanos()) {
        break;
      }
    }
    return results;
  }

 private:
  struct Session {
    int descriptor = -1;
    std::string get;
    std::string set;
    std::string answer;  // in the making
    Instant due;
    bool waits = false;
    bool writes = false;
  };

  void count(const Standstills& standstills) {
    for (const Probe& probe : asked_) {
      result_.seconds.record(probe.took);
      if (!probe.writes) {
        result_.reads.record(probe.took);
      }
      result_.moving.record(probe.took - standstills.within(probe.due, probe.due + probe.took));
    }
  }

  // Each session is written once; its time is not counted.
  void begin_all() {
    for (Session& session : all_) {
      wait_until_at_most(kBeginAtOnce - 1);
      ask(session, false, clock_.now());
    }
    wait_until_at_most(0);
  }

  void wait_until_at_most(size_t waiting) {
    const Instant end = clock_.now() + kSessionTimeout;
    while (waiting_ > waiting) {
      require(clock_.now() < end, "a session gets no response");
      take_answers(clock_.now() + Duration::millis(10));
    }
  }

  void keep_rate() {
    const Duration distance = Duration::nanos(1'000'000'000 / result_.per_second);
    const Instant begin = clock_.now();
    Instant due = begin;
    while (due < begin + load_.lasts) {
      for (; due <= clock_.now() && due < begin + load_.lasts; due = due + distance) {
        ask(idle_one(), prng_.below(100) < load_.reads_percent, due);
      }
      take_answers(due);
    }
    wait_until_at_most(0);
  }

  // If most sessions wait, the next request is late, which counts as its latency.
  Session& idle_one() {
    wait_until_at_most(all_.size() / 2);
    while (true) {
      Session& session = all_[prng_.below(all_.size())];
      if (!session.waits) {
        return session;
      }
    }
  }

  void ask(Session& session, bool reads, Instant due) {
    const std::string& request = reads ? session.get : session.set;
    session.due = due;
    session.writes = !reads;
    session.waits = true;
    ++waiting_;
    require(send_all(session.descriptor, request), "a session has lost its connection");
  }

  void take_answers(Instant until) {
    std::array<epoll_event, 256> events;
    const int64_t nanos = std::max<int64_t>((until - clock_.now()).nanos(), 0);
    const timespec timeout{nanos / 1'000'000'000, nanos % 1'000'000'000};
    const int count = epoll_pwait2(set_, events.data(), events.size(), &timeout, nullptr);
    for (int at = 0; at < count; ++at) {
      hear(all_[events[static_cast<size_t>(at)].data.u64]);
    }
  }

  void hear(Session& session) {
    require(read_more(session.descriptor, session.answer), "a session has lost its connection");
    if (resp_size(session.answer) == 0) {
      return;
    }
    if (!session.answer.starts_with(session.writes ? "+OK" : "$100")) {
      fail("a session got the response " + session.answer);
    }
    session.waits = false;
    --waiting_;
    asked_.push_back({session.due, clock_.now() - session.due, session.writes});
    session.answer.clear();
  }

  const SessionLoad load_;
  const os::Clock clock_;
  const int set_;
  std::vector<Session> all_;
  Prng prng_{7};
  size_t waiting_ = 0;
  std::vector<Probe> asked_;
  SessionResult result_;
};

}  // namespace

std::vector<SessionResult> run_sessions(uint16_t port, const SessionLoad& load) {
  std::vector<SessionResult> results;
  // In a thread of its own, for processes inherit the rank of who begins them.
  std::thread client([&] {
    // Clients elsewhere do not wait for a core behind the servers that they ask.
    (void)take_rank(1);
    results = Sessions(port, load).run();
  });
  client.join();
  return results;
}

Proof find_sessions(uint16_t port, const SessionLoad& load) {
  const auto get = [](uint64_t number) { return Words{"GET", session_key(number)}; };
  return {"sessions read back", RedisClient(port).ask_many(load.sessions, get, "$100"),
          load.sessions};
}

}  // namespace quorate::bench
