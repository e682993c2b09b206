// SPDX-License-Identifier: Apache-2.0
// PeerLink: one TCP connection to another node, optionally with TLS.
//
//   dial ---> connecting --+
//   accept ----------------+--> (TLS) --> greeting --hello--> up --> closed
//
// Each side first sends a "hello", which identifies its cluster, node and process (wire.h). The
// owner is notified of the hello (and may reject it), of frames, and of the close. on_closed is
// called exactly once for every link that the owner did not close itself, in any state.
//
// Reads go through Asio, which waits until the kernel reports the socket as readable. Without TLS,
// writes bypass Asio: all queued frames are passed to sendmsg, and the link waits for writability
// only if the kernel's buffer is full.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/ssl/context.hpp>
#include <boost/asio/ssl/stream.hpp>

#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/ids.h"
#include "base/status.h"
#include "login/tls.h"
#include "os/net.h"
#include "os/wire.h"

namespace quorate::os {

class PeerLink;

enum class CloseReason : uint8_t {
  kBroken,       // the peer or the network closed the connection
  kNoListener,   // the host has refused the TCP connection
  kRefused,      // the hello was not acceptable
  kDuplicate,    // another connection to the same node is kept
  kDuplicateId,  // two processes claim the same node number
  kTls,          // the handshake failed
  kTimeout,      // no hello in time
  kIdleTimeout,  // nothing was received for too long
  kCorrupt,
  kOversized,
};

class LinkDelegate {
 public:
  virtual ~LinkDelegate() = default;
  // Called with the peer's handshake message. Returns nullopt to accept the link, or the reason for
  // closing it.
  [[nodiscard]] virtual std::optional<CloseReason> on_hello(PeerLink& link, const Hello& hello) = 0;
  virtual void on_up(PeerLink& link) = 0;
  virtual void on_frame(PeerLink& link, std::string_view frame) = 0;
  virtual void on_closed(PeerLink& link, CloseReason reason) = 0;
};

class PeerLink final : public std::enable_shared_from_this<PeerLink> {
 public:
  using Socket = boost::asio::ip::tcp::socket;
  using TlsContext = std::shared_ptr<boost::asio::ssl::context>;
  struct LinkOptions {
    Loop& loop;
    LinkDelegate& delegate;
    Net::Counters& counters;
    TlsContext tls;  // null without TLS
    Hello hello;     // the hello to send
    Duration connect_timeout;
    Duration hello_timeout;
  };

  PeerLink(LinkOptions options, Socket socket, bool is_outbound);
  ~PeerLink();

  // Connects to host:port. The link is refused unless the node there identifies itself as `peer`.
  void dial(const std::string& host, uint16_t port, NodeId peer);
  // The link counts against `login_budget` until the peer has identified itself.
  void accept(login::Budget& login_budget);
  // Closes the link without notifying the owner.
  void close();
  // Closes the link and reports `reason` to the owner's on_closed().
  void close_and_notify(CloseReason reason);

  // Sends the handshake message (hello), which identifies this node and precedes all frames. A
  // non-empty `duplicate_address` tells the peer that it is rejected because another process
  // already uses its node number. `duplicate_address` is the address of that process.
  void send_hello(const std::string& duplicate_address = {});
  // With kUrgent, a frame is queued ahead of all waiting frames, except earlier ones that were also
  // pushed with kUrgent.
  enum class SendPriority : uint8_t { kFifoOrder, kUrgent };
  void push(std::string frame, SendPriority priority = SendPriority::kFifoOrder);
  // Writes the queued frames. Never invokes a LinkDelegate callback.
  void flush();
  // Called once per keepalive interval. Sends a keepalive if nothing else was sent, and ends the
  // link after `silent_ticks_max` calls without any data from the other side.
  void tick(int silent_ticks_max);

  [[nodiscard]] bool is_up() const { return state_ == State::kUp; }
  [[nodiscard]] bool is_outbound() const { return is_outbound_; }
  [[nodiscard]] NodeId peer() const { return peer_; }
  [[nodiscard]] uint64_t peer_process_id() const { return peer_process_id_; }
  // "host:port" of the other end.
  [[nodiscard]] std::string address() const;
  [[nodiscard]] size_t queued_bytes() const { return queued_bytes_; }
  // Returns true if the link is known to work, because it has received data. Updated by tick().
  [[nodiscard]] bool is_confirmed() const { return is_confirmed_; }
  // Returns true if TLS is off, or if the peer's certificate was issued for `node`.
  [[nodiscard]] bool is_certified_as(NodeId node);

 private:
  enum class State : uint8_t { kConnecting, kHandshaking, kUp, kClosed };
  struct OutgoingFrame {
    FrameHeader header;
    size_t header_bytes;  // 0 for the initial hello message, which has no frame header
    Buffer body;
    SendPriority priority = SendPriority::kFifoOrder;
    [[nodiscard]] size_t size() const { return header_bytes + body.size(); }
  };
  using Endpoints = std::vector<boost::asio::ip::tcp::endpoint>;

  void start_deadline(Duration timeout);
  void connect(const Endpoints& endpoints);
  void on_connected();
  void handshake();
  void begin_hello_exchange();
  void read();
  void on_read(const boost::system::error_code& error, size_t size);
  [[nodiscard]] bool read_hello();
  void read_frames();
  void deliver_frames();
  void close_socket();
  void queue(OutgoingFrame outgoing);
  void flush_plaintext();
  void flush_tls();
  void on_sent(size_t size);

  LinkOptions options_;
  LinkDelegate* delegate_;  // nullptr once closed
  Socket socket_;
  boost::asio::ip::tcp::resolver resolver_;
  std::shared_ptr<login::Ticket> ticket_;  // null if this node has dialled
  login::MeteredSocket metered_socket_{socket_};
  std::optional<boost::asio::ssl::stream<login::MeteredSocket&>> tls_;
  const bool is_outbound_;
  State state_ = State::kConnecting;
  NodeId peer_;
  uint64_t peer_process_id_ = 0;
  env::TimerId deadline_ = env::TimerId::kNone;

  FrameBuffer receive_buffer_;
  std::deque<OutgoingFrame> outgoing_;
  size_t front_sent_bytes_ = 0;
  size_t queued_bytes_ = 0;
  std::string tls_record_;  // the bytes of the TLS write in progress
  bool writing_ = false;    // true while the socket is full or a TLS write is in progress
  bool has_sent_ = false;   // something was queued since the last tick
  bool has_received_ = false;
  bool is_confirmed_ = false;
  int silent_ticks_ = 0;
};

// TLS between nodes is mutual: both sides present a certificate signed by the cluster's CA. Node 7
// is only accepted if its certificate names "node-7".

[[nodiscard]] Result<std::shared_ptr<boost::asio::ssl::context>> make_tls_context(
    const TlsFiles& files);

// True if the peer's certificate contains the name of `node`, such as "node-7", either as a DNS
// subject alternative name or as the common name.
[[nodiscard]] bool is_peer_certificate_for(SSL* connection, NodeId node);

// Fails if other nodes would reject the certificate in `context` as proof of this node's identity.
[[nodiscard]] Status check_own_certificate(boost::asio::ssl::context& context, NodeId node);

}  // namespace quorate::os
