// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/queue_copy.h"

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <utility>

#include "base/text.h"
#include "cli/requests.h"
#include "programs/quorate/backup/cluster_copy.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

std::string path_of_queue(const std::string& name) { return "/v1/queues/" + percent_encode(name); }

Status write_block(BackupWriter& file, BlockKind kind, const json::object& body) {
  return file.write(kind, json::serialize(body));
}

// Ids of messages that came after the copy are not part of it.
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
  if (status.code() == Code::kNotFound && !names_.empty()) {  // it was removed meanwhile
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

}  // namespace quorate::cli
