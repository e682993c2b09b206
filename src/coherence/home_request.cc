// SPDX-License-Identifier: Apache-2.0
#include "coherence/home_request.h"

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::coherence {
namespace {

constexpr uint64_t kTtlMicrosMax = uint64_t{100} * 365 * 86'400 * 1'000'000;

}  // namespace

void encode(const HomeRequest& request, std::string& out) {
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(request.verb));
  writer.varint(request.region);
  writer.varint(request.epoch);
  writer.bytes(request.key);
  if (!request.changes()) {
    return;
  }
  writer.bytes(request.value);
  writer.varint(static_cast<uint64_t>(request.ttl.micros()));
  writer.u8(static_cast<uint8_t>(request.condition));
  writer.varint(request.number);
  writer.boolean(request.waits);
  writer.bytes(request.unsaved_of);
  writer.varint(request.room.entries_max);
  writer.varint(request.room.bytes_max);
  writer.u8(static_cast<uint8_t>(request.room.eviction));
  writer.raw(request.once.view());
}

Result<HomeRequest> decode_home_request(std::string_view bytes) {
  Reader reader(bytes);
  HomeRequest request;
  const uint8_t verb = reader.u8();
  request.verb = static_cast<HomeRequest::Verb>(verb);
  request.region = static_cast<uint32_t>(reader.varint());
  request.epoch = reader.varint();
  request.key = reader.bytes();
  bool is_sane = verb <= static_cast<uint8_t>(HomeRequest::Verb::kDrain) &&
                 request.key.size() <= limits::kKeyBytesMax;
  if (request.changes()) {
    request.value = reader.bytes();
    const uint64_t ttl = reader.varint();
    const uint8_t condition = reader.u8();
    request.number = reader.varint();
    request.waits = reader.u8() != 0;
    request.unsaved_of = reader.bytes();
    request.room.entries_max = reader.varint();
    request.room.bytes_max = reader.varint();
    const uint8_t eviction = reader.u8();
    const std::string_view once = reader.raw(state::CommandKey::kBytes);
    if (reader.ok()) {
      request.once = state::CommandKey::from_bytes(once);
    }
    request.condition = static_cast<HomeRequest::Condition>(condition);
    request.room.eviction = static_cast<Eviction>(eviction);
    request.ttl = Duration::micros(static_cast<int64_t>(ttl % (kTtlMicrosMax + 1)));
    is_sane = is_sane && ttl <= kTtlMicrosMax && condition <= 2 && eviction <= 1;
  }
  if (!reader.done() || !is_sane) {
    return Status(Code::kCorrupted, "a request to the home of a cached key cannot be read");
  }
  return request;
}

void encode(const HomeAnswer& answer, std::string& out) {
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(answer.state));
  writer.boolean(answer.is_done);
  writer.varint(answer.number);
  writer.varint(answer.count);
  writer.stamp(answer.expires);
  writer.raw(answer.value);
}

Result<HomeAnswer> decode_home_answer(std::string_view bytes) {
  Reader reader(bytes);
  HomeAnswer answer;
  const uint8_t state = reader.u8();
  answer.state = static_cast<HomeAnswer::State>(state);
  answer.is_done = reader.u8() != 0;
  answer.number = reader.varint();
  answer.count = reader.varint();
  answer.expires = reader.stamp();
  answer.value = reader.rest();
  if (!reader.ok() || state > static_cast<uint8_t>(HomeAnswer::State::kRepeated)) {
    return Status(Code::kCorrupted, "the answer of the home of a cached key cannot be read");
  }
  return answer;
}

}  // namespace quorate::coherence
