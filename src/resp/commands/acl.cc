// SPDX-License-Identifier: Apache-2.0
// The subset of the ACL commands that can be mapped to Quorate's users. Key patterns stand for the
// user's permissions in the connection's keyspace. An ACL rule without an equivalent is rejected.
#include <unistd.h>

#include <algorithm>
#include <set>

#include "base/format.h"
#include "base/text.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

using Users = std::vector<meta::Principal>;
using OnUsers = UniqueFunction<void(const Users&)>;

constexpr uint32_t kUsersPerPage = 100;

void run_acl_whoami(Client& client, Arguments, ReplyWriter& reply) {
  reply.bulk(client.caller() == nullptr ? "default" : client.caller()->name());
}

void run_acl_cat(Client& client, Arguments arguments, ReplyWriter& reply) {
  constexpr std::string_view kCategories[] = {
      "keyspace", "read",   "write",       "set",        "sortedset", "list",     "hash",
      "string",   "bitmap", "hyperloglog", "geo",        "stream",    "pubsub",   "admin",
      "fast",     "slow",   "dangerous",   "connection", "scripting", "blocking", "transaction"};
  if (arguments.size() > 3) {
    reply.error(kSyntaxError);
  } else if (arguments.size() == 2) {
    reply.array(std::size(kCategories));
    std::ranges::for_each(kCategories, [&reply](std::string_view name) { reply.bulk(name); });
  } else if (std::ranges::any_of(
                 kCategories, [&](auto name) { return equals_ignore_case(arguments[2], name); })) {
    const std::string_view words[] = {"command", "list", "filterby", "aclcat", arguments[2]};
    run_command_list(client, words, reply);
  } else {
    reply.error(str_format("ERR Unknown category '{}'", arguments[2].substr(0, 128)));
  }
}

// ACL GENPASS takes its random bytes from the kernel, because Backend::random() is predictable.
void run_acl_genpass(Client&, Arguments arguments, ReplyWriter& reply) {
  constexpr size_t kEntropyBytesMax = 256;  // for one call of getentropy()
  int64_t bits = 256;
  if (arguments.size() > 3 || (arguments.size() == 3 && !parse_integer(arguments[2], bits)) ||
      bits < 1 || bits > 4'096) {
    return reply.error("ERR ACL GENPASS takes a number of bits from 1 to 4096");
  }
  std::string password(static_cast<size_t>(bits + 3) / 4, '0');
  for (size_t at = 0; at < password.size(); at += kEntropyBytesMax) {
    if (::getentropy(&password[at], std::min(kEntropyBytesMax, password.size() - at)) != 0) {
      return reply.error("ERR the system has no source of random numbers");
    }
  }
  for (char& digit : password) {
    digit = hex_digit(digit);
  }
  reply.bulk(password);
}

// Calls `done` with all users, or replies with an error. Without access control, the only user is
// "default", which has all rights.
void read_users(const ReplyTarget& target, OnUsers done, Users users = {}) {
  Context& context = target.client().context();
  if (context.authenticator == nullptr) {
    users.emplace_back().name = listener::Credentials::kDefaultUser;
    users.back().grants.emplace_back().rights = rights::kAll;
    return done(users);
  }
  const meta::ListPrincipals query{meta::PrincipalKind::kUser,
                                   users.empty() ? "" : users.back().name, kUsersPerPage};
  context.meta.query(query, {},
                     [target, users = std::move(users), done = std::move(done)](
                         const meta::Answer& answer, const state::AnswerOrigin&) mutable {
                       if (!answer.ok()) {
                         return target.fail(answer.status());
                       }
                       const auto& page = std::get<meta::PrincipalList>(*answer);
                       users.append_range(page.principals);
                       if (page.more) {
                         return read_users(target, std::move(done), std::move(users));
                       }
                       done(users);
                     });
}

const meta::Principal* find_user(const Users& users, std::string_view name) {
  const auto found = std::ranges::find(users, name, &meta::Principal::name);
  if (found == users.end()) {
    return nullptr;
  }
  return &*found;
}

// ---- showing users ------------------------------------------------------------------------------

struct AclRules {
  std::string keys;
  std::string channels;
  std::string commands;
};

AclRules acl_rules_of(const meta::Principal& user, const std::string& keyspace) {
  AclRules rules;
  uint8_t all_rights = 0;
  uint8_t denied_categories = 0;
  for (const meta::Grant& grant : user.grants) {
    const std::string_view scope = grant.scope.empty() ? kv::kDefaultKeyspace : grant.scope;
    if (grant.service != state::ServiceId::kNode &&
        (grant.service != state::ServiceId::kKv || (scope != "*" && scope != keyspace))) {
      continue;
    }
    const std::string separator = rules.keys.empty() ? "" : " ";
    std::string_view access = "~";
    if ((grant.rights & rights::kWrite) == 0) {
      access = "%R~";
    } else if ((grant.rights & rights::kRead) == 0) {
      access = "%W~";
    }
    rules.keys += separator + std::string(access) + grant.prefix + "*";
    rules.channels += separator + "&" + grant.prefix + "*";
    all_rights |= grant.rights;
    denied_categories |= grant.denied_categories;
  }
  if (all_rights == 0) {
    rules.commands = "-@all";
  } else if ((all_rights & rights::kAdmin) != 0) {
    rules.commands = "+@all";
  } else if ((all_rights & rights::kWrite) == 0) {
    rules.commands = "-@all +@read";
  } else if ((all_rights & rights::kRead) == 0) {
    rules.commands = "-@all +@write";
  } else {
    rules.commands = "+@all -@admin";
  }
  const bool allows_scripts = all_rights != 0 && (denied_categories & rights::kScripting) == 0;
  if (allows_scripts != rules.commands.starts_with("+@all")) {
    rules.commands += allows_scripts ? " +@scripting" : " -@scripting";
  }
  if ((denied_categories & rights::kDangerous) != 0) {
    rules.commands += " -@dangerous";
  }
  return rules;
}

template <bool kWithRules>
void start_acl_list(Client& client, Arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  read_users(target, [target](const Users& users) {
    target.finish([&](ReplyWriter& reply) {
      reply.array(users.size());
      for (const meta::Principal& user : users) {
        const AclRules rules = acl_rules_of(user, target.client().login().keyspace_name());
        std::string patterns;
        if (!rules.keys.empty()) {
          patterns = rules.keys + " " + rules.channels + " ";
        }
        const std::string flags = user.hash.empty() ? " on nopass " : " on ";
        if (kWithRules) {
          reply.bulk(str_format("user {}{}{}{}", user.name, flags, patterns, rules.commands));
        } else {
          reply.bulk(user.name);
        }
      }
    });
  });
}

void start_acl_getuser(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  read_users(target, [target, name = std::string(arguments[2])](const Users& users) {
    target.finish([&](ReplyWriter& reply) {
      const meta::Principal* const user = find_user(users, name);
      if (user == nullptr) {
        return reply.null();
      }
      const AclRules rules = acl_rules_of(*user, target.client().login().keyspace_name());
      reply.map(6);
      reply.bulk("flags");
      reply.set(1);
      reply.bulk("on");
      reply.bulk("passwords");
      reply.array(0);
      reply.field("commands", rules.commands);
      reply.field("keys", rules.keys);
      reply.field("channels", rules.channels);
      reply.bulk("selectors");
      reply.array(0);
    });
  });
}

// ---- changing users -----------------------------------------------------------------------------

// Returns false, and replies with an error, if this node cannot change users now.
bool admit_user_change(const ReplyTarget& target) {
  const Context& context = target.client().context();
  Status status;
  if (context.authenticator == nullptr || !context.put_user) {
    status = Status(Code::kInvalidArgument, "users can only be changed if access.control is on");
  } else {
    status = context.authenticator->check_config_change_allowed();
  }
  if (!status.ok()) {
    target.fail(status);
  }
  return status.ok();
}

// The rules of one ACL SETUSER.
struct AclChange {
  bool resets_user = false;
  bool resets_password = false;
  bool is_enabled = false;
  std::string password;
  std::set<std::string> prefixes;
  std::set<std::string> channel_prefixes;
  bool has_command_rule = false;
  uint8_t granted_rights = 0;
  // As in Valkey, neither @read nor @write includes the commands of @scripting.
  uint8_t denied_categories = rights::kScripting;

  // Adds one rule of ACL SETUSER. Returns false if Quorate has no equivalent for the rule, or if it
  // would cancel an earlier rule of the same command.
  [[nodiscard]] bool add(std::string_view rule) {
    const std::string word = lower_case(rule);
    if (word == "reset") {
      *this = {};
      resets_user = true;
    } else if (word == "resetpass") {
      resets_password = true;
      password.clear();
    } else if (word == "on") {
      is_enabled = true;
    } else if (rule.size() > 1 && rule.front() == '>' && password.empty()) {
      password = rule.substr(1);
    } else if (add_command_rule(word)) {
      has_command_rule = true;
    } else if (word == "allkeys") {
      return add_pattern("~*");
    } else if (word == "allchannels") {
      return add_pattern("&*");
    } else if (word != "-@admin") {  // a no-op: ACL SETUSER never grants the admin role
      return add_pattern(rule);
    }
    return true;
  }

  [[nodiscard]] bool add_command_rule(std::string_view word) {
    const bool allows_dangerous = (denied_categories & rights::kDangerous) == 0;
    if (word == "-@all" || word == "nocommands") {
      granted_rights = 0;
      denied_categories = rights::kScripting;
    } else if ((word == "+@all" || word == "allcommands") && allows_dangerous) {
      granted_rights = rights::kRead | rights::kWrite;
      denied_categories = 0;
    } else if ((word == "+@read" || word == "+@write") && allows_dangerous) {
      granted_rights |= word == "+@read" ? rights::kRead : rights::kWrite;
    } else if (word == "+@scripting") {
      denied_categories &= static_cast<uint8_t>(~rights::kScripting);
    } else if (word == "-@scripting") {
      denied_categories |= rights::kScripting;
    } else if (word == "-@dangerous") {
      denied_categories |= rights::kDangerous;
    } else {
      return false;
    }
    return true;
  }

  [[nodiscard]] bool add_pattern(std::string_view rule) {
    const bool is_prefix = rule.size() > 1 && rule.find_first_of("*?[\\") == rule.size() - 1 &&
                           rule.back() == '*' && (rule.front() == '~' || rule.front() == '&');
    if (is_prefix) {
      (rule.front() == '~' ? prefixes : channel_prefixes).emplace(rule.substr(1, rule.size() - 2));
    }
    return is_prefix;
  }

  // Returns the user's grants after this change. `existing_user` is the existing user, or null for
  // a new one.
  [[nodiscard]] Result<std::vector<meta::Grant>> grants(const meta::Principal* existing_user,
                                                        const std::string& keyspace) const {
    const auto invalid = [](const char* text) { return Status(Code::kInvalidArgument, text); };
    if (existing_user != nullptr && !resets_user) {
      if (!resets_password || password.empty() || !prefixes.empty() || !channel_prefixes.empty() ||
          has_command_rule) {
        return invalid(
            "the rules for an existing user must begin with 'reset', or be 'resetpass >PASSWORD'");
      }
      return existing_user->grants;
    }
    if (!is_enabled || password.empty()) {
      return invalid("a user must be enabled with the rule 'on', and must have a password");
    }
    if (!channel_prefixes.empty() && channel_prefixes != prefixes) {
      return invalid("the channel patterns must be the same as the key patterns");
    }
    if (granted_rights == 0 && (denied_categories & rights::kScripting) == 0) {
      return invalid("the rule '+@scripting' must be combined with '+@read' or '+@write'");
    }
    std::vector<meta::Grant> new_grants;
    for (const std::string& prefix : granted_rights == 0 ? std::set<std::string>() : prefixes) {
      new_grants.push_back(
          {state::ServiceId::kKv, prefix, granted_rights, keyspace, denied_categories});
    }
    return new_grants;
  }
};

void start_acl_setuser(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  AclChange change;
  for (const std::string_view rule : arguments.subspan(3)) {
    if (!change.add(rule)) {
      // A rule that starts with > or < contains a password, so show only its first character.
      const std::string redacted_rule(rule.substr(0, rule.find_first_of("><") == 0 ? 1 : 128));
      return target.fail(str_format(
          "ERR Error in ACL SETUSER modifier '{}': Quorate's users have no equivalent of this rule",
          redacted_rule));
    }
  }
  if (!admit_user_change(target)) {
    return;
  }
  read_users(target, [target, change, name = std::string(arguments[2])](const Users& users) {
    const auto grants =
        change.grants(find_user(users, name), target.client().login().keyspace_name());
    if (!grants.ok()) {
      return target.fail(grants.status());
    }
    target.client().context().put_user(name, change.password, *grants,
                                       [target, name](const Status& status) {
                                         if (!status.ok()) {
                                           return target.fail(status);
                                         }
                                         target.client().audit("acl|setuser " + name, "done");
                                         target.finish([](ReplyWriter& reply) { reply.ok(); });
                                       });
  });
}

void delete_users(const ReplyTarget& target, std::vector<std::string> names, int64_t deleted) {
  if (names.empty()) {
    return target.finish([deleted](ReplyWriter& reply) { reply.integer(deleted); });
  }
  const meta::DeletePrincipal command{meta::PrincipalKind::kUser, names.back()};
  target.client().context().meta.apply(
      command, [target, names = std::move(names), deleted](const meta::Answer& answer,
                                                           const state::AnswerOrigin&) mutable {
        if (answer.ok()) {
          target.client().audit("acl|deluser " + names.back(), "done");
        } else if (answer.status().code() != Code::kNotFound) {
          return target.fail(answer.status());
        }
        names.pop_back();
        delete_users(target, std::move(names), deleted + (answer.ok() ? 1 : 0));
      });
}

void start_acl_deluser(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  // Without access control, there is no user but "default".
  if (client.context().authenticator == nullptr &&
      std::ranges::count(arguments, std::string_view("default")) == 0) {
    target.finish([](ReplyWriter& reply) { reply.integer(0); });
  } else if (admit_user_change(target)) {
    delete_users(target, {arguments.begin() + 2, arguments.end()}, 0);
  }
}

constexpr CommandSpec kAclSubcommands[] = {
    {"whoami", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "6.0.0",
     "Returns the user of this connection.", run_acl_whoami},
    {"cat", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "6.0.0",
     "Lists the ACL categories, or the commands in a category.", run_acl_cat},
    {"genpass", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "6.0.0", "Returns a random password.",
     run_acl_genpass},
    {"users", 2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "6.0.0",
     "Lists the names of the users.", start_acl_list<false>},
    {"list", 2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "6.0.0",
     "Lists the users with their permissions in the keyspace.", start_acl_list<true>},
    {"getuser", 3, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "6.0.0",
     "Returns the permissions of a user in the keyspace.", start_acl_getuser},
    {"setuser", -3, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "6.0.0",
     "Creates or replaces a user of the keyspace, or changes a password.", start_acl_setuser},
    {"deluser", -3, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "6.0.0", "Removes users.",
     start_acl_deluser},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "6.0.0", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kAclCommands[] = {
    {"acl", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "6.0.0",
     "A container for access control commands.", kAclSubcommands},
};

}  // namespace

std::span<const CommandSpec> acl_specs() { return kAclCommands; }

}  // namespace quorate::resp
