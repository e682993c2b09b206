// SPDX-License-Identifier: Apache-2.0
// quorate kv: export and import as JSON lines, with one page or batch in memory.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include "cli/files.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "service/kv/edge/cli.h"
#include "service/kv/edge/cli_upload.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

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

// One page; false at the end.
Result<bool> export_page(Session& session, const Target& target, json::object& query,
                         std::FILE* file, uint64_t& exported) {
  const Result<Answer> answer = session.call(
      {.method = "POST", .target = target.text(), .body = json::serialize(query), .reads = true});
  RETURN_IF_ERROR(answer);
  const json::object page = object_of(answer);
  if (!page.contains("items")) {
    return Status(Code::kInternal, "the answer is no page of keys");
  }
  std::string lines;
  for (const json::value& item : get_list(page, "items")) {
    if (item.get_object().contains("type")) {
      return Status(Code::kPreconditionFailed,
                    "the key " + shown(get_bytes(item.get_object(), "key")) + " holds a " +
                        get_bytes(item.get_object(), "type") +
                        ", and JSON lines hold only strings: use --format resp");
    }
    lines += exported_line(item.get_object());
    ++exported;
  }
  if (file == nullptr) {
    session.print(lines);
  } else {
    RETURN_IF_ERROR(write_file(file, lines, session.arguments().words[0]));
  }
  const std::string after = get_bytes(page, "resume");
  query.erase("resume");
  query.erase("resume_base64");
  put_bytes(query, "resume", after);
  return !after.empty();
}

// A field that is not read would be lost in silence: an end, for one.
Status check_line(const json::object& entry) {
  constexpr std::string_view kKnown[] = {"key",     "key_base64",    "value", "value_base64",
                                         "version", "expires_at_ms", "ttl",   "gone"};
  for (const auto& [name, value] : entry) {
    if (std::find(std::begin(kKnown), std::end(kKnown), std::string_view(name)) ==
        std::end(kKnown)) {
      return Status(Code::kInvalidArgument, "unknown field '" + std::string(name) + "'");
    }
  }
  const bool has_value = entry.contains("value") || entry.contains("value_base64");
  return has_value || entry.contains("gone")
             ? Status::success()
             : Status(Code::kInvalidArgument, "an entry without a value");
}

Status add_line(std::string_view line, Upload& upload) {
  const json::value entry = parse_json(line);
  if (!entry.is_object()) {
    return Status(Code::kInvalidArgument, "no JSON object");
  }
  RETURN_IF_ERROR(check_line(entry.get_object()));
  return upload.add(entry.get_object());
}

Status import_lines(Lines& lines, Upload& upload) {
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
      return Status(status.code(), "line " + std::to_string(number) + ": " + status.message());
    }
    RETURN_IF_ERROR(status);
  }
}

}  // namespace

Exit kv_export(Session& session) {
  const Arguments& arguments = session.arguments();
  json::object query = {{"limit", kPageItems}};
  put_bytes(query, "prefix", arguments.value("--prefix").value_or(""));
  Target target = target_of(session, "/v1/kv:scan");
  pass_read_flags(session, target);
  const bool to_file = !arguments.words.empty() && arguments.words[0] != "-";
  Result<NewFile> file = to_file ? NewFile::open(arguments.words[0]) : Result<NewFile>(NewFile());
  if (!file.ok()) {
    return session.fail(file.status());
  }
  uint64_t exported = 0;
  for (bool more = true; more;) {
    const Result<bool> page = export_page(session, target, query, file->get(), exported);
    if (!page.ok()) {
      return session.fail(page.status());
    }
    more = *page;
  }
  if (to_file) {
    if (const Status status = file->finish(); !status.ok()) {
      return session.fail(status);
    }
    session.print(session.json() ? "{\"exported\":" + std::to_string(exported) + "}\n"
                                 : "ok, " + std::to_string(exported) + " exported\n");
  }
  return Exit::kDone;
}

Exit kv_import(Session& session) {
  const Arguments& arguments = session.arguments();
  Result<Lines> lines = Lines::open(arguments.words.empty() ? "-" : arguments.words[0]);
  if (!lines.ok()) {
    return session.fail(lines.status());
  }
  Upload upload(session, arguments.value("--keyspace").value_or(""));
  upload.leave_ended();  // the key may live anew
  const Status status = import_lines(*lines, upload);
  if (!status.ok()) {
    session.tell_done("stored", upload.stored());
    return upload.stored() > 0 ? session.fail(status) : session.fail_input(status);
  }
  const std::string stored = std::to_string(upload.stored());
  const std::string ended = std::to_string(upload.ended());
  const std::string left = upload.ended() == 0 ? "" : ", " + ended + " had ended";
  session.print(session.json() ? "{\"stored\":" + stored + ",\"ended\":" + ended + "}\n"
                               : "ok, " + stored + " stored" + left + "\n");
  return Exit::kDone;
}

}  // namespace quorate::cli
