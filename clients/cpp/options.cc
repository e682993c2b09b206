// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/options.h"

#include <algorithm>
#include <chrono>

#include "base/format.h"

namespace quorate::wire {
namespace {

Status refuse_if(bool is_invalid, const char* message) {
  if (is_invalid) {
    return Status(Code::kInvalidArgument, message);
  }
  return Status::success();
}

template <class Options>
Status check_write(const Options& options) {
  if (options.fence && (options.fence->lock.empty() || options.fence->token == 0)) {
    return Status(Code::kInvalidArgument, "a fence must have a lock, and a token above 0");
  }
  RETURN_IF_ERROR(require_not_empty("idempotency_key", options.idempotency_key));
  return require_positive("timeout", options.timeout);
}

template <class Options>
Status check_conditions(const Options& options, bool if_absent) {
  const int count = if_absent + options.if_present + options.if_version.has_value() +
                    options.if_modified.has_value() + options.if_value.has_value();
  return refuse_if(count > 1, "a write must have at most one condition");
}

}  // namespace

Status require_positive(std::string_view name, std::optional<Duration> value) {
  if (value && *value <= Duration()) {
    return Status(Code::kInvalidArgument, str_format("'{}' must be positive", name));
  }
  return Status::success();
}

Status require_positive(std::string_view name, std::optional<uint64_t> value) {
  if (value == 0u) {
    return Status(Code::kInvalidArgument, str_format("'{}' must be positive", name));
  }
  return Status::success();
}

Status require_not_empty(std::string_view name, std::optional<std::string_view> text) {
  if (text && text->empty()) {
    return Status(Code::kInvalidArgument, str_format("'{}' must not be empty if it is set", name));
  }
  return Status::success();
}

Status first_error(std::initializer_list<Status> statuses) {
  for (const Status& status : statuses) {
    RETURN_IF_ERROR(status);
  }
  return Status::success();
}

Status check_options(const WriteOptions& options) { return check_write(options); }

Status check_options(const PutOptions& options) {
  RETURN_IF_ERROR(require_positive("ttl", options.ttl));
  RETURN_IF_ERROR(
      refuse_if(options.ttl && options.keep_ttl, "'ttl' must not be combined with 'keep_ttl'"));
  RETURN_IF_ERROR(check_conditions(options, options.if_absent));
  return check_write(options);
}

Status check_options(const DeleteOptions& options) {
  return first_error({check_conditions(options, false), check_write(options)});
}

Status check_options(const PutManyOptions& options) {
  return first_error({require_positive("ttl", options.ttl), check_write(options)});
}

Status check_options(const GetOptions& options) {
  return require_positive("timeout", options.timeout);
}

Status check_options(const ScanOptions& options) {
  return first_error(
      {refuse_if(options.prefix && (options.start || options.end),
                 "a scan must not combine 'prefix' with a range ('start', 'end')"),
       require_not_empty("prefix", options.prefix), require_not_empty("end", options.end),
       require_not_empty("resume", options.resume), require_positive("limit", options.limit)});
}

Status check_options(const FindOptions& options) {
  return first_error(
      {require_not_empty("resume", options.resume), require_positive("limit", options.limit)});
}

Status check_options(const WatchOptions& options) {
  return first_error(
      {require_not_empty("prefix", options.prefix), require_not_empty("after", options.after)});
}

Status check_options(const KeyspaceOptions& options) {
  return first_error({require_positive("partitions", uint64_t{options.partitions}),
                      require_positive("keys_max", options.keys_max),
                      require_positive("bytes_max", options.bytes_max),
                      require_positive("compress_above", options.compress_above)});
}

Status check_rate_limit_options(const WriteOptions& options) {
  return first_error({refuse_if(options.fence.has_value(), "a rate limit does not support a fence"),
                      check_write(options)});
}

Duration round_up_to_millis(Duration duration) {
  return std::chrono::ceil<std::chrono::milliseconds>(duration.to_chrono());
}

std::optional<uint64_t> encode_limit(std::optional<uint64_t> limit) {
  if (limit == kUnlimited) {
    return 0;
  }
  return limit;
}

std::optional<std::string> decode_resume(std::string_view resume) {
  if (resume.empty()) {
    return std::nullopt;
  }
  return std::string(resume);
}

}  // namespace quorate::wire
