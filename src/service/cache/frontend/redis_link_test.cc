// SPDX-License-Identifier: Apache-2.0
#include "service/cache/frontend/redis_link.h"

#include <gtest/gtest.h>

#include <memory>
#include <utility>
#include <vector>

namespace quorate::server {
namespace {

class HandClock final : public env::Clock {
 public:
  [[nodiscard]] Instant now() const override { return time; }
  [[nodiscard]] Stamp wall() const override { return {}; }

  Instant time = Instant::from_nanos(1);
};

class HandTimer final : public env::Timer {
 public:
  env::TimerId start(Instant, Callback callback) override {
    started_.push_back(std::move(callback));
    return env::TimerId::kNone;
  }
  void cancel(env::TimerId) override {}
  void defer(Callback callback) override { started_.push_back(std::move(callback)); }
  void post(Callback callback) override { started_.push_back(std::move(callback)); }

  // Fires all timers. Returns false if there were none.
  bool fire() {
    std::vector<Callback> fired = std::exchange(started_, {});
    for (Callback& callback : fired) {
      callback();
    }
    return !fired.empty();
  }

 private:
  std::vector<Callback> started_;
};

// The io_context never runs here, so no connection is ever established.
TEST(redis_link, an_unresponsive_server_is_retried_repeatedly) {
  boost::asio::io_context io;
  HandClock clock;
  HandTimer timer;
  const auto link = std::make_shared<RedisLink>(RedisLink::Environment{io, timer, clock},
                                                service::cache::RedisAddress{.host = "127.0.0.1"});
  Status outcome;
  link->call({"PING"}, [&](const Status& status, const RedisReply&) { outcome = status; });
  for (int second = 0; second < 10; ++second) {
    clock.time = clock.time + Duration::seconds(1);
    EXPECT_TRUE(timer.fire()) << "after " << second << " s nobody would try again";
  }
  EXPECT_EQ(outcome.code(), Code::kUnavailable);
  EXPECT_EQ(link->check_ready().code(), Code::kUnavailable);
  link->close();
}

}  // namespace
}  // namespace quorate::server
