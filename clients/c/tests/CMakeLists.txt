set(VECTORS ${CMAKE_CURRENT_SOURCE_DIR}/../../../spec/vectors)

add_library(rig OBJECT rig.c)
target_link_libraries(rig PUBLIC ticketing)
# Optimising sanitised tests takes longer than it saves.
target_compile_options(rig PUBLIC -Wall -Wextra -O0)
target_compile_definitions(rig PUBLIC VECTORS="${VECTORS}" _GNU_SOURCE)

foreach(test core_test core_connecting_test core_expiry_test core_sharing_test core_waiting_test identity_test
             vectors_test secrets_test)
  add_executable(${test} ${test}.c)
  target_link_libraries(${test} PRIVATE rig)
  add_test(NAME ${test} COMMAND ${test})
endforeach()

# The lockstep suite runs this program (see conformance/LOCKSTEP.md).
add_executable(replayer replayer.c)
target_link_libraries(replayer PRIVATE ticketing)
target_compile_options(replayer PRIVATE -Wall -Wextra)
target_compile_definitions(replayer PRIVATE _GNU_SOURCE)

add_test(NAME discarded_tickets
         COMMAND sh -c "test $(\"$@\" 2>&1 | grep -c Wunused-result) = 5" sh ${CMAKE_CXX_COMPILER} -std=c++23
                 -fsyntax-only -I${PROJECT_SOURCE_DIR}/include ${CMAKE_CURRENT_SOURCE_DIR}/discarded_tickets.cpp)
add_test(NAME temporary_tickets
         COMMAND ${CMAKE_CXX_COMPILER} -std=c++23 -Wall -Wextra -Werror -fsyntax-only -Iinclude
                 tests/temporary_tickets.cpp
         WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
add_test(NAME ignored_statuses
         COMMAND sh -c "test $(\"$@\" 2>&1 | grep -c Wunused-result) = 9" sh ${CMAKE_C_COMPILER} -std=c23
                 -fsyntax-only -I${PROJECT_SOURCE_DIR}/include ${CMAKE_CURRENT_SOURCE_DIR}/ignored_statuses.c)
# Programs compile ticketing.h and the examples with their own C standard.
add_test(NAME older_c
         COMMAND ${CMAKE_C_COMPILER} -std=c99 -pedantic -Wall -Wextra -Werror -fsyntax-only -Iinclude
                 examples/quickstart.c examples/event_loop.c
         WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})

# libFuzzer requires clang.
if(CMAKE_C_COMPILER_ID MATCHES Clang)
  add_executable(fuzz fuzz.c rig.c)
  target_link_libraries(fuzz PRIVATE ticketing)
  target_link_options(fuzz PRIVATE -fsanitize=fuzzer)
  add_test(NAME fuzz COMMAND fuzz -max_total_time=5 -max_len=2000)
endif()

if(NOT CMAKE_SYSTEM_NAME STREQUAL Linux)
  add_test(NAME server_test COMMAND ${CMAKE_COMMAND} -E echo "skipped: these tests need /proc and Linux's system calls")
  set_tests_properties(server_test PROPERTIES SKIP_REGULAR_EXPRESSION skipped)
  return()
endif()

add_executable(event_loop ../examples/event_loop.c)
target_link_libraries(event_loop PRIVATE ticketing)
target_compile_options(event_loop PRIVATE -Wall -Wextra)

add_library(plugin MODULE plugin.c)
target_link_libraries(plugin PRIVATE ticketing)
add_executable(plugin_host plugin_host.c)
target_link_libraries(plugin_host PRIVATE ${CMAKE_DL_LIBS})

add_executable(openssl_host openssl_host.c)
target_link_libraries(openssl_host PRIVATE ${CMAKE_DL_LIBS})
target_compile_definitions(openssl_host PRIVATE LIBSSL="${OPENSSL_SSL_LIBRARY}")

add_library(pool SHARED pool.c)
add_executable(exiting_worker exiting_worker.c)
add_library(worker_plugin MODULE exiting_worker.c)
foreach(worker exiting_worker worker_plugin)
  target_link_libraries(${worker} PRIVATE ticketing pool Threads::Threads ${CMAKE_DL_LIBS})
  target_compile_definitions(${worker} PRIVATE _GNU_SOURCE)
endforeach()

set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ../README.md)
file(READ ../README.md readme)
string(REGEX MATCH "```cpp\n([^`]*try_acquire[^`]*)```" block "${readme}")
file(GENERATE OUTPUT readme_try_acquire.inc CONTENT "${CMAKE_MATCH_1}")

string(REGEX MATCH thread thread_sanitizer "${TICKETING_SANITIZE}")
add_executable(server_test server.cpp server_test.cpp host_test.cpp cancel_test.cpp network_test.cpp settings_test.cpp
                           sharing_test.cpp turns_test.cpp examples_test.cpp names_test.cpp resolver.cpp
                           renewal_test.cpp keeper_test.cpp exit_test.cpp losses_test.cpp closing_test.cpp)
target_include_directories(server_test PRIVATE ${CMAKE_CURRENT_BINARY_DIR})
target_link_libraries(server_test PRIVATE ticketing Threads::Threads ${CMAKE_DL_LIBS})
target_compile_options(server_test PRIVATE -Wall -Wextra -O0)
add_dependencies(server_test event_loop plugin plugin_host openssl_host exiting_worker worker_plugin)
target_compile_definitions(server_test PRIVATE EVENT_LOOP="$<TARGET_FILE:event_loop>"
                                               PLUGIN="$<TARGET_FILE:plugin>" PLUGIN_HOST="$<TARGET_FILE:plugin_host>"
                                               OPENSSL_HOST="$<TARGET_FILE:openssl_host>"
                                               EXITING_WORKER="$<TARGET_FILE:exiting_worker>"
                                               WORKER_PLUGIN="$<TARGET_FILE:worker_plugin>"
                                               IS_SHARED=$<BOOL:${BUILD_SHARED_LIBS}>
                                               HAS_THREAD_SANITIZER=$<BOOL:${thread_sanitizer}>
                                               LAUNCHER="${PROJECT_SOURCE_DIR}/../test-server.sh")
# As one unit, the files compile the standard library's templates only once.
set_target_properties(server_test PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 0)
foreach(group server_test host_test cancel_test network_test settings_test sharing_test examples_test
              renewal_test losses_test closing_test)
  add_test(NAME ${group} COMMAND server_test ${group}.cpp)
endforeach()
add_test(NAME slow COMMAND server_test slow)
add_test(NAME slow_keeper_test COMMAND server_test keeper_test.cpp)
add_test(NAME slow_exit_test COMMAND server_test exit_test.cpp)
