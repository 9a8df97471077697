#include "process.hpp"

#include <chrono>
#include <dirent.h>
#include <fstream>
#include <string>
#include <thread>
#include <unistd.h>

using std::chrono::milliseconds;
using std::chrono::steady_clock;

void wait_until_blocked(long thread_id)
{
    const std::string path = "/proc/self/task/" + std::to_string(thread_id) + "/stat";
    const auto deadline = steady_clock::now() + milliseconds(1000);
    for (int seen = 0; seen < 2 && steady_clock::now() < deadline;) {
        std::string stat;
        std::getline(std::ifstream(path), stat);
        std::size_t name_end = stat.rfind(')');
        seen = name_end == std::string::npos || stat.compare(name_end, 3, ") S") == 0 ? seen + 1 : 0;
        std::this_thread::sleep_for(std::chrono::microseconds(200));
    }
}

std::vector<int> counts()
{
    std::vector<int> found = {0, 0};
    const char *const folders[] = {"/proc/self/task", "/proc/self/fd"};
    for (int i = 0; i < 2; i++) {
        DIR *folder = opendir(folders[i]);
        while (dirent *entry = readdir(folder)) {
            char to[64] = "";
            std::string path = std::string(folders[i]) + "/" + entry->d_name;
            bool is_socket = readlink(path.c_str(), to, sizeof to - 1) > 0 && std::string(to).starts_with("socket:");
            found[i] += i == 0 ? entry->d_name[0] != '.' : is_socket;
        }
        closedir(folder);
    }
    return found;
}
