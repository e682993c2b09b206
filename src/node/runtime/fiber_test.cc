// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/fiber.h"

#include <gtest/gtest.h>

#include <csetjmp>
#include <functional>
#include <string>

namespace quorate::node {
namespace {

struct FiberJob final : Fiber::Job {
  explicit FiberJob(std::function<void()> body_in) : body(std::move(body_in)) {}
  void run() override { body(); }
  std::function<void()> body;
};

TEST(fiber, a_job_continues_where_it_paused_and_the_next_one_follows) {
  const std::unique_ptr<Fiber> fiber = Fiber::make();
  std::string seen;
  FiberJob job([&] {
    seen += "a";
    fiber->pause();
    seen += "b";
  });
  for (int round = 0; round < 2; ++round) {
    EXPECT_FALSE(fiber->start(job));
    seen += "-";
    EXPECT_TRUE(fiber->resume());
  }
  EXPECT_EQ(seen, "a-ba-b");
}

TEST(fiber, jobs_that_pause_in_catch_blocks_keep_their_own_exceptions) {
  const std::unique_ptr<Fiber> fibers[] = {Fiber::make(), Fiber::make()};
  std::string seen;
  const auto rethrow = [&](int number) {
    try {
      try {
        throw number;
      } catch (int) {
        fibers[number]->pause();
        throw;
      }
    } catch (int again) {
      seen += std::to_string(again);
    }
  };
  FiberJob first([&] { rethrow(0); });
  FiberJob second([&] { rethrow(1); });
  EXPECT_FALSE(fibers[0]->start(first));
  EXPECT_FALSE(fibers[1]->start(second));
  EXPECT_TRUE(fibers[0]->resume());
  EXPECT_TRUE(fibers[1]->resume());
  EXPECT_EQ(seen, "01");
}

TEST(fiber, a_job_may_longjmp_across_a_pause) {
  const std::unique_ptr<Fiber> fiber = Fiber::make();
  std::jmp_buf target;
  FiberJob job([&] {
    if (setjmp(target) == 0) {
      fiber->pause();
      std::longjmp(target, 1);
    }
  });
  EXPECT_FALSE(fiber->start(job));
  EXPECT_TRUE(fiber->resume());
}

}  // namespace
}  // namespace quorate::node
