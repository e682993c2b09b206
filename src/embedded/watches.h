// SPDX-License-Identifier: Apache-2.0
// LocalWatches: what the program that has this node in it watches, and the timer that drives it.
// All on the node's thread.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "os/loop.h"
#include "quorate/watch.h"
#include "service/kv/watches.h"

namespace quorate {

class LocalWatch;

class LocalWatches {
 public:
  using Done = UniqueFunction<void(Result<std::unique_ptr<Watch>>)>;

  LocalWatches(service::kv::Api& api, os::Loop& loop) : api_(api), watches_(api), loop_(loop) {}
  // Notifies the watchers that the node has stopped. Before: the loop has stopped.
  ~LocalWatches();
  LocalWatches(const LocalWatches&) = delete;
  LocalWatches& operator=(const LocalWatches&) = delete;

  // Nothing to begin after: from now on.
  void start(service::kv::KeyspaceId keyspace, const std::string& prefix, const std::string& after,
             Done done);

 private:
  void pump();

  service::kv::Api& api_;
  service::kv::Watches watches_;
  os::Loop& loop_;
  std::vector<std::weak_ptr<LocalWatch>> started_;
  bool pumping_ = false;
};

}  // namespace quorate
