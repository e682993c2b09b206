// SPDX-License-Identifier: Apache-2.0
// The results that the original systems have published for the loads of `quorate bench`
// (docs/reports/originals.md).
#pragma once

#include <boost/json/object.hpp>
#include <cstddef>

namespace quorate::bench {

// Compares the results of a load on a cluster of `nodes` with those of its original. There are no
// rows if the settings differ from the original's, or if it has published nothing for this size. A
// `fixed_rate` other than 0 must be the published rate.
[[nodiscard]] boost::json::object compare_with_published(const boost::json::object& load,
                                                         size_t nodes, double fixed_rate);

}  // namespace quorate::bench
