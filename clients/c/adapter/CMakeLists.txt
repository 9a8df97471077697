# The adapter uses functions that a shared library hides, so it is built from the sources.
add_executable(ticketing-adapter main.cpp blocking.cpp client.cpp codec.cpp nonblocking.cpp process.cpp values.cpp)
target_link_libraries(ticketing-adapter PRIVATE ticketing Threads::Threads)
# Optimising sanitised C++ takes longer than it saves.
target_compile_options(ticketing-adapter PRIVATE -Wall -Wextra -O0)
# As one unit, the files compile the standard library's templates only once.
set_target_properties(ticketing-adapter PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 0)
