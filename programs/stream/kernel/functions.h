// SPDX-License-Identifier: Apache-2.0
// SQL functions that are evaluated outside DuckDB: Python functions and get_key().
//
// A Python function receives and returns a serialized batch. Numbers are in native byte order.
//
//   arguments:  rows u32, a column for each argument
//   result:     a column
//   column:     a flag, 0 or 1. If it is 1, a NULL mask follows: one byte per row, 0 for NULL.
//               Then come the values of the rows that are not NULL:
//                 a type of fixed size   the values as DuckDB keeps them
//                 VARCHAR, BLOB          a length u32 for each, then all bytes
//                 LIST, MAP              a length u32 for each, then a column of all elements
//                 STRUCT                 a column for each field
//
// A keyed function returns any number of result batches: rows u32, the event times, the values.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/row_codec.h"

namespace quorate::stream::kernel {

struct PythonFunction {
  std::string name;
  // A list in JSON: the type of the result, then those of the parameters. Each type is a list that
  // begins with its name: ["BIGINT"], ["DECIMAL", bytes, width, scale], ["LIST", type],
  // ["MAP", type, type], ["STRUCT", {"name": type}]. The names of fields are percent-encoded.
  std::string signature;
  std::vector<std::string> parameters;  // their names
  std::map<std::string, std::string> options;
  std::string source;
  std::string script;  // name of the script, for tracebacks
  size_t line = 0;     // line of the script on which `source` begins

  // Returns the value of an option, or "" if it is not set.
  [[nodiscard]] std::string option(const std::string& option_name) const {
    const auto found = options.find(option_name);
    return found == options.end() ? "" : found->second;
  }
  // Returns true if the function has state and timers (operators/keyed_function.h).
  [[nodiscard]] bool is_keyed() const { return option("keyed") == "true"; }
  // Returns a word such as map#1f3a for each function of the user in a step of the Python builder.
  // They are in a comment at the start of the source, because 0.3.0 refuses unknown options.
  [[nodiscard]] std::vector<std::string> fingerprints() const;
};

// Encodes the first `columns` columns of the batch as the arguments of a function.
[[nodiscard]] Result<std::string> encode_arguments(const Batch& batch, size_t columns);
// Decodes the result batches of a keyed function, whose columns have the types of `codec`.
[[nodiscard]] Status decode_results(const RowCodec& codec, std::string_view bytes,
                                    const BatchVisitor& visit);

// Evaluates the SQL functions that run outside DuckDB: Python functions and the key-value
// lookup get_key(). Its methods are called on the query's thread, and an error fails the query.
class ExternalFunctions {
 public:
  using Call = std::function<Result<std::string>(std::string_view arguments)>;
  using Values = std::vector<std::optional<std::string>>;

  virtual ~ExternalFunctions() = default;
  // Checks the function. The result is empty for a keyed function, which needs instantiate().
  [[nodiscard]] virtual Result<Call> define(const PythonFunction& function) = 0;
  // Returns a new instance of a keyed function, with its own state. REQUIRES: it was defined.
  [[nodiscard]] virtual Call instantiate(const PythonFunction& function) = 0;
  // Returns the UTF-8 value of each key, or nullopt if the key does not exist. An empty `keyspace`
  // selects the default keyspace.
  [[nodiscard]] virtual Result<Values> get_values(const std::string& keyspace,
                                                  const std::vector<std::string>& keys) = 0;
};

}  // namespace quorate::stream::kernel
