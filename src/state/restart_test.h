// SPDX-License-Identifier: Apache-2.0
// Test support: restores a new machine from a snapshot of another, as a node restart does, and
// feeds machines damaged snapshots.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "state/machine.h"
#include "state/registry.h"

namespace quorate::state {

// Restores `fresh` from a snapshot of `machine` and replaces it. Returns the transcript output.
inline std::string restart(std::unique_ptr<AnyMachine>& machine,
                           std::unique_ptr<AnyMachine> fresh) {
  std::string image;
  {
    const std::unique_ptr<SnapshotSource> source = machine->freeze();
    while (source->next(64, image)) {
    }
  }
  fresh->restore_begin();
  for (size_t at = 0; at < image.size(); at += 7) {
    if (Status status = fresh->restore_piece(std::string_view(image).substr(at, 7)); !status.ok()) {
      return status.to_string();
    }
  }
  if (Status status = fresh->restore_end(); !status.ok()) {
    return status.to_string();
  }
  fresh->check_invariants();
  const bool is_same = fresh->digest() == machine->digest();
  machine = std::move(fresh);
  return is_same ? "restored, the digest is the same" : "restored, the digest differs";
}

// The steps that apply_with_twin() has measured.
inline uint64_t measured_steps = 0;

// Applies a command to `machine` by calling `apply(machine)`, and returns the result. Checks that a
// replica that was just restored from a snapshot, `twin`, counts the same steps for that command.
template <class M, class Apply>
auto apply_with_twin(M& machine, M& twin, const Apply& apply) {
  std::string image;
  for (const auto source = machine.freeze(); source->next(4'096, image);) {
  }
  twin.restore_begin();
  EXPECT_TRUE(twin.restore_piece(image).ok() && twin.restore_end().ok());
  const uint64_t twin_before = twin.steps();
  (void)apply(twin);
  const uint64_t before = machine.steps();
  auto result = apply(machine);
  EXPECT_EQ(machine.steps() - before, twin.steps() - twin_before);
  measured_steps += machine.steps() - before;
  return result;
}

// Checks the total steps of the commands that `run` passes to apply_with_twin().
template <class Run>
void expect_steps(uint64_t expected, const Run& run) {
  measured_steps = 0;
  run();
  EXPECT_EQ(measured_steps, expected)
      << "Steps are part of the log's format (docs/formats/service.md). Update this number only if "
         "the test's commands have changed, or if the format level has not been released.";
}

// Checks that a truncated image is rejected and leaves the machine empty.
template <class State>
void expect_cut_images_to_be_refused(State& state) {
  std::string image;
  {
    const std::unique_ptr<SnapshotSource> source = state.freeze();
    while (source->next(4'096, image)) {
    }
  }
  for (size_t cut = 0; cut < image.size(); ++cut) {
    State fresh;
    fresh.restore_begin();
    Status status = fresh.restore_piece(std::string_view(image).substr(0, cut));
    if (status.ok()) {
      status = fresh.restore_end();
    }
    EXPECT_FALSE(status.ok()) << cut;
    EXPECT_EQ(fresh.digest(), 0u) << cut;
    fresh.check_invariants();
  }
}

}  // namespace quorate::state
