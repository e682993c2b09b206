// SPDX-License-Identifier: Apache-2.0
#include "listener/output.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"

namespace quorate::listener {
namespace {

// The limit of one write call, so that the write timeout measures progress and not size.
constexpr size_t kWriteBytesMax = 256 * 1024;
constexpr size_t kWritePiecesMax = 32;
// A longer answer is not copied.
constexpr size_t kCopiedBytesMax = 4 * 1024;
// A piece of this size gets no further answers.
constexpr size_t kPieceBytes = 256 * 1024;
// Memory that stays for the next answers, although thousands of connections may be idle.
constexpr size_t kKeptBytesMax = 16 * 1024;
// More than a string can hold inside itself.
constexpr size_t kPieceBytesMin = 64;

}  // namespace

std::string& Output::end() {
  if (pieces_.size() == writing_ || pieces_.back().size() >= kPieceBytes) {
    pieces_.emplace_back().reserve(kPieceBytesMin);
  }
  return pieces_.back();
}

void Output::add(std::string&& bytes) {
  std::string& last = end();
  if (bytes.size() <= kCopiedBytesMax) {
    last.append(bytes);
    bytes.clear();
  } else if (last.empty()) {
    last = std::exchange(bytes, {});
  } else {
    pieces_.push_back(std::exchange(bytes, {}));
  }
}

size_t Output::bytes() const {
  size_t size = 0;
  for (const std::string& piece : pieces_) {
    size += piece.size();
  }
  return size - offset_;
}

boost::asio::const_buffer Output::first() const {
  const std::string& piece = pieces_.front();
  return {piece.data() + offset_, std::min(piece.size() - offset_, kWriteBytesMax)};
}

std::vector<boost::asio::const_buffer> Output::begin_write() {
  ASSERT(writing_ == 0, "one write at a time");
  std::vector<boost::asio::const_buffer> buffers;
  size_t left = kWriteBytesMax;
  size_t skip = offset_;
  while (writing_ < pieces_.size() && left > 0 && buffers.size() < kWritePiecesMax) {
    const std::string& piece = pieces_[writing_++];
    buffers.emplace_back(piece.data() + skip, std::min(piece.size() - skip, left));
    left -= buffers.back().size();
    skip = 0;
  }
  return buffers;
}

void Output::sent(size_t size) {
  writing_ = 0;
  offset_ += size;
  size_t gone = 0;
  while (gone < pieces_.size() && offset_ >= pieces_[gone].size()) {
    offset_ -= pieces_[gone++].size();
  }
  if (gone == pieces_.size() && gone > 0 && pieces_.back().capacity() <= kKeptBytesMax) {
    pieces_.back().clear();
    --gone;
  }
  pieces_.erase(pieces_.begin(), pieces_.begin() + static_cast<std::ptrdiff_t>(gone));
}

void Output::drop() {
  pieces_.resize(writing_);
  offset_ = writing_ > 0 ? offset_ : 0;
}

}  // namespace quorate::listener
