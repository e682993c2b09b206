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

#include "programs/runner/child.h"
#include "programs/runner/glob.h"

namespace quorate::worker {

Status ArtifactCollector::fetch(const PskStream& worker) {
  std::string request = "made " + folder_;
  for (const std::string& glob : globs_) {
    request += "\n" + glob;
  }
  const Result<std::string> list = worker.ask(request);
  RETURN_IF_ERROR(list);
  const Result<FileManifest> made = read_bundle(*list);
  RETURN_IF_ERROR(made);
  for (const ManifestFile& file : made->files) {
    // Accept only the requested paths: a worker must not be able to overwrite arbitrary files here.
    const auto is_match = [&](const std::string& glob) {
      return runner::matches_glob(glob, std::string_view(file.path).substr(folder_.size() + 1));
    };
    if (!file.path.starts_with(folder_ + "/") || !file.link.empty() ||
        file.path.find('\0') != std::string::npos ||
        std::none_of(globs_.begin(), globs_.end(), is_match)) {
      return Status(Code::kInvalidArgument,
                    "the worker offered a file that was not requested: " + file.path);
    }
    RETURN_IF_ERROR(fetch_file(worker, file));
  }
  return Status::success();
}

Status ArtifactCollector::fetch_file(const PskStream& worker, const ManifestFile& file) {
  namespace fs = std::filesystem;
  const fs::path given = file.path;
  fs::path path = given;
  for (int number = 2; digests_.contains(path); ++number) {
    if (digests_[path] == file.digest) {
      return Status::success();
    }
    path.replace_filename(given.stem().string() + "." + std::to_string(number) +
                          given.extension().string());
  }
  std::error_code error;
  fs::create_directories(path.parent_path(), error);
  // Download to a temporary name, and rename only after the digest has been verified.
  const std::string part = path.string() + ".quorate-part";
  std::ofstream out(part, std::ios::binary | std::ios::trunc);
  for (uint64_t offset = 0; offset < file.size && out;) {
    const Result<std::string> piece =
        worker.ask("read " + std::to_string(offset) + " " + file.path);
    if (!piece.ok() || piece->size() <= kPieceMark.size()) {
      break;
    }
    const uint64_t size = std::min<uint64_t>(piece->size() - kPieceMark.size(), file.size - offset);
    out << std::string_view(*piece).substr(kPieceMark.size(), size);
    offset += size;
  }
  out.close();
  const bool is_whole = out && digest_of_file(part) == file.digest;
  if (is_whole) {
    fs::rename(part, path, error);
  }
  if (!is_whole || error) {
    fs::remove(part, error);
    return Status(Code::kUnavailable, "cannot copy " + file.path);
  }
  digests_[path] = file.digest;
  return Status::success();
}

namespace {

constexpr std::string_view kContents = "contents ";
constexpr std::string_view kEnded = "ended ";
// At the end of a run, the client asks each worker to end its pytest sessions, with this socket
// timeout. It is short so that a dead worker is detected quickly. Tearing down fixtures can take
// much longer, so the client waits up to kWaitsForSessions timeouts for the response.
constexpr Duration kForSessions = Duration::seconds(5);
constexpr int kWaitsForSessions = 8;
constexpr Duration kForFiles = Duration::seconds(30);
constexpr size_t kMessageBytes = 4 * 1024 * 1024;
constexpr int kTriesMax = 20;
constexpr Duration kSenderPause = Duration::millis(300);
constexpr Duration kResendInterval = Duration::seconds(5);
// Timeout for upload requests. It is long because the worker copies the whole project before it
// responds to the last request.
constexpr Duration kWorkerTimeout = Duration::seconds(120);

}  // namespace

FileSender::~FileSender() {
  {
    const std::lock_guard lock(mutex_);
    ends_ = true;
    ended_.notify_all();
  }
  canceller_.hang_up();
  for (std::thread& thread : threads_) {
    thread.join();
  }
}

void FileSender::serve(const std::string& address, const std::string& attempt) {
  const std::lock_guard lock(mutex_);
  run_ = run_of(attempt);
  if (!address.empty() && known_.insert(address).second) {
    threads_.emplace_back([this, address, run = run_of(attempt)] { serve_one(address, run); });
  }
}

PytestSessionResults FileSender::end_sessions() {
  std::set<std::string> addresses;
  {
    const std::lock_guard lock(mutex_);
    addresses = known_;
  }
  // Send "end" to all workers before reading any response, so that they tear down their pytest
  // sessions in parallel.
  std::vector<PskStream> workers;
  for (const std::string& address : addresses) {
    Result<PskStream> worker = PskStream::connect(address, run_, key_, kForSessions, &canceller_);
    if (worker.ok() && worker->send("end")) {
      workers.push_back(std::move(*worker));
    }
  }
  PytestSessionResults ends;
  for (const PskStream& worker : workers) {
    Result<std::string> answer = worker.receive();
    for (int waits = 1; answer.status().code() == Code::kTimeout && waits < kWaitsForSessions;
         ++waits) {
      answer = worker.receive();
    }
    if (!answer.ok() || !answer->starts_with(kEnded)) {
      continue;
    }
    const size_t end = std::min(answer->find('\n'), answer->size());
    std::istringstream logs(answer->substr(kEnded.size(), end - kEnded.size()));
    for (std::string log; logs >> log;) {
      ends.logs.push_back(log);
    }
    if (end + 1 < answer->size()) {
      ends.errors.push_back(answer->substr(end + 1));
    }
  }
  return ends;
}

void FileSender::collect(ArtifactCollector& collector) {
  std::unique_lock lock(mutex_);
  const std::set<std::string> addresses = supplied_;
  const std::string run = run_;
  for (const std::string& address : addresses) {
    lock.unlock();
    const Result<PskStream> worker = PskStream::connect(address, run, key_, kForFiles, &canceller_);
    const Status status = worker.ok() ? collector.fetch(*worker) : worker.status();
    lock.lock();
    if (!status.ok()) {
      problems_.push_back("Files of the worker at " + address +
                          " are missing: " + status.message());
    }
  }
}

std::vector<std::string> FileSender::take_problems() {
  const std::lock_guard lock(mutex_);
  return std::exchange(problems_, {});
}

Status FileSender::refusal() {
  const std::lock_guard lock(mutex_);
  return refusal_;
}

bool FileSender::ends_within(Duration time) {
  std::unique_lock lock(mutex_);
  return ended_.wait_for(lock, std::chrono::nanoseconds(time.nanos()), [this] { return ends_; });
}

void FileSender::serve_one(const std::string& address, const std::string& run) {
  Status status = send(address, run);
  // The first attempts may fail. The worker needs the run's secret key to accept our TLS
  // connection, and it learns that key only when its first task arrives from the cluster.
  for (int tries = 1; !status.ok() && tries < kTriesMax && !ends_within(kSenderPause); ++tries) {
    status = send(address, run);
  }
  if (!status.ok()) {
    const std::lock_guard guard(mutex_);
    problems_.push_back("Cannot send the files to a worker: " + status.message());
  }
  // Keep offering the files: a restarted worker may have the same address but no files.
  while (!ends_within(kResendInterval)) {
    (void)send(address, run).ok();
  }
}

FileSender::Files FileSender::files() {
  const std::lock_guard lock(listing_);
  if (!files_) {
    files_ = std::make_shared<const Result<FileManifest>>(list_());
  }
  return files_;
}

void FileSender::forget(const Files& files) {
  const std::lock_guard lock(listing_);
  if (files_ == files) {
    files_.reset();
  }
}

Status FileSender::send(const std::string& address, const std::string& run) {
  const Result<PskStream> worker =
      PskStream::connect(address, run, key_, kWorkerTimeout, &canceller_);
  RETURN_IF_ERROR(worker);
  const Result<std::string> wish = worker->ask("wanted");
  if (!wish.ok() || *wish != "yes") {
    return wish.status();
  }
  const Files files = this->files();
  if (files->status().code() == Code::kInvalidArgument) {
    const std::lock_guard lock(mutex_);
    refusal_ = files->status();
    return {};
  }
  if (!files->ok()) {
    forget(files);  // the next try lists them again
    return files->status();
  }
  const Result<std::string> answer = worker->ask("list " + to_json(**files));
  RETURN_IF_ERROR(answer);
  std::istringstream words(*answer);
  std::set<std::string> missing;
  for (std::string word; words >> word;) {
    missing.insert(word);
  }
  Status sent = send_contents(*worker, files, std::move(missing));
  if (!sent.ok()) {
    forget(files);  // a file may have changed, so the next attempt lists them again
  } else {
    const std::lock_guard lock(mutex_);
    supplied_.insert(address);
  }
  return sent;
}

Status FileSender::send_contents(const PskStream& worker, const Files& files,
                                 std::set<std::string> missing) {
  std::string message(kContents);
  for (const ManifestFile& file : (*files)->files) {
    if (missing.erase(file.digest) == 0) {
      continue;
    }
    const runner::Descriptor content(open(file.path.c_str(), O_RDONLY | O_CLOEXEC));
    std::string bytes(std::min<uint64_t>(file.size, kMessageBytes), '\0');
    // An empty file is sent as one empty piece.
    for (uint64_t offset = 0; offset == 0 || offset < file.size;) {
      const uint64_t max = std::min<uint64_t>(bytes.size(), file.size - offset);
      const ssize_t count = pread(content.get(), bytes.data(), max, static_cast<off_t>(offset));
      if (count < 0 || (count == 0 && file.size > 0)) {
        return Status(Code::kUnavailable, file.path + " has changed");
      }
      put_piece({file.digest, offset, {bytes.data(), static_cast<size_t>(count)}}, message);
      offset += static_cast<uint64_t>(std::max<ssize_t>(count, 1));
      if (message.size() >= kMessageBytes) {
        const Result<std::string> answer = worker.ask(std::exchange(message, kContents));
        RETURN_IF_ERROR(answer);
      }
    }
  }
  if (message.size() > kContents.size()) {
    return worker.ask(message).status();
  }
  return Status::success();
}

}  // namespace quorate::worker
