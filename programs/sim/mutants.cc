// SPDX-License-Identifier: Apache-2.0

#include <algorithm>
#include <cstdio>

#include "base/assert.h"
#include "programs/sim/runner.h"

namespace quorate::sim {
namespace {

constexpr MutantRow kTable[] = {
    // Bugs in durability: a message is sent before its state is on disk, or a restart forgets
    // state.
    {"ack_before_persist", "torn_writes", 20, "an append is acknowledged before it is durable"},
    {"single_ack_before_persist", "torn_writes", 20, "... where one command needs no Ready"},
    {"flush_answers_before_sync", "torn_writes", 20, "the log answers before it has synced"},
    {"vote_before_persist", "torn_writes", 60, "a vote leaves before it is durable"},
    {"restart_forgets_vote", "crashes", 40, "a restart does not read the vote back"},
    {"restart_forgets_loyalty", "loyalty", 60, "after a restart the leader's lease is forgotten"},
    {"cut_damaged_synced_record", "bit_rot", 60,
     "damage to what was synced passes for a torn tail"},
    {"snapshot_counts_before_sync", "torn_snapshots", 60,
     "the log is cut before its snapshot is durable"},
    {"snapshot_counts_before_rename_sync", "torn_snapshots", 60, "... before its name is"},
    // Bugs in replicating and committing entries.
    {"commit_old_term_by_counting", "figure_8", 100, "figure 8: counting an older term's entry"},
    {"partial_batch_counted_whole", "figure_8", 40, "a cut batch counts as replicated whole"},
    {"appends_without_agreeing", "figure_8", 20, "an append is taken without the entry before it"},
    {"single_appends_without_agreeing", "lone_commands", 100,
     "... where one command needs no Ready"},
    {"truncate_committed", "partitions", 20, "a follower drops committed entries"},
    {"snapshot_index_off", "snapshots", 60, "a snapshot counts for one entry more than it has"},
    {"hole_votes", "lost_disks", 60, "a replica that lost its disk votes at once"},
    {"founds_without_asking", "lost_disks", 60, "an empty directory founds the cluster anew"},
    // Bugs in membership changes.
    {"joint_counts_one_majority", "membership", 200, "joint consensus asks one majority"},
    {"config_applied_late", "membership", 20, "a configuration counts from its commit"},
    {"config_survives_truncation", "membership", 60,
     "a configuration stays when its entry is replaced"},
    {"removed_leader_stays", "membership", 60, "a leader that was removed leads on"},
    {"destroys_members", "exodus", 20, "a replica goes before the group has let it go"},
    // Bugs in clusters that run two releases at once.
    {"unknown_commands_are_refused", "releases", 20,
     "a replica of an older release refuses what the others apply"},
    {"newer_commands_need_one_node", "releases", 20,
     "a leader proposes what only its own release knows"},
    // Bugs in leader leases and reads.
    {"skip_lease_check", "leases", 20, "a leader reads without looking at its lease"},
    {"lease_ignores_drift", "leases", 60, "the lease leaves no room for clocks that drift"},
    {"lease_of_own_timeout", "presets", 20, "the lease is as long as the leader's own timeout"},
    {"lease_from_the_answer", "leases", 60, "the lease begins when the answer comes"},
    {"transfer_keeps_lease", "handover", 20, "the lease is kept while leadership is handed over"},
    {"votes_while_led", "loyalty", 60, "a follower votes though it hears the leader"},
    {"reads_before_own_entry", "handover", 150,
     "a new leader reads before it knows what is committed"},
    {"follower_reads_without_asking", "leases", 20, "a follower reads without asking the leader"},
    {"stale_round_serves_reads", "late_answers", 60, "an old read index serves a newer read"},
    {"bounds_are_ignored", "leases", 20, "a bounded read is as old as it likes"},
    // Bugs in applying entries and in recognizing retries.
    {"forgotten_dedup_in_snapshot", "snapshots", 20, "the session table is not in the snapshot"},
    {"answers_are_not_kept", "crashes", 20, "a group keeps nothing to recognise a retry"},
    {"snapshot_misses_changed_entry", "snapshots", 20, "what changes under a freeze is lost"},
    {"apply_twice_after_snapshot", "snapshots", 20,
     "the first entry after a snapshot is in it already"},
    // Bugs in handling wrong clocks.
    {"leaps_count_as_time", "clocks_lost", 40, "a clock that is ahead ends idempotency keys"},
    {"clocks_are_not_compared", "clocks_at_start", 20,
     "a node that starts goes by its own clock, and its keys end early"},
    {"time_waits_for_the_clock", "clocks_at_start", 60,
     "keys stay until the clock has reached the last leader's"},
    // Bugs in indexes and watches.
    {"index_keeps_old_entries", "documents", 20, "an index keeps the value that a key has lost"},
    {"index_lets_twins_in", "documents", 20, "a unique index lets a second key in"},
    {"index_builds_without_writers", "documents", 20,
     "while an index is built, changes of keys pass it by"},
    {"watch_ignores_compaction", "documents", 40, "a watch goes on behind what is forgotten"},
    {"watch_skips_what_is_left", "documents", 20, "a page that is cut counts as whole"},
    // Bugs in the key-value store: batches, TTLs, quotas and rate limits.
    {"unique_ignores_batches", "store", 20, "a batch is not held against a unique index"},
    {"batch_drops_its_last_item", "store", 20, "the last item of a batch is not written"},
    {"ttl_ignores_stamp_order", "store", 20, "a key ends before its time"},
    {"ended_keys_are_found", "store", 20, "a key is read until the leader ends it"},
    {"quota_of_keys_unasked", "store", 20, "a keyspace grows beyond its quota"},
    {"bucket_forgets", "store_snapshots", 20, "what was taken from a bucket is not kept"},
    {"watch_begins_anew", "store", 20, "a watch goes on from now, not from where it was"},
    // Bugs in the lock service.
    {"lease_without_grace", "locks", 40, "a new leader ends leases that it has not heard of"},
    {"ends_what_it_has_not_seen", "lock_heirs", 300,
     "a new leader ends leases before it has applied what it found"},
    {"heartbeats_unheard", "locks", 20, "the leader answers heartbeats, and forgets them"},
    {"lock_tokens_stay", "locks", 20, "a grant to a waiter gets the last token again"},
    {"lock_tokens_begin_anew", "locks", 20, "the last token is not restored from a snapshot"},
    {"fences_are_ignored", "locks", 20, "a write comes late, with a token that is too small"},
    {"fences_forgotten_in_snapshot", "locks", 40,
     "the greatest token that came is not restored from a snapshot"},
    {"lock_readers_overtake", "lock_deadlocks", 40, "readers pass a writer who waits"},
    {"lock_release_for_anybody", "locks", 40, "a release does not ask who holds the lock"},
    {"lock_deadlocks_are_let_be", "lock_deadlocks", 20, "a wait that closes a cycle is let in"},
    {"lock_permits_never_return", "lock_refusals", 20,
     "permits count as kept for good, whoever has them"},
    {"lock_cycles_unsought", "lock_deadlocks", 20, "nobody looks for cycles through groups"},
    {"lock_edges_name_one", "lock_deadlocks", 40,
     "of several who hold a lock, those who seek cycles hear of one"},
    {"lock_cycles_unconfirmed", "lock_phantoms", 120, "a cycle is not read a second time"},
    // Bugs in the queue service.
    {"queue_keys_overtake", "queues", 20, "messages of a key do not wait for each other"},
    {"queue_takes_stale_receipts", "queues", 40, "any receipt of a message counts"},
    {"queue_forgets_ids", "queues", 20, "a message that is sent again is taken again"},
    {"queue_forgets_the_dead", "queues", 40, "what was delivered too often is gone"},
    {"queue_queries_trust_the_copy", "partitions", 200,
     "a node that lags shows one partition as the whole queue"},
    // Bugs in the stream service.
    {"stream_takes_stale_tokens", "streams", 40, "a worker that lost its job goes on with it"},
    {"stream_forgets_checkpoints", "streams", 20, "a restart begins from the start"},
    {"stream_skips_checkpoints", "streams", 20, "any number of a checkpoint counts"},
    {"stream_repeats_the_hopeless", "streams", 20, "a job that cannot work is tried again"},
    {"stream_loses_jobs", "streams", 20, "the jobs of a lost worker wait for an hour"},
    {"stream_ignores_heartbeats", "streams", 20, "a worker is lost though it was heard"},
    // Bugs in the cache. Each breaks the rule of docs/internals/cache.md whose number it names.
    {"cache_serves_without_a_lease", "cached", 20, "1: a line is served after its lease"},
    {"cache_leases_ignore_drift", "cached", 60, "2: a holder counts its lease too long"},
    {"cache_deposed_homes_renew", "cached_exiles", 60, "3: who lost a group renews leases there"},
    {"cache_writes_do_not_wait", "cached", 20, "4: a write does not ask holders"},
    {"cache_writes_are_proposed_at_once", "cached", 20,
     "5: a write is proposed before they answer"},
    {"cache_keeps_during_a_write", "cached", 20, "6: answers are kept during a write"},
    {"cache_late_fills_are_kept", "cached", 100, "7: a late answer is kept"},
    {"cache_fills_outlive_sessions", "cached_links", 100,
     "8: an answer of another session is kept"},
    {"cache_lines_outlive_sessions", "cached", 60, "9: lines of another session are served"},
    {"cache_sessions_survive_their_holder", "cached", 60, "10: who was given up keeps its lines"},
    {"cache_new_home_writes_at_once", "cached_heirs", 20, "11: a new home does not wait"},
    {"cache_debtors_get_leases", "cached_links", 20, "12: who owes an answer gets leases"},
    {"cache_any_acknowledgement_counts", "cached", 100, "14: a late acknowledgement counts"},
    {"cache_sessions_survive_elections", "cached_exiles", 100,
     "15: a home that returns revives old lines"},
    {"cache_reads_join_earlier_ones", "cached", 60, "16: a read gets an answer that is too old"},
    {"cache_new_home_reads_at_once", "unlogged", 60, "20: a home without a log does not wait"},
    {"cache_evicts_unsaved_values", "written_back", 20, "18: what is not saved yet is evicted"},
    {"cache_stores_take_late_writes", "written_back", 60,
     "19: a home that is gone writes over what came later"},
    {"cache_takes_grants_of_others", "cached_heirs", 60,
     "17: a lease of the process before counts"},
    // Bugs in Redis commands: long commands that yield, speculative execution of scripts
    // ("trials"), and retries.
    {"reads_see_trials", "redis", 20, "the machine is read during a pause"},
    {"trials_answer_without_a_lease", "redis", 200, "a deposed leader answers a reading script"},
    {"stand_ins_are_other_requests", "redis", 20, "the key of a script counts for its effects"},
    {"repeats_are_run_again", "redis", 20, "a group does not recognise the repeat of a node"},
    {"repeats_are_new_commands", "redis", 20, "a node repeats a command under a new number"},
    {"undo_forgets_expiry", "redis", 20, "a trial leaves the expiry of a key behind"},
    {"holds_are_not_given_back", "redis", 20, "a popped element is lost with its client"},
    {"rows_are_swept_early", "redis", 20, "a renamed collection loses its rows"},
    {"writes_draw_by_the_seed", "redis", 20, "the effects of a script draw other members"},
    {"scripts_have_all_rights", "redis", 20, "the calls of a script are not checked"},
    // Bugs in Redis connections: retries, the order of commands, and redelivery.
    {"pipeline_retries_unknown_outcomes", "redis_outages", 100,
     "a command that may have been applied is sent again"},
    {"pipeline_reports_lost_leader", "redis_outages", 20,
     "a plain client gets an error when no leader answers"},
    {"pipeline_reads_overtake_writes", "redis", 20, "a local read passes an earlier write"},
    {"pipelined_pops_share_a_hold", "redis", 20, "a pop acknowledges a reply that is in flight"},
    {"sent_pops_count_as_delivered", "redis", 20, "a reply that is lost does not put its job back"},
    {"subscriber_repeats_buffered_messages", "redis_outages", 20,
     "a confirmation is followed by the earlier messages instead of the later ones"},
    // Bugs in the task service: which worker runs a task, and which result counts.
    {"task_counts_late_results", "tasks", 40, "the result of any attempt counts"},
    {"task_loses_tasks_of_lost_workers", "tasks", 20, "what a lost worker had waits for a day"},
    {"task_ignores_locks", "tasks", 20, "two tasks with the same lock run at a time"},
    {"task_overloads_workers", "tasks", 20, "a worker gets more than it has room for"},
    {"task_forgets_the_order", "tasks", 20, "tasks do not wait for others"},
    {"task_ignores_heartbeats", "tasks", 20, "a worker is lost though it was heard"},
    {"task_frees_what_still_runs", "tasks", 200, "a cancelled task loses its locks at once"},
    {"task_forgets_held", "tasks", 40, "tasks whose lease was not heard of are never given back"},
    {"lost_call_is_called_failed", "crashes", 60, "a broken link passes for a command not done"},
};

struct Hunt {
  bool is_caught = false;
  uint64_t seeds = 0;
  std::string how;
};

// Runs seeds with the mutant enabled until one fails. That seed is then run without the mutant. If
// it still fails, it proves nothing about the mutant, and reveals a bug in the plan or in the code.
Hunt hunt(const std::vector<Plan>& plans, const Plan& plan, const MutantRow& row, size_t jobs) {
  RunnerOptions options;
  options.plan = row.plan;
  options.mutant = row.name;
  options.jobs = jobs;
  options.stop_at_failure = true;
  options.quiet = true;
  Hunt verdict;
  while (verdict.seeds < row.bound) {
    options.first = verdict.seeds + 1;
    options.seeds = row.bound - verdict.seeds;
    const Totals totals = run_many(plans, options);
    if (totals.failures == 0) {
      verdict.seeds = row.bound;
      break;
    }
    verdict.seeds = totals.first_failure_seed;
    const Report control = run_isolated(plan, totals.first_failure_seed, {});
    if (control.failure.empty()) {
      verdict.is_caught = true;
      verdict.how = totals.first_failure.substr(0, totals.first_failure.find('\n'));
      break;
    }
    std::printf("FAILS WITHOUT %s seed %llu plan %s: %s\n", std::string(row.name).c_str(),
                static_cast<unsigned long long>(control.seed), plan.name.c_str(),
                control.failure.c_str());
  }
  return verdict;
}

}  // namespace

size_t run_mutants(const std::vector<Plan>& plans, std::string_view only, size_t jobs) {
  size_t hunted = 0;
  size_t survivors = 0;
  std::printf("%-34s %-14s %6s %6s  %s\n", "mutant", "plan", "seeds", "bound", "caught as");
  for (const MutantRow& row : kTable) {
    if (!only.empty() && only != row.name) {
      continue;
    }
    const auto plan = std::find_if(plans.begin(), plans.end(),
                                   [&row](const Plan& one) { return one.name == row.plan; });
    ASSERT(plan != plans.end(), "a row names a plan");
    const Hunt verdict = hunt(plans, *plan, row, jobs);
    ++hunted;
    survivors += verdict.is_caught ? 0 : 1;
    std::printf("%-34s %-14s %6llu %6llu  %s\n", std::string(row.name).c_str(),
                std::string(row.plan).c_str(), static_cast<unsigned long long>(verdict.seeds),
                static_cast<unsigned long long>(row.bound),
                verdict.is_caught ? verdict.how.substr(0, 120).c_str() : "SURVIVED");
    std::fflush(stdout);
  }
  std::printf("%zu mutants, %zu survived\n", hunted, survivors);
  return survivors;
}

}  // namespace quorate::sim
