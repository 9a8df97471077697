/**
 * @file
 * The errors, options and results of the C++ interface. Include ticketing.hpp instead of this file.
 */
#ifndef TICKETING_TYPES_HPP
#define TICKETING_TYPES_HPP

#include "ticketing.h"

#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <stdexcept>
#include <string>
#include <system_error>
#include <vector>

namespace ticketing
{

/** The exception thrown when a call fails. */
class Error : public std::runtime_error
{
  public:
    /** Wraps an error from the C library. */
    explicit Error(const ticketing_error &error)
        : std::runtime_error(error.text), status_(error.status), reason_(error.reason), cause_(error.system_error),
          ended_by_server_(ticketing_error_ended_by_server(&error))
    {
    }

    /** Creates an error that originates in the C++ wrapper. */
    Error(ticketing_status status, const std::string &text)
        : std::runtime_error(text), status_(status), reason_(TICKETING_LOST_NO_REASON), cause_(0),
          ended_by_server_(status == TICKETING_HELD)
    {
    }

    /** Returns the error's status code. */
    ticketing_status status() const noexcept { return status_; }

    /** Returns the status name, which is the same in all Ticketing clients. */
    const char *kind() const noexcept { return ticketing_status_name(status_); }

    /** Returns true if the wait timed out or a try-acquire found the key already held. */
    bool is_timeout() const noexcept { return status_ == TICKETING_TIMEOUT || status_ == TICKETING_HELD; }

    /** Returns true if a server ended the wait. See ticketing_error_ended_by_server(). */
    bool ended_by_server() const noexcept { return ended_by_server_; }

    /** Why a ticket was lost. */
    ticketing_lost_reason reason() const noexcept { return reason_; }

    /** Returns the underlying system error, if any. */
    std::error_code cause() const noexcept { return {cause_, std::generic_category()}; }

  private:
    ticketing_status status_;
    ticketing_lost_reason reason_;
    int cause_;
    bool ended_by_server_;
};

/**
 * A timeout without a limit. Don't use the `max()` of a coarser unit such as `seconds` in an option,
 * because it overflows when it is converted to nanoseconds.
 */
inline constexpr std::chrono::nanoseconds forever = std::chrono::nanoseconds::max();

/** Implementation details. Not part of the public API. */
namespace detail
{

/** Converts a duration to whole milliseconds, rounding away from zero. */
inline std::int64_t whole_ms(std::chrono::nanoseconds duration)
{
    using std::chrono::milliseconds;
    if (duration == forever)
        return TICKETING_FOREVER;
    return (duration.count() < 0 ? std::chrono::floor<milliseconds>(duration)
                                 : std::chrono::ceil<milliseconds>(duration))
        .count();
}

/** Throws Error unless the status is TICKETING_OK. */
inline void check(ticketing_status status, const ticketing_error &error)
{
    if (status != TICKETING_OK)
        throw Error(error);
}

/** Converts an optional string to the NUL-terminated form that the C library expects. */
inline const char *text(const std::optional<std::string> &given, const char *name)
{
    if (!given)
        return nullptr;
    if (given->find('\0') != std::string::npos)
        throw Error(TICKETING_INVALID_ARGUMENT, std::string(name) + " contains a NUL");
    return given->c_str();
}

/** Throws Error if a canceller was given to something other than an acquire call. */
inline void refuse_canceller(const void *canceller)
{
    if (canceller)
        throw Error(TICKETING_INVALID_ARGUMENT, "only the options of a single acquire call can have a canceller");
}

} // namespace detail

/**
 * Cancels acquire calls from another thread or a signal handler. Pass its address in
 * AcquireOptions::canceller.
 */
class Canceller
{
  public:
    /** Takes ownership of a canceller from the C library. See Client::canceller(). */
    explicit Canceller(ticketing_canceller *canceller) noexcept : canceller_(canceller) {}

    /** Cancels all present and future calls that use this canceller. Safe in a signal handler. */
    void cancel() const noexcept { ticketing_cancel(get()); }

    /** Returns the underlying C canceller. This object retains ownership. */
    ticketing_canceller *get() const noexcept { return canceller_.get(); }

  private:
    struct Free {
        void operator()(ticketing_canceller *canceller) const noexcept { ticketing_canceller_free(canceller); }
    };
    std::unique_ptr<ticketing_canceller, Free> canceller_;
};

/** Options for acquiring a key. Unset fields use the client's defaults. */
struct AcquireOptions {
    /**
     * How soon the key is free after the program dies or is cut off. With `auto_extend` off, how long
     * the ticket lasts unless you extend it. Defaults to 30 seconds.
     */
    std::optional<std::chrono::nanoseconds> lease{};
    /** How long to wait for the key. If zero, the call does not wait. Defaults to ticketing::forever. */
    std::optional<std::chrono::nanoseconds> wait_timeout{};
    /** Whether the lease is renewed for as long as the program has the ticket. On by default. */
    std::optional<bool> auto_extend{};
    /** Makes an acquire call throw TICKETING_CANCELLED once it is cancelled. Must outlive the call. */
    const Canceller *canceller = nullptr;
    /**
     * Makes a single key a semaphore: the ticket tolerates this many holders (1 to 65,534), including
     * itself. If the holders' limits differ, the smallest applies.
     */
    std::optional<std::int64_t> limit{};
    /** Makes the ticket of a single key a reader, which tolerates any number of other holders. */
    bool shared = false;

    /** Converts the options to the C library's struct. Throws if they have a limit, which it lacks. */
    ticketing_acquire_options native() const
    {
        if (limit || shared)
            throw Error(TICKETING_INVALID_ARGUMENT, "limit and shared are only for the acquire of a single key, not "
                                                    "for a set, an adopt or a client's defaults");
        ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS;
        if (lease)
            options.lease_ms = detail::whole_ms(*lease);
        if (wait_timeout)
            options.wait_ms = detail::whole_ms(*wait_timeout);
        if (auto_extend)
            options.auto_extend = *auto_extend;
        return options;
    }
};

/** Client options. See ticketing_options for details of each field. */
struct Options {
    /** The secret shared by the clients and the server. */
    std::optional<std::string> secret{};
    /** This client's name, in UTF-8, for the server's logs and Client::inspect(). */
    std::optional<std::string> name{};
    /** A prefix added to every key sent to the server. It is required if TICKETING_KEY_PREFIX is set. */
    std::optional<std::string> key_prefix{};
    /** The default options for every acquire call. */
    AcquireOptions acquire{};
    /** How long to keep retrying the initial connection. */
    std::chrono::nanoseconds connect_for{0};
    /** How long a try-acquire, extend, release, adopt, inspect or ping call waits for a reply. */
    std::chrono::nanoseconds reply_timeout{std::chrono::seconds(10)};
    /** Whether closing or destroying the client releases held tickets, even under running work. */
    bool release_on_close = false;
    /** Pins the client to the cluster with this 32-byte fingerprint. */
    std::optional<std::vector<unsigned char>> fingerprint{};
    /** The path to a PEM file of trusted CA certificates. */
    std::optional<std::string> tls_ca{};
    /** The path to the client certificate (PEM). */
    std::optional<std::string> tls_cert{};
    /** The path to the certificate's private key. */
    std::optional<std::string> tls_key{};
    /** The name expected in the server's certificate, if it differs from the host in the URL. */
    std::optional<std::string> tls_server_name{};
    /**
     * The callback that receives events. It runs during your calls to the library. Its exceptions
     * are logged and ignored.
     */
    std::function<void(const ticketing_event &)> on_event{};
    /**
     * The callback that receives log lines. It runs during your calls to the library. Its exceptions
     * are ignored.
     */
    std::function<void(ticketing_log_level, const char *)> on_log{};
    /** A fixed client id, for deterministic tests. */
    std::optional<std::uint64_t> client_id{};
    /** The 16-byte seed used to generate nonces. Set it to make tests deterministic. */
    std::optional<std::vector<unsigned char>> seed{};
    /**
     * Overrides the label that identifies this client to the server. Set it to make tests
     * deterministic.
     */
    std::optional<std::string> label{};
};

/** A ticket that holds an inspected key. */
struct Holder {
    /** The ticket's fencing token. */
    std::uint64_t token = 0;
    /** How many holders the ticket tolerates: 1 if it is exclusive, and nothing for a reader. */
    std::optional<std::int64_t> limit{};
    /** Whether the holder is a reader. */
    bool shared = false;
    /** The time left on the lease. */
    std::chrono::milliseconds remaining{0};
    /** The client's label in UTF-8, such as `billing;c/0.1.0`. Empty while it is not connected. */
    std::string label{};
    /** The client's name: the label up to its last `;`, or all of it. */
    std::string name{};
};

/** Who holds a key, and how many wait for it. */
struct Inspection {
    /** The oldest holders, oldest first. At most 16 are listed. */
    std::vector<Holder> holders{};
    /** The number of holders, including those that are not listed. */
    std::size_t holder_count = 0;
    /** The number of requests that wait for the key. */
    std::size_t waiter_count = 0;
    /** How long the server will still grant nothing, after a restart or a restore. Normally zero. */
    std::chrono::milliseconds paused_for{0};

    /** Converts the C library's struct. */
    static Inspection from_native(const ticketing_inspection &native)
    {
        using std::chrono::milliseconds;
        Inspection made{{}, native.holder_count, native.waiter_count, milliseconds(native.paused_for_ms)};
        for (const ticketing_holder &one : std::span(native.holders, native.listed))
            made.holders.push_back({one.token, one.shared ? std::nullopt : std::optional(one.limit), one.shared,
                                    milliseconds(one.remaining_ms), one.label, one.name});
        return made;
    }
};

} // namespace ticketing

#endif
