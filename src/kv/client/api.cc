// SPDX-License-Identifier: Apache-2.0
// The functions of Api that are not inline. They map keys to Raft groups, check and submit Redis
// commands, and run operations that span several groups. Such an operation is split by group, and
// the results are merged when the last group has answered.
#include "kv/client/api.h"

#include <algorithm>
#include <map>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/when_all.h"
#include "state/batch.h"
#include "verb/gathered.h"

namespace quorate::kv {
namespace {

constexpr char kResponseTooLargeError[] = "the response would be too large; ask for fewer keys";
constexpr char kCrossGroupError[] = "the keys are in several groups: give them the same {tag}";

void add_to_total(const PutManyResult& part, PutManyResult& sum) {
  sum.count += part.count;
  sum.revision = part.revision;
}

void add_to_total(const DeleteResult& part, DeleteResult& sum) {
  sum.count += part.count;
  sum.revision = part.revision;
  sum.more = sum.more || part.more;
}

void add_to_total(const TouchResult& part, TouchResult& sum) {
  sum.count += part.count;
  sum.expires = part.expires;
}

void add_to_total(const AdminResult& part, AdminResult& sum) { sum.steps += part.steps; }

void add_to_total(const KeyspaceUsage& part, KeyspaceUsage& sum) {
  sum.keys += part.keys;
  sum.bytes += part.bytes;
  sum.expiring += part.expiring;
  sum.keys_max += part.keys_max;
  sum.bytes_max += part.bytes_max;
  sum.saved_bytes += part.saved_bytes;
}

// Wraps one group's part of a split request in Validated<>, the type for validated requests.
// REQUIRES: the whole request has been validated.
template <class Verb>
Validated<Verb> as_validated(const Verb& part) {
  return Validated<Verb>::of(part).value();  // cannot fail: a part is smaller than the whole
}

template <class Verb>
void send_gather_query(Proposer& proposer, Validated<Verb> query, const ReadOptions& options,
                       const std::vector<GroupId>& groups, WhenAll<GatheredAnswers>& all) {
  std::string body;
  encode(Query(*query), body);
  for (const GroupId group : groups) {
    verb::gather(proposer,
                 {.group = group,
                  .service = ServiceId::kKv,
                  .mode = options.mode,
                  .body = body,
                  .timeout = options.timeout,
                  .user_hash = user_hash_of(options.caller)},
                 all);
  }
}

// Decodes the answer of one group. An error is stored in `failure` and fails the whole request.
template <class T>
bool decode_part(const std::string& bytes, T& part, Status& failure) {
  Result<T> answer = result_of<T>({}, bytes);
  if (answer.ok()) {
    part = std::move(*answer);
  } else {
    failure = answer.status();
  }
  return answer.ok();
}

template <class T>
Result<T> value_or_failure(const Status& failure, T merged) {
  if (!failure.ok()) {
    return failure;
  }
  return merged;
}

// Adapts `done` to the callback of gather_pages(), which passes the status and the page separately.
template <class T>
auto page_callback(OnAnswer<T> done) {
  return [done = std::move(done)](const Status& failure, const T& page,
                                  const AnswerOrigin& origin) mutable {
    done(value_or_failure(failure, page), origin);
  };
}

std::string_view value_of(const Item& item) { return item.value; }
std::string_view value_of(const IndexHit& hit) { return hit.item.value; }

struct PageLimits {
  bool backwards = false;
  uint64_t items_max = 0;
  uint64_t bytes_max = 0;
};

template <class Request>
PageLimits page_limits_of(const Request& request) {
  return {request.backwards, effective_limit(request.limit, limits::kScanItemsMax),
          effective_limit(request.bytes_max, limits::kScanBytesMax)};
}

// Tells merge_pages() where a page type keeps its entries (`list`), and by which field of an entry
// they are sorted (`sort_key`).
template <class PageType, class EntryType>
struct PageAccessors {
  std::vector<EntryType> PageType::* list;
  std::string_view EntryType::* position;
};

// Merges one page from each group into a single sorted page. If a group has more entries, we only
// know its entries up to its resume position. So the result ends at the earliest resume position of
// any group. Entries beyond that are dropped here, and fetched again for the next page.
template <class PageType, class EntryType>
PageType merge_pages(const PageLimits& page_limits, std::vector<PageType> pages,
                     PageAccessors<PageType, EntryType> accessors) {
  const auto comes_before = [&](std::string_view left, std::string_view right) {
    return page_limits.backwards ? right < left : left < right;
  };
  PageType merged;
  std::vector<EntryType>& items = merged.*accessors.list;
  std::string_view earliest_resume;
  for (PageType& page : pages) {
    if (!page.resume.empty() &&
        (earliest_resume.empty() || comes_before(page.resume, earliest_resume))) {
      earliest_resume = page.resume;
    }
    items.insert(items.end(), (page.*accessors.list).begin(), (page.*accessors.list).end());
  }
  std::sort(items.begin(), items.end(), [&](const EntryType& left, const EntryType& right) {
    return comes_before(left.*accessors.position, right.*accessors.position);
  });
  const auto first_excess = std::ranges::find_if(items, [&](const EntryType& each) {
    return !earliest_resume.empty() && comes_before(earliest_resume, each.*accessors.position);
  });
  items.erase(first_excess, items.end());
  merged.resume = earliest_resume;
  uint64_t bytes = 0;
  for (size_t at = 0; at < items.size(); ++at) {
    if (at == page_limits.items_max || bytes >= page_limits.bytes_max) {
      items.resize(at);
      merged.resume = items.back().*accessors.position;
      break;
    }
    bytes += (items[at].*accessors.position).size() + value_of(items[at]).size();
  }
  return merged;
}

// Tells gather_pages() how to decode, merge and encode the pages that the groups return.
template <class PageType, class EntryType>
struct PageCodec {
  using Page = PageType;
  void decode(const std::string& bytes, PageType& page, Status& failure) const {
    (void)decode_part(bytes, page, failure);
  }
  [[nodiscard]] PageType merge(std::vector<PageType> pages) const {
    return merge_pages(page_limits, std::move(pages), accessors);
  }
  void encode(const PageType& page, std::string& out) const { kv::encode(Answer(page), out); }

  PageLimits page_limits;
  PageAccessors<PageType, EntryType> accessors;
};

// Merges the status of an index in one group into the list for the whole keyspace. The entry counts
// are summed. The index is "ready" only if it is ready in all groups, and it is "failed" if it has
// failed in any group, even while others are still building.
void merge_index_status(const IndexList::Index& part, IndexList& list) {
  const auto found = std::ranges::find_if(
      list.indexes, [&](const IndexList::Index& index) { return index.name == part.name; });
  if (found == list.indexes.end()) {
    list.indexes.push_back(part);
    return;
  }
  found->entries += part.entries;
  const auto stage_severity = [](IndexStage stage) {
    if (stage == IndexStage::kReady) {
      return 0;
    }
    if (stage == IndexStage::kBuilding) {
      return 1;
    }
    return 2;
  };
  if (stage_severity(part.stage) > stage_severity(found->stage)) {
    found->stage = part.stage;
    found->cursor = part.cursor;
  }
}

// True if the prefix contains a complete hash tag, so that all keys with it share one slot.
bool has_complete_hash_tag(std::string_view prefix) {
  const size_t open = prefix.find('{');
  const size_t close = open == std::string_view::npos ? open : prefix.find('}', open + 1);
  return close != std::string_view::npos && close > open + 1;
}

// The sum of the answers to a request that was split across groups.
template <class T>
struct SplitResult {
  static void add(SplitResult& total, const Result<T>& part, const AnswerOrigin& origin) {
    const Status& status = part.status();
    if (status.ok()) {
      total.has_success = true;
      add_to_total(*part, total.sum);
      if (total.failure.ok()) {
        merge_origin(origin, total.origin);
      }
    } else if (total.failure.ok() || info_of(total.failure.code()).retry == RetrySafety::kNo ||
               status.code() == Code::kUnknownOutcome) {
      total.failure = status;
      total.origin = origin;
    }
  }

  bool has_success = false;
  Status failure = {};
  T sum = {};
  AnswerOrigin origin = {};
};

// Returns the error for a batch that was applied in only some groups. A permanent error keeps its
// code, since a retry would fail again. Any other becomes kUnknownOutcome, since a retry can
// complete the batch.
Status partial_batch_error(const Status& failure) {
  if (info_of(failure.code()).retry == RetrySafety::kNo) {
    return failure.with_message(failure.message() + "; the batch was applied in only some groups");
  }
  return with_code(
      failure, Code::kUnknownOutcome,
      str_format("only part of the batch was applied: {}: ", info_of(failure.code()).name));
}

}  // namespace

template <class Verb>
void Api::split_write(std::vector<std::pair<GroupId, Verb>> parts, const WriteOptions& options,
                      DoneOf<Verb> done) {
  ASSERT(!parts.empty());
  if (parts.size() > 1 && !options.fence.none()) {
    done(Status(Code::kInvalidArgument, kCrossGroupError), {});
    return;
  }
  WriteOptions part_options = options;
  if (parts.size() > 1 && !options.key.none()) {
    // Each group deduplicates on its own. To detect a different batch that reuses the idempotency
    // key, record the key in every group of the keyspace. A group that this batch does not write to
    // gets a no-op (an empty SweepDeleted) that carries the key.
    //
    // A split batch records a value derived from the idempotency key. The original value could
    // clash with the record that an earlier, unsplit batch has left in just one group.
    part_options.key = options.key.for_epoch(UINT64_MAX);
    for (const GroupId group : groups_of(parts.front().second.keyspace, {})) {
      if (!std::ranges::contains(parts, group, &std::pair<GroupId, Verb>::first)) {
        send_internal_command(group, SweepDeleted{.limit = 0},
                              {.key = part_options.key, .timeout = part_options.timeout},
                              [](const Result<AdminResult>&, const AnswerOrigin&) {});
      }
    }
  }
  using Total = SplitResult<typename Verb::Answer>;
  WhenAll<Total> all;
  for (const auto& [group, part] : parts) {
    propose(group, as_validated(part), part_options, all.add(Total::add));
  }
  all.then([done = std::move(done)](Total& total) mutable {
    if (!total.failure.ok() && total.has_success) {
      total.failure = partial_batch_error(total.failure);
    }
    done(value_or_failure(total.failure, total.sum), total.origin);
  });
}

void Api::send_unless_growing(GroupId group, Validated<Put> put, const EncodedCommand& command,
                              const WriteOptions& options, DoneOf<Put> done) {
  const WriteOptions retained_options = {.session = options.session,
                                         .key = options.key,
                                         .timeout = options.timeout,
                                         .is_internal = options.is_internal};
  auto on_item = [this, group, value_bytes = put->value.size(), body = std::string(command.bytes),
                  level = command.level, retained_options, done = std::move(done)](
                     const Result<GetResult>& before, const AnswerOrigin& origin) mutable {
    if (before.ok() && value_bytes <= before->item.value_bytes) {
      send<PutResult>(group, {body, level}, retained_options, std::move(done));
    } else {
      done(proposer_.memory_shortage_error(ServiceId::kKv), origin);
    }
  };
  const Get query = {put->keyspace, put->key, false};
  const Result<Validated<Get>> get = Validated<Get>::of(query);
  const ReadOptions read_options = {.mode = {Consistency::kEventual, {}},
                                    .timeout = options.timeout};
  if (!try_serve_locally(group, *get, read_options, on_item)) {
    send_query(group, *get, read_options, std::move(on_item));
  }
}

void Api::put_many(const PutMany& command, const WriteOptions& options, DoneOf<PutMany> done) {
  const auto checked = check_request(command, options.caller, done);
  if (!checked) {
    return;
  }
  std::map<GroupId, PutMany> parts;
  for (const PutMany::Item& item : command.items) {
    PutMany& part = parts[group_of(command.keyspace, item.key)];
    part.keyspace = command.keyspace;
    part.if_all_absent = command.if_all_absent;
    part.items.push_back(item);
  }
  if (command.if_all_absent && parts.size() > 1) {
    done(Status(Code::kInvalidArgument, kCrossGroupError), {});
    return;
  }
  split_write<PutMany>({parts.begin(), parts.end()}, options, std::move(done));
}

template <class Verb>
void Api::split_keys(const Verb& command, const WriteOptions& options, DoneOf<Verb> done) {
  if (!check_request(command, options.caller, done)) {
    return;
  }
  Verb without_keys = command;
  without_keys.keys.clear();
  std::map<GroupId, Verb> parts;
  for (const std::string_view key : command.keys) {
    const GroupId group = group_of(command.keyspace, key);
    parts.try_emplace(group, without_keys).first->second.keys.push_back(key);
  }
  split_write<Verb>({parts.begin(), parts.end()}, options, std::move(done));
}

void Api::delete_many(const DeleteMany& command, const WriteOptions& options,
                      DoneOf<DeleteMany> done) {
  split_keys(command, options, std::move(done));
}

void Api::touch_many(const TouchMany& command, const WriteOptions& options,
                     DoneOf<TouchMany> done) {
  split_keys(command, options, std::move(done));
}

template <class Verb>
void Api::broadcast_to_range(const Verb& command, const Range& range, const WriteOptions& options,
                             DoneOf<Verb> done) {
  const auto checked = check_request(command, options.caller, done);
  if (!checked) {
    return;
  }
  std::vector<std::pair<GroupId, Verb>> parts;
  for (const GroupId group : groups_of(command.keyspace, range)) {
    parts.emplace_back(group, command);
  }
  split_write<Verb>(std::move(parts), options, std::move(done));
}

void Api::delete_range(const DeleteRange& command, const WriteOptions& options,
                       DoneOf<DeleteRange> done) {
  broadcast_to_range(command, command.range, options, std::move(done));
}

void Api::flush(const Flush& command, const WriteOptions& options, DoneOf<Flush> done) {
  broadcast_to_range(command, {}, options, std::move(done));
}

void Api::reset_fence(const ResetFence& command, const WriteOptions& options,
                      DoneOf<ResetFence> done) {
  broadcast_to_range(command, {}, options, std::move(done));
}

void Api::txn(const Txn& command, const WriteOptions& options, DoneOf<Txn> done) {
  const auto checked = check_request(command, options.caller, done);
  if (!checked) {
    return;
  }
  GroupId group;
  bool is_one_group = true;
  const auto add_key = [&](std::string_view key) {
    const GroupId key_group = group_of(command.keyspace, key);
    is_one_group = is_one_group && (group.none() || group == key_group);
    group = key_group;
  };
  for (const Compare& compare : command.compares) {
    add_key(compare.key);
  }
  for (const auto* ops : {&command.then, &command.otherwise}) {
    for (const Txn::Op& op : *ops) {
      std::visit([&](const auto& fields) { add_key(fields.key); }, op);
    }
  }
  if (!is_one_group) {
    done(Status(Code::kInvalidArgument, kCrossGroupError), {});
    return;
  }
  propose(group, *checked, options, std::move(done));
}

void Api::get_many(const GetMany& query, const ReadOptions& options, DoneOf<GetMany> done) {
  const auto checked = check_request(query, options.caller, done);
  if (!checked) {
    return;
  }
  std::map<GroupId, GetMany> parts;
  // For each key: its group, and its position in the query that goes to that group.
  std::vector<std::pair<GroupId, size_t>> positions;
  positions.reserve(query.keys.size());
  for (const std::string_view key : query.keys) {
    const GroupId group = group_of(query.keyspace, key);
    GetMany& part = parts[group];
    part.keyspace = query.keyspace;
    part.with_values = query.with_values;
    positions.emplace_back(group, part.keys.size());
    part.keys.push_back(key);
  }
  WhenAll<GatheredAnswers> all;
  // `merge` is called if the collected answers grow too large. Unlike a scan, get_many cannot
  // return a partial result, so the answers are freed and the request fails.
  all.total().merge = [](GatheredAnswers& gathered_answers) {
    gathered_answers.failure = Status(Code::kTooLarge, kResponseTooLargeError);
    std::vector<std::string>(gathered_answers.answers.size()).swap(gathered_answers.answers);
    gathered_answers.bytes = 0;
  };
  std::vector<GroupId> groups;
  for (const auto& [group, part] : parts) {
    groups.push_back(group);
    send_gather_query(proposer_, as_validated(part), options, {group}, all);
  }
  all.then([groups, positions = std::move(positions),
            done = std::move(done)](GatheredAnswers& gathered_answers) mutable {
    std::map<GroupId, GetManyResult> by_group;
    for (size_t at = 0; at < groups.size() && gathered_answers.failure.ok(); ++at) {
      (void)decode_part(gathered_answers.answers[at], by_group[groups[at]],
                        gathered_answers.failure);
    }
    GetManyResult items;
    size_t bytes = 0;  // the response limit also applies to the sum of all groups
    for (const auto& [group, position] : positions) {
      if (gathered_answers.failure.ok() && position >= by_group[group].items.size()) {
        gathered_answers.failure =
            Status(Code::kCorrupted, "the response of a group has too few items");
      }
      if (gathered_answers.failure.ok()) {
        items.items.push_back(by_group[group].items[position]);
        bytes += items.items.back().value.size();
      }
      if (gathered_answers.failure.ok() && bytes > limits::kRequestBytesMax) {
        gathered_answers.failure = Status(Code::kTooLarge, kResponseTooLargeError);
      }
    }
    done(value_or_failure(gathered_answers.failure, std::move(items)), gathered_answers.origin);
  });
}

void Api::scan(const Scan& query, const ReadOptions& options, DoneOf<Scan> done) {
  const auto checked = check_request(query, options.caller, done);
  if (!checked) {
    return;
  }
  const std::vector<GroupId> groups = groups_of(query.keyspace, query.range);
  if (groups.size() == 1) {
    send_query(groups.front(), *checked, options, std::move(done));
    return;
  }
  WhenAll<GatheredAnswers> all;
  auto finish =
      gather_pages(PageCodec<ScanPage, Item>{page_limits_of(query), {&ScanPage::items, &Item::key}},
                   page_callback(std::move(done)), all.total());
  send_gather_query(proposer_, *checked, options, groups, all);
  all.then(std::move(finish));
}

// ---- indexes ------------------------------------------------------------------------------------

void Api::create_index(const CreateIndex& command, const WriteOptions& options,
                       DoneOf<CreateIndex> done) {
  if (is_volatile(command.keyspace)) {
    return done(volatile_keyspace_error("indexes"), {});
  }
  if (command.unique && groups_of(command.keyspace, {}).size() > 1) {
    done(Status(Code::kInvalidArgument, "a unique index requires a keyspace with one partition"),
         {});
    return;
  }
  broadcast_to_range(command, {}, options, std::move(done));
}

void Api::drop_index(const DropIndex& command, const WriteOptions& options,
                     DoneOf<DropIndex> done) {
  broadcast_to_range(command, {}, options, std::move(done));
}

void Api::indexes(const Indexes& query, const ReadOptions& options, DoneOf<Indexes> done) {
  const auto checked = check_request(query, options.caller, done);
  if (!checked) {
    return;
  }
  WhenAll<GatheredAnswers> all;
  send_gather_query(proposer_, *checked, options, groups_of(query.keyspace, {}), all);
  all.then([done = std::move(done)](GatheredAnswers& gathered_answers) mutable {
    IndexList list;
    for (size_t at = 0; at < gathered_answers.answers.size() && gathered_answers.failure.ok();
         ++at) {
      IndexList part;
      if (decode_part(gathered_answers.answers[at], part, gathered_answers.failure)) {
        for (const IndexList::Index& index : part.indexes) {
          merge_index_status(index, list);
        }
      }
    }
    done(value_or_failure(gathered_answers.failure, std::move(list)), gathered_answers.origin);
  });
}

void Api::find_by_index(const Find& query, const ReadOptions& options, DoneOf<Find> done) {
  const auto checked = check_request(query, options.caller, done);
  if (!checked) {
    return;
  }
  const std::vector<GroupId> groups = groups_of(query.keyspace, {});
  if (groups.size() == 1) {
    send_query(groups.front(), *checked, options, std::move(done));
    return;
  }
  WhenAll<GatheredAnswers> all;
  auto finish =
      gather_pages(PageCodec<FindResult, IndexHit>{page_limits_of(query),
                                                   {&FindResult::hits, &IndexHit::sort_key}},
                   page_callback(std::move(done)), all.total());
  send_gather_query(proposer_, *checked, options, groups, all);
  all.then(std::move(finish));
}

void Api::stats(const Stats& query, const ReadOptions& options, DoneOf<Stats> done) {
  const auto checked = check_request(query, options.caller, done);
  if (!checked) {
    return;
  }
  using Total = SplitResult<KeyspaceUsage>;
  WhenAll<Total> all;
  for (const GroupId group : groups_of(query.keyspace, {})) {
    send_query(group, *checked, options, all.add(Total::add));
  }
  all.then([done = std::move(done)](Total& total) mutable {
    done(value_or_failure(total.failure, total.sum), total.origin);
  });
}

void Api::stats_of(GroupId group, const Stats& query, const ReadOptions& options,
                   DoneOf<Stats> done) {
  query_group(group, query, options, std::move(done));
}

void Api::changes(GroupId group, const Changes& query, const ReadOptions& options,
                  DoneOf<Changes> done) {
  if (state::is_volatile(group)) {
    return done(volatile_keyspace_error("watches"), {});
  }
  query_group(group, query, options, std::move(done));
}

void Api::read_change_feed(GroupId group, const ReadChangeFeed& query, const ReadOptions& options,
                           DoneOf<ReadChangeFeed> done) {
  query_group(group, query, {options.mode, options.timeout}, std::move(done));
}

template <class Verb>
void Api::query_group(GroupId group, const Verb& query, const ReadOptions& options,
                      DoneOf<Verb> done) {
  if (const auto checked = check_request(query, options.caller, done)) {
    send_query(group, *checked, options, std::move(done));
  }
}

void Api::set_partitions(KeyspaceId keyspace, const std::vector<GroupId>& partitions) {
  if (!partitions.empty()) {
    partitions_.resize(std::max<size_t>(partitions_.size(), keyspace.value() + 1));
    partitions_[keyspace.value()] = &*partition_layouts_.insert(partitions).first;
    if (keyspace.none()) {
      default_keyspace_group_ = partitions.size() == 1 ? partitions.front() : GroupId();
    }
  }
}

void Api::set_local_reads(KeyspaceId keyspace, bool has_local_reads) {
  if (has_local_reads) {
    local_read_keyspaces_.insert(keyspace);
  } else {
    local_read_keyspaces_.erase(keyspace);
  }
}

std::vector<GroupId> Api::raft_groups_of(KeyspaceId keyspace) const {
  std::vector<GroupId> groups = groups_of(keyspace, {});
  std::ranges::transform(groups, groups.begin(), state::raft_group_of);
  return groups;
}

Status volatile_keyspace_error(std::string_view feature) {
  return Status(Code::kInvalidArgument,
                "a volatile keyspace does not support " + std::string(feature));
}

const std::vector<GroupId>* Api::find_partitions(KeyspaceId keyspace) const {
  const uint32_t parent = parent_keyspace(keyspace).value();
  return parent < partitions_.size() ? partitions_[parent] : nullptr;
}

bool Api::has_absolute_expiry(const PutMany& command) {
  return std::ranges::any_of(command.items, [](const PutMany::Item& item) {
    return item.expiration.kind() == Expiration::Kind::kUntil;
  });
}

void Api::insert_fingerprint(RedisBatch batch, std::string& body) {
  batch.level = state::kBaselineLevel;
  batch.is_clock_skewed = false;
  std::string original = body;
  encode(batch, original);
  state::BatchCommand command;
  command.service = ServiceId::kKv;
  command.body = original;
  body.insert(0, state::begin_substitute(command));
}

void Api::send_internal_command(GroupId group, const Command& command, const WriteOptions& options,
                                DoneOf<SetKeyspace> done) {
  if (const Status status = check(command); !status.ok()) {
    return done(status, {});
  }
  std::string body;
  uint8_t level = encode(command, body);
  // The form of a tombstone depends on the level of the group, which only a command can raise.
  if (std::holds_alternative<DropKeyspace>(command)) {
    level = std::max(level, proposer_.active_level());
  }
  send<AdminResult>(group, {body, level}, options, std::move(done));
}

GroupId Api::group_by_key_slot(KeyspaceId keyspace, std::string_view key) const {
  return group_of_slot(keyspace, slot_of(key));
}

GroupId Api::only_group_of(KeyspaceId keyspace) const {
  if (keyspace.none() && !default_keyspace_group_.none()) {
    return default_keyspace_group_;
  }
  const auto* const found = find_partitions(keyspace);
  const size_t count = found == nullptr ? proposer_.groups() : found->size();
  if (count != 1) {
    return GroupId();
  }
  return group_of_slot(keyspace, 0);
}

// Each partition of a keyspace owns one contiguous range of hash slots.
GroupId Api::group_of_slot(KeyspaceId keyspace, uint16_t slot) const {
  const auto* const found = find_partitions(keyspace);
  if (found == nullptr) {
    return proposer_.group_of_slot(slot);
  }
  return (*found)[slot * found->size() / kSlots];
}

std::vector<GroupId> Api::groups_of(KeyspaceId keyspace, const Range& range) const {
  if (has_complete_hash_tag(range.begin) && range.end == prefix_end(range.begin)) {
    return {group_of(keyspace, range.begin)};
  }
  if (const auto* const found = find_partitions(keyspace); found != nullptr) {
    const std::set<GroupId> distinct(found->begin(), found->end());
    return {distinct.begin(), distinct.end()};
  }
  std::vector<GroupId> groups;
  for (uint32_t number = 1; number <= proposer_.groups(); ++number) {
    groups.emplace_back(number);
  }
  return groups;
}

// ---- Redis commands -----------------------------------------------------------------------------

Status Api::check_permission(const Caller* caller, KeyspaceId keyspace,
                             const redis::Command& command, redis::Arguments arguments) {
  if ((command.flags & redis::kInternal) != 0) {
    return Status(Code::kInvalidArgument, "there is no such command");
  }
  if (caller == nullptr) {
    return Status::success();
  }
  const Caller::AccessScope scope{static_cast<uint8_t>(ServiceId::kKv), keyspace.value()};
  if (const uint8_t categories = redis::deniable_categories(command.flags, command.group);
      categories != 0 && !caller->is_allowed(categories, scope, "")) {
    return permission_error(*caller, command.name, "");
  }
  redis::KeyUses uses;
  command.add_keys(arguments, uses);
  if ((command.flags & redis::kAllKeys) != 0) {
    uses.push_back({"", command.may_change_state() ? rights::kWrite : rights::kRead});
  }
  for (const redis::KeyUse& use : uses) {
    if (use.rights != 0 && !caller->is_allowed(use.rights, scope, use.key)) {
      return permission_error(*caller, command.name, use.key);
    }
  }
  // Even for a command without keys, the caller must have at least one grant in the keyspace. If
  // the check above has passed for some key, such a grant exists and need not be looked up.
  const bool lacks_any_grant =
      std::ranges::all_of(uses, [](const redis::KeyUse& use) { return use.rights == 0; }) &&
      caller->grants_in(scope).empty();
  if (lacks_any_grant) {
    return permission_error(*caller, command.name, "");
  }
  return Status::success();
}

redis::ClientAccess Api::client_access_of(const Caller* caller, KeyspaceId keyspace, uint16_t slot,
                                          bool with_grants) const {
  const auto* const found = find_partitions(keyspace);
  const auto partition_count =
      found == nullptr ? proposer_.groups() : static_cast<uint32_t>(found->size());
  const uint32_t partition = partition_of_slot(slot, partition_count);
  redis::ClientAccess access{.first_slot = first_slot_of(partition, partition_count),
                             .end_slot = first_slot_of(partition + 1, partition_count)};
  if (caller == nullptr) {
    return access;
  }
  const Caller::AccessScope scope{static_cast<uint8_t>(ServiceId::kKv), keyspace.value()};
  access.is_restricted_to_grants = !caller->is_allowed(redis::kReadWrite, scope, "");
  if (with_grants) {
    access.user = caller->name();
    access.denied_categories = caller->denied_categories(scope);
    for (const Caller::Grant* const grant : caller->grants_in(scope)) {
      access.grants.push_back({grant->prefix, grant->rights});
    }
  } else if (access.is_restricted_to_grants && caller->is_allowed(rights::kRead, scope, "")) {
    access.grants.push_back({"", rights::kRead});  // SORT checks for read access to all keys
  }
  return access;
}

void Api::propose_request(GroupId group, const TranslatedRequest& request,
                          const WriteOptions& options,
                          UniqueFunction<void(const TranslatedResult&, const AnswerOrigin&)> done) {
  const RedisTranslator translator(request);
  propose_redis_batch(
      group, translator.batch(), options,
      [decoder = translator.decoder(), done = std::move(done)](
          const Result<RedisBatchResult>& result, const AnswerOrigin& origin) mutable {
        done(result.ok() ? decoder.decode(*result) : TranslatedResult(result.status()), origin);
      });
}

void Api::query_redis_batch(GroupId group, const RedisBatch& query, const ReadOptions& options,
                            DoneOf<RedisBatch> done) {
  if (const auto checked = check_request(query, nullptr, done)) {
    send_query(group, *checked, options, std::move(done));
  }
}

void Api::renew_subscriptions(GroupId group, const RenewSubscriptions& query,
                              DoneOf<RenewSubscriptions> done) {
  std::string body;
  encode(Query(query), body);
  proposer_.heartbeat({.group = group, .service = ServiceId::kKv, .mode = {}, .body = body},
                      [done = std::move(done)](const Status& status, std::string_view answer,
                                               const AnswerOrigin& origin) mutable {
                        done(result_of<AdminResult>(status, answer), origin);
                      });
}

}  // namespace quorate::kv
