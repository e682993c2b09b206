// SPDX-License-Identifier: Apache-2.0
// The source of quorate_pytest.py, which the build puts into the binary.
#pragma once

#include <string_view>

namespace quorate::runner {

extern const std::string_view kPytestPlugin;
inline constexpr std::string_view kPytestPluginName = "quorate_pytest";

}  // namespace quorate::runner
