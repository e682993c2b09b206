// SPDX-License-Identifier: Apache-2.0
// Status and Result: the return types of every call that may fail. docs/reference/http.md explains
// which errors may be retried.
#pragma once

#include <cstdint>
#include <new>
#include <string>
#include <type_traits>
#include <utility>

namespace quorate {

// These values are sent over the network. Add new ones at the end, and never change existing ones.
enum class Code : uint8_t {
  kOk = 0,
  kNotFound = 1,
  kAlreadyExists = 2,
  kPreconditionFailed = 3,
  kInvalidArgument = 4,
  kTooLarge = 5,
  kResourceExhausted = 6,
  kNotLeader = 7,
  kUnavailable = 8,
  kTimeout = 9,
  kUnknownOutcome = 10,
  kDeadlock = 11,
  kLeaseLost = 12,
  kUnauthenticated = 13,
  kPermissionDenied = 14,
  kCorrupted = 15,
  kInternal = 16,
  kQuotaExceeded = 17,
};

// The specific cause of an error, for programs that need more detail than the Code. Programs must
// not parse the error message: its text may change, and the response to a retry may lack the
// original text. These values are sent over the network, so new ones must be added at the end.
enum class Reason : uint8_t {
  kNone = 0,
  kNoSuchKey = 1,
  kKeyspaceDropped = 2,
  kWrongType = 3,
  kNotUnique = 4,
  kOutOfMemory = 5,
  kOverloaded = 6,
  kSettingsChanged = 7,
  kOutsideDedupWindow = 8,
  kLockNotFree = 9,
  kWaitCancelled = 10,
  kOwnerEnded = 11,
  kNoCredentials = 12,
  kCannotConnect = 13,
  kOutOfDescriptors = 14,
  kDiskFull = 15,
};

enum class RetrySafety : uint8_t {
  kNo,                  // the same request will get the same answer
  kSafe,                // nothing happened; try again, after a pause
  kWithIdempotencyKey,  // it may have happened: retry only with the same idempotency key
};

class [[nodiscard]] Status {
 public:
  Status() = default;
  Status(Code code, std::string message, Reason reason = Reason::kNone)
      : code_(code), reason_(reason), message_(std::move(message)) {}
  // This constructor is not inline, because the code that builds the std::string would be repeated
  // at thousands of call sites.
  Status(Code code, const char* message);
  explicit Status(Reason reason);
  [[nodiscard]] static Status success() { return {}; }

  [[nodiscard]] bool ok() const { return code_ == Code::kOk; }
  [[nodiscard]] Code code() const { return code_; }
  [[nodiscard]] Reason reason() const { return reason_; }
  [[nodiscard]] const std::string& message() const { return message_; }
  // Says whether the failed call may be repeated.
  [[nodiscard]] RetrySafety retry_safety() const;
  // Returns a copy with the same code and reason, but a different message.
  [[nodiscard]] Status with_message(std::string message) const;
  [[nodiscard]] std::string to_string() const;
  bool operator==(const Status&) const = default;

 private:
  template <class T>
  friend class Result;
  [[noreturn]] void abort_without_value() const;

  Code code_ = Code::kOk;
  Reason reason_ = Reason::kNone;
  std::string message_;
};

// Holds either a value or an error Status, never both. Reading the value of an error aborts the
// program, so check ok() first.
//
// The value is in a union, and exists if and only if the status is ok. A std::optional would do the
// same, but takes several times as long to compile, and the server has hundreds of result types.
template <class T>
class [[nodiscard]] Result {
 public:
  Result(T value) : value_(std::move(value)) {}         // NOLINT: implicit on purpose
  Result(Status status) : status_(std::move(status)) {  // NOLINT: implicit on purpose
    if (ok()) [[unlikely]] {
      status_.abort_without_value();
    }
  }
  Result(const Result& other)
    requires std::is_copy_constructible_v<T>
      : status_(other.status_) {
    if (ok()) {
      new (&value_) T(other.value_);
    }
  }
  Result(Result&& other) noexcept : status_(std::move(other.status_)) {
    if (ok()) {
      new (&value_) T(std::move(other.value_));
    }
  }
  Result& operator=(Result other) noexcept {
    if (ok()) {
      value_.~T();
    }
    status_ = std::move(other.status_);
    if (ok()) {
      new (&value_) T(std::move(other.value_));
    }
    return *this;
  }
  ~Result() {
    if (ok()) {
      value_.~T();
    }
  }

  [[nodiscard]] bool ok() const { return status_.ok(); }
  [[nodiscard]] const Status& status() const& { return status_; }
  [[nodiscard]] Status status() && { return status_; }  // a reference would dangle
  [[nodiscard]] T& value() & {
    require_value();
    return value_;
  }
  [[nodiscard]] const T& value() const& {
    require_value();
    return value_;
  }
  [[nodiscard]] T&& value() && {
    require_value();
    return std::move(value_);
  }
  T* operator->() { return &value(); }
  const T* operator->() const { return &value(); }
  T& operator*() & { return value(); }
  const T& operator*() const& { return value(); }
  T&& operator*() && { return std::move(value()); }
  operator Status() const { return status_; }  // NOLINT: lets a caller pass the error on

 private:
  void require_value() const {
    if (!ok()) [[unlikely]] {
      status_.abort_without_value();
    }
  }

  union {
    T value_;
  };
  Status status_;
};

}  // namespace quorate
