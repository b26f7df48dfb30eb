# A library that adds libredlock from the folder SOURCES, links the target LINKED, and exports its own target.
cmake_minimum_required(VERSION 3.14)
project(jobs LANGUAGES C)

set(REDLOCK_INSTALL_PACKAGE ON)
add_subdirectory("${SOURCES}" redlock)

add_library(jobs STATIC jobs.c)
target_link_libraries(jobs PUBLIC ${LINKED})
install(TARGETS jobs EXPORT jobs-targets)
install(EXPORT jobs-targets NAMESPACE jobs:: DESTINATION lib/cmake/jobs)
install(FILES jobs-config.cmake DESTINATION lib/cmake/jobs)
