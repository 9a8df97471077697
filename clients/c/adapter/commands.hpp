// The state that the harness's commands share.
#ifndef ADAPTER_COMMANDS_HPP
#define ADAPTER_COMMANDS_HPP

#include "adapter.hpp"

#include <stdexcept>

struct BodyFailed : std::exception {};

class Adapter
{
  public:
    Answer run(const std::string &verb, const Fields &fields);
    Answer reset(std::chrono::milliseconds timeout);

  private:
    template <typename Named> Named find(std::map<std::string, Named> &all, const std::string &name);
    std::shared_ptr<Client> client(const Fields &fields) { return find(clients_, fields.text("client", "c")); }
    Ticket ticket(const Fields &fields) { return find(tickets_, fields.text("ticket", "t")); }
    Answer keep(const Fields &fields, Ticket ticket);
    Answer show(const Ticket &ticket);
    bool is_async(const std::string &verb, const Fields &fields);

    void start_async(const std::string &verb, const Fields &fields, const CallPointer &call);
    ticketing_status begin(const std::string &verb, const Fields &fields, Client &client, Call &call,
                           ticketing_error &error);
    Answer blocking(const std::string &verb, const Fields &fields);
    Answer open(const Fields &fields);
    ticketing::Ticket acquire(const Fields &fields);
    Answer scope(const Fields &fields);
    Answer contend(const Fields &fields);
    Answer fork_child(const Fields &fields);
    Answer leak_check();

    std::mutex lock_;
    std::map<std::string, std::shared_ptr<Client>> clients_;
    std::vector<std::shared_ptr<Client>> opened_;
    std::map<std::string, Ticket> tickets_;
    std::map<std::string, std::shared_ptr<Client>> owners_; // the client of each ticket
    std::vector<Ticket> forgotten_;
    std::map<std::string, CallPointer> calls_;
    std::vector<CallPointer> started_;
    std::vector<int> baseline_;
};

template <typename Named> Named Adapter::find(std::map<std::string, Named> &all, const std::string &name)
{
    std::lock_guard guard(lock_);
    auto found = all.find(name);
    if (found == all.end())
        throw std::runtime_error("nothing is named " + name);
    return found->second;
}

#endif
