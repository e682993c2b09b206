// SPDX-License-Identifier: Apache-2.0
#include "engine/worker/setup.h"

#include "engine/runner/adapter/adapter.h"

namespace quorate::worker {
namespace {

constexpr Duration kSetupMost = Duration::seconds(3'600);

// A process does this work, because copying an environment takes seconds and the worker must not
// wait. An entry gets its name when it is complete and on disk, and loses it before it is removed.
// Each run has a copy, since tests may change it. Files of the client stay out of an entry, since
// they would replace newer ones. The last loop keeps the eight newest entries.
constexpr const char* kSetupScript = R"(set -euf
cache=$1 what=$3 locks=$4 keeps=$5
cd "$2"
shift 5
IFS='
'
[ -n "$locks" ] || exec "$@"
sums=$(sha256sum -- $locks)
entry=$cache/$(printf '%s\n' "$what" "$keeps" "$sums" | sha256sum | cut -c 1-32)
mkdir -p "$cache"
exec 9> "$cache.lock"
flock 9
if [ -d "$entry" ]; then
  touch "$entry"
  exec cp -a --reflink=auto --remove-destination "$entry/." .
fi
for name in $keeps; do
  find . \( -name "$name" -o -path "*/$name/*" \) ! -type d -print0
done > "$cache.sent"
"$@" 9>&-
rm -rf "$cache.part"
mkdir "$cache.part"
for name in $keeps; do
  find . -name "$name" -prune -exec cp -a --reflink=auto --parents -t "$cache.part" {} +
done
(cd "$cache.part" && xargs -0 rm -f) < "$cache.sent"
sync -f "$cache.part"
mv "$cache.part" "$entry"
for old in $(ls -t "$cache" | tail -n +9); do
  mv "$cache/$old" "$cache.part"
  rm -rf "$cache.part"
done
)";

std::string one_per_line(const std::vector<std::string>& texts) {
  std::string lines;
  for (const std::string& text : texts) {
    lines += text + "\n";
  }
  return lines;
}

}  // namespace

runner::Command setup_command(const tasks::Shared& shared, const Inputs::Found& files,
                              const std::string& cache) {
  const tasks::Setup& setup = shared.setup;
  runner::Command command;
  // The folder is a part of the key, because an environment of Python contains its own path.
  command.words = {"sh",
                   "-c",
                   kSetupScript,
                   "set-up",
                   cache,
                   own_path(files.places, setup.folder),
                   one_per_line({setup.folder, setup.command}),
                   one_per_line(setup.locks),
                   one_per_line(setup.keeps)};
  command.words = runner::joined(runner::joined(command.words, files.words),
                                 {setup.folder, "sh", "-c", setup.command});
  command.environment = shared.environment;
  command.time_limit = kSetupMost;
  return command;
}

}  // namespace quorate::worker
