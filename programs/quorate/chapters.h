// SPDX-License-Identifier: Apache-2.0
// The chapters of the tour: commands, each with an explanation and the output that it must have.
#pragma once

#include <span>
#include <string_view>

namespace quorate::cli {

struct TourStep {
  std::string_view text;     // lines of at most 76 characters
  std::string_view command;  // for /bin/sh; kLastNode and the ports are filled in
  std::string_view output;   // must contain this
  int code = 0;              // must be the exit code
};

struct TourChapter {
  std::string_view title;
  std::string_view needs;  // a command: the chapter is left out if it fails
  std::span<const TourStep> steps;
};

// They work on any cluster, and use no keys and queues but those that begin with "tour".
[[nodiscard]] std::span<const TourChapter> tour_chapters();

inline constexpr std::string_view kLastNode = "LAST_NODE";
inline constexpr std::string_view kFirstPort = "FIRST_PORT";
inline constexpr std::string_view kLastPort = "LAST_PORT";
inline constexpr std::string_view kTourCounter = "tour/counter";
// Removes the data of the chapters from a cluster that continues to run.
inline constexpr std::string_view kTourCleanUp =
    "quorate kv delete-range --prefix tour/ && quorate queue rm tour-mail";

}  // namespace quorate::cli
