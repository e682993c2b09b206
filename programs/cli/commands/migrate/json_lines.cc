// SPDX-License-Identifier: Apache-2.0
// Implements "quorate kv export" and "quorate kv import" for JSON lines. Both stream their data,
// and keep only one page or batch of keys in memory.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "clients/http/json_bytes.h"
#include "kv/client/keyspaces.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/commands/migrate/batch_uploader.h"
#include "programs/cli/commands/migrate/redis_endpoint.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/system/files.h"

namespace quorate::cli {

namespace json = boost::json;
using client::HttpResponse;

namespace {

constexpr uint64_t kPageItems = 1'000;

std::string exported_line(const json::object& item) {
  json::object line;
  for (const char* name : {"key", "key_base64", "value", "value_base64", "version"}) {
    if (const json::value* value = item.if_contains(name)) {
      line[name] = *value;
    }
  }
  if (const uint64_t expires_at_ms = get_number(item, "expires_at_ms"); expires_at_ms != 0) {
    line["expires_at_ms"] = expires_at_ms;
  }
  return json::serialize(line) + "\n";
}

// Fails if one of the Redis databases 1 to 15 has keys to export. A JSON line does not name its
// database, so an export covers only one database, and would silently miss those keys.
Status check_other_databases(CommandContext& context) {
  for (uint32_t db = 1; db < redis::kDatabaseCount; ++db) {
    const std::string name = kv::name_of_database(db);
    RETURN_IF_ERROR(for_each_page(context, name, true, [&](const json::array& items) {
      if (!items.empty()) {
        return Status(Code::kPreconditionFailed,
                      str_format("the database {} has keys too: choose one with --keyspace "
                                 "(default, db1, ...), or export all with --format resp",
                                 name));
      }
      return Status::success();
    }));
  }
  return Status::success();
}

Status export_json(CommandContext& context, const ExportOutput& output, uint64_t& exported) {
  if (!context.arguments().has("--keyspace")) {
    RETURN_IF_ERROR(check_other_databases(context));
  }
  const std::string keyspace = context.arguments().value("--keyspace").value_or("");
  return for_each_page(context, keyspace, false, [&](const json::array& items) {
    std::string lines;
    for (const json::value& element : items) {
      const json::object& item = element.as_object();
      if (item.contains("type")) {
        return Status(
            Code::kPreconditionFailed,
            str_format("the key {} holds a {}, and JSON lines hold only strings: use --format resp",
                       escape_for_terminal(get_bytes(item, "key")), get_bytes(item, "type")));
      }
      lines += exported_line(item);
    }
    exported += items.size();
    return output(lines);
  });
}

// Names the keyspaces that an export of the default keyspace does not contain. A user who may not
// list them has still exported all that was asked for, so an error is ignored.
void report_omitted_keyspaces(CommandContext& context) {
  std::string names;
  size_t count = 0;
  (void)for_each_keyspace(context, [&](const json::object& keyspace) {
    const std::string name = get_bytes(keyspace, "name");
    if (name != kv::kDefaultKeyspace && kv::parse_database_name(name) == 0) {
      names += (count++ == 0 ? "" : ", ") + name;
    }
  });
  if (count != 0) {
    context.io().error(
        str_format("note: this export leaves out the {}{}; use --keyspace NAME, or 'quorate "
                   "backup' for all data\n",
                   count == 1 ? "keyspace " : "keyspaces ", names));
  }
}

// Checks the fields of one input line. An unknown field, such as a misspelled "ttl", is an error,
// because it would otherwise be ignored silently.
Status check_line(const json::object& entry) {
  constexpr std::string_view kStringFields[] = {"key", "key_base64", "value", "value_base64",
                                                "ttl"};
  for (const auto& [field, value] : entry) {
    const std::string name(field);
    const auto type_error = [&name](const char* expected) {
      return Status(Code::kInvalidArgument, str_format("'{}' must be {}", name, expected));
    };
    if (std::ranges::count(kStringFields, name) != 0) {
      if (!value.is_string()) {
        return type_error("a string");
      }
    } else if (name == "version" || name == "expires_at_ms") {
      const bool is_positive = value.is_int64() && value.get_int64() > 0;
      if (!is_positive && !value.is_null()) {
        return type_error("a positive integer");
      }
    } else if (name == "gone") {
      if (value != true) {
        return type_error("true, or must be left out");
      }
    } else {
      return Status(Code::kInvalidArgument, str_format("unknown field '{}'", name));
    }
  }
  const bool has_value = entry.contains("value") || entry.contains("value_base64");
  const json::value* const expiry_field = entry.if_contains("expires_at_ms");
  if ((has_value && entry.contains("gone")) ||
      (entry.contains("ttl") && expiry_field != nullptr && !expiry_field->is_null())) {
    return Status(Code::kInvalidArgument,
                  "give only one of 'value' and 'gone', and only one of 'ttl' and 'expires_at_ms'");
  }
  if (!has_value && !entry.contains("gone")) {
    return Status(Code::kInvalidArgument, "the entry has no value");
  }
  return Status::success();
}

// Checks the key, the base64 fields and the TTL of one line. The server would refuse invalid ones
// too, but its error is for a whole batch and has no line number.
Status check_values(const json::object& entry) {
  for (const std::string name : {"key", "value"}) {
    const json::value* const encoded = entry.if_contains(name + "_base64");
    if (encoded != nullptr && (entry.contains(name) || !base64_decode(encoded->get_string()))) {
      return Status(
          Code::kInvalidArgument,
          str_format("'{}_base64' must be base64, and must not be given together with '{}'", name,
                     name));
    }
  }
  const size_t key_bytes = get_bytes(entry, "key").size();
  if (key_bytes == 0 || key_bytes > limits::kKeyBytesMax) {
    return Status(Code::kInvalidArgument,
                  str_format("an entry needs a key of 1 to {} bytes", limits::kKeyBytesMax));
  }
  if (entry.contains("ttl")) {
    return parse_duration_flag(get_bytes(entry, "ttl"), "'ttl'", {.min = Duration::millis(1)})
        .status();
  }
  return Status::success();
}

Status add_line(std::string_view line, BatchUploader& uploader) {
  const Result<json::object> entry = client::parse_user_object(line);
  if (!entry.ok()) {
    return entry.status().with_message("the entry " + entry.status().message());
  }
  RETURN_IF_ERROR(check_line(*entry));
  RETURN_IF_ERROR(check_values(*entry));
  return uploader.add(*entry);
}

Status import_lines(system::LineReader& lines, BatchUploader& uploader) {
  std::string line;
  for (uint64_t number = 1;; ++number) {
    const Result<bool> more = lines.next(line);
    RETURN_IF_ERROR(more);
    if (!*more) {
      return uploader.finish();
    }
    if (line.find_first_not_of(" \t\r") == std::string::npos) {
      continue;
    }
    const Status status = add_line(line, uploader);
    if (status.code() == Code::kInvalidArgument) {
      return status.with_message(str_format("line {}: {}", number, status.message()));
    }
    RETURN_IF_ERROR(status);
  }
}

ExitCode rehearse_export(CommandContext& context, decltype(&export_json) write) {
  uint64_t exported = 0;
  const ExportOutput discard = [](std::string_view) { return Status::success(); };
  if (const Status status = write(context, discard, exported); !status.ok()) {
    return context.fail(status);
  }
  const std::string count = std::to_string(exported);
  context.print(context.json() ? "{\"dry_run\":true,\"exported\":" + count + "}\n"
                               : str_format("dry run, nothing changed: {} exported\n", count));
  return ExitCode::kDone;
}

std::string import_summary(const CommandContext& context, const BatchUploader& uploader) {
  const bool is_dry_run = context.arguments().has("--dry-run");
  json::object summary = {{"stored", uploader.stored()}, {"ended", uploader.expired()}};
  std::string text = str_format("{}{} stored", is_dry_run ? "dry run, nothing changed: " : "ok, ",
                                uploader.stored());
  if (is_dry_run) {
    summary["dry_run"] = true;
    summary["deleted"] = uploader.deletions();
    text += str_format(", {} deleted if they exist", uploader.deletions());
  }
  if (uploader.expired() != 0) {
    text += str_format(", {} already expired", uploader.expired());
  }
  return (context.json() ? json::serialize(summary) : text) + "\n";
}

// Returns the first of these flags that was given, or an empty string.
std::string first_given(const Arguments& arguments, const Strings& flags) {
  const auto given = std::ranges::find_if(flags, [&](auto& flag) { return arguments.has(flag); });
  return given == flags.end() ? "" : *given;
}

std::string first_copy_flag(const Arguments& arguments) {
  return first_given(arguments, {"--force", "--mirror", "--follow", "--redis-authority"});
}

}  // namespace

Status for_each_page(CommandContext& context, const std::string& keyspace, bool keys_only,
                     const std::function<Status(const json::array&)>& visit,
                     const std::optional<std::string>& prefix) {
  UrlBuilder url("/v1/kv:scan");
  add_read_flags(context, keyspace.empty() ? url : url.add("keyspace", keyspace));
  std::string after;
  do {
    json::object query = {{"limit", kPageItems}, {"keys_only", keys_only}};
    put_bytes(query, "prefix", prefix.value_or(context.arguments().value("--prefix").value_or("")));
    put_bytes(query, "resume", after);
    const Result<HttpResponse> response = context.call({.method = "POST",
                                                        .target = url.text(),
                                                        .body = json::serialize(query),
                                                        .is_read_only = true});
    RETURN_IF_ERROR(response);
    const json::object page = response_object(response);
    if (!page.contains("items")) {
      return Status(Code::kInternal, "the server's response has no list of keys");
    }
    RETURN_IF_ERROR(visit(get_list(page, "items")));
    after = get_bytes(page, "resume");
  } while (!after.empty());
  return Status::success();
}

ExitCode kv_export(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  if (!arguments.words.empty() && RedisUrl::is_url(arguments.words[0])) {
    const std::string flag =
        first_given(arguments, {"--format", "--prefix", "--consistency", "--bound"});
    if (!flag.empty()) {
      return context.usage_error(flag + " does not work with an export to redis://");
    }
    if (!arguments.has("--keyspace")) {
      report_omitted_keyspaces(context);
    }
    return kv_copy(context, /*is_export=*/true);
  }
  if (const std::string flag = first_copy_flag(arguments); !flag.empty()) {
    return context.usage_error(flag + " requires an export to redis://");
  }
  const std::string format = arguments.value("--format").value_or("json");
  if (format != "json" && format != "resp") {
    return context.usage_error("--format must be json or resp");
  }
  const auto write = format == "json" ? export_json : export_resp;
  if (arguments.has("--dry-run")) {
    return rehearse_export(context, write);
  }
  const bool to_file = !arguments.words.empty() && arguments.words[0] != "-";
  Result<system::AtomicFileWriter> file =
      to_file ? system::AtomicFileWriter::open(arguments.words[0], {.mode = 0600})
              : Result<system::AtomicFileWriter>(system::AtomicFileWriter());
  if (!file.ok()) {
    return context.fail(file.status());
  }
  uint64_t exported = 0;
  const ExportOutput output = [&](std::string_view bytes) {
    context.print(to_file ? "" : bytes);
    if (!to_file) {
      return Status::success();
    }
    return file->write(bytes);
  };
  if (const Status status = write(context, output, exported); !status.ok()) {
    return context.fail(status);
  }
  if (!arguments.has("--keyspace")) {
    report_omitted_keyspaces(context);
  }
  if (to_file) {
    if (const Status status = file->finish(); !status.ok()) {
      return context.fail(status);
    }
    if (context.json()) {
      context.print("{\"exported\":" + std::to_string(exported) + "}\n");
    } else {
      context.print(str_format("ok, {} exported\n", exported));
    }
  }
  return ExitCode::kDone;
}

ExitCode kv_import(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const std::string source = arguments.words.empty() ? "-" : arguments.words[0];
  if (RedisUrl::is_url(source) || RdbLoaderProcess::is_rdb(source) ||
      arguments.has("--source-keyspace")) {
    return kv_copy(context, /*is_export=*/false);
  }
  if (const std::string flag = first_copy_flag(arguments); !flag.empty()) {
    return context.usage_error(str_format(
        "{} requires an import from redis:// or from an RDB file, or --source-keyspace", flag));
  }
  Result<system::LineReader> lines = system::LineReader::open(source);
  if (!lines.ok()) {
    return context.fail(lines.status());
  }
  BatchUploader uploader(context, arguments.value("--keyspace").value_or(""));
  // Skip input lines whose expiry time has passed. By default, BatchUploader would delete their
  // keys, but such a key may have been created again since the export.
  uploader.skip_expired();
  if (arguments.has("--dry-run")) {
    if (const Status status = uploader.begin_dry_run(); !status.ok()) {
      return context.fail(status);
    }
  }
  const Status status = import_lines(*lines, uploader);
  if (!status.ok()) {
    if (uploader.stored() > 0 && !arguments.has("--dry-run")) {
      context.report_partial_progress("stored", uploader.stored());
      return context.fail(status);
    }
    return context.fail_input(status);
  }
  context.print(import_summary(context, uploader));
  return ExitCode::kDone;
}

}  // namespace quorate::cli
