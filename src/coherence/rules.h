// SPDX-License-Identifier: Apache-2.0
// CachingRules: a table with one caching rule per service. A rule says which responses may be
// cached, and which cached responses a command may make stale. The server fills the table at
// startup and passes it to the node. If a service has no rule, its responses are never cached.
#pragma once

#include <array>
#include <optional>
#include <string_view>

#include "base/assert.h"
#include "base/time.h"
#include "coherence/lines.h"
#include "coherence/state.h"
#include "state/batch.h"
#include "state/machine.h"
#include "state/restore.h"
#include "state/routing.h"

namespace quorate::coherence {

struct CachingRule {
  // Adds to `touched` the ids of all cached responses that the command could make stale, whatever
  // the state to which the command is applied. A command that cannot be decoded adds no ids.
  void (*add_touched)(std::string_view command, TouchedLines& touched) = nullptr;
  // Returns nothing if the response to the query must not be cached.
  std::optional<CacheableResponse> (*cacheable_response_of)(const state::AnyMachine& machine,
                                                            std::string_view query,
                                                            Stamp now) = nullptr;
};

class CachingRules {
 public:
  void add(state::ServiceId service, const CachingRule& rule) {
    ASSERT(rule.add_touched != nullptr && rule.cacheable_response_of != nullptr);
    rules_[static_cast<size_t>(service)] = rule;
    is_empty_ = false;
  }
  [[nodiscard]] bool empty() const { return is_empty_; }

  // Adds to `touched` the ids of the cached responses that the command may make stale.
  void add_touched(state::ServiceId service, std::string_view command,
                   TouchedLines& touched) const {
    const CachingRule& rule = rules_[static_cast<size_t>(service)];
    if (rule.add_touched != nullptr) {
      rule.add_touched(state::without_routing(command), touched);
    }
    if (service == State::kService) {  // a change to where a region is stored invalidates all lines
      const Result<State::Command> cache_command = State::decode_command(command);
      touched.all_lines =
          touched.all_lines || (cache_command.ok() && cache_command->region_epoch.has_value());
    } else if (service == state::ServiceId::kNode) {
      const std::optional<state::RestoreStep> step = state::decode_restore_step(command);
      touched.all_lines |= step.has_value() && step->kind == state::RestoreStep::Kind::kCommit;
    }
  }
  // Returns the cached responses (lines) that the commands of a log entry may make stale.
  [[nodiscard]] TouchedLines touched(std::string_view payload) const {
    TouchedLines touched;
    state::BatchReader reader(payload);
    for (state::BatchCommand command; reader.next(command);) {
      add_touched(command.service, command.body, touched);
    }
    return touched;
  }
  [[nodiscard]] std::optional<CacheableResponse> cacheable_response_of(
      state::ServiceId service, const state::AnyMachine& machine, std::string_view query,
      Stamp now) const {
    const CachingRule& rule = rules_[static_cast<size_t>(service)];
    if (rule.cacheable_response_of == nullptr) {
      return std::nullopt;
    }
    return rule.cacheable_response_of(machine, query, now);
  }

 private:
  std::array<CachingRule, state::kServicesMax> rules_;
  bool is_empty_ = true;
};

}  // namespace quorate::coherence
