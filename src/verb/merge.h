// SPDX-License-Identifier: Apache-2.0
// Merge: combines the answers of several groups to one query.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <string_view>
#include <vector>

#include "verb/rules.h"

namespace quorate::verb {

// Concatenates the `items` of all pages and sorts them by `less`. If Page has a field `more`, the
// result is cut to `max` items, and `more` says whether any items are left out.
template <class Page, class Item, class Less>
[[nodiscard]] Page merge_pages(const std::vector<Page>& pages, std::vector<Item> Page::* items,
                               Less less, size_t max = SIZE_MAX) {
  Page merged;
  std::vector<Item>& all_items = merged.*items;
  for (const Page& page : pages) {
    all_items.insert(all_items.end(), (page.*items).begin(), (page.*items).end());
  }
  std::stable_sort(all_items.begin(), all_items.end(), less);
  if constexpr (requires { merged.more; }) {
    merged.more = all_items.size() > max ||
                  std::ranges::any_of(pages, [](const Page& page) { return page.more; });
    all_items.resize(std::min(all_items.size(), max));
  }
  return merged;
}

// Adds each field of `counts` to the same field of `sum`. REQUIRES: all fields are numbers.
template <class Counts>
void add_up(const Counts& counts, Counts& sum) {
  std::array<uint64_t, sizeof(Counts) / sizeof(uint64_t)> numbers{};
  size_t at = 0;
  const auto read = [&](std::string_view, uint64_t number, const Rule&) { numbers[at++] = number; };
  const auto add = [&](std::string_view, uint64_t& number, const Rule&) {
    number += numbers[at++];
  };
  Counts::fields(counts, read);
  at = 0;
  Counts::fields(sum, add);
}

// Reverses add_up().
template <class Counts>
void subtract(Counts counts, Counts& sum) {
  const auto negate = [](std::string_view, uint64_t& number, const Rule&) { number = 0 - number; };
  Counts::fields(counts, negate);
  add_up(counts, sum);
}

}  // namespace quorate::verb
