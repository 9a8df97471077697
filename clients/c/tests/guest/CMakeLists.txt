# Builds and installs the library as other people do. check.sh has the cases.
cmake_minimum_required(VERSION 4.4)
project(guest LANGUAGES NONE)

enable_testing()
foreach(case without_cxx parent_documents parent_package parent_archive parent_unity late_prefix packager)
  add_test(NAME ${case} COMMAND sh ${CMAKE_CURRENT_SOURCE_DIR}/check.sh ${case})
endforeach()
