// The harness commands that test the codec. They use the client's own encoding and decoding
// functions.
#include "adapter.hpp"

extern "C" {
#include "../src/wire/wire.h"
}

#include <cstring>

namespace
{

const std::uint8_t *raw(const std::string &text) { return reinterpret_cast<const std::uint8_t *>(text.data()); }

std::string string_of(const std::uint8_t *data, std::size_t size)
{
    return std::string(reinterpret_cast<const char *>(data), size);
}

Answer encode_hello(const Fields &fields)
{
    std::uint8_t frame[TK_HELLO_BYTES_MAX], greeting[TICKETING_GREETING_BYTES] = {};
    std::string nonce = fields.text("client_nonce"), label = fields.text("label"), mac = fields.text("mac");
    tk_hello hello = {static_cast<std::uint8_t>(fields.number("version")),
                      fields.number("client_id"),
                      static_cast<std::uint32_t>(fields.number("connection")),
                      raw(nonce),
                      label.data(),
                      label.size()};
    std::size_t size = tk_hello_frame(&hello, "", 0, greeting, frame);
    // Replace the MAC that the client computed with the one that the harness supplied.
    std::memcpy(frame + size - label.size() - TICKETING_CLIENT_MAC_BYTES, mac.data(), TICKETING_CLIENT_MAC_BYTES);
    return Answer().with_bytes("wire", string_of(frame, size));
}

Answer encode(const Fields &fields)
{
    static const std::map<std::string, std::uint8_t> ops = {{"acquire", 'A'}, {"acquire_set", 'S'},    {"release", 'R'},
                                                            {"extend", 'X'},  {"cancel", 'C'},         {"ping", 'P'},
                                                            {"inspect", 'Q'}, {"acquire_limited", 'M'}};
    if (fields.text("dir") != "client")
        return {"unsupported", ""};
    if (fields.text("frame") == "hello")
        return encode_hello(fields);
    std::vector<std::string> given = fields.list(fields.has("keys") ? "keys" : "key");
    std::vector<ticketing_key> keys;
    for (const std::string &key : given)
        keys.push_back({key.data(), key.size()});
    tk_request_fields request = {ops.at(fields.text("frame")),
                                 fields.number("request_id", fields.number("echo")),
                                 fields.number("token"),
                                 fields.number("acquire_id"),
                                 static_cast<std::uint32_t>(fields.number("wait_ms")),
                                 static_cast<std::uint32_t>(fields.number("lease_ms")),
                                 keys.data(),
                                 keys.size(),
                                 static_cast<std::uint16_t>(fields.number("limit"))};
    std::uint8_t frame[TK_REQUEST_BYTES_MAX];
    std::size_t size = tk_request_frame(&request, frame);
    return Answer().with_bytes("wire", string_of(frame, size));
}

Answer decode_greeting(const std::string &wire)
{
    const std::uint8_t *data = raw(wire);
    if (wire.size() != TICKETING_GREETING_BYTES || !tk_looks_like_greeting(data, wire.size()) || data[8] > 1)
        return err("malformed");
    return Answer()
        .with("frame", "greeting")
        .with("min_version", data[6])
        .with("max_version", data[7])
        .with("mode", data[8])
        .with("slot", data[9])
        .with_bytes("nonce", wire.substr(10));
}

// Returns a reply's name and fields, using the names from the spec.
Answer describe(const tk_reply &reply)
{
    static const std::map<std::uint8_t, std::string> plain = {
        {'T', "timed_out"}, {'B', "overloaded"}, {'R', "released"}, {'N', "not_held"}, {'C', "cancelled"}};
    std::string tail = string_of(reply.tail, reply.tail_size);
    switch (reply.op) {
    case TICKETING_REPLY_WELCOME:
        return Answer()
            .with("frame", "welcome")
            .with("role", reply.code)
            .with("keepalive_s", reply.keepalive_s)
            .with_bytes("fingerprint", string_of(reply.fingerprint, TICKETING_FINGERPRINT_BYTES))
            .with_bytes("proof", string_of(reply.proof, TICKETING_PROOF_BYTES))
            .with_bytes("leader", tail);
    case TICKETING_REPLY_GRANTED:
        return Answer()
            .with("frame", "granted")
            .with("request_id", reply.id)
            .with("token", reply.token)
            .with("waited_ms", reply.ms);
    case TICKETING_REPLY_EXTENDED:
        return Answer().with("frame", "extended").with("request_id", reply.id).with("lease_ms", reply.ms);
    case TICKETING_REPLY_DROPPED:
        return Answer().with("frame", "dropped").with("token", reply.token).with("reason", reply.code);
    case TICKETING_REPLY_LEADER:
        return Answer().with("frame", "leader").with_bytes("leader", tail);
    case TICKETING_REPLY_ERROR:
        return Answer()
            .with("frame", "error")
            .with("request_id", reply.id)
            .with("code", reply.code)
            .with_bytes("text", tail);
    case TICKETING_REPLY_HOLDERS:
        return Answer()
            .with("frame", "holders")
            .with("request_id", reply.id)
            .with("holders", reply.holders)
            .with("waiters", reply.waiters)
            .with("paused_ms", reply.ms)
            .with_bytes("oldest", tail);
    case TICKETING_REPLY_PING:
        return Answer().with("frame", "ping").with("echo", reply.id);
    }
    return Answer().with("frame", plain.at(reply.op)).with("request_id", reply.id);
}

Answer decode(const Fields &fields)
{
    std::string wire = fields.text("wire");
    char why[100] = "";
    if (fields.text("dir") != "server")
        return {"unsupported", ""};
    if (fields.text("frame") == "greeting")
        return decode_greeting(wire);
    int size = tk_frame_size(raw(wire), wire.size(), why, sizeof why);
    if (size <= 0 || static_cast<std::size_t>(size) != wire.size())
        return err("malformed", why);
    tk_reply reply = tk_parse_reply(raw(wire));
    const char *fault = tk_reply_fault(&reply);
    return fault ? err("malformed", fault) : describe(reply);
}

Answer mac(const Fields &fields)
{
    std::string nonce = fields.text("client_nonce"), label = fields.text("label"), secret = fields.text("secret");
    std::string greeting = fields.text("greeting");
    tk_hello hello = {static_cast<std::uint8_t>(fields.number("version")),
                      fields.number("client_id"),
                      static_cast<std::uint32_t>(fields.number("connection")),
                      raw(nonce),
                      label.data(),
                      label.size()};
    std::uint8_t digest[TK_SHA256_BYTES];
    tk_client_mac(&hello, secret.data(), secret.size(), raw(greeting), digest);
    return Answer().with_bytes("mac", string_of(digest, sizeof digest));
}

Answer proof(const Fields &fields)
{
    std::string nonce = fields.text("client_nonce"), leader = fields.text("leader"), secret = fields.text("secret");
    std::string greeting = fields.text("greeting"), fingerprint = fields.text("fingerprint");
    tk_reply welcome = {};
    welcome.code = static_cast<std::uint8_t>(fields.number("role"));
    welcome.keepalive_s = static_cast<std::uint16_t>(fields.number("keepalive_s"));
    welcome.fingerprint = raw(fingerprint);
    welcome.tail = raw(leader);
    welcome.tail_size = leader.size();
    std::uint8_t digest[TK_SHA256_BYTES];
    tk_server_proof(&welcome, secret.data(), secret.size(), raw(greeting), raw(nonce), digest);
    return Answer().with_bytes("proof", string_of(digest, sizeof digest));
}

} // namespace

Answer codec_verb(const std::string &verb, const Fields &fields)
{
    if (verb == "encode")
        return encode(fields);
    if (verb == "decode")
        return decode(fields);
    if (verb == "mac")
        return mac(fields);
    if (verb == "proof")
        return proof(fields);
    if (verb == "nonce") {
        std::uint8_t nonce[TICKETING_CLIENT_NONCE_BYTES];
        std::string seed = fields.text("seed");
        tk_client_nonce(raw(seed), fields.number("connection"), nonce);
        return Answer().with_bytes("nonce", string_of(nonce, sizeof nonce));
    }
    return {"", ""};
}
