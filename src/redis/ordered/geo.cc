// SPDX-License-Identifier: Apache-2.0
// The geo commands. Distances use libm and may differ between machines. So a search that stores its
// result runs only on the leader, and the log gets an internal _GEOSTORE command with that result.
#include <map>
#include <string>
#include <vector>

#include "base/format.h"
#include "redis/families.h"
#include "redis/number/geohash.h"
#include "redis/ordered/sorted_set.h"

namespace quorate::redis::ordered {
namespace {

GeoPoint parse_point(const Call& call, size_t at) {
  const GeoPoint point{parse_score(call, at), parse_score(call, at + 1)};
  if (!point.is_in_bounds()) {
    Call::fail(str_format("ERR invalid longitude,latitude pair {},{}",
                          format_fixed(point.longitude, 6), format_fixed(point.latitude, 6)));
  }
  return point;
}

Score parse_unit(const Call& call, size_t at) {
  const std::optional<Score> unit = meters_per_unit(call[at]);
  Call::require(unit.has_value(), "ERR unsupported unit provided. please use M, KM, FT, MI");
  return *unit;
}

void write_coordinates(ReplyWriter& reply, GeoPoint point) {
  reply.array(2);
  reply.number(coordinate_text(point.longitude));
  reply.number(coordinate_text(point.latitude));
}

void geoadd(Call& call) {
  ZaddOptions zadd_options;
  size_t at = 2;
  for (; call.is_keyword(at, "nx") || call.is_keyword(at, "xx") || call.is_keyword(at, "ch");
       ++at) {
    zadd_options.parse_option(call[at]);
  }
  Call::require(at < call.size() && (call.size() - at) % 3 == 0 &&
                    !(zadd_options.only_if_absent && zadd_options.only_if_present),
                kSyntaxError);
  std::vector<ScoredMember> members;
  for (; at < call.size(); at += 3) {
    members.push_back({call[at + 2], parse_point(call, at).score()});
    call.maybe_yield(4);
  }
  zadd_options.run(call, members);
}

void geopos(Call& call) {
  const SortedSet set(call, call[1]);
  call.reply.array(call.size() - 2);
  for (const std::string_view member : call.arguments.subspan(2)) {
    const std::optional<Score> score = set.score_of(member);
    if (score.has_value()) {
      write_coordinates(call.reply, GeoPoint::from_score(*score));
    } else {
      call.reply.null_array();
    }
  }
}

void geohash(Call& call) {
  const SortedSet set(call, call[1]);
  call.reply.array(call.size() - 2);
  for (const std::string_view member : call.arguments.subspan(2)) {
    const std::optional<Score> score = set.score_of(member);
    if (score.has_value()) {
      call.reply.bulk(GeoPoint::from_score(*score).geohash());
    } else {
      call.reply.null();
    }
  }
}

void geodist(Call& call) {
  Call::require(call.size() <= 5, kSyntaxError);
  const Score unit = call.size() == 5 ? parse_unit(call, 4) : Score::of(1);
  const SortedSet set(call, call[1]);
  const std::optional<Score> from = set.score_of(call[2]);
  const std::optional<Score> to = set.score_of(call[3]);
  if (!from.has_value() || !to.has_value()) {
    return call.reply.null();
  }
  call.reply.bulk(
      distance_text(GeoPoint::from_score(*from).distance_to(GeoPoint::from_score(*to), unit)));
}

// ---- searches -----------------------------------------------------------------------------------

class GeoSearch {
 public:
  enum Syntax : uint8_t { kFromCoordinates, kFromMember, kGeosearchOptions };

  GeoSearch(Call& call, Syntax syntax);
  void run() const { target_.has_value() ? store(hits()) : write(hits()); }

 private:
  struct Hit {
    std::string row;
    Score distance;
  };
  // Each search result counts this many bytes against the command's memory budget, in addition to
  // the member's name. That includes the arguments that store() builds for the result.
  static constexpr uint64_t kHitBytes = 192;
  // The search results. The key is the distance times `sort_direction_`, which is 1 for ASC, -1 for
  // DESC and 0 for unsorted. Results with equal keys stay in the order in which they were found.
  using Hits = std::multimap<Score, Hit>;

  // These return the position after the arguments that they have parsed.
  size_t read_center(size_t at, Syntax syntax);
  size_t read_size(size_t at, bool is_box);
  size_t read_option(size_t at);
  size_t read_area_option(size_t at);
  void check_options() const;

  [[nodiscard]] Hits hits() const;
  void write(const Hits& hits) const;
  void store(const Hits& hits) const;

  Call& call_;
  const Syntax syntax_;
  const bool may_store_ = call_.command.may_change_state();
  const size_t key_at_ = syntax_ == kGeosearchOptions && may_store_ ? 2 : 1;
  const SortedSet set_{call_, call_[key_at_]};
  GeoArea area_;
  // The center is given as coordinates or as a member.
  std::optional<Syntax> center_syntax_;
  bool has_size_ = false;
  bool with_distance_ = false;
  bool with_score_ = false;
  bool with_coordinates_ = false;
  int64_t sort_direction_ = 0;
  uint64_t count_max_ = UINT64_MAX;
  bool stops_at_count_ = false;
  std::optional<std::string_view> target_;
  bool stores_distance_ = false;
};

GeoSearch::GeoSearch(Call& call, Syntax syntax) : call_(call), syntax_(syntax) {
  size_t at = key_at_ + 1;
  if (syntax != kGeosearchOptions) {
    at = read_center(at, syntax);
    if (syntax == kFromMember && !set_.found()) {
      at += 2;
    } else {
      at = read_size(at, false);
    }
  } else if (may_store_) {
    target_ = call[1];
  }
  while (at < call.size()) {
    at = read_option(at);
  }
  check_options();
  if (sort_direction_ == 0 && count_max_ != UINT64_MAX && !stops_at_count_) {
    sort_direction_ = 1;
  }
}

size_t GeoSearch::read_center(size_t at, Syntax syntax) {
  center_syntax_ = syntax;
  if (syntax == kFromCoordinates) {
    area_.center = parse_point(call_, at);
    return at + 2;
  }
  const std::optional<Score> score = set_.score_of(call_[at]);
  Call::require(score.has_value() || !set_.found(), "ERR could not decode requested zset member");
  area_.center = GeoPoint::from_score(score.value_or(Score()));
  return at + 1;
}

size_t GeoSearch::read_size(size_t at, bool is_box) {
  has_size_ = true;
  area_.is_box = is_box;
  area_.width =
      parse_score(call_, at++, is_box ? "ERR need numeric width" : "ERR need numeric radius");
  if (is_box) {
    area_.height = parse_score(call_, at++, "ERR need numeric height");
  } else {
    area_.height = area_.width;
  }
  Call::require(
      area_.width >= Score() && area_.height >= Score(),
      is_box ? "ERR height or width cannot be negative" : "ERR radius cannot be negative");
  area_.unit = parse_unit(call_, at);
  return at + 1;
}

size_t GeoSearch::read_option(size_t at) {
  if (call_.is_keyword(at, "withdist")) {
    with_distance_ = true;
  } else if (call_.is_keyword(at, "withhash")) {
    with_score_ = true;
  } else if (call_.is_keyword(at, "withcoord")) {
    with_coordinates_ = true;
  } else if (call_.is_keyword(at, "any")) {
    stops_at_count_ = true;
  } else if (call_.is_keyword(at, "asc") || call_.is_keyword(at, "desc")) {
    sort_direction_ = call_.is_keyword(at, "asc") ? 1 : -1;
  } else if (call_.is_keyword(at, "count")) {
    Call::require(call_.integer(++at) > 0, "ERR COUNT must be > 0");
    count_max_ = static_cast<uint64_t>(call_.integer(at));
  } else if (may_store_ && (call_.is_keyword(at, "storedist") ||
                            (syntax_ != kGeosearchOptions && call_.is_keyword(at, "store")))) {
    stores_distance_ = call_.is_keyword(at, "storedist");
    target_ = syntax_ == kGeosearchOptions ? call_[1] : call_[++at];
  } else {
    Call::require(syntax_ == kGeosearchOptions, kSyntaxError);
    return read_area_option(at);
  }
  return at + 1;
}

size_t GeoSearch::read_area_option(size_t at) {
  const size_t remaining_arguments = call_.size() - at - 1;
  if (call_.is_keyword(at, "frommember") && center_syntax_ != kFromCoordinates) {
    return read_center(at + 1, kFromMember);
  }
  if (call_.is_keyword(at, "fromlonlat") && remaining_arguments >= 2 &&
      center_syntax_ != kFromMember) {
    return read_center(at + 1, kFromCoordinates);
  }
  const bool is_box = call_.is_keyword(at, "bybox");
  Call::require((is_box ? remaining_arguments >= 3
                        : remaining_arguments >= 2 && call_.is_keyword(at, "byradius")) &&
                    (!has_size_ || area_.is_box == is_box),
                kSyntaxError);
  return read_size(at + 1, is_box);
}

void GeoSearch::check_options() const {
  if (target_.has_value() && (with_distance_ || with_score_ || with_coordinates_)) {
    Call::fail(std::string(syntax_ == kGeosearchOptions ? "ERR GEOSEARCHSTORE"
                                                        : "ERR STORE option in GEORADIUS") +
               " is not compatible with WITHDIST, WITHHASH and WITHCOORD options");
  }
  if (syntax_ == kGeosearchOptions && (!center_syntax_.has_value() || !has_size_)) {
    Call::fail(str_format(
        "ERR exactly one of {} can be specified for {}",
        center_syntax_.has_value() ? "BYRADIUS and BYBOX" : "FROMMEMBER or FROMLONLAT", call_[0]));
  }
  Call::require(!stops_at_count_ || count_max_ != UINT64_MAX,
                "ERR the ANY argument requires COUNT argument");
}

GeoSearch::Hits GeoSearch::hits() const {
  Hits found;
  for (const auto& [begin, end] : area_.covering_ranges()) {
    for (CollectionRows::Cursor at = set_.score_index.at_or_after(begin.bytes());
         at.valid() && Score::from_bytes(at.name()) < end &&
         !(stops_at_count_ && found.size() == count_max_);
         at.next()) {
      call_.maybe_yield(4);
      if (const auto distance =
              area_.distance_if_inside(GeoPoint::from_score(Score::from_bytes(at.name())))) {
        call_.charge_memory(kHitBytes + at.name().size());
        call_.maybe_yield(kSeekSteps);
        found.emplace(*distance * Score::of(sort_direction_),
                      Hit{std::string(at.name()), *distance});
      }
      if (found.size() > count_max_) {
        call_.refund_memory(kHitBytes + found.rbegin()->second.row.size());
        found.erase(std::prev(found.end()));
      }
    }
  }
  return found;
}

void GeoSearch::write(const Hits& hits) const {
  ReplyWriter& reply = call_.reply;
  reply.array(hits.size());
  for (const auto& [order, hit] : hits) {
    const auto [member, score] = ScoredMember::from_row_name(hit.row);
    if (const int extra_fields = with_distance_ + with_score_ + with_coordinates_;
        extra_fields > 0) {
      reply.array(1 + static_cast<size_t>(extra_fields));
    }
    reply.bulk(member);
    if (with_distance_) {
      reply.bulk(distance_text(hit.distance));
    }
    if (with_score_) {
      reply.integer(score.to_integer().value_or(0));
    }
    if (with_coordinates_) {
      write_coordinates(reply, GeoPoint::from_score(score));
    }
    call_.maybe_yield(4);
  }
}

void GeoSearch::store(const Hits& hits) const {
  std::vector<std::string> scores;
  scores.reserve(hits.size());
  std::vector<std::string_view> words = {
      "_geostore", *target_, syntax_ == kGeosearchOptions ? "geosearchstore" : "georadiusstore"};
  for (const auto& [order, hit] : hits) {
    const auto [member, score] = ScoredMember::from_row_name(hit.row);
    words.push_back(
        scores.emplace_back((stores_distance_ ? hit.distance : score).text(call_.context.level)));
    words.push_back(member);
    call_.maybe_yield();
  }
  if (const Outcome outcome = call_.run_nested(words, call_.reply); outcome != Outcome::kDone) {
    Call::abort_with(outcome);
  }
}

// The internal command `_GEOSTORE key event [score member ...]`, which replaces `key` by the result
// of a search. The log stores this command, so that followers need not compute distances.
void geostore(Call& call) {
  SortedSet result(call, call[1], Collection::kReplace);
  for (size_t at = 3; at < call.size(); at += 2) {
    result.put({call[at + 1], parse_score(call, at)}, result.score_of(call[at + 1]));
  }
  store_result(call, result, call[2]);
}

template <GeoSearch::Syntax kSyntax>
void geosearch(Call& call) {
  call.count_next_lookups(1);
  GeoSearch(call, kSyntax).run();
}

// Finds the keys of GEORADIUS and GEORADIUSBYMEMBER, whose options begin at argument kOptionsAt. If
// STORE is repeated, only the last one names the target.
template <size_t kOptionsAt>
void georadius_keys(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[1], rights::kRead});
  std::optional<std::string_view> target;
  for (size_t at = kOptionsAt; at + 1 < arguments.size(); ++at) {
    if (equals_ignore_case(arguments[at], "store") ||
        equals_ignore_case(arguments[at], "storedist")) {
      target = arguments[++at];
    }
  }
  if (target.has_value()) {
    uses.push_back({*target, rights::kWrite});
  }
}

constexpr uint32_t kGeoReadFlags = kReadOnly | kSpeculative;

constexpr Command kGeoCommands[] = {
    {"geoadd", -5, kWriteDenyOom | kBlindWrite, kOneKey, "geo", "3.2.0", kLevel1,
     "Adds members with their coordinates to a geospatial index.", geoadd},
    {"geopos", -2, kReadOnly, kOneKey, "geo", "3.2.0", kLevel1,
     "Returns the longitude and latitude of members of a geospatial index.", geopos},
    {"geohash", -2, kReadOnly, kOneKey, "geo", "3.2.0", kLevel1,
     "Returns the positions of members of a geospatial index as geohash strings.", geohash},
    {"geodist", -4, kGeoReadFlags, kOneKey, "geo", "3.2.0", kLevel1,
     "Computes how far apart two members of a geospatial index are.", geodist},
    {"geosearch", -7, kGeoReadFlags, kOneKey, "geo", "6.2.0", kLevel1,
     "Returns the members of a geospatial index that lie within a circle or a box.",
     geosearch<GeoSearch::kGeosearchOptions>},
    {"geosearchstore", -8, kWriteDenyOom | kBlindWrite | kSpeculative, kTargetAndSource, "geo",
     "6.2.0", kLevel1, "Like GEOSEARCH, but stores the result in a key.",
     geosearch<GeoSearch::kGeosearchOptions>},
    {"georadius",
     -6,
     kWriteDenyOom | kSpeculative,
     {1, 1, 1, georadius_keys<6>},
     "geo",
     "3.2.0",
     kLevel1,
     "Returns or stores the members of a geospatial index within a radius of a point.",
     geosearch<GeoSearch::kFromCoordinates>},
    {"georadius_ro", -6, kGeoReadFlags, kOneKey, "geo", "3.2.10", kLevel1,
     "Returns the members of a geospatial index within a radius of a point.",
     geosearch<GeoSearch::kFromCoordinates>},
    {"georadiusbymember",
     -5,
     kWriteDenyOom | kSpeculative,
     {1, 1, 1, georadius_keys<5>},
     "geo",
     "3.2.0",
     kLevel1,
     "Returns or stores the members of a geospatial index within a radius of a member.",
     geosearch<GeoSearch::kFromMember>},
    {"georadiusbymember_ro", -5, kGeoReadFlags, kOneKey, "geo", "3.2.10", kLevel1,
     "Returns the members of a geospatial index within a radius of a member.",
     geosearch<GeoSearch::kFromMember>},
    {"_geostore", -3, kWriteDenyOom | kBlindWrite | kInternal, kOneKey, "geo", "7.0.0", kLevel1,
     "Overwrites a key with the result of a geospatial search.", geostore},
};

}  // namespace
}  // namespace quorate::redis::ordered

std::span<const quorate::redis::Command> quorate::redis::geo_commands() {
  return ordered::kGeoCommands;
}
