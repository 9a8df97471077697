// Tests how a cluster's client runs its look-ups without a thread for them. Lockstep checks the core's rules.
#include "resolver.hpp"
#include "server.hpp"

#include <arpa/inet.h>
#include <atomic>
#include <list>
#include <thread>
#include <unistd.h>

static std::string port_of(int fd, decltype(getsockname) get_address)
{
    sockaddr_in address = {};
    socklen_t size = sizeof address;
    CHECK(get_address(fd, reinterpret_cast<sockaddr *>(&address), &size) == 0);
    return std::to_string(ntohs(address.sin_port));
}

// Holds a free port, which a server can still bind with SO_REUSEADDR.
class Port
{
  public:
    Port()
    {
        int yes = 1;
        sockaddr_in address = {AF_INET, 0, {htonl(INADDR_LOOPBACK)}, {}};
        CHECK(setsockopt(fd_, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) == 0);
        CHECK(bind(fd_, reinterpret_cast<sockaddr *>(&address), sizeof address) == 0);
    }
    ~Port() { close(fd_); }
    Port(const Port &) = delete;
    std::string on(const std::string &host) const { return host + ":" + port_of(fd_, getsockname); }

  private:
    int fd_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
};

// Three nodes, which advertise the name localhost.
struct Cluster {
    Folder folder;
    Port for_peers[3], for_clients[3];
    std::list<Server> nodes;

    Cluster()
    {
        std::string members;
        for (int slot = 0; slot < 3; slot++)
            members += (slot ? "," : "") + for_peers[slot].on("127.0.0.1") + "/" + for_clients[slot].on("localhost");
        folder.run("umask 077 && echo the-secret-of-the-nodes-in-these-tests > secret");
        for (int slot = 0; slot < 3; slot++)
            nodes.emplace_back(std::vector<std::string>{
                "--cluster", members, "--slot", std::to_string(slot), "--data-dir", folder / std::to_string(slot),
                "--listen", for_clients[slot].on("127.0.0.1"), "--cluster-secret-file", folder / "secret"});
    }
};

// Returns a client that has looked up localhost, but not the other two names of its URL.
static Client cluster_client()
{
    static Cluster cluster;
    const Server &node = cluster.nodes.front();
    addresses = {"127.0.0.1"};
    while_resolving = nullptr;
    Client finder(node.url(), node.patient_options());
    std::string port = port_of(ticketing_descriptor(finder.get()), getpeername);
    return Client("ticketing://localhost:" + port + ",second.test:" + port + ",third.test:" + port,
                  node.patient_options());
}

// REQ-NAMES-REFRESH
SLOW_TEST(a_background_look_up_neither_runs_nor_blocks_its_name)
{
    Client client = cluster_client();
    std::string names;
    while_resolving = [&](const std::string &name) {
        names += name + " ";
        addresses.assign(name == "second.test", "127.0.0.1");
    };
    ticketing_run(client.get(), 1100);
    client.ping();
    CHECK(names.empty());
    drop_connection(client);
    client.ping();
    CHECK(names.starts_with("localhost second.test "));
    while_resolving = nullptr;
}

// REQ-URL-RESOLVE: each step outlasts the wait for a look-up, but too briefly to count as a stall.
SLOW_TEST(a_loop_with_long_steps_gets_fresh_addresses)
{
    Client client = cluster_client();
    client.ping(); // The reconnect then begins with a back-off.
    int lookups = 0;
    while_resolving = [&](auto &) { lookups++; };
    drop_connection(client);
    ticketing_call *call;
    CHECK(ticketing_begin_ping(client.get(), &call, nullptr) == TICKETING_OK);
    ticketing_call_watch(call, nullptr);
    eventually("the ping ends", [&] {
        ticketing_process(client.get());
        std::this_thread::sleep_for(260ms);
        ticketing_descriptor(client.get()); // This handles deadlines, but makes no look-up.
        std::this_thread::sleep_for(260ms);
        return ticketing_next_done(client.get()) == call;
    });
    CHECK(ticketing_call_wait(call, 0, nullptr, nullptr) == TICKETING_OK);
    CHECK(lookups > 0);
    ticketing_call_free(call);
    while_resolving = nullptr;
}

// REQ-NAMES-FAILED
SLOW_TEST(a_cluster_is_reached_while_look_ups_fail)
{
    Client client = cluster_client();
    addresses = {};
    drop_connection(client);
    client.ping();
}

// Makes a client reconnect in a thread of its own, which gets stuck in the look-up of one name.
// All other look-ups fail.
class StuckThread
{
  public:
    StuckThread(Client &client, const std::string &stuck_name) : client_(client)
    {
        while_resolving = [this, stuck_name](const std::string &name) {
            addresses.assign(name == stuck_name, "127.0.0.1");
            later_lookups += is_stuck_;
            if (name == stuck_name && !is_stuck_.exchange(true))
                eventually("the name server answers", [this] { return may_answer.load(); });
        };
        drop_connection(client);
        thread_ = std::thread([&client] { client.run(); });
        eventually("the thread is in the resolver", [this] { return is_stuck_.load(); });
    }

    ~StuckThread()
    {
        client_.close();
        may_answer = true;
        thread_.join();
        while_resolving = nullptr;
    }

    std::atomic<bool> may_answer{false};
    std::atomic<int> later_lookups{0};

  private:
    Client &client_;
    std::atomic<bool> is_stuck_{false};
    std::thread thread_;
};

// REQ-NAMES-SLOW REQ-SHUT-ENDS
SLOW_TEST(other_threads_reconnect_and_close_during_a_look_up)
{
    Client client = cluster_client();
    StuckThread stuck(client, "localhost");
    client.ping();
    drop_connection(client);
    client.ping();
    client.close();
    CHECK(stuck.later_lookups == 0);
}

// REQ-NAMES-LATE: after 250 ms, the round goes on to third.test, which must not block a second thread.
SLOW_TEST(a_late_answer_comes_before_the_next_look_up)
{
    Client client = cluster_client();
    StuckThread stuck(client, "second.test");
    ticketing_run(client.get(), 300 + 3 * unit().count());
    stuck.may_answer = true;
    client.ping();
    CHECK(stuck.later_lookups == 0);
}
