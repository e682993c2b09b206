// SPDX-License-Identifier: Apache-2.0
// GatheredAnswers: the answers of several groups to one query.
//
// Each answer must be kept until the last one has arrived. Its encoded bytes are stored, because a
// decoded answer only holds views into those bytes. There may be thousands of groups, so to limit
// memory, the stored answers are merged whenever their total size exceeds kGatheredBytesMax.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/limits.h"
#include "base/when_all.h"
#include "state/proposer.h"

namespace quorate::verb {

inline constexpr size_t kGatheredBytesMax = 2 * limits::kRequestBytesMax;

struct GatheredAnswers {
  Status failure;
  AnswerOrigin origin;  // after a failure, that of the group that has failed
  // The encoded answer of each group; empty if it has not arrived, or was merged into another
  // answer.
  std::vector<std::string> answers;
  size_t bytes = 0;
  // Called to save memory when `bytes`, the total size of `answers`, exceeds kGatheredBytesMax.
  // Merges the answers that have arrived into one, and updates `bytes`.
  UniqueFunction<void(GatheredAnswers&)> merge;
};

// Merges the metadata of one group's answer (`part`) into the metadata of the combined answer
// (`combined`). The combined answer is as stale as its stalest part.
inline void merge_origin(const AnswerOrigin& part, AnswerOrigin& combined) {
  combined.group = part.group;
  combined.index = part.index;
  combined.node = part.node;
  combined.staleness = std::max(combined.staleness, part.staleness);
}

// Sets up `gathered` to merge answers that are pages of one list, such as a listing of queues from
// each group. `codec` must provide the type Page and the methods decode(bytes, page, failure),
// merge(pages) and encode(page, bytes). Returns the function for WhenAll::then(), which passes the
// merged page to `done`.
template <class PageCodec, class Done>
[[nodiscard]] auto gather_pages(PageCodec codec, Done done, GatheredAnswers& gathered) {
  const auto merge_answers = [codec](GatheredAnswers& results) {
    std::vector<typename PageCodec::Page> parts;
    for (const std::string& answer : results.answers) {
      if (!answer.empty() && results.failure.ok()) {
        codec.decode(answer, parts.emplace_back(), results.failure);
      }
    }
    return results.failure.ok() ? codec.merge(std::move(parts)) : typename PageCodec::Page{};
  };
  gathered.merge = [merge_answers, codec](GatheredAnswers& results) {
    std::string combined;
    codec.encode(merge_answers(results), combined);
    const auto has_answer = [](const std::string& answer) { return !answer.empty(); };
    const auto first = std::ranges::find_if(results.answers, has_answer);
    // Free the memory by swapping; assigning an empty string would keep the capacity.
    std::for_each(first, results.answers.end(),
                  [](std::string& answer) { std::string().swap(answer); });
    results.bytes = combined.size();
    *first = std::move(combined);
  };
  return [merge_answers, done = std::move(done)](GatheredAnswers& results) mutable {
    const typename PageCodec::Page combined = merge_answers(results);
    done(results.failure, combined, results.origin);
  };
}

// Sends the query to one group. The answers are stored in the order of these calls.
inline void gather(Proposer& proposer, const Query& query, WhenAll<GatheredAnswers>& all) {
  const size_t index = all.total().answers.size();
  all.total().answers.emplace_back();
  const auto collect = [index](GatheredAnswers& gathered, const Status& status,
                               std::string_view answer, const AnswerOrigin& origin) {
    if (!status.ok()) {
      gathered.failure = status;
      gathered.origin = origin;
    }
    if (gathered.failure.ok()) {
      merge_origin(origin, gathered.origin);
      gathered.answers[index] = answer;
      gathered.bytes += answer.size();
    }
    if (gathered.bytes > kGatheredBytesMax && gathered.merge) {
      gathered.merge(gathered);
    }
  };
  proposer.query(query, all.add(collect));
}

}  // namespace quorate::verb
