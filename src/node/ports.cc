// SPDX-License-Identifier: Apache-2.0
#include "node/ports.h"

#include "node/lanes.h"
#include "node/replicas.h"
#include "node/requests.h"
#include "node/storage.h"
#include "node/turns.h"

namespace quorate::node {
namespace {

class ShellPorts final : public CachingPorts {
 public:
  explicit ShellPorts(Shell& shell) : shell_(shell) {}

  bool is_certain(GroupId id) override {
    Group* const here = shell_.replicas.find(id);
    if (here == nullptr || !here->leads() || !shell_.storage.failure().ok()) {
      return false;
    }
    // A quiet group sends no heartbeats, so nothing would renew its lease.
    if (here->raft().quiet()) {
      here->wake(now());
    }
    return here->raft().lease_read(now()).has_value();
  }
  void send(NodeId peer, const coherence::Message& message) override {
    shell_.lanes.fastest_to(peer).add(
        peer, GroupId(), rpc::ItemKind::kCache,
        [&message](std::string& out) { coherence::encode(message, out); });
    shell_.turns.schedule();
  }
  void fetch(const service::Query& query, service::Done done) override {
    const bool is_at_home = query.service == coherence::State::kService;
    shell_.requests.read(is_at_home ? ForwardKind::kLook : ForwardKind::kFetch, query,
                         std::move(done));
  }
  void change(const service::Query& request, service::Done done) override {
    shell_.requests.read(ForwardKind::kChange, request, std::move(done));
  }
  void go_on(GroupId id) override {
    if (Group* const here = shell_.replicas.find(id); here != nullptr) {
      here->go_on();
    }
  }
  bool leads(GroupId id) const override {
    const Group* const here = shell_.replicas.find(id);
    return here != nullptr && here->leads();
  }
  bool knows_earlier_leaders(GroupId id) override {
    Group* const here = shell_.replicas.find(id);
    return here != nullptr && here->cache_gate().know_earlier_leaders();
  }
  bool may_be_kept(GroupId id) override {
    Group* const here = shell_.replicas.find(id);
    return here != nullptr && here->cache_gate().may_be_kept(now());
  }
  coherence::Place place_of(GroupId id, uint32_t region) const override {
    const service::Hosted* const machine =
        shell_.replicas.find(id)->machine().service(coherence::State::kService);
    return service::typed<coherence::State>(machine)->place_of(region);
  }
  Instant now() const override { return shell_.clock.now(); }
  Stamp wall() const override { return shell_.clock.wall(); }

 private:
  Shell& shell_;
};

}  // namespace

std::unique_ptr<CachingPorts> make_caching_ports(Shell& shell) {
  return std::make_unique<ShellPorts>(shell);
}

}  // namespace quorate::node
