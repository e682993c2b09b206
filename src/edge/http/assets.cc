// SPDX-License-Identifier: Apache-2.0
#include "edge/http/assets.h"

// web/dist/assets.inc has a line ASSET(number, "name") for each file; `npm run build` writes it.
#define ASSET(number, name)                               \
  asm(".section .rodata\n"                                \
      ".balign 16\n"                                      \
      "quorate_asset_" #number                            \
      "_begin:\n"                                         \
      ".incbin \"" name                                   \
      "\"\n"                                              \
      "quorate_asset_" #number                            \
      "_end:\n"                                           \
      ".previous\n");                                     \
  extern "C" const char quorate_asset_##number##_begin[]; \
  extern "C" const char quorate_asset_##number##_end[];
#include <assets.inc>
#undef ASSET

namespace quorate::edge::http {
namespace {

std::string_view between(const char* begin, const char* end) {
  return {begin, static_cast<size_t>(end - begin)};
}

}  // namespace

std::span<const Asset> assets() {
#define ASSET(number, name) \
  {name, between(quorate_asset_##number##_begin, quorate_asset_##number##_end)},
  static const Asset kAssets[] = {
#include <assets.inc>
  };
#undef ASSET
  return kAssets;
}

}  // namespace quorate::edge::http
