// SPDX-License-Identifier: Apache-2.0
#include "os/wire.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/crc.h"
#include "base/limits.h"

namespace quorate::os {
namespace {

// The initial size of the receive buffer. It lets a single read fetch a whole batch of messages
// from many Raft groups.
constexpr size_t kInitialFrameBufferBytes = 256 * 1024;
// A buffer that has grown beyond this size is replaced by one of the initial size once it is empty.
constexpr size_t kRetainedCapacityMax = 2 * 1024 * 1024;
// If less than this is free at the end of the buffer, the unread bytes are moved to the front or
// the buffer is enlarged, so that reads do not become tiny.
constexpr size_t kFreeSpaceBytesMin = 16 * 1024;
// Once a multi-part frame exceeds this size, the maximum frame size is reserved, to avoid repeated
// reallocation.
constexpr size_t kReserveThresholdBytes = 1024 * 1024;

// A long frame is sent in parts, so that short frames can go between them. The two highest bits of
// the size field say whether this is a whole frame, a part, or the last part (enum FragmentKind).
// The fourth bit pattern, kInvalidFragmentKind, is invalid.
constexpr uint32_t kSizeMask = (1u << 30) - 1;
constexpr uint32_t kInvalidFragmentKind = 1u << 30;

uint32_t frame_crc(std::string_view size_field, std::string_view bytes) {
  return crc32c(bytes, crc32c(size_field));
}

}  // namespace

std::string encode(const Hello& hello) {
  ASSERT(hello.duplicate_address.size() <= kHelloAddressBytesMax);
  std::string bytes;
  Writer out(bytes);
  out.u32(kHelloMagic);
  out.u16(hello.version);
  out.u16(static_cast<uint16_t>(hello.duplicate_address.size()));
  out.u64(hello.cluster_id);
  out.u64(hello.process_id);
  out.u32(hello.from.value());
  out.u32(hello.to.value());
  out.u32(crc32c(bytes));
  ASSERT(bytes.size() == kHelloBytes);
  return bytes + hello.duplicate_address;
}

bool may_be_hello(std::string_view bytes) {
  char magic[sizeof(kHelloMagic)];
  std::memcpy(magic, &kHelloMagic, sizeof(magic));
  const size_t size = std::min(bytes.size(), sizeof(magic));
  return bytes.substr(0, size) == std::string_view(magic, size);
}

size_t hello_bytes(std::string_view bytes) {
  ASSERT(bytes.size() >= kHelloBytes);
  Reader in(bytes.substr(6));
  return kHelloBytes + std::min<size_t>(in.u16(), kHelloAddressBytesMax);
}

std::optional<Hello> decode_hello(std::string_view bytes) {
  ASSERT(bytes.size() >= kHelloBytes);
  Reader in(bytes);
  const uint32_t magic = in.u32();
  Hello hello;
  hello.version = in.u16();
  const size_t address_bytes = in.u16();
  hello.cluster_id = in.u64();
  hello.process_id = in.u64();
  hello.from = NodeId(in.u32());
  hello.to = NodeId(in.u32());
  if (magic != kHelloMagic || in.u32() != crc32c(bytes.substr(0, kHelloBytes - 4))) {
    return std::nullopt;
  }
  if (address_bytes > kHelloAddressBytesMax || in.remaining() < address_bytes) {
    return std::nullopt;
  }
  hello.duplicate_address = in.raw(address_bytes);
  return hello;
}

FrameHeader frame_header(std::string_view bytes, FragmentKind fragment_kind) {
  static_assert(limits::kFrameBytesMax <= kSizeMask);
  ASSERT(bytes.size() <= limits::kFrameBytesMax);
  const uint32_t size = static_cast<uint32_t>(bytes.size()) | static_cast<uint32_t>(fragment_kind);
  FrameHeader header;
  std::memcpy(header.data(), &size, sizeof(size));
  const uint32_t crc = frame_crc({header.data(), sizeof(size)}, bytes);
  std::memcpy(header.data() + sizeof(size), &crc, sizeof(crc));
  return header;
}

FrameBuffer::FrameBuffer()
    : bytes_(std::make_unique_for_overwrite<char[]>(kInitialFrameBufferBytes)),
      capacity_(kInitialFrameBufferBytes) {}

std::span<char> FrameBuffer::writable_space() {
  if (has_assembled_frame_) {
    std::string().swap(fragments_);
    has_assembled_frame_ = false;
  }
  if (begin_ == end_) {
    begin_ = end_ = 0;
    if (capacity_ > kRetainedCapacityMax) {
      bytes_ = std::make_unique_for_overwrite<char[]>(kInitialFrameBufferBytes);
      capacity_ = kInitialFrameBufferBytes;
    }
  } else if (capacity_ - end_ < kFreeSpaceBytesMin) {
    compact_or_grow();
  }
  return {bytes_.get() + end_, capacity_ - end_};
}

void FrameBuffer::compact_or_grow() {
  const size_t buffered = end_ - begin_;
  if (capacity_ - buffered < std::max(kFreeSpaceBytesMin, capacity_ / 4)) {
    const size_t capacity = capacity_ * 2;
    auto grown = std::make_unique_for_overwrite<char[]>(capacity);
    std::memcpy(grown.get(), bytes_.get() + begin_, buffered);
    bytes_ = std::move(grown);
    capacity_ = capacity;
  } else {
    std::memmove(bytes_.get(), bytes_.get() + begin_, buffered);
  }
  begin_ = 0;
  end_ = buffered;
}

void FrameBuffer::commit_write(size_t size) {
  ASSERT(size <= capacity_ - end_);
  end_ += size;
}

void FrameBuffer::consume(size_t size) {
  ASSERT(size <= end_ - begin_);
  begin_ += size;
}

FrameBuffer::ParseStatus FrameBuffer::next(std::string_view& frame) {
  while (end_ - begin_ >= kFrameHeaderBytes) {
    Reader in(unread());
    const uint32_t size_field = in.u32();
    const uint32_t crc = in.u32();
    const uint32_t size = size_field & kSizeMask;
    const uint32_t fragment_kind = size_field & ~kSizeMask;
    if (size > limits::kFrameBytesMax || fragment_kind == kInvalidFragmentKind) {
      return ParseStatus::kOversized;
    }
    if (in.remaining() < size) {
      return ParseStatus::kNeedMoreData;
    }
    const std::string_view bytes = in.raw(size);
    if (frame_crc(unread().substr(0, sizeof(size_field)), bytes) != crc) {
      return ParseStatus::kCorrupt;
    }
    begin_ += kFrameHeaderBytes + size;
    if (fragment_kind != static_cast<uint32_t>(FragmentKind::kWhole)) {
      const bool last = fragment_kind == static_cast<uint32_t>(FragmentKind::kLastPart);
      const ParseStatus status = add_fragment(bytes, last, frame);
      if (status != ParseStatus::kNeedMoreData) {
        return status;
      }
    } else if (size > 0) {
      frame = bytes;
      return ParseStatus::kFrame;
    }
  }
  return ParseStatus::kNeedMoreData;
}

FrameBuffer::ParseStatus FrameBuffer::add_fragment(std::string_view bytes, bool last,
                                                   std::string_view& frame) {
  if (std::exchange(has_assembled_frame_, false)) {
    fragments_.clear();
  }
  if (fragments_.size() + bytes.size() > limits::kFrameBytesMax) {
    return ParseStatus::kOversized;
  }
  if (fragments_.size() >= kReserveThresholdBytes) {
    fragments_.reserve(limits::kFrameBytesMax);
  }
  fragments_.append(bytes);
  if (!last) {
    return ParseStatus::kNeedMoreData;
  }
  has_assembled_frame_ = true;
  frame = fragments_;
  return ParseStatus::kFrame;
}

}  // namespace quorate::os
