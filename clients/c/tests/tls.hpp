// The server of the tests that need TLS.
#ifndef TEST_TLS_HPP
#define TEST_TLS_HPP

#include "server.hpp"

// A private CA, and a server that asks for a client certificate and has one for 127.0.0.1 and two names.
struct Tls {
    Folder folder;
    std::optional<Server> server;

    Tls()
    {
        certify("ca", "");
        for (const char *name : {"server", "client"})
            certify(name,
                    " -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1,DNS:a.nodes.test,DNS:lock_server"
                    " -addext basicConstraints=critical,CA:FALSE");
        server.emplace(std::vector<std::string>{"--tls-cert", folder / "server.pem", "--tls-key", folder / "server.key",
                                                "--tls-client-ca", folder / "ca.pem"});
    }

    void certify(const std::string &name, const std::string &more) const
    {
        folder.run("openssl req -x509 -newkey ec -nodes -days 2 -pkeyopt ec_paramgen_curve:P-256 -subj /CN=" + name +
                   " -keyout " + name + ".key -out " + name + ".pem" + more);
    }

    ticketing::Options options() const
    {
        return {.tls_ca = folder / "ca.pem", .tls_cert = folder / "client.pem", .tls_key = folder / "client.key"};
    }
};

inline Tls &tls()
{
    static Tls made;
    return made;
}

#endif
