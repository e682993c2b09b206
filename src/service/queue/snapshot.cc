// SPDX-License-Identifier: Apache-2.0
#include "service/queue/snapshot.h"

#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "service/queue/record.h"

namespace quorate::service::queue {
namespace {

// The maximum size of one table entry in a snapshot, including the message body that follows it.
constexpr size_t kSnapshotEntryBytesMax = 2 * limits::kValueBytesMax;

// Describes the next item in the bytes of a snapshot: a table entry or the snapshot's trailer.
struct SnapshotItemSize {
  size_t bytes = 0;  // encoded size; 0 if the entry is incomplete or malformed
  SpillHandle body_handle = {};
};

SnapshotItemSize measure_first_entry(std::string_view snapshot_bytes) {
  Reader reader(snapshot_bytes);
  const uint64_t key_size_plus_one = reader.varint();
  if (key_size_plus_one == 0) {  // the trailer: a count and a digest
    (void)reader.varint();
    (void)reader.u64();
    return {.bytes = reader.ok() ? snapshot_bytes.size() - reader.remaining() : 0};
  }
  const uint64_t record_bytes = reader.varint();
  const std::string_view key = reader.raw(static_cast<size_t>(key_size_plus_one - 1));
  const std::string_view record = reader.raw(static_cast<size_t>(record_bytes));
  return reader.ok() ? SnapshotItemSize{snapshot_bytes.size() - reader.remaining(),
                                        spilled_body_of(key, record)}
                     : SnapshotItemSize();
}

// Wraps a snapshot of the table, and inserts the long message bodies, which are stored separately
// in the SpillStore. The SpillStore is pinned meanwhile, because the snapshot still needs the
// bodies of messages that are deleted after it began.
class SnapshotWithBodies final : public SnapshotSource {
 public:
  SnapshotWithBodies(SpillStore& spill, std::unique_ptr<SnapshotSource> table)
      : spill_(spill), table_(std::move(table)) {
    spill_.pin();
  }
  ~SnapshotWithBodies() override {
    table_.reset();
    spill_.unpin();
  }

  // If a message body is corrupted on disk, the process is about to exit. Until then, next() keeps
  // returning true, so that the damaged snapshot is never taken for complete.
  bool next(size_t bytes_target, std::string& out) override {
    if (remaining_.empty() && has_more_) {
      piece_.clear();
      has_more_ = table_->next(bytes_target, piece_);
      remaining_ = piece_;
    }
    const size_t end = out.size() + bytes_target;
    while (!remaining_.empty() && out.size() < end && !spill_.is_damaged()) {
      const SnapshotItemSize entry = measure_first_entry(remaining_);
      ASSERT(entry.bytes != 0, "a chunk of the table's snapshot ends inside an entry");
      out.append(remaining_.substr(0, entry.bytes));
      remaining_.remove_prefix(entry.bytes);
      if (!entry.body_handle.none()) {
        (void)spill_.read_into(entry.body_handle, out);
      }
    }
    return has_more_ || !remaining_.empty() || spill_.is_damaged();
  }

 private:
  SpillStore& spill_;
  std::unique_ptr<SnapshotSource> table_;
  std::string piece_;
  std::string_view remaining_;  // the unprocessed part of piece_
  bool has_more_ = true;
};

}  // namespace

std::unique_ptr<SnapshotSource> snapshot_of(Table& table, SpillStore& spill) {
  return std::make_unique<SnapshotWithBodies>(spill, table.freeze());
}

Status SnapshotParser::parse(std::string_view piece, const OnEntry& on_entry) {
  buffer_.append(piece);
  std::string_view remaining = buffer_;
  while (!remaining.empty()) {
    const SnapshotItemSize entry = measure_first_entry(remaining);
    const std::string_view rest = remaining.substr(entry.bytes);
    const bool is_complete = entry.bytes != 0 && rest.size() >= entry.body_handle.bytes;
    if (!is_complete && remaining.size() <= kSnapshotEntryBytesMax) {
      break;  // the entry continues in the next piece
    }
    // Bytes that cannot be a valid entry are passed on too, so that the table reports the error.
    const Entry next = {.table_entry = is_complete ? remaining.substr(0, entry.bytes) : remaining,
                        .body_handle = entry.body_handle,
                        .body_bytes = rest.substr(0, entry.body_handle.bytes)};
    RETURN_IF_ERROR(on_entry(next));
    remaining = is_complete ? rest.substr(entry.body_handle.bytes) : std::string_view();
  }
  buffer_.erase(0, buffer_.size() - remaining.size());
  return Status::success();
}

SpillHandle spilled_body_of(std::string_view key, std::string_view record) {
  ParsedTableKey parsed_key;
  MessageRecord message;
  DeliveryState delivery_state;
  if (!parse_key(key, parsed_key)) {
    return {};
  }
  const bool is_message =
      (parsed_key.kind == RecordKind::kMessage && parse(record, message)) ||
      (parsed_key.kind == RecordKind::kDead && parse_dead_letter(record, delivery_state, message));
  return is_message ? message.spilled : SpillHandle();
}

}  // namespace quorate::service::queue
