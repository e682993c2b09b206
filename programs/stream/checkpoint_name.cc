// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/checkpoint_name.h"

#include <algorithm>

#include "base/text.h"
#include "programs/stream/checkpoint_file.h"

namespace quorate::stream {
namespace {

constexpr std::string_view kOneMachine = "checkpoint";
constexpr std::string_view kPart = "-part";

bool is_needed(const CheckpointName& file, const CheckpointName& by) {
  const bool is_between = by.first <= file.number && file.number < by.number;
  // Files that were joined have the number of the last one of them.
  const bool begins_it = file.number != by.first || file.first == 0;
  return file == by || (file.is_part && by.first != 0 && is_between && begins_it);
}

}  // namespace

std::string CheckpointName::text() const {
  return (attempt == 0 ? std::string(kOneMachine) : std::to_string(attempt)) + "-" +
         std::to_string(number) + (first == 0 ? "" : "-" + std::to_string(first)) +
         (is_part ? std::string(kPart) : "");
}

std::optional<CheckpointName> CheckpointName::parse(std::string_view text) {
  CheckpointName name;
  if (text.ends_with(kPart)) {
    name.is_part = true;
    text.remove_suffix(kPart.size());
  }
  uint64_t* const numbers[] = {&name.attempt, &name.number, &name.first};
  size_t count = 0;
  while (count < std::size(numbers)) {
    const std::string_view word = text.substr(0, text.find('-'));
    if (!(count == 0 && word == kOneMachine) && !read_whole(word, *numbers[count])) {
      return std::nullopt;
    }
    ++count;
    if (word.size() == text.size()) {
      return count < 2 ? std::nullopt : std::optional(name);
    }
    text.remove_prefix(word.size() + 1);
  }
  return std::nullopt;
}

std::vector<std::string> needless_files(const std::vector<std::string>& files,
                                        const std::vector<std::string>& kept, uint64_t attempt) {
  std::vector<CheckpointName> needing;
  for (const std::string& text : kept) {
    if (const auto name = CheckpointName::parse(text)) {
      needing.push_back(*name);
    }
  }
  std::vector<std::string> needless;
  for (const std::string& text : files) {
    const bool is_draft = text.ends_with(kDraft);
    const auto name = CheckpointName::parse(
        std::string_view(text).substr(0, text.size() - (is_draft ? kDraft.size() : 0)));
    const auto needs_it = [&](const CheckpointName& one) { return is_needed(*name, one); };
    if (!name || name->attempt > attempt) {
      continue;
    }
    // A draft of an earlier attempt will never be whole. This attempt may be writing its own.
    if (is_draft ? name->attempt < attempt
                 : std::none_of(needing.begin(), needing.end(), needs_it)) {
      needless.push_back(text);
    }
  }
  return needless;
}

}  // namespace quorate::stream
