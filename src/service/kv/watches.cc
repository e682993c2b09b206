// SPDX-License-Identifier: Apache-2.0
#include "service/kv/watches.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/text.h"

namespace quorate::service::kv {
namespace {

// One page: a watch that is far behind must not hold the loop for long. Written for a client it may
// be six times as long, where each byte has to be escaped, and must be below what ends a stream.
constexpr uint64_t kPageItems = 256;
constexpr uint64_t kPageBytes = limits::kHttpStreamBytesMax / 8;
// All pages of one poll: one change of the largest size, or a page for each of some. What it costs
// to write them for clients is some milliseconds.
constexpr size_t kPollBytes = 4 * kPageBytes;
constexpr size_t kChangeBytes = 100;  // besides its strings
// With more places than this a page has fewer changes: each comes with a cursor that names all.
constexpr uint64_t kPlacesOfFullPage = 64;
// A group without a replica here is asked over the network, which is not for every poll.
constexpr uint64_t kPollsBetweenQuestions = 20;

Status compacted(GroupId group, Revision begin) {
  return Status(Code::kPreconditionFailed,
                "compacted: the history of group " + std::to_string(group.value()) +
                    " begins after revision " + std::to_string(begin.value()) +
                    "; read the keys again and watch from there");
}

Status no_cursor() {
  return Status(Code::kInvalidArgument,
                "'after' must be a cursor that a watch gave, or a revision where all keys of the "
                "prefix live in one group");
}

}  // namespace

std::string Watches::cursor_of(KeyspaceId keyspace, const Positions& positions) {
  std::string text = keyspace.none() ? "" : std::to_string(keyspace.value()) + "/";
  for (size_t number = 0; number < positions.size(); ++number) {
    const Position& at = positions[number];
    text += number == 0 ? "" : ",";
    text += std::to_string(at.group.value()) + ":" + std::to_string(at.after.value());
  }
  return text;
}

Result<Watches::Positions> Watches::parse_cursor(std::string_view text, KeyspaceId keyspace,
                                                 const std::vector<GroupId>& covered) {
  if (const size_t slash = text.find('/'); slash != text.npos) {
    uint32_t named = 0;
    if (!read_whole(text.substr(0, slash), named)) {
      return no_cursor();
    }
    if (KeyspaceId(named) != keyspace) {
      return Status(Code::kPreconditionFailed,
                    "compacted: the cursor is one of a keyspace that was dropped, or of another "
                    "one; read the keys again and watch from there");
    }
    text.remove_prefix(slash + 1);
  }
  uint64_t revision = 0;
  if (read_whole(text, revision)) {
    return covered.size() > 1 ? Result<Positions>(no_cursor())
                              : Positions{{covered.front(), Revision(revision)}};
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

uint64_t Watches::start(Spec spec, std::shared_ptr<Sink> sink) {
  const auto watch = std::make_shared<Watch>();
  watch->id = ++last_id_;
  watch->sink = std::move(sink);
  const std::string end = prefix_end(spec.prefix);
  const std::vector<GroupId> groups = api_.groups_of(spec.keyspace, {spec.prefix, end});
  for (const GroupId group : groups) {
    watch->places.push_back({.at = {group, {}}});
  }
  watch->spec = std::move(spec);
  watch->starting = groups.size();
  watches_.emplace(watch->id, watch);
  for (size_t number = 0; number < groups.size(); ++number) {
    ask_where(watch, number);
  }
  return watch->id;
}

// The read is linearizable, so that a client that starts a watch and then writes will see that
// write.
void Watches::ask_where(const Held& watch, size_t number) {
  api_.stats_of(
      watch->places[number].at.group, {.keyspace = watch->spec.keyspace}, {},
      [this, weak = std::weak_ptr(watch), number](const Result<Usage>& usage, const Origin&) {
        const Held held = weak.lock();
        if (held == nullptr || held->gone) {
          return;
        }
        if (usage.ok()) {
          take_where(held, number, *usage);
        } else if (held->failure.ok()) {
          held->failure = usage.status();
        }
        if (--held->starting == 0) {
          finish_start(held);
        }
      });
}

void Watches::take_where(const Held& watch, size_t number, const Usage& usage) {
  Position& at = watch->places[number].at;
  if (watch->spec.after.empty() || MUTANT(watch_begins_anew)) {
    at.after = usage.revision;
    return;
  }
  const auto told = std::find_if(watch->spec.after.begin(), watch->spec.after.end(),
                                 [&](const Position& it) { return it.group == at.group; });
  if (told == watch->spec.after.end()) {
    watch->failure = Status(Code::kInvalidArgument, "the cursor belongs to another watch");
    return;
  }
  if (told->after > usage.revision) {
    watch->failure = Status(Code::kInvalidArgument, "group " + std::to_string(at.group.value()) +
                                                        " has not reached that revision");
    return;
  }
  at.after = told->after;
  const State* const here = replica(at.group);
  const bool is_here = here != nullptr && here->history().begin() <= at.after;
  if (at.after < usage.history_begin && !is_here) {
    watch->failure = compacted(at.group, usage.history_begin);
  }
}

void Watches::finish_start(const Held& watch) {
  if (!watch->failure.ok()) {
    end(watch, watch->failure);
    return;
  }
  watch->started = true;
  watch->spec.after.clear();
  std::vector<Position> positions;
  for (const Place& place : watch->places) {
    positions.push_back(place.at);
  }
  watch->sink->on_start(positions);
}

void Watches::stop(uint64_t id) {
  const auto found = watches_.find(id);
  if (found != watches_.end()) {
    found->second->gone = true;  // poll() may stand on it, and takes it out
  }
}

void Watches::end(const Held& watch, const Status& status) {
  if (!std::exchange(watch->gone, true)) {
    watch->sink->on_end(status);
  }
}

void Watches::poll() {
  ++polls_;
  replicas_.clear();
  poll_bytes_ = kPollBytes;
  auto at = watches_.upper_bound(polled_);
  for (size_t left = watches_.size(); left > 0 && poll_bytes_ > 0; --left) {
    at = at == watches_.end() ? watches_.begin() : at;
    const Held watch = at->second;
    polled_ = watch->id;
    if (polls_ % kPollsBetweenQuestions == 0 && watch->started && watch->sink->has_left()) {
      watch->gone = true;
    }
    for (size_t number = 0; number < watch->places.size() && watch->started; ++number) {
      poll_place(watch, number);
    }
    at = watch->gone ? watches_.erase(at) : std::next(at);
  }
}

void Watches::poll_place(const Held& watch, size_t number) {
  Place& place = watch->places[number];
  if (watch->gone || place.asked || place.is_dropped) {
    return;
  }
  auto known = replicas_.find(place.at.group);
  if (known == replicas_.end()) {
    known = replicas_.emplace(place.at.group, replica(place.at.group)).first;
  }
  const State* const here = known->second;
  if (here != nullptr && here->revision() <= place.at.after) {
    // Nothing new, or this replica lags behind where the watch was before.
    if (here->revision() == place.at.after && here->is_removed(watch->spec.keyspace)) {
      note_dropped(watch, number);
    }
    return;
  }
  if (!watch->sink->has_room()) {
    return;
  }
  if (here == nullptr || here->history().begin() > place.at.after) {
    if (polls_ >= place.ask_again) {
      ask_leader(watch, number);
    }
    return;
  }
  ChangeList list;
  std::deque<std::string> unpacked;
  here->history().read(next_page(*watch, number), list, unpacked);
  list.revision = here->revision();
  list.is_dropped = list.through == list.revision && here->is_removed(watch->spec.keyspace);
  hand_over(watch, number, list);
}

Changes Watches::next_page(const Watch& watch, size_t number) {
  const uint64_t places = std::max<uint64_t>(watch.places.size(), kPlacesOfFullPage);
  return {.keyspace = watch.spec.keyspace,
          .prefix = watch.spec.prefix,
          .after = watch.places[number].at.after,
          .limit = std::max<uint64_t>(kPageItems * kPlacesOfFullPage / places, 1),
          .bytes_max = kPageBytes};
}

void Watches::ask_leader(const Held& watch, size_t number) {
  Place& place = watch->places[number];
  place.asked = true;
  place.ask_again = polls_ + kPollsBetweenQuestions;
  api_.changes(
      place.at.group, next_page(*watch, number), {},
      [this, weak = std::weak_ptr(watch), number](const Result<ChangeList>& list, const Origin&) {
        const Held held = weak.lock();
        if (held == nullptr || held->gone) {
          return;
        }
        held->places[number].asked = false;
        if (list.ok()) {
          // Other groups may have answered first; then this one is asked again.
          if (held->sink->has_room()) {
            hand_over(held, number, *list);
          }
        } else if (row_of(list.status().code()).retry == Retry::kNo) {
          end(held, list.status());
        }
      });
}

void Watches::hand_over(const Held& watch, size_t number, const ChangeList& list) {
  Position& at = watch->places[number].at;
  ASSERT(list.through >= at.after);
  if (list.through != at.after) {
    at.after = list.through;
    size_t bytes = 0;
    for (const Change& change : list.changes) {
      bytes += kChangeBytes + change.key.size() + change.value.size() + change.previous.size();
    }
    poll_bytes_ -= std::min(poll_bytes_, bytes);
    watch->sink->on_changes(at.group, list);
  }
  if (list.is_dropped) {
    note_dropped(watch, number);
  }
}

// Each group removes its keys in steps, and the watch receives the removals.
void Watches::note_dropped(const Held& watch, size_t number) {
  watch->places[number].is_dropped = true;
  if (std::all_of(watch->places.begin(), watch->places.end(),
                  [](const Place& place) { return place.is_dropped; })) {
    end(watch, Status(Code::kNotFound, kDropped));
  }
}

const State* Watches::replica(GroupId group) const {
  const LocalRead here =
      api_.proposer().read_here(group, ServiceId::kKv, {Consistency::kEventual, {}});
  return typed<State>(here.machine);
}

}  // namespace quorate::service::kv
