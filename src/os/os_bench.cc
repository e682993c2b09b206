// SPDX-License-Identifier: Apache-2.0
// Benchmarks the I/O layer: disk syncs with both disk engines, and network frames over loopback.
//
//   quorate-os-bench [directory on the disk to measure [sync|net|all [ms per result]]]
#include <fcntl.h>
#include <liburing.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "base/assert.h"
#include "os/disk.h"
#include "os/loop.h"
#include "os/net.h"
#include "os/process.h"

namespace quorate::os {
namespace {

constexpr uint64_t kFileBytes = 16 * 1024 * 1024;
Duration run_time = Duration::millis(1500);
constexpr Disk::EngineKind kEngines[] = {Disk::EngineKind::kPlain, Disk::EngineKind::kUring,
                                         Disk::EngineKind::kUringAll};

void print(const std::string& what, double value, const char* unit) {
  std::printf("%-58s %12.1f %s\n", what.c_str(), value, unit);
  std::fflush(stdout);
}

double micros(Duration duration) { return static_cast<double>(duration.nanos()) / 1000.0; }
double seconds(Duration duration) { return static_cast<double>(duration.nanos()) / 1e9; }

Duration percentile(std::vector<Duration> times, size_t per_mille) {
  ASSERT(!times.empty());
  std::sort(times.begin(), times.end());
  return times[times.size() * per_mille / 1000];
}

Duration own_cpu() {
  rusage usage{};
  ::getrusage(RUSAGE_SELF, &usage);
  return Duration::seconds(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) +
         Duration::micros(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec);
}

const char* name_of(Disk::EngineKind engine) {
  switch (engine) {
    case Disk::EngineKind::kPlain: return "plain";
    case Disk::EngineKind::kUring: return "uring";
    case Disk::EngineKind::kUringAll: return "uring_all";
  }
  return "";
}

// The file that the benchmark writes to. It is filled beforehand, like a preallocated WAL segment.
struct Store {
  Store(Loop& loop, const std::string& directory, Disk::EngineKind engine)
      : disk(std::move(Disk::open(loop, directory, Disk::Options{engine})).value()),
        file(std::move(disk->open("log", env::OpenMode::kCreate)).value()) {
    ASSERT(file->write_now(0, std::string(kFileBytes, 'x')).ok());
    ASSERT(file->sync_now().ok());
    ASSERT(disk->sync_directory("").ok());
  }

  // Writes `bytes` after the previous write, wrapping around at the end of the file, and syncs.
  void append(std::shared_ptr<const std::string> bytes, UniqueFunction<void()> done) {
    const uint64_t size = (bytes->size() + 511) / 512 * 512;
    if (at + size > kFileBytes) {
      at = 0;
    }
    const uint64_t offset = at;
    at += size;
    file->write(offset, {*bytes}, env::Sync::kData,
                [bytes, done = std::move(done)](const Status& status) mutable {
                  ASSERT(status.ok(), "the bench's disk failed");
                  done();
                });
  }

  std::unique_ptr<Disk> disk;
  std::unique_ptr<env::File> file;
  uint64_t at = 0;
};

// ---- disk ----

void bench_engine(const std::string& directory, Disk::EngineKind engine, size_t size) {
  Loop loop;
  Store store(loop, directory, engine);
  const auto bytes = std::make_shared<const std::string>(size, 'y');
  std::vector<Duration> times;
  const Instant end = loop.clock().now() + run_time;
  std::function<void()> next = [&] {
    const Instant begin = loop.clock().now();
    store.append(bytes, [&, begin] {
      const Instant now = loop.clock().now();
      times.push_back(now - begin);
      if (now < end) {
        next();
      } else {
        loop.stop();
      }
    });
  };
  next();
  const Duration cpu = own_cpu();
  loop.run();
  const std::string name =
      std::string(name_of(engine)) + ", " + std::to_string(size / 1024) + " KiB write and sync";
  print(name + ", p50", micros(percentile(times, 500)), "us");
  print(name + ", p99", micros(percentile(times, 990)), "us");
  print(name + ", CPU per sync", micros(own_cpu() - cpu) / static_cast<double>(times.size()), "us");
}

// Measures a write and a sync that are submitted together, as two linked io_uring entries. Our disk
// engine does not link them, so this shows what linking would gain.
void bench_linked(const std::string& directory) {
  const std::string path = directory + "/linked";
  const int file = ::open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0644);
  ASSERT(write_all(file, 0, {std::string(kFileBytes, 'x')}).ok());
  ASSERT(::fsync(file) == 0);
  io_uring ring{};
  ASSERT(::io_uring_queue_init(8, &ring, 0) == 0);
  const std::string block(4096, 'y');
  const Clock clock;
  std::vector<Duration> times;
  const Instant end = clock.now() + run_time;
  for (uint64_t at = 0; clock.now() < end; at = (at + block.size()) % kFileBytes) {
    const Instant begin = clock.now();
    io_uring_sqe* entry = ::io_uring_get_sqe(&ring);
    ::io_uring_prep_write(entry, file, block.data(), static_cast<unsigned>(block.size()), at);
    ::io_uring_sqe_set_flags(entry, IOSQE_IO_LINK);
    ::io_uring_prep_fsync(::io_uring_get_sqe(&ring), file, IORING_FSYNC_DATASYNC);
    ASSERT(::io_uring_submit_and_wait(&ring, 2) == 2);
    io_uring_cqe* completions[2];
    ASSERT(::io_uring_peek_batch_cqe(&ring, completions, 2) == 2);
    ASSERT(completions[0]->res == 4096 && completions[1]->res == 0);
    ::io_uring_cq_advance(&ring, 2);
    times.push_back(clock.now() - begin);
  }
  ::io_uring_queue_exit(&ring);
  ::close(file);
  print("raw io_uring, linked 4 KiB write and sync, p50", micros(percentile(times, 500)), "us");
  print("raw io_uring, linked 4 KiB write and sync, p99", micros(percentile(times, 990)), "us");
}

// ---- network ----

Net::Options net_options(uint32_t node, bool listens) {
  Net::Options options;
  options.self = NodeId(node);
  options.cluster = 1;
  options.listen = listens ? "127.0.0.1:0" : "";
  options.dead_after = Duration::seconds(30);
  return options;
}

class Echo final : public env::NetHandler {
 public:
  explicit Echo(Net& net) : net_(net) {}
  void on_frame(NodeId from, std::string_view frame) override {
    net_.send(from, std::string(frame));
  }
  void on_link(NodeId, bool) override {}

 private:
  Net& net_;
};

// Keeps `window` frames in flight until the time is over.
class Pinger final : public env::NetHandler {
 public:
  Pinger(Loop& loop, Net& net, size_t size, int window)
      : loop_(loop), net_(net), frame_(size, 'p'), window_(window) {}
  void on_link(NodeId peer, bool up) override {
    if (up) {
      begin_ = loop_.clock().now();
      for (int i = 0; i < window_; ++i) {
        net_.send(peer, frame_);
      }
    }
  }
  void on_frame(NodeId from, std::string_view) override {
    ++rounds_;
    if (rounds_ % 64 == 0 && loop_.clock().now() - begin_ > run_time) {
      elapsed_ = loop_.clock().now() - begin_;
      loop_.stop();
      return;
    }
    net_.send(from, frame_);
  }
  [[nodiscard]] double per_second() const {
    return static_cast<double>(rounds_) / seconds(elapsed_);
  }

 private:
  Loop& loop_;
  Net& net_;
  const std::string frame_;
  const int window_;
  Instant begin_;
  uint64_t rounds_ = 0;
  Duration elapsed_;
};

double frames_per_second(size_t size, int window, Duration spin) {
  Loop server_loop;
  auto server = std::move(Net::open(server_loop, net_options(1, true))).value();
  Echo echo(*server);
  server->set_handler(&echo);
  const std::string address = "127.0.0.1:" + std::to_string(server->port());
  std::thread thread([&] { server_loop.run(); });
  double result = 0;
  {
    Loop loop(Loop::Options{spin});
    auto client = std::move(Net::open(loop, net_options(2, false))).value();
    Pinger pinger(loop, *client, size, window);
    client->set_handler(&pinger);
    client->set_peer(NodeId(1), address);
    loop.run();
    result = pinger.per_second();
  }
  server_loop.stop();
  thread.join();
  return result;
}

void bench_syncs(const std::string& directory) {
  const Result<SyncProbe> probe = measure_sync(directory, 2000);
  ASSERT(probe.ok(), "cannot measure the disk's sync latency");
  print("4 KiB overwrite and fdatasync, bare, p50", micros(probe->p50), "us");
  print("4 KiB overwrite and fdatasync, bare, p99", micros(probe->p99), "us");
  bench_linked(directory);
  for (const size_t size : {size_t{4096}, size_t{65536}}) {
    for (const Disk::EngineKind engine : kEngines) {
      bench_engine(directory + "/" + name_of(engine), engine, size);
    }
  }
}

void bench_net() {
  print("128 B ping-pong, two threads", frames_per_second(128, 1, Duration()), "/s");
  print("128 B ping-pong, two threads, one spins 50 us",
        frames_per_second(128, 1, Duration::micros(50)), "/s");
  print("128 B frames, 256 in flight, round trips", frames_per_second(128, 256, Duration()), "/s");
  print("64 KiB frames, 32 in flight, round trips",
        frames_per_second(65536, 32, Duration()) * 65536 / 1e6, "MB/s");
}

int run(const std::string& base, const std::string& part) {
  std::string directory = base + "/quorate-os-bench-XXXXXX";
  if (::mkdtemp(directory.data()) == nullptr) {
    std::fprintf(stderr, "cannot make a directory in %s: %s\n", base.c_str(), std::strerror(errno));
    return 1;
  }
  if (part == "all" || part == "sync") {
    bench_syncs(directory);
  }
  if (part == "all" || part == "net") {
    bench_net();
  }
  std::filesystem::remove_all(directory);
  return 0;
}

}  // namespace
}  // namespace quorate::os

int main(int argc, char** argv) {
  if (argc > 3) {
    quorate::os::run_time = quorate::Duration::millis(std::max(std::atoi(argv[3]), 10));
  }
  return quorate::os::run(argc > 1 ? argv[1] : "/tmp", argc > 2 ? argv[2] : "all");
}
