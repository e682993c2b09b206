/* SPDX-License-Identifier: Apache-2.0
 * One key of a backed keyspace under two leaders (docs/internals/cache.md). Each write has a
 * larger value than all earlier ones. Copies at other nodes are the subject of cache.pml.
 *
 *   THROUGH  1: write-through, 0: write-back
 *   BREAK    the number of a rule to leave out
 */
#ifndef BREAK
#define BREAK 0
#endif
#define TERMS 2
#define WRITES 2
#define MARKERS 2
#define NONE 255
#define FETCHING 254

byte term = 1
byte cell = NONE /* the key in the leader's keyspace */
byte marker      /* the revision of the newest marker FETCHING */
byte written

/* The write buffer of each term. A former leader goes on saving. */
byte pending[TERMS + 1] = NONE
byte saving[TERMS + 1] = NONE
#define UNSAVED (pending[term] != NONE -> pending[term] : saving[term])

byte store
byte fence

/* What clients know. */
byte current = NONE /* what every read must return, until a write or a crash */
byte durable        /* write-through: the newest value that was acknowledged or read */
byte waiting = NONE /* write-through: a write whose client waits for the save */
byte waiting_term

proctype Fetch(byte revision, leader) {
  byte value
  atomic {
    if
    :: leader != term -> goto end
    :: leader == term && UNSAVED != NONE && BREAK != 18 -> value = UNSAVED
    :: else -> fence = term; value = store
    fi
  }
  atomic {
    if
    :: leader == term && (cell == FETCHING && marker == revision || BREAK == 26) -> cell = value
    :: else
    fi
  }
end:
}

inline elect() {
  term++; cell = NONE
}

active proctype Leader() {
end:
  do
  :: atomic { written < WRITES ->
       written++; cell = written; pending[term] = written
       current = written; waiting = (THROUGH -> written : NONE); waiting_term = THROUGH * term }
  :: atomic { waiting != NONE && UNSAVED == NONE && (waiting_term == term || BREAK == 28) ->
       durable = (waiting > durable -> waiting : durable); waiting = NONE }
  :: atomic { cell < FETCHING && (!THROUGH || UNSAVED == NONE || BREAK == 27) ->
       assert(current == NONE || cell == current); current = cell
       assert(cell >= durable); durable = (THROUGH -> cell : 0) }
  :: atomic { cell == NONE && marker < MARKERS -> marker++; cell = FETCHING; run Fetch(marker, term) }
  :: atomic { cell != NONE -> cell = NONE } /* eviction, or expiry */
  :: atomic { term < TERMS -> elect(); current = NONE } /* a crash */
  :: atomic { term < TERMS && (UNSAVED == NONE || BREAK == 29) -> elect() } /* a transfer */
  od
}

active [TERMS] proctype Worker() {
end:
  do
  :: atomic { saving[_pid] == NONE && pending[_pid] != NONE ->
       saving[_pid] = pending[_pid]; pending[_pid] = NONE }
  :: atomic { saving[_pid] != NONE ->
       if
       :: _pid >= fence -> fence = _pid; store = saving[_pid]
       :: _pid < fence && BREAK == 19 -> store = saving[_pid]
       :: else
       fi
       saving[_pid] = NONE }
  od
}
