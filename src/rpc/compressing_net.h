// SPDX-License-Identifier: Apache-2.0
// CompressingNet: a Net that compresses large frames to some peers, to save traffic between zones.
//
// A compressed frame is plain zstd data, and the receiver recognizes it by its first byte. Every
// node accepts both compressed and uncompressed frames, so no negotiation is needed.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/function.h"
#include "env/net.h"

namespace quorate::rpc {

class CompressingNet final : public env::Net, private env::NetHandler {
 public:
  // Frames below this size are not compressed. That would save few bytes, and would usually add
  // latency to a client's request.
  static constexpr size_t kCompressedFrameBytesMin = 4096;

  // `net` must outlive this object. `should_compress` is called for each large frame, and returns
  // true if frames to that peer should be compressed.
  CompressingNet(env::Net& net, UniqueFunction<bool(NodeId peer)> should_compress);
  ~CompressingNet() override;

  void set_handler(env::NetHandler* handler) override;
  void set_peer(NodeId peer, const std::string& address) override { net_.set_peer(peer, address); }
  void remove_peer(NodeId peer) override { net_.remove_peer(peer); }
  bool send(NodeId peer, std::string frame) override;
  bool send_urgent(NodeId peer, std::string frame) override {
    return net_.send_urgent(peer, std::move(frame));
  }
  [[nodiscard]] size_t queued_bytes(NodeId peer) const override { return net_.queued_bytes(peer); }

  [[nodiscard]] uint64_t saved_bytes() const { return saved_bytes_; }

 private:
  struct ZstdContexts;

  // A frame that fails to decompress is passed on unchanged, and the handler rejects it as damaged.
  void on_frame(NodeId from, std::string_view frame) override;
  void on_link_state_change(NodeId peer, bool up) override {
    handler_->on_link_state_change(peer, up);
  }
  [[nodiscard]] ZstdContexts& contexts();

  env::Net& net_;
  UniqueFunction<bool(NodeId)> should_compress_;
  env::NetHandler* handler_ = nullptr;
  std::unique_ptr<ZstdContexts> contexts_;  // null until the first use
  uint64_t saved_bytes_ = 0;
};

}  // namespace quorate::rpc
