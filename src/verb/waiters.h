// SPDX-License-Identifier: Apache-2.0
// Waiters: clients that wait until their verb has something to give, such as consumers of an empty
// queue. One mechanism for all services.
//
// A client waits for a subject of a group: a queue, say. After the replica of this node has applied
// entries, Waiters asks the machine how many waiters of the subject may go on (Hosted::ready()) and
// lets that many repeat their verb, the oldest first. What those under way may take is reserved, so
// that no two repeat it for the same message. Where this node has no replica of the group, the
// leader is asked instead (registry.h), and again after its notice of an entry.
//
//   add() --> attempt --> settle(kEmpty) --> idle --> attempt --> settle(kServed)
//                                              \--> its time is over: expire()
//
// One timer per node is enough: its owner calls poll() at next_poll(), and whenever on_wait()
// calls. All of it runs on the loop of the Proposer, which outlives it.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/time.h"
#include "state/proposer.h"
#include "verb/polled.h"

namespace quorate::verb {

class Waiters final : public Polled, private AppliedListener {
 public:
  struct Wait {
    GroupId group = {};
    std::string subject = {};
    uint64_t demand = 1;  // how much of what is ready it may take
    Instant until = {};   // zero: it does not wait, and only attempts once
    // Sends the verb; end_attempt() must follow, now or later, but not after `alive` is false.
    UniqueFunction<void(uint64_t id)> attempt = {};
    // The time is over: the client will not be served any more.
    UniqueFunction<void()> expire = {};
  };
  enum class Outcome : uint8_t {
    kServed,  // or refused: the wait is over
    kEmpty,   // there was nothing
    kFailed,  // no leader, say: to be attempted again after a while
  };
  enum class Next : uint8_t {
    kAnswer,  // the client gets this response
    kWait,    // the client goes on waiting
    kUndo,    // the client has gone: what it was given goes back
  };

  Waiters(Proposer& proposer, ServiceId service, size_t max);
  ~Waiters() override;
  Waiters(const Waiters&) = delete;
  Waiters& operator=(const Waiters&) = delete;

  [[nodiscard]] bool is_full() const { return waits_.size() >= size_max_; }
  // Makes the first attempt at once. REQUIRES: !is_full().
  uint64_t add(Wait wait);
  // One client waits for whatever comes first of these, which end at the same time and are in
  // different groups. One attempt at a time is under way; if they do not wait, each is attempted
  // until one has something. REQUIRES: !is_full(), and there is one.
  uint64_t add_any(std::vector<Wait> waits);
  // The alternative to end_attempt(): the client continues with these waits. Its id for give_up()
  // stays the same.
  void change(uint64_t id, std::vector<Wait> waits);
  // Ends an attempt; `index` is that of its response.
  [[nodiscard]] Next end_attempt(uint64_t id, Outcome outcome, Index index);
  // The client has gone: neither attempt() nor expire() will be called.
  void give_up(uint64_t id);
  void poll(Instant now) override;
  // The time at which poll() has something to do; never while no client waits for a time or for a
  // leader.
  [[nodiscard]] Instant next_poll() const override;
  void on_wait(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  // Clients that wait, those whose first attempt is under way among them.
  [[nodiscard]] size_t waiting() const { return ends_.size() - more_ends_; }
  // False once this object has ended; responses may come later than that.
  [[nodiscard]] std::shared_ptr<const bool> alive() const { return alive_; }

 private:
  // The waits of one client, in the order in which they are attempted.
  struct Choice {
    uint64_t client = 0;  // the wait whose id the client knows
    std::vector<uint64_t> waits = {};
    bool is_asked = false;  // an attempt of one of them is under way
    // If they do not wait:
    size_t attempted = 0;
    bool has_failed = false;  // one attempt, which is repeated as the last one
  };
  struct Waiting {
    Wait wait;
    std::shared_ptr<Choice> choice = {};  // null: it is alone
    Index index = {};        // of the last response: a replica that is behind knows nothing new
    bool is_second = false;  // the last attempt followed another one that saw the same state
    bool is_asked = false;   // an attempt is under way
    bool has_left = false;
    bool has_failed = false;  // the last attempt; the next poll says when to try again
    Instant again = {};       // not to be attempted before
  };
  struct Line {
    std::set<uint64_t> idle = {};  // no attempt is under way; the oldest first
    uint64_t reserved = 0;         // what the attempts under way may take
  };
  struct Group {
    std::map<std::string, Line, std::less<>> lines = {};
    bool is_remote = false;  // there is no replica here
    bool is_asked = false;   // its leader
    Instant asked_at = {};
    // Thousands of clients may wait for different subjects, so each look is only at some of them.
    std::string next_subject = {};  // where the next look begins
    size_t unseen = 0;              // subjects that no look was at since the last entry
    // Clients may have a choice of groups. While the last attempt is a failed one, this many of
    // them prefer other groups, and one at a time tries this one.
    uint32_t passes = 0;
    size_t attempts = 0;  // under way
  };

  void on_applied(GroupId group) override;
  void begin(uint64_t client, std::vector<Wait> waits);
  void attempt(uint64_t id);
  [[nodiscard]] bool may_attempt(const Waiting& waiting) const;
  [[nodiscard]] bool passes_over(GroupId group);
  [[nodiscard]] static bool goes_on(const Waiting& waiting, Outcome outcome);
  void release(Waiting& waiting);
  void end(uint64_t id);
  void forget_end(uint64_t id, const Waiting& waiting);
  void poll_choice(const Choice& choice);
  void poll_subject(GroupId group, const std::string& subject);
  void poll_group(GroupId group);
  [[nodiscard]] static std::vector<std::string> next_subjects(Group& group, size_t max);
  // Null if this node has no replica of the group.
  [[nodiscard]] LocalRead replica_of(GroupId group);
  void serve(GroupId group, const std::string& subject, uint64_t ready, Index index);
  void ask_soon(Group& group);
  [[nodiscard]] static Instant next_question(const Group& group);
  void ask_leader(GroupId group);
  [[nodiscard]] uint64_t next_id();
  void forget_if_unused(GroupId group, const std::string& subject);
  void wake();

  Proposer& proposer_;
  const ServiceId service_;
  const size_t size_max_;
  UniqueFunction<void()> wake_;
  std::map<uint64_t, std::shared_ptr<Waiting>> waits_;
  std::set<std::pair<Instant, uint64_t>> ends_;  // of those that wait
  std::map<GroupId, Group> groups_;
  size_t failed_ = 0;     // waits whose last attempt failed
  size_t more_ends_ = 0;  // those of ends_ whose ids no client knows
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
  uint64_t last_id_ = 0;  // zero until the first wait; only then does this object listen
  Instant now_ = {};      // of the last poll
};

}  // namespace quorate::verb
