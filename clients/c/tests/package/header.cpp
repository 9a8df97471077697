#include <ticketing.hpp>

static_assert(__cplusplus >= 202302L, "the package must raise the standard to C++23");

int main()
{
    try {
        ticketing::Client client("ticketing://127.0.0.1:1");
    } catch (const ticketing::Error &error) {
        return error.cause() == std::errc::connection_refused ? 0 : 1;
    }
    return 1;
}
