// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/leftovers.h"

#include <cstdint>
#include <vector>

#include "base/text.h"
#include "programs/stream/checkpoint_name.h"

namespace quorate::stream {

Leftovers::Leftovers(Client& client, const WorkerOptions& worker)
    : client_(client),
      worker_(worker),
      folder_(worker.checkpoints + "/" + percent_encode(worker.pool)),
      store_(folder_) {}

void Leftovers::clean(const Jobs& started) {
  for (const auto& [job, submissions] : started) {
    known_[job].insert(submissions.begin(), submissions.end());
  }
  for (const std::string& name : store_.list(folder_)) {  // with or without the files in them
    if (const auto job = percent_decode(name.substr(0, name.find('/')))) {
      known_.try_emplace(*job);
    }
  }
  for (auto& [job, submissions] : known_) {
    clean(job, submissions);
  }
  std::erase_if(known_, [](const auto& job) { return job.second.empty(); });
}

void Leftovers::clean(const std::string& job, std::set<std::string>& submissions) {
  // Before the savepoints are listed: a new one has the place of this checkpoint or of a later one.
  const auto newest = place_of(job, 0);
  const auto status = ask(client_, verbs::Info{job, worker_.pool}).wait();
  if (!newest.ok() || (!status.ok() && status.status().code() != Code::kNotFound)) {
    return;
  }
  // If the job has begun anew since, its first state may be a later place of the old submission.
  const auto still_newest = place_of(job, 0);
  if (!still_newest.ok() || *still_newest != *newest) {
    return;
  }
  std::string current;
  std::set<std::string> needed = {*newest};
  if (status.ok()) {
    current = std::to_string(status->course.submitted_at.millis());
    for (const uint64_t savepoint : status->savepoints) {
      const auto place = place_of(job, savepoint);
      if (!place.ok()) {
        return;
      }
      needed.insert(*place);
    }
  }
  const std::string folder = folder_ + "/" + percent_encode(job);
  const bool was_known = !submissions.empty();
  std::erase_if(submissions, [&](const std::string& submission) {
    return submission != current && clean_folder(folder + "/" + submission, needed);
  });
  if (!current.empty()) {
    submissions.insert(current);
  } else if (was_known && submissions.empty()) {
    store_.remove(folder);  // if it is an empty directory
  }
}

// A later job may have begun with the state of this one, and savepoints outlive both.
bool Leftovers::clean_folder(const std::string& folder, const std::set<std::string>& needed) {
  std::vector<std::string> kept;
  for (const std::string& place : needed) {
    if (place.starts_with(folder + "/")) {
      kept.push_back(place.substr(folder.size() + 1));
    }
  }
  for (const std::string& file : needless_files(store_.list(folder), kept, UINT64_MAX)) {
    store_.remove(folder + "/" + file);
  }
  store_.remove(folder);
  return kept.empty();
}

Result<std::string> Leftovers::place_of(const std::string& job, uint64_t savepoint) {
  const auto state = ask(client_, verbs::GetState{job, worker_.pool, savepoint}).wait();
  if (state.status().code() == Code::kNotFound) {
    return std::string();
  }
  RETURN_IF_ERROR(state);
  return std::string(state->place);
}

}  // namespace quorate::stream
