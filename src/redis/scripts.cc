// SPDX-License-Identifier: Apache-2.0
// Stores the sources of Lua scripts and functions, and implements the commands that run them.
//
// The sources are stored in the keyspace's metadata rows (see store.h), shown here as name ->
// value. Scripts that EVAL has cached get an increasing sequence number ("age"), so that the oldest
// can be evicted first. A script from SCRIPT LOAD has age 0, and is never evicted.
//
// MetaRowKind::kScripts:
//   `s` SHA-1   -> age u64, source
//   `a` age u64 -> SHA-1
//   `u` user    -> total size of the scripts that the user has loaded u64 (see kUserBytesMax)
// MetaRowKind::kFunctions:
//   `l` library name             -> the encoded `_library` command that has stored the library
//   `f` lower-case function name -> flags u8, length-prefixed function name, library name
// Both:
//   `b` -> total size of all scripts, or of all libraries, u64 (see kMetaRowsBytesMax)
#include <algorithm>

#include "base/crc.h"
#include "base/format.h"
#include "redis/families.h"
#include "redis/interpreter.h"
#include "redis/member_collection.h"

namespace quorate::redis {
namespace {

constexpr uint64_t kMetaRowsBytesMax = 64 * 1024 * 1024;
// The maximum total size of the scripts that a restricted user (one without write permission for
// all keys) can store with SCRIPT LOAD. Such scripts are never evicted, so without this limit the
// user could take up all the space for scripts.
constexpr uint64_t kUserBytesMax = 8 * 1024 * 1024;
// A fixed overhead that is added to the size of each script or function when the size limits are
// checked. It keeps clients from storing a huge number of tiny scripts.
constexpr uint64_t kMetaRowOverheadBytes = 256;
constexpr size_t kHashDigits = 40;
constexpr size_t kSequenceBytes = sizeof(uint64_t);
constexpr size_t kShebangBytesMax = 4096;
constexpr char kNoSuchScript[] = "NOSCRIPT No matching script. Please use EVAL.";
constexpr char kMetaRowsAreFull[] =
    "OOM the sources of a keyspace have at most 64 MiB; remove some";

using StringList = std::vector<std::string_view>;

Interpreter& require_interpreter(const Call& call) {
  if (call.context.interpreter == nullptr) {
    Call::abort_with(Outcome::kNeedsSlowPath);
  }
  return *call.context.interpreter;
}

// Only the leader runs Lua; followers receive the resulting write commands. So a command such as
// EVAL must store its script through an internal write command such as `_script`. This runs such a
// command, and returns its error text, or "" on success.
std::string run_nested_write(Call& call, const StringList& words) {
  std::string text;
  ReplyWriter reply(text, 2);
  if (const Outcome outcome = call.run_nested(words, reply); outcome != Outcome::kDone) {
    Call::abort_with(outcome);
  }
  if (!text.starts_with('-')) {
    return "";
  }
  return text.substr(1, text.size() - 3);
}

void run_nested_write_or_fail(Call& call, const StringList& words) {
  const std::string error = run_nested_write(call, words);
  Call::require(error.empty(), error);
}

std::string encode_u64(uint64_t number) {
  std::string bytes;
  append_big_endian(number, bytes);
  return bytes;
}

// Updates the total size of the stored scripts or functions, which is kept in the row named "b".
// Returns the new total.
uint64_t update_total_bytes(Call& call, MetaRowKind meta_rows, uint64_t added, uint64_t removed) {
  const CollectionRows rows(call, meta_rows);
  const uint64_t sum = read_big_endian(rows.find("b").value_or("")) + added - removed;
  rows.put("b", encode_u64(sum));
  return sum;
}

void clear_meta_rows(Call& call, MetaRowKind meta_rows) {
  const CollectionRows rows(call, meta_rows);
  for (CollectionRows::Cursor at = rows.first(); at.valid(); at.next()) {
    rows.erase(at.name());
  }
}

void require_max_arguments(const Call& call, size_t words) {
  Call::require(
      call.size() <= words,
      str_format("ERR unknown subcommand or wrong number of arguments for '{}'. Try FUNCTION HELP.",
                 call[1]));
}

template <MetaRowKind kMetaRows>
void flush_sources(Call& call) {
  if (kMetaRows == MetaRowKind::kFunctions) {
    require_max_arguments(call, 3);
  }
  Call::require(
      call.size() == 2 ||
          (call.size() == 3 && (call.is_keyword(2, "sync") || call.is_keyword(2, "async"))),
      kMetaRows == MetaRowKind::kScripts ? "ERR SCRIPT FLUSH only support SYNC|ASYNC option"
                                         : "ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
  clear_meta_rows(call, kMetaRows);
  call.reply.ok();
}

StringList split_at(std::string_view text, std::string_view separators) {
  StringList parts;
  for (size_t at = 0; (at = text.find_first_not_of(separators, at)) != text.npos;) {
    parts.push_back(text.substr(at, text.find_first_of(separators, at) - at));
    at += parts.back().size();
  }
  return parts;
}

// Strips the "#!" line and returns its words. The newline stays, to preserve line numbers.
StringList consume_shebang(std::string_view& source, std::string_view error) {
  const size_t end = source.substr(0, kShebangBytesMax).find('\n');
  Call::require(end != source.npos, error);
  const StringList words = split_at(source.substr(0, end), " \t\r");
  source.remove_prefix(end);
  return words;
}

// Strips the shebang and returns its flags, or nullopt if the script has no shebang.
std::optional<uint8_t> parse_flags(std::string_view& source) {
  if (!source.starts_with("#!")) {
    return std::nullopt;
  }
  const StringList words = consume_shebang(source, "ERR Invalid script shebang");
  if (words[0] != "#!lua") {
    Call::fail("ERR Unexpected engine in script shebang: " + std::string(words[0]));
  }
  uint8_t flags = 0;
  for (const std::string_view word : std::span(words).subspan(1)) {
    if (!word.starts_with("flags=")) {
      Call::fail("ERR Unknown lua shebang option: " + std::string(word));
    }
    for (const std::string_view name : split_at(word.substr(6), ",")) {
      if (script_flag(name) == 0) {
        Call::fail("ERR Unexpected flag in script shebang: " + std::string(name));
      }
      flags |= script_flag(name);
    }
  }
  return flags;
}

// ---- running ------------------------------------------------------------------------------------

Interpreter::Invocation invocation_of(const Call& call, std::string_view error = kNotAnInteger) {
  const int64_t count = call.integer(2, error);
  const Arguments rest = call.arguments.subspan(3);
  Call::require(count <= std::ssize(rest),
                "ERR Number of keys can't be greater than number of args");
  Call::require(count >= 0, "ERR Number of keys can't be negative");
  return {.source = {},
          .keys = rest.first(static_cast<size_t>(count)),
          .arguments = rest.subspan(static_cast<size_t>(count)),
          .may_write = (call.command.flags & kReadOnly) == 0};
}

void run_invocation(Call& call, Interpreter::Invocation invocation, std::optional<uint8_t> flags) {
  if (flags.has_value()) {
    Call::require((*flags & kNoCluster) == 0 || call.context.access.has_all_slots(),
                  "ERR Can not run script on cluster, 'no-cluster' flag is set.");
    Call::require((*flags & kNoWrites) != 0 || invocation.may_write,
                  "ERR Can not execute a script with write flag using *_ro command.");
    invocation.may_write = (*flags & kNoWrites) == 0;
    if (invocation.may_write && call.context.store != nullptr) {
      call.context.store->note_write((*flags & kAllowOom) != 0);
    }
  }
  // A SELECT inside the script must not affect the caller.
  const DbIndex db = call.context.db;
  require_interpreter(call).run(call, invocation);
  call.context.db = db;
}

// True if EVAL may add this script to the script cache. Cached scripts take memory, so only a user
// who may write all keys can grow the cache beyond kUserBytesMax. A script that is not cached still
// runs, and clients send it again when EVALSHA fails.
bool may_cache(Call& call, std::string_view source) {
  return call.context.access.has_rights(rights::kWrite, {}) ||
         read_big_endian(CollectionRows(call, MetaRowKind::kScripts).find("b").value_or("")) +
                 source.size() <=
             kUserBytesMax;
}

void eval(Call& call) {
  Interpreter::Invocation invocation = invocation_of(call);
  const std::string hash = require_interpreter(call).hash_of(call[1]);
  invocation.source = {hash, call[1]};
  const std::optional<uint8_t> flags = parse_flags(invocation.source.code);
  if (!CollectionRows(call, MetaRowKind::kScripts, "s").find(hash).has_value() &&
      may_cache(call, call[1])) {
    require_interpreter(call).compile(call, invocation.source);
    run_nested_write(call, {"_script", hash, call[1], "eval"});
    call.context.limit_error = {};  // the script runs even if there is no room to cache it
  }
  run_invocation(call, invocation, flags);
}

void evalsha(Call& call) {
  Call::require(call[1].size() == kHashDigits, kNoSuchScript);
  Interpreter::Invocation invocation = invocation_of(call);
  std::array<char, kHashDigits> digits;
  std::transform(call[1].begin(), call[1].end(), digits.begin(), lower_case_of);
  const std::string_view hash(digits.data(), digits.size());
  const std::optional<std::string_view> row =
      CollectionRows(call, MetaRowKind::kScripts, "s").find(hash);
  Call::require(row.has_value(), kNoSuchScript);
  invocation.source = {hash, row->substr(kSequenceBytes)};
  const std::optional<uint8_t> flags = parse_flags(invocation.source.code);
  run_invocation(call, invocation, flags);
}

void find_script_keys(Arguments arguments, KeyUses& uses) {
  add_numkeys_keys(arguments, 2, 0, uses);
}

// ---- scripts ------------------------------------------------------------------------------------

void erase_script(Call& call, const std::string& hash) {
  const CollectionRows sources(call, MetaRowKind::kScripts, "s");
  if (const std::optional<std::string_view> row = sources.find(hash)) {
    const std::string sequence(row->substr(0, kSequenceBytes));
    update_total_bytes(call, MetaRowKind::kScripts, 0, row->size() + kMetaRowOverheadBytes);
    CollectionRows(call, MetaRowKind::kScripts, "a").erase(sequence);
    sources.erase(hash);
  }
}

// The internal command `_script hash source eval|load [user]`, which stores a script. With a user,
// the script counts against that user's limit.
void put_script(Call& call) {
  Call::require(call[1].size() == kHashDigits, kSyntaxError);
  erase_script(call, std::string(call[1]));
  const CollectionRows eviction_order(call, MetaRowKind::kScripts, "a");
  const uint64_t bytes = kSequenceBytes + call[2].size() + kMetaRowOverheadBytes;
  if (call.size() > 4) {
    const CollectionRows users(call, MetaRowKind::kScripts, "u");
    const uint64_t sum = read_big_endian(users.find(call[4]).value_or("")) + bytes;
    Call::require(sum <= kUserBytesMax,
                  "OOM a user who may not write all keys can load at most 8 MiB of scripts");
    users.put(call[4], encode_u64(sum));
  }
  // Make room for the new script by evicting scripts that EVAL has cached, oldest first.
  for (uint64_t added = bytes;
       update_total_bytes(call, MetaRowKind::kScripts, added, 0) > kMetaRowsBytesMax;) {
    const CollectionRows::Cursor oldest = eviction_order.first();
    Call::require(oldest.valid(), kMetaRowsAreFull);
    erase_script(call, std::string(oldest.value()));
    added = 0;
  }
  std::string row = encode_u64(0);
  if (call.is_keyword(3, "eval")) {
    const CollectionRows::Cursor newest = eviction_order.last();
    row = encode_u64(newest.valid() ? read_big_endian(newest.name()) + 1 : 1);
    eviction_order.put(row, call[1]);
  }
  CollectionRows(call, MetaRowKind::kScripts, "s").put(call[1], row.append(call[2]));
  call.reply.ok();
}

void load_script(Call& call) {
  const std::string hash = require_interpreter(call).hash_of(call[2]);
  const std::optional<std::string_view> row =
      CollectionRows(call, MetaRowKind::kScripts, "s").find(hash);
  if (!row.has_value() || read_big_endian(*row) != 0) {
    std::string_view code = call[2];
    parse_flags(code);
    require_interpreter(call).compile(call, {hash, code});
    StringList words = {"_script", hash, call[2], "load"};
    if (const ClientAccess& access = call.context.access; !access.has_rights(rights::kWrite, {})) {
      words.push_back(access.user);
    }
    run_nested_write_or_fail(call, words);
  }
  call.reply.bulk(hash);
}

// SCRIPT EXISTS. If the keyspace has several partitions, only scripts from SCRIPT LOAD are
// reported. EVAL stores a script in just one partition, so EVALSHA could fail in the others.
void script_exists(Call& call) {
  const CollectionRows sources(call, MetaRowKind::kScripts, "s");
  call.reply.array(call.size() - 2);
  for (const std::string_view hash : call.arguments.subspan(2)) {
    const auto row = sources.find(lower_case(hash.substr(0, kHashDigits + 1)));
    call.reply.integer(row.has_value() &&
                       (call.context.access.has_all_slots() || read_big_endian(*row) == 0));
  }
}

void fail_no_running_script(Call&) { Call::fail("NOTBUSY No scripts in execution right now."); }

// ---- functions ----------------------------------------------------------------------------------

// The argument positions of the internal command that stores a library:
//   _library name hash source [function flags description]...
// `flags` is one byte. `description` is "+" followed by the text, or "" if the function has none.
enum LibraryArgumentIndex : size_t {
  kLibraryName = 1,
  kLibraryHash,
  kLibrarySource,
  kFirstFunction
};
constexpr size_t kWordsPerFunction = 3;

StringList words_of_library(std::string_view row) {
  Reader reader(row);
  StringList words;
  const bool is_valid = read_command(reader, words);
  ASSERT(is_valid, "cannot decode a stored function library");
  return words;
}

bool erase_library(Call& call, std::string_view name) {
  const CollectionRows libraries(call, MetaRowKind::kFunctions, "l");
  const std::string row(libraries.find(name).value_or(""));
  if (row.empty()) {
    return false;
  }
  const StringList words = words_of_library(row);
  for (size_t at = kFirstFunction; at < words.size(); at += kWordsPerFunction) {
    CollectionRows(call, MetaRowKind::kFunctions, "f").erase(lower_case(words[at]));
  }
  update_total_bytes(call, MetaRowKind::kFunctions, 0,
                     row.size() + words.size() * kMetaRowOverheadBytes);
  return libraries.erase(name);
}

// The internal command `_no_libraries`, which deletes all function libraries of this partition for
// FUNCTION RESTORE with FLUSH. RESTORE cannot call FUNCTION FLUSH, because Call::run_nested()
// refuses that command if the keyspace has several partitions.
void erase_libraries(Call& call) {
  clear_meta_rows(call, MetaRowKind::kFunctions);
  call.reply.ok();
}

void put_library(Call& call) {
  Call::require((call.size() - kFirstFunction) % kWordsPerFunction == 0, kSyntaxError);
  Call::require(call[kLibraryHash].size() == kHashDigits, kSyntaxError);
  erase_library(call, call[kLibraryName]);
  std::string row;
  append_command(call.arguments, row);
  CollectionRows(call, MetaRowKind::kFunctions, "l").put(call[kLibraryName], row);
  Call::require(
      update_total_bytes(call, MetaRowKind::kFunctions,
                         row.size() + call.size() * kMetaRowOverheadBytes, 0) <= kMetaRowsBytesMax,
      kMetaRowsAreFull);
  for (size_t at = kFirstFunction; at < call.size(); at += kWordsPerFunction) {
    for (const std::string_view name : {call[at], call[kLibraryName]}) {
      Call::require(function_name_error(name).empty(), function_name_error(name));
    }
    Call::require(call[at + 1].size() == 1, kSyntaxError);
    row = call[at + 1];
    Writer(row).bytes(call[at]);
    if (!CollectionRows(call, MetaRowKind::kFunctions, "f")
             .put(lower_case(call[at]), row.append(call[kLibraryName]))) {
      Call::fail(str_format("ERR Function {} already exists", call[at]));
    }
  }
  call.reply.ok();
}

std::string_view parse_library_name(std::string_view& source) {
  Call::require(source.starts_with("#!"), "ERR Missing library metadata");
  const StringList words = consume_shebang(source, "ERR Invalid library metadata");
  std::optional<std::string_view> name;
  for (const std::string_view word : std::span(words).subspan(1)) {
    if (!equals_ignore_case(word.substr(0, 5), "name=")) {
      Call::fail("ERR Invalid metadata value given: " + std::string(word));
    }
    Call::require(!name, "ERR Invalid metadata value, name argument was given multiple times");
    name = word.substr(5);
    if (name->size() >= 2 && (name->front() == '"' || name->front() == '\'') &&
        name->back() == name->front()) {
      name = name->substr(1, name->size() - 2);
    }
  }
  Call::require(name.has_value(), "ERR Library name was not given");
  Call::require(function_name_error(*name).empty(), function_name_error(*name));
  if (!equals_ignore_case(words[0], "#!lua")) {
    Call::fail(str_format("ERR Engine '{}' not found", words[0].substr(2)));
  }
  return *name;
}

// Stores a function library and returns its name. `quote` is the quotation mark around the name in
// the "already exists" error: FUNCTION LOAD quotes the name, and FUNCTION RESTORE does not.
std::string_view add_library(Call& call, std::string_view source, bool replaces,
                             const std::string& quote) {
  std::string_view code = source;
  const std::string_view name = parse_library_name(code);
  if (!replaces && CollectionRows(call, MetaRowKind::kFunctions, "l").find(name).has_value()) {
    Call::fail(str_format("ERR Library {}{}{} already exists", quote, name, quote));
  }
  const std::string hash = require_interpreter(call).hash_of(source);
  std::vector<std::string> function_words;
  for (const Interpreter::Function& function : require_interpreter(call).load(call, {hash, code})) {
    function_words.push_back(function.name);
    function_words.emplace_back(1, static_cast<char>(function.flags));
    function_words.push_back(function.description.has_value() ? "+" + *function.description : "");
  }
  Call::require(!function_words.empty(), "ERR No functions registered");
  StringList words = {"_library", name, hash, source};
  words.append_range(function_words);
  run_nested_write_or_fail(call, words);
  return name;
}

void load_library(Call& call) {
  for (size_t at = 2; at + 1 < call.size(); ++at) {
    if (!call.is_keyword(at, "replace")) {
      Call::fail("ERR Unknown option given: " + std::string(call[at].substr(0, kShebangBytesMax)));
    }
  }
  call.reply.bulk(add_library(call, call.arguments.back(), call.size() > 3, "'"));
}

void delete_library(Call& call) {
  Call::require(erase_library(call, call[2]), "ERR Library not found");
  call.reply.ok();
}

void fcall(Call& call) {
  const auto row = CollectionRows(call, MetaRowKind::kFunctions, "f").find(lower_case(call[1]));
  Call::require(row.has_value(), "ERR Function not found");
  Interpreter::Invocation invocation = invocation_of(call, "ERR Bad number of keys provided");
  Reader reader(row->substr(1));
  const std::string function(reader.bytes());
  const StringList words = words_of_library(
      CollectionRows(call, MetaRowKind::kFunctions, "l").find(reader.rest()).value());
  invocation.function = function;
  // The crash report may read the hash after a write has moved the stored library.
  const std::string hash(words[kLibraryHash]);
  invocation.source = {hash, words[kLibrarySource]};
  consume_shebang(invocation.source.code, kSyntaxError);
  run_invocation(call, invocation, static_cast<uint8_t>(row->front()));
}

void describe_library(const StringList& words, bool with_code, ReplyWriter& reply) {
  reply.map(with_code ? 4 : 3);
  reply.field("library_name", words[kLibraryName]);
  reply.field("engine", "LUA");
  reply.bulk("functions");
  reply.array((words.size() - kFirstFunction) / kWordsPerFunction);
  for (size_t at = kFirstFunction; at < words.size(); at += kWordsPerFunction) {
    reply.map(3);
    reply.field("name", words[at]);
    reply.bulk("description");
    if (words[at + 2].empty()) {
      reply.null();
    } else {
      reply.bulk(words[at + 2].substr(1));
    }
    reply.bulk("flags");
    const auto has_flag = [&](std::string_view flag) {
      return (words[at + 1][0] & script_flag(flag)) != 0;
    };
    reply.set(static_cast<size_t>(std::ranges::count_if(kScriptFlags, has_flag)));
    for (const std::string_view flag : kScriptFlags) {
      if (has_flag(flag)) {
        reply.simple(flag);
      }
    }
  }
  if (with_code) {
    reply.field("library_code", words[kLibrarySource]);
  }
}

void list_libraries(Call& call) {
  bool with_code = false;
  std::optional<GlobPattern> pattern;
  for (size_t at = 2; at < call.size(); ++at) {
    if (!with_code && call.is_keyword(at, "withcode")) {
      with_code = true;
    } else if (!pattern.has_value() && call.is_keyword(at, "libraryname")) {
      Call::require(++at < call.size(), "ERR library name argument was not given");
      pattern.emplace(call, lower_case(call[at]));
    } else {
      Call::fail("ERR Unknown argument " + std::string(call[at].substr(0, kShebangBytesMax)));
    }
  }
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  size_t count = 0;
  for (CollectionRows::Cursor at = CollectionRows(call, MetaRowKind::kFunctions, "l").first();
       at.valid(); at.next()) {
    if (!pattern.has_value() || pattern->matches(lower_case(at.name()))) {
      describe_library(words_of_library(at.value()), with_code, call.reply);
      ++count;
    }
  }
  call.reply.insert_array_header(savepoint, count);
}

void function_stats(Call& call) {
  call.reply.map(2);
  call.reply.bulk("running_script");
  call.reply.null();
  call.reply.bulk("engines");
  call.reply.map(1);
  call.reply.bulk("LUA");
  call.reply.map(2);
  call.reply.field("libraries_count", CollectionRows(call, MetaRowKind::kFunctions, "l").size());
  call.reply.field("functions_count", CollectionRows(call, MetaRowKind::kFunctions, "f").size());
}

// FUNCTION DUMP. The payload is the CRC32C of the rest as a u64, followed by the source of each
// library with its length. This is not the format of Redis.
void dump_libraries(Call& call) {
  std::string sources;
  for (CollectionRows::Cursor at = CollectionRows(call, MetaRowKind::kFunctions, "l").first();
       at.valid(); at.next()) {
    Writer(sources).bytes(words_of_library(at.value())[kLibrarySource]);
  }
  call.reply.bulk(encode_u64(crc32c(sources)) + sources);
}

void restore_libraries(Call& call) {
  constexpr char kBadDumpPayloadError[] = "ERR DUMP payload version or checksum are wrong";
  require_max_arguments(call, 4);
  Call::require(call.size() == 3 || call.is_keyword(3, "append") || call.is_keyword(3, "replace") ||
                    call.is_keyword(3, "flush"),
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.");
  const std::string_view sources = call[2].substr(std::min(call[2].size(), sizeof(uint64_t)));
  Call::require(call[2].starts_with(encode_u64(crc32c(sources))), kBadDumpPayloadError);
  require_interpreter(call);
  if (call.is_keyword(3, "flush")) {
    run_nested_write_or_fail(call, {"_no_libraries"});
  }
  for (Reader reader(sources); reader.remaining() > 0;) {
    const std::string_view source = reader.bytes();
    Call::require(reader.ok(), kBadDumpPayloadError);
    add_library(call, source, call.is_keyword(3, "replace"), "");
  }
  call.reply.ok();
}

void help_script(Call& call) {
  write_help_reply(call, "SCRIPT", find_command("script")->subcommands);
}
void help_function(Call& call) {
  write_help_reply(call, "FUNCTION", find_command("function")->subcommands);
}

constexpr uint32_t kEvalFlags = kNoScript | kSpeculative | kRunsLua | kMayReplicate | kStale;
constexpr uint32_t kReadOnlyEvalFlags = kNoScript | kSpeculative | kRunsLua | kReadOnly | kStale;
constexpr uint32_t kScriptAdminFlags = kNoScript | kMayReplicate | kRunsInEveryGroup;
constexpr KeyPositions kScriptKeys = {.find_keys = find_script_keys};

constexpr Command kScriptSubcommands[] = {
    {"exists", -3, kNoScript, kNoKey, "scripting", "2.6.0", kLevel1,
     "Tells which hashes are known.", script_exists},
    {"flush", -2, kScriptAdminFlags | kAllKeys | kDangerous, kNoKey, "scripting", "2.6.0", kLevel1,
     "Removes all scripts.", flush_sources<MetaRowKind::kScripts>},
    {"help", 2, kStale, kNoKey, "scripting", "5.0.0", kLevel1, "Shows this text.", help_script},
    {"kill", 2, kNoScript | kAllowBusy | kStopsScript, kNoKey, "scripting", "2.6.0", kLevel1,
     "Stops the running script, and undoes it.", fail_no_running_script},
    {"load", 3, kScriptAdminFlags | kSpeculative, kNoKey, "scripting", "2.6.0", kLevel1,
     "Stores a script, and returns its hash.", load_script},
};

constexpr Command kFunctionSubcommands[] = {
    {"delete", 3, kScriptAdminFlags | kAllKeys, kNoKey, "scripting", "7.0.0", kLevel1,
     "Removes a library.", delete_library},
    {"dump", 2, kNoScript | kAllKeys, kNoKey, "scripting", "7.0.0", kLevel1,
     "Returns all libraries, for RESTORE.", dump_libraries},
    {"flush", -2, kScriptAdminFlags | kAllKeys | kDangerous, kNoKey, "scripting", "7.0.0", kLevel1,
     "Removes all libraries.", flush_sources<MetaRowKind::kFunctions>},
    {"help", 2, kStale, kNoKey, "scripting", "7.0.0", kLevel1, "Shows this text.", help_function},
    {"kill", 2, kNoScript | kAllowBusy | kStopsScript, kNoKey, "scripting", "7.0.0", kLevel1,
     "Stops the running function, and undoes it.", fail_no_running_script},
    {"list", -2, kNoScript | kAllKeys, kNoKey, "scripting", "7.0.0", kLevel1,
     "Describes the libraries.", list_libraries},
    {"load", -3, kScriptAdminFlags | kAllKeys | kSpeculative, kNoKey, "scripting", "7.0.0", kLevel1,
     "Stores a library of functions.", load_library},
    {"restore", -3, kScriptAdminFlags | kAllKeys | kDangerous | kSpeculative, kNoKey, "scripting",
     "7.0.0", kLevel1, "Stores the libraries of a DUMP.", restore_libraries},
    {"stats", 2, kNoScript | kAllowBusy, kNoKey, "scripting", "7.0.0", kLevel1,
     "Counts libraries and functions.", function_stats},
};

constexpr Command kScriptCommands[] = {
    {"eval", -3, kEvalFlags, kScriptKeys, "scripting", "2.6.0", kLevel1, "Runs a Lua script.",
     eval},
    {"eval_ro", -3, kReadOnlyEvalFlags | kMayReplicate, kScriptKeys, "scripting", "7.0.0", kLevel1,
     "Runs a read-only Lua script.", eval},
    {"evalsha", -3, kEvalFlags, kScriptKeys, "scripting", "2.6.0", kLevel1,
     "Runs a cached Lua script by its SHA-1 hash.", evalsha},
    {"evalsha_ro", -3, kReadOnlyEvalFlags, kScriptKeys, "scripting", "7.0.0", kLevel1,
     "Runs a cached read-only Lua script by its SHA-1 hash.", evalsha},
    {"fcall", -3, kEvalFlags, kScriptKeys, "scripting", "7.0.0", kLevel1,
     "Calls a Lua function that was loaded with FUNCTION LOAD.", fcall},
    {"fcall_ro", -3, kReadOnlyEvalFlags, kScriptKeys, "scripting", "7.0.0", kLevel1,
     "Calls a read-only Lua function that was loaded with FUNCTION LOAD.", fcall},
    {"script", -2, 0, kNoKey, "scripting", "2.6.0", kLevel1, "Manages scripts.", nullptr,
     kScriptSubcommands},
    {"function", -2, 0, kNoKey, "scripting", "7.0.0", kLevel1, "Manages libraries of functions.",
     nullptr, kFunctionSubcommands},
    {"_script", -4, kInternal | kMayReplicate, kNoKey, "scripting", "", kLevel1, "", put_script},
    {"_no_libraries", 1, kInternal | kMayReplicate, kNoKey, "scripting", "", kLevel1, "",
     erase_libraries},
    {"_library", -7, kInternal | kMayReplicate, kNoKey, "scripting", "", kLevel1, "", put_library},
};

}  // namespace

uint8_t script_flag(std::string_view name) {
  const auto found = std::find(kScriptFlags.begin(), kScriptFlags.end(), name);
  if (found == kScriptFlags.end()) {
    return 0;
  }
  return static_cast<uint8_t>(1 << (found - kScriptFlags.begin()));
}

std::string_view function_name_error(std::string_view name) {
  constexpr size_t kNameBytesMax = 256;
  const auto is_allowed = [](char c) {
    return (lower_case_of(c) >= 'a' && lower_case_of(c) <= 'z') || (c >= '0' && c <= '9') ||
           c == '_';
  };
  if (name.size() > kNameBytesMax) {
    return "ERR the name of a library or function has at most 256 bytes";
  }
  if (!name.empty() && std::ranges::all_of(name, is_allowed)) {
    return "";
  }
  return "ERR Library names can only contain letters, numbers, or underscores(_) and must be "
         "at least one character long";
}

std::span<const Command> script_commands() { return kScriptCommands; }

}  // namespace quorate::redis
