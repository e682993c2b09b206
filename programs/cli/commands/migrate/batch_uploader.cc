// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/commands/migrate/batch_uploader.h"

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <chrono>

#include "base/format.h"
#include "base/limits.h"
#include "programs/cli/requests.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

constexpr size_t kBatchBytes = limits::kRequestBytesMax / 4;

void copy_bytes(const json::object& source, const char* name, json::object& target) {
  for (const std::string& field : {std::string(name), std::string(name) + "_base64"}) {
    if (const json::value* value = source.if_contains(field)) {
      target[field] = *value;
    }
  }
}

}  // namespace

uint64_t now_millis() {
  const auto since_epoch = std::chrono::system_clock::now().time_since_epoch();
  return static_cast<uint64_t>(
      std::chrono::duration_cast<std::chrono::milliseconds>(since_epoch).count());
}

BatchUploader::BatchUploader(CommandContext& context, std::string keyspace,
                             std::optional<uint64_t> as_of_ms)
    : context_(context), keyspace_(std::move(keyspace)), as_of_ms_(as_of_ms) {}

std::string BatchUploader::url_for(std::string path) const {
  UrlBuilder url(std::move(path));
  if (!keyspace_.empty()) {
    url.add("keyspace", keyspace_);
  }
  return url.text();
}

Status BatchUploader::begin_dry_run() {
  is_dry_run_ = true;
  return context_.call({.target = url_for("/v1/kv:stats")}).status();
}

Status BatchUploader::add(const json::object& entry) {
  json::object item;
  copy_bytes(entry, "key", item);
  if (item.empty()) {
    return Status(Code::kInvalidArgument, "the entry has no key");
  }
  const uint64_t expires_at_ms = get_number(entry, "expires_at_ms");
  const uint64_t now = expires_at_ms == 0 ? 0 : as_of_ms_.value_or(now_millis());
  const bool has_expired = expires_at_ms != 0 && expires_at_ms <= now;
  if (has_expired && skips_expired_) {
    ++expired_;
    return Status::success();
  }
  const bool is_deletion = entry.contains("gone") || has_expired;
  deletions_count_ += is_deletion ? 1 : 0;
  if (is_dry_run_) {
    stored_ += is_deletion ? 0 : 1;
    return Status::success();
  }
  if (is_deletion) {
    deleted_keys_.insert(get_bytes(item, "key"));
    deletions_.push_back(std::move(item));
    if (deletions_.size() < limits::kBatchItemsMax) {
      return Status::success();
    }
    return finish();
  }
  if (deleted_keys_.contains(get_bytes(item, "key"))) {
    // An earlier deletion of this key is still buffered. Send it now: finish() sends deletions
    // after puts, so it would otherwise delete the new value.
    RETURN_IF_ERROR(finish());
  }
  copy_bytes(entry, "value", item);
  if (const json::value* ttl = entry.if_contains("ttl"); ttl != nullptr && expires_at_ms == 0) {
    item["ttl"] = *ttl;
  } else if (expires_at_ms != 0 && !as_of_ms_.has_value()) {
    item["expires_at_ms"] = expires_at_ms;
  } else if (expires_at_ms != 0) {
    // An expiry time can be further away than the largest allowed TTL, which is a hundred years.
    // Cap the TTL, so that the server accepts it.
    const uint64_t remaining_ms = std::min<uint64_t>(expires_at_ms - now, limits::kTtlMillisMax);
    item["ttl"] = str_format("{}ms", remaining_ms);
  }
  if (!items_.empty()) {
    items_ += ",";
  }
  items_ += json::serialize(item);
  ++items_count_;
  const bool is_full = items_.size() >= kBatchBytes || items_count_ == limits::kBatchItemsMax;
  if (!is_full) {
    return Status::success();
  }
  return send_items();
}

Status BatchUploader::send_items() {
  if (items_count_ == 0) {
    return Status::success();
  }
  const Result<client::HttpResponse> response =
      context_.write({.method = "POST",
                      .target = url_for("/v1/kv:put_many"),
                      .body = "{\"items\":[" + std::exchange(items_, {}) + "]}"});
  RETURN_IF_ERROR(response);
  stored_ += std::exchange(items_count_, 0);
  return Status::success();
}

Status BatchUploader::send_deletions() {
  if (deletions_.empty()) {
    return Status::success();
  }
  deleted_keys_.clear();
  const json::object body = {{"keys", std::exchange(deletions_, {})}};
  return post(context_, url_for("/v1/kv:delete_many"), body).status();
}

Status BatchUploader::finish() {
  RETURN_IF_ERROR(send_items());
  return send_deletions();
}

}  // namespace quorate::cli
