// SPDX-License-Identifier: Apache-2.0
// Lets the stream engine run under ThreadSanitizer, although its libraries are not instrumented.
#include <pthread.h>
#include <threads.h>

#include <cstdint>
#include <memory>

namespace {

pthread_mutex_t* native(mtx_t* mutex) { return reinterpret_cast<pthread_mutex_t*>(mutex); }
pthread_cond_t* native(cnd_t* condition) { return reinterpret_cast<pthread_cond_t*>(condition); }
int result_of(int error) { return error == 0 ? thrd_success : thrd_error; }

struct ThreadStart {
  thrd_start_t function;
  void* argument;
};

void* run(void* pointer) {
  const std::unique_ptr<ThreadStart> start(static_cast<ThreadStart*>(pointer));
  return reinterpret_cast<void*>(static_cast<intptr_t>(start->function(start->argument)));
}

}  // namespace

extern "C" {

// Suppresses false race reports. ThreadSanitizer cannot see atomic operations in uninstrumented
// libraries. So it misses the synchronization of reference counts.
const char* __tsan_default_suppressions() {
  return "race:_Sp_counted_ptr_inplace<duckdb::\n"
         "race:pthread_rwlock_destroy\n";  // only librdkafka has such locks
}

// librdkafka uses C11 threads. ThreadSanitizer does not intercept the C11 functions, and crashes in
// threads that they create. The replacements below call the POSIX thread functions, whose types
// have the same layout in glibc.
int thrd_create(thrd_t* thread, thrd_start_t function, void* argument) {
  return result_of(pthread_create(thread, nullptr, run, new ThreadStart{function, argument}));
}
int thrd_join(thrd_t thread, int* result) {
  void* value = nullptr;
  const int error = pthread_join(thread, &value);
  if (result != nullptr) {
    *result = static_cast<int>(reinterpret_cast<intptr_t>(value));
  }
  return result_of(error);
}
int mtx_lock(mtx_t* mutex) { return result_of(pthread_mutex_lock(native(mutex))); }
int mtx_unlock(mtx_t* mutex) { return result_of(pthread_mutex_unlock(native(mutex))); }
int cnd_wait(cnd_t* condition, mtx_t* mutex) {
  return result_of(pthread_cond_wait(native(condition), native(mutex)));
}
int cnd_timedwait(cnd_t* condition, mtx_t* mutex, const timespec* deadline) {
  const int error = pthread_cond_timedwait(native(condition), native(mutex), deadline);
  return error == 0 ? thrd_success : thrd_timedout;
}

}  // extern "C"
