// A temporary result of a try must not be testable, because it releases its key before the block runs.
// This file is only compiled.
#include <ticketing.hpp>

using ticketing::Client;
using ticketing::Ticket;
using Optional = std::optional<Ticket>;

template <typename Result> constexpr int ways_to_test()
{
    int ways = requires { std::declval<Result>() ? 1 : 0; };
    ways += requires { !std::declval<Result>(); };
    ways += requires { std::declval<Result>().has_value(); };
    ways += requires { std::declval<Result>() != std::nullopt; };
    ways += requires { std::nullopt == std::declval<Result>(); };
    return ways;
}

template <typename Result>
constexpr bool needs_variable =
    ways_to_test<Result>() == 0 && ways_to_test<Result &>() == 5 && ways_to_test<const Result &>() == 5;

static_assert(needs_variable<decltype(std::declval<Client>().try_acquire("k"))>);
static_assert(needs_variable<decltype(std::declval<Client>().try_acquire_set({"k"}))>);

// `if (std::optional ticket = client.try_acquire(key))` would wrap the result, and always be true.
template <typename Result> constexpr bool can_be_wrapped = requires { std::optional(std::declval<Result>()); };
static_assert(can_be_wrapped<Optional> && !can_be_wrapped<ticketing::OptionalTicket>);

void take(Optional);
void borrow(Optional &);

Optional ordinary_uses(Client &client, bool is_wanted)
{
    if (auto ticket = client.try_acquire("k"))
        ticket->release();
    Optional plain = client.try_acquire("k");
    while (!(plain = client.try_acquire_set({"k"}))) {
    }
    auto kept = client.try_acquire("k");
    while (!(kept = client.try_acquire("k"))) {
    }
    kept = std::nullopt;
    kept = {};
    kept = client.acquire("k");
    kept = std::move(plain);
    kept.swap(plain);
    borrow(kept);
    take(std::move(kept));
    take(client.try_acquire("k"));
    Ticket unwrapped = client.try_acquire("k").value();
    unwrapped = *client.try_acquire("k");
    return is_wanted ? client.try_acquire("k") : std::nullopt;
}
