// SPDX-License-Identifier: Apache-2.0
#include "bench/common/proof.h"

#include <cstdio>
#include <cstdlib>

namespace quorate::bench {

void fail(std::string_view why) {
  constexpr size_t kShownBytesMax = 600;
  std::fflush(stdout);
  std::fprintf(stderr, "bench: FAILED: %s\n", std::string(why.substr(0, kShownBytesMax)).c_str());
  std::_Exit(1);
}

void require(bool holds, std::string_view otherwise) {
  if (!holds) {
    fail(otherwise);
  }
}

Proof::Proof(std::string_view what, uint64_t found, uint64_t expected)
    : text_(std::to_string(found) + " " + std::string(what)) {
  require(expected > 0, "the load did nothing: it expects no " + std::string(what));
  require(found == expected, text_ + ", but " + std::to_string(expected) + " were expected");
}

}  // namespace quorate::bench
