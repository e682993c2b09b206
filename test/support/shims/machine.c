/* SPDX-License-Identifier: Apache-2.0
 * A machine that misbehaves, for one process: loaded before the C library, it adds to the wall clock,
 * makes each sync of a file take longer, and has slept, by what the control file says at that
 * moment: three 64-bit numbers, microseconds. The file is SHIM_CONTROL. While the fourth number is
 * not 0, fsync() fails. The fifth is added to each read of a mapped file that misses the page cache;
 * nothing is read ahead then, which is the worst case. If the sixth and seventh are not 0, the
 * boot clock and the wall clock stand still at these values, and no timer fires.
 *
 * Syncs that the process waits for are waited for longer. Those that io_uring does beside it end in
 * time, and the process hears of it later, while it goes on with other things.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

struct control {
  volatile int64_t wall_ahead_us;
  volatile int64_t sync_takes_us;
  volatile int64_t slept_us;
  volatile int64_t syncs_fail;
  volatile int64_t read_takes_us;
  volatile int64_t stopped_boot_us;
  volatile int64_t stopped_wall_us;
};

static struct control none;
static struct control* control = &none;

__attribute__((constructor)) static void open_control(void) {
  const char* path = getenv("SHIM_CONTROL");
  const int file = path == NULL ? -1 : open(path, O_RDONLY | O_CLOEXEC);
  if (file < 0) {
    return;
  }
  void* mapped = mmap(NULL, sizeof(struct control), PROT_READ, MAP_SHARED, file, 0);
  close(file);
  if (mapped != MAP_FAILED) {
    control = mapped;
  }
}

int clock_gettime(clockid_t clock, struct timespec* time) {
  static int (*real)(clockid_t, struct timespec*);
  if (real == NULL) {
    real = (int (*)(clockid_t, struct timespec*))dlsym(RTLD_NEXT, "clock_gettime");
  }
  const int64_t stopped = clock == CLOCK_REALTIME   ? control->stopped_wall_us
                          : clock == CLOCK_BOOTTIME ? control->stopped_boot_us
                                                    : 0;
  if (stopped != 0) {
    *time = (struct timespec){stopped / 1000000, stopped % 1000000 * 1000};
    return 0;
  }
  const int result = real(clock, time);
  const int64_t ahead = clock == CLOCK_REALTIME   ? control->wall_ahead_us
                        : clock == CLOCK_BOOTTIME ? control->slept_us
                                                  : 0;
  if (ahead != 0 && result == 0) {
    const int64_t micros = time->tv_sec * 1000000LL + time->tv_nsec / 1000 + ahead;
    time->tv_sec = micros / 1000000;
    time->tv_nsec = micros % 1000000 * 1000 + time->tv_nsec % 1000;
  }
  return result;
}

/* The kernel has not slept, so a deadline of the process must be converted back to its clock. */
int timerfd_settime(int timer, int flags, const struct itimerspec* due, struct itimerspec* old) {
  static int (*real)(int, int, const struct itimerspec*, struct itimerspec*);
  if (real == NULL) {
    real = (int (*)(int, int, const struct itimerspec*, struct itimerspec*))dlsym(
        RTLD_NEXT, "timerfd_settime");
  }
  struct itimerspec setting = *due;
  const int64_t nanos = due->it_value.tv_sec * 1000000000LL + due->it_value.tv_nsec;
  const int64_t slept = control->slept_us * 1000;
  if (control->stopped_boot_us != 0 &&
      ((flags & TFD_TIMER_ABSTIME) == 0 || nanos > control->stopped_boot_us * 1000)) {
    setting.it_value = (struct timespec){0, 0};
  } else if ((flags & TFD_TIMER_ABSTIME) != 0 && nanos != 0) {
    const int64_t unslept = nanos > slept ? nanos - slept : 1;
    setting.it_value = (struct timespec){unslept / 1000000000, unslept % 1000000000};
  }
  return real(timer, flags, &setting, old);
}

/* It sleeps in slices, so that a hung disk can recover. */
static void wait_for_disk(void) {
  enum { kSliceMicros = 250000 };
  for (int64_t waited = 0, left; (left = control->sync_takes_us - waited) > 0;
       waited += kSliceMicros) {
    usleep(left < kSliceMicros ? (useconds_t)left : kSliceMicros);
  }
}

int madvise(void* address, size_t bytes, int advice) {
  enum { kPopulateRead = 22, kPollMicros = 1000 };
  if (advice == MADV_WILLNEED && control->read_takes_us > 0) {
    return 0;
  }
  for (int64_t waited = 0; advice == kPopulateRead && waited < control->read_takes_us;
       waited += kPollMicros) {
    usleep(kPollMicros);
  }
  return (int)syscall(SYS_madvise, address, bytes, advice);
}

int fdatasync(int file) {
  static int (*real)(int);
  if (real == NULL) {
    real = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
  }
  wait_for_disk();
  return real(file);
}

int fsync(int file) {
  static int (*real)(int);
  if (real == NULL) {
    real = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
  }
  if (control->syncs_fail != 0) {
    errno = EIO;
    return -1;
  }
  return real(file);
}

ssize_t pwritev2(int file, const struct iovec* pieces, int count, off_t offset, int flags) {
  static ssize_t (*real)(int, const struct iovec*, int, off_t, int);
  if (real == NULL) {
    real = (ssize_t(*)(int, const struct iovec*, int, off_t, int))dlsym(RTLD_NEXT, "pwritev2");
  }
  if ((flags & RWF_DSYNC) != 0) {
    wait_for_disk();
  }
  return real(file, pieces, count, offset, flags);
}

/* The event by which a ring tells that something has ended, and the one that the process reads. */
struct bell {
  int rung;
  int heard;
};

static void* pass_on(void* argument) {
  const struct bell* bell = argument;
  uint64_t count;
  while (read(bell->rung, &count, sizeof(count)) == sizeof(count)) {
    wait_for_disk();
    if (write(bell->heard, &count, sizeof(count)) != sizeof(count)) {
      break;
    }
  }
  return NULL;
}

struct io_uring;
int io_uring_register_eventfd(struct io_uring* ring, int event) {
  static int (*real)(struct io_uring*, int);
  if (real == NULL) {
    real = (int (*)(struct io_uring*, int))dlsym(RTLD_NEXT, "io_uring_register_eventfd");
  }
  struct bell* bell = malloc(sizeof(struct bell));
  pthread_t thread;
  if (bell == NULL) {
    abort();
  }
  bell->rung = eventfd(0, EFD_CLOEXEC);
  bell->heard = dup(event);
  if (bell->rung < 0 || bell->heard < 0 || pthread_create(&thread, NULL, pass_on, bell) != 0) {
    abort();
  }
  return real(ring, bell->rung);
}
