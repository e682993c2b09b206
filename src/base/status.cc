// SPDX-License-Identifier: Apache-2.0
#include "base/status.h"

#include <algorithm>
#include <array>

namespace quorate {
namespace {

constexpr std::array<StatusCodeInfo, 18> kCodes = {{
    {Code::kOk, "ok", RetrySafety::kNo, 200, "OK", "The request succeeded."},
    {Code::kNotFound, "not_found", RetrySafety::kNo, 404, "NOTFOUND",
     "The named object does not exist."},
    {Code::kAlreadyExists, "already_exists", RetrySafety::kNo, 409, "EXISTS",
     "The object to be created already exists."},
    {Code::kPreconditionFailed, "precondition_failed", RetrySafety::kNo, 412, "PRECONDITION",
     "A condition of the request does not hold; nothing changed."},
    {Code::kInvalidArgument, "invalid_argument", RetrySafety::kNo, 400, "ERR",
     "The request itself is wrong; nothing changed."},
    {Code::kTooLarge, "too_large", RetrySafety::kNo, 413, "TOOLARGE",
     "A key, value, batch or request is over its limit; nothing changed."},
    {Code::kResourceExhausted, "resource_exhausted", RetrySafety::kSafe, 429, "BUSY",
     "The server is temporarily out of capacity; nothing changed."},
    {Code::kNotLeader, "not_leader", RetrySafety::kSafe, 421, "NOTLEADER",
     "This node is not the leader of the group, and forwarding is disabled."},
    {Code::kUnavailable, "unavailable", RetrySafety::kSafe, 503, "CLUSTERDOWN",
     "No leader can be reached; nothing was started."},
    {Code::kTimeout, "timeout", RetrySafety::kSafe, 504, "TIMEOUT",
     "A wait or a read took too long; nothing changed."},
    {Code::kUnknownOutcome, "unknown_outcome", RetrySafety::kWithIdempotencyKey, 504, "UNKNOWN",
     "The request may or may not have been executed; retry with the same idempotency key."},
    {Code::kDeadlock, "deadlock", RetrySafety::kSafe, 409, "DEADLOCK",
     "Waiting would have caused a deadlock; this waiter was chosen as the victim."},
    {Code::kLeaseLost, "lease_lost", RetrySafety::kNo, 410, "LEASELOST",
     "The lease, token or receipt has expired or was superseded."},
    {Code::kUnauthenticated, "unauthenticated", RetrySafety::kNo, 401, "NOAUTH",
     "The request has no valid credentials."},
    {Code::kPermissionDenied, "permission_denied", RetrySafety::kNo, 403, "NOPERM",
     "The caller is authenticated but lacks the permission."},
    {Code::kCorrupted, "corrupted", RetrySafety::kNo, 500, "CORRUPTED",
     "Stored or received data has a wrong checksum or an invalid format."},
    {Code::kInternal, "internal", RetrySafety::kNo, 500, "INTERNAL",
     "The server had an internal error; see the server log."},
    {Code::kQuotaExceeded, "quota_exceeded", RetrySafety::kNo, 507, "OOM",
     "A quota or capacity is exhausted; nothing changed. Free some space before retrying."},
}};

constexpr std::array<ErrorReasonInfo, 16> kReasons = {{
    {Reason::kNone, "", Code::kOk, ""},
    {Reason::kNoSuchKey, "no_such_key", Code::kNotFound, "no such key"},
    {Reason::kKeyspaceDropped, "keyspace_dropped", Code::kNotFound, "the keyspace was dropped"},
    {Reason::kWrongType, "wrong_type", Code::kPreconditionFailed,
     "the key holds a value of another type"},
    {Reason::kNotUnique, "not_unique", Code::kAlreadyExists,
     "another key has this value, and the index is unique"},
    {Reason::kOutOfMemory, "out_of_memory", Code::kResourceExhausted,
     "a node is short of memory, so writes that need more are refused"},
    {Reason::kOverloaded, "overloaded", Code::kResourceExhausted,
     "the group is overloaded with writes; try again"},
    {Reason::kSettingsChanged, "settings_changed", Code::kUnavailable,
     "the settings have just changed; send the request again"},
    {Reason::kOutsideDedupWindow, "forgotten", Code::kUnknownOutcome,
     "the request was first sent too long ago to tell whether it was executed"},
    {Reason::kLockNotFree, "lock_not_free", Code::kPreconditionFailed, "the lock is not free"},
    {Reason::kWaitCancelled, "wait_cancelled", Code::kPreconditionFailed, "the wait was cancelled"},
    {Reason::kOwnerEnded, "owner_ended", Code::kLeaseLost,
     "the owner ended while it waited: it was cancelled or closed, or its lease expired"},
    {Reason::kNoCredentials, "no_credentials", Code::kUnauthenticated,
     "credentials are required: send 'Authorization: Bearer TOKEN' or use Basic authentication"},
    {Reason::kCannotConnect, "cannot_connect", Code::kUnavailable,
     "the client could not connect to a node"},
    {Reason::kOutOfDescriptors, "out_of_descriptors", Code::kResourceExhausted,
     "the node has run out of file descriptors"},
    {Reason::kDiskFull, "disk_full", Code::kResourceExhausted,
     "a node is short of disk space, so writes that add data are refused"},
}};

}  // namespace

std::span<const StatusCodeInfo> code_table() { return kCodes; }

const StatusCodeInfo& info_of(Code code) {
  const auto number = static_cast<size_t>(code);
  ASSERT(number < kCodes.size());
  ASSERT(kCodes[number].code == code, "kCodes must be in the order of the enum Code");
  return kCodes[number];
}

std::optional<Code> code_from_number(uint64_t number) {
  if (number >= kCodes.size()) {
    return std::nullopt;
  }
  return static_cast<Code>(number);
}

std::span<const ErrorReasonInfo> reason_table() { return kReasons; }

const ErrorReasonInfo& info_of(Reason reason) {
  const auto number = static_cast<size_t>(reason);
  ASSERT(number < kReasons.size());
  ASSERT(kReasons[number].reason == reason, "kReasons must be in the order of the enum Reason");
  return kReasons[number];
}

Reason reason_from_name(std::string_view name) {
  const auto row = std::ranges::find(kReasons, name, &ErrorReasonInfo::name);
  return row == kReasons.end() ? Reason::kNone : row->reason;
}

std::string_view name_of(RetrySafety retry) {
  switch (retry) {
    case RetrySafety::kNo: return "no";
    case RetrySafety::kSafe: return "safe";
    case RetrySafety::kWithIdempotencyKey: return "with_key";
  }
  return "no";
}

// Overload resolution selects this constructor for Status(code, {}), so `message` may be null.
Status::Status(Code code, const char* message)
    : code_(code), message_(message == nullptr ? "" : message) {}

Status::Status(Reason reason)
    : code_(info_of(reason).code), reason_(reason), message_(info_of(reason).message) {}

RetrySafety Status::retry_safety() const { return info_of(code_).retry; }

void Status::abort_without_value() const {
  assert_failed("a Result has a value", __FILE__, __LINE__,
                ok() ? "a Result needs a value or a failure" : message_.c_str());
}

Status Status::with_message(std::string message) const {
  return {code_, std::move(message), reason_};
}

std::string Status::to_string() const {
  std::string text(info_of(code_).name);
  if (!message_.empty()) {
    text += ": ";
    text += message_;
  }
  return text;
}

Status copy_error(const Status& error) { return error; }

}  // namespace quorate
