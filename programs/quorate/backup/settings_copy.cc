// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/settings_copy.h"

#include <boost/json/serialize.hpp>

#include "base/text.h"
#include "cli/requests.h"
#include "programs/quorate/backup/cluster_copy.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

std::string millis_text(const json::object& object, std::string_view name) {
  return std::to_string(get_number(object, name)) + "ms";
}

// Fetches a paginated list from `path` and calls see(item) for each item. `list` is the response
// field with the items. `name` is the item field whose value is the cursor for the next page.
template <class See>
Status each_item(Session& session, const std::string& path, const std::string& list,
                 const std::string& name, const See& see) {
  std::string after;
  for (bool has_more = true; has_more;) {
    const Result<json::object> page =
        ask(session, {.target = path + "after=" + percent_encode(after)});
    RETURN_IF_ERROR(page);
    for (const json::value& each : get_list(*page, list)) {
      after = get_bytes(each.as_object(), name);
      RETURN_IF_ERROR(see(each.as_object()));
    }
    has_more = get_flag(*page, "more");
  }
  return Status::success();
}

Status copy_access(Session& session, std::vector<Block>& blocks) {
  for (const std::string kind : {"user", "token"}) {
    RETURN_IF_ERROR(each_item(session, "/access/" + kind + "s?hashes=true&", kind + "s", "name",
                              [&](json::object principal) {
                                principal["kind"] = kind;
                                blocks.push_back({BlockKind::kAccess, json::serialize(principal)});
                                return Status::success();
                              }));
  }
  return Status::success();
}

Status copy_caches(Session& session, std::vector<Block>& blocks) {
  return each_item(session, "/v1/caches?", "regions", "region", [&](json::object region) {
    for (const std::string span : {"ttl", "write_back"}) {
      region[span] = millis_text(region, span + "_ms");
      region.erase(span + "_ms");
    }
    blocks.push_back({BlockKind::kCache, json::serialize(region)});
    return Status::success();
  });
}

Status copy_jobs(Session& session, std::vector<Block>& blocks) {
  const Result<json::object> list = ask(session, {.target = "/v1/jobs"});
  RETURN_IF_ERROR(list);
  for (const json::value& each : get_list(*list, "jobs")) {
    const std::string name = get_bytes(each.as_object(), "name");
    const std::string pool = get_bytes(each.as_object(), "pool");
    const Target target = Target("/v1/jobs/" + percent_encode(name)).add("pool", pool);
    const Result<json::object> job = ask(session, {.target = target.text()});
    if (job.status().code() == Code::kNotFound) {
      continue;  // the job was deleted after it was listed
    }
    RETURN_IF_ERROR(job);
    json::object body = {
        {"interval", millis_text(*job, "interval_ms")},
        {"failures_max", get_number(*job, "failures_max")},
        {"parallel", get_number(*job, "parallel")},
        {"held", "restored from a backup, where it was " + get_bytes(*job, "state") +
                     "; 'quorate stream resume' runs it from the beginning"}};
    for (const std::string field : {"script", "runner"}) {
      put_bytes(body, field, get_bytes(*job, field));
    }
    put_bytes(body, "job", name);
    put_bytes(body, "pool", pool);
    blocks.push_back({BlockKind::kJob, json::serialize(body)});
  }
  return Status::success();
}

// Removes the name in `field` from a request body and returns it percent-encoded. The API expects
// the name in the URL, and not in the body.
std::string take_name(json::object& body, const std::string& field) {
  const std::string name = percent_encode(get_bytes(body, field));
  body.erase(field);
  body.erase(field + "_base64");
  return name;
}

Status restore_cache(Session& session, json::object body) {
  const std::string path = "/v1/caches/" + take_name(body, "region");
  const Result<json::object> there = ask(session, {.target = path});
  RETURN_IF_ERROR(there);
  return get_flag(*there, "configured")
             ? Status(Code::kAlreadyExists, "the cache has settings")
             : session.write({.method = "PUT", .target = path, .body = json::serialize(body)})
                   .status();
}

Status restore_block(Session& session, const Block& block) {
  json::object body = parse_object(block.body);
  switch (block.kind) {
    case BlockKind::kAccess: return post(session, "/access/restore", body).status();
    case BlockKind::kCache: return restore_cache(session, std::move(body));
    default: break;
  }
  const std::string name = take_name(body, "job");
  const auto submitted = post(session, "/v1/jobs/" + name + "/submit", body);
  return submitted.ok() && !get_flag(object_of(submitted), "created")
             ? Status(Code::kAlreadyExists, "the same job exists")
             : submitted.status();
}

}  // namespace

void SettingsCount::add(BlockKind kind) {
  access += kind == BlockKind::kAccess ? 1 : 0;
  caches += kind == BlockKind::kCache ? 1 : 0;
  jobs += kind == BlockKind::kJob ? 1 : 0;
}

std::string SettingsCount::text(const std::string& before) const {
  std::string text;
  const auto add = [&](uint64_t count, const char* one, const char* many) {
    if (count != 0) {
      text += (text.empty() ? before : ", ") + std::to_string(count) + (count == 1 ? one : many);
    }
  };
  add(access, " user or token", " users and tokens");
  add(caches, " cache", " caches");
  add(jobs, " stream job", " stream jobs");
  return text;
}

void SettingsCount::write(json::object& said) const {
  said["access"] = access;
  said["caches"] = caches;
  said["jobs"] = jobs;
}

Result<std::vector<Block>> copy_settings(Session& session) {
  std::vector<Block> blocks;
  RETURN_IF_ERROR(copy_access(session, blocks));
  RETURN_IF_ERROR(copy_caches(session, blocks));
  RETURN_IF_ERROR(copy_jobs(session, blocks));
  return blocks;
}

Status restore_settings(Session& session, const std::string& backup,
                        const std::set<std::string>& keyspaces, RestoredSettings& restored) {
  Result<BackupReader> file = BackupReader::open(backup);
  RETURN_IF_ERROR(file);
  for (;;) {
    const Result<std::optional<Block>> block = file->next();
    RETURN_IF_ERROR(block);
    if (!block->has_value()) {
      return Status::success();
    }
    const BlockKind kind = (*block)->kind;
    const bool is_wanted = kind == BlockKind::kAccess || kind == BlockKind::kJob ||
                           (kind == BlockKind::kCache &&
                            keyspaces.contains(get_bytes(parse_object((*block)->body), "region")));
    if (!is_wanted) {
      continue;
    }
    const Status status = restore_block(session, **block);
    if (status.code() != Code::kAlreadyExists) {
      RETURN_IF_ERROR(status);
    }
    (status.ok() ? restored.made : restored.kept).add(kind);
  }
}

}  // namespace quorate::cli
