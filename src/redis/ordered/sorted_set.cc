// SPDX-License-Identifier: Apache-2.0
#include "redis/ordered/sorted_set.h"

namespace quorate::redis::ordered {

void SortedSet::put(ScoredMember scored, std::optional<Score> old_score) {
  if (old_score.has_value()) {
    MemberCollection::put(scored.member, scored.score.bytes(), old_score->bytes());
  } else {
    MemberCollection::put(scored.member, scored.score.bytes(), std::nullopt);
  }
}

void SortedSet::erase_range(ElementRange span) {
  ASSERT(span.count == 0 || span.skip + span.count <= count);
  if (span.count == 0 || !has_rows() || !is_worth_a_scan(span.count, count)) {
    return for_each_row(score_index, SequenceSide::kFirst, span,
                        [this](const CollectionRows::Cursor& at) {
                          erase(ScoredMember::from_row_name(at.name()));
                        });
  }
  using Decision = CollectionRows::FilterDecision;
  const std::string first(score_index.at_rank(span.skip).name());
  const std::string last(score_index.at_rank(span.skip + span.count - 1).name());
  score_index.erase_filtered(first, [&](std::string_view name, std::string_view) {
    return name <= last ? Decision::kErase : Decision::kStop;
  });
  std::string row;
  members.erase_filtered({}, [&](std::string_view name, std::string_view score) {
    row.assign(score).append(member_of(name));
    return first <= row && row <= last ? Decision::kErase : Decision::kKeep;
  });
  count -= span.count;
}

std::optional<Score> SortedSet::score_of(std::string_view member) const {
  const std::optional<std::string_view> bytes = find(member);
  if (!bytes.has_value()) {
    return std::nullopt;
  }
  return Score::from_bytes(*bytes);
}

Score parse_score(const Call& call, size_t at, std::string_view error) {
  const std::optional<Score> score = Score::parse(call[at]);
  Call::require(score.has_value(), error);
  return *score;
}

bool ZaddOptions::parse_option(std::string_view word) {
  bool* option = nullptr;
  if (equals_ignore_case(word, "nx")) {
    option = &only_if_absent;
  } else if (equals_ignore_case(word, "xx")) {
    option = &only_if_present;
  } else if (equals_ignore_case(word, "gt")) {
    option = &only_greater;
  } else if (equals_ignore_case(word, "lt")) {
    option = &only_less;
  } else if (equals_ignore_case(word, "ch")) {
    option = &counts_changes;
  } else if (equals_ignore_case(word, "incr")) {
    option = &increments;
  }
  if (option != nullptr) {
    *option = true;
  }
  return option != nullptr;
}

void ZaddOptions::run(Call& call, std::span<const ScoredMember> members) const {
  SortedSet set(call, call[1]);
  const uint64_t count_before = set.count;
  uint64_t changes = 0;
  std::optional<Score> result;
  for (auto [member, score] : members) {
    const std::optional<Score> old_score = set.score_of(member);
    if (old_score.has_value() ? only_if_absent : only_if_present) {
      continue;
    }
    if (old_score.has_value()) {
      if (increments) {
        score = score + *old_score;
      }
      Call::require(score.is_number(), "ERR resulting score is not a number (NaN)");
      if ((only_greater && score <= *old_score) || (only_less && score >= *old_score)) {
        continue;
      }
    }
    result = score;
    if (score != old_score) {
      set.put({member, score}, old_score);
      ++changes;
    }
  }
  if (changes > 0) {
    save_and_notify(call, set, KeyspaceEventClass::kSortedSet, increments ? "zincr" : "zadd");
  }
  if (!increments) {
    return write_count(call, counts_changes ? changes : set.count - count_before);
  }
  if (result.has_value()) {
    call.reply.number(result->text(call.context.level));
  } else {
    call.reply.null();
  }
}

void MemberReplyWriter::write(std::string_view member, std::string_view score_text) const {
  if (with_scores_ && reply_.protocol() != 2) {
    reply_.array(2);
  }
  reply_.bulk(member);
  if (with_scores_) {
    reply_.number(score_text);
  }
}

void store_result(Call& call, SortedSet& result, std::string_view event) {
  if (result.count > 0) {
    save_and_notify(call, result, KeyspaceEventClass::kSortedSet, event);
  } else if (call.remove(result.key())) {
    call.notify(KeyspaceEventClass::kGeneric, "del", result.key());
  }
  write_count(call, result.count);
}

}  // namespace quorate::redis::ordered
