// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/backed_keys.h"

#include "base/mutant.h"
#include "kv/verbs/markers.h"

namespace quorate::kv {
namespace {

Status error_in_marker(std::string_view value) {
  Reader reader(value.substr(kMarkerBytes));
  return state::decode_status(reader);
}

// Evaluates the conditions kAbsent and kPresent, for which the key must have been fetched.
Status check_existence(const WriteCondition& condition, const Item& item) {
  const Marker marker = marker_of(item.value);
  if (!item.found() || marker == Marker::kFetching) {
    return Status(Code::kUnavailable, "the key has not been read from the backing store; retry");
  }
  if (marker == Marker::kFailed && error_in_marker(item.value).code() != Code::kTooLarge) {
    return error_in_marker(item.value);
  }
  return condition.check({.found = marker != Marker::kAbsent});
}

}  // namespace

Answer BackedKeys::run(const Put& command, const ApplyContext& context) {
  using Kind = WriteCondition::Kind;
  RETURN_IF_ERROR(keys_.keyspaces().check_not_dropped(command.keyspace));
  const Marker marker = marker_of(command.value);
  const Kind kind = command.condition.kind;
  Item current;
  if (kind != Kind::kNone) {
    current = queries_.get(command.keyspace, command.key, context.at);
  }
  Put put = command;
  if (marker != Marker::kFetching && (kind == Kind::kAbsent || kind == Kind::kPresent)) {
    RETURN_IF_ERROR(check_existence(command.condition, current));
    put.condition = {};
  }
  // No client learns the revision of the marker kFetching.
  const bool is_fill = kind == Kind::kModRevision && marker_of(current.value) == Marker::kFetching;
  const bool is_write = !is_fill && (marker == Marker::kNone || marker == Marker::kAbsent);
  if (is_write) {
    RETURN_IF_ERROR(admit_write(command.keyspace, marker == Marker::kAbsent));
  }
  PutResult result;
  RETURN_IF_ERROR(commands_.put(put, context, result));
  if (is_write) {
    buffer_write(command.keyspace, command.key, command.value, context);
  } else if (marker == Marker::kFetching && !sequencer_.is_speculating()) {
    backlog_of(command.keyspace).loads.push_back({std::string(put.key), result.revision.value()});
    wake_worker(true);
  }
  return result;
}

Answer BackedKeys::run(const PutMany& command, const ApplyContext& context) {
  RETURN_IF_ERROR(admit_write(command.keyspace, false));
  Answer answer = commands_.run(command, context);
  if (std::holds_alternative<PutManyResult>(answer)) {
    for (const PutMany::Item& item : command.items) {
      buffer_write(command.keyspace, item.key, item.value, context);
    }
  }
  return answer;
}

// The errors are temporary, so that a retry with the same idempotency key runs again.
Status BackedKeys::admit_write(KeyspaceId keyspace, bool is_removal) const {
  const BackingMode mode = mode_of(keyspace);
  if (mode == BackingMode::kClosed) {
    return Status(Code::kUnavailable, "the region is being removed");
  }
  if (buffer_->delegate != nullptr) {
    RETURN_IF_ERROR(
        buffer_->delegate->check_backing(keyspace.value(), mode == BackingMode::kWriteBack));
  }
  const state::Backlog* const backlog = find_backlog(keyspace);
  if (backlog == nullptr) {
    return Status::success();
  }
  // Write-back continues during an outage. A removal may free the space that the store lacks.
  const Code code = backlog->failure.code();
  const bool is_outage =
      code == Code::kUnavailable || code == Code::kTimeout || code == Code::kUnknownOutcome;
  if (code != Code::kOk && (is_outage ? mode == BackingMode::kWriteThrough : !is_removal)) {
    return Status(Code::kUnavailable,
                  "the region cannot save earlier writes: " + backlog->failure.message());
  }
  if (backlog->is_full()) {
    return Status(Code::kUnavailable, "the backing store cannot keep up with the writes; retry");
  }
  return Status::success();
}

void BackedKeys::buffer_write(KeyspaceId keyspace, std::string_view key, std::string_view value,
                              const ApplyContext& context) {
  if (sequencer_.is_speculating()) {
    return;
  }
  state::Backlog::Write write{.is_removal = marker_of(value) == Marker::kAbsent};
  if (!write.is_removal) {
    write.value = value;
    write.expires = keys_.read(keyspace, key, context.at).item.expires;
  }
  state::Backlog& backlog = backlog_of(keyspace);
  backlog.add(key, std::move(write), context.index, context.at);
  wake_worker(!backlog.is_delayed);
}

void BackedKeys::on_settings_changed(KeyspaceId keyspace) {
  if (find_backlog(keyspace) != nullptr) {
    backlog_of(keyspace).is_dropped = !keys_.keyspaces().is_live(keyspace);
    wake_worker(true);
  }
}

Answer BackedKeys::answer(const Get& query, Stamp now) const {
  RETURN_IF_ERROR(keys_.keyspaces().check_not_dropped(query.keyspace));
  Item item = queries_.get_keeping_earlier_values({query.keyspace, query.key}, now);
  const Marker marker = marker_of(item.value);
  if (!item.found() || marker == Marker::kFetching) {
    return PendingItem{item.found() ? PendingReason::kFetching : PendingReason::kUnknown,
                       query.key};
  }
  if (marker == Marker::kFailed) {
    return error_in_marker(item.value);
  }
  if (marker == Marker::kAbsent) {
    item = {};
  } else if (!query.with_value) {
    item.value = {};
  }
  const state::Backlog* const backlog = find_backlog(query.keyspace);
  if (backlog != nullptr && !backlog->is_delayed && backlog->find(query.key) != nullptr &&
      !MUTANT(cache_reads_return_unsaved_values)) {  // [27]
    return PendingItem{PendingReason::kUnsaved, query.key, item};
  }
  return final_answer(item);
}

Answer BackedKeys::answer(const CheckSaved& query) const {
  if (!contains(query.keyspace) || !keys_.keyspaces().is_live(query.keyspace)) {
    return Status(Code::kUnavailable, "the region has been removed");
  }
  if (query.index < buffer_->first_index && !MUTANT(cache_new_leader_confirms_saves)) {  // [28]
    return Status(Code::kUnavailable, "the leader has changed before the write was saved");
  }
  const state::Backlog* const backlog = find_backlog(query.keyspace);
  if (backlog == nullptr || backlog->is_saved(query.index)) {
    return AdminResult{1};
  }
  RETURN_IF_ERROR(backlog->failure);
  return AdminResult{0};
}

const state::Backlog* BackedKeys::find_backlog(KeyspaceId keyspace) const {
  if (buffer_ == nullptr || !buffer_->backlogs.contains(keyspace.value())) {
    return nullptr;
  }
  return &buffer_->backlogs.at(keyspace.value());
}

state::Backlog& BackedKeys::backlog_of(KeyspaceId keyspace) {
  state::Backlog& backlog = buffer_->backlogs[keyspace.value()];
  backlog.is_delayed = mode_of(keyspace) == BackingMode::kWriteBack;
  return backlog;
}

void BackedKeys::wake_worker(bool is_urgent) const {
  if (buffer_->delegate != nullptr) {
    buffer_->delegate->on_work(is_urgent);
  }
}

}  // namespace quorate::kv
