// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/file_sender.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <utility>

#include "base/format.h"
#include "programs/runner/glob.h"
#include "programs/system/descriptor.h"
#include "programs/system/files.h"

namespace quorate::worker {

Status ArtifactCollector::fetch(const PskStream& worker) {
  std::string request = "made " + folder_;
  for (const std::string& glob : globs_) {
    request += "\n" + glob;
  }
  const Result<std::string> list = worker.call(request);
  RETURN_IF_ERROR(list);
  const Result<FileManifest> manifest = parse_manifest(*list);
  RETURN_IF_ERROR(manifest);
  for (const ManifestFile& file : manifest->files) {
    // Accept only the requested paths: a worker must not be able to overwrite arbitrary files here.
    const auto is_match = [&](const std::string& glob) {
      return runner::matches_glob(glob, std::string_view(file.path).substr(folder_.size() + 1));
    };
    if (!file.path.starts_with(folder_ + "/") || !file.link_target.empty() ||
        file.path.contains('\0') || std::ranges::none_of(globs_, is_match)) {
      return Status(Code::kInvalidArgument,
                    "the worker offered a file that was not requested: " + file.path);
    }
    RETURN_IF_ERROR(fetch_file(worker, file));
  }
  return Status::success();
}

Status ArtifactCollector::fetch_file(const PskStream& worker, const ManifestFile& file) {
  namespace fs = std::filesystem;
  const fs::path original_path = file.path;
  fs::path path = original_path;
  for (int number = 2; digests_.contains(path); ++number) {
    if (digests_[path] == file.digest) {
      return Status::success();
    }
    path.replace_filename(str_format("{}.{}{}", original_path.stem().string(), number,
                                     original_path.extension().string()));
  }
  std::error_code error;
  fs::create_directories(path.parent_path(), error);
  // Download to a temporary name, and rename only after the digest has been verified.
  Result<system::AtomicFileWriter> out =
      system::AtomicFileWriter::open(path, {.temp_suffix = ".quorate-part"});
  bool is_written = out.ok();
  for (uint64_t offset = 0; offset < file.size && is_written;) {
    const Result<std::string> chunk = worker.call(str_format("read {} {}", offset, file.path));
    if (!chunk.ok() || chunk->size() <= kDataResponsePrefix.size()) {
      break;
    }
    const uint64_t size =
        std::min<uint64_t>(chunk->size() - kDataResponsePrefix.size(), file.size - offset);
    is_written = out->write(std::string_view(*chunk).substr(kDataResponsePrefix.size(), size)).ok();
    offset += size;
  }
  if (!is_written || std::fflush(out->get()) != 0 ||
      digest_of_file(out->temp_path()) != file.digest || !out->finish().ok()) {
    return Status(Code::kUnavailable, "cannot copy " + file.path);
  }
  digests_[path] = file.digest;
  return Status::success();
}

namespace {

constexpr std::string_view kContentsPrefix = "contents ";
constexpr std::string_view kEndedPrefix = "ended ";
// At the end of a run, the client asks each worker to end its pytest sessions, with this socket
// timeout. It is short so that a dead worker is detected quickly. A worker of 0.4.0 responds only
// after the teardown, so the client waits up to kEndSessionsWaitsMax timeouts for the response.
constexpr Duration kEndSessionsTimeout = Duration::seconds(5);
constexpr int kEndSessionsWaitsMax = 8;
constexpr Duration kExitPollInterval = Duration::millis(50);
constexpr Duration kArtifactFetchTimeout = Duration::seconds(30);
constexpr size_t kUploadMessageBytesMax = 4 * 1024 * 1024;
constexpr int kUploadTriesMax = 20;
constexpr Duration kUploadRetryDelay = Duration::millis(300);
constexpr Duration kResendInterval = Duration::seconds(5);
// Timeout for upload requests. It is long because the worker copies the whole project before it
// responds to the last request.
constexpr Duration kWorkerTimeout = Duration::seconds(120);

}  // namespace

FileSender::~FileSender() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
    stop_requested_.notify_all();
  }
  canceller_.cancel_all();
  for (std::thread& thread : threads_) {
    thread.join();
  }
}

void FileSender::start_upload(const std::string& address, const std::string& attempt) {
  const std::lock_guard lock(mutex_);
  run_number_ = run_number_of(attempt);
  if (!address.empty() && known_workers_.insert(address).second) {
    threads_.emplace_back(
        [this, address, run = run_number_of(attempt)] { upload_loop(address, run); });
  }
}

std::set<std::string> FileSender::wait_for_pytest(const std::function<bool()>& should_stop) {
  std::unique_lock lock(mutex_);
  std::set<std::string> running = known_workers_;
  const std::string run = run_number_;
  lock.unlock();
  std::set<std::string> old_workers;
  const auto has_finished = [&](const std::string& address) {
    const Result<PskStream> worker =
        PskStream::connect(address, run, secret_key_, kEndSessionsTimeout, &canceller_);
    const Result<std::string> response =
        worker.ok() ? worker->call("exit") : Result<std::string>(worker.status());
    // A worker of 0.4.0 takes an unknown request for "wanted".
    if (response.ok() && (*response == "yes" || *response == "no")) {
      old_workers.insert(address);
    }
    return !response.ok() || *response != "running";
  };
  do {
    std::erase_if(running, has_finished);
  } while (!running.empty() && !should_stop() && !sleep_unless_stopping(kExitPollInterval));
  return old_workers;
}

PytestSessionResults FileSender::end_sessions() {
  std::set<std::string> addresses;
  {
    const std::lock_guard lock(mutex_);
    addresses = known_workers_;
  }
  // Send "end" to all workers before reading any response, so that they tear down their pytest
  // sessions in parallel.
  std::vector<PskStream> workers;
  for (const std::string& address : addresses) {
    Result<PskStream> worker =
        PskStream::connect(address, run_number_, secret_key_, kEndSessionsTimeout, &canceller_);
    if (worker.ok() && worker->send("end")) {
      workers.push_back(std::move(*worker));
    }
  }
  PytestSessionResults session_results;
  for (const PskStream& worker : workers) {
    Result<std::string> response = worker.receive();
    for (int waits = 1; response.status().code() == Code::kTimeout && waits < kEndSessionsWaitsMax;
         ++waits) {
      response = worker.receive();
    }
    if (!response.ok() || !response->starts_with(kEndedPrefix)) {
      continue;
    }
    const size_t end = std::min(response->find('\n'), response->size());
    std::istringstream logs(response->substr(kEndedPrefix.size(), end - kEndedPrefix.size()));
    for (std::string log; logs >> log;) {
      session_results.logs.push_back(log);
    }
    if (end + 1 < response->size()) {
      session_results.errors.push_back(response->substr(end + 1));
    }
  }
  return session_results;
}

void FileSender::collect(ArtifactCollector& collector) {
  std::unique_lock lock(mutex_);
  const std::set<std::string> addresses = workers_with_files_;
  const std::string run = run_number_;
  for (const std::string& address : addresses) {
    lock.unlock();
    const Result<PskStream> worker =
        PskStream::connect(address, run, secret_key_, kArtifactFetchTimeout, &canceller_);
    const Status status = worker.ok() ? collector.fetch(*worker) : worker.status();
    lock.lock();
    if (!status.ok()) {
      errors_.push_back(
          str_format("Files of the worker at {} are missing: {}", address, status.message()));
    }
  }
}

std::vector<std::string> FileSender::drain_errors() {
  const std::lock_guard lock(mutex_);
  return std::exchange(errors_, {});
}

Status FileSender::listing_error() {
  const std::lock_guard lock(mutex_);
  return listing_error_;
}

bool FileSender::sleep_unless_stopping(Duration time) {
  std::unique_lock lock(mutex_);
  return stop_requested_.wait_for(lock, std::chrono::nanoseconds(time.nanos()),
                                  [this] { return is_stopping_; });
}

void FileSender::upload_loop(const std::string& address, const std::string& run) {
  Status status = send(address, run);
  // The first attempts may fail. The worker needs the run's secret key to accept our TLS
  // connection, and it learns that key only when its first task arrives from the cluster.
  for (int tries = 1;
       !status.ok() && tries < kUploadTriesMax && !sleep_unless_stopping(kUploadRetryDelay);
       ++tries) {
    status = send(address, run);
  }
  if (!status.ok()) {
    const std::lock_guard guard(mutex_);
    errors_.push_back("Cannot send the files to a worker: " + status.message());
  }
  // Keep offering the files: a restarted worker may have the same address but no files.
  while (!sleep_unless_stopping(kResendInterval)) {
    (void)send(address, run).ok();
  }
}

FileSender::SharedManifest FileSender::manifest() {
  const std::lock_guard lock(listing_mutex_);
  if (!manifest_) {
    manifest_ = std::make_shared<const Result<FileManifest>>(list_files_());
  }
  return manifest_;
}

void FileSender::invalidate_manifest(const SharedManifest& files) {
  const std::lock_guard lock(listing_mutex_);
  if (manifest_ == files) {
    manifest_.reset();
  }
}

Status FileSender::send(const std::string& address, const std::string& run) {
  const Result<PskStream> worker =
      PskStream::connect(address, run, secret_key_, kWorkerTimeout, &canceller_);
  RETURN_IF_ERROR(worker);
  const Result<std::string> wanted_response = worker->call("wanted");
  if (!wanted_response.ok() || *wanted_response != "yes") {
    return wanted_response.status();
  }
  const SharedManifest files = this->manifest();
  if (files->status().code() == Code::kInvalidArgument) {
    const std::lock_guard lock(mutex_);
    listing_error_ = files->status();
    return {};
  }
  if (!files->ok()) {
    invalidate_manifest(files);  // the next try lists them again
    return files->status();
  }
  const Result<std::string> response = worker->call("list " + to_json(**files));
  RETURN_IF_ERROR(response);
  std::istringstream words(*response);
  std::set<std::string> missing;
  for (std::string word; words >> word;) {
    missing.insert(word);
  }
  Status send_status = send_contents(*worker, files, std::move(missing));
  if (!send_status.ok()) {
    invalidate_manifest(files);  // a file may have changed, so the next attempt lists them again
  } else {
    const std::lock_guard lock(mutex_);
    workers_with_files_.insert(address);
  }
  return send_status;
}

Status FileSender::send_contents(const PskStream& worker, const SharedManifest& files,
                                 std::set<std::string> missing) {
  std::string message(kContentsPrefix);
  for (const ManifestFile& file : (*files)->files) {
    if (missing.erase(file.digest) == 0) {
      continue;
    }
    const system::Descriptor content(open(file.path.c_str(), O_RDONLY | O_CLOEXEC));
    std::string bytes(std::min<uint64_t>(file.size, kUploadMessageBytesMax), '\0');
    // An empty file is sent as one empty piece.
    for (uint64_t offset = 0; offset == 0 || offset < file.size;) {
      const uint64_t max = std::min<uint64_t>(bytes.size(), file.size - offset);
      const ssize_t count = pread(content.get(), bytes.data(), max, static_cast<off_t>(offset));
      if (count < 0 || (count == 0 && file.size > 0)) {
        return Status(Code::kUnavailable, file.path + " has changed");
      }
      append_chunk({file.digest, offset, {bytes.data(), static_cast<size_t>(count)}}, message);
      offset += static_cast<uint64_t>(std::max<ssize_t>(count, 1));
      if (message.size() >= kUploadMessageBytesMax) {
        const Result<std::string> response = worker.call(std::exchange(message, kContentsPrefix));
        RETURN_IF_ERROR(response);
      }
    }
  }
  if (message.size() > kContentsPrefix.size()) {
    return worker.call(message).status();
  }
  return Status::success();
}

}  // namespace quorate::worker
