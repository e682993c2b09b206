// SPDX-License-Identifier: Apache-2.0
// The verbs about whole regions: settings, and what the nodes keep.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/caller.h"
#include "base/limits.h"
#include "service/cache/answers.h"
#include "service/cache/value_verbs.h"
#include "verb/rules.h"

namespace quorate::service::cache {

inline constexpr Rule kOwnRegion = {.min = 1,
                                    .max = limits::kNameBytesMax,
                                    .text = kRegion.text,
                                    .example = R"("sessions")",
                                    .resource = Resource::kName};

// Settings decide where the values of a whole keyspace come from, and make nodes connect to other
// servers. A right over a prefix is not enough for that, even if the name of the region has it.
// Only a right over all names contains the empty one.
inline void need_all_regions(auto& needs) { needs.name(rights::kAdmin, ""); }

struct Configure {
  using Answer = Configured;
  static constexpr Verb kVerb = {
      .name = "configure",
      .text = "Create a region, or change its settings. Settings that are not given stay.",
      .rights = rights::kAdmin,
      .http = "PUT /v1/caches/{region}",
      .word = "set",
      .reply = "ok",
      .said = "{created?created:changed}"};
  static constexpr Rule kEntries = {.min = 1,
                                    .text = "Most values that each node keeps in memory (100000).",
                                    .example = "1000",
                                    .word = "entries"};
  static constexpr Rule kBytes = {.min = 1,
                                  .text = "Most bytes that each node keeps in memory (64 MiB).",
                                  .example = "67108864",
                                  .word = "bytes"};
  static constexpr Rule kEviction = {
      .text = "Which value leaves first: s3-fifo (read once) or lru (not read for longest).",
      .example = R"("s3-fifo")"};
  static constexpr Rule kTtlOfRegion = {
      .text = "How long values are valid that are stored without a TTL; 0: for ever (0).",
      .example = R"("10m")"};
  static constexpr Rule kBacking = {
      .text =
          "Where the values are: keyspace (in the log), none (only in the memory of the "
          "nodes), or redis. Cannot change once the region has settings.",
      .example = R"("redis")"};
  static constexpr Rule kRedis = {
      .max = 1'000,
      .text = "The Redis server: redis://[user:password@]host[:port][/database].",
      .example = R"("redis://10.0.0.7:6379/0")"};
  static constexpr Rule kWriteBack = {
      .max = 3'600'000,
      .text =
          "Writes are answered before they are saved, which is done after this time; a crash "
          "loses those that were not. 0: saved first (0).",
      .example = R"("1s")",
      .word = "writeback"};
  std::string_view region = {};
  std::optional<uint64_t> entries_max = {};
  std::optional<uint64_t> bytes_max = {};
  std::optional<coherence::Eviction> eviction = {};
  std::optional<Duration> ttl = {};
  std::optional<BackingKind> backing = {};
  std::optional<std::string_view> redis = {};
  std::optional<Duration> write_back = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kOwnRegion);
    io("entries_max", self.entries_max, kEntries);
    io("bytes_max", self.bytes_max, kBytes);
    io("eviction", self.eviction, kEviction);
    io("ttl", self.ttl, kTtlOfRegion);
    io("backing", self.backing, kBacking);
    io("redis", self.redis, kRedis);
    io("write_back", self.write_back, kWriteBack);
  }
  void need(auto& needs) const { need_all_regions(needs); }
  bool operator==(const Configure&) const = default;
};

struct Drop {
  using Answer = Removed;
  static constexpr Verb kVerb = {
      .name = "drop",
      .text = "Forget the settings of a region. Its keyspace and its saved values stay.",
      .rights = rights::kAdmin,
      .http = "DELETE /v1/caches/{region}",
      .reply = "ok",
      .said = "removed"};
  static constexpr Rule kForce = {.text = "Give up values that write_back cannot save."};
  std::string_view region = {};
  bool force = false;
  static void fields(auto& self, auto& io) {
    io("region", self.region, kOwnRegion);
    io("force", self.force, kForce);
  }
  void need(auto& needs) const { need_all_regions(needs); }
  bool operator==(const Drop&) const = default;
};

struct Info {
  using Answer = RegionInfo;
  static constexpr Verb kVerb = {
      .name = "info",
      .text = "Settings of a region, and what the nodes keep and did for it.",
      .rights = rights::kRead,
      .http = "GET /v1/caches/{region}"};
  std::string_view region = {};
  static constexpr void fields(auto& self, auto& io) { io("region", self.region, kOwnRegion); }
  bool operator==(const Info&) const = default;
};

// For backups. The answer has the passwords of Redis servers.
struct ListSettings {
  using Answer = SettingsPage;
  static constexpr Verb kVerb = {
      .name = "settings",
      .text = "The regions that have settings, with all that a backup needs of them.",
      .rights = rights::kAdmin,
      .http = "GET /v1/caches"};
  static constexpr Rule kAfter = {.max = limits::kNameBytesMax,
                                  .text = "The last region of the page before."};
  std::string_view after = {};
  static void fields(auto& self, auto& io) { io("after", self.after, kAfter); }
  void need(auto& needs) const { need_all_regions(needs); }
  bool operator==(const ListSettings&) const = default;
};

}  // namespace quorate::service::cache
