// SPDX-License-Identifier: Apache-2.0
#include "bench/measure/owned_objects.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <filesystem>
#include <span>

#include "base/format.h"
#include "base/text.h"
#include "bench/common/stream_load.h"
#include "programs/cli/requests.h"
#include "programs/system/files.h"

namespace quorate::bench {
namespace {

constexpr std::string_view kObjectKindNames[] = {"keys",   "keyspace", "region",     "locks",
                                                 "queues", "tasks",    "stream-job", "directory"};

std::string records_folder(const std::string& cluster) {
  return system::state_folder() + "/bench/" + percent_encode(cluster);
}

// Returns a closed descriptor if the file cannot be opened, or if a running process has locked it.
system::Descriptor open_locked(const std::string& path, int flags) {
  system::Descriptor file(open(path.c_str(), O_RDWR | O_CLOEXEC | flags, 0600));
  if (file.is_open() && flock(file.get(), LOCK_EX | LOCK_NB) != 0) {
    file.close();
  }
  return file;
}

Status remove_directory(const std::string& path) {
  std::error_code error;
  std::filesystem::remove_all(path, error);
  if (error) {
    return {Code::kPreconditionFailed, str_format("cannot remove {}: {}", path, error.message())};
  }
  return Status::success();
}

}  // namespace

Result<boost::json::object> call_json(client::HttpClient& http, std::string_view route,
                                      const boost::json::object& body) {
  const size_t space = route.find(' ');
  client::HttpRequest request = {.method = std::string(route.substr(0, space)),
                                 .target = std::string(route.substr(space + 1)),
                                 .idempotent = true,
                                 .is_read_only = route.ends_with(":scan")};
  if (request.method == "POST" || request.method == "PUT") {
    request.body = boost::json::serialize(body);
  }
  if (request.method != "GET" && !request.is_read_only) {
    request.headers.emplace_back("Idempotency-Key", client::new_idempotency_key());
  }
  const Result<client::HttpResponse> response = http.call(request);
  RETURN_IF_ERROR(response);
  return cli::response_object(response);
}

OwnedObjects::OwnedObjects(client::HttpClient& http, const std::string& cluster, std::string name,
                           std::string stream_pool)
    : http_(&http), name_(std::move(name)), stream_pool_(std::move(stream_pool)) {
  if (!cluster.empty()) {
    path_ = records_folder(cluster) + "/" + hex(name_);
  }
}

// A file has the name of the run, the pool of its stream job, and then one claim on each line:
// its kind, a space, and its percent-encoded place.
std::vector<OwnedObjects> OwnedObjects::find_abandoned(client::HttpClient& http,
                                                       const std::string& cluster) {
  std::vector<OwnedObjects> found;
  std::error_code error;
  for (const auto& entry : std::filesystem::directory_iterator(records_folder(cluster), error)) {
    system::Descriptor file = open_locked(entry.path(), 0);
    const Result<std::string> text = system::read_file(entry.path());
    if (!file.is_open() || !text.ok()) {
      continue;
    }
    const std::vector<std::string> lines = split_list(*text, '\n');
    if (lines.size() < 2 || lines[0].empty()) {
      continue;
    }
    OwnedObjects& objects = found.emplace_back(http, cluster, lines[0], lines[1]);
    objects.file_ = std::move(file);
    for (const std::string_view line : std::span(lines).subspan(2)) {
      const size_t space = std::min(line.find(' '), line.size());
      const auto* const kind = std::ranges::find(kObjectKindNames, line.substr(0, space));
      const std::optional<std::string> place = percent_decode(trim(line.substr(space)));
      if (kind != std::end(kObjectKindNames) && place) {
        objects.claims_.push_back({static_cast<ObjectKind>(kind - kObjectKindNames), *place});
      }
    }
  }
  return found;
}

std::string OwnedObjects::directory() const {
  const auto found = std::ranges::find(claims_, ObjectKind::kDirectory, &Claim::kind);
  return found == claims_.end() ? "" : found->place;
}

Status OwnedObjects::claim(ObjectKind kind, std::string place) {
  Claim claim = {kind, std::move(place)};
  RETURN_IF_ERROR(remove(claim));
  claims_.push_back(std::move(claim));
  save();
  return Status::success();
}

Status OwnedObjects::remove_all() {
  for (; !claims_.empty(); claims_.pop_back()) {
    RETURN_IF_ERROR(remove(claims_.back()));
  }
  if (file_.is_open()) {
    unlink(path_.c_str());
    file_.close();
  }
  return Status::success();
}

// A run also works without the file, as in a container without a writable home directory.
void OwnedObjects::save() {
  if (!file_.is_open() && !path_.empty()) {
    std::error_code error;
    std::filesystem::create_directories(std::filesystem::path(path_).parent_path(), error);
    file_ = open_locked(path_, O_CREAT);
  }
  std::string text = name_ + "\n" + stream_pool_ + "\n";
  for (const auto& [kind, place] : claims_) {
    text +=
        str_format("{} {}\n", kObjectKindNames[static_cast<size_t>(kind)], percent_encode(place));
  }
  std::ignore = pwrite(file_.get(), text.data(), text.size(), 0);
}

// Each kind sends a request that needs the permission to remove, even if there are no objects.
Status OwnedObjects::remove(const Claim& claim) {
  switch (claim.kind) {
    case ObjectKind::kKeys: return remove_keys();
    case ObjectKind::kKeyspace: return remove_one("DELETE /v1/keyspaces/" + keyspace());
    case ObjectKind::kLocks: return remove_locks(claim.place);
    case ObjectKind::kQueues: return remove_queues();
    case ObjectKind::kTasks: return remove_tasks();
    case ObjectKind::kStreamJob: return remove_stream_job();
    case ObjectKind::kDirectory: return remove_directory(claim.place);
    case ObjectKind::kRegion: break;
  }
  RETURN_IF_ERROR(remove_one("DELETE /v1/caches/" + region()));
  return remove_one("DELETE /v1/keyspaces/" + region());
}

// Deleting a range would be faster, but counts as a dangerous command, which a user may be denied.
Status OwnedObjects::remove_keys() {
  boost::json::object scan = {{"prefix", key_prefix()}, {"keys_only", true}, {"limit", 1'000}};
  while (true) {
    const Result<boost::json::object> page = call_json(*http_, "POST /v1/kv:scan", scan);
    RETURN_IF_ERROR(page);
    boost::json::array keys = {boost::json::value(key_prefix())};
    for (const boost::json::value& item : cli::get_list(*page, "items")) {
      keys.push_back(item.at("key"));
    }
    RETURN_IF_ERROR(remove_one("POST /v1/kv:delete_many", {{"keys", std::move(keys)}}));
    if (!page->contains("resume")) {
      return Status::success();
    }
    scan["resume"] = page->at("resume");
  }
}

// Breaking a lock would need the role admin, so its owners are closed instead.
Status OwnedObjects::remove_locks(const std::string& domain) {
  const auto close_owner = [&](const std::string& owner) {
    return remove_one("DELETE /v1/lock-owners/" + owner + "?domain=" + domain);
  };
  while (true) {
    const Result<std::set<std::string>> owners = find_lock_owners(domain);
    RETURN_IF_ERROR(owners);
    if (owners->empty()) {
      return close_owner(lock_prefix());
    }
    for (const std::string& owner : *owners) {
      RETURN_IF_ERROR(close_owner(owner));
    }
  }
}

Result<std::set<std::string>> OwnedObjects::find_lock_owners(const std::string& domain) {
  const Result<std::vector<std::string>> locks =
      list_names("GET /v1/locks?domain=" + domain + "&prefix=" + lock_prefix(), "locks");
  RETURN_IF_ERROR(locks);
  std::set<std::string> owners;
  for (const std::string& name : *locks) {
    const Result<boost::json::object> lock =
        call_json(*http_, "GET /v1/locks/" + name + "?domain=" + domain);
    if (!lock.ok() && lock.status().code() == Code::kNotFound) {
      continue;
    }
    RETURN_IF_ERROR(lock);
    for (const char* list : {"holders", "waiters"}) {
      for (const boost::json::value& entry : cli::get_list(*lock, list)) {
        owners.insert(cli::get_bytes(entry.as_object(), "owner"));
      }
    }
  }
  std::erase_if(owners, [this](const std::string& owner) { return !owner.starts_with(name_); });
  return owners;
}

Status OwnedObjects::remove_queues() {
  while (true) {
    const Result<std::vector<std::string>> queues =
        list_names("GET /v1/queues?prefix=" + name_ + "-", "queues");
    RETURN_IF_ERROR(queues);
    if (queues->empty()) {
      return remove_one("DELETE /v1/queues/" + name_ + "-0");
    }
    for (const std::string& queue : *queues) {
      RETURN_IF_ERROR(remove_one("DELETE /v1/queues/" + queue + "/messages"));
      RETURN_IF_ERROR(remove_one("DELETE /v1/queues/" + queue + "/messages?dead=true"));
      RETURN_IF_ERROR(remove_one("DELETE /v1/queues/" + queue));
    }
  }
}

Status OwnedObjects::remove_tasks() {
  const std::string in_pool = "?pool=" + name_;
  const Result<std::vector<std::string>> workers =
      list_names("GET /v1/workers" + in_pool + "&limit=10000", "workers");
  RETURN_IF_ERROR(workers);
  for (const std::string& worker : *workers) {
    RETURN_IF_ERROR(remove_one("DELETE /v1/workers/" + worker + in_pool));
  }
  const Result<std::vector<std::string>> runs =
      list_names("GET /v1/runs" + in_pool + "&prefix=" + name_, "runs");
  RETURN_IF_ERROR(runs);
  for (const std::string& run : *runs) {
    RETURN_IF_ERROR(remove_one("POST /v1/runs/" + run + "/cancel", {{"pool", name_}}));
    RETURN_IF_ERROR(remove_one("GET /v1/runs/" + run + "/end" + in_pool + "&wait=1m"));
    RETURN_IF_ERROR(remove_one("DELETE /v1/runs/" + run + in_pool));
  }
  return remove_one("DELETE /v1/runs/" + name_ + "-0" + in_pool);
}

Status OwnedObjects::remove_stream_job() {
  RETURN_IF_ERROR(remove_one("POST /v1/jobs/" + name_ + "/cancel", {{"pool", stream_pool_}}));
  RETURN_IF_ERROR(remove_one("DELETE /v1/jobs/" + name_ + "?pool=" + percent_encode(stream_pool_)));
  const StreamLoadOptions streams = {.plan = {}, .name = name_};
  const boost::json::array keys = {streams.input_key(), streams.output_key(),
                                   "{" + streams.output_key() + "}:written"};
  RETURN_IF_ERROR(remove_one("POST /v1/kv:delete_many", {{"keys", keys}}));
  // The engine has recorded which job writes the stream. That field is harmless if it stays.
  std::ignore = http_->call({.method = "POST",
                             .target = "/v1/redis?keyspace=default",
                             .body = str_format("HDEL stream/mark/tables \"job/{}/{}/stream/{}\"",
                                                stream_pool_, name_, streams.output_key()),
                             .idempotent = true});
  return Status::success();
}

Status OwnedObjects::remove_one(std::string_view route, const boost::json::object& body) {
  const Result<boost::json::object> response = call_json(*http_, route, body);
  if (response.ok() || response.status().code() == Code::kNotFound) {
    return Status::success();
  }
  return response.status();
}

Result<std::vector<std::string>> OwnedObjects::list_names(std::string_view route,
                                                          std::string_view field) {
  const Result<boost::json::object> response = call_json(*http_, route);
  RETURN_IF_ERROR(response);
  std::vector<std::string> names;
  for (const boost::json::value& item : cli::get_list(*response, field)) {
    names.push_back(cli::get_bytes(item.as_object(), "name"));
  }
  return names;
}

}  // namespace quorate::bench
