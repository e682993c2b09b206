// SPDX-License-Identifier: Apache-2.0
#include "clients/embedded/unlocking_reactor.h"

#include <gtest/gtest.h>

#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <thread>

namespace quorate {
namespace {

constexpr os::Loop::Options kSharedLoop = {.install_reactor = install_unlocking_reactor};

TEST(SharedLoop, inline_work_of_another_thread_wakes_a_sleeping_loop) {
  for (const bool starts_timer : {false, true}) {
    os::Loop loop(kSharedLoop);
    bool is_scheduled = false;
    const auto schedule_stop = [&] {
      is_scheduled = loop.counters().waits > 0;
      if (is_scheduled && starts_timer) {
        loop.start(loop.clock().now(), [&loop] { loop.stop(); });
      } else if (is_scheduled) {
        loop.defer([&loop] { loop.stop(); });
      }
    };
    const std::jthread other([&] {
      while (!is_scheduled) {
        loop.try_run_inline(schedule_stop);
      }
    });
    loop.start(loop.clock().now() + Duration::seconds(30), [] { FAIL() << "the loop slept on"; });
    loop.run();
  }
}

TEST(SharedLoop, another_thread_cannot_run_inline_during_a_callback) {
  os::Loop loop(kSharedLoop);
  int runs = 0;
  const auto try_other_thread = [&] {
    std::thread([&] { loop.try_run_inline([&runs] { ++runs; }); }).join();
  };
  loop.defer(try_other_thread);
  boost::asio::post(loop.context(), try_other_thread);
  loop.turn();
  EXPECT_EQ(runs, 0);
  loop.run_unlocked(try_other_thread);
  EXPECT_EQ(runs, 1);
}

}  // namespace
}  // namespace quorate
