// SPDX-License-Identifier: Apache-2.0
// Tests of the list of services.
#include "server/services/all_services.h"

#include <gtest/gtest.h>

#include <set>
#include <string>

#include "meta/types.h"

namespace quorate::server {
namespace {

TEST(services, each_service_has_a_unique_id_and_unique_names) {
  std::set<state::ServiceId> ids;
  std::set<std::string> names;
  for (const verb::ServiceInfo& service : all_services()) {
    EXPECT_TRUE(ids.insert(service.id).second) << service.name.singular;
    EXPECT_TRUE(names.insert(std::string(service.name.singular)).second) << service.name.singular;
    EXPECT_TRUE(names.insert(std::string(service.name.title)).second) << service.name.title;
    EXPECT_FALSE(service.name.description.empty()) << service.name.singular;
    EXPECT_EQ(&service_info(service.id), &service);
    const auto number = static_cast<size_t>(service.id);
    ASSERT_LT(number, verb::kNamesOf<state::ServiceId>.size())
        << "the catalogue and grants need the name";
    EXPECT_EQ(verb::kNamesOf<state::ServiceId>[number], service.name.singular);
  }
  EXPECT_EQ(ids.size(), verb::kClientServices.size());
  EXPECT_FALSE(ids.contains(state::ServiceId::kNode));
  EXPECT_FALSE(ids.contains(state::ServiceId::kMeta)) << "it is no service for clients";
}

TEST(services, each_service_has_a_state_machine_that_starts_without_live_data) {
  state::Registry registry;
  register_all_machines(registry);
  for (const verb::ServiceInfo& service : all_services()) {
    const std::unique_ptr<state::AnyMachine> machine = registry.make(service.id);
    const verb::ConsoleSummary live = service.console_summary(*machine, Stamp());
    EXPECT_EQ(live.incident_version, 0u) << service.name.singular;
    for (const auto& [name, count] : live.counts) {
      EXPECT_EQ(count, 0u) << service.name.singular << " " << name;
    }
    for (const verb::IncidentCount& incident : service.incidents(*machine, Stamp())) {
      EXPECT_EQ(incident.count, 0u) << service.name.singular;
    }
  }
}

}  // namespace
}  // namespace quorate::server
