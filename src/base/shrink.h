// SPDX-License-Identifier: Apache-2.0
// A replacement for the shrink_to_fit() member of strings and vectors. In libstdc++, that member
// does nothing if exceptions are disabled, as they are in most of our code.
#pragma once

#include <iterator>

namespace quorate {

// Frees the unused capacity. Invalidates all pointers into the container.
template <class Container>
void shrink_to_fit(Container& container) {
  Container(std::make_move_iterator(container.begin()), std::make_move_iterator(container.end()))
      .swap(container);
}

}  // namespace quorate
