// SPDX-License-Identifier: Apache-2.0
// The commands on hashes.
#include "redis/families.h"
#include "redis/plain/hash.h"
#include "state/decimal.h"

namespace quorate::redis::plain {
namespace {

template <bool kRepliesWithCount>
void hset(Call& call) {
  if (call.size() % 2 != 0) {
    Call::fail(wrong_arity_error(call.command.name));
  }
  Hash hash(call, call[1]);
  int64_t added = 0;
  for (size_t at = 2; at < call.size(); at += 2) {
    added += hash.put(call[at], call[at + 1]);
  }
  save_and_notify_change(call, hash, KeyspaceEventClass::kHash, "hset");
  if (kRepliesWithCount) {
    call.reply.integer(added);
  } else {
    call.reply.ok();
  }
}

void hsetnx(Call& call) {
  if (Hash(call, call[1]).find(call[2]).has_value()) {
    call.reply.integer(0);
  } else {
    hset<true>(call);
  }
}

void hdel(Call& call) {
  Hash hash(call, call[1]);
  int64_t erased = 0;
  for (const std::string_view name : call.arguments.subspan(2)) {
    erased += hash.erase(name);
  }
  if (erased > 0) {
    save_and_notify_change(call, hash, KeyspaceEventClass::kHash, "hdel");
  }
  call.reply.integer(erased);
}

void hincrby(Call& call) {
  const int64_t delta = call.integer(3);
  Hash hash(call, call[1]);
  const int64_t sum = add_integer(hash.find(call[2]), delta, "hash value is not an integer");
  hash.put(call[2], std::to_string(sum), Hash::FieldTtlPolicy::kKeep);
  save_and_notify_change(call, hash, KeyspaceEventClass::kHash, "hincrby");
  call.reply.integer(sum);
}

void hincrbyfloat(Call& call) {
  Call::require(parse_decimal(call[3], kNotAFloat).has_value(), "ERR value is NaN or Infinity");
  Hash hash(call, call[1]);
  const std::string sum =
      add_decimal(call, hash.find(call[2]), call[3], "ERR hash value is not a float");
  hash.put(call[2], sum, Hash::FieldTtlPolicy::kKeep);
  save_and_notify_change(call, hash, KeyspaceEventClass::kHash, "hincrbyfloat");
  call.reply.bulk(sum);
}

void hget(Call& call) { write_value(call.reply, Hash(call, call[1]).find(call[2])); }

void hmget(Call& call) {
  Hash hash(call, call[1]);
  call.reply.array(call.size() - 2);
  for (const std::string_view name : call.arguments.subspan(2)) {
    write_value(call.reply, hash.find(name));
  }
}

void hlen(Call& call) { call.reply.integer(static_cast<int64_t>(Hash(call, call[1]).size())); }

void hexists(Call& call) { call.reply.integer(Hash(call, call[1]).find(call[2]).has_value()); }

void hstrlen(Call& call) {
  call.reply.integer(std::ssize(Hash(call, call[1]).find(call[2]).value_or("")));
}

void hgetall(Call& call) {
  Hash hash(call, call[1]);
  call.reply.map(hash.size());
  hash.for_each([&](auto name, auto value) { call.reply.field(name, value); });
}

template <bool kReturnsNames>
void hkeys(Call& call) {
  Hash hash(call, call[1]);
  call.reply.array(hash.size());
  hash.for_each([&](auto name, auto value) { call.reply.bulk(kReturnsNames ? name : value); });
}

bool has_novalues(Arguments arguments) {
  size_t at = 3;
  while (at < arguments.size() && !equals_ignore_case(arguments[at], "novalues")) {
    at += 2;
  }
  return at < arguments.size();
}

void hscan(Call& call) {
  (void)parse_scan_cursor(call, 2);  // a bad cursor is reported before WRONGTYPE
  Hash hash(call, call[1]);
  const bool has_values = !has_novalues(call.arguments);
  const auto write = [&](std::string_view name, std::string_view value) -> size_t {
    if (hash.has_expired(name)) {
      return 0;
    }
    call.reply.bulk(name);
    if (has_values) {
      call.reply.bulk(value);
    }
    return has_values ? 2 : 1;
  };
  if (!hash.found() || !hash.is_small()) {
    return scan_members(call, hash, write);
  }
  const ScanOptions options = parse_scan_options(call, 3, false);
  call.reply.array(2);
  call.reply.bulk("0");
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  size_t count = 0;
  hash.for_each([&](auto name, auto value) {
    if (options.pattern.matches(name)) {
      count += write(name, value);
    }
  });
  call.reply.insert_array_header(savepoint, count);
}

void hrandfield(Call& call) {
  const bool has_count = call.size() > 2;
  const int64_t count = has_count ? parse_integer_in_range(call, 2, -INT64_MAX, INT64_MAX) : 1;
  const bool with_values = call.size() == 4 && call.is_keyword(3, "withvalues");
  Call::require(call.size() <= 3 || with_values, kSyntaxError);
  Call::require(!with_values || std::abs(count) <= INT64_MAX / 2, "ERR value is out of range");
  Hash hash(call, call[1]);
  const std::vector<uint64_t> ranks = random_ranks(call, hash.size(), count);
  const bool has_pairs = with_values && call.reply.protocol() > 2;
  if (has_count) {
    call.reply.array(ranks.size() * (with_values && !has_pairs ? 2 : 1));
  } else if (ranks.empty()) {
    call.reply.null();
  }
  for (const uint64_t rank : ranks) {
    if (has_pairs) {
      call.reply.array(2);
    }
    hash.visit_at(rank, [&](auto name, auto value) {
      if (with_values) {
        call.reply.field(name, value);
      } else {
        call.reply.bulk(name);
      }
    });
  }
}

constexpr Command kHashCommands[] = {
    {"hset", -4, kWriteDenyOomFast | kBlindWrite, kOneKey, "hash", "2.0.0", kLevel1,
     "Sets fields of a hash, and returns the number of new fields.", hset<true>},
    {"hmset", -4, kWriteDenyOomFast | kBlindWrite, kOneKey, "hash", "2.0.0", kLevel1,
     "Sets fields of a hash.", hset<false>},
    {"hsetnx", 4, kWriteDenyOomFast | kBlindWrite, kOneKey, "hash", "2.0.0", kLevel1,
     "Sets a field of a hash, only if the field does not exist.", hsetnx},
    {"hdel", -3, kWrite | kFast | kBlindWrite, kOneKey, "hash", "2.0.0", kLevel1,
     "Deletes fields of a hash.", hdel},
    {"hincrby", 4, kWriteDenyOomFast, kOneKey, "hash", "2.0.0", kLevel1,
     "Increments the value of a hash field by an integer.", hincrby},
    {"hincrbyfloat", 4, kWriteDenyOomFast, kOneKey, "hash", "2.6.0", kLevel1,
     "Increments the value of a hash field by a decimal number.", hincrbyfloat},
    {"hget", 3, kReadFast, kOneKey, "hash", "2.0.0", kLevel1, "Returns the value of a field.",
     hget},
    {"hmget", -3, kReadFast, kOneKey, "hash", "2.0.0", kLevel1, "Returns the values of fields.",
     hmget},
    {"hlen", 2, kReadFast, kOneKey, "hash", "2.0.0", kLevel1, "Counts the fields of a hash.", hlen},
    {"hexists", 3, kReadFast, kOneKey, "hash", "2.0.0", kLevel1,
     "Checks whether a field exists in a hash.", hexists},
    {"hstrlen", 3, kReadFast, kOneKey, "hash", "3.2.0", kLevel1,
     "Returns the length of a hash field's value.", hstrlen},
    {"hgetall", 2, kReadOnly, kOneKey, "hash", "2.0.0", kLevel1,
     "Returns all fields and values of a hash.", hgetall},
    {"hkeys", 2, kReadOnly, kOneKey, "hash", "2.0.0", kLevel1, "Returns all field names of a hash.",
     hkeys<true>},
    {"hvals", 2, kReadOnly, kOneKey, "hash", "2.0.0", kLevel1, "Returns all values of a hash.",
     hkeys<false>},
    {"hscan", -3, kReadOnly, kOneKey, "hash", "2.8.0", kLevel1,
     "Iterates over the fields and values of a hash with a cursor.", hscan},
    {"hrandfield", -2, kReadOnly, kOneKey, "hash", "6.2.0", kLevel1,
     "Returns random fields of a hash.", hrandfield},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::hash_commands() {
  return plain::kHashCommands;
}
