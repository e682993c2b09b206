// SPDX-License-Identifier: Apache-2.0
// Rules: how a service declares its verbs. A verb is a command or a query: a struct that lists its
// fields once, in fields(). Its encoding, limits, error messages, rights, HTTP route, Redis
// command, command-line flags and documentation are all derived from that list.
//
//   struct Extend {
//     using Answer = Settled;
//     static constexpr Verb kVerb = {"extend", "Extend the lease of messages.", kToConsume};
//     std::string_view queue = {};
//     std::vector<Receipt> receipts = {};
//     Duration lease = {};  // zero: the default of the queue
//     static void fields(auto& self, auto& io) {
//       io("queue", self.queue, kQueueName);
//       io("receipts", self.receipts, kReceipts);
//       io("lease", self.lease, kLease);
//     }
//     bool operator==(const Extend&) const = default;
//   };
//
//   1. The order of the fields is the byte format (bytes.h), so new fields must be appended, with
//      Rule::since. Their names are the public API. Either can change without the other.
//   2. A field is required if its default value violates its rule.
//   3. A verb without kVerb is internal: clients cannot call it.
//   4. The fields of an unnamed struct, io("", self.who), count as fields of the outer struct.
//   5. Answers and stored records are declared in the same way. If clients should see an answer in
//      another form than the encoded one, give it a method shown() that returns that form.
//   6. If clients should write a list item in another form than the encoded one, give it a nested
//      struct Input of that form, with a method value() that returns the item.
//
// docs/internals/how-to-add-a-verb.md explains the steps.
#pragma once

#include <array>
#include <concepts>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "state/namespaces.h"

namespace quorate::verb {

enum class Resource : uint8_t {
  kNone,
  // The caller needs the verb's rights for the name or prefix in this field. For a list, the
  // resources are in its items.
  kName,
  kScope,  // the id of the scope, such as a lock domain, of the names that follow
};

// The limits and documentation of a field. All members are optional. A rule must be a constant,
// because schemas keep its address. `min` and `max` bound the bytes of a text, the items of a list,
// the milliseconds of a duration, or the value of a number.
struct Rule {
  uint64_t min = 0;
  uint64_t max = UINT64_MAX;
  std::string_view text = {};     // documentation, one line
  std::string_view example = {};  // JSON
  std::string_view word = {};     // the name in Redis commands, if it differs
  std::string_view choice = {};   // a flag's words in Redis commands: "refuse|drop" (no|yes)
  std::string_view left = {};     // for a stamp: also show the time until then, under this name
  std::string_view age = {};      // likewise, the time since then
  uint8_t since = 0;              // the version that added the field; in a record, any value > 0
  bool or_zero = false;           // zero is allowed as well: "use the default"
  uint64_t preset = 0;            // the value if a client omits the field; of a duration, in ms
  std::string_view no_zero = {};  // the error for an explicit 0, where 0 stands for "omitted"
  bool is_local = false;         // clients may send it, but it is not encoded; it controls the call
  std::string_view metric = {};  // export the number, such as quorate_queue_dead_messages
  std::string_view view = {};    // the console shows the sum over all groups under this name
  bool counter = false;          // the metric is a counter, not a gauge
  bool omit_default = false;     // omit the field from a response if it has its default value
  bool internal = false;         // encoded, but neither read from clients nor shown to them
  Resource resource = Resource::kNone;
  const Rule* each = nullptr;  // for the items of a list
};
inline constexpr Rule kAnyValue = {};

// Returns `asked`, limited to `max`; 0 asks for the maximum.
[[nodiscard]] constexpr uint64_t bounded(uint64_t asked, uint64_t max) {
  return asked == 0 || asked > max ? max : asked;
}

struct Verb {
  std::string_view name;
  std::string_view text;  // documentation
  uint8_t rights = 0;     // required for every field that is a resource
  // The method and pattern, such as "PUT /v1/queues/{queue...}". The default is a POST to
  // /v1/SERVICE/{RESOURCE...}/VERB.
  std::string_view http = {};
  // The name in Redis commands and on the command line, if it differs. "-" hides the verb there.
  std::string_view word = {};
  std::string_view reply = {};   // the field that Redis clients get; "ok" replies +OK
  std::string_view page = {};    // or the list that they get after a cursor, as from SCAN
  std::string_view said = {};    // what the command line prints, such as "removed {count}"
  std::string_view undone = {};  // a list in the answer; the command line fails if it has items
  uint8_t version = 0;           // the newest version; raise it for each appended field
  std::array<uint8_t, 4> levels = {};  // the format level (machine.h) that added each version
  std::string_view details = {};       // documentation that follows `text`
  bool waits = false;                  // it may block, so its latency says nothing about the server
};

// The names of a service. A machine with declared verbs has them as kName.
struct ServiceName {
  std::string_view one;         // "queue"
  std::string_view many;        // "queues", in HTTP paths
  std::string_view text;        // heading of the documentation
  std::string_view about = {};  // a few words for the help of the command line
  std::string_view view = {};   // the name in the console's URLs, if it is not `many`
};

// The result of the method error() of a struct, for a mistake that involves several fields.
struct FieldError {
  Code code = Code::kOk;
  std::string_view text = {};
};

// The names of the values of an enumeration. Specialize it for each one:
//   template <> inline constexpr std::array<std::string_view, 2> kNamesOf<Part> = {"live", "dead"};
template <class Enum>
inline constexpr std::array<std::string_view, 0> kNamesOf = {};

// The encoded position of the first alternative of a variant.
template <class Variant>
inline constexpr uint8_t kFirstTag = 0;

// ---- the kinds of values ------------------------------------------------------------------------

template <class T>
inline constexpr bool kIsId = false;
template <class Tag, class Rep>
inline constexpr bool kIsId<Strong<Tag, Rep>> = true;

template <class T>
inline constexpr bool kIsOptional = false;
template <class T>
inline constexpr bool kIsOptional<std::optional<T>> = true;

template <class T>
inline constexpr bool kIsList = false;
template <class T>
inline constexpr bool kIsList<std::vector<T>> = true;
template <class T>
inline constexpr bool kIsList<std::span<const T>> = true;

template <class T>
inline constexpr bool kIsVariant = false;
template <class... T>
inline constexpr bool kIsVariant<std::variant<T...>> = true;

template <class T>
concept NumberValue = std::unsigned_integral<T> && !std::same_as<T, bool>;

// A struct that clients write as one string, such as the receipt "1-17-42".
template <class T>
concept WordValue = requires(const T& value, std::string_view text) {
  { text_of(value) } -> std::convertible_to<std::string>;
  { T::parse(text) } -> std::same_as<Result<T>>;
};

// A list of such items is a map for clients: {"type": "image"}.
template <class T>
concept PairValue = !WordValue<T> && requires(const T& value) {
  { value.name } -> std::convertible_to<std::string_view>;
  { value.value } -> std::convertible_to<std::string_view>;
};

// A struct with declared fields.
template <class T>
concept FieldsValue = std::is_class_v<T> && requires(T& value, int& io) {
  T::fields(value, io);
};

template <class T>
concept Declared = requires {
  T::kVerb;
};

inline constexpr Verb kSinceFirst = {};
// An internal verb that is newer than the first release declares its version and levels as
// kInternal.
template <class T>
constexpr const Verb& verb_of() {
  if constexpr (Declared<T>) {
    return T::kVerb;
  } else if constexpr (requires { T::kInternal; }) {
    return T::kInternal;
  } else {
    return kSinceFirst;
  }
}

template <class T>
concept HasError = requires(const T& value) {
  { value.error() } -> std::same_as<FieldError>;
};

// The position of a type in a variant.
template <class T, class Variant, size_t kAt = 0>
constexpr size_t position_of() {
  static_assert(kAt < std::variant_size_v<Variant>, "the variant has no such alternative");
  if constexpr (std::same_as<T, std::variant_alternative_t<kAt, Variant>>) {
    return kAt;
  } else {
    return position_of<T, Variant, kAt + 1>();
  }
}

template <class T, class Variant>
inline constexpr bool kIsAlternative = false;
template <class T, class... Others>
inline constexpr bool kIsAlternative<T, std::variant<Others...>> = (std::same_as<T, Others> || ...);

}  // namespace quorate::verb
