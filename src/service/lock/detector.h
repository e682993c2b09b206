// SPDX-License-Identifier: Apache-2.0
// Detector: finds deadlocks that go through several domains, in whichever groups they live, and
// ends each by refusing one wait of it.
//
// One per node. It looks after the waits of the groups that its node leads. Within a domain no wait
// begins that would close a cycle (wait_graph.h); between domains that cannot be known when it
// begins, so a wait that has lasted for a while starts a probe, which follows the edges from group
// to group (Chandy, Misra and Haas: edge chasing), all waits of one moment in one search:
//
//   ask      whom the waits at hand stand behind; ask all groups what those wait for; again, until
//            nobody new turns up                                                    (first Knot)
//   decide   who of them can never go on; nobody: done
//   confirm  ask all groups once more for those who are stuck; only waits that are exactly as they
//            were count                                                             (second Knot)
//   resolve  of each cycle the youngest wait ends, if it is still the one that was seen
//
// No false alarm: a wait that was read twice with one ticket lasted from the first reading to the
// second. Between the two passes there is one moment at which all waits that count were there,
// each behind the same owners, and these, who were waiting themselves, could not go on: a deadlock.
// It stays one until somebody from outside ends a wait of it (a time-out, a cancel, an end of a
// lease, a break), and then the victim's refusal is late by as much as one round trip.
// No deadlock is missed: a cycle is closed by the last of its waits to begin, and that wait starts
// a probe which finds all others there. If the probe is lost, another follows. While a wait that
// stands between two others is read, it may end: the probe has not seen then that the cycle goes on
// without it. So when waits have ended, those of the same group are looked at anew.
//
// A search decides with what it has seen when a group does not answer, when there are more owners
// or edges than it may look at, or when it takes long: whoever was not read counts as free
// (knot.h), so what is found is true, and one lock that thousands wait for hides no cycle of
// others. A group that keeps a question for longer than is usual for it, because it has no leader
// say, is passed over by all searches until that question comes back; then they look anew.
//
// It reads and proposes through the Proposer and owns no clock. It asks for a poll when a wait has
// begun or ended, when a wait is due for a search, and while a search is under way. All of it runs
// on one loop; the Proposer outlives it.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/time.h"
#include "service/lock/answers.h"
#include "service/lock/state.h"
#include "state/proposer.h"
#include "verb/form.h"
#include "verb/polled.h"

namespace quorate::service::lock {

// Knot: the waits of several domains and groups, as they were read, and the owners among them that
// can never continue.
//
// This answers the same question as wait_graph.h does for one domain, with copies: owners with the
// same name are one client, wherever they hold and wait. An owner that does not wait is free. A
// waiting owner is free if all its waits can be served after the free owners have released their
// locks. All others are stuck. An owner without data counts as free, so a knot that was only partly
// read never reports an owner that is not stuck.
//
// Pure: it reads nothing by itself (detector.h does).

// WaitEdges that own their bytes, and the group that they were read from.
struct KnotWait {
  struct Blocker {
    std::string owner;
    uint64_t count = 0;
    bool operator==(const Blocker&) const = default;
  };
  struct Item {
    std::string name;
    uint64_t permits = 0;
    uint64_t limit = 0;
    std::vector<Blocker> blockers;
    bool operator==(const Item&) const = default;
  };
  GroupId group = {};
  DomainId domain = {};
  std::string owner;
  Ticket ticket = {};
  Stamp since = {};
  std::vector<Item> items;
  bool operator==(const KnotWait&) const = default;
};

[[nodiscard]] KnotWait knot_wait(GroupId group, const WaitEdges& edges);

class Knot {
 public:
  // The one waits in `wait` for `item`, which the next one has, or is to have before.
  struct Link {
    const KnotWait* wait = nullptr;
    std::string_view item = {};
  };

  // In place of what was read before of this owner in this domain.
  void add(KnotWait wait);
  void remove(const KnotWait& wait);
  // The owners that block others.
  [[nodiscard]] std::set<std::string> blockers() const;
  // Chooses so many of these names: first those that block an owner together with the fewest
  // others. So a lock that thousands share leaves room for all others.
  [[nodiscard]] std::set<std::string> nearest(const std::set<std::string>& names, size_t max) const;
  [[nodiscard]] size_t edges() const { return edges_; }

  // The owners that can never continue.
  [[nodiscard]] std::set<std::string> stuck() const;
  // The shortest cycle of those through the owner, each waiting for the next; empty if he is stuck,
  // but not in a cycle himself.
  [[nodiscard]] std::vector<Link> cycle_through(std::string_view owner,
                                                const std::set<std::string>& stuck) const;
  // The waits that are the same in both, item by item.
  [[nodiscard]] Knot both(const Knot& other) const;

 private:
  using Key = std::pair<std::string, DomainId>;
  // The stuck owners that block this owner, and the locks by which they do.
  [[nodiscard]] std::vector<std::pair<std::string_view, Link>> links_of(
      std::string_view owner, const std::set<std::string>& stuck) const;
  [[nodiscard]] static bool is_served(const KnotWait& wait, const std::set<std::string>& stuck);

  std::map<Key, KnotWait> waits_;
  size_t edges_ = 0;
};

// The wait that is refused: the youngest of the cycle, by the stamps of its groups.
[[nodiscard]] const KnotWait& victim_of(const std::vector<Knot::Link>& cycle);
// "a waits for x of b, b waits for y of a", with the domains if there are several.
[[nodiscard]] std::string text_of(const std::vector<Knot::Link>& cycle);

class Detector final : public Companion, private AppliedListener {
 public:
  struct Options {
    Duration first_check = Duration::millis(20);     // after a wait began
    Duration recheck = Duration::millis(500);        // after a search, while it goes on
    Duration quick_recheck = Duration::millis(40);   // ... but when waits of its group have ended
    Duration answer = Duration::millis(250);         // a question to a group lives for so long
    Duration prompt = Duration::millis(25);          // ... and is waited for so long, and twice as
                                                     // long besides as its last answer took
    Duration asking = Duration::millis(400);         // then it decides with what it knows
    Duration search_timeout = Duration::seconds(1);  // with one search
  };
  struct Counts {
    static constexpr Rule kSearches = {.text = "Searches for deadlocks through several domains.",
                                       .metric = "probes",
                                       .counter = true};
    static constexpr Rule kGivenUp = {
        .text = "Searches that did not see all: a group did not respond, or there was too much.",
        .metric = "probes_given_up",
        .counter = true};

    uint64_t searches = 0;
    uint64_t found = 0;        // cycles, confirmed
    uint64_t resolved = 0;     // of these, ended by this detector; the others by another
    uint64_t unconfirmed = 0;  // searches whose waits had moved on when they were read again
    uint64_t given_up = 0;     // searches that did not see all: a silent group, or too much of it
    static void fields(auto& self, auto& io) {
      io("searches", self.searches, kSearches);
      io("given_up", self.given_up, kGivenUp);
    }
  };

  Detector(Proposer& proposer, const Options& options);
  explicit Detector(Proposer& proposer) : Detector(proposer, Options{}) {}
  ~Detector() override;
  Detector(const Detector&) = delete;
  Detector& operator=(const Detector&) = delete;

  void poll(Instant now) override;
  [[nodiscard]] Instant next_poll() const override;
  void on_wait(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  void report(FieldSink& sink) const override { Printable(counts_).print(sink); }
  [[nodiscard]] const Counts& counts() const { return counts_; }

 private:
  // The waits of a group that is led here, in the order in which they are looked at.
  struct Watched {
    Ticket seen = {};
    uint64_t wake_count = 0;  // State::wake_count(), as of the last poll
    std::deque<std::pair<Instant, Ticket>> young;
    std::deque<std::pair<Instant, Ticket>> old;  // they were in a search already
    std::vector<Ticket> again;                   // ... which came to nothing certain
  };
  struct Begun {
    GroupId group = {};
    Ticket ticket = {};
    std::string owner;
  };
  // How a group answers.
  struct Pace {
    Instant asked = {};
    Duration took = {};           // for its last answer
    bool is_passed_over = false;  // until what it was asked comes back
  };
  enum class Pass : uint8_t { kAsk, kConfirm };
  struct Search {
    uint64_t number = 0;
    Instant enough = {};
    Instant give_up = {};
    Pass pass = Pass::kAsk;
    std::vector<Begun> origins;  // the waits that it began with
    std::set<std::string> asked;
    Knot first;
    Knot second;
    std::set<GroupId> silent;   // they are not asked again
    std::set<GroupId> awaited;  // in the round at hand
    size_t edges = 0;           // that were answered in this pass
    size_t rounds = 0;          // since the last poll
    bool is_late = false;       // it is time to decide
    bool is_cut = false;        // something was not seen
  };

  // Distance delays a question by the way to the leader, its round, and some jitter.
  [[nodiscard]] Duration question_time() const { return proposer_.round_trip() * 3; }
  void on_applied(GroupId group) override;
  void note_change();
  void watch(GroupId group, const State& state, Instant now);
  void pick(GroupId group, const State& state, Instant now, Search& search);
  void begin(std::unique_ptr<Search> search);
  void follow();
  void ask(const std::set<std::string>& names);
  void note_cut();
  // A group has answered; true if the current search waits for it.
  [[nodiscard]] bool hear(uint64_t search, GroupId group, bool is_answered);
  void pass_over_the_slow();
  void on_answer(uint64_t search, GroupId group, const Status& status, std::string_view bytes);
  void add_graph(GroupId group, const Graph& graph);
  void end_round();
  void confirm(const std::set<std::string>& stuck);
  void resolve();
  void refuse(const std::vector<Knot::Link>& cycle, const Begun& origin);
  // The next poll starts again with this wait, if it still exists.
  void search_again(const Begun& origin);

  Proposer& proposer_;
  const Options options_;
  UniqueFunction<void()> wake_;
  Instant now_ = {};  // of the last poll
  std::map<GroupId, Watched> watched_;
  std::map<GroupId, Pace> paces_;
  std::unique_ptr<Search> search_;
  uint64_t last_search_ = 0;
  size_t questions_ = 0;      // that are under way
  bool has_changes_ = false;  // a wait has begun or ended since the last poll
  Counts counts_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::service::lock
