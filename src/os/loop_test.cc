// SPDX-License-Identifier: Apache-2.0
#include "os/loop.h"

#include <gtest/gtest.h>
#include <sys/types.h>
#include <unistd.h>

#include <algorithm>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <csignal>
#include <functional>
#include <map>
#include <string>
#include <thread>
#include <vector>

#include "base/prng.h"
#include "os/process.h"
#include "testing/seed.h"

namespace quorate::os {
namespace {

using Phase = Loop::Phase;

// Stops the loop after `limit`, so that a bug makes the test fail instead of hang.
void stop_after(Loop& loop, Duration limit) {
  loop.start(loop.clock().now() + limit, [&loop] { loop.stop(); });
}

void work(const Loop& loop, Duration time) {
  const Instant end = loop.clock().now() + time;
  while (loop.clock().now() < end) {
  }
}

TEST(Loop, the_phases_of_an_iteration_run_in_order_however_they_were_requested) {
  Loop loop;
  std::string order;
  loop.defer(Phase::kDisk, [&] { order += "disk "; });
  loop.defer(Phase::kSend, [&] { order += "send "; });
  loop.defer(Phase::kSubmit, [&] { order += "submit "; });
  loop.defer([&] {
    order += "step ";
    loop.defer(Phase::kDisk, [&] { order += "late-disk "; });
  });
  loop.post([&] { order += "post "; });
  loop.start(loop.clock().now(), [&] { order += "timer "; });
  loop.turn();
  EXPECT_EQ(order, "timer post step submit send disk late-disk ");
}

TEST(Loop, heavy_input_does_not_starve_the_other_phases_of_an_iteration) {
  Loop loop;
  size_t handled = 0;
  size_t handled_at_step = 0;
  for (int i = 0; i < 50; ++i) {
    boost::asio::post(loop.context(), [&] {
      EXPECT_FALSE(loop.is_input_budget_spent());
      work(loop, Duration::millis(2));
      ++handled;
    });
  }
  loop.defer([&] { handled_at_step = handled; });
  loop.turn();
  EXPECT_GT(handled_at_step, 0u);
  EXPECT_LT(handled_at_step, 10u);
  for (int i = 0; i < 50; ++i) {
    loop.turn();
  }
  EXPECT_EQ(handled, 50u);
}

// Posts 200 handlers and returns the most that one turn ran, while the rest of each turn runs
// `others`. The maximum is used because some turns run few handlers on a busy machine.
size_t handled_per_turn_max(Loop& loop, const std::function<void()>& handler,
                            const std::function<void()>& others) {
  size_t handled = 0;
  for (int i = 0; i < 200; ++i) {
    boost::asio::post(loop.context(), [&] {
      handler();
      ++handled;
    });
  }
  size_t max = 0;
  while (handled < 200) {
    const size_t before = handled;
    loop.defer(others);
    loop.turn();
    max = std::max(max, handled - before);
  }
  return max;
}

TEST(Loop, an_iteration_reads_more_input_if_its_other_phases_take_long) {
  Loop loop;
  const auto handler = [&] { work(loop, Duration::millis(1)); };
  EXPECT_GT(handled_per_turn_max(loop, handler, [&] { work(loop, Duration::millis(40)); }), 10u);
}

TEST(Loop, busy_clients_do_not_delay_a_waiting_step) {
  Loop loop;
  size_t handled = 0;
  size_t handled_before_step = 0;
  for (int i = 0; i < 20; ++i) {
    boost::asio::post(loop.context(), [&] {
      work(loop, Duration::micros(200));
      ++handled;
    });
  }
  loop.defer([&] { handled_before_step = handled; });
  loop.turn();
  EXPECT_LE(handled_before_step, 1u);
}

TEST(Loop, peer_input_has_its_own_time_limit_separate_from_that_of_clients) {
  Loop loop;
  const auto handler = [&] {
    const Instant begin = loop.clock().now();
    work(loop, Duration::millis(1));
    loop.extend_client_budget(loop.clock().now() - begin);
  };
  const size_t max = handled_per_turn_max(loop, handler, [] {});
  EXPECT_GT(max, 10u);
  EXPECT_LT(max, 100u);
}

TEST(Loop, a_callback_that_defers_again_runs_in_the_next_iteration_after_new_input) {
  Loop loop;
  std::string order;
  loop.defer([&] {
    order += "first ";
    loop.post([&] { order += "input "; });
    loop.defer([&] { order += "second "; });
  });
  loop.turn();
  EXPECT_EQ(order, "first ");
  loop.turn();
  EXPECT_EQ(order, "first input second ");
}

TEST(Loop, deferred_work_keeps_the_loop_from_sleeping) {
  Loop loop;
  int rounds = 0;
  std::function<void()> again = [&] {
    if (++rounds == 1000) {
      loop.stop();
      return;
    }
    loop.defer([&] { again(); });
  };
  again();
  loop.run();
  EXPECT_EQ(rounds, 1000);
  EXPECT_LE(loop.counters().waits, 1u);
}

TEST(Loop, callbacks_posted_by_several_threads_all_run_in_per_thread_order) {
  constexpr int kThreads = 4;
  constexpr int kPosts = 2000;
  Loop loop;
  std::vector<int> next(kThreads);
  int total = 0;
  const auto arrived = [&](int thread, int number) {
    EXPECT_EQ(next[thread]++, number);
    if (++total == kThreads * kPosts) {
      loop.stop();
    }
  };
  std::vector<std::thread> threads;
  for (int t = 0; t < kThreads; ++t) {
    threads.emplace_back([&, t] {
      for (int i = 0; i < kPosts; ++i) {
        loop.post([&, t, i] { arrived(t, i); });
      }
    });
  }
  stop_after(loop, Duration::seconds(30));
  loop.run();
  for (std::thread& thread : threads) {
    thread.join();
  }
  EXPECT_EQ(total, kThreads * kPosts);
  EXPECT_LE(loop.counters().wakes, loop.counters().waits);
}

TEST(Loop, a_post_wakes_a_sleeping_loop_and_so_does_stop) {
  Loop loop;
  bool ran = false;
  std::thread other([&] {
    std::this_thread::sleep_for(std::chrono::milliseconds(20));
    loop.post([&] { ran = true; });
    loop.stop();
  });
  loop.run();
  other.join();
  EXPECT_TRUE(ran);
}

TEST(Loop, a_loop_runs_again_after_a_stop) {
  Loop loop;
  int runs = 0;
  for (int i = 0; i < 3; ++i) {
    loop.post([&] {
      ++runs;
      loop.stop();
    });
    loop.run();
  }
  EXPECT_EQ(runs, 3);
}

TEST(Loop, timers_fire_in_deadline_order_and_never_early) {
  Loop loop;
  const Instant begin = loop.clock().now();
  std::vector<int> order;
  for (const int ms : {9, 3, 6, 3, 0}) {
    loop.start(begin + Duration::millis(ms), [&, ms] {
      EXPECT_GE(loop.clock().now(), begin + Duration::millis(ms));
      order.push_back(ms);
      if (order.size() == 5) {
        loop.stop();
      }
    });
  }
  loop.run();
  EXPECT_EQ(order, (std::vector<int>{0, 3, 3, 6, 9}));
}

TEST(Loop, a_timer_that_is_set_while_an_earlier_one_is_cancelled_still_fires) {
  Loop loop;
  const Instant begin = loop.clock().now();
  const env::TimerId early = loop.start(begin + Duration::millis(5), [] { FAIL(); });
  bool fired = false;
  loop.start(begin + Duration::millis(1), [&] {
    loop.cancel(early);
    loop.start(begin + Duration::millis(20), [&] {
      fired = true;
      loop.stop();
    });
  });
  loop.run();
  EXPECT_TRUE(fired);
  EXPECT_GE(loop.clock().now() - begin, Duration::millis(20));
}

TEST(Loop, a_timer_in_the_past_that_restarts_itself_does_not_starve_the_rest) {
  Loop loop;
  int fired = 0;
  std::function<void()> again = [&] {
    ++fired;
    loop.start(Instant(), [&] { again(); });
  };
  again();
  loop.post([&] { loop.stop(); });
  loop.run();
  EXPECT_LE(fired, 3);
}

TEST(Loop, a_spinning_loop_serves_posts_and_timers) {
  Loop loop(Loop::Options{.spin_time = Duration::micros(200)});
  int done = 0;
  std::thread other([&] {
    for (int i = 0; i < 50; ++i) {
      std::this_thread::sleep_for(std::chrono::microseconds(100));
      loop.post([&] { ++done; });
    }
    loop.stop();
  });
  loop.run();
  other.join();
  EXPECT_EQ(done, 50);
  EXPECT_GT(loop.counters().spins, 0u);
}

TEST(Loop, the_loop_yields_the_cpu_once_per_iteration_that_requests_it) {
  Loop loop;
  loop.turn();
  EXPECT_EQ(loop.counters().yields, 0U);
  loop.defer([&] {
    loop.request_yield();
    loop.request_yield();
  });
  loop.turn();
  loop.turn();
  EXPECT_EQ(loop.counters().yields, 1U);
}

TEST(Loop, signals_arrive_as_callbacks_on_the_loop) {
  Loop loop;
  std::vector<int> seen;
  {
    const SignalWatcher signals(loop, {SIGUSR1}, [&](int signal) {
      seen.push_back(signal);
      if (seen.size() == 2) {
        loop.stop();
      } else {
        ::raise(SIGUSR1);
      }
    });
    ::raise(SIGUSR1);
    stop_after(loop, Duration::seconds(20));
    loop.run();
  }
  loop.turn();
  EXPECT_EQ(seen, (std::vector<int>{SIGUSR1, SIGUSR1}));
}

TEST(TimerQueue, agrees_with_an_ordered_map_under_random_use) {
  Prng prng(testing::seed(7));
  TimerQueue queue;
  std::map<std::pair<Instant, int>, env::TimerId> expected;
  std::vector<std::pair<std::pair<Instant, int>, env::TimerId>> known;
  std::vector<int> fired;
  Instant now;
  for (int i = 0; i < 20000; ++i) {
    const uint64_t dice = prng.below(10);
    if (dice < 5) {
      const Instant when = now + Duration::nanos(prng.between(-5, 300));
      const env::TimerId id = queue.add(when, [&fired, i] { fired.push_back(i); });
      expected[{when, i}] = id;
      known.push_back({{when, i}, id});
    } else if (dice < 8 && !known.empty()) {
      const auto& [key, id] = known[prng.below(known.size())];
      EXPECT_EQ(queue.cancel(id), expected.erase(key) == 1);
    } else {
      now = now + Duration::nanos(prng.between(0, 60));
      while (TimerQueue::Callback callback = queue.take_due(now)) {
        ASSERT_FALSE(expected.empty());
        callback();
        EXPECT_EQ(fired.back(), expected.begin()->first.second);
        expected.erase(expected.begin());
      }
    }
    ASSERT_EQ(queue.size(), expected.size());
    ASSERT_EQ(queue.next(), expected.empty() ? Instant::never() : expected.begin()->first.first);
  }
  EXPECT_GT(fired.size(), 1000u);
}

TEST(Probe, the_usage_of_this_process_is_plausible) {
  const ProcessUsage usage = process_usage();
  EXPECT_GT(usage.pid, 0);
  EXPECT_GT(usage.resident_bytes, 1024u * 1024u);
}

TEST(Probe, each_open_descriptor_is_counted) {
  const uint64_t before = open_descriptors();
  const int descriptor = ::dup(STDERR_FILENO);
  EXPECT_EQ(open_descriptors(), before + 1);
  ::close(descriptor);
  EXPECT_EQ(open_descriptors(), before);
}

TEST(Probe, measured_sync_latency_percentiles_are_positive_and_ordered) {
  const Result<SyncLatencyStats> probe = measure_sync(::testing::TempDir(), 20);
  ASSERT_TRUE(probe.ok()) << probe.status().to_string();
  EXPECT_EQ(probe->samples, 20);
  EXPECT_GT(probe->p50, Duration());
  EXPECT_LE(probe->p50, probe->p90);
  EXPECT_LE(probe->p90, probe->p99);
  EXPECT_FALSE(measure_sync("/nowhere/at/all", 1).ok());
}

}  // namespace
}  // namespace quorate::os
