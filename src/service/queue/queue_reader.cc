// SPDX-License-Identifier: Apache-2.0
#include "service/queue/queue_reader.h"

#include <algorithm>
#include <string>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::service::queue {
namespace {

// Iterates over the live or the dead messages of a queue.
class MessageCursor {
 public:
  MessageCursor(const Table& table, RecordKind kind, QueueIncarnation queue, MessageId after)
      : prefix_(prefix_of(kind, queue)),
        cursor_(table.at_or_after(key_of(kind, queue, after.next()))) {
    parse_id();
  }
  // Returns the id of the current message, or an unset id after the last one.
  [[nodiscard]] MessageId id() const { return id_; }
  [[nodiscard]] std::string_view record() const { return cursor_.record(); }
  void next() {
    cursor_.next();
    parse_id();
  }

 private:
  void parse_id() {
    ParsedTableKey parsed_key;
    const bool is_in_range = cursor_.valid() && cursor_.key().starts_with(prefix_);
    const bool is_valid_key = is_in_range && parse_key(cursor_.key(), parsed_key);
    ASSERT(is_valid_key == is_in_range);
    id_ = parsed_key.id;
  }

  const std::string prefix_;
  Table::Cursor cursor_;
  MessageId id_;
};

}  // namespace

MessageRecord QueueReader::message_of(MessageId id) const {
  const auto record = table_.find(key_of(RecordKind::kMessage, queue_.record.incarnation, id));
  ASSERT(record.has_value());
  return parse_trusted<MessageRecord>(*record);
}

DeliveryState QueueReader::delivery_state_of(MessageId id) const {
  const auto record =
      table_.find(key_of(RecordKind::kDeliveryState, queue_.record.incarnation, id));
  return record.has_value() ? parse_trusted<DeliveryState>(*record) : DeliveryState();
}

void QueueReader::load_spilled_body(MessageRecord& message) const {
  if (!message.spilled.none()) {
    decode_spilled(spill_.read(message.spilled), message);
  }
}

MessageView QueueReader::view(MessageId id, MessageRecord message,
                              const DeliveryState& delivery_state) const {
  load_spilled_body(message);
  return view_of(id, message, delivery_state);
}

QueueDetails QueueReader::details() const {
  QueueDetails details{.incarnation = queue_.record.incarnation,
                       .settings = queue_.record.settings,
                       .counts = queue_.counts()};
  const std::string prefix = prefix_of(RecordKind::kMessage, queue_.record.incarnation);
  const Table::Cursor first = table_.at_or_after(prefix);
  if (first.valid() && first.key().starts_with(prefix)) {
    MessageRecord oldest = parse_trusted<MessageRecord>(first.record());
    load_spilled_body(oldest);
    details.oldest_produced_at = oldest.produced_at;
  }
  return details;
}

MessagePage QueueReader::peek(const Peek& query) const {
  const uint64_t max = std::clamp<uint64_t>(query.limit, 1, limits::kBatchItemsMax);
  const RecordKind kind = query.dead ? RecordKind::kDead : RecordKind::kMessage;
  const std::string prefix = prefix_of(kind, queue_.record.incarnation);
  MessagePage page;
  size_t bytes = 0;  // an estimate for the page that is merged from all partitions
  for (Table::Cursor cursor =
           table_.at_or_after(key_of(kind, queue_.record.incarnation, query.after.next()));
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    ParsedTableKey parsed_key;
    MessageRecord message;
    DeliveryState delivery_state;
    const bool is_valid =
        parse_key(cursor.key(), parsed_key) &&
        (kind == RecordKind::kDead ? parse_dead_letter(cursor.record(), delivery_state, message)
                                   : parse(cursor.record(), message));
    ASSERT(is_valid);
    bytes += (cursor.record().size() + message.spilled.bytes) * queue_.record.settings.partitions;
    if (page.messages.size() == max || (!page.messages.empty() && bytes > limits::kScanBytesMax)) {
      page.more = true;
      break;
    }
    if (kind != RecordKind::kDead) {
      delivery_state = delivery_state_of(parsed_key.id);
    }
    page.messages.push_back(view(parsed_key.id, message, delivery_state));
  }
  return page;
}

ExportPage QueueReader::export_page(const Export& query) const {
  ExportPage page{.last_message_id = query.last_message_id};
  if (page.last_message_id.none()) {
    if (!export_messages(query.after, page)) {
      page.more = true;
      return page;
    }
    page.last_message_id = queue_.record.last_message;
  }
  page.more = !export_dedup_ids(query.after_dedup_id, page);
  return page;
}

// Fills one page of a queue's backup with live and dead messages together, in the order of their
// ids. A message keeps its id when it becomes a dead letter, so it is copied exactly once even if
// that happens between two pages.
bool QueueReader::export_messages(MessageId after, ExportPage& page) const {
  MessageCursor live(table_, RecordKind::kMessage, queue_.record.incarnation, after);
  MessageCursor dead(table_, RecordKind::kDead, queue_.record.incarnation, after);
  size_t bytes = 0;
  while (!live.id().none() || !dead.id().none()) {
    const bool is_dead = live.id().none() || (!dead.id().none() && dead.id() < live.id());
    MessageCursor& next = is_dead ? dead : live;
    MessageRecord message;
    DeliveryState delivery_state;
    const bool is_valid = is_dead ? parse_dead_letter(next.record(), delivery_state, message)
                                  : parse(next.record(), message);
    ASSERT(is_valid);
    bytes += next.record().size() + message.spilled.bytes;
    if (page.messages.size() == limits::kBatchItemsMax ||
        (!page.messages.empty() && bytes > limits::kScanBytesMax)) {
      return false;
    }
    if (!is_dead) {
      delivery_state = delivery_state_of(next.id());
    }
    page.messages.push_back({view(next.id(), message, delivery_state), message.expires_at});
    next.next();
  }
  return true;
}

bool QueueReader::export_dedup_ids(std::string_view after, ExportPage& page) const {
  const std::string prefix = prefix_of(RecordKind::kDedup, queue_.record.incarnation);
  const std::string begin = key_of(RecordKind::kDedup, queue_.record.incarnation, after);
  // The number of deduplication ids that still fit into this page of the backup.
  size_t remaining = limits::kBatchItemsMax;
  for (Table::Cursor cursor = table_.at_or_after(begin);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    if (cursor.key() == begin) {
      continue;
    }
    if (remaining-- == 0) {
      return false;
    }
    ParsedTableKey parsed_key;
    const bool is_valid_key = parse_key(cursor.key(), parsed_key);
    ASSERT(is_valid_key);
    const DedupRecord dedup = parse_trusted<DedupRecord>(cursor.record());
    page.dedup_entries.push_back({parsed_key.name, dedup.message, dedup.expires_at});
  }
  return true;
}

}  // namespace quorate::service::queue
