// SPDX-License-Identifier: Apache-2.0
#include <algorithm>
#include <map>
#include <thread>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "clients/cpp/event_loop_thread.h"
#include "clients/cpp/lock_state.h"
#include "clients/cpp/options.h"

namespace quorate {

SessionGrants::Grant SessionGrants::add(const std::vector<std::string>& names, uint64_t count,
                                        uint64_t token,
                                        const std::map<std::string, uint64_t>& tokens_by_name) {
  const auto grant = std::make_shared<internal::LockGrant>();
  grant->count = count;
  for (const std::string& name : names) {
    const auto found = tokens_by_name.find(name);
    grant->locks.push_back({name, found == tokens_by_name.end() ? token : found->second});
  }
  const std::lock_guard guard(mutex_);
  // If a lock comes back with a larger fencing token than before, the session had lost it in
  // between. Checking that needs each lock's exact token. For several locks, `token` is only the
  // maximum, so the check is skipped unless `tokens_by_name` has the individual tokens.
  if (names.size() == 1 || !tokens_by_name.empty()) {
    for (const internal::LockGrant::Lock& lock : grant->locks) {
      mark_superseded(lock);
    }
  }
  grants_.insert(grant);
  return grant;
}

// Marks the session's earlier grants of a lock as lost if they have a smaller fencing token.
// Re-acquiring a lock that is still held returns the same token, so a larger token proves that the
// session lost the lock in between.
void SessionGrants::mark_superseded(const internal::LockGrant::Lock& newest) {
  for (const Grant& grant : grants_) {
    for (internal::LockGrant::Lock& lock : grant->locks) {
      lock.is_superseded |= lock.name == newest.name && lock.token < newest.token;
    }
  }
}

bool SessionGrants::has_any(const std::vector<std::string>& names) const {
  const std::lock_guard guard(mutex_);
  return std::ranges::any_of(grants_, [&names](const Grant& grant) {
    return std::ranges::any_of(grant->locks, [&names](const auto& lock) {
      return std::ranges::contains(names, lock.name);
    });
  });
}

uint64_t SessionGrants::hold_count(const std::string& name) const {
  const std::lock_guard guard(mutex_);
  return hold_count_locked(name);
}

uint64_t SessionGrants::hold_count_locked(const std::string& name) const {
  uint64_t count = 0;
  for (const Grant& grant : grants_) {
    for (const internal::LockGrant::Lock& lock : grant->locks) {
      const bool is_held = lock.name == name && !lock.is_broken && !lock.is_superseded;
      if (is_held) {
        count += grant->count;
      }
    }
  }
  return count;
}

// The session may have acquired a lost lock again in the meantime, and releasing it here would undo
// that newer acquisition.
std::vector<locks::ReleaseRequest> SessionGrants::release(const Grant& grant) {
  const std::lock_guard guard(mutex_);
  grants_.erase(grant);
  std::vector<locks::ReleaseRequest> requests;
  for (const internal::LockGrant::Lock& lock : grant->locks) {
    if (!lock.is_broken && !lock.is_superseded) {
      requests.push_back({lock.name, grant->count, hold_count_locked(lock.name)});
    }
  }
  return requests;
}

uint64_t SessionGrants::token_of(const Grant& grant) const {
  const std::lock_guard guard(mutex_);
  return grant->locks.front().token;
}

bool SessionGrants::is_lost(const Grant& grant) const {
  const std::lock_guard guard(mutex_);
  return grant->is_released ||
         std::ranges::any_of(grant->locks, [](const internal::LockGrant::Lock& lock) {
           return lock.is_broken || lock.is_superseded;
         });
}

void SessionGrants::begin_upgrade(const std::string& name) {
  const std::lock_guard guard(mutex_);
  upgrading_lock_name_ = name;
}

void SessionGrants::end_upgrade() {
  const std::lock_guard guard(mutex_);
  upgrading_lock_name_.clear();
}

void SessionGrants::set_token(const std::string& name, uint64_t token) {
  const std::lock_guard guard(mutex_);
  for (const Grant& grant : grants_) {
    for (internal::LockGrant::Lock& lock : grant->locks) {
      if (!lock.is_broken && !lock.is_superseded && lock.name == name) {
        lock.token = token;
      }
    }
  }
}

std::set<SessionGrants::Grant> SessionGrants::snapshot() const {
  const std::lock_guard guard(mutex_);
  return grants_;
}

// Compares the locks that this session believes it holds (`snapshot`) with the names and fencing
// tokens that the cluster reports (`held`). Marks a lock as lost if it is missing there, or if it
// has a larger token without being upgraded. Returns true if it found a new loss.
bool SessionGrants::mark_broken(const std::set<Grant>& snapshot,
                                const std::map<std::string, uint64_t>& held) {
  const std::lock_guard guard(mutex_);
  bool any_marked = false;
  for (const Grant& grant : snapshot) {
    if (!grants_.contains(grant)) {
      continue;
    }
    for (internal::LockGrant::Lock& lock : grant->locks) {
      const auto found = held.find(lock.name);
      const bool is_lost =
          found == held.end() || (found->second > lock.token && lock.name != upgrading_lock_name_);
      any_marked = any_marked || (is_lost && !lock.is_broken);
      lock.is_broken = lock.is_broken || is_lost;
    }
  }
  return any_marked;
}

namespace {

// Unlike a std::thread::id, this number is not used again after its thread has exited.
uint64_t current_thread_number() {
  static std::atomic<uint64_t> last_number = 0;
  thread_local const uint64_t number = ++last_number;
  return number;
}

}  // namespace

Status LockThreads::reserve(const std::vector<std::string>& names) {
  const uint64_t thread = current_thread_number();
  const std::lock_guard guard(mutex_);
  for (const std::string& name : names) {
    const auto found = reservations_.find(name);
    if (found != reservations_.end() && found->second.thread != thread) {
      return Status(Code::kInvalidArgument,
                    str_format("another thread uses the lock '{}' with this session; threads that "
                               "exclude each other need a session each",
                               name));
    }
  }
  for (const std::string& name : names) {
    ++reservations_.try_emplace(name, Reservation{.thread = thread}).first->second.count;
  }
  return Status::success();
}

void LockThreads::unreserve(const std::vector<std::string>& names) {
  const std::lock_guard guard(mutex_);
  for (const std::string& name : names) {
    if (--reservations_.at(name).count == 0) {
      reservations_.erase(name);
    }
  }
}

namespace {

// Returns true if the cluster gave a definite response. That includes errors such as not_found,
// after which there is nothing left to release.
bool is_definite_response(const Status& status) {
  return status.code() != Code::kUnavailable && status.code() != Code::kUnknownOutcome &&
         status.code() != Code::kTimeout && status.code() != Code::kResourceExhausted;
}

}  // namespace

void PendingReleases::add(PendingRelease release) {
  const std::lock_guard guard(mutex_);
  pending_.push_back(std::move(release));
}

bool PendingReleases::flush() {
  const std::lock_guard flush_lock(flush_mutex_);
  return flush_locked();
}

bool PendingReleases::try_flush() {
  const std::unique_lock flush_lock(flush_mutex_, std::try_to_lock);
  return flush_lock.owns_lock() && flush_locked();
}

void PendingReleases::close() {
  const std::lock_guard flush_lock(flush_mutex_);
  is_closed_ = true;
}

bool PendingReleases::flush_locked() {
  std::unique_lock guard(mutex_);
  while (!is_closed_ && !pending_.empty()) {
    const PendingRelease release = pending_.front();
    guard.unlock();
    const bool is_released = std::visit([this](const auto& each) { return flush(each); }, release);
    if (!is_released) {
      return false;
    }
    guard.lock();
    pending_.pop_front();
  }
  return true;
}

bool PendingReleases::flush(const locks::ReleaseRequest& lock) {
  return is_definite_response(backend_.release(lock));
}

// Cleans up a lock request whose outcome is unknown. If the request did acquire locks, they are
// released. If it upgraded a lock, the lock stays upgraded, and the new fencing token is recorded
// (docs/decisions/locks.md).
bool PendingReleases::flush(const locks::AcquireRequest& request) {
  const Result<uint64_t> token = backend_.cancel_acquire(request);
  const bool is_granted = token.ok() && *token != 0;
  if (is_granted && request.is_upgrade) {
    grants_.set_token(request.items.front().name, *token);
  } else if (is_granted) {
    for (const locks::RequestedLock& item : request.items) {
      add(locks::ReleaseRequest{item.name, std::max<uint64_t>(item.permits, 1), item.prior_holds});
    }
  }
  return is_definite_response(token.status());
}

namespace {

using Clock = client::LeaseClock;
using client::nanos;

// The maximum polling interval. It applies when waiting at a barrier, and when an acquire waits for
// earlier releases to complete.
constexpr std::chrono::milliseconds kPollIntervalMax(50);
// After a failed renewal, the next attempt follows within this time, however long the lease is.
constexpr std::chrono::nanoseconds kRenewRetryDelayMax = std::chrono::seconds(1);
// The longest wait that the cluster accepts. A longer one takes several requests.
constexpr Duration kWaitPerRequestMax = Duration::millis(limits::kSessionTtlMillisMax);

}  // namespace

// ---- the session and its lease ------------------------------------------------------------------

Status locks::check_session_options(const LockSessionOptions& options) {
  if (options.join && !options.owner) {
    return Status(Code::kInvalidArgument, "'join' requires 'owner'");
  }
  if (options.lease < Duration::millis(1)) {
    return Status(Code::kInvalidArgument, "'lease' must be at least a millisecond");
  }
  return wire::first_error(
      {wire::require_not_empty("owner", options.owner), wire::check_may_block()});
}

Result<std::unique_ptr<LockSession>> LockSession::start(std::shared_ptr<State> state) {
  RETURN_IF_ERROR(state->open_owner());
  state->renewer = std::thread([raw_state = state.get()] { raw_state->renew_loop(); });
  return std::unique_ptr<LockSession>(new LockSession(std::move(state)));
}

// Creates the lock owner in the cluster. If the caller chose the owner's name, another session may
// already use that owner. open() overwrites the lease duration, and could shorten that session's
// lease. So the existing duration is read first, and the longer of the two is used.
Status internal::LockSessionState::open_owner() {
  const Status owner_in_use(
      Code::kAlreadyExists,
      str_format("another session uses the name '{}', or used it and its lease has not expired; "
                 "set the option 'join' to share the name",
                 *options.owner));
  Duration lease = options.lease;
  if (has_explicit_owner) {
    const Result<Duration> existing_lease = backend->lease();
    if (existing_lease.ok() && !options.join) {
      return owner_in_use;
    }
    if (!existing_lease.ok() && existing_lease.status().code() != Code::kNotFound) {
      return existing_lease.status();
    }
    if (existing_lease.ok()) {
      lease = std::max(lease, *existing_lease);
    }
  }
  const Clock::time_point sent_at = Clock::now();
  const Result<bool> opened = backend->open(lease);
  RETURN_IF_ERROR(opened);
  lease_valid_until = sent_at + nanos(options.lease);
  joined_existing_owner = has_explicit_owner && !*opened;
  // Another process may have created the owner between our calls to lease() and open().
  if (joined_existing_owner && !options.join) {
    return owner_in_use;
  }
  return Status::success();
}

void internal::LockSessionState::close() {
  ASSERT(!is_embedded || !is_event_loop_thread(),
         "an embedded LockSession must not be destroyed in a callback");
  ASSERT(std::this_thread::get_id() != renewer.get_id(),
         "a LockSession must not be destroyed in its on_lost callback");
  {
    const std::lock_guard guard(mutex);
    is_stopping = true;
  }
  wake.notify_all();
  renewer.join();
  // After the lease has expired, another session may have opened an owner with the same name.
  const bool may_be_reused = has_explicit_owner && is_lost();
  // The guards must report the loss before another owner can get their locks.
  lost = true;
  if (joined_existing_owner) {
    for (const SessionGrants::Grant& grant : grants.snapshot()) {
      release(grant);
    }
    (void)pending_releases.flush();
  }
  pending_releases.close();
  if (!joined_existing_owner && !may_be_reused) {
    backend->close();
  }
  backend.reset();
}

// The background thread that renews the lease: three times per lease period, and sooner after a
// failure. To be safe, the new lease is measured from when the renewal was sent.
//
// Once the lease has expired, the session is lost for good. A later renewal could succeed only
// because a new owner has the same name, and that owner would not hold our locks.
void internal::LockSessionState::renew_loop() {
  std::unique_lock guard(mutex);
  auto pause = nanos(options.lease) / 3;
  while (wake.wait_for(guard, pause, [this] { return is_stopping || has_pending_releases; }),
         !is_stopping) {
    has_pending_releases = false;
    guard.unlock();
    const Clock::time_point sent_at = Clock::now();
    const Result<uint64_t> renewed = backend->renew();
    const bool is_lease_lost = renewed.status().code() == Code::kLeaseLost || is_lost();
    if (renewed.ok() && !is_lease_lost) {
      lease_valid_until = sent_at + nanos(options.lease);
    }
    // Resolve requests with an unknown outcome before checking for lost locks. If an upgrade was
    // granted but its response never arrived, the lock has a new fencing token, and detect_broken()
    // would mistake that for a loss.
    const bool is_flushed = renewed.ok() && !is_lease_lost && pending_releases.try_flush();
    if (is_flushed) {
      pause = nanos(options.lease) / 3;
    } else {
      pause = std::min(nanos(options.lease) / 20, kRenewRetryDelayMax);
    }
    lost = lost || is_lease_lost;
    if ((is_lease_lost || (is_flushed && detect_broken(*renewed))) && options.on_lost) {
      options.on_lost();
    }
    if (is_lease_lost) {
      return;
    }
    guard.lock();
  }
}

Result<internal::LockSessionState::Tokens> internal::LockSessionState::fetch_tokens(
    locks::CallerKind caller) {
  Tokens tokens;
  for (bool more = true; more;) {
    const Result<locks::OwnerLocks> page =
        backend->read_owner(tokens.empty() ? "" : tokens.rbegin()->first, caller);
    RETURN_IF_ERROR(page);
    more = !page->held.empty();
    for (const auto& [name, hold] : page->held) {
      tokens[name] = hold.token;
    }
  }
  return tokens;
}

// Marks force-released locks as lost, and returns true if it found a new loss. `broken_count` is
// the total number of this owner's locks that were force-released. The cluster is queried only if
// that number has changed. If the query fails, the next lease renewal checks again.
bool internal::LockSessionState::detect_broken(uint64_t broken_count) {
  if (broken_count == last_broken_count) {
    return false;
  }
  const std::set<SessionGrants::Grant> snapshot = grants.snapshot();
  const Result<Tokens> held = fetch_tokens(locks::CallerKind::kRenewer);
  if (!held.ok()) {
    return false;
  }
  last_broken_count = broken_count;
  return grants.mark_broken(snapshot, *held);
}

bool internal::LockSessionState::flush_releases() {
  if (pending_releases.flush()) {
    return true;
  }
  wake_renewer();
  return false;
}

void internal::LockSessionState::wake_renewer() {
  {
    const std::lock_guard guard(mutex);
    has_pending_releases = true;
  }
  wake.notify_all();
}

Result<uint64_t> internal::LockSessionState::acquire(locks::AcquireRequest request) {
  RETURN_IF_ERROR(wire::check_may_block());
  const Status lease_lost(Code::kLeaseLost, "the lease of the session has expired");
  Duration remaining = std::max(request.wait, Duration());
  while (!is_lost()) {
    request.wait = std::min(remaining, kWaitPerRequestMax);
    remaining = remaining - request.wait;
    if (++running_acquires > 1) {
      backend->has_concurrent_acquires = true;
    }
    const Result<uint64_t> token = acquire_once(request);
    --running_acquires;
    if (token.ok() && is_lost()) {
      break;  // the lease is no longer renewed, so the cluster releases the lock
    }
    if (token.status().code() != Code::kTimeout || remaining == Duration()) {
      return token;
    }
  }
  return lease_lost;
}

void internal::LockSessionState::release(const SessionGrants::Grant& grant) {
  if (grant->is_released.exchange(true)) {
    return;
  }
  for (locks::ReleaseRequest& request : grants.release(grant)) {
    if (joined_existing_owner) {
      request.remaining_holds = UINT64_MAX;
    }
    pending_releases.add(std::move(request));
  }
  // Another thread may acquire the locks from here on. It first sends the pending releases.
  threads.unreserve(grant->reserved_names);
  if (is_event_loop_thread()) {
    wake_renewer();
  } else {
    (void)flush_releases();
  }
}

// Acquires the locks of `request`. Earlier releases that got no response are retried first, because
// a later retry could free the lock that this call acquires.
Result<uint64_t> internal::LockSessionState::acquire_once(locks::AcquireRequest request) {
  const Clock::time_point end = Clock::now() + nanos(request.wait);
  bool is_flushed = flush_releases();
  while (!is_flushed && !is_lost() && Clock::now() < end) {
    std::this_thread::sleep_for(kPollIntervalMax);
    is_flushed = flush_releases();
    request.wait = Duration::nanos(std::max<int64_t>((end - Clock::now()).count(), 0));
  }
  for (locks::RequestedLock& item : request.items) {
    item.prior_holds = grants.hold_count(item.name);
  }
  request.begin_attempt(request.wait);
  const Result<uint64_t> token =
      is_flushed ? backend->acquire(request, [this] { return is_lost(); })
                 : Result<uint64_t>(Status(Code::kUnavailable, "no node responds"));
  const Code code = token.status().code();
  if (code != Code::kUnavailable && code != Code::kUnknownOutcome) {
    return token;
  }
  if (is_lost()) {
    return Status(Code::kLeaseLost, "the lease expired before any node responded");
  }
  // If the request was sent, its outcome is unknown. Schedule a cleanup, which cancels the request
  // or, if it was granted after all, releases its locks.
  if (is_flushed) {
    pending_releases.add(std::move(request));
    (void)flush_releases();
  }
  return token;
}

LockSession::LockSession(std::shared_ptr<State> state) : state_(std::move(state)) {}
LockSession::~LockSession() { state_->close(); }

const std::string& LockSession::owner() const { return *state_->options.owner; }
uint32_t LockSession::domain() const { return state_->options.domain; }
bool LockSession::lost() const { return state_->is_lost(); }

// ---- locks --------------------------------------------------------------------------------------

Result<LockGuard> LockSession::acquire(std::string name, LockOptions options) {
  return acquire_many({std::move(name)}, options);
}

Result<LockGuard> LockSession::acquire_many(std::vector<std::string> names, LockOptions options) {
  Names all_names;
  (options.shared ? all_names.shared : all_names.exclusive) = std::move(names);
  return acquire_many(all_names, options.wait);
}

Result<LockGuard> LockSession::acquire_many(const Names& names, Duration wait) {
  std::vector<std::string> all_names = names.exclusive;
  all_names.append_range(names.shared);
  std::vector<locks::RequestedLock> items;
  for (const std::string& name : all_names) {
    const bool is_shared = items.size() >= names.exclusive.size();
    items.push_back({.name = name, .mode = is_shared ? LockMode::kShared : LockMode::kExclusive});
  }
  if (items.empty()) {
    return Status(Code::kInvalidArgument, "the list of locks must not be empty");
  }
  RETURN_IF_ERROR(state_->threads.reserve(all_names));
  const Result<uint64_t> token = state_->acquire({.items = std::move(items), .wait = wait});
  if (!token.ok()) {
    state_->threads.unreserve(all_names);
    return token.status();
  }
  LockGuard held = hold(all_names, 1, *token);
  held.grant_->reserved_names = std::move(all_names);
  return held;
}

Result<LockGuard> LockSession::acquire_permits(std::string name, Permits permits,
                                               LockOptions options) {
  RETURN_IF_ERROR(wire::require_positive("count", permits.count));
  RETURN_IF_ERROR(wire::require_positive("limit", permits.limit));
  const locks::RequestedLock item = {.name = name,
                                     .mode = locks::RequestedLock::Mode::kPermits,
                                     .permits = permits.count,
                                     .limit = permits.limit};
  const Result<uint64_t> token = state_->acquire({.items = {item}, .wait = options.wait});
  RETURN_IF_ERROR(token);
  return hold({std::move(name)}, permits.count, *token);
}

Result<uint64_t> LockSession::upgrade(const std::string& name, Duration wait) {
  RETURN_IF_ERROR(state_->threads.reserve({name}));
  state_->grants.begin_upgrade(name);
  const Result<uint64_t> token =
      state_->acquire({.items = {{.name = name}}, .wait = wait, .is_upgrade = true});
  if (token.ok()) {
    state_->grants.set_token(name, *token);
  }
  state_->grants.end_upgrade();
  state_->threads.unreserve({name});
  return token;
}

Result<uint64_t> LockSession::downgrade(const std::string& name) {
  RETURN_IF_ERROR(wire::check_may_block());
  RETURN_IF_ERROR(state_->threads.reserve({name}));
  const Result<uint64_t> token = state_->backend->downgrade(name);
  state_->threads.unreserve({name});
  return token;
}

// Records newly acquired locks, and returns their handle.
//
// When several locks are acquired together, the cluster returns only the largest fencing token. A
// lock that the owner already held keeps its older, smaller token. Using the largest token for that
// lock would make the owner's other writes, which use the older token, fail as stale. So if the
// owner may already have held one of the locks, this function queries the token of each lock. If
// the query fails, all locks get the largest token.
LockGuard LockSession::hold(const std::vector<std::string>& names, uint64_t count, uint64_t token) {
  LockGuard held;
  held.session_ = state_;
  const bool tokens_may_differ =
      names.size() > 1 && (state_->joined_existing_owner || state_->grants.has_any(names));
  const Result<State::Tokens> tokens_by_name =
      tokens_may_differ ? state_->fetch_tokens(locks::CallerKind::kSession) : State::Tokens();
  held.grant_ = state_->grants.add(names, count, token,
                                   tokens_by_name.ok() ? *tokens_by_name : State::Tokens());
  return held;
}

LockGuard& LockGuard::operator=(LockGuard&& other) noexcept {
  if (this != &other) {
    release();
    session_ = std::move(other.session_);
    grant_ = std::move(other.grant_);
  }
  return *this;
}

uint64_t LockGuard::token() const {
  if (session_ == nullptr) {
    return 0;
  }
  return session_->grants.token_of(grant_);
}

Fence LockGuard::fence() const {
  if (session_ == nullptr) {
    return Fence();  // every write refuses it
  }
  return Fence{grant_->locks.front().name, token(), session_->options.domain};
}

bool LockGuard::lost() const {
  return session_ == nullptr || session_->is_lost() || session_->grants.is_lost(grant_);
}

void LockGuard::release() {
  if (session_ != nullptr) {
    session_->release(grant_);
  }
}

// ---- elections and barriers ---------------------------------------------------------------------

Result<uint64_t> Election::campaign(Duration wait) {
  Result<LockGuard> held = session_.acquire(name_, {false, wait});
  RETURN_IF_ERROR(held);
  held_ = std::move(*held);
  return held_.token();
}

Result<uint32_t> Barrier::wait(Duration timeout) {
  if (parties_ == 0) {
    return Status(Code::kInvalidArgument, "a barrier must have at least one party");
  }
  RETURN_IF_ERROR(wire::check_may_block());
  const Clock::time_point end = Clock::now() + nanos(timeout);
  if (arrival_ == 0) {
    const Result<int64_t> arrival_result = arrive_();
    RETURN_IF_ERROR(arrival_result);
    arrival_ = *arrival_result;
  }
  // A barrier can be reused, and its arrival counter is never reset. `target_arrivals` is the value
  // that the counter reaches once all parties of the current round have arrived.
  const int64_t number = (arrival_ - 1) % parties_;
  const int64_t target_arrivals = arrival_ - number - 1 + parties_;
  for (auto pause = std::chrono::milliseconds(1);; pause = std::min(pause * 2, kPollIntervalMax)) {
    const Result<int64_t> arrived = count_arrivals_();
    RETURN_IF_ERROR(arrived);
    if (*arrived >= target_arrivals) {
      arrival_ = 0;
      return static_cast<uint32_t>(number);
    }
    if (Clock::now() >= end) {
      return Status(Code::kTimeout, "the other parties did not arrive in time");
    }
    std::this_thread::sleep_for(pause);
  }
}

// ---- inspecting and breaking locks --------------------------------------------------------------

namespace {

constexpr std::chrono::nanoseconds kLockPollInterval = std::chrono::milliseconds(250);

using States = std::map<std::string, LockState>;

Result<States> list_all_locks(locks::LockBackend& backend, const std::string& prefix) {
  States states;
  for (bool more = true; more;) {
    Result<std::vector<LockState>> page =
        backend.list(prefix, states.empty() ? "" : states.rbegin()->first);
    RETURN_IF_ERROR(page);
    more = !page->empty();
    for (LockState& lock : *page) {
      states[lock.name] = std::move(lock);
    }
  }
  return states;
}

// Reports the locks that became free, then those that are new or changed. Returns false if
// `on_change` asks to stop.
bool report_changes(const States& before, const States& after,
                    const LockSession::OnChange& on_change) {
  const bool wants_more = std::ranges::all_of(before, [&](const auto& lock) {
    return after.contains(lock.first) || on_change({.name = lock.first});
  });
  return wants_more && std::ranges::all_of(after, [&](const auto& lock) {
           const auto previous = before.find(lock.first);
           return (previous != before.end() && previous->second == lock.second) ||
                  on_change(lock.second);
         });
}

}  // namespace

Result<LockHolder> LockSession::holder(const std::string& name) {
  const Result<LockInfo> found = info(name);
  RETURN_IF_ERROR(found);
  if (found->holders.empty()) {
    return Status(Code::kNotFound, "the lock has no holder");
  }
  return LockHolder{found->holders.front().owner, found->holders.front().token};
}

Result<LockInfo> LockSession::info(const std::string& name) {
  RETURN_IF_ERROR(wire::check_may_block());
  return state_->backend->info(name);
}

Result<std::vector<LockState>> LockSession::list(const std::optional<std::string>& prefix,
                                                 const std::optional<std::string>& after) {
  RETURN_IF_ERROR(wire::check_may_block());
  RETURN_IF_ERROR(wire::require_not_empty("prefix", prefix));
  return state_->backend->list(prefix.value_or(""), after.value_or(""));
}

Result<uint64_t> LockSession::break_lock(const std::string& name,
                                         const std::optional<std::string>& owner) {
  RETURN_IF_ERROR(wire::check_may_block());
  RETURN_IF_ERROR(wire::require_not_empty("owner", owner));
  return state_->backend->break_lock(name, owner.value_or(""));
}

Status LockSession::watch(const std::optional<std::string>& prefix, const OnChange& on_change,
                          Duration period) {
  RETURN_IF_ERROR(wire::check_may_block());
  RETURN_IF_ERROR(wire::require_not_empty("prefix", prefix));
  const Clock::time_point end = Clock::now() + nanos(period);
  for (States reported; Clock::now() < end;) {
    Result<States> states = list_all_locks(*state_->backend, prefix.value_or(""));
    RETURN_IF_ERROR(states);
    if (!report_changes(reported, *states, on_change)) {
      break;
    }
    reported = std::move(*states);
    std::this_thread::sleep_for(std::min(kLockPollInterval, end - Clock::now()));
  }
  return Status::success();
}

}  // namespace quorate
