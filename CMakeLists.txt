# Builds the library with Cargo, on its own or for FetchContent and add_subdirectory. See packaging/README.md.
#
# The targets are those of find_package(redlock):
#   redlock::redlock   the shared library
#   redlock::static    the static library, except on Windows
cmake_minimum_required(VERSION 4.4)

get_filename_component(source "${CMAKE_CURRENT_SOURCE_DIR}" REALPATH)
foreach(folder IN ITEMS "${CMAKE_BINARY_DIR}" "${CMAKE_CURRENT_BINARY_DIR}")
    get_filename_component(folder "${folder}" REALPATH)
    if(folder STREQUAL source)
        message(FATAL_ERROR "libredlock cannot be built in its source folder, where CMake would overwrite its Makefile. "
            "Delete CMakeCache.txt and CMakeFiles from ${CMAKE_BINARY_DIR}, and use a build folder: cmake -B build")
    endif()
endforeach()

# A language or a version would add variables to the cache of the parent project.
project(redlock LANGUAGES NONE)
string(COMPARE EQUAL "${CMAKE_SOURCE_DIR}" "${CMAKE_CURRENT_SOURCE_DIR}" package_by_default)
# The package contains the static library, which needs the binutils of the target. CMake finds them through the compiler.
if(package_by_default AND REDLOCK_RUST_TARGET)
    if(CMAKE_C_COMPILER)
        enable_language(C)
    elseif(NOT REDLOCK_INSTALL_PACKAGE)
        set(package_by_default OFF)
        message(STATUS "libredlock installs only the shared library. For the rest, set CMAKE_C_COMPILER and REDLOCK_INSTALL_PACKAGE=ON.")
    endif()
endif()

option(REDLOCK_TLS "Support rediss:// and valkeys:// URLs" ON)
option(REDLOCK_INSTALL "Install the shared library with the parent project" ON)
option(REDLOCK_INSTALL_PACKAGE "Install both libraries, the headers, and the files for find_package and pkg-config" ${package_by_default})
if(NOT DEFINED REDLOCK_RUST_TARGET)
    set(REDLOCK_RUST_TARGET "" CACHE STRING "The Rust target for cross-compiling, such as aarch64-unknown-linux-gnu")
endif()

set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS Cargo.toml build.rs)
file(READ Cargo.toml manifest)
string(REGEX MATCH "\nversion = \"([^\"]*)\"" matched "${manifest}")
set(version "${CMAKE_MATCH_1}")
string(REGEX MATCH "\nrust-version = \"([^\"]*)\"" matched "${manifest}")
set(oldest_rust "${CMAKE_MATCH_1}")
file(READ build.rs build_script)
string(REGEX MATCH "\nconst ABI_VERSION: u32 = ([0-9]+)" matched "${build_script}")
set(abi_version "${CMAKE_MATCH_1}")

include("${CMAKE_CURRENT_SOURCE_DIR}/packaging/cmake/find-rust.cmake")

set(cargo_folder "${CMAKE_CURRENT_BINARY_DIR}/cargo")
set(built "${cargo_folder}/${triple}/release")
set(lib "${CMAKE_CURRENT_BINARY_DIR}/lib")
file(MAKE_DIRECTORY "${lib}")
# Cargo cannot reach the job server that MAKEFLAGS names, and would warn about it.
set(run "${CMAKE_COMMAND}" -E env --unset=MAKEFLAGS --unset=MFLAGS "RUSTC=${rustc}" ${toolchain_variables})

add_library(redlock::redlock SHARED IMPORTED GLOBAL)
if(WIN32)
    set(cargo_name redlock.dll)
    set(shared "${lib}/redlock.dll")
    if(triple MATCHES "-msvc$")
        set(import_library "${built}/redlock.dll.lib")
    else()
        set(import_library "${built}/libredlock.dll.a")
    endif()
    set_target_properties(redlock::redlock PROPERTIES IMPORTED_IMPLIB "${import_library}")
else()
    if(APPLE)
        set(cargo_name libredlock.dylib)
        set(shared "${lib}/libredlock.${version}.dylib")
        set(soname "libredlock.${abi_version}.dylib")
        set_target_properties(redlock::redlock PROPERTIES IMPORTED_SONAME "@rpath/${soname}")
    else()
        set(cargo_name libredlock.so)
        set(shared "${lib}/libredlock.so.${version}")
        set(soname "libredlock.so.${abi_version}")
        set_target_properties(redlock::redlock PROPERTIES IMPORTED_SONAME "${soname}")
    endif()
    set(import_library "")
    get_filename_component(name "${shared}" NAME)
    file(CREATE_LINK "${name}" "${lib}/${soname}" SYMBOLIC)
endif()
set_target_properties(redlock::redlock PROPERTIES IMPORTED_LOCATION "${shared}" INTERFACE_INCLUDE_DIRECTORIES "${source}/include")

if(NOT REDLOCK_TLS)
    list(APPEND cargo_flags --no-default-features)
endif()
# Cargo compares only the times of files. This makes it notice another copy of the sources, whose files may be older.
string(MD5 source_digest "${source}")
list(APPEND rustc_flags --cfg "source_${source_digest}")

# Cargo runs only after a change, so that `sudo make install` in the parent project needs no Rust.
string(REGEX REPLACE "([][*?])" "[\\1]" escaped_source "${source}")
file(GLOB_RECURSE sources CONFIGURE_DEPENDS "${escaped_source}/src/*.rs" "${escaped_source}/src/*.lua")
add_custom_command(OUTPUT "${shared}" BYPRODUCTS ${import_library}
    # Not `cargo build`: it would make the Rust library too, and Cargo then leaves out the link-time optimisation.
    COMMAND ${run} "CARGO_BUILD_BUILD_DIR=${cargo_folder}" "${REDLOCK_CARGO}" rustc --locked --release --lib --crate-type cdylib,staticlib
        --target "${triple}" --target-dir "${cargo_folder}" ${cargo_flags} -- ${rustc_flags}
    COMMAND "${CMAKE_COMMAND}" -E copy "${built}/${cargo_name}" "${shared}"
    DEPENDS ${sources} "${source}/build.rs" "${source}/Cargo.toml" "${source}/Cargo.lock"
    WORKING_DIRECTORY "${source}"
    COMMENT "Building libredlock with Cargo"
    USES_TERMINAL VERBATIM)
add_custom_target(redlock_cargo ALL DEPENDS "${shared}")
add_dependencies(redlock::redlock redlock_cargo)

if(NOT WIN32)
    # The scripts run through bash, because a copy of the sources may have lost its execute bits.
    add_custom_command(OUTPUT "${lib}/libredlock.a"
        COMMAND ${run} bash "${source}/tools/archive" "${built}/libredlock.a" "${lib}/libredlock.a"
        DEPENDS "${shared}" "${source}/tools/archive" "${source}/tools/platform" "${source}/include/redlock.json"
        COMMENT "Preparing the static library of libredlock"
        VERBATIM)
    add_custom_target(redlock_archive DEPENDS "${lib}/libredlock.a")
    add_dependencies(redlock_archive redlock_cargo)

    execute_process(COMMAND ${run} bash "${source}/tools/native-libs" --target "${triple}" ${runtime_flag}
        WORKING_DIRECTORY "${source}" RESULT_VARIABLE failed OUTPUT_VARIABLE native_libs OUTPUT_STRIP_TRAILING_WHITESPACE)
    if(NOT failed EQUAL 0)
        message(FATAL_ERROR "libredlock could not run ${source}/tools/native-libs, which needs bash and ${rustc}.")
    endif()
    string(REPLACE " -" ";-" native_libs "${native_libs}")
    add_library(redlock::static STATIC IMPORTED GLOBAL)
    set_target_properties(redlock::static PROPERTIES
        IMPORTED_LOCATION "${lib}/libredlock.a"
        IMPORTED_LINK_INTERFACE_LANGUAGES C
        INTERFACE_LINK_LIBRARIES "${native_libs}"
        INTERFACE_INCLUDE_DIRECTORIES "${source}/include")
    add_dependencies(redlock::static redlock_archive)
endif()

# CMake warns if it cannot tell which target builds an installed file.
set(after_cargo "")
if(CMAKE_VERSION VERSION_GREATER_EQUAL 4.5)
    set(after_cargo BUILD_DEPENDS redlock_cargo)
endif()
if(REDLOCK_INSTALL_PACKAGE)
    include("${CMAKE_CURRENT_SOURCE_DIR}/packaging/cmake/install-package.cmake")
elseif(REDLOCK_INSTALL AND WIN32)
    install(PROGRAMS "${shared}" TYPE BIN)
elseif(REDLOCK_INSTALL)
    install(PROGRAMS "${shared}" "${lib}/${soname}" TYPE LIB ${after_cargo})
endif()
