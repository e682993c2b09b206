// SPDX-License-Identifier: Apache-2.0
#include "kv/watches.h"

#include <algorithm>
#include <deque>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/text.h"

namespace quorate::kv {
namespace {

// The maximum number and total size of the changes that a watch delivers at once (a page), so that
// catching up does not block the event loop. JSON escaping can make a page six times larger, and
// the result must still fit into the buffer of an HTTP stream.
constexpr uint64_t kPageItems = 256;
constexpr uint64_t kPageBytes = limits::kHttpStreamBytesMax / 8;
constexpr size_t kChangeBytes = 100;  // overhead of a change, besides its strings
// A watch that covers more than this many groups gets proportionally smaller pages. The reason is
// that each change is sent with a cursor, whose length grows with the number of groups.
constexpr uint64_t kPlacesOfFullPage = 64;
// The minimum interval between two queries to a group's leader.
constexpr Duration kLeaderAskPause = Duration::millis(100);

Status compacted(GroupId group, Revision begin) {
  return Status(Code::kPreconditionFailed,
                "compacted: the history of group " + std::to_string(group.value()) +
                    " begins after revision " + std::to_string(begin.value()) +
                    "; read the keys again and watch from there");
}

Status no_cursor() {
  return Status(Code::kInvalidArgument,
                "'after' must be a cursor from an earlier watch, or a revision if all keys of the "
                "prefix are in one group");
}

Result<Watches::Positions> parse_cursor(std::string_view text, KeyspaceId keyspace,
                                        const std::vector<GroupId>& covered) {
  using Positions = Watches::Positions;
  if (const size_t slash = text.find('/'); slash != text.npos) {
    uint32_t named = 0;
    if (!read_whole(text.substr(0, slash), named)) {
      return no_cursor();
    }
    if (KeyspaceId(named) != keyspace) {
      return Status(Code::kPreconditionFailed,
                    "compacted: the cursor belongs to a dropped or different keyspace; read the "
                    "keys again and watch from there");
    }
    text.remove_prefix(slash + 1);
  }
  uint64_t revision = 0;
  if (read_whole(text, revision)) {
    if (covered.size() > 1) {
      return Result<Positions>(no_cursor());
    }
    return Positions{{covered.front(), Revision(revision)}};
  }
  Positions positions;
  for (size_t begin = 0; begin <= text.size();) {
    const size_t end = std::min(text.find(',', begin), text.size());
    const std::string_view part = text.substr(begin, end - begin);
    const size_t colon = std::min(part.find(':'), part.size());
    uint64_t group = 0;
    if (!read_whole(part.substr(0, colon), group) || group > limits::kGroupsMax ||
        !read_whole(part.substr(std::min(colon + 1, part.size())), revision) ||
        positions.size() > covered.size()) {
      return no_cursor();
    }
    positions.push_back({GroupId(static_cast<uint32_t>(group)), Revision(revision)});
    begin = end + 1;
  }
  return positions;
}

}  // namespace

class Watches::PrefixWatch final : public Watch {
 public:
  PrefixWatch(Watches& owner, WatchSpec spec, const std::vector<GroupId>& groups,
              const std::shared_ptr<Sink>& sink)
      : Watch(groups, sink),
        api_(owner.api_),
        loop_(owner.loop_),
        spec_(std::move(spec)),
        sink_(*sink),
        sources_(groups.size()),
        starting_(groups.size()) {}

  void ask_where(size_t place);

  [[nodiscard]] Status permit(const Caller* caller) const override {
    return kv::permit(caller, Changes{.keyspace = spec_.keyspace, .prefix = spec_.prefix});
  }
  [[nodiscard]] bool has_changes(size_t place, const LocalReadView& here) const override;
  [[nodiscard]] Instant advance(size_t place, const LocalReadView& here, Instant now) override;

 private:
  struct GroupPollState {
    bool is_asked = false;  // a query to the leader is in flight
    bool is_dropped = false;
    Instant ask_at = {};
  };

  [[nodiscard]] Status take_where(GroupRevision& at, const KeyspaceUsage& usage) const;
  [[nodiscard]] Changes next_page(size_t place) const;
  void ask_leader(size_t place);
  void take_page(size_t place, const Result<ChangeList>& list);
  void hand_over(size_t place, const ChangeList& list);
  void note_dropped(size_t place);

  Api& api_;
  WatchLoop& loop_;
  const WatchSpec spec_;
  Sink& sink_;  // the base class owns it
  std::vector<GroupPollState> sources_;
  size_t starting_;  // groups that have not reported their revision yet
  Status failure_;   // the error that prevents the watch from starting
};

std::string Watches::Sink::cursor() const {
  std::string text;
  if (!keyspace_.none()) {
    text = std::to_string(keyspace_.value()) + "/";
  }
  for (size_t number = 0; number < positions_.size(); ++number) {
    const GroupRevision& at = positions_[number];
    if (number != 0) {
      text += ",";
    }
    text += std::to_string(at.group.value()) + ":" + std::to_string(at.after.value());
  }
  return text;
}

Result<Watches::WatchSpec> Watches::admit(const Caller* caller, KeyspaceId keyspace,
                                          std::string_view prefix,
                                          std::optional<std::string_view> cursor) const {
  const Changes changes{.keyspace = keyspace, .prefix = prefix};
  RETURN_IF_ERROR(verb::check(changes));
  RETURN_IF_ERROR(kv::permit(caller, changes));
  RETURN_IF_ERROR(loop_.admit());
  WatchSpec spec{.keyspace = keyspace, .prefix = std::string(prefix)};
  if (cursor.has_value()) {
    const std::string end = prefix_end(prefix);
    Result<Positions> after =
        parse_cursor(*cursor, keyspace, api_.groups_of(keyspace, {prefix, end}));
    RETURN_IF_ERROR(after);
    spec.after = std::move(*after);
  }
  return spec;
}

uint64_t Watches::start(WatchSpec spec, std::shared_ptr<Sink> sink) {
  const std::string end = prefix_end(spec.prefix);
  const std::vector<GroupId> groups = api_.groups_of(spec.keyspace, {spec.prefix, end});
  sink->keyspace_ = spec.keyspace;
  for (const GroupId group : groups) {
    sink->positions_.push_back({group, {}});
  }
  const auto watch = std::make_shared<PrefixWatch>(*this, std::move(spec), groups, sink);
  const uint64_t id = loop_.add(watch);
  for (size_t place = 0; place < groups.size(); ++place) {
    watch->ask_where(place);
  }
  return id;
}

// Asks a group for its current revision, at which a new watch starts. The read is linearizable, so
// that revision includes all writes that have already completed. The watch sees all later writes.
void Watches::PrefixWatch::ask_where(size_t place) {
  api_.stats_of(sink_.positions_[place].group, {.keyspace = spec_.keyspace}, {},
                [this, weak = weak_from_this(), place](const Result<KeyspaceUsage>& usage,
                                                       const AnswerOrigin&) {
                  const std::shared_ptr<Watch> held = weak.lock();
                  if (held == nullptr) {
                    return;
                  }
                  // Only one error is reported for all groups. An invalid cursor (see take_where())
                  // takes precedence over a failed query, because a retry would not fix it.
                  const Status taken =
                      usage.ok() ? take_where(sink_.positions_[place], *usage) : usage.status();
                  if (!taken.ok() && (usage.ok() || failure_.ok())) {
                    failure_ = taken;
                  }
                  if (--starting_ > 0) {
                    return;
                  }
                  if (!failure_.ok()) {
                    return loop_.end(*this, failure_);
                  }
                  loop_.begin(*this);
                  sink_.on_start();
                });
}

Status Watches::PrefixWatch::take_where(GroupRevision& at, const KeyspaceUsage& usage) const {
  if (spec_.after.empty() || MUTANT(watch_begins_anew)) {
    at.after = usage.revision;
    return Status::success();
  }
  const auto resume_position =
      std::find_if(spec_.after.begin(), spec_.after.end(),
                   [&](const GroupRevision& it) { return it.group == at.group; });
  if (resume_position == spec_.after.end()) {
    return Status(Code::kInvalidArgument, "the cursor belongs to another watch");
  }
  if (resume_position->after > usage.revision) {
    return Status(Code::kInvalidArgument,
                  "group " + std::to_string(at.group.value()) + " has not reached that revision");
  }
  at.after = resume_position->after;
  const State* const here = typed<State>(
      api_.proposer().read_here(at.group, ServiceId::kKv, {Consistency::kEventual, {}}).machine);
  const bool is_here = here != nullptr && here->history().begin() <= at.after;
  if (at.after < usage.history_begin && !is_here) {
    return compacted(at.group, usage.history_begin);
  }
  return Status::success();
}

// The local replica may be behind the watch's position, if the client resumed here with a cursor
// from another node. Then there is nothing to deliver until the replica has caught up.
bool Watches::PrefixWatch::has_changes(size_t place, const LocalReadView& here) const {
  const State* const state = typed<State>(here.machine);
  const Revision after = sink_.positions_[place].after;
  return !sources_[place].is_asked && !sources_[place].is_dropped &&
         (state == nullptr ? is_stale(place)
                           : state->revision() > after ||
                                 (state->revision() == after && state->is_removed(spec_.keyspace)));
}

Instant Watches::PrefixWatch::advance(size_t place, const LocalReadView& here, Instant now) {
  const State* const state = typed<State>(here.machine);
  const Revision after = sink_.positions_[place].after;
  if (state != nullptr && state->revision() == after) {
    note_dropped(place);
    return Instant::never();
  }
  // Fetch the changes from the leader when they are not available locally: either this node has no
  // replica, or the replica's history has been compacted past the watch's position.
  if (state == nullptr || state->history().begin() > after) {
    if (now < sources_[place].ask_at) {
      return sources_[place].ask_at;
    }
    sources_[place].ask_at = now + kLeaderAskPause;
    ask_leader(place);
    return Instant::never();
  }
  ChangeList list;
  std::deque<std::string> unpacked;
  state->history().read(next_page(place), list, unpacked);
  list.revision = state->revision();
  list.is_dropped = list.through == list.revision && state->is_removed(spec_.keyspace);
  hand_over(place, list);
  return list.through < list.revision ? now : Instant::never();
}

Changes Watches::PrefixWatch::next_page(size_t place) const {
  const uint64_t places = std::max<uint64_t>(sources_.size(), kPlacesOfFullPage);
  return {.keyspace = spec_.keyspace,
          .prefix = spec_.prefix,
          .after = sink_.positions_[place].after,
          .limit = std::max<uint64_t>(kPageItems * kPlacesOfFullPage / places, 1),
          .bytes_max = kPageBytes};
}

void Watches::PrefixWatch::ask_leader(size_t place) {
  sources_[place].is_asked = true;
  set_stale(place, false);
  api_.changes(
      sink_.positions_[place].group, next_page(place), {.mode = kWithNotification},
      [this, weak = weak_from_this(), place](const Result<ChangeList>& list, const AnswerOrigin&) {
        if (const std::shared_ptr<Watch> held = weak.lock()) {
          take_page(place, list);
        }
      });
}

void Watches::PrefixWatch::take_page(size_t place, const Result<ChangeList>& list) {
  sources_[place].is_asked = false;
  loop_.resume(*this, place);
  if (!list.ok() && row_of(list.status().code()).retry == RetrySafety::kNo) {
    loop_.end(*this, list.status());
  } else if (list.ok() && loop_.may_send(*this) && sink_.has_room()) {
    set_stale(place, is_stale(place) || list->through < list->revision);
    hand_over(place, *list);
  } else {
    set_stale(place, true);  // fetch the page again later: the sink is full, or the query failed
  }
}

void Watches::PrefixWatch::hand_over(size_t place, const ChangeList& list) {
  GroupRevision& at = sink_.positions_[place];
  ASSERT(list.through >= at.after);
  if (list.through != at.after) {
    for (const Change& change : list.changes) {
      loop_.charge(kChangeBytes + change.key.size() + change.value.size() + change.previous.size());
      at.after = change.revision;
      sink_.on_change(at.group, change);
    }
    at.after = list.through;
    sink_.on_page(list.changes.size());
  }
  if (list.is_dropped) {
    note_dropped(place);
  }
}

// When a keyspace is dropped, each of its groups deletes its keys in the background. Notes that one
// group has finished. The watch only ends when all have, so that it delivers every deletion.
void Watches::PrefixWatch::note_dropped(size_t place) {
  sources_[place].is_dropped = true;
  if (std::all_of(sources_.begin(), sources_.end(),
                  [](const GroupPollState& source) { return source.is_dropped; })) {
    loop_.end(*this, Status(Reason::kKeyspaceDropped));
  }
}

}  // namespace quorate::kv
