// SPDX-License-Identifier: Apache-2.0
#include "node/serving/response_windows.h"

#include "base/limits.h"

namespace quorate::node {

void ResponseWindows::add(const WaitingRead& read, Link link, size_t bytes) {
  if (link.queued + bytes < kCongestedBytes) {
    windows_.erase(read.asked_by);
    return;
  }
  Window& window = windows_[read.asked_by][read.user];
  window = {window.is_sent(link) ? bytes : window.bytes + bytes, link.total + bytes};
}

bool ResponseWindows::is_full(const WaitingRead& read, Link link) const {
  // The windows of many users together must not overflow the queue either.
  if (link.queued >= limits::kPeerQueueBytesMax / 2) {
    return true;
  }
  const auto users = windows_.find(read.asked_by);
  if (link.queued < kCongestedBytes || users == windows_.end()) {
    return false;
  }
  const auto own = users->second.find(read.user);
  return own != users->second.end() && own->second.bytes >= window_bytes_ &&
         !own->second.is_sent(link);
}

}  // namespace quorate::node
