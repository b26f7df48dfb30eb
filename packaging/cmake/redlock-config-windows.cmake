# find_package(redlock CONFIG), on Windows
#
# Targets:
#   redlock::redlock   the DLL, which a program looks for in its own folder and in PATH
# Header only, for C++: #include <redlock.hpp> with this target.

get_filename_component(_redlock_prefix "${CMAKE_CURRENT_LIST_DIR}/../../.." ABSOLUTE)

foreach(_redlock_file IN ITEMS bin/redlock.dll lib/redlock.lib include/redlock.h)
    if(NOT EXISTS "${_redlock_prefix}/${_redlock_file}")
        set(redlock_FOUND FALSE)
        set(redlock_NOT_FOUND_MESSAGE "${_redlock_prefix}/${_redlock_file} is missing")
    endif()
endforeach()

if((NOT DEFINED redlock_FOUND OR redlock_FOUND) AND NOT TARGET redlock::redlock)
    add_library(redlock::redlock SHARED IMPORTED)
    set_target_properties(redlock::redlock PROPERTIES
        IMPORTED_LOCATION "${_redlock_prefix}/bin/redlock.dll"
        IMPORTED_IMPLIB "${_redlock_prefix}/lib/redlock.lib"
        INTERFACE_INCLUDE_DIRECTORIES "${_redlock_prefix}/include")
endif()

unset(_redlock_prefix)
unset(_redlock_file)
