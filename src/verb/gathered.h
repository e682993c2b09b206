// SPDX-License-Identifier: Apache-2.0
// Gathered: the answers of several groups to one query.
//
// They are kept as bytes, because their views must stay valid until the last answer. Each group
// keeps its answer to a limit, but there may be thousands of groups. So before the answers take too
// much memory, they are merged into one.
#pragma once

#include <algorithm>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/limits.h"
#include "state/proposer.h"

namespace quorate::verb {

inline constexpr size_t kGatheredBytesMax = 2 * limits::kRequestBytesMax;

struct Gathered {
  explicit Gathered(size_t groups) : left(groups), answers(groups) {}
  size_t left;
  Status failure;
  Origin origin;
  // In the order of the groups asked. Empty: not there yet, or merged into another one.
  std::vector<std::string> answers;
  size_t bytes = 0;
  // Merges the answers that are there, and sets `bytes`.
  UniqueFunction<void(Gathered&)> merge;
  UniqueFunction<void(Gathered&)> finish;
};

using Gather = std::shared_ptr<Gathered>;

// The staleness of the whole is that of the oldest answer.
inline void merge_origin(const Origin& part, Origin& whole) {
  whole.group = part.group;
  whole.index = part.index;
  whole.node = part.node;
  whole.staleness = std::max(whole.staleness, part.staleness);
}

// The answers are pages of one list. `pages` knows their type, Page, and what to do with them:
// decode(bytes, page, failure), merge(pages) and encode(page, bytes). `done` gets the merged page.
template <class Pages, class Done>
void gather_pages(Pages pages, Done done, Gathered& all) {
  const auto merged = [pages](Gathered& it) {
    std::vector<typename Pages::Page> parts;
    for (const std::string& answer : it.answers) {
      if (!answer.empty() && it.failure.ok()) {
        pages.decode(answer, parts.emplace_back(), it.failure);
      }
    }
    return it.failure.ok() ? pages.merge(std::move(parts)) : typename Pages::Page{};
  };
  all.merge = [merged, pages](Gathered& it) {
    std::string whole;
    pages.encode(merged(it), whole);
    const auto is_there = [](const std::string& answer) { return !answer.empty(); };
    const auto first = std::find_if(it.answers.begin(), it.answers.end(), is_there);
    // An empty text that is assigned would leave them their memory.
    std::for_each(first, it.answers.end(), [](std::string& answer) { std::string().swap(answer); });
    it.bytes = whole.size();
    *first = std::move(whole);
  };
  all.finish = [merged, done = std::move(done)](Gathered& it) mutable {
    const typename Pages::Page whole = merged(it);
    done(it.failure, whole, it.origin);
  };
}

// Asks one of the groups; `at` is its number among them.
inline void gather(Proposer& proposer, const Query& query, const Gather& all, size_t at) {
  proposer.query(query,
                 [all, at](const Status& status, std::string_view answer, const Origin& origin) {
                   if (status.ok()) {
                     merge_origin(origin, all->origin);
                   } else {
                     all->failure = status;
                   }
                   if (all->failure.ok()) {
                     all->answers[at] = answer;
                     all->bytes += answer.size();
                   }
                   if (all->bytes > kGatheredBytesMax && all->merge) {
                     all->merge(*all);
                   }
                   if (--all->left == 0) {
                     all->finish(*all);
                   }
                 });
}

}  // namespace quorate::verb
