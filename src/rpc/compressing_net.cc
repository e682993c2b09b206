// SPDX-License-Identifier: Apache-2.0
#include "rpc/compressing_net.h"

#include <zstd.h>

#include <utility>

#include "base/limits.h"

namespace quorate::rpc {
namespace {

constexpr std::string_view kZstdMagic = "\x28\xb5\x2f\xfd";
constexpr int kFastestLevel = 1;

}  // namespace

struct CompressingNet::ZstdContexts {
  std::unique_ptr<ZSTD_CCtx, decltype(&ZSTD_freeCCtx)> compressor{ZSTD_createCCtx(), ZSTD_freeCCtx};
  std::unique_ptr<ZSTD_DCtx, decltype(&ZSTD_freeDCtx)> decompressor{ZSTD_createDCtx(),
                                                                    ZSTD_freeDCtx};
};

CompressingNet::CompressingNet(env::Net& net, UniqueFunction<bool(NodeId)> should_compress)
    : net_(net), should_compress_(std::move(should_compress)) {}

CompressingNet::~CompressingNet() = default;

void CompressingNet::set_handler(env::NetHandler* handler) {
  handler_ = handler;
  net_.set_handler(handler == nullptr ? nullptr : this);
}

bool CompressingNet::send(NodeId peer, std::string frame) {
  if (frame.size() >= kCompressedFrameBytesMin && should_compress_(peer)) {
    std::string compressed(frame.size(), '\0');  // zstd fails if the output would be larger
    const size_t size =
        ZSTD_compressCCtx(contexts().compressor.get(), compressed.data(), compressed.size(),
                          frame.data(), frame.size(), kFastestLevel);
    if (ZSTD_isError(size) == 0) {
      saved_bytes_ += frame.size() - size;
      frame = compressed.substr(0, size);
    }
  }
  return net_.send(peer, std::move(frame));
}

void CompressingNet::on_frame(NodeId from, std::string_view frame) {
  // If the frame is not compressed, `size` is one of zstd's error values. These exceed every valid
  // size, so the frame is passed on as it is.
  const uint64_t size = frame.starts_with(kZstdMagic)
                            ? ZSTD_getFrameContentSize(frame.data(), frame.size())
                            : ZSTD_CONTENTSIZE_ERROR;
  if (size > limits::kFrameBytesMax) {
    return handler_->on_frame(from, frame);
  }
  std::string decompressed(size, '\0');
  const bool is_complete =
      ZSTD_decompressDCtx(contexts().decompressor.get(), decompressed.data(), decompressed.size(),
                          frame.data(), frame.size()) == size;
  handler_->on_frame(from, is_complete ? decompressed : frame);
}

CompressingNet::ZstdContexts& CompressingNet::contexts() {
  if (contexts_ == nullptr) {
    contexts_ = std::make_unique<ZstdContexts>();
  }
  return *contexts_;
}

}  // namespace quorate::rpc
