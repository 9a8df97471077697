# An application that uses an installed library, and has no C++.
cmake_minimum_required(VERSION 4.4)
project(application LANGUAGES C)

find_package(ticketing REQUIRED)
add_executable(application ../../../examples/quickstart.c)
target_link_libraries(application PRIVATE ticketing::ticketing)
