// SPDX-License-Identifier: Apache-2.0
// Rules: how a service declares its verbs. A verb is a command or a query: a struct that lists its
// fields once, in fields(). Its encoding, limits, error messages, rights, HTTP route, Redis
// command, command-line flags and documentation are all derived from that list.
//
//   struct Extend {
//     using Answer = ReceiptBatchResult;
//     static constexpr Verb kVerb = {"extend", "Extend the lease of messages.", kConsumeRights};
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
//      Rule::since. The field names are the public API, and are not part of the byte format.
//   2. A field is required if its default value violates its rule.
//   3. A verb without kVerb is internal: clients cannot call it.
//   4. The fields of an unnamed struct, io("", self.owner), count as fields of the outer struct.
//   5. Answers and stored records are declared in the same way. If clients should see an answer in
//      another form than the encoded one, give it a method client_form() that returns that form.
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

enum class ResourceRole : uint8_t {
  kNone,
  // The field holds the name of an object, such as a queue, or a name prefix. The caller needs
  // Verb::rights on that name. If the field is a list, the caller needs these rights on every name
  // in the list.
  kName,
  kScope,  // the field is the id of the scope, such as a lock domain, of the following names
};

// The limits and documentation of a field. All members are optional. A rule must be a constant,
// because schemas keep its address. `min` and `max` bound the bytes of a text, the items of a list,
// the milliseconds of a duration, or the value of a number.
struct Rule {
  uint64_t min = 0;
  uint64_t max = UINT64_MAX;
  std::string_view text = {};       // documentation, one line
  std::string_view example = {};    // an example value for the documentation, as JSON
  std::string_view resp_name = {};  // the name in Redis commands, if it differs
  // For a boolean: the words for false and true in Redis commands, such as "refuse|drop".
  std::string_view resp_flag_words = {};
  // For a timestamp: the names of extra response fields that show it relative to now.
  // `remaining_field` names the field for the remaining time, and `age_field` the field for the
  // elapsed time.
  std::string_view remaining_field = {};
  std::string_view age_field = {};
  // The version of the command or query (Verb::version) in which this field was added. In a record
  // of the stored state, any value above 0 marks a new field that older records may lack.
  uint8_t since = 0;
  bool allows_zero = false;  // zero is allowed even below `min`, and means "use the default"
  // The value to use if a client omits the field; for a duration, in milliseconds.
  uint64_t default_value = 0;
  // If not empty, an explicit 0 from a client is rejected with this error message. Use it for a
  // field in which 0 means "omitted".
  std::string_view zero_error = {};
  // If true, the field is an option for the node that receives the request. Clients may send it,
  // but it is not part of the encoded command or query.
  bool is_local = false;
  // If set, the field is exported as the metric of this name, such as quorate_queue_dead_messages.
  std::string_view metric = {};
  std::string_view console_name = {};  // the console shows the sum over all groups under this name
  bool is_counter = false;             // the metric is a counter, not a gauge
  bool omit_default = false;           // omit the field from a response if it has its default value
  bool internal = false;               // encoded, but neither read from clients nor shown to them
  ResourceRole resource = ResourceRole::kNone;
  const Rule* item_rule = nullptr;  // for a list, the rule that each item must satisfy
};
inline constexpr Rule kAnyValue = {};

// Returns `requested`, limited to `max`; 0 asks for the maximum.
[[nodiscard]] constexpr uint64_t effective_limit(uint64_t requested, uint64_t max) {
  return requested == 0 || requested > max ? max : requested;
}

// The optional methods of a verb. A verb must list exactly those that it defines, so a misspelled
// one does not compile (hooks.h). call.h describes them, unless another place is named here.
struct Hooks {
  bool need = false;    // see permit.h
  bool rights = false;  // see permit.h
  bool error = false;   // see FieldError
  bool may_grow = false;
  bool advance = false;
  bool merge = false;
  bool is_empty = false;
  bool subject = false;
  bool items_max = false;
  bool on_empty = false;
  bool is_consume_only = false;
  bool is_at_most_once = false;
  bool undo = false;
  bool epoch = false;
  bool operator==(const Hooks&) const = default;
};

// The callers for whom an HTTP route exists. It affects only the documentation.
enum class Audience : uint8_t {
  kUsers,
  kOwnPrograms,  // the route is marked as internal, and may change with any release
};

struct Verb {
  std::string_view name;
  std::string_view text;  // documentation
  uint8_t rights = 0;     // the rights that a caller needs on each object that the verb names
  // The HTTP method and path pattern, such as "PUT /v1/queues/{queue...}". The default is a POST to
  // /v1/SERVICE/{RESOURCE...}/VERB. "-" generates no route, for a verb whose route is hand-written.
  std::string_view http = {};
  // The verb's name in Redis commands and on the command line, if it differs from `name`. "-" hides
  // the verb from both interfaces.
  std::string_view command_name = {};
  // If set, the Redis reply consists only of the answer's field with this name. The special value
  // "ok" makes the reply +OK.
  std::string_view reply_field = {};
  // An alternative to `reply_field`: the name of a list field in the answer. The Redis reply is
  // then a cursor and that list, like the reply of SCAN.
  std::string_view page_field = {};
  std::string_view cli_text = {};  // what the command line prints, such as "removed {count}"
  // The name of the answer's field that lists the items that could not be processed. The
  // command-line tool reports a failure if that list is not empty.
  std::string_view unprocessed_field = {};
  uint8_t version = 0;  // the newest version; raise it for each appended field
  // Old nodes cannot decode a new version of an operation. levels[v] is the format level (see
  // kFormatLevel) to which the cluster must be upgraded before version v may be used.
  std::array<uint8_t, 4> levels = {};
  std::string_view details = {};  // documentation that follows `title`
  // The call may block, for example on a lock, so the console leaves it out of latency statistics.
  bool may_block = false;
  // The command may enlarge the state, so it is rejected while the node is short of memory.
  bool may_grow = false;
  bool is_heartbeat = false;  // the query renews leases, so only the leader answers it
  Hooks hooks = {};
  Audience audience = Audience::kUsers;
};

// The names of a service. Its state machine declares them in the constant kName.
struct ServiceName {
  std::string_view singular;           // the singular, such as "queue"
  std::string_view plural;             // the plural, such as "queues"; used in HTTP paths
  std::string_view title;              // heading of the documentation
  std::string_view description = {};   // a few words for the help of the command line
  std::string_view console_path = {};  // the name in the console's URLs, if it is not `plural`
};

// The result of a struct's error() method, which checks conditions that involve several fields. The
// default value means no error.
struct FieldError {
  Code code = Code::kOk;
  std::string_view text = {};
};

// The names of the values of an enumeration. Specialize kNamesOf for each enumeration:
//   template <> inline constexpr std::array<std::string_view, 2> kNamesOf<Part> = {"live", "dead"};
template <class Enum>
inline constexpr std::array<std::string_view, 0> kNamesOf = {};

// The tag of a variant's first alternative. An encoded variant has a tag byte that says which
// alternative it holds. Specialize kFirstTag for a variant whose tags start above 0.
template <class Variant>
inline constexpr uint8_t kFirstTag = 0;

// ---- the kinds of values ------------------------------------------------------------------------

template <class T>
inline constexpr bool kIsId = false;
template <class Tag, class Rep>
inline constexpr bool kIsId<StrongInteger<Tag, Rep>> = true;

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
concept StringEncodedValue = requires(const T& value, std::string_view text) {
  { text_of(value) } -> std::convertible_to<std::string>;
  { T::parse(text) } -> std::same_as<Result<T>>;
};

// A struct with a name and a value. Clients see a list of such structs as a map, such as {"type":
// "image"}.
template <class T>
concept NameValuePair = !StringEncodedValue<T> && requires(const T& value) {
  { value.name } -> std::convertible_to<std::string_view>;
  { value.value } -> std::convertible_to<std::string_view>;
};

// A struct with declared fields.
template <class T>
concept StructWithFields =
    std::is_class_v<T> && requires(T& value, int& io) { T::fields(value, io); };

template <class T>
concept DeclaredVerb = requires { T::kVerb; };

inline constexpr Verb kDefaultVerb = {};
// Returns the Verb that describes the command or query T. A public operation declares its Verb as
// T::kVerb. An internal operation declares T::kInternal only if it has hooks, or if it was added or
// extended after the format freeze.
template <class T>
constexpr const Verb& verb_of() {
  if constexpr (DeclaredVerb<T>) {
    return T::kVerb;
  } else if constexpr (requires { T::kInternal; }) {
    return T::kInternal;
  } else {
    return kDefaultVerb;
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
