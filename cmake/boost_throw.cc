// SPDX-License-Identifier: Apache-2.0
// In code that is compiled without exceptions, Boost calls these functions instead of throwing. The
// linker may choose that copy of an inline function for a folder that catches exceptions, so they
// throw instead of ending the program.
#include <boost/assert/source_location.hpp>
#include <stdexcept>

namespace boost {

[[noreturn]] void throw_exception(const std::exception& error) {
  throw std::runtime_error(error.what());
}

[[noreturn]] void throw_exception(const std::exception& error, const source_location&) {
  throw_exception(error);
}

}  // namespace boost
