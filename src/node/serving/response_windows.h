// SPDX-License-Identifier: Apache-2.0
// ResponseWindows: flow control for the responses to forwarded reads. On a congested link, each
// user may queue one window of responses, and must then wait until the link has sent them.
//
// A read must fit into two windows. The small one of its group keeps one group from starving the
// others, and the large one of the node limits a user who reads from many groups.
#pragma once

#include <cstdint>
#include <map>

#include "node/serving/read_index_queue.h"
#include "rpc/frame.h"

namespace quorate::node {

class ResponseWindows {
 public:
  static constexpr uint64_t kGroupWindowBytes = 1024 * 1024;
  static constexpr uint64_t kNodeWindowBytes = 12 * kGroupWindowBytes;
  using LinkProgress = rpc::Outbox::SendProgress;

  explicit ResponseWindows(uint64_t window_bytes) : window_bytes_(window_bytes) {}

  // Records a response that is about to be added to the link.
  void add(const WaitingRead& read, LinkProgress link, size_t bytes);
  [[nodiscard]] bool is_full(const WaitingRead& read, LinkProgress link) const;

 private:
  // A link counts as congested from this size of its queue on.
  static constexpr uint64_t kCongestedBytes = 1024 * 1024;
  struct Window {
    uint64_t bytes = 0;
    uint64_t end_offset = 0;  // LinkProgress::total after its last response

    // If the link compresses its frames, this becomes true somewhat early.
    [[nodiscard]] bool is_sent(LinkProgress link) const {
      return end_offset + link.queued <= link.total;
    }
  };

  const uint64_t window_bytes_;
  std::map<NodeId, std::map<uint32_t, Window>> windows_;  // by peer and user
};

}  // namespace quorate::node
