// SPDX-License-Identifier: Apache-2.0
// The rows that run commands of Redis: a page of a collection, and the commands that copy keys.
#include <algorithm>
#include <map>

#include "base/limits.h"
#include "http/arguments.h"
#include "kv/api/elements.h"
#include "kv/api/http_rows.h"
#include "redis/wire/reply.h"

namespace quorate::http {

namespace {

// A page aims at this size, and no further group is asked once the replies have it.
constexpr uint64_t kRepliesBytes = 1 << 20;

kv::Run run_in(kv::KeyspaceId keyspace, std::string_view commands) {
  return {
      .keyspace = kv::parent_keyspace(keyspace), .db = kv::db_of(keyspace), .commands = commands};
}

// Answers at least the first command: if that is too long for a query, it is tried.
void read_by_commands(kv::Api& api, GroupId group, const kv::Run& run,
                      const kv::ReadOptions& options, verb::DoneOf<kv::Run> done) {
  api.run_query(group, run, options,
                [&api, group, speculative = run, commands = std::string(run.commands),
                 timeout = options.timeout, done = std::move(done)](
                    const Result<kv::Ran>& ran, const state::Origin& origin) mutable {
                  if (!ran.ok() || !ran->sizes.empty()) {
                    return done(ran, origin);
                  }
                  speculative.is_speculative = true;
                  speculative.commands = commands;
                  api.run(group, speculative, {.timeout = timeout}, std::move(done));
                });
}

// ---- a page of a collection --------------------------------------------------------------------

void write_element(redis::Type type, const kv::Strings& element, JsonWriter& json) {
  json.begin_object();
  if (type == redis::Type::kStream) {
    json.field("id", std::string_view(element[0])).key("fields").begin_array();
    for (size_t at = 1; at + 1 < element.size(); at += 2) {
      write_element(redis::Type::kHash, {element[at], element[at + 1]}, json);
    }
    json.end_array();
  } else if (type == redis::Type::kHash) {
    write_bytes("field", element[0], json);
    write_bytes("value", element[1], json);
  } else {
    write_bytes("value", element[0], json);
  }
  if (type == redis::Type::kSortedSet) {
    json.field("score", std::string_view(element[1]));  // JSON has no number for "inf"
  }
  json.end_object();
}

struct Browsing {
  kv::Api& api;
  const env::Clock& clock;
  Responder responder;
  kv::KeyspaceId keyspace;
  kv::ReadOptions options;
  kv::Item item;
  kv::Paging paging;

  void ask() const {
    const kv::Strings words = paging.command();
    std::string command;
    redis::append_command(std::vector<std::string_view>(words.begin(), words.end()), command);
    read_by_commands(
        api, api.group_of(keyspace, paging.key), run_in(keyspace, command), options,
        [self = *this](const Result<kv::Ran>& ran, const state::Origin& origin) mutable {
          if (ran.ok()) {
            self.handle_replies(ran->replies, origin);
          } else {
            fail_from(self.responder, ran.status(), origin);
          }
        });
  }

  void handle_replies(std::string_view bytes, const state::Origin& origin) {
    kv::ReplyTree reply;
    const bool is_whole = kv::take_reply(bytes, reply);
    if (reply.is_too_large() && paging.limit > 1) {
      paging.limit /= 2;
      return ask();
    }
    if (!is_whole || reply.is_error()) {  // the key has just got another type, for example
      return fail_from(responder, Status(Code::kUnavailable, reply.text), origin);
    }
    const bool is_first = paging.cursor.empty();
    const std::vector<kv::Strings> elements = paging.parse_page(reply);
    const bool is_all = is_first && elements.size() == item.count;
    Response response;
    JsonWriter json(response.body);
    json.begin_object();
    write_fields(kv::ShownItem::of(paging.key, item, false), clock.wall(), json);
    json.key("elements").begin_array();
    for (const kv::Strings& element : elements) {
      write_element(item.type, element, json);
    }
    json.end_array();
    if (!paging.cursor.empty() && !is_all) {
      json.field("next", std::string_view(paging.cursor));
    }
    json.end_object();
    response.body += '\n';
    add_item_headers(item, response);
    add_origin(origin, response);
    responder.send(std::move(response));
  }
};

// ---- commands ----------------------------------------------------------------------------------

// Each of them has one key or none, does not block, and runs no code of the client.
constexpr std::string_view kCopyingCommands[] = {
    "del",    "exists",   "get",       "hscan",       "hset",          "lrange",
    "rpush",  "sadd",     "set",       "sscan",       "time",          "type",
    "pttl",   "xadd",     "xclaim",    "xdel",        "xgroup",        "xinfo",
    "xrange", "xsetid",   "xtrim",     "zadd",        "function list", "function load",
    "zrange", "xpending", "pexpireat", "pexpiretime", "script load",   "config set"};

bool is_for_copying(redis::Arguments words) {
  const std::string name = lower_case(words[0]);
  const std::string both = name + " " + lower_case(words.size() > 1 ? words[1].substr(0, 8) : "");
  return std::any_of(std::begin(kCopyingCommands), std::end(kCopyingCommands),
                     [&](std::string_view known) { return known == name || known == both; });
}

bool take_words(std::string_view& body, std::vector<std::string_view>& words) {
  redis::Part part;
  if (!take_part(body, part) || part.kind != '*' || part.number == 0) {
    return false;
  }
  words.clear();
  for (int64_t left = part.number; left > 0; --left) {
    if (!take_part(body, part) || part.kind != '$') {
      return false;
    }
    words.push_back(part.text);
  }
  return true;
}

// The commands of a request, which run in one group after the other.
class Commanding : public std::enable_shared_from_this<Commanding> {
 public:
  Commanding(kv::Api& api, Responder responder, kv::KeyspaceId keyspace)
      : api_(api), responder_(std::move(responder)), keyspace_(keyspace) {}

  Status start(const Request& request) {
    Reading read;
    reading_ = read(read_read_options(request));
    writing_ = read(read_write_options(request));
    RETURN_IF_ERROR(read.status());
    std::vector<std::string_view> words;
    for (std::string_view body = request.body; !body.empty();) {
      if (replies_.size() == limits::kBatchItemsMax || !take_words(body, words)) {
        return Status(Code::kInvalidArgument, "the body must be at most 10,000 commands in RESP");
      }
      RETURN_IF_ERROR(add(words));
    }
    go_on();
    return Status::success();
  }

 private:
  struct Share {
    std::string commands;
    std::vector<size_t> places;  // of their replies
    bool is_speculative = false;
  };
  struct Replied {
    size_t groups_left = 0;
    std::string bytes = {};
  };

  Status add(std::vector<std::string_view> words) {
    if (!is_for_copying(words)) {
      return Status(Code::kInvalidArgument, "this route takes only the commands that copy keys");
    }
    const bool is_setting = is_word(words[0], "config");
    if (is_setting) {
      words.erase(words.begin());
      words[0] = "_set";
    }
    std::string error;
    const redis::Command* const command = redis::find_command(words, error);
    if (command == nullptr) {
      return Status(Code::kInvalidArgument, error);
    }
    redis::KeyUses uses;
    command->add_keys(words, uses);
    if (uses.size() > 1) {
      return Status(Code::kInvalidArgument, "each command must have one key");
    }
    const bool is_for_all = uses.empty() && command->may_change();
    const Caller* const caller = writing_.caller;
    const Caller::Place place{static_cast<uint8_t>(state::ServiceId::kKv), keyspace_.value()};
    if (is_for_all && caller != nullptr && !caller->may(rights::kAdmin, place, "")) {
      return verb::not_permitted(*caller, "administer", "");
    }
    RETURN_IF_ERROR(is_setting ? Status() : kv::Api::permit(caller, keyspace_, *command, words));
    const std::vector<GroupId> groups =
        is_for_all ? api_.groups_of(keyspace_, {})
                   : std::vector{api_.group_of(keyspace_, uses.empty() ? "" : uses[0].key)};
    for (const GroupId group : groups) {
      Share& share = shares_[group];
      redis::append_command(words, share.commands);
      share.places.push_back(replies_.size());
      share.is_speculative = share.is_speculative || (command->flags & redis::kSpeculative) != 0;
    }
    replies_.push_back({groups.size()});
    changes_ = changes_ || command->may_change();
    return Status::success();
  }

  void go_on() {
    if (shares_.empty() || bytes_ >= kRepliesBytes) {
      return respond();
    }
    const auto& [group, share] = *shares_.begin();
    kv::Run run = run_in(keyspace_, share.commands);
    run.is_speculative = share.is_speculative && changes_;
    auto done = [self = shared_from_this()](const Result<kv::Ran>& ran,
                                            const state::Origin& origin) {
      self->handle_replies(ran, origin);
    };
    if (changes_) {
      api_.run(group, run, writing_, done);
    } else {
      read_by_commands(api_, group, run, reading_, done);
    }
  }

  void handle_replies(const Result<kv::Ran>& ran, const state::Origin& origin) {
    if (!ran.ok()) {
      const bool is_partly_done = changes_ && bytes_ > 0;
      return fail_from(
          responder_,
          is_partly_done ? Status(Code::kUnknownOutcome, ran.status().message()) : ran.status(),
          origin);
    }
    const auto share = shares_.extract(shares_.begin());
    std::string_view rest = ran->replies;
    for (size_t at = 0; at < ran->sizes.size(); ++at) {
      Replied& reply = replies_[share.mapped().places[at]];
      --reply.groups_left;
      if (!reply.bytes.starts_with('-')) {
        reply.bytes = rest.substr(0, ran->sizes[at]);
      }
      rest.remove_prefix(ran->sizes[at]);
    }
    bytes_ += ran->replies.size();
    go_on();
  }

  void respond() const {
    Response response;
    response.content_type = "application/octet-stream";
    for (const Replied& reply : replies_) {
      response.body += reply.groups_left == 0 ? reply.bytes : "-NOTRUN send it again\r\n";
    }
    responder_.send(std::move(response));
  }

  kv::Api& api_;
  const Responder responder_;
  const kv::KeyspaceId keyspace_;
  kv::ReadOptions reading_;
  kv::WriteOptions writing_;
  std::map<GroupId, Share> shares_;  // that have yet to run
  std::vector<Replied> replies_;
  bool changes_ = false;
  size_t bytes_ = 0;  // of the replies
};

}  // namespace

Status KvRows::commands(const Asked& asked, const Responder& responder) {
  return std::make_shared<Commanding>(api_, responder, asked.keyspace)->start(asked.request);
}

Status KvRows::browse(const Asked& asked, const kv::Item& item, const Responder& responder) {
  constexpr uint64_t kElementsMax = 1'000;
  const Request& request = asked.request;
  Reading read;
  const kv::ReadOptions options = read(read_read_options(request));
  const uint64_t limit = read(parse_number(request.query_value("limit").value_or("100"), "limit"));
  RETURN_IF_ERROR(read.status());
  const uint64_t fitting = 1 + kRepliesBytes / (1 + item.value_bytes / (1 + item.count));
  const kv::Paging paging{item.type, request.parameter("key"),
                          std::string(request.query_value("cursor").value_or("")),
                          std::min({limit, fitting, kElementsMax})};
  if (limit == 0 || !paging.has_valid_cursor()) {
    return Status(Code::kInvalidArgument,
                  limit == 0 ? "'limit' must be at least 1"
                             : "'cursor' must be the 'next' of a page of this key");
  }
  Browsing{api_, clock_, responder, asked.keyspace, options, item, paging}.ask();
  return Status::success();
}

}  // namespace quorate::http
