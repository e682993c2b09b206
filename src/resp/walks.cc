// SPDX-License-Identifier: Apache-2.0
// The commands that iterate over the keys of all groups: SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHALL.

#include <algorithm>

#include "base/assert.h"
#include "base/codec.h"
#include "base/glob.h"
#include "base/limits.h"
#include "resp/families.h"
#include "resp/place.h"
#include "resp/walk.h"

namespace quorate::resp {
namespace {

// ---- SCAN ---------------------------------------------------------------------------------------

struct ScanWords {
  std::string pattern = "*";
  uint64_t count = 10;
  std::optional<std::string> type;
};

std::string parse_scan(Arguments arguments, ScanWords& words) {
  for (size_t at = 2; at < arguments.size(); at += 2) {
    if (at + 1 == arguments.size()) {
      return kSyntaxError;
    }
    const std::string_view value = arguments[at + 1];
    int64_t count = 0;
    if (is_word(arguments[at], "match")) {
      words.pattern = value;
    } else if (is_word(arguments[at], "type")) {
      words.type = lower_case(value);
    } else if (!is_word(arguments[at], "count")) {
      return kSyntaxError;
    } else if (!parse_integer(value, count)) {
      return kNotAnInteger;
    } else if (count < 1) {
      return kSyntaxError;
    } else {
      words.count = static_cast<uint64_t>(count);
    }
  }
  return {};
}

// Covers all keys of the keyspace that the client uses.
Walk::Plan plan_of(Client& client) {
  Walk::Plan plan;
  plan.keyspace = client.database();
  plan.groups = client.context().kv.groups_of(plan.keyspace, {});
  plan.caller = client.caller();
  return plan;
}

// The contents of a cursor: the keyspace, a group, and the last key that was scanned in it. The
// next group is the first with at least that number.
std::string position_of(kv::KeyspaceId keyspace, GroupId group, std::string_view after) {
  std::string position;
  Writer writer(position);
  writer.id(keyspace);
  writer.id(group);
  writer.raw(after);
  return position;
}

struct Scanning {
  explicit Scanning(Place its_place) : place(std::move(its_place)) {}

  const Place place;
  kv::KeyspaceId keyspace;
  GroupId last;
  ScanWords words;
  uint64_t scanned = 0;
  size_t bytes = 0;
  std::vector<std::string> keys;
  std::string position;  // where the next one goes on; empty: all was seen

  // A page is scanned completely, so an answer may have a few more keys than requested. If they are
  // long, it has fewer, however many the client asks for.
  bool on_page(GroupId group, const kv::Page& page) {
    scanned += page.items.size();
    const Glob glob(words.pattern);
    for (const kv::Item& item : page.items) {
      if (is_wanted(item) && glob.matches(item.key)) {
        keys.emplace_back(item.key);
        bytes += item.key.size() + sizeof(std::string);
      }
    }
    const bool is_last = page.resume.empty() && group == last;
    position = is_last               ? ""
               : page.resume.empty() ? position_of(keyspace, group + 1, {})
                                     : position_of(keyspace, group, page.resume);
    return scanned < words.count && bytes < limits::kScanBytesMax;
  }

  [[nodiscard]] bool is_wanted(const kv::Item& item) const {
    return !words.type.has_value() || words.type == redis::name_of(item.type);
  }

  void on_end(const Status& status) {
    Cursors& cursors = place.client().context().cursors;
    const uint64_t cursor = position.empty() ? 0 : cursors.remember(position);
    place.finish([&](Reply& reply) {
      if (!status.ok()) {
        write_failure(status, reply);
        return;
      }
      reply.array(2);
      reply.bulk(std::to_string(cursor));
      reply.array(keys.size());
      for (const std::string& key : keys) {
        reply.bulk(key);
      }
    });
  }
};

// Returns false if the position is empty, or belongs to another keyspace.
bool go_on_at(std::string_view position, Walk::Plan& plan) {
  Reader reader(position);
  const auto keyspace = reader.id<kv::KeyspaceId>();
  const auto group = reader.id<GroupId>();
  plan.after = reader.rest();
  std::erase_if(plan.groups, [group](GroupId each) { return each < group; });
  return !position.empty() && keyspace == plan.keyspace && !plan.groups.empty();
}

void start_scan(Client& client, Arguments arguments, Ticket ticket) {
  Context& context = client.context();
  const Place place = place_of(client, ticket);
  uint64_t cursor = 0;
  if (!parse_cursor(arguments[1], cursor)) {
    return place.fail("ERR invalid cursor");
  }
  auto scanning = std::make_shared<Scanning>(place);
  if (const std::string error = parse_scan(arguments, scanning->words); !error.empty()) {
    return place.fail(error);
  }
  Walk::Plan plan = plan_of(client);
  scanning->keyspace = plan.keyspace;
  scanning->last = plan.groups.back();
  plan.prefix = literal_prefix(scanning->words.pattern);
  plan.page_items = std::min<uint64_t>(scanning->words.count, limits::kScanItemsMax);
  auto go_on = [&context, scanning, cursor, plan = std::move(plan)](std::string_view at) mutable {
    if (cursor != 0 && !go_on_at(at, plan)) {
      return scanning->place.fail("ERR invalid cursor");
    }
    Walk::start(
        context.kv, std::move(plan),
        [scanning](GroupId group, const kv::Page& page) { return scanning->on_page(group, page); },
        [scanning](const Status& status) { scanning->on_end(status); });
  };
  // The connections of one client's pool may end in different processes.
  const std::optional<std::string> position = cursor == 0 ? "" : context.cursors.find(cursor);
  position.has_value() ? go_on(*position)
                       : context.topology.ask_for_cursor(cursor, std::move(go_on));
}

// ---- KEYS ---------------------------------------------------------------------------------------

struct Listing {
  std::string pattern;
  std::vector<std::string> keys;
  size_t bytes = 0;
  bool is_over = false;
};

void start_keys(Client& client, Arguments arguments, Ticket ticket) {
  auto listing = std::make_shared<Listing>();
  listing->pattern = arguments[1];
  Walk::Plan plan = plan_of(client);
  plan.prefix = literal_prefix(listing->pattern);
  Walk::start(
      client.context().kv, std::move(plan),
      [listing](GroupId, const kv::Page& page) {
        const Glob glob(listing->pattern);
        for (const kv::Item& item : page.items) {
          if (glob.matches(item.key)) {
            listing->keys.emplace_back(item.key);
            listing->bytes += item.key.size() + sizeof(std::string);
          }
        }
        listing->is_over = listing->bytes > limits::kRespKeysBytesMax;
        return !listing->is_over;
      },
      [listing, place = place_of(client, ticket)](const Status& status) {
        place.finish([&](Reply& reply) {
          if (!status.ok()) {
            write_failure(status, reply);
            return;
          }
          if (listing->is_over) {
            reply.error(
                "TOOLARGE there are too many keys for one answer; SCAN gives them in parts");
            return;
          }
          reply.array(listing->keys.size());
          for (const std::string& key : listing->keys) {
            reply.bulk(key);
          }
        });
      });
}

// ---- DBSIZE, RANDOMKEY, FLUSHALL ----------------------------------------------------------------

void start_dbsize(Client& client, Arguments, Ticket ticket) {
  client.context().kv.stats(
      {.keyspace = client.database()}, {.caller = client.caller()},
      [place = place_of(client, ticket)](const Result<kv::Usage>& usage, const state::Origin&) {
        place.finish([&](Reply& reply) {
          usage.ok() ? reply.integer(static_cast<int64_t>(usage->keys))
                     : write_failure(usage.status(), reply);
        });
      });
}

// Each key of a group is equally likely. The groups are tried in random order; an empty one is
// skipped.
void start_randomkey(Client& client, Arguments, Ticket ticket) {
  auto found = std::make_shared<std::string>();
  const auto take = [found](GroupId, const kv::Page& page) {
    if (!page.items.empty()) {
      *found = page.items.front().key;
    }
    return page.items.empty();
  };
  const auto write_reply = [found, place = place_of(client, ticket)](const Status& status) {
    place.finish([&](Reply& reply) {
      if (!status.ok()) {
        write_failure(status, reply);
      } else {
        found->empty() ? reply.null() : reply.bulk(*found);
      }
    });
  };
  Walk::Plan plan = plan_of(client);
  plan.page_items = 1;
  plan.random = client.context().random() | 1;
  const auto first = static_cast<std::ptrdiff_t>((plan.random >> 32) % plan.groups.size());
  std::rotate(plan.groups.begin(), plan.groups.begin() + first, plan.groups.end());
  Walk::start(client.context().kv, std::move(plan), take, write_reply);
}

// Deletes the keys that exist when it begins, in batches; keys that are added meanwhile may be
// deleted, too.
void flush(const Place& place, redis::Db db, redis::Db end, const Caller* caller) {
  place.client().context().kv.delete_range(
      {.keyspace = kv::keyspace_of(place.client().keyspace(), db), .is_flush = true},
      {.caller = caller},
      [place, db, end](const Result<kv::Removed>& removed, const state::Origin&) {
        const auto next = static_cast<redis::Db>(db + (removed.ok() && removed->more ? 0 : 1));
        if (removed.ok() && next < end) {
          flush(place, next, end, nullptr);  // who began may go on
          return;
        }
        place.finish([&](Reply& reply) {
          removed.ok() ? reply.ok() : write_failure(removed.status(), reply);
        });
      });
}

void start_flush(Client& client, Arguments arguments, Ticket ticket) {
  const Place place = place_of(client, ticket);
  const bool is_known =
      arguments.size() == 1 || is_word(arguments[1], "async") || is_word(arguments[1], "sync");
  if (!is_known || arguments.size() > 2) {
    return place.fail(kSyntaxError);
  }
  const bool is_all = is_word(arguments[0], "flushall") && client.keyspace().none();
  flush(place, is_all ? 0 : client.db(), is_all ? redis::kDatabases : client.db() + 1,
        client.caller());
}

constexpr Row kWalkCommands[] = {
    {"scan", -2, kReadOnly | kBehindMulti, 0, 0, 0, "generic", "2.8.0",
     "Goes through the keys in parts.", start_scan},
    {"keys", 2, kReadOnly | kBehindMulti, 0, 0, 0, "generic", "1.0.0",
     "Lists the keys that match a pattern.", start_keys},
    {"dbsize", 1, kReadOnly | kFast | kBehindMulti, 0, 0, 0, "server", "1.0.0", "Counts the keys.",
     start_dbsize},
    {"randomkey", 1, kReadOnly | kBehindMulti, 0, 0, 0, "generic", "1.0.0", "Returns a random key.",
     start_randomkey},
    {"flushall", -1, kWrite, 0, 0, 0, "server", "1.0.0", "Deletes the keys of all databases.",
     start_flush},
    {"flushdb", -1, kWrite, 0, 0, 0, "server", "1.0.0", "Deletes the keys of the database.",
     start_flush},
};

}  // namespace

std::span<const Row> walk_rows() { return kWalkCommands; }

}  // namespace quorate::resp
