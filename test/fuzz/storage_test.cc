// SPDX-License-Identifier: Apache-2.0
// Fuzz targets for data read from disk: the log, snapshots and backups. Each target writes files,
// damages them, and reads them again. It must get back what was written, or an error.
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <map>
#include <string>

#include "base/codec.h"
#include "base/crc.h"
#include "programs/backup/backup_file.h"
#include "programs/backup/plan.h"
#include "test/fuzz/input_test.h"
#include "wal/log_fixture_test.h"
#include "wal/snapshot_store.h"

namespace quorate::fuzz {
namespace {

// Most of a segment is zeros, so the damage is aimed mostly at the part that was written.
void damage_file(Input& input, wal::FaultyDisk& disk) {
  std::map<std::string, std::string> files = disk.image();
  if (files.empty()) {
    return;
  }
  const auto file = std::next(files.begin(), static_cast<ptrdiff_t>(input.below(files.size())));
  std::string& bytes = file->second;
  const size_t at = input.below(bytes.find_last_not_of('\0') + 2);
  switch (input.below(5)) {
    case 0: bytes.resize(at); break;
    case 1: files.erase(file); break;
    case 2: {  // a misdirected write, whose checksums are valid
      const size_t from = input.below(bytes.size() + 1);
      const std::string piece = bytes.substr(from, input.below(9'000));
      bytes.replace(at, piece.size(), piece);
      break;
    }
    default: {
      const std::string_view garbage = input.bytes(16);
      bytes.replace(at, garbage.size(), garbage);
    }
  }
  disk.restore(files);
}

// A payload encodes its group, index and term, so that a misplaced entry is detected.
std::string payload_for(GroupId group, Index index, Term term) {
  return std::to_string(group.value()) + "/" + std::to_string(index.value()) + "/" +
         std::to_string(term.value()) + "/";
}

void expect_own_entries(wal::Wal& log, const wal::RecoveredGroup& group) {
  for (Index index = group.compacted.next(); index <= group.last; ++index) {
    const Result<std::vector<wal::Record>> records = log.read(group.group, index, index, 1);
    if (records.ok()) {
      const wal::Record& record = records->front();
      ASSERT(record.payload.view().starts_with(payload_for(group.group, index, record.term)));
    }
  }
}

void write_log(Input& input, wal::LogFixture& log) {
  struct End {
    Index compacted;
    Index last;
    Term term = Term(1);
  };
  End ends[3];
  for (size_t left = input.below(40); left > 0; --left) {
    const size_t number = input.below(3);
    const GroupId group(static_cast<uint32_t>(number));
    End& end = ends[number];
    const size_t step = input.below(8);
    if (step == 0 && end.last > end.compacted) {
      end.compacted = end.last;
      log.wal->compact(group, end.last, end.term);
    } else {
      if (step == 1 && end.last > end.compacted) {  // a new leader replaces the last entry
        end = {end.compacted, end.last.previous(), end.term.next()};
      }
      const wal::StoredHardState state{end.term, NodeId(1), end.compacted};
      std::string payload =
          payload_for(group, ++end.last, end.term) + input.text().substr(0, 20'000);
      const wal::Record record{end.last, end.term, 0, {}, Buffer::adopt(std::move(payload))};
      log.wal->append(group, &state, {&record, 1});
    }
    if (input.flag()) {
      log.wal->flush([](const Status&) {});
      log.loop.run();
    }
  }
}

void run_log(Input& input) {
  wal::LogFixture log;
  write_log(input, log);
  for (size_t left = 1 + input.below(2); left > 0; --left) {
    log.wal.reset();
    log.loop.forget();
    Prng prng(input.byte());
    log.disk.crash(static_cast<wal::CrashEffect>(input.below(3)), prng);
    for (size_t damages = input.below(4); damages > 0; --damages) {
      damage_file(input, log.disk);
    }
    log.open();
    if (!log.opened.ok()) {
      return;
    }
    for (const wal::RecoveredGroup& group : log.groups) {
      expect_own_entries(*log.wal, group);
    }
  }
}

void run_snapshots(Input& input) {
  wal::ManualLoop loop;
  wal::FaultyDisk disk(loop);
  std::map<Index, std::string> bodies;
  auto store = wal::SnapshotStore::open(disk, "snapshots");
  for (uint64_t number = 1, last = 1 + input.below(3); number <= last; ++number) {
    std::string& body = bodies[Index(number)] = input.text();
    body += input.text();
    const auto writer =
        (*store)->create({GroupId(1), Index(number), Term(1), input.text().substr(0, 99)});
    (*writer)->write(body, [](const Status&) {});
    loop.run();
    (*writer)->finish([](const Status&) {});
    loop.run();
  }
  store->reset();
  for (size_t damages = input.below(4); damages > 0; --damages) {
    damage_file(input, disk);
  }
  const auto again = wal::SnapshotStore::open(disk, "snapshots");
  if (!again.ok()) {
    return;
  }
  if (const auto reader = (*again)->newest(GroupId(1)); reader.ok()) {
    const std::string& body = bodies.at((*reader)->info().index);
    const Result<std::string> read = (*reader)->read(0, body.size());
    ASSERT(!read.ok() || body.starts_with(*read));
  }
}

// Reads a backup with valid checksums but mutated contents, as another release might write it.
void run_backups(Input& input) {
  using cli::BlockKind;
  cli::RebuiltState empty(1);
  std::string image(sizeof(uint64_t), '\0');
  for (const auto source = empty.machine->freeze(); source->next(1'000, image);) {
  }
  image = input.changed(image);
  const std::string entry = input.changed(std::string_view("\0\0\0\0\0\0\0\0\0\1\1", 11));
  const std::string path =
      std::filesystem::temp_directory_path() / ("quorate-fuzz-" + std::to_string(::getpid()));
  auto file = cli::BlockWriter::create(path, cli::BlockWriter::Mode::kPublishOnFinish);
  ASSERT(file.ok());
  const auto bytes = static_cast<uint32_t>(image.size());
  const bool is_written =
      file->write_header({"7", 1, 0, {5, {0, 3}}, {{0, 0}, {2, bytes}}}).ok() &&
      file->write({BlockKind::kLog, 1, 3u - input.byte() % 4, 1u + input.byte() % 4, entry}).ok() &&
      file->write({BlockKind::kSnapshot, 1, 0, bytes, image}).ok() && file->finish().ok();
  ASSERT(is_written);
  const std::string changed = input.changed(*system::read_file(path));
  std::ofstream(path, std::ios::binary) << changed;
  cli::ProgressReporter silent;
  if (const Result<cli::RestorePlan> plan = cli::RestorePlan::make(path, {}, "default", silent);
      plan.ok()) {
    (void)plan->rebuild(plan->groups() - 1, silent);
  }
  std::filesystem::remove(path);
}

}  // namespace

std::span<const Target> storage_targets() {
  static constexpr Target kTargets[] = {
      {"log", run_log}, {"snapshots", run_snapshots}, {"backups", run_backups}};
  return kTargets;
}

}  // namespace quorate::fuzz
