// SPDX-License-Identifier: Apache-2.0
#include "rpc/frame.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/limits.h"

namespace quorate::rpc {
namespace {

// Returns true if an item should be copied out of its frame instead of sharing the frame's buffer.
// A group's log may keep an entry in memory for minutes, and an item of a few bytes would then keep
// a buffer of megabytes alive.
bool should_copy_item(size_t item_bytes, size_t frame_bytes) {
  constexpr size_t kFrameToItemRatio = 16;
  return frame_bytes > limits::kFrameBytesTarget + kFrameToItemRatio * item_bytes;
}

}  // namespace

void begin_frame(std::string& frame) {
  ASSERT(frame.empty());
  frame.push_back(static_cast<char>(kFrameVersion));
}

size_t begin_item(std::string& frame, ItemKind kind, GroupId group) {
  ASSERT(frame.size() >= kFrameHeaderBytes);
  Writer out(frame);
  out.u8(static_cast<uint8_t>(kind));
  out.id(group);
  // The size is not known until the caller has appended the bytes. So it has a fixed width, and
  // end_item() fills it in.
  out.u32(0);
  return frame.size();
}

void end_item(std::string& frame, size_t item_offset) {
  ASSERT(item_offset >= sizeof(uint32_t) && item_offset <= frame.size());
  const size_t size = frame.size() - item_offset;
  ASSERT(size <= UINT32_MAX);
  const auto field = static_cast<uint32_t>(size);
  std::memcpy(frame.data() + item_offset - sizeof(field), &field, sizeof(field));
}

void append_item(std::string& frame, ItemKind kind, GroupId group, std::string_view head,
                 std::string_view body) {
  ASSERT(frame.size() >= kFrameHeaderBytes && head.size() + body.size() <= UINT32_MAX);
  FixedBufferWriter<1 + 10 + sizeof(uint32_t)> out;
  out.u8(static_cast<uint8_t>(kind));
  out.id(group);
  out.u32(static_cast<uint32_t>(head.size() + body.size()));
  out.move_to(frame);
  frame.append(head);
  frame.append(body);
}

FrameReader::FrameReader(Buffer frame) : frame_(std::move(frame)) {
  Reader in(frame_.view());
  damaged_ = in.u8() != kFrameVersion;
  offset_ = kFrameHeaderBytes;
}

bool FrameReader::next(FrameItem& item) {
  if (damaged_ || offset_ == frame_.size()) {
    return false;
  }
  Reader in(frame_.view().substr(offset_));
  item.kind = static_cast<ItemKind>(in.u8());
  item.group = in.id<GroupId>();
  const uint32_t size = in.u32();
  const size_t header = frame_.size() - offset_ - in.remaining();
  if (!in.ok() || size > in.remaining()) {
    damaged_ = true;
    return false;
  }
  item.bytes = frame_.slice(offset_ + header, size);
  if (should_copy_item(size, frame_.size())) {
    item.bytes = Buffer::copy(item.bytes.view());
  }
  offset_ += header + size;
  return true;
}

namespace {

// A new frame reserves about the size of recent frames, but at most this much. Growing from empty
// each time would copy the bytes several times, and reserving the largest size ever seen would
// waste memory in each queued frame.
constexpr size_t kReserveBytesMax = limits::kFrameBytesTarget + 4 * 1024;

}  // namespace

Outbox::OpenFrame& Outbox::open_frame_for(NodeId peer) {
  if (last_peer_index_ >= peers_.size() || peers_[last_peer_index_].peer != peer) {
    const auto position = std::lower_bound(
        peers_.begin(), peers_.end(), peer,
        [](const OpenFrame& open_frame, NodeId id) { return open_frame.peer < id; });
    last_peer_index_ = static_cast<size_t>(position - peers_.begin());
    if (position == peers_.end() || position->peer != peer) {
      peers_.insert(position, OpenFrame{peer, {}, 1, 0, 0});
    }
  }
  OpenFrame& open_frame = peers_[last_peer_index_];
  if (open_frame.frame.empty()) {
    open_frame.frame.reserve(std::min(open_frame.typical_bytes, kReserveBytesMax));
    begin_frame(open_frame.frame);
  }
  return open_frame;
}

uint64_t Outbox::on_item_added(OpenFrame& open_frame, size_t start) {
  const size_t item_bytes = open_frame.frame.size() - start;
  if (kFrameHeaderBytes + item_bytes > limits::kFrameBytesMax) {
    open_frame.frame.resize(start);
    --open_frame.items;
    ++counters_.items_oversized;
    return 0;
  }
  if (open_frame.frame.size() > limits::kFrameBytesMax) {
    // The item fits only into a frame of its own, so send the earlier items first.
    const std::string item = open_frame.frame.substr(start);
    open_frame.frame.resize(start);
    --open_frame.items;
    send(open_frame);
    begin_frame(open_frame.frame);
    open_frame.frame.append(item);
    open_frame.items = 1;
  }
  const uint64_t number = open_frame.number;
  if (open_frame.frame.size() >= limits::kFrameBytesTarget) {
    send(open_frame);
  }
  return number;
}

void Outbox::flush() {
  for (OpenFrame& open_frame : peers_) {
    if (open_frame.items > 0) {
      send(open_frame);
    }
  }
}

void Outbox::send(OpenFrame& open_frame) {
  ASSERT(open_frame.items > 0 && open_frame.frame.size() <= limits::kFrameBytesMax);
  open_frame.typical_bytes =
      std::max(open_frame.frame.size(), open_frame.typical_bytes - open_frame.typical_bytes / 8);
  ++counters_.frames;
  counters_.items += std::exchange(open_frame.items, 0);
  counters_.bytes += open_frame.frame.size();
  open_frame.total_bytes += open_frame.frame.size();
  const uint64_t number = open_frame.number++;
  std::string frame = std::exchange(open_frame.frame, std::string());
  const bool accepted = priority_ == SendPriority::kUrgent
                            ? net_.send_urgent(open_frame.peer, std::move(frame))
                            : net_.send(open_frame.peer, std::move(frame));
  if (!accepted) {
    ++counters_.frames_dropped;
    if (on_drop_) {
      on_drop_(open_frame.peer, number);
    }
  }
}

}  // namespace quorate::rpc
