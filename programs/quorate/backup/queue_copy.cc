// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/queue_copy.h"

#include <boost/json/serialize.hpp>

#include <algorithm>
#include <utility>

#include "base/limits.h"
#include "base/text.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "kv/api/cli_upload.h"
#include "programs/quorate/backup/cluster_copy.h"
#include "programs/quorate/backup/restore_point.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

std::string path_of_queue(const std::string& name) { return "/v1/queues/" + percent_encode(name); }

Status write_block(BackupWriter& file, BlockKind kind, const json::object& body) {
  return file.write(kind, json::serialize(body));
}

// Returns the page's deduplication ids for messages up to the number `through`. Later messages are
// not in the backup, so their ids would make the restored queue drop a producer's retry.
json::array ids_through(const json::object& page, uint64_t through) {
  json::array ids;
  for (const json::value& id : get_list(page, "ids")) {
    if (get_number(id.as_object(), "number") <= through) {
      ids.push_back(id);
    }
  }
  return ids;
}

}  // namespace

Result<bool> QueueCopy::step(BackupWriter& file) {
  if (names_.empty() && is_listed_) {
    return true;
  }
  const Status status = names_.empty()        ? list_more()
                        : !place_.has_value() ? begin_queue(file)
                                              : copy_page(file);
  if (status.code() == Code::kNotFound && !names_.empty()) {  // the queue was deleted; skip it
    names_.pop_front();
    place_.reset();
    return false;
  }
  RETURN_IF_ERROR(status);
  return false;
}

Status QueueCopy::list_more() {
  Target target("/v1/queues");
  if (!listed_.empty()) {
    target.add("after", listed_);
  }
  const Result<json::object> page = ask(session_, {.target = target.text()});
  RETURN_IF_ERROR(page);
  for (const json::value& each : get_list(*page, "queues")) {
    names_.push_back(get_bytes(each.as_object(), "name"));
  }
  listed_ = names_.empty() ? listed_ : names_.back();
  is_listed_ = names_.empty() || !get_flag(*page, "more");
  return Status::success();
}

Status QueueCopy::begin_queue(BackupWriter& file) {
  const Result<json::object> info = ask(session_, {.target = path_of_queue(names_.front())});
  RETURN_IF_ERROR(info);
  json::object body;
  put_bytes(body, "queue", names_.front());
  place_ = Place();
  if (const json::value* const settings = info->if_contains("settings")) {
    body["settings"] = *settings;
    place_->partitions = std::max<uint64_t>(get_number(settings->as_object(), "partitions"), 1);
  }
  RETURN_IF_ERROR(write_block(file, BlockKind::kQueue, body));
  ++queues_;
  return Status::success();
}

Status QueueCopy::copy_page(BackupWriter& file) {
  json::object query = {
      {"after", place_->after}, {"through", place_->through}, {"partition", place_->partition}};
  put_bytes(query, "after_id", place_->after_id);
  const Result<json::object> page =
      ask(session_, {.method = "POST",
                     .target = path_of_queue(names_.front()) + "/copy",
                     .body = json::serialize(query)});
  RETURN_IF_ERROR(page);
  const json::array& messages = get_list(*page, "messages");
  const json::array& ids = get_list(*page, "ids");
  const uint64_t through = get_number(*page, "through");
  RETURN_IF_ERROR(write_block(
      file, BlockKind::kMessages,
      {{"messages", messages}, {"ids", ids_through(*page, through)}, {"through", through}}));
  messages_ += messages.size();
  place_->through = through;
  if (!messages.empty()) {
    place_->after = get_number(messages.back().as_object(), "id");
  }
  if (!ids.empty()) {
    place_->after_id = get_bytes(ids.back().as_object(), "id");
  }
  if (get_flag(*page, "more")) {
    return Status::success();
  }
  if (place_->partition + 1 < place_->partitions) {
    place_ = Place{.partition = place_->partition + 1, .partitions = place_->partitions};
    return Status::success();
  }
  names_.pop_front();
  place_.reset();
  return Status::success();
}

namespace {

namespace json = boost::json;

constexpr size_t kBatchBytes = limits::kRequestBytesMax / 4;

void copy_fields(const json::object& source, std::initializer_list<const char*> names,
                 json::object& target) {
  for (const std::string name : names) {
    for (const std::string& field : {name, name + "_base64"}) {
      if (const json::value* const value = source.if_contains(field)) {
        target[field] = *value;
      }
    }
  }
}

std::string span_text(uint64_t millis) {
  return std::to_string(std::min<uint64_t>(millis, limits::kTtlMillisMax)) + "ms";
}

// Restores queues one at a time. A queue is paused while its messages are restored, so that
// messages with the same key are delivered in order. Its size limits are set last, because the
// queue may hold more than they allow.
class QueueRestore {
 public:
  QueueRestore(Session& session, uint64_t groups, std::optional<uint64_t> then,
               RestoredQueues& restored)
      : session_(session),
        groups_(groups),
        now_(then.value_or(now_millis())),
        restored_(restored) {}

  Status begin(const json::object& block) {
    RETURN_IF_ERROR(finish());
    name_ = get_bytes(block, "queue");
    settings_ = get_object(block, "settings");
    json::object first = {{"paused", true}};
    for (const char* name : {"lease", "ttl", "dedup_window"}) {
      first[name] = span_text(get_number(settings_, std::string(name) + "_ms"));
    }
    copy_fields(settings_, {"deliveries_max", "drops_oldest"}, first);
    // Each partition needs its own Raft group, and this cluster may have fewer groups than the one
    // that was backed up.
    const uint64_t before = std::max<uint64_t>(get_number(settings_, "partitions"), 1);
    partitions_ = std::min(before, std::max<uint64_t>(groups_, 1));
    has_fewer_ = partitions_ < before;
    first["partitions"] = partitions_;
    return configure(first);
  }

  Status add(const json::object& block) {
    for (const json::value& message : get_list(block, "messages")) {
      if (std::optional<json::object> item = item_of(message.as_object())) {
        RETURN_IF_ERROR(put(messages_, *item));
        ++restored_.messages;
      }
    }
    for (const json::value& id : get_list(block, "ids")) {
      const uint64_t end = get_number(id.as_object(), "end_ms");
      if (end > now_) {
        json::object item = {{"left", std::to_string(end - now_) + "ms"}};
        copy_fields(id.as_object(), {"id", "number"}, item);
        RETURN_IF_ERROR(put_id(std::move(item)));
      }
    }
    // `through` is the last message number that the partition had assigned. It must be sent only
    // with the partition's last messages: it advances the queue's counter, so any message that is
    // restored later would get a new number instead of its original one.
    through_ = get_number(block, "through");
    const Status status = through_ == 0 ? Status::success() : send();
    through_ = 0;
    return status;
  }

  Status finish() {
    if (name_.empty()) {
      return Status::success();
    }
    if (count_ != 0) {
      RETURN_IF_ERROR(send());
    }
    json::object last;
    copy_fields(settings_, {"messages_max", "bytes_max", "paused"}, last);
    RETURN_IF_ERROR(configure(last));
    ++restored_.queues;
    name_.clear();
    return Status::success();
  }

 private:
  [[nodiscard]] uint64_t age_of(const json::object& message, const char* name) const {
    const uint64_t at = get_number(message, name);
    return now_ > at ? now_ - at : 0;
  }
  // Converts a message from the backup into an item of the restore request. Returns nullopt if the
  // message has expired.
  [[nodiscard]] std::optional<json::object> item_of(const json::object& message) const {
    json::object item = {{"number", get_number(message, "id")},
                         {"age", span_text(age_of(message, "produced_at_ms"))}};
    copy_fields(message, {"body", "key", "headers", "priority", "deliveries"}, item);
    const std::string state = get_bytes(message, "state");
    if (state == "dead") {
      item["dead_for"] = span_text(age_of(message, "until_ms"));
      return item;
    }
    if (const uint64_t end = get_number(message, "expires_at_ms"); end != 0) {
      if (end <= now_) {
        return std::nullopt;
      }
      item["ttl"] = span_text(end - now_);
    }
    if (const uint64_t until = get_number(message, "until_ms");
        state == "delayed" && until > now_) {
      item["delay"] = span_text(until - now_);
    }
    return item;
  }

  // Restores one deduplication id. Its message number determines the partition that stores it. If
  // the queue now has fewer partitions, a producer's retry may reach any of them, so the id is sent
  // to each partition, with a made-up number that maps to that partition.
  Status put_id(json::object item) {
    if (!has_fewer_) {
      return put(ids_, item);
    }
    for (uint64_t partition = 0; partition < partitions_; ++partition) {
      item["number"] = partitions_ + partition;
      RETURN_IF_ERROR(put(ids_, item));
    }
    return Status::success();
  }
  Status put(std::string& items, const json::object& item) {
    items += (items.empty() ? "" : ",") + json::serialize(item);
    ++count_;
    const bool is_full =
        messages_.size() + ids_.size() >= kBatchBytes || count_ == limits::kBatchItemsMax;
    return is_full ? send() : Status::success();
  }
  Status send() {
    count_ = 0;
    return write("POST", "/restore",
                 R"({"messages":[)" + std::exchange(messages_, {}) + R"(],"ids":[)" +
                     std::exchange(ids_, {}) + R"(],"through":)" + std::to_string(through_) + "}");
  }
  Status configure(const json::object& settings) {
    return write("PUT", "", json::serialize(settings));
  }
  Status write(const char* method, const std::string& verb, std::string body) {
    const Status status = session_
                              .write({.method = method,
                                      .target = "/v1/queues/" + percent_encode(name_) + verb,
                                      .body = std::move(body)})
                              .status();
    return status.ok() ? status
                       : status.saying(status.message() + "; the queue " + shown(name_) +
                                       " is incomplete and paused. Restore into an "
                                       "empty cluster again");
  }

  Session& session_;
  const uint64_t groups_;
  const uint64_t now_;
  RestoredQueues& restored_;
  std::string name_;  // the queue that is being restored; empty if there is none
  json::object settings_;
  uint64_t partitions_ = 1;
  bool has_fewer_ = false;  // the queue gets fewer partitions than it had in the backup
  std::string messages_;    // the messages for the next request, as comma-separated JSON
  std::string ids_;
  size_t count_ = 0;      // number of items in messages_ and ids_ together
  uint64_t through_ = 0;  // the partition's last message number; 0 except in its last request
};

}  // namespace

Status restore_queues(Session& session, const std::string& backup, std::optional<uint64_t> then,
                      RestoredQueues& restored) {
  Result<BackupReader> file = BackupReader::open(backup);
  RETURN_IF_ERROR(file);
  const Result<ClusterShape> shape = shape_of(session);
  RETURN_IF_ERROR(shape);
  QueueRestore queues(session, shape->groups, then, restored);
  for (;;) {
    const Result<std::optional<Block>> block = file->next();
    RETURN_IF_ERROR(block);
    if (!block->has_value()) {
      return queues.finish();
    }
    const BlockKind kind = (*block)->kind;
    if (kind == BlockKind::kQueue || kind == BlockKind::kMessages) {
      const json::value body = parse_json((*block)->body);
      RETURN_IF_ERROR(kind == BlockKind::kQueue ? queues.begin(body.as_object())
                                                : queues.add(body.as_object()));
    }
  }
}

}  // namespace quorate::cli
