// The conformance adapter for the C and C++ client. It implements the line protocol described in
// conformance/ADAPTER.md.
//
// With api=sync, it makes blocking calls through ticketing.hpp on separate threads. With api=async,
// it calls the non-blocking functions in ticketing.h from an event loop.
#ifndef ADAPTER_HPP
#define ADAPTER_HPP

#include "ticketing.hpp"

#include <atomic>
#include <condition_variable>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <ranges>
#include <string>
#include <thread>
#include <utility>
#include <vector>

// The fields of a harness request. A field may hold a list of values. Byte strings are decoded; all
// other values are kept as text.
class Fields
{
  public:
    explicit Fields(const std::string &line);

    bool has(const std::string &name) const { return values_.contains(name); }
    std::string text(const std::string &name, const std::string &fallback = "") const;
    std::vector<std::string> list(const std::string &name) const;
    std::uint64_t number(const std::string &name, std::uint64_t fallback = 0) const;
    // Returns a field as a signed integer, clamped to the int64_t range.
    std::int64_t signed_number(const std::string &name, std::int64_t fallback = 0) const;
    auto names() const { return std::views::keys(values_); }

  private:
    std::map<std::string, std::vector<std::string>> values_;
};

struct Answer {
    std::string status = "ok";
    std::string fields; // each field is preceded by a space

    Answer &with(const std::string &name, const std::string &value);
    Answer &with(const std::string &name, std::uint64_t value) { return with(name, std::to_string(value)); }
    Answer &with_bytes(const std::string &name, const std::string &value);
};

std::string hex(const std::string &bytes);
Answer failed(const std::string &why);
Answer err(const std::string &kind, const std::string &text = "");
Answer err(const ticketing::Error &error);
Answer to_answer(ticketing_status status, const ticketing_error &error);
Answer describe(const ticketing::Inspection &found);

// A harness command that is still running, in either the foreground or the background.
class Call
{
  public:
    void end(Answer answer);
    // Waits for the command to finish and returns its answer, or `pending` if the timeout expires
    // first.
    Answer wait(std::chrono::milliseconds timeout);
    bool is_done();
    void cancel();

    ticketing_call *native = nullptr; // the non-blocking call, while it is pending
    std::function<Answer(ticketing_status, ticketing_ticket *, const ticketing_error &)> finish;
    std::mutex lock;

  private:
    std::condition_variable ended_;
    bool is_done_ = false;
    Answer answer_;
};

using CallPointer = std::shared_ptr<Call>;
using Ticket = std::shared_ptr<ticketing::Ticket>;

// Wraps a client (blocking or non-blocking) and the thread that drives it.
class Client
{
  public:
    explicit Client(bool is_async) : is_async(is_async) {}
    ~Client();

    void open(const Fields &fields);                    // blocking
    void begin_open(const Fields &fields, CallPointer); // in the event loop
    // Registers a pending call with the event loop. If the loop has stopped, completes the call
    // immediately.
    void watch(const CallPointer &call);
    void cancel_after(const CallPointer &call, std::chrono::milliseconds after);
    ticketing_client *native() const { return cpp_ ? cpp_->get() : c_; }
    ticketing::Client &cpp() { return *cpp_; }
    std::string events();
    void end_loop();

    const bool is_async;

  private:
    ticketing::Options options(const Fields &fields);
    void loop();
    void collect();
    int cancel_due();

    std::unique_ptr<ticketing::Client> cpp_;
    std::unique_ptr<ticketing::Options> hooks_;
    ticketing_client *c_ = nullptr;
    std::thread io_thread_;
    int wake_[2] = {-1, -1};
    std::atomic<bool> is_stopped_{false};
    std::mutex lock_;
    std::string events_;
    std::multimap<std::chrono::steady_clock::time_point, std::weak_ptr<Call>> cancels_;
    std::map<Call *, CallPointer> watched_;
};

ticketing::AcquireOptions acquire_options(const Fields &fields);

// The warnings of all clients since the last reset.
Answer warnings();
void forget_warnings();

// Runs one of the harness's codec commands. Returns an answer with an empty status if `verb` is not
// a codec command.
Answer codec_verb(const std::string &verb, const Fields &fields);

#endif
