// SPDX-License-Identifier: Apache-2.0
#include "resp/commands/verb_commands.h"

#include <algorithm>
#include <deque>
#include <memory>
#include <string>
#include <unordered_set>
#include <utility>

#include "base/assert.h"
#include "base/text.h"
#include "resp/client/reply_target.h"
#include "resp/protocol/argument_field_source.h"
#include "resp/protocol/reply_field_sink.h"
#include "verb/schema.h"
#include "verb/service_info.h"

namespace quorate::resp {

using verb::FieldInfo;
using verb::VerbInfo;

struct VerbCommand {
  state::ServiceId service;
  std::string_view family;  // the name of the service, such as "queue"
  const VerbInfo* verb;
  std::vector<FieldInfo> fields;
  std::string name;  // the name of the command, such as "queue.extend"
  std::string summary;
};

namespace {

constexpr std::string_view kSinceRedis = "7.0.15";
constexpr verb::Rule kWaitRule = {.text = "Milliseconds to wait if there is no result yet."};

std::string summary_of(const VerbInfo& verb, const std::vector<FieldInfo>& fields) {
  std::string options;
  for (const FieldInfo& field : fields) {
    if (!field.is_required) {
      options += (options.empty() ? " Options: " : ", ") + upper_case(keyword_of(field));
    }
  }
  return std::string(verb.verb.text) + (options.empty() ? "" : options + ".");
}

VerbCommand make_command(const verb::ServiceInfo& service, const VerbInfo& verb) {
  std::vector<FieldInfo> fields = verb::fields_of(verb);
  if (verb.may_wait) {
    fields.push_back({.name = "wait", .type = verb::FieldType::kDuration, .rule = &kWaitRule});
  }
  std::string summary = summary_of(verb, fields);
  std::string name =
      std::string(service.name.singular).append(".").append(verb::command_name_of(verb.verb));
  return {service.id,        service.name.singular, &verb,
          std::move(fields), std::move(name),       std::move(summary)};
}

const VerbCommand& command_of(Client& client, std::string_view name) {
  return *client.context().table.find(name)->spec->verb;
}

const verb::AnyApi& api_of(Client& client, const VerbCommand& command) {
  const std::span<const verb::AnyApi> services = client.context().services;
  const auto found = std::ranges::find_if(
      services, [&](const auto& api) { return api.service() == command.service; });
  ASSERT(found != services.end(), "the command's service is not registered");
  return *found;
}

void write_answer(const ReplyTarget& target, const VerbInfo& verb,
                  const Result<verb::AnyAnswerRef>& answer) {
  if (answer.ok()) {
    target.finish([&](ReplyWriter& reply) {
      if (verb.verb.page_field.empty()) {
        ReplyFieldSink::write(*answer, verb.verb.reply_field, reply);
      } else {
        ReplyFieldSink::write_page(*answer, verb.verb.page_field, reply);
      }
    });
  } else if (verb.is_query && answer.status().code() == Code::kNotFound) {
    target.finish([](ReplyWriter& reply) { reply.null(); });
  } else {
    target.finish([&](ReplyWriter& reply) { write_status_error(answer.status(), reply); });
  }
}

// Returns the deletion to report if the command succeeds, or nullopt if it deletes no data.
std::optional<listener::Deletion> deletion_of(Client& client, const VerbCommand& command,
                                              std::string_view object) {
  const std::string_view name = command.verb->verb.name;
  if (name != "drop" && name != "purge" && name != "delete_range") {
    return std::nullopt;
  }
  return listener::Deletion{.action = command.name + " " + percent_encode(object),
                            .started_at = client.connection().last_active_at()};
}

Session::AcceptResult dispatch_verb(Client& client, Arguments arguments) {
  const VerbCommand& command = command_of(client, arguments[0]);
  const std::optional<ReplyTicket> ticket = begin_write_of(client, arguments[1]);
  if (!ticket.has_value()) {
    return Session::AcceptResult::kDeferred;
  }
  ArgumentFieldSource source(arguments.subspan(1), command.fields);
  api_of(client, command)
      .call(*command.verb, source, call_options(client),
            [target = reply_target_of(client, *ticket), &verb = *command.verb](
                const Result<verb::AnyAnswerRef>& response, const state::AnswerOrigin& origin) {
              target.report_if_timed_out(response, origin, RequestKind::kService);
              write_answer(target, verb, response);
            });
  return Session::AcceptResult::kAccepted;
}

void start_verb(Client& client, Arguments arguments, ReplyTicket ticket) {
  const VerbCommand& command = command_of(client, arguments[0]);
  const VerbInfo& verb = *command.verb;
  const verb::AnyApi& api = api_of(client, command);
  const ReplyTarget target = reply_target_of(client, ticket);
  ArgumentFieldSource source(arguments.subspan(1), command.fields);
  verb::CallOptions options = call_options(client);
  if (verb.may_wait) {
    const Duration wait = source.duration({.name = "wait", .rule = kWaitRule}).value_or(Duration());
    if (wait == Duration()) {
      options.wait_until = Instant();
    } else {
      options.wait_until = client.context().clock.now() + wait;
    }
  }
  const bool may_change_keys = command.service == state::ServiceId::kCache && !verb.is_query;
  std::optional<listener::Deletion> deletion;
  if (verb.is_administrative() || verb.is_destructive()) {
    const std::string_view object =
        arguments.size() > 1 ? arguments[1].substr(0, limits::kNameBytesMax) : "";
    client.audit_start(ticket, command.name + " " + std::string(object));
    deletion = deletion_of(client, command, object);
  }
  const auto is_done = std::make_shared<bool>(false);
  const uint64_t call_id = api.call(
      verb, source, options,
      [target, is_done, &verb, deletion, may_change_keys, blocks = options.wait_until != Instant()](
          const Result<verb::AnyAnswerRef>& response, const state::AnswerOrigin& origin) {
        *is_done = true;
        const Code outcome = response.status().code();
        target.audit_end(outcome);
        if (deletion.has_value() && listener::may_have_run(info_of(outcome).http_status)) {
          target.client().login().report_deletion(*deletion);
        }
        if (!blocks) {
          target.report_if_timed_out(response, origin, RequestKind::kService);
        }
        if (verb.may_wait) {
          target.end_wait();
        }
        if (may_change_keys) {
          target.record_write();
        }
        write_answer(target, verb, response);
      });
  if (verb.may_wait && !*is_done) {
    client.begin_wait([&api, call_id, target] {
      api.cancel(call_id);
      target.fail("CLUSTERDOWN the wait was cancelled");
    });
  }
}

CommandSpec spec_of(const VerbCommand& command) {
  const auto required_count = std::ranges::count_if(
      command.fields, [](const FieldInfo& field) { return field.is_required; });
  const bool is_variadic = std::ranges::any_of(command.fields, [](const FieldInfo& field) {
    return !field.is_required || field.type == verb::FieldType::kList;
  });
  const int words = static_cast<int>(required_count) + 1;
  const int key_position = verb::resource_of(command.fields) == nullptr ? 0 : 1;
  const VerbInfo& verb = *command.verb;
  uint32_t flags = kNoScript | kNoMulti | (verb.is_query ? kReadOnly : kWrite);
  if (command.service == state::ServiceId::kTask || command.service == state::ServiceId::kStream) {
    flags |= kNoInline;
  }
  if ((verb.may_wait || verb.is_administrative()) && verb.can_be_fenced) {
    flags |= kAcceptsFence;
  }
  // A connection's writes normally run concurrently, and only those to the same hash slot stay in
  // order. That is not enough for two kinds of writes, which therefore run one at a time:
  // - Writes that are routed by a scope, such as a lock domain, and not by the object's hash slot.
  // - Changes of settings, which take several steps and can affect the next command's route.
  const bool is_slow_write = !verb.is_query && (verb.is_ordered_by_scope ||
                                                verb.is_administrative() || verb.is_destructive());
  const bool is_exclusive = verb.is_query || verb.may_wait || is_slow_write;
  if (is_slow_write) {
    flags |= kAcceptsOnce;
  }
  return {command.name,    is_variadic ? -words : words,
          flags,           key_position,
          key_position,    key_position,
          command.family,  kSinceRedis,
          command.summary, is_exclusive ? DispatchSpec(start_verb) : DispatchSpec(dispatch_verb),
          &command};
}

// True if the command's fields can be given as Redis arguments. For that, each list of structs
// needs a keyword (Rule::resp_name) that introduces its items. Without that keyword, the command
// needs a hand-written handler.
bool is_expressible_in_resp(const VerbCommand& command) {
  return std::ranges::none_of(command.fields, [](const FieldInfo& field) {
    return field.type == verb::FieldType::kList && !field.items.empty() &&
           !field.items.front().name.empty() && field.rule->resp_name.empty();
  });
}

}  // namespace

std::vector<CommandSpec> verb_specs(std::span<const verb::ServiceInfo> services,
                                    CommandTable::Families handwritten) {
  static std::deque<VerbCommand> storage;
  std::unordered_set<std::string_view> names;
  for (const std::span<const CommandSpec> specs : handwritten) {
    for (const CommandSpec& spec : specs) {
      names.insert(spec.name);
    }
  }
  std::vector<CommandSpec> specs;
  for (const verb::ServiceInfo& service : services) {
    for (const VerbInfo& verb : service.verbs()) {
      if (!verb::has_command_name(verb.verb)) {
        continue;
      }
      VerbCommand command = make_command(service, verb);
      if (!names.contains(command.name) && is_expressible_in_resp(command)) {
        specs.push_back(spec_of(storage.emplace_back(std::move(command))));
      }
    }
  }
  return specs;
}

verb::CallOptions call_options(const Client& client) {
  const kv::WriteOptions options = client.write_options();
  return {.caller = options.caller, .key = options.key, .fence = options.fence};
}

std::optional<ReplyTicket> begin_write_of(Client& client, std::string_view name) {
  return client.begin_write({}, {&name, 1});
}

}  // namespace quorate::resp
