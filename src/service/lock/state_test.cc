// SPDX-License-Identifier: Apache-2.0
// Runs the transcripts of the lock machine. Each verb is encoded and decoded, as on a real node.
#include "service/lock/state.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "service/lock/record.h"
#include "verb/machine_script_test.h"

namespace quorate::service::lock {
namespace {

using testing::Line;
using testing::TranscriptError;

std::string text(uint64_t number) { return std::to_string(number); }

std::string seconds(Duration duration) {
  const int64_t millis = duration.millis();
  return millis % 1'000 == 0 ? std::to_string(millis / 1'000) + "s" : std::to_string(millis) + "ms";
}

class LockScript final : public MachineScript<State> {
  std::string run_verb(const Line& line) override {
    if (line.verb == "due") {
      return run_due(line);
    }
    if (const std::optional<Query> query = make_query(line)) {
      return shown(line, ask(*query));
    }
    return shown(line, apply(make_command(line)));
  }

  // The heartbeats that the leader has received. `due a b:3s` means that a sent one just now, and b
  // three seconds ago.
  class Known final : public HeartbeatView {
   public:
    explicit Known(const Line& line) {
      for (const std::string& owner : line.args) {
        const size_t at = owner.find(':');
        silences_[heartbeat_key_of({DomainId(), owner.substr(0, at)})] =
            at == std::string::npos ? Duration()
                                    : Duration::micros(testing::parse_duration_micros(
                                          std::string_view(owner).substr(at + 1)));
      }
    }
    [[nodiscard]] Duration silence_of(ServiceId, std::string_view subject) const override {
      const auto found = silences_.find(std::string(subject));
      return found == silences_.end() ? Duration::seconds(1'000'000) : found->second;
    }

   private:
    std::map<std::string, Duration> silences_;
  };

  // Expires everything that is due, as the leader does, except owners with recent heartbeats.
  std::string run_due(const Line& line) {
    ExpireResult sum;
    while (machine().next_due() <= now()) {
      const ExpiryDecision step = machine().expiry_decision(now(), Known(line));
      if (step.command.empty()) {
        return "ended " + text(sum.owners) + " owners, " + text(sum.waits) +
               " waits; those that are due were heard, look again in " + seconds(step.retry_delay);
      }
      const ExpireResult expired =
          std::get<ExpireResult>(apply(*State::decode_command(step.command)));
      sum.owners += expired.owners;
      sum.waits += expired.waits;
    }
    return "ended " + text(sum.owners) + " owners, " + text(sum.waits) + " waits";
  }

  // --- From a line to a command --------------------------------------------------------------

  static OwnerRef owner_of(const Line& line) {
    return {DomainId(static_cast<uint32_t>(line.option_number("domain", 0))), line.arg(0)};
  }

  // "r:/a" is shared, "2/5:/a" two permits of five, "/a" exclusive.
  static Acquire::Item item_of(std::string_view word) {
    const size_t colon = word.find(':');
    if (colon == std::string_view::npos) {
      return {.name = word};
    }
    const std::string_view kind = word.substr(0, colon);
    const size_t slash = kind.find('/');
    if (slash == std::string_view::npos) {
      return {.name = word.substr(colon + 1), .mode = Mode::kShared};
    }
    return {.name = word.substr(colon + 1),
            .mode = Mode::kPermits,
            .permits = testing::parse_number(kind.substr(0, slash)),
            .limit = testing::parse_number(kind.substr(slash + 1))};
  }

  static Command make_command(const Line& line) {
    const DomainId domain(static_cast<uint32_t>(line.option_number("domain", 0)));
    if (line.verb == "break") {
      return Break{domain, line.arg(0), line.has_arg(1) ? line.arg(1) : std::string_view()};
    }
    const OwnerRef owner = owner_of(line);
    if (line.verb == "open") {
      return OpenOwner{owner, duration_of(line, "lease")};
    }
    if (line.verb == "renew") {
      return Renew{owner};
    }
    if (line.verb == "close") {
      return CloseOwner{owner};
    }
    if (line.verb == "acquire") {
      Acquire acquire{owner, {}, duration_of(line, "wait"), duration_of(line, "lease")};
      for (size_t at = 1; at < line.args.size(); ++at) {
        acquire.items.push_back(item_of(line.args[at]));
      }
      return acquire;
    }
    if (line.verb == "upgrade") {
      return Upgrade{owner, line.arg(1), duration_of(line, "wait")};
    }
    if (line.verb == "downgrade") {
      return Downgrade{owner, line.arg(1)};
    }
    if (line.verb == "release") {
      return Release{owner, line.arg(1), line.option_number("count", 1),
                     Token(line.option_number("token", 0))};
    }
    if (line.verb == "cancel") {
      return Cancel{owner, Ticket(line.option_number("ticket", 0))};
    }
    if (line.verb == "resolve") {
      return ResolveDeadlock{owner, Ticket(line.option_number("ticket", 0)), "a cycle"};
    }
    throw TranscriptError("unknown verb " + line.verb);
  }

  static std::optional<Query> make_query(const Line& line) {
    const DomainId domain(static_cast<uint32_t>(line.option_number("domain", 0)));
    if (line.verb == "wait") {
      return GetWait{owner_of(line)};
    }
    if (line.verb == "info") {
      return Info{domain, line.arg(0)};
    }
    if (line.verb == "list") {
      return List{domain, line.has_arg(0) ? line.arg(0) : std::string_view(),
                  line.has_option("after") ? line.option("after") : std::string_view(),
                  line.option_number("limit", 0)};
    }
    if (line.verb == "owner") {
      return GetOwner{owner_of(line), {}};
    }
    if (line.verb == "stats") {
      return Stats{};
    }
    if (line.verb == "alive") {
      Heartbeat heartbeat;
      for (const std::string& owner : line.args) {
        heartbeat.owners.push_back({domain, owner});
      }
      return heartbeat;
    }
    if (line.verb == "edges") {
      return GetWaitEdges{{line.args.begin(), line.args.end()}};
    }
    return std::nullopt;
  }

  // --- From an answer to lines ---------------------------------------------------------------

  [[nodiscard]] std::string in(Stamp stamp) const { return seconds(stamp - now()); }

  std::string shown(const Line& line, const Answer& answer) {
    return std::visit([&](const auto& fields) { return show(line, fields); }, answer);
  }

  std::string show(const Line&, const Status& status) { return status.to_string(); }
  std::string show(const Line& line, const OwnerLease& owned) {
    return line.arg(0) + (owned.created ? " is there until " : " lives on until ") +
           in(owned.lease_end);
  }
  std::string show(const Line& line, const CloseResult& closed) {
    return line.arg(0) + " gave back " + text(closed.released);
  }
  std::string show(const Line& line, const AcquireResult& acquired) {
    if (acquired.granted) {
      return line.arg(0) + " holds it, token " + text(acquired.token.value());
    }
    return line.arg(0) + " waits, " + text(acquired.waiters_ahead) + " before it, for " +
           in(acquired.deadline);
  }
  std::string show(const Line& line, const ReleaseResult& released) {
    return released.remaining_count == 0
               ? line.arg(0) + " released it"
               : line.arg(0) + " still holds " + text(released.remaining_count);
  }
  std::string show(const Line& line, const CancelResult& cancelled) {
    return line.arg(0) + (cancelled.cancelled ? " waits no more" : " was not waiting");
  }
  std::string show(const Line&, const BreakResult& broken) { return "broke " + text(broken.count); }
  std::string show(const Line&, const ExpireResult&) { return ""; }
  std::string show(const Line& line, const WaitStatus& wait) {
    std::string printed = line.arg(0) + " " + std::string(name_of(wait.state));
    if (wait.state == WaitState::kGranted) {
      printed += ", token " + text(wait.token.value());
    } else if (wait.state == WaitState::kWaiting) {
      printed += ", " + text(wait.waiters_ahead) + " before it, for " + in(wait.deadline);
    }
    return printed + ", lease " + in(wait.lease_end) +
           (wait.cycle.empty() ? "" : ", " + std::string(wait.cycle));
  }
  std::string show(const Line& line, const HeartbeatResult& alive) {
    std::string printed;
    for (size_t at = 0; at < alive.leases.size(); ++at) {
      const HeartbeatResult::LeaseStatus& life = alive.leases[at];
      printed += line.arg(at) + " ";
      printed += life.incarnation.none() ? "is lost" : "for " + in(life.lease_end);
      printed +=
          (life.force_released_count == 0 ? "" : ", broken " + text(life.force_released_count)) +
          "\n";
    }
    return printed;
  }
  std::string show(const Line&, const WaitGraphPage& graph) {
    std::string printed;
    for (const WaitEdges& wait : graph.waits) {
      printed +=
          std::string(wait.owner.owner) + " of domain " + text(wait.owner.domain.value()) + ":";
      for (const WaitEdges::Item& item : wait.items) {
        printed += " " + std::string(item.name);
        printed += item.limit == 0 ? "" : " " + text(item.permits) + "/" + text(item.limit);
        for (const Blocker& blocker : item.blockers) {
          printed += " <" + std::string(blocker.owner) +
                     (blocker.permits == 0 ? "" : " x" + text(blocker.permits)) + ">";
        }
      }
      printed += "\n";
    }
    return printed.empty() ? "nobody waits" : printed;
  }
  std::string show(const Line&, const LockDetails& details) {
    std::string printed;
    if (details.limit != 0) {
      printed += text(details.used_permits) + " of " + text(details.limit) + " permits\n";
    }
    for (const Holder& holder : details.holders) {
      printed += "held " + std::string(name_of(holder.mode)) + " by " + std::string(holder.owner) +
                 " x" + text(holder.count) + ", token " + text(holder.token.value()) + "\n";
    }
    for (const Waiter& waiter : details.waiters) {
      printed += std::string(waiter.owner) + (waiter.is_upgrade ? " upgrades" : " waits ") +
                 (waiter.is_upgrade ? "" : std::string(name_of(waiter.mode))) +
                 (waiter.permits == 0 ? "" : " " + text(waiter.permits)) + "\n";
    }
    return printed;
  }
  std::string show(const Line&, const LockPage& page) {
    std::string printed;
    for (const LockSummary& lock : page.locks) {
      printed += std::string(lock.name) + " " + std::string(name_of(lock.mode)) + " held by " +
                 text(lock.holders) +
                 (lock.holders == 0 ? ""
                                    : " (" + std::string(lock.owner) + ", token " +
                                          text(lock.token.value()) + ")") +
                 ", waited for by " + text(lock.waiters) + "\n";
    }
    return printed + (page.more ? "more" : "end");
  }
  std::string show(const Line& line, const OwnerDetails& details) {
    std::string printed =
        line.arg(0) + (details.is_transient ? " (transient)" : "") + " lease " +
        seconds(details.lease) + ", ends in " + in(details.wait.lease_end) +
        (details.force_released_count == 0 ? ""
                                           : ", broken " + text(details.force_released_count)) +
        "\n";
    for (const HeldLock& held : details.held_locks) {
      printed += "holds " + std::string(held.name) + " " + std::string(name_of(held.mode)) + " x" +
                 text(held.count) + "\n";
    }
    for (const std::string_view name : details.waits_for) {
      printed += "waits for " + std::string(name) + "\n";
    }
    return printed;
  }
  std::string show(const Line&, const LockStats& usage) {
    return text(usage.locks) + " locks, " + text(usage.holds) + " holds, " + text(usage.waits) +
           " waits, " + text(usage.owners) + " owners\n" + text(usage.grants) + " grants, " +
           text(usage.queued) + " queued, " + text(usage.timed_out) + " timed out, " +
           text(usage.leases_lost) + " leases lost, " + text(usage.force_released) + " broken, " +
           text(usage.deadlocks_detected) + " deadlocks, " + text(usage.deadlocks_resolved) +
           " resolved";
  }
};

TEST(lock_state, behaviour_matches_the_transcripts) {
  state::expect_steps(26'716, [] {
    testing::check_transcripts(QUORATE_TESTDATA, [] { return std::make_unique<LockScript>(); });
  });
}

TEST(lock_state, an_empty_state_machine_has_a_zero_digest) { EXPECT_EQ(State().digest(), 0u); }

TEST(lock_state, a_damaged_snapshot_leaves_an_empty_state_machine) {
  State state;
  const OwnerRef owner{DomainId(), "a"};
  (void)state.apply(Acquire{owner, {{.name = "x"}}, {}, Duration::seconds(5)},
                    {Stamp::from_millis(1), Index(1)});
  expect_cut_images_to_be_refused(state);
}

// All leases have expired by the clock, but the owners have sent heartbeats. Many leases expire at
// different times, and many at the same time.
TEST(lock_leases, none_of_many_owners_expires_while_they_send_heartbeats) {
  class HeardNow final : public HeartbeatView {
    [[nodiscard]] Duration silence_of(ServiceId, std::string_view) const override { return {}; }
  };
  for (const Duration apart : {Duration::millis(3), Duration()}) {
    State state;
    uint64_t index = 0;
    Stamp now = Stamp::from_millis(1'000);
    constexpr size_t kOwners = 2'500;
    for (size_t n = 0; n < kOwners; ++n) {
      const std::string name = "o" + std::to_string(n);
      (void)state.apply(OpenOwner{{DomainId(), name}, Duration::seconds(10)},
                        {now, Index(++index)});
      now = now + apart;
    }
    now = now + Duration::seconds(3'600);
    size_t steps = 0;
    for (; state.next_due() <= now; ++steps) {
      const ExpiryDecision step = state.expiry_decision(now, HeardNow());
      if (step.command.empty()) {
        break;  // the few remaining owners have sent heartbeats too, and need no command
      }
      const Answer answer =
          state.apply(*State::decode_command(step.command), {now, Index(++index)});
      ASSERT_EQ(std::get<ExpireResult>(answer).owners, 0u);
      ASSERT_LT(steps, kOwners);
    }
    EXPECT_GT(steps, 1u);
    EXPECT_EQ(std::get<ExpireResult>(state.apply(ExpireDue{.through = now}, {now, Index(++index)}))
                  .owners,
              apart == Duration() ? 0u : kOwners % 64);
  }
}

// Each grant unblocks the next owner of a chain. Every second one also leaves the queue of the lock
// "crowded", behind owners who remain blocked.
TEST(lock_state, a_chain_of_grants_scans_a_blocked_waiter_only_once) {
  constexpr size_t kOwners = 400;
  constexpr Duration kLong = Duration::seconds(60);
  State state;
  const ApplyContext context = {.at = Stamp::from_millis(1'000), .index = Index(1)};
  const auto acquire = [&](const std::string& owner, std::vector<Acquire::Item> items) {
    (void)state.apply(Acquire{{DomainId(), owner}, std::move(items), kLong, kLong}, context);
  };
  const Acquire::Item crowded = {"crowded", Mode::kShared, 0, 0};
  acquire("holder", {{.name = "taken"}, {"0", Mode::kPermits, 2, 2}});
  for (size_t n = 0; n < kOwners; ++n) {
    acquire("blocked" + std::to_string(n), {crowded, {.name = "taken"}});
  }
  for (size_t n = 0; n < kOwners; ++n) {
    const std::string own = std::to_string(n);
    const std::string next = std::to_string(n + 1);
    std::vector<Acquire::Item> items = {{own, Mode::kPermits, 1, 2}, {next, Mode::kPermits, 1, 2}};
    items.resize(2 + n % 2, crowded);
    acquire(own, items);
  }
  const uint64_t before = state.steps();
  (void)state.apply(Release{.owner = {DomainId(), "holder"}, .name = "0"}, context);
  EXPECT_LT(state.steps() - before, 200 * kOwners);
  EXPECT_EQ(std::get<LockStats>(state.query(Stats{}, context.at)).waits, kOwners);
  state.check_invariants();
}

TEST(lock_leases, owners_with_many_locks_expire_incrementally) {
  State state;
  uint64_t index = 0;
  const Stamp now = Stamp::from_millis(1'000);
  constexpr size_t kOwners = 20;
  for (size_t n = 0; n < kOwners; ++n) {
    const std::string owner = "o" + std::to_string(n);
    (void)state.apply(OpenOwner{{DomainId(), owner}, Duration::seconds(10)}, {now, Index(++index)});
    for (size_t lock = 0; lock < 400; ++lock) {
      const std::string name = owner + "/" + std::to_string(lock);
      (void)state.apply(Acquire{.owner = {DomainId(), owner}, .items = {{.name = name}}},
                        {now, Index(++index)});
    }
  }
  const Stamp later = now + Duration::seconds(3'600);
  uint64_t ended = 0;
  for (int steps = 1; ended < kOwners; ++steps) {
    const Answer answer = state.apply(ExpireDue{.through = later}, {later, Index(++index)});
    EXPECT_LE(std::get<ExpireResult>(answer).owners, 3u) << "a thousand locks are enough";
    ended += std::get<ExpireResult>(answer).owners;
    ASSERT_LE(steps, 10);
  }
}

}  // namespace
}  // namespace quorate::service::lock
