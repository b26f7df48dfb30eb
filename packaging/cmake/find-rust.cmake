# Finds Rust for the CMakeLists.txt at the root, or stops the configuration with a message that says what to install.
#
# It reads `source`, `oldest_rust` and REDLOCK_RUST_TARGET, and sets:
#   REDLOCK_CARGO, rustc       the programs
#   triple, pointer_bytes      the Rust target, and the size of its pointers
#   cargo_flags, rustc_flags   what that target needs; runtime_flag is the one that selects the C library
#   toolchain_variables        NAME=VALUE, for Cargo and tools/archive

# Editors often start CMake without rustup's folder in PATH.
find_program(REDLOCK_CARGO cargo PATHS "$ENV{CARGO_HOME}/bin" "$ENV{HOME}/.cargo/bin" "$ENV{USERPROFILE}/.cargo/bin"
    NO_CMAKE_FIND_ROOT_PATH DOC "The Cargo that builds libredlock")

function(_redlock_refuse_rust problem)
    # The next run must search again, because a new Rust may be in another folder.
    unset(REDLOCK_CARGO CACHE)
    message(FATAL_ERROR "libredlock needs Rust ${oldest_rust} or newer, but ${problem}\n"
        "Install Rust from https://rustup.rs, or update it with `rustup update`. -DREDLOCK_CARGO=/path/to/cargo selects another Rust.")
endfunction()

if(NOT REDLOCK_CARGO)
    _redlock_refuse_rust("cargo was not found.")
endif()
get_filename_component(folder "${REDLOCK_CARGO}" DIRECTORY)
if(NOT "$ENV{RUSTC}" STREQUAL "")
    set(rustc "$ENV{RUSTC}")
elseif(EXISTS "${folder}/rustc" OR EXISTS "${folder}/rustc.exe")
    set(rustc "${folder}/rustc")
else()
    set(rustc rustc)
endif()

# rustup chooses a toolchain by the current folder, so everything runs in that of the sources.
foreach(program IN ITEMS "${REDLOCK_CARGO}" "${rustc}")
    execute_process(COMMAND "${program}" -vV WORKING_DIRECTORY "${source}" RESULT_VARIABLE failed OUTPUT_VARIABLE about ERROR_VARIABLE errors)
    if(NOT about MATCHES "^[a-z]+ ([0-9]+\\.[0-9]+\\.[0-9]+)")
        _redlock_refuse_rust("${program} does not run (${failed}). ${errors}")
    elseif(CMAKE_MATCH_1 VERSION_LESS oldest_rust)
        _redlock_refuse_rust("${program} is version ${CMAKE_MATCH_1}.")
    endif()
endforeach()

set(advice "Name the Rust target, as in -DREDLOCK_RUST_TARGET=aarch64-unknown-linux-gnu, and install it with `rustup target add`.")
if(REDLOCK_RUST_TARGET)
    set(triple "${REDLOCK_RUST_TARGET}")
elseif(CMAKE_CROSSCOMPILING)
    message(FATAL_ERROR "libredlock cannot tell for which platform you are cross-compiling. ${advice}")
else()
    string(REGEX MATCH "host: ([^\r\n]+)" matched "${about}")
    set(triple "${CMAKE_MATCH_1}")
endif()

execute_process(COMMAND "${rustc}" --target "${triple}" --print target-libdir --print cfg
    WORKING_DIRECTORY "${source}" RESULT_VARIABLE failed OUTPUT_VARIABLE about ERROR_QUIET)
string(REGEX MATCH "^[^\r\n]+" standard_library "${about}")
if(NOT failed EQUAL 0)
    message(FATAL_ERROR "REDLOCK_RUST_TARGET is \"${triple}\", which is not a Rust target. `rustc --print target-list` lists them.")
elseif(NOT IS_DIRECTORY "${standard_library}")
    message(FATAL_ERROR "libredlock needs Rust's standard library for ${triple}. Install it with `rustup target add ${triple}`.")
endif()

# CMake does not count -m32, or another architecture of macOS, as cross-compiling.
string(REGEX MATCH "target_pointer_width=\"([0-9]+)\"" matched "${about}")
math(EXPR pointer_bytes "${CMAKE_MATCH_1} / 8")
string(REGEX MATCH "^[^-]+" architecture "${triple}")
string(REPLACE aarch64 arm64 architecture "${architecture}")
if((CMAKE_SIZEOF_VOID_P AND NOT CMAKE_SIZEOF_VOID_P EQUAL pointer_bytes) OR
   (APPLE AND CMAKE_OSX_ARCHITECTURES AND NOT CMAKE_OSX_ARCHITECTURES STREQUAL architecture))
    message(FATAL_ERROR "libredlock would be built for ${triple}, but this project is for another architecture. ${advice}")
endif()

set(cargo_flags "")
set(rustc_flags "")
set(runtime_flag "")
set(toolchain_variables "")
if(triple MATCHES "-musl")
    # Otherwise there is no shared library.
    set(runtime_flag -Ctarget-feature=-crt-static)
    list(APPEND cargo_flags --config "target.${triple}.rustflags=['${runtime_flag}']")
endif()
if(APPLE AND CMAKE_OSX_DEPLOYMENT_TARGET)
    list(APPEND toolchain_variables "MACOSX_DEPLOYMENT_TARGET=${CMAKE_OSX_DEPLOYMENT_TARGET}")
endif()

# Cargo finds this machine's compiler by itself. For a named Linux target, it gets the tools of the parent project.
if(REDLOCK_RUST_TARGET AND CMAKE_C_COMPILER AND CMAKE_SYSTEM_NAME STREQUAL "Linux" AND CMAKE_HOST_UNIX)
    set(compiler "'${CMAKE_C_COMPILER}' ${CMAKE_C_COMPILER_ARG1}")
    if(CMAKE_C_COMPILER_TARGET AND CMAKE_C_COMPILE_OPTIONS_TARGET)
        string(APPEND compiler " '${CMAKE_C_COMPILE_OPTIONS_TARGET}${CMAKE_C_COMPILER_TARGET}'")
    endif()
    if(CMAKE_SYSROOT)
        string(APPEND compiler " '--sysroot=${CMAKE_SYSROOT}'")
    endif()
    configure_file("${CMAKE_CURRENT_LIST_DIR}/cc.in" cc @ONLY FILE_PERMISSIONS OWNER_READ OWNER_WRITE OWNER_EXECUTE)
    list(APPEND rustc_flags "-Clinker=${CMAKE_CURRENT_BINARY_DIR}/cc")
    list(APPEND toolchain_variables "CC_${triple}=${CMAKE_CURRENT_BINARY_DIR}/cc" "AR_${triple}=${CMAKE_AR}"
        "AR=${CMAKE_AR}" "LINK=${CMAKE_LINKER}" "NM=${CMAKE_NM}" "OBJCOPY=${CMAKE_OBJCOPY}")
endif()
