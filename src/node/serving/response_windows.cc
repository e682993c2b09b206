// SPDX-License-Identifier: Apache-2.0
#include "node/serving/response_windows.h"

#include "base/limits.h"

namespace quorate::node {

void ResponseWindows::add(const WaitingRead& read, LinkProgress link, size_t bytes) {
  if (link.queued + bytes < kCongestedBytes) {
    windows_.erase(read.origin_node);
    return;
  }
  Window& window = windows_[read.origin_node][read.user];
  window = {window.is_sent(link) ? bytes : window.bytes + bytes, link.total + bytes};
}

bool ResponseWindows::is_full(const WaitingRead& read, LinkProgress link) const {
  // The windows of many users together must not overflow the queue either.
  if (link.queued >= limits::kPeerQueueBytesMax / 2) {
    return true;
  }
  const auto users = windows_.find(read.origin_node);
  if (link.queued < kCongestedBytes || users == windows_.end()) {
    return false;
  }
  const auto user_window = users->second.find(read.user);
  return user_window != users->second.end() && user_window->second.bytes >= window_bytes_ &&
         !user_window->second.is_sent(link);
}

}  // namespace quorate::node
