// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/inputs.h"

#include <fcntl.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <utility>

#include "base/format.h"
#include "programs/runner/glob.h"
#include "programs/runner/process_pool.h"
#include "programs/system/descriptor.h"
#include "programs/system/files.h"
#include "programs/system/subprocess.h"
#include "programs/worker/output_store.h"
#include "programs/worker/project.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;

// True if `path` exists below `folder` once ".." and symbolic links have been resolved.
bool resolves_into(const fs::path& folder, const fs::path& path) {
  std::error_code error;
  const std::string resolved_folder = fs::canonical(folder, error);
  return !error && fs::canonical(path, error).string().starts_with(resolved_folder + "/");
}

// Bind-mounts a directory or a file, including everything mounted below it.
bool bind_mount(const std::string& from, const std::string& to) {
  return mount(from.c_str(), to.c_str(), nullptr, MS_BIND | MS_REC, nullptr) == 0;
}

// An unprivileged process can mount only inside a new user namespace. The user and group IDs are
// mapped to themselves there.
bool enter_new_namespace() {
  const std::string user = std::to_string(geteuid());
  const std::string group = std::to_string(getegid());
  if (unshare(CLONE_NEWNS) != 0) {
    if (unshare(CLONE_NEWUSER | CLONE_NEWNS) != 0) {
      return false;
    }
    std::ofstream("/proc/self/setgroups") << "deny";
    std::ofstream("/proc/self/uid_map") << user << " " << user << " 1";
    std::ofstream("/proc/self/gid_map") << group << " " << group << " 1";
  }
  // Keep our mounts from propagating to the rest of the machine.
  return mount(nullptr, "/", nullptr, MS_REC | MS_PRIVATE, nullptr) == 0;
}

// Makes the file or directory `entry` appear under the same name in the directory `copy`. A
// symbolic link is copied; anything else is bind-mounted.
bool mirror_entry(const fs::path& entry, const fs::path& copy) {
  std::error_code error;
  const fs::path target = copy / entry.filename();
  if (fs::is_symlink(entry, error)) {
    fs::copy_symlink(entry, target, error);
    return !error;
  }
  if (fs::is_directory(entry, error)) {
    fs::create_directory(target, error);
  } else {
    std::ofstream file(target);
  }
  return bind_mount(entry, target) || errno == EACCES;  // inaccessible entries are skipped
}

// Bind-mounts place.contents at place.path. If that path does not exist, we may lack the permission
// to create it. The workaround is to mount a writable tmpfs over the nearest existing parent
// directory, with that directory's entries bind-mounted into it, and to create the path there.
bool mount_over(const MountPoint& mount_point, const std::string& scratch) {
  std::error_code error;
  if (fs::is_directory(mount_point.path, error)) {
    return bind_mount(mount_point.source, mount_point.path);
  }
  fs::path parent = fs::path(mount_point.path).parent_path();
  while (!fs::is_directory(parent, error)) {
    parent = parent.parent_path();
  }
  fs::create_directories(scratch, error);
  // Build a writable replacement for `parent`: a tmpfs at `scratch`, into which all entries of
  // `parent` are bind-mounted. `scratch` may itself be inside `parent`, so MS_UNBINDABLE keeps the
  // tmpfs from being mounted into itself.
  if (mount("quorate", scratch.c_str(), "tmpfs", 0, "mode=755") != 0 ||
      mount(nullptr, scratch.c_str(), nullptr, MS_UNBINDABLE, nullptr) != 0) {
    return false;
  }
  for (const fs::directory_entry& entry : fs::directory_iterator(parent, error)) {
    if (!mirror_entry(entry.path(), scratch)) {
      return false;
    }
  }
  const std::string target = scratch / fs::path(mount_point.path).lexically_relative(parent);
  fs::create_directories(target, error);
  if (!bind_mount(mount_point.source, target) || chdir(scratch.c_str()) != 0 ||
      mount(scratch.c_str(), parent.c_str(), nullptr, MS_MOVE, nullptr) != 0) {
    return false;
  }
  // If the tmpfs was mounted over "/", this process still sees the old root until it calls chroot.
  return parent != "/" || chroot(".") == 0;
}

Status mount_error(int error) {
  return Status(Code::kUnavailable, "cannot mount the client's files at their original path: " +
                                        std::string(std::strerror(error)));
}

}  // namespace

// Creates the namespaces in which tasks see the run's files at the client's paths. A child process
// creates the namespaces and the mounts. The child must stay alive until this process has opened
// the namespaces through /proc, so it waits to be killed.
Result<std::vector<system::Descriptor>> create_mount_namespace(
    const std::vector<MountPoint>& mounts, const std::string& scratch) {
  Result<system::Pipe> error_pipe = system::make_pipe();
  RETURN_IF_ERROR(error_pipe);
  const Result<system::Subprocess> process = system::Subprocess::fork([&] {
    int error = 0;
    if (!enter_new_namespace()) {
      error = errno;
    }
    for (size_t at = 0; at < mounts.size() && error == 0; ++at) {
      if (mount_over(mounts[at], str_format("{}.{}", scratch, at))) {
        error = 0;
      } else if (errno == 0) {
        error = EIO;
      } else {
        error = errno;
      }
    }
    (void)!write(error_pipe->write.get(), &error, sizeof(error));
    return pause();
  });
  RETURN_IF_ERROR(process);
  error_pipe->write.close();  // so that read() returns if the child dies
  int error = EIO;
  (void)!read(error_pipe->read.get(), &error, sizeof(error));
  std::vector<system::Descriptor> namespaces;
  for (const char* const name : {"user", "mnt"}) {
    const std::string path = str_format("/proc/{}/ns/{}", process->pid(), name);
    system::Descriptor namespace_fd(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    struct stat child_stat = {};
    struct stat own_stat = {};
    const bool is_new = fstat(namespace_fd.get(), &child_stat) == 0 &&
                        stat(("/proc/self/ns/" + std::string(name)).c_str(), &own_stat) == 0 &&
                        child_stat.st_ino != own_stat.st_ino;
    // Skip a namespace that the child shares with us: entering one's own user namespace fails.
    if (is_new) {
      namespaces.push_back(std::move(namespace_fd));
    }
  }
  if (error != 0) {
    return mount_error(error);
  }
  return namespaces;
}

std::string to_host_path(const std::vector<MountPoint>& mounts, const std::string& path) {
  const std::string normalized_path = fs::path(path).lexically_normal();
  for (const MountPoint& mount_point : mounts) {
    if (normalized_path == mount_point.path ||
        normalized_path.starts_with(mount_point.path + "/")) {
      return mount_point.source + normalized_path.substr(mount_point.path.size());
    }
  }
  return path;
}

std::vector<std::string> nsenter_command(const std::vector<system::Descriptor>& namespaces) {
  const std::string fd_folder = str_format("/proc/{}/fd/", getpid());
  std::vector<std::string> words = {"nsenter"};
  if (namespaces.size() > 1) {
    words.insert(words.end(), {"--preserve-credentials",
                               str_format("--user={}{}", fd_folder, namespaces.front().get())});
  }
  words.insert(words.end(), {str_format("--mount={}{}", fd_folder, namespaces.back().get()), "--",
                             "sh", "-c", "cd \"$0\" && exec \"$@\""});
  return words;
}

namespace {

namespace fs = std::filesystem;
using runner::ProcessPool;

constexpr Duration kUnusedTimeMax = Duration::seconds(600);
constexpr int kDigestMismatchesMax = 20;
constexpr int kContentMode = 0600;
constexpr size_t kHashChunkBytes = 1024 * 1024;
// verified_digests_ remembers which cached files have been checked against their digests. At this
// size the set is cleared, so the files are checked again on their next use.
constexpr size_t kVerifiedFilesMax = 100'000;

// Returns false and sets errno if the bytes were not written.
bool write_at(const std::string& path, uint64_t offset, std::string_view bytes) {
  const system::Descriptor file(::open(path.c_str(), O_CREAT | O_WRONLY | O_CLOEXEC, kContentMode));
  ssize_t count = -1;
  if (file.is_open()) {
    count = pwrite(file.get(), bytes.data(), bytes.size(), static_cast<off_t>(offset));
  }
  // A short write does not set errno, so report it as a full disk. After a complete write, the
  // caller ignores errno.
  if (count >= 0) {
    errno = ENOSPC;
  }
  return count == static_cast<ssize_t>(bytes.size());
}

// If a mount point does not exist, mount_over() covers its nearest parent with a tmpfs. That must
// not be the worker's home directory, or the caches that tests create there would be lost after
// each run.
void keep_home_uncovered(const std::string& mount_point) {
  const char* const home = std::getenv("HOME");
  if (home == nullptr) {
    return;
  }
  const fs::path relative = fs::path(mount_point).lexically_relative(home);
  if (std::error_code error; !relative.empty() && *relative.begin() != "..") {
    fs::create_directory(home / *relative.begin(), error);
  }
}

Status invalid_upload(const std::string& message) {
  return Status(Code::kInvalidArgument, message);
}
Status no_waiting_task_error() {
  return invalid_upload("no task of this run is waiting for files");
}

}  // namespace

UploadedInputs::UploadedInputs(std::string folder, uint64_t bytes_max)
    : cache_folder_(folder + "/contents"), runs_folder_(folder + "/runs"), bytes_max_(bytes_max) {
  std::error_code error;
  // Remove the copies that an earlier worker process left behind; its tasks no longer run.
  fs::remove_all(runs_folder_, error);
  fs::create_directories(cache_folder_, error);
  fs::create_directories(runs_folder_, error);
  remove_oldest_files(cache_folder_, bytes_max_);
}

std::string UploadedInputs::cache_path_of(std::string_view digest) const {
  return str_format("{}/{}", cache_folder_, digest);
}

UploadedInputs::LookupResult UploadedInputs::find(const std::string& run, const std::string& key) {
  const std::lock_guard lock(mutex_);
  const Instant now = ProcessPool::now();
  const auto [entry, is_new] = runs_.try_emplace(run);
  RunInputs& found = entry->second;
  // Run numbers are unique only within a cluster. If the secret key differs, the stored files
  // belong to another cluster's run with the same number, so discard them.
  if (!is_new && found.key != key) {
    std::error_code error;
    fs::remove_all(run_folder(run), error);
    found = RunInputs();
  }
  if (found.key != key) {
    found.key = key;
    found.last_message_at = now;
  }
  found.used_at = now;
  LookupResult result = {found.state,  found.error,    {}, now - found.last_message_at,
                         found.mounts, found.is_set_up};
  if (found.state == State::kReady) {
    result.command_prefix = nsenter_command(found.namespaces);
  }
  return result;
}

void UploadedInputs::confirm_setup(const std::string& run) {
  const std::lock_guard lock(mutex_);
  if (const auto found = runs_.find(run); found != runs_.end()) {
    found->second.is_set_up = true;
  }
}

void UploadedInputs::remove_unused(const std::set<std::string>& busy_runs) {
  const std::lock_guard lock(mutex_);
  const Instant now = ProcessPool::now();
  for (auto at = runs_.begin(); at != runs_.end();) {
    if (busy_runs.contains(at->first)) {
      at->second.used_at = now;
    }
    if (now - at->second.used_at < kUnusedTimeMax) {
      ++at;
      continue;
    }
    std::error_code error;
    fs::remove_all(run_folder(at->first), error);
    at = runs_.erase(at);
  }
}

std::string UploadedInputs::key_of(const std::string& run) const {
  const std::lock_guard lock(mutex_);
  const auto found = runs_.find(run);
  if (found == runs_.end()) {
    return "";
  }
  return found->second.key;
}

// Returns true if the cache has an intact file with this digest. Cached files are not fsynced, so a
// power failure may truncate them. Each file is therefore hashed again when it is first used after
// a restart.
bool UploadedInputs::has_contents(const std::string& digest) {
  if (verified_digests_.contains(digest)) {
    std::error_code error;
    return fs::exists(cache_path_of(digest), error);
  }
  if (digest_of_file(cache_path_of(digest)) != digest) {
    return false;
  }
  if (verified_digests_.size() >= kVerifiedFilesMax) {
    verified_digests_.clear();
  }
  verified_digests_.insert(digest);
  return true;
}

bool UploadedInputs::poll_needs_upload(const std::string& run) {
  const std::lock_guard lock(mutex_);
  const auto found = runs_.find(run);
  if (found == runs_.end()) {
    return false;
  }
  found->second.used_at = ProcessPool::now();
  return found->second.state == State::kMissing;
}

Result<FileManifest> UploadedInputs::find_artifacts(const std::string& run,
                                                    const std::string& folder,
                                                    const std::vector<std::string>& globs) const {
  std::unique_lock lock(mutex_);
  const auto found = runs_.find(run);
  if (found == runs_.end() || !found->second.manifest) {
    return invalid_upload("the worker no longer has the files of the run");
  }
  const std::string host_folder = to_host_path(found->second.mounts, folder);
  const std::shared_ptr<const FileManifest> manifest = found->second.manifest;
  lock.unlock();
  std::map<std::string, std::string> uploaded_digests;
  for (const ManifestFile& file : manifest->files) {
    uploaded_digests.emplace(file.path, file.digest);
  }
  FileManifest artifacts = {{folder}, {}};
  for (const std::string& glob : globs) {
    for (const std::string& name : runner::expand_glob(host_folder, glob)) {
      const fs::path host_path = str_format("{}/{}", host_folder, name);
      if (!resolves_into(run_folder(run), host_path.parent_path())) {
        continue;
      }
      ManifestFile file = make_manifest_file(host_path);
      file.path = str_format("{}/{}", folder, name);
      if (!file.digest.empty() &&
          std::exchange(uploaded_digests[file.path], file.digest) != file.digest) {
        artifacts.files.push_back(std::move(file));
      }
    }
  }
  return artifacts;
}

std::string UploadedInputs::read(const std::string& run, const std::string& path,
                                 uint64_t offset) const {
  std::unique_lock lock(mutex_);
  const auto found = runs_.find(run);
  std::string host_path;
  if (found != runs_.end()) {
    host_path = to_host_path(found->second.mounts, path);
  }
  lock.unlock();
  if (!resolves_into(run_folder(run), host_path)) {
    return "";
  }
  const system::Descriptor file(::open(host_path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK));
  std::string bytes(kHashChunkBytes, '\0');
  const ssize_t count = pread(file.get(), bytes.data(), bytes.size(), static_cast<off_t>(offset));
  bytes.resize(count > 0 ? static_cast<size_t>(count) : 0);
  return bytes;
}

// Records that the run's client has just sent something, which restarts the upload timeout. Returns
// false if the run is unknown or is not waiting for files.
bool UploadedInputs::record_upload_activity(const std::string& run_number) {
  const std::lock_guard lock(mutex_);
  const auto found = runs_.find(run_number);
  if (found == runs_.end() || found->second.state != State::kMissing) {
    return false;
  }
  found->second.last_message_at = ProcessPool::now();
  return true;
}

Result<std::vector<std::string>> UploadedInputs::accept_manifest(const std::string& run_number,
                                                                 std::string_view text) {
  Result<FileManifest> manifest = parse_manifest(text);
  RETURN_IF_ERROR(manifest);
  const std::lock_guard lock(upload_mutex_);
  std::erase_if(uploads_, [this](const auto& entry) { return key_of(entry.first).empty(); });
  if (!record_upload_activity(run_number)) {
    return no_waiting_task_error();
  }
  Upload& upload = uploads_[run_number];
  upload = {std::move(*manifest), {}};
  for (const ManifestFile& file : upload.manifest.files) {
    if (!file.link_target.empty()) {
      continue;
    }
    if (has_contents(file.digest)) {
      std::error_code error;
      // Touch the file: the cache evicts by modification time.
      fs::last_write_time(cache_path_of(file.digest), fs::file_time_type::clock::now(), error);
    } else {
      upload.missing[file.digest] = file.size;
    }
  }
  std::vector<std::string> missing;
  for (const auto& [digest, size] : upload.missing) {
    missing.push_back(digest);
  }
  if (missing.empty()) {
    finish_upload(run_number, upload.manifest);
  }
  return missing;
}

Status UploadedInputs::accept_contents(const std::string& run_number, std::string_view chunks) {
  const std::lock_guard lock(upload_mutex_);
  while (!chunks.empty()) {
    FileChunk chunk;
    if (!record_upload_activity(run_number) || !uploads_.contains(run_number)) {
      return no_waiting_task_error();
    }
    if (!consume_chunk(chunks, chunk)) {
      return invalid_upload(
          "a file chunk must be a line \"DIGEST OFFSET SIZE\" followed by SIZE bytes");
    }
    RETURN_IF_ERROR(store_chunk(run_number, chunk));
  }
  const auto upload = uploads_.find(run_number);
  if (upload != uploads_.end() && upload->second.missing.empty()) {
    finish_upload(run_number, upload->second.manifest);
  }
  return Status::success();
}

Status UploadedInputs::store_chunk(const std::string& run_number, const FileChunk& chunk) {
  std::map<std::string, uint64_t>& missing_sizes = uploads_[run_number].missing;
  const auto missing = missing_sizes.find(std::string(chunk.digest));
  if (missing == missing_sizes.end()) {
    return Status::success();  // this file is already complete, or was never requested
  }
  const std::string temp_path = str_format("{}.{}", cache_path_of(chunk.digest), run_number);
  std::error_code error;
  if (!write_at(temp_path, chunk.offset, chunk.bytes)) {
    const std::string reason = std::strerror(errno);
    fs::remove(temp_path, error);
    uploads_.erase(run_number);
    const Status storage_error(Code::kUnavailable, "cannot store the files of the run: " + reason);
    // Mark the run's files as failed, so that its tasks stop waiting for the upload.
    set_namespaces(run_number, storage_error);
    return storage_error;
  }
  if (chunk.offset + chunk.bytes.size() < missing->second) {
    return Status::success();
  }
  if (digest_of_file(temp_path) != chunk.digest) {
    fs::remove(temp_path, error);
    return reject_digest_mismatch(run_number, chunk.digest);
  }
  RETURN_IF_ERROR(system::publish_file(temp_path, cache_path_of(chunk.digest)));
  missing_sizes.erase(missing);
  return Status::success();
}

// Rejects an uploaded file that does not match its digest because it changed on the client. The
// client then uploads it again. After kDigestMismatchesMax mismatches the upload fails for good, so
// that tasks do not wait forever for a file that keeps changing.
Status UploadedInputs::reject_digest_mismatch(const std::string& run_number,
                                              std::string_view digest) {
  const std::vector<ManifestFile>& files = uploads_[run_number].manifest.files;
  const auto file = std::ranges::find_if(
      files, [&](const auto& candidate) { return candidate.digest == digest; });
  const Status mismatch_error = invalid_upload((file == files.end() ? "a file" : file->path) +
                                               " has changed while it was sent");
  bool is_fatal = false;
  {
    const std::lock_guard lock(mutex_);
    const auto run = runs_.find(run_number);
    is_fatal = run != runs_.end() && ++run->second.digest_mismatches >= kDigestMismatchesMax;
  }
  if (is_fatal) {
    set_namespaces(run_number, mismatch_error);
  }
  return mismatch_error;
}

// Copies the run's files from the cache into its own directory tree, and creates the mount
// namespace in which they appear at the client's paths.
// REQUIRES: upload_mutex_ is held, and all contents are in the cache.
void UploadedInputs::finish_upload(const std::string& run_number, const FileManifest& manifest) {
  const Status copied = copy_files(run_number, manifest);
  std::vector<MountPoint> mounts;
  for (size_t at = 0; at < manifest.roots.size(); ++at) {
    keep_home_uncovered(manifest.roots[at]);
    mounts.push_back({manifest.roots[at], str_format("{}/{}", run_folder(run_number), at)});
  }
  Result<std::vector<system::Descriptor>> namespaces =
      copied.ok() ? create_mount_namespace(mounts, run_folder(run_number) + "/view")
                  : Result<std::vector<system::Descriptor>>(copied);
  {
    const std::lock_guard lock(mutex_);
    if (const auto run = runs_.find(run_number); run != runs_.end()) {
      run->second.mounts = std::move(mounts);
      run->second.manifest = std::make_shared<const FileManifest>(manifest);
    }
  }
  uploads_.erase(run_number);
  // Trim the cache, but keep the contents that unfinished uploads of other runs rely on.
  std::set<std::string> pinned_digests;
  for (const auto& [run, upload] : uploads_) {
    for (const ManifestFile& file : upload.manifest.files) {
      pinned_digests.insert(file.digest);
    }
  }
  remove_oldest_files(cache_folder_, bytes_max_, pinned_digests);
  set_namespaces(run_number, std::move(namespaces));
}

void UploadedInputs::set_namespaces(const std::string& run_number,
                                    Result<std::vector<system::Descriptor>> namespaces) {
  const std::lock_guard lock(mutex_);
  const auto run = runs_.find(run_number);
  if (run != runs_.end()) {
    run->second.state = namespaces.ok() ? State::kReady : State::kFailed;
    run->second.error = namespaces.status().message();
    if (namespaces.ok()) {
      run->second.namespaces = std::move(*namespaces);
    } else {
      run->second.namespaces = std::vector<system::Descriptor>();
    }
  }
}

Status UploadedInputs::copy_files(const std::string& run_number,
                                  const FileManifest& manifest) const {
  std::error_code error;
  for (size_t at = 0; at < manifest.roots.size() && !error; ++at) {
    fs::create_directories(str_format("{}/{}", run_folder(run_number), at), error);
  }
  // Symbolic links are created last. Otherwise a file could be written through a link that points
  // outside this directory tree.
  std::vector<std::pair<std::string, std::string>> links;
  for (auto file = manifest.files.begin(); file != manifest.files.end() && !error; ++file) {
    const auto root = std::ranges::find_if(manifest.roots, [&file](const std::string& candidate) {
      return file->path.starts_with(candidate + "/");
    });
    const std::string target =
        str_format("{}/{}{}", run_folder(run_number), root - manifest.roots.begin(),
                   file->path.substr(root->size()));
    fs::create_directories(fs::path(target).parent_path(), error);
    if (!file->link_target.empty()) {
      links.emplace_back(file->link_target, target);
    } else if (!error && fs::copy_file(cache_path_of(file->digest), target, error)) {
      fs::permissions(target, fs::perms(file->is_executable ? 0755 : 0644), error);
    }
  }
  for (auto link = links.begin(); link != links.end() && !error; ++link) {
    fs::create_symlink(link->first, link->second, error);
  }
  if (error) {
    return Status(Code::kUnavailable, "cannot copy the files of the run: " + error.message());
  }
  return Status::success();
}

}  // namespace quorate::worker
