// SPDX-License-Identifier: Apache-2.0
// The load of a page cache, for volatile.py: 20,000 keys with a Zipf distribution of 0.99, random
// values of 10 to 100 KB, 30 % SET and 70 % GET, from 16 clients.
//
//   page_cache PORT USER PASSWORD SECONDS RATE
//
// With a rate of 0, each client sends its next request as soon as it has the reply.
#include <arpa/inet.h>
#include <math.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { kKeys = 20000, kClients = 16, kReplyBytesMax = 200000 };

static double cumulative[kKeys];  // the probability of this key or an earlier one
static char noise[1 << 22];
static int port;
static const char *user, *password;
static double end, rate;
static atomic_long sets, gets, hits, bytes_set;

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

static void check(int condition, const char* message) {
  if (!condition) {
    fprintf(stderr, "page_cache: %.200s\n", message);
    exit(1);
  }
}

static int draw_key(unsigned short* seed) {
  const double point = erand48(seed);
  int low = 0;
  for (int high = kKeys - 1; low < high;) {
    const int middle = (low + high) / 2;
    if (cumulative[middle] < point) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

// Reads one reply. Returns the length of its bulk string, or -1 if it has none.
static long read_reply(int link, char* reply) {
  long length = -1;
  for (long received = 0, size = kReplyBytesMax; received < size;) {
    const long count = read(link, reply + received, kReplyBytesMax - received);
    check(count > 0, "the server has closed the connection");
    received += count;
    const char* const newline = size == kReplyBytesMax ? memchr(reply, '\n', received) : NULL;
    if (newline != NULL) {
      length = reply[0] == '$' ? atol(reply + 1) : -1;
      size = newline + 1 - reply + (length < 0 ? 0 : length + 2);
    }
  }
  check(reply[0] != '-', reply);
  return length;
}

static void* run_client(void* number) {
  unsigned short seed[3] = {(long)number, getpid(), 7};
  const int link = socket(AF_INET, SOCK_STREAM, 0), on = 1;
  const struct sockaddr_in address = {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}};
  check(connect(link, (const void*)&address, sizeof address) == 0, "cannot connect");
  setsockopt(link, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  char head[128], reply[kReplyBytesMax];
  dprintf(link, "AUTH %s %s\r\n", user, password);
  read_reply(link, reply);
  for (double due = now(); now() < end;) {
    if (rate > 0) {
      due += kClients / rate;
      usleep(fmax(0, due - now()) * 1e6);
    }
    const int key = draw_key(seed), is_set = erand48(seed) < 0.3;
    const int size = 10000 + (key * 2654435761u >> 8) % 90000;
    const int head_size =
        is_set ? sprintf(head, "*3\r\n$3\r\nSET\r\n$10\r\npage:%05d\r\n$%d\r\n", key, size)
               : sprintf(head, "*2\r\n$3\r\nGET\r\n$10\r\npage:%05d\r\n", key);
    const struct iovec parts[] = {
        {head, head_size}, {noise + nrand48(seed) % (sizeof noise - size), size}, {"\r\n", 2}};
    check(writev(link, parts, is_set ? 3 : 1) > 0, "cannot send");
    const long length = read_reply(link, reply);
    check(length == -1 || length == size, "a value has the wrong size");
    ++*(is_set ? &sets : &gets);
    hits += length == size;
    bytes_set += is_set * size;
  }
  return NULL;
}

int main(int count, char** arguments) {
  check(count == 6, "usage: page_cache PORT USER PASSWORD SECONDS RATE");
  port = atoi(arguments[1]);
  user = arguments[2];
  password = arguments[3];
  const double seconds = atof(arguments[4]);
  rate = atof(arguments[5]);
  double sum = 0;
  for (int key = 0; key < kKeys; ++key) {
    cumulative[key] = sum += pow(key + 1, -0.99);
  }
  for (int key = 0; key < kKeys; ++key) {
    cumulative[key] /= sum;
  }
  for (size_t at = 0; at < sizeof noise; ++at) {
    noise[at] = random();
  }
  pthread_t clients[kClients];
  end = now() + seconds;
  for (long number = 0; number < kClients; ++number) {
    pthread_create(&clients[number], NULL, run_client, (void*)number);
  }
  for (int number = 0; number < kClients; ++number) {
    pthread_join(clients[number], NULL);
  }
  printf("{\"rate\": %.0f, \"hit_rate\": %.3f, \"bytes_set\": %ld}\n", (sets + gets) / seconds,
         (double)hits / gets, (long)bytes_set);
}
