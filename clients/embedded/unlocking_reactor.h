// SPDX-License-Identifier: Apache-2.0
// UnlockingReactor: lets the application's threads read from a node while its event loop sleeps.
//
// This is the only code that depends on the internals of Asio. The server does not link it.
#pragma once

#include "os/loop.h"

namespace quorate {

// The value for os::Loop::Options::install_reactor.
void install_unlocking_reactor(boost::asio::io_context& context, os::Loop& loop);

}  // namespace quorate
