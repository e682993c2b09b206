// SPDX-License-Identifier: Apache-2.0
// Frames: the messages of all groups from one node to another are batched into one frame per
// iteration of the event loop.
//
//   frame = version u8 (1), item*
//   item  = kind u8, group varint, size u32, bytes[size]
//
// The transport verifies a CRC32C and delivers whole frames, so a frame that does not parse comes
// from a bug or another version. The reader returns the items before the error, and then reports
// it. Items of an unknown kind are returned too, and the caller skips them, so that a newer node
// can talk to an older one.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/function.h"
#include "base/ids.h"
#include "base/limits.h"
#include "env/net.h"

namespace quorate::rpc {

// These values are sent over the network. Add new ones at the end, and never change existing ones.
enum class ItemKind : uint8_t {
  kRaft = 1,       // raft::Message of the group
  kRequest = 2,    // an RPC request (rpc_endpoint.h); group 0
  kAnswer = 3,     // an RPC response; group 0
  kHeartbeat = 4,  // the sender is alive (heartbeat.h); group 0
  kBootstrap =
      5,  // the sender's stage in founding the cluster (node/replica/bootstrapper.h); group 0
  kRemoved = 6,      // the receiver was permanently removed; empty; group 0
  kStateDigest = 7,  // the leader's state digest, for a follower to compare (node/replica/group.h)
  kCache = 8,        // leases and invalidations of cached answers (coherence/messages.h); group 0
  kTiming = 9,       // measures the round trip, and follows a heartbeat (heartbeat.h); group 0
};

inline constexpr uint8_t kFrameVersion = 1;
inline constexpr size_t kFrameHeaderBytes = 1;

struct FrameItem {
  ItemKind kind = ItemKind::kRaft;
  GroupId group;
  Buffer bytes;  // a slice of the frame; a small item is copied so that it pins no large frame
};

void begin_frame(std::string& frame);

// Appends an item's header and returns the offset after it. The caller appends the item's bytes and
// then passes that offset to end_item(), which writes the item's size into the header.
[[nodiscard]] size_t begin_item(std::string& frame, ItemKind kind, GroupId group);
void end_item(std::string& frame, size_t item_offset);

// Appends a complete item, whose bytes are `head` followed by `body`.
void append_item(std::string& frame, ItemKind kind, GroupId group, std::string_view head,
                 std::string_view body);

class FrameReader {
 public:
  explicit FrameReader(Buffer frame);

  // Returns false at the end of the frame or at the first error.
  [[nodiscard]] bool next(FrameItem& item);
  // Returns true if the whole frame was valid. Call it after next() has returned false.
  [[nodiscard]] bool ok() const { return !damaged_; }

 private:
  Buffer frame_;
  size_t offset_ = 0;
  bool damaged_ = false;
};

// Outbox: collects the messages of all groups of a node, and sends one frame to each peer per
// iteration of the event loop.
//
//   group 3 --add--+
//   group 7 --add--+--> frame for node 2 --flush--> env::Net
//   group 9 --add--+
//
// A frame is sent early when it reaches limits::kFrameBytesTarget. Delivery is best effort. If the
// network refuses a frame, the outbox drops the frame, counts the drop, and passes the frame's
// number to the drop handler.
//
// Invariant: no frame exceeds limits::kFrameBytesMax. An item that would make its frame too large
// moves to a frame of its own. An item that is too large by itself is dropped.

// An item of this size always fits into one frame.
inline constexpr size_t kItemBytesMax = limits::kFrameBytesMax - 64;

class Outbox {
 public:
  struct Counters {
    uint64_t frames = 0;
    uint64_t items = 0;
    uint64_t bytes = 0;
    uint64_t frames_dropped = 0;   // refused by the network
    uint64_t items_oversized = 0;  // larger than any frame may be
  };
  // Called with the number of a frame that the network refused. It runs inside add() or flush(), so
  // it must not use the outbox.
  using DropHandler = UniqueFunction<void(NodeId peer, uint64_t frame)>;

  // The send priority of this outbox. With kUrgent, its frames are sent before the frames that
  // already wait in the network's send queue.
  enum class SendPriority : uint8_t { kFifoOrder, kUrgent };

  explicit Outbox(env::Net& net, SendPriority priority = SendPriority::kFifoOrder)
      : net_(net), priority_(priority) {}
  Outbox(const Outbox&) = delete;
  Outbox& operator=(const Outbox&) = delete;

  // Queues an item for `peer`. `write` must append the item's bytes to the std::string& that it is
  // given, and change nothing else. Returns the number of the frame that contains the item, counted
  // from 1 for each peer, or 0 if the item is too large for any frame.
  template <class Write>
  uint64_t add(NodeId peer, GroupId group, ItemKind kind, Write&& write) {
    OpenFrame& open_frame = open_frame_for(peer);
    const size_t start = open_frame.frame.size();
    const size_t item_offset = begin_item(open_frame.frame, kind, group);
    std::forward<Write>(write)(open_frame.frame);
    end_item(open_frame.frame, item_offset);
    ++open_frame.items;
    return on_item_added(open_frame, start);
  }
  // Like add() above, for an item whose bytes are `head` followed by `body`.
  uint64_t add(NodeId peer, GroupId group, ItemKind kind, std::string_view head,
               std::string_view body) {
    OpenFrame& open_frame = open_frame_for(peer);
    const size_t start = open_frame.frame.size();
    append_item(open_frame.frame, kind, group, head, body);
    ++open_frame.items;
    return on_item_added(open_frame, start);
  }
  // Sends the collected items.
  void flush();

  // True if no item was added since the last flush.
  [[nodiscard]] bool empty() const {
    return std::ranges::none_of(peers_,
                                [](const OpenFrame& open_frame) { return open_frame.items > 0; });
  }
  // The number of the frame that would contain the next item for this peer.
  [[nodiscard]] uint64_t open_frame_number(NodeId peer) { return open_frame_for(peer).number; }
  // The total size of the frames that this outbox has passed to the network for this peer, and the
  // bytes that still wait in the network's send queue.
  struct SendProgress {
    uint64_t total;
    uint64_t queued;
  };
  [[nodiscard]] SendProgress send_progress(NodeId peer) {
    return {open_frame_for(peer).total_bytes, net_.queued_bytes(peer)};
  }
  void set_drop_handler(DropHandler handler) { on_drop_ = std::move(handler); }
  [[nodiscard]] const Counters& counters() const { return counters_; }

 private:
  struct OpenFrame {
    NodeId peer;
    std::string frame;  // empty, or starts with the frame header
    uint64_t number = 1;
    uint64_t items = 0;
    uint64_t total_bytes = 0;
    size_t typical_bytes = 0;  // size of recent frames, used to reserve memory
  };

  // Returns the frame that is being filled for `peer`, with its header already written. The
  // reference is valid until the next call for another peer.
  [[nodiscard]] OpenFrame& open_frame_for(NodeId peer);
  // Called after an item was appended at offset `start`. Sends the frame if it is full, and returns
  // the number of the frame that contains the item, or 0 if the item was too large.
  uint64_t on_item_added(OpenFrame& open_frame, size_t start);
  void send(OpenFrame& open_frame);

  env::Net& net_;
  const SendPriority priority_;
  std::vector<OpenFrame> peers_;  // sorted by peer
  size_t last_peer_index_ = 0;    // index of the last peer looked up
  DropHandler on_drop_;
  Counters counters_;
};

}  // namespace quorate::rpc
