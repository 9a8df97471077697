// A client opened by the harness, and the thread that drives it.
#include "adapter.hpp"

#include <algorithm>
#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

using std::chrono::milliseconds;
using std::chrono::nanoseconds;
using std::chrono::steady_clock;

namespace
{

std::optional<nanoseconds> duration(const Fields &fields, const std::string &name)
{
    constexpr std::int64_t most_ms = std::numeric_limits<std::int64_t>::max() / 1000000;
    if (fields.has(name + "_ns"))
        return nanoseconds(fields.signed_number(name + "_ns"));
    if (!fields.has(name + "_ms"))
        return std::nullopt;
    return milliseconds(std::clamp(fields.signed_number(name + "_ms"), -most_ms, most_ms));
}

std::optional<std::string> text(const Fields &fields, const std::string &name)
{
    return fields.has(name) ? std::optional<std::string>(fields.text(name)) : std::nullopt;
}

std::optional<std::vector<unsigned char>> bytes(const Fields &fields, const std::string &name)
{
    std::string given = fields.text(name);
    return fields.has(name) ? std::optional<std::vector<unsigned char>>({given.begin(), given.end()}) : std::nullopt;
}

const char *c_text(const std::optional<std::string> &given) { return given ? given->c_str() : nullptr; }

std::mutex warnings_lock;
std::uint64_t warning_count;
std::string warning_lines;

void log_line(ticketing_log_level level, const char *line)
{
    std::fprintf(stderr, "ticketing: %s\n", line);
    if (level < TICKETING_LOG_WARNING)
        return;
    std::lock_guard guard(warnings_lock);
    warning_lines = (warning_lines + (warning_count++ ? "\n" : "") + line).substr(0, 4000);
}

} // namespace

Answer warnings()
{
    std::lock_guard guard(warnings_lock);
    return Answer().with("count", warning_count).with_bytes("text", warning_lines);
}

void forget_warnings()
{
    std::lock_guard guard(warnings_lock);
    warning_count = 0;
    warning_lines.clear();
}

void Call::end(Answer answer)
{
    std::lock_guard guard(lock);
    answer_ = std::move(answer);
    is_done_ = true;
    ended_.notify_all();
}

Answer Call::wait(milliseconds timeout)
{
    std::unique_lock guard(lock);
    return ended_.wait_for(guard, timeout, [this] { return is_done_; }) ? answer_ : err("pending");
}

bool Call::is_done()
{
    std::lock_guard guard(lock);
    return is_done_;
}

void Call::cancel()
{
    std::lock_guard guard(lock);
    if (native)
        ticketing_call_cancel(native);
}

ticketing::AcquireOptions acquire_options(const Fields &fields)
{
    ticketing::AcquireOptions options;
    options.lease = duration(fields, "lease");
    options.wait_timeout = duration(fields, "wait");
    if (fields.has("auto_extend"))
        options.auto_extend = fields.number("auto_extend") == 1;
    if (fields.text("limit").find_first_not_of("-0123456789") != std::string::npos)
        throw ticketing::Error(TICKETING_INVALID_ARGUMENT, "the type of a limit is an integer");
    if (fields.has("limit"))
        options.limit = fields.signed_number("limit");
    options.shared = fields.number("shared") == 1;
    return options;
}

ticketing::Options Client::options(const Fields &fields)
{
    ticketing::Options options;
    options.secret = text(fields, "secret");
    options.name = text(fields, "name");
    options.label = text(fields, "label");
    options.key_prefix = text(fields, "key_prefix");
    options.acquire = acquire_options(fields);
    options.connect_for = duration(fields, "connect_for").value_or(nanoseconds(0));
    options.reply_timeout = duration(fields, "reply_timeout").value_or(std::chrono::seconds(10));
    if (fields.has("release_on_close"))
        options.release_on_close = fields.number("release_on_close") == 1;
    options.fingerprint = bytes(fields, "fingerprint");
    options.seed = bytes(fields, "seed");
    options.tls_ca = text(fields, "tls_ca");
    options.tls_cert = text(fields, "tls_cert");
    options.tls_key = text(fields, "tls_key");
    options.tls_server_name = text(fields, "tls_server_name");
    if (fields.has("client_id"))
        options.client_id = fields.number("client_id");
    options.on_event = [this](const ticketing_event &event) {
        static const char *const kinds[] = {"granted", "timed_out", "released",    "extended",
                                            "lost",    "connected", "disconnected"};
        std::lock_guard guard(lock_);
        events_ += std::string(events_.empty() ? "" : ",") + kinds[event.kind];
    };
    options.on_log = log_line;
    return options;
}

void Client::open(const Fields &fields)
{
    cpp_ = std::make_unique<ticketing::Client>(fields.number("lazy") == 1
                                                   ? ticketing::Client::lazy(text(fields, "url"), options(fields))
                                                   : ticketing::Client(text(fields, "url"), options(fields)));
    io_thread_ = std::thread([this] { cpp_->run(); });
}

void Client::begin_open(const Fields &fields, CallPointer call)
{
    auto *given = new ticketing::Options(options(fields)); // The hooks are called until the client is freed.
    hooks_.reset(given);
    ticketing_options native = TICKETING_OPTIONS;
    native.secret = c_text(given->secret);
    native.name = c_text(given->name);
    native.label = c_text(given->label);
    native.key_prefix = c_text(given->key_prefix);
    native.acquire = given->acquire.native();
    native.connect_for_ms = fields.signed_number("connect_for_ms");
    native.reply_timeout_ms = fields.signed_number("reply_timeout_ms", 10000);
    if (fields.has("release_on_close"))
        native.release_on_close = given->release_on_close;
    native.fingerprint = given->fingerprint ? given->fingerprint->data() : nullptr;
    native.seed = given->seed ? given->seed->data() : nullptr;
    native.client_id = given->client_id ? &*given->client_id : nullptr;
    native.tls_ca = c_text(given->tls_ca);
    native.tls_cert = c_text(given->tls_cert);
    native.tls_key = c_text(given->tls_key);
    native.tls_server_name = c_text(given->tls_server_name);
    native.data = given;
    native.on_event = [](void *data, const ticketing_event *event) {
        static_cast<ticketing::Options *>(data)->on_event(*event);
    };
    native.on_log = [](void *data, ticketing_log_level level, const char *line) {
        static_cast<ticketing::Options *>(data)->on_log(level, line);
    };
    ticketing_error error;
    std::optional<std::string> url = text(fields, "url");
    ticketing_status status = fields.number("lazy") == 1
                                  ? ticketing_client_new(c_text(url), &native, &c_, &error)
                                  : ticketing_begin_connect(c_text(url), &native, &c_, &call->native, &error);
    if (status != TICKETING_OK) {
        call->end(to_answer(status, error));
        return;
    }
    if (pipe2(wake_, O_CLOEXEC | O_NONBLOCK) != 0)
        throw std::runtime_error("no pipe");
    io_thread_ = std::thread([this] { loop(); });
}

// Completes a harness command with the result of its underlying client call.
static void complete_command(const CallPointer &call)
{
    ticketing_ticket *ticket = nullptr;
    ticketing_error error = {};
    ticketing_status status = ticketing_call_wait(call->native, 0, &ticket, &error);
    std::optional<Answer> inspected;
    if (const ticketing_inspection *found = ticketing_call_inspection(call->native))
        inspected = describe(ticketing::Inspection::from_native(*found));
    {
        std::lock_guard guard(call->lock);
        ticketing_call_free(std::exchange(call->native, nullptr));
    }
    call->end(inspected ? *inspected : call->finish ? call->finish(status, ticket, error) : to_answer(status, error));
}

void Client::watch(const CallPointer &call)
{
    if (is_stopped_) { // The client and its event loop are closed.
        complete_command(call);
        return;
    }
    {
        std::lock_guard guard(lock_);
        watched_[call.get()] = call;
    }
    ticketing_call_watch(call->native, call.get());
    if (write(wake_[1], "", 1) < 0)
        std::fprintf(stderr, "the event loop is awake\n");
}

void Client::cancel_after(const CallPointer &call, milliseconds after)
{
    std::lock_guard guard(lock_);
    cancels_.emplace(steady_clock::now() + after, call);
}

// Cancels the calls whose scheduled cancellation time has passed. Returns the milliseconds until
// the next cancellation, or -1 if there is none.
int Client::cancel_due()
{
    std::unique_lock guard(lock_);
    while (!cancels_.empty()) {
        auto first = cancels_.begin();
        auto left = std::chrono::ceil<milliseconds>(first->first - steady_clock::now()).count();
        if (left > 0)
            return static_cast<int>(left);
        CallPointer call = first->second.lock();
        cancels_.erase(first);
        guard.unlock();
        if (call)
            call->cancel();
        guard.lock();
    }
    return -1;
}

// Completes the harness commands whose client calls have finished.
void Client::collect()
{
    while (ticketing_call *native = ticketing_next_done(c_)) {
        CallPointer call;
        {
            std::lock_guard guard(lock_);
            auto found = watched_.find(static_cast<Call *>(ticketing_call_data(native)));
            call = found->second;
            watched_.erase(found);
        }
        complete_command(call);
    }
}

// Drives the client from an event loop, as a typical C program would.
void Client::loop()
{
    char drained[256];
    while (!is_stopped_) {
        int cancel_ms = cancel_due(), timeout_ms = ticketing_timeout_ms(c_);
        if (timeout_ms < 0 || (cancel_ms >= 0 && cancel_ms < timeout_ms))
            timeout_ms = cancel_ms;
        pollfd watched[2] = {{ticketing_descriptor(c_), ticketing_events_wanted(c_), 0}, {wake_[0], POLLIN, 0}};
        poll(watched, 2, timeout_ms);
        while (read(wake_[0], drained, sizeof drained) > 0)
            continue;
        ticketing_process(c_);
        collect();
    }
}

std::string Client::events()
{
    std::lock_guard guard(lock_);
    return std::exchange(events_, "");
}

void Client::end_loop() { is_stopped_ = true; }

Client::~Client()
{
    if (cpp_)
        cpp_->close(); // This ends run().
    is_stopped_ = true;
    if (wake_[1] >= 0 && write(wake_[1], "", 1) < 0)
        std::fprintf(stderr, "the event loop is awake\n");
    if (io_thread_.joinable())
        io_thread_.join();
    ticketing_client_free(c_);
    for (int end : wake_)
        if (end >= 0)
            close(end);
}
