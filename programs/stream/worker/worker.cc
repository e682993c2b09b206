// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/worker.h"

#include <sys/prctl.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <cstdint>
#include <filesystem>
#include <fstream>
#include <functional>
#include <future>
#include <iostream>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "os/process.h"
#include "programs/stream/checkpoint/checkpoint_storage.h"
#include "programs/system/files.h"

namespace quorate::stream {

uint64_t process_tree_memory(int pid) {
  const std::filesystem::path folder = str_format("/proc/{}", pid);
  uint64_t total = 0;
  uint64_t resident = 0;
  uint64_t shared = 0;
  if (!(std::ifstream(folder / "statm") >> total >> resident >> shared)) {
    return 0;  // the process has exited
  }
  uint64_t bytes =
      (resident - std::min(resident, shared)) * static_cast<uint64_t>(::sysconf(_SC_PAGESIZE));
  std::error_code error;
  for (std::filesystem::directory_iterator thread(folder / "task", error), end;
       !error && thread != end; thread.increment(error)) {
    std::ifstream children(thread->path() / "children");
    for (int child = 0; children >> child;) {
      bytes += process_tree_memory(child);
    }
  }
  return bytes;
}

CheckpointCleaner::CheckpointCleaner(Client& client, const WorkerOptions& worker)
    : client_(client),
      worker_(worker),
      folder_(str_format("{}/{}", worker.checkpoint_location, percent_encode(worker.pool))),
      store_(folder_) {}

void CheckpointCleaner::clean(const SubmissionsByJob& started) {
  for (const auto& [job, submissions] : started) {
    known_jobs_[job].insert(submissions.begin(), submissions.end());
  }
  // On a file system, list() returns one folder per job. On S3, it returns the paths of all files.
  // In both cases, the first path component is the job's name.
  for (const std::string& name : store_.list(folder_)) {
    if (const auto job = percent_decode(name.substr(0, name.find('/')))) {
      known_jobs_.try_emplace(*job);
    }
  }
  for (auto& [job, submissions] : known_jobs_) {
    clean(job, submissions);
  }
  std::erase_if(known_jobs_, [](const auto& job) { return job.second.empty(); });
}

void CheckpointCleaner::clean(const std::string& job, std::set<std::string>& submissions) {
  // Deletes the files of the job's earlier submissions, except those of the newest checkpoint and
  // of savepoints. Fetch the checkpoint before the list of savepoints. A savepoint that is too new
  // for the list then refers to this checkpoint or a later one, so its files are not deleted.
  const auto newest = checkpoint_path(job, 0);
  const auto status = send_request(client_, verbs::Info{job, worker_.pool}).wait();
  if (!newest.ok() || (!status.ok() && status.status().code() != Code::kNotFound)) {
    return;
  }
  // Postpone the cleanup if the newest checkpoint has changed between these requests. The job may
  // have been resubmitted from a later checkpoint, whose files must not be deleted.
  const auto rechecked_newest = checkpoint_path(job, 0);
  if (!rechecked_newest.ok() || *rechecked_newest != *newest) {
    return;
  }
  std::string current_submission;
  std::set<std::string> needed = {*newest};
  if (status.ok()) {
    current_submission = std::to_string(status->job_status.submitted_at.millis());
    for (const uint64_t savepoint : status->savepoints) {
      const auto path = checkpoint_path(job, savepoint);
      if (!path.ok()) {
        return;
      }
      needed.insert(*path);
    }
  }
  const std::string folder = str_format("{}/{}", folder_, percent_encode(job));
  const bool was_known = !submissions.empty();
  std::erase_if(submissions, [&](const std::string& submission) {
    return submission != current_submission &&
           clean_folder(str_format("{}/{}", folder, submission), needed);
  });
  if (!current_submission.empty()) {
    submissions.insert(current_submission);
  } else if (was_known && submissions.empty()) {
    store_.remove(folder);  // only succeeds for an empty directory
  }
}

// Each time a job is submitted, its checkpoints get a new folder. This deletes the files in an old
// folder, except those of the checkpoints in `needed`. Those checkpoints are still in use as
// savepoints, or by a new submission that started from them.
bool CheckpointCleaner::clean_folder(const std::string& folder,
                                     const std::set<std::string>& needed) {
  std::vector<std::string> kept;
  for (const std::string& path : needed) {
    if (path.starts_with(folder + "/")) {
      kept.push_back(path.substr(folder.size() + 1));
    }
  }
  for (const std::string& file : obsolete_files(store_.list(folder), kept, UINT64_MAX)) {
    store_.remove(str_format("{}/{}", folder, file));
  }
  store_.remove(folder);
  return kept.empty();
}

Result<std::string> CheckpointCleaner::checkpoint_path(const std::string& job, uint64_t savepoint) {
  const auto state = send_request(client_, verbs::GetState{job, worker_.pool, savepoint}).wait();
  if (state.status().code() == Code::kNotFound) {
    return std::string();
  }
  RETURN_IF_ERROR(state);
  return std::string(state->location);
}

namespace {

// The cluster considers a worker dead if it has heard nothing from it for this long. The time is
// short so that the job of a dead worker produces results again within two seconds.
constexpr auto kLeaseTtl = std::chrono::milliseconds(1000);
constexpr auto kHeartbeatInterval = kLeaseTtl / 5;
// Enough to commit a transaction and the offsets of a consumer group.
constexpr auto kGracefulStopTimeout = std::chrono::seconds(15);
// How long a STREAM.TAKE request waits for a job. It must be shorter than the client's timeout.
constexpr auto kLeasePollTimeout = std::chrono::milliseconds(1000);
constexpr auto kCleanInterval = std::chrono::seconds(10);
// The memory of each job is measured this often. A job can exceed its limit by as much as it
// allocates in this time.
constexpr auto kMemorySampleInterval = std::chrono::milliseconds(100);
constexpr auto kTick = std::chrono::milliseconds(5);

void log_line(const std::string& text) { std::cerr << "quorate stream worker: " << text << "\n"; }

std::string memory_limit_message(uint64_t limit) {
  return str_format(
      "it was killed, because it needed more than {} MiB of memory, including checkpoints and "
      "Python functions. Keep less state, or raise the limit: quorate stream worker --memory SIZE",
      limit >> 20);
}

// Like end_assignment(), which outlasts the worker's lease if its node is silent. So this calls
// `renew_lease` while it waits.
void hand_back_job(Client& client, const Assignment& assignment, verbs::AttemptOutcome outcome,
                   std::string_view error, const std::function<void()>& renew_lease) {
  const std::future<void> call = std::async(
      std::launch::async, [&] { (void)end_assignment(client, assignment, outcome, error); });
  while (call.wait_for(kTick) != std::future_status::ready) {
    renew_lease();
  }
}

// Returns true if all nodes in the reply of KV.SLOTS advertise a loopback address. The address
// to which this worker has connected proves nothing, because it may run next to one of the nodes.
bool is_local_cluster(const Reply& slots) {
  const auto is_local = [](const Reply& part) {
    return part.items.empty() || Address{part.items.front().text}.is_loopback();
  };
  return !slots.items.empty() && std::ranges::all_of(slots.items, [&](const Reply& range) {
    return std::ranges::all_of(range.items, is_local);
  });
}

}  // namespace

Result<std::unique_ptr<Worker>> Worker::make(WorkerOptions options) {
  if (options.memory_bytes == 0) {
    options.memory_bytes = os::memory_for_process() / 5 * 4 / options.slots;
  }
  if (!options.python.empty()) {
    // Keep Python functions, which run as the same user, from reading our access token from /proc.
    ::prctl(PR_SET_DUMPABLE, 0);
  }
  auto client = connect(options);
  RETURN_IF_ERROR(client);
  auto lease_client = connect(options);
  RETURN_IF_ERROR(lease_client);
  return std::unique_ptr<Worker>(new Worker(options, std::move(*client), std::move(*lease_client)));
}

Status Worker::run(const system::GracefulStop& stop) {
  log_line(str_format("{} takes jobs of the pool {}", options_.name, options_.pool));
  while (!stop.is_requested()) {
    enforce_memory_limits();
    reap();
    receive_heartbeat_results();
    send_heartbeat();
    spawn_spare();
    request_jobs();
    clean();
    std::this_thread::sleep_for(kTick);
  }
  jobs_.clear();  // kills their processes
  spare_process_ = {};
  return send_request(*client_, verbs::Leave{options_.name, options_.pool}).wait();
}

void Worker::request_jobs() {
  if (pending_lease_.has_value() && pending_lease_->ready()) {
    const auto leased = pending_lease_->wait();
    pending_lease_.reset();
    if (!leased.ok()) {
      log_line("cannot take jobs: " + leased.status().message());
      next_lease_at_ = Clock::now() + kLeasePollTimeout;
      return;
    }
    if (!has_chosen_storage_) {
      choose_checkpoint_storage();
    }
    for (const verbs::Assignment& job : leased->jobs) {
      const Assignment assignment = assignment_of(job, options_);
      if (const Status status = start(assignment); !status.ok()) {
        log_line(str_format("{} could not be started: {}", assignment.job, status.message()));
        hand_back_job(*client_, assignment, verbs::AttemptOutcome::kTransientError,
                      status.message(), [this] { send_heartbeat(); });
      }
    }
  }
  if (!pending_lease_.has_value() && Clock::now() >= next_lease_at_) {
    // STREAM.TAKE also renews the worker's lease. A worker without a free slot therefore keeps
    // sending it, but does not wait for a job.
    const bool is_full = jobs_.size() >= options_.slots;
    const verbs::LeaseJobs request = {options_.name, options_.pool, options_.slots,
                                      Duration::millis(kLeaseTtl.count()),
                                      /*can_stop=*/true};
    pending_lease_ = send_request(*lease_client_, request,
                                  Duration::millis(is_full ? 0 : kLeasePollTimeout.count()));
    next_lease_at_ = Clock::now() + (is_full ? kHeartbeatInterval : Clock::duration());
  }
}

// All workers of a cluster that only this machine can reach see the same directory.
void Worker::choose_checkpoint_storage() {
  if (options_.checkpoint_location.empty()) {
    const auto slots = client_->read({"KV.SLOTS"}, 0).wait();
    if (!slots.ok()) {
      return;
    }
    const std::string folder = system::state_folder() + "/checkpoints";
    std::error_code error;
    if (is_local_cluster(*slots)) {
      std::filesystem::create_directories(folder, error);
      std::filesystem::permissions(folder, std::filesystem::perms::owner_all, error);
      options_.checkpoint_location = error ? "" : folder;
    }
  }
  has_chosen_storage_ = true;
  if (!options_.checkpoint_location.empty()) {
    log_line("keeps large checkpoints in " + options_.checkpoint_location);
    cleaner_.emplace(*client_, options_);
  }
}

Result<Worker::Process> Worker::spawn() {
  Result<system::SocketPair> sockets = system::make_socket_pair();
  RETURN_IF_ERROR(sockets);
  // main() dispatches on this argv[0]. The child notices the worker's death by its socket.
  Result<system::Subprocess> child =
      system::Subprocess::start({.argv = {"run-assigned-job"}, .path = "/proc/self/exe"},
                                {.input = sockets->child.get(), .parent_death_signal = 0});
  RETURN_IF_ERROR(child);
  return Process{std::move(sockets->parent), std::move(*child)};
}

void Worker::spawn_spare() {
  if (spare_process_.child.pid() == 0 && jobs_.size() < options_.slots &&
      Clock::now() >= next_spare_at_) {
    if (Result<Process> process = spawn(); process.ok()) {
      spare_process_ = std::move(*process);
    }
    next_spare_at_ = Clock::now() + kLeasePollTimeout;
  }
}

Status Worker::start(Assignment assignment) {
  Result<Process> process =
      spare_process_.child.pid() != 0 ? std::exchange(spare_process_, {}) : spawn();
  RETURN_IF_ERROR(process);
  log_line(str_format("runs {} with token {}", assignment.job, assignment.token));
  // Give the job's process all known nodes, since those on the worker's command line may be gone.
  assignment.worker.nodes.clear();
  for (const std::string& node : client_->nodes()) {
    if (!assignment.worker.nodes.empty()) {
      assignment.worker.nodes += ",";
    }
    assignment.worker.nodes += node;
  }
  const std::string bytes = to_bytes(assignment);
  const uint64_t size = bytes.size();
  const uint64_t token = assignment.token;
  started_jobs_[assignment.job].insert(std::to_string(assignment.submitted_at_ms));
  const int socket = process->socket.get();
  jobs_.emplace(token, RunningJob{std::move(assignment), std::move(*process), Clock::now()});
  // If this fails, the process has died, which reap() notices.
  if (system::write_all(socket, {reinterpret_cast<const char*>(&size), sizeof(size)})) {
    system::write_all(socket, bytes);
  }
  return Status::success();
}

void Worker::reap() {
  if (spare_process_.child.pid() != 0 && spare_process_.child.poll_exit().has_value()) {
    spare_process_ = {};
  }
  for (auto job = jobs_.begin(); job != jobs_.end();) {
    const std::optional<system::ExitStatus> status = job->second.process.child.poll_exit();
    if (!status.has_value()) {
      ++job;
      continue;
    }
    if (!job->second.revoked_at && !status->is_success()) {
      std::string reason = "its process ended with an error";
      if (job->second.is_over_memory_limit) {
        reason = memory_limit_message(options_.memory_bytes);
      } else if (status->signal != 0) {
        reason = str_format("its process died of signal {}", status->signal);
      }
      log_line(str_format("{}: {}", job->second.assignment.job, reason));
      hand_back_job(*client_, job->second.assignment, verbs::AttemptOutcome::kTransientError,
                    reason, [this] { send_heartbeat(); });
    }
    job = jobs_.erase(job);
  }
}

void Worker::enforce_memory_limits() {
  if (Clock::now() < next_memory_check_at_) {
    return;
  }
  next_memory_check_at_ = Clock::now() + kMemorySampleInterval;
  for (auto& [token, job] : jobs_) {
    if (process_tree_memory(job.process.child.pid()) > options_.memory_bytes) {
      job.is_over_memory_limit = true;
      job.process.child.signal(SIGKILL);
    }
  }
}

// The lease is shorter than the time in which a client can tell a silent node from a busy one. So a
// heartbeat never waits for the previous one, and follows sooner if that has no response. The
// client then sends it to another node, and any node that reaches the leader renews the lease.
void Worker::send_heartbeat() {
  const auto now = Clock::now();
  const auto interval = pending_heartbeats_.empty() ? kHeartbeatInterval : kHeartbeatInterval / 2;
  if (now >= heartbeat_at_ + interval) {
    heartbeat_at_ = now;
    pending_heartbeats_.push_back(
        {send_request(*client_, verbs::Heartbeat{options_.name, options_.pool}), now});
  }
}

// A result makes those of all earlier heartbeats obsolete.
void Worker::receive_heartbeat_results() {
  for (auto heartbeat = pending_heartbeats_.begin(); heartbeat != pending_heartbeats_.end();) {
    if (!heartbeat->call.ready()) {
      ++heartbeat;
      continue;
    }
    const auto response = heartbeat->call.wait();
    if (!response.ok() && response.status().code() != Code::kNotFound) {
      heartbeat = pending_heartbeats_.erase(heartbeat);
      continue;
    }
    const Clock::time_point sent_at = heartbeat->sent_at;
    pending_heartbeats_.erase(pending_heartbeats_.begin(), std::next(heartbeat));
    if (response.ok()) {
      on_heartbeat_result(*response, sent_at);
    } else {
      // The cluster has declared this worker dead and taken its jobs away, so stop all of them.
      on_heartbeat_result({}, sent_at);
    }
    return;  // on_heartbeat_result() may have sent heartbeats, which invalidates the iterator
  }
}

// A heartbeat response lists the jobs that the cluster has assigned to this worker. This function
// hands back listed jobs that are not running here, and kills running jobs that are not listed. The
// list may be out of date. So a job is handed back only after a delay, and is killed only if it
// started before the heartbeat was sent.
void Worker::on_heartbeat_result(const verbs::HeartbeatResult& response,
                                 Clock::time_point sent_at) {
  std::set<uint64_t> assigned_tokens;
  for (const verbs::HeartbeatResult::Job& job : response.jobs) {
    const uint64_t token = job.token.value();
    assigned_tokens.insert(token);
    const auto since = missing_since_.try_emplace(token, Clock::now()).first->second;
    if (!jobs_.contains(token) && Clock::now() - since > 3 * kLeasePollTimeout) {
      const Assignment lost{.worker = options_, .job = std::string(job.name), .token = token};
      hand_back_job(*client_, lost, verbs::AttemptOutcome::kReturned, "",
                    [this] { send_heartbeat(); });
    }
  }
  std::erase_if(missing_since_, [&](const auto& entry) {
    return !assigned_tokens.contains(entry.first) || jobs_.contains(entry.first);
  });
  for (auto& [token, job] : jobs_) {
    if (!assigned_tokens.contains(token) && job.started_at < sent_at && !job.revoked_at) {
      job.revoked_at = Clock::now();
      log_line(job.assignment.job + " has ended or was cancelled, or another worker has it");
      job.process.child.signal(job.assignment.stops_gracefully() ? SIGTERM : SIGKILL);
    }
    // A savepoint in Flink may take much longer, and has a timeout of its own.
    if (job.revoked_at && job.assignment.runner.empty() &&
        Clock::now() > *job.revoked_at + kGracefulStopTimeout) {
      job.process.child.signal(SIGKILL);
    }
  }
}

void Worker::clean() {
  const auto now = Clock::now();
  const bool is_busy = pending_cleanup_.valid() &&
                       pending_cleanup_.wait_for(Clock::duration()) != std::future_status::ready;
  if (cleaner_ && !is_busy && now >= next_cleanup_at_) {
    next_cleanup_at_ = now + kCleanInterval;
    pending_cleanup_ = std::async(
        std::launch::async,
        [this, started = std::exchange(started_jobs_, {})] { cleaner_->clean(started); });
  }
}

}  // namespace quorate::stream
