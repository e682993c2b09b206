// SPDX-License-Identifier: Apache-2.0
#include "programs/server/join.h"

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <charconv>
#include <chrono>
#include <filesystem>
#include <thread>

#include "base/format.h"
#include "clients/http/http_client.h"
#include "node/storage/storage.h"
#include "server/access/startup_files.h"
#include "server/config/processes.h"
#include "state/machine.h"

namespace quorate::server {
namespace {

namespace json = boost::json;

constexpr int kJoinAttemptsMax = 240;
constexpr std::chrono::milliseconds kJoinRetryDelay(250);

client::Options client_options(const Config& config) {
  client::Options options;
  options.nodes.clear();
  for (const Address& address : config.cluster_join) {
    options.nodes.push_back(address.text());
  }
  options.timeout = Duration::seconds(30);
  options.tls = config.tls();
  options.tls_authority = config.tls_authority;
  options.tls_certificate = config.tls_certificate;
  options.tls_key = config.tls_key;
  if (const Result<std::string> token = read_root_token(config.access_root_token_file);
      token.ok() && !token->empty()) {
    options.token = *token;
  }
  return options;
}

std::string own_raft_address(const Config& config) {
  return config.raft_advertise.value_or(config.raft_listen).text();
}

bool field_equals(const json::value& object, std::string_view name, const json::value& value) {
  const json::value* found = nullptr;
  if (object.is_object()) {
    found = object.get_object().if_contains(name);
  }
  return found != nullptr && *found == value;
}

// Returns this node's entry in the cluster status, or null. An entry exists if an operator or an
// earlier start has registered the node.
const json::value* find_own_entry(const json::object& status, const Config& config) {
  const json::value* const nodes = status.if_contains("nodes");
  if (nodes == nullptr || !nodes->is_array()) {
    return nullptr;
  }
  for (const json::value& node : nodes->get_array()) {
    if (field_equals(node, "id", config.node) &&
        field_equals(node, "raft", json::string(own_raft_address(config)))) {
      return &node;
    }
  }
  return nullptr;
}

// A machine may run several processes, each of which is a node. Operators only configure the node
// id of the first; this function chooses the id of an additional process. The process keeps the
// latest id that the cluster status lists for it. If that id was removed from the cluster, it
// cannot be reused, so kRejoinNodeIdStep is added.
uint32_t choose_process_node_id(const json::object& status, const Config& config) {
  uint32_t node_id = config.node;
  const json::value* const nodes = status.if_contains("nodes");
  if (nodes == nullptr || !nodes->is_array()) {
    return node_id;
  }
  for (const json::value& node : nodes->get_array()) {
    const json::value* const id = node.is_object() ? node.get_object().if_contains("id") : nullptr;
    if (id != nullptr && id->is_int64() &&
        id->get_int64() % kRejoinNodeIdStep == config.node % kRejoinNodeIdStep) {
      const uint32_t step = field_equals(node, "state", "removed") ? kRejoinNodeIdStep : 0;
      node_id = std::max(node_id, static_cast<uint32_t>(id->get_int64()) + step);
    }
  }
  return node_id;
}

Status check_format_level(const json::object& status) {
  const json::value* const field = status.if_contains("format_level");
  if (field == nullptr || !field->is_int64()) {
    return Status::success();
  }
  const int64_t level = field->get_int64();
  if (level > state::kFormatLevel) {
    return Status(Code::kPreconditionFailed,
                  str_format("the cluster has been upgraded to format level {}, and this release "
                             "knows level {}; start the release that the other nodes run",
                             level, state::kFormatLevel));
  }
  // A node that is not ready may not have learned the active level yet.
  if (level < node::kPreviousReleaseLevel && field_equals(status, "ready", true)) {
    return node::old_level_error(static_cast<uint8_t>(level));
  }
  return Status::success();
}

Result<json::object> apply_cluster_status(const client::HttpResponse& response, Config& config) {
  const Status invalid_status(Code::kInternal,
                              response.node + " returned an invalid cluster status");
  boost::system::error_code error;
  json::value body = json::parse(response.body, error);
  if (error || !body.is_object()) {
    return invalid_status;
  }
  const json::value* cluster = body.get_object().if_contains("cluster_id");
  const json::value* groups = body.get_object().if_contains("groups");
  if (cluster == nullptr || !cluster->is_string() || groups == nullptr || !groups->is_array() ||
      groups->get_array().size() < 2) {
    return invalid_status;
  }
  const json::string& text = cluster->get_string();
  uint64_t id = 0;
  const auto [end, parse_error] = std::from_chars(text.data(), text.data() + text.size(), id);
  if (parse_error != std::errc() || end != text.data() + text.size()) {
    return invalid_status;
  }
  if (config.cluster_id != id && config.cluster_id != Config().cluster_id) {
    return Status(Code::kInvalidArgument, str_format("{} belongs to cluster {}, not to cluster {}",
                                                     response.node, id, config.cluster_id));
  }
  RETURN_IF_ERROR(check_format_level(body.get_object()));
  config.cluster_id = id;
  // cluster_groups counts only data groups, so subtract the group with the cluster's metadata.
  config.cluster_groups = static_cast<uint32_t>(groups->get_array().size() - 1);
  const json::value* partitions = body.get_object().if_contains("partitions");
  if (partitions == nullptr || !partitions->is_int64() || partitions->get_int64() < 1 ||
      partitions->get_int64() > int64_t{config.cluster_groups}) {
    return invalid_status;
  }
  config.cluster_partitions = static_cast<uint32_t>(partitions->get_int64());
  return std::move(body.get_object());
}

Status register_node(client::HttpClient& client, const Config& config) {
  const json::object self = {{"id", config.node},
                             {"raft", own_raft_address(config)},
                             {"http", config.http_advertise.value_or(config.http_listen).text()}};
  // A retry is harmless: if the same address registers again, the meta group returns the same id.
  return client.call({.method = "POST",
                      .target = "/cluster/nodes",
                      .body = json::serialize(self),
                      .idempotent = true});
}

}  // namespace

Status join_cluster(Config& config, const Logger& log) {
  std::error_code ignored;
  if (config.cluster_join.empty() || std::filesystem::exists(config.data + "/wal", ignored)) {
    return Status::success();
  }
  client::Options options = client_options(config);
  options.on_retry = [&log, has_warned = false](const Status& last_error, Duration) mutable {
    if (!has_warned) {
      log.warning("join", {{"waits_for", last_error.message()}});
      has_warned = true;
    }
  };
  client::HttpClient client(std::move(options));
  for (int attempt = 1;; ++attempt) {
    const Result<client::HttpResponse> status =
        client.call({.target = "/cluster/status", .idempotent = true});
    RETURN_IF_ERROR(status);
    const Result<json::object> cluster = apply_cluster_status(*status, config);
    RETURN_IF_ERROR(cluster);
    if (is_additional_process(config)) {
      renumber_process(config, choose_process_node_id(*cluster, config));
    }
    const json::value* const own_entry = find_own_entry(*cluster, config);
    if (own_entry != nullptr && !field_equals(*own_entry, "state", "removed")) {
      // A node that is still replaying its log may not have reached the removal of this process.
      if (is_additional_process(config) && !field_equals(*cluster, "ready", true) &&
          attempt < kJoinAttemptsMax) {
        std::this_thread::sleep_for(kJoinRetryDelay);
        continue;
      }
      return Status::success();
    }
    const Status registration = register_node(client, config);
    if (registration.ok()) {
      return Status::success();
    }
    if (registration.code() != Code::kAlreadyExists) {
      return registration;
    }
    // This node's id or address is taken, although the cluster status did not list this node. If
    // the status came from a node that was not ready, it may have missed an earlier registration
    // of this node, so fetch it again. Otherwise report the conflict.
    if (field_equals(*cluster, "ready", true) || attempt == kJoinAttemptsMax) {
      return registration.with_message(
          registration.message() +
          "; a new node needs a number and an address that no other node of the cluster has had");
    }
    std::this_thread::sleep_for(kJoinRetryDelay);
  }
}

}  // namespace quorate::server
