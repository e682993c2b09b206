// SPDX-License-Identifier: Apache-2.0
// Markers: the values with which the cache records that a key is being loaded, or what its backing
// store has answered. A marker is an ordinary string with a TTL, so any write to the key ends it.
// This file also names what the cache's clients wait for (verb/waiters.h), and what pops claim.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/codec.h"
#include "base/hash.h"
#include "kv/verbs/items.h"

namespace quorate::kv {

enum class Marker : uint8_t {
  kNone = 0,      // an ordinary value
  kLoading = 1,   // a client has the load token. The remaining markers need a backed keyspace
  kFetching = 2,  // the leader is reading the backing store
  kAbsent = 3,    // the key was deleted, or the backing store lacks it
  kFailed = 4,    // the backing store has returned an error, which follows the marker
};

inline constexpr std::string_view kMarkerPrefix("\x00\xffload!", 7);
inline constexpr size_t kMarkerBytes = kMarkerPrefix.size() + 1;
// The TTL of kAbsent and kFailed. Afterwards, a read asks the backing store again.
inline constexpr Duration kResultMarkerTtl = Duration::seconds(1);

[[nodiscard]] inline std::string value_of(Marker marker) {
  return std::string(kMarkerPrefix) + static_cast<char>(marker);
}

[[nodiscard]] inline Marker marker_of(std::string_view value) {
  if (value.size() < kMarkerBytes || !value.starts_with(kMarkerPrefix)) {
    return Marker::kNone;
  }
  const auto marker = static_cast<Marker>(value[kMarkerPrefix.size()]);
  const bool is_valid =
      value.size() == kMarkerBytes ? marker < Marker::kFailed : marker == Marker::kFailed;
  return is_valid ? marker : Marker::kNone;
}

// The subject of a client that waits until the key no longer has the marker.
[[nodiscard]] inline std::string marker_subject(Marker marker, KeyspaceId keyspace,
                                                std::string_view key) {
  std::string subject(1, static_cast<char>(marker));
  Writer(subject).id(keyspace);
  return subject.append(key);
}
[[nodiscard]] inline uint64_t marker_tag(std::string_view key) { return hash64(key); }

// The subject of a client that waits until CheckSaved has a result.
[[nodiscard]] inline std::string save_subject(KeyspaceId keyspace, Index index) {
  std::string subject = marker_subject(Marker::kNone, keyspace, {});
  Writer(subject).id(index);
  return subject;
}
[[nodiscard]] inline uint64_t save_tag(KeyspaceId keyspace) { return keyspace.value(); }

// The subject of a blocking pop, whose ready items are the elements of the key (state/claim.h).
inline constexpr uint8_t kElementsSubjectKind = 0x80;  // no Marker has this value
[[nodiscard]] inline std::string elements_subject(KeyspaceId keyspace, std::string_view key) {
  return marker_subject(static_cast<Marker>(kElementsSubjectKind), keyspace, key);
}

}  // namespace quorate::kv
