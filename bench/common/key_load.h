// SPDX-License-Identifier: Apache-2.0
// KeyLoad: clients read and write keys, as Redis clients or through the cache, and check that no
// read is stale.
//
// Writes are numbered, and each value starts with the numbers of its write and its key. A read that
// returns the value of write A is stale if some write B of that key started after A was
// acknowledged, and B was acknowledged before the read was sent. A write without an acknowledgement
// may take effect at any time.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/prng.h"
#include "bench/common/load_driver.h"
#include "bench/common/zipf.h"

namespace quorate::bench {

inline constexpr size_t kCacheCapacity = 1'000;  // the entries of each node in the MESI report
inline constexpr uint64_t kCacheReadsPercent = 80;
inline constexpr size_t kValueBytesMin = 16;  // for the numbers at the start of a value

// The defaults are the cache load of the MESI report.
struct KeyLoadOptions {
  LoadProtocol protocol = LoadProtocol::kHttp;  // HTTP uses the cache, and RESP uses SET and GET
  std::string keyspace = "default";             // over RESP, the login of the target must select it
  std::string key_prefix = "key-";
  uint32_t clients = 200;
  uint32_t keys = 10'000;
  size_t value_bytes = 100;
  uint32_t partitions = 1;  // of the keyspace
  double skew = 0.99;       // of the Zipf distribution of the keys; 0 is uniform
};

class KeyLoad {
 public:
  enum Operation : size_t { kRead, kWrite };

  explicit KeyLoad(KeyLoadOptions options);

  [[nodiscard]] std::string key_name(size_t key) const;
  // Returns the value that the caller must store in a key before the first run. From then on, a
  // read that finds no value is stale.
  [[nodiscard]] std::string initial_value(size_t key);
  void set_skews(double read_skew, double write_skew);

  // The history of the writes is kept from run to run.
  [[nodiscard]] LoadStats run(const LoadPlan& plan, uint64_t reads_percent);
  // Reads back every key that was written. The first operation of the result counts them.
  [[nodiscard]] LoadStats read_back(const LoadPlan& plan);

 private:
  struct Write {
    uint64_t number;
    uint64_t acknowledged_at;  // by `clock_`; UINT64_MAX until then
  };

  Async<> run_client(LoadDriver& driver, LoadClient& client, uint64_t reads_percent);
  Async<> read_remaining(LoadDriver& driver, LoadClient& client, std::vector<size_t>& keys);
  Async<> read(LoadDriver& driver, LoadClient& client, size_t key);
  Async<> write(LoadClient& client, size_t key);
  [[nodiscard]] std::string value_of(size_t key, uint64_t write_number) const;
  // Returns the number of the write that a response returns, or UINT64_MAX if no write of this key
  // has stored that value.
  [[nodiscard]] uint64_t write_number_in(std::string_view response, size_t key) const;

  const KeyLoadOptions options_;
  std::vector<uint16_t> slots_;  // by key
  Zipf read_keys_;
  Zipf written_keys_;
  Prng prng_{7};
  Pacer pacer_;
  uint64_t clock_ = 1;  // ticks when a write starts or is acknowledged; 0 and 1 precede the load
  std::vector<std::vector<Write>> current_writes_;  // by key: those that a read may return
};

}  // namespace quorate::bench
