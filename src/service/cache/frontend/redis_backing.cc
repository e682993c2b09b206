// SPDX-License-Identifier: Apache-2.0
#include "service/cache/frontend/redis_backing.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/limits.h"
#include "base/text.h"

namespace quorate::server {
namespace {

using service::cache::BackingStore;
using service::cache::Region;

// A delayed write from the cache must not overwrite a newer value in Redis. So both scripts reject
// an access whose fencing token (ARGV[1]) is below the largest token seen so far (stored at
// KEYS[2]). Tokens are compared as zero-padded strings, because Lua's numbers have only 53 bits.
// KEYS[2] has a TTL of one week, so that it still exists if a paused process resumes and sends an
// old write.
constexpr std::string_view kLoadScript = R"(
local seen = redis.call('GET', KEYS[2])
if seen and seen > ARGV[1] then return {'late'} end
redis.call('SET', KEYS[2], ARGV[1], 'PX', 604800000)
if redis.call('STRLEN', KEYS[1]) > tonumber(ARGV[2]) then return {'long'} end
local value = redis.call('GET', KEYS[1])
if not value then return {'none'} end
return {'value', value, tostring(redis.call('PTTL', KEYS[1]))}
)";
constexpr std::string_view kSaveScript = R"(
local seen = redis.call('GET', KEYS[2])
if seen and seen > ARGV[1] then return {'late'} end
redis.call('SET', KEYS[2], ARGV[1], 'PX', 604800000)
if ARGV[2] == 'remove' then
  redis.call('DEL', KEYS[1])
elseif ARGV[4] == '0' then
  redis.call('SET', KEYS[1], ARGV[3])
else
  redis.call('SET', KEYS[1], ARGV[3], 'PX', ARGV[4])
end
return {'done'}
)";

std::string zero_padded(uint64_t number) {
  constexpr size_t kDigits = 20;
  const std::string digits = std::to_string(number);
  return std::string(kDigits - digits.size(), '0') + digits;
}

std::string fence_key_of(const BackingStore::StoreRequest& request) {
  return "quorate:fence:" + std::to_string(request.region.created_at_micros) + ":" +
         std::to_string(state::raft_group_of(request.group).value());
}

// Turns the reply of a script, or a connection error, into a Status.
Status status_of(const Status& status, const RedisReply& reply) {
  if (!status.ok()) {
    return status;
  }
  if (reply.is_error) {
    return {Code::kUnavailable, "the Redis server returned an error: " + reply.items.front()};
  }
  std::string_view first_item;
  if (!reply.items.empty()) {
    first_item = reply.items.front();
  }
  if (first_item == "late") {
    return {Code::kPreconditionFailed, "a later leader has accessed the Redis server"};
  }
  if (first_item == "long") {
    return {Code::kTooLarge, "the value in the Redis server is longer than 8 MiB"};
  }
  const bool is_known = first_item == "value" || first_item == "none" || first_item == "done";
  if (!is_known) {
    return Status(Code::kUnavailable, "the Redis server sent an unexpected response");
  }
  return Status();
}

}  // namespace

RedisBacking::~RedisBacking() {
  for (auto& [address, connection] : connections_) {
    connection->close();
  }
}

RedisLink* RedisBacking::connection_for(const Region& region) {
  const std::string& address = region.settings.redis_url;
  if (const auto found = connections_.find(address); found != connections_.end()) {
    return found->second.get();
  }
  const auto parsed = service::cache::parse_redis_url(address);
  if (!parsed.ok()) {
    return nullptr;
  }
  const auto connection = std::make_shared<RedisLink>(environment_, *parsed);
  // Connect now, so that check_ready() knows of an outage before the first delayed save.
  connection->call({"PING"}, [](const Status&, const RedisReply&) {});
  return (connections_[address] = connection).get();
}

Status RedisBacking::check_ready(const Region& region) {
  const RedisLink* const connection = connection_for(region);
  if (connection == nullptr) {
    return Status(Code::kInternal, "the stored address of the Redis server is invalid");
  }
  return connection->check_ready();
}

// A call that has timed out may still arrive, after the later calls of a new connection.
std::string RedisBacking::next_token(const StoreRequest& request) {
  return zero_padded(request.fencing_token) + zero_padded(++call_count_);
}

void RedisBacking::load(const StoreRequest& request, LoadCallback done) {
  if (const Status status = check_ready(request.region); !status.ok()) {
    done(status, {});
    return;
  }
  const std::string fence_key = fence_key_of(request);
  const std::string fencing_token = next_token(request);
  const std::string value_bytes_max = std::to_string(limits::kValueBytesMax);
  connection_for(request.region)
      ->call({"EVAL", kLoadScript, "2", request.key, fence_key, fencing_token, value_bytes_max},
             [done = std::move(done)](const Status& status, const RedisReply& reply) mutable {
               const Status outcome = status_of(status, reply);
               if (!outcome.ok()) {
                 return done(outcome, {});
               }
               int64_t ttl_millis = 0;
               const bool found =
                   reply.items.size() == 3 && parse_whole_number(reply.items[2], ttl_millis);
               done(Status(),
                    {found, found ? std::string_view(reply.items[1]) : std::string_view(),
                     ttl_millis < 0 ? Duration()
                                    : Duration::millis(std::max<int64_t>(ttl_millis, 1))});
             });
}

void RedisBacking::save(const StoreRequest& request, const Value& value, SaveCallback done) {
  if (const Status status = check_ready(request.region); !status.ok()) {
    done(status);
    return;
  }
  const std::string fence_key = fence_key_of(request);
  const std::string fencing_token = next_token(request);
  const std::string ttl =
      std::to_string(value.ttl == Duration() ? 0 : std::max<int64_t>(value.ttl.millis(), 1));
  connection_for(request.region)
      ->call({"EVAL", kSaveScript, "2", request.key, fence_key, fencing_token,
              value.found ? "set" : "remove", value.value, ttl},
             [done = std::move(done)](const Status& status, const RedisReply& reply) mutable {
               done(status_of(status, reply));
             });
}

}  // namespace quorate::server
