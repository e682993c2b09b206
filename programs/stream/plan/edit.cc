// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/edit.h"

#include <algorithm>
#include <functional>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/operators/operator.h"
#include "service/stream/job_verbs.h"
#include "verb/bytes.h"

namespace quorate::stream {
namespace {

using StepRelation = std::function<bool(const StepDescription& saved, const StepDescription& step)>;

constexpr char kUndescribedQuery[] = "a query of 0.2.0; resume it unchanged before an edit";
constexpr char kAmbiguousStep[] =
    "cannot be told from a similar step. Name the steps first, in an edit of its own";

// Releases before 0.3.0 planned a comma join beside a correlated subquery as a cross product, and
// 0.3.0 kept that plan for the jobs that had it.
bool may_have_old_plan(const StepDescription& saved) {
  return saved.definition == kUndescribedQuery ||
         saved.definition.contains("join, ") ||  // a join without keys
         saved.definition.contains("; cross_product");
}

// The Python builder calls its views step_1, step_2 and so on, unless the user names them.
bool has_own_name(const StepDescription& step) {
  uint64_t number = 0;
  return !step.view.empty() &&
         !(step.view.starts_with("step_") && parse_whole_number(step.view.substr(5), number));
}

// An ordinary view is computed for each query that reads it, so its steps may exist several times.
bool are_copies(const StepDescription& left, const StepDescription& right) {
  return &left == &right ||
         (!left.view.empty() && left.view == right.view && left.definition == right.definition);
}

bool share_sink(const StepDescription& saved, const StepDescription& step) {
  return std::ranges::any_of(saved.sinks, [&step](const std::string& sink) {
    return !StepDescription::is_trait(sink) && std::ranges::count(step.sinks, sink) > 0;
  });
}

bool share_trait(const StepDescription& saved, const StepDescription& step, const char* name) {
  const std::string value = saved.traits()[name];
  return !value.empty() && value == step.traits()[name];
}

bool differ_in(const StepDescription& saved, const StepDescription& step, const std::string& name) {
  const std::string before = saved.traits()[name];
  const std::string now = step.traits()[name];
  return !before.empty() && !now.empty() && before != now;
}

StateDescription without_traits(StateDescription description) {
  for (StepDescription& step : description.steps) {
    std::erase_if(step.sinks, StepDescription::is_trait);
  }
  return description;
}

std::string before_and_now(const std::string& before, const std::string& now) {
  return str_format("\n    before: {}\n    now:    {}", truncated(before), truncated(now));
}

// Returns why the state no longer means the same although the step has the same definition, or "".
std::string change_of_meaning(const StepDescription& saved, const StepDescription& step) {
  for (const auto& [name, before] : saved.traits()) {
    if (name.starts_with(trait::kKeyPrefix) && differ_in(saved, step, name)) {
      return "computes its key differently" + before_and_now(before, step.traits()[name]);
    }
  }
  // A step that has stored the rows of a file stays consistent if just that file changes.
  if (differ_in(saved, step, trait::kLookups) ||
      (differ_in(saved, step, trait::kFixedRows) && differ_in(saved, step, trait::kScript))) {
    return "holds results of a fixed table that has changed";
  }
  return "";
}

std::vector<const StepDescription*> twins_of(const StepDescription& saved,
                                             const StateDescription& description) {
  std::vector<const StepDescription*> twins;
  for (const StepDescription& step : description.steps) {
    if (step.definition == saved.definition && step.function == saved.function &&
        std::ranges::none_of(twins, [&step](auto* other) { return are_copies(*other, step); })) {
      twins.push_back(&step);
    }
  }
  return twins;
}

std::vector<kernel::ColumnSpec> specs_of(const InputColumns& columns) {
  std::vector<kernel::ColumnSpec> specs;
  for (size_t i = 0; i < std::min(columns.names.size(), columns.types.size()); ++i) {
    specs.push_back({columns.names[i], columns.types[i]});
  }
  return specs;
}

// A checkpoint of 0.2.0 has no description. The parts of the script that still have the same
// signature have the same description as now.
StateDescription infer_description(const CheckpointImage& image, const JobPlan& job,
                                   const StateDescription& current) {
  StateDescription saved;
  for (const CheckpointImage::SavedSource& source : image.sources) {
    const auto found = std::ranges::find(current.sources, source.table, &TableDescription::name);
    const bool is_same = found != current.sources.end() &&
                         table_signature(job.tables().at(found->name)) == source.signature;
    saved.sources.push_back(is_same ? *found : TableDescription{std::string(source.table)});
  }
  std::vector<const kernel::Statement*> queries = job.queries();
  for (size_t i = 0; i < image.queries.size(); ++i) {
    const CheckpointImage::SavedQuery& query = image.queries[i];
    const std::string target(query.target);
    saved.sinks.push_back({.name = target, .kind = std::string(query.sink_kind)});
    const auto found = std::ranges::find_if(queries, [&](const kernel::Statement* candidate) {
      return candidate != nullptr && candidate->target == target &&
             query_signature(job, candidate->plan) == query.signature;
    });
    if (found != queries.end()) {
      *found = nullptr;
    } else if (!query.signature.empty()) {
      saved.steps.push_back(
          {.name = target.empty() ? "output" : target, .definition = kUndescribedQuery});
    }
    for (const StepDescription& step : current.steps) {
      if (step.query == static_cast<size_t>(found - queries.begin())) {
        saved.steps.emplace_back(step).query = i;
      }
    }
  }
  return saved;
}

class TransferPlanner {
 public:
  TransferPlanner(const JobPlan& job, const StateDescription& saved,
                  const StateDescription& current)
      : job_(job), saved_(saved), current_(current), origins_(current.steps.size()) {}

  Result<StateTransfer> run(std::string_view engine_version) {
    const bool is_same_engine = engine_version == kernel::engine_version();
    transfer_.is_unchanged = is_same_engine && without_traits(saved_) == without_traits(current_);
    RETURN_IF_ERROR(match_sinks());
    match_sources();
    match_steps();
    check_matches();
    std::string heading = "this script cannot continue from the checkpoint:";
    for (size_t i = 0; i < origins_.size(); ++i) {
      if (origins_[i] != nullptr && !is_same_engine && !origins_[i]->is_portable) {
        heading = str_format("the checkpoint was written with DuckDB {}, and this engine has {}:",
                             engine_version, kernel::engine_version());
        drop(i, "has state that only that version can read");
      }
    }
    plan_steps();
    std::string reasons;
    std::string names;
    std::string rewritten;
    for (const auto& [name, reason] : losses_) {
      names += (names.empty() ? "" : ",") + name;
      if (may_drop_state(job_, name)) {
        continue;  // the suggested --keep-state would undo the user's decision
      }
      if (rewritten_steps_.contains(name)) {
        rewritten += (rewritten.empty() ? "" : ",") + name;
      }
      reasons += "\n  " + reason;
    }
    if (reasons.empty()) {
      return std::move(transfer_);
    }
    if (may_lose_old_plan_) {
      reasons +=
          "\nIf the script is unchanged, a release before 0.3.0 has planned its joins. To keep "
          "their state, run the job with release 0.3.0.";
    }
    if (!rewritten.empty()) {
      reasons +=
          "\nIf the new script gives the same keys and rows for all earlier input, add: "
          "--keep-state " +
          rewritten;
    }
    return Status(Code::kPreconditionFailed,
                  str_format("{}{}\nTo continue without this state, add: --drop-state {}", heading,
                             reasons, names));
  }

 private:
  // A renamed sink is recognized by its destination. It must still write the rows of the
  // checkpoint.
  Status match_sinks() {
    for (const TableDescription& saved : saved_.sinks) {
      const auto rank = [&](const TableDescription& sink) {
        const bool is_new =
            std::ranges::count(saved_.sinks, sink.name, &TableDescription::name) == 0;
        const bool is_same_place = sink.location == saved.location && !saved.location.empty();
        return sink.name == saved.name ? 1 + 2 * is_same_place : 2 * (is_new && is_same_place);
      };
      const auto sink = std::ranges::max_element(current_.sinks, {}, rank);
      if (sink == current_.sinks.end() || rank(*sink) == 0) {
        continue;
      }
      const bool has_other_layout =
          !saved.layout.empty() && !sink->layout.empty() && saved.layout != sink->layout;
      if (sink->kind != saved.kind || has_other_layout) {
        return Status(
            Code::kPreconditionFailed,
            str_format("the table {} has changed its {} since the checkpoint, so its earlier rows "
                       "would be missing or stale. Undo the change, or write to a new table",
                       sink->name,
                       sink->kind != saved.kind ? "connector, delivery or rotation"
                                                : "destination, key or values"));
      }
      transfer_.sinks[saved.name] = sink->name;
    }
    return Status::success();
  }

  void match_sources() {
    for (const TableDescription& saved : saved_.sources) {
      const auto source = std::ranges::find(current_.sources, saved.name, &TableDescription::name);
      if (source == current_.sources.end()) {
        losses_[saved.name] = str_format(
            "the source {} was removed. Under another name, its rows would be read twice",
            saved.name);
      } else if (source->location != saved.location) {
        losses_[saved.name] = str_format(
            "the table {} has changed since the checkpoint, so it would be read from its start",
            saved.name);
      } else {
        transfer_.sources.insert(saved.name);
      }
    }
  }

  // A step with a name takes the state of that name. Any other is recognized by its surroundings.
  void match_steps() {
    const auto same_lineage = [](const auto& a, const auto& b) { return a.lineage == b.lineage; };
    match([](auto& a, auto& b) { return share_trait(a, b, trait::kCode) && share_sink(a, b); },
          true);
    match([&](auto& a, auto& b) { return same_lineage(a, b) && share_sink(a, b); }, false);
    match([](auto& a, auto& b) { return has_own_name(a) && share_sink(a, b); }, false);
    match([](auto& a, auto&) { return has_own_name(a); }, false);
    match(same_lineage, true);
    match([](auto& a, auto& b) { return share_sink(a, b) && a.function == b.function; }, true);
    match([](auto& a, auto& b) { return share_sink(a, b) && !has_own_name(b); }, true);
    match(share_sink, true);
    for (const StepDescription& saved : saved_.steps) {
      const auto is_copy = [&](const auto* other) { return other && are_copies(*other, saved); };
      if (std::ranges::none_of(origins_, is_copy)) {
        record_loss(saved, why_unmatched(saved));
      }
    }
    for (size_t i = 0; i < origins_.size(); ++i) {
      for (size_t other = 0; other < origins_.size() && origins_[i] == nullptr; ++other) {
        if (origins_[other] != nullptr && are_copies(current_.steps[i], current_.steps[other])) {
          origins_[i] = origins_[other];
          new_copies_.insert(i);
        }
      }
    }
  }

  void check_matches() {
    for (size_t i = 0; i < origins_.size(); ++i) {
      if (origins_[i] == nullptr) {
        continue;
      }
      const StepDescription& saved = *origins_[i];
      // Two steps that differ only in their code may have changed places.
      transfer_.is_unchanged = transfer_.is_unchanged && &saved == &saved_.steps[i];
      const std::string change = change_of_meaning(saved, current_.steps[i]);
      if (!has_own_name(saved) && !saved.is_auxiliary && may_be_twin(saved, current_.steps[i])) {
        drop(i, kAmbiguousStep);
      } else if (!change.empty() && !may_keep_state(saved)) {
        rewritten_steps_.insert(saved.name);
        drop(i, change);
      }
    }
  }

  // Returns true if `step` may have taken the place of `saved` without being its successor. Twins
  // have the same definition and function name, so their position says nothing.
  [[nodiscard]] bool may_be_twin(const StepDescription& saved, const StepDescription& step) const {
    auto before = twins_of(saved, saved_);
    auto now = twins_of(saved, current_);
    std::erase_if(now, [&before](const StepDescription* twin) {
      return has_own_name(*twin) && std::ranges::count(before, twin->view, &StepDescription::view);
    });
    std::erase_if(before, [](const StepDescription* twin) { return has_own_name(*twin); });
    const auto count = [&](const auto& twins, const StepRelation& is_related) {
      return std::ranges::count_if(twins, [&](auto* twin) { return is_related(saved, *twin); });
    };
    const auto is_unnamed = [](auto&, auto& twin) { return !has_own_name(twin); };
    const auto has_code = [](auto& a, auto& b) { return share_trait(a, b, trait::kCode); };
    if (!saved.function.empty() && count(now, is_unnamed) > std::ssize(before)) {
      return true;
    }
    if (has_code(saved, step) && count(before, has_code) == 1 && count(now, has_code) == 1) {
      return false;
    }
    if (!saved.function.empty() && now.size() != before.size() && !now.empty()) {
      return true;
    }
    return std::max(count(before, share_sink), count(now, share_sink)) > 1 &&
           differ_in(saved, step, trait::kUpstreamCode);
  }

  [[nodiscard]] bool may_keep_state(const StepDescription& saved) const {
    return may_drop_state(job_, std::string(service::stream::kKeepStatePrefix) + saved.name);
  }

  // Pairs the unmatched steps that are related. With `must_be_unique`, it makes no guess.
  void match(const StepRelation& is_related, bool must_be_unique) {
    const auto fits = [&](const StepDescription& saved, size_t index) {
      const StepDescription& step = current_.steps[index];
      const bool has_same_definition =
          saved.definition == step.definition ||
          (may_keep_state(saved) && share_trait(saved, step, trait::kShape));
      return origins_[index] == nullptr && has_same_definition &&
             (!has_own_name(saved) || saved.view == step.view) && is_related(saved, step) &&
             std::ranges::count(origins_, &saved) == 0;
    };
    for (const StepDescription& saved : saved_.steps) {
      for (size_t i = 0; i < origins_.size(); ++i) {
        if (!fits(saved, i)) {
          continue;
        }
        bool is_unique = std::ranges::none_of(saved_.steps, [&](const StepDescription& other) {
          return fits(other, i) && !are_copies(other, saved);
        });
        for (size_t other = 0; other < origins_.size(); ++other) {
          is_unique &= !fits(saved, other) || are_copies(current_.steps[other], current_.steps[i]);
        }
        if (is_unique || !must_be_unique) {
          origins_[i] = &saved;
        }
      }
    }
  }

  [[nodiscard]] std::string why_unmatched(const StepDescription& saved) {
    std::string reason = "was removed or renamed\n    before: " + truncated(saved.definition);
    for (size_t i = 0; i < origins_.size(); ++i) {
      const StepDescription& step = current_.steps[i];
      const bool is_successor = has_own_name(saved)
                                    ? step.view == saved.view
                                    : step.name == saved.name || share_sink(saved, step);
      if (origins_[i] != nullptr || step.is_auxiliary || !is_successor) {
        continue;
      }
      if (step.definition == saved.definition) {
        return kAmbiguousStep;
      }
      reason = "has changed" + before_and_now(saved.definition, step.definition);
      if (share_trait(saved, step, trait::kShape)) {
        rewritten_steps_.insert(saved.name);
      }
    }
    return reason;
  }

  void plan_steps() {
    std::vector<kernel::RowConversions> conversions(origins_.size());
    for (size_t i = 0; i < origins_.size(); ++i) {
      const std::vector<InputColumns>& inputs = current_.steps[i].inputs;
      for (size_t input = 0; input < inputs.size() && origins_[i] != nullptr; ++input) {
        const InputColumns& before = origins_[i]->inputs.at(input);
        if (before == inputs[input]) {
          continue;
        }
        auto conversion = job_.engine().make_conversion(specs_of(before), specs_of(inputs[input]));
        if (conversion.ok()) {
          conversions[i].emplace(input, std::move(*conversion));
        } else {
          drop(i,
               "has saved rows with other columns. An edit may add or remove columns, but "
               "neither rename them nor change their types");
        }
      }
    }
    while (drop_inconsistent_step()) {
    }
    for (size_t i = 0; i < origins_.size(); ++i) {
      if (const StepDescription* const saved = origins_[i]) {
        transfer_.steps.push_back({saved->query, saved->node, current_.steps[i].query,
                                   current_.steps[i].node, std::move(conversions[i])});
      }
    }
  }

  // A step that receives retractions must have seen the rows that they retract, and no others.
  bool drop_inconsistent_step() {
    for (size_t i = 0; i < origins_.size(); ++i) {
      const StepDescription& step = current_.steps[i];
      for (const uint64_t upstream : step.retracting_steps) {
        if (origins_[i] != nullptr && origins_[upstream] == nullptr) {
          drop(i, str_format("holds the results of {}, which starts empty",
                             current_.steps[upstream].name));
          return true;
        }
        if (origins_[i] == nullptr && origins_[upstream] != nullptr && !step.is_auxiliary) {
          drop(upstream,
               str_format("emits updates of rows that the new step {} has not seen", step.name));
          return true;
        }
      }
    }
    return false;
  }

  void drop(size_t step, const std::string& reason) {
    const StepDescription* const saved = std::exchange(origins_[step], nullptr);
    transfer_.is_unchanged = false;
    if (!new_copies_.contains(step)) {
      record_loss(*saved, reason);
    }
  }

  void record_loss(const StepDescription& saved, const std::string& reason) {
    if (!saved.is_auxiliary) {
      losses_.emplace(saved.name, str_format("the step {} {}", saved.name, reason));
      may_lose_old_plan_ |= may_have_old_plan(saved);
    }
  }

  const JobPlan& job_;
  const StateDescription& saved_;
  const StateDescription& current_;
  std::vector<const StepDescription*> origins_;  // for each current step, its saved one, or null
  std::set<size_t> new_copies_;                  // the steps that share the origin of another one
  std::map<std::string, std::string> losses_;    // the reason, by the name of the step or source
  std::set<std::string> rewritten_steps_;        // the losses that --keep-state would prevent
  bool may_lose_old_plan_ = false;
  StateTransfer transfer_;
};

}  // namespace

Result<StateTransfer> plan_transfer(const CheckpointImage& image, const JobPlan& job) {
  const StateDescription current = describe_state(job);
  StateDescription saved;
  if (image.description.empty()) {
    saved = infer_description(image, job, current);
  } else if (!verb::read_value(image.description, saved)) {
    return Status(Code::kPreconditionFailed, "the checkpoint was written by another release");
  }
  return TransferPlanner(job, saved, current).run(image.engine_version);
}

Result<StateTransfer> plan_transfer(const StateDescription& saved, const JobPlan& job) {
  const StateDescription current = describe_state(job);
  return TransferPlanner(job, saved, current).run(kernel::engine_version());
}

bool may_drop_state(const JobPlan& job, const std::string& name) {
  return (str_format(",{},", job.spec().drop_state)).contains(str_format(",{},", name));
}

}  // namespace quorate::stream
