// SPDX-License-Identifier: Apache-2.0
#include "state/group_machine.h"

#include <algorithm>
#include <cstring>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "state/batch.h"

namespace quorate::state {
namespace {

constexpr std::string_view kMagic = "QGM1";
constexpr uint8_t kSessionsSection = static_cast<uint8_t>(ServiceId::kNode);
constexpr uint8_t kEndOfSnapshotTag = 0xff;
constexpr size_t kFrameHeaderBytes = sizeof(uint8_t) + sizeof(uint32_t);
constexpr size_t kEndBytes = sizeof(uint8_t) + sizeof(uint64_t);
// The answer buffer is reused for the next command, unless it has grown beyond this size.
constexpr size_t kAnswerBufferBytesMax = 1024 * 1024;

std::string format_too_new_message(uint8_t needed_level, uint8_t supported_level) {
  return str_format("it needs format level {}, and this release knows level {}", needed_level,
                    supported_level);
}

struct SnapshotSection {
  uint8_t number;
  std::unique_ptr<SnapshotSource> source;
};

class GroupSnapshotSource final : public SnapshotSource {
 public:
  GroupSnapshotSource(std::vector<SnapshotSection> sections, uint8_t level, uint64_t digest)
      : sections_(std::move(sections)), level_(level), digest_(digest) {}

  bool next(size_t bytes_target, std::string& out) override {
    const size_t end = out.size() + bytes_target;
    if (!begun_) {
      out.append(kMagic);
      Writer(out).u8(level_);
      begun_ = true;
    }
    // Stop as soon as a service returns only part of its snapshot, even if `out` has room left. The
    // service may have returned early, even with no bytes, to let the event loop run.
    bool is_complete = true;
    while (is_complete && out.size() < end && section_index_ < sections_.size()) {
      is_complete = append_frame(sections_[section_index_], end - out.size(), out);
    }
    if (section_index_ == sections_.size() && !ended_) {
      Writer writer(out);
      writer.u8(kEndOfSnapshotTag);
      writer.u64(digest_);
      ended_ = true;
    }
    return !ended_;
  }

 private:
  // Appends one frame with the next bytes of a service's snapshot. Returns true if that service has
  // no more bytes.
  bool append_frame(SnapshotSection& section, size_t bytes_target, std::string& out) {
    const size_t header = out.size();
    Writer writer(out);
    writer.u8(section.number);
    // The length is filled in below.
    writer.u32(0);
    const bool more = section.source->next(bytes_target, out);
    const auto length = static_cast<uint32_t>(out.size() - header - kFrameHeaderBytes);
    std::memcpy(out.data() + header + sizeof(uint8_t), &length, sizeof(length));
    if (length == 0) {
      out.resize(header);
    }
    if (!more) {
      section.source.reset();
      ++section_index_;
    }
    return !more;
  }

  std::vector<SnapshotSection> sections_;
  const uint8_t level_;
  const uint64_t digest_;
  size_t section_index_ = 0;
  bool begun_ = false;
  bool ended_ = false;
};

}  // namespace

GroupMachine::GroupMachine(const Registry& registry, GroupId group)
    : registry_(registry), is_meta_group_(group.none()) {
  (void)get_or_create_machine(ServiceId::kMeta);
}

bool GroupMachine::hosts_service(ServiceId service) const {
  return registry_.has(service) && (service == ServiceId::kMeta) == is_meta_group_;
}

AnyMachine* GroupMachine::get_or_create_machine(ServiceId service) {
  const auto number = static_cast<size_t>(service);
  if (number < kServicesMax && machines_[number] == nullptr && hosts_service(service)) {
    machines_[number] = registry_.make(service);
    machines_end_ = std::max(machines_end_, number + 1);
  }
  if (number >= kServicesMax) {
    return nullptr;
  }
  return machines_[number].get();
}

// Parses the payload ahead of the current command and prefetches the memory of the next commands,
// so that their cache misses overlap.
class GroupMachine::Prefetcher {
 public:
  Prefetcher(const GroupMachine& group, std::string_view payload)
      : group_(group), reader_(payload) {}

  // Must be called just before the command at position `ordinal` in the entry is applied.
  void advance_to(size_t ordinal) {
    BatchCommand command;
    while (prefetched_count_ < ordinal + kFarPrefetchGap && reader_.next(command)) {
      const AnyMachine* const machine = group_.service(command.service);
      hints_[prefetched_count_++ % kFarPrefetchGap] = {
          machine, machine == nullptr ? 0 : machine->prefetch(command.body)};
    }
    for (; near_prefetched_count_ < prefetched_count_ &&
           near_prefetched_count_ < ordinal + kNearPrefetchGap;
         ++near_prefetched_count_) {
      const PrefetchHint& hint = hints_[near_prefetched_count_ % kFarPrefetchGap];
      if (hint.machine != nullptr && hint.value != 0) {
        hint.machine->prefetch_more(hint.value);
      }
    }
  }

 private:
  static constexpr size_t kNearPrefetchGap = 4;
  static constexpr size_t kFarPrefetchGap = 8;
  struct PrefetchHint {
    const AnyMachine* machine;
    uint64_t value;
  };
  const GroupMachine& group_;
  BatchReader reader_;
  // For the commands [near_prefetched_count_, begun_).
  std::array<PrefetchHint, kFarPrefetchGap> hints_;
  size_t prefetched_count_ = 0;
  size_t near_prefetched_count_ = 0;
};

uint64_t GroupMachine::prefetch(int step, std::string_view payload, uint64_t hint) const {
  if (step == 0) {
    prefetch_object(*this);
    return 0;
  }
  const AnyMachine* const machine = service(last_service_);
  if (machine == nullptr) {
    return 0;
  }
  BatchCommand command;
  switch (step) {
    case 1:
    case 2: machine->prefetch_self(step - 1); return 0;
    case 3:
      machine->prefetch_self(2);
      if (BatchReader(payload).next(command) && command.service == last_service_) {
        return machine->prefetch(command.body);
      }
      return 0;
    default:
      if (hint != 0) {
        machine->prefetch_more(hint);
      }
      return 0;
  }
}

Status GroupMachine::apply(std::string_view payload, const ApplyContext& context,
                           AnswerSink* sink) {
  uint32_t applied_count = 0;
  return apply_with_budget(payload, context, sink, nullptr, applied_count);
}

Status GroupMachine::apply_with_budget(std::string_view payload, const ApplyContext& entry_context,
                                       AnswerSink* sink, ApplyBudget* budget,
                                       uint32_t& applied_count) {
  ApplyContext context = sessions_.with_session_state(entry_context);
  BatchReader reader(payload);
  if (reader.level() > registry_.level() && !MUTANT(unknown_commands_are_refused)) {
    return Status(Code::kPreconditionFailed,
                  format_too_new_message(reader.level(), registry_.level()));
  }
  is_supported_ = true;
  context.level = level_ = std::max(level_, reader.level());
  BatchCommand command;
  Prefetcher prefetcher(*this, payload);
  const size_t first = std::exchange(applied_count, 0);
  for (size_t ordinal = 0; reader.next(command); ++ordinal) {
    if (ordinal < first) {
      continue;
    }
    if (ordinal > 0 || !reader.at_end()) {
      prefetcher.advance_to(ordinal);
    }
    const Status status = apply_one(command, context, sink != nullptr, budget);
    if (!is_supported_ || is_paused_) {
      applied_count = static_cast<uint32_t>(ordinal);
      return status;
    }
    if (command.service == ServiceId::kNode) {
      context = sessions_.with_session_state(
          entry_context);  // a restore step may have changed token_floor
      context.level = level_;
    }
    if (budget != nullptr) {
      budget->on_completed(entry_context.index, static_cast<uint32_t>(ordinal));
    }
    if (sink != nullptr) {
      sink->on_answer(ordinal, status, answer_);
    }
    if (budget != nullptr && !reader.at_end() && !budget->may_continue()) {
      applied_count = static_cast<uint32_t>(ordinal + 1);
      return Status::success();
    }
  }
  last_entry_ = entry_context.index;
  last_entry_steps_ = std::exchange(entry_steps_, 0);
  service_steps_ = {};
  if (answer_.capacity() > kAnswerBufferBytesMax) {
    std::string().swap(answer_);
  }
  if (!reader.ok()) {
    return Status(Code::kCorrupted, "cannot decode the payload of a log entry");
  }
  return Status::success();
}

Status GroupMachine::apply_one(BatchCommand& command, const ApplyContext& context,
                               bool needs_answer, ApplyBudget* budget) {
  // Strip the routing prefix before deduplication. The prefix holds the version of the routing
  // settings, which may change between attempts, and a retry must still match its first attempt.
  const RoutingHeader routing = consume_routing(command.body);
  if (command.session == kOwnSession) {
    // A caller passes kOwnSession to ask for the proposing node's session id. The node fills that
    // in only for commands that it may retry. It has not done so here, so there is no session.
    command.session = SessionId();
  }
  const bool needs_dedup = !command.session.none() || !command.key.none();
  if (!is_paused_) {
    answer_.clear();
  }
  if (needs_dedup && !is_paused_) {
    Sessions::DedupVerdict verdict = sessions_.admit(command, context, answer_);
    if (verdict.action != Sessions::DedupAction::kRun) {
      return std::move(verdict.refusal);
    }
  }
  if (!is_paused_ && !routing.none() && !is_routing_current(routing)) {
    encode_status(Status(Reason::kSettingsChanged), answer_);
  } else if (command.service == ServiceId::kNode) {
    if (const std::optional<RestoreStep> step = decode_restore_step(command.body)) {
      encode_status(apply_restore(*step, context.at), answer_);
      changed_services_ = GroupChanges::all().services;
    } else {
      sessions_.apply(command.body, context, answer_);
    }
  } else {
    // A deduplicated (`needs_dedup`) command must produce its answer even if no client waits on
    // this node, because the answer is stored for retries.
    RETURN_IF_ERROR(apply_in_service(command, context, needs_answer || needs_dedup, budget));
  }
  if (needs_dedup && !is_paused_ && !MUTANT(answers_are_not_kept)) {
    sessions_.store_answer(command, context, answer_);
  }
  return Status::success();
}

// The key-value machine enforces its own share of the budget, because it can tell cheap commands
// from expensive ones (kv/machine/key_store.h). The cache's commands cost nothing, and their
// senders rely on every logged command taking effect.
bool GroupMachine::is_entry_over_budget(ServiceId service) const {
  if (entry_steps_ <= kEntryOwnServiceStepsMax || service == ServiceId::kCache) {
    return false;
  }
  const uint64_t service_steps = service_steps_[static_cast<size_t>(service)];
  return (service_steps > kEntryOwnServiceStepsMax && service != ServiceId::kKv) ||
         entry_steps_ - service_steps > kEntryOtherServicesStepsMax;
}

Status GroupMachine::apply_in_service(const BatchCommand& command, const ApplyContext& context,
                                      bool needs_answer, ApplyBudget* budget) {
  if (!is_paused_) {
    AnyMachine* const machine = get_or_create_machine(command.service);
    if (machine == nullptr) {
      is_supported_ = registry_.has(command.service);
      return Status(is_supported_ ? Code::kInvalidArgument : Code::kCorrupted,
                    "this group has no such service");
    }
    if (is_entry_over_budget(command.service)) {
      encode_status(Status(Reason::kOverloaded), answer_);
      return Status::success();
    }
    last_service_ = command.service;
    changed_services_ |= GroupChanges::bit_of(command.service);
    running_.machine = machine;
    running_.body = without_substitute_prefix(command.body);
    running_.context = context;
    running_.answer = needs_answer ? &answer_ : nullptr;
    running_.work_before = machine->work();
    if (running_.body.empty() && !command.body.empty()) {
      encode_status(Status(Code::kUnavailable, "the command was not executed; send it again"),
                    answer_);
      return Status::success();
    }
  }
  // Each time slice is measured separately, so that heartbeats and snapshots that read the machine
  // during a pause do not count. They differ between replicas.
  const uint64_t steps_before = running_.machine->steps();
  if (budget == nullptr ||
      running_.machine->execution_mode_of(running_.body) == ExecutionMode::kShort) {
    running_.run(nullptr);
  } else {
    is_paused_ = !budget->run_or_resume(running_);
  }
  const uint64_t steps = running_.machine->steps() - steps_before;
  entry_steps_ += steps;
  service_steps_[static_cast<size_t>(command.service)] += steps;
  if (is_paused_) {
    return Status::success();
  }
  work_max_ = std::max(work_max_, running_.machine->work() - running_.work_before);
  is_supported_ = running_.is_supported || MUTANT(unknown_commands_are_refused);
  if (running_.is_supported) {
    return Status::success();
  }
  if (is_supported_) {
    return Status(Code::kInvalidArgument, "cannot decode the command");
  }
  return running_.machine->check_decodes(running_.body);
}

Status GroupMachine::check_can_apply(const BatchCommand& command) const {
  if (command.level > registry_.level()) {
    return Status(Code::kPreconditionFailed,
                  format_too_new_message(command.level, registry_.level()));
  }
  if (command.service == ServiceId::kNode) {
    return Status::success();  // a malformed one gets an ordinary error
  }
  if (!registry_.has(command.service)) {
    return Status(Code::kCorrupted, "this group has no such service");
  }
  const std::string_view routed_body = without_routing(command.body);
  const std::string_view body = without_substitute_prefix(routed_body);
  if (body.empty() && !routed_body.empty()) {
    return Status::success();  // it only goes through deduplication
  }
  return registry_.empty_machine(command.service).check_decodes(body);
}

void GroupMachine::RunningCommand::run(Yielder* yielder) {
  context.yielder = yielder;
  is_supported = machine->apply(body, context, answer);
}

ExecutionMode GroupMachine::execution_mode_of(ServiceId service, std::string_view command) const {
  const AnyMachine* const machine = this->service(service);
  if (machine == nullptr) {
    return ExecutionMode::kShort;
  }
  return machine->execution_mode_of(without_substitute_prefix(without_routing(command)));
}

void GroupMachine::speculate(BatchCommand command, const ApplyContext& entry_context,
                             SpeculationResult& result) {
  const std::string_view original_body = command.body;
  const RoutingHeader routing = consume_routing(command.body);
  ApplyContext context = sessions_.predicted_context(entry_context);
  context.yielder = entry_context.yielder;
  context.level = std::max(level_, command.level);
  AnyMachine* const machine = get_or_create_machine(command.service);
  ASSERT(machine != nullptr, "a speculative command needs a state machine for its service");
  const bool needs_dedup = !command.session.none() || !command.key.none();
  // The sender may have prefixed the command with the hash of the original request (see "stand-in"
  // in batch.h). Only deduplication uses that hash, so the service must not see it.
  const std::string_view body = without_substitute_prefix(command.body);
  const bool would_run =
      (!needs_dedup || sessions_.would_run(command, context)) && is_routing_current(routing);
  if (would_run) {
    const uint32_t bit = 1u << static_cast<uint32_t>(command.service);
    if ((std::exchange(speculating_services_, speculating_services_ | bit) & bit) == 0) {
      machine->begin_speculation();
    }
    machine->speculate(body, context, result);
  }
  if (machine->execution_mode_of(body) != ExecutionMode::kSpeculative) {
    return;
  }
  // A speculative command, such as a script, is not logged itself: `result.command` is logged in
  // its place. Prepend the original's routing prefix and, if needed, its hash. Deduplication
  // compares that hash, because a retry may produce a different `result.command`.
  std::string prefix(original_body.substr(0, original_body.size() - command.body.size()));
  if (!command.key.none() || result.command.empty()) {
    prefix += begin_substitute(command);
  }
  result.command.insert(0, prefix);
  const bool is_retry = !command.session.none() && SessionSlot::of(command.sequence).is_retry;
  result.has_changes = result.has_changes || !would_run || !command.key.none() || is_retry;
}

void GroupMachine::end_speculation(Yielder* yielder) {
  for (size_t number = 1; number < machines_end_; ++number) {
    if ((speculating_services_ & 1u << number) != 0) {
      machines_[number]->end_speculation(yielder);
    }
  }
  speculating_services_ = 0;
}

Status GroupMachine::query(ServiceId service, std::string_view query, Stamp now,
                           std::string& answer, ColdReadProgress* progress) const {
  if (progress != nullptr) {
    progress->has_given_up = false;
  }
  const AnyMachine* const machine = this->service(service);
  if (machine == nullptr) {
    return Status(Code::kInvalidArgument, "this group has no such service");
  }
  if (!is_routing_current(consume_routing(query))) {
    encode_status(Status(Reason::kSettingsChanged), answer);
  } else if (query == kGroupSizeQuery) {
    encode_status(Status(), answer);
    Writer(answer).varint(state_bytes());
  } else if (answer_ready_query(query, *machine, answer)) {
    return Status::success();
  } else if (progress != nullptr) {
    progress->has_given_up = !machine->try_query(query, now, answer, *progress);
  } else {
    machine->query(query, now, answer);
  }
  return Status::success();
}

GroupChanges GroupMachine::take_changes() {
  const uint32_t services = std::exchange(changed_services_, 0);
  GroupChanges changes = {services | GroupChanges::bit_of(ServiceId::kNode), services};
  for (size_t number = 0; number < machines_end_; ++number) {
    const auto service = static_cast<ServiceId>(number);
    if (changes.affects(service) && machines_[number] != nullptr) {
      ChangeTags* const tags = machines_[number]->change_tags();
      if (tags != nullptr && tags->move_tags_to(changes.tags)) {
        changes.untagged_services &= ~GroupChanges::bit_of(service);
      }
    }
  }
  return services == GroupChanges::all().services ? GroupChanges::all() : std::move(changes);
}

Stamp GroupMachine::take_observed_expiry(ServiceId service) const {
  const AnyMachine* const machine = this->service(service);
  return machine == nullptr ? Stamp() : machine->take_observed_expiry();
}

bool GroupMachine::is_routing_current(const RoutingHeader& routing) const {
  if (routing.none()) {
    return true;
  }
  const AnyMachine* const owner = service(routing.owner);
  return routing.epoch == (owner == nullptr ? 0 : owner->epoch_of(routing.subject));
}

const AnyMachine* GroupMachine::service(ServiceId service) const {
  const auto number = static_cast<size_t>(service);
  if (number < kServicesMax && machines_[number] != nullptr) {
    return machines_[number].get();
  }
  if (!hosts_service(service)) {
    return nullptr;
  }
  return &registry_.empty_machine(service);
}

Stamp GroupMachine::next_due() const {
  Stamp next = std::min(sessions_.next_due(), is_staging() ? staged_->expires_at : Stamp::never());
  for (const auto& machine : hosted_machines()) {
    if (machine != nullptr) {
      next = std::min(next, machine->next_due());
    }
  }
  return next;
}

Duration GroupMachine::add_due_commands(Stamp now, const HeartbeatView& heartbeats, uint8_t level,
                                        BatchWriter& batch) const {
  // The leader asks again at this interval until the upgrade is finalized.
  constexpr Duration kUpgradeRetryInterval = Duration::seconds(1);
  Duration retry_delay = Duration::seconds(3'600);
  if (sessions_.next_due() <= now) {
    const std::string body = sessions_.due_command(now);
    batch.add({.service = ServiceId::kNode, .body = body});
  } else if (sessions_.next_due() != Stamp::never()) {
    retry_delay = std::min(retry_delay, sessions_.next_due() - now);
  }
  if (is_staging() && staged_->expires_at <= now) {
    const std::string body = encode(RestoreStep{RestoreStep::Kind::kCancel, staged_->id});
    batch.add({.service = ServiceId::kNode, .body = body});
  } else if (is_staging()) {
    retry_delay = std::min(retry_delay, staged_->expires_at - now);
  }
  for (size_t number = 1; number < kServicesMax; ++number) {
    const AnyMachine* const machine = machines_[number].get();
    if (machine == nullptr || machine->next_due() == Stamp::never()) {
      continue;
    }
    if (machine->next_due() > now) {
      retry_delay = std::min(retry_delay, machine->next_due() - now);
      continue;
    }
    const ExpiryDecision decision = machine->expiry_decision(now, heartbeats);
    if (decision.command.empty()) {
      retry_delay = std::min(retry_delay, decision.retry_delay);
    } else if (decision.level > level) {
      retry_delay =
          std::min({retry_delay, kUpgradeRetryInterval,
                    decision.retry_delay > Duration() ? decision.retry_delay : retry_delay});
    } else {
      batch.add({.service = static_cast<ServiceId>(number),
                 .body = decision.command,
                 .level = decision.level});
    }
  }
  return retry_delay;
}

void GroupMachine::add_due_commands(Stamp now, BatchWriter& batch) const {
  class NoHeartbeats final : public HeartbeatView {
   public:
    [[nodiscard]] Duration silence_of(ServiceId, std::string_view) const override {
      return Duration::nanos(INT64_MAX);
    }
  };
  (void)add_due_commands(now, NoHeartbeats(), registry_.level(), batch);
}

void GroupMachine::append_renewed_leases(ServiceId service, std::string_view query,
                                         std::vector<std::string>& out) const {
  if (const AnyMachine* const machine = this->service(service)) {
    machine->append_renewed_leases(query, out);
  }
}

bool GroupMachine::has_lease(ServiceId service, std::string_view subject) const {
  const AnyMachine* const machine = this->service(service);
  return machine != nullptr && machine->has_lease(subject);
}

uint64_t GroupMachine::wake_count() const {
  uint64_t wake_count = 0;
  for (const auto& machine : hosted_machines()) {
    if (machine != nullptr) {
      wake_count += machine->wake_count();
    }
  }
  return wake_count;
}

std::unique_ptr<SnapshotSource> GroupMachine::freeze() {
  retired_machines_.clear();
  std::vector<SnapshotSection> sections;
  if (!MUTANT(forgotten_dedup_in_snapshot)) {
    sections.push_back({kSessionsSection, sessions_.freeze()});
  }
  for (size_t number = 1; number < kServicesMax; ++number) {
    // An empty machine is left out, so that the snapshot is the same whether the machine was never
    // created or has become empty.
    if (machines_[number] != nullptr && machines_[number]->digest() != 0) {
      sections.push_back({static_cast<uint8_t>(number), machines_[number]->freeze()});
    }
  }
  return std::make_unique<GroupSnapshotSource>(std::move(sections), level_, digest());
}

void GroupMachine::restore_begin() {
  restore_ = {};
  staged_.reset();
  is_paused_ = false;
  level_ = 0;
  entry_steps_ = 0;
  service_steps_ = {};
  sessions_.restore_begin();
  for (const auto& machine : machines_) {
    if (machine != nullptr) {
      machine->restore_begin();
    }
  }
}

Status GroupMachine::restore_piece(std::string_view piece) {
  while (!piece.empty()) {
    if (restore_.frame_bytes_left == 0) {
      RETURN_IF_ERROR(restore_header(piece));
      continue;
    }
    const std::string_view bytes = piece.substr(0, restore_.frame_bytes_left);
    piece.remove_prefix(bytes.size());
    restore_.frame_bytes_left -= static_cast<uint32_t>(bytes.size());
    const Status status = restore_section(restore_.service, bytes);
    if (!status.ok()) {
      return fail_restore(status.message());
    }
  }
  return Status::success();
}

// Consumes from `piece` the next header: the magic, a frame header or the end marker. A header may
// be split across pieces, so its bytes are collected in restore_.pending.
Status GroupMachine::restore_header(std::string_view& piece) {
  if (restore_.ended) {
    return fail_restore("the snapshot of a group has trailing bytes");
  }
  std::string& pending = restore_.pending;
  const uint8_t tag = static_cast<uint8_t>(pending.empty() ? piece.front() : pending.front());
  size_t header_bytes = kFrameHeaderBytes;
  if (!restore_.magic_seen) {
    header_bytes = kMagic.size() + sizeof(level_);
  } else if (tag == kEndOfSnapshotTag) {
    header_bytes = kEndBytes;
  }
  const size_t copied_bytes = std::min(header_bytes - pending.size(), piece.size());
  pending.append(piece.substr(0, copied_bytes));
  piece.remove_prefix(copied_bytes);
  if (pending.size() < header_bytes) {
    return Status::success();
  }
  const std::string header = std::exchange(pending, {});
  if (!restore_.magic_seen) {
    restore_.magic_seen = true;
    if (!header.starts_with(kMagic)) {
      return fail_restore("the data is not the snapshot of a group");
    }
    level_ = static_cast<uint8_t>(header.back());
    if (level_ > registry_.level()) {
      const std::string reason = format_too_new_message(level_, registry_.level());
      restore_begin();
      return Status(Code::kPreconditionFailed, reason);
    }
    return Status::success();
  }
  Reader reader(header);
  reader.u8();
  if (tag == kEndOfSnapshotTag) {
    restore_.ended = true;
    restore_.digest = reader.u64();
    return Status::success();
  }
  if (tag < restore_.service) {
    return fail_restore("the parts of a group's snapshot are out of order");
  }
  if (tag >= kServicesMax) {
    return fail_restore("the snapshot has a part for a service that this group does not have");
  }
  restore_.service = tag;
  restore_.frame_bytes_left = reader.u32();
  if (tag == kSessionsSection) {
    return Status::success();
  }
  AnyMachine* const machine = get_or_create_machine(static_cast<ServiceId>(tag));
  if (machine == nullptr) {
    return fail_restore("the snapshot has a part for a service that this group does not have");
  }
  if ((restore_.services_seen & 1u << tag) == 0) {
    restore_.services_seen |= 1u << tag;
    machine->restore_begin();  // the machine may have just been created
  }
  return Status::success();
}

Status GroupMachine::restore_section(uint8_t section, std::string_view bytes) {
  if (section == kSessionsSection) {
    return sessions_.restore_piece(bytes);
  }
  ASSERT(machines_[section] != nullptr);
  return machines_[section]->restore_piece(bytes);
}

Status GroupMachine::restore_end() {
  if (!restore_.ended) {
    return fail_restore("the snapshot of a group is truncated");
  }
  Status status;
  if (!MUTANT(forgotten_dedup_in_snapshot)) {
    status = sessions_.restore_end();
  }
  for (size_t number = 1; number < kServicesMax; ++number) {
    // A service that has no frame in the snapshot, because it was empty or did not exist yet, stays
    // empty.
    if (status.ok() && (restore_.services_seen & 1u << number) != 0) {
      status = machines_[number]->restore_end();
    }
  }
  if (!status.ok()) {
    return fail_restore(status.message());
  }
  if (restore_.digest != digest() && !MUTANT(forgotten_dedup_in_snapshot)) {
    return fail_restore("the snapshot of a group does not match its digest");
  }
  restore_ = {};
  return Status::success();
}

Status GroupMachine::fail_restore(std::string message) {
  restore_begin();
  return Status(Code::kCorrupted, std::move(message));
}

// ---- restoring a backup through the log ---------------------------------------------------------

Status GroupMachine::apply_restore(const RestoreStep& step, Stamp at) {
  using Kind = RestoreStep::Kind;
  if (sessions_.was_restored_by(step.id)) {
    return Status::success();  // a repeated step
  }
  if (step.kind == Kind::kBegin && (!is_staging() || staged_->id != step.id)) {
    auto machine = std::make_unique<GroupMachine>(registry_, GroupId(is_meta_group_ ? 0 : 1));
    machine->restore_begin();
    staged_ = std::make_unique<StagedRestore>(
        StagedRestore{step.id, step.only_users, std::move(machine)});
  }
  if (!is_staging() || staged_->id != step.id) {
    return Status(Code::kNotFound, "the restore has timed out, or another one has replaced it");
  }
  staged_->expires_at = at + kRestoreTimeout;
  const auto is_in_use = [](const auto& each) { return each != nullptr && each->is_in_use(); };
  Status status;
  if (step.kind != Kind::kCancel && !staged_->only_users &&
      std::ranges::any_of(hosted_machines(), is_in_use)) {
    status = Status(Code::kAlreadyExists, "the cluster is not empty");
  } else if (step.kind == Kind::kLoad) {
    status = load_staged(step);
  } else if (step.kind == Kind::kCommit && !staged_->is_complete) {
    status = Status(Code::kInvalidArgument, "the image of the group is incomplete");
  } else if (step.kind == Kind::kCommit) {
    commit_staged(at);
  }
  if (!status.ok() || step.kind == Kind::kCommit || step.kind == Kind::kCancel) {
    staged_.reset();
  }
  return status;
}

Status GroupMachine::load_staged(const RestoreStep& step) {
  StagedRestore& staged = *staged_;
  const bool is_new = step.offset == staged.bytes && !staged.is_complete;
  if (!is_new) {
    const bool is_repeat =
        step.offset <= staged.bytes && step.bytes.size() <= staged.bytes - step.offset;
    if (!is_repeat) {
      return Status(Code::kInvalidArgument, "a piece of the image is out of order");
    }
    return Status::success();
  }
  RETURN_IF_ERROR(staged.machine->restore_piece(step.bytes));
  staged.bytes += step.bytes.size();
  // Replicas would diverge if only the upgraded ones could load a backup. So a valid restore is
  // logged with the backup's format version, which halts older replicas, and raises level_ (the
  // highest version applied) on the others. Reject a backup whose version is still above level_.
  if (staged.machine->level_ > level_) {
    return Status(Code::kPreconditionFailed,
                  format_too_new_message(staged.machine->level_, level_));
  }
  staged.is_complete = step.is_last;
  if (!step.is_last) {
    return Status::success();
  }
  return staged.machine->restore_end();
}

void GroupMachine::commit_staged(Stamp at) {
  GroupMachine& restored = *staged_->machine;
  sessions_.record_restore(staged_->id, restored.sessions_, at);
  if (is_meta_group_) {
    if (AnyMachine* const meta = get_or_create_machine(ServiceId::kMeta)) {
      meta->import_from_backup(*restored.get_or_create_machine(ServiceId::kMeta),
                               staged_->only_users);
    }
    return;
  }
  if (staged_->only_users) {
    return;
  }
  for (size_t number = 1; number < kServicesMax; ++number) {
    if (machines_[number] != nullptr) {
      retired_machines_.push_back(std::move(machines_[number]));
    }
    machines_[number] = std::move(restored.machines_[number]);
  }
  machines_end_ = restored.machines_end_;
}

size_t GroupMachine::staged_bytes() const {
  if (!is_staging()) {
    return 0;
  }
  return staged_->machine->memory_bytes();
}

// ---- the whole state ----------------------------------------------------------------------------

uint64_t GroupMachine::digest() const {
  uint64_t digest = mix64(sessions_.digest());
  for (size_t number = 1; number < kServicesMax; ++number) {
    const uint64_t part = machines_[number] == nullptr ? 0 : machines_[number]->digest();
    if (part != 0) {  // an empty service adds nothing
      digest += mix64(part ^ mix64(number));
    }
  }
  return digest;
}

void GroupMachine::check_invariants() const {
  ASSERT(work_max_ <= kCommandWorkMax, "a command exceeded the work limit");
  if (is_paused_ || speculating_services_ != 0) {
    return;
  }
  sessions_.check_invariants();
  for (const auto& machine : machines_) {
    if (machine != nullptr) {
      machine->check_invariants();
    }
  }
}

bool GroupMachine::wants_compaction() const {
  return std::ranges::any_of(hosted_machines(), [](const auto& machine) {
    return machine != nullptr && machine->wants_compaction();
  });
}

void GroupMachine::compact() {
  for (const auto& machine : hosted_machines()) {
    if (machine != nullptr && !is_paused_ && speculating_services_ == 0 &&
        machine->wants_compaction()) {
      machine->compact();
    }
  }
}

size_t GroupMachine::memory_bytes() const {
  size_t bytes = sizeof(*this) + sessions_.memory_bytes() + staged_bytes();
  for (const auto& machine : machines_) {
    if (machine != nullptr) {
      bytes += machine->memory_bytes();
    }
  }
  return bytes;
}

uint64_t GroupMachine::spilled_bytes() const {
  uint64_t bytes = is_staging() ? staged_->machine->spilled_bytes() : 0;
  for (const auto& machine : machines_) {
    if (machine != nullptr) {
      bytes += machine->spilled_bytes();
    }
  }
  return bytes;
}

}  // namespace quorate::state
