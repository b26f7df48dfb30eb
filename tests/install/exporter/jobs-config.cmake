include(CMakeFindDependencyMacro)
find_dependency(redlock CONFIG)
include("${CMAKE_CURRENT_LIST_DIR}/jobs-targets.cmake")
