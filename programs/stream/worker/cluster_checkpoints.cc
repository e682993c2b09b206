// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/cluster_checkpoints.h"

#include <zstd.h>

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <thread>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/checkpoint/checkpoint_image.h"
#include "programs/stream/checkpoint/checkpoint_storage.h"

namespace quorate::stream {

CheckpointFileStore::CheckpointFileStore(const std::string& root)
    : bucket_(root.starts_with(s3::kScheme) ? std::make_unique<s3::S3Bucket>() : nullptr) {}

Status CheckpointFileStore::write(const std::string& path, std::string_view bytes) {
  if (bucket_ != nullptr) {
    return bucket_->put(path, framed_checkpoint(bytes));
  }
  std::error_code ignored;  // the write below reports any error
  std::filesystem::create_directories(std::filesystem::path(path).parent_path(), ignored);
  return write_checkpoint_file(path, bytes);
}

Result<std::string> CheckpointFileStore::read(const std::string& path) {
  if (bucket_ == nullptr) {
    return read_checkpoint_file(path);
  }
  const auto bytes = bucket_->get(path);
  if (bytes.status().code() == Code::kNotFound) {
    return Status(Code::kUnavailable, str_format("{}: {}", path, bytes.status().message()));
  }
  RETURN_IF_ERROR(bytes);
  return unframed_checkpoint(*bytes, path);
}

std::vector<std::string> CheckpointFileStore::list(const std::string& folder) {
  std::vector<std::string> names;
  if (bucket_ != nullptr) {
    const auto found = bucket_->list(folder + "/");
    for (size_t i = 0; found.ok() && i < found->size(); ++i) {
      names.push_back((*found)[i].substr(folder.size() + 1));
    }
    return names;
  }
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator(folder, ignored)) {
    names.push_back(entry.path().filename());
  }
  return names;
}

void CheckpointFileStore::remove(const std::string& path) {
  if (bucket_ != nullptr) {
    (void)bucket_->remove(path);
  } else {
    std::error_code ignored;
    std::filesystem::remove(path, ignored);
  }
}

namespace {

// If the worker runs without --checkpoints, a checkpoint must fit into a Raft log entry, including
// the rows that the sinks have buffered. A checkpoint is then taken as soon as the sinks buffer
// this many bytes. Without this limit, a job with a backlog would buffer more than an entry holds.
constexpr size_t kBufferedBytesMax = 256 << 10;
constexpr uint64_t kDecompressedBytesMax = 64 << 20;

// Reporting a checkpoint to the cluster is retried for this long, which covers several leader
// elections. After that, commit() returns the last error.
constexpr auto kCheckpointTimeout = std::chrono::seconds(60);
constexpr auto kCommitRetryDelay = std::chrono::milliseconds(50);

std::string folder_of(std::string_view path) {
  return std::string(path.substr(0, path.rfind('/')));
}
std::string file_name_of(std::string_view path) {
  return std::string(path.substr(path.rfind('/') + 1));
}

// Compresses a checkpoint that is too large for a Raft log entry. Returns "" on failure.
// decompress() recognizes a compressed checkpoint by the magic number of zstd.
std::string compress(const std::string& state) {
  std::string bytes(ZSTD_compressBound(state.size()), '\0');
  const size_t size =
      ZSTD_compress(bytes.data(), bytes.size(), state.data(), state.size(), ZSTD_CLEVEL_DEFAULT);
  bytes.resize(ZSTD_isError(size) != 0 ? 0 : size);
  return bytes;
}

Result<std::string> decompress(const std::string& state) {
  constexpr std::string_view kZstdMagic = "\x28\xb5\x2f\xfd";
  if (!state.starts_with(kZstdMagic)) {
    return state;
  }
  const uint64_t size = ZSTD_getFrameContentSize(state.data(), state.size());
  std::string bytes(size <= kDecompressedBytesMax ? size : 0, '\0');
  if (bytes.empty() ||
      ZSTD_decompress(bytes.data(), bytes.size(), state.data(), state.size()) != size) {
    return Status(Code::kCorrupted, "the checkpoint in the cluster's Raft log is damaged");
  }
  return bytes;
}

// Builds the request that reports a completed checkpoint to the cluster. The caller must still set
// either `state` (the checkpoint's bytes) or `checkpoint_path` (the path of its file). Both
// arguments must outlive the request, which holds views into them.
verbs::CommitCheckpoint make_commit_request(const StoredCheckpoint& checkpoint,
                                            const Assignment& assignment) {
  const LoadMetrics& load = checkpoint.load;
  verbs::CommitCheckpoint request = {
      .worker = assignment.worker.name,
      .pool = assignment.worker.pool,
      .job = assignment.job,
      .token = Token(assignment.token),
      .number = checkpoint.name.number,
      .bytes = checkpoint.bytes.size(),
      .rows = checkpoint.rows,
      .event_time = static_cast<uint64_t>(std::max<int64_t>(checkpoint.event_time, 0)),
      .load = {.lag = load.lag,
               .busy_percent = load.busy_percent,
               .blocked_percent = load.blocked_percent,
               .checkpoint_time = Duration::millis(load.checkpoint_time.count()),
               .slowest_source =
                   std::string_view(checkpoint.slowest_table).substr(0, limits::kNameBytesMax),
               .late_rows = checkpoint.dropped_rows.late + checkpoint.dropped_rows.null_time,
               .skipped_lines = checkpoint.dropped_rows.skipped},
      .is_incremental = checkpoint.name.base_number != 0};
  for (const auto& [table, rows] : checkpoint.rows_by_source) {
    request.load.sources.push_back({table, rows});
    if (request.load.name_bytes() > limits::kStreamLoadBytesMax) {
      request.load.sources.pop_back();  // only the metrics lack this table
    }
  }
  for (const StepLoad& step : load.steps) {
    request.steps.push_back({step.name,
                             {step.inputs.begin(), step.inputs.end()},
                             step.rows_per_second,
                             step.busy_percent,
                             step.hot_key,
                             step.hot_key.empty() ? 0 : step.hot_key_percent});
  }
  for (const PartitionLoad& partition : load.partitions) {
    request.partitions.push_back({partition.name,
                                  static_cast<uint64_t>(std::max<int64_t>(partition.event_time, 0)),
                                  partition.lag});
  }
  return request;
}

class ClusterCheckpoints final : public CheckpointStorage {
 public:
  ClusterCheckpoints(Client& client, const Assignment& assignment)
      : client_(client),
        assignment_(assignment),
        store_(assignment.worker.checkpoint_location),
        has_files_(!assignment.worker.checkpoint_location.empty()) {}

  uint64_t attempt() const override { return assignment_.token; }
  size_t buffered_bytes_max() const override {
    if (assignment_.worker.checkpoint_location.empty()) {
      return kBufferedBytesMax;
    }
    return CheckpointStorage::buffered_bytes_max();
  }

  Result<std::optional<StoredCheckpoint>> newest() override {
    if (assignment_.checkpoint_number == 0) {
      return std::optional<StoredCheckpoint>();
    }
    auto checkpoint = read_checkpoint(assignment_.checkpoint_number, assignment_.checkpoint_path,
                                      assignment_.checkpoint_bytes);
    RETURN_IF_ERROR(checkpoint);
    checkpoint->is_from_other_job = !assignment_.checkpoint_path.empty() &&
                                    folder_of(assignment_.checkpoint_path) != directory();
    return std::optional(std::move(*checkpoint));
  }

  Status commit(const StoredCheckpoint& checkpoint) override {
    verbs::CommitCheckpoint request = make_commit_request(checkpoint, assignment_);
    const std::string path = str_format("{}/{}", directory(), checkpoint.name.text());
    // A small checkpoint is stored in the Raft log, unless it depends on checkpoint files. Others
    // go into a file. Without --checkpoints there is no place for files, so try to compress it to
    // fit.
    const bool has_files = checkpoint.name.base_number != 0 || checkpoint.name.is_chain_file;
    const bool fits_in_log = checkpoint.bytes.size() <= limits::kStreamStateBytesMax;
    std::string compressed;
    std::string outline;
    if (!has_files && !fits_in_log && assignment_.worker.checkpoint_location.empty()) {
      compressed = compress(checkpoint.bytes);
    }
    if (!has_files && (fits_in_log || (!compressed.empty() &&
                                       compressed.size() <= limits::kStreamStateBytesMax))) {
      request.state = fits_in_log ? checkpoint.bytes : compressed;
    } else {
      RETURN_IF_ERROR(write(checkpoint.name, checkpoint.bytes));
      has_files_ = true;
      request.location = path;
      // The cluster keeps the description, so that `submit` can check an edit without the file.
      if (const auto image = CheckpointImage::read(checkpoint.bytes); image.ok()) {
        outline = image->outline();
      }
      request.state = outline.size() <= limits::kStreamStateBytesMax ? outline : std::string_view();
    }
    // The request is idempotent, so it can be retried.
    const auto deadline = std::chrono::steady_clock::now() + kCheckpointTimeout;
    while (true) {
      const auto reply = send_request(client_, request).wait();
      if (reply.ok()) {
        remove_obsolete(reply->files_to_keep);
        has_files_ = !reply->files_to_keep.empty();
        return Status::success();
      }
      if (info_of(reply.status().code()).retry == RetrySafety::kNo ||
          std::chrono::steady_clock::now() > deadline) {
        return reply.status();
      }
      std::this_thread::sleep_for(kCommitRetryDelay);
    }
  }

  Result<std::string> read(const std::string& name) const override {
    return CheckpointFileStore(directory()).read(str_format("{}/{}", directory(), name));
  }

  // Each call creates its own CheckpointFileStore, because the checkpoint thread and the compaction
  // thread may call write() concurrently.
  Status write(const CheckpointName& name, std::string_view bytes) override {
    if (assignment_.worker.checkpoint_location.empty()) {
      return Status(
          Code::kInvalidArgument,
          "the state of the job is too large for the cluster's Raft log. Start the workers "
          "with --checkpoints PLACE: a directory that all of them share, or s3://BUCKET");
    }
    return CheckpointFileStore(directory())
        .write(str_format("{}/{}", directory(), name.text()), bytes);
  }

 private:
  // Returns the folder for this job's checkpoint files. It includes the job's submission time,
  // because another cluster may use the same store for a job of the same name.
  [[nodiscard]] std::string directory() const {
    return str_format("{}/{}/{}/{}", assignment_.worker.checkpoint_location,
                      percent_encode(assignment_.worker.pool), percent_encode(assignment_.job),
                      assignment_.submitted_at_ms);
  }

  // Deletes all files except those that the checkpoints in `retained_paths` need. `retained_paths`
  // lists the checkpoints from which the job can still be resumed.
  void remove_obsolete(const std::vector<std::string_view>& retained_paths) {
    if (!has_files_) {
      return;
    }
    std::vector<std::string> kept;
    for (const std::string_view path : retained_paths) {
      if (folder_of(path) == directory()) {
        kept.push_back(file_name_of(path));
      }
    }
    for (const std::string& name : obsolete_files(store_.list(directory()), kept, attempt())) {
      store_.remove(str_format("{}/{}", directory(), name));
    }
  }

  Client& client_;
  const Assignment& assignment_;
  CheckpointFileStore store_;
  bool has_files_;  // the folder may contain files to delete, even from an earlier attempt
};

}  // namespace

Result<StoredCheckpoint> read_checkpoint(uint64_t number, const std::string& path,
                                         const std::string& state) {
  StoredCheckpoint checkpoint{.name = {.number = number}};
  if (path.empty()) {
    auto bytes = decompress(state);
    RETURN_IF_ERROR(bytes);
    checkpoint.bytes = std::move(*bytes);
    return checkpoint;
  }
  const auto name = CheckpointName::parse(file_name_of(path));
  if (!name) {
    return Status(Code::kInvalidArgument, path + " is not the name of a checkpoint file");
  }
  checkpoint.name = *name;
  checkpoint.read_file = [folder = folder_of(path)](const std::string& file) {
    auto bytes = CheckpointFileStore(folder).read(str_format("{}/{}", folder, file));
    if (!bytes.ok()) {
      bytes = bytes.status().with_message(
          bytes.status().message() +
          ". The newest checkpoint needs this file. All workers must share the location given by "
          "--checkpoints. If the file is lost, cancel the job, and submit "
          "it under a new name, with a savepoint or from the start");
    }
    return bytes;
  };
  auto bytes = checkpoint.read_file(file_name_of(path));
  RETURN_IF_ERROR(bytes);
  checkpoint.bytes = std::move(*bytes);
  return checkpoint;
}

std::unique_ptr<CheckpointStorage> cluster_checkpoints(Client& client,
                                                       const Assignment& assignment) {
  return std::make_unique<ClusterCheckpoints>(client, assignment);
}

}  // namespace quorate::stream
