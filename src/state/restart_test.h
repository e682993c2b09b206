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
inline std::string restart(std::unique_ptr<Hosted>& machine, std::unique_ptr<Hosted> fresh) {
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
