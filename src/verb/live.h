// SPDX-License-Identifier: Apache-2.0
// LiveView: the data of a machine that the console shows while it changes: how many objects there
// are, and incidents that people should know of, such as a job that failed.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"
#include "state/namespaces.h"

namespace quorate::verb {

struct LiveView {
  // By name. The sum over all groups is that of the cluster.
  std::vector<std::pair<std::string_view, uint64_t>> counts = {};
  uint64_t incidents = 0;  // changes whenever the list of incidents does
};

// The incidents of one object, since its group exists.
struct Incident {
  std::string name = {};  // of the queue or job; empty: it concerns no single object
  uint64_t count = 0;
  std::string detail = {};
};

// How the console reports that an object has had more incidents. "{count}" stands for how many,
// "{name}" for the name of the object.
struct IncidentText {
  std::string_view kind = {};  // for programs
  bool is_failure = false;     // somebody has to act
  std::string_view one = {};
  std::string_view many = {};
  Duration pause = {};  // at least this long between two reports of a group
};

}  // namespace quorate::verb
