// SPDX-License-Identifier: Apache-2.0
// The sources of quorate_pytest.py and quorate_controller.py, which the build puts into the binary.
#pragma once

#include <string_view>

namespace quorate::runner {

extern const std::string_view kPytestPlugin;
inline constexpr std::string_view kPytestPluginName = "quorate_pytest";
extern const std::string_view kPytestController;
inline constexpr std::string_view kPytestControllerName = "quorate_controller";

}  // namespace quorate::runner
