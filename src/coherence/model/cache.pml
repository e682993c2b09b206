/* SPDX-License-Identifier: Apache-2.0
 * Model of the cache protocol in docs/internals/cache.md. Needs spin. To check it:
 *   spin -a -DTERMS=2 -DL=1 -DOTHERS=0 cache.pml && gcc -O2 -w -DSAFETY -DBFS -DNOREDUCE -o pan pan.c && ./pan -m200000 -w25
 * "errors: 0" means that no reachable state breaks a rule. Options of the first command:
 *   -DTERMS=n    terms of the group: n - 1 changes of its leader      -DL=n      length of a lease in ticks
 *   -DLIVE=1     also check that each write ends within L + 1 ticks
 *   -DOTHERS=0   only node 2 caches      -DSTALE=0  no node refreshes      two terms need one of both to fit into memory
 *   -DBREAK=n    remove rule n of cache.md; 12 needs -DLIVE=1, 15 needs -DTERMS=3
 * The shortest counterexample, in words (repeat the options): spin -t -DTERMS=2 -DL=1 -DBREAK=7 cache.pml
 *
 * Three nodes, one key, two writes. Each step of the loop at the end is one step of one node. Messages may be late, lost,
 * repeated and reordered: a message that nobody receives is a step that is not taken. Time is a step that lowers all timers.
 * Node 2 may keep an invalidated line as stale, and refresh it from its replica. The other nodes always drop theirs.
 * Drift: timers hold real time in the worst case, the longest for a holder and the shortest for a home that waits. With
 * enough margin both are L ticks. Leases arrive at once, because a late one only has less time left. */
#ifndef BREAK
#define BREAK 0
#endif
#ifndef TERMS
#define TERMS 2
#endif
#ifndef L
#define L 2
#endif
#ifndef OTHERS
#define OTHERS 1
#endif
#ifndef STALE
#define STALE 1
#endif
#ifndef LIVE
#define LIVE 0
#endif

/* ---- Raft, as far as the cache relies on it ---- */
byte term = 1;
byte home = 0;          /* leader of the newest term */
bool up = true;         /* false: that leader has crashed */
bool gave_up = false;   /* it hands over or has stepped down: its Raft lease is void, and others may be elected at once */
byte loyal = L;         /* ticks during which a quorum elects nobody else = what is left of the Raft lease */
byte value = 0;         /* what the group has committed */

/* ---- the newest home: lost with the leadership ---- */
byte wait = 0;          /* ticks before the first write */
byte phase[3];          /* of write 1 and 2: 0 not begun, 1 invalidating, 2 proposed, 3 acknowledged, 4 outcome unknown */
byte owed[3];           /* nodes whose acknowledgement is missing */
byte acks[3];           /* acknowledgements on their way */
byte age = 0;           /* of write 1, while it invalidates */
byte late = 0;          /* for BREAK 14 */

/* ---- every node as a home; a pair is home * 3 + holder ---- */
byte sharers[3];        /* directory: a bit per node */
byte given[9];          /* session number given to the holder */
byte over[9];           /* ticks until the holder's lease has certainly ended */

/* ---- every node as a holder ---- */
byte session[9];
byte lease[9];          /* ticks left */
byte line[3];           /* value + 1; 0: Invalid */
byte from[3];           /* the home of the line */
byte fill[3];           /* value + 1 of a fill on its way */
byte fill_from[3];
byte fill_session[3];

/* ---- refreshes; the number of write w is w ---- */
#define R 2             /* the node that refreshes */
byte commits = 0;       /* the commit index; stays 0 without STALE */
byte notification[3];   /* the index in the first notification that covers write w; 0: not sent yet */
byte need = 0;          /* the newest write that has made the line stale; 0: not stale */
byte fill_need = 0;     /* the same for the fill on its way */
bool kept[3];           /* the node remains a holder when it has acknowledged write w */

/* ---- linearizability ----
 * Bit (4 * pending + current) of `worlds` is set if the history so far can be explained by a register that holds
 * `current` while the writes in the bit set `pending` have begun and have not taken effect. No bit left: no
 * explanation, the history is not linearizable. Reads are instants; writes last from BEGUN to ENDED. */
short worlds = 1;
#define EFFECT(p, w) worlds = worlds | ((((worlds >> (4 * (p))) & 15) != 0) << (4 * ((p) - w) + w))
#define EFFECTS EFFECT(3, 1); EFFECT(3, 2); EFFECT(2, 2); EFFECT(1, 1)
#define READ(v)  worlds = worlds & (4369 << (v)); assert(worlds != 0); EFFECTS
#define BEGUN(w) worlds = worlds << (4 * w); EFFECTS
#define ENDED(w) worlds = worlds & (w == 1 -> 3855 : 255); assert(worlds != 0)

#define LAWFUL      (up && !gave_up && loyal > 0)
#define HAS(set, n) (((set) >> (n)) % 2)
#define WITHOUT(set, n) ((set) & ~(1 << (n)))
#define PENDING(w)  (phase[w] == 1 || phase[w] == 2)
#define BUSY        (PENDING(1) || PENDING(2))
#define OWES(n)     HAS(owed[1] | owed[2], n)
#define DROP(n)     line[n] = 0; from[n] = 0; need = (n == R -> 0 : need)
#define NO_FILL(n)  fill[n] = 0; fill_from[n] = 0; fill_session[n] = 0; fill_need = (n == R -> 0 : fill_need)
#define RAISE(x, w) x = (x > w && BREAK != 25 -> x : w)

/* ---- steps of a holder ---- */
#define RESTART(n) d_step { (line[n] + fill[n] + lease[n] + lease[3 + n] + lease[6 + n] > 0) -> \
  printf("node %d: restarts (its cache)\n", n); DROP(n); NO_FILL(n); \
  lease[n] = 0; lease[3 + n] = 0; lease[6 + n] = 0; session[n] = 0; session[3 + n] = 0; session[6 + n] = 0; TIDY }

/* ---- steps of a home ----
 * Every node leads other groups, too, and renews leases for their sake. */
#define SHARES(h, n) HAS(sharers[h], n)
#define GRANT(h, n) d_step { (OTHERS || n == R) && \
                             (h == home || CARRIES(h, n)) && (!SHARES(h, n) || (h == home && LAWFUL) || BREAK == 3) && \
                             (!LIVE || !OWES(n) || age == 0 || BREAK == 12) -> \
  printf("home %d: lease for node %d\n", h, n); \
  if :: session[h * 3 + n] != 1 + given[h * 3 + n] -> \
        if :: line[n] != 0 && from[n] == h && BREAK != 9 -> DROP(n) :: else fi; session[h * 3 + n] = 1 + given[h * 3 + n] \
     :: else fi; \
  over[h * 3 + n] = L; lease[h * 3 + n] = L + (BREAK == 2); TIDY }
/* A deposed home invalidates all lines of the group, and waits in the same way. */
#define PART(h, n) d_step { h != home && SHARES(h, n) -> \
  if :: printf("old home %d: node %d drops the group\n", h, n); if :: from[n] == h -> DROP(n) :: else fi; NO_FILL(n) \
     :: over[h * 3 + n] == 0 -> printf("old home %d: gives up node %d\n", h, n); given[h * 3 + n]++ fi; \
  sharers[h] = WITHOUT(sharers[h], n); TIDY }

/* ---- steps of lines and writes ---- */
#define HIT(n) d_step { line[n] != 0 && (n != R || need == 0) && (lease[from[n] * 3 + n] > 0 || BREAK == 1) -> \
  printf("node %d: hit, value %d\n", n, line[n] - 1); READ(line[n] - 1) }
#define EVICT(n) d_step { line[n] != 0 -> printf("node %d: evicts\n", n); DROP(n); TIDY }
#define INSTALL(n) d_step { fill[n] != 0 && (fill_session[n] == session[fill_from[n] * 3 + n] || BREAK == 8) -> \
  printf("node %d: receives the fill %d\n", n, fill[n] - 1); line[n] = fill[n]; from[n] = fill_from[n]; \
  need = (n == R -> fill_need : need); NO_FILL(n); TIDY }
#define INVALIDATE(n, w) d_step { phase[w] == 1 && HAS(owed[w], n) && !HAS(acks[w], n) -> \
  printf("node %d: receives the invalidation for write %d, acknowledges\n", n, w); \
  if :: line[n] != 0 && from[n] == home -> DROP(n) :: else fi; \
  if :: BREAK != 7 -> NO_FILL(n) :: else fi; \
  acks[w] = acks[w] | (1 << n); late = (BREAK == 14 -> acks[1] | late : 0); TIDY }
/* A stale line has no value, which is written as 1. */
#define MARK(w) d_step { STALE && phase[w] == 1 && HAS(owed[w], R) && !HAS(acks[w], R) && CARRIES(home, R) -> \
  printf("node %d: receives the invalidation for write %d, keeps the line as stale\n", R, w); \
  if :: line[R] != 0 && from[R] == home -> line[R] = 1; RAISE(need, w) :: else -> DROP(R) fi; \
  if :: fill[R] != 0 && BREAK != 7 -> fill[R] = 1; RAISE(fill_need, w) :: else fi; \
  acks[w] = acks[w] | (1 << R); kept[w] = true; TIDY }
/* The replica may be at any committed index i. A read that waits for a refresh needs no step of its own. If its notification was
 * sent before it arrived, it is a REFRESH and a HIT. Otherwise it gets a value that was the newest at some time of its wait. */
#define AWAITED (BREAK == 23 -> notification[1] : notification[need])
#define REFRESH(i) d_step { need != 0 && AWAITED != 0 && i <= commits && (i >= AWAITED || BREAK == 22) -> \
  printf("node %d: refreshes the line from index %d\n", R, i); \
  line[R] = 1 + (i == commits -> value : (i == 0 -> 0 : 3 - value)); need = 0 }
#define REFILLED(w) kept[w] = kept[w] || (HAS(owed[w], R) && BREAK != 24)
#define ANSWER(n) d_step { (OTHERS || n == R) && LAWFUL && n != home && fill[n] == 0 && (!BUSY || (STALE && n == R) || BREAK == 6) -> \
  printf("home %d: answers node %d with value %d, to be kept\n", home, n, value); READ(value); \
  sharers[home] = sharers[home] | (1 << n); fill[n] = value + 1; fill_from[n] = home; fill_session[n] = 1 + given[home * 3 + n]; \
  if :: n == R && BUSY && BREAK != 6 -> fill[R] = 1; fill_need = (phase[2] != 0 -> 2 : 1); REFILLED(1); REFILLED(2) :: else fi; TIDY }
#define BEGIN(w) d_step { up && phase[w] == 0 && (w == 1 || phase[w - 1] != 0) -> \
  printf("home %d: write %d begins, invalidations go out\n", home, w); \
  phase[w] = 1; owed[w] = (BREAK == 4 -> 0 : sharers[home]); BEGUN(w) }
#define SETTLED(n, w) owed[w] = WITHOUT(owed[w], n); acks[w] = WITHOUT(acks[w], n); \
  if :: n == R && kept[w] -> kept[w] = false :: else -> sharers[home] = WITHOUT(sharers[home], n) fi
#define ACK(n, w) d_step { phase[w] == 1 && HAS(acks[w], n) -> \
  printf("home %d: node %d has acknowledged write %d\n", home, n, w); SETTLED(n, w); TIDY }
#define SKIP(n, w) d_step { phase[w] == 1 && up && HAS(owed[w], n) && over[home * 3 + n] == 0 -> \
  printf("home %d: write %d no longer waits for node %d, whose lease is over\n", home, w, n); \
  kept[w] = kept[w] && n != R; SETTLED(n, w); given[home * 3 + n] = given[home * 3 + n] + (BREAK != 10); TIDY }
#define PROPOSE(w) d_step { phase[w] == 1 && up && owed[w] == 0 && (wait == 0 || BREAK == 11) -> \
  printf("home %d: proposes write %d\n", home, w); phase[w] = 2 }
#define COMMIT(w) d_step { phase[w] == 2 && up -> printf("home %d: write %d is committed and acknowledged\n", home, w); \
  phase[w] = 3; value = w; commits = commits + STALE; ENDED(w); \
  notification[1] = (w == 1 -> commits : notification[1]); \
  notification[2] = (notification[2] == 0 && phase[2] != 0 && (!BUSY || BREAK == 21) -> commits : notification[2]) }
#if BREAK == 13
byte stale = 9;
#define DEPOSED stale = value
#endif

/* ---- Raft ---- */
#ifndef DEPOSED
#define DEPOSED skip
#endif
#define LEAVE(w) if :: phase[w] == 2 -> phase[w] = 4; value = w; commits = commits + STALE \
                    :: PENDING(w) -> phase[w] = 4; owed[w] = 0; acks[w] = 0; kept[w] = false :: else fi
#define ANEW(h, n) given[h * 3 + n] = given[h * 3 + n] + (SHARES(h, n) && BREAK != 15)
/* The first successor is node 0 or 1: nodes 1 and 2 are alike until then. */
#define ELECT(h) atomic { term < TERMS && (gave_up || loyal == 0) && (term > 1 || h < 2) -> \
  d_step { printf("node %d: leads\n", h); DEPOSED; wait = L } \
  if :: true -> LEAVE(1); LEAVE(2) :: true -> LEAVE(2); LEAVE(1) fi; \
  d_step { term++; home = h; up = true; gave_up = false; loyal = L; age = 0; \
    ANEW(h, 0); ANEW(h, 1); ANEW(h, 2); sharers[h] = 0; TIDY } }

#define LESS(x) x = (x > 0 -> x - 1 : 0)
/* Forgets numbers that nobody will compare any more, and counts sessions from 0 again where nobody can tell. */
#define CARRIES(h, n) ((line[n] != 0 && from[n] == h) || (fill[n] != 0 && fill_from[n] == h))
#define FORGET(h, n) if \
  :: !CARRIES(h, n) && (lease[h * 3 + n] == 0 || (h != home && !SHARES(h, n))) -> \
       session[h * 3 + n] = 0; given[h * 3 + n] = 0; lease[h * 3 + n] = 0; \
       if :: h != home && !SHARES(h, n) -> over[h * 3 + n] = 0 :: else fi \
  :: else -> if :: given[h * 3 + n] > 0 && session[h * 3 + n] == 1 + given[h * 3 + n] && \
                   (fill[n] == 0 || fill_from[n] != h || fill_session[n] == session[h * 3 + n]) -> \
                     if :: fill[n] != 0 && fill_from[n] == h -> fill_session[n] = 1 :: else fi; \
                     given[h * 3 + n] = 0; session[h * 3 + n] = 1 :: else fi fi
#define TIDY FORGET(0, 1); FORGET(0, 2); FORGET(1, 0); FORGET(1, 2); FORGET(2, 0); FORGET(2, 1)
#define EACH(A) :: A(0) :: A(1) :: A(2)
#define PAIR(A) :: A(0, 1) :: A(0, 2) :: A(1, 0) :: A(1, 2) :: A(2, 0) :: A(2, 1)
#define BOTH(A) :: A(0, 1) :: A(1, 1) :: A(2, 1) :: A(0, 2) :: A(1, 2) :: A(2, 2)
#define GONE(n) (HAS(owed[1], n) && over[home * 3 + n] == 0)
#define READY   (up && phase[1] == 1 && (GONE(0) || GONE(1) || GONE(2) || (owed[1] == 0 && wait == 0)))
#define SUM(a)  (a[1] + a[2] + a[3] + a[5] + a[6] + a[7])

active proctype system() {
  do
  EACH(HIT) EACH(EVICT) EACH(INSTALL) EACH(RESTART) PAIR(GRANT) PAIR(PART) EACH(ELECT) EACH(REFRESH) :: MARK(1) :: MARK(2)
  EACH(ANSWER) BOTH(INVALIDATE) BOTH(ACK) BOTH(SKIP) :: BEGIN(1) :: BEGIN(2) :: PROPOSE(1) :: PROPOSE(2) :: COMMIT(1) :: COMMIT(2)
  :: d_step { LAWFUL -> printf("home %d: reads %d\n", home, value); READ(value) }
  :: d_step { up && !gave_up && loyal < L -> printf("home %d: a quorum answers\n", home); loyal = L }
  :: d_step { up && !gave_up && term < TERMS -> printf("home %d: hands over or steps down\n", home); gave_up = true }
  :: d_step { up && term < TERMS -> printf("home %d: crashes\n", home); up = false; sharers[home] = 0;
       given[home * 3]++; given[home * 3 + 1]++; given[home * 3 + 2]++;
       over[home * 3] = 0; over[home * 3 + 1] = 0; over[home * 3 + 2] = 0; TIDY }
#if BREAK == 5   /* the write is applied while invalidations are on their way; its answer waits for them */
  :: d_step { phase[1] == 1 && up -> printf("home %d: write 1 is committed, not acknowledged\n", home); value = 1 }
#endif
#if BREAK == 16  /* a read that comes later joins a request whose answer is on its way */
  :: d_step { fill[1] != 0 -> printf("node 1: a new read gets %d from the answer on its way\n", fill[1] - 1); READ(fill[1] - 1) }
#endif
#if BREAK == 13  /* a deposed home answers without asking a quorum */
  :: d_step { stale != 9 -> printf("old home: reads %d\n", stale); READ(stale) }
#endif
#if BREAK == 14  /* a late acknowledgement of write 1 counts for write 2 */
  :: d_step { phase[2] == 1 && HAS(late & owed[2], 1) -> printf("home %d: a late acknowledgement of node 1\n", home);
       late = 0; owed[2] = WITHOUT(owed[2], 1) }
#endif
  :: d_step { loyal + wait + SUM(over) + SUM(lease) > 0 && (!LIVE || !READY) -> printf("time passes\n");
       LESS(loyal); LESS(wait);
       LESS(over[1]); LESS(over[2]); LESS(over[3]); LESS(over[5]); LESS(over[6]); LESS(over[7]);
       LESS(lease[1]); LESS(lease[2]); LESS(lease[3]); LESS(lease[5]); LESS(lease[6]); LESS(lease[7]);
#if LIVE
       age = (phase[1] == 1 && up -> age + 1 : 0); assert(age <= L + 1);
#endif
       TIDY }
  od
}
