// SPDX-License-Identifier: Apache-2.0

#include <algorithm>
#include <cstdio>

#include "base/assert.h"
#include "programs/sim/runner.h"

namespace quorate::sim {
namespace {

constexpr MutantSpec kMutants[] = {
    // Bugs in durability: a message is sent before its state is on disk, or a restart forgets
    // state.
    {"ack_before_persist", "torn_writes", 20, "an append is acknowledged before it is durable"},
    {"single_ack_before_persist", "torn_writes", 20,
     "the fast path for single-entry appends acknowledges an entry before it is durable"},
    {"flush_answers_before_sync", "torn_writes", 20, "a WAL flush completes without a sync"},
    {"vote_before_persist", "torn_writes", 60, "a vote is sent before it is durable"},
    {"restart_forgets_vote", "crashes", 40, "a restart does not read the vote back"},
    {"restart_forgets_loyalty", "loyalty", 60,
     "a restarted follower votes while the leader's lease may be valid"},
    {"cut_damaged_synced_record", "damaged_election", 60,
     "recovery truncates a corrupted synced batch as if it were a torn write"},
    {"snapshot_counts_before_sync", "torn_snapshots", 60,
     "the log is compacted before its snapshot is durable"},
    {"snapshot_counts_before_rename_sync", "torn_snapshots", 60,
     "the log is compacted before the rename of its snapshot is durable"},
    // Bugs in replicating and committing entries.
    {"commit_old_term_by_counting", "figure_8", 100,
     "a leader commits an entry of an older term by counting replicas"},
    {"partial_batch_counted_whole", "figure_8", 40,
     "a partial acknowledgement is treated as covering the leader's whole log"},
    {"appends_without_agreeing", "figure_8", 20,
     "a follower does not check the term of the previous entry"},
    {"single_appends_without_agreeing", "lone_commands", 100,
     "the fast path for single-entry appends does not check the term of the previous entry"},
    {"truncate_committed", "partitions", 20, "a follower drops committed entries"},
    {"snapshot_index_off", "lost_disks", 60, "the match index after a snapshot is one too high"},
    {"hole_votes", "lost_disks", 60, "a replica that lost its disk votes at once"},
    {"founds_without_asking", "lost_disks", 60,
     "a node with an empty directory bootstraps the cluster without asking its peers"},
    // Bugs in membership changes.
    {"joint_counts_one_majority", "membership", 200, "joint consensus ignores the old voters"},
    {"config_applied_late", "membership", 20,
     "a configuration takes effect when it is committed, not when it is appended"},
    {"config_survives_truncation", "membership", 60,
     "a configuration stays in effect after its entry is truncated"},
    {"removed_leader_stays", "membership", 60, "a removed leader does not step down"},
    {"destroys_members", "exodus", 20, "a replica is destroyed while it is still a member"},
    // Bugs in clusters that run two releases at once.
    {"unknown_commands_are_refused", "releases", 20,
     "a replica of an older release rejects an unknown command instead of halting"},
    {"newer_commands_need_one_node", "releases", 20,
     "a node proposes a command above the active format level"},
    // Bugs in leader leases and reads.
    {"skip_lease_check", "leases", 20, "a leader serves reads after its lease has expired"},
    {"lease_ignores_drift", "leases", 60, "the lease has no margin for clock drift"},
    {"lease_of_own_timeout", "presets", 20,
     "the lease lasts for the leader's election timeout, even if a follower's is shorter"},
    {"lease_from_the_answer", "leases", 60,
     "the lease starts when a heartbeat is acknowledged, not when it was sent"},
    {"transfer_keeps_lease", "handover", 20, "the lease stays valid during a leadership transfer"},
    {"votes_while_led", "loyalty", 60, "a follower votes although it has a live leader"},
    {"reads_before_own_entry", "handover", 150,
     "a new leader serves reads before it has committed an entry of its term"},
    {"follower_reads_without_asking", "leases", 20, "a follower reads without asking the leader"},
    {"stale_round_serves_reads", "late_answers", 60, "a read reuses an outdated read index"},
    {"bounds_are_ignored", "leases", 20, "a bounded read ignores its staleness limit"},
    // Bugs in applying entries and in recognizing retries.
    {"forgotten_dedup_in_snapshot", "snapshots", 20, "the session table is not in the snapshot"},
    {"answers_are_not_kept", "crashes", 20, "a group stores no responses for deduplication"},
    {"snapshot_misses_changed_entry", "snapshots", 20,
     "a snapshot loses the old value of a key that changes while the snapshot is written"},
    {"apply_twice_after_snapshot", "snapshots", 20,
     "a snapshot's index is one too low, so its last entry is applied twice"},
    // Bugs in handling wrong clocks.
    {"leaps_count_as_time", "clocks_lost", 40, "a clock jump expires idempotency keys early"},
    {"clocks_are_not_compared", "clocks_at_start", 20,
     "a starting node ignores the clocks of its peers, so keys expire early"},
    {"time_waits_for_the_clock", "clocks_lost", 40,
     "no key expires until the new leader's clock reaches the last timestamp in the log"},
    // Bugs in indexes and watches.
    {"index_keeps_old_entries", "documents", 20, "an index keeps the entry for a key's old value"},
    {"index_lets_twins_in", "documents", 20, "a unique index accepts a duplicate value"},
    {"index_builds_without_writers", "documents", 20,
     "writes do not update an index that is being built"},
    {"watch_ignores_compaction", "documents", 40, "a watch silently skips compacted revisions"},
    {"watch_skips_what_is_left", "documents", 20,
     "a watch skips the changes that did not fit into a page"},
    // Bugs in the key-value store: batches, TTLs, quotas and rate limits.
    {"unique_ignores_batches", "store", 20, "a batch is not checked against unique indexes"},
    {"batch_drops_its_last_item", "store", 20, "the last item of a batch is not written"},
    {"ttl_ignores_stamp_order", "store", 20, "a key is removed before its TTL has expired"},
    {"ended_keys_are_found", "store", 20, "an expired key is readable until it is removed"},
    {"quota_of_keys_unasked", "store", 20, "a keyspace grows beyond its quota"},
    {"bucket_forgets", "store_snapshots", 20, "a rate limiter does not record consumed tokens"},
    {"watch_begins_anew", "store", 20,
     "a watch resumes at the current revision, not at its cursor"},
    // Bugs in the lock service.
    {"lease_without_grace", "locks", 40, "a new leader expires leases without a grace period"},
    {"ends_what_it_has_not_seen", "lock_heirs", 300,
     "a new leader expires leases before it has applied an entry of its term"},
    {"heartbeats_unheard", "locks", 20, "the leader does not record the heartbeats of lock owners"},
    {"lock_tokens_stay", "locks", 20, "a grant to a waiter reuses the previous fencing token"},
    {"lock_tokens_begin_anew", "locks", 20, "the last token is not restored from a snapshot"},
    {"fences_are_ignored", "locks", 20, "a write with a stale fencing token is accepted"},
    {"fences_forgotten_in_snapshot", "locks", 40,
     "after restoring a snapshot, a group forgets the largest fencing token too early"},
    {"lock_readers_overtake", "lock_deadlocks", 40, "readers overtake a waiting writer"},
    {"lock_release_for_anybody", "locks", 40, "an owner can release the lock of another owner"},
    {"lock_deadlocks_are_let_be", "lock_deadlocks", 20, "a wait that deadlocks is accepted"},
    {"lock_permits_never_return", "lock_refusals", 20,
     "deadlock detection assumes that semaphore permits are never released"},
    {"lock_cycles_unsought", "lock_deadlocks", 20, "deadlocks across groups are not detected"},
    {"lock_edges_name_one", "lock_deadlocks", 40,
     "the wait-for graph has an edge to only one of several blocking owners"},
    {"lock_cycles_unconfirmed", "lock_phantoms", 120,
     "a deadlock across groups is not confirmed by a second read"},
    // Bugs in the queue service.
    {"queue_keys_overtake", "queues", 20, "messages with the same key are delivered out of order"},
    {"queue_takes_stale_receipts", "queues", 40, "the receipt of an earlier delivery is accepted"},
    {"queue_forgets_ids", "queues", 20, "messages are not deduplicated by their id"},
    {"queue_forgets_the_dead", "queues", 40, "a message is dropped instead of dead-lettered"},
    {"queue_queries_trust_the_copy", "partitions", 200,
     "a lagging node reports one partition as if it were the whole queue"},
    // Bugs in the stream service.
    {"stream_takes_stale_tokens", "streams", 40,
     "a worker can still update a job that was reassigned"},
    {"stream_forgets_checkpoints", "streams", 20, "a restarted job ignores its checkpoint"},
    {"stream_skips_checkpoints", "streams", 20, "a checkpoint is accepted out of sequence"},
    {"stream_retries_fatal_errors", "streams", 20, "a job is retried after a permanent failure"},
    {"stream_loses_jobs", "streams", 20, "a dead worker's jobs are reassigned an hour late"},
    {"stream_ignores_heartbeats", "streams", 20, "a worker's lease expires despite its heartbeats"},
    // Bugs in the cache. Each description starts with the number of the violated rule in
    // docs/internals/cache.md.
    {"cache_serves_without_a_lease", "cached", 20,
     "1: a cached value is served after the lease has expired"},
    {"cache_leases_ignore_drift", "cached", 60, "2: a caching node uses its lease for too long"},
    {"cache_deposed_homes_renew", "cached_exiles", 60, "3: a deposed leader renews cache leases"},
    {"cache_writes_do_not_wait", "cached", 20, "4: a write does not invalidate cached copies"},
    {"cache_writes_are_proposed_at_once", "cached", 20,
     "5: a write is proposed before its invalidations are acknowledged"},
    {"cache_keeps_during_a_write", "cached", 20, "6: a value is cached during a write to its key"},
    {"cache_late_fills_are_kept", "cached", 100,
     "7: a response is cached although it was invalidated in flight"},
    {"cache_fills_outlive_sessions", "cached_links", 100,
     "8: a response from an earlier lease session is cached"},
    {"cache_lines_outlive_sessions", "cached", 60,
     "9: values from an earlier lease session are served"},
    {"cache_sessions_survive_their_holder", "cached", 60,
     "10: a node keeps its lease session after it has missed an invalidation"},
    {"cache_new_home_writes_at_once", "cached_heirs", 20,
     "11: a new leader writes before the old cache leases have expired"},
    {"cache_renews_without_ack", "cached_links", 20,
     "12: a node's lease is renewed although its acknowledgement is overdue"},
    {"cache_any_acknowledgement_counts", "cached", 100,
     "14: an acknowledgement is matched to the wrong invalidation"},
    {"cache_sessions_survive_elections", "cached_exiles", 100,
     "15: a re-elected leader reuses the lease sessions of its earlier term"},
    {"cache_reads_join_earlier_ones", "cached", 60,
     "16: a read uses the stale response to an earlier request"},
    {"volatile_writes_without_a_lease", "volatile", 20,
     "a deposed leader acknowledges writes to a volatile keyspace"},
    {"volatile_values_outlast_their_term", "volatile", 20,
     "a leader that is elected again serves the volatile values of its earlier term"},
    {"volatile_commands_are_resent", "volatile", 60,
     "a volatile write with an unknown outcome is sent to the next leader"},
    {"volatile_leader_ignores_cache_leases", "volatile", 60,
     "20: a new leader serves its empty partition while other nodes still serve copies"},
    {"volatile_commands_are_not_cancelled", "redis_volatile", 100,
     "a node reports an unknown outcome while the leader can still apply the volatile write"},
    {"peer_commands_are_forwarded", "redis_volatile", 40,
     "a deposed leader sends another node's write to its successor"},
    {"expiry_interrupts_scripts", "redis_volatile", 100,
     "an expiry command is logged during a script"},
    {"reads_report_expiry_early", "redis_cache", 4,
     "a read reports that a key has expired before the log has reached that time"},
    {"scripts_report_expiry_early", "redis_cache", 100, "a read-only script does the same"},
    {"cache_fetches_ignore_unsaved_values", "written_back", 20,
     "18: a key with an unsaved write is read from the backing store"},
    {"cache_fills_overwrite_writes", "written_back", 60,
     "26: a value from the backing store replaces a newer write"},
    {"cache_reads_return_unsaved_values", "written_back", 200,
     "27: a read returns a write-through value before it is saved"},
    {"cache_new_leader_confirms_saves", "written_back", 200,
     "28: a new leader reports the writes of its predecessor as saved"},
    {"cache_transfers_skip_the_flush", "written_back_moves", 60,
     "29: a leader transfers its group before it has saved its writes"},
    {"cache_stores_take_late_writes", "written_back", 60,
     "19: the backing store accepts a delayed write from a deposed leader"},
    {"cache_takes_grants_of_others", "cached_heirs", 60,
     "17: a restarted node accepts a lease that its previous process requested"},
    {"cache_notifications_cover_pending_writes", "cached_hot", 20,
     "21: a write is reported as applied while it is pending"},
    {"cache_refreshes_from_lagging_replicas", "cached_hot", 20,
     "22: a line is refreshed from a replica that lacks the write"},
    {"cache_refreshes_ignore_later_writes", "cached_hot", 20,
     "23: a refresh makes a line valid although it was invalidated again"},
    {"cache_acknowledgements_hide_fills", "cached_hot", 100,
     "24: a late acknowledgement removes a holder that has fetched the line again"},
    {"cache_late_invalidations_count", "cached_hot", 60,
     "25: a late invalidation lowers the number of a line"},
    // Bugs in Redis commands: long commands that yield, speculative execution of scripts (called
    // "trials" in these names), and retries.
    {"reads_see_trials", "redis", 20, "a read sees the state of a paused or speculative command"},
    {"trials_answer_without_a_lease", "redis_leases", 20,
     "a leader serves a read-only script without confirming its leadership"},
    {"stand_ins_are_other_requests", "redis", 20,
     "a retried script is not recognized if the first attempt was replicated as its effects"},
    {"repeats_are_run_again", "redis", 20, "a group does not deduplicate a node's retry"},
    {"repeats_are_new_commands", "redis", 20, "a node retries with a new sequence number"},
    {"undo_forgets_expiry", "redis", 20, "a rollback leaves a key in the expiry index"},
    {"holds_are_not_given_back", "redis", 20,
     "a popped element is not put back when its client disconnects"},
    {"rows_are_swept_early", "redis", 20, "a renamed collection loses its rows"},
    {"writes_draw_by_the_seed", "redis", 20,
     "a script's write, such as SPOP, picks other random members when replicas apply it"},
    {"scripts_have_all_rights", "redis", 20, "the commands of a script bypass access control"},
    // Bugs in Redis connections: retries, the order of commands, and redelivery.
    {"pipeline_retries_unknown_outcomes", "redis_outages", 100,
     "a command that may have been applied is sent again"},
    {"pipeline_reports_lost_leader", "redis_outages", 20,
     "an ordinary Redis client gets an error reply when no leader responds"},
    {"proposals_wait_for_a_stalled_disk", "disk_stalls", 4,
     "a leader proposes nothing while its own disk stalls"},
    {"pipeline_reads_overtake_writes", "redis", 20, "a local read overtakes an earlier write"},
    {"pipelined_pops_share_a_hold", "redis", 20,
     "a pipelined pop is taken as proof that the client received the previous pop's reply"},
    {"sent_pops_count_as_delivered", "redis", 20,
     "a popped element is not put back when its reply is lost"},
    {"subscriber_drops_buffered_messages", "redis_outages", 20,
     "the messages that arrive during a change of subscriptions are lost"},
    {"own_writes_are_invalidated_late", "waiters", 4,
     "the reply to a tracking client's write does not wait for its invalidation"},
    {"waiters_trust_any_replica", "waiters", 4,
     "clients wait at a replica that is still empty or has been removed"},
    // Bugs in the task service: which worker runs a task, and which result counts.
    {"task_counts_late_results", "tasks", 40, "the result of a superseded attempt is accepted"},
    {"task_loses_tasks_of_lost_workers", "tasks", 20,
     "the tasks of a lost worker are retried only after a day"},
    {"task_ignores_locks", "tasks", 20, "two tasks with the same lock run concurrently"},
    {"task_overloads_workers", "tasks", 20, "a worker gets tasks beyond its capacity"},
    {"task_forgets_the_order", "tasks", 20, "tasks do not wait for their dependencies"},
    {"task_ignores_heartbeats", "tasks", 20, "a worker's lease expires despite its heartbeats"},
    {"task_frees_what_still_runs", "tasks", 200,
     "a cancelled task releases its locks while it is still running"},
    {"task_forgets_held", "tasks", 40, "a task is not requeued if its worker never received it"},
    {"lost_call_is_called_failed", "crashes", 60,
     "a call on a broken link returns unavailable instead of unknown_outcome"},
};

struct MutantResult {
  bool is_caught = false;
  uint64_t seeds = 0;
  std::string failure;
};

// Runs seeds with the mutant (a deliberate bug) enabled until a seed fails, and then reruns that
// seed without the mutant. If the seed still fails, the mutant was not the cause: there is a real
// bug in the plan or in the code.
MutantResult try_to_catch_mutant(const std::vector<SimulationPlan>& plans,
                                 const SimulationPlan& plan, const MutantSpec& mutant,
                                 size_t jobs) {
  RunnerOptions options;
  options.plan = mutant.plan;
  options.mutant = mutant.name;
  options.jobs = jobs;
  options.stop_at_failure = true;
  options.quiet = true;
  MutantResult verdict;
  while (verdict.seeds < mutant.seeds_max) {
    options.first_seed = verdict.seeds + 1;
    options.seeds = mutant.seeds_max - verdict.seeds;
    const Totals totals = run_seeds(plans, options);
    if (totals.failures == 0) {
      verdict.seeds = mutant.seeds_max;
      break;
    }
    verdict.seeds = totals.first_failure_seed;
    const SimulationReport control_report = run_isolated(plan, totals.first_failure_seed, {});
    if (control_report.failure.empty()) {
      verdict.is_caught = true;
      verdict.failure = totals.first_failure.substr(0, totals.first_failure.find('\n'));
      break;
    }
    std::printf("ALSO FAILS WITHOUT MUTANT %s: seed %llu plan %s: %s\n",
                std::string(mutant.name).c_str(),
                static_cast<unsigned long long>(control_report.seed), plan.name.c_str(),
                control_report.failure.c_str());
  }
  return verdict;
}

}  // namespace

size_t run_mutants(const std::vector<SimulationPlan>& plans, std::string_view only_mutant,
                   size_t jobs) {
  size_t tested = 0;
  size_t survivors = 0;
  std::printf("%-34s %-14s %6s %6s  %s\n", "mutant", "plan", "seeds", "bound", "caught as");
  for (const MutantSpec& mutant : kMutants) {
    if (!only_mutant.empty() && only_mutant != mutant.name) {
      continue;
    }
    const auto plan = std::ranges::find_if(plans, [&mutant](const SimulationPlan& candidate) {
      return candidate.name == mutant.plan;
    });
    ASSERT(plan != plans.end(), "the mutant table names an unknown plan");
    const MutantResult verdict = try_to_catch_mutant(plans, *plan, mutant, jobs);
    ++tested;
    if (!verdict.is_caught) {
      ++survivors;
    }
    std::printf("%-34s %-14s %6llu %6llu  %s\n", std::string(mutant.name).c_str(),
                std::string(mutant.plan).c_str(), static_cast<unsigned long long>(verdict.seeds),
                static_cast<unsigned long long>(mutant.seeds_max),
                verdict.is_caught ? verdict.failure.substr(0, 120).c_str() : "SURVIVED");
    std::fflush(stdout);
  }
  std::printf("%zu mutants, %zu survived\n", tested, survivors);
  return survivors;
}

}  // namespace quorate::sim
