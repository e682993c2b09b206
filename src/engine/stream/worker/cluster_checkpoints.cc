// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/worker/cluster_checkpoints.h"

#include <zstd.h>

#include <algorithm>
#include <chrono>
#include <thread>
#include <vector>

#include "base/text.h"
#include "engine/stream/worker/checkpoint_store.h"

namespace quorate::stream {
namespace {

// The log takes so much; see service/stream/limits.h.
constexpr size_t kStateBytesMax = 256 << 10;

// Rows for the sinks are a part of the checkpoint. A job that has fallen behind would otherwise
// read more at once than the log takes, although they are compressed.
constexpr size_t kHeldBytesMax = 256 << 10;
constexpr uint64_t kUnpackedBytesMax = 64 << 20;

// An election takes a few seconds at most. After this the attempt counts as broken.
constexpr auto kPatience = std::chrono::seconds(60);
constexpr auto kPause = std::chrono::milliseconds(50);

std::string folder_of(const std::string& place) { return place.substr(0, place.rfind('/')); }
std::string name_in(const std::string& place) { return place.substr(place.rfind('/') + 1); }

// A state that is too large for the log may fit when it is compressed. The first bytes of a frame
// of zstd tell both forms apart.
std::string packed(const std::string& state) {
  std::string bytes(ZSTD_compressBound(state.size()), '\0');
  const size_t size =
      ZSTD_compress(bytes.data(), bytes.size(), state.data(), state.size(), ZSTD_CLEVEL_DEFAULT);
  bytes.resize(ZSTD_isError(size) != 0 ? 0 : size);
  return bytes;
}

Result<std::string> unpacked(const std::string& state) {
  constexpr std::string_view kZstdMark = "\x28\xb5\x2f\xfd";
  if (!state.starts_with(kZstdMark)) {
    return state;
  }
  const uint64_t size = ZSTD_getFrameContentSize(state.data(), state.size());
  std::string bytes(size <= kUnpackedBytesMax ? size : 0, '\0');
  if (bytes.empty() ||
      ZSTD_decompress(bytes.data(), bytes.size(), state.data(), state.size()) != size) {
    return Status(Code::kCorrupted, "the checkpoint in the log of the cluster is damaged");
  }
  return bytes;
}

// The form of service/stream/report.h.
void add_report(const Checkpoint& checkpoint, std::vector<std::string>& words) {
  for (const StepLoad& step : checkpoint.load.steps) {
    std::string numbers =
        std::to_string(step.rows_per_second) + " " + std::to_string(step.busy.size());
    for (const auto* const list : {&step.busy, &step.inputs}) {
      for (const uint64_t number : *list) {
        numbers += " " + std::to_string(number);
      }
    }
    words.insert(words.end(), {"STEP", step.name, numbers});
  }
  for (size_t place = 0; place < checkpoint.load.steps.size(); ++place) {
    const StepLoad& step = checkpoint.load.steps[place];
    if (!step.hot_key.empty()) {
      words.insert(words.end(), {"HOT_KEY", step.hot_key,
                                 std::to_string(place) + " " + std::to_string(step.hot_share)});
    }
  }
  for (const PartitionLoad& one : checkpoint.load.partitions) {
    words.insert(words.end(), {"PARTITION", one.name,
                               std::to_string(one.event_time) + " " + std::to_string(one.lag)});
  }
  if (checkpoint.name.first != 0) {
    words.emplace_back("CHANGES");
  }
}

class ClusterCheckpoints final : public Checkpoints {
 public:
  ClusterCheckpoints(Client& client, const Assignment& assignment)
      : client_(client),
        assignment_(assignment),
        store_(assignment.worker.checkpoints),
        has_files_(!assignment.worker.checkpoints.empty()) {}

  uint64_t attempt() const override { return assignment_.token; }
  size_t held_bytes_max() const override {
    return assignment_.worker.checkpoints.empty() ? kHeldBytesMax : Checkpoints::held_bytes_max();
  }

  Result<std::optional<Checkpoint>> newest() override {
    if (assignment_.number == 0) {
      return std::optional<Checkpoint>();
    }
    auto checkpoint = read_checkpoint(assignment_.number, assignment_.place, assignment_.state);
    RETURN_IF_ERROR(checkpoint);
    checkpoint->is_foreign =
        !assignment_.place.empty() && folder_of(assignment_.place) != directory();
    return std::optional(std::move(*checkpoint));
  }

  Status complete(const Checkpoint& checkpoint) override {
    std::vector<std::string> words = {
        "STREAM.COMPLETE",
        assignment_.worker.name,
        assignment_.job,
        std::to_string(assignment_.token),
        std::to_string(checkpoint.name.number),
        "POOL",
        assignment_.worker.pool,
        "BYTES",
        std::to_string(checkpoint.bytes.size()),
        "ROWS",
        std::to_string(checkpoint.rows),
        "EVENT_TIME",
        std::to_string(std::max<int64_t>(checkpoint.event_time, 0)),
        "SLOWEST",
        checkpoint.slowest,
        "LAG",
        std::to_string(checkpoint.load.lag),
        "BUSY",
        std::to_string(checkpoint.load.busy),
        "BLOCKED",
        std::to_string(checkpoint.load.blocked),
        "CHECKPOINT_TIME",
        std::to_string(checkpoint.load.checkpoint_time.count()),
        "LATE",
        std::to_string(checkpoint.losses.late + checkpoint.losses.timeless),
        "SKIPPED",
        std::to_string(checkpoint.losses.skipped)};
    for (const auto& [table, rows] : checkpoint.sources) {
      words.insert(words.end(), {"SOURCE", table, std::to_string(rows)});
    }
    add_report(checkpoint, words);
    const bool has_files = checkpoint.name.first != 0 || checkpoint.name.is_part;
    const bool fits = checkpoint.bytes.size() <= kStateBytesMax;
    const std::string small = has_files || fits || !assignment_.worker.checkpoints.empty()
                                  ? ""
                                  : packed(checkpoint.bytes);
    if (!has_files && (fits || (!small.empty() && small.size() <= kStateBytesMax))) {
      words.insert(words.end(), {"STATE", fits ? checkpoint.bytes : small});
    } else {
      RETURN_IF_ERROR(write(checkpoint.name, checkpoint.bytes));
      has_files_ = true;
      words.insert(words.end(), {"PLACE", directory() + "/" + checkpoint.name.text()});
    }
    // Repeating the request has no further effect.
    const auto end = std::chrono::steady_clock::now() + kPatience;
    while (true) {
      const Result<Reply> reply = client_.command(words).wait();
      if (reply.ok()) {
        remove_others(*reply);
        has_files_ = !reply->items.empty();
        return Status::success();
      }
      if (row_of(reply.status().code()).retry == Retry::kNo ||
          std::chrono::steady_clock::now() > end) {
        return reply.status();
      }
      std::this_thread::sleep_for(kPause);
    }
  }

  Result<std::string> read(const std::string& name) const override {
    return CheckpointStore(directory()).read(directory() + "/" + name);
  }

  // With a store of its own, since two threads may write at a time.
  Status write(const CheckpointName& name, std::string_view bytes) override {
    if (assignment_.worker.checkpoints.empty()) {
      return Status(
          Code::kInvalidArgument,
          "the state of the job is too large for the log of the cluster. Start the workers "
          "with --checkpoints PLACE: a directory that all of them share, or s3://BUCKET");
    }
    return CheckpointStore(directory()).write(directory() + "/" + name.text(), bytes);
  }

 private:
  // Another cluster may use the same place, and have a job of this name.
  [[nodiscard]] std::string directory() const {
    return assignment_.worker.checkpoints + "/" + percent_encode(assignment_.worker.pool) + "/" +
           percent_encode(assignment_.job) + "/" + std::to_string(assignment_.submitted_at_ms);
  }

  // The cluster says which checkpoints somebody may still begin with.
  void remove_others(const Reply& keep) {
    if (!has_files_) {
      return;
    }
    std::vector<std::string> kept;
    for (const Reply& place : keep.items) {
      if (folder_of(place.text) == directory()) {
        kept.push_back(name_in(place.text));
      }
    }
    for (const std::string& name : needless_files(store_.list(directory()), kept, attempt())) {
      store_.remove(directory() + "/" + name);
    }
  }

  Client& client_;
  const Assignment& assignment_;
  CheckpointStore store_;
  bool has_files_;  // perhaps those of an earlier attempt
};

}  // namespace

Result<Checkpoint> read_checkpoint(uint64_t number, const std::string& place,
                                   const std::string& state) {
  Checkpoint checkpoint{.name = {.number = number}};
  if (place.empty()) {
    auto bytes = unpacked(state);
    RETURN_IF_ERROR(bytes);
    checkpoint.bytes = std::move(*bytes);
    return checkpoint;
  }
  const auto name = CheckpointName::parse(name_in(place));
  if (!name) {
    return Status(Code::kInvalidArgument, place + " is no file of a checkpoint");
  }
  checkpoint.name = *name;
  checkpoint.read = [folder = folder_of(place)](const std::string& file) {
    auto bytes = CheckpointStore(folder).read(folder + "/" + file);
    if (!bytes.ok()) {
      bytes =
          Status(bytes.status().code(),
                 bytes.status().message() +
                     ". The newest checkpoint needs this file. All workers must share the place "
                     "that --checkpoints names. If the file is lost, cancel the job, and submit "
                     "it with a savepoint, or from the start");
    }
    return bytes;
  };
  auto bytes = checkpoint.read(name_in(place));
  RETURN_IF_ERROR(bytes);
  checkpoint.bytes = std::move(*bytes);
  return checkpoint;
}

std::unique_ptr<Checkpoints> cluster_checkpoints(Client& client, const Assignment& assignment) {
  return std::make_unique<ClusterCheckpoints>(client, assignment);
}

}  // namespace quorate::stream
