// SPDX-License-Identifier: Apache-2.0
// The default options of jemalloc. The environment variable MALLOC_CONF overrides them.
//
//   dirty_decay_ms   Freed pages return to the system within a second instead of ten.
//   cache_oblivious  would add a page to each large block, such as the 64 KiB chunks of a Slab.
extern "C" {
const char* malloc_conf = "dirty_decay_ms:1000,cache_oblivious:false";
}
