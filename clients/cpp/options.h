// SPDX-License-Identifier: Apache-2.0
// Checks the options of the public calls, for remote and embedded clients alike.
//
// The protocols use zero and the empty string for "not set". These checks refuse such a value if a
// caller has set it, because the node would otherwise drop the condition or widen the operation.
#pragma once

#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "base/time.h"
#include "quorate/keys.h"

namespace quorate::wire {

// These accept a value that is not set. `name` is the option's name, for the message.
[[nodiscard]] Status require_positive(std::string_view name, std::optional<Duration> value);
[[nodiscard]] Status require_positive(std::string_view name, std::optional<uint64_t> value);
[[nodiscard]] Status require_not_empty(std::string_view name, std::optional<std::string_view> text);
[[nodiscard]] Status first_error(std::initializer_list<Status> statuses);

[[nodiscard]] Status check_options(const WriteOptions& options);
[[nodiscard]] Status check_options(const PutOptions& options);
[[nodiscard]] Status check_options(const DeleteOptions& options);
[[nodiscard]] Status check_options(const PutManyOptions& options);
[[nodiscard]] Status check_options(const GetOptions& options);
[[nodiscard]] Status check_options(const ScanOptions& options);
[[nodiscard]] Status check_options(const FindOptions& options);
[[nodiscard]] Status check_options(const WatchOptions& options);
[[nodiscard]] Status check_options(const KeyspaceOptions& options);
[[nodiscard]] Status check_rate_limit_options(const WriteOptions& options);

// Returns the fields that all kinds of writes have.
template <class Options>
[[nodiscard]] WriteOptions write_options_of(const Options& options) {
  return {options.fence, options.idempotency_key, options.timeout};
}

// The protocols count milliseconds. Rounding down could turn a short duration into zero.
[[nodiscard]] Duration round_up_to_millis(Duration duration);
// Returns a limit in the form of the protocols, in which 0 means that there is none.
[[nodiscard]] std::optional<uint64_t> encode_limit(std::optional<uint64_t> limit);
// Returns the value for Page::resume. The protocols use the empty string after the last page.
[[nodiscard]] std::optional<std::string> decode_resume(std::string_view resume);

}  // namespace quorate::wire
