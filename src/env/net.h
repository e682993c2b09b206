// SPDX-License-Identifier: Apache-2.0
// Net: best-effort delivery of frames between the nodes of one cluster. A frame may be lost, and in
// the simulator also delayed, reordered or duplicated. The transport detects corruption and
// identifies the sender (by mutual TLS, if enabled).
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>

#include "base/ids.h"

namespace quorate::env {

class NetHandler {
 public:
  virtual ~NetHandler() = default;
  // `frame` is valid during the call only.
  virtual void on_frame(NodeId from, std::string_view frame) = 0;
  // Called when the connection to a peer has come up or gone down. In both cases, frames that were
  // sent earlier may have been lost.
  virtual void on_link_state_change(NodeId peer, bool up) = 0;
};

class Net {
 public:
  virtual ~Net() = default;

  // Frames that arrive before a handler is set are dropped.
  virtual void set_handler(NetHandler* handler) = 0;
  // Sets the address on which a peer listens ("host:port"). The transport connects and reconnects
  // in the background.
  virtual void set_peer(NodeId peer, const std::string& address) = 0;
  virtual void remove_peer(NodeId peer) = 0;
  // Returns false if the frame was dropped at once because the peer is unknown, is disconnected, or
  // has a full send queue.
  virtual bool send(NodeId peer, std::string frame) = 0;
  // Like send(), but the frame overtakes those that are still queued, if the transport supports
  // that.
  virtual bool send_urgent(NodeId peer, std::string frame) { return send(peer, std::move(frame)); }
  [[nodiscard]] virtual size_t queued_bytes(NodeId peer) const = 0;
};

}  // namespace quorate::env
