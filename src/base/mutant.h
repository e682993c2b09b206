// SPDX-License-Identifier: Apache-2.0
// MUTANT(name): a deliberate bug for mutation testing. Each mutant is a plausible mistake at the
// place where it would be made, and some test or simulator plan must catch it.
//
// Without the build option QUORATE_MUTANTS, the macro is the constant false and the bug is compiled
// out. With it, set_mutant() activates one mutant at a time. The test programs read its name from
// the environment variable QUORATE_MUTANT.
#pragma once

#include <string_view>

namespace quorate {

// An empty name deactivates all mutants.
void set_mutant(std::string_view name);
[[nodiscard]] bool mutant_active(std::string_view name);

}  // namespace quorate

#ifdef QUORATE_MUTANTS
#define MUTANT(name) (::quorate::mutant_active(#name))
#else
#define MUTANT(name) false
#endif
