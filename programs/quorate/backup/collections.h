// SPDX-License-Identifier: Apache-2.0
// Collections: the lists, sets, sorted sets, hashes and streams of a restore, and the functions,
// scripts and Redis settings of its keyspaces.
//
// A backup has them as heads and rows (redis/store.h), in any order, and their ids are valid only
// in the group that they came from. So they are put together in memory, read there by the commands
// of Redis, and sent as plain commands, which the cluster checks like those of any client.
#pragma once

#include <boost/json/object.hpp>
#include <map>
#include <optional>
#include <string>

#include "cli/session.h"
#include "redis/store.h"
#include "state/table.h"

namespace quorate::cli {

class Collections {
 public:
  // Keys expire as late as they had left `then`; if that is not given, when they did.
  explicit Collections(std::optional<uint64_t> then) : then_(then) {}

  // Takes every entry of Plan::replay(), in order.
  void add_entry(uint64_t group, uint64_t keyspace, const boost::json::object& entry);

  struct Wishes {
    std::string prefix = {};
    bool keeps_existing = false;
  };
  struct Count {
    uint64_t keys = 0;
    uint64_t kept = 0;   // that exist
    uint64_t ended = 0;  // that have expired since
    // Keys that the cluster has refused, and the reason for the first. The others are restored.
    uint64_t failed = 0;
    std::string first_failure = {};
  };
  // These restore a keyspace of the backup into the one with this name.
  [[nodiscard]] Status restore_keys(Session& session, uint64_t keyspace, const std::string& name,
                                    const Wishes& wishes, Count& count);
  [[nodiscard]] Status restore_meta_rows(Session& session, uint64_t keyspace,
                                         const std::string& name);

 private:
  struct Stored {
    redis::Type type;
    std::string head;
    Stamp expires;
  };
  struct Group {
    state::Table rows;
    std::map<uint64_t, std::map<std::string, Stored, std::less<>>> heads;  // by keyspace and key
  };
  class Image;

  const std::optional<uint64_t> then_;
  std::map<uint64_t, Group> groups_;
};

}  // namespace quorate::cli
