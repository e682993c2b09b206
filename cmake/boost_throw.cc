// SPDX-License-Identifier: Apache-2.0
// In code that is compiled without exceptions, Boost calls these functions to report an error. They
// must throw rather than abort, because code that catches Boost's exceptions can reach them too:
// the linker keeps only one copy of each inline Boost function, and may pick the copy that was
// compiled without exceptions.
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
