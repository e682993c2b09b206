// SPDX-License-Identifier: Apache-2.0
// Wire: the framing of the byte stream between two nodes. See docs/formats/rpc.md.
//
//   hello = magic u32, version u16, size u16, cluster u64, process u64, from u32, to u32, crc u32,
//           other[size]
//   frame = size u32, crc u32, bytes[size]
//
// A long frame is sent in parts, so that a short one can go between them. The highest bit of `size`
// marks a part, and the next bit marks the last one.
//
// The dialling side sends a hello as soon as the connection is established (inside TLS, if that is
// on), and gets one back; then frames follow. The crc of a hello covers everything before it; that
// of a frame covers the size and the bytes. A frame of size 0 is a keepalive. All numbers are
// little-endian. `duplicate_address` is normally empty (see Hello::duplicate_address).
//
// This code does no I/O: it only converts between bytes and frames.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/ids.h"

namespace quorate::os {

inline constexpr uint32_t kHelloMagic = 0x45545251;  // "QRTE"
inline constexpr uint16_t kWireVersion = 8;
inline constexpr size_t kHelloBytes = 36;  // the size of a hello without Hello::duplicate_address
inline constexpr size_t kHelloAddressBytesMax = 80;  // fits an IPv6 address with its zone and port
inline constexpr size_t kFrameHeaderBytes = 8;

struct Hello {
  uint16_t version = kWireVersion;
  uint64_t cluster_id = 0;  // the cluster id; 0 if the sender is joining and does not know it yet
  uint64_t process_id = 0;  // random for each start; tells two processes with one node number apart
  NodeId from;
  NodeId to;
  // Normally empty. If the sender is already connected to another process that claims to be node
  // `to`, it rejects this connection by putting the address of that process here.
  std::string duplicate_address = {};
  bool operator==(const Hello&) const = default;
};

[[nodiscard]] std::string encode(const Hello& hello);
// Returns false if `bytes` cannot be the beginning of a handshake message (Hello).
[[nodiscard]] bool may_be_hello(std::string_view bytes);
// Returns the full size of the handshake message (Hello) at the start of `bytes`. REQUIRES:
// bytes.size() >= kHelloBytes.
[[nodiscard]] size_t hello_bytes(std::string_view bytes);
// Returns nothing unless `bytes` is a complete, valid Hello. REQUIRES: bytes.size() >= kHelloBytes.
[[nodiscard]] std::optional<Hello> decode_hello(std::string_view bytes);

using FrameHeader = std::array<char, kFrameHeaderBytes>;
enum class FragmentKind : uint32_t { kWhole = 0, kPart = 1u << 31, kLastPart = 3u << 30 };
// REQUIRES: bytes.size() <= limits::kFrameBytesMax.
[[nodiscard]] FrameHeader frame_header(std::string_view bytes,
                                       FragmentKind fragment_kind = FragmentKind::kWhole);

// A receive buffer that splits a byte stream into frames. Frames are returned in place; only those
// that arrive in parts are copied. Memory grows with the data that has arrived and not with the
// value of a size field, so a false size cannot cause a large allocation.
class FrameBuffer {
 public:
  enum class ParseStatus : uint8_t { kFrame, kNeedMoreData, kOversized, kCorrupt };

  FrameBuffer();

  // Returns free space (at least one byte) for the next read from the socket. Invalidates the
  // frames that next() has returned.
  [[nodiscard]] std::span<char> writable_space();
  void commit_write(size_t size);
  // unread() returns the unread bytes, and consume() drops the first `size` of them. They are used
  // to read the handshake message (Hello), which precedes the frames.
  [[nodiscard]] std::string_view unread() const { return {bytes_.get() + begin_, end_ - begin_}; }
  void consume(size_t size);

  // Extracts the next frame. With kFrame, `frame` is valid until the next call; kNeedMoreData means
  // that more bytes are needed. After kOversized or kCorrupt the frame boundaries are lost, and the
  // connection must be closed.
  [[nodiscard]] ParseStatus next(std::string_view& frame);
  // True if the buffer contains at least the header of another frame.
  [[nodiscard]] bool has_frame_header() const { return end_ - begin_ >= kFrameHeaderBytes; }

 private:
  void compact_or_grow();
  [[nodiscard]] ParseStatus add_fragment(std::string_view bytes, bool last,
                                         std::string_view& frame);

  std::unique_ptr<char[]> bytes_;
  size_t capacity_;
  size_t begin_ = 0;
  size_t end_ = 0;
  std::string fragments_;
  bool has_assembled_frame_ = false;  // fragments_ holds a frame that was already returned
};

}  // namespace quorate::os
