#ifndef TEST_STUCK_LOOK_UP_HPP
#define TEST_STUCK_LOOK_UP_HPP

#include "resolver.hpp"
#include "server.hpp"

#include <atomic>

// Makes the thread's next look-up wait, and returns once it has begun.
class StuckLookUp
{
  public:
    explicit StuckLookUp(Client &client)
    {
        while_resolving = [this](const std::string &) {
            is_stuck_ = true;
            eventually("the name server answers", [this] { return may_answer_.load(); });
        };
        drop_connection(client);
        eventually("the thread is in the resolver", [this] { return is_stuck_.load(); });
    }

    void answer() { may_answer_ = true; }

  private:
    std::atomic<bool> is_stuck_{false}, may_answer_{false};
};

#endif
