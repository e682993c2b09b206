// SPDX-License-Identifier: Apache-2.0
// Makes jemalloc return freed pages to the system within a second instead of ten. The environment
// variable MALLOC_CONF can override this.
extern "C" {
const char* malloc_conf = "dirty_decay_ms:1000";
}
