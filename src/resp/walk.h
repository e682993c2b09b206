// SPDX-License-Identifier: Apache-2.0
// Walk: iterates over the keys of some groups, page after page, one group after the other.
//
// Each page shows another moment; a key that exists during the whole walk is seen once.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/function.h"
#include "kv/api.h"

namespace quorate::resp {

class Walk : public std::enable_shared_from_this<Walk> {
 public:
  struct Plan {
    kv::KeyspaceId keyspace = {};
    std::vector<GroupId> groups;  // not empty
    std::string after;            // in the first group: behind this key
    std::string prefix;           // only keys that begin so
    uint64_t page_items = 0;      // 0: the greatest page
    uint64_t random = 0;          // not 0: pages of one key, by chance; see kv::Scan
    bool with_values = false;
    const Caller* caller = nullptr;  // asked before start() returns; null: may do everything
  };
  // Returning false ends the walk. The page's views are valid during the call.
  using OnPage = UniqueFunction<bool(GroupId, const kv::Page&)>;
  using OnEnd = UniqueFunction<void(const Status&)>;

  // Always calls on_end, perhaps within this call.
  static void start(kv::Api& kv, Plan plan, OnPage on_page, OnEnd on_end);

  // Walks through the plan's range in every group.
  Walk(kv::Api& kv, Plan plan, OnPage on_page, OnEnd on_end);

 private:
  void go_on();
  void ask();
  void on_answer(const Result<kv::Page>& answer);

  kv::Api& kv_;
  const Plan plan_;
  OnPage on_page_;
  OnEnd on_end_;
  size_t at_ = 0;  // the group in turn
  std::string begin_;
  std::string end_;
  std::string body_;
  bool asking_ = false;  // an answer may come within the question: no recursion
  bool again_ = false;
};

}  // namespace quorate::resp
