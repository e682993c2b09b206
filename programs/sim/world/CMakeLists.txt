# The plans are built in, so that the binary is all that a replay needs.
file(GLOB plans CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/programs/sim/plans/*.plan)
set(rows "")
foreach(plan IN LISTS plans)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${plan})
  get_filename_component(name ${plan} NAME_WE)
  file(READ ${plan} text)
  string(APPEND rows "    {\"${name}\", R\"plan(${text})plan\"},\n")
endforeach()
file(CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/gen/plans.cc CONTENT [[
// SPDX-License-Identifier: Apache-2.0
// Made by programs/sim/world/CMakeLists.txt from programs/sim/plans/.
#include "programs/sim/world/plan.h"

namespace quorate::sim {
namespace {

constexpr EmbeddedPlan kPlans[] = {
@rows@};

}  // namespace

std::span<const EmbeddedPlan> embedded_plans() { return kPlans; }

}  // namespace quorate::sim
]] @ONLY)

target_sources(programs_sim_world PRIVATE ${CMAKE_BINARY_DIR}/gen/plans.cc)
