// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/batching.h"

#include <algorithm>
#include <map>
#include <utility>

namespace quorate::wire {
namespace {

// A larger batch would save little. Its reply must also be short enough for the cluster to keep it
// for retries.
constexpr size_t kBatchWordsMax = 1'000;
constexpr size_t kBatchBytesMax = 512 * 1024;

struct RequestBatch {
  std::vector<RequestRef> parts;
  size_t words = 0;
  size_t bytes = 0;

  [[nodiscard]] bool accepts(const Request& request) const {
    return !request.batch_prefix.empty() && request.batch_prefix == parts.front()->batch_prefix &&
           words + request.batch_word_count <= kBatchWordsMax &&
           bytes + request.batch_part.size() <= kBatchBytesMax;
  }
  void add(RequestRef request) {
    words += request->batch_word_count;
    bytes += request->batch_part.size();
    parts.push_back(std::move(request));
  }
};

// Returns true if the batch has had no effect, and one of its parts may be the cause.
bool was_rejected(const Request& merged, Code code) {
  return !merged.has_unknown_outcome && code != Code::kUnavailable && code != Code::kTimeout &&
         code != Code::kUnknownOutcome;
}

void complete_parts(ClientCore& core, const Request& merged, const std::vector<RequestRef>& parts,
                    ParsedReply reply) {
  const bool is_rejected = !reply.ok() && was_rejected(merged, reply.status().code());
  if (reply.ok() && reply->items.size() != parts.size()) {
    reply = unexpected_reply(*reply);
  }
  for (size_t at = 0; at < parts.size(); ++at) {
    if (is_rejected || (reply.ok() && reply->items[at].integer == 0)) {
      parts[at]->batch_prefix.clear();
      core.submit(parts[at]);
    } else if (reply.ok()) {
      parts[at]->done(std::move(reply->items[at]));
    } else {
      parts[at]->done(reply.status());
    }
  }
}

RequestRef make_batch_request(ClientCore& core, RequestBatch batch) {
  const RequestRef first = batch.parts.front();
  const auto merged = std::make_shared<Request>();
  merged->slot = first->slot;
  merged->deadline = first->deadline;
  merged->is_merged = true;
  merged->word_count = batch.words;
  set_command({first->batch_prefix.begin(), first->batch_prefix.end()}, std::nullopt,
              core.next_idempotency_key(), *merged);
  for (const RequestRef& part : batch.parts) {
    merged->bytes += part->batch_part;
  }
  merged->done = [&core, &self = *merged, parts = std::move(batch.parts)](ParsedReply reply) {
    complete_parts(core, self, parts, std::move(reply));
  };
  return merged;
}

}  // namespace

void allow_batching(std::vector<std::string> command_prefix, const Words& arguments,
                    Request& request) {
  if (request.bytes.size() > kBatchBytesMax) {
    return;
  }
  request.batch_prefix = std::move(command_prefix);
  request.batch_word_count = 1 + arguments.size();
  append_words({std::to_string(arguments.size())}, request.batch_part);
  append_words(arguments, request.batch_part);
}

std::vector<RequestRef> merge_requests(ClientCore& core, std::vector<RequestRef> requests) {
  if (std::ranges::all_of(requests, [](const auto& part) { return part->batch_prefix.empty(); })) {
    return requests;
  }
  std::vector<RequestBatch> batches;
  // The index in `batches` of each hash slot's last batch.
  std::map<int, size_t> newest_batch_by_slot;
  for (RequestRef& request : requests) {
    if (request->block_time.count() !=
        0) {  // it has its own connection, and so no place in the order
      batches.emplace_back().add(std::move(request));
      continue;
    }
    const auto [last, is_first] = newest_batch_by_slot.try_emplace(request->slot);
    if (is_first || !batches[last->second].accepts(*request)) {
      last->second = batches.size();
      batches.emplace_back();
    }
    batches[last->second].add(std::move(request));
  }
  requests.clear();
  // No call may follow a batch before its reply, so only the last calls of each slot are merged.
  for (size_t at = 0; at < batches.size(); ++at) {
    const std::vector<RequestRef>& parts = batches[at].parts;
    if (parts.size() > 1 && newest_batch_by_slot.at(parts.front()->slot) == at) {
      requests.push_back(make_batch_request(core, std::move(batches[at])));
    } else {
      requests.append_range(parts);
    }
  }
  return requests;
}

}  // namespace quorate::wire
