// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/feed.h"

#include <algorithm>
#include <deque>
#include <string>

#include "base/assert.h"

namespace quorate::resp {

namespace {

// The size limits of one page of changes. A single change may be larger.
constexpr uint64_t kPageChanges = 4'096;
constexpr uint64_t kPageBytes = 1024 * 1024;
// After delivering changes for this long, the ChangeFeed yields to the event loop.
constexpr Duration kDeliveryTimeSlice = Duration::millis(5);
constexpr uint64_t kChangesPerClockCheck = 16;

bool is_message(kv::Change::Kind kind) {
  return kind == kv::Change::Kind::kMessage || kind == kv::Change::Kind::kShardMessage;
}

}  // namespace

ChangeFeed::~ChangeFeed() {
  if (is_listening_) {
    kv_.proposer().remove_listener(*this);
  }
}

void ChangeFeed::follow(GroupId group, Revision after, Listener& listener) {
  if (!std::exchange(is_listening_, true)) {
    kv_.proposer().add_listener(*this);
  }
  FeedCursor* const cursor = find(group, listener);
  if (cursor == nullptr) {
    feeds_[group].cursors.push_back(std::make_unique<FeedCursor>(&listener, after));
  } else if (cursor->after <= after) {
    return;
  } else if (cursor->after.value() - after.value() <= kPageChanges) {
    cursor->after = after;
  } else {
    cursor->has_gap = true;
  }
  feeds_[group].is_stale = true;
  read_soon(group);
}

void ChangeFeed::unfollow(GroupId group, Listener& listener) {
  if (FeedCursor* const cursor = find(group, listener)) {
    cursor->listener = nullptr;
  }
}

void ChangeFeed::wait_for_revision(GroupId group, Revision revision, Listener& listener,
                                   UniqueFunction<void()> done) {
  if (find(group, listener) == nullptr) {
    follow(group, revision, listener);
  }
  find(group, listener)->revision_waiters.emplace(revision, std::move(done));
  read_soon(group);
}

void ChangeFeed::expedite(GroupId group, Revision revision) {
  feeds_[group].expedited_revision = std::max(feeds_[group].expedited_revision, revision);
  read_soon(group);
}

ChangeFeed::FeedCursor* ChangeFeed::find(GroupId group, const Listener& listener) {
  for (const std::unique_ptr<FeedCursor>& cursor : feeds_[group].cursors) {
    if (cursor->listener == &listener) {
      return cursor.get();
    }
  }
  return nullptr;
}

void ChangeFeed::on_applied(GroupId group, const state::GroupChanges& changes) {
  const auto found = feeds_.find(group);
  if (found == feeds_.end() || found->second.cursors.empty()) {
    return;
  }
  GroupFeed& feed = found->second;
  if (changes.affects(state::ServiceId::kKv)) {
    feed.is_stale = true;
  } else if (!changes.empty()) {
    return;
  } else if (kv_.proposer().observe(group, state::ServiceId::kKv).is_lost()) {
    for (size_t at = 0; at < feed.cursors.size(); ++at) {
      if (Listener* const listener = feed.cursors[at]->listener) {
        listener->on_lost(group);
      }
    }
  }
  read(group);
}

void ChangeFeed::read_soon(GroupId group) {
  if (!std::exchange(feeds_[group].is_read_scheduled, true)) {
    timer_.defer(lifetime_.guard([this, group] {
      feeds_[group].is_read_scheduled = false;
      read(group);
    }));
  }
}

void ChangeFeed::read(GroupId group) {
  notify_gaps_and_waiters(group);
  auto& cursors = feeds_[group].cursors;
  std::erase_if(cursors, [](const auto& cursor) { return cursor->listener == nullptr; });
  if (cursors.empty()) {
    return;
  }
  Revision after = cursors.front()->after;
  for (const std::unique_ptr<FeedCursor>& cursor : cursors) {
    after = std::min(after, cursor->after);
  }
  const kv::State* const state =
      state::machine_cast<kv::State>(kv_.proposer().observe(group, state::ServiceId::kKv).machine);
  const bool is_local = state != nullptr && history_of(*state).begin() <= after;
  if (is_local && state->history().end() > after) {
    read_replica(group, *state, after);
  } else if ((!is_local && feeds_[group].is_stale) || after < feeds_[group].expedited_revision) {
    query_leader(group, after);
  }
}

// Reads the next page of changes from the local replica, and delivers it. The page is copied first,
// because a listener may run a command that changes the history.
void ChangeFeed::read_replica(GroupId group, const kv::State& state, Revision after) {
  const kv::ChangeHistory& history = history_of(state);
  const Revision end = state.history().end();
  ASSERT(history.begin() <= after, "invariant 2: lost changes must be reported as a gap");
  if (history.end() <= after) {
    return deliver(group, after, {.resume_after = end, .revision = end});
  }
  kv::ChangeFeedPage page{.resume_after = after, .revision = end};
  std::deque<std::string> texts;
  kv::PageBudget budget(kPageBytes);
  const bool is_complete = history.visit(after, [&](const kv::ChangeHistory::Entry& entry) {
    kv::Change change = entry.change;
    const std::string_view value = is_message(change.kind) ? change.value : "";
    if (!budget.try_reserve(kPageBytes / kPageChanges + change.key.size() + value.size())) {
      return false;
    }
    page.resume_after = change.revision;
    const std::string_view text = texts.emplace_back(change.key).append(value);
    change.value = text.substr(change.key.size());
    change.key = text.substr(0, change.key.size());
    change.previous = {};
    change.had_previous = false;
    page.entries.push_back({entry.keyspace, change});
    return true;
  });
  if (is_complete) {
    page.resume_after = end;
  }
  deliver(group, after, page);
}

void ChangeFeed::query_leader(GroupId group, Revision after) {
  GroupFeed& feed = feeds_[group];
  if (std::exchange(feed.is_query_in_flight, true)) {
    return;
  }
  feed.is_stale = false;
  feed.expedited_revision = {};
  const auto on_answer = [this, group, after](const Result<kv::ChangeFeedPage>& page,
                                              const state::AnswerOrigin&) {
    if (page.status().code() == Code::kPreconditionFailed) {
      return skip_lost_changes(group, after);
    }
    if (page.ok()) {
      deliver(group, after, *page);
    }
    end_query(group, page.ok());
  };
  kv_.read_change_feed(group, {after, kPageChanges, kPageBytes, only_messages_}, {},
                       lifetime_.guard(on_answer));
}

// Handles the case that the leader no longer has the changes after the revision `after`. Listeners
// that still need those changes skip ahead to the group's current revision, and will get on_gap().
void ChangeFeed::skip_lost_changes(GroupId group, Revision after) {
  const auto on_answer = [this, group, after](const Result<kv::KeyspaceUsage>& usage,
                                              const state::AnswerOrigin&) {
    for (const std::unique_ptr<FeedCursor>& cursor : feeds_[group].cursors) {
      if (usage.ok() && cursor->after <= after) {
        cursor->after = usage->revision;
        cursor->has_gap = true;
      }
    }
    feeds_[group].is_stale = true;
    end_query(group, usage.ok());
  };
  kv_.stats_of(group, {}, {}, lifetime_.guard(on_answer));
}

// A query that has failed is repeated when the node next reports on the group.
void ChangeFeed::end_query(GroupId group, bool is_answered) {
  GroupFeed& feed = feeds_[group];
  ASSERT(feed.is_query_in_flight);
  feed.is_query_in_flight = false;
  if (is_answered) {
    read_soon(group);
  } else {
    feed.is_stale = true;
  }
}

void ChangeFeed::deliver(GroupId group, Revision after, const kv::ChangeFeedPage& page) {
  const auto& cursors = feeds_[group].cursors;
  // A callback may rewind a listener, by calling follow() with a revision older than this page.
  // That listener must get the older changes first, so it gets nothing more from this page.
  const auto advance = [&](Revision to, const kv::ChangeFeedPage::Entry* entry) {
    for (size_t at = 0; at < cursors.size(); ++at) {
      FeedCursor& cursor = *cursors[at];
      if (cursor.listener != nullptr && after <= cursor.after && cursor.after < to) {
        cursor.after = to;
        if (entry != nullptr) {
          cursor.listener->on_change(group, entry->keyspace, entry->change);
        }
      }
    }
    after = to;
  };
  const Instant end = clock_.now() + kDeliveryTimeSlice;
  // Check the clock after every Pub/Sub message, since each is matched against all patterns and may
  // take long. Key changes are cheap, so the clock is read less often for them.
  const uint64_t clock_check_interval = only_messages_ ? 1 : kChangesPerClockCheck;
  uint64_t count = 0;
  for (const kv::ChangeFeedPage::Entry& entry : page.entries) {
    if (count > 0 && count % clock_check_interval == 0 && clock_.now() > end) {
      feeds_[group].is_stale = true;
      return read_soon(group);
    }
    advance(entry.change.revision, &entry);
    ++count;
  }
  advance(page.resume_after, nullptr);
  notify_gaps_and_waiters(group);
  if (page.resume_after < std::max(page.revision, feeds_[group].expedited_revision)) {
    feeds_[group].is_stale = true;
    read_soon(group);
  }
}

// Calls on_gap() for each listener that has missed changes. Also notifies the listeners that wait
// for a revision (see wait_for_revision()) and have now received it.
void ChangeFeed::notify_gaps_and_waiters(GroupId group) {
  const auto& cursors = feeds_[group].cursors;
  for (size_t at = 0; at < cursors.size(); ++at) {
    FeedCursor& cursor = *cursors[at];
    if (cursor.listener != nullptr && std::exchange(cursor.has_gap, false)) {
      cursor.listener->on_gap(group);
    }
    while (cursor.listener != nullptr && !cursor.revision_waiters.empty() &&
           cursor.revision_waiters.begin()->first <= cursor.after) {
      cursor.revision_waiters.extract(cursor.revision_waiters.begin()).mapped()();
    }
  }
}

}  // namespace quorate::resp
