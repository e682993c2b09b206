// SPDX-License-Identifier: Apache-2.0
#include "node/storage/group_log.h"

#include <iterator>

#include "base/assert.h"
#include "base/format.h"
#include "base/mutant.h"
#include "node/runtime/peers.h"
#include "node/storage/flush_wait_queue.h"
#include "node/storage/storage.h"

namespace quorate::node {
namespace {

wal::StoredHardState state_of(const raft::HardState& state) {
  return {state.term, state.vote, state.commit};
}

// Converts a WAL record to a Raft entry. The payload is moved out of `record`.
raft::Entry entry_of(wal::Record& record) {
  return {record.index, record.term, static_cast<raft::EntryKind>(record.kind), record.timestamp,
          std::move(record.payload)};
}

}  // namespace

// Proposes a command. If the followers are up to date, a fast path sends and appends the entry
// directly, without going through Raft's batch of pending work (Ready).
Result<Index> GroupLog::propose(Buffer payload, Stamp timestamp, Instant now) {
  storage_.wal().prefetch(id_);
  raft::SingleAppend append;
  append.timestamp = timestamp;
  append.payload = std::move(payload);
  raft::AppendRecipients followers;
  raft::ReadyState ready_state;
  if (!raft_.propose_single(append, followers, ready_state, now)) {
    return raft_.propose(raft::EntryKind::kCommand, append.timestamp, std::move(append.payload),
                         now);
  }
  outboxes_.send(id_, append, followers);
  append_single(append, ready_state);
  flushes_.add({id_, replica_serial_, ready_state.persist_through});
  raise_commit(ready_state.commit);
  return append.previous.next();
}

bool GroupLog::try_accept_single(const raft::SingleAppend& append, NodeId from, Instant now) {
  storage_.wal().prefetch(id_);
  raft::ReadyState ready_state;
  if (!raft_.accept_single(append, from, ready_state, now)) {
    return false;
  }
  append_single(append, ready_state);
  const raft::AppendAck ack{append.term, append.previous.next(), append.round};
  // The acknowledgement must wait until the entry is durable.
  flushes_.add({id_, replica_serial_, ready_state.persist_through, from, ack});
  if (MUTANT(single_ack_before_persist)) {
    outboxes_.send(id_, ack, from);
  }
  raise_commit(ready_state.commit);
  return true;
}

void GroupLog::append_single(const raft::SingleAppend& append,
                             const raft::ReadyState& ready_state) {
  constexpr auto kKind = static_cast<uint8_t>(raft::EntryKind::kCommand);
  const wal::Record record{append.previous.next(), append.term, kKind, append.timestamp,
                           append.payload};
  wal::StoredHardState state;
  if (ready_state.hard_state.has_value()) {
    state = state_of(*ready_state.hard_state);
  }
  storage_.wal().append(id_, ready_state.hard_state.has_value() ? &state : nullptr, {&record, 1});
}

void GroupLog::handle_ready(raft::Ready& ready) {
  send(ready.messages);
  if (ready.must_persist()) {
    std::vector<wal::Record>& records = context_.records;
    ASSERT(records.empty(), "another group has left its entries in the shared buffer");
    for (const raft::Entry& entry : ready.entries) {
      records.push_back({entry.index, entry.term, static_cast<uint8_t>(entry.kind), entry.timestamp,
                         entry.payload});
    }
    const wal::StoredHardState state =
        ready.hard_state ? state_of(*ready.hard_state) : wal::StoredHardState();
    storage_.wal().append(id_, ready.hard_state ? &state : nullptr, records);
    records.clear();
    flushes_.add({id_, replica_serial_, ready.persist_through}, ready.after_persist);
  }
  raise_commit(ready.commit);
}

void GroupLog::on_persisted(const raft::PersistPoint& point,
                            std::span<const raft::Message> after_persist, Instant now) {
  ASSERT(!flushes_.is_in_progress(), "these messages must wait for the end of their flush");
  send(after_persist);
  raft_.on_persisted(point, now);
}

void GroupLog::send(std::span<const raft::Message> messages) {
  for (const raft::Message& message : messages) {
    outboxes_.send(id_, message);
  }
}

const raft::Entry* GroupLog::read_for_apply(Index next, Instant now) {
  ASSERT(next <= commit_);
  constexpr size_t kReadBytes = 1024 * 1024;
  ++context_.counters.log_reads;
  Result<std::vector<wal::Record>> records = storage_.wal().read(id_, next, commit_, kReadBytes);
  if (!records.ok()) {
    // Applying pauses at the unreadable entry until Raft has fetched a copy from a peer.
    on_unreadable(next, records.status(), now);
    return nullptr;
  }
  replay_buffer_.clear();
  std::transform(records->rbegin(), records->rend(), std::back_inserter(replay_buffer_), entry_of);
  if (replay_buffer_.empty()) {
    return nullptr;
  }
  return &replay_buffer_.back();
}

Result<raft::Entries> GroupLog::read_range(Index first, Index last, Instant now) {
  constexpr size_t kReadBytes = 1024 * 1024;
  raft::Entries entries;
  // Try Raft's in-memory cache first. A backup job that reads recent entries then needs no disk
  // read.
  for (size_t bytes = 0; first + entries.size() <= last;) {
    const raft::Entry* const cached = raft_.entry_at(first + entries.size());
    if (cached != nullptr) {
      bytes += sizeof(*cached) + cached->payload.size();
    }
    if (cached == nullptr || (bytes > kReadBytes && !entries.empty())) {
      break;
    }
    entries.push_back(*cached);
  }
  if (!entries.empty()) {
    return entries;
  }
  Result<std::vector<wal::Record>> records = storage_.wal().read(id_, first, last, kReadBytes);
  if (first >= raft_.first_index()) {
    on_unreadable(first, records.status(), now);
  }
  RETURN_IF_ERROR(records);
  for (wal::Record& record : *records) {
    entries.push_back(entry_of(record));
  }
  return entries;
}

raft::Entry GroupLog::extract_entry(const raft::Entry& entry) {
  raft::Entry copy = entry;
  if (!replay_buffer_.empty() && &entry == &replay_buffer_.back()) {
    replay_buffer_.pop_back();
  }
  return copy;
}

// Reads the entries that Raft has requested for lagging followers. Raft may request the next ones
// at once; those wait for the next call, so that other groups can run in between.
void GroupLog::serve_reads(Instant now) {
  for (const raft::LogReadRequest& read : std::exchange(reads_, {})) {
    ++context_.counters.log_reads;
    raft::Entries entries;
    Result<std::vector<wal::Record>> records =
        storage_.wal().read(id_, read.first, read.last, read.bytes_max);
    if (records.ok()) {
      entries.reserve(records->size());
      for (wal::Record& record : *records) {
        entries.push_back(entry_of(record));
      }
    }
    on_unreadable(read.first, records.status(), now);
    raft_.on_log_read(read.peer, read.first, std::move(entries), now);
  }
}

// Handles a failed WAL read. A corrupted entry is reported to Raft, which fetches it from a peer.
// kUnavailable means that the disk could not read the cluster's only copy of the entry. This node
// then stops, and retries the read at its next start. Any other status is ignored.
void GroupLog::on_unreadable(Index index, const Status& status, Instant now) {
  if (status.code() == Code::kUnavailable) {
    storage_.fail(status.with_message(
        str_format("entry {} of group {} cannot be read, and no other node has it: {}", index, id_,
                   status.message())));
  }
  if (status.code() == Code::kCorrupted) {
    ++context_.counters.holes_found;
    raft_.on_hole({index, index}, now);
  }
}

void GroupLog::retain_paused_entry(raft::Entry entry) {
  replay_buffer_.push_back(std::move(entry));
}

void GroupLog::add_reads(std::span<const raft::LogReadRequest> reads) {
  reads_.append_range(reads);
}

}  // namespace quorate::node
