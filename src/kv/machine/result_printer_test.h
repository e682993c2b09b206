// SPDX-License-Identifier: Apache-2.0
// Test support: formats the machine's answers for transcripts.
#pragma once

#include <string>
#include <variant>
#include <vector>

#include "base/time.h"
#include "kv/verbs/index_key.h"
#include "kv/verbs/results.h"
#include "redis/wire/reply_element.h"

namespace quorate::kv {

class AnswerPrinter {
 public:
  // Expiry times are shown relative to `now`.
  explicit AnswerPrinter(Stamp now) : now_(now) {}

  // Takes an Answer or a TranslatedResult.
  template <class Variant>
  std::string text_of(const Variant& answer) const {
    return std::visit([this](const auto& fields) { return show_one(fields); }, answer);
  }

 private:
  static std::string text(uint64_t number) { return std::to_string(number); }

  static std::string seconds(Duration duration) {
    const int64_t millis = duration.millis();
    return millis % 1'000 == 0 ? std::to_string(millis / 1'000) + "s"
                               : std::to_string(millis) + "ms";
  }

  std::string ends(Stamp expires) const {
    return expires == Stamp::never() ? "" : " ends in " + seconds(expires - now_);
  }
  std::string show(const Item& item) const {
    if (!item.found()) {
      return "-";
    }
    return (item.key.empty() ? "" : std::string(item.key) + " = ") + std::string(item.value) +
           " (version " + text(item.version) + ", created " + text(item.created.value()) +
           ", modified " + text(item.modified.value()) + ")" + ends(item.expires);
  }
  std::string previous(const Item& item) const { return item.found() ? ", was " + show(item) : ""; }

  std::string show_one(const Status& status) const { return status.to_string(); }
  std::string show_one(const GetResult& found) const { return show(found.item); }
  std::string show_one(const PendingItem& pending) const { return "pending " + show(pending.item); }
  std::string show_one(const PutResult& written) const {
    return "revision " + text(written.revision.value()) + ", version " + text(written.version) +
           ", " + text(written.value_bytes) + " bytes" + previous(written.previous);
  }
  std::string show_one(const DeleteResult& removed) const {
    return "removed " + text(removed.count) + ", revision " + text(removed.revision.value()) +
           (removed.more ? ", more are left" : "") + previous(removed.previous);
  }
  std::string show_one(const TouchResult& touched) const {
    return "touched " + text(touched.count) + ends(touched.expires);
  }
  std::string show_one(const IncrementResult& counted) const {
    return std::to_string(counted.value) + " (revision " + text(counted.revision.value()) +
           ", version " + text(counted.version) + ")";
  }
  std::string show_one(const RedisBatchResult& result) const {
    std::string shown;
    std::string_view replies = result.replies;
    for (redis::ReplyElement element; redis::consume_element(replies, element);) {
      shown.append(shown.empty() ? "" : " ").append(1, element.kind).append(element.text);
    }
    return shown;
  }
  std::string show_one(const PutManyResult& stored) const {
    return "stored " + text(stored.count) + ", revision " + text(stored.revision.value());
  }
  std::string show_one(const GetManyResult& items) const { return show_items(items.items); }
  std::string show_items(const std::vector<Item>& items) const {
    std::string lines;
    for (const Item& item : items) {
      lines += show(item) + "\n";
    }
    return lines;
  }
  std::string show_one(const ScanPage& page) const {
    return show_items(page.items) +
           (page.resume.empty() ? "end" : "more behind " + std::string(page.resume));
  }
  std::string show_one(const FindResult& hits) const {
    std::string lines;
    for (const IndexHit& hit : hits.hits) {
      lines += std::string(hit.key()) +
               (hit.item.value.empty() ? "" : " = " + std::string(hit.item.value)) + "\n";
    }
    return lines +
           (hits.resume.empty()
                ? "end"
                : "more behind " + std::string(hits.resume.substr(ordered_size(hits.resume))));
  }
  std::string show_one(const IndexList& list) const {
    static const char* const kStages[] = {"building", "ready", "clearing", "failed", "dropping"};
    std::string lines;
    for (const IndexList::Index& index : list.indexes) {
      lines += std::string(index.name) + " on " + std::string(index.path) +
               (index.unique ? ", unique" : "") + ": " + kStages[static_cast<int>(index.stage)] +
               ", " + text(index.entries) + " entries" +
               (index.cursor.empty() ? "" : ", at " + std::string(index.cursor)) + "\n";
    }
    return lines + text(list.indexes.size()) + " indexes";
  }
  std::string show_one(const TxnResult& done) const {
    std::string lines = done.conditions_met ? "held\n" : "did not hold\n";
    for (const TxnOpResult& answer : done.answers) {
      lines += "  " + std::visit([&](const auto& it) { return show_one(it); }, answer) + "\n";
    }
    return lines;
  }
  std::string show_one(const RateLimitResult& result) const {
    return (result.allowed ? "allowed, " : "refused, ") + text(result.tokens_left) + " left" +
           (result.allowed ? "" : ", retry after " + seconds(result.retry_after)) +
           ", full after " + seconds(result.full_after);
  }
  std::string show_one(const ChangeList& list) const {
    static const char* const kKinds[] = {"put", "delete", "expire"};
    std::string lines;
    for (const Change& change : list.changes) {
      lines += text(change.revision.value()) + " " + kKinds[static_cast<int>(change.kind)] + " " +
               std::string(change.key);
      lines += change.kind == Change::Kind::kPut
                   ? " = " + std::string(change.value) + " (version " + text(change.version) + ")"
                   : "";
      lines += change.had_previous ? ", was " + std::string(change.previous) : "";
      lines += "\n";
    }
    return lines + "through " + text(list.resume_after.value()) + " of " +
           text(list.revision.value());
  }
  std::string show_one(const ChangeFeedPage& feed_page) const {
    static const char* const kKinds[] = {"put",    "delete", "expire", "touch",
                                         "settle", "drop",   "index",  "unindex"};
    std::string lines;
    for (const ChangeFeedPage::Entry& entry : feed_page.entries) {
      const Change& change = entry.change;
      lines += text(change.revision.value()) + " " + text(entry.keyspace.value()) + " " +
               kKinds[static_cast<int>(change.kind)] + " " + std::string(change.key);
      lines += change.value.empty() ? "" : " = " + std::string(change.value);
      lines += change.version == 0 ? "" : " (version " + text(change.version) + ")";
      lines += "\n";
    }
    return lines + "through " + text(feed_page.resume_after.value()) + " of " +
           text(feed_page.revision.value());
  }
  std::string show_one(const KeyspaceUsage& usage) const {
    return text(usage.keys) + " keys, " + text(usage.bytes) + " bytes, " + text(usage.expiring) +
           " ending, revision " + text(usage.revision.value()) + ", history after " +
           text(usage.history_begin.value()) +
           (usage.saved_bytes == 0 ? "" : ", saved " + text(usage.saved_bytes));
  }
  std::string show_one(const AdminResult& result) const {
    return result.steps == 0 ? "as it was" : "done in " + text(result.steps);
  }
  std::string show_one(const ExpireResult& expired) const {
    return "expired " + text(expired.count);
  }

  const Stamp now_;
};

}  // namespace quorate::kv
