// SPDX-License-Identifier: Apache-2.0
#include "login/budget.h"

#include <gtest/gtest.h>

namespace quorate::login {
namespace {

// An event loop in virtual time. Only steps use the processor.
class LoginBudget : public ::testing::Test, public env::Clock, public env::Timer {
 protected:
  ~LoginBudget() override {
    for (const std::shared_ptr<Ticket>& ticket : tickets_) {
      ticket->release();
    }
  }

  Instant now() const override { return now_; }
  Stamp wall() const override { return {}; }
  env::TimerId start(Instant when, Callback callback) override {
    const env::TimerId id{due_.size() + 1};
    timers_[{due_[id] = when, id}] = std::move(callback);
    return id;
  }
  void cancel(env::TimerId id) override { timers_.erase({due_[id], id}); }
  void defer(Callback callback) override { start(now_, std::move(callback)); }
  void post(Callback callback) override { defer(std::move(callback)); }

  void run_millis(int64_t millis) {
    const Instant end = now_ + Duration::millis(millis);
    while (!timers_.empty() && timers_.begin()->first.first < end) {
      auto timer = timers_.extract(timers_.begin());
      const Instant begin = now_ = std::max(now_, timer.key().first);
      timer.mapped()();
      longest_turn_ = std::max(longest_turn_, now_ - begin);
    }
    now_ = std::max(now_, end);
  }
  Ticket& connect(const std::string& peer) {
    return *tickets_.emplace_back(budget_.admit(peer, [this, peer] { closed_ += peer + " "; }));
  }
  // Queues a step that takes a millisecond.
  void step(Ticket& ticket, std::function<void()> then = [] {}) {
    ticket.run([this, &ticket, then] {
      if (ticket.is_pending()) {
        now_ = now_ + Duration::millis(1);
        ++steps_;
        then();
      }
    });
  }
  void flood(Ticket& ticket) {
    step(ticket, [this, &ticket] { flood(ticket); });
  }
  void flood_by_reconnecting(const std::string& peer) {
    Ticket& ticket = connect(peer);
    step(ticket, [this, &ticket, peer] {
      ticket.release();
      defer([this, peer] { flood_by_reconnecting(peer); });
    });
  }
  // Sends one wrong password after the other, each on a new connection.
  void guess_passwords(const std::string& peer) {
    Ticket& ticket = connect(peer);
    step(ticket, [this, &ticket, peer] {
      ticket.charge_password_check();
      ticket.release();
      defer([this, peer] { guess_passwords(peer); });
    });
  }
  void guess_from_64_addresses() {
    for (int address = 0; address < 64; ++address) {
      guess_passwords(std::to_string(address) + ":1");
    }
    run_millis(30'000);
  }
  void log_in(Ticket& ticket) {
    step(ticket, [this, &ticket] { step(ticket, [&ticket] { ticket.on_authenticated(); }); });
  }

  Instant now_;
  Duration longest_turn_;
  int steps_ = 0;
  std::string closed_;
  std::map<env::TimerId, Instant> due_;
  std::map<std::pair<Instant, env::TimerId>, Callback> timers_;
  std::vector<std::shared_ptr<Ticket>> tickets_;
  Budget budget_{*this, *this, {.connections_max = 1'000, .cpu_time = [this] {
                                  return Duration::millis(steps_);
                                }}};
};

TEST_F(LoginBudget, one_address_gets_a_fortieth_of_the_time_and_delays_no_other) {
  flood_by_reconnecting("a:1");
  run_millis(8'000);
  EXPECT_NEAR(steps_, 200 + 8'000 / 40, 2);
  Ticket& honest = connect("b:1");
  log_in(honest);
  run_millis(4);
  EXPECT_FALSE(honest.is_pending());
}

TEST_F(LoginBudget, many_addresses_take_turns_in_a_tenth_of_the_time) {
  for (int address = 0; address < 20; ++address) {
    flood(connect(std::to_string(address) + ":1"));
  }
  run_millis(8'000);
  EXPECT_NEAR(steps_, 400 + 8'000 / 10, 2);
  Ticket& honest = connect("b:1");
  log_in(honest);
  run_millis(500);
  EXPECT_FALSE(honest.is_pending());
}

TEST_F(LoginBudget, wrong_passwords_keep_to_their_share_and_delay_no_other_address) {
  guess_from_64_addresses();
  const int before = steps_;
  run_millis(60'000);
  EXPECT_NEAR(steps_ - before, 60 * 5, 2);
  Ticket& honest = connect("b:1");
  log_in(honest);
  run_millis(4);
  EXPECT_FALSE(honest.is_pending());
}

TEST_F(LoginBudget, one_mistyped_password_and_many_right_ones_do_not_block_their_address) {
  guess_from_64_addresses();
  Ticket& mistyped = connect("b:1");
  mistyped.charge_password_check();
  mistyped.release();
  for (int count = 0; count < 10; ++count) {
    Ticket& honest = connect("b:2");
    step(honest, [&honest] {
      honest.charge_password_check();
      honest.on_authenticated();
    });
    run_millis(4);
    EXPECT_FALSE(honest.is_pending());
  }
}

TEST_F(LoginBudget, the_addresses_of_an_ipv6_network_have_one_share) {
  for (int host = 1; host <= 20; ++host) {
    flood_by_reconnecting("[2001:db8:0:1::" + std::to_string(host) + "]:1");
  }
  run_millis(8'000);
  EXPECT_NEAR(steps_, 200 + 8'000 / 40, 2);
  flood_by_reconnecting("[::ffff:192.0.2.1]:1");
  run_millis(8'000);
  for (const char* peer : {"[2001:db8:0:2::1]:1", "[::ffff:192.0.2.2]:1"}) {
    Ticket& honest = connect(peer);
    log_in(honest);
    run_millis(4);
    EXPECT_FALSE(honest.is_pending()) << peer;
  }
}

TEST_F(LoginBudget, successful_logins_are_not_throttled_but_yield_to_the_loop) {
  for (int count = 0; count < 1'000; ++count) {
    log_in(connect("a:1"));
  }
  run_millis(2'000);
  EXPECT_EQ(budget_.pending(), 0u);
  EXPECT_EQ(longest_turn_.millis(), 2);
  EXPECT_FALSE(budget_.take_report().has_value());
}

TEST_F(LoginBudget, a_login_in_progress_completes_although_its_address_is_throttled) {
  Ticket& honest = connect("a:1");
  step(honest);
  flood_by_reconnecting("a:2");
  run_millis(1'000);
  log_in(honest);
  run_millis(4);
  EXPECT_FALSE(honest.is_pending());
}

TEST_F(LoginBudget, a_storm_of_logins_does_not_starve_an_expensive_one) {
  Ticket& expensive = connect("a:1");
  expensive.charge_password_check();
  log_in(expensive);
  for (int count = 0; count < 900; ++count) {
    log_in(connect("a:2"));
  }
  run_millis(10);
  EXPECT_FALSE(expensive.is_pending());
}

TEST_F(LoginBudget, a_new_client_overtakes_the_backlog_of_its_address) {
  flood(connect("a:1"));
  for (int count = 0; count < 900; ++count) {
    step(connect("a:2"));
  }
  run_millis(1'000);
  Ticket& honest = connect("a:3");
  log_in(honest);
  run_millis(100);
  EXPECT_FALSE(honest.is_pending());
}

TEST_F(LoginBudget, memory_is_charged_as_time) {
  for (int count = 0; count < 100; ++count) {
    Ticket& ticket = connect("a:1");
    step(ticket, [&ticket] { ticket.charge_memory(1 << 20); });
  }
  run_millis(10'000);
  EXPECT_NEAR(steps_, 26, 1);
}

TEST_F(LoginBudget, the_oldest_silent_connection_of_the_largest_address_is_displaced) {
  connect("b:1");
  step(connect("a:0"));
  for (int port = 1; port <= 1'000; ++port) {
    connect("a:" + std::to_string(port));
  }
  EXPECT_EQ(closed_, "a:1 a:2 ");
  EXPECT_EQ(budget_.take_report()->evicted, 2u);
}

TEST_F(LoginBudget, only_a_login_prevents_the_timeout) {
  connect("silent:1");
  flood(connect("busy:1"));
  log_in(connect("honest:1"));
  run_millis(9'900);
  EXPECT_EQ(closed_, "");
  run_millis(200);
  EXPECT_EQ(closed_, "silent:1 busy:1 ");
}

TEST_F(LoginBudget, accepting_pauses_after_its_burst) {
  EXPECT_EQ(budget_.meter_accepts([this] { steps_ += 100; }).millis(), 0);
  EXPECT_EQ(budget_.meter_accepts([this] { steps_ += 1; }).millis(), 5);
}

}  // namespace
}  // namespace quorate::login
