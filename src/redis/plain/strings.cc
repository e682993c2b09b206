// SPDX-License-Identifier: Apache-2.0
// The commands on strings.
#define XXH_INLINE_ALL         // a program that embeds a node then links no further library
#define XXH_NO_INLINE_HINTS 1  // forced inlining can fail at -Og
#include <xxhash.h>

#include <algorithm>
#include <array>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "redis/families.h"
#include "redis/number/score.h"
#include "redis/plain/parts.h"

namespace quorate::redis::plain {
namespace {

constexpr FormatLevel kLevel6{6};

// ---- comparing values ---------------------------------------------------------------------------

constexpr size_t kDigestDigits = 16;

// Returns the 64-bit XXH3 hash of a value, in hexadecimal.
std::string digest_of(Call& call, std::string_view value) {
  uint64_t hash = XXH3_64bits(value.data(), value.size());
  call.maybe_yield(value.size() / 512);
  std::string digits(kDigestDigits, '0');
  for (auto digit = digits.rbegin(); hash != 0; ++digit, hash /= 16) {
    *digit = hex_digit(hash);
  }
  return digits;
}

void string_digest(Call& call) {
  const KeyEntry key = call.peek_string(call[1]);
  if (!key.found) {
    return call.reply.null();
  }
  call.reply.bulk(digest_of(call, key.value));
}

// An option of SET and DELEX that compares the stored string with the next argument.
struct ValueCondition {
  std::string_view word;
  FormatLevel level;
  bool wants_equal = false;
  bool is_by_digest = false;

  [[nodiscard]] bool holds(Call& call, const KeyEntry& key, std::string_view operand) const {
    if (!key.found) {
      return !wants_equal;
    }
    if (!is_by_digest) {
      return (key.value == operand) == wants_equal;
    }
    Call::require(operand.size() == kDigestDigits, "ERR must be exactly 16 hexadecimal characters");
    return equals_ignore_case(operand, digest_of(call, key.value)) == wants_equal;
  }
};

// Returns null if the word names no condition.
const ValueCondition* find_value_condition(std::string_view word) {
  static constexpr ValueCondition kConditions[] = {
      {.word = "ifeq", .level = kLevel1, .wants_equal = true},
      {.word = "ifne", .level = kLevel2},
      {.word = "ifdeq", .level = kLevel2, .wants_equal = true, .is_by_digest = true},
      {.word = "ifdne", .level = kLevel2, .is_by_digest = true}};
  for (const ValueCondition& condition : kConditions) {
    if (equals_ignore_case(word, condition.word)) {
      return &condition;
    }
  }
  return nullptr;
}

// Returns the first condition among the options of a SET, or null.
const ValueCondition* condition_of_set(Arguments arguments) {
  for (const std::string_view word : arguments.subspan(3)) {
    if (const ValueCondition* const condition = find_value_condition(word)) {
      return condition;
    }
  }
  return nullptr;
}

// ---- setting and getting ------------------------------------------------------------------------

enum class SetSyntax : uint8_t { kSet, kMsetex, kGetex };

struct SetOptions {
  bool if_absent = false;
  bool if_present = false;
  const ValueCondition* condition = nullptr;
  std::string_view operand = {};  // of the condition
  bool returns_old_value = false;
  bool is_keep_or_persist = false;  // KEEPTTL or PERSIST
  std::optional<ExpiryFormat> expiry_format = {};
  size_t expiry_arg_index = 0;

  [[nodiscard]] bool checks_existence() const { return if_absent || if_present; }
  // True if NX or XX forbids writing this key.
  [[nodiscard]] bool forbids_write(const KeyEntry& key) const {
    return key.found ? if_absent : if_present;
  }
  [[nodiscard]] Stamp expiry(const Call& call) const {
    if (!expiry_format.has_value()) {
      return Stamp::never();
    }
    return parse_expiry(call, expiry_arg_index, *expiry_format, true);
  }
};

ExpiryFormat parse_expiry_format(const Call& call, size_t at) {
  constexpr std::array<std::string_view, 4> kNames = {"ex", "px", "exat", "pxat"};
  const auto name =
      std::ranges::find_if(kNames, [&](auto word) { return call.is_keyword(at, word); });
  Call::require(name != kNames.end(), kSyntaxError);
  return static_cast<ExpiryFormat>(name - kNames.begin());
}

SetOptions parse_set_options(const Call& call, SetSyntax syntax, size_t first) {
  const bool is_set = syntax == SetSyntax::kSet;
  const bool stores_value = syntax != SetSyntax::kGetex;
  SetOptions options;
  size_t conditions = 0;
  for (size_t at = first; at < call.size(); ++at) {
    if (stores_value && call.is_keyword(at, "nx")) {
      options.if_absent = true;
    } else if (stores_value && call.is_keyword(at, "xx")) {
      options.if_present = true;
    } else if (const ValueCondition* const condition = find_value_condition(call[at])) {
      Call::require(is_set && condition->level.number() <= call.context.level, kSyntaxError);
      Call::require(!options.checks_existence(), kSyntaxError);
      Call::require(++conditions == 1 || options.condition == condition, kSyntaxError);
      options.condition = condition;
      options.operand = call[++at];
    } else if (is_set && call.is_keyword(at, "get")) {
      options.returns_old_value = true;
    } else if (call.is_keyword(at, stores_value ? "keepttl" : "persist")) {
      options.is_keep_or_persist = true;
    } else {
      const ExpiryFormat format = parse_expiry_format(call, at);
      options.expiry_arg_index = ++at;
      Call::require(options.expiry_format.value_or(format) == format && at < call.size(),
                    kSyntaxError);
      options.expiry_format = format;
    }
  }
  // Levels 2 to 5 let NX or XX follow a condition, as Redis 8.8 does. Later versions refuse that.
  if (call.context.level < kLevel2.number() || call.context.level >= kLevel6.number()) {
    Call::require(conditions == 0 || !options.checks_existence(), kSyntaxError);
  }
  Call::require(conditions <= 1 || call.context.level >= kLevel2.number(), kSyntaxError);
  Call::require(!(options.if_absent && options.if_present), kSyntaxError);
  Call::require(!(options.is_keep_or_persist && options.expiry_format.has_value()), kSyntaxError);
  return options;
}

void set_string(Call& call, std::string_view key, std::string_view value,
                Stamp expires = Stamp::never()) {
  call.put_string(key, value, expires);
  call.notify(KeyspaceEventClass::kString, "set", key);
}

void get(Call& call) { write_value(call.reply, value_of(call.find_string(call[1]))); }

void set(Call& call) {
  const SetOptions options = parse_set_options(call, SetSyntax::kSet, 3);
  const Stamp expires = options.expiry(call);
  const bool has_value_condition = options.condition != nullptr;
  call.count_next_lookups(options.returns_old_value ? 1 : 0);
  const KeyEntry old =
      call.find(call.db_key(call[1]), options.returns_old_value || has_value_condition);
  Call::require(!options.returns_old_value || old.type == Type::kString, kWrongType);
  bool is_refused = options.forbids_write(old);
  if (has_value_condition && !is_refused) {
    Call::require(old.type == Type::kString, kWrongType);
    is_refused = !options.condition->holds(call, old, options.operand);
    // Redis counts a hit here. The counters are stored with the reply, so level 1 keeps its own.
    if (old.found && call.context.level >= kLevel2.number()) {
      ++call.context.lookups.hits;
    }
  }
  if (options.returns_old_value) {
    write_value(call.reply, value_of(old));
  } else if (is_refused) {
    call.reply.null();
  } else {
    call.reply.ok();
  }
  if (!is_refused) {
    set_string(call, call[1], call[2], options.is_keep_or_persist ? old.expires : expires);
    if (options.expiry_format.has_value()) {
      call.notify(KeyspaceEventClass::kGeneric, "expire", call[1]);
    }
  }
}

// With GET or a condition, SET reveals something about the old value, so it also needs the
// right to read the key.
void keys_of_set(Arguments arguments, KeyUses& uses) {
  const bool needs_read_right =
      has_option(arguments, 3, "get") || condition_of_set(arguments) != nullptr;
  uses.push_back({arguments[1], needs_read_right ? kReadWrite : rights::kWrite});
}

uint8_t level_of_set(Arguments arguments) {
  const ValueCondition* const condition = condition_of_set(arguments);
  return (condition == nullptr ? kLevel1 : condition->level).number();
}

void delex(Call& call) {
  if (call.size() == 2) {
    return call.reply.integer(delete_key(call, call[1]));
  }
  if (call.size() != 4) {
    Call::fail(wrong_arity_error(call.command.name));
  }
  call.count_next_lookups(1);
  const KeyEntry key = call.peek(call.db_key(call[1]), true);
  if (!key.found) {
    return call.reply.integer(0);
  }
  Call::require(key.type == Type::kString,
                "ERR Key should be of string type if conditions are specified");
  const ValueCondition* const condition = find_value_condition(call[2]);
  Call::require(condition != nullptr, "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
  call.reply.integer(condition->holds(call, key, call[3]) && delete_key(call, call[1]));
}

void keys_of_delex(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[1], arguments.size() > 2 ? kReadWrite : rights::kWrite});
}

void delifeq(Call& call) {
  call.reply.integer(value_of(call.find_string(call[1])) == call[2] && delete_key(call, call[1]));
}

template <ExpiryFormat kFormat>
void setex(Call& call) {
  set_string(call, call[1], call[3], parse_expiry(call, 2, kFormat, true));
  call.notify(KeyspaceEventClass::kGeneric, "expire", call[1]);
  call.reply.ok();
}

void getset(Call& call) {
  call.count_next_lookups(1);
  get(call);
  set_string(call, call[1], call[2]);
}

void getdel(Call& call) {
  call.count_next_lookups(1);
  get(call);
  delete_key(call, call[1]);
}

void getex(Call& call) {
  call.count_next_lookups(1);
  const SetOptions options = parse_set_options(call, SetSyntax::kGetex, 2);
  const KeyEntry key = call.find_string(call[1]);
  write_value(call.reply, value_of(key));
  if (key.found && options.expiry_format.has_value()) {
    expire_key(call, call[1], options.expiry(call));
  } else if (options.is_keep_or_persist) {
    persist_key(call, call[1]);
  }
}

void mget(Call& call) {
  call.reply.array(call.size() - 1);
  for (const std::string_view name : call.arguments.subspan(1)) {
    const KeyEntry key = call.find(call.db_key(name), true);
    write_value(call.reply, key.type == Type::kString ? value_of(key) : OptionalValue());
  }
}

template <bool kIfAbsent>
void mset(Call& call) {
  if (call.size() % 2 == 0) {
    Call::fail(wrong_arity_error(call.command.name));
  }
  for (size_t at = 1; kIfAbsent && at < call.size(); at += 2) {
    if (call.find(call[at]).found) {
      return call.reply.integer(0);
    }
  }
  for (size_t at = 1; at < call.size(); at += 2) {
    set_string(call, call[at], call[at + 1]);
  }
  if (kIfAbsent) {
    call.reply.integer(1);
  } else {
    call.reply.ok();
  }
}

// Returns the keys and values of an MSETEX, or nothing if its count is invalid.
Arguments pairs_of_msetex(Arguments arguments) {
  const Arguments rest = arguments.subspan(2);
  int64_t count = 0;
  if (!state::parse_int64(arguments[1], count) || count < 0 || count > std::ssize(rest) / 2) {
    return {};
  }
  return rest.first(2 * static_cast<size_t>(count));
}

void msetex(Call& call) {
  constexpr std::string_view kInvalidCount = "ERR invalid numkeys value";
  const int64_t count = call.integer(1, kInvalidCount);
  Call::require(count > 0 && count <= INT32_MAX, kInvalidCount);
  const Arguments pairs = pairs_of_msetex(call.arguments);
  Call::require(!pairs.empty(), "ERR wrong number of key-value pairs");
  const SetOptions options = parse_set_options(call, SetSyntax::kMsetex, 2 + pairs.size());
  const Stamp expires = options.expiry(call);
  for (size_t at = 0; options.checks_existence() && at < pairs.size(); at += 2) {
    if (options.forbids_write(call.find(pairs[at]))) {
      return call.reply.integer(0);
    }
  }
  for (size_t at = 0; at < pairs.size(); at += 2) {
    const std::string_view key = pairs[at];
    call.put_string(key, pairs[at + 1],
                    options.is_keep_or_persist ? call.find(key).expires : expires);
    // Redis sends these two events in the opposite order for SET.
    if (options.expiry_format.has_value()) {
      call.notify(KeyspaceEventClass::kGeneric, "expire", key);
    }
    call.notify(KeyspaceEventClass::kString, "set", key);
  }
  call.reply.integer(1);
}

void keys_of_msetex(Arguments arguments, KeyUses& uses) {
  const Arguments pairs = pairs_of_msetex(arguments);
  if (uses.empty()) {
    uses.reserve(pairs.size() / 2);  // as in Command::add_keys()
  }
  for (size_t at = 0; at < pairs.size(); at += 2) {
    uses.push_back({pairs[at], rights::kWrite});
  }
}

// ---- numbers ------------------------------------------------------------------------------------

template <int64_t kSign>
void incrby(Call& call) {
  const int64_t amount = call.size() == 2 ? 1 : call.integer(2);
  Call::require(kSign > 0 || amount != INT64_MIN, "ERR decrement would overflow");
  const KeyEntry key = call.find_string(call[1]);
  const int64_t sum = add_integer(value_of(key), kSign * amount);
  call.put_string(call[1], std::to_string(sum), key.expires);
  call.notify(KeyspaceEventClass::kString, "incrby", call[1]);
  call.reply.integer(sum);
}

void incrbyfloat(Call& call) {
  const KeyEntry key = call.find_string(call[1]);
  const std::string sum = add_decimal(call, value_of(key), call[2], kNotAFloat);
  call.put_string(call[1], sum, key.expires);
  call.notify(KeyspaceEventClass::kString, "incrbyfloat", call[1]);
  call.reply.bulk(sum);
}

// ---- INCREX -------------------------------------------------------------------------------------

constexpr char kBoundsCrossed[] = "ERR LBOUND can't be greater than UBOUND";

// The options of INCREX. A number is given by its position, which is 0 if the option is absent.
struct IncrexOptions {
  bool is_decimal = false;
  size_t increment_at = 0;
  size_t lower_bound_at = 0;
  size_t upper_bound_at = 0;
  size_t expiry_at = 0;
  ExpiryFormat expiry_format = {};
  bool saturates = false;
  bool keeps_existing_ttl = false;  // ENX
  bool persists = false;
};

// The arithmetic of BYINT. Its numbers are wider than the values, so that no sum overflows.
struct IntegerArithmetic {
  using Number = __int128;
  static constexpr std::string_view kEvent = "incrby";

  static Number parse_value(Call&, std::string_view text) { return add_integer(text, 0); }
  static Number parse_argument(const Call& call, size_t at, std::string_view name) {
    int64_t number = 0;
    if (!state::parse_int64(call[at], number)) {
      Call::fail(str_format("ERR {} is not an integer or out of range", name));
    }
    return number;
  }
  static std::optional<Number> parse_bound(const Call& call, size_t at, bool is_upper) {
    if (at == 0) {
      return is_upper ? INT64_MAX : INT64_MIN;
    }
    return parse_argument(call, at, is_upper ? "UBOUND" : "LBOUND");
  }
  static Number add(Number left, Number right) { return left + right; }
  static Number subtract(Number left, Number right) { return left - right; }
  static bool is_less(Number left, Number right) { return left < right; }
  static std::string text(Number number) { return std::to_string(static_cast<int64_t>(number)); }
  static void write(ReplyWriter& reply, Number number) {
    Call::require(number >= INT64_MIN && number <= INT64_MAX,
                  "ERR applied increment would overflow");
    reply.integer(static_cast<int64_t>(number));
  }
};

// The arithmetic of BYFLOAT, which has the digits and limits of INCRBYFLOAT.
struct DecimalArithmetic {
  using Number = state::Decimal;
  static constexpr std::string_view kEvent = "incrbyfloat";

  static Number parse_value(Call& call, std::string_view text) {
    call.maybe_yield(Score::steps_to_parse(text));
    const std::optional<Number> number = parse_decimal(text, kNotAFloat);
    Call::require(number.has_value(), "ERR value cannot be Infinity");
    return *number;
  }
  static Number parse_argument(const Call& call, size_t at, std::string_view name) {
    const auto number = parse_decimal(call[at], str_format("ERR {} is not a valid float", name));
    Call::require(number.has_value(), "ERR BYFLOAT increment cannot be Infinity");
    return *number;
  }
  // Returns nullopt if there is no bound.
  static std::optional<Number> parse_bound(const Call& call, size_t at, bool is_upper) {
    if (at == 0) {
      return std::nullopt;
    }
    const std::optional<Number> bound = parse_decimal(
        call[at], is_upper ? "ERR UBOUND is not a valid float" : "ERR LBOUND is not a valid float");
    Call::require(bound.has_value() || call[at].starts_with('-') != is_upper, kBoundsCrossed);
    return bound;
  }
  static Number add(Number left, Number right) {
    Call::require(left.add(right), kFloatTooLarge);
    return left;
  }
  static Number subtract(Number left, Number right) {
    const std::string digits = right.text();
    return add(left, *parse_decimal(is_negative(right) ? digits.substr(1) : "-" + digits, {}));
  }
  static bool is_less(Number left, Number right) {
    // The difference of two numbers with the same sign is always in range.
    return is_negative(is_negative(left) == is_negative(right) ? subtract(left, right) : left);
  }
  static bool is_negative(Number number) { return number.text().starts_with('-'); }
  static std::string text(Number number) { return number.text(); }
  static void write(ReplyWriter& reply, Number number) { reply.number(number.text()); }
};

IncrexOptions parse_increx_options(const Call& call) {
  IncrexOptions options;
  for (size_t at = 2; at < call.size(); ++at) {
    const auto read_flag = [](bool& flag) {
      Call::require(!std::exchange(flag, true), kSyntaxError);
    };
    const auto read_number = [&](size_t& position) {
      Call::require(position == 0 && ++at < call.size(), kSyntaxError);
      position = at;
    };
    // As in Redis, an invalid increment is reported before the errors of later options.
    if (call.is_keyword(at, "byint")) {
      read_number(options.increment_at);
      IntegerArithmetic::parse_argument(call, at, "Increment");
    } else if (call.is_keyword(at, "byfloat")) {
      read_number(options.increment_at);
      DecimalArithmetic::parse_argument(call, at, "Increment");
      options.is_decimal = true;
    } else if (call.is_keyword(at, "lbound")) {
      read_number(options.lower_bound_at);
    } else if (call.is_keyword(at, "ubound")) {
      read_number(options.upper_bound_at);
    } else if (call.is_keyword(at, "saturate")) {
      read_flag(options.saturates);
    } else if (call.is_keyword(at, "enx")) {
      read_flag(options.keeps_existing_ttl);
    } else if (call.is_keyword(at, "persist")) {
      read_flag(options.persists);
    } else {
      options.expiry_format = parse_expiry_format(call, at);
      read_number(options.expiry_at);
    }
  }
  Call::require(!options.persists || (options.expiry_at == 0 && !options.keeps_existing_ttl),
                kSyntaxError);
  return options;
}

// Returns the expiry time that the options ask for, if any.
std::optional<Stamp> parse_increx_expiry(const Call& call, const IncrexOptions& options) {
  if (options.expiry_at == 0) {
    Call::require(!options.keeps_existing_ttl, "ERR ENX flag requires an expiration");
    return std::nullopt;
  }
  return parse_expiry(call, options.expiry_at, options.expiry_format, true);
}

template <class Arithmetic>
void increment_within_bounds(Call& call, const IncrexOptions& options) {
  using Number = Arithmetic::Number;
  const Number increment = options.increment_at == 0 ? Arithmetic::parse_value(call, "1")
                                                     : Arithmetic::parse_argument(
                                                           call, options.increment_at, "Increment");
  const std::optional<Number> lower = Arithmetic::parse_bound(call, options.lower_bound_at, false);
  const std::optional<Number> upper = Arithmetic::parse_bound(call, options.upper_bound_at, true);
  Call::require(!lower || !upper || !Arithmetic::is_less(*upper, *lower), kBoundsCrossed);
  std::optional<Stamp> expires = parse_increx_expiry(call, options);
  const KeyEntry key = call.find_string(call[1]);
  const Number old_value = Arithmetic::parse_value(call, value_of(key).value_or("0"));
  const Number sum = Arithmetic::add(old_value, increment);
  Number value = sum;
  if (upper && Arithmetic::is_less(*upper, sum)) {
    value = *upper;
  } else if (lower && Arithmetic::is_less(sum, *lower)) {
    value = *lower;
  }
  call.reply.array(2);
  if (value != sum && !options.saturates) {
    Arithmetic::write(call.reply, old_value);
    return Arithmetic::write(call.reply, Number());
  }
  Arithmetic::write(call.reply, value);
  Arithmetic::write(call.reply, Arithmetic::subtract(value, old_value));
  if (options.keeps_existing_ttl && key.expires != Stamp::never()) {
    expires.reset();
  }
  if (expires.has_value() && *expires <= call.now()) {
    delete_key(call, call[1]);
    return;
  }
  call.put_string(call[1], Arithmetic::text(value), expires.value_or(key.expires));
  call.notify(KeyspaceEventClass::kString, Arithmetic::kEvent, call[1]);
  if (options.persists) {
    persist_key(call, call[1]);
  } else if (expires.has_value()) {
    call.notify(KeyspaceEventClass::kGeneric, "expire", call[1]);
  }
}

void increx(Call& call) {
  const IncrexOptions options = parse_increx_options(call);
  if (options.is_decimal) {
    return increment_within_bounds<DecimalArithmetic>(call, options);
  }
  increment_within_bounds<IntegerArithmetic>(call, options);
}

// ---- parts of a value ---------------------------------------------------------------------------

void overwrite_and_reply(Call& call, const KeyEntry& key, uint64_t offset, std::string_view part) {
  call.reply.integer(static_cast<int64_t>(overwrite(call, key, offset, part)));
  call.notify(KeyspaceEventClass::kString, call.command.name, call[1]);
}

void append(Call& call) {
  const KeyEntry key = call.find_string(call[1]);
  overwrite_and_reply(call, key, key.value.size(), call[2]);
}

void string_length(Call& call) {
  const KeyEntry key = call.find(call[1]);
  Call::require(key.type == Type::kString, kWrongType);
  call.reply.integer(static_cast<int64_t>(key.bytes));
}

void setrange(Call& call) {
  const int64_t offset = call.integer(2);
  Call::require(offset >= 0, "ERR offset is out of range");
  if (call[3].empty()) {
    return string_length(call);
  }
  overwrite_and_reply(call, call.find_string(call[1]), static_cast<uint64_t>(offset), call[3]);
}

void getrange(Call& call) {
  const int64_t first = call.integer(2);
  const int64_t last = call.integer(3);
  const std::string_view value = call.peek_string(call[1]).value;
  const IndexRange span =
      first < 0 && first > last ? IndexRange() : normalize_range(first, last, value.size());
  call.charge_read(span.end - span.begin);
  call.reply.bulk(value.substr(span.begin, span.end - span.begin));
}

uint64_t getrange_copied_bytes(Arguments arguments, uint64_t size) {
  int64_t first = 0;
  int64_t last = 0;
  if (!state::parse_int64(arguments[2], first) || !state::parse_int64(arguments[3], last)) {
    return 0;
  }
  const IndexRange span = normalize_range(first, last, size);
  return span.end - span.begin;
}

// ---- the longest common subsequence -------------------------------------------------------------

// One match of LCS: a run of bytes that is contiguous in both strings.
struct LcsMatch {
  size_t offset_a;
  size_t offset_b;
  size_t length;
};

// Computes the longest common subsequence (LCS) of `a` and `b`, and returns its contiguous pieces
// from last to first. To save memory, only one row of the dynamic programming table is kept, plus
// one bit per cell for backtracking.
std::vector<LcsMatch> lcs_matches(Call& call, std::string_view a, std::string_view b) {
  constexpr uint64_t kCellsMax = 128 * 1024 * 1024;  // as in Redis
  Call::require((a.size() + 1) * (b.size() + 1) <= kCellsMax,
                "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
  std::vector<bool> skips_a(a.size() * b.size());
  std::vector<uint32_t> lengths(b.size() + 1);
  for (size_t i = 0; i < a.size(); ++i) {
    call.maybe_yield(1 + b.size() / 8);
    uint32_t diagonal = 0;
    for (size_t j = 0; j < b.size(); ++j) {
      const uint32_t above = lengths[j + 1];
      skips_a[i * b.size() + j] = above > lengths[j];
      lengths[j + 1] = a[i] == b[j] ? diagonal + 1 : std::max(above, lengths[j]);
      diagonal = above;
    }
  }
  std::vector<LcsMatch> matches;
  for (size_t i = a.size(), j = b.size(); i > 0 && j > 0;) {
    size_t length = 0;
    for (; i > 0 && j > 0 && a[i - 1] == b[j - 1]; --i, --j) {
      ++length;
    }
    if (length > 0) {
      matches.push_back({i, j, length});
    } else {
      --(skips_a[(i - 1) * b.size() + j - 1] ? i : j);
    }
  }
  return matches;
}

void write_matches(ReplyWriter& reply, const std::vector<LcsMatch>& matches, bool with_lengths) {
  reply.array(matches.size());
  for (const LcsMatch& match : matches) {
    reply.array(with_lengths ? 3 : 2);
    for (const size_t begin : {match.offset_a, match.offset_b}) {
      reply.array(2);
      reply.integer(static_cast<int64_t>(begin));
      reply.integer(static_cast<int64_t>(begin + match.length - 1));
    }
    if (with_lengths) {
      reply.integer(static_cast<int64_t>(match.length));
    }
  }
}

void lcs(Call& call) {
  const auto string_at = [&call](size_t at) {
    const KeyEntry key = call.find(call.db_key(call[at]), true);
    Call::require(key.type == Type::kString, "ERR The specified keys must contain string values");
    call.maybe_yield(key.value.size() / 64);
    return std::string(key.value);
  };
  const std::string a = string_at(1);
  const std::string b = string_at(2);
  bool wants_length = false;
  bool wants_indexes = false;
  bool with_lengths = false;
  int64_t match_length_min = 0;
  for (size_t at = 3; at < call.size(); ++at) {
    if (call.is_keyword(at, "len")) {
      wants_length = true;
    } else if (call.is_keyword(at, "idx")) {
      wants_indexes = true;
    } else if (call.is_keyword(at, "withmatchlen")) {
      with_lengths = true;
    } else {
      Call::require(call.is_keyword(at, "minmatchlen"), kSyntaxError);
      match_length_min = call.integer(++at);
    }
  }
  Call::require(!(wants_length && wants_indexes),
                "ERR If you want both the length and indexes, please just use IDX.");
  std::vector<LcsMatch> matches = lcs_matches(call, a, b);
  std::string common;
  for (auto match = matches.rbegin(); match != matches.rend(); ++match) {
    common.append(a, match->offset_a, match->length);
  }
  if (!wants_indexes) {
    if (wants_length) {
      return call.reply.integer(std::ssize(common));
    }
    return call.reply.bulk(common);
  }
  std::erase_if(matches, [&](const LcsMatch& candidate) {
    return std::cmp_less(candidate.length, match_length_min);
  });
  call.reply.map(2);
  call.reply.bulk("matches");
  write_matches(call.reply, matches, with_lengths);
  call.reply.field("len", common.size());
}

constexpr KeyPositions kKeysOfPairs = {1, -1, 2};

constexpr Command kStringCommands[] = {
    {"set", -3, kWriteDenyOom | kConvertibleToPut,
     KeyPositions{1, 1, 1, keys_of_set, copied_if_get_option<3>}, "string", "1.0.0",
     kLevel1.with_option_levels(level_of_set),
     "Sets the value of a key, optionally with a condition and a TTL.", set},
    {"delex", -2, kWrite | kFast, KeyPositions{1, 1, 1, keys_of_delex, nothing_copied}, "string",
     "8.4.0", kLevel2, "Deletes a key, optionally with a condition on its value or its digest.",
     delex},
    {"digest", 2, kReadFast, kOneKey, "string", "8.4.0", kLevel2,
     "Returns the XXH3 hash of the value of a key.", string_digest},
    {"delifeq", 3, kWrite | kFast, kOneKey.with_copy_estimator(nothing_copied), "string", "9.0.0",
     kLevel1, "Deletes a key, only if it has the given value.", delifeq},
    {"setnx", 3, kWriteDenyOomFast | kBlindWrite, kOneKey, "string", "1.0.0", kLevel1,
     "Sets the value of a key, only if the key does not exist.", mset<true>},
    {"setex", 4, kWriteDenyOom | kBlindWrite, kOneKey.with_copy_estimator(nothing_copied), "string",
     "2.0.0", kLevel1, "Sets the value of a key, with a TTL in seconds.", setex<ExpiryFormat::kEx>},
    {"psetex", 4, kWriteDenyOom | kBlindWrite, kOneKey.with_copy_estimator(nothing_copied),
     "string", "2.6.0", kLevel1, "Sets the value of a key, with a TTL in milliseconds.",
     setex<ExpiryFormat::kPx>},
    {"get", 2, kReadFast, kOneKey.with_copy_estimator(all_copied), "string", "1.0.0", kLevel1,
     "Returns the value of a key.", get},
    {"getset", 3, kWriteDenyOomFast, kOneKey, "string", "1.0.0", kLevel1,
     "Sets a key and returns its old value.", getset},
    {"getdel", 2, kWrite | kFast, kOneKey, "string", "6.2.0", kLevel1,
     "Deletes a key and returns its value.", getdel},
    {"getex", -2, kWrite | kFast, kOneKey, "string", "6.2.0", kLevel1,
     "Returns the value of a key and sets its expiry.", getex},
    {"mget", -2, kReadFast, kEachKey.with_copy_estimator(all_copied), "string", "1.0.0", kLevel1,
     "Returns the values of keys.", mget},
    {"mset", -3, kWriteDenyOom | kBlindWrite, kKeysOfPairs.with_copy_estimator(nothing_copied),
     "string", "1.0.1", kLevel1, "Sets several keys at once.", mset<false>},
    {"msetnx", -3, kWriteDenyOom | kBlindWrite, kKeysOfPairs, "string", "1.0.1", kLevel1,
     "Sets several keys if none of them exists.", mset<true>},
    {"msetex", -4, kWriteDenyOom | kBlindWrite,
     KeyPositions{.find_keys = keys_of_msetex, .copy_estimator = nothing_copied}, "string", "8.4.0",
     kLevel2, "Sets several keys at once, optionally with a condition and a TTL.", msetex},
    {"incr", 2, kWriteDenyOomFast, kOneKey.with_copy_estimator(nothing_copied), "string", "1.0.0",
     kLevel1, "Adds 1 to the integer that a key holds.", incrby<1>},
    {"decr", 2, kWriteDenyOomFast, kOneKey.with_copy_estimator(nothing_copied), "string", "1.0.0",
     kLevel1, "Subtracts 1 from the integer that a key holds.", incrby<-1>},
    {"incrby", 3, kWriteDenyOomFast, kOneKey.with_copy_estimator(nothing_copied), "string", "1.0.0",
     kLevel1, "Increments the integer value of a key by a given amount.", incrby<1>},
    {"decrby", 3, kWriteDenyOomFast, kOneKey.with_copy_estimator(nothing_copied), "string", "1.0.0",
     kLevel1, "Decrements the integer value of a key by a given amount.", incrby<-1>},
    {"incrbyfloat", 3, kWriteDenyOomFast, kOneKey, "string", "2.6.0", kLevel1,
     "Increments the value of a key by a decimal number.", incrbyfloat},
    {"increx", -2, kWriteDenyOomFast, kOneKey, "string", "8.8.0", kLevel6,
     "Increments the value of a key within optional bounds, and sets its expiry.", increx},
    {"append", 3, kWriteDenyOomFast | kBlindWrite, kOneKey.with_copy_estimator(nothing_copied),
     "string", "2.0.0", kLevel1, "Adds bytes at the end of a string value.", append},
    {"strlen", 2, kReadFast, kOneKey, "string", "2.2.0", kLevel1, "Returns the length of a value.",
     string_length},
    {"getrange", 4, kReadOnly, kOneKey.with_copy_estimator(getrange_copied_bytes), "string",
     "2.4.0", kLevel1, "Returns a substring of the value of a key.", getrange},
    {"substr", 4, kReadOnly, kOneKey.with_copy_estimator(getrange_copied_bytes), "string", "1.0.0",
     kLevel1, "Returns a substring of the value of a key, like GETRANGE.", getrange},
    {"setrange", 4, kWriteDenyOom | kBlindWrite,
     kOneKey.with_copy_estimator(setrange_padding_bytes), "string", "2.2.0", kLevel1,
     "Overwrites part of a string, starting at an offset.", setrange},
    {"lcs", -3, kReadOnly, KeyPositions{1, 2, 1}, "string", "7.0.0", kLevel1,
     "Finds the longest common subsequence of two values.", lcs},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::string_commands() {
  return plain::kStringCommands;
}
