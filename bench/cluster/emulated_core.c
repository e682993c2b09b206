/* SPDX-License-Identifier: Apache-2.0
 * Gives a server an emulated core, so that many servers fit on a small host without competing.
 *
 * Loaded before the C library, this makes the clocks and timers of the process run at a fraction of
 * their speed. The main thread also gets only that fraction of a real core: before it sends or
 * polls, it sleeps off the CPU time that it has used. Measured by its own clocks, the server then
 * has one whole core. emulation.py sets the speed in the file EMULATED_CORE_CONTROL.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

/* All times are in nanoseconds. */
enum {
  kSecond = 1000000000,
  /* Shorter sleeps would cost more CPU time than the work that they stand for. */
  kSleepMin = 1500000,
  /* A thread that the kernel has woken late may catch up by this much. */
  kCreditMax = 20000000,
  /* A timer fires at least this often, so that a new speed takes effect. The server sets it again.
   */
  kTimerMax = 100000000,
};

/* From the real time `real_begin` on, the emulated clock advances from `emulated_begin`. */
struct period {
  int64_t real_begin;
  int64_t emulated_begin;
  double slowdown;
};

/* The writer fills the period that is not current, and then switches to it. */
struct control {
  _Atomic int64_t current;
  struct period periods[2];
};

static const struct control* control;
static int64_t wall_clock_offset;
static int64_t boot_clock_offset;
static _Thread_local int is_main_thread;

static int (*next_clock_gettime)(clockid_t, struct timespec*);
static int (*next_timerfd_settime)(int, int, const struct itimerspec*, struct itimerspec*);

static int64_t to_nanos(struct timespec time) {
  return time.tv_sec * (int64_t)kSecond + time.tv_nsec;
}

static struct timespec to_timespec(int64_t nanos) {
  return (struct timespec){nanos / kSecond, nanos % kSecond};
}

static int64_t read_real(clockid_t clock) {
  struct timespec time;
  next_clock_gettime(clock, &time);
  return to_nanos(time);
}

__attribute__((constructor)) static void open_control(void) {
  next_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
  next_timerfd_settime = dlsym(RTLD_NEXT, "timerfd_settime");
  wall_clock_offset = read_real(CLOCK_REALTIME) - read_real(CLOCK_MONOTONIC);
  boot_clock_offset = read_real(CLOCK_BOOTTIME) - read_real(CLOCK_MONOTONIC);
  is_main_thread = 1;
  const int file = open(getenv("EMULATED_CORE_CONTROL"), O_RDONLY | O_CLOEXEC);
  control = mmap(NULL, sizeof(struct control), PROT_READ, MAP_SHARED, file, 0);
  if (control == MAP_FAILED) {
    abort();
  }
  close(file);
}

/* ---- clocks and timers ------------------------------------------------------------------------ */

static const struct period* current_period(void) { return &control->periods[control->current]; }

/* The result never decreases, although a new period begins a moment before it is visible. */
static int64_t read_emulated(void) {
  static _Atomic int64_t latest;
  const struct period* period = current_period();
  const int64_t elapsed = read_real(CLOCK_MONOTONIC) - period->real_begin;
  const int64_t time = period->emulated_begin + (int64_t)(elapsed / period->slowdown);
  int64_t seen = latest;
  while (time > seen && !atomic_compare_exchange_weak(&latest, &seen, time)) {
  }
  return time > seen ? time : seen;
}

int clock_gettime(clockid_t clock, struct timespec* time) {
  if (control == NULL ||
      (clock != CLOCK_MONOTONIC && clock != CLOCK_BOOTTIME && clock != CLOCK_REALTIME)) {
    return (int)syscall(SYS_clock_gettime, clock, time);
  }
  const int64_t offset = clock == CLOCK_REALTIME ? wall_clock_offset : boot_clock_offset;
  *time = to_timespec(read_emulated() + offset);
  return 0;
}

int timerfd_settime(int timer, int flags, const struct itimerspec* due, struct itimerspec* old) {
  if (to_nanos(due->it_value) == 0) {
    return next_timerfd_settime(timer, flags, due, old);
  }
  const int64_t begin = (flags & TFD_TIMER_ABSTIME) != 0 ? read_emulated() + boot_clock_offset : 0;
  const double delay = (double)(to_nanos(due->it_value) - begin) * current_period()->slowdown;
  const int64_t bounded = delay > kTimerMax ? kTimerMax : (int64_t)delay;
  const struct itimerspec setting = {.it_value = to_timespec(bounded < 0 ? 1 : bounded + 1000)};
  return next_timerfd_settime(timer, 0, &setting, old);
}

/* ---- the CPU time of the main thread ---------------------------------------------------------- */

static int64_t debt; /* the real time by which the thread is ahead of its emulated core */
static int64_t charged_until;
static int64_t charged_cpu_time;

static void sleep_off_debt(void) {
  const double slowdown = is_main_thread ? current_period()->slowdown : 1;
  if (slowdown <= 1) {
    return;
  }
  const int64_t time = read_real(CLOCK_MONOTONIC);
  const int64_t cpu_time = read_real(CLOCK_THREAD_CPUTIME_ID);
  if (charged_until < current_period()->real_begin) {
    debt = 0; /* the work so far ran at full speed */
  } else {
    debt += (int64_t)((cpu_time - charged_cpu_time) * slowdown) - (time - charged_until);
  }
  debt = debt < -kCreditMax ? -kCreditMax : debt;
  charged_until = time;
  charged_cpu_time = cpu_time;
  if (debt >= kSleepMin) {
    const int error = errno;
    const struct timespec duration = to_timespec(debt);
    nanosleep(&duration, NULL);
    errno = error;
    charged_cpu_time = read_real(CLOCK_THREAD_CPUTIME_ID); /* a real core would not have slept */
  }
}

/* Idle time pays off a debt, but earns no credit: a core cannot save up its cycles. */
int epoll_wait(int poller, struct epoll_event* events, int capacity, int timeout) {
  sleep_off_debt();
  const int64_t begin = read_real(CLOCK_MONOTONIC);
  const int count = (int)syscall(SYS_epoll_pwait, poller, events, capacity, timeout, NULL, 8);
  if (is_main_thread && timeout != 0) {
    const int64_t unpaid = debt - (begin - charged_until);
    const int64_t earned = read_real(CLOCK_MONOTONIC) - begin - (unpaid > 0 ? unpaid : 0);
    debt += earned > 0 ? earned : 0;
  }
  return count;
}

ssize_t send(int socket, const void* bytes, size_t size, int flags) {
  sleep_off_debt();
  return syscall(SYS_sendto, socket, bytes, size, flags, NULL, 0);
}

ssize_t sendmsg(int socket, const struct msghdr* message, int flags) {
  sleep_off_debt();
  return syscall(SYS_sendmsg, socket, message, flags);
}

ssize_t write(int file, const void* bytes, size_t size) {
  sleep_off_debt();
  return syscall(SYS_write, file, bytes, size);
}

ssize_t writev(int file, const struct iovec* pieces, int count) {
  sleep_off_debt();
  return syscall(SYS_writev, file, pieces, count);
}
