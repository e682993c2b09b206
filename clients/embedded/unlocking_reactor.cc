// SPDX-License-Identifier: Apache-2.0
#include "clients/embedded/unlocking_reactor.h"

#include <boost/asio/detail/epoll_reactor.hpp>
#include <boost/asio/io_context.hpp>

namespace quorate {
namespace {

namespace asio = boost::asio;

// Unlocks a shared loop during epoll_wait(). Asio's public interface cannot do that, because
// run_one() both waits and runs a handler. The reactor only waits, and queues the ready operations.
class UnlockingReactor final : public asio::detail::epoll_reactor {
 public:
  UnlockingReactor(asio::execution_context& owner, os::Loop& loop)
      : epoll_reactor(owner), loop_(loop) {}

  void run(long timeout_micros, asio::detail::op_queue<asio::detail::operation>& ready) override {
    loop_.run_unlocked([&] { epoll_reactor::run(timeout_micros, ready); });
  }

 private:
  os::Loop& loop_;
};

}  // namespace

void install_unlocking_reactor(asio::io_context& context, os::Loop& loop) {
  // The class inherits the service id of epoll_reactor, so Asio uses it instead of its own.
  asio::make_service<UnlockingReactor>(context, loop);
}

}  // namespace quorate
