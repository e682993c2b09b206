// SPDX-License-Identifier: Apache-2.0
// KV commands that give keys in pages, by name or by an index, and those that declare indexes.
#include "base/limits.h"
#include "resp/kv_families.h"
#include "resp/kv_words.h"

namespace quorate::resp {
namespace {

using Taken = Session::Taken;

constexpr uint64_t kCountDefault = 100;

// A page may have megabytes of values: a few are enough for one connection to have on their way.
size_t bytes_of(const KvWords& words) {
  return words.is_bare ? Client::kUnknownBytes : limits::kRespOutputBytesMax / 4;
}

// KV.SCAN [options]
Taken scan(Client& client, Arguments arguments) {
  KvWords words;
  const std::string error =
      words.read(arguments, 1, KvWords::kPage | KvWords::kKeys | KvWords::kBare);
  const bool has_range = words.range.from.has_value() || words.range.below.has_value();
  if (!error.empty() || (has_range && words.prefix.has_value())) {
    return client.refuse(error.empty() ? kSyntaxError : std::string_view(error));
  }
  const std::optional<Ticket> ticket = client.begin_read(bytes_of(words));
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  const std::string prefix_end = kv::prefix_end(words.prefix.value_or(""));
  std::string behind;
  kv::Scan query{.keyspace = client.database(),
                 .range = {words.range.from.value_or(""), words.range.below.value_or("")},
                 .backwards = words.backwards,
                 .with_values = !words.is_bare,
                 .limit = words.count == 0 ? kCountDefault : words.count};
  if (words.prefix.has_value()) {
    query.range = {*words.prefix, prefix_end};
  }
  if (words.after.has_value() && !words.after->empty()) {
    query.range = kv::range_behind(query.range, *words.after, query.backwards, behind);
  }
  client.context().kv.scan(
      query, client.read_options(),
      finish_with(
          client, *ticket,
          [bare = words.is_bare](const kv::Page& page, const state::Origin& origin, Reply& reply) {
            write_item_page(
                page.resume, page.items, !bare, [](const kv::Item& item) { return item; }, reply);
            reply.integer(staleness_millis(origin));
          }));
  return Taken::kYes;
}

// KV.FIND index [options]
Taken find(Client& client, Arguments arguments) {
  KvWords words;
  const std::string error =
      words.read(arguments, 2, KvWords::kPage | KvWords::kValues | KvWords::kBare);
  if (!error.empty()) {
    return client.refuse(error);
  }
  const Result<kv::FindBounds> bounds = kv::bounds_of(words.range);
  if (!bounds.ok()) {
    return client.refuse("ERR " + bounds.status().message());
  }
  const std::optional<Ticket> ticket = client.begin_read(bytes_of(words));
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.context().kv.find(
      {.keyspace = client.database(),
       .index = arguments[1],
       .begin = bounds->begin,
       .end = bounds->end,
       .after = words.after.value_or(""),
       .backwards = words.backwards,
       .with_values = !words.is_bare,
       .limit = words.count == 0 ? kCountDefault : words.count},
      client.read_options(),
      finish_with(
          client, *ticket,
          [bare = words.is_bare](const kv::Hits& hits, const state::Origin& origin, Reply& reply) {
            const auto item_of = [](const kv::Hit& hit) {
              kv::Item item = hit.item;
              item.key = hit.key();
              return item;
            };
            write_item_page(hits.resume, hits.hits, !bare, item_of, reply);
            reply.integer(staleness_millis(origin));
          }));
  return Taken::kYes;
}

// ---- indexes ------------------------------------------------------------------------------------

constexpr auto write_changed = [](const kv::Settled& settled, Reply& reply) {
  reply.integer(settled.steps > 0 ? 1 : 0);
};

// KV.CREATEINDEX index field [UNIQUE]
Taken create_index(Client& client, Arguments arguments) {
  const bool is_unique = arguments.size() == 4 && is_word(arguments[3], "unique");
  if (arguments.size() > 3 && !is_unique) {
    return client.refuse(kSyntaxError);
  }
  const std::optional<Ticket> ticket = client.begin_write(client.database(), {});
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.context().kv.create_index({.keyspace = client.database(),
                                    .index = arguments[1],
                                    .path = arguments[2],
                                    .unique = is_unique},
                                   client.write_options(),
                                   finish_with(client, *ticket, write_changed));
  return Taken::kYes;
}

// KV.DROPINDEX index
Taken drop_index(Client& client, Arguments arguments) {
  const std::optional<Ticket> ticket = client.begin_write(client.database(), {});
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.context().kv.drop_index({.keyspace = client.database(), .index = arguments[1]},
                                 client.write_options(),
                                 finish_with(client, *ticket, write_changed));
  return Taken::kYes;
}

// KV.INDEXES
Taken indexes(Client& client, Arguments) {
  const std::optional<Ticket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.context().kv.indexes(
      {.keyspace = client.database()}, client.read_options(),
      finish_with(client, *ticket, [](const kv::IndexList& list, Reply& reply) {
        reply.array(list.indexes.size());
        for (const kv::IndexList::Index& index : list.indexes) {
          reply.map(5);
          reply.field("index", index.name);
          reply.field("field", index.path);
          reply.field("unique", index.unique ? 1 : 0);
          reply.field("state", kv::name_of(index.stage));
          reply.field("entries", index.entries);
        }
      }));
  return Taken::kYes;
}

constexpr std::string_view kPagesGroup = "kv";
constexpr std::string_view kPagesSince = "0.1.0";

constexpr Row kKvPageCommands[] = {
    {"kv.scan", -1, kReadOnly, 0, 0, 0, kPagesGroup, kPagesSince,
     "Returns keys in order: PREFIX, FROM, BELOW, AFTER, COUNT, REV, NOVALUE.", scan},
    {"kv.find", -2, kReadOnly, 0, 0, 0, kPagesGroup, kPagesSince,
     "Returns keys by an index: EQUALS, FROM ABOVE TO BELOW, AFTER, COUNT, REV, NOVALUE.", find},
    {"kv.createindex", -3, kWrite, 0, 0, 0, kPagesGroup, kPagesSince,
     "Declares an index over a field of values that are JSON: UNIQUE.", create_index},
    {"kv.dropindex", 2, kWrite, 0, 0, 0, kPagesGroup, kPagesSince, "Drops an index.", drop_index},
    {"kv.indexes", 1, kReadOnly, 0, 0, 0, kPagesGroup, kPagesSince, "Lists the indexes.", indexes},
};

}  // namespace

std::span<const Row> kv_page_rows() { return kKvPageCommands; }

}  // namespace quorate::resp
