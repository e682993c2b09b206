// SPDX-License-Identifier: Apache-2.0
// The table of the subcommands of "quorate kv". Most of them send one request, such as kv::Put, and
// get their summary and flags from the declaration of that struct (kv/verbs/request_builder.h).
#include "programs/cli/commands/kv.h"

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <deque>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "kv/verbs/json_field.h"
#include "kv/verbs/request_builder.h"
#include "programs/cli/commands.h"
#include "programs/cli/verb_commands.h"

namespace quorate::cli {

namespace json = boost::json;
using verb::FieldInfo;
using verb::FieldType;
using verb::VerbInfo;

namespace {

constexpr FlagSpec kKeyspace = {"--keyspace", "NAME", "the keyspace to use (default: 'default')"};
constexpr FlagSpec kConsistency = {"--consistency", "LEVEL",
                                   "linearizable (default), follower, bounded or eventual"};
constexpr FlagSpec kBound = {"--bound", "DURATION",
                             "maximum staleness of a bounded read, such as 100ms"};
constexpr FlagSpec kPrefix = {"--prefix", "PREFIX", "only keys with this prefix"};
constexpr FlagSpec kFence = {
    "--fence", "LOCK=TOKEN",
    "fencing token; reject the write if a later holder of the lock has already written"};
constexpr FlagSpec kFenceDomain = {"--fence-domain", "N",
                                   "the domain of the lock in --fence (default: 0)"};
constexpr FlagSpec kFile = {"--file", "FILE", "read the value from a file (or -f)"};

constexpr FlagSpec kGetFlags[] = {kConsistency,
                                  kBound,
                                  {"--meta", "", "also show version, revisions, expiry and node"},
                                  kKeyspace};
constexpr FlagSpec kReadFlags[] = {kConsistency, kBound, kKeyspace};
constexpr FlagSpec kPersistFlags[] = {kFence, kFenceDomain, kKeyspace};
constexpr FlagSpec kTxnFlags[] = {kFile, kFence, kFenceDomain, kKeyspace};
constexpr FlagSpec kPutManyFlags[] = {
    {"--ttl", "DURATION", "TTL for the items that do not specify one"},
    {"--file", "FILE", "JSON lines: {\"key\",\"value\",\"ttl\"} (or -f)"}};
constexpr FlagSpec kWatchFlags[] = {
    kPrefix,
    {"--after", "CURSOR", "resume after this cursor of an earlier watch (default: start now)"},
    {"--count", "N", "exit after this many changes"},
    kKeyspace};
constexpr FlagSpec kOverwrite = {
    "--force", "", "overwrite the target's keys and functions; let --mirror delete most data"};
constexpr FlagSpec kDryRun = {"--dry-run", "", "change nothing, and print what would be copied"};
constexpr FlagSpec kMirror = {"--mirror", "",
                              "overwrite, and delete the keys and functions that the source lacks"};
constexpr FlagSpec kFollowChanges = {"--follow", "",
                                     "keep copying the keys that change, until Ctrl-C or SIGTERM"};
constexpr FlagSpec kRedisAuthority = {"--redis-authority", "FILE",
                                      "PEM file of the CA that signed Redis's certificate"};
constexpr FlagSpec kExportFlags[] = {
    {"--format", "json|resp",
     "JSON lines (strings only), or Redis commands (all types); default: json"},
    kPrefix,
    kConsistency,
    kBound,
    kOverwrite,
    kMirror,
    kDryRun,
    kFollowChanges,
    kRedisAuthority,
    kKeyspace};
constexpr FlagSpec kImportFlags[] = {
    kOverwrite,
    kMirror,
    kDryRun,
    kFollowChanges,
    kRedisAuthority,
    {"--source-keyspace", "NAME", "copy this keyspace: of this cluster, or of the one in the URL"},
    kKeyspace};

// Each documented, optional field of a request struct becomes a command-line flag, except these.
constexpr std::string_view kFieldsWithoutFlag[] = {"by", "return_previous"};
// The help shows a placeholder after each flag, as in "--start KEY". The field's type normally
// determines the placeholder. This table overrides it for some fields.
constexpr std::pair<std::string_view, std::string_view> kValueNames[] = {
    {"if_modified", "REVISION"},
    {"prefix", "PREFIX"},
    {"start", "KEY"},
    {"end", "KEY"},
    {"when", "WHEN"}};

constexpr size_t kVariadicArgsMax = limits::kBatchItemsMax;

// Returns `command` with a default summary, detailed help, and a flag for each optional field. All
// three come from `verb`, the declaration of the request that the command sends. The result points
// into static storage that is never freed.
Command with_verb_help(const VerbInfo& verb, Command command) {
  static std::deque<std::string> texts;
  static std::deque<std::vector<FlagSpec>> flag_lists;
  std::vector<FlagSpec>& flags =
      flag_lists.emplace_back(command.flags.begin(), command.flags.end());
  bool has_value = false;
  for (const FieldInfo& field : verb::fields_of(verb)) {
    has_value = has_value || field.name == "value";
    if (field.is_required || field.rule->text.empty() ||
        std::ranges::count(kFieldsWithoutFlag, field.name) != 0) {
      continue;
    }
    FlagSpec& flag = flags.emplace_back(make_flag_spec(field, texts));
    if (field.type == FieldType::kText) {
      flag.value_name = "VALUE";
    }
    for (const auto& [name, value] : kValueNames) {
      if (name == field.name) {
        flag.value_name = value;
      }
    }
  }
  flags.insert(flags.end(), has_value ? 1 : 0, kFile);
  if (verb.can_be_fenced) {
    flags.insert(flags.end(), {kFence, kFenceDomain});
  } else if (verb.is_query) {
    flags.insert(flags.end(), {kConsistency, kBound});
  }
  flags.push_back(kKeyspace);
  command.flags = flags;
  if (command.summary.empty()) {
    command.summary = verb.verb.text;
  }
  const std::string_view details = verb.verb.details;
  command.help =
      texts.emplace_back(details).append(details.empty() ? "" : " ").append(command.help);
  return command;
}

template <class V>
ExitCode run_default(CommandContext& context) {
  return run_declared_verb(context, kv::kInfoOf<V>);
}

struct CommandDefinition {
  std::string_view name;
  std::string_view usage;  // "KEY [N]": one or two words; "KEY...": one or more
  std::string_view help;
  std::string_view summary = {};         // if set, replaces the declared summary
  std::span<const FlagSpec> flags = {};  // in addition to the flags of the declared fields
};

template <class V>
Command make_command(const CommandDefinition& definition,
                     ExitCode (*run)(CommandContext&) = run_default<V>) {
  const auto words =
      static_cast<size_t>(std::ranges::count(definition.usage, ' ') + !definition.usage.empty());
  const auto optional = static_cast<size_t>(std::ranges::count(definition.usage, '['));
  const bool is_variadic = definition.usage.contains("...");
  return with_verb_help(kv::kInfoOf<V>, {definition.name, definition.usage, definition.summary,
                                         definition.help, definition.flags, words - optional,
                                         is_variadic ? kVariadicArgsMax : words, run});
}

const Command kKvCommands[] = {
    make_command<kv::Put>({"put", "KEY [VALUE|-]",
                           "Without VALUE, the value is read from standard input. Examples:\n"
                           "  quorate kv put greeting hello\n"
                           "  quorate kv put session:42 '{\"user\":7}' --ttl 30m\n"
                           "  quorate kv put lock me --if-absent --ttl 10s\n"
                           "  quorate kv put report new --fence reports=$QUORATE_LOCK_TOKEN\n"
                           "  tar c dir | quorate kv put backup -"},
                          kv_put),
    {"get", "KEY", "Print a value, byte for byte.",
     "A list, set, sorted set, hash or stream is printed with one element on each line.\n"
     "Examples:\n  quorate kv get greeting\n  quorate kv get greeting --meta\n"
     "  quorate kv get greeting --consistency bounded --bound 200ms",
     kGetFlags, 1, 1, kv_get},
    make_command<kv::Delete>({"delete", "KEY...",
                              "With --if-present, a missing key is an error. Examples:\n"
                              "  quorate kv delete a b c\n  quorate kv delete lock --if-value me",
                              "Delete keys."},
                             kv_del),
    make_command<kv::Put>(
        {"cas", "KEY [VALUE|-]",
         "If the condition fails, nothing changes and the exit code is 1. Examples:\n"
         "  quorate kv cas seat taken --if-value free\n"
         "  quorate kv cas config '{...}' --if-version 7\n"
         "  quorate kv cas leader me --if-absent --ttl 10s",
         "Compare and set: store a value if a condition holds."},
        kv_cas),
    {"exists", "KEY...", "Check that keys exist; exit code 1 if one does not.",
     "Example:\n  quorate kv exists ready && start", kReadFlags, 1, kVariadicArgsMax, kv_exists},
    {"ttl", "KEY", "Show when a key expires.", "Example:\n  quorate kv ttl session:42", kReadFlags,
     1, 1, kv_ttl},
    make_command<kv::Touch>({"touch", "KEY",
                             "Examples:\n  quorate kv touch session:42 --ttl 30m\n"
                             "  quorate kv touch session:42 --ttl 30m --when gt"},
                            kv_touch),
    {"persist", "KEY", "Remove the TTL of a key.", "Example:\n  quorate kv persist session:42",
     kPersistFlags, 1, 1, kv_persist},
    make_command<kv::Increment>({"incr", "KEY [N]",
                                 "Prints the new value. Examples:\n  quorate kv incr visits\n"
                                 "  quorate kv incr visits 10 --ttl 1d"},
                                kv_incr),
    make_command<kv::Increment>(
        {"decr", "KEY [N]", "Prints the new value. Example:\n  quorate kv decr stock 3",
         "Subtract from a number atomically."},
        kv_decr),
    make_command<kv::Append>(
        {"append", "KEY [VALUE|-]", "Example:\n  date | quorate kv append log -"}),
    make_command<kv::SetRange>(
        {"set-range", "KEY OFFSET [VALUE|-]", "Example:\n  quorate kv set-range page 128 hello"}),
    make_command<kv::PutMany>({.name = "put-many",
                               .usage = "[KEY=VALUE...|-]",
                               .help = "Examples:\n  quorate kv put-many a=1 b=2 c=3\n"
                                       "  quorate kv put-many --file items.jsonl\n"
                                       "Each line of the file looks like this: "
                                       "{\"key\":\"a\",\"value\":\"1\",\"ttl\":\"1h\"}",
                               .flags = kPutManyFlags},
                              kv_put_many),
    {"get-many", "KEY...", "Print several keys and their values, skipping missing keys.",
     "Example:\n  quorate kv get-many a b c", kReadFlags, 1, kVariadicArgsMax, kv_get_many},
    make_command<kv::TouchMany>(
        {"touch-many", "KEY...", "Example:\n  quorate kv touch-many s:1 s:2 --ttl 30m"}),
    make_command<kv::Scan>({"scan", "[PREFIX]",
                            "This command fetches all pages, and prints each key and its value, "
                            "separated by a tab. Examples:\n  quorate kv scan user: --limit 20\n"
                            "  quorate kv scan --prefix user: --keys-only --reverse\n"
                            "  quorate kv scan --start 2024-01 --end 2024-07"},
                           kv_scan),
    make_command<kv::Find>(
        {"find", "INDEX [VALUE]",
         "Numbers, true, false and null are parsed as JSON; anything else is a string. Examples:\n"
         "  quorate kv find mails ada@example.org\n"
         "  quorate kv find ages --from 18 --below 65 --reverse --limit 20"},
        kv_find),
    make_command<kv::CreateIndex>(
        {"create-index", "INDEX FIELD",
         "Examples:\n"
         "  quorate kv create-index ages user.age\n"
         "  quorate kv create-index mails mail --unique --keyspace users"}),
    make_command<kv::DropIndex>(
        {"delete-index", "INDEX", "Example:\n  quorate kv delete-index ages"}),
    make_command<kv::ResetFence>(
        {"reset-fence", "LOCK", "Example:\n  quorate kv reset-fence report"}),
    make_command<kv::Indexes>({"indexes", "", "Example:\n  quorate kv indexes --keyspace users"},
                              kv_indexes),
    make_command<kv::DeleteRange>(
        {"delete-range", "[PREFIX]",
         "This command repeats the request until the range is empty. "
         "Examples:\n  quorate kv delete-range --prefix tmp/\n"
         "  quorate kv delete-range --start 2023 --end 2024\n  quorate kv delete-range --all"},
        kv_delete_range),
    {"txn", "[JSON|-]", "Run an atomic if/then/else transaction on keys.",
     "The exit code is 0 if 'then' ran, and 1 if 'else' ran. With several partitions,\n"
     "all keys need the same {tag}. An example of the JSON input:\n"
     "  {\"compare\":[{\"key\":\"{u7}:seat\",\"exists\":false}],\n"
     "   \"then\":[{\"op\":\"put\",\"key\":\"{u7}:seat\",\"value\":\"12A\"},\n"
     "           {\"op\":\"increment\",\"key\":\"{u7}:count\"}],\n"
     "   \"else\":[{\"op\":\"get\",\"key\":\"{u7}:seat\"}]}\n"
     "A comparison tests one of: exists, value, version, created, modified. Except with\n"
     "exists, the field \"is\" selects the operator: = (default), !=, < or >.\n"
     "Operations: get, put, delete, touch, increment, append, set_range.\n"
     "  quorate kv txn -f book.json",
     kTxnFlags, 0, 1, kv_txn},
    {"watch", "[PREFIX]", "Print changes as they happen: put, delete, expire.",
     "If a node fails, the watch resumes on another, and prints each change once. With --json,\n"
     "each line also has the previous value and a cursor. The exit code is 1 if the cursor is too "
     "old to resume from.\n"
     "Examples:\n  quorate kv watch user:\n"
     "  quorate kv watch --prefix '{u7}' --json --after 3:120",
     kWatchFlags, 0, 1, kv_watch},
    make_command<kv::RateLimit>(
        {"rate-limit", "NAME",
         "The exit code is 1 if there are not enough tokens. Example: a burst of 10 logins, then 5 "
         "per minute:\n"
         "  quorate kv rate-limit login:7 --burst 10 --tokens 5 --period 1m && login"},
        kv_rate_limit),
    {"export", "[FILE|-|redis://HOST]",
     "Write keys as JSON lines or Redis commands, or into a running Redis.",
     "Each line looks like {\"key\":\"a\",\"value\":\"1\",\"version\":1,\"expires_at_ms\":...}.\n"
     "Binary data goes into \"key_base64\" and \"value_base64\". Keys that change during the\n"
     "export may have their old or their new value. For a consistent copy, use quorate backup.\n"
     "Lists, sets, hashes and streams need --format resp. That format exports all 16\n"
     "Redis databases of the keyspace, unless --keyspace names a single database, such as\n"
     "default, db3 or shop:db3. An export to redis:// is the reverse of an import. Examples:\n"
     "  quorate kv export redis://10.0.0.9 --follow\n"
     "  quorate kv export --prefix user: users.jsonl\n"
     "  quorate kv export --format resp | redis-cli --pipe",
     kExportFlags, 0, 1, kv_export},
    {"import", "[FILE|-|redis://HOST]",
     "Import JSON lines, a running Redis, an RDB file or a keyspace.",
     "A JSON line may set a TTL with \"ttl\":\"1h\". The line {\"key\":\"a\",\"gone\":true}\n"
     "deletes a key. If a line is rejected, earlier lines may already be stored.\n"
     "From redis://[[USER]:PASSWORD@]HOST[:PORT][/DB], or rediss:// for TLS, it copies all\n"
     "databases, types, TTLs and functions, and then compares both sides. Stop the writers\n"
     "first, or use --follow. The exit code is 1 if a key cannot be copied or differs. An RDB\n"
     "file is read by an installed redis-server or valkey-server. Examples:\n"
     "  quorate kv import redis://10.0.0.9 --follow\n"
     "  quorate kv import /var/lib/redis/dump.rdb\n"
     "  quorate kv import users.jsonl\n"
     "  quorate kv export --node a:8001 | quorate kv import --node b:8001",
     kImportFlags, 0, 1, kv_import},
    make_command<kv::Stats>({"stats", "", "Example:\n  quorate kv stats --json"}),
};

// Returns the JSON text for a number, true, false, null or "text". Any other word is taken as a
// string. A json::value would round a number to a double.
std::string to_json_scalar(const std::string& word) {
  const bool is_json = kv::parse_scalar(word).kind != kv::JsonScalar::Kind::kNone;
  if (is_json) {
    return word;
  }
  return json::serialize(json::value(word));
}

// Like json::serialize(), but inserts the results of to_json_scalar() as they are.
std::string serialize_fields(const json::object& fields) {
  std::string members;
  for (const auto& [name, field] : fields) {
    members += str_format("{}{}\":", members.empty() ? "\"" : ",\"", name);
    if (kv::is_scalar_field(name)) {
      members += std::string(field.get_string());
    } else {
      members += json::serialize(field);
    }
  }
  return "{" + members + "}";
}

// Converts the command-line text of a field to JSON, and stores it in `fields`. `display_name` is
// the name by which an error message refers to the field.
Status put_field(const VerbInfo& verb, const FieldInfo& field, const std::string& display_name,
                 const std::string& text, json::object& fields) {
  const std::string name(field.name);
  const bool is_json = kv::has_json_body(verb.verb);
  if (field.type == FieldType::kFlag) {
    fields[name] = true;
  } else if (field.type == FieldType::kNumber && (is_json || field.is_required)) {
    const Result<uint64_t> number = parse_unsigned_flag(text, display_name);
    RETURN_IF_ERROR(number);
    fields[name] = *number;
  } else if (kv::is_bytes_field(name) && name != "key") {
    put_bytes(fields, name, text);
  } else {
    fields[name] = kv::is_scalar_field(name) ? to_json_scalar(text) : text;
  }
  return Status::success();
}

}  // namespace

Result<json::object> fields_from_arguments(const CommandContext& context, const VerbInfo& verb) {
  const Arguments& arguments = context.arguments();
  json::object fields;
  size_t argument_index = 0;
  for (const FieldInfo& field : verb::fields_of(verb)) {
    const std::string flag = flag_name_of(field);
    const bool is_positional =
        field.is_required || (field.name == "equals" && argument_index < arguments.words.size());
    if (field.name == "persist" && arguments.has("--ttl") == arguments.has(flag)) {
      return Status(Code::kInvalidArgument, "give either --ttl or --persist");
    }
    if (field.name == "keys") {
      fields["keys"] = key_list(arguments.words);
    } else if (is_positional && field.name != "value") {
      RETURN_IF_ERROR(put_field(verb, field, upper_case(field.name),
                                arguments.words[argument_index++], fields));
    } else if (const auto text = arguments.value(flag)) {
      RETURN_IF_ERROR(put_field(verb, field, flag, *text, fields));
    }
  }
  return fields;
}

Result<client::HttpResponse> send_verb(CommandContext& context, const VerbInfo& verb,
                                       const json::object& fields, std::string value) {
  constexpr std::string_view kKeyInPath = "{key...}";
  auto [method, path] = verb::http_route_of({}, verb);
  if (const size_t at = path.find(kKeyInPath); at != std::string::npos) {
    path.replace(at, kKeyInPath.size(), percent_encode(get_bytes(fields, "key")));
  }
  UrlBuilder url = make_url(context, path);
  client::HttpRequest request{.method = std::string(method), .body = std::move(value)};
  if (kv::has_json_body(verb.verb)) {
    request.body = serialize_fields(fields);
    request.is_read_only = verb.is_query;
  } else {
    for (const auto& [name, field] : fields) {
      if (name != "key") {
        url.add(std::string(name),
                field.is_string() ? std::string(field.get_string()) : json::serialize(field));
      }
    }
    if (!request.body.empty()) {
      request.headers.emplace_back("Content-Type", "application/octet-stream");
    }
  }
  request.target = (verb.is_query ? add_read_flags(context, url) : url).text();
  if (!verb.is_query) {
    return context.write(std::move(request));
  }
  return context.call(std::move(request));
}

ExitCode run_declared_verb(CommandContext& context, const VerbInfo& verb) {
  const Result<json::object> fields = fields_from_arguments(context, verb);
  if (!fields.ok()) {
    return context.usage_error(fields.status().message());
  }
  // Each required field is a positional argument. So the position of "value" is the number of
  // required fields that are declared before it.
  const std::vector<FieldInfo> declared_fields = verb::fields_of(verb);
  const auto at = std::ranges::find(declared_fields, "value", &FieldInfo::name);
  const auto argument_index =
      std::count_if(declared_fields.begin(), at, std::mem_fn(&FieldInfo::is_required));
  Result<std::string> value = at == declared_fields.end()
                                  ? std::string()
                                  : read_value(context, static_cast<size_t>(argument_index));
  if (!value.ok()) {
    return context.fail_input(value.status());
  }
  return print_response(
      context, send_verb(context, verb, *fields, std::move(*value)),
      [&](const json::object& answer) { return summary_text_of(verb.verb, answer); });
}

std::span<const Command> kv_commands() { return kKvCommands; }

ExitCode kv_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("kv", "Keys and values, replicated and durable.", kKvCommands, words, io);
}

}  // namespace quorate::cli
