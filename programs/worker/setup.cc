// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/setup.h"

#include <algorithm>

#include "programs/runner/adapter/adapter.h"

namespace quorate::worker {
namespace {

constexpr Duration kSetupTimeout = Duration::seconds(3'600);

// A process does this work, because copying an environment takes seconds and the worker must not
// wait. An entry gets its name when it is complete and on disk, and loses it before it is removed.
// Each run has a copy, since tests may change it. The last loop keeps the eight newest entries.
//
// A set-up may compile the project's own sources. So an entry has all that the command has made or
// changed (files), the paths that it has read, listed or written (used), and what was there before
// it ran (seen). It serves a run only if that is still the same. The times of the last access show
// what was read; if the file system does not keep them, everything counts as read. Nothing is kept
// if a name has a control character, or if the command has removed one of the client's files.
constexpr const char* kSetupScript = R"sh(set -euf
cache=$1 top=$2 folder=$3 what=$4 locks=$5
shift 5
IFS='
'
cd "$folder"
[ -n "$locks" ] && [ -z "$(find "$top" -name '*[[:cntrl:]]*')" ] || exec "$@"
sums=$(sha256sum -- $locks)
entry=$cache/$(printf '%s\n' "$what" "$sums" | sha256sum | cut -c 1-32)
part=$cache.part notes=$cache.notes
cd "$top"
mkdir -p "$cache"
exec 9> "$cache.lock"
flock 9
rm -rf "$part" "$notes"
mkdir "$part" "$notes"
each() { list=$1; shift; xargs -r -d '\n' "$@" < "$list"; }
seen() { awk -F '\t' 'FILENAME == ARGV[1] { used[$0]; next } $1 in used' "$1" "$notes/all"; }
{
  find . -printf '%p\t%y %m %l\n%h\thas %f\n'
  find . -type f -exec sha256sum -z {} + | tr '\0' '\n' | sed -E 's/^(.{64})  (.*)/\2\t\1/'
} | LC_ALL=C sort > "$notes/all"
if [ -f "$entry/used" ] && seen "$entry/used" | cmp -s - "$entry/seen"; then
  touch "$entry"
  exec cp -a --reflink=auto --remove-destination "$entry/files/." .
fi
find . > "$notes/sent"
find . ! -type d > "$notes/files"
each "$notes/files" stat --printf '%n\t%a %i %.9Y\n' > "$notes/before"
each "$notes/sent" touch -h -a -d @0
touch -a -d @0 "$notes" "$notes/all"
ls "$notes" | cat - "$notes/all" > /dev/null
unread=0
if stat -c %X "$notes" "$notes/all" | grep -qx 0; then unread=none; fi
"$@" 9>&-
each "$notes/sent" stat --printf '%n\t%X\n' > "$notes/read" 2> /dev/null || exit 0
each "$notes/files" stat --printf '%n\t%a %i %.9Y\n' |
  grep -vxFf "$notes/before" | cut -f 1 > "$notes/made"
find . -printf '%p\t%h\n' | awk -F '\t' 'FILENAME == ARGV[1] { sent[$0]; next }
  !($1 in sent) && $2 in sent { print $1 }' "$notes/sent" - >> "$notes/made"
awk -F '\t' -v unread=$unread '$2 != unread { print $1 }' "$notes/read" |
  cat - "$notes/made" > "$part/used"
seen "$part/used" > "$part/seen"
mkdir "$part/files"
each "$notes/made" cp -a --reflink=auto --parents -t "$part/files" || exit 0
sync -f "$part"
[ ! -e "$entry" ] || mv "$entry" "$notes/old"
mv "$part" "$entry"
for old in $(ls -t "$cache" | tail -n +9); do
  mv "$cache/$old" "$notes/$old"
done
rm -rf "$notes"
)sh";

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
  const auto place = std::find_if(files.places.begin(), files.places.end(), [&](const Place& each) {
    return (setup.folder + "/").starts_with(each.path + "/");
  });
  const std::string top = place == files.places.end() ? setup.folder : place->path;
  runner::Command command;
  // The folder is a part of the key, because an environment of Python contains its own path.
  command.words = {"sh",
                   "-c",
                   kSetupScript,
                   "set-up",
                   cache,
                   own_path(files.places, top),
                   own_path(files.places, setup.folder),
                   one_per_line({top, setup.folder, setup.command}),
                   one_per_line(setup.locks)};
  command.words = runner::joined(runner::joined(command.words, files.words),
                                 {setup.folder, "sh", "-c", setup.command});
  command.environment = shared.environment;
  command.time_limit = kSetupTimeout;
  return command;
}

}  // namespace quorate::worker
