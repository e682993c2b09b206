// SPDX-License-Identifier: Apache-2.0
// Tests of the mapping of a real file.
#include "os/mapping.h"

#include <gtest/gtest.h>
#include <sys/mman.h>
#include <unistd.h>

#include <string>

#include "os/file.h"

namespace quorate::os {
namespace {

TEST(mapping, it_shows_later_writes_and_its_views_outlast_the_descriptor_and_many_reads) {
  const int descriptor = ::memfd_create("mapping", MFD_CLOEXEC);
  const Result<std::unique_ptr<env::Mapping>> mapping = map_file(descriptor, 0, 16 << 20);
  ASSERT_TRUE(mapping.ok());
  ASSERT_TRUE(write_all(descriptor, 4'090, {"across two pages", std::string(4 << 20, 'x')}).ok());
  ::close(descriptor);
  const Result<env::Mapping::Range> range = (*mapping)->load(4'090, 16);
  ASSERT_TRUE(range.ok());
  for (uint64_t offset = 0; offset < 4 << 20; offset += 1 << 16) {
    ASSERT_TRUE((*mapping)->load(offset, 1 << 16).ok());
  }
  EXPECT_EQ(range->bytes, "across two pages");
  EXPECT_FALSE((*mapping)->load((16 << 20) - 1, 2).ok());
}

}  // namespace
}  // namespace quorate::os
