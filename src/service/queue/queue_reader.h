// SPDX-License-Identifier: Apache-2.0
// QueueReader: reads the stored messages of one queue, singly or in pages for clients and backups.
//
// The results contain views into the table and the spill. They are valid until the table changes or
// SpillStore::end_reads() is called.
#pragma once

#include <string_view>

#include "service/queue/answers.h"
#include "service/queue/queue_index.h"
#include "service/queue/record.h"
#include "service/queue/verbs.h"
#include "state/spill.h"
#include "state/table.h"

namespace quorate::service::queue {

class QueueReader {
 public:
  QueueReader(const Table& table, const SpillStore& spill, const Queue& queue)
      : table_(table), spill_(spill), queue_(queue) {}

  // REQUIRES: `id` is a live message.
  [[nodiscard]] MessageRecord message_of(MessageId id) const;
  [[nodiscard]] DeliveryState delivery_state_of(MessageId id) const;
  // Loads the body of the message if it is stored in the spill, which may read from disk.
  void load_spilled_body(MessageRecord& message) const;
  // Returns the message as clients see it, including its body.
  [[nodiscard]] MessageView view(MessageId id, MessageRecord message,
                                 const DeliveryState& delivery_state) const;

  [[nodiscard]] QueueDetails details() const;
  [[nodiscard]] MessagePage peek(const Peek& query) const;
  [[nodiscard]] ExportPage export_page(const Export& query) const;

 private:
  // Both functions add items to a page of a backup, and return false if not all of them fit.
  [[nodiscard]] bool export_messages(MessageId after, ExportPage& page) const;
  [[nodiscard]] bool export_dedup_ids(std::string_view after, ExportPage& page) const;

  const Table& table_;
  const SpillStore& spill_;
  const Queue& queue_;
};

}  // namespace quorate::service::queue
