#include "adapter.hpp"

#include <cerrno>
#include <cstdlib>
#include <sstream>

namespace
{

std::string parse_item(const std::string &text)
{
    if (text.starts_with("x:")) {
        std::string bytes;
        for (std::size_t at = 2; at + 1 < text.size(); at += 2)
            bytes += static_cast<char>(std::stoi(text.substr(at, 2), nullptr, 16));
        return bytes;
    }
    if (text.starts_with("r:"))
        return std::string(std::stoul(text.substr(5)), static_cast<char>(std::stoi(text.substr(2, 2), nullptr, 16)));
    return text;
}

std::vector<std::string> split(const std::string &text, char at)
{
    std::vector<std::string> parts;
    std::istringstream stream(text);
    for (std::string part; std::getline(stream, part, at);)
        parts.push_back(part);
    return parts;
}

} // namespace

Fields::Fields(const std::string &line)
{
    for (const std::string &word : split(line, ' ')) {
        std::size_t equals = word.find('=');
        if (equals == std::string::npos)
            continue;
        std::vector<std::string> &items = values_[word.substr(0, equals)];
        for (const std::string &item : split(word.substr(equals + 1), ','))
            items.push_back(parse_item(item));
    }
}

std::string Fields::text(const std::string &name, const std::string &fallback) const
{
    auto found = values_.find(name);
    return found == values_.end() ? fallback : found->second.empty() ? "" : found->second.front();
}

std::vector<std::string> Fields::list(const std::string &name) const
{
    return has(name) ? values_.at(name) : std::vector<std::string>();
}

std::uint64_t Fields::number(const std::string &name, std::uint64_t fallback) const
{
    return has(name) ? std::strtoull(text(name).c_str(), nullptr, 10) : fallback;
}

std::int64_t Fields::signed_number(const std::string &name, std::int64_t fallback) const
{
    return has(name) ? std::strtoll(text(name).c_str(), nullptr, 10) : fallback;
}

std::string hex(const std::string &bytes)
{
    static constexpr char digits[] = "0123456789abcdef";
    std::string text = "x:";
    for (unsigned char byte : bytes) {
        text += digits[byte >> 4];
        text += digits[byte & 15];
    }
    return text;
}

Answer &Answer::with(const std::string &name, const std::string &value)
{
    fields += " " + name + "=" + value;
    return *this;
}

Answer &Answer::with_bytes(const std::string &name, const std::string &value) { return with(name, hex(value)); }

Answer failed(const std::string &why) { return Answer{"fail", ""}.with_bytes("text", why); }

Answer err(const std::string &kind, const std::string &text)
{
    return Answer{"err", ""}.with("kind", kind).with_bytes("text", text);
}

Answer err(const ticketing::Error &error)
{
    return err(error.kind(), error.what()).with("ended_by_server", error.ended_by_server());
}

Answer to_answer(ticketing_status status, const ticketing_error &error)
{
    if (status == TICKETING_OK)
        return {};
    return err(ticketing_status_name(status), error.text)
        .with("ended_by_server", ticketing_error_ended_by_server(&error));
}

Answer describe(const ticketing::Inspection &found)
{
    std::string tokens, limits, remaining, labels, names;
    for (const ticketing::Holder &holder : found.holders) {
        const std::string comma = tokens.empty() ? "" : ",";
        tokens += comma + std::to_string(holder.token);
        limits += comma + std::to_string(holder.limit.value_or(65535));
        remaining += comma + std::to_string(holder.remaining.count());
        labels += comma + hex(holder.label);
        names += comma + hex(holder.name);
    }
    return Answer()
        .with("holders", found.holder_count)
        .with("waiters", found.waiter_count)
        .with("paused_ms", static_cast<std::uint64_t>(found.paused_for.count()))
        .with("tokens", tokens)
        .with("limits", limits)
        .with("remaining_ms", remaining)
        .with("labels", labels)
        .with("names", names);
}
