# SPDX-License-Identifier: Apache-2.0
"""A GoogleTest program with every kind of verdict."""

import subprocess

import pytest

PROGRAM = """
#include <gtest/gtest.h>
#include <csignal>
#include <cstdlib>
#include <fstream>
TEST(suite, passes) { printf("no line end"); }
TEST(suite, fails) { EXPECT_EQ(1, 2); }
TEST(suite, skips) { GTEST_SKIP() << "no gpu"; }
TEST(suite, DISABLED_fails) { FAIL(); }
TEST(suite, segfaults) { raise(SIGSEGV); }
TEST(suite, exits) { exit(0); }
TEST(suite, needs_the_one_before) {
  EXPECT_FALSE(std::getenv("GTEST_TOTAL_SHARDS"));
}
class values : public testing::TestWithParam<int> {};
TEST_P(values, are_small) { EXPECT_LT(GetParam(), 2); }
INSTANTIATE_TEST_SUITE_P(all, values, testing::Values(0, 1, 2));
"""
VERDICTS = {
    "suite.passes": "passed",
    "suite.fails": "failed",
    "suite.skips": "skipped",
    "suite.DISABLED_fails": "skipped",
    "suite.segfaults": "crashed",
    "suite.exits": "crashed",
    "suite.needs_the_one_before": "passed",
    "all/values.are_small/0": "passed",
    "all/values.are_small/1": "passed",
    "all/values.are_small/2": "failed",
}


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    folder = tmp_path_factory.mktemp("gtest")
    (folder / "a.cc").write_text(PROGRAM)
    subprocess.run(
        [
            "c++",
            "-O0",
            "-o",
            folder / "a_test",
            folder / "a.cc",
            "-lgtest",
            "-lgtest_main",
            "-lpthread",
        ],
        check=True,
    )
    return folder / "a_test"
