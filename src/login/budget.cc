// SPDX-License-Identifier: Apache-2.0
#include "login/budget.h"

#include <arpa/inet.h>

#include <ctime>

#include "base/assert.h"

namespace quorate::login {
namespace {

// An address's burst covers about 50 concurrent TLS handshakes.
constexpr TimeShare kAddressShare(40, Duration::millis(200));
constexpr TimeShare kPortShare(10, Duration::millis(400));
// This share is larger, because all addresses wait in the kernel's queue while it is used up.
constexpr TimeShare kAcceptShare(5, Duration::millis(100));
constexpr TimeShare kPasswordShare(10, Duration::millis(400));
// Wrong passwords block an address for at most this long. That keeps some hundreds of addresses
// within the share, and limits how long the budget must remember them.
constexpr Duration kPasswordBlockMax = Duration::seconds(120);
// No further step begins after this time in one turn of the loop.
constexpr Duration kTimeSlice = Duration::millis(2);

// With a timeout of 10 s, this price allows a port 84 MiB, and an address 30 MiB.
constexpr Duration kCostPerByte = Duration::nanos(16);
// A password is hashed on another thread, but that competes with the loop for processors.
constexpr Duration kPasswordCheckCost = Duration::millis(20);
// A password may wait behind many others for that thread, so its connection gets more time. Further
// passwords do not extend it again.
constexpr int64_t kPasswordTimeoutFactor = 6;
// A connection that has cost more than an ordinary login yields to the new ones of its address,
// unless the address has time to spare.
constexpr Duration kLoginCostMax = Duration::millis(20);
// Logins in progress may run this far ahead of their address's share. Otherwise new handshakes
// would use up the share, and delay the very steps that earn the refunds.
constexpr Duration kLoginOverdraftMax = Duration::seconds(2);
// If a connection has waited for longer than this, the newest one is served first (adaptive LIFO).
// The oldest clients are about to give up. Their handshakes would earn no refund, and their retries
// would keep the address throttled for ever.
constexpr Duration kFifoWaitMax = Duration::millis(500);

std::string address_of(std::string_view peer) {
  return std::string(peer.substr(0, peer.rfind(':')));
}

// Returns the key under which a peer is charged. A single machine can use all addresses of its IPv6
// network, so these share the first 64 bits as their key.
std::string network_of(std::string_view peer) {
  constexpr size_t kPrefixBytes = 8;
  std::string address = address_of(peer);
  if (!address.starts_with('[')) {
    return address;
  }
  const std::string text = address.substr(1, address.find_first_of("%]") - 1);
  in6_addr parsed{};
  if (::inet_pton(AF_INET6, text.c_str(), &parsed) != 1 || IN6_IS_ADDR_V4MAPPED(&parsed)) {
    return address;
  }
  return "[" + std::string(parsed.s6_addr, parsed.s6_addr + kPrefixBytes);
}

}  // namespace

Duration thread_cpu_time() {
  timespec time{};
  ::clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return Duration::seconds(time.tv_sec) + Duration::nanos(time.tv_nsec);
}

Budget::Budget(const env::Clock& clock, env::Timer& timer, Options options)
    : clock_(clock),
      timer_(timer),
      options_(std::move(options)),
      port_share_(kPortShare),
      accept_share_(kAcceptShare),
      password_share_(kPasswordShare) {}

Budget::~Budget() {
  ASSERT(pending_ == 0, "connections must be closed before their budget is destroyed");
  timer_.cancel(slice_timer_);
}

// ---- connections --------------------------------------------------------------------------------

Duration Budget::meter_accepts(UniqueFunction<void()> accept) {
  const Duration cpu_before = options_.cpu_time();
  accept();
  const Instant now = clock_.now();
  accept_share_.charge(now, options_.cpu_time() - cpu_before);
  return std::max(accept_share_.available_at(), now) - now;
}

std::shared_ptr<Ticket> Budget::admit(std::string_view peer, UniqueFunction<void()> close) {
  if (pending_ >= options_.connections_max) {
    evict_one();
  }
  Source& source = source_of(peer);
  auto ticket = std::make_shared<Ticket>();
  ticket->budget_ = this;
  ticket->source_ = &source;
  ticket->peer_ = peer;
  ticket->id_ = ++last_id_;
  ticket->close_ = std::move(close);
  sources_by_ticket_count_.erase(source.rank());
  set_stage(*ticket, Stage::kAwaitingInput);
  sources_by_ticket_count_.emplace(source.rank(), &source);
  ++pending_;
  return ticket;
}

// A source outlives its connections until its share has recovered. Otherwise it could get a new
// burst by reconnecting.
Budget::Source& Budget::source_of(std::string_view peer) {
  if (sources_.size() >= cleanup_threshold_) {
    std::erase_if(sources_, [now = clock_.now()](const auto& entry) {
      const Source& source = entry.second;
      return source.tickets.empty() && source.share.is_full(now) &&
             source.last_check_paid_at <= now;
    });
    cleanup_threshold_ = 2 * (sources_.size() + 1);
  }
  const std::string address = network_of(peer);
  if (const auto found = sources_.find(address); found != sources_.end()) {
    return found->second;
  }
  return sources_.emplace(address, Source{kAddressShare, ++last_id_}).first->second;
}

void Budget::set_stage(Ticket& ticket, Stage stage) {
  std::shared_ptr<Ticket> keep_alive = ticket.shared_from_this();
  ticket.source_->tickets.erase({ticket.stage_, ticket.id_});
  ticket.source_->tickets[{stage, ticket.id_}] = std::move(keep_alive);
  ticket.stage_ = stage;
  ticket.stage_since_ = clock_.now();
  timer_.cancel(ticket.timeout_);
  if (stage != Stage::kWaiting) {
    ticket.timeout_ = timer_.start(ticket.stage_since_ + options_.timeout,
                                   [this, &ticket] { drop(ticket, &DropReport::timed_out); });
  }
}

void Budget::evict_one() {
  ASSERT(pending_ > 0);
  const Source& largest = *sources_by_ticket_count_.begin()->second;
  drop(*largest.tickets.begin()->second, &DropReport::evicted);
}

void Budget::drop(Ticket& ticket, uint64_t DropReport::* counter) {
  record_drop(counter, ticket.peer_);
  UniqueFunction<void()> close = std::move(ticket.close_);
  remove(ticket);
  close();
}

void Budget::remove(Ticket& ticket) {
  Source& source = *ticket.source_;
  ticket.budget_ = nullptr;
  timer_.cancel(ticket.timeout_);
  for (UniqueFunction<void()>& step : std::exchange(ticket.steps_, {})) {
    timer_.defer(std::move(step));
  }
  std::erase(source.cheap_tickets, &ticket);
  std::erase(source.costly_tickets, &ticket);
  sources_by_ticket_count_.erase(source.rank());
  source.tickets.erase({ticket.stage_, ticket.id_});
  if (!source.tickets.empty()) {
    sources_by_ticket_count_.emplace(source.rank(), &source);
  }
  --pending_;
  reschedule(source);
}

void Budget::record_drop(uint64_t DropReport::* counter, std::string_view peer) {
  DropReport& report = report_.has_value() ? *report_ : report_.emplace();
  ++(report.*counter);
  report.last_address = address_of(peer);
}

// ---- steps --------------------------------------------------------------------------------------

void Budget::enqueue(Ticket& ticket) {
  Source& source = *ticket.source_;
  if (ticket.stage_ == Stage::kAwaitingInput) {
    set_stage(ticket, Stage::kWaiting);
  } else if (ticket.charged_ < kLoginCostMax) {
    // The oldest comes first, so that one login completes before the others advance.
    source.cheap_tickets.insert(std::ranges::upper_bound(source.cheap_tickets, ticket.stage_since_,
                                                         {}, &Ticket::stage_since_),
                                &ticket);
  } else {
    source.costly_tickets.push_back(&ticket);
  }
  if (!source.schedule_entry.has_value() || (*source.schedule_entry)->first > clock_.now()) {
    reschedule(source);
  }
}

// Logins in progress come first, because their refunds pay for the next ones.
Ticket* Budget::Source::next_ticket(Instant now) const {
  if (!cheap_tickets.empty()) {
    return cheap_tickets.front();
  }
  if (!costly_tickets.empty() && share.available_at() + kLoginOverdraftMax <= now) {
    return costly_tickets.front();
  }
  const auto oldest = tickets.lower_bound({Stage::kWaiting, 0});
  const auto end = tickets.lower_bound({Stage::kActive, 0});
  if (oldest == end) {
    return costly_tickets.empty() ? nullptr : costly_tickets.front();
  }
  if (now - oldest->second->stage_since_ > kFifoWaitMax) {
    return std::prev(end)->second.get();
  }
  return oldest->second.get();
}

// Moves the source behind all others that may run now.
void Budget::reschedule(Source& source) {
  if (source.schedule_entry.has_value()) {
    schedule_.erase(*source.schedule_entry);
    source.schedule_entry.reset();
  }
  if (const Instant now = clock_.now(); source.next_ticket(now) != nullptr) {
    const Duration head_start = source.cheap_tickets.empty() ? Duration() : kLoginOverdraftMax;
    source.schedule_entry = schedule_.emplace(
        std::max({now, source.share.available_at() - head_start, source.blocked_until}), &source);
  }
  arm_timer();
}

Instant Budget::next_step_at() const {
  if (schedule_.empty()) {
    return Instant::never();
  }
  return std::max(schedule_.begin()->first, port_share_.available_at());
}

// The timer is never set to a time in the past, because it would fire again in the same turn. It is
// never postponed either, because a busy loop might then never find it due.
void Budget::arm_timer() {
  if (const Instant at = std::max(next_step_at(), clock_.now()); at < slice_at_) {
    timer_.cancel(slice_timer_);
    slice_at_ = at;
    slice_timer_ = timer_.start(at, [this] { run_slice(); });
  }
}

void Budget::run_slice() {
  const Instant end = clock_.now() + kTimeSlice;
  for (Instant now = clock_.now(); now < end && next_step_at() <= now; now = clock_.now()) {
    run_steps(*schedule_.begin()->second);
  }
  slice_at_ = Instant::never();
  arm_timer();
}

void Budget::run_steps(Source& source) {
  const Duration cpu_before = options_.cpu_time();
  const std::shared_ptr<Ticket> ticket = source.next_ticket(clock_.now())->shared_from_this();
  if (ticket->stage_ == Stage::kWaiting) {
    set_stage(*ticket, Stage::kActive);
  } else if (!source.cheap_tickets.empty()) {
    source.cheap_tickets.pop_front();
  } else {
    source.costly_tickets.pop_front();
  }
  for (UniqueFunction<void()>& step : std::exchange(ticket->steps_, {})) {
    step();
  }
  if (!ticket->has_logged_in_) {
    charge(*ticket, options_.cpu_time() - cpu_before);
  }
  if (std::max(source.share.available_at(), source.blocked_until) > clock_.now()) {
    record_drop(&DropReport::throttled, ticket->peer_);
  }
}

void Budget::charge(Ticket& ticket, Duration cost) {
  const Instant now = clock_.now();
  ticket.charged_ = ticket.charged_ + cost;
  ticket.charged_to_port_ = ticket.charged_to_port_ + cost;
  ticket.source_->share.charge(now, cost);
  port_share_.charge(now, cost);
  reschedule(*ticket.source_);
}

// A password is only recognized when its step has run, so the check is paid for afterwards.
void Budget::charge_password_check(Ticket& ticket) {
  const Instant now = clock_.now();
  Source& source = *ticket.source_;
  ticket.charged_ = ticket.charged_ + kPasswordCheckCost;
  source.share.charge(now, kPasswordCheckCost);
  if (password_share_.available_at() < now + kPasswordBlockMax) {
    ticket.charged_for_passwords_ = ticket.charged_for_passwords_ + kPasswordCheckCost;
    password_share_.charge(now, kPasswordCheckCost);
  }
  source.blocked_until = std::exchange(source.last_check_paid_at, password_share_.available_at());
  reschedule(source);
}

void Budget::refund(Ticket& ticket) {
  Source& source = *ticket.source_;
  source.share.refund(ticket.charged_);
  port_share_.refund(ticket.charged_to_port_);
  password_share_.refund(ticket.charged_for_passwords_);
  if (ticket.charged_ > ticket.charged_to_port_) {  // it has logged in with a password
    source.last_check_paid_at = source.blocked_until = Instant();
  }
}

// ---- Ticket -------------------------------------------------------------------------------------

void Ticket::run(UniqueFunction<void()> step) {
  ASSERT(is_pending());
  steps_.push_back(std::move(step));
  if (steps_.size() == 1) {
    budget_->enqueue(*this);
  }
}

void Ticket::charge_memory(size_t bytes) {
  if (is_pending()) {
    budget_->charge(*this, kCostPerByte * static_cast<int64_t>(bytes));
  }
}

void Ticket::charge_password_check() {
  if (!is_pending()) {
    return;
  }
  budget_->charge_password_check(*this);
  budget_->timer_.cancel(timeout_);
  timeout_ = budget_->timer_.start(stage_since_ + budget_->timeout() * kPasswordTimeoutFactor,
                                   [this] { budget_->drop(*this, &DropReport::timed_out); });
}

void Ticket::on_authenticated() {
  if (is_pending()) {
    has_logged_in_ = true;
    budget_->refund(*this);
    release();
  }
}

void Ticket::release() {
  if (is_pending()) {
    budget_->remove(*this);
  }
}

}  // namespace quorate::login
