// SPDX-License-Identifier: Apache-2.0
// Tests of spill files on a simulated disk: files are created and deleted, a restart discards them,
// and corruption stops the process.
#include "node/storage/spill_files.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "programs/sim/world/disk.h"
#include "programs/sim/world/world.h"
#include "state/spill.h"

namespace quorate::node {
namespace {

using state::SpillHandle;
using state::SpillStore;

// A disk that has only `free_descriptors` more descriptors.
class LimitedDisk final : public sim::Disk {
 public:
  using sim::Disk::Disk;

  Result<std::unique_ptr<env::File>> open(const std::string& path, env::OpenMode mode) override {
    if (free_descriptors == 0) {
      return Status(Reason::kOutOfDescriptors);
    }
    Result<std::unique_ptr<env::File>> file = sim::Disk::open(path, mode);
    RETURN_IF_ERROR(file);
    return std::unique_ptr<env::File>(new CountedFile(std::move(*file), free_descriptors));
  }

  size_t free_descriptors = 100;

 private:
  struct CountedFile final : env::File {
    CountedFile(std::unique_ptr<env::File> opened, size_t& count)
        : file(std::move(opened)), free_count(--count) {}
    ~CountedFile() override { ++free_count; }
    Result<uint64_t> size() override { return file->size(); }
    Result<size_t> read(uint64_t offset, std::span<char> out) override {
      return file->read(offset, out);
    }
    void write(uint64_t offset, std::vector<std::string_view> pieces, env::SyncMode sync,
               WriteDone done) override {
      file->write(offset, std::move(pieces), sync, std::move(done));
    }
    Status write_blocking(uint64_t offset, std::string_view bytes) override {
      return file->write_blocking(offset, bytes);
    }
    Result<std::unique_ptr<env::Mapping>> map(uint64_t bytes) override { return file->map(bytes); }
    Status sync_blocking() override { return file->sync_blocking(); }
    Status truncate(uint64_t bytes) override { return file->truncate(bytes); }

    const std::unique_ptr<env::File> file;
    size_t& free_count;
  };
};

class SpillFilesTest : public ::testing::Test {
 protected:
  void restart() {
    spill.reset();
    files.reset();
    disk = std::make_unique<LimitedDisk>(image, world.begin_incarnation());
    files = std::make_unique<SpillFiles>(*disk, 0);
    spill = std::make_unique<SpillStore>();
    spill->attach_disk(*files);
    end = 0;
  }
  std::pair<SpillHandle, std::string> put(char letter) {
    std::string bytes(SpillStore::kBlockBytes / 4, letter);
    const SpillHandle item = spill->assign_address(bytes, end);
    spill->put(item, bytes);
    return {item, std::move(bytes)};
  }
  void run() { world.run_until(world.now() + Duration::millis(10)); }
  [[nodiscard]] size_t file_count() {
    const Result<std::vector<std::string>> names = disk->list("spill");
    return names.ok() ? names->size() : 0;
  }

  sim::World world{1};
  sim::DiskImage image{world};
  std::unique_ptr<LimitedDisk> disk;
  std::unique_ptr<SpillFiles> files;
  std::unique_ptr<SpillStore> spill;
  uint64_t end = 0;
};

TEST_F(SpillFilesTest, items_can_be_read_back_and_a_file_is_deleted_with_its_last_item) {
  restart();
  EXPECT_EQ(file_count(), 0u) << "nothing is made before it is needed";
  std::vector<std::pair<SpillHandle, std::string>> items;
  for (char letter = 'a'; letter <= 'z'; ++letter) {
    items.push_back(put(letter));
    run();
  }
  EXPECT_EQ(file_count(), 1u);
  EXPECT_GT(spill->file_bytes(), 20 * SpillStore::kBlockBytes / 4);
  for (const auto& [item, bytes] : items) {
    EXPECT_EQ(spill->read(item), bytes);
  }
  for (const auto& [item, bytes] : items) {
    spill->remove(item);
  }
  EXPECT_EQ(file_count(), 0u);
  EXPECT_EQ(files->budget().bytes + files->budget().file_bytes, 0u);
}

// All files have a write in flight at first, so none of them may be closed yet.
TEST_F(SpillFilesTest, files_that_were_closed_can_be_read_and_removed) {
  restart();
  std::vector<std::pair<SpillHandle, std::string>> items;
  for (char letter = 'a'; letter <= 'h'; ++letter) {
    end = items.size() * state::SpillArea::kFileBytes;
    items.push_back(put(letter));
  }
  run();
  EXPECT_EQ(file_count(), items.size() - 1);
  end = items.size() * state::SpillArea::kFileBytes;
  items.push_back(put('i'));
  run();
  EXPECT_EQ(files->budget().writing_bytes, 0u);
  for (const auto& [item, bytes] : items) {
    EXPECT_EQ(spill->read(item), bytes);
  }
  for (const auto& [item, bytes] : items) {
    spill->remove(item);
  }
  EXPECT_EQ(file_count(), 0u);
}

TEST_F(SpillFilesTest, closed_files_can_be_read_while_connections_take_every_free_descriptor) {
  restart();
  std::vector<std::pair<SpillHandle, std::string>> items;
  for (char letter = 'a'; letter <= 'e'; ++letter) {
    end = items.size() * state::SpillArea::kFileBytes;
    items.push_back(put(letter));
    run();
  }
  spill->remove(items[2].first);
  spill->remove(items[3].first);  // these two files were open
  for (const size_t number : {0u, 1u, 0u}) {
    disk->free_descriptors = 0;
    EXPECT_EQ(spill->read(items[number].first), items[number].second);
  }
  EXPECT_TRUE(files->read_error().ok());
}

TEST_F(SpillFilesTest, startup_removes_the_files_of_the_previous_process) {
  restart();
  for (char letter = 'a'; letter <= 'z'; ++letter) {
    (void)put(letter);
    run();
  }
  files->keep_files_on_shutdown();
  spill.reset();
  EXPECT_EQ(file_count(), 1u);
  image.process_exit();
  restart();
  EXPECT_EQ(file_count(), 0u);
}

TEST_F(SpillFilesTest, a_file_that_cannot_be_created_leaves_its_items_in_memory) {
  restart();
  disk->free_descriptors = 0;
  const std::pair<SpillHandle, std::string> first = put('a');
  for (char letter = 'b'; letter <= 'z'; ++letter) {
    (void)put(letter);
    run();
  }
  EXPECT_TRUE(files->budget().has_failed_write);
  EXPECT_EQ(spill->read(first.first), first.second);
}

TEST_F(SpillFilesTest, damage_is_reported_with_its_location) {
  restart();
  const std::pair<SpillHandle, std::string> first = put('a');
  for (char letter = 'b'; letter <= 'z'; ++letter) {
    (void)put(letter);
    run();
  }
  const Result<std::unique_ptr<env::File>> file = disk->open("spill/1-0", env::OpenMode::kWrite);
  ASSERT_TRUE(file.ok());
  ASSERT_TRUE((*file)->write_blocking(100, "!").ok());
  EXPECT_TRUE(files->read_error().ok());
  EXPECT_TRUE(spill->read(first.first).empty());
  EXPECT_EQ(files->read_error().code(), Code::kCorrupted);
}

}  // namespace
}  // namespace quorate::node
