// SPDX-License-Identifier: Apache-2.0
#include "server/console/busy_locks_handler.h"

#include <algorithm>
#include <map>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "http/arguments.h"
#include "http/json.h"
#include "server/console/sample.h"
#include "service/lock/api.h"
#include "service/lock/state.h"
#include "verb/check.h"
#include "verb/permit.h"

namespace quorate::server {

namespace lock = service::lock;

namespace {

constexpr uint64_t kRowsDefault = 100;
constexpr uint64_t kRowsMax = 1'000;
// The maximum number of waiting lock requests to examine, oldest first. Each costs a microsecond or
// more.
constexpr size_t kExaminedWaitsMax = 2'000;
constexpr size_t kHoldersShown = 20;
constexpr size_t kWaitersShown = 200;
constexpr Duration kQueryTimeout = Duration::seconds(2);

constexpr http::ParameterDoc kParameters[] = {
    {"prefix", http::ParameterLocation::kQuery, "string",
     "Only locks whose names begin with this prefix. Default: all."},
    {"limit", http::ParameterLocation::kQuery, "integer",
     "Maximum number of locks in the response. Default: 100."},
    {"domain", http::ParameterLocation::kQuery, "integer",
     "The lock domain, which is a namespace for locks. Default: 0."}};
constexpr http::RouteDoc kRouteDoc = {
    .method = http::Method::kGet,
    .pattern = "/v1/locks:busy",
    .group = "Locks",
    .summary =
        "List locks with their holders and waiters. Locks with the most waiters come first, and "
        "the others follow by name. If very many requests are waiting, only the oldest are "
        "used for this ranking. held_p50_ms and held_p99_ms are recent hold times, over all locks "
        "that share the name's prefix up to the last '/' or ':'.",
    .parameters = kParameters,
    .response_example =
        R"({"now_ms":1700000000000,"locks":2,"waits":1,"rows":[{"name":"a","mode":"exclusive",)"
        R"("holder_count":1,"waiter_count":1,"held_p50_ms":120,"held_p99_ms":900,)"
        R"("holders":[{"owner":"worker-7","mode":"exclusive",)"
        R"("count":1,"token":17,"since_ms":1700000000000,"lease_ms":20000}],)"
        R"("waiters":[{"owner":"worker-8","mode":"exclusive","since_ms":1700000000500}]}]})",
    .exports_data = true,
    .service = state::ServiceId::kLock};

// Reads the locks of one domain directly from the local state machine.
class LockReader {
 public:
  LockReader(const lock::State& state, Stamp now, lock::DomainId domain)
      : state_(state), now_(now), domain_(domain) {}

  // Returns the names with the most waiters first, followed by other locks in name order.
  [[nodiscard]] std::vector<std::string> busiest_names(const std::string& prefix,
                                                       uint64_t limit) const {
    std::map<std::string, uint64_t> waits;
    size_t seen = 0;
    for (const auto& [ticket, owner] : state_.waiting()) {
      if (++seen > kExaminedWaitsMax) {
        break;
      }
      for (const lock::WaitItem& item : owner->wait.items) {
        if (owner->domain == domain_ && item.lock->name.starts_with(prefix)) {
          ++waits[std::string(item.lock->name)];
        }
      }
    }
    std::vector<std::pair<uint64_t, std::string>> busiest;
    for (const auto& [name, count] : waits) {
      busiest.emplace_back(count, name);
    }
    std::stable_sort(busiest.begin(), busiest.end(),
                     [](const auto& left, const auto& right) { return left.first > right.first; });
    std::vector<std::string> names;
    for (size_t i = 0; i < busiest.size() && i < limit; ++i) {
      names.push_back(std::move(busiest[i].second));
    }
    const lock::Answer page = state_.query(lock::List{domain_, prefix, "", limit}, now_);
    for (const lock::LockSummary& row : std::get<lock::LockPage>(page).locks) {
      if (names.size() < limit && !waits.contains(std::string(row.name))) {
        names.emplace_back(row.name);
      }
    }
    return names;
  }

  void write(const std::string& name, http::JsonWriter& json) const {
    const lock::Answer answer = state_.query(lock::Info{domain_, name}, now_);
    const auto* const details = std::get_if<lock::LockDetails>(&answer);
    if (details == nullptr) {
      return;
    }
    json.begin_object();
    http::write_bytes("name", name, json);
    lock::Mode mode = lock::Mode::kExclusive;
    if (!details->holders.empty()) {
      mode = details->holders.front().mode;
    } else if (!details->waiters.empty()) {
      mode = details->waiters.front().mode;
    }
    json.field("mode", lock::name_of(mode));
    if (details->limit != 0) {
      json.field("limit", details->limit).field("used", details->used_permits);
    }
    json.field("holder_count", details->holder_count).field("waiter_count", details->waiter_count);
    if (details->hold_time_p50 != Duration()) {
      json.field("held_p50_ms", details->hold_time_p50.millis());
      json.field("held_p99_ms", details->hold_time_p99.millis());
    }
    json.key("holders").begin_array();
    for (size_t i = 0; i < details->holders.size() && i < kHoldersShown; ++i) {
      write(details->holders[i], json);
    }
    json.end_array().key("waiters").begin_array();
    for (size_t i = 0; i < details->waiters.size() && i < kWaitersShown; ++i) {
      const lock::Waiter& waiter = details->waiters[i];
      json.begin_object();
      http::write_bytes("owner", waiter.owner, json);
      json.field("mode", lock::name_of(waiter.mode)).field("since_ms", waiter.since.millis());
      json.end_object();
    }
    json.end_array().end_object();
  }

 private:
  void write(const lock::Holder& holder, http::JsonWriter& json) const {
    json.begin_object();
    http::write_bytes("owner", holder.owner, json);
    json.field("mode", lock::name_of(holder.mode)).field("count", holder.count);
    json.field("token", holder.token.value()).field("since_ms", holder.since.millis());
    if (const lock::Owner* const owner = state_.find_owner({domain_, holder.owner})) {
      // This is the full length of the lease. The remaining time is unknown here, because the
      // owners' heartbeats are not part of the replicated state.
      json.field("lease_ms", owner->lease.millis());
    }
    json.end_object();
  }

  const lock::State& state_;
  const Stamp now_;
  const lock::DomainId domain_;
};

}  // namespace

void BusyLocksHandler::bind(http::Router& router) {
  router.add(kRouteDoc, [this](const http::Request& request, const http::Responder& responder) {
    if (const Status status = handle_http_request(request, responder); !status.ok()) {
      responder.fail(status);
    }
  });
}

std::string BusyLocksHandler::encode(const LockFilter& filter) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kLocksRequestTag);
  writer.varint(filter.domain.value());
  writer.varint(filter.limit);
  writer.bytes(filter.prefix);
  return bytes;
}

std::string BusyLocksHandler::handle_peer_request(std::string_view request) const {
  Reader reader(request);
  LockFilter filter;
  const bool has_expected_kind = reader.u8() == kLocksRequestTag;
  filter.domain = reader.id<lock::DomainId>();
  filter.limit = std::min(reader.varint(), kRowsMax);
  filter.prefix = std::string(reader.bytes());
  if (has_expected_kind && reader.done()) {
    return query_local(filter);
  }
  return "";
}

std::string BusyLocksHandler::query_local(const LockFilter& filter) const {
  const GroupId id = locks_.group_of(filter.domain);
  const node::Group* const group = std::as_const(node_).group(id);
  const state::LocalReadView view = node_.peek(id, state::ServiceId::kLock);
  const auto* const state = state::machine_cast<lock::State>(view.machine);
  if (group == nullptr || !group->is_leader() || state == nullptr) {
    return "";
  }
  const LockReader reader(*state, view.now, filter.domain);
  const lock::Answer stats = state->query(lock::Stats{}, view.now);
  const auto& usage = std::get<lock::LockStats>(stats);
  std::string body;
  http::JsonWriter json(body);
  json.begin_object().field("now_ms", view.now.millis());
  json.field("locks", usage.locks).field("waits", usage.waits).key("rows").begin_array();
  for (const std::string& name : reader.busiest_names(filter.prefix, filter.limit)) {
    reader.write(name, json);
  }
  json.end_array().end_object();
  body += '\n';
  return body;
}

Status BusyLocksHandler::handle_http_request(const http::Request& request,
                                             const http::Responder& responder) {
  RETURN_IF_ERROR(http::check_query(request, kRouteDoc.parameters));
  const auto number_parameter = [&request](std::string_view name, uint64_t default_value) {
    const auto text = request.query_value(name);
    return text ? http::parse_number(*text, name) : Result<uint64_t>(default_value);
  };
  const Result<uint64_t> domain = number_parameter("domain", 0);
  const Result<uint64_t> limit = number_parameter("limit", kRowsDefault);
  RETURN_IF_ERROR(domain);
  RETURN_IF_ERROR(limit);
  const LockFilter filter = {lock::DomainId(*domain),
                             std::string(request.query_value("prefix").value_or("")),
                             std::clamp<uint64_t>(*limit, 1, kRowsMax)};
  const lock::List list = {.domain = filter.domain, .prefix = filter.prefix};
  RETURN_IF_ERROR(verb::check(list));
  RETURN_IF_ERROR(verb::permit(request.caller.get(), state::ServiceId::kLock, list));
  if (std::string body = query_local(filter); !body.empty()) {
    responder.send({.body = std::move(body)});
    return Status::success();
  }
  const http::ClusterStatus status = admin_.status();
  const GroupId group = locks_.group_of(filter.domain);
  NodeId leader;
  if (group.value() < status.groups.size()) {
    leader = status.groups[group.value()].leader;
  }
  const Status no_leader(Code::kUnavailable, "the lock domain's Raft group has no leader now");
  if (leader.none() || leader == status.node) {
    return no_leader;
  }
  node_.dispatcher().query_node(
      leader, encode(filter), kQueryTimeout,
      [responder, no_leader](const Status& request_status, std::string_view body) {
        if (request_status.ok() && !body.empty()) {
          responder.send({.body = std::string(body)});
        } else {
          responder.fail(no_leader);
        }
      });
  return Status::success();
}

}  // namespace quorate::server
