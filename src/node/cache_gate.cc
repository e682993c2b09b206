// SPDX-License-Identifier: Apache-2.0
#include "node/cache_gate.h"

#include "coherence/state.h"
#include "node/caching.h"
#include "node/requests.h"
#include "state/stand_in.h"

namespace quorate::node {
namespace {

// The command that marks a group may be lost when the leadership changes.
constexpr Duration kMarkPatience = Duration::seconds(1);

const coherence::State* marks_of(const service::GroupMachine& machine) {
  return service::typed<coherence::State>(machine.service(coherence::State::kService));
}

}  // namespace

void CacheGate::restart(Instant now) {
  shell_.caching.restart(replica_.id, leads() ? replica_.raft.term() : Term(), now);
  term_ = OfTerm();
  // A lease that was granted while the group elected this replica did not begin later than now.
  term_.leads_since = leads() ? shell_.clock.now() : Instant();
}

// Earlier leaders may have granted leases even if caching is off on this node.
bool CacheGate::is_guarded() const {
  return !term_.is_known || shell_.caching.home().watches(replica_.id);
}

bool CacheGate::may_pass(Lane lane, std::string_view payload, Instant now) {
  coherence::Home& home = shell_.caching.home();
  bool passes = know_earlier_leaders();
  if (passes && home.watches(replica_.id)) {
    Passage& passage = term_.passages[static_cast<size_t>(lane)];
    if (!passage.is_open) {
      passage = {true, home.begin_write(replica_.id, touched_by(payload), now)};
    }
    passes = home.may_propose(replica_.id, passage.ticket, now);
  }
  term_.is_waited_for = term_.is_waited_for || !passes;
  return passes;
}

coherence::TouchedLines CacheGate::touched_by(std::string_view payload) const {
  coherence::TouchedLines touched;
  service::BatchReader reader(payload);
  for (service::BatchCommand command; reader.next(command);) {
    const std::string_view body = service::without_stand_in(service::without_routing(command.body));
    shell_.options.cached.add_touched(command.service, body, touched);
  }
  return touched;
}

void CacheGate::passed(Lane lane, const Result<Index>& index) {
  const Passage passage = std::exchange(term_.passages[static_cast<size_t>(lane)], {});
  if (passage.is_open) {
    coherence::Home& home = shell_.caching.home();
    index.ok() ? home.proposed(replica_.id, passage.ticket, *index)
               : home.withdraw(replica_.id, passage.ticket);
  }
}

void CacheGate::on_applied() {
  if (leads() && shell_.caching.home().watches(replica_.id)) {
    shell_.caching.home().applied(replica_.id, replica_.state.applied());
  }
}

// The log of a group says for how long earlier leaders may have granted leases. A new leader knows
// that when it has applied its first entry.
bool CacheGate::know_earlier_leaders() {
  if (term_.is_known) {
    return true;
  }
  if (replica_.raft.term_at(replica_.state.applied()) != replica_.raft.term()) {
    return false;
  }
  term_.is_known = true;
  const coherence::State* const marks = marks_of(replica_.state.machine());
  if (marks != nullptr && marks->lease() > Duration()) {
    shell_.caching.home().begin(replica_.id, term_.leads_since + marks->lease());
    term_.unwatched = replica_.state.applied();
  }
  return true;
}

bool CacheGate::may_be_kept(Instant now) {
  Caching& caching = shell_.caching;
  const coherence::State* const marks = marks_of(replica_.state.machine());
  if (!know_earlier_leaders() || marks == nullptr) {
    return false;
  }
  if (marks->lease() < caching.lease()) {
    mark_log(now);
    return false;
  }
  if (!caching.home().watches(replica_.id)) {
    caching.home().begin(replica_.id, Instant());
    term_.unwatched = replica_.raft.last_index();
  }
  return replica_.state.applied() >= term_.unwatched;
}

void CacheGate::mark_log(Instant now) {
  if (now - term_.marked_at < kMarkPatience && term_.marked_at != Instant()) {
    return;
  }
  term_.marked_at = now;
  const std::string mark = coherence::State::encode_command({shell_.caching.lease()});
  service::Command command;
  command.group = replica_.id;
  command.service = coherence::State::kService;
  command.body = mark;
  shell_.requests.propose_here(command, now + kMarkPatience);
}

void CacheGate::write_fill(const WaitingRead& read, Stamp time, std::string& answer) {
  const Instant now = shell_.clock.now();
  coherence::Fill fill;
  const service::Hosted* const machine = replica_.state.machine().service(read.service);
  std::string_view query = read.body;
  if (replica_.state.machine().is_current(service::take_routing(query)) &&
      shell_.caching.may_keep(read.keeper) && machine != nullptr &&
      replica_.raft.lease_read(now).has_value()) {
    const std::optional<coherence::Keepable> keepable =
        shell_.options.cached.keepable(read.service, *machine, query, time);
    if (keepable.has_value() && may_be_kept(now)) {
      fill = shell_.caching.fill(replica_.id, *keepable, read.keeper);
    }
  }
  coherence::encode(fill, answer);
}

}  // namespace quorate::node
