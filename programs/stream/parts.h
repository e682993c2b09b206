// SPDX-License-Identifier: Apache-2.0
// Parts: copies of a job that read its sources side by side, each on a thread of its own.
//
//   part 1: a share of each source -> operators --.  state and rows, some dozens of
//   part 2: a share of each source -> operators --+- times per second -> the job -> windows, sinks
//
// In a part, time never reaches the end of a window, so that all that it reads stays in its
// operators. The job takes that state and merges it into its own, which is as compact as the
// groups are few. So a checkpoint knows nothing of parts, and the next process may have more.
//
// Rows are late at the same moment everywhere: the job closes windows up to a time that it has told
// the parts one round before. What a part read before it was told is merged by then, and later rows
// for these windows are late there.
#pragma once

#include <condition_variable>
#include <cstddef>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "programs/stream/connectors/source.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

// Order: what the job tells its parts when it takes their state.
struct Order {
  std::map<std::string, kernel::Time> times;  // by table: rows before it are late now
  std::map<std::string, std::vector<std::string>> released;  // positions; see Source::release()
};

// Harvest: what a part has done since it was last asked.
struct PartialResult {
  struct Table {
    std::string position;
    kernel::Time reached = kernel::kBeginOfTime;
    bool is_idle = false;
    uint64_t rows = 0;
    uint64_t skipped = 0;
    uint64_t lag = 0;
    std::vector<Partition> partitions;
  };
  std::map<std::string, Table> tables;                       // those of which it reads a share
  std::vector<std::pair<std::string, std::string>> queries;  // state, rows for the sink
  std::vector<Work> work;                                    // by step
};

class Part {
 public:
  virtual ~Part() = default;
  // Reads one batch. False: there is nothing to do before collect().
  [[nodiscard]] virtual Result<bool> work() = 0;
  [[nodiscard]] virtual Result<PartialResult> collect(const Order& order) = 0;
};

class Parts {
 public:
  // Called on the thread of the part.
  using Make = std::function<Result<std::unique_ptr<Part>>(const Share& share)>;

  // Waits until all parts are made.
  [[nodiscard]] static Result<std::unique_ptr<Parts>> start(size_t count, const Make& make);
  ~Parts();

  // Collects from all parts. If one fails, this returns its error.
  [[nodiscard]] Result<std::vector<PartialResult>> collect(const Order& order);

 private:
  struct Runner {
    std::mutex mutex;
    std::condition_variable wake;
    const Order* order = nullptr;  // that is to be answered
    std::promise<Result<PartialResult>> answer;
    bool is_stopping = false;
    std::thread thread;
  };

  static void run(Runner& runner, Part& part);

  std::vector<std::unique_ptr<Runner>> runners_;
};

}  // namespace quorate::stream
