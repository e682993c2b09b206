// SPDX-License-Identifier: Apache-2.0
// Implements "quorate kv export" and "quorate kv import" for JSON lines. Both stream their data,
// and keep only one page or batch of keys in memory.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include "base/limits.h"
#include "base/text.h"
#include "cli/client/json_bytes.h"
#include "cli/files.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "kv/api/cli.h"
#include "kv/api/cli_peer.h"
#include "kv/api/cli_upload.h"
#include "kv/keyspaces.h"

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
  if (const uint64_t end = get_number(item, "expires_at_ms"); end != 0) {
    line["expires_at_ms"] = end;
  }
  return json::serialize(line) + "\n";
}

// Fails if one of the Redis databases 1 to 15 has keys to export. A JSON line does not name its
// database, so an export covers only one database, and would silently miss those keys.
Status check_other_databases(CommandContext& session) {
  for (uint32_t db = 1; db < redis::kDatabases; ++db) {
    const std::string name = kv::name_of_database(db);
    RETURN_IF_ERROR(each_page_of(session, name, true, [&](const json::array& items) {
      if (!items.empty()) {
        return Status(Code::kPreconditionFailed,
                      "the database " + name +
                          " has keys too: choose one with --keyspace (default, db1, "
                          "...), or export all with --format resp");
      }
      return Status::success();
    }));
  }
  return Status::success();
}

Status export_json(CommandContext& session, const ExportOutput& output, uint64_t& exported) {
  if (!session.arguments().has("--keyspace")) {
    RETURN_IF_ERROR(check_other_databases(session));
  }
  const std::string keyspace = session.arguments().value("--keyspace").value_or("");
  return each_page_of(session, keyspace, false, [&](const json::array& items) {
    std::string lines;
    for (const json::value& each : items) {
      const json::object& item = each.as_object();
      if (item.contains("type")) {
        return Status(Code::kPreconditionFailed,
                      "the key " + shown(get_bytes(item, "key")) + " holds a " +
                          get_bytes(item, "type") +
                          ", and JSON lines hold only strings: use --format resp");
      }
      lines += exported_line(item);
    }
    exported += items.size();
    return output(lines);
  });
}

// Checks the fields of one input line. An unknown field, such as a misspelled "ttl", is an error,
// because it would otherwise be ignored silently.
Status check_line(const json::object& entry) {
  constexpr std::string_view kTexts[] = {"key", "key_base64", "value", "value_base64", "ttl"};
  for (const auto& [field, value] : entry) {
    const std::string name(field);
    const auto wrong = [&name](const char* expected) {
      return Status(Code::kInvalidArgument, "'" + name + "' must be " + expected);
    };
    if (std::ranges::count(kTexts, name) != 0) {
      if (!value.is_string()) {
        return wrong("a string");
      }
    } else if (name == "version" || name == "expires_at_ms") {
      const bool is_positive = value.is_int64() && value.get_int64() > 0;
      if (!is_positive && !value.is_null()) {
        return wrong("a positive integer");
      }
    } else if (name == "gone") {
      if (value != true) {
        return wrong("true, or must be left out");
      }
    } else {
      return Status(Code::kInvalidArgument, "unknown field '" + name + "'");
    }
  }
  const bool has_value = entry.contains("value") || entry.contains("value_base64");
  const json::value* const end = entry.if_contains("expires_at_ms");
  if ((has_value && entry.contains("gone")) ||
      (entry.contains("ttl") && end != nullptr && !end->is_null())) {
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
    const json::value* const coded = entry.if_contains(name + "_base64");
    if (coded != nullptr && (entry.contains(name) || !base64_decode(coded->get_string()))) {
      return Status(Code::kInvalidArgument,
                    "'" + name + "_base64' must be base64, and must not be given together with '" +
                        name + "'");
    }
  }
  const size_t key_bytes = get_bytes(entry, "key").size();
  if (key_bytes == 0 || key_bytes > limits::kKeyBytesMax) {
    return Status(Code::kInvalidArgument, "an entry needs a key of 1 to " +
                                              std::to_string(limits::kKeyBytesMax) + " bytes");
  }
  if (entry.contains("ttl")) {
    return parse_span(get_bytes(entry, "ttl"), "'ttl'", {.min = Duration::millis(1)}).status();
  }
  return Status::success();
}

Status add_line(std::string_view line, BatchUploader& upload) {
  const Result<json::object> entry = client::parse_user_object(line);
  if (!entry.ok()) {
    return entry.status().saying("the entry " + entry.status().message());
  }
  RETURN_IF_ERROR(check_line(*entry));
  RETURN_IF_ERROR(check_values(*entry));
  return upload.add(*entry);
}

Status import_lines(LineReader& lines, BatchUploader& upload) {
  std::string line;
  for (uint64_t number = 1;; ++number) {
    const Result<bool> more = lines.next(line);
    RETURN_IF_ERROR(more);
    if (!*more) {
      return upload.finish();
    }
    if (line.find_first_not_of(" \t\r") == std::string::npos) {
      continue;
    }
    const Status status = add_line(line, upload);
    if (status.code() == Code::kInvalidArgument) {
      return status.saying("line " + std::to_string(number) + ": " + status.message());
    }
    RETURN_IF_ERROR(status);
  }
}

}  // namespace

Status each_page_of(CommandContext& session, const std::string& keyspace, bool keys_only,
                    const std::function<Status(const json::array&)>& take) {
  UrlBuilder target("/v1/kv:scan");
  pass_read_flags(session, keyspace.empty() ? target : target.add("keyspace", keyspace));
  std::string after;
  do {
    json::object query = {{"limit", kPageItems}, {"keys_only", keys_only}};
    put_bytes(query, "prefix", session.arguments().value("--prefix").value_or(""));
    put_bytes(query, "resume", after);
    const Result<HttpResponse> answer = session.call(
        {.method = "POST", .target = target.text(), .body = json::serialize(query), .reads = true});
    RETURN_IF_ERROR(answer);
    const json::object page = object_of(answer);
    if (!page.contains("items")) {
      return Status(Code::kInternal, "the server's response has no list of keys");
    }
    RETURN_IF_ERROR(take(get_list(page, "items")));
    after = get_bytes(page, "resume");
  } while (!after.empty());
  return Status::success();
}

ExitCode kv_export(CommandContext& session) {
  const Arguments& arguments = session.arguments();
  const std::string format = arguments.value("--format").value_or("json");
  if (format != "json" && format != "resp") {
    return session.usage_error("--format must be json or resp");
  }
  const bool to_file = !arguments.words.empty() && arguments.words[0] != "-";
  Result<AtomicFileWriter> file = to_file ? AtomicFileWriter::open(arguments.words[0])
                                          : Result<AtomicFileWriter>(AtomicFileWriter());
  if (!file.ok()) {
    return session.fail(file.status());
  }
  uint64_t exported = 0;
  const ExportOutput output = [&](std::string_view bytes) {
    session.print(to_file ? "" : bytes);
    if (!to_file) {
      return Status::success();
    }
    return write_file(file->get(), bytes, arguments.words[0]);
  };
  const auto write = format == "json" ? export_json : export_resp;
  if (const Status status = write(session, output, exported); !status.ok()) {
    return session.fail(status);
  }
  if (to_file) {
    if (const Status status = file->finish(); !status.ok()) {
      return session.fail(status);
    }
    if (session.json()) {
      session.print("{\"exported\":" + std::to_string(exported) + "}\n");
    } else {
      session.print("ok, " + std::to_string(exported) + " exported\n");
    }
  }
  return ExitCode::kDone;
}

ExitCode kv_import(CommandContext& session) {
  const Arguments& arguments = session.arguments();
  const std::string source = arguments.words.empty() ? "-" : arguments.words[0];
  if (source.starts_with("redis://") || source.starts_with("rediss://") ||
      RdbLoaderProcess::is_rdb(source)) {
    return kv_import_redis(session);
  }
  for (const std::string flag : {"--force", "--mirror", "--follow", "--redis-authority"}) {
    if (arguments.has(flag)) {
      return session.usage_error(flag + " requires an import from redis:// or from an RDB file");
    }
  }
  Result<LineReader> lines = LineReader::open(source);
  if (!lines.ok()) {
    return session.fail(lines.status());
  }
  BatchUploader upload(session, arguments.value("--keyspace").value_or(""));
  // Skip input lines whose expiry time has passed. By default, BatchUploader would delete their
  // keys, but such a key may have been created again since the export.
  upload.leave_ended();
  const Status status = import_lines(*lines, upload);
  if (!status.ok()) {
    session.tell_done("stored", upload.stored());
    if (upload.stored() > 0) {
      return session.fail(status);
    }
    return session.fail_input(status);
  }
  const std::string stored = std::to_string(upload.stored());
  const std::string ended = std::to_string(upload.ended());
  std::string left;
  if (upload.ended() != 0) {
    left = ", " + ended + " already expired";
  }
  if (session.json()) {
    session.print("{\"stored\":" + stored + ",\"ended\":" + ended + "}\n");
  } else {
    session.print("ok, " + stored + " stored" + left + "\n");
  }
  return ExitCode::kDone;
}

}  // namespace quorate::cli
