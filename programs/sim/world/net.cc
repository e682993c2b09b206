// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/net.h"

#include <algorithm>

#include "base/hash.h"

namespace quorate::sim {
namespace {

constexpr Duration kReconnectMin = Duration::millis(2);
constexpr Duration kReconnectMax = Duration::millis(60);
// The transport closes a link whose bytes stay unacknowledged for this long.
constexpr Duration kLinkTimeoutMin = Duration::millis(500);
constexpr Duration kLinkTimeoutMax = Duration::seconds(4);

}  // namespace

std::string Network::address_of(NodeId node) { return "sim:" + std::to_string(node.value()); }

void Network::cut(NodeId from, NodeId to) { cuts_.insert({from, to}); }

void Network::flap(NodeId a, NodeId b) {
  for (const auto& [from, to] : {std::pair(a, b), std::pair(b, a)}) {
    const auto it = listeners_.find(address_of(from));
    if (it != listeners_.end()) {
      Net* net = it->second;
      world_.schedule_after(net->incarnation_, Duration(),
                            [net, peer = to] { net->disconnect(peer); });
    }
  }
}

Net::Net(Network& network, NodeId self, IncarnationId incarnation)
    : network_(network), world_(network.world_), self_(self), incarnation_(incarnation) {
  network_.listeners_[Network::address_of(self)] = this;
}

Net::~Net() {
  network_.listeners_.erase(Network::address_of(self_));
  // Each peer sees a connection reset shortly afterwards, unless a partition separates it from this
  // node.
  for (auto& [address, net] : network_.listeners_) {
    Net* peer = net;
    if (!network_.is_cut(self_, peer->self_)) {
      const Duration delay =
          Duration::nanos(network_.prng_.between(100'000, Duration::millis(5).nanos()));
      world_.schedule_after(peer->incarnation_, delay,
                            [peer, self = self_] { peer->disconnect(self); });
    }
  }
}

void Net::set_peer(NodeId peer, const std::string& address) {
  Link& link = links_[peer];
  link.inbound = false;
  if (link.address == address) {
    return;
  }
  link = Link{};
  link.address = address;
  link.epoch = ++last_epoch_;
  world_.schedule_after(incarnation_, world_.random_between(Duration::micros(100), kReconnectMin),
                        [this, peer, epoch = link.epoch] { try_connect(peer, epoch); });
}

void Net::try_connect(NodeId peer, uint64_t epoch) {
  const auto it = links_.find(peer);
  if (it == links_.end() || it->second.epoch != epoch || it->second.up) {
    return;
  }
  const auto target = network_.listeners_.find(it->second.address);
  const bool reachable = target != network_.listeners_.end() && target->second->self_ == peer &&
                         !network_.is_cut(self_, peer) && !network_.is_cut(peer, self_);
  if (!reachable) {
    const Duration delay =
        Duration::nanos(network_.prng_.between(kReconnectMin.nanos(), kReconnectMax.nanos()));
    world_.schedule_after(incarnation_, delay, [this, peer, epoch] { try_connect(peer, epoch); });
    return;
  }
  it->second.up = true;
  it->second.stalled = false;
  it->second.peer_incarnation = target->second->incarnation_;
  newest_incarnations_[peer] = target->second->incarnation_;
  Net* const listener = target->second;
  world_.schedule_after(listener->incarnation_, Duration(),
                        [listener, self = self_, incarnation = incarnation_] {
                          listener->accept_connection(self, incarnation);
                        });
  if (handler_ != nullptr) {
    handler_->on_link_state_change(peer, true);
  }
}

// Accepts a connection from `peer`. Connections are bidirectional, so this node can reply at once.
void Net::accept_connection(NodeId peer, IncarnationId incarnation) {
  newest_incarnations_[peer] = std::max(newest_incarnations_[peer], incarnation);
  const auto [at, is_new] = links_.try_emplace(peer);
  Link& link = at->second;
  if (link.up) {
    return;
  }
  if (is_new) {
    link.address = Network::address_of(peer);
    link.inbound = true;
    link.epoch = ++last_epoch_;
  }
  link.up = true;
  link.stalled = false;
  link.peer_incarnation = incarnation;
  if (handler_ != nullptr) {
    handler_->on_link_state_change(peer, true);
  }
}

void Net::remove_peer(NodeId peer) {
  links_.erase(peer);
  // The peer sees the connection close, and may reconnect.
  const auto other = network_.listeners_.find(Network::address_of(peer));
  if (other != network_.listeners_.end() && !network_.is_cut(self_, peer)) {
    Net* const net = other->second;
    world_.schedule_after(net->incarnation_, Duration::millis(1),
                          [net, self = self_] { net->disconnect(self); });
  }
}

void Net::disconnect(NodeId peer) {
  const auto it = links_.find(peer);
  if (it == links_.end() || !it->second.up) {
    return;
  }
  Link& link = it->second;
  if (link.inbound) {
    links_.erase(it);
  } else {
    link.up = false;
    link.stalled = false;
    link.epoch = ++last_epoch_;
    link.queued_bytes = 0;
    world_.schedule_after(incarnation_, world_.random_between(kReconnectMin, kReconnectMax),
                          [this, peer, epoch = link.epoch] { try_connect(peer, epoch); });
  }
  if (handler_ != nullptr) {
    handler_->on_link_state_change(peer, false);
  }
}

bool Net::send_urgent(NodeId peer, std::string frame) {
  world_.count("net_overtakes");
  return send(peer, std::move(frame), true);
}

bool Net::send(NodeId peer, std::string frame, bool is_urgent) {
  const auto it = links_.find(peer);
  if (is_muted_ || it == links_.end() || !it->second.up) {
    return false;
  }
  Link& link = it->second;
  if (link.queued_bytes + frame.size() > network_.parameters_.queue_bytes_max) {
    world_.count("net_queue_full");
    return false;
  }
  world_.mix_into_hash(hash64(frame));
  if (network_.tap_) {
    network_.tap_(self_, peer, frame);
  }
  transmit(peer, link, is_urgent ? link.urgent_queue : link.normal_queue, std::move(frame));
  return true;
}

size_t Net::queued_bytes(NodeId peer) const {
  const auto it = links_.find(peer);
  if (it == links_.end()) {
    return 0;
  }
  return it->second.queued_bytes;
}

void Net::transmit(NodeId peer, Link& link, Link::SendQueue& queue, std::string frame) {
  const LinkParameters& parameters = network_.parameters_;
  Prng& prng = network_.prng_;
  const size_t size = frame.size();
  queue.free_at =
      std::max(queue.free_at, world_.now()) +
      Duration::nanos(static_cast<int64_t>(size * 1'000'000'000 / parameters.bytes_per_second));
  link.queued_bytes += size;
  world_.schedule_at(incarnation_, queue.free_at, [this, peer, size, epoch = link.epoch] {
    const auto it = links_.find(peer);
    if (it != links_.end() && it->second.epoch == epoch) {
      it->second.queued_bytes -= size;
    }
  });
  if (network_.is_cut(self_, peer)) {
    ++network_.stats_.lost;
    stall(peer, link);
    return;
  }
  if (prng.bernoulli(parameters.loss_ppm, 1'000'000)) {
    ++network_.stats_.lost;
    return;
  }
  const bool is_delay_spike = prng.bernoulli(parameters.delay_spike_ppm, 1'000'000);
  const Duration delay_max = is_delay_spike ? parameters.delay_spike_max : parameters.delay_max;
  Instant arrival = queue.free_at + Duration::nanos(prng.between(
                                        parameters.delay_min.nanos(),
                                        std::max(parameters.delay_min, delay_max).nanos()));
  if (network_.round_trip_) {
    arrival = arrival + network_.round_trip_(self_, peer) / 2;
  }
  if (prng.bernoulli(parameters.reorder_ppm, 1'000'000)) {
    ++network_.stats_.reordered;
  } else {
    arrival = std::max(arrival, queue.last_arrival);
    queue.last_arrival = arrival;
  }
  if (prng.bernoulli(parameters.duplicate_ppm, 1'000'000)) {
    ++network_.stats_.duplicated;
    deliver(peer, link,
            arrival + Duration::nanos(prng.between(0, parameters.delay_spike_max.nanos())), frame);
  }
  deliver(peer, link, arrival, std::move(frame));
}

// Schedules the arrival of a frame. The event is not tied to the receiver's process, because that
// process may end while the frame is in flight. If the receiver has restarted or closed the link in
// the meantime, the frame is lost and the sender gets a connection reset.
void Net::deliver(NodeId peer, const Link& link, Instant when, std::string frame) {
  Network* network = &network_;
  world_.schedule_at(when, [network, from = self_, incarnation = incarnation_, peer,
                            expected = link.peer_incarnation, epoch = link.epoch,
                            bytes = std::move(frame)]() mutable {
    const auto it = network->listeners_.find(Network::address_of(peer));
    if (it == network->listeners_.end() || network->is_cut(from, peer)) {
      ++network->stats_.lost;
      return;
    }
    Net* target = it->second;
    if (target->is_superseded(from, incarnation)) {
      ++network->stats_.lost;
      return;
    }
    if (target->incarnation_ != expected || !target->links_.contains(from)) {
      ++network->stats_.lost;
      network->reset(from, incarnation, peer, epoch);
      return;
    }
    network->world_.schedule_at(
        target->incarnation_, network->world_.now(),
        [target, from, frame = std::move(bytes)] { target->on_frame_arrival(from, frame); });
  });
}

void Network::reset(NodeId from, IncarnationId incarnation, NodeId peer, uint64_t epoch) {
  const auto it = listeners_.find(address_of(from));
  if (it == listeners_.end() || it->second->incarnation_ != incarnation || is_cut(peer, from)) {
    return;
  }
  Net* const net = it->second;
  world_.schedule_after(incarnation, Duration::micros(100), [net, peer, epoch] {
    const auto link = net->links_.find(peer);
    if (link != net->links_.end() && link->second.epoch == epoch) {
      net->world_.count("link_reset");
      net->disconnect(peer);
    }
  });
}

bool Net::is_superseded(NodeId peer, IncarnationId incarnation) const {
  const auto newest = newest_incarnations_.find(peer);
  return newest != newest_incarnations_.end() && incarnation < newest->second;
}

void Net::on_frame_arrival(NodeId from, const std::string& frame) {
  if (handler_ != nullptr && !is_muted_) {
    handler_->on_frame(from, frame);
  }
}

void Net::stall(NodeId peer, Link& link) {
  if (link.stalled) {
    return;
  }
  link.stalled = true;
  const Duration timeout =
      Duration::nanos(network_.prng_.between(kLinkTimeoutMin.nanos(), kLinkTimeoutMax.nanos()));
  world_.schedule_after(incarnation_, timeout, [this, peer, epoch = link.epoch] {
    const auto it = links_.find(peer);
    if (it == links_.end() || it->second.epoch != epoch) {
      return;
    }
    it->second.stalled = false;
    if (network_.is_cut(self_, peer)) {
      disconnect(peer);
    }
  });
}

}  // namespace quorate::sim
