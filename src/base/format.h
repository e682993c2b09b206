// SPDX-License-Identifier: Apache-2.0
// str_format(): std::format() for messages, without its compile time.
//
//   str_format("group {} has {} replicas at '{}'", group, replicas.size(), zone)
//
// Each call of std::format() would compile the whole formatter into its layer. Here the pattern is
// still checked at compile time, but the formatter is compiled only once, in format.cc.
//
// Formatting costs two to three times as much as appending strings, so keys and the replies to
// frequent requests are appended instead.
#pragma once

#include <concepts>
#include <cstdint>
#include <format>
#include <string>
#include <string_view>
#include <type_traits>

#include "base/ids.h"

namespace quorate {
namespace format_internal {

// Reduces each argument to one of five types, so that calls share their instantiations. A bool is
// refused, because the reader of the call could not tell whether it prints "1" or "true".
inline std::string_view argument(std::string_view text) { return text; }

template <class Number>
  requires std::is_arithmetic_v<Number> && (!std::same_as<Number, bool>)
auto argument(Number number) {
  if constexpr (std::same_as<Number, char>) {
    return number;
  } else if constexpr (std::is_floating_point_v<Number>) {
    return number;
  } else if constexpr (std::is_signed_v<Number>) {
    return int64_t{number};
  } else {
    return uint64_t{number};
  }
}

template <class Tag, class Rep>
auto argument(StrongInteger<Tag, Rep> id) {
  return argument(id.value());
}

template <class T>
using Argument = decltype(argument(std::declval<const T&>()));

[[nodiscard]] std::string format_arguments(std::string_view pattern, std::format_args arguments);

// Not inline, so that the code that packs the arguments is not repeated at each call.
template <class... Arguments>
[[nodiscard, gnu::noinline]] std::string format_values(std::string_view pattern,
                                                       Arguments... values) {
  return format_arguments(pattern, std::make_format_args(values...));
}

}  // namespace format_internal

// The arguments may be strings, characters, numbers and strong integers. The pattern has the syntax
// of std::format().
template <class... Values>
[[nodiscard, gnu::always_inline]] inline std::string str_format(
    std::format_string<format_internal::Argument<Values>...> pattern, const Values&... values) {
  return format_internal::format_values(pattern.get(), format_internal::argument(values)...);
}

}  // namespace quorate
