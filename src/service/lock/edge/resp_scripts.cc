// SPDX-License-Identifier: Apache-2.0
// EVAL, EVALSHA and SCRIPT, for the scripts of lock libraries: see resp/scripts.h.

#include <algorithm>

#include "base/limits.h"
#include "base/text.h"
#include "service/kv/edge/resp/expiry.h"
#include "service/kv/edge/resp/place.h"
#include "service/lock/edge/resp.h"

namespace quorate::edge::resp {
namespace {

namespace kv = service::kv;

constexpr char kUnknown[] =
    "ERR this server does not run Lua: it knows only the scripts of common libraries for locks, "
    "caches and rate limits";
constexpr char kNotLoaded[] = "NOSCRIPT No matching script. Please use EVAL.";

// A script on its way: its own copies, for it may take two steps.
struct Call : Place {
  std::string key = {};
  std::string value = {};
  int64_t number = 0;
  bool is_beyond = false;   // the end that it has
  bool needs_time = false;  // one that would be over changes nothing

  void tell(const Status& status, bool done) const { tell_number(status, done ? 1 : 0); }
  void tell_number(const Status& status, int64_t said) const {
    finish([&](Reply& reply) { status.ok() ? reply.integer(said) : tell_failure(status, reply); });
  }
  // 0 if it never comes.
  [[nodiscard]] int64_t millis_until(Stamp end) const {
    const int64_t left = end.millis() - client().context().clock.wall().millis();
    return end == Stamp::never() ? 0 : std::max<int64_t>(left, 0);
  }
};

void delete_if(const std::shared_ptr<Call>& call) {
  Client& client = call->client();
  kv::Delete command;
  command.keyspace = client.keyspace();
  command.key = call->key;
  command.condition = {.kind = kv::Condition::Kind::kValue, .value = call->value};
  client.context().kv.write(
      command, {.caller = client.caller()},
      [call](const Status& status, const kv::Removed&, const service::Origin&) {
        const bool is_other =
            status.code() == Code::kPreconditionFailed || status.code() == Code::kNotFound;
        call->tell(is_other ? Status() : status, status.ok());
      });
}

// A missing key and one with another value have different answers. Both are decided in the same
// step, because the key might exist afterwards.
void delete_if_there(const std::shared_ptr<Call>& call) {
  Client& client = call->client();
  kv::Txn txn;
  txn.keyspace = client.keyspace();
  txn.compares = {{.key = call->key, .what = kv::Compare::What::kValue, .value = call->value}};
  txn.then = {kv::Delete{.keyspace = txn.keyspace, .key = call->key}};
  txn.otherwise = {kv::Get{.keyspace = txn.keyspace, .key = call->key, .with_value = false}};
  client.context().kv.txn(
      txn, {.caller = client.caller()},
      [call](const Status& status, const kv::TxnDone& done, const service::Origin&) {
        const bool is_there =
            !done.answers.empty() && std::holds_alternative<kv::Found>(done.answers.front());
        call->tell_number(status, done.held ? 1 : is_there ? 0 : -1);
      });
}

void touch_if(const std::shared_ptr<Call>& call, kv::Lifetime lifetime) {
  Client& client = call->client();
  kv::Txn txn;
  txn.keyspace = client.keyspace();
  txn.compares = {{.key = call->key, .what = kv::Compare::What::kValue, .value = call->value}};
  txn.then = {kv::Touch{.keyspace = txn.keyspace, .key = call->key, .lifetime = lifetime}};
  client.context().kv.txn(txn, {.caller = client.caller()},
                          [call](const Status& status, const kv::TxnDone& done,
                                 const service::Origin&) { call->tell(status, done.held); });
}

// In Redis a key ends at once if the time is over.
kv::Lifetime lifetime_for(int64_t millis) {
  return millis > 0 ? kv::Lifetime::lasting(Duration::millis(millis))
                    : kv::Lifetime::until(Stamp::from_micros(0));
}

void expire_if(const std::shared_ptr<Call>& call) { touch_if(call, lifetime_for(call->number)); }

bool is_over(const Call& call, Stamp end) {
  return call.is_beyond
             ? end + Duration::millis(call.number) <= call.client().context().clock.wall()
             : call.number <= 0;
}

// Its end must be known first. It cannot move in between but by who has the same value, and
// whether the value is still the same is asked again.
void prolong_if(const std::shared_ptr<Call>& call) {
  Client& client = call->client();
  client.context().kv.get(
      kv::Get{.keyspace = client.keyspace(), .key = call->key}, {.caller = client.caller()},
      [call](const Status& status, const kv::Found& found, const service::Origin&) {
        const bool is_there =
            status.ok() && found.item.value == call->value && found.item.expires != Stamp::never();
        if (!is_there) {
          call->tell(status.code() == Code::kNotFound ? Status() : status, false);
        } else if (call->needs_time && is_over(*call, found.item.expires)) {
          call->tell(Status(), true);
        } else if (call->is_beyond) {
          touch_if(call, kv::Lifetime::until(found.item.expires + Duration::millis(call->number)));
        } else {
          expire_if(call);
        }
      });
}

// With seconds, the answer is that of a SETEX, or nil.
void set_if_absent(const std::shared_ptr<Call>& call, bool by_seconds) {
  if (call->number <= 0) {
    call->fail(invalid_expire_time(by_seconds ? "setex" : "set"));
    return;
  }
  Client& client = call->client();
  kv::Put command;
  command.keyspace = client.keyspace();
  command.key = call->key;
  command.value = call->value;
  command.lifetime = kv::Lifetime::lasting(Duration::millis(call->number));
  command.condition = {.kind = kv::Condition::Kind::kAbsent};
  client.context().kv.write(
      command, {.caller = client.caller()},
      [call, by_seconds](const Status& status, const kv::Written&, const service::Origin&) {
        const bool is_there = status.code() == Code::kAlreadyExists;
        if (!by_seconds || !(status.ok() || is_there)) {
          call->tell(is_there ? Status() : status, status.ok());
          return;
        }
        call->finish([&](Reply& reply) { status.ok() ? reply.ok() : reply.null(); });
      });
}

void add(const std::shared_ptr<Call>& call, bool only_if_there) {
  Client& client = call->client();
  kv::Txn txn;
  txn.keyspace = client.keyspace();
  if (only_if_there) {
    txn.compares = {{.key = call->key, .relation = kv::Compare::Relation::kNotEqual}};
  }
  txn.then = {kv::Increment{.keyspace = txn.keyspace, .key = call->key, .delta = call->number}};
  client.context().kv.txn(
      txn, {.caller = client.caller()},
      [call](const Status& status, const kv::TxnDone& done, const service::Origin&) {
        const auto* const sum =
            done.answers.empty() ? nullptr : std::get_if<kv::Counted>(&done.answers.front());
        const auto* const refusal =
            done.answers.empty() ? nullptr : std::get_if<Status>(&done.answers.front());
        if (!status.ok() || refusal != nullptr || sum != nullptr) {
          call->tell_number(status.ok() && refusal != nullptr ? *refusal : status,
                            sum == nullptr ? 0 : sum->value);
          return;
        }
        call->finish([](Reply& reply) { reply.null(); });
      });
}

// 0 also for a key that does not expire.
void tell_time_left(const std::shared_ptr<Call>& call) {
  Client& client = call->client();
  client.context().kv.get(
      kv::Get{.keyspace = client.keyspace(), .key = call->key}, {.caller = client.caller()},
      [call](const Status& status, const kv::Found& found, const service::Origin&) {
        const bool is_mine = status.ok() && found.item.value == call->value;
        call->tell_number(status.code() == Code::kNotFound ? Status() : status,
                          is_mine ? call->millis_until(found.item.expires) : 0);
      });
}

// `words`: new value, old value [, EX or PX and a time, as of SET]
void set_if(const std::shared_ptr<Call>& call, Arguments words) {
  kv::Lifetime lifetime;
  TimeForm form;
  if (words.size() == 4) {
    int64_t number = 0;
    if (!parse_time_word(words[2], form) || !parse_integer(words[3], number)) {
      call->fail(kSyntaxError);
      return;
    }
    if (number <= 0 || !lifetime_of(number, form, lifetime)) {
      call->fail(invalid_expire_time("set"));
      return;
    }
  }
  Client& client = call->client();
  kv::Txn txn;
  txn.keyspace = client.keyspace();
  txn.compares = {{.key = call->key, .what = kv::Compare::What::kValue, .value = words[1]}};
  txn.then = {
      kv::Put{.keyspace = txn.keyspace, .key = call->key, .value = words[0], .lifetime = lifetime}};
  client.context().kv.txn(
      txn, {.caller = client.caller()},
      [call](const Status& status, const kv::TxnDone& done, const service::Origin&) {
        const auto* const refusal =
            done.answers.empty() ? nullptr : std::get_if<Status>(&done.answers.front());
        if (!status.ok() || refusal != nullptr || !done.held) {
          call->tell(refusal == nullptr ? status : *refusal, false);
          return;
        }
        call->finish([](Reply& reply) { reply.ok(); });
      });
}

// The first increment begins the window: that of a key that is absent or 0. One that has no end
// although it counts, as the script of rate-limiter-flexible allows for, gets one only there.
void count_in_window(const std::shared_ptr<Call>& call, int64_t count, int64_t seconds,
                     bool with_time_left) {
  Client& client = call->client();
  const kv::KeyspaceId keyspace = client.keyspace();
  const kv::Lifetime window = lifetime_for(seconds * 1'000);
  const kv::Increment add{.keyspace = keyspace, .key = call->key, .delta = count};
  kv::Increment begin = add;
  begin.lifetime = window;
  kv::Txn txn;
  txn.keyspace = keyspace;
  if (with_time_left) {
    txn.then = {add,
                kv::Touch{.keyspace = keyspace,
                          .key = call->key,
                          .lifetime = window,
                          .when = kv::Touch::When::kIfForever},
                kv::Get{.keyspace = keyspace, .key = call->key, .with_value = false}};
  } else {
    txn.compares = {{.key = call->key, .relation = kv::Compare::Relation::kNotEqual},
                    {.key = call->key,
                     .what = kv::Compare::What::kValue,
                     .relation = kv::Compare::Relation::kNotEqual,
                     .value = "0"}};
    txn.then = {add};
    txn.otherwise = {begin};
  }
  client.context().kv.txn(
      txn, {.caller = client.caller()},
      [call, with_time_left](const Status& status, const kv::TxnDone& done,
                             const service::Origin&) {
        const auto* const sum =
            done.answers.empty() ? nullptr : std::get_if<kv::Counted>(&done.answers.front());
        if (!status.ok() || sum == nullptr) {
          call->tell(status.ok() ? std::get<Status>(done.answers.front()) : status, false);
          return;
        }
        if (!with_time_left) {
          call->tell_number(status, sum->value);
          return;
        }
        const auto* const counter = std::get_if<kv::Found>(&done.answers.back());
        call->finish([&](Reply& reply) {
          reply.array(2);
          reply.integer(sum->value);
          reply.integer(counter == nullptr ? 0 : call->millis_until(counter->item.expires));
        });
      });
}

// `words`: what a script that counts in a window has behind its key.
void start_count(Script script, const std::shared_ptr<Call>& call, Arguments words) {
  const bool with_time_left = script == Script::kCountWithTimeLeft;
  int64_t count = 0;
  int64_t seconds = 0;
  if (!read_whole(words[with_time_left ? 0 : 1], count) ||
      !read_whole(words[with_time_left ? 1 : 0], seconds) ||
      seconds > limits::kTtlMillisMax / 1'000 || seconds < -limits::kTtlMillisMax / 1'000) {
    call->fail(kNotAnInteger);
    return;
  }
  if (with_time_left && seconds <= 0) {
    call->fail(invalid_expire_time("set"));
    return;
  }
  count_in_window(call, count, seconds, with_time_left);
}

// The arguments after the script are: numkeys key value [number [flag]]
void run(Script script, const Place& place, Arguments arguments) {
  const auto call = std::make_shared<Call>(Call{place});
  if (arguments.size() < 2 + arguments_of(script) || arguments[0] != "1") {
    call->fail("ERR this script takes one key and " + std::to_string(arguments_of(script)) +
               " arguments");
    return;
  }
  call->key = arguments[1];
  call->value = arguments[2];
  if (call->key.empty() || call->key.size() > limits::kKeyBytesMax) {
    call->fail("ERR a key is not empty and not over " + std::to_string(limits::kKeyBytesMax) +
               " bytes");
    return;
  }
  if (script == Script::kAdd || script == Script::kAddIfThere) {
    read_whole(arguments[2], call->number) ? add(call, script == Script::kAddIfThere)
                                           : call->fail(kNotAnInteger);
    return;
  }
  switch (script) {
    case Script::kTimeLeftIfValue: tell_time_left(call); return;
    case Script::kSetIfValue: set_if(call, arguments.subspan(2)); return;
    case Script::kCountInWindow:
    case Script::kCountWithTimeLeft: start_count(script, call, arguments.subspan(2)); return;
    default: break;
  }
  const bool deletes = arguments_of(script) == 1;
  const bool by_seconds =
      script == Script::kExpireIfValueSeconds || script == Script::kSetIfAbsentSeconds;
  const int64_t unit = by_seconds ? 1'000 : 1;
  if (!deletes &&
      (!read_whole(arguments[3], call->number) || call->number > limits::kTtlMillisMax / unit ||
       call->number < -limits::kTtlMillisMax)) {
    call->fail(kNotAnInteger);
    return;
  }
  call->number *= unit;
  call->needs_time =
      script == Script::kExpireIfValueAndTime || script == Script::kProlongIfValueAndTime;
  if (deletes) {
    script == Script::kDeleteIfValue ? delete_if(call) : delete_if_there(call);
  } else if (script == Script::kSetIfAbsent || script == Script::kSetIfAbsentSeconds) {
    set_if_absent(call, by_seconds);
  } else if (arguments_of(script) == 3) {
    call->is_beyond = arguments[4] == "0";
    prolong_if(call);
  } else if (call->needs_time && call->number <= 0) {
    prolong_if(call);
  } else {
    expire_if(call);
  }
}

void start_eval(Client& client, Arguments arguments, Ticket ticket) {
  const Place place = place_of(client, ticket);
  const std::optional<Script> script = recognise(arguments[1]);
  if (!script) {
    return place.fail(kUnknown);
  }
  client.context().scripts.load(arguments[1], *script);
  run(*script, place, arguments.subspan(2));
}

void start_evalsha(Client& client, Arguments arguments, Ticket ticket) {
  const Place place = place_of(client, ticket);
  const std::optional<Script> script = client.context().scripts.find(arguments[1]);
  if (!script) {
    return place.fail(kNotLoaded);
  }
  run(*script, place, arguments.subspan(2));
}

void run_load(Client& client, Arguments arguments, Reply& reply) {
  const std::optional<Script> script = recognise(arguments[2]);
  if (script) {
    reply.bulk(client.context().scripts.load(arguments[2], *script));
  } else {
    reply.error(kUnknown);
  }
}

void run_exists(Client& client, Arguments arguments, Reply& reply) {
  reply.array(arguments.size() - 2);
  for (const std::string_view digest : arguments.subspan(2)) {
    reply.integer(client.context().scripts.find(digest) ? 1 : 0);
  }
}

// It is always done at once, whichever way is asked for.
void run_flush(Client& client, Arguments arguments, Reply& reply) {
  const bool is_known =
      arguments.size() == 2 ||
      (arguments.size() == 3 && (is_word(arguments[2], "sync") || is_word(arguments[2], "async")));
  if (!is_known) {
    reply.error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    return;
  }
  client.context().scripts.clear();
  reply.ok();
}

constexpr uint32_t kRuns = kWrite | kNoScript | kNoMulti | kMovableKeys;
constexpr uint32_t kHere = kNoScript | kLoading | kStale;

constexpr Row kScript[] = {
    {"load", 3, kHere, 0, 0, 0, "scripting", "2.6.0", "Keeps a known script and gives its digest.",
     run_load},
    {"exists", -3, kHere, 0, 0, 0, "scripting", "2.6.0", "Whether scripts were loaded here.",
     run_exists},
    {"flush", -2, kHere, 0, 0, 0, "scripting", "2.6.0", "Forgets all scripts.", run_flush},
};

constexpr Row kScriptCommands[] = {
    {"eval", -3, kRuns, 0, 0, 0, "scripting", "2.6.0",
     "Does what a script of a lock library means; no other script runs.", start_eval},
    {"evalsha", -3, kRuns, 0, 0, 0, "scripting", "2.6.0",
     "As EVAL, by the digest of a script that was loaded.", start_evalsha},
    {"script", -2, 0, 0, 0, 0, "scripting", "2.6.0",
     "Loads and forgets the scripts of lock libraries.", kScript},
};

}  // namespace

std::span<const Row> script_rows() { return kScriptCommands; }

}  // namespace quorate::edge::resp
