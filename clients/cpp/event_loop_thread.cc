// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/event_loop_thread.h"

namespace quorate {
namespace {

thread_local bool runs_event_loop = false;

}  // namespace

bool internal::is_event_loop_thread() { return runs_event_loop; }

void wire::mark_event_loop_thread() { runs_event_loop = true; }

Status wire::check_may_block() {
  if (runs_event_loop) {
    return Status(Code::kInvalidArgument,
                  "a blocking call must not be made in a callback or after co_await");
  }
  return Status::success();
}

}  // namespace quorate
