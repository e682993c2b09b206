// SPDX-License-Identifier: Apache-2.0
// Net: frames between nodes over TCP, optionally with TLS.
//
// One connection per pair of nodes carries both directions, so that TCP's ACKs travel with data.
// Either side may dial. If both do, the connection dialled by the lower node number is kept. If one
// side dials twice, its new connection replaces the old one. While a link to a peer exists, a
// second process with that peer's node number is rejected and told why. The rejected process drops
// its links to all other peers, and retries until it is accepted (docs/decisions/links.md).
//
// The frames of one iteration of the event loop are sent together, with one system call per peer.
// An idle link sends a keepalive every Options::keepalive_interval, and a link that is silent for
// Options::dead_after is closed. A lost link is redialled with exponential backoff and jitter. If a
// peer has two addresses, they are tried alternately: a restarted node knows one from its
// configuration and one from its cluster map, and either may be stale.
//
// A node that was not registered with set_peer(), such as a joining node, may still connect. Its
// frames are delivered, and responses go back over the connection that it opened.
//
// Thread rule: everything runs on the loop's thread.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "base/status.h"
#include "base/time.h"
#include "env/net.h"
#include "login/budget.h"
#include "os/loop.h"

namespace quorate::os {

// The paths of the PEM files for TLS between nodes.
struct TlsFiles {
  std::string ca_file;
  std::string certificate;  // names this node: "node-<number>"; may be a chain
  std::string key;
};

class Net final : public env::Net {
 public:
  struct Options {
    NodeId self;
    uint64_t cluster_id = 0;  // the cluster id; 0 if not known yet, which accepts any cluster
    // The address to listen on, as "host:port". Port 0 picks a free port. If the address is empty,
    // the node only makes outgoing connections.
    std::string listen_address;
    std::optional<TlsFiles> tls;
    Duration keepalive_interval = Duration::millis(250);
    Duration dead_after = Duration::millis(1'000);
    // The time limit for the TCP connect, and then again for the peer to identify itself.
    Duration connect_timeout = Duration::millis(1'000);
    Duration redial_min = Duration::millis(10);
    Duration redial_max = Duration::millis(500);
  };

  struct Counters {
    uint64_t bytes_sent = 0;
    uint64_t bytes_received = 0;
    uint64_t writes = 0;           // system calls or TLS writes
    uint64_t dropped_no_link = 0;  // frames dropped because the peer was not connected
    uint64_t dropped_queue_full = 0;
    uint64_t dropped_bad_size = 0;  // empty or oversized frames
    uint64_t links_up = 0;
    uint64_t links_down = 0;
    uint64_t links_replaced = 0;         // duplicate connections that were closed
    uint64_t refused_hello = 0;          // links refused for a wrong cluster, node or version
    uint64_t refused_duplicate_ids = 0;  // rejections, by either side, of a duplicate node number
    uint64_t refused_tls = 0;            // links refused for a missing or wrong certificate
    uint64_t corrupt = 0;                // links closed for a bad checksum
    uint64_t oversized = 0;              // links closed for a frame above the size limit
    uint64_t idle_timeouts = 0;          // links closed after Options::dead_after without data
  };

  [[nodiscard]] static Result<std::unique_ptr<Net>> open(Loop& loop, Options options);
  ~Net() override;

  void set_handler(env::NetHandler* handler) override;
  void set_peer(NodeId peer, const std::string& address) override;
  // Closes the link without a callback to the handler.
  void remove_peer(NodeId peer) override;
  bool send(NodeId peer, std::string frame) override;
  bool send_urgent(NodeId peer, std::string frame) override;
  [[nodiscard]] size_t queued_bytes(NodeId peer) const override;

  [[nodiscard]] bool is_connected(NodeId peer) const;
  // True if the peer has no link, and its host has refused the last connection to each of its
  // addresses. Unlike silence, this shows that its process has exited.
  [[nodiscard]] bool refuses_connections(NodeId peer) const;
  // If a peer rejects this process because another one has the same node number, returns the
  // address of that other process. Otherwise returns "".
  [[nodiscard]] std::string duplicate_node_address() const;
  // Returns the listening port, or 0 if this node does not listen.
  [[nodiscard]] uint16_t port() const;
  [[nodiscard]] const Counters& counters() const;
  // Returns the budget of the connections that have not identified themselves.
  [[nodiscard]] login::Budget& login_budget();
  // Sets Options::cluster_id, once a joining node has learned the id of its cluster.
  void set_cluster_id(uint64_t cluster_id);
  // Reloads the TLS files for new links. On failure, the previous TLS configuration stays in use.
  [[nodiscard]] Status reload_tls();

 private:
  class Core;
  explicit Net(std::unique_ptr<Core> core);

  std::unique_ptr<Core> core_;
};

}  // namespace quorate::os
