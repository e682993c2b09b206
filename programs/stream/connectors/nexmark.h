// SPDX-License-Identifier: Apache-2.0
// The events of Nexmark as SQL over a counter. Of each 50 events one is a person, three are
// auctions and 46 are bids. Proportions, hot keys and the spread of prices are those of the
// benchmark; its texts are shorter. Where the benchmark draws, a hash of the counter decides.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace quorate::stream {

struct Nexmark {
  std::string query;  // over the column n of `edge`
  int64_t first = 0;  // of its kind in each 50 events
  int64_t share = 0;  // of each 50 events

  // How many there are among the first `events` of all kinds.
  [[nodiscard]] int64_t rows_in(int64_t events) const;
};

// `kind`: person, auction or bid. The rate is that of all events, in event time.
[[nodiscard]] Nexmark nexmark_events(std::string_view kind, int64_t events_per_second);

}  // namespace quorate::stream
