// SPDX-License-Identifier: Apache-2.0
// Rules: how a service declares its verbs. A verb is a command or a query: a struct that names its
// fields once, in fields(). Bytes, limits, refusals, rights, HTTP routes, Redis commands, flags of
// the command line and documentation are derived from that one list.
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
//   1. The order of the fields is the byte format (bytes.h): fields are only ever appended, with
//      Rule::since. Their names are the public API. Either can change without the other.
//   2. A field is required if its default value violates its rule.
//   3. A verb without kVerb is internal: only the program itself uses it.
//   4. The fields of a struct that has no name, io("", self.who), stand among those around it.
//   5. Answers and stored records are declared in the same way. An answer whose readers need
//      another form than its bytes have a method shown(), which returns a struct of that form.
//   6. An item of a list that clients write in another form than its bytes have a type Input: a
//      struct of that form, whose method value() returns the item.
//
// docs/internals/how-to-add-a-verb.md goes through it step by step.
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
  kName,   // the caller needs the rights of the verb over what the field names, or begins with;
           // of a list of structs: look for resources in its items
  kScope,  // the number of the scope (a domain of locks, say) in which the names that follow live
};

// Plain data, all of it optional; each rule is a constant, because schemas keep its address. What
// min and max bound depends on the type of the field: the bytes of a text, the items of a list, the
// milliseconds of a duration, else the number.
struct Rule {
  uint64_t min = 0;
  uint64_t max = UINT64_MAX;
  std::string_view text = {};     // documentation, one line
  std::string_view example = {};  // JSON
  std::string_view word = {};     // its name for Redis clients, if that differs
  std::string_view choice = {};   // of a flag, for Redis clients: "refuse|drop" for no and yes
  std::string_view left = {};     // of a stamp: also show, by this name, how long it is until then
  std::string_view age = {};      // likewise, how long it is since then
  uint8_t since = 0;              // version of the verb that added the field; of a record: not 0
  bool or_zero = false;           // zero is allowed as well: "use the default"
  uint64_t preset = 0;            // of a duration: what a client means that leaves it out, in ms
  std::string_view no_zero = {};  // why a client must not give 0, which means that it gave nothing
  bool is_local = false;          // clients give it, but it is not in the bytes: it steers the call
  std::string_view metric = {};   // the number is exported: quorate_queue_dead_messages, say
  std::string_view view = {};     // the console shows the sum of this number by this name
  bool counter = false;           // of a metric: the number only grows
  bool omit_default = false;      // answers: leave the field out while it has its default value
  bool internal = false;          // in the bytes, but neither read from clients nor shown to them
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
  uint8_t rights = 0;     // over each field that is a resource
  // Method and pattern, such as "PUT /v1/queues/{queue...}"; empty: POST, and the name of the verb
  // behind that of the resource.
  std::string_view http = {};
  // Its name for Redis clients and the command line, if that differs; "-": it has none there.
  std::string_view word = {};
  std::string_view reply = {};   // Redis clients get this field of the answer; "ok": just that
  std::string_view page = {};    // ... or this list, and in front of it where to go on, as of SCAN
  std::string_view said = {};    // the command line prints this, such as "removed {count}"
  std::string_view undone = {};  // a list in the answer that makes the command line fail
  uint8_t version = 0;           // the newest one: grows with each appended field
  std::array<uint8_t, 4> levels = {};  // the format level (machine.h) that added each version
  std::string_view details = {};       // documentation: what a user should know besides `text`
  bool waits = false;  // for something to happen: how long it takes says nothing about the server
};

// The names of a service. A machine with declared verbs has them as kName.
struct ServiceName {
  std::string_view one;         // "queue"
  std::string_view many;        // "queues": in paths of HTTP
  std::string_view text;        // heading of the documentation
  std::string_view about = {};  // a few words for the help of the command line
  std::string_view view = {};   // in the addresses of the console, if not `many`
};

// Fault: returned by error() of a struct, for a mistake that involves several fields.
struct FieldError {
  Code code = Code::kOk;
  std::string_view text = {};
};

// A number of this kind is shown as its name. Specialised for each enumeration:
//   template <> inline constexpr std::array<std::string_view, 2> kNamesOf<Part> = {"live", "dead"};
template <class Enum>
inline constexpr std::array<std::string_view, 0> kNamesOf = {};

// The number in the bytes of the first alternative of a variant.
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

// A struct that people write as one word, such as a receipt: "1-17-42".
template <class T>
concept WordValue = requires(const T& value, std::string_view text) {
  { text_of(value) } -> std::convertible_to<std::string>;
  { T::parse(text) } -> std::same_as<Result<T>>;
};

// An item of a list that is an object for readers: {"type": "image"}.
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
// An internal verb that is newer than the first release says so as kInternal: version and levels.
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
