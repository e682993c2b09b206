// SPDX-License-Identifier: Apache-2.0
#include "kv/client/watches.h"

#include <algorithm>
#include <deque>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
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
constexpr size_t kChangeOverheadBytes = 100;  // overhead of a change, besides its strings
// A watch that covers more than this many groups gets proportionally smaller pages. The reason is
// that each change is sent with a cursor, whose length grows with the number of groups.
constexpr uint64_t kFullPageGroupsMax = 64;
// The number of changed keys that one query of a scan reads from the leader.
constexpr uint64_t kScanPageItems = 4'096;

Status compacted_error(GroupId group, Revision begin) {
  return Status(Code::kPreconditionFailed,
                str_format("compacted: the history of group {} begins after revision {}; read the "
                           "keys again and watch from there",
                           group, begin));
}

Status invalid_cursor_error() {
  return Status(Code::kInvalidArgument,
                "'after' must be a cursor from an earlier watch, or a revision if all keys of the "
                "prefix are in one group");
}

Result<Watches::Positions> parse_cursor(std::string_view text, KeyspaceId keyspace,
                                        const std::vector<GroupId>& covered_groups) {
  using Positions = Watches::Positions;
  if (const size_t slash = text.find('/'); slash != text.npos) {
    uint32_t keyspace_number = 0;
    if (!parse_whole_number(text.substr(0, slash), keyspace_number)) {
      return invalid_cursor_error();
    }
    if (KeyspaceId(keyspace_number) != keyspace) {
      return Status(Code::kPreconditionFailed,
                    "compacted: the cursor belongs to a dropped or different keyspace; read the "
                    "keys again and watch from there");
    }
    text.remove_prefix(slash + 1);
  }
  uint64_t revision = 0;
  if (parse_whole_number(text, revision)) {
    if (covered_groups.size() > 1) {
      return Result<Positions>(invalid_cursor_error());
    }
    return Positions{{covered_groups.front(), Revision(revision)}};
  }
  Positions positions;
  for (size_t begin = 0; begin <= text.size();) {
    const size_t end = std::min(text.find(',', begin), text.size());
    const std::string_view part = text.substr(begin, end - begin);
    const size_t colon = std::min(part.find(':'), part.size());
    uint64_t group = 0;
    if (!parse_whole_number(part.substr(0, colon), group) || group > limits::kGroupsMax ||
        !parse_whole_number(part.substr(std::min(colon + 1, part.size())), revision) ||
        positions.size() > covered_groups.size()) {
      return invalid_cursor_error();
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
        poll_states_(groups.size()),
        groups_starting_(groups.size()) {
    for (size_t group_index = 0; group_index < groups.size(); ++group_index) {
      poll_states_[group_index].scan = &owner.scans_[groups[group_index]];
    }
  }
  ~PrefixWatch() override { std::ranges::for_each(poll_states_, &GroupPollState::unpark); }

  void query_start_revision(size_t group_index);
  // REQUIRES: the watch is parked in this group.
  void wake(size_t group_index);

  [[nodiscard]] Status permit(const Caller* caller) const override {
    return kv::permit(caller, Changes{.keyspace = spec_.keyspace, .prefix = spec_.prefix});
  }
  [[nodiscard]] bool has_changes(size_t group_index, const LocalReadView& view) const override;
  [[nodiscard]] Instant advance(size_t group_index, const LocalReadView& view,
                                Instant now) override;
  [[nodiscard]] bool try_park(size_t group_index, const LocalReadView& view) override;
  void on_check() override;

 private:
  struct GroupPollState {
    void unpark() {
      if (parked.has_value()) {
        scan->parked.erase(*std::exchange(parked, std::nullopt));
      }
    }

    GroupScan* scan = nullptr;
    std::optional<GroupScan::ParkedWatches::iterator> parked;
    bool is_query_in_flight = false;  // a query to the leader is in flight
    bool is_dropped = false;
    bool is_busy = false;  // the last page from the leader had changes, or was not the last one
  };

  [[nodiscard]] Status set_start_revision(GroupRevision& position,
                                          const KeyspaceUsage& usage) const;
  [[nodiscard]] Changes next_page_query(size_t group_index) const;
  void skip_scanned_changes();
  void query_leader(size_t group_index);
  void handle_page(size_t group_index, const Result<ChangeList>& list);
  void deliver_changes(size_t group_index, const ChangeList& list);
  void on_keyspace_dropped(size_t group_index);

  Api& api_;
  WatchLoop& loop_;
  const WatchSpec spec_;
  Sink& sink_;  // the base class owns it
  std::vector<GroupPollState> poll_states_;
  size_t groups_starting_;            // groups that have not reported their revision yet
  Status failure_;                    // the error that prevents the watch from starting
  bool has_unreported_page_ = false;  // a position has advanced since the last on_page()
};

Watches::Watches(Api& api, Duration heartbeat_interval)
    : api_(api),
      loop_(api.proposer(), ServiceId::kKv, heartbeat_interval,
            [this](GroupId group, const LocalReadView& view, bool has_changed) {
              scan(group, view, has_changed);
            }) {}

std::string Watches::Sink::cursor() const {
  std::string text;
  if (!keyspace_.none()) {
    text = std::to_string(keyspace_.value()) + "/";
  }
  for (size_t index = 0; index < positions_.size(); ++index) {
    const GroupRevision& position = positions_[index];
    if (index != 0) {
      text += ",";
    }
    text += std::to_string(position.group.value()) + ":" +
            std::to_string(position.delivered_through.value());
  }
  return text;
}

Result<Watches::WatchSpec> Watches::validate_request(const Caller* caller, KeyspaceId keyspace,
                                                     std::string_view prefix,
                                                     std::optional<std::string_view> cursor) {
  const Changes changes{.keyspace = keyspace, .prefix = prefix};
  RETURN_IF_ERROR(verb::check(changes));
  RETURN_IF_ERROR(kv::permit(caller, changes));
  if (api_.is_volatile(keyspace)) {
    return volatile_keyspace_error("watches");
  }
  const std::string end = prefix_end(prefix);
  const std::vector<GroupId> groups = api_.groups_of(keyspace, {prefix, end});
  RETURN_IF_ERROR(loop_.check_admission(groups));
  WatchSpec spec{.keyspace = keyspace, .prefix = std::string(prefix)};
  if (cursor.has_value()) {
    Result<Positions> after = parse_cursor(*cursor, keyspace, groups);
    RETURN_IF_ERROR(after);
    spec.resume_positions = std::move(*after);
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
  for (size_t group_index = 0; group_index < groups.size(); ++group_index) {
    watch->query_start_revision(group_index);
  }
  return id;
}

// Asks a group for its current revision, at which a new watch starts. The read is linearizable, so
// that revision includes all writes that have already completed. The watch sees all later writes.
void Watches::PrefixWatch::query_start_revision(size_t group_index) {
  api_.stats_of(sink_.positions_[group_index].group, {.keyspace = spec_.keyspace}, {},
                [this, weak = weak_from_this(), group_index](const Result<KeyspaceUsage>& usage,
                                                             const AnswerOrigin&) {
                  const std::shared_ptr<Watch> locked_watch = weak.lock();
                  if (locked_watch == nullptr) {
                    return;
                  }
                  // Only one error is reported for all groups. An invalid cursor (see
                  // set_start_revision()) takes precedence over a failed query, because a retry
                  // would not fix it.
                  const Status start_status =
                      usage.ok() ? set_start_revision(sink_.positions_[group_index], *usage)
                                 : usage.status();
                  if (!start_status.ok() && (usage.ok() || failure_.ok())) {
                    failure_ = start_status;
                  }
                  if (--groups_starting_ > 0) {
                    return;
                  }
                  if (!failure_.ok()) {
                    return loop_.end(*this, failure_);
                  }
                  loop_.begin(*this);
                  sink_.on_start();
                });
}

Status Watches::PrefixWatch::set_start_revision(GroupRevision& position,
                                                const KeyspaceUsage& usage) const {
  if (spec_.resume_positions.empty() || MUTANT(watch_begins_anew)) {
    position.delivered_through = usage.revision;
    return Status::success();
  }
  const auto resume_position = std::ranges::find_if(
      spec_.resume_positions, [&](const GroupRevision& it) { return it.group == position.group; });
  if (resume_position == spec_.resume_positions.end()) {
    return Status(Code::kInvalidArgument, "the cursor belongs to another watch");
  }
  if (resume_position->delivered_through > usage.revision) {
    return Status(Code::kInvalidArgument,
                  str_format("group {} has not reached that revision", position.group));
  }
  position.delivered_through = resume_position->delivered_through;
  const State* const local_state = machine_cast<State>(
      api_.proposer()
          .read_local(position.group, ServiceId::kKv, {Consistency::kEventual, {}})
          .machine);
  const bool is_in_local_history =
      local_state != nullptr && local_state->history().begin() <= position.delivered_through;
  if (position.delivered_through < usage.history_begin && !is_in_local_history) {
    return compacted_error(position.group, usage.history_begin);
  }
  return Status::success();
}

// The local replica may be behind the watch's position, if the client resumed here with a cursor
// from another node. Then there is nothing to deliver until the replica has caught up.
bool Watches::PrefixWatch::has_changes(size_t group_index, const LocalReadView& view) const {
  const State* const state = machine_cast<State>(view.machine);
  const Revision after = sink_.positions_[group_index].delivered_through;
  const GroupPollState& poll_state = poll_states_[group_index];
  return !poll_state.parked.has_value() && !poll_state.is_query_in_flight &&
         !poll_state.is_dropped &&
         (state == nullptr ? is_stale(group_index)
                           : state->revision() > after ||
                                 (state->revision() == after && state->is_dropped(spec_.keyspace)));
}

Instant Watches::PrefixWatch::advance(size_t group_index, const LocalReadView& view, Instant now) {
  const State* const state = machine_cast<State>(view.machine);
  const Revision after = sink_.positions_[group_index].delivered_through;
  if (state != nullptr && state->revision() == after) {
    on_keyspace_dropped(group_index);
    return Instant::never();
  }
  // Fetch the changes from the leader when they are not available locally: either this node has no
  // replica, or the replica's history has been compacted past the watch's position.
  if (state == nullptr || state->history().begin() > after) {
    query_leader(group_index);
    return Instant::never();
  }
  ChangeList list;
  std::deque<std::string> decompressed;
  state->history().read(next_page_query(group_index), list, decompressed);
  list.revision = state->revision();
  list.is_dropped = list.resume_after == list.revision && state->is_dropped(spec_.keyspace);
  deliver_changes(group_index, list);
  return list.resume_after < list.revision ? now : Instant::never();
}

Changes Watches::PrefixWatch::next_page_query(size_t group_index) const {
  const uint64_t group_count = std::max<uint64_t>(poll_states_.size(), kFullPageGroupsMax);
  return {.keyspace = spec_.keyspace,
          .prefix = spec_.prefix,
          .after = sink_.positions_[group_index].delivered_through,
          .limit = std::max<uint64_t>(kPageItems * kFullPageGroupsMax / group_count, 1),
          .bytes_max = kPageBytes};
}

void Watches::PrefixWatch::query_leader(size_t group_index) {
  poll_states_[group_index].is_query_in_flight = true;
  set_stale(group_index, false);
  api_.changes(sink_.positions_[group_index].group, next_page_query(group_index), {},
               [this, weak = weak_from_this(), group_index](const Result<ChangeList>& list,
                                                            const AnswerOrigin&) {
                 if (const std::shared_ptr<Watch> locked_watch = weak.lock()) {
                   handle_page(group_index, list);
                 }
               });
}

// A page that cannot be delivered is fetched again: when the sink has room, or after a failure,
// when the node next reports on the group.
void Watches::PrefixWatch::handle_page(size_t group_index, const Result<ChangeList>& list) {
  GroupPollState& poll_state = poll_states_[group_index];
  poll_state.is_query_in_flight = false;
  poll_state.is_busy = true;
  if (!list.ok()) {
    set_stale(group_index, true);
    if (info_of(list.status().code()).retry == RetrySafety::kNo) {
      loop_.end(*this, list.status());
    }
    return;
  }
  loop_.resume(*this, group_index);
  if (!loop_.may_send(*this) || !sink_.is_writable()) {
    return set_stale(group_index, true);
  }
  const bool has_more = list->resume_after < list->revision;
  poll_state.is_busy = has_more || !list->changes.empty();
  set_stale(group_index, is_stale(group_index) || has_more);
  deliver_changes(group_index, *list);
}

void Watches::PrefixWatch::deliver_changes(size_t group_index, const ChangeList& list) {
  GroupRevision& position = sink_.positions_[group_index];
  ASSERT(list.resume_after >= position.delivered_through);
  if (list.resume_after != position.delivered_through) {
    skip_scanned_changes();
    has_unreported_page_ = false;
    for (const Change& change : list.changes) {
      loop_.charge(kChangeOverheadBytes + change.key.size() + change.value.size() +
                   change.previous.size());
      position.delivered_through = change.revision;
      sink_.on_change(position.group, change);
    }
    position.delivered_through = list.resume_after;
    sink_.on_page(list.changes.size());
  }
  if (list.is_dropped) {
    on_keyspace_dropped(group_index);
  }
}

// When a keyspace is dropped, each of its groups deletes its keys in the background. Notes that one
// group has finished. The watch only ends when all have, so that it delivers every deletion.
void Watches::PrefixWatch::on_keyspace_dropped(size_t group_index) {
  poll_states_[group_index].is_dropped = true;
  poll_states_[group_index].scan->wake_all();
  if (std::ranges::all_of(poll_states_,
                          [](const GroupPollState& poll_state) { return poll_state.is_dropped; })) {
    loop_.end(*this, Status(Reason::kKeyspaceDropped));
  }
}

// ---- parking ------------------------------------------------------------------------------------

// The history has no change for the end of a keyspace's removal, so a watch of a dropped keyspace
// must look at every entry. A busy watch without a local replica saves a round trip if it does too.
bool Watches::PrefixWatch::try_park(size_t group_index, const LocalReadView& view) {
  const State* const state = machine_cast<State>(view.machine);
  const Revision after = sink_.positions_[group_index].delivered_through;
  GroupPollState& poll_state = poll_states_[group_index];
  if (poll_state.parked.has_value() || poll_state.is_query_in_flight || poll_state.is_dropped ||
      (state == nullptr ? poll_state.is_busy : !state->is_live(spec_.keyspace))) {
    return poll_state.parked.has_value();
  }
  if (state == nullptr && poll_state.scan->parked.empty()) {
    poll_state.scan->scanned_through = after;
  }
  if (after >= poll_state.scan->scanned_through) {
    poll_state.scan->is_stale |= is_stale(group_index);
    poll_state.parked =
        poll_state.scan->parked.insert({{spec_.keyspace, spec_.prefix}, {this, group_index}});
  }
  return poll_state.parked.has_value();
}

void Watches::PrefixWatch::wake(size_t group_index) {
  skip_scanned_changes();
  poll_states_[group_index].unpark();
  poll_states_[group_index].is_busy = true;
  set_stale(group_index, true);
  loop_.resume(*this, group_index);
}

void Watches::PrefixWatch::on_check() {
  skip_scanned_changes();
  if (std::exchange(has_unreported_page_, false)) {
    sink_.on_page(0);
  }
}

void Watches::PrefixWatch::skip_scanned_changes() {
  for (size_t group_index = 0; group_index < poll_states_.size(); ++group_index) {
    const GroupPollState& poll_state = poll_states_[group_index];
    Revision& after = sink_.positions_[group_index].delivered_through;
    if (poll_state.parked.has_value() && after < poll_state.scan->scanned_through) {
      after = poll_state.scan->scanned_through;
      has_unreported_page_ = true;
    }
  }
}

void Watches::scan(GroupId group, const LocalReadView& view, bool has_changed) {
  GroupScan& scan = scans_[group];
  if (const State* const state = machine_cast<State>(view.machine)) {
    return scan.scan_replica(*state);
  }
  if (!has_changed) {
    scan.wake_one_per_keyspace();
  }
  scan.is_stale = scan.is_stale || has_changed;
  scan_leader(group);
}

void Watches::scan_leader(GroupId group) {
  GroupScan& scan = scans_[group];
  if (!scan.is_stale || scan.parked.empty() || std::exchange(scan.is_query_in_flight, true)) {
    return;
  }
  scan.is_stale = false;
  const auto on_answer = [this, group, &scan, after = scan.scanned_through](
                             const Result<ChangeFeedPage>& page, const AnswerOrigin&) {
    scan.is_query_in_flight = false;
    if (!page.ok()) {
      return scan.wake_all();  // each watch finds out whether the error concerns it
    }
    if (scan.scanned_through == after) {
      for (const ChangeFeedPage::Entry& entry : page->entries) {
        scan.wake_for(entry.keyspace, entry.change);
      }
      scan.scanned_through = page->resume_after;
    }
    scan.is_stale = scan.is_stale || scan.scanned_through < page->revision;
    scan_leader(group);
  };
  api_.read_change_feed(group, {scan.scanned_through, kScanPageItems, kPageBytes, false}, {},
                        lifetime_.guard(on_answer));
}

void Watches::GroupScan::scan_replica(const State& state) {
  if (scanned_through < state.history().begin() || scanned_through > state.revision()) {
    wake_all();
  } else if (!parked.empty()) {
    (void)state.history().visit(scanned_through, [this](const ChangeHistory::Entry& entry) {
      wake_for(entry.keyspace, entry.change);
      return !parked.empty();
    });
  }
  scanned_through = state.revision();
}

void Watches::GroupScan::wake_for(KeyspaceId keyspace, const Change& change) {
  if (change.kind <= Change::Kind::kExpire) {
    wake_matching(keyspace, change.key);
  } else if (change.kind != Change::Kind::kTouch) {
    wake_all();  // the other kinds are rare, and may concern a whole keyspace
  }
  scanned_through = change.revision;
}

// Only the leader knows that a keyspace has been removed. One watch asks on behalf of the others.
void Watches::GroupScan::wake_one_per_keyspace() {
  for (auto at = parked.begin(); at != parked.end();) {
    const KeyspaceId next_keyspace(at->first.first.value() + 1);
    at->second.first->wake(at->second.second);
    at = parked.lower_bound({next_keyspace, {}});
  }
}

// If the nearest prefix before the key does not match, all matching prefixes are within the part
// that the two have in common.
void Watches::GroupScan::wake_matching(KeyspaceId keyspace, std::string_view key) {
  for (;;) {
    auto nearest = parked.upper_bound({keyspace, key});
    if (nearest == parked.begin() || (--nearest)->first.first != keyspace) {
      return;
    }
    const std::string_view prefix = nearest->first.second;
    if (key.starts_with(prefix)) {
      nearest->second.first->wake(nearest->second.second);
    } else {
      key = {key.begin(), std::ranges::mismatch(key, prefix).in1};
    }
  }
}

void Watches::GroupScan::wake_all() {
  while (!parked.empty()) {
    const auto [watch, group_index] = parked.begin()->second;
    watch->wake(group_index);
  }
}

}  // namespace quorate::kv
