# Builds the examples that need neither signals nor fork(), and the tests of this folder, with the CMake package for Windows.
cmake_minimum_required(VERSION 3.15)
project(windows LANGUAGES C CXX)
set(CMAKE_C_STANDARD 11)
set(CMAKE_CXX_STANDARD 20)
find_package(redlock 0.19 CONFIG REQUIRED)
find_package(redlock CONFIG REQUIRED) # a second time changes nothing

set(root "${CMAKE_CURRENT_SOURCE_DIR}/../..")
set(sources platform.c layer.cpp "${root}/examples-c/quickstart.c" "${root}/examples-c/kinds.c" "${root}/examples-c/unlock_token.c"
    "${root}/examples/cpp/guard_job.cpp" "${root}/examples/cpp/long_work.cpp" "${root}/examples/cpp/wait_with_deadline.cpp")
if(MINGW)
    # These use POSIX threads or nanosleep(), which Microsoft's C library lacks.
    list(APPEND sources "${root}/examples-c/extend.c" "${root}/examples-c/long_job.c" "${root}/examples-c/worker_pool.c")
    add_compile_options(-Wall -Wextra -pedantic)
    add_link_options(-static -pthread)
elseif(MSVC)
    # As in a new project of Visual Studio.
    set_source_files_properties(plugin.cpp PROPERTIES COMPILE_OPTIONS /sdl)
endif()

# With a generator expression, Visual Studio adds no folder for the configuration.
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY "$<1:${CMAKE_BINARY_DIR}/bin>")
foreach(source IN LISTS sources)
    get_filename_component(name "${source}" NAME_WE)
    add_executable(${name} "${source}")
    target_link_libraries(${name} PRIVATE redlock::redlock)
endforeach()
target_include_directories(platform PRIVATE "${root}/examples-c")
target_link_libraries(platform PRIVATE ws2_32)
add_library(plugin SHARED plugin.cpp)
set_target_properties(plugin PROPERTIES PREFIX "")
target_link_libraries(plugin PRIVATE redlock::redlock)
add_executable(plugin_host plugin_host.c)
add_executable(unloading unloading.c)
target_include_directories(unloading PRIVATE "$<TARGET_PROPERTY:redlock::redlock,INTERFACE_INCLUDE_DIRECTORIES>")

get_target_property(dll redlock::redlock IMPORTED_LOCATION)
configure_file("${dll}" bin/redlock.dll COPYONLY)
