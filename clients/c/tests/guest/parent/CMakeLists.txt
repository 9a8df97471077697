# An application that builds the library itself, and installs documents of its own.
cmake_minimum_required(VERSION 4.4)
project(application LANGUAGES C)
include(GNUInstallDirs)

foreach(name LICENSE README.md)
  file(WRITE ${CMAKE_BINARY_DIR}/${name} "the application's own\n")
  install(FILES ${CMAKE_BINARY_DIR}/${name} TYPE DOC)
endforeach()

add_subdirectory(../../.. ticketing-build)
add_executable(application ../../../examples/quickstart.c)
target_link_libraries(application PRIVATE ticketing::ticketing)
install(TARGETS application)
include(CPack)
