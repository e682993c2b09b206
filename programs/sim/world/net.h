// SPDX-License-Identifier: Apache-2.0
// Network: the links between simulated nodes. Net: the env::Net through which one process uses
// those links.
//
// A link has two directions, each with a state of its own:
//   up / down     The processes are notified of this state (on_link_state_change). A link that is
//                 down refuses new frames, loses those in flight, and reconnects in the background.
//   open / cut    The processes cannot see this state. A cut direction silently drops frames, until
//                 the transport notices that nothing is acknowledged and the link goes down.
// On an open link, a frame takes the transmission time of its bytes plus a random delay. It may be
// reordered, lost or duplicated. Frames may even reach a later process of the same node, so no
// protocol may rely on a connection.
//
// Like on the real network (os/net.h), a node accepts connections from peers that it does not know,
// and can respond over such a connection for as long as it stays open.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "env/net.h"
#include "programs/sim/world/world.h"

namespace quorate::sim {

struct LinkParameters {
  Duration delay_min = Duration::micros(50);
  Duration delay_max = Duration::micros(400);
  // A few frames (`delay_spike_ppm` per million) take up to this long, as after a TCP
  // retransmission.
  Duration delay_spike_max = Duration::millis(40);
  uint32_t delay_spike_ppm = 1'000;
  uint32_t loss_ppm = 0;
  uint32_t duplicate_ppm = 0;
  uint32_t reorder_ppm = 0;
  uint64_t bytes_per_second = 200'000'000;
  size_t queue_bytes_max = 16 * 1024 * 1024;
};

struct NetworkStats {
  uint64_t lost = 0;
  uint64_t duplicated = 0;
  uint64_t reordered = 0;
};

class Net;

class Network {
 public:
  explicit Network(World& world) : world_(world), prng_(world.fork_prng()) {}

  void set_parameters(const LinkParameters& parameters) { parameters_ = parameters; }
  // Sets the round-trip time between each pair of nodes. Half of it is added to the delay of each
  // frame.
  using RoundTrip = UniqueFunction<Duration(NodeId from, NodeId to)>;
  void set_round_trip(RoundTrip round_trip) { round_trip_ = std::move(round_trip); }
  // Called for each frame that a process sends, even if the network then loses the frame.
  using Tap = UniqueFunction<void(NodeId from, NodeId to, std::string_view frame)>;
  void set_tap(Tap tap) { tap_ = std::move(tap); }
  [[nodiscard]] const LinkParameters& parameters() const { return parameters_; }
  // Silently drops all further frames from `from` to `to`. The opposite direction is unaffected.
  void cut(NodeId from, NodeId to);
  void heal(NodeId from, NodeId to) { cuts_.erase({from, to}); }
  void heal_all() { cuts_.clear(); }
  // Breaks the link between two nodes. Both are notified, and frames in flight are lost.
  void flap(NodeId a, NodeId b);
  [[nodiscard]] bool is_cut(NodeId from, NodeId to) const { return cuts_.contains({from, to}); }
  [[nodiscard]] const NetworkStats& stats() const { return stats_; }
  [[nodiscard]] static std::string address_of(NodeId node);

 private:
  friend class Net;

  // Simulates a TCP reset: tells `from` that its connection to `peer` is no longer open at the
  // other end.
  void reset(NodeId from, IncarnationId incarnation, NodeId peer, uint64_t epoch);

  World& world_;
  Prng prng_;
  LinkParameters parameters_;
  std::set<std::pair<NodeId, NodeId>> cuts_;
  std::map<std::string, Net*> listeners_;
  Tap tap_;
  RoundTrip round_trip_;
  NetworkStats stats_;
};

class Net : public env::Net {
 public:
  Net(Network& network, NodeId self, IncarnationId incarnation);
  ~Net() override;

  void set_handler(env::NetHandler* handler) override { handler_ = handler; }
  void set_peer(NodeId peer, const std::string& address) override;
  void remove_peer(NodeId peer) override;
  bool send(NodeId peer, std::string frame) override { return send(peer, std::move(frame), false); }
  bool send_urgent(NodeId peer, std::string frame) override;
  [[nodiscard]] size_t queued_bytes(NodeId peer) const override;

  // Discards all further outgoing frames. Called when the process is killed, so that its
  // destructors cannot send anything.
  void mute() { is_muted_ = true; }

 private:
  friend class Network;
  struct Link {
    std::string address;
    bool up = false;
    bool stalled = false;              // frames are being dropped, and the link will soon time out
    bool inbound = false;              // opened by the peer; this side does not reconnect
    uint64_t epoch = 0;                // grows when the link goes down; earlier frames are lost
    IncarnationId peer_incarnation{};  // the peer's process when the link was made
    size_t queued_bytes = 0;
    // Urgent frames have their own queue, so that they can overtake the others.
    struct SendQueue {
      Instant free_at;  // when the last byte queued so far will have left
      Instant last_arrival;
    };
    SendQueue normal_queue;
    SendQueue urgent_queue;
  };

  void try_connect(NodeId peer, uint64_t epoch);
  void accept_connection(NodeId peer, IncarnationId incarnation);
  void stall(NodeId peer, Link& link);
  void disconnect(NodeId peer);
  bool send(NodeId peer, std::string frame, bool is_urgent);
  void transmit(NodeId peer, Link& link, Link::SendQueue& queue, std::string frame);
  void deliver(NodeId peer, const Link& link, Instant when, std::string frame);
  void on_frame_arrival(NodeId from, const std::string& frame);
  [[nodiscard]] bool is_superseded(NodeId peer, IncarnationId incarnation) const;

  Network& network_;
  World& world_;
  NodeId self_;
  IncarnationId incarnation_;
  env::NetHandler* handler_ = nullptr;
  std::map<NodeId, Link> links_;
  // For each peer, the newest incarnation (process) that has been connected to this process. Frames
  // from older incarnations are dropped, because their connections have been closed.
  std::map<NodeId, IncarnationId> newest_incarnations_;
  uint64_t last_epoch_ = 0;
  bool is_muted_ = false;
};

}  // namespace quorate::sim
