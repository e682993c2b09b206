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
return {'value', value, tostring(math.min(redis.call('PTTL', KEYS[1]), tonumber(ARGV[3])))}
)";
constexpr std::string_view kSaveScript = R"(
local seen = redis.call('GET', KEYS[2])
if seen and seen > ARGV[1] then return {'late'} end
redis.call('SET', KEYS[2], ARGV[1], 'PX', 604800000)
if ARGV[2] == 'remove' then
  redis.call('DEL', KEYS[1])
else
  -- If the server denies PEXPIREAT, fail before the value is stored without its expiry time.
  if ARGV[4] then redis.call('PEXPIREAT', KEYS[1], ARGV[4]) end
  redis.call('SET', KEYS[1], ARGV[3])
  if ARGV[4] then redis.call('PEXPIREAT', KEYS[1], ARGV[4]) end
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

Status unexpected_response_error() {
  return {Code::kUnavailable, "the Redis server sent an unexpected response"};
}

Status error_of(const Status& status, const RedisReply& reply) {
  if (status.ok() && reply.is_error) {
    return {Code::kUnavailable, "the Redis server returned an error: " + reply.items.front()};
  }
  return status;
}

// Parses the reply of TIME.
Result<Stamp> time_of(const Status& status, const RedisReply& reply) {
  RETURN_IF_ERROR(error_of(status, reply));
  uint32_t seconds = 0;
  uint32_t micros = 0;
  if (reply.items.size() != 2 || !parse_whole_number(reply.items[0], seconds) ||
      !parse_whole_number(reply.items[1], micros)) {
    return unexpected_response_error();
  }
  return Stamp::from_micros(int64_t{seconds} * 1'000'000 + micros);
}

// Turns the reply of a script, or a connection error, into a Status.
Status status_of(const Status& status, const RedisReply& reply) {
  RETURN_IF_ERROR(error_of(status, reply));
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
    return unexpected_response_error();
  }
  return Status();
}

// Parses the reply of kLoadScript, which has taken the time `elapsed`. The server may have read the
// TTL at the start of that time.
Result<BackingStore::Value> loaded_value(const Status& status, const RedisReply& reply,
                                         Duration elapsed) {
  RETURN_IF_ERROR(status_of(status, reply));
  if (reply.items.front() == "none") {
    return BackingStore::Value();
  }
  int64_t ttl_millis = 0;
  if (reply.items.size() != 3 || !parse_whole_number(reply.items[2], ttl_millis) ||
      ttl_millis > int64_t{limits::kTtlMillisMax}) {
    return unexpected_response_error();
  }
  if (ttl_millis < 0) {
    return BackingStore::Value{true, reply.items[1]};
  }
  return BackingStore::Value{true, reply.items[1],
                             std::max(Duration::millis(ttl_millis) - elapsed, Duration::millis(1))};
}

RedisLink::Done on_script_reply(BackingStore::SaveCallback done) {
  return [done = std::move(done)](const Status& status, const RedisReply& reply) mutable {
    done(status_of(status, reply));
  };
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
std::string RedisBacking::next_token(uint64_t fencing_token) {
  return zero_padded(fencing_token) + zero_padded(++call_count_);
}

void RedisBacking::load(const StoreRequest& request, LoadCallback done) {
  if (const Status status = check_ready(request.region); !status.ok()) {
    done(status, {});
    return;
  }
  const std::string fence_key = fence_key_of(request);
  const std::string fencing_token = next_token(request.fencing_token);
  const std::string value_bytes_max = std::to_string(limits::kValueBytesMax);
  // The cache has no longer TTLs. A value that outlives this one is loaded again.
  const std::string ttl_millis_max = std::to_string(limits::kTtlMillisMax);
  auto on_reply = [&clock = environment_.clock, sent_at = environment_.clock.now(),
                   done = std::move(done)](const Status& status, const RedisReply& reply) mutable {
    const Result<Value> value = loaded_value(status, reply, clock.now() - sent_at);
    done(value.status(), value.ok() ? *value : Value());
  };
  connection_for(request.region)
      ->call({"EVAL", kLoadScript, "2", request.key, fence_key, fencing_token, value_bytes_max,
              ttl_millis_max},
             std::move(on_reply));
}

void RedisBacking::save(const StoreRequest& request, const Value& value, SaveCallback done) {
  if (const Status status = check_ready(request.region); !status.ok()) {
    done(status);
    return;
  }
  if (value.found && value.ttl != Duration()) {
    return save_with_expiry(request, value, std::move(done));
  }
  connection_for(request.region)
      ->call({"EVAL", kSaveScript, "2", request.key, fence_key_of(request),
              next_token(request.fencing_token), value.found ? "set" : "remove", value.value},
             on_script_reply(std::move(done)));
}

// The server has read its clock before its reply arrives here, so the expiry time is never late.
// Redis keeps a key during the millisecond of its expiry time.
void RedisBacking::save_with_expiry(const StoreRequest& request, const Value& value,
                                    SaveCallback done) {
  RedisLink* const connection = connection_for(request.region);
  auto on_time = [this, connection, key = std::string(request.key),
                  fence_key = fence_key_of(request), token = request.fencing_token,
                  bytes = std::string(value.value), expires = environment_.clock.now() + value.ttl,
                  done = std::move(done)](const Status& status, const RedisReply& reply) mutable {
    const Result<Stamp> server_time = time_of(status, reply);
    if (!server_time.ok()) {
      return done(server_time.status());
    }
    const Stamp server_expires = *server_time + (expires - environment_.clock.now());
    connection->call({"EVAL", kSaveScript, "2", key, fence_key, next_token(token), "set", bytes,
                      std::to_string(server_expires.millis() - 1)},
                     on_script_reply(std::move(done)));
  };
  connection->call({"TIME"}, std::move(on_time));
}

}  // namespace quorate::server
