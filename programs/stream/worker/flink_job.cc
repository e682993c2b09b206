// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/flink_job.h"

#include <algorithm>
#include <atomic>
#include <chrono>
#include <csignal>
#include <thread>

#include "base/text.h"
#include "programs/stream/job_functions.h"
#include "programs/stream/kernel/engine.h"
#include "programs/stream/worker/cluster_checkpoints.h"
#include "programs/stream/worker/flink_gateway.h"
#include "programs/stream/worker/flink_translate.h"

namespace quorate::stream {
namespace {

constexpr std::string_view kFlink = "flink=";
constexpr auto kStatusPollInterval = std::chrono::milliseconds(500);
// Flink's checkpoints cost more than ours.
constexpr uint64_t kIntervalMillisMin = 1'000;

std::atomic<bool> is_unwanted = false;

// The name in Flink: "quorate/pool/job@1797994830335". The number is when the job was submitted.
std::string name_of(const Assignment& assignment) {
  return "quorate/" + assignment.worker.pool + "/" + assignment.job + "@" +
         std::to_string(assignment.submitted_at_ms);
}

// True if this was the job before it was submitted anew.
bool is_earlier(const std::string& name, const Assignment& assignment) {
  const std::string ours = name_of(assignment);
  const size_t size = ours.rfind('@') + 1;
  uint64_t submitted_at = 0;
  return name.compare(0, size, ours, 0, size) == 0 &&
         read_whole(std::string_view(name).substr(size), submitted_at) &&
         submitted_at < assignment.submitted_at_ms;
}

using OpenGateway = Result<std::unique_ptr<flink::Gateway>>;

OpenGateway open(const Assignment& assignment) {
  return flink::Gateway::open(
      assignment.runner.substr(kFlink.size()),
      {{"pipeline.name", name_of(assignment)},
       {"execution.checkpointing.interval",
        std::to_string(std::max(assignment.interval_ms, kIntervalMillisMin)) + " ms"}});
}

// Returns the id. An earlier attempt may have started the job, and have died before it could tell.
// Nobody may have stopped that of an earlier submission, because all workers were down.
Result<std::string> start(flink::Gateway& gateway, const Assignment& assignment) {
  const auto jobs = gateway.jobs();
  RETURN_IF_ERROR(jobs);
  for (const flink::FlinkJob& job : *jobs) {
    if (job.name == name_of(assignment)) {
      return job.id;
    }
  }
  for (const flink::FlinkJob& job : *jobs) {
    if (is_earlier(job.name, assignment) && !job.has_ended()) {
      RETURN_IF_ERROR(gateway.stop(job.id));
    }
  }
  JobFunctions functions("", nullptr);  // so that the script can be read, and then refused
  const auto engine = kernel::Engine::open();
  RETURN_IF_ERROR(engine);
  RETURN_IF_ERROR((*engine)->connect(functions));
  const auto statements = (*engine)->read(assignment.job, assignment.script);
  RETURN_IF_ERROR(statements);
  const auto translated = flink::translate(*statements);
  RETURN_IF_ERROR(translated);
  return gateway.submit(*translated);
}

// Returns when the job has ended, or nobody wants it here any more.
//
// A job does not need the gateway to run. If that does not respond, this waits: an attempt that
// ends counts as a failure, and after some of them the cluster would give up a job that still runs.
// A gateway that was started again does not know the session, so there is another one.
Status follow(OpenGateway& gateway, const std::string& id, const Assignment& assignment) {
  for (; !is_unwanted; std::this_thread::sleep_for(kStatusPollInterval)) {
    const auto jobs =
        gateway.ok() ? (*gateway)->jobs() : Result<std::vector<flink::FlinkJob>>(gateway.status());
    if (row_of(jobs.status().code()).retry != Retry::kNo) {
      if (auto again = open(assignment); again.ok()) {
        gateway = std::move(again);
      }
      continue;
    }
    RETURN_IF_ERROR(jobs);
    const auto job = std::find_if(jobs->begin(), jobs->end(),
                                  [&id](const flink::FlinkJob& one) { return one.id == id; });
    if (job == jobs->end()) {
      return Status(Code::kNotFound, "Flink does not know the job " + id + " any more");
    }
    if (job->has_ended()) {
      return job->state == "FINISHED"
                 ? Status::success()
                 : Status(Code::kInvalidArgument, "the job " + id + " is " + job->state +
                                                      " in Flink, which has the reason");
    }
    // An attempt that was lost may have submitted the job as well, after this one had looked.
    for (const flink::FlinkJob& other : *jobs) {
      if (other.name == job->name && other.id != id && !other.has_ended()) {
        RETURN_IF_ERROR((*gateway)->stop(other.id));
      }
    }
  }
  return Status::success();
}

// The job was cancelled, removed or submitted anew; or another worker follows it.
Status leave(Client& client, flink::Gateway& gateway, const std::string& id,
             const Assignment& assignment) {
  const auto job = ask(client, verbs::Info{assignment.job, assignment.worker.pool}).wait();
  if (!job.ok() && job.status().code() != Code::kNotFound) {
    return job.status();
  }
  const bool is_followed =
      job.ok() && is_active(job->course.state) &&
      static_cast<uint64_t>(job->course.submitted_at.millis()) == assignment.submitted_at_ms;
  RETURN_IF_ERROR(is_followed ? Status::success() : gateway.stop(id));
  return Status(Code::kLeaseLost, "the job is not wanted here any more");
}

}  // namespace

Status follow_in_flink(Client& client, const Assignment& assignment) {
  if (!assignment.runner.starts_with(kFlink)) {
    return Status(Code::kInvalidArgument,
                  "there is no runner '" + assignment.runner + "'; use flink=URL");
  }
  std::signal(SIGTERM, [](int) { is_unwanted = true; });
  OpenGateway gateway = open(assignment);
  // The state is the id, and whose it is: a job may begin with the state of another one.
  const std::string owner = " " + name_of(assignment);
  Result<std::string> id = assignment.state;
  if (id->ends_with(owner)) {
    id->resize(id->size() - owner.size());
  } else {
    RETURN_IF_ERROR(gateway);
    id = start(**gateway, assignment);
    RETURN_IF_ERROR(id);
    const Status told =
        cluster_checkpoints(client, assignment)
            ->complete({.name = {.number = assignment.number + 1}, .bytes = *id + owner});
    is_unwanted = is_unwanted || told.code() == Code::kLeaseLost;
    RETURN_IF_ERROR(is_unwanted ? Status::success() : told);
  }
  const Status status = follow(gateway, *id, assignment);
  if (!is_unwanted) {
    return status;
  }
  RETURN_IF_ERROR(gateway);
  return leave(client, **gateway, *id, assignment);
}

}  // namespace quorate::stream
