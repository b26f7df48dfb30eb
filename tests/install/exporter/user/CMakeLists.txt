# A program that gets libredlock only through the installed library of the folder above.
cmake_minimum_required(VERSION 3.14)
project(user LANGUAGES C)
find_package(jobs CONFIG REQUIRED)
add_executable(user user.c)
target_link_libraries(user PRIVATE jobs::jobs)
