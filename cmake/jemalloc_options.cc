// SPDX-License-Identifier: Apache-2.0
// The options of jemalloc that differ from its defaults.
extern "C" {
// Freed pages return to the system within a second instead of ten. Free ranges of 8 MiB or more
// wait as long, instead of returning at once: otherwise each copy of a large value would fault in
// all of its pages again. start_background_purging() repeats this for the main thread's arena.
//
// By default, a free range is not used for a block that is 64 times smaller. A node that spills
// while it loads a snapshot frees large ranges and allocates small blocks, so it would keep all
// that it has freed in the last second, which can be half of its memory limit.
const char* malloc_conf = "dirty_decay_ms:1000,oversize_threshold:0,lg_extent_max_active_fit:63";

// The option cache_oblivious adds a page to each large block, which is 6 % of a Slab's chunk.
// jemalloc 5.3.0 documents it but cannot parse it, so the linker replaces its variable by this one.
bool jemalloc_cache_oblivious = false;
}
