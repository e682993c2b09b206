# Reads the layer table of ARCHITECTURE.md, which is the only list of folders and dependencies.
# tools/tidy compares each #include with the same table.
#
# A layer is a folder that a row names, together with its subfolders that have no row or one of the
# kind `part`. This file sets:
#   QUORATE_LAYERS                   all layers with C++ files, in the order of their rows
#   path_of_LAYER                    its directory: "node" is src/node, "bench" is bench
#   paths_of_LAYER                   that directory and the directories of its subfolders
#   row_of_LAYER                     the number of its row
#   {includes,tests,libraries,kind}_of_row_N   the cells of a row, as lists
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ARCHITECTURE.md)
file(READ ARCHITECTURE.md page)
string(REGEX MATCH "\\| folders \\| may include[^\n]*\n[^\n]*\n((\\|[^\n]*\n)+)" _ "${page}")
string(REGEX REPLACE "[` ]" "" rows "${CMAKE_MATCH_1}")
string(REGEX MATCHALL "[^\n]+" rows "${rows}")
set(last_row -1)
foreach(row IN LISTS rows)
  math(EXPR last_row "${last_row} + 1")
  string(REPLACE "|" ";" cells "${row}")
  list(POP_FRONT cells _)
  foreach(column IN ITEMS folders includes tests libraries kind)
    list(POP_FRONT cells cell)
    string(REPLACE "," ";" ${column}_of_row_${last_row} "${cell}")
  endforeach()
  if(NOT part IN_LIST kind_of_row_${last_row})
    foreach(name IN LISTS folders_of_row_${last_row})
      set("row_named_${name}" ${last_row})
    endforeach()
  endif()
endforeach()

# Sets `out` to the folder, or to its nearest parent, that has a row.
function(quorate_find_layer out folder)
  set(layer ${folder})
  while(layer)
    string(REGEX REPLACE "^service/[a-z]+" "service/*" pattern ${layer})
    foreach(name IN ITEMS ${layer} ${pattern})
      if(DEFINED "row_named_${name}")
        set(variable "row_named_${name}")
        set(${out} ${layer} PARENT_SCOPE)
        set(row_of_${layer} ${${variable}} PARENT_SCOPE)
        return()
      endif()
    endforeach()
    get_filename_component(layer ${layer} DIRECTORY)
  endwhile()
  message(FATAL_ERROR "The layer table of ARCHITECTURE.md has no row for ${folder}.")
endfunction()

file(GLOB_RECURSE QUORATE_FILES CONFIGURE_DEPENDS RELATIVE ${CMAKE_SOURCE_DIR}
     src/*.cc src/*.h programs/*.cc programs/*.h bench/*.cc bench/*.h test/fuzz/*.cc test/fuzz/*.h
     clients/cpp/*.cc clients/cpp/*.h clients/embedded/*.cc clients/embedded/*.h
     clients/include/*.h)
list(TRANSFORM QUORATE_FILES REPLACE "/[^/]+$" "" OUTPUT_VARIABLE paths)
list(REMOVE_DUPLICATES paths)
set(QUORATE_LAYERS "")
foreach(path IN LISTS paths)
  string(REGEX REPLACE "^src/" "" folder ${path})
  quorate_find_layer(layer ${folder})
  string(REGEX MATCH "^(src/)?${layer}" path_of_${layer} ${path})
  list(APPEND paths_of_${layer} ${path})
  list(APPEND QUORATE_LAYERS "${row_of_${layer}}:${layer}")
endforeach()
list(REMOVE_DUPLICATES QUORATE_LAYERS)
list(SORT QUORATE_LAYERS COMPARE NATURAL)
list(TRANSFORM QUORATE_LAYERS REPLACE "^[0-9]+:" "")

# Sets `layers` and `libraries` to the transitive dependencies of a layer, which its programs must
# link. Further arguments name more layers.
function(quorate_needs layer)
  set(found "")
  set(libraries "")
  set(left base ${layer} ${ARGN})
  while(left)
    list(POP_FRONT left name)
    string(REPLACE "*" "[a-z]+" pattern ${name})
    set(layers ${QUORATE_LAYERS})
    list(FILTER layers INCLUDE REGEX "^${pattern}$")
    if(NOT layers)
      message(FATAL_ERROR "The layer table of ARCHITECTURE.md names ${name}, which is no layer.")
    endif()
    list(REMOVE_ITEM layers ${found})
    foreach(each IN LISTS layers)
      get_filename_component(parent ${each} DIRECTORY)
      list(TRANSFORM includes_of_row_${row_of_${each}} REPLACE "^\\.\\.$" "${parent}"
           OUTPUT_VARIABLE included)
      list(APPEND found ${each})
      list(APPEND left ${included})
      list(APPEND libraries ${libraries_of_row_${row_of_${each}}})
    endforeach()
  endwhile()
  set(layers "")
  foreach(each IN LISTS QUORATE_LAYERS)
    if(each IN_LIST found)
      list(APPEND layers ${each})
    endif()
  endforeach()
  list(REMOVE_DUPLICATES libraries)
  return(PROPAGATE layers libraries)
endfunction()
