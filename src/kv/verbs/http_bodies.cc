// SPDX-License-Identifier: Apache-2.0
#include "kv/verbs/http_bodies.h"

namespace quorate::kv {
namespace {

ResponseItem previous_item_response(const Item& item) {
  if (!item.found()) {
    return ResponseItem();
  }
  return ResponseItem::of({}, item, true);
}

}  // namespace

ResponseItem ResponseItem::of(std::string_view key, const Item& item, bool with_value) {
  return {.key = key,
          .value = item.value,
          .type = item.is_collection() ? redis::name_of(item.type) : "",
          .count = item.is_collection() ? item.count : 0,
          .version = item.version,
          .created = item.created,
          .modified = item.modified,
          .bytes = item.value_bytes,
          .expires = item.expires,
          .has_value = with_value && !item.is_collection(),
          .is_null = !item.found()};
}

PutResponse PutResponse::of(const PutResult& put_result, const ResponseOptions&) {
  return {put_result.version, put_result.revision, previous_item_response(put_result.previous)};
}

DeleteResponse DeleteResponse::of(const DeleteResult& removed, const ResponseOptions&) {
  return {removed.count, removed.revision, previous_item_response(removed.previous)};
}

ItemsResponse ItemsResponse::of(const GetManyResult& found, const ResponseOptions& options) {
  ItemsResponse response;
  response.items.reserve(found.items.size());
  for (size_t at = 0; at < found.items.size() && at < options.keys.size(); ++at) {
    response.items.push_back(
        ResponseItem::of(options.keys[at], found.items[at], options.with_values));
  }
  return response;
}

PageResponse PageResponse::of(const ScanPage& page, const ResponseOptions& options) {
  PageResponse response{.resume = page.resume};
  response.items.reserve(page.items.size());
  for (const Item& item : page.items) {
    response.items.push_back(ResponseItem::of(item.key, item, options.with_values));
  }
  return response;
}

PageResponse PageResponse::of(const FindResult& page, const ResponseOptions& options) {
  PageResponse response{.resume = page.resume};
  response.items.reserve(page.hits.size());
  for (const IndexHit& hit : page.hits) {
    response.items.push_back(ResponseItem::of(hit.key(), hit.item, options.with_values));
  }
  return response;
}

IndexesResponse IndexesResponse::of(const IndexList& list, const ResponseOptions&) {
  IndexesResponse response;
  for (const IndexList::Index& index : list.indexes) {
    // Building a unique index fails if two keys have the same value. `cursor` is then the
    // conflicting key, which the client should see. During a build, `cursor` only tracks progress,
    // and is not reported.
    const bool has_failed =
        index.stage == IndexStage::kClearing || index.stage == IndexStage::kFailed;
    response.indexes.push_back({index.name, index.path, index.unique, index.stage, index.entries,
                                has_failed ? index.cursor : ""});
  }
  return response;
}

}  // namespace quorate::kv
