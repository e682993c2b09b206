// SPDX-License-Identifier: Apache-2.0
// Test support: moves a machine through a snapshot into a new one, like a restart of a node, and
// shows it damaged snapshots.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "state/machine.h"
#include "state/registry.h"

namespace quorate::state {

// Returns the result for a transcript.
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

// An image that is cut short is refused, and leaves an empty machine.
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
