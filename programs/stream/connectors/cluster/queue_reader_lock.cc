// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/queue_reader_lock.h"

#include <random>
#include <thread>
#include <utility>

#include "base/crc.h"
#include "base/format.h"

namespace quorate::stream {
namespace {

// A job locks each queue that it reads, because two readers would each get only some of the
// messages. The lock's owner is named READER#CHECKSUM. For a job in a cluster, READER is
// stream/POOL/JOB. CHECKSUM is computed from the queue's name, so each queue has its own owner.
// That matters because LOCK.RENEW renews all locks of an owner: with a single owner, the job would
// keep the lock of a queue that it no longer reads.
constexpr std::string_view kOwnerPrefix = "stream/";
// The lease of the lock that makes a job the only reader of a queue. It exceeds the longest delay
// before a job is restarted, so the job keeps the lock across restarts.
constexpr std::chrono::milliseconds kClusterJobLease = std::chrono::minutes(2);
// The lease of a queue's reader lock for a local job (`quorate stream run`). It is short, because
// if such a job is killed, only the expiry of the lease frees the queue.
constexpr std::chrono::milliseconds kLocalJobLease = std::chrono::seconds(3);
constexpr auto kRenewInterval = std::chrono::seconds(1);
constexpr auto kAcquirePause = std::chrono::milliseconds(200);

// Returns the value of a field in a reply that lists names and values, or a null reply.
Reply find_field(const Reply& fields, std::string_view name) {
  for (size_t i = 0; i + 1 < fields.items.size(); i += 2) {
    if (fields.items[i].text == name) {
      return fields.items[i + 1];
    }
  }
  return {};
}

std::string owner_name(const Assignment* assignment) {
  std::random_device random;
  if (assignment != nullptr) {
    return fence_of(*assignment).lock;
  }
  return std::string(kOwnerPrefix) + "run-" + std::to_string((uint64_t{random()} << 32) + random());
}

}  // namespace

QueueReaderLock::QueueReaderLock(Client& client, std::string queue, const Assignment* assignment)
    : client_(client),
      queue_(std::move(queue)),
      lock_("stream/queue/" + queue_),
      owner_(owner_name(assignment) + "#" + std::to_string(crc32c(queue_))),
      lease_(assignment != nullptr ? kClusterJobLease : kLocalJobLease) {}

Status QueueReaderLock::acquire_or_renew(bool force) {
  if (!force && std::chrono::steady_clock::now() < renew_at_) {
    return Status::success();
  }
  // LOCK.RENEW succeeds even if the owner's lock has been released, so also check who holds the
  // lock.
  if (is_held_) {
    const auto holder = read_holder();
    is_held_ =
        holder.ok() && *holder == owner_ && client_.command({"LOCK.RENEW", owner_}).wait().ok();
  }
  if (!is_held_) {
    RETURN_IF_ERROR(acquire());
  }
  is_held_ = true;
  renew_at_ = std::chrono::steady_clock::now() + kRenewInterval;
  return remove_delivery_limit();
}

// Acquires the lock that makes this job the only reader of the queue. The current holder may be a
// `quorate stream run` that was killed, so this keeps retrying until the lease of such a holder
// would have expired.
Status QueueReaderLock::acquire() {
  const auto deadline = std::chrono::steady_clock::now() + 2 * kLocalJobLease;
  const std::string lease = std::to_string(lease_.count());
  while (true) {
    const auto token =
        client_.write({"LOCK.ACQUIRE", lock_, "EXCLUSIVE", owner_, "LEASE", lease}).wait();
    if (!token.ok() || token->kind != Reply::Kind::kNull) {
      return token.status();
    }
    const auto holder = read_holder();
    RETURN_IF_ERROR(holder);
    const std::string reader = holder->substr(0, holder->rfind('#'));
    if (std::chrono::steady_clock::now() > deadline) {
      return Status(Code::kAlreadyExists,
                    str_format("the queue {} is read by {}, and two readers would each get only "
                               "some of the messages. Put the queries into one job, or use a Redis "
                               "stream, which any number of jobs can read",
                               queue_, reader));
    }
    if (has_ended(reader)) {
      (void)client_.write({"LOCK.RELEASE", lock_, *holder, "COUNT", "0"}).wait();
    }
    std::this_thread::sleep_for(kAcquirePause);
  }
}

Result<std::string> QueueReaderLock::read_holder() {
  const auto lock = client_.read({"LOCK.INFO", lock_}).wait();
  RETURN_IF_ERROR(lock);
  const Reply holders = find_field(*lock, "holders");
  if (holders.items.empty()) {
    return std::string();
  }
  return find_field(holders.items[0], "owner").text;
}

// Returns true if `reader` names a cluster job that is no longer active. Such a name has the form
// stream/POOL/JOB. POOL and JOB may contain slashes, so every slash is tried as their separator.
bool QueueReaderLock::has_ended(const std::string& reader) {
  bool is_job = false;
  for (size_t slash = reader.find('/', kOwnerPrefix.size());
       reader.starts_with(kOwnerPrefix) && slash != std::string::npos;
       slash = reader.find('/', slash + 1)) {
    const std::string pool = reader.substr(kOwnerPrefix.size(), slash - kOwnerPrefix.size());
    const std::string name = reader.substr(slash + 1);
    const auto job = send_request(client_, verbs::Info{name, pool}).wait();
    if (job.ok() ? is_active(job->job_status.state) : job.status().code() != Code::kNotFound) {
      return false;
    }
    is_job = true;
  }
  return is_job;
}

// Removes the queue's limit on deliveries per message. Each restart of the job redelivers the
// messages since its last checkpoint, so the limit would turn them into dead letters. Errors other
// than a missing permission are ignored, and the next call tries again. For example, a partitioned
// queue may not respond while one of its Raft groups has no leader, which is no reason to stop
// reading.
Status QueueReaderLock::remove_delivery_limit() {
  const auto queue = client_.read({"QUEUE.INFO", queue_}).wait();
  if (!queue.ok() || find_field(*queue, "deliveries_max").integer == 0) {
    return Status::success();
  }
  const Status status =
      client_.write({"QUEUE.CONFIGURE", queue_, "DELIVERIES", "0"}).wait().status();
  if (status.code() != Code::kPermissionDenied) {
    return Status::success();
  }
  return status.with_message(
      str_format("each restart redelivers messages, which would turn them into dead letters, and "
                 "the job lacks the permission to remove the queue's delivery limit. Run: quorate "
                 "queue configure {} --deliveries-max 0",
                 queue_));
}

}  // namespace quorate::stream
