// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/project.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <map>
#include <set>
#include <sstream>

#include "base/format.h"
#include "clients/http/http_client.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/discovered_tests.h"
#include "programs/runner/fields.h"
#include "programs/runner/glob.h"
#include "programs/worker/test_environment.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;

constexpr uint64_t kProjectBytesMax = uint64_t{8} << 30U;
// The name of each SharedFolderProbe file starts with this.
constexpr std::string_view kProbeFilePrefix = ".quorate-";

bool is_needed_build_file(const fs::path& path) {
  const std::string extension = path.extension().string();
  return extension != ".o" && extension != ".a" && extension != ".obj";
}

// Adds the files below `folder`. Entries that other programs remove concurrently are skipped. Any
// other error is returned, because tests might need the missing files.
Status add_tree(const fs::path& folder, bool is_build_tree, std::set<std::string>& paths) {
  std::error_code error;
  fs::directory_iterator at(folder, fs::directory_options::skip_permission_denied, error);
  for (; !error && at != fs::directory_iterator(); at.increment(error)) {
    const std::string name = at->path().filename().string();
    std::error_code ignored_error;
    const bool is_folder = at->is_directory(ignored_error) && !at->is_symlink(ignored_error);
    if (!is_folder && (!is_build_tree || is_needed_build_file(at->path()))) {
      paths.insert(at->path().string());
    } else if (is_folder && name != ".git" && !(is_build_tree && name == "CMakeFiles")) {
      RETURN_IF_ERROR(add_tree(at->path(), is_build_tree, paths));
    }
  }
  if (error && error != std::errc::no_such_file_or_directory) {
    return Status(Code::kUnavailable,
                  str_format("cannot list the files of {}: {}", folder.string(), error.message()));
  }
  return Status();
}

// Returns the files that git does not ignore, or nothing if `folder` is not in a work tree.
std::set<std::string> list_git_files(const fs::path& folder, bool only_tracked = false) {
  runner::LaunchSpec command;
  command.argv = {"sh", "-c", "exec git -C \"$0\" ls-files $1 --exclude-standard -z 2>/dev/null",
                  folder.string(), only_tracked ? "--cached" : "--cached --others"};
  const Result<runner::CapturedOutput> listed = runner::run_and_capture(command);
  std::set<std::string> paths;
  if (!listed.ok() || listed->process_exit.exit_code != 0) {
    return paths;
  }
  const std::string& names = listed->output;
  for (size_t at = 0; at < names.size();) {
    const size_t end = std::min(names.find('\0', at), names.size());
    const fs::path path = folder / names.substr(at, end - at);
    paths.insert(path.string());
    std::error_code error;
    if (!fs::is_symlink(path, error) && fs::exists(path / ".git", error)) {  // a submodule
      paths.merge(list_git_files(path, only_tracked));
    }
    at = end + 1;
  }
  return paths;
}

bool contains_path_or_descendant(const std::set<std::string>& paths, const std::string& path) {
  const auto first_child = paths.lower_bound(path + "/");
  return paths.contains(path) ||
         (first_child != paths.end() && first_child->starts_with(path + "/"));
}

// Cuts `path` off after the first component below `root_dir` that is listed in `names`. Returns ""
// if there is no such component. For example, with the name "node_modules", "/p/node_modules/a.js"
// becomes "/p/node_modules".
std::string cut_after_component(const std::vector<std::string>& names, const std::string& root_dir,
                                const std::string& path) {
  size_t end = std::string::npos;
  for (const std::string& name : names) {
    const size_t at = (path + "/").find(str_format("/{}/", name), root_dir.size());
    if (at != std::string::npos) {
      end = std::min(end, at + 1 + name.size());
    }
  }
  if (end == std::string::npos) {
    return "";
  }
  return path.substr(0, end);
}

// Returns true for installed packages, caches, and the files of editors and test tools.
bool is_tool_generated(const fs::directory_entry& entry) {
  constexpr std::string_view kGeneratedNames[] = {
      ".DS_Store", ".coverage", ".git",    ".gradle",     ".hypothesis", ".idea",       ".nox",
      ".tox",      ".venv",     ".vscode", "__pycache__", "htmlcov",     "node_modules"};
  constexpr std::string_view kMarkerFileNames[] = {"CACHEDIR.TAG", "conda-meta", "lcov.info",
                                                   "pyvenv.cfg"};
  const std::string name = entry.path().filename().string();
  std::error_code ignored_error;
  return std::ranges::count(kGeneratedNames, name) > 0 || name.starts_with(kProbeFilePrefix) ||
         name.starts_with(".coverage.") || name.ends_with(".swp") || name.ends_with("~") ||
         (entry.is_directory(ignored_error) &&
          std::ranges::any_of(kMarkerFileNames, [&](std::string_view marker) {
            return fs::exists(entry.path() / marker, ignored_error);
          }));
}

bool matches_any_glob(const std::vector<std::string>& globs, const std::string& folder,
                      const fs::path& path) {
  return std::ranges::any_of(globs, [&](const std::string& glob) {
    return runner::matches_glob(glob, path.lexically_relative(folder).string());
  });
}

// Returns the files that tests could read on this machine, including those that git ignores.
Result<std::vector<std::string>> list_local_files(const fs::path& root_dir,
                                                  const ProjectListOptions& options) {
  std::vector<std::string> files;
  // Avoid recursive_directory_iterator, which stops if another program removes a directory.
  for (std::vector<fs::path> folders = {root_dir}; !folders.empty();) {
    std::error_code error;
    fs::directory_iterator at(folders.back(), fs::directory_options::skip_permission_denied, error);
    folders.pop_back();
    for (; !error && at != fs::end(at); at.increment(error)) {
      std::error_code ignored_error;
      if (is_tool_generated(*at) || at->path() == options.build_tree ||
          !at->exists(ignored_error)) {
        continue;
      }
      if (at->is_symlink(ignored_error) || at->is_regular_file(ignored_error)) {
        files.push_back(at->path().string());
      } else if (at->is_directory(ignored_error)) {
        folders.push_back(at->path());
      }
    }
    if (error && error != std::errc::no_such_file_or_directory) {
      return Status(Code::kUnavailable, str_format("cannot list the files of {}: {}",
                                                   root_dir.string(), error.message()));
    }
  }
  return files;
}

// Returns an error that lists git-ignored `files` and asks the user to say in quorate-test.json
// whether workers need them.
Status undecided_files_error(const std::vector<std::string>& files) {
  constexpr size_t kNamesMax = 8;
  std::map<std::string, std::vector<std::string>> by_folder;
  for (const std::string& file : files) {
    by_folder[file.substr(0, file.find('/'))].push_back(file);
  }
  std::string names;
  size_t count = 0;
  for (const auto& [folder, folder_files] : by_folder) {
    if (++count <= kNamesMax) {
      if (!names.empty()) {
        names += ", ";
      }
      names += folder_files.front() +
               (folder_files.size() > 1
                    ? str_format(" and {} more in {}", folder_files.size() - 1, folder)
                    : "");
    }
  }
  return Status(Code::kInvalidArgument,
                "these files would not be sent: " + names +
                    (count > kNamesMax ? " and others" : "") +
                    ". They are ignored by git or listed under 'keep'. Specify in "
                    R"(quorate-test.json which ones tests need: {"send": [GLOB], "omit": [GLOB]})");
}

// Decides which git-ignored `files` to send to workers, and adds them to `paths`. Tests may need
// such a file, but it may also be secret or very large. A file is sent if quorate-test.json lists
// it under "send", or if its path suggests that it belongs to the tests. Files listed under "omit"
// and outputs of the setup command are skipped. Any other file causes an error that asks the user
// to decide.
Status add_ignored_files(const std::vector<std::string>& files, const std::string& root_dir,
                         const ProjectListOptions& options, std::set<std::string>& paths) {
  const IgnoredFilePolicy& ignored = options.ignored;
  std::vector<std::string> undecided;
  for (const std::string& file : files) {
    if (paths.contains(file)) {
      continue;
    }
    const std::string relative_path = file.substr(root_dir.size()) + "/";
    const auto path_contains = [&relative_path](std::string_view text) {
      return relative_path.contains(text);
    };
    const bool is_setup_output =
        fs::path(cut_after_component(options.generated_folders, root_dir, file)).parent_path() ==
            options.setup_folder &&
        !options.generated_folders.empty();
    std::error_code ignored_error;
    if (matches_any_glob(ignored.to_send, ignored.folder, file) ||
        (!path_contains("/.") && !is_setup_output &&
         std::ranges::any_of(options.test_path_fragments, path_contains))) {
      paths.insert(file);
    } else if (!is_setup_output && !matches_any_glob(ignored.to_omit, ignored.folder, file) &&
               fs::exists(file, ignored_error)) {
      undecided.push_back(file.substr(root_dir.size() + 1));
    }
  }
  if (undecided.empty()) {
    return Status();
  }
  return undecided_files_error(undecided);
}

Status add_test_files(const fs::path& root_dir, const ProjectListOptions& options,
                      std::set<std::string>& paths) {
  std::error_code error;
  for (const std::string& file : options.test_files) {
    const std::string path = fs::weakly_canonical(file, error).string();
    if (!path.starts_with(root_dir.string() + "/")) {
      return Status(Code::kInvalidArgument,
                    str_format("the test file {} is outside of the project", file));
    }
    paths.insert(path);
  }
  return {};
}

// Fails if a symbolic link points to a file that is not uploaded to the workers. The link would be
// broken there, and any tests behind it would be skipped silently. Links to installed packages,
// programs and build outputs are allowed.
Status check_links(const std::set<std::string>& paths, const std::string& root_dir,
                   const ProjectListOptions& options) {
  for (const std::string& path : paths) {
    std::error_code error;
    if (!fs::is_symlink(path, error) ||
        !cut_after_component({"node_modules"}, root_dir, path).empty()) {
      continue;
    }
    const std::string target = fs::canonical(path, error).string();
    if (error ||
        (contains_path_or_descendant(paths, target) && !root_dir.starts_with(target + "/"))) {
      continue;
    }
    const bool is_inside = target.starts_with(root_dir + "/");
    const bool is_generated =
        is_inside && !cut_after_component(options.generated_folders, root_dir, target).empty();
    const bool is_program =
        !is_inside && fs::is_regular_file(target, error) && access(target.c_str(), X_OK) == 0;
    const bool is_built =
        !options.build_tree.empty() && (path.starts_with(options.build_tree + "/") ||
                                        target.starts_with(options.build_tree + "/"));
    if (!is_generated && !is_program && !is_built && !fs::is_empty(target, error)) {
      return Status(
          Code::kInvalidArgument,
          str_format("the link {} leads to {}, which is not sent to workers", path, target));
    }
  }
  return {};
}

}  // namespace

SharedFolderProbe::SharedFolderProbe() {
  std::error_code error;
  const fs::path path =
      fs::current_path(error) / (std::string(kProbeFilePrefix) + client::new_idempotency_key());
  if (std::ofstream(path)) {
    path_ = path.string();
  }
}

SharedFolderProbe::~SharedFolderProbe() {
  std::error_code error;
  fs::remove(path_, error);
}

ManifestFile make_manifest_file(const std::string& path) {
  std::error_code error;
  ManifestFile file;
  file.path = path;
  if (fs::is_symlink(path, error)) {
    file.link_target = fs::read_symlink(path, error).string();
    return file;
  }
  const uintmax_t size = fs::file_size(path, error);
  if (error) {
    return file;  // on error, file_size() returns UINTMAX_MAX
  }
  file.size = size;
  file.is_executable =
      (fs::status(path, error).permissions() & fs::perms::owner_exec) != fs::perms::none;
  // Hash only the first `size` bytes, so that size and digest match even if the file is growing.
  file.digest = digest_of_file(path, size);
  return file;
}

Result<FileManifest> list_project(const ProjectListOptions& options) {
  const std::string& root = options.root;
  std::error_code error;
  const fs::path current_dir = fs::current_path(error);
  const bool root_is_ancestor = !root.empty() && current_dir.string().starts_with(root + "/") &&
                                !list_git_files(root).empty();
  const fs::path root_dir = root_is_ancestor ? fs::path(root) : current_dir;
  // Scan the directory first, and get git's file list second. A file that git does not list counts
  // as ignored, so in the opposite order a file created in between would be misclassified.
  const Result<std::vector<std::string>> local_files = list_local_files(root_dir, options);
  RETURN_IF_ERROR(local_files);
  std::set<std::string> paths = list_git_files(root_dir);
  if (paths.empty()) {
    RETURN_IF_ERROR(add_tree(current_dir, false, paths));
  }
  if (!options.generated_folders.empty()) {
    const std::set<std::string> tracked = list_git_files(root_dir, true);
    std::erase_if(paths, [&](const std::string& path) {
      const std::string generated_folder =
          cut_after_component(options.generated_folders, root_dir.string(), path);
      return !generated_folder.empty() && !contains_path_or_descendant(tracked, generated_folder);
    });
  }
  RETURN_IF_ERROR(add_test_files(root_dir, options, paths));
  for (const std::string& file : options.required_files) {
    paths.insert((current_dir / file).lexically_normal().string());
  }
  FileManifest manifest;
  manifest.roots = {root_dir.string()};
  if (!options.build_tree.empty()) {
    const fs::path build = fs::weakly_canonical(options.build_tree, error);
    RETURN_IF_ERROR(add_tree(build, true, paths));
    if (!build.string().starts_with(current_dir.string() + "/") && build != current_dir) {
      manifest.roots.push_back(build.string());
    }
  }
  const Status status = add_ignored_files(*local_files, root_dir.string(), options, paths);
  RETURN_IF_ERROR(check_links(paths, root_dir.string(), options));
  RETURN_IF_ERROR(status);
  uint64_t bytes = 0;
  for (const std::string& path : paths) {
    const bool is_outside = std::ranges::none_of(
        manifest.roots, [&path](const std::string& each) { return path.starts_with(each + "/"); });
    const bool is_probe_file = fs::path(path).filename().string().starts_with(kProbeFilePrefix);
    if (is_outside || is_probe_file ||
        !(fs::is_symlink(path, error) || fs::is_regular_file(path, error))) {
      continue;  // git also lists deleted files and submodule directories
    }
    ManifestFile file = make_manifest_file(path);
    bytes += file.size;
    if (bytes > kProjectBytesMax) {
      return Status(Code::kTooLarge, "the project has more than 8 GiB of files");
    }
    if (!file.link_target.empty() || !file.digest.empty()) {
      manifest.files.push_back(std::move(file));
    }
  }
  return manifest;
}

namespace {

namespace fs = std::filesystem;

constexpr std::string_view kProjectFile = "quorate-test.json";
constexpr std::string_view kListSettingNames[] = {"test", "lock", "keep",        "send",
                                                  "omit", "env",  "safe_plugins"};

// A known package manager: its lock file, its install command and the directory that it creates.
struct PackageManagerSpec {
  std::string_view test_tools;
  const char* lock_file;
  const char* manifest;
  const char* command;
  const char* install_folder;
};
constexpr PackageManagerSpec kPackageManagers[] = {
    {"pytest", "uv.lock", "pyproject.toml", "uv sync --frozen", ".venv"},
    {"jest vitest", "package-lock.json", "package.json", "npm ci", "node_modules"}};

constexpr std::pair<const char*, const char*> kMarkerFileNames[] = {
    {"go.mod", "go"},
    {"Cargo.toml", "cargo"},
    {"CMakeLists.txt", "ctest"},
    {"CTestTestfile.cmake", "ctest"},
    {"pytest.ini", "pytest"},
    {"pyproject.toml", "pytest"},
    {"setup.py", "pytest"},
    {"setup.cfg", "pytest"},
    {"tox.ini", "pytest"},
    {"conftest.py", "pytest"}};

bool has_file(const fs::path& folder, std::string_view name) {
  std::error_code error;
  return fs::exists(folder / name, error);
}

// Returns the current directory and its parents up to the repository root. Outside a repository,
// returns only the current directory.
std::vector<fs::path> folders_up_to_repo_root() {
  std::error_code error;
  std::vector<fs::path> folders = {fs::current_path(error)};
  while (!has_file(folders.back(), ".git") && folders.back().has_relative_path()) {
    folders.push_back(folders.back().parent_path());
  }
  folders.resize(has_file(folders.back(), ".git") ? folders.size() : 1);
  return folders;
}

Status project_error(const fs::path& folder, const std::string& message) {
  return Status(Code::kInvalidArgument,
                str_format("{}: {}", (folder / kProjectFile).string(), message));
}

Result<boost::json::object> read_project_file(const fs::path& folder) {
  const Result<std::string> text = runner::read_text_file(folder / kProjectFile);
  RETURN_IF_ERROR(text);
  const boost::json::object fields = runner::parse_object_or_empty(*text);
  if (fields.empty()) {
    return project_error(folder, "expected a JSON object with a field such as 'test' or 'setup'");
  }
  for (const auto& [name, value] : fields) {
    const std::vector<std::string> texts = runner::strings_of(value);
    const bool is_list = value.is_array() && texts.size() == value.get_array().size();
    const auto is_invalid_entry = [must_be_plain_name = name == "keep"](const std::string& each) {
      return !runner::is_confined_glob(each) ||
             each.find_first_of(must_be_plain_name ? "\n/*?[" : "\n") != std::string::npos;
    };
    if (name == "setup" ? !value.is_string()
                        : !is_list || !runner::is_one_of(name, kListSettingNames)) {
      return project_error(
          folder,
          std::string(name) +
              " is unknown or has an invalid value; setup must be a string, and "
              "test, lock, keep, send, omit, env and safe_plugins must be lists of strings");
    }
    if ((name == "env" || name == "safe_plugins") &&
        !std::ranges::all_of(texts, is_variable_pattern)) {
      return project_error(folder, "'env' and 'safe_plugins' must list names, without values");
    }
    if (name != "test" && std::ranges::any_of(texts, is_invalid_entry)) {
      return project_error(folder,
                           "'lock', 'send' and 'omit' must list paths below this folder; 'keep' "
                           "must list names without slashes or wildcards");
    }
  }
  return fields;
}

// Returns the command that prepares the project on a worker, such as `npm ci`. Returns nullopt if
// the directory has neither a configured setup nor a known package manager.
Result<std::optional<SetupCommand>> find_setup(const fs::path& folder, const std::string& tool) {
  if (has_file(folder, kProjectFile)) {
    const Result<boost::json::object> fields = read_project_file(folder);
    RETURN_IF_ERROR(fields);
    const SetupCommand setup = {runner::text_of(*fields, "setup"), folder,
                                runner::strings_of(runner::array_of(*fields, "lock")),
                                runner::strings_of(runner::array_of(*fields, "keep"))};
    if (setup.command.empty() && !(setup.lock_files.empty() && setup.outputs.empty())) {
      return project_error(folder, "the fields 'lock' and 'keep' require 'setup'");
    }
    for (const std::string& lock_file : setup.lock_files) {
      if (!has_file(folder, lock_file)) {
        return project_error(folder, str_format("the lock file {} does not exist", lock_file));
      }
    }
    if (fields->contains("setup")) {
      return std::optional(setup);
    }
  }
  for (const PackageManagerSpec& each : kPackageManagers) {
    const bool matches_tool =
        (str_format(" {} ", each.test_tools)).contains(str_format(" {} ", tool));
    if (matches_tool && has_file(folder, each.lock_file) && has_file(folder, each.manifest) &&
        has_file(folder, each.install_folder)) {
      return std::optional(SetupCommand{
          each.command, folder, {each.lock_file, each.manifest}, {each.install_folder}});
    }
  }
  return std::optional<SetupCommand>();
}

// Derives the arguments of `quorate test` from the "test" script in package.json. Fails if the
// script does anything besides calling Jest or Vitest, such as running a linter, because
// `quorate test` would skip that step.
Result<std::vector<std::string>> detect_npm_test_command() {
  const Result<std::string> text = runner::read_text_file("package.json");
  const boost::json::object package = runner::parse_object_or_empty(text.ok() ? *text : "");
  const boost::json::object& scripts = runner::object_of(package, "scripts");
  const std::string script = runner::text_of(scripts, "test");
  std::istringstream stream(script);
  std::vector<std::string> words(std::istream_iterator<std::string>(stream), {});
  if (words.empty() || script.contains("no test specified")) {
    return std::vector<std::string>();
  }
  if ((words[0] != "jest" && words[0] != "vitest") || scripts.contains("pretest") ||
      scripts.contains("posttest") ||
      script.find_first_of("&|;<>$`'\"\\*(#") != std::string::npos) {
    return Status(Code::kInvalidArgument,
                  "'npm test' does more than call jest or vitest here; specify the tool, "
                  "as in 'quorate test jest'");
  }
  if (words[0] == "vitest") {
    std::erase_if(words, [](const auto& word) { return word == "run" || word == "--run"; });
  }
  if (words.size() > 1) {
    words.insert(words.begin() + 1, "--");
  }
  return words;
}

}  // namespace

Result<Project> find_project(const std::string& tool) {
  const runner::ToolAdapter* const adapter = runner::find_adapter(tool);
  Project project;
  bool has_setup = false;
  for (const fs::path& folder : folders_up_to_repo_root()) {
    const auto exists_in_folder = [&folder](std::string_view name) {
      return has_file(folder, name);
    };
    if (project.root.empty() ||
        (adapter != nullptr && std::ranges::any_of(adapter->root_markers, exists_in_folder))) {
      project.root = folder;
    }
    if (project.ignored.folder.empty() && exists_in_folder(kProjectFile)) {
      const Result<boost::json::object> fields = read_project_file(folder);
      RETURN_IF_ERROR(fields);
      project.ignored = {folder, runner::strings_of(runner::array_of(*fields, "send")),
                         runner::strings_of(runner::array_of(*fields, "omit"))};
    }
    if (has_setup) {
      continue;
    }
    const Result<std::optional<SetupCommand>> setup = find_setup(folder, tool);
    RETURN_IF_ERROR(setup);
    if (*setup) {
      has_setup = true;
      project.root = folder;
      project.setup = **setup;
    }
  }
  return project;
}

Result<std::vector<std::string>> find_project_list(std::string_view field) {
  for (const fs::path& folder : folders_up_to_repo_root()) {
    if (has_file(folder, kProjectFile)) {
      const Result<boost::json::object> fields = read_project_file(folder);
      RETURN_IF_ERROR(fields);
      return runner::strings_of(runner::array_of(*fields, field));
    }
  }
  return std::vector<std::string>();
}

Result<std::vector<std::string>> detect_test_command() {
  if (has_file(".", kProjectFile)) {
    const Result<boost::json::object> fields = read_project_file(".");
    RETURN_IF_ERROR(fields);
    if (fields->contains("test")) {
      return runner::strings_of(runner::array_of(*fields, "test"));
    }
  }
  Result<std::vector<std::string>> words = detect_npm_test_command();
  RETURN_IF_ERROR(words);
  for (const auto& [file, tool] : kMarkerFileNames) {
    if (!has_file(".", file)) {
      continue;
    }
    if (!words->empty() && words->front() != tool) {
      return Status(Code::kInvalidArgument,
                    str_format("this folder may have tests for {} and for {}; name the tool, as in "
                               "'quorate test TOOL'",
                               words->front(), tool));
    }
    *words = {tool};
  }
  return words;
}

}  // namespace quorate::worker
