#include "server.hpp"

#include <algorithm>
#include <arpa/inet.h>
#include <csignal>
#include <cstdlib>
#include <dirent.h>
#include <fcntl.h>
#include <fstream>
#include <iostream>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <thread>
#include <unistd.h>

namespace
{

int entries(const char *folder)
{
    int count = 0;
    DIR *all = opendir(folder);
    while (readdir(all))
        count++;
    closedir(all);
    return count;
}

std::string get(const std::string &address, const std::string &path)
{
    std::size_t colon = address.rfind(':');
    sockaddr_in to = {};
    to.sin_family = AF_INET;
    to.sin_port = htons(static_cast<std::uint16_t>(std::stoi(address.substr(colon + 1))));
    inet_pton(AF_INET, address.substr(0, colon).c_str(), &to.sin_addr);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    std::string request = "GET " + path + " HTTP/1.1\r\nHost: " + address + "\r\nConnection: close\r\n\r\n", answer;
    char data[4096];
    CHECK(connect(fd, reinterpret_cast<sockaddr *>(&to), sizeof to) == 0);
    CHECK(send(fd, request.data(), request.size(), MSG_NOSIGNAL) == static_cast<ssize_t>(request.size()));
    for (ssize_t got; (got = read(fd, data, sizeof data)) > 0;)
        answer.append(data, static_cast<std::size_t>(got));
    close(fd);
    return answer;
}

struct Test {
    std::string group, name;
    void (*run)();
};

std::vector<Test> &tests()
{
    static std::vector<Test> all;
    return all;
}

} // namespace

bool add_test(const char *group, const char *name, void (*test)())
{
    std::string path = group;
    tests().push_back({path.substr(path.rfind('/') + 1), name, test});
    return true;
}

std::chrono::milliseconds unit()
{
    const char *scale = std::getenv("TEST_TIME_SCALE");
    return std::chrono::milliseconds(static_cast<long>(100 * (scale && *scale ? std::stod(scale) : 1)));
}

Folder::Folder() { CHECK(mkdtemp(path_.data())); }

Folder::~Folder() { run("rm -r " + path_); }

void Folder::run(const std::string &command) const
{
    CHECK(std::system(("cd " + path_ + " && " + command + " 2>/dev/null").c_str()) == 0);
}

Server &shared()
{
    static Server server;
    return server;
}

ticketing::Error error_of(const std::function<void()> &body)
{
    try {
        body();
        return {TICKETING_OK, ""};
    } catch (const ticketing::Error &error) {
        return error;
    }
}

bool message_contains(const ticketing::Error &error, const std::string &part)
{
    return std::string_view(error.what()).contains(part);
}

Ticket acquire_briefly(Client &client, const std::string &key)
{
    for (auto lasts = 3 * unit();; lasts *= 2) {
        try {
            return client.acquire(key, fixed_lease(lasts));
        } catch (const ticketing::Error &error) {
            CHECK(error.status() == TICKETING_LOST && lasts < patience());
        }
    }
}

void drop_connection(Client &client) { CHECK(shutdown(ticketing_descriptor(client.get()), SHUT_RDWR) == 0); }

void expect_losses(Server &server, const ticketing::Options &options,
                   const std::function<void(const std::vector<std::string> &)> &lose)
{
    Client scoped(server.url(), options), looping(server.url(), options), unread(server.url(), options);
    Ticket begun = looping.acquire("begun", fixed_lease(1h)), behind = unread.acquire("behind", fixed_lease(1h));
    ticketing_process(looping.get());
    ticketing_call *call, *answered;
    const ticketing_key key = {"k", 1};
    CHECK(ticketing_begin_acquire(unread.get(), &key, 1, nullptr, &answered, nullptr) == TICKETING_OK);
    pollfd reply = {ticketing_descriptor(unread.get()), POLLIN, 0};
    CHECK(poll(&reply, 1, static_cast<int>(patience().count())) == 1);
    auto body = [&](Ticket &ticket) { lose({reference_to(ticket), reference_to(begun), reference_to(behind)}); };

    CHECK(error_of([&] { scoped.with_ticket("scoped", body, fixed_lease(1h)); }).reason() == TICKETING_LOST_NOT_HELD);
    ticketing_begin_release(begun.get(), &call);
    CHECK(ticketing_call_wait(call, -1, nullptr, nullptr) == TICKETING_LOST);
    CHECK(error_of([&] { behind.release(); }).reason() == TICKETING_LOST_NOT_HELD);
    ticketing_call_free(call);
    ticketing_call_free(answered);
}

void eventually(const char *what, const std::function<bool()> &holds)
{
    for (auto deadline = std::chrono::steady_clock::now() + patience(); !holds();) {
        if (std::chrono::steady_clock::now() > deadline) {
            std::fprintf(stderr, "not so: %s\n", what);
            std::exit(1);
        }
        std::this_thread::sleep_for(std::chrono::milliseconds(5));
    }
}

void run_in_threads(int count, const std::function<void(int)> &run)
{
    std::vector<std::jthread> threads;
    for (int at = 0; at < count; at++)
        threads.emplace_back(run, at);
}

void in_a_child(const std::function<void()> &body)
{
    pid_t child = fork();
    if (child == 0) {
        alarm(static_cast<unsigned>(patience() / 1s));
        body();
        _exit(0);
    }
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
}

std::string standard_error_of(const std::function<void()> &body)
{
    Folder folder;
    int saved = dup(STDERR_FILENO), file = open((folder / "errors").c_str(), O_WRONLY | O_CREAT, 0600);
    dup2(file, STDERR_FILENO);
    body();
    dup2(saved, STDERR_FILENO);
    close(saved);
    close(file);
    std::ifstream written(folder / "errors");
    return {std::istreambuf_iterator<char>(written), {}};
}

NewThreads::NewThreads()
{
    std::thread([] {}).join(); // ThreadSanitizer starts a thread of its own with the program's first.
    static const int at_rest = [] {
        std::this_thread::sleep_for(unit()); // The kernel lists a joined thread a moment longer.
        return resources().second;
    }();
    before_ = at_rest;
    eventually("the earlier threads have ended", [this] { return count() == 0; });
}

std::pair<int, int> resources() { return {entries("/proc/self/fd"), entries("/proc/self/task")}; }

Server::Server(std::vector<std::string> arguments) : arguments_(std::move(arguments))
{
    if (std::ranges::find(arguments_, "--listen") == arguments_.end())
        arguments_.insert(arguments_.end(), {"--listen", "127.0.0.1:0"});
    start();
}

Server::~Server() { kill_it(); }

void Server::start()
{
    Folder folder;
    std::string ready = folder / "ready", log = folder / "log";
    std::vector<std::string> words = {LAUNCHER};
    words.insert(words.end(), arguments_.begin(), arguments_.end());
    words.insert(words.end(), {"--http-listen", "127.0.0.1:0", "--ready-file", ready});
    std::vector<char *> pointers;
    for (std::string &word : words)
        pointers.push_back(word.data());
    pointers.push_back(nullptr);
    process_ = fork();
    if (process_ == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL); // A failed check must not leave the server running.
        int output = open(log.c_str(), O_WRONLY | O_CREAT, 0600);
        dup2(output, STDOUT_FILENO);
        dup2(output, STDERR_FILENO);
        execvp(pointers[0], pointers.data());
        _exit(127);
    }
    eventually("the server is ready", [&] {
        if (waitpid(process_, nullptr, WNOHANG) != 0) {
            std::cerr << "the server did not start: " << std::ifstream(log).rdbuf();
            std::exit(1);
        }
        std::ifstream file(ready);
        ready_.clear();
        for (std::string line; std::getline(file, line);)
            ready_[line.substr(0, line.find('='))] = line.substr(line.find('=') + 1);
        return ready_.contains("pid");
    });
}

void Server::kill_it()
{
    if (process_ > 0) {
        kill(process_, SIGKILL);
        waitpid(process_, nullptr, 0);
    }
    process_ = -1;
}

void Server::replace()
{
    kill_it();
    *(std::ranges::find(arguments_, "--listen") + 1) = ready_.at("listen");
    start();
}

void Server::signal(int number) const { CHECK(kill(process_, number) == 0); }

long Server::count(const std::string &what) const
{
    std::string status = get(ready_.at("http-listen"), "/status"), name = "\"" + what + "\":";
    std::size_t at = status.find(name);
    CHECK(at != std::string::npos);
    return std::stol(status.substr(at + name.size()));
}

void Server::expect_empty() const
{
    eventually("the server is empty", [this] { return count("tickets") == 0 && count("waiters") == 0; });
}

int main(int count, char **words)
{
    for (const char *name :
         {"URL", "SECRET", "SECRET_FILE", "CA_FILE", "CLIENT_CERT_FILE", "CLIENT_KEY_FILE", "KEY_PREFIX"})
        unsetenv(("TICKETING_" + std::string(name)).c_str());
    int passed = 0;
    for (const Test &test : tests()) {
        if (count > 1 && test.name != words[1] && test.group != words[1])
            continue;
        std::printf("%s\n", test.name.c_str());
        std::fflush(stdout);
        alarm(static_cast<unsigned>(5 * patience() / 1s)); // Ends a test that hangs.
        test.run();
        passed++;
    }
    CHECK(passed > 0);
    return 0;
}
