// SPDX-License-Identifier: Apache-2.0
// Tests the choice of a node for the requests of a load.
#include "bench/common/load_driver.h"

#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <string_view>
#include <thread>

#include "testing/listener.h"

namespace quorate::bench {
namespace {

Async<> ping_twice(LoadClient& client, bool& is_second_answered) {
  constexpr std::string_view kPing = "PING\r\n";
  (void)co_await client.call({kPing});
  is_second_answered = (co_await client.call({kPing})).has_value();
}

// A consumer does not repeat an acknowledgement, so it must not be dropped without being sent.
TEST(load_driver, a_request_goes_to_the_next_node_if_one_refuses_the_connection) {
  const testing::LoopbackListener dying;
  const testing::LoopbackListener dead;
  const testing::LoopbackListener healthy;
  shutdown(dead.socket, SHUT_RDWR);
  std::thread nodes([&] {
    char request[16];
    const int first = accept(dying.socket, nullptr, nullptr);
    (void)recv(first, request, sizeof(request), 0);
    close(first);
    const int second = accept(healthy.socket, nullptr, nullptr);
    (void)recv(second, request, sizeof(request), 0);
    (void)send(second, "+PONG\r\n", 7, MSG_NOSIGNAL);
    close(second);
  });
  LoadPlan plan;
  plan.target.timeout_seconds = 3'600;
  for (const testing::LoopbackListener* node : {&dying, &dead, &healthy}) {
    plan.target.nodes.push_back(parse_address(node->address).value());
  }
  LoadDriver driver(plan, LoadProtocol::kResp, {});
  bool is_second_answered = false;
  driver.spawn(ping_twice(driver.add_client(0), is_second_answered));
  (void)driver.run();
  shutdown(healthy.socket, SHUT_RDWR);
  nodes.join();
  EXPECT_TRUE(is_second_answered);
}

}  // namespace
}  // namespace quorate::bench
