// SPDX-License-Identifier: Apache-2.0
// The commands of `quorate bench`. The program quorate-bench runs them, but `quorate` must be able
// to describe and complete them without it, so this table names no functions.
#pragma once

#include <string_view>

#include "programs/cli/command_context.h"

namespace quorate::cli {
namespace bench_flags {

inline constexpr FlagSpec kDuration = {"--duration", "DURATION",
                                       "how long to measure each step (default: 5s)"};
inline constexpr FlagSpec kWarmUp = {"--warm-up", "DURATION",
                                     "how long each step runs before it is measured (default: 1s)"};
inline constexpr FlagSpec kClients = {"--clients", "N",
                                      "number of clients, each with one request in flight"};
inline constexpr FlagSpec kRate = {
    "--rate", "N",
    "operations per second; latency then counts from when an operation was due (default: as many "
    "as the cluster completes)"};
inline constexpr FlagSpec kSize = {"--size", "BYTES", "size of each value, message or record"};
inline constexpr FlagSpec kObjects = {"--objects", "N",
                                      "number of keys, locks or queues, or of the tasks to query"};
inline constexpr FlagSpec kOnly = {"--only", "STEP", "run only this step"};
inline constexpr FlagSpec kRoute = {
    "--route", "leader|any|given",
    "send each request to its leader; or keep each client at one of all nodes, or at one of the "
    "addresses in --node (default: any for the cache, and otherwise leader)"};
inline constexpr FlagSpec kPartitions = {
    "--partitions", "N|all", "spread the keys, locks or queues evenly over this many Raft groups"};
inline constexpr FlagSpec kConsistency = {
    "--consistency", "LEVEL",
    "of the query of tasks: linearizable, follower (default), bounded (100 ms) or eventual"};
inline constexpr FlagSpec kPool = {"--pool", "NAME",
                                   "the pool of the stream workers (default: default)"};
inline constexpr FlagSpec kPrefix = {"--prefix", "TEXT",
                                     "the names of all objects begin with this (default: bench-)"};
inline constexpr FlagSpec kReport = {"--report", "FILE",
                                     "write an HTML page with plots, which needs no network"};
inline constexpr FlagSpec kSizes = {
    "--cluster-sizes", "N,...",
    "start temporary clusters of these sizes on this host instead, and compare them"};
inline constexpr FlagSpec kDirectory = {
    "--dir", "PATH", "where temporary clusters keep their data (default: the current directory)"};

inline constexpr FlagSpec kKeys[] = {kDuration, kWarmUp, kClients,  kRate,       kSize,
                                     kObjects,  kOnly,   kRoute,    kPartitions, kPrefix,
                                     kReport,   kSizes,  kDirectory};
inline constexpr FlagSpec kLocks[] = {kDuration,   kWarmUp, kClients, kRate,  kObjects,  kRoute,
                                      kPartitions, kPrefix, kReport,  kSizes, kDirectory};
inline constexpr FlagSpec kQueuesAndCache[] = {kDuration, kWarmUp,  kClients, kRate,
                                               kSize,     kObjects, kRoute,   kPartitions,
                                               kPrefix,   kReport,  kSizes,   kDirectory};
inline constexpr FlagSpec kTasks[] = {kDuration, kWarmUp, kClients, kRate,
                                      kObjects,  kOnly,   kRoute,   kConsistency,
                                      kPrefix,   kReport, kSizes,   kDirectory};
inline constexpr FlagSpec kStreams[] = {kDuration, kWarmUp, kClients, kRate,  kSize,     kRoute,
                                        kPool,     kPrefix, kReport,  kSizes, kDirectory};
inline constexpr FlagSpec kAll[] = {kDuration, kWarmUp,     kClients,     kRate, kSize,
                                    kRoute,    kPartitions, kConsistency, kPool, kPrefix,
                                    kReport,   kSizes,      kDirectory};

}  // namespace bench_flags

inline constexpr std::string_view kBenchIntro =
    "Measure a running cluster, and check that it does the work correctly. The load slows the "
    "cluster's other clients. It uses only new objects whose names begin with 'bench-', and "
    "removes them at the end. If a check fails, the exit code is 1.\n"
    "\n"
    "With access control, the loads need these grants:\n"
    "  keys      writer:kv:bench-\n"
    "  locks     writer:lock:bench-; with --partitions, for --keyspace '*'\n"
    "  queues    admin:queue:bench-\n"
    "  tasks     admin:task:bench-\n"
    "  streams   writer:stream: and writer:kv:\n"
    "  cache     admin, to create a keyspace; so does keys with --partitions\n";

inline constexpr Command kBenchCommands[] = {
    {"keys", "", "write and read keys with SET and GET",
     "The steps are put and get. By default, 50 clients use 10,000 keys of 100 bytes. The run "
     "checks that no read is stale.\n\n"
     "  quorate bench keys --only put --clients 200 --size 1k\n",
     bench_flags::kKeys},
    {"locks", "", "acquire and release locks",
     "By default, 100 clients compete for 50 locks, and 60 % of their requests are for a shared "
     "lock. The rate counts acquires plus releases. The run checks that no lock has two "
     "conflicting holders.\n\n"
     "  quorate bench locks --rate 1200 --duration 5m --report locks.html\n",
     bench_flags::kLocks},
    {"queues", "", "send, receive and acknowledge messages",
     "By default, 150 clients use 10 queues with messages of 1 KiB. A third of the clients are "
     "producers. The run checks that every message is delivered.\n\n"
     "  quorate bench queues --duration 1m --report queues.html\n",
     bench_flags::kQueuesAndCache},
    {"cache", "", "read and write through the cache",
     "By default, 200 clients use 10,000 keys of 100 bytes, and 80 % of their requests are reads. "
     "Each node caches 1,000 keys. The run checks that no read is stale.\n\n"
     "  quorate bench cache --cluster-sizes 1,3,5 --report cache.html\n",
     bench_flags::kQueuesAndCache},
    {"tasks", "", "register workers, and submit and query tasks",
     "The steps are register, submit, update and query, by default with 50 clients. The tasks are "
     "in their own pool, and never run. The run checks that the cluster has stored every task and "
     "the last status of each worker.\n\n"
     "  quorate bench tasks --only query --consistency bounded\n",
     bench_flags::kTasks},
    {"streams", "", "run an SQL job between two Redis streams",
     "By default, 4 clients append records of 100 bytes, which the job filters and maps. It needs "
     "a running 'quorate stream worker'. The run checks that every result arrives exactly once.\n\n"
     "  quorate bench streams --rate 20000\n",
     bench_flags::kStreams},
    {"all", "", "run all these loads, one after the other",
     "A load is left out if a permission or a stream worker is missing. Each flag applies to the "
     "loads that have it.\n\n"
     "  quorate bench all --report cluster.html\n",
     bench_flags::kAll},
    {"clean",
     "",
     "remove the objects of runs that were killed",
     "It knows only the runs that you have started on this host, and skips those that are still "
     "running.\n\n"
     "  quorate bench clean\n",
     {}}};

}  // namespace quorate::cli
