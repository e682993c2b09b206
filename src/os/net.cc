// SPDX-License-Identifier: Apache-2.0
#include "os/net.h"

#include <algorithm>
#include <boost/asio/ip/tcp.hpp>
#include <map>
#include <random>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/format.h"
#include "base/lifetime.h"
#include "base/limits.h"
#include "base/parse.h"
#include "base/prng.h"
#include "os/link.h"

namespace quorate::os {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

// The node with the higher number delays dialling, so that both nodes of a pair rarely connect at
// the same time.
constexpr Duration kHigherIdDialDelay = Duration::millis(30);
// After accept() has failed, usually because the process is out of file descriptors, it is retried
// after this time.
constexpr Duration kAcceptRetryDelay = Duration::millis(100);
// How long this process remembers that a peer has rejected it for using a duplicate node number.
// The time spans at least two reconnection attempts.
constexpr Duration kDuplicateRejectionTtl = Duration::millis(2'000);
// With TLS, the timeout for setting up a link is multiplied by this factor. Each step of the
// handshake waits in the event loop behind all ready clients, so with the normal timeout an
// overloaded node could never establish a link.
constexpr int kTlsTimeoutFactor = 10;

uint64_t random_number() {
  std::random_device device;
  return uint64_t{device()} << 32 | device();
}

Duration jittered(Duration duration, Prng& prng) {
  return Duration::nanos(prng.between(duration.nanos() / 2, duration.nanos()));
}

}  // namespace

class Net::Core final : public LinkDelegate {
 public:
  Core(Loop& loop, Options options)
      : loop_(loop),
        options_(std::move(options)),
        process_id_(random_number()),
        started_at_(loop.clock().now()),
        prng_(process_id_),
        acceptor_(loop.context()),
        login_budget_(
            loop.clock(), loop,
            {.connections_max = limits::kHandshakingLinksMax,
             .timeout = options_.connect_timeout * (options_.tls ? kTlsTimeoutFactor : 1)}) {}
  ~Core() override;

  [[nodiscard]] Status open();
  [[nodiscard]] Status load_tls();
  void set_peer(NodeId id, const std::string& address);
  void remove_peer(NodeId id);
  bool send(NodeId id, std::string frame, PeerLink::SendPriority priority);

  [[nodiscard]] std::optional<CloseReason> on_hello(PeerLink& link, const Hello& hello) override;
  void on_up(PeerLink& link) override;
  void on_frame(PeerLink& link, std::string_view frame) override;
  void on_closed(PeerLink& link, CloseReason reason) override;

  struct Peer {
    std::string address;             // empty if the peer is only known from its own connection
    std::string alternate_address;   // an alternative address; either one may be stale
    std::shared_ptr<PeerLink> link;  // the established connection, or null
    std::shared_ptr<PeerLink> dialing;
    Duration redial_delay;  // the next backoff delay, before jitter
    env::TimerId redial_timer = env::TimerId::kNone;
    // A peer rejects this process if another process with the same node number is connected to it.
    // `duplicate_address` is then the address of that process, and `rejected_at` the time of the
    // rejection.
    std::string duplicate_address = {};
    Instant rejected_at = {};
    uint64_t refused_dials = 0;  // in a row, since the last link
  };
  // Returns a peer that has recently rejected this process for using the same node number as
  // another process. Returns null if there is no such peer.
  [[nodiscard]] const Peer* rejecting_peer() const;

  Loop& loop_;
  Options options_;
  const uint64_t process_id_;
  const Instant started_at_;
  Prng prng_;
  env::NetHandler* handler_ = nullptr;
  std::map<NodeId, Peer> peers_;
  Net::Counters counters_;
  tcp::acceptor acceptor_;
  login::Budget login_budget_;

 private:
  [[nodiscard]] Status listen();
  [[nodiscard]] PeerLink::LinkOptions link_options(NodeId to);
  void accept();
  void on_accept(const error_code& error, tcp::socket socket);
  void accept_batch(tcp::socket socket);
  void dial_later(NodeId id, Peer& peer, Duration pause);
  void redial(NodeId id, Peer& peer);
  void dial(NodeId id);
  void close_peer_links(Peer& peer);
  [[nodiscard]] std::optional<CloseReason> check_hello(PeerLink& link, const Hello& hello) const;
  [[nodiscard]] bool should_keep_newer(const PeerLink& older, const PeerLink& newer,
                                       const Hello& hello) const;
  [[nodiscard]] std::shared_ptr<PeerLink> take_handshaking(PeerLink& link);
  void close_all_links();
  void count_close_reason(CloseReason reason);
  void notify_link_state(NodeId peer, bool up);
  void flush();
  void tick();

  // Accepted connections whose peer has not yet identified itself.
  std::vector<std::shared_ptr<PeerLink>> handshaking_;
  // Two processes may be started with the same node number by mistake. This flag is true once this
  // process has had a working link and no peer has rejected it for a while. The process then counts
  // as the rightful user of its node number. If a peer later reports that number as a duplicate,
  // the links to the other peers stay open.
  bool is_id_confirmed_ = false;
  std::shared_ptr<asio::ssl::context> tls_;
  std::vector<std::shared_ptr<PeerLink>> unflushed_;
  env::TimerId tick_timer_ = env::TimerId::kNone;
  env::TimerId accept_timer_ = env::TimerId::kNone;
  ObjectLifetime lifetime_;
};

Net::Core::~Core() {
  loop_.cancel(tick_timer_);
  loop_.cancel(accept_timer_);
  for (auto& [id, peer] : peers_) {
    close_peer_links(peer);
  }
  for (const std::shared_ptr<PeerLink>& link : handshaking_) {
    link->close();
  }
}

Status Net::Core::open() {
  if (options_.self.none()) {
    return Status(Code::kInvalidArgument, "the node number must be above zero");
  }
  RETURN_IF_ERROR(load_tls());
  if (!options_.listen_address.empty()) {
    RETURN_IF_ERROR(listen());
  }
  tick_timer_ = loop_.start(loop_.clock().now() + options_.keepalive_interval, [this] { tick(); });
  return {};
}

Status Net::Core::load_tls() {
  if (options_.tls.has_value()) {
    Result<std::shared_ptr<asio::ssl::context>> tls = make_tls_context(*options_.tls);
    RETURN_IF_ERROR(tls);
    tls_ = std::move(tls).value();
  }
  return {};
}

Status Net::Core::listen() {
  const std::optional<Address> address = parse_address(options_.listen_address);
  if (!address.has_value()) {
    return Status(Code::kInvalidArgument,
                  str_format("address '{}' is not host:port", options_.listen_address));
  }
  error_code error;
  tcp::resolver resolver(loop_.context());
  const auto found =
      resolver.resolve(address->host, std::to_string(address->port), tcp::resolver::passive, error);
  if (!error && !found.empty()) {
    const tcp::endpoint endpoint = found.begin()->endpoint();
    acceptor_.open(endpoint.protocol(), error);
    if (!error) {
      acceptor_.set_option(tcp::acceptor::reuse_address(true), error);
      acceptor_.bind(endpoint, error);
    }
    if (!error) {
      acceptor_.listen(asio::socket_base::max_listen_connections, error);
    }
  }
  if (error) {
    return Status(Code::kUnavailable,
                  str_format("listen on {}: {}", options_.listen_address, error.message()));
  }
  accept();
  return {};
}

void Net::Core::accept() {
  acceptor_.async_accept(lifetime_.guard([this](const error_code& error, tcp::socket socket) {
    on_accept(error, std::move(socket));
  }));
}

void Net::Core::on_accept(const error_code& error, tcp::socket socket) {
  if (error == asio::error::operation_aborted) {
    return;
  }
  Duration pause = kAcceptRetryDelay;
  if (!error) {
    pause = login_budget_.meter_accepts([&] { accept_batch(std::move(socket)); });
  }
  accept_timer_ = loop_.start(loop_.clock().now() + pause, [this] { accept(); });
}

// A batch is small enough that a peer's first bytes are seen before later batches displace it.
void Net::Core::accept_batch(tcp::socket socket) {
  error_code error;
  acceptor_.non_blocking(true, error);
  for (size_t left = limits::kHandshakingLinksMax / 4; !error; socket = acceptor_.accept(error)) {
    const auto link = std::make_shared<PeerLink>(link_options(NodeId()), std::move(socket), false);
    handshaking_.push_back(link);
    link->accept(login_budget_);
    if (--left == 0) {
      return;
    }
  }
}

PeerLink::LinkOptions Net::Core::link_options(NodeId to) {
  const Hello hello{kWireVersion, options_.cluster_id, process_id_, options_.self, to};
  return PeerLink::LinkOptions{
      loop_, *this, counters_, tls_, hello, options_.connect_timeout, login_budget_.timeout()};
}

void Net::Core::set_peer(NodeId id, const std::string& address) {
  ASSERT(!id.none() && id != options_.self, "a peer must have a node id other than this node's");
  if (peers_.size() >= limits::kPeersMax && !peers_.contains(id)) {
    return;
  }
  Peer& peer = peers_[id];
  if (peer.address == address) {
    return;
  }
  if (peer.dialing != nullptr) {
    peer.alternate_address = address;  // tried next if the current attempt fails
    return;
  }
  peer.alternate_address = std::exchange(peer.address, address);
  peer.refused_dials = 0;
  peer.redial_delay = options_.redial_min;
  if (peer.link == nullptr && peer.dialing == nullptr) {
    dial_later(id, peer, options_.self < id ? Duration() : kHigherIdDialDelay);
  }
}

void Net::Core::remove_peer(NodeId id) {
  const auto found = peers_.find(id);
  if (found != peers_.end()) {
    close_peer_links(found->second);
    peers_.erase(found);
  }
}

void Net::Core::close_peer_links(Peer& peer) {
  loop_.cancel(std::exchange(peer.redial_timer, env::TimerId::kNone));
  for (std::shared_ptr<PeerLink>* link : {&peer.link, &peer.dialing}) {
    if (*link != nullptr) {
      std::exchange(*link, nullptr)->close();
    }
  }
}

void Net::Core::dial_later(NodeId id, Peer& peer, Duration pause) {
  loop_.cancel(peer.redial_timer);
  peer.redial_timer = loop_.start(loop_.clock().now() + pause, [this, id] { dial(id); });
}

void Net::Core::redial(NodeId id, Peer& peer) {
  if (peer.address.empty() || peer.link != nullptr || peer.dialing != nullptr) {
    return;
  }
  const Duration pause = jittered(peer.redial_delay, prng_);
  peer.redial_delay = std::min(peer.redial_delay * 2, options_.redial_max);
  dial_later(id, peer, options_.self < id ? pause : pause + kHigherIdDialDelay);
}

void Net::Core::dial(NodeId id) {
  Peer& peer = peers_.at(id);
  peer.redial_timer = env::TimerId::kNone;
  if (peer.link != nullptr || peer.dialing != nullptr) {
    return;
  }
  const std::optional<Address> address = parse_address(peer.address);
  if (!address.has_value()) {
    redial(id, peer);
    return;
  }
  peer.dialing = std::make_shared<PeerLink>(link_options(id), tcp::socket(loop_.context()), true);
  const std::shared_ptr<PeerLink> link = peer.dialing;
  link->dial(address->host, address->port, id);
}

std::optional<CloseReason> Net::Core::check_hello(PeerLink& link, const Hello& hello) const {
  const bool same_cluster =
      hello.cluster_id == options_.cluster_id || hello.cluster_id == 0 || options_.cluster_id == 0;
  const bool is_expected_node = !hello.from.none() && hello.from != options_.self &&
                                (hello.to.none() || hello.to == options_.self) &&
                                (!link.is_outbound() || hello.from == link.peer());
  if (hello.version != kWireVersion || !same_cluster || !is_expected_node) {
    return CloseReason::kRefused;
  }
  if (!link.is_certified_as(hello.from)) {
    return CloseReason::kTls;
  }
  if (peers_.size() >= limits::kPeersMax && !peers_.contains(hello.from)) {
    return CloseReason::kRefused;
  }
  return std::nullopt;
}

// Two nodes can get a second connection, for example if both dial at once. Decides which to keep.
// Both ends reach the same decision.
bool Net::Core::should_keep_newer(const PeerLink& older, const PeerLink& newer,
                                  const Hello& hello) const {
  const bool same_dialler = older.is_outbound() == newer.is_outbound();
  const bool is_dialled_by_lower_id = newer.is_outbound() == (options_.self < hello.from);
  return same_dialler || is_dialled_by_lower_id;
}

std::shared_ptr<PeerLink> Net::Core::take_handshaking(PeerLink& link) {
  const auto found =
      std::ranges::find_if(handshaking_, [&](const auto& each) { return each.get() == &link; });
  if (found == handshaking_.end()) {
    return nullptr;
  }
  std::shared_ptr<PeerLink> taken = std::move(*found);
  handshaking_.erase(found);
  return taken;
}

std::optional<CloseReason> Net::Core::on_hello(PeerLink& link, const Hello& hello) {
  if (const std::optional<CloseReason> refusal = check_hello(link, hello)) {
    return refusal;
  }
  Peer& peer = peers_[hello.from];
  peer.duplicate_address = hello.duplicate_address;
  if (!hello.duplicate_address.empty()) {
    peer.rejected_at = loop_.clock().now();
    if (!is_id_confirmed_) {
      close_all_links();
    }
    return CloseReason::kDuplicateId;
  }
  if (!is_id_confirmed_ && rejecting_peer() != nullptr) {
    // Another peer has reported that our node number is already in use, so refuse this link too.
    return CloseReason::kDuplicateId;
  }
  std::shared_ptr<PeerLink> older = peer.link;
  // A second process claims this peer's node number. Keep the link to the first process, and send
  // the first process's address to the second.
  if (older != nullptr && older->peer_process_id() != hello.process_id) {
    if (!link.is_outbound()) {
      link.send_hello(older->address());
    }
    return CloseReason::kDuplicateId;
  }
  if (older != nullptr && !should_keep_newer(*older, link, hello)) {
    return CloseReason::kDuplicate;
  }
  if (older != nullptr) {
    ++counters_.links_replaced;
    ++counters_.links_down;
    older->close();
  }
  if (link.is_outbound()) {
    peer.link = std::exchange(peer.dialing, nullptr);
  } else {
    peer.link = take_handshaking(link);
  }
  ASSERT(peer.link.get() == &link);
  peer.refused_dials = 0;
  loop_.cancel(std::exchange(peer.redial_timer, env::TimerId::kNone));
  if (older != nullptr) {
    notify_link_state(hello.from, false);
  }
  return std::nullopt;
}

void Net::Core::on_up(PeerLink& link) {
  ++counters_.links_up;
  notify_link_state(link.peer(), true);
}

void Net::Core::on_frame(PeerLink& link, std::string_view frame) {
  if (handler_ != nullptr) {
    handler_->on_frame(link.peer(), frame);
  }
}

void Net::Core::on_closed(PeerLink& link, CloseReason reason) {
  count_close_reason(reason);
  if (take_handshaking(link) != nullptr) {
    return;
  }
  const auto found = peers_.find(link.peer());
  if (found == peers_.end()) {
    return;
  }
  const NodeId id = found->first;
  Peer& peer = found->second;
  if (peer.dialing.get() == &link) {
    peer.dialing = nullptr;
    const bool is_refused = reason == CloseReason::kNoListener && peer.link == nullptr;
    peer.refused_dials = is_refused ? peer.refused_dials + 1 : 0;
    if (!peer.alternate_address.empty()) {
      peer.address.swap(peer.alternate_address);
    }
    redial(id, peer);
  } else if (peer.link.get() == &link) {
    peer.link = nullptr;
    ++counters_.links_down;
    if (peer.address.empty()) {
      peers_.erase(found);
    } else {
      redial(id, peer);
    }
    notify_link_state(id, false);
  }
}

void Net::Core::count_close_reason(CloseReason reason) {
  switch (reason) {
    case CloseReason::kBroken:
    case CloseReason::kNoListener:
    case CloseReason::kTimeout: return;
    case CloseReason::kRefused: ++counters_.refused_hello; return;
    case CloseReason::kDuplicate: ++counters_.links_replaced; return;
    case CloseReason::kDuplicateId: ++counters_.refused_duplicate_ids; return;
    case CloseReason::kTls: ++counters_.refused_tls; return;
    case CloseReason::kIdleTimeout: ++counters_.idle_timeouts; return;
    case CloseReason::kCorrupt: ++counters_.corrupt; return;
    case CloseReason::kOversized: ++counters_.oversized; return;
  }
}

const Net::Core::Peer* Net::Core::rejecting_peer() const {
  const Instant now = loop_.clock().now();
  for (const auto& [id, peer] : peers_) {
    if (!peer.duplicate_address.empty() && now - peer.rejected_at < kDuplicateRejectionTtl) {
      return &peer;
    }
  }
  return nullptr;
}

void Net::Core::notify_link_state(NodeId peer, bool up) {
  if (handler_ != nullptr) {
    handler_->on_link_state_change(peer, up);
  }
}

bool Net::Core::send(NodeId id, std::string frame, PeerLink::SendPriority priority) {
  const auto found = peers_.find(id);
  if (found == peers_.end() || found->second.link == nullptr || !found->second.link->is_up()) {
    ++counters_.dropped_no_link;
    return false;
  }
  if (frame.empty() || frame.size() > limits::kFrameBytesMax) {
    ++counters_.dropped_bad_size;
    return false;
  }
  const std::shared_ptr<PeerLink>& link = found->second.link;
  if (link->queued_bytes() + frame.size() > limits::kPeerQueueBytesMax) {
    ++counters_.dropped_queue_full;
    return false;
  }
  link->push(std::move(frame), priority);
  // Frames are normally sent at the end of the loop's iteration. A large backlog suggests that this
  // iteration will be long, so send the backlog now to let the receiver start working on it.
  if (link->queued_bytes() >= limits::kFrameBytesTarget) {
    link->flush();
    return true;
  }
  if (!std::ranges::contains(unflushed_, link)) {
    unflushed_.push_back(link);
    if (unflushed_.size() == 1) {
      loop_.defer(Loop::Phase::kSend, lifetime_.guard([this] { flush(); }));
    }
  }
  return true;
}

void Net::Core::flush() {
  for (const std::shared_ptr<PeerLink>& link : unflushed_) {
    link->flush();
  }
  unflushed_.clear();
}

// Closes all links, because another process has this node's number. If each process stayed
// connected to some of the peers, both would act as the same node.
void Net::Core::close_all_links() {
  std::vector<std::shared_ptr<PeerLink>> links;
  for (const auto& [id, peer] : peers_) {
    if (peer.link != nullptr) {
      links.push_back(peer.link);
    }
  }
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  for (const std::shared_ptr<PeerLink>& link : links) {
    link->close_and_notify(CloseReason::kDuplicateId);
    if (!alive) {
      return;
    }
  }
}

// Sends keepalives and closes silent links. In a large cluster, keepalives would dominate the
// traffic, so the keepalive interval and the timeout are longer. The timeout grows above 12 peers,
// but the interval only above 16. Nodes may briefly disagree about the cluster size, and this gap
// keeps a node from using the short timeout while its peer already uses the long interval.
void Net::Core::tick() {
  const Duration pause = options_.keepalive_interval * (peers_.size() > 16 ? 4 : 1);
  const Duration timeout = options_.dead_after * (peers_.size() > 12 ? 4 : 1);
  tick_timer_ = loop_.start(loop_.clock().now() + pause, [this] { tick(); });
  const int64_t interval = std::max<int64_t>(pause.nanos(), 1);
  const int silent_ticks_max = static_cast<int>((timeout.nanos() + interval - 1) / interval);
  std::vector<std::shared_ptr<PeerLink>> links;
  for (auto& [id, peer] : peers_) {
    if (peer.link != nullptr) {
      links.push_back(peer.link);
      if (peer.link->is_confirmed()) {
        peer.redial_delay = options_.redial_min;
        is_id_confirmed_ =
            is_id_confirmed_ || (rejecting_peer() == nullptr &&
                                 loop_.clock().now() - started_at_ >= kDuplicateRejectionTtl);
      }
    }
  }
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  for (const std::shared_ptr<PeerLink>& link : links) {
    link->tick(silent_ticks_max);  // may close the link, and the handler may destroy this object
    if (!alive) {
      return;
    }
  }
}

Net::Net(std::unique_ptr<Core> core) : core_(std::move(core)) {}
Net::~Net() = default;

Result<std::unique_ptr<Net>> Net::open(Loop& loop, Options options) {
  auto core = std::make_unique<Core>(loop, std::move(options));
  RETURN_IF_ERROR(core->open());
  return std::unique_ptr<Net>(new Net(std::move(core)));
}

void Net::set_handler(env::NetHandler* handler) { core_->handler_ = handler; }
void Net::set_peer(NodeId peer, const std::string& address) { core_->set_peer(peer, address); }
void Net::remove_peer(NodeId peer) { core_->remove_peer(peer); }

bool Net::send(NodeId peer, std::string frame) {
  return core_->send(peer, std::move(frame), PeerLink::SendPriority::kFifoOrder);
}

bool Net::send_urgent(NodeId peer, std::string frame) {
  return core_->send(peer, std::move(frame), PeerLink::SendPriority::kUrgent);
}

size_t Net::queued_bytes(NodeId peer) const {
  const auto found = core_->peers_.find(peer);
  const bool is_connected = found != core_->peers_.end() && found->second.link != nullptr;
  if (!is_connected) {
    return 0;
  }
  return found->second.link->queued_bytes();
}

bool Net::is_connected(NodeId peer) const {
  const auto found = core_->peers_.find(peer);
  return found != core_->peers_.end() && found->second.link != nullptr &&
         found->second.link->is_up();
}

bool Net::refuses_connections(NodeId peer) const {
  const auto found = core_->peers_.find(peer);
  return found != core_->peers_.end() &&
         found->second.refused_dials >= (found->second.alternate_address.empty() ? 1u : 2u);
}

std::string Net::duplicate_node_address() const {
  const Core::Peer* const rejecting_peer = core_->rejecting_peer();
  if (rejecting_peer == nullptr) {
    return "";
  }
  return rejecting_peer->duplicate_address;
}

uint16_t Net::port() const {
  error_code ignored;
  return core_->acceptor_.local_endpoint(ignored).port();
}

const Net::Counters& Net::counters() const { return core_->counters_; }
login::Budget& Net::login_budget() { return core_->login_budget_; }
Status Net::reload_tls() { return core_->load_tls(); }
void Net::set_cluster_id(uint64_t cluster_id) { core_->options_.cluster_id = cluster_id; }

}  // namespace quorate::os
