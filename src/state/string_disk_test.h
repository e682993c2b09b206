// SPDX-License-Identifier: Apache-2.0
// StringDisk: in-memory spill files, for tests of code that spills. Background writes and discards
// take effect in work(), in order.
#pragma once

#include <gtest/gtest.h>

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "state/spill_disk.h"

namespace quorate::state {

// It has room for one SpillArea at a time.
class StringDisk : public SpillDisk {
 public:
  explicit StringDisk(uint64_t memory_max) { budget_.bytes_max = memory_max; }

  std::unique_ptr<SpillArea> open_area() override { return std::make_unique<Area>(*this); }
  SpillBudget& budget() override { return budget_; }

  void work() {
    for (auto& [address, job] : std::exchange(under_way_, {})) {
      job();
    }
  }
  [[nodiscard]] uint64_t bytes() const {
    uint64_t bytes = 0;
    for (const auto& [page, content] : pages) {
      bytes += content.size();
    }
    return bytes;
  }

  std::map<uint64_t, std::string> pages;  // by page number, across all files
  bool is_full = false;
  bool is_damaged = false;  // the spill has reported corruption
  size_t writes = 0;
  uint64_t prefetched_bytes = 0;

 private:
  static constexpr uint64_t kPage = SpillArea::kPageBytes;

  class Area final : public SpillArea {
   public:
    explicit Area(StringDisk& disk) : disk_(disk) {}
    ~Area() override { clear(); }
    void write(uint64_t address, std::string pages, Done done) override {
      EXPECT_EQ(address % kPage, 0u);
      EXPECT_EQ(pages.size() % kPage, 0u);
      disk_.under_way_.emplace_back(
          address, [this, address, pages = std::move(pages), done = std::move(done)]() mutable {
            done(write_sync(address, pages));
          });
    }
    bool write_sync(uint64_t address, std::string_view bytes) override {
      ++disk_.writes;
      for (size_t at = 0; at < bytes.size() && !disk_.is_full;) {
        std::string& page = disk_.pages[(address + at) / kPage];
        page.resize(kPage);
        const size_t offset = (address + at) % kPage;
        at += bytes.copy(page.data() + offset, kPage - offset, at);
      }
      return !disk_.is_full;
    }
    Range read(uint64_t address, uint64_t bytes) override {
      const auto [copy, is_new] = copies_.try_emplace({address, bytes}, bytes, '\0');
      const std::string hole(kPage, '\0');
      for (size_t at = 0; at < bytes;) {
        const auto page = disk_.pages.find((address + at) / kPage);
        const std::string& content = page == disk_.pages.end() ? hole : page->second;
        at += content.copy(copy->second.data() + at, bytes - at, (address + at) % kPage);
      }
      return {copy->second, is_new};
    }
    void prefetch(uint64_t, uint64_t bytes) override { disk_.prefetched_bytes += bytes; }
    void discard(uint64_t address, uint64_t bytes) override {
      EXPECT_TRUE(address % kPage == 0 && bytes % kPage == 0);
      disk_.under_way_.emplace_back(address, [this, address, bytes] { erase(address, bytes); });
    }
    // Pending writes to a removed file get no callbacks.
    void remove_file(uint64_t number) override {
      erase(number * kFileBytes, kFileBytes);
      std::erase_if(disk_.under_way_,
                    [number](const auto& job) { return job.first / kFileBytes == number; });
    }
    void clear() override {
      disk_.under_way_.clear();
      disk_.pages.clear();
    }
    void on_damage(uint64_t) override { disk_.is_damaged = true; }

   private:
    void erase(uint64_t address, uint64_t bytes) {
      copies_.erase(copies_.lower_bound({address, 0}), copies_.lower_bound({address + bytes, 0}));
      disk_.pages.erase(disk_.pages.lower_bound(address / kPage),
                        disk_.pages.lower_bound((address + bytes) / kPage));
    }

    StringDisk& disk_;
    // The ranges that were read, by address and size. Only the first read of one counts as
    // blocking.
    std::map<std::pair<uint64_t, uint64_t>, std::string> copies_;
  };

  SpillBudget budget_;
  std::vector<std::pair<uint64_t, UniqueFunction<void()>>> under_way_;  // by address
};

// A disk for a machine that should move every value out of memory in each call of compact().
class EagerStringDisk final : public StringDisk {
 public:
  EagerStringDisk() : StringDisk(0) {
    table_budget().include_small_records();
    table_budget().target_bytes = 0;
  }

  template <class Machine>
  void spill(Machine& machine) {
    while (machine.wants_compaction()) {
      machine.compact();
      work();
    }
  }
};

}  // namespace quorate::state
