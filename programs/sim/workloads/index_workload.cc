// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/index_workload.h"

#include <algorithm>
#include <memory>

#include "base/format.h"
#include "kv/verbs/index_key.h"
#include "kv/verbs/json_field.h"

namespace quorate::sim {
namespace {

constexpr kv::KeyspaceId kKeyspace{7};
constexpr GroupId kKeyspaceGroup{1};
constexpr Duration kTimeout = Duration::seconds(1);
// A process may die before it responds.
constexpr Duration kClientStepTimeout = Duration::millis(1'500);
constexpr uint64_t kDocuments = 16;
constexpr uint64_t kDocumentOwners = 4;
constexpr uint64_t kBadges = 24;
constexpr uint64_t kChangesPerPage = 3;
constexpr const char* kOwnerField = "owner";
constexpr const char* kBadgeField = "badge";

std::string encode_field(std::string_view value, std::string_view field) {
  std::string encoded;
  (void)kv::append_ordered(kv::find_field(value, field), encoded);
  return encoded;
}

}  // namespace

IndexWorkload::IndexWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().index_clients),
      clients_(cluster.plan().index_clients),
      needs_badge_index_(prng_.bernoulli(3, 4)) {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i;
  }
}

void IndexWorkload::start() {
  for (Client& client : clients_) {
    schedule_next(client);
  }
}

void IndexWorkload::schedule_next(Client& client) {
  const uint64_t step = ++client.step;
  // The watcher (client 0) sometimes sleeps until the group has dropped the changes that it has not
  // read yet. This tests restarting a watch.
  const bool sleeps = client.number == 0 && !stopped_ && prng_.bernoulli(1, 30);
  const Duration delay_max = sleeps ? Duration::seconds(4) : cluster_.plan().think_time * 2;
  world_.schedule_after(Duration::nanos(prng_.between(0, delay_max.nanos())),
                        [this, &client, step] {
                          if (client.step == step) {
                            begin_operation(client);
                          }
                        });
}

void IndexWorkload::finish_step(Client& client, uint64_t step) {
  if (client.step == step) {
    schedule_next(client);
  }
}

LockFrontend* IndexWorkload::random_lock_frontend() {
  NodeId node;
  LockFrontend* const frontend = random_frontend<LockFrontend>(node);
  if (frontend != nullptr) {
    frontend->kv().set_partitions(kKeyspace, {kKeyspaceGroup});
  }
  return frontend;
}

void IndexWorkload::begin_operation(Client& client) {
  // The watcher (client 0) keeps running after the other clients have stopped, because it must also
  // see writes that are acknowledged late.
  if (stopped_ && idle() && client.number != 0) {
    return;
  }
  const uint64_t step = ++client.step;
  world_.schedule_after(kClientStepTimeout, [this, &client, step] { finish_step(client, step); });
  LockFrontend* const frontend = random_lock_frontend();
  if (frontend == nullptr) {
    schedule_next(client);
  } else if (client.number == 0) {
    if (watch_is_compacted_) {
      restart_watch(client, *frontend);
    } else {
      watch(client, *frontend);
    }
  } else if (needs_badge_index_ || prng_.bernoulli(1, 16)) {
    create_or_drop_index(client, *frontend);
  } else if (stopped_ || prng_.bernoulli(1, 3)) {
    compare_index_with_scan(client, *frontend);
  } else {
    write(client, *frontend);
  }
}

state::ReadMode IndexWorkload::random_read_mode() {
  state::ReadMode mode;
  switch (prng_.below(4)) {
    case 0: mode.consistency = state::Consistency::kFollower; break;
    case 1: mode.consistency = state::Consistency::kEventual; break;
    default: break;
  }
  return mode;
}

// ---- writing ------------------------------------------------------------------------------------

void IndexWorkload::write(Client& client, LockFrontend& frontend) {
  const std::string key = "d" + std::to_string(prng_.below(kDocuments));
  const uint64_t step = client.step;
  if (prng_.bernoulli(1, 5)) {
    frontend.kv().write(kv::Delete{.keyspace = kKeyspace, .key = key}, {.timeout = kTimeout},
                        [this, &client, step, key](const Result<kv::DeleteResult>& removed,
                                                   const state::AnswerOrigin&) {
                          if (removed.ok() && removed->count == 1) {
                            record_write(removed->revision, {key, ""});
                          }
                          finish_step(client, step);
                        });
    return;
  }
  std::string value = R"({"owner":"o)" + std::to_string(prng_.below(kDocumentOwners)) +
                      R"(","badge":)" + std::to_string(prng_.below(kBadges));
  if (prng_.bernoulli(1, 6)) {  // long enough to be stored compressed
    value += R"(,"text":")" + std::string(1'500, 'x') + '"';
  }
  value += '}';
  frontend.kv().write(kv::Put{.keyspace = kKeyspace, .key = key, .value = value},
                      {.timeout = kTimeout},
                      [this, &client, step, document = Document(key, value)](
                          const Result<kv::PutResult>& written, const state::AnswerOrigin&) {
                        if (written.ok()) {
                          record_write(written->revision, document);
                        } else if (written.status().code() == Code::kAlreadyExists) {
                          world_.count("document_not_unique");
                        }
                        finish_step(client, step);
                      });
}

void IndexWorkload::record_write(Revision revision, const Document& document) {
  world_.count("document_written");
  newest_revision_ = std::max(newest_revision_, revision);
  if (revision <= watch_start_) {
    return;  // the watch has restarted after this revision, so it need not see it
  }
  acknowledged_writes_[revision] = document;
  if (revision <= watched_through_) {
    check_no_missed_changes(Revision(revision.value() - 1), revision);
  }
}

void IndexWorkload::create_or_drop_index(Client& client, LockFrontend& frontend) {
  const uint64_t step = client.step;
  auto done = [this, &client, step](const Result<kv::AdminResult>& result,
                                    const state::AnswerOrigin&) {
    needs_badge_index_ = needs_badge_index_ && !result.ok();
    if (result.ok() && result->steps != 0) {
      world_.count("index_declared");
      count_building_indexes();
    }
    finish_step(client, step);
  };
  if (needs_badge_index_) {
    frontend.kv().send_internal_command(kKeyspaceGroup, kv::SetCompression{kKeyspace, 1, 1'024},
                                        {.timeout = kTimeout}, [](const auto&, const auto&) {});
  }
  if (!needs_badge_index_ && !stopped_ && prng_.bernoulli(1, 3)) {
    frontend.kv().drop_index({.keyspace = kKeyspace, .index = kOwnerField}, {.timeout = kTimeout},
                             done);
  } else if (!needs_badge_index_ && prng_.bernoulli(1, 2)) {
    frontend.kv().create_index({.keyspace = kKeyspace, .index = kOwnerField, .path = kOwnerField},
                               {.timeout = kTimeout}, done);
  } else {
    frontend.kv().create_index(
        {.keyspace = kKeyspace, .index = kBadgeField, .path = kBadgeField, .unique = true},
        {.timeout = kTimeout}, done);
  }
}

// Counts how often an index is seen while it is still being built. The count shows whether the
// simulation really covers building an index during concurrent writes.
void IndexWorkload::count_building_indexes() {
  LockFrontend* const frontend = random_lock_frontend();
  if (frontend == nullptr) {
    return;
  }
  frontend->kv().indexes({.keyspace = kKeyspace}, {.timeout = kTimeout},
                         [this](const Result<kv::IndexList>& list, const state::AnswerOrigin&) {
                           if (!list.ok()) {
                             return;
                           }
                           for (const kv::IndexList::Index& index : list->indexes) {
                             if (index.stage == kv::IndexStage::kBuilding) {
                               world_.count("index_seen_building");
                             }
                           }
                         });
}

// ---- comparing an index with a scan -------------------------------------------------------------

void IndexWorkload::compare_index_with_scan(Client& client, LockFrontend& frontend) {
  const state::ReadMode mode = random_read_mode();
  auto comparison = std::make_shared<IndexScanComparison>();
  comparison->index = prng_.bernoulli(1, 2) ? kOwnerField : kBadgeField;
  comparison->min_revision =
      mode.consistency == state::Consistency::kEventual ? Revision() : newest_revision_;
  const uint64_t step = client.step;
  const auto on_response = [this, &client, step](IndexScanComparison& results) {
    if (--results.pending_responses == 0) {
      end_comparison(results);
      finish_step(client, step);
    }
  };
  // Send the index lookup and the scan together, so that they usually see the same revision.
  frontend.kv().find_by_index(
      {.keyspace = kKeyspace, .index = comparison->index}, {.mode = mode, .timeout = kTimeout},
      [this, comparison, on_response](const Result<kv::FindResult>& hits,
                                      const state::AnswerOrigin&) {
        record_hits(*comparison, hits.status(), hits.ok() ? *hits : kv::FindResult());
        on_response(*comparison);
      });
  frontend.kv().scan({.keyspace = kKeyspace}, {.mode = mode, .timeout = kTimeout},
                     [this, comparison, on_response](const Result<kv::ScanPage>& page,
                                                     const state::AnswerOrigin&) {
                       record_scan_page(*comparison, page.status(),
                                        page.ok() ? *page : kv::ScanPage());
                       on_response(*comparison);
                     });
}

void IndexWorkload::record_hits(IndexScanComparison& comparison, const Status& status,
                                const kv::FindResult& hits) {
  comparison.failed = comparison.failed || !status.ok() || !hits.resume.empty();
  comparison.lookup_revision = hits.revision;
  for (const kv::IndexHit& hit : hits.hits) {
    const std::string key(hit.key());
    const std::string sort_key = encode_field(hit.item.value, comparison.index) + key;
    comparison.lookup_keys.push_back(sort_key);
    if (hit.sort_key != sort_key) {
      report_violation(
          str_format("the index {} returned {} under a value that the document does not have: {}",
                     comparison.index, key, hit.item.value.substr(0, 40)));
    }
  }
}

void IndexWorkload::record_scan_page(IndexScanComparison& comparison, const Status& status,
                                     const kv::ScanPage& page) {
  comparison.failed = comparison.failed || !status.ok() || !page.resume.empty();
  comparison.scan_revision = page.revision;
  for (const kv::Item& item : page.items) {
    comparison.scanned_documents.emplace_back(item.key, item.value);
  }
}

void IndexWorkload::end_comparison(const IndexScanComparison& comparison) {
  if (comparison.failed) {
    return;
  }
  if (std::min(comparison.lookup_revision, comparison.scan_revision) < comparison.min_revision) {
    report_violation(str_format("a read at revision {} began after revision {} was acknowledged",
                                comparison.scan_revision, comparison.min_revision));
  }
  check_unique(comparison);
  if (comparison.lookup_revision != comparison.scan_revision) {
    return;
  }
  std::vector<std::string> expected;
  for (const Document& document : comparison.scanned_documents) {
    expected.push_back(encode_field(document.second, comparison.index) + document.first);
  }
  std::ranges::sort(expected);
  if (comparison.lookup_keys != expected) {
    report_violation(str_format(
        "at revision {} the index {} has {} documents, which differ from the {} found by a scan",
        comparison.lookup_revision, comparison.index, comparison.lookup_keys.size(),
        expected.size()));
  }
  world_.count("index_compared");
  did_final_comparison_ = did_final_comparison_ || stopped_;
}

// Checks that no two documents have the same value in the field "badge", which has a unique index.
// Duplicates may exist before the index is fully built, but not once it has served a lookup.
void IndexWorkload::check_unique(const IndexScanComparison& comparison) {
  if (comparison.index != kBadgeField || comparison.lookup_revision != comparison.scan_revision) {
    return;
  }
  std::set<std::string> badges;
  for (const Document& document : comparison.scanned_documents) {
    if (!badges.insert(encode_field(document.second, kBadgeField)).second) {
      report_violation(str_format("the unique field 'badge' of {} is a duplicate", document.first));
    }
  }
}

// ---- the watch ----------------------------------------------------------------------------------

void IndexWorkload::watch(Client& client, LockFrontend& frontend) {
  const state::ReadMode mode = random_read_mode();
  const uint64_t step = client.step;
  frontend.kv().changes(
      kKeyspaceGroup, {.keyspace = kKeyspace, .after = watched_through_, .limit = kChangesPerPage},
      {.mode = mode, .timeout = kTimeout},
      [this, &client, step, mode](const Result<kv::ChangeList>& list, const state::AnswerOrigin&) {
        if (client.step == step) {
          on_changes(mode, list.status(), list.ok() ? *list : kv::ChangeList());
          schedule_next(client);
        }
      });
}

void IndexWorkload::on_changes(const state::ReadMode& mode, const Status& status,
                               const kv::ChangeList& list) {
  if (status.code() == Code::kPreconditionFailed) {
    world_.count("watch_compacted");
    watch_is_compacted_ = true;
  }
  if (status.code() == Code::kInvalidArgument &&
      mode.consistency != state::Consistency::kEventual) {
    report_violation(str_format(
        "revision {} was observed earlier, but the server now rejects a watch from that revision",
        watched_through_));
  }
  if (!status.ok()) {
    return;
  }
  Revision last = watched_through_;
  for (const kv::Change& change : list.changes) {
    if (change.revision <= last || change.revision > list.resume_after) {
      report_violation(str_format("a watch is out of order: it went from revision {} to {}", last,
                                  change.revision));
    }
    last = change.revision;
    received_changes_[change.revision] = {std::string(change.key), std::string(change.value)};
    world_.count("watch_change");
  }
  const Revision from = watched_through_;
  watched_through_ = std::max(watched_through_, list.resume_after);
  check_no_missed_changes(from, watched_through_);
}

// Checks that the watch saw all writes after `from` and up to `through`, with the right values.
void IndexWorkload::check_no_missed_changes(Revision from, Revision through) {
  for (auto write = acknowledged_writes_.upper_bound(from);
       write != acknowledged_writes_.end() && write->first <= through; ++write) {
    const auto seen = received_changes_.find(write->first);
    if (seen == received_changes_.end() || seen->second != write->second) {
      report_violation(str_format(
          "the watch {} write of {} at revision {}",
          seen == received_changes_.end() ? "missed the" : "saw a wrong key or value for the",
          write->second.first, write->first));
    }
  }
}

// Restarts the watch at the newest revision, after the server has reported that the watch's
// position was compacted. The watch is not required to see the writes that it skips.
void IndexWorkload::restart_watch(Client& client, LockFrontend& frontend) {
  const uint64_t step = client.step;
  frontend.kv().stats_of(
      kKeyspaceGroup, {.keyspace = kKeyspace}, {.timeout = kTimeout},
      [this, &client, step](const Result<kv::KeyspaceUsage>& usage, const state::AnswerOrigin&) {
        if (client.step != step) {
          return;
        }
        if (usage.ok()) {
          watch_is_compacted_ = false;
          watched_through_ = usage->revision;
          acknowledged_writes_.erase(acknowledged_writes_.begin(),
                                     acknowledged_writes_.upper_bound(watched_through_));
          watch_start_ = watched_through_;
        }
        schedule_next(client);
      });
}

// ---- the end of the simulation ------------------------------------------------------------------

bool IndexWorkload::idle() {
  return clients_.empty() ||
         (did_final_comparison_ && !watch_is_compacted_ && watched_through_ >= newest_revision_);
}

std::string IndexWorkload::describe_unfinished() {
  return str_format("{}the watch is at revision {} of {}",
                    did_final_comparison_ ? "" : "no index has been compared with a scan; ",
                    watched_through_, newest_revision_);
}

}  // namespace quorate::sim
