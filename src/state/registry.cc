// SPDX-License-Identifier: Apache-2.0
#include "state/registry.h"

#include <algorithm>
#include <array>

namespace quorate::state {

// A successful answer may contain errors, such as those of single operations in a batch. An answer
// that includes the messages of these errors begins with this byte instead of Code::kOk, so that
// without_error_messages() knows that there are messages to strip. See encode_ok().
static constexpr uint8_t kOkWithErrorMessages = 0x40;
// This bit is set in an error's code byte if a Reason byte follows.
static constexpr uint8_t kWithReason = 0x80;

void encode_status(const Status& status, std::string& out) {
  Writer writer(out);
  const bool has_reason = status.reason() != Reason::kNone;
  writer.u8(static_cast<uint8_t>(status.code()) | (has_reason ? kWithReason : 0));
  if (has_reason) {
    writer.u8(static_cast<uint8_t>(status.reason()));
  }
  if (!status.ok()) {
    writer.bytes(status.message());
  }
}

// Answers that are stored for deduplication have no error message (see without_error_messages()).
// Such an error is decoded with the default message for its reason or code.
Status decode_status(Reader& reader) {
  const uint8_t first = reader.u8();
  if (first == kOkWithErrorMessages) {
    reader.bytes();
    if (!reader.ok()) {
      return Status(Code::kCorrupted, "the encoded response is truncated");
    }
    return Status::success();
  }
  if (first == static_cast<uint8_t>(Code::kOk) && reader.ok()) {
    return Status::success();
  }
  const std::optional<Code> code = code_from_number(first & ~kWithReason);
  const bool has_reason = (first & kWithReason) != 0;
  const uint8_t number = has_reason ? reader.u8() : 0;
  std::string_view message = reader.bytes();
  if (!reader.ok() || code.value_or(Code::kOk) == Code::kOk || has_reason != (number != 0) ||
      number >= reason_table().size()) {
    return Status(Code::kCorrupted, "cannot decode the response");
  }
  const auto reason = static_cast<Reason>(number);
  if (message.empty()) {
    if (has_reason) {
      message = info_of(reason).message;
    } else {
      message = info_of(*code).description;
    }
  }
  return Status(*code, std::string(message), reason);
}

void encode_ok(std::string_view error_messages, std::string& out) {
  Writer writer(out);
  writer.u8(error_messages.empty() ? static_cast<uint8_t>(Code::kOk) : kOkWithErrorMessages);
  if (!error_messages.empty()) {
    writer.bytes(error_messages);
  }
}

std::string_view error_messages_of(std::string_view answer) {
  Reader reader(answer);
  if (reader.u8() != kOkWithErrorMessages) {
    return {};
  }
  return reader.bytes();
}

Code code_of(std::string_view answer) {
  const auto first = static_cast<uint8_t>(answer.empty() ? '\0' : answer.front());
  if (first == kOkWithErrorMessages) {
    return Code::kOk;
  }
  return static_cast<Code>(first & ~kWithReason);
}

std::string_view without_error_messages(std::string_view answer, std::string& storage) {
  if (answer.empty() || answer.front() == static_cast<char>(Code::kOk)) {
    return answer;
  }
  Reader reader(answer);
  const Status status = decode_status(reader);
  ASSERT(status.code() == code_of(answer), "an encoded result must begin with its status");
  storage.clear();
  encode_status(status.with_message({}), storage);
  storage.append(reader.rest());
  return storage;
}

// A "ready query" asks how many items some objects, such as queues, have for blocked clients. This
// first byte tells it apart from a service's own queries, which never start with it (verb/bytes.h).
static constexpr uint8_t kReadyTag = 0xff;

std::string encode_ready_query(const std::vector<std::string>& subjects) {
  std::string query;
  Writer writer(query);
  writer.u8(kReadyTag);
  writer.varint(subjects.size());
  for (const std::string& subject : subjects) {
    writer.bytes(subject);
  }
  return query;
}

bool answer_ready_query(std::string_view query, const AnyMachine& machine, std::string& answer) {
  Reader reader(query);
  if (reader.u8() != kReadyTag) {
    return false;
  }
  std::vector<std::string_view> subjects;
  for (uint64_t left = reader.count(1); left > 0 && reader.ok(); --left) {
    subjects.push_back(reader.bytes());
  }
  if (!reader.done()) {
    encode_status(Status(Code::kInvalidArgument, "cannot decode the subjects of the query"),
                  answer);
    return true;
  }
  encode_status(Status(), answer);
  Writer writer(answer);
  for (const std::string_view subject : subjects) {
    writer.varint(machine.ready_count(subject));
  }
  return true;
}

std::vector<uint64_t> decode_ready_answer(std::string_view answer, size_t subject_count) {
  Reader reader(answer);
  std::vector<uint64_t> counts;
  if (!decode_status(reader).ok()) {
    return counts;
  }
  for (size_t at = 0; at < subject_count; ++at) {
    counts.push_back(reader.varint());
  }
  return reader.done() ? counts : std::vector<uint64_t>();
}

Registry::Registry(uint8_t level) : level_(level), services_(std::make_shared<ServiceEntries>()) {}

void Registry::add(ServiceId id, Factory factory) {
  const auto number = static_cast<size_t>(id);
  ASSERT(number > 0 && number < kServicesMax, "the service id is reserved or out of range");
  ASSERT(factory != nullptr && !has(id), "a service must be registered once, with a factory");
  (*services_)[number] = {factory, factory()};
}

bool Registry::has(ServiceId id) const {
  const auto number = static_cast<size_t>(id);
  return number < kServicesMax && (*services_)[number].factory != nullptr;
}

std::unique_ptr<AnyMachine> Registry::make(ServiceId id) const {
  ASSERT(has(id));
  std::unique_ptr<AnyMachine> machine = (*services_)[static_cast<size_t>(id)].factory();
  ASSERT(machine != nullptr);
  return machine;
}

const AnyMachine& Registry::empty_machine(ServiceId id) const {
  ASSERT(has(id));
  return *(*services_)[static_cast<size_t>(id)].empty_machine;
}

}  // namespace quorate::state
